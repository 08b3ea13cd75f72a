"""The specs that make a stock Docker Swarm move one task, and that undo this. Pure functions on Docker's JSON.

For a moment, a service gets the constraint `node.id!=SOURCE`, updates of one task at a time, and a delay of a day.
SwarmKit then replaces one task there, and chooses which. Tasks elsewhere stay, since only the placement differs.
Then the spec is restored. A label of the temporary spec has what to restore, so any later run can do it.

All JSON is used as it was read. Read and write it with the newest API version of the Engine: an older one drops newer
fields, and each field that changes restarts all tasks.
"""

import copy
import json
from collections import Counter, defaultdict
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.manager.orchestrator.slot_reconciler import ORDER, START_FIRST, STOP_FIRST

Json = dict[str, Any]

#: Label of a service during a move: what to restore, as JSON.
RESTORE = "swarmlab.move.restore"
#: No second task is replaced before this is over.
DELAY_NS = 24 * api.HOUR
#: Label of a node that is paused during a move.
PAUSED = "swarmlab.move.paused"
#: Update settings during a move. The order is that of the service's label.
MOVE_UPDATE: Json = {"Parallelism": 1, "Delay": DELAY_NS, "FailureAction": "continue", "Order": "start-first"}
#: The settings of `docker service update` for services without any.
DEFAULT_UPDATE: Json = {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5 * api.SECOND, "Order": "stop-first"}
#: A write would resume a paused update, and restart the others without their failure action.
BUSY = frozenset({"updating", "paused", "rollback_started", "rollback_paused"})
#: For so long after a deployment, `docker service rollback` has to work. A move makes it do nothing.
ROLLBACK_TIME = api.HOUR

#: The constraint of a move, before the node's id.
_EXCLUDED = "node.id!="


class _Restoration(api.Value, frozen=True):
    """The label of a service during a move."""

    constraint: str
    #: Version of the service before the move, so that no two labels are equal.
    version: int
    #: `MaxReplicas` during the move, and before it.
    max_replicas: tuple[int, int]
    #: `UpdateConfig` before the move.
    update: Json | None
    order: str = START_FIRST

    @property
    def temporary_update(self) -> Json:
        """The update settings that the move sets."""
        return {**MOVE_UPDATE, "Order": self.order}


def move_order(spec: Json) -> str:
    """Return the order of the service's moves. That of its updates does not count: stop-first is Docker's default."""
    return STOP_FIRST if (spec.get("Labels") or {}).get(ORDER) == STOP_FIRST else START_FIRST


def is_removable(spec: Json) -> bool:
    """Return whether a move may remove a task, and leave the spec as it is.

    SwarmKit then starts the new task while the old one still stops. So the two must not share a volume or a name.
    """
    template = spec["TaskTemplate"]
    has_mounts = bool((template.get("ContainerSpec") or {}).get("Mounts"))
    return move_order(spec) == STOP_FIRST and not has_mounts and not _uses_slot(template)


def find_objection(
    service: Json,
    tasks: Sequence[Json],
    now: api.Instant,
    rollback_time: api.Duration = ROLLBACK_TIME,
    *,
    can_remove: bool = False,
) -> api.Reason | None:
    """Return why no task of the service may be moved now; None if one may.

    Args:
        service: The service. One that is being moved is judged as its owner left it.
        tasks: All of its tasks.
        now: The current time.
        rollback_time: How long a service stays as it is after a deployment.
        can_remove: SwarmKit's control socket is there, which removes tasks.
    """
    spec = service["Spec"]
    writes = not (can_remove and is_removable(spec))
    template = spec["TaskTemplate"]
    replicas = spec["Mode"].get("Replicated", {}).get("Replicas")
    if replicas is None:
        return api.Reason("policy", "only tasks of replicated services are moved")
    if writes and template.get("Placement") is None:
        return api.Reason(
            "policy",
            "its spec has no Placement, and Docker's managers crash for good if one is added and later omitted",
        )
    if _uses_slot(template) and move_order(spec) != STOP_FIRST:
        text = "its spec uses the slot number, and two tasks have the same one during a move; {}={} avoids that"
        return api.Reason("policy", text, (ORDER, STOP_FIRST))
    if has_remains(service):
        return None
    if _update_state(service) in BUSY:
        return api.Reason("update", "its update is {}", (_update_state(service),))
    live = find_live(tasks)
    if has_older_tasks(service, tasks):
        return api.Reason("update", "some of its tasks have an older spec: each write would restart them")
    running = {task.get("Slot") for task in live if task["Status"]["State"] == "running"}
    # A removal lacks a replica itself. The rebalancer lets no task stop first while too many are missing.
    if writes and (len(running) != replicas or len(live) != replicas):
        return api.Reason("other", "{} of its {} replicas run", (len(running), replicas))
    deployed = _deployed_at(service)
    if writes and deployed is not None and now < api.after(deployed, rollback_time):
        minutes = rollback_time // api.MINUTE
        return api.Reason("recent", "it was updated less than {} minutes ago, and may be rolled back", (minutes,))
    return None


def to_move_spec(service: Json, tasks: Sequence[Json], source: api.NodeId, target: api.NodeId) -> Json:
    """Return the spec that makes SwarmKit replace one task on `source`.

    `max-replicas-per-node` closes the nodes that have more tasks of the service than `target`.
    """
    spec: Json = copy.deepcopy(service["Spec"])
    placement = spec["TaskTemplate"]["Placement"]
    most = placement.get("MaxReplicas") or 0
    there = Counter(task.get("NodeID") for task in find_live(tasks))[target] + 1
    version = service["Version"]["Index"]
    limits = min(most or there, there), most
    kept = _Restoration(f"{_EXCLUDED}{source}", version, limits, spec.get("UpdateConfig"), move_order(spec))
    placement["Constraints"] = [*(placement.get("Constraints") or ()), kept.constraint]
    placement["MaxReplicas"] = kept.max_replicas[0]
    spec["UpdateConfig"] = {**(spec.get("UpdateConfig") or {}), **kept.temporary_update}
    spec["Labels"] = {**(spec.get("Labels") or {}), RESTORE: msgspec.json.encode(kept).decode()}
    return spec


def to_owner_spec(spec: Json) -> Json:
    """Return the spec without the temporary parts of a move. Whatever its owner changed meanwhile stays."""
    if not _is_moving(spec):
        return spec
    spec = copy.deepcopy(spec)
    kept = _read_label(spec["Labels"].pop(RESTORE))
    if kept is None:
        return spec
    # Without a Placement, the write would crash Docker's managers.
    placement = spec["TaskTemplate"]["Placement"] = spec["TaskTemplate"].get("Placement") or {}
    constraints = placement.pop("Constraints", None) or []
    if kept.constraint in constraints:
        constraints.remove(kept.constraint)
    if constraints:
        placement["Constraints"] = constraints
    temporary, most = kept.max_replicas
    if placement.get("MaxReplicas") == temporary:
        del placement["MaxReplicas"]
        if most:
            placement["MaxReplicas"] = most
    update = _restore_update(spec.pop("UpdateConfig", None), kept)
    if update is not None:
        spec["UpdateConfig"] = update
    return spec


def to_owner_service(service: Json) -> Json:
    """Return the service as if no move was under way: without the temporary parts, and without the update for them.

    Only the label stays, with an empty text. So `has_remains` in a copy of the swarm's state finds what to repair.
    """
    if not has_remains(service):
        return service
    spec = to_owner_spec(service["Spec"])
    spec = {**spec, "Labels": {**(spec.get("Labels") or {}), RESTORE: ""}}
    return {
        **service,
        "Spec": spec,
        "UpdateStatus": None if _is_moving(service["Spec"]) else service.get("UpdateStatus"),
    }


def to_paused_node(spec: Json, instance: str) -> Json | None:
    """Return the spec that lets a node take no new tasks; None if there is nothing to write.

    A label names the instances that need this. A node that its owner has paused or drained stays as it is.
    """
    instances = find_instances(spec)
    if instance in instances or (not instances and spec["Availability"] != "active"):
        return None
    labels = {**(spec.get("Labels") or {}), PAUSED: ",".join([*instances, instance])}
    return {**spec, "Labels": labels, "Availability": spec["Availability"].replace("active", "pause")}


def to_owner_node(spec: Json, *gone: str) -> Json | None:
    """Return the spec of a node that these instances need no longer; None if there is nothing to write.

    After the last instance, it takes new tasks again, unless its owner has drained it.
    """
    instances = find_instances(spec)
    left = [each for each in instances if each not in gone]
    if left == instances:
        return None
    labels = {key: value for key, value in spec["Labels"].items() if key != PAUSED}
    if left:
        return {**spec, "Labels": {**labels, PAUSED: ",".join(left)}}
    return {**spec, "Labels": labels, "Availability": spec["Availability"].replace("pause", "active")}


def find_instances(spec: Json) -> list[str]:
    """Return the instances that have paused the node."""
    label = (spec.get("Labels") or {}).get(PAUSED)
    return label.split(",") if label else []


def find_label(spec: Json) -> str | None:
    """Return the label that identifies the move under way; None if there is none."""
    return (spec.get("Labels") or {}).get(RESTORE)


def find_source(label: str) -> api.NodeId:
    """Return the node that a task leaves in the move with this label. Empty: the label is not from a move."""
    kept = _read_label(label)
    return api.NodeId(kept.constraint.removeprefix(_EXCLUDED) if kept is not None else "")


def find_order(label: str) -> str:
    """Return the order of the move with this label."""
    kept = _read_label(label)
    return kept.order if kept is not None else START_FIRST


def has_remains(service: Json) -> bool:
    """Return whether a move has left temporary parts in the spec, or in the one that a rollback would restore."""
    return _is_moving(service["Spec"]) or _is_moving(service.get("PreviousSpec"))


def find_repair(service: Json) -> Json | None:
    """Return the next spec to write in order to remove what a move left; None if there is nothing to write now.

    The owner's spec is written twice. Otherwise, `docker service rollback` would restore the temporary one. The second
    write waits for the end of an update: it would disable the update's failure action.
    """
    if _is_moving(service["Spec"]):
        return to_owner_spec(service["Spec"])
    if _is_moving(service.get("PreviousSpec")) and _update_state(service) not in BUSY:
        return dict(service["Spec"])
    return None


def is_safe_to_restore(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether no running task stops for one that does not run, if the spec is restored now.

    SwarmKit keeps one task of each slot. It takes those with a node and the current spec; among them the first one, by
    id, that is to run. A task that waits for its start may get it at any moment.
    """
    template = service["Spec"]["TaskTemplate"]
    for slot in _doubled_slots(tasks):
        kept = next((task for task in slot if task.get("NodeID") and not _differs(template, task["Spec"])), None)
        if kept is not None and not _runs(kept) and any(map(_runs, slot)):
            return False
    return True


def find_undo(service: Json, tasks: Sequence[Json]) -> Json | None:
    """Return a spec that makes SwarmKit stop the new task of a move, and keep the old one; None if there is none.

    For a moment, it excludes the node of the new task. So no other task of the service may be there.
    """
    if has_older_tasks(service, tasks):
        return None
    excluded = find_source(find_label(service["Spec"]) or "")
    count = Counter(task.get("NodeID") for task in find_live(tasks))
    for slot in _doubled_slots(tasks):
        for task in slot:
            node = task.get("NodeID")
            if node and not _runs(task) and any(map(_runs, slot)) and count[node] == 1 and node != excluded:
                return to_move_spec({**service, "Spec": to_owner_spec(service["Spec"])}, tasks, node, node)
    return None


def has_owner_update(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether the owner has updated the service during a move, or has changed how SwarmKit updates it."""
    update = service["Spec"].get("UpdateConfig") or {}
    temporary = {**MOVE_UPDATE, "Order": find_order(find_label(service["Spec"]) or "")}
    is_changed = any(update.get(key) != value for key, value in temporary.items())
    return (is_changed and _is_moving(service["Spec"])) or has_older_tasks(service, tasks)


def has_older_tasks(service: Json, tasks: Sequence[Json]) -> bool:
    """Return whether a task has an older spec than the service, apart from its placement."""
    return any(_differs(service["Spec"]["TaskTemplate"], task["Spec"]) for task in find_live(tasks))


def find_live(tasks: Sequence[Json]) -> list[Json]:
    """Return the tasks that run or are to run, by id."""
    return sorted((task for task in tasks if task["DesiredState"] in ("ready", "running")), key=_task_id)


def _doubled_slots(tasks: Sequence[Json]) -> list[list[Json]]:
    """Return the live tasks of the slots that have several, by id."""
    slots = defaultdict(list)
    for task in find_live(tasks):
        slots[task.get("Slot")].append(task)
    return [slot for slot in slots.values() if len(slot) > 1]


def _uses_slot(template: Json) -> bool:
    return ".Task.Slot" in json.dumps(template)


def _runs(task: Json) -> bool:
    return bool(task["Status"]["State"] == "running")


def _task_id(task: Json) -> str:
    return str(task["ID"])


def _is_moving(spec: Json | None) -> bool:
    return spec is not None and find_label(spec) is not None


def _read_label(label: str) -> _Restoration | None:
    try:
        return msgspec.json.decode(label, type=_Restoration)
    except msgspec.MsgspecError:
        return None  # not from a move


def _update_state(service: Json) -> str:
    return (service.get("UpdateStatus") or {}).get("State") or ""


def _differs(template: Json, spec: Json) -> bool:
    """Return whether SwarmKit would replace a task with this spec, wherever it runs."""
    # Docker shows the runtime of services only.
    ignored = {"Placement": None, "Runtime": None}
    return {**template, **ignored} != {**spec, **ignored}


def _deployed_at(service: Json) -> api.Instant | None:
    """Return when the last update ended that a rollback would undo; None if there is none."""
    before = service.get("PreviousSpec")
    ignored = {"ForceUpdate": None}
    if before is None or {**before["TaskTemplate"], **ignored} == {**service["Spec"]["TaskTemplate"], **ignored}:
        return None
    return api.Instant(round(datetime.fromisoformat(service["UpdatedAt"]).timestamp()) * api.SECOND)


def _restore_update(now: Json | None, kept: _Restoration) -> Json | None:
    """Return the owner's update settings: those before the move, with the fields that were changed since."""
    if now is None:
        return None
    before = kept.update
    temporary = {**(before or {}), **kept.temporary_update}
    # Docker omits most fields that are 0.
    changed = {key: now.get(key) for key in {**temporary, **now} if (now.get(key) or 0) != (temporary.get(key) or 0)}
    if not changed:
        return before
    return {key: item for key, item in {**(before or DEFAULT_UPDATE), **changed}.items() if item is not None}
