"""Adds the metrics of plugins, and the notes about them, to the result of a run."""

import hashlib
from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab.control_plane.virtual.simulation import (
    ObservedCluster,
)
from swarmlab.laboratory.experiment.job_metrics import (
    with_plugin_metrics,
)
from swarmlab.laboratory.experiment.run_metrics import RunMetrics
from swarmlab.laboratory.experiment.run_notes import (
    list_plugin_notes,
)
from swarmlab.laboratory.experiment.runs import Run, RunResult
from swarmlab.plugin import ClusterView, Host, NodePeriod
from swarmlab.plugin.hosting.circuit_breaker import LimitExceeded
from swarmlab.plugin.hosting.file_import import read_sources
from swarmlab.plugin.hosting.loading import (
    is_file,
    split_spec,
    to_plugin_name,
)


def read_final_view(cluster: ObservedCluster) -> ClusterView | None:
    """Return the present view if an implementation of `swarmlab_metrics` takes it."""
    return cluster.current_view() if any("view" in hook.arguments for hook in cluster.host.hooks.metrics) else None


def with_plugin_results(
    result: RunResult,
    host: Host,
    metrics: RunMetrics,
    view: ClusterView | None,
    node_periods: Sequence[NodePeriod] = (),
) -> RunResult:
    """Return the result with what `swarmlab_metrics` and `swarmlab_measure` add, and the notes about plugins."""
    measured = with_plugin_metrics(result.metrics, host, view, result.jobs, result.periods, node_periods)
    if result.reasons is not None:
        added = tuple(name for name in measured if name not in result.metrics)
        hooks = tuple(host.plugin_notes.list_effective())
        result = replace(result, reasons=replace(result.reasons, plugin_metrics=added, effective_hooks=hooks))
    result = replace(result, metrics=measured, job_models=_hash_job_models(result.run, host))
    if host.slow_hooks:
        result = replace(result, slow_hooks=host.slow_hooks.describe(measured["run_seconds"]))
    return metrics.with_measures(result.with_notes(before=list_plugin_notes(host)))


def with_decision(error: LimitExceeded, decision: str) -> LimitExceeded:
    """Return the error with the description of the decision that reached the limit."""
    return LimitExceeded(error.plugin, error.hook, f"{error.message}; {decision}", error.status)


def _hash_job_models(run: Run, host: Host) -> dict[str, str]:
    """Return `RunResult.job_models`."""
    files = {to_plugin_name(spec): split_spec(spec)[0] for spec in filter(is_file, run.plugins)}
    hashes = {}
    for name in (
        *host.hooks.simulation_plugins,
        *(hook.plugin for hook in host.hooks.measures if not host.measuring_hosts),
    ):
        options = sorted(option for option in host.hooks.options.items() if option[0].startswith(f"{name}."))
        code = b"".join(read_sources(files[name]).values()) if name in files else b""
        hashes[name] = hashlib.sha256(repr(options).encode() + code).hexdigest()
    return hashes
