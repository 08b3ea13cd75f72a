"""CP-SAT solver program: `solver_process.py` calls its function `solve` in a process of its own.

It uses one worker, the given seed and a deterministic time limit, so the same problem has the same answer, also on a
busy machine. It imports nothing of swarmlab, to start fast. Only the program and the model import OR-Tools, so that
other modules can use `value_of` without it.
"""

import itertools
import math
from collections.abc import Mapping, Sequence
from typing import Any

#: Up to this range a square is modelled by its tangents, which are exact at integers; beyond it by a product.
TANGENTS = 64
#: Tangents beside the product in a goal of `round_down`. More take longer, and prove no more.
ROUNDED_TANGENTS = 16


def solve(problem: Mapping[str, Any]) -> dict[str, Any]:
    """Return the best numbers of tasks that were found. Goals are minimised in order, without harm to earlier ones.

    Args:
        problem: Problem from `BatchProblem.request` or `RoomProblem.request`.

    Returns:
        {"counts": a row of numbers for each group, or None; "goals": [{"value", "bound", "proven"}]}. "counts" is None
            if no numbers satisfy all constraints, not even the start. Goals after the first unproven one are left out.
    """
    return _CpSatModel(problem).answer()


class _CpSatModel:
    """CP-SAT model of a problem, and the state of its goals."""

    def __init__(self, problem: Mapping[str, Any]) -> None:
        from ortools.sat.python import cp_model

        self._cp = cp_model
        self._problem = problem
        self._counts: list[list[int]] = problem["start"]
        self._left: float = problem["effort"]
        self._model: Any = self._cp.CpModel()
        #: {(group, place): variable for the group's tasks there}
        self._cells: dict[tuple[int, int], Any] = {}
        #: {(group, place): maximum value}
        self._most: dict[tuple[int, int], int] = {}
        for group, rooms in enumerate(problem["room"]):
            for place, room in enumerate(rooms):
                most = min(room, problem["count"][group])
                if most > 0:
                    self._most[group, place] = most
                    self._cells[group, place] = self._model.new_int_var(0, most, f"x{group}.{place}")
        self._add_rules()

    def answer(self) -> dict[str, Any]:
        """Solve one goal after the other, and return the answer."""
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
        # Equal places are interchangeable: order them by their number of tasks.
        for chain in problem.get("chains", ()):
            for first, second in itertools.pairwise(chain):
                model.add(self._on(first) >= self._on(second))

    def _sum(self, cells: Sequence[tuple[int, int, int]]) -> Any:
        return sum(self._cells[group, place] for group, place, _ in cells)

    def _reach(self, cells: Sequence[tuple[int, int, int]]) -> int:
        """Return an upper bound of the sum."""
        return sum(self._most[group, place] for group, place, _ in cells)

    def _any(self, cells: Sequence[tuple[int, int, int]]) -> Any:
        """Return a variable that is true if any cell is above 0; it may be true in other cases."""
        some = self._model.new_bool_var("some")
        for group, place, _ in cells:
            self._model.add(self._cells[group, place] <= self._most[group, place] * some)
        return some

    def _cap(self, rule: Mapping[str, Any]) -> None:
        """Limit the counted tasks in a place that has bound tasks, and tasks of the term's owner."""
        bound, counted, most = rule["bound"], rule["counted"], rule["most"]
        if counted == bound and not rule["owners"]:
            self._model.add(self._sum(bound) <= max(most, 0))
            return
        conditions = [self._any(bound)]
        if rule["owners"]:
            conditions.append(self._any(rule["owners"]))
        if most < 0:
            self._model.add_bool_or([condition.negated() for condition in conditions])
        elif self._reach(counted) > most:
            self._model.add(self._sum(counted) <= most).only_enforce_if(*conditions)

    def _near(self, rule: Mapping[str, Any]) -> None:
        """Allow bound tasks only in places with counted tasks; if there are none yet, in one place of free choice."""
        spots = [(self._any(bound), counted) for bound, counted in rule["bound"]]
        later = []
        for everywhere in rule["first"]:
            first = self._model.new_bool_var("first")
            self._model.add(sum(some for some, _ in spots) <= 1).only_enforce_if(first)
            self._model.add(self._sum(everywhere) == 0).only_enforce_if(first)
            later = [first.negated()]
        for some, counted in spots:
            self._model.add(self._sum(counted) >= 1).only_enforce_if(some, *later)

    def _on(self, place: int) -> Any:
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
        solver.parameters.catch_sigint_signal = False  # Ctrl-C is for the owner of this process.
        solver.parameters.random_seed = self._problem["seed"]
        solver.parameters.max_deterministic_time = max(self._left, 1e-3)
        # With such large coefficients, the presolve of OR-Tools 9.15 can lose the optimum, and still reports a proof.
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
        """Return a variable with the lower bound `cost_of`, which it equals in a minimum."""
        most = max(self._reach(bound), self._reach(counted) - number, 0)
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
        """Return a variable with the lower bound (base + sum of factor x tasks)^2, which it equals in a minimum."""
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
        """Return whether any task is on the place."""
        there = [(group, place) for group in range(len(self._problem["count"])) if (group, place) in self._cells]
        used = self._model.new_bool_var("used")
        for cell in there:
            self._model.add(self._cells[cell] <= self._most[cell] * used)
        return used


def create_goal(name: str, *, least: int | None = None, constant: float = 0, **parts: Any) -> dict[str, Any]:
    """Return a goal for `value_of`. `least` is a lower bound of its value, if one is known."""
    empty: dict[str, Any] = {"linear": [], "squares": [], "used": [], "costs": []}
    return {"name": name, "least": least, "constant": constant, **empty, **parts}


def value_of(goal: Mapping[str, Any], counts: Sequence[Sequence[int]]) -> int:
    """Return the value of a goal for these numbers (rows of groups, columns of places); lower is better."""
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
    """Return the cost of a weighted term about tasks in one place.

    "over": each counted task above `number`; "beside": each bound task if more are counted; "few": each if fewer are.
    """
    if kind == "over":
        return max(0, counted - number)
    missed = counted > number if kind == "beside" else counted < number
    return bound if missed else 0


if __name__ == "__main__":
    import ortools.sat.python.cp_model  # noqa: F401 - before the first problem arrives
