"""Corrects the placement of a batch planner that breaks a rule of its service.

**The problem.** A batch planner decides about a group as a whole: it packs the group, divides it in proportion, or
waits for more tasks. Placing the tasks one by one loses that decision, and such a planner may decline each single task.

**The idea.** The host computes only the *share* of each topology domain: how many tasks it should get. The strategy
places each share within its domain. If the strategy declines a domain, that share goes to the other domains. A spread
preference is soft, and a strategy's refusal is not. So where the host must choose, it takes only nodes that the
strategy has *named*, in its original plan or in a later one.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import cycle, islice

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin.decisions import Flags, Ints, Placement, Plan, Refusals
from swarmlab.plugin.filling import fill, level, spread_keys
from swarmlab.plugin.groups import Group
from swarmlab.plugin.precedence import keep_best
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.round_pause import RoundPause
from swarmlab.plugin_host.stepwise_view import StepwiseView

#: Refusal reason for a node that has free capacity, but is withheld from the strategy in favor of a better node.
NOT_PREFERRED = "another node is preferred"


class PlacementCorrection:
    """Redistributes one placement of a batch planner so that it follows the rules of its service.

    Args:
        group: The task group that the strategy was given.
        planned: The strategy's placement of the group.
        place: Calls the strategy, and returns a plan that is well-formed but may be infeasible.
        packs: Whether the strategy's objective is to pack.
        limit: Maximum number of tasks for each node.
    """

    def __init__(
        self,
        group: Group,
        planned: Placement,
        place: Callable[[Sequence[Group], ClusterView], Plan],
        *,
        packs: bool,
        limit: Ints,
    ) -> None:
        self._group, self._planned, self._place, self._packs, self._limit = group, planned, place, packs, limit
        #: Per node: the tasks that the correction has placed so far, and the largest number of tasks that any plan of
        #: the strategy has put there.
        self._held, self._named = np.zeros_like(limit), to_counts(planned, len(limit))
        self._wanted = self._named.copy()
        #: Mask of the planned nodes that the strategy declined when it was called for a share. Having chosen them
        #: before, it probably objected to the number of tasks, or its state has changed.
        self._is_unanswered = np.zeros(len(limit), np.bool_)
        #: {(device family, node index): the device indexes that the strategy chose there, one tuple per task}
        self._devices = _list_devices(planned)

    def run(self, view: StepwiseView, pause: RoundPause | None) -> Placement | None:
        """Return a placement of the planned tasks that follows the service's rules; None if no task was placed.

        The placement has fewer tasks if the round's time limit (`pause`) ends the correction.
        """
        group, parts, left = self._group, list[Placement](), self._planned.total
        for choose in (self._request_share, self._choose_share):
            is_open = np.ones(len(view.nodes), np.bool_) if choose == self._request_share else self._named > 0
            while left and (room := self._find_room(view) * is_open).any():
                for domain, count in _list_shares(group, view, room, left, self._wanted):
                    with view.refusing([], {group.id: [Refusals(~domain, NOT_PREFERRED)]}) as narrowed:
                        part = choose(narrowed, count, domain)
                    if not part.total:
                        is_open &= ~domain
                        continue
                    parts.append(part)
                    view, left = view.after(part), left - part.total
                    self._held[part.nodes] += part.counts
                    self._wanted[part.nodes] = np.maximum(self._wanted[part.nodes] - part.counts, 0)
                    if pause is not None and left:
                        pause.on_placement()
                        if pause.stops(group):
                            return join_placements(group, parts, view)
        return join_placements(group, parts, view) if parts else None

    def _find_room(self, view: ClusterView) -> Ints:
        room: Ints = np.minimum(view.capacity(self._group), self._limit - self._held)
        return room

    def _request_share(self, view: StepwiseView, count: int, domain: Flags) -> Placement:
        """Return the strategy's placement of up to `count` tasks on the nodes of `domain`, made feasible if needed."""
        group, room, wanted = self._group, self._find_room(view), self._wanted * domain
        if wanted.sum() == count and (wanted <= room).all():
            return self._to_placement(wanted, view)
        answer = self._call_place(view, count)
        if not answer.total and count < group.count:  # The strategy may have declined only this number of tasks.
            answer = self._call_place(view, group.count)
        if not domain[answer.nodes].all():  # The strategy ignores `capacity`, but may read the free resources.
            second = self._call_place(view.with_full_nodes(~domain), count)
            answer = second if domain[second.nodes].any() else answer
        counts = to_counts(answer, len(room)) * domain
        self._named = np.maximum(self._named, counts)
        if not counts.any():
            self._is_unanswered |= wanted > 0
            return self._choose_nodes(view, count, self._named * self._is_unanswered)
        if answer.total > count or (counts > room).any() or view.why_infeasible(Plan((answer,))):
            self._devices = _list_devices(answer) | self._devices
            return self._choose_nodes(view, count, counts)
        return answer

    def _call_place(self, view: StepwiseView, count: int) -> Placement:
        plan = self._place((replace(self._group, count=count),), view)
        return join_placements(self._group, plan.placements, view)

    def _choose_share(self, view: StepwiseView, count: int, _: Flags) -> Placement:
        return self._choose_nodes(view, count, self._named)

    def _choose_nodes(self, view: ClusterView, count: int, weights: Ints) -> Placement:
        """Place up to `count` tasks without the strategy, on the nodes with a positive weight.

        A packing strategy's heaviest nodes are filled first. Otherwise tasks are divided in proportion to `weights`.
        """
        room = self._find_room(view) * (weights > 0)
        within = np.minimum(room, weights)
        room = within if within.sum() >= count else room
        counts = (
            fill(np.argsort(-weights, kind="stable"), room, count) if self._packs else _divide(weights, room, count)
        )
        return self._to_placement(counts, view)

    def _to_placement(self, counts: Ints, view: ClusterView) -> Placement:
        """Turn task counts per node into a placement, reusing the strategy's device choices if those are feasible."""
        placement, devices = Placement.of(self._group.id, counts), {}
        for family in self._group.reservation.devices:
            rows: list[tuple[int, ...]] = []
            for node in placement.nodes.tolist():
                held = self._held.item(node)
                rows += islice(cycle(self._devices.get((family, node), ())), held, held + counts.item(node))
            devices[family] = tuple(rows)
        chosen = replace(placement, devices=devices)
        return chosen if devices and not view.why_infeasible(Plan((chosen,))) else placement


def _divide(weights: Ints, room: Ints, count: int) -> Ints:
    """Divide up to `count` tasks among the nodes in proportion to `weights`, with at most `room` per node."""
    counts = np.zeros_like(room)
    while (left := count - counts.sum()) and (shares := weights * (counts < room)).any():
        ends = np.rint(shares.cumsum() * left / shares.sum()).astype(np.int64)
        counts = np.minimum(counts + np.diff(ends, prepend=0), room)
    return counts


def _list_devices(placement: Placement) -> dict[tuple[str, int], list[tuple[int, ...]]]:
    found: dict[tuple[str, int], list[tuple[int, ...]]] = {}
    for family, rows in placement.devices.items():
        for node, row in zip(placement.nodes.repeat(placement.counts).tolist(), rows, strict=False):
            found.setdefault((family, node), []).append(row)
    return found


def join_placements(group: Group, parts: Sequence[Placement], view: ClusterView) -> Placement:
    """Merge placements of one group into one. A device family's assignments are kept only if all parts have them."""
    counts, devices = np.zeros(len(view.nodes), np.int64), {}
    for part in parts:
        counts[part.nodes] += part.counts
    for family in parts[0].devices if parts else ():
        if all(len(part.devices.get(family, ())) == part.total for part in parts):
            rows = [row for part in parts for row in part.devices[family]]
            nodes = np.concatenate([part.nodes.repeat(part.counts) for part in parts])
            devices[family] = tuple(rows[at] for at in nodes.argsort(kind="stable").tolist())
    return Placement.of(group.id, counts, devices)


def to_counts(placement: Placement, size: int) -> Ints:
    """Return the number of tasks that the placement puts on each of `size` nodes."""
    counts = np.zeros(size, np.int64)
    counts[placement.nodes] = placement.counts
    return counts


def _list_shares(group: Group, view: ClusterView, room: Ints, count: int, wanted: Ints) -> Iterator[tuple[Flags, int]]:
    """Spread `count` tasks over the service's topology domains, and yield (node mask, task count) per domain.

    Only innermost domains that get tasks are yielded. Ties go to the domain with more tasks in `wanted`, the strategy's
    original plan.
    """
    if count == 1:  # Offer all tied domains at once, so that the strategy breaks the tie.
        yield keep_best(room > 0, view._list_keys(group, room, has_scores=False)), 1
        return
    rules, nodes = view._read_service_rules(group), view.nodes
    usable = keep_best(room > 0, [] if rules.failing is None else [rules.failing])
    columns = nodes.tasks_of(group.service), room * usable, wanted

    def divide(inside: Flags, count: int, keys: Sequence[str]) -> Iterator[tuple[Flags, int]]:
        if not keys:
            yield inside & usable, count
            return
        codes = nodes.domain(keys[0])[0]
        held, free, planned = (np.bincount(codes, each * inside).astype(np.int64) for each in columns)
        shares = level(held, free, count, -planned)
        for code in np.flatnonzero(shares).tolist():
            yield from divide(inside & (codes == code), shares.item(code), keys[1:])

    yield from divide(np.ones(len(nodes), np.bool_), count, spread_keys(rules.preferences))
