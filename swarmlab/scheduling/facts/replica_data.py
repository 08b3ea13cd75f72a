"""Where the local data of each replica lies.

The store has one resource for each replica that has written to a volume or folder of its node. Its name is
SERVICE.SLOT, so it outlives tasks and services. The `DataKeeper` writes it a moment after a task has started. So
readers add what the tasks of the slot show since, and never depend on that moment.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property, lru_cache

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.framework.store.snapshot import ObjectTable
from swarmlab.plugin.move_rules import split_list
from swarmlab.scheduling.facts.constraint import meets_constraints
from swarmlab.scheduling.facts.data_nodes import (
    DataHome,
    find_binding_data,
    find_common_volume,
    find_lasting_data,
    read_shared_storage,
    remembers_data,
)
from swarmlab.scheduling.facts.mounts import find_mounted_data
from swarmlab.scheduling.facts.task_states import SlotKey, created_at, is_live, may_be_running, tasks_at
from swarmlab.scheduling.moves import is_move

#: Kind of the resources.
DATA_KIND = "swarmlab.data"
DATA_EXTENSION = api.Extension(
    id=api.ExtensionId("swarmlabdata0000000000000"),
    annotations=api.Annotations(DATA_KIND),
    description="the nodes with the local data of each replica, as JSON",
)
#: Most nodes that are stored for one volume or folder of a replica, and most volumes and folders beside its present.
MOST_NODES, MOST_SOURCES = 5, 16
#: Stands for the node of data that was given up.
GIVEN_UP = api.NodeId("")
#: Label of a task of swarmlab 0.6.0: the last node of its slot, and then earlier ones.
_EARLIER_LABEL = "swarmlab.data-nodes"
#: States that show that a task has started. One that was shut down may only have been prepared.
_STARTED = (api.TaskState.STARTING, api.TaskState.RUNNING, api.TaskState.COMPLETE, api.TaskState.FAILED)


class ReplicaData(api.Value, frozen=True):
    """The nodes with the data of one replica."""

    service: str
    slot: int
    #: {volume or folder, the last used first: the node with its data, and then those with earlier copies}
    nodes: Mapping[str, tuple[api.NodeId, ...]] = {}
    #: Tasks that were created until then are included, or overruled by the operator.
    since: api.Instant = api.Instant(0)
    #: When its service was found to be removed; None while that exists.
    removed_at: api.Instant | None = None

    @property
    def name(self) -> str:
        """Name of its resource."""
        return f"{self.service}.{self.slot}"

    def find_home(self, data: Mapping[str, bool]) -> DataHome | None:
        """Return where this result of `find_binding_data` lies; None if the replica has written none of it."""
        homes = [
            DataHome(nodes[0], source, data[source], self.service, self.slot)
            for source, nodes in self.nodes.items()
            if source in data
        ]
        return max(homes, key=lambda home: home.is_certain, default=None)

    def with_tasks(self, slot: Sequence[api.Task]) -> "ReplicaData":
        """Return the record with what the tasks of its slot show. They are sorted by age."""
        record = self if self.nodes else self._with_earlier_label(slot)
        for task in slot:
            if task.node_id and created_at(task) > record.since and _has_written(task):
                sources = find_lasting_data(task.spec)
                record = record._with_node(sources, (task.node_id,), created_at(task), keeps_copies=not is_move(task))
        live = [task for task in slot if is_live(task)]
        if len(live) == 1 and live[0].status.state is api.TaskState.RUNNING:
            # The data was given up for an update, which was then rolled back.
            sources_given_up = [name for name in find_lasting_data(live[0].spec) if record._is_given_up(name)]
            record = record._with_node(sources_given_up, (live[0].node_id,), record.since, keeps_copies=False)
        return record

    def with_running_task(self, task: api.Task, view: Snapshot) -> "ReplicaData":
        """Return the record with the node of the task in place of one that was named for it, and then removed."""
        homes = ((source, self.nodes[source][0]) for source in find_lasting_data(task.spec) if source in self.nodes)
        lost = [source for source, node in homes if node != GIVEN_UP and view.node(node) is None]
        return self._with_node(lost, (task.node_id,), self.since, keeps_copies=False) if lost else self

    def with_choice(self, data: Iterable[str], node: api.NodeId, slot: Iterable[api.Task]) -> "ReplicaData":
        """Return the record after the operator has named the node of the data, or `GIVEN_UP`."""
        since = max([self.since, *(created_at(task) for task in slot if task.node_id)])
        return replace(self._with_node(data, (node,), since, keeps_copies=False), since=since)

    def _is_given_up(self, source: str) -> bool:
        return self.nodes.get(source) == (GIVEN_UP,)

    def _with_earlier_label(self, slot: Sequence[api.Task]) -> "ReplicaData":
        for task in reversed(slot):
            if nodes := split_list(task.annotations.labels.get(_EARLIER_LABEL, "")):
                before = api.Instant(created_at(task) - 1)
                return self._with_node(find_lasting_data(task.spec), map(api.NodeId, nodes), before, keeps_copies=False)
        return self

    def _with_node(
        self, sources: Iterable[str], first: Iterable[api.NodeId], since: api.Instant, *, keeps_copies: bool
    ) -> "ReplicaData":
        nodes, first = dict[str, tuple[api.NodeId, ...]](), tuple(first)
        for source in sources:
            copies = [node for node in self.nodes.get(source, ()) if keeps_copies and node != GIVEN_UP]
            nodes[source] = tuple(dict.fromkeys((*first, *copies)))[:MOST_NODES]
        others = [(source, earlier) for source, earlier in self.nodes.items() if source not in nodes]
        nodes.update(others[:MOST_SOURCES])
        return self if [*nodes.items()] == [*self.nodes.items()] else replace(self, nodes=nodes, since=since)

    def to_payload(self) -> api.AnyValue:
        """Return the payload of its resource."""
        return api.AnyValue(DATA_KIND, msgspec.json.encode(self))


def _has_written(task: api.Task) -> bool:
    """Return whether the task has started. A move counts only once it has succeeded."""
    return task.status.state is api.TaskState.RUNNING if is_move(task) else task.status.state in _STARTED


def to_replica_data(resource: api.Resource | None) -> ReplicaData | None:
    """Return the content of a resource; None if it has another kind, or a client has made it invalid."""
    if resource is None or resource.kind != DATA_KIND or resource.payload is None:
        return None
    return _decode(resource.annotations.name, resource.payload.value)


@lru_cache(1 << 14)
def _decode(name: str, payload: bytes) -> ReplicaData | None:
    try:
        record = msgspec.json.decode(payload, type=ReplicaData)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None  # The keeper writes it again from the tasks.
    is_valid = all(record.nodes.values()) and record.name.lower() == name.lower()
    return record if is_valid else None


def load_replica_data(view: Snapshot, service: api.Service, slot: int) -> ReplicaData:
    """Return the record of a replica, with what its tasks show."""
    empty = ReplicaData(api.name_of(service), slot)
    stored = to_replica_data(view.resource(DATA_KIND, empty.name)) or empty
    tasks = tasks_at(view, SlotKey(service.id, slot))
    record = stored.with_tasks(tasks)
    for task in tasks:
        if task.status.state is api.TaskState.RUNNING and is_live(task) and view.node(task.node_id) is not None:
            record = record.with_running_task(task, view)
    return record


class _RecordIndex:
    """All records of one version of the store."""

    def __init__(self, resources: ObjectTable[api.Resource]) -> None:
        self.by_source: dict[str, list[ReplicaData]] = {}
        #: The names of services are in lower case.
        self.by_service: dict[str, list[ReplicaData]] = {}
        for record in filter(None, map(to_replica_data, resources.rows())):
            self.by_service.setdefault(record.service.lower(), []).append(record)
            for source in record.nodes:
                self.by_source.setdefault(source, []).append(record)


_index_records = lru_cache(1)(_RecordIndex)


class ServiceData:
    """The local data of the replicas of one service, in one view. `spec`: the spec of the service, or a new one."""

    def __init__(self, view: Snapshot, service: api.Service, spec: api.ServiceSpec) -> None:
        self._view, self._service, self._spec = view, service, spec
        self.name = spec.annotations.name
        #: As from `find_binding_data`; empty if the replicas may run anywhere.
        self.sources: Mapping[str, bool] = {}
        mounts = [mount for mount in find_mounted_data(spec.task) if mount.is_local]
        if mounts and remembers_data(view, spec):
            only_reads = not all(mount.is_writable for mount in mounts)
            written = {source for record in self._records for source in record.nodes} if only_reads else set()
            self.sources = find_binding_data(spec, read_shared_storage(view), written)

    @classmethod
    def of_task(cls, view: Snapshot, task: api.Task) -> "ServiceData | None":
        """Return the data for the spec of a task; None if it has no mounts or no service."""
        container = task.spec.container
        service = view.service(task.service_id) if container is not None and container.mounts else None
        return None if service is None else cls(view, service, replace(service.spec, task=task.spec))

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
        if home is not None and self._view.node(home.node) is not None:
            return home
        return self._find_unreported(record) or home or self._inherited.get(slot)

    def _find_unreported(self, record: ReplicaData) -> DataHome | None:
        """Return the node of a task that may have started, although its node has not reported that yet."""
        for task in reversed(tasks_at(self._view, SlotKey(self._service.id, record.slot))):
            if created_at(task) > record.since and may_be_running(self._view, task):
                nodes = dict.fromkeys(find_lasting_data(task.spec), (task.node_id,))
                return replace(record, nodes=nodes).find_home(self.sources)
        return None

    def is_misplaced(self, task: api.Task) -> bool:
        """Return whether the operator has named another node for the data of the task, since it got its node."""
        if not self.sources or not task.node_id:
            return False
        record = load_replica_data(self._view, self._service, task.slot)
        home = record.find_home(self.sources)
        if home is None or created_at(task) > record.since or home.source not in find_lasting_data(task.spec):
            return False
        return home.node != task.node_id and self._view.node(home.node) is not None

    @cached_property
    def common_volume(self) -> str:
        """As from `find_common_volume`."""
        return find_common_volume(self.sources)

    @cached_property
    def may_meet(self) -> bool:
        """Whether two replicas would use one volume, if they met on a node."""
        replicas = self._spec.replicated.replicas if self._spec.replicated is not None else 0
        return bool(self.common_volume) and (replicas > 1 or len(self.common_nodes) > 1)

    @cached_property
    def common_nodes(self) -> Mapping[int, api.NodeId]:
        """{slot: the node with its data in `common_volume`}, also of slots that a scaling has removed."""
        volume = self.common_volume
        return {each.slot: each.nodes[volume][0] for each in self._records if volume in each.nodes}

    def is_used_together(self) -> bool:
        """Return whether some replicas use `common_volume` on one node, as those of a web server may."""
        slots = {task.slot for task in self._view.tasks_of(self._service.id) if is_live(task)}
        nodes = [node for slot in slots if (node := self.common_nodes.get(slot))]
        return len(set(nodes)) < len(nodes)

    @cached_property
    def _inherited(self) -> Mapping[int, DataHome]:
        """By slot, the volume of that name which a removed service has left on a node that the constraints allow."""
        found: dict[int, DataHome] = {}
        for source in (name for name, is_certain in self.sources.items() if is_certain and ".Service." not in name):
            left: list[ReplicaData] = []
            in_use: set[api.NodeId] = set()
            for record in _index_records(self._view.table(api.Resource)).by_source.get(source, ()):
                if self._view.by_name(api.Service, record.service) is None:
                    left.append(record)
                elif ".Task.Slot" not in source:
                    in_use.add(record.nodes[source][0])
            # One that the keeper has not marked yet was removed last.
            left.sort(key=lambda each: (each.removed_at is None, each.removed_at, each.since), reverse=True)
            for record in left:
                node = self._view.node(record.nodes[source][0])
                if node is not None and node.id not in in_use and meets_constraints(self._spec.task, node):
                    home = DataHome(node.id, source, is_certain=True, service=record.service, slot=record.slot)
                    found.setdefault(record.slot, home)
        return found

    def find_other_user(self) -> tuple[str, str, api.NodeId] | None:
        """Return a volume of which this service has no data yet, another service that has, and the node of that."""
        mounts = [mount for mount in find_mounted_data(self._spec.task) if mount.is_plain_volume]
        # A job, such as a backup, needs the data as a replica does.
        spec = replace(self._spec, replicated=api.ReplicatedService()) if self._spec.replicated_job else self._spec
        if not mounts or not remembers_data(self._view, spec):
            return None
        own = {source for record in self._records for source in record.nodes}
        data = find_binding_data(spec, read_shared_storage(self._view), {mount.source for mount in mounts})
        for source in (
            name for name, is_certain in data.items() if is_certain and name not in own and "{{" not in name
        ):
            users = _index_records(self._view.table(api.Resource)).by_source.get(source, ())
            for record in sorted(users, key=lambda each: each.since):
                if self._view.by_name(api.Service, record.service) and self._view.node(record.nodes[source][0]):
                    return source, record.service, record.nodes[source][0]
        return None
