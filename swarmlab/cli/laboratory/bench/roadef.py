"""`bench roadef`: solves instances of the machine reassignment challenge."""

import argparse
import sys
from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import asdict

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.bench.commands import show_result
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.cli.output.formats import report_failures, show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import call_with_flags
from swarmlab.formats.notation.errors import UsageError
from swarmlab.framework.output_lock import lock_directories, make_output_directory
from swarmlab.framework.process.resources import count_processors
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs

if TYPE_CHECKING:
    from swarmlab.studies.reproduce.roadef_runs import SolverJob, SolverResult


def roadef(options: argparse.Namespace) -> Exit:
    """Solve one instance, or all of a folder."""
    if options.scaling:
        return _scaling(options)
    if bool(options.all) == bool(options.instance or options.initial):
        raise UsageError("wanted: either --instance with --initial, or --all", "swarmlab bench roadef")
    if not options.all and not (options.instance and options.initial):
        raise UsageError("--instance and --initial need each other", "swarmlab bench roadef")
    if options.data and not options.all:
        raise UsageError("--data needs --all", "swarmlab bench roadef")
    if options.seconds is not None and options.iterations is not None:
        raise UsageError("--seconds and --iterations cannot be combined", "swarmlab bench roadef")
    return challenge(options) if options.all else _one(options)


def _one(options: argparse.Namespace) -> Exit:
    import time

    started = time.monotonic()
    from swarmlab.studies.reproduce.roadef_runs import best_known, solve_with_seeds

    instance = Path(options.instance)
    output = Path(options.output) if options.output else None
    if output is not None:
        check_outputs([("--output", output)], lambda: [instance, options.initial, instance.parent / "reference.json"])
    job = _job(options, instance, Path(options.initial), output)
    found = solve_with_seeds(job, options.jobs or _seeds(options), _bar(options, instance.name), started)
    document = _document(found, best_known(instance.parent))
    show_result({"bench": "roadef", **document, **({"output": str(output)} if output else {})}, options.format)
    return Exit.INTERRUPTED if found.interrupted else Exit.OK


def challenge(options: argparse.Namespace, tolerance: float | None = None) -> Exit:
    """Solve every instance of a folder; exit code 1 if a gap is larger than `tolerance`."""
    from swarmlab.studies.reproduce.roadef_runs import best_known, challenge_jobs, reassign_all, relative_gap

    folder = Path(options.data) if options.data else find_data() / "roadef"
    outputs = Path(options.output) if options.output else None
    instances = challenge_jobs(folder)
    if outputs is not None:
        make_output_directory(outputs)
        check_outputs([("--output", outputs / initial.name) for _, initial in instances], lambda: chain(*instances))
    jobs = [_job(options, model, initial, outputs / initial.name if outputs else None) for model, initial in instances]
    best = best_known(folder)
    if tolerance is not None and not best:
        print(f"Note: no gap is checked; that needs the best known costs in {folder}/reference.json", file=sys.stderr)
    progress = _bar(options, "") if (options.jobs or 1) == 1 else None

    def done(one: SolverResult) -> None:
        if not options.quiet:
            known = f", gap {relative_gap(one, best[one.instance]):.4f}" if one.instance in best else ""
            print(f"{one.instance}: {one.cost}{known}, {one.seconds:.1f} s", file=sys.stderr, flush=True)

    with lock_directories(outputs):
        found = reassign_all(jobs, options.jobs or 1, progress, done, 1 if options.jobs else _seeds(options))
    gaps = {one.instance: relative_gap(one, best[one.instance]) for one in found if one.instance in best}
    _show_all(found, best, options.format)
    large = {name: gap for name, gap in gaps.items() if tolerance is not None and gap > tolerance}
    if report_failures([f"{name}: gap {gap:.4f}, wanted: at most {tolerance:g}" for name, gap in large.items()]):
        return Exit.ERROR
    return Exit.INTERRUPTED if len(found) < len(jobs) or any(one.interrupted for one in found) else Exit.OK


def _show_all(found: Sequence[SolverResult], best: Mapping[str, int], output: str) -> None:
    """Print the results as a table with the mean gap, or as one document."""
    documents = [_document(one, best) for one in found]
    gaps = [one["gap"] for one in documents if "gap" in one]
    total = {"gap_mean": round(sum(gaps) / len(gaps), 6), "gap_sum": round(sum(gaps), 6)} if gaps else {}
    document = {"bench": "roadef", "instances": documents, **total}
    if show_data((one.instance for one in found), document, output):
        return
    columns: list[Column[dict[str, Any]]] = [
        Column("INSTANCE", lambda one: one["instance"]),
        Column("INITIAL", lambda one: f"{one['initial_cost']:,}"),
        Column("COST", lambda one: f"{one['cost']:,}"),
        Column("BEST KNOWN", lambda one: f"{one['best_known']:,}" if "best_known" in one else ""),
        Column("GAP", lambda one: f"{one['gap']:.4f}" if "gap" in one else ""),
        Column("SECONDS", lambda one: f"{one['seconds']:.1f}"),
        Column("CPU", lambda one: f"{one['cpu_seconds']:.1f}", wide=True),
        Column("ITERATIONS", lambda one: f"{one['iterations']:,}", wide=True),
    ]
    show(documents, columns, output=output)
    if total:
        print(f"\nmean gap: {total['gap_mean']:.4f}   sum: {total['gap_sum']:.4f}   instances: {len(gaps)}")


def _scaling(options: argparse.Namespace) -> Exit:
    from swarmlab.studies.reproduce.roadef_runs import scaling

    show_result({"bench": "roadef-scaling", **scaling(options.seed or 0)}, options.format)
    return Exit.OK


def _seeds(options: argparse.Namespace) -> int:
    """Return the number of seeds: two, one for each core of the challenge; one with --iterations."""
    return 1 if options.iterations is not None else min(2, count_processors())


def _job(options: argparse.Namespace, instance: Path, initial: Path, output: Path | None) -> SolverJob:
    from swarmlab.studies.reproduce.roadef_runs import SolverJob

    files = {"instance": instance, "initial": initial, "output": output}
    return call_with_flags(SolverJob, options, rounds=options.iterations, **files)


def _document(found: SolverResult, best: Mapping[str, int]) -> dict[str, Any]:
    """Return the result with its gap to the best known cost, without the thousands of numbers of the assignment."""
    from swarmlab.studies.reproduce.roadef_runs import relative_gap

    document = asdict(found)
    del document["assignment"]
    if (known := best.get(found.instance)) is not None:
        document |= {"best_known": known, "gap": round(relative_gap(found, known), 6)}
    return document


def _bar(options: argparse.Namespace, name: str) -> Callable[[float, int], None] | None:
    """Return a function that shows a progress bar and the best cost; None if standard error is not a terminal."""
    if options.quiet or not sys.stderr.isatty():
        return None
    last = [-1.0]

    def show_progress(share: float, cost: int) -> None:
        if 0 <= share - last[0] < 0.002:
            return
        if share >= 1:
            print("\r\033[K", end="", file=sys.stderr, flush=True)
            return
        last[0] = share
        done = round(share * 30)
        bar = f"[{'#' * done}{'.' * (30 - done)}] {share:4.0%}"
        print(f"\r\033[K{name} {bar} cost {cost:,}", end="", file=sys.stderr, flush=True)

    return show_progress
