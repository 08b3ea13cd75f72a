"""Imports the file of a strategy or plugin, and its neighbours: the modules and packages beside it.

The folder is not added to `sys.path`, where a `random.py` would replace Python's, and where all files would share one
`helper`. Instead, the modules of each load have an `__import__` and a table of modules of their own. Files that
are loaded together share the modules of their package, and those that are plugins themselves.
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
#: {absolute path: the `FileImport.sources` to import it with}, within `use_source`.
_PINNED: dict[Path, dict[str, bytes]] = {}
#: {absolute path: (its module, the load that has executed it)} for the files that are loaded together.
_shared: dict[Path, tuple[ModuleType, FileImport]] = {}
#: {absolute path: the content that it has for all imports}, during an experiment.
FROZEN_SOURCES = ContextVar[Mapping[str, bytes]]("frozen sources", default=MappingProxyType({}))
_PREFIX = "swarmlab_file_"
#: {import in the files that `save_policy` wrote up to 0.5: that module}. They hold the result of a training.
_GENERATED = {"swarmlab.experiment.placement_policy": "swarmlab.laboratory.experiment.placement_policy"}
#: The first word of a string, such as the package in `files("pricing.data")`.
_RESOURCE_HOME = re.compile(rb"""["'](\w+)["'.]""")
_DYNAMIC_IMPORT = re.compile(rb"importlib\b.*\b(resources|import_module)\b|\bpkgutil\b")
_PLUGIN_CODE = re.compile(rb"@(\w+\.)*hookimpl|\b(Sorting)?Strategy\)")


class FileImport:
    """One load of a file. Neighbours have dotted names that are relative to its folder, which has the name "".

    If the code needs its package, that folder is the one above the package, and the package is imported first.

    `shares`: if the folder is on `sys.path`, leave its modules to Python, so that a notebook has the same ones.
    """

    def __init__(self, path: str, *, shares: bool = True) -> None:
        self._shares = shares
        self.file = Path(path).absolute()
        #: {path within the folder: content}. No bytecode is cached: that misses a change within one second.
        self.sources = _PINNED.get(self.file, {})
        self._shared = _shared
        #: The loads whose modules it shares.
        self._lenders: set[FileImport] = set()
        self._builtins = {**vars(builtins), "__import__": self._import}
        #: The folder, the file's path within it, and the name of the top-level package if that is imported.
        self._folder, self.entry, self._package = self.file.parent, self.file.name, ""
        #: {first word of an absolute import: whether it means a neighbour}. The last load may have changed `sys.path`.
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
        """Return the top-level package if the code names it or reaches into it. Other files leave theirs unexecuted."""
        homes = [self.file.parent, *takewhile(lambda one: (one / INIT).is_file(), self.file.parents[1:])]
        homes = [*takewhile(lambda one: one.name.isidentifier(), homes)][::-1] if self.file.stem.isidentifier() else []
        if self.sources and self.entry not in self.sources:  # It repeats such a load.
            return next((one for one in homes if self.file.relative_to(one.parent).as_posix() in self.sources), None)
        imports = self._read_imports()
        names = {name.partition(".")[0] for name, ups in imports if ups is None}
        is_regular, is_module = (self._folder / INIT).is_file(), self.entry != INIT
        code = b"".join(filter(_DYNAMIC_IMPORT.search, self.sources.values())) if is_regular else b""
        names.update(map(bytes.decode, _RESOURCE_HOME.findall(code)))
        for home in homes:
            twin = self._find(home.name) if is_module else ""
            is_named = home.name in names and (not twin or (is_regular and twin == self.entry))
            # A plain directory, such as ~/swarmlab, is not the installed package with its name.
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
        """Whether `sys.modules` has the module of the file."""
        return self._name in self._modules and sys.modules.get(self.module.__name__) is self.module

    @property
    def neighbours(self) -> dict[ModuleType, str]:
        """{module: dotted name} of the neighbours that are imported so far."""
        return {module: name for name, module in self._modules.items() if name and module is not self.module}

    @property
    def top_name(self) -> str:
        """The first word of its modules' names in `sys.modules`."""
        return self._prefix

    def import_siblings(self, names: Collection[str]) -> None:
        """Import the modules with these names of `neighbours`, after `run`."""
        for name in names:
            self._load(name)

    def share_only(self, modules: Collection[ModuleType]) -> None:
        """Forget all other modules of the files that were loaded together with this one."""
        for path, (module, _) in list(self._shared.items()):
            if module not in modules:
                del self._shared[path]

    def list_used_modules(self) -> set[ModuleType]:
        """Return its modules, and those that a shared one has imported through the load that executed it."""
        used, files = set(self._modules.values()), {str(self._folder / file) for file in self.sources}
        for load in self._lenders:
            used.update(module for module in load._modules.values() if vars(module).get("__file__") in files)
        return used

    def release(self, used: Collection[ModuleType]) -> None:
        """Drop the references to its modules, except to those that other loads use."""
        self.share_only(used)
        self._lenders.clear()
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
        """Read the file and all neighbours that import statements reach, so that a later import gets this version."""
        self._read_imports()
        return {self._folder / file: source for file, source in self.sources.items()}

    def _read_imports(self) -> list[tuple[str, int | None]]:
        """Read those files. Return each imported name, and for a relative one how far above the folder it begins."""
        packages = (self._find(".".join(folder.parts)) for folder in Path(self.entry).parents)
        files, imports = [self.entry, *filter(None, packages)], []
        for file in files:
            try:
                tree = ast.parse(self._read(file))
            except OSError, SyntaxError, ValueError:
                continue  # Its import reports the error, if it is ever imported.
            for name, level in list_imports(tree):
                imports.append((name, level - len(Path(file).parts) if level else None))
                parts = (self._resolve(name, Path(file).parent.parts, level) or "").split(".")
                found = (self._find(".".join(parts[: end + 1])) for end in range(len(parts)))
                files += [one for one in found if one and one not in files]
        return imports

    def run(self) -> None:
        """Execute the file. If it raises, `sys.modules` keeps the previous load."""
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
        # A file in a package has a dotted module name, and pickle imports its first word, too.
        sys.modules.setdefault(self._prefix, self._modules[""])

    def explain(self, error: BaseException) -> str:
        """Return the end of the message for an error of `run`, if the files beside this one are its cause."""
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
        """Replace `__import__`."""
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
        """Return the neighbour that an import in `package` means; None if it is left to Python."""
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
        """Return the path of a neighbour within the folder; empty if there is none."""
        if not name:
            return ""
        base, folder = name.replace(".", "/"), self._folder
        files = (f"{base}/{INIT}", f"{base}.py")
        found = [one for one in files if one in self.sources] or [one for one in files if _has_source(folder / one)]
        if not found and (folder / base).is_dir() and any((folder / base).rglob("*.py")):
            self.sources[files[0]] = b""  # A package needs no such file.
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
        if name in self._modules:  # Its package has imported it.
            return self._modules[name]
        # `importlib` finds a package only in `sys.modules`.
        is_public = name.partition(".")[0] == self._package and self._is_own.get(self._package)
        if not (file := self.entry if name == self._name else self._find(name)):
            if is_public:  # It may be a compiled module.
                return importlib.import_module(name)
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        try:
            self._read(file)
        except PermissionError as error:
            raise ModuleNotFoundError(f"{file} cannot be read: {error.strerror}; {_CONFINED}", name=name) from error
        path, shared = self._folder / file, self._find_shared(file)
        if shared:
            lender = self._shared[path][1]
            self._lenders |= {lender, *lender._lenders}
        module = shared or self._create_module(self._prefix if is_top else f"{self._prefix}.{name}", path)
        self._modules[name] = sys.modules[module.__name__] = module  # Dataclasses and pickle look it up there.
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
        """Return the module that another load has made of the same version of the code."""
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
    """Return the frozen content of a file, or else its present one. Raises OSError."""
    source = FROZEN_SOURCES.get().get(os.path.abspath(file))  # noqa: PTH100 - a link may get another target
    return file.read_bytes() if source is None else source


def _has_source(file: Path) -> bool:
    return os.path.abspath(file) in FROZEN_SOURCES.get() or file.is_file()  # noqa: PTH100


def list_imports(tree: ast.AST) -> Iterator[tuple[str, int]]:
    """Yield the dotted name and the level of all that the code imports, also in functions."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from ((alias.name, 0) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield node.module or "", node.level
            yield from ((f"{node.module or ''}.{alias.name}".lstrip("."), node.level) for alias in node.names)


def _is_installed(name: str, folder: Path, *, shares: bool, is_package: bool = False) -> bool:
    """Return whether Python finds a module that comes before the one in `folder`.

    One in the working directory or beside another plugin does not, although `sys.path` may have these folders. Nor
    does the file's own package, until Python has imported it, or an installed copy of that package.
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
    """Return whether this is the name that a `FileImport` has given to a module."""
    return module.startswith(_PREFIX)


def to_own_name(module: str) -> str:
    """Return the name of a module as its author knows it."""
    return module.removeprefix(_PREFIX)


def forget_shared_modules() -> None:
    """Let later loads execute all their modules again."""
    global _shared
    _shared = {}


def forget_imports() -> None:
    """Drop all references to the loaded files, except those in `sys.modules`."""
    for load in _IMPORTS.values():
        load.share_only(())
    _IMPORTS.clear()
    forget_shared_modules()


def suggest_files(path: str) -> str:
    """Return the end of a message with the modules below a package's file that have hooks or strategies, if any."""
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
    """Return the imports whose module is in `sys.modules`. Others were released, or replaced by an equal file name."""
    return [load for load in _IMPORTS.values() if load.is_current]


def read_sources(path: str) -> dict[Path, bytes]:
    """Return {absolute path: content} of a file and the neighbours that it imports. None of them is executed."""
    return FileImport(path, shares=False).read_sources() if Path(path).suffix == ".py" else {}


@contextmanager
def use_source(path: str, source: bytes) -> Iterator[bytearray]:
    """Import the file and its neighbours from `source`, if it is not empty.

    Yields a buffer. After the block, it has the `source` with which another process repeats the import.
    """
    file, used = Path(path).absolute(), bytearray()
    _PINNED[file] = msgspec.msgpack.decode(source) if source else {}
    try:
        yield used
    finally:
        if sources := _PINNED.pop(file):
            used += source or msgspec.msgpack.encode(sources)
