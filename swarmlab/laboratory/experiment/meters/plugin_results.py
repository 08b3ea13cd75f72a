"""Adds the metrics of plugins, and the notes about them, to the result of a run."""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.laboratory.experiment.meters.code_hashes import hash_job_models
from swarmlab.laboratory.experiment.meters.measures import AVAILABILITY, POWER, Period, is_reserved
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.shared_definitions import SharedDefinitions
from swarmlab.laboratory.experiment.run_notes import list_plugin_notes
from swarmlab.laboratory.experiment.runs import ArmAims, RunReasons, RunResult
from swarmlab.plugin import NodePeriod
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.hooks.validation import read_aim
from swarmlab.plugin_host.host import Host


def _flush_decisions(host: Host) -> None:
    """Wait for the last lines of the built-in plugin `decisions`. Raises PluginError if one is not written."""
    # A user's plugin may have the same name.
    if flush := getattr(host.hooks.plugins.get("decisions"), "flush", None):
        try:
            flush()
        except OSError as error:
            raise api.PluginError("decisions", "", f"its last lines are not written: {error}") from error


class PluginMeter(Meter):
    """Calls `swarmlab_metrics`. `node_periods` is the list that an earlier meter fills."""

    period = Period.TOTALS

    def __init__(
        self, cluster: ObservedCluster, definitions: SharedDefinitions, node_periods: Sequence[NodePeriod] = ()
    ) -> None:
        self._cluster, self._definitions, self._node_periods = cluster, definitions, node_periods

    def mark_end(self) -> None:
        host = self._cluster.host
        takes_view = any("view" in hook.arguments for hook in host.hooks.metrics)
        self._view = self._cluster.current_view() if takes_view else None
        self._usage = host.usage_history.samples if host.usage_history else ()

    def finish(self, result: RunResult) -> RunResult:
        host, given = self._cluster.host, dict[str, float]()
        _flush_decisions(host)
        if host.usage_history:  # The view reads it lazily.
            host.usage_history.samples = self._usage
        taken, inferred = set(filter(is_reserved, result.metrics)), tuple[str, ...]()
        node_periods = tuple(self._node_periods)
        own_results = host.measure(result.jobs, result.periods, node_periods, self._view)
        results = self._definitions.share_metrics(own_results, result, node_periods, self._view)
        for plugin, own in sorted(results, key=lambda pair: pair[0] != POWER):
            if name := next(filter(taken.__contains__, own), None):
                raise api.PluginError(plugin, "swarmlab_metrics", f"gave {name}, which exists; wanted another name")
            given |= own
            if plugin != POWER:
                taken.update(own)
                inferred += tuple(own)
        for name in given.keys() & AVAILABILITY:
            result = result.without_metric(name)
            result = replace(result, series={key: values for key, values in result.series.items() if key != name})
        if result.reasons is not None:
            added = tuple(name for name in given if name not in result.metrics)
            result = replace(result, reasons=_with_effects(replace(result.reasons, plugin_metrics=added), host))
        result = replace(result, job_models=hash_job_models(result.run, host), aims=read_aims(host), inferred=inferred)
        if host.slow_hooks:
            result = replace(result, slow_hooks=host.slow_hooks.describe(result.metrics["run_seconds"]))
        return result.with_metrics(given).with_notes(before=list_plugin_notes(host))


def _with_effects(reasons: RunReasons, host: Host) -> RunReasons:
    """Return the reasons with the hooks that have had an effect, and the plugins that have had none."""
    notes = host.plugin_notes
    idle = notes.find_idle(host.hooks, host.strategy)
    return replace(
        reasons,
        effective_hooks=tuple(notes.list_effective()),
        idle_plugins=idle,
        unknown_names={plugin: notes.names.describe_unknown(plugin) for plugin in idle},
        strategy=host.strategy.name,
        mover_parameters=tuple(host.registry.sources.rebalance_parameters),
        movers={name: dict(notes.move_refusals[name]) for name in host.registry.proposer_names},
        accepted_movers=tuple(sorted(notes.accepted_movers)),
    )


def read_aims(host: Host) -> ArmAims:
    """Return the aims that the strategies, plugins and queue of an arm declare."""
    strategies = filter(None, (host.registry.rebalance_strategy, host.strategy))
    return ArmAims(
        plugins={name: aim for name, plugin in host.hooks.plugins.items() if (aim := read_aim(plugin))},
        strategies={one.name: one.aim for one in strategies if one.aim not in ("", "none")},
        measuring=tuple(one.plugin for one in host.hooks.measures),
    )


def with_decision(error: LimitExceeded, decision: str) -> LimitExceeded:
    """Return the error with the description of the decision that reached the limit."""
    return LimitExceeded(error.plugin, error.hook, f"{error.message}; {decision}", error.status)
