"""Values that follow from immutable objects of the store, and so outlive the view that first needed them."""

from collections.abc import Callable
from typing import Any, TypeVar

_T = TypeVar("_T")


class DerivedFacts:
    """Keeps the last value under each name. It belongs to one `NodeColumns`, and so to one component."""

    def __init__(self) -> None:
        self._values: dict[str, tuple[tuple[object, ...], Any]] = {}

    def get(self, name: str, compute: Callable[[], _T], *inputs: object) -> _T:
        """Return the result of `compute`, which is called again only if `inputs` have changed.

        They must include all that the value depends on, such as tables of the store. The value may be a cache.
        """
        found = self._values.get(name)
        if found is None or found[0] != inputs:
            found = self._values[name] = inputs, compute()
        value: _T = found[1]
        return value
