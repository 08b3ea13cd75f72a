"""Completes and checks a workload once its machines are known."""

import numpy as np
from msgspec.structs import replace

from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.laboratory.traces.nodes.machines import read_own_labels, suits_machine
from swarmlab.laboratory.traces.nodes.start_nodes import ROLE, bind_start
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    NO_NODE,
    STACK_SERVICES,
    SkippedRows,
    Trace,
    amounts,
    is_global,
    join_names,
    with_columns,
)


def fit_to_machines(trace: Trace, report: SkippedRows, *, keeps_tasks: bool = True) -> Trace:
    """Return the trace with a manager if a stack needs one, and the tasks of its global services. Check its usage.

    The nodes of its start become machines, as by `bind_start`.
    """
    trace = bind_start(trace, report, keeps_tasks=keeps_tasks)
    if trace.machines and any(kind.rules for kind in trace.kinds):
        trace = _with_global_tasks(_with_manager(trace, report))
    if trace.usage:
        from swarmlab.laboratory.traces.usage.checks import check_amounts  # Most runs can save this import.

        check_amounts(trace, report)
    return trace


def describe_missing_load(trace: Trace) -> str:
    """Return a clause if the workload lacks what could overload a machine; else nothing."""
    if trace.usage:
        return "" if (trace.usage.amounts[0] > 0).any() else "the workload has no usage of CPU"
    if STACK_SERVICES in trace.about and not any(any(amounts(kind.resources).values()) for kind in trace.kinds):
        is_manifest = trace.about.get("format") == "kubernetes"
        return f"{'the pods have' if is_manifest else 'the stack has'} neither usage nor reservations"
    return ""


def _with_manager(trace: Trace, report: SkippedRows) -> Trace:
    """Every swarm has a manager, so unless some machine has a role, those that its services need are."""

    def find_kinds(*endings: str) -> list[int]:
        return [
            place
            for place, kind in enumerate(trace.kinds)
            if STACK_LABEL in kind.labels and any(text.lower().endswith(endings) for text in kind.constraints)
        ]

    def find_machines(kinds: list[int]) -> list[int]:
        return sorted(set(trace.node[np.isin(trace.kind, kinds)].tolist()) - {NO_NODE})

    kinds = find_kinds(f"{ROLE} == manager", f"{ROLE} != worker")
    if not kinds or any(ROLE in read_own_labels(machine) for machine in trace.machines):
        return trace
    machines, workers = list(trace.machines), find_machines(find_kinds(f"{ROLE} == worker", f"{ROLE} != manager"))
    free = [place for place in range(len(machines)) if place not in workers] or [0]
    managers = find_machines(kinds) or _choose_managers(trace, kinds, free)
    for place in managers:
        machines[place] = replace(machines[place], labels={**machines[place].labels, ROLE: "manager"})
    report.note(
        f"{join_names(machines[place].name for place in managers)} "
        f"{'are the managers' if managers[1:] else 'is the manager'} that {trace.kinds[kinds[0]].name} needs; "
        f"to choose the managers yourself, label them {ROLE}=manager"
    )
    return replace(trace, machines=tuple(machines))


def _choose_managers(trace: Trace, kinds: list[int], free: list[int]) -> list[int]:
    """Return the first of the `free` machines that give each kind a manager which meets its other constraints."""
    suitable, managers = [], set[int]()
    for kind in kinds:
        constraints = [text for text in trace.kinds[kind].constraints if ROLE not in text]
        suitable.append([place for place in free if suits_machine(constraints, trace.machines[place])] or free)
    for places in sorted(suitable, key=len):
        if managers.isdisjoint(places):
            managers.add(places[0])
    return sorted(managers)


def _with_global_tasks(trace: Trace) -> Trace:
    """Give each global service a task for each machine that suits it. Without any, one task remains to be reported."""
    places = [place for place, kind in enumerate(trace.kinds) if is_global(kind)]
    if not places:
        return trace
    tasks, at, lifetime = [np.flatnonzero(~np.isin(trace.kind, places))], trace.at.copy(), trace.lifetime.copy()
    nodes = [trace.node[tasks[0]]]
    for place in places:
        own = np.flatnonzero(trace.kind == place)
        at[own], lifetime[own] = at[own[0]], ENDLESS
        count = sum(suits_machine(trace.kinds[place].constraints, machine) for machine in trace.machines) or 1
        tasks.append(np.resize(own, count))
        nodes.append(np.append(trace.node[own], np.full(count, NO_NODE, np.int32))[:count])
    trace = replace(trace, at=at, lifetime=lifetime)
    return with_columns(trace, tasks=np.concatenate(tasks), node=np.concatenate(nodes))
