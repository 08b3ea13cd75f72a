"""A cluster of node processes, each on a host of its own, and clients on another one."""

import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.framework.process.message_socket import MessageSocket, time_limit
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import STEP_SECONDS, wait_until
from swarmlab.studies.bench.ports.hosts import NetworkHost, NetworkHosts
from swarmlab.studies.bench.ports.outages import SentRequest
from swarmlab.studies.bench.process_usage import processor_seconds

MANAGERS, WORKERS = ("m1", "m2", "m3"), ("w1", "w2", "w3")
NODES = (*MANAGERS, *WORKERS)
CLIENTS = "clients"
#: The service that runs all the time.
WEB = "web"
#: Clients have this time for an answer.
ANSWER_SECONDS = 5.0
_LOAD, _HELD = (Path(__file__).with_name(name) for name in ("connection_load.py", "held_connections.py"))
#: Program of the tasks.
SERVER = (sys.executable, "-P", str(Path(__file__).with_name("request_server.py")), "open")
#: Begin of the name of each relay process.
_RELAY = b"relay-"


class PortsHarness(NodeCluster[NetworkHosts[NetworkHost]]):
    """The published services of a cluster, their relays, and their clients."""

    @contextmanager
    def service(self, name: str, port: str, program: Sequence[str], *flags: str) -> Iterator[dict[int, str]]:
        """Publish a service. Yield the result of `servers` for its tasks."""
        self.cli("service", "create", "--wait", "--name", name, "--publish", port, *flags, "any", *program)
        try:
            yield self.servers(name)
        finally:
            self.cli("service", "rm", name)

    def settle(self, servers: int) -> float:
        """Wait until all nodes are ready and all tasks run, so many of `WEB`. Return the latest time without that.

        After a loss of power, the managers call the tasks running until they have contact with the nodes.
        """
        checks = []

        def is_settled() -> bool:
            checks.append(time.monotonic())
            if len(self.servers(WEB)) != servers:
                return False
            replicas = [line.split("/") for line in self.cli("service", "ls", "--format", "{{.Replicas}}").split()]
            return set(self.node_states().values()) == {"Ready"} and all(a == b for a, b in replicas)

        wait_until(is_settled, "all nodes are ready and all tasks run")
        return min(checks[-2:])

    # Processes

    def servers(self, service: str) -> dict[int, str]:
        """Return {process of a task of the service: HOST:PORT at which clients reach it without a relay}."""
        found = {}
        for host in (self.hosts[name] for name in NODES):
            for pid in host.pids():
                words = _read_process(pid, "environ").decode(errors="replace").split("\0")
                variables = dict(word.partition("=")[::2] for word in words)
                if variables.get("SWARMLAB_TASK_NAME", "").startswith(f"{service}."):
                    found[pid] = f"{host.address}:{variables['PORT']}"
        return found

    def relays(self, name: str) -> list[int]:
        """Return the relay processes of a node."""
        return [pid for pid in self.hosts[name].pids() if _read_process(pid, "comm").startswith(_RELAY)]

    def relay_seconds(self) -> dict[int, float]:
        """Return {relay process: processor seconds so far}."""
        return processor_seconds(pid for name in NODES for pid in self.relays(name))

    def relay_megabytes(self) -> float:
        """Return the most memory that one of the relays has had."""
        lines = (
            line for name in NODES for pid in self.relays(name) for line in _read_process(pid, "status").splitlines()
        )
        return round(max(int(line.split()[1]) for line in lines if line.startswith(b"VmHWM")) / 1024, 1)

    # Clients

    @contextmanager
    def load(self, addresses: Sequence[str], rate: float, *, kind: str = "tcp", on: str = CLIENTS) -> Iterator[LoadRun]:
        """Send requests from a host to these addresses, until the end of the context or of the load."""
        program = (str(_LOAD), kind, ",".join(addresses), str(rate), str(ANSWER_SECONDS))
        with start_clients(self.hosts[on], *program) as messages:
            yield LoadRun(messages)

    def send_requests(
        self, addresses: Sequence[str], rate: float, seconds: float, *, kind: str = "tcp", on: str = CLIENTS
    ) -> list[SentRequest]:
        """Return the requests of a load of this length."""
        with self.load(addresses, rate, kind=kind, on=on) as load:
            time.sleep(seconds)
            return load.finish()

    @contextmanager
    def hold_connections(self, address: str, number: int, kind: str) -> Iterator[None]:
        """Keep connections open from the clients' host. `kind`: their requests are `answered`, or `waiting`."""
        with start_clients(self.hosts[CLIENTS], str(_HELD), address, str(number), kind) as messages:
            receive_result(messages)
            yield

    def run_clients(self, *program: str) -> bytes:
        """Run clients until they end by themselves. Return their message."""
        with start_clients(self.hosts[CLIENTS], *program) as messages:
            return receive_result(messages)


@contextmanager
def start_clients(host: NetworkHost, *program: str, wrapper: Sequence[str] = ()) -> Iterator[MessageSocket]:
    """Run a Python file with its arguments on a host, until the end of the context. `wrapper` precedes the command."""
    command = host.words(*wrapper, sys.executable, "-P", *program)
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            clients = subprocess.Popen(command, stdin=theirs.fileno())  # noqa: S603
        try:
            yield MessageSocket(ours)
        finally:
            clients.send_signal(signal.SIGKILL)
            clients.wait()


class LoadRun:
    """Requests that are being sent."""

    def __init__(self, messages: MessageSocket) -> None:
        self._messages = messages
        receive_result(messages)  # The clients are ready. Their start may take longer than a short measurement.

    def finish(self) -> list[SentRequest]:
        """End the load and return all requests."""
        self._messages.send(b"")
        return msgspec.json.decode(receive_result(self._messages), type=list[SentRequest])


def receive_result(messages: MessageSocket, seconds: float = STEP_SECONDS) -> bytes:
    """Return the message of clients. Raises `StateError` if they end without one."""
    output = messages.receive(time_limit(seconds))
    if output is None:
        raise api.StateError("the clients ended without a result")
    return output


def _read_process(pid: int, file: str) -> bytes:
    """Return a file of a process in /proc; empty if it has ended."""
    try:
        return Path(f"/proc/{pid}/{file}").read_bytes()
    except OSError:
        return b""
