"""The temporary specs that make a stock Docker Swarm move one task, and that undo this. Pure functions on its JSON.

If only the placement of a service changes, SwarmKit replaces the tasks whose nodes do not fit the new constraints. A
temporary spec has updates of one task at a time and a delay of a day, so one task is replaced; SwarmKit chooses which.
Its label has what to restore, so any later run can do that. There are three kinds:

| kind | tasks that no longer fit | where a new task can go |
|---|---|---|
| `EVICT` | those on the source; see `node_marks` | the target, and nodes with as few tasks of the service |
| `RETURN` | those of failed moves, on a node where none runs | the former node, and those with as few |
| `PROBE` | none, unless the service's registry login has changed since their start | nowhere |

All JSON is used as it was read. Read and write it with the Engine's own API version: an older one drops newer fields,
and each field that changes restarts all tasks.
"""

import copy
import hashlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.attached_swarm.node_marks import SOURCE
from swarmlab.manager.moves import START_FIRST, STOP_FIRST

Json = dict[str, Any]

#: Label of a service during a move: what to restore, as JSON.
RESTORE = "swarmlab.move.restore"
#: Label of the spec with which an update was taken back; see `copied_updates`.
REPEAT = "swarmlab.move.repeat"
#: Its value until the repetition is due. Then it is `to_digest` of the last good spec.
NOT_DUE = "true"
#: Kinds of temporary specs. That of earlier releases excludes the id of the source, which has to stay paused.
EVICT, RETURN, PROBE, EARLIER = "evict", "return", "probe", ""
#: No second task is replaced before this is over.
DELAY_NS = 24 * api.HOUR
#: Update settings during a move, apart from the order.
MOVE_UPDATE: Json = {"Parallelism": 1, "Delay": DELAY_NS, "FailureAction": "continue"}
#: Docker's settings of updates, and of rollbacks, for services without any.
DEFAULT_UPDATE: Json = {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5 * api.SECOND, "Order": "stop-first"}
#: A write would resume a paused update, and restart the others without their failure action.
BUSY = frozenset({"updating", "paused", "rollback_started", "rollback_paused"})

#: Fields that do not count when a task is compared with its service. Docker shows the runtime of services only.
_IGNORED: Json = {"Placement": None, "Runtime": None}
#: Beginning of a constraint that excludes one node.
EXCLUDED = "node.id!="
#: Earlier releases would remove only some of the temporary parts. With these update settings, they write nothing.
_FOR_LATER_RELEASES: Json = {"Order": "only a later release of swarmlab can restore this service"}


class TemporaryParts(api.Value, frozen=True):
    """The label of a service during a move."""

    #: The added constraint that makes a task leave.
    constraint: str
    #: Version of the service before the move, so that no two labels are equal.
    version: int
    #: `MaxReplicas` during the move, and before it.
    max_replicas: tuple[int, int]
    #: Of the kind `EARLIER`: `UpdateConfig` before the move.
    update: Json | None
    order: str = START_FIRST
    kind: str = EARLIER
    #: The node that a task leaves, and those that further constraints exclude.
    leaves: str = ""
    closed: tuple[str, ...] = ()
    #: The same for the other kinds of release 0.3.0.
    before: Json | None = None
    #: `to_digest` and `to_placement_digest` before the move. Earlier releases have neither.
    digest: str = ""
    placement_digest: str = ""
    #: {"UpdateConfig" or "RollbackConfig", if the move changes it: its value before the move}
    settings: dict[str, Json | None] | None = None

    @property
    def source(self) -> api.NodeId:
        """The node that a task leaves."""
        return api.NodeId(self.constraint.removeprefix(EXCLUDED) if self.kind == EARLIER else self.leaves)

    @property
    def constraints(self) -> list[str]:
        """All constraints that the move adds."""
        return [*filter(None, [self.constraint]), *(f"{EXCLUDED}{node}" for node in self.closed)]

    @property
    def owner_settings(self) -> dict[str, Json | None]:
        """`settings`, also from the label of an earlier release."""
        return self.settings or {"UpdateConfig": self.update if self.kind == EARLIER else self.before}

    @property
    def temporary_settings(self) -> dict[str, Json]:
        """The fields of these settings that the move sets.

        After a deployment during the move, a rollback brings the temporary spec back, and replaces the tasks of the
        source. It takes its order from that spec. If it stopped them first, their successors might find no node.
        """
        update = {"UpdateConfig": {**MOVE_UPDATE, "Order": self.order}}
        starts_first = (self.kind, self.order) == (EVICT, START_FIRST)
        return {**update, "RollbackConfig": {"Order": START_FIRST}} if starts_first else update


# --- temporary specs


def to_evict_spec(
    service: Json, tasks: Sequence[Json], nodes: Iterable[str], way: tuple[str, str], order: str, mark: str
) -> Json:
    """Return the spec that makes SwarmKit replace one task on the node with this mark.

    Args:
        service: The service.
        tasks: All of its tasks.
        nodes: Those that take tasks.
        way: Source and target.
        order: Start-first or stop-first.
        mark: That of the source; empty: its id is excluded instead, for the whole move.
    """
    source, target = way
    constraint = f"node.labels.{SOURCE}!={mark}" if mark else f"{EXCLUDED}{source}"
    return _to_temporary(
        service, tasks, nodes, target, TemporaryParts(constraint, 0, (0, 0), None, order, EVICT, source)
    )


def to_return_spec(service: Json, tasks: Sequence[Json], nodes: Iterable[str], stray: Json, home: str) -> Json | None:
    """Return the spec that makes SwarmKit replace a task that does not run by one on `home`.

    For a moment, it excludes the node of that task. Return None if another task of the service is there,
    unless that waits for its restart.
    """
    node = stray.get("NodeID") or ""
    others = [task for task in find_live(tasks) if node and task.get("NodeID") == node and task["ID"] != stray["ID"]]
    if node == home or has_older_tasks(service, tasks) or any(task["DesiredState"] == "running" for task in others):
        return None
    order = START_FIRST if doubled_slots(tasks) else STOP_FIRST
    parts = TemporaryParts(f"{EXCLUDED}{node}" if node else "", 0, (0, 0), None, order, RETURN, node)
    return _to_temporary(service, tasks, (each for each in nodes if each != node), home, parts)


def to_probe_spec(service: Json, tasks: Sequence[Json], nodes: Iterable[str]) -> Json:
    """Return a spec that all tasks fit, and that leaves no node to a new one. So no task can stop because of it.

    SwarmKit spares a task if only its placement differs, or only its login, but not if both do. Docker's API does not
    show logins. If a new task appears for this spec, any other placement would replace a task on any node.
    """
    return _to_temporary(service, tasks, nodes, "", TemporaryParts("", 0, (0, 0), None, START_FIRST, PROBE))


def to_next_probe_spec(service: Json) -> Json:
    """Return the present probe with a new label, so that SwarmKit tests a task that it has not yet replaced."""
    parts = read_label(service["Spec"])
    assert parts is not None, "the service has a probe"
    return _with_parts(to_owner_service(service), parts)


def to_parked_spec(service: Json, tasks: Sequence[Json], nodes: Iterable[str], update: Json) -> Json:
    """Return the spec of an update with the parts of a probe, so that Docker stores it and cannot carry it out."""
    good = to_owner_spec(service["Spec"])
    digests = to_digest(good["TaskTemplate"]), to_placement_digest(good)
    parts = TemporaryParts("", 0, (0, 0), None, START_FIRST, PROBE, digest=digests[0], placement_digest=digests[1])
    return with_repeat_label(_to_temporary({**service, "Spec": update}, tasks, nodes, "", parts), to_digest(good))


def to_closing_spec(service: Json, closed: tuple[str, ...], order: str) -> Json:
    """Return a spec of the kind `RETURN` that only excludes these nodes, which have no task of the service."""
    most = service["Spec"]["TaskTemplate"]["Placement"].get("MaxReplicas") or 0
    return _with_parts(service, TemporaryParts("", 0, (most, most), None, order, RETURN, closed=closed))


def needs_probe(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether one of several tasks may have an earlier login. One with another placement cannot."""
    placement, live = service["Spec"]["TaskTemplate"].get("Placement"), find_live(tasks)
    # A rollback that Docker makes by itself deletes the previous spec.
    was_written = service.get("PreviousSpec") is not None or update_state(service).startswith("rollback")
    return was_written and len(live) > 1 and any(task["Spec"].get("Placement") == placement for task in live)


def find_undo(service: Json, tasks: Sequence[Json]) -> Json | None:
    """Return a spec that makes SwarmKit stop the new task of a move, and keep the old one; None if none does."""
    parts = read_label(service["Spec"])
    owners = {**service, "Spec": to_owner_spec(service["Spec"])}
    for slot in doubled_slots(tasks):
        old = next(filter(is_running, slot), None)
        for task in slot:
            if (
                old is not None
                and not is_running(task)
                and parts
                and task.get("NodeID") not in (None, "", parts.source)
            ):
                return to_return_spec(owners, tasks, (), task, old["NodeID"])
    return None


def find_release(service: Json, tasks: Sequence[Json]) -> Json | None:
    """Return a spec that replaces one of several tasks to which a temporary placement leaves no node, or None.

    They are new replicas or restarts. With the owner's spec, each would wait until the one before it runs.
    """
    spec = to_owner_spec(service["Spec"])
    placement = spec["TaskTemplate"].get("Placement")
    stuck = [task for task in find_live(tasks) if not task.get("NodeID") and task["Spec"].get("Placement") != placement]
    if placement is None or len(stuck) < 2 or has_older_tasks(service, tasks):
        return None
    # An update may copy this order. With start-first, one write adds the new task, and the next removes the stuck one.
    return to_closing_spec({**service, "Spec": spec}, (), (spec.get("UpdateConfig") or {}).get("Order") or STOP_FIRST)


def _to_temporary(
    service: Json, tasks: Sequence[Json], nodes: Iterable[str], target: str, parts: TemporaryParts
) -> Json:
    """Return the spec with these parts, and with those that close other nodes than `target`.

    Constraints close the nodes without a task of the service. Those with one must fit, or it would be replaced:
    `MaxReplicas` closes them if they have more tasks than the target.
    """
    most, count = service["Spec"]["TaskTemplate"]["Placement"].get("MaxReplicas") or 0, count_live(tasks)
    there = count[target] + 1 if target else 1
    closed = tuple(sorted(node for node in nodes if node != target and not count[node]))
    return _with_parts(
        service, msgspec.structs.replace(parts, max_replicas=(min(most or there, there), most), closed=closed)
    )


def _with_parts(service: Json, parts: TemporaryParts) -> Json:
    spec: Json = copy.deepcopy(service["Spec"])
    placement = spec["TaskTemplate"]["Placement"]
    parts = msgspec.structs.replace(
        parts,
        version=service["Version"]["Index"],
        update=_FOR_LATER_RELEASES,
        before=_FOR_LATER_RELEASES,
        settings={
            key: spec.get(key) for key in (("UpdateConfig",) if _runs_one_version(spec) else parts.temporary_settings)
        },
        digest=parts.digest or to_digest(spec["TaskTemplate"]),
        placement_digest=parts.placement_digest or to_placement_digest(spec),
    )
    if parts.constraints:
        placement["Constraints"] = [*(placement.get("Constraints") or ()), *parts.constraints]
    if parts.max_replicas[0]:
        placement["MaxReplicas"] = parts.max_replicas[0]
    spec |= {key: _to_temporary_setting(key, parts) for key in parts.owner_settings}
    spec["Labels"] = {**(spec.get("Labels") or {}), RESTORE: msgspec.json.encode(parts).decode()}
    return spec


def _runs_one_version(spec: Json) -> bool:
    """Return whether the owner's updates never run two versions together. Then its rollbacks must not either."""
    return spec["Mode"]["Replicated"]["Replicas"] == 1 and (spec.get("UpdateConfig") or {}).get("Order") != START_FIRST


def _to_temporary_setting(key: str, parts: TemporaryParts) -> Json:
    # In settings that exist, a missing parallelism means all tasks at once.
    default = DEFAULT_UPDATE if key == "RollbackConfig" else {}
    return {**(parts.owner_settings[key] or default), **parts.temporary_settings[key]}


# --- the owner's spec


def find_label(spec: Json | None) -> str | None:
    """Return the label that identifies the temporary spec; None if this is none."""
    return ((spec or {}).get("Labels") or {}).get(RESTORE)


def read_label(spec: Json) -> TemporaryParts | None:
    """Return the temporary parts of a spec; None if it has no label, or one that is not from a move."""
    try:
        return msgspec.json.decode(find_label(spec) or "", type=TemporaryParts)
    except msgspec.MsgspecError:
        return None


def find_repeat_label(spec: Json | None) -> str:
    """Return the label of a spec that takes back or parks an update; empty for any other."""
    return str(((spec or {}).get("Labels") or {}).get(REPEAT, ""))


def with_repeat_label(spec: Json, text: str = NOT_DUE) -> Json:
    """Return the spec with this value of the label `REPEAT`."""
    return {**spec, "Labels": {**spec["Labels"], REPEAT: text}}


def has_remains(service: Json) -> bool:
    """Return whether a move has left temporary parts in the spec, or in the one that a rollback would restore."""
    specs = service["Spec"], service.get("PreviousSpec")
    return any(find_label(spec) is not None or find_repeat_label(spec) for spec in specs)


def to_owner_spec(spec: Json) -> Json:
    """Return the spec without the temporary parts of a move. Whatever its owner changed meanwhile stays."""
    if find_repeat_label(spec):
        spec = {**spec, "Labels": {key: text for key, text in spec["Labels"].items() if key != REPEAT}}
    if find_label(spec) is None:
        return spec
    parts, spec = read_label(spec), copy.deepcopy(spec)
    del spec["Labels"][RESTORE]
    if parts is None:
        return spec
    # Without a Placement, the write would crash Docker's managers.
    placement = spec["TaskTemplate"]["Placement"] = spec["TaskTemplate"].get("Placement") or {}
    added, constraints = Counter(parts.constraints), []
    for constraint in reversed(placement.pop("Constraints", None) or []):
        added[constraint] -= 1
        if added[constraint] < 0:
            constraints.append(constraint)
    if constraints:
        placement["Constraints"] = constraints[::-1]
    temporary, most = parts.max_replicas
    if placement.get("MaxReplicas") == temporary:
        del placement["MaxReplicas"]
        if most:
            placement["MaxReplicas"] = most
    for key in sorted(parts.owner_settings.keys() & parts.temporary_settings):
        if (setting := _restore_setting(spec.pop(key, None), key, parts)) is not None:
            spec[key] = setting
    return spec


def to_owner_service(service: Json) -> Json:
    """Return the service as if no move was under way: without the temporary parts, and without the update for them."""
    if not has_remains(service):
        return service
    owners = {**service, "Spec": to_owner_spec(service["Spec"])}
    if service.get("PreviousSpec") is not None:
        owners["PreviousSpec"] = to_owner_spec(service["PreviousSpec"])
    return owners if find_label(service["Spec"]) is None else {**owners, "UpdateStatus": None}


def find_repair(service: Json) -> Json | None:
    """Return the next spec to write in order to remove what a move left; None if there is nothing to write now.

    The owner's spec is written twice. Otherwise, `docker service rollback` would restore the temporary one. The second
    write waits for the end of an update: it would disable the update's failure action.
    """
    if find_label(service["Spec"]) is not None:
        return to_owner_spec(service["Spec"])
    if not has_remains(service) or update_state(service) in BUSY:
        return None
    return to_owner_spec(service["Spec"])


def is_restored(service: Json) -> bool:
    """Return whether the last write has replaced a temporary spec by the one before the move.

    If a task has to be replaced or dropped, Docker makes an update of that write, with the owner's settings.
    """
    spec, parts = service["Spec"], read_label(service.get("PreviousSpec") or {})
    if parts is None or spec != to_owner_spec(service["PreviousSpec"]):
        return False
    return (parts.digest, parts.placement_digest) == (to_digest(spec["TaskTemplate"]), to_placement_digest(spec))


def may_roll_back_to_probe(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether the spec after a probe starts a replica. If that fails, Docker may bring the probe back."""
    parts, live = read_label(service.get("PreviousSpec") or {}), find_live(tasks)
    if parts is None or parts.kind == EVICT or not is_restored(service):
        return False
    if (service["Spec"].get("UpdateConfig") or {}).get("FailureAction") != "rollback":
        return False
    starting = {task.get("Slot") for task in live} - {task.get("Slot") for task in live if is_running(task)}
    return bool(starting) and update_state(service) in ("", "updating")


def is_restore_paused(service: Json, tasks: Sequence[Json], *, is_own: bool) -> bool:
    """Return whether a paused update only restores the spec before a move, so that a write may resume it.

    `is_own`: this instance has made the write that restores it.
    """
    if update_state(service) != "paused" or not is_restored(service):
        return False
    # The owner may have deployed the same spec with a new login. That replaces the tasks with another placement.
    running, placement = filter(is_running, find_live(tasks)), service["Spec"]["TaskTemplate"].get("Placement")
    is_same = is_own or all(task["Spec"].get("Placement") == placement for task in running)
    return is_same and not has_older_tasks(service, tasks) and is_safe_to_restore(service, tasks)


def is_safe_to_restore(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether no running task stops for one that does not run, if the spec is restored now.

    SwarmKit keeps one task of each slot. It takes those with a node and the current spec; among them the first one, by
    id, that is to run. A task that waits for its start may get it at any moment.
    """
    template = service["Spec"]["TaskTemplate"]
    for slot in doubled_slots(tasks):
        kept = next((task for task in slot if task.get("NodeID") and not differs(template, task["Spec"])), None)
        if kept is not None and not is_running(kept) and any(map(is_running, slot)):
            return False
    return True


def _restore_setting(now: Json | None, name: str, parts: TemporaryParts) -> Json | None:
    """Return the owner's value of a setting: that before the move, with the fields that were changed since."""
    if now is None:
        return None
    before, temporary = parts.owner_settings[name], _to_temporary_setting(name, parts)
    # Docker omits most fields that are 0.
    changed = {key: now.get(key) for key in {**temporary, **now} if (now.get(key) or 0) != (temporary.get(key) or 0)}
    if not changed:
        return before
    return {key: item for key, item in {**(before or DEFAULT_UPDATE), **changed}.items() if item is not None}


# --- facts of services and tasks


def has_owner_update(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether the owner has updated the service during a move, or has changed how SwarmKit updates it."""
    update, parts = service["Spec"].get("UpdateConfig") or {}, read_label(service["Spec"])
    temporary = parts.temporary_settings["UpdateConfig"] if parts is not None else {}
    return any(update.get(key) != value for key, value in temporary.items()) or has_older_tasks(service, tasks)


def find_excluded(spec: Json, tasks: Sequence[Json]) -> api.NodeId:
    """Return the node whose id the temporary spec excludes, while a write of it would stop a task; else an empty id."""
    parts = read_label(spec)
    is_excluded = parts is not None and parts.constraint.startswith(EXCLUDED)
    if parts is not None and is_excluded and (parts.kind == EARLIER or count_live(tasks)[parts.source]):
        return parts.source
    return api.NodeId("")


def has_older_tasks(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether a task has an older spec than the service, apart from its placement."""
    return any(differs(service["Spec"]["TaskTemplate"], task["Spec"]) for task in find_live(tasks))


def differs(template: Json, spec: Json) -> bool:
    """Return whether SwarmKit would replace a task with this spec, wherever it runs."""
    return {**template, **_IGNORED} != {**spec, **_IGNORED}


def to_digest(template: Json) -> str:
    """Return a short text that is equal for two specs of tasks unless one `differs` from the other."""
    return hashlib.sha256(msgspec.json.encode({**template, **_IGNORED}, order="sorted")).hexdigest()[:12]


def to_placement_digest(spec: Json) -> str:
    """Return the same for the other fields of a service that replace tasks: its placement and its ports."""
    return to_digest({"placement": spec["TaskTemplate"].get("Placement"), "ports": spec.get("EndpointSpec")})


def update_state(service: Json) -> str:
    """Return the state of the service's last update; empty if it had none since the last write."""
    return (service.get("UpdateStatus") or {}).get("State") or ""


def find_live(tasks: Sequence[Json]) -> list[Json]:
    """Return the tasks that run or are to run, by id."""
    return sorted((task for task in tasks if task["DesiredState"] in ("ready", "running")), key=lambda task: task["ID"])


def count_live(tasks: Sequence[Json]) -> Counter[str]:
    """Return {node: its tasks that run or are to run}."""
    return Counter(task.get("NodeID") or "" for task in find_live(tasks))


def doubled_slots(tasks: Sequence[Json]) -> list[list[Json]]:
    """Return the live tasks of the slots that have several, by id."""
    slots = defaultdict(list)
    for task in find_live(tasks):
        slots[task.get("Slot")].append(task)
    return [slot for slot in slots.values() if len(slot) > 1]


def is_running(task: Json) -> bool:
    """Return whether the task runs, even if it is to stop."""
    return bool(task["Status"]["State"] == "running")
