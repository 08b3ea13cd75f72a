"""Places many tasks of a group at once (a *jump*), with the same result as placing them one by one.

If a single score takes precedence, its precomputed values for each fill level (its ladder; see `ladders`) show where
the next tasks go, whatever the strategy prefers.
"""

from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab.plugin.decisions import Flags, Floats, Ints, Placement, Plan, Refusals
from swarmlab.plugin.filling import fill
from swarmlab.plugin.groups import Group
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.placement.look_ahead import GroupLadders
from swarmlab.plugin_host.stepwise_view import StepwiseView


class NextTasks(NamedTuple):
    """The nodes that the next tasks go to according to precomputed scores. Each array has one entry per node."""

    #: The number of tasks that certainly go to the node, because they score higher there than any alternative.
    sure: Ints
    #: Used if `sure` is all zero: how many tasks each node can take at the tied best score, and (`is_open`) whether it
    #: might take more, because its later scores were not precomputed.
    tied: Ints
    is_open: Flags
    #: Whether the tied nodes keep exactly that score while they fill, so that no task raises it.
    is_flat: bool


class GroupJumps:
    """Places many tasks of one group at once from precomputed scores.

    `place` calls the group's strategy and returns its validated plan.
    """

    def __init__(
        self, group: Group, ladders: GroupLadders, place: Callable[[Sequence[Group], ClusterView], Plan]
    ) -> None:
        self._group, self._ladders, self._place = group, ladders, place
        #: Exponential back-off: consecutive attempts that placed nothing, and the tasks to go until the next attempt.
        self._failures = self._wait = 0

    def take(self, view: StepwiseView, refusals: Sequence[Refusals], most: int) -> Placement | None:
        """Return the placement of up to `most` next tasks at once; None if the next task must be placed alone."""
        if not self._ladders.knows_scores:
            return None
        if self._wait:
            self._wait -= 1
            return None
        counts = self._find_counts(view, refusals, most) if self._has_only_scores(view) else None
        if counts is not None and counts.any():
            self._failures = 0
            return Placement.of(self._group.id, counts)
        self._failures, self._wait = self._failures + 1, 2**self._failures - 1
        return None

    def _has_only_scores(self, view: ClusterView) -> bool:
        """Return whether only per-node scores and filters affect the group's placement, and no call is traced.

        Limits, devices, preferences, affinity terms, recent task failures and plugin faults all rule that out.
        """
        group, calls = self._group, self._ladders.calls
        return not (
            calls.hooks.limits
            or calls.caller.on_call
            or calls.caller.has_faults
            or group.reservation.devices
            or group.preferences
            or view.binding_terms(group)
            or view.pod_preferences(group)
            or view.nodes.failures_of(group).any()
        )

    def _find_counts(self, view: StepwiseView, refusals: Sequence[Refusals], most: int) -> Ints | None:
        group, ladders = self._group, self._ladders
        scores = ladders.list_scores(view, lambda: view.with_step(group, group, refusals).capacity(group), most)
        if scores is None or (found := _find_best(scores, most)) is None:
            return None
        if found.sure.any():
            return found.sure
        if ladders.prefers_lower_ids:
            last = found.is_open.argmax() if found.is_open.any() else len(found.tied) - 1
            return fill(np.arange(last + 1), found.tied, most)
        # `spread` evens out the tasks of one call, but does not count earlier tasks that have no service.
        if not (found.is_flat and ladders.can_place_tied and (group.service or found.tied.max() == 1)):
            return None
        counts = self._place_tied(view, refusals, found.tied, most)
        # A node was filled to the end of its known scores, and might take more.
        if (found.is_open & (counts == found.tied)).any():
            ladders.expire()
            return self._place_tied(view, refusals, found.tied, min(most, int(found.tied[found.is_open].min())))
        return counts

    def _place_tied(self, view: StepwiseView, refusals: Sequence[Refusals], room: Ints, count: int) -> Ints:
        """Let the strategy place `count` tasks on equally scored nodes, and return the number of tasks per node."""
        rest, counts = replace(self._group, count=count), np.zeros_like(room)
        for placement in self._place((rest,), view.with_step(self._group, rest, refusals, room)).placements:
            counts[placement.nodes] += placement.counts
        return counts


def _accumulate(operation: np.ufunc, rows: NDArray[Any]) -> NDArray[Any]:
    """Return `operation.accumulate(rows)`, computed row by row for few long rows, where NumPy is slow."""
    if len(rows) > rows.shape[1]:
        return operation.accumulate(rows)
    return np.array([*accumulate(rows, operation)])


def _find_best(values: Floats, most: int) -> NextTasks | None:
    """Return where the next `most` tasks go if each takes the best-scored node; None if that is unknown.

    `values[k, n]` is the score of node n once it has received k tasks: -inf if the node is full, NaN if unknown. So a
    node's entries are taken in order, and an entry is *worth* the lowest score up to it: the scores 5, 2, 9 are worth
    5, 2, 2, since no task gets the 9 before one has accepted the 2. Tasks take the entries by falling worth. If another
    node has 4, 3, 1, then three tasks take the 5, the 4 and the 3.
    """
    unknown = np.isnan(values)
    worth = _accumulate(np.minimum, np.where(unknown, np.inf, values))
    is_beyond = _accumulate(np.logical_or, unknown)
    # Upper bound on the worth of each node's unknown entries.
    bounds = np.where(is_beyond, worth, -np.inf).max(axis=0)
    worth[is_beyond] = -np.inf
    entries = worth.ravel()
    limit = max(bounds.max(), np.partition(entries, -most - 1)[-most - 1] if most < len(entries) else -np.inf)
    sure, is_tied = (worth > limit).sum(axis=0), worth == limit
    if not (sure.any() or (np.isfinite(limit) and is_tied.any())):
        return None
    return NextTasks(sure, is_tied.sum(axis=0), bounds == limit, bool((values[is_tied] == limit).all()))
