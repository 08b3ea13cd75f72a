"""Workload table: sorts pods into services, and gives each pod a slot.

**The problem.** The scheduler takes the tasks of a service for equal. Replicas come to differ, as after a resize in
place or the election of a leader, and must still be spread as one workload.

**The idea.** A pod has two keys. Its `workload_key` finds the service of equal pods with one lookup. Its `family_key`
leaves out requests, images, tolerations and ordinary labels. A family is one service, unless a term is about a label
in which its pods differ. Such a term may come later; `pop_regrouped` then splits the service.

Each task has the requests of its own pod. The service has the spec of the newest pod, which is most likely that of the
template. A label that keeps a single replica in place does not reach the service: the mover's promise names that pod.
"""

import hashlib
import heapq
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple
from zlib import crc32

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi.services import find_invalid_labels
from swarmlab.formats.kubernetes.objects import Labels, Pod
from swarmlab.formats.kubernetes.pod_terms import NO_KNOWLEDGE, SPREAD_BY_DEFAULT, shared_labels, to_pod_rules
from swarmlab.formats.kubernetes.staying_pods import find_veto
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD, INVALID_LABELS, NODE_BOUND, SUCCESSOR, WORKLOAD
from swarmlab.formats.kubernetes.workloads import (
    POLICY_LABELS,
    family_key,
    to_service_spec,
    workload_key,
    workload_name,
)
from swarmlab.plugin import MoveRules, parse_switch

#: The version of all services and of all bound tasks. With different ones, a service would count as being updated.
SPEC_VERSION = api.Version(1)


class PodPolicy(NamedTuple):
    """The `POLICY_LABELS` of a pod. Its service has the smallest: the strictest one of the pods that may move."""

    has_veto: bool = False
    #: 0: on request only; 1: the default; 2: also with `only-labelled`.
    freedom: int = 1
    labels: tuple[tuple[str, str], ...] = ()


_DEFAULT_POLICY = PodPolicy()


def _to_policy(pod: Pod) -> PodPolicy:
    places = pod.metadata.labels, pod.metadata.annotations
    labels = {key: str(place[key]) for key in POLICY_LABELS for place in places if key in place}
    if not labels:
        return _DEFAULT_POLICY
    freedom = {None: 1, "auto": 2}.get(labels.get(MoveRules.POLICY), 0)
    return PodPolicy(bool(find_veto(pod)), freedom, tuple(labels.items()))


class LiveWorkload:
    """The pods of one service.

    Args:
        identity: The id follows from it, so it is the same in every process.
        family: The `family_key` of replicas; the `workload_key` of other pods.
        pod: Its first pod.
    """

    def __init__(
        self, identity: bytes, family: bytes, pod: Pod, created: api.Instant | None, *, default_spread: bool
    ) -> None:
        self.identity, self.family, self._default_spread = identity, family, default_spread
        self.id = api.ServiceId(api.base36(int.from_bytes(b"\1" + hashlib.sha256(identity).digest()))[-api.ID_LENGTH :])
        self.kind, self.owner = pod.owner.kind, pod.owner.name
        #: The value of the label `SUCCESSOR`; empty if no rollout replaces its pods.
        self.successor = ""
        #: The labels that terms about pods read.
        self.pod_labels = shared_labels(pod, NO_KNOWLEDGE)
        self._own_labels = pod.metadata.labels
        self.wanted_name = workload_name(pod)
        self.annotations = api.Annotations(self.wanted_name)
        self.set_template(pod)
        self._first_task = self.spec.task
        #: When its first pod, and its newest, was created.
        self.created = self.newest = created
        #: Numbers of all its pods, and of those that count as replicas.
        self.pods = self.replicas = 0
        self.policies = Counter[PodPolicy]()
        self._free_slots: list[int] = []
        self._next_slot = 1

    def set_template(self, pod: Pod) -> None:
        """Take the spec of a pod for the service."""
        pod = replace(pod, metadata=replace(pod.metadata, labels=self._own_labels))
        self.key, self.spec = workload_key(pod), to_service_spec(pod)
        self.tolerations = pod.spec.tolerations
        invalid = dict(find_invalid_labels(self.spec.annotations.labels))
        if isinstance(spread := parse_switch(self.spec.annotations.labels.get(DEFAULT_SPREAD, "")), str):
            invalid[DEFAULT_SPREAD] = f"its label {DEFAULT_SPREAD} is {spread!r}, wanted: true or false"
        labels = {key: value for key, value in self.spec.annotations.labels.items() if key not in invalid}
        labels |= {WORKLOAD: _controller(pod)} | ({INVALID_LABELS: "; ".join(invalid.values())} if invalid else {})
        if self.kind == "Node":
            labels[NODE_BOUND] = "true"
        if self._default_spread and self.kind in SPREAD_BY_DEFAULT:
            labels.setdefault(DEFAULT_SPREAD, "true")
        self.annotations = replace(self.annotations, labels=labels)

    def version_of(self, task: api.TaskSpec) -> api.Version:
        """Return the version of a pending task. The scheduler takes those with the same version for equal."""
        is_first = task is self._first_task or task == self._first_task
        return SPEC_VERSION if is_first else api.Version(SPEC_VERSION.index + 1 + crc32(msgspec.json.encode(task)))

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
        labels = {key: value for key, value in self.annotations.labels.items() if key not in POLICY_LABELS}
        labels.update(min(+self.policies).labels)
        if labels != self.annotations.labels:
            self.annotations = replace(self.annotations, labels=labels)
        annotations = (
            replace(self.annotations, labels={**labels, SUCCESSOR: self.successor}) if self.successor else None
        )
        spec, status = replace(self.spec, annotations=annotations or self.annotations, replicated=None), None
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
    #: The `workload_key` of the pod, and the spec of its task.
    key: bytes
    task: api.TaskSpec
    policy: PodPolicy


class WorkloadTable:
    """The workloads that have pods. Their names are unique.

    During a rollout, two workloads want the same name. The later one has a suffix until the earlier one is gone.
    `default_spread`: the value of `DEFAULT_SPREAD` for pods that do not set it.
    """

    def __init__(self, *, default_spread: bool = True) -> None:
        self._default_spread = default_spread
        self.members: dict[str, WorkloadMember] = {}
        self._by_key: dict[bytes, LiveWorkload] = {}
        self._by_family: dict[bytes, list[LiveWorkload]] = {}
        #: (namespace, or "" for any; key) of the labels that any term has been about, and whether some are new.
        self._selected_labels: set[tuple[str, str]] = set()
        self._has_new_terms = False
        #: {uid: (pod, when it was created)} of the pods whose labels differ from those of their workload.
        self._relabelled: dict[str, tuple[Pod, api.Instant | None]] = {}
        #: {name in lower case: the workloads that want it, its holder first}
        self._by_name: dict[str, list[LiveWorkload]] = {}
        self._changed: dict[api.ServiceId, LiveWorkload] = {}

    def add(self, pod: Pod, created: api.Instant | None, *, is_replica: bool) -> None:
        """Add or update a pod."""
        uid, key = pod.metadata.uid, workload_key(pod)
        old = self.members.get(uid)
        if old is not None and old.key == key and uid not in self._relabelled:
            workload, task = old.workload, old.task
        else:
            workload = self._by_key.get(key) or self._find_workload(key, pod, created)
            task = workload.spec.task if key == workload.key else to_service_spec(pod).task
        if old is not None and old.workload is workload:
            slot = old.slot
            workload.replicas -= old.is_replica
            workload.policies[old.policy] -= 1
        else:
            self.remove(uid)
            slot = workload.take_slot()
            workload.pods += 1
        if old is None and (created or 0) >= (workload.newest or 0):
            workload.newest = created
            if task != workload.spec.task or pod.spec.tolerations != workload.tolerations:
                del self._by_key[workload.key]
                workload.set_template(pod)
                self._by_key[workload.key] = workload
        self._relabelled.pop(uid, None)
        if key != workload.key and shared_labels(pod, NO_KNOWLEDGE) != workload.pod_labels:
            self._relabelled[uid] = pod, created
        workload.replicas += is_replica
        new = self.members[uid] = WorkloadMember(
            workload, slot, is_replica, workload.key if key == workload.key else key, task, _to_policy(pod)
        )
        workload.policies[new.policy] += 1
        if new != old:
            self._changed[workload.id] = workload

    def pop_regrouped(self) -> list[Pod]:
        """Return the pods that leave their service now, since a new term is about a label in which they differ."""
        regrouped = []
        for uid, (pod, created) in list(self._relabelled.items()) if self._has_new_terms else ():
            member = self.members[uid]
            if not self._looks_equal(pod, member.workload.pod_labels):
                self.add(pod, created, is_replica=member.is_replica)
                regrouped.append(pod)
        self._has_new_terms = False
        return regrouped

    def _looks_equal(self, pod: Pod, others: Labels) -> bool:
        """Return whether no term tells the pod from one with these labels."""
        differing = shared_labels(pod, NO_KNOWLEDGE).items() ^ others.items()
        scopes = ("", pod.metadata.namespace)
        return self._selected_labels.isdisjoint((scope, key) for key, _ in differing for scope in scopes)

    def _find_workload(self, key: bytes, pod: Pod, created: api.Instant | None) -> LiveWorkload:
        """Return the workload of a pod that equals no template, or a new one."""
        selected = {
            (scope, each.key)
            for term in to_pod_rules(pod).terms
            for scope in (term.pods.namespaces if term.pods.namespace_labels is None else ("",))
            for each in term.pods.labels
        }
        self._has_new_terms |= not selected <= self._selected_labels
        self._selected_labels |= selected
        family, labels = (
            family_key(pod) if pod.owner.kind in SPREAD_BY_DEFAULT else key,
            shared_labels(pod, NO_KNOWLEDGE),
        )
        relatives = self._by_family.setdefault(family, [])
        if relative := next((each for each in relatives if self._looks_equal(pod, each.pod_labels)), None):
            return relative
        is_taken = any(each.identity == family for each in relatives)
        identity = family + msgspec.json.encode(labels, order="deterministic") if is_taken else family
        workload = self._by_key[key] = LiveWorkload(identity, family, pod, created, default_spread=self._default_spread)
        relatives.append(workload)
        rivals = self._by_name.setdefault(workload.wanted_name.lower(), [])
        if rivals:
            workload.annotations = replace(workload.annotations, name=f"{workload.wanted_name}-{workload.id[:6]}")
        rivals.append(workload)
        return workload

    def remove(self, uid: str) -> None:
        """Remove a pod, if it is there."""
        old = self.members.pop(uid, None)
        self._relabelled.pop(uid, None)
        if old is not None:
            old.workload.pods -= 1
            old.workload.replicas -= old.is_replica
            old.workload.policies[old.policy] -= 1
            old.workload.release_slot(old.slot)
            self._changed[old.workload.id] = old.workload

    def pop_changed(self) -> Iterator[LiveWorkload]:
        """Yield the workloads that have changed since the last call. Those without pods are gone afterwards."""
        changed, self._changed = self._changed, {}
        for workload in [workload for workload in changed.values() if not workload.pods]:
            del self._by_key[workload.key]
            self._by_family[workload.family].remove(workload)
            if not self._by_family[workload.family]:
                del self._by_family[workload.family]
            rivals = self._by_name[workload.wanted_name.lower()]
            rivals.remove(workload)
            if rivals:
                rivals[0].annotations = replace(rivals[0].annotations, name=rivals[0].wanted_name)
                changed[rivals[0].id] = rivals[0]
            else:
                del self._by_name[workload.wanted_name.lower()]
        for name in dict.fromkeys(each.wanted_name.lower() for each in changed.values() if each.kind == "ReplicaSet"):
            changed.update((each.id, each) for each in _update_successors(self._by_name.get(name, ())))
        yield from changed.values()


def _update_successors(rivals: Sequence[LiveWorkload]) -> Iterator[LiveWorkload]:
    """Let the ReplicaSet with the newest pod succeed the others of its Deployment. Yield the changed workloads."""
    by_age = sorted(rivals, key=lambda each: (each.replicas > 0, each.newest or 0))
    newest = {each.annotations.labels[WORKLOAD]: each for each in by_age}
    for each in rivals:
        last = newest[each.annotations.labels[WORKLOAD]]
        if (successor := "" if last.owner == each.owner else last.id) != each.successor:
            each.successor = successor
            yield each


def _controller(pod: Pod) -> str:
    """Return NAMESPACE/KIND/NAME of what users know the pod by: its Deployment, not its ReplicaSet."""
    metadata, owner = pod.metadata, pod.owner
    suffix = f"-{metadata.labels.get('pod-template-hash', '')}"
    if owner.kind == "ReplicaSet" and owner.name.endswith(suffix):
        return f"{metadata.namespace}/deployment/{owner.name.removesuffix(suffix)}"
    if not owner.name or owner.kind == "Node":
        return f"{metadata.namespace}/pod/{metadata.name}"
    return f"{metadata.namespace}/{owner.kind.lower()}/{owner.name}"
