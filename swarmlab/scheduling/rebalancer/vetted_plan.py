"""A plan before it begins, and the scope of its request."""

from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move, UnmovedService
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.settings import with_settings


class PlanScope(NamedTuple):
    """The services and nodes that a plan may touch; if empty, all."""

    #: Move only tasks of these services.
    services: tuple[api.ServiceId, ...] = ()
    #: Move tasks only to or from these nodes.
    nodes: tuple[api.NodeId, ...] = ()
    #: Only repair violations of constraints.
    repair: bool = False
    #: Only make room for the waiting tasks of these services.
    room_for: tuple[api.ServiceId, ...] = ()
    #: In addition to the settings of these names.
    allow: tuple[str, ...] = ()
    shared: tuple[str, ...] = ()
    #: Only empty these nodes; or only find the nodes that could go.
    empty: tuple[api.NodeId, ...] = ()
    spare: bool = False

    def widen(self, context: VettingContext) -> VettingContext:
        """Return the context with the rules of this scope. Raises `InvalidSpec` for a wrong `allow` or `shared`."""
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

    #: The names of its proposers.
    strategy: str
    version: int
    #: In the order in which they begin.
    moves: tuple[Move, ...] = ()
    #: Services that the strategy leaves unbalanced.
    kept: tuple[UnmovedService, ...] = ()
    #: Moves of the strategy that are not made, with the reason.
    refused: tuple[Move, ...] = ()
    #: As `Moves.bound`.
    bound: int = 0
    #: The imbalance before and after the moves, in the strategy's own unit.
    before: float = 0.0
    after: float = 0.0
    #: When the first task that had to stay for now may move; None if there is none.
    next_movable: api.Instant | None = None
    #: Errors of plugins and of the strategy.
    faults: tuple[api.PluginError, ...] = ()
    #: If more than 0, the strategy is still computing: request the plan again after this time.
    again: api.Duration = api.Duration(0)
    scope: PlanScope = EVERYTHING
    #: What a user has to know before the moves are made.
    notes: tuple[str, ...] = ()
    #: Of a plan that empties nodes, or finds spare ones.
    nodes: tuple[api.RebalanceNode, ...] = ()
    #: `RebalancerState.parted` once the plan has begun.
    parted: tuple[api.ServiceId, ...] = ()
    #: Whether a proposer has read the measured usage.
    reads_usage: bool = False
