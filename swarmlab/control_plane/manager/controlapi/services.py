"""Services: create, list, update, roll back and delete."""

import random
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import with_defaults
from swarmlab.api.objects import runtime_of
from swarmlab.api.specs import mode_of
from swarmlab.api.validation import check_mode, check_service_spec, raise_invalid
from swarmlab.control_plane.manager.controlapi.lookup import (
    EVERYTHING,
    filter_objects,
    get_object,
    get_object_at,
    kind_name,
    matches_value,
    require_free_name,
)
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import affinity_terms
from swarmlab.plugin.run_times import parse_run_time
from swarmlab.scheduling.allocator import PREDEFINED, find_network, is_ingress
from swarmlab.scheduling.facts.constraint import Constraints
from swarmlab.scheduling.facts.data_nodes import parse_return
from swarmlab.scheduling.facts.job_labels import parse_priority
from swarmlab.scheduling.facts.task_states import is_excluded

#: Most tasks that one service may ask for: so many for each node, and at least `MAX_TASKS` for nodes that join later.
#: Each task takes about 1 KiB of every manager's memory, whether a node has room for it or not.
MAX_TASKS_PER_NODE = 1_000
MAX_TASKS = 100_000


def create_service(
    view: Snapshot, spec: api.ServiceSpec, ids: random.Random, now: api.Instant
) -> tuple[api.Changes, api.Service]:
    """Create a service. The orchestrators then create its tasks.

    Raises:
        InvalidSpec: Also if a port is in use, or a secret or config does not exist.
        NotFound: A network does not exist.
    """
    _check(spec)
    require_free_name(view, api.Service, spec.annotations.name)
    _check_task_count(view, spec)
    _check_references(view, spec)
    _check_ports(view, spec)
    service = api.Service(
        id=api.ServiceId(api.new_id(ids)),
        spec=spec,
        spec_version=api.Version(),
        job_status=api.JobStatus(job_iteration=api.Version(), last_execution=now) if mode_of(spec).is_job else None,
    )
    return api.Changes.atomic(api.Create(service)), service


def get_service(view: Snapshot, service_id: api.ServiceId, insert_defaults: bool = False) -> api.Service:
    """Return the service with this id. `insert_defaults` fills in the parts of the spec that the user left out."""
    service = get_object(view, api.Service, service_id)
    return replace(service, spec=with_defaults(service.spec)) if insert_defaults else service


def list_services(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Service, ...]:
    """Return the matching services, sorted by id."""
    return filter_objects(
        view.services(),
        filters,
        also=lambda service: matches_value(runtime_of(service.spec.task), filters.runtimes),
    )


def update_service(
    view: Snapshot,
    service_id: api.ServiceId,
    version: int,
    spec: api.ServiceSpec | None,
    rollback: api.Rollback,
    now: api.Instant,
) -> tuple[api.Changes, api.Service]:
    """Change the spec of the service, or return to the previous one.

    The current spec becomes the previous one, and the current version becomes the version of the new spec. An update of
    a job starts a new iteration, even if the spec is equal. A rollback swaps both specs and ignores `spec`. `now` is
    the start of a rollback or of a job's iteration.

    Raises:
        InvalidSpec, NotFound: As for a new service.
        Precondition: A rollback without a previous spec.
        Unsupported: A change of the name, the mode, or networks that are set outside of the task spec.
    """
    service = get_object_at(view, api.Service, service_id, version)
    if rollback == api.Rollback.PREVIOUS:
        updated = _rolled_back(view, service, now)
    elif spec is None:
        raise api.InvalidSpec("service spec must be provided")
    else:
        updated = _updated(view, service, spec)
    if mode_of(updated.spec).is_job:
        iteration = service.job_status.job_iteration.index + 1 if service.job_status is not None else 1
        updated = replace(updated, job_status=api.JobStatus(job_iteration=api.Version(iteration), last_execution=now))
    return api.Changes.atomic(api.Update(updated)), updated


def scale_service(view: Snapshot, service: api.Service, replicas: int) -> tuple[api.Changes, api.Service]:
    """Change the replicas of a replicated service, as `update_service` does, without a check of other settings."""
    spec = replace(service.spec, replicated=api.ReplicatedService(replicas))
    check_mode(spec)
    updated = _with_spec(view, service, spec, service.meta.version, None)
    return api.Changes.atomic(api.Update(updated)), updated


def remove_service(view: Snapshot, service_id: api.ServiceId) -> tuple[api.Changes, None]:
    """Delete the service. Its tasks are stopped and deleted."""
    get_object(view, api.Service, service_id)
    return api.Changes.atomic(api.Delete(api.Service, service_id)), None


def list_service_statuses(view: Snapshot, service_ids: Sequence[api.ServiceId]) -> tuple[api.ServiceStatus, ...]:
    """Return the status of each of these services, in the requested order."""
    return tuple(_status(view, service_id) for service_id in service_ids)


def _check(spec: api.ServiceSpec, stored: api.ServiceSpec | None = None) -> None:
    check_service_spec(spec, stored)
    if spec.task.placement is not None:
        Constraints.parse(spec.task.placement.constraints)
    _check_labels(spec.annotations.labels)


def find_invalid_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return {label: its error} of those for which a service would be refused. Kubernetes stores them all the same."""
    found = {}
    for key, value in labels.items():
        try:
            _check_labels({key: value})
        except api.InvalidSpec as error:
            found[key] = str(error)
    return found


def _check_labels(labels: Mapping[str, str]) -> None:
    parse_run_time(labels)
    parse_priority(labels)
    parse_return(labels)
    affinity_terms(labels)


def _updated(view: Snapshot, service: api.Service, spec: api.ServiceSpec) -> api.Service:
    _check(spec, service.spec)
    if spec.annotations.name != service.spec.annotations.name:
        raise api.Unsupported(
            f"renaming services is not supported: {service.spec.annotations.name} to {spec.annotations.name}"
        )
    present, wanted = mode_of(service.spec), mode_of(spec)
    if present is not wanted:
        raise api.Unsupported(
            f"service mode change is not allowed: {service.spec.annotations.name} is {present.value}, "
            f"asked for {wanted.value}"
        )
    if spec.networks != service.spec.networks and spec.task.networks == service.spec.task.networks:
        raise api.Unsupported("changing network in service is not supported: use the networks of the task")
    return _with_spec(view, service, spec, service.meta.version, None)


def _rolled_back(view: Snapshot, service: api.Service, now: api.Instant) -> api.Service:
    if service.previous_spec is None:
        raise api.Precondition(f"service {service.id} does not have a previous spec")
    status = api.UpdateStatus(
        state=api.UpdateState.ROLLBACK_STARTED, started_at=now, message="manually requested rollback"
    )
    return _with_spec(view, service, service.previous_spec, service.previous_spec_version, status)


def _with_spec(
    view: Snapshot,
    service: api.Service,
    spec: api.ServiceSpec,
    version: api.Version | None,
    status: api.UpdateStatus | None,
) -> api.Service:
    """Return the service with another spec. The current one becomes the previous one."""
    if _task_count(spec)[1] > _task_count(service.spec)[1]:
        _check_task_count(view, spec)
    _check_references(view, spec)
    if spec.endpoint != service.spec.endpoint:
        _check_ports(view, spec, own=service.id)
    return replace(
        service,
        spec=spec,
        spec_version=version,
        previous_spec=service.spec,
        previous_spec_version=service.spec_version,
        update_status=status,
    )


def _status(view: Snapshot, service_id: api.ServiceId) -> api.ServiceStatus:
    service = view.service(service_id)
    if service is None:
        return api.ServiceStatus(service_id=service_id)
    tasks = view.tasks_of(service_id)
    # During an update that starts the new task first, a slot has two: it counts once.
    running = len(
        {
            task.slot or task.node_id
            for task in tasks
            if task.status.state == api.TaskState.RUNNING and task.desired_state <= api.TaskState.COMPLETE
        }
    )
    desired, completed = _wanted_now(service, tasks)
    return api.ServiceStatus(
        service_id=service_id, desired_tasks=desired, running_tasks=running, completed_tasks=completed
    )


def _wanted_now(service: api.Service, tasks: Sequence[api.Task]) -> tuple[int, int]:
    """Return how many tasks must run now, and how many tasks of a job's current iteration completed."""
    spec = service.spec
    if spec.replicated is not None:
        return spec.replicated.replicas, 0
    tasks = [task for task in tasks if not is_excluded(task)]
    if spec.global_ is not None:
        return len({task.node_id for task in tasks if task.desired_state == api.TaskState.RUNNING}), 0
    iteration = service.job_status.job_iteration if service.job_status is not None else api.Version()
    present = [task for task in tasks if (task.job_iteration or api.Version()) == iteration]
    completed = sum(1 for task in present if task.status.state == api.TaskState.COMPLETE)
    if spec.replicated_job is not None:
        return spec.replicated_job.max_concurrent, completed
    pending = sum(
        1
        for task in present
        if task.desired_state == api.TaskState.COMPLETE and task.status.state != api.TaskState.COMPLETE
    )
    return pending, completed


def _task_count(spec: api.ServiceSpec) -> tuple[str, int]:
    """Return how many tasks the user asks for, after the field that says it. Nodes limit those of the global modes."""
    if spec.replicated is not None:
        return "replicated.replicas", spec.replicated.replicas
    if spec.replicated_job is not None:
        return "replicated_job.total_completions", spec.replicated_job.total_completions
    return "", 0


def _check_task_count(view: Snapshot, spec: api.ServiceSpec) -> None:
    """Check that the cluster could ever hold the tasks of the service.

    Raises:
        InvalidSpec: There are more than `MAX_TASKS`, and more than `MAX_TASKS_PER_NODE` for each node.
    """
    field, count = _task_count(spec)
    nodes = view.count(api.Node)
    most = max(MAX_TASKS, MAX_TASKS_PER_NODE * nodes)
    if count > most:
        raise_invalid(field, str(count), f"at most {most}, for a cluster with {nodes} node{'s' if nodes != 1 else ''}")


def _check_references(view: Snapshot, spec: api.ServiceSpec) -> None:
    """Check that all objects that the spec refers to exist.

    Raises:
        InvalidSpec: A secret or config with this id and name does not exist, or a network is the ingress network.
        NotFound: A network does not exist.
    """
    container = spec.task.container
    if container is not None:
        _require(view, api.Secret, {ref.secret_id: ref.secret_name for ref in container.secrets})
        _require(view, api.Config, {ref.config_id: ref.config_name for ref in container.configs})
    for attachment in (*spec.task.networks, *spec.networks):
        _check_network(view, attachment.target)


def _check_ports(view: Snapshot, spec: api.ServiceSpec, own: api.ServiceId | None = None) -> None:
    """Check that no other service than `own` publishes the requested ports.

    A port that is published through ingress conflicts with the same port of any other service. Two services may publish
    the same port on hosts, because the scheduler places their tasks on different nodes.

    Raises:
        InvalidSpec: A port is in use. The message contains its owner.
    """
    wanted = {(port.published_port, port.protocol): port.publish_mode for port in _requested_ports(spec)}
    if not wanted:
        return
    for other in view.services():
        if other.id == own:
            continue
        for port in _published(other):
            mode = wanted.get((port.published_port, port.protocol))
            if mode is None or mode == port.publish_mode == api.PublishMode.HOST:
                continue
            kind = "an ingress port" if port.publish_mode == api.PublishMode.INGRESS else "a host-published port"
            raise api.InvalidSpec(
                f"port '{port.published_port}'{_protocol(port)} is already in use by service "
                f"'{other.spec.annotations.name}' ({other.id}) as {kind}"
            )


def _require(view: Snapshot, kind: type[api.Secret | api.Config], names: Mapping[str, str]) -> None:
    """Check that the objects with these ids exist and have these names."""
    present = {key: found.spec.annotations.name for key in names if (found := view.get(kind, key)) is not None}
    missing = [name for key, name in names.items() if present.get(key) != name]
    if missing:
        raise api.InvalidSpec(f"{kind_name(kind)}{'s' if len(missing) > 1 else ''} not found: {', '.join(missing)}")


def _check_network(view: Snapshot, target: str) -> None:
    if target in PREDEFINED:
        return
    network = find_network(view, target)
    if network is None or network.pending_delete:
        raise api.NotFound(f"network {target} not found")
    if is_ingress(network):
        raise api.InvalidSpec(
            f'Service cannot be explicitly attached to the ingress network "{network.spec.annotations.name}"'
        )


def _requested_ports(spec: api.ServiceSpec) -> Iterable[api.PortConfig]:
    """Return the ports that are requested by number."""
    return () if spec.endpoint is None else (port for port in spec.endpoint.ports if port.published_port)


def _published(service: api.Service) -> Iterable[api.PortConfig]:
    """Yield the ports that the service requests by number, and those that are allocated to it."""
    yield from _requested_ports(service.spec)
    if service.endpoint is not None:
        yield from (port for port in service.endpoint.ports if port.published_port)


def _protocol(port: api.PortConfig) -> str:
    return "" if port.protocol == api.PortProtocol.TCP else f"/{port.protocol.name.lower()}"
