"""Orchestrators of replicated and of global services."""

import random
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from swarmlab import api
from swarmlab.framework.component import Effect, Event, PostEvent, ProposalItem, Record, SetTimer
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.facts.task_states import SlotKey, age_key, has_stopped, is_live, tasks_at
from swarmlab.scheduling.moves import (
    MOVE_BEGUN,
    MOVE_CANCELLED,
    MOVE_FAILED,
    MOVE_FROM,
    MOVE_REASON,
    MOVE_SINCE,
    MOVE_TO,
    MOVED,
    ORCHESTRATOR,
    REBALANCER,
    STOP_FIRST,
    MovesRequested,
    ReturnRequested,
    is_move,
    is_stop_first,
    move_labels,
    move_record,
    running_since,
    update_order,
)
from swarmlab.scheduling.orchestrator.move_tracker import MoveTracker
from swarmlab.scheduling.orchestrator.orchestrator import EVERYTHING, MAX_NEW_TASKS, Orchestrator
from swarmlab.scheduling.orchestrator.removal_order import read_replicas, sort_replicas, sort_slot_nodes
from swarmlab.scheduling.orchestrator.slot_reconciler import (
    SLOT_TAKEN,
    SlotChanges,
    blocking_reason,
    end_record,
    last_serving_task,
    move_pair,
    needs_no_task,
    reconcile_slot,
)
from swarmlab.scheduling.orchestrator.slots import (
    ServiceContext,
    ServiceContexts,
    may_suit_other_tasks,
    must_leave_node,
    node_keeps_tasks,
    with_desired_state,
)
from swarmlab.scheduling.orchestrator.update import Rollout


class PolicyChoice(NamedTuple):
    """The result of a scale-down policy so far: {slot to remove: the rules that chose it}, and plugin error records."""

    removals: Mapping[int, str]
    faults: Sequence[Record] = ()
    #: The policy pauses until this time, so that a live manager can do its other work.
    rest_ends: api.Instant = api.Instant(0)


class ScaleDownResumed(Event, frozen=True):
    """Resumes a postponed scale-down. By the time it is handled, all components have received the earlier commits."""

    service: api.ServiceId


#: Name of the timer that resumes a scale-down after the policy's pause.
REST_TIMER = "scale-down"
#: Signatures of `Scheduler.choose_removals`, which picks the replicas that a scale-down removes, and of
#: `Scheduler.weigh_replicas`, which finds those that hard affinity needs.
RemovalChooser = Callable[[ServiceContext, Mapping[int, Sequence[api.Task]], int, bool], PolicyChoice | None]
ReplicaWeigher = Callable[
    [api.ServiceId, Mapping[int, api.NodeId], Collection[api.TaskId], Snapshot, api.Instant], Mapping[int, int]
]


class ReplicatedOrchestrator(Orchestrator):
    """Creates, restarts, updates and moves the tasks of replicated services. Lives for one leader term.

    It is the mover in swarmlab's own clusters; see `swarmlab.scheduling.moves`.

    Args:
        ids: Source of the ids of new tasks.
        reports_moves: Whether to report the progress of moves to a rebalancer.
        weigh: Finds the replicas that hard affinity terms need, which a scale-down keeps.
        choose: Chooses the replicas that a scale-down removes, if the service has a rule or a policy for that.
    """

    name = ORCHESTRATOR
    modes = frozenset({api.Mode.REPLICATED})

    def __init__(
        self,
        ids: random.Random,
        *,
        reports_moves: bool = False,
        weigh: ReplicaWeigher = lambda *_: {},
        choose: RemovalChooser = lambda *_: None,
    ) -> None:
        self._weigh, self._choose = weigh, choose
        self._reports_moves = reports_moves
        super().__init__(ids)

    def _reset(self, view: Snapshot) -> None:
        super()._reset(view)
        #: Requested moves that have not begun; and failed moves whose replica is to return to its source node.
        self._requested_moves: list[Move] = []
        self._returns: list[Move] = []
        self._tracker = MoveTracker(view)
        #: Ordered set of the services whose scale-down policy has more removals to choose. Their updates wait for that.
        self._postponed: dict[api.ServiceId, None] = {}
        self._rest_ends = api.Instant(0)

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects = super().step(event, now)
        if self._postponed and not self._proposals.is_busy:
            resume = PostEvent(ORCHESTRATOR, ScaleDownResumed(next(iter(self._postponed))))
            effects = [*effects, SetTimer(REST_TIMER, self._rest_ends) if now < self._rest_ends else resume]
        if not self._tracker.is_busy:
            return effects
        reports = self._tracker.pop_reports(self._view, now)
        return [*(PostEvent(REBALANCER, report) for report in reports), *effects] if self._reports_moves else effects

    # --- scaling

    def _reconcile(self, context: ServiceContext) -> list[ProposalItem[SlotKey]]:
        spec = context.service.spec
        wanted = spec.replicated.replicas if spec.replicated is not None else 0
        slots = self._slots_of(context.service.id)
        active = self._active_slots(slots, context)
        kept = sorted(active)
        items: list[ProposalItem[SlotKey]] = []
        removals: Mapping[int, str] = {}
        if len(kept) > wanted:
            serving = {number: _without_new_move_task(active[number]) for number in kept}
            if context.data.pins_replicas or not wanted:
                kept = kept[:wanted]  # Keep the lowest slots, even pending ones: they have the oldest data.
            elif choice := self._choose(context, serving, wanted, not self._removing):
                removals, kept = choice.removals, [number for number in kept if number not in choice.removals]
                self._records += choice.faults
                self._rest_ends = choice.rest_ends
            else:
                kept = self._choose_slots(serving, wanted, context)
            items += self._cancel_moves([slots[number] for number in kept], context.now)
        missing = max(0, wanted - len(active))
        new = list(
            islice(free_slot_numbers(active, context.data.slots if missing else ()), min(missing, MAX_NEW_TASKS))
        )
        if missing > len(new):
            self._services.add(context.service.id)
        left = set(slots) - set(kept) - set(new)
        items += self._remove([slots[number] for number in sorted(left)], context.now, removals)
        if len(kept) > wanted:
            self._postponed[context.service.id] = None
            return items
        items += self._fill(new, context)
        here = [SlotKey(context.service.id, number) for number in kept]
        dirty = [key for key in here if all(map(context.is_dirty, active[key.number]))]
        self._sync_rollout(context, dirty, {key: slots[key.number] for key in here})
        return items

    def _choose_slots(self, slots: Mapping[int, Sequence[api.Task]], count: int, context: ServiceContext) -> list[int]:
        """Return the `count` slots that a scale-down keeps, ascending, by the built-in order without a policy."""
        if not context.prepares_first:  # A simulation of Docker, which uses Docker's own order.
            return choose_slots_to_keep(slots, count, context.find_domains)
        nodes = dict.fromkeys(tasks[0].node_id for tasks in slots.values())
        indexes = {node: index for index, node in enumerate(nodes) if node}
        replicas = read_replicas(slots, context.find_domains, indexes.get)
        weights = self._weigh(
            context.service.id, sort_slot_nodes(slots, replicas), self._removing, self._view, context.now
        )
        order = sort_replicas(replicas.with_weights(weights))
        return sorted(replicas.slot[order[len(slots) - count :]].tolist())

    def _advance(self, context: ServiceContext, touched: set[SlotKey]) -> list[ProposalItem[SlotKey]]:
        return [] if context.service.id in self._postponed else super()._advance(context, touched)

    def _slots_of(self, service_id: api.ServiceId) -> dict[int, list[api.Task]]:
        """Return {slot number: its tasks, oldest first}."""
        slots: dict[int, list[api.Task]] = {}
        for task in self._view.tasks_of(service_id):
            found = slots.get(task.slot)
            if found is None:
                slots[task.slot] = [task]
            else:
                found.append(task)
        for tasks in slots.values():
            if len(tasks) > 1:
                tasks.sort(key=age_key)
        return slots

    def _active_slots(
        self, slots: Mapping[int, Sequence[api.Task]], context: ServiceContext
    ) -> dict[int, list[api.Task]]:
        """Return {slot number: tasks} of the slots that count as filled.

        These are the slots with live tasks, and those whose last task ended and is not restarted. Slots that need a
        check are marked: all except those with one healthy task.
        """
        displaced: dict[api.NodeId, bool] = {}
        active: dict[int, list[api.Task]] = {}
        has_data = bool(slots and context.data.sources)
        for number, tasks in slots.items():
            live = [task for task in tasks if is_live(task)]
            if not live:
                last = last_serving_task(tasks)
                if last is not None and needs_no_task(tasks, context):
                    active[number] = [last]
                continue
            active[number] = live
            task = live[0]
            if task.node_id not in displaced:
                displaced[task.node_id] = must_leave_node(self._view, task)
            must_leave = displaced[task.node_id] or (has_data and context.data.is_misplaced(task))
            if len(live) > 1 or has_stopped(task) or task.desired_state < context.goal or must_leave:
                self._slots.add(SlotKey(context.service.id, number))
        return active

    def _fill(self, numbers: Sequence[int], context: ServiceContext) -> list[ProposalItem[SlotKey]]:
        """Create tasks for empty slots."""
        if not numbers:
            return []
        everything = SlotKey(context.service.id, EVERYTHING)
        tasks = [context.new_task(self._ids, SlotKey(context.service.id, number)) for number in numbers]
        self._fresh[context.service.id] = tasks
        return [ProposalItem(everything, (api.Create(task),)) for task in tasks]

    def _remove(
        self, slots: Iterable[Sequence[api.Task]], now: api.Instant, policies: Mapping[int, str]
    ) -> list[ProposalItem[SlotKey]]:
        """Return changes that mark all tasks of these slots for removal. `policies`: {slot: the rules that chose it}.

        Each task has its own group of changes, since the history of a slot may exceed the size of a commit.
        """
        items = []
        for tasks in slots:
            move = move_pair(tasks)
            records = [] if move is None else [end_record(MOVE_CANCELLED, *move, now, "the slot was removed")]
            for task in tasks:
                if task.desired_state < api.TaskState.REMOVE:
                    if (by := policies.get(task.slot)) and is_live(task):
                        fields = {"service": task.service_id, "task": task.id, "node": task.node_id, "by": by}
                        records.append(Record("scaled-down", fields))
                    action = api.Update(with_desired_state(task, api.TaskState.REMOVE))
                    items.append(ProposalItem(SlotKey(task.service_id, EVERYTHING), (action,), tuple(records)))
                    records = []
                    self._removing.add(task.id)
        return items

    def _on_slot_vacant(self, key: SlotKey) -> None:
        self._services.add(key.service)

    # --- moves

    def _on_other_event(self, event: Event) -> bool:
        match event:
            case MovesRequested(moves):
                self._requested_moves += moves
            case ReturnRequested(move):
                self._returns.append(move)
            case ScaleDownResumed(service):
                self._postponed.pop(service, None)
                self._mark([SlotKey(service, EVERYTHING)])
            case _:
                return False
        return True

    def _is_marked(self) -> bool:
        return bool(self._requested_moves or self._returns) or super()._is_marked()

    def _pass(self, now: api.Instant) -> list[ProposalItem[SlotKey]]:
        # Moves begin only when nothing else is to be done, since other changes can make them impossible.
        items = super()._pass(now)
        if items or not (self._requested_moves or self._returns):
            return items
        return self._begin_returns(now) or self._begin_moves(now)

    def _begin_returns(self, now: api.Instant) -> list[ProposalItem[SlotKey]]:
        """Send the replicas of failed moves back to their source nodes.

        An ordinary restart would go to the same underloaded target, so its task is replaced by one on the source.
        """
        returns, self._returns = self._returns, []
        contexts = ServiceContexts(self._view, self._own, now)
        items = []
        for move in returns:
            key, context = SlotKey(move.service, move.slot), contexts.get(move.service)
            slot = tasks_at(self._view, key)
            live = [task for task in slot if is_live(task)]
            strays = live or [task for task in sorted(slot, key=age_key)[-1:] if _has_used_restarts(task, move.to)]
            if context is None or len(strays) != 1 or strays[0].status.state == api.TaskState.RUNNING:
                continue
            has_returned = strays[0].annotations.labels.get(MOVE_TO) == move.source
            if not has_returned and api.node_takes_tasks(self._view.node(move.source)):
                self._returns.append(move)  # Check again in the next pass: a concurrent write may fail this proposal.
                labels = {MOVE_TO: move.source, MOVE_REASON: "it returns after a failed move"}
                # The new task has no restart delay, but waits for any task of the slot that may still be running.
                waits = any(not has_stopped(task) and task.desired_state > api.TaskState.READY for task in slot)
                new = context.new_task(self._ids, key, api.TaskState.READY if waits else None, labels)
                stop = api.Update(with_desired_state(strays[0], api.TaskState.REMOVE))
                items.append(ProposalItem(key, (stop, api.Create(new))))
        return items

    def _begin_moves(self, now: api.Instant) -> list[ProposalItem[SlotKey]]:
        requested, self._requested_moves = self._requested_moves, []
        contexts = ServiceContexts(self._view, self._own, now)
        items: dict[SlotKey, ProposalItem[SlotKey]] = {}
        for move in requested:
            task = self._view.task(move.task)
            key = SlotKey(task.service_id, task.slot) if task is not None else SlotKey(api.ServiceId(""))
            context = contexts.get(key.service)
            why = blocking_reason(move, tasks_at(self._view, key), context, self._view)
            if why is None and key in items:
                why = SLOT_TAKEN
            if why is not None or context is None:
                self._records.append(move_record(MOVE_CANCELLED, move, None, task, why=str(why or ""), seconds=0.0))
                continue
            order = move.order or update_order(context.service)
            desired = api.TaskState.READY if order == STOP_FIRST else None
            since = running_since(task) if task is not None else None
            labels = {**move_labels(move, order), MOVE_SINCE: str(since or now)}
            new = context.new_task(self._ids, key, desired, labels)
            items[key] = ProposalItem(key, (api.Create(new),), (move_record(MOVE_BEGUN, move, new, task),))
        return list(items.values())

    def _cancel_moves(self, slots: Iterable[Sequence[api.Task]], now: api.Instant) -> list[ProposalItem[SlotKey]]:
        """Cancel the moves of these slots in a scale-down, since their plan was made for more replicas."""
        items = []
        for tasks in slots:
            move = move_pair(tasks)
            if move is not None:
                record = end_record(MOVE_CANCELLED, *move, now, "the service was scaled down")
                actions = (api.Update(with_desired_state(move[0], api.TaskState.REMOVE)),)
                items.append(ProposalItem(SlotKey(tasks[0].service_id, EVERYTHING), actions, (record,)))
        return items

    def _on_task_change(self, change: api.Change, task: api.Task, mode: api.Mode, now: api.Instant) -> None:
        super()._on_task_change(change, task, mode, now)
        old = change.old
        if not is_move(task):
            return
        if change.kind == api.ChangeKind.CREATED:
            self._tracker.track(task, self._view)
        elif change.kind == api.ChangeKind.UPDATED and isinstance(old, api.Task) and is_stop_first(task):
            self._on_stop_first_change(task, old, now)

    def _on_stop_first_change(self, new: api.Task, before: api.Task, now: api.Instant) -> None:
        """Log the result of a stop-first move when its new task changes after the old task was told to stop."""
        gone = self._view.task(api.TaskId(new.annotations.labels[MOVE_FROM]))
        if (gone is not None and is_live(gone)) or before.status.state >= api.TaskState.RUNNING or not is_live(before):
            return
        if not is_live(new):
            self._records.append(end_record(MOVE_CANCELLED, new, gone, now, "it was given up before it ran"))
        elif new.status.state == api.TaskState.RUNNING:
            self._records.append(end_record(MOVED, new, gone, now))
        elif has_stopped(new):
            self._records.append(end_record(MOVE_FAILED, new, gone, now, "it did not start; the slot is filled again"))

    def _on_tasks_orphaned(self, task: api.Task, now: api.Instant) -> None:
        """Record the end of a move that another component cancelled, for example the scheduler."""
        if not is_move(task):
            return
        old = self._view.task(api.TaskId(task.annotations.labels[MOVE_FROM]))
        if old is not None and is_live(old) and old.status.state == api.TaskState.RUNNING:
            why = task.status.err or "the target does not suit the task any more"
            self._records.append(end_record(MOVE_CANCELLED, task, old, now, why))


def _without_new_move_task(tasks: Sequence[api.Task]) -> Sequence[api.Task]:
    """Return the tasks of a slot without the new task of a move, which does not count until it runs."""
    move = move_pair(tasks)
    return tasks if move is None else [move[1]]


def choose_slots_to_keep(
    slots: Mapping[int, Sequence[api.Task]],
    count: int,
    find_domains: Callable[[api.NodeId], tuple[str, ...]] = lambda _: (),
) -> list[int]:
    """Return the numbers of the `count` slots that a scale-down keeps in a simulation of Docker, ascending.

    Slots with a running task come before others, low numbers before high ones. In that order, each slot is the n-th
    copy on its node; then all first copies come before all second copies, and so on. A slot without a node, or with
    more than one task, comes last. Ties keep their order. Source: SwarmKit `replicated/services.go`, with a stable
    sort.

    Unlike SwarmKit, this repeats the ranking for the domains of each placement preference, the outermost last. `slots`:
    {number: active tasks of the slot}, at least `count` of them.
    """
    order = sorted(slots, key=lambda number: (not _runs(slots[number]), number))
    nodes = {number: slots[number][0].node_id for number in order if len(slots[number]) == 1}
    paths = {number: (*find_domains(node), node) for number, node in nodes.items() if node}
    placed = list(paths)
    deepest = max(map(len, paths.values()), default=0)
    for depth in range(deepest, 0, -1):
        copies, rank = dict[tuple[str, ...], int](), {}
        for number in placed:
            domain = paths[number][:depth]
            rank[number] = copies[domain] = copies.get(domain, 0) + 1
        placed.sort(key=rank.__getitem__)
    ranking = [*placed, *(number for number in order if number not in paths)]
    return sorted(ranking[:count])


def free_slot_numbers(taken: Collection[int], with_data: Collection[int] = ()) -> Iterator[int]:
    """Yield the unused slot numbers without end: first those in `with_data`, then all others from 1 on."""
    yield from (number for number in sorted(with_data) if number not in taken)
    number = 0
    while True:
        number += 1
        if number not in taken and number not in with_data:
            yield number


def _runs(tasks: Sequence[api.Task]) -> bool:
    return api.TaskState.RUNNING in [task.status.state for task in tasks]


class GlobalOrchestrator(Orchestrator):
    """Creates, restarts and updates the tasks of global services. Lives for one leader term.

    Each node is a slot. Every node that is neither DOWN nor DRAIN and meets the constraints has one task. On a paused
    node, the task stays as it is. On a node that a filter or a hard affinity term excludes, the task stays pending.
    """

    name = "global"
    modes = frozenset({api.Mode.GLOBAL})

    def _on_node_change(self, change: api.Change, node: api.Node) -> None:
        """Mark the node's slot in every global service if the change may affect which tasks the node gets."""
        old = change.old
        assert old is None or isinstance(old, api.Node)
        if (
            change.kind == api.ChangeKind.UPDATED
            and old is not None
            and node.status.state == old.status.state
            and not may_suit_other_tasks(node, old)
        ):
            return
        self._slots.update(SlotKey(service_id, 0, node.id) for service_id in self._own)

    def _reconcile(self, context: ServiceContext) -> list[ProposalItem[SlotKey]]:
        service_id = context.service.id
        slots: dict[SlotKey, list[api.Task]] = {}
        for task in self._view.tasks_of(service_id):
            slots.setdefault(SlotKey(service_id, 0, task.node_id), []).append(task)
        for tasks in slots.values():
            tasks.sort(key=age_key)
        nodes = [SlotKey(service_id, 0, node.id) for node in self._view.nodes()]
        self._slots.update(slots)
        self._slots.update(nodes)
        kept = [key for key in nodes if key in slots and self._takes(key, context)]
        dirty = [key for key in kept if _is_dirty(slots[key], context)]
        self._sync_rollout(context, dirty, {key: slots[key] for key in kept})
        return []

    def _takes(self, key: SlotKey, context: ServiceContext) -> bool:
        """Return whether the node must have an up-to-date task of the service."""
        node = self._view.node(key.node)
        return (
            node is not None
            and node_keeps_tasks(node)
            and node.spec.availability == api.Availability.ACTIVE
            and context.node_is_suitable(node)
        )

    def _check_slot(self, key: SlotKey, slot: Sequence[api.Task], context: ServiceContext) -> SlotChanges:
        node = self._view.node(key.node)
        if node is None:
            return SlotChanges(tuple(api.Delete(api.Task, task.id) for task in slot))
        if not node_keeps_tasks(node) or not context.node_is_suitable(node):
            stopped: list[api.Action] = [
                api.Update(with_desired_state(task, api.TaskState.SHUTDOWN)) for task in slot if is_live(task)
            ]
            return SlotChanges(tuple(stopped))
        takes = node.spec.availability == api.Availability.ACTIVE
        changes = reconcile_slot(key, slot, context, self._ids, replaceable=takes)
        if takes:
            changes = self._with_first_task(changes, key, slot, context)
            if not changes.actions:
                self._update_late_slot(key, slot, context)
        return changes

    def _update_late_slot(self, key: SlotKey, slot: Sequence[api.Task], context: ServiceContext) -> None:
        """Add a slot to the rollout if its task is outdated because its node was paused or down during the update.

        While the update is paused, nothing happens; the slot is found when the update continues.
        """
        if not _is_dirty(slot, context):
            return
        rollout = self._rollouts.get(key.service)
        if rollout is None:
            rollout = self._rollouts[key.service] = Rollout(context)
        rollout.add_slot(key)
        self._rolling.add(key.service)

    def _may_replace(self, key: SlotKey, context: ServiceContext) -> bool:
        return self._takes(key, context)


def _is_dirty(slot: Sequence[api.Task], context: ServiceContext) -> bool:
    """Return whether all tasks that fill the slot have an outdated spec. False for an empty slot."""
    live = [task for task in slot if is_live(task)]
    if live:
        return all(context.is_dirty(task) for task in live)
    last = last_serving_task(slot)
    return last is not None and needs_no_task(slot, context) and context.is_dirty(last)


def _has_used_restarts(last: api.Task, node: api.NodeId) -> bool:
    """Return whether the slot's last task failed on this node, and was not restarted because of `max_attempts`."""
    has_failed = last.status.state in (api.TaskState.FAILED, api.TaskState.REJECTED) and last.node_id == node
    return (
        has_failed and last.desired_state == api.TaskState.SHUTDOWN and api.restart_policy(last.spec).max_attempts > 0
    )
