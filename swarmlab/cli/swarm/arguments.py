"""Flags of `swarmlab daemon` and of the swarm commands, named as docker's."""

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser, add_connection, add_output, add_quiet_format, add_results
from swarmlab.cli.run.arguments import (
    EXECUTOR_TEXT,
    EXECUTORS,
    add_docker_api,
    add_log,
    add_metrics,
    add_published_ports,
    add_queue,
    add_strategies,
)
from swarmlab.formats.notation.numbers import count, positive, span

_AVAILABILITIES = ("active", "pause", "drain")
ROLES = ("worker", "manager")


def daemon_arguments(parser: Parser) -> None:
    """The daemon runs this machine as a node of a swarm. 'swarm init' and 'swarm join' connect to its socket,
    swarmlab.sock in the state directory. SIGTERM or Ctrl-C stops the daemon, but containers keep running.
    """
    parser.own_exits = {Exit.OK: "stopped by Ctrl-C or a signal", Exit.INTERRUPTED: ""}
    _add_state_dir(parser)
    _add_process(parser)
    _add_addresses(parser)


def docker_env_arguments(parser: Parser) -> None:
    """In a shell: eval "$(swarmlab docker-env)"."""
    add_connection(parser)


def init_arguments(parser: Parser) -> None:
    """If no daemon is running on this machine, the command starts one in the background. It accepts the flags of
    'swarmlab daemon'.
    """
    _add_target(parser)
    _add_addresses(parser)
    _add_availability(parser)
    parser.switch("--autolock", "require an unlock key after each restart of a manager")
    parser.switch("--force-new-cluster", "recover from a lost quorum, with this manager and its copy of the state")
    parser.many("--default-addr-pool", "CIDR", "address pool for networks; may be repeated (default 10.0.0.0/8)")
    parser.value(
        "--default-addr-pool-mask-length", "N", "prefix length of the subnets from the pool (default 24)", count
    )
    parser.value("--data-path-port", "PORT", "UDP port of overlay networks, from 1024 to 49151 (default 4789)", count)
    _add_settings(parser)
    _add_process(parser)


def join_arguments(parser: Parser) -> None:
    """The token determines whether the node joins as a worker or a manager. If no daemon is running on this machine,
    the command starts one in the background. It accepts the flags of 'swarmlab daemon'.
    """
    _add_target(parser)
    _add_addresses(parser)
    _add_availability(parser)
    parser.value(
        "--token",
        "TOKEN",
        "join token, or - for standard input, which other users cannot see; 'swarmlab swarm join-token worker' "
        "shows it on a manager",
    )
    _add_process(parser)
    parser.argument("remotes", "HOST:PORT", "address of a manager of the swarm", "+")


def leave_arguments(parser: Parser) -> None:
    _add_target(parser)
    parser.switch("-f, --force", "leave even if this node is a manager, unless that ends a working quorum")


def unlock_arguments(parser: Parser) -> None:
    """The key is read from the terminal or from standard input."""
    _add_target(parser)


def status_arguments(parser: Parser) -> None:
    _add_target(parser)
    add_output(parser)


def join_token_arguments(parser: Parser) -> None:
    add_connection(parser)
    parser.switch("--rotate", "replace the token; the old one becomes invalid")
    add_quiet_format(parser, "print only the token")
    add_output(parser)
    parser.add_argument(
        "role", metavar="{worker,manager}", choices=ROLES, help="role of the nodes that join with the token"
    )


def update_arguments(parser: Parser) -> None:
    add_connection(parser)
    parser.switch("--autolock", "require an unlock key after each restart of a manager; --autolock=false ends that")
    _add_settings(parser)


def unlock_key_arguments(parser: Parser) -> None:
    add_connection(parser)
    parser.switch("--rotate", "replace the key")
    add_quiet_format(parser, "print only the key")
    add_output(parser)


def ca_arguments(parser: Parser) -> None:
    """--rotate replaces the root CA certificate, and then the certificates of all nodes."""
    add_connection(parser)
    parser.switch("--rotate", "replace the root certificate")
    parser.value("--ca-cert", "FILE", "with --rotate: new root certificate, PEM (default: a generated one)")
    parser.value("--ca-key", "FILE", "with --rotate: private key of --ca-cert, PEM")
    parser.value("--cert-expiry", "DURATION", "with --rotate: validity of new node certificates", span)
    parser.switch("-d, --detach", "with --rotate: do not wait until all nodes have new certificates")
    add_results(parser)


def _add_state_dir(parser: Parser) -> None:
    parser.value(
        "--state-dir",
        "DIR",
        "state directory of the node (default /var/lib/swarmlab for root, else ~/.local/state/swarmlab)",
    )


def _add_target(parser: Parser) -> None:
    add_connection(parser)
    _add_state_dir(parser)


def _add_addresses(parser: Parser) -> None:
    parser.value(
        "--listen-addr", "IP:PORT", "address at which a manager listens for other nodes (default 0.0.0.0:2377)"
    )
    parser.value(
        "--advertise-addr", "IP[:PORT]", "address at which other nodes connect to this one (default: detected)"
    )


def _add_availability(parser: Parser) -> None:
    parser.value(
        "--availability",
        _AVAILABILITIES,
        "active (schedulable), pause (no new tasks) or drain (no tasks) (default active)",
    )


def _add_settings(parser: Parser) -> None:
    parser.value("--cert-expiry", "DURATION", "validity of node certificates (default 2160h)", span)
    parser.value("--dispatcher-heartbeat", "DURATION", "heartbeat interval of nodes (default 5s)", span)
    parser.value(
        "--task-history-limit",
        "N",
        "number of tasks to keep for each slot, the running one included (default 5)",
        count,
    )
    parser.value(
        "--snapshot-interval", "N", "maximum number of Raft log entries between snapshots (default 10000)", count
    )
    parser.value("--max-snapshots", "N", "number of old snapshots to keep; only 0 is supported", count)


def _add_process(parser: Parser) -> None:
    """Add the flags of a daemon, apart from its directory and addresses."""
    parser.value("--executor", EXECUTORS, f"task executor: {EXECUTOR_TEXT}")
    parser.value("--hostname", "NAME", "name of the node (default: the host name of the machine)")
    add_published_ports(parser, "all addresses")
    parser.value(
        "--relay-addr",
        "IP[:PORT]",
        "address for routing mesh traffic between nodes (default 0.0.0.0:7377, or the next free port)",
    )
    add_strategies(parser, " in the cluster")
    add_queue(parser, " in the cluster")
    parser.value("--tick", "MS", "length of a Raft tick in milliseconds (default 1000)", positive)
    parser.value("--heartbeat-tick", "N", "ticks between two heartbeats of the leader (default 1)", positive)
    parser.value("--election-tick", "N", "ticks without a heartbeat before an election (default 10)", positive)
    add_docker_api(parser)
    add_metrics(parser, "off; 127.0.0.1:9377 with another --metrics flag")
    add_log(parser)
