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
    """The node loads that the strategy balances. Arrays are [resource, node], with the meanings of `GuestLoad`."""

    model: MeasuredLoad | ReservedLoad
    #: The resource name of each row; an empty name stands for the task count.
    kinds: list[str]
    amounts: Floats
    sizes: Floats
    totals: Floats
    bound: Floats
    #: The memory assumed for a task without a reservation; 0 if loads are measured.
    unknown: float
    #: The total assumed memory on each node.
    assumed: Floats

    @property
    def shares(self) -> Floats:
        """[resource, node]: the fraction of the node that its tasks take, without global services."""
        shares: Floats = self.amounts / self.sizes.clip(1)
        return shares


class _MovableTasks(NamedTuple):
    """The services whose tasks another node would accept. Each array has a row per service."""

    #: [service, resource]: the load of one task.
    needs: Floats
    #: [service, node]: the number of tasks.
    counts: Counts
    #: [service, node]: the service's total task count if moving a task to that node would even out the loads, else 0.
    offered: Ints


class _Heights(NamedTuple):
    """[service, node]: the node's load after one task of the service leaves it, and after one arrives."""

    as_source: Floats
    as_target: Floats


def find_underloaded(view: ClusterView, part: float, *, by_usage: bool) -> dict[int, tuple[int, str]]:
    """Return {node index: (about how many tasks it lacks, description)} for nodes at or below `part` of target."""
    load, ready = _read_usage(view) if by_usage else _read_reservations(view), view.nodes.ready
    # Exit early if possible: targets are slow to compute, and no target exceeds the load of the fullest node.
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
    for service in list_node_bound(view):  # The last row, the task count, already omits global services.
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
    """Return a mask of the nodes whose highest resource share is at most `part` of their highest target share."""
    is_low: Flags = load.shares.max(axis=0) <= part * (wanted * (load.sizes > 0)).max(axis=0) + NOTHING
    return is_low


def _find_distant(load: _ComparedLoad, targets: LoadTargets, wanted: Floats, part: float) -> Flags:
    """Return a mask of the nodes at most `part` of their target by the strategy's own cost: it refills no others."""
    if isinstance(load.model, MeasuredLoad):
        return load.model.within_reach(targets.reach, ()).heights(load.model.amounts) <= part - 1
    distances = (wanted - load.shares) / find_scales(wanted, wanted)
    return np.asarray(distances.max(axis=0) >= 1 - part - NOTHING)


def _find_movable(view: ClusterView, load: _ComparedLoad, targets: LoadTargets, part: float) -> _MovableTasks:
    """Return the services that could move, and for each the nodes where a task of it would even out the loads."""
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
    """Partition the indices of the groups into lists with equal spread preferences."""
    found: dict[tuple[str, ...], list[int]] = {}
    for at, group in enumerate(groups):
        found.setdefault(view.spread_preferences(group), []).append(at)
    return [*found.values()]


def _list_sources(domains: Sequence[Ints], counts: Counts) -> Iterator[tuple[Flags, Flags]]:
    """Yield two masks for each innermost topology domain: its nodes, and the possible sources of moves into it.

    A node is a source for a service if a move from it makes the domains no less even. `counts` and the mask of sources
    are [service, node].
    """
    leaves = domains[-1] if domains else np.zeros(counts.shape[1], np.int64)
    levels = [(codes, _count_in_domains(counts, codes)) for codes in reversed(domains)]
    for at in np.unique(leaves, return_index=True)[1].tolist():
        allowed = np.ones(counts.shape, np.bool_)
        for codes, held in levels:
            allowed = np.where(codes == codes[at], allowed, held > held[:, [at]])
        yield leaves == leaves[at], allowed & (counts > 0)


def _count_in_domains(counts: Counts, codes: Ints) -> Floats:
    """Return [service, node]: the service's task count in the node's domain."""
    return np.array([np.bincount(codes, row)[codes] for row in counts])


def _find_heights(needs: Floats, shares: Floats, sizes: Floats, part: float) -> _Heights:
    """Return each node's load with one task less and one task more, for each service's task load in `needs`."""
    weights = needs / sizes.sum(axis=1).clip(1)
    heights = np.einsum("sr,rn->sn", weights, shares)
    steps = np.einsum("sr,rn->sn", weights * needs, 1 / sizes.clip(1))
    # A move may make the target fuller than the source, but by at most `part` of their former difference. Otherwise it
    # would only swap their loads.
    steps /= 1 + part
    return _Heights(as_source=heights - steps, as_target=(heights + steps) * (1 + NOTHING))


def _find_gains(heights: _Heights, counts: Counts, sources: Flags) -> Flags:
    """Return [service, node]: whether a move to the node evens out the loads without making the service less even."""
    # [service, k]: the highest load of a source with at least k tasks of the service.
    highest = np.full((len(counts), counts.max() + 2), -np.inf)
    services = sources.nonzero()[0]
    np.maximum.at(highest, (services, counts[sources]), heights.as_source[sources])
    highest = np.maximum.accumulate(highest[:, ::-1], axis=1)[:, ::-1]
    return np.asarray(np.take_along_axis(highest, counts + 1, axis=1) > heights.as_target)


def _bound_targets(load: _ComparedLoad, targets: LoadTargets, movable: _MovableTasks) -> Floats:
    """Return each node's target share: its part of an even load, or less if too few tasks can move to it."""
    needs, counts, offered = movable
    staying = {service for service, row in zip(targets.reach.accepting, offered, strict=True) if not row.any()}
    wanted = targets.find(load.amounts, load.sizes, load.model.need, staying).shares * (load.sizes > 0)
    # Targets treat load as divisible. But a node gets only whole tasks, and no more tasks of a service than the fullest
    # node has. With 3, 3 and 1 tasks on three nodes, the last node can get two more.
    arrivals = (offered > 0) * (counts.max(axis=1, keepdims=True) - counts)
    bounded: Floats = np.minimum(wanted, load.shares + needs.T @ arrivals / load.sizes.clip(1))
    return bounded


def _word_note(
    load: _ComparedLoad, movable: _MovableTasks, at: int, gaps: Floats, guests: int
) -> tuple[int, str] | None:
    """Return (tasks that the node lacks, text about its largest shortfall); None if no movable task would help."""
    needs, offered = movable.needs, movable.offered[:, at]
    need = np.average(needs, axis=0, weights=offered)
    row = np.where(need > 0, gaps, -np.inf).argmax()
    if gaps[row] <= NOTHING:
        return None
    # Percentages refer to the whole node: they include global services, and exclude assumed memory.
    has, gap, assumed = load.amounts[row, at] + load.bound[row, at], gaps[row] * load.sizes[row, at], 0.0
    lacking = max(1, round(gap / need[row]))
    if row == 0:
        has -= load.assumed[at]
        assumed = gap * np.average(needs[:, 0] == load.unknown, weights=offered * needs[:, 0])
    percent, target = (round(100 * amount / load.totals[row, at]) for amount in (has, has + gap - assumed))
    if load.kinds[row] and assumed < gap - assumed and percent < target:
        return lacking, f"{load.kinds[row]} load at {percent} % instead of about {target} %"
    return lacking, f"{format_count(guests, 'task')} instead of about {guests + lacking}"
