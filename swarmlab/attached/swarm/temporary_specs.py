"""The temporary specs that make a stock Docker Swarm move one task. Pure functions of a reading.

If only the placement of a service changes, SwarmKit replaces the tasks whose nodes do not fit the new constraints. A
temporary spec has updates of one task at a time and a delay of a day, so one task is replaced; SwarmKit chooses which.
Its label has what to restore, so any later run can do that. There are three kinds:

| kind | tasks that no longer fit | where a new task can go |
|---|---|---|
| `EVICT` | those on the source; see `node_marks` | the target, and nodes with as few tasks of the service |
| `RETURN` | those of failed moves, on a node where none runs | the former node, and those with as few |
| `PROBE` | none, unless the service's registry login has changed since their start | nowhere |
"""

from collections.abc import Iterable

import msgspec

from swarmlab import api
from swarmlab.attached.swarm.node_marks import SOURCE
from swarmlab.attached.swarm.reading import ServiceReading, is_running
from swarmlab.attached.swarm.spec_edits import (
    EVICT,
    EXCLUDED,
    PROBE,
    RETURN,
    Json,
    TemporaryParts,
    to_digest,
    to_owner_service,
    to_owner_spec,
    to_placement_digest,
    with_parts,
    with_repeat_label,
)
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.moves import START_FIRST, STOP_FIRST


def to_evict_spec(reading: ServiceReading, nodes: Iterable[str], way: tuple[str, str], order: str, mark: str) -> Json:
    """Return the spec that makes SwarmKit replace one task on the node with this mark.

    Args:
        reading: The service.
        nodes: Those that take tasks.
        way: Source and target.
        order: Start-first or stop-first.
        mark: That of the source; empty: its id is excluded instead, for the whole move.
    """
    source, target = way
    constraint = f"node.labels.{SOURCE}!={mark}" if mark else f"{EXCLUDED}{source}"
    return _to_temporary(reading, nodes, target, TemporaryParts(constraint, 0, (0, 0), None, order, EVICT, source))


def to_return_spec(reading: ServiceReading, nodes: Iterable[str], stray: Json, home: str) -> Json | None:
    """Return the spec that makes SwarmKit replace a task that does not run by one on `home`.

    For a moment, it excludes the node of that task. Return None if another task of the service is there,
    unless that waits for its restart.
    """
    node = stray.get("NodeID") or ""
    others = [task for task in reading.live if node and task.get("NodeID") == node and task["ID"] != stray["ID"]]
    if node == home or reading.has_older_tasks or any(task["DesiredState"] == "running" for task in others):
        return None
    order = START_FIRST if reading.doubled_slots else STOP_FIRST
    parts = TemporaryParts(f"{EXCLUDED}{node}" if node else "", 0, (0, 0), None, order, RETURN, node)
    return _to_temporary(reading, (each for each in nodes if each != node), home, parts)


def to_probe_spec(reading: ServiceReading, nodes: Iterable[str]) -> Json:
    """Return a spec that all tasks fit, and that leaves no node to a new one. So no task can stop because of it.

    SwarmKit spares a task if only its placement differs, or only its login, but not if both do. Docker's API does not
    show logins. If a new task appears for this spec, any other placement would replace a task on any node.
    """
    return _to_temporary(reading, nodes, "", TemporaryParts("", 0, (0, 0), None, START_FIRST, PROBE))


def to_next_probe_spec(reading: ServiceReading) -> Json:
    """Return the present probe with a new label, so that SwarmKit tests a task that it has not yet replaced."""
    parts = reading.parts
    assert parts is not None, "the service has a probe"
    return with_parts(to_owner_service(reading.service), parts)


def to_parked_spec(reading: ServiceReading, nodes: Iterable[str], update: Json) -> Json:
    """Return the spec of an update with the parts of a probe, so that Docker stores it and cannot carry it out."""
    good = to_owner_spec(reading.spec)
    digests = to_digest(good["TaskTemplate"]), to_placement_digest(good)
    parts = TemporaryParts("", 0, (0, 0), None, START_FIRST, PROBE, digest=digests[0], placement_digest=digests[1])
    return with_repeat_label(_to_temporary(reading.with_spec(update), nodes, "", parts), to_digest(good))


def to_closing_spec(reading: ServiceReading, closed: tuple[str, ...], order: str) -> Json:
    """Return a spec of the kind `RETURN` that only excludes these nodes, which have no task of the service."""
    most = reading.spec["TaskTemplate"]["Placement"].get("MaxReplicas") or 0
    return with_parts(reading.service, TemporaryParts("", 0, (most, most), None, order, RETURN, closed=closed))


def find_undo(reading: ServiceReading) -> Json | None:
    """Return a spec that makes SwarmKit stop the new task of a move, and keep the old one; None if none does."""
    parts = reading.parts
    owners = reading.with_spec(to_owner_spec(reading.spec))
    for slot in reading.doubled_slots:
        old = next(filter(is_running, slot), None)
        for task in slot:
            if (
                old is not None
                and not is_running(task)
                and parts
                and task.get("NodeID") not in (None, "", parts.source)
            ):
                return to_return_spec(owners, (), task, old["NodeID"])
    return None


def find_release(reading: ServiceReading) -> Json | None:
    """Return a spec that replaces one of several tasks to which a temporary placement leaves no node, or None.

    They are new replicas or restarts. With the owner's spec, each would wait until the one before it runs.
    """
    spec = to_owner_spec(reading.spec)
    placement = spec["TaskTemplate"].get("Placement")
    stuck = [task for task in reading.live if not task.get("NodeID") and task["Spec"].get("Placement") != placement]
    if placement is None or len(stuck) < 2 or reading.has_older_tasks:
        return None
    # An update may copy this order. With start-first, one write adds the new task, and the next removes the stuck one.
    return to_closing_spec(reading.with_spec(spec), (), (spec.get("UpdateConfig") or {}).get("Order") or STOP_FIRST)


def _to_temporary(reading: ServiceReading, nodes: Iterable[str], target: str, parts: TemporaryParts) -> Json:
    """Return the spec with these parts, and with those that close other nodes than `target`.

    Constraints close the nodes without a task of the service. Those with one must fit, or it would be replaced:
    `MaxReplicas` closes them if they have more tasks than the target.
    """
    most = reading.spec["TaskTemplate"]["Placement"].get("MaxReplicas") or 0
    there = reading.count_on(target) + 1 if target else 1
    closed = tuple(sorted(node for node in nodes if node != target and not reading.count_on(node)))
    return with_parts(
        reading.service, msgspec.structs.replace(parts, max_replicas=(min(most or there, there), most), closed=closed)
    )


def find_repair(reading: ServiceReading) -> Json | None:
    """Return the next spec to write in order to remove what a move left; None if there is nothing to write now.

    The owner's spec is written twice. Otherwise, `docker service rollback` would restore the temporary one. The second
    write waits for the end of an update: it would disable the update's failure action.
    """
    if reading.label is not None:
        return to_owner_spec(reading.spec)
    if not reading.has_remains or reading.is_updating:
        return None
    return to_owner_spec(reading.spec)


def is_restored(reading: ServiceReading) -> bool:
    """Return whether the last write has replaced a temporary spec by the one before the move.

    If a task has to be replaced or dropped, Docker makes an update of that write, with the owner's settings.
    """
    spec, parts = reading.spec, reading.previous_parts
    if parts is None or spec != to_owner_spec(reading.service["PreviousSpec"]):
        return False
    return (parts.digest, parts.placement_digest) == (to_digest(spec["TaskTemplate"]), to_placement_digest(spec))


def find_open_nodes(view: Snapshot) -> list[api.NodeId]:
    """Return the nodes that take tasks."""
    return [node.id for node in view.nodes() if api.node_takes_tasks(node)]
