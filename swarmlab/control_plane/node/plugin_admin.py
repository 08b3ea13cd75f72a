"""Administration of the strategies and plugins of a running manager: checks, lists, reloads, disables."""

from collections.abc import Callable, Collection, Mapping
from difflib import get_close_matches
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.control_plane.manager.policy import read_policy
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.arm_names import name_running_arm
from swarmlab.plugin_host.discovery.registry import (
    STRATEGY_LABEL,
    by_label,
    choices_of,
    parse_choice,
    pool_of,
    upgrade_choice,
)
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.reload import replace_code
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.scheduling.scheduler.plugin_state import load_plugin_state, save_plugin_state
from swarmlab.scheduling.scheduler.scheduler import warning_records

#: Records an event: (component, name, fields).
Recorder = Callable[[str, str, Mapping[str, Any]], None]


def read_strategy_name(view: Snapshot) -> str:
    """Return the name of the strategy that is stored in the cluster; empty if it has that of its managers' flags."""
    cluster = view.cluster()
    chosen = choices_of(cluster.spec.annotations.labels).cluster.split() if cluster is not None else []
    stored = read_policy(cluster)
    return chosen[0] if chosen else stored.policy.strategy if stored else ""


class PluginAdmin:
    """Handles requests about the strategies and plugins of one manager. Called between two decisions.

    `give_turn` lets the scheduler decide, and `plan_moves` the rebalancer. `run_reload` wraps each reload.
    """

    def __init__(
        self,
        host: Host,
        scheduler: Scheduler,
        record: Recorder,
        clock: Callable[[], api.Instant],
        give_turn: Callable[[], None] = lambda: None,
        plan_moves: Callable[[], None] = lambda: None,
        run_reload: Callable[[Callable[[], tuple[str, ...]]], tuple[str, ...]] = lambda reload: reload(),
        is_leader: Callable[[], bool] = lambda: True,
    ) -> None:
        self._run_reload = run_reload
        self._is_leader = is_leader
        self._give_turn = give_turn
        self._plan_moves = plan_moves
        self._host = host
        self._scheduler = scheduler
        self._record = record
        self._clock = clock

    def check(self, changes: api.Changes, view: Snapshot) -> None:
        """Raise InvalidSpec if a request selects strategies that do not exist or that conflict.

        Unchanged settings are not checked, so that stored objects can always be changed.
        """
        for group in changes.groups:
            for action in group:
                if isinstance(action, api.Create | api.Update):
                    if isinstance(action.object, api.Service):
                        self._check_service(action.object, view)
                    elif isinstance(action.object, api.Cluster):
                        self._check_cluster(action.object, view)

    def strategies_in_use(
        self, view: Snapshot, service_id: api.ServiceId | None = None
    ) -> tuple[api.ChosenStrategy, ...]:
        """Return the strategies in use: the cluster's, then those of pools. With `service_id`, only that service's.

        Raises `NotFound` if the service does not exist.
        """
        cluster = view.cluster()
        labels = cluster.spec.annotations.labels if cluster is not None else {}
        choices, registry = choices_of(labels), self._host.registry

        def chosen(source: str, strategy: Strategy, pool: str = "") -> api.ChosenStrategy:
            if source == "start":
                return self._to_chosen_strategy(source, strategy, "", "")
            text = choices.pools[pool] if pool else choices.cluster
            return self._to_chosen_strategy(source, strategy, text, labels.get(by_label(pool), ""))

        if service_id is not None:
            group = self._scheduler.view_for(view, self._clock(), self._host).group_of(service_id)
            resolved = registry.select(group)
            if resolved.source == "service":
                text = upgrade_choice(group.labels[STRATEGY_LABEL])
                return (self._to_chosen_strategy("service", resolved.strategy, text, ""),)
            pool = pool_of(group.constraints) if resolved.source not in ("start", "cluster") else ""
            return (chosen(resolved.source, resolved.strategy, pool),)
        source = "start" if self._host.strategy is registry.initial else "cluster"
        pools = [chosen(f"pool {pool}", strategy, pool) for pool, strategy in registry.pools.items()]
        return (chosen(source, self._host.strategy), *pools)

    def cluster_strategy_name(self, view: Snapshot) -> str:
        """Return the name of the cluster's strategy, by this manager's state. It need not lead."""
        return read_strategy_name(view) or self._host.registry.initial.name

    def name_arm(self, view: Snapshot) -> str:
        """Return `cluster_strategy_name` with the plugins in use, as `ab` names an arm."""
        return name_running_arm(self._host.registry, self.cluster_strategy_name(view))

    @property
    def proposer_names(self) -> tuple[str, ...]:
        """Names of the strategy and the plugins that move running tasks."""
        return self._host.registry.proposer_names

    @property
    def plugin_names(self) -> tuple[str, ...]:
        """Names of the plugins that this manager has loaded."""
        return tuple(self._host.hooks.plugins)

    def disable(self, view: Snapshot, name: str, by: str, elsewhere: Collection[str]) -> api.Changes:
        """Return the changes that disable a plugin in the whole cluster. `elsewhere`: those of other processes.

        Raises:
            UnknownPlugin: The cluster has no plugin of that name.
        """
        state = load_plugin_state(view)
        self._check_name(name, {*self.plugin_names, *elsewhere, *state.disabled})
        return save_plugin_state(view, replace(state, disabled={name: by or "somebody", **state.disabled}))

    def enable(self, view: Snapshot, name: str, elsewhere: Collection[str]) -> api.Changes:
        """Return the changes that undo `disable`. Raises the same errors."""
        state = load_plugin_state(view)
        self._check_name(name, {*self.plugin_names, *elsewhere, *state.disabled})
        others = {each: by for each, by in state.disabled.items() if each != name}
        return save_plugin_state(view, replace(state, disabled=others))

    def _check_name(self, name: str, known: Collection[str]) -> None:
        if name in known:
            return
        why = f"the cluster has no plugin of that name. Its plugins: {', '.join(sorted(known))}"
        if any(strategy.name == name for strategy in self._host.registry.strategies_in_use()):
            why = "it is a strategy, wanted: a plugin. A strategy that fails is replaced by `spread`"
        raise api.UnknownPlugin(name, why, get_close_matches(name, sorted(known), n=3, cutoff=0.6))

    def reload(self, view: Snapshot, name: str, by: str) -> tuple[str, ...]:
        """Reload that plugin or strategy from its file, or all if `name` is empty. Return their names.

        Each is loaded, checked and tried on the present view first. If that fails, the old code starts again.

        Raises:
            UnknownPlugin: There is no plugin or strategy of that name, or it has no file.
            PluginError: It cannot be used.
        """

        def replace_plugins() -> tuple[str, ...]:
            return replace_code(
                self._host,
                name,
                lambda host: self._scheduler.view_for(view, self._clock(), host),
                is_leader=self._is_leader(),
            )

        try:
            names = self._run_reload(replace_plugins)
        except api.SwarmlabError as error:
            self._record("plugins", "plugin-reload-failed", {"plugin": name, "by": by, "error": str(error)})
            self._give_turn()  # If the old code has gone or returned, pending tasks get a new reason or a node.
            raise
        for reloaded_name in names:
            self._record("plugins", "plugin-reloaded", {"plugin": reloaded_name, "by": by})
        for warning in warning_records(self._host, view):
            self._record("plugins", warning.name, warning.fields)
        self._give_turn()
        self._plan_moves()
        return names

    def _to_chosen_strategy(self, source: str, strategy: Strategy, text: str, by: str) -> api.ChosenStrategy:
        parameters = dict(parse_choice(text).parameters) if text else {}
        if source == "start":
            parameters = {key: str(value) for key, value in self._host.registry.sources.parameters.items()}
        parameters = {key: hide_logins(value) for key, value in parameters.items()}
        formula = strategy.formula() or "unknown"
        if scorers := dict.fromkeys(scorer.plugin for scorer in self._host.hooks.scorers):
            formula += f"; added: weight x score of {', '.join(scorers)}"
        return api.ChosenStrategy(source=source, name=strategy.name, parameters=parameters, formula=formula, by=by)

    def _check_service(self, service: api.Service, view: Snapshot) -> None:
        settings = _strategy_settings(service)
        before = view.service(service.id)
        if before is None or _strategy_settings(before) != settings:
            self._host.registry.check_service(*settings)

    def _check_cluster(self, cluster: api.Cluster, view: Snapshot) -> None:
        choices = choices_of(cluster.spec.annotations.labels)
        before = view.cluster()
        if before is None or choices_of(before.spec.annotations.labels) != choices:
            services = {service.spec.annotations.name: _strategy_settings(service) for service in view.services()}
            self._host.registry.check_choices(choices, services)


def _strategy_settings(service: api.Service) -> tuple[Mapping[str, str], tuple[str, ...]]:
    labels = {key: text for key, text in service.spec.annotations.labels.items() if key.startswith("swarmlab.")}
    placement = service.spec.task.placement
    return labels, tuple(placement.constraints) if placement is not None else ()
