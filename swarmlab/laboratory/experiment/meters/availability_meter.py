"""Measures how many services one failure would stop, and how often a whole service did stop."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from itertools import compress

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.formats.kubernetes.rules import HOSTNAME, ZONE, pod_rules
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.laboratory.experiment.meters.measures import EXPOSED_NODE, EXPOSED_ZONE, OUTAGES
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.plugin import AFFINITY_LABEL, OWN, affinity_terms
from swarmlab.scheduling.facts.constraint import NODE_LABELS
from swarmlab.scheduling.facts.task_states import has_stopped, is_live
from swarmlab.scheduling.scheduler.columns.demand import group_of_service
from swarmlab.scheduling.scheduler.views.usable_nodes import find_usable_nodes
from swarmlab.scheduling.scheduler.views.view import SchedulerView

_NODE_KEYS = frozenset({"node.id", "node.hostname", NODE_LABELS + to_label_key(HOSTNAME)})
#: {metric: the topology keys whose domains fail as a whole}
_KEYS = {EXPOSED_NODE: _NODE_KEYS, EXPOSED_ZONE: _NODE_KEYS | {f"{NODE_LABELS}zone"}}


class AvailabilityMeter(Meter):
    """Follows the replicas of each service. It does nothing until a service exists."""

    ignores_routine = True

    def __init__(self, cluster: ObservedCluster, warmup: api.Duration) -> None:
        self._cluster, self._warmup = cluster, warmup
        self._has_services = False
        #: For each service, the replicas that have a working node, and those of them that run.
        self._placed = defaultdict[api.ServiceId, dict[api.TaskId, api.NodeId]](dict)
        self._running = defaultdict[api.ServiceId, set[api.TaskId]](set)
        #: Replicas that have run. One that has died with its node may still be running in the store.
        self._lost = set[api.TaskId]()
        self._outages = 0
        #: {metric: {node: its failure domain}}; empty after a change of a node.
        self._domains: dict[str, dict[api.NodeId, str]] = {}
        #: {service: the metrics in which it is exposed}, for those that have not changed since the last sample.
        self._exposures: dict[api.ServiceId, list[str]] = {}
        self._shares: dict[str, float] = {}

    def on_commit(self, event: Committed) -> None:
        view = event.view
        self._has_services = self._has_services or view.count(api.Service) > 0
        if not self._has_services:
            return
        tasks: list[api.Task] = []
        for change in event.changes:
            changed = change.object
            if type(changed) is api.Task:
                tasks.append(changed)
            elif type(changed) is api.Service:
                self._exposures.pop(changed.id, None)
            elif type(changed) is api.Node:
                self._domains, self._exposures = {}, {}
                tasks += view.tasks_on(changed.id)
        if interrupted := self._update_replicas(tasks, view):
            self._count_outages(interrupted, view)

    def _count_outages(self, interrupted: set[api.ServiceId], view: Snapshot) -> None:
        for service in interrupted:  # Nodes that fail together are noticed one by one.
            lost = {task for task in self._running[service] if not self._cluster.has_power(self._placed[service][task])}
            self._running[service] -= lost
            self._lost |= lost
        if self._cluster.elapsed >= self._warmup:
            self._outages += sum(not self._running[one] and _is_replicated(view.service(one)) for one in interrupted)

    def _update_replicas(self, tasks: list[api.Task], view: Snapshot) -> set[api.ServiceId]:
        """Return the services that have lost a running replica, except by scaling down."""
        interrupted = set()
        for task in tasks:
            if not task.service_id:
                continue
            placed, running = self._placed[task.service_id], self._running[task.service_id]
            self._exposures.pop(task.service_id, None)
            if self._is_placed(task, view):
                placed[task.id] = task.node_id
            else:
                placed.pop(task.id, None)
            if task.id in placed and task.status.state is api.TaskState.RUNNING and task.id not in self._lost:
                running.add(task.id)
            elif task.id in running:
                running.remove(task.id)
                self._lost.add(task.id)
                if task.desired_state is not api.TaskState.REMOVE:
                    interrupted.add(task.service_id)
        return interrupted

    def _is_placed(self, task: api.Task, view: Snapshot) -> bool:
        if not task.node_id or has_stopped(task) or not is_live(task):
            return False
        node = view.node(task.node_id)
        if node is None or view.task(task.id) is None:
            return False
        if node.status.state is api.NodeState.DISCONNECTED:  # A failed node of Kubernetes, or a broken session.
            return self._cluster.has_power(node.id)
        return node.status.state is not api.NodeState.DOWN

    def sample(self, view: SchedulerView | None) -> dict[str, float]:
        if view is None or not self._has_services:
            return self._shares
        self._domains = self._domains or _read_domains(view.snapshot)
        services = list(filter(_is_replicated, view.snapshot.services()))
        exposures = []
        for service in services:
            if service.id not in self._exposures:
                self._exposures[service.id] = [name for name in self._domains if self._is_exposed(service, name, view)]
            exposures += self._exposures[service.id]
        self._shares = {name: exposures.count(name) / max(len(services), 1) for name in self._domains}
        return self._shares

    def _is_exposed(self, service: api.Service, metric: str, view: SchedulerView) -> bool:
        domains = self._domains[metric]
        used = {domains[node] for node in self._placed[service.id].values()}
        if len(used) != 1 or not _KEYS[metric].isdisjoint(_list_self_affinity(service)):
            return False
        usable = find_usable_nodes(group_of_service(service, 1), view.table)
        return bool(usable.all()) or any(domains[node] not in used for node in compress(view.table.ids, usable))

    def mark_end(self) -> None:
        self._ended_outages = self._outages

    def finish(self, result: RunResult) -> RunResult:
        return result.with_metrics({OUTAGES: self._ended_outages}) if EXPOSED_NODE in result.metrics else result


def _is_replicated(service: api.Service | None) -> bool:
    mode = service.spec.replicated if service else None
    return mode is not None and mode.replicas > 1 and not is_node_bound(service)


def _read_domains(view: Snapshot) -> dict[str, dict[api.NodeId, str]]:
    zones = {}
    for node in view.nodes():
        labels = node.spec.annotations.labels
        zones[node.id] = labels.get("zone") or labels.get(ZONE, "")
    domains: dict[str, dict[api.NodeId, str]] = {EXPOSED_NODE: {node: node for node in zones}}
    if len(set(zones.values()) - {""}) > 1:
        domains[EXPOSED_ZONE] = zones
    return domains


def _list_self_affinity(service: api.Service) -> Iterator[str]:
    """Yield the topology keys by which a service asks to stay together. A plugin's terms would excuse its own arm."""
    labels = service.spec.annotations.labels
    for key, text in labels.items():
        if key.startswith(AFFINITY_LABEL):
            with suppress(api.InvalidSpec):  # The scheduler ignores an invalid term, too.
                [term] = affinity_terms({key: text}).values()
                if term.service in (OWN, service.spec.annotations.name) and not term.avoid:
                    yield term.domain
    if rules := pod_rules(labels):
        for pod_term in (*rules.affinity, *rules.preferred_pods):
            if pod_term.weight >= 0 and pod_term.pods.selects(rules):
                yield NODE_LABELS + to_label_key(pod_term.key)
