"""The CP-SAT model, run as a program: `solver_process.py` calls `solve` in a separate process.

The solver uses one worker, the given seed and a deterministic time limit, so the same problem has the same answer even
on a busy machine. To start fast, this module imports nothing from swarmlab. OR-Tools is imported lazily, so that other
modules can use `value_of` without it.

A *place* is a node of the problem. A *cell* is a variable: the number of a group's tasks on one place.
"""

import itertools
import math
from collections.abc import Mapping, Sequence
from typing import Any

#: If a squared sum has a range of at most this size, its square is modeled by linear cuts (tangents), which are exact
#: at integers. A larger range needs a multiplication constraint.
TANGENTS = 64
#: Number of tangents added to the multiplication constraint in a goal from `round_down`. More take longer and do not
#: prove more.
ROUNDED_TANGENTS = 16


def solve(problem: Mapping[str, Any]) -> dict[str, Any]:
    """Return the best task counts found. Goals are minimized in order, each without worsening earlier goals.

    Args:
        problem: Problem from `BatchProblem.request` or `RoomProblem.request`.

    Returns:
        {"counts": task counts by [group, node], or None; "goals": [{"value", "bound", "proven"}]}. "counts" is None
            if the constraints are infeasible. Goals after the first unproven one are left out.
    """
    return _CpSatModel(problem).answer()


class _CpSatModel:
    """The CP-SAT model of a problem, with the best task counts so far and the remaining time budget."""

    def __init__(self, problem: Mapping[str, Any]) -> None:
        from ortools.sat.python import cp_model

        self._cp = cp_model
        self._problem = problem
        self._counts: list[list[int]] = problem["start"]
        self._left: float = problem["effort"]
        self._model: Any = self._cp.CpModel()
        #: {(group, node): the variable for the number of the group's tasks on the node}
        self._cells: dict[tuple[int, int], Any] = {}
        #: {(group, node): the upper bound of that variable}
        self._most: dict[tuple[int, int], int] = {}
        for group, rooms in enumerate(problem["room"]):
            for place, room in enumerate(rooms):
                most = min(room, problem["count"][group])
                if most > 0:
                    self._most[group, place] = most
                    self._cells[group, place] = self._model.new_int_var(0, most, f"x{group}.{place}")
        self._add_rules()

    def answer(self) -> dict[str, Any]:
        """Minimize the goals in order until one is not proven optimal. Return the task counts and goal values."""
        goals: list[dict[str, Any]] = []
        for goal in self._problem["goals"]:
            found = self._solve(goal)
            if found is None:
                return {"counts": None, "goals": []}
            goals.append(found)
            if not found["proven"]:
                break
        return {"counts": self._counts, "goals": goals}

    def _add_rules(self) -> None:
        problem, cells, model = self._problem, self._cells, self._model
        groups, places = range(len(problem["count"])), range(len(problem["free"]))
        for among, count in problem["totals"]:
            model.add(sum(cells[cell] for cell in itertools.product(among, places) if cell in cells) <= count)
        for kind in range(len(problem["need"][0])):
            unit = math.gcd(*(problem["need"][group][kind] for group in groups)) or 1
            for place in places:
                parts = [(problem["need"][group][kind] // unit, (group, place)) for group in groups]
                parts = [(need, cell) for need, cell in parts if need and cell in cells]
                free = problem["free"][place][kind] // unit
                if sum(need * self._most[cell] for need, cell in parts) > free:
                    model.add(sum(need * cells[cell] for need, cell in parts) <= free)
        for among, rooms in problem["limits"]:
            for place, room in enumerate(rooms):
                there = [cells[group, place] for group in among if (group, place) in cells]
                if len(there) > 1:
                    model.add(sum(there) <= room)
        for rule in problem.get("rules", ()):
            if rule["kind"] == "near":
                self._near(rule)
            else:
                self._cap(rule)
        # Break symmetry: order interchangeable nodes by their number of tasks.
        for chain in problem.get("chains", ()):
            for first, second in itertools.pairwise(chain):
                model.add(self._sum_on_node(first) >= self._sum_on_node(second))

    def _sum(self, cells: Sequence[tuple[int, int, int]]) -> Any:
        return sum(self._cells[group, place] for group, place, _ in cells)

    def _find_max_sum(self, cells: Sequence[tuple[int, int, int]]) -> int:
        """Return an upper bound on the sum of the given variables."""
        return sum(self._most[group, place] for group, place, _ in cells)

    def _any(self, cells: Sequence[tuple[int, int, int]]) -> Any:
        """Return a Boolean variable that must be true if any given variable is above 0. It may be true otherwise."""
        some = self._model.new_bool_var("some")
        for group, place, _ in cells:
            self._model.add(self._cells[group, place] <= self._most[group, place] * some)
        return some

    def _cap(self, rule: Mapping[str, Any]) -> None:
        """Add an anti-affinity or limit rule: at most `most` of the `counted` tasks in one domain.

        The rule applies only if some `bound` task is placed there, and some `owners` task if the rule lists any.
        """
        bound, counted, most = rule["bound"], rule["counted"], rule["most"]
        if counted == bound and not rule["owners"]:
            self._model.add(self._sum(bound) <= max(most, 0))
            return
        conditions = [self._any(bound)]
        if rule["owners"]:
            conditions.append(self._any(rule["owners"]))
        if most < 0:
            self._model.add_bool_or([condition.negated() for condition in conditions])
        elif self._find_max_sum(counted) > most:
            self._model.add(self._sum(counted) <= most).only_enforce_if(*conditions)

    def _near(self, rule: Mapping[str, Any]) -> None:
        """Add an affinity rule: `bound` tasks may go only to domains that have `counted` tasks.

        If the rule has `first` and no counted task exists anywhere, the solver may choose any one domain.
        """
        spots = [(self._any(bound), counted) for bound, counted in rule["bound"]]
        later = []
        for everywhere in rule["first"]:
            first = self._model.new_bool_var("first")
            self._model.add(sum(some for some, _ in spots) <= 1).only_enforce_if(first)
            self._model.add(self._sum(everywhere) == 0).only_enforce_if(first)
            later = [first.negated()]
        for some, counted in spots:
            self._model.add(self._sum(counted) >= 1).only_enforce_if(some, *later)

    def _sum_on_node(self, place: int) -> Any:
        groups = range(len(self._problem["count"]))
        return sum(self._cells[group, place] for group in groups if (group, place) in self._cells)

    def _solve(self, goal: Mapping[str, Any]) -> dict[str, Any] | None:
        now = value_of(goal, self._counts)
        if goal["least"] is not None and now <= goal["least"]:
            self._model.add(self._expression(goal) <= now)
            return {"value": now, "bound": now, "proven": True}
        expression = self._expression(goal)
        self._model.minimize(expression)
        self._model.clear_hints()
        for (group, place), cell in self._cells.items():
            self._model.add_hint(cell, self._counts[group][place])
        solver = self._cp.CpSolver()
        solver.parameters.num_workers = 1
        solver.parameters.catch_sigint_signal = False  # The parent process handles Ctrl-C.
        solver.parameters.random_seed = self._problem["seed"]
        solver.parameters.max_deterministic_time = max(self._left, 1e-3)
        # With the large coefficients of a rounded goal, the presolve of OR-Tools 9.15 can miss the optimum and still
        # report a proof.
        solver.parameters.cp_model_presolve = not goal.get("is_rounded")
        status = solver.solve(self._model)
        self._left -= solver.response_proto.deterministic_time
        if status in (self._cp.OPTIMAL, self._cp.FEASIBLE):
            counts = [list(row) for row in self._counts]
            for (group, place), cell in self._cells.items():
                counts[group][place] = solver.value(cell)
            found = value_of(goal, counts)
            proven = status == self._cp.OPTIMAL
            if found < now:
                self._counts, now = counts, found
            self._model.add(expression <= now)
            bound = now if proven else math.ceil(solver.best_objective_bound - 1e-6)
            return {"value": now, "bound": bound, "proven": proven}
        if status == self._cp.UNKNOWN:
            return {"value": now, "bound": goal["least"], "proven": False}
        return None

    def _expression(self, goal: Mapping[str, Any]) -> Any:
        tangents = ROUNDED_TANGENTS if goal.get("is_rounded") else TANGENTS
        parts = [goal["constant"]]
        parts += [factor * self._cells[group, place] for group, place, factor in goal["linear"]]
        parts += [weight * self._square(base, terms, tangents) for weight, base, terms in goal["squares"]]
        parts += [weight * self._used(place) for weight, place in goal["used"]]
        parts += [weight * self._cost(kind, number, *cells) for weight, kind, number, *cells in goal["costs"]]
        return sum(parts)

    def _cost(
        self, kind: str, number: int, bound: Sequence[tuple[int, int, int]], counted: Sequence[tuple[int, int, int]]
    ) -> Any:
        """Return a variable for the cost of a weighted term. It is at least `cost_of`, and equal once minimized."""
        most = max(self._find_max_sum(bound), self._find_max_sum(counted) - number, 0)
        cost = self._model.new_int_var(0, most, "cost")
        if kind == "over":
            self._model.add(cost >= self._sum(counted) - number)
            return cost
        missed = self._model.new_bool_var("missed")
        self._model.add(cost >= self._sum(bound)).only_enforce_if(missed)
        held = self._sum(counted) <= number if kind == "beside" else self._sum(counted) >= number
        self._model.add(held).only_enforce_if(missed.negated())
        return cost

    def _square(self, base: int, terms: Sequence[tuple[int, int, int]], tangents: int) -> Any:
        """Return a variable that is at least (base + sum of factor x tasks)^2, and equal to it once minimized."""
        reach = [factor * self._most[group, place] for group, place, factor in terms]
        least, most = base + sum(each for each in reach if each < 0), base + sum(each for each in reach if each > 0)
        total = base + sum(factor * self._cells[group, place] for group, place, factor in terms)
        square = self._model.new_int_var(0, max(most * most, least * least), "square")
        step = 1
        if most - least > TANGENTS:
            step = (most - least) // tangents + 1
            height = self._model.new_int_var(least, most, "height")
            self._model.add(height == total)
            self._model.add_multiplication_equality(square, [height, height])
        for at in range(least, most, step):
            self._model.add(square >= (2 * at + 1) * total - at * (at + 1))
        return square

    def _used(self, place: int) -> Any:
        """Return a Boolean variable that must be true if any task is placed on the node."""
        there = [(group, place) for group in range(len(self._problem["count"])) if (group, place) in self._cells]
        used = self._model.new_bool_var("used")
        for cell in there:
            self._model.add(self._cells[cell] <= self._most[cell] * used)
        return used


def create_goal(name: str, *, least: int | None = None, constant: float = 0, **parts: Any) -> dict[str, Any]:
    """Return a function to minimize, in the form that `value_of` reads. `least`: a known lower bound, if any."""
    empty: dict[str, Any] = {"linear": [], "squares": [], "used": [], "costs": []}
    return {"name": name, "least": least, "constant": constant, **empty, **parts}


def value_of(goal: Mapping[str, Any], counts: Sequence[Sequence[int]]) -> int:
    """Return the value of a goal for the task counts by [group, node]; lower is better."""
    value: int = goal["constant"]
    value += sum(factor * counts[group][place] for group, place, factor in goal["linear"])
    for weight, base, terms in goal["squares"]:
        total = base + sum(factor * counts[group][place] for group, place, factor in terms)
        value += weight * total * total
    for weight, place in goal["used"]:
        value += weight * any(row[place] for row in counts)
    for weight, kind, number, bound, counted in goal["costs"]:
        value += weight * cost_of(
            kind, number, sum(counts[g][p] for g, p, _ in bound), sum(counts[g][p] for g, p, _ in counted)
        )
    return value


def cost_of(kind: str, number: int, bound: int, counted: int) -> int:
    """Return the cost of a weighted inter-task affinity term in one domain, before weighting.

    `bound` is the number of tasks there that the term applies to, and `counted` the number that it refers to. By
    `kind`, the cost is:

    * "over": the counted tasks in excess of `number`;
    * "beside": `bound` if more than `number` tasks are counted, else 0;
    * "few": `bound` if fewer than `number` tasks are counted, else 0.
    """
    if kind == "over":
        return max(0, counted - number)
    missed = counted > number if kind == "beside" else counted < number
    return bound if missed else 0


if __name__ == "__main__":
    import ortools.sat.python.cp_model  # noqa: F401 - preload before the first problem arrives
