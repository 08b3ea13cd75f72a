"""Reads the user's code once, so that all runs of an experiment execute the same version of it."""

import ast
import os
import re
import sys
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import find_spec
from pathlib import Path
from types import CodeType, ModuleType

from swarmlab.plugin_host.discovery.file_import import (
    FROZEN_SOURCES,
    INIT,
    is_loaded_file,
    list_imports,
    read_source,
    read_sources,
)
from swarmlab.plugin_host.discovery.loading import SHIPPED, is_file, split_spec

_NOT_OF_USERS = frozenset({"swarmlab", "__main__", *SHIPPED, *sys.stdlib_module_names})
_COMPUTED_IMPORT = re.compile(rb"\b(import_module|__import__|spec_from_file_location)\(")


@contextmanager
def use_frozen_sources(sources: Mapping[str, bytes]) -> Iterator[None]:
    """Load strategies and plugins from these sources, here and in the plugin processes of simulations."""
    token = FROZEN_SOURCES.set(sources)
    try:
        yield
    finally:
        FROZEN_SOURCES.reset(token)


def freeze_process(sources: Mapping[str, bytes]) -> None:
    """Use these sources for the rest of this process, also for the modules that Python imports itself."""
    FROZEN_SOURCES.set(sources)
    get_present_code = SourceFileLoader.get_code

    def get_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        source = sources.get(os.path.abspath(loader.path))  # noqa: PTH100
        return get_present_code(loader, name) if source is None else loader.source_to_code(source, loader.path)

    # An import finder would miss modules that are loaded with `spec_from_file_location`.
    SourceFileLoader.get_code = get_code  # type: ignore[method-assign, assignment]


def _list_own_files(specs: Sequence[str]) -> list[Path]:
    """Return the files of strategies and plugins, with their neighbors or their installed packages."""
    from swarmlab.plugin_host.discovery.module_names import (
        list_installed_files,  # Imported late: most plugin processes never need it.
    )

    files = list(list_installed_files([spec for spec in specs if not is_file(spec)]))
    for spec in filter(is_file, specs):
        files += read_sources(split_spec(spec)[0])
    return files


def list_imported_modules(known: Container[str] = ()) -> dict[str, str]:
    """Return {name: file} of the imported modules, except those in `known` and those of Python and swarmlab."""
    found = {}
    for name, module in list(sys.modules.items()):
        if name in known or name.partition(".")[0] in _NOT_OF_USERS or not issubclass(type(module), ModuleType):
            continue
        spec = object.__getattribute__(module, "__dict__").get("__spec__")  # Any other access loads a lazy module.
        if isinstance(spec, ModuleSpec) and spec.has_location and spec.name == name and not is_loaded_file(name):
            found[name] = str(spec.origin)
    return found


def read_code(specs: Sequence[str], imported: Iterable[str] = ()) -> dict[str, bytes]:
    """Return {absolute path: content} of strategies and plugins, and of the modules that they may import.

    `imported` lists further files that the code has already imported. Installed libraries are left out.
    """
    files = _list_own_files(specs)
    files += [Path(file) for file in imported if file.endswith(".py") and not is_library(file)]
    sources: dict[str, bytes] = {}
    for file in files:
        path = os.path.abspath(file)  # noqa: PTH100
        if path in sources:
            continue
        try:
            sources[path] = read_source(file)
            files += _list_importable_files(Path(path), sources[path])
        except OSError, SyntaxError, ValueError:
            continue  # If the file is ever imported, that import reports the error.
    return sources


def read_module_code(name: str) -> dict[str, bytes]:
    """Return {absolute path: content} of the module `name` and of the user's modules that it may import."""
    return read_code((), map(str, _list_importable_files(Path(), f"import {name}".encode())))


def is_library(path: str) -> bool:
    """Return whether a path belongs to Python or to an installed package."""
    return "/site-packages/" in path or "/dist-packages/" in path or path.startswith(f"{Path(os.__file__).parent}/")


def _list_importable_files(file: Path, source: bytes) -> Iterator[Path]:
    """Yield the paths of the user's modules that `source` may import. Some of the paths may not exist.

    If the code imports dynamically, also yield the files beside it, and modules whose names occur in its strings.
    """
    tree = ast.parse(source)
    imports = list(list_imports(tree))
    if _COMPUTED_IMPORT.search(source):
        yield from sorted(file.parent.glob("*.py"))
        imports += [(name.decode(), 0) for name in re.findall(rb"""["'](\w[\w.]{0,99})["']""", source)]
    for name, level in imports:
        first, *rest = name.split(".")
        homes = [file.joinpath(*[os.pardir] * level, first)] if level else _find_homes(first)
        for home in homes:
            for depth in range(len(rest) + 1):
                module = os.path.normpath(home.joinpath(*rest[:depth]))
                yield from (Path(module, INIT), Path(f"{module}.py"))


def _find_homes(name: str) -> list[Path]:
    """Return the package directories, or the path without ".py", of a user's top-level module; [] for a library."""
    try:
        spec = None if name in _NOT_OF_USERS else find_spec(name)
    except ImportError, ValueError:  # The checked-out commit lacks the module, or the module has no file.
        return []
    if spec is None:
        return []
    paths = spec.submodule_search_locations or [str(spec.origin).removesuffix(".py")]
    return [Path(path) for path in paths if not is_library(path)]
