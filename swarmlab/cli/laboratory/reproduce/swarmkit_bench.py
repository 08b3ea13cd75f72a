"""`reproduce swarmkit-bench`: runs the cases of SwarmKit's scheduler benchmark and compares the times."""

import argparse
import multiprocessing
from concurrent.futures import ProcessPoolExecutor

from swarmlab import api
from swarmlab.cli.laboratory.parallel import choose_parts
from swarmlab.cli.output.formats import progress_bar, report_failures, show
from swarmlab.cli.output.table import Column
from swarmlab.studies.bench.scheduler import scheduler_bench


class SwarmKitCase(api.Value, frozen=True, kw_only=True):
    """Cluster whose tasks are placed at once. Source: benchScheduler in SwarmKit's `scheduler_test.go`."""

    name: str
    nodes: int
    tasks: int
    #: 0: tasks without a service, as in SwarmKit's cases.
    services: int = 0
    #: SwarmKit's time in seconds, on two cores. For the first case, it is the lowest one in README.
    swarmkit: float
    #: SwarmKit was stopped after this time.
    at_least: bool = False
    #: Our time limit in seconds.
    promised: float


CASES = (
    SwarmKitCase(name="1k-10k", nodes=1_000, tasks=10_000, swarmkit=3.0, promised=0.4),
    SwarmKitCase(name="10k-100k", nodes=10_000, tasks=100_000, services=1_000, swarmkit=20.6, promised=4.0),
    SwarmKitCase(name="100k-1m", nodes=100_000, tasks=1_000_000, swarmkit=600.0, at_least=True, promised=90.0),
)


class Timing(api.Value, frozen=True, kw_only=True):
    """Our time for a case."""

    case: SwarmKitCase
    runs: int
    #: Minimum CPU time of the runs, because other load on the machine can only increase it.
    seconds_cpu: float
    #: Wall-clock time of the same run.
    seconds: float
    peak_rss_bytes: int


COLUMNS: tuple[Column[Timing], ...] = (
    Column("CASE", lambda row: row.case.name),
    Column("NODES", lambda row: f"{row.case.nodes:,}", wide=True),
    Column("TASKS", lambda row: f"{row.case.tasks:,}", wide=True),
    Column("SERVICES", lambda row: f"{row.case.services:,}" if row.case.services else "none", wide=True),
    Column("SWARMKIT", lambda row: f"{'> ' if row.case.at_least else ''}{row.case.swarmkit:g} s"),
    Column("OURS", lambda row: f"{row.seconds_cpu:.2f} s"),
    Column("FASTER", lambda row: f"{'> ' if row.case.at_least else ''}{row.case.swarmkit / row.seconds_cpu:.0f} x"),
    Column("LIMIT", lambda row: f"{row.case.promised:g} s"),
    Column("CLOCK", lambda row: f"{row.seconds:.2f} s", wide=True),
    Column("MEMORY", lambda row: f"{row.peak_rss_bytes >> 20:,} MiB"),
)


def swarmkit_bench(options: argparse.Namespace) -> int:
    """Measure the cases; exit code 1 if one takes longer than its limit."""
    known = {case.name: case for case in CASES}
    names = choose_parts("--cases", options.cases, known)
    rows = []
    with progress_bar("cases", quiet=bool(options.quiet)) as progress:
        for name in names:
            rows.append(_measure(known[name], options.runs or 3, options.seed or 0))
            if progress is not None:
                progress(len(rows) / len(names))
    show(rows, COLUMNS, output=options.output)
    slow = [row for row in rows if row.seconds_cpu > row.case.promised]
    return report_failures([f"{row.case.name}: {row.seconds_cpu:.2f} s, limit {row.case.promised:g} s" for row in slow])


def _measure(case: SwarmKitCase, runs: int, seed: int) -> Timing:
    """Run a case, each time in a new process, so that the peak memory is that of a single run."""
    found = []
    for _ in range(runs):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            found.append(pool.submit(scheduler_bench, case.nodes, case.tasks, case.services, seed=seed).result())
    best = min(found, key=lambda result: float(result["seconds_cpu"]))
    return Timing(
        case=case,
        runs=runs,
        seconds_cpu=best["seconds_cpu"],
        seconds=best["seconds_total"],
        peak_rss_bytes=best["peak_rss_bytes"],
    )
