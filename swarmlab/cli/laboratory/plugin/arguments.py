"""Flags of the plugin commands."""

import argparse

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_connection, add_limits, add_output, add_query
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count, span


def new_arguments(parser: Parser) -> None:
    kinds = parser.add_mutually_exclusive_group()
    for kind, what in (
        ("strategy", "create a placement strategy (default)"),
        ("filter", "create a plugin that excludes nodes"),
        ("score", "create a plugin that scores nodes"),
        ("rebalance", "create a plugin that moves running tasks"),
        ("affinity", "create a plugin that keeps tasks together or apart"),
        ("observe", "create a plugin that observes decisions"),
        ("queue", "create a queue, which decides when jobs start"),
    ):
        kinds.add_argument(f"--{kind}", dest="kind", action="store_const", const=kind, default="strategy", help=what)
    shapes = parser.add_mutually_exclusive_group()
    shapes.add_argument(
        "--package", dest="package", action="store_true", default=True, help="create an installable package (default)"
    )
    shapes.add_argument(
        "--file", dest="package", action="store_false", help="create a single file and its test in this folder"
    )
    parser.argument("name", "NAME", "name of the strategy, plugin or queue: lower-case words joined by '-'")


def check_arguments(parser: Parser) -> None:
    """For a check that fails, the smallest cluster that shows the fault is printed. A queue is tried on
    small workloads of jobs. Moves that the rebalancer would refuse are listed as a warning. So is an error
    on an unusual cluster, such as one without tasks, or with a node without CPUs.

    With --scenario or --workload, the command runs that, and checks some of its states and random variations
    of them. These keep your names, labels and usage.

      swarmlab plugin check ./mine.py --scenario cluster.yml
    """
    parser.own_exits = {Exit.OK: "all checks passed", Exit.ERROR: "failure, or a check failed"}
    _subject(parser)
    parser.argument("subject", "NAME|FILE[:CLASS]", "strategy, plugin or queue", "?")
    parser.value("--queue", "NAME|FILE", "queue to check, also with the strategy or plugin that is named")
    parser.checks.append(_require_subject)
    parser.value("--cases", "N", "number of random clusters or variations for each check (default 60)", count)
    parser.value("--seed", "N", "seed of all random choices (default 0)", count)
    parser.many("--allow", "CHECK", "check that may fail, such as all-placed; may be repeated")
    parser.switch("--strict", "fail for an error on an unusual cluster, too")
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
        "--seed", "N", "use a random cluster with this seed (default: three equal nodes), or run with it", count
    )
    parser.switch(
        "--vary", "instead of the run, show one random variation of a state of it, as 'plugin check' has them"
    )
    add_output(parser)


def test_arguments(parser: Parser) -> None:
    parser.own_exits = {Exit.OK: "all tests passed", Exit.ERROR: "failure, or a test failed"}
    parser.argument("path", "PATH", "folder or test file (default: this folder)", "?", default=".")


def ls_arguments(parser: Parser) -> None:
    """If a cluster runs, the list shows its strategies and plugins. STATE names hooks that fail, and whether the
    cluster still calls them. If no cluster runs, the list shows what is installed on this machine.
    """
    add_query(parser)
    parser.switch("-q, --quiet", "print only names, one a line")


def reload_arguments(parser: Parser) -> None:
    """The manager at --socket loads the changed files and tests them on the present state of the cluster. If that
    fails, it keeps the old versions and reports the error. Installed packages need a restart of the manager.
    """
    add_connection(parser)
    parser.argument("name", "NAME", "strategy or plugin to reload (default: all from files)", "?")


def _subject(parser: Parser) -> None:
    parser.value("--strategy", "NAME|FILE:CLASS", "for a plugin or queue: strategy to use with it (default spread)")
    parser.many(
        "--set",
        "KEY=VALUE",
        "parameter of the strategy, PLUGIN.KEY=VALUE, or for a run rebalancer.KEY=VALUE; may be repeated",
    )
    parser.value("--scenario", "FILE", "scenario with your own cluster")
    parser.value("--workload", "TRACE", "file, folder or generator, and transforms: see 'swarmlab help workloads'")
    parser.value(
        "--cluster", "NODES", "with --workload: machines, such as 10x16cpu/64GiB (default: those of the trace)"
    )
    parser.value(
        "--horizon", "DURATION", "with --workload: end at this virtual time (default: the end of the trace)", span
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
