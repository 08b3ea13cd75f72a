"""A machine that is set up as docs/operations/multi-host.md says, and on which commands are typed."""

import asyncio
import re
import shlex
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Self

from docs.manual import ROOT, DocCommand, DocFile, read_page
from interop.hosts import SWARMLAB, Host, Hosts, run, tool
from support.command_line import CommandResult
from support.waiting import PATIENCE_SECONDS

from fleet.inspected_node import InspectedNode

MANUAL = ROOT / "docs/operations/multi-host.md"
#: The network of the manual's examples. The first host has the address 10.0.0.1.
NETWORK = "10.0.0"
#: Router and name server of the hosts. It refuses every request at once.
ROUTER = f"{NETWORK}.254"
#: The address that the manual gives to a machine that is moved or restored.
OWN_ADDRESS = f"{NETWORK}.9"
UNIT_FILE = "/etc/systemd/system/swarmlab.service"
#: Gives a host its own copy of each directory to which the manual, a node or an Engine writes. $0 is its name.
_OWN_FILES = f"""
mkdir lib layers
mount --bind lib /var/lib
mount -t tmpfs layers layers
for folder in /etc /opt /usr/local/bin; do
    layer=$PWD/layers$folder
    mkdir -p "$layer/upper" "$layer/work"
    mount -t overlay -o "lowerdir=$folder,upperdir=$layer/upper,workdir=$layer/work" overlay $folder
done
for folder in /run /dev/shm /etc/docker /etc/systemd/system /opt/swarmlab; do
    mkdir -p $folder
    mount -t tmpfs -o mode=755 tmpfs $folder
done
mkdir -p -m 700 /run/user/0
rm -f /usr/local/bin/swarmlab /etc/resolv.conf
echo nameserver {ROUTER} > /etc/resolv.conf
echo "$0" > /proc/sys/kernel/hostname
echo ready
exec cat
"""


def blocks(heading: str, language: str = "sh") -> list[list[str]]:
    """Return the lines of each block of code below a heading of the manual."""
    [section] = re.findall(rf"^## {heading}\n(.*?)(?=^## |\Z)", MANUAL.read_text(), re.MULTILINE | re.DOTALL)
    found = re.findall(r"^```(\w*)[^\n]*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
    return [body.splitlines() for kind, body in found if kind == language]


def moved_exec_start() -> str:
    """Return the `ExecStart` that the manual gives to a machine with a new address."""
    [[line]] = blocks("Change an IP address", "ini")
    return line.removeprefix("ExecStart=")


class ManualHost(Host):
    """A host with its own name and system directories, so that all default paths apply. Its /var/lib is `home/lib`."""

    #: Holds the mount and UTS namespaces. It is outside the host's network, so it survives a loss of power.
    _holder: subprocess.Popen[str] | None = None

    @property
    def docker_host(self) -> str:
        return "unix:///var/run/docker.sock"

    def words(self, *command: str) -> list[str]:
        if self._holder is None:
            self._holder = self._create_namespaces()
        assert self._holder.poll() is None, f"{self.name} has lost its own directories"
        return super().words(tool("nsenter"), f"--target={self._holder.pid}", "--mount", "--uts", "--wd", *command)

    def _create_namespaces(self) -> subprocess.Popen[str]:
        command = (tool("unshare"), "--mount", "--uts", "sh", "-ec", _OWN_FILES, self.name)
        holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=self.home, text=True)
        # Without these mounts, `rm -rf /var/lib/swarmlab` would delete the directory of the real machine.
        if holder.stdout is None or holder.stdout.readline() != "ready\n":
            holder.communicate()
            raise RuntimeError(f"{self.name}: cannot mount its own directories")
        return holder

    def with_own_files(self, *command: str) -> list[str]:
        """Return the command unchanged: the Engine shares the namespaces of all commands."""
        return list(command)

    def environment(self, more: Mapping[str, str] | None = None) -> dict[str, str]:
        own = {"HOME": str(self.home), "XDG_RUNTIME_DIR": "/run/user/0", "KUBECONFIG": str(self.home / "kubeconfig")}
        inherited = super().environment(own)
        kept = {key: value for key, value in inherited.items() if not key.startswith(("SWARMLAB_", "DOCKER_"))}
        return {**kept, "PATH": f"{kept['PATH']}:/usr/local/bin", "DOCKER_HOST": self.docker_host, **(more or {})}

    def set_address(self, address: str) -> None:
        """Give the host another address."""
        ip = (tool("ip"), "-n", self.namespace)
        run(*ip, "-4", "addr", "flush", "dev", "eth0")
        run(*ip, "addr", "add", f"{address}/24", "dev", "eth0")
        run(*ip, "route", "replace", "default", "via", ROUTER)
        self.address = address

    def close(self) -> None:
        super().close()
        if self._holder is not None:
            self._holder.communicate()
            self._holder = None


class ManualHosts(Hosts):
    """Hosts with the addresses of the manual, in the order of their names. A context: all are deleted on exit."""

    def __init__(self, *names: str, programs: Sequence[Path] = ()) -> None:
        super().__init__(*names, network=NETWORK, programs=programs)
        self._kind = ManualHost

    def __enter__(self) -> Self:
        super().__enter__().add_router()
        return self


class ManualMachine(InspectedNode):
    """A host and the shell of its root. This class takes the place of systemd and of the package registries."""

    host: ManualHost

    def __init__(self, host: ManualHost) -> None:
        super().__init__(host, "auto")
        self.home, self.state_dir = host.home, host.home / "lib/swarmlab"
        self.log.touch()
        #: Variables of the shell. `eval` and `export` change them.
        self._environment = host.environment()
        #: {key: value} of the unit file at the last `systemctl enable` or `daemon-reload`.
        self._unit: dict[str, str] = {}

    async def install(self, *, service: bool = True) -> None:
        """Type the section "Install", except the slow creation of a virtual environment.

        Args:
            service: False stops before the unit file, so that no node process runs.
        """
        for step in read_page(MANUAL):
            if step.heading != "Install":
                continue
            if isinstance(step, DocFile):
                if not service:
                    return
                self.save(step)
            elif "-m venv" not in step.text:
                await self.type(step)

    def save(self, file: DocFile) -> None:
        """Write a file of the manual into the current directory."""
        (self.home / file.name).write_text(file.text)

    def _spawn(self) -> subprocess.Popen[bytes]:
        (self.home / "lib" / self._unit["StateDirectory"]).mkdir(
            int(self._unit["StateDirectoryMode"], 8), exist_ok=True
        )
        return self.host.start(*shlex.split(self._exec_start()), log=self.log.name)

    def _exec_start(self) -> str:
        return self._unit["ExecStart"]

    def power_off(self) -> None:
        """Kill the node process, the Engine and all tasks."""
        self.kill()
        self.host.stop_engine(signal.SIGKILL)
        self.host.kill_all()

    def lose(self) -> None:
        """Disconnect the machine for good, and switch it off. Its peers get no reset."""
        self.host.run(tool("ip"), "link", "set", "eth0", "down")
        self.power_off()

    def type_in_second_terminal(self, line: str) -> None:
        """Start a command that stays in the foreground. `stop` ends it, and its output goes to the log."""
        assert not self.runs, f"{self.name} runs"
        self._show(line)
        self.process = self.host.start("sh", "-c", f"exec {line}", log=self.log.name, env=self._environment)

    async def attempt(self, line: str, text: str = "") -> CommandResult:
        """Run a line in a shell of this machine, with `text` as its input."""
        process = await asyncio.create_subprocess_exec(
            *self.host.words("sh", "-c", line),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=self._environment,
        )
        try:
            out, err = await asyncio.wait_for(process.communicate(text.encode()), PATIENCE_SECONDS)
        except TimeoutError:
            raise AssertionError(f"{self.name}: `{line}` does not end\n{self.tail()}") from None
        return CommandResult(await process.wait(), out.decode(), err.decode())

    async def type(self, command: str | DocCommand, text: str = "") -> str:
        """Return the output of a command that has to succeed, or to end with the exit code that its page names."""
        line, code = (command, 0) if isinstance(command, str) else (command.text, command.exit_code)
        self._show(line)
        match line.split():
            case ["systemctl", *words]:
                await self._systemctl(words)
            case ["apt", "install", *_]:
                pass
            case [pip, "install", "."] if pip.endswith("/pip"):
                folder = pip.removesuffix("/pip")
                await self._run(f"mkdir -p {folder} && ln -s {shlex.quote(SWARMLAB)} {folder}/swarmlab")
            case ["eval" | "export", *_]:
                variables = (await self._run(f"{line} && env -0")).split("\0")[:-1]
                self._environment = dict(variable.split("=", 1) for variable in variables)
            case _:
                return await self._run(line, text, code)
        return ""

    def _show(self, line: str) -> None:
        print(f"      {self.name}$ {re.sub(r'SWMTKN[^ ]*', 'TOKEN', line)}", flush=True)

    async def _run(self, line: str, text: str = "", code: int = 0) -> str:
        done = await self.attempt(line, text)
        assert done.code == code, f"{self.name}: `{line}`: exit code {done.code}\n{done.out}{done.err}"
        return done.out

    async def _systemctl(self, words: list[str]) -> None:
        match words:
            case ["daemon-reload"]:
                self._unit = dict(re.findall(r"^(\w+)=(.*)$", await self._run(f"cat {UNIT_FILE}"), re.MULTILINE))
                assert self._unit["KillMode"] == "process", "`stop` ends only the daemon"
            case ["enable", "--now", "swarmlab"]:
                await self._systemctl(["daemon-reload"])
                await self._systemctl(["start", "swarmlab"])
            case ["stop", "swarmlab"]:
                await asyncio.to_thread(self.stop)
            case ["start", "swarmlab"]:
                if not self.runs:
                    self.start()
                    await self._run(self._unit["ExecStartPost"])
            case ["restart", "swarmlab"]:
                await self._systemctl(["stop", "swarmlab"])
                await self._systemctl(["start", "swarmlab"])
            case _:
                raise AssertionError(f"no stand-in for `systemctl {' '.join(words)}`")
