"""Assigns the tasks of a step: checks their given nodes, or calls the strategies.

`plan` is the usual path. It excludes the nodes that volumes rule out, places the tasks that running tasks need for
their affinity, and then places the rest. Each placement goes through `_call_strategies`, which calls the plugin host
and records the chosen nodes.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, partial
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Ints, Placement, Refusals, Strategy, read_only
from swarmlab.plugin_host.calls.round_pause import RoundPause
from swarmlab.plugin_host.host import Host, StrategyPlan
from swarmlab.scheduling.facts.pending_causes import DATA
from swarmlab.scheduling.facts.task_states import is_failover
from swarmlab.scheduling.moves import MOVE_AHEAD
from swarmlab.scheduling.scheduler.pending.awaited_tasks import find_awaited
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch
from swarmlab.scheduling.scheduler.rounds.deferrals import Deferral, DeferredGroup, DeferredStep, RecordedDeferrals
from swarmlab.scheduling.scheduler.rounds.excluded_nodes import is_skipped_by_update
from swarmlab.scheduling.scheduler.rounds.gangs import GangPlan, plan_with_gangs
from swarmlab.scheduling.scheduler.rounds.rollouts import find_full_nodes, join_plans, list_outgoing, without_load
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.rounds.steps import RoundStep, Stage
from swarmlab.scheduling.scheduler.rounds.volume_offers import ApartBatch, offer_by_volumes, refuses_sharing
from swarmlab.scheduling.scheduler.views.decision_history import MAX_RECORDS, LazyDecisionRecord, record_placement
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class UnplacedTasks(NamedTuple):
    """Tasks of a group that a step has left without a node."""

    group: Group
    batch: TaskBatch
    strategy: Strategy | None = None
    #: Set if the tasks were left out of the plan because of their gang, their job or a volume.
    shortage: api.Shortage | None = None


class StepPlacer:
    """Places the steps of one round. `check` and `plan` return the tasks that got no node.

    Args:
        changes: Collects the assignments. Its `view` always includes the assignments so far.
        host: Calls the strategies.
        recorded: In a replay, the tasks that the recorded round postponed.
    """

    def __init__(self, changes: RoundChanges, host: Host, recorded: Collection[Deferral]) -> None:
        self._changes, self._host, self._snapshot = changes, host, changes.view.snapshot
        self._recorded = RecordedDeferrals(recorded) if recorded else None
        #: The tasks that are postponed to a later round.
        self.deferred: list[Deferral] = []
        #: Requested delays until the next round, which retries postponed tasks.
        self.delays: list[api.Duration] = []
        deadlines = host.caller.deadlines
        #: The time limit of a live round.
        self.pause = RoundPause(deadlines.now) if deadlines is not None and host.real_time else None
        #: The strategies that plan in the background.
        self._searching: set[Strategy] = set()
        #: Whether to postpone all later steps, so that they take no capacity from a step that awaits a search or retry.
        self._holds_later_steps = False

    def admit(self, step: RoundStep) -> bool:
        """Return whether to run the step in this round. If not, it is postponed."""
        if not step.batches:
            return True
        first, waits = step.batches[0], self._holds_later_steps
        if self.pause is not None and step.stage is Stage.IN_PLACE:
            waits |= self.pause.stops(first.to_group(self._snapshot))
        if waits:
            self.deferred.append(DeferredStep(first.id))
            return False
        return self._recorded is None or not self._recorded.has_step(first.id)

    # --- tasks whose nodes are given

    def check(self, step: RoundStep) -> list[UnplacedTasks]:
        """Assign each task of the step to its preselected node, if it is feasible there. Return the other tasks."""
        [batch], view = step.batches, self._changes.view
        group = view.register_group(batch.to_group(self._snapshot))
        find_room = cache(partial(self._find_room, group, step.nodes.values()))
        places: dict[api.TaskId, int] = {}
        taken = Counter[int]()
        for task in batch.tasks:
            place = view.nodes.index(step.nodes[task.id])
            if place is None or is_skipped_by_update(task, view):
                continue
            if step.stage is Stage.DATA:
                fits = not (step.returns[task.id].needs_gang or any(each.mask[place] for each in view.refusals(group)))
            elif step.stage is Stage.MOVES:
                fits = view.takes_move(group, place, goes_ahead=MOVE_AHEAD in task.annotations.labels)
            else:
                fits = find_room()[place] > taken[place] and (not group.job or view.needs_filters(group))
            if fits:
                places[task.id] = place
                taken[place] += 1
        if places:
            self._changes.assign_given(group, batch, places)
        return [UnplacedTasks(group, batch.without(places))] if len(places) < len(batch.tasks) else []

    def _find_room(self, group: Group, nodes: Iterable[api.NodeId]) -> Ints:
        """Return the group's capacity on each node, with the allowance of each domain split only among `nodes`.

        For example, if a zone allows one task and the task is meant for the zone's third node, the allowance must not
        go to the first node.
        """
        view = self._changes.view
        if group.count == 1 or not view.has_counting_rules(group.service):
            return view.capacity(group)
        others = Refusals(read_only(~view.table.base.to_flags(nodes)), "no task is meant for it")
        with view.refusing([others]) as branch:
            return branch.capacity(group)

    # --- tasks whose nodes a strategy chooses

    def plan(self, step: RoundStep) -> list[UnplacedTasks]:
        """Have the strategies place the step's tasks, and return the unplaced ones.

        Replicas that mount the same volume get separate nodes, as long as there are enough nodes.
        """
        batches, closed, apart = offer_by_volumes(step, self._changes.view)
        if self._changes.view.dependents:
            batches = self._place_awaited(batches, closed)
        if not closed:
            return self._call_strategies(step.stage, batches)
        with self._changes.refusing([], closed):
            left = self._call_strategies(step.stage, batches)
            if any(each.batch.is_apart for each in left):
                return self._place_surplus(step.stage, left, apart)
            return left

    def _place_awaited(self, batches: list[TaskBatch], closed: Mapping[str, list[Refusals]]) -> list[TaskBatch]:
        """First place the tasks that running tasks need for their hard affinity. Return the batches that remain."""
        changes = self._changes
        with changes.view.refusing([], closed) as view:
            awaited, preceding = find_awaited(batches, view)
        first: list[TaskBatch] = []
        refusals: dict[str, list[Refusals]] = {}
        done: set[api.TaskId] = set()
        for batch, task, elsewhere in awaited:
            if elsewhere:
                single = TaskBatch(f"{batch.id}/awaited/{task.id}", (task,), (task.id,), batch.is_apart)
                first.append(single)
                refusals[single.id] = [*closed.get(batch.id, ()), *elsewhere]
            else:  # The task waits for capacity in its former domain, where the tasks that need it run.
                done.add(task.id)
                self.delays.append(api.SECOND)
        if first:
            taken = {each.task.id for each in awaited}
            for batch in preceding:
                rest = replace(batch.without(taken), id=f"{batch.id}/first")
                first.append(rest)
                refusals[rest.id] = closed.get(batch.id, [])
            earlier = len(changes.placed)
            with changes.refusing([], refusals):
                # These tasks have no reservation, so use a stage that the round's time limit never postpones.
                self._call_strategies(Stage.VACATED, first)
            done.update(name for names, _ in changes.placed[earlier:] for name in names)
        return [batch.without(done) for batch in batches] if done else batches

    def _place_surplus(
        self, stage: Stage, left: list[UnplacedTasks], origins: Mapping[str, ApartBatch]
    ) -> list[UnplacedTasks]:
        """Plan again for the replicas that found no separate node, now allowing them to share a node and its volume."""
        view, displaced = self._changes.view, self._changes.displaced
        final = [each for each in left if not (each.shortage or each.batch.is_apart)]
        again: list[TaskBatch] = []
        sharing: list[TaskBatch] = []
        for group, batch, _, shortage in left:
            if not batch.is_apart:
                if shortage:  # Its gang may fit now that replicas can share nodes.
                    again.append(batch)
                continue
            # With a `shortage`, the whole batch was left out, as when its gang did not fit. Then only the replicas that
            # find no separate node may share one: of 5 replicas on 3 nodes, 2 may. Without a shortage, the batch has
            # only such replicas.
            apart, rest = batch.split(view.total_room(group) if shortage else 0)
            rest = replace(rest, id=origins[batch.id].usual_id, is_apart=False)
            waiting = [TaskBatch.of(rest.id, [task]) for task in rest.tasks if task.id in displaced]
            if waiting and refuses_sharing(usual := rest.to_group(self._snapshot), rest.tasks[0], view):
                why = api.Shortage(DATA, origins[batch.id].reason, 0)
                final += [UnplacedTasks(usual, one, None, why) for one in waiting]
                rest = rest.without(displaced)
            again.append(apart)
            sharing.append(rest)
        return final + self._call_strategies(stage, [*again, *sharing])

    def _call_strategies(self, stage: Stage, batches: Sequence[TaskBatch]) -> list[UnplacedTasks]:
        """Have the host plan the batches, the highest priority first, and assign their tasks."""
        changes = self._changes
        if self._recorded is not None:
            batches = [self._recorded.select_decided(batch) for batch in batches]
        # {group id: its tasks without a node}. Each assignment removes tasks.
        left = {batch.id: batch for batch in batches if batch.tasks}
        groups = {name: changes.view.register_group(batch.to_group(self._snapshot)) for name, batch in left.items()}
        requested = sorted(groups.values(), key=lambda group: -group.priority)
        if changes.view.real_time and stage in (Stage.EVICTED, Stage.NEW):
            requested = self._search(requested)
        if not requested:
            return []

        pause = self._prepare_pause(stage, left)
        planned = self._plan_and_assign(requested, groups, left, pause)
        self._holds_later_steps |= planned.is_cut
        if pause is not None:
            if stage is Stage.IN_PLACE and not left[requested[0].id].tasks:
                pause.on_placement()
            self._defer_stopped(pause, groups, left)
        return [
            UnplacedTasks(group, left[group.id], part.strategy, planned.waiting.get(group.id))
            for part in planned.parts
            for group in part.groups
            if left[group.id].tasks
        ]

    def _plan_and_assign(
        self,
        requested: Sequence[Group],
        groups: Mapping[str, Group],
        left: dict[str, TaskBatch],
        pause: RoundPause | None,
    ) -> GangPlan:
        """Plan the groups, assign the placed tasks and remove them from `left`. Reasons are recorded for `explain`."""
        changes, host = self._changes, self._host
        # Record only the last MAX_RECORDS groups, since the history would evict earlier records.
        recorded = {group.id for group in requested[-MAX_RECORDS:]} if changes.records_reasons else set[str]()

        def record(view: SchedulerView, placement: Placement) -> LazyDecisionRecord | None:
            if placement.group not in recorded:
                return None
            group = view.to_offered(groups[placement.group])
            strategy = host.registry.select(group).strategy
            return host.caller.run_untimed(lambda: record_placement(view, group, placement, host, strategy))

        with changes.view.observing(record):
            assign = partial(changes.assign_plans, groups=groups, left=left, recorded=recorded)
            planned = self._place_in_rollout(requested, pause, assign)
            if planned is None:
                planned = plan_with_gangs(requested, changes.view, host, pause)
                assign(planned.parts)
        return planned

    def _place_in_rollout(
        self, groups: Sequence[Group], pause: RoundPause | None, assign: Callable[[Sequence[StrategyPlan]], None]
    ) -> GangPlan | None:
        """Plan and assign the groups as if the old pods of rollouts were already gone.

        Return None, and assign nothing, if there are no such pods or the plan does not suit the real cluster.
        """
        changes, real = self._changes, self._changes.view
        if not (outgoing := list_outgoing(groups, real, self._host)):
            return None
        with without_load(real, outgoing).refusing([], find_full_nodes(groups, real)) as later:
            real = real.without_tasks(())  # A new branch, whose caches are dropped together with these refusals.
            planned = plan_with_gangs(groups, later, self._host, pause)
            plan = join_plans(planned.parts)
            if not real.still_fits(plan):
                return None
            after = real.after(plan)
            # A pod with affinity to an old pod has no node without the old pods, although it has a feasible node now.
            if any(after.capacity(group).any() for group in _list_incomplete(groups, plan.placements, pause)):
                return None
            changes.view = later  # So that the recorded reasons show the loads that the strategy saw.
            assign(planned.parts)
        changes.view = after.without_tasks(())
        return planned

    # --- tasks that a live round postpones

    def _search(self, groups: list[Group]) -> list[Group]:
        """Begin or continue the background search. Return the groups that are placed now."""
        later = self._host.think(groups, self._changes.view, self._searching)
        if waiting := set(later.groups):
            self.deferred += map(DeferredGroup, later.groups)
            self.delays.append(later.after)
            groups = [group for group in groups if group.id not in waiting]
            self._holds_later_steps |= not groups
        return groups

    def _prepare_pause(self, stage: Stage, batches: Mapping[str, TaskBatch]) -> RoundPause | None:
        """Return the time limit for planning the batches, or None. Batches of failover tasks are registered with it."""
        # Never postpone the tasks of these stages: tasks of later steps would take their nodes.
        if self.pause is None or stage in (Stage.VACATED, Stage.SMALLER_RIVALS):
            return None
        if stage is not Stage.IN_PLACE:
            for name, batch in batches.items():
                if is_failover(batch.tasks[0], self._snapshot) or is_failover(batch.tasks[-1], self._snapshot):
                    self.pause.failover.add(name)
        return self.pause

    def _defer_stopped(self, pause: RoundPause, groups: Mapping[str, Group], left: dict[str, TaskBatch]) -> None:
        """Postpone the tasks that the time limit cut off. They are removed from `left`, as no node has refused them."""
        for name in sorted(pause.stopped.intersection(groups)):
            self.deferred.append(DeferredGroup(name, placed=groups[name].count - len(left[name].tasks)))
            left[name], _ = left[name].split(0)


def _list_incomplete(groups: Sequence[Group], placements: Sequence[Placement], pause: RoundPause | None) -> list[Group]:
    """Return the groups that are not fully placed, except those that the time limit cut off."""
    placed, stopped = Counter[str](), pause.stopped if pause else ()
    for placement in placements:
        placed[placement.group] += placement.total
    return [group for group in groups if placed[group.id] < group.count and group.id not in stopped]
