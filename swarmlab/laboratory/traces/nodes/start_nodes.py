"""The nodes on which an input shows its tasks: from the names in the input to the machines of a run."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces.nodes.machines import is_shape, read_own_labels, suits_machine
from swarmlab.laboratory.traces.nodes.node_names import match_in_order, match_names, resolve_aliases
from swarmlab.laboratory.traces.trace import (
    MAX_LOST,
    NO_NODE,
    SkippedRows,
    Trace,
    TraceStart,
    amounts,
    join_names,
)
from swarmlab.laboratory.traces.usage_curves import count_curves

#: How a message names the step that gives up the start.
REDEPLOY = "the transform `| redeploy`"
#: A swarm has its managers where the tasks run that need one, unless the machines have roles.
ROLE = "node.role"


def to_start(
    nodes: Sequence[str], machines: Sequence[str], source: str, containers: Mapping[str, str]
) -> dict[str, Any]:
    """Return the fields `start` and `node` of an inventory. `nodes` has the node of each task, or nothing."""
    names = sorted(set(nodes) - {""}, key=api.natural_sort_key)
    if not names:
        return {}
    places, doubt = {name: place for place, name in enumerate(names)}, ""
    lacking = set(names).difference(machines) if machines else set()
    if (count := sum(node in lacking for node in nodes)) > MAX_LOST * len(nodes):
        missing = join_names(name for name in names if name in lacking)
        doubt = f"{count:,} of {len(nodes):,} tasks run on nodes that {source} lacks: {missing}; add these nodes to it"
    containers = {name: node for name, node in containers.items() if node in places}
    start = TraceStart(
        names=tuple(names), source=source, has_machines=bool(machines), containers=containers, doubt=doubt
    )
    return {"start": start, "node": np.array([places.get(node, NO_NODE) for node in nodes], np.int32)}


def redeploy(trace: Trace) -> Trace:
    """Return the trace whose tasks have no nodes at the start. Other containers keep theirs."""
    start = replace(trace.start, doubt="", containers={}) if trace.start and trace.start.others else None
    return replace(trace, start=start, node=np.full(len(trace), NO_NODE, np.int32))


def join_starts(one: Trace, other: Trace) -> dict[str, Any]:
    """Return the fields `start` and `node` of a trace with the tasks of both, and the curves of `join_curves`."""
    starts = [trace.start for trace in (one, other) if trace.start]
    if not starts:
        return {}
    names = sorted({name for start in starts for name in start.names}, key=api.natural_sort_key)
    places = {name: place for place, name in enumerate(names)}
    columns, others = [], list[tuple[int, int]]()
    for trace, first_curve in (one, 0), (other, count_curves(one.usage, one.curve)):
        own = [*(places[name] for name in (trace.start.names if trace.start else ())), NO_NODE]
        columns.append(np.array(own, np.int32)[trace.node])
        others += [(own[node], first_curve + curve) for node, curve in (trace.start.others if trace.start else ())]
    start = TraceStart(
        names=tuple(names),
        source=" and ".join(dict.fromkeys(start.source for start in starts)),
        has_machines=any(start.has_machines for start in starts),
        has_newcomers=any(trace.start.has_newcomers if trace.start else len(trace) for trace in (one, other)),
        containers={name: node for start in starts for name, node in start.containers.items()},
        node_ids={name: node for start in starts for name, node in start.node_ids.items()},
        doubt=next(filter(None, (start.doubt for start in starts)), ""),
        others=tuple(others),
        without_others=next(filter(None, (start.without_others for start in starts)), ""),
    )
    return {"start": start, "node": np.concatenate(columns)}


def count_on_nodes(trace: Trace) -> dict[str, Counter[str]]:
    """Return {kind: {name of a node: its tasks at the start}}."""
    found: dict[str, Counter[str]] = {}
    for kind, node in zip(trace.kind.tolist(), trace.node.tolist(), strict=True):
        if trace.start and node != NO_NODE:
            found.setdefault(trace.kinds[kind].name, Counter())[trace.start.names[node]] += 1
    return found


def bind_start(trace: Trace, report: SkippedRows, *, keeps_tasks: bool) -> Trace:
    """Return the trace whose `start` has the names of its machines, in their order.

    `keeps_tasks`: the tasks are to begin on their nodes. Otherwise only the nodes of other containers matter.
    """
    start = trace.start
    if start is None or not trace.machines:
        return trace
    keeps_tasks = keeps_tasks and bool((trace.node != NO_NODE).any())
    if keeps_tasks and start.doubt:
        report.doubt(f"{start.doubt}, or let the strategies place all tasks with {REDEPLOY}")
    places = [*_find_machines(trace, start, report if keeps_tasks or start.others else SkippedRows()), NO_NODE]
    if len(trace.machines) == 1:
        places[NO_NODE] = 0
    others = [(places[node], curve) for node, curve in start.others]
    _report_lost_load(trace, start, [curve for place, curve in others if place == NO_NODE], report)
    bound = replace(
        start,
        names=tuple(machine.name for machine in trace.machines),
        has_machines=True,
        node_ids={},
        doubt="",
        others=tuple(one for one in others if one[0] != NO_NODE),
    )
    if len({place for place, _ in bound.others}) < len(bound.others):
        trace, bound = _with_one_curve_each(trace, bound)
    if bound.others:
        report.note("Other containers stay on their nodes as a fixed load")
    return replace(trace, start=bound, node=np.array([*places[:-1], NO_NODE], np.int32)[trace.node])


def _with_one_curve_each(trace: Trace, start: TraceStart) -> tuple[Trace, TraceStart]:
    """Add up the curves of other containers that have the same machine."""
    assert trace.usage is not None, "they have curves"
    target, firsts = np.arange(count_curves(trace.usage, trace.curve), dtype=np.int32), dict[int, int]()
    for place, curve in start.others:
        target[curve] = firsts.setdefault(place, curve)
    return replace(trace, usage=trace.usage.with_sums(target)), replace(start, others=tuple(firsts.items()))


def _find_machines(trace: Trace, start: TraceStart, report: SkippedRows) -> list[int]:
    """Return the machine of each node, or `NO_NODE`."""
    machines = [machine.name for machine in trace.machines]
    if start.has_machines:  # Other machines stand for another cluster, and not for the same one without names.
        by_name = {name: place for place, name in enumerate(machines)}
        places = [by_name.get(name, NO_NODE) for name in start.names]
        if lacking := join_names(name for name in start.names if name not in by_name):
            report.note(f"The cluster lacks nodes of {start.source}, so the strategy places their tasks: {lacking}")
        return places
    places = match_names(resolve_aliases(start.names, trace.machines, start.node_ids), machines)
    if len(start.names) == 1:  # One log may as well hold those of all nodes, or come from a laptop.
        return [0] if len(machines) == 1 else places
    has_real_names, matched = not is_shape(trace.machines), [place for place in places if place != NO_NODE]
    if not has_real_names and len(set(matched)) < len(matched) and len(places) <= len(machines):
        places, matched = [NO_NODE] * len(places), []  # a-node-1 and b-node-1 are not about these machines.
    free = sorted(set(range(len(machines))).difference(places))
    unmatched = [node for node, place in enumerate(places) if place == NO_NODE]
    # If not all get a machine, those without tasks go first: such a node may be drained, as managers often are.
    with_tasks = set(trace.node.tolist())
    used = with_tasks | {node for node, _ in start.others}
    for kept in used, with_tasks:
        if len(unmatched) > len(free) or (has_real_names and matched):
            unmatched = [node for node in unmatched if node in kept]
    if used.isdisjoint(unmatched):
        return places
    names = join_names(start.names[node] for node in unmatched)
    are_alike = all(trace.machines[place].resources == trace.machines[free[0]].resources for place in free)
    if len(unmatched) > len(free):
        report.note(f"The cluster has too few machines for {names}, so the strategy places the tasks of these nodes")
    elif has_real_names and (matched or not are_alike):
        report.doubt(
            f"No machine has the name of {names}, wanted: one of {join_names(machines[place] for place in free)}; "
            "add ?machine=NAME to a log, or ?machine=NODE:NAME,... to a file with several nodes"
        )
    else:
        for node, place in _guess_machines(trace, unmatched, free).items():
            places[node] = place
        pairs = join_names(f"{start.names[node]} is {machines[places[node]]}" for node in unmatched)
        report.note(f"No machine has the name of these nodes, so {pairs}; set ?machine= to change this mapping")
    return places


def _guess_machines(trace: Trace, nodes: Sequence[int], machines: Sequence[int]) -> dict[int, int]:
    """Return {node: machine}, so that the tasks of a node keep their constraints and reservations if they can."""
    kinds: dict[int, Counter[int]] = {node: Counter() for node in nodes}
    for kind, node in zip(trace.kind.tolist(), trace.node.tolist(), strict=True):
        if node in kinds:
            kinds[node][kind] += 1
    has_roles = any(ROLE in read_own_labels(machine) for machine in trace.machines)

    @cache
    def suits(node: int, place: int) -> bool:
        machine, reserved = trace.machines[place], Counter[str]()
        for kind, count in kinds[node].items():
            constraints = [text for text in trace.kinds[kind].constraints if has_roles or ROLE not in text]
            if not suits_machine(constraints, machine):
                return False
            reserved.update({name: count * amount for name, amount in amounts(trace.kinds[kind].resources).items()})
        offered = amounts(machine.resources)
        return all(round(amount, 6) <= offered.get(name, 0) for name, amount in reserved.items())

    return match_in_order(nodes, machines, suits)


def _report_lost_load(trace: Trace, start: TraceStart, curves: Sequence[int], report: SkippedRows) -> None:
    """Report the other containers without a machine: as a doubt, if they could decide about overload."""
    if not curves or trace.usage is None:
        return
    means = trace.usage.find_means(count_curves(trace.usage, trace.curve))
    lost = means[:, curves].sum(axis=1)
    whole = means[:, [*trace.curve[trace.curve >= 0].tolist(), *(curve for _, curve in start.others)]].sum(axis=1)
    smallest = np.min([(one.resources.nano_cpus, one.resources.memory_bytes) for one in trace.machines], axis=0)
    is_large = (lost > MAX_LOST * whole) & (lost > MAX_LOST * smallest)
    if not is_large.any():
        report.note(f"Other containers on unknown nodes are left out, with {describe_load(lost.tolist())}")
        return
    row = int(is_large.argmax())
    report.doubt(
        f"Containers that belong to no service use {100 * lost[row] / whole[row]:.0f} % of the measured "
        f"{('CPU', 'memory')[row]}, and have no machine; add their stack file, or give a log for each machine or "
        f"series with the label instance, or leave them out with {start.without_others}"
    )


def describe_load(load: Iterable[float]) -> str:
    """Return nano-CPUs and bytes as text."""
    cpus, memory = load
    return f"{cpus / 1e9:.3g} CPUs and {memory / 2**20:,.0f} MiB"
