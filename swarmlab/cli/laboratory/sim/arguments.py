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
)
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count, positive, span


def run_arguments(parser: Parser) -> None:
    """--scenario plays scripted events on a small cluster and simulates every message. --workload runs a recorded
    or synthetic trace on a cluster of any size, and shows the metrics of 'swarmlab help metrics'.

      swarmlab sim run --scenario rejoin.yml --strategy rebalance
      swarmlab sim run --cluster 100x16cpu/64GiB --workload poisson:rate=1/s --strategy binpack --output out
    """
    parser.own_exits = {Exit.ERROR: "failure, or the scenario did not end as it expects"}
    parser.value("--scenario", "FILE", "scenario to play")
    parser.value("--workload", "TRACE", "file, folder or generator, and transforms: see 'swarmlab help workloads'")
    parser.value("--cluster", "NODES", "machines, such as 100x16cpu/64GiB (default: the machines of the trace)")
    parser.value("--strategy", "NAME|FILE:CLASS", "placement strategy (default: that of the scenario, else spread)")
    parser.value(
        "--rebalance", "NAME|FILE", "strategy that plans moves (default: the placement strategy, if it plans moves)"
    )
    parser.many(
        "--set", "KEY=VALUE", "parameter of the strategy, PLUGIN.KEY=VALUE, or rebalancer.KEY=VALUE; may be repeated"
    )
    parser.many("--plugin", "NAME|FILE", "plugin to load; may be repeated")
    parser.value(
        "--queue", "NAME|FILE", "with --workload: queue that starts the jobs (default: each as soon as it fits)"
    )
    add_preemption_cost(parser)
    add_move_time(parser)
    add_skip_estimates(parser)
    add_platform(parser)
    parser.value("--seed", "N", "seed of all random choices (default 0)", count)
    parser.value("--warmup", "DURATION", "measure only after this virtual time (default 0)", span)
    parser.value(
        "--horizon", "DURATION", "with --workload: end at this virtual time (default: the end of the trace)", span
    )
    add_limits(parser)
    parser.switch(
        "--debug", "run your strategy and plugins in this process: breakpoint() works, errors have tracebacks"
    )
    parser.switch("--regret", "compare each plan with the best possible one, which OR-Tools computes")
    parser.value("--objective", "NAME", "with --regret: spread, pack or load (default spread)")
    parser.value("--log", "FILE", "write the decision log to this file, one JSON object a line")
    parser.switch("--placement", "also print the tasks of each service on each node at the end, as --scenario does")
    parser.many(
        "--explain",
        "SERVICE[.SLOT]",
        "explain why these tasks have their nodes at the end, with the score of each node; may be repeated",
    )
    add_page(parser)
    add_export(parser)
    parser.add_argument(
        "--output",
        dest="results",
        metavar="DIR",
        help="write the results to this folder, for 'sim show'",
    )
    parser.switch("-q, --quiet", "show no progress")
    # --output is the directory here, as for other experiments.
    add_output(parser, flag="--format")


def place_arguments(parser: Parser) -> None:
    """The table shows the number of tasks on each node at the end of a simulation, for each strategy. If the
    workload is an inventory of a running cluster, the column NOW shows where its tasks run.

      kubectl get nodes,pods -A -o json > cluster.json
      swarmlab sim place cluster.json --strategy kube --strategy binpack --service web

    With --kube, the command itself lists the nodes and pods, and writes nothing to the cluster.

      swarmlab sim place --kube --strategy kube --strategy binpack
    """
    parser.many("--strategy", "NAME|FILE:CLASS", "strategy to try; may be repeated (default spread)")
    parser.many("--plugin", "NAME|FILE", "plugin to load with each strategy; may be repeated")
    parser.many(
        "--set", "KEY=VALUE", "parameter of each strategy, PLUGIN.KEY=VALUE, or rebalancer.KEY=VALUE; may be repeated"
    )
    parser.value("--queue", "NAME|FILE", "queue that starts the jobs; only those without an end are counted")
    parser.many("--service", "NAME", "count only the tasks of this service; may be repeated")
    parser.value("--cluster", "MACHINES", "machines, such as 20x8cpu/32GiB (default: the machines of the workload)")
    parser.value("--seed", "N", "seed of all random choices (default 0)", count)
    parser.value("--horizon", "DURATION", "end at this virtual time, so that moves can follow (default: the end)", span)
    add_platform(parser)
    add_results(parser)
    add_kube(parser, "instead of a WORKLOAD, read")
    parser.argument(
        "workload", "WORKLOAD", "scenario, inventory, trace or generator: see 'swarmlab help workloads'", "?"
    )
    parser.checks.append(_has_one_workload)


def _has_one_workload(options: argparse.Namespace) -> None:
    if options.kube is None and not options.workload:
        raise UsageError("WORKLOAD is missing; --kube reads a running Kubernetes cluster", "swarmlab sim place")
    if options.kube is not None and options.workload:
        raise UsageError(f"--kube cannot be combined with the WORKLOAD {options.workload!r}", "swarmlab sim place")


def soak_arguments(parser: Parser) -> None:
    """Each seed draws a scenario: managers crash, lose their disks and connections, are frozen for some seconds,
    and are promoted and demoted, while clients read and write. Then all faults end, and all managers must have
    the same state. Writes and confirmed reads must be linearizable. Lists of the API, such as 'service ls', and
    refusals of writes are not confirmed: a leader that was cut off may show old data until it gives up the lead.
    With --operations, an operator changes addresses, roles and autolock, puts back old copies and recovers the
    cluster. Each node must heal, or say what to type. A single seed also prints its events.
    """
    parser.own_exits = {Exit.ERROR: "failure, or a seed failed"}
    parser.switch("--operations", "draw what operators do to managers, in place of faults")
    parser.value("--seeds", "N", "number of seeds (default 100)", positive)
    parser.value("--start", "SEED", "first seed (default 0)", count)
    parser.value(
        "--managers", "K", "number of managers at the start, 2 to 7 (default: 3 or 5, drawn by the seed)", positive
    )
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    parser.value("--stories", "DIR", "write a scenario file to this folder for each seed that fails")
    add_results(parser)


def show_arguments(parser: Parser) -> None:
    """DIR is a folder that 'sim run --output DIR' wrote. The command also draws plots of the metrics over time and
    of the tasks on each node. Several runs are shown side by side.
    --page and --html repeat the runs, and play them. For jobs, there are also plots of their waits and a Gantt
    chart, and --html shows these.
    """
    parser.argument("directories", "DIR", "folder with the results of a run", "+")
    parser.value("--into", "DIR", "write the plots to this folder (default: the first DIR)")
    parser.value("--picture", ("png", "svg", "pdf"), "format of the plots (default png)")
    parser.switch("--plots", "draw plots (default); --plots=false draws none and needs no matplotlib")
    add_page(parser)
    add_output(parser)
