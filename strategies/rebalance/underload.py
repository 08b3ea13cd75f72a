"""Finds the underloaded nodes: those far below the target that they would have if all tasks were free to move."""

from itertools import compress

import numpy as np

from swarmlab.plugin import ClusterView, Counts, Flags, Floats, Trigger

from .load_targets import LoadTargets
from .measured_load import MeasuredLoad, MeasuredRoom
from .memory_load import MemoryLoad
from .node_load import NOTHING, ReservedLoad, list_other_kinds
from .refusal_texts import format_count


def find_underloaded(view: ClusterView, part: float, *, by_usage: bool) -> dict[int, tuple[int, str]]:
    """Return {place of a node with at most `part` of its target: about how many tasks it lacks, and both figures}."""
    nodes, usable, memory = view.nodes, view.nodes.ready, MemoryLoad(view, measures=not by_usage)
    load: MeasuredLoad | ReservedLoad
    if by_usage:
        load = MeasuredLoad(MeasuredRoom(view, has_cpu=True), usable, 0.0, memory.size)
        kinds, sizes = ["cpu", "memory", ""], np.vstack((load.room.total, memory.size / memory.unknown))
    else:
        load = ReservedLoad(nodes, usable, 0.0, memory, memory.used)
        kinds, sizes = ["memory", *list_other_kinds(nodes)], load.sizes
    # Global services must not pass for the load of a node that has little else.
    agents = (each.id for each in view.services.values() if each.is_node_bound)
    bound = sum(np.outer(load.need(view.group_of(each)), nodes.tasks_of(each)) for each in agents) / sizes.clip(1)
    shares, found = load.amounts / sizes.clip(1), {}

    def find_low(wanted: Floats) -> Flags:
        is_low: Flags = (shares - bound).max(axis=0) <= part * (wanted * (sizes > 0) - bound).max(axis=0) + NOTHING
        return usable & is_low

    # Targets are slow to find, and none is above the fullest node.
    if not find_low(shares.max(axis=1, where=usable, initial=0.0, keepdims=True)).any():
        return {}
    targets = LoadTargets(view, usable, Trigger("manual"))
    if not (accepting := targets.reach.accepting):
        return {}
    if isinstance(load, MeasuredLoad):  # Only a cold node is refilled.
        usable = load.within_reach(targets.reach, ()).heights(load.amounts) <= part - 1
    needs = np.array([load.need(view.group_of(service)) for service in accepting])
    counts = np.array([nodes.tasks_of(service) * nodes.ready for service in accepting])
    gains = np.array([_find_gains(*each, shares, sizes, part) for each in zip(needs, counts, strict=True)])
    offered = (gains & [*accepting.values()]) * counts.sum(axis=1, keepdims=True)
    wanted = targets.find(load.amounts, sizes, load.need, {*compress(accepting, ~offered.any(axis=1))}).shares
    # A target divides load freely, but a node gets only whole tasks, and no more of a service than any other node has.
    arrivals = (offered > 0) * (counts.max(axis=1, keepdims=True) - counts)
    wanted = np.minimum(wanted, shares + needs.T @ arrivals / sizes.clip(1))
    for at in np.flatnonzero(find_low(wanted) & offered.any(axis=0)).tolist():
        need = np.average(needs, axis=0, weights=offered[:, at])
        row = np.where(need > 0, wanted[:, at] - shares[:, at], -np.inf).argmax()
        has, gap, guests = shares[row, at], wanted[row, at] - shares[row, at], nodes.guests.item(at)
        lacking, assumed = max(1, round(gap * sizes[row, at] / need[row])), 0.0
        if row == 0 and not (by_usage or memory.is_measured):  # Assumed memory is no part of a percentage.
            has -= nodes.unreserved[at] * memory.unknown / sizes[0, at]
            assumed = gap * np.average(needs[:, 0] == memory.unknown, weights=offered[:, at] * needs[:, 0])
        by_count = f"{format_count(guests, 'task')} instead of about {guests + lacking}"
        percent, target = round(100 * has), round(100 * (has + gap - assumed))
        by_load = f"{kinds[row]} load at {percent} % instead of about {target} %"
        if gap > NOTHING:
            found[at] = lacking, by_load if kinds[row] and assumed < gap - assumed and percent < target else by_count
    return found


def _find_gains(need: Floats, counts: Counts, shares: Floats, sizes: Floats, part: float) -> Flags:
    """Return the nodes to which a task could move so that the loads get more even, and its service no less level."""
    weights = need / sizes.sum(axis=1).clip(1)
    heights, steps = weights @ shares, weights * need @ (1 / sizes.clip(1))
    # A move may reverse the difference of two nodes, but only up to `part` of it. Otherwise it just swaps their loads.
    steps /= 1 + part
    highest = np.full(counts.max() + 2, -np.inf)  # By the number of tasks that a source has at least.
    np.maximum.at(highest, counts[counts > 0], (heights - steps)[counts > 0])
    highest = np.maximum.accumulate(highest[::-1])[::-1]
    return np.asarray(highest[counts + 1] > (heights + steps) * (1 + NOTHING))
