"""Flags of `top`."""

from swarmlab.cli.connection.kube_flag import add_kube
from swarmlab.cli.parser import Parser, add_connection


def top_arguments(parser: Parser) -> None:
    """Keys: arrows select a node, Enter shows its tasks and then the output of one, Escape goes back, s sorts,
    / filters, g shows all nodes as a map, d drains and a activates the selected node, r plans moves, p pauses
    the rebalancer, ? lists all keys, q quits. Before it drains a node or moves tasks, it asks for confirmation.
    """
    add_connection(parser)
    add_kube(parser, "show")
    parser.switch("--once", "print one screen and exit; needs no terminal")
