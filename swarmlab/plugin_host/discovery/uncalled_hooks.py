"""Finds the functions with a hook's name, and the strategies, that are loaded and never called."""

import ast
import inspect
from collections.abc import Iterator, Sequence
from difflib import get_close_matches
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.plugin.sorting_strategy import SortingStrategy
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin_host.discovery.file_import import find_import
from swarmlab.plugin_host.discovery.loading import split_spec
from swarmlab.plugin_host.hooks.hook_implementations import HOOK_SPECS, is_shipped
from swarmlab.plugin_host.inspection.filter_returns import describe_missing_result
from swarmlab.plugin_host.inspection.named_values import list_real_inputs
from swarmlab.plugin_host.plain.plain_form import is_plain, list_arguments

_PREFIX = "swarmlab_"


class UncalledHook(NamedTuple):
    """A hook function or strategy class that one plugin never calls, though another from the same file might."""

    #: The definition's file and qualified name, which identify it across separate imports of the file.
    key: str
    #: The warning: the definition's name and location, and how to get it called.
    sentence: str
    #: The function's name if it is at the top level of the plugin's main file; otherwise empty.
    top_level_name: str = ""


class HookUsage(NamedTuple):
    """Which hook functions and strategy classes in the file of one strategy or plugin are called, and which not."""

    #: The `UncalledHook.key` of each definition that is called.
    called: tuple[str, ...] = ()
    uncalled: tuple[UncalledHook, ...] = ()


def inspect_hooks(subject: Any, spec: str = "") -> HookUsage:
    """Return which definitions of a strategy class or plugin are called and which are not.

    `spec` is the file from which `subject` has just been loaded, if any.
    """
    if hasattr(subject, "remote_usage"):  # A proxy for code in the plugin process.
        usage: HookUsage = subject.remote_usage
        return usage
    if not spec and is_shipped(subject):
        return HookUsage()
    return _HookInspector(subject, split_spec(spec)[0]).find_usage()


def find_real_inputs(subject: Any) -> tuple[str, ...]:
    """Return a note for each clock or random generator that the code uses and that no simulation controls."""
    if hasattr(subject, "remote_inputs"):
        return tuple(subject.remote_inputs)
    if isinstance(subject, type):
        own = (cls for cls in subject.__mro__ if not (is_shipped(cls) or cls in SortingStrategy.__mro__))
        return tuple(list_real_inputs([member for cls in own for member in vars(cls).values()], subject))
    hooks = () if is_shipped(subject) else _list_hooks(subject)
    return tuple(list_real_inputs([function for _, _, function, is_marked, _ in hooks if is_marked], subject))


def find_missing_results(plugin: Any) -> tuple[str, ...]:
    """Return a warning for each object API filter of the plugin with a code path that returns no valid result."""
    if hasattr(plugin, "remote_missing_results"):
        return tuple(plugin.remote_missing_results)
    warnings = []
    for _, hook, function, is_marked, member in _list_hooks(plugin):
        if is_marked and hook == "swarmlab_filter" and is_plain(hook, {*list_arguments(function)} - {"self"}):
            warnings.append(describe_missing_result(getattr(plugin, member)))
    return tuple(filter(None, warnings))


def merge_uncalled(usages: Sequence[tuple[str, HookUsage]]) -> tuple[tuple[str, str], ...]:
    """Return (strategy or plugin name, warning) for each definition that none of the `usages` calls.

    If several usages list a definition, the name and warning come from the first.
    """
    called = {key for _, usage in usages for key in usage.called}
    found: dict[str, tuple[str, str]] = {}
    for name, usage in usages:
        for one in usage.uncalled:
            if one.key not in called:
                found.setdefault(one.key, (name, one.sentence))
    return tuple(found.values())


class _HookInspector:
    """Finds the hook functions and strategies in a file that the loaded strategy or plugin never calls."""

    def __init__(self, subject: Any, path: str) -> None:
        self._subject, self._path = subject, path
        self._is_strategy = isinstance(subject, type) and issubclass(subject, Strategy)
        load = find_import(path) if path else None
        self._module = load.module if load else None
        self._neighbours = load.neighbours if load else {}
        self._file = load.file.resolve() if load else Path()
        self._tree = ast.parse(load.sources[load.entry] if load else "")
        # A function that the file itself uses may be called through another hook.
        reads = [node for node in ast.walk(self._tree) if isinstance(getattr(node, "ctx", None), ast.Load)]
        self._used_names = {node.id for node in reads if isinstance(node, ast.Name)}
        self._used_members = {node.attr for node in reads if isinstance(node, ast.Attribute)}

    def find_usage(self) -> HookUsage:
        subject, module = self._subject, self._module
        members = vars(module) if module else {}
        classes = [one for one in members.values() if isinstance(one, type) and one.__module__ == members["__name__"]]
        bases = {base for cls in classes for base in cls.__mro__[1:]}
        classes = [cls for cls in classes if cls not in bases]
        uncalled = [
            one for owner in (subject, module, *classes, *self._neighbours) for one in self._describe_members(owner)
        ]
        uncalled += self._describe_replaced(self._tree)
        # All strategies of a file share one key: if one is in use, the others are alternatives and get no warning.
        key = f"{self._file}:Strategy"
        lines = {node.name: node.lineno for node in ast.walk(self._tree) if isinstance(node, ast.ClassDef)}
        for name in (cls.__name__ for cls in classes if issubclass(cls, Strategy)):
            if name in lines and name not in self._used_names:
                remedy = f"add --strategy {self._path}:{name}"
                uncalled.append(
                    UncalledHook(key, _to_sentence(f"the strategy {name}", self._path, lines[name], remedy))
                )
        for name in ("filter", "affinity", "cost", "measure", "scale_down") if self._is_strategy else ():
            if inspect.isfunction(method := vars(subject).get(name)) and name not in self._used_members:
                code, remedy = (
                    method.__code__,
                    f"a strategy has no such method, but a plugin has the hook swarmlab_{name}",
                )
                uncalled.append(
                    UncalledHook(_to_key(method), _to_sentence(name, code.co_filename, code.co_firstlineno, remedy))
                )
        marked = [_to_key(function) for _, _, function, is_marked, _ in _list_hooks(subject) if is_marked]
        called = [key] if self._is_strategy else marked
        return HookUsage(tuple(called), tuple(one for one in uncalled if one.key not in called))

    def _describe_members(self, owner: Any) -> Iterator[UncalledHook]:
        is_module = owner is self._module
        top_level = {node.name for node in self._tree.body if is_module and isinstance(node, ast.FunctionDef)}
        for name, hook, function, is_marked, _ in _list_hooks(owner):
            if name in (self._used_names if is_module else self._used_members):
                continue
            if inspect.ismodule(owner) and owner in self._neighbours and hasattr(self._module, name):
                continue  # The main file has imported the function, or defines its own version.
            edits = [f"rename it to {hook}"] if name != hook else []
            edits += [] if is_marked else ["mark it with @hookimpl"]
            edits += self._list_edits_to_load(owner, "--queue" if hook == "swarmlab_schedule" else "--plugin")
            code, title = function.__code__, function.__qualname__.rpartition("<locals>.")[2]
            sentence = _to_sentence(title, code.co_filename, code.co_firstlineno, " and ".join(edits))
            yield UncalledHook(_to_key(function), sentence, name if name in top_level else "")

    def _list_edits_to_load(self, owner: Any, flag: str) -> list[str]:
        """Return the instructions for the user that would get the `@hookimpl` functions of `owner` loaded."""
        if isinstance(owner, type) and issubclass(owner, Strategy):
            if self._module is None:
                return ["move it from the strategy into a plugin"]
            return ["move it out of the class, without self,", *self._list_edits_to_load(self._module, flag)]
        if owner is self._subject:
            return []
        if owner in self._neighbours:
            edit = f"import it by name from {self._neighbours[owner]} in {self._file.name}"
            return [edit, *self._list_edits_to_load(self._module, flag)]
        return [f"add {flag} {self._path}" + ("" if owner is self._module else f":{owner.__name__}")]

    def _describe_replaced(self, scope: ast.Module | ast.ClassDef) -> Iterator[UncalledHook]:
        """Yield the hooks that a later `def` of the same name replaces."""
        last = {node.name: node for node in scope.body if isinstance(node, ast.FunctionDef)}
        for node in scope.body:
            if isinstance(node, ast.ClassDef):
                yield from self._describe_replaced(node)
            elif isinstance(node, ast.FunctionDef) and node.name in HOOK_SPECS and last[node.name] is not node:
                remedy = f"line {last[node.name].lineno} defines it again, so join the two functions"
                sentence = _to_sentence(node.name, self._path, node.lineno, remedy)
                if node.name not in self._used_names:
                    yield UncalledHook(f"{self._file}:{node.lineno}", sentence)


def _list_hooks(owner: Any) -> Iterator[tuple[str, str, Any, bool, str]]:
    """Yield a tuple for each function of `owner` whose name is, or resembles, the name of a hook.

    The tuple is (name or `specname`, closest hook name, function, whether it has `@hookimpl`, attribute name).
    """
    for name in dir(owner):
        member = inspect.getattr_static(owner, name, None)  # Unlike `getattr`, this runs no property.
        if not inspect.isroutine(member):
            continue
        function = inspect.unwrap(getattr(member, "__func__", member))
        mark = getattr(getattr(member, "__func__", member), "swarmlab_impl", None)
        meant = (mark or {}).get("specname") or name
        hook = _find_hook(meant) if inspect.isfunction(function) else ""
        if hook and not hook.startswith("swarmlab_register_"):  # Those run only in an installed package.
            yield meant, hook, function, mark is not None, name


def _find_hook(name: str) -> str:
    """Return the hook with this name or nearly this name; empty if there is none."""
    first, _, rest = name.lower().partition("_")
    if not get_close_matches(f"{first}_", [_PREFIX], cutoff=0.8):
        return ""
    near = get_close_matches(rest, [hook.removeprefix(_PREFIX) for hook in HOOK_SPECS], n=1, cutoff=0.7)
    longer = (hook for hook in HOOK_SPECS if name.startswith(f"{hook}_"))
    return _PREFIX + near[0] if near else next(longer, "")


def _to_key(function: Any) -> str:
    return f"{Path(function.__code__.co_filename).resolve()}:{function.__qualname__}"


def _to_sentence(what: str, file: str, line: int, remedy: str) -> str:
    return f"Nothing calls {what} ({Path(file).name}, line {line}); {remedy.removesuffix(',')}"
