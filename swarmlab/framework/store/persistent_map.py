"""Persistent map: each version of it stays as it is, and shares its content with the next one."""

from collections.abc import Collection, ItemsView, Iterable, Iterator, Mapping, ValuesView
from typing import Any, overload

#: Time to copy an entry of a large dictionary, compared with one of few, which are in the processor's cache.
_COPY_RATIO = 8
#: A dictionary with fewer entries is copied as fast as it is compared with its changes.
_SMALL = 200


class PersistentMap[K, V](Mapping[K, V]):
    """An immutable dictionary, of which a changed copy costs little. Its order is arbitrary, its values are never None.

    Versions share one dictionary, and each has its changes since. Many changes are merged into a new dictionary.
    """

    __slots__ = ("_changes", "_length", "_shared")

    def __init__(self, content: dict[K, V] | None = None) -> None:
        """Take over `content`, which nobody may change from now on."""
        self._shared: dict[K, V] = {} if content is None else content
        #: {key: its value since}; `...` if it was removed.
        self._changes: dict[K, Any] = {}
        self._length = len(self._shared)

    @overload
    def get(self, key: K, default: None = None, /) -> V | None: ...
    @overload
    def get[D](self, key: K, default: V | D, /) -> V | D: ...
    def get(self, key: K, default: Any = None, /) -> Any:
        value = self._changes.get(key)
        if value is None:
            return self._shared.get(key, default)
        return default if value is ... else value

    def __getitem__(self, key: K) -> V:
        value: V | None = self._changes.get(key)
        if value is None:
            return self._shared[key]
        if value is ...:
            raise KeyError(key)
        return value

    def __contains__(self, key: Any) -> bool:
        return self.get(key) is not None

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[K]:
        return iter(self.content())

    def items(self) -> ItemsView[K, V]:
        return self.content().items()

    def values(self) -> ValuesView[V]:
        return self.content().values()

    def __reduce__(self) -> tuple[Any, ...]:
        return PersistentMap, (self.content(),)

    def content(self) -> dict[K, V]:
        """Return all entries. Callers must not change them. For reading most of them, this is faster than the map."""
        return self._copy() if self._changes else self._shared

    def _copy(self) -> dict[K, V]:
        copy = self._shared.copy()
        for key, value in self._changes.items():
            if value is not ...:
                copy[key] = value
            else:
                copy.pop(key, None)
        return copy

    def select(self, keys: Iterable[K]) -> tuple[V, ...]:
        """Return the values of these keys, in their order. Raises KeyError."""
        shared, find = self._shared, self._changes.get
        if not self._changes:
            return tuple(map(shared.__getitem__, keys))
        return tuple(
            [
                shared[key] if (value := find(key)) is None else value if value is not ... else self[key]  # raises
                for key in keys
            ]
        )

    def with_changes(self, written: Mapping[K, V], removed: Collection[K] = ()) -> PersistentMap[K, V]:
        """Return the map without the keys `removed`, and then with the entries `written`.

        Raises:
            KeyError: A key to remove does not exist.
        """
        new = len(written) + len(removed)
        if not new:
            return self
        # With n entries and commits of k changes, each copies the c changes so far, and every (c/k)-th all n entries.
        # Both cost the same for c² = 2 * _COPY_RATIO * n * k, if c is a small part of n.
        many, size = len(self._changes) + new, len(self._shared)
        if size < _SMALL or many * _COPY_RATIO > size or many * many > 2 * _COPY_RATIO * size * new:
            content = self._copy()
            for key in removed:
                del content[key]
            content.update(written)
            return PersistentMap(content)
        shared, changes = self._shared, self._changes.copy()
        length = self._length - len(removed)
        for key in removed:
            if key not in self:
                raise KeyError(key)
            changes[key] = ...
        for key, value in written.items():
            old = changes.get(key)
            if key not in shared if old is None else old is ...:
                length += 1
            changes[key] = value
        found: PersistentMap[K, V] = object.__new__(PersistentMap)
        found._shared, found._changes, found._length = shared, changes, length
        return found
