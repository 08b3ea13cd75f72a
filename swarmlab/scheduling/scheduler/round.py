"""Scheduling round: turns pending tasks into updates of tasks.

**The problem.** Many tasks wait at once, each decision takes room from the next, and the store changes only after the
round, when its changes are committed.

**The idea.** Equal tasks form a group, which a strategy places in one call. After each placement the round continues on
the branch of its view that has these tasks, so it never hands out room twice. The tasks with the least choice come
first: those that have their node already, those that return to their data or replace a task, those that need any node,
and last the new tasks of moves, which can be dropped.

The place of a task that is being replaced belongs to its slot. So it counts for all other tasks until its successor has
a node, and each successor is placed by itself, on a branch without its own predecessor.

A task that stays pending gets its reason after all groups were placed, so that the reason is still true.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain, groupby, repeat
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Record
from swarmlab.plugin import (
    Decision,
    Group,
    Host,
    Ints,
    Placement,
    Proof,
    Refusals,
    Reservation,
    Strategy,
    StrategyPlan,
    split_device_request,
)
from swarmlab.plugin.hosting.round_pause import RoundPause
from swarmlab.scheduling.facts.data_nodes import WAITS_FOR_ROOM, DataHome, find_longest_wait
from swarmlab.scheduling.facts.replica_data import ServiceData
from swarmlab.scheduling.facts.task_states import UNCHECKED, created_at
from swarmlab.scheduling.moves import (
    MOVE_AHEAD,
    MOVE_FROM,
    MOVE_REASON,
    MOVE_RELEASES,
    MOVE_TO,
    REPLACES,
    is_stop_first,
    predecessor_of,
)
from swarmlab.scheduling.scheduler.backlog import LEAST_BACKLOG, Backlog
from swarmlab.scheduling.scheduler.blocked_successors import BlockedSuccessor, find_tasks_to_stop
from swarmlab.scheduling.scheduler.columns.demand import (
    choose_units,
    held_units,
    is_active,
    job_of,
    merge_holdings,
    occupies_node,
    to_group,
)
from swarmlab.scheduling.scheduler.columns.devices import DeviceChoice
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns
from swarmlab.scheduling.scheduler.data_return import (
    DATA,
    describe_wait,
    list_stopping,
    may_hold_room,
    refuse_other_volumes,
    shares_volumes,
    will_take,
)
from swarmlab.scheduling.scheduler.decision_history import (
    MAX_RECORDS,
    DecisionHistory,
    DecisionRecord,
    LazyDecisionRecord,
    count_refusals,
    nearest_refusals,
    record_placement,
    refused_rows,
)
from swarmlab.scheduling.scheduler.filters import count_shortages, pending_code, pending_reason
from swarmlab.scheduling.scheduler.gangs import GANG, job_shortage, plan_with_gangs
from swarmlab.scheduling.scheduler.pending_tasks import PendingTasks, TaskBatch
from swarmlab.scheduling.scheduler.pods.pod_batches import merge_steps
from swarmlab.scheduling.scheduler.tied_groups import find_followers, sort_rivals
from swarmlab.scheduling.scheduler.view import SchedulerView

ASSIGNED = "scheduler assigned task to node"
CONFIRMED = "scheduler confirmed task can run on preassigned node"
ENDED = "task was stopped before it had a node"
_AFTER = " after "
#: A move whose old task stopped first waits so long for the next move to begin, which makes room for it.
RELEASE_TIMEOUT = api.Duration(30 * api.SECOND)
#: How often such a move is checked.
RELEASE_INTERVAL = api.SECOND
#: Most tasks of jobs that change in one commit. If only a part of a gang has changed, the queue stops that part.
MOST_TOGETHER = 100


class UnplacedTasks(NamedTuple):
    """Tasks of a group that the plan of its strategy has left out."""

    group: Group
    batch: TaskBatch
    strategy: Strategy
    #: Why its gang or job was taken out of the plan, if it was.
    shortage: api.Shortage | None


class SchedulingRound:
    """One scheduling round: all decisions on one view. They take effect once they are committed."""

    def __init__(self, columns: NodeColumns, view: SchedulerView, host: Host, history: DecisionHistory | None) -> None:
        #: Delay until the deferred groups and waiting moves are handled again; None if there are none.
        self.retry_after: api.Duration | None = None
        #: When the first limited wait for data ends; None if there is none.
        self.retry_at: api.Instant | None = None
        #: Ids of the groups that a later round decides. "ID after N": all but its first N tasks.
        self.deferred: tuple[str, ...] = ()
        #: Whether the time of the round was over. Then no round may begin before `retry_after`.
        self.is_paused = False
        deadlines = host.caller.deadlines
        self._pause = RoundPause(deadlines.now) if deadlines is not None and host.real_time else None
        self._columns = columns
        self._view = view
        self._snapshot = view.snapshot
        self._host = host
        #: None: no reasons are recorded, and a pending task keeps the text of its first one.
        self._history = history
        self._now = view.now
        self._node_ids = view.table.base.node_rows.names
        #: One group of actions for each task that gets more than a node.
        self.actions: list[tuple[api.Action, ...]] = []
        self.assignments: list[api.TaskAssignments] = []
        self.records: list[Record] = []
        #: For plugins that observe decisions, after the commit; empty if there are none.
        self.decisions: list[Decision] = []
        #: Status of the tasks that get a node, and of those whose node is confirmed.
        self._assigned = api.TaskStatus(state=api.TaskState.ASSIGNED, timestamp=self._now, message=ASSIGNED)
        self._confirmed = replace(self._assigned, message=CONFIRMED)
        #: {task that cannot return to its data: that node and why not, as fields of an event}
        self._displaced: dict[api.TaskId, dict[str, str]] = {}
        #: {successor without a node: the group and the node of its predecessor, which counts until then}
        self._leaving: dict[api.TaskId, tuple[Group, int]] = {}
        #: Groups that the recorded round has not decided, in a round that repeats it.
        self._put_off: Collection[str] = ()
        self._blocked: list[BlockedSuccessor] = []
        #: {id of a batch: its data}, if its tasks would use the volume of another replica on some nodes.
        self._rivals: dict[str, ServiceData] = {}
        #: Room on their nodes for the tasks that wait for their data. Only a task that was there may take it.
        self._held: list[tuple[Group, int]] = []
        #: {(row, kind): units assigned in this round}
        self._assigned_units: dict[tuple[int, str], dict[str, int]] = {}

    def decide(
        self, pending_tasks: PendingTasks, deferred: Collection[str] = (), backlog: Backlog | None = None
    ) -> None:
        """Decide about preassigned tasks first, then about all others, then about moves, which are optional.

        `deferred`: ids of the groups that a later round decides. Jobs are left to the queue, if the host has one.
        `backlog`: that of the earlier rounds, if there is neither a queue nor a history.
        """
        is_long = pending_tasks.count_refused() >= LEAST_BACKLOG
        shortcuts = self._host.shortcuts if is_long and not self._host.hooks.gangs else None
        changed = backlog.keep(pending_tasks.tasks) if backlog and shortcuts else None
        unassigned, preassigned, moving, ending, successors = pending_tasks.for_round(changed)
        for task in ending:
            self._end_task(task)
        self._put_off = deferred
        self._leaving = dict(self._find_leaving())
        self._count_on_nodes(self._leaving.values(), 1)
        smaller, larger = self._find_rivals(unassigned, preassigned, pending_tasks)
        self._confirm_all([batch for batch in preassigned if batch.id not in larger], pending_tasks)
        unassigned = self._place_singles(unassigned, successors, pending_tasks)
        if larger:
            self._pause = None  # The preassigned tasks would take the nodes of the paused ones.
            rest = self._place_apart([batch for batch in unassigned if batch.id in smaller], pending_tasks)
            unassigned = [*(each.batch for each in rest), *(each for each in unassigned if each.id not in smaller)]
            self._confirm_all([batch for batch in preassigned if batch.id in larger], pending_tasks)
        for old in find_tasks_to_stop(self._view, self._blocked):
            self.actions.append((api.Update(replace(old, desired_state=api.TaskState.SHUTDOWN)),))
        if self._host.hooks.queues:
            unassigned = [
                batch for batch in unassigned if not job_of(batch.tasks[0]) and batch.tasks[0].job_iteration is None
            ]
        offers: Iterable[list[TaskBatch]] = [unassigned]
        if backlog and shortcuts:
            backlog.add(unassigned, self._snapshot)
            offers = backlog.offer(shortcuts, lambda: self._view.table)
        # The reasons are those after all placements.
        for unplaced in [unplaced for batches in offers for unplaced in self._place_apart(batches, pending_tasks)]:
            self._give_reason(unplaced, pending_tasks)
        self._count_on_nodes([self._leaving.pop(task.id) for task in moving if task.id in self._leaving], -1)
        for task in moving:
            self._move(task)
        if self._pause is not None and self._pause.stopped:
            self.retry_after, self.is_paused = self._pause.find_rest(), True

    def _find_rivals(
        self, unassigned: Sequence[TaskBatch], preassigned: Sequence[TaskBatch], pending_tasks: PendingTasks
    ) -> tuple[set[str], set[str]]:
        """Return the ids of the unassigned batches that go before a preassigned rival, and those of these rivals."""
        if not (unassigned and preassigned and self._view.has_rivals):
            return set(), set()
        is_queued = bool(self._host.hooks.queues)
        batches = (batch for batch in unassigned if not (is_queued and job_of(batch.tasks[0])))
        free = [group for batch in batches if (group := self._to_group(batch, pending_tasks))]
        smaller, larger = set[str](), set[str]()
        for group in filter(None, (self._to_group(batch, pending_tasks) for batch in preassigned)):
            ordered = sort_rivals([group, *free], {}, self._view)
            if before := ordered[: ordered.index(group)]:
                # Those that go before a smaller rival, or with it, keep their turn.
                is_tied = self._host.hooks.gangs or find_followers(free, self._view)
                before = [*before, *(each for each in free if is_tied or each.priority > group.priority)]
                smaller, larger = smaller.union(each.id for each in before), larger | {group.id}
        return smaller, larger

    def _confirm_all(self, batches: Iterable[TaskBatch], pending_tasks: PendingTasks) -> None:
        for batch in batches:
            with self._in_place_of(batch.tasks if self._leaving else ()):
                self._confirm(batch, pending_tasks)

    def _place_singles(
        self,
        batches: Sequence[TaskBatch],
        successors: Collection[api.TaskId],
        pending_tasks: PendingTasks,
    ) -> list[TaskBatch]:
        """Decide about the tasks with data on a node, and then about successors. Return the batches of the rest."""
        singles: list[tuple[TaskBatch, DataHome | None]] = []
        for batch in batches:
            first, container = batch.tasks[0], batch.tasks[0].spec.container
            if not successors and not (container is not None and container.mounts):
                continue
            if (service := self._snapshot.service(first.service_id)) is None:
                continue
            data = ServiceData(self._snapshot, service, replace(service.spec, task=first.spec))
            tasks = [task for task in batch.tasks if data.sources or task.id in successors]
            names = [batch.id if len(batch.tasks) == 1 else f"{batch.id}/{task.id}" for task in tasks]
            if data.has_rival_replicas:
                self._rivals |= dict.fromkeys((batch.id, *names), data)
            if tasks and not self._lacks_gang(batch, service):
                for name, task in zip(names, tasks, strict=True):
                    singles.append((TaskBatch(name, (task,), (task.id,)), data.find_home(task.slot)))
        decided = {one.names[0] for one, home in singles if home and self._return_to_data(one, home, pending_tasks)}
        for one in (one for one, _ in singles if one.names[0] in successors and one.names[0] not in decided):
            if self._place_successor(one, pending_tasks):
                decided.add(one.names[0])
        self._count_on_nodes(self._held, 1)
        return [rest for batch in batches if (rest := batch.without(decided)).tasks] if decided else [*batches]

    def _lacks_gang(self, batch: TaskBatch, service: api.Service) -> bool:
        """Return whether the tasks are in a gang, and do not all fit in place of the old ones."""
        if not self._host.hooks.gangs:
            return False
        group = to_group(f"gang:{batch.id}", batch.tasks[0], service, len(batch.tasks))
        old = [predecessor_of(task) for task in batch.tasks if task.id in self._leaving]
        old += list_stopping(self._snapshot.tasks_of(service.id))
        return bool(self._host.gang(group)) and self._view.without_tasks(old).total_room(group) < group.count

    def _return_to_data(self, one: TaskBatch, home: DataHome, pending_tasks: PendingTasks) -> bool:
        """Place a task on the node with its data, or let it wait for that. Return False if it may take another node."""
        task, node, place = one.tasks[0], self._snapshot.node(home.node), self._view.nodes.index(home.node)
        service = self._snapshot.service(task.service_id)
        assert service is not None, "its data was found by the service"
        if node is None or place is None:
            self._displaced[task.id] = {"node": home.node, "hostname": "", "why": "its data was given up"}
            return False
        group = self._view.register_group(to_group(f"data:{task.id}", task, service, 1))
        with self._in_place_of(one.tasks):
            refusals = [each for each in self._view.refusals(group) if each.mask[place]]
            if not refusals:
                placement = Placement(group.id, np.array([place]), np.ones(1, np.int64))
                self._assign_all(group, placement, one, placement.nodes, self._assigned, None)
                self._add_record("placed", group, None, placement, 0)
                return True
            text = describe_wait(self._view, group, home, node, place)
        longest = find_longest_wait(service.spec, home, node)
        if longest is not None and self._now < (end := api.after(created_at(task), longest)):
            self.retry_at = min(self.retry_at or end, end)
            text += f", for at most {api.format_duration(longest)}"
        elif longest is not None and not will_take(self._view, group, node, place):
            why = str(_refusal_reason(refusals, place))
            self._displaced[task.id] = {"node": node.id, "hostname": api.node_name(node), "why": why}
            return False
        self._await_data(group, task, text, pending_tasks)
        if task.id in self._leaving:
            self._note_blocked(task, group, place)
        elif may_hold_room(self._view, group, place):
            amounts = Reservation(nano_cpus=group.reservation.nano_cpus, memory_bytes=group.reservation.memory_bytes)
            held = self._view.register_group(replace(group, id=f"held:{task.id}", reservation=amounts))
            self._held.append((held, place))
        return True

    def _await_data(self, group: Group, task: api.Task, text: str, pending_tasks: PendingTasks) -> None:
        pending_tasks.set_codes([(task.id, DATA)])
        self._leave_pending(group, (task,), (text,), (api.Shortage(DATA, text, 0),), None)

    def _place_successor(self, one: TaskBatch, pending_tasks: PendingTasks) -> bool:
        """Decide about the new task of an update or a drain. Return False if it is planned with its gang."""
        task, group = one.tasks[0], self._to_group(one, pending_tasks)
        assert group is not None, "its service exists"
        if task.id not in self._leaving and self._host.hooks.gangs and self._host.gang(group):
            return False
        with self._in_place_of(one.tasks):
            for unplaced in self._place_apart([one], pending_tasks):
                if is_stop_first(task) and not self._view.capacity(unplaced.group).any():
                    self._note_blocked(task, unplaced.group, None)
                self._give_reason(unplaced, pending_tasks)
        return True

    def _place_apart(self, batches: Sequence[TaskBatch], pending_tasks: PendingTasks) -> list[UnplacedTasks]:
        """Return `_place`, which gives replicas with a common volume a node each.

        If no such node is left, new replicas share a volume. One that has left its data does so only if others do.
        """
        rivals = {batch.id: self._rivals[batch.id] for batch in batches if batch.id in self._rivals}
        if not rivals:
            return self._place(batches, pending_tasks)
        taken = {name: [refuse_other_volumes(self._view, data)] for name, data in rivals.items()}
        apart = [replace(each, id=f"{each.id}/apart", is_apart=True) if each.id in rivals else each for each in batches]
        with self.refusing([], {f"{name}/apart": refusals for name, refusals in taken.items()}):
            left = self._place(apart, pending_tasks)
        sharing = []
        for rest in (each.batch for each in left if each.batch.is_apart):
            batch = replace(rest, id=rest.id.removesuffix("/apart"), is_apart=False)
            displaced = [task for task in batch.tasks if task.id in self._displaced]
            group = self._to_group(batch, pending_tasks) if displaced else None
            is_open = group is not None and self._view.capacity(group).any()
            if group and is_open and not shares_volumes(rivals[batch.id], self._snapshot.tasks_of(group.service)):
                for task in displaced:
                    self._await_data(group, task, WAITS_FOR_ROOM + taken[batch.id][0].reason, pending_tasks)
                batch = batch.without(self._displaced)
            sharing += [batch] if batch.tasks else []
        return [*(each for each in left if not each.batch.is_apart), *self._place(sharing, pending_tasks)]

    def _note_blocked(self, task: api.Task, group: Group, place: int | None) -> None:
        old = self._snapshot.task(predecessor_of(task))
        if old is not None and task.id in self._leaving:
            self._blocked.append(BlockedSuccessor(old, group, place))

    @contextmanager
    def _in_place_of(self, tasks: Sequence[api.Task]) -> Iterator[None]:
        """Make the decisions of the context without the predecessors of these tasks. Stop-first, their room is free."""
        names = [task.id for task in tasks if task.id in self._leaving]
        before = (self._snapshot.task(predecessor_of(task)) for task in tasks if is_stop_first(task))
        sharing = [old for old in before if old is not None and occupies_node(old)]
        self._count_on_nodes([self._leaving[name] for name in names], -1)
        if sharing:
            self._view = self._view.with_room_of(sharing, 1)
        yield
        if sharing:
            self._view = self._view.with_room_of(sharing, -1)
        self._count_on_nodes([self._leaving[name] for name in names if name in self._leaving], 1)

    def _find_leaving(self) -> Iterator[tuple[api.TaskId, tuple[Group, int]]]:
        """Yield the items of `_leaving`. A task that moves is among them only if a rule may count it.

        If another task took its place in a limit, its successor would find none, or the limit would be exceeded.
        """
        view, stored, hooks = self._view, self._snapshot.task, self._host.hooks
        for old, new in ((stored(old), stored(new)) for old, new in view.replaced_tasks.items()):
            if not (old and new) or occupies_node(new) or (place := view.nodes.index(old.node_id)) is None:
                continue
            group = to_group(f"leaving:{old.id}", old, self._snapshot.service(old.service_id), 1)
            is_counted = REPLACES in new.annotations.labels
            if MOVE_TO in new.annotations.labels and view.pod_preferences(group) is None:
                has_terms = any(each.term.avoid for each in view.binding_terms(group))
                is_counted = bool(hooks.limits or hooks.filters or has_terms)
            if is_counted:
                yield new.id, (view.register_group(replace(group, reservation=Reservation(), host_ports=())), place)

    def _count_on_nodes(self, tasks: Iterable[tuple[Group, int]], count: int) -> None:
        for group, place in tasks:
            self._view = self._view.after(Placement(group.id, np.array([place]), np.array([count])))

    @property
    def changes(self) -> api.Changes:
        """The decisions, as changes of tasks."""
        return api.Changes(tuple(self.actions), tuple(self.assignments))

    @property
    def view(self) -> SchedulerView:
        """The branch after the decisions so far."""
        return self._view

    @contextmanager
    def refusing(
        self, refusals: list[Refusals], by_group: Mapping[str, list[Refusals]] | None = None
    ) -> Iterator[None]:
        """Make the decisions of the context without these nodes. `by_group`: those that only one group must avoid."""
        with self._view.refusing(refusals, by_group) as view:
            self._view = view
            yield
        self._view = self._view.without_tasks(())

    def assign_job(self, parts: Sequence[StrategyPlan], groups: Sequence[Group], batches: Sequence[TaskBatch]) -> None:
        """Assign the tasks of a job as planned. `batches` has the tasks of each group.

        Tasks of a service get their new labels, and are assigned all or none.
        """
        by_id = {group.id: group for group in groups}
        before = len(self.actions)
        self._execute(parts, by_id, dict(zip(by_id, batches, strict=True)), by_id)
        if groups[0].service:
            steps, self.actions[before:] = self.actions[before:], []
            self.add_together(steps)

    def add_together(self, steps: Sequence[tuple[api.Action, ...]]) -> None:
        """Add actions that are committed all or none, as far as one entry of the log can hold them."""
        for start in range(0, len(steps), MOST_TOGETHER):
            self.actions.append(tuple(chain.from_iterable(steps[start : start + MOST_TOGETHER])))

    def _end_task(self, task: api.Task) -> None:
        """End a task that never had a node: no agent does it, and a stop-first update waits for it."""
        status = api.TaskStatus(state=api.TaskState.SHUTDOWN, timestamp=self._now, message=ENDED)
        self.actions.append((api.Update(replace(task, status=status)),))
        self.records.append(Record("ended", {"task": task.id, "service": task.service_annotations.name}))

    def _confirm(self, batch: TaskBatch, pending_tasks: PendingTasks) -> None:
        """Check preassigned tasks: each is assigned to its node or stays pending."""
        group = self._to_group(batch, pending_tasks)
        if group is None:
            return
        before = self._view
        left = before.capacity(group).tolist()
        placed: list[api.Task] = []
        places: list[int] = []
        refused: list[tuple[api.Task, int]] = []
        for task in batch.tasks:
            place = before.nodes.index(task.node_id)
            if place is None:
                continue  # The node is gone, and soon the task will be.
            if left[place] > 0:
                left[place] -= 1
                placed.append(task)
                places.append(place)
            else:
                refused.append((task, place))
        if placed:
            placement = Placement.of(group.id, before.capacity(group) - np.array(left, np.int64))
            confirmed = TaskBatch(batch.id, tuple(placed), tuple(task.id for task in placed))
            self._assign_all(group, placement, confirmed, np.array(places, np.int64), self._confirmed, None)
            self._add_record("confirmed", group, None, placement, len(refused))
        if refused:
            for task, place in (each for each in refused if is_stop_first(each[0])):
                self._note_blocked(task, group, place)
            found = self._view.refusals(group)
            reasons = {place: _refusal_reason(found, place) for _, place in refused}
            pending_tasks.set_codes((task.id, reasons[place].code) for task, place in refused)
            texts = {place: str(reason) for place, reason in reasons.items()}
            tasks = [task for task, _ in refused]
            self._leave_pending(group, tasks, [texts[place] for _, place in refused], count_shortages(found), None)

    def _place(self, queue: Sequence[TaskBatch], pending_tasks: PendingTasks) -> list[UnplacedTasks]:
        """Have the strategies place all groups at once. Return the tasks that are left."""
        groups: dict[str, Group] = {}
        left: dict[str, TaskBatch] = {}
        for batch in self._omit_deferred(queue):
            group = self._to_group(batch, pending_tasks)
            if group is not None:
                groups[group.id], left[group.id] = group, batch
        if not groups:
            return []
        requested = sorted(groups.values(), key=lambda group: -group.priority)
        if self._view.real_time:
            later = self._host.think(requested, self._view)
            if later.groups:
                self.retry_after, self.deferred = later.after, (*self.deferred, *later.groups)
                requested = [group for group in requested if group.id not in later.groups]
                if not requested:
                    return []
        # Only the last MAX_RECORDS groups: the history would drop earlier records.
        recorded = {group.id for group in requested[-MAX_RECORDS:]} if self._history is not None else set[str]()

        def note(view: SchedulerView, placement: Placement) -> LazyDecisionRecord | None:
            if placement.group not in recorded:
                return None
            group = view.to_offered(groups[placement.group])
            strategy = self._host.registry.select(group).strategy
            return self._host.caller.run_untimed(lambda: record_placement(view, group, placement, self._host, strategy))

        with self._view.observing(note):
            parts, held = plan_with_gangs(requested, self._view, self._host, self._pause)
            self._execute(parts, groups, left, recorded)
        for name in sorted(self._pause.stopped.intersection(groups)) if self._pause else ():
            placed, left[name] = groups[name].count - len(left[name].tasks), left[name].split(0)[0]
            self.deferred += (f"{name}{_AFTER}{placed}" if placed else name,)
        return [
            UnplacedTasks(group, left[group.id], strategy, held.get(group.id))
            for own, _, strategy in parts
            for group in own
            if left[group.id].tasks
        ]

    def _omit_deferred(self, batches: Iterable[TaskBatch]) -> Iterable[TaskBatch]:
        """Return the tasks that the recorded round has decided, in a round that repeats it."""
        if not self._put_off:
            return batches
        counts = {name: int(count or 0) for name, _, count in (each.partition(_AFTER) for each in self._put_off)}
        parts = (batch.split(counts[batch.id])[0] if batch.id in counts else batch for batch in batches)
        return (part for part in parts if part.tasks)

    def _give_reason(self, unplaced: UnplacedTasks, pending_tasks: PendingTasks) -> None:
        group, batch, strategy, shortage = unplaced
        if group.job and self._history is None and batch.tasks[-1].status.err:
            return  # It keeps its first reason, and a queue of jobs can be long.
        shortages = count_shortages(self._view.refusals(group))
        code: api.PendingCode | None = None
        if shortage is not None:
            shortages, code = (shortage, *shortages), GANG
        elif group.job and 0 < (room := self._view.total_room(group)) < group.count:
            shortages, code = (job_shortage(group.job, room, group.count), *shortages), GANG
        elif self._view.capacity(group).any():
            shortages = (api.Shortage(strategy.name, f"strategy {strategy.name} held it back", 0), *shortages)
            code = "strategy"
        reason = pending_reason(shortages, code)
        pending_tasks.set_codes(zip(batch.names, repeat(reason.code)))
        self._leave_pending(group, batch.tasks, repeat(str(reason)), shortages, strategy)

    def _execute(
        self,
        parts: Sequence[StrategyPlan],
        groups: Mapping[str, Group],
        left: dict[str, TaskBatch],
        recorded: Collection[str],
    ) -> None:
        """Assign the planned tasks. Afterwards `left` holds the tasks without a node."""
        has_replaced_tasks = bool(self._view.replaced_tasks)
        has_pods = bool(self._columns.pod_services)
        for _, plan, strategy in parts:
            if plan.proof is not None:
                self.records.append(Record("proof", {"strategy": strategy.name, **_proof_fields(plan.proof)}))
            for placement in _with_merged_steps(plan.placements, groups) if has_pods else plan.placements:
                group = groups[placement.group]
                total, places = placement.total, placement.nodes
                batch, left[group.id] = left[group.id].split(total)
                if total > len(places):
                    places = places.repeat(placement.counts)
                if has_replaced_tasks and total + len(left[group.id].tasks) > 1:
                    places = self._keep_places(group, batch.tasks, places.tolist())
                self._assign_all(
                    group, placement, batch, places, self._assigned, strategy, plan.proof, recorded=group.id in recorded
                )
                self._add_record("placed", group, strategy, placement, len(left[group.id].tasks))

    def _keep_places(self, group: Group, tasks: Sequence[api.Task], places: Sequence[int]) -> Ints:
        """Return the places in another order: each task gets that of the task which it replaces, or one in its domain.

        So the service stays spread if some of the new tasks fail and their old ones stay.
        """
        table = self._view.table
        own = {task.id for task in tasks}
        before: dict[api.TaskId, int] = {}
        for old_id, newer in self._view.replaced_tasks.items():
            old = self._snapshot.task(old_id) if newer in own else None
            place = table.index(old.node_id) if old is not None else None
            if place is not None:
                before[newer] = place
        found: dict[api.TaskId, int] = {}
        left = list(places)
        for codes in (range(len(table)), *(table.domain(key)[0].tolist() for key in reversed(group.preferences))):
            by_code: dict[int, list[int]] = {}
            for place in reversed(left):
                by_code.setdefault(codes[place], []).append(place)
            for name, place in before.items():
                if name not in found and by_code.get(codes[place]):
                    found[name] = by_code[codes[place]].pop()
            left = sorted(place for same in by_code.values() for place in same)
        rest = iter(left)
        return np.array([found[task.id] if task.id in found else next(rest) for task in tasks], np.int64)

    def _move(self, task: api.Task) -> None:
        """Place the new task of a move on its target node, or drop the move."""
        service, labels = self._snapshot.service(task.service_id), task.annotations.labels
        group = self._view.register_group(to_group(f"move:{task.id}", task, service, 1))
        to = api.NodeId(labels[MOVE_TO])
        place = self._view.nodes.index(to)
        fields = {
            "task": labels.get(MOVE_FROM, ""),
            "new_task": task.id,
            "to": to,
            "reason": labels.get(MOVE_REASON, ""),
        }
        if place is not None and self._view.takes_move(group, place, goes_ahead=MOVE_AHEAD in labels):
            placement = Placement(group.id, np.array([place], np.int64), np.array([1], np.int64))
            batch = TaskBatch(group.id, (task,), (task.id,))
            self._assign_all(group, placement, batch, placement.nodes, self._assigned, None)
            self.records.append(Record("move-placed", {"service": group.service_name, **fields}))
            return
        if place is not None and self._awaits_room(task, to):
            self.retry_after = min(self.retry_after or RELEASE_INTERVAL, RELEASE_INTERVAL)
            return
        why = "the node is gone" if place is None else str(_refusal_reason(self._view.refusals(group), place))
        status = replace(task.status, timestamp=self._now, err=f"move dropped: {why}")
        self.actions.append((api.Update(replace(task, desired_state=api.TaskState.REMOVE, status=status)),))
        self.records.append(Record("move-dropped", {"service": group.service_name, **fields, "why": why}))

    def _awaits_room(self, new: api.Task, to: api.NodeId) -> bool:
        """Return whether the new task of a move waits for others to leave its target; see `Move.releases`."""
        if MOVE_RELEASES not in new.annotations.labels:
            return False
        old = self._snapshot.task(api.TaskId(new.annotations.labels[MOVE_FROM]))
        # With a short history, the old task is removed once it has stopped.
        since = (new.meta.created_at if old is None else old.meta.updated_at) or api.Instant(0)
        if (old is not None and occupies_node(old)) or self._now < api.after(since, RELEASE_TIMEOUT):
            return True
        leaving = self._view.replaced_tasks
        return any(
            occupies_node(task) and (task.id in leaving or not is_active(task)) for task in self._snapshot.tasks_on(to)
        )

    def _to_group(self, batch: TaskBatch, pending_tasks: PendingTasks) -> Group | None:
        """Return the group of the batch. If its service is gone, remove its tasks from the queue and return None."""
        first = batch.tasks[0]
        service = self._snapshot.service(first.service_id) if first.service_id else None
        if first.service_id and service is None:
            for task in batch.tasks:
                pending_tasks.remove(task.id)
            return None
        group = to_group(batch.id, first, service, len(batch.tasks))
        return self._view.register_group(replace(group, max_replicas=1) if batch.is_apart else group)

    def _assign_all(
        self,
        group: Group,
        placement: Placement,
        batch: TaskBatch,
        places: Ints,
        status: api.TaskStatus,
        strategy: Strategy | None,
        proof: Proof | None = None,
        *,
        recorded: bool = True,
    ) -> None:
        """Assign each task of `batch` to the node at its place, and continue on the branch after the placement.

        `recorded`: store the reasons in the decision history.
        """
        tasks, names = batch.tasks, batch.names
        if self._history is not None:
            record = self._view.note_for(placement) if recorded else None
            if recorded and (record is None or record.strategy != _strategy_name(strategy)):
                offered = group if strategy is None else self._view.to_offered(group)
                record = record_placement(self._view, offered, placement, self._host, strategy)
            self._history.add(record if record is None or proof is None else record.with_proof(proof), names)
        devices: DeviceChoice = self._view.table.choose_devices(group, placement) if group.reservation.devices else {}
        self._view = self._view.after(placement)
        nodes = self._node_ids[places].tolist()
        for name in names if self._leaving else ():
            self._leaving.pop(name, None)
        if missing := self._host.find_missing_rules(group):
            tasks = tuple(_with_label(task, UNCHECKED, ",".join(missing)) for task in tasks)
            self.records.append(
                Record("placed-without-rule", {"service": group.service_name, "plugins": missing, "tasks": len(tasks)})
            )
        for task, node in zip(tasks, nodes, strict=True) if self._displaced else ():
            if task.id in self._displaced and node != self._displaced[task.id]["node"]:
                fields = {"service": group.service_name, "slot": task.slot, "task": task.id, "to": node}
                self.records.append(Record("data-left-behind", fields | self._displaced[task.id]))
        if missing or group.reservation.generic or devices or (group.job and group.service):
            # Devices are listed node by node, so the tasks take the same order.
            order = sorted(range(len(tasks)), key=places.__getitem__) if devices else range(len(tasks))
            for number, at in enumerate(order):
                taken = {family: rows[number] for family, rows in devices.items()}
                self._assign(group, tasks[at], nodes[at], status, taken)
        else:
            self.assignments.append(api.TaskAssignments(tasks, nodes, status))
        if self._host.hooks.observers:
            self._add_decision(group, strategy, placed=tuple(sorted(zip(names, nodes, strict=True))))

    def _assign(
        self,
        group: Group,
        task: api.Task,
        node: api.NodeId,
        status: api.TaskStatus,
        devices: Mapping[str, Sequence[int]],
    ) -> None:
        """Assign one task, with its generic resources and shares of devices."""
        new = replace(
            task,
            node_id=node,
            status=status,
            assigned_generic_resources=(*self._choose_units(group, node), *self._device_shares(group, devices)),
        )
        self.actions.append((api.Update(new),))

    def _choose_units(self, group: Group, node: api.NodeId) -> tuple[api.GenericResource, ...]:
        row = self._columns.rows[node]
        needs = group.reservation.generic
        held = {
            kind: merge_holdings(
                self._columns.generic_claims.get((row, kind), {}), self._assigned_units.get((row, kind), {})
            )
            for kind in needs
        }
        units = choose_units(needs, self._columns.generic_supplies.get(row, {}), held)
        assert units is not None, f"the plan puts a task of {group.id} on node {node}, which has too few units for it"
        for kind, given in held_units(units).items():
            self._assigned_units[row, kind] = merge_holdings(self._assigned_units.get((row, kind), {}), given)
        return tuple(units)

    def _device_shares(self, group: Group, devices: Mapping[str, Sequence[int]]) -> Iterator[api.GenericResource]:
        families = self._view.table.device_families
        for family, rows in devices.items():
            depth = split_device_request(group.reservation.devices[family])[1]
            for row in rows:
                yield api.GenericResource(
                    discrete_resource_spec=api.DiscreteGenericResource(families[family][row], depth)
                )

    def _leave_pending(
        self,
        group: Group,
        tasks: Sequence[api.Task],
        texts: Iterable[str],
        found: tuple[api.Shortage, ...],
        strategy: Strategy | None,
    ) -> None:
        """Leave tasks pending, oldest first, each with its reason. A task that has this reason is not written."""
        if self._history is None and tasks[-1].status.err:
            return  # If the youngest task has a reason, all have one.
        if self._history is not None:
            refused = self._view.refusals(group)
            rows = refused_rows(refused)
            record = DecisionRecord(
                version=self._view.version,
                at=self._now,
                strategy=_strategy_name(strategy),
                group=group.id,
                shortages=found,
                refused=count_refusals(refused, rows),
                misses=nearest_refusals(self._view.table, group, refused, rows),
            )
            self._history.add(LazyDecisionRecord(record), [task.id for task in tasks])
        changed = [
            (task, text)
            for task, text in zip(tasks, texts, strict=False)
            if task.status.err != text and (self._history is not None or not task.status.err)
        ]
        for task, text in changed:
            status = replace(task.status, timestamp=self._now, err=text)
            self.actions.append((api.Update(replace(task, status=status)),))
        if not changed:
            return
        fields = _group_fields(group, strategy)
        fields["tasks"] = len(tasks)
        fields["shortages"] = {shortage.text: shortage.nodes for shortage in found}
        self.records.append(Record("pending", fields))
        if self._host.hooks.observers:
            names = tuple(sorted(task.id for task in tasks))
            self._add_decision(group, strategy, pending=names, shortages=found)

    def _add_record(
        self, name: str, group: Group, strategy: Strategy | None, placement: Placement, pending: int
    ) -> None:
        """Add an event with the number of tasks per node."""
        nodes, counts = placement.nodes, placement.counts
        fields = _group_fields(group, strategy)
        fields["tasks"] = placement.total
        fields["pending"] = pending
        if len(nodes) == 1:
            fields["nodes"] = {self._node_ids.item(nodes.item()): counts.item()}
        else:
            fields["nodes"] = dict(zip(self._node_ids[nodes].tolist(), counts.tolist(), strict=True))
        self.records.append(Record(name, fields))

    def _add_decision(self, group: Group, strategy: Strategy | None, **result: Any) -> None:
        """Add a decision for the observers. `result`: `placed`, or `pending` and `shortages`."""
        self.decisions.append(
            Decision(
                version=self._view.version,
                at=self._now,
                strategy=_strategy_name(strategy),
                group=group.id,
                service=group.service,
                service_name=group.service_name,
                spec_version=group.spec_version,
                **result,
            )
        )


def _with_label(task: api.Task, key: str, value: str) -> api.Task:
    return replace(task, annotations=replace(task.annotations, labels={**task.annotations.labels, key: value}))


def _with_merged_steps(placements: Iterable[Placement], groups: Mapping[str, Group]) -> Iterator[Placement]:
    for group, steps in groupby(placements, key=lambda placement: placement.group):
        yield from merge_steps(list(steps), groups[group])


def _strategy_name(strategy: Strategy | None) -> str:
    """Return the name of the strategy; empty if the tasks were preassigned."""
    return strategy.name if strategy is not None else ""


def _proof_fields(proof: Proof) -> dict[str, Any]:
    return {
        "goal": proof.goal,
        "value": proof.value,
        "bound": proof.bound,
        "gap": proof.gap,
        "start": proof.start,
        "outcome": proof.outcome,
        "why": proof.why,
    }


def _group_fields(group: Group, strategy: Strategy | None) -> dict[str, Any]:
    fields = {"strategy": _strategy_name(strategy), "group": group.id, "service": group.service_name}
    return {**fields, "job": group.job} if group.job else fields


def _refusal_reason(refused: Sequence[Refusals], place: int) -> api.Reason:
    """Return why one node refuses the group."""
    alone = [replace(refusal, mask=refusal.mask[place : place + 1]) for refusal in refused]
    found = [shortage for shortage in count_shortages(alone) if shortage.nodes]
    if not found:
        return api.Reason("plugin", "the other tasks of the group take what is left")
    return api.Reason(pending_code(found), "; ".join(shortage.text for shortage in found))
