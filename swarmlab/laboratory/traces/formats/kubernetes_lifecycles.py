"""Derives the `PodLifecycle` of pods from their tolerations, claims, controllers, Services and disruption budgets."""

from collections import Counter, defaultdict
from collections.abc import Sequence

import msgspec

from swarmlab.formats.kubernetes.controllers import TEMPLATE_HASH, PodController
from swarmlab.formats.kubernetes.objects import ObjectMeta, Pod, Taint
from swarmlab.formats.kubernetes.pod_mounts import to_mounts
from swarmlab.formats.kubernetes.protections import (
    find_budget_protection,
    find_misplaced_label,
    find_service_protection,
)
from swarmlab.formats.kubernetes.staying_pods import (
    GATE,
    SCHEDULER_NAME,
    find_eviction_ban,
    find_objection,
    find_veto,
    is_system_component,
    read_allowed,
)
from swarmlab.formats.kubernetes.workload_objects import DisruptionBudget, KubernetesService, TemplateMeta
from swarmlab.laboratory.traces.formats.kubernetes_files import KubernetesObjects
from swarmlab.laboratory.traces.formats.kubernetes_manifests import ControllerTable
from swarmlab.laboratory.traces.pod_lifecycle import DEFAULT_TOLERATION_SECONDS, PodLifecycle
from swarmlab.plugin.move_rules import NODE_ADDRESS

_UNREACHABLE = Taint(key="node.kubernetes.io/unreachable", effect="NoExecute")
#: That of the class system-cluster-critical. Users' classes are lower.
_SYSTEM_PRIORITY = 2_000_000_000
_ON_MANY_NODES = frozenset({"ReadWriteMany", "ReadOnlyMany"})


class LifecycleReader:
    """Reads the lifecycles of the `pods` of one source."""

    def __init__(self, objects: KubernetesObjects, controllers: ControllerTable, pods: Sequence[Pod]) -> None:
        self._controllers = controllers
        self._modes = {(one.metadata.namespace, one.metadata.name): one.spec.access_modes for one in objects.claims}
        self._users = Counter((pod.metadata.namespace, name) for pod in pods for name in self._list_claims(pod))
        #: By namespace.
        self._pods = defaultdict[str, list[Pod]](list)
        self._services = defaultdict[str, list[KubernetesService]](list)
        self._budgets = defaultdict[str, list[DisruptionBudget]](list)
        #: By NAMESPACE/NAME of their Deployment.
        self._replicas = defaultdict[str, list[Pod]](list)
        for pod in pods:
            self._replicas[_find_deployment(pod)].append(pod)
            self._pods[pod.metadata.namespace].append(pod)
        for service in objects.services:
            self._services[service.metadata.namespace].append(service)
        for budget in objects.budgets:
            self._budgets[budget.metadata.namespace].append(budget)

    def read(self, pod: Pod, *, is_running: bool) -> PodLifecycle:
        """Return the lifecycle of a replica. `is_running`: it is from a cluster, and not from a manifest."""
        namespace, claims = pod.metadata.namespace, self._list_claims(pod)
        owner = self._controllers.find_owner(pod)
        own = {claim.metadata.name for claim in owner.spec.volume_claim_templates} if owner else set()
        gates = [gate.get("name") for gate in owner.spec.template.spec.scheduling_gates] if owner else []
        is_outside = is_running and GATE not in gates and pod.spec.scheduler_name != SCHEDULER_NAME
        protection = self._find_protection(pod) if pod.owner.kind == "ReplicaSet" else ""
        opt_in = _find_deployment(pod) if is_outside and self._can_roll_out(pod, owner) else ""
        replicas = self._replicas[opt_in] if opt_in else []
        # The mover refuses a template with another gate.
        is_candidate = opt_in and not gates and _is_settled(replicas, owner) and not self._has_protected(replicas)
        return PodLifecycle(
            toleration_seconds=None if claims else _find_toleration_seconds(pod),
            is_stateful=pod.owner.kind == "StatefulSet",
            protection=protection,
            claims={
                name: modes[0]
                for name in claims
                if self._users[namespace, name] > 1
                and name not in own
                and (modes := self._modes.get((namespace, name)))
            },
            opt_in=opt_in,
            replicas=len(replicas),
            has_mounts=any(map(to_mounts, replicas)),
            stays_out=is_outside and not is_candidate,
        )

    def _can_roll_out(self, pod: Pod, owner: PodController | None) -> bool:
        """Return whether a rollout is up to the user, and keeps some pods running."""
        priority_class = owner.spec.template.spec.priority_class_name if owner else ""
        if is_system_component(pod.metadata.namespace, priority_class) or pod.spec.priority >= _SYSTEM_PRIORITY:
            return False
        if owner is None:
            # Beside Deployments, a ReplicaSet without one belongs to another controller.
            return not self._controllers.has_deployments
        # Some operators, such as OLM, do not mark their reference as that of a controller.
        is_managed = owner.metadata.owner_references or owner.metadata.deletion_timestamp
        return not (is_managed or owner.spec.paused or owner.stops_all_pods)

    def _has_protected(self, replicas: Sequence[Pod]) -> bool:
        """Return whether the mover protects any of them. A task kind shows only its first pod."""
        if any(find_objection(pod) or find_eviction_ban(pod) or find_veto(pod) for pod in replicas):
            return True
        distinct = {(frozenset(pod.metadata.labels.items()), read_allowed(pod)): pod for pod in replicas}
        return any(map(self._find_protection, distinct.values()))

    def _list_claims(self, pod: Pod) -> list[str]:
        """Return the claims that only one node can mount, and those that the source lacks."""
        sources = (volume.get("persistentVolumeClaim") for volume in pod.spec.volumes)
        names = dict.fromkeys(str(source.get("claimName")) for source in sources if isinstance(source, dict))
        return [
            name for name in names if _ON_MANY_NODES.isdisjoint(self._modes.get((pod.metadata.namespace, name), ()))
        ]

    def _find_protection(self, pod: Pod) -> str:
        namespace, labels = pod.metadata.namespace, pod.metadata.labels
        owner = self._controllers.find_owner(pod)
        services = [one for one in self._services[namespace] if one.spec.selector and one.selects(labels)]
        new_labels = (owner and owner.spec.template.metadata.labels) or labels
        return (
            find_service_protection(services, new_labels, can_leave_address=NODE_ADDRESS in read_allowed(pod))
            or find_budget_protection(self._budgets[namespace], labels)
            or self._find_shortage(pod)
            or (find_misplaced_label(_to_template(owner.metadata), _to_template(pod.metadata)) if owner else "")
        )

    def _find_shortage(self, pod: Pod) -> str:
        """Return the budget that needs more pods than exist. A live cluster has that in the budget's status."""
        pods = self._pods[pod.metadata.namespace]
        for budget in self._budgets[pod.metadata.namespace]:
            least = budget.spec.min_available if budget.selects(pod.metadata.labels) else None
            if isinstance(least, int) and least > sum(budget.selects(each.metadata.labels) for each in pods):
                return f"the disruption budget {budget.metadata.name} needs {least} ready pods, and has fewer"
        return ""


def _to_template(metadata: ObjectMeta) -> TemplateMeta:
    annotations = {key: str(value) for key, value in metadata.annotations.items()}
    return msgspec.convert({"labels": metadata.labels, "annotations": annotations}, TemplateMeta)


def _find_toleration_seconds(pod: Pod) -> int | None:
    """Return the time of the first toleration for an unreachable node, as the taint eviction controller does."""
    times = (each.toleration_seconds for each in pod.spec.tolerations if each.accepts(_UNREACHABLE))
    return next(times, DEFAULT_TOLERATION_SECONDS)


def _find_deployment(pod: Pod) -> str:
    """Return NAMESPACE/NAME of the pod's Deployment; empty if it has none."""
    suffix = f"-{pod.metadata.labels.get(TEMPLATE_HASH, '')}"
    if pod.owner.kind != "ReplicaSet" or not pod.owner.name.endswith(suffix):
        return ""
    return f"{pod.metadata.namespace}/{pod.owner.name.removesuffix(suffix)}"


def _is_settled(replicas: Sequence[Pod], owner: PodController | None) -> bool:
    """Return whether a Deployment has the wanted number of ready pods, and no rollout is under way."""
    if owner is not None and owner.spec.replicas != len(replicas):
        return False
    return len({pod.owner.name for pod in replicas}) == 1 and not any(map(_is_unready, replicas))


def _is_unready(pod: Pod) -> bool:
    return not pod.spec.node_name or any(one.type == "Ready" and one.status != "True" for one in pod.status.conditions)
