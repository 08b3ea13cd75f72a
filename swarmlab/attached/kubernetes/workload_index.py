"""Index of the ReplicaSets, Deployments, Services and disruption budgets of a live cluster."""

from collections.abc import Callable, Iterable, Iterator

from swarmlab import api
from swarmlab.attached.kubernetes.messages import KindUnreadable, ObjectsSeen
from swarmlab.attached.kubernetes.pod_index import OwnerKey
from swarmlab.formats.kubernetes import watchdog
from swarmlab.formats.kubernetes.decoding import ObjectDecoder, read_identity
from swarmlab.formats.kubernetes.objects import (
    Labels,
)
from swarmlab.formats.kubernetes.workload_objects import (
    Deployment,
    DisruptionBudget,
    KubernetesService,
    ReplicaSet,
    WorkloadObject,
)

REPLICA_SETS, DEPLOYMENTS = "/apis/apps/v1/replicasets", "/apis/apps/v1/deployments"
SERVICES, BUDGETS = "/api/v1/services", "/apis/policy/v1/poddisruptionbudgets"


class KindTable[Object: WorkloadObject]:
    """The objects of one kind. One that cannot be read counts as gone."""

    def __init__(self, kind: type[Object], plural: str) -> None:
        self._decoder = ObjectDecoder(kind)
        self._plural = plural
        self._objects: dict[OwnerKey, Object] = {}
        self._groups: dict[OwnerKey, dict[OwnerKey, Object]] = {}
        #: {key: (the object in words, why it cannot be read)}
        self.unreadable: dict[OwnerKey, tuple[str, str]] = {}
        #: Why the objects are not known; empty while they are.
        self.error = f"the {plural} have not been read yet"

    def __iter__(self) -> Iterator[Object]:
        return iter(self._objects.values())

    def get(self, key: OwnerKey) -> Object | None:
        """Return the object with this key; None if there is none."""
        return self._objects.get(key)

    def group(self, key: OwnerKey) -> Iterable[Object]:
        """Return the objects with this `WorkloadObject.group`."""
        return self._groups.get(key, {}).values()

    def apply(self, event: ObjectsSeen | KindUnreadable) -> list[Object]:
        """Take a change. Return the objects that differ, as they were and as they are."""
        if isinstance(event, KindUnreadable):
            self.error = f"nothing moves without the RBAC permissions to list and watch {self._plural}: {event.error}"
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

    def _read(self, raw: bytes) -> tuple[OwnerKey, Object | None]:
        try:
            decoded = self._decoder.decode(raw)
        except api.InvalidSpec as error:
            identity = read_identity(raw)
            key = identity.namespace or "default", identity.uid
            self.unreadable[key] = identity.describe(self._plural.removesuffix("s")), str(error)
            return key, None
        self.unreadable.pop(decoded.key, None)
        return decoded.key, decoded

    def _replace(self, key: OwnerKey, new: Object | None) -> Iterator[Object]:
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

    def read_watchdog(self) -> str:
        """Return `KubernetesStatus.watchdog`. Users may install it in any namespace."""
        if self.deployments.error or self.replica_sets.error:
            return ""
        found = [each for each in self.deployments if each.metadata.name == watchdog.WATCHDOG]
        if any(each.status.available_replicas for each in found):
            return watchdog.READY
        return watchdog.UNREADY if found else watchdog.MISSING

    def list_gated(self) -> list[str]:
        """Return NAMESPACE/NAME of the Deployments whose newest template has the gate, sorted."""
        names = set()
        for deployment in self.deployments:
            own = deployment.metadata
            for each in self.replica_sets.group(deployment.key):
                if each.spec.template.spec.has_gate and each.metadata.annotations.revision == own.annotations.revision:
                    names.add(f"{own.namespace}/{own.name}")
        return sorted(names)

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
