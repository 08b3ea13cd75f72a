"""Flags of the strategy commands."""

import argparse

from swarmlab.cli.parser import (
    Parser,
    add_output,
    add_query,
    add_quiet_format,
)
from swarmlab.formats.notation.errors import UsageError


def ls_arguments(parser: Parser) -> None:
    add_output(parser)
    add_quiet_format(parser, "print only names, one per line")
    parser.many("--plugin", "NAME|FILE", "include the strategies of this plugin; may be repeated")


def show_arguments(parser: Parser) -> None:
    """With NAME, shows the summary, formula and parameters of an installed strategy, and needs no cluster. Without
    NAME, shows the strategies of the cluster and its node pools, how each was selected, and their formulas.
    """
    add_query(parser)
    parser.many("--plugin", "NAME|FILE", "include the strategies of this plugin; may be repeated")
    parser.many("--set", "KEY=VALUE", "with NAME: strategy parameter, or PLUGIN.KEY=VALUE of a plugin")
    parser.value("--service", "SERVICE", "show the strategy that places this service")
    parser.argument("name", "NAME", "name of the strategy", "?")
    parser.checks.append(_shows_one)


def _shows_one(options: argparse.Namespace) -> None:
    if options.name and options.service:
        raise UsageError("NAME and --service cannot be combined")
    if not options.name and (options.set or options.plugin):
        raise UsageError("--set and --plugin need the NAME of a strategy")


def set_arguments(parser: Parser) -> None:
    """The new strategy places all future tasks; running tasks are not moved. The choice persists across restarts and
    leader changes.

    The service label swarmlab.strategy=NAME takes precedence. --pool applies to services with the constraint
    node.labels.swarmlab.pool==POOL.
    """
    add_query(parser)
    parser.many("--set", "KEY=VALUE", "strategy parameter; may be repeated")
    parser.value("--pool", "POOL", "change the strategy of this node pool only")
    parser.argument("name", "NAME", "name of the strategy")


def unset_arguments(parser: Parser) -> None:
    """The cluster reverts to the strategy that its managers were started with. A node pool reverts to the cluster's
    strategy.
    """
    add_query(parser)
    parser.value("--pool", "POOL", "reset only this node pool")
