"""Moves that wait for approval: those of `swarmlab rebalance plan` that the rebalancer does not make by itself."""

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import MoveRules, Trigger
from swarmlab.plugin_host.discovery.registry import choices_of
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.plan_execution import UNDER_WAY
from swarmlab.scheduling.rebalancer.planner import find_advice, plan_moves
from swarmlab.scheduling.rebalancer.settings import AUTO, PLAN
from swarmlab.scheduling.rebalancer.state import load_state
from swarmlab.scheduling.rebalancer.vetted_plan import PlanScope
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.scheduling.scheduler.plugin_state import follow_plugin_state

#: Moves of a plan that the page gets.
MAX_MOVES = 100


class WaitingMove(api.Value, frozen=True, kw_only=True):
    """A move of a plan that has not begun."""

    slot: str
    source: api.NodeId
    target: api.NodeId
    why: str


class WaitingMoves(api.Value, frozen=True, kw_only=True):
    """A plan that has not begun."""

    #: Number of all moves.
    count: int = 0
    #: The first ones.
    moves: tuple[WaitingMove, ...] = ()
    #: Names of the services that the plan is limited to; empty: it is about all.
    services: tuple[str, ...] = ()
    #: As `api.RebalanceStatus.advice_note`.
    advice: api.RebalanceNote | None = None


def find_waiting_moves(
    view: Snapshot, host: Host, now: api.Instant, history: FailureHistory | None = None
) -> WaitingMoves:
    """Return the moves that `swarmlab rebalance apply` would make now; none if it would be refused.

    If the rebalancer moves tasks by itself, only services with the policy "plan" wait. The rebalancer takes no
    part, so any manager can answer, and the check indexes of plans that users have seen stay valid.

    Args:
        view: The cluster.
        host: A clone of the manager's, which nothing else uses meanwhile.
        now: Present time.
        history: The recent failures of tasks, which only the leader has.
    """
    state, cluster = load_state(view), view.cluster()
    if state.blocking_reason or any(plan.state == UNDER_WAY for plan in state.plans[-1:]):
        return WaitingMoves()
    host.registry.apply_choices(choices_of(cluster.spec.annotations.labels if cluster is not None else {}))
    follow_plugin_state(host, view)
    try:
        proposers = host.registry.find_proposers()
    except api.PluginError:
        return WaitingMoves()  # Moves would undo the work of the strategy that places tasks.
    context = VettingContext(view, state, Trigger("manual"), state.suspects, now, (), history or FailureHistory())
    advice = find_advice(context._replace(trigger=Trigger("drift")), host, proposers).note
    services: list[api.Service] = []
    if state.settings.find_mode(has_proposers=bool(host.registry.proposers)) == AUTO:
        default = PLAN if state.settings.only_labelled else AUTO
        services = [
            one for one in view.services() if one.spec.annotations.labels.get(MoveRules.POLICY, default) == PLAN
        ]
        if not services:
            return WaitingMoves(advice=advice)
    scope = PlanScope(tuple(sorted(service.id for service in services)))
    plan = plan_moves(context, host, proposers, scope, explains_nodes=False)
    if plan.faults:
        raise plan.faults[0]
    names = {service.id: api.name_of(service) for service in view.services()}
    return WaitingMoves(
        count=len(plan.moves),
        moves=tuple(
            WaitingMove(slot=f"{names[move.service]}.{move.slot}", source=move.source, target=move.to, why=move.reason)
            for move in plan.moves[:MAX_MOVES]
        ),
        services=tuple(sorted(map(api.name_of, services))),
        advice=advice,
    )
