"""Refuses `--allow-new` if the change also removes a plugin or strategy. The new code may be that one, renamed."""

import ast
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from swarmlab import api
from swarmlab.plugin import Strategy

_HOOK_PREFIX = "swarmlab_"
_STRATEGY_MEMBERS = frozenset(name for name in dir(Strategy) if not name.startswith("_")) | {"name"}
#: Stands for the hooks of a module among the names of its classes.
_MODULE = ""
#: The attribute `name` as `ast.unparse` writes it, also with a type or as the first of several attributes.
_NAME_ATTRIBUTE = re.compile(r"^(    name\b[^=\n]*= \(?)'[^']*'", re.MULTILINE)


def refuse_removed_code(old: Path, new: Path, changed: Sequence[str], sources: Mapping[str, bytes]) -> None:
    """Raise InvalidSpec if the change removes a plugin or strategy, unless the candidates run only a renamed one.

    Args:
        old: The root of the baseline's files.
        new: The root of the candidates' files.
        changed: The files that are changed or deleted, relative to those.
        sources: {path relative to `new`: content} for the code of the candidates.
    """
    before = {name: _parse(_read(old / name)) for name in changed if name.endswith(".py")}
    removed = {}
    for name, tree in before.items():
        if lost := set(_list_definitions(tree)).difference(_list_definitions(_parse(_read(new / name)))):
            removed[name] = f"{name}:{min(lost)}".removesuffix(":")
    if not removed:
        return
    # A link in the baseline's tree leads to an untracked file.
    fresh = [_parse(code) for name, code in sources.items() if name in changed or not _is_tracked(old / name)]
    is_renamed = any(_is_same_code(before[name], tree) for name in removed for tree in fresh)
    has_new_code = not all(any(_is_same_code(one, tree) for one in before.values()) for tree in fresh)
    data = [Path(name).name.encode() for name in changed if name not in before]
    has_new_data = any(name in code for name in data for code in sources.values())
    if not is_renamed or has_new_code or has_new_data:
        raise api.InvalidSpec(
            f"--allow-new: the change also removes {', '.join(removed.values())}, so the new code may be a changed "
            "version of that; wanted: the removal or the mere renaming in a pull request of its own, or the old name "
            "in --baseline or --baseline-plugin and the new one in --candidate or --candidate-plugin"
        )


def _read(file: Path) -> bytes:
    return file.read_bytes() if file.is_file() else b""


def _is_tracked(file: Path) -> bool:
    return file.is_file() and file.resolve() == file


def _parse(code: bytes) -> ast.Module:
    try:
        return ast.parse(code)
    except SyntaxError, ValueError:
        return ast.parse("")  # Such a file defines nothing.


def _list_definitions(module: ast.Module) -> Iterator[str]:
    """Yield the classes that are plugins or strategies, and `_MODULE` if the module has a hook. No code is run."""
    if _has_hook(module):
        yield _MODULE
    for node in module.body:
        if isinstance(node, ast.ClassDef):
            is_strategy = node.bases and not _STRATEGY_MEMBERS.isdisjoint(_list_members(node))
            if is_strategy or _has_hook(node):
                yield node.name


def _has_hook(owner: ast.Module | ast.ClassDef) -> bool:
    return any(name.startswith(_HOOK_PREFIX) for name in _list_members(owner))


def _list_members(owner: ast.Module | ast.ClassDef) -> Iterator[str]:
    for node in owner.body:
        if isinstance(node, ast.FunctionDef):
            yield node.name
        elif isinstance(node, ast.Assign):
            yield from (one.id for one in ast.walk(node.targets[0]) if isinstance(one, ast.Name))


def _is_same_code(one: ast.Module, other: ast.Module) -> bool:
    """Return whether the modules differ only in comments, layout, and the names of their plugins and strategies."""
    texts = [_unparse_without_name(one), _unparse_without_name(other)]
    for name in sorted({*_list_definitions(one)} ^ {*_list_definitions(other)}):
        texts = [re.sub(rf"\b{name}\b", "renamed", text) for text in texts]
    return texts[0] == texts[1]


def _unparse_without_name(module: ast.Module) -> str:
    """Return the normalized code of a module, without the value of `name` in its plugins and strategies."""
    parts, definitions = [], set(_list_definitions(module))
    for node in module.body:
        text = ast.unparse(node)
        is_named = isinstance(node, ast.ClassDef) and node.name in definitions
        parts.append(_NAME_ATTRIBUTE.sub(r"\1", text) if is_named else text)
    return "\n".join(parts)
