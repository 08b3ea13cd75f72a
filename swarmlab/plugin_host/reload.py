"""Reload plugin files while their host keeps running."""

from collections.abc import Callable, Collection, Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Protocol, runtime_checkable

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.circuit_breaker import PluginTimeout
from swarmlab.plugin_host.discovery.file_import import read_source, read_sources
from swarmlab.plugin_host.discovery.loading import (
    Catalog,
    begin_loading,
    is_file,
    load_plugin,
    load_strategy_class,
    split_spec,
)
from swarmlab.plugin_host.discovery.registry import check_rebalance_strategy, create_strategy
from swarmlab.plugin_host.hook_calls import FailedImport
from swarmlab.plugin_host.host import Host

#: Maximum number of services in a dry run.
DRY_RUN_SERVICES = 20
#: Time limit for freeing replaced code, in addition to the limit for its exit handlers.
_RELEASE_TIME = 3 * api.SECOND
#: {name of a strategy or plugin: the call that loads its code}
CodeLoads = Mapping[str, Callable[[], object]]


@runtime_checkable
class ReloadingLoader(Protocol):
    """A plugin loader that keeps code loaded until it is explicitly released, as a plugin process does."""

    def release_code(self, specs: Sequence[tuple[str, bool]], seconds: float) -> CodeLoads:
        """Unload the running version of each (spec, is_strategy), and return {name: function that loads it again}.

        `seconds` is the time limit for the exit handlers of that code.
        """

    def restore_plugin(self, plugin: Any) -> None:
        """Load the code of `plugin`, a proxy that this loader returned earlier, unless it is still loaded."""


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
        _call_all_hooks(self.host, view)
        for fault in self.host.caller.pop_faults():
            if fault.plugin in self.names:
                raise fault


def replace_code(
    host: Host, name: str, view_for: Callable[[Host], ClusterView], *, is_leader: bool = True
) -> tuple[str, ...]:
    """Reload the file of `name`, or all files, test them in a dry run, and use them. Return the reloaded names.

    The old code is unloaded before the new code is imported into the same process, since both may use the same files.
    """

    def try_files() -> ReloadedPlugins:
        reloaded = reload_plugins(host, name)
        reloaded.dry_run(view_for(reloaded.host))
        return reloaded

    loader = host.registry.catalog.loader
    if isinstance(loader, ReloadingLoader):
        reloaded = _switch_code(host, loader, _select_files(host, name), try_files, is_leader)
    else:
        reloaded = try_files()
    host.replace_plugins(reloaded.host, reloaded.names)
    return reloaded.names


def _switch_code(
    host: Host,
    loader: ReloadingLoader,
    names: Collection[str],
    try_files: Callable[[], ReloadedPlugins],
    is_leader: bool,
) -> ReloadedPlugins:
    specs = [(spec, False) for name, spec in host.registry.sources.plugins.items() if name in names]
    specs += [(spec, True) for one, spec in host.registry.started_strategies if spec and one.name in names]
    for spec, _ in specs:
        _check_syntax(spec)
    old_loads = _release_code(host, loader, specs)
    try:
        reloaded = try_files()
        _restore_other_rules(host, loader, names)
    except api.PluginError as error:
        _release_code(host, loader, specs)
        outcome = _describe_rollback(host, names, error, _load_old_code(host, loader, old_loads), is_leader)
        error.message += f"; {outcome}"  # Changed in place, since the error's class decides the exit code.
        error.args = (f"{error}; {outcome}",)
        raise
    return reloaded


def _restore_other_rules(host: Host, loader: ReloadingLoader, names: Collection[str]) -> None:
    """Load the other plugins with hard rules again, in case the reload of `names` restarted the plugin process.

    Raises PluginError if one of them no longer loads.
    """
    for name in host.registry.sources.plugins:
        if name not in (*names, *host.unloaded_rules, *host.registry.disabled) and host.has_hard_rules(name):
            load = partial(loader.restore_plugin, host.hooks.plugins[name])
            host.caller.call_with_timeout(load, name, "import", host.caller.limits.decision)


def _load_old_code(host: Host, loader: ReloadingLoader, released: CodeLoads) -> dict[str, api.PluginError]:
    """After a failed reload, load the previous code again, and return {name: error} for code that fails to load.

    Also sets `host.unloaded_code` and `host.unloaded_rules`. The next hook call would load the code too, but a hook has
    a shorter timeout than an import. If the failed reload killed the plugin process, all other plugin files are
    imported again as well.
    """
    in_use = {name: host.hooks.plugins[name] for name in host.registry.sources.plugins}
    loads = {name: code.load for name, code in host.unloaded_code.items()} | dict(released)
    loads.update({name: partial(loader.restore_plugin, plugin) for name, plugin in in_use.items()})
    errors = _try_loads(host, loads)
    host.unloaded_code = {name: FailedImport(loads[name], error) for name, error in errors.items()}
    host.unloaded_rules = {name: str(error) for name, error in errors.items() if host.has_hard_rules(name)}
    return errors


def restore_unloaded(host: Host, *, after_timeouts: bool = False) -> list[str]:
    """Retry the import of old code that a failed reload has left unloaded. Return the names that load again.

    `after_timeouts`: also try imports that have hung or crashed, which stalls the manager and resets all plugins.
    """
    loads = {
        name: load
        for name, (load, error) in host.unloaded_code.items()
        if name not in host.registry.disabled and (after_timeouts or not isinstance(error, PluginTimeout))
    }
    errors = _try_loads(host, loads)
    restored = [name for name in loads if name not in errors]
    host.unloaded_code = {
        name: FailedImport(load, errors.get(name, error))
        for name, (load, error) in host.unloaded_code.items()
        if name not in restored
    }
    host.unloaded_rules = {
        name: str(host.unloaded_code[name].error) for name in host.unloaded_rules if name not in restored
    }
    return restored


def _try_loads(host: Host, loads: CodeLoads) -> dict[str, api.PluginError]:
    """Run each load function with the import timeout, and return {name: error} of those that fail."""
    errors = {}
    for name, load in loads.items():
        try:
            host.caller.call_with_timeout(load, name, "import", host.caller.limits.decision)
        except api.PluginError as error:
            errors[name] = error
    return errors


def _describe_rollback(
    host: Host, names: Collection[str], first: api.PluginError, errors: Mapping[str, api.PluginError], is_leader: bool
) -> str:
    """Return the part of the error message that describes the cluster's state after a failed reload of `names`.

    `first` is the error of the reload. `errors` is {name: error} of the old code that no longer loads either.
    """
    if not errors:
        return f"the old code of {', '.join(names)} is kept, but its state was reset"
    cause = "".join(f": {error}" for error in errors.values() if error.message != first.message)
    effect = "The cluster now places tasks without that code"
    if not is_leader:
        effect = "That has no effect on the cluster until this manager leads"
    elif host.unloaded_rules:
        effect = (
            f"Without the rules of {', '.join(host.unloaded_rules)}, all new tasks stay pending, which also stops "
            "failover. Running tasks go on"
        )
    return (
        f"the old code no longer loads either{cause}. {effect}: fix the cause, and run `swarmlab plugin reload` again"
    )


def _check_syntax(spec: str) -> None:
    """Raise PluginError if the file is missing, or if it or a neighbour that it imports does not compile."""
    path = split_spec(spec)[0]
    try:
        read_source(Path(path))  # `read_sources` skips what it cannot read.
        for file, source in read_sources(path).items():
            compile(source, file, "exec", dont_inherit=True)
    except (OSError, SyntaxError, ValueError) as error:
        why = f"raised on import: {type(error).__name__}: {error}; nothing was reloaded"
        raise api.PluginError(path, "", why) from None


def _release_code(host: Host, loader: ReloadingLoader, specs: Sequence[tuple[str, bool]]) -> CodeLoads:
    limit = host.caller.limits.decision
    work = partial(loader.release_code, specs, limit / api.SECOND)
    try:
        return host.caller.call_with_timeout(work, "plugins", "reload", api.Duration(limit + _RELEASE_TIME))
    except api.PluginError as error:  # The plugin process has ended, which has released the code, too.
        host.caller.add_fault(error)
        return {}


def reload_plugins(host: Host, name: str = "") -> ReloadedPlugins:
    """Load the current file of the strategy or plugin `name`; without a name, all files.

    Nothing changes until `host.replace_plugins`. Strategies that were chosen at run time cannot be reloaded.

    Raises:
        UnknownPlugin: There is none of that name, or it was not loaded from a file.
        PluginError: It cannot be loaded, is not valid, or has another name now.
    """
    names = _select_files(host, name)
    return ReloadedPlugins(_with_current_files(host, names), names)


def _select_files(host: Host, name: str) -> tuple[str, ...]:
    """Return `(name,)`, or if `name` is empty, the names of all strategies and plugins that came from files."""
    registry = host.registry
    files = dict.fromkeys((*registry.sources.plugins, *(one.name for one, spec in registry.started_strategies if spec)))
    if not files or (name and name not in files):
        raise api.UnknownPlugin(
            name or "plugin reload",
            "no strategy or plugin of that name was loaded from a file, and installed ones change only with a restart. "
            f"Loaded from files: {', '.join(sorted(files)) or 'none'}",
            get_close_matches(name, files, n=3, cutoff=0.6),
        )
    return (name,) if name else tuple(files)


def _with_current_files(host: Host, names: Collection[str]) -> Host:
    """Return a new host like `host`, in which the strategies and plugins `names` are loaded again from disk."""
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
    reloaded = Host(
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
    reloaded.registry.disable(registry.disabled.difference(names))
    return reloaded


def _score_replicas(host: Host, group: Group, view: ClusterView) -> None:
    """Call the hooks of a scale-down for the running replicas of the group's service, if it has any."""
    if not (group.service and view.services[group.service].mode == "replicated"):
        return
    running = (task for task in view.tasks_of(group.service) if task.active and task.state == api.TaskState.RUNNING)
    nodes = {task.id: at for task in running if (at := view.nodes.index(task.node_id)) is not None}
    if nodes:
        host.scale_down(group, [*nodes], np.array([*nodes.values()], np.int64), view)


def _call_all_hooks(host: Host, view: ClusterView) -> None:
    groups = [view.group_of(service) for service in list(view.services)[:DRY_RUN_SERVICES]]
    groups = groups or [Group(id="rehearsal", service_name="rehearsal")]
    for group in groups:
        host.affinity(group, view)
        view.capacity(group)
        view.score_parts(group)
        _score_replicas(host, group, view)
    if host.hooks.usages:
        host.usage(view.now)
    host.sample_measures(view)
    host.plan_groups(groups, view)
    for proposer in host.registry.proposers:
        host.rebalance(view, Trigger("manual"), proposer)
