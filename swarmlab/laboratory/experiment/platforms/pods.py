"""Applies the `PodLifecycle` of each task kind: its claims, what blocks its moves, and its failover."""

from collections.abc import Callable, Mapping
from functools import partial

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster, restart_in_place
from swarmlab.formats.kubernetes.objects import Expression
from swarmlab.formats.kubernetes.rules import POD_LABEL, PodRules, PodSelector, PodTerm, pod_rules, to_label
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.laboratory.experiment.platforms.profiles import KUBE
from swarmlab.laboratory.traces.pod_lifecycle import read_lifecycle
from swarmlab.laboratory.traces.trace import TaskKind, Trace
from swarmlab.plugin import MoveRules
from swarmlab.plugin_host.discovery.registry import STRATEGY_LABEL
from swarmlab.scheduling.facts.task_states import has_stopped, is_live

#: A topology key whose one domain has all nodes that can run a pod.
_WHOLE_CLUSTER = "kubernetes.io/os"


def with_pod_rules(trace: Trace, staying_out: Mapping[str, str]) -> Trace:
    """Return the trace with the labels by which the scheduler and the rebalancer follow the lifecycles.

    `staying_out`: as in `RolloutPlan`. kube-scheduler keeps these pods.
    """
    return replace(trace, kinds=tuple(_with_rules(kind, staying_out) for kind in trace.kinds))


def _with_rules(kind: TaskKind, staying_out: Mapping[str, str]) -> TaskKind:
    lifecycle, labels = read_lifecycle(kind.labels), dict(kind.labels)
    if lifecycle.protection:
        labels.setdefault(MoveRules.OBJECTION, lifecycle.protection)
    if why := staying_out.get(kind.name):
        labels.setdefault(MoveRules.OBJECTION, f"it gets no scheduling gate: {why}")
        labels[STRATEGY_LABEL] = KUBE.baseline
    if lifecycle.claims:
        labels[POD_LABEL] = to_label(_with_claims(pod_rules(labels) or PodRules(), lifecycle.claims))
    return replace(kind, labels=labels)


def _with_claims(rules: PodRules, claims: Mapping[str, str]) -> PodRules:
    """Return the rules with a label for each claim, and a term about the other pods with that label."""
    for name, mode in claims.items():
        key = f"{mode}/{name}"
        users = PodSelector(labels=(Expression(key=key, operator="Exists"),), namespaces=(rules.namespace,))
        rules = replace(rules, labels={**rules.labels, key: "mounted"})
        if mode == "ReadWriteOncePod":
            rules = replace(rules, anti_affinity=(*rules.anti_affinity, PodTerm(pods=users, key=_WHOLE_CLUSTER)))
        else:
            rules = replace(rules, affinity=(*rules.affinity, PodTerm(pods=users)))
    return rules


class PodFailover:
    """Evicts the pods of an unreachable node when their tolerations end. The others restart there when it returns.

    Such a node is DISCONNECTED: it gets no new task, and the orchestrator replaces none of its tasks.

    Args:
        cluster: The cluster, whose own failover this replaces.
        on_restarts: Called with the number of pods that restart on their node.
    """

    def __init__(self, cluster: VirtualCluster, on_restarts: Callable[[int], None]) -> None:
        self._cluster, self._on_restarts = cluster, on_restarts
        #: {unreachable node: since when}
        self._lost_at: dict[api.NodeId, api.Instant] = {}
        cluster.on_lost, cluster.on_return = self._on_lost, self._on_return

    def _list_pods(self, node: api.NodeId) -> list[api.Task]:
        return [task for task in self._cluster.view.tasks_on(node) if is_live(task) and not has_stopped(task)]

    def _find_eviction_time(self, task: api.Task) -> api.Instant | None:
        seconds = read_lifecycle(task.service_annotations.labels).toleration_seconds
        since = self._lost_at.get(task.node_id)
        if since is None or seconds is None or is_node_bound(self._cluster.view.service(task.service_id)):
            return None
        return api.Instant(since + max(seconds, 0) * api.SECOND)

    def _is_evicted(self, task: api.Task) -> bool:
        at = self._find_eviction_time(task)
        return at is not None and at <= self._cluster.events.now

    def _on_lost(self, node: api.NodeId) -> None:
        self._lost_at[node] = self._cluster.events.now
        self._cluster.set_state(node, api.NodeState.DISCONNECTED, "unreachable")
        for at in sorted({*filter(None, map(self._find_eviction_time, self._list_pods(node)))}):
            self._cluster.events.schedule_at(at, partial(self._evict, node))

    def _evict(self, node: api.NodeId) -> None:
        status = api.TaskStatus(state=api.TaskState.ORPHANED, timestamp=self._cluster.events.now, message="evicted")
        if updates := [
            api.Update(replace(task, status=status))
            for task in filter(self._is_evicted, self._list_pods(node))
            if not read_lifecycle(task.service_annotations.labels).is_stateful
        ]:
            self._cluster.commit(api.Changes.each(updates))

    def _on_return(self, node: api.NodeId) -> None:
        """Restart the pods that the node still has. All other tasks there fail, and are placed again."""
        kept = [
            replace(task, annotations=api.Annotations())  # Without the labels of an earlier move.
            for task in self._list_pods(node)
            if task.service_id
            and task.status.state > api.TaskState.ASSIGNED
            and not (self._is_evicted(task) or self._is_moving(task))
        ]
        self._lost_at.pop(node, None)
        if kept:
            self._on_restarts(len(kept))
            self._cluster.commit(api.Changes.each(restart_in_place(kept, self._cluster.events.now)))

    def _is_moving(self, task: api.Task) -> bool:
        return bool(task.slot) and sum(map(is_live, self._cluster.view.tasks_in(task.service_id, task.slot))) > 1
