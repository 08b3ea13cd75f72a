"""Plans the new pods of a rollout for the cluster as it will be once the old pods are gone.

The old pods of a Deployment run until the new pods are ready. If the old pods counted as load, each new pod would avoid
the nodes that are about to become free. So strategies get a branch without the old pods. The old pods still hold their
capacity, and count for each hard rule: a plan is used only if it also fits the real view.
"""

from collections.abc import Sequence

from swarmlab import api
from swarmlab.plugin import Group, Plan, Refusals, Strategy, read_only
from swarmlab.plugin_host.host import Host, StrategyPlan
from swarmlab.scheduling.facts.task_states import reservations
from swarmlab.scheduling.scheduler.columns.demand import NodeRoom, is_active, occupies_node
from swarmlab.scheduling.scheduler.pods.default_spread import read_pod_spreading
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: After this time, another workload's rollout may be stuck, so its old pods count as load again. Source: the default of
#: `progressDeadlineSeconds`.
_PROGRESS_DEADLINE = 10 * api.MINUTE


def list_outgoing(groups: Sequence[Group], view: SchedulerView, host: Host) -> list[api.Task]:
    """Return the old pods of rollouts that do not count as load for these groups."""
    successors, snapshot = view.table.base.pod_services.successors, view.snapshot
    if not successors or any(_needs_real_view(host.registry.select(group).strategy) for group in groups):
        return []
    placed, found = {group.service for group in groups}, list[api.Task]()
    for old, new in sorted(successors.items()):
        service = snapshot.service(new)
        if new in placed or (service and view.now - (service.meta.created_at or 0) < _PROGRESS_DEADLINE):
            found += filter(occupies_node, snapshot.tasks_of(old))
    return [task for task in found if view.nodes.index(task.node_id) is not None]


def _needs_real_view(strategy: Strategy) -> bool:
    """Return whether the strategy must see old pods: it has its own pod rules (`kube`), or plans in the background."""
    return read_pod_spreading(strategy) == "own" or type(strategy).plan_in_background is not Strategy.plan_in_background


def without_load(view: SchedulerView, outgoing: Sequence[api.Task]) -> SchedulerView:
    """Return a branch without the CPU, memory and task counts of these pods. They keep their ports and devices."""
    for task in filter(is_active, outgoing):
        view = view.with_replaced(task.id)
    return view.with_rooms([NodeRoom(task.node_id, reservations(task.spec)) for task in outgoing], 1)


def find_full_nodes(groups: Sequence[Group], view: SchedulerView) -> dict[str, list[Refusals]]:
    """Return {group: the nodes that lack the CPUs or the memory for one of its pods in the real view}."""
    nodes, found = view.nodes, {}
    for group in groups:
        mask = (nodes.cpu_free < group.reservation.nano_cpus) | (nodes.memory_free < group.reservation.memory_bytes)
        found[group.id] = [Refusals(read_only(mask), "no free capacity beside the old pods", plugin="rollout")]
    return found


def join_plans(parts: Sequence[StrategyPlan]) -> Plan:
    """Return the placements of all strategies as one plan."""
    return Plan(tuple(placement for part in parts for placement in part.plan.placements))
