"""Serves filter and score calls from precomputed results, while the tasks of a group are placed one by one.

**The problem.** Each task changes one node, but all nodes are scored again, in another process.

**The idea.** A *ladder* holds a function's results for all nodes at each fill level (0, 1, 2, ... additional tasks), so
one call serves many *steps*, each of which places one task. Ladders are not used if any stateful code runs between two
steps, since a pure function may read what that code changes.
"""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

import numpy as np

from swarmlab.plugin.decisions import Floats, Ints, Refusals, Scores
from swarmlab.plugin.groups import Group
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.result_forms import fill_undefined, find_refused
from swarmlab.plugin_host.hook_calls import HookCalls, find_own_score
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, is_shipped
from swarmlab.plugin_host.hooks.shortcuts import (
    find_changing,
    is_stateless,
    is_stateless_plugin,
    places_in_order,
    sorts_once,
)
from swarmlab.plugin_host.hooks.validation import MAX_SCORE, validate_refusals, validate_scores
from swarmlab.plugin_host.placement.ladders import compute_ladder
from swarmlab.plugin_host.plain.plain_calls import ResultLadder

#: Maximum number of precomputed results (nodes times fill levels) for one function.
MAX_ENTRIES = 200_000
#: Break-even points: precomputing a function's results takes as long as placing this many tasks without them; see
#: `bench scheduler --services`. The second number applies to a function that is evaluated as a formula, which makes
#: each placement cheap, and to one that reads individual tasks, which makes precomputing expensive.
LADDER_STEPS, COSTLY_LADDER_STEPS = 7, 16
_FILTER, _SCORE = "swarmlab_filter", "swarmlab_score"


class GroupLadders:
    """Precomputed filter and score results (ladders) for placing one group task by task, starting from `view`.

    `filters` names the plugins whose filters are called again for each task.
    """

    def __init__(
        self, calls: HookCalls, strategy: Strategy, group: Group, view: ClusterView, filters: Collection[str]
    ) -> None:
        self._calls, self._strategy, self._group, hooks = calls, strategy, group, calls.hooks
        selected, scorers = calls.registry.select(group).strategy, find_changing(hooks.scorers, hooks)
        changing = dict.fromkeys(scorers, _SCORE) | {e: _FILTER for e in hooks.filters if e.plugin in filters}
        self._own = find_own_score(selected)
        #: {user function whose results can change with each task: the name of its hook}
        self._hooks = {each: hook for each, hook in changing.items() if not is_shipped(each.function)}
        self._has_shipped = len(self._hooks) < len(changing) or selected is not strategy
        if self._own is not None and not (is_shipped(type(selected)) or sorts_once(type(selected))):
            self._hooks[self._own] = "score"
        #: Cache of the scorers that declare `is_static`: {scorer: [its result], or [] before its first call}.
        self._static: dict[HookFunction, list[Any]] = {each: [] for each in hooks.scorers if each not in scorers}
        cls = type(strategy)
        self._is_safe = (is_shipped(cls) or is_stateless(cls) or cls.place is Strategy.place) and all(
            is_stateless_plugin(hooks.plugins[each.plugin]) for each in hooks.limits
        )
        if self._hooks and not self._is_useful(group.count - 1):  # The first task never uses a ladder.
            self._is_safe = False
        self._capacity = view.node_capacity(group) if self._is_safe and self._hooks else np.zeros(0, np.int64)
        self._ladders: dict[HookFunction, ResultLadder] = {}
        #: `_base`: the group's tasks per node when the ladders were computed. `_depths`: how many additional tasks they
        #: cover per node. `_depth`: the upper limit of `_depths` that was last requested.
        self._base, self._depths, self._depth = np.zeros_like(self._capacity), np.full_like(self._capacity, -1), 0
        #: The view for the task being placed, and (`_levels`) each node's current row in the ladders.
        self._view: ClusterView | None = None
        self._levels = self._base

    def follow(self, view: ClusterView, held: Ints, left: int) -> None:
        """Advance to `view`, and precompute more results if a node has outgrown the known ones.

        `held` is the number of the group's tasks on each node so far, and `left` the number still to place.
        """
        self._view = view
        if not (self._is_safe and self._hooks):
            return
        self._levels = held - self._base
        if (self._levels > self._depths).any():
            self._ladders = {}
            is_useful = self._is_useful(left)
            self._is_safe = is_useful and bool((held <= self._capacity).all()) and self._compute(view, held, left)

    def expire(self) -> None:
        """Mark the precomputed results as used up, so that the next `follow` computes them for more tasks."""
        self._depths = np.full_like(self._depths, -1)

    def _is_useful(self, steps: int) -> bool:
        return steps >= max(map(self._count_break_even, self._hooks))

    def _count_break_even(self, function: HookFunction) -> int:
        """Return the minimum number of tasks for which precomputing the function's results saves time."""
        if self._calls.slow_hooks and not self._calls.slow_hooks.has_ladder:
            return 2
        formulas = function.find_formulas()
        is_costly = (formulas and formulas.is_in_use) or function.plugin in self._calls.task_readers
        return COSTLY_LADDER_STEPS if is_costly else LADDER_STEPS

    def _compute(self, view: ClusterView, held: Ints, left: int) -> bool:
        """Precompute each function's results for further tasks, and return whether that worked for all of them."""
        calls, room, found = self._calls, self._capacity - held, {}
        wanted = max(2 * self._depth, 2 * left // max(1, int(np.count_nonzero(room))) + 2)
        self._depth = min(wanted, left, max(1, MAX_ENTRIES // len(room)))
        self._base, self._depths, self._levels = held.copy(), np.minimum(room, self._depth), np.zeros_like(held)
        if calls.slow_hooks:
            calls.slow_hooks.has_ladder = True
        for function, hook in self._hooks.items():
            work = partial(
                compute_ladder, function, self._group, view, calls.hooks.options, self._depths, hook == _FILTER
            )
            ladder = calls.call_for_group(function, hook, self._group, work)
            if calls.slow_hooks and ladder and not ladder.is_pure:
                calls.slow_hooks.add_doubt(function, hook, ladder.doubt)
            if ladder is None or ladder.doubt or (ladder.has_tuples and self._may_be_summed(function, view)):
                return False
            if ladder.reads_tasks:
                calls.task_readers |= {function.plugin}
            found[function] = ladder
        self._ladders = found
        return True

    def _may_be_summed(self, function: HookFunction, view: ClusterView) -> bool:
        """Return whether the function's scores may be summed with other scores, which is invalid for tuple scores."""
        others = len(self._calls.hooks.scorers) - (function != self._own)
        has_parts = view.binding_terms(self._group) or view.pod_preferences(self._group)
        return bool(has_parts) or (others > 0 and (function != self._own or not self._do_all_scorers_decide()))

    def _do_all_scorers_decide(self) -> bool:
        return all(each.is_plain for each in self._calls.hooks.scorers)

    def recall(self, function: HookFunction, group: Group, view: ClusterView, call: Callable[[], Any]) -> Any:
        """Return the validated result of a filter or score from the precomputed ones, or else by running `call`."""
        if view is not self._view or group.id != self._group.id:
            return call()
        if (kept := self._static.get(function)) is not None:
            kept += [] if kept else [call()]
            return kept[0]
        if (ladder := self._ladders.get(function)) is None:
            return call()
        if ladder.rows is None:
            return None
        values = ladder.rows[self._levels, np.arange(len(self._levels))]
        if self._hooks[function] == _FILTER:
            return validate_refusals(Refusals(values == 0, ladder.reason), len(values), function.plugin)
        if (unknown := np.isnan(values)).any():
            if unknown.all() or (unknown & ~find_refused(group, view)).any():
                return call()
            values = fill_undefined(values)
        return validate_scores(Scores(values, ladder.weight, decides=ladder.decides), len(values), function.plugin)

    @property
    def calls(self) -> HookCalls:
        return self._calls

    @property
    def knows_scores(self) -> bool:
        """Whether every filter and score that can change per task is precomputed, as needed to place many at once."""
        return self._is_safe and len(self._ladders) == len(self._hooks) and not self._has_shipped

    @property
    def can_place_tied(self) -> bool:
        """Whether the strategy can place several tasks among equally scored nodes in one call, without rescoring."""
        return sorts_once(type(self._strategy))

    @property
    def prefers_lower_ids(self) -> bool:
        """Whether ties in the deciding score always go to the node with the lower id."""
        return type(self._strategy).place is Strategy.place and not (self._own and self._calls.hooks.scorers)

    def list_scores(self, view: ClusterView, read_room: Callable[[], Ints], most: int) -> Floats | None:
        """Return the one score that decides, as a matrix [additional tasks, node], for up to `most` further tasks.

        An entry is -inf where the node is full or refused, and NaN where the score is unknown. Return None if no single
        score decides. Call this only if `knows_scores` is true.
        """
        if (scores := self._find_deciding(view)) is None or self._awaits_effect():
            return None
        room = read_room()
        height = min(self._depth if self._hooks else most, most, max(1, MAX_ENTRIES // len(room))) + 2
        has_room = np.arange(height)[:, None] < room
        values = np.full(has_room.shape, np.nan)
        values[:-1] = self._read_rows(scores, height - 1) if isinstance(scores, ResultLadder) else scores
        for function, ladder in self._ladders.items():
            if self._hooks[function] == _FILTER and ladder.rows is not None:
                allowed = self._read_rows(ladder, height)
                has_room &= allowed != 0
                values[np.isnan(allowed)] = np.nan
        return np.where(has_room, values, -np.inf)

    def _find_deciding(self, view: ClusterView) -> ResultLadder | Floats | float | None:
        """Return the one score that decides the placement, precomputed or constant; None if there is no such score."""
        cls, scorers = type(self._strategy), self._calls.hooks.scorers
        is_inherited = cls.place is Strategy.place and (self._own is None or self._own in self._ladders)
        if len(scorers) > 1 or not (is_inherited or (is_stateless(cls) and places_in_order(cls))):
            return None
        if not scorers:
            by_own = self._own is not None and cls.place is Strategy.place
            ladder = self._ladders.get(self._own) if by_own and self._own is not None else None
            return (None if by_own else 0.0) if ladder is None or ladder.rows is None else ladder
        parts = [part for part in view.score_parts(self._group) if part.plugin == scorers[0].plugin]
        if not parts or not parts[-1].decides:
            return None
        return self._ladders.get(scorers[0]) or parts[-1].weight * parts[-1].values

    def _awaits_effect(self) -> bool:
        """Return whether a score has had no effect so far, but could have one for the next tasks.

        Those tasks must be placed one by one, so that the effect is seen and the "no effect" note is withdrawn.
        """
        for function, ladder in self._ladders.items():
            hook, rows = self._hooks[function], ladder.rows
            if hook != _FILTER and rows is not None and not self._calls.plugin_notes.has_effect(function.plugin, hook):
                known = rows[~np.isnan(rows)]
                return bool(len(known) and known.min() < known.max())
        return False

    def _read_rows(self, ladder: ResultLadder, height: int) -> Floats:
        """Return `height` rows of weighted results from each node's current fill level on; NaN where not computed."""
        assert ladder.rows is not None
        levels = self._levels + np.arange(height)[:, None]
        height, width = ladder.rows.shape
        rows = ladder.rows.take(np.minimum(levels, height - 1) * width + np.arange(width))
        return np.where(levels <= self._depths, ladder.weight * rows.clip(-MAX_SCORE, MAX_SCORE), np.nan)
