"""`sim run`: simulates a cluster with a scenario or a workload."""

import argparse
import atexit
import gc
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.scene_page import show_page, wants_page
from swarmlab.cli.laboratory.sim.end_state import EXPLAINED_NODES, EndState, print_explanations, print_placement
from swarmlab.cli.laboratory.sim.export import MetricsExport
from swarmlab.cli.output.formats import output_file, plain, print_line, progress_bar, report_failures, show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import call_with_flags, limits_of, needs_estimates
from swarmlab.formats.notation.errors import InvalidInput, UsageError
from swarmlab.formats.notation.key_values import labels
from swarmlab.formats.notation.terminal import map_texts
from swarmlab.framework.file_presence import describe_missing
from swarmlab.framework.output_files import OutputTarget, open_output
from swarmlab.framework.output_lock import lock_directories, make_output_directory

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.execution.results import TableColumns
    from swarmlab.laboratory.experiment.players.player import RunObserver
    from swarmlab.laboratory.experiment.runs import Run, RunResult
    from swarmlab.sim import Regret, ScenarioResult


def run(options: argparse.Namespace) -> int:
    """Run a workload or a scenario; with --scenario, exit code 1 if an expectation fails."""
    from swarmlab.laboratory.experiment.runs import advise_on_speed, fill_seed

    log = output_file("--log", options.log)
    for flag in "workload", "scenario", "cluster":
        if text := getattr(options, flag):
            setattr(options, flag, fill_seed(text, options.seed or 0))
    _check_flags(options)
    _prepare_debugging(options)
    from swarmlab.laboratory.experiment.execution.results import DECISIONS, RUN_COLUMNS
    from swarmlab.laboratory.experiment.run_host import check_move_settings
    from swarmlab.laboratory.traces.notes import ABOUT_MOVES

    runs = _runs(options)
    check_move_settings(runs[0])
    if options.start:
        _require_placement(runs[0])
    if options.results:
        from swarmlab.laboratory.ab.trial_folder import refuse_trial_directory

        refuse_trial_directory(Path(options.results))
    export, directory = _export(options, runs), results_directory(options.results, RUN_COLUMNS)
    _check_outputs(options, runs[0], directory)
    start, end_state = time.monotonic(), EndState(options.explain)
    with lock_directories(directory):
        if directory is None:
            results, summaries = _simulate(runs, log, export, end_state, options)
        else:
            from swarmlab.edges.scratch import scratch_directory  # A slow import.

            with scratch_directory() as scratch:
                # The file is opened here, because the results of an interrupted run include its log.
                with open_output(scratch / DECISIONS) as file:
                    results, summaries = _simulate(runs, file, export, end_state, options, scratch)
                _save_results(results[0], directory, scratch / DECISIONS)
        if export is not None:
            export.write([result.log_sha256 for result in results], None if summaries else results[0])
    explanations = end_state.explanations
    if summaries:
        _show_summary(summaries[0], explanations, time.monotonic() - start, options.output)
    else:
        _show(results[0], end_state.tasks if options.placement else None, explanations, options.output)
    if wants_page(options):
        from swarmlab.laboratory.reports.run_scenes import scenario_scene

        show_page(scenario_scene(results), options)
    if export is not None:
        export.print_link()
    if summaries:
        # The other strategies run only for a page or for Grafana, which must not change the exit code.
        others = [f"{one.strategy}: {failure}" for one in summaries[1:] for failure in one.failures]
        for note in (*summaries[0].notes, *others, *results[0].slow_hooks):
            print_line(f"Note: {note}", error=True)
        return report_failures(summaries[0].failures)
    shown = ABOUT_MOVES if options.output in ("table", "wide") else ()
    for coded in results[0].coded_notes:
        if coded.code not in shown:
            print_line(f"Note: {coded}", error=True)
    for advice in advise_on_speed(results[:1]):
        print_line(f"Note: {advice}", error=True)
    if results[0].done < 1:
        print(f"Interrupted: the metrics cover the first {results[0].done:.0%} of the run", file=sys.stderr)
        return Exit.INTERRUPTED
    return Exit.OK


def _save_results(result: RunResult, directory: Path, log: Path) -> None:
    """Write the results of --output, unless an interrupted run would replace a finished one."""
    from swarmlab.laboratory.experiment.execution.results import has_finished_run, save

    if result.done < 1 and has_finished_run(directory):
        print_line(f"Note: {directory} keeps its earlier results, since this run was interrupted", error=True)
    else:
        save(result, directory, log)


def _prepare_debugging(options: argparse.Namespace) -> None:
    """Turn on --debug under a debugger, unless the user has set a limit, which only a plugin process can keep."""
    from swarmlab.plugin_host.calls.debugger_search import is_debugged
    from swarmlab.plugin_host.processes.process_exit import close_files_at_exit

    limits = options.decision_timeout, options.run_timeout, options.memory_limit
    if is_debugged() and limits == (None, None, None):
        options.debug = True
    if options.debug:
        close_files_at_exit()
        atexit.register(gc.unfreeze)  # `main` ends with a freeze, which would keep the plugins' files open.


def _check_flags(options: argparse.Namespace) -> None:
    if options.preemption_cost is not None and not options.queue:
        raise UsageError("--preemption-cost needs --queue", "swarmlab sim run")
    if options.scenario is None and options.workload is None:
        raise UsageError("--scenario FILE or --workload TRACE is missing", "swarmlab sim run")
    if options.scenario is not None and options.workload is not None:
        raise UsageError("--scenario and --workload cannot be combined", "swarmlab sim run")
    if options.log and options.results:
        raise UsageError("--log and --output cannot be combined: --output includes the log", "swarmlab sim run")
    if options.scenario is not None:
        for flag in ("cluster", "queue", "checkpoint", "horizon"):
            if getattr(options, flag):
                why = "a scenario has its own cluster and end, and no jobs"
                raise UsageError(f"--{flag} needs --workload: {why}", "swarmlab sim run")
        if options.warmup and not (options.results or wants_page(options)):
            raise UsageError("--warmup needs --workload or --output, which have metrics", "swarmlab sim run")
        if not Path(options.scenario).is_file():
            raise InvalidInput(f"{options.scenario}: {describe_missing(options.scenario)}")
    elif wants_page(options):
        from swarmlab.laboratory.traces.sources import is_scenario

        if not is_scenario(options.workload):
            remedy = "for a trace, use --output DIR and then 'sim show DIR --page'"
            raise UsageError(f"--page and --html need a scenario; {remedy}", "swarmlab sim run")


def list_run_inputs(run: Run) -> list[str]:
    """Return the files that a run reads, and the values of its parameters, which may name further ones."""
    from swarmlab.laboratory.experiment.execution.fixed_inputs import InputSources, read_inputs
    from swarmlab.laboratory.experiment.execution.output_paths import list_option_inputs
    from swarmlab.laboratory.experiment.run_host import list_specs
    from swarmlab.plugin_host.discovery.frozen_code import read_code

    inputs = read_inputs(InputSources.of(run))
    code = read_code([*list_specs(run), *inputs.named_strategies])
    return [*inputs.files, *code, *list_option_inputs(run.parameters)]


def _check_outputs(options: argparse.Namespace, run: Run, directory: Path | None) -> None:
    from swarmlab.laboratory.experiment.execution.output_paths import check_outputs, list_option_outputs
    from swarmlab.laboratory.experiment.execution.results import RUN_FILES

    files = {"--log": options.log, "--html": options.html, "--export": options.export and options.export[1]}
    paths = [(flag, Path(file)) for flag, file in files.items() if file]
    if directory:
        paths += [("--output", directory / name) for name in RUN_FILES]
    check_outputs([*paths, *list_option_outputs(run.parameters)], lambda: list_run_inputs(run))


def _require_placement(run: Run) -> None:
    from swarmlab.laboratory.traces.sources import is_scenario, open_trace

    if is_scenario(run.workload) or open_trace(run.workload, run.seed, cluster=run.cluster).start is None:
        wanted = "a workload that names the nodes of its tasks, such as a cluster export"
        raise UsageError(f"--start has no effect on {run.workload}, wanted: {wanted}", "swarmlab sim run")


def _runs(options: argparse.Namespace) -> list[Run]:
    """Return the run that is reported, and then those that a page or Grafana shows beside it."""
    from msgspec.structs import replace

    from swarmlab.laboratory.experiment.conditions import ExperimentInputs
    from swarmlab.laboratory.experiment.runs import WITHOUT_ESTIMATES, Arm

    metrics = () if needs_estimates(options) else WITHOUT_ESTIMATES
    workload = options.scenario or options.workload
    inputs = call_with_flags(ExperimentInputs, options, workload=workload, limits=limits_of(options))
    arm = Arm(
        strategy=options.strategy or "spread",
        rebalance=options.rebalance or "",
        queue=options.queue or "",
        parameters=labels("--set", options.set),
        plugins=tuple(options.plugin),
    )
    setting = replace(
        arm.run(inputs.to_setting(), options.seed or 0),
        regret=_objective(options),
        scene=wants_page(options),
        period_tables=bool(options.results),
        # Naming a metric leaves out the costly ones.
        metrics=("moves",) if options.scenario and not options.results else metrics,
    )
    if options.strategy or not options.scenario:
        return [setting]
    from swarmlab.sim import load_scenario

    first, *others = load_scenario(Path(options.scenario)).strategies
    beside = others if setting.scene or (options.grafana and not setting.parameters) else []
    other = replace(setting, regret="", period_tables=False)
    return [replace(setting, strategy=first), *(replace(other, strategy=name) for name in beside)]


def _export(options: argparse.Namespace, runs: Sequence[Run]) -> MetricsExport | None:
    if options.export is None and not options.grafana:
        return None
    is_named = options.workload or options.strategy or options.grafana or len(runs) > 1
    arms = [
        [run.strategy if is_named else "as-the-scenario-says", run.rebalance, run.queue, *map(hide_logins, options.set)]
        for run in runs
    ]
    name = f"{options.workload or Path(options.scenario).stem}@{runs[0].seed}"
    return MetricsExport(options, name, [" ".join(filter(None, words)) for words in arms])


def results_directory(text: str | None, columns: Mapping[str, TableColumns]) -> Path | None:
    """Create the folder of --output for these tables before a long run, and return it; None without the flag."""
    from swarmlab.laboratory.experiment.execution.results import require_own_tables

    if not text:
        return None
    directory = Path(text)
    if directory.exists() and not directory.is_dir():
        raise InvalidInput(f"{directory}: a file, wanted: a directory, which may not exist yet")
    make_output_directory(directory)
    require_own_tables(directory, columns)
    return directory


def _simulate(
    runs: Sequence[Run],
    log: OutputTarget | None,
    export: MetricsExport | None,
    end_state: EndState,
    options: argparse.Namespace,
    spool: Path | None = None,
) -> tuple[list[RunResult], list[ScenarioResult]]:
    """Return the result of each run, and with --scenario its summary. `log` and `end_state` are of the first one."""
    from swarmlab.laboratory.experiment.runs import Interrupted
    from swarmlab.laboratory.experiment.scenario_run import simulate_scenario
    from swarmlab.laboratory.experiment.simulate import open_run, simulate_with_host

    results, summaries = [], []
    for place, given in enumerate(runs):
        observers: list[RunObserver] = [export.arms[place].follow] if export else []
        ends = [export.arms[place].mark_end] if export else []
        if place == 0 and (options.placement or options.explain):
            observers.append(end_state.follow)
            ends.append(end_state.read)
        observer = _join(observers) if observers else None  # A run without any may be faster.
        on_end = _join(ends)
        title = f"{given.queue or given.strategy} on {given.workload}"[:40]
        with (
            progress_bar(title, quiet=bool(options.quiet or options.debug), lines=True) as progress,
            open_run(given, of_scenario=bool(options.scenario)) as (run, host, trace),
        ):
            host.explained_nodes = EXPLAINED_NODES if options.explain else 0
            if options.scenario:
                result, summary = simulate_scenario(run, host, log, progress, observer, every_plan=True, spool=spool)
                summaries.append(summary)
                on_end()
            else:
                try:
                    result = simulate_with_host(
                        run, host, log=log, progress=progress, watch=observer, trace=trace, on_end=on_end, spool=spool
                    )
                except Interrupted as error:
                    result = error.outcome
        results.append(result)
        log = None
    return results, summaries


def _join(callbacks: Sequence[Callable[..., None]]) -> Callable[..., None]:
    def call_all(*arguments: object) -> None:
        for callback in callbacks:
            callback(*arguments)

    return call_all


def _show_summary(
    result: ScenarioResult, explanations: Mapping[str, api.Explanation], real_seconds: float, output: str
) -> None:
    document = {**plain(result), "explanations": explanations} if explanations else result
    if not show_data([result.scenario], document, output):
        for name, value in (
            ("scenario", result.scenario),
            ("strategy", result.strategy),
            ("seed", result.seed),
            ("virtual time", f"{result.seconds:.1f} s in {real_seconds:.2f} s"),
            ("commits", result.commits),
            ("decisions", result.decisions),
            *((("batches", result.batches),) if result.batches else ()),
            ("moves", result.moves),
            *(("held back", note) for note in result.held_back.to_notes()),
            ("restarts", result.restarts),
            *((("requests", result.requests),) if result.requests else ()),
            ("log", result.log_sha256),
        ):
            print_line(f"{name + ':':<14} {value}")
        print_placement(result.tasks, result.pending)
        if result.regret is not None:
            _show_regret(result.regret)
        print_explanations(explanations, output)


def _objective(options: argparse.Namespace) -> str:
    """Return the objective of --regret; empty without the flag."""
    if not options.regret:
        if options.objective:
            raise UsageError("--objective needs --regret", "swarmlab sim run")
        return ""
    if options.strategy in ("optimal", "optimal-moves"):
        return str(options.objective or labels("--set", options.set).get("objective", "balance"))
    return options.objective or "spread"


def _show_regret(regret: Regret) -> None:
    sums = ", ".join(f"{goal} {value:g}" for goal, value in regret.regret.items()) or "none"
    judged = f"{regret.best} of {regret.judged} plans are the best possible"
    left = f", {regret.plans - regret.judged} were too large to evaluate" if regret.plans > regret.judged else ""
    print(f"{'regret:':<14} {sums} ({regret.objective}; {judged}{left}; worst {regret.worst:.1%})")


def format_metric(result: RunResult, name: str) -> str:
    """Return the value of a metric, with a sign if it is a lower bound."""
    return (">= " if result.is_lower_bound(name) else "") + format_figure(result.metrics[name])


def format_figure(value: float) -> str:
    """Return a number as text: whole numbers with commas, others with four significant digits."""
    return f"{value:,.0f}" if value == round(value) or abs(value) >= 10_000 else f"{value:.4g}"


def _show(
    outcome: RunResult,
    placed: Mapping[str, Mapping[str, int]] | None,
    explanations: Mapping[str, api.Explanation],
    output: str,
) -> None:
    from swarmlab.laboratory.experiment.meters.recorded_waits import recorded_metrics

    metrics, recorded = dict(sorted(outcome.metrics.items())), recorded_metrics(outcome)
    # Without the time series, which are for plots; --output writes them.
    document = {
        "run": map_texts(hide_logins, outcome.run),
        "metrics": {**metrics, **dict.fromkeys(outcome.failed_estimates)},
        **({"recorded": recorded} if recorded else {}),
        "ends": outcome.ends,
        "lower_bounds": outcome.lower_bounds or (),
        "log_sha256": outcome.log_sha256,
        "notes": outcome.notes,
        "held_back": outcome.held_back,
        "done": outcome.done,
        **({} if placed is None else {"tasks": placed}),
        **({"explanations": explanations} if explanations else {}),
    }
    if show_data(metrics, document, output):
        return
    in_log = Column[tuple[str, float]](
        "RECORDED", lambda metric: format_figure(recorded[metric[0]]) if metric[0] in recorded else ""
    )
    columns: tuple[Column[tuple[str, float]], ...] = (
        Column("METRIC", lambda metric: metric[0]),
        Column("VALUE", lambda metric: format_metric(outcome, metric[0])),
        *([in_log] if recorded else []),
        Column("BETTER", lambda metric: outcome.describe(metric[0]).better),
    )
    show(list(metrics.items()), columns, output=output)
    print()
    for note in outcome.held_back.to_notes():
        print_line(f"held back: {note}")
    print(f"log: {outcome.log_sha256}")
    if placed is not None:
        print("" if placed else "\nThe run ends without tasks; --horizon sets an earlier end")
        print_placement(placed)
    print_explanations(explanations, output)
