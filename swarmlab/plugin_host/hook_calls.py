"""Calls of hooks: for each hook, one method that calls all its plugins, and validates and joins their results."""

import inspect
import math
import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, Self

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import (
    OWN,
    Decision,
    Floats,
    Ints,
    Limit,
    Moves,
    Refusals,
    Scores,
    Term,
    Trigger,
    merge_scores,
    read_only,
)
from swarmlab.plugin.groups import Group
from swarmlab.plugin.names import list_service_names, record_name
from swarmlab.plugin.node_contents import NodeContents
from swarmlab.plugin.nodes import Samples
from swarmlab.plugin.power import NodePeriod, NodePower, PowerPlan
from swarmlab.plugin.simulated_jobs import JobPeriod, JobResult, PlacedJob, TaskStart
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.terms import NODE_KEYS
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.caller import GROUP_HOOKS, RULE_HOOKS, PluginCaller, to_scope
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult, LimitExceeded
from swarmlab.plugin_host.calls.failing_rules import RULE_PAUSE, RuleState
from swarmlab.plugin_host.calls.hard_terms import HardTermHistory
from swarmlab.plugin_host.calls.plugin_options import PluginOptions
from swarmlab.plugin_host.calls.result_forms import (
    check_type,
    fill_undefined,
    find_refused,
    to_scores,
    to_terms,
)
from swarmlab.plugin_host.calls.round_pause import RoundPause
from swarmlab.plugin_host.discovery.registry import (
    PluginRegistry,
)
from swarmlab.plugin_host.hooks.hook_implementations import (
    HookFunction,
    HookImplementations,
    has_only_soft_terms,
    is_shipped,
)
from swarmlab.plugin_host.hooks.measure_names import MeasureNames
from swarmlab.plugin_host.hooks.shortcuts import StrategyTraits
from swarmlab.plugin_host.hooks.validation import (
    call_located,
    validate_costs,
    validate_gang,
    validate_limits,
    validate_metrics,
    validate_moves,
    validate_power_plan,
    validate_refusals,
    validate_result,
    validate_samples,
    validate_scores,
    validate_speed,
    validate_start_delay,
    validate_terms,
)
from swarmlab.plugin_host.notes.plugin_notes import PluginNotes
from swarmlab.plugin_host.notes.scale_down_notes import ScaleDownNotes
from swarmlab.plugin_host.notes.slow_hooks import TIMED_HOOKS, SlowHooks
from swarmlab.plugin_host.queues.job_placer import JobPlacer, TurnUpdate

#: Maximum number of notes that a queue may add, and maximum characters per note.
MAX_NOTES, MAX_NOTE_LENGTH = 100, 2000
#: A filter that depends on time is called again after 1/20 of the time that the task has been pending, but at least
#: `MIN_RETRY_DELAY`. Once the task has been pending for `MAX_RETRIED_WAIT`, no more retries are requested.
MIN_RETRY_DELAY, MAX_RETRIED_WAIT = 5 * api.SECOND, 24 * api.HOUR
#: Markers that replace the hook name in `missing_hooks`. `_LACKING`: the leader had no copy of the plugin, or a
#: different version. `_UNLOADED`: the plugin's rules were required, but its code was not loaded.
_LACKING, _UNLOADED = "lacking", "unloaded"


class FailedImport(NamedTuple):
    """A function that retries the import of a strategy or plugin, and the error of the last attempt."""

    load: Callable[[], object]
    error: api.PluginError


class HookCalls:
    """The base class of `Host` that calls the plugins' hooks. The result of a plugin that fails is left out.

    If the failed hook is a hard rule, `find_rule_states` reports it, and no node may take the task group.
    """

    #: The earliest time for which a plan or a filter has requested another round. The scheduler resets it.
    retry_at: api.Instant | None = None
    #: Whether a task group is pending because a rule has failed. The scheduler resets it.
    awaits_rule = False
    #: Serves filter and score calls from precomputed results (`GroupLadders.recall`). Set only while the tasks of a
    #: group are placed one by one.
    recall: Callable[[HookFunction, Group, ClusterView, Callable[[], Any]], Any] | None = None
    #: Plugins whose precomputed results (ladders) have read individual tasks, which makes them expensive. This affects
    #: only speed, never a decision.
    task_readers = frozenset[str]()
    #: The time limit of the running live round, while its groups are placed.
    pause: RoundPause | None = None
    #: Whether time passes during calls; see `ClusterView.real_time`.
    real_time: bool = False
    #: Whether this host places the tasks of a simulated workload.
    is_of_workload = False
    #: Display name of the simulated platform if it has its own scale-down policy; empty for swarmlab itself.
    scaling_platform = ""
    #: Whether a strategy has read the cost functions.
    has_read_costs = False
    #: Cached traits of the strategy that was last passed to `traits_of`.
    _traits: StrategyTraits | None = None

    def __init__(self, caller: PluginCaller, registry: PluginRegistry) -> None:
        self.caller = caller
        self.registry = registry
        #: The notes that the queue has added with `Turn.note`.
        self.notes: list[str] = []
        #: The subset of `notes` that report an input which the queue ignores.
        self.unmodelled: list[str] = []
        self.measure_names, self.plugin_notes = MeasureNames(), PluginNotes()
        #: Finds slow hooks by timing their calls. Set only on the main host of a simulation run.
        self.slow_hooks: SlowHooks | None = None
        #: Other hosts whose custom metrics replace this host's, so that all arms of an A/B test measure alike.
        self.measuring_hosts: list[HookCalls] = []
        #: {hook that models or measures the workload: the host whose results all arms of an A/B test use}
        self.shared_hooks: dict[str, HookCalls] = {}
        #: `own_models`: the model hooks (speed, start delay) for which this host's plugins have returned a result.
        #: `unequal_models`: the model hooks whose result has differed from that of the host in `shared_hooks`.
        self.own_models: set[str] = set()
        self.unequal_models: set[str] = set()
        #: {model hook: first error that the host in `shared_hooks` raised for it}
        self.failed_models: dict[str, str] = {}
        #: {plugin: first error of its observer}. Filled only if this host is in another host's `measuring_hosts`.
        self.failed_observers: dict[str, str] = {}
        #: Plugins with placement rules that the cluster's policy lists, but that this manager lacks.
        self.lacking_rules: tuple[str, ...] = ()
        #: Strategies and plugins of the cluster's policy that this manager lacks or has in another version. While there
        #: are any, this manager moves no task.
        self.differing_plugins: tuple[str, ...] = ()
        #: {plugin with hard rules: error} for code that a failed reload left unloaded. New tasks stay pending.
        self.unloaded_rules: Mapping[str, str] = {}
        #: {strategy or plugin that a failed reload has left unloaded: function that retries its import, and error}
        self.unloaded_code: Mapping[str, FailedImport] = {}
        #: The subset of `lacking_rules` that most managers have, but that this manager has no copy of. While there are
        #: any, no node takes a task.
        self.absent_rules: tuple[str, ...] = ()
        self.hard_terms = HardTermHistory()
        #: Plugins that returned a hard term although they declare `has_only_soft_terms`. The declaration is ignored.
        self._falsely_soft: set[str] = set()
        self.scale_down_notes = ScaleDownNotes()
        #: Cache of `usage`: (time of the read, the samples).
        self._samples: tuple[api.Instant, Samples | None] | None = None

    @property
    def hooks(self) -> HookImplementations:
        """Hook implementations of the plugins in use, and their options."""
        return self.registry.hooks

    @property
    def is_unwatched(self) -> bool:
        """Whether this host simulates a workload, raises on any fault, and has no callback that traces calls."""
        return self.is_of_workload and self.caller.strict and self.caller.on_call is None

    def traits_of(self, strategy: Strategy) -> StrategyTraits:
        """Return the cached scheduling properties that follow from the strategy and the plugins in use."""
        traits, hooks = self._traits, self.registry.hooks
        if traits is None or traits.strategy is not strategy or traits.hooks is not hooks:
            traits = self._traits = StrategyTraits(strategy, hooks)
        return traits

    def replace_plugins(self, other: Self, names: Iterable[str]) -> None:
        """Use the plugins of `other` from the next decision on, and reset the circuit breakers of `names`."""
        self.registry.replace(other.registry)
        self.caller.reset_breakers(names := tuple(names))
        self.plugin_notes.reset(names)
        self.unloaded_rules = {name: why for name, why in self.unloaded_rules.items() if name not in names}
        self.unloaded_code = {name: code for name, code in self.unloaded_code.items() if name not in names}
        self._falsely_soft.difference_update(names)
        self._samples = None
        self.measure_names = MeasureNames()

    def preset_state(self, now: api.Instant, samples: Samples | None, left_out: Iterable[tuple[str, str]]) -> None:
        """Set the usage samples and the failed hooks (`left_out`) that another host had, to replay its decision."""
        self._samples = (now, samples)
        self.block_hooks(left_out)

    def block_hooks(self, left_out: Iterable[tuple[str, str]]) -> None:
        """Treat the hooks that another host could not call (its `missing_hooks`) as failed in the next decision."""
        pairs = tuple(left_out)
        self.lacking_rules = tuple(plugin for plugin, hook in pairs if hook == _LACKING)
        self.absent_rules = tuple(plugin for plugin, hook in pairs if hook == _UNLOADED)
        self.caller.block(pair for pair in pairs if pair[1] not in (_LACKING, _UNLOADED))

    @property
    def missing_hooks(self) -> tuple[tuple[str, str], ...]:
        """The hooks that are blocked or not loaded, as the `left_out` with which `preset_state` replays a decision.

        Each entry is a pair: the plugin, and either a hook, a key from `to_scope`, `_LACKING` or `_UNLOADED`.
        """
        lacking = [(plugin, _LACKING) for plugin in self.lacking_rules]
        unloaded = [(plugin, _UNLOADED) for plugin in self._find_unloaded_rules()]
        blocked = sorted({*self.caller.blocked_hooks, *self.caller.list_failed_rules()})
        return (*blocked, *lacking, *unloaded)

    @property
    def may_lack_rules(self) -> bool:
        """Whether any placement rule may be failed or not loaded. False means that no rule is `FAILED`."""
        return bool(self.caller.has_blocks or self.unloaded_rules or self.absent_rules)

    def find_rule_states(self, group: Group) -> dict[str, tuple[RuleState, str]]:
        """Return {plugin: (state, error)} for the placement rules that have no result for the group.

        If several states apply to a plugin, `FAILED` overrides `DISABLED`, which overrides `SKIPPED`.
        """
        if not (self.may_lack_rules or self.lacking_rules or self.registry.disabled):
            return {}
        skipped = (*self.lacking_rules, *self.caller.find_errors("swarmlab_affinity", group.service_name))
        disabled = filter(self.has_hard_rules, self.registry.disabled)
        errors = self._find_unloaded_rules()
        for hook in RULE_HOOKS:
            errors = self._find_hard_errors(hook, group.service_name) | errors
        for plugin, partner in self.hard_terms.find_binding(group):
            if error := self._find_hard_errors("swarmlab_affinity", partner).get(plugin):
                errors.setdefault(plugin, error)
        states = dict.fromkeys(skipped, (RuleState.SKIPPED, ""))
        states |= dict.fromkeys(disabled, (RuleState.DISABLED, ""))
        states |= {plugin: (RuleState.FAILED, error) for plugin, error in errors.items()}
        return dict(sorted(states.items()))

    def _find_hard_errors(self, hook: str, service: str) -> dict[str, str]:
        """Return {plugin: error} of the hook's failed calls for the service.

        A failed affinity call is left out if its plugin declares `has_only_soft_terms` and has returned no hard term.
        """
        errors = {}
        for plugin, error in self.caller.find_errors(hook, service).items():
            if hook != "swarmlab_affinity" or plugin in self._falsely_soft:
                errors[plugin] = error
            elif not self._is_soft(plugin):
                errors[plugin] = f"{error} (if all its terms are soft, declare has_only_soft_terms = True)"
        return errors

    def _is_soft(self, plugin: str) -> bool:
        return has_only_soft_terms(self.hooks.plugins.get(plugin)) and plugin not in self._falsely_soft

    def _find_unloaded_rules(self) -> dict[str, str]:
        found = {plugin: f"{plugin}: most managers have it, but not the leader" for plugin in self.absent_rules}
        for plugin in self.unloaded_rules:
            if plugin in self.hooks.plugins:
                found[plugin] = f"{plugin}: a failed `plugin reload` has left the rules of {plugin} unknown"
        return {plugin: why for plugin, why in found.items() if plugin not in self.registry.disabled}

    def retry_failed_rules(self, began: api.Instant) -> None:
        """After a round that started at `began`, request another round if a task is pending on a failed rule.

        This happens only in real time, since a forecast would otherwise retry forever.
        """
        if self.awaits_rule and self.real_time:
            deadlines = self.caller.deadlines
            ended = began if deadlines is None else max(began, deadlines.now())
            # Wait at least as long as this round took: the next may be as slow, and the manager has other work.
            self._request_round(ended + max(RULE_PAUSE, ended - began))

    def has_hard_rules(self, plugin: str) -> bool:
        """Return whether the plugin has a filter, a limit or gangs, or terms that are not declared soft."""
        hooks = self.registry.loaded_hooks
        terms = () if self._is_soft(plugin) else hooks.affinities
        return any(each.plugin == plugin for each in (*hooks.filters, *hooks.limits, *hooks.gangs, *terms))

    def explain_distrust(self, group: Group) -> str:
        """Return why the group's tasks must not be moved, such as a failed or disabled rule; "" if they may."""
        if self.differing_plugins:
            return f"the leader differs from the cluster in {self.differing_plugins[0]}; see 'swarmlab doctor'"
        for plugin, (state, _) in self.find_rule_states(group).items():
            return f"the rule of {plugin} {'is disabled' if state is RuleState.DISABLED else 'does not work'}"
        return ""

    def filter(self, group: Group, view: ClusterView, plugins: Container[str] = ()) -> tuple[Refusals, ...]:
        """Call the filters of `plugins`, by default of all plugins, and return their refusals in call order."""
        filters = [each for each in self.hooks.filters if each.plugin in plugins] if plugins else self.hooks.filters
        results = self._call_hooks(filters, "swarmlab_filter", validate_refusals, group, view)
        found = tuple(refusals for _, several in results for refusals in several)
        if (
            group.arrived
            and any(each.is_timed for each in found)
            and (waited := view.now - group.arrived) < MAX_RETRIED_WAIT
        ):
            self._request_round(view.now + max(MIN_RETRY_DELAY, waited // 20))
        return found

    def _request_round(self, at: float) -> None:
        """Request a scheduling round at the instant `at`, unless an earlier one is already requested."""
        self.retry_at = api.Instant(int(min(at, self.retry_at or at)))

    def limit(self, group: Group, view: ClusterView) -> tuple[Limit, ...]:
        """Return the limits of all plugins for the group, in their order."""
        results = self._call_hooks(self.hooks.limits, "swarmlab_limit", validate_limits, group, view)
        return tuple(limit for _, several in results for limit in several)

    def gang(self, group: Group) -> str:
        """Return the gang of the group, from the first plugin that names one; "" if it has none."""
        results = self._call_hooks(self.hooks.gangs, "swarmlab_gang", validate_gang, group)
        return next((name for _, name in results if name), "")

    def schedule(self, update: TurnUpdate, placer: JobPlacer) -> int | None:
        """Call the queue's `swarmlab_schedule` once, and return when it wants to be called again; None if unset."""
        [queue] = self.hooks.queues
        arguments = {"update": update, "placer": placer, "options": self.hooks.options, "nodes": None}
        call = partial(_call_hook, queue, arguments, _check_timer)
        timeout = self.caller.limits.decision
        return self.caller.call(call, queue.plugin, "swarmlab_schedule", None, timeout=timeout, arguments=arguments)

    def add_note(self, text: str, is_unmodelled: bool) -> None:
        """Store a queue's note as one line, unless it is a duplicate. Raises InvalidResult if there are too many."""
        line = "".join(letter if letter.isprintable() else " " for letter in text[:MAX_NOTE_LENGTH])
        if line not in self.notes:
            if len(self.notes) == MAX_NOTES:
                raise InvalidResult(f"gives {MAX_NOTES + 1} different notes, wanted: at most {MAX_NOTES}")
            self.notes.append(line)
            if is_unmodelled:
                self.unmodelled.append(line)

    def score(self, group: Group, view: ClusterView) -> tuple[Scores, ...]:
        """Return the scores of the group's strategy, then those of each plugin."""
        strategy, scorers = self.registry.select(group).strategy, self.registry.hooks.scorers
        parts = () if type(strategy).score is Strategy.score else self._call_own_score(strategy, group, view)
        return (*parts, *self.score_by_plugins(group, view)) if scorers else parts

    def score_by_plugins(self, group: Group, view: ClusterView, only: Sequence[HookFunction] = ()) -> Iterable[Scores]:
        """Return the plugins' scores without the strategy's. If `only` is given, call just those functions."""
        check = partial(_check_scores, group, view)
        return _join_scores(self._call_hooks(only or self.registry.hooks.scorers, "swarmlab_score", check, group, view))

    def _call_own_score(self, strategy: Strategy, group: Group, view: ClusterView) -> tuple[Scores, ...]:
        """Call the strategy's `score`. Its result never takes precedence: it breaks ties of the plugins' scores."""
        check = partial(_check_scores, group, view)
        if self.is_unwatched and is_shipped(type(strategy)):  # Built-ins get no notes, so skip the wrappers.
            given = strategy.score(group, view.nodes, view)
            scores = None if given is None else check(given, len(view.nodes), strategy.name)
        else:
            own = find_own_score(strategy)
            assert own is not None, "the caller has checked that"
            scores = dict(self._call_hooks([own], "score", check, group, view)).get(strategy.name)
        only_places = strategy is not self.registry.rebalance_strategy
        return () if scores is None else (replace(scores, decides=False, only_places=only_places),)

    def has_scale_down_policy(self, group: Group) -> bool:
        """Return whether a plugin or the group's strategy chooses the replicas that a scale-down removes."""
        return bool(self.hooks.scale_downs or self._find_own_scale_down(group))

    def _find_own_scale_down(self, group: Group) -> list[HookFunction]:
        strategy = self.registry.select(group).strategy
        own = HookFunction(strategy.name, strategy.score_removals, ("group", "tasks", "node_indexes", "view"))
        return [] if type(strategy).score_removals is Strategy.score_removals else [own]

    def scale_down(
        self, group: Group, tasks: Sequence[api.TaskId], node_indexes: Ints, view: ClusterView
    ) -> list[Scores]:
        """Return scores for choosing which replicas to remove: first the plugins', then the strategy's.

        Scores that are equal for all replicas are left out.
        """

        def check(given: object, _: int, plugin: str) -> Scores | None:
            scores = validate_scores(replace(to_scores(given), decides=True), len(tasks), plugin, "task")
            return scores if scores.weight * np.ptp(scores.values) else None

        call = partial(self._call_hooks, check=check, group=group, view=view, tasks=tasks, node_indexes=node_indexes)
        parts = _join_scores(call(self.hooks.scale_downs, "swarmlab_scale_down"))
        own = call(self._find_own_scale_down(group), "score_removals")
        return [*parts, *(replace(scores, decides=False) for _, scores in own)]

    def cost(self, contents: NodeContents, view: ClusterView, *, is_metric: bool = False) -> Floats:
        """Return the sum of the plugins' costs for each candidate set of tasks on a node.

        `is_metric`: the costs are read only for a metric, so the call does not set `has_read_costs`.
        """
        self.has_read_costs |= not is_metric
        count = len(contents.node)
        results = self._call_hooks(
            self.hooks.costs,
            "swarmlab_cost",
            lambda given, _, __: validate_costs(given, count),
            view=view,
            contents=contents,
        )
        return sum((costs for _, costs in results), np.zeros(count))

    def affinity(self, group: Group, view: ClusterView) -> tuple[tuple[str, Term], ...]:
        """Return (plugin, term) for the affinity terms of all plugins."""
        named: list[tuple[str, Term]] = []
        functions = self.registry.hooks.affinities
        for plugin, terms in self._call_hooks(
            functions, "swarmlab_affinity", partial(self._check_terms, group), group, view
        ):
            named += [(plugin, term) for term in terms]
        return tuple(named)

    def _check_terms(self, group: Group, given: object, _: int, plugin: str) -> tuple[Term, ...]:
        """Validate a plugin's affinity result, and return the terms that apply to the group."""
        terms = to_terms(given).terms
        if has_only_soft_terms(self.hooks.plugins[plugin]) and any(term.hard for term in terms):
            self._falsely_soft.add(plugin)
            raise InvalidResult("gave a hard term, wanted hard=False, since the plugin declares has_only_soft_terms")
        own = _select_terms(group, terms)
        if not self.caller.strict:
            self.hard_terms.record(plugin, group, own)
        # In a cluster, an invalid term blocks only its own service. In strict mode, any invalid term is reported.
        validate_terms(terms if self.caller.strict else own)
        return own

    def usage(self, now: api.Instant) -> Samples | None:
        """Return the samples of all usage plugins, read at most once a second; None if there are none."""
        if self._samples is None or not 0 <= now - self._samples[0] < api.SECOND:
            sources = [*self._call_hooks(self.hooks.usages, "swarmlab_usage", validate_samples, now=now)]
            combined = tuple(sample for _, source in sources for sample in source.samples)
            interval = max((source.interval for _, source in sources), default=None)
            self._samples = now, None if interval is None else Samples(samples=combined, interval=interval)
        return self._samples[1]

    def follow_usage(self, other: HookCalls, now: api.Instant) -> None:
        """Read usage for the same instant as `other` last did, so that equal plugins return equal samples."""
        if other._samples is None:
            return
        at, _ = other._samples
        is_read = self._samples is not None and self._samples[0] == at
        if 0 <= now - at < api.SECOND and not is_read:
            self._samples = None
            self.usage(at)

    def speed(self, job: PlacedJob) -> float:
        """Return the product of the plugins' speed factors for a simulated job; by default `size / count`."""
        speeds = self._call_model("swarmlab_speed", validate_speed, job=job)
        return math.prod(speeds) if speeds else job.size / job.count

    def start_delay(self, start: TaskStart) -> api.Duration:
        """Return the sum of the delays that the plugins give the start of a simulated task."""
        return api.seconds(sum(self._call_model("swarmlab_start_delay", validate_start_delay, start=start)))

    def _call_model(self, hook: str, check: Callable[[Any, int, str], float], **arguments: Any) -> list[float]:
        """Call a hook that models the workload, such as `swarmlab_speed`, and return the plugins' results.

        If the arms of an A/B test share the hook, return the results of the shared host. This host's plugins are called
        anyway, because they may keep state.
        """
        own = [value for _, value in self._call_hooks(self.hooks.by_hook[hook], hook, check, **arguments)]
        if own:
            self.own_models.add(hook)
        if hook not in self.shared_hooks:
            return own
        try:
            shared = self.shared_hooks[hook]._call_model(hook, check, **arguments)
        except LimitExceeded:
            raise
        except api.PluginError as error:  # The shared copy may lack state that other hooks of the plugin build.
            self.failed_models.setdefault(hook, str(error))
            return own
        if shared != own:
            self.unequal_models.add(hook)
        return shared

    def power(self, power: NodePower, view: ClusterView) -> PowerPlan | None:
        """Return the power plugin's plan, with masks of the nodes to switch on and off; None if there is no plan."""

        def check(given: object, _: int, __: str) -> PowerPlan:
            return validate_power_plan(given, power, view.nodes)

        plans = self._call_hooks(self.hooks.powers, "swarmlab_power", check, view=view, power=power)
        return next((plan for _, plan in plans), None)

    def measure(
        self,
        jobs: Sequence[JobResult],
        periods: Sequence[JobPeriod],
        node_periods: Sequence[NodePeriod] = (),
        view: ClusterView | None = None,
    ) -> list[tuple[str, dict[str, float]]]:
        """Return (plugin, its metrics) for the jobs and machines of a simulation."""
        rows: dict[str, Any] = {"jobs": jobs, "periods": periods, "node_periods": node_periods, "view": view}
        functions = self.hooks.by_hook["swarmlab_metrics"]
        return list(self._call_hooks(functions, "swarmlab_metrics", validate_metrics, **rows))

    def sample_measures(self, view: ClusterView, functions: Sequence[HookFunction] = ()) -> dict[str, float]:
        """Return {metric name: value} from the given `swarmlab_measure` functions, by default from all of them."""
        functions = functions or self.hooks.measures
        results = self._call_hooks(functions, "swarmlab_measure", self.measure_names.validate, view=view)
        return {name: value for _, values in results for name, value in values.items()}

    def observe(self, decision: Decision) -> None:
        """Send the decision to all observers."""
        for _ in self._call_hooks(self.hooks.observers, "swarmlab_observe", _check_observer, decision=decision):
            pass
        for host in self.measuring_hosts:
            host._observe_separately(decision)

    def _observe_separately(self, decision: Decision) -> None:
        """Send the decision of another host to each observer, even if an earlier one fails."""
        for observer in self.hooks.observers:
            try:
                list(self._call_hooks([observer], "swarmlab_observe", _check_observer, decision=decision))
            except LimitExceeded:
                raise
            except api.PluginError as error:  # This copy may lack state that other hooks of the plugin build.
                self.failed_observers.setdefault(observer.plugin, str(error))
        for host in self.measuring_hosts:
            host._observe_separately(decision)

    @property
    def has_observers(self) -> bool:
        """Whether any plugin of this host or of its `measuring_hosts` implements `swarmlab_observe`."""
        if self.registry.hooks.observers:
            return True
        return bool(self.measuring_hosts) and any(one.hooks.observers for one in self.measuring_hosts)

    def _call_rebalancer(self, hook: HookFunction, view: ClusterView, trigger: Trigger) -> Moves:
        """Return the validated moves of one implementation of `swarmlab_rebalance`; none if it fails."""
        arguments = {"view": view, "trigger": trigger, "nodes": view.nodes, "options": self.hooks.options}
        call = partial(_call_hook, hook, arguments, lambda given, _, __: validate_moves(given, view))
        moves = self.caller.call(
            lambda: self.plugin_notes.names.record(hook.plugin, call) or Moves(),
            hook.plugin,
            "swarmlab_rebalance",
            Moves(),
            timeout=self.caller.limits.decision,
            arguments=arguments,
            is_last=hook.is_last,
        )
        self.plugin_notes.on_result("swarmlab_rebalance", hook, moves.moves, None, view)
        return moves

    def call_for_group[T](self, function: HookFunction, hook: str, group: Group, work: Callable[[], T]) -> T | None:
        """Return the result of `work`, which runs the code of a hook; None if that is blocked or fails."""
        scope = to_scope(hook, group.service_name) if hook in GROUP_HOOKS else ""
        call = partial(self.plugin_notes.names.record, function.plugin, work)
        return self.caller.call(call, function.plugin, hook, None, is_last=False, scope=scope)

    def _call_hooks[T](
        self,
        functions: Sequence[HookFunction],
        hook: str,
        check: Callable[[Any, int, str], T | None],
        group: Group | None = None,
        view: ClusterView | None = None,
        **others: Any,
    ) -> Iterator[tuple[str, T]]:
        """Yield the plugin and its validated result for each implementation that is not blocked and has a result."""
        if not functions:
            return
        nodes = None if view is None else view.nodes
        arguments = {"group": group, "nodes": nodes, "view": view, "options": self.registry.hooks.options, **others}
        scope = to_scope(hook, group.service_name) if group is not None and hook in GROUP_HOOKS else ""
        for one in functions:
            if one.plugin in self.unloaded_rules:  # Each call would retry the plugin's import, and fail.
                continue
            call = partial(_call_hook, one, arguments, check)
            is_own = not is_shipped(one.function)
            if is_own and self.slow_hooks and hook in TIMED_HOOKS:
                call = partial(self.slow_hooks.call, one, hook, call)
            if self.recall is not None and group is not None and view is not None:
                call = partial(self.recall, one, group, view, call)
            if is_own or hook != "score":  # Built-ins get no notes: they read labels that a cluster need not have.
                call = partial(self.plugin_notes.names.record, one.plugin, call)
            result = self.caller.call(
                call, one.plugin, hook, None, arguments=arguments, is_last=one.is_last, scope=scope
            )
            if is_own:
                self.plugin_notes.on_result(hook, one, result, group, view)
            elif result is not None:
                self.plugin_notes.on_built_in_result(hook, one.plugin, result, view)
            if result is not None:
                yield one.plugin, result


def find_own_score(strategy: Strategy) -> HookFunction | None:
    """Return the strategy's `score` method wrapped as a `HookFunction`; None if it does not override `score`."""
    has_score = type(strategy).score is not Strategy.score
    return HookFunction(strategy.name, strategy.score, ("group", "nodes", "view")) if has_score else None


def _select_terms(group: Group, terms: Sequence[Term]) -> tuple[Term, ...]:
    """Return the terms that apply to the group, and record the names that any term uses, for typo warnings."""
    for term in (choice for each in terms for choice in (each, *each.otherwise)):
        record_name("service", term.owner)
        record_name("service", term.service != OWN and term.service)
        record_name("service label", term.label[0])
        for key in (term.domain, re.split("[=!]", term.node)[0].strip()):
            record_name("node label", key.lower() not in NODE_KEYS and key)
    names = list_service_names(group)
    return tuple(term for term in terms if not term.owner or term.owner in names)


def _check_scores(group: Group, view: ClusterView, given: object, nodes: int, plugin: str) -> Scores:
    """Validate a score result and return it. NaN is accepted for nodes that cannot take a task of the group."""
    try:
        return validate_scores(given, nodes, plugin)
    except InvalidResult:
        values = (scores := to_scores(given)).values
        is_column = isinstance(values, np.ndarray) and values.shape == (nodes,) and values.dtype.kind == "f"
        if not is_column or not find_refused(group, view)[np.isnan(values)].all():
            raise
        return validate_scores(replace(scores, values=fill_undefined(values)), nodes, plugin)


def _join_scores(results: Iterable[tuple[str, Scores]]) -> Iterable[Scores]:
    """Merge the scores of each plugin into one, keeping their weighted sum, since explanations list plugins.

    Scores that take precedence are merged separately from the others.
    """
    joined: dict[tuple[str, bool], Scores] = {}
    for plugin, scores in results:
        before = joined.setdefault((plugin, scores.decides), scores)
        if before is not scores and (weight := before.weight + scores.weight):
            total = merge_scores((before, scores), len(scores.values))
            joined[plugin, scores.decides] = replace(scores, values=read_only(total / weight), weight=weight)
    return joined.values()


def _call_hook[T](hook: HookFunction, arguments: Mapping[str, Any], check: Callable[[Any, int, str], T]) -> T | None:
    """Call the implementation with the arguments that it takes. Return its validated result, if it has one."""
    if "options" in hook.arguments:
        arguments = {**arguments, "options": PluginOptions(arguments["options"], hook.plugin)}
    result = call_located(hook.function, *[arguments[name] for name in hook.arguments])
    if result is None:
        return None
    nodes = arguments["nodes"]
    return validate_result(hook.function, check, result, 0 if nodes is None else len(nodes), hook.plugin)


def _check_timer(result: object, _: int, __: str) -> int:
    return check_type(result, int)


def _check_observer(result: object, _: int, __: str) -> None:
    if inspect.isawaitable(result):
        raise InvalidResult("gave an awaitable; observers are plain functions")
