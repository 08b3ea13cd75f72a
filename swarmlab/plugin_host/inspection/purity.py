"""Proves that a function is *pure*: it has no side effects, and its result depends only on its arguments.

The bytecode may use only allowlisted instructions and attributes. Each outside name that it reads must hold plain data,
an allowlisted function, or a function that is pure itself. Any other object, such as `self` or a module, may be used
only to read an attribute, to which the same rule applies. Anything else is a *doubt*: a reason, with its source line,
why the proof fails.

A name may be rebound between two calls, so a proof holds only for the current values. This is not a sandbox.
"""

import builtins
import dis
import inspect
import math
import os
import re
import statistics
import sys
import types
import zlib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from datetime import date, time, timedelta
from functools import cache, lru_cache
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Refusals, Scores


def split_words(text: str) -> frozenset[str]:
    """Return the set of whitespace-separated words in the string."""
    return frozenset(text.split())


#: Maximum total number of entries in the containers that a function refers to, and their maximum nesting depth.
MAX_ENTRIES, MAX_DEPTH = 100_000, 40
_SCALARS = frozenset((type(None), bool, int, float, str, bytes, range, re.Pattern, date, timedelta))
#: Methods that mutate a container.
_MUTATING_METHODS = split_words("add append discard extend insert pop remove reverse setdefault sort update")
#: Methods of a node and of its labels. They may only be called, since the method objects would reveal that the node is
#: a probe (a stand-in).
_NODE_METHODS = split_words("count free label total get")
#: What an instruction may mutate: nothing, only a list or a set (`+=`), or any container.
_NOTHING, _SEQUENCES, _ANY = range(3)
_COMMON = (
    "(LOAD|STORE)_(FAST.*|DEREF)|LOAD_(GLOBAL|ATTR|METHOD|CONST|SMALL_INT|COMMON_CONSTANT|CLOSURE|ASSERTION_ERROR)"
    "|BINARY_(OP|SUBSCR)|UNARY_.*|(COMPARE|IS)_OP|TO_BOOL|JUMP_.*|POP_(JUMP.*|TOP)|CALL|CALL_KW|PRECALL|KW_NAMES"
    "|BUILD_(TUPLE|LIST)|PUSH_NULL|RESUME|RETURN_(VALUE|CONST)|COPY|SWAP|NOP|NOT_TAKEN|EXTENDED_ARG|COPY_FREE_VARS"
    "|RAISE_VARARGS"
)


class _Rules(NamedTuple):
    """The instructions, attributes and functions that pure code may use, in the object or the vectorized API."""

    instructions: re.Pattern[str]
    members: frozenset[str]
    functions: tuple[object, ...]
    #: Whether the code must be elementwise: each node's result may depend only on that node's array entries.
    is_elementwise: bool = False


def _list_members(owner: object, names: str) -> tuple[object, ...]:
    return tuple(getattr(owner, name) for name in names.split())


_MATH = tuple(each for name, each in vars(math).items() if callable(each) and not name.startswith("_"))
_PLAIN = _Rules(
    re.compile(
        f"{_COMMON}|(BINARY|STORE)_(SLICE|SUBSCR)|BUILD_(SET|MAP|CONST_KEY_MAP|STRING|SLICE)|CONTAINS_OP|FOR_ITER"
        "|(GET|POP)_ITER|END_FOR|LIST_(APPEND|EXTEND|TO_TUPLE)|SET_(ADD|UPDATE|FUNCTION_ATTRIBUTE)|MAP_ADD|DICT_.*"
        "|UNPACK_.*|FORMAT_.*|CONVERT_VALUE|MAKE_(FUNCTION|CELL)|RETURN_GENERATOR|YIELD_VALUE|RERAISE"
        "|CALL_(FUNCTION_EX|INTRINSIC_1)|PUSH_EXC_INFO|CHECK_EXC_MATCH|POP_EXCEPT"
    ),
    split_words(
        "age age_seconds all_nodes availability cpus free_cpus free_memory_gib hostname id image labels "
        "measured_cpus measured_memory_gib memory_gib mode name needs node nodes now now_seconds ready replicas "
        "role run_time service services slot state suspect tasks hour minute weekday get items keys values index "
        "copy intersection union difference isdisjoint issubset issuperset is_integer fullmatch match search group "
        "groups"
    ).union(
        _MUTATING_METHODS,
        _NODE_METHODS,
        split_words("date day isoweekday month most_common time total_seconds"),
        (name for name in dir(str) if not name.startswith(("_", "format"))),
    ),
    (
        *_list_members(builtins, "abs all any bool divmod enumerate filter float frozenset int iter len map max min"),
        *_list_members(builtins, "next pow range reversed round set sorted str sum tuple zip"),
        *_list_members(builtins, "ArithmeticError Exception IndexError KeyError LookupError TypeError ValueError"),
        *_list_members(builtins, "AttributeError ZeroDivisionError"),
        *_list_members(statistics, "fmean mean median pstdev pvariance stdev"),
        *_list_members(re, "fullmatch match search"),
        *(*_MATH, isinstance, time, timedelta, zlib.crc32),
    ),
)
_COLUMNS = _Rules(
    re.compile(_COMMON),
    split_words(
        "cpu_free cpu_total memory_free memory_total tasks tasks_of guests unreserved ready label usage "
        "generic_free generic_total astype reservation nano_cpus memory_bytes service service_name labels priority "
        "reserved_share get startswith"
    ),
    (
        *(abs, bool, float, int, Refusals, Scores),
        *_list_members(np, "abs clip exp float64 int64 log log1p maximum minimum sqrt square"),
        *_list_members(np, "logical_and logical_not logical_or"),
    ),
    is_elementwise=True,
)


class NameRead(NamedTuple):
    """A read of a global or closure variable, with the attribute chain that follows it, as in `math.sqrt(x)`."""

    name: str
    is_global: bool
    #: (attribute name, whether it is called) for each attribute of the chain.
    members: tuple[tuple[str, bool], ...]
    is_called: bool
    #: Number of arguments with which the end of the chain is called; 0 if the bytecode does not show it plainly.
    arguments: int
    line: int


class CodeFacts(NamedTuple):
    """Result of scanning the bytecode of a function and of its nested functions."""

    reads: tuple[NameRead, ...]
    #: (line, reason) for each instruction that prevents a proof of purity.
    doubts: tuple[tuple[int, str], ...]
    #: (widest kind of mutation in the code: `_NOTHING`, `_SEQUENCES` or `_ANY`; its line)
    changes: tuple[int, int]


class _Doubt(Exception):
    """The proof has failed."""


def find_doubt(function: Callable[..., Any], *, is_plain: bool) -> str:
    """Return the line and the reason why the function cannot be proven pure now; empty if it is pure.

    `is_plain` selects the object API. A function of the vectorized API must also compute each node's result from that
    node alone.
    """
    return prove_purity(function, is_plain=is_plain)[0]


def prove_purity(function: Callable[..., Any], *, is_plain: bool) -> tuple[str, list[object]]:
    """Return why the function is not provably pure (empty if it is), and the outside values that it may read.

    While these values stay the same objects, equal arguments give equal results.
    """
    proof = _Proof(_PLAIN if is_plain else _COLUMNS)
    try:
        proof.check_value(function, "it", "the function")
        proof.check_changes()
    except _Doubt as doubt:
        return str(doubt), []
    return "", proof.values


@lru_cache(4096)
def read_code(code: types.CodeType, outer: frozenset[str], *, is_plain: bool = True) -> CodeFacts:
    """Scan a function's bytecode. `outer` names its variables that are bound outside, such as closures and `self`."""
    rules, steps = _PLAIN if is_plain else _COLUMNS, [*dis.get_instructions(code)]
    reads, doubts, changes = list[NameRead](), list[tuple[int, str]](), (_NOTHING, 0)
    cells, chained = {*code.co_cellvars, *code.co_freevars}, 0
    loops = {step.offset for step in steps if step.opname in ("FOR_ITER", "EXTENDED_ARG")}
    for at, step in enumerate(steps):
        line = (step.positions.lineno if step.positions else None) or code.co_firstlineno
        name, is_global = step.opname, step.opname == "LOAD_GLOBAL"
        # One instruction may load or store two variables.
        names = step.argval if isinstance(step.argval, tuple) else (step.argval,)
        uses = [*zip(re.findall("LOAD|STORE", name), names, strict=False)] if re.search("FAST|DEREF", name) else []
        for number, (use, variable) in enumerate([("LOAD", step.argval)] if is_global else uses):
            if use == "STORE" and variable in outer:
                doubts.append((line, f"assigns to {variable}"))
            elif is_global or (variable in outer and (variable not in cells or "DEREF" in name)):
                members = _read_members(steps[at + 1 :]) if number >= len(uses) - 1 else ()
                chained, is_called = at + len(members), is_global and bool(step.arg and step.arg & 1)
                reads.append(NameRead(variable, is_global, members, is_called, _count_arguments(steps, chained), line))
        if at > chained and (doubt := _check_step(step, steps[at - 1], rules)):
            doubts.append((line, doubt))
        if "BACKWARD" in name and step.argval not in loops and steps[at - 1].opname != "POP_EXCEPT":
            doubts.append((line, "has a `while` loop, which might not end for a node that is only assumed"))
        changes = max(changes, (_find_change(step), line))
    for inner in (each for each in code.co_consts if isinstance(each, types.CodeType)):
        facts = read_code(inner, outer.intersection(inner.co_freevars), is_plain=is_plain)
        reads, doubts, changes = [*reads, *facts.reads], [*doubts, *facts.doubts], max(changes, facts.changes)
    return CodeFacts(tuple(reads), tuple(sorted(doubts)), changes)


def _to_member(step: dis.Instruction) -> tuple[str, bool] | None:
    if step.opname not in ("LOAD_ATTR", "LOAD_METHOD"):
        return None
    return step.argval, step.opname == "LOAD_METHOD" or "NULL" in step.argrepr


def _read_members(steps: Sequence[dis.Instruction]) -> tuple[tuple[str, bool], ...]:
    """Return (name, is called) of the attributes that the leading instructions read in a chain.

    The chain ends at a jump target, where the object may be a different one.
    """
    member = None if not steps or steps[0].is_jump_target else _to_member(steps[0])
    return () if member is None else (member, *_read_members(steps[1:]))


def _count_arguments(steps: Sequence[dis.Instruction], loaded: int) -> int:
    depth = 0
    for before, step in pairwise(steps[loaded:]):
        if step.is_jump_target or "JUMP" in step.opname or depth < 0:
            break
        if step.opname in ("PRECALL", "CALL") and before.opname != "PRECALL" and step.arg == depth:
            return depth
        if step.opname != "PUSH_NULL" or before is not steps[loaded]:
            depth += dis.stack_effect(step.opcode, step.arg)
    return 0


def _check_member(name: str, is_called: bool, rules: _Rules) -> str:
    if name == "now" and is_called:
        return "reads the clock"  # `cluster.now` is a value, but calling `now()` reads the real clock.
    return "" if name in rules.members and (is_called or name not in _NODE_METHODS) else f"reads the attribute {name}"


def _check_step(step: dis.Instruction, before: dis.Instruction, rules: _Rules) -> str:
    """Return why an instruction is not allowed in a pure function; empty if it is allowed."""
    name, is_constant = step.opname, before.opname.endswith(("CONST", "CONSTANT")) and not step.is_jump_target
    if not rules.instructions.fullmatch(name):
        if name in ("STORE_GLOBAL", "STORE_ATTR"):
            return f"assigns to {step.argval}"
        return "imports a module" if "IMPORT" in name else f"needs the instruction {name}"
    if (member := _to_member(step)) is not None:
        return _check_member(*member, rules)
    if name == "IS_OP" and not (is_constant and _is_singleton(before)):
        return "compares with `is`"
    if rules.is_elementwise and (name == "BINARY_SUBSCR" or (name == "BINARY_OP" and step.argrepr[0] in "[@%")):
        is_key = is_constant and isinstance(before.argval, str) and step.argrepr in ("", "[]")
        return "" if is_key else "may combine the entries of several nodes"
    return ""


def _is_singleton(constant: dis.Instruction) -> bool:
    """Return whether the instruction loads None, True, False or a built-in, which makes `is` safe.

    The compiler itself compares built-ins with `is` when it inlines `any(...)`.
    """
    return constant.argrepr.isidentifier() or constant.argrepr.startswith("<")


def _find_change(step: dis.Instruction) -> int:
    if step.opname == "BINARY_OP" and step.argrepr.endswith("="):
        return _ANY if step.argrepr == "|=" else _SEQUENCES
    is_changing = (member := _to_member(step)) is not None and member[0] in _MUTATING_METHODS
    return _ANY if is_changing or step.opname in ("STORE_SUBSCR", "STORE_SLICE") else _NOTHING


@cache
def _list_ids(is_elementwise: bool) -> frozenset[int]:
    """Return the ids of the allowlisted functions. Comparing or hashing unknown objects could run their code."""
    return frozenset(map(id, (_COLUMNS if is_elementwise else _PLAIN).functions))


def _is_standard(value: object) -> bool:
    """Return whether the value is a Python function of the standard library, whose lines would not help authors."""
    module = value.__module__ if type(value) is types.FunctionType else ""
    return (module or "").partition(".")[0] in sys.stdlib_module_names


def _is_namespace(value: object) -> bool:
    """Return whether the value is a module, class or object whose attributes can be found without running code."""
    kind = type(value)
    is_data = kind in _SCALARS or kind in (tuple, frozenset, list, set, dict, types.FunctionType, types.MethodType)
    lookup = inspect.getattr_static(kind, "__getattribute__")
    return not is_data and any(lookup is each.__getattribute__ for each in (object, type, tuple, types.ModuleType))


class _Proof:
    """One attempt to prove a function pure. Its checks raise `_Doubt` if they fail."""

    def __init__(self, rules: _Rules) -> None:
        self._rules, self._listed = rules, _list_ids(rules.is_elementwise)
        #: {ids: value} of the values that were checked. The references prevent Python from reusing the ids.
        self._seen: dict[tuple[int, ...], object] = {}
        self._entries = self._depth = 0
        #: Each outside value that the function may read, in order. A container appears before and after its entries, so
        #: that any change of its contents changes the list.
        self.values: list[object] = []
        #: `_change`: (widest kind of mutation in the code, its location). `_exposed`: {kind of mutation: name of an
        #: outside container that it could modify}.
        self._change, self._exposed = (_NOTHING, ""), dict[int, str]()

    def check_changes(self) -> None:
        """Raise `_Doubt` if a mutation in the code could modify a container that outlives the call."""
        change, place = self._change
        if names := [name for least, name in self._exposed.items() if change >= least]:
            raise _Doubt(f"{place} changes a container, which might be {names[0]}")

    def check_value(self, value: Any, name: str, place: str) -> None:
        """Raise `_Doubt` unless the value is plain data or a pure function. `name` and `place` are for messages."""
        kind = type(value)
        parts = (value.__func__, value.__self__) if kind is types.MethodType else (value,)
        key = tuple(map(id, parts))
        self.values += parts
        if kind in _SCALARS or id(value) in self._listed or key in self._seen:
            return
        self._seen[key], self._depth = value, self._depth + 1
        if self._depth > MAX_DEPTH:
            raise _Doubt(f"{place} uses {name}, which is nested more than {MAX_DEPTH} times")
        if kind is time and value.tzinfo is None:
            pass
        elif _is_standard(value.__func__ if kind is types.MethodType else value):
            raise _Doubt(f"{place} uses {name}")
        elif kind is types.FunctionType:
            self._check_function(value, ())
        elif kind is types.MethodType and type(value.__func__) is types.FunctionType:
            self._check_function(value.__func__, (value.__self__,))
        elif kind in (tuple, frozenset, list, set, dict):
            self._check_container(value, name, place)
        else:
            raise _Doubt(f"{place} uses {name}")
        self._depth -= 1

    def _check_container(self, value: Any, name: str, place: str) -> None:
        if isinstance(value, list | set | dict):
            self._exposed.setdefault(_ANY if isinstance(value, dict) else _SEQUENCES, name)
        self._entries += len(value)
        if self._entries > MAX_ENTRIES:
            raise _Doubt(f"{place} uses {name}, and so more than {MAX_ENTRIES:,} entries")
        for entries in (value, value.values()) if isinstance(value, dict) else (value,):
            if _SCALARS.issuperset(map(type, entries)):
                self.values += entries
                continue
            for entry in entries:
                self.check_value(entry, name, place)
        self.values.append(value)

    def _check_function(self, function: types.FunctionType, owner: tuple[object, ...]) -> None:
        code, rules = function.__code__, self._rules
        parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]

        def locate(line: int) -> str:
            return f"line {line} of {code.co_filename.rpartition(os.sep)[2]}"

        self.values += code, function.__doc__
        start = locate(code.co_firstlineno)
        if rules.members & vars(function).keys() or len(owner) > code.co_argcount:
            raise _Doubt(f"{start} defines no ordinary function")
        try:
            outer = dict(
                zip(code.co_freevars, (cell.cell_contents for cell in function.__closure__ or ()), strict=True)
            )
        except ValueError:
            raise _Doubt(f"{start} needs a variable that has no value yet") from None
        outer |= dict(zip(parameters, owner, strict=False))
        if rules.is_elementwise and "view" in parameters:
            outer["view"] = _Doubt  # A sentinel that fails the proof, since no attribute of the view is allowlisted.
        if "options" in parameters:
            self._exposed.setdefault(_ANY, "options")
        facts = read_code(code, frozenset(outer), is_plain=not rules.is_elementwise)
        for line, doubt in facts.doubts:
            raise _Doubt(f"{locate(line)} {doubt}")
        if facts.changes[0] > self._change[0]:
            self._change = facts.changes[0], locate(facts.changes[1])
        for default in (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()):
            self.check_value(default, "a default value", start)
        for read in facts.reads:
            self._check_read(read, find_value(function, read, outer), locate(read.line))

    def _check_read(self, read: NameRead, value: Any, place: str) -> None:
        name, members = read.name, [*read.members]
        if (
            any(value is each for each in (dict, list, Counter))
            and read.is_called
            and not (members or self._rules.is_elementwise)
        ):
            return  # They may only be called: their unbound methods, such as `dict.get`, would reject a probe.
        while members and id(value) not in self._listed and _is_namespace(value):
            member, _ = members.pop(0)
            name, found = f"{name}.{member}", inspect.getattr_static(value, member, _Doubt)
            has_fallback = inspect.getattr_static(type(value), "__getattr__", None)
            if type(found) is property and type(found.fget) is types.FunctionType and not has_fallback:
                value = types.MethodType(found.fget, value)
                break
            is_slot = type(found) in (types.MemberDescriptorType, type(vars(_Rules)["members"])) and not has_fallback
            is_bound = is_slot or type(found) in (types.FunctionType, staticmethod)
            if not (is_bound or type(value) is types.ModuleType) and inspect.getattr_static(
                type(found), "__get__", None
            ):
                raise _Doubt(f"{place} uses {name}")
            value = getattr(value, member, _Doubt) if is_bound else found
        if value is np.where and self._rules.is_elementwise and read.arguments == 3 and not members:
            return  # With only one argument, `np.where` would combine the entries of all nodes.
        self.check_value(value, name, place)
        for member, is_called in members:
            if doubt := _check_member(member, is_called or type(value) is dict, self._rules):
                raise _Doubt(f"{place} {doubt}")


def find_value(function: Any, read: NameRead, outer: Mapping[str, object]) -> object:
    """Return the current value of a name that the function reads; if unbound, a sentinel that fails any proof."""
    scopes = (function.__globals__, function.__builtins__) if read.is_global else (outer,)
    return next((scope[read.name] for scope in scopes if read.name in scope), _Doubt)
