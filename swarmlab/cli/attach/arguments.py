"""Flags of `swarmlab attach`."""

import argparse

from swarmlab.cli.exit_codes import Exit, UsageError
from swarmlab.cli.parser import Parser, span
from swarmlab.cli.rebalance.arguments import add_allowances
from swarmlab.cli.run.arguments import add_log, add_metrics, add_strategies


def attach_arguments(parser: Parser) -> None:
    """The swarm stays as it is: its managers place tasks, and the 'docker' command works as before. swarmlab explains,
    measures and forecasts, and moves running tasks on 'swarmlab rebalance apply', or with --auto by itself after a node
    has joined or returned. Single replicas, jobs, tasks with local data and tasks whose image the manager does not have
    stay. A move starts the new task first, unless the task can write to a mount and its updates stop first, or the
    service has the label swarmlab.rebalance.order=stop-first.
    """
    parser.own_exits = {Exit.OK: "stopped by Ctrl-C or a signal", Exit.INTERRUPTED: ""}
    parser.switch("--auto", "move tasks without a request")
    parser.switch("--trial", "plan as with --auto, but only log the moves")
    parser.switch("--only-labelled", "without a request, move only services with the label swarmlab.rebalance=auto")
    parser.value(
        "--return-wait",
        "DURATION",
        "how long automatic moves keep away from a node that has joined or returned (default 0s)",
        span,
    )
    add_allowances(parser)
    parser.value(
        "--docker",
        "ADDRESS",
        "Docker API of a manager, such as unix:///var/run/docker.sock or tcp://HOST:2376 (default: the Engine that the "
        "'docker' command uses)",
    )
    parser.value(
        "--rollback-time",
        "DURATION",
        "how long automatic moves leave a service alone after a deployment; 'docker service rollback' undoes a "
        "deployment only before its first move (default 1h)",
        span,
    )
    parser.value(
        "--state-dir",
        "DIR",
        "store the settings, budgets and plans of the rebalancer here (default: /var/lib/swarmlab/attached for root, "
        "else swarmlab/attached in $XDG_STATE_HOME or ~/.local/state)",
    )
    parser.value("--socket", "PATH", "control socket to create (default $SWARMLAB_SOCKET, else one for this user)")
    add_strategies(parser, " in shadow and in forecasts", "rebalance")
    parser.value("--queue", "NAME|FILE", "refused: Docker's managers start the jobs of their swarm")
    parser.checks.append(_has_no_queue)
    add_metrics(parser, "127.0.0.1:9377, or the next free port")
    add_log(parser)


def _has_no_queue(options: argparse.Namespace) -> None:
    if options.queue:
        why = "Docker's managers start each task at once; wanted: `swarmlab --queue` or `swarmlab daemon --queue`"
        raise UsageError(f"--queue {options.queue}: {why}", "swarmlab attach")
