"""Workload table: sorts pods into services, and gives each pod a slot."""

import hashlib
import heapq
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.kubernetes.objects import Pod
from swarmlab.kubernetes.pod_terms import SPREAD_BY_DEFAULT
from swarmlab.kubernetes.store_labels import DEFAULT_SPREAD, INVALID_LABELS, NODE_BOUND, WORKLOAD
from swarmlab.kubernetes.workloads import to_service_spec, workload_key
from swarmlab.manager.controlapi.services import find_invalid_labels

#: The spec of a workload never changes: pods with another one are another workload.
SPEC_VERSION = api.Version(1)


class LiveWorkload:
    """Equal pods of one controller."""

    def __init__(self, key: bytes, pod: Pod, created: api.Instant | None, *, default_spread: bool) -> None:
        self.key = key
        #: It follows from the key, so it is the same in every process.
        self.id = api.ServiceId(api.base36(int.from_bytes(b"\1" + hashlib.sha256(key).digest()))[-api.ID_LENGTH :])
        self.kind = pod.owner.kind
        spec = to_service_spec(pod)
        self.wanted_name = spec.annotations.name
        invalid = find_invalid_labels(spec.annotations.labels)
        labels = {key: value for key, value in spec.annotations.labels.items() if key not in invalid}
        labels |= {WORKLOAD: _controller(pod)} | ({INVALID_LABELS: "; ".join(invalid.values())} if invalid else {})
        if self.kind == "Node":
            labels[NODE_BOUND] = "true"
        if default_spread and self.kind in SPREAD_BY_DEFAULT:
            labels.setdefault(DEFAULT_SPREAD, "true")
        self.annotations = replace(spec.annotations, labels=labels)
        self.spec = spec
        self.created = created
        #: Numbers of all its pods, and of those that count as replicas.
        self.pods = self.replicas = 0
        self._free_slots: list[int] = []
        self._next_slot = 1

    def take_slot(self) -> int:
        """Return the smallest free slot; 0 for a DaemonSet, whose tasks are named by their nodes."""
        if self.kind == "DaemonSet":
            return 0
        if self._free_slots:
            return heapq.heappop(self._free_slots)
        self._next_slot += 1
        return self._next_slot - 1

    def release_slot(self, slot: int) -> None:
        if slot:
            heapq.heappush(self._free_slots, slot)

    def to_service(self) -> api.Service:
        """Return the service. It wants the pods that exist: their controller creates and removes them."""
        spec, status = replace(self.spec, annotations=self.annotations, replicated=None), None
        if self.kind == "DaemonSet":
            spec = replace(spec, global_=api.GlobalService())
        elif self.kind == "Job":
            spec = replace(
                spec, replicated_job=api.ReplicatedJob(max_concurrent=self.replicas, total_completions=self.replicas)
            )
            status = api.JobStatus(SPEC_VERSION, self.created)
        else:
            spec = replace(spec, replicated=api.ReplicatedService(self.replicas))
        meta = api.Meta(created_at=self.created, updated_at=self.created)
        return api.Service(id=self.id, meta=meta, spec=spec, spec_version=SPEC_VERSION, job_status=status)


class WorkloadMember(NamedTuple):
    """The place of a pod in its workload."""

    workload: LiveWorkload
    slot: int
    #: It is neither stopping nor being replaced by a move.
    is_replica: bool


class WorkloadTable:
    """The workloads that have pods. Their names are unique.

    During a rollout, two workloads want the same name. The later one has a suffix until the earlier one is gone.
    `default_spread`: the value of `DEFAULT_SPREAD` for pods that do not set it.
    """

    def __init__(self, *, default_spread: bool = True) -> None:
        self._default_spread = default_spread
        self.members: dict[str, WorkloadMember] = {}
        self._by_key: dict[bytes, LiveWorkload] = {}
        #: {name in lower case: the workloads that want it, its holder first}
        self._by_name: dict[str, list[LiveWorkload]] = {}
        self._changed: dict[api.ServiceId, LiveWorkload] = {}

    def add(self, pod: Pod, created: api.Instant | None, *, is_replica: bool) -> None:
        """Add or update a pod."""
        uid, key = pod.metadata.uid, workload_key(pod)
        old = self.members.get(uid)
        if old is not None and old.workload.key == key:
            if old.is_replica == is_replica:
                return
            workload, slot = old.workload, old.slot
            workload.replicas -= old.is_replica
        else:
            workload = self._by_key.get(key) or self._create(key, pod, created)
            self.remove(uid)
            slot = workload.take_slot()
            workload.pods += 1
        workload.replicas += is_replica
        self.members[uid] = WorkloadMember(workload, slot, is_replica)
        self._changed[workload.id] = workload

    def remove(self, uid: str) -> None:
        """Remove a pod, if it is there."""
        old = self.members.pop(uid, None)
        if old is not None:
            old.workload.pods -= 1
            old.workload.replicas -= old.is_replica
            old.workload.release_slot(old.slot)
            self._changed[old.workload.id] = old.workload

    def pop_changed(self) -> Iterator[LiveWorkload]:
        """Yield the workloads that have changed since the last call. Those without pods are gone afterwards."""
        changed, self._changed = self._changed, {}
        for workload in [workload for workload in changed.values() if not workload.pods]:
            del self._by_key[workload.key]
            rivals = self._by_name[workload.wanted_name.lower()]
            rivals.remove(workload)
            if rivals:
                rivals[0].annotations = replace(rivals[0].annotations, name=rivals[0].wanted_name)
                changed[rivals[0].id] = rivals[0]
            else:
                del self._by_name[workload.wanted_name.lower()]
        yield from changed.values()

    def _create(self, key: bytes, pod: Pod, created: api.Instant | None) -> LiveWorkload:
        workload = self._by_key[key] = LiveWorkload(key, pod, created, default_spread=self._default_spread)
        rivals = self._by_name.setdefault(workload.wanted_name.lower(), [])
        if rivals:
            workload.annotations = replace(workload.annotations, name=f"{workload.wanted_name}-{workload.id[:6]}")
        rivals.append(workload)
        return workload


def _controller(pod: Pod) -> str:
    """Return NAMESPACE/KIND/NAME of what users know the pod by: its Deployment, not its ReplicaSet."""
    metadata, owner = pod.metadata, pod.owner
    suffix = f"-{metadata.labels.get('pod-template-hash', '')}"
    if owner.kind == "ReplicaSet" and owner.name.endswith(suffix):
        return f"{metadata.namespace}/deployment/{owner.name.removesuffix(suffix)}"
    if not owner.name or owner.kind == "Node":
        return f"{metadata.namespace}/pod/{metadata.name}"
    return f"{metadata.namespace}/{owner.kind.lower()}/{owner.name}"
