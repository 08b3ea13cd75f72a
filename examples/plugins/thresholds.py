"""The descheduler's LowNodeUtilization, on measured CPU: nodes above HIGH give tasks to nodes below LOW."""

from swarmlab.plugin import MINUTE, Move, NodeView, PlainCluster, hookimpl

LOW, HIGH, WINDOW = 0.6, 0.8, 30 * MINUTE


@hookimpl
def swarmlab_rebalance(cluster: PlainCluster) -> list[Move]:
    """Move the largest tasks first, each to the coolest node that stays below HIGH."""
    used, measured, sizes = read_medians(cluster)

    def load(node: NodeView, more: int = 0) -> float:
        return (used[node] + more) / max(node.cpus * 1e9, 1)

    moves = []
    for task in sorted(cluster.movable_tasks, key=lambda task: -sizes[task.id]):
        size = sizes[task.id]
        if size == 0 or load(task.node) <= HIGH:
            continue
        targets = [node for node in task.targets if node in measured and load(node) < LOW and load(node, size) <= HIGH]
        if targets:
            target = min(targets, key=load)
            moves.append(task.move_to(target, f"its node uses {load(task.node):.0%} of its CPU"))
            used[task.node] -= size
            used[target] += size
    return moves


def read_medians(cluster: PlainCluster) -> tuple[dict[NodeView, int], set[NodeView], dict[str, int]]:
    """Return the median nano-CPUs of each node, the nodes with samples, and the median of each task, or 0 without any.

    `measured_cpus` is near the peak of the last five minutes, so a short burst would move a task.
    """
    nodes, tasks = cluster.view.usage(None, 0.5, WINDOW), cluster.view.task_usage(0.5, WINDOW)
    used = dict(zip(cluster.all_nodes, nodes.nano_cpus.tolist(), strict=True))
    measured = {node for node, is_known in zip(cluster.all_nodes, nodes.known, strict=True) if is_known}
    sizes = {task: usage.nano_cpus if usage.samples else 0 for task, usage in tasks.items()}
    return used, measured, sizes
