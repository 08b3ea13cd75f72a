"""A cluster of node processes, each on a host of its own, and clients on another one."""

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.bench.ports.hosts import NetworkHost, NetworkHosts
from swarmlab.bench.ports.outages import SentRequest
from swarmlab.process.message_socket import MessageSocket, time_limit

MANAGERS, WORKERS = ("m1", "m2", "m3"), ("w1", "w2", "w3")
NODES = (*MANAGERS, *WORKERS)
CLIENTS = "clients"
#: The service that runs all the time.
WEB = "web"
#: Time limit of a step of the cluster.
STEP_SECONDS = 120.0
#: Clients have this time for an answer.
ANSWER_SECONDS = 5.0
_LOAD, _HELD = (Path(__file__).with_name(name) for name in ("connection_load.py", "held_connections.py"))
#: Program of the tasks.
SERVER = (sys.executable, "-P", str(Path(__file__).with_name("request_server.py")), "open")
#: The command of this version.
_SWARMLAB = (sys.executable, "-P", "-m", "swarmlab")
#: Begin of the name of each relay process.
_RELAY = b"relay-"


class HostsCluster:
    """Three managers and three workers.

    Args:
        earlier: The command of another version, which runs on each node until `upgrade`; empty: this version.
    """

    def __init__(self, hosts: NetworkHosts[NetworkHost], earlier: str = "") -> None:
        self.hosts = hosts
        self._commands = dict.fromkeys(NODES, (earlier,) if earlier else _SWARMLAB)
        self._daemons: dict[str, subprocess.Popen[bytes]] = {}

    def found(self) -> None:
        """Start all nodes and join them."""
        # Otherwise the clients would run out of ports.
        self.hosts[CLIENTS].run("sysctl", "-w", "net.ipv4.tcp_tw_reuse=1")
        for name in NODES:
            self.start(name)
        first = self.hosts[MANAGERS[0]]
        self.cli("swarm", "init", "--advertise-addr", first.address, on=first.name)
        for name in NODES[1:]:
            role = "manager" if name in MANAGERS else "worker"
            token = self.cli("swarm", "join-token", role, "-q", on=first.name).strip()
            self.cli("swarm", "join", "--token", token, f"{first.address}:2377", on=name)

    def start(self, name: str, *, wait: bool = True) -> None:
        """Start a node process, and wait until it answers."""
        host = self.hosts[name]
        flags = ("--state-dir", str(self._state(name)), "--hostname", name, "--executor", "process")
        self._daemons[name] = host.start(*self._commands[name], "daemon", *flags, log="daemon.log")
        if wait:
            self.until(lambda: bool(self.cli("swarm", "status", on=name)), f"node process {name} answers")

    def upgrade(self, name: str) -> None:
        """Stop a node process, and start that of this version."""
        self._daemons[name].terminate()
        self._daemons[name].wait(STEP_SECONDS)
        self._commands[name] = _SWARMLAB
        self.start(name)

    def certificates(self, name: str) -> Path:
        """Return the directory with the certificates of a node."""
        return self._state(name) / "certificates"

    def kill_daemon(self, name: str) -> None:
        """Kill the node process, and nothing else of its host."""
        self._daemons[name].kill()
        self._daemons[name].wait()

    def _state(self, name: str) -> Path:
        return self.hosts[name].home / "state"

    def cli(self, *words: str, on: str = "") -> str:
        """Return the output of a command, on a manager that answers if no node is named."""
        group, verb, *rest = words
        errors = []
        for name in [on] if on else MANAGERS:
            path = str(self._state(name) / "swarmlab.sock")
            command = (*self._commands[name], group, verb, "--socket", path, *rest)
            try:
                return self.hosts[name].run(*command, seconds=STEP_SECONDS)
            except RuntimeError as error:
                errors.append(str(error))
        raise api.StateError(errors[-1])

    @contextmanager
    def service(self, name: str, port: str, program: Sequence[str], *flags: str) -> Iterator[dict[int, str]]:
        """Publish a service. Yield the result of `servers` for its tasks."""
        self.cli("service", "create", "--wait", "--name", name, "--publish", port, *flags, "any", *program)
        try:
            yield self.servers(name)
        finally:
            self.cli("service", "rm", name)

    def leader(self) -> str:
        """Return the name of the leader."""
        [leader] = [name for name, _, *role in self._nodes() if role == ["Leader"]]
        return leader

    def _nodes(self) -> list[list[str]]:
        """Return the name, the state and, for a manager, the role of each node."""
        lines = self.cli("node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}")
        return [line.split() for line in lines.splitlines()]

    def settle(self, servers: int) -> float:
        """Wait until all nodes are ready and all tasks run, so many of `WEB`. Return the latest time without that.

        After a loss of power, the managers call the tasks running until they have contact with the nodes.
        """

        def is_settled() -> bool:
            if len(self.servers(WEB)) != servers:
                return False
            replicas = [line.split("/") for line in self.cli("service", "ls", "--format", "{{.Replicas}}").split()]
            return all(state == "Ready" for _, state, *_ in self._nodes()) and all(a == b for a, b in replicas)

        return self.until(is_settled, "all nodes are ready and all tasks run")

    def until(self, holds: Callable[[], bool], what: str) -> float:
        """Wait until something holds. Return the time of the last check that failed, or of the only one."""
        deadline, checked = time.monotonic() + STEP_SECONDS, time.monotonic()
        while True:
            before, checked = checked, time.monotonic()
            with suppress(api.StateError):
                if holds():
                    return before
            if time.monotonic() > deadline:
                raise api.StateError(f"not true after {STEP_SECONDS:g} s: {what}")
            time.sleep(0.2)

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
    def load(
        self, addresses: Sequence[str], rate: float, *, kind: str = "tcp", on: str = CLIENTS
    ) -> Iterator["LoadRun"]:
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


def processor_seconds(processes: Iterable[int]) -> dict[int, float]:
    """Return {process: processor seconds so far} of those that run."""
    found, ticks = {}, os.sysconf("SC_CLK_TCK")
    for pid in processes:
        if fields := _read_process(pid, "stat").rpartition(b")")[2].split():
            found[pid] = (int(fields[11]) + int(fields[12])) / ticks
    return found


def _read_process(pid: int, file: str) -> bytes:
    """Return a file of a process in /proc; empty if it has ended."""
    try:
        return Path(f"/proc/{pid}/{file}").read_bytes()
    except OSError:
        return b""
