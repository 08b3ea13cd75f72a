"""The swarm commands that use the node process: init, join, leave, unlock, status."""

import argparse
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from swarmlab import api
from swarmlab.cli.connection.client import Client
from swarmlab.cli.connection.kubectl_commands import refuse_on_kubernetes
from swarmlab.cli.connection.paths import daemon_socket
from swarmlab.cli.exit_codes import Unreachable
from swarmlab.cli.node.policy_warnings import warn_of_policy
from swarmlab.cli.output.formats import format_instant, print_line, show_data
from swarmlab.cli.parser import call_with_flags
from swarmlab.cli.swarm.background import ensure_daemon
from swarmlab.cli.swarm.settings import settings, show_join_command, show_unlock_key
from swarmlab.formats.notation.errors import UsageError

#: Timeout of the client: longer than that of the process, which waits for a certificate and a first session.
JOIN_SECONDS = 120.0


@asynccontextmanager
async def process_at(options: argparse.Namespace, *, start: bool = False) -> AsyncIterator[Client]:
    """Yield a client of the node process.

    With `start`, start one in the background if none answers, and stop it again if the request fails.
    """
    socket = daemon_socket(options.socket, options.state_dir)
    process = await ensure_daemon(options, socket) if start else None
    from swarmlab.edges.grpc.client import Client
    from swarmlab.edges.grpc.sockets import is_alive

    try:
        if not is_alive(socket):
            raise Unreachable(f"no daemon answers at {socket}; 'swarmlab daemon' starts one")
        async with Client(socket, JOIN_SECONDS) as client:
            try:
                yield client
            except api.SwarmlabError:
                if process is not None and (await client.node_process()).state is api.DaemonState.INACTIVE:
                    process.terminate()
                    process.wait()
                    print("Stopped the daemon again, since it is in no swarm.", file=sys.stderr)
                raise
    except api.Unsupported as error:
        if "Method not found" not in str(error):
            raise
        async with Client(socket) as client:
            refuse_on_kubernetes(options.words, await client.status())
        raise api.Precondition(
            f"the cluster at {socket} runs in one process and is no node of a swarm; 'swarmlab status' shows its state"
        ) from error
    except api.StateError as error:
        raise Unreachable(str(error)) from error


async def init(options: argparse.Namespace) -> None:
    """Create a swarm, and print the command with which other nodes join."""
    if options.data_path_port is not None and options.data_path_port not in api.DATA_PATH_PORTS:
        raise UsageError(f"--data-path-port: {options.data_path_port}, wanted: a port from 1024 to 49151")
    if options.data_path_port is not None and options.force_new_cluster:
        raise UsageError("--data-path-port with --force-new-cluster: a cluster keeps the port of its creation")
    request = call_with_flags(
        api.SwarmInitRequest,
        options,
        availability=_availability(options),
        default_addr_pool=tuple(options.default_addr_pool),
        subnet_size=options.default_addr_pool_mask_length,
        spec=settings(api.ClusterSpec(), options),
    )
    async with process_at(options, start=True) as client:
        answer = await client.swarm_init(request)
        print(f"Swarm initialized: current node ({answer.node_id}) is now a manager.\n")
        await show_join_command(client, api.NodeRole.WORKER)
        print("To add a manager to this swarm, run 'swarmlab swarm join-token manager' and follow the instructions.")
        if options.autolock:
            print()
            await show_unlock_key(client)


async def join(options: argparse.Namespace) -> None:
    """Join a swarm."""
    if not options.token:
        raise UsageError(
            "--token is missing; 'swarmlab swarm join-token worker' shows it on a manager", "swarmlab swarm join"
        )
    from_input = options.token == "-"  # noqa: S105 - no token, but where it comes from
    token = _read_line("Please enter join token: ") if from_input else options.token
    where = {"remote_addrs": tuple(options.remotes), "availability": _availability(options)}
    request = call_with_flags(api.SwarmJoinRequest, options, token=token, **where)
    async with process_at(options, start=True) as client:
        answer = await client.swarm_join(request)
        print(f"This node joined a swarm as a {answer.role.name.lower()}.", flush=True)
        if answer.role is api.NodeRole.MANAGER:
            await warn_of_policy(client, joined=(await client.node_process()).node_id)


async def leave(options: argparse.Namespace) -> None:
    """Leave the swarm."""
    async with process_at(options) as client:
        await client.swarm_leave(force=bool(options.force))
    print("Node left the swarm.")


async def unlock(options: argparse.Namespace) -> None:
    """Unlock a manager with a key from the terminal or from standard input."""
    key = _read_line("Please enter unlock key: ")
    async with process_at(options) as client:
        await client.swarm_unlock(key)


def _read_line(prompt: str) -> str:
    """Return a secret from the terminal, which does not show it, or from standard input."""
    if sys.stdin.isatty():
        from getpass import getpass

        return getpass(prompt).strip()
    return sys.stdin.readline().strip()


async def status(options: argparse.Namespace) -> None:
    """Show the state of the node process."""
    async with process_at(options) as client:
        found = await client.node_process()
    if show_data([found.node_id], found, options.output):
        return
    rows = {"swarm": found.state.name.lower()}
    if found.state is not api.DaemonState.INACTIVE:
        rows |= {
            "node": found.node_id,
            "cluster": found.cluster_id,
            "role": found.role.name.lower(),
            "managers": ", ".join(found.managers),
            "leader": found.leader_addr,
            "listens": found.listen_addr,
            "address": found.advertise_addr,
            "cert until": "" if found.certificate_expiry is None else format_instant(found.certificate_expiry),
        }
    rows |= {
        "hostname": found.hostname,
        "executor": found.executor,
        "state": found.state_dir,
        "pid": str(found.pid),
        "error": found.error,
    }
    for name, value in rows.items():
        if value:
            print_line(f"{name + ':':<12} {value}")


def _availability(options: argparse.Namespace) -> api.Availability:
    return api.Availability[(options.availability or "active").upper()]
