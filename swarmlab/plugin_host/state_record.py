"""Records the state of a strategy or plugin, and restores it in place, so that every object keeps its identity.

Objects of libraries are left alone, since their attributes may have to match a file, a socket or a solver's memory.
A forked copy of the process is no alternative: it waits forever for the plugin's pools, and corrupts the compressed
files and TLS connections that it shares with the original.
"""

import operator
import random
import sys
import threading
import traceback
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import tee
from random import Random
from types import (
    BuiltinMethodType,
    CellType,
    FunctionType,
    MemberDescriptorType,
    MethodType,
    MethodWrapperType,
    ModuleType,
)
from typing import Any

import numpy as np

from swarmlab.plugin_host.discovery.loading import SHIPPED

#: Maximum number of values saved for one strategy or plugin. Saving that many takes a fraction of a second.
MAX_VALUES = 200_000
#: Costs against `MAX_VALUES`: this many bytes of an array count as one value, and a random generator as this many
#: values.
_ARRAY_BYTES, _RANDOM_VALUES = 1000, 625
#: Library packages whose classes a saved object may inherit from. Objects with other library bases are not saved.
_BASE_PACKAGES = frozenset({"abc", "builtins", "collections", "msgspec", "types", "typing"})
_PRODUCT = ("swarmlab", *SHIPPED)
_CONTAINERS = (OrderedDict, dict, list, deque, set, tuple, frozenset)
_ATOMS = frozenset({bool, bytes, float, int, str, type(None)})
#: Modules whose iterators are wrapped so that they can be rewound. Iterators of other libraries may be files or
#: cursors.
_ITERATOR_MODULES = frozenset({"builtins", "collections", "itertools"})
#: Sentinel for a slot or closure cell that has no value.
_EMPTY = object()
_CELL_CONTENTS = vars(CellType)["cell_contents"]


class ReplayingIterator:
    """Wraps an iterator so that it can be rewound: the values that a dry run has consumed are yielded again."""

    def __init__(self, source: Iterator[object]) -> None:
        self._source = self._values = source

    def __iter__(self) -> Iterator[object]:
        return self

    def __next__(self) -> object:
        return next(self._values)

    def __getattr__(self, name: str) -> object:
        """Forward any other attribute to the wrapped iterator, such as `send` of a generator."""
        return getattr(object.__getattribute__(self, "_source"), name)

    def mark(self) -> Callable[[], None]:
        """Return a function that rewinds the iterator to its present position."""
        self._values, marked = tee(self._values)
        return partial(self._rewind, marked)

    def _rewind(self, marked: Iterator[object]) -> None:
        (self._values,) = tee(marked, 1)


class StateRecord:
    """A snapshot of every object that is reachable from the attributes and code of `owner`, for undoing changes.

    Objects are saved breadth-first. A container that would exceed `MAX_VALUES` is left out, with all its contents.
    """

    def __init__(self, owner: object, thread_globals: dict[int, set[str]] | None = None) -> None:
        self._owner = owner
        self._room = MAX_VALUES
        self._undo: list[Callable[[], object]] = []
        #: Functions that refill sets and dicts with user-defined keys. They run last, since a key's hash may depend on
        #: attributes that must be restored first.
        self._refills: list[Callable[[], object]] = []
        #: {id: object} of the library objects that are resources rather than values, such as files and threads.
        self._resources: dict[int, object] = {}
        self._own_packages: dict[str, bool] = {}
        self._package = _to_package(owner.__name__ if isinstance(owner, ModuleType) else type(owner).__module__)
        #: {id of an iterator: the rewindable wrapper that replaces it}
        self._iterators: dict[int, ReplayingIterator] = {}
        #: Ids of the globals of the recorded modules.
        self._namespaces: set[int] = set()
        self._thread_globals = _find_thread_globals() if thread_globals is None else thread_globals
        self._threads = set(threading.enumerate())
        #: Functions that restore the global variables of the recorded modules.
        self._bindings: list[Callable[[], object]] = []
        self._undo.append(partial(random.setstate, random.getstate()))
        self._undo.append(partial(np.random.set_state, np.random.get_state(legacy=False)))
        # `seen` keeps the objects alive, so that no id is reused.
        seen = {id(owner): owner}
        waiting = deque([owner])
        while waiting:
            for value in self._record(waiting.popleft()):
                if type(value) not in _ATOMS and id(value) not in seen:
                    seen[id(value)] = value
                    waiting.append(value)
        if self._iterators:  # Install the rewindable wrappers, which the record has in place of the iterators.
            self._apply()

    def restore(self) -> None:
        """Restore the saved contents of each object, unless the owner has acquired a resource since the snapshot.

        Starting a server, for example, cannot be undone, and the owner must not lose its reference to the server.
        """
        if StateRecord(self._owner, self._thread_globals)._resources.keys() - self._resources.keys():
            return
        # Keep the globals: a flag like `is_started` prevents a second thread.
        if set(threading.enumerate()) - self._threads:
            self._bindings.clear()
        self._apply()

    def _apply(self) -> None:
        for undo in self._bindings + self._undo + self._refills:
            undo()

    def _reserve(self, values: int) -> bool:
        """Subtract `values` from the remaining size budget if they fit, and return whether they do."""
        fits = values <= self._room
        if fits:
            self._room -= values
        return fits

    def _record(self, value: Any) -> Iterable[object]:
        """Save the contents of one object, and return the objects that it refers to."""
        kind = type(value)  # `isinstance` may run the code of a proxy.
        if kind in _CONTAINERS:
            return self._record_container(value, kind)
        if issubclass(kind, ModuleType):
            return self._record_globals(object.__getattribute__(value, "__dict__"))
        if kind is FunctionType:
            return self._record_function(value)
        if kind in (classmethod, staticmethod):
            return (value.__func__,)
        if issubclass(kind, type):
            return self._record_class(value)
        if kind in (MethodType, BuiltinMethodType):
            return (value.__self__,)
        if kind is partial:
            return value.func, value.args, value.keywords
        if kind is np.random.Generator:
            return (value.bit_generator,)
        if kind is ReplayingIterator:
            self._undo.append(value.mark())
        elif kind is CellType:
            return self._record_slot(value, _CELL_CONTENTS)
        elif issubclass(kind, np.random.BitGenerator):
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

    def _to_replaying(self, value: Any) -> Any:
        """Wrap an iterator, or its bound `__next__`, so that it can be rewound. Return any other value unchanged."""
        kind = type(value)
        if kind is MethodWrapperType and value.__name__ == "__next__":
            return self._to_replaying(value.__self__).__next__
        if kind.__module__ in _ITERATOR_MODULES and "__next__" in vars(kind):
            return self._iterators.setdefault(id(value), ReplayingIterator(value))
        return value

    def _record_function(self, function: FunctionType) -> Iterator[object]:
        """Yield the objects through which a function can hold state: its globals, defaults, closure and attributes.

        For a library's decorator, yield only the attributes if it wraps a user's function, or else the wrapped
        function.
        """
        if self._is_own_module(function.__globals__.get("__name__")):
            yield from self._record_globals(function.__globals__)
            yield from (function.__defaults__, function.__kwdefaults__, function.__closure__, vars(function))
        elif self._is_own_module(function.__module__):
            yield vars(function)
        else:
            yield vars(function).get("__wrapped__")

    def _record_globals(self, namespace: dict[str, object]) -> Iterable[object]:
        """Save a user module's globals and return their values, except globals that another thread uses.

        Restoring those would lose that thread's updates.
        """
        if id(namespace) in self._namespaces or not self._is_own_module(namespace.get("__name__")):
            return ()
        self._namespaces.add(id(namespace))
        shared = self._thread_globals.get(id(namespace), set())
        variables = {name: self._to_replaying(value) for name, value in _read_globals(namespace, shared).items()}
        self._bindings.append(partial(_restore_globals, namespace, shared, variables))
        return variables.values()

    def _record_container(self, value: Any, base: Any) -> Iterable[object]:
        """Save and return a container's contents, with the methods of `base`: overrides may have side effects."""
        if not self._reserve(base.__len__(value)):
            return ()
        if issubclass(base, dict):
            items = {key: self._to_replaying(item) for key, item in list(base.items(value))}
            if self._has_own_keys(items):
                self._refills.append(partial(_refill, value, base, items))
            else:
                self._undo.append(partial(_restore_dict, value, base, items))
            return [*items, *items.values()]
        members = list(base.__iter__(value))
        if base in (list, deque):
            members = list(map(self._to_replaying, members))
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
        with suppress(AttributeError):  # The object has no `__dict__`, only slots.
            yield object.__getattribute__(value, "__dict__")
        for slot in slots:
            yield from self._record_slot(value, slot)
        if base := next((cls for cls in classes if cls in _CONTAINERS), None):
            yield from self._record_container(value, base)
        yield from classes

    def _record_slot(self, value: object, slot: MemberDescriptorType) -> Iterable[object]:
        content = self._to_replaying(_read_slot(value, slot))
        self._undo.append(partial(_restore_slot, value, slot, content))
        return (content,)

    def _record_class(self, cls: type) -> Iterable[object]:
        if not self._is_own(cls):
            return ()
        attributes = {name: self._to_replaying(value) for name, value in _read_class(cls).items()}
        self._undo.append(partial(_restore_class, cls, attributes))
        return attributes.values()

    def _is_restorable(self, cls: type) -> bool:
        return _to_package(cls.__module__) in _BASE_PACKAGES or self._is_own(cls)

    def _is_own(self, cls: type) -> bool:
        return self._is_own_module(cls.__module__)

    def _is_own_module(self, name: object) -> bool:
        """Return whether the module is in the owner's package, or is a file that is not installed."""
        package = _to_package(name)
        if package not in self._own_packages:
            self._own_packages[package] = package == self._package or not _is_installed(package)
        return self._own_packages[package]


def _to_package(module: object) -> str:
    return str(module).partition(".")[0]


def _is_installed(package: str) -> bool:
    file = str(getattr(sys.modules.get(package), "__file__", None) or getattr(sys.modules.get(package), "__path__", ""))
    return package in sys.stdlib_module_names or package in _PRODUCT or "-packages/" in file


def _is_resource(cls: type) -> bool:
    """Return whether instances are resources, such as files: library objects that compare by identity, unlike dates."""
    is_compared_by_value = any("__eq__" in vars(base) for base in cls.__mro__[:-1])
    return not is_compared_by_value and _to_package(cls.__module__) not in _PRODUCT


def _are_same(these: Collection[object], those: Collection[object]) -> bool:
    return len(these) == len(those) and all(map(operator.is_, these, those))


def _restore_dict(value: Any, base: Any, items: dict[Any, Any]) -> None:
    """Restore a dictionary's items and order in place, without clearing it, since a thread may be reading it."""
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
    except AttributeError, ValueError:  # An empty cell raises the latter.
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


def _read_globals(namespace: dict[str, object], shared: Collection[str]) -> dict[str, object]:
    return {name: value for name, value in list(namespace.items()) if not name.startswith("__") and name not in shared}


def _restore_globals(namespace: dict[str, object], shared: Collection[str], variables: dict[str, object]) -> None:
    """Restore a module's globals, and delete new ones except modules, which a repeated import would not add again."""
    for name, value in _read_globals(namespace, shared).items():
        if name not in variables and type(value) is not ModuleType:
            del namespace[name]
    namespace.update(variables)


def _find_thread_globals() -> dict[int, set[str]]:
    """Return {id of a module's globals: names used there} for the code that other threads run or may call by name."""
    frames = sys._current_frames()
    del frames[threading.get_ident()]
    waiting = [(frame.f_code, frame.f_globals) for top in frames.values() for frame, _ in traceback.walk_stack(top)]
    found: dict[int, set[str]] = {}
    while waiting:
        code, namespace = waiting.pop()
        names = found.setdefault(id(namespace), set())
        for name in set(code.co_names) - names:
            names.add(name)
            if type(function := namespace.get(name)) is FunctionType:
                waiting.append((function.__code__, function.__globals__))
    return found
