"""Finds other nodes for the tasks of nodes that are to be emptied.

Each new task must fit while its old task still runs, and no task of another node moves. The largest tasks are placed
first, and spread as new tasks would. If a task gets no node, a local search (`target_hints`) suggests targets. A
limited backtracking search follows, which also checks the rules that the local search does not model.
"""

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import islice
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.plugin import Flags, Floats, Group, Ints, Move, Moves
from swarmlab.scheduling.rebalancer.guards.hard_rules import find_broken_rule
from swarmlab.scheduling.rebalancer.guards.move_checks import LEAVES_GAP
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules
from swarmlab.scheduling.rebalancer.target_hints import propose_targets
from swarmlab.scheduling.scheduler.pods.pod_filter import filter_of
from swarmlab.scheduling.scheduler.pods.preference_costs import preference_costs
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Maximum number of choices that one backtracking search undoes.
MAX_BACKTRACKS = 200
#: Maximum number of target nodes that are tried for one task.
MAX_TARGETS = 8


class TargetChoice(NamedTuple):
    """Moves with their targets, and the cluster after them."""

    view: SchedulerView
    moves: tuple[Move, ...] = ()
    #: Moves for which no target was found, each with the reason in `why`.
    left: tuple[Move, ...] = ()


class TargetSearch:
    """Chooses the targets of moves on one view. `emptied` is a mask of nodes in all methods."""

    def __init__(self, view: SchedulerView, rules: SlotRules) -> None:
        self._view, self._rules, nodes = view, rules, view.nodes
        self._group_of = cache(view.group_of)
        self._count_targets = cache(lambda service: int(view.move_capacity(self._group_of(service)).sum()))
        self._is_open = ~nodes.on_hold
        self._cpu, self._memory = (int(each.max(initial=1)) for each in (nodes.cpu_total, nodes.memory_total))
        #: How often the nodes were filtered for a task: a measure of the work so far.
        self.steps = 0
        #: Whether a backtracking search has failed at a limit, so that a solution may still exist.
        self.is_cut_short = False
        #: Whether the search has skipped feasible targets of a task because of `MAX_TARGETS`.
        self._has_skipped_targets = False
        #: {task: index of the target to try first}. Ignored while tasks are being spread.
        self.hints: dict[api.TaskId, int] = {}

    def to_size(self, cpu: Ints, memory: Ints) -> Floats:
        """Return CPU and memory as one size: the sum of both, each as a fraction of the largest node's capacity."""
        return cpu / self._cpu + memory / self._memory

    def choose(self, moves: Sequence[Move], emptied: Flags) -> TargetChoice:
        """Choose targets for the moves: by spreading, or else by packing. If both fail, return the partial spread."""
        moves = sorted(moves, key=self._to_sort_key)
        view, made, left = self._view, list[Move](), list[Move]()
        for move in moves:
            if step := next(self._find_steps(view, move, emptied, spreads=True), None):
                view = step.view
                made += step.moves
            else:
                left.append(self._refuse(view, move, emptied))
        packed = self._pack(moves, emptied) if left and self.has_room(moves, emptied) else None
        return packed or TargetChoice(view, tuple(made), tuple(left))

    def extend(self, view: SchedulerView, moves: Sequence[Move], emptied: Flags, ranks: Ints) -> TargetChoice:
        """Give each move the feasible target with the lowest value in `ranks`. Stop at the first move without one."""
        made: list[Move] = []
        for move in sorted(moves, key=self._to_sort_key):
            step = next(self._find_steps(view, move, emptied, ranks=ranks), None)
            if step is None:
                return TargetChoice(view, tuple(made), (self._refuse(view, move, emptied),))
            view = step.view
            made += step.moves
        return TargetChoice(view, tuple(made))

    def check_alone(self, move: Move) -> Move:
        """Return the move, with `why` set if no other node can take its task even when nothing else moves."""
        # `LEAVES_GAP` is replaced, too: the remedy that it suggests would not help a task without a target.
        if move.why not in ("", LEAVES_GAP) or self._count_targets(move.service) > 1 or self._has_hard_affinity(move):
            return move
        source = np.arange(len(self._is_open)) == self._view.nodes.index(move.source)
        targets = self._find_targets(self._view.with_replaced(move.task), self._group_of(move.service), source)
        return move if len(targets) else self._refuse(self._view, move, source)

    def has_room(self, moves: Sequence[Move], emptied: Flags) -> bool:
        """Return whether the other nodes together have the CPU and the memory for these tasks."""
        nodes, needs = self._view.nodes, [self._group_of(move.service).reservation for move in moves]
        cpu, memory = (int(each[nodes.ready & ~emptied].clip(0).sum()) for each in (nodes.cpu_free, nodes.memory_free))
        return sum(each.nano_cpus for each in needs) <= cpu and sum(each.memory_bytes for each in needs) <= memory

    def _has_hard_affinity(self, move: Move) -> bool:
        """Return whether the task has a hard affinity to other services, whose moves must get their targets first."""
        return any(each.aims and not each.term.avoid for each in self._view.hard_choices(move.service))

    def _to_sort_key(self, move: Move) -> tuple[bool, int, float, str, int, str]:
        group = self._group_of(move.service)
        need = group.reservation
        size = need.nano_cpus / self._cpu + need.memory_bytes / self._memory
        units = sum(need.generic.values()) + sum(need.devices.values())
        return self._has_hard_affinity(move), -units, -size, move.service, move.slot, move.task

    def _pack(self, moves: Sequence[Move], emptied: Flags) -> TargetChoice | None:
        """Search depth first for targets of all moves, fullest node first; None if the search fails.

        Tasks with the least feasible capacity are placed first, but all tasks with a hard affinity come last.
        """
        self.hints = propose_targets(self._view, moves, emptied)[1]
        options = cache(lambda service: int(self._view.move_capacity(self._group_of(service))[~emptied].sum()))
        moves = sorted(moves, key=lambda move: (self._has_hard_affinity(move), options(move.service)))
        made: list[Move] = []
        # Each entry holds a branch of the view. To save memory, entries beyond the backtracking limit are dropped.
        stack = deque([self._find_steps(self._view, moves[0], emptied)], MAX_BACKTRACKS)
        backtracks, self._has_skipped_targets = 0, False
        while stack and backtracks < MAX_BACKTRACKS:
            if step := next(stack[-1], None):
                made += step.moves
                if len(made) == len(moves):
                    return TargetChoice(step.view, tuple(made))
                stack.append(self._find_steps(step.view, moves[len(made)], emptied))
            else:
                del stack[-1], made[-1:]
                backtracks += 1
        self.is_cut_short |= backtracks >= MAX_BACKTRACKS or self._has_skipped_targets
        return None

    def _find_steps(
        self, view: SchedulerView, move: Move, emptied: Flags, *, spreads: bool = False, ranks: Ints | None = None
    ) -> Iterator[TargetChoice]:
        """Yield the move with each feasible target, best first, with the cluster after it.

        The best target has the lowest value in `ranks`, if given; or the best spread, with `spreads`; or else it is the
        fullest. Without `spreads`, the task's node in `hints` comes first. At most `MAX_TARGETS` are tried.
        """
        self.steps += 1
        group, replaced = self._group_of(move.service), view.with_replaced(move.task)
        places, nodes = self._find_targets(replaced, group, emptied), view.nodes
        keys: list[Ints | Floats]
        if ranks is not None:
            keys = [ranks]
        else:
            free = self.to_size(nodes.cpu_free, nodes.memory_free)
            keys = (
                [*_find_spread_keys(replaced, group, emptied), -free, nodes.tasks.astype(np.int64)]
                if spreads
                else [free]
            )
        if not spreads and move.task in self.hints:
            keys.insert(0, 1 * (np.arange(len(nodes)) != self.hints[move.task]))
        for place in islice(places[np.lexsort([key[places] for key in reversed(keys)])], MAX_TARGETS):
            made = replace(move, to=nodes.ids[place])
            if not find_broken_rule(view, made, may_part=(move.source,)):
                yield TargetChoice(view.after(Moves(moves=(made,))), (made,))
        self._has_skipped_targets |= len(places) > MAX_TARGETS

    def _find_targets(self, view: SchedulerView, group: Group, emptied: Flags) -> Ints:
        allowed = (view.move_capacity(group) > 0) & ~emptied
        if self._rules.is_moved_by_docker(group.service):
            # Docker takes a node with the fewest tasks of the service. Only nodes without any can be excluded.
            counts = view.nodes.tasks_of(group.service)
            rivals = counts[allowed & (counts > 0)]
            allowed &= counts <= rivals.min(initial=counts.max())
        return np.flatnonzero(allowed)

    def _refuse(self, view: SchedulerView, move: Move, emptied: Flags) -> Move:
        """Return the move with the reason why it has no target."""
        group, replaced = self._group_of(move.service), view.with_replaced(move.task)
        for place in self._find_targets(replaced, group, emptied)[:MAX_TARGETS]:
            if why := find_broken_rule(view, replace(move, to=view.nodes.ids[place]), may_part=(move.source,)):
                return replace(move, why=why)
        others, counts = ~emptied, Counter[str]()
        for mask, reason in (
            *((each.mask, each.reason) for each in replaced.refusals(group)),
            (~self._is_open, "flapping"),
        ):
            counts[reason] += int((mask & others).sum())
            others = others & ~mask
        causes = ", ".join(f"{reason} ({count_of(count, 'node')})" for reason, count in (+counts).most_common())
        return replace(move, why=f"no remaining node takes it: {causes}" if causes else "no node remains for it")


def _find_spread_keys(view: SchedulerView, group: Group, emptied: Flags) -> Iterator[Ints | Floats]:
    """Yield the nodes' sort keys, most important first; lower is better.

    The keys are: pod preferences, spread preferences, scores that take precedence, the number of the service's tasks
    on the node, and the total score.
    """
    if (pod := filter_of(group, view.table.base)) is not None:
        yield from (each.costs for each in preference_costs(pod, group.service, view.table))
    counts = np.where(emptied, 0, view.nodes.tasks_of(group.service)).astype(np.int64)
    for key in view.spread_preferences(group):
        domains, _ = view.nodes.domain(key)
        yield np.bincount(domains, counts).astype(np.int64)[domains]
    if (ranks := view.deciding_ranks(group)) is not None:
        yield ranks
    yield counts
    yield -view.scores(group)
