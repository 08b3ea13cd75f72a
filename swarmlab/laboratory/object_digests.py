"""Hashes the classes, functions and instances that `compare` takes: to resume runs, and to find what a run changes."""

import dis
import gc
import hashlib
import inspect
import io
import logging
import os
import pickle
import random
import secrets
import sys
from collections.abc import Callable, ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from contextlib import suppress
from functools import cache, cached_property, partial, singledispatch
from importlib import import_module
from importlib.util import resolve_name
from types import CodeType, FunctionType, GetSetDescriptorType, MappingProxyType
from typing import Any, NamedTuple, NoReturn, cast

import numpy as np

from swarmlab.laboratory.ab.chance import list_code_names
from swarmlab.laboratory.experiment.execution.run_keys import has_changed_since_import
from swarmlab.plugin_host.discovery.frozen_code import is_library, list_imported_modules, read_module_code
from swarmlab.plugin_host.discovery.loading import SHIPPED

#: A function like `_hash_table`.
type TableHasher = Callable[[object], bytes]

_PLAIN = (type(None), bool, int, float, complex, str, bytes)
_IMPORT_FUNCTIONS = frozenset({"import_module", "__import__", "spec_from_file_location"})
#: The instructions that name a global variable. The body of a class reads one by `LOAD_NAME`.
_GLOBAL_ACCESSES = frozenset({"LOAD_GLOBAL", "STORE_GLOBAL", "DELETE_GLOBAL", "LOAD_NAME"})
#: A longer container is hashed by `_PlainPickler` if possible, which is far faster than a walk in Python.
_LONGEST_WALKED = 100
#: Members that Python adds to a class or module, some of them at its first use.
_ADDED = frozenset({"__builtins__", "__loader__", "__spec__", "__slotnames__", "__firstlineno__", "_abc_impl"})
_ADDED |= {"__annotations__", "__annotations_cache__", "__annotate_func__", "__warningregistry__"}
_ADDED |= {"_value2member_map_"}  # An `enum.Flag` stores each combination of its members there.
#: The global generators, which code reaches by `from random import random`. `compare` seeds them for each run.
_GENERATORS = [getattr(function, "__self__", None) for function in (random.random, np.random.rand)]
#: The type of a function with `functools.cache` or `functools.lru_cache`.
_CACHED_FUNCTION = type(cache(int))
#: The code of each function with `functools.singledispatch`.
_SINGLE_DISPATCH = cast("FunctionType", singledispatch(repr)).__code__


class _OpaqueValue(NamedTuple):
    """Stands for an object whose content cannot be read."""

    type_name: str
    is_iterator: bool


class _FunctionImports(NamedTuple):
    """Stands for the modules that a function imports in its body."""

    code: CodeType
    package: str | None


class _PlainPickler(pickle.Pickler):
    """Writes only numbers, texts and the built-in containers. Its output is hashed, and never loaded."""

    def reducer_override(self, obj: object) -> NoReturn:
        raise pickle.PicklingError(type(obj).__name__)


def _hash_table(table: object) -> bytes:
    """Return the hash of a long container; empty if `_PlainPickler` cannot write it, so that it must be walked."""
    try:
        _PlainPickler(content := io.BytesIO()).dump(table)
    except pickle.PicklingError, RecursionError:
        return b""
    return hashlib.sha256(content.getvalue()).digest()


def cache_table_hashes() -> TableHasher:
    """Return a hasher that reads each container once, for walks between which no code of the user runs."""
    #: {(id, number of imported modules): (the container, its hash)}. Keeping the container keeps the id unique.
    known: dict[tuple[int, int], tuple[object, bytes]] = {}

    def hash_once(table: object) -> bytes:
        key = id(table), len(sys.modules)  # A walk imports the user's modules, which may fill a table.
        if key not in known:
            known[key] = table, _hash_table(table)
        return known[key][1]

    return hash_once


def hash_object(given: object) -> str:
    """Return a hash of the code of an object, and of the values that it has or names. Libraries count by name."""
    return _hash_parts(given, _list_lasting_parts)


def hash_state(given: object, hash_table: TableHasher = _hash_table) -> str:
    """Return a hash that changes if a run changes a value that the object has or names. Files do not count.

    The position of an iterator may be unreadable. Then each call returns another hash.
    """
    return _hash_parts(given, partial(_list_state_parts, hash_table=hash_table), _GENERATORS)


def _hash_parts(given: object, list_parts: Callable[[object], Iterable[object]], ignored: Iterable[object] = ()) -> str:
    digest, pending = hashlib.sha256(), [given]
    #: {id: (its number, the object)}. Keeping the object keeps the id unique.
    seen = {id(one): (number, one) for number, one in enumerate(ignored)}
    while pending:
        one = pending.pop()
        if type(one) in _PLAIN:
            text = repr(one)
        elif id(one) in seen:
            text = f"#{seen[id(one)][0]}"
        else:
            if type(one) is not tuple:  # The compiler may or may not share equal ones.
                seen[id(one)] = len(seen), one
            parts = list(list_parts(one))
            pending += parts
            text = f"{type(one).__name__} of {len(parts)}"
        digest.update(f"{text}\n".encode())
    return digest.hexdigest()


def _list_lasting_parts(one: object) -> Iterable[object]:
    """Return parts that are equal in another process."""
    if type(one) is _OpaqueValue:
        return [_prevent_reuse(one.type_name)]
    if type(one) is _FunctionImports:
        return _read_imports(one.code, one.package)
    return _list_parts(one)


def _list_state_parts(one: object, hash_table: TableHasher = _hash_table) -> Iterable[object]:
    if type(one) is _OpaqueValue:
        return [secrets.token_hex()] if one.is_iterator else []
    if type(one) is _FunctionImports:
        return _import_own_modules(one.code, one.package)
    if inspect.ismodule(one) and not _is_installed(one.__name__):
        return _list_module_state(one)
    if inspect.isfunction(one):
        return [*_list_parts(one), *(value for _, value in _list_variables(one))]
    if is_own_cache(one):
        # Only the garbage collector can list the entries. A mere hit changes their order.
        return [*_list_parts(one), *sorted(gc.get_referents(one), key=id)]
    is_long = isinstance(one, dict | list | tuple | set) and len(one) > _LONGEST_WALKED
    if is_long and (digest := hash_table(one)):
        return [digest]
    return _list_parts(one)


def is_own_cache(one: Any) -> bool:
    """Return whether this is a function that the user's code has wrapped in `functools.cache` or `lru_cache`."""
    if type(one) is not _CACHED_FUNCTION:
        return False
    module, name = getattr(one, "__module__", ""), getattr(one, "__name__", "")
    return not (_is_installed(module) and getattr(sys.modules.get(module), name, None) is one)


def _list_parts(one: object) -> Iterable[object]:
    if isinstance(one, CodeType):
        return one.co_code, one.co_consts, one.co_names, one.co_varnames
    if inspect.isfunction(one):
        if one.__code__ is _SINGLE_DISPATCH:  # Its closure has a cache of the types that it has seen.
            return [vars(one)["registry"]]
        closure = inspect.getclosurevars(one).nonlocals
        if _is_installed(str(one.__globals__.get("__name__"))):  # It may wrap a function of the user.
            return one.__module__, one.__qualname__, closure
        named = [one.__globals__.get(name) for name in _list_global_names(one.__code__)]
        imported = _FunctionImports(one.__code__, one.__globals__.get("__package__"))
        return one.__code__, named, imported, closure, one.__defaults__, one.__kwdefaults__, vars(one)
    if inspect.ismodule(one):
        return [one.__name__] if _is_installed(one.__name__) else _list_members(one)
    if inspect.isclass(one):
        return (one.__module__, one.__name__) if _is_installed(one.__module__) else (one.__bases__, _list_members(one))
    if isinstance(one, property | cached_property):
        return [one.fget if isinstance(one, property) else one.func]
    if callable(one) and hasattr(one, "__wrapped__"):
        return type(one), one.__wrapped__, getattr(one, "__dict__", None), getattr(one, "__self__", None)
    return _list_values(one)


def list_reached_objects(given: object, hash_table: TableHasher) -> list[object]:
    """Return the objects that `hash_state` visits, without numbers and texts."""
    pending, seen = [given], dict[int, object]()
    while pending:
        one = pending.pop()
        if type(one) in _PLAIN or id(one) in seen:
            continue
        seen[id(one)] = one
        pending += _list_state_parts(one, hash_table)
    return list(seen.values())


def find_variables(objects: Iterable[object]) -> dict[str, object]:
    """Return {qualified name: value} for the variables of the user's functions, classes and modules among these."""
    variables: dict[str, object] = {}
    for one in objects:
        for name, value in _list_variables(one):
            if not (inspect.isfunction(value) or inspect.isclass(value) or inspect.ismodule(value)):
                variables[name.removeprefix("__main__.")] = value
    return variables


def _list_variables(one: object) -> Iterator[tuple[str, object]]:
    """Yield (qualified name, value) for the variables of a function, class or module of the user."""
    if inspect.isfunction(one) and not _is_installed(home := str(one.__globals__.get("__name__"))):
        yield from _list_globals(home, one.__globals__, one.__code__)
        for name, value in inspect.getclosurevars(one).nonlocals.items():
            yield f"the variable {name} of {one.__name__}", value
        yield f"a default argument of {one.__name__}", (one.__defaults__, one.__kwdefaults__)
        yield f"an attribute of {one.__name__}", vars(one)
    elif inspect.isclass(one) and not _is_installed(one.__module__):
        yield from ((f"{one.__name__}.{name}", value) for name, value in _list_members(one))
    elif inspect.ismodule(one) and not _is_installed(one.__name__):
        yield from ((f"{one.__name__}.{name}", value) for name, value in _list_module_state(one))


def _list_globals(home: str, members: Mapping[str, object], code: CodeType) -> Iterator[tuple[str, object]]:
    """Yield the global variables that code names, also those of the user's modules among them."""
    names = set(list_code_names(code))
    for name in filter(members.__contains__, _list_global_names(code)):
        yield f"{home}.{name}", (value := members[name])
        if inspect.ismodule(value) and not _is_installed(value.__name__):
            yield from ((f"{value.__name__}.{key}", each) for key, each in _list_members(value) if key in names)


@cache
def _list_global_names(code: CodeType) -> tuple[str, ...]:
    """Return the global names of code and of its inner functions. An attribute, as in `node.tasks`, is none."""
    names = [one.argval for one in dis.get_instructions(code) if one.opname in _GLOBAL_ACCESSES]
    for inner in filter(inspect.iscode, code.co_consts):
        names += _list_global_names(inner)
    return tuple(dict.fromkeys(names))


def _list_module_state(module: object) -> list[tuple[str, object]]:
    """Return the members without iterators, such as a `csv.reader` of the import. Those count if code names them."""
    return [(name, value) for name, value in _list_members(module) if not isinstance(value, Iterator)]


def list_edited_modules(sources: Mapping[str, bytes]) -> list[object]:
    """Return the imported modules that may be older than these sources. Python does not import a module again."""
    files = {name: os.path.abspath(file) for name, file in list_imported_modules().items()}  # noqa: PTH100
    return [sys.modules[name] for name, file in files.items() if file in sources and has_changed_since_import(file)]


def _read_imports(code: CodeType, package: str | None) -> Iterator[object]:
    """Yield the user's code that the imports in a function of this package reach."""
    if _IMPORT_FUNCTIONS.intersection(code.co_names):
        yield _prevent_reuse("dynamic import")
    for name in _list_imported_names(code):
        try:
            sources = read_module_code(resolve_name(name, package))
        except ImportError, SyntaxError:  # There is no such package, or its name is no identifier.
            sources = {}
        if sources:
            yield list(sources.values()), list_edited_modules(sources)
        elif name.startswith("."):
            yield _prevent_reuse("relative import outside an importable package")
    for inner in filter(inspect.iscode, code.co_consts):
        yield from _read_imports(inner, package)


def _import_own_modules(code: CodeType, package: str | None) -> Iterator[object]:
    """Yield the user's modules that a function imports. They are imported now, so that no run seems to change them."""
    for name in _list_imported_names(code):
        # The name may end with a variable. Any other error is raised again by a run that reaches the import.
        with suppress(Exception):
            if read_module_code(absolute := resolve_name(name, package)):
                yield import_module(absolute.partition(".")[0])
                import_module(absolute)
    for inner in filter(inspect.iscode, code.co_consts):
        yield from _import_own_modules(inner, package)


def _list_imported_names(code: CodeType) -> Iterator[str]:
    """Yield the names in the import statements of a function. Relative ones begin with their dots."""
    instructions = [one for one in dis.get_instructions(code) if one.opname != "EXTENDED_ARG"]
    for index, instruction in enumerate(instructions):
        if instruction.opname == "IMPORT_NAME":
            level, members = instructions[index - 2].argval, instructions[index - 1].argval
            for member in members or [""]:
                yield "." * level + f"{instruction.argval}.{member}".strip(".")


def _list_values(one: object) -> Iterable[object]:
    if isinstance(one, classmethod):
        return [one.__func__]
    if isinstance(one, set | frozenset):
        return sorted(one, key=repr)
    if type(one) is list or type(one) is tuple:
        return one
    if type(one) is dict or isinstance(one, MappingProxyType):
        return one.items()
    if isinstance(one, KeysView | ValuesView | ItemsView):
        return one
    if isinstance(one, np.ndarray) and not one.dtype.hasobject:
        return str(one.dtype), one.shape, hashlib.sha256(one.tobytes()).digest()
    try:
        return one.__reduce_ex__(4)  # What `copy` would take of it.
    except Exception:  # Each type has its own error.
        if isinstance(one, io.IOBase | GetSetDescriptorType) or type(one).__module__ == "_thread":
            return ()  # A lock or descriptor has no value, and no key covers the content of a file.
        return [_OpaqueValue(type(one).__name__, isinstance(one, Iterator))]


def _prevent_reuse(reason: str) -> str:
    """Warn, and return a value that no other hash includes."""
    logging.getLogger(__name__).warning("Runs that use a %s cannot be resumed", reason)
    return secrets.token_hex()


def _list_members(one: object) -> list[tuple[str, object]]:
    return [member for member in vars(one).items() if member[0] not in _ADDED]


def _is_installed(module: str) -> bool:
    if module == "__main__":  # Under a profiler or debugger, its file is that of the tool.
        return False
    top = module.partition(".")[0]
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return top in ("swarmlab", *SHIPPED) or top in sys.stdlib_module_names or is_library(file)
