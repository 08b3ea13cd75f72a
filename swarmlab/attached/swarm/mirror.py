"""Keeps a store equal to the state of a Docker Swarm, from the answers of Docker's API.

Answers are compared as bytes, so what has not changed costs no conversion.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.swarm.mover_messages import RemainsRead
from swarmlab.attached.swarm.node_marks import find_mark, to_owner_node
from swarmlab.attached.swarm.promises import make_promise
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.repair import holds_rollback
from swarmlab.attached.swarm.spec_edits import has_remains, to_owner_service
from swarmlab.formats.docker_json import (
    TaskReader,
    cluster_from_json,
    network_from_json,
    node_from_json,
    service_from_json,
    to_json,
)
from swarmlab.framework.store import Store
from swarmlab.scheduling.moves import PROMISE_EXTENSION, promise_id, to_promise_resource
from swarmlab.scheduling.rebalancer.guards.rules import list_movable_images
from swarmlab.serving.followed_changes import follow_in_steps, to_change

#: {kind: path of the list}
PATHS: Mapping[type[api.StoreObject], str] = {
    api.Node: "/nodes",
    api.Service: "/services",
    api.Task: "/tasks",
    api.Network: "/networks",
    api.Cluster: "/swarm",
}
_SWARM = "swarm"
_RUNNING = "running"
#: Desired states of tasks that run or are to run.
_LIVE = ("ready", _RUNNING)
#: Fields of a task that are taken from SwarmKit's events.
_REPORTED = ("Version", "UpdatedAt", "NodeID", "Status", "DesiredState")


def _read_node(data: dict[str, Any]) -> api.Node:
    """Return the node as its owner wants it, although a move may have marked it."""
    spec = data["Spec"]
    return node_from_json({**data, "Spec": to_owner_node(spec) or spec})


#: {kind: its reader}, apart from services and tasks.
_READERS: Mapping[type[api.StoreObject], Callable[[dict[str, Any]], api.StoreObject]] = {
    api.Node: _read_node,
    api.Network: network_from_json,
    api.Cluster: cluster_from_json,
}
_ORDER = {kind: place for place, kind in enumerate(api.KINDS)}


class _StatusHead(msgspec.Struct, frozen=True):
    """The state of a task; nodes have one, too."""

    State: str = ""


class _ObjectHead(msgspec.Struct):
    """What is read of each object. Networks write their id in another way, and may belong to one node."""

    ID: str = ""
    Id: str = ""
    ServiceID: str = ""
    Scope: str = _SWARM
    DesiredState: str = ""
    Status: _StatusHead = _StatusHead()

    @property
    def is_changing(self) -> bool:
        """Whether a task is to start or to stop."""
        is_running = self.Status.State == _RUNNING
        return not is_running if self.DesiredState in _LIVE else is_running


_RAW_LIST = msgspec.json.Decoder(list[msgspec.Raw])
_HEAD_LIST = msgspec.json.Decoder(list[_ObjectHead])


class _JsonTable:
    """The objects of one kind, as they were read."""

    def __init__(self) -> None:
        self.json: dict[str, bytes] = {}

    def read(self, key: str) -> dict[str, Any]:
        found: dict[str, Any] = msgspec.json.decode(self.json[key])
        return found

    def update(self, data: bytes, within: Iterable[str] | None) -> tuple[dict[str, _ObjectHead], list[str]]:
        """Store a list. Return {id: head} of the new or changed objects, and the ids of those that are gone.

        `within`: the objects that the list is about; None: all.
        """
        changed, present = {}, set()
        for head, raw in zip(_HEAD_LIST.decode(data), _RAW_LIST.decode(data), strict=True):
            key, text = head.ID or head.Id, bytes(raw)
            if head.Scope != _SWARM:
                continue
            present.add(key)
            if self.json.get(key) != text:
                self.json[key] = text
                changed[key] = head
        gone = sorted((self.json.keys() if within is None else self.json.keys() & set(within)) - present)
        for key in gone:
            del self.json[key]
        return changed, gone


class SwarmMirror:
    """The objects of a swarm, and the store that has them.

    The store has services and nodes as their owners want them, without the temporary parts of moves. Beside each
    service it has the mover's promise, and each task has the facts of its image.

    Args:
        store: Its proposer commits at once.
        rollback_time: How long automatic moves leave a service alone after a deployment.
    """

    def __init__(self, store: Store, rollback_time: api.Duration) -> None:
        self._store = store
        self._rollback_time = rollback_time
        self._is_new = True
        self._tables = {kind: _JsonTable() for kind in PATHS}
        #: {service: its tasks}, and the reverse.
        self._tasks: dict[str, set[str]] = {}
        self._owners: dict[str, str] = {}
        #: Tasks that are to start or to stop.
        self.changing_tasks: set[str] = set()
        #: Services and nodes with temporary parts.
        self._remains: set[api.ServiceId] = set()
        self._marks: dict[api.NodeId, str] = {}
        #: Those of these services that `holds_rollback` is true of.
        self.held_rollbacks: set[api.ServiceId] = set()
        #: Services whose promise depends on the time.
        self._recent: set[str] = set()
        #: {image: its facts}, as far as the manager has the image.
        self._images: Mapping[str, api.ImageFacts] = {}
        #: Images that were not looked up, since their services could not move.
        self.skipped_images = set[str]()

    @property
    def remains(self) -> RemainsRead:
        """The services and nodes with temporary parts."""
        return RemainsRead(tuple(sorted(self._remains - self.held_rollbacks)), self._marks)

    @property
    def images(self) -> set[str]:
        """The images of the replicated services."""
        specs = (service.spec for service in self._store.view.services() if service.spec.replicated is not None)
        return {spec.task.container.image for spec in specs if spec.task.container is not None}

    def set_images(self, images: Mapping[str, api.ImageFacts], now: api.Instant) -> None:
        """Commit the facts of the images that can be read."""
        changed = {name for name in (*images, *self._images) if images.get(name) != self._images.get(name)}
        self._images = images
        self._commit_images(changed, now)

    def set_skipped_images(self, images: set[str], now: api.Instant) -> None:
        """Commit that the tasks of these images stay, even if an update of their service allows `unknown-image`."""
        changed, self.skipped_images = images ^ self.skipped_images, images
        self._commit_images(changed, now)

    def _commit_images(self, changed: set[str], now: api.Instant) -> None:
        tasks = [task for task in self._store.view.tasks() if _image_of(task.spec) in changed] if changed else []
        services = sorted({task.service_id for task in tasks})
        found = (*map(self._with_image, tasks), *self._read_services(services, now))
        if changes := [change for change in map(self._change, found) if change.object != change.old]:
            self._store.follow(changes)

    def shows_new_stop(self, lists: Mapping[type[api.StoreObject], bytes]) -> bool:
        """Return whether Docker shuts a task down in these lists that is still live in the store.

        The nodes then have to be read again. Without them, the loss or drain of one would look like harm by a move.
        """
        heads = _HEAD_LIST.decode(lists.get(api.Task, b"[]"))
        return self.has_live_task(api.TaskId(head.ID) for head in heads if head.DesiredState == "shutdown")

    def has_live_task(self, ids: Iterable[api.TaskId]) -> bool:
        """Return whether one of these tasks is to run, as far as the store knows."""
        tasks = filter(None, map(self._store.view.task, ids))
        return any(task.desired_state <= api.TaskState.RUNNING for task in tasks)

    def apply(self, lists: Mapping[type[api.StoreObject], bytes], now: api.Instant, service: str = "") -> None:
        """Commit the differences to these lists, all together. `service`: they may lack other services and tasks."""
        tasks = tuple(self._tasks.get(service, ()))
        self._apply(lists, now, {api.Service: (service,), api.Task: tasks} if service else {})

    def apply_node(self, lists: Mapping[type[api.StoreObject], bytes], now: api.Instant, node: api.NodeId) -> None:
        """Commit the differences to these lists, of which that of the tasks has only those on this node."""
        self._apply(lists, now, {api.Task: [task.id for task in self._store.view.tasks_on(node)]})

    def apply_events(self, events: Iterable[api.WatchEvent], now: api.Instant) -> set[api.ServiceId]:
        """Commit the states of tasks that SwarmKit has reported. Return the services that have to be read.

        These have new tasks, whose specs are needed exactly as Docker writes them.
        """
        table, unknown = self._tables[api.Task], set()
        changed: dict[str, dict[str, Any]] = {}
        removed = []
        for action, task in ((event.action, event.object) for event in events):
            assert isinstance(task, api.Task), "only tasks are watched"
            if action is api.WatchActionKind.WATCH_ACTION_REMOVE:
                removed.append(task.id)
                changed.pop(task.id, None)
            elif task.id not in table.json:
                unknown.add(task.service_id)
            elif (known := table.read(task.id))["Version"]["Index"] < task.meta.version.index:
                written = to_json(replace(task, spec=api.TaskSpec(), networks=()))
                changed[task.id] = known | {key: written[key] for key in _REPORTED if key in written}
        self._apply({api.Task: msgspec.json.encode(list(changed.values()))}, now, {api.Task: removed})
        return unknown - {""}

    def _apply(
        self,
        lists: Mapping[type[api.StoreObject], bytes],
        now: api.Instant,
        within: Mapping[type[api.StoreObject], Iterable[str]],
    ) -> None:
        """Commit the differences. `within`: the objects that a list is about, if these are not all."""
        changed: dict[type[api.StoreObject], dict[str, _ObjectHead]] = {}
        changes = [self._change(PROMISE_EXTENSION)] if self._is_new else []
        # Their delay ends without a change. Each check reads all of their tasks, so it comes with the list of services.
        dirty = set(self._recent) if api.Service in lists and not within else set()
        for kind, data in lists.items():
            changed[kind], gone = self._tables[kind].update(data, within.get(kind))
            changes += (
                api.Change(api.ChangeKind.REMOVED, old)
                for key in gone
                if (old := self._store.view.get(kind, key)) is not None
            )
            if kind is api.Task:
                dirty.update(self._index_tasks(changed[kind], gone))
            elif kind is api.Service:
                dirty.update(changed[kind])
                self._remains.difference_update(gone)
                self.held_rollbacks.difference_update(gone)
                promises = (self._store.view.get(api.Resource, promise_id(key)) for key in gone)
                changes += (api.Change(api.ChangeKind.REMOVED, old) for old in promises if old is not None)
            elif kind is api.Node and (changed[kind] or gone):
                specs = {key: self._tables[kind].read(key)["Spec"] for key in self._tables[kind].json}
                self._marks = {api.NodeId(key): mark for key, spec in specs.items() if (mark := find_mark(spec))}
        found = list(self._read_services(dirty, now))
        services = {each.id: each for each in found if isinstance(each, api.Service)}
        changes += map(self._change, found)
        changes += map(self._change, self._read_tasks(changed.get(api.Task, ()), services))
        for kind, read in _READERS.items():
            table = self._tables[kind]
            changes += (self._change(read(table.read(key))) for key in changed.get(kind, ()))
        changes = [change for change in changes if change.object != change.old]
        changes.sort(key=lambda change: (_ORDER[type(change.object)], change.object.id))
        if self._is_new:
            self._store.follow(changes)
        else:
            follow_in_steps(self._store, changes)
        self._is_new = False

    def _change(self, new: api.StoreObject) -> api.Change:
        return to_change(self._store.view, new)

    def _index_tasks(self, changed: Mapping[str, _ObjectHead], gone: Iterable[str]) -> set[str]:
        """Update the index of tasks. Return the services with changed tasks."""
        found = set()
        for key, head in changed.items():
            self._owners[key] = head.ServiceID
            self._tasks.setdefault(head.ServiceID, set()).add(key)
            found.add(head.ServiceID)
            (self.changing_tasks.add if head.is_changing else self.changing_tasks.discard)(key)
        self.changing_tasks.difference_update(gone)
        for key in gone:
            service = self._owners.pop(key)
            self._tasks[service].discard(key)
            found.add(service)
        return found

    def _read_services(self, ids: Iterable[str], now: api.Instant) -> Iterator[api.Service | api.Resource]:
        """Yield these services, as far as they exist, and the promise for each."""
        for key in sorted(ids):
            self._recent.discard(key)
            if key not in self._tables[api.Service].json:
                continue
            service = self._tables[api.Service].read(key)
            tasks = [self._tables[api.Task].read(task) for task in sorted(self._tasks.get(key, ()))]
            found = service_from_json(to_owner_service(service))
            (self._remains.add if has_remains(service) else self._remains.discard)(found.id)
            reading = ServiceReading(service, tasks)
            (self.held_rollbacks.add if holds_rollback(reading) else self.held_rollbacks.discard)(found.id)
            promise = make_promise(reading, now, self._rollback_time)
            if _image_of(found.spec.task) in self.skipped_images and list_movable_images([found]):
                promise = replace(promise, objection="its image has not been looked up yet")
            if promise.only_on_request:
                self._recent.add(key)
            # Docker's JSON does not say with which ports a task was created, so they count as those of the service.
            yield replace(found, endpoint=replace(found.endpoint or api.Endpoint(), spec=found.spec.endpoint))
            yield to_promise_resource(key, promise)

    def _read_tasks(self, ids: Iterable[str], services: Mapping[api.ServiceId, api.Service]) -> Iterable[api.Task]:
        """Return these tasks. `services` are newer than those in the store."""
        owners = {api.ServiceId(self._owners[key]) for key in ids}
        present = {key: services.get(key) or self._store.view.service(key) for key in owners}
        known = {key: service for key, service in present.items() if service is not None}
        return map(self._with_image, TaskReader()(map(self._tables[api.Task].read, ids), known))

    def _with_image(self, task: api.Task) -> api.Task:
        facts, container = self._images.get(_image_of(task.spec)), task.status.container
        if facts == (container.image if container is not None else None):
            return task
        container = replace(container or api.ContainerStatus(), image=facts)
        return replace(task, status=replace(task.status, container=container))


def _image_of(spec: api.TaskSpec) -> str:
    return spec.container.image if spec.container is not None else ""
