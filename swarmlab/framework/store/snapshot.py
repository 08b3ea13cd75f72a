"""All objects of a cluster at one version, in tables that share what did not change."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import filterfalse
from typing import Any, cast

from swarmlab import api
from swarmlab.framework.store.find import FITS, By, ByName, ByNode, ByService, BySlot, matcher
from swarmlab.framework.store.persistent_map import PersistentMap

_NO_OBJECTS: PersistentMap[str, Any] = PersistentMap()
_NO_NAMES: PersistentMap[str, str] = PersistentMap()


class ObjectTable[T: api.StoreObject]:
    """All objects of one kind at one version. Immutable; the sorted order is computed on first use and cached."""

    __slots__ = ("_ids", "_rows", "names", "objects")

    def __init__(
        self,
        objects: PersistentMap[str, T] = _NO_OBJECTS,
        names: PersistentMap[str, str] = _NO_NAMES,
        ids: tuple[str, ...] | None = None,
    ) -> None:
        #: {id: object}, unsorted.
        self.objects = objects
        #: {name key: id}, for kinds with unique names.
        self.names = names
        self._ids = ids
        self._rows: tuple[T, ...] | None = None

    def cached_ids(self) -> tuple[str, ...] | None:
        """Return the sorted ids if they are cached, otherwise None."""
        return self._ids if self.objects else ()

    def ids(self) -> tuple[str, ...]:
        """Return all ids, sorted."""
        ids = self._ids
        if ids is None:
            ids = self._ids = tuple(sorted(self.objects))
        return ids

    def clear_cache(self) -> None:
        """Drop the cached order. The next call computes it again."""
        self._ids = self._rows = None

    def rows(self) -> tuple[T, ...]:
        """Return all objects, sorted by id."""
        rows = self._rows  # Read once: another thread may clear the cache.
        if rows is None:
            rows = self._rows = tuple(map(self.objects.content().__getitem__, self.ids()))
        return rows


class LargeIdSet:
    """A set of ids that is too large to copy for each change."""

    __slots__ = ("_ordered", "members")

    def __init__(self, members: PersistentMap[str, str]) -> None:
        #: {id: the same id}
        self.members = members
        self._ordered: tuple[str, ...] | None = None

    def ordered(self) -> tuple[str, ...]:
        if self._ordered is None:
            self._ordered = tuple(sorted(self.members))
        return self._ordered


#: The ids of one key: a sorted tuple while they are few.
Bucket = tuple[str, ...] | LargeIdSet

#: Most ids of a tuple. Copying that many costs no more than one change of a map.
FLAT = 48

#: {key: its ids}. Keys without ids are absent.
Index = PersistentMap[object, Bucket]

EMPTY_INDEX: Index = PersistentMap()


def sorted_ids(bucket: Bucket | None) -> tuple[str, ...]:
    """Return the ids of a bucket, sorted. None is an empty bucket."""
    if bucket is None:
        return ()
    return bucket.ordered() if isinstance(bucket, LargeIdSet) else bucket


def bucket_size(bucket: Bucket | None) -> int:
    """Return the number of ids in a bucket. None is an empty bucket."""
    if bucket is None:
        return 0
    return len(bucket.members if isinstance(bucket, LargeIdSet) else bucket)


class IndexUpdate:
    """Collects changes of one index and applies them together. Each id may move once."""

    __slots__ = ("_lost", "gained")

    def __init__(self) -> None:
        #: {key: ids to add to its bucket}
        self.gained: defaultdict[object, list[str]] = defaultdict(list)
        self._lost: defaultdict[object, list[str]] = defaultdict(list)

    def move(self, member: str, before: object, after: object) -> None:
        """Move `member` from the bucket of `before` to that of `after`. A false key has no bucket."""
        if before:
            self._lost[before].append(member)
        if after:
            self.gained[after].append(member)

    def apply_to(self, index: Index) -> Index:
        if not self.gained and not self._lost:
            return index
        written: dict[object, Bucket] = {}
        emptied: list[object] = []
        for key, members in self._lost.items():
            left = _without(index[key], members)
            if left:
                written[key] = left
            else:
                emptied.append(key)
        for key, members in self.gained.items():
            found = written.get(key) if key in self._lost else index.get(key)
            written[key] = _with(found or (), members)
        return index.with_changes(written, emptied)


def _with(bucket: Bucket, members: list[str]) -> Bucket:
    if not isinstance(bucket, LargeIdSet):
        if len(bucket) + len(members) <= FLAT:
            return (*bucket, *members) if not bucket and len(members) == 1 else tuple(sorted((*bucket, *members)))
        members = [*bucket, *members]
        return LargeIdSet(PersistentMap(dict(zip(members, members, strict=True))))
    return LargeIdSet(bucket.members.with_changes(dict(zip(members, members, strict=True))))


def _without(bucket: Bucket, members: list[str]) -> Bucket | None:
    if not isinstance(bucket, LargeIdSet):
        return tuple(filterfalse(set(members).__contains__, bucket)) or None
    left = bucket.members.with_changes({}, members)
    # Half of the limit, so that a bucket near the limit does not change its form with every update.
    return LargeIdSet(left) if len(left) > FLAT // 2 else tuple(sorted(left)) or None


#: {kind: its table}, for all kinds.
Tables = dict[type[Any], ObjectTable[Any]]

#: Name of the only cluster object.
DEFAULT_CLUSTER = "default"


def resource_key(kind: str, name: str) -> str:
    """Return the key of a resource among the names of its table. A name is unique only within its kind."""
    return f"{kind}\0{name}".lower()


class Snapshot:
    """All objects of the cluster at one version.

    Immutable: callers may store it, compare it with a later one and read it from another thread. Each snapshot shares
    all unchanged objects with the one before. Tuples are sorted by id. They are computed on first use and cached until
    the next commit changes their table.
    """

    __slots__ = ("_by_node", "_by_service", "_by_slot", "_hostnames", "_tables", "version")

    def __init__(
        self,
        version: int = 0,
        tables: Tables | None = None,
        by_service: Index = EMPTY_INDEX,
        by_node: Index = EMPTY_INDEX,
        by_slot: Index = EMPTY_INDEX,
        hostnames: Index = EMPTY_INDEX,
    ) -> None:
        #: Number of the commit that created it; 0 for the empty store.
        self.version = version
        self._tables = tables if tables is not None else {kind: ObjectTable() for kind in api.KINDS}
        #: {service id: task ids}, without tasks that have no service.
        self._by_service = by_service
        #: {node id: task ids}, without tasks that have no node.
        self._by_node = by_node
        #: {(service id, slot): task ids}, without tasks that have no service.
        self._by_slot = by_slot
        #: {lower-case host name: node ids}
        self._hostnames = hostnames

    def get[T: api.StoreObject](self, kind: type[T], object_id: str) -> T | None:
        return cast("T | None", self._tables[kind].objects.get(object_id))

    def node(self, node_id: api.NodeId) -> api.Node | None:
        found: api.Node | None = self._tables[api.Node].objects.get(node_id)
        return found

    def service(self, service_id: api.ServiceId) -> api.Service | None:
        found: api.Service | None = self._tables[api.Service].objects.get(service_id)
        return found

    def task(self, task_id: api.TaskId) -> api.Task | None:
        found: api.Task | None = self._tables[api.Task].objects.get(task_id)
        return found

    def network(self, network_id: api.NetworkId) -> api.Network | None:
        return cast("api.Network | None", self._tables[api.Network].objects.get(network_id))

    def secret(self, secret_id: api.SecretId) -> api.Secret | None:
        return cast("api.Secret | None", self._tables[api.Secret].objects.get(secret_id))

    def config(self, config_id: api.ConfigId) -> api.Config | None:
        return cast("api.Config | None", self._tables[api.Config].objects.get(config_id))

    def volume(self, volume_id: api.VolumeId) -> api.Volume | None:
        return cast("api.Volume | None", self._tables[api.Volume].objects.get(volume_id))

    def resource(self, kind: str, name: str) -> api.Resource | None:
        """Return the resource of this kind with this name, ignoring case."""
        holder = self._tables[api.Resource].names.get(resource_key(kind, name))
        return None if holder is None else self.get(api.Resource, holder)

    def cluster(self) -> api.Cluster | None:
        """Return the only cluster object, or None before the cluster is initialized."""
        return self.by_name(api.Cluster, DEFAULT_CLUSTER)

    def all[T: api.StoreObject](self, kind: type[T]) -> tuple[T, ...]:
        return cast("tuple[T, ...]", self._tables[kind].rows())

    def nodes(self) -> tuple[api.Node, ...]:
        return self.all(api.Node)

    def services(self) -> tuple[api.Service, ...]:
        return self.all(api.Service)

    def tasks(self) -> tuple[api.Task, ...]:
        return self.all(api.Task)

    def networks(self) -> tuple[api.Network, ...]:
        return self.all(api.Network)

    def secrets(self) -> tuple[api.Secret, ...]:
        return self.all(api.Secret)

    def configs(self) -> tuple[api.Config, ...]:
        return self.all(api.Config)

    def volumes(self) -> tuple[api.Volume, ...]:
        return self.all(api.Volume)

    def count(self, kind: type[api.StoreObject]) -> int:
        return len(self._tables[kind].objects)

    def tasks_of(self, service_id: api.ServiceId) -> tuple[api.Task, ...]:
        """Return all tasks of the service, dead ones included. The empty id has none."""
        return self._tables[api.Task].objects.select(sorted_ids(self._by_service.get(service_id)))

    def tasks_on(self, node_id: api.NodeId) -> tuple[api.Task, ...]:
        """Return all tasks assigned to the node, dead ones included. The empty id has none."""
        return self._tables[api.Task].objects.select(sorted_ids(self._by_node.get(node_id)))

    def tasks_in(self, service_id: api.ServiceId, slot: int) -> tuple[api.Task, ...]:
        """Return all tasks of this slot of the service. Slot 0 holds all tasks of a global service."""
        return self._tables[api.Task].objects.select(sorted_ids(self._by_slot.get((service_id, slot))))

    def slot_size(self, service_id: api.ServiceId, slot: int) -> int:
        """Return the number of tasks in this slot of the service, dead ones included."""
        return bucket_size(self._by_slot.get((service_id, slot)))

    @property
    def has_shared_slots(self) -> bool:
        """Whether there may be a slot with more than one task. In a new cluster each task has its own."""
        return len(self._by_slot) < len(self._tables[api.Task].objects)

    def shared_slots(self) -> Iterator[tuple[api.Task, ...]]:
        """Yield the tasks of each slot that has more than one, dead ones included. The order is arbitrary."""
        objects = self._tables[api.Task].objects
        for bucket in self._by_slot.values() if self.has_shared_slots else ():
            if type(bucket) is not tuple or len(bucket) > 1:
                yield objects.select(sorted_ids(bucket))

    def by_name[T: api.StoreObject](self, kind: type[T], name: str) -> T | None:
        """Return the object of this kind with this name, ignoring case. Nodes go by host name, tasks by display name.

        Names of nodes and tasks are not unique, those of resources only within one extension. If several match, return
        the first by id; `find` returns all.
        """
        if kind in (api.Node, api.Task, api.Resource):
            return next(iter(self._find(kind, ByName(name))), None)
        table = self._tables[kind]
        holder = table.names.get(name.lower())
        return None if holder is None else cast(T, table.objects[holder])

    def find[T: api.StoreObject](self, kind: type[T], *by: By) -> tuple[T, ...]:
        """Return the objects of this kind that match any of the finders, sorted by id; none without a finder.

        Raises:
            InvalidSpec: A finder does not fit the kind.
        """
        if len(by) == 1:
            return self._find(kind, by[0])
        union = {obj.id: obj for finder in by for obj in self._find(kind, finder)}
        return tuple(union[key] for key in sorted(union))

    def _find[T: api.StoreObject](self, kind: type[T], by: By) -> tuple[T, ...]:
        """Return the objects that match one finder. An index is used if there is one."""
        if kind not in FITS[type(by)]:
            word = api.KINDS[cast(type[api.StoreObject], kind)]
            raise api.InvalidSpec(f"{type(by).__name__} does not find objects of the kind {word}")
        found: Iterable[api.StoreObject | None]
        match by:
            case ByService(service_id):
                found = self.tasks_of(service_id)
            case ByNode(node_id):
                found = self.tasks_on(node_id)
            case BySlot(service_id, slot):
                found = self.tasks_in(service_id, slot)
            case ByName(name) if kind is api.Node:
                found = self.nodes_by_hostname(name)
            case ByName(name) if kind not in (api.Task, api.Resource):
                found = filter(None, (cast("api.StoreObject | None", self.by_name(kind, name)),))
            case _:
                found = filter(matcher(by), cast("tuple[api.StoreObject, ...]", self.all(kind)))
        return cast("tuple[T, ...]", tuple(found))

    def nodes_by_hostname(self, hostname: str) -> tuple[api.Node, ...]:
        """Return all nodes with this host name, ignoring case."""
        return self._tables[api.Node].objects.select(sorted_ids(self._hostnames.get(hostname.lower())))

    def clear_caches(self, successor: Snapshot) -> None:
        """Drop the cached tuples of tables that `successor` does not share, so that old snapshots stay small."""
        for kind, table in self._tables.items():
            if successor._tables[kind] is not table:
                table.clear_cache()

    def table[T: api.StoreObject](self, kind: type[T]) -> ObjectTable[T]:
        """Return the table of one kind, for code that creates the next snapshot or encodes this one."""
        return self._tables[kind]

    def tables(self) -> Tables:
        """Return a new dictionary of all tables, which the caller may change."""
        return self._tables.copy()

    def indexes(self) -> tuple[Index, Index, Index, Index]:
        """Return the indexes: tasks by service, by node and by slot, and nodes by host name."""
        return self._by_service, self._by_node, self._by_slot, self._hostnames

    def __repr__(self) -> str:
        counts = ", ".join(f"{self.count(kind)} {word}s" for kind, word in api.KINDS.items() if self.count(kind))
        return f"Snapshot(version={self.version}, {counts or 'empty'})"


#: The store before its first commit.
EMPTY = Snapshot()
