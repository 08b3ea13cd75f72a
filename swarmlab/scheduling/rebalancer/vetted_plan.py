"""A plan before it begins, and the scope of its request."""

from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move, UnmovedService
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.settings import with_settings


class PlanScope(NamedTuple):
    """Restricts or widens a plan on request: which services and nodes it may touch (empty: all), and its purpose."""

    #: Move only tasks of these services.
    services: tuple[api.ServiceId, ...] = ()
    #: Move tasks only to or from these nodes.
    nodes: tuple[api.NodeId, ...] = ()
    #: Only repair violations of constraints.
    repair: bool = False
    #: Only free capacity for the pending tasks of these services.
    room_for: tuple[api.ServiceId, ...] = ()
    #: Extra values for the settings `allow` and `shared`, for this plan only.
    allow: tuple[str, ...] = ()
    shared: tuple[str, ...] = ()
    #: Only move the tasks off these nodes; or, with `spare`, only report the nodes that the cluster could do without.
    empty: tuple[api.NodeId, ...] = ()
    spare: bool = False

    def widen(self, context: VettingContext) -> VettingContext:
        """Return the context with this scope applied. Raises `InvalidSpec` for an invalid `allow` or `shared`."""
        context = context._replace(
            emptied=frozenset(self.empty), finds_spare=self.spare, services=frozenset(self.services)
        )
        if not self.allow and not self.shared:
            return context
        before = context.state.settings
        more = {"allow": ",".join((before.allow, *self.allow)), "shared": ",".join((before.shared, *self.shared))}
        return context._replace(state=replace(context.state, settings=with_settings(before, more)))


EVERYTHING = PlanScope()


class VettedPlan(NamedTuple):
    """A plan after all checks, with the moves and services left out. Nothing of it has begun."""

    #: Names of the strategy and plugins that proposed moves, joined by "+".
    strategy: str
    version: int
    #: The accepted moves, in the order in which they begin.
    moves: tuple[Move, ...] = ()
    #: Services that the strategy leaves unbalanced.
    kept: tuple[UnmovedService, ...] = ()
    #: Proposed moves that a check refused, each with its reason in `why`.
    refused: tuple[Move, ...] = ()
    #: Lower bound on the moves of any plan that spreads each service as evenly; 0 if nothing is proven.
    bound: int = 0
    #: The imbalance before and after the moves, in the strategy's own unit.
    before: float = 0.0
    after: float = 0.0
    #: The earliest time at which a temporarily blocked task may move; None if no task is blocked by time.
    next_movable: api.Instant | None = None
    #: Errors of plugins and of the strategy.
    faults: tuple[api.PluginError, ...] = ()
    #: If more than 0, the strategy is still computing: request the plan again after this time.
    again: api.Duration = api.Duration(0)
    scope: PlanScope = EVERYTHING
    #: Warnings and advice to show before the moves are made.
    notes: tuple[str, ...] = ()
    #: The result for each node, if the plan empties nodes or searches for spare nodes.
    nodes: tuple[api.RebalanceNode, ...] = ()
    #: Services whose tasks may be separated from their affinity partners once the plan has begun.
    parted: tuple[api.ServiceId, ...] = ()
    #: Whether a proposer has read the measured usage.
    reads_usage: bool = False
