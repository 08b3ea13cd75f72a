"""Plans that make room: other tasks move so that waiting ones fit."""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.manager.rebalancer.planner import EVERYTHING, PlanScope, VettedPlan, plan_moves
from swarmlab.manager.rebalancer.rules import VettingContext
from swarmlab.manager.rebalancer.state import MoveBudget
from swarmlab.manager.rebalancer.triggers import RoomRequest
from swarmlab.plugin import Host, Strategy, UnmovedService
from swarmlab.plugin.hosting.registry import MoveProposer

#: The strategy that plans these moves.
MAKE_ROOM = "make-room"
#: Most plans that are requested for the same tasks, each without the refused moves of those before.
ATTEMPTS = 8


def plan_room(
    waiting: RoomRequest,
    context: VettingContext,
    host: Host,
    proposers: Sequence[MoveProposer] | Strategy,
    scope: PlanScope = EVERYTHING,
) -> VettedPlan:
    """Return moves after which the tasks fit, as many as possible; all tasks of a gang, or no moves.

    If one of the moves is refused, the strategy plans again without that task.
    """
    left = max(1, MoveBudget(context.state.made, context.state.settings, context.now).moves_left)
    # More tasks than moves that the budget has left are for a later plan.
    counts = waiting.counts if waiting.gang else {each: min(count, left) for each, count in waiting.counts.items()}
    excluded: dict[api.TaskId, api.Reason] = {}
    for _ in range(ATTEMPTS):
        context = context._replace(trigger=replace(context.trigger, waiting=counts))
        plan = plan_moves(context, host, proposers, scope, excluded)
        if not plan.refused:
            break
        excluded |= {move.task: api.to_reason(move.why) for move in plan.refused}
        if not waiting.gang and len(plan.moves) + len(plan.refused) > left:
            counts = {each: (count + 1) // 2 for each, count in counts.items()}
    if plan.refused or (waiting.gang and plan.after):
        gang_waits = f"all tasks of gang {waiting.gang} need room, or none moves"
        why = next((move.why for move in plan.refused), gang_waits)
        kept = plan.kept or tuple(UnmovedService(each, str(why)) for each in counts)
        return plan._replace(moves=(), notes=(), kept=kept, bound=0, after=plan.before)
    return plan
