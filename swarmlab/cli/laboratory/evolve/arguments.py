"""Flags of `evaluate`, and of `evolve new`, which stores a task for it."""

import argparse
from collections.abc import Callable
from pathlib import Path
from typing import Any

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_preemption_cost, add_results
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import memory, positive, span, whole_number

MODEL = "gpt-5-mini"
API_BASE = "https://api.openai.com/v1"
STAGES = ("1", "2", "3")


def evaluate_arguments(parser: Parser) -> None:
    """The candidate and a baseline run the same workload. The result is one score: 0.5 is as good as the baseline,
    and higher is better. Its parts and the feedback help to write the next candidate.
    A candidate that is invalid or far behind ends early. With --queue and no strategy, the queue is the candidate.
    """
    parser.own_exits = {
        Exit.OK: "the candidate is valid",
        Exit.INVALID: "the candidate is refused, too slow or too large; or the workload or baseline is invalid",
    }
    parser.argument("strategy", "FILE[:CLASS]", "strategy to evaluate; also the name of an installed one", "?")
    parser.many("--set", "KEY=VALUE", "parameter of the strategy, or QUEUE.KEY=VALUE; may be repeated")
    parser.checks.append(_require_candidate)
    add_task(parser)
    parser.value(
        "--stage", STAGES, "last stage: 1 the contract on small clusters, 2 a few seeds, 3 all seeds (default 3)"
    )
    parser.switch("--held-out", "use seeds and a part of the workload that no other evaluation uses; for a final check")
    parser.value("--jobs", "N", "number of processes (default: one for each processor)", positive)
    add_results(parser)


def _require_candidate(options: argparse.Namespace) -> None:
    if not options.strategy and not options.queue:
        raise UsageError("nothing to evaluate, wanted: FILE[:CLASS], or --queue NAME|FILE", "swarmlab evaluate")


def add_task(parser: Parser) -> None:
    """Add the flags that describe what candidates are judged by."""
    parser.value("--workload", "TRACE", "trace, generator or scenario (default: tasks that fill a GPU cluster)")
    parser.value("--cluster", "MACHINES", "machines, such as 20x8cpu/32GiB (default: the machines of the workload)")
    parser.value("--held-out-workload", "TRACE", "workload of --held-out (default: the later half of a trace)")
    parser.value("--baseline", "NAME|FILE:CLASS", "strategy to compare with (default best-fit)")
    parser.value("--queue", "NAME|FILE", "queue of jobs for the candidate; the default workload then has jobs")
    parser.value(
        "--baseline-queue", "NAME|FILE", "queue of the baseline (default: easy if a queue is evaluated, else the same)"
    )
    add_preemption_cost(parser)
    parser.many("--metric", "NAME", "metric to judge; may be repeated (default: see 'swarmlab help tuning')")
    parser.value("--seeds", "N", "number of runs, each with another seed (default 4)", whole_number(1, 100_000))
    parser.value("--decision-timeout", "DURATION", "maximum time of one decision (default 10s)", span)
    parser.value("--run-timeout", "DURATION", "maximum time of all decisions of a run (default 1m)", span)
    parser.value("--memory-limit", "SIZE", "maximum memory of the candidate (default 2g)", memory)
    parser.checks.append(_check_task)


def _check_task(options: argparse.Namespace) -> None:
    if options.cluster and not options.workload:
        raise UsageError("--cluster needs --workload", "swarmlab evaluate")
    if options.preemption_cost is not None and not (options.queue or options.baseline_queue):
        raise UsageError("--preemption-cost needs a queue", "swarmlab evaluate")


def new_arguments(parser: Parser) -> None:
    """The folder has a first strategy, the task in words for a language model, and configurations for OpenEvolve,
    ShinkaEvolve, SkyDiscover, GEPA and AlphaEvolve. They score each strategy with 'swarmlab evaluate' and the
    flags that you give here. README.md in the folder has the commands that start a search.
    """
    parser.own_exits = {Exit.CONFLICT: "the folder exists and is not empty"}
    _add_remembered_task(parser)
    parser.value("--model", "NAME", f"language model (default {MODEL})")
    parser.value("--api-base", "URL", f"its API, which must be compatible with OpenAI's (default {API_BASE})")
    parser.add_argument("folder", metavar="DIR", type=Path, help="folder to create")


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
