"""Lets a strategy or plugin work on copies of its attributes, so that a dry run does not change its state."""

import copy
import gc
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any

#: Packages whose objects are not copied: views and values of the cluster, and whatever threads or the system share.
_SHARED_PACKAGES = frozenset({"swarmlab", "_thread", "threading", "concurrent", "queue", "logging", "sqlite3"})


@contextmanager
def copied_attributes(owners: Iterable[object]) -> Iterator[None]:
    """Give each owner deep copies of its attributes inside the context. The globals of a module are left alone."""
    originals = [(owner, _read_attributes(owner)) for owner in owners if not isinstance(owner, ModuleType | type)]
    # `deepcopy` takes what is in its memo as it is. One memo keeps the references between the attributes.
    memo: dict[int, Any] = {id(owner): owner for owner, _ in originals}
    memo |= _find_shared([attributes for _, attributes in originals], memo)
    try:
        for owner, attributes in originals:
            _write_attributes(owner, {name: _copy_if_possible(value, memo) for name, value in attributes.items()})
        yield
    finally:
        for owner, attributes in originals:
            _write_attributes(owner, attributes)


def _read_attributes(owner: object) -> dict[str, Any]:
    state: Any = object.__getstate__(owner)
    in_dict, in_slots = state if isinstance(state, tuple) else (state, {})
    return {**(in_dict or {}), **in_slots}


def _write_attributes(owner: object, attributes: Mapping[str, Any]) -> None:
    """Replace all attributes, also those of a frozen dataclass."""
    for name in _read_attributes(owner).keys() - attributes.keys():
        object.__delattr__(owner, name)
    for name, value in attributes.items():
        object.__setattr__(owner, name, value)


def _find_shared(root: object, known: Iterable[int]) -> dict[int, object]:
    """Return {id: object} of all that `root` refers to and that must not be copied."""
    shared, seen, waiting = {}, set(known), [root]
    while waiting:
        value = waiting.pop()
        if id(value) in seen:
            continue
        seen.add(id(value))
        if _is_shared(value):
            shared[id(value)] = value
        else:
            waiting += gc.get_referents(value)
    return shared


def _is_shared(value: object) -> bool:
    kind = type(value)
    is_code = isinstance(value, ModuleType | type | FunctionType | BuiltinFunctionType)
    # The finalizer of a copy would release what the original still uses, such as a file.
    return is_code or hasattr(kind, "__del__") or kind.__module__.partition(".")[0] in _SHARED_PACKAGES


def _copy_if_possible(value: object, memo: dict[int, Any]) -> object:
    """Return a deep copy; the value itself if it has none, such as the model of a solver."""
    attempt = dict(memo)  # A failure leaves unfinished copies in it.
    try:
        copied = copy.deepcopy(value, attempt)
    except Exception:
        return value
    memo.update(attempt)
    return copied
