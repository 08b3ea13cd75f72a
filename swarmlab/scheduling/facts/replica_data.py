"""Records which nodes hold the local data of each replica.

The store has one resource for each replica that has written to a volume or directory of its node. Its name is
SERVICE.SLOT, so it outlives tasks and services. The `DataKeeper` writes it shortly after a task has started. Readers
add what the slot's newer tasks show, so they never depend on that delay.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.nodes import START_REFUSED
from swarmlab.framework.store import Snapshot
from swarmlab.framework.store.snapshot import ObjectTable
from swarmlab.plugin.move_rules import split_list
from swarmlab.scheduling.facts.data_nodes import (
    DataHome,
    find_lasting_data,
)
from swarmlab.scheduling.facts.task_states import SlotKey, created_at, is_live, node_is_lost, tasks_at
from swarmlab.scheduling.moves import is_move

#: Kind of the store resources that hold a `ReplicaData`.
DATA_KIND = "swarmlab.data"
DATA_EXTENSION = api.Extension(
    id=api.ExtensionId("swarmlabdata0000000000000"),
    annotations=api.Annotations(DATA_KIND),
    description="the nodes with the local data of each replica, as JSON",
)
#: Limits of one replica's record: nodes per volume or directory, and volumes and directories that it no longer mounts.
MAX_NODES, MAX_SOURCES = 5, 16
#: Placeholder node id for data that the operator has given up.
GIVEN_UP = api.NodeId("")
#: Task label that swarmlab 0.6.0 wrote: the slot's latest node, followed by its earlier nodes.
_EARLIER_LABEL = "swarmlab.data-nodes"
#: Prefix of the error with which a stock Docker Engine reports that a container never started (`START_REFUSED`).
_REFUSED_BY_DOCKER = "starting container failed"
#: If a node is still alive this long after a new node claimed its identity, the machine was cloned, not rejoined. The
#: old node then keeps its data.
_REJOIN_OVERLAP = 5 * api.MINUTE


class ReplicaData(api.Value, frozen=True):
    """The nodes with the data of one replica."""

    service: str
    slot: int
    #: {volume or directory, most recently used first: the node with the current data, then nodes with older copies}
    nodes: Mapping[str, tuple[api.NodeId, ...]] = {}
    #: Tasks created up to this time are already reflected in `nodes`, or overruled by the operator.
    since: api.Instant = api.Instant(0)
    #: When the replica's service was found to be removed; None while the service exists.
    removed_at: api.Instant | None = None

    @property
    def name(self) -> str:
        """Name of the store resource of this record: SERVICE.SLOT."""
        return f"{self.service}.{self.slot}"

    def find_home(self, data: Mapping[str, bool]) -> DataHome | None:
        """Return the node that holds one of the sources in `data`; None if the replica has written none of them.

        `data` is {volume or directory: is certainly node-local}. A certainly local source is preferred.
        """
        homes = [
            DataHome(nodes[0], source, data[source], self.service, self.slot)
            for source, nodes in self.nodes.items()
            if source in data
        ]
        return max(homes, key=lambda home: home.is_certain, default=None)

    def with_tasks(self, slot: Sequence[api.Task]) -> ReplicaData:
        """Return the record updated with the nodes where the slot's tasks have run. `slot` is sorted oldest first."""
        record = self if self.nodes else self._with_earlier_label(slot)
        for task in slot:
            if task.node_id and created_at(task) > record.since and _has_written(task):
                sources = find_lasting_data(task.spec)
                record = record._with_node(sources, (task.node_id,), created_at(task), keeps_copies=not is_move(task))
        live = [task for task in slot if is_live(task)]
        if len(live) == 1 and live[0].status.state is api.TaskState.RUNNING:
            # Restore data that was given up for an update which was then rolled back: the old task still runs.
            sources_given_up = [name for name in find_lasting_data(live[0].spec) if record._is_given_up(name)]
            record = record._with_node(sources_given_up, (live[0].node_id,), record.since, keeps_copies=False)
        return record

    def with_running_task(self, task: api.Task, view: Snapshot) -> ReplicaData:
        """Return the record with the running task's node as the data node, if another node wrongly has that role.

        That happens if a failed successor ran elsewhere, or if the recorded node was removed.
        """
        homes = {source: self.nodes[source] for source in find_lasting_data(task.spec) if source in self.nodes}
        lost = [source for source, nodes in homes.items() if nodes[0] != GIVEN_UP and view.node(nodes[0]) is None]
        if lost:
            return self._with_node(lost, (task.node_id,), self.since, keeps_copies=False)
        behind = [source for source, nodes in homes.items() if task.node_id in nodes[1:]]
        return self._with_node(behind, (task.node_id,), self.since, keeps_copies=True) if behind else self

    def with_rejoined(self, view: Snapshot, slot: Iterable[api.Task] = ()) -> ReplicaData:
        """Return the record with the new node ids of machines that have left the cluster and rejoined it."""
        lost = [node for each in self.nodes.values() for node in each if node_is_lost(view.node(node))]
        ids = _find_rejoined(view.table(api.Node)) if lost else {}
        if ids.keys().isdisjoint(lost):
            return self
        nodes = {source: tuple(dict.fromkeys(ids.get(one, one) for one in each)) for source, each in self.nodes.items()}
        since = max([self.since, *(created_at(task) for task in slot if task.node_id in ids)])
        return replace(self, nodes=nodes, since=since)

    def with_choice(self, data: Iterable[str], node: api.NodeId, slot: Iterable[api.Task]) -> ReplicaData:
        """Return the record after the operator has set the node of the sources in `data`, or `GIVEN_UP`."""
        since = max([self.since, *(created_at(task) for task in slot if task.node_id)])
        return replace(self._with_node(data, (node,), since, keeps_copies=False), since=since)

    def _is_given_up(self, source: str) -> bool:
        return self.nodes.get(source) == (GIVEN_UP,)

    def _with_earlier_label(self, slot: Sequence[api.Task]) -> ReplicaData:
        for task in reversed(slot):
            if nodes := split_list(task.annotations.labels.get(_EARLIER_LABEL, "")):
                before = api.Instant(created_at(task) - 1)
                return self._with_node(find_lasting_data(task.spec), map(api.NodeId, nodes), before, keeps_copies=False)
        return self

    def _with_node(
        self, sources: Iterable[str], first: Iterable[api.NodeId], since: api.Instant, *, keeps_copies: bool
    ) -> ReplicaData:
        nodes, first = dict[str, tuple[api.NodeId, ...]](), tuple(first)
        for source in sources:
            copies = [node for node in self.nodes.get(source, ()) if keeps_copies and node != GIVEN_UP]
            nodes[source] = tuple(dict.fromkeys((*first, *copies)))[:MAX_NODES]
        others = [(source, earlier) for source, earlier in self.nodes.items() if source not in nodes]
        nodes.update(others[:MAX_SOURCES])
        return self if [*nodes.items()] == [*self.nodes.items()] else replace(self, nodes=nodes, since=since)

    def to_payload(self) -> api.AnyValue:
        """Return the record as the JSON payload of its store resource."""
        return api.AnyValue(DATA_KIND, msgspec.json.encode(self))


def _has_written(task: api.Task) -> bool:
    """Return whether the task has started, and so may have written data.

    The new task of a move counts only while it runs, so that a failed move does not change the data node.
    """
    status = task.status
    if is_move(task) or status.state is api.TaskState.RUNNING:
        return status.state is api.TaskState.RUNNING
    if status.state is api.TaskState.STARTING:
        return not is_live(task)  # It is being stopped, so the result of its start may never be reported.
    if status.state is api.TaskState.FAILED:
        return status.cause != START_REFUSED and not status.err.startswith(_REFUSED_BY_DOCKER)
    return status.state is api.TaskState.COMPLETE  # A SHUTDOWN task may never have started.


@lru_cache(1)
def _find_rejoined(table: ObjectTable[api.Node]) -> dict[api.NodeId, api.NodeId]:
    """Return {id of a node that has left: the newest id under which the same machine has rejoined}."""
    nodes, found = {node.id: node for node in table.rows()}, {}
    for new in sorted(nodes.values(), key=lambda node: (node.meta.created_at or 0, node.id)):
        for name in new.description.earlier_ids if new.description else ():
            old, latest = nodes.get(name), (new.meta.created_at or 0) + _REJOIN_OVERLAP
            if old is None or (node_is_lost(old) and (old.meta.updated_at or 0) <= latest):
                found[name] = new.id
    return found


def to_replica_data(resource: api.Resource | None) -> ReplicaData | None:
    """Decode a store resource into a record; None if it is missing, of another kind, or invalid."""
    if resource is None or resource.kind != DATA_KIND or resource.payload is None:
        return None
    return _decode(resource.annotations.name, resource.payload.value)


@lru_cache(1 << 14)
def _decode(name: str, payload: bytes) -> ReplicaData | None:
    try:
        record = msgspec.json.decode(payload, type=ReplicaData)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None  # The `DataKeeper` rebuilds the record from the tasks.
    is_valid = all(record.nodes.values()) and record.name.lower() == name.lower()
    return record if is_valid else None


def load_replica_data(view: Snapshot, service: api.Service, slot: int) -> ReplicaData:
    """Return the stored data record of a replica, brought up to date with its current tasks and rejoined nodes."""
    empty = ReplicaData(api.name_of(service), slot)
    stored = to_replica_data(view.resource(DATA_KIND, empty.name)) or empty
    tasks = tasks_at(view, SlotKey(service.id, slot))
    record = stored.with_tasks(tasks).with_rejoined(view, tasks)
    for task in tasks:
        if task.status.state is api.TaskState.RUNNING and is_live(task) and view.node(task.node_id) is not None:
            record = record.with_running_task(task, view)
    return record
