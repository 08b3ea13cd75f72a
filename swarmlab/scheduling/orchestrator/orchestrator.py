"""Base class of the orchestrators. Commits mark services and slots as changed; each pass reconciles the marked ones."""

import random
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence

from swarmlab import api
from swarmlab.framework.component import (
    DELAY_TIMER,
    RETRY_TIMER,
    DelayQueue,
    Effect,
    Event,
    ProposalItem,
    ProposalQueue,
    Proposed,
    Record,
    TimerFired,
)
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot
from swarmlab.scheduling.facts.replica_data import to_replica_data
from swarmlab.scheduling.facts.task_states import (
    SlotKey,
    has_stopped,
    is_excluded,
    is_live,
    node_is_lost,
    slot_of,
    tasks_at,
)
from swarmlab.scheduling.moves import predecessor_of
from swarmlab.scheduling.orchestrator.slot_reconciler import (
    SlotChanges,
    needs_no_task,
    preferred_task,
    reconcile_slot,
    replace_tasks,
)
from swarmlab.scheduling.orchestrator.slots import (
    ServiceContext,
    ServiceContexts,
    mode_if_any,
    must_leave_node,
    node_keeps_tasks,
)
from swarmlab.scheduling.orchestrator.update import IN_PROGRESS, PAUSED, Rollout

#: Special values of `SlotKey.number`. They stand for the service's rollout, and for the whole service.
UPDATE = -1
EVERYTHING = -2
#: Maximum number of tasks that one pass creates for a service. Other changes, such as its removal, can commit in
#: between.
MAX_NEW_TASKS = 1_000


class Orchestrator(ABC):
    """Reconciles the tasks of services with their specs, for the service modes in `modes`. Lives for one leader term.

    Commits mark services and slots as changed. A *pass* reconciles all that is marked, in one proposal. All other state
    is derived from the view: the services of these modes, the slots with two live tasks, and the progress of updates.
    """

    name = ""
    modes: frozenset[api.Mode] = frozenset()

    def __init__(self, ids: random.Random) -> None:
        self._ids = ids
        self._proposals: ProposalQueue[SlotKey] = ProposalQueue()
        self._reset(EMPTY)

    def _reset(self, view: Snapshot) -> None:
        self._view = view
        self._proposals.reset()
        self._delayed: DelayQueue[SlotKey] = DelayQueue()
        #: {service that this orchestrator manages: its mode}
        self._own: dict[api.ServiceId, api.Mode] = {}
        self._rollouts: dict[api.ServiceId, Rollout] = {}
        #: Slots with more than one live task. Once one of the tasks runs, another may have to stop.
        self._doubled: set[SlotKey] = set()
        #: Tasks that the current proposal creates or changes; and the tasks that it removes in a scale-down.
        self._sent: set[api.TaskId] = set()
        self._removing: set[api.TaskId] = set()
        # Marked for the next pass: services, slots, and services with an update in progress.
        self._services: set[api.ServiceId] = set()
        self._slots: set[SlotKey] = set()
        self._rolling: set[api.ServiceId] = set()
        #: {service: tasks that this pass creates in empty slots}
        self._fresh: dict[api.ServiceId, list[api.Task]] = {}
        #: Event records to emit at the end of the current step.
        self._records: list[Record] = []

    @property
    def ignores_routine(self) -> bool:
        """Whether it has no services and no work, so that the runner may skip routine commits; see `Component`."""
        return not (self._own or self._records or self._is_marked())

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case Committed():
                self._view = event.view
                self._on_change(event.changes, now)
                if not (self._own or self._records or self._is_marked()):
                    return self._delayed.timer()  # Most clusters have no service of most modes.
            case BecameLeader(view=view):
                self._reset(view)
                self._begin_term()
            case Proposed():
                settled = self._proposals.on_proposal_result(event, now)
                self._sent.clear()
                self._removing.clear()
                self._mark(settled.again)
                effects += settled.effects
            case TimerFired(name=name) if name == RETRY_TIMER:
                self._proposals.resume()
            case TimerFired(name=name) if name == DELAY_TIMER:
                self._delayed.on_timer()
            case _ if self._on_other_event(event):
                pass
            case _:
                return ()
        if due := self._delayed.pop_due(now):
            self._mark(due)
        if not self._proposals.is_busy:
            effects += self._reconcile_marked(now)
        effects += self._records
        self._records = []
        return [*effects, *self._delayed.timer()]

    def _on_other_event(self, event: Event) -> bool:
        """Let a subclass handle an event of its own. Return whether the event was handled."""
        del event
        return False

    def _begin_term(self) -> None:
        for service in self._view.services():
            mode = mode_if_any(service)
            if mode in self.modes:
                self._own[service.id] = mode
                self._services.add(service.id)

    def _mark(self, keys: Iterable[SlotKey]) -> None:
        for key in keys:
            if key.service not in self._own:
                continue
            if key.number == UPDATE:
                self._rolling.add(key.service)
            elif key.number == EVERYTHING:
                self._services.add(key.service)
            else:
                self._slots.add(key)

    # --- commits

    def _on_change(self, changes: Iterable[api.Change], now: api.Instant) -> None:
        own = self._own
        for change in changes:
            obj = change.object
            if type(obj) is api.Task:
                mode = own.get(obj.service_id)
                if mode is not None:
                    self._on_task_change(change, obj, mode, now)
            elif type(obj) is api.Node:
                self._on_node_change(change, obj)
            elif type(obj) is api.Service:
                self._on_service_change(change, obj)
            elif type(obj) is api.Resource and (data := to_replica_data(obj)) is not None:
                # The replica's data record changed: the operator may have assigned it to another node.
                service = self._view.by_name(api.Service, data.service)
                if service is not None and own.get(service.id) is api.Mode.REPLICATED:
                    self._slots.add(SlotKey(service.id, data.slot))

    def _on_task_change(self, change: api.Change, task: api.Task, mode: api.Mode, now: api.Instant) -> None:
        key = slot_of(task, mode)
        old = change.old
        assert old is None or isinstance(old, api.Task)
        rollout = self._rollouts.get(task.service_id)
        if rollout is not None and rollout.on_task_change(key, change, self._view, now):
            self._rolling.add(key.service)
            self._slots.add(key)
        if change.kind == api.ChangeKind.REMOVED:
            if is_live(task) or key in self._delayed:
                self._slots.add(key)
        elif old is None:
            if task.id not in self._sent:
                # Created by another writer, perhaps in an earlier term and committed only now.
                self._services.add(task.service_id)
                self._slots.add(key)
            elif task.desired_state == api.TaskState.READY or predecessor_of(task):
                self._slots.add(key)
        elif self._needs_slot_check(key, task, old):
            self._slots.add(key)
            if is_live(old) and not is_live(task) and task.id not in self._sent:
                self._on_tasks_orphaned(task, now)

    def _needs_slot_check(self, key: SlotKey, task: api.Task, old: api.Task) -> bool:
        """Return whether the change of the task requires a check of its slot."""
        state, before = task.status.state, old.status.state
        if state != before:
            if has_stopped(task) and not has_stopped(old):
                return is_live(task) or key in self._delayed
            if state in (api.TaskState.READY, api.TaskState.RUNNING) and key in self._doubled:
                return True
        if task.not_before != old.not_before:
            return True
        if task.status.err != old.status.err and key in self._doubled:
            return True  # A successor has found no node.
        if task.desired_state != old.desired_state and not is_live(task):
            return task.id not in self._removing
        return task.node_id != old.node_id and must_leave_node(self._view, task)

    def _on_tasks_orphaned(self, task: api.Task, now: api.Instant) -> None:  # noqa: B027 - not every mode has something to do here
        """Handle a live task that another component has marked for shutdown or removal."""

    def _on_node_change(self, change: api.Change, node: api.Node) -> None:
        """Mark the slots of a node that was lost or drained. A node that comes back changes nothing here."""
        old = change.old
        assert old is None or isinstance(old, api.Node)
        now = None if change.kind == api.ChangeKind.REMOVED else node
        if node_keeps_tasks(now) or (not node_keeps_tasks(old) and node_is_lost(old) == node_is_lost(now)):
            return
        for task in self._view.tasks_on(node.id):
            mode = self._own.get(task.service_id)
            if mode is not None:
                self._slots.add(slot_of(task, mode))

    def _on_service_change(self, change: api.Change, service: api.Service) -> None:
        if change.kind == api.ChangeKind.REMOVED:
            if self._own.pop(service.id, None) is not None:
                self._forget(service.id)
            return
        mode = mode_if_any(service)
        if mode not in self.modes:
            return
        self._own[service.id] = mode
        old = change.old
        assert old is None or isinstance(old, api.Service)
        if old is None or _is_new_request(service, old):
            self._services.add(service.id)
        elif service.update_status != old.update_status:
            self._rolling.add(service.id)

    def _forget(self, service_id: api.ServiceId) -> None:
        """Drop the marks and the update of a removed service."""
        self._services.discard(service_id)
        self._rolling.discard(service_id)
        self._rollouts.pop(service_id, None)
        self._slots = {key for key in self._slots if key.service != service_id}
        self._doubled = {key for key in self._doubled if key.service != service_id}

    # --- passes

    def _reconcile_marked(self, now: api.Instant) -> list[Effect]:
        while self._is_marked():
            items = self._pass(now)
            if items:
                self._sent = {
                    action.object.id
                    for item in items
                    for action in item.actions
                    if not isinstance(action, api.Delete) and isinstance(action.object, api.Task)
                }
                return self._proposals.propose(items)
        return []

    def _is_marked(self) -> bool:
        return bool(self._services or self._slots or self._rolling)

    def _pass(self, now: api.Instant) -> list[ProposalItem[SlotKey]]:
        """Reconcile the marked services, slots and rollouts, and return the changes to propose.

        Slots and rollouts that must wait for the result of other changes stay marked.
        """
        contexts = ServiceContexts(self._view, self._own, now)
        services, self._services = self._services, set()
        slots, self._slots = self._slots, set()
        rolling, self._rolling = self._rolling, set()
        items: list[ProposalItem[SlotKey]] = []
        #: Services for which this pass has other changes already.
        changed: set[api.ServiceId] = set()
        for context in contexts.of(services):
            found = self._reconcile(context)
            if found:
                changed.add(context.service.id)
                items += found
        touched: set[SlotKey] = set()
        for key in sorted(slots | self._slots):
            self._slots.discard(key)
            found_context = contexts.get(key.service)
            if key.service in changed:
                self._slots.add(key)
            elif found_context is not None:
                item = self._reconcile_slots(key, found_context)
                if item is not None:
                    touched.add(key)
                    items.append(item)
        rolling |= self._rolling
        if rolling:
            self._rolling = rolling & changed
            for context in contexts.of(rolling - changed):
                items += self._advance(context, touched)
        return self._with_created_records(items) if self._fresh else items

    def _with_created_records(self, items: list[ProposalItem[SlotKey]]) -> list[ProposalItem[SlotKey]]:
        """Add one `created` record for each service with new tasks, to the proposal item of its first new task."""
        fresh, self._fresh = self._fresh, {}
        firsts = {tasks[0].id: service_id for service_id, tasks in fresh.items()}
        for place, item in enumerate(items):
            action = item.actions[-1]
            made = action.object if isinstance(action, api.Create) else None
            service_id = firsts.get(made.id) if isinstance(made, api.Task) else None
            if service_id is not None:
                service = self._view.service(service_id)
                name = service.spec.annotations.name if service is not None else ""
                fields = {"service": service_id, "name": name, "tasks": len(fresh[service_id])}
                items[place] = item._replace(records=(*item.records, Record("created", fields)))
        return items

    @abstractmethod
    def _reconcile(self, context: ServiceContext) -> list[ProposalItem[SlotKey]]:
        """Adjust the number of tasks of the service, and mark its slots that must be checked."""

    def _check_slot(self, key: SlotKey, slot: Sequence[api.Task], context: ServiceContext) -> SlotChanges:
        """Return the changes that one slot needs."""
        return reconcile_slot(key, slot, context, self._ids)

    def _with_first_task(
        self, changes: SlotChanges, key: SlotKey, slot: Sequence[api.Task], context: ServiceContext
    ) -> SlotChanges:
        """Return changes that create the task of a node's empty slot; `changes` itself if it needs no task now."""
        if not changes.vacant or changes.actions or needs_no_task(slot, context):
            return changes
        # The node has returned from a drain or loss during a restart delay. The new task continues that delay.
        is_delayed = bool(slot) and context.find_open_delay(slot[-1]) is not None
        task = context.new_task(self._ids, key, api.TaskState.READY if is_delayed else None)
        self._fresh.setdefault(key.service, []).append(task)
        return SlotChanges((api.Create(task),))

    def _reconcile_slots(self, key: SlotKey, context: ServiceContext) -> ProposalItem[SlotKey] | None:
        slot = self._tasks_at(key, context)
        changes = self._check_slot(key, slot, context)
        self._delayed.schedule(key, changes.again)
        if changes.doubled:
            self._doubled.add(key)
        else:
            self._doubled.discard(key)
        if changes.vacant and not changes.actions and not needs_no_task(slot, context):
            self._on_slot_vacant(key)
        if not changes.actions:
            return None
        return ProposalItem(key, changes.actions, changes.records)

    def _tasks_at(self, key: SlotKey, context: ServiceContext) -> tuple[api.Task, ...]:
        """Return the tasks of a slot, oldest first. Jobs override this to leave out earlier runs."""
        del context
        return tasks_at(self._view, key)

    def _on_slot_vacant(self, key: SlotKey) -> None:  # noqa: B027
        """Handle a slot that needs a task and has none."""

    # --- updates

    def _sync_rollout(
        self, context: ServiceContext, dirty: Sequence[SlotKey], slots: Mapping[SlotKey, Sequence[api.Task]]
    ) -> None:
        """Start, continue or end the update of a service, after its slots were examined.

        `slots`: the slots that the service keeps, with their tasks, oldest first. `dirty`: the slots in which all tasks
        have an outdated spec.
        """
        service_id = context.service.id
        status = context.service.update_status
        rollout = self._rollouts.get(service_id)
        if status is not None and status.state in PAUSED:
            self._end_rollout(service_id)
            return
        halfway = _find_half_replaced_slots(slots, context)
        if rollout is None or not rollout.is_same_update(context):
            if not dirty and not halfway and (status is None or status.state not in IN_PROGRESS):
                self._end_rollout(service_id)
                return
            rollout = self._rollouts[service_id] = Rollout(context)
            rollout.restore(slots, context)
        rollout.sync(context, dirty, halfway, slots)
        self._rolling.add(service_id)

    def _end_rollout(self, service_id: api.ServiceId) -> None:
        self._rollouts.pop(service_id, None)
        self._delayed.schedule(SlotKey(service_id, UPDATE), None)

    def _advance(self, context: ServiceContext, touched: set[SlotKey]) -> list[ProposalItem[SlotKey]]:
        """Return the next changes of a service's rollout. The `touched` slots already change in this pass, and wait."""
        service = context.service
        rollout = self._rollouts.get(service.id)
        if rollout is None:
            return []
        paused = service.update_status is not None and service.update_status.state in PAUSED
        if paused or not rollout.is_same_update(context):
            self._end_rollout(service.id)
            return []
        rollout.tick(context.now)
        decision = rollout.decide(service, context.now)
        if decision is None and rollout.is_finished(context.now):
            self._end_rollout(service.id)
            return []
        whole = SlotKey(service.id, UPDATE)
        self._delayed.schedule(whole, rollout.next_deadline())
        items: list[ProposalItem[SlotKey]] = []
        if decision is not None:
            items.append(ProposalItem(whole, (api.Update(decision.service),), (_status_record(decision.service),)))
            if decision.stops:
                return items
        return items + self._begin_slots(rollout, context, touched)

    def _begin_slots(
        self, rollout: Rollout, context: ServiceContext, touched: set[SlotKey]
    ) -> list[ProposalItem[SlotKey]]:
        items = []
        for key in rollout.slots_to_start():
            if key in touched:
                self._rolling.add(key.service)
                continue
            actions = (
                replace_tasks(key, tasks_at(self._view, key), context, self._ids)
                if self._may_replace(key, context)
                else ()
            )
            if actions:
                items.append(ProposalItem(SlotKey(key.service, UPDATE), actions))
            else:
                rollout.remove_slot(key)
                self._rolling.add(key.service)
        return items

    def _may_replace(self, key: SlotKey, context: ServiceContext) -> bool:
        """Return whether the slot may be updated now."""
        del context
        return bool(tasks_at(self._view, key))


def _find_half_replaced_slots(
    slots: Mapping[SlotKey, Sequence[api.Task]], context: ServiceContext
) -> dict[SlotKey, api.Task]:
    """Return {slot: new task} of the slots where a new task that does not run yet replaces an old one."""
    found = {}
    for key, tasks in slots.items():
        if len(tasks) < 2:
            continue
        live = [task for task in tasks if is_live(task)]
        clean = [task for task in live if not context.is_dirty(task)]
        if len(live) > len(clean) > 0:
            chosen = preferred_task(clean, context)
            if chosen.status.state < api.TaskState.RUNNING and not is_excluded(chosen):
                found[key] = chosen
    return found


def _status_record(service: api.Service) -> Record:
    status = service.update_status
    assert status is not None
    return Record(
        "update",
        {
            "service": service.id,
            "name": service.spec.annotations.name,
            "state": status.state.name.lower().replace("_", "-"),
            "message": status.message,
        },
    )


def _is_new_request(service: api.Service, old: api.Service) -> bool:
    """Return whether the service's spec or job run changed, or a rollback began or ended, and not just its status."""
    if service.spec_version != old.spec_version or (service.spec is not old.spec and service.spec != old.spec):
        return True
    if service.update_status is None and old.update_status is not None:
        return True
    return service.job_status != old.job_status or _is_rollback(service) != _is_rollback(old)


def _is_rollback(service: api.Service) -> bool:
    return service.update_status is not None and service.update_status.state == api.UpdateState.ROLLBACK_STARTED
