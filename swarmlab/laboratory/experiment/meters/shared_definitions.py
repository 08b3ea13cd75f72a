"""Measures a run with the costs, terms, usage and metrics that all arms of an A/B test share.

**The problem.** A plugin under test may also define a number, such as a price. With its own definition, it would win by
a lower price, without any better decision.

**The idea.** One arm's plugins are loaded again in each run, as copies that decide nothing. The meters read the cluster
through these copies. The arm's own plugins are called too, so that the report can name a definition that differs.
"""

import math
import random
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.experiment.meters.code_hashes import hash_costs
from swarmlab.laboratory.experiment.meters.measures import BROKEN_AFFINITY, GOAL_COST, POWER, VIOLATIONS
from swarmlab.laboratory.experiment.runs import AFFINITY, COST, METRICS, USAGE, Run, RunDefinitions, RunResult
from swarmlab.laboratory.traces.notes import NoteCode, to_notes
from swarmlab.plugin import NodePeriod
from swarmlab.plugin.terms import format_term
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.hook_calls import HookCalls
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, is_shipped
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.rules.affinity import hard_refusals
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: (plugin, its results of `swarmlab_metrics`)
type PluginMetrics = Sequence[tuple[str, Mapping[str, float]]]


def list_definitions(host: HookCalls, hook: str) -> list[HookFunction]:
    """Return the implementations of a hook, without the built-in one that reads affinity labels in every run."""
    return [one for one in host.hooks.by_hook[hook] if hook != AFFINITY or not is_shipped(one.function)]


class SharedDefinitions:
    """The definitions by which one run is measured. Those that its arms do not share are the run's own."""

    def __init__(self, run: Run, host: Host) -> None:
        self._run, self._own = run, host
        shared = next(iter(host.shared_hooks.values()), None)
        assert shared is None or isinstance(shared, Host), "`open_host` has created it"
        self._shared = shared
        #: The host whose terms and usage the meters see; None if they see the arm's own view.
        self._view_host = shared if host.shared_hooks.keys() & {AFFINITY, USAGE} else None
        self._columns = SchedulerColumns()
        #: The last argument of `show`, and its result.
        self._shown: tuple[SchedulerView, SchedulerView] | None = None
        #: {metric that the own plugins give otherwise than the copies: its plugin}
        self._unequal: dict[str, str] = {}
        #: The metrics that the own plugins define.
        self._defined = set[str]()
        self._own_metrics = set[str]()
        #: The metrics whose copies have failed, and the errors of all copies.
        self._failed = set[str]()
        self._errors: list[str] = []
        self._relaxed_rule = ""
        self._stricter_rule = ""

    def _is_shared(self, hook: str, metric: str) -> bool:
        is_stateful = metric in self._run.stateful_measures or metric in self._failed
        return hook in self._own.shared_hooks and not is_stateful

    @contextmanager
    def _record_failure(self, metrics: Iterable[str]) -> Iterator[None]:
        """End the block if a copy raises an exception. It may read the state of a hook that only the original runs."""
        try:
            yield
        except LimitExceeded:
            raise
        except api.PluginError as error:
            self._failed.update(metrics)
            self._errors.append(str(error))

    @property
    def has_costs(self) -> bool:
        """Whether `compute_cost` may have a result."""
        return bool(self._own.hooks.costs) or self._is_shared(COST, GOAL_COST)

    @property
    def calls(self) -> int:
        """The number of calls of the shared hooks. Each may have changed the state of a copy."""
        return self._shared.caller.calls if self._shared else 0

    def show(self, view: SchedulerView) -> SchedulerView:
        """Return the arm's view with the shared terms and usage. It is valid until another view is shown."""
        host = self._view_host
        if host is None:
            return view
        host.usage_history = self._own.usage_history
        host.follow_usage(self._own, view.now)
        if self._shown is None or self._shown[0] is not view:
            self._columns.follow(view.snapshot)
            self._shown = view, self._columns.cluster_view(view.snapshot, view.now, random.Random(0), host)
        return self._shown[1]

    def compute_cost(self, view: SchedulerView) -> dict[str, float]:
        """Return `goal_cost`, if there is a cost function."""
        own = _compute_cost(self._own, view)
        if self._shared is not None and self._is_shared(COST, GOAL_COST):
            with self._record_failure([GOAL_COST]):
                shared = _compute_cost(self._shared, self.show(view))
                self._compare(COST, own, shared)
                return shared
        return own

    def measure_affinity(self, view: SchedulerView) -> dict[str, float]:
        """Return `broken_affinity`, if a task has a soft term."""
        own = view.measure_affinity()
        if self._is_shared(AFFINITY, BROKEN_AFFINITY):
            with self._record_failure([BROKEN_AFFINITY]):
                shared = self.show(view).measure_affinity()
                self._compare(AFFINITY, own, shared)
                return shared
        return own

    def show_hard_rules(self, view: SchedulerView) -> SchedulerView:
        """Return the view whose violations count."""
        if self._is_shared(AFFINITY, VIOLATIONS):
            with self._record_failure([VIOLATIONS]):
                shown = self.show(view)
                _ = shown.has_hard_affinity  # The view calls the hooks at the first read of its terms.
                return shown
        return view

    def compare_hard_rules(self, view: SchedulerView) -> None:
        """Record whether the own terms count other violations than the shared ones, or allow more or less."""
        shown = self.show_hard_rules(view)
        if shown is view or all(view.terms(service) == shown.terms(service) for service in view.services):
            return
        if VIOLATIONS not in self._unequal:
            self._compare(AFFINITY, _count_violations(view), _count_violations(shown))
        if not self._relaxed_rule and list_definitions(self._own, AFFINITY):
            self._relaxed_rule = _find_relaxed_rule(view, shown)
        if not self._stricter_rule and self._run.checkout:
            self._stricter_rule = _find_relaxed_rule(shown, view)

    def _compare(self, hook: str, own: Mapping[str, float], shared: Mapping[str, float]) -> None:
        owner = next(iter(self._run.shared_hooks[hook]), "")
        for name in _list_unequal(own, shared):
            self.add_difference(name, owner, is_defined=bool(list_definitions(self._own, hook)))

    def add_difference(self, metric: str, plugin: str, *, is_defined: bool) -> None:
        """Record that the copy of a plugin gives another value than the own plugins, or that these define none."""
        self._unequal[metric] = plugin
        if is_defined:
            self._defined.add(metric)

    def add_own_metrics(self, own: Mapping[str, object], shared: Mapping[str, object]) -> None:
        """Record the custom metrics of the own plugins, and the shared ones that they give under a new name."""
        added = [values for name, values in own.items() if name not in shared]
        renamed = [name for name, values in shared.items() if values in added]
        self._own_metrics.update(own, renamed)

    def share_metrics(
        self, own: PluginMetrics, result: RunResult, node_periods: Sequence[NodePeriod], view: SchedulerView | None
    ) -> PluginMetrics:
        """Return the results of `swarmlab_metrics` that count, given those of the own plugins."""
        own_values = {name: value for _, values in own for name, value in values.items()}
        self._own_metrics.update(own_values)
        if self._shared is None or METRICS not in self._own.shared_hooks:
            return own
        if self._view_host:  # The view may be older than the last sample.
            self._columns, self._shown = SchedulerColumns(), None
        with self._record_failure(own_values):
            shared = self._shared.measure(result.jobs, result.periods, node_periods, view and self.show(view))
            return self._choose_metrics(own, own_values, shared)
        return own

    def _choose_metrics(self, own: PluginMetrics, values: Mapping[str, float], shared: PluginMetrics) -> PluginMetrics:
        """Return each metric from the first copy that has it, and the stateful ones from the own plugins."""
        stateful = self._run.stateful_measures
        #: {metric: (plugin, value)}
        chosen: dict[str, tuple[str, float]] = {}
        for plugin, given in sorted(shared, key=lambda pair: pair[0] == POWER):  # Others may replace its metrics.
            for name, value in given.items():
                chosen.setdefault(name, (plugin, value))
        shared_values = {name: value for name, (_, value) in chosen.items()}
        self.add_own_metrics(values, shared_values)
        for name in _list_unequal(values, shared_values):
            plugins = [plugin for plugin, given in (*shared, *own) if name in given]
            self.add_difference(name, chosen[name][0] if name in chosen else plugins[0], is_defined=name in values)
        results = [(plugin, {name: value}) for name, (plugin, value) in chosen.items() if name not in stateful]
        return results + [(plugin, {name: given[name]}) for plugin, given in own for name in given if name in stateful]

    def finish(self, result: RunResult) -> RunResult:
        """Return the result with the differences between the own and the shared definitions."""
        host = self._own
        for hook in host.unequal_models:
            owner = next(iter(self._run.shared_hooks[hook]), "")
            self.add_difference(hook, owner, is_defined=bool(host.hooks.by_hook[hook]))
        errors = [*self._errors, *host.failed_models.values()]
        result = result.with_notes(after=to_notes(NoteCode.METRIC, map(describe_failed_copy, errors)))
        if result.reasons is None:
            return result
        definitions = RunDefinitions(
            own=tuple(sorted(self._own_metrics | host.own_models)),
            redefined=tuple(sorted(self._defined)),
            failed=tuple(sorted(self._failed.union(host.failed_models))),
            relaxed_rule=self._relaxed_rule,
            stricter_rule=self._stricter_rule,
            costs=hash_costs(host),
            has_read_costs=host.has_read_costs,
        )
        unequal = dict(sorted(self._unequal.items()))
        return replace(result, reasons=replace(result.reasons, definitions=definitions, unequal_measures=unequal))


def describe_failed_copy(error: str) -> str:
    """Return the note about the error of a copy."""
    return f"The copy of a plugin that measures all arms has failed: {error}"


def _list_unequal(own: Mapping[str, float], shared: Mapping[str, float]) -> list[str]:
    """Return the metrics that only one of the two has, or that differ beyond rounding."""
    names = own.keys() & shared.keys()
    unequal = {name for name in names if not math.isclose(own[name], shared[name], abs_tol=1e-12)}
    return sorted(unequal | (own.keys() ^ shared.keys()))


def _compute_cost(host: HookCalls, view: SchedulerView) -> dict[str, float]:
    if not host.hooks.costs:
        return {}
    return {GOAL_COST: float(host.cost(view.node_contents(), view, is_metric=True).sum())}


def _count_violations(view: SchedulerView) -> dict[str, float]:
    return {VIOLATIONS: len({each.task_id for each in view.violations()})}


def _find_relaxed_rule(lax: SchedulerView, strict: SchedulerView) -> str:
    """Return a hard term of `strict` that refuses a node which `lax` allows; empty if there is none."""
    for service in lax.services:
        allowed, group = lax.nodes.ready.copy(), lax.group_of(service)
        for refusals in hard_refusals(group, lax.binding_terms(group), lax.table):
            allowed &= ~refusals.mask
        group = strict.group_of(service)
        for resolved in strict.binding_terms(group):
            if any(np.any(allowed & each.mask) for each in hard_refusals(group, [resolved], strict.table)):
                return f"{format_term(resolved.term)} of {strict.services[resolved.owner].name}"
    return ""
