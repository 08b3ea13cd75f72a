"""Decides what happens to tasks that a step left without a node. It only returns outcomes; the round applies them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.api.defaults import is_one_shot
from swarmlab.plugin import Group, Placement, Refusals
from swarmlab.scheduling.facts.data_nodes import describe_unready, find_longest_wait
from swarmlab.scheduling.facts.pending_causes import DATA, DATA_BLOCKED, PREDECESSOR, VOLUME_TAKEN
from swarmlab.scheduling.facts.task_states import EXCLUDED, created_at, is_updating
from swarmlab.scheduling.moves import MOVE_RELEASES, is_stop_first, predecessor_of
from swarmlab.scheduling.scheduler.columns.demand import is_active, list_stopping, occupies_node
from swarmlab.scheduling.scheduler.pending import awaited_tasks
from swarmlab.scheduling.scheduler.rounds.claims import REPLACING, Claim, is_large_enough, to_held_group
from swarmlab.scheduling.scheduler.rounds.excluded_nodes import find_excluded, is_skipped_by_update
from swarmlab.scheduling.scheduler.rounds.gangs import GANG, job_shortage
from swarmlab.scheduling.scheduler.rounds.placer import UnplacedTasks
from swarmlab.scheduling.scheduler.rounds.round_changes import StaysPending
from swarmlab.scheduling.scheduler.rounds.steps import DataReturn, RoundStep, Stage
from swarmlab.scheduling.scheduler.rules.filters import (
    CONSTRAINTS,
    DRIVER,
    MAX_REPLICAS,
    NETWORK,
    count_shortages,
    pending_reason,
    refusal_reason,
    refusal_texts,
)
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: How long a move whose old task has already stopped waits for another move to begin freeing its target node.
RELEASE_TIMEOUT = api.Duration(30 * api.SECOND)


class TriesLater(NamedTuple):
    """Outcome: run another round at the time `at`, or after a short delay if `at` is None."""

    at: api.Instant | None


class StopsWaiting(NamedTuple):
    """Outcome: the task stops waiting for its preselected node. A move is dropped, or a replica abandons its data."""

    task: api.Task
    why: str


class MissedUpdate(NamedTuple):
    """Outcome: stop a global service's new task that an update skipped, now that its node is no longer excluded.

    The orchestrator then updates the slot again, as a late slot of the update.
    """

    task: api.Task


class NeedsStop(NamedTuple):
    """Outcome: a stop-first successor fits nowhere while `old`, the task that it replaces, runs.

    `place` is the index of the only node that the successor may use; None if it may use any.
    """

    old: api.Task
    group: Group
    place: int | None


#: What happens to an unplaced task. A `DataReturn` is retried in `Stage.JOINT`.
RefusalOutcome = StaysPending | Claim | DataReturn | TriesLater | StopsWaiting | MissedUpdate | NeedsStop


class RefusalRules(NamedTuple):
    """Decides what happens to the tasks that a step could not place.

    `view` is the cluster after the step. `closed` is the cluster before the step, with all reservations counted.
    """

    step: RoundStep
    view: SchedulerView
    closed: SchedulerView
    predecessors: Mapping[api.TaskId, api.Task]
    #: {task that cannot return to the node with its data: (that node, the reason)}
    displaced: Mapping[api.TaskId, tuple[api.NodeId, str]]

    def judge(self, unplaced: UnplacedTasks) -> Iterator[RefusalOutcome]:
        """Yield the outcomes for unplaced tasks, such as staying pending, reserving capacity or dropping a move."""
        group, first, bound = unplaced.group, unplaced.batch.tasks[0], self.step.returns.get(unplaced.batch.names[0])
        if bound and self.step.stage is Stage.DATA:
            yield from self._judge_return(group, bound)
        elif bound and bound.reason:
            yield _waits_for_data(bound.to_batch().to_group(self.view.snapshot), first, bound.reason)
        elif unplaced.shortage and unplaced.shortage.filter == DATA:
            yield _waits_for_data(
                group, first, f"it waits for a node without the {unplaced.shortage.text}", VOLUME_TAKEN
            )
        elif self.step.stage is Stage.MOVES:
            yield self._judge_move(group, first)
        elif self.step.nodes:
            yield from self._judge_preassigned(group, unplaced.batch.tasks)
        else:
            yield from self._judge_plan(unplaced)

    def _judge_plan(self, unplaced: UnplacedTasks) -> Iterator[RefusalOutcome]:
        (group, batch, strategy, shortage), view = unplaced, self.view
        shortages = count_shortages(view.refusals(group))
        if shortage is None and group.job and 0 < (room := view.total_room(group)) < group.count:
            shortage = job_shortage(group.job, room, group.count)
        code: api.PendingCode | None = GANG if shortage else None
        if shortage is None and strategy and view.capacity(group).any():
            shortage, code = api.Shortage(strategy.name, f"strategy {strategy.name} held it back", 0), "strategy"
        shortages = (shortage, *shortages) if shortage else shortages
        yield StaysPending(group, batch.tasks, [pending_reason(shortages, code)], shortages, strategy)
        if self.step.stage in REPLACING and not view.capacity(group).any():
            yield from (stop for task in batch.tasks for stop in self._find_stop(task, group, None))

    def _judge_preassigned(self, group: Group, tasks: Sequence[api.Task]) -> Iterator[RefusalOutcome]:
        view = self.view
        # Skip tasks whose node was removed: they are soon removed, too.
        placed = [(task, at) for task in tasks if (at := view.nodes.index(task.node_id)) is not None]
        refusals, excluded = view.refusals(group), find_excluded(group, placed, view) if group.service else {}
        by_cause: dict[str, list[tuple[api.Task, api.Reason]]] = {}
        for task, place in placed:
            cause = EXCLUDED if task.id in excluded else ""
            if not cause and is_skipped_by_update(task, view):
                yield MissedUpdate(task)
                continue
            by_cause.setdefault(cause, []).append(
                (task, excluded[task.id] if cause else refusal_reason(refusals, place))
            )
            if not cause:
                yield from self._find_stop(task, group, place)
        for cause, pairs in by_cause.items():
            waiting, reasons = zip(*pairs, strict=True)
            yield StaysPending(group, waiting, reasons, count_shortages(refusals), cause=cause)

    def _judge_move(self, group: Group, new: api.Task) -> RefusalOutcome:
        view, to = self.view, self.step.nodes[new.id]
        if (place := view.nodes.index(to)) is None:
            return StopsWaiting(new, "the node is gone")
        if MOVE_RELEASES in new.annotations.labels:  # Other tasks must leave the target first; see `Move.releases`.
            old = view.snapshot.task(predecessor_of(new))  # None if a short task history has already dropped it.
            since = (new.meta.created_at if old is None else old.meta.updated_at) or api.Instant(0)
            present = filter(occupies_node, view.snapshot.tasks_on(to))
            is_freed = any(task.id in view.replaced_tasks or not is_active(task) for task in present)
            if is_freed or (old is not None and occupies_node(old)) or view.now < api.after(since, RELEASE_TIMEOUT):
                return TriesLater(None)
        return StopsWaiting(new, str(refusal_reason(view.refusals(group), place)))

    def _judge_return(self, group: Group, bound: DataReturn) -> Iterator[RefusalOutcome]:
        view, task, home, old = self.view, bound.task, bound.home, self.predecessors.get(bound.task.id)
        node, place = view.snapshot.node(home.node), view.nodes.index(home.node)
        if node is None or place is None:
            yield StopsWaiting(task, "its data was given up")
            return
        refusals = [each for each in view.refusals(group) if each.mask[place]]
        will_take = awaited_tasks.will_take(self.closed, group, place)
        texts = "; ".join(refusal_texts(group, view.table, refusals, place).values())
        state = f"is {unready}" if (unready := describe_unready(node)) else f"refuses it ({texts})"
        text = f"it waits for its {home.text} on {api.node_name(node)}, which {state}"
        longest, is_there = None, old is None or old.node_id == home.node
        # If an operator has redirected the replica to this node, its old task runs on until this node accepts it.
        if refusals and (is_there or home.is_optional):
            if old and is_there and not (is_stop_first(task) or will_take) and _takes_after(view, group, old, place):
                yield _waits_for_data(group, task, "it waits for the place of the task that it replaces", PREDECESSOR)
                return
            longest = find_longest_wait(group.labels, home, node, is_excluded=self._is_excluded(bound, refusals))
            if longest is not None and view.now < (end := api.after(created_at(task), longest)):
                yield TriesLater(end)
                text += f", for at most {api.format_duration(longest)}"
            elif longest is not None and not will_take:
                yield StopsWaiting(task, str(refusal_reason(refusals, place)))
                return
        if all(each.kind == "partner" for each in refusals) and (bound.needs_gang or old is None):
            yield bound._replace(reason=text if refusals else "")
            yield Claim(task, to_held_group(view, group), place, "joint")
            return
        is_blocked = longest is None and not will_take and _needs_operator(view, task, node, refusals)
        yield _waits_for_data(group, task, text, DATA_BLOCKED if is_blocked else DATA)
        yield from self._find_stop(task, group, place)
        if old is None and is_large_enough(view, place, [task]) and all(each.kind != "node" for each in refusals):
            # The node may accept the replica later, so reserve the capacity that other tasks free there.
            yield Claim(task, to_held_group(view, group), place, "held", is_borrowable=not will_take)

    def _is_excluded(self, bound: DataReturn, refusals: Sequence[Refusals]) -> bool:
        """Return whether the service's constraints or per-node replica limit rule out the node with the task's data."""
        filters = {each.plugin for each in refusals}
        if CONSTRAINTS in filters or MAX_REPLICAS not in filters:
            return CONSTRAINTS in filters
        # Only one replica leaves a node in each round, so that as many stay as the limit allows.
        others = (task for task in self.view.snapshot.tasks_of(bound.task.service_id) if task.id != bound.task.id)
        return not any(self.displaced[task.id][0] == bound.home.node for task in others if task.id in self.displaced)

    def _find_stop(self, task: api.Task, group: Group, place: int | None) -> Iterator[NeedsStop]:
        if task.id in self.predecessors and is_stop_first(task):
            yield NeedsStop(self.predecessors[task.id], group, place)


def find_tasks_to_stop(view: SchedulerView, blocked: Sequence[NeedsStop]) -> list[api.Task]:
    """Return the old tasks to stop early, chosen so that all their stop-first successors fit afterwards.

    This resolves successors that need the old task's devices, or that swap nodes with each other.
    """
    while blocked:
        branch, fitting = view.without_tasks(each.old.id for each in blocked), []
        for each in blocked:
            room = branch.capacity(branch.register_group(each.group))
            place = int(room.argmax()) if each.place is None else each.place
            if room[place] > 0:
                branch = branch.after(Placement(each.group.id, np.array([place]), np.ones(1, np.int64)))
                fitting.append(each)
        if len(fitting) == len(blocked):
            break
        blocked = fitting
    return [each.old for each in blocked]


def _waits_for_data(group: Group, task: api.Task, text: str, cause: str = DATA) -> StaysPending:
    return StaysPending(group, [task], [api.Reason(DATA, text)], (api.Shortage(DATA, text, 0),), cause=cause)


def _needs_operator(view: SchedulerView, task: api.Task, node: api.Node, refusals: Sequence[Refusals]) -> bool:
    """Return whether the node will refuse the task until somebody changes the node or a service."""
    is_unsuitable = any(each.kind == "node" and each.plugin not in (DRIVER, NETWORK) for each in refusals)
    if is_unsuitable or node.spec.availability is not api.Availability.ACTIVE:
        return True
    if not any(each.kind in ("room", "apart") or each.plugin == MAX_REPLICAS for each in refusals):
        return False
    for other in filter(occupies_node, view.snapshot.tasks_on(node.id)):
        service = view.snapshot.service(other.service_id)
        if service is None or not is_active(other):
            return False
        if is_one_shot(other) or (service.id != task.service_id and is_updating(service)):
            return False
    return True


def _takes_after(view: SchedulerView, group: Group, old: api.Task, place: int) -> bool:
    """Return whether the node is feasible for the group once `old` and the node's stopping tasks are gone."""
    gone = [old.id, *list_stopping(view.snapshot.tasks_on(old.node_id))]
    return not any(each.mask[place] for each in view.without_tasks(gone).refusals(group))
