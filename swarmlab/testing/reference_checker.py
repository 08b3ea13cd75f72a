"""Reference check of placements, task by task. It shares no code with the columns that strategies read."""

from collections import Counter
from collections.abc import Iterable

from swarmlab import api
from swarmlab.scheduling.facts.constraint import unmet_constraints

_CPUS, _MEMORY = "nano-CPUs", "bytes of memory"


class NodeAccounting:
    """Free resources of each node, updated with each task. Those of `tasks` that have got a node are on it."""

    def __init__(self, nodes: Iterable[api.Node], tasks: Iterable[api.Task] = ()) -> None:
        self._nodes = {node.id: node for node in nodes}
        self._left = {
            name: _to_amounts(node.description.resources if node.description else None)
            for name, node in self._nodes.items()
        }
        self._ports = {name: Counter[tuple[int, int]]() for name in self._nodes}
        self._held = {name: Counter[api.ServiceId]() for name in self._nodes}
        for task in tasks:
            if api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING:
                self.add_task(task, task.node_id)

    def objection(self, task: api.Task, node: api.NodeId) -> str:
        """Return why the task must not be added to the node; "" if it may."""
        return self.filter_objection(task, node) or self.shortage(task, node)

    def filter_objection(self, task: api.Task, node: api.NodeId) -> str:
        """Return why a filter refuses the node, apart from missing resources."""
        found, placement = self._nodes[node], task.spec.placement or api.Placement()
        if found.status.state is not api.NodeState.READY:
            return "the node is down"
        if found.spec.availability is not api.Availability.ACTIVE:
            return f"the availability of the node is {found.spec.availability.name.lower()}"
        if unmet := unmet_constraints(placement.constraints, found):
            return f"the node does not meet the constraint {unmet[0]}"
        if task.service_id and 0 < placement.max_replicas <= (held := self._held[node][task.service_id]):
            return f"the node has {held} tasks of {task.service_annotations.name} already"
        for protocol, port in _list_host_ports(task):
            if self._ports[node][protocol, port]:
                return f"the host port {port} is taken"
        return ""

    def shortage(self, task: api.Task, node: api.NodeId) -> str:
        """Return which resource the node lacks."""
        left = self._left[node]
        for kind, need in _to_needs(task).items():
            # The share of a device is taken from units with other names, such as gpu_0.
            is_device = kind not in left and any(own.startswith(f"{kind}_") for own in left)
            if need > 0 and need > left[kind] and not is_device:
                return f"it needs {need:,} {kind}, the node has {left[kind]:,} left"
        return ""

    def add_task(self, task: api.Task, node: api.NodeId, count: int = 1) -> None:
        """Add the task to the node; a count of -1 removes it."""
        left = self._left[node]
        for kind, need in _to_needs(task).items():
            if kind in left:
                left[kind] -= count * need
        self._held[node][task.service_id] += count
        for port in _list_host_ports(task):
            self._ports[node][port] += count


def _to_needs(task: api.Task) -> Counter[str]:
    return _to_amounts(task.spec.resources.reservations if task.spec.resources else None)


def _to_amounts(resources: api.Resources | None) -> Counter[str]:
    resources = resources or api.Resources()
    amounts = Counter({_CPUS: resources.nano_cpus, _MEMORY: resources.memory_bytes})
    for one in resources.generic:
        if one.discrete_resource_spec is not None:
            amounts[one.discrete_resource_spec.kind] += one.discrete_resource_spec.value
        if one.named_resource_spec is not None:
            amounts[one.named_resource_spec.kind] += 1
    return amounts


def _list_host_ports(task: api.Task) -> list[tuple[int, int]]:
    """Return the protocol and the number of each port that the task takes on its node."""
    ports = task.endpoint.ports if task.endpoint else ()
    return [
        (port.protocol, port.published_port)
        for port in ports
        if port.publish_mode is api.PublishMode.HOST and port.published_port
    ]
