"""Flags of the node commands."""

from swarmlab.cli.object_arguments import (  # noqa: F401
    add_change,
    add_names,
    inspect_arguments,
    ls_arguments,
    ps_arguments,
    rm_arguments,
)
from swarmlab.cli.parser import Parser, add_waiting


def drain_arguments(parser: Parser) -> None:
    """A drained node receives no tasks until 'swarmlab node update --availability active NODE'. For a dry run, use
    'swarmlab plan drain NODE'.
    """
    add_change(parser)


def stop_arguments(parser: Parser) -> None:
    """The workers and all their tasks stop immediately, as in a power failure. This works only in a local cluster,
    started with 'swarmlab' or 'swarmlab run'.
    """
    add_change(parser)


def update_arguments(parser: Parser) -> None:
    parser.value(
        "--availability",
        ("active", "pause", "drain"),
        "active (schedulable), pause (cordoned: no new tasks) or drain (tasks move to other nodes)",
    )
    parser.many("--label-add", "KEY=VALUE", "add or change a label; may be repeated")
    parser.many("--label-rm", "KEY", "remove a label; may be repeated")
    parser.value("--role", ("worker", "manager"), "role of the node")
    add_waiting(parser, "all services have converged; after a drain, on other nodes")
    add_names(parser, None)


promote_arguments = demote_arguments = start_arguments = add_change
