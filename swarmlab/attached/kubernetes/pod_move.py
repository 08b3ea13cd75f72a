"""One move of a pod, and what keeps it from its end. All is derived from the pods and workloads as they are now.

The old pod is evicted once there is no *obstacle*. An obstacle that lasts for longer than its patience fails the move,
which is then undone. The first row that applies counts.

| obstacle | patience | further moves |
|---|---|---|
| somebody has given the old pod its hash again | none | a new plan |
| a further kind cannot be read | `ANSWER_TIME` | a new plan |
| the ReplicaSet is gone, and the Deployment lacks pods | `ANSWER_TIME` | a new plan |
| the Deployment or ReplicaSet is gone, or a rollout has begun | none | a new plan |
| an annotation, a Service or a budget now protects the old pod | none | a new plan |
| the new pod was deleted, or is not needed after a scaling | none | a new plan |
| the ReplicaSet cannot create a pod, as under a quota | none | none of the service |
| it has created none | `ANSWER_TIME` | none of the service |
| a further pod of the Deployment is at the gate | none | a new plan |
| the hint was refused | none | none of the service |
| the new pod has ended, or is on another node | none | none to the target |
| the target, or the node of the new pod, is down | none | a new plan |
| the target has no room for the gated pod, which differs from the old one | none | none of the service |
| the target has lost its room, has got a cordon, a taint or other labels, or a filter refuses it | none | a new plan |
| kube-scheduler finds no node | `UNSCHEDULABLE_TIME` | none to the target |
| the new pod has no node | twice `ANSWER_TIME` | none of the service |
| it has restarted a container, or has turned unready | none | none to the target |
| it is not ready, or not for `minReadySeconds` and `HOLD_TIME` | the progress deadline | none to the target |
| other pods are not ready, and one of them has failed its own move | none | a new plan |
| other pods are not ready | the progress deadline | a new plan |
| a budget refuses the eviction | `EVICTION_TIME` | a new plan |
| the eviction fails otherwise | `EVICTION_TIME` | none of the service |

If the old pod no longer serves, because it is deleted, not ready or on a dead node, there is nothing to go back to.
Then any other node will do for the new pod, and nothing protects the old one.
"""

from collections.abc import Collection
from typing import NamedTuple

from msgspec import Struct

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.attached.kubernetes.move_promises import ROLLOUT, find_protection, has_ready_replicas
from swarmlab.attached.kubernetes.pod_index import OwnerKey, PodFacts, PodIndex
from swarmlab.attached.kubernetes.released_pods import HASH, ReleaseNote, to_suffix
from swarmlab.attached.kubernetes.workload_index import WorkloadIndex
from swarmlab.formats.kubernetes.workload_objects import (
    Deployment,
    ReplicaSet,
)
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.moves import MOVE_TIMEOUT, FailureScope

#: Time for the API server or a controller to do its part.
ANSWER_TIME = api.Duration(30 * api.SECOND)
#: kube-scheduler may see a node's return later than swarmlab. An autoscaler looks for such pods every ten seconds.
UNSCHEDULABLE_TIME = api.Duration(5 * api.SECOND)
#: A budget counts the new pod only after its controller has seen that it is ready.
EVICTION_TIME = api.Duration(15 * api.SECOND)
#: The old pod stays until the new one has been ready for this time. It is the default `monitor` of a Docker service.
HOLD_TIME = api.Duration(5 * api.SECOND)
_AT_ONCE = api.Duration(0)


class Obstacle(NamedTuple):
    """What keeps a move from its end."""

    why: api.Reason
    #: If it fails the move. Without a scope, the plan is outdated.
    scope: FailureScope = ""
    patience: api.Duration = _AT_ONCE
    #: The eviction is tried nevertheless.
    evicts: bool = False


class MoveSurroundings(NamedTuple):
    """The cluster in which moves are made."""

    pods: PodIndex
    workloads: WorkloadIndex
    view: Snapshot

    def is_up(self, node: str) -> bool:
        """Return whether the node exists and is ready."""
        stored = self.view.node(api.NodeId(node))
        return stored is not None and stored.status.state == api.NodeState.READY

    def serves(self, pod: PodFacts | None) -> bool:
        """Return whether the pod takes requests. On a dead node, it may seem ready for a while."""
        return pod is not None and pod.is_ready and not (pod.is_stopping or pod.has_ended) and self.is_up(pod.node)


class PodMove(Struct, kw_only=True):
    """A move that this instance was requested to make, or has found in a released pod."""

    move: Move
    namespace: str
    note: ReleaseNote
    begun_at: api.Instant
    #: The rebalancer has requested it; and has received `MoveBegun`.
    is_requested: bool = False
    is_reported: bool = False
    #: It takes back an earlier move, whose new pod has failed.
    is_return: bool = False
    #: The API server has accepted the release; and the watch has shown it.
    is_written: bool = False
    is_released: bool = False
    #: The uids of the pods that the ReplicaSet had when the release was seen.
    earlier: frozenset[str] = frozenset()
    #: The uid of the replacement, and since when it is ready.
    new: str = ""
    ready_since: api.Instant | None = None
    was_ready: bool = False
    #: The replacement as it was last seen.
    last_new: PodFacts | None = None
    #: Why the target refuses it; and what showed this: the version of the store at the gate, and later the node.
    lack: str = ""
    checked: tuple[int, api.Node | None] | None = None
    #: Since when the watch shows its hint, while this instance acts.
    hinted_at: api.Instant | None = None
    #: Another pod of the Deployment is claimed.
    has_further_pod: bool = False
    #: A pod of an earlier move has failed, and can return only after this move.
    delays_return: bool = False
    #: The errors of its hint, and of the last eviction.
    hint_error: str = ""
    eviction_error: str = ""
    is_evicted: bool = False
    #: The text of the present obstacle, without its values, and since when that lasts.
    waits_for: tuple[str, api.Instant] | None = None
    #: Why it is undone.
    failure: Obstacle | None = None
    #: The API server has refused the mark of the surplus pod; and the first form of the restoring patch.
    skips_mark: bool = False
    is_restore_refused: bool = False

    @property
    def owner(self) -> OwnerKey:
        """The ReplicaSet."""
        return self.namespace, self.note.replica_set_uid

    def find_replacement(self, pods: PodIndex, taken: Collection[str]) -> PodFacts | None:
        """Return a pod that has come since the release: one for the target, else one that can still get a hint."""
        others, target = frozenset(self.note.others.split()), self.note.target
        newcomers = (
            pod
            for pod in pods.replicas_of(self.owner).values()
            if to_suffix(pod.name) not in others and pod.uid not in self.earlier and pod.uid not in taken
        )
        return min(
            newcomers, key=lambda pod: ((pod.node or pod.nominated) != target, not pod.is_gated, pod.name), default=None
        )

    def find_replica_set_uid(self, workloads: WorkloadIndex) -> str:
        """Return the uid of the ReplicaSet. The Deployment creates a deleted one again, with the same name."""
        replica_sets = workloads.replica_sets.group((self.namespace, self.note.deployment_uid))
        uids = (each.metadata.uid for each in replica_sets if each.metadata.name == self.note.replica_set)
        return next(uids, self.note.replica_set_uid)

    def limit(self, workloads: WorkloadIndex) -> api.Duration:
        """Return how long pods may take to become ready: the progress deadline of the Deployment, within reason."""
        deployment = workloads.deployments.get((self.namespace, self.note.deployment_uid))
        replica_set = workloads.replica_sets.get(self.owner)
        if deployment is None or replica_set is None:
            return MOVE_TIMEOUT
        longest = MOVE_TIMEOUT + replica_set.spec.min_ready_seconds * api.SECOND
        return api.Duration(min(deployment.spec.progress_deadline_seconds * api.SECOND, longest))

    def available_at(self, around: MoveSurroundings) -> api.Instant | None:
        """Return when the new pod has been ready for long enough; None while it is not ready."""
        replica_set = around.workloads.replica_sets.get(self.owner)
        if self.ready_since is None or replica_set is None:
            return None
        hold = HOLD_TIME if around.serves(around.pods.get(self.move.task)) else _AT_ONCE
        return api.after(self.ready_since, max(hold, api.seconds(replica_set.spec.min_ready_seconds)))

    def find_obstacle(self, around: MoveSurroundings, now: api.Instant) -> Obstacle | None:
        """Return the first row of the table that applies; None if the old pod may be evicted."""
        workloads, old = around.workloads, around.pods.get(self.move.task)
        if old is not None and old.is_relabelled:
            return _outdated("somebody has given the old pod its label {} again", HASH)
        if workloads.error:
            return _outdated("{}", workloads.error)._replace(patience=ANSWER_TIME)
        replica_set = workloads.replica_sets.get(self.owner)
        deployment = workloads.deployments.get((self.namespace, self.note.deployment_uid))
        if deployment is None or deployment.metadata.deletion_timestamp:
            return _outdated("its Deployment was deleted")
        if replica_set is None or replica_set.metadata.deletion_timestamp:
            # The garbage collector deletes a pod that returns to a deleted ReplicaSet.
            is_needed = deployment.status.available_replicas < deployment.spec.replicas
            is_needed = is_needed and self.find_replica_set_uid(workloads) == self.note.replica_set_uid
            return _outdated("its ReplicaSet was deleted")._replace(patience=ANSWER_TIME if is_needed else _AT_ONCE)
        if workloads.is_rolling(deployment, replica_set):
            return _outdated(ROLLOUT)
        if old is not None and around.serves(old) and (why := old.objection or find_protection(old, workloads)):
            return _outdated("{}", why)
        return self._check_new_pod(around, replica_set, now) or self._check_eviction(around, replica_set, deployment)

    def _check_new_pod(self, around: MoveSurroundings, replica_set: ReplicaSet, now: api.Instant) -> Obstacle | None:
        new, replicas = around.pods.get(self.new), around.pods.replicas_of(self.owner)
        if not self.new:
            if len(replicas) >= replica_set.spec.replicas:
                # The watch of ReplicaSets may be behind that of pods.
                return _outdated("its Deployment was scaled down")._replace(patience=api.SECOND)
            if replica_set.failure:
                return _failed("service", "its ReplicaSet cannot create a pod: {}", replica_set.failure)
            return _failed("service", "its ReplicaSet has created no pod; does kube-controller-manager run?")._replace(
                patience=ANSWER_TIME
            )
        if self.last_new is not None and self.last_new.has_ended:
            return _failed("target", "the new pod {} has ended", self.last_new.name)
        if new is None or new.uid not in replicas:
            return _outdated("the new pod is gone: its Deployment was scaled down, or it was deleted")
        if self.has_further_pod:
            return _outdated("its Deployment needs a further pod: it was scaled up, or has lost one")
        if self.hint_error:
            return _failed("service", "the new pod cannot be sent to the target: {}", self.hint_error)
        needs_target = around.serves(around.pods.get(self.move.task))
        if (new.node or needs_target) and not around.is_up(new.node or self.note.target):
            return _outdated("the node {} is down", new.node or self.note.target)
        if new.node and new.node != self.note.target and (needs_target or new.node == self.move.source):
            return _failed("target", "kube-scheduler has put the new pod on {}", new.node)
        if self.lack and new.is_gated:
            return self._to_lack(around.view)
        if self.lack and new.node and needs_target:
            return _outdated("{} is no longer a node for the new pod: {}", new.node, self.lack)
        if new.unschedulable and not new.node:
            why = _failed("target", "kube-scheduler finds no node for the new pod: {}", new.unschedulable)
            return why._replace(patience=UNSCHEDULABLE_TIME)
        if not new.node:
            why = _failed(
                "service", "the new pod has no node; is kube-scheduler running, and does the pod have another gate?"
            )
            return why._replace(patience=api.Duration(2 * ANSWER_TIME))
        if needs_target and (new.has_restarted or new.has_turned_unready or self.was_ready) and new.fault:
            return _failed("target", "the new pod {} {}", new.name, new.fault)
        available_at = self.available_at(around)
        if available_at is None or now < available_at:
            limit, cause = self.limit(around.workloads), f": {new.unready}" if new.unready else ""
            why = _failed("target", "the new pod was not ready within {}{}", format_duration(limit), cause)
            return why._replace(patience=limit if available_at is None else api.Duration(limit + HOLD_TIME))
        return None

    def _to_lack(self, view: Snapshot) -> Obstacle:
        old, new = view.task(self.move.task), view.task(api.TaskId(self.new))
        if old is not None and new is not None and (old.service_id, old.spec) != (new.service_id, new.spec):
            # A new plan would count with the old pod again.
            text = "the new pod differs from the old one, as after a new LimitRange or webhook, and {} refuses it: {}"
            return _failed("service", text, self.note.target, self.lack)
        return _outdated("{} cannot take the new pod any more: {}", self.note.target, self.lack)

    def _check_eviction(
        self, around: MoveSurroundings, replica_set: ReplicaSet, deployment: Deployment
    ) -> Obstacle | None:
        old, replicas = around.pods.get(self.move.task), around.pods.replicas_of(self.owner)
        if old is None or old.is_stopping:
            return None
        is_complete = has_ready_replicas(around.pods, replica_set, deployment) and all(
            map(around.serves, replicas.values())
        )
        if around.serves(old) and not is_complete:
            why = _outdated("other pods of its Deployment are not ready")
            return why if self.delays_return else why._replace(patience=self.limit(around.workloads))
        if not self.eviction_error:
            return None
        budgets = around.workloads.budgets_of(old.namespace, old.labels)
        if spent := next((each for each in budgets if each.status.disruptions_allowed < 1), None):
            why = Obstacle(
                api.Reason("budget", _REFUSED, (f"the disruption budget {spent.metadata.name} allows none",))
            )
        else:
            why = _failed("service", _REFUSED, self.eviction_error)
        return why._replace(patience=EVICTION_TIME, evicts=True)

    def deadline_of(self, obstacle: Obstacle, workloads: WorkloadIndex, now: api.Instant) -> api.Instant:
        """Return when this obstacle fails the move. Obstacles that alternate do so after twice the `limit`."""
        if self.waits_for is None or self.waits_for[0] != obstacle.why.text:
            self.waits_for = obstacle.why.text, now
        latest = api.after(self.begun_at, 2 * max(self.limit(workloads), ANSWER_TIME))
        return min(api.after(self.waits_for[1], obstacle.patience), latest)


_REFUSED = "the eviction of the old pod was refused: {}"


def _outdated(text: str, *values: str) -> Obstacle:
    return Obstacle(api.Reason("update", text, values))


def _failed(scope: FailureScope, text: str, *values: str) -> Obstacle:
    return Obstacle(api.Reason("other", text, values), scope)
