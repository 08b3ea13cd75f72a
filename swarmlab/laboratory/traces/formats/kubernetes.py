"""Reads inventories of Kubernetes, as `kubectl get nodes,pods -A -o json` prints them, and manifests.

All pods arrive at the beginning and stay. Running pods begin on their nodes. If a run places them again, the pods of
a DaemonSet and static pods return to their nodes; they arrive before the others. The DaemonSet of a manifest is a
global service.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import NO_IMAGE
from swarmlab.api.label_keys import to_label_key
from swarmlab.control_plane.manager.controlapi.services import find_invalid_labels
from swarmlab.formats.kubernetes.objects import Affinity, KubernetesNode, Pod, parse_quantity
from swarmlab.formats.kubernetes.pod_terms import (
    DAEMON_NODE,
    NAMESPACE_TERMS,
    daemon_node,
    declared_daemon_rules,
    pinned_rules,
    to_pod_rules,
)
from swarmlab.formats.kubernetes.resources import (
    ALIBABA,
    find_unlisted,
    is_gpu,
    node_resources,
    requested_names,
    to_kind,
)
from swarmlab.formats.kubernetes.rules import HOSTNAME, POD_LABEL, REPLICA_LABELS, PodRules, to_label
from swarmlab.formats.kubernetes.store_labels import DEFAULT_SPREAD, NODE_BOUND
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
from swarmlab.laboratory.traces.files.documents import is_kubernetes, read_documents
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.formats.kubernetes_files import KubernetesObjects, read_objects, select_manifests
from swarmlab.laboratory.traces.formats.kubernetes_lifecycles import LifecycleReader
from swarmlab.laboratory.traces.formats.kubernetes_manifests import ControllerTable, list_declared_pods
from swarmlab.laboratory.traces.formats.kubernetes_moves import with_move_rules
from swarmlab.laboratory.traces.nodes.start_nodes import to_start
from swarmlab.laboratory.traces.pod_lifecycle import with_lifecycle
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    STACK_SERVICES,
    SkippedRows,
    TaskKind,
    Trace,
    TraceMachine,
    build_trace,
    deduplicate_names,
    factorize,
)
from swarmlab.laboratory.traces.valid_services import with_valid_services
from swarmlab.plugin import parse_switch
from swarmlab.scheduling.facts.task_states import reservations

#: Controllers whose pods are replicas of one service.
REPLICATED = ("ReplicaSet", "StatefulSet", "ReplicationController", "DaemonSet")
#: Arrival of the pods that do not belong to a node, if others do.
LATER = api.SECOND
#: Label of nodes, and annotation of pods, with models of GPUs in Alibaba's cluster of 2023.
MODEL = f"{ALIBABA}card-model"
_STORAGE = "ephemeral-storage"
_GLOBAL = api.ServiceSpec(task=api.TaskSpec(container=api.ContainerSpec(image=NO_IMAGE)), global_=api.GlobalService())


class Workload(NamedTuple):
    """Equal pods of one controller."""

    #: One of the pods.
    pod: Pod
    pods: list[Pod]
    #: Whether they come from a manifest, and do not exist yet.
    is_declared: bool = False

    @property
    def belongs_to_nodes(self) -> bool:
        """Whether the pods cannot run on other nodes."""
        return self.pod.owner.kind in ("DaemonSet", "Node")


def read_kubernetes(path: Path, options: Mapping[str, str] | None = None) -> Trace:
    """Read the objects of a file, or of all JSON and YAML files in a folder. `options`: the settings after `?`.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: A document, an object or a setting is invalid, or the files need to be rendered first.
    """
    report, options = SkippedRows(), options or {}
    default_spread = parse_switch(options.get("default-spread", "true"))
    if not isinstance(default_spread, bool):
        raise api.InvalidSpec(f"{path}: default-spread is {default_spread!r}, wanted: true or false")
    documents = (pair for file in select_manifests(path, report) for pair in read_documents(file))
    objects = read_objects(documents, path, report, options)
    trace = _to_trace(objects, str(path), report, default_spread=default_spread)
    if not len(trace) and not trace.machines and (notes := trace.about.get("notes")):
        why = "; ".join(note.removeprefix(f"{path}: ") for note in notes)
        raise api.InvalidSpec(f"{path}: no node and no pod, wanted: a kind such as Deployment, Pod or Node; {why}")
    return trace


def to_trace(documents: Iterable[Mapping[str, Any]], name: str) -> Trace:
    """Return the trace of objects, or lists of objects, in memory. `name` stands for their file. Raises InvalidSpec."""
    report, path = SkippedRows(), Path(name)
    objects = read_objects(((path, document) for document in documents), path, report)
    return with_valid_services(_to_trace(objects, name, report, default_spread=True))


def _to_trace(objects: KubernetesObjects, file: str, report: SkippedRows, *, default_spread: bool) -> Trace:
    controllers = ControllerTable(objects.controllers)
    declaring = controllers.list_without_pods(objects.pods)
    present = _select_pods(objects.pods, report)
    pods = present + _select_pods(list_declared_pods(declaring, objects, file, report), report)
    known = ClusterKnowledge(namespaces=objects.namespaces or None, replica_labels=_selected_replica_labels(pods))
    _note_unmodelled(pods, objects, known, report)
    # Single pods of a manifest keep their names, by which their usage is found.
    number, _ = factorize(
        (workload_key(pod, known), pod.owner.name or pod.metadata.name if place >= len(present) else "")
        for place, pod in enumerate(pods)
    )
    firsts = np.unique(number, return_index=True)[1].tolist()
    workloads = [Workload(pods[place], [], is_declared=place >= len(present)) for place in firsts]
    for kind, pod in zip(number.tolist(), pods, strict=True):
        workloads[kind].pods.append(pod)
    inventory = _Inventory(objects.nodes, workloads, known, controllers, default_spread=default_spread)
    kinds = deduplicate_names(inventory.task_kind(workload, report) for workload in workloads)
    lifecycles = LifecycleReader(objects, controllers, pods)
    for place, workload in enumerate(workloads):
        if kinds[place].service and not workload.belongs_to_nodes:
            kinds[place] = with_lifecycle(
                kinds[place], lifecycles.read(workload.pod, is_running=not workload.is_declared)
            )
    about: dict[str, Any] = {"format": "kubernetes", "file": file}
    if present:
        about["running"] = {
            kind.name: Counter(pod.spec.node_name for pod in workload.pods if pod.spec.node_name)
            for kind, workload in zip(kinds, workloads, strict=True)
        }
    if present and not controllers.has_deployments:
        about["lacks_deployments"] = True
    if declaring:
        about[STACK_SERVICES] = {
            kind.name: ""
            for kind, workload in zip(kinds, workloads, strict=True)
            if workload.is_declared and workload.pod.owner.kind != "Job"
        }
    is_first = [workload.belongs_to_nodes and not workload.is_declared for workload in workloads]
    at = np.where(np.array(is_first, np.bool_), 0, LATER)[number]
    # The replicas of a manifest are one batch, as those of a stack are.
    batch = np.append(np.arange(len(present)), len(present) + number[len(present) :])
    nodes = [pod.spec.node_name for pod in present] + [""] * (len(pods) - len(present))
    containers = {
        name: pod.spec.node_name
        for pod in present
        for name in (pod.metadata.name, f"{pod.metadata.namespace}/{pod.metadata.name}")
    }
    return build_trace(
        "kubernetes",
        kinds,
        at - at.min(initial=LATER),
        number,
        np.full(len(pods), ENDLESS, np.int64),
        batch,
        machines=[inventory.machine(node) for node in objects.nodes],
        about={**about, **report.about()},
        **to_start(nodes, [node.metadata.name for node in objects.nodes], file, containers),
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
        report.note(f"pods whose first node is chosen without regard to their {what}: {number:,}")
    allocatable = {name for node in objects.nodes for name in node.status.allocatable}
    for what in sorted({what for pod in pods if objects.nodes for what in find_unlisted(pod, allocatable).values()}):
        report.note(f"swarmlab does not model {what}, so the pods that request it fit nowhere")
    for name, number in sorted(objects.unknown_fields.items()):
        report.note(f"pods whose field spec.{name} is left out, since Kubernetes 1.34 does not have it: {number:,}")
    unnamed = sum(HOSTNAME not in node.metadata.labels for node in objects.nodes)
    if unnamed and any(term.key == HOSTNAME for rules in _rules_with_terms(pods) for term in rules.terms):
        report.note(f"nodes that are in no domain of the terms by {HOSTNAME}, since they lack that label: {unnamed:,}")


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

    def __init__(
        self,
        nodes: Sequence[KubernetesNode],
        workloads: Sequence[Workload],
        known: ClusterKnowledge,
        controllers: ControllerTable,
        *,
        default_spread: bool,
    ) -> None:
        self._nodes, self._known, self._owners, self._default_spread = nodes, known, controllers, default_spread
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
        if _STORAGE not in self._kinds and _STORAGE in requested_names(pod.spec):
            report.note(f"requests of {_STORAGE} are left out, since the nodes come from elsewhere")
        if self._default_spread and rules.controller:
            labels.setdefault(DEFAULT_SPREAD, "true")
        is_global = pod.owner.kind == "DaemonSet" and workload.is_declared
        if is_global:
            rules = declared_daemon_rules(rules, pod)
        elif pod.owner.kind == "DaemonSet":
            own = set(map(daemon_node, workload.pods))
            rules = pinned_rules(rules, [node.metadata.name for node in self._nodes if node.metadata.name not in own])
        elif pod.owner.kind == "Node":
            rules, constraints = pinned_rules(rules, ()), (f"node.hostname=={pod.spec.node_name or pod.owner.name}",)
        if workload.belongs_to_nodes:
            labels[NODE_BOUND] = "true"
        labels[POD_LABEL] = to_label(rules)
        if not (is_global or DEFAULT_SPREAD in labels or self._needs_rules(rules)):
            del labels[POD_LABEL]
            if labels and pod.owner.kind not in REPLICATED:
                # The tasks become a service. Kubernetes would not spread them.
                labels[SPREAD] = "none"
        kind = TaskKind(
            name=spec.annotations.name,
            resources=reservations(spec.task),
            constraints=constraints,
            max_replicas=int(pod.owner.kind == "DaemonSet"),
            labels=labels,
            service=pod.owner.kind in REPLICATED,
            image=spec.task.container.image if spec.task.container else "",
            rules=_GLOBAL if is_global else None,
        )
        return with_move_rules(kind, pod, spec.task, self._owners)

    def _needs_rules(self, rules: PodRules) -> bool:
        has_own = (
            rules.nodes.selector or rules.nodes.terms or rules.ports or rules.preferred_nodes or rules.placed_requests
        )
        return bool(self._all_have_rules or has_own or self._controllers[rules.namespace, rules.controller] > 1)

    def _model_constraints(self, pod: Pod) -> tuple[str, ...]:
        """Return the constraints for the models of GPUs that an annotation names. Kubernetes has no such rule."""
        wanted = tuple(filter(None, str(pod.metadata.annotations.get(MODEL, "")).split("|")))
        key = f"node.labels.{to_label_key(MODEL)}"
        if len(wanted) == 1:
            return (f"{key}=={wanted[0]}",)
        return tuple(f"{key}!={model}" for model in self._models if wanted and model not in wanted)


def _generic_kinds(nodes: Sequence[KubernetesNode], pods: Sequence[Pod]) -> dict[str, str]:
    """Return {resource of Kubernetes: generic kind} for devices and huge pages, and for all else that pods request.

    A kind has no prefix if that leaves it unique.
    """
    names = {name for node in nodes for name in node.status.allocatable if "/" in name or name.startswith("hugepages-")}
    names |= {name for pod in pods for name in requested_names(pod.spec)}
    names |= {f"{ALIBABA}count" for pod in pods if f"{ALIBABA}count" in pod.metadata.annotations}
    names -= {"cpu", "memory", "pods", f"{ALIBABA}milli"}
    if not nodes:
        names.discard(_STORAGE)  # Each real node has it, but the machines of another source do not.
    short = {name: "gpu" if is_gpu(name) else to_kind(name.rpartition("/")[2]) for name in sorted(names)}
    uses = Counter((*short.values(), "pods"))
    return {name: kind if uses[kind] == 1 else to_kind(name) for name, kind in short.items()}


READERS = {
    "kubernetes": TraceReader(
        "Nodes and pods of Kubernetes, or manifests",
        lambda path, settings, _: read_kubernetes(path, settings.options),
        file=is_kubernetes,
        options=("namespace", "default-spread", "jobs", "skip"),
    )
}
