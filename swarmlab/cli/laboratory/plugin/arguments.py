"""Flags of the plugin commands."""

import argparse

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_connection, add_limits, add_output, add_query
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count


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
    small workloads of jobs. Moves that the rebalancer would refuse are listed as a warning.
    """
    parser.own_exits = {Exit.OK: "all checks passed", Exit.ERROR: "failure, or a check failed"}
    _subject(parser)
    parser.argument("subject", "NAME|FILE[:CLASS]", "strategy, plugin or queue", "?")
    parser.value("--queue", "NAME|FILE", "queue to check, also with the strategy or plugin that is named")
    parser.checks.append(_require_subject)
    parser.value("--cases", "N", "number of random clusters for each check (default 60)", count)
    parser.value("--seed", "N", "seed of the random clusters (default 0)", count)
    parser.many("--allow", "CHECK", "check that may fail, such as all-placed; may be repeated")
    add_limits(parser)
    add_output(parser)


def _require_subject(options: argparse.Namespace) -> None:
    if not options.subject and not options.queue:
        raise UsageError("nothing to check, wanted: NAME|FILE[:CLASS], or --queue NAME|FILE", "swarmlab plugin check")


def trace_arguments(parser: Parser) -> None:
    """One scheduling round and one rebalance plan run on the cluster."""
    _subject(parser)
    parser.argument("subject", "NAME|FILE[:CLASS]", "strategy or plugin")
    parser.set_defaults(queue=None)
    parser.value("--seed", "N", "use a random cluster with this seed (default: three equal nodes)", count)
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
    parser.many("--set", "KEY=VALUE", "parameter of the strategy, or PLUGIN.KEY=VALUE of a plugin; may be repeated")
