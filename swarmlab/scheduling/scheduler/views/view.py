"""The cluster as strategies and plugins see it, built from columns.

**The problem.** A strategy queries what fits where, tries a placement, and queries again, perhaps thousands of times in
one round. None of that may change the store, and afterwards the strategy's plan has to be checked.

**The idea.** A view never changes. `after` returns a *branch*: a new what-if view whose table shares all unchanged
columns. Refusals, capacities and scores are computed on first use, and cached for each group and branch. `branches`
caches the placements that fit, so checking a plan seldom computes anything.

This module creates the branches. `view_reads` has what a view shows of the store, and `view_rules` where a group fits.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property, partial

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store.persistent_map import PersistentMap
from swarmlab.plugin import (
    Flags,
    Group,
    Ints,
    Limit,
    Move,
    MoveRules,
    Moves,
    NodeTable,
    Placement,
    Plan,
    Refusals,
    Reservation,
    ResolvedTerm,
    Scores,
    ServiceView,
    TaskView,
)
from swarmlab.plugin.decisions import TermScores
from swarmlab.plugin.move_rules import MovableTasks
from swarmlab.plugin.placing import place_on_node
from swarmlab.plugin.views import EqualTargets
from swarmlab.scheduling.facts.task_states import host_ports
from swarmlab.scheduling.scheduler.columns.demand import NodeRoom, occupies_node
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable, with_task_moved
from swarmlab.scheduling.scheduler.rules import affinity
from swarmlab.scheduling.scheduler.views.branches import BranchStep, NoteFunction
from swarmlab.scheduling.scheduler.views.decision_history import LazyDecisionRecord
from swarmlab.scheduling.scheduler.views.object_views import to_reservation
from swarmlab.scheduling.scheduler.views.usage import PlacementChain
from swarmlab.scheduling.scheduler.views.view_reads import NO_MOVES
from swarmlab.scheduling.scheduler.views.view_rules import PlacementRules
from swarmlab.scheduling.scheduler.views.view_state import SharedViewState


class SchedulerView(PlacementRules):
    """An immutable view of the cluster: the stored state, or a what-if branch of it. Each branch has its own caches."""

    def __init__(
        self,
        root: SharedViewState[SchedulerView],
        table: BranchNodeTable | None = None,
        branch: int = 0,
        moved_tasks: PersistentMap[api.TaskId, api.NodeId] = NO_MOVES,
        added: PlacementChain = None,
        last_step: BranchStep[SchedulerView] | None = None,
    ) -> None:
        self._root = root
        self._table = root.table if table is None and last_step is None else table
        if self._table is not None:
            self.table = self.nodes = self._table
        #: The parent branch and the placement that led here. Kept only until this branch's table is computed.
        self._last_step = last_step
        self._moved_tasks = moved_tasks
        #: Number of the branch; the root has 0.
        self.branch = branch
        #: The placements that led to this branch; tracked only if usage is measured.
        self._added = added
        self._group_caches = {}

    @cached_property
    def table(self) -> BranchNodeTable:
        self._table = self._compute_table()
        return self._table

    @cached_property
    def nodes(self) -> NodeTable:
        return self.table

    def with_step(
        self, group: Group, one: Group, refusals: Sequence[Refusals], room: Ints | None = None
    ) -> SchedulerView:
        if one is not group and room is None:
            self._root.singles[group.id] = one
        return _TaskStepView(self, group, refusals, room)

    def after_steps(self, placement: Placement) -> SchedulerView:
        self._root.stepwise.add(placement)
        return self._after_placement(placement, is_checked=True)

    def after_checked(self, placement: Placement) -> SchedulerView:
        """Return the branch after a placement that is known to fit."""
        return self._after_placement(placement, is_checked=True)

    def is_stepwise(self, placement: Placement) -> bool:
        return placement in self._root.stepwise

    @cached_property
    def move_rules(self) -> MoveRules:  # type: ignore[override]
        return self._root.move_rules

    def set_move_rules(
        self, rules: MoveRules, find_targets: Callable[[SchedulerView, TaskView], EqualTargets] | None = None
    ) -> None:
        """Set the move rules, and the function that finds feasible move targets, for this view and later branches."""
        self.move_rules = self._root.move_rules = rules
        self._root.find_targets = find_targets
        self._root.needs_all_rules = not self._root.host.caller.strict

    def _check_tasks(self, service: ServiceView) -> MovableTasks:
        check = partial(super()._check_tasks, service)
        return check() if self._moved_tasks else self.move_rules._recall_movable(service, check)

    def _find_equal_targets(self, task: TaskView) -> EqualTargets:
        find = self._root.find_targets
        return super()._find_equal_targets(task) if find is None else find(self, task)

    @contextmanager
    def refusing(
        self, refusals: list[Refusals], by_group: Mapping[str, list[Refusals]] | None = None
    ) -> Iterator[SchedulerView]:
        """Yield a new branch on which the nodes in `refusals` take no task.

        `by_group` replaces these refusals for single groups. The branch and its descendants are not valid after the
        context.
        """
        root = self._root
        before = root.closed_nodes, root.has_filters
        outer = root.closed_nodes
        own = by_group or {}
        self.close_nodes(lambda group: [*(outer(group) if outer else ()), *own.get(group.id, refusals)])
        try:
            yield self.without_tasks(())
        finally:
            root.closed_nodes, root.has_filters = before

    def total_room(self, group: Group) -> int:
        """Return how many tasks of the group fit on all nodes together.

        If each pod changes where the next may go, they are placed one by one, and more may fit than `capacity` sums to.
        """
        room = int(self.capacity(group).sum())
        if not (0 < room < group.count and self.rules(group).is_stepwise(self.table)):
            return room
        view, one, placed = self, self._to_single(group), 0
        while placed < group.count and (allowed := view.capacity(one)).any():
            node = allowed.argmax()
            view, placed = view.after(Placement(one.id, np.array([node]), np.ones(1, np.int64))), placed + 1
        return max(room, placed)

    def observing(self, note: NoteFunction[SchedulerView]) -> AbstractContextManager[None]:
        """Within the context, call `note(branch before, placement)` to record placements on any branch of this view."""
        return self._root.branches.observing(note)

    def note_for(self, placement: Placement) -> LazyDecisionRecord | None:
        """Return and remove the decision record of this placement object on this branch; None if there is none."""
        branches = self._root.branches
        number = branches.find(self.branch, placement)
        return branches.notes.pop(number) if branches.notes is not None and number is not None else None

    def after(self, change: Plan | Placement | Moves | Move) -> SchedulerView:
        if isinstance(change, Placement):
            return self._after_placement(change)
        if isinstance(change, Plan):
            view = self
            for placement in change.placements:
                view = view._after_placement(placement)
            return view
        table, targets = self.table, {}
        for move in (change,) if isinstance(change, Move) else change.moves:
            table = self._with_move(table, move.task, move.to)
            targets[move.task] = table.ids[table.index(move.to) or 0]
        moved_tasks = self._moved_tasks.with_changes(targets)
        return SchedulerView(self._root, table, self._root.branches.new_branch(), moved_tasks, self._added)

    def why_infeasible(self, plan: Plan) -> str | None:
        branch: int | None = self.branch
        for number, placement in enumerate(plan.placements):
            if branch is not None:
                branch = self._root.branches.find(branch, placement)
            if branch is None:
                return self._find_misfit(plan, number)
        return None

    def why_overbooked(self, plan: Plan) -> str | None:
        self._root.skips_filters = True
        try:
            # A new branch, so that no cache keeps these unfiltered capacities.
            return self.without_tasks(())._find_misfit(plan, 0)
        finally:
            self._root.skips_filters = False

    def still_fits(self, plan: Plan) -> bool:
        """Return whether a plan from another branch is feasible on this branch.

        If it fails as a whole, it is tried task by task, since a plugin's filter may admit more nodes after each task.
        """
        if not self.why_infeasible(plan):
            return True
        if not self._root.host.hooks.filters or self.why_overbooked(plan):
            return False
        view = self
        for placement in plan.placements:
            group, left = self._root.groups[placement.group], placement.nodes.repeat(placement.counts).tolist()
            while left:
                allowed = view.node_capacity(replace(group, count=len(left)))[left] > 0
                if not allowed.any():
                    return False
                view = view.after(place_on_node(group, left.pop(allowed.argmax())))
        return True

    def _find_misfit(self, plan: Plan, start: int) -> str | None:
        """Return why `plan` is infeasible, or None if it fits. The placements before index `start` are known to fit."""
        view = self.after(Plan(plan.placements[:start])) if start else self
        for placement in plan.placements[start:]:
            group = self._root.groups[placement.group]
            if group.id in self._root.singles and placement.total == 1:
                # The default-spread filter is only a preference, so a plan that ignores it is still valid.
                group = self.rules(group).without_last_refusals(self._root.singles[group.id])
            room = view.capacity(group)
            # `capacity` splits a domain's limit among its nodes. A node may exceed its share if no rule is violated.
            at = None if _fits(placement, room) else view._overfull_node(group, placement)
            if at is not None:
                where = int(np.flatnonzero(placement.nodes == at)[0])
                node = self.table.ids[at]
                return (
                    f"{int(placement.counts[where])} tasks of the group {placement.group} on node {node}, "
                    f"which can take {int(room[at])}"
                )
            lacking = view.table.device_problem(group, placement) if placement.devices else ""
            if lacking:
                return lacking
            if placement is not plan.placements[-1]:
                view = view._after_placement(placement)
        return None

    def _overfull_node(self, group: Group, placement: Placement) -> int | None:
        """Return the index of a node on which the whole placement exceeds a capacity or rule; None if it fits."""
        group = self.rules(group).without_last_refusals(group)
        counts = np.zeros(len(self.table), np.int64)
        counts[placement.nodes] = placement.counts
        over = counts > self._limit_by_rules(self.node_capacity(group), group)
        for places, room in self.domain_limits(group):
            over |= (counts > 0) & (np.bincount(places, counts, len(room)) > room)[places]
        if over.any():
            return int(over.argmax())
        return affinity.find_broken_node(counts, group, self.binding_terms(group), self.table)

    def _after_placement(self, placement: Placement, *, is_checked: bool = False) -> SchedulerView:
        root = self._root
        branches = root.branches
        number = branches.find(self.branch, placement)
        added = (self._added, root.groups[placement.group], placement) if root.has_usage else None
        if number is not None:
            # This placement was already tried on this branch. Compute the table only if it is read.
            latest = branches.notes.view(number) if branches.notes is not None else None
            return latest or SchedulerView(root, None, number, self._moved_tasks, added, BranchStep(self, placement))
        number = (
            branches.add(self.branch, placement)
            if is_checked
            else self._number_after(root.groups[placement.group], placement)
        )
        if is_checked and branches.notes is None:  # Stay lazy: nothing reads the table after a round's last placement.
            return SchedulerView(root, None, number, self._moved_tasks, added, BranchStep(self, placement))
        view = SchedulerView(root, self._table_after(placement, self.table), number, self._moved_tasks, added)
        if branches.notes is not None:
            branches.notes.on_step(BranchStep(self, placement), view)
        return view

    def _number_after(self, group: Group, placement: Placement) -> int:
        """Return a number for the branch after the placement. If cached capacities show that it fits, record that."""
        cached = self._group_caches.get(group.id)
        if (
            cached is None
            or (cached.group is not group and cached.group is not self._root.singles.get(group.id))
            or cached.capacity is None
            or not _fits(placement, cached.capacity)
        ):
            return self._root.branches.new_branch()
        if placement.devices and self.table.device_problem(group, placement):
            return self._root.branches.new_branch()
        return self._root.branches.add(self.branch, placement)

    def _table_after(self, placement: Placement, table: BranchNodeTable) -> BranchNodeTable:
        group = self._root.groups[placement.group]
        return table.with_tasks(group, placement.nodes, placement.counts, placement.devices)

    def _compute_table(self) -> BranchNodeTable:
        """Compute this branch's table by applying the later placements to the nearest ancestor that has a table."""
        view, placements = self, []
        while view._table is None:
            assert view._last_step is not None, "a branch without a table has a step that leads to it"
            placements.append(view._last_step.placement)
            view = view._last_step.before
        table = view._table
        for placement in reversed(placements):
            table = self._table_after(placement, table)
        self._last_step = None
        return table

    def is_on_node(self, task: api.Task) -> bool:
        """Return whether a stored task holds resources on a node that still exists."""
        return occupies_node(task) and task.node_id in self._root.base.node_rows.index

    def without_tasks(self, tasks: Iterable[api.TaskId], service: str = "") -> SchedulerView:
        """Return the branch without these tasks. Raises NotFound if a task has no node.

        The tasks of `service` are removed in bulk, which is faster. With no tasks, the result is a fresh branch.
        """
        table, stored, places = self.table, self.snapshot.task, self._root.base.node_rows.index
        released: list[tuple[api.TaskId, int, Reservation]] = []
        for name in tasks:
            task = stored(name)
            if task and task.service_id == service and not self._moved_tasks and self.is_on_node(task):
                reservation = to_reservation(task.spec.resources)
                if not (table.has_devices(reservation) or host_ports(task.endpoint) or name in table.base.common_rooms):
                    released.append((name, places[task.node_id], reservation))
                    continue
            table = self._with_move(table, name, None)
        table = table.with_released(released, api.ServiceId(service)) if released else table
        return SchedulerView(self._root, table, self._root.branches.new_branch(), self._moved_tasks, self._added)

    def with_rooms(self, rooms: Sequence[NodeRoom], sign: int) -> SchedulerView:
        """Return the branch in which the CPU, memory and ports of `rooms` are freed (`sign` 1) or taken again (-1)."""
        if not rooms:
            return self
        table = self.table
        for room in rooms:
            table = table.with_room(room, sign)
        return SchedulerView(self._root, table, self._root.branches.new_branch(), self._moved_tasks, self._added)

    def with_full_nodes(self, nodes: Flags) -> SchedulerView:
        table = self.table.with_full_nodes(nodes)
        return SchedulerView(self._root, table, self._root.branches.new_branch(), self._moved_tasks, self._added)

    def with_replaced(self, task_id: api.TaskId) -> SchedulerView:
        """Return the branch in which this task is being replaced: it keeps its resources, but is no longer counted.

        Kubernetes rules must hold both with and without the task.
        """
        task = self.snapshot.task(task_id)
        place = self.table.index(self.node_of(task)) if task is not None else None
        if task is None or place is None:
            raise api.NotFound(f"task {task_id} is on no node")
        table = self.table.with_replaced(self.group_of(task.service_id), place)
        return SchedulerView(self._root, table, self._root.branches.new_branch(), self._moved_tasks, self._added)

    def _with_move(self, table: BranchNodeTable, task_id: api.TaskId, to: api.NodeId | None) -> BranchNodeTable:
        task = self.snapshot.task(task_id)
        if task is None or not occupies_node(task):
            raise api.NotFound(f"task {task_id} is on no node")
        return with_task_moved(table, task, self.snapshot.service(task.service_id), self.node_of(task), to)


class _TaskStepView(SchedulerView):
    """A view for placing the next task of a group. It reuses the whole group's scores, limits and affinity terms.

    The filter results are passed in, so no plugin hook is called again for the group.
    """

    _is_step = True

    def __init__(self, before: SchedulerView, group: Group, refusals: Sequence[Refusals], room: Ints | None) -> None:
        root = before._root
        super().__init__(root, before.table, root.branches.new_branch(), before._moved_tasks, before._added)
        self._before, self._group, self._filtered, self._room = before, group, refusals, room

    def _compute_capacity(self, group: Group) -> Ints:
        found = super()._compute_capacity(group)
        return found if self._room is None else np.minimum(found, self._room)

    def _to_whole(self, group: Group) -> Group:
        return self._group if group.id == self._group.id else group

    def read_filters(self, group: Group) -> Sequence[Refusals]:
        return self._filtered if group.id == self._group.id else super().read_filters(group)

    def limits(self, group: Group) -> tuple[Limit, ...]:
        return self._before.limits(self._to_whole(group))

    def score_parts(self, group: Group) -> tuple[Scores, ...]:
        return self._before.score_parts(self._to_whole(group))

    def list_term_scores(self, group: Group) -> Sequence[TermScores]:
        return self._before.list_term_scores(self._to_whole(group))

    def binding_terms(self, group: Group) -> tuple[ResolvedTerm, ...]:
        return self._before.binding_terms(self._to_whole(group))


def _fits(placement: Placement, room: Ints) -> bool:
    """Return whether each node of the placement has the capacity `room` for its tasks."""
    nodes, counts = placement.nodes, placement.counts
    if len(nodes) == 1:
        return bool(counts.item() <= room.item(nodes.item()))
    return bool((counts <= room[nodes]).all())
