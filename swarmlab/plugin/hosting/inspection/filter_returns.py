"""Reads what a filter of the object API can return. That decides whether None allows a node, whatever the nodes are.

It reads the bytecode, since the file may have changed after its import.
"""

import dis
import inspect
from collections.abc import Iterator
from pathlib import Path
from types import CodeType
from typing import Any, NamedTuple

_CONSTANTS = ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT")
#: The instructions after a context manager has suppressed an exception.
_SUPPRESSION = ["POP_EXCEPT", "POP_TOP", "POP_TOP", "POP_TOP"]
#: The value of a return that is no constant.
_COMPUTED = object()


class _Return(NamedTuple):
    value: object
    line: int | None
    #: Only a suppressed exception leads to it. Each `with` has such a path, but few context managers take it.
    follows_suppression: bool = False


def only_refuses(function: Any) -> bool:
    """Return whether the function has a `return False`, and otherwise only returns None."""
    code = _find_code(function)
    values = [each.value for each in _list_returns(code)] if code else []
    return False in values and all(value in (False, None) for value in values)


def describe_missing_result(function: Any) -> str:
    """Return a warning with the first line at which a filter can end with an invalid None; empty if there is none."""
    code = _find_code(function)
    if code is None or only_refuses(function):
        return ""
    for each in _list_returns(code):
        if each.value is None and (not each.follows_suppression or "suppress" in code.co_names):
            place = f"{Path(code.co_filename).name}, line {each.line}"
            return f"{code.co_name} can end without True or False ({place}), which leaves the service's tasks pending"
    return ""


def _find_code(function: Any) -> CodeType | None:
    """Return the author's code, below its decorators."""
    return getattr(inspect.unwrap(function), "__code__", None)


def _list_returns(code: CodeType) -> Iterator[_Return]:
    steps = list(dis.get_instructions(code))
    for at, step in enumerate(steps):
        if step.opname != "RETURN_VALUE":
            continue
        load = steps[at - 1]
        if step.is_jump_target or load.opname not in _CONSTANTS:
            yield _Return(_COMPUTED, step.line_number)
        else:
            before = [each.opname for each in steps[: at - 1][-len(_SUPPRESSION) :]]
            yield _Return(load.argval, step.line_number, before == _SUPPRESSION and not load.is_jump_target)
