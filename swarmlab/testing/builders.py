"""Builders of nodes, services and tasks."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from swarmlab import api
from swarmlab.framework.store import EMPTY, Snapshot, apply
from swarmlab.plugin import RunTimeHistory
from swarmlab.scheduling.scheduler.views.run_times import save_run_times, to_ended_run, with_runs
from swarmlab.testing.clock import START

#: Nano-CPUs of one core.
CPU = 10**9
#: Bytes of one MiB.
MIB = 2**20


def a_node(
    name: str,
    *,
    cpus: float = 4,
    memory: int = 4096 * MIB,
    generic: str = "",
    labels: Mapping[str, str] | None = None,
    engine: Mapping[str, str] | None = None,
    state: api.NodeState = api.NodeState.READY,
    availability: api.Availability = api.Availability.ACTIVE,
    platform: api.Platform | None = api.Platform("x86_64", "linux"),  # noqa: B008 - immutable
    plugins: Sequence[tuple[str, str]] | None = None,
    hostname: str = "",
    address: str = "",
    **more: Any,
) -> api.Node:
    """Return a node, by default ready and active. `generic` has other resources, such as `"gpu=2"`.

    If `plugins` and `engine` are None, it has no engine description.
    """
    resources = api.Resources(int(cpus * CPU), memory, api.parse_generic_resources(generic) if generic else ())
    known = plugins is not None or engine is not None
    about = api.EngineDescription(
        labels=dict(engine or {}), plugins=tuple(api.PluginDescription(kind, called) for kind, called in plugins or ())
    )
    return api.Node(
        id=api.NodeId(name),
        spec=api.NodeSpec(annotations=api.Annotations(labels=dict(labels or {})), availability=availability),
        status=api.NodeStatus(state=state, addr=address),
        description=api.NodeDescription(
            hostname=hostname or f"host-{name}", resources=resources, platform=platform, engine=about if known else None
        ),
        **more,
    )


def a_spec(
    *,
    cpus: float = 0,
    memory: int = 0,
    generic: str = "",
    constraints: Sequence[str] = (),
    preferences: Sequence[str] = (),
    platforms: Sequence[api.Platform] = (),
    max_replicas: int = 0,
    mounts: Sequence[api.Mount] = (),
    logs: str = "",
    limit_cpus: float = 0,
    limit_memory: int = 0,
) -> api.TaskSpec:
    """Return the spec of a task with these reservations, limits and placement rules."""
    wanted = api.Resources(int(cpus * CPU), memory, api.parse_generic_resources(generic) if generic else ())
    limits = api.Resources(int(limit_cpus * CPU), limit_memory) if limit_cpus or limit_memory else None
    return api.TaskSpec(
        container=api.ContainerSpec(image="box", mounts=tuple(mounts)),
        resources=api.ResourceRequirements(reservations=wanted, limits=limits)
        if cpus or memory or generic or limits
        else None,
        placement=api.Placement(
            constraints=tuple(constraints),
            preferences=tuple(api.PlacementPreference(api.SpreadOver(key)) for key in preferences),
            platforms=tuple(platforms),
            max_replicas=max_replicas,
        ),
        log_driver=api.Driver(logs) if logs else None,
    )


def a_service(
    name: str,
    replicas: int = 1,
    *,
    version: int = 1,
    labels: Mapping[str, str] | None = None,
    mode: str = "replicated",
    port: int = 0,
    **asks: Any,
) -> api.Service:
    """Return a service with its name as id. `asks` are arguments of `a_spec`."""
    spec = api.ServiceSpec(
        annotations=api.Annotations(name, dict(labels or {})),
        task=asks.pop("spec", None) or a_spec(**asks),
        replicated=api.ReplicatedService(replicas) if mode == "replicated" else None,
        global_=api.GlobalService() if mode == "global" else None,
    )
    return api.Service(
        id=api.ServiceId(name),
        spec=spec,
        spec_version=api.Version(version),
        endpoint=an_endpoint(port) if port else None,
    )


def an_endpoint(*ports: int) -> api.Endpoint:
    """Return an endpoint that publishes these ports on the host."""
    return api.Endpoint(
        ports=tuple(
            api.PortConfig(target_port=port, published_port=port, publish_mode=api.PublishMode.HOST) for port in ports
        )
    )


def a_task(
    name: str,
    of: api.Service | None = None,
    *,
    node: str = "",
    state: api.TaskState = api.TaskState.PENDING,
    desired: api.TaskState = api.TaskState.RUNNING,
    slot: int = 1,
    given: Iterable[api.GenericResource] = (),
    **asks: Any,
) -> api.Task:
    """Return a task of the service, or one without a service. `asks` are arguments of `a_spec`, or fields of Task."""
    fields: dict[str, Any] = {key: asks.pop(key) for key in list(asks) if key in api.Task.__struct_fields__}
    if of is not None:
        fields = {
            "service_id": of.id,
            "spec_version": of.spec_version,
            "service_annotations": of.spec.annotations,
            "spec": of.spec.task,
            "endpoint": of.endpoint,
        } | fields
    fields.setdefault("spec", a_spec(**asks))
    return api.Task(
        id=api.TaskId(name),
        slot=slot,
        node_id=api.NodeId(node),
        status=api.TaskStatus(state=state),
        desired_state=desired,
        assigned_generic_resources=tuple(given),
        **fields,
    )


def tasks_of(service: api.Service, count: int, **fields: Any) -> list[api.Task]:
    """Return `count` tasks of the service: web.01, web.02 ..."""
    return [a_task(f"{service.id}.{slot:02}", service, slot=slot, **fields) for slot in range(1, count + 1)]


def a_history(*ended: tuple[api.Task, Iterable[api.Duration]]) -> list[api.StoreObject]:
    """Return the objects that hold a cluster's run times. `ended`: a task, and the run times of ended tasks like it."""
    runs = [to_ended_run(task, duration, START) for task, durations in ended for duration in durations]
    actions = save_run_times(EMPTY, with_runs(RunTimeHistory(), runs, 0))
    return [action.object for action in actions if isinstance(action, api.Create)]


def a_view(*objects: api.StoreObject, at: api.Instant = START) -> Snapshot:
    """Return a store snapshot with these objects. For the `view` of a hook, use `a_cluster(...).view` instead."""
    return apply(EMPTY, api.Changes.each(map(api.Create, objects)).groups, at, 1).snapshot
