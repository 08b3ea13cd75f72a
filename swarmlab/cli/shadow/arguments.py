"""Flags of the shadow commands."""

from swarmlab.cli.parser import Parser, add_query


def ls_arguments(parser: Parser) -> None:
    """Shadow strategies get the same input as the live one, but their decisions are not applied. Columns,
    since the shadow strategy started:

      TASKS      tasks that the live strategy placed
      ELSEWHERE  share of them that the shadow strategy would place on another node, or on none
      IMBALANCE  coefficient of variation of the number of tasks per node, and that of the live strategy
      REGRET     how much worse sampled plans are than the best possible ones, and those of the live strategy
      MISSED     changes that the shadow strategy skipped because it was too slow
    """
    add_query(parser)


def set_arguments(parser: Parser) -> None:
    """Shadow strategies run until this manager exits. To keep them across restarts, start the cluster with --shadow.
    'shadow ls' compares them with the live strategy.
    """
    add_query(parser)
    parser.argument("names", "NAME", 'strategy, ./FILE.py:CLASS, or "NAME KEY=VALUE ..." with parameters', "+")


def unset_arguments(parser: Parser) -> None:
    add_query(parser)
