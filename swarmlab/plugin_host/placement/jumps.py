"""Takes many steps at once: if one score decides, its ladder shows where tasks go, whatever the strategy prefers."""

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
    """Where the next tasks go, by node."""

    #: Those with a better score than all others.
    sure: Ints
    #: If there are none: the room at the best score, and the nodes on which that may reach beyond the ladder.
    tied: Ints
    is_open: Flags
    #: Whether no task raises the score of a tied node.
    is_flat: bool


class GroupJumps:
    """The jumps of one group. `place` returns the validated plan of its strategy."""

    def __init__(
        self, group: Group, ladders: GroupLadders, place: Callable[[Sequence[Group], ClusterView], Plan]
    ) -> None:
        self._group, self._ladders, self._place = group, ladders, place
        #: Attempts in a row that have placed nothing, and the steps until the next one.
        self._failures = self._wait = 0

    def take(self, view: StepwiseView, refusals: Sequence[Refusals], most: int) -> Placement | None:
        """Return the placement that up to `most` steps would make; None if the next task needs a step."""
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
        """Return whether a task changes the room of no other node, nothing comes before scores, and nobody traces."""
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
        # `spread` evens out the tasks of one call, but does not count earlier ones without a service.
        if not (found.is_flat and ladders.can_place_tied and (group.service or found.tied.max() == 1)):
            return None
        counts = self._place_tied(view, refusals, found.tied, most)
        if (found.is_open & (counts == found.tied)).any():  # Such a node might have taken more.
            ladders.expire()
            return self._place_tied(view, refusals, found.tied, min(most, int(found.tied[found.is_open].min())))
        return counts

    def _place_tied(self, view: StepwiseView, refusals: Sequence[Refusals], room: Ints, count: int) -> Ints:
        """Return the nodes that the strategy chooses for tasks with equal scores."""
        rest, counts = replace(self._group, count=count), np.zeros_like(room)
        for placement in self._place((rest,), view.with_step(self._group, rest, refusals, room)).placements:
            counts[placement.nodes] += placement.counts
        return counts


def _accumulate(operation: np.ufunc, rows: NDArray[Any]) -> NDArray[Any]:
    """Return `operation.accumulate`, which is slow for a few long rows."""
    if len(rows) > rows.shape[1]:
        return operation.accumulate(rows)
    return np.array([*accumulate(rows, operation)])


def _find_best(values: Floats, most: int) -> NextTasks | None:
    """Return where tasks go that each take the best score. -inf: the node has no room; NaN: unknown.

    `values[k, n]` is the score of node n once it has got k tasks, so a node's entries are taken in their order. An
    entry is therefore *worth* the lowest score up to it: the scores 5, 2, 9 are worth 5, 2, 2, since no task gets the
    9 before one has accepted the 2. Tasks take the entries by falling worth. If another node has 4, 3, 1, then three
    tasks take the 5, the 4 and the 3.
    """
    unknown = np.isnan(values)
    worth = _accumulate(np.minimum, np.where(unknown, np.inf, values))
    is_beyond = _accumulate(np.logical_or, unknown)
    # The most that an unknown entry of each node may be worth.
    bounds = np.where(is_beyond, worth, -np.inf).max(axis=0)
    worth[is_beyond] = -np.inf
    entries = worth.ravel()
    limit = max(bounds.max(), np.partition(entries, -most - 1)[-most - 1] if most < len(entries) else -np.inf)
    sure, is_tied = (worth > limit).sum(axis=0), worth == limit
    if not (sure.any() or (np.isfinite(limit) and is_tied.any())):
        return None
    return NextTasks(sure, is_tied.sum(axis=0), bounds == limit, bool((values[is_tied] == limit).all()))
