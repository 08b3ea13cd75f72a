"""A plan under way: how far each of its moves is. Also the event records of plans."""

from collections.abc import Iterator

from msgspec import Struct, field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Effect, Record
from swarmlab.plugin import Move, Trigger
from swarmlab.scheduling.rebalancer.state import PlanRecord
from swarmlab.scheduling.rebalancer.vetted_plan import PlanScope, VettedPlan

#: Values of `Move.outcome`. "left" means skipped: the move never began.
MOVED, FAILED, LEFT, WAITS, BEGUN = "moved", "failed", "left", "waits", "begun"
#: States of a plan. "done": all moves succeeded; "stopped": some failed, never began, or disturbed another task;
#: "dropped": the leader changed.
UNDER_WAY, DONE, STOPPED, DROPPED = "under way", "done", "stopped", "dropped"
SERVICE_FAILED = api.Reason("other", "an earlier move of its service failed")


class PlanExecution(Struct, kw_only=True):
    """The progress of a running plan, in the leader's memory only.

    A move is identified by its *place*, its index in `moves`, since the mover may choose another task for it.
    """

    #: The summary of the plan that is saved in the store.
    record: PlanRecord
    scope: PlanScope
    moves: list[Move]
    #: {index of a move that has begun: its new task}
    new_tasks: dict[int, api.TaskId] = field(default_factory=dict)
    #: The tasks that were live when the plan began. Only for moved services whose mover picks the task.
    planned_tasks: set[api.TaskId] = field(default_factory=set)
    #: Whether a move has failed in a way that would happen again.
    has_lasting_failure: bool = False
    #: Like `has_lasting_failure`, but not counting retries of earlier failed moves, which have their own limit.
    has_new_failure: bool = False
    #: Message about the first task that the mover stopped by accident, and why; empty if there is none.
    disturbance: str = ""
    #: Whether the plan has dropped its waiting moves so that the next plan can begin; see `PlanExecutor.set_aside`.
    is_set_aside: bool = False

    @property
    def number(self) -> int:
        """The number of the plan."""
        return self.record.number

    @property
    def waiting(self) -> list[int]:
        """Indices of the moves that have not begun."""
        return [place for place, move in enumerate(self.moves) if move.outcome == WAITS]

    @property
    def is_active(self) -> bool:
        """Whether any move waits or has begun."""
        return any(move.outcome in (WAITS, BEGUN) for move in self.moves)

    def count(self, outcome: str) -> int:
        """Return the number of moves with this outcome."""
        return sum(move.outcome == outcome for move in self.moves)

    def set_outcome(self, place: int, outcome: str, why: api.Reason | str = "") -> Move:
        """Set the outcome of a move, and return the move."""
        move = self.moves[place] = replace(self.moves[place], outcome=outcome, why=why)
        return move

    def set_begun(self, place: int, actual: Move, new: api.TaskId) -> None:
        """Record the new task of the move at index `place`, and the old task, slot and target that the mover chose.

        If the mover took the task of a waiting move, that move gets the task that was planned here.
        """
        planned = self.moves[place]
        self.new_tasks[place] = new
        self.moves[place] = replace(planned, task=actual.task, slot=actual.slot, to=actual.to)
        for other in self.waiting if actual.task != planned.task else ():
            if self.moves[other].task == actual.task:
                self.moves[other] = replace(self.moves[other], task=planned.task, slot=planned.slot)

    def leave_waiting(self, why: api.Reason | str, service: api.ServiceId | None = None) -> Iterator[Move]:
        """Mark the waiting moves of `service` (None: of all services) as skipped ("left"), and yield them."""
        for place in self.waiting:
            if service in (None, self.moves[place].service):
                yield self.set_outcome(place, LEFT, why)

    def to_record(self) -> PlanRecord:
        """Return the result of the ended plan, as it is saved."""
        failed, left = self.count(FAILED), self.count(LEFT)
        whys = (move.why for outcome in (FAILED, LEFT) for move in self.moves if move.outcome == outcome)
        state, why = STOPPED if failed or left or self.disturbance else DONE, self.disturbance or str(next(whys, ""))
        return replace(self.record, state=state, moved=self.count(MOVED), failed=failed, why=why)


def to_plan_record(plan: VettedPlan, trigger: Trigger, number: int) -> Record:
    """Return the event record of a plan. Its number is 0 if it does not begin."""
    fields = {
        "plan": number,
        "trigger": trigger.kind,
        "nodes": list(trigger.nodes),
        "version": plan.version,
        "strategy": plan.strategy,
        "moves": [
            {
                "task": move.task,
                "service": move.service,
                "from": move.source,
                "to": move.to,
                "reason": move.reason,
                "gain": move.gain,
                "cost": move.cost,
            }
            for move in plan.moves
        ],
        "bound": plan.bound,
        "before": plan.before,
        "after": plan.after,
        "kept": [{"service": kept.service, "reason": kept.reason} for kept in plan.kept],
        "refused": [
            {"task": move.task, "to": move.to, "why": str(move.why), "code": api.to_reason(move.why).code}
            for move in plan.refused
        ],
    }
    if spent := [why for move in plan.refused if (why := api.to_reason(move.why)).code == "budget"]:
        fields["budget"], fields["budgets"] = str(spent[0]), dict(why.values[:2] for why in spent)
    return Record("rebalance-plan", fields | ({"notes": list(plan.notes)} if plan.notes else {}))


def to_trial_records(plan: VettedPlan) -> Iterator[Effect]:
    """Yield a `rebalance-trial` record for each move of a dry-run plan."""
    for move in plan.moves:
        fields = {"task": move.task, "service": move.service, "slot": move.slot, "from": move.source, "to": move.to}
        yield Record("rebalance-trial", {**fields, "order": move.order, "reason": move.reason})
