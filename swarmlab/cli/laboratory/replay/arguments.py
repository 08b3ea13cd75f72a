"""Flags of `record` and `replay`."""

import argparse

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_connection, add_output, add_page
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import span


def record_arguments(parser: Parser) -> None:
    """Records a snapshot of the state, all later changes and the time of each decision, until --for elapses or you
    press Ctrl-C. 'swarmlab replay FILE' replays it. Secrets, configs, keys and tokens are redacted. So are the
    environment, commands and arguments of containers, unless you pass --environment.

    --state-dir exports the changes of a stopped cluster since its last snapshot. Such a recording has no decision
    times, so use it with 'replay --strategy' or as a workload.
    """
    parser.own_exits = {Exit.OK: "success, also after Ctrl-C", Exit.INTERRUPTED: ""}
    add_connection(parser)
    parser.value("-f, --file", "FILE", "file to create (default swarmlab-TIME.rec)")
    parser.value("--for", "DURATION", "record for this time, such as 10m (default: until Ctrl-C)", span)
    parser.switch("--environment", "include environment, commands and arguments of containers")
    parser.value("--state-dir", "DIR", "record from the state directory of a stopped cluster or manager")
    parser.value("--strategy", "NAME|FILE:CLASS", "with --state-dir: strategy that the cluster used (default spread)")
    parser.checks.append(_names_its_strategy)
    parser.switch("-q, --quiet", "suppress progress output")


def _names_its_strategy(options: argparse.Namespace) -> None:
    if options.strategy and not options.state_dir:
        raise UsageError("--strategy needs --state-dir", "swarmlab record")
    if options.state_dir and getattr(options, "for"):
        raise UsageError("--for and --state-dir cannot be combined", "swarmlab record")


def replay_arguments(parser: Parser) -> None:
    """Runs the recorded strategy on the recorded input, and compares each decision with the original. --strategy or
    --queue instead simulates another policy with the same requests, node failures and task lifetimes.

    --page and --html play the recording in the web UI, beside a simulation of --strategy, --queue or each --shadow.
    """
    parser.own_exits = {Exit.OK: "all decisions are the same", Exit.ERROR: "failure, or a decision differs"}
    add_output(parser)
    parser.value("--strategy", "NAME|FILE:CLASS", "simulate the recorded period with this strategy")
    parser.value("--queue", "NAME|FILE", "simulate the recorded period with this job queue")
    parser.many("--set", "KEY=VALUE", "parameter of --strategy, or QUEUE.KEY=VALUE of --queue; may be repeated")
    parser.many("--shadow", "NAME,NAME", "compare each decision with those of these strategies")
    add_page(parser)
    parser.checks.append(_sets_another)
    parser.argument("file", "FILE", "recording to replay")


def _sets_another(options: argparse.Namespace) -> None:
    other = "--strategy" if options.strategy else "--queue" if options.queue else ""
    if options.shadow and other:
        raise UsageError(f"--shadow and {other} cannot be combined", "swarmlab replay")
    if options.set and not other:
        raise UsageError("--set needs --strategy or --queue", "swarmlab replay")
