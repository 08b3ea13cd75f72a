"""Codec between values of `swarmlab.api` and Docker's JSON, by the types of their fields.

The rules are those of Go, in which Docker and most of its clients are written:

* keys match in any case; unknown keys are ignored, and reported by `from_json`;
* null, and a missing key, mean the default;
* instants are texts in RFC 3339, durations are nanoseconds, bytes are base64, enums are words in lower case;
* an empty text, number, list or map is omitted. An object is omitted only if it is None.

`fields` has the exceptions.
"""

import re
import types
from base64 import b64decode, b64encode
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import cache, lru_cache, partial
from typing import Any, NamedTuple, NoReturn, Union, get_args, get_origin, get_type_hints

import msgspec

from swarmlab import api
from swarmlab.formats.docker_json import fields as json_fields

Write = Callable[[Any], Any]
#: Reads a JSON value at a path. Adds unknown keys to the dictionary.
Read = Callable[[Any, str, dict[str, Any]], Any]

#: Time of something that has not happened.
NEVER = "0001-01-01T00:00:00Z"
_TIME = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-]\d\d:\d\d)")
_JSON_TYPES = {bool: "bool", int: "number", float: "number", str: "string", list: "array", dict: "object"}
_PLAIN = {str: "string", int: "int64", bool: "bool", float: "float64"}


class InvalidDockerJson(api.InvalidSpec):
    """A field has another type, or its word is unknown. The texts are those of a Docker Engine."""


class _JsonField(NamedTuple):
    """A field of a class, and how it is converted."""

    name: str
    #: Key of an enclosing object, or "".
    group: str
    #: "": the keys of the value stand beside the others.
    key: str
    lower_key: str
    #: Group and key.
    path: str
    write: Write
    read: Read
    #: Omit it if it is None.
    omit_none: bool
    #: Omit it if it is empty.
    omit_empty: bool
    #: Type without None.
    kind: Any
    #: Value if the key is missing; None: the default of the class.
    missing: Any
    #: JSON value that means the same as a missing key.
    ignored: Any
    #: A missing key is an error.
    required: bool


def to_json(value: api.Value) -> dict[str, Any]:
    """Return the JSON object of a value."""
    result: dict[str, Any] = {}
    for field in _fields_of(type(value)):
        item = getattr(value, field.name)
        if (item is None and field.omit_none) or (field.omit_empty and not item):
            continue
        if not field.key:
            result.update(field.write(item))
        elif field.group:
            result.setdefault(field.group, {})[field.key] = field.write(item)
        else:
            result[field.key] = field.write(item)
    return result


def from_json[V: api.Value](cls: type[V], data: Any, path: str = "", unknown: dict[str, Any] | None = None) -> V:
    """Return the value of a JSON object.

    Args:
        cls: Class of the value.
        data: The parsed JSON.
        path: Key of the object, for messages.
        unknown: Receives {path: value} of the unknown keys, except for empty values.

    Raises:
        InvalidDockerJson: A field has another type, or a word is unknown.
    """
    unknown = {} if unknown is None else unknown
    given = _by_lower_key(data, path)
    value = _take(cls, given, path, unknown)
    _report_left(given, path, unknown)
    return value


#: {key in lower case: (key, value)}
_Given = dict[str, tuple[str, Any]]
_ABSENT = ("", None)


def _by_lower_key(data: Any, path: str) -> _Given:
    if not isinstance(data, dict):
        _raise_type(data, path, "object")
    return {key.lower(): (key, item) for key, item in data.items()}


def _take[V: api.Value](cls: type[V], given: _Given, path: str, unknown: dict[str, Any]) -> V:
    """Remove the fields of the class from `given`, and return the value."""
    values: dict[str, Any] = {}
    groups: dict[str, _Given] = {}
    for field in _fields_of(cls):
        if not field.key:
            values[field.name] = _take(field.kind, given, path, unknown)
            continue
        siblings = given
        if field.group:
            if field.group not in groups:
                _, group = given.pop(field.group.lower(), _ABSENT)
                groups[field.group] = _by_lower_key(group or {}, join_path(path, field.group))
            siblings = groups[field.group]
        _, item = siblings.pop(field.lower_key, _ABSENT)
        if field.required and item is None:
            item = ""
        if item is not None and item != field.ignored:
            values[field.name] = field.read(item, f"{path}.{field.path}" if path else field.path, unknown)
        elif field.missing is not None:
            values[field.name] = field.missing
    for name, left in groups.items():
        _report_left(left, join_path(path, name), unknown)
    return cls(**values)


def _report_left(given: _Given, path: str, unknown: dict[str, Any]) -> None:
    for key, item in given.values():
        if item:
            unknown[join_path(path, key)] = item


def join_path(path: str, key: str) -> str:
    """Return the path of a key in the object at `path`, which may be empty."""
    return f"{path}.{key}" if path and key else path or key


def format_time(instant: api.Instant | None) -> str:
    """Return the instant in RFC 3339 with up to nine digits, as Go does."""
    if instant is None:
        return NEVER
    second, fraction = divmod(instant, api.SECOND)
    return f"{_format_second(second)}{f'.{fraction:09}'.rstrip('0') if fraction else ''}Z"


@lru_cache(4096)
def _format_second(second: int) -> str:
    return datetime.fromtimestamp(second, UTC).strftime("%Y-%m-%dT%H:%M:%S")


def parse_time(text: str) -> api.Instant | None:
    """Return the instant of a time in RFC 3339; None for something that has not happened. Raises ValueError."""
    match = _TIME.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r}, wanted: a time such as 2023-11-14T22:13:20.5Z")
    if text == NEVER:
        return None
    return api.Instant(_parse_second(match[1] + match[3]) * api.SECOND + int((match[2] or "").ljust(9, "0")))


@lru_cache(4096)
def _parse_second(text: str) -> int:
    return int(datetime.fromisoformat(text).timestamp())


@cache
def _fields_of(cls: type[api.Value]) -> tuple[_JsonField, ...]:
    """Return the fields that Docker's JSON has."""
    keys = json_fields.KEYS.get(cls, {})
    hints = {name: hint for name, hint in get_type_hints(cls).items() if name in cls.__struct_fields__}
    return tuple(
        _field(cls, name, key, hint)
        for name, hint in hints.items()
        if (key := keys.get(name, _key_of(name))) is not None
    )


def _field(cls: type[api.Value], name: str, key: str, hint: Any) -> _JsonField:
    kind, optional = _without_none(hint)
    write, read = _converters(cls, name, kind)
    group, _, key = key.rpartition(".")
    is_enum = isinstance(kind, type) and issubclass(kind, api.OpenEnum)
    is_object = isinstance(kind, type) and issubclass(kind, api.Value)
    always = name in json_fields.ALWAYS.get(cls, ())
    required = (cls, name) in json_fields.REQUIRED
    zero_is_missing = (cls, name) in json_fields.ZERO_IS_MISSING
    has_meaning_if_empty = is_enum or is_object or (optional and not zero_is_missing)
    ignored: Any = 0 if zero_is_missing else "" if is_enum or kind is str else None
    if is_object and optional and always:
        ignored = {}  # written for None
    return _JsonField(
        name=name,
        group=group,
        key=key,
        lower_key=key.lower(),
        path=join_path(group, key),
        write=write,
        read=read,
        omit_none=optional and not always,
        omit_empty=kind in json_fields.OMITTED_ENUMS or not (always or has_meaning_if_empty),
        kind=kind,
        missing=json_fields.MISSING.get((cls, name)),
        ignored=None if required else ignored,
        required=required,
    )


def _key_of(name: str) -> str:
    return "".join(json_fields.ACRONYMS.get(word, word[:1].upper() + word[1:]) for word in name.split("_"))


def _without_none(hint: Any) -> tuple[Any, bool]:
    """Return the type without None, and whether None was part of it."""
    if get_origin(hint) in (Union, types.UnionType):
        (kind,) = (part for part in get_args(hint) if part is not type(None))
        return kind, True
    return hint, False


def _converters(cls: type[api.Value], name: str, kind: Any) -> tuple[Write, Read]:
    """Return the functions that write and read a field."""
    if (cls, name) in json_fields.MOUNT_OPTIONS:
        return _read_mount_options, lambda item, *_: msgspec.json.encode(item).decode()
    if (cls, name) in json_fields.TEXT_BYTES:
        return partial(bytes.decode, errors="replace"), lambda item, path, _: _plain(str, item, path).encode()
    return _by_type(kind)


def _read_mount_options(text: str) -> Any:
    """Return the options of a tmpfs mount, which are JSON, or a text such as `noexec,uid=5`."""
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError:
        return [option.split("=", 1) for option in text.split(",")]


def _by_type(kind: Any) -> tuple[Write, Read]:
    origin, arguments = get_origin(kind), get_args(kind)
    if kind is api.Instant:
        return format_time, _read_time
    if hasattr(kind, "__supertype__"):  # a NewType
        return _by_type(kind.__supertype__)
    if kind is bytes:
        return lambda item: b64encode(item).decode(), _read_bytes
    if origin is tuple:
        write, read = _by_type(arguments[0])
        return lambda items: [write(item) for item in items], lambda items, path, unknown: _read_list(
            read, items, path, unknown
        )
    if origin is not None:  # a Mapping of texts
        return lambda items: dict(sorted(items.items())), _read_map
    if issubclass(kind, api.OpenEnum):
        return enum_word, lambda item, path, _: parse_enum(kind, _plain(str, item, path))
    if issubclass(kind, api.Value):
        missing: Any = None if kind in json_fields.NULLS else {}
        return lambda item: missing if item is None else to_json(item), partial(from_json, kind)
    if kind is str:
        return lambda item: item or "", lambda item, path, _: _plain(str, item, path)
    return lambda item: item, lambda item, path, _: _plain(kind, item, path)


@lru_cache(None, typed=True)  # Members of two enums are equal if their numbers are.
def enum_word(member: api.OpenEnum) -> str:
    """Return Docker's word for a member of an enum."""
    if isinstance(member, api.Isolation):
        return member.name.removeprefix("ISOLATION_").lower()
    return member.name.lower() if isinstance(member, api.UpdateState) else member.name.lower().replace("_", "-")


@cache
def _members(kind: type[api.OpenEnum]) -> Mapping[str, api.OpenEnum]:
    return {enum_word(member): member for member in kind}


def parse_enum[E: api.OpenEnum](kind: type[E], word: str) -> E:
    """Return the member with that word, in any case. Raises InvalidDockerJson if there is none."""
    member = _members(kind).get(word.lower())
    if member is None:
        text = json_fields.UNKNOWN_WORDS.get(kind, f'invalid {kind.__name__}: "{{}}"')
        raise InvalidDockerJson(f"{text.format(word)}, wanted: {' or '.join(_members(kind))}")
    return kind(member)


def _plain(kind: type, item: Any, path: str) -> Any:
    if type(item) is not kind and not (kind is float and type(item) is int):
        _raise_type(item, path, _PLAIN[kind])
    return item


def _read_time(item: Any, path: str, _: dict[str, Any]) -> api.Instant | None:
    try:
        return parse_time(_plain(str, item, path))
    except ValueError as error:
        raise InvalidDockerJson(f"{path}: {error}") from error


def _read_bytes(item: Any, path: str, _: dict[str, Any]) -> bytes:
    text = _plain(str, item, path)
    try:
        return b64decode(text, validate=True)
    except ValueError as error:
        wrong = re.search("[^A-Za-z0-9+/=]", text)
        at = wrong.start() if wrong is not None else len(text) - len(text) % 4
        raise InvalidDockerJson(f"{path}: illegal base64 data at input byte {at}") from error


def _read_list(read: Read, items: Any, path: str, unknown: dict[str, Any]) -> tuple[Any, ...]:
    if not isinstance(items, list):
        _raise_type(items, path, "array")
    return tuple(read(item, f"{path}[{index}]", unknown) for index, item in enumerate(items))


def _read_map(items: Any, path: str, _: dict[str, Any]) -> dict[str, str]:
    if not isinstance(items, dict):
        _raise_type(items, path, "object")
    return {key: "" if item is None else _plain(str, item, f"{path}.{key}") for key, item in items.items()}


def _raise_type(item: Any, path: str, wanted: str) -> NoReturn:
    seen = _JSON_TYPES.get(type(item), "null")
    raise InvalidDockerJson(f"json: cannot unmarshal {seen} into field {path or 'of the request'} of type {wanted}")
