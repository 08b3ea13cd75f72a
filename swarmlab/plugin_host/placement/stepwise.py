"""Places tasks one by one, so that each gets the filters and scores of the cluster as it then is.

**The problem.** A strategy reads filters and scores once, and then places a whole group. That is fast, but wrong for
code whose results change with each task. And a service's own rules, and a preference that *decides*, must hold under
any strategy.

**The idea.** Each task is one step. The host calls the hooks, and refuses all nodes but the best by the keys of
`precedence`. The strategy chooses among the rest. A strategy that plans a batch as a whole does that first, and each
step takes a node of its plan if it can. Groups whose code declares that it needs no steps take none; see `shortcuts`.
A placement that breaks a rule of its service is *corrected*: by steps if they lose nothing, and else by `correction`.
Code that is provably pure is called seldom, and many steps are taken at once; see `look_ahead`.

The parts of `StepwisePlanner` are in this order: the choice of a route, the steps, and a plan that the steps follow.
`_take_step` is where the keys narrow the nodes.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab.framework.reductions import has_room
from swarmlab.plugin.decisions import Flags, Floats, Ints, Placement, Plan, Refusals
from swarmlab.plugin.groups import Group
from swarmlab.plugin.placing import place_on_first_node, place_on_node
from swarmlab.plugin.precedence import keep_best
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.hook_calls import HookCalls
from swarmlab.plugin_host.hooks.validation import call_located, validate_plan
from swarmlab.plugin_host.placement.correction import NOT_PREFERRED, PlacementCorrection, join_placements, to_counts
from swarmlab.plugin_host.placement.improvable import find_improvable, join_improvable
from swarmlab.plugin_host.placement.jumps import GroupJumps
from swarmlab.plugin_host.placement.look_ahead import GroupLadders
from swarmlab.plugin_host.stepwise_view import StepwiseView

#: Fewest tasks of a group for which results are reused. New ladders need more; see `look_ahead.LADDER_STEPS`.
MIN_AHEAD = 3


class _Draft(NamedTuple):
    """A strategy's plan for a whole batch, which the steps follow as far as they can."""

    plan: Plan
    #: The ids of the groups whose placement breaks a rule of their service.
    improvable: Set[str]
    #: Whether the filters refuse it as a whole. That is no fault: a filter may open a node after some of the tasks.
    is_refused: bool = False


class _Followed(NamedTuple):
    """The placements that replace those of a draft, and the branch after them."""

    placements: list[Placement]
    end: StepwiseView


class StepwisePlanner:
    """Makes the validated plans of one strategy. `is_trial`: they are never applied, and so get no notes."""

    def __init__(self, calls: HookCalls, strategy: Strategy, *, is_trial: bool) -> None:
        self._is_trial = is_trial
        self._calls, self._strategy, self._traits = calls, strategy, calls.traits_of(strategy)
        #: `Plan.retry_at` of each answer of the strategy.
        self._retries: list[int | float | None] = []
        self._pause = None if is_trial else calls.pause
        #: Whether it has corrected a placement. Steps may then take long, so all of them can be paused.
        self._has_corrected = False

    def plan(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return the plan for the groups. Pods whose rules depend on each other come in several batches."""
        batches = view.batches(groups)
        if len(batches) < 2:
            plan = self._plan_batch(batches[0] if batches else groups, view)
        else:
            plan = self._plan_batches(batches, view)
        return replace(plan, retry_at=min(filter(None, self._retries))) if any(self._retries) else plan

    def place_alone(self, one: Group, view: StepwiseView) -> Placement | None:
        """As `Host.place_alone`."""
        room = view.capacity(one)
        if not has_room(room):
            return None
        if not (self._traits.hooks.scorers or view._has_service_rules(one)):
            return place_on_first_node(one, room, self._strategy.order(one, view))
        return self._place_stepwise(one, view, room)

    # --- the choice of a route

    def _plan_batches(self, batches: Sequence[Sequence[Group]], view: ClusterView) -> Plan:
        placements: list[Placement] = []
        failed = None
        for batch in batches:
            if batch is failed:  # If one pod of a group has no node, the next one has none either.
                continue
            plan = self._plan_batch(batch, view)
            placements += plan.placements
            view = view.after(plan)
            failed = None if any(each.total for each in plan.placements) else batch
        return Plan(tuple(placements))

    def _plan_batch(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return the plan for one batch, by the first route that applies."""
        if self._pause is not None and groups:
            groups = self._pause.select(groups)
            if not groups:
                return Plan()
        if not isinstance(view, StepwiseView):  # It is no view of the scheduler.
            return self._call_place(groups, view)
        if not (self._traits.may_step or _has_weighted_terms(groups, view)):  # No result changes from task to task.
            plan = self._call_place(groups, view)
            improvable = find_improvable(plan, groups, view, self._strategy)
            return self._follow(_Draft(plan, improvable), groups, view) if improvable else plan
        if not self._traits.places_singly:  # The strategy has to see all groups at once.
            return self._follow(self._call_for_draft(groups, view), groups, view)
        return self._plan_each_group(groups, view)

    def _plan_each_group(self, groups: Sequence[Group], view: StepwiseView) -> Plan:
        """Place the groups one after the other: in steps if they need these, and else by one call of `place`."""
        placements: list[Placement] = []
        for group in groups:
            if self._pause is not None and self._pause.stops(group):
                continue
            room = view.capacity(group)
            if not has_room(room) or (group.job and room.sum() < group.count):
                continue
            if not self._needs_steps(group, view):
                plan = self._call_place((group,), view)
                if improvable := find_improvable(plan, (group,), view, self._strategy):
                    plan = self._follow(_Draft(plan, improvable), (group,), view)
                else:
                    self._examine(group, view, room, next(iter(plan.placements), None))
                placements += plan.placements
                view = view.after(plan) if len(groups) > 1 else view
            elif placement := self._place_stepwise(group, view, room):
                placements.append(placement)
                view = view.after_steps(placement)
            if self._pause is not None and placements and placements[-1].total:
                self._pause.on_placement()
        return Plan(tuple(placements))

    def _needs_steps(self, group: Group, view: ClusterView) -> bool:
        """Return whether a result changes with each task of the group, or a preference decides about its nodes."""
        if self._traits.has_plain_place and view._has_service_rules(group):
            return True  # A correction would call it a second time for the same task.
        terms = view.binding_terms(group)
        if group.count > 1:
            counts_itself = (
                not each.term.hard and group.service in each.aims and each.owner == group.service for each in terms
            )
            # An estimate places far more tasks than its run. Scores that only break ties hardly change how many fit.
            has_scores = self._traits.has_changing_scores and (not view.is_estimate or self._traits.has_plain_method)
            if has_scores or self._find_filters(group) or (self._traits.places_singly and any(counts_itself)):
                return True
        may_decide = self._traits.hooks.scorers or any(each.term.decides for each in terms)
        if not may_decide:
            return False
        # The spreading of pods by node is a key after the scores, also if those turn out not to decide.
        return any(part.decides for part in view.score_parts(group)) or bool(view._list_deciding_keys(group))

    # --- steps

    def _place_stepwise(self, group: Group, view: StepwiseView, room: Ints) -> Placement | None:
        """Return the placement of a group's tasks, each of which gets a step."""
        if group.count == 1 and self._traits.follows_order and view.is_unrelated(group):
            placement = self._place_by_order(group, view, room, view._list_keys(group, room))
            return self._examine(group, view, room, placement)
        return self._take_steps(group, view, group.count)

    def _take_steps(
        self, group: Group, view: StepwiseView, count: int, planned: Placement | None = None
    ) -> Placement | None:
        """Return the placement of up to `count` tasks of a group; None if there is none, or only a part of a job.

        `planned`: the nodes that the steps take if these are among the best.
        """
        if not count:
            return None
        one = group if group.count == 1 else replace(group, count=1)
        refusals, tied_room = view.read_filters(group), view.find_tied_room(group)
        # The filters of these plugins are called again for each task. The refusals of the others hold for all.
        changing = self._find_filters(group)
        changing -= self._find_group_filters(group, one, view, changing)
        fixed = [each for each in refusals if each.plugin not in changing]
        # The tasks that each node has got so far, and those that the plan gives it.
        held, wanted = np.zeros((2, len(view.nodes)), np.int64)
        if planned is not None:
            wanted[planned.nodes] = planned.counts
        steps, left = list[Placement](), count
        with self._looking_ahead(group, view, count, changing) as ladders:
            is_free = planned is None and tied_room is None
            jumps = GroupJumps(group, ladders, self._call_place) if ladders and is_free else None
            while left:
                if steps:  # Go on to the cluster after the last step.
                    if self._pause is not None and (planned is None or self._has_corrected):
                        self._pause.on_placement()
                        if self._pause.stops(group):
                            break
                    view = view.after(steps[-1])
                    if ladders:
                        ladders.follow(view, held, left)
                    if changing:
                        rest = replace(group, count=group.count - count + left)
                        if not view.needs_filters(rest):
                            break
                        refusals = [*fixed, *self._calls.filter(rest, view, changing)]
                tied = None if tied_room is None else held < tied_room
                # Jumps leave out the first task and the last one: their steps add the notes.
                step = jumps.take(view, refusals, left - 1) if jumps and steps and left > 1 else None
                step = step or self._take_step(group, one, view, refusals, np.maximum(wanted - held, 0), tied)
                if step is None:
                    break
                steps.append(step)
                held[step.nodes] += step.counts
                left -= step.total
        if not steps or (group.job and left):
            return None
        return join_placements(group, steps, view)

    def _take_step(
        self,
        group: Group,
        one: Group,
        view: StepwiseView,
        refusals: Sequence[Refusals],
        wanted: Ints,
        tied: Flags | None,
    ) -> Placement | None:
        """Narrow the nodes by the keys, and return the placement of the next task on one of the best.

        Args:
            group: The tasks.
            one: The same group with one task.
            view: The cluster after the earlier steps.
            refusals: The present results of the plugins' filters.
            wanted: The tasks that a plan still has for each node.
            tied: The nodes that leave enough room for the tasks that must be with this one.
        """
        step = view if one is group and tied is None else view.with_step(group, one, refusals)
        capacity = step.capacity(one)
        room = capacity > 0
        if not room.any():
            return None
        # A plan has passed the check of the service's rules. So its nodes are narrowed only if a score decides.
        planned = room & (wanted > 0)
        is_planned = planned.any()
        keys = view._list_deciding_keys(group, room) if is_planned else view._list_keys(group, room)
        if self._traits.follows_order and view.is_unrelated(group):
            return self._examine(group, view, capacity, self._place_by_order(one, step, capacity, keys))

        suitable = room if tied is None else planned | (room & tied)
        best = keep_best(suitable if suitable.any() else room, keys)
        if (wanted * best).max() > 0:
            return self._examine(group, view, capacity, place_on_node(group, int((wanted * best).argmax())))

        # The strategy chooses among the best nodes. If it declines these, it gets the next best ones.
        whole = view.with_step(group, one, refusals) if step is view else step
        offers = _list_offers(group, view, room, best)
        narrowed = (view.with_step(group, one, [*refusals, Refusals(~each, NOT_PREFERRED)]) for each in offers)
        plans = self._list_answers(one, narrowed, whole)
        chosen = next((found for plan in plans for found in plan.placements if found.total), None)
        if chosen is None and is_planned:  # It declines single tasks, but its plan has agreed to place this one.
            offered = view.with_step(group, group, [*refusals, Refusals(~best, NOT_PREFERRED)])
            answer = join_placements(group, self._request_plan((group,), offered).placements, view)
            named = to_counts(answer, len(best)) * best
            nodes = named if named.any() else keep_best(planned, keys)
            chosen = place_on_node(group, int(nodes.argmax()))
        return self._examine(group, view, capacity, chosen)

    def _place_by_order(self, one: Group, view: ClusterView, room: Ints, keys: Sequence[Floats]) -> Placement | None:
        """Return what the strategy would choose among the best nodes by the `keys`, without a plan."""
        if keys:  # If the first key leaves only one node, the strategy has no choice.
            first = int(keys[0].argmin())
            is_tied = np.count_nonzero(keys[0] == keys[0].item(first)) > 1
            if room.item(first) and not is_tied:
                return place_on_node(one, first)
        return place_on_first_node(one, room, (*keys, *self._strategy.order(one, view)))

    def _list_answers(self, one: Group, offers: Iterable[StepwiseView], whole: ClusterView) -> Iterator[Plan]:
        """Yield the strategy's plan for each offer, and then for all nodes.

        A correction must not make a fault of a valid plan. So after one, a plan outside of an offer declines it.
        """
        for offer in offers:
            if not self._has_corrected:
                yield self._call_place((one,), offer)
                continue
            plan = self._request_plan((one,), offer)
            if offer.why_infeasible(plan):  # It does not read `capacity`, but perhaps the free resources.
                plan = self._request_plan((one,), offer.with_full_nodes(offer.capacity(one) == 0))
            if not offer.why_infeasible(plan):
                yield plan
        yield self._call_place((one,), whole)

    def _find_filters(self, group: Group) -> set[str]:
        """Return the plugins whose filters are called for each task. A vectorized one gets a job as a whole."""
        return {each.plugin for each in self._traits.changing_filters if each.is_plain or not group.job}

    def _find_group_filters(self, group: Group, one: Group, view: StepwiseView, plugins: set[str]) -> set[str]:
        """Return those of the plugins whose filters depend on the size of the group. They judge it as a whole."""
        plugins = plugins - {each.plugin for each in self._traits.changing_filters if each.is_plain}
        if one is group or not plugins:
            return set()
        whole, single = (
            {(each.plugin, each.mask.tobytes()) for each in refusals if each.mask.any()}
            for refusals in (view.read_filters(group), self._calls.filter(one, view, plugins))
        )
        return plugins & {plugin for plugin, _ in whole ^ single}

    @contextmanager
    def _looking_ahead(
        self, group: Group, view: ClusterView, count: int, filters: Collection[str]
    ) -> Iterator[GroupLadders | None]:
        """Let ladders answer the calls for the group in this context, if it has enough tasks for that."""
        calls, before = self._calls, self._calls.recall
        ladders = GroupLadders(calls, self._strategy, group, view, filters) if count >= MIN_AHEAD else None
        calls.recall = ladders.recall if ladders else None
        try:
            yield ladders
        finally:
            calls.recall = before

    # --- a plan that the steps follow

    def _follow(self, draft: _Draft, groups: Sequence[Group], view: StepwiseView) -> Plan:
        """Return the draft's plan, with other nodes for tasks that a filter or a key keeps from theirs."""
        by_id = {group.id: group for group in groups}
        parts = [*join_improvable(draft.plan, by_id, draft.improvable, view)]
        followed = self._follow_parts(draft, parts, by_id, view)
        if followed is None:
            return draft.plan

        # A correction may take the room that the plan has for a later group, whose tasks then stay pending. A second
        # try keeps to the room that the whole plan leaves. Steps need none: there, an earlier task always comes first.
        agreed, placed = _count_tasks(parts), _count_tasks(followed.placements)
        is_corrected = self._has_corrected and not self._traits.places_singly
        if is_corrected and any(not self._is_paused(by_id[name]) for name in agreed - placed):
            again = self._follow_parts(draft, parts, by_id, view, taken=view.after(draft.plan))
            if again is not None and _count_tasks(again.placements).total() > placed.total():
                followed, placed = again, _count_tasks(again.placements)

        # The changes may have left room for more tasks.
        rest = []
        after = view.after(draft.plan) if is_corrected else None
        for group in groups:
            # Tasks that the plan has left pending beside free room wait on purpose.
            waits = after is not None and (view.capacity(group) * after.capacity(group)).any()
            missing = (agreed[group.id] if waits else group.count) - placed[group.id]
            if missing > 0:
                rest.append(replace(group, count=missing))
        rest = [group for group in rest if not self._is_paused(group)]
        return Plan((*followed.placements, *self._place_rest(rest, by_id, followed.end)))

    def _follow_parts(
        self,
        draft: _Draft,
        parts: Sequence[Placement],
        by_id: Mapping[str, Group],
        view: StepwiseView,
        taken: StepwiseView | None = None,
    ) -> _Followed | None:
        """Check the draft's `parts` in their order, and replace those that do not hold. None: the plan stands.

        `taken`: the branch after all parts. If it is given, a correction gets only the room that is free there.
        """
        placements: list[Placement] = []
        is_changed = draft.is_refused
        for planned in parts:
            group = by_id[planned.group]
            if self._is_paused(group):
                continue
            found: Placement | None = planned
            # A change may have taken the room that the plan counts on, or have left better room.
            is_misfit = is_changed and view.why_infeasible(Plan((planned,)))
            if group.id in draft.improvable or (is_changed and self._is_improvable(planned, group, view)):
                own = to_counts(planned, len(view.nodes))
                limit = None if taken is None else own + taken.capacity(group)
                found, is_changed = self._correct(group, view, planned, limit), True
                if taken is not None and found is not None:
                    taken = taken.after(Placement.of(group.id, np.maximum(to_counts(found, len(own)) - own, 0)))
            elif self._needs_steps(group, view) or is_misfit:
                stepped = self._take_steps(group, view, planned.total, planned)
                if is_misfit or not _has_same_nodes(stepped, planned):  # A misfit may need other devices.
                    found, is_changed = stepped, True
            else:
                self._examine(group, view, view.capacity(group), planned)
            if found is not None:
                placements.append(found)
                view = view.after_steps(found) if is_changed else view.after(found)
        return _Followed(placements, view) if is_changed else None

    def _place_rest(self, rest: Sequence[Group], by_id: Mapping[str, Group], view: StepwiseView) -> Iterator[Placement]:
        """Yield placements in the room that a changed plan has not used. `by_id` has the whole groups."""
        if not rest:
            return
        draft = self._call_for_draft(rest, view)
        for planned in join_improvable(draft.plan, by_id, draft.improvable, view):
            group = by_id[planned.group]
            if self._is_paused(group):
                continue
            if self._is_improvable(planned, group, view):
                further = self._correct(group, view, planned)
            else:
                further = self._take_steps(group, view, planned.total, planned)
            if further is not None:
                yield further
                view = view.after_steps(further)

    def _correct(
        self, group: Group, view: StepwiseView, planned: Placement, limit: Ints | None = None
    ) -> Placement | None:
        """Return a placement of the same tasks in place of one that breaks a rule. `limit`: the most for each node."""
        self._has_corrected = True
        if self._traits.places_singly:
            found = self._take_steps(group, view, planned.total)
        else:
            if not self._is_trial:
                self._calls.plugin_notes.on_correction(self._strategy, group)
            limit = np.full(len(view.nodes), planned.total) if limit is None else limit
            packs = self._strategy.aim == "pack"
            correction = PlacementCorrection(group, planned, self._request_plan, packs=packs, limit=limit)
            found = correction.run(view, self._pause)
            if self._needs_steps(group, view):
                stepped = self._take_steps(group, view, planned.total, found)
                found = found if found is not None and _has_same_nodes(stepped, found) else stepped
        if found is not None and self._pause is not None:
            self._pause.on_placement()
        return found

    def _is_improvable(self, planned: Placement, group: Group, view: StepwiseView) -> bool:
        return bool(find_improvable(Plan((planned,)), (group,), view, self._strategy))

    def _is_paused(self, group: Group) -> bool:
        """Return whether corrections have used up the time of a live round, so that the group waits for the next."""
        return self._has_corrected and self._pause is not None and self._pause.stops(group)

    # --- calls of the strategy

    def _call_place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return the strategy's plan. It is a fault if that does not fit."""
        plan = self._request_plan(groups, view)
        _reject_misfit(view.why_infeasible(plan))
        return plan

    def _call_for_draft(self, groups: Sequence[Group], view: StepwiseView) -> _Draft:
        """Return its plan for steps to follow. Only they can tell whether changing filters accept it."""
        plan = self._request_plan(groups, view)
        if reason := view.why_infeasible(plan):
            _reject_misfit(view.why_overbooked(plan) if self._traits.changing_filters else reason)
        return _Draft(plan, find_improvable(plan, groups, view, self._strategy), is_refused=bool(reason))

    def _request_plan(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        plan = validate_plan(call_located(self._strategy.place, groups, view), groups, view)
        self._retries.append(plan.retry_at)
        return plan

    def _examine(self, group: Group, view: StepwiseView, room: Ints, placement: Placement | None) -> Placement | None:
        """Add the notes about a placement, and return it."""
        if placement is not None and len(placement.nodes) and not (self._is_trial or view.is_estimate):
            self._calls.plugin_notes.on_placement(self._strategy, group, view, room, placement)
        return placement


def _list_offers(group: Group, view: ClusterView, room: Flags, best: Flags) -> Iterator[Flags]:
    """Yield the nodes that a strategy gets until it takes one, before it gets all with `room`.

    If the zones a and b have 0 and 1 tasks: the best nodes of a, all of a, the best nodes of b, and all of b.
    """
    if (best == room).all():
        return
    yield best
    left = room
    while left.any():
        domain = keep_best(left, view._list_keys(group, left, has_scores=False))
        scored = keep_best(domain, view._list_deciding_keys(group, left))
        for nodes in (scored, domain) if (scored != domain).any() else (domain,):
            if (nodes != best).any() and (nodes != room).any():
                yield nodes
        left = left & ~domain


def _count_tasks(placements: Sequence[Placement]) -> Counter[str]:
    """Return {group: its tasks}."""
    counts = Counter[str]()
    for placement in placements:
        counts[placement.group] += placement.total
    return counts


def _reject_misfit(reason: str | None) -> None:
    if reason is not None:
        raise InvalidResult(f"its plan does not fit: {reason}")


def _has_weighted_terms(groups: Sequence[Group], view: ClusterView) -> bool:
    for group in groups:
        for each in view.binding_terms(group):
            if not each.term.hard:
                return True
    return False


def _has_same_nodes(one: Placement | None, other: Placement) -> bool:
    return one is not None and np.array_equal(one.nodes, other.nodes) and np.array_equal(one.counts, other.counts)
