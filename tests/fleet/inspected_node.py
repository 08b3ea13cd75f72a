"""What tests ask of a node on a host."""

import signal
import subprocess
from collections.abc import Sequence
from typing import Any

from interop.steps import Steps
from support.command_line import run_command
from support.waiting import with_timeout_flag

from swarmlab.api import DaemonState
from swarmlab.cli.exit_codes import Exit
from swarmlab.control_plane.node import RecoveredState
from swarmlab.edges.grpc.client import Client
from swarmlab.framework.store import Snapshot
from swarmlab.own_cluster.daemon.recovery import view_with_log
from swarmlab.own_cluster.daemon.state_directory import StateDirectory
from swarmlab.own_cluster.daemon.stored_logs import open_raft_log
from swarmlab.studies.bench.host_node import HostNode
from swarmlab.studies.bench.ports.hosts import NetworkHost

LOOPBACK = "127.0.0.1"


class InspectedNode(HostNode):
    """A node that listens only at the address of its host. `steps` prints for `show`."""

    stop_seconds = 40

    def __init__(self, host: NetworkHost, executor: str, flags: Sequence[str] = (), steps: Steps | None = None) -> None:
        super().__init__(host, executor, flags)
        self.steps = steps or Steps()
        addresses = (f"{LOOPBACK}:0",) if host.address == LOOPBACK else (self.addr, "--advertise-addr", host.address)
        self.flags += ("--listen-addr", *addresses)

    def cli(self, *words: str, check: bool = True, text: str = "") -> str:
        # It needs only the socket, which every host of this machine can reach, so it runs in this process.
        handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGHUP)}
        done = run_command(with_timeout_flag(words), self.socket, text)
        for number, handler in handlers.items():
            signal.signal(number, handler)  # the event loop of the command has reset them
        if done.code == Exit.INTERRUPTED:
            raise KeyboardInterrupt
        if check and done.code != 0:
            output = (done.err + done.out).strip()
            raise RuntimeError(
                f"{self.name}: swarmlab {' '.join(words)} ended with {done.code}: {output}\n{self.tail()}"
            )
        return (done.out + ("" if check else done.err)).strip()

    def show(self, *words: str, check: bool = True) -> str:
        """Return and print the output of `swarmlab WORDS`."""
        return self.steps.shown(f"{self.name}: swarmlab {' '.join(words)}", self.cli(*words, check=check))

    def follow(self, *words: str, log: str) -> subprocess.Popen[bytes]:
        """Run `swarmlab WORDS` in the background. Its output goes to the file `log` of the host."""
        return self.host.start(*self.program, *words, log=log, env={"SWARMLAB_SOCKET": str(self.socket)})

    async def is_at(self, *states: DaemonState) -> bool:
        """Return whether the process answers, and has one of these states."""
        status = await self.status()
        return status is not None and status.state in states

    async def has_session(self) -> bool:
        status = await self.status()
        return status is not None and status.state is DaemonState.ACTIVE and not status.error

    # State of the manager

    async def applied_version(self, seconds: float = 5) -> int:
        async with Client(self.socket, timeout=seconds) as client:
            return (await client.status()).version

    async def stored_state(self) -> Snapshot:
        """Return the state in the log of a stopped manager, with all entries applied."""
        return view_with_log(self.read_log())

    def read_log(self) -> RecoveredState:
        """Return the manager's last snapshot and the entries after it. The process does not run."""
        assert not self.runs, f"{self.name} runs"
        state = StateDirectory(self.state_dir)
        try:
            with open_raft_log(state, None) as recovered:
                assert recovered is not None, f"{self.name} has no log"
                return recovered
        finally:
            state.release()

    def nodes(self) -> dict[str, Any]:
        """Return {host name, or id before the first session: node}; the newest node of each name."""
        found = sorted(self.json("node", "ls"), key=lambda node: str(node["meta"]["created_at"]))
        return {node.get("description", {}).get("hostname") or node["id"]: node for node in found}

    def node_states(self) -> dict[str, str]:
        """Return {host name: state}."""
        return {name: node["status"].get("state", "unknown") for name, node in self.nodes().items()}

    def id_of(self, host: NetworkHost) -> str:
        """Return the node id of that host."""
        return str(self.nodes()[host.name]["id"])

    def on(self, host: NetworkHost) -> tuple[str, str]:
        """Return the flags that place a task on that host."""
        return "--constraint", f"node.hostname=={host.name}"

    def tasks(self, service: str) -> list[Any]:
        """Return all tasks of the service, ended ones too."""
        found: list[Any] = self.json("service", "ps", service)
        return found

    def states(self, service: str) -> set[str]:
        """Return the states of its tasks."""
        return {task["status"]["state"] for task in self.tasks(service)}

    def running(self, service: str) -> dict[str, str]:
        """Return {task id: node id} of the running tasks that should run. Tasks of a lost node should not."""
        return {
            task["id"]: task["node_id"]
            for task in self.tasks(service)
            if task["status"]["state"] == "running" == task["desired_state"]
        }

    def containers(self, service: str) -> set[str]:
        """Return the containers of these tasks. An Engine still lists containers for a moment after their end."""
        running = self.running(service)
        return {task["status"]["container"]["container_id"] for task in self.tasks(service) if task["id"] in running}
