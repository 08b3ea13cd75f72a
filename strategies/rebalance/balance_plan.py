"""One plan of `rebalance`: it levels the services, then the nodes, and gives each move its gain."""

import math
from collections.abc import Callable, Iterator, Sequence
from functools import cache, cached_property, partial, reduce
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin import (
    NOT_SEARCHED,
    ClusterView,
    Flags,
    Group,
    LocalSearch,
    Move,
    Moves,
    Placement,
    Proof,
    RunningProblem,
    ServiceId,
    ServiceView,
    UnmovedService,
    format_term,
)

from .balance_search import BalanceSearch
from .leveling import ServicePlan
from .measured_load import MeasuredLoad
from .measured_search import MeasuredSearch, find_waking_move
from .misplaced_tasks import RestoringPlan
from .move_reasons import MoveReasons
from .node_load import NOTHING, find_reserves
from .plan_loads import PlanLoads
from .refusal_texts import shortage

#: Maximum number of passes over services that make room for each other.
PASSES = 8
#: Maximum number of searches for one plan.
TRIES = 32
#: Least gain of a move in the excess of its two nodes, times the mean number of tasks on a node.
LEAST_GAIN = 0.012
#: Least gain with measured usage, which changes all the time: that of two nodes 3 % above and below their fair loads.
MOVE_PRICE = 0.002
#: Least gain of an automatic move of a single replica, in the excess without a slack. Times the squared mean number of
#: tasks on a node, it lies between the gains for differences of two and of three tasks; and at most it is the second.
INTERRUPTION_PRICE, MOST_INTERRUPTION_PRICE = 3.0, 0.25
#: Up to so many single replicas and nodes, these tasks are evened out beyond the slack, if most tasks are such.
MOST_TASKS, MOST_NODES = 60, 16
#: Nodes are of equal size if each has this share of the CPUs and memory of the largest.
EQUAL = 0.9
#: Shares are rounded to so many digits, which are equal on all machines.
DIGITS = 6
_CUT_SHORT = Proof(goal=NOT_SEARCHED, value=0, start=0, outcome="greedy", why="its search has reached its limit")


class BalanceRules(NamedTuple):
    """Parameters of the objective."""

    #: Weight of restarting all tasks.
    price: float
    #: Weight of the nodes' loads, relative to the services.
    overall: float
    #: Minimum gain of a move, as a multiple of its cost.
    stop: float
    #: Allowed distance from the target load, as a share of it.
    slack: float


class BalancePlan:
    """A plan under construction that begins with the moves of misplaced tasks, and levels services and nodes."""

    def __init__(self, restored: RestoringPlan, rules: BalanceRules, *, by_usage: bool) -> None:
        self._restored, self._rules = restored, rules
        self._view = restored.view
        self._group_of = cache(self._view.group_of)
        self._running = int(self._view.nodes.tasks.sum())
        self._plans: dict[ServiceId, ServicePlan] = {}
        slack = rules.slack if rules.overall else math.inf
        self._loads = PlanLoads(restored, self._group_of, self._plans.keys(), slack, by_usage=by_usage)
        self._room, self._measured, self._open = self._loads.room, self._loads.measured, self._loads.usable
        self._reserves = find_reserves(self._view.nodes) if rules.overall else {}
        #: The cluster after the moves so far.
        self._result = restored.state
        #: Whether a search has ended at a limit.
        self._is_cut_short = False

    def level(self, *, is_requested: bool) -> None:
        """Level the services, and then the nodes. Each pass uses the room that the one before made."""
        state = branch = self._restored.state
        for service in self._view.services.values():
            if service.mode == "replicated" and not _is_level(state, self._group_of(service.id)):
                plan = self._plan_of(service, branch)
                plan.update(branch)
                if why := self._restored.objection(service):
                    why = self._restored.why_staying(service, self._view.nodes.ids[int(plan.start.argmax())])
                plan.forbid(why)
                if plan.has_moves and self._is_depended_pod(service) and self._breaks_term(plan):
                    plan.forbid("a move would violate an affinity term of another service")
                branch = self._with_numbers(branch, plan)
        branch = self._update(branch)
        if self._measured is not None:
            branch = self._relieve_by_usage(self._measured, branch)
        else:
            levelled = branch = self._improve_without_single_replicas(branch)
            branch = self._improve(branch)
            if (found := self._even_single_replicas(levelled, branch)) is not None:
                branch = self._improve(found)
        wanted = {plan: plan.numbers for plan in self._plans.values()}
        if self._measured is None and not self._levels_first and self._is_worse(branch):
            branch = self._level_where_it_pays()
        if self._measured is None and self._rules.overall and not is_requested:
            branch = self._spare_single_replicas(branch)
        self._result = branch
        for plan in self._plans.values():
            reason = "" if not plan.forbidden and _is_level(branch, plan.group) else plan.reason(branch)
            if reason and plan.skew.excess(plan.numbers) > plan.skew.excess(wanted.get(plan, plan.numbers)):
                reason = "levelling it would make the loads of the nodes too uneven"
            if reason:
                self._restored.keep(plan.service, reason)

    def _relieve_by_usage(self, load: MeasuredLoad, branch: ClusterView) -> ClusterView:
        """Return the branch after the moves that lower the cost by measured usage."""
        price = self._move_price
        if self._is_uneven(branch):
            sources = load.usable
        elif self._plans or load.may_gain(price):  # Without plans, all services are level: only loads can gain.
            sources = load.find_sources(price / 2)
        else:
            return branch
        if sources.any() and (plans := self._movable_plans(branch, sources)):
            earlier, several = {plan: plan.numbers for plan in plans}, _without_single_replicas(plans)
            if not several or len(several) == len(plans) or self._search_by_usage(several, branch, load) > price / 2:
                for plan, numbers in earlier.items():
                    plan.numbers, plan.chosen = numbers, []
                self._search_by_usage(plans, branch, load)
        changed = (plan for plan in self._plans.values() if plan.numbers is not plan.start)
        return reduce(self._with_numbers, changed, branch)

    def _search_by_usage(self, plans: Sequence[ServicePlan], branch: ClusterView, load: MeasuredLoad) -> float:
        """Change the plans, and return the highest cost of a node that is left."""
        for is_exact in (False, True):
            search = MeasuredSearch(plans, branch, load, is_exact=is_exact)
            left = search.relieve(self._move_price, MOVE_PRICE if self._rules.stop else self._move_price)
            if not search.is_refused:
                break
        self._is_cut_short |= search.is_cut_short
        return left

    def _with_numbers(self, branch: ClusterView, plan: ServicePlan) -> ClusterView:
        """Return the branch with the plan's number of tasks on each node."""
        if self._room is not None:
            self._room.claim(plan.service.id, plan.numbers - plan.start)
        change = plan.numbers - branch.nodes.tasks_of(plan.service.id)
        return branch.after(Placement.of(plan.group.id, change)) if change.any() else branch

    def _search(
        self, plans: Sequence[ServicePlan], branch: ClusterView, run: Callable[[BalanceSearch], ClusterView | None]
    ) -> ClusterView | None:
        """Return the result of a fast search, or of an exact one if the host refuses that."""
        if not plans:
            return None
        for is_exact in (False, True):
            search = BalanceSearch(plans, branch, self._room, is_exact=is_exact)
            found = run(search)
            if not search.is_refused:
                break
        self._is_cut_short |= search.is_cut_short
        return found if found is None or self._room is None else reduce(self._with_numbers, plans, found)

    @cached_property
    def _levels_first(self) -> bool:
        """Whether services are levelled whatever that does to the loads. That is so on nodes of equal size."""
        sizes = (each[self._open] for each in (self._view.nodes.cpu_total, self._view.nodes.memory_total))
        return not self._rules.overall or all((each >= EQUAL * each.max(initial=0)).all() for each in sizes)

    def _is_worse(self, branch: ClusterView) -> bool:
        """Return whether the moves for balance raise the imbalance. None of them makes a service less level."""
        state = self._restored.state
        change = self._rules.overall * (self._loads.reported(branch).excess - self._loads.reported(state).excess)
        for plan in self._plans.values():
            if change > NOTHING and plan.has_moves:
                change += (plan.skew.excess(plan.numbers) - plan.skew.excess(plan.start)) * plan.weight(self._running)
        return change > NOTHING

    def _level_where_it_pays(self) -> ClusterView:
        """Begin again, and return the branch after only those moves that lower the whole imbalance."""
        branch = self._restored.state
        for plan in self._plans.values():
            plan.numbers = plan.start
        plans, load = self._movable_plans(branch), self._loads.reserved(branch)
        weights = [plan.weight(self._running) * load.width / self._rules.overall for plan in plans]
        for _ in range(TRIES):
            relieve = partial(BalanceSearch.relieve_nodes, load=self._loads.reserved(branch), price=self._move_price)
            found = self._search(plans, branch, relieve) or self._search(
                plans, branch, partial(relieve, weights=weights)
            )
            if found is None:
                return branch
            branch = found
        self._is_cut_short = True
        return branch

    def _improve(self, branch: ClusterView) -> ClusterView:
        """Return the branch after all moves that relieve nodes, and all swaps that level services."""
        for _ in range(TRIES):
            found = self._swap_to_level(branch) or self._relieve_nodes(branch)
            if found is None:
                return branch
            branch = self._update(found)
        self._is_cut_short = True
        return branch

    def _improve_without_single_replicas(self, branch: ClusterView) -> ClusterView:
        """Return the branch after the moves that relieve nodes and interrupt no service, if others might follow."""
        if len({service.replicas > 1 for service in self._in_play}) > 1:
            for _ in range(TRIES):
                if (found := self._relieve_nodes(branch, _without_single_replicas)) is None:
                    break
                branch = self._update(found)
        return branch

    def _spare_single_replicas(self, branch: ClusterView) -> ClusterView:
        """Return the branch without those moves of single replicas that are not worth an interruption.

        The first task of an empty node always is.
        """
        plans = [plan for plan in self._plans.values() if plan.service.replicas == 1 and plan.has_moves]
        tied = set(self._view.depended_services)  # They move together with others.
        plans = [plan for plan in plans if plan.service.id not in tied]
        if not plans:
            return branch
        load = self._loads.reserved(branch, has_slack=False)
        amounts = load.amounts.copy()
        price = min(INTERRUPTION_PRICE * (load.width / max(1, self._running)) ** 2, MOST_INTERRUPTION_PRICE)

        def find_gain(plan: ServicePlan) -> float:
            nodes = (change := plan.start - plan.numbers).nonzero()[0]
            without = amounts[:, nodes] + np.outer(load.need(plan.group), change[nodes])
            return round(float((load.measure(nodes, without) - load.measure(nodes, amounts[:, nodes])).sum()), DIGITS)

        for plan in sorted(plans, key=find_gain):
            change = plan.start - plan.numbers
            is_idle = find_gain(plan) < price and branch.nodes.guests[plan.numbers.argmax()] > 1
            if is_idle and RunningProblem.after_changes(branch, [(plan.group, change)]) is not None:
                amounts += np.outer(load.need(plan.group), change)
                plan.numbers = plan.start
                branch = self._with_numbers(branch, plan)
        return branch

    def keep_loading_services(self) -> None:
        """Give the reason for each service that stays although a move of it would relieve a node."""
        load, nodes = self._loads.reported(self._result), self._result.nodes
        heights = load.heights(load.amounts)
        heavy = (load.usable & (heights > NOTHING) & (nodes.tasks > 1)).nonzero()[0]
        if self._measured and self._result is not self._restored.state:  # These loads lack the moves.
            return
        if not self._rules.overall or load.highest_excess <= 4 * self._least_gain or not len(heavy):
            return
        for service in self._view.services.values():
            if service.mode.startswith("global") or service.id in self._restored.unmoved:
                continue
            counts = nodes.tasks_of(service.id)
            source = int(heavy[counts[heavy].argmax()])
            better = load.usable & (counts < counts[source])
            better &= (
                load.heights(load.amounts + load.need(self._group_of(service.id))[:, None]) < heights[source] - NOTHING
            )
            if better.any() and (why := self._why_staying(service, source, better)):
                self._restored.keep(service, why)

    def _why_staying(self, service: ServiceView, node: int, better: Flags) -> str:
        nodes = self._view.nodes
        refusals = [each for each in self._result.refusals(self._group_of(service.id)) if each.mask[better].any()]
        refusals = [each for each in refusals if each.kind != "partner"]
        if refusals and np.any([each.mask for each in refusals], axis=0)[better].all():
            return f"no emptier node takes it: {'; '.join(shortage(each, better, nodes) for each in refusals)}"
        return self._restored.why_staying(service, nodes.ids[node])

    def _even_single_replicas(self, levelled: ClusterView, branch: ClusterView) -> ClusterView | None:
        """Return the branch with the best nodes for single replicas; None if `branch` has them, or the swarm is large.

        The slack decides whether they move at all, with the loads on `levelled`. If so, they go all the way.
        """
        rules, nodes = self._rules, self._open.nonzero()[0].tolist()
        services = [one for one in self._in_play if one.replicas == 1 and not self._is_depended_pod(one)]
        if not (rules.overall and not rules.stop and 0 < len(services) <= MOST_TASKS and len(nodes) <= MOST_NODES):
            return None
        if 2 * len(services) <= sum(one.replicas for one in self._in_play):
            return None
        load, before = self._loads.reserved(branch), self._loads.reserved(levelled).excess
        plans = [self._plan_of(service, branch) for service in services] if before > NOTHING else []
        plans = [plan for plan in plans if plan.settles and not plan.tiers.any() and plan.start[nodes].sum() == 1]
        plans = [plan for plan in plans if not plan.count_staying(int(plan.start.argmax()))]
        if not plans:
            return None
        earlier, even = {plan: plan.numbers for plan in plans}, self._loads.reserved(branch, has_slack=False)
        found = self._search(plans, branch, lambda search: search.relieve_nodes(even, MOVE_PRICE, tries_all=True))
        if found is None or self._loads.reserved(found).excess <= min(
            load.excess + NOTHING, before - self._least_gain / load.width
        ):
            return found
        for plan, numbers in earlier.items():
            plan.numbers = numbers
        return None

    def _plan_of(self, service: ServiceView, branch: ClusterView) -> ServicePlan:
        found = self._plans.get(service.id)
        if found is None:
            tasks, least = self._restored.tasks_of(service), self._rules.stop * self._rules.price
            count = int(self._view.nodes.tasks_of(service.id).sum()) + tasks.pending
            group = self._view.group_of(service.id, max(1, count))
            found = ServicePlan(
                service, group, tasks, self._restored.state, branch.nodes.tasks, least, self._reserves, self._room
            )
            self._plans[service.id] = found
        return found

    def _update(self, branch: ClusterView) -> ClusterView:
        """Balance each service with the room that the others made. Return the branch after all plans."""
        for _ in range(PASSES):
            before = branch
            for plan in self._plans.values():
                if plan.update(branch):
                    branch = self._with_numbers(branch, plan)
            if branch is before:
                return branch
        self._is_cut_short = True
        return branch

    def _is_depended_pod(self, service: ServiceView) -> bool:
        """Return whether rules of pods are about the service. No problem has a model of these."""
        view = self._view
        return service.id in view.depended_services and view.pod_preferences(self._group_of(service.id)) is not None

    def _breaks_term(self, plan: ServicePlan) -> bool:
        """Return whether the plan's moves would violate further terms."""
        ids = self._view.nodes.ids
        moves = tuple(Move(task.id, ids[target], "") for task, _, target in plan.moves())
        return len(self._restored.state.after(Moves(moves=moves)).violations()) > len(self._restored.state.violations())

    @cached_property
    def _in_play(self) -> list[ServiceView]:
        return [service for service in self._view.services.values() if not self._restored.objection(service)]

    @property
    def _least_gain(self) -> float:
        return max(MOVE_PRICE * bool(self._room), LEAST_GAIN * int(self._open.sum()) / max(1, self._running))

    @property
    def _move_price(self) -> float:
        rules, width = self._rules, int(self._open.sum())
        return max(self._least_gain, rules.stop * rules.price / max(1, self._running) * width / rules.overall)

    def _movable_plans(self, branch: ClusterView, sources: Flags | None = None) -> list[ServicePlan]:
        """Return the plans that a search may change. With `sources`, services without a task there need none."""
        if sources is None:
            services = self._in_play
        else:
            services = [*self._view.services.values()]
            counts = np.array([branch.nodes.tasks_of(one.id) for one in services]).reshape(len(services), len(sources))
            found = zip(services, counts[:, sources].sum(axis=1).tolist(), strict=True)
            concerned = (one for one, is_there in found if is_there or one.id in self._plans)
            services = [one for one in concerned if not self._restored.objection(one)]
        plans = (self._plan_of(service, branch) for service in services if not self._is_depended_pod(service))
        return [plan for plan in plans if plan.settles]

    def _relieve_nodes(
        self, branch: ClusterView, choose: Callable[[list[ServicePlan]], list[ServicePlan]] = list
    ) -> ClusterView | None:
        """Return the branch after moves and swaps of the chosen plans that even out the loads; None without any."""
        if not self._rules.overall or (load := self._loads.reserved(branch)).excess <= NOTHING:
            return None
        price = self._move_price
        if load.highest_excess <= (4 * price if len(branch.nodes) > LocalSearch.LARGE else price / 2):
            return None
        plans = choose(self._movable_plans(branch))
        return self._search(plans, branch, lambda search: search.relieve_nodes(load, price))

    def _swap_to_level(self, branch: ClusterView) -> ClusterView | None:
        """Return the branch after swaps for the services that lack room to be level; None if there are none."""
        if not self._is_uneven(branch):
            return None
        return self._search(self._movable_plans(branch), branch, BalanceSearch.level_services)

    def _is_uneven(self, branch: ClusterView) -> bool:
        moving = (plan for plan in self._plans.values() if plan.settles and plan.may_be_uneven)
        return any(not _is_level(branch, plan.group) and plan.skew.excess(plan.numbers) for plan in moving)

    def build(self) -> Moves:
        """Return the plan, with the gain and cost of each move."""
        view, nodes, rules = self._view, self._view.nodes, self._rules
        moved, unmoved = self._restored.moved, self._restored.unmoved
        steps = [*self._misplaced_steps(), *self._balancing_steps()]
        load = self._loads.reported(view)
        running = max(1, self._running)
        violations = len(self._restored.state.violations())
        if violations:
            violations = len(view.after(Moves(moves=tuple(move for _, _, _, move in steps))).violations())
        before = rules.overall * load.excess + (violations + len(moved)) / running
        uneven = [plan for plan in self._plans.values() if not _is_level(view, plan.group)]
        plans = dict.fromkeys([*(step[0] for step in steps), *uneven])
        # The moves of a service that is level, and stays so, gain nothing for it.
        weights = {plan: plan.weight(running) for plan in (plans if moved else uneven)}
        held = {plan: nodes.tasks_of(plan.service.id).astype(np.int64) for plan in weights}
        for plan in uneven:
            before += plan.skew.excess(held[plan]) * weights[plan]
        now, cost = before, round(rules.price / running, DIGITS)
        need = cache(lambda plan, task: load.need(plan.group, task and view.task(task)))
        # Measured loads include the moves of misplaced tasks.
        needs = [
            need(plan, move.task) * (move.task not in moved) if self._measured else need(plan, None)
            for plan, _, _, move in steps
        ]
        sources, targets = (np.array([step[at] for step in steps], np.int64) for at in (1, 2))
        shifts = load.changes(np.array(needs), sources, targets)
        bound = sum(plan.count_fewest_moves() for plan in uneven if plan.has_moves and (plan.start == held[plan]).all())
        moves = []
        for (plan, source, target, move), shift in zip(steps, shifts.tolist(), strict=True):
            gain = (move.task in moved) / running - rules.overall * shift
            if (numbers := held.get(plan)) is not None:
                gain -= plan.change(numbers, source, target) * weights[plan]
                numbers[source] -= 1
                numbers[target] += 1
            now -= gain
            share = max(0.0, gain) / before if before > 0 else 0.0
            moves.append(replace(move, gain=round(share, DIGITS), cost=cost))
        if self._measured is not None and not moves and nodes.asleep.any():
            moves += filter(None, [find_waking_move(self._measured, self._movable_plans(view))])
        return Moves(
            moves=tuple(moves),
            kept=tuple(UnmovedService(each, unmoved[each]) for each in view.services if each in unmoved),
            imbalance_before=round(before, DIGITS),
            imbalance_after=round(max(0.0, now), DIGITS),
            bound=len(moved) + bound,
            proof=_CUT_SHORT if self._is_cut_short else None,
        )

    def _misplaced_steps(self) -> Iterator[tuple[ServicePlan, int, int, Move]]:
        """Yield the moves of misplaced tasks with the plan of their service, source and target."""
        for move in self._restored.moved.values():
            task = self._view.task(move.task)
            assert task is not None, f"the plan moves the task {move.task}, which is gone"
            source, target = self._view.nodes.index(task.node_id), self._view.nodes.index(move.to)
            assert source is not None, f"task {task.id} is on {task.node_id}, which is no node"
            assert target is not None, f"the plan moves a task to {move.to}, which is no node"
            yield self._plan_of(self._view.services[task.service], self._restored.state), source, target, move

    def _balancing_steps(self) -> Iterator[tuple[ServicePlan, int, int, Move]]:
        """Yield the moves that balance the services, with plan, source and target."""
        ids, reasons = self._view.nodes.ids, MoveReasons(self._restored.state.nodes, self._loads.memory, self._measured)
        for plan in list(self._plans.values()):
            if plan.has_moves:
                moves, terms = list(plan.moves()), self._view.terms(plan.service.id)
                ties = (term for term in terms if term.hard and term.is_about_tasks and not term.avoid)
                tie = "".join(f"; it keeps {format_term(term)}" for term in ties)
                for (task, source, target), reason in zip(
                    moves, reasons.of(plan, [each[1:] for each in moves]), strict=True
                ):
                    yield plan, source, target, Move(task.id, ids[target], reason + tie)


def _without_single_replicas(plans: list[ServicePlan]) -> list[ServicePlan]:
    return [plan for plan in plans if plan.service.replicas > 1]


def _is_level(view: ClusterView, group: Group) -> bool:
    """Return whether a quick check shows a level service: no preferences, and a difference of at most one."""
    nodes = view.nodes
    numbers = nodes.tasks_of(group.service)
    if len(numbers) and numbers.item(numbers.argmax()) <= 1 and not view.spread_preferences(group):
        return True
    return not nodes.ready.any() or bool(np.ptp(numbers[nodes.ready]) <= 1 and not view.spread_preferences(group))
