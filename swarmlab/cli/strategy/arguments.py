"""Flags of the strategy commands."""

import argparse

from swarmlab.cli.parser import (
    Parser,
    add_output,
    add_query,
)
from swarmlab.formats.notation.errors import UsageError


def ls_arguments(parser: Parser) -> None:
    add_output(parser)
    parser.switch("-q, --quiet", "print only names, one a line")
    parser.many("--plugin", "NAME|FILE", "include the strategies of this plugin; may be repeated")


def show_arguments(parser: Parser) -> None:
    """With NAME: summary, formula and parameters of an installed strategy; this needs no cluster. Without NAME:
    the strategies that the cluster and its pools of nodes use, who chose them, and their formulas.
    """
    add_query(parser)
    parser.many("--plugin", "NAME|FILE", "include the strategies of this plugin; may be repeated")
    parser.many("--set", "KEY=VALUE", "with NAME: parameter of the strategy, or PLUGIN.KEY=VALUE of a plugin")
    parser.value("--service", "SERVICE", "show the strategy that places this service")
    parser.argument("name", "NAME", "name of the strategy", "?")
    parser.checks.append(_shows_one)


def _shows_one(options: argparse.Namespace) -> None:
    if options.name and options.service:
        raise UsageError("NAME and --service cannot be combined")
    if not options.name and (options.set or options.plugin):
        raise UsageError("--set and --plugin need the NAME of a strategy")


def set_arguments(parser: Parser) -> None:
    """The new strategy places all tasks from now on; running tasks stay on their nodes. The cluster stores the
    choice, so it survives restarts and a change of the leader.

    A service with the label swarmlab.strategy=NAME keeps its own strategy. --pool concerns services with the
    constraint node.labels.swarmlab.pool==POOL.
    """
    add_query(parser)
    parser.many("--set", "KEY=VALUE", "parameter of the strategy; may be repeated")
    parser.value("--pool", "POOL", "change the strategy of this pool of nodes only")
    parser.argument("name", "NAME", "name of the strategy")


def unset_arguments(parser: Parser) -> None:
    """The cluster returns to the strategy that its managers were started with, a pool to that of the cluster."""
    add_query(parser)
    parser.value("--pool", "POOL", "undo the choice for this pool of nodes")
