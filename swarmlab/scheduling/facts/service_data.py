"""Finds the *home* of each replica: the node with its own local data, or with a volume that another service shares."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.framework.store.snapshot import ObjectTable
from swarmlab.scheduling.facts.constraint import meets_constraints
from swarmlab.scheduling.facts.data_nodes import (
    RETURN_TO_DATA,
    DataHome,
    find_binding_data,
    find_common_volume,
    find_lasting_data,
    read_shared_storage,
    remembers_data,
)
from swarmlab.scheduling.facts.mounts import find_mounted_data
from swarmlab.scheduling.facts.replica_data import ReplicaData, load_replica_data, to_replica_data
from swarmlab.scheduling.facts.shared_volumes import find_named_volumes, is_followed, keeps_together, list_volume_users
from swarmlab.scheduling.facts.task_states import SlotKey, age_key, created_at, is_live, may_be_running, tasks_at


class _RecordIndex:
    """Index of all `ReplicaData` records in one version of the store, by source and by service."""

    def __init__(self, resources: ObjectTable[api.Resource]) -> None:
        self.by_source: dict[str, list[ReplicaData]] = {}
        #: Keyed by the lower-case name of the service.
        self.by_service: dict[str, list[ReplicaData]] = {}
        for record in filter(None, map(to_replica_data, resources.rows())):
            self.by_service.setdefault(record.service.lower(), []).append(record)
            for source in record.nodes:
                self.by_source.setdefault(source, []).append(record)


_index_records = lru_cache(1)(_RecordIndex)


def find_local_volumes(view: Snapshot, spec: api.ServiceSpec) -> dict[str, bool]:
    """Return {named local volume: whether the service writes it}, without shared or disposable volumes."""
    volumes, spec = find_named_volumes(spec.task), replace(spec, replicated=api.ReplicatedService())
    if not volumes or not remembers_data(view, spec):
        return {}
    local = find_binding_data(spec, read_shared_storage(view), volumes)
    return {name: writes for name, writes in volumes.items() if name in local}


class ServiceData:
    """Answers where the replicas of one service have their local data. `spec` is its current spec, or a new one."""

    def __init__(self, view: Snapshot, service: api.Service, spec: api.ServiceSpec) -> None:
        self._view, self._service, self._spec = view, service, spec
        self._assigned: Mapping[api.TaskId, api.NodeId] = {}
        self.name = spec.annotations.name
        #: {volume or directory that pins the replicas: is certainly node-local}; empty if they may run anywhere.
        self.sources: Mapping[str, bool] = {}
        mounts = [mount for mount in find_mounted_data(spec.task) if mount.is_local]
        if not mounts:
            return
        written = set() if all(mount.is_writable for mount in mounts) else self._find_written()
        if spec.replicated_job is not None:
            self.sources = {
                name: True for name, writes in find_local_volumes(view, spec).items() if writes or name in written
            }
        elif remembers_data(view, spec):
            self.sources = find_binding_data(spec, read_shared_storage(view), written)

    @classmethod
    def of_task(
        cls, view: Snapshot, task: api.Task, assigned: Mapping[api.TaskId, api.NodeId] = {}
    ) -> ServiceData | None:
        """Return the `ServiceData` for a task's own spec; None if the task has no mounts or no service.

        `assigned`: {task: node}, for the placements that the current scheduling round has made since the view.
        """
        container = task.spec.container
        service = view.service(task.service_id) if container is not None and container.mounts else None
        if service is None:
            return None
        data = cls(view, service, replace(service.spec, task=task.spec))
        data._assigned = assigned
        return data

    def _find_written(self) -> set[str]:
        """Return the sources that this service's replicas have written, plus its volumes that any service writes."""
        written = {source for record in self._records for source in record.nodes}
        for volume in find_named_volumes(self._spec.task):
            if not is_followed(self._view, volume):
                continue
            users = list_volume_users(self._view, volume, self.name)
            if self._list_writers(volume) or any(find_named_volumes(each.spec.task)[volume] for each in users):
                written.add(volume)
        return written

    def _list_writers(self, source: str) -> Sequence[ReplicaData]:
        return _index_records(self._view.table(api.Resource)).by_source.get(source, ())

    @property
    def pins_replicas(self) -> bool:
        """Whether the replicas wait for their data node even while it is down. Bind mounts need a label for that."""
        has_label = RETURN_TO_DATA in self._spec.annotations.labels
        return any(is_certain or has_label for is_certain in self.sources.values())

    @cached_property
    def volumes(self) -> Sequence[str]:
        """The local volumes for which the replicas must run on the same node as other services that mount them."""
        return [name for name in self._followed if keeps_together(self._view, self._spec, name)]

    @property
    def _followed(self) -> Sequence[str]:
        return [
            name
            for name in find_named_volumes(self._spec.task)
            if name in self.sources and is_followed(self._view, name)
        ]

    @cached_property
    def _records(self) -> Sequence[ReplicaData]:
        return _index_records(self._view.table(api.Resource)).by_service.get(api.name_of(self._service).lower(), ())

    @cached_property
    def slots(self) -> Collection[int]:
        """The slots whose data is on a node, also those that a scaling has removed."""
        homes = ((each.slot, each.find_home(self.sources)) for each in (self._records if self.sources else ()))
        return {slot for slot, home in homes if home is not None and self._view.node(home.node) is not None}

    def find_home(self, slot: int) -> DataHome | None:
        """Return where the data of the replica lies; None if it has none yet. The node may be gone."""
        if not self.sources:
            return None
        record = load_replica_data(self._view, self._service, slot)
        home = record.find_home(self.sources)
        if self._spec.replicated_job is not None:
            return self._find_job_home(slot, home)
        if home is not None and self._view.node(home.node) is not None:
            return home if home.is_certain else self._copies.get(home.node, home)
        if unreported := self._find_unreported(record):
            return unreported
        if home is None and slot in self._inherited:
            return self._inherited[slot]
        if joined := self._joined.get(slot):
            # The node is only a preference if the replica's own data was given up, or if waiting could block it.
            return joined._replace(is_optional=home is not None or self._may_conflict(joined))
        return home

    def _may_conflict(self, home: DataHome) -> bool:
        """Return whether the home node is up, but the volume's other services may leave no way to run there."""
        return home.source not in self.volumes and api.node_takes_tasks(self._view.node(home.node))

    def _find_job_home(self, slot: int, own: DataHome | None) -> DataHome | None:
        """Return the home of a job's slot: a node where another service has its volume, chosen round-robin by slot.

        `own`: the node where the slot has run before, which is only a preference.
        """
        of_services = [each for each in self._copies.values() if not each.is_optional]
        copies = of_services or [*self._inherited.values()] or [*self._copies.values()]
        if not copies:
            return None if own is None else own._replace(is_optional=True)  # The job's own data may be scratch space.
        best = copies[0]
        ready = [
            each for each in copies if each.source == best.source and api.node_takes_tasks(self._view.node(each.node))
        ]
        home = ready[slot % len(ready)] if ready else best
        return home._replace(is_optional=home.is_optional or self._may_conflict(home))

    def _list_placed(self, service: api.Service, volume: str) -> Iterator[api.NodeId]:
        for task in sorted(filter(is_live, self._view.tasks_of(service.id)), key=age_key):
            node = task.node_id or self._assigned.get(task.id)
            if node and volume in find_named_volumes(task.spec):
                yield node

    @cached_property
    def _copies(self) -> Mapping[api.NodeId, DataHome]:
        """{node: home}, best first, for the nodes that meet the constraints and where others use the same volumes."""
        found: dict[api.NodeId, list[DataHome]] = {}
        for volume in self._followed:
            nodes, has_service = self._locate(volume)
            # A volume that only jobs use may be a cache, so jobs do not wait for its node.
            is_optional = self._spec.replicated_job is not None and not has_service
            for node in map(self._view.node, nodes):
                if node is not None and meets_constraints(self._spec.task, node):
                    home = DataHome(
                        node.id, volume, is_certain=True, service=self.name, slot=0, is_optional=is_optional
                    )
                    found.setdefault(node.id, []).append(home)

        def rank(node: api.NodeId) -> tuple[int, int, bool]:
            awaited = sum(not home.is_optional for home in found[node])
            return -awaited, -len(found[node]), not api.node_takes_tasks(self._view.node(node))

        return {node: min(found[node], key=lambda home: home.is_optional) for node in sorted(found, key=rank)}

    def _locate(self, volume: str) -> tuple[Iterable[api.NodeId], bool]:
        """Return the nodes on which other services use the volume, and whether any of its users is not a job.

        The nodes are those of writing services, or else of writing jobs, or else of readers.
        """
        view = self._view
        nodes, jobs, readers = list[api.NodeId](), list[api.NodeId](), list[api.NodeId]()
        for record in sorted(self._list_writers(volume), key=lambda each: (each.slot, each.since, each.service)):
            if (owner := view.by_name(api.Service, record.service)) and owner.id != self._service.id:
                nodes.append(record.nodes[volume][0])
        has_service = bool(nodes)
        for user in list_volume_users(view, volume, self.name):
            placed = [*self._list_placed(user, volume)]
            # A global service on many nodes says nothing about where the data is.
            if not api.mode_of(user.spec).is_global or len(set(placed)) == 1:
                has_service |= not api.mode_of(user.spec).is_job
                ready = (node for node in placed if api.node_takes_tasks(view.node(node)))
                writers = jobs if api.mode_of(user.spec).is_job else nodes
                (writers if find_named_volumes(user.spec.task)[volume] else readers).extend(ready)
        return dict.fromkeys([*filter(view.node, nodes)] or jobs or readers), has_service

    @cached_property
    def _joined(self) -> Mapping[int, DataHome]:
        """{slot: home on a node where other services use the same volume}, at most one new replica for each node."""
        if not self._copies:
            return {}
        live = sorted(filter(is_live, self._view.tasks_of(self._service.id)), key=age_key)
        nodes = {task.slot: node for task in live if (node := task.node_id or self._assigned.get(task.id))}
        nodes |= {slot: node for slot, node in self.common_nodes.items() if slot in self.slots}
        joined = {slot: self._copies[node] for slot, node in nodes.items() if node in self._copies}
        pending = {task.slot for task in live if not task.node_id} if live else {1}
        new = pending.difference(self.common_nodes)
        inherited = {slot: home.node for slot, home in self._inherited.items() if slot in new}
        taken = {*nodes.values(), *inherited.values()}
        free = (home for node, home in self._copies.items() if node not in taken)
        return joined | dict(zip(sorted(pending.difference(joined, inherited, self.slots)), free, strict=False))

    def _find_unreported(self, record: ReplicaData) -> DataHome | None:
        """Return a home on the node of a task that may have started without a report yet; None if there is none."""
        for task in reversed(tasks_at(self._view, SlotKey(self._service.id, record.slot))):
            if created_at(task) > record.since and may_be_running(self._view, task):
                nodes = dict.fromkeys(find_lasting_data(task.spec), (task.node_id,))
                return replace(record, nodes=nodes).find_home(self.sources)
        return None

    def is_misplaced(self, task: api.Task) -> bool:
        """Return whether the operator has named another node for the task's data since the task got its node."""
        if not self.sources or not task.node_id:
            return False
        record = load_replica_data(self._view, self._service, task.slot)
        home = record.find_home(self.sources)
        if home is None or created_at(task) > record.since or home.source not in find_lasting_data(task.spec):
            return False
        return home.node != task.node_id and self._view.node(home.node) is not None

    @cached_property
    def common_volume(self) -> str:
        """A local volume whose name is the same for all replicas; empty if there is none."""
        return find_common_volume(self.sources)

    @cached_property
    def may_share_volume(self) -> bool:
        """Whether two replicas would share one volume if they were placed on the same node."""
        replicas = self._spec.replicated.replicas if self._spec.replicated is not None else 0
        return bool(self.common_volume) and (replicas > 1 or len(self.common_nodes) > 1)

    @cached_property
    def common_nodes(self) -> Mapping[int, api.NodeId]:
        """{slot: the node that holds its data in `common_volume`}, including slots that a scale-down has removed."""
        volume = self.common_volume
        return {each.slot: each.nodes[volume][0] for each in self._records if volume in each.nodes}

    def is_used_together(self) -> bool:
        """Return whether several live replicas already share `common_volume` on one node, as web servers may."""
        slots = {task.slot for task in self._view.tasks_of(self._service.id) if is_live(task)}
        nodes = [node for slot in slots if (node := self.common_nodes.get(slot))]
        return len(set(nodes)) < len(nodes)

    @cached_property
    def _inherited(self) -> Mapping[int, DataHome]:
        """{slot: home}, for volumes of the same name that a removed service has left on a node that is allowed."""
        found: dict[int, DataHome] = {}
        for source in (name for name, is_certain in self.sources.items() if is_certain and ".Service." not in name):
            left: list[ReplicaData] = []
            in_use: list[ReplicaData] = []
            for record in self._list_writers(source):
                if self._view.by_name(api.Service, record.service) is None:
                    left.append(record)
                elif ".Task.Slot" not in source:
                    in_use.append(record)
            # Most recently removed first. A record without `removed_at` is the newest, since it is not marked yet.
            left.sort(key=lambda each: (each.removed_at is None, each.removed_at, each.since), reverse=True)
            for record in left:
                node = self._view.node(record.nodes[source][0])
                if (
                    node is not None
                    and self._may_inherit(record, source, in_use)
                    and meets_constraints(self._spec.task, node)
                ):
                    home = DataHome(node.id, source, is_certain=True, service=record.service, slot=record.slot)
                    found.setdefault(record.slot, home)
        return found

    def _may_inherit(self, left: ReplicaData, source: str, in_use: Sequence[ReplicaData]) -> bool:
        """Return whether to reuse the volume that a removed service has `left`, rather than a copy that is in use."""
        users = [each.service for each in in_use if each.nodes[source][0] == left.nodes[source][0]]
        if users:
            is_joined = left.service != self.name and source in self._followed
            return self.name not in users and not is_joined
        others = [each for each in in_use if each.service != self.name]
        siblings = {each.nodes[source][0] for each in self._list_writers(source) if each.service == left.service}
        starts = (each.since for each in others if each.nodes[source][0] not in siblings)
        is_stale = any(since > left.removed_at for since in starts) if left.removed_at else False
        return not others or (source in find_lasting_data(self._spec.task) and not is_stale)
