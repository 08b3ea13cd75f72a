"""`reproduce bounds`: compares the machine time of strategies with proven bounds."""

import argparse
from collections.abc import Sequence

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.cli.laboratory.parallel import run_parallel
from swarmlab.cli.laboratory.reproduce.commands import choose_tasks
from swarmlab.cli.output.formats import show
from swarmlab.cli.output.table import Column
from swarmlab.studies.reproduce.bound_tasks import TASKS, BoundInstance, MachineTime, bound_of, run_strategy
from swarmlab.studies.reproduce.machine_bound import require_solver

#: Default of --seeds.
SEEDS = 2


class BoundComparison(api.Value, frozen=True, kw_only=True):
    """Result of a strategy for all instances of a task."""

    task: str
    strategy: str
    #: Hours of machines in use, and their proven minimum.
    machine_hours: float
    bound_hours: float
    #: Distance from the bound, in per cent.
    above_percent: float
    #: Number of tasks that waited. With any, the hours do not count.
    late: int
    #: Tasks of all instances, and how often one was moved.
    tasks: int
    moves: int
    instances: tuple[BoundInstance, ...]


COLUMNS: tuple[Column[BoundComparison], ...] = (
    Column("TASK", lambda row: row.task),
    Column("STRATEGY", lambda row: row.strategy),
    Column("MACHINE HOURS", lambda row: f"{row.machine_hours:.1f}"),
    Column("BOUND", lambda row: f"{row.bound_hours:.1f}"),
    Column("ABOVE", lambda row: f"{row.late} tasks waited" if row.late else f"{row.above_percent:.1f} %"),
    Column("MOVES", lambda row: f"{row.moves} for {row.tasks} tasks" if row.moves else "0"),
    Column("SEEDS", lambda row: ",".join(str(instance.seed) for instance in row.instances), wide=True),
    Column("WORKLOAD", lambda row: row.instances[0].workload, wide=True),
)


def bounds(options: argparse.Namespace) -> int:
    """Run the strategies; exit code 1 if one lets tasks wait."""
    require_solver()
    data = find_data()
    rows: list[BoundComparison] = []
    tasks = [TASKS[name] for name in choose_tasks(options.tasks, {name: task.needs for name, task in TASKS.items()})]
    #: What to compute: the bound of an instance, or the result of a strategy.
    work: list[tuple[BoundInstance, str]] = []
    for task in tasks:
        for seed in range(options.seeds or SEEDS):
            instance = task.instance(seed, data, held_out=bool(options.held_out))
            work += [(instance, strategy) for strategy in ("", *dict.fromkeys((*task.strategies, *options.strategy)))]
    results = run_parallel(_compute, work, options, "runs")
    for task in tasks:
        own = [which for which in work if which[0].task == task.name]
        found = [_compare(name, own, results) for name in dict.fromkeys(name for _, name in own if name)]
        rows += sorted(found, key=lambda row: (row.late > 0, row.machine_hours))
    show(rows, COLUMNS, output=options.output, name=lambda row: f"{row.task} {row.strategy}")
    return Exit.ERROR if any(row.late for row in rows) else Exit.OK


def _compute(which: tuple[BoundInstance, str]) -> MachineTime | float:
    """Return the result of a strategy, or the bound. Raises PluginError if the strategy fails."""
    instance, strategy = which
    return run_strategy(instance, strategy) if strategy else bound_of(instance)


def _compare(
    strategy: str,
    work: Sequence[tuple[BoundInstance, str]],
    results: dict[tuple[BoundInstance, str], MachineTime | float],
) -> BoundComparison:
    instances = tuple(instance for instance, name in work if name == strategy)
    used = late = tasks = moves = 0
    bound = 0.0
    for instance in instances:
        result, least = results[instance, strategy], results[instance, ""]
        assert isinstance(result, MachineTime)
        assert isinstance(least, float)
        used, late, bound = used + result.used, late + result.late, bound + least
        tasks, moves = tasks + result.tasks, moves + result.moves
    return BoundComparison(
        task=instances[0].task,
        strategy=strategy,
        machine_hours=round(used / api.HOUR, 3),
        bound_hours=round(bound / api.HOUR, 3),
        above_percent=round(100 * (used / bound - 1), 2),
        late=late,
        tasks=tasks,
        moves=moves,
        instances=instances,
    )
