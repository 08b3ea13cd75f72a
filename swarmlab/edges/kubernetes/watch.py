"""List and watch of one kind of object, for ever."""

import asyncio
import time
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing

import msgspec

from swarmlab.edges.kubernetes.errors import KubernetesError, describe_request, to_failure
from swarmlab.edges.kubernetes.transport import ApiTransport

PAGE_OBJECTS = 500
#: The server ends a watch after this time, which is below `SILENCE_SECONDS`. So silence means a dead connection.
WATCH_SECONDS = 20
FIRST_BACKOFF_SECONDS = 0.1
MAX_BACKOFF_SECONDS = 3.0


class ListPage(msgspec.Struct, frozen=True):
    """A part of a list. The pages from `is_first` to `is_last` replace all that was known."""

    #: JSON without `kind` and `apiVersion`. An item keeps its whole page in memory; `bytes(item)` does not.
    items: Sequence[msgspec.Raw]
    is_first: bool
    is_last: bool


class WatchBatch(msgspec.Struct, frozen=True):
    """The changes that arrived together, in order, as (is_gone, object). Never empty."""

    events: Sequence[tuple[bool, msgspec.Raw]]


class WatchBroken(msgspec.Struct, frozen=True):
    """Changes may be missed from now on. The next item is another `WatchBroken`, or the first page of a list."""

    error: KubernetesError


class _ListPosition(msgspec.Struct, rename="camel"):
    resource_version: str
    next_page: str = msgspec.field(name="continue", default="")


class _ListBody(msgspec.Struct):
    metadata: _ListPosition
    items: list[msgspec.Raw] | None


class _VersionedObject(msgspec.Struct):
    metadata: _ListPosition


class _WatchLine(msgspec.Struct, gc=False):
    type: str
    object: msgspec.Raw


_LIST = msgspec.json.Decoder(_ListBody)
_VERSIONED = msgspec.json.Decoder(_VersionedObject)
_LINES = msgspec.json.Decoder(_WatchLine)


async def follow(
    transport: ApiTransport, path: str, query: Mapping[str, str]
) -> AsyncGenerator[ListPage | WatchBatch | WatchBroken]:
    """Yield a list, then its changes. After a failure, yield it, back off, and list again."""
    backoff = FIRST_BACKOFF_SECONDS
    while True:
        listed_at = None
        try:
            position = _ListPosition("")
            while True:
                page = {"limit": str(PAGE_OBJECTS)} | ({"continue": position.next_page} if position.next_page else {})
                found = _LIST.decode(await transport.request("GET", path, None, "", {**query, **page}, is_urgent=True))
                is_first, position = not position.next_page, found.metadata
                yield ListPage(found.items or (), is_first, not position.next_page)
                if not position.next_page:
                    break
            listed_at = time.monotonic()
            async with aclosing(_watch(transport, path, query, position.resource_version)) as batches:
                async for batch in batches:
                    yield batch
        except KubernetesError as error:
            failure = error
        except msgspec.DecodeError as error:
            failure = KubernetesError(
                f"cannot {describe_request('GET', path, query)}: the answer of {transport.server} is not that of an "
                f"API server ({error}); check `server` in the kubeconfig",
                temporary=True,
            )
        # A list that succeeds proves nothing: the right to watch may be missing, and each list is expensive.
        if listed_at is not None and time.monotonic() - listed_at > MAX_BACKOFF_SECONDS:
            backoff = FIRST_BACKOFF_SECONDS
        yield WatchBroken(failure)
        await asyncio.sleep(backoff)
        backoff = min(2 * backoff, MAX_BACKOFF_SECONDS)


async def _watch(
    transport: ApiTransport, path: str, query: Mapping[str, str], version: str
) -> AsyncGenerator[WatchBatch]:
    """Yield the changes after `version`, and resume whenever the server ends the watch. End only by an error."""
    query = {**query, "watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": str(WATCH_SECONDS)}
    while True:
        began, first_version = time.monotonic(), version
        rest = b""
        async with aclosing(transport.stream(path, {**query, "resourceVersion": version})) as stream:
            async for data in stream:
                whole, _, rest = (rest + data).rpartition(b"\n")
                lines = _LINES.decode_lines(whole)
                failed = lines.pop() if lines and lines[-1].type == "ERROR" else None  # the last line of its watch
                if lines:
                    version = _VERSIONED.decode(lines[-1].object).metadata.resource_version
                if events := [(line.type == "DELETED", line.object) for line in lines if line.type != "BOOKMARK"]:
                    yield WatchBatch(events)
                if failed is not None:
                    raise transport.to_error("GET", path, query, to_failure(0, failed.object))
        if version == first_version:  # a server that shuts down ends each watch at once
            await asyncio.sleep(max(0.0, began + 1 - time.monotonic()))
