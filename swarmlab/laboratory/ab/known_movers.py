"""Plugins whose moves have a known effect on overload. `calibration.py` loads them from this file."""

from swarmlab.plugin import MINUTE, Move, NodeView, PlainCluster, TaskView, hookimpl

#: A node that uses a larger share of its CPUs is hot.
_HOT = 0.85


def _used_share(node: NodeView, more: float = 0.0) -> float:
    return (node.measured_cpus + more) / node.cpus


def _list_choices(cluster: PlainCluster) -> list[tuple[TaskView, NodeView, NodeView]]:
    """Return (task, its node, target) for each possible move, the busiest task first."""
    tasks = sorted(cluster.movable_tasks, key=lambda task: -task.measured_cpus)
    return [(task, task.node, target) for task in tasks if task.node for target in task.targets]


class Relieve:
    """Moves a task from a hot node to one that stays cool. It makes the numbers of tasks uneven, as many movers do."""

    rebalance_every = 10 * MINUTE

    @hookimpl
    def swarmlab_rebalance(self, cluster: PlainCluster) -> Move | None:
        for task, node, target in _list_choices(cluster):
            if _used_share(node) > _HOT > _used_share(target, task.measured_cpus):
                return task.move_to(target)
        return None


class Crowd:
    """Moves a task to a node that is busier than its own, as long as that one is not hot yet."""

    rebalance_every = 10 * MINUTE

    @hookimpl
    def swarmlab_rebalance(self, cluster: PlainCluster) -> Move | None:
        for task, node, target in _list_choices(cluster):
            if _used_share(node) < _used_share(target) < _HOT:
                return task.move_to(target)
        return None
