"""Finds the pods that the manifests of an application create."""

from collections.abc import Container, Iterable, Iterator, Sequence

from swarmlab import api
from swarmlab.formats.kubernetes.controllers import (
    SYSTEM_PRIORITIES,
    TEMPLATE_HASH,
    LimitRange,
    PodController,
    create_pods,
    find_default_requests,
)
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.workloads import to_service_name
from swarmlab.laboratory.traces.formats.kubernetes_files import KubernetesObjects
from swarmlab.laboratory.traces.generation.generators import MAX_TASKS
from swarmlab.laboratory.traces.trace import SkippedRows, join_names


class ControllerTable:
    """The controllers of a source, by their namespaces, kinds and names."""

    def __init__(self, controllers: Iterable[PodController]) -> None:
        self._controllers = {controller.key: controller for controller in controllers}
        #: Whether the source lists any Deployment.
        self.has_deployments = any(kind == "Deployment" for _, kind, _ in self._controllers)

    def find_owner(self, pod: Pod) -> PodController | None:
        """Return the Deployment of a pod, or else its own controller; None if the source has neither."""
        namespace, owner = pod.metadata.namespace, pod.owner
        suffix = f"-{pod.metadata.labels.get(TEMPLATE_HASH, '')}"
        deployment = self._controllers.get((namespace, "Deployment", owner.name.removesuffix(suffix)))
        if deployment is not None and owner.kind == "ReplicaSet" and owner.name.endswith(suffix):
            return deployment
        return self._controllers.get((namespace, owner.kind, owner.name))

    def list_without_pods(self, pods: Sequence[Pod]) -> list[PodController]:
        """Return those whose pods are not among `pods`, and that belong to no other one, by the names of services."""
        has_live_pods = any(pod.metadata.uid for pod in pods)
        with_pods = {owner.key for owner in map(self.find_owner, pods) if owner is not None}
        found = []
        for key, controller in self._controllers.items():
            metadata = controller.metadata
            is_owned = any((key[0], one.kind, one.name) in self._controllers for one in metadata.owner_references)
            if not (is_owned or key in with_pods or (has_live_pods and metadata.uid)):
                found.append(controller)
        return sorted(found, key=lambda one: (to_service_name(one.metadata.namespace, one.metadata.name), one.key))


def list_declared_pods(
    controllers: Sequence[PodController], objects: KubernetesObjects, file: str, report: SkippedRows
) -> list[Pod]:
    """Return the pods of these controllers; of a DaemonSet, that of one node.

    Raises:
        InvalidSpec: They are too many.
    """
    counts = _count_pods(controllers, objects, report)
    if sum(counts) > MAX_TASKS:
        raise api.InvalidSpec(f"{file}: its controllers have {sum(counts):,} pods, wanted: at most {MAX_TASKS:,}")
    ranges: dict[str, list[LimitRange]] = {}
    for limit_range in sorted(objects.limit_ranges, key=lambda one: one.metadata.name):
        ranges.setdefault(limit_range.metadata.namespace, []).append(limit_range)
    priorities = SYSTEM_PRIORITIES | {one.metadata.name: one.value for one in objects.priority_classes}
    if defaults := [one.value for one in objects.priority_classes if one.global_default]:
        priorities[""] = min(defaults)
    pods: list[Pod] = []
    #: {what holds for some controllers: their names}
    remarks: dict[str, list[str]] = {}
    for controller, count in zip(controllers, counts, strict=True):
        own_ranges = ranges.get(controller.metadata.namespace, ())
        pods += create_pods(controller, count, find_default_requests(own_ranges), priorities)
        for remark in _list_remarks(controller, own_ranges, priorities) if count else ["controllers without pods"]:
            remarks.setdefault(remark, []).append(controller.metadata.name)
    for remark, names in remarks.items():
        report.note(f"{remark}: {join_names(names)}")
    return pods


def _list_remarks(controller: PodController, ranges: Sequence[LimitRange], classes: Container[str]) -> Iterator[str]:
    """Yield what the pods of a controller may have in a cluster, and lack here."""
    spec = controller.spec.template.spec
    if controller.kind == "Job":
        yield "Jobs whose pods stay to the end, since their running time is unknown"
    if any(item.min or item.max for limit_range in ranges for item in limit_range.spec.limits):
        yield "pods that are not checked against the bounds of their LimitRange"
    if spec.runtime_class_name:
        yield "pods without the overhead and the selector of their RuntimeClass"
    if spec.priority_class_name and spec.priority_class_name not in classes:
        yield "pods with priority 0, since their PriorityClass is missing"


def _count_pods(controllers: Sequence[PodController], objects: KubernetesObjects, report: SkippedRows) -> list[int]:
    autoscalers = {autoscaler.target: autoscaler for autoscaler in objects.autoscalers}
    counts, scaled = [], []
    for controller in controllers:
        count = controller.pod_count
        if autoscaler := autoscalers.get(controller.key):
            count = autoscaler.limit(count)
            scaled.append(f"{controller.metadata.name} ({count:,} of at most {autoscaler.spec.max_replicas:,})")
        counts.append(count)
    if scaled:
        report.note(f"replicas that stay the same, although an autoscaler may add some: {join_names(scaled)}")
    return counts
