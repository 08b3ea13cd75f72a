"""`--filter` of lists: its keys, and the objects that match."""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import Any

from swarmlab import api
from swarmlab.formats.notation.errors import UsageError, suggest_names
from swarmlab.formats.notation.key_values import pick_word, words_of

#: Returns whether an object matches one value of a filter.
type Match[T] = Callable[[T, str], bool]


def parse_filters(texts: Sequence[str], known: Sequence[str]) -> dict[str, list[str]]:
    """Parse `KEY=VALUE` texts to {key: values}."""
    found: dict[str, list[str]] = {}
    for text in texts:
        key, sign, value = text.partition("=")
        if not sign:
            raise UsageError(f"--filter: {text!r}, wanted: KEY=VALUE")
        if key not in known:
            raise UsageError(f"--filter: unknown key {key!r}{suggest_names(key, known)}; keys: {', '.join(known)}")
        found.setdefault(key, []).append(value)
    return found


def filtered[T](objects: Sequence[T], texts: Sequence[str], known: Mapping[str, Match[T]]) -> list[T]:
    """Return the objects that match every key of `texts`, each with at least one of its values."""
    wanted = parse_filters(texts, list(known))
    return [
        one for one in objects if all(any(known[key](one, value) for value in values) for key, values in wanted.items())
    ]


def enum_filter(read: Callable[[Any], Enum], kind: type[Enum]) -> Match[Any]:
    """Return a filter for a property of type `kind`. A value that it cannot have is a UsageError."""
    return lambda one, value: read(one) == pick_word("--filter:", value, words_of(kind))


def has_label(labels: Mapping[str, str], wanted: str) -> bool:
    """Return whether `labels` match `KEY` or `KEY=VALUE`."""
    key, sign, value = wanted.partition("=")
    return key in labels and (not sign or labels[key] == value)


def has_prefix(text: str, wanted: str) -> bool:
    """Return whether `text` starts with `wanted`, in any case, as in docker's filters."""
    return text.lower().startswith(wanted.lower())


#: {key of --filter: function that returns whether an object matches a value}, for objects with a name and labels.
OBJECT_FILTERS: Mapping[str, Match[Any]] = {
    "id": lambda one, value: has_prefix(one.id, value),
    "name": lambda one, value: has_prefix(api.name_of(one), value),
    "label": lambda one, value: has_label(one.spec.annotations.labels, value),
}
