"""Reference check of plans of moves, task by task, on the objects of the store.

It shares nothing with the columns, the filters or the strategies: it reads specs itself.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from swarmlab.api import Availability, Duration, Node, NodeState, Service, Task, TaskState
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move, Trigger
from swarmlab.scheduling.rebalancer import RebalancerState
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.testing import SchedulerHarness

#: No budgets and no minimum age.
UNLIMITED = RebalancerSettings(min_age=Duration(0), cluster_moves=10**6, service_moves=10**6, node_moves=10**6)


def vetted(harness: SchedulerHarness, trigger: Trigger) -> VettedPlan:
    """Return the plan that the rebalancer makes of the strategy's moves."""
    context = VettingContext(harness.view, RebalancerState(settings=UNLIMITED), trigger, (), harness.now)
    return plan_moves(context, harness.host, harness.host.registry.find_rebalance_strategy())


def wants(task: Task) -> Counter[str]:
    """Return the reservations of a task."""
    resources = task.spec.resources
    found: Counter[str] = Counter()
    if resources is not None and resources.reservations is not None:
        booked = resources.reservations
        found["cpu"], found["memory"] = booked.nano_cpus, booked.memory_bytes
        for item in booked.generic:
            if item.discrete_resource_spec is not None:
                found[item.discrete_resource_spec.kind] += item.discrete_resource_spec.value
    return found


def has(node: Node) -> Counter[str]:
    """Return the resources of a node."""
    found: Counter[str] = Counter()
    if node.description is not None and node.description.resources is not None:
        resources = node.description.resources
        found["cpu"], found["memory"] = resources.nano_cpus, resources.memory_bytes
        for item in resources.generic:
            if item.discrete_resource_spec is not None:
                found[item.discrete_resource_spec.kind] += item.discrete_resource_spec.value
    return found


class PlanChecker:
    """The cluster during a plan: each new task starts before its old one stops."""

    def __init__(self, view: Snapshot) -> None:
        self._nodes: Mapping[str, Node] = {node.id: node for node in view.nodes()}
        self._services: Mapping[str, Service] = {service.id: service for service in view.services()}
        self._tasks = {
            task.id: task
            for task in view.tasks()
            if task.node_id and TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
        }
        self._where: dict[str, str] = {task.id: task.node_id for task in self._tasks.values()}

    def objections(self, moves: Iterable[Move]) -> list[str]:
        """Return the errors of the moves, in their order."""
        found = []
        seen: set[str] = set()
        for move in moves:
            task = self._tasks.get(move.task)
            if task is None:
                found.append(f"{move.task} is on no node")
                continue
            if move.task in seen:
                found.append(f"{move.task} moves twice")
            seen.add(move.task)
            found += [f"{move.task} to {move.to}: {why}" for why in self._refused(task, move.to)]
            self._where[move.task] = move.to
        return found

    def _refused(self, task: Task, to: str) -> Iterable[str]:
        node, service = self._nodes[to], self._services[task.service_id]
        if service.spec.replicated is None or service.spec.replicated.replicas < 2:
            yield "the service is not one that moves"
        if service.spec.annotations.labels.get("swarmlab.rebalance") == "never":
            yield "the service says never"
        if task.status.state != TaskState.RUNNING or task.desired_state != TaskState.RUNNING:
            yield "the task is not running"
        if self._where[task.id] == to:
            yield "it is there already"
        if node.status.state != NodeState.READY or node.spec.availability != Availability.ACTIVE:
            yield "the node takes no tasks"
        there = [self._tasks[name] for name, at in self._where.items() if at == to]
        booked: Counter[str] = Counter()
        for other in (*there, task):
            booked.update(wants(other))
        for kind, amount in booked.items():
            if wants(task)[kind] > 0 and amount > has(node)[kind]:
                yield f"{amount} of {kind} booked, {has(node)[kind]} there"
        placement = task.spec.placement
        own = [other for other in there if other.service_id == task.service_id]
        if placement is not None and placement.max_replicas and len(own) >= placement.max_replicas:
            yield f"{len(own)} of the service there already"
        for text in placement.constraints if placement is not None else ():
            key, value = text.split(" == ")
            if node.spec.annotations.labels.get(key.removeprefix("node.labels.")) != value:
                yield f"{text} does not hold"
        if _ports(task) & {port for other in there for port in _ports(other)}:
            yield "its port is taken"


def _ports(task: Task) -> set[int]:
    ports = task.endpoint.ports if task.endpoint is not None else ()
    return {port.published_port for port in ports}
