"""Encodes log entries and snapshots as msgpack.

A log entry is `[schema, version, [[change kind, kind of object, object or id], ...]]`. A chunk of a table is `[schema,
kind of object, [object, ...]]`. Objects are written by field name without default values, so a new field needs no new
schema. Any other change of the meaning needs a new one, for the entries and chunks that have it.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.framework.store.snapshot import EMPTY, Snapshot
from swarmlab.framework.store.transaction import apply_changes

#: Schema number of the encoding, and that of bytes with an overlay of swarmlab's own nodes, which version 0.3 would
#: turn into a network of one machine. Bytes with another number are rejected.
SCHEMA, OVERLAY_SCHEMA = 1, 2

#: Objects per chunk of a table: enough to be fast, and few enough to encode between other work. Configs and secrets get
#: smaller chunks, since each may hold up to a megabyte.
CHUNK = 500
_CHUNKS: dict[type[api.StoreObject], int] = {api.Config: 4, api.Secret: 8}

#: Exceptions that msgspec raises for damaged bytes.
_DAMAGE = (msgspec.DecodeError, UnicodeDecodeError)

_ENCODER = msgspec.msgpack.Encoder()
_KIND_OF = {kind_name: kind for kind, kind_name in api.KINDS.items()}
#: Returns the decoder of a kind of object. Creating all takes 20 ms, and simulations need none.
_decoder_of: Callable[[type[api.StoreObject]], msgspec.msgpack.Decoder[Any]] = cache(msgspec.msgpack.Decoder)
_ENTRY = msgspec.msgpack.Decoder(tuple[int, int, tuple[tuple[api.ChangeKind, str, msgspec.Raw], ...]])
_CHUNK = msgspec.msgpack.Decoder(tuple[int, str, tuple[msgspec.Raw, ...]])
_TEXT = msgspec.msgpack.Decoder(str)
_FILE = msgspec.msgpack.Decoder(tuple[int, int, tuple[bytes, ...]])
#: How the change of a network begins, and how the driver of an overlay of swarmlab's own nodes does, which has options.
_NETWORK_HEADS = tuple(_ENCODER.encode((kind, api.KINDS[api.Network], None))[:-1] for kind in api.ChangeKind)
_OVERLAY_STATE = _ENCODER.encode({"driver_state": {"name": api.OWN_OVERLAY, "options": None}})[1:-1]


def encode_change(change: api.Change) -> bytes:
    """Encode one change, as a part of a log entry."""
    if change.kind == api.ChangeKind.REMOVED:
        return _ENCODER.encode((change.kind, api.KINDS[type(change.object)], change.object.id))
    return _ENCODER.encode((change.kind, api.KINDS[type(change.object)], change.object))


def encode_entry(version: int, changes: Iterable[bytes]) -> bytes:
    """Encode a log entry from encoded changes."""
    parts = list(changes)
    schema = _schema_of(part for part in parts if part.startswith(_NETWORK_HEADS))
    return _ENCODER.encode((schema, version, [msgspec.Raw(part) for part in parts]))


def _schema_of(networks: Iterable[bytes]) -> int:
    """Return the schema of bytes that contain these encoded networks."""
    return OVERLAY_SCHEMA if any(_OVERLAY_STATE in network for network in networks) else SCHEMA


def apply_entry(snapshot: Snapshot, data: bytes) -> tuple[Snapshot, tuple[api.Change, ...]]:
    """Apply a log entry. Return the new snapshot, with the entry's versions and times, and the changes.

    Raises:
        StateError: The bytes are damaged, of a later schema, or not the entry that follows `snapshot`.
    """
    _check_schema(data)
    try:
        _, version, parts = _ENTRY.decode(data)
    except _DAMAGE as error:
        raise api.StateError(f"the log entry after version {snapshot.version} is damaged: {error}") from error
    if version != snapshot.version + 1:
        raise api.StateError(f"log entry {version} cannot follow version {snapshot.version}")
    try:
        changes = tuple(_change(snapshot, *part) for part in parts)
    except _DAMAGE as error:
        raise api.StateError(f"log entry {version} is damaged: {error}") from error
    return apply_changes(snapshot, changes, version), changes


def _change(snapshot: Snapshot, kind: api.ChangeKind, kind_name: str, body: msgspec.Raw) -> api.Change:
    of_kind = _kind_of(kind_name)
    if kind == api.ChangeKind.REMOVED:
        key = _TEXT.decode(body)
        gone = snapshot.get(of_kind, key)
        if gone is None:
            raise api.StateError(f"the log removes {kind_name} {key}, which version {snapshot.version} does not have")
        return api.Change(kind, gone)
    obj = _decoder_of(of_kind).decode(body)
    old = snapshot.get(of_kind, obj.id)
    if (old is None) != (kind == api.ChangeKind.CREATED):
        raise api.StateError(
            f"the log has {kind_name} {obj.id} {kind.name.lower()}, which does not fit version {snapshot.version}"
        )
    return api.Change(kind, obj, old)


def encode_chunks(
    snapshot: Snapshot, shown: Callable[[api.StoreObject], api.StoreObject] | None = None
) -> Iterator[tuple[str, bytes]]:
    """Encode a snapshot in chunks: pairs of kind and bytes, in the order of KINDS and of ids.

    `shown` returns the object to write in place of a given one.
    """
    for kind, kind_name in api.KINDS.items():
        rows: Sequence[Any] = snapshot.all(kind)
        size = _CHUNKS.get(kind, CHUNK)
        for start in range(0, len(rows), size):
            chunk = rows[start : start + size]
            objects = chunk if shown is None else [shown(row) for row in chunk]
            schema = _schema_of(map(_ENCODER.encode, objects)) if kind is api.Network else SCHEMA
            yield kind_name, _ENCODER.encode((schema, kind_name, objects))


def count_objects(chunk: bytes) -> int:
    """Return the number of objects in a chunk of a snapshot."""
    return len(_CHUNK.decode(chunk)[2])


def decode_chunks(version: int, chunks: Iterable[bytes]) -> Snapshot:
    """Decode the snapshot of this version from its chunks.

    Raises:
        StateError: The bytes are damaged or of a later schema.
    """
    created: list[api.Change] = []
    for data in chunks:
        _check_schema(data)
        try:
            _, kind_name, rows = _CHUNK.decode(data)
            decoder = _decoder_of(_kind_of(kind_name))
            created += [api.Change(api.ChangeKind.CREATED, decoder.decode(row)) for row in rows]
        except _DAMAGE as error:
            raise api.StateError(f"the snapshot of version {version} is damaged: {error}") from error
    snapshot = apply_changes(EMPTY, created, version)
    if sum(map(snapshot.count, api.KINDS)) != len(created):
        raise api.StateError(f"the snapshot of version {version} is damaged: an object is there twice")
    return snapshot


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Encode a snapshot in one piece. Equal snapshots give equal bytes."""
    return _ENCODER.encode((SCHEMA, snapshot.version, [data for _, data in encode_chunks(snapshot)]))


def decode_snapshot(data: bytes) -> Snapshot:
    """Decode a snapshot that `encode_snapshot` wrote.

    Raises:
        StateError: The bytes are damaged or of a later schema.
    """
    _check_schema(data)
    try:
        _, version, chunks = _FILE.decode(data)
    except _DAMAGE as error:
        raise api.StateError(f"the snapshot is damaged: {error}") from error
    return decode_chunks(version, chunks)


def _check_schema(data: bytes) -> None:
    # The first two bytes are an array head and a small number, so the schema can be read from bytes of any schema.
    if len(data) < 2 or data[0] >> 4 != 9:
        raise api.StateError("these bytes were not written by the store")
    if data[1] not in (SCHEMA, OVERLAY_SCHEMA):
        raise api.StateError(f"these bytes are of schema {data[1]}; this version reads those up to {OVERLAY_SCHEMA}")


def _kind_of(kind_name: str) -> type[api.StoreObject]:
    kind = _KIND_OF.get(kind_name)
    if kind is None:
        raise api.StateError(f"the bytes hold a {kind_name!r}, which is no kind of object")
    return kind
