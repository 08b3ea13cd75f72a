"""Records the state of a strategy or plugin, and restores it in place, so that every object keeps its identity.

Objects of libraries are left alone, since their attributes may have to match a file, a socket or a solver's memory.
"""

import operator
import sys
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import partial
from random import Random
from types import BuiltinMethodType, MemberDescriptorType, MethodType, ModuleType
from typing import Any

import numpy as np

from swarmlab.plugin.hosting.discovery.loading import SHIPPED

#: Most values in the record of one strategy or plugin. That takes a fraction of a second.
MOST_VALUES = 200_000
#: Bytes of an array that count as one value, and the values of a `Random`.
_ARRAY_BYTES, _RANDOM_VALUES = 1000, 625
#: Packages whose classes may be the bases of a recorded object.
_BASE_PACKAGES = frozenset({"abc", "builtins", "collections", "msgspec", "types", "typing"})
_PRODUCT = ("swarmlab", *SHIPPED)
_CONTAINERS = (OrderedDict, dict, list, deque, set, tuple, frozenset)
_ATOMS = frozenset({bool, bytes, float, int, str, type(None)})
#: The value of a slot that is not set.
_EMPTY = object()


class StateRecord:
    """The contents of all that the attributes of `owner` lead to, the nearest first. A module has none.

    A container that would exceed `MOST_VALUES` is left out, with all that it holds.
    """

    def __init__(self, owner: object) -> None:
        self._owner = owner
        self._room = MOST_VALUES
        self._undo: list[Callable[[], object]] = []
        #: These follow the others, since the hash of a key may depend on its attributes.
        self._refills: list[Callable[[], object]] = []
        #: {id: an object of a library that is no mere value, such as a file or a thread}
        self._resources: dict[int, object] = {}
        self._own_classes: dict[type, bool] = {}
        # It holds the objects, so that no id is used twice.
        seen = {id(owner): owner}
        waiting = deque([owner])
        while waiting:
            for value in self._record(waiting.popleft()):
                if type(value) not in _ATOMS and id(value) not in seen:
                    seen[id(value)] = value
                    waiting.append(value)

    def restore(self) -> None:
        """Give each recorded object its contents back, unless the owner has acquired a resource meanwhile.

        A server that it has started cannot be undone, and the owner must not forget it.
        """
        if StateRecord(self._owner)._resources.keys() - self._resources.keys():
            return
        for undo in self._undo + self._refills:
            undo()

    def _reserve(self, values: int) -> bool:
        """Count these values if they fit, and return whether they do."""
        fits = values <= self._room
        if fits:
            self._room -= values
        return fits

    def _record(self, value: Any) -> Iterable[object]:
        """Record one object, and return those that it refers to."""
        kind = type(value)  # `isinstance` may run the code of a proxy.
        if kind in _CONTAINERS:
            return self._record_container(value, kind)
        if issubclass(kind, ModuleType):
            return ()
        if issubclass(kind, type):
            return self._record_class(value)
        if kind in (MethodType, BuiltinMethodType):
            return (value.__self__,)
        if kind is partial:
            return value.func, value.args, value.keywords
        if kind is np.random.Generator:
            return (value.bit_generator,)
        if issubclass(kind, np.random.BitGenerator):
            if self._reserve(_RANDOM_VALUES):
                self._undo.append(partial(setattr, value, "state", value.state))
        elif kind is np.random.RandomState:
            if self._reserve(_RANDOM_VALUES):
                self._undo.append(partial(value.set_state, value.get_state(legacy=False)))
        elif issubclass(kind, Random):
            if self._reserve(_RANDOM_VALUES):
                self._undo.append(partial(Random.setstate, value, Random.getstate(value)))
        elif kind is np.ndarray:
            if self._reserve(value.nbytes // _ARRAY_BYTES):
                self._undo.append(partial(_restore_array, value, value.copy()))
        elif value is self._owner or all(map(self._is_restorable, kind.__mro__)):
            return self._record_instance(value)
        elif _is_resource(kind):
            self._resources[id(value)] = value
        return ()

    def _record_container(self, value: Any, base: Any) -> Iterable[object]:
        """Use the methods of `base`, since those of a subclass may have effects."""
        if not self._reserve(base.__len__(value)):
            return ()
        if issubclass(base, dict):
            items = dict(base.items(value))
            if self._has_own_keys(items):
                self._refills.append(partial(_refill, value, base, items))
            else:
                self._undo.append(partial(_restore_dict, value, base, items))
            return [*items, *items.values()]
        members = list(base.__iter__(value))
        if base is set and self._has_own_keys(members):
            self._refills.append(partial(_refill, value, base, members))
        elif base not in (tuple, frozenset):
            self._undo.append(partial(_restore_members, value, base, members))
        return members

    def _has_own_keys(self, keys: Iterable[object]) -> bool:
        return any(self._is_own(type(key)) for key in keys)

    def _record_instance(self, value: object) -> Iterator[object]:
        classes = type(value).__mro__
        slots = [slot for cls in classes for slot in _list_slots(cls)]
        if not self._reserve(len(slots)):
            return
        with suppress(AttributeError):  # It has only slots.
            yield object.__getattribute__(value, "__dict__")
        for slot in slots:
            yield (content := _read_slot(value, slot))
            self._undo.append(partial(_restore_slot, value, slot, content))
        if base := next((cls for cls in classes if cls in _CONTAINERS), None):
            yield from self._record_container(value, base)
        yield from classes

    def _record_class(self, cls: type) -> Iterable[object]:
        if not self._is_own(cls):
            return ()
        attributes = _read_class(cls)
        self._undo.append(partial(_restore_class, cls, attributes))
        return attributes.values()

    def _is_restorable(self, cls: type) -> bool:
        return _to_package(cls) in _BASE_PACKAGES or self._is_own(cls)

    def _is_own(self, cls: type) -> bool:
        """Return whether the class is from the owner's package, or from a file that is not installed."""
        if cls not in self._own_classes:
            self._own_classes[cls] = _to_package(cls) == _to_package(type(self._owner)) or not _is_installed(cls)
        return self._own_classes[cls]


def _to_package(cls: type) -> str:
    return str(cls.__module__).partition(".")[0]


def _is_installed(cls: type) -> bool:
    package = _to_package(cls)
    file = str(getattr(sys.modules.get(package), "__file__", None) or getattr(sys.modules.get(package), "__path__", ""))
    return package in sys.stdlib_module_names or package in _PRODUCT or "-packages/" in file


def _is_resource(cls: type) -> bool:
    """Return whether objects of this class are compared by identity. A date or a path is not."""
    is_compared_by_value = any("__eq__" in vars(base) for base in cls.__mro__[:-1])
    return not is_compared_by_value and _to_package(cls) not in _PRODUCT


def _are_same(these: Collection[object], those: Collection[object]) -> bool:
    return len(these) == len(those) and all(map(operator.is_, these, those))


def _restore_dict(value: Any, base: Any, items: dict[Any, Any]) -> None:
    """Never empty it, since a thread may be reading it."""
    for key in list(base.keys(value)):
        if key not in items:
            base.pop(value, key, None)
    for key, item in items.items():
        base.__setitem__(value, key, item)
    if not _are_same(list(base.keys(value)), items):
        for key, item in items.items():
            base.pop(value, key, None)
            base.__setitem__(value, key, item)


def _restore_members(value: Any, base: Any, members: list[object]) -> None:
    if not _are_same(list(base.__iter__(value)), members):
        base.clear(value)
        (set.update if base is set else base.extend)(value, members)


def _refill(value: Any, base: Any, contents: object) -> None:
    base.clear(value)
    base.update(value, contents)


def _restore_array(array: np.ndarray[Any, Any], saved: np.ndarray[Any, Any]) -> None:
    if array.flags.writeable and array.shape == saved.shape:
        array[...] = saved


def _list_slots(cls: type) -> list[MemberDescriptorType]:
    members = vars(cls).values() if "__slots__" in vars(cls) else ()
    return [member for member in members if type(member) is MemberDescriptorType]


def _read_slot(value: object, slot: MemberDescriptorType) -> object:
    try:
        return slot.__get__(value)
    except AttributeError:
        return _EMPTY


def _restore_slot(value: object, slot: MemberDescriptorType, content: object) -> None:
    if content is not _EMPTY:
        slot.__set__(value, content)
    elif _read_slot(value, slot) is not _EMPTY:
        slot.__delete__(value)


def _read_class(cls: type) -> dict[str, object]:
    return {name: value for name, value in vars(cls).items() if not name.startswith("__")}


def _restore_class(cls: type, attributes: dict[str, object]) -> None:
    present = _read_class(cls)
    for name in present.keys() - attributes.keys():
        type.__delattr__(cls, name)
    for name, value in attributes.items():
        if present.get(name, _EMPTY) is not value:
            type.__setattr__(cls, name, value)
