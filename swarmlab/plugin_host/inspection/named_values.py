"""Finds the values that plugin code refers to: real clocks, unseeded random generators, and dictionary keys."""

import dis
import inspect
import sys
import sysconfig
import time
import types
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import date, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.plugin_host.inspection.purity import find_value, read_code

_CLOCKS = (
    *(getattr(time, f"{name}{unit}") for name in ("time", "monotonic", "perf_counter") for unit in ("", "_ns")),
    *(
        time.localtime,
        time.gmtime,
        time.strftime,
        time.ctime,
        datetime.now,
        datetime.utcnow,
        datetime.today,
        date.today,
    ),
)
_CLOCK = (
    "reads the real clock, which stands nearly still in a simulation; use cluster.now, cluster.now_seconds or view.now"
)
_RANDOM = "does not follow the seed in the Python API, --debug and replay; use cluster.rng or view.rng"
#: Directories of library code, which is not inspected unless it is in the same module as the hook.
_LIBRARIES = (*(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")), str(Path(__file__).parents[2]))


class _NamedValue(NamedTuple):
    name: str
    value: Any
    code: types.CodeType
    line: int
    #: Number of arguments with which the value is called; 0 if it is not called, or if the number is unknown.
    arguments: int = 0


def list_real_inputs(functions: Iterable[Any], owner: object) -> Iterator[str]:
    """Yield a note about the first real clock and the first unseeded generator that the functions of `owner` use."""
    notes: dict[str, str] = {}
    for name, value, code, line, arguments in _walk(functions, owner):
        if _is_unseeded(value):
            notes.setdefault(_RANDOM, f"{name} ({Path(code.co_filename).name}, line {line})")
        elif inspect.isbuiltin(value) and value in _CLOCKS and not _is_conversion(value, arguments):
            notes.setdefault(_CLOCK, f"{name} ({Path(code.co_filename).name}, line {line})")
    return (f"{place} {text}" for text, place in notes.items())


def _is_conversion(clock: Any, arguments: int) -> bool:
    """Return whether a call such as `time.gmtime(t)` converts a given time, instead of reading the clock."""
    return clock.__module__ == "time" and arguments > (clock is time.strftime)


def _is_unseeded(value: Any) -> bool:
    """Return whether the value is a method of the process-wide generator of `random` or `numpy.random`."""
    modules = filter(None, map(sys.modules.get, ("random", "numpy.random")))
    source = getattr(value, "__self__", None) if inspect.isroutine(value) else None
    return any(source is module.random.__self__ for module in modules) and value.__name__ != "seed"


def list_keys(function: Any) -> set[str]:
    """Return the strings that the function, or one that it calls, may use as keys of sets and dictionaries."""
    values = [each.value for each in _walk([function], getattr(function, "__self__", None))]
    codes = [getattr(_to_function(each), "__code__", None) for each in (function, *values) if inspect.isroutine(each)]
    for code in filter(None, codes):
        codes += [each for each in code.co_consts if isinstance(each, types.CodeType)]  # The loop also visits these.
        values += code.co_consts
        if any(
            step.opname.startswith(("BUILD_MAP", "BUILD_CONST_KEY", "BUILD_SET")) for step in dis.get_instructions(code)
        ):
            values.append({text for each in code.co_consts for text in (each if type(each) is tuple else (each,))})
    values += [inner for each in values if isinstance(each, dict) for inner in each.values()]
    return {key for each in values if isinstance(each, dict | set | frozenset) for key in each if type(key) is str}


def _walk(functions: Iterable[Any], owner: object) -> Iterator[_NamedValue]:
    """Yield each outside value that the functions refer to, and recurse into the plugin's own functions.

    `owner` is the object that `self` refers to.
    """
    found = [*dict.fromkeys(filter(None, map(_to_function, functions)))]
    modules = {each.__module__ for each in found}
    for function in found:
        code, outer = function.__code__, {"self": owner}
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            with suppress(ValueError):  # The closure variable has no value yet.
                outer[name] = cell.cell_contents
        outer |= _read_imports(code)
        for read in read_code(code, frozenset(outer)).reads:
            name, value = read.name, find_value(function, read, outer)
            for member, _ in read.members:
                yield _NamedValue(name, value, code, read.line)
                is_open = inspect.ismodule(value) or value is datetime or value is date
                name, value = f"{name}.{member}", (getattr if is_open else inspect.getattr_static)(value, member, None)
            yield _NamedValue(name, value, code, read.line, read.arguments)
            called = _to_function(value)
            if called and called not in found:
                is_own = called.__module__ in modules or not called.__code__.co_filename.startswith(_LIBRARIES)
                found += [called] if is_own else []  # The outer loop also visits this function.


def _read_imports(code: types.CodeType) -> dict[str, object]:
    """Return {variable: value} for the imports inside a function. The value is None if the module is not loaded."""
    found: dict[str, object] = {}
    module = None
    for before, step in pairwise(dis.get_instructions(code)):
        if before.opname == "IMPORT_NAME":
            module = sys.modules.get(before.argval)
        if before.opname.startswith("IMPORT") and step.opname.startswith("STORE"):
            name = step.argval if isinstance(step.argval, str) else step.argval[0]
            found[name] = module if before.opname == "IMPORT_NAME" else getattr(module, before.argval, None)
    return found


def _to_function(value: Any) -> types.FunctionType | None:
    value = value.fget if isinstance(value, property) else value
    if not inspect.isroutine(value):
        return None
    found = inspect.unwrap(getattr(value, "__func__", value))
    return found if inspect.isfunction(found) else None
