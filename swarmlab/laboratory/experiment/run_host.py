"""Loads the strategies and plugins of a run."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from msgspec.structs import replace

from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.control_plane.virtual.simulation import find_settings, load_simulation_host
from swarmlab.laboratory.experiment.execution.candidate_process import open_catalog
from swarmlab.laboratory.experiment.move_settings import can_move, refuse_unused_settings
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.plugin import Host, Strategy, with_default_plugins
from swarmlab.plugin.hosting.discovery.frozen_code import read_code
from swarmlab.plugin.hosting.discovery.loading import Catalog, queue_specs, with_offers
from swarmlab.plugin.hosting.notes.slow_hooks import SlowHooks
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess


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
                options = {key: value for each in plugins.values() for key, value in each.items()}
                other = Run(workload="", strategy="spread", plugins=(*plugins,), parameters=options, limits=run.limits)
                other = replace(other, checkout=checkout, seed=run.seed, luck=run.luck)
                host.measuring_hosts.append(copies.enter_context(open_host(other, own=own)))
        yield host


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
