"""Places of tasks over time: which node serves each slot of a service, and why."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.scheduling.facts.job_labels import has_slot_number
from swarmlab.scheduling.facts.node_availability import BOOTING, NOT_ADDED, SWITCHED_OFF, shown_availability
from swarmlab.scheduling.facts.service_health import is_pod
from swarmlab.scheduling.moves import MOVE_FROM, MOVE_REASON
from swarmlab.scheduling.rebalancer.state import find_move_of
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node

FAILED = (api.TaskState.FAILED, api.TaskState.REJECTED)
#: With more nodes, the reason of a placement does not compare the node with all others.
COMPARED_NODES = 200
#: Why a task waits before the scheduler has tried to place it.
NOT_SCHEDULED = "no node is chosen yet"
_PREDECESSOR = "waiting until the task before it in its slot has stopped"
_DELAY = "waiting for the restart delay of its service"
_EXITED = f"exited with code 0; {_DELAY}"
#: The reasons of a wait that follow from the states of tasks. All others are stored with a task.
DERIVED_REASONS = (NOT_SCHEDULED, _PREDECESSOR, _DELAY, _EXITED)
#: {status of a simulated machine: its state}
_MACHINE_STATES = {SWITCHED_OFF: "asleep", BOOTING: "booting", NOT_ADDED: "absent"}
#: Stands for a dot in the name of a node.
_DOT = "\N{MIDDLE DOT}"


class OtherTask(api.Value, frozen=True, kw_only=True):
    """A further task of a slot that has a node, such as the new one of a move. It reserves there, as in the metrics."""

    node: api.NodeId
    #: Its reservation, in nano-CPUs and bytes.
    cpus: int = 0
    memory: int = 0
    #: It is to take over. The metrics that count tasks have it in place of the slot's present one.
    is_next: bool = False


class SlotPlace(NamedTuple):
    """The place of a slot."""

    #: Empty: the slot waits for a node.
    node: api.NodeId
    #: Why it is there, or why it waits.
    why: str
    #: Whether a move of the rebalancer brought it there.
    moved: bool = False
    #: "" if its task runs, "starting", "stopping" or "failed".
    state: str = ""
    #: The nano-CPUs and bytes that its task reserves.
    reserved: tuple[int, int] = (0, 0)
    #: As in `SlotChange`.
    held: str = ""
    others: tuple[OtherTask, ...] = ()


class PlacementChange(NamedTuple):
    """A slot has another place, or its task another state."""

    slot: str
    #: None: the slot is gone.
    place: SlotPlace | None
    before: SlotPlace | None

    @property
    def stays(self) -> bool:
        """Whether the slot is where it was."""
        return self.place is not None and self.before is not None and self.place.node == self.before.node


def node_state(node: api.Node) -> str:
    """Return the state of a node in the words of the page."""
    if node.status in _MACHINE_STATES:
        return _MACHINE_STATES[node.status]
    if node.status.state == api.NodeState.DOWN:
        return "stopped" if api.is_stopped_by_user(node) else "lost"
    if node.status.state == api.NodeState.DISCONNECTED:
        return "silent"
    return {api.Availability.DRAIN: "drained", api.Availability.PAUSE: "paused"}.get(shown_availability(node), "ready")


def read_reservation(spec: api.TaskSpec) -> tuple[int, int]:
    """Return the nano-CPUs and bytes that a task reserves."""
    reserved = spec.resources.reservations if spec.resources is not None else None
    return (reserved.nano_cpus, reserved.memory_bytes) if reserved is not None else (0, 0)


def slot_label(task: api.Task, view: Snapshot) -> str:
    """Return the name of the slot that a task serves, or served: "web.3", or "web.w2" for a global service."""
    service = task.service_annotations.name or task.service_id
    if has_slot_number(task):
        return f"{service}.{task.slot}"
    if not task.service_id:
        return f"{service}.{task.id.partition('.')[0]}"  # A task that is created again has a suffix.
    if is_pod(task):  # That of a DaemonSet has no node at first.
        return f"{service}.{task.annotations.name.rpartition('-')[2].replace('.', _DOT)}"
    node = view.node(task.node_id)
    # The last dot of a slot's name ends that of its service.
    return f"{service}.{(api.node_name(node) if node is not None else task.node_id).replace('.', _DOT)}"


class PlacementHistory:
    """Follows the places of all slots of a cluster.

    A slot is served by its running task, otherwise by the task that is about to run. While a move is under way, both
    tasks run for a moment, and the newer one counts. A slot whose task has failed or stops stays in its place until
    the next task starts. Each task that the metrics count on a node is there once: for its slot, or among the slot's
    `others`. The cost of a commit grows with its changes.

    Args:
        view: The cluster at the start.
        absent: Nodes that are in the store, but join later.
    """

    def __init__(self, view: Snapshot, absent: Collection[api.NodeId] = ()) -> None:
        self.view = view
        #: {name of the slot: its live tasks by id}
        self._tasks: dict[str, dict[api.TaskId, api.Task]] = {}
        #: {live task: name of its slot}; the name may have that of a node that no longer exists.
        self._slot_names: dict[api.TaskId, str] = {}
        #: {name of the slot: its last task, which has failed}, until the next task exists.
        self._failed: dict[str, api.Task] = {}
        #: {name of the slot: its last task, which has exited with code 0}, until the next one has a node.
        self._exited: dict[str, api.TaskId] = {}
        #: {name of the slot: its place}
        self.places: dict[str, SlotPlace] = {}
        #: {node: names of the slots on it}; a dictionary, since its order must not depend on hashes.
        self._on_node: dict[api.NodeId, dict[str, None]] = {}
        #: {(service, node): number of slots}
        self._count: Counter[tuple[str, api.NodeId]] = Counter()
        self.states = {node.id: "absent" if node.id in absent else node_state(node) for node in view.nodes()}
        tasks = sorted(view.tasks(), key=lambda task: (task.meta.created_at or 0, task.id))
        changed = {slot: None for task in tasks if (slot := self._update(task, removed=False))}
        for _ in self._settle(changed):
            pass

    def apply(self, committed: Committed) -> list[PlacementChange]:
        """Apply a commit, and return the places that it changed."""
        self.view = committed.view
        changed: dict[str, None] = {}
        nodes: list[api.NodeId] = []
        for change in committed.changes:
            match change.object:
                case api.Task() as task:
                    if slot := self._update(task, change.kind is api.ChangeKind.REMOVED):
                        changed[slot] = None
                case api.Node() as node:
                    if self._update_node(node, change.kind is api.ChangeKind.REMOVED):
                        nodes.append(node.id)
        for node_id in nodes:
            changed |= self._on_node.get(node_id, {})
            # The tasks of a node that returns reserve there until it reports their end.
            tasks = self.view.tasks_on(node_id)
            changed |= {self._slot_names[task.id]: None for task in tasks if task.id in self._slot_names}
        return list(self._settle(changed))

    def _update_node(self, node: api.Node, removed: bool) -> bool:
        """Take over the state of a node. Return whether it has changed."""
        if removed:
            self.states.pop(node.id, None)
            return True
        before = self.states.get(node.id, "")
        if node.status.state == api.NodeState.UNKNOWN and node.status not in _MACHINE_STATES and before:
            return False  # After a change of leader, all nodes are unknown for a moment.
        self.states[node.id] = node_state(node)
        return self.states[node.id] != before

    def _update(self, task: api.Task, removed: bool) -> str:
        """Take over the state of a task. Return the name of its slot; "" if that has not changed."""
        if not removed and _is_live(task):
            slot = self._put(task)
            self._failed.pop(slot, None)
            return slot
        if task.id not in self._slot_names and not task.service_id:
            return ""
        if task.service_id and task.id in self._slot_names and task.status.state == api.TaskState.COMPLETE:
            self._exited[self._slot_names[task.id]] = task.id
        slot = self._drop(task) if task.id in self._slot_names else slot_label(task, self.view)
        if removed and self._exited.get(slot) == task.id:
            del self._exited[slot]
        if (
            task.service_id
            and not removed
            and task.status.state in FAILED
            and task.desired_state < api.TaskState.REMOVE
        ):
            newer = self._failed.get(slot)
            if slot not in self._tasks and (newer is None or newer.id == task.id or _is_older(newer, task)):
                self._failed[slot] = task
            return slot
        if slot in self._failed and (self._failed[slot].id == task.id or _is_older(self._failed[slot], task)):
            del self._failed[slot]
        return slot

    def _put(self, task: api.Task) -> str:
        slot = self._slot_names.get(task.id)
        if slot is None:
            slot = self._slot_names[task.id] = slot_label(task, self.view)
        self._tasks.setdefault(slot, {})[task.id] = task
        return slot

    def _drop(self, task: api.Task) -> str:
        slot = self._slot_names.pop(task.id)
        del self._tasks[slot][task.id]
        if not self._tasks[slot]:
            del self._tasks[slot]
        return slot

    def _settle(self, slots: Iterable[str]) -> Iterator[PlacementChange]:
        """Yield the changes of the slots' places. Slots that lose their place come first, as they do in the cluster."""
        changes: list[tuple[str, SlotPlace | None, _Serving | None]] = []
        for slot in slots:
            before = self.places.get(slot)
            serving = self._serving(slot, before)
            if serving is None:
                if before is not None:
                    changes.append((slot, before, None))
            elif (
                before is None
                or (before.node, before.state) != (serving.node, serving.state)
                or before != self._with_tasks(before, slot, serving)
                or (not before.node and self._waiting_reason(slot) != before.why)
            ):
                changes.append((slot, before, serving))
        changes.sort(key=lambda change: change[2] is not None and change[2].node != "")
        for slot, before, serving in changes:
            place = None
            if serving is not None:
                place = self._with_tasks(self._place(slot, before, serving), slot, serving)
            self._move(slot, before, place)
            yield PlacementChange(slot, place, before)

    def _move(self, slot: str, before: SlotPlace | None, place: SlotPlace | None) -> None:
        service = slot.rpartition(".")[0]
        if before is not None and before.node:
            self._on_node[before.node].pop(slot)
            self._count[service, before.node] -= 1
            if not self._count[service, before.node]:
                del self._count[service, before.node]
        if place is None:
            del self.places[slot]
            return
        self.places[slot] = place
        if place.node:
            if not place.held:
                self._exited.pop(slot, None)
            self._on_node.setdefault(place.node, {})[slot] = None
            self._count[service, place.node] += 1

    def _serving(self, slot: str, before: SlotPlace | None) -> _Serving | None:
        """Return who serves a slot, and where; None if the slot is gone."""
        tasks = self._tasks.get(slot, {}).values()
        wanted = [task for task in tasks if task.desired_state <= api.TaskState.COMPLETE]
        ranked = [
            (task.status.state == api.TaskState.RUNNING, task.meta.created_at or 0, task.id, task)
            for task in wanted or tasks
            if task.desired_state >= api.TaskState.RUNNING and self._has_node(task)
        ]
        if ranked:
            runs, *_, task = max(ranked)
            return _Serving(task, task.node_id, "stopping" if not wanted else "" if runs else "starting")
        if not wanted:
            failed = self._failed.get(slot)
            if failed is None or self.states.get(failed.node_id, "lost") in ("lost", "stopped"):
                return None
            return _Serving(failed, failed.node_id, "failed")
        # The next task starts in a moment.
        if before is not None and self.states.get(before.node) == "ready" and not any(t.status.err for t in wanted):
            if before.state == "failed":
                return _Serving(None, before.node, before.state)
            for task in tasks:
                if task.node_id == before.node and not is_active(task):
                    return _Serving(task, before.node, "stopping")
        if self._has_node(successor := wanted[-1]):
            return _Serving(successor, successor.node_id, "starting")
        return _Serving(None, api.NodeId(""), "")

    def _place(self, slot: str, before: SlotPlace | None, serving: _Serving) -> SlotPlace:
        task, node, state = serving
        if not node:
            return SlotPlace(node, self._waiting_reason(slot))
        if before is not None and before.node == node:
            return before._replace(state=state)
        if task is not None and MOVE_FROM in task.annotations.labels:
            return SlotPlace(node, task.annotations.labels.get(MOVE_REASON, ""), moved=True, state=state)
        if task is not None and (move := find_move_of(self.view, task)) is not None:
            return SlotPlace(node, move.reason, moved=True, state=state)
        return SlotPlace(node, self._choice_reason(slot.rpartition(".")[0], node), state=state)

    def _has_node(self, task: api.Task) -> bool:
        """Return whether a task reserves resources on a node that is not down."""
        return occupies_node(task) and self.states.get(task.node_id, "lost") not in ("lost", "stopped")

    def _with_tasks(self, place: SlotPlace, slot: str, serving: _Serving) -> SlotPlace:
        """Return a place with what the slot's tasks reserve, or request while it waits. A failed one has nothing."""
        tasks = self._tasks.get(slot, {}).values()
        own = serving.task if serving.node else next(reversed(tasks))
        reserved = (0, 0) if own is None or serving.state == "failed" else read_reservation(own.spec)
        is_held = own is not None and serving.state == "starting" and own.desired_state == api.TaskState.READY
        placed = (task for task in tasks if task is not serving.task and self._has_node(task))
        others = tuple(_to_other_task(task, serving.task) for task in placed)
        return place._replace(reserved=reserved, held=self._waiting_reason(slot) if is_held else "", others=others)

    def _waiting_reason(self, slot: str) -> str:
        """Return why a slot waits, in the words of `swarmlab explain`."""
        tasks = [task for task in self._tasks[slot].values() if task.desired_state <= api.TaskState.COMPLETE]
        if error := next((task.status.err for task in reversed(tasks) if task.status.err), ""):
            return error
        if not any(task.desired_state == api.TaskState.READY for task in tasks):
            return NOT_SCHEDULED
        stopping = (task for task in self._tasks[slot].values() if task.desired_state > api.TaskState.COMPLETE)
        if any(self.states.get(task.node_id, "lost") not in ("lost", "stopped") for task in stopping):
            return _PREDECESSOR
        return _EXITED if slot in self._exited else _DELAY

    def _choice_reason(self, service: str, node: api.NodeId) -> str:
        """Return how many tasks of the service the node had, compared with the other nodes."""
        chosen = self.view.node(node)
        name = api.node_name(chosen) if chosen is not None else node
        count = self._count[service, node]
        text = f"{name} had {count_of(count, 'task') if count else 'no tasks'} of service {service}"
        if not count or len(self.states) > COMPARED_NODES:
            return text
        others = [self._count[service, other] for other, state in self.states.items() if state == "ready"]
        return f"{text}, and no node had fewer" if count <= min(others, default=0) else text


class _Serving(NamedTuple):
    """The task that serves a slot. Without one, the slot waits, or stays where its last task was."""

    task: api.Task | None
    node: api.NodeId
    #: As in `SlotPlace`.
    state: str


def _to_other_task(task: api.Task, present: api.Task | None) -> OtherTask:
    cpus, memory = read_reservation(task.spec)
    is_next = is_active(task) and (present is None or not _is_older(task, present))
    return OtherTask(node=task.node_id, cpus=cpus, memory=memory, is_next=is_next)


def _is_live(task: api.Task) -> bool:
    """Return whether the task serves a slot, is meant to, or still stops. A task of a workload is a slot of its own."""
    return (
        bool(task.service_id or task.service_annotations.name)
        and task.status.state <= api.TaskState.RUNNING
        and (task.desired_state <= api.TaskState.COMPLETE or task.status.state >= api.TaskState.ASSIGNED)
    )


def _is_older(one: api.Task, other: api.Task) -> bool:
    return (one.meta.created_at or 0) < (other.meta.created_at or 0)
