"""Samples the custom metrics of a run, which are the results of `swarmlab_measure`.

In an A/B test, a separate copy of each plugin measures all arms. It observes their decisions, but makes none. The arm's
own plugins are sampled too, as in a single run. If the two differ, the metric was changed or needs that plugin's state.
"""

import math
from collections.abc import Mapping
from statistics import fmean

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import ObservedCluster
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.plugin.hosting.circuit_breaker import LimitExceeded
from swarmlab.plugin.hosting.hook_calls import HookCalls
from swarmlab.scheduling.scheduler.view import SchedulerView


class CustomMetrics:
    """The samples of one run."""

    def __init__(self, cluster: ObservedCluster) -> None:
        self._cluster, self._own, self._copies = cluster, cluster.host, cluster.host.measuring_hosts
        hosts = (host for host in (self._own, *self._copies) if host.hooks.measures)
        #: {host: {second of a sample: its values}}
        self._samples: dict[HookCalls, dict[float, Mapping[str, float]]] = {host: {} for host in hosts}
        self._errors: dict[HookCalls, str] = {}
        #: The error of the last sample, if it was caused by `MetricUnavailable`.
        self._unresolved: api.PluginError | None = None
        #: `_read_inputs` and the second of the last sample, if its values depend on nothing else.
        self._lasting: tuple[object, float] | None = None

    def sample(self, at: float) -> None:
        """Take a sample. Pure functions are not called again while nothing changes that they may read."""
        if not self._samples:
            return
        view = self._cluster.current_view()
        if self._lasting is not None and self._lasting[0] == self._read_inputs(view):
            for samples in self._samples.values():
                samples[at] = samples[self._lasting[1]]
            return
        self._call_hooks(view, at)
        functions = sum(len(host.hooks.measures) for host in self._samples)
        is_lasting = view.lasting_measures == functions and not self._errors
        self._lasting = (self._read_inputs(view), at) if is_lasting else None

    def _read_inputs(self, view: SchedulerView) -> object:
        return view.snapshot, view.nodes.suspect.tobytes(), [host.caller.calls for host in (self._own, *self._copies)]

    def _call_hooks(self, view: SchedulerView, at: float) -> None:
        """Call the hooks. One that fails on a cluster without tasks, as a share of them does, has no value then."""
        self._unresolved = None
        for host, samples in self._samples.items():
            if host in self._errors:
                continue
            view.rng.seed(0)  # A plugin and its copy draw the same numbers.
            try:
                samples[at] = host.sample_measures(view)
            except api.PluginError as error:
                if isinstance(error.__cause__, api.MetricUnavailable):
                    self._unresolved, samples[at] = error, {}
                    continue
                if isinstance(error.__cause__, api.NotFound) and any(samples.values()):  # Its service has ended.
                    samples[at] = {}
                    continue
                has_tasks = view.nodes.tasks[view.nodes.ready].any()
                if isinstance(error, LimitExceeded) or (has_tasks and host is self._own):
                    raise
                if has_tasks:  # The copy may lack the state of other hooks. A mean of some samples would be false.
                    self._errors[host] = str(error)
                    samples.clear()
                samples[at] = {}

    def add_to(self, result: RunResult) -> RunResult:
        """Return the result with the series of each metric, and with its mean over the samples that have it.

        Raises:
            PluginError: One has the name of another metric, or was still unavailable at the end.
        """
        if self._unresolved is not None and result.done == 1:
            raise self._unresolved
        run, metrics, series, notes = result.run, dict(result.metrics), dict(result.series), list(result.notes)
        own = dict.fromkeys(self._own.measure_names.plugins, self._own)
        copied = {name: host for host in self._copies for name in host.measure_names.plugins}
        hosts: dict[str, HookCalls] = {name: host for name, host in copied.items() if name not in run.stateful_measures}
        hosts |= {name: host for name, host in own.items() if name in run.stateful_measures or not self._copies}
        sampled = set(result.at)
        for name, host in hosts.items():
            if name in metrics:
                plugin = host.measure_names.plugins[name]
                raise api.PluginError(plugin, "swarmlab_measure", f"gave {name}, which exists; wanted another name")
            samples = {at: values for at, values in self._samples[host].items() if at in sampled}
            known = [(at, values[name]) for at, values in samples.items() if name in values]
            if later := [value for at, value in known if at >= run.warmup / 1e9]:
                at, values = np.array(known).T
                metrics[name] = fmean(later)
                series[name] = tuple(values[np.maximum(np.searchsorted(at, result.at, "right") - 1, 0)].tolist())
            if len(later) < (count := sum(at >= run.warmup / 1e9 for at in samples)):
                notes.append(f"The custom metric {name} has a value in only {len(later)} of {count} samples")
        measuring = {*self._own.measure_names.plugins.values()}
        silent = [
            f"{hook.plugin} has measured nothing; the workload may lack the labels that it reads"
            for hook in self._own.hooks.measures
            if hook.plugin not in measuring and result.done == 1
        ]
        notes[:0] = silent
        if result.reasons is not None:
            result = replace(
                result, reasons=replace(result.reasons, plugin_notes=(*silent, *result.reasons.plugin_notes))
            )
        errors = *self._errors.values(), *(note for host in self._copies for note in host.notes)
        notes += [f"The copy of a plugin that measures all arms has failed: {error}" for error in errors]
        named = {**hosts, **copied}
        if result.reasons is not None and self._copies:
            unequal = {
                name: host.measure_names.plugins[name]
                for name, host in {**own, **copied}.items()
                if self._differs(name, copied.get(name))
            }
            unobserved = tuple(name for name, host in copied.items() if host.notes)
            reasons = replace(result.reasons, unequal_measures=unequal, unobserved_measures=unobserved)
            result = replace(result, reasons=reasons)
        return replace(
            result,
            metrics=metrics,
            series=series,
            notes=tuple(notes),
            directions={name: host.measure_names.directions[name] for name, host in named.items()},
            measured_by={name: host.measure_names.plugins[name] for name, host in named.items()},
        )

    def _differs(self, name: str, copy: HookCalls | None) -> bool:
        """Return whether the run's own plugins give another direction or value than the copy, beyond rounding."""
        if copy is None or self._own.measure_names.directions.get(name) != copy.measure_names.directions[name]:
            return True
        if copy in self._errors:
            return True
        pairs = zip(self._samples[self._own].values(), self._samples[copy].values(), strict=False)
        return not all(math.isclose(*(each.get(name, math.inf) for each in pair), abs_tol=1e-12) for pair in pairs)
