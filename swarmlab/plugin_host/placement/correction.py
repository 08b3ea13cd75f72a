"""Corrects the placement of a batch planner that breaks a rule of its service.

**The problem.** A planner decides about a group as a whole: it packs it, divides it in proportion, or waits for more
tasks. Single steps lose that decision, and such a planner may decline each single task.

**The idea.** The host computes only the *share* of each domain, and the strategy places each share within its domain.
The share of a domain that it declines goes to the others. A spread preference is soft, and a strategy's refusal is not.
So where the host must choose, it takes only nodes that the strategy has *named*, in its plan or in a later answer.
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

#: Why a strategy does not get a node that has room.
NOT_PREFERRED = "another node is preferred"


class PlacementCorrection:
    """The correction of one placement.

    Args:
        group: The tasks that the strategy has got.
        planned: Its placement of them.
        place: Returns a well-formed plan of the strategy, which need not fit.
        packs: Whether its aim is to pack.
        limit: The most tasks for each node.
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
        #: The tasks of each node so far, and the most that the plan or an answer has given it.
        self._held, self._named = np.zeros_like(limit), to_counts(planned, len(limit))
        self._wanted = self._named.copy()
        #: The nodes of the plan that the strategy has declined later. That was about the number of tasks, or its state.
        self._is_unanswered = np.zeros(len(limit), np.bool_)
        #: {(family, node): the devices that the strategy has chosen there, task by task}
        self._devices = _list_devices(planned)

    def run(self, view: StepwiseView, pause: RoundPause | None) -> Placement | None:
        """Return a placement of as many tasks that keeps the rules. After a `pause`, it has fewer."""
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
        """Return a placement of up to `count` tasks in the domain, as the strategy wants it."""
        group, room, wanted = self._group, self._find_room(view), self._wanted * domain
        if wanted.sum() == count and (wanted <= room).all():
            return self._to_placement(wanted, view)
        answer = self._call_place(view, count)
        if not answer.total and count < group.count:  # It may have declined the number of tasks, and not the nodes.
            answer = self._call_place(view, group.count)
        if not domain[answer.nodes].all():  # It does not read `capacity`, but perhaps the free resources.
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
        """Return the host's placement of up to `count` tasks on nodes to which the strategy has given `weights`."""
        room = self._find_room(view) * (weights > 0)
        within = np.minimum(room, weights)
        room = within if within.sum() >= count else room
        counts = (
            fill(np.argsort(-weights, kind="stable"), room, count) if self._packs else _divide(weights, room, count)
        )
        return self._to_placement(counts, view)

    def _to_placement(self, counts: Ints, view: ClusterView) -> Placement:
        """Return the placement, with the devices that the strategy has chosen on its nodes if those are free."""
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
    """Return up to `count` tasks within the `room`, in proportion to the weights."""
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
    """Return placements of a group as one. It names the devices of a family if all of them do."""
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
    """Return the tasks of the placement for each of `size` nodes."""
    counts = np.zeros(size, np.int64)
    counts[placement.nodes] = placement.counts
    return counts


def _list_shares(group: Group, view: ClusterView, room: Ints, count: int, wanted: Ints) -> Iterator[tuple[Flags, int]]:
    """Yield the nodes of each innermost domain that gets tasks, and their number. The plan `wanted` breaks ties."""
    if count == 1:  # One call can leave the ties to the strategy.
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
