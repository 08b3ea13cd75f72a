"""Lower bounds for the machines that tasks need, proven by prices.

Each kind of task gets a price, such that no machine holds tasks worth more than `worth` at one time. Then tasks need at
least (sum of price x lifetime) / worth of machine time, whatever places or moves them. The best prices are the dual
solution of a linear program over all contents of a machine (Gilmore and Gomory, 1961). CP-SAT finds the most valuable
content for given prices. So any prices give a valid bound, and each new content leads to better prices.

Rows describe what a machine can hold: in each, the needs of the tasks add up to at most a limit. Shares of a GPU need
more than their sum, since two tasks with 60 % each do not share one. Rows with rounded shares express that (dual
feasible functions; Fekete and Schepers, 2001). Rows may admit contents that do not fit. Then the bound is lower, but
valid.
"""

import importlib.util
from collections.abc import Sequence
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.laboratory.traces import TaskKind, TraceMachine
from swarmlab.plugin import WHOLE

#: Prices are whole numbers; this is the price of a whole machine.
PRICE = 1_000_000
#: Largest factor of the rounded shares: 5 expresses how many tasks above 1/6 of a device fit.
FACTORS = range(1, 6)
#: Distance from the optimal prices at which the search ends, and the largest number of its steps.
GAP, STEPS = 0.002, 400
#: Limit of the solver for one content, in deterministic seconds. If it is reached, its bound is used.
EFFORT = 2.0


class ContentRow(NamedTuple):
    """A rule for the tasks that a machine holds at one time: their needs add up to at most `limit`."""

    #: Need of a task of each kind.
    needs: tuple[int, ...]
    limit: int


class TaskPrices(api.Value, frozen=True):
    """A proof: no machine holds tasks whose prices add up to more than `worth`."""

    #: Price of a task of each kind.
    prices: tuple[int, ...]
    worth: int

    def least_machine_time(self, lifetimes: Sequence[int]) -> float:
        """Return the machine time that tasks need at least. `lifetimes`: total lifetime of each kind."""
        return sum(price * lifetime for price, lifetime in zip(self.prices, lifetimes, strict=True)) / self.worth


def content_rows(machine: TraceMachine, kinds: Sequence[TaskKind]) -> list[ContentRow]:
    """Return the rules for what a machine holds.

    Raises:
        InvalidSpec: A task needs nothing, or more than the machine has.
    """
    rows = _rows(machine, kinds)
    for number, kind in enumerate(kinds):
        if not any(row.needs[number] for row in rows):
            raise api.InvalidSpec(f"a task of {kind.name} reserves nothing, wanted: CPUs, memory or GPUs")
        if not can_hold(machine, kind):
            raise api.InvalidSpec(f"a task of {kind.name} fits on no machine, wanted: larger machines")
    return rows


def can_hold(machine: TraceMachine, kind: TaskKind) -> bool:
    """Return whether the empty machine has room for one task of the kind."""
    return all(row.needs[0] <= row.limit for row in _rows(machine, [kind]))


def _rows(machine: TraceMachine, kinds: Sequence[TaskKind]) -> list[ContentRow]:
    total, needs = machine.resources, [kind.resources for kind in kinds]
    devices = _gpu_units(total)
    gpus = list(map(_gpu_units, needs))
    return [
        ContentRow(tuple(need.nano_cpus for need in needs), total.nano_cpus),
        ContentRow(tuple(need.memory_bytes for need in needs), total.memory_bytes),
        ContentRow(tuple(gpus), devices),
        *(ContentRow(tuple(_rounded(gpu, factor) for gpu in gpus), factor * devices) for factor in FACTORS),
    ]


def require_solver() -> None:
    """Raise `Unsupported` if OR-Tools is missing. Call it before a long run."""
    if importlib.util.find_spec("ortools") is None:
        reason = "needs OR-Tools, which is not installed: pip install ortools; on Linux for ARM, use Python 3.14"
        raise api.Unsupported(f"the proof of a bound {reason}")


def create_linear_program() -> Any:
    """Return an empty program for GLOP, the linear solver of OR-Tools."""
    try:
        pywraplp = importlib.import_module("ortools.linear_solver.python.pywraplp")
    except ModuleNotFoundError:  # OR-Tools 9 has the module one level higher.
        pywraplp = importlib.import_module("ortools.linear_solver.pywraplp")
    return pywraplp.Solver.CreateSolver("GLOP")


def find_prices(rows: Sequence[ContentRow], lifetimes: Sequence[int]) -> TaskPrices:
    """Return the prices with the highest bound for these tasks, except for `GAP`."""
    program = create_linear_program()
    scale = max(lifetimes)
    demands = [program.Constraint(lifetime / scale, program.infinity()) for lifetime in lifetimes]
    program.Objective().SetMinimization()

    def add_content(counts: Sequence[int]) -> None:
        """Let the program use machines with this content."""
        machines = program.NumVar(0, program.infinity(), "")
        program.Objective().SetCoefficient(machines, 1)
        for demand, count in zip(demands, counts, strict=True):
            demand.SetCoefficient(machines, count)

    for kind in range(len(lifetimes)):
        most = min(row.limit // row.needs[kind] for row in rows if row.needs[kind])
        add_content([most * (other == kind) for other in range(len(lifetimes))])
    best = TaskPrices((0,) * len(lifetimes), PRICE)
    for _ in range(STEPS):
        program.Solve()
        prices = tuple(max(0, int(PRICE * demand.dual_value())) for demand in demands)
        counts, worth = _most_valuable_content(rows, prices)
        best = max(best, TaskPrices(prices, worth), key=lambda found: found.least_machine_time(lifetimes))
        if best.least_machine_time(lifetimes) >= (1 - GAP) * program.Objective().Value() * scale:
            break
        add_content(counts)
    return best


def _most_valuable_content(rows: Sequence[ContentRow], prices: Sequence[int]) -> tuple[list[int], int]:
    """Return the numbers of tasks with the highest sum of prices on one machine, and a proven limit of that sum."""
    from ortools.sat.python import cp_model

    model = cp_model.CpModel()
    counts = [
        model.new_int_var(0, min(row.limit // row.needs[kind] for row in rows if row.needs[kind]) if price else 0, "")
        for kind, price in enumerate(prices)
    ]
    for row in rows:
        model.add(sum(need * count for need, count in zip(row.needs, counts, strict=True)) <= row.limit)
    model.maximize(sum(price * count for price, count in zip(prices, counts, strict=True)))
    solver = cp_model.CpSolver()
    solver.parameters.num_workers = 1
    solver.parameters.max_deterministic_time = EFFORT
    status = solver.solve(model)
    assert status in (cp_model.OPTIMAL, cp_model.FEASIBLE), "an empty machine is a solution"
    return [solver.value(count) for count in counts], max(1, round(solver.best_objective_bound))


def _gpu_units(resources: api.Resources) -> int:
    return sum(item.discrete_resource_spec.value for item in resources.generic if item.discrete_resource_spec)


def _rounded(amount: int, factor: int) -> int:
    """Return the amount in units of 1 / `factor`, with a share of a device rounded. One device holds at most `factor`.

    A share s becomes floor((factor + 1) x s) of these units, unless (factor + 1) x s is whole.
    """
    if amount >= WHOLE or (factor + 1) * amount % WHOLE == 0:
        return factor * amount
    return (factor + 1) * amount // WHOLE * WHOLE
