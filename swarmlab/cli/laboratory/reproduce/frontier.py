"""`reproduce frontier`: the best published rules, ours and the proven limit, in one table."""

import argparse
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from msgspec.structs import asdict

from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.cli.laboratory.parallel import run_parallel
from swarmlab.cli.laboratory.reproduce.commands import choose_tasks
from swarmlab.cli.output.formats import output_file, print_line, report_failures, show, write_file
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.errors import UsageError
from swarmlab.framework.file_presence import may_exist
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs
from swarmlab.laboratory.reports.report_text import format_mean
from swarmlab.plugin_host.discovery.frozen_code import read_code
from swarmlab.studies.reproduce.frontier import (
    FRONTIER,
    FrontierRow,
    FrontierRule,
    FrontierRun,
    packing_file,
    run_frontier,
    summarize_task,
)
from swarmlab.studies.reproduce.frontier_page import draw_unused_room, write_frontier_page
from swarmlab.studies.reproduce.machine_bound import require_solver
from swarmlab.studies.reproduce.openb_experiment import policy_of
from swarmlab.studies.reproduce.unused_room import UnusedRoom

COLUMNS: tuple[Column[FrontierRow], ...] = (
    Column("TASK", lambda row: row.task),
    Column("RULE", lambda row: row.rule),
    Column("ORIGIN", lambda row: row.origin),
    Column("PER CENT", lambda row: format_mean(row.value, row.interval) or "tasks waited"),
    Column("AGAINST BEST PUBLISHED", lambda row: format_mean(row.difference, row.difference_interval, sign="+")),
    Column("LIMIT", lambda row: f"{row.ceiling:.2f}"),
    Column("PUBLISHED", lambda row: "" if row.published is None else f"{row.published:.2f}"),
    Column("INSTANCES", lambda row: str(len(row.values)), wide=True),
    Column("MEASURE", lambda row: row.measure, wide=True),
)


def frontier(options: argparse.Namespace) -> int:
    """Run the rules of each task; exit code 1 if one lets tasks wait."""
    require_solver()
    data = find_data()
    needs = {name: task.needs for name, task in FRONTIER.items()}
    tasks = [FRONTIER[name] for name in choose_tasks(options.tasks, needs)]
    if FRONTIER["binpacking"] in tasks and not may_exist(packing_file(data)):
        print_line(f"{packing_file(data)}: no such file; instances of the same distribution are drawn", error=True)
    page, picture_file = output_file("--html", options.html), output_file("--picture", options.picture)
    if picture_file and FRONTIER["openb"] not in tasks:
        raise UsageError("--picture shows the task openb, which does not run")
    for name in options.strategy:
        policy_of(name)  # An invalid strategy fails now, not after minutes.

    def list_inputs() -> Iterator[str | Path]:
        yield from read_code(options.strategy)
        yield packing_file(data)
        for task in tasks:
            yield from (data / task.needs).rglob("*") if task.needs else ()

    outputs = {"--html": page, "--picture": picture_file}
    check_outputs([(flag, path) for flag, path in outputs.items() if path], list_inputs)
    runs = []
    for task in tasks:
        known = {rule.name for rule in task.rules}
        yours = [FrontierRule(name, "yours") for name in dict.fromkeys(options.strategy) if name not in known]
        numbers = range(options.seeds or task.instances)
        runs += [FrontierRun(task.name, rule, number) for rule in (None, *task.rules, *yours) for number in numbers]
    results = run_parallel(partial(run_frontier, data), runs, options, "runs")
    rows = [row for task in tasks for row in summarize_task(task, results)]
    # As a dictionary, a row keeps its fields without a value.
    show(rows, COLUMNS, output=options.output, name=lambda row: f"{row.task}/{row.rule}", document=asdict)
    if options.output == "table":
        print_line("")
        for task in tasks:
            print_line(f"{task.name}: {task.measure}; {'higher' if task.higher_is_better else 'lower'} is better")
    unused: dict[str, list[tuple[UnusedRoom, ...]]] = {}
    for run, result in results.items():
        if run.task == "openb" and run.rule is not None:
            unused.setdefault(run.rule.name, []).append(result.unused)
    picture = draw_unused_room(unused) if unused else ""
    if page:
        write_file("--html", page, write_frontier_page(rows, picture))
    if picture_file:
        write_file("--picture", picture_file, picture)
    return report_failures([f"{row.rule} lets tasks of {row.task} wait" for row in rows if row.value is None])
