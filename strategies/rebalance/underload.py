"""Finds the underloaded nodes: those far below the target that they would have if all tasks were free to move."""

from itertools import compress

import numpy as np

from swarmlab.plugin import ClusterView, Trigger

from .load_targets import LoadTargets
from .measured_load import MeasuredLoad, MeasuredRoom
from .memory_load import MemoryLoad
from .node_load import NOTHING, ReservedLoad, list_other_kinds
from .refusal_texts import format_count


def find_underloaded(view: ClusterView, part: float, *, by_usage: bool) -> dict[int, tuple[int, str]]:
    """Return {place of a node with at most `part` of its target: about how many tasks it lacks, and both figures}."""
    nodes, usable, memory = view.nodes, view.nodes.ready, MemoryLoad(view, measures=not by_usage)
    targets = LoadTargets(view, usable, Trigger("manual"))
    if not (accepting := targets.reach.accepting):
        return {}
    groups = [view.group_of(service) for service in accepting]
    load: MeasuredLoad | ReservedLoad
    if by_usage:
        load = MeasuredLoad(MeasuredRoom(view, has_cpu=True), usable, 0.0, memory.size).within_reach(targets.reach, ())
        kinds, sizes = ["cpu", "memory", ""], np.vstack((load.room.total, memory.size / memory.unknown))
        usable = load.heights(load.amounts) <= part - 1  # Only a cold node is refilled.
    else:
        load = ReservedLoad(nodes, usable, 0.0, memory, memory.used)
        has_sizes = any(memory.of_task(group) != memory.unknown for group in groups)
        kinds, sizes = ["memory" if has_sizes else "", *list_other_kinds(nodes)], load.sizes
    # A task that would take each node beyond its highest target cannot be divided among them.
    room = (targets.find(load.amounts, sizes, load.need, ()).shares * (sizes > 0)).max(axis=0) * sizes - load.amounts
    needs = np.array([load.need(group) for group in groups])
    fits = (needs[:, :, None] <= room + NOTHING * sizes).all(axis=1) & [*accepting.values()]
    staying = {*compress(accepting, ~fits.any(axis=1))}
    wanted = targets.find(load.amounts, sizes, load.need, staying).shares * (sizes > 0)
    # Global services must not pass for the load of a node that has little else.
    agents = (each.id for each in view.services.values() if each.is_node_bound)
    bound = sum(np.outer(load.need(view.group_of(each)), nodes.tasks_of(each)) for each in agents) / sizes.clip(1)
    shares, found = load.amounts / sizes.clip(1), {}
    is_low = (shares - bound).max(axis=0) <= part * (wanted - bound).max(axis=0) + NOTHING
    for at in np.flatnonzero(usable & is_low & fits.any(axis=0)).tolist():
        row = (wanted[:, at] - shares[:, at]).argmax()
        has, target, guests = shares[row, at], wanted[row, at], nodes.guests.item(at)
        lacking = round((target - has) * sizes[row, at] / max(needs[fits[:, at], row].mean(), 1.0))
        by_count = f"{format_count(guests, 'task')} instead of about {guests + lacking}"
        by_load = f"its {kinds[row]} load at {100 * has:.0f} % instead of about {100 * target:.0f} %"
        found[at] = lacking, by_load if kinds[row] else by_count
    return found
