"""Consolidation by measured CPU: empty the coolest node if the others stay below FULL. `sleep` switches it off."""

from swarmlab.plugin import HOUR, Move, hookimpl

FULL = 0.85


@hookimpl
def swarmlab_rebalance(view, nodes):
    """Move all tasks of that node, each to the hottest node with room, or move none."""
    usage, sizes, moves = view.usage(None, 0.5, HOUR), view.task_usage(0.5, HOUR), []
    used, busy = usage.nano_cpus.copy(), usage.known & (nodes.tasks > 0)
    if not busy.any():
        return None
    source = min(busy.nonzero()[0], key=lambda node: used[node])
    tasks = [task for task in view.movable_tasks() if task.node_id == nodes.ids[source]]
    for task in sorted(tasks, key=lambda task: -sizes[task.id].nano_cpus):
        fits = busy & (used + sizes[task.id].nano_cpus <= FULL * nodes.cpu_total) & view.move_targets(task)
        if not fits.any():
            return None
        target = (fits * (used + 1)).argmax()
        used[target] += sizes[task.id].nano_cpus
        moves.append(Move(task.id, nodes.ids[target], "empties its node"))
    return moves if len(moves) == nodes.tasks[source] else None
