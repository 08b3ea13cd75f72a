"""A machine that is set up as docs/own-cluster/several-machines.md says, and on which its commands are typed."""

import asyncio
import os
import re
import shlex
import subprocess
from collections.abc import Mapping
from pathlib import Path

from command_line import CommandResult
from interop.hosts import Host, run, tool
from interop.swarmlab_host import SWARMLAB

from fleet.fleet_harness import PATIENCE_SECONDS, TICKS, FleetNode, programs

MANUAL = (Path(__file__).parents[2] / "docs/own-cluster/several-machines.md").read_text()
#: The address that the manual gives to the machine at which the reader types.
OWN_ADDRESS = "10.0.0.9"


def blocks(heading: str, language: str = "sh") -> list[list[str]]:
    """Return the lines of each block of code below a heading of the manual."""
    [section] = re.findall(rf"^## {heading}\n(.*?)(?=^## |\Z)", MANUAL, re.MULTILINE | re.DOTALL)
    found = re.findall(r"^```(\w*)[^\n]*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
    return [body.splitlines() for kind, body in found if kind == language]


def unit_setting(heading: str, key: str) -> str:
    """Return the value of a key in the unit file below a heading of the manual."""
    [value] = [line.partition("=")[2] for line in blocks(heading, "ini")[0] if line.startswith(f"{key}=")]
    return value.replace("/usr/local/bin/swarmlab", SWARMLAB)


class ManualMachine(FleetNode):
    """A host with its own network and its own /var/lib. This class takes the place of systemd."""

    host: Host

    def __init__(self, host: Host) -> None:
        super().__init__(host.name, host.home, host, ("--hostname", host.name, "--executor", "process", *TICKS))
        self.state_dir = host.home / "lib/swarmlab"
        self.state_dir.parent.mkdir()
        self._environment = host.environment({"HOME": str(host.home), "SWARMLAB_SOCKET": str(self.socket)})
        self._environment["PATH"] = f"{Path(SWARMLAB).parent}{os.pathsep}{self._environment['PATH']}"

    def start(self) -> None:
        assert not self.runs, f"{self.name} runs"
        command = unit_setting("Change an address", "ExecStart").replace(OWN_ADDRESS, self.host.address)
        # A node finds its tasks in /proc by the path of its directory, and all hosts share /proc.
        words = (*shlex.split(command.replace("/var/lib/swarmlab", str(self.state_dir))), *self.flags)
        self.process = self.host.start(*words, log=self.log.name, env=self._environment)

    def power_off(self) -> None:
        """Kill the node process and its tasks."""
        self.kill()
        self.host.kill_all()

    def set_address(self, address: str) -> None:
        """Give the host another address. The node process gets it at its next start."""
        ip = (tool("ip"), "-n", self.host.namespace, "addr")
        run(*ip, "del", f"{self.host.address}/24", "dev", "eth0")
        run(*ip, "add", f"{address}/24", "dev", "eth0")
        self.host.address = address

    def task_pids(self, marker: str) -> frozenset[int]:
        """Return the processes `sleep MARKER` of this host."""
        return programs(marker) & frozenset(self.host.pids())

    async def attempt(self, line: str, text: str = "") -> CommandResult:
        """Run a line in a shell of this machine, with `text` as its input."""
        own_files = 'mount --bind "$0" /var/lib && exec sh -c "$1"'
        process = await asyncio.create_subprocess_exec(
            *self.words(tool("unshare"), "--mount", "sh", "-c", own_files, str(self.state_dir.parent), line),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=self.home,
            env=self._environment,
        )
        try:
            out, err = await asyncio.wait_for(process.communicate(text.encode()), PATIENCE_SECONDS)
        except TimeoutError:
            raise AssertionError(f"{self.name}: `{line}` does not end\n{self.tail()}") from None
        return CommandResult(await process.wait(), out.decode(), err.decode())

    async def type(self, line: str, names: Mapping[str, str] | None = None) -> str:
        """Return the output of a line that has to succeed. `names` replace the examples of the manual."""
        for example, name in {OWN_ADDRESS: self.host.address, **(names or {})}.items():
            line = line.replace(example, name)
        print(f"      {self.name}$ {re.sub(r'SWMTKN[^ ]*', 'TOKEN', line)}", flush=True)
        if line.startswith("systemctl "):
            await self._systemctl(line.split()[1])
            return ""
        done = await self.attempt(line)
        assert done.code == 0, f"{self.name}: `{line}`: exit code {done.code}\n{done.out}{done.err}"
        return done.out

    async def _systemctl(self, verb: str) -> None:
        assert verb in ("start", "stop", "restart", "daemon-reload"), verb
        if verb in ("stop", "restart"):
            await asyncio.to_thread(self.stop)
        if verb in ("start", "restart") and not self.runs:
            self.start()
            await self.attempt(unit_setting("Install", "ExecStartPost"))
