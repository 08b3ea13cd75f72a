"""Reload plugin files while their host keeps running."""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from typing import Any, NamedTuple, Protocol, runtime_checkable

from swarmlab import api
from swarmlab.plugin.decisions import Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.host import Host
from swarmlab.plugin.hosting.loading import Catalog, begin_loading, is_file, load_plugin, load_strategy_class
from swarmlab.plugin.hosting.registry import check_rebalance_strategy, create_strategy
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView

#: Maximum number of services in a dry run.
DRY_RUN_SERVICES = 20
#: Time to free replaced code, after its exit handlers.
_RELEASE_TIME = 3 * api.SECOND
#: How the system, SQLite and DuckDB say that another process has a port or lock.
_IN_USE = re.compile("Address (already )?in use|Resource temporarily unavailable|database is locked|Could not set lock")


@runtime_checkable
class ReloadingLoader(Protocol):
    """A `PluginLoader` that keeps all code until its caller releases it."""

    def begin_trial(self) -> None:
        """Load files in a temporary process from now on. Code that is already loaded stays where it is."""

    def end_trial(self) -> None:
        """Kill that process."""

    def release_code(self, specs: Sequence[tuple[str, bool]], seconds: float) -> None:
        """Finalize the running version of each (spec, is_strategy). Its exit handlers get these seconds."""

    def load_tried(self, name: str) -> None:
        """Load the tried version of a strategy or plugin in the lasting process."""


class ReloadedPlugins(NamedTuple):
    """Reloaded plugins that are not in use yet."""

    #: A host with the reloaded plugins, for the dry run.
    host: Host
    #: Names of the reloaded strategies and plugins.
    names: tuple[str, ...]

    def dry_run(self, view: ClusterView) -> None:
        """Call all hooks and strategies once, without any effect. `view` must use the new host.

        Raises:
            PluginError: The first fault of a reloaded plugin. Faults of others are ignored.
        """
        _ask_all(self.host, view)
        for fault in self.host.caller.pop_faults():
            if fault.plugin in self.names:
                raise fault


def replace_code(host: Host, name: str, view_for: Callable[[Host], ClusterView]) -> tuple[str, ...]:
    """Try the result of `reload_plugins` in a dry run, and then use it. Return its names.

    The old code ends before the new one is imported beside the other plugins, since both may use the same files.
    """

    def try_files() -> ReloadedPlugins:
        reloaded = reload_plugins(host, name)
        reloaded.dry_run(view_for(reloaded.host))
        return reloaded

    loader = host.registry.catalog.loader
    if isinstance(loader, ReloadingLoader) and (files := _list_files(host)):
        reloaded = _switch_code(host, loader, (name,) if name else files, try_files)
    else:
        reloaded = try_files()
    host.replace_plugins(reloaded.host, reloaded.names)
    return reloaded.names


def _switch_code(
    host: Host, loader: ReloadingLoader, names: Collection[str], try_files: Callable[[], ReloadedPlugins]
) -> ReloadedPlugins:
    reloaded, caller = _run_trial(loader, try_files), host.caller
    _release_code(host, loader, names)
    try:
        if reloaded is None:
            return try_files()
        for name in names:
            caller.call_with_timeout(partial(loader.load_tried, name), name, "import", caller.limits.decision)
    except api.SwarmlabError:
        _release_code(host, loader, names)  # The next call imports the old version again.
        raise
    return reloaded


def _run_trial(loader: ReloadingLoader, try_files: Callable[[], ReloadedPlugins]) -> ReloadedPlugins | None:
    """Try the files in a temporary process. Return None if they cannot run beside their old version."""
    loader.begin_trial()
    try:
        return try_files()
    except api.PluginError as error:
        if _IN_USE.search(str(error)):
            return None
        raise
    finally:
        loader.end_trial()


def _release_code(host: Host, loader: ReloadingLoader, names: Collection[str]) -> None:
    registry, limit = host.registry, host.caller.limits.decision
    specs = [(spec, False) for name, spec in registry.sources.plugins.items() if name in names]
    specs += [(spec, True) for one, spec in registry.started_strategies if one.name in names]
    work = partial(loader.release_code, specs, limit / api.SECOND)
    try:
        host.caller.call_with_timeout(work, "plugins", "reload", api.Duration(limit + _RELEASE_TIME))
    except api.PluginError as error:  # The process has ended, which has released the code, too.
        host.caller.add_fault(error)


def _list_files(host: Host) -> Collection[str]:
    """Return the names of the strategies and plugins that were loaded from files."""
    registry = host.registry
    return dict.fromkeys((*registry.sources.plugins, *(one.name for one, spec in registry.started_strategies if spec)))


def reload_plugins(host: Host, name: str = "") -> ReloadedPlugins:
    """Load the current file of the strategy or plugin `name`; without a name, all files.

    Nothing changes until `host.replace_plugins`. Strategies that were chosen at run time cannot be reloaded.

    Raises:
        UnknownPlugin: There is none of that name, or it was not loaded from a file.
        PluginError: It cannot be loaded, is not valid, or has another name now.
    """
    files = _list_files(host)
    if not files or (name and name not in files):
        raise api.UnknownPlugin(
            name or "plugin reload",
            "no strategy or plugin of that name was loaded from a file, and installed ones change only with a restart. "
            f"Loaded from files: {', '.join(sorted(files)) or 'none'}",
            get_close_matches(name, files, n=3, cutoff=0.6),
        )
    names = (name,) if name else tuple(files)
    return ReloadedPlugins(_with_current_files(host, names), names)


def _with_current_files(host: Host, names: Collection[str]) -> Host:
    """Return a host like this one, with the current files of the strategies and plugins that have these names."""
    registry, caller, sources = host.registry, host.caller, host.registry.sources

    def load(function: Callable[[str, Catalog], tuple[Any, str]], name: str, spec: str) -> Any:
        # With a timeout, because an import may hang.
        work = partial(function, spec, registry.catalog)
        return caller.call_with_timeout(work, name, "import", caller.limits.decision)[0]

    def renew(old: Strategy, spec: str, parameters: Mapping[str, Any]) -> Strategy:
        if old.name not in names or not is_file(spec):
            return old
        cls = load(load_strategy_class, old.name, spec)
        if cls.name != old.name:
            raise api.PluginError(old.name, "", f"{spec} now has the name {cls.name!r}; restart to rename it")
        return create_strategy(cls, parameters, spec)

    caller.call_with_timeout(partial(begin_loading, registry.catalog), min(names), "import", caller.limits.decision)
    plugins = dict(registry.hooks.plugins)
    plugins |= {name: load(load_plugin, name, spec) for name, spec in sources.plugins.items() if name in names}
    initial = renew(registry.initial, sources.strategy, sources.parameters)
    if (rebalancing := registry.configured_rebalance_strategy) is not None:
        rebalancing = renew(rebalancing, sources.rebalance_strategy, sources.rebalance_parameters)
        check_rebalance_strategy(rebalancing, initial if registry.strategy is registry.initial else registry.strategy)
    return Host(
        initial,
        plugins,
        parameters=registry.hooks.given,
        catalog=registry.catalog,
        origin=registry.origin,
        mover=rebalancing,
        watch=caller.deadlines,
        limits=caller.limits,
        sources=sources,
    )


def _ask_all(host: Host, view: ClusterView) -> None:
    groups = [view.group_of(service) for service in list(view.services)[:DRY_RUN_SERVICES]]
    groups = groups or [Group(id="rehearsal", service_name="rehearsal")]
    for group in groups:
        host.affinity(group, view)
        view.capacity(group)
        view.score_parts(group)
    if host.hooks.usages:
        host.usage(view.now)
    host.sample_measures(view)
    host.plan_groups(groups, view)
    for proposer in host.registry.proposers:
        host.rebalance(view, Trigger("manual"), proposer)
