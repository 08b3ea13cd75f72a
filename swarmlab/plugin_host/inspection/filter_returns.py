"""Finds out from its bytecode what a filter of the object API can return.

A result of None allows a node only if the filter's only other result is False. That depends on the code alone, not on
the nodes. The bytecode is read instead of the source, since the file may have changed after its import.
"""

import dis
import inspect
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from types import CodeType, FunctionType, MethodType
from typing import Any, NamedTuple

_CONSTANTS = ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT")
_CALLS = ("CALL", "CALL_KW", "CALL_FUNCTION_EX")
#: The instructions after a context manager has suppressed an exception.
_SUPPRESSION = ["POP_EXCEPT", "POP_TOP", "POP_TOP", "POP_TOP"]
#: The instructions between the value of a `return` in an `except` block and the return itself.
_EXCEPT_CLEANUP = ("SWAP", "POP_EXCEPT", "STORE_FAST", "DELETE_FAST", *_CONSTANTS)
#: Placeholder for a return value that is not a constant.
_COMPUTED = object()


class _Return(NamedTuple):
    value: object
    line: int | None
    #: Whether this return is reached only after a context manager suppresses an exception. Each `with` has such a path,
    #: but few context managers use it.
    follows_suppression: bool = False
    #: The function whose result is returned, such as `check` in `return check(node)`; None if there is none.
    helper: Any = None


def only_refuses(function: Any, callers: tuple[Any, ...] = ()) -> bool:
    """Return whether the function can return only False and None, and no decorator adds a None of its own."""
    if function in callers or _describe_decorators(function) or _has_computing_decorator(function):
        return False
    returns = [*_list_returns(function)]
    if any(each.helper for each in returns):  # Beside helper calls, `return None` may hide a helper's exception.
        return all(each.value is False or only_refuses(each.helper, (*callers, function)) for each in returns)
    values = [each.value for each in returns]
    return False in values and all(value in (False, None) for value in values)


def describe_missing_result(function: Any) -> str:
    """Return a warning with the first line at which a filter can wrongly return None; empty if there is none."""
    gap = "" if only_refuses(function) else _describe_none_path(function)
    return gap and f"{gap}, which leaves the service's tasks pending"


def _describe_none_path(function: Any, callers: tuple[Any, ...] = ()) -> str:
    """Return a message with a line where the function, a decorator or a helper can return None; else empty."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None or function in callers:
        return ""
    helpers = (_describe_none_path(each.helper, (*callers, function)) for each in _list_returns(function))
    return _describe_decorators(function) or _describe_none(code) or next(filter(None, helpers), "")


def _describe_decorators(function: Any) -> str:
    """Return a message with a line where a decorator can return a None of its own; empty if there is none."""
    for wrapper in _list_wrappers(function):
        code = wrapper.__code__
        if gap := _describe_none(code) or _describe_default(code) or _describe_parameter(wrapper):
            return gap
    return ""


def _has_computing_decorator(function: Any) -> bool:
    """Return whether a decorator returns the result of a global function, as in `return log.warning(...)`."""
    callees = [names for wrapper in _list_wrappers(function) for names, _ in _read_returns(wrapper.__code__)]
    return any(names[0] != "self" for names in callees if names)


def _list_wrappers(function: Any) -> Iterator[Any]:
    """Yield the function of each decorator that is written in Python, from the outside in."""
    while hasattr(function, "__wrapped__"):
        wrapper = function if inspect.isroutine(function) else type(function).__call__
        if hasattr(wrapper, "__code__"):
            yield wrapper
        function = function.__wrapped__


def _describe_none(code: CodeType) -> str:
    for _, each in _read_returns(code):
        if each.value is None and (not each.follows_suppression or "suppress" in code.co_names):
            return _describe_line(code, each.line)
    return ""


def _describe_default(code: CodeType) -> str:
    """Return a message with the line that assigns None to a returned variable; empty if there is none."""
    pairs = [*pairwise(dis.get_instructions(code))]
    lasts = [load for load, step in pairs if step.opname == "RETURN_VALUE"]
    # At the end of `except ... as error`, Python assigns None to `error`, and deletes it.
    returned = [load.argval for load in lasts if load.opname != "DELETE_FAST"]
    for load, step in pairs:
        if load.argrepr == "None" and step.opname == "STORE_FAST" and step.argval in returned:
            return _describe_line(code, step.line_number)
    return ""


def _describe_parameter(wrapper: Any) -> str:
    """Return a message with the line that returns a decorator's None argument, as in `@safe(default=None)`."""
    code, nones = wrapper.__code__, set()
    for name, cell in zip(code.co_freevars, wrapper.__closure__ or (), strict=True):
        with suppress(ValueError):  # The variable has no value.
            if cell.cell_contents is None:
                nones.add(name)
    steps = (step for step in dis.get_instructions(code) if step.opname not in ("SWAP", "POP_EXCEPT"))
    for load, step in pairwise(steps):
        if step.opname == "RETURN_VALUE" and load.argval in nones:
            return _describe_line(code, step.line_number)
    return ""


def _describe_line(code: CodeType, line: int | None) -> str:
    return f"{code.co_name} can end without True or False ({Path(code.co_filename).name}, line {line})"


def _list_returns(function: Any) -> Iterator[_Return]:
    """Yield each return statement of the undecorated function, with the helper that it calls, if any."""
    own = inspect.unwrap(function)
    if not hasattr(own, "__code__"):
        return
    scope = dict(own.__globals__)
    if inspect.ismethod(function):
        scope["self"] = function.__self__
    for names, each in _read_returns(own.__code__):
        yield each._replace(helper=_find_helper(names, scope)) if names else each


def _find_helper(names: Sequence[str], scope: dict[str, Any]) -> Any:
    """Resolve a dotted name to a Python function or method, without running properties; None for anything else."""
    owner, found = None, scope.get(names[0])
    for name in names[1:]:
        owner, found = found, inspect.getattr_static(found, name, None)
    if not isinstance(found, FunctionType):
        return None
    return found if owner is None else MethodType(found, owner)


def _read_returns(code: CodeType) -> Iterator[tuple[list[str], _Return]]:
    """Yield (dotted name of the function whose result is returned, or [], `_Return`) for each return statement."""
    steps = list(dis.get_instructions(code))
    for at, step in enumerate(steps):
        if step.opname != "RETURN_VALUE":
            continue
        load = steps[at - 1]
        if step.is_jump_target:
            yield [], _Return(_COMPUTED, step.line_number)
        elif load.opname in _CONSTANTS:
            before = [each.opname for each in steps[: at - 1][-len(_SUPPRESSION) :]]
            yield [], _Return(load.argval, step.line_number, before == _SUPPRESSION)
        else:
            yield _read_callee(steps[:at]), _Return(_COMPUTED, step.line_number)


def _read_callee(steps: Sequence[dis.Instruction]) -> list[str]:
    """Return the dotted name, as a list, of the function whose result these instructions return; else []."""
    while steps[-1].opname in _EXCEPT_CLEANUP:
        steps = steps[:-1]
    if steps[-1].opname not in _CALLS:
        return []
    names: list[str] = []
    pushed, has_arguments = 0, False
    for step in reversed(steps):
        pushed += dis.stack_effect(step.opcode, step.arg)
        if not has_arguments:
            has_arguments = pushed == -1  # The call replaces the function and its `self` by the result.
        elif step.opname == "LOAD_ATTR":
            names.insert(0, step.argval)
        elif step.opname == "LOAD_GLOBAL" or step.argval == "self":
            return [step.argval, *names]
        elif step.opname != "PUSH_NULL":
            break
    return []
