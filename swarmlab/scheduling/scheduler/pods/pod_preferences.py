"""What a pod prefers: the counts that kube-scheduler scores, and score parts for the other strategies."""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from swarmlab.formats.kubernetes.rules import HOSTNAME, ZONE, NodeRules
from swarmlab.plugin import POD_SCORES, AssumedRequests, Flags, Ints, PodPreferences, Scores, SoftSpread, read_only
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.columns.node_traits import LabelDomains, TraitColumns, format_node_term
from swarmlab.scheduling.scheduler.columns.service_index import ServiceSet, scoring_terms, sibling_selector
from swarmlab.scheduling.scheduler.pods.pod_counts import PodCounter
from swarmlab.scheduling.scheduler.pods.pod_filter import PodFilter, format_domain, format_pods


class PodAttraction(NamedTuple):
    """A set of services whose pods attract or repel the pod that is being placed."""

    services: ServiceSet
    topology: LabelDomains
    #: Multiplies the weight of each service; a negative product repels.
    weight: int
    name: str


def assumed_requests(table: BranchNodeTable) -> AssumedRequests | None:
    """Return the extra CPU and memory on each node that kube-scheduler assumes for pods without requests.

    Return None if the cluster has no pods.
    """
    index = table.base.pod_services
    if not index:
        return None
    cpu, memory = map(PodCounter(table).present, index.assumed)
    return AssumedRequests(cpu, memory, is_complete=len(index) == table.base.service_count)


def pod_preferences(pod: PodFilter, table: BranchNodeTable) -> PodPreferences:
    """Return the per-node inputs of kube-scheduler's scores for the next pod: taints, affinity and spread counts."""
    rules, traits, counter = pod.rules, table.base.traits, PodCounter(table)
    preferred = [weight * met for weight, met, _ in preferred_nodes(pod, traits)]
    attraction = [
        each.weight * each.topology.around(counter.present(each.services)) for each in attractions(pod, table)
    ]
    own = [*scoring_terms(pod.declared), *((term, term.weight) for term in rules.preferred_pods)]
    siblings = None
    if rules.controller and not rules.hard_spread and not rules.soft_spread:
        siblings = counter.running(table.base.pod_services.selection(sibling_selector(rules)).members)
    spread = tuple(
        SoftSpread(
            domains=None if each.term.key == HOSTNAME else each.topology.codes,
            labelled=each.topology.labelled,
            max_skew=each.term.max_skew,
            pods=each.pods(counter),
            counts_self=each.counts_self,
        )
        for each in pod.soft_spread
    )
    return PodPreferences(
        taints=soft_taints(rules.nodes, traits),
        preferred=np.sum(preferred, axis=0) if preferred else None,
        attraction=np.sum(attraction, axis=0) if attraction else None,
        own_attraction=tuple(
            (traits.topology(term.key).codes, weight) for term, weight in own if term.pods.selects(rules)
        ),
        spread=spread,
        siblings=siblings,
        named=traits.topology(HOSTNAME).labelled,
        zoned=traits.topology(ZONE).labelled,
        selected=pod.nodes.selected,
        placed_requests=rules.placed_requests,
    )


def preference_scores(pod: PodFilter, table: BranchNodeTable) -> Iterator[Scores]:
    """Yield a score from 0 to 1 for each preference of the pod, except for soft spread constraints."""
    traits, counter = table.base.traits, PodCounter(table)
    for weight, met, name in preferred_nodes(pod, traits):
        yield Scores(read_only(met.astype(np.float64)), float(weight), f"{POD_SCORES}nodes with {name}", "pod")
    taints = soft_taints(pod.rules.nodes, traits)
    if most := int(taints.max(initial=0)):
        yield Scores(read_only(1.0 - taints / most), float(most), f"{POD_SCORES}nodes without taints", "pod")
    for each in attractions(pod, table):
        values = each.weight * each.topology.around(counter.present(each.services))
        weights = [each.weight * weight for weight in each.services.weights.values()]
        low, high = int(values.min(initial=0)), int(values.max(initial=0))
        share = (values - low) / (high - low) if high > low else np.full(len(values), float(max(weights) < 0))
        yield Scores(read_only(share), float(max(map(abs, weights))), f"{POD_SCORES}{each.name}", "pod")


def preferred_nodes(pod: PodFilter, traits: TraitColumns) -> list[tuple[int, Flags, str]]:
    """Return (weight, mask of matching nodes, description) for each preferred node affinity term."""
    terms = pod.rules.preferred_nodes
    return traits.cached(
        ("preferred", terms),
        lambda: [
            (each.weight, traits.meeting_term(each.preference), format_node_term(each.preference))
            for each in terms
            if each.weight > 0
        ],
    )


def soft_taints(rules: NodeRules, traits: TraitColumns) -> Ints:
    """Return the number of taints with PreferNoSchedule on each node that the pod does not tolerate."""

    def compute() -> Ints:
        found = np.zeros(traits.n, np.int64)
        for taint, places in traits.taints.items():
            if not taint.is_hard and not rules.tolerates(taint):
                found[places] += 1
        return read_only(found)

    return traits.cached(("soft taints", rules.tolerations), compute)


def attractions(pod: PodFilter, table: BranchNodeTable, *, with_required: bool = True) -> list[PodAttraction]:
    """Return what attracts or repels the pod: its own preferred terms, and other pods' terms that select it.

    `with_required`: also include the required affinity terms of other pods.
    """
    rules, traits, index = pod.rules, table.base.traits, table.base.pod_services
    own = [
        PodAttraction(
            index.selection(term.pods).members,
            traits.topology(term.key),
            term.weight,
            f"{'near' if term.weight > 0 else 'apart from'} {format_pods(term.pods, rules)}{format_domain(term.key)}",
        )
        for term in rules.preferred_pods
    ]
    others = [
        PodAttraction(
            services, traits.topology(key), 1, f"terms about {format_pods(each.selector, rules)}{format_domain(key)}"
        )
        for each in pod.selected_by
        for key, services in (each.scoring if with_required else each.preferring).items()
    ]
    others.sort(key=lambda each: (each.name, sorted(each.services.weights)))
    return [each for each in (*own, *others) if each.services.weights]
