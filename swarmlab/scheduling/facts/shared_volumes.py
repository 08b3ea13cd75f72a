"""Services that mount a local volume of the same name, and so see the same files only on one node."""

from collections import defaultdict, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.framework.store.snapshot import ObjectTable
from swarmlab.scheduling.facts.mounts import find_mounted_data


def find_named_volumes(spec: api.TaskSpec) -> dict[str, bool]:
    """Return {local volume with a fixed name: whether the task writes to it}."""
    mounts = sorted(find_mounted_data(spec), key=lambda mount: mount.is_writable)
    return {
        one.source: one.is_writable for one in mounts if one.is_plain_volume and one.source and "{{" not in one.source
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
    """Return the services that mount the volume, by name, without the one named `but`."""
    users = {api.name_of(each): each for each in _index_mounts(view.table(api.Service)).get(volume, ())}
    return [
        users[name] for name in sorted(users) if name != but and volume in find_named_volumes(users[name].spec.task)
    ]


def group_by_volume(volumes: Mapping[str, Collection[str]]) -> Iterator[Sequence[str]]:
    """Yield the keys that common volumes connect. In a group, each later key shares a volume with an earlier one."""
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
