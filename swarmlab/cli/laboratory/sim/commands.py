"""`sim run`: simulates a cluster with a scenario or a workload."""

import argparse
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab.cli.exit_codes import Exit, InvalidInput, UsageError
from swarmlab.cli.laboratory.scene_page import show_page, wants_page
from swarmlab.cli.laboratory.sim.export import MetricsExport
from swarmlab.cli.output.formats import output_file, print_line, progress_bar, report_failures, show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import call_with_flags, labels, limits_of

if TYPE_CHECKING:
    from swarmlab.experiment.runs import RunResult
    from swarmlab.sim import Regret


def run(options: argparse.Namespace) -> int:
    """Run a workload or a scenario; exit code 1 if an expectation of the scenario fails."""
    log = output_file("--log", options.log)
    if options.preemption_cost is not None and not options.queue:
        raise UsageError("--preemption-cost needs --queue", "swarmlab sim run")
    if options.workload is not None:
        if wants_page(options):
            raise UsageError("--page and --html need --scenario", "swarmlab sim run")
        return run_workload(options, _objective(options), log)
    if options.scenario is None:
        raise UsageError("--scenario FILE or --workload TRACE is missing", "swarmlab sim run")
    for flag in ("cluster", "plugin", "queue", "checkpoint", "warmup", "horizon", "results"):
        if getattr(options, flag):
            name = "output" if flag == "results" else flag
            raise UsageError(f"--{name} needs --workload; it accepts scenario files too", "swarmlab sim run")
    scenario = Path(options.scenario)
    if not scenario.is_file():
        raise InvalidInput(f"{scenario}: no such file")
    from swarmlab.api.quantities import parse_duration
    from swarmlab.experiment.candidate_process import open_catalog
    from swarmlab.sim import load_scenario, run_scenario

    strategies = [options.strategy] if options.strategy else []
    parameters = labels("--set", options.set)
    if wants_page(options):
        from swarmlab.experiment.reports.run_scenes import record_scenario
        from swarmlab.experiment.runs import Run

        seed, limits = options.seed or 0, limits_of(options)
        setting = Run(workload=str(scenario), strategy="", parameters=parameters, seed=seed, limits=limits)
        return show_page(record_scenario(setting, strategies), options)
    loaded, seed = load_scenario(scenario), options.seed or 0
    # As the page does, Grafana shows all strategies of the scenario side by side. The first one is reported.
    played = strategies or [*loaded.strategies[: None if options.grafana and not parameters else 1]]
    export = None
    if options.export is not None or options.grafana:
        names = played if options.strategy or options.grafana else ["as-the-scenario-says"]
        export = MetricsExport(options, f"{scenario.stem}@{seed}", [" ".join([name, *options.set]) for name in names])
    used = open_catalog(strategies or [*loaded.strategies], limits_of(options))
    start = time.monotonic()
    with used as catalog, progress_bar(scenario.stem, quiet=bool(options.quiet or options.debug)) as progress:
        results = [
            run_scenario(
                scenario,
                strategy,
                seed,
                None if place else log,
                parameters=parameters,
                regret="" if place else _objective(options),
                progress=progress,
                follow=partial(export.arms[place].follow, end=parse_duration(loaded.until)) if export else None,
                catalog=catalog,
            )
            for place, strategy in enumerate(played)
        ]
    result = results[0]
    if export is not None:
        export.write([one.log_sha256 for one in results])
    if not show_data([result.scenario], result, options.output):
        for name, value in (
            ("scenario", result.scenario),
            ("strategy", result.strategy),
            ("seed", result.seed),
            ("virtual time", f"{result.seconds:.1f} s in {time.monotonic() - start:.2f} s"),
            ("commits", result.commits),
            ("decisions", result.decisions),
            ("moves", result.moves),
            ("restarts", result.restarts),
            *((("requests", result.requests),) if result.requests else ()),
            ("log", result.log_sha256),
        ):
            print(f"{name + ':':<14} {value}")
        for service, nodes in sorted(result.tasks.items()):
            print(f"{service + ':':<14} " + " ".join(f"{node}={number}" for node, number in sorted(nodes.items())))
        if result.regret is not None:
            _show_regret(result.regret)
    if export is not None:
        export.print_link()
    others = [f"{one.strategy}: {failure}" for one in results[1:] for failure in one.failures]
    return report_failures([*result.failures, *others])


def _objective(options: argparse.Namespace) -> str:
    """Return the objective of --regret; empty without the flag."""
    if not options.regret:
        if options.objective:
            raise UsageError("--objective needs --regret", "swarmlab sim run")
        return ""
    return options.objective or "spread"


def _show_regret(regret: "Regret") -> None:
    sums = ", ".join(f"{goal} {value:g}" for goal, value in regret.regret.items()) or "none"
    judged = f"{regret.best} of {regret.judged} plans are the best possible"
    left = f", {regret.plans - regret.judged} were too large to evaluate" if regret.plans > regret.judged else ""
    print(f"{'regret:':<14} {sums} ({regret.objective}; {judged}{left}; worst {regret.worst:.1%})")


def format_figure(value: float) -> str:
    """Return a number as text: whole numbers with commas, others with four significant digits."""
    return f"{value:,.0f}" if value == round(value) or abs(value) >= 10_000 else f"{value:.4g}"


def run_workload(options: argparse.Namespace, regret: str, log: Path | None) -> int:
    """Run the workload, print the metrics, and write the results or the `log` if requested."""
    from swarmlab.edges.scratch import scratch_directory
    from swarmlab.experiment.results import DECISIONS, make_results_directory, save
    from swarmlab.experiment.runs import Interrupted, Run
    from swarmlab.experiment.simulate import simulate

    if options.scenario is not None:
        raise UsageError("--scenario and --workload cannot be combined", "swarmlab sim run")
    if log is not None and options.results:
        raise UsageError("--log and --output cannot be combined: --output includes the log", "swarmlab sim run")
    run = call_with_flags(
        Run,
        options,
        strategy=options.strategy or "spread",
        parameters=labels("--set", options.set),
        plugins=tuple(options.plugin),
        regret=regret,
        limits=limits_of(options),
    )
    export = None
    if options.export is not None or options.grafana:
        export = MetricsExport(
            options, f"{run.workload}@{run.seed}", [" ".join(filter(None, [run.strategy, run.queue, *options.set]))]
        )
    directory = Path(options.results) if options.results else None
    if directory is not None and directory.exists() and not directory.is_dir():
        raise InvalidInput(f"{directory}: a file, wanted: a folder, which may not exist yet")
    if directory is not None:
        make_results_directory(directory)
    with scratch_directory() as scratch:
        log = scratch / DECISIONS if directory is not None else log
        code = Exit.OK
        with progress_bar(
            f"{run.strategy} on {run.workload}"[:40], quiet=bool(options.quiet or options.debug)
        ) as progress:
            try:
                outcome = simulate(run, log=log, progress=progress, watch=export.arms[0].follow if export else None)
            except Interrupted as error:
                outcome, code = error.outcome, Exit.INTERRUPTED
        if export is not None:
            export.write([outcome.log_sha256], outcome)
        if directory is not None:
            save(outcome, directory, log)
    _show(outcome, options.output)
    if export is not None:
        export.print_link()
    for note in outcome.notes:
        print_line(f"Note: {note}", error=True)
    if outcome.done < 1:
        print(f"Interrupted: the metrics cover the first {outcome.done:.0%} of the time", file=sys.stderr)
    return code


def _show(outcome: "RunResult", output: str) -> None:
    from swarmlab.experiment.measures import better_direction

    metrics = dict(sorted(outcome.metrics.items()))
    # Without the time series, which are for plots; --output writes them.
    document = {
        "run": outcome.run,
        "metrics": metrics,
        "log_sha256": outcome.log_sha256,
        "notes": outcome.notes,
        "done": outcome.done,
    }
    if show_data(metrics, document, output):
        return
    columns: tuple[Column[tuple[str, float]], ...] = (
        Column("METRIC", lambda metric: metric[0]),
        Column("VALUE", lambda metric: format_figure(metric[1])),
        Column("BETTER", lambda metric: better_direction(metric[0])),
    )
    show(list(metrics.items()), columns, output=output)
    print(f"\nlog: {outcome.log_sha256}")
