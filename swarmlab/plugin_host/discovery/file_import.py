"""Imports the file of a strategy or plugin, and its neighbours: the modules and packages beside it.

The file's directory is not added to `sys.path`, where a `random.py` would replace Python's, and where all files would
share one `helper`. Instead, each *load* (one import of one file) has its own `__import__` and its own module table.
Files that are loaded together share the modules of their package, and the modules that are plugins themselves.
"""

import ast
import builtins
import importlib.util
import os
import re
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from difflib import get_close_matches
from itertools import takewhile
from pathlib import Path
from types import MappingProxyType, ModuleType
from typing import Any

import msgspec

from swarmlab.api import PluginError, did_you_mean, summarize_exception
from swarmlab.framework.file_presence import find_stat_error

INIT = "__init__.py"
_CONFINED = "under `evaluate`, a file can read nothing beside it, so it must contain all its code and data"
#: {absolute path: its last successful import}
_IMPORTS: dict[Path, FileImport] = {}
#: {absolute path: {relative path: content}}: the sources that replace the files on disk during `use_source`.
_PINNED: dict[Path, dict[str, bytes]] = {}
#: {absolute path: (its module, the load that has executed it)} for the files that are loaded together.
_shared: dict[Path, tuple[ModuleType, FileImport]] = {}
#: {absolute path: content}. During an experiment, imports read this snapshot instead of the files on disk.
FROZEN_SOURCES = ContextVar[Mapping[str, bytes]]("frozen sources", default=MappingProxyType({}))
_PREFIX = "swarmlab_file_"
#: {old module name: current name} for the import in files that `save_policy` generated up to release 0.5. Those files
#: hold trained policies, so they must keep loading.
_GENERATED = {"swarmlab.experiment.placement_policy": "swarmlab.laboratory.experiment.placement_policy"}
#: The first word of a string, such as the package in `files("pricing.data")`.
_RESOURCE_HOME = re.compile(rb"""["'](\w+)["'.]""")
_DYNAMIC_IMPORT = re.compile(rb"importlib\b.*\b(resources|import_module)\b|\bpkgutil\b")
_PLUGIN_CODE = re.compile(rb"@(\w+\.)*hookimpl|\b(Sorting)?Strategy\)")


class FileImport:
    """One import of a plugin file, with a private module table for the file and the modules beside it.

    The modules beside the file (*neighbours*) have dotted names relative to the file's directory, whose own name is "".
    If the file needs its enclosing package, names are relative to the package's parent, and the package is imported
    first.

    `shares`: if the directory is on `sys.path`, let Python import its modules, so that a notebook sees the same
    modules.
    """

    def __init__(self, path: str, *, shares: bool = True) -> None:
        self._shares = shares
        self.file = Path(path).absolute()
        #: {path relative to `_folder`: content}. Bytecode is not cached, since that cache misses an edit within the
        #: same second.
        self.sources = _PINNED.get(self.file, {})
        self._shared = _shared
        #: The other imports that have executed modules which this import reuses.
        self._source_imports: set[FileImport] = set()
        self._builtins = {**vars(builtins), "__import__": self._import}
        #: The folder, the file's path within it, and the name of the top-level package if that is imported.
        self._folder, self.entry, self._package = self.file.parent, self.file.name, ""
        #: {top-level name of an absolute import: whether it refers to a module beside the file}. Entries are carried
        #: over from the file's previous import, which may have changed `sys.path`.
        self._is_own: dict[str, bool] = {}
        last = _IMPORTS[self.file]._is_own if self.file in _IMPORTS else {}
        if top := self._find_package():
            self._enter_package(top)
        home = self._package or (self.file.parent.name if self.entry == INIT else "")
        self._prefix = _PREFIX + self.file.stem + (f"_{home}" if home.isidentifier() else "")
        self._is_own |= {name: True for name in last if last[name] and self._find(name)}
        self._modules = {} if self.entry == INIT else {"": ModuleType(self._prefix)}
        self._name = self.entry.removesuffix(INIT).removesuffix(".py").strip("/").replace("/", ".")

    def _find_package(self) -> Path | None:
        """Return the directory of the enclosing top-level package if the file's code needs it; otherwise None.

        The code needs the package if it imports it by name or through a relative import. Otherwise the package's
        `__init__.py` is not executed.
        """
        homes = [self.file.parent, *takewhile(lambda one: (one / INIT).is_file(), self.file.parents[1:])]
        homes = [*takewhile(lambda one: one.name.isidentifier(), homes)][::-1] if self.file.stem.isidentifier() else []
        if self.sources and self.entry not in self.sources:  # Pinned sources of an import with a package.
            return next((one for one in homes if self.file.relative_to(one.parent).as_posix() in self.sources), None)
        imports = self._read_imports()
        names = {name.partition(".")[0] for name, ups in imports if ups is None}
        is_regular, is_module = (self._folder / INIT).is_file(), self.entry != INIT
        code = b"".join(filter(_DYNAMIC_IMPORT.search, self.sources.values())) if is_regular else b""
        names.update(map(bytes.decode, _RESOURCE_HOME.findall(code)))
        for home in homes:
            twin = self._find(home.name) if is_module else ""
            is_named = home.name in names and (not twin or (is_regular and twin == self.entry))
            # A directory without `__init__.py`, such as ~/swarmlab, must not hide an installed package.
            if is_named and ((home / INIT).is_file() or not _is_installed(home.name, home.parent, shares=False)):
                return home
        members = (name for name, ups in imports if ups == 0 and name.isidentifier() and not self._find(name))
        reaches = any((ups or 0) > 0 for _, ups in imports) or (is_module and (b"__package__" in code or any(members)))
        return homes[0] if homes and is_regular and reaches else None

    def _enter_package(self, top: Path) -> None:
        if self.entry in self.sources:
            below = self._folder.relative_to(top.parent).as_posix()
            self.sources.update({f"{below}/{file}": self.sources.pop(file) for file in list(self.sources)})
        self._folder, self.entry, self._package = top.parent, self.file.relative_to(top.parent).as_posix(), top.name
        self._is_own = {top.name: not _is_installed(top.name, top.parent, shares=self._shares, is_package=True)}

    @property
    def module(self) -> ModuleType:
        """The module of the file, after `run`."""
        return self._modules[self._name]

    @property
    def is_current(self) -> bool:
        """Whether the module from this import is still the one that is registered in `sys.modules`."""
        return self._name in self._modules and sys.modules.get(self.module.__name__) is self.module

    @property
    def neighbours(self) -> dict[ModuleType, str]:
        """{module: dotted name} of the neighbours that are imported so far."""
        return {module: name for name, module in self._modules.items() if name and module is not self.module}

    @property
    def top_name(self) -> str:
        """The top-level name under which this import's modules are in `sys.modules`, such as "swarmlab_file_x"."""
        return self._prefix

    def import_siblings(self, names: Collection[str]) -> None:
        """Import the modules beside the file that have these relative dotted names. Call `run` first."""
        for name in names:
            self._load(name)

    def share_only(self, modules: Collection[ModuleType]) -> None:
        """Remove every module that is not in `modules` from the table shared by the files loaded together."""
        for path, (module, _) in list(self._shared.items()):
            if module not in modules:
                del self._shared[path]

    def list_used_modules(self) -> set[ModuleType]:
        """Return this import's modules, plus the dependencies of the modules that it reuses from other imports."""
        used, files = set(self._modules.values()), {str(self._folder / file) for file in self.sources}
        for load in self._source_imports:
            used.update(module for module in load._modules.values() if vars(module).get("__file__") in files)
        return used

    def release(self, used: Collection[ModuleType]) -> None:
        """Unregister and drop this import's modules, except those in `used`, which other imports still need."""
        self.share_only(used)
        self._source_imports.clear()
        unused = {name: module for name, module in self._modules.items() if module not in used}
        for name, module in unused.items():
            package, _, member = name.rpartition(".")
            members = vars(self._modules[package]) if package in self._modules else {}
            for table, key in (members, member), (sys.modules, name), (sys.modules, module.__name__):
                if table.get(key) is module:
                    del table[key]
        kept = {name: module for name, module in self._modules.items() if name not in unused}
        self._modules = {"": ModuleType(self._prefix), **kept}

    def read_sources(self) -> dict[Path, bytes]:
        """Read and cache the file and the neighbouring modules it imports, and return {absolute path: content}."""
        self._read_imports()
        return {self._folder / file: source for file, source in self.sources.items()}

    def _read_imports(self) -> list[tuple[str, int | None]]:
        """Read the file and the neighbouring modules it imports, and return (name, ups) for each import in them.

        `ups` is None for an absolute import. For a relative import, it is the number of levels above `_folder` at which
        the import starts.
        """
        packages = (self._find(".".join(folder.parts)) for folder in Path(self.entry).parents)
        files, imports = [self.entry, *filter(None, packages)], []
        for file in files:
            try:
                tree = ast.parse(self._read(file))
            except OSError, SyntaxError, ValueError:
                continue  # If the file is ever imported, that import reports the error.
            for name, level in list_imports(tree):
                imports.append((name, level - len(Path(file).parts) if level else None))
                parts = (self._resolve(name, Path(file).parent.parts, level) or "").split(".")
                found = (self._find(".".join(parts[: end + 1])) for end in range(len(parts)))
                files += [one for one in found if one and one not in files]
        return imports

    def run(self) -> None:
        """Execute the file. If it raises, the modules of its previous import are restored in `sys.modules`."""
        self.read_sources()
        before = self._pop_registered()
        if self.file in self._shared and self._shared[self.file][1].file == self.file:
            del self._shared[self.file]  # A file that is given twice is executed twice.
        try:
            self._load(self._name)
        except BaseException:
            self._pop_registered()
            sys.modules.update(before)
            raise
        # A file in a package has a dotted module name, and pickle also imports the top-level name.
        sys.modules.setdefault(self._prefix, self._modules[""])

    def explain(self, error: BaseException) -> str:
        """Return a hint to append to the message of an import error, such as a hidden module; "" if none applies."""
        if isinstance(error, PermissionError):
            return f"; {_CONFINED}"
        name = error.name if isinstance(error, ImportError) else getattr(getattr(error, "obj", None), "__name__", "")
        if name and self._is_own.get(name) is False and self._find(name):
            return f"; the installed module {name} hides {self._find(name)} beside the file, so rename that"
        if isinstance(error, ImportError) and (name or "").partition(".")[0] in ("swarmlab", "swarmlab_strategies"):
            return "; if it ran with an earlier release, see Upgrading in the changelog"
        if isinstance(error, ModuleNotFoundError) and _CONFINED not in str(error):
            return f"; install it with {sys.executable} -m pip, put it beside the file, or set PYTHONPATH"
        if isinstance(error, ImportError) and "relative import" in str(error):
            return f"; check the name, and give each directory of the package an {INIT}"
        return ""

    def _pop_registered(self) -> dict[str, ModuleType]:
        start = f"{self._prefix}.", *([f"{self._package}."] if self._is_own.get(self._package) else [])
        return {name: sys.modules.pop(name) for name in list(sys.modules) if f"{name}.".startswith(start)}

    def _import(
        self,
        name: str,
        globals: Mapping[str, Any] | None = None,  # noqa: A002
        locals: Mapping[str, Any] | None = None,  # noqa: A002
        fromlist: Sequence[str] | None = (),
        level: int = 0,
    ) -> ModuleType:
        """Serve as the file's `__import__`: load modules beside the file privately, and leave the rest to Python."""
        package = (globals or {}).get("__package__", "").removeprefix(self._prefix).split(".")[1:] if level else ()
        own = self._resolve(name, package, level)
        if own is None:
            return builtins.__import__(_GENERATED.get(name, name), globals, locals, fromlist or (), level)
        module = self._load(own)
        if not fromlist:
            return self._load(self._resolve(name.partition(".")[0], package, level) or "")
        for member in getattr(module, "__all__", ()) if "*" in fromlist else fromlist:
            if not hasattr(module, member) and self._find(inner := f"{own}.{member}".lstrip(".")):
                setattr(module, member, self._load(inner))
        return module

    def _resolve(self, name: str, package: Sequence[str], level: int) -> str | None:
        """Return the dotted name of the neighbouring module that an import refers to; None for any other module."""
        if level:
            own = ".".join((*package[: len(package) + 1 - level], name)).strip(".")
            return own if level <= len(package) + 1 and (not own or self._find(own)) else None
        first, beside = name.partition(".")[0], Path(self.entry).parent.parts
        if first == self._package or not self._find(".".join((*beside, first))):
            beside = ()
        if first not in self._is_own:
            folder, exists = self._folder.joinpath(*beside), bool(beside or self._find(first))
            self._is_own[first] = exists and not _is_installed(first, folder, shares=self._shares)
        return ".".join((*beside, name)) if self._is_own[first] else None

    def _find(self, name: str) -> str:
        """Return the file of the neighbouring module `name`, relative to `_folder`; "" if there is none."""
        if not name:
            return ""
        base, folder = name.replace(".", "/"), self._folder
        files = (f"{base}/{INIT}", f"{base}.py")
        found = [one for one in files if one in self.sources] or [one for one in files if _has_source(folder / one)]
        if not found and (folder / base).is_dir() and any((folder / base).rglob("*.py")):
            self.sources[files[0]] = b""  # A directory without `__init__.py` is a package, too.
            return files[0]
        return found[0] if found else ""

    def _read(self, file: str) -> bytes:
        if file not in self.sources:
            self.sources[file] = read_source(self._folder / file)
        return self.sources[file]

    def _load(self, name: str) -> ModuleType:
        if name in self._modules:
            return self._modules[name]
        is_top = name == self._name and not self._package
        package, _, member = name.rpartition(".")
        parent = None if is_top else self._load(package)
        if name in self._modules:  # Importing the parent package has imported the module.
            return self._modules[name]
        # `importlib` finds a package only in `sys.modules`.
        is_public = name.partition(".")[0] == self._package and self._is_own.get(self._package)
        if not (file := self.entry if name == self._name else self._find(name)):
            if is_public:  # The name may be a compiled extension module.
                return importlib.import_module(name)
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        try:
            self._read(file)
        except PermissionError as error:
            raise ModuleNotFoundError(f"{file} cannot be read: {error.strerror}; {_CONFINED}", name=name) from error
        path, shared = self._folder / file, self._find_shared(file)
        if shared:
            lender = self._shared[path][1]
            self._source_imports |= {lender, *lender._source_imports}
        module = shared or self._create_module(self._prefix if is_top else f"{self._prefix}.{name}", path)
        self._modules[name] = sys.modules[module.__name__] = module  # For dataclasses and pickle.
        if is_public:
            sys.modules[name] = module
        try:
            if shared is None:
                exec(compile(self._read(file), path, "exec", dont_inherit=True), vars(module))  # noqa: S102
        except BaseException:
            del self._modules[name]
            raise
        if self._package or path.with_name(INIT).is_file() or _PLUGIN_CODE.search(self._read(file)):
            self._shared[path] = module, self
        if parent is not None and not (shared and hasattr(parent, member)):
            setattr(parent, member, module)
        return module

    def _find_shared(self, file: str) -> ModuleType | None:
        """Return the file's module if another import has executed it from identical sources; otherwise None."""
        module, other = self._shared.get(self._folder / file, (None, self))
        theirs = {other._folder / name: source for name, source in other.sources.items()}
        is_same = all(theirs.get(self._folder / name, source) == source for name, source in self.sources.items())
        return module if is_same else None

    def _create_module(self, name: str, file: Path) -> ModuleType:
        spec = importlib.util.spec_from_file_location(name, file)
        assert spec is not None, "it is a Python file"
        module = importlib.util.module_from_spec(spec)
        vars(module)["__builtins__"] = self._builtins
        return module


def read_source(file: Path) -> bytes:
    """Return a file's content from the experiment's snapshot, or else from disk. Raises OSError."""
    source = FROZEN_SOURCES.get().get(os.path.abspath(file))  # noqa: PTH100 - a link may get another target
    return file.read_bytes() if source is None else source


def _has_source(file: Path) -> bool:
    return os.path.abspath(file) in FROZEN_SOURCES.get() or file.is_file()  # noqa: PTH100


def list_imports(tree: ast.AST) -> Iterator[tuple[str, int]]:
    """Yield (dotted name, relative import level) for each import in the code, including those in functions."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from ((alias.name, 0) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield node.module or "", node.level
            yield from ((f"{node.module or ''}.{alias.name}".lstrip("."), node.level) for alias in node.names)


def _is_installed(name: str, folder: Path, *, shares: bool, is_package: bool = False) -> bool:
    """Return whether the module `name` is left to Python's normal import instead of being loaded from `folder`.

    A module in the working directory or beside another plugin does not count as installed, even if `sys.path` has that
    directory. Neither does the file's own package before Python has imported it, nor an installed copy of that package.
    """
    if name == "swarmlab" or name in sys.stdlib_module_names:
        return True
    spec = getattr(sys.modules[name], "__spec__", None) if name in sys.modules else importlib.util.find_spec(name)
    if spec is None:
        return name in sys.modules
    home = Path(next(iter(spec.submodule_search_locations or ()), spec.origin or "/")).parent.resolve()
    if is_loaded_file(spec.name):
        return False
    if is_package and home == folder.resolve():
        return shares and name in sys.modules
    if (
        is_package
        and (folder / name / INIT).is_file()
        and any(_PLUGIN_CODE.search(one.read_bytes()) for one in (home / name).rglob("*.py"))
    ):
        return False
    if home.name.endswith("-packages"):
        return True
    if home == folder.resolve():
        return shares
    return home not in {Path.cwd(), *(file.parent.resolve() for file in _IMPORTS)}


def is_loaded_file(module: str) -> bool:
    """Return whether `module` is the private name of a module that was loaded from a user's file."""
    return module.startswith(_PREFIX)


def to_own_name(module: str) -> str:
    """Return a module name without the private prefix that modules loaded from a user's file get."""
    return module.removeprefix(_PREFIX)


def forget_shared_modules() -> None:
    """Clear the table of shared modules, so that later file imports execute all their modules again."""
    global _shared
    _shared = {}


def forget_imports() -> None:
    """Drop all references to the loaded files, except those in `sys.modules`."""
    for load in _IMPORTS.values():
        load.share_only(())
    _IMPORTS.clear()
    forget_shared_modules()


def suggest_files(path: str) -> str:
    """Return an error hint with up to three modules of the package that define hooks or strategies.

    `path` is the package's `__init__.py`. For any other file, or if no module is found, return "".
    """
    folder = Path(path).parent
    files = (one for depth in range(3) for one in sorted(folder.glob("[!.]*/" * depth + "*.py")) if one != Path(path))
    readable = (one for one in files if one.is_file() and os.access(one, os.R_OK)) if path.endswith(INIT) else ()
    found = [str(one) for one in readable if _PLUGIN_CODE.search(one.read_bytes())]
    return f", or name a module: {', '.join(found[:3])}" if found else ""


def import_file(path: str) -> ModuleType:
    """Import a file and return its module. Raises PluginError."""
    file = Path(path)
    if not _has_source(file):
        if reason := find_stat_error(file):
            raise PluginError(path, "", reason)
        folder = file.parent
        if file.name == INIT and folder.is_dir():
            raise PluginError(str(folder), "", f"is no package; add an {INIT}{suggest_files(path)}")
        if "," in path:
            raise PluginError(path, "", "there is no such file; where a flag takes several, repeat the flag")
        near = get_close_matches(file.name, sorted(p.name for p in folder.glob("*.py")), n=3) if folder.is_dir() else []
        raise PluginError(path, "", f"there is no such file{did_you_mean([str(folder / name) for name in near])}")
    if file.suffix != ".py":
        raise PluginError(path, "", "is not a Python file, wanted: a name that ends in .py, or a package directory")
    load = FileImport(path)
    try:
        load.run()
    except (Exception, SystemExit) as error:
        why = summarize_exception(error, path) + load.explain(error)
        raise PluginError(path, "", f"raised on import: {why}") from error
    _IMPORTS[load.file] = load
    return load.module


def find_import(path: str) -> FileImport | None:
    """Return the last successful import of a file in this process."""
    return _IMPORTS.get(Path(path).absolute())


def list_current_imports() -> list[FileImport]:
    """Return the file imports whose module is still in `sys.modules`.

    The others were released, or replaced by the import of a file with the same name.
    """
    return [load for load in _IMPORTS.values() if load.is_current]


def read_sources(path: str) -> dict[Path, bytes]:
    """Return {absolute path: content} of a file and the neighbours that it imports. None of them is executed."""
    return FileImport(path, shares=False).read_sources() if Path(path).suffix == ".py" else {}


@contextmanager
def use_source(path: str, source: bytes) -> Iterator[bytearray]:
    """Within the block, import the file and its neighbours from the encoded `source` instead of from disk.

    An empty `source` means reading from disk. Yields a buffer that is filled after the block with the encoded sources,
    which another process can pass as `source` to repeat the import.
    """
    file, used = Path(path).absolute(), bytearray()
    _PINNED[file] = msgspec.msgpack.decode(source) if source else {}
    try:
        yield used
    finally:
        if sources := _PINNED.pop(file):
            used += source or msgspec.msgpack.encode(sources)
