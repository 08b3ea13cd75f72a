"""Finds the file of a module that `compare` takes. Each run imports it again, so that none inherits its variables."""

import os
import sys
from collections.abc import Iterator
from functools import cache, partial
from importlib.util import module_from_spec
from pathlib import Path
from types import ModuleType

from swarmlab import api
from swarmlab.laboratory.object_digests import hash_object
from swarmlab.plugin_host.discovery.file_import import INIT, read_sources

#: Their modules have no state, and as files their names would be taken.
_BUILT_IN_STRATEGIES = "swarmlab_strategies."


def to_module_file(given: object) -> object:
    """Return the path of a module, and any other object as it is.

    Raises:
        InvalidSpec: The module has no file, or its file would give other results.
        PluginError: Its file raises an exception.
    """
    if not isinstance(given, ModuleType) or given.__name__.startswith(_BUILT_IN_STRATEGIES):
        return given
    file = _find_file(given)
    if file is None:
        raise api.InvalidSpec(
            f"the module {given.__name__} has no file that each run could import, "
            "wanted: a file, or a class with the state in its instance"
        )
    path = file.parent if file.name == INIT else file
    for module in _list_own_modules(given, file):
        if name := _find_changed_global(module):
            raise api.InvalidSpec(
                f"{module.__name__}.{name} differs from its file, which each run imports again; your program or "
                f"`run_workload` has changed it, wanted: the path {str(path)!r} in place of the module, "
                "with settings as parameters"
            )
    return path


def _find_file(module: ModuleType) -> Path | None:
    """Return the source file of a module. A script has none, since its import would start it again."""
    origin = module.__spec__.origin if module.__spec__ and module.__name__ != "__main__" else None
    return Path(origin).absolute() if origin and origin.endswith(".py") else None


def _list_own_modules(given: ModuleType, file: Path) -> Iterator[ModuleType]:
    """Yield the module, and those of its package that it imports."""
    yield given
    prefix = given.__name__.partition(".")[0] + "."
    sources = read_sources(os.fspath(file))
    for name, module in list(sys.modules.items()):
        if name.startswith(prefix) and module is not given and _find_file(module) in sources:
            yield module


def _find_changed_global(module: ModuleType) -> str:
    """Return a global name that an import of the module's file gives another value; empty if there is none."""
    members, fresh = vars(module), _execute_again(module)
    execute_once_more = cache(partial(_execute_again, module))
    for name in {**fresh, **members}:
        is_submodule = name not in fresh and isinstance(members[name], ModuleType)
        if name.startswith("__") or is_submodule:
            continue
        digest = hash_object(fresh.get(name))
        if digest == hash_object(members.get(name)):
            continue
        # Some values differ in each import, such as the current time.
        if digest == hash_object(execute_once_more().get(name)):
            return name
    return ""


def _execute_again(module: ModuleType) -> dict[str, object]:
    """Return the global variables of a new copy of the module. Raises PluginError."""
    spec = module.__spec__
    assert spec is not None, "it has a file"
    assert spec.loader is not None, "it was imported"
    fresh = module_from_spec(spec)
    try:
        spec.loader.exec_module(fresh)
    except Exception as error:
        raise api.PluginError(str(spec.origin), "", f"raised on import: {api.summarize_exception(error)}") from error
    return vars(fresh)
