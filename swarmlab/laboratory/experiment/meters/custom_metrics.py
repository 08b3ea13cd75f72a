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
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.measures import AVAILABILITY, Period, is_reserved, metric_info
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.shared_definitions import SharedDefinitions, describe_failed_copy
from swarmlab.laboratory.experiment.meters.task_meter import TaskMeter
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.traces.notes import Note, NoteCode, to_notes
from swarmlab.plugin.names import to_short_name
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.discovery.frozen_code import read_code
from swarmlab.plugin_host.discovery.loading import is_file
from swarmlab.plugin_host.hook_calls import HookCalls
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, is_shipped
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class _HookSamples:
    """The samples of one implementation of `swarmlab_measure`. Its errors affect no other one."""

    def __init__(self, host: HookCalls, hook: HookFunction, *, is_copy: bool) -> None:
        self.host, self.hook, self._is_copy = host, hook, is_copy
        #: {second of a sample: its values}
        self.values: dict[float, Mapping[str, float]] = {}
        #: The last values, if they hold until the cluster changes or other code of a plugin runs.
        self.lasting: Mapping[str, float] | None = None
        spec = host.registry.sources.plugins.get(hook.plugin, "")
        #: The files of its code; empty if it is installed, or an object of the caller.
        self._files = set(read_code([spec])) if is_file(spec) else set()
        #: Why a copy has no values.
        self.error = ""
        #: The error of the last sample, if it was caused by `MetricUnavailable`.
        self._unavailable: api.PluginError | None = None
        #: {service that it did not find: the first error}
        self._missing: dict[str, api.PluginError] = {}
        #: Those two at `mark_end`, and a failure since then. It counts only if the averages go on.
        self._ended: tuple[api.PluginError | None, dict[str, api.PluginError]] | None = None
        self._later_error: api.PluginError | None = None

    def sample(self, view: SchedulerView, at: float) -> None:
        """Call the hook. One that fails on a cluster without tasks, as a share of them does, has no value then."""
        self.values[at], self._unavailable = {}, None
        if self.error or self._later_error:
            return
        view.rng.seed(0)  # A plugin and its copy draw the same numbers.
        view.missing_services.clear()
        proofs = view.lasting_measures
        try:
            self.values[at] = self.host.sample_measures(view, [self.hook])
            self.lasting = self.values[at] if view.lasting_measures > proofs else None
        except LimitExceeded:
            raise
        except api.PluginError as error:
            if isinstance(error.__cause__, api.MetricUnavailable):
                self._unavailable = error
            elif not view.nodes.tasks[view.nodes.ready].any():
                return
            elif isinstance(error.__cause__, api.NotFound) and view.missing_services:
                self._missing.setdefault(view.missing_services[-1], error)
            elif self._ended:
                self._later_error = error
            else:
                self._fail(error)

    def mark_end(self) -> None:
        """Let the errors of all samples so far count."""
        if self._later_error and not self.error:
            self._fail(self._later_error)
        self._ended = self._unavailable, self._missing.copy()

    def may_share_state(self, other: _HookSamples) -> bool:
        """Return whether one of the two hooks may change a variable that the other reads."""
        if is_shipped(self.hook.function) or is_shipped(other.hook.function):
            return False
        return not (self._files and other._files and self._files.isdisjoint(other._files))

    def finish(self, services: set[str]) -> None:
        """Raise PluginError if the metric is still unavailable, or has needed a service that is none of these."""
        assert self._ended, "each run marks its end"
        unavailable, missing = self._ended
        if unavailable is not None:
            raise unavailable
        for service, error in missing.items():
            if service not in services:
                self._fail(error)

    def _fail(self, error: api.PluginError) -> None:
        if not self._is_copy:
            raise error
        # The copy may lack the state of other hooks. A mean of some samples would be false.
        self.error = str(error)
        self.values = {at: {} for at in self.values}


class CustomMetrics(Meter):
    """The samples of one run."""

    period = Period.TOTALS  # They are averages, but must know the names of all other metrics.
    ignores_routine = True

    def __init__(self, cluster: ObservedCluster, tasks: TaskMeter, definitions: SharedDefinitions) -> None:
        self._tasks, self._definitions = tasks, definitions
        self._cluster, self._own, self._copies = cluster, cluster.host, cluster.host.measuring_hosts
        self._hooks: list[_HookSamples] = []
        for host in (self._own, *self._copies):
            self._hooks += [_HookSamples(host, hook, is_copy=host is not self._own) for hook in host.hooks.measures]
        #: The ids and names of all services so far.
        self._services = set[str]()
        #: `_read_inputs` after the last sample.
        self._inputs: object = None

    def on_commit(self, event: Committed) -> None:
        """Store the names of services. A metric has no value while its service does not exist."""
        if not self._hooks:
            return
        for change in event.changes:
            if type(service := change.object) is api.Service:
                name, labels = service.spec.annotations.name, service.spec.annotations.labels
                self._services.update((service.id, name, to_short_name(name, labels)))

    def sample(self, _: object) -> dict[str, float]:
        """Take a sample. Pure functions are not called again while nothing changes that they may read."""
        if not (self._hooks and self._tasks.has_placed):
            return {}
        view, at = self._cluster.current_view(), self._cluster.elapsed / 1e9
        if self._inputs != self._read_inputs(view):
            for hook in self._hooks:
                hook.lasting = None
        for hook in self._hooks:
            if hook.lasting is not None:
                hook.values[at] = hook.lasting
                continue
            hook.sample(view if hook.host is self._own else self._definitions.show(view), at)
            if hook.lasting is None:
                for other in filter(hook.may_share_state, self._hooks):
                    other.lasting = None
        self._inputs = self._read_inputs(view)
        return {}  # A metric may lack in some samples.

    def mark_end(self) -> None:
        for hook in self._hooks:
            hook.mark_end()

    def _read_inputs(self, view: SchedulerView) -> object:
        calls = [host.caller.calls for host in (self._own, *self._copies)]
        return view.snapshot, view.nodes.suspect.tobytes(), calls, self._definitions.calls

    def finish(self, result: RunResult) -> RunResult:
        """Return the result with the series of each metric, and with its mean over the samples that have it.

        Raises:
            PluginError: One has the name of another metric, was still unavailable at the end, or has needed a service
                that never existed.
        """
        if result.done == 1:
            for hook in self._hooks:
                hook.finish(self._services)
        stateful = result.run.stateful_measures
        own = dict.fromkeys(self._own.measure_names.plugins, self._own)
        copied = {name: host for host in self._copies for name in host.measure_names.plugins}
        hosts: dict[str, HookCalls] = {name: host for name, host in copied.items() if name not in stateful}
        hosts |= {name: host for name, host in own.items() if name in stateful or not self._copies}
        for name, host in hosts.items():
            result = self._with_metric(result, name, host)
        for name in (copied.keys() - hosts.keys()) & set(AVAILABILITY):
            result = result.without_metric(name)  # The built-in one is no substitute for the value that this arm lacks.
        result = self._with_notes(result)
        own_series = {name: self._read_series(name, self._own) for name in own}
        copied_series = {name: self._read_series(name, host) for name, host in copied.items()}
        self._definitions.add_own_metrics(own_series, copied_series)
        if result.reasons is not None and self._copies:
            unobserved = []
            for name, host in {**own, **copied}.items():
                plugin = host.measure_names.plugins[name]
                if self._differs(name, copied.get(name)):
                    self._definitions.add_difference(name, plugin, is_defined=name in own)
                if name in copied and plugin in host.failed_observers:
                    unobserved.append(name)
            result = replace(result, reasons=replace(result.reasons, unobserved_measures=tuple(unobserved)))
        named = {**hosts, **copied}
        return replace(
            result,
            directions={name: host.measure_names.directions[name] for name, host in named.items()},
            measured_by={name: host.measure_names.plugins[name] for name, host in named.items()},
        )

    def _read_series(self, name: str, host: HookCalls) -> dict[float, float]:
        """Return {second: value} for the samples that have a metric."""
        series = dict[float, float]()
        for hook in self._hooks:
            if hook.host is host:
                series |= {at: values[name] for at, values in hook.values.items() if name in values}
        return series

    def _with_metric(self, result: RunResult, name: str, host: HookCalls) -> RunResult:
        if name in result.metrics and (is_reserved(name) or not metric_info(name).better):
            plugin = host.measure_names.plugins[name]
            raise api.PluginError(plugin, "swarmlab_measure", f"gave {name}, which exists; wanted another name")
        result = result.without_metric(name)
        sampled, warmup = self._hooks[0].values.keys() & result.at, result.run.warmup / 1e9
        known = sorted((at, value) for at, value in self._read_series(name, host).items() if at in sampled)
        later = [value for at, value in known if at >= warmup]
        if later:
            times, values = np.array(known).T
            latest = np.maximum(np.searchsorted(times, result.at, "right") - 1, 0)
            series = {**result.series, name: tuple(values[latest].tolist())}
            result = replace(result, metrics={**result.metrics, name: fmean(later)}, series=series)
        count = sum(at >= warmup for at in sampled)
        if len(later) < count:
            text = f"The custom metric {name} has a value in only {len(later)} of {count} samples"
            result = result.with_notes(after=[Note(NoteCode.METRIC, text)])
        return result

    def _with_notes(self, result: RunResult) -> RunResult:
        """Return the result with notes about plugins that have measured nothing, and about copies that have failed."""
        measuring = set(self._own.measure_names.plugins.values())
        text = "has measured nothing; the workload may lack the labels that it reads"
        silent = [
            Note(NoteCode.IDLE_HOOK, f"{hook.plugin} {text}", hook.plugin, "swarmlab_measure")
            for hook in self._own.hooks.measures
            if hook.plugin not in measuring and result.done == 1
        ]
        errors = [hook.error for hook in self._hooks if hook.error]
        for host in self._copies:
            errors += host.failed_observers.values()
        return result.with_notes(before=silent, after=to_notes(NoteCode.METRIC, map(describe_failed_copy, errors)))

    def _differs(self, name: str, copy: HookCalls | None) -> bool:
        """Return whether the run's own plugins give another direction or value than the copy, beyond rounding."""
        if copy is None or self._own.measure_names.directions.get(name) != copy.measure_names.directions[name]:
            return True
        own, copied = self._read_series(name, self._own), self._read_series(name, copy)
        return own.keys() != copied.keys() or not all(math.isclose(own[at], copied[at], abs_tol=1e-12) for at in own)
