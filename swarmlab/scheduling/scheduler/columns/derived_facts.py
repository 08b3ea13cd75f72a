"""Values that follow from immutable objects of the store, and so outlive the view that first needed them."""

from collections.abc import Callable
from typing import Any

from swarmlab import api
from swarmlab.framework.store import Snapshot


class DerivedFacts:
    """Keeps the last value under each name. It belongs to one `NodeColumns`, and so to one component."""

    def __init__(self) -> None:
        self._values: dict[str, tuple[tuple[object, ...], Any]] = {}
        #: {kind: (the table that was read last, {id of one of its objects: the facts of that object})}
        self._owned: dict[type[api.StoreObject], tuple[object, dict[str, DerivedFacts]]] = {}

    def of(self, view: Snapshot, kind: type[api.StoreObject], key: str) -> DerivedFacts:
        """Return the facts of one object, such as a service. They are dropped after it has left the store."""
        table = view.table(kind)
        last, owned = self._owned.get(kind, (None, {}))
        if last is not table:
            owned = {each: facts for each, facts in owned.items() if each in table.objects}
            self._owned[kind] = table, owned
        if key not in owned:
            owned[key] = DerivedFacts()
        return owned[key]

    def get[T](self, name: str, compute: Callable[[], T], *inputs: object) -> T:
        """Return the result of `compute`, which is called again only if `inputs` have changed.

        They must include all that the value depends on, such as tables of the store. The value may be a cache.
        """
        found = self._values.get(name)
        if found is None or found[0] != inputs:
            found = self._values[name] = inputs, compute()
        value: T = found[1]
        return value
