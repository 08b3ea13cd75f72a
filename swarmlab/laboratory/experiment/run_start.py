"""Applies `Run.start` to the placement that an input shows, and describes the start and the end of a run."""

from collections import Counter
from collections.abc import Mapping, Sequence

import numpy as np

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.laboratory.experiment.players.started_tasks import StartedTask
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.nodes.start_nodes import REDEPLOY
from swarmlab.laboratory.traces.pod_lifecycle import read_lifecycle
from swarmlab.laboratory.traces.sources import list_steps
from swarmlab.laboratory.traces.trace import MAX_LOST, NO_NODE, STACK_SERVICES, TraceStart, amounts, join_names
from swarmlab.plugin_host.usage_history import slot_key
from swarmlab.scheduling.facts.task_states import age_key, has_stopped, is_live, is_pending

#: Without usage and events, a run that begins with a placement lasts so long: time for all moves.
SETTLING = api.HOUR
#: Most nodes that a note lists.
_LISTED = 12
#: A run says little if this share of the reserved CPU or memory has no node.
_MAX_LOAD_LOST = 0.25


def is_static(run: Run, trace: Trace) -> bool:
    """Return whether nothing arrives, ends or fails after the start, at any seed."""
    if not len(trace):
        return False
    if any(event.at for event in trace.events) or "failures" in (*list_steps(run.workload), *list_steps(run.cluster)):
        return False
    return bool(trace.at[-1] < 2 * api.SECOND and (trace.lifetime == ENDLESS).all())


def keeps_nodes(run: Run, trace: Trace) -> bool:
    """Return whether the tasks begin on the nodes that the trace names. See `Start`."""
    if trace.start is None or run.start == "empty":
        return False
    if run.start == "input" or trace.start.has_newcomers or not is_static(run, trace):
        return True
    # The rollouts give a strategy pods to place.
    return bool(run.placer) and any(read_lifecycle(kind.labels).opt_in for kind in trace.kinds)


def describe_empty_start(run: Run, trace: Trace) -> list[str]:
    """Return a note if a run leaves out the nodes that its trace names."""
    if trace.start is None or (trace.node == NO_NODE).all():
        return []
    why = "nothing arrives, fails or moves, so a strategy would have no task to place"
    if run.start == "empty":
        why = "--start is empty"
    return [f"The start is an empty cluster, and not the placement in {trace.start.source}: {why}"]


def describe_unknown_start(run: Run, trace: Trace, given: TraceStart | None) -> list[str]:
    """Return a note if a comparison of moves has neither a placement to begin with nor anything that disturbs one.

    `given` is the start as the input has it, before its nodes became the machines of `trace`.
    """
    if run.start != "input" or (trace.node != NO_NODE).any() or not _is_own_cluster(trace) or not is_static(run, trace):
        return []
    if not run.reasons or "redeploy" in list_steps(run.workload):
        return []
    if given and (given.containers or len(given.names) > 1):
        return []  # Another note says why the machines do not fit these nodes.
    remedy = "list the pods or tasks with their nodes, or add a log of `docker stats` for each node"
    return [f"The start is an empty cluster, since the input does not say where the tasks run now; {remedy}"]


def _is_own_cluster(trace: Trace) -> bool:
    return trace.about.get("format") in ("kubernetes", "docker", "swarm") or STACK_SERVICES in trace.about


def describe_start(trace: Trace, started: Mapping[int, StartedTask]) -> str:
    """Return the note about a start with these tasks."""
    assert trace.start is not None, "only such a trace has started tasks"
    counts = _count_started(trace, started)
    listed = ", ".join(f"{name} {count:,}" for name, count in list(counts.items())[:_LISTED])
    if len(counts) > _LISTED:
        listed += ", ..."
    text = f"The start is the placement in {trace.start.source} ({listed})"
    if rest := len(trace) - len(started):
        text += f", to which {rest:,} of {len(trace):,} tasks are added"
    return f"{text}; {REDEPLOY} begins with empty nodes"


def _count_started(trace: Trace, started: Mapping[int, StartedTask]) -> dict[str, int]:
    counts = np.bincount(trace.node[list(started)], minlength=len(trace.machines)).tolist()
    return {machine.name: count for machine, count in zip(trace.machines, counts, strict=True)}


def describe_end(trace: Trace, started: Mapping[int, StartedTask], view: Snapshot, *, is_moving: bool) -> str:
    """Return the note with the tasks of each node now. Of many nodes, it has those that have changed most."""
    names = {node.id: api.node_name(node) for node in view.nodes()}
    before, now = _count_started(trace, started), Counter(names.get(task.node_id) for task in _list_present(view))
    changed = set(sorted(before, key=lambda name: -abs(now[name] - before[name]))[:_LISTED])
    listed = ", ".join(f"{name} {now[name]:,}" for name in before if name in changed)
    text = f"Tasks on each node at the end: {listed}"
    if len(before) > _LISTED:
        text += f"; {len(before) - _LISTED:,} other nodes change less or as much, and `sim place` lists all"
    if is_moving:
        text += ". Tasks still move then, so the run is too short to show where they stay"
    return text


def _list_present(view: Snapshot) -> Sequence[api.Task]:
    """Return the tasks that run or are to run. A replica that is being moved counts once."""
    slots: dict[str, api.Task] = {}
    for task in sorted(view.tasks(), key=age_key):
        if is_live(task) and not has_stopped(task):
            slots.setdefault(slot_key(task), task)
    return list(slots.values())


def describe_placeless(trace: Trace, view: Snapshot, rejected: int, elapsed: int) -> str:
    """Return a sentence if much of someone's own cluster has no node at the end, after `elapsed`; else nothing.

    `rejected` is the number of tasks that fit on no machine. While a machine is down, only these count.
    """
    if not _is_own_cluster(trace):
        return ""
    waiting = [task for task in _list_present(view) if is_pending(task)]
    last_events = {event.machine: event.event for event in trace.events if 0 < event.at <= elapsed}
    count = rejected if "stop" in last_events.values() else len(waiting)
    if not count or not waiting:
        return ""
    kinds = {kind.name: kind for kind in trace.kinds}
    names = Counter(task.service_annotations.name for task in waiting)
    shares = [0.0]
    for resource in ("cpus", "memory") if count == len(waiting) else ():
        whole = np.array([amounts(kind.resources)[resource] for kind in trace.kinds])[trace.kind].sum()
        shares.append(sum(amounts(kinds[name].resources)[resource] * n for name, n in names.items()) / (whole or 1))
    if count <= max(MAX_LOST * len(trace), 1) and max(shares) <= _MAX_LOAD_LOST:
        return ""
    why = Counter(task.status.err for task in waiting).most_common(1)[0][0]
    return (
        f"{count:,} of {len(trace):,} tasks get no machine, of {join_names(name for name, _ in names.most_common())}: "
        f"{why}; add machines with the capacity and the labels that they need, or take them out of the workload"
    )
