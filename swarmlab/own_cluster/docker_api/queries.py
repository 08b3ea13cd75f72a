"""Reads the query and the body of requests, by the rules of a Docker Engine, and finds the objects that they name."""

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence, Set
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.formats.docker_json import InvalidDockerJson, parse_enum
from swarmlab.own_cluster.docker_api.answers import DockerError
from swarmlab.own_cluster.docker_api.requests import DockerRequest

_TRUE = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_FALSE = frozenset({"0", "f", "F", "FALSE", "false", "False"})


def is_set(request: DockerRequest, name: str) -> bool:
    """Return a switch that accepts any text, such as `force` and `follow`."""
    return request.query.get(name, "").strip().lower() not in ("", "0", "no", "false", "none")


def boolean(request: DockerRequest, name: str) -> bool:
    """Return a boolean that must be one, such as `insertDefaults` and `status`; False without a value."""
    text = request.query.get(name, "")
    if text and text not in _TRUE | _FALSE:
        raise DockerError(
            400, f'invalid value for {name}: {text}: parsing "{text}": invalid syntax, wanted: true, false'
        )
    return text in _TRUE


def version(request: DockerRequest, kind: str) -> int:
    """Return the version of the object that the client has read. `kind` is the word for the object."""
    text = request.query.get("version", "")
    if not (text.isascii() and text.isdecimal()):
        raise DockerError(400, f"invalid {kind} version '{text}': parsing \"{text}\": invalid syntax, wanted: a number")
    return int(text)


def body(request: DockerRequest) -> Any:
    """Return the JSON of a request that needs one."""
    if request.body is None:
        raise DockerError(400, "got EOF while reading request body: no JSON, wanted: an object")
    return request.body


def filters(request: DockerRequest, accepted: Set[str] | None = None) -> Mapping[str, Sequence[str]]:
    """Return {key: values} of the query's `filters`. `accepted`: the valid keys; None: the Engine checks them.

    Clients send the values as a list, or as the keys of an object. Values of one key are alternatives.
    """
    text = request.query.get("filters", "")
    try:
        given = msgspec.json.decode(text, type=dict[str, dict[str, bool] | list[str]] | None) if text else None
    except msgspec.MsgspecError as error:
        raise DockerError(400, f'invalid filters: {error}, wanted: JSON such as {{"name": ["web"]}}') from error
    for key in given or {}:
        if accepted is not None and key not in accepted:
            raise DockerError(400, f"invalid filter '{key}', wanted: {', '.join(sorted(accepted))}")
    return {key: tuple(values) for key, values in (given or {}).items()}


def object_filters(wanted: Mapping[str, Sequence[str]], **more: Any) -> api.Filters:
    """Return the filters that lists of all kinds have, and `more` for this one."""
    return api.Filters(
        id_prefixes=tuple(wanted.get("id", ())),
        name_prefixes=tuple(wanted.get("name", ())),
        labels=labels(wanted.get("label", ())),
        **more,
    )


def words[E: api.OpenEnum](wanted: Mapping[str, Sequence[str]], key: str, kind: type[E]) -> tuple[E, ...]:
    """Return the members of an enum that a filter names. Raises DockerError with the status of an Engine."""
    found = []
    for word in wanted.get(key, ()):
        try:
            found.append(parse_enum(kind, word))
        except InvalidDockerJson as error:
            raise DockerError(500, f"Invalid {key} filter: '{word}'") from error
    return tuple(found)


def labels(texts: Sequence[str]) -> dict[str, str]:
    """Return {key: value} of texts `KEY` and `KEY=VALUE`. An empty value matches any."""
    return {key: value for key, _, value in (text.partition("=") for text in texts)}


def matches_pattern(text: str, patterns: Sequence[str] | None) -> bool:
    """Return whether one of the regular expressions matches a part of the text; None: there is no filter.

    One that is not valid matches only the equal text. So Engines filter containers, images, volumes and networks. The
    objects of a swarm match by their beginning. Source: moby `api/types/filters`, Match.
    """
    return patterns is None or any(pattern == text or _finds(pattern, text) for pattern in patterns)


def _finds(pattern: str, text: str) -> bool:
    try:
        return re.search(pattern, text) is not None
    except re.error:
        return False


async def find[T: api.StoreObject](client: Client, cls: type[T], text: str) -> T:
    """Return the object with that id, name or beginning of an id. Raises DockerError if there is not one."""
    kind = cls.__name__.lower()
    get: Callable[[str], Awaitable[T]] = getattr(client, f"get_{kind}")
    list_matching: Callable[[api.Filters], Awaitable[Sequence[T]]] = getattr(client, f"list_{kind}s")
    try:
        return await get(text)
    except api.NotFound:
        pass
    for wanted in (api.Filters(names=(text,)), api.Filters(id_prefixes=(text,))):
        found = await list_matching(wanted)
        if len(found) > 1:
            raise DockerError(400, f"{kind} {text} is ambiguous ({len(found)} matches found)")
        if found:
            return found[0]
    raise DockerError(404, f"{kind} {text} not found")


async def find_named[T: api.StoreObject](client: Client, cls: type[T], request: DockerRequest) -> T:
    """Return the object that the path of a request names, as `find` does."""
    return await find(client, cls, request.parameters["id"])
