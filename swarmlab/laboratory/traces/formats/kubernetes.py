"""Reads Kubernetes inventories: the nodes and pods that `kubectl get nodes,pods -A -o json` prints.

All pods arrive at the beginning and stay. Tasks of a trace have no node, so running pods are placed again. Only pods of
a DaemonSet and static pods return to their nodes; they arrive before the others.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi.services import find_invalid_labels
from swarmlab.formats.kubernetes.objects import Affinity, KubernetesNode, Pod, parse_quantity
from swarmlab.formats.kubernetes.pod_terms import DAEMON_NODE, NAMESPACE_TERMS, daemon_node, pinned_rules, to_pod_rules
from swarmlab.formats.kubernetes.resources import ALIBABA, is_gpu, node_resources, requested_names, to_kind
from swarmlab.formats.kubernetes.rules import HOSTNAME, POD_LABEL, REPLICA_LABELS, PodRules, to_label, to_label_name
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND
from swarmlab.formats.kubernetes.workloads import (
    IMAGE,
    IMAGES,
    SPREAD,
    ClusterKnowledge,
    find_unmodelled,
    full_image_name,
    to_node,
    to_service_spec,
    workload_key,
)
from swarmlab.laboratory.traces.documents import is_kubernetes, read_documents
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.formats.kubernetes_files import KubernetesObjects, read_objects
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    SkippedRows,
    TaskKind,
    Trace,
    TraceMachine,
    build_trace,
    deduplicate_names,
    factorize,
)
from swarmlab.scheduling.scheduler.columns.demand import reservations

#: Controllers whose pods are replicas of one service.
REPLICATED = ("ReplicaSet", "StatefulSet", "ReplicationController", "DaemonSet")
#: Arrival of the pods that do not belong to a node, if others do.
LATER = api.SECOND
#: Label of nodes, and annotation of pods, with models of GPUs in Alibaba's cluster of 2023.
MODEL = f"{ALIBABA}card-model"


class Workload(NamedTuple):
    """Equal pods of one controller."""

    #: One of the pods.
    pod: Pod
    pods: list[Pod]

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
    return _to_trace(read_objects(read_documents(path), path, report), str(path), report)


def to_trace(documents: Iterable[Mapping[str, Any]], name: str) -> Trace:
    """Return the trace of objects, or lists of objects, in memory. `name` stands for their file. Raises InvalidSpec."""
    report, path = SkippedRows(), Path(name)
    return _to_trace(read_objects(((path, document) for document in documents), path, report), name, report)


def _to_trace(objects: KubernetesObjects, file: str, report: SkippedRows) -> Trace:
    pods = _select_pods(objects.pods, report)
    known = ClusterKnowledge(namespaces=objects.namespaces or None, replica_labels=_selected_replica_labels(pods))
    _note_unmodelled(pods, objects, known, report)
    number, _ = factorize(workload_key(pod, known) for pod in pods)
    workloads = [Workload(pods[place], []) for place in np.unique(number, return_index=True)[1]]
    for kind, pod in zip(number.tolist(), pods, strict=True):
        workloads[kind].pods.append(pod)
    inventory = _Inventory(objects.nodes, workloads, known)
    kinds = deduplicate_names(inventory.task_kind(workload, report) for workload in workloads)
    running = {
        kind.name: Counter(pod.spec.node_name for pod in workload.pods if pod.spec.node_name)
        for kind, workload in zip(kinds, workloads, strict=True)
    }
    at = np.array([0 if workload.belongs_to_nodes else LATER for workload in workloads], np.int64)[number]
    return build_trace(
        "kubernetes",
        kinds,
        at - at.min(initial=LATER),
        number,
        np.full(len(pods), ENDLESS, np.int64),
        np.arange(len(pods)),
        machines=[inventory.machine(node) for node in objects.nodes],
        about={"format": "kubernetes", "file": file, "running": running, **report.about()},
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
    return sorted(found, key=lambda pod: str(pod.metadata.creation_timestamp or ""))


def _note_unmodelled(
    pods: Sequence[Pod], objects: KubernetesObjects, known: ClusterKnowledge, report: SkippedRows
) -> None:
    unmodelled = Counter(what for pod in pods for what in find_unmodelled(pod, known) if what != DAEMON_NODE)
    if number := unmodelled.pop(NAMESPACE_TERMS, 0):
        remedy = "add them with kubectl get nodes,pods,namespaces -A -o json"
        report.note(f"pods with {NAMESPACE_TERMS}, which are not among the objects ({remedy}): {number:,}")
    for what, number in sorted(unmodelled.items()):
        report.note(f"pods whose {what} are left out, so that they may go to nodes without them: {number:,}")
    for name, number in sorted(objects.unknown_fields.items()):
        report.note(f"pods whose field spec.{name} is left out, since Kubernetes 1.34 does not have it: {number:,}")
    unnamed = sum(HOSTNAME not in node.metadata.labels for node in objects.nodes)
    if unnamed and any(term.key == HOSTNAME for rules in _rules_with_terms(pods) for term in rules.terms):
        report.note(f"nodes that are in no domain of the terms by {HOSTNAME}, since they lack that label: {unnamed:,}")
    running = sum(bool(pod.spec.node_name) and pod.owner.kind not in ("DaemonSet", "Node") for pod in pods)
    if running:
        report.note(f"running pods that are placed again: {running:,}")


def _rules_with_terms(pods: Iterable[Pod]) -> Iterable[PodRules]:
    """Return the rules of the pods that may have terms about pods."""
    return (
        to_pod_rules(pod) for pod in pods if pod.spec.topology_spread_constraints or pod.spec.affinity != Affinity()
    )


def _selected_replica_labels(pods: Sequence[Pod]) -> tuple[str, ...]:
    """Return the labels of single replicas that a term is about."""
    keys = {each.key for rules in _rules_with_terms(pods) for term in rules.terms for each in term.pods.labels}
    return tuple(key for key in REPLICA_LABELS if key in keys)


class _Inventory:
    """Converts the nodes and workloads of one cluster. What cannot matter for any of them is left out of the trace."""

    def __init__(self, nodes: Sequence[KubernetesNode], workloads: Sequence[Workload], known: ClusterKnowledge) -> None:
        self._nodes, self._known = nodes, known
        pods = [workload.pod for workload in workloads]
        #: {resource of Kubernetes: generic kind}
        self._kinds = _generic_kinds(nodes, pods)
        self._pod_count = sum(len(workload.pods) for workload in workloads)
        limits = (parse_quantity(node.status.allocatable.get("pods", self._pod_count), "pods") for node in nodes)
        if any(limit < self._pod_count for limit in limits):
            self._kinds["pods"] = "pods"
        used = {full_image_name(container.image) for pod in pods for container in pod.spec.all_containers}
        self._images = used.intersection(name for node in nodes for image in node.status.images for name in image.names)
        self._models = sorted({node.metadata.labels.get(MODEL, "") for node in nodes} - {""})
        rules = [to_pod_rules(pod, known) for pod in pods]
        self._controllers = Counter((each.namespace, each.controller) for each in rules if each.controller)
        #: Whether pods without rules of their own need the label, too. Without nodes, others may have taints.
        self._all_have_rules = (
            not nodes
            or any(node.spec.taints or node.spec.unschedulable for node in nodes)
            or 0 < sum(HOSTNAME in node.metadata.labels for node in nodes) < len(nodes)
            or any(each.terms for each in rules)
        )

    def machine(self, node: KubernetesNode) -> TraceMachine:
        """Return the machine of a node. One that states no limit of pods has none."""
        status = replace(node.status, allocatable={"pods": self._pod_count, **node.status.allocatable})
        node = replace(node, status=status)
        labels = to_node(node, self._kinds).spec.annotations.labels
        unused = {f"{IMAGE}{name}" for image in status.images for name in image.names if name not in self._images}
        return TraceMachine(
            name=node.metadata.name,
            resources=node_resources(node, self._kinds),
            labels={key: value for key, value in labels.items() if key not in unused},
        )

    def task_kind(self, workload: Workload, report: SkippedRows) -> TaskKind:
        """Return the kind of a workload's tasks. Those of a Job, or of no controller, need no service."""
        pod = workload.pod
        spec, rules = to_service_spec(pod, self._known, self._kinds), to_pod_rules(pod, self._known)
        labels = dict(spec.annotations.labels)
        for key, error in find_invalid_labels(labels).items():
            report.note(f"pod {pod.metadata.namespace}/{pod.metadata.name}: left out: {error}")
            del labels[key]
        if self._images.isdisjoint(labels.get(IMAGES, "").split(",")):
            labels.pop(IMAGES, None)
        constraints = self._model_constraints(pod)
        if pod.owner.kind == "DaemonSet":
            own = set(map(daemon_node, workload.pods))
            rules = pinned_rules(rules, [node.metadata.name for node in self._nodes if node.metadata.name not in own])
        elif pod.owner.kind == "Node":
            rules, constraints = pinned_rules(rules, ()), (f"node.hostname=={pod.spec.node_name or pod.owner.name}",)
        if workload.belongs_to_nodes:
            labels[NODE_BOUND] = "true"
        labels[POD_LABEL] = to_label(rules)
        if not self._needs_rules(rules):
            del labels[POD_LABEL]
            if labels and pod.owner.kind not in REPLICATED:
                # The tasks become a service. Kubernetes would not spread them.
                labels[SPREAD] = "none"
        return TaskKind(
            name=spec.annotations.name,
            resources=reservations(spec.task),
            constraints=constraints,
            max_replicas=int(pod.owner.kind == "DaemonSet"),
            labels=labels,
            service=pod.owner.kind in REPLICATED,
        )

    def _needs_rules(self, rules: PodRules) -> bool:
        has_own = (
            rules.nodes.selector or rules.nodes.terms or rules.ports or rules.preferred_nodes or rules.placed_requests
        )
        return bool(self._all_have_rules or has_own or self._controllers[rules.namespace, rules.controller] > 1)

    def _model_constraints(self, pod: Pod) -> tuple[str, ...]:
        """Return the constraints for the models of GPUs that an annotation names. Kubernetes has no such rule."""
        wanted = tuple(filter(None, str(pod.metadata.annotations.get(MODEL, "")).split("|")))
        key = f"node.labels.{to_label_name(MODEL)}"
        if len(wanted) == 1:
            return (f"{key}=={wanted[0]}",)
        return tuple(f"{key}!={model}" for model in self._models if wanted and model not in wanted)


def _generic_kinds(nodes: Sequence[KubernetesNode], pods: Sequence[Pod]) -> dict[str, str]:
    """Return {resource of Kubernetes: generic kind} for devices, and for all else that pods request.

    A kind has no prefix if that leaves it unique.
    """
    names = {name for node in nodes for name in node.status.allocatable if "/" in name}
    names |= {name for pod in pods for name in requested_names(pod.spec)}
    names |= {f"{ALIBABA}count" for pod in pods if f"{ALIBABA}count" in pod.metadata.annotations}
    names -= {"cpu", "memory", "pods", f"{ALIBABA}milli"}
    short = {name: "gpu" if is_gpu(name) else to_kind(name.rpartition("/")[2]) for name in sorted(names)}
    uses = Counter((*short.values(), "pods"))
    return {name: kind if uses[kind] == 1 else to_kind(name) for name, kind in short.items()}


READERS = {
    "kubernetes": TraceReader(
        "Nodes and pods of Kubernetes",
        lambda path, *_: read_kubernetes(path),
        file=is_kubernetes,
    )
}
