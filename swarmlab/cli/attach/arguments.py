"""Flags of `swarmlab attach`."""

import argparse

from swarmlab.cli.connection.kube_flag import add_kube
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser
from swarmlab.cli.rebalance.arguments import add_allowances
from swarmlab.cli.run.arguments import add_log, add_metrics, add_strategies
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import span

_COMMAND = "swarmlab attach"
_DOCKER_FLAGS = ("--docker", "--rollback-time")
_KUBERNETES_FLAGS = ("--deadline", "--lease-namespace", "--no-default-spread", "--read-only")
#: Flags that have no effect if nothing is written.
_WRITING_FLAGS = ("--auto", "--queue", "--deadline")


def attach_arguments(parser: Parser) -> None:
    """On Docker Swarm, Docker's managers keep placing tasks, and the 'docker' command works as before. swarmlab
    explains placements, exports metrics and previews changes. It moves running tasks on 'swarmlab rebalance apply', or
    with --auto whenever a node joins or rejoins.

    By default, single-replica services, jobs, tasks with local data and tasks whose image cannot be inspected are not
    movable. A move starts the new task first, unless the task has a writable mount and a stop-first update order, or
    the service has the label swarmlab.rebalance.order=stop-first.

    With --kube, the strategy also places the pods that opt in. For a pod with the scheduling gate
    swarmlab.io/placement, it suggests a node, which kube-scheduler checks. A pod with 'schedulerName: swarmlab' is
    bound directly. Only Deployments with the gate are moved. Multiple instances elect a leader through a Lease.
    Install the watchdog before you add the gate: see 'swarmlab help kubernetes'.
    """
    parser.own_exits = {Exit.OK: "stopped by Ctrl-C or a signal", Exit.INTERRUPTED: ""}
    parser.switch("--auto", "rebalance automatically")
    parser.switch("--trial", "dry run of --auto: log the moves without making them")
    parser.switch("--only-labelled", "limit automatic moves to services with the label swarmlab.rebalance=auto")
    parser.value(
        "--return-wait",
        "DURATION",
        "delay before automatic moves use a node that has joined or rejoined (default 0s; new Kubernetes nodes: 10m)",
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
        "delay between a deployment and automatic moves of that service; 'docker service rollback' can undo a "
        "deployment only before the first move (default 1h)",
        span,
    )
    add_kube(parser, "instead of a Docker Swarm, attach to")
    parser.switch(
        "--read-only", "with --kube: write nothing to the cluster; needs only the RBAC permissions list and watch"
    )
    parser.value(
        "--deadline",
        "DURATION",
        "with --kube: how long a gated pod waits for the strategy before kube-scheduler places it alone (default 30s)",
        _deadline,
    )
    parser.switch(
        "--no-default-spread", "with --kube: let the strategy and moves put all replicas into one zone, or on one node"
    )
    parser.value(
        "--lease-namespace",
        "NAME",
        "with --kube: namespace of the Lease and the stored state, the same for all instances (default kube-system)",
    )
    parser.value(
        "--state-dir",
        "DIR",
        "store budgets, plans and a copy of the settings here (default: /var/lib/swarmlab/attached for root, "
        "else swarmlab/attached in $XDG_STATE_HOME or ~/.local/state; with --kube, kubernetes/SERVER beside it)",
    )
    parser.value("--socket", "PATH", "control socket to create (default $SWARMLAB_SOCKET, else the per-user socket)")
    add_strategies(
        parser,
        " in shadow mode and dry runs, and with --kube the pods that opt in",
        "rebalance; spread if a plugin moves tasks",
    )
    parser.value(
        "--queue", "NAME|FILE", "with --kube: queue that starts the pods of Jobs that opt in; none is preempted"
    )
    parser.checks.append(_check_kind_of_cluster)
    add_metrics(parser, "127.0.0.1:9377, or the next free port")
    add_log(parser)


def _deadline(text: str) -> int:
    found = span(text)
    if not found:
        raise ValueError(f"{text!r}, wanted: a duration > 0")
    return found


def _check_kind_of_cluster(options: argparse.Namespace) -> None:
    """Raise UsageError for a flag that has no meaning for this kind of cluster."""
    if options.kube is not None:
        _refuse(options, _DOCKER_FLAGS, "cannot be combined with --kube: it is for a Docker Swarm")
        if options.read_only:
            _refuse(options, _WRITING_FLAGS, "cannot be combined with --read-only, which places and moves no pod")
        return
    _refuse(options, _KUBERNETES_FLAGS, "needs --kube: it is for Kubernetes")
    if options.queue:
        why = "Docker's managers start each task at once; wanted: `swarmlab --queue` or `swarmlab daemon --queue`"
        raise UsageError(f"--queue {options.queue}: {why}", _COMMAND)


def _refuse(options: argparse.Namespace, flags: tuple[str, ...], why: str) -> None:
    for flag in flags:
        value = getattr(options, flag[2:].replace("-", "_"))
        if value is not None and value is not False:
            raise UsageError(f"{flag} {why}", _COMMAND)
