"""The objects of manifests that decide which pods exist, and the pods that a control plane creates for them.

Source: `k8s.io/api/apps/v1`, `batch/v1` and `autoscaling/v2`, the controllers of Kubernetes 1.34, and its admission
plugins LimitRanger and Priority.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated, Any
from zlib import crc32

from msgspec import Meta, field
from msgspec.structs import replace

from swarmlab.formats.kubernetes.objects import (
    Container,
    KubernetesValue,
    Labels,
    NodeSelector,
    ObjectMeta,
    OwnerReference,
    Pod,
    PodCondition,
    PodSpec,
    Quantity,
    Toleration,
)
from swarmlab.formats.kubernetes.pod_terms import by_names
from swarmlab.formats.kubernetes.staying_pods import GATE
from swarmlab.formats.kubernetes.workload_objects import may_stop_all

#: Kinds that create pods from a template.
CONTROLLERS = ("Deployment", "StatefulSet", "DaemonSet", "Job", "ReplicaSet", "ReplicationController")
#: Label with which the ReplicaSets of one Deployment differ.
TEMPLATE_HASH = "pod-template-hash"
#: {priority class that each cluster has: its value}
SYSTEM_PRIORITIES = {"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}
#: Taints of nodes that each pod of a DaemonSet tolerates, as (name, effect).
_DAEMON_TAINTS = (
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
)
_Count = Annotated[int, Meta(ge=0)]


class DeclaredMeta(KubernetesValue, frozen=True, kw_only=True):
    """Metadata of a template."""

    name: str = ""
    labels: Labels = field(default_factory=dict)
    annotations: Mapping[str, Any] = field(default_factory=dict)


class DeclaredPodSpec(PodSpec, frozen=True, kw_only=True):
    """The spec of a pod before its admission, which resolves the names of classes."""

    priority_class_name: str = ""
    runtime_class_name: str = ""


class DeclaredPod(KubernetesValue, frozen=True, kw_only=True):
    """A pod template."""

    metadata: DeclaredMeta = DeclaredMeta()
    spec: DeclaredPodSpec = DeclaredPodSpec()


class VolumeClaimSpec(KubernetesValue, frozen=True, kw_only=True):
    """How many nodes and pods may mount a persistent volume."""

    access_modes: tuple[str, ...] = ()


class VolumeClaim(KubernetesValue, frozen=True, kw_only=True):
    """A PersistentVolumeClaim."""

    metadata: ObjectMeta
    spec: VolumeClaimSpec = VolumeClaimSpec()


class DeclaredClaim(KubernetesValue, frozen=True, kw_only=True):
    """An entry of `volumeClaimTemplates`."""

    metadata: DeclaredMeta = DeclaredMeta()


class DeclaredRollout(KubernetesValue, frozen=True, kw_only=True):
    """How a Deployment replaces its pods."""

    type: str = "RollingUpdate"
    rolling_update: Mapping[str, int | str] = field(default_factory=dict)


class ControllerSpec(KubernetesValue, frozen=True, kw_only=True):
    """The fields of all `CONTROLLERS` that decide about their pods."""

    template: DeclaredPod = DeclaredPod()
    replicas: _Count = 1
    strategy: DeclaredRollout = DeclaredRollout()
    #: A new Deployment that is paused creates no ReplicaSet.
    paused: bool = False
    volume_claim_templates: tuple[DeclaredClaim, ...] = ()
    parallelism: _Count = 1
    completions: _Count | None = None
    suspend: bool = False


class ControllerStatus(KubernetesValue, frozen=True, kw_only=True):
    """State of a controller that was exported from a cluster."""

    conditions: tuple[PodCondition, ...] = ()


class PodController(KubernetesValue, frozen=True, kw_only=True):
    """An object of one of the `CONTROLLERS`, or a single pod of a manifest, with the kind "Pod"."""

    kind: str
    metadata: ObjectMeta
    spec: ControllerSpec = ControllerSpec()
    status: ControllerStatus = ControllerStatus()

    @property
    def key(self) -> tuple[str, str, str]:
        """Its namespace, kind and name."""
        return self.metadata.namespace, self.kind, self.metadata.name

    @property
    def surges(self) -> bool:
        """Whether the rollouts of a Deployment may have more pods than replicas."""
        strategy = self.spec.strategy
        return strategy.type != "Recreate" and strategy.rolling_update.get("maxSurge") not in (0, "0%")

    @property
    def stops_all_pods(self) -> bool:
        """Whether a rollout of a Deployment may stop all old pods before a new one is ready."""
        strategy = self.spec.strategy
        limit = str(strategy.rolling_update.get("maxUnavailable", "25%"))
        return strategy.type == "Recreate" or may_stop_all(self.spec.replicas, limit, surges=self.surges)

    @property
    def pod_count(self) -> int:
        """The number of pods that run at the same time; for a DaemonSet, on each of its nodes."""
        spec = self.spec
        if self.kind == "DaemonSet":
            return 1
        if self.kind != "Job":
            return 0 if spec.paused and not self.metadata.uid else spec.replicas
        has_ended = any(one.type in ("Complete", "Failed") and one.status == "True" for one in self.status.conditions)
        if spec.suspend or has_ended:
            return 0
        return spec.parallelism if spec.completions is None else min(spec.parallelism, spec.completions)


class AutoscalerSpec(KubernetesValue, frozen=True, kw_only=True):
    """The target and the limits of a HorizontalPodAutoscaler."""

    scale_target_ref: OwnerReference
    min_replicas: _Count = 1
    max_replicas: _Count


class PodAutoscaler(KubernetesValue, frozen=True, kw_only=True):
    """A HorizontalPodAutoscaler."""

    metadata: ObjectMeta
    spec: AutoscalerSpec

    @property
    def target(self) -> tuple[str, str, str]:
        """The `PodController.key` of what it scales."""
        return self.metadata.namespace, self.spec.scale_target_ref.kind, self.spec.scale_target_ref.name

    def limit(self, replicas: int) -> int:
        """Return the replicas that it sets without any metric. It leaves a target without replicas alone."""
        return replicas and min(max(replicas, self.spec.min_replicas), self.spec.max_replicas)


class LimitRangeItem(KubernetesValue, frozen=True, kw_only=True):
    """Bounds and defaults for one type of object."""

    type: str = ""
    min: Mapping[str, Quantity] = field(default_factory=dict)
    max: Mapping[str, Quantity] = field(default_factory=dict)
    default: Mapping[str, Quantity] = field(default_factory=dict)
    default_request: Mapping[str, Quantity] = field(default_factory=dict)


class LimitRangeSpec(KubernetesValue, frozen=True, kw_only=True):
    """The entries of a LimitRange."""

    limits: tuple[LimitRangeItem, ...] = ()


class LimitRange(KubernetesValue, frozen=True, kw_only=True):
    """Defaults for the containers of a namespace."""

    metadata: ObjectMeta
    spec: LimitRangeSpec = LimitRangeSpec()


class PriorityClass(KubernetesValue, frozen=True, kw_only=True):
    """A priority that pods can name."""

    metadata: ObjectMeta
    value: int = 0
    global_default: bool = False


def find_default_requests(ranges: Iterable[LimitRange]) -> dict[str, Quantity]:
    """Return the requests of a container that names neither a request nor a limit. The first range counts."""
    requests: dict[str, Quantity] = {}
    for limit_range in ranges:
        for item in limit_range.spec.limits:
            if item.type == "Container":
                requests = {**item.min, **item.max, **item.default, **item.default_request, **requests}
    return requests


def create_pods(
    controller: PodController, count: int, requests: Mapping[str, Quantity], priorities: Mapping[str, int]
) -> Sequence[Pod]:
    """Return so many pods of a controller, as the API server would store them.

    Args:
        controller: The controller.
        count: The number of pods.
        requests: The result of `find_default_requests` for its namespace.
        priorities: {priority class, or "" for the default one: its value}
    """
    template, name = controller.spec.template, controller.metadata.name
    labels, owner = dict(template.metadata.labels), OwnerReference(kind=controller.kind, name=name, controller=True)
    if controller.kind == "Deployment":
        labels[TEMPLATE_HASH] = f"{crc32(name.encode()):08x}"
        owner = replace(owner, kind="ReplicaSet", name=f"{name}-{labels[TEMPLATE_HASH]}")
    elif controller.kind == "Job":
        labels |= {"job-name": name, "batch.kubernetes.io/job-name": name}
    metadata = ObjectMeta(
        name=name,
        namespace=controller.metadata.namespace,
        labels=labels,
        annotations=template.metadata.annotations,
        owner_references=() if controller.kind == "Pod" else (owner,),
    )
    pod = Pod(metadata=metadata, spec=_to_admitted_spec(controller, requests, priorities))
    if controller.kind == "StatefulSet":
        return [_with_ordinal(pod, ordinal) for ordinal in range(count)]
    return [pod] * count


def _with_ordinal(pod: Pod, ordinal: int) -> Pod:
    name = f"{pod.metadata.name}-{ordinal}"
    own = {"statefulset.kubernetes.io/pod-name": name, "apps.kubernetes.io/pod-index": str(ordinal)}
    return replace(pod, metadata=replace(pod.metadata, name=name, labels={**pod.metadata.labels, **own}))


def _to_admitted_spec(
    controller: PodController, requests: Mapping[str, Quantity], priorities: Mapping[str, int]
) -> PodSpec:
    spec = controller.spec.template.spec
    claims = [claim.metadata.name for claim in controller.spec.volume_claim_templates]
    volumes = [volume for volume in spec.volumes if volume.get("name") not in claims]
    volumes += [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in claims]
    spec = replace(
        spec,
        containers=tuple(_with_requests(container, requests) for container in spec.containers),
        init_containers=tuple(_with_requests(container, requests) for container in spec.init_containers),
        # A volume without a source is an emptyDir.
        volumes=tuple(volume if len(volume) > 1 else {**volume, "emptyDir": {}} for volume in volumes),
        priority=priorities.get(spec.priority_class_name, spec.priority),
        # swarmlab opens its own gate when it has chosen a node.
        scheduling_gates=tuple(gate for gate in spec.scheduling_gates if gate.get("name") != GATE),
    )
    if controller.kind == "DaemonSet":
        taints = [*_DAEMON_TAINTS, *([("network-unavailable", "NoSchedule")] if spec.host_network else [])]
        more = (Toleration(key=f"node.kubernetes.io/{key}", operator="Exists", effect=effect) for key, effect in taints)
        spec = replace(spec, tolerations=(*spec.tolerations, *more))
    return _pinned(spec) if spec.node_name else spec


def _with_requests(container: Container, defaults: Mapping[str, Quantity]) -> Container:
    own = container.resources
    missing = {name: amount for name, amount in defaults.items() if name not in own.limits}
    return replace(container, resources=replace(own, requests={**missing, **own.requests}))


def _pinned(spec: PodSpec) -> PodSpec:
    """Return the spec with an affinity in place of its `nodeName`. No scheduler checks the taints for such a pod."""
    required = NodeSelector(node_selector_terms=(by_names("In", (spec.node_name,)),))
    nodes = replace(spec.affinity.node_affinity, required_during_scheduling_ignored_during_execution=required)
    tolerations = (*spec.tolerations, Toleration(operator="Exists", effect="NoSchedule"))
    return replace(spec, node_name="", affinity=replace(spec.affinity, node_affinity=nodes), tolerations=tolerations)
