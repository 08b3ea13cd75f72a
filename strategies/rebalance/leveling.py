"""Levels the tasks of one service over the nodes, with the fewest moves.

**The problem.** After a node has joined or returned, a service is uneven. Placing all its tasks again would level it,
but each move restarts a task. Nodes also have limited capacity, some tasks must not move, and services compete for
capacity.

**The idea.** The tasks of a service are equal, so a plan is only the number of tasks that each node ends with.
`ServicePlan` finds these numbers first, and names tasks last:

1. Nodes and domains get bounds from `RunningProblem`: `high` is what they have room for, `low` what must stay.
2. `level_counts` returns the most level numbers within the bounds that need the fewest moves.
3. `balancing_steps` turns the difference into steps from the fullest node to the emptiest. The plan ends before the
   first step that lowers the excess (`ServiceSkew`) by too little to be worth a move.
4. Each step takes the newest task that may leave its source.

**Why it is correct.** To know `low` exactly, the rules for moves would have to check every task. So `low` begins at 0
on ready nodes, and only the nodes that would lose tasks are checked. If one has too few that may leave, its `low`
rises and steps 2 and 3 run again. Then that node cannot fail again, so the loop ends; and the last numbers respect all
true bounds, although they were computed from fewer.

**Invariants.** The numbers are always computed from those at the start, however often `update` runs with the room that
other services have freed. So each node only gives or only takes tasks of the service, and no task moves twice. A node
that is not ready, or is on hold after repeated losses, takes none. If a service prefers some nodes to others, each such
rank (a tier) is leveled separately: no task changes its tier here.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from operator import attrgetter

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin import (
    ClusterView,
    Counts,
    Flags,
    Group,
    Ints,
    NodeId,
    NodeTable,
    Placement,
    ReachableLoad,
    RunningProblem,
    ServiceView,
    TaskView,
    spread_keys,
)

from .level_counts import (
    ServiceDistribution,
    balancing_steps,
    count_levelling_moves,
    level_counts,
    match_steps,
    moves_between,
)
from .measured_load import MeasuredRoom
from .refusal_texts import format_count, format_names, shortage
from .resource_kinds import free_resources, needed_resources
from .skew import ServiceSkew, codes_of_pairs, find_skew

_NEWEST_FIRST = attrgetter("age", "id")


def spread_branches(group: Group, nodes: NodeTable) -> Iterator[Ints]:
    """Yield the code of each node's domain for each spread preference, outermost first.

    Keep this name: users' copies of `optimal` import it.
    """
    parents = np.zeros(len(nodes), np.int64)
    for key in spread_keys(group.preferences):
        parents = codes_of_pairs(parents, nodes.domain(key)[0])
        yield parents


def list_domain_codes(group: Group, view: ClusterView) -> list[Ints]:
    """Return each node's domain code for each spread preference, including those that the view adds for pods."""
    return [*spread_branches(replace(group, preferences=view.spread_preferences(group)), view.nodes)]


class ServiceTasks:
    """The tasks of one service by node, and which of them may move.

    Args:
        service: The service.
        view: View of the cluster.
        check: Returns why a task may not move now, or an empty string if it may.
    """

    def __init__(self, service: ServiceView, view: ClusterView, check: Callable[[TaskView], str]) -> None:
        self._service, self._view, self._check = service, view, check
        #: The number of pending tasks. It is 0 if no node can take them, since they will then not even out the service.
        self.pending = 0
        #: Whether a slot has two tasks, because one is being replaced.
        self.doubled = False
        if not view.is_settled(service.id):
            tasks = view.tasks_of(service.id)
            slots = [task.slot for task in tasks if task.active]
            missing = max(0, service.replicas - len(set(slots)))
            self.pending = missing if missing and view.capacity(view.group_of(service.id)).any() else 0
            self.doubled = len(set(slots)) < len(slots) or any(task.replaced for task in tasks)
        self._movable: dict[NodeId, list[TaskView]] = {}

    def movable(self, node: NodeId) -> list[TaskView]:
        """Return the tasks that may leave the node, newest first, because a restart costs them the least work."""
        movable_tasks = self._movable.get(node)
        if movable_tasks is None:
            here = self._view.tasks_on(node, self._service.id)
            movable_tasks = self._movable[node] = [task for task in here if task.active and not self._check(task)]
            movable_tasks.sort(key=_NEWEST_FIRST)
        return movable_tasks

    def why_staying(self, nodes: Iterable[NodeId]) -> str:
        """Return why the first unmovable task on `nodes` cannot move; an empty string if all tasks can."""
        tasks = (task for node in nodes for task in self._view.tasks_on(node, self._service.id) if task.active)
        return next(filter(None, map(self._check, tasks)), "")


class ServicePlan:
    """The rebalancing plan for one service: the number of its tasks that each node should end up with.

    Args:
        service: The service.
        group: Group with all tasks of the service.
        tasks: The service's tasks by node.
        state: View of the cluster at the start.
        guests: Task count of each node, without global services. The node with fewer tasks wins a tie.
        least_gain: Minimum gain of a move, for a cluster of one task.
        reserves: {resource: amount to leave free on each node}, from `find_reserves`.
        measured: Free capacity by measured usage; None if usage is not considered.
    """

    def __init__(
        self,
        service: ServiceView,
        group: Group,
        tasks: ServiceTasks,
        state: ClusterView,
        guests: Counts,
        least_gain: float,
        reserves: Mapping[str, Ints],
        measured: MeasuredRoom | None,
    ) -> None:
        self._reserves, self._measured = reserves, measured
        self.service, self.group, self.tasks = service, group, tasks
        self._state, self._guests, self._least_gain = state, guests, least_gain
        #: The tier of each node: its ranked choice in "A else B", or its domain of a hard spread constraint. Each tier
        #: is evened out separately.
        self.tiers = RunningProblem.find_tiers(state, group)
        self._has_tiers = bool(np.count_nonzero(self.tiers))
        self._preferences = state.spread_preferences(group)
        #: The service's task count on each node: at the start, and as planned.
        self.start = self.numbers = state.nodes.tasks_of(service.id).astype(np.int64)
        #: Why no task of the service may move; empty if tasks may move.
        self.forbidden = ""
        self._why = ""
        #: For custom steps: if set, this text replaces the generated reasons for the moves and for an uneven result.
        self.own_reason = ""
        #: (task, source, target) for each move, if a search has chosen individual tasks. `moves` then yields these.
        self.chosen: list[tuple[TaskView, int, int]] = []
        #: Cache of `is_level_everywhere`: (the `numbers` array that was checked, the result).
        self._checked: tuple[Ints | None, bool] = None, False

    @cached_property
    def is_flat(self) -> bool:
        """Whether the service is spread over nodes only, without topology domains or tiers."""
        return not self._spread_domains and not self._has_tiers

    @cached_property
    def _spread_domains(self) -> tuple[Counts, ...]:
        return tuple(self._state.nodes.domain(key)[0] for key in spread_keys(self._preferences))

    @cached_property
    def _distribution(self) -> ServiceDistribution:
        """The task counts and bounds at the start. Computed lazily, because most services are already balanced."""
        # Start without lower bounds on ready nodes. Unmovable tasks are looked up only on nodes that would lose tasks.
        low = np.where(self._state.nodes.ready, 0, self.start)
        return ServiceDistribution(self.start, low, self.start, self._guests - self.start, self._spread_domains)

    @cached_property
    def suited(self) -> Flags:
        """A mask of the ready nodes that could run the service's tasks if they had free capacity."""
        state, own = self._state, (self.service.id,)
        suited = state.nodes.ready & ((self.start > 0) | ~ReachableLoad.find_unsuitable(state, self.group))
        for each in state.binding_terms(self.group):
            if each.term.hard and (each.owner,) == each.aims == own and not (each.term.avoid or each.choices):
                domains = state.nodes.domain(each.term.domain)[0]  # Tasks with self-affinity stay in their domain.
                suited &= np.isin(domains, domains[self.start > 0])
        return suited

    @cached_property
    def skew(self) -> ServiceSkew:
        """The measure of the service's unevenness over the nodes that can run it."""
        return self._skew_over(self.suited)

    @property
    def domains(self) -> list[Ints]:
        """The domain of each node for each spread preference."""
        return [] if self.is_flat else self.skew.domains

    def _skew_over(self, usable: Flags) -> ServiceSkew:
        return find_skew(usable, self._spread_domains, self.tiers if self._has_tiers else None)

    @property
    def has_moves(self) -> bool:
        """Whether any task leaves its node."""
        return bool(self.chosen or (self.numbers is not self.start and np.count_nonzero(self.numbers != self.start)))

    @property
    def settles(self) -> bool:
        """Whether the plan may be changed: no task is pending or being replaced, and the service may move."""
        return not (self.tasks.pending or self.tasks.doubled or self.forbidden)

    @property
    def may_be_uneven(self) -> bool:
        """Quick check whether the service can be uneven. Without domains, that takes two tasks on one node."""
        return bool(np.count_nonzero(self.numbers > 1 if self.is_flat else self.numbers))

    def count_staying(self, node: int) -> int:
        """Return how many of the service's tasks on the node, as of the start, may not move."""
        tasks: int = self.start.item(node)
        return tasks and tasks - len(self.tasks.movable(self._state.nodes.ids[node]))

    def forbid(self, why: str) -> None:
        """Cancel all moves of the service if `why` gives a reason, or if one of its tasks is being replaced."""
        why = why or ("one of its tasks is being replaced" if self.tasks.doubled else "")
        self.forbidden = why
        if why and self.has_moves:
            self._why, self.numbers = why, self.start

    def update(self, branch: ClusterView) -> bool:
        """Even out the service with the capacity on `branch`, which has the plan so far. Return whether it changed.

        The task counts are always recomputed from those at the start, so that no task moves twice.
        """
        if self.forbidden or self._is_level(branch):
            return False
        bounds = self._find_bounds(branch)
        for _ in range(2):
            now = bounds._replace(have=self.numbers, low=np.minimum(bounds.low, self.numbers))
            if not moves_between(self.numbers, self._drop_low_gains(self.numbers, self._solve(now))):
                break
            change = self._balance(bounds) - self.numbers
            if change.any() and RunningProblem.after_changes(branch, [(self.group, change)]) is not None:
                self.numbers = self.numbers + change
                return True
            # The result breaks a rule that the bounds do not model. Retry once, limited to the current move capacity.
            bounds = bounds._replace(high=np.minimum(bounds.high, self.numbers + branch.move_capacity(self.group)))
        else:
            return self._level_by_steps(branch, bounds.high)
        return False

    def _level_by_steps(self, branch: ClusterView, high: Ints) -> bool:
        """Even out the service one move at a time, never to a worse node by the scores that take precedence.

        Return whether any task moves.
        """
        before, group, places = self.numbers, self.group, np.arange(len(high))
        if self.tasks.pending or not _find_deciders(branch, group):
            return False
        stuck = ~branch.nodes.ready
        while (sources := self.numbers * ~stuck).any():
            source = int(sources.argmax())
            stuck[source] = True
            change, is_no_worse = self.skew.changes(self.numbers, source)
            targets = (change < 0) & (-change * self.weight(1) >= self._least_gain) & is_no_worse
            targets &= (self.numbers < high) & (self.tiers == self.tiers[source])
            if not targets.any() or self.numbers[source] <= self.count_staying(source):
                continue
            ranks = branch.after(Placement.of(group.id, -1 * (places == source))).deciding_ranks(group)
            ranks = np.zeros_like(places) if ranks is None else ranks
            target = np.lexsort((change, ranks, ~targets))[0]
            step = 1 * (places == target) - (places == source)
            if ranks[target] <= ranks[source] and (after := RunningProblem.after_changes(branch, [(group, step)])):
                branch, self.numbers, stuck[source] = after, self.numbers + step, False
        return self.numbers is not before

    def moves(self) -> Iterator[tuple[TaskView, int, int]]:
        """Yield each task that moves, with its source and target: those of the fullest nodes first."""
        if self.chosen:
            yield from self.chosen
            return
        gone, ids = dict[int, int](), self._state.nodes.ids
        for source, target in self.match_steps(self.start, self.numbers):
            gone[source] = gone.get(source, 0) + 1
            yield self.tasks.movable(ids[source])[gone[source] - 1], source, target

    def weight(self, running: int) -> float:
        """Return the factor that converts the service's excess to imbalance, with `running` tasks in the cluster."""
        return int(np.count_nonzero(self.suited)) / (max(1, int(self.start.sum())) * max(1, running))

    def change(self, numbers: Ints, source: int, target: int) -> int:
        """Return how the service's unevenness (excess) changes if a task moves from `source` to `target`."""
        if self.is_flat and self.suited[source] and self.suited[target]:
            # Shortcut without domains: (t + 1)² + (s - 1)² - t² - s², for s and t tasks on the source and target.
            return 2 * (numbers.item(target) - numbers.item(source) + 1)
        return self.skew.change(numbers, source, target)

    def is_gain(self, numbers: Ints, steps: Iterable[tuple[int, int]]) -> bool:
        """Return whether the moves, all to one node, even out the service enough.

        The result is False if the target is a very small node that must keep some capacity free.
        """
        change, numbers = 0, numbers.copy()
        for source, target in steps:
            change += self.change(numbers, source, target)
            numbers[[source, target]] += -1, 1
        gain = -change * self.weight(1)
        return gain > 0 and gain >= self._least_gain and not any(each[target] for each in self._reserves.values())

    def count_fewest_moves(self) -> int:
        """Return a lower bound on the moves that any plan needs to spread the service as evenly as this plan."""
        if self.is_flat:
            return count_levelling_moves(self.start[self.suited], self.numbers[self.suited])
        if (left := self.skew.excess(self.numbers)) or self.tasks.pending:
            return int(left < self.skew.excess(self.start))
        low, high = (np.where(self.suited, each, self.start) for each in (0, self.start.sum()))
        fewest = self._solve(self._distribution._replace(low=low, high=high))
        return min(moves_between(self.start, fewest), moves_between(self.start, self.numbers))

    def _state_problem(self, branch: ClusterView) -> RunningProblem:
        return RunningProblem.of_running(
            [self.group], branch, self.numbers.astype(np.int32)[:, None], keeps_tiers=False
        )

    def _find_bounds(self, branch: ClusterView) -> ServiceDistribution:
        """Return the task counts at the start, with the per-node bounds that hold on `branch` (the plan so far)."""
        problem, others = self._state_problem(branch), self._distribution.others
        if self._measured is not None:
            self._measured.restrict(problem, self.start[:, None])
        for kind, reserve in self._reserves.items():
            need = float(needed_resources(self.group)[kind])
            problem.add_resources(np.array([[need]]), (free_resources(problem.rest.nodes, kind) - 1.0 * reserve)[None])
        # Scores break ties first, as in `spread`.
        if any(part.kind != "pod" for part in branch.score_parts(self.group)):
            others = others + (others.max() + 1) * np.unique(-branch.scores(self.group), return_inverse=True)[1]
        low, high, limits = problem.find_bounds()
        low = np.maximum(low, self._distribution.low)
        return self._distribution._replace(low=low, high=high, others=others, limits=limits)

    @property
    def is_level_everywhere(self) -> bool:
        """Whether the service is even over all ready nodes, and thus over any subset that its rules allow."""
        if self._checked[0] is not self.numbers:
            is_uneven = self.may_be_uneven and self._skew_over(self._state.nodes.ready).excess(self.numbers)
            self._checked = self.numbers, not is_uneven
        return self._checked[1]

    def _is_level(self, branch: ClusterView) -> bool:
        """Return whether the service is so even that no additional free capacity could improve it."""
        if self.is_flat:
            return bool(not self.may_be_uneven or not self.suited.any() or np.ptp(self.numbers[self.suited]) <= 1)
        if self.is_level_everywhere:
            return True
        # Unlike `suited`, include every node that the moves of other services might make feasible.
        allowed = branch.nodes.ready.copy()
        for refusal in branch.refusals(self.group):
            if refusal.is_fixed:
                allowed &= ~refusal.mask | (self.numbers > 0)
        return not self._skew_over(allowed).excess(self.numbers)

    def _balance(self, distribution: ServiceDistribution) -> Ints:
        """Return the balanced task counts, raising lower bounds until no node loses a task that may not move."""
        low = distribution.low
        while True:
            numbers = self._drop_low_gains(self.start, self._solve(distribution))
            has_raised_low = False
            for at in np.flatnonzero(numbers < self.start).tolist():
                staying = self.count_staying(at)
                if staying > numbers[at]:
                    low[at] = self._distribution.low[at] = staying
                    has_raised_low = True
            if not has_raised_low:
                return numbers

    def _solve(self, distribution: ServiceDistribution) -> Ints:
        """Return the balanced task counts, solving each tier separately. Pending tasks fill the first tiers first."""
        if not self._has_tiers:
            return level_counts(distribution, self.tasks.pending)
        numbers = distribution.have.copy()
        missing = self.tasks.pending
        for tier in np.unique(self.tiers).tolist():
            inside = self.tiers == tier
            part = distribution._replace(
                have=np.where(inside, distribution.have, 0),
                low=np.where(inside, distribution.low, 0),
                high=np.where(inside, distribution.high, 0),
                limits=[
                    (codes, most - np.bincount(codes, numbers * ~inside).astype(np.int64))
                    for codes, most in distribution.limits
                ],
            )
            further = min(missing, int((part.high - part.have).sum()))
            numbers[inside] = level_counts(part, further)[inside]
            missing -= further
        return numbers

    def _drop_low_gains(self, have: Ints, numbers: Ints) -> Ints:
        """Return the task counts after moving from `have` toward `numbers`, until a move gains too little."""
        if not self._least_gain:
            return numbers
        now = have.copy()
        for source, target in self.match_steps(have, numbers):
            # `weight(1)` suffices: the cluster's number of tasks scales gain and cost alike.
            if -self.change(now, source, target) * self.weight(1) < self._least_gain:
                break
            now[source] -= 1
            now[target] += 1
        return now

    def match_steps(self, have: Ints, numbers: Ints) -> list[tuple[int, int]]:
        """Return the (source, target) of each move that turns the task counts `have` into `numbers`."""
        domains = [*RunningProblem.list_domains(self._state, self.group)]
        if self._preferences != self.group.preferences:  # No single pod move may worsen the pod's spread.
            domains += self._spread_domains
        if domains or self._has_tiers:
            return match_steps(have, numbers, (self.tiers, *domains))
        return balancing_steps(have, numbers)

    def reason(self, final: ClusterView) -> str:
        """Return why the service is not balanced in `final`, after all moves; empty if it is balanced."""
        if self._why or self.is_level_everywhere:
            return self._why
        nodes, refusals = final.nodes, final.refusals(self.group)
        lacks_partner = np.any([each.mask for each in refusals if each.kind == "partner"], axis=0)
        suited = (self.suited & ~lacks_partner) | (nodes.ready & (self.numbers > 0))
        if self._skew_over(suited).widest_gap(self.numbers) <= 1:
            return ""
        room, bounds = self._state_problem(final).find_bounds()[1], self._find_bounds(final)
        full = suited & (final.move_capacity(self.group) == 0) & (self.numbers < self.numbers[suited].max())
        texts = [text for text in (shortage(refusal, full, nodes) for refusal in refusals) if text]
        held = np.flatnonzero(full & nodes.on_hold).tolist()
        if held:
            were = "was" if len(held) == 1 else "were"
            texts.append(f"{format_names(nodes.hostnames[at] for at in held)} {were} lost several times lately")
        spared = (self.numbers < room) & (self.numbers >= bounds.high) & (self.numbers < self.numbers.max() - 1)
        if names := [nodes.hostnames[at] for at in np.flatnonzero(spared).tolist()]:
            how = "too full, by measured usage" if self._measured else "much fuller than the larger nodes"
            texts.append(f"another task would make {format_names(names)} {how}")
        if self.tasks.pending:
            texts.append(f"{format_count(self.tasks.pending, 'task')} without a node yet")
        if not texts and self._least_gain:
            distribution = bounds._replace(have=self.numbers)
            if moves_between(self.numbers, self._solve(distribution)):
                return "what is left to gain is less than what the moves cost"
        fullest = np.argsort(-self.numbers, kind="stable")[: np.count_nonzero(self.numbers)].tolist()
        why = "; ".join(texts) or self.forbidden or self.tasks.why_staying(nodes.ids[at] for at in fullest)
        if not why and (deciders := _find_deciders(final, self.group)):
            return f"it prefers its nodes, by {format_names(deciders)}"
        return why or "no move makes it more even"


def _find_deciders(view: ClusterView, group: Group) -> list[str]:
    return [part.plugin for part in view.score_parts(group) if part.decides]
