"""Corrects the placement of a batch planner that breaks a rule of its service.

**The problem.** A planner decides about a group as a whole: it packs it, divides it in proportion, or waits for more
tasks. Single steps lose that decision, and such a planner may decline each single task.

**The idea.** The host computes only the *share* of each domain, and the strategy places each share within its domain.
The share of a domain that it declines goes to the others. The plan has agreed to place its tasks, so the host chooses
the nodes of those that the strategy declines everywhere.
"""

from collections.abc import Callable, Iterator, Sequence

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin.decisions import Flags, Ints, Placement, Plan, Refusals
from swarmlab.plugin.filling import fill, level, spread_keys
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.round_pause import RoundPause
from swarmlab.plugin.hosting.stepwise_view import StepwiseView
from swarmlab.plugin.precedence import keep_best
from swarmlab.plugin.views import ClusterView

#: Why a strategy does not get a node that has room.
NOT_PREFERRED = "another node is preferred"


class PlacementCorrection:
    """The correction of one placement.

    Args:
        group: The tasks that the strategy has got.
        planned: Its placement of them.
        place: Returns a well-formed plan of the strategy, which need not fit.
        packs: Whether its aim is to pack.
    """

    def __init__(
        self,
        group: Group,
        planned: Placement,
        place: Callable[[Sequence[Group], ClusterView], Plan],
        *,
        packs: bool,
    ) -> None:
        self._group, self._planned, self._place, self._packs = group, planned, place, packs

    def run(self, view: StepwiseView, pause: RoundPause | None) -> Placement | None:
        """Return a placement of as many tasks that keeps the rules. After a `pause`, it has fewer."""
        group, parts, left = self._group, list[Placement](), self._planned.total
        wanted = _to_counts(self._planned, view)
        for choose in (self._request_share, self._choose_share):
            is_open = np.ones(len(view.nodes), np.bool_)
            while left and (room := view.capacity(group) * is_open).any():
                for domain, count in _list_shares(group, view, room, left, wanted):
                    with view.refusing([], {group.id: [Refusals(~domain, NOT_PREFERRED)]}) as narrowed:
                        part = choose(narrowed, count, wanted * domain)
                    if not part.total:
                        is_open &= ~domain
                        continue
                    parts.append(part)
                    view, left = view.after(part), left - part.total
                    wanted = np.maximum(wanted - _to_counts(part, view), 0)
                    if pause is not None and left:
                        pause.on_placement()
                        if pause.stops(group):
                            return join_placements(group, parts, view)
        return join_placements(group, parts, view) if parts else None

    def _request_share(self, view: StepwiseView, count: int, wanted: Ints) -> Placement:
        """Return the strategy's placement of up to `count` tasks. `wanted`: the part of its plan in the domain."""
        group, room = self._group, view.capacity(self._group)
        if wanted.sum() == count and (wanted <= room).all():
            return Placement.of(group.id, wanted)
        answer = self._call_place(view, count)
        if not answer.total and count < group.count:  # It may have declined the number of tasks, and not the nodes.
            answer = self._call_place(view, group.count)
        if answer.total and view.why_infeasible(Plan((answer,))):  # It does not read `capacity`.
            return self._choose_share(view, count, wanted)
        if answer.total > count:
            return choose_nodes(group, view, _to_counts(answer, view), count, wanted, packs=self._packs)
        return answer

    def _call_place(self, view: StepwiseView, count: int) -> Placement:
        plan = self._place((replace(self._group, count=count),), view)
        return join_placements(self._group, plan.placements, view)

    def _choose_share(self, view: StepwiseView, count: int, wanted: Ints) -> Placement:
        return choose_nodes(self._group, view, view.capacity(self._group), count, wanted, packs=self._packs)


def choose_nodes(group: Group, view: ClusterView, room: Ints, count: int, wanted: Ints, *, packs: bool) -> Placement:
    """Return the host's placement of tasks for which the strategy names no node. `wanted`: what its plan has left."""
    nodes = view.nodes
    if packs:
        return Placement.of(group.id, fill(np.lexsort((nodes.cpu_free, -wanted)), room, count))
    return Placement.of(group.id, level(nodes.tasks_of(group.service), room, count, (-wanted, nodes.tasks)))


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


def _to_counts(placement: Placement, view: ClusterView) -> Ints:
    counts = np.zeros(len(view.nodes), np.int64)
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
