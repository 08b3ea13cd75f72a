"""Kubernetes objects: the fields of nodes and pods that decide about placement.

Source: `k8s.io/api/core/v1` of Kubernetes 1.34.
"""

import re
from collections.abc import Mapping
from fractions import Fraction
from functools import lru_cache
from typing import Any

from msgspec import field

from swarmlab import api

type Quantity = str | int | float
type Labels = Mapping[str, str]

_QUANTITY = re.compile(r"\+?([0-9]*)\.?([0-9]*)(?:([KMGTPE])i|([numkMGTPE]?)|[eE]([+-]?[0-9]{1,20}))")
#: {suffix: power of ten}
_DECIMAL = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
#: Digits of a quantity that count, and the largest power of ten that they are multiplied or divided by.
_MAX_DIGITS, _MAX_EXPONENT = 40, 100


class KubernetesValue(api.Value, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """Base class of the objects. Unknown fields are ignored."""


class Expression(KubernetesValue, frozen=True, kw_only=True):
    """Condition on a label or a field."""

    key: str
    operator: str
    values: tuple[str, ...] = ()

    def accepts(self, labels: Labels) -> bool:
        """Return whether the labels meet the condition."""
        value = labels.get(self.key)
        match self.operator:
            case "In":
                return value in self.values
            case "NotIn":
                return value not in self.values
            case "Exists":
                return value is not None
            case "DoesNotExist":
                return value is None
            case "Gt" | "Lt" if (
                value is not None and self.values and _is_integer(value) and _is_integer(self.values[0])
            ):
                return int(value) > int(self.values[0]) if self.operator == "Gt" else int(value) < int(self.values[0])
        return False


def _is_integer(text: str) -> bool:
    """Return whether the text is a number of 64 bits."""
    return re.fullmatch(r"[-+]?[0-9]{1,63}", text) is not None and -(2**63) <= int(text) < 2**63


class NodeSelectorTerm(KubernetesValue, frozen=True, kw_only=True):
    """Conditions on a node that must all hold."""

    match_expressions: tuple[Expression, ...] = ()
    match_fields: tuple[Expression, ...] = ()


class NodeSelector(KubernetesValue, frozen=True, kw_only=True):
    """Terms of which one must hold."""

    node_selector_terms: tuple[NodeSelectorTerm, ...] = ()


class PreferredNodes(KubernetesValue, frozen=True, kw_only=True):
    """Weighted preference for nodes."""

    weight: int
    preference: NodeSelectorTerm


class NodeAffinity(KubernetesValue, frozen=True, kw_only=True):
    """Required and preferred nodes."""

    required_during_scheduling_ignored_during_execution: NodeSelector = NodeSelector()
    preferred_during_scheduling_ignored_during_execution: tuple[PreferredNodes, ...] = ()


class LabelSelector(KubernetesValue, frozen=True, kw_only=True):
    """Conditions on the labels of a pod or namespace."""

    match_labels: Labels = field(default_factory=dict)
    match_expressions: tuple[Expression, ...] = ()

    def accepts(self, labels: Labels) -> bool:
        """Return whether the labels meet all conditions."""
        equal = all(labels.get(key) == value for key, value in self.match_labels.items())
        return equal and all(expression.accepts(labels) for expression in self.match_expressions)


class PodAffinityTerm(KubernetesValue, frozen=True, kw_only=True):
    """Pods to be near to, or apart from."""

    topology_key: str = ""
    label_selector: LabelSelector | None = None
    namespaces: tuple[str, ...] = ()
    namespace_selector: LabelSelector | None = None
    #: Labels whose values the selected pods share with the pod, and labels in whose values they differ.
    match_label_keys: tuple[str, ...] = ()
    mismatch_label_keys: tuple[str, ...] = ()


class WeightedPodAffinityTerm(KubernetesValue, frozen=True, kw_only=True):
    """Weighted preference for nodes near pods."""

    weight: int
    pod_affinity_term: PodAffinityTerm


class PodAffinity(KubernetesValue, frozen=True, kw_only=True):
    """Required and preferred neighbours."""

    required_during_scheduling_ignored_during_execution: tuple[PodAffinityTerm, ...] = ()
    preferred_during_scheduling_ignored_during_execution: tuple[WeightedPodAffinityTerm, ...] = ()


class Affinity(KubernetesValue, frozen=True, kw_only=True):
    """All affinity terms of a pod."""

    node_affinity: NodeAffinity = NodeAffinity()
    pod_affinity: PodAffinity = PodAffinity()
    pod_anti_affinity: PodAffinity = PodAffinity()


class Taint(KubernetesValue, frozen=True, kw_only=True):
    """Property of a node that keeps pods away."""

    key: str
    value: str = ""
    effect: str

    @property
    def is_hard(self) -> bool:
        """Whether pods that do not tolerate the taint cannot run there."""
        return self.effect != "PreferNoSchedule"


class Toleration(KubernetesValue, frozen=True, kw_only=True):
    """Taints that a pod accepts."""

    key: str = ""
    operator: str = "Equal"
    value: str = ""
    effect: str = ""
    #: Time until a taint with the effect NoExecute evicts the pod; None: never.
    toleration_seconds: int | None = None

    def accepts(self, taint: Taint) -> bool:
        """Return whether the pod accepts the taint."""
        if self.effect not in ("", taint.effect) or (self.key or taint.key) != taint.key:
            return False
        return self.operator == "Exists" or (self.operator in ("", "Equal") and self.value == taint.value)


class SpreadRule(KubernetesValue, frozen=True, kw_only=True):
    """Spread constraint of a pod."""

    topology_key: str
    max_skew: int = 1
    when_unsatisfiable: str = "DoNotSchedule"
    label_selector: LabelSelector | None = None
    match_label_keys: tuple[str, ...] = ()
    min_domains: int = 1
    #: Whether nodes count that the pod's selectors, or their taints, exclude: "Honor" if they do not, or "Ignore".
    node_affinity_policy: str = "Honor"
    node_taints_policy: str = "Ignore"


class Requirements(KubernetesValue, frozen=True, kw_only=True):
    """Requested resources."""

    requests: Mapping[str, Quantity] = field(default_factory=dict)
    limits: Mapping[str, Quantity] = field(default_factory=dict)


class ContainerPort(KubernetesValue, frozen=True, kw_only=True):
    """Port of a container, which may also be open on its node."""

    container_port: int = 0
    host_port: int = 0
    host_ip: str = field(default="", name="hostIP")
    protocol: str = "TCP"


class VolumeMount(KubernetesValue, frozen=True, kw_only=True):
    """A volume of the pod in a container."""

    name: str = ""
    mount_path: str = ""
    sub_path_expr: str = ""
    read_only: bool = False


class Container(KubernetesValue, frozen=True, kw_only=True):
    """Container or init container. A sidecar is an init container that restarts always."""

    name: str = ""
    image: str = ""
    resources: Requirements = Requirements()
    restart_policy: str = ""
    ports: tuple[ContainerPort, ...] = ()
    volume_mounts: tuple[VolumeMount, ...] = ()


class PodSpec(KubernetesValue, frozen=True, kw_only=True):
    """Fields of a pod that decide about its node."""

    containers: tuple[Container, ...] = ()
    init_containers: tuple[Container, ...] = ()
    overhead: Mapping[str, Quantity] = field(default_factory=dict)
    resources: Requirements = Requirements()
    node_selector: Labels = field(default_factory=dict)
    affinity: Affinity = Affinity()
    tolerations: tuple[Toleration, ...] = ()
    topology_spread_constraints: tuple[SpreadRule, ...] = ()
    scheduling_gates: tuple[Mapping[str, str], ...] = ()
    #: Devices of dynamic resource allocation.
    resource_claims: tuple[Mapping[str, Any], ...] = ()
    volumes: tuple[Mapping[str, Any], ...] = ()
    node_name: str = ""
    host_network: bool = False
    scheduler_name: str = "default-scheduler"
    priority: int = 0
    termination_grace_period_seconds: int = 30

    @property
    def all_containers(self) -> tuple[Container, ...]:
        """The init containers, then the containers."""
        return (*self.init_containers, *self.containers)


class OwnerReference(KubernetesValue, frozen=True, kw_only=True):
    """Object that an object belongs to."""

    kind: str = ""
    name: str = ""
    uid: str = ""
    controller: bool = False


class ObjectMeta(KubernetesValue, frozen=True, kw_only=True):
    """Name and origin of an object."""

    name: str
    namespace: str = "default"
    uid: str = ""
    resource_version: str = ""
    generation: int = 0
    labels: Labels = field(default_factory=dict)
    annotations: Mapping[str, Any] = field(default_factory=dict)
    #: Text, or a time if the file is in YAML.
    creation_timestamp: Any = None
    deletion_timestamp: Any = None
    owner_references: tuple[OwnerReference, ...] = ()


class PodCondition(KubernetesValue, frozen=True, kw_only=True):
    """A fact about a pod, such as Ready or PodScheduled."""

    type: str = ""
    #: "True", "False" or "Unknown".
    status: str = ""
    reason: str = ""
    message: str = ""
    #: Text, or a time if the file is in YAML.
    last_transition_time: Any = None


class ContainerResources(KubernetesValue, frozen=True, kw_only=True):
    """Status of a container. Its resources differ from its requests while it is resized in place."""

    name: str = ""
    resources: Requirements | None = None
    allocated_resources: Mapping[str, Quantity] | None = None
    restart_count: int = 0


class PodStatus(KubernetesValue, frozen=True, kw_only=True):
    """State of a pod."""

    phase: str = ""
    nominated_node_name: str = ""
    #: Text, or a time if the file is in YAML.
    start_time: Any = None
    conditions: tuple[PodCondition, ...] = ()
    container_statuses: tuple[ContainerResources, ...] = ()
    init_container_statuses: tuple[ContainerResources, ...] = ()


class Pod(KubernetesValue, frozen=True, kw_only=True):
    """A pod."""

    metadata: ObjectMeta
    spec: PodSpec = PodSpec()
    status: PodStatus = PodStatus()

    @property
    def is_ready(self) -> bool:
        """Whether the condition Ready is true."""
        return any(each.type == "Ready" and each.status == "True" for each in self.status.conditions)

    @property
    def owner(self) -> OwnerReference:
        """Controller of the pod; without a name if there is none."""
        return next((owner for owner in self.metadata.owner_references if owner.controller), OwnerReference())


class KubernetesNodeSpec(KubernetesValue, frozen=True, kw_only=True):
    """Who may use a node."""

    taints: tuple[Taint, ...] = ()
    unschedulable: bool = False


class ContainerImage(KubernetesValue, frozen=True, kw_only=True):
    """Image on a node."""

    names: tuple[str, ...] = ()
    size_bytes: int = 0


class NodeCondition(KubernetesValue, frozen=True, kw_only=True):
    """A fact about a node, such as Ready. It has no times, so that a heartbeat leaves it equal."""

    type: str = ""
    status: str = ""


class NodeSystemInfo(KubernetesValue, frozen=True, kw_only=True):
    """Software of a node."""

    kubelet_version: str = ""
    operating_system: str = ""
    architecture: str = ""


class KubernetesNodeStatus(KubernetesValue, frozen=True, kw_only=True):
    """Resources and images of a node."""

    allocatable: Mapping[str, Quantity] = field(default_factory=dict)
    images: tuple[ContainerImage, ...] = ()
    conditions: tuple[NodeCondition, ...] = ()
    node_info: NodeSystemInfo = NodeSystemInfo()


class KubernetesNode(KubernetesValue, frozen=True, kw_only=True):
    """A node."""

    metadata: ObjectMeta
    spec: KubernetesNodeSpec = KubernetesNodeSpec()
    status: KubernetesNodeStatus = KubernetesNodeStatus()


@lru_cache(4096)
def parse_quantity(value: Quantity, what: str) -> Fraction:
    """Return an amount such as `250m`, `1500Mi`, `2Gi` or `1e3`.

    Raises:
        InvalidSpec: The amount is invalid or negative. The message begins with `what`.
    """
    match = _QUANTITY.fullmatch(str(value).strip())
    if match is None or not (match[1] or match[2]):
        raise api.InvalidSpec(f"{what} is {value!r:.60}, wanted: a quantity such as 250m, 2 or 1500Mi")
    # The API server stores numbers of any length. Those beyond the limits only need to stay huge, or tiny.
    digits = (match[1] + match[2]).lstrip("0")
    exponent = int(match[5]) if match[5] else _DECIMAL[match[4] or ""]
    exponent += len(digits[_MAX_DIGITS:]) - len(match[2])
    number = int(digits[:_MAX_DIGITS] or 0) * Fraction(10) ** max(-_MAX_EXPONENT, min(exponent, _MAX_EXPONENT))
    return number * Fraction(1024) ** ("KMGTPE".index(match[3]) + 1) if match[3] else number
