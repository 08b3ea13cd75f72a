"""The objects around pods that moves depend on: ReplicaSets, Deployments, Services and disruption budgets.

Source: `k8s.io/api/apps/v1`, `core/v1` and `policy/v1`. Of a pod template, only a few fields are read: it may have
secrets.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Generic, TypeVar

from msgspec import field
from msgspec.structs import fields

from swarmlab import api
from swarmlab.attached.kubernetes.messages import GATE, KindUnreadable, ObjectsSeen
from swarmlab.attached.kubernetes.pod_index import OwnerKey
from swarmlab.formats.kubernetes.decoding import ObjectDecoder, read_identity
from swarmlab.formats.kubernetes.objects import (
    KubernetesValue,
    Labels,
    LabelSelector,
    OwnerReference,
    PodCondition,
    Requirements,
)

REPLICA_SETS, DEPLOYMENTS = "/apis/apps/v1/replicasets", "/apis/apps/v1/deployments"
SERVICES, BUDGETS = "/api/v1/services", "/apis/policy/v1/poddisruptionbudgets"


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


_Object = TypeVar("_Object", bound=WorkloadObject)


class KindTable(Generic[_Object]):
    """The objects of one kind. One that cannot be read counts as gone."""

    def __init__(self, kind: type[_Object], plural: str) -> None:
        self._decoder = ObjectDecoder(kind)
        self._plural = plural
        self._objects: dict[OwnerKey, _Object] = {}
        self._groups: dict[OwnerKey, dict[OwnerKey, _Object]] = {}
        #: {key: (the object in words, why it cannot be read)}
        self.unreadable: dict[OwnerKey, tuple[str, str]] = {}
        #: Why the objects are not known; empty while they are.
        self.error = f"the {plural} have not been read yet"

    def __iter__(self) -> Iterator[_Object]:
        return iter(self._objects.values())

    def get(self, key: OwnerKey) -> _Object | None:
        """Return the object with this key; None if there is none."""
        return self._objects.get(key)

    def group(self, key: OwnerKey) -> Iterable[_Object]:
        """Return the objects with this `WorkloadObject.group`."""
        return self._groups.get(key, {}).values()

    def apply(self, event: ObjectsSeen | KindUnreadable) -> list[_Object]:
        """Take a change. Return the objects that differ, as they were and as they are."""
        if isinstance(event, KindUnreadable):
            self.error = f"nothing moves without the rights to list and watch {self._plural}: {event.error}"
            return []
        if event.is_list:
            self.unreadable = {}
        changed = dict(map(self._read, event.changed))
        gone = [key for key, _ in map(self._read, event.gone)]
        for key in gone:
            self.unreadable.pop(key, None)
        if event.is_list:
            self.error, gone = "", [key for key in self._objects if key not in changed]
        return [each for key, new in (changed | dict.fromkeys(gone)).items() for each in self._replace(key, new)]

    def _read(self, raw: bytes) -> tuple[OwnerKey, _Object | None]:
        try:
            decoded = self._decoder.decode(raw)
        except api.InvalidSpec as error:
            identity = read_identity(raw)
            key = identity.namespace or "default", identity.uid
            self.unreadable[key] = identity.describe(self._plural.removesuffix("s")), str(error)
            return key, None
        self.unreadable.pop(decoded.key, None)
        return decoded.key, decoded

    def _replace(self, key: OwnerKey, new: _Object | None) -> Iterator[_Object]:
        old = self._objects.get(key)
        if old == new:
            return
        if old is not None:
            del self._objects[key]
            if (group := old.group) is not None:
                del self._groups[group][key]
                if not self._groups[group]:
                    del self._groups[group]
            yield old
        if new is not None:
            self._objects[key] = new
            if (group := new.group) is not None:
                self._groups.setdefault(group, {})[key] = new
            yield new


def find_selecting_groups(namespace: str, labels: Labels) -> list[OwnerKey]:
    """Return the `WorkloadObject.group` of all Services and budgets that may select a pod with these labels."""
    return [(namespace, key) for key in ("", *map("=".join, labels.items()))]


class WorkloadIndex:
    """The four kinds."""

    def __init__(self) -> None:
        self.replica_sets = KindTable(ReplicaSet, "replicasets")
        self.deployments = KindTable(Deployment, "deployments")
        self.services = KindTable(KubernetesService, "services")
        self.budgets = KindTable(DisruptionBudget, "poddisruptionbudgets")

    @property
    def error(self) -> str:
        """Why one of the kinds is not known; empty if all are."""
        return self.replica_sets.error or self.deployments.error or self.services.error or self.budgets.error

    @property
    def unreadable(self) -> dict[OwnerKey, tuple[str, str]]:
        """`KindTable.unreadable` of all kinds."""
        tables = self.replica_sets, self.deployments, self.services, self.budgets
        return {key: each for table in tables for key, each in table.unreadable.items()}

    def apply(self, event: ObjectsSeen | KindUnreadable) -> list[WorkloadObject]:
        """Take a change. Return the objects that differ, as they were and as they are."""
        tables: dict[str, Callable[[ObjectsSeen | KindUnreadable], Iterable[WorkloadObject]]] = {
            REPLICA_SETS: self.replica_sets.apply,
            DEPLOYMENTS: self.deployments.apply,
            SERVICES: self.services.apply,
            BUDGETS: self.budgets.apply,
        }
        return [*tables[event.path](event)] if event.path in tables else []

    def services_of(self, namespace: str, labels: Labels) -> list[KubernetesService]:
        """Return the Services that send requests to a pod with these labels, by name."""
        found = (each for key in find_selecting_groups(namespace, labels) for each in self.services.group(key))
        return sorted((each for each in found if each.selects(labels)), key=lambda each: each.metadata.name)

    def budgets_of(self, namespace: str, labels: Labels) -> list[DisruptionBudget]:
        """Return the budgets that protect a pod with these labels, by name."""
        selecting = (each for each in self.budgets.group((namespace, "")) if each.selects(labels))
        return sorted(selecting, key=lambda each: each.metadata.name)

    def is_rolling(self, deployment: Deployment, own: ReplicaSet) -> bool:
        """Return whether another ReplicaSet of the Deployment is the newest, or has replicas."""
        others = (each for each in self.replica_sets.group(deployment.key) if each.key != own.key)
        is_older = own.metadata.annotations.revision != deployment.metadata.annotations.revision
        return is_older or any(each.spec.replicas for each in others)
