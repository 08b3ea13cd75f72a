"""Detects plans that undo each other."""

from swarmlab.manager.rebalancer.planner import VettedPlan


class OscillationDetector:
    """Detects plans that undo each other.

    A plan is *chained* if only the end of the last plan triggered it. If all goes well, a chained plan moves no slot
    back to the node that it came from, and finds less imbalance than the last plan found.
    """

    def __init__(self) -> None:
        #: The imbalance that the last plan with moves found.
        self._before = 0.0
        #: Chained plans in a row that found no less imbalance.
        self._fruitless = 0

    def check(self, plan: VettedPlan, halt_after: int, *, chained: bool) -> str:
        """Check the next plan. Return the reason to halt, or an empty text.

        Args:
            plan: The next plan.
            halt_after: Halt after so many plans in a row without progress.
            chained: Whether only the end of the last plan triggered this one.
        """
        if not chained:
            self._fruitless = 0
        elif plan.return_moves:
            moves = "a slot" if plan.return_moves == 1 else f"{plan.return_moves} slots"
            return f"oscillation: {plan.strategy} moves {moves} back to nodes that the last plans moved them from"
        elif plan.moves and plan.before >= self._before:
            self._fruitless += 1
            if self._fruitless >= halt_after:
                return (
                    f"oscillation: {self._fruitless} plans of {plan.strategy} in a row did not reduce the imbalance: "
                    f"it is {plan.before:g}, and was {self._before:g} before the last plan"
                )
        else:
            self._fruitless = 0
        if plan.moves:
            self._before = plan.before
        return ""
