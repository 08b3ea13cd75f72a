"""Finds running pods that violate their own rules, because a label changed, a neighbor left or a domain returned.

Kubernetes checks these rules only when it places a pod. Taints are not checked: NoSchedule does not affect running
pods, and Kubernetes itself evicts for NoExecute.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence

import numpy as np

from swarmlab import api
from swarmlab.formats.kubernetes.rules import POD_LABEL, PodRules
from swarmlab.plugin import Ints
from swarmlab.scheduling.scheduler.columns.base_columns import BaseColumns
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.columns.node_traits import NODE_SELECTOR
from swarmlab.scheduling.scheduler.pods.pod_counts import PodCounter
from swarmlab.scheduling.scheduler.pods.pod_filter import (
    POD_AFFINITY,
    TOPOLOGY_SPREAD,
    BoundSpread,
    PodFilter,
    format_spread,
    pod_filter,
)
from swarmlab.scheduling.scheduler.rules.affinity import to_violation

#: (filter, reason, domain of each node, number of the workload's pods that should leave each domain)
_Surplus = tuple[str, str, Ints, Ints]
#: {filter: `Violation.kind`}
_KINDS = {NODE_SELECTOR: "constraint", POD_AFFINITY: "affinity", TOPOLOGY_SPREAD: "spread"}


def find_pod_violations(
    table: BranchNodeTable, node_of: Callable[[api.Task], api.NodeId], around: api.ServiceId | None = None
) -> Iterator[api.Violation]:
    """Yield the violations by service. If a domain has too many pods of one service, the newest ones are listed.

    `around`: check only the services whose violations can change when a pod of this service moves.
    """
    base = table.base
    for service_id, rules in base.pod_services.rules() if around is None else _find_neighbours(base, around):
        service = base.view.service(service_id)
        if service is None or not (rules.is_about_pods or rules.nodes.selector or rules.nodes.terms):
            continue
        own = table.tasks_of(service_id).astype(np.int64)
        pod = pod_filter(service.spec.annotations.labels[POD_LABEL], base).as_declared()
        broken = [surplus for surplus in _find_surplus(pod, own, table) if surplus[3].any()]
        if not broken:
            continue
        tasks = [
            t for t in base.view.tasks_of(service_id) if occupies_node(t) and is_active(t) and t.id not in base.replaced
        ]
        tasks.sort(key=lambda task: (-(task.meta.created_at or 0), -task.slot, task.id))
        placed = [(task, at) for task in tasks if (at := table.index(node_of(task))) is not None]
        for name, reason, codes, surplus in broken:
            for task in _take(placed, codes, surplus):
                yield to_violation(service, task, base.view.node(node_of(task)), name, reason, _KINDS[name])


def _find_neighbours(base: BaseColumns, service: api.ServiceId) -> list[tuple[api.ServiceId, PodRules]]:
    """Return (id, rules) of the service and of the services with a term that selects it, sorted by id."""

    def compute() -> dict[api.ServiceId, list[tuple[api.ServiceId, PodRules]]]:
        index, neighbours = base.pod_services, defaultdict(list)
        for owner, rules in index.rules():
            for selected in {owner}.union(*(index.selection(term.pods).members.weights for term in rules.terms)):
                neighbours[selected].append((owner, rules))
        return neighbours

    return base.cached(("neighbors of pods", base.view.version), compute).get(service, [])


def _take(placed: Sequence[tuple[api.Task, int]], codes: Ints, surplus: Ints) -> list[api.Task]:
    """Return the first `surplus[domain]` tasks of each domain, sorted by id. `codes` has the domain of each node."""
    left, found = surplus.copy(), []
    for task, at in placed:
        if left[codes[at]] > 0:
            left[codes[at]] -= 1
            found.append(task)
    return sorted(found, key=lambda task: task.id)


def _find_surplus(pod: PodFilter, own: Ints, table: BranchNodeTable) -> Iterator[_Surplus]:
    counter, nodes = PodCounter(table, with_replaced=False), np.arange(len(own))
    for mask, reason in pod.nodes.unmet:
        yield NODE_SELECTOR, reason, nodes, own * mask
    for term in pod.near:
        # A pod that matches its own term satisfies it alone, since Kubernetes places the first such pod anywhere.
        yield POD_AFFINITY, term.reason, nodes, own * (term.topology.around(counter.running(term.services)) <= 0)
    for term in pod.apart:
        there, mine = term.topology.sum(counter.running(term.services)), term.topology.sum(own)
        surplus = np.clip(there - 1, 0, mine) if term.counts_self else mine * (there > 0)
        yield POD_AFFINITY, term.reason, term.topology.codes, surplus
    for spread in pod.spread:
        if spread.counts_self:
            there, mine = spread.topology.sum(spread.pods(counter)), spread.topology.sum(own * spread.counted)
            surplus = np.minimum(_spread_surplus(spread, there), mine)
            yield TOPOLOGY_SPREAD, format_spread(spread.term, pod.rules), spread.topology.codes, surplus


def _spread_surplus(spread: BoundSpread, there: Ints) -> Ints:
    """Return how many pods must leave each domain to restore the allowed skew. `there`: the pods in each domain.

    Pods are moved one at a time from the fullest domain to the emptiest.
    """
    left = there.copy()
    while len(spread.domains) and left.max() > spread.allowed(left):
        fullest, emptiest = left.argmax(), spread.domains[left[spread.domains].argmin()]
        left[fullest] -= 1
        # With fewer domains than `minDomains`, the emptiest may be full, too. Then the pod is only removed.
        left[emptiest] += left[emptiest] < min(left[fullest] + 1, spread.allowed(left))
    surplus: Ints = np.maximum(there - left, 0)
    return surplus
