"""Plugin host: calls the strategies and plugins of a cluster and validates their results.

**The problem.** The code of users may raise an exception, hang, or overbook a node. A live cluster has to go on, and a
simulation has to end with the cause.

**The idea.** Each call takes the same path: `registry` selects the strategy, `caller` runs it under its deadline, and
`validation` checks the result within that call. So an invalid result is a fault like any other. This module calls
strategies, and `hook_calls` calls plugins.
"""

import copy
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, Self

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin.decisions import DeferredGroups, Floats, Ints, Moves, Placement, Plan, Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.run_times import RunTimeHistory
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.calls.caller import PluginCaller
from swarmlab.plugin_host.calls.circuit_breaker import DeadlineRunner, FaultPolicy, InvalidResult
from swarmlab.plugin_host.calls.result_forms import check_type
from swarmlab.plugin_host.discovery.listing import list_plugins, list_strategies
from swarmlab.plugin_host.discovery.loading import (
    Catalog,
    PluginLoader,
    begin_loading,
    is_file,
    load_installed,
    load_plugins,
    load_strategy_class,
    split_spec,
)
from swarmlab.plugin_host.discovery.registry import (
    MOVER,
    NO_SOURCES,
    MoveProposer,
    PluginRegistry,
    PluginSources,
    check_rebalance_strategy,
    create_strategy,
    reset_strategy,
)
from swarmlab.plugin_host.hook_calls import HookCalls
from swarmlab.plugin_host.hooks.hook_implementations import (
    HookFunction,
    check_missing_prefix,
    check_power_plugins,
    check_simulation_plugins,
    collect_hook_implementations,
    hooks_of,
    is_shipped,
)
from swarmlab.plugin_host.hooks.shortcuts import PlanShortcuts, StrategyTraits
from swarmlab.plugin_host.hooks.validation import (
    call_located,
    constructor_parameters,
    read_aim,
    validate_deferred_groups,
    validate_moves,
    validate_order,
    validate_result,
    validate_standing,
)
from swarmlab.plugin_host.notes.plugin_notes import PluginNote
from swarmlab.plugin_host.notes.scale_down_notes import warn_of_movers
from swarmlab.plugin_host.placement.stepwise import StepwisePlanner
from swarmlab.plugin_host.plan_evaluator import NO_EVALUATION, PlanEvaluator, load_evaluator
from swarmlab.plugin_host.queues.job_placer import RunFacts
from swarmlab.plugin_host.queues.queue_runner import MAX_QUICK_TURNS
from swarmlab.plugin_host.stepwise_view import StepwiseView
from swarmlab.plugin_host.usage_history import UsageHistory

#: Default limits of a live host.
LIMITS = FaultPolicy()
#: Default number of jobs that the queue of a cluster may preempt in ten minutes.
PREEMPTION_BUDGET = 100


class StrategyPlan(NamedTuple):
    """Plan of one strategy for its groups."""

    groups: tuple[Group, ...]
    plan: Plan
    #: Strategy that made the plan: the fallback if the selected one failed.
    strategy: Strategy


class Host(HookCalls):
    """Calls the strategies and plugins of one cluster, or of one arm of an experiment.

    `registry` holds the strategies and plugins in use, and `caller` makes the calls. If a score fails, the host decides
    without it. If a strategy fails, the fallback strategy decides. If a hard rule fails, the service's tasks stay
    pending.
    """

    #: Whether plans only count how many tasks fit, for a metric; see `ClusterView.is_estimate`.
    is_estimate: bool = False
    #: Whether a strategy or plugin has read `ClusterView.run_times`. The cluster collects run times only if so.
    reads_run_times: bool = False
    #: Run times to use instead of the store's, for a shadow scheduler whose live cluster collects none.
    preset_run_times: RunTimeHistory | None = None
    #: Usage samples from the workers or a simulated workload, shared with clones; None if tasks are not measured.
    usage_history: UsageHistory | None = None
    #: How often strategies and plugins have read the usage.
    usage_reads: int = 0
    #: Maximum number of service jobs that the queue may preempt in ten minutes.
    preemption_budget: int = PREEMPTION_BUDGET
    #: For how many unchosen nodes each decision records scores or refusals, to explain a simulation; 0: a few.
    explained_nodes: int = 0
    #: The random seed and the calendar that the queue plugin receives.
    run_facts: RunFacts = RunFacts()

    def __init__(
        self,
        strategy: Strategy,
        plugins: Mapping[str, Any] | None = None,
        *,
        fallback: Strategy | None = None,
        parameters: Mapping[str, Any] | None = None,
        strict: bool = False,
        catalog: Catalog | None = None,
        origin: str = "",
        yardstick: PlanEvaluator | None = None,
        mover: Strategy | None = None,
        watch: DeadlineRunner | None = None,
        limits: FaultPolicy = LIMITS,
        sources: PluginSources = NO_SOURCES,
    ) -> None:
        catalog = catalog or Catalog()
        hooks = collect_hook_implementations(plugins or {}, parameters or {})
        caller = PluginCaller(strict=strict, deadlines=watch, limits=limits)
        super().__init__(caller, PluginRegistry(strategy, hooks, catalog, origin, mover, sources, caller.add_fault))
        check_simulation_plugins(hooks, is_live=watch is not None)
        check_power_plugins(hooks, is_live=watch is not None)
        self.evaluator = yardstick or NO_EVALUATION
        self.fallback = fallback
        #: Number of consecutive plans whose `retry_at` was less than a millisecond ahead.
        self._quick_retries = 0
        for point, why in catalog.broken.items():
            self.caller.add_fault(api.PluginError(point, "", why))

    @classmethod
    def load(
        cls,
        strategy: str | type[Strategy] | None = "spread",
        plugins: Sequence[str] = (),
        parameters: Mapping[str, Any] | None = None,
        *,
        strict: bool = False,
        fallback: str = "spread",
        catalog: Catalog | None = None,
        yardstick: str = "",
        measure: Mapping[str, Any] | None = None,
        sample: float = 1.0,
        mover: str = "",
        watch: DeadlineRunner | None = None,
        limits: FaultPolicy = LIMITS,
        queue: str = "",
        preemption_budget: int = PREEMPTION_BUDGET,
    ) -> Self:
        """Return a host with the named strategy and plugins.

        Args:
            strategy: Name of a strategy, "./file.py:Class", or a class. None: `rebalance`, or `spread` if a plugin
                moves tasks.
            plugins: Names of plugins, "./file.py" or "./file.py:Class"; called in this order.
            parameters: {"parameter": value} of the strategy, {"plugin.option": value} of the plugins; strings are
                    converted. `mover` gets the parameters that only its constructor has.
            strict: Raise faults.
            fallback: Strategy that decides if the selected one fails.
            catalog: Catalog for names; by default the installed one.
            yardstick: Strategy that evaluates plans, without any effect on them; see `PlanEvaluator`.
            measure: {"parameter": value} of that strategy; its `objective` is by default the aim of `strategy`.
            sample: Share of the plans of a live cluster to evaluate, above 0 to 1.
            mover: Rebalance strategy, if another strategy than `strategy` moves tasks.
            watch: Runs calls with a deadline in a live cluster; without it there are no timeouts and circuit breakers.
            limits: Timeouts and circuit breaker settings for those calls.
            queue: Name or file of the plugin that decides when jobs start; empty: each job starts as soon as it fits.
            preemption_budget: Maximum number of service jobs that the queue may preempt in ten minutes.

        Raises:
            UnknownPlugin: There is no strategy or plugin of that name.
            PluginError: One cannot be loaded or is not valid, or `mover` and `strategy` have opposite aims.
        """
        catalog = load_installed(watch if isinstance(watch, PluginLoader) else None) if catalog is None else catalog
        if any(isinstance(spec, str) and is_file(spec) for spec in (strategy, mover, queue, *plugins)):
            begin_loading(catalog)
        named = None if strategy is None else load_strategy_class(strategy, catalog)
        loaded, files, queue = load_plugins(plugins, queue, catalog)
        strategy = strategy or _choose_strategy(loaded)
        chosen, origin = named or load_strategy_class(strategy, catalog)
        strategy = strategy if isinstance(strategy, str) else chosen.name
        given = dict(parameters or {})
        own = {name: given.pop(name) for name in list(given) if "." not in name}

        def create(name: str) -> Strategy:
            return create_strategy(load_strategy_class(name, catalog)[0], {}, name)

        moving = load_strategy_class(mover, catalog)[0] if mover and mover != strategy else None
        known = constructor_parameters(chosen, strategy)
        of_moves = constructor_parameters(moving, mover) if moving else {}
        for_moves = {name: own.pop(name) for name in list(own) if name in of_moves and name not in known}
        if unknown := [name for name in own if name not in known]:
            check_missing_prefix(chosen.name, unknown[0], loaded)
        placing = create_strategy(chosen, own, strategy)
        rebalancing = create_strategy(moving, for_moves, mover) if moving else None
        if rebalancing is not None:
            check_rebalance_strategy(rebalancing, placing)
        evaluator = load_evaluator(yardstick, measure or {}, sample, placing, catalog) if yardstick else None
        host = cls(
            placing,
            loaded,
            fallback=None if strict or fallback == strategy else create(fallback),
            parameters=given,
            strict=strict,
            catalog=catalog,
            origin=origin,
            yardstick=evaluator,
            mover=rebalancing,
            watch=watch,
            limits=limits,
            sources=PluginSources(strategy if is_file(strategy) else "", own, files, mover, for_moves),
        )
        queues = [hook.plugin for hook in host.hooks.queues]
        if others := [name for name in queues if name != queue]:
            raise api.PluginError(others[0], "", "is a queue, wanted: with --queue")
        if queue and not queues:
            raise api.PluginError(queue, "", "is no queue, wanted: a function swarmlab_schedule(turn) with @hookimpl")
        host.preemption_budget = preemption_budget
        return host

    def clone(self, strategy: str | type[Strategy] = "", parameters: Mapping[str, Any] | None = None) -> Self:
        """Return a host that decides as this one does and shares no state with it. It has no observers.

        The clone of a live host has its own plugin process, which `caller.close` ends.

        Args:
            strategy: Another strategy for the cluster, as for `load`; empty: a new instance of the same.
            parameters: {"parameter": value} of the other strategy.

        Raises:
            UnknownPlugin: There is no strategy of that name.
            PluginError: It cannot be loaded or is not valid.
        """
        deadlines = copy.copy(self.caller.deadlines)  # The clone's plugins run in a process of their own.
        work = partial(self._clone, strategy, parameters, deadlines)
        if deadlines is None:
            return work()
        caller = PluginCaller(strict=True, deadlines=deadlines, limits=self.caller.limits)
        name = strategy if isinstance(strategy, str) else strategy.name
        try:
            return caller.call_with_timeout(work, name or self.strategy.name, "import", caller.limits.decision)
        except BaseException:
            caller.close()
            raise

    def _clone(
        self, strategy: str | type[Strategy], parameters: Mapping[str, Any] | None, deadlines: DeadlineRunner | None
    ) -> Self:
        own = self.registry

        def renew(old: Strategy, given: Mapping[str, Any]) -> Strategy:
            # A strategy that was created by name is created again: it may have threads, which cannot be copied.
            loaded = own.sources is not NO_SOURCES
            return create_strategy(type(old), given, old.name) if loaded else copy.deepcopy(old)

        origin, sources = own.origin, own.sources
        if strategy:  # A given strategy overrides the cluster's choice.
            cls, origin = load_strategy_class(strategy, own.catalog)
            initial = create_strategy(cls, parameters or {}, strategy if isinstance(strategy, str) else cls.name)
            sources = PluginSources(
                parameters=dict(parameters or {}), rebalance_parameters=sources.rebalance_parameters
            )
        else:
            initial = renew(own.initial, sources.parameters)
        if (rebalancing := own.configured_rebalance_strategy) is not None:
            rebalancing = renew(rebalancing, sources.rebalance_parameters)
            check_rebalance_strategy(rebalancing, initial)
        clone = type(self)(
            initial,
            own.hooks.plugins,
            fallback=self.fallback and renew(self.fallback, {}),
            parameters=own.hooks.options,
            catalog=replace(own.catalog, broken={}, left_out={}),
            origin=origin,
            mover=rebalancing,
            watch=deadlines,
            limits=self.caller.limits,
            sources=sources,
        )
        clone.registry.loaded_hooks = clone.registry.hooks = clone.hooks.without("swarmlab_observe")
        clone.registry.disable(own.disabled)
        clone.hard_terms.add(self.hard_terms.to_bound_services())
        clone.usage_history, clone.lacking_rules = self.usage_history, self.lacking_rules
        clone.differing_plugins = self.differing_plugins
        clone.preemption_budget = self.preemption_budget
        clone.registry.keeps_initial = bool(strategy)
        clone.registry.apply_choices(own.choices)
        return clone

    @property
    def strategy(self) -> Strategy:
        """The cluster's default strategy, which places all tasks whose service and pool select no other."""
        return self.registry.strategy

    def strategies(self) -> tuple[api.StrategyInfo, ...]:
        """Return all strategies that can be selected by name."""
        return list_strategies(self.registry)

    def list_plugins(self) -> tuple[api.PluginInfo, ...]:
        """Return all strategies and plugins, with the faults of those in use."""
        own = self.registry
        used = (*own.strategies_in_use(), *filter(None, (self.fallback, own.configured_rebalance_strategy)))
        initial = {one.name: (type(one), split_spec(spec)[0]) for one, spec in own.started_strategies if spec}
        initial[own.initial.name] = type(own.initial), own.origin
        notes, missing_results = self.list_notes(), own.missing_results
        rows = []
        for row in list_plugins(own.catalog, initial, used, own.hooks.plugins, self.caller.breakers):
            own_notes = tuple(text for name, text in notes if row.in_use and name == row.name)
            error = self.unloaded_rules.get(row.name, "") if row.kind == "plugin" else row.error
            missing = tuple(text for name, text in missing_results if name == row.name)
            rows.append(replace(row, notes=own_notes, error=error, missing_results=missing))
        return tuple(rows)

    def list_aims(self) -> list[str]:
        """Return the plugins' objectives and their custom metrics as "name:direction"; if none, the strategy's aim."""
        aims = [f"{name}:{better}" for name, better in self.measure_names.directions.items() if better]
        return [*aims, *filter(None, map(read_aim, self.hooks.plugins.values()))] or [self.strategy.aim]

    def list_notes(self) -> list[tuple[str, str]]:
        """Return (strategy or plugin name, note) for code that runs without a fault, but probably not as intended."""
        return [(note.plugin, note.text) for note in self.list_coded_notes()]

    def list_coded_notes(self) -> list[PluginNote]:
        """Return the warnings about strategies and plugins as `PluginNote`s, which also have a code for their kind."""
        real_inputs = [] if self.real_time else self.registry.real_inputs
        of_source = [PluginNote(plugin, text) for plugin, text in (*self.registry.uncalled_hooks, *real_inputs)]
        of_moves = warn_of_movers(self.registry) if self.real_time else self.scale_down_notes.list_notes()
        return [*of_source, *self.plugin_notes.list_notes(), *self._explain_idle_scale_downs(), *of_moves]

    def _explain_idle_scale_downs(self) -> Iterator[PluginNote]:
        """Yield a note for each scale-down plugin that has never influenced which replica a simulation removes."""
        hook, why = "swarmlab_scale_down", "it acts only if a service shrinks, and its replicas get different results"
        if self.scaling_platform:
            why = f"{self.scaling_platform} chooses for itself, unlike --platform swarmlab"
        for plugin in dict.fromkeys(each.plugin for each in self.hooks.scale_downs):
            if not (self.real_time or self.plugin_notes.has_effect(plugin, hook)):
                yield PluginNote(plugin, f"{hook} has chosen no replica; {why}", "idle_hook", hook)

    @property
    def shortcuts(self) -> PlanShortcuts | None:
        """The properties that let the scheduler skip planning calls of the cluster's strategy; None: skip no call."""
        if self.real_time or self.registry.pools or self.evaluator is not NO_EVALUATION:
            return None
        return self.traits_of(self.strategy).shortcuts

    def find_simple_traits(self) -> StrategyTraits | None:
        """Return the strategy's traits if a simulated round may use the fast path for groups without labels.

        Return None if each group needs a full plan, for example with node pools, tracing or plan evaluation.
        """
        if not self.is_unwatched or self.registry.pools:
            return None
        traits = self.traits_of(self.registry.strategy)
        return traits if traits.is_separable and self.evaluator is NO_EVALUATION else None

    def plan_groups(
        self, groups: Sequence[Group], view: ClusterView, priorities: Mapping[str, int] | None = None
    ) -> tuple[StrategyPlan, ...]:
        """Return one plan per strategy for its groups. Each plan uses the capacity that earlier plans leave free.

        Higher priorities come first. Within a priority, strategies run in the order of their oldest group.
        `priorities`: {group id: priority to use for this ordering instead of the group's own}.
        """
        parts = self._by_strategy(groups, priorities)
        plans: list[StrategyPlan] = []
        for strategy, own in parts:
            plan, by = self.place(own, view, strategy)
            plans.append(StrategyPlan(tuple(own), plan, by))
            if len(plans) < len(parts):
                view = view.after(plan)
        return tuple(plans)

    def _by_strategy(
        self, groups: Sequence[Group], priorities: Mapping[str, int] | None = None
    ) -> list[tuple[Strategy, list[Group]]]:
        """Return (strategy, groups) pairs in placement order, highest priority first.

        A strategy gets one pair for each priority. Its adjacent pairs are merged if it has `plans_priorities`.
        """
        if len(groups) == 1:
            return [(self.registry.select(groups[0]).strategy, [*groups])]
        parts: dict[tuple[int, Strategy], list[Group]] = {}
        for group in groups:
            priority = priorities.get(group.id, group.priority) if priorities else group.priority
            parts.setdefault((-priority, self.registry.select(group).strategy), []).append(group)
        joined: list[tuple[Strategy, list[Group]]] = []
        for (_, strategy), own in sorted(parts.items(), key=lambda part: part[0][0]):
            if joined and joined[-1][0] is strategy and strategy.plans_priorities:
                joined[-1][1].extend(own)
            else:
                joined.append((strategy, own))
        return joined

    def place(
        self, groups: Sequence[Group], view: ClusterView, chosen: Strategy | None = None
    ) -> tuple[Plan, Strategy]:
        """Return a valid plan and its strategy: the fallback if `chosen`, or the cluster's strategy, fails.

        A plan is discarded if the strategy's own `score` failed meanwhile: without scores all nodes look equal.
        """
        chosen = chosen or self.strategy
        for strategy in (chosen, self.fallback):
            if strategy is None:
                continue
            plan = self._create_plan(strategy, groups, view, {"groups": groups, "view": view})
            if plan is not None and (self.fallback is None or not self.caller.was_blocked(strategy.name, "score")):
                if self.evaluator is not NO_EVALUATION:
                    self.evaluator.evaluate(plan, groups, view, strategy.name, self.caller)
                return plan, strategy
        return Plan(), chosen

    def place_alone(self, strategy: Strategy, group: Group, view: StepwiseView) -> Sequence[Placement]:
        """Place one task without calling `place`: the strategy's `order` chooses among the best feasible nodes.

        The result equals that of `place` if the strategy `follows_order` and no affinity term involves the task.
        """
        work = partial(StepwisePlanner(self, strategy, is_trial=False).place_alone, group, view)
        placement = self._call_strategy(strategy, work, "place", None)
        return () if placement is None else (placement,)

    def would_place(self, groups: Sequence[Group], view: ClusterView) -> Plan | None:
        """Return the plan that the strategies in use would make for the groups; None if one fails.

        This is a dry run: the plan is neither evaluated nor reported to `on_call`.
        """
        placements: list[Placement] = []
        for strategy, own in self._by_strategy(groups):
            plan = self._create_plan(strategy, own, view, None)
            if plan is None:
                return None
            placements += plan.placements
            view = view.after(plan) if own[-1] is not groups[-1] else view
        return Plan(tuple(placements))

    def _call_strategy[T, U](
        self,
        strategy: Strategy,
        work: Callable[[], T],
        hook: str,
        otherwise: U,
        *,
        timeout: api.Duration | None = None,
        arguments: Mapping[str, Any] | None = None,
    ) -> T | U:
        """Return the result of `work`, which calls a method of the strategy; `otherwise` if that fails."""
        if not is_shipped(type(strategy)):
            work = partial(self.plugin_notes.names.record, strategy.name, work)
        result = self.caller.call(work, strategy.name, hook, otherwise, timeout=timeout, arguments=arguments)
        if self.caller.pop_interrupted(strategy.name):
            reset_strategy(strategy)
        return result

    def _create_plan(
        self, strategy: Strategy, groups: Sequence[Group], view: ClusterView, arguments: Mapping[str, Any] | None
    ) -> Plan | None:
        """Return the strategy's validated plan; None if it fails."""

        def work() -> Plan:
            plan = self._plan_until_rules_settle(strategy, groups, view, is_trial=arguments is None)
            if plan.retry_at is not None:
                self._keep_retry(plan.retry_at, view.now)
            return plan

        timeout = None if self.caller.deadlines is None else self.caller.timeout_of(strategy)
        return self._call_strategy(strategy, work, "place", None, timeout=timeout, arguments=arguments)

    def _plan_until_rules_settle(
        self, strategy: Strategy, groups: Sequence[Group], view: ClusterView, *, is_trial: bool
    ) -> Plan:
        """Return the strategy's plan, and plan again if planning raised after a hook had newly been blocked.

        A rule that fails during planning closes nodes that the strategy saw as feasible, which invalidates its plan.
        """
        while True:
            blocks = self.caller.blocks
            try:
                return StepwisePlanner(self, strategy, is_trial=is_trial).plan(groups, view)
            except Exception:
                if self.caller.blocks == blocks:
                    raise

    def _keep_retry(self, at: float, now: api.Instant) -> None:
        """Request a round at a plan's `retry_at`. Raises InvalidResult after too many retries less than 1 ms ahead."""
        self._quick_retries = self._quick_retries + 1 if at - now < api.MILLISECOND else 0
        if self._quick_retries > MAX_QUICK_TURNS:
            raise InvalidResult(f"retry_at was less than 1 ms ahead {MAX_QUICK_TURNS:,} times; it is nanoseconds")
        self._request_round(at)

    def think(self, groups: Sequence[Group], view: ClusterView, called: set[Strategy] | None = None) -> DeferredGroups:
        """Start the strategies' background planning, and return the groups that are deferred until it is done.

        `called` collects the strategies that were already called in this round. Each gets only one batch, since a
        second batch would cancel its search. A strategy that fails defers no group.
        """
        parts: list[DeferredGroups] = []
        called = set() if called is None else called
        for strategy, own in self._by_strategy(groups):
            may_search = type(strategy).plan_in_background is not Strategy.plan_in_background and strategy not in called
            if may_search and any(view.capacity(group).any() for group in own):
                called.add(strategy)
                deferred = self._defer_groups(strategy, own, view)
                parts += [deferred] if deferred.groups else []
        if not parts:
            return DeferredGroups()
        waiting = tuple(group for deferred in parts for group in deferred.groups)
        return DeferredGroups(waiting, min(deferred.after for deferred in parts))

    def _defer_groups(self, strategy: Strategy, groups: Sequence[Group], view: ClusterView) -> DeferredGroups:
        return self._call_strategy(
            strategy,
            lambda: validate_deferred_groups(strategy.plan_in_background(groups, view), groups),
            "think",
            DeferredGroups(),
        )

    def standing(self, strategy: Strategy, group: Group, view: ClusterView) -> Ints | Floats | None:
        """Return the rank of each node by `strategy`, lowest first; None if it fails."""
        return self._call_strategy(
            strategy,
            lambda: validate_standing(strategy.rank(group, view), len(view.nodes)),
            "standing",
            None,
        )

    def order(self, strategy: Strategy, group: Group, view: ClusterView) -> tuple[Ints | Floats, ...] | None:
        """Return the keys by which `strategy` sorts nodes, the most significant first; None if it fails."""
        return self._call_strategy(
            strategy,
            lambda: validate_order(strategy.order(group, view), len(view.nodes)),
            "order",
            None,
        )

    def describe_placement(self, group: Group, view: ClusterView) -> tuple[str, str]:
        """Return the name of the group's strategy, and its `describe_placement` text, which may be empty."""
        strategy = self.registry.select(group).strategy
        return strategy.name, self._call_strategy(
            strategy, lambda: check_type(strategy.describe_placement(group, view), str), "describe_placement", ""
        )

    def rebalance(self, view: ClusterView, trigger: Trigger, by: MoveProposer | Strategy | None = None) -> Moves:
        """Return the validated moves of `by`, by default of the first proposer in use; none if it fails."""
        by = by or next(iter(self.registry.proposers), self.strategy)
        source = by.source if isinstance(by, MoveProposer) else by
        if isinstance(source, HookFunction):
            return self._call_rebalancer(source, view, trigger)
        return self._call_strategy(
            source,
            lambda: validate_result(
                source.rebalance, validate_moves, call_located(source.rebalance, view, trigger), view
            ),
            "rebalance",
            Moves(),
            timeout=self.caller.timeout_of(source),
            arguments={"view": view, "trigger": trigger},
        )


def _choose_strategy(plugins: Mapping[str, Any]) -> str:
    """Return the default strategy's name: `rebalance`, or `spread` if a plugin already moves tasks."""
    return "spread" if any("swarmlab_rebalance" in hooks_of(plugin) for plugin in plugins.values()) else MOVER
