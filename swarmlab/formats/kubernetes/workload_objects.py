"""The objects around pods that moves depend on: ReplicaSets, Deployments, Services and disruption budgets.

Source: `k8s.io/api/apps/v1`, `core/v1` and `policy/v1`. Of a pod template, only a few fields are read: it may have
secrets.
"""

from collections.abc import Mapping

from msgspec import field
from msgspec.structs import fields

from swarmlab.formats.kubernetes.objects import (
    KubernetesValue,
    Labels,
    LabelSelector,
    OwnerReference,
    PodCondition,
    Requirements,
)
from swarmlab.formats.kubernetes.staying_pods import GATE

#: (namespace, uid). A pod may name any uid as its owner, but only one of its own namespace counts.
type OwnerKey = tuple[str, str]


class WorkloadAnnotations(KubernetesValue, frozen=True, kw_only=True):
    """The annotations of a Deployment or ReplicaSet that are read."""

    revision: str = field(default="", name="deployment.kubernetes.io/revision")
    policy: str | None = field(default=None, name="swarmlab.rebalance")
    stateful: str | None = field(default=None, name="swarmlab.stateful")
    allow: str | None = field(default=None, name="swarmlab.rebalance.allow")
    order: str | None = field(default=None, name="swarmlab.rebalance.order")
    shared: str | None = field(default=None, name="swarmlab.rebalance.shared")


_MOVE_FIELDS = [each for each in fields(WorkloadAnnotations) if each.encode_name.startswith("swarmlab.")]


class TemplateMeta(KubernetesValue, frozen=True, kw_only=True):
    """Labels and annotations."""

    labels: Labels = field(default_factory=dict)
    annotations: WorkloadAnnotations = WorkloadAnnotations()

    @property
    def move_labels(self) -> list[tuple[str, str]]:
        """(key, value) of those that are about moves."""
        return [
            (each.encode_name, value)
            for each in _MOVE_FIELDS
            for value in (self.labels.get(each.encode_name), getattr(self.annotations, each.name))
            if value is not None
        ]


class WorkloadMeta(TemplateMeta, frozen=True, kw_only=True):
    """Name and origin of an object."""

    name: str
    namespace: str = "default"
    uid: str = ""
    generation: int = 0
    deletion_timestamp: str | None = None
    owner_references: tuple[OwnerReference, ...] = ()


class WorkloadObject(KubernetesValue, frozen=True, kw_only=True):
    """Base class of the four kinds."""

    metadata: WorkloadMeta

    @property
    def key(self) -> OwnerKey:
        """Its namespace and uid."""
        return self.metadata.namespace, self.metadata.uid

    @property
    def owner(self) -> OwnerKey:
        """The key of its controller; the uid is empty if it has none."""
        return self.metadata.namespace, next((one.uid for one in self.metadata.owner_references if one.controller), "")

    @property
    def group(self) -> OwnerKey | None:
        """The key under which `KindTable.group` finds it; None: under none."""
        return self.metadata.namespace, ""


class TemplateContainer(KubernetesValue, frozen=True, kw_only=True):
    """A container of a pod template. Of a probe, no field is read."""

    name: str = ""
    resources: Requirements = Requirements()
    readiness_probe: KubernetesValue | None = None
    startup_probe: KubernetesValue | None = None


class TemplateSpec(KubernetesValue, frozen=True, kw_only=True):
    """The spec of a pod template."""

    containers: tuple[TemplateContainer, ...] = ()
    scheduling_gates: tuple[Mapping[str, str], ...] = ()
    priority_class_name: str = ""
    readiness_gates: tuple[KubernetesValue, ...] = ()

    @property
    def has_gate(self) -> bool:
        """Whether its pods are created with the gate of swarmlab."""
        return any(gate.get("name") == GATE for gate in self.scheduling_gates)

    @property
    def has_probe(self) -> bool:
        """Whether its pods need more than running containers to be ready."""
        probes = (probe for each in self.containers for probe in (each.readiness_probe, each.startup_probe))
        return bool(self.readiness_gates) or any(probe is not None for probe in probes)


class PodTemplate(KubernetesValue, frozen=True, kw_only=True):
    """The template of the pods of a ReplicaSet."""

    metadata: TemplateMeta = TemplateMeta()
    spec: TemplateSpec = TemplateSpec()


class ReplicaSetSpec(KubernetesValue, frozen=True, kw_only=True):
    """The wanted pods of a ReplicaSet."""

    replicas: int = 1
    min_ready_seconds: int = 0
    selector: LabelSelector = LabelSelector()
    template: PodTemplate = PodTemplate()


class ReplicaSetStatus(KubernetesValue, frozen=True, kw_only=True):
    """The state of a ReplicaSet."""

    conditions: tuple[PodCondition, ...] = ()


class ReplicaSet(WorkloadObject, frozen=True, kw_only=True):
    """A ReplicaSet. Its group is its controller."""

    spec: ReplicaSetSpec = ReplicaSetSpec()
    status: ReplicaSetStatus = ReplicaSetStatus()

    @property
    def group(self) -> OwnerKey | None:
        return self.owner if self.owner[1] else None

    @property
    def failure(self) -> str:
        """Why it cannot create or delete a pod, for example because of a quota; empty if it can."""
        failures = (each for each in self.status.conditions if (each.type, each.status) == ("ReplicaFailure", "True"))
        return next((each.message or each.reason for each in failures), "")


class RollingUpdate(KubernetesValue, frozen=True, kw_only=True):
    """The limits of a rollout."""

    max_surge: int | str = "25%"
    max_unavailable: int | str = "25%"


def may_stop_all(replicas: int, max_unavailable: str, *, surges: bool) -> bool:
    """Return whether a rolling update may stop all old pods before a new one is ready; True for an invalid limit."""
    number = max_unavailable.removesuffix("%")
    if not number.isdecimal():
        return True
    unavailable = int(number) * replicas // 100 if max_unavailable.endswith("%") else int(number)
    return max(unavailable, 0 if surges else 1) >= replicas


class RolloutStrategy(KubernetesValue, frozen=True, kw_only=True):
    """How a Deployment replaces its pods."""

    type: str = "RollingUpdate"
    rolling_update: RollingUpdate = RollingUpdate()


class DeploymentSpec(KubernetesValue, frozen=True, kw_only=True):
    """The wanted pods of a Deployment."""

    replicas: int = 1
    progress_deadline_seconds: int = 600
    selector: LabelSelector = LabelSelector()
    strategy: RolloutStrategy = RolloutStrategy()


class DeploymentStatus(KubernetesValue, frozen=True, kw_only=True):
    """The state of a Deployment."""

    observed_generation: int = 0
    available_replicas: int = 0


class Deployment(WorkloadObject, frozen=True, kw_only=True):
    """A Deployment."""

    spec: DeploymentSpec = DeploymentSpec()
    status: DeploymentStatus = DeploymentStatus()

    @property
    def surges(self) -> bool:
        """Whether its rollouts may have more pods than replicas."""
        strategy = self.spec.strategy
        return strategy.type != "Recreate" and strategy.rolling_update.max_surge not in (0, "0%")

    @property
    def stops_all_pods(self) -> bool:
        """Whether a rollout may stop all old pods before a new one is ready."""
        strategy = self.spec.strategy
        limit = str(strategy.rolling_update.max_unavailable)
        return strategy.type == "Recreate" or may_stop_all(self.spec.replicas, limit, surges=self.surges)

    @property
    def needs_all_replicas(self) -> bool:
        """Whether its condition Available is false as soon as its ReplicaSets lack one ready pod."""
        strategy, limit = self.spec.strategy, self.spec.strategy.rolling_update.max_unavailable
        if strategy.type == "Recreate" or isinstance(limit, int):
            return strategy.type == "Recreate" or limit == 0
        return limit[:-1].isdecimal() and int(limit[:-1]) * self.spec.replicas < 100


class KubernetesServiceSpec(KubernetesValue, frozen=True, kw_only=True):
    """The pods of a Service."""

    selector: Labels = field(default_factory=dict)
    type: str = "ClusterIP"
    external_ips: tuple[str, ...] = field(default=(), name="externalIPs")
    external_traffic_policy: str = "Cluster"
    internal_traffic_policy: str = "Cluster"

    @property
    def local_policy(self) -> str:
        """The field by which only the nodes of its pods answer; empty if all do, or a load balancer finds them."""
        if self.external_traffic_policy == "Local" and (self.type != "LoadBalancer" or self.external_ips):
            return "externalTrafficPolicy"
        return "internalTrafficPolicy" if self.internal_traffic_policy == "Local" else ""


class KubernetesService(WorkloadObject, frozen=True, kw_only=True):
    """A Service. Its group is one of the labels that it selects by."""

    spec: KubernetesServiceSpec = KubernetesServiceSpec()

    @property
    def group(self) -> OwnerKey | None:
        return (self.metadata.namespace, "=".join(min(self.spec.selector.items()))) if self.spec.selector else None

    def selects(self, labels: Labels) -> bool:
        """Return whether it sends requests to a pod with these labels."""
        return all(labels.get(key) == value for key, value in self.spec.selector.items())


class DisruptionBudgetSpec(KubernetesValue, frozen=True, kw_only=True):
    """The pods of a disruption budget, and its limit."""

    selector: LabelSelector | None = None
    min_available: int | str | None = None
    max_unavailable: int | str | None = None


class DisruptionBudgetStatus(KubernetesValue, frozen=True, kw_only=True):
    """The state of a disruption budget."""

    observed_generation: int = 0
    current_healthy: int = 0
    desired_healthy: int = 0
    disruptions_allowed: int = 0
    conditions: tuple[PodCondition, ...] = ()


class DisruptionBudget(WorkloadObject, frozen=True, kw_only=True):
    """A PodDisruptionBudget."""

    spec: DisruptionBudgetSpec = DisruptionBudgetSpec()
    status: DisruptionBudgetStatus = DisruptionBudgetStatus()

    def selects(self, labels: Labels) -> bool:
        """Return whether it protects a pod with these labels."""
        return self.spec.selector is not None and self.spec.selector.accepts(labels)
