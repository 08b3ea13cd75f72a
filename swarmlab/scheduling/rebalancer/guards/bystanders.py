"""Finds *bystanders*: tasks other than the moved one that stock SwarmKit would stop or start because of a move.

SwarmKit rechecks a node after each update of the node, whatever has changed. So any write makes it act on old problems.

| write | part of SwarmKit's `manager/orchestrator` | acts on | found by |
|---|---|---|---|
| an active node | `constraintenforcer` | tasks that break the constraints of their service | `_find_misplaced` |
| | | tasks whose reservations, with those of finished jobs, exceed the node | `_find_overbooked` |
| | | tasks with a generic resource that the node has lost | `_find_lost_resource` |
| | `global`, `reconcileOneNode` | outdated global tasks, whatever the state of their update | `_find_outdated` |
| a paused node | `restart` | a task with local data that fails just then, and starts elsewhere | `find_displaced` |
| the placement of a service | `update` | any of its tasks that breaks its constraints | `find_misplaced_sibling` |

The mover *marks* a source node, which pauses and writes it, if a constraint alone would stop too many tasks. SwarmKit's
`allocator` writes a node when it gets its first task on an overlay network, or loses its last: `find_changed_overlay`.

The replicated orchestrator and the restart supervisor act only on nodes that are down or drained. The scheduler stops
no task. The functions err on the safe side: they name a task that one tested Engine would stop.
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from operator import attrgetter

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.constraint import unmet_constraints
from swarmlab.scheduling.facts.mounts import find_local_volumes
from swarmlab.scheduling.facts.task_states import age_key, created_at, has_stopped, is_live
from swarmlab.scheduling.moves import START_FIRST, is_being_updated

#: {field of `api.Resources`: its name in a message}
_AMOUNTS = {"memory_bytes": "memory", "nano_cpus": "CPU"}
#: Advice for Engine 20.10, which keeps the tasks of a removed job. A new leader deletes them, and checks all active
#: nodes.
_NEW_LEADER = (
    "they are removed, but only a new leader forgets them: pause that node, restart Docker on the leading manager, and "
    "make the node active again"
)


def has_siblings(view: Snapshot, service: api.ServiceId, node: api.NodeId) -> bool:
    """Return whether the node has several live tasks of the service. A constraint against it would stop them all."""
    return sum(task.service_id == service and is_live(task) for task in view.tasks_on(node)) > 1


def needs_mark(view: Snapshot, service: api.ServiceId, node: api.NodeId, order: str) -> bool:
    """Return whether a move must mark its source node, since a constraint against that node might stop a needed task.

    That is so if the node has other tasks of the service. In a start-first move, the old task is at risk, too, if
    another service's overlay network may be attached to or detached from the node.
    """
    if has_siblings(view, service, node):
        return True
    others = (
        each for each in view.services() if each.id != service and (each.spec.task.networks or each.spec.networks)
    )
    is_exposed = order == START_FIRST and api.node_takes_tasks(view.node(node))
    return is_exposed and any(_to_overlays(view.tasks_of(each.id)) for each in others)


def find_displaced(view: Snapshot, node_id: api.NodeId) -> set[api.ServiceId]:
    """Return the services that a pause of the node could separate from their local data.

    Docker would normally restart their failed task on this node, but on another node during the pause.
    """
    node = view.node(node_id)
    if node is None or not api.node_takes_tasks(node):
        return set()
    with_data = (task for task in view.tasks_on(node_id) if task.slot and _is_active(task) and find_local_volumes(task))
    return {task.service_id for task in with_data if _is_displaced(view, task, node)}


def explain_pause(view: Snapshot, node_id: api.NodeId, displaced: Iterable[api.ServiceId]) -> api.Reason | None:
    """Return the refusal of a move whose pause of the node endangers the `displaced` services; None without any."""
    node, names = view.node(node_id), [api.name_of(each) for each in map(view.service, displaced) if each is not None]
    if node is None or not names:
        return None
    text = (
        "its move has to pause {}, and Docker would restart {} elsewhere, without its data, if it failed just then; "
        "keep that service with its data, by a constraint or by max-replicas-per-node"
    )
    return api.Reason("policy", text, (api.node_name(node), min(names)))


def find_changed_overlay(view: Snapshot, service: api.ServiceId, node: api.NodeId, leaving: Container[str] = ()) -> str:
    """Return an overlay network of the service that no active task on the node uses; empty if there is none.

    Docker updates the node when such a network is attached or detached. `leaving`: services whose tasks do not count,
    since they may leave the node.
    """
    own = _to_overlays([*filter(is_live, view.tasks_of(service))] or view.tasks_of(service))
    live = (task for task in view.tasks_on(node) if _is_active(task))
    staying = (task for task in live if task.service_id not in leaving)
    return min(own - _to_overlays(staying), default="") if own else ""


def explain_node_write(view: Snapshot, node_id: api.NodeId, effect: str, overlay: str = "") -> api.Reason:
    """Return the refusal of a move that makes Docker update the node, by a mark or by a change of `overlay`.

    `effect` is what Docker would then do to another task, from `find_bystander`.
    """
    node = view.node(node_id)
    name = api.node_name(node) if node is not None else node_id
    if overlay:
        text = "its move changes whether {} is on the network {}, and Docker would {}"
        return api.Reason("policy", text, (name, overlay, effect))
    return api.Reason("policy", "its move has to mark {}, and Docker would {}", (name, effect))


def find_bystander(view: Snapshot, node_id: api.NodeId) -> str:
    """Return what Docker would do to a task if the node were updated, and the remedy; empty if it would do nothing.

    This reads only the node, its tasks and the services. `SlotRules` caches the result until one of these changes.
    """
    node = view.node(node_id)
    if node is None or node.spec.availability != api.Availability.ACTIVE:
        return ""
    tasks = sorted(view.tasks_on(node_id), key=age_key)
    checks = (_find_misplaced, _find_overbooked, _find_lost_resource, _find_outdated)
    return next((effect for find in checks for effect in find(view, node, tasks)), "")


def find_misplaced_sibling(view: Snapshot, service: api.Service, source: api.NodeId) -> api.Reason | None:
    """Return a refusal if a task of the service outside `source` violates the service's constraints; else None.

    After an edit of the placement, Docker might replace that task instead of the one to move.
    """
    constraints = constraints_of(service.spec.task)
    others = {task.node_id for task in view.tasks_of(service.id) if is_live(task)} - {source} if constraints else set()
    for node in filter(None, map(view.node, sorted(others))):
        if unmet := unmet_constraints(constraints, node):
            text = "Docker might replace its task on {} instead, which breaks {}; change the node or the constraint"
            return api.Reason("policy", text, (api.node_name(node), str(unmet[0])))
    return None


def constraints_of(spec: api.TaskSpec) -> tuple[str, ...]:
    """Return the placement constraints of the spec."""
    return spec.placement.constraints if spec.placement is not None else ()


def _is_active(task: api.Task) -> bool:
    return is_live(task) and not has_stopped(task)


def _is_displaced(view: Snapshot, task: api.Task, home: api.Node) -> bool:
    """Return whether Docker would restart the task on `home` normally, but on another node while `home` is paused.

    Among the nodes with capacity, Docker's scheduler prefers the fewest tasks of the service, then the fewest tasks.
    """
    service = view.service(task.service_id)
    placement = (service.spec.task.placement if service is not None else None) or api.Placement()

    def others_on(node: api.Node) -> list[api.Task]:
        return [each for each in view.tasks_on(node.id) if _is_active(each) and each.id != task.id]

    def rank(tasks: Sequence[api.Task]) -> tuple[int, int]:
        return sum(each.service_id == task.service_id for each in tasks), len(tasks)

    at_home, can_leave = rank(others_on(home)), False
    for node in view.nodes():
        if node.id == home.id or not api.node_takes_tasks(node) or unmet_constraints(placement.constraints, node):
            continue
        tasks = others_on(node)
        has_room = all(
            sum(amount(_reservation(each)) for each in (task, *tasks)) <= amount(_resources(node))
            for amount in map(attrgetter, _AMOUNTS)
        )
        if has_room and not 0 < placement.max_replicas <= rank(tasks)[0]:
            if placement.preferences:
                return True
            if rank(tasks) <= at_home:
                return False
            can_leave = True
    return can_leave


def _find_misplaced(view: Snapshot, node: api.Node, tasks: Sequence[api.Task]) -> Iterator[str]:
    for task in filter(is_live, tasks):
        service = view.service(task.service_id)
        if service is not None and (unmet := unmet_constraints(constraints_of(service.spec.task), node)):
            name = api.name_of(service)
            yield f"reject the task of {name} there, which breaks {unmet[0]}; change the constraint of {name}"


def _find_overbooked(view: Snapshot, node: api.Node, tasks: Sequence[api.Task]) -> Iterator[str]:
    """Yield what Docker would do, and the remedy, if the reservations of the tasks exceed the node's CPU or memory.

    Docker's constraint enforcer adds them up in id order. Unlike the scheduler, it also counts finished jobs.
    """
    for field, what in _AMOUNTS.items():
        amount = attrgetter(field)
        holders = [task for task in tasks if is_live(task) and amount(_reservation(task))]
        if sum(amount(_reservation(task)) for task in holders) <= amount(_resources(node)):
            continue
        running = _to_names(view, [task for task in holders if not has_stopped(task)])
        finished = _to_names(view, [task for task in holders if has_stopped(task)])
        effect = f"reject tasks of {', '.join(running or finished)} there"
        if finished:
            jobs = _to_names(view, [task for task in holders if has_stopped(task) and view.service(task.service_id)])
            removal = f"once they are done, 'docker service rm {' '.join(jobs)}' frees it"
            way_out = f"{removal} (Engine 20.10 then also needs a new leader)" if jobs else _NEW_LEADER
            yield f"{effect}, since it still counts the {what} that finished jobs have reserved; {way_out}"
        else:
            yield f"{effect}, since they reserve more {what} than the node has; lower their reservations"


def _find_lost_resource(view: Snapshot, node: api.Node, tasks: Sequence[api.Task]) -> Iterator[str]:
    offered = _resources(node).generic
    left = {amount.kind: amount.value for each in offered if (amount := each.discrete_resource_spec) is not None}
    for task in filter(is_live, tasks):
        for each in task.assigned_generic_resources:
            if (amount := each.discrete_resource_spec) is not None:
                left[amount.kind] = left.get(amount.kind, 0) - amount.value
            if each not in offered if amount is None else left[amount.kind] < 0:
                [name] = _to_names(view, [task])
                yield (
                    f"reject the task of {name} there, whose generic resource is gone or counted twice; restore the "
                    f"resource, or remove {name} if it is a finished job"
                )


def _find_outdated(view: Snapshot, node: api.Node, tasks: Sequence[api.Task]) -> Iterator[str]:
    """Yield what Docker would do, and the remedy, for each global service whose task on the node is outdated.

    Without a live task, the last task counts. Docker's API does not show the ports of a task, so any task from before
    an unfinished update counts as outdated.
    """
    for service in filter(None, map(view.service, sorted({task.service_id for task in tasks}))):
        spec, status = service.spec.task, service.update_status
        if api.mode_of(service.spec) != api.Mode.GLOBAL or unmet_constraints(constraints_of(spec), node):
            continue
        own = [task for task in tasks if task.service_id == service.id]
        current = [task for task in own if is_live(task)] or own[-1:]
        begun = (status.started_at or 0) if status is not None and is_being_updated(service) else 0
        if len(current) > 1 or any(
            task.spec != replace(spec, placement=task.spec.placement) or created_at(task) < begun for task in current
        ):
            name = api.name_of(service)
            # Suggest a rollback only during an update. After a rollback, Docker has no earlier spec, or the broken one.
            can_undo = status is not None and status.state in (api.UpdateState.UPDATING, api.UpdateState.PAUSED)
            yield (
                f"replace the outdated task of {name} there at once; let the update of {name} end, or type "
                f"'docker service {'rollback' if can_undo else 'update --force'} {name}'"
            )


def _to_overlays(tasks: Iterable[api.Task]) -> set[str]:
    """Return the names of the tasks' overlay networks, except ingress, to which all nodes are always attached."""
    networks = (each.network for task in tasks for each in task.networks)
    return {
        api.name_of(network)
        for network in filter(None, networks)
        if (network.driver_state or network.spec.driver_config or api.Driver()).name == "overlay"
        and not network.spec.ingress
    }


def _reservation(task: api.Task) -> api.Resources:
    resources = task.spec.resources
    return (resources.reservations if resources is not None else None) or api.Resources()


def _resources(node: api.Node) -> api.Resources:
    return (node.description.resources if node.description is not None else None) or api.Resources()


def _to_names(view: Snapshot, tasks: Sequence[api.Task]) -> list[str]:
    """Return the names of the services of these tasks, sorted."""
    services = {task.service_id: view.service(task.service_id) for task in tasks}
    return sorted(api.name_of(service) if service is not None else key for key, service in services.items())
