"""Text of others on a terminal: control characters, line breaks and direction marks become visible escapes."""

import re
from collections.abc import Callable, Mapping
from enum import Enum

#: Control characters, separators of lines and paragraphs, marks that change the direction of text, lone surrogates.
_UNSAFE = re.compile("[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def printable(text: str) -> str:
    r"""Return `text` with escapes such as `\x1b`, `\n` and `\u202e`, so that a terminal shows it and obeys nothing."""
    return _UNSAFE.sub(lambda found: found[0].encode("unicode_escape", "surrogatepass").decode(), text)


def printable_lines(text: str) -> str:
    """Return a text of several lines. Lines after the first are indented, so that none looks like other output."""
    first, *others = text.split("\n")
    indented = (line if line[:1] in ("", " ") else f"  {line}" for line in others)
    return "\n".join(map(printable, (first, *indented)))


def printable_texts[T](value: T) -> T:
    """Return an object, list or map in which all texts are printable, for output as text."""
    return map_texts(printable, value)


def map_texts[T](change: Callable[[str], str], value: T) -> T:
    """Return an object, list or map with `change` applied to all of its strings."""
    import msgspec  # not needed by a command that only prints a message

    found: object = value
    if isinstance(value, Enum | bytes):
        return value
    if isinstance(value, str):
        found = change(value)
    elif isinstance(value, msgspec.Struct):
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        found = msgspec.structs.replace(value, **{name: map_texts(change, field) for name, field in fields.items()})
    elif isinstance(value, Mapping):
        found = {map_texts(change, key): map_texts(change, item) for key, item in value.items()}
    elif isinstance(value, tuple) and hasattr(value, "_fields"):
        found = type(value)(*(map_texts(change, item) for item in value))
    elif isinstance(value, tuple | list):
        found = type(value)(map_texts(change, item) for item in value)
    return found  # type: ignore[return-value]  # the same type as `value`
