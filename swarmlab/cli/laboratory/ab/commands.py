"""`ab`: runs the comparisons, writes their files, and ends with the verdict."""

import argparse
import json
import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from copy import copy
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from swarmlab.api.logins import hide_logins
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.ab.next_command import write_next_command
from swarmlab.cli.laboratory.ab.plans import create_plans
from swarmlab.cli.laboratory.ab.sweeps import swept_workloads
from swarmlab.cli.laboratory.ab.tables import print_report, print_sweep
from swarmlab.cli.laboratory.export_flags import export_labels, print_time_range, set_export_time
from swarmlab.cli.laboratory.grafana_folder import prepare_folder, print_link, store_run
from swarmlab.cli.laboratory.sim.commands import results_directory
from swarmlab.cli.output.formats import output_file, plain, print_line, progress_bar, write_file
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.terminal import printable_lines
from swarmlab.framework.output_lock import lock_directories
from swarmlab.laboratory.ab.advice import with_advice
from swarmlab.laboratory.ab.baselines import worst_verdict
from swarmlab.laboratory.ab.existing_code import ExistingCodeTest
from swarmlab.laboratory.ab.metric_changes import INCONCLUSIVE, WORSE
from swarmlab.laboratory.ab.next_test import with_next_tests
from swarmlab.laboratory.ab.planning import Experiment
from swarmlab.laboratory.ab.sweep import SweepReport, runs_csv
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_folder import TRIAL_COLUMNS, TrialFolder
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.execution.backends import create_backend
from swarmlab.laboratory.experiment.execution.candidate_process import release_libraries, share_libraries
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs
from swarmlab.laboratory.experiment.execution.run_reuse import ReuseSettings, ReusingBackend
from swarmlab.laboratory.experiment.runs import RunResult, advise_on_speed
from swarmlab.laboratory.reports.report_text import explain_failures, list_failures
from swarmlab.plugin_host.discovery.frozen_code import use_frozen_sources

if TYPE_CHECKING:
    from swarmlab.laboratory.reports.run_series import RunSeries

#: Flags that write a report to a file.
FILES = ("markdown", "html", "junit", "json", "csv")


class _Outputs(NamedTuple):
    """Where the results go, apart from standard output."""

    folder: TrialFolder | None
    #: {one of `FILES`: its path}
    files: Mapping[str, Path | None]
    paper: Path | None
    series_file: Path | None


def ab(options: argparse.Namespace) -> int:
    """Run all arms on each workload; the exit code is the verdict."""
    share_libraries()
    try:
        return _run_experiment(options)
    finally:
        release_libraries()


def _run_experiment(options: argparse.Namespace) -> Exit:
    workloads = swept_workloads(options)
    experiment, existing = create_plans(options, workloads)
    names = tuple(one.name or plan.setting.workload for one, plan in zip(workloads, experiment.plans, strict=True))
    with ExitStack() as stack:
        outputs = _prepare_outputs(options, experiment, names, stack)
        stack.enter_context(use_frozen_sources(experiment.snapshot.sources))
        trials, reports = _run_trials(experiment, options, outputs.folder)
        if existing and not _find_failure(reports):
            trials, reports = _test_existing_code(existing, trials, options) or (trials, reports)
        sweep = _report(names, trials, reports, outputs, options)
    if failure := _find_failure(reports):
        return failure
    if options.report_only or reports[0].plan.missing:
        return Exit.OK
    return {WORSE: Exit.ERROR, INCONCLUSIVE: Exit.INCONCLUSIVE}.get(sweep.verdict, Exit.OK)


def _test_existing_code(
    existing: ExistingCodeTest, whole: Sequence[Trial], options: argparse.Namespace
) -> tuple[list[Trial], list[TrialReport]] | None:
    """Run the test without the new code of --allow-new. Return its results if it does not pass."""
    trials, reports = _run_trials(existing.with_rules_of(whole), options, None)
    if not _find_failure(reports) and all(map(existing.is_passed, reports)):
        return None
    return trials, list(map(existing.explain, reports))


def _prepare_outputs(
    options: argparse.Namespace, experiment: Experiment, names: Sequence[str], stack: ExitStack
) -> _Outputs:
    """Create the directories, lock them in `stack`, and raise the errors of all outputs before a long run."""
    directory = results_directory(options.results, TRIAL_COLUMNS)  # First, since reports may go there.
    files = {name: output_file(f"--{name}", getattr(options, name)) for name in FILES}
    paths = [(f"--{name}", path) for name, path in files.items() if path]
    folder = paper = None
    if directory:
        for flag, path in paths:
            if path.name in TRIAL_COLUMNS and path.parent.samefile(directory):
                raise UsageError(f"{flag} {path}: --output writes that file, wanted: another name", "swarmlab ab")
        folder = TrialFolder(directory, names, experiment.plans[0].titles)
        paths += [("--output", path) for path in folder.list_outputs()]
    if options.paper:
        from swarmlab.laboratory.reports.paper import prepare_directory

        paper = Path(options.paper)
        paths += [("--paper", path) for path in prepare_directory(paper)]
    if series_file := output_file("--openmetrics", options.openmetrics):
        paths.append(("--openmetrics", series_file))
    if options.grafana:
        prepare_folder()
    check_outputs([*paths, *experiment.list_outputs()], experiment.list_inputs)
    stack.enter_context(lock_directories(directory, paper))
    if folder:
        folder.begin()
    return _Outputs(folder, files, paper, series_file)


def _report(
    names: tuple[str, ...],
    trials: Sequence[Trial],
    reports: Sequence[TrialReport],
    outputs: _Outputs,
    options: argparse.Namespace,
) -> SweepReport:
    """Write and print the results on the workloads with these names, and return them."""
    folder, files, paper, series_file = outputs
    verdict = worst_verdict(report.verdict for report in reports)
    sweep = SweepReport(verdict=verdict, workloads=names[: len(reports)], reports=tuple(reports))
    result = sweep if len(names) > 1 else reports[0]
    try:
        if folder is not None:
            folder.finish()
            for arm in folder.arms_without_tables:
                print_line(f"Note: the period tables lack {arm}, whose swarmlab is older than 0.14.0", error=True)
        for name, path in files.items():
            if path is not None:
                text = runs_csv(sweep.workloads, reports) if name == "csv" else _report_text(name, result, trials)
                write_file(f"--{name}", path, text)
        if paper is not None:
            from swarmlab.laboratory.reports.paper import write_paper

            written = write_paper(paper, sweep, _list_outcomes(trials))
            print_line(f"Written to {paper}: {', '.join(written)}", error=True)
        series = _series(reports[0], trials[0], options) if series_file or options.grafana else None
        if series is not None and options.grafana:
            store_run(series)
        if series is not None and series_file is not None:
            exported = copy(series)  # The stored run keeps its time range.
            set_export_time(exported, options.export_start)
            write_file("--openmetrics", series_file, "".join(exported.lines()))
            print_time_range(exported)
    finally:
        if len(names) > 1:
            print_sweep(sweep, options.output)
        else:
            print_report(reports[0], options.output)
    if series is not None and options.grafana:
        print_link(series, options.output)
    for name, report in zip(names, reports, strict=False):
        where = f" on {name}" if len(names) > 1 else ""
        for line in list_failures(report.for_readers(), where):
            print(printable_lines(f"Failed: {line}"), file=sys.stderr)
        for line in explain_failures(report.for_readers()):
            print_line(line, error=True)
    for advice in advise_on_speed(
        [run for arms in _list_outcomes(trials) for own in arms.values() for run in own.values()]
    ):
        print_line(f"Note: {advice}", error=True)
    return sweep


def _list_outcomes(trials: Sequence[Trial]) -> list[dict[str, dict[int, RunResult]]]:
    return [{arm.label: trial.outcomes(arm.name) for arm in trial.plan.arms} for trial in trials]


def _run_trials(
    experiment: Experiment,
    options: argparse.Namespace,
    folder: TrialFolder | None,
) -> tuple[list[Trial], list[TrialReport]]:
    """Run the plans one after the other, until Ctrl-C."""
    from swarmlab.cli.main import version

    plans = experiment.plans
    trials, reports = list[Trial](), list[TrialReport]()
    samples, scene = bool(options.grafana or options.openmetrics), bool(options.html) and len(plans) == 1
    workloads = [plan.setting.workload for plan in plans]
    most_runs = max(plan.seeds * len(plan.arms) for plan in plans)
    directory, executor = Path(options.results) if folder else None, options.backend or "local"
    is_remote = executor == "ray" and os.environ.get("RAY_ADDRESS")  # No key covers the software of other machines.
    uses_cache = not (options.no_cache or is_remote)
    reuse = ReuseSettings(partial(print_line, error=True), uses_cache, directory, bool(folder and options.resume))
    create = partial(create_backend, executor, options.jobs, workloads, most_runs)
    with closing(ReusingBackend(create, RunResult, reuse, executor)) as backend:
        for place, plan in enumerate(plans):
            store = partial(folder.add, place) if folder else None
            trials.append(
                Trial(
                    plan,
                    experiment.create_job,
                    samples=samples or bool(options.html),
                    scene=scene,
                    period_tables=bool(folder),
                    on_result=store,
                )
            )
            title = " / ".join(arm.label for arm in plan.arms)[:40]
            notes = trials[-1].describe_interim_estimates
            with progress_bar(title, quiet=bool(options.quiet), lines=True, is_late=True, list_notes=notes) as progress:
                report = trials[-1].run(backend, progress)
            report = replace(report, reused=backend.reused - sum(earlier.reused for earlier in reports))
            report = with_next_tests(report, partial(write_next_command, options, swept_workloads(options)[place]))
            report = with_advice(report, trials[-1])
            reports.append(replace(report, command=hide_logins(options.line), version=version()))
            if reports[-1].interrupted:
                break
    return trials, reports


def _find_failure(reports: Sequence[TrialReport]) -> Exit | None:
    """Return the exit code of an interruption or a failed run, which comes before the verdict."""
    if reports[-1].interrupted:
        return Exit.INTERRUPTED
    for report in reports:
        # A candidate whose jobs never end has the verdict "worse".
        if any(not failure.never_ends or report.plan.is_baseline(failure.arm) for failure in report.failures):
            return Exit.INVALID
    return None


def _report_text(name: str, result: TrialReport | SweepReport, trials: Sequence[Trial]) -> str:
    """Return the text of the report that a flag of `FILES` names."""
    if name == "json":
        return json.dumps(plain(result), ensure_ascii=False, indent=2) + "\n"
    originals = result.reports if isinstance(result, SweepReport) else [result]
    workloads = result.workloads if isinstance(result, SweepReport) else [""]
    report = result.for_readers()
    if name == "markdown":
        from swarmlab.laboratory.reports.markdown import markdown_of, markdown_of_sweep

        return markdown_of_sweep(report) if isinstance(report, SweepReport) else markdown_of(report)
    if name == "junit":
        from swarmlab.laboratory.reports.junit import junit_report

        return junit_report(*(one.without_misleading_intervals() for one in originals), workloads=workloads)
    outcomes = _list_outcomes(trials)
    from swarmlab.laboratory.reports.html_report import html_report, sweep_html

    if isinstance(report, SweepReport):
        return sweep_html(report, outcomes)
    # Jobs have a Gantt chart in place of the scene.
    if any(run.jobs for runs in outcomes[0].values() for run in runs.values()):
        return html_report(report, outcomes[0])
    from swarmlab.laboratory.reports.run_scenes import trial_scene

    return html_report(report, outcomes[0], trial_scene(report, outcomes[0]))


def _series(report: TrialReport, trial: Trial, options: argparse.Namespace) -> RunSeries:
    """Return the series of --openmetrics and --grafana."""
    from swarmlab.laboratory.reports.openmetrics import comparison_series

    series = comparison_series(
        report.without_misleading_intervals(),
        {arm.name: trial.outcomes(arm.name) for arm in report.plan.arms},
        export_labels(options),
        unique=bool(options.grafana),
    )
    if options.grafana:
        series.shift_into_the_past()
    return series
