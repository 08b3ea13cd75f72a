"""Flags of `top`."""

from swarmlab.cli.connection.kube_flag import add_kube
from swarmlab.cli.parser import Parser, add_connection


def top_arguments(parser: Parser) -> None:
    """The command asks for confirmation before it drains a node or moves tasks.

    keys:
      arrows  select a node
      Enter   show its tasks, then the logs of a task; Escape goes back
      s       sort
      /       filter
      g       show all nodes as a map
      d       drain the selected node
      a       activate the selected node
      r       plan moves
      p       pause the rebalancer
      ?       list all keys
      q       quit
    """
    add_connection(parser)
    add_kube(parser, "show")
    parser.switch("--once", "print one screen and exit; needs no terminal")
