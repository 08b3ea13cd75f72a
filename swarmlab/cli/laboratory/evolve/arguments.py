"""Flags of `evaluate`, and of `evolve new`, which stores a task for it."""

import argparse
from collections.abc import Callable
from pathlib import Path
from typing import Any

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_no_cache, add_preemption_cost, add_results
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import memory, positive, span, whole_number

MODEL = "gpt-5-mini"
API_BASE = "https://api.openai.com/v1"
STAGES = ("1", "2", "3")


def evaluate_arguments(parser: Parser) -> None:
    """The candidate and a baseline run the same workload. A score of 0.5 matches the baseline, and higher is better.
    The output also has a breakdown and feedback for the next candidate. An invalid or much worse candidate is stopped
    early. With --queue and no strategy, the queue is the candidate.
    """
    parser.own_exits = {
        Exit.OK: "the candidate is valid",
        Exit.INVALID: "the candidate is rejected or exceeds a limit, or the workload or baseline is invalid",
    }
    parser.argument("strategy", "FILE[:CLASS]", "strategy to evaluate; also the name of an installed one", "?")
    parser.many("--set", "KEY=VALUE", "strategy parameter, or QUEUE.KEY=VALUE; may be repeated")
    parser.checks.append(_require_candidate)
    add_task(parser)
    parser.value("--stage", STAGES, "last stage to run: 1 conformance checks, 2 a few seeds, 3 all seeds (default 3)")
    parser.switch("--held-out", "use the held-out seeds and workload (the test set), for a final check")
    parser.value("--jobs", "N", "number of parallel processes (default: one per CPU)", positive)
    add_no_cache(parser)
    add_results(parser)


def _require_candidate(options: argparse.Namespace) -> None:
    if not options.strategy and not options.queue:
        raise UsageError("nothing to evaluate, wanted: FILE[:CLASS], or --queue NAME|FILE", "swarmlab evaluate")


def add_task(parser: Parser) -> None:
    """Add the flags that describe what candidates are judged by."""
    parser.value("--workload", "TRACE", "trace, generator or scenario (default: tasks that fill a GPU cluster)")
    parser.value("--cluster", "MACHINES", "nodes, such as 20x8cpu/32GiB (default: the workload's)")
    parser.value("--held-out-workload", "TRACE", "workload of --held-out (default: the later half of a trace)")
    parser.value("--baseline", "NAME|FILE:CLASS", "strategy to compare with (default best-fit)")
    parser.value("--queue", "NAME|FILE", "job queue for the candidate; the default workload then has jobs")
    parser.value(
        "--baseline-queue", "NAME|FILE", "queue of the baseline (default: easy if a queue is evaluated, else the same)"
    )
    add_preemption_cost(parser)
    parser.many(
        "--metric", "NAME", "metric to use as the objective; may be repeated (default: see 'swarmlab help tuning')"
    )
    parser.value("--seeds", "N", "number of runs, each with another seed (default 4)", whole_number(1, 100_000))
    parser.value("--decision-timeout", "DURATION", "timeout for one decision (default 10s)", span)
    parser.value("--run-timeout", "DURATION", "timeout for all decisions in one run (default 1m)", span)
    parser.value("--memory-limit", "SIZE", "maximum memory of the candidate (default 2g)", memory)
    parser.checks.append(_check_task)


def _check_task(options: argparse.Namespace) -> None:
    if options.cluster and not options.workload:
        raise UsageError("--cluster needs --workload", "swarmlab evaluate")
    if options.preemption_cost is not None and not (options.queue or options.baseline_queue):
        raise UsageError("--preemption-cost needs a queue", "swarmlab evaluate")


def new_arguments(parser: Parser) -> None:
    """The directory contains an initial strategy, a prompt, and configurations for OpenEvolve, ShinkaEvolve,
    SkyDiscover, GEPA and AlphaEvolve. These tools score each strategy with 'swarmlab evaluate' and the flags that you
    pass here. The directory's README.md explains how to start a search.
    """
    parser.own_exits = {Exit.CONFLICT: "the directory exists and is not empty"}
    _add_remembered_task(parser)
    parser.value("--model", "NAME", f"language model (default {MODEL})")
    parser.value("--api-base", "URL", f"base URL of an OpenAI-compatible API (default {API_BASE})")
    parser.add_argument("folder", metavar="DIR", type=Path, help="directory to create")


def _add_remembered_task(parser: Parser) -> None:
    """Add the flags of `evaluate` that describe the task. `options.task` has those that were given, as written."""
    task: list[str] = []

    def remember(flag: str, parse: Any) -> Callable[[str], object]:
        def read(text: str) -> object:
            value = parse(text)
            task.extend((flag, text))
            return value

        return read

    before = len(parser._actions)
    add_task(parser)
    for action in parser._actions[before:]:
        action.type = remember(action.option_strings[-1], action.type or str)
    parser.set_defaults(task=task)
