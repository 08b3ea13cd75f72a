"""Assigns the tasks of a step: checks their given nodes, or calls the strategies."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, partial
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Host, Ints, Placement, Refusals, Strategy, StrategyPlan, read_only
from swarmlab.plugin.hosting.calls.round_pause import RoundPause
from swarmlab.scheduling.facts.data_nodes import is_disposable, name_on_node
from swarmlab.scheduling.facts.pending_causes import DATA
from swarmlab.scheduling.facts.service_data import ServiceData
from swarmlab.scheduling.facts.task_states import is_failover
from swarmlab.scheduling.moves import MOVE_AHEAD
from swarmlab.scheduling.scheduler.pending.awaited_tasks import find_awaited
from swarmlab.scheduling.scheduler.pending.pending_tasks import TaskBatch
from swarmlab.scheduling.scheduler.rounds.excluded_nodes import is_passed_over
from swarmlab.scheduling.scheduler.rounds.gangs import GangPlan, plan_with_gangs
from swarmlab.scheduling.scheduler.rounds.rollouts import find_full_nodes, join_plans, list_outgoing, without_load
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.rounds.steps import RoundStep, Stage
from swarmlab.scheduling.scheduler.rules.filters import allowed_nodes
from swarmlab.scheduling.scheduler.views.decision_history import MAX_RECORDS, LazyDecisionRecord, record_placement
from swarmlab.scheduling.scheduler.views.view import SchedulerView

_AFTER, _APART = " after ", "/apart"


class UnplacedTasks(NamedTuple):
    """Tasks of a group that a step has left without a node."""

    group: Group
    batch: TaskBatch
    strategy: Strategy | None = None
    #: Why they were taken out of the plan, if they were: their gang, their job or a volume.
    shortage: api.Shortage | None = None


class StepPlacer:
    """`check` and `plan` return the tasks that are left. `put_off`: `deferred` of the round that is replayed."""

    def __init__(self, changes: RoundChanges, host: Host, put_off: Collection[str]) -> None:
        #: Ids of the groups that a later round decides. "ID after N": all but its first N tasks.
        #: "step:ID": all groups of the step that begins with this one.
        self.deferred: list[str] = []
        #: The delays after which strategies can decide about them.
        self.delays: list[api.Duration] = []
        deadlines = host.caller.deadlines
        self.pause = RoundPause(deadlines.now) if deadlines is not None and host.real_time else None
        self._changes, self._host, self._snapshot = changes, host, changes.view.snapshot
        self._put_off = {name: int(count or 0) for name, _, count in (each.partition(_AFTER) for each in put_off)}
        self._searching, self._holds_later_steps = set[Strategy](), False

    def admit(self, step: RoundStep) -> bool:
        """Return whether this round decides the step. It waits for an earlier one's search or retry."""
        if not step.batches:
            return True
        first, waits = step.batches[0], self._holds_later_steps
        if self.pause is not None and step.stage is Stage.IN_PLACE:
            waits |= self.pause.stops(first.to_group(self._snapshot))
        if waits:
            self.deferred.append(f"step:{first.id}")
        return not (waits or f"step:{first.id}" in self._put_off)

    def check(self, step: RoundStep) -> list[UnplacedTasks]:
        """Assign each task to its given node, if that takes it."""
        [batch], view, taken = step.batches, self._changes.view, Counter[int]()
        group, places = view.register_group(batch.to_group(self._snapshot)), dict[api.TaskId, int]()
        find_room = cache(partial(self._find_room, group, step.nodes.values()))
        for task in batch.tasks:
            if (place := view.nodes.index(step.nodes[task.id])) is None or is_passed_over(task, view):
                continue
            if step.stage is Stage.DATA:
                fits = not (step.returns[task.id].needs_gang or any(each.mask[place] for each in view.refusals(group)))
            elif step.stage is Stage.MOVES:
                fits = view.takes_move(group, place, goes_ahead=MOVE_AHEAD in task.annotations.labels)
            else:
                fits = find_room()[place] > taken[place] and (not group.job or view.needs_filters(group))
            if fits:
                places[task.id], taken[place] = place, taken[place] + 1
        if places:
            self._changes.assign_given(group, batch, places)
        return [UnplacedTasks(group, batch.without(places))] if len(places) < len(batch.tasks) else []

    def _find_room(self, group: Group, nodes: Iterable[api.NodeId]) -> Ints:
        """Return the capacity of the nodes. What a rule allows in a domain is split only among these."""
        view = self._changes.view
        if group.count == 1 or not view.has_counting_rules(group.service):
            return view.capacity(group)
        others = Refusals(read_only(~view.table.base.to_flags(nodes)), "no task is meant for it")
        with view.refusing([others]) as branch:
            return branch.capacity(group)

    def plan(self, step: RoundStep) -> list[UnplacedTasks]:
        """Have the strategies place the tasks. Replicas with a common volume get a node each, while there are any."""
        batches, closed = list[TaskBatch](), dict[str, list[Refusals]]()
        for batch in step.batches:
            if bound := step.returns.get(batch.names[0]):
                others = ~self._changes.view.table.base.to_flags([bound.home.node])
                closed[batch.id] = [Refusals(read_only(others), f"without its {bound.home.text}", plugin=DATA)]
            elif (data := ServiceData.of_task(self._snapshot, batch.tasks[0])) and data.may_meet:
                batch = replace(batch, id=batch.id + _APART, is_apart=True)
                volume = f"volume {name_on_node(data.common_volume, data.name)} of another replica"
                taken = self._changes.view.table.base.to_flags(data.common_nodes.values())
                closed[batch.id] = [Refusals(taken, volume, plugin=DATA)]
            if step.followers:
                closed.setdefault(batch.id, []).append(self._find_unsuitable(batch, step.followers))
            batches.append(batch)
        if self._changes.view.dependents:
            batches = self._place_awaited(batches, closed)
        if not closed:
            return self._call_strategies(step.stage, batches)
        with self._changes.refusing([], closed):
            left = self._call_strategies(step.stage, batches)
            volumes = {each.batch.id: closed[each.batch.id][0].reason for each in left if each.batch.is_apart}
            return self._place_surplus(step.stage, left, volumes) if volumes else left

    def _place_awaited(self, batches: list[TaskBatch], closed: Mapping[str, list[Refusals]]) -> list[TaskBatch]:
        """Place the tasks that running tasks lack as their partners. Return those that are still to be planned."""
        changes = self._changes
        with changes.view.refusing([], closed) as view:
            awaited, preceding = find_awaited(batches, view)
        first, refusals, done = list[TaskBatch](), dict[str, list[Refusals]](), set[api.TaskId]()
        for batch, task, elsewhere in awaited:
            if elsewhere:
                first.append(TaskBatch(f"{batch.id}/awaited/{task.id}", (task,), (task.id,), batch.is_apart))
                refusals[first[-1].id] = [*closed.get(batch.id, ()), *elsewhere]
            else:
                done.add(task.id)
                self.delays.append(api.SECOND)
        if first:
            taken, earlier = {each.task.id for each in awaited}, len(changes.placed)
            for batch in preceding:
                first.append(replace(batch.without(taken), id=f"{batch.id}/first"))
                refusals[first[-1].id] = closed.get(batch.id, [])
            with changes.refusing([], refusals):
                self._call_strategies(Stage.VACATED, first)  # As there, nothing holds their places.
            done.update(name for names, _ in changes.placed[earlier:] for name in names)
        return [batch.without(done) for batch in batches] if done else batches

    def _find_unsuitable(self, batch: TaskBatch, followers: Sequence[TaskBatch]) -> Refusals:
        """Return the nodes that take the batch, but not its followers too. One that leaves too few nodes is ignored."""
        view = self._changes.view
        group, *others = (view.register_group(each.to_group(self._snapshot)) for each in (batch, *followers))
        suitable = possible = view.capacity(group) > 0
        cpus, memory = group.reservation.nano_cpus, group.reservation.memory_bytes
        preferences = [allowed_nodes(other, view.table) for other in others]
        for other in others:
            cpus, memory = cpus + other.reservation.nano_cpus, memory + other.reservation.memory_bytes
            preferences.append(
                (view.capacity(other) > 0) & (view.nodes.cpu_free >= cpus) & (view.nodes.memory_free >= memory)
            )
        for preference in preferences:
            if (suitable & preference).sum() >= group.count:
                suitable = suitable & preference
        return Refusals(read_only(possible & ~suitable), "unsuitable for a service with the same volume", plugin=DATA)

    def _place_surplus(self, stage: Stage, left: list[UnplacedTasks], volumes: dict[str, str]) -> list[UnplacedTasks]:
        """Let new replicas share a volume. One that has left its data does so only if others do."""
        view, displaced = self._changes.view, self._changes.displaced
        final, again, sharing = [each for each in left if not (each.shortage or each.batch.is_apart)], [], []
        for group, batch, _, shortage in (each for each in left if each.shortage or each.batch.is_apart):
            if not batch.is_apart:
                again.append(batch)
                continue
            # A gang that has failed is planned again as a whole, with as many tasks apart as there are such nodes.
            apart, rest = batch.split(view.total_room(group) if shortage else 0)
            rest = replace(rest, id=rest.id.removesuffix(_APART), is_apart=False)
            if waiting := [TaskBatch.of(rest.id, [task]) for task in rest.tasks if task.id in displaced]:
                group, data = rest.to_group(self._snapshot), ServiceData.of_task(self._snapshot, rest.tasks[0])
                if view.capacity(group).any() and not (
                    is_disposable(group.labels) or (data and data.is_used_together())
                ):
                    why, rest = api.Shortage(DATA, volumes[batch.id], 0), rest.without(displaced)
                    final += [UnplacedTasks(group, one, None, why) for one in waiting]
            again.append(apart)
            sharing.append(rest)
        return final + self._call_strategies(stage, [*again, *sharing])

    def _call_strategies(self, stage: Stage, batches: Sequence[TaskBatch]) -> list[UnplacedTasks]:
        changes, host = self._changes, self._host
        if self._put_off:
            batches = [batch.split(self._put_off.get(batch.id, len(batch.tasks)))[0] for batch in batches]
        left = {batch.id: batch for batch in batches if batch.tasks}
        groups = {name: changes.view.register_group(batch.to_group(self._snapshot)) for name, batch in left.items()}
        requested = sorted(groups.values(), key=lambda group: -group.priority)
        if changes.view.real_time and stage in (Stage.EVICTED, Stage.NEW):
            requested = self._search(requested)
        if not requested:
            return []
        # Only the last MAX_RECORDS groups: the history would drop earlier records.
        recorded = {group.id for group in requested[-MAX_RECORDS:]} if changes.records_reasons else set[str]()

        def note(view: SchedulerView, placement: Placement) -> LazyDecisionRecord | None:
            if placement.group not in recorded:
                return None
            group = view.to_offered(groups[placement.group])
            strategy = host.registry.select(group).strategy
            return host.caller.run_untimed(lambda: record_placement(view, group, placement, host, strategy))

        pause = None if stage in (Stage.VACATED, Stage.SMALLER_RIVALS) else self.pause  # Others would take their nodes.
        if pause is not None:
            ends = ((name, task) for name, batch in left.items() for task in (batch.tasks[0], batch.tasks[-1]))
            pause.failover.update(
                name for name, task in ends if stage is not Stage.IN_PLACE and is_failover(task, self._snapshot)
            )
        with changes.view.observing(note):
            assign = partial(changes.assign_plans, groups=groups, left=left, recorded=recorded)
            if (planned := self._place_in_rollout(requested, pause, assign)) is None:
                planned = plan_with_gangs(requested, changes.view, host, pause)
                assign(planned.parts)
        parts, held, is_cut = planned
        self._holds_later_steps |= is_cut
        if pause is not None and stage is Stage.IN_PLACE and not left[requested[0].id].tasks:
            pause.on_placement()
        for name in sorted(pause.stopped.intersection(groups)) if pause else ():
            placed, left[name] = groups[name].count - len(left[name].tasks), left[name].split(0)[0]
            self.deferred.append(f"{name}{_AFTER}{placed}" if placed else name)
        unplaced = ((group, part.strategy) for part in parts for group in part.groups if left[group.id].tasks)
        return [UnplacedTasks(group, left[group.id], strategy, held.get(group.id)) for group, strategy in unplaced]

    def _place_in_rollout(
        self, groups: Sequence[Group], pause: RoundPause | None, assign: Callable[[Sequence[StrategyPlan]], None]
    ) -> GangPlan | None:
        """Assign the groups as if the old pods of rollouts were gone. None: there are none, or that does not fit."""
        changes, real = self._changes, self._changes.view
        if not (outgoing := list_outgoing(groups, real, self._host)):
            return None
        with without_load(real, outgoing).refusing([], find_full_nodes(groups, real)) as later:
            real = real.without_tasks(())  # Its caches must not outlive these refusals.
            planned = plan_with_gangs(groups, later, self._host, pause)
            plan, counts = join_plans(planned.parts), Counter[str]()
            if not real.still_fits(plan):
                return None
            for placement in plan.placements:
                counts[placement.group] += placement.total
            after, stopped = real.after(plan), pause.stopped if pause else ()
            # A pod may have an affinity to an old one.
            if any(
                counts[one.id] < one.count and one.id not in stopped and after.capacity(one).any() for one in groups
            ):
                return None
            changes.view = later  # The stored reasons have the loads that decided.
            assign(planned.parts)
        changes.view = after.without_tasks(())
        return planned

    def _search(self, groups: list[Group]) -> list[Group]:
        """Begin or continue the background search. Return the groups that are placed now."""
        later = self._host.think(groups, self._changes.view, self._searching)
        if waiting := set(later.groups):
            self.deferred += later.groups
            self.delays.append(later.after)
            groups = [group for group in groups if group.id not in waiting]
            self._holds_later_steps |= not groups
        return groups
