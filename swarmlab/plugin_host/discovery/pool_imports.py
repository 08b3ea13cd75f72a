"""Lets the workers of a `multiprocessing` pool import the files of strategies and plugins.

A pool sends a function by the name of its module. A loaded file has a private module name, which a worker of the start
methods `spawn` and `forkserver` cannot find on `sys.path`. So each such worker receives the sources of all loaded
files, and imports a file when a task first names its module.
"""

import multiprocessing
import sys
from collections.abc import Callable, Mapping, Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import NamedTuple, override

import msgspec

from swarmlab.plugin_host.discovery.file_import import find_import, import_file, list_current_imports, use_source


class _LoadedFile(NamedTuple):
    """All that a worker needs to repeat an import."""

    path: str
    #: The encoded sources of the file and of the modules beside it, for `use_source`.
    source: bytes
    #: Dotted names of the imported siblings. A function may have imported some of them later than the file.
    siblings: tuple[str, ...]


def import_file_for_pools(path: str) -> ModuleType:
    """Import a file and return its module, and let pool workers that are started later import the same version."""
    # Python copies this dictionary into each new process, before the first task. Pools have no public equivalent.
    multiprocessing.current_process()._config["swarmlab_files"] = _WorkerSetup()  # type: ignore[attr-defined]
    return import_file(path)


class _WorkerSetup:
    """Pickled when a worker starts. Unpickling it there installs a `_FileFinder`."""

    def __reduce__(self) -> tuple[Callable[..., None], tuple[object, ...]]:
        files = {}
        for load in list_current_imports():
            source = msgspec.msgpack.encode(load.sources)
            files[load.top_name] = _LoadedFile(str(load.file), source, tuple(load.neighbours.values()))
        return _install_finder, (files,)


def _install_finder(files: Mapping[str, _LoadedFile]) -> None:
    sys.meta_path.insert(0, _FileFinder(files))


class _FileFinder(MetaPathFinder, Loader):
    """Import finder that lets a pool worker import the plugin files that its parent process has loaded.

    `files` is {private top-level module name: the file with its sources}.
    """

    def __init__(self, files: Mapping[str, _LoadedFile]) -> None:
        self._files = files

    @override
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in self._files else None

    @override
    def exec_module(self, module: ModuleType) -> None:
        """Import the plugin file. Its module replaces the empty placeholder `module` in `sys.modules`."""
        file = self._files[module.__name__]
        with use_source(file.path, file.source):
            import_file_for_pools(file.path)
        load = find_import(file.path)
        assert load is not None, "the import has succeeded"
        load.import_siblings(file.siblings)
