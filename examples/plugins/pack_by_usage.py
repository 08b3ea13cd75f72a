"""Consolidation by measured CPU: empty the coolest node if the others stay below FULL. `sleep` switches it off."""

from swarmlab.plugin import HOUR, Move, hookimpl

FULL = 0.85


@hookimpl
def swarmlab_rebalance(view, nodes):
    """Relieve an overloaded node, which may wake another one. Without any, move all tasks of the coolest, or none."""
    usage, sizes, moves = view.usage(None, 0.5, HOUR), view.task_usage(0.5, HOUR), []
    used, busy, room = usage.nano_cpus.copy(), usage.known & (nodes.guests > 0), FULL * nodes.cpu_total
    if not busy.any():
        return None
    hot = busy & (used > nodes.cpu_total)
    source = (hot * used).argmax() if hot.any() else min(busy.nonzero()[0], key=lambda node: used[node])
    tasks = [task for task in view.movable_tasks() if task.node_id == nodes.ids[source]]
    for task in sorted(tasks, key=lambda task: -sizes[task.id].nano_cpus):
        size = sizes[task.id].nano_cpus
        fits = (busy | hot.any()) & (used + size <= room) & view.move_targets(task)
        if fits.any() and (used[source] > room[source] or not hot.any()):
            target = (fits * (used + 1 + nodes.ready)).argmax()
            used[[source, target]] += -size, size
            moves.append(Move(task.id, nodes.ids[target], "relieves its node" if hot.any() else "empties its node"))
    return moves if hot.any() or len(moves) == nodes.guests[source] else None
