"""Reads Kubernetes inventories: the nodes and pods that `kubectl get nodes,pods -A -o json` prints.

All pods arrive at the beginning and stay. Tasks of a trace have no node, so running pods are placed again. Only pods of
a DaemonSet and static pods return to their nodes; they arrive before the others.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.kubernetes.objects import (
    Expression,
    NodeAffinity,
    NodeSelectorTerm,
    Pod,
    PodAffinityTerm,
)
from swarmlab.plugin import AFFINITY_LABEL
from swarmlab.traces.documents import is_kubernetes
from swarmlab.traces.formats.detection import TraceReader
from swarmlab.traces.formats.kubernetes_files import read_objects
from swarmlab.traces.formats.kubernetes_machines import ALIBABA, Machines, full_image_name
from swarmlab.traces.trace import ENDLESS, SkippedRows, TaskKind, Trace, build_trace, deduplicate_names, factorize

#: Label of Kubernetes whose domains are single nodes.
HOSTNAME = "kubernetes.io/hostname"
#: Controllers whose pods are replicas of one service.
REPLICATED = ("ReplicaSet", "StatefulSet", "ReplicationController", "DaemonSet")
#: Maximum length of the name of a service, without a number at its end.
MAX_NAME = 55
#: Arrival of the pods that do not belong to a node, if others do.
LATER = api.SECOND
#: Labels of services that the strategy `kube` reads.
REQUESTS, SPREAD, IMAGES = "swarmlab.kube.requests", "swarmlab.kube.spread", "swarmlab.kube.images"


class Workload(NamedTuple):
    """Equal pods of one controller."""

    #: One of the pods.
    pod: Pod
    #: Node of each pod; empty while it waits.
    node_names: list[str]

    @property
    def name(self) -> str:
        """Name of the service: that of the Deployment, not of its ReplicaSet, after the namespace as in a stack."""
        metadata = self.pod.metadata
        name = self.pod.owner.name or metadata.name
        name = name.removesuffix(f"-{metadata.labels.get('pod-template-hash', '')}")
        if metadata.namespace != "default":
            name = f"{metadata.namespace}_{name}"
        return name.replace(".", "-")[:MAX_NAME].strip("-")

    @property
    def belongs_to_nodes(self) -> bool:
        """Whether the pods cannot run on other nodes."""
        return self.pod.owner.kind in ("DaemonSet", "Node")


def read_kubernetes(path: Path) -> Trace:
    """Read the nodes and pods of a file, or of all JSON and YAML files in a folder.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: A document or an object is invalid.
    """
    report = SkippedRows()
    objects = read_objects(path, report)
    pods = _select_pods(objects.pods, report)
    number, _ = factorize(map(_workload_key, pods))
    workloads = [Workload(pods[place], []) for place in np.unique(number, return_index=True)[1]]
    for kind, pod in zip(number.tolist(), pods, strict=True):
        workloads[kind].node_names.append(pod.spec.node_name)
    machines = Machines(objects.nodes, [workload.pod for workload in workloads], len(pods))
    kinds = _task_kinds(workloads, machines, report)
    running = {kind.name: Counter(filter(None, each.node_names)) for kind, each in zip(kinds, workloads, strict=True)}
    at = np.array([0 if workload.belongs_to_nodes else LATER for workload in workloads], np.int64)[number]
    return build_trace(
        "kubernetes",
        kinds,
        at - at.min(initial=LATER),
        number,
        np.full(len(pods), ENDLESS, np.int64),
        np.arange(len(pods)),
        machines=machines.convert(),
        about={"format": "kubernetes", "file": str(path), "running": running, **report.about()},
    )


def _select_pods(pods: Iterable[Pod], report: SkippedRows) -> list[Pod]:
    """Return the pods that run or wait for a node, in the order of their creation."""
    found, left_out = [], Counter[str]()
    for pod in pods:
        if pod.status.phase in ("Succeeded", "Failed"):
            left_out["have ended"] += 1
        elif pod.metadata.deletion_timestamp:
            left_out["are stopping"] += 1
        elif pod.spec.scheduling_gates:
            left_out["have scheduling gates"] += 1
        else:
            found.append(pod)
    for reason, number in sorted(left_out.items()):
        report.note(f"pods left out that {reason}: {number:,}")
    for what, ignored in (
        ("claimed devices (resourceClaims)", sum(bool(pod.spec.resource_claims) for pod in found)),
        ("persistent volumes", sum(pod.spec.has_persistent_volume for pod in found)),
    ):
        if ignored:
            report.note(f"pods whose {what} are left out, so that they may go to nodes without them: {ignored:,}")
    running = sum(bool(pod.spec.node_name) and pod.owner.kind not in ("DaemonSet", "Node") for pod in found)
    if running:
        report.note(f"running pods that are placed again: {running:,}")
    return sorted(found, key=lambda pod: str(pod.metadata.creation_timestamp or ""))


def _workload_key(pod: Pod) -> bytes:
    """Return a key that equal pods of one controller share."""
    # Each pod has volumes and claims of its own.
    owner, spec = pod.owner, replace(pod.spec, volumes=(), resource_claims=())
    if owner.kind != "Node":
        spec = replace(spec, node_name="")
    if owner.kind == "DaemonSet":
        # The controller adds the name of the node to the affinity of each pod.
        spec = replace(spec, affinity=replace(spec.affinity, node_affinity=NodeAffinity()))
    labels = {} if owner.name else pod.metadata.labels
    gpus = {key: value for key, value in pod.metadata.annotations.items() if key.startswith(ALIBABA)}
    return msgspec.json.encode((pod.metadata.namespace, owner, spec, labels, gpus))


def _task_kinds(workloads: Sequence[Workload], machines: Machines, report: SkippedRows) -> list[TaskKind]:
    """Return a kind of tasks for each workload."""
    neighbours = PodSelections(workloads, machines)
    terms = [[*_node_terms(workload.pod, machines), *neighbours.terms(workload.pod)] for workload in workloads]
    kinds = []
    for workload, own_terms, selections in zip(workloads, terms, neighbours.labels, strict=True):
        labels = {f"{AFFINITY_LABEL}{number}": term for number, term in enumerate(own_terms, 1)}
        try:
            kinds.append(_task_kind(workload, machines, labels | selections))
        except api.InvalidSpec as error:
            raise api.InvalidSpec(f"pod {workload.pod.metadata.name}: {error}") from error
    rules = [workload.pod.spec.topology_spread_constraints for workload in workloads]
    required = sum(any(rule.when_unsatisfiable == "DoNotSchedule" for rule in some) for some in rules)
    if required:
        report.note(f"workloads whose spread constraints with DoNotSchedule are left out: {required:,}")
    return deduplicate_names(kinds)


def _task_kind(workload: Workload, machines: Machines, labels: Mapping[str, str]) -> TaskKind:
    pod = workload.pod
    labels = {**labels, **_kube_labels(pod, machines)}
    has_host_port = any(port.host_port for container in pod.spec.containers for port in container.ports)
    one_each = has_host_port or pod.owner.kind == "DaemonSet"
    replicated = pod.owner.kind in REPLICATED
    if (labels or one_each) and not replicated:
        # The tasks become a service. Kubernetes would not spread them.
        labels.setdefault(SPREAD, "none")
    cpu, memory = _requests(pod)
    return TaskKind(
        name=workload.name,
        resources=api.Resources(cpu * 10**6, memory, machines.requests(pod)),
        constraints=tuple(_constraints(workload, machines)),
        max_replicas=int(one_each),
        labels=labels,
        service=replicated,
    )


def _requests(pod: Pod, cpu: str = "0", memory: str = "0") -> tuple[int, int]:
    """Return the requests in thousandths of a core and bytes; `cpu` and `memory` for containers without one."""
    return math.ceil(pod.spec.request("cpu", cpu) * 1000), math.ceil(pod.spec.request("memory", memory))


def _kube_labels(pod: Pod, machines: Machines) -> dict[str, str]:
    """Return the labels that the strategy `kube` reads."""
    labels = {}
    scored = _requests(pod, "100m", "200Mi")
    if scored != _requests(pod) or 0 in scored:
        labels[REQUESTS] = f"{scored[0]}/{scored[1]}"
    if pod.spec.topology_spread_constraints:
        # They replace the default constraints, also if none is soft.
        soft = [rule for rule in pod.spec.topology_spread_constraints if rule.when_unsatisfiable == "ScheduleAnyway"]
        keys = ["node" if rule.topology_key == HOSTNAME else machines.label(rule.topology_key) for rule in soft]
        pairs = [f"{key}={rule.max_skew}" for key, rule in zip(keys, soft, strict=True)]
        labels[SPREAD] = ",".join(pairs) or "none"
    images = [full_image_name(container.image) for container in pod.spec.all_containers]
    if machines.images.intersection(images):
        labels[IMAGES] = ",".join(images)
    return labels


def _constraints(workload: Workload, machines: Machines) -> Iterator[str]:
    """Yield the conditions for a machine: names, selectors, required affinity, taints."""
    pod = workload.pod
    if pod.owner.kind == "Node":
        yield f"node.hostname=={pod.spec.node_name}"
        return
    if pod.owner.kind == "DaemonSet":
        if len(set(workload.node_names)) < len(machines):
            yield machines.one_of(workload.node_names)
        return
    for key, value in pod.spec.node_selector.items():
        yield machines.with_label(key, value)
    terms = pod.spec.affinity.node_affinity.required_during_scheduling_ignored_during_execution.node_selector_terms
    if terms:
        yield machines.matching(terms)
    models = tuple(filter(None, str(pod.metadata.annotations.get(f"{ALIBABA}card-model", "")).split("|")))
    if models:
        model = Expression(key=f"{ALIBABA}card-model", operator="In", values=models)
        yield machines.matching((NodeSelectorTerm(match_expressions=(model,)),))
    for taint in machines.taints:
        if taint.is_hard and not pod.spec.tolerates(taint):
            yield machines.without_taint(taint)


def _node_terms(pod: Pod, machines: Machines) -> list[str]:
    """Return the affinity terms for preferred nodes, and for taints that the pod avoids where it can."""
    preferred = pod.spec.affinity.node_affinity.preferred_during_scheduling_ignored_during_execution
    terms = [f"{machines.matching((each.preference,))} weight={each.weight}" for each in preferred]
    soft = [taint for taint in machines.taints if not taint.is_hard and not pod.spec.tolerates(taint)]
    return terms + [f"{machines.without_taint(taint)} weight=1" for taint in soft]


class PodSelections:
    """Affinity terms about other pods. Each set of workloads that a term is about gets a label."""

    def __init__(self, workloads: Sequence[Workload], machines: Machines) -> None:
        self._workloads, self._machines = workloads, machines
        #: Labels of each workload.
        self.labels: list[dict[str, str]] = [{} for _ in workloads]
        self._sets: dict[frozenset[int], str] = {}

    def terms(self, pod: Pod) -> list[str]:
        """Return the terms of a pod."""
        found: list[str] = []
        for sign, affinity in (("==", pod.spec.affinity.pod_affinity), ("!=", pod.spec.affinity.pod_anti_affinity)):
            required = affinity.required_during_scheduling_ignored_during_execution
            preferred = affinity.preferred_during_scheduling_ignored_during_execution
            found += [self._term(sign, term, pod) for term in required]
            found += [f"{self._term(sign, each.pod_affinity_term, pod)} weight={each.weight}" for each in preferred]
        return found

    def _term(self, sign: str, term: PodAffinityTerm, pod: Pod) -> str:
        own = pod.metadata.namespace
        aims = frozenset(
            place
            for place, workload in enumerate(self._workloads)
            if term.accepts(workload.pod.metadata.labels, workload.pod.metadata.namespace, own)
        )
        if aims not in self._sets:
            self._sets[aims] = f"selection-{len(self._sets) + 1}"
            for place in aims:
                self.labels[place][self._sets[aims]] = "yes"
        domain = (
            "" if term.topology_key == HOSTNAME else f" domain=node.labels.{self._machines.label(term.topology_key)}"
        )
        return f"service.labels.{self._sets[aims]}{sign}yes{domain}"


READERS = {
    "kubernetes": TraceReader(
        "Nodes and pods of Kubernetes",
        lambda path, *_: read_kubernetes(path),
        file=is_kubernetes,
    )
}
