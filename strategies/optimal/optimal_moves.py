"""Strategy `optimal-moves`: also moves running tasks if the gain is worth the price."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab.plugin import ClusterView, Duration, Move, Moves, PluginError, Trigger

from ..rebalance.strategy import Rebalance
from .move_problem import MoveProblem
from .solver_query import RAN_OUT
from .strategy import Optimal


class _SearchResult(NamedTuple):
    """Result of one search for moves."""

    problem: MoveProblem
    moves: Moves
    #: Value without moves.
    none: int
    #: Proven lower bound for moves that all fit at once.
    bound: int | None = None
    proven: bool = False
    #: Why it is not proven.
    why: str = ""
    #: Whether to skip further searches.
    final: bool = False
    #: Time after which to call the strategy again.
    again: Duration = Duration(0)


class OptimalMoves(Optimal):
    """Places tasks as `optimal` does, and moves running tasks with OR-Tools CP-SAT if the gain is worth the price.

    It minimises the sum of: tasks^2 over the nodes; (tasks of the service)^2 over the services and nodes, and over the
    branches of their spread preferences; and `price` x moves. While `rebalance` levels each service separately with the
    fewest moves, this strategy considers all services together, and omits moves that are not worth their price. Its
    triggers, service labels and conditions for moves are those of `rebalance`.

    The search begins with the better of no moves and the plan of `rebalance`, and is never worse by this measure. All
    moves of one search fit at once, while every old task still runs. Further searches find the moves that have room
    after them, until there is nothing to gain. So a second run moves nothing. The plan contains its value, and a lower
    bound for all moves that fit at once.

    Args:
        effort: Budget of a batch or a plan, in deterministic seconds: each is about three seconds of a processor.
        cells: Maximum number of variables; above 400 the search works in parts.
        seed: Seed of the search.
        wait: Maximum time in seconds that new tasks, and moves, of a live cluster wait for the solver; 0: do not wait.
        price: Price of a move. If a node has two more tasks of a service than another one, a move gains 2, and as much
            again if the nodes differ as much in all their tasks.
    """

    name = "optimal-moves"

    def __init__(
        self, effort: float = 0.1, cells: int = 2000, seed: int = 0, wait: float = 1.0, price: float = 1.0
    ) -> None:
        if not price > 0:
            raise PluginError(self.name, "", f"price is {price:g}, wanted more than 0")
        super().__init__(effort=effort, cells=cells, seed=seed, wait=wait)
        self._price = price
        self._rebalance = Rebalance()

    def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves:
        """Return the moves that end violations, as `rebalance` does; without violations, the moves worth their price.

        The result is never worse than the plan of `rebalance` by the same measure. In a live cluster it is that plan
        while the solver works, with `again` set.
        """
        repairs = self._rebalance.rebalance(view, replace(trigger, kind="repair"))
        if repairs.moves or trigger.kind == "repair":
            return repairs
        result = further = self._search_moves(view, trigger)
        moves = result.moves
        while further.moves.moves and not further.final:
            # Moved tasks make room. Without another search, the next run would find moves that this one did not.
            branch = view.after(moves)
            branch.move_rules = view.move_rules
            further = self._search_moves(branch, trigger)
            moves = replace(moves, moves=merge_plans(view, moves.moves, further.moves.moves))
        return result.problem.with_account(
            moves, result.none, result.bound, proven=result.proven, why=result.why, again=further.again
        )

    def _search_moves(self, view: ClusterView, trigger: Trigger) -> _SearchResult:
        """Return the moves that are worth their price and have room now."""
        problem = MoveProblem(view, trigger, self._price)
        none = problem.worth(Moves())
        plain = self._rebalance.rebalance(view, trigger)
        start = min((Moves(kept=plain.kept), plain), key=problem.worth)
        initial = _SearchResult(problem, start, none)
        if not problem.cells:
            return initial._replace(why="there is nothing to choose", final=True)
        if problem.cells > self._cells:
            why = f"there are {problem.cells} numbers to choose, more than cells={self._cells}"
            return initial._replace(why=why, final=True)
        request = problem.request(start)
        answer = self._solver.answer(request, view)
        if answer is None:
            again = self._solver.retry_after(view.now)
            return initial._replace(why="the solver is still at work", final=True, again=again)
        if answer["counts"] is None:
            return initial._replace(why="it breaks a rule of the model")
        [goal] = answer["goals"]
        found = problem.moves_of(answer["counts"])
        best = replace(found, kept=plain.kept) if problem.worth(found) <= problem.worth(start) else start
        return initial._replace(moves=best, bound=goal["bound"], proven=goal["proven"], why=RAN_OUT)


def merge_plans(view: ClusterView, first: Sequence[Move], further: Sequence[Move]) -> tuple[Move, ...]:
    """Return both plans as one: `further` begins where `first` ends.

    A task that would move twice moves directly to its last node, or stays if that is where it is.
    """
    last = {move.task: move for move in first}
    for move in further:
        before = last.pop(move.task, None)  # Removed first, to take the position of the later move.
        last[move.task] = move if before is None else replace(move, gain=before.gain + move.gain)
    nodes = {task: found.node_id for task in last if (found := view.task(task)) is not None}
    return tuple(move for move in last.values() if nodes[move.task] != move.to)
