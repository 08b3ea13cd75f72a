"""What the mover stores of each pod, and what in a pod itself keeps it where it is."""

import sys
from collections.abc import Mapping
from types import MappingProxyType

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.kubernetes.messages import GATE
from swarmlab.attached.kubernetes.released_pods import (
    DELETION_COST,
    HASH,
    SURPLUS,
    ReleaseNote,
    read_note,
    to_owner_pod,
)
from swarmlab.formats.kubernetes.decoding import to_instant
from swarmlab.formats.kubernetes.objects import Labels, ObjectMeta, Pod, PodCondition, Quantity
from swarmlab.formats.kubernetes.staying_pods import (
    explain_owner,
    find_eviction_ban,
    find_objection,
    find_veto,
    read_allowed,
)
from swarmlab.formats.kubernetes.workload_objects import OwnerKey as OwnerKey
from swarmlab.plugin.move_rules import NODE_ADDRESS

_NOTHING: Mapping[str, str] = MappingProxyType({})


class PodFacts(api.Value, frozen=True, kw_only=True):
    """A pod, as far as moves depend on it."""

    uid: str
    name: str
    namespace: str
    #: The uid of its ReplicaSet, also while it is released; empty if it has none. Then only `objection` is set.
    replica_set: str = ""
    #: Why it must stay; and whether that is a reason of this pod alone.
    objection: str = ""
    is_protected: bool = False
    #: Its owner accepts that it loses an address of its node.
    can_leave_address: bool = False
    version: str = ""
    #: As before its release.
    labels: Labels = _NOTHING
    #: {container: its requests}
    requests: Mapping[str, Mapping[str, Quantity]] = MappingProxyType({})
    node: str = ""
    nominated: str = ""
    priority: int = 0
    is_gated: bool = False
    is_ready: bool = False
    is_stopping: bool = False
    has_ended: bool = False
    has_restarted: bool = False
    #: Its status shows that it was ready before, also to a process that has not seen that.
    has_turned_unready: bool = False
    #: The message of kube-scheduler if that has found no node; and that of the condition Ready while it is false.
    unschedulable: str = ""
    unready: str = ""
    note: ReleaseNote | None = None
    #: It has a note, but somebody has given it the label `pod-template-hash` again.
    is_relabelled: bool = False
    #: The annotations `SURPLUS` and `DELETION_COST`, as far as it has them.
    costs: Mapping[str, str] = _NOTHING

    @property
    def owner(self) -> OwnerKey:
        """Its ReplicaSet."""
        return self.namespace, self.replica_set

    @property
    def fault(self) -> str:
        """What has gone wrong, if the pod was ready before; empty if nothing has."""
        if self.has_ended:
            return "has ended"
        if self.has_restarted:
            return "has restarted a container"
        return "" if self.is_ready else "has turned unready"

    @property
    def is_surplus(self) -> bool:
        """Whether a move has lowered its deletion cost."""
        return SURPLUS in self.costs

    def to_pod(self) -> Pod:
        """Return the parts of the pod that requests need."""
        metadata = ObjectMeta(
            name=self.name,
            namespace=self.namespace,
            uid=self.uid,
            resource_version=self.version,
            annotations=self.costs,
        )
        return Pod(metadata=metadata)


def to_facts(seen: Pod) -> PodFacts:
    """Return the facts of a pod as the API server has it."""
    pod = to_owner_pod(seen)
    metadata, owner = pod.metadata, pod.owner
    namespace = sys.intern(metadata.namespace)
    if owner.kind != "ReplicaSet":
        why = explain_owner(owner.kind)
        return PodFacts(uid=metadata.uid, name=metadata.name, namespace=namespace, objection=why)
    refusals = {each.type: each for each in pod.status.conditions if each.status == "False"}
    scheduled, ready = refusals.get("PodScheduled"), refusals.get("Ready")
    objection, protection = find_objection(pod), find_eviction_ban(pod) or find_veto(pod)
    costs = {key: str(metadata.annotations[key]) for key in (SURPLUS, DELETION_COST) if key in metadata.annotations}
    return PodFacts(
        uid=metadata.uid,
        name=metadata.name,
        namespace=namespace,
        replica_set=sys.intern(owner.uid),
        objection=objection or protection,
        is_protected=bool(protection) and not objection,
        can_leave_address=NODE_ADDRESS in read_allowed(pod),
        version=metadata.resource_version,
        labels=metadata.labels,
        requests={each.name: each.resources.requests for each in pod.spec.containers},
        node=sys.intern(pod.spec.node_name),
        nominated=pod.status.nominated_node_name,
        priority=pod.spec.priority,
        is_gated=any(gate.get("name") == GATE for gate in pod.spec.scheduling_gates),
        is_ready=pod.is_ready,
        is_stopping=metadata.deletion_timestamp is not None,
        has_ended=pod.status.phase in ("Succeeded", "Failed"),
        has_restarted=_has_restarted(pod),
        has_turned_unready=ready is not None and _has_changed_since_start(ready, pod),
        unschedulable=(scheduled.message or "no node") if scheduled and scheduled.reason == "Unschedulable" else "",
        unready=ready.message if ready is not None else "",
        note=None if pod is seen else read_note(seen),
        is_relabelled=pod is not seen and HASH in seen.metadata.labels,
        costs=costs or _NOTHING,
    )


def _has_changed_since_start(condition: PodCondition, pod: Pod) -> bool:
    """The kubelet dates its first conditions just before it sets `startTime`, by the same clock."""
    started_at, changed_at = to_instant(pod.status.start_time), to_instant(condition.last_transition_time)
    return started_at is not None and changed_at is not None and changed_at > started_at


def _has_restarted(pod: Pod) -> bool:
    """Return whether a container or a sidecar has. Other init containers often fail until a dependency answers."""
    sidecars = {each.name for each in pod.spec.init_containers if each.restart_policy == "Always"}
    lasting = (each for each in pod.status.init_container_statuses if each.name in sidecars)
    return any(each.restart_count for each in (*lasting, *pod.status.container_statuses))


class PodIndex:
    """The facts of all pods, by uid and by ReplicaSet."""

    def __init__(self) -> None:
        self._pods: dict[str, PodFacts] = {}
        #: {ReplicaSet: the pods that it counts as replicas}: neither released, nor stopping, nor ended.
        self._replicas: dict[OwnerKey, dict[str, PodFacts]] = {}

    def get(self, uid: str) -> PodFacts | None:
        """Return the pod with this uid; None if it is gone."""
        return self._pods.get(uid)

    def replicas_of(self, owner: OwnerKey) -> Mapping[str, PodFacts]:
        """Return {uid: pod} of the pods that the ReplicaSet counts."""
        return self._replicas.get(owner, {})

    def add(self, pod: Pod) -> PodFacts:
        """Store a new or changed pod. Equal labels and requests of a ReplicaSet's pods are stored once."""
        facts = to_facts(pod)
        self.remove(facts.uid)
        if facts.replica_set and not (facts.note or facts.is_stopping or facts.has_ended):
            replicas = self._replicas.setdefault(facts.owner, {})
            other = next(reversed(replicas.values()), facts)
            if (other.labels, other.requests) == (facts.labels, facts.requests):
                facts = replace(facts, labels=other.labels, requests=other.requests)
            replicas[facts.uid] = facts
        self._pods[facts.uid] = facts
        return facts

    def remove(self, uid: str) -> PodFacts | None:
        """Remove a pod, and return it; None if it is unknown."""
        facts = self._pods.pop(uid, None)
        if facts is not None and (replicas := self._replicas.get(facts.owner)) is not None:
            replicas.pop(uid, None)
            if not replicas:
                del self._replicas[facts.owner]
        return facts
