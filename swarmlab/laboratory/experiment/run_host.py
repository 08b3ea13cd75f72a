"""Loads the strategies and plugins of a run."""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.control_plane.virtual.simulation import find_settings, load_simulation_host
from swarmlab.laboratory.experiment.execution.candidate_process import open_catalog
from swarmlab.laboratory.experiment.meters.shared_definitions import list_definitions
from swarmlab.laboratory.experiment.move_settings import can_move, refuse_unused_settings
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.frozen_code import read_code
from swarmlab.plugin_host.discovery.loading import (
    Catalog,
    begin_loading,
    is_file,
    load_installed,
    load_plugins,
    queue_specs,
    with_default_plugins,
    with_offers,
)
from swarmlab.plugin_host.discovery.registry import PluginSources
from swarmlab.plugin_host.hooks.hook_implementations import HookImplementations
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.notes.slow_hooks import SlowHooks
from swarmlab.plugin_host.processes.checkout import Checkout
from swarmlab.plugin_host.processes.plugin_process import PluginProcess


def list_specs(run: Run) -> list[str]:
    """Return the names and files of the strategies, the plugins and the queue that decide in a run."""
    return [*run.strategies, *run.named_strategies, *with_default_plugins(run.plugins), *queue_specs(run.queue)]


def read_host_code(run: Run, host: Host) -> dict[str, bytes]:
    """Return `read_code` for the host of a run. Only its plugin process has the paths that its code has added."""
    loader = host.registry.catalog.loader
    return loader.read_code(list_specs(run)) if isinstance(loader, PluginProcess) else read_code(list_specs(run))


@contextmanager
def open_host(
    run: Run, strategy: type[Strategy] | None = None, queue: object = None, own: Catalog | None = None
) -> Iterator[Host]:
    """Load the strategy, the plugins and the queue of a run, within its limits. The arguments are as for `simulate`."""
    with open_catalog(list_specs(run), run.limits, run.checkout, run.decision_seed) as catalog, ExitStack() as copies:
        if queue is not None:
            catalog = with_offers(catalog, Catalog(plugins=dict.fromkeys(queue_specs(run.queue), (queue, ""))))
        if own is not None:
            catalog = with_offers(catalog, own)
        host = load_simulation_host(
            strategy or run.strategy,
            run.plugins,
            run.parameters,
            queue=run.queue,
            rebalance=run.rebalance,
            regret=run.regret,
            catalog=catalog,
        )
        host.slow_hooks = SlowHooks(time.perf_counter)
        for plugins, checkout in (run.measures, None), (run.baseline_measures, run.baseline_checkout):
            if plugins:
                host.measuring_hosts.append(copies.enter_context(_open_copies(run, plugins, checkout, own)))
        if run.shared_hooks:
            _share_hooks(run, host)
        yield host


@contextmanager
def _open_copies(
    run: Run, plugins: Mapping[str, Mapping[str, str]], checkout: Checkout | None, own: Catalog | None
) -> Iterator[Host]:
    """Load {plugin: its options} again, to measure the run. They decide nothing, so any of them may be a queue."""
    with open_catalog([*plugins], run.limits, checkout, run.decision_seed) as catalog:
        if own is not None:
            catalog = with_offers(catalog, own)
        if any(map(is_file, plugins)):
            begin_loading(catalog)
        loaded, files, _ = load_plugins([*plugins], "", catalog)
        options = {key: value for each in plugins.values() for key, value in each.items()}
        yield Host(
            _load_built_in().strategy, loaded, parameters=options, strict=True, sources=PluginSources(plugins=files)
        )


def _load_built_in() -> Host:
    """Return a host with the default strategy and the default plugins."""
    return load_simulation_host("spread", catalog=load_installed(shipped=True))


def _share_hooks(run: Run, host: Host) -> None:
    """Join the `Run.shared_hooks` of the measuring copies in one host, so that each sees the results of the others."""
    shared = _load_built_in()
    hooks = shared.hooks
    plugins, options, by_hook = dict(hooks.plugins), dict(hooks.options), dict(hooks.by_hook)
    for copy in host.measuring_hosts:
        plugins |= copy.hooks.plugins
        options |= copy.hooks.options
    for hook, names in run.shared_hooks.items():
        functions = [one for copy in host.measuring_hosts for one in list_definitions(copy, hook)]
        by_hook[hook] += tuple(one for name in names for one in functions if one.plugin == name)
    shared.registry.loaded_hooks = shared.registry.hooks = HookImplementations(plugins, options, {}, by_hook)
    host.shared_hooks = {hook: shared for hook in run.shared_hooks if hook not in run.stateful_measures}
    host.hooks.add_shared(shared.hooks)


def check_move_settings(
    run: Run, strategy: type[Strategy] | None = None, queue: object = None, own: Catalog | None = None
) -> None:
    """Raise InvalidSpec if a setting of the rebalancer is wrong or has no effect. The arguments are as for `simulate`.

    `simulate` accepts settings without an effect, since the arms of a comparison share theirs. A scenario commits
    them, which shifts its later messages. So one that names its platform, to repeat such a run, may have them too.
    """
    if run.platform and is_scenario(run.workload):
        return
    if any(key.startswith(SETTING_PREFIX) for key in run.parameters):
        with open_host(run, strategy, queue, own) as host:
            if not can_move(host, settings := find_settings(run.parameters, host)):
                refuse_unused_settings(settings, host.strategy.name, [run.workload])
