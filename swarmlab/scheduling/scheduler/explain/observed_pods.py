"""The parts of explanations that are about pods whose nodes another scheduler chooses."""

from swarmlab import api
from swarmlab.formats.kubernetes.rules import pod_rules
from swarmlab.formats.kubernetes.store_labels import HINT
from swarmlab.scheduling.scheduler.pending_tasks import OBSERVED

#: {`schedulerName` of a pod: the scheduler in words}
_SCHEDULERS = {"default-scheduler": "kube-scheduler", "swarmlab": "another process of swarmlab"}


def other_scheduler(task: api.Task) -> str:
    """Return the scheduler that chooses the node of a pod; empty if that is this one."""
    name = task.annotations.labels.get(OBSERVED)
    return "" if name is None else _SCHEDULERS.get(name, f"the scheduler {name}")


def describe_observed_pod(task: api.Task, where: str) -> str:
    """Return who has chosen the node of a pod about which no decision is recorded."""
    scheduler, hint = other_scheduler(task), task.annotations.labels.get(HINT)
    if task.status.state is api.TaskState.ASSIGNED and scheduler:
        return f"nominated for {where}, where {scheduler} will try it first"
    if hint not in (None, task.node_id):
        return f"on {where}, which kube-scheduler chose; it did not follow the hint to {hint}"
    return f"on {where}, which {scheduler} chose" if scheduler else f"on {where}; the reasons are no longer known"


def describe_unknown_causes(task: api.Task) -> str:
    """Return the end of the summary about a pod that waits although the filters leave it a node."""
    rules = pod_rules(task.service_annotations.labels)
    parts = [f"not modeled: {', '.join(rules.unmodelled)}"] if rules is not None and rules.unmodelled else []
    parts += [f"its scheduler reports: {task.status.err}"] if other_scheduler(task) and task.status.err else []
    return "".join(f"; {part}" for part in parts)
