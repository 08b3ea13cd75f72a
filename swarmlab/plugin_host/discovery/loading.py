"""Catalog of strategies and plugins: finds them by name or file, and imports them.

An *offer* is a registered strategy class or plugin, or the string "module:member" from which it is imported at first
use. Its *origin* is the module or file that registers it. A *spec* is a name, "./file.py" or "./file.py:member".
"""

import importlib
import inspect
import os
import sys
from collections import UserDict
from collections.abc import Collection, Mapping, Sequence
from difflib import get_close_matches
from functools import cache, lru_cache
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from msgspec import field
from msgspec.structs import replace

from swarmlab.api import PluginError, UnknownPlugin, Value, did_you_mean, summarize_exception
from swarmlab.api.signatures import read_signature
from swarmlab.plugin.jobs import QUEUE_PREFIX
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin_host.discovery.file_import import INIT, forget_shared_modules, suggest_files
from swarmlab.plugin_host.discovery.pool_imports import import_file_for_pools
from swarmlab.plugin_host.hooks.hook_implementations import (
    CALLED_HOOKS,
    call_registration_hook,
    create_manager,
    hooks_of,
    require_hooks,
)
from swarmlab.plugin_host.hooks.validation import validate_strategy_class

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

#: Entry point group of the modules with registration hooks.
GROUP = "swarmlab"
#: Environment variable that lists the distributions or entry points to import.
ALLOWED = "SWARMLAB_PLUGINS"
#: The packages with the built-in strategies and plugins. `_RESERVED` lists the oldest built-in names, which users
#: cannot take. A user's strategy or plugin may replace a built-in one with any newer name.
SHIPPED = ("swarmlab_strategies", "swarmlab_plugins")
_RESERVED = frozenset(
    (
        *("balanced", "best-fit", "binpack", "dotproduct", "fgd", "gpu-clustering", "gpu-packing", "least-allocated"),
        *("optimal", "optimal-moves", "random", "rebalance", "spread", "usage-aware"),
        *("affinity", "cost", "decisions", "flapping", "gang", "prefer", "quota", "usage_file", "usage_prometheus"),
        "zone",
    )
)

#: {"strategy", "plugin" or "queue": the command-line flags that select one}, for error messages.
_FLAGS = {
    "strategy": "--strategy, or in ab as --baseline or --candidate",
    "plugin": "--plugin, or in ab also as --baseline-plugin or --candidate-plugin",
    "queue": "--queue, or in ab also as --baseline-queue or --candidate-queue",
}
#: Name prefix of the packages that `plugin new` generates.
PACKAGE_PREFIX = "swarmlab_"
#: Module-level variables of a plugin that change how its hooks are called or evaluated.
_DECLARATIONS = ("aim", "has_only_soft_terms", "is_simulation_only", "is_site_model", "rebalance_every")
#: Module-level flags that let the host skip calls. A package gets such a flag only if all its hook modules set it.
_SHORTCUTS = ("is_stateless", "is_static")
#: Plugins that every cluster uses.
DEFAULT_PLUGINS = ("affinity",)
#: {alias: usual name} of the default plugins. The alias is used if a user's file has taken the usual name.
DEFAULT_ALIASES = {f"default-{name}": name for name in DEFAULT_PLUGINS}


class Offers(UserDict[str, tuple[Any, str]]):
    """{name: (strategy class or plugin, origin)}, sorted. A "module[:member]" string is imported at first use."""

    def __init__(self, offers: Mapping[str, tuple[Any, str]], what: str) -> None:
        super().__init__()
        self.data = dict(sorted(offers.items()))
        self._what = what

    def __getitem__(self, name: str) -> tuple[Any, str]:
        offer, origin = self.data[name]
        if isinstance(offer, str):
            self.data[name] = offer, origin = self._load(name, offer, origin), origin
        return offer, origin

    def with_module(self, offers: Sequence[tuple[str, Any]], origin: str) -> Offers:
        """Return a copy with the (name, offer) pairs of module `origin`. Raises PluginError if a name is taken."""
        joined = dict(self.data)
        for name, offer in offers:
            if name in joined and _is_replaceable(name, origin):
                continue
            if name in joined and not _is_replaceable(name, other := joined[name][1]):
                problem = f"its {self._what} {name!r} is also registered by {other}; rename or remove one of them"
                raise PluginError(origin, "", problem)
            joined[name] = offer, origin
        return Offers(joined, self._what)

    def _load(self, name: str, path: str, origin: str) -> Any:
        module, _, member = path.partition(":")
        try:
            found: Any = importlib.import_module(module)
            found = getattr(found, member) if member else found
        except Exception as error:
            raise PluginError(name, "", f"{path} cannot be loaded: {summarize_exception(error)}") from error
        if self._what == "strategy" and validate_strategy_class(found, origin).name != name:
            raise PluginError(origin, "", f"registers {path} as {name!r}, but its name is {found.name!r}")
        return found


def _is_replaceable(name: str, origin: str) -> bool:
    """Return whether `name` is a built-in that a user's strategy or plugin of the same name may replace."""
    return origin in SHIPPED and name not in _RESERVED


def may_be_replaced(name: str, shipped: Catalog) -> bool:
    """Return whether a third-party package might have replaced the built-in strategy or plugin `name`."""
    offer = raw_offers(shipped.strategies).get(name) or raw_offers(shipped.plugins).get(name)
    return offer is not None and _is_replaceable(name, offer[1]) and has_other_packages()


def has_other_packages() -> bool:
    """Return whether packages other than swarmlab have registered strategies or plugins."""
    return any(own != "swarmlab" for _, own in _find_entry_points(tuple(map(_folder_state, sys.path))))


@runtime_checkable
class PluginLoader(Protocol):
    """Port that loads the users' strategies and plugins into a separate plugin process."""

    def begin_loading(self) -> None:
        """Start a new set of files, which share modules with each other but not with files loaded earlier."""

    def load_strategy(self, spec: str) -> tuple[type[Strategy], str]:
        """Load a strategy by name or file, and return its class and its origin."""

    def load_plugin(self, spec: str) -> tuple[Any, str]:
        """Load a plugin by name or file, and return the plugin and its name."""

    def is_strategy(self, spec: str) -> bool:
        """Return whether the file `spec` defines a strategy rather than a plugin."""

    def load_installed(self, origins: Sequence[str]) -> Catalog:
        """Return the catalog of these entry points."""


class Catalog(Value, frozen=True, gc=True):
    """Strategies and plugins that can be selected by name."""

    #: {name: (class, origin)}, by name.
    strategies: Mapping[str, tuple[type[Strategy], str]] = field(default_factory=dict)
    #: {name: (module or object, origin)}, by name.
    plugins: Mapping[str, tuple[Any, str]] = field(default_factory=dict)
    #: {entry point: error} of the entry points that could not be loaded. Their strategies and plugins are missing.
    broken: Mapping[str, str] = field(default_factory=dict)
    #: {entry point: reason} of the entry points that SWARMLAB_PLUGINS excludes.
    left_out: Mapping[str, str] = field(default_factory=dict)
    #: Loads code that is not built in, in a plugin process; None: such code is imported into this process.
    loader: PluginLoader | None = None


def replace_defaults(catalog: Catalog, defaults: Mapping[str, Mapping[str, Any]]) -> Catalog:
    """Return the catalog with other default parameters for some strategies: {strategy: {parameter: default}}."""
    changed = {
        name: (_with_defaults(catalog.strategies[name][0], values), catalog.strategies[name][1])
        for name, values in defaults.items()
        if name in catalog.strategies
    }
    return replace(catalog, strategies={**catalog.strategies, **changed})


def with_offers(catalog: Catalog, own: Catalog) -> Catalog:
    """Return the catalog with the strategies and plugins of `own`, which replace those of the same names."""
    strategies = Offers({**raw_offers(catalog.strategies), **own.strategies}, "strategy")
    return replace(
        catalog, strategies=strategies, plugins=Offers({**raw_offers(catalog.plugins), **own.plugins}, "plugin")
    )


def _with_defaults(cls: type[Strategy], values: Mapping[str, Any]) -> type[Strategy]:
    def create(self: Strategy, **given: Any) -> None:
        cls.__init__(self, **{**values, **given})

    signature = read_signature(cls)
    parameters = [
        parameter.replace(default=values.get(name, parameter.default))
        for name, parameter in signature.parameters.items()
    ]
    members = {"__init__": create, "__signature__": signature.replace(parameters=parameters), "__doc__": cls.__doc__}
    return type(cls.__name__, (cls,), members)


def load_installed(loader: PluginLoader | None = None, *, shipped: bool = False) -> Catalog:
    """Return the catalog of the installed distributions, from the entry point group "swarmlab".

    `loader` loads the entry points of other packages; by default they are imported into this process. With `shipped`,
    the catalog has only the built-in strategies and plugins.

    A module that cannot be imported, is not valid, or uses a name that is taken, is left out as a whole and reported in
    `broken`; the others still work. If the environment variable SWARMLAB_PLUGINS is set, only swarmlab's own modules
    and the distributions or entry points in this comma-separated list are imported.
    """
    catalog = build_catalog({})
    broken: dict[str, str] = {}
    left_out: dict[str, str] = {}
    others: list[str] = []
    for point, distribution in _find_entry_points(tuple(map(_folder_state, sys.path))):
        ships = distribution == "swarmlab"
        if shipped and not ships:
            continue
        called = f"{point.name} = {point.value}"
        if not ships and not _allowed(point.name, distribution):
            left_out[called] = f"{ALLOWED} does not name it"
            continue
        if loader is not None and not ships:
            others.append(point.value)
            continue
        try:
            read = _read_shipped_offers if ships else _read_offers
            catalog = _with_module_offers(catalog, point.value, read(point.value, point.load(), point.name))
        except PluginError as error:
            broken[called] = str(error)
        except Exception as error:
            broken[called] = summarize_exception(error)
    strategies, plugins = catalog.strategies, catalog.plugins
    if loader is not None and others:
        found = loader.load_installed(others)
        broken |= found.broken
        strategies = _with_installed(strategies, found.strategies, "strategy")
        plugins = _with_installed(plugins, found.plugins, "plugin")
    return Catalog(strategies, plugins, broken, left_out, loader)


def _with_installed(shipped: Mapping[str, tuple[Any, str]], others: Mapping[str, tuple[Any, str]], what: str) -> Offers:
    own = raw_offers(shipped)
    fixed = {name: offer for name, offer in own.items() if not _is_replaceable(name, offer[1])}
    return Offers({**own, **raw_offers(others), **fixed}, what)


def build_catalog(modules: Mapping[str, Any], broken: Mapping[str, str] | None = None) -> Catalog:
    """Return the catalog of these modules, {origin: module}.

    Raises:
        PluginError: Two modules use the same name, or a module registers a class that is not a strategy.
    """
    catalog = Catalog(Offers({}, "strategy"), Offers({}, "plugin"), dict(broken or {}))
    for origin, module in modules.items():
        catalog = _with_module_offers(catalog, origin, _read_offers(origin, module))
    return catalog


#: What one module registers: ([(name, strategy)], [(name, plugin)]).
_ModuleOffers = tuple[list[tuple[str, Any]], list[tuple[str, Any]]]


def _read_offers(origin: str, module: Any, entry_point: str = "") -> _ModuleOffers:
    """Return the strategies and plugins that a module registers with its `swarmlab_register_*` hooks.

    An entry point without such hooks registers the strategy classes of its package, and itself if it implements hooks.
    """
    if isinstance(module, type) and issubclass(module, Strategy):
        return [(validate_strategy_class(module, origin).name, module)], []
    if entry_point and not any(hook.startswith("swarmlab_register_") for hook in hooks_of(module)):
        members = vars(module).values() if isinstance(module, ModuleType) else ()
        classes = [one for one in members if isinstance(one, type) and issubclass(one, Strategy)]
        package = origin.replace(":", ".").partition(".")[0]
        own = {one.name: one for one in classes if vars(one).get("name") and one.__module__.split(".")[0] == package}
        if not own:
            require_hooks(module, origin)
        named = [(name, validate_strategy_class(one, origin)) for name, one in own.items()]
        return named, [(entry_point, module)] if hooks_of(module) or not own else []
    manager = create_manager({origin: module})
    strategies = [
        (name or validate_strategy_class(offer, origin).name, offer)
        for given in call_registration_hook(manager, "swarmlab_register_strategies", origin)
        for name, offer in (given.items() if isinstance(given, Mapping) else ((None, offer) for offer in given))
    ]
    plugins = call_registration_hook(manager, "swarmlab_register_plugins", origin)
    return strategies, [pair for given in plugins for pair in given.items()]


#: Cached: each simulation loads a catalog, and the built-in modules always register the same offers.
_read_shipped_offers = cache(_read_offers)


def _with_module_offers(catalog: Catalog, origin: str, offers: _ModuleOffers) -> Catalog:
    """Return the catalog plus everything that one module registers."""
    strategies, plugins = catalog.strategies, catalog.plugins
    assert isinstance(strategies, Offers)
    assert isinstance(plugins, Offers)
    return Catalog(strategies.with_module(offers[0], origin), plugins.with_module(offers[1], origin), catalog.broken)


def raw_offers(offers: Mapping[str, tuple[Any, str]]) -> Mapping[str, tuple[Any, str]]:
    """Return {name: (offer, origin)} without importing anything, so some offers are "module:member" strings."""
    return offers.data if isinstance(offers, Offers) else offers


def load_offers(
    offers: Mapping[str, tuple[Any, str]], origins: Collection[str] = ()
) -> tuple[dict[str, tuple[Any, str]], dict[str, str]]:
    """Import the offers, and return ({name: (offer, origin)}, {name: error} of those that fail to load).

    If `origins` is not empty, only the offers of these modules are considered.
    """
    found, broken = {}, {}
    for name in sorted(name for name, (_, origin) in raw_offers(offers).items() if not origins or origin in origins):
        try:
            found[name] = offers[name]
        except PluginError as error:
            broken[name] = str(error)
    return found, broken


@lru_cache(maxsize=1)
def _find_entry_points(_folders: object) -> list[tuple[EntryPoint, str]]:
    """Return the entry points of `GROUP`, sorted, each with the name of its distribution.

    This reads a file of each installed package, so it is cached until a folder of `sys.path` changes.
    """
    import importlib.metadata  # A slow import, which a process that only loads plugin files does not need.

    points = sorted(importlib.metadata.entry_points(group=GROUP), key=lambda point: (point.name, point.value))
    return [(point, point.dist.name if point.dist is not None else "") for point in points]


def _folder_state(path: str) -> tuple[str, int, int]:
    """Return a value that changes if a package is installed in the folder, or removed from it."""
    try:
        status = os.stat(path or ".")  # noqa: PTH116 - each host calls it for each folder, and a Path doubles the time
    except OSError:
        return path, 0, 0
    return path, status.st_ino, status.st_mtime_ns


def _allowed(point: str, distribution: str) -> bool:
    listed = os.environ.get(ALLOWED)
    return listed is None or bool({distribution, point} & {name.strip() for name in listed.split(",")} - {""})


def is_file(spec: str) -> bool:
    """Return whether `spec` is the path of a file or package, with or without a class, and not a name."""
    return spec.partition(":")[0].endswith(".py") or "/" in spec


def split_member(spec: str) -> tuple[str, str]:
    """Return the path and the member of "./file.py:member" or "./package:member"."""
    path, _, member = spec.rpartition(":")
    return (path, member) if ".py:" in spec or ("/" in path and member.isidentifier()) else (spec, "")


def split_spec(spec: str) -> tuple[str, str]:
    """Split "./path:member" into (file, member). A package directory is replaced by its `__init__.py`."""
    path, member = split_member(spec)
    return f"{path.rstrip('/')}/{INIT}" if "/" in path and os.path.isdir(path) else path, member  # noqa: PTH112


def begin_loading(catalog: Catalog) -> None:
    """Begin a set of files that share their modules with each other, but not with those that were loaded before."""
    if catalog.loader is None:
        forget_shared_modules()
    else:
        catalog.loader.begin_loading()


def member_of(module: ModuleType, path: str, name: str) -> Any:
    """Return the member `name` of a file's module. Raises UnknownPlugin with similar names."""
    if hasattr(module, name):
        return getattr(module, name)
    own = ((key, value) for key, value in vars(module).items() if isinstance(value, type))
    classes = sorted(key for key, value in own if value.__module__ == module.__name__)
    near = get_close_matches(name, classes, n=3, cutoff=0.4)
    raise UnknownPlugin(f"{path}:{name}", f"the file has no {name}{did_you_mean(near)}", near)


def load_strategy_class(spec: str | type[Strategy], catalog: Catalog) -> tuple[type[Strategy], str]:
    """Return the class that `spec` is or names, by a strategy's name or "./file.py:Class", and its origin.

    Raises:
        UnknownPlugin: There is no strategy of that name.
        PluginError: The file does not exist or raises, has no such class, or the class is not a strategy.
    """
    if not isinstance(spec, str):
        return validate_strategy_class(spec, getattr(spec, "__name__", "strategy")), spec.__module__
    if not is_file(spec):
        offer: tuple[type[Strategy], str] = look_up(spec, catalog.strategies, "strategy", catalog)
        return offer
    cls, path = _load_strategy_file(spec) if catalog.loader is None else catalog.loader.load_strategy(spec)
    other, file = raw_offers(catalog.strategies).get(cls.name, (None, ""))[1], Path(path)
    # A file may reuse the name of an installed strategy whose module has the file's name: the file is a working copy.
    is_copy = other == (file.parent.name if file.stem == "__init__" else file.stem)
    if other and not is_copy and not _is_replaceable(cls.name, other):
        raise PluginError(spec, "", f"its name {cls.name!r} is taken by the strategy of {other}; give it another name")
    return cls, path


def _load_strategy_file(spec: str) -> tuple[type[Strategy], str]:
    path, name = split_spec(spec)
    module = import_file_for_pools(path)
    if name:
        return validate_strategy_class(member_of(module, path, name), spec), path
    classes = list_strategy_classes(module)
    if len(classes) != 1:
        seen = ", ".join(value.__name__ for value in classes)
        remedy = f"{seen}; name it: {path}:CLASS" if seen else "none; write it as 'class NAME(Strategy):'"
        if not seen and hasattr(module, "swarmlab_schedule"):
            remedy = "a queue, which belongs to --queue"
        elif not seen and set(hooks_of(module)).intersection(CALLED_HOOKS):
            remedy = "none; its hooks make it a plugin, which belongs to --plugin"
        raise PluginError(
            path, "", f"wanted one strategy in the file, found {remedy}{'' if seen else suggest_files(path)}"
        )
    return validate_strategy_class(classes[0], spec), path


def to_plugin_name(spec: str) -> str:
    """Return the name of the plugin or queue that `spec` loads, which is also the prefix of its options."""
    if not is_file(spec):
        return spec
    path, member = split_member(spec)
    file = Path(os.path.abspath(path))  # noqa: PTH100 - `resolve` would replace the name of a symlink
    package = file.parent.name if file.name == INIT else "" if file.suffix else file.name
    if package.startswith(PACKAGE_PREFIX):  # Use the name that the package has once it is installed.
        return member or package.removeprefix(PACKAGE_PREFIX).replace("_", "-")
    return member or file.stem


def load_plugin(spec: str, catalog: Catalog) -> tuple[Any, str]:
    """Return the plugin that `spec` names, and its name. `spec`: a name, "./file.py", or "./file.py:member".

    A class is instantiated without arguments. Raises the same errors as `load_strategy_class`.
    """
    if is_file(spec) and catalog.loader is not None:
        return catalog.loader.load_plugin(spec)
    if is_file(spec):
        path, name = split_spec(spec)
        module = import_file_for_pools(path)
        plugin: Any = member_of(module, path, name) if name else module
    else:
        plugin, _ = look_up(DEFAULT_ALIASES.get(spec, spec), catalog.plugins, "plugin", catalog)
    name = to_plugin_name(spec)
    if isinstance(plugin, ModuleType) and hasattr(plugin, "__path__"):
        _copy_declarations(plugin)
    if isinstance(plugin, type):
        try:
            plugin = plugin()
        except Exception as error:
            raise PluginError(name, "", f"its constructor raised {summarize_exception(error)}") from error
    if is_file(spec):
        if not hooks_of(plugin) and (hint := suggest_files(split_spec(spec)[0])):
            raise PluginError(name, "", f"implements no hook in its {INIT}; import the hooks there{hint}")
        require_hooks(plugin, name)
    return plugin, name


def _copy_declarations(package: ModuleType) -> None:
    """Copy declarations such as `is_stateless` from the modules that define a package's hooks to the package.

    An `__init__.py` imports the hook functions, but seldom these variables.
    """
    functions = (inspect.unwrap(getattr(package, hook)) for hook in hooks_of(package) if hasattr(package, hook))
    modules = [getattr(function, "__globals__", {}) for function in functions]
    keys = (*_DECLARATIONS, *(key for key in _SHORTCUTS if all(module.get(key) is True for module in modules)))
    for module in modules:
        vars(package).update({key: module[key] for key in keys if key in module and not hasattr(package, key)})


def queue_specs(queue: str) -> tuple[str, ...]:
    """Return a 1-tuple with the plugin spec for a queue's name or file; () if `queue` is empty."""
    return (queue if is_file(queue) else f"{QUEUE_PREFIX}{queue}",) if queue else ()


def load_queue(queue: str, catalog: Catalog) -> tuple[Any, str]:
    """Return the plugin of a queue's name or file, and the queue's name. Raises the same errors as `load_plugin`."""
    [spec] = queue_specs(queue)
    if not is_file(spec) and spec not in catalog.plugins:
        names = [name.removeprefix(QUEUE_PREFIX) for name in catalog.plugins if name.startswith(QUEUE_PREFIX)]
        look_up(queue, dict.fromkeys(names, (None, "")), "queue", catalog)
    plugin, name = load_plugin(spec, catalog)
    return plugin, name if is_file(spec) else queue


def load_plugins(plugins: Sequence[str], queue: str, catalog: Catalog) -> tuple[dict[str, Any], dict[str, str], str]:
    """Load the plugins and the queue, and return ({name: plugin}, {name: file spec}, name of the queue).

    The queue is the last entry of the first dictionary. The second has only the plugins that come from files.
    """
    loaded: dict[str, Any] = {}
    files: dict[str, str] = {}
    taken = {to_plugin_name(spec) for spec in (*plugins, queue) if is_file(spec)}
    aliases = {name: alias for alias, name in DEFAULT_ALIASES.items() if name in taken}
    for spec in plugins:
        plugin, name = load_plugin(aliases.get(spec, spec), catalog)
        if name in loaded:
            raise PluginError(name, "", "is given twice, wanted once; rename one of two files with that name")
        loaded[name] = plugin
        if is_file(spec):
            files[name] = spec
    if queue:
        spec, (plugin, queue) = queue, load_queue(queue, catalog)
        if queue in loaded:
            raise PluginError(queue, "", "is the name of the queue and of a plugin, wanted: different names")
        loaded[queue] = plugin
        if is_file(spec):
            files[queue] = spec
    return loaded, files, queue


def with_default_plugins(plugins: Sequence[str]) -> tuple[str, ...]:
    """Return `plugins` preceded by the missing default plugins, which implement the users' affinity labels."""
    given = {DEFAULT_ALIASES.get(spec, spec) for spec in plugins}
    return (*(name for name in DEFAULT_PLUGINS if name not in given), *plugins)


def is_strategy(spec: str, catalog: Catalog) -> bool:
    """Return whether `spec` names a strategy, not a plugin. A file that has both counts as a strategy.

    Raises the same errors as `load_strategy_class`.
    """
    if not is_file(spec):
        look_up(spec, {**catalog.strategies, **catalog.plugins}, "strategy or plugin", catalog)
        return spec in catalog.strategies
    if catalog.loader is not None:
        return catalog.loader.is_strategy(spec)
    path, name = split_spec(spec)
    module = import_file_for_pools(path)
    if name:
        found = member_of(module, path, name)
        return isinstance(found, type) and issubclass(found, Strategy)
    return bool(list_strategy_classes(module))


def look_up(name: str, table: Mapping[str, Any], what: str, catalog: Catalog) -> Any:
    """Return the entry `name` of `table`. Raises UnknownPlugin with similar names and loading errors."""
    if name in table:
        return table[name]
    near = get_close_matches(name, table, n=3, cutoff=0.6)
    if any(part.strip() in table for part in name.split(",")) and "," in name:
        raise UnknownPlugin(name, f"wanted one {what}, not a list; where a flag takes several, repeat the flag", near)
    if kind := _find_other_kind(name, what, catalog):
        raise UnknownPlugin(name, f"there is no {what} of that name, but a {kind}; pass it as {_FLAGS[kind]}")
    hint = did_you_mean(near)
    broken = "".join(f"; {point} could not be loaded: {why}" for point, why in catalog.broken.items())
    broken += "".join(f"; {point} was not loaded: {why}" for point, why in catalog.left_out.items())
    raise UnknownPlugin(
        name,
        f"there is no {what} of that name{hint or '.'} There are: {', '.join(table) or 'none'}{broken}. "
        f"{_describe_search()}",
        near,
    )


def _find_other_kind(name: str, what: str, catalog: Catalog) -> str:
    """Return the kind ("strategy", "plugin" or "queue") that has `name`, after a lookup as `what` has failed.

    Return "" if no kind has that name, or if `what` is not one of the three kinds.
    """
    has_name = {
        "strategy": name in catalog.strategies,
        "plugin": name in catalog.plugins,
        "queue": f"{QUEUE_PREFIX}{name}" in catalog.plugins,
    }
    return next((kind for kind in _FLAGS if has_name[kind]), "") if what in _FLAGS else ""


def _describe_search() -> str:
    """Return a sentence that lists the searched locations."""
    folders = [path or os.curdir for path in sys.path if Path(path or os.curdir).is_dir()]
    return (
        f"Searched: the entry points {GROUP!r} of the packages in {', '.join(folders)}; for a file give its path, "
        "such as ./mine.py, and for a module install it or set PYTHONPATH"
    )


def list_strategy_classes(module: ModuleType) -> list[type[Strategy]]:
    """Return the strategy classes that a module defines; for a package without any, those from its submodules."""
    classes = [value for value in vars(module).values() if isinstance(value, type) and issubclass(value, Strategy)]
    inner = [cls for cls in classes if cls.__module__.startswith(f"{module.__name__}.")]
    is_package = hasattr(module, "__path__")
    return [cls for cls in classes if cls.__module__ == module.__name__] or (inner if is_package else [])
