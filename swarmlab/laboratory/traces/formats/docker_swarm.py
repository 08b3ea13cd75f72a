"""Reads the nodes and running tasks of a Docker swarm, from the Docker API or from what `docker inspect` prints.

It only reads: from the Docker API, and from the registries of images that the manager lacks. Files need neither.

All tasks arrive at 0, services in the order of their creation. Nodes that are drained or not ready are down.
Tasks that the input lists begin on their nodes.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from posixpath import normpath
from typing import TYPE_CHECKING, Any

import msgspec
import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import is_pinned
from swarmlab.formats.docker_json import TaskReader, node_from_json, service_from_json
from swarmlab.laboratory.traces.files.documents import ObjectFilter, read_documents
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.nodes.cluster_objects import (
    service_rules,
    suits_node,
    task_kind,
    trace_machine,
    unusual_attributes,
)
from swarmlab.laboratory.traces.nodes.start_nodes import to_start
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    MachineEvent,
    SkippedRows,
    TaskKind,
    Trace,
    build_trace,
    join_names,
)
from swarmlab.scheduling.facts.task_states import has_stopped
from swarmlab.scheduling.rebalancer.guards.docker_promises import UNPINNED_LABEL
from swarmlab.scheduling.rebalancer.guards.rules import JOB_RESTART_DELAY, list_movable_images

if TYPE_CHECKING:
    from swarmlab.edges.docker.image_reader import RegistryLookups

NODES, SERVICES = "docker node inspect $(docker node ls -q)", "docker service inspect $(docker service ls -q)"
TASKS = "docker inspect $(docker service ps -q $(docker service ls -q))"
#: By Engine. Each run of an A/B test reads the swarm, and would exhaust the rate limit of a registry.
_lookups: dict[str, RegistryLookups] = {}


def read_swarm(address: str) -> Trace:
    """Read the swarm of the manager at `address`; "": that of the environment.

    Raises:
        NotFound: No Docker Engine is reachable there.
        InvalidSpec: The Docker Engine is not a manager of a swarm.
    """
    import asyncio  # Slow, and the detection of any format loads this module.

    # The caller may have an event loop, as notebooks do.
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, _read_trace(address)).result()


async def _read_trace(address: str) -> Trace:
    from swarmlab.edges.docker import Engine, EngineApiError, EngineUnavailableError
    from swarmlab.edges.docker.image_reader import ImageReader

    engine = Engine(address or None)
    try:
        nodes, services, tasks = [await engine.get_json(path) for path in ("/nodes", "/services", "/tasks")]
        specs = (service["Spec"] for service in services if "Replicated" in service["Spec"]["Mode"])
        containers = [each for spec in specs if (each := spec["TaskTemplate"].get("ContainerSpec"))]
        images, names = ImageReader(engine, _lookups.setdefault(engine.url, {})), {each["Image"] for each in containers}
        await images.read_engine(names)
        running = {task.service_id for task in TaskReader()(tasks, {}) if _should_run(task)}
        movable = list_movable_images(service_from_json(each) for each in services if each["ID"] in running)
        await images.read_registries(movable, map(_read_node, nodes))
    except EngineUnavailableError as error:
        raise api.NotFound(f"no Docker Engine: {error}") from error
    except EngineApiError as error:
        raise api.InvalidSpec(
            f"the Docker Engine at {engine.url} returned: {error}, wanted: a manager of a swarm"
        ) from error
    finally:
        await engine.close()
    facts = images.facts
    for container in containers:
        _mount_declared_volumes(container, facts.get(container["Image"], api.ImageFacts()))
    trace = trace_from_api(nodes, services, tasks)
    if unread := sorted((names & movable) - facts.keys()):
        notes = [
            f"the image {name} is assumed to declare no volume: {why}" for name, why in sorted(images.errors.items())
        ]
        trace.about = {**trace.about, "unread_images": unread, "notes": [*trace.about.get("notes", ()), *notes]}
    return trace


def _mount_declared_volumes(container: dict[str, Any], image: api.ImageFacts) -> None:
    """Add the anonymous volumes that Docker creates for the image, since they block moves."""
    mounts = container.get("Mounts") or []
    targets = {normpath(mount["Target"]) for mount in mounts}
    declared = [{"Type": "volume", "Target": path} for path in image.volumes if normpath(path) not in targets]
    container["Mounts"] = mounts + declared


def read_docker(path: Path) -> Trace:
    """Read the nodes, services and tasks in a file, or in all files of a folder.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: The file has other objects, such as the short lists of `docker node ls`.
    """
    nodes: list[api.Node] = []
    services: list[api.Service] = []
    tasks: list[Any] = []
    report, seen = SkippedRows(), ObjectFilter()
    for file, item in read_documents(path):
        if not seen.is_new(file, str(item.get("ID", "")) if "Spec" in item else ""):
            continue
        spec = item.get("Spec")
        # YAML may have times that are no texts, and people empty those that they do not want to show.
        data = msgspec.to_builtins({key: value for key, value in item.items() if value != ""})
        if isinstance(spec, dict) and "TaskTemplate" in spec:
            services.append(service_from_json(data))
        elif isinstance(spec, dict) and "Description" in item:
            nodes.append(_read_node(data))
        elif isinstance(spec, dict) and "DesiredState" in item:
            tasks.append(data)
        elif "CurrentState" in item:
            raise api.InvalidSpec(f"{file}: a list of tasks without their ids of nodes, wanted: the output of {TASKS}")
        elif "Hostname" in item:
            raise api.InvalidSpec(f"{file}: a list of nodes without their sizes, wanted: the output of {NODES}")
        elif "Replicas" in item:
            raise api.InvalidSpec(f"{file}: a list of services without their specs, wanted: the output of {SERVICES}")
        else:
            raise api.InvalidSpec(
                f"{file}: an object with {', '.join(list(item)[:5])}, wanted: the output of {NODES}, or of {SERVICES}"
            )
    seen.report(path, report)
    found = _build_trace(nodes, services, tasks, report, str(path))
    found.about = {**found.about, "format": "docker", "file": str(path)}
    return found


def _read_node(data: Any) -> api.Node:
    """Return a node with the role that it should have. It may not have taken it yet, and files may lack its status."""
    node = node_from_json(data)
    return replace(node, role=node.spec.desired_role)


def _with_move_rules(kind: TaskKind, service: api.Service) -> TaskKind:
    """Return the kind with what decides whether the tasks of this replicated service may move."""
    labels = kind.labels if is_pinned(kind.image) else {**kind.labels, UNPINNED_LABEL: "true"}
    return replace(kind, rules=service_rules(service.spec), labels=labels)


def _number_of_tasks(service: api.Service, nodes: Iterable[api.Node]) -> int:
    """Return the number of tasks that a service should have on these nodes at the same time."""
    spec = service.spec
    if spec.replicated is not None:
        return spec.replicated.replicas
    if spec.replicated_job is not None:
        total, at_once = spec.replicated_job.total_completions, spec.replicated_job.max_concurrent
        return min(total or at_once, at_once or total)
    return sum(not _is_down(node) and suits_node(service, node) for node in nodes)


def trace_from_api(nodes: Sequence[Any], services: Sequence[Any], tasks: Sequence[Any]) -> Trace:
    """Build a trace from the responses of the Docker API to `/nodes`, `/services` and `/tasks`."""
    return _build_trace(
        [_read_node(node) for node in nodes],
        [service_from_json(service) for service in services],
        tasks,
        SkippedRows(),
        "the swarm",
    )


def _should_run(task: api.Task) -> bool:
    """Return whether a task is meant to run. A failed one waits for its restart as READY, as does a periodic job."""
    if has_stopped(task) and not _always_restarts(task.spec):
        return False
    if task.desired_state == api.TaskState.READY:
        return (api.restart_policy(task.spec).delay or 0) < JOB_RESTART_DELAY
    return task.desired_state == api.TaskState.RUNNING


def _always_restarts(spec: api.TaskSpec) -> bool:
    return api.restart_policy(spec).condition == api.RestartCondition.ANY


def _count_tasks(services: Sequence[api.Service], nodes: Sequence[api.Node], tasks: Sequence[api.Task]) -> list[int]:
    """Return the number of tasks of each service. Its spec decides only if the source does not show its tasks."""
    listed = {task.service_id for task in tasks}
    running = Counter(task.service_id for task in tasks if _should_run(task))
    counts = []
    for service in services:
        # Docker may have pruned the tasks of a service that has finished.
        can_finish = api.mode_of(service.spec).is_job or not _always_restarts(service.spec.task)
        if service.id in listed or (tasks and can_finish):
            counts.append(running[service.id])
        else:
            counts.append(_number_of_tasks(service, nodes))
    return counts


def _build_trace(
    nodes: list[api.Node], services: list[api.Service], task_objects: Sequence[Any], report: SkippedRows, source: str
) -> Trace:
    """Return the trace of an export or a live swarm. `report` gets what is left out."""
    tasks = sorted(TaskReader()(task_objects, {}), key=lambda task: (task.meta.created_at or 0, task.id))
    nodes.sort(key=lambda node: (api.node_name(node), node.id))
    services.sort(key=lambda service: (service.meta.created_at or 0, service.id))
    labels = unusual_attributes(nodes)  # As --cluster, the nodes get the services of another source.
    kinds = [task_kind(service, service.spec.task, labels, nodes) for service in services]
    kinds = [
        _with_move_rules(kind, service) if service.spec.replicated is not None else kind
        for kind, service in zip(kinds, services, strict=True)
    ]
    hostnames = Counter(map(api.node_name, nodes))
    down = [
        MachineEvent(at=api.Duration(0), machine=place, event="stop")
        for place, node in enumerate(nodes)
        if _is_down(node)
    ]
    place_of = {service.id: place for place, service in enumerate(services)}
    counts = _count_tasks(services, nodes, tasks)
    if idle := [kind.name for kind, count in zip(kinds, counts, strict=True) if not count]:
        report.note(f"jobs and services without running tasks are left out: {join_names(idle)}")
    for service, count in zip(services, counts, strict=True):
        if 0 < count < (wanted := _number_of_tasks(service, nodes)):
            report.note(f"{source} shows only {count} of the {wanted} tasks of {api.name_of(service)} as running")
    kind = np.repeat(np.arange(len(kinds), dtype=np.int32), counts)
    start = np.zeros(len(kind), dtype=np.int64)
    about = {"format": "swarm", "services": len(services), **report.about()}
    machines = [replace(trace_machine(node, hostnames, labels), aliases=_list_aliases(node)) for node in nodes]
    names = {node.id: machine.name for node, machine in zip(nodes, machines, strict=True)}
    #: {service: {name of a container, without the id of its task: its node}}
    placed: dict[int, dict[str, str]] = {}
    for task in filter(_should_run, tasks):
        if task.node_id and (place := place_of.get(task.service_id)) is not None:
            name = f"{kinds[place].name}.{task.slot or task.node_id}"
            placed.setdefault(place, {})[name] = names.get(task.node_id, task.node_id)
    left = {place: iter(own.values()) for place, own in placed.items()}
    of_tasks = [next(left[place], "") if place in left else "" for place in kind.tolist()]
    containers = {name: node for own in placed.values() for name, node in own.items()}
    fields = {"machines": machines, "events": down, **to_start(of_tasks, list(names.values()), source, containers)}
    return build_trace("swarm", kinds, start, kind, start + ENDLESS, kind, about=about, **fields)


def _list_aliases(node: api.Node) -> tuple[str, ...]:
    return (node.id, node.status.addr) if node.status.addr else (node.id,)


def _is_down(node: api.Node) -> bool:
    """Return whether a node runs no tasks."""
    return node.status.state != api.NodeState.READY or node.spec.availability == api.Availability.DRAIN


READERS = {
    "docker": TraceReader(
        "Nodes and services of Docker, as `docker inspect` prints them",
        lambda path, *_: read_docker(path),
        file=lambda start: (
            '"swarmlab-trace"' not in start
            and any(word in start for word in ('"TaskTemplate"', '"Availability"', '"Replicas"', '"DesiredState"'))
        ),
    )
}
