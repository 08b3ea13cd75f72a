"""Services that mount a local volume of the same name, and so see the same files only on one node."""

from collections import defaultdict, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.framework.store.snapshot import ObjectTable
from swarmlab.plugin import OWN, affinity_terms
from swarmlab.scheduling.facts.job_labels import GANG_LABEL
from swarmlab.scheduling.facts.mounts import find_mounted_data
from swarmlab.scheduling.facts.task_states import has_stopped, host_ports, is_live, reservations

#: Services that share a volume are placed together only up to this many mounts of it, since the cost is quadratic.
MAX_MOUNTS = 50


def find_named_volumes(spec: api.TaskSpec) -> dict[str, bool]:
    """Return {local volume with a fixed name: whether the task writes to it}."""
    mounts = sorted(find_mounted_data(spec), key=lambda mount: mount.is_writable)
    return {
        one.source: one.is_writable for one in mounts if one.is_default_volume and one.source and "{{" not in one.source
    }


@lru_cache(1)
def _index_mounts(services: ObjectTable[api.Service]) -> dict[str, list[api.Service]]:
    found: dict[str, list[api.Service]] = {}
    for service in services.rows():
        container = service.spec.task.container
        for mount in container.mounts if container is not None else ():
            found.setdefault(mount.source, []).append(service)
    return found


def list_volume_users(view: Snapshot, volume: str, but: str) -> list[api.Service]:
    """Return the services that mount the local volume, sorted by name, except the service named `but`."""
    return [user for name, user in _index_users(view.table(api.Service), volume).items() if name != but]


@lru_cache(8)
def _index_users(services: ObjectTable[api.Service], volume: str) -> dict[str, api.Service]:
    users = sorted(_index_mounts(services).get(volume, ()), key=api.name_of)
    return {api.name_of(each): each for each in users if volume in find_named_volumes(each.spec.task)}


def is_followed(view: Snapshot, volume: str) -> bool:
    """Return whether the volume has few enough mounts (`MAX_MOUNTS`) for its services to be placed together.

    Mounts of finished jobs do not count.
    """
    mounts = _index_mounts(view.table(api.Service)).get(volume, ())
    return len(mounts) <= MAX_MOUNTS or _count_unfinished(view, volume) <= MAX_MOUNTS


@lru_cache(8)
def _count_unfinished(view: Snapshot, volume: str) -> int:
    return sum(not _is_finished_job(view, each) for each in _index_mounts(view.table(api.Service))[volume])


def _is_finished_job(view: Snapshot, service: api.Service) -> bool:
    return api.mode_of(service.spec).is_job and all(map(has_stopped, filter(is_live, view.tasks_of(service.id))))


def keeps_together(view: Snapshot, spec: api.ServiceSpec, volume: str) -> bool:
    """Return whether the services that mount the volume must share a node. They must unless their specs prevent it."""
    if not is_followed(view, volume):
        return False
    others = (each.spec for each in list_volume_users(view, volume, spec.annotations.name))
    specs = [spec, *(each for each in others if each.global_ or (each.replicated and each.replicated.replicas))]
    return len(specs) == 1 or (_fit_one_node(view, specs) and not any(map(_has_gang_or_hard_affinity, specs)))


def _has_gang_or_hard_affinity(spec: api.ServiceSpec) -> bool:
    """Return whether the service is a gang, or has a hard affinity term about another service."""
    labels = spec.annotations.labels
    try:
        terms = affinity_terms(labels).values()
    except api.InvalidSpec:
        return True  # An older version stored the invalid label, which may be meant as a hard term.
    return GANG_LABEL in labels or any(term.hard and term.service != OWN for term in terms)


def _fit_one_node(view: Snapshot, specs: Sequence[api.ServiceSpec]) -> bool:
    """Return whether one task of each service would fit on some empty node together, by host ports and reservations."""
    ports = [port for spec in specs for port in host_ports(api.Endpoint(spec=spec.endpoint))]
    wanted = [reservations(spec.task) for spec in specs]
    cpus, memory = sum(each.nano_cpus for each in wanted), sum(each.memory_bytes for each in wanted)
    sizes = _list_sizes(view.table(api.Node))
    return len(set(ports)) == len(ports) and any(cpus <= size[0] and memory <= size[1] for size in sizes)


@lru_cache(1)
def _list_sizes(nodes: ObjectTable[api.Node]) -> set[tuple[int, int]]:
    totals = (node.description.resources for node in nodes.rows() if node.description is not None)
    return {(0, 0), *((each.nano_cpus, each.memory_bytes) for each in totals if each is not None)}


def group_by_volume(volumes: Mapping[str, Collection[str]]) -> Iterator[Sequence[str]]:
    """Yield the connected components of the keys, where two keys are connected if they share a volume.

    Within a component, each key after the first shares a volume with an earlier key.
    """
    users, seen = defaultdict(list), set()
    for key, names in volumes.items():
        for name in names:
            users[name].append(key)
    for first in volumes:
        group, queue = [], deque([first])
        while queue:
            if (key := queue.popleft()) not in seen:
                seen.add(key)
                group.append(key)
                queue.extend(other for name in volumes[key] for other in users.pop(name, ()))
        if group:
            yield group
