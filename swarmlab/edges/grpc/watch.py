"""The Watch service: a stream of matching commits, from now on or from an earlier version."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any

from swarmlab import api
from swarmlab.api.proto.watch_pb2 import DESCRIPTOR
from swarmlab.api.proto.watch_pb2 import WatchMessage as WatchMessagePb
from swarmlab.api.wire import decode, fill
from swarmlab.control_plane.manager.controlapi.clusters import redact_cluster
from swarmlab.control_plane.manager.controlapi.payloads import without_data
from swarmlab.edges.grpc.control_plane import ControlPlane
from swarmlab.edges.grpc.handlers import Methods
from swarmlab.framework.store import (
    By,
    ByCustom,
    ByCustomPrefix,
    ByDesiredState,
    ByIdPrefix,
    ByKind,
    ByMembership,
    ByName,
    ByNamePrefix,
    ByNode,
    ByRole,
    ByService,
    BySlot,
    Committed,
    ReferencesConfig,
    ReferencesNetwork,
    ReferencesSecret,
)
from swarmlab.framework.store.find import FITS, matcher

SERVICE = DESCRIPTOR.services_by_name["Watch"]
#: Longest queue of commits for a slow client. Then its watch ends.
MAX_QUEUED_COMMITS = 1000

_CLASSES = {word: kind for kind, word in api.KINDS.items()}
_EVERY_ACTION = (
    api.WatchActionKind.WATCH_ACTION_CREATE
    | api.WatchActionKind.WATCH_ACTION_UPDATE
    | api.WatchActionKind.WATCH_ACTION_REMOVE
)

ChangeFilter = Callable[[api.Change], bool]


def streams(control: ControlPlane) -> Methods:
    """Return the methods of the service."""

    async def watch(message: Any) -> AsyncIterator[Any]:
        request = decode(api.WatchRequest, message)
        is_selected = _entries_filter(request.entries)
        since = request.resume_from.index if request.resume_from is not None else None
        feed = _CommitFeed(control, since)
        try:
            yield WatchMessagePb()
            async for committed in feed.commits():
                changes = [change for change in committed.changes if is_selected(change)]
                if changes:
                    yield _message(committed, changes, request.include_old_object)
        finally:
            feed.close()

    return {"Watch": watch}


class _CommitFeed:
    """A queue of every commit after `since`. It ends if the client is too slow.

    Raises:
        OutOfSequence: The commits after `since` are no longer stored.
    """

    def __init__(self, control: ControlPlane, since: int | None) -> None:
        self._queue: asyncio.Queue[Committed | None] = asyncio.Queue()
        self._live = False
        self._version = since or 0
        self._subscription = control.watch(since, self._deliver)
        self._live = True

    def _deliver(self, committed: Committed) -> None:
        if self._live and self._queue.qsize() >= MAX_QUEUED_COMMITS:
            self.close()
            self._queue.put_nowait(None)
        else:
            self._queue.put_nowait(committed)

    async def commits(self) -> AsyncIterator[Committed]:
        """Yield the commits in order. Raises `OutOfSequence` if one had to be dropped."""
        while (committed := await self._queue.get()) is not None:
            self._version = committed.view.version
            yield committed
        raise api.OutOfSequence(
            f"the watcher fell {MAX_QUEUED_COMMITS} commits behind, wanted: a new watch from version {self._version}"
        )

    def close(self) -> None:
        self._subscription.cancel()


def _message(committed: Committed, changes: Sequence[api.Change], include_old: bool) -> Any:
    message = WatchMessagePb()
    message.version.index = committed.view.version
    for change in changes:
        event = message.events.add()
        event.action = int(change.kind)
        _fill_object(event.object, change.object)
        if include_old and change.kind is api.ChangeKind.UPDATED and change.old is not None:
            _fill_object(event.old_object, change.old)
    return message


def _fill_object(message: Any, obj: api.StoreObject) -> None:
    fill(getattr(message, api.KINDS[type(obj)]), _redact(obj))


def _redact(obj: api.StoreObject) -> api.StoreObject:
    """Return the object without fields that clients must not see."""
    match obj:
        case api.Secret():
            return without_data(obj)
        case api.Cluster():
            return redact_cluster(obj)
        case _:
            return obj


def _entries_filter(entries: Sequence[api.WatchEntry]) -> ChangeFilter:
    """Return the filter of all entries: a change must match one of them, if there are any.

    Raises:
        InvalidSpec: An entry cannot match anything.
    """
    if not entries:
        return lambda _: True
    # A commit may change 100,000 tasks, for which most clients do not ask.
    tests: dict[type[api.StoreObject], list[ChangeFilter]] = {}
    for place, entry in enumerate(entries):
        tests.setdefault(_CLASSES.get(entry.kind, api.Resource), []).append(_entry_filter(f"entries[{place}]", entry))

    def matches(change: api.Change) -> bool:
        found = tests.get(type(change.object))
        return found is not None and any(test(change) for test in found)

    return matches


def _entry_filter(field: str, entry: api.WatchEntry) -> ChangeFilter:
    """Return the filter of an entry, for changes of objects of its kind."""
    if not entry.kind:
        raise api.InvalidSpec(f"{field}.kind: '', wanted: one of {', '.join(_CLASSES)}, or the kind of a resource")
    if not entry.action or entry.action & ~_EVERY_ACTION:
        raise api.InvalidSpec(
            f"{field}.action: {int(entry.action)}, wanted: a sum of 1 (create), 2 (update), 4 (remove)"
        )
    kind: type[api.StoreObject] = _CLASSES.get(entry.kind, api.Resource)
    tests: list[Callable[[Any], bool]] = []
    if entry.kind not in _CLASSES:
        tests.append(matcher(ByKind(entry.kind)))
    used: set[str] = set()
    for place, select in enumerate(entry.filters):
        name, test = _condition(f"{field}.filters[{place}]", select, kind)
        if name in used:
            raise api.InvalidSpec(f"{field}.filters[{place}]: a second {name}, wanted: each condition once")
        used.add(name)
        tests.append(test)

    return lambda change: bool(change.kind & entry.action) and all(test(change.object) for test in tests)


def _condition(field: str, select: api.SelectBy, kind: type[api.StoreObject]) -> tuple[str, Callable[[Any], bool]]:
    """Return the name of the only condition that is set, and its test."""
    names = [name for name in api.SelectBy.__struct_fields__ if getattr(select, name) is not None]
    if len(names) != 1:
        raise api.InvalidSpec(f"{field}: {' and '.join(names) or 'nothing'}, wanted: one condition")
    name = names[0]
    if name == "id":
        return name, lambda obj: obj.id == select.id
    by = _QUERIES[name](getattr(select, name))
    if kind not in FITS[type(by)]:
        raise api.InvalidSpec(f"{field}: {name}, wanted: a condition on objects of the kind {api.KINDS[kind]}")
    return name, matcher(by)


#: {condition: query of the store}
_QUERIES: Mapping[str, Callable[[Any], By]] = {
    "id_prefix": ByIdPrefix,
    "name": ByName,
    "name_prefix": ByNamePrefix,
    "custom": lambda custom: ByCustom(custom.index, custom.value),
    "custom_prefix": lambda custom: ByCustomPrefix(custom.index, custom.value),
    "service_id": lambda key: ByService(api.ServiceId(key)),
    "node_id": lambda key: ByNode(api.NodeId(key)),
    "slot": lambda slot: BySlot(api.ServiceId(slot.service_id), slot.slot),
    "desired_state": ByDesiredState,
    "role": ByRole,
    "membership": ByMembership,
    "referenced_network_id": lambda key: ReferencesNetwork(api.NetworkId(key)),
    "referenced_secret_id": lambda key: ReferencesSecret(api.SecretId(key)),
    "referenced_config_id": lambda key: ReferencesConfig(api.ConfigId(key)),
    "kind": ByKind,
}
