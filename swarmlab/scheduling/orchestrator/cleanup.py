"""Components that take tasks away: the constraint enforcer rejects misplaced ones, the task reaper deletes old ones."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import (
    RETRY_TIMER,
    Effect,
    Event,
    ProposalItem,
    ProposalQueue,
    Proposed,
    Record,
    SetTimer,
    TimerFired,
)
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot
from swarmlab.scheduling.facts.constraint import meets_constraints
from swarmlab.scheduling.facts.data_nodes import follows_docker
from swarmlab.scheduling.facts.task_states import (
    SlotKey,
    age_key,
    created_at,
    has_stopped,
    is_live,
    is_overlay_attachment,
    slot_of,
    tasks_at,
)
from swarmlab.scheduling.moves import predecessor_of, shares_room
from swarmlab.scheduling.orchestrator.slot_reconciler import last_serving_task
from swarmlab.scheduling.orchestrator.slots import (
    ended_without_shutdown,
    may_suit_other_tasks,
    mode_if_any,
    with_desired_state,
)

MESSAGE = "task rejected by constraint enforcer"


#: Deletions are batched for this long, unless more than `BATCH_SIZE` are pending. Source: SwarmKit `taskreaper`.
BATCH_DELAY = api.Duration(250 * api.MILLISECOND)
BATCH_SIZE = 1000
BATCH = "batch"


class TaskReaper:
    """Deletes tasks that are no longer needed. Lives for one leader term.

    * Tasks of a removed service get the desired state REMOVE.
    * Tasks of a removed node become ORPHANED, because their end will never be reported.
    * Tasks to remove are deleted once they cannot run any more; tasks without a service once they are ORPHANED;
      attachments to swarmlab's own overlays once they have ended.
    * Each slot keeps as many tasks as the cluster's history limit, or one more than the `max_attempts` of its service,
      since restarts are counted from that history. It also keeps the tasks that later decisions need: its last task,
      the task that a delayed task waits for, and the completed tasks of a job's current run.
    """

    name = "reaper"
    ignores_routine = True

    def __init__(self) -> None:
        self._proposals: ProposalQueue[api.TaskId] = ProposalQueue()
        self._reset(EMPTY)

    def _reset(self, view: Snapshot) -> None:
        self._view = view
        self._proposals.reset()
        #: Tasks whose service or node may be gone. They are checked without delay.
        self._lost: set[api.TaskId] = set()
        #: Tasks to delete and slots to prune with the next batch.
        self._to_delete: set[api.TaskId] = set()
        self._slots: set[SlotKey] = set()
        #: Whether the timer of the batch is set.
        self._timer_set = False
        #: Whether the batch is due.
        self._due = False

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case Committed():
                self._view = event.view
                self._on_change(event.changes)
            case BecameLeader(view=view):
                self._reset(view)
                self._note_everything()
                self._due = True
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                effects += settled.effects
                self._note_again(settled.again)
            case TimerFired(name=name) if name == RETRY_TIMER:
                self._proposals.resume()
            case TimerFired(name=name) if name == BATCH:
                self._timer_set, self._due = False, True
            case _:
                return ()
        return effects + self._propose(now)

    # --- commits

    def _on_change(self, changes: Iterable[api.Change]) -> None:
        for change in changes:
            obj, old = change.object, change.old
            if type(obj) is api.Task:
                if change.kind != api.ChangeKind.REMOVED:
                    assert old is None or isinstance(old, api.Task)
                    self._on_task_change(obj, old)
            elif type(obj) is api.Service:
                if change.kind == api.ChangeKind.REMOVED:
                    self._lost.update(task.id for task in self._view.tasks_of(obj.id))
                elif isinstance(old, api.Service) and self._limit(obj) != self._limit(old):
                    for task in self._view.tasks_of(obj.id):
                        self._note_slot(task)
            elif type(obj) is api.Node:
                if change.kind == api.ChangeKind.REMOVED:
                    self._lost.update(task.id for task in self._view.tasks_on(obj.id))
            elif type(obj) is api.Cluster:
                assert old is None or isinstance(old, api.Cluster)
                if api.task_history_limit(obj) != api.task_history_limit(old):
                    self._note_everything()

    def _on_task_change(self, task: api.Task, old: api.Task | None) -> None:
        if old is None:
            if task.service_id and self._view.service(task.service_id) is None:
                self._lost.add(task.id)
            self._note_slot(task)
        elif (
            has_stopped(task)
            and not has_stopped(old)
            and (not is_live(task) or task.desired_state == api.TaskState.COMPLETE)
        ):
            self._note_slot(task)
        elif old.desired_state == api.TaskState.READY != task.desired_state:
            # The task no longer waits for the one before it, which may now be deleted.
            self._note_slot(task)
        if _is_disposable(task):
            self._to_delete.add(task.id)
        if task.node_id and (old is None or task.node_id != old.node_id) and self._view.node(task.node_id) is None:
            self._lost.add(task.id)

    def _note_again(self, task_ids: Iterable[api.TaskId]) -> None:
        for task_id in task_ids:
            task = self._view.task(task_id)
            if task is not None:
                self._on_task_change(task, None)

    def _note_everything(self) -> None:
        """Scan all tasks for cleanup work: lost services and nodes, disposable tasks, and excess slot history."""
        nodes = {node.id for node in self._view.nodes()} | {api.NodeId("")}
        services = {service.id: (mode_if_any(service), self._limit(service)) for service in self._view.services()}
        counts: dict[SlotKey, int] = {}
        for task in self._view.tasks():
            mode, limit = services.get(task.service_id, (None, -1))
            if task.node_id not in nodes or (task.service_id and task.service_id not in services):
                self._lost.add(task.id)
            if _is_disposable(task):
                self._to_delete.add(task.id)
            if mode is not None and limit >= 0:
                key = slot_of(task, mode)
                counts[key] = count = counts.get(key, 0) + 1
                if count > limit:
                    self._slots.add(key)

    def _note_slot(self, task: api.Task) -> None:
        service = self._view.service(task.service_id)
        mode = mode_if_any(service) if service is not None else None
        if mode is not None:
            self._slots.add(slot_of(task, mode))

    # --- proposals

    def _propose(self, now: api.Instant) -> list[Effect]:
        if self._proposals.is_busy:
            return []
        items = self._items_for_lost(now) if self._lost else []
        effects: list[Effect] = []
        pending = len(self._to_delete) + len(self._slots)
        if self._due or pending > BATCH_SIZE:
            taken = {item.about for item in items}
            items += [
                ProposalItem(task, (api.Delete(api.Task, task),)) for task in self._take_batch() if task not in taken
            ]
            self._due = False
        elif pending and not self._timer_set:
            self._timer_set = True
            effects.append(SetTimer(BATCH, api.after(now, BATCH_DELAY)))
        return self._proposals.propose(items) + effects if items else effects

    def _items_for_lost(self, now: api.Instant) -> list[ProposalItem[api.TaskId]]:
        lost, self._lost = self._lost, set()
        items: list[ProposalItem[api.TaskId]] = []
        gone: dict[api.ServiceId, int] = {}
        for task_id in sorted(lost):
            task = self._view.task(task_id)
            if task is None:
                continue
            changed = self._with_losses(task, now)
            if changed is task:
                continue
            records: tuple[Record, ...] = ()
            if changed.status is not task.status:
                fields = {"service": task.service_id, "slot": task.slot, "task": task.id, "node": task.node_id}
                records = (Record("orphaned", fields),)
            if changed.desired_state != task.desired_state:
                gone[task.service_id] = gone.get(task.service_id, 0) + 1
            action: api.Action = api.Update(changed)
            items.append(ProposalItem(task_id, (action,), records))
        if gone:
            records = tuple(Record("removed", {"service": key, "tasks": gone[key]}) for key in sorted(gone))
            items[0] = items[0]._replace(records=items[0].records + records)
        return items

    def _with_losses(self, task: api.Task, now: api.Instant) -> api.Task:
        """Return the task with desired state REMOVE if its service is gone, and ORPHANED if its node is."""
        changed = task
        if (
            task.service_id
            and self._view.service(task.service_id) is None
            and task.desired_state < api.TaskState.REMOVE
        ):
            changed = with_desired_state(changed, api.TaskState.REMOVE)
        if task.node_id and not has_stopped(task) and self._view.node(task.node_id) is None:
            message = "task orphaned: its node was removed"
            status = replace(task.status, state=api.TaskState.ORPHANED, timestamp=now, applied_at=now, message=message)
            changed = replace(changed, status=status)
        return changed

    def _take_batch(self) -> list[api.TaskId]:
        """Return the tasks to delete now, sorted."""
        to_delete, self._to_delete = self._to_delete, set()
        slots, self._slots = self._slots, set()
        found = {task_id for task_id in to_delete if self._view.task(task_id) is not None}
        limits: dict[api.ServiceId, int] = {}
        for key in sorted(slots):
            service = self._view.service(key.service)
            if service is None:
                continue
            if key.service not in limits:
                limits[key.service] = self._limit(service)
            slot = tasks_at(self._view, key)
            if len(slot) > limits[key.service]:
                found.update(tasks_to_delete(slot, service, limits[key.service]))
        return sorted(found)

    def _limit(self, service: api.Service) -> int:
        attempts = api.restart_policy(service.spec.task).max_attempts
        return attempts + 1 if attempts > 0 else api.task_history_limit(self._view.cluster())


def tasks_to_delete(slot: Sequence[api.Task], service: api.Service, limit: int) -> Iterator[api.TaskId]:
    """Yield the tasks to delete so that the slot keeps `limit` tasks, oldest first. A negative limit keeps all."""
    excess = len(slot) - limit
    if limit < 0 or excess <= 0:
        return
    needed = _needed(slot, service)
    # With `max_attempts`, restarts are counted from the newest tasks. Never delete these in place of an older task that
    # still runs.
    for task in slot[:excess] if api.restart_policy(service.spec.task).max_attempts else _order_for_deletion(slot):
        if excess <= 0:
            return
        if task.id not in needed and _cannot_run(task):
            excess -= 1
            yield task.id


def _order_for_deletion(slot: Sequence[api.Task]) -> Sequence[api.Task]:
    """Return the slot's tasks in deletion order: oldest first, but during a restart delay the last run goes last.

    Each drain during the delay adds a task that never ran. Only the last task that ran shows why the slot waits.
    """
    runs = [task for task in slot if ended_without_shutdown(task)]
    is_delayed = (slot[-1].not_before or 0) > created_at(slot[-1])
    if not (runs and is_delayed):
        return slot
    return sorted(slot, key=lambda task: task is runs[-1])


def _needed(slot: Sequence[api.Task], service: api.Service) -> set[api.TaskId]:
    """Return the tasks of a slot that must stay in the history, since restart and job decisions read them."""
    needed: set[api.TaskId] = set()
    last = last_serving_task(slot)
    if last is not None:
        needed.add(last.id)
    for place, task in enumerate(slot):
        if place and task.desired_state == api.TaskState.READY:
            needed.add(slot[place - 1].id)
    if service.job_status is not None or service.spec.replicated_job is not None or service.spec.global_job is not None:
        run = service.job_status.job_iteration if service.job_status is not None else api.Version()
        needed.update(
            task.id
            for task in slot
            if task.status.state == api.TaskState.COMPLETE and (task.job_iteration or api.Version()) == run
        )
    return needed


def _cannot_run(task: api.Task) -> bool:
    """Return whether the task has ended, or was marked for shutdown before it was assigned to a node."""
    return has_stopped(task) or (task.status.state < api.TaskState.ASSIGNED and not is_live(task))


def _is_disposable(task: api.Task) -> bool:
    """Return whether the task can be deleted regardless of the history of its slot."""
    if task.desired_state == api.TaskState.REMOVE:
        return _cannot_run(task)
    if is_overlay_attachment(task):
        return has_stopped(task)  # A stock Engine deletes its attachments itself.
    return not task.service_id and task.status.state == api.TaskState.ORPHANED


class ConstraintEnforcer:
    """Rejects tasks whose node no longer meets their constraints or reservations. Lives for one leader term.

    An ACTIVE node is checked when it changes, and when it gets a task that was placed on an older version of the node.
    If the tasks need more than the node has, the newest tasks are rejected.
    """

    name = "enforcer"
    ignores_routine = True

    def __init__(self) -> None:
        self._view = EMPTY
        self._proposals: ProposalQueue[api.NodeId] = ProposalQueue()
        #: Nodes to check.
        self._nodes: set[api.NodeId] = set()
        #: {changed node: its earlier version, with which all its tasks last passed the check}
        self._before: dict[api.NodeId, api.Node] = {}

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case Committed():
                self._view = event.view
                self._on_change(event.changes)
            case BecameLeader(view=view):
                self._view = view
                self._proposals.reset()
                self._nodes, self._before = {node.id for node in view.nodes()}, {}
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                effects += settled.effects
                self._nodes.update(settled.again)
            case TimerFired(name=name) if name == RETRY_TIMER:
                self._proposals.resume()
            case _:
                return ()
        if not self._proposals.is_busy and self._nodes:
            nodes, self._nodes = self._nodes, set()
            items = [item for node_id in sorted(nodes) for item in self._enforce(node_id, now)]
            if items:
                effects += self._proposals.propose(items)
        return effects

    def _on_change(self, changes: Iterable[api.Change]) -> None:
        for change in changes:
            obj, old = change.object, change.old
            if change.kind != api.ChangeKind.UPDATED:
                if type(obj) is api.Node:
                    self._before.pop(obj.id, None)
                continue
            if type(obj) is api.Node:
                assert isinstance(old, api.Node)
                if may_suit_other_tasks(obj, old):
                    self._nodes.add(obj.id)
                    self._before.setdefault(obj.id, old)
            elif type(obj) is api.Task and obj.status.state == api.TaskState.ASSIGNED:
                assert isinstance(old, api.Task)
                node = self._view.node(obj.node_id)
                if node is not None and node.meta.version.index > old.meta.version.index:
                    self._nodes.add(node.id)

    def _enforce(self, node_id: api.NodeId, now: api.Instant) -> list[ProposalItem[api.NodeId]]:
        node = self._view.node(node_id)
        if node is None or node.spec.availability != api.Availability.ACTIVE:
            return []
        items = []
        before = None if follows_docker(self._view) else self._before.get(node_id, node)
        for task, why in find_violating_tasks(node, self._view, before):
            status = replace(
                task.status, state=api.TaskState.REJECTED, message=MESSAGE, err=why, timestamp=now, applied_at=now
            )
            fields = {"service": task.service_id, "slot": task.slot, "task": task.id, "node": node_id, "why": why}
            record = Record("rejected", fields)
            items.append(ProposalItem(node_id, (api.Update(replace(task, status=status)),), (record,)))
        if not items:
            self._before.pop(node_id, None)
        return items


def find_violating_tasks(node: api.Node, view: Snapshot, before: api.Node | None = None) -> list[tuple[api.Task, str]]:
    """Return the tasks whose constraints or reservations the node no longer meets, with reasons, oldest first.

    The constraints are the service's current ones, or the task's own if it has no service. Assigned tasks claim
    resources, oldest first. A task that does not fit is rejected, and claims nothing. A task that waits to take over
    its predecessor's resources claims nothing either.

    `before` is the node before its change. If it is given, a task that is misplaced only by a change of its service is
    left to the update, which keeps it running until a successor can take over.
    """
    capacity = _NodeCapacity(node)
    found: list[tuple[api.Task, str]] = []
    for task in sorted(view.tasks_on(node.id), key=age_key):
        wanted = api.TaskState.ASSIGNED <= task.desired_state <= api.TaskState.COMPLETE
        if not wanted or task.status.state >= api.TaskState.COMPLETE:
            continue
        why = "assigned node no longer meets constraints" if _is_misplaced(task, node, before, view) else None
        old = view.task(predecessor_of(task))
        has_own_room = old is None or not (is_live(old) and shares_room(task, old))
        if why is None and task.status.state >= api.TaskState.ASSIGNED and has_own_room:
            why = capacity.claim(task)
        if why is not None:
            found.append((task, why))
    return found


def _is_misplaced(task: api.Task, node: api.Node, before: api.Node | None, view: Snapshot) -> bool:
    if not task.service_id:
        return not meets_constraints(task.spec, node)
    service = view.service(task.service_id)
    if service is None or meets_constraints(service.spec.task, node):
        return False
    if before is None or service.spec.replicated is None or task.spec.placement == service.spec.task.placement:
        return True
    # Changes of a paused node are not checked, and a new leader has not seen them. So if even the earlier specs do not
    # match, blame the node.
    earlier = task.spec, (service.previous_spec or service.spec).task
    if before.spec.availability is not api.Availability.ACTIVE and not any(
        meets_constraints(one, node) for one in earlier
    ):
        return True
    specs = task.spec, service.spec.task
    return any(meets_constraints(spec, before) and not meets_constraints(spec, node) for spec in specs)


class _NodeCapacity:
    """Free resources of a node. A node that reported no resources has no limit."""

    def __init__(self, node: api.Node) -> None:
        total = node.description.resources if node.description is not None else None
        self._free = None if total is None else _amounts(total, total.generic)

    def claim(self, task: api.Task) -> str | None:
        """Reserve the resources of the task. If one is missing, reserve nothing and return the reason."""
        reserved = task.spec.resources.reservations if task.spec.resources is not None else None
        wanted = _amounts(reserved or api.Resources(), task.assigned_generic_resources)
        if self._free is None:
            return None
        for what, amount in wanted.items():
            if amount > self._free[what]:
                return f"assigned node no longer has the {what}"
        self._free -= wanted
        return None


def _amounts(resources: api.Resources, generic: Iterable[api.GenericResource]) -> Counter[str]:
    """Return {resource: amount}. Each key is the phrase that names the resource in a rejection message."""
    found = Counter(
        {
            "CPUs that the task reserves": resources.nano_cpus,
            "memory that the task reserves": resources.memory_bytes,
        }
    )
    for item in generic:
        if (named := item.named_resource_spec) is not None:
            found[f"{named.kind} {named.value} that the task holds"] += 1
        if (counted := item.discrete_resource_spec) is not None:
            found[f"{counted.kind} that the task holds"] += counted.value
    return found
