"""Hashes the classes, functions and instances that `compare` takes, so that it resumes only runs of equal ones."""

import hashlib
import inspect
import sys
from collections.abc import Iterable
from functools import cached_property
from types import CodeType

import numpy as np

from swarmlab.laboratory.ab.chance import list_code_names
from swarmlab.plugin.hosting.frozen_code import is_library
from swarmlab.plugin.hosting.loading import SHIPPED

_PLAIN = (type(None), bool, int, float, complex, str, bytes)
#: Members that Python adds to a class or module, some of them at its first use.
_ADDED = frozenset({"__builtins__", "__loader__", "__spec__", "__slotnames__", "__annotations__", "__firstlineno__"})


def hash_object(given: object) -> str:
    """Return a hash of the code of an object, and of the values that it has or names. Libraries count by name."""
    digest, pending = hashlib.sha256(), [given]
    #: {id: (its number, the object)}. Keeping the object keeps the id unique.
    seen: dict[int, tuple[int, object]] = {}
    while pending:
        one = pending.pop()
        if type(one) in _PLAIN:
            text = repr(one)
        elif id(one) in seen:
            text = f"#{seen[id(one)][0]}"
        else:
            if type(one) is not tuple:  # The compiler may or may not share equal ones.
                seen[id(one)] = len(seen), one
            parts = list(_list_parts(one))
            pending += parts
            text = f"{type(one).__name__} of {len(parts)}"
        digest.update(f"{text}\n".encode())
    return digest.hexdigest()


def _list_parts(one: object) -> Iterable[object]:
    if isinstance(one, CodeType):
        return one.co_code, one.co_consts, one.co_names, one.co_varnames
    if inspect.isfunction(one):
        closure = inspect.getclosurevars(one).nonlocals
        if _is_installed(str(one.__globals__.get("__name__"))):  # It may wrap a function of the user.
            return one.__module__, one.__qualname__, closure
        named = [one.__globals__.get(name) for name in list_code_names(one.__code__)]
        return one.__code__, named, closure, one.__defaults__, one.__kwdefaults__, vars(one)
    if inspect.ismodule(one):
        return [one.__name__] if _is_installed(one.__name__) else _list_members(one)
    if inspect.isclass(one):
        return (one.__module__, one.__name__) if _is_installed(one.__module__) else (one.__bases__, _list_members(one))
    if isinstance(one, property | cached_property):
        return [one.fget if isinstance(one, property) else one.func]
    return [one.__wrapped__] if callable(one) and hasattr(one, "__wrapped__") else _list_values(one)


def _list_values(one: object) -> Iterable[object]:
    if isinstance(one, classmethod):
        return [one.__func__]
    if isinstance(one, set | frozenset):
        return sorted(one, key=repr)
    if type(one) is list or type(one) is tuple:
        return one
    if type(one) is dict:
        return one.items()
    if isinstance(one, np.ndarray) and not one.dtype.hasobject:
        return str(one.dtype), one.shape, hashlib.sha256(one.tobytes()).digest()
    try:
        return one.__reduce_ex__(4)  # What `copy` would take of it.
    except Exception:  # It is a file, a lock or a connection, each with its own error. No key covers these.
        return ()


def _list_members(one: object) -> list[object]:
    return [member for member in vars(one).items() if member[0] not in _ADDED]


def _is_installed(module: str) -> bool:
    top = module.partition(".")[0]
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return top in ("swarmlab", *SHIPPED) or top in sys.stdlib_module_names or is_library(file)
