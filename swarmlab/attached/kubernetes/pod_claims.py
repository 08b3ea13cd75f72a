"""The gated pods that the mover keeps from the placer, so that no move causes a preemption.

kube-scheduler may preempt for any pod whose gate is open, and a Deployment with a released pod has one pod too many.
So each of its new pods is *claimed*. Only the replacement passes the gate, and only if its target has room. Any other
ends the move. Once the old pod is back or gone, and the ReplicaSet has deleted what it has too many, the placer gets
the pods that are left as if they were new.

Another pod may take the room after that check. So the hint comes first: it reserves the room against all pods without a
higher priority. The gate opens `RESERVING_TIME` later, when the watch has shown the bindings that were under way.
"""

from collections.abc import Callable, Collection, Iterable, Iterator

import numpy as np

from swarmlab import api
from swarmlab.attached.kubernetes.messages import PodsSeen
from swarmlab.attached.kubernetes.placer import PodPlacer, RefreshPods
from swarmlab.attached.kubernetes.pod_index import OwnerKey, PodFacts, PodIndex
from swarmlab.attached.kubernetes.pod_move import ANSWER_TIME, PodMove
from swarmlab.attached.kubernetes.workload_index import WorkloadIndex
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.framework.component import Effect, PostEvent
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move, Placement, Refusals
from swarmlab.scheduling.scheduler.rules import filters
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Returns the cluster at a commit, as the scheduler sees it.
type ViewFunction = Callable[[Snapshot, api.Instant], SchedulerView]
RESERVING_TIME = api.SECOND
#: (namespace, name)
type _DeploymentKey = tuple[str, str]


def _to_deployment(namespace: str, replica_set: str) -> _DeploymentKey:
    """Return the Deployment by the name of a ReplicaSet, which the watch of ReplicaSets may not have shown yet."""
    return namespace, replica_set.rpartition("-")[0]


class PodClaims:
    """The claimed pods."""

    def __init__(self, pods: PodIndex, workloads: WorkloadIndex) -> None:
        self._pods, self._workloads = pods, workloads
        self._claimed: dict[str, Pod] = {}
        #: {Deployment with a failed move: (the ReplicaSet, until when it may delete its surplus pod)}
        self._undone: dict[_DeploymentKey, tuple[OwnerKey, api.Instant]] = {}

    def __len__(self) -> int:
        return len(self._claimed)

    def __contains__(self, uid: str) -> bool:
        return uid in self._claimed

    def on_pods(self, seen: PodsSeen, new: Collection[str], moves: Iterable[PodMove], now: api.Instant) -> None:
        """Claim those of the `new` pods that a move is about. The index has all of them already."""
        crowded = self._find_crowded(moves, now)
        for pod in seen.changed if crowded or self._claimed else ():
            uid = pod.metadata.uid
            facts = self._pods.get(uid)
            if facts is None or facts.is_stopping or not facts.is_gated:
                self._claimed.pop(uid, None)
            elif uid in self._claimed or (uid in new and facts.replica_set and _deployment_of(pod) in crowded):
                self._claimed[uid] = pod
        for uid in seen.gone:
            self._claimed.pop(uid, None)

    def on_failure(self, moving: PodMove, now: api.Instant) -> None:
        """Keep the claims of a move that has failed, while its ReplicaSet has too many pods."""
        self._undone[_deployment_of_move(moving)] = moving.owner, api.after(now, ANSWER_TIME)

    def has_further_pod(self, moving: PodMove) -> bool:
        """Return whether another pod of the Deployment than the replacement waits for the end of the move."""
        deployment = _deployment_of_move(moving)
        return any(uid != moving.new and _deployment_of(pod) == deployment for uid, pod in self._claimed.items())

    @property
    def deadlines(self) -> list[api.Instant]:
        """When claims may end without any event."""
        return [until for _, until in self._undone.values()] if self._claimed else []

    def hand_back(self, moves: Collection[PodMove], now: api.Instant) -> Iterator[Effect]:
        """End the claims that no move needs, and yield what lets the placer admit these pods."""
        if not self._claimed:
            return
        crowded, replacements = self._find_crowded(moves, now), {each.new for each in moves}
        free = tuple(
            uid for uid, pod in self._claimed.items() if uid not in replacements and _deployment_of(pod) not in crowded
        )
        if free:
            yield PostEvent(PodPlacer.name, PodsSeen(tuple(map(self._claimed.pop, free)), gone=free))
            yield RefreshPods(free)

    def _find_crowded(self, moves: Iterable[PodMove], now: api.Instant) -> set[_DeploymentKey]:
        """Return the Deployments that have a pod too many, or whose replacement may be among the next pods."""
        self._undone = {key: each for key, each in self._undone.items() if now < each[1]}
        crowded = {key for key, (owner, _) in self._undone.items() if self._has_surplus(owner)}
        for moving in moves:
            old = self._pods.get(moving.move.task)
            if moving.is_released and not (moving.new and (old is None or old.is_stopping)):
                crowded.add(_deployment_of_move(moving))
        return crowded

    def _has_surplus(self, owner: OwnerKey) -> bool:
        replica_set = self._workloads.replica_sets.get(owner)
        return replica_set is not None and len(self._pods.replicas_of(owner)) > replica_set.spec.replicas


def _deployment_of(pod: Pod) -> _DeploymentKey:
    return _to_deployment(pod.metadata.namespace, pod.owner.name)


def _deployment_of_move(moving: PodMove) -> _DeploymentKey:
    return _to_deployment(moving.namespace, moving.note.replica_set)


def find_lack(view: SchedulerView, task: api.Task, move: PodMove, hinted: Iterable[PodFacts], *, is_gated: bool) -> str:
    """Return why kube-scheduler or a plugin would refuse the target for the move's new task; empty if none would.

    The task counts with its own requests, which admission may have made larger than those of the old pod. `hinted`:
    other pods that are on their way to their nodes. Past the gate, only taints, cordons and labels count.
    """
    if is_gated and view.nodes.index(task.node_id) is not None:  # Its own hint holds room.
        view = view.without_tasks([task.id])
    for pod in hinted:
        other, node = view.snapshot.task(api.TaskId(pod.uid)), view.nodes.index(api.NodeId(pod.nominated))
        if other is not None and node is not None and not other.node_id:
            view = view.after(Placement(view.group_of(other.service_id).id, np.array([node]), np.ones(1, np.int64)))
    at = view.nodes.index(api.NodeId(move.note.target))
    if at is None:
        return "it is gone"
    refusals = filters.refusals(view.group_of(task.service_id), view.table)
    if is_gated:
        refusals += _list_plugin_refusals(view, task, move.move)
    else:
        refusals = [each for each in refusals if each.kind == "node"]
    return ", ".join(dict.fromkeys(each.reason for each in refusals if each.mask[at]))


def _list_plugin_refusals(view: SchedulerView, task: api.Task, move: Move) -> list[Refusals]:
    """Return the refusals of filters and hard terms, which may have changed since the plan.

    Limits are left to the plan, since the extra pods of its other moves count against them.
    """
    old = view.snapshot.task(move.task)
    if old is not None and view.is_on_node(old):
        view = view.with_replaced(move.task)
    refusals = view.plugin_refusals(view.group_of(task.service_id))
    ignored = ("count", "partner") if move.goes_ahead else ("count",)
    return [each for each in refusals if each.kind not in ignored]
