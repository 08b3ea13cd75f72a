"""Detects plans that move tasks back and forth.

**The problem.** A task that returns to its old node proves nothing: the cluster may have changed. Nor does an imbalance
that stays the same, since many good moves may be needed to lower it.

**The idea.** Only the moves of one *chain* are compared: the plans between which nothing but their moves has changed.
Plans that improve any measure of the placement never lead to the same placement twice. There are three signs:

1. A plan would take back the whole plan that has just ended.
2. `halt-after` plans lead to a placement that the chain has had.
3. One slot moves again as soon as the guards allow it, `halt-after` times in a row. A busy cluster has no long chains.
   There, `BUSY_FACTOR` times as many such moves are the sign.

Plans that depend on the time or on measured usage may restore a placement for a reason. Only 3 applies to them.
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

#: A move within this time after the end of a guard has only waited for that guard.
AT_ONCE = api.MINUTE
BUSY_FACTOR = 4
#: Placements of a chain that are kept. Sign 3 finds longer circles.
MAX_PLACEMENTS = 32

#: {(service, node): tasks}
_Counts = Counter[tuple[api.ServiceId, api.NodeId]]


class OscillationDetector:
    """Follows the chain of automatic plans. Lives for one leader term."""

    def __init__(self) -> None:
        #: {slot: its moves in a row that have only waited for a guard}; one within a chain counts `BUSY_FACTOR` times.
        self._restless: Counter[tuple[api.ServiceId, int]] = Counter()
        #: Whether the last check has found a plan that reverses the one before, which no setting allows.
        self.is_reversal = False
        self.end_chain()

    def end_chain(self) -> None:
        """Compare no later plan with an earlier one. The count of sign 3 goes on."""
        #: What moves do not change, and the placement after the last plan; None before the first move.
        self._expected: tuple[object, _Counts] | None = None
        #: All moves of the chain as a change of its first placement, after each plan.
        self._changes = deque([_Counts()], MAX_PLACEMENTS)
        self._repeats = 0
        #: The slots that the chain has moved.
        self._moved: set[tuple[api.ServiceId, int]] = set()
        #: Whether the last plan had moves, and none was refused.
        self._was_whole = False
        self._is_timed = False

    def check(self, plan: VettedPlan, context: VettingContext, *, is_timed: bool) -> str:
        """Return why to halt instead of beginning the plan, or an empty text.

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
        sign = sign or self._find_restless_slot(plan, context)
        self._was_whole = bool(plan.moves) and not plan.refused
        return sign and f"oscillation: {plan.strategy} {sign}"

    def on_plan_ended(self, execution: PlanExecution) -> None:
        """Add the moves as they were made. A plan that did not succeed, or that others requested, ends the chain."""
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
                del self._restless[move.service, move.slot]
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

    def _find_restless_slot(self, plan: VettedPlan, context: VettingContext) -> str:
        for move in plan.moves:
            slot = move.service, move.slot
            count = self._restless.pop(slot, 0) + (BUSY_FACTOR if slot in self._moved else 1)
            if not _has_only_waited(move, context):
                continue
            self._restless[slot], service = count, context.snapshot.service(move.service)
            if count >= BUSY_FACTOR * context.state.settings.halt_after and service:
                return f"moves {api.name_of(service)}.{move.slot} again as soon as cooldown and no-return allow it"
        return ""


def _has_only_waited(move: Move, context: VettingContext) -> bool:
    """Return whether a guard has kept the slot from this move until just now."""
    settings = context.state.settings
    rest = max(settings.cooldown, settings.min_age)
    return any(
        context.now <= each.at + max(rest, settings.no_return * (each.source == move.to)) + AT_ONCE
        for each in context.state.made
        if (each.service, each.slot) == (move.service, move.slot) and not (each.undone or each.may_return)
    )


def _read_cluster(view: Snapshot) -> tuple[object, _Counts]:
    """Return the open nodes with the sizes of the services, and the placement."""
    nodes = {node.id for node in view.nodes() if api.node_takes_tasks(node)}
    sizes = {service.id: service.spec.task.resources for service in view.services()}
    return (nodes, sizes), Counter((task.service_id, task.node_id) for task in view.tasks() if is_live(task))


def _after(counts: _Counts, moves: Iterable[Move]) -> _Counts:
    counts = counts.copy()
    for move in moves:
        counts[move.service, move.source] -= 1
        counts[move.service, move.to] += 1
    return counts
