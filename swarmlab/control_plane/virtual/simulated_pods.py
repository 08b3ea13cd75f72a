"""Pods of a live Kubernetes cluster in a virtual cluster, as shadows and reruns of recordings have one.

There, the strategy places all pods. Replicated services follow the live number of replicas. DaemonSets and Jobs have no
orchestrator, since those of a swarm would create other tasks: they get the pods of the live cluster, one by one.
"""

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.service_health import is_pod
from swarmlab.scheduling.scheduler.pending.pending_tasks import OBSERVED


def take_over_pods(view: Snapshot) -> api.Changes:
    """Return the changes after which the virtual cluster's scheduler places the pods that wait for another one."""
    actions: list[api.Action] = []
    for task in view.tasks():
        if not task.node_id and not task.slot:
            actions.append(api.Delete(api.Task, task.id))  # It comes again with its node.
        elif not task.node_id and OBSERVED in task.annotations.labels:
            actions.append(api.Update(replace(task, annotations=api.Annotations(task.annotations.name))))
    return api.Changes.each(actions)


def repeat_pod(change: api.Change, view: Snapshot) -> api.Action | None:
    """Return the action that repeats the arrival or the end of a pod of a DaemonSet or Job in the cluster `view`."""
    live = change.object
    if not isinstance(live, api.Task) or not is_pod(live) or (live.slot and live.job_iteration is None):
        return None
    is_present = view.task(live.id) is not None
    if change.kind is api.ChangeKind.REMOVED or live.desired_state > api.TaskState.COMPLETE:
        return api.Delete(api.Task, live.id) if is_present else None
    if is_present or live.status.state < api.TaskState.PENDING or not (live.slot or live.node_id):
        return None
    own = replace(
        live,
        meta=api.Meta(),
        annotations=api.Annotations(live.annotations.name),
        node_id=api.NodeId("") if live.slot else live.node_id,
        status=api.TaskStatus(state=api.TaskState.PENDING),
        assigned_generic_resources=(),
    )
    return api.Create(own)
