"""Places tasks one by one, so that filters and scores see the cluster with all earlier tasks placed.

**The problem.** A strategy reads filters and scores once, and then places a whole group. That is fast, but wrong for
code whose results change with each task. Also, a service's own rules, and a score that takes precedence (*decides*),
must hold under any strategy.

**The idea.** Placing one task is a *step*. The host calls the hooks, and refuses all nodes but the best by the sort
*keys* of `precedence`. The strategy chooses among the remaining nodes. A strategy that plans a batch as a whole does
that first (the *draft*), and each step takes a node of the draft if it can. Groups whose code declares that it needs no
steps take none; see `shortcuts`. A placement that breaks a rule of its service is *corrected*: by steps if the strategy
places task by task anyway, and otherwise by `correction`. Code that is provably pure is called seldom, and many steps
are taken at once; see `look_ahead`.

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

#: Minimum group size for reusing filter and score results between tasks. Precomputing results needs more tasks; see
#: `look_ahead.LADDER_STEPS`.
MIN_AHEAD = 3


class _Draft(NamedTuple):
    """A strategy's plan for a whole batch, which the host then checks task by task and keeps as far as possible."""

    plan: Plan
    #: The ids of the groups whose placement breaks a rule of their service.
    improvable: Set[str]
    #: Whether the filters reject the plan as a whole. That is no fault: a filter may allow a node once some of the
    #: tasks are placed.
    is_refused: bool = False


class _Followed(NamedTuple):
    """The placements that replace those of a strategy's draft plan, and the view with them applied."""

    placements: list[Placement]
    end: StepwiseView


class StepwisePlanner:
    """Makes the validated plans of one strategy. `is_trial`: the plans are dry runs, and so produce no notes."""

    def __init__(self, calls: HookCalls, strategy: Strategy, *, is_trial: bool) -> None:
        self._is_trial = is_trial
        self._calls, self._strategy, self._traits = calls, strategy, calls.traits_of(strategy)
        #: The `Plan.retry_at` of each plan that the strategy has returned.
        self._retries: list[int | float | None] = []
        self._pause = None if is_trial else calls.pause
        #: Whether this planner has corrected a placement. Corrections can be slow, so from then on the round's time
        #: limit also applies to tasks that follow a draft plan.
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
        """Place one task on the first of the best nodes by the strategy's `order`; None if no node is feasible."""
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
        """Return the plan for one batch: from a single `place` call if possible, and otherwise task by task."""
        if self._pause is not None and groups:
            groups = self._pause.select(groups)
            if not groups:
                return Plan()
        if not isinstance(view, StepwiseView):  # Only the scheduler's view supports task-by-task placement.
            return self._call_place(groups, view)
        if not (self._traits.may_step or _has_weighted_terms(groups, view)):  # No result changes from task to task.
            plan = self._call_place(groups, view)
            improvable = find_improvable(plan, groups, view, self._strategy)
            return self._follow(_Draft(plan, improvable), groups, view) if improvable else plan
        if not self._traits.places_singly:  # The strategy has to see all groups at once.
            return self._follow(self._call_for_draft(groups, view), groups, view)
        return self._plan_each_group(groups, view)

    def _plan_each_group(self, groups: Sequence[Group], view: StepwiseView) -> Plan:
        """Place the groups in order: task by task where that is needed, and otherwise with one call of `place`."""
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
                    self._record_notes(group, view, room, next(iter(plan.placements), None))
                placements += plan.placements
                view = view.after(plan) if len(groups) > 1 else view
            elif placement := self._place_stepwise(group, view, room):
                placements.append(placement)
                view = view.after_steps(placement)
            if self._pause is not None and placements and placements[-1].total:
                self._pause.on_placement()
        return Plan(tuple(placements))

    def _needs_steps(self, group: Group, view: ClusterView) -> bool:
        """Return whether the group must be placed task by task.

        That is needed if a filter or score changes with each task, or if a score or affinity takes precedence.
        """
        if self._traits.has_plain_place and view._has_service_rules(group):
            return True  # A correction would call `place` a second time for the same task.
        terms = view.binding_terms(group)
        if group.count > 1:
            counts_itself = (
                not each.term.hard and group.service in each.aims and each.owner == group.service for each in terms
            )
            # A metric's estimate places far more tasks than the run itself, so it avoids steps: scores that only break
            # ties hardly change how many tasks fit.
            has_scores = self._traits.has_changing_scores and (not view.is_estimate or self._traits.has_plain_method)
            if has_scores or self._find_filters(group) or (self._traits.places_singly and any(counts_itself)):
                return True
        may_decide = self._traits.hooks.scorers or any(each.term.decides for each in terms)
        if not may_decide:
            return False
        # Spreading pods by node is a sort key that follows the scores, even if no score takes precedence.
        return any(part.decides for part in view.score_parts(group)) or bool(view._list_deciding_keys(group))

    # --- steps

    def _place_stepwise(self, group: Group, view: StepwiseView, room: Ints) -> Placement | None:
        """Place all tasks of the group one by one, and return the placement; None if none is placed."""
        if group.count == 1 and self._traits.follows_order and view.is_unrelated(group):
            placement = self._place_by_order(group, view, room, view._list_keys(group, room))
            return self._record_notes(group, view, room, placement)
        return self._take_steps(group, view, group.count)

    def _take_steps(
        self, group: Group, view: StepwiseView, count: int, planned: Placement | None = None
    ) -> Placement | None:
        """Place up to `count` tasks of a group one by one; return None if no task fits, or only part of a job.

        `planned`: the strategy's own placement, whose nodes are preferred whenever they are among the best.
        """
        if not count:
            return None
        one = group if group.count == 1 else replace(group, count=1)
        refusals, tied_room = view.read_filters(group), view.find_tied_room(group)
        # The filters of the `changing` plugins are called again for each task. Other refusals hold for all tasks.
        changing = self._find_filters(group)
        changing -= self._find_group_filters(group, one, view, changing)
        fixed = [each for each in refusals if each.plugin not in changing]
        # Per node: the tasks placed so far, and the tasks that `planned` puts there.
        held, wanted = np.zeros((2, len(view.nodes)), np.int64)
        if planned is not None:
            wanted[planned.nodes] = planned.counts
        steps, left = list[Placement](), count
        with self._looking_ahead(group, view, count, changing) as ladders:
            is_free = planned is None and tied_room is None
            jumps = GroupJumps(group, ladders, self._call_place) if ladders and is_free else None
            while left:
                if steps:  # Advance the view past the previous step.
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
                # The first and the last task are always placed alone, since only single steps produce notes.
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
        """Place the next task on one of the best feasible nodes by the sort keys; return None if it is not placed.

        Args:
            group: The whole task group.
            one: A copy of the group with a count of 1.
            view: The cluster after the earlier steps.
            refusals: The current results of the plugins' filters.
            wanted: The number of tasks that the strategy's plan still has for each node.
            tied: Mask of the nodes with enough capacity for the tasks that must be co-located with this one.
        """
        step = view if one is group and tied is None else view.with_step(group, one, refusals)
        capacity = step.capacity(one)
        room = capacity > 0
        if not room.any():
            return None
        # The plan has already passed the service's rules, so only a score that takes precedence can exclude its nodes.
        planned = room & (wanted > 0)
        is_planned = planned.any()
        keys = view._list_deciding_keys(group, room) if is_planned else view._list_keys(group, room)
        if self._traits.follows_order and view.is_unrelated(group):
            return self._record_notes(group, view, capacity, self._place_by_order(one, step, capacity, keys))

        suitable = room if tied is None else planned | (room & tied)
        best = keep_best(suitable if suitable.any() else room, keys)
        if (wanted * best).max() > 0:
            return self._record_notes(group, view, capacity, place_on_node(group, int((wanted * best).argmax())))

        # The strategy chooses among the best nodes. If it declines them, it is offered the next best nodes.
        whole = view.with_step(group, one, refusals) if step is view else step
        offers = _list_offers(group, view, room, best)
        narrowed = (view.with_step(group, one, [*refusals, Refusals(~each, NOT_PREFERRED)]) for each in offers)
        plans = self._iterate_offer_plans(one, narrowed, whole)
        chosen = next((found for plan in plans for found in plan.placements if found.total), None)
        if chosen is None and is_planned:  # The strategy declines single tasks, but its batch plan placed this one.
            offered = view.with_step(group, group, [*refusals, Refusals(~best, NOT_PREFERRED)])
            answer = join_placements(group, self._request_plan((group,), offered).placements, view)
            named = to_counts(answer, len(best)) * best
            nodes = named if named.any() else keep_best(planned, keys)
            chosen = place_on_node(group, int(nodes.argmax()))
        return self._record_notes(group, view, capacity, chosen)

    def _place_by_order(self, one: Group, view: ClusterView, room: Ints, keys: Sequence[Floats]) -> Placement | None:
        """Place one task on the best feasible node by `keys`, with ties broken by the strategy's `order`."""
        if keys:  # If the first key leaves only one node, the strategy has no choice.
            first = int(keys[0].argmin())
            is_tied = np.count_nonzero(keys[0] == keys[0].item(first)) > 1
            if room.item(first) and not is_tied:
                return place_on_node(one, first)
        return place_on_first_node(one, room, (*keys, *self._strategy.order(one, view)))

    def _iterate_offer_plans(self, one: Group, offers: Iterable[StepwiseView], whole: ClusterView) -> Iterator[Plan]:
        """Yield the strategy's plan for one task on each restricted view in `offers`, and finally on all nodes.

        A correction must not turn a valid plan into a fault. So after a correction, a plan that uses a node outside the
        offer counts as declining the offer.
        """
        for offer in offers:
            if not self._has_corrected:
                yield self._call_place((one,), offer)
                continue
            plan = self._request_plan((one,), offer)
            if offer.why_infeasible(plan):  # The strategy ignores `capacity`, but may read the free resources.
                plan = self._request_plan((one,), offer.with_full_nodes(offer.capacity(one) == 0))
            if not offer.why_infeasible(plan):
                yield plan
        yield self._call_place((one,), whole)

    def _find_filters(self, group: Group) -> set[str]:
        """Return the plugins whose filters are called again for each task. Vectorized filters get a job only once."""
        return {each.plugin for each in self._traits.changing_filters if each.is_plain or not group.job}

    def _find_group_filters(self, group: Group, one: Group, view: StepwiseView, plugins: set[str]) -> set[str]:
        """Return the `plugins` whose filter results depend on the group's size, and so apply to it as a whole."""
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
        """Within the block, serve a large enough group's filter and score calls from precomputed results."""
        calls, before = self._calls, self._calls.recall
        ladders = GroupLadders(calls, self._strategy, group, view, filters) if count >= MIN_AHEAD else None
        calls.recall = ladders.recall if ladders else None
        try:
            yield ladders
        finally:
            calls.recall = before

    # --- a plan that the steps follow

    def _follow(self, draft: _Draft, groups: Sequence[Group], view: StepwiseView) -> Plan:
        """Return the draft plan, with tasks relocated where a filter, score or service rule rejects their node."""
        by_id = {group.id: group for group in groups}
        parts = [*join_improvable(draft.plan, by_id, draft.improvable, view)]
        followed = self._follow_parts(draft, parts, by_id, view)
        if followed is None:
            return draft.plan

        # A correction may take capacity that the plan had for a later group, whose tasks then stay pending. So try
        # again, with corrections limited to the capacity that the whole plan leaves free. Task-by-task strategies need
        # no second try, since there an earlier task always comes first.
        agreed, placed = _count_tasks(parts), _count_tasks(followed.placements)
        is_corrected = self._has_corrected and not self._traits.places_singly
        if is_corrected and any(not self._is_paused(by_id[name]) for name in agreed - placed):
            again = self._follow_parts(draft, parts, by_id, view, taken=view.after(draft.plan))
            if again is not None and _count_tasks(again.placements).total() > placed.total():
                followed, placed = again, _count_tasks(again.placements)

        # The changes may have freed capacity for more tasks.
        rest = []
        after = view.after(draft.plan) if is_corrected else None
        for group in groups:
            # If the plan left tasks pending although they would fit, that was on purpose.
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
        """Check the draft's placements in order, and replace the invalid ones. Return None if nothing changes.

        `taken` is the view with the whole draft applied. If it is given, a correction may use only the capacity that is
        free in that view, plus the capacity of the placement that it replaces.
        """
        placements: list[Placement] = []
        is_changed = draft.is_refused
        for planned in parts:
            group = by_id[planned.group]
            if self._is_paused(group):
                continue
            found: Placement | None = planned
            # An earlier change may have taken capacity that this placement needs, or have freed a better node.
            is_misfit = is_changed and view.why_infeasible(Plan((planned,)))
            if group.id in draft.improvable or (is_changed and self._is_improvable(planned, group, view)):
                own = to_counts(planned, len(view.nodes))
                limit = None if taken is None else own + taken.capacity(group)
                found, is_changed = self._correct(group, view, planned, limit), True
                if taken is not None and found is not None:
                    taken = taken.after(Placement.of(group.id, np.maximum(to_counts(found, len(own)) - own, 0)))
            elif self._needs_steps(group, view) or is_misfit:
                stepped = self._take_steps(group, view, planned.total, planned)
                # An infeasible placement may need other devices on the same nodes.
                if is_misfit or not _has_same_nodes(stepped, planned):
                    found, is_changed = stepped, True
            else:
                self._record_notes(group, view, view.capacity(group), planned)
            if found is not None:
                placements.append(found)
                view = view.after_steps(found) if is_changed else view.after(found)
        return _Followed(placements, view) if is_changed else None

    def _place_rest(self, rest: Sequence[Group], by_id: Mapping[str, Group], view: StepwiseView) -> Iterator[Placement]:
        """Yield placements for the still unplaced tasks `rest`, in the capacity that a changed plan leaves free.

        `by_id` is {group id: the original group with all its tasks}.
        """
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
        """Replace a placement that breaks a rule of its service. `limit`: maximum number of tasks for each node."""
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
        """Return whether corrections have used up a live round's time limit, so the group waits for the next round."""
        return self._has_corrected and self._pause is not None and self._pause.stops(group)

    # --- calls of the strategy

    def _call_place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Call the strategy's `place` and return the plan. Raises InvalidResult if the plan is infeasible."""
        plan = self._request_plan(groups, view)
        _raise_if_infeasible(view.why_infeasible(plan))
        return plan

    def _call_for_draft(self, groups: Sequence[Group], view: StepwiseView) -> _Draft:
        """Call the strategy's `place`, and return the plan as a draft that is then checked task by task.

        An overbooked plan raises InvalidResult. A refusal by filters that change with each task does not.
        """
        plan = self._request_plan(groups, view)
        if reason := view.why_infeasible(plan):
            _raise_if_infeasible(view.why_overbooked(plan) if self._traits.changing_filters else reason)
        return _Draft(plan, find_improvable(plan, groups, view, self._strategy), is_refused=bool(reason))

    def _request_plan(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        plan = validate_plan(call_located(self._strategy.place, groups, view), groups, view)
        self._retries.append(plan.retry_at)
        return plan

    def _record_notes(
        self, group: Group, view: StepwiseView, room: Ints, placement: Placement | None
    ) -> Placement | None:
        """Pass the placement to the checks that produce notes for plugin authors, and return it unchanged."""
        if placement is not None and len(placement.nodes) and not (self._is_trial or view.is_estimate):
            self._calls.plugin_notes.on_placement(self._strategy, group, view, room, placement)
        return placement


def _list_offers(group: Group, view: ClusterView, room: Flags, best: Flags) -> Iterator[Flags]:
    """Yield the node masks that are offered to a strategy, best first, until it accepts one.

    If the zones a and b have 0 and 1 tasks: the best nodes of a, all of a, the best nodes of b, and all of b. The mask
    of all feasible nodes, `room`, is never yielded; the caller offers it last.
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
    """Return {group id: number of its tasks in the placements}."""
    counts = Counter[str]()
    for placement in placements:
        counts[placement.group] += placement.total
    return counts


def _raise_if_infeasible(reason: str | None) -> None:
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
