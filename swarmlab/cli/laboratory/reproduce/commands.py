"""The reproduce commands: published experiments; see `swarmlab.laboratory.experiment`."""

import argparse
import statistics
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from swarmlab import api
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.cli.laboratory.parallel import choose_parts, run_parallel
from swarmlab.cli.output.formats import count_text, print_line, report_failures, show
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.errors import UsageError
from swarmlab.framework.file_presence import describe_missing

if TYPE_CHECKING:
    from swarmlab.studies.reproduce.openb_experiment import OpenbResult

#: {list of tasks: maximum difference from a published mean, in percentage points}, and that for other lists.
TOLERANCES, TOLERANCE = {"default": 0.3}, 0.4
#: Default of --tolerance: maximum gap to the best known cost, as a share of the initial cost.
REASSIGNMENT_TOLERANCE = 0.05


class PolicyResult(api.Value, frozen=True, kw_only=True):
    """Results of one policy, with the published ones."""

    policy: str
    strategy: str
    parameters: Mapping[str, Any] = {}
    runs: int
    #: Mean and standard deviation of the GPU allocation over the seeds, in per cent; the latter 0 for one seed.
    mean: float
    deviation: float
    published: float | None = None
    #: Difference of the two means.
    difference: float | None = None
    #: Mean difference from the first policy, seed by seed, and its interval for 95 %.
    lead: float | None = None
    lead_interval: tuple[float, float] | None = None
    seconds: float
    seconds_cpu: float
    #: Median time of one decision, in microseconds.
    decision_microseconds: float
    #: {seed: allocation in per cent at 0, 5 ... 130 % of arrivals}
    allocation: Mapping[str, tuple[float, ...]] = {}


COLUMNS: tuple[Column[PolicyResult], ...] = (
    Column("POLICY", lambda row: row.policy),
    Column("RUNS", lambda row: str(row.runs)),
    Column("MEAN", lambda row: f"{row.mean:.2f}"),
    Column("DEVIATION", lambda row: f"{row.deviation:.2f}"),
    Column("PUBLISHED", lambda row: "" if row.published is None else f"{row.published:.2f}"),
    Column("DIFFERENCE", lambda row: "" if row.difference is None else f"{row.difference:+.2f}"),
    Column("SECONDS", lambda row: f"{row.seconds:.1f}"),
    Column("AGAINST FIRST", lambda row: _format_lead(row), wide=True),
    Column("CPU SECONDS", lambda row: f"{row.seconds_cpu:.1f}", wide=True),
    Column("DECISION", lambda row: f"{row.decision_microseconds:.0f} us", wide=True),
    Column("STRATEGY", lambda row: " ".join([row.strategy, *_settings(row)]), wide=True),
)


def openb(options: argparse.Namespace) -> int:
    """Run the policies with each seed; exit code 1 if a mean or their order differs from the publication."""
    from swarmlab.laboratory.traces.formats.openb import read_machines, read_tasks
    from swarmlab.studies.reproduce.openb_experiment import (
        FIRST_SEED,
        POINTS,
        POLICIES,
        SEEDS,
        policy_of,
        published_allocation,
    )

    chosen = {name: POLICIES[name] for name in choose_parts("--policies", options.policies, POLICIES)}
    chosen |= {name: policy_of(name) for name in options.strategy}
    at = 100 if options.at is None else options.at
    if at not in POINTS:
        raise UsageError(f"--at: {at}, wanted: a multiple of 5 from 0 to {POINTS[-1]}")
    machines_file, tasks_file, reference = _files(options)
    machines, bad = read_machines(machines_file)
    tasks, more = read_tasks(tasks_file)
    _print_bad_rows([*bad, *more])
    known = published_allocation(reference, _list_name(tasks_file), at) if reference is not None else {}
    if reference is None:
        print_line("Note: no published figures are compared; --reference names a file with them", error=True)
    seeds = range(FIRST_SEED, FIRST_SEED + (options.seeds or SEEDS))
    runs = [(name, seed) for seed in seeds for name in chosen]
    results = run_parallel(partial(_run, machines, tasks), runs, options, "openb")
    rows: list[PolicyResult] = []
    for name in chosen:
        own = [results[name, seed] for seed in seeds]
        first = [results[runs[0][0], seed] for seed in seeds] if rows else []
        rows.append(_row(own, first, chosen[name], known.get(chosen[name].published), at))
    show(rows, COLUMNS, output=options.output)
    return report_failures(_failures(rows, TOLERANCES.get(_list_name(tasks_file), TOLERANCE)))


def roadef(options: argparse.Namespace) -> int:
    """Solve the instances of the challenge; exit code 1 if a gap is too large."""
    from swarmlab.cli.laboratory.bench.roadef import challenge

    return challenge(options, 100 * (REASSIGNMENT_TOLERANCE if options.tolerance is None else options.tolerance))


def choose_tasks(names: str | None, needs: Mapping[str, str]) -> list[str]:
    """Return the tasks that --tasks names, or else all whose data exist. `needs`: {task: its subfolder, or empty}.

    Raises:
        NotFound: The data of a named task are missing.
    """
    found = []
    for name in dict.fromkeys(choose_parts("--tasks", names, needs)):
        folder = find_data() / needs[name]
        reason = describe_missing(folder, "no such directory")
        missing = f"{folder}: {reason}; set SWARMLAB_DATA to the directory with the public traces"
        if not needs[name] or folder.is_dir():
            found.append(name)
        elif names:
            raise api.NotFound(missing)
        else:
            print_line(f"Left out: {name}: {missing}", error=True)
    return found


def _files(options: argparse.Namespace) -> tuple[Path, Path, Path | None]:
    """Return the files with machines, tasks and, if available, published results."""
    data = find_data() / "openb"
    if not (options.nodes and options.pods) and not data.is_dir():
        reason = describe_missing(data, "no such directory")
        raise api.NotFound(
            f"{data}: {reason}; set SWARMLAB_DATA to the directory that contains openb/, or add --nodes and --pods"
        )
    tasks = Path(options.pods or data / "openb_pod_list_default.csv")
    reference = Path(options.reference) if options.reference else data / f"reference_{_list_name(tasks)}.csv"
    return (
        Path(options.nodes or data / "openb_node_list_gpu_node.csv"),
        tasks,
        reference if options.reference or reference.is_file() else None,
    )


def _list_name(tasks: Path) -> str:
    """Return the name of a list of tasks in the publication, such as "default"."""
    return tasks.stem.removeprefix("openb_pod_list_")


def _print_bad_rows(bad: Sequence[object]) -> None:
    for row in bad[:20]:
        print_line(f"Left out: {row}", error=True)
    if bad:
        more = f", {len(bad) - 20} of them not shown" if len(bad) > 20 else ""
        print(f"{count_text(len(bad), 'row')} left out{more}", file=sys.stderr)


def _run(machines: Sequence[Any], tasks: Sequence[Any], which: tuple[str, int]) -> OpenbResult:
    from swarmlab.studies.reproduce.openb_experiment import run

    return run(machines, tasks, *which)


def _row(
    own: Sequence[OpenbResult], first: Sequence[OpenbResult], policy: Any, known: float | None, at: int
) -> PolicyResult:
    from swarmlab.laboratory.ab.intervals import mean_interval

    values = [result.at(at) for result in own]
    leads = [value - result.at(at) for value, result in zip(values, first, strict=False)]
    mean = statistics.fmean(values)
    return PolicyResult(
        policy=own[0].policy,
        strategy=policy.strategy,
        parameters=dict(policy.parameters),
        runs=len(own),
        mean=round(mean, 3),
        deviation=round(statistics.stdev(values), 3) if len(values) > 1 else 0.0,
        published=None if known is None else round(known, 3),
        difference=None if known is None else round(mean - known, 3),
        lead=round(statistics.fmean(leads), 3) if leads else None,
        lead_interval=mean_interval(leads),
        seconds=round(statistics.fmean(result.seconds for result in own), 2),
        seconds_cpu=round(statistics.fmean(result.seconds_cpu for result in own), 2),
        decision_microseconds=round(1e6 * statistics.median(result.decision_seconds for result in own), 1),
        allocation={str(result.seed): result.allocation for result in own},
    )


def _failures(rows: Sequence[PolicyResult], tolerance: float) -> list[str]:
    """Return the differences from the publication: means, and the order of the policies."""
    from swarmlab.studies.reproduce.openb_experiment import SEEDS

    compared = [row for row in rows if row.published is not None and row.difference is not None]
    found = [
        f"{row.policy}: mean {row.mean:.2f}, published {row.published:.2f}, wanted: at most {tolerance} points off"
        + (f" (the publication has {SEEDS} seeds, this run {row.runs})" if row.runs < SEEDS else "")
        for row in compared
        if abs(row.difference or 0.0) > tolerance
    ]
    ours = [row.policy for row in sorted(compared, key=lambda row: row.mean)]
    theirs = [row.policy for row in sorted(compared, key=lambda row: row.published or 0.0)]
    if ours != theirs:
        found.append(f"order: {' < '.join(ours)}, published {' < '.join(theirs)}")
    return found


def _format_lead(row: PolicyResult) -> str:
    from swarmlab.laboratory.reports.report_text import format_mean

    return format_mean(row.lead, row.lead_interval, sign="+")


def _settings(row: PolicyResult) -> list[str]:
    return [
        f"{key}={value:g}" if isinstance(value, float) else f"{key}={value}" for key, value in row.parameters.items()
    ]
