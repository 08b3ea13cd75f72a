"""Finds the underloaded nodes: those far below the target that they would have if all tasks were free to move."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import ClusterView, Counts, Flags, Floats, Group, Ints, Trigger

from .guest_load import GuestLoad, list_node_bound, shrink_sizes
from .leveling import list_domain_codes
from .load_targets import LoadTargets
from .measured_load import MeasuredLoad, MeasuredRoom
from .memory_load import MemoryLoad
from .node_load import NOTHING, ReservedLoad, find_scales
from .refusal_texts import format_count


class _ComparedLoad(NamedTuple):
    """The load that the strategy balances. The arrays are those of `GuestLoad`, with a row for each of `kinds`."""

    model: MeasuredLoad | ReservedLoad
    #: The names of the resources; empty for the number of tasks.
    kinds: list[str]
    amounts: Floats
    sizes: Floats
    totals: Floats
    bound: Floats
    #: What a task without a reservation adds to the first row; 0 if that is measured.
    unknown: float
    #: The sum of that on each node.
    assumed: Floats

    @property
    def shares(self) -> Floats:
        """The share of each resource that the guests of each node take."""
        shares: Floats = self.amounts / self.sizes.clip(1)
        return shares


class _MovableTasks(NamedTuple):
    """The services whose tasks another node accepts. Each is a row."""

    #: What one task takes of each resource.
    needs: Floats
    #: The tasks on each node.
    counts: Counts
    #: All tasks of the service, for each node to which a move of one would even out the loads.
    offered: Ints


class _Heights(NamedTuple):
    """The load of each node after one task has left it, and after one has arrived. Each service is a row."""

    as_source: Floats
    as_target: Floats


def find_underloaded(view: ClusterView, part: float, *, by_usage: bool) -> dict[int, tuple[int, str]]:
    """Return {place of a node with at most `part` of its target: about how many tasks it lacks, and both figures}."""
    load, ready = _read_usage(view) if by_usage else _read_reservations(view), view.nodes.ready
    # Targets are slow to find, and none is above the fullest node.
    fullest = load.shares.max(axis=1, where=ready, initial=0.0, keepdims=True)
    if not (ready & _find_low(load, fullest, part)).any():
        return {}
    targets = LoadTargets(view, ready, Trigger("manual"))
    if not targets.reach.accepting:
        return {}
    movable = _find_movable(view, load, targets, part)
    wanted = _bound_targets(load, targets, movable)
    is_short = _find_low(load, wanted, part) & _find_distant(load, targets, wanted, part)
    places = np.flatnonzero(ready & is_short & movable.offered.any(axis=0)).tolist()
    gaps, guests = wanted - load.shares, view.nodes.guests
    notes = {at: _word_note(load, movable, at, gaps[:, at], guests.item(at)) for at in places}
    return {at: note for at, note in notes.items() if note}


def _read_reservations(view: ClusterView) -> _ComparedLoad:
    nodes, memory = view.nodes, MemoryLoad(view)
    guests = GuestLoad(view, memory, reads_tasks=True)
    unknown = 0.0 if memory.is_measured else memory.unknown
    return _ComparedLoad(
        model=ReservedLoad(guests, nodes, nodes.ready, 0.0, memory.used),
        kinds=["memory", *guests.kinds],
        amounts=guests.amounts,
        sizes=guests.sizes,
        totals=guests.totals,
        bound=guests.bound,
        unknown=unknown,
        assumed=nodes.unreserved * unknown - guests.assumed,
    )


def _read_usage(view: ClusterView) -> _ComparedLoad:
    nodes, memory = view.nodes, MemoryLoad(view, measures=False)
    model = MeasuredLoad(MeasuredRoom(view, has_cpu=True), nodes.ready, 0.0, memory.size)
    totals = np.vstack((model.room.total, memory.size / memory.unknown))
    bound = np.zeros(totals.shape)
    for service in list_node_bound(view):  # The last row counts only guests.
        bound[:2] += np.outer(model.need(view.group_of(service.id))[:2], nodes.tasks_of(service.id))
    bound = np.minimum(bound, model.amounts)
    return _ComparedLoad(
        model=model,
        kinds=["cpu", "memory", ""],
        amounts=model.amounts - bound,
        sizes=shrink_sizes(totals, bound, nodes.ready),
        totals=totals,
        bound=bound,
        unknown=0.0,
        assumed=np.zeros(len(nodes)),
    )


def _find_low(load: _ComparedLoad, wanted: Floats, part: float) -> Flags:
    """Return the nodes whose fullest resource has at most `part` of the highest wanted share."""
    is_low: Flags = load.shares.max(axis=0) <= part * (wanted * (load.sizes > 0)).max(axis=0) + NOTHING
    return is_low


def _find_distant(load: _ComparedLoad, targets: LoadTargets, wanted: Floats, part: float) -> Flags:
    """Return the nodes that are as far below their targets by the strategy's cost. It would refill no others."""
    if isinstance(load.model, MeasuredLoad):
        return load.model.within_reach(targets.reach, ()).heights(load.model.amounts) <= part - 1
    distances = (wanted - load.shares) / find_scales(wanted, wanted)
    return np.asarray(distances.max(axis=0) >= 1 - part - NOTHING)


def _find_movable(view: ClusterView, load: _ComparedLoad, targets: LoadTargets, part: float) -> _MovableTasks:
    """Return the tasks that could move, and the nodes that would gain from them."""
    nodes, accepting, shares = view.nodes, targets.reach.accepting, load.shares
    groups = [view.group_of(service) for service in accepting]
    needs = np.array([load.model.need(group) for group in groups])
    counts = np.array([nodes.tasks_of(service) * nodes.ready for service in accepting])
    gains = np.zeros(counts.shape, np.bool_)
    for rows in _group_by_preferences(groups, view):
        heights = _find_heights(needs[rows], shares, load.sizes, part)
        for inside, sources in _list_sources(list_domain_codes(groups[rows[0]], view), counts[rows]):
            gains[rows] |= inside & _find_gains(heights, counts[rows], sources)
    return _MovableTasks(needs, counts, (gains & [*accepting.values()]) * counts.sum(axis=1, keepdims=True))


def _group_by_preferences(groups: Sequence[Group], view: ClusterView) -> list[list[int]]:
    """Return the indices of the groups, in one list for all that have the same spread preferences."""
    found: dict[tuple[str, ...], list[int]] = {}
    for at, group in enumerate(groups):
        found.setdefault(view.spread_preferences(group), []).append(at)
    return [*found.values()]


def _list_sources(domains: Sequence[Ints], counts: Counts) -> Iterator[tuple[Flags, Flags]]:
    """Yield the nodes of each innermost domain, and those whose tasks can move there and leave the domains as even.

    `counts` and the second array have a row for each service.
    """
    leaves = domains[-1] if domains else np.zeros(counts.shape[1], np.int64)
    levels = [(codes, _count_in_domains(counts, codes)) for codes in reversed(domains)]
    for at in np.unique(leaves, return_index=True)[1].tolist():
        allowed = np.ones(counts.shape, np.bool_)
        for codes, held in levels:
            allowed = np.where(codes == codes[at], allowed, held > held[:, [at]])
        yield leaves == leaves[at], allowed & (counts > 0)


def _count_in_domains(counts: Counts, codes: Ints) -> Floats:
    """Return the tasks of each service in the domain of each node."""
    return np.array([np.bincount(codes, row)[codes] for row in counts])


def _find_heights(needs: Floats, shares: Floats, sizes: Floats, part: float) -> _Heights:
    """Return the loads around the move of a task, with a row for each row of `needs`."""
    weights = needs / sizes.sum(axis=1).clip(1)
    heights = np.einsum("sr,rn->sn", weights, shares)
    steps = np.einsum("sr,rn->sn", weights * needs, 1 / sizes.clip(1))
    # A move may reverse the difference of two nodes, but only up to `part` of it. Otherwise it just swaps their loads.
    steps /= 1 + part
    return _Heights(as_source=heights - steps, as_target=(heights + steps) * (1 + NOTHING))


def _find_gains(heights: _Heights, counts: Counts, sources: Flags) -> Flags:
    """Return for each service the nodes to which a move makes the loads more even, and the service no less level."""
    highest = np.full((len(counts), counts.max() + 2), -np.inf)  # By the number of tasks that a source has at least.
    services = sources.nonzero()[0]
    np.maximum.at(highest, (services, counts[sources]), heights.as_source[sources])
    highest = np.maximum.accumulate(highest[:, ::-1], axis=1)[:, ::-1]
    return np.asarray(np.take_along_axis(highest, counts + 1, axis=1) > heights.as_target)


def _bound_targets(load: _ComparedLoad, targets: LoadTargets, movable: _MovableTasks) -> Floats:
    """Return the target share of each node: its part of a level load, or less if too few tasks can come to it."""
    needs, counts, offered = movable
    staying = {service for service, row in zip(targets.reach.accepting, offered, strict=True) if not row.any()}
    wanted = targets.find(load.amounts, load.sizes, load.model.need, staying).shares * (load.sizes > 0)
    # A target divides load freely, but a node gets only whole tasks, and no more of a service than any other node has.
    # With 3, 3 and 1 tasks of a service on three nodes, the last one can get two more.
    arrivals = (offered > 0) * (counts.max(axis=1, keepdims=True) - counts)
    bounded: Floats = np.minimum(wanted, load.shares + needs.T @ arrivals / load.sizes.clip(1))
    return bounded


def _word_note(
    load: _ComparedLoad, movable: _MovableTasks, at: int, gaps: Floats, guests: int
) -> tuple[int, str] | None:
    """Return the tasks that a node lacks, and the figures of its widest gap; None if no offered task narrows a gap."""
    needs, offered = movable.needs, movable.offered[:, at]
    need = np.average(needs, axis=0, weights=offered)
    row = np.where(need > 0, gaps, -np.inf).argmax()
    if gaps[row] <= NOTHING:
        return None
    # A percentage is that of the whole node, with its global services, and without assumed memory.
    has, gap, assumed = load.amounts[row, at] + load.bound[row, at], gaps[row] * load.sizes[row, at], 0.0
    lacking = max(1, round(gap / need[row]))
    if row == 0:
        has -= load.assumed[at]
        assumed = gap * np.average(needs[:, 0] == load.unknown, weights=offered * needs[:, 0])
    percent, target = (round(100 * amount / load.totals[row, at]) for amount in (has, has + gap - assumed))
    if load.kinds[row] and assumed < gap - assumed and percent < target:
        return lacking, f"{load.kinds[row]} load at {percent} % instead of about {target} %"
    return lacking, f"{format_count(guests, 'task')} instead of about {guests + lacking}"
