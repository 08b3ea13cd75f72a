"""`ab`: compares strategies on the same workload, with a verdict."""

import argparse
import json
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.exit_codes import Exit, UsageError
from swarmlab.cli.laboratory.ab.sweeps import SweptWorkload, parameter_points, swept_workloads
from swarmlab.cli.laboratory.export_flags import export_labels
from swarmlab.cli.laboratory.grafana_folder import prepare_folder, print_link, store_run
from swarmlab.cli.laboratory.sim.commands import results_directory
from swarmlab.cli.output.formats import output_file, plain, print_line, progress_bar, show, show_data, write_file
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import labels, limits_of
from swarmlab.edges.terminal import printable
from swarmlab.experiment.ab.comparison import (
    BETTER,
    INCONCLUSIVE,
    SAME,
    WORSE,
    Comparison,
    ComparisonRules,
    GateFigure,
    MetricChange,
    parse_gate,
)
from swarmlab.experiment.ab.summary import summary_lines
from swarmlab.experiment.ab.sweep import SweepReport, SweepRow, runs_csv
from swarmlab.experiment.ab.trial import Trial, TrialPlan, TrialReport, worst_verdict
from swarmlab.experiment.ab.trial_folder import TRIAL_COLUMNS, TrialFolder
from swarmlab.experiment.backends import create_backend
from swarmlab.experiment.measures import parse_measures
from swarmlab.experiment.move_settings import can_move, refuse_unused_settings
from swarmlab.experiment.reports.report_text import (
    WAITS_TITLE,
    comparison_heading,
    describe_conditions,
    format_change,
    format_gate_figure,
    format_number,
    format_recorded,
    largest_groups,
    reader_notes,
)
from swarmlab.experiment.runs import (
    JOB_CLUSTER,
    JOB_WORKLOAD,
    NO_COST,
    Arm,
    CandidateLimits,
    Run,
    name_arms,
)
from swarmlab.experiment.simulate import open_host
from swarmlab.manager.move_obstacles import SETTING_PREFIX
from swarmlab.manager.simulation import find_settings
from swarmlab.plugin.hosting.hook_implementations import is_site_model
from swarmlab.plugin.hosting.loading import load_installed, load_plugin, queue_specs, to_plugin_name
from swarmlab.traces.machines import SLURM_SITE
from swarmlab.traces.sources import as_pool, is_recorded, is_scenario, open_machines, open_trace, window_length

if TYPE_CHECKING:
    from swarmlab.experiment.reports.run_series import RunSeries
    from swarmlab.experiment.versions import CodeVersion

#: Default cluster and workload: tasks of mixed sizes for ten minutes that just fit.
CLUSTER = "20x8cpu/32GiB"
WORKLOAD = "poisson:rate=1/s,span=10m,lifetime=exponential:2m,cpu=choice:0.5:1:2,memory=choice:1GiB:2GiB:8GiB"
#: Default workload for rebalancers: services of unlike sizes on nodes that fail and return.
MOVE_WORKLOAD = (
    "services:count=6,replicas=choice:3:6:12,cpu=choice:0.5:1 | machines:6x16cpu/64GiB"
    " | failures:mtbf=3h,mttr=5m,span=3h"
)
#: It leaves time for the moves after the last return.
MOVE_HORIZON = api.Duration(4 * api.HOUR)
SEEDS = 30
#: Most accounts, and most users, without `-o wide`.
_GROUPS = 3
_MEAN_WAIT = "wait_seconds_mean"
#: Flags that write a report to a file.
FILES = ("markdown", "html", "junit", "json", "csv")
#: {verdict: its colour}
_STYLES = {BETTER: "green", "kept": "green", WORSE: "red", "failed": "red", INCONCLUSIVE: "yellow", SAME: "dim"}


def _describe_reason(comparison: Comparison) -> str:
    has_caveats = bool(comparison.caveats) and comparison.verdict != WORSE
    return comparison.reason + "; but see the caveats above" * has_caveats


EFFECTS: tuple[Column[MetricChange], ...] = (
    Column("METRIC", lambda effect: effect.metric),
    Column("BASE", lambda effect: format_number(effect.baseline)),
    Column("NEW", lambda effect: format_number(effect.candidate)),
    Column("CHANGE", format_change),
    Column("VERDICT", lambda effect: effect.verdict, style=lambda text: _STYLES.get(text, "")),
    Column("BETTER", lambda effect: effect.better, wide=True),
    Column("MATTERS FROM", lambda effect: format_number(effect.floor) if effect.verdict else "", wide=True),
)
CANDIDATES: tuple[Column[Comparison], ...] = (
    Column("CANDIDATE", lambda comparison: comparison.candidate),
    Column("VERDICT", lambda comparison: comparison.verdict, style=lambda text: _STYLES.get(text, "")),
    Column("WHY", _describe_reason, fold=True),
)
SWEEP: tuple[Column[SweepRow], ...] = (
    Column("METRIC", lambda row: row.effect.metric),
    Column("CANDIDATE", lambda row: row.candidate),
    Column("WORKLOAD", lambda row: row.workload, fold=True),
    Column("BASE", lambda row: format_number(row.effect.baseline)),
    Column("NEW", lambda row: format_number(row.effect.candidate)),
    Column("CHANGE", lambda row: format_change(row.effect)),
    Column("VERDICT", lambda row: row.effect.verdict, style=lambda text: _STYLES.get(text, "")),
)
GATES: tuple[Column[GateFigure], ...] = (
    Column("GATE", lambda figure: figure.gate.text),
    Column("VERDICT", lambda figure: figure.verdict, style=lambda text: _STYLES.get(text, "")),
    Column("MEASURED", format_gate_figure),
)


def ab(options: argparse.Namespace) -> int:
    """Run all arms on each workload; the exit code is the verdict."""
    workloads = swept_workloads(options)
    baseline = _baseline(options)
    missing = _find_missing(baseline, limits_of(options)) if options.allow_new else ""
    arms, traits = _arms(replace(baseline, ref="") if missing else baseline, options)
    _check_move_settings(arms, traits, labels("--set", options.set), [one.workload for one in workloads])
    plans = [replace(_plan(options, workload, arms, traits), missing=missing) for workload in workloads]
    for plan in plans[1:]:
        _check_input(plan.setting)
    directory = results_directory(options.results, TRIAL_COLUMNS)  # First, since reports may go there.
    files = {name: output_file(f"--{name}", getattr(options, name)) for name in FILES}
    for name, path in files.items():
        if directory and path and path.name in TRIAL_COLUMNS and path.parent.samefile(directory):
            raise UsageError(f"--{name} {path}: --output writes that file, wanted: another name", "swarmlab ab")
    series_file = output_file("--openmetrics", options.openmetrics)
    if options.grafana:
        prepare_folder()
    names = tuple(workload.name or plan.setting.workload for workload, plan in zip(workloads, plans, strict=True))
    folder = TrialFolder(directory, names, [arm.name for arm in arms]) if directory else None
    trials, reports = _run_trials(plans, options, folder)
    verdict = worst_verdict(report.verdict for report in reports)
    sweep = SweepReport(verdict=verdict, workloads=names[: len(reports)], reports=tuple(reports))
    result = sweep if len(plans) > 1 else reports[0]
    try:
        if folder is not None:
            folder.finish()
        for name, path in files.items():
            if path is not None:
                text = runs_csv(sweep.workloads, reports) if name == "csv" else _report_text(name, result, trials)
                write_file(f"--{name}", path, text)
        series = _series(reports[0], trials[0], options) if series_file or options.grafana else None
        if series is not None and series_file is not None:
            write_file("--openmetrics", series_file, "".join(series.lines()))
        if series is not None and options.grafana:
            store_run(series)
    finally:
        if len(plans) > 1:
            _print_sweep(sweep, options.output)
        else:
            _print(reports[0], options.output)
    if series is not None and options.grafana:
        print_link(series, options.output)
    for name, report in zip(names, reports, strict=False):
        where = f" on {name}" if len(plans) > 1 else ""
        for failure in report.failures:
            print(f"Failed: {failure.arm} at seed {failure.seed}{where}: {failure.error}", file=sys.stderr)
    return _exit(sweep, report_only=bool(options.report_only or missing))


def _check_input(setting: Run) -> None:
    """Raise the error of a workload or cluster now, not after the comparisons on earlier ones."""
    if is_scenario(setting.workload):
        from swarmlab.sim import load_scenario

        load_scenario(Path(setting.workload))
    else:
        open_trace(setting.workload)
    if setting.cluster:
        open_machines(setting.cluster)


def _run_trials(
    plans: Sequence[TrialPlan], options: argparse.Namespace, folder: TrialFolder | None
) -> tuple[list[Trial], list[TrialReport]]:
    """Run the plans one after the other, until Ctrl-C."""
    from swarmlab.cli.main import version

    versions, trials, reports = _versions(plans[0]), list[Trial](), list[TrialReport]()
    samples, scene = bool(options.grafana or options.openmetrics), bool(options.html) and len(plans) == 1
    backend = create_backend(options.backend or "local", options.jobs)
    try:
        for place, plan in enumerate(plans):
            store = partial(folder.add, place) if folder else None
            trials.append(Trial(plan, versions, samples=samples, scene=scene, on_result=store))
            title = " / ".join(arm.name for arm in plan.arms)[:40]
            with progress_bar(title, quiet=bool(options.quiet), lines=True) as progress:
                reports.append(replace(trials[-1].run(backend, progress), command=options.line, version=version()))
            if reports[-1].interrupted:
                break
    finally:
        backend.close()
    return trials, reports


def _exit(sweep: SweepReport, *, report_only: bool) -> Exit:
    """Return the exit code: an interruption or a failed run comes before the verdict."""
    if sweep.reports[-1].interrupted:
        return Exit.INTERRUPTED
    for report in sweep.reports:
        # A candidate whose jobs never end has the verdict "worse".
        if any(not failure.never_ends or failure.arm == report.plan.arms[0].name for failure in report.failures):
            return Exit.INVALID
    if report_only:
        return Exit.OK
    return {WORSE: Exit.ERROR, INCONCLUSIVE: Exit.INCONCLUSIVE}.get(sweep.verdict, Exit.OK)


def _plan(
    options: argparse.Namespace, swept: SweptWorkload, arms: tuple[Arm, ...], traits: Sequence["ArmTraits"]
) -> TrialPlan:
    _, workload, cluster = swept
    horizon, metrics = api.Duration(options.horizon or 0), options.metric
    # The aim of another version of the code is unknown; then that of the first candidate counts.
    aim = next((own.aim for own in traits if own.aim is not None), None)
    if not workload:
        if cluster:
            raise UsageError("--cluster needs --workload", "swarmlab ab")
        cluster, workload = (JOB_CLUSTER, JOB_WORKLOAD) if any(arm.queue for arm in arms) else (CLUSTER, WORKLOAD)
        is_about_moves = any(arm.rebalance for arm in arms) or any(own.settings or own.moving_plugins for own in traits)
        if workload == WORKLOAD and is_about_moves:
            cluster, workload, horizon = "", MOVE_WORKLOAD, horizon or MOVE_HORIZON
            # The usual metrics include restarts, which here depend on the nodes that happen to fail.
            metrics = metrics or ["packing" if aim == "pack" else "imbalance_cpu", "pending_p99"]
    elif not cluster and any(arm.queue for arm in arms) and not all(arm.cluster for arm in arms):
        workload = as_pool(workload)  # Also for an arm without a queue, so that all have the same machines.
    _check_sites([arm.cluster or cluster for arm in arms if arm.is_site_model])
    # Another queue could shorten the first waits by preempting jobs. A plugin may slow jobs down, or have a measure.
    if all(arm.is_site_model and not arm.plugins for arm in arms):
        metrics = metrics or [_MEAN_WAIT]
    if options.windows and not is_recorded(workload):
        raise UsageError("--windows needs a --workload with recorded tasks; for others, use --seeds", "swarmlab ab")
    rules = ComparisonRules(
        measures=parse_measures(metrics, has_own=any(own.measures for own in traits)),
        gates=tuple(parse_gate(text) for text in options.gate),
        floor=0.01 if options.floor is None else options.floor,
        confidence=options.confidence or 0.95,
        aim="pack" if aim == "pack" else "spread",
    )
    return TrialPlan(
        arms=arms,
        setting=Run(
            cluster=cluster,
            workload=workload,
            strategy="",
            warmup=api.Duration(options.warmup or 0),
            horizon=horizon,
            preemption_cost=options.preemption_cost or NO_COST,
            checkpoint=api.Duration(options.checkpoint or 0),
            move_time=api.Duration(options.move_time or 0),
            measures=_common_measures(traits),
            limits=limits_of(options),
        ),
        seeds=options.windows or options.seeds or SEEDS,
        first_seed=1 if options.first_seed is None else options.first_seed,
        rules=rules,
        # The first windows are no random sample of a trace.
        early=not options.all_seeds and not options.windows,
        window=window_length(workload, options.windows) if options.windows else api.Duration(0),
        same_tasks=not options.windows and is_recorded(workload),
        rebalancing_arms=tuple(arm.name for arm, own in zip(arms, traits, strict=True) if own.moves_tasks),
    )


def _common_measures(traits: Sequence["ArmTraits"]) -> dict[str, Mapping[str, str]]:
    """Return `Run.measures`: nothing if all arms have the same, else each plugin as the first arm with it has it."""
    if all(own.measures == traits[0].measures for own in traits):
        return {}
    by_name = {to_plugin_name(spec): (spec, given) for own in traits[::-1] for spec, given in own.measures.items()}
    return dict(by_name.values())


def _check_sites(clusters: Sequence[str]) -> None:
    """Refuse plain machines beside a site of Slurm: the arms would differ in all settings, not only in their nodes."""
    if len(names := dict.fromkeys(filter(None, clusters))) > 1:
        sites = [name for name in names if any(SLURM_SITE in one.labels for one in open_machines(name)[0])]
        if sites and (others := [name for name in names if name not in sites]):
            raise UsageError(
                f"{others[0]} lacks the partitions and settings of {sites[0]}, wanted: an edited copy of that file",
                "swarmlab ab",
            )


def _baseline(options: argparse.Namespace) -> Arm:
    return Arm(
        strategy=options.baseline or "spread",
        rebalance=options.baseline_rebalance or options.rebalance or "",
        parameters={**labels("--set", options.set), **labels("--baseline-set", options.baseline_set)},
        plugins=(*options.plugin, *options.baseline_plugin),
        queue=options.baseline_queue or options.queue or "",
        cluster=options.baseline_cluster or "",
        ref=options.baseline_ref or "",
    )


def _find_missing(arm: Arm, limits: CandidateLimits) -> str:
    from swarmlab.experiment.versions import check_out

    return check_out(arm.ref, lambda text: print(text, file=sys.stderr)).find_missing(arm, limits)


def _arms(baseline: Arm, options: argparse.Namespace) -> tuple[tuple[Arm, ...], list["ArmTraits"]]:
    """Return the baseline and the candidates, and their traits. Without --candidate, all have the same strategy."""
    common = labels("--set", options.set)
    candidates = [
        Arm(
            strategy=strategy,
            rebalance=rebalance,
            parameters={**common, **labels("--candidate-set", options.candidate_set), **point},
            plugins=(*options.plugin, *options.candidate_plugin),
            queue=queue,
            cluster=cluster,
            ref=options.candidate_ref or "",
        )
        for strategy in options.candidate or [baseline.strategy]
        for rebalance in options.candidate_rebalance or [options.rebalance or ""]
        for queue in options.candidate_queue or [options.queue or ""]
        for cluster in options.candidate_cluster or [""]
        for point in parameter_points(options)
    ]
    arms = (baseline, *candidates)
    for cluster in dict.fromkeys(arm.cluster for arm in arms if arm.cluster):
        open_machines(cluster)  # Raises its error before any run.
    traits = [_load_traits(_without_other_queues(arm, arms, common), limits_of(options)) for arm in arms]
    # The names come first, so that none has a setting of `--set`.
    arms = name_arms(
        (replace(arm, is_site_model=own.is_site_model) for arm, own in zip(arms, traits, strict=True)),
        {name for own in traits for name in own.moving_plugins},
    )
    return tuple(_without_other_queues(arm, arms, common) for arm in arms), traits


def _check_move_settings(
    arms: Sequence[Arm], traits: Sequence["ArmTraits"], common: Mapping[str, str], workloads: Sequence[str]
) -> None:
    """Refuse settings of the rebalancer without an effect. For those of `--set`, one arm that moves is enough."""
    may_move = [own.moves_tasks or bool(arm.ref) for arm, own in zip(arms, traits, strict=True)]
    shared = common if any(may_move) else {}
    for arm, own, moves in zip(arms, traits, may_move, strict=True):
        if not moves:
            unused = [key for key, text in own.settings.items() if shared.get(SETTING_PREFIX + key) != text]
            refuse_unused_settings(unused, arm.strategy, workloads)


def _without_other_queues(arm: Arm, arms: Sequence[Arm], common: Mapping[str, str]) -> Arm:
    """Return the arm without those settings of `--set` that belong to a queue which only other arms have."""
    others = {to_plugin_name(other.queue) for other in arms} - {
        to_plugin_name(own) for own in (arm.queue, *arm.plugins)
    }
    foreign = {(key, value) for key, value in common.items() if key.startswith(tuple(f"{name}." for name in others))}
    return replace(arm, parameters=dict(pair for pair in arm.parameters.items() if pair not in foreign))


class ArmTraits(NamedTuple):
    """What the strategy and the queue of an arm declare."""

    is_site_model: bool
    #: None for another version of the code.
    aim: str | None = None
    moves_tasks: bool = False
    #: Settings of the rebalancer.
    settings: Mapping[str, str] = {}
    #: Names of the plugins with the hook `swarmlab_rebalance`.
    moving_plugins: tuple[str, ...] = ()
    #: {plugin with the hook `swarmlab_measure`: the options that were set}
    measures: Mapping[str, Mapping[str, str]] = {}


def _load_traits(arm: Arm, limits: CandidateLimits) -> ArmTraits:
    """Load an arm. An invalid one raises now, not at each seed."""
    if arm.ref:  # Its code cannot be loaded here, but a shipped queue models the same in each version.
        shipped = load_installed(shipped=True)
        queues = [load_plugin(spec, shipped)[0] for spec in queue_specs(arm.queue) if spec in shipped.plugins]
        return ArmTraits(any(map(is_site_model, queues)))
    with open_host(arm.run(Run(workload="", strategy="", limits=limits), 0)) as host:
        settings = find_settings(arm.parameters, host)
        plugins = tuple(one.plugin for one in host.hooks.by_hook["swarmlab_rebalance"])
        measures = {
            host.registry.sources.plugins.get(name, name): {
                key: value for key, value in arm.parameters.items() if key.startswith(f"{name}.")
            }
            for name in (one.plugin for one in host.hooks.measures)
        }
        moves_tasks = can_move(host, settings)
        return ArmTraits(host.hooks.has_site_model, host.strategy.aim, moves_tasks, settings, plugins, measures)


def _versions(plan: TrialPlan) -> "dict[str, CodeVersion]":
    """Check out the versions of --baseline-ref and --candidate-ref; return {arm: version}."""
    refs = sorted({arm.ref for arm in plan.arms if arm.ref})
    if not refs:
        return {}
    from swarmlab.experiment.versions import check_out

    found = {ref: check_out(ref, lambda text: print(text, file=sys.stderr)) for ref in refs}
    for arm in plan.arms:
        if arm.ref:
            found[arm.ref].run(arm.run(plan.setting, 0))  # Raises an error if the version lacks a file.
    return {arm.name: found[arm.ref] for arm in plan.arms if arm.ref}


def _report_text(name: str, result: TrialReport | SweepReport, trials: Sequence[Trial]) -> str:
    """Return the text of the report that a flag of `FILES` names."""
    if name == "json":
        return json.dumps(plain(result), ensure_ascii=False, indent=2) + "\n"
    reports = [report.for_readers() for report in (result.reports if isinstance(result, SweepReport) else [result])]
    if name == "markdown":
        from swarmlab.experiment.reports.markdown import markdown_of_all

        return markdown_of_all(reports)
    if name == "junit":
        from swarmlab.experiment.reports.junit import junit_report

        return junit_report(*reports)
    outcomes = [{arm.name: trial.outcomes(arm.name) for arm in trial.plan.arms} for trial in trials]
    from swarmlab.experiment.reports.html_report import html_report, sweep_html

    if isinstance(result, SweepReport):
        return sweep_html(result, outcomes)
    # Jobs have a Gantt chart in place of the scene.
    if any(run.jobs for runs in outcomes[0].values() for run in runs.values()):
        return html_report(reports[0], outcomes[0])
    from swarmlab.experiment.reports.run_scenes import trial_scene

    return html_report(reports[0], outcomes[0], trial_scene(reports[0], outcomes[0]))


def _series(report: TrialReport, trial: Trial, options: argparse.Namespace) -> "RunSeries":
    """Return the series of --openmetrics and --grafana."""
    from swarmlab.experiment.reports.openmetrics import comparison_series

    series = comparison_series(
        report.for_readers(),
        {arm.name: trial.outcomes(arm.name) for arm in report.plan.arms},
        export_labels(options),
        lambda note: print_line(f"Note: {note}", error=True),
        unique=bool(options.grafana),
    )
    if options.grafana:
        series.shift_into_the_past()
    return series


def _print_sweep(sweep: SweepReport, output: str) -> None:
    pairs = list(zip(sweep.workloads, sweep.reports, strict=True))
    lines = (f"{one.candidate} on {name}: {one.verdict}" for name, report in pairs for one in report.comparisons)
    if not show_data(lines, sweep, output):
        for name, report in pairs:
            print(f"== {printable(name)}")
            _print(report, output)
            print()
        print("== all workloads")
        show(sweep.rows, SWEEP, output=output)
        print(f"\nverdict: {sweep.verdict} (the worst of {len(pairs)} comparisons, each with its own confidence)")


def _print(report: TrialReport, output: str) -> None:
    if not show_data((f"{one.candidate}: {one.verdict}" for one in report.comparisons), report, output):
        report = report.for_readers()
        if report.replay is not None:
            print(report.replay.describe(), end="\n\n")
        for comparison in report.comparisons:
            print(*summary_lines(comparison), sep="\n")
        print(describe_conditions(report))
        for comparison in report.comparisons:
            print()
            _print_comparison(report, comparison, output)
        if len(report.comparisons) > 1:
            print()
            show(report.comparisons, CANDIDATES, output=output)
        print()
        for note in reader_notes(report, is_short=output != "wide"):
            print(note)


def _print_comparison(report: TrialReport, comparison: Comparison, output: str) -> None:
    print(comparison_heading(report, comparison))
    if comparison.gates:
        print()
        show(comparison.gate_figures, GATES, output=output)
    if comparison.waits:
        _print_waits(report, comparison, output)
    judged, shown = comparison.judged, comparison.others
    if output != "wide" and comparison.waits:
        judged, shown = [effect for effect in judged if effect.metric != _MEAN_WAIT], []
    elif output != "wide":
        shown = list(filter(_is_notable, shown))
    heading = "\nmetrics; only the gates and undone work decide the verdict:" if comparison.gates else ""
    for title, effects in ((heading, judged), ("\nother metrics, not part of the verdict:", shown)):
        if effects:
            print(title)
            show(effects, EFFECTS, output=output)
    print()
    print(f"verdict: {comparison.verdict} ({_describe_reason(comparison)})")


def _print_waits(report: TrialReport, comparison: Comparison, output: str) -> None:
    waits = list(comparison.waits) if output == "wide" else largest_groups(comparison, _GROUPS)
    recorded: list[Column[MetricChange]] = [Column("LOG", partial(format_recorded, report))] if report.replay else []
    print(f"\n{WAITS_TITLE}:")
    show(waits, (Column("OF", lambda wait: wait.metric), *recorded, *EFFECTS[1:]), output=output)
    if hidden := len(comparison.waits) - len(waits):
        print(f"-o wide shows {hidden:,} more, which have fewer jobs.")


def _is_notable(effect: MetricChange) -> bool:
    """Return whether a metric that is not judged is shown without `-o wide`."""
    return effect.verdict in (BETTER, WORSE) or (effect.metric == "moves" and bool(effect.baseline or effect.candidate))
