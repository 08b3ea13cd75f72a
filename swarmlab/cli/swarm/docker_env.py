"""`docker-env`: the variable by which Docker's clients find the cluster."""

import argparse
import asyncio
import shlex
import sys

from swarmlab.cli.connection.paths import socket_path
from swarmlab.cli.exit_codes import Unreachable
from swarmlab.framework.file_presence import may_exist


def docker_env(options: argparse.Namespace) -> None:
    """Print the line for a shell."""
    from swarmlab.edges.grpc.sockets import DOCKER_SOCKET

    control = socket_path(options.socket)
    path = control.with_name(DOCKER_SOCKET)
    if not path.is_socket():
        if may_exist(control):
            asyncio.run(_check_command(options))
        raise Unreachable(f"no cluster serves Docker's API at {path}; start one with 'swarmlab'")
    print(f"export DOCKER_HOST={shlex.quote(f'unix://{path}')}")
    if sys.stdout.isatty():
        print('# To set it in this shell: eval "$(swarmlab docker-env)"')


async def _check_command(options: argparse.Namespace) -> None:
    """Raise an error if no cluster answers at the control socket, or if it is Kubernetes."""
    from swarmlab.cli.connection.client import connect

    async with connect(options):
        pass
