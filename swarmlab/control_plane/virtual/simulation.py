"""What the simulated clusters share: the port through which observers read them, and the way to load their host.

`SimCluster` simulates each message, `VirtualCluster` only a manager's components, and `PoolCluster` only counts the
resources of one machine. Metrics and samples read all three as an `ObservedCluster`, so they need no run of their own.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Protocol

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import SETTING_PREFIX
from swarmlab.framework.component.virtual_time import EventQueue
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.loading import Catalog, with_default_plugins
from swarmlab.plugin_host.discovery.registry import check_rebalance_strategy
from swarmlab.plugin_host.hooks.validation import require_decisions
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class ObservedCluster(Protocol):
    """A simulated cluster, as its observers read it. No member affects the decisions of the run."""

    events: EventQueue
    host: Host
    #: Number of moves so far.
    moves: int

    @property
    def elapsed(self) -> api.Duration:
        """Virtual time since the start."""

    @property
    def view(self) -> Snapshot:
        """All objects, also the tasks that wait."""

    def current_view(self) -> SchedulerView:
        """Return the view that a scheduler would have now."""

    def placement(self) -> tuple[NodeColumns, Snapshot]:
        """Return the load of the nodes, and a snapshot with the nodes and services. This calls no plugin."""

    def count_waiting(self) -> int:
        """Return the number of tasks that wait for a node."""

    def has_power(self, node_id: api.NodeId) -> bool:
        """Return whether a machine has not failed, whatever the managers have noticed."""

    def call_at(self, at: api.Instant, observe: Callable[[], None]) -> None:
        """Call `observe` while `placement` and `count_waiting` have the values of this instant.

        The call may come as late as the next change, and so not at all.
        """


class CommittingCluster(ObservedCluster, Protocol):
    """A simulated cluster with a store."""

    def subscribe(self, callback: Callable[[Committed], None]) -> None:
        """Call `callback` with each further commit."""


class SampleTimer:
    """Calls `on_sample` with instants at intervals of `every`, which the callback may change."""

    def __init__(self, cluster: ObservedCluster, every: api.Duration, on_sample: Callable[[api.Instant], None]) -> None:
        self.every = every
        self._cluster, self._on_sample = cluster, on_sample
        self._due = api.after(cluster.events.now, every)
        self._is_finished = False
        cluster.call_at(self._due, partial(self._on_due, self._due))

    def finish(self) -> None:
        """Make the calls that are left until now, and no later ones."""
        self.catch_up()
        self._is_finished = True

    def catch_up(self) -> None:
        """Make the calls that are due until now."""
        while not self._is_finished and self._due <= self._cluster.events.now:
            self._sample()

    def _on_due(self, due: api.Instant) -> None:
        if self._is_finished:
            return
        if due == self._due:  # Otherwise `catch_up` has made the call.
            self._sample()
        self._cluster.call_at(self._due, partial(self._on_due, self._due))

    def _sample(self) -> None:
        self._on_sample(self._due)
        self._due = api.after(self._due, self.every)


def load_simulation_host(
    strategy: str | type[Strategy],
    plugins: Sequence[str] = (),
    parameters: Mapping[str, str] | None = None,
    *,
    queue: str = "",
    rebalance: str = "",
    regret: str = "",
    catalog: Catalog | None = None,
) -> Host:
    """Return a host with the default plugins, in which each failure ends the run. Raises PluginError.

    `rebalance` is the strategy that moves tasks. `regret` is an objective of the strategy "optimal", which then
    evaluates plans. Settings of the rebalancer among `parameters` are skipped. The rest is as for `Host.load`.
    """
    given = parameters or {}

    def load(options: Collection[str]) -> Host:
        return Host.load(
            strategy,
            with_default_plugins(plugins),
            {key: text for key, text in given.items() if key in options or not key.startswith(SETTING_PREFIX)},
            strict=True,
            queue=queue,
            mover=rebalance,
            catalog=catalog,
            yardstick="optimal" if regret else "",
            measure={"objective": regret} if regret else {},
        )

    host = load(())
    if any(key.startswith(SETTING_PREFIX) and key in host.hooks.options for key in given):
        host = load(host.hooks.options)  # A plugin with the name "rebalancer" keeps its options.
    if rebalance and host.registry.rebalance_strategy is None:
        check_rebalance_strategy(host.strategy, host.strategy)
    require_decisions(host.strategy, has_scorers=bool(host.hooks.scorers))
    return host


def find_settings(parameters: Mapping[str, str], host: Host) -> dict[str, str]:
    """Return {setting of the rebalancer: text}. A plugin with the name "rebalancer" keeps its options."""
    return {
        key.removeprefix(SETTING_PREFIX): text
        for key, text in parameters.items()
        if key.startswith(SETTING_PREFIX) and key not in host.hooks.options
    }
