"""Reads the rules of a pod from its spec, and names what they cannot express."""

from collections.abc import Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.objects import (
    Expression,
    Labels,
    LabelSelector,
    NodeSelectorTerm,
    Pod,
    PodAffinityTerm,
    PodSpec,
    SpreadRule,
    Toleration,
)
from swarmlab.formats.kubernetes.resources import placed_requests
from swarmlab.formats.kubernetes.rules import (
    ANY_ADDRESS,
    NAMESPACE_NAME,
    REPLICA_LABELS,
    HostPort,
    NodeRules,
    PodRules,
    PodSelector,
    PodTerm,
    SpreadTerm,
)

#: Controllers whose pods Kubernetes spreads by default.
SPREAD_BY_DEFAULT = ("ReplicaSet", "StatefulSet", "ReplicationController")
#: What `find_unmodelled` returns.
CLAIMS, PERSISTENT_VOLUMES = "claimed devices (resourceClaims)", "persistent volumes"
NAMESPACE_TERMS, REPLICA_TERMS = "terms about labels of namespaces", "terms about labels of single replicas"
DAEMON_NODE, OPERATORS = "nodes that a DaemonSet chose", "tolerations with other operators than Equal and Exists"

#: Keys of a volume that every node can mount.
_ANYWHERE = frozenset(
    {"name", "configMap", "downwardAPI", "emptyDir", "gitRepo", "hostPath", "image", "nfs", "projected", "secret"}
)
#: Fields of a pod's spec in Kubernetes 1.34.
SPEC_FIELDS = frozenset(
    """activeDeadlineSeconds affinity automountServiceAccountToken containers dnsConfig dnsPolicy enableServiceLinks
    ephemeralContainers hostAliases hostIPC hostNetwork hostPID hostUsers hostname hostnameOverride imagePullSecrets
    initContainers nodeName nodeSelector os overhead preemptionPolicy priority priorityClassName readinessGates
    resourceClaims resources restartPolicy runtimeClassName schedulerName schedulingGates securityContext serviceAccount
    serviceAccountName setHostnameAsFQDN shareProcessNamespace subdomain terminationGracePeriodSeconds tolerations
    topologySpreadConstraints volumes""".split()  # noqa: SIM905
)


class ClusterKnowledge(api.Value, frozen=True, kw_only=True):
    """What a caller knows about the whole cluster. It makes the rules of more pods exact."""

    #: {namespace: its labels}; None: unknown.
    namespaces: Mapping[str, Labels] | None = None
    #: Those of `REPLICA_LABELS` that tell workloads apart, because a term is about them.
    replica_labels: tuple[str, ...] = ()


NO_KNOWLEDGE = ClusterKnowledge()


def to_pod_rules(pod: Pod, known: ClusterKnowledge = NO_KNOWLEDGE) -> PodRules:
    """Return the rules of a pod."""
    metadata, spec, owner = pod.metadata, pod.spec, pod.owner
    near, apart = spec.affinity.pod_affinity, spec.affinity.pod_anti_affinity
    labels = shared_labels(pod, known)
    spread = spec.topology_spread_constraints
    return PodRules(
        namespace=metadata.namespace,
        labels=labels,
        unknown_labels=tuple(
            key for key in REPLICA_LABELS if key in metadata.labels and key not in labels and _is_fixed(key)
        ),
        namespace_labels=None if known.namespaces is None else known.namespaces.get(metadata.namespace, {}),
        controller=f"{owner.kind}/{owner.name}" if owner.kind in SPREAD_BY_DEFAULT else "",
        nodes=_node_rules(pod),
        ports=tuple(sorted(set(_host_ports(spec)))),
        affinity=tuple(_term(term, pod) for term in near.required_during_scheduling_ignored_during_execution),
        anti_affinity=tuple(
            _term(term, pod, selects_unknown=True) for term in apart.required_during_scheduling_ignored_during_execution
        ),
        hard_spread=tuple(_spread(rule, pod) for rule in spread if rule.when_unsatisfiable != "ScheduleAnyway"),
        preferred_nodes=spec.affinity.node_affinity.preferred_during_scheduling_ignored_during_execution,
        preferred_pods=tuple(
            _term(each.pod_affinity_term, pod, sign * each.weight)
            for sign, affinity in ((1, near), (-1, apart))
            for each in affinity.preferred_during_scheduling_ignored_during_execution
        ),
        soft_spread=tuple(_spread(rule, pod) for rule in spread if rule.when_unsatisfiable == "ScheduleAnyway"),
        placed_requests=placed_requests(pod),
        unmodelled=find_unmodelled(pod, known),
    )


def _is_fixed(key: str) -> bool:
    """Return whether a pod has such a label from its creation on, not from its binding."""
    return not key.startswith("topology.")


def shared_labels(pod: Pod, known: ClusterKnowledge) -> Labels:
    """Return the labels that a pod shares with the others of its workload."""
    labels = pod.metadata.labels
    if labels.keys().isdisjoint(REPLICA_LABELS):
        return labels
    return {key: value for key, value in labels.items() if key not in REPLICA_LABELS or key in known.replica_labels}


def _node_rules(pod: Pod) -> NodeRules:
    spec, owner = pod.spec, pod.owner
    selector = _equalities(spec.node_selector)
    terms = spec.affinity.node_affinity.required_during_scheduling_ignored_during_execution.node_selector_terms
    if owner.kind == "DaemonSet":
        # The controller writes the name of another node there for each pod.
        terms = ()
    elif owner.kind == "Node":
        terms = (by_names("In", (owner.name,)),)
    tolerations = tuple(replace(each, toleration_seconds=None) for each in spec.tolerations)
    return NodeRules(selector=selector, terms=terms, tolerations=tolerations)


def by_names(operator: str, names: Sequence[str]) -> NodeSelectorTerm:
    """Return the term that the name of a node is "In" these, or "NotIn"."""
    return NodeSelectorTerm(match_fields=(Expression(key="metadata.name", operator=operator, values=tuple(names)),))


def pinned_rules(rules: PodRules, others: Sequence[str]) -> PodRules:
    """Return the rules of pods that return to their nodes, whatever these are like now. `others`: the other nodes."""
    terms = (by_names("NotIn", sorted(others)),) if others else ()
    nodes = NodeRules(terms=terms, tolerations=(Toleration(operator="Exists"),))
    return replace(rules, nodes=nodes, unmodelled=tuple(each for each in rules.unmodelled if each != DAEMON_NODE))


def declared_daemon_rules(rules: PodRules, pod: Pod) -> PodRules:
    """Return the rules for the template of a DaemonSet. Its node affinity is still that of its author."""
    required = pod.spec.affinity.node_affinity.required_during_scheduling_ignored_during_execution
    nodes = replace(rules.nodes, terms=required.node_selector_terms)
    return replace(rules, nodes=nodes, unmodelled=tuple(each for each in rules.unmodelled if each != DAEMON_NODE))


def daemon_node(pod: Pod) -> str:
    """Return the node that a pod of a DaemonSet has, or waits for; empty if it is unknown."""
    required = pod.spec.affinity.node_affinity.required_during_scheduling_ignored_during_execution
    fields = (each for term in required.node_selector_terms for each in term.match_fields)
    return pod.spec.node_name or next((each.values[0] for each in fields if each.operator == "In" and each.values), "")


def _host_ports(spec: PodSpec) -> Iterator[HostPort]:
    sidecars = (container for container in spec.init_containers if container.restart_policy == "Always")
    for container in (*sidecars, *spec.containers):
        for port in container.ports:
            number = port.host_port or (port.container_port if spec.host_network else 0)
            if number > 0:
                yield HostPort(port.protocol or "TCP", number, port.host_ip or ANY_ADDRESS)


def _equalities(labels: Labels) -> tuple[Expression, ...]:
    return tuple(Expression(key=key, operator="In", values=(value,)) for key, value in sorted(labels.items()))


def _expressions(selector: LabelSelector) -> tuple[Expression, ...]:
    return (*_equalities(selector.match_labels), *selector.match_expressions)


def _with_own_values(
    selector: LabelSelector, pod: Pod, equal: Sequence[str], different: Sequence[str] = ()
) -> tuple[Expression, ...]:
    """Return the conditions, and those for `matchLabelKeys` and `mismatchLabelKeys` if no API server has added them."""
    found, labels = list(_expressions(selector)), pod.metadata.labels
    for operator, keys in (("In", equal), ("NotIn", different)):
        for key in keys:
            if key in labels and not any(
                (each.key, each.operator, len(each.values)) == (key, operator, 1) for each in found
            ):
                found.append(Expression(key=key, operator=operator, values=(labels[key],)))
    return tuple(found)


def _term(term: PodAffinityTerm, pod: Pod, weight: int = 0, *, selects_unknown: bool = False) -> PodTerm:
    if term.label_selector is None:
        return PodTerm(key=term.topology_key, weight=weight)
    by_labels = term.namespace_selector
    pods = PodSelector(
        labels=_with_own_values(term.label_selector, pod, term.match_label_keys, term.mismatch_label_keys),
        namespaces=term.namespaces or ((pod.metadata.namespace,) if by_labels is None else ()),
        namespace_labels=None if by_labels is None else _expressions(by_labels),
        selects_unknown=selects_unknown,
    )
    return PodTerm(pods=pods, key=term.topology_key, weight=weight)


def _spread(rule: SpreadRule, pod: Pod) -> SpreadTerm:
    pods = PodSelector()
    if rule.label_selector is not None:
        labels = _with_own_values(rule.label_selector, pod, rule.match_label_keys)
        pods = PodSelector(labels=labels, namespaces=(pod.metadata.namespace,))
    return SpreadTerm(
        pods=pods,
        key=rule.topology_key,
        max_skew=rule.max_skew,
        min_domains=rule.min_domains,
        honors_selectors=rule.node_affinity_policy != "Ignore",
        honors_taints=rule.node_taints_policy == "Honor",
    )


def find_unmodelled(pod: Pod, known: ClusterKnowledge = NO_KNOWLEDGE) -> tuple[str, ...]:
    """Return what may keep the pod from a node and only kube-scheduler can judge, each as a noun in the plural."""
    spec = pod.spec
    found = [CLAIMS] if spec.resource_claims else []
    for volume in spec.volumes:
        for kind in volume:
            if kind not in _ANYWHERE:
                is_claim = kind in ("persistentVolumeClaim", "ephemeral")
                found.append(PERSISTENT_VOLUMES if is_claim else f"volumes of the type {kind}")
    if any(toleration.operator not in ("", "Equal", "Exists") for toleration in spec.tolerations):
        found.append(OPERATORS)
    if pod.owner.kind == "DaemonSet":
        found.append(DAEMON_NODE)
    for pods in _required_selectors(pod):
        if known.namespaces is None and any(each.key != NAMESPACE_NAME for each in pods.namespace_labels or ()):
            found.append(NAMESPACE_TERMS)
        if any(each.key in REPLICA_LABELS and each.key not in known.replica_labels for each in pods.labels):
            found.append(REPLICA_TERMS)
    return tuple(sorted(set(found)))


def _required_selectors(pod: Pod) -> Iterator[PodSelector]:
    for affinity in (pod.spec.affinity.pod_affinity, pod.spec.affinity.pod_anti_affinity):
        for term in affinity.required_during_scheduling_ignored_during_execution:
            yield _term(term, pod).pods
    for rule in pod.spec.topology_spread_constraints:
        if rule.when_unsatisfiable != "ScheduleAnyway":
            yield _spread(rule, pod).pods


class _SpecKeys(msgspec.Struct):
    """A pod, of which only the names of the fields of its spec are read."""

    spec: dict[str, msgspec.Raw] = msgspec.field(default_factory=dict)


_SPEC_KEYS = msgspec.json.Decoder(_SpecKeys)


def find_unknown_fields(raw: bytes) -> tuple[str, ...]:
    """Return the fields of a pod's spec that Kubernetes 1.34 does not have, sorted. `raw`: the pod in JSON."""
    return tuple(sorted(_SPEC_KEYS.decode(raw).spec.keys() - SPEC_FIELDS))
