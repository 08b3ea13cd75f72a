"""Warnings about what a service spec does to local data: replicas that wait for it, leave it, or do not share it."""

from collections import Counter
from collections.abc import Collection, Iterator
from itertools import islice

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import MoveRules
from swarmlab.scheduling.facts.comparable_specs import is_same_task_spec
from swarmlab.scheduling.facts.constraint import meets_constraints
from swarmlab.scheduling.facts.data_nodes import (
    DataHome,
    describe_departure,
    describe_unready,
    describe_ways_out,
    find_binding_data,
    find_longest_wait,
    name_on_node,
    read_shared_storage,
)
from swarmlab.scheduling.facts.service_data import ServiceData, find_local_volumes
from swarmlab.scheduling.facts.shared_volumes import find_named_volumes, keeps_together, list_volume_users
from swarmlab.scheduling.facts.task_states import is_live, may_be_running, reservations

#: Most replicas of one service that are named.
_MAX_REPLICAS = 5


def find_data_warnings(spec: api.ServiceSpec, view: Snapshot) -> Iterator[str]:
    """Yield the warnings about a new or changed service."""
    is_start_first = api.update_config(spec).order == api.UpdateOrder.START_FIRST
    if is_start_first and (data := find_binding_data(spec, read_shared_storage(view))):
        name = name_on_node(min(data), spec.annotations.name)
        yield f"with the order start-first, two tasks write to {name} at once; a database needs stop-first"
    service = replace(view.by_name(api.Service, spec.annotations.name) or api.Service(), spec=spec)
    yield from _find_split_volumes(view, service)
    yield from islice(_find_refused_replicas(view, service), _MAX_REPLICAS)


def _find_homes(view: Snapshot, service: api.Service) -> dict[int, DataHome]:
    """Return, by slot, the existing nodes to which new tasks of the service are bound."""
    data, spec = ServiceData(view, service, service.spec), service.spec
    if not data.sources or spec.replicated is None:
        return {}
    slots = sorted({task.slot for task in view.tasks_of(service.id) if is_live(task)})
    slots += sorted(set(range(1, spec.replicated.replicas + 1)).difference(slots))
    homes = ((slot, data.find_home(slot)) for slot in slots[: spec.replicated.replicas])
    return {slot: home for slot, home in homes if home is not None and view.node(home.node) is not None}


def _find_refused_replicas(view: Snapshot, service: api.Service) -> Iterator[str]:
    spec, name, counts = service.spec, api.name_of(service), Counter[api.NodeId]()
    most = spec.task.placement.max_replicas if spec.task.placement is not None else 0
    for slot, home in reversed(_find_homes(view, service).items()) if most else _find_homes(view, service).items():
        node = view.node(home.node)
        assert node is not None
        counts[node.id] += 1
        rule = "exceeds the limit of replicas per node" if 0 < most < counts[node.id] else ""
        rule = rule if meets_constraints(spec.task, node) else "does not meet the constraints"
        if find_longest_wait(spec.annotations.labels, home, node, is_excluded=bool(rule)) == 0:
            if rule and not home.is_optional:
                yield f"a new task of {name}.{slot} {describe_departure(spec, home, node, rule)}"
            continue
        why = f"is {unready}" if (unready := describe_unready(node)) else rule
        if why or not _has_room(view, node, (service.id, slot), reservations(spec.task)):
            wait = f"waits for its {home.text} on {api.node_name(node)}, which {why or 'has too little free capacity'}"
            ways_out = describe_ways_out(spec.task, spec.annotations.labels, name, slot)
            yield "; ".join([f"a new task of {name}.{slot} {wait}", *ways_out[1:]])


def _has_room(view: Snapshot, node: api.Node, slot: tuple[api.ServiceId, int], wanted: api.Resources) -> bool:
    """Return whether the node has the CPUs and the memory, beside the tasks of other slots."""
    total = (node.description.resources if node.description is not None else None) or api.Resources()
    tasks = (task for task in view.tasks_on(node.id) if is_live(task) and may_be_running(view, task))
    taken = [reservations(task.spec) for task in tasks if (task.service_id, task.slot) != slot]
    cpus, memory = sum(each.nano_cpus for each in taken), sum(each.memory_bytes for each in taken)
    lacks_cpus = wanted.nano_cpus > max(total.nano_cpus - cpus, 0)
    return not lacks_cpus and wanted.memory_bytes <= max(total.memory_bytes - memory, 0)


def _find_split_volumes(view: Snapshot, service: api.Service) -> Iterator[str]:
    """Yield a warning for each volume that the service and another one would have on different nodes."""
    name = api.name_of(service)
    for volume, writes in find_local_volumes(view, service.spec).items():
        follows = not api.mode_of(service.spec).is_global and keeps_together(view, service.spec, volume)
        for other in list_volume_users(view, volume, name):
            if not (writes or find_named_volumes(other.spec.task)[volume]):
                continue
            own, theirs = _ExpectedNodes(view, service), _ExpectedNodes(view, other)
            if not own.is_together_with(theirs, follows=follows):
                yield (
                    f"{name} ({own.text}) and {api.name_of(other)} ({theirs.text}) mount the volume {volume}, and each "
                    f"node has its own copy; constrain both to one node, or label them {MoveRules.SHARED}={volume} "
                    "if all nodes share that storage"
                )
                break


class _ExpectedNodes:
    """A service will run on `count` of `nodes`."""

    def __init__(self, view: Snapshot, service: api.Service) -> None:
        spec = service.spec
        allowed = {node.id for node in view.nodes() if meets_constraints(spec.task, node)}
        tasks = [task for task in view.tasks_of(service.id) if is_live(task) and task.node_id in allowed]
        places = {task.slot: task.node_id for task in tasks}
        places |= {slot: home.node for slot, home in _find_homes(view, service).items() if home.is_certain}
        # A task that only reads has no data of its own, and stays where it is until it is replaced.
        places |= {
            task.slot: task.node_id
            for task in tasks
            if is_same_task_spec(task.spec, spec.task, view) and not any(find_named_volumes(spec.task).values())
        }
        replicas = spec.replicated.replicas if spec.replicated is not None else 1
        self._is_global = api.mode_of(spec).is_global
        self._nodes: Collection[api.NodeId] = {places[slot] for slot in sorted(places)[:replicas]}
        if self._is_global or len(places) < replicas:
            self._nodes = {*self._nodes, *(node for node in allowed if api.node_takes_tasks(view.node(node)))}
        self._count = len(self._nodes) if self._is_global else min(replicas, len(self._nodes))
        names = sorted(api.node_name(node) for node in filter(None, map(view.node, self._nodes)))
        is_known = self._count == len(names) <= _MAX_REPLICAS
        self.text = f"on {', '.join(names)}" if is_known else f"on {self._count} of {len(names)} nodes"

    def is_together_with(self, other: _ExpectedNodes, *, follows: bool) -> bool:
        """Return whether each task will have one of the other service on its node. A global service may have more."""
        common = sum(node in other._nodes for node in self._nodes)
        if not (self._count and other._count):
            return True
        if (self._is_global and common == len(other._nodes)) or (other._is_global and common == len(self._nodes)):
            return True
        # The scheduler may have chosen any node for the other service already, before it saw this one.
        return (
            self._count == other._count
            and common == len(other._nodes)
            and (follows or len(self._nodes) == len(other._nodes) == self._count)
        )
