"""The rules of Kubernetes in the form that the store holds: one label of a service, and one of a node, in JSON.

The rules of a pod follow from that pod alone. The scheduler's filters resolve its selectors against nodes and services.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import NamedTuple

import msgspec
from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.label_keys import KUBERNETES_ZONE
from swarmlab.formats.kubernetes.objects import (
    Expression,
    KubernetesValue,
    Labels,
    NodeSelectorTerm,
    PreferredNodes,
    Taint,
    Toleration,
)

#: Label of a service that holds its `PodRules`, and label of a node that holds its `NodeTraits`.
POD_LABEL, NODE_LABEL = "swarmlab.kube.pod", "swarmlab.kube.node"
#: With these, Karpenter and the cluster autoscaler mark the nodes that they remove.
_REMOVAL_TAINTS = {"karpenter.sh/disrupted", "karpenter.sh/disruption"}
_REMOVAL_TAINTS |= {"ToBeDeletedByClusterAutoscaler", "DeletionCandidateOfClusterAutoscaler"}
HOSTNAME, ZONE = "kubernetes.io/hostname", KUBERNETES_ZONE
#: Label that each namespace has, with its name.
NAMESPACE_NAME = "kubernetes.io/metadata.name"
#: Taint that a pod must tolerate to go to a cordoned node.
CORDONED = Taint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
#: Address of a host port that is open on all addresses.
ANY_ADDRESS = "0.0.0.0"  # noqa: S104
#: Labels that differ between the pods of one controller, or that a pod gets with its node.
REPLICA_LABELS = (
    "apps.kubernetes.io/pod-index",
    "batch.kubernetes.io/job-completion-index",
    "statefulset.kubernetes.io/pod-name",
    "topology.kubernetes.io/region",
    ZONE,
)

#: Most values of one condition in a text.
MAX_SHOWN_VALUES = 5


class NodeTraits(KubernetesValue, frozen=True, kw_only=True):
    """What the rules read of a node."""

    name: str = ""
    labels: Labels = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    is_cordoned: bool = False
    #: Of its kubelet; empty if unknown.
    version: str = ""
    is_deleted: bool = False

    @property
    def is_leaving(self) -> bool:
        """Whether the node is being taken out of service."""
        return self.is_cordoned or self.is_deleted or bool(self.removal_taint)

    @property
    def removal_taint(self) -> str:
        """Key of the taint with which an autoscaler has marked the node for removal; empty if it has none."""
        return next((taint.key for taint in self.taints if taint.key in _REMOVAL_TAINTS), "")


class NodeRules(KubernetesValue, frozen=True, kw_only=True):
    """Conditions of a pod that depend on the node alone."""

    #: The node selector: all must hold.
    selector: tuple[Expression, ...] = ()
    #: The required node affinity: one must hold, if there are any.
    terms: tuple[NodeSelectorTerm, ...] = ()
    tolerations: tuple[Toleration, ...] = ()

    def tolerates(self, taint: Taint) -> bool:
        """Return whether the pod accepts the taint."""
        return any(toleration.accepts(taint) for toleration in self.tolerations)


class PodSelector(KubernetesValue, frozen=True, kw_only=True):
    """A set of pods. The default is the empty set."""

    #: Conditions on the labels of a pod; all must hold.
    labels: tuple[Expression, ...] = ()
    #: A pod is in one of these namespaces, or in one whose labels meet `namespace_labels`.
    namespaces: tuple[str, ...] = ()
    namespace_labels: tuple[Expression, ...] | None = None
    #: Only pods of this controller; empty: of any.
    controller: str = ""
    #: Whether a condition holds if it is about a label that the rules of a pod leave out. Anti-affinity sets it, so
    #: that a doubt refuses a node.
    selects_unknown: bool = False

    def selects(self, pod: PodRules) -> bool:
        """Return whether the pods with these rules are in the set."""
        if self.controller and self.controller != pod.controller:
            return False
        return self._has_namespace(pod) and all(
            self.selects_unknown if each.key in pod.unknown_labels else each.accepts(pod.labels) for each in self.labels
        )

    def widened(self) -> PodSelector:
        """Return the set that kube-scheduler 1.34 takes for a term of the pod that it places.

        If a namespace without labels would meet the conditions, such as those with NotIn, every namespace does.
        """
        if self.namespace_labels and all(each.accepts({}) for each in self.namespace_labels):
            return replace(self, namespace_labels=())
        return self

    def _has_namespace(self, pod: PodRules) -> bool:
        if pod.namespace in self.namespaces:
            return True
        labels = {**(pod.namespace_labels or {}), NAMESPACE_NAME: pod.namespace}
        return self.namespace_labels is not None and all(
            each.accepts(labels) if each.key in labels or pod.namespace_labels is not None else self.selects_unknown
            for each in self.namespace_labels
        )


class PodTerm(KubernetesValue, frozen=True, kw_only=True):
    """Pods to be near to, or apart from: in the same topology domain."""

    pods: PodSelector = PodSelector()
    #: Label of nodes whose values are the domains.
    key: str = HOSTNAME
    #: Of a preferred term; negative for anti-affinity.
    weight: int = 0


class SpreadTerm(KubernetesValue, frozen=True, kw_only=True):
    """A topology spread constraint."""

    pods: PodSelector = PodSelector()
    key: str = HOSTNAME
    max_skew: int = 1
    #: With fewer domains, the emptiest one counts as having no pod.
    min_domains: int = 1
    #: Whether only nodes count that the pod's selectors allow, and only those whose taints it tolerates.
    honors_selectors: bool = True
    honors_taints: bool = False


class HostPort(NamedTuple):
    """A port that a pod opens on its node."""

    protocol: str
    port: int
    address: str = ANY_ADDRESS

    def overlaps(self, other: HostPort) -> bool:
        """Return whether one node cannot have both."""
        return self[:2] == other[:2] and (self.address == other.address or ANY_ADDRESS in (self.address, other.address))


class PodRules(KubernetesValue, frozen=True, kw_only=True):
    """All that kube-scheduler reads of a pod, beside its resources and images."""

    namespace: str = "default"
    labels: Labels = field(default_factory=dict)
    #: Those of `REPLICA_LABELS` that the pod has, and that `labels` leaves out.
    unknown_labels: tuple[str, ...] = ()
    #: None: unknown.
    namespace_labels: Labels | None = None
    #: KIND/NAME of a controller whose pods Kubernetes spreads by default; else empty.
    controller: str = ""
    nodes: NodeRules = NodeRules()
    ports: tuple[HostPort, ...] = ()
    affinity: tuple[PodTerm, ...] = ()
    anti_affinity: tuple[PodTerm, ...] = ()
    hard_spread: tuple[SpreadTerm, ...] = ()
    preferred_nodes: tuple[PreferredNodes, ...] = ()
    preferred_pods: tuple[PodTerm, ...] = ()
    soft_spread: tuple[SpreadTerm, ...] = ()
    #: Result of `resources.placed_requests`.
    placed_requests: tuple[int, int] | None = None
    #: What only kube-scheduler can judge, in words.
    unmodelled: tuple[str, ...] = ()

    @property
    def is_about_pods(self) -> bool:
        """Whether it has required pod affinity, anti-affinity or hard spread."""
        return bool(self.affinity or self.anti_affinity or self.hard_spread)

    def widened(self) -> PodRules:
        """Return the rules with `PodSelector.widened` in each term."""
        affinity, anti_affinity, preferred = (
            tuple(replace(term, pods=term.pods.widened()) for term in terms)
            for terms in (self.affinity, self.anti_affinity, self.preferred_pods)
        )
        return replace(self, affinity=affinity, anti_affinity=anti_affinity, preferred_pods=preferred)

    @property
    def terms(self) -> tuple[PodTerm | SpreadTerm, ...]:
        """All its terms about pods."""
        return (*self.affinity, *self.anti_affinity, *self.preferred_pods, *self.hard_spread, *self.soft_spread)


def to_label(value: NodeTraits | NodeRules | PodRules) -> str:
    """Return the text that a label holds. Equal values give equal texts."""
    return msgspec.json.encode(value, order="deterministic").decode()


def pod_rules(labels: Labels) -> PodRules | None:
    """Return the rules in the labels of a service; None if it has none.

    Raises:
        InvalidSpec: The label is invalid.
    """
    text = labels.get(POD_LABEL)
    return None if text is None else _parse_pod_rules(text)


@lru_cache(16384)
def _parse_pod_rules(text: str) -> PodRules:
    return parse_label(text, PodRules, POD_LABEL)


def node_traits(node: api.Node) -> NodeTraits | None:
    """Return the labels, taints and cordon of a node; None if it is not from Kubernetes.

    Raises:
        InvalidSpec: The label is invalid.
    """
    text = node.spec.annotations.labels.get(NODE_LABEL)
    return None if text is None else _parse_node_traits(text)


@lru_cache(16384)
def _parse_node_traits(text: str) -> NodeTraits:
    return parse_label(text, NodeTraits, NODE_LABEL)


def parse_label[Value](text: str, kind: type[Value], label: str) -> Value:
    """Return the value that `to_label` wrote. Raises InvalidSpec."""
    try:
        return msgspec.json.decode(text, type=kind)
    except msgspec.DecodeError as error:
        raise api.InvalidSpec(
            f"label {label}: {error}; swarmlab writes it for objects of Kubernetes, so remove it from others"
        ) from error


def format_expressions(expressions: Iterable[Expression]) -> str:
    """Return the conditions as `kubectl --selector` takes them."""
    return ",".join(map(_format_expression, expressions))


def _format_expression(expression: Expression) -> str:
    more = len(expression.values) - MAX_SHOWN_VALUES
    key = expression.key
    values = ",".join(expression.values[:MAX_SHOWN_VALUES]) + (f" and {more} more" if more > 0 else "")
    match expression.operator:
        case "In" | "NotIn" if len(expression.values) == 1:
            return f"{key}{'=' if expression.operator == 'In' else '!='}{values}"
        case "Exists" | "DoesNotExist":
            return key if expression.operator == "Exists" else f"!{key}"
        case "Gt" | "Lt":
            return f"{key}{'>' if expression.operator == 'Gt' else '<'}{values}"
    return f"{key} {expression.operator.lower()} ({values})"
