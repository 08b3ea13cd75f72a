"""Flags of the sim commands."""

import argparse

from swarmlab.cli.connection.kube_flag import add_kube
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.sim.export import add_export
from swarmlab.cli.parser import (
    Parser,
    add_limits,
    add_move_time,
    add_output,
    add_page,
    add_platform,
    add_preemption_cost,
    add_results,
    add_skip_estimates,
    output_path,
)
from swarmlab.formats.notation.errors import UsageError, quote
from swarmlab.formats.notation.numbers import count, positive, span, whole_number

#: The result of each seed is kept until the end.
MAX_SOAK_SEEDS = 1_000_000


def run_arguments(parser: Parser) -> None:
    """A scenario scripts events on a small cluster, and every message is simulated. A workload is a recorded or
    synthetic trace for a cluster of any size; 'swarmlab help metrics' defines the metrics in its report.
    """
    parser.own_exits = {Exit.ERROR: "failure, or an expectation of the scenario failed"}
    parser.value("--scenario", "FILE", "scenario file to run")
    parser.value("--workload", "TRACE", "file, directory or generator, and transforms: see 'swarmlab help workloads'")
    parser.value("--cluster", "NODES", "nodes, such as 100x16cpu/64GiB (default: the workload's)")
    parser.value("--strategy", "NAME|FILE:CLASS", "placement strategy (default: the scenario's, else spread)")
    parser.value(
        "--rebalance", "NAME|FILE", "rebalancing strategy (default: the placement strategy, if it plans moves)"
    )
    parser.many("--set", "KEY=VALUE", "strategy parameter, PLUGIN.KEY=VALUE, or rebalancer.KEY=VALUE; may be repeated")
    parser.many("--plugin", "NAME|FILE", "plugin to load; may be repeated")
    parser.value(
        "--queue", "NAME|FILE", "with --workload: queue that starts the jobs (default: each starts as soon as it fits)"
    )
    add_preemption_cost(parser)
    add_move_time(parser)
    add_skip_estimates(parser)
    add_platform(parser)
    parser.value(
        "--start",
        ("input", "events", "empty"),
        "when to keep the placement that the workload shows: always, if anything arrives or fails, or never (default: "
        "input for a rebalancer or plain spread, otherwise events)",
    )
    parser.value("--seed", "N", "random seed (default 0)", count)
    parser.value("--warmup", "DURATION", "exclude this initial simulated time from the metrics (default 0)", span)
    parser.value(
        "--horizon", "DURATION", "with --workload: end at this simulated time (default: the end of the trace)", span
    )
    add_limits(parser)
    parser.switch(
        "--debug", "run your strategy and plugins in this process: breakpoint() works, errors have tracebacks"
    )
    parser.switch("--regret", "compare each plan with the optimum, which OR-Tools computes")
    parser.value(
        "--objective", "NAME", "with --regret: spread, balance, pack or load (default spread, or that of optimal)"
    )
    parser.value("--log", "FILE", "write the decision log to this file, one JSON object per line")
    parser.switch("--placement", "also print the final placement of each service, as --scenario does")
    parser.many(
        "--explain",
        "SERVICE[.SLOT]",
        "explain the final placement of these tasks, with the score of each node; may be repeated",
    )
    add_page(parser)
    add_export(parser)
    parser.add_argument(
        "--output",
        dest="results",
        type=output_path,
        metavar="DIR",
        help="save the results in this directory, for 'sim show'; -o sets the output format",
    )
    parser.switch("-q, --quiet", "suppress progress output")
    # --output is the directory here, as for other experiments.
    add_output(parser, flag="--format")
    parser.argument("source", "WORKLOAD", "scenario file, trace or generator, instead of --scenario or --workload", "?")
    parser.checks.append(_assign_source)


def _assign_source(options: argparse.Namespace) -> None:
    """Store the positional argument as --scenario or --workload."""
    if not options.source:
        return
    if options.scenario is not None or options.workload is not None:
        why = "--scenario and --workload take one file; --workload also takes a quoted glob such as 'stacks/*.yml'"
        raise UsageError(f"unexpected argument {quote(options.source)}; {why}", "swarmlab sim run")
    from swarmlab.laboratory.traces.sources import is_scenario  # A slow import.

    setattr(options, "scenario" if is_scenario(options.source) else "workload", options.source)


def place_arguments(parser: Parser) -> None:
    """Shows the number of tasks per node at the end of a simulation, for each strategy. For a cluster export, such as
    the output of 'kubectl get nodes,pods -A -o json', the NOW column shows the current placement. With --kube, the
    command reads the nodes and pods itself, and writes nothing to the cluster.
    """
    parser.many("--strategy", "NAME|FILE:CLASS", "strategy to try; may be repeated (default spread)")
    parser.many("--plugin", "NAME|FILE", "plugin to load with each strategy; may be repeated")
    parser.many(
        "--set", "KEY=VALUE", "parameter of each strategy, PLUGIN.KEY=VALUE, or rebalancer.KEY=VALUE; may be repeated"
    )
    parser.value("--queue", "NAME|FILE", "job queue; only jobs that never finish are counted")
    parser.many("--service", "NAME", "count only the tasks of this service; may be repeated")
    parser.value("--cluster", "MACHINES", "nodes, such as 20x8cpu/32GiB (default: the workload's)")
    parser.value("--seed", "N", "random seed (default 0)", count)
    parser.value(
        "--horizon",
        "DURATION",
        "run until this simulated time, to allow for moves (default: the end of the workload)",
        span,
    )
    add_platform(parser)
    add_results(parser)
    add_kube(parser, "instead of a WORKLOAD, read")
    parser.argument(
        "workload", "WORKLOAD", "scenario, cluster export, trace or generator: see 'swarmlab help workloads'", "?"
    )
    parser.checks.append(_has_one_workload)


def _has_one_workload(options: argparse.Namespace) -> None:
    if options.kube is None and not options.workload:
        raise UsageError("WORKLOAD is missing; --kube reads a running Kubernetes cluster", "swarmlab sim place")
    if options.kube is not None and options.workload:
        raise UsageError(f"--kube cannot be combined with the WORKLOAD {options.workload!r}", "swarmlab sim place")


def soak_arguments(parser: Parser) -> None:
    """Each seed generates a scenario in which managers crash, lose disks and connections, freeze, and are promoted and
    demoted, while clients read and write. After the faults end, all managers must converge. Writes and confirmed reads
    must be linearizable. Lists such as 'service ls' and rejected writes are not confirmed, so a partitioned leader may
    return stale data until it steps down.

    With --operations, an operator changes addresses, roles and autolock, restores old backups and recovers the cluster.
    Each node must recover or print the command that fixes it. A run with a single seed also prints its events.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a seed failed"}
    parser.switch("--operations", "inject random operator actions instead of faults")
    parser.value("--seeds", "N", "number of seeds (default 100)", whole_number(1, MAX_SOAK_SEEDS))
    parser.value("--start", "SEED", "first seed (default 0)", count)
    parser.value(
        "--managers", "K", "number of managers at the start, 2 to 7 (default: 3 or 5, drawn by the seed)", positive
    )
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    parser.value("--stories", "DIR", "write a scenario file to this directory for each seed that fails")
    add_results(parser)


def show_arguments(parser: Parser) -> None:
    """Reads the results of 'sim run --output DIR', and plots the metrics over time and the tasks per node. Several runs
    are shown side by side. --page and --html rerun the simulations and animate them in the web UI. Batch jobs also get
    wait time plots and a Gantt chart, which --html includes.
    """
    parser.argument("directories", "DIR", "directory with the results of a run", "+")
    parser.value("--into", "DIR", "write the plots to this directory (default: the first DIR)")
    parser.value("--picture", ("png", "svg", "pdf"), "format of the plots (default png)")
    parser.switch("--plots", "draw plots (default); --plots=false draws none and needs no matplotlib")
    add_page(parser)
    add_output(parser)
