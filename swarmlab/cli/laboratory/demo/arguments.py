"""Flags of the `demo` commands."""

from swarmlab.cli.parser import Parser, add_results
from swarmlab.cli.run.arguments import EXECUTOR_TEXT, EXECUTORS
from swarmlab.formats.notation.numbers import count

STRATEGIES = "spread,rebalance"


def rejoin_arguments(parser: Parser) -> None:
    """Four workers run two services with 4 and 6 tasks. Worker 4 fails, its tasks are replaced on other nodes, and
    the worker returns. A table shows the tasks on each node before the failure, after it and after the return,
    and how many tasks were moved or restarted.
    """
    parser.value("--strategies", "NAME,NAME", f"strategies to compare (default {STRATEGIES})")
    parser.value("--executor", EXECUTORS, f"what runs tasks: {EXECUTOR_TEXT}")
    parser.value("--image", "IMAGE", "Docker image that contains `sleep` (default: an image that swarmlab makes)")
    parser.value("--seed", "N", "seed of all random choices (default: a random one)", count)
    add_results(parser)


def examples_arguments(parser: Parser) -> None:
    """A clone of the repository has this folder already. A file that exists is never overwritten."""
    parser.argument("folder", "DIR", "folder to write (default examples)", "?", "examples")
