"""Invariants of every run, and the numbers of its running tasks. Nothing here uses the code that it checks.

Write ownership: users own `spec`, but an update may roll it back. The allocator writes a task's status first, then the
scheduler, then the dispatcher on behalf of the agent. The enforcer may set REJECTED, the reaper and the dispatcher
ORPHANED.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from swarmlab import api
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.scheduling.facts.task_states import is_excluded

_PAUSED = (api.UpdateState.PAUSED, api.UpdateState.ROLLBACK_PAUSED)
_REPLACES, _ORDER = "swarmlab.replaces", "swarmlab.replaces.order"


def check_commit(event: Committed, *, synchronous: bool = True) -> None:
    """Check the invariants of one commit.

    `synchronous` means that each proposal is committed at once. Otherwise it may be based on an older state, and the
    checks for that are left out.

    Raises `InvariantViolation` with all violations.
    """
    errors = [text for change in event.changes if isinstance(change.object, api.Task) for text in _task_errors(change)]
    placed = [task for task in map(_newly_assigned, event.changes) if task is not None]
    for node_id in sorted({task.node_id for task in placed}):
        errors += [*_overcommit_errors(node_id, event.view), *_port_conflicts(node_id, event.view)]
    errors += [text for task in placed for text in _replica_limit_errors(task, placed, event.view)]
    if synchronous:
        errors += [text for change in event.changes for text in _stale_proposal_errors(change, event.view)]
    if errors:
        raise InvariantViolation(f"at version {event.view.version}: " + "; ".join(errors))


def convergence_errors(view: Snapshot, unplaceable: Mapping[str, int] | None = None) -> Iterator[str]:
    """Yield the services with missing or surplus tasks. If tasks may end for good, missing ones are no error."""
    for task in view.tasks():
        if task.service_id and view.service(task.service_id) is None:
            yield f"task {task.id} remains, but its service {task.service_id} was removed"
        if task.node_id and view.node(task.node_id) is None and task.status.state <= api.TaskState.RUNNING:
            yield f"task {task.id} is {task.status.state.name} on node {task.node_id}, which was removed"
    for service in view.services():
        name, spec = service.spec.annotations.name, service.spec
        tasks = view.tasks_of(service.id)
        running = [task for task in tasks if is_running(task)]
        if spec.replicated is not None:
            wanted = spec.replicated.replicas - (unplaceable or {}).get(name, 0)
            slots = len({task.slot for task in running})
            if not (len(running) == slots == wanted or (_may_lack_tasks(service) and len(running) == slots <= wanted)):
                yield f"service {name}: {len(running)} tasks in {slots} slots run, wanted {wanted}"
        elif spec.global_ is not None:
            nodes = sorted(task.node_id for task in running)
            excluded = {task.node_id for task in tasks if is_excluded(task)}.difference(nodes)
            eligible = [
                node.id
                for node in view.nodes()
                if is_schedulable(node) and constraints_match(spec.task.placement, node) and node.id not in excluded
            ]
            if not (nodes == eligible or (_may_lack_tasks(service) and set(nodes) <= set(eligible))):
                yield f"service {name} runs on {nodes}, wanted once on each of {eligible}"
        elif spec.replicated_job is not None:
            iteration = service.job_status.job_iteration if service.job_status is not None else None
            done = {
                task.slot
                for task in tasks
                if task.status.state == api.TaskState.COMPLETE and task.job_iteration == iteration
            }
            if len(done) != spec.replicated_job.total_completions and not _may_lack_tasks(service):
                yield f"job {name}: {len(done)} slots completed, wanted {spec.replicated_job.total_completions}"
        for task in running:
            node = view.node(task.node_id)
            reason = _unavailability(node) or (
                "" if node is None or constraints_match(spec.task.placement, node) else "does not meet its constraints"
            )
            if reason:
                yield f"task {task.id} of {name} runs on node {task.node_id}, which {reason}"


def constraints_match(placement: api.Placement | None, node: api.Node) -> bool:
    """Return whether the node meets the constraints on its labels. Other constraints are ignored."""
    for constraint in placement.constraints if placement is not None else ():
        key, operator, value = re.split(r"\s*(==|!=)\s*", constraint)
        if key.startswith("node.labels."):
            label = node.spec.annotations.labels.get(key.removeprefix("node.labels."), "")
            if (label == value) is not (operator == "=="):
                return False
    return True


def _may_lack_tasks(service: api.Service) -> bool:
    """Return whether the service may have fewer tasks than wanted, because ended ones are not always replaced."""
    if service.update_status is not None and service.update_status.state in _PAUSED:
        return True  # the tasks may have the restart policy of the old spec
    policy = api.restart_policy(service.spec.task)
    job = service.spec.replicated_job is not None
    steady = (api.RestartCondition.ANY, api.RestartCondition.ON_FAILURE) if job else (api.RestartCondition.ANY,)
    return policy.condition not in steady or policy.max_attempts > 0


def is_running(task: api.Task) -> bool:
    """Return whether the task is running and should stay running."""
    return task.status.state == api.TaskState.RUNNING and task.desired_state <= api.TaskState.COMPLETE


def is_schedulable(node: api.Node) -> bool:
    """Return whether the node may get new tasks."""
    return node.status.state == api.NodeState.READY and node.spec.availability == api.Availability.ACTIVE


def _task_errors(change: api.Change) -> Iterator[str]:
    kind, task, old = change.kind, change.object, change.old
    assert isinstance(task, api.Task)
    assert old is None or isinstance(old, api.Task)
    if kind == api.ChangeKind.REMOVED:
        return
    if api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING and not task.node_id:
        yield f"task {task.id} is {task.status.state.name} without a node"
    if task.status.state == api.TaskState.REMOVE:
        yield f"task {task.id} has the status REMOVE, which is only a desired state"
    if old is None:
        return
    if task.status.state < old.status.state:
        yield f"task {task.id}: state went back from {old.status.state.name} to {task.status.state.name}"
    if task.desired_state < old.desired_state:
        yield f"task {task.id}: desired state went back from {old.desired_state.name} to {task.desired_state.name}"
    if old.node_id and task.node_id != old.node_id:
        yield f"task {task.id} changed its node from {old.node_id} to {task.node_id or 'none'}"
    if (task.service_id, task.slot, task.spec) != (old.service_id, old.slot, old.spec):
        yield f"task {task.id} changed its service, slot or spec"


def _newly_assigned(change: api.Change) -> api.Task | None:
    """Return the task if this change assigns it to a node, otherwise None."""
    task, old = change.object, change.old
    if not isinstance(task, api.Task) or not (old is None or isinstance(old, api.Task)):
        return None
    if task.status.state != api.TaskState.ASSIGNED:
        return None
    return task if old is None or old.status.state < api.TaskState.ASSIGNED else None


def _stale_proposal_errors(change: api.Change, view: Snapshot) -> Iterator[str]:
    """Yield errors that a proposal based on the current state cannot have."""
    task = change.object
    if not isinstance(task, api.Task) or change.kind == api.ChangeKind.REMOVED:
        return
    if task.service_id and view.service(task.service_id) is None and task.desired_state < api.TaskState.SHUTDOWN:
        yield f"task {task.id} should run, but its service {task.service_id} was removed"
    node = view.node(task.node_id)
    if task.node_id and node is None and task.status.state <= api.TaskState.RUNNING:
        yield f"task {task.id} is {task.status.state.name} on node {task.node_id}, which does not exist"
    if _newly_assigned(change) is not None and node is not None:
        if not is_schedulable(node):
            yield f"task {task.id} was assigned to node {node.id}, which accepts no tasks"
        if not constraints_match(task.spec.placement, node):
            yield f"task {task.id} was assigned to node {node.id}, which does not meet its constraints"


def _list_holders(node_id: api.NodeId, view: Snapshot) -> list[api.Task]:
    """Return the tasks that use room on the node. One that starts after its predecessor there has stopped uses none."""
    tasks = {
        task.id: task
        for task in view.tasks_on(node_id)
        if api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING
    }
    waiting = {
        task.id
        for task in tasks.values()
        if task.annotations.labels.get(_REPLACES) in tasks and task.annotations.labels.get(_ORDER) == "stop-first"
    }
    return [task for task in tasks.values() if task.id not in waiting]


def _overcommit_errors(node_id: api.NodeId, view: Snapshot) -> Iterator[str]:
    node = view.node(node_id)
    if node is None or node.description is None or node.description.resources is None:
        return
    total = node.description.resources
    taken = [
        task.spec.resources.reservations
        for task in _list_holders(node_id, view)
        if task.spec.resources is not None and task.spec.resources.reservations is not None
    ]
    for what, have, need in (
        ("nano-CPUs", total.nano_cpus, sum(reserved.nano_cpus for reserved in taken)),
        ("bytes of memory", total.memory_bytes, sum(reserved.memory_bytes for reserved in taken)),
        *(
            (kind, _amount(total, kind), sum(_amount(reserved, kind) for reserved in taken))
            for kind in sorted({kind for reserved in taken for kind in _generic_kinds(reserved)})
        ),
    ):
        if need > have:
            yield f"tasks on node {node_id} reserve {need} {what}, it has {have}"


def _port_conflicts(node_id: api.NodeId, view: Snapshot) -> Iterator[str]:
    """Yield host ports that several tasks on the node use."""
    ports: Counter[tuple[str, int]] = Counter()
    for task in _list_holders(node_id, view):
        if task.endpoint is not None:
            ports.update(
                (port.protocol.name.lower(), port.published_port)
                for port in task.endpoint.ports
                if port.publish_mode == api.PublishMode.HOST and port.published_port
            )
    for (protocol, number), count in sorted(ports.items()):
        if count > 1:
            yield f"{count} tasks on node {node_id} use host port {number}/{protocol}"


def _replica_limit_errors(new: api.Task, placed: Sequence[api.Task], view: Snapshot) -> Iterator[str]:
    """Yield an error if the node of a new task has more tasks of the service than allowed.

    Tasks of the same commit with a higher limit do not count: they may belong to a later spec of the service.
    """
    most = _max_replicas(new)
    more = {task.id for task in placed if not 0 < _max_replicas(task) <= most}
    count = sum(
        api.TaskState.ASSIGNED <= task.status.state <= api.TaskState.RUNNING
        and task.desired_state <= api.TaskState.COMPLETE
        for task in view.tasks_on(new.node_id)
        if task.service_id == new.service_id and task.id not in more and not _is_replaced(task, view)
    )
    if 0 < most < count:
        yield f"node {new.node_id} has {count} tasks of service {new.service_id}, wanted at most {most}"


def _is_replaced(task: api.Task, view: Snapshot) -> bool:
    """Return whether the task runs only until a newer one of its slot does, in an update or a drain."""
    return any(
        (other.spec_version != task.spec_version or other.annotations.labels.get(_REPLACES) == task.id)
        and (other.meta.created_at or 0) > (task.meta.created_at or 0)
        and other.status.state <= api.TaskState.RUNNING
        and other.desired_state <= api.TaskState.COMPLETE
        and (task.slot or other.node_id == task.node_id)
        for other in view.tasks_in(task.service_id, task.slot)
    )


def _max_replicas(task: api.Task) -> int:
    return task.spec.placement.max_replicas if task.spec.placement is not None else 0


def _generic_kinds(resources: api.Resources) -> Iterator[str]:
    for resource in resources.generic:
        if resource.discrete_resource_spec is not None:
            yield resource.discrete_resource_spec.kind
        if resource.named_resource_spec is not None:
            yield resource.named_resource_spec.kind


def _amount(resources: api.Resources, kind: str) -> int:
    amount = 0
    for resource in resources.generic:
        discrete, named = resource.discrete_resource_spec, resource.named_resource_spec
        if discrete is not None and discrete.kind == kind:
            amount += discrete.value
        if named is not None and named.kind == kind:
            amount += 1
    return amount


def _unavailability(node: api.Node | None) -> str:
    if node is None:
        return "was removed"
    if node.status.state == api.NodeState.DOWN:
        return "is down"
    return "is drained" if node.spec.availability == api.Availability.DRAIN else ""


class InvariantViolation(AssertionError):
    """A run broke an invariant. The message names it, with ids and version."""


def running_by_node(view: Snapshot) -> dict[str, dict[str, int]]:
    """Return {service name: {hostname: running tasks}}, sorted and without zeros."""
    names = {node.id: hostname(node) for node in view.nodes()}
    table: dict[str, dict[str, int]] = {}
    for service in view.services():
        counts: dict[str, int] = {}
        for task in view.tasks_of(service.id):
            if is_running(task):
                name = names.get(task.node_id, task.node_id)
                counts[name] = counts.get(name, 0) + 1
        table[service.spec.annotations.name] = dict(sorted(counts.items()))
    return dict(sorted(table.items()))


def hostname(node: api.Node) -> str:
    """Return the node's hostname, or its id if it has not reported one."""
    return node.description.hostname if node.description is not None else node.id


_ORCHESTRATORS = frozenset({"replicated", "global", "jobs"})
_UPDATERS = frozenset({"replicated", "global"})

#: {kind: {field: components that may write it}}. `_status_errors` has the rules for the status of a task.
_WRITERS: Mapping[type[api.StoreObject], Mapping[str, frozenset[str]]] = {
    api.Task: {
        # The scheduler stops a task that should move to a node where it does not fit, or that blocks its successor.
        "desired_state": _ORCHESTRATORS | {"enforcer", "reaper", "scheduler"},
        "node_id": frozenset({"scheduler"}),
        "not_before": _ORCHESTRATORS,
        # A queue stores the progress of jobs in labels.
        "annotations": frozenset({"scheduler"}),
        "assigned_generic_resources": frozenset({"scheduler"}),
        "volumes": frozenset({"scheduler"}),
        "endpoint": frozenset({"allocator"}),
        "networks": frozenset({"allocator"}),
    },
    api.Service: {
        "spec": _UPDATERS,
        "spec_version": _UPDATERS,
        "previous_spec": _UPDATERS,
        "previous_spec_version": _UPDATERS,
        # The rollback of a job completes as soon as it begins.
        "update_status": _ORCHESTRATORS,
        "job_status": frozenset({"jobs"}),
        "endpoint": frozenset({"allocator"}),
    },
    api.Volume: {"publish_status": frozenset({"scheduler"})},
    api.Node: {
        "status": frozenset({"dispatcher"}),
        "description": frozenset({"dispatcher"}),
        "role": frozenset({"roles"}),
        # It takes back the demotion of the last manager.
        "spec": frozenset({"roles"}),
        "attachments": frozenset({"allocator"}),
    },
    api.Resource: {"payload": frozenset({"rebalancer", "runtimes", "data", "hard-terms"})},
    api.Network: {"driver_state": frozenset({"allocator"}), "ipam": frozenset({"allocator"})},
    api.Cluster: {
        "network_bootstrap_keys": frozenset({"keymanager"}),
        "encryption_key_lamport_clock": frozenset({"keymanager"}),
    },
}
_CREATORS: Mapping[type[api.StoreObject], frozenset[str]] = {
    # A queue fills the slot of a task that it stops.
    api.Task: _ORCHESTRATORS | {"scheduler"},
    # They hold the rebalancer's persistent state, the run times, where data lies, and the hard terms of plugins.
    api.Extension: frozenset({"rebalancer", "runtimes", "data", "hard-terms"}),
    api.Resource: frozenset({"rebalancer", "runtimes", "data", "hard-terms"}),
    # The ingress network, when the first stock Engine joins.
    api.Network: frozenset({"allocator"}),
}
#: Orchestrators remove the tasks of removed nodes.
_REMOVERS: Mapping[type[api.StoreObject], frozenset[str]] = {
    api.Task: _ORCHESTRATORS | {"reaper"},
    api.Resource: frozenset({"runtimes", "data", "hard-terms"}),
    # Networks whose removal waits until no task uses them.
    api.Network: frozenset({"allocator"}),
}


def check_proposal(source: str, changes: api.Changes, view: Snapshot) -> None:
    """Check a proposal of the component `source`, based on `view`.

    Raises `InvariantViolation` if the component writes fields that it does not own.
    """
    errors = [text for group in changes.expand() for action in group for text in _action_errors(source, action, view)]
    if errors:
        raise InvariantViolation(f"after version {view.version}: " + "; ".join(errors))


def _action_errors(source: str, action: api.Create | api.Update | api.Delete, view: Snapshot) -> Iterator[str]:
    if isinstance(action, api.Delete):
        if source not in _REMOVERS.get(action.kind, ()):
            yield f"{source} removes {action.kind.__name__} {action.id}"
        return
    new = action.object
    kind = type(new)
    if isinstance(action, api.Create):
        if source not in _CREATORS.get(kind, ()):
            yield f"{source} creates {kind.__name__} {new.id}"
        return
    old = view.get(kind, new.id)
    if old is None or old.meta.version != new.meta.version:
        return  # the store will reject it
    for name in kind.__struct_fields__:
        if name == "meta" or getattr(new, name) == getattr(old, name):
            continue
        if isinstance(new, api.Task) and isinstance(old, api.Task) and name == "status":
            yield from _status_errors(source, old, new)
        elif source not in _WRITERS.get(kind, {}).get(name, ()):
            yield f"{source} writes {name} of {kind.__name__} {new.id}"


def _status_errors(source: str, old: api.Task, new: api.Task) -> Iterator[str]:
    was, becomes = old.status.state, new.status.state
    unwanted = becomes == api.TaskState.SHUTDOWN and new.desired_state >= api.TaskState.SHUTDOWN
    if becomes == api.TaskState.ORPHANED:
        allowed = source in ("reaper", "dispatcher")
    elif source == "enforcer":
        allowed = becomes == api.TaskState.REJECTED
    elif was < api.TaskState.PENDING:
        allowed = source == "allocator" and (becomes <= api.TaskState.PENDING or unwanted)
    elif was < api.TaskState.ASSIGNED:
        allowed = source == "scheduler" and (becomes <= api.TaskState.ASSIGNED or unwanted)
    else:
        allowed = source == "dispatcher"
    if not allowed:
        yield f"{source} changes the status of Task {new.id} from {was.name} to {becomes.name}"
