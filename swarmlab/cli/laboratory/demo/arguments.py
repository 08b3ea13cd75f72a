"""Flags of the `demo` commands."""

from swarmlab.cli.parser import Parser, add_results
from swarmlab.cli.run.arguments import EXECUTOR_TEXT, EXECUTORS
from swarmlab.formats.notation.numbers import count

STRATEGIES = "spread,rebalance"


def rejoin_arguments(parser: Parser) -> None:
    """Four workers run two services with 4 and 6 tasks. Worker 4 fails, its tasks are rescheduled, and the worker
    rejoins. A table shows the tasks per node at each stage, and how many were moved or restarted.
    """
    parser.value("--strategies", "NAME,NAME", f"strategies to compare (default {STRATEGIES})")
    parser.value("--executor", EXECUTORS, f"task executor: {EXECUTOR_TEXT}")
    parser.value("--image", "IMAGE", "Docker image that contains `sleep` (default: one that swarmlab builds)")
    parser.value("--seed", "N", "random seed (default: random)", count)
    add_results(parser)


def examples_arguments(parser: Parser) -> None:
    """A clone of the repository has this directory already. A file that exists is never overwritten."""
    parser.argument("folder", "DIR", "directory to write (default examples)", "?", "examples")
    parser.switch("--grafana", "also write the Docker Compose monitoring stack, outside DIR, and print its command")
