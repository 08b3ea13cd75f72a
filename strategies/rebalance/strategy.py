"""Strategy `rebalance`: places tasks as `spread` does, and restores the balance with the fewest moves."""

import math
from collections.abc import Iterator, Mapping
from functools import cached_property, partial
from itertools import chain, islice
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin import (
    SECOND,
    ClusterView,
    Flags,
    Group,
    Ints,
    Move,
    Moves,
    Placement,
    PluginError,
    ServiceId,
    ServiceView,
    Trigger,
    UnmovedService,
)

from ..spread import Spread
from .level_counts import moves_between
from .leveling import ServicePlan, capacity_for, unsuitable_nodes
from .memory_load import MemoryLoad
from .misplaced_tasks import RestoringPlan, find_returns, find_violations
from .move_reasons import MoveReasons
from .node_load import NOTHING, LoadRelief, NodeLoadModel
from .refusal_texts import shortage
from .single_replicas import MOST_NODES, MOST_TASKS, EvenSearch, SingleReplica

#: Maximum number of passes over services that make room for each other.
PASSES = 8
#: Maximum number of steps of the search, and of exchanges that are tried in each.
TRIES = 32
#: Number of the fullest, and of the emptiest, nodes of a service that are considered for an exchange.
FEW = 4
#: Shares are rounded to so many digits, which are equal on all machines.
DIGITS = 6


class BalanceRules(NamedTuple):
    """Parameters of the objective."""

    #: Weight of restarting all tasks.
    price: float
    #: Weight of the nodes' loads, relative to the services.
    overall: float
    #: Minimum gain of a move, as a multiple of its cost.
    stop: float
    #: Allowed distance from the mean load, as a share of it.
    slack: float


class Rebalance(Spread):
    """Places tasks as `spread` does, and on a trigger levels each service again with the fewest moves.

    Four things are done for each service whose tasks may move, each without harm to earlier ones:

    1. Tasks that violate a constraint or a hard affinity term move to a node that satisfies it.
    2. Tasks on a worse ranked choice ("A else B") return to a better one that has room again, if the service allows it.
    3. Tasks are levelled over the nodes that can run them, as `spread` would have placed them: first over domains if
       there are spread preferences, then over nodes, to a difference of at most one if there is room. If a node must
       keep one task more, it is one that saves a move, or else the one with the fewest tasks in all.
    4. Nodes with a higher total load give tasks to nodes with a lower one, as long as every service stays as level as
       it is. The load is the share of memory: measured, else reserved, else by the number of tasks. All tasks count,
       also those that may not move.

    A node that accepts no new tasks (paused, drained, down) keeps its tasks, except for 1. The newest tasks of a
    crowded node move, because they lose least. The plan says where tasks end; the rebalancer finds the order of the
    moves. docs/reference/strategy-formulas.md has the formula.

    Args:
        price: Weight of restarting all tasks, >= 0.
        overall: Weight of the nodes' loads (4) relative to the services (3), >= 0; 0 turns 4 off.
        stop: Minimum gain of a move as a multiple of its cost, >= 0; 0 levels everything.
        slack: Allowed distance from the mean load, as a share of it, >= 0.
        give_back: Tasks return to better choices unless the service's label forbids it.
        min_age_seconds: Younger tasks do not move; 0: no limit.
        local_volumes: No effect: the label `swarmlab.rebalance.allow` of a service decides.
    """

    name = "rebalance"
    is_stateless = True
    places_in_order = True

    def __init__(
        self,
        price: float = 1.0,
        overall: float = 1.0,
        stop: float = 0.0,
        slack: float = 0.2,
        give_back: bool = False,
        min_age_seconds: float = 0.0,
        local_volumes: bool = False,  # noqa: ARG002 - clusters may still be started with it
    ) -> None:
        super().__init__()
        self._rules = BalanceRules(price, overall, stop, slack)
        for parameter, value in self._rules._asdict().items():
            if not 0 <= value < math.inf:
                raise PluginError(self.name, "", f"{parameter} is {value:g}, wanted 0 or more")
        self._give_back = give_back
        self._min_age = round(min_age_seconds * SECOND)

    def formula(self) -> str:
        price, overall, stop, slack = self._rules
        return (
            f"{super().formula()}; moves: least imbalance + {stop * price:g} x restarted share of the tasks, where "
            "imbalance = sum over services of (their share of the tasks) x n (sum of tasks^2 - least) / tasks^2 "
            f"+ {overall:g} x mean over nodes of (max(0, |share of memory / mean - 1| - {slack:g})^2 "
            f"+ max(0, |dominant share - mean| - {slack:g})^2) + share of tasks out of place"
        )

    def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves:
        """Return the moves that balance all services as far as there is room; none if they are balanced.

        For a trigger of the kind "repair", return only the moves that end violations.
        """
        restored = RestoringPlan(view, trigger, self._min_age)
        restored.restore(find_violations)
        if trigger.kind != "repair":
            restored.restore(partial(find_returns, default=self._give_back))
        plan = _BalancePlan(restored, self._rules)
        if trigger.kind != "repair":
            plan.level()
        if trigger.kind not in ("repair", "drift"):
            plan.keep_loading_services()
        return plan.build()


class _BalancePlan:
    """A plan under construction that begins with the moves of misplaced tasks, and levels services and nodes."""

    def __init__(self, restored: RestoringPlan, rules: BalanceRules) -> None:
        self._restored, self._rules = restored, rules
        self._view = restored.view
        self._running = int(self._view.nodes.tasks.sum())
        #: Services in hard terms of others that placement does not enforce.
        self._constrained = constrained_services(self._view)
        self._plans: dict[ServiceId, ServicePlan] = {}
        self._memory = MemoryLoad(self._view)
        #: The cluster after the moves so far.
        self._result = restored.state

    def level(self) -> None:
        """Level the services, and then the nodes. Each pass uses the room that the one before made."""
        state = branch = self._restored.state
        for service in self._view.services.values():
            if service.mode == "replicated" and not _is_level(state, state.group_of(service.id)):
                plan = self._plan_of(service, branch)
                plan.update(branch)
                if why := self._restored.objection(service):
                    why = self._restored.why_staying(service, self._view.nodes.ids[int(plan.start.argmax())])
                plan.forbid(why)
                if plan.has_moves and service.id in self._constrained and self._breaks_term(plan):
                    plan.forbid("a move would violate an affinity term of another service")
                branch = _with_numbers(branch, plan)
        levelled = branch = self._update(branch)
        branch = self._improve(branch)
        if (found := self._even_single_replicas(levelled, branch)) is not None:
            branch = self._improve(found)
        self._result = branch
        for plan in self._plans.values():
            reason = "" if not plan.forbidden and _is_level(branch, plan.group) else plan.reason(branch)
            if reason:
                self._restored.keep(plan.service, reason)

    def _improve(self, branch: ClusterView) -> ClusterView:
        """Return the branch after all moves that relieve nodes, and all exchanges."""
        for _ in range(TRIES):
            found = self._relieve_nodes(branch) or self._exchange(branch)
            if found is None:
                break
            branch = self._update(found)
        return branch

    def keep_loading_services(self) -> None:
        """Give the reason for each service that stays although a move of it would relieve a node."""
        load, nodes = self._load_of(self._result), self._result.nodes
        heavy = (load.usable & (load.heights > NOTHING) & (nodes.tasks > 1)).nonzero()[0]
        if not self._rules.overall or load.excess <= NOTHING or not len(heavy):
            return
        for service in self._view.services.values():
            if service.mode.startswith("global") or service.id in self._restored.unmoved:
                continue
            counts = nodes.tasks_of(service.id)
            source = int(heavy[counts[heavy].argmax()])
            better = load.usable & (counts < counts[source])
            after = (load.taken[better] + self._memory.of_task(self._view.group_of(service.id))) / load.fair[better]
            better[better] = after < load.taken[source] / load.fair[source] - NOTHING
            if better.any() and (why := self._why_staying(service, source, better)):
                self._restored.keep(service, why)

    def _why_staying(self, service: ServiceView, node: int, better: Flags) -> str:
        nodes = self._view.nodes
        refusals = [each for each in self._result.refusals(self._view.group_of(service.id)) if each.mask[better].any()]
        if refusals and np.any([each.mask for each in refusals], axis=0)[better].all():
            return f"no emptier node takes it: {'; '.join(shortage(each, better, nodes) for each in refusals)}"
        return self._restored.why_staying(service, nodes.ids[node])

    def _load_of(self, branch: ClusterView) -> NodeLoadModel:
        """Return the loads of the nodes on a branch that has the moves of the plans."""
        view, taken = self._view, self._memory.used.copy()
        moved = (view.task(task) for task in self._restored.moved)
        for service in dict.fromkeys((*self._plans, *(task.service for task in moved if task is not None))):
            change = branch.nodes.tasks_of(service) - view.nodes.tasks_of(service) if branch is not view else None
            if change is not None and change.any():
                taken += change * self._memory.of_task(view.group_of(service))
        return NodeLoadModel(branch.nodes, self._open, self._rules.slack, self._memory, taken)

    def _even_single_replicas(self, levelled: ClusterView, branch: ClusterView) -> ClusterView | None:
        """Return the branch with the best nodes for single replicas; None if `branch` has them, or the swarm is large.

        The slack decides whether they move at all, with the loads on `levelled`. If so, they go all the way.
        """
        rules, nodes = self._rules, self._open.nonzero()[0].tolist()
        services = [one for one in self._in_play if one.replicas == 1 and one.id not in self._constrained]
        if not (rules.overall and not rules.stop and 0 < len(services) <= MOST_TASKS and len(nodes) <= MOST_NODES):
            return None
        load, before = self._load_of(branch), self._load_of(levelled).excess
        plans = [self._plan_of(service, branch) for service in services] if before > NOTHING else []
        plans = [plan for plan in plans if plan.settles and not plan.tiers.any() and plan.start[nodes].sum() == 1]
        plans = [plan for plan in plans if plan.may_leave(int(plan.start.argmax()), 1)]
        if not plans:
            return None
        now = [nodes.index(int(plan.numbers.argmax())) for plan in plans]
        loads, free, tasks = load.taken[nodes], np.array([load.free(node) for node in nodes]), []
        for plan, at in zip(plans, now, strict=True):
            need, room = (
                load.need(plan.group),
                capacity_for(levelled, plan.group, plan.tiers) + plan.start + plan.numbers,
            )
            loads[at] -= need[0]
            free[at] += need[1:]
            home, allowed = int(plan.start[nodes].argmax()), room[nodes].nonzero()[0].tolist()
            tasks.append(SingleReplica(float(need[0]), tuple(need[1:].tolist()), home, tuple(allowed)))
        best = EvenSearch(tasks, loads.tolist(), load.fair[nodes].tolist(), free.tolist()).improve(now)
        earlier = {plan: plan.numbers for plan, old, new in zip(plans, now, best, strict=True) if old != new}
        places = np.arange(len(self._open))
        wanted = {plan: (places == nodes[at]).astype(np.int64) for plan, at in zip(plans, best, strict=True)}
        found = _with_exchange(branch, {plan: wanted[plan] for plan in earlier}) if earlier else None
        if found is None or self._load_of(found).excess <= min(load.excess + NOTHING, before - load.least_gain):
            return found
        for plan, numbers in earlier.items():
            plan.numbers = numbers
        return None

    def _plan_of(self, service: ServiceView, branch: ClusterView) -> ServicePlan:
        found = self._plans.get(service.id)
        if found is None:
            group = self._view.group_of(service.id, max(1, int(self._view.nodes.tasks_of(service.id).sum())))
            tasks, least = self._restored.tasks_of(service), self._rules.stop * self._rules.price
            found = ServicePlan(service, group, tasks, self._restored.state, branch.nodes.tasks, least)
            self._plans[service.id] = found
        return found

    def _update(self, branch: ClusterView) -> ClusterView:
        """Balance each service with the room that the others made. Return the branch after all plans."""
        for _ in range(PASSES):
            before = branch
            for plan in self._plans.values():
                if plan.update(branch):
                    branch = _with_numbers(branch, plan)
            if branch is before:
                break
        return branch

    def _breaks_term(self, plan: ServicePlan) -> bool:
        """Return whether the plan's moves would violate further terms."""
        ids = self._view.nodes.ids
        moves = tuple(Move(task.id, ids[target], "") for task, _, target in plan.moves())
        return len(self._restored.state.after(Moves(moves=moves)).violations()) > len(self._restored.state.violations())

    @cached_property
    def _in_play(self) -> list[ServiceView]:
        return [service for service in self._view.services.values() if not self._restored.objection(service)]

    @cached_property
    def _open(self) -> Flags:
        """Nodes that accept tasks of a replicated service if they have room, whether or not its tasks may move."""
        view = self._view
        usable = view.nodes.ready & ~view.nodes.on_hold
        found: Flags = np.zeros(len(usable), np.bool_)
        for service in view.services.values():
            if (found == usable).all():
                break
            if service.mode != "replicated":
                continue
            group = view.group_of(service.id)
            here = view.nodes.tasks_of(service.id) > 0
            ranks = view.ranks(group)
            # Balancing does not move tasks from one choice to another.
            found |= usable & (here | (~unsuitable_nodes(view, group) & np.isin(ranks, ranks[here])))
        return found

    def _relieve_nodes(self, branch: ClusterView) -> ClusterView | None:
        """Return the branch after moves that relieve the most loaded nodes; None if there are none."""
        rules = self._rules
        if not rules.overall or self._load_of(branch).excess <= NOTHING:
            return None
        services = [service for service in self._in_play if service.id not in self._constrained]
        plans = [plan for plan in (self._plan_of(service, branch) for service in services) if plan.settles]
        least = rules.stop * rules.price / max(1, self._running)
        for exact in (False, True):
            load = self._load_of(branch)
            relief = LoadRelief(plans, load, branch, rules.overall, least, self._running, exact=exact)
            moved = relief.search()
            if not moved:
                return None
            numbers = {plans[row]: relief.numbers[:, row].astype(np.int64) for row in moved}
            found = _with_exchange(branch, numbers, exact=exact)
            if found is not None:
                return found
        return None

    def _exchange(self, branch: ClusterView) -> ClusterView | None:
        """Return the branch after tasks of two or three services have changed places, so that each is more level.

        None of them has room before the others have left. Return None if there is no such exchange.
        """
        edges: dict[tuple[int, int], list[ServicePlan]] = {}
        for plan in self._plans.values():
            if plan.settles and plan.service.id not in self._constrained:
                for edge in _wanted_moves(plan, branch):
                    edges.setdefault(edge, []).append(plan)
        threes = ((a, b, c) for a, b in edges for start, c in edges if start == b and a < min(b, c) and (c, a) in edges)
        twos = ((a, b) for a, b in edges if a < b and (b, a) in edges)
        for ring in islice(chain(threes, twos), TRIES):
            numbers: dict[ServicePlan, Ints] = {}
            for source, target in zip(ring, (*ring[1:], ring[0]), strict=True):
                for plan in [plan for plan in edges[source, target] if plan not in numbers][:1]:
                    numbers[plan] = plan.numbers.copy()
                    numbers[plan][[source, target]] += (-1, 1)
            found = _with_exchange(branch, numbers) if len(numbers) == len(ring) else None
            if found is not None:
                return found
        return None

    def build(self) -> Moves:
        """Return the plan, with the gain and cost of each move."""
        view, nodes, rules = self._view, self._view.nodes, self._rules
        moved, unmoved = self._restored.moved, self._restored.unmoved
        steps = [*self._misplaced_steps(), *self._balancing_steps()]
        load = self._load_of(view)
        running = max(1, self._running)
        violations = len(self._restored.state.violations())
        if violations:
            violations = len(view.after(Moves(moves=tuple(move for _, _, _, move in steps))).violations())
        before = rules.overall * load.excess + (violations + len(moved)) / running
        uneven = [plan for plan in self._plans.values() if not _is_level(view, plan.group)]
        plans = dict.fromkeys([*(step[0] for step in steps), *uneven])
        held = {plan: nodes.tasks_of(plan.service.id).astype(np.int64) for plan in plans}
        weights = {plan: plan.weight(running) for plan in plans}
        for plan in uneven:
            before += plan.skew.excess(held[plan]) * weights[plan]
        now, cost = before, round(rules.price / running, DIGITS)
        start = {plan: numbers.copy() for plan, numbers in held.items()}
        needs = {plan: load.need(plan.group) for plan in plans}
        sources, targets = (np.array([step[at] for step in steps], np.int64) for at in (1, 2))
        shifts = load.changes(np.array([needs[step[0]] for step in steps]), sources, targets)
        moves = []
        for (plan, source, target, move), shift in zip(steps, shifts.tolist(), strict=True):
            numbers = held[plan]
            gain = (move.task in moved) / running - plan.change(numbers, source, target) * weights[plan]
            gain -= rules.overall * shift
            numbers[source] -= 1
            numbers[target] += 1
            now -= gain
            share = max(0.0, gain) / before if before > 0 else 0.0
            moves.append(replace(move, gain=round(share, DIGITS), cost=cost))
        return Moves(
            moves=tuple(moves),
            kept=tuple(UnmovedService(each, unmoved[each]) for each in view.services if each in unmoved),
            imbalance_before=round(before, DIGITS),
            imbalance_after=round(max(0.0, now), DIGITS),
            bound=sum(moves_between(start[plan], held[plan]) for plan in plans),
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
        branch, ids, names = self._restored.state, self._view.nodes.ids, self._view.nodes.hostnames
        for plan in list(self._plans.values()):
            if plan.has_moves:
                reason = MoveReasons(plan, branch, names, self._memory)
                for task, source, target in plan.moves():
                    yield plan, source, target, Move(task.id, ids[target], reason.of(source, target))
                branch = branch.after(Placement.of(plan.group.id, np.maximum(plan.numbers - plan.start, 0)))


def _with_numbers(branch: ClusterView, plan: ServicePlan) -> ClusterView:
    """Return the branch with the plan's number of tasks on each node."""
    change = plan.numbers - branch.nodes.tasks_of(plan.service.id)
    return branch.after(Placement.of(plan.group.id, change)) if change.any() else branch


def _with_exchange(
    branch: ClusterView, numbers: Mapping[ServicePlan, Ints], *, exact: bool = False
) -> ClusterView | None:
    """Return the branch after the plans have changed to `numbers`; None, and change nothing, if they do not fit.

    All tasks leave before the first arrives. `exact`: they are known to fit.
    """
    for plan, wanted in numbers.items():
        leaving = np.minimum(wanted - plan.numbers, 0)
        branch = branch.after(Placement.of(plan.group.id, leaving))
    for plan, wanted in numbers.items():
        added = np.maximum(wanted - plan.numbers, 0)
        if not exact and (added > capacity_for(branch, plan.group, plan.tiers)).any():
            return None
        branch = branch.after(Placement.of(plan.group.id, added))
    for plan, wanted in numbers.items():
        plan.numbers = wanted
    return branch


def _wanted_moves(plan: ServicePlan, branch: ClusterView) -> Iterator[tuple[int, int]]:
    """Yield (source, target) of single moves that would make the service more level if the target had room."""
    if _is_level(branch, plan.group):
        return
    held = plan.numbers
    full = capacity_for(branch, plan.group, plan.tiers) == 0
    targets = np.flatnonzero(plan.suited & ~branch.nodes.on_hold & full)
    targets = targets[np.argsort(held[targets], kind="stable")][:FEW]
    sources = [at for at in np.argsort(-held, kind="stable").tolist() if held[at] and plan.may_leave(at, int(held[at]))]
    for source in sources[:FEW]:
        change = plan.skew.changes(held, source)[0]
        for target in targets.tolist():
            if change[target] < 0 and target != source and plan.tiers[target] == plan.tiers[source]:
                yield source, target


def constrained_services(view: ClusterView) -> frozenset[ServiceId]:
    """Return the services in hard terms of others that are not checked when their tasks are placed.

    These are terms to stay near their tasks, terms with choices, terms that are not symmetric, and hard spread.
    """
    return frozenset(view.depended_services)


def _is_level(view: ClusterView, group: Group) -> bool:
    """Return whether a quick check shows a level service: no preferences, and a difference of at most one."""
    numbers, ready = view.nodes.tasks_of(group.service), view.nodes.ready
    if not ready.any():
        return True
    return bool(np.ptp(numbers) <= 1 or np.ptp(numbers[ready]) <= 1) and not view.spread_preferences(group)
