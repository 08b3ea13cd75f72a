"""Events of the swarm's objects, and of the node's Engine, as one stream."""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Self

import msgspec
from aiohttp import web
from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.own_cluster.docker_api.engine import NodeEngine
from swarmlab.own_cluster.docker_api.logs import parse_time
from swarmlab.own_cluster.docker_api.queries import filters
from swarmlab.own_cluster.docker_api.requests import DockerRequest

#: Events that a client gets again with `since`, as from an Engine.
KEPT_EVENTS = 256
#: Longest queue of a client that reads slowly. After it, its stream ends.
MAX_QUEUED_EVENTS = 1000
#: Pause after a failed watch: the node may be in no swarm yet, or a worker. A request for a change ends the pause.
RETRY_SECONDS = 2.0
#: Time between two requests for the state of the managers, while a client reads events.
MANAGER_SECONDS = 2.0
_KINDS = ("service", "node", "secret", "config", "network")
_FILTERS = frozenset({*_KINDS, "container", "daemon", "event", "image", "label", "plugin", "scope", "type", "volume"})
_ACTIONS = {
    api.WatchActionKind.WATCH_ACTION_CREATE: "create",
    api.WatchActionKind.WATCH_ACTION_UPDATE: "update",
    api.WatchActionKind.WATCH_ACTION_REMOVE: "remove",
}

#: The log has the name that this package had in 0.2.0.
_log = logging.getLogger("swarmlab.gateway.events")

Event = dict[str, Any]


class EventStreams:
    """Watches the swarm once for all clients of /events. An async context manager."""

    def __init__(self, client: Client, engine: NodeEngine) -> None:
        self._client = client
        self._engine = engine
        self._recent: deque[Event] = deque(maxlen=KEPT_EVENTS)
        self._readers: list[asyncio.Queue[Event | None]] = []
        self._has_failed = False
        self._retry = asyncio.Event()
        #: Set while the watch receives every commit, or has failed.
        self._is_settled = asyncio.Event()
        self._stack = CleanupStack()

    async def __aenter__(self) -> Self:
        group = await self._stack.enter_async_context(asyncio.TaskGroup())
        self._stack.callback(group.create_task(self._watch(), name="events").cancel)
        self._stack.callback(group.create_task(self._watch_managers(), name="events of managers").cancel)
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._stack.aclose()

    def retry(self) -> None:
        """Watch the swarm at once if that has failed: this node may have joined one."""
        if self._has_failed:
            self._is_settled.clear()
            self._retry.set()

    async def send(self, _: Client, docker: DockerRequest) -> web.StreamResponse:
        """Answer with events, one JSON object per line, until the client disconnects or `until` is reached."""
        since, until = (parse_time(name, docker.query.get(name, "")) for name in ("since", "until"))
        wanted = filters(docker, _FILTERS)
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        self.retry()
        await self._is_settled.wait()
        queue: asyncio.Queue[Event | None] = asyncio.Queue(MAX_QUEUED_EVENTS)
        for event in self._recent if since or until else ():
            if (since or 0) <= event["timeNano"] <= (until or event["timeNano"]):
                queue.put_nowait(event)
        self._readers.append(queue)
        reading = asyncio.create_task(self._read_engine(docker, until, queue), name="events of the engine")
        try:
            await response.prepare(docker.http)  # Clients wait for the headers.
            while (next_event := await queue.get()) is not None:
                if _matches(next_event, wanted):
                    await response.write(msgspec.json.encode(next_event) + b"\n")
        finally:
            reading.cancel()
            await asyncio.wait([reading])
            if queue in self._readers:
                self._readers.remove(queue)
        await response.write_eof()
        return response

    async def _read_engine(
        self, docker: DockerRequest, until: api.Instant | None, queue: asyncio.Queue[Event | None]
    ) -> None:
        """Add the events of the node's Engine to the queue, and None at the end: at `until`, or after an error."""
        try:
            async for event in self._engine.events(docker.version, docker.query):
                await queue.put(event)
            if until is None:
                return
            await asyncio.sleep(until / api.SECOND - time.time())
        except api.ExecutorError as error:
            _log.warning("engine_events_ended error=%s", error)
        await queue.put(None)

    async def _watch(self) -> None:
        every = api.WatchActionKind(sum(_ACTIONS))
        entries = [api.WatchEntry(kind=kind, action=every) for kind in _KINDS]
        while True:
            # An error means that the node is in no swarm, a worker, or without a leader. /info says so.
            with suppress(api.SwarmlabError):
                async for message in self._client.watch(entries, include_old=True):
                    self._has_failed = False  # The first message is empty.
                    self._is_settled.set()
                    for event in filter(None, map(_visible_event, message.events)):
                        self._publish(to_docker(event))
            self._has_failed = True
            self._is_settled.set()
            self._retry.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_SECONDS):
                    await self._retry.wait()

    async def _watch_managers(self) -> None:
        """Publish changes of the leader and of the reachability of managers. The store does not have them."""
        known: dict[str, api.Node] = {}
        while True:
            await asyncio.sleep(MANAGER_SECONDS)
            if not self._readers:
                known = {}
                continue
            with suppress(api.SwarmlabError):  # As for `_watch`.
                managers = await self._client.list_nodes(api.Filters(roles=(api.NodeRole.MANAGER,)))
                for event in manager_events(known, managers, api.Instant(time.time_ns())):
                    self._publish(event)
                known = {node.id: node for node in managers}

    def _publish(self, event: Event) -> None:
        self._recent.append(event)
        for queue in tuple(self._readers):
            if queue.full():
                # The client reads too slowly: its stream ends after the events that wait.
                self._readers.remove(queue)
                queue.get_nowait()
                queue.put_nowait(None)
            else:
                queue.put_nowait(event)


def _visible_event(event: api.WatchEvent) -> api.WatchEvent | None:
    """Return the event for clients, to whom a network is removed as soon as the store marks it for deletion."""
    if not isinstance(event.object, api.Network) or not event.object.pending_delete:
        return event
    if event.action is api.WatchActionKind.WATCH_ACTION_REMOVE or event.old_object is None:
        return None
    return api.WatchEvent(action=api.WatchActionKind.WATCH_ACTION_REMOVE, object=event.old_object)


def to_docker(event: api.WatchEvent, at: api.Instant | None = None) -> Event:
    """Return the event of a Docker Engine for a change of an object; `at`: its time, if the object does not have it."""
    obj = event.object
    if at is None:
        is_removed = event.action is api.WatchActionKind.WATCH_ACTION_REMOVE
        at = api.Instant(time.time_ns()) if is_removed else obj.meta.updated_at or api.Instant(0)
    return {
        "Type": api.KINDS[type(obj)],
        "Action": _ACTIONS[event.action],
        "Actor": {"ID": obj.id, "Attributes": {"name": api.name_of(obj), **_changes(obj, event.old_object)}},
        "scope": "swarm",
        "time": at // api.SECOND,
        "timeNano": at,
    }


def manager_events(before: Mapping[str, api.Node], managers: Sequence[api.Node], now: api.Instant) -> list[Event]:
    """Return the events of managers whose Raft status has changed. `before` is {id: node}."""
    update = api.WatchActionKind.WATCH_ACTION_UPDATE
    return [
        to_docker(api.WatchEvent(action=update, object=node, old_object=replace(node, manager_status=old)), now)
        for node in managers
        if node.id in before and (old := before[node.id].manager_status) != node.manager_status
    ]


def _changes(new: api.StoreObject, old: api.StoreObject | None) -> dict[str, str]:
    """Return the old and new values of the properties that have changed."""
    before, after = _properties(old), _properties(new)
    changed = [key for key in after if key in before and before[key] != after[key]]
    return {f"{key}.{age}": values[key] for key in changed for age, values in (("old", before), ("new", after))}


def _properties(obj: api.StoreObject | None) -> dict[str, str]:
    match obj:
        case api.Service(spec=spec, update_status=status):
            properties = {"updatestate": status.state.name.lower() if status is not None else ""}
            if spec.replicated is not None:
                properties["replicas"] = str(spec.replicated.replicas)
            if spec.task.container is not None:
                properties["image"] = spec.task.container.image
            return properties
        case api.Node(spec=spec, role=role, status=status, manager_status=manager):
            of_manager = {}
            if manager is not None:
                of_manager = {"leader": str(manager.leader).lower(), "reachability": manager.reachability.name.lower()}
            return {
                **of_manager,
                "availability": spec.availability.name.lower(),
                "role": role.name.lower(),
                "state": status.state.name.lower(),
            }
    return {}


def _matches(event: Event, wanted: Mapping[str, Sequence[str]]) -> bool:
    """Return whether an event fits the filters. Values of one key are alternatives.

    The Engine has filtered its own events.
    """
    if event.get("scope") != "swarm":
        return True
    actor = event["Actor"]
    attributes = actor["Attributes"]
    exact = {"type": event["Type"], "scope": event["scope"], "event": event["Action"]}
    for key, values in wanted.items():
        if key in exact:
            fits = exact[key] in values
        elif key == "label":
            fits = False  # Attributes of these events are no labels.
        else:
            names = (actor["ID"], attributes["name"]) if key == event["Type"] else ()
            fits = any(name.startswith(value) for name in names for value in values)
        if not fits:
            return False
    return True
