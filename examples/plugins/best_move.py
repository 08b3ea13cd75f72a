"""In each plan, make the one move that evens a service most."""

from swarmlab.plugin import Move, hookimpl


@hookimpl
def swarmlab_rebalance(view, nodes):
    """Move a task to a node that has at least two fewer of its service."""
    best, widest = None, 1
    for task in view.movable_tasks():
        held = nodes.tasks_of(task.service)
        gap = held[nodes.index(task.node_id)] - held
        if gap.max() > widest and (gap := gap * view.move_targets(task)).max() > widest:
            best, widest = Move(task.id, nodes.ids[gap.argmax()], "evens its service"), gap.max()
    return best
