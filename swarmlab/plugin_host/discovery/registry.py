"""Plugin registry: the strategies and plugins of a cluster, and which strategy places which tasks."""

import shlex
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec import field

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.plugin.groups import Group
from swarmlab.plugin.move_rules import MoveRules
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin_host.discovery.loading import Catalog, is_file, load_offers, load_strategy_class, look_up
from swarmlab.plugin_host.discovery.uncalled_hooks import (
    find_missing_results,
    find_real_inputs,
    inspect_hooks,
    merge_uncalled,
)
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, HookImplementations
from swarmlab.plugin_host.hooks.validation import (
    coerce_parameter,
    constructor_parameters,
    validate_rebalance_interval,
    validate_strategy_class,
)

#: Label that selects a strategy, on the cluster object or on a service.
STRATEGY_LABEL = "swarmlab.strategy"
#: Prefix of the cluster object's labels that select a node pool's strategy. The pool's name follows.
POOL_LABELS = "swarmlab.strategy.pool."
#: Label of the cluster object that records who last set or removed its strategy, as "NAME TIME". The label for a pool
#: has the suffix ".POOL".
CHOSEN_BY = "swarmlab.strategy.by"
#: Constraint key of the node label that assigns a node to a pool.
NODE_POOL = "node.labels.swarmlab.pool"
#: {strategy: parameters that it no longer has}. Older clusters and recordings may still contain them.
_RETIRED = dict.fromkeys(("lasting", "lasting-moves", "optimal", "optimal-moves"), ("legacy",))


class Choice(api.Value, frozen=True):
    """Name of a strategy, with its parameters as strings."""

    name: str
    parameters: Mapping[str, str] = field(default_factory=dict)

    @property
    def text(self) -> str:
        """The choice as a label value, "NAME KEY=VALUE ...", with the parameters sorted by name."""
        pairs = (f"{key}={value}" for key, value in sorted(self.parameters.items()))
        return " ".join((self.name, *map(shlex.quote, pairs)))


class Choices(api.Value, frozen=True):
    """The strategies that the cluster object's labels select, as unvalidated "NAME KEY=VALUE ..." strings."""

    #: The choice for the whole cluster; empty: the strategy that the managers were started with.
    cluster: str = ""
    #: {node pool: its choice}
    pools: Mapping[str, str] = field(default_factory=dict)

    def changed(self, before: Choices) -> tuple[tuple[str, str, str], ...]:
        """Return (pool, old choice, new choice) for each changed choice. The pool "" is the whole cluster."""
        pairs = [("", before.cluster, self.cluster)]
        pairs += [
            (pool, before.pools.get(pool, ""), self.pools.get(pool, ""))
            for pool in sorted({*before.pools, *self.pools})
        ]
        return tuple(pair for pair in pairs if pair[1] != pair[2])


def parse_choice(text: str) -> Choice:
    """Return the choice that `text` describes.

    Raises:
        InvalidSpec: It names no strategy, or has a word that is not KEY=VALUE.
    """
    try:
        words = shlex.split(text)
    except ValueError as error:
        raise api.InvalidSpec(f"strategy {text!r}: {error}") from None
    if not words:
        raise api.InvalidSpec(f"strategy {text!r}, wanted: NAME or NAME KEY=VALUE ...")
    parameters = {}
    for word in words[1:]:
        key, sign, value = word.partition("=")
        if not key or not sign:
            raise api.InvalidSpec(f"strategy {text!r}: {word!r}, wanted: KEY=VALUE")
        parameters[key] = value
    return Choice(words[0], parameters)


def drop_retired[V](strategies: Iterable[str], parameters: Mapping[str, V]) -> dict[str, V]:
    """Return stored parameters without those that the strategies no longer have."""
    retired = {key for name in strategies for key in _RETIRED.get(name, ())}
    return {key: value for key, value in parameters.items() if key not in retired}


def upgrade_choice(text: str) -> str:
    """Return a stored strategy choice without the parameters that no longer exist. Invalid input is unchanged."""
    if text.lstrip().startswith(tuple(_RETIRED)):  # Each decision reads its label, and parsing takes time.
        with suppress(api.InvalidSpec):
            choice = parse_choice(text)
            if (kept := drop_retired([choice.name], choice.parameters)) != choice.parameters:
                return Choice(choice.name, kept).text
    return text


def choices_of(labels: Mapping[str, str]) -> Choices:
    """Return the choices in the labels of a cluster object; an empty value is no choice."""
    pools = {
        key.removeprefix(POOL_LABELS).casefold(): upgrade_choice(text.strip())
        for key, text in sorted(labels.items())
        if key.startswith(POOL_LABELS)
    }
    return Choices(
        upgrade_choice(labels.get(STRATEGY_LABEL, "").strip()),
        {pool: text for pool, text in pools.items() if pool and text},
    )


def with_choice(labels: Mapping[str, str], pool: str, text: str, by: str) -> dict[str, str]:
    """Return the cluster's labels with the strategy of `pool` set to `text`, and `by` recorded as its author.

    The pool "" is the whole cluster. An empty `text` removes the choice.
    """
    label = f"{POOL_LABELS}{pool}" if pool else STRATEGY_LABEL
    found = {key: value for key, value in labels.items() if key.casefold() != label.casefold()}
    return {**found, **({label: text} if text else {}), by_label(pool): by}


def by_label(pool: str) -> str:
    """Return the key of the label that records who set the pool's strategy. The pool "" is the whole cluster."""
    return f"{CHOSEN_BY}.{pool.casefold()}" if pool else CHOSEN_BY


def pool_of(constraints: Iterable[str]) -> str:
    """Return the pool that the constraints name, in lower case; "" if they name none, or several."""
    pools = set()
    for constraint in constraints:
        key, sign, value = constraint.partition("==")
        prefix, _, label = key.strip().partition("swarmlab.")
        if sign and f"{prefix.lower()}swarmlab.{label}" == NODE_POOL:
            pools.add(value.strip().casefold())
    return pools.pop() if len(pools) == 1 else ""


#: Values of the label `MoveRules.POLICY` that exclude a service from automatic moves.
_NO_AUTOMATIC_MOVES = ("never", "plan")


class SelectedStrategy(NamedTuple):
    """Selected strategy, and why it was selected."""

    strategy: Strategy
    #: "start", "cluster", "pool NAME" or "service".
    source: str


class MoveProposer(NamedTuple):
    """A strategy that moves tasks, or an implementation of `swarmlab_rebalance`."""

    #: Name of the strategy or plugin.
    name: str
    #: "rebalance" for a strategy, "swarmlab_rebalance" for a plugin. The circuit breaker uses this name.
    hook: str
    #: The strategy's objective (`Strategy.aim`); "none" for a plugin.
    aim: str
    #: Interval between periodic calls; 0: no periodic calls.
    every: api.Duration
    source: Strategy | HookFunction


def to_proposer(strategy: Strategy) -> MoveProposer:
    """Return the proposer that calls `strategy.rebalance`. Raises PluginError if `rebalance_every` is invalid."""
    every = validate_rebalance_interval(strategy, strategy.name, can_move=can_rebalance(strategy))
    return MoveProposer(strategy.name, "rebalance", strategy.aim, every, strategy)


class PluginSources(NamedTuple):
    """Files and parameters that a host was loaded from, for a reload."""

    #: "./file.py:Class" of the strategy; empty if it is installed.
    strategy: str = ""
    parameters: Mapping[str, Any] = {}
    #: {plugin: "./file.py" or "./file.py:Class"}
    plugins: Mapping[str, str] = {}
    #: Name and parameters of the configured rebalance strategy.
    rebalance_strategy: str = ""
    rebalance_parameters: Mapping[str, Any] = {}


NO_SOURCES = PluginSources()
#: Strategy that plans moves on request if the cluster's own strategy does not.
MOVER = "rebalance"


class PluginRegistry:
    """Strategies and plugins of one cluster, or of one arm of an experiment.

    A *choice* is a strategy name with parameters, stored in a label. A task group uses the choice of its service, else
    of its node pool, else of the cluster. A choice whose strategy this manager cannot create is skipped, and reported
    once.

    Args:
        initial: Strategy that the host was started with: it places everything without a choice.
        hooks: Plugins in use, and their hook implementations.
        catalog: Strategies and plugins that can be selected by name.
        origin: Module or file of `initial`.
        rebalancing: Strategy that moves tasks, if another one than the cluster's does.
        sources: Files and parameters of the strategies and plugins in use.
        report: Called with the error of each choice that fails.
    """

    def __init__(
        self,
        initial: Strategy,
        hooks: HookImplementations,
        catalog: Catalog,
        origin: str,
        rebalancing: Strategy | None,
        sources: PluginSources,
        report: Callable[[api.PluginError], None],
    ) -> None:
        validate_strategy_class(type(initial), origin or type(initial).__name__)
        self.initial, self.origin = initial, origin
        #: `loaded_hooks` has the implementations of all plugins; `hooks` omits those of disabled plugins.
        self.loaded_hooks = self.hooks = hooks
        #: Names of the plugins that an operator has disabled, including plugins that this manager has not loaded.
        self.disabled: frozenset[str] = frozenset()
        self.catalog = catalog
        self.sources = sources
        #: Incremented by each change of the hooks. Caches of plugin results depend on it.
        self.generation = 0
        #: The choices that were last applied.
        self.choices = Choices()
        #: Whether `apply_choices` ignores the cluster-wide choice. True in a clone that was given its own strategy.
        self.keeps_initial = False
        #: Whether a service's label can select its strategy. False when another scheduler is simulated.
        self.reads_labels = True
        #: Rebalance strategy, if it is configured separately.
        self.configured_rebalance_strategy = rebalancing
        #: {pool: its strategy}
        self.pools: Mapping[str, Strategy] = {}
        self._default = SelectedStrategy(initial, "start")
        self._report = report
        #: Cache: {"NAME KEY=VALUE ...": the strategy created from it, or the error of that attempt}.
        self._created: dict[str, Strategy | api.PluginError] = {}
        #: {name: strategy} of the rebalance strategies that were requested by name.
        self._requested: dict[str, Strategy] = {}
        #: The rebalance strategy, if any, then the implementations of `swarmlab_rebalance`. Empty: no automatic moves.
        self.proposers = self._collect_proposers()
        #: (name, which of its definitions are called) for each strategy given at startup, and for each plugin.
        self.strategy_usages = [(one.name, inspect_hooks(type(one), spec)) for one, spec in self.started_strategies]
        self._plugin_usages = [
            (name, inspect_hooks(plugin, sources.plugins.get(name, ""))) for name, plugin in hooks.plugins.items()
        ]

    @property
    def uncalled_hooks(self) -> tuple[tuple[str, str], ...]:
        """(strategy or plugin name, warning) for each hook function or strategy class that is never called."""
        return merge_uncalled([*self._plugin_usages, *self.strategy_usages])

    @property
    def missing_results(self) -> list[tuple[str, str]]:
        """(plugin name, warning) for each filter with a code path that returns no valid result."""
        return [(name, text) for name, plugin in self.hooks.plugins.items() for text in find_missing_results(plugin)]

    @property
    def real_inputs(self) -> list[tuple[str, str]]:
        """(strategy or plugin name, note) for code that reads the real clock or an unseeded random generator."""
        subjects = (*self.hooks.plugins.items(), *((one.name, type(one)) for one, _ in self.started_strategies))
        return [(name, text) for name, subject in subjects for text in find_real_inputs(subject)]

    @property
    def strategy(self) -> Strategy:
        """The cluster's default strategy, which places all tasks whose service and pool select no other."""
        return self._default.strategy

    @property
    def rebalance_strategy(self) -> Strategy | None:
        """Strategy that moves tasks automatically; None if there is none."""
        return self._rebalance_strategy_beside(self.strategy)

    @property
    def started_strategies(self) -> list[tuple[Strategy, str]]:
        """(strategy, file spec) of the startup placement strategy and of the separate rebalance strategy, if any.

        The spec is "./file.py:Class", or "" for an installed strategy.
        """
        found = [(self.initial, self.sources.strategy)]
        if self.configured_rebalance_strategy is not None:
            spec = self.sources.rebalance_strategy
            found.append((self.configured_rebalance_strategy, spec if is_file(spec) else ""))
        return found

    @property
    def moving_plugins(self) -> tuple[str, ...]:
        """Names of the plugins that propose moves."""
        return tuple(dict.fromkeys(one.plugin for one in self.hooks.by_hook["swarmlab_rebalance"]))

    @property
    def proposer_names(self) -> tuple[str, ...]:
        """Names of the strategy and plugins that propose moves, without duplicates."""
        return tuple(dict.fromkeys(one.name for one in self.proposers))

    def find_rebalance_strategy(self, name: str = "") -> Strategy:
        """Return the strategy for a requested rebalance: `name`, else the one in use, else the built-in default.

        A strategy that is not in use gets its default parameters.

        Raises:
            UnknownPlugin: There is no strategy of that name.
            PluginError: It moves no tasks, or its aim is opposite to that of the cluster's strategy.
        """
        used = (self.rebalance_strategy, self.strategy)
        found = next((own for own in used if own is not None and name == own.name), None if name else used[0])
        if found is None:
            name = name or MOVER
            found = self._requested.get(name) or create_strategy(load_strategy_class(name, self.catalog)[0], {}, name)
            self._requested[name] = found
        check_rebalance_strategy(found, self.strategy)
        return found

    def find_proposers(self, name: str = "") -> tuple[MoveProposer, ...]:
        """Return the strategies and plugins that plan a requested rebalance.

        By default these are the proposers in use, or the built-in strategy `rebalance` if there are none.

        `name` is a strategy, or a plugin in use. Raises the same errors as `find_rebalance_strategy`.
        """
        found = tuple(one for one in self.proposers if name in ("", one.name))
        if not found and name in self.hooks.plugins and name not in self.catalog.strategies:
            raise api.PluginError(name, "", "moves no tasks, wanted: a plugin with the hook swarmlab_rebalance")
        if found and isinstance(found[0].source, Strategy):
            check_rebalance_strategy(found[0].source, self.strategy)
        return found or (to_proposer(self.find_rebalance_strategy(name)),)

    def _collect_proposers(self) -> tuple[MoveProposer, ...]:
        strategy = self.rebalance_strategy
        found = [] if strategy is None else [to_proposer(strategy)]
        for one in self.hooks.by_hook["swarmlab_rebalance"]:
            every = validate_rebalance_interval(self.hooks.plugins[one.plugin], one.plugin, can_move=True)
            found.append(MoveProposer(one.plugin, "swarmlab_rebalance", "none", every, one))
        return tuple(found)

    def strategies_in_use(self) -> tuple[Strategy, ...]:
        """Return all strategies that were created, the cluster's first."""
        others = [one for one in (*self._created.values(), self.initial) if isinstance(one, Strategy)]
        return tuple(dict.fromkeys((self.strategy, *others)))

    def classes(self) -> dict[str, tuple[type[Strategy], str]]:
        """Return {name: (class, origin)} of all strategies that can be chosen and loaded."""
        return {**load_offers(self.catalog.strategies)[0], self.initial.name: (type(self.initial), self.origin)}

    def get_or_create(self, text: str) -> Strategy:
        """Return the strategy of a choice. Raises InvalidSpec, UnknownPlugin, PluginError."""
        choice = parse_choice(text)
        known = self._created.get(choice.text)
        if isinstance(known, Strategy):
            return known
        if choice.name == self.initial.name:
            cls, origin = type(self.initial), self.origin
        elif is_file(choice.name):
            wanted = "wanted a name; a cluster loads a strategy from a file only at its start, with --strategy"
            raise api.UnknownPlugin(choice.name, wanted)
        else:
            cls, origin = look_up(choice.name, self.catalog.strategies, "strategy", self.catalog)
        found = create_strategy(cls, choice.parameters, origin)
        self._created[choice.text] = found
        return found

    def select(self, group: Group) -> SelectedStrategy:
        """Return the strategy of the group, and why it was selected."""
        text = group.labels.get(STRATEGY_LABEL)
        if text and self.reads_labels:
            own = self._try_choice(upgrade_choice(text))
            if own is not None:
                return SelectedStrategy(own, "service")
        if self.pools:
            pool = pool_of(group.constraints)
            if pool in self.pools:
                return SelectedStrategy(self.pools[pool], f"pool {pool}")
        return self._default

    def apply_choices(self, choices: Choices) -> tuple[tuple[str, str, str], ...]:
        """Use these strategies from the next decision on, and return (pool, old, new) for each changed choice."""
        if self.keeps_initial:
            choices = Choices("", choices.pools)
        changed = choices.changed(self.choices)
        if changed:
            self._apply(choices)
        return changed

    def _apply(self, choices: Choices) -> None:
        self.choices = choices
        own = self._try_choice(choices.cluster) if choices.cluster else None
        self._default = (
            SelectedStrategy(self.initial, "start") if own in (None, self.initial) else SelectedStrategy(own, "cluster")
        )
        found = ((pool, self._try_choice(text)) for pool, text in choices.pools.items())
        self.pools = {pool: strategy for pool, strategy in found if strategy is not None}
        self.proposers = self._collect_proposers()

    def replace(self, other: PluginRegistry) -> None:
        """Adopt the plugins and startup strategies of `other`, after a reload.

        If the initial strategy was replaced, the strategies that labels select are created again.
        """
        self.loaded_hooks, self.sources = other.loaded_hooks, other.sources
        self.strategy_usages, self._plugin_usages = other.strategy_usages, other._plugin_usages
        self.configured_rebalance_strategy = other.configured_rebalance_strategy
        if other.initial is not self.initial:
            self.initial, self.origin = other.initial, other.origin
            self._created.clear()
            self._apply(self.choices)
        self._select_hooks()

    def disable(self, names: Iterable[str]) -> None:
        """Disable exactly the plugins in `names` from the next decision on, and enable all others."""
        disabled = frozenset(names)
        if disabled != self.disabled:
            self.disabled = disabled
            self._select_hooks()

    def _select_hooks(self) -> None:
        self.hooks = self.loaded_hooks.without_plugins(self.disabled)
        self.proposers = self._collect_proposers()
        self.generation += 1

    def check_service(self, labels: Mapping[str, str], constraints: tuple[str, ...]) -> None:
        """Raise InvalidSpec if a service's strategy is invalid, or conflicts with the cluster's rebalancing."""
        text = labels.get(STRATEGY_LABEL)
        if text is None:
            chosen = self.pools.get(pool_of(constraints))
        else:
            chosen = self._check_choice(upgrade_choice(text), f"label {STRATEGY_LABEL}")
        if chosen is None:
            return
        if text is not None:
            self._check_moves(chosen, self.strategy, f"label {STRATEGY_LABEL}={text}")
        if labels.get(MoveRules.POLICY) in _NO_AUTOMATIC_MOVES:
            return
        where = f"pool {pool_of(constraints)}" if text is None else f"label {STRATEGY_LABEL}={text}"
        remedy = f"label the service {MoveRules.POLICY}=never, or choose another strategy"
        _check_aims(self.rebalance_strategy, chosen, where, remedy)

    def check_choices(
        self, choices: Choices, services: Mapping[str, tuple[Mapping[str, str], tuple[str, ...]]]
    ) -> None:
        """Raise InvalidSpec if a choice is not valid, or conflicts with another choice or a service.

        `services`: {name: (labels, constraints)}.
        """
        cluster = self._check_choice(choices.cluster, "cluster") if choices.cluster else self.initial
        rebalancing = self._rebalance_strategy_beside(cluster)
        _check_aims(rebalancing, cluster, "cluster", "choose another strategy")
        pools = {pool: self._check_choice(text, f"pool {pool}") for pool, text in choices.pools.items()}
        for pool, strategy in pools.items():
            self._check_moves(strategy, cluster, f"pool {pool}")
            _check_aims(rebalancing, strategy, f"pool {pool}", "choose another strategy for one of them")
        for name, (labels, constraints) in services.items():
            text = labels.get(STRATEGY_LABEL)
            own = self._try_choice(upgrade_choice(text)) if text else pools.get(pool_of(constraints))
            if own is not None and labels.get(MoveRules.POLICY) not in _NO_AUTOMATIC_MOVES:
                remedy = f"label it {MoveRules.POLICY}=never, or choose another strategy"
                _check_aims(rebalancing, own, f"service {name} is placed by {own.name}", remedy)

    def _rebalance_strategy_beside(self, cluster: Strategy) -> Strategy | None:
        return self.configured_rebalance_strategy or (cluster if can_rebalance(cluster) else None)

    def _check_choice(self, text: str, where: str) -> Strategy:
        try:
            return self.get_or_create(text)
        except api.SwarmlabError as error:
            raise api.InvalidSpec(f"{where}: {error}") from error

    def _check_moves(self, strategy: Strategy, cluster: Strategy, where: str) -> None:
        if can_rebalance(strategy) and strategy.name != cluster.name:
            raise api.InvalidSpec(
                f"{where}: {strategy.name} moves tasks, but only the cluster's strategy, {cluster.name}, may do that; "
                f"choose {strategy.name} for the cluster, or here a strategy that only places tasks"
            )

    def _try_choice(self, text: str) -> Strategy | None:
        """Return the strategy for "NAME KEY=VALUE ..."; None if it cannot be created, which is reported once."""
        known = self._created.get(text)
        if known is None:
            try:
                known = self.get_or_create(text)
            except api.PluginError as error:
                known = error
            except api.InvalidSpec as error:
                known = api.PluginError(hide_logins(text), "", str(error))
            self._created[text] = known
            if isinstance(known, api.PluginError):
                self._report(known)
        return known if isinstance(known, Strategy) else None


def can_rebalance(strategy: Strategy) -> bool:
    """Return whether the strategy can move tasks."""
    return type(strategy).rebalance is not Strategy.rebalance


def _check_aims(rebalancing: Strategy | None, other: Strategy, where: str, remedy: str) -> None:
    """Raise InvalidSpec if one of the strategies would undo what the other one does."""
    if rebalancing is not None and are_opposed(rebalancing, other):
        aims = f"{rebalancing.name} moves tasks to {rebalancing.aim} them, and {other.name} places to {other.aim} them"
        raise api.InvalidSpec(f"{where}: {aims}; {remedy}")


def check_rebalance_strategy(rebalancing: Strategy, placing: Strategy) -> None:
    """Check that `rebalancing` can move the tasks that `placing` places.

    Raises:
        PluginError: It moves no tasks, or has the opposite aim.
    """
    if not can_rebalance(rebalancing):
        raise api.PluginError(
            rebalancing.name, "", "moves no tasks; 'swarmlab strategy ls' shows the strategies that do"
        )
    if are_opposed(rebalancing, placing):
        raise api.PluginError(
            rebalancing.name,
            "",
            f"it {rebalancing.aim}s tasks, but the placement strategy {placing.name} "
            f"{placing.aim}s them; use strategies with the same objective for placement and rebalancing",
        )


def create_strategy(cls: type[Strategy], given: Mapping[str, Any], origin: str) -> Strategy:
    """Return an instance of the class with these parameters; strings are converted. Raises PluginError."""
    known = constructor_parameters(cls, origin)
    values = {}
    for name, value in given.items():
        if name not in known:
            there = ", ".join(known) or "none"
            raise api.PluginError(cls.name, "", f"has no parameter {name!r}; there are: {there}")
        values[name] = coerce_parameter(value, known[name], cls.name, f"the parameter {name}")
    try:
        created = cls(**values)
    except api.PluginError:
        raise
    except Exception as error:
        raise api.PluginError(cls.name, "", f"its constructor raised {api.summarize_exception(error)}") from error
    validate_rebalance_interval(created, cls.name, can_move=can_rebalance(created))
    created._created_with = values
    return created


def reset_strategy(strategy: Strategy) -> None:
    """Reset a strategy's attributes to those of a new instance, since an interrupted call may have corrupted them."""
    if strategy._created_with is not None:
        vars(strategy).update(vars(create_strategy(type(strategy), strategy._created_with, strategy.name)))


def are_opposed(one: Strategy | type[Strategy], other: Strategy | type[Strategy]) -> bool:
    """Return whether one strategy spreads and the other packs, so that each would undo the other's decisions."""
    return {one.aim, other.aim} == {"spread", "pack"}
