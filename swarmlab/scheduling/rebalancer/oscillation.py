"""Detects plans that move tasks back and forth.

**The problem.** A task that returns to its old node proves nothing: the cluster may have changed. Nor does an imbalance
that stays the same, since many good moves may be needed to lower it.

**The idea.** Only the plans of one *chain* are compared: consecutive plans between which nothing but their own moves
has changed the cluster. Plans that improve any measure of the placement never reach the same placement twice. There are
three signs of oscillation:

1. A plan would undo the whole plan that has just ended.
2. `halt-after` plans lead to a placement that the chain has already had.
3. One slot moves again as soon as `cooldown` and `no-return` allow it, `halt-after` times in a row. A busy cluster has
   no long chains. There, the sign is `BUSY_FACTOR` times as many such moves.

Plans that depend on the time or on measured usage may have a good reason to restore a placement. Only sign 3 applies to
them.
"""

from collections import Counter, deque
from collections.abc import Iterable

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.plan_execution import BEGUN, MOVED, PlanExecution
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan

#: A move within this time after the end of `cooldown` or `no-return` counts as made at the first opportunity.
FIRST_OPPORTUNITY_SLACK = api.MINUTE
BUSY_FACTOR = 4
#: Maximum number of a chain's placements that are kept for comparison. Sign 3 finds longer cycles.
MAX_PLACEMENTS = 32

#: {(service, node): number of tasks}
_Counts = Counter[tuple[api.ServiceId, api.NodeId]]


class OscillationDetector:
    """Detects consecutive automatic plans that move tasks back and forth. Lives for one leader term."""

    def __init__(self) -> None:
        #: {(service, slot): its consecutive moves at the first opportunity}. A repeated move within one chain adds
        #: `BUSY_FACTOR`, and any other adds 1.
        self._repeated_moves: Counter[tuple[api.ServiceId, int]] = Counter()
        #: Whether the last checked plan would undo the whole plan before it. That halts regardless of `halt-after`.
        self.is_reversal = False
        self.end_chain()

    def end_chain(self) -> None:
        """Forget the earlier plans, so that no later plan is compared with them. Only the per-slot counts stay."""
        #: The cluster if only the chain's moves change it: (nodes and service sizes, placement). None before the first
        #: move.
        self._expected: tuple[object, _Counts] | None = None
        #: After each plan of the chain, the net change of the task counts since the chain began.
        self._changes = deque([_Counts()], MAX_PLACEMENTS)
        self._repeats = 0
        #: The slots that the chain has moved.
        self._moved: set[tuple[api.ServiceId, int]] = set()
        #: Whether the last plan had moves, and none of them was refused.
        self._was_whole = False
        self._is_timed = False

    def check(self, plan: VettedPlan, context: VettingContext, *, is_timed: bool) -> str:
        """Return why the plan oscillates, so that the rebalancer must halt; an empty string if it may begin.

        `is_timed`: the plan depends on the time or on measured usage.
        """
        if context.trigger.kind not in ("drift", "schedule") or not (plan.moves or plan.refused or plan.next_movable):
            self.end_chain()
        if plan.moves or (plan.refused and self._expected):
            found = _read_cluster(context.snapshot)
            if found != self._expected:
                self.end_chain()
            self._expected = found
        self.is_reversal = False
        self._is_timed |= is_timed or context.trigger.kind == "schedule"
        sign = "" if self._is_timed else self._find_repetition(plan, context.state.settings.halt_after)
        sign = sign or self._find_oscillating_slot(plan, context)
        self._was_whole = bool(plan.moves) and not plan.refused
        return sign and f"oscillation: {plan.strategy} {sign}"

    def on_plan_ended(self, execution: PlanExecution) -> None:
        """Add an ended plan's moves to the chain. A manual, make-room or incomplete plan ends the chain instead."""
        is_own = execution.record.trigger not in ("manual", "room")
        if (
            self._expected is None
            or not is_own
            or execution.count(MOVED) + execution.count(BEGUN) < len(execution.moves)
        ):
            self.end_chain()
            for move in (
                move for move in execution.moves if not (execution.is_set_aside and move.outcome in (MOVED, BEGUN))
            ):
                del self._repeated_moves[move.service, move.slot]
            return
        self._moved.update((move.service, move.slot) for move in execution.moves)
        self._expected = self._expected[0], _after(self._expected[1], execution.moves)
        self._changes.append(_after(self._changes[-1], execution.moves))

    def _find_repetition(self, plan: VettedPlan, halt_after: int) -> str:
        if self._was_whole and len(self._changes) > 1:
            proposed = (*plan.moves, *plan.refused)
            back = sum((move.service, move.slot) in self._moved for move in proposed)
            if back and _after(self._changes[-1], proposed) == self._changes[-2]:
                self.is_reversal = True
                return f"moves {'a slot' if back == 1 else f'{back} slots'} back right after its last plan"
        self._repeats += bool(plan.moves) and _after(self._changes[-1], plan.moves) in self._changes
        return f"has returned to an earlier placement in {halt_after} plans" if self._repeats >= halt_after else ""

    def _find_oscillating_slot(self, plan: VettedPlan, context: VettingContext) -> str:
        for move in plan.moves:
            slot = move.service, move.slot
            count = self._repeated_moves.pop(slot, 0) + (BUSY_FACTOR if slot in self._moved else 1)
            if not _is_at_first_opportunity(move, context):
                continue
            self._repeated_moves[slot], service = count, context.snapshot.service(move.service)
            if count >= BUSY_FACTOR * context.state.settings.halt_after and service:
                return f"moves {api.name_of(service)}.{move.slot} again as soon as cooldown and no-return allow it"
        return ""


def _is_at_first_opportunity(move: Move, context: VettingContext) -> bool:
    """Return whether `cooldown`, `min-age` or `no-return` blocked this move until just now, within a minute."""
    settings = context.state.settings
    rest = max(settings.cooldown, settings.min_age)
    return any(
        context.now <= each.at + max(rest, settings.no_return * (each.source == move.to)) + FIRST_OPPORTUNITY_SLACK
        for each in context.state.made
        if (each.service, each.slot) == (move.service, move.slot) and not (each.undone or each.may_return)
    )


def _read_cluster(view: Snapshot) -> tuple[object, _Counts]:
    """Return ((schedulable nodes, resources of each service), live task counts by service and node)."""
    nodes = {node.id for node in view.nodes() if api.node_takes_tasks(node)}
    sizes = {service.id: service.spec.task.resources for service in view.services()}
    return (nodes, sizes), Counter((task.service_id, task.node_id) for task in view.tasks() if is_live(task))


def _after(counts: _Counts, moves: Iterable[Move]) -> _Counts:
    counts = counts.copy()
    for move in moves:
        counts[move.service, move.source] -= 1
        counts[move.service, move.to] += 1
    return counts
