"""Flags of the plugin commands."""

import argparse

from swarmlab.cli.connection.kube_flag import add_kube
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_connection, add_limits, add_output, add_query, add_quiet_format
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count, span


def new_arguments(parser: Parser) -> None:
    kinds = parser.add_mutually_exclusive_group()
    for kind, what in (
        ("strategy", "create a placement strategy (default)"),
        ("filter", "create a plugin that filters nodes"),
        ("score", "create a plugin that scores nodes"),
        ("rebalance", "create a plugin that moves running tasks"),
        ("scale-down", "create a plugin that chooses the replicas that a scale-down removes"),
        ("affinity", "create an affinity or anti-affinity plugin"),
        ("cost", "create a cost function, which the strategy optimal minimizes"),
        ("observe", "create a plugin that observes decisions"),
        ("queue", "create a queue, which decides when jobs start"),
    ):
        kinds.add_argument(f"--{kind}", dest="kind", action="store_const", const=kind, default="strategy", help=what)
    shapes = parser.add_mutually_exclusive_group()
    shapes.add_argument(
        "--package", dest="package", action="store_true", default=True, help="create an installable package (default)"
    )
    shapes.add_argument(
        "--file",
        dest="package",
        action="store_false",
        help="create a single file, its test and its scenario in the current directory",
    )
    parser.argument("name", "NAME", "name of the strategy, plugin or queue: lower-case words joined by '-'")


def check_arguments(parser: Parser) -> None:
    """The checks run on small random clusters, or on small job workloads for a queue. A failed check prints the
    smallest cluster that reproduces it. Moves that the rebalancer would reject are warnings, as are errors in edge
    cases such as a cluster without tasks or a node without CPUs.

    With --scenario or --workload, the command checks states from that simulation and random variations of them, which
    keep your names, labels and usage.
    """
    parser.own_exits = {Exit.OK: "all checks passed", Exit.ERROR: "failure, or a check failed"}
    _subject(parser)
    parser.argument("subject", "NAME|FILE[:CLASS]", "strategy, plugin or queue", "?")
    parser.value("--queue", "NAME|FILE", "job queue to check, alone or with the given strategy or plugin")
    parser.checks.append(_require_subject)
    parser.value("--cases", "N", "number of random clusters or variations for each check (default 60)", count)
    parser.value("--seed", "N", "random seed (default 0)", count)
    parser.many("--allow", "CHECK", "check that may fail, such as all-placed; may be repeated")
    parser.switch("--strict", "treat errors on edge-case clusters as failures")
    add_limits(parser)
    add_output(parser)


def _require_subject(options: argparse.Namespace) -> None:
    if not options.subject and not options.queue:
        raise UsageError("nothing to check, wanted: NAME|FILE[:CLASS], or --queue NAME|FILE", "swarmlab plugin check")


def trace_arguments(parser: Parser) -> None:
    """One scheduling round and one rebalance plan run on a small cluster. With --scenario or --workload, the
    command shows the calls of that whole run, each with its time.
    """
    _subject(parser)
    parser.argument("subject", "NAME|FILE[:CLASS]", "strategy or plugin")
    parser.set_defaults(queue=None)
    parser.value(
        "--seed",
        "N",
        "seed for a random cluster (default: three identical nodes), or for the scenario or workload",
        count,
    )
    parser.switch("--vary", "trace one random variation of a state of the run, as 'plugin check' generates them")
    add_output(parser)


def test_arguments(parser: Parser) -> None:
    parser.own_exits = {Exit.OK: "all tests passed", Exit.ERROR: "failure, or a test failed"}
    parser.argument("path", "PATH", "directory or test file (default: the current directory)", "?", default=".")


def ls_arguments(parser: Parser) -> None:
    """If a cluster is running, lists its strategies and plugins; STATE shows failing hooks, and whether they are still
    called. Otherwise, lists what is installed on this machine.
    """
    add_query(parser)
    add_kube(parser)
    add_quiet_format(parser, "print only names, one per line")


def reload_arguments(parser: Parser) -> None:
    """The manager at --socket loads the changed files and tests them on the present state of the cluster. If that
    fails, it restarts the old versions and reports the error. Installed packages need a restart of the manager.
    """
    add_connection(parser)
    parser.argument("name", "NAME", "strategy or plugin to reload (default: all from files)", "?")


def disable_arguments(parser: Parser) -> None:
    """Tasks are then placed without the plugin's rules, also those that were pending because it fails. This lasts
    through elections and restarts, until 'swarmlab plugin enable'. No task is moved while a hard rule is disabled.
    """
    _plugin_of_cluster(parser)


def enable_arguments(parser: Parser) -> None:
    """'swarmlab violations' then lists the tasks that were placed against the plugin's rules meanwhile."""
    _plugin_of_cluster(parser)


def _plugin_of_cluster(parser: Parser) -> None:
    add_connection(parser)
    add_kube(parser, beside_arguments=True)
    parser.argument("name", "NAME", "plugin, as 'swarmlab plugin ls' names it")


def _subject(parser: Parser) -> None:
    parser.value("--strategy", "NAME|FILE:CLASS", "for a plugin or queue: strategy to use with it (default spread)")
    parser.many(
        "--set",
        "KEY=VALUE",
        "strategy parameter, PLUGIN.KEY=VALUE, or for a run rebalancer.KEY=VALUE; may be repeated",
    )
    parser.value("--scenario", "FILE", "scenario file that describes your cluster")
    parser.value("--workload", "TRACE", "file, directory or generator, and transforms: see 'swarmlab help workloads'")
    parser.value("--cluster", "NODES", "with --workload: nodes, such as 10x16cpu/64GiB (default: the workload's)")
    parser.value(
        "--horizon", "DURATION", "with --workload: end at this simulated time (default: the end of the trace)", span
    )
    parser.checks.append(_check_run_flags)


def _check_run_flags(options: argparse.Namespace) -> None:
    command = f"swarmlab plugin {'trace' if 'vary' in options else 'check'}"
    if options.scenario and options.workload:
        raise UsageError("--scenario and --workload cannot be combined", command)
    for flag in ("cluster", "horizon"):
        if getattr(options, flag) and not options.workload:
            raise UsageError(f"--{flag} needs --workload", command)
    if getattr(options, "vary", False) and not (options.scenario or options.workload):
        raise UsageError("--vary needs --scenario or --workload", command)
