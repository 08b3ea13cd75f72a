"""Places tasks one by one, so that each gets the filters and scores of the cluster as it then is.

**The problem.** A strategy reads filters and scores once, and then places a whole group. That is fast, but wrong for
code whose results change with each task. And a service's own rules, and a preference that *decides*, must hold under
any strategy.

**The idea.** Each task is one step. The host calls the hooks, and refuses all nodes but the best by the keys of
`precedence`. The strategy chooses among the rest. A strategy that plans a batch as a whole does that first, and each
step takes a node of its plan if it can. Groups whose code declares that it needs no steps take none; see `shortcuts`.
A placement that breaks a rule of its service is *corrected*: by steps if they lose nothing, and else by `correction`.
Code that is provably pure is called seldom, and many steps are taken at once; see `look_ahead`.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager

import numpy as np
from msgspec.structs import replace

from swarmlab.framework.reductions import has_room
from swarmlab.plugin.decisions import Flags, Floats, Ints, Placement, Plan, Refusals
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.calls.circuit_breaker import InvalidResult
from swarmlab.plugin.hosting.hook_calls import HookCalls
from swarmlab.plugin.hosting.hooks.validation import call_located, validate_plan
from swarmlab.plugin.hosting.placement.correction import NOT_PREFERRED, PlacementCorrection, join_placements, to_counts
from swarmlab.plugin.hosting.placement.jumps import GroupJumps
from swarmlab.plugin.hosting.placement.look_ahead import GroupLadders
from swarmlab.plugin.hosting.placement.stepwise_view import StepwiseView
from swarmlab.plugin.placing import place_on_first_node, place_on_node
from swarmlab.plugin.precedence import keep_best, may_improve
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView

#: Fewest tasks of a group for which results are reused. New ladders need more; see `look_ahead.LADDER_STEPS`.
LEAST_AHEAD = 3


class StepwisePlanner:
    """Makes the validated plans of one strategy. `is_trial`: they are never applied, and so get no notes."""

    def __init__(self, calls: HookCalls, strategy: Strategy, *, is_trial: bool) -> None:
        self._is_trial = is_trial
        self._calls, self._strategy, self._traits = calls, strategy, calls.traits_of(strategy)
        self._retries: list[int | float | None] = []
        self._pause = None if is_trial else calls.pause
        #: Whether it has corrected a placement. Steps may then take long, so all of them can be paused.
        self._has_corrected = False

    def plan(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return the plans for the batches of `groups`, as one."""
        batches = view.batches(groups)
        if len(batches) < 2:
            plan = self._plan_batch(batches[0] if batches else groups, view)
        else:
            placements, unplaced = list[Placement](), None
            for batch in batches:
                if batch is not unplaced:  # If one pod of a group has no node, the next one has none either.
                    plan = self._plan_batch(batch, view)
                    placements += plan.placements
                    view, unplaced = view.after(plan), None if any(each.total for each in plan.placements) else batch
            plan = Plan(tuple(placements))
        return replace(plan, retry_at=min(filter(None, self._retries))) if any(self._retries) else plan

    def place_alone(self, one: Group, view: StepwiseView) -> Placement | None:
        """As `Host.place_alone`."""
        room = view.capacity(one)
        if not has_room(room):
            return None
        if not (self._traits.hooks.scorers or view._has_service_rules(one)):
            return place_on_first_node(one, room, self._strategy.order(one, view))
        return self._place_stepwise(one, view, room)

    def _call_place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        plan = self._request_plan(groups, view)
        _reject_misfit(view.why_infeasible(plan))
        return plan

    def _call_for_draft(self, groups: Sequence[Group], view: StepwiseView) -> tuple[Plan, bool]:
        """Return a plan for steps to follow, and whether the filters object to it as a whole.

        That is no fault: a filter may open a node after some of the tasks, which only the steps can check.
        """
        plan = self._request_plan(groups, view)
        if reason := view.why_infeasible(plan):
            _reject_misfit(view.why_overbooked(plan) if self._traits.changing_filters else reason)
        return plan, bool(reason)

    def _request_plan(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        plan = validate_plan(call_located(self._strategy.place, groups, view), groups, view)
        self._retries.append(plan.retry_at)
        return plan

    def _plan_batch(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        if self._pause is not None and groups and not (groups := self._pause.select(groups)):
            return Plan()
        if not isinstance(view, StepwiseView):
            return self._call_place(groups, view)
        if not (self._traits.may_step or _has_weighted_terms(groups, view)):
            plan = self._call_place(groups, view)
            improvable = self._find_improvable(plan, groups, view)
            return self._follow(groups, view, plan, improvable) if improvable else plan
        if not self._traits.places_singly:
            plan, is_refused = self._call_for_draft(groups, view)
            return self._follow(groups, view, plan, self._find_improvable(plan, groups, view), is_changed=is_refused)
        placements: list[Placement] = []
        for group in groups:
            if self._pause is not None and self._pause.stops(group):
                continue
            room = view.capacity(group)
            if not has_room(room) or (group.job and room.sum() < group.count):
                continue
            if not self._needs_steps(group, view):
                plan = self._call_place((group,), view)
                if self._find_improvable(plan, (group,), view):
                    plan = self._follow((group,), view, plan, {group.id})
                else:
                    self._examine(group, view, room, next(iter(plan.placements), None))
                placements += plan.placements
                view = view.after(plan) if len(groups) > 1 else view
            elif placement := self._place_stepwise(group, view, room):
                placements.append(placement)
                view = view.after_steps(placement)
            if self._pause is not None and any(each.total for each in placements[-1:]):
                self._pause.on_placement()
        return Plan(tuple(placements))

    def _place_stepwise(self, group: Group, view: StepwiseView, room: Ints) -> Placement | None:
        if group.count == 1 and self._traits.follows_order and view.is_unrelated(group):
            placement = self._place_by_order(group, view, room, view._list_keys(group, room))
            return self._examine(group, view, room, placement)
        return self._take_steps(group, view, group.count)

    def _place_by_order(self, one: Group, view: ClusterView, room: Ints, keys: Sequence[Floats]) -> Placement | None:
        """Return what the strategy would choose among the best nodes by the `keys`, without a plan."""
        if keys:
            first = int(keys[0].argmin())
            is_tied = np.count_nonzero(keys[0] == keys[0].item(first)) > 1
            if room.item(first) and not is_tied:
                return place_on_node(one, first)
        return place_on_first_node(one, room, (*keys, *self._strategy.order(one, view)))

    def _examine(self, group: Group, view: ClusterView, room: Ints, placement: Placement | None) -> Placement | None:
        """Add the notes about a placement, and return it."""
        if placement is not None and len(placement.nodes) and not (self._is_trial or view.is_estimate):
            self._calls.plugin_notes.on_placement(self._strategy, group, view, room, placement)
        return placement

    def _needs_steps(self, group: Group, view: ClusterView) -> bool:
        if self._traits.has_plain_place and view._has_service_rules(group):  # So it is not called twice for a task.
            return True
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

    def _find_filters(self, group: Group) -> set[str]:
        """Return the plugins whose filters are called for each task. A filter of columns gets a job as a whole."""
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

    def _find_improvable(self, plan: Plan, groups: Sequence[Group], view: StepwiseView) -> set[str]:
        """Return the groups with a task for which the rules of its service prefer a node that still has room."""
        ruled = {group.id: group for group in groups if view._has_service_rules(group)}
        if not ruled or view.is_estimate:
            return set()
        end = view.after(plan) if self._strategy.trades_preferences else None
        left, used = Counter(each.group for each in plan.placements), defaultdict[str, list[Ints]](list)
        found = set[str]()
        for placement in plan.placements:
            before, view = view, end or view.after(placement)
            left[placement.group] -= 1
            used[placement.group].append(placement.nodes)
            if (group := ruled.get(placement.group)) is None or left[group.id]:
                continue
            rules, nodes = view._read_service_rules(group), np.concatenate(used[group.id])
            if not group.preferences and rules.failing is not None:  # Pods are spread without the host.
                nodes = nodes[rules.failing[nodes]]
            if may_improve(rules, view.nodes, nodes, view.nodes.ready):  # This calls no filter, and mostly says no.
                room = _find_room_left(group, before, placement) if end is None else end.capacity(group) > 0
                if may_improve(rules, view.nodes, nodes, room):
                    found.add(group.id)
        return found

    def _follow(
        self, groups: Sequence[Group], view: StepwiseView, plan: Plan, improvable: Set[str], *, is_changed: bool = False
    ) -> Plan:
        """Return the batch's plan, with other nodes for tasks that a filter or a key keeps from theirs.

        `improvable`: the result of `_find_improvable`. `is_changed`: the plan is not known to fit.
        """
        by_id = {group.id: group for group in groups}
        parts = [*_join_improvable(plan, by_id, improvable, view)]
        followed = self._follow_parts(parts, by_id, view, improvable, is_changed=is_changed)
        if followed is None:
            return plan
        placements, end = followed
        agreed, placed = _count_tasks(parts), _count_tasks(placements)
        # A plan in steps has lost nothing by a correction: it may leave a task pending for an earlier one, too.
        is_corrected = self._has_corrected and not self._traits.places_singly
        if is_corrected and any(not self._is_paused(by_id[name]) for name in agreed - placed):
            again = self._follow_parts(parts, by_id, view, improvable, is_changed=is_changed, taken=view.after(plan))
            if again is not None and _count_tasks(again[0]).total() > placed.total():
                (placements, end), placed = again, _count_tasks(again[0])
        rest, after = [], view.after(plan) if is_corrected else None
        for group in groups:
            # Tasks that the plan has left pending beside free room wait on purpose.
            waits = after is not None and (view.capacity(group) * after.capacity(group)).any()
            if (count := (agreed[group.id] if waits else group.count) - placed[group.id]) > 0:
                rest.append(replace(group, count=count))
        return Plan((*placements, *self._place_rest([each for each in rest if not self._is_paused(each)], by_id, end)))

    def _follow_parts(
        self,
        parts: Sequence[Placement],
        by_id: Mapping[str, Group],
        view: StepwiseView,
        improvable: Set[str],
        *,
        is_changed: bool,
        taken: StepwiseView | None = None,
    ) -> tuple[list[Placement], StepwiseView] | None:
        """Return the placements of `_follow`, and the branch after them; None if the plan stands.

        `taken`: the branch after all parts. If it is given, a correction gets only the room that is free there.
        """
        placements: list[Placement] = []
        for planned in parts:
            group = by_id[planned.group]
            if self._is_paused(group):
                continue
            found: Placement | None = planned
            # A change may have taken the room that the plan counts on, or have left better room.
            is_misfit = is_changed and view.why_infeasible(Plan((planned,)))
            if group.id in improvable or (is_changed and self._find_improvable(Plan((planned,)), (group,), view)):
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
        return (placements, view) if is_changed else None

    def _place_rest(self, rest: Sequence[Group], by_id: Mapping[str, Group], view: StepwiseView) -> Iterator[Placement]:
        """Yield placements in the room that a changed plan has not used. `by_id` has the whole groups."""
        plan = self._call_for_draft(rest, view)[0] if rest else Plan()
        for planned in _join_improvable(plan, by_id, self._find_improvable(plan, rest, view), view):
            if self._is_paused(group := by_id[planned.group]):
                continue
            if self._find_improvable(Plan((planned,)), (group,), view):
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

    def _is_paused(self, group: Group) -> bool:
        """Return whether corrections have used up the time of a live round, so that the group waits for the next."""
        return self._has_corrected and self._pause is not None and self._pause.stops(group)

    def _take_steps(
        self, group: Group, view: StepwiseView, count: int, planned: Placement | None = None
    ) -> Placement | None:
        """Return the placement of up to `count` tasks of a group; None if there is none, or only a part of a job."""
        if not count:
            return None
        one, changing = group if group.count == 1 else replace(group, count=1), self._find_filters(group)
        refusals, tied_room = view.read_filters(group), view.find_tied_room(group)
        changing -= self._find_group_filters(group, one, view, changing)
        fixed = [each for each in refusals if each.plugin not in changing]
        steps, (held, wanted), left = list[Placement](), np.zeros((2, len(view.nodes)), np.int64), count
        if planned is not None:
            wanted[planned.nodes] = planned.counts
        with self._looking_ahead(group, view, count, changing) as ladders:
            is_free = planned is None and tied_room is None
            jumps = GroupJumps(group, ladders, self._call_place) if ladders and is_free else None
            while left:
                if steps:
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
                # The first task and the last one take a step, which adds the notes.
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

    @contextmanager
    def _looking_ahead(
        self, group: Group, view: ClusterView, count: int, filters: Collection[str]
    ) -> Iterator[GroupLadders | None]:
        """Let ladders answer the calls for the group in this context, if it has enough tasks for that."""
        calls, before = self._calls, self._calls.recall
        ladders = GroupLadders(calls, self._strategy, group, view, filters) if count >= LEAST_AHEAD else None
        calls.recall = ladders.recall if ladders else None
        try:
            yield ladders
        finally:
            calls.recall = before

    def _take_step(
        self,
        group: Group,
        one: Group,
        view: StepwiseView,
        refusals: Sequence[Refusals],
        wanted: Ints,
        tied: Flags | None,
    ) -> Placement | None:
        """Return the placement of the next task. `wanted`: the rest of a plan; `tied`: nodes that leave enough room."""
        step = view if one is group and tied is None else view.with_step(group, one, refusals)
        capacity = step.capacity(one)
        best = room = capacity > 0
        if not room.any():
            return None
        # A plan has passed the check of the service's rules, so only scores keep a task from its nodes.
        is_planned = (room & (wanted > 0)).any()
        keys = view._list_deciding_keys(group) if is_planned else view._list_keys(group, room)
        if self._traits.follows_order and view.is_unrelated(group):
            return self._examine(group, view, capacity, self._place_by_order(one, step, capacity, keys))
        if tied is not None and (room & (tied | (wanted > 0))).any():
            best = room & (tied | (wanted > 0))
        best = keep_best(best, keys)
        if (wanted * best).max() > 0:
            return self._examine(group, view, capacity, place_on_node(group, int((wanted * best).argmax())))
        whole = view.with_step(group, one, refusals) if step is view else step
        offers = _list_offers(group, view, room, best)
        narrowed = (view.with_step(group, one, [*refusals, Refusals(~each, NOT_PREFERRED)]) for each in offers)
        plans = self._list_answers(one, narrowed, whole)
        chosen = next((found for plan in plans for found in plan.placements if found.total), None)
        if chosen is None and is_planned:  # It declines single tasks, but its plan has agreed to place this one.
            offered = view.with_step(group, group, [*refusals, Refusals(~best, NOT_PREFERRED)])
            answer = join_placements(group, self._request_plan((group,), offered).placements, view)
            named = to_counts(answer, len(best)) * best
            chosen = place_on_node(
                group, int((named if named.any() else keep_best(room & (wanted > 0), keys)).argmax())
            )
        return self._examine(group, view, capacity, chosen)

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


def _list_offers(group: Group, view: ClusterView, room: Flags, best: Flags) -> Iterator[Flags]:
    """Yield the nodes that a strategy gets until it takes one, before all with `room`: the best, then by domain."""
    if (best == room).all():
        return
    yield best
    left = room
    while left.any():
        domain = keep_best(left, view._list_keys(group, left, has_scores=False))
        scored = keep_best(domain, view._list_deciding_keys(group))
        for nodes in (scored, domain) if (scored != domain).any() else (domain,):
            if (nodes != best).any() and (nodes != room).any():
                yield nodes
        left = left & ~domain


def _join_improvable(
    plan: Plan, by_id: Mapping[str, Group], improvable: Set[str], view: ClusterView
) -> Iterator[Placement]:
    """Yield the placements that have tasks. Those of an improvable group become one, in the place of its first."""
    parts = defaultdict[str, list[Placement]](list)
    for placement in plan.placements:
        parts[placement.group].append(placement)
    for placement in (each for each in plan.placements if len(each.nodes)):
        if placement.group not in improvable:
            yield placement
        elif own := parts.pop(placement.group, None):
            yield join_placements(by_id[placement.group], own, view)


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


def _find_room_left(group: Group, before: ClusterView, placement: Placement) -> Flags:
    """Return the nodes with room after the placement, by the filters that the strategy has seen."""
    room = before.capacity(group).copy()
    room[placement.nodes] -= placement.counts
    return room > 0


def _has_same_nodes(one: Placement | None, other: Placement) -> bool:
    return one is not None and np.array_equal(one.nodes, other.nodes) and np.array_equal(one.counts, other.counts)
