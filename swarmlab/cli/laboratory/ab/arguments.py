"""Flags of `ab`."""

import argparse

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.ab.sweeps import parameter_points, swept_workloads
from swarmlab.cli.laboratory.export_flags import add_export_start, add_grafana, export_labels
from swarmlab.cli.parser import (
    FORMATS,
    Parser,
    add_limits,
    add_move_time,
    add_no_cache,
    add_output,
    add_platform,
    add_preemption_cost,
    add_skip_estimates,
    seed_count,
)
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count, percentage, span, whole_number

BACKENDS = ("local", "ray")


class _FormatOrFolder(argparse.Action):
    """--output names a directory, as for `sim run`, unless its value is a format."""

    def __call__(self, _parser: object, options: argparse.Namespace, value: object, _flag: object = None) -> None:
        setattr(options, "output" if value in FORMATS else "results", value)


def ab_arguments(parser: Parser) -> None:
    """Simulates a baseline and one or more candidates (the arms) on the same workload with several random seeds. The
    report shows the change in each metric with a confidence interval, and a verdict: better, worse, same or
    inconclusive. -o wide adds all metrics and explanations. 'swarmlab help ab-testing' is the guide.
    """
    parser.own_exits = {
        Exit.OK: "no candidate is worse; with --gate: all thresholds passed",
        Exit.ERROR: "failure, or a candidate is worse; with --gate: a threshold failed, or more work is unfinished",
        Exit.INCONCLUSIVE: "inconclusive: untested code, a trade-off, or more seeds or windows are needed",
        Exit.INVALID: "a strategy, plugin or workload is invalid, or a run failed",
        Exit.INTERRUPTED: "stopped by Ctrl-C, SIGTERM or SIGHUP; reports cover the finished seeds",
    }
    parser.many(
        "--baseline",
        "NAME|FILE:CLASS",
        "strategy to compare with; may be repeated (default spread; kube on Kubernetes)",
    )
    parser.many("--candidate", "NAME|FILE:CLASS", "strategy to evaluate; may be repeated")
    parser.value(
        "--cluster",
        "MACHINES",
        "nodes, such as 20x8cpu/32GiB, or a trace that defines them (default: the workload's)",
    )
    parser.value("--baseline-cluster", "MACHINES", "nodes or slurm.conf for the baseline only")
    parser.many(
        "--candidate-cluster", "MACHINES", "nodes or slurm.conf for the candidate; repeat for several candidates"
    )
    parser.many(
        "--workload",
        "TRACE",
        "trace, generator or scenario; app-{seed}.csv names one file per seed; repeat for several A/B tests (default:"
        " mixed tasks; jobs if an arm has a queue; services on failing nodes if an arm moves tasks)",
    )
    parser.value("--warmup", "DURATION", "exclude this initial simulated time from the metrics (default 0)", span)
    parser.value(
        "--horizon", "DURATION", "end the runs at this simulated time (default: the end of the workload)", span
    )
    parser.many(
        "--set",
        "KEY=VALUE",
        "strategy parameter, PLUGIN.KEY=VALUE or rebalancer.KEY=VALUE for all arms; may be repeated",
    )
    parser.many("--baseline-set", "KEY=VALUE", "parameter of the baseline only; may be repeated")
    parser.many("--candidate-set", "KEY=VALUE", "parameter of the candidates only; may be repeated")
    parser.many(
        "--sweep",
        "KEY=V,V,...",
        "parameter sweep: one candidate per value, or one A/B test per value of {KEY} in --workload or --cluster; "
        "repeat for all combinations",
    )
    parser.value("--rebalance", "NAME|FILE", "rebalancing strategy for all arms")
    parser.many(
        "--baseline-rebalance", "NAME|FILE", "rebalancing strategy for the baseline; repeat for several baselines"
    )
    parser.many(
        "--candidate-rebalance", "NAME|FILE", "rebalancing strategy for the candidate; repeat for several candidates"
    )
    parser.many("--plugin", "NAME|FILE", "plugin for all arms; may be repeated")
    parser.many("--baseline-plugin", "NAME|FILE", "plugin for the baseline only; may be repeated")
    parser.many("--candidate-plugin", "NAME|FILE", "plugin for the candidates only; may be repeated")
    parser.value("--queue", "NAME|FILE", "job queue for all arms (default: each job starts as soon as it fits)")
    parser.many("--baseline-queue", "NAME|FILE", "job queue for the baseline; repeat for several baselines")
    parser.many("--candidate-queue", "NAME|FILE", "job queue for the candidate; repeat for several candidates")
    # As in releases in which they had one value.
    parser.set_defaults(workload=None, baseline=None, baseline_rebalance=None, baseline_queue=None)
    add_preemption_cost(parser)
    add_move_time(parser)
    add_skip_estimates(parser)
    add_platform(parser)
    parser.value("--baseline-ref", "GITREF", "run the baseline with the code of this commit, tag or branch")
    parser.value("--candidate-ref", "GITREF", "run the candidates with the code of this commit, tag or branch")
    parser.switch(
        "--allow-new",
        "pass any verdict on code that --baseline-ref lacks, if the change to the other code passes by itself",
    )
    parser.switch("--accept-metrics", "judge all arms by the candidate's objective, metrics, costs and rules")
    parser.value("--seeds", "N", "maximum number of seeds (default 30; with {seed}, all files)", seed_count)
    parser.value(
        "--windows", "N", "split a trace into N time windows, one per seed, to get confidence intervals", seed_count
    )
    parser.value("--first-seed", "N", "first seed (default 1)", count)
    parser.switch("--all-seeds", "disable early stopping, and run all seeds")
    parser.many(
        "--metric",
        "NAME",
        "metric to use as the objective; may be repeated (default: see 'swarmlab help verdicts')",
    )
    parser.many(
        "--gate",
        "THRESHOLD",
        "pass/fail threshold, such as 'pending_p99 <= +5%%'; only thresholds and unfinished work then decide the "
        "verdict; may be repeated",
    )
    parser.value("--floor", "PERCENT", "minimum effect size: smaller changes are ignored (default 1)", percentage)
    parser.value("--confidence", "PERCENT", "joint confidence level of all intervals (default 95)", percentage)
    add_limits(parser)
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", whole_number(1, 10_000))
    parser.value("--backend", BACKENDS, "local (processes on this machine) or ray (a Ray cluster) (default local)")
    parser.value("--markdown", "FILE", "write a Markdown report for a pull request comment")
    parser.value("--html", "FILE", "write an HTML report with the verdict, plots, and a playback or Gantt chart")
    parser.value("--paper", "DIR", "write figures as PDF and SVG, and the table as LaTeX and CSV, to this directory")
    parser.value("--junit", "FILE", "write the verdicts as JUnit XML")
    parser.value("--json", "FILE", "write the output of -o json to this file")
    parser.value("--csv", "FILE", "write the metrics as CSV, one row per workload, arm and seed")
    parser.value("--openmetrics", "FILE", "write the metrics of all runs in OpenMetrics format, for Prometheus")
    add_export_start(parser, "--openmetrics")
    add_grafana(parser)
    parser.many(
        "--export-label",
        "KEY=VALUE",
        "with --openmetrics or --grafana: label for all series; may be repeated",
    )
    parser.switch("--report-only", "exit with 0 regardless of the verdict")
    parser.add_argument(
        "--output",
        action=_FormatOrFolder,
        default="table",
        metavar="DIR",
        help="save the results of each arm and seed in this directory, with one row per job; a format name acts as -o",
    )
    parser.set_defaults(results=None)
    parser.switch("--resume", "reuse the finished runs in the directory of --output, including those of your own code")
    add_no_cache(parser)
    parser.switch("-q, --quiet", "suppress progress output")
    add_output(parser, flag="--format")
    parser.checks.append(_check)


def _check(options: argparse.Namespace) -> None:
    settings = "set", "plugin", "rebalance", "queue", "cluster", "ref"
    ways = "candidate", *(f"{arm}_{way}" for arm in ("baseline", "candidate") for way in settings)
    if not any(getattr(options, way) for way in ways) and parameter_points(options) == [{}]:
        raise UsageError(
            "nothing to compare; add --candidate NAME or FILE:CLASS, or another difference such as --sweep",
            "swarmlab ab",
        )
    if export_labels(options, "arm", "title") and not (options.openmetrics or options.grafana):
        raise UsageError("--export-label needs --openmetrics or --grafana", "swarmlab ab")
    if options.export_start and not options.openmetrics:
        raise UsageError("--export-start needs --openmetrics", "swarmlab ab")
    if (options.openmetrics or options.grafana) and len(swept_workloads(options)) > 1:
        raise UsageError("--openmetrics and --grafana show one comparison, wanted: one workload", "swarmlab ab")
    if options.preemption_cost is not None and not (options.queue or options.baseline_queue or options.candidate_queue):
        raise UsageError("--preemption-cost needs a queue", "swarmlab ab")
    for way in ("queue", "cluster", "rebalance"):
        if all(getattr(options, f"{arm}{way}") for arm in ("", "baseline_", "candidate_")):
            raise UsageError(f"--{way} has no effect beside --baseline-{way} and --candidate-{way}", "swarmlab ab")
    if options.resume and not options.results:
        raise UsageError("--resume needs --output DIR, which stores the runs", "swarmlab ab")
    if options.allow_new and not options.baseline_ref:
        raise UsageError("--allow-new needs --baseline-ref", "swarmlab ab")
    if (options.baseline_cluster or options.candidate_cluster) and not options.workload:
        raise UsageError("--baseline-cluster and --candidate-cluster need --workload", "swarmlab ab")
    has_one_queue = not options.queue and bool(options.baseline_queue) != bool(options.candidate_queue)
    if has_one_queue and (options.baseline_cluster or options.candidate_cluster):
        arm, queue = (
            ("candidate", options.baseline_queue[0])
            if options.baseline_queue
            else ("baseline", options.candidate_queue[0])
        )
        raise UsageError(
            f"the {arm} has another cluster and no queue, wanted: --queue {queue} for all arms, or --{arm}-queue",
            "swarmlab ab",
        )
    if options.windows and options.seeds:
        raise UsageError("--windows and --seeds cannot be combined: each window has one seed", "swarmlab ab")
    if options.confidence is not None and not 0.5 <= options.confidence < 1:
        raise UsageError(f"--confidence: {100 * options.confidence:g}, wanted: at least 50 and less than 100")
