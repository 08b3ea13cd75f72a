"""Cache for values that are computed from immutable store objects, and so can be reused by later views."""

from collections.abc import Callable
from typing import Any

from swarmlab import api
from swarmlab.framework.store import Snapshot


class DerivedFacts:
    """Caches the latest value under each name. Each `NodeColumns`, and so each component, has its own cache."""

    def __init__(self) -> None:
        self._values: dict[str, tuple[tuple[object, ...], Any]] = {}
        #: {object type: (its store table at the last read, {object id: the cache of that object})}
        self._owned: dict[type[api.StoreObject], tuple[object, dict[str, DerivedFacts]]] = {}

    def of(self, view: Snapshot, kind: type[api.StoreObject], key: str) -> DerivedFacts:
        """Return the separate cache of one store object, such as a service. It is dropped with the object."""
        table = view.table(kind)
        last, owned = self._owned.get(kind, (None, {}))
        if last is not table:
            owned = {each: facts for each, facts in owned.items() if each in table.objects}
            self._owned[kind] = table, owned
        if key not in owned:
            owned[key] = DerivedFacts()
        return owned[key]

    def get[T](self, name: str, compute: Callable[[], T], *inputs: object) -> T:
        """Return the value cached under `name`, and call `compute` again only if `inputs` have changed.

        `inputs` must include everything that the value depends on, such as store tables. The value may be mutable.
        """
        found = self._values.get(name)
        if found is None or found[0] != inputs:
            found = self._values[name] = inputs, compute()
        value: T = found[1]
        return value
