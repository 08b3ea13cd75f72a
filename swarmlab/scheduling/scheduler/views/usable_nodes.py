"""Finds the nodes that no workload may use, such as a tainted control-plane node. Imbalance metrics ignore them."""

from collections.abc import Collection, Iterable, Sequence
from itertools import compress

import numpy as np

from swarmlab import api
from swarmlab.formats.kubernetes.staying_pods import is_system_component
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.plugin import Flags, Group
from swarmlab.scheduling.scheduler.columns.demand import group_of_service, to_group
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.pods.pod_filter import filter_of
from swarmlab.scheduling.scheduler.rules.filters import suitable_nodes, unmasked
from swarmlab.scheduling.scheduler.views.view import SchedulerView


def find_unusable_nodes(view: SchedulerView) -> frozenset[api.NodeId]:
    """Return the nodes that the built-in filters refuse for every workload; empty if they refuse all ready nodes.

    Global services and system components do not count as workloads. Plugins are not called, so that all arms of an A/B
    test get the same nodes.
    """
    snapshot, table = view.snapshot, view.table

    def refuse_services() -> Flags:
        services = filter(_is_workload, snapshot.services())
        return _find_refused((group_of_service(each, 1) for each in services), table, np.ones(len(table), np.bool_))

    inputs = snapshot.table(api.Service), snapshot.table(api.Node)
    refused = table.base.facts.get("unusable nodes", refuse_services, *inputs)
    if refused[table.ready].all() or not refused.any():
        return frozenset()
    standalone = (to_group(task.id, task, None, 1) for task in snapshot.tasks() if not task.service_id)
    return frozenset(compress(table.ids, _find_refused(standalone, table, refused)))


def find_usable_nodes(group: Group, table: BranchNodeTable) -> Flags:
    """Return the nodes that a group's constraints, selectors and tolerations allow, whether they are ready or not."""
    allowed = suitable_nodes(group, table)
    if pod := filter_of(group, table.base):
        return allowed & unmasked([each.mask for each in pod.refusals(table) if each.kind == "node"], len(table))
    return allowed


def to_usable_flags(ids: Sequence[api.NodeId], unusable: Collection[api.NodeId]) -> Flags:
    """Return for each node whether it is not among the unusable ones."""
    if not unusable:
        return np.ones(len(ids), np.bool_)
    return np.array([node not in unusable for node in ids], np.bool_)


def _is_workload(service: api.Service) -> bool:
    return not is_node_bound(service) and service.spec.replicated != api.ReplicatedService(0)


def _find_refused(groups: Iterable[Group], table: BranchNodeTable, refused: Flags) -> Flags:
    """Return the mask `refused` without the nodes that any of the groups may use. System components are ignored."""
    for group in groups:
        pod = filter_of(group, table.base)
        if pod and is_system_component(pod.rules.namespace):
            continue
        refused = refused & ~find_usable_nodes(group, table)
        if not refused.any():
            break
    return refused
