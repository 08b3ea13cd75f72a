"""`reproduce queues`: compares queues with published figures, and each job with the results of other simulators."""

import argparse
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.cli.laboratory.parallel import choose_parts, run_parallel
from swarmlab.cli.output.formats import print_line, report_failures, show
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.errors import UsageError
from swarmlab.framework.compressed_files import COMPRESSIONS, split_compression
from swarmlab.framework.file_presence import describe_missing
from swarmlab.framework.output_lock import lock_directories
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs
from swarmlab.laboratory.experiment.execution.results import write_rows
from swarmlab.laboratory.experiment.meters.measures import metric_info
from swarmlab.laboratory.traces.formats.detection import locate_trace
from swarmlab.studies.reproduce.queue_experiment import (
    BATCH_RULES,
    GPU_RULES,
    PUBLISHED,
    compare_gpu_jobs,
    compare_waits,
    has_ties,
    run_batch_log,
    run_gpu_log,
)

#: {file in the public data, without its compression: its nodes, if it has GPU jobs}
_LOGS = {"kth-sp2.swf": 0, "kth-sp2-no-ties.swf": 0, "itp06.csv": 16}
_JOBS = "jobs.csv"
_DAY_SECONDS = 86_400
_OWN_RULE = "learned is swarmlab's own rule. Its published figure is the best of over 5,000 settings of other rules"


class RuleCase(NamedTuple):
    """A log under one rule."""

    log: Path
    #: Of a log of GPU jobs; otherwise 0.
    nodes: int
    rule: str
    expected: Path | None
    #: Folder for jobs.csv.
    directory: Path | None


class RuleResult(api.Value, frozen=True, kw_only=True):
    """Result of a log under one rule."""

    log: str
    rule: str
    metric: str
    published: float | None
    #: By the results of each job in the other simulator.
    expected: float | None
    ours: float
    jobs: int
    #: None without such results.
    differing_jobs: int | None
    #: Whether jobs may differ, because the other simulator orders the events of an instant in another way.
    has_ties: bool
    longest_stay_seconds: float
    preemptions: int


def _figure(value: float | None) -> str:
    return "" if value is None else f"{value:,.2f}"


def _differing(row: RuleResult) -> str:
    if row.differing_jobs is None:
        return ""
    return f"{row.differing_jobs:,} of {row.jobs:,}" + (" (ties)" if row.has_ties and row.differing_jobs > 0 else "")


COLUMNS: tuple[Column[RuleResult], ...] = (
    Column("LOG", lambda row: row.log),
    Column("RULE", lambda row: row.rule),
    Column("MEAN OF", lambda row: metric_info(row.metric).kind),
    Column("PUBLISHED", lambda row: _figure(row.published)),
    Column("EXPECTED", lambda row: _figure(row.expected)),
    Column("OURS", lambda row: _figure(row.ours)),
    Column("JOBS THAT DIFFER", _differing),
    Column("LONGEST STAY", lambda row: f"{row.longest_stay_seconds / _DAY_SECONDS:.1f} days"),
    Column("PREEMPTIONS", lambda row: f"{row.preemptions:,}", wide=True),
)


def queues(options: argparse.Namespace) -> int:
    """Run the logs under the rules; exit code 1 if a job differs for another reason than ties."""
    cases = _own_cases(options) if options.log else _public_cases(options)
    inputs = [file for case in cases for file in (case.log, case.expected) if file]
    with lock_directories(*(case.directory for case in cases)):
        check_outputs([("--output", case.directory / _JOBS) for case in cases if case.directory], lambda: inputs)
        found = run_parallel(_run, cases, options, "queues").values()
    show([row for row, _, _ in found], COLUMNS, output=options.output)
    for note in dict.fromkeys(note for _, notes, _ in found for note in notes):
        print_line(f"Note: {note}", error=True)
    return report_failures([failure for _, _, failure in found if failure])


def _own_cases(options: argparse.Namespace) -> list[RuleCase]:
    log = Path(options.log)
    if not log.is_file():
        raise api.NotFound(f"{log}: {describe_missing(log)}")
    is_batch = locate_trace(log)[0] == "swf"
    if is_batch and options.nodes:
        raise UsageError(f"--nodes: {log} has its processors in its header, wanted: only with a table of GPU jobs")
    if not is_batch and not options.nodes:
        raise UsageError(f"--nodes is missing: {log} is no log in the Standard Workload Format, so it has no machines")
    rules = dict.fromkeys(choose_parts("--rules", options.rules, BATCH_RULES if is_batch else GPU_RULES))
    # Results of GPU jobs hold for one number of nodes.
    beside = _find_expected(log) if is_batch or _LOGS.get(split_compression(log)[0]) == options.nodes else None
    expected = Path(options.expected) if options.expected else beside
    if expected is not None and not expected.is_file():
        raise api.NotFound(f"{expected}: {describe_missing(expected)}")
    directory = Path(options.results) if options.results else None
    return [RuleCase(log, options.nodes or 0, rule, expected, directory and directory / rule) for rule in rules]


def _public_cases(options: argparse.Namespace) -> list[RuleCase]:
    if options.nodes or options.expected:
        raise UsageError(f"{'--nodes' if options.nodes else '--expected'} needs --log")
    rules = dict.fromkeys(choose_parts("--rules", options.rules, {**BATCH_RULES, **GPU_RULES}))
    folder, cases, missing = find_data() / "queues", [], []
    for name, nodes in _LOGS.items():
        log = _find_compressed(folder / name) or folder / f"{name}.gz"
        own = [rule for rule in rules if rule in (GPU_RULES if nodes else BATCH_RULES)]
        if own and not log.is_file():
            missing.append(log)
            continue
        directory = Path(options.results, _name(log)) if options.results else None
        cases += [RuleCase(log, nodes, rule, _find_expected(log), directory and directory / rule) for rule in own]
    # A rule that --rules names must run on some log.
    unserved = rules.keys() - {case.rule for case in cases} if options.rules or not cases else set()
    for log in missing:
        if unserved & (GPU_RULES if _LOGS[log.stem] else BATCH_RULES).keys():
            reason = describe_missing(log)
            raise api.NotFound(f"{log}: {reason}; set SWARMLAB_DATA to the directory with queues/, or add --log")
    if missing:
        print_line(f"Note: logs that {folder} lacks are left out: {', '.join(log.name for log in missing)}", error=True)
    return cases


def _name(log: Path) -> str:
    return Path(split_compression(log)[0]).stem


def _find_expected(log: Path) -> Path | None:
    return _find_compressed(log.with_name(f"{_name(log)}.expected.csv"))


def _find_compressed(plain: Path) -> Path | None:
    """Return the file if it exists, else a compressed one of its name."""
    paths = [plain.with_name(plain.name + suffix) for suffix in ("", *COMPRESSIONS)]
    return next((path for path in paths if path.is_file()), None)


def _run(case: RuleCase) -> tuple[RuleResult, tuple[str, ...], str]:
    """Return the row of a case, its notes, and its failure; empty if it has none."""
    rule = (GPU_RULES if case.nodes else BATCH_RULES)[case.rule]
    result = run_gpu_log(case.log, case.nodes, rule) if case.nodes else run_batch_log(case.log, rule)
    metric = "completion_seconds_mean" if case.nodes else "slowdown_mean"
    if metric not in result.metrics:
        raise api.InvalidSpec(f"{case.log}: no job fits on the machines")
    if case.directory is not None:
        write_rows(case.directory / _JOBS, result.jobs[0]._fields, result.jobs)
    compare = compare_gpu_jobs if case.nodes else compare_waits
    other = compare(result, case.expected, rule) if case.expected else None
    stays = [job.end_seconds - job.arrival_seconds for job in result.jobs if job.end_seconds is not None]
    row = RuleResult(
        log=_name(case.log),
        rule=case.rule,
        metric=metric,
        published=PUBLISHED.get((_name(case.log), len(result.jobs)), {}).get(case.rule),
        expected=other.mean if other else None,
        ours=result.metrics[metric],
        jobs=len(result.jobs),
        differing_jobs=len(other.differing) if other else None,
        has_ties=not case.nodes and has_ties(result),
        longest_stay_seconds=max(stays, default=0.0),
        preemptions=sum(job.preemptions for job in result.jobs),
    )
    failure = ""
    if other and other.differing and not row.has_ties:
        failure = f"{row.log}, {row.rule}: jobs that differ: {_differing(row)}; the first is {other.differing[0]}"
    is_own = row.published is not None and rule.queue == "learned"
    alone = f"{row.log}: single jobs are not compared; that needs another simulator's results in {row.log}.expected.csv"
    notes = (*result.notes, _OWN_RULE) if is_own else result.notes
    return row, (*notes, alone) if case.expected is None else notes, failure
