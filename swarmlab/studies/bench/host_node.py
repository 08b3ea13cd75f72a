"""A node process on a host."""

import json
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.studies.bench.polling import STEP_SECONDS, wait_until
from swarmlab.studies.bench.ports.hosts import STOP_SECONDS, NetworkHost

#: The command of this version.
SWARMLAB = (sys.executable, "-P", "-m", "swarmlab")
PORT = 2377


class HostNode:
    """Starts, stops and queries `swarmlab daemon`. A change of an attribute applies from the next start."""

    #: The command `swarmlab`, and what precedes it for the node process.
    program: Sequence[str] = SWARMLAB
    wrapper: Sequence[str] = ()
    #: Directory with the packages of another version, for the node process.
    version: Path | None = None
    stop_seconds = STOP_SECONDS

    def __init__(self, host: NetworkHost, executor: str = "auto", flags: Sequence[str] = ()) -> None:
        self.host, self.name, self.executor, self.flags = host, host.name, executor, tuple(flags)
        self.state_dir, self.log = host.home / "state", host.home / "swarmlab.log"
        # The hosts reach no registry.
        self.env = {"SWARMLAB_PULL": "never"}
        #: None before `start` and after `stop`.
        self.process: subprocess.Popen[bytes] | None = None
        self.node_id, self.addr = "", f"{host.address}:{PORT}"

    @property
    def socket(self) -> Path:
        return self.state_dir / "swarmlab.sock"

    @property
    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self, *, wait: bool = False) -> None:
        """Start the process. With `wait`, return when it answers."""
        assert not self.runs, f"{self.name} runs"
        self.process = self._spawn()
        if wait:
            self.wait_answer()

    def _spawn(self) -> subprocess.Popen[bytes]:
        flags = ("--state-dir", str(self.state_dir), "--hostname", self.name, "--executor", self.executor, *self.flags)
        env = self.env | ({"PYTHONPATH": str(self.version)} if self.version else {})
        command = (*self.wrapper, *self.program, "daemon", *flags)
        return self.host.start(*command, log=str(self.log), env=env, cwd=self.version)

    def wait_answer(self) -> None:
        """Wait until the process answers. Raises `StateError` if it ends instead."""
        wait_until(lambda: not self.runs or self.cli("swarm", "status"), f"{self.name} answers")
        if not self.runs:
            raise api.StateError(f"the daemon of {self.name} has ended: {self.tail()}")

    def stop(self, number: int = signal.SIGTERM) -> None:
        """Send a signal to the process, and to nothing else of its host. Raises `StateError` if it does not end."""
        process, self.process = self.process, None
        if process is None:
            return
        self.host.processes.remove(process)
        process.send_signal(number)
        try:
            process.wait(self.stop_seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
            raise api.StateError(f"{self.name} did not end by signal {number}\n{self.tail()}") from None

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    def tail(self, lines: int = 25) -> str:
        """Return the end of its log."""
        return self.host.tail(str(self.log), lines)

    def cli(self, *words: str, check: bool = True) -> str:
        """Return the output of `swarmlab WORDS`. Raises `RuntimeError` if it fails; without `check`, errors follow."""
        env = self.env | {"SWARMLAB_SOCKET": str(self.socket)}
        return self.host.run(*self.program, *words, check=check, env=env, seconds=STEP_SECONDS).strip()

    def json(self, *words: str) -> Any:
        """Return the decoded output of `swarmlab WORDS -o json`."""
        return json.loads(self.cli(*words, "-o", "json"))

    def enter_swarm(self, *words: str) -> None:
        """Run `swarm init` or `swarm join`, and store the node's new id and address."""
        self.cli("swarm", *words)
        status = self.json("swarm", "status")
        self.node_id, self.addr = status["node_id"], status["advertise_addr"]

    async def status(self) -> api.DaemonStatus | None:
        """Return the status of the process; None if it does not answer."""
        try:
            async with Client(self.socket, timeout=5) as client:
                return await client.node_process()
        except api.SwarmlabError:
            return None
