"""The descheduler's LowNodeUtilization, on measured CPU: nodes above HIGH give tasks to nodes below LOW."""

from swarmlab.plugin import MINUTE, Move, hookimpl

LOW, HIGH, WINDOW = 0.6, 0.8, 30 * MINUTE


@hookimpl
def swarmlab_rebalance(view, nodes):
    """Move the largest tasks first, each to the coolest node that stays below HIGH."""
    usage, tasks = view.usage(None, 0.5, WINDOW), view.task_usage(0.5, WINDOW)
    used, total = usage.nano_cpus.copy(), nodes.cpu_total.clip(1)
    for task in sorted(view.movable_tasks(), key=lambda task: -tasks[task.id].nano_cpus):
        source, size = nodes.index(task.node_id), tasks[task.id].nano_cpus
        fits = usage.known & (used < LOW * total) & (used + size <= HIGH * total)
        is_hot = tasks[task.id].samples and used[source] > HIGH * total[source]
        if is_hot and size and fits.any() and (fits := fits & view.move_targets(task)).any():
            target = (fits * (1 - used / total)).argmax()
            yield Move(task.id, nodes.ids[target], f"its node uses {used[source] / total[source]:.0%} of its CPU")
            used[[source, target]] += -size, size
