"""Removes the values that Python stores when code merely calls a cached function or reads an object."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from functools import cache, cached_property, partial
from typing import Any

from swarmlab.laboratory.object_digests import hash_state, is_own_cache


class MemoizedValues:
    """The empty caches, the cached properties and the default entries of `defaultdict` among these objects."""

    def __init__(self, objects: Iterable[Any]) -> None:
        self._removals: list[Callable[[], object]] = []
        list_properties: Callable[[type], list[str]] = cache(_list_cached_properties)
        for one in objects:
            # The program may have changed a result that it has cached, so such a cache counts as a variable.
            if is_own_cache(one) and one.cache_info().currsize == 0:
                self._removals.append(one.cache_clear)
            if isinstance(one, defaultdict):
                self._removals.append(partial(_remove_defaults, one, set(one)))
            for name in list_properties(type(one)):
                if hasattr(one, "__dict__") and name not in vars(one):
                    self._removals.append(partial(_remove_attribute, one, name))

    def forget(self) -> None:
        """Empty the caches of the functions, and remove the properties and default entries that were added."""
        for remove in self._removals:
            remove()


def _list_cached_properties(cls: type) -> list[str]:
    return [name for base in cls.__mro__ for name, member in vars(base).items() if isinstance(member, cached_property)]


def _remove_attribute(owner: object, name: str) -> None:
    vars(owner).pop(name, None)


def _remove_defaults(table: defaultdict[Any, Any], kept: Collection[object]) -> None:
    """An entry with another value stays: code has written it, and its author would miss it."""
    if table.default_factory is None:
        return
    for key in [key for key in table if key not in kept]:
        value, default = table[key], table.default_factory()
        if isinstance(value, defaultdict) and isinstance(default, defaultdict):
            _remove_defaults(value, default)
        if hash_state(value) == hash_state(default):
            del table[key]
