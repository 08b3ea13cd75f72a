"""Hosts on one machine: network namespaces that a switch connects, for benchmarks of what crosses a network.

Needs root and iproute2. All files of a host are in one directory, and are deleted with it.
"""

import contextlib
import itertools
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Self

#: A network that is unlikely to be in use.
NETWORK = "10.213.77"
STOP_SECONDS = 15.0
#: Last byte of the address of the hosts' router and name server.
ROUTER = 254
_SEARCH = f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"


def missing_tools(*names: str) -> str:
    """Return what this machine lacks for separate hosts and these programs; empty if nothing."""
    if sys.platform != "linux":
        return "Linux"
    if os.geteuid() != 0:
        return "root"
    return ", ".join(name for name in ("ip", "nsenter", *names) if not find_tool(name))


def find_tool(name: str) -> str:
    """Return the path of a program; empty if it is not installed."""
    return shutil.which(name, path=_SEARCH) or ""


def run_tool(*words: str, check: bool = True) -> str:
    """Return the output of the command. Raises RuntimeError with the output if it fails."""
    done = subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603
    if check and done.returncode != 0:
        raise RuntimeError(
            f"{' '.join(words)} ended with {done.returncode}: {done.stderr.strip() or done.stdout.strip()}"
        )
    return done.stdout


class NetworkHost:
    """A host with its own address."""

    def __init__(self, name: str, namespace: str, address: str, home: Path) -> None:
        self.name = name
        self.namespace = namespace
        self.address = address
        self.home = home
        self.processes: list[subprocess.Popen[bytes]] = []

    def words(self, *command: str) -> list[str]:
        """Return the command, as run on this host. `ip netns exec` would hide the control groups from an Engine."""
        return [find_tool("nsenter"), f"--net=/run/netns/{self.namespace}", *command]

    def environment(self, more: Mapping[str, str] | None = None) -> dict[str, str]:
        """Return the environment variables of a command on this host."""
        # The overlay is turned off to protect the network of this machine. A host has its own.
        inherited = {name: value for name, value in os.environ.items() if name != "SWARMLAB_OVERLAY"}
        return {**inherited, "PATH": _SEARCH, **(more or {})}

    def run(self, *command: str, check: bool = True, env: Mapping[str, str] | None = None, seconds: float = 60) -> str:
        """Return the output of `command` on this host.

        Raises:
            RuntimeError: It failed, or took longer than `seconds`. The message has the output.
        """
        try:
            done = subprocess.run(  # noqa: S603
                self.words(*command),
                capture_output=True,
                text=True,
                check=False,
                env=self.environment(env),
                timeout=seconds,
            )
        except subprocess.TimeoutExpired as error:
            raise RuntimeError(f"{self.name}: {' '.join(command)} took more than {seconds:g} s") from error
        if check and done.returncode != 0:
            output = (done.stderr + done.stdout).strip()
            raise RuntimeError(f"{self.name}: {' '.join(command)} ended with {done.returncode}: {output}")
        return done.stdout + ("" if check else done.stderr)

    def start(
        self, *command: str, log: str, env: Mapping[str, str] | None = None, cwd: Path | None = None
    ) -> subprocess.Popen[bytes]:
        """Start a process on this host. Its output goes to the file `log` in the host's directory."""
        with (self.home / log).open("ab") as file:
            process = subprocess.Popen(  # noqa: S603
                self.words(*command),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                env=self.environment(env),
                cwd=cwd,
                start_new_session=True,
            )
        self.processes.append(process)
        return process

    def pids(self) -> list[int]:
        """Return the processes in the network of this host."""
        return [int(word) for word in run_tool(find_tool("ip"), "netns", "pids", self.namespace, check=False).split()]

    def kill_all(self) -> None:
        """Kill all processes of this host, as a loss of its power does."""
        kill_all(self.pids)

    def ended(self) -> list[str]:
        """Return the commands that ended by themselves, with the exit code or the negative signal."""
        return [
            f"{' '.join(map(str, process.args[2:5]))} ended with {process.returncode}"  # type: ignore[index]
            for process in self.processes
            if process.poll() is not None
        ]

    def tail(self, log: str, lines: int = 15) -> str:
        """Return the end of a log of this host; empty if there is none."""
        return "\n".join(read_text(self.home / log).splitlines()[-lines:])

    def terminate(self) -> None:
        """Send SIGTERM to all processes that were started here, without waiting."""
        for process in self.processes:
            with contextlib.suppress(ProcessLookupError):
                process.terminate()

    def close(self) -> None:
        """End all processes that were started here, and what they left."""
        for process in reversed(self.processes):
            end_process(process)
        self.kill_all()
        unmount_below(self.home)


class NetworkHosts[H: NetworkHost]:
    """Hosts on one switch. A context: all of them are deleted on exit.

    Args:
        kind: Class of the hosts.
        names: Their names. The Nth has the address `NETWORK.N`.
        network: The first three bytes of their addresses, such as "10.0.0".
        mtu: That of their interfaces, and of the switch.
    """

    _numbers = itertools.count()

    def __init__(self, kind: type[H], *names: str, network: str = NETWORK, mtu: int = 1500) -> None:
        self._kind = kind
        self.network = network
        self._mtu = mtu
        self._mark = f"swl{os.getpid()}x{next(self._numbers)}"
        # It contains sockets, whose paths may have at most 107 bytes.
        self._home = Path(tempfile.mkdtemp(prefix=f"{self._mark}-"))
        self._names = names
        self.hosts: dict[str, H] = {}
        self._router: NetworkHost | None = None

    def __enter__(self) -> Self:
        clear_dead()
        try:
            self._switch()
            for number, name in enumerate(self._names, start=1):
                self._add(number, name)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *failure: object) -> None:
        self.close()

    def __getitem__(self, name: str) -> H:
        return self.hosts[name]

    def __iter__(self) -> Iterator[H]:
        return iter(self.hosts.values())

    @property
    def _switch_namespace(self) -> str:
        return f"{self._mark}sw"

    def _switch(self) -> None:
        ip = find_tool("ip")
        run_tool(ip, "netns", "add", self._switch_namespace)
        run_tool(ip, "-n", self._switch_namespace, "link", "add", "switch", "type", "bridge")
        run_tool(ip, "-n", self._switch_namespace, "link", "set", "switch", "up")

    def _add(self, number: int, name: str) -> None:
        home = self._home / name
        home.mkdir(mode=0o700)
        self.hosts[name] = self._kind(name, f"{self._mark}h{number}", f"{self.network}.{number}", home)
        self._connect(self.hosts[name])

    def _connect(self, host: NetworkHost) -> None:
        """Create the namespace of a host, and connect it to the switch."""
        ip, namespace, number = find_tool("ip"), host.namespace, self._number(host)
        run_tool(ip, "netns", "add", namespace)
        run_tool(ip, "-n", namespace, "link", "set", "lo", "up")
        # A host keeps its MAC address through `reset`.
        mtu, mac = ("mtu", str(self._mtu)), ("address", f"02:00:00:00:00:{number:02x}")
        pair = (*mtu, "type", "veth", "peer", "name", "eth0", *mtu, *mac, "netns", namespace)
        run_tool(ip, "-n", self._switch_namespace, "link", "add", f"port{number}", *pair)
        run_tool(ip, "-n", self._switch_namespace, "link", "set", f"port{number}", "master", "switch", "up")
        run_tool(ip, "-n", namespace, "addr", "add", f"{host.address}/24", "dev", "eth0")
        run_tool(ip, "-n", namespace, "link", "set", "eth0", "up")
        run_tool(ip, "-n", namespace, "route", "add", "default", "via", f"{self.network}.{ROUTER}")
        # As on a new machine. A namespace inherits the setting of this one.
        host.run("sh", "-c", "echo 0 > /proc/sys/net/ipv4/ip_forward")

    def _number(self, host: NetworkHost) -> int:
        return self._names.index(host.name) + 1

    def add_router(self) -> NetworkHost:
        """Give the switch the address of the hosts' router and name server, and return it as a host.

        It leads nowhere, and has no name server until one is started there.
        """
        if self._router is None:
            home, address = self._home / "router", f"{self.network}.{ROUTER}"
            home.mkdir(mode=0o700)
            self._router = NetworkHost("router", self._switch_namespace, address, home)
            self._router.run(find_tool("ip"), "addr", "add", f"{address}/24", "dev", "switch")
            self._router.run(find_tool("ip"), "link", "set", "lo", "up")
        return self._router

    def reset(self, host: NetworkHost) -> None:
        """Give a host without processes a new network, as a reboot does: its links, routes and rules are lost."""
        run_tool(find_tool("ip"), "-n", self._switch_namespace, "link", "del", f"port{self._number(host)}")
        run_tool(find_tool("ip"), "netns", "del", host.namespace)
        self._connect(host)

    def cut(self, host: NetworkHost, cut: bool = True) -> None:
        """Disconnect a host, or connect it again."""
        number = host.address.rpartition(".")[2]
        state = "down" if cut else "up"
        run_tool(find_tool("ip"), "-n", self._switch_namespace, "link", "set", f"port{number}", state)

    def close(self) -> None:
        """End all processes, and delete everything."""
        for host in self.hosts.values():
            host.terminate()
        for host in self.hosts.values():
            host.close()
        if self._router is not None:
            self._router.close()
        for namespace in (*(host.namespace for host in self.hosts.values()), self._switch_namespace):
            run_tool(find_tool("ip"), "netns", "del", namespace, check=False)
        shutil.rmtree(self._home, ignore_errors=True)


def read_text(path: Path) -> str:
    """Return the file's text; empty if it does not exist."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def kill_all(processes: Callable[[], list[int]]) -> None:
    """Kill them until none is left, or until the timeout."""
    deadline = time.monotonic() + STOP_SECONDS
    while (left := processes()) and time.monotonic() < deadline:
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)


def end_process(process: subprocess.Popen[bytes], number: int = signal.SIGTERM) -> None:
    """End a process and its children: with that signal, then with SIGKILL."""
    if process.returncode is not None:
        return  # Another process may have its number by now. Its children end with their host.
    for each in (number, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            process.send_signal(each)
        try:
            process.wait(STOP_SECONDS)
            break
        except subprocess.TimeoutExpired:
            continue
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)


def unmount_below(folder: Path) -> None:
    """Unmount all file systems below a folder."""
    mounts = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    for point in sorted((point for point in mounts if point.startswith(f"{folder}/")), reverse=True):
        run_tool("umount", "-l", point, check=False)


def find_dead() -> list[str]:
    """Return the namespaces of killed runs."""
    return sorted(path.name for path in Path("/run/netns").glob("swl*") if _is_dead(path.name))


def clear_dead() -> None:
    """Delete the hosts of killed runs."""
    for name in find_dead():
        NetworkHost(name, name, "", Path()).kill_all()
        run_tool(find_tool("ip"), "netns", "del", name, check=False)
    for home in Path(tempfile.gettempdir()).glob("swl*"):
        if _is_dead(home.name):
            unmount_below(home)
            shutil.rmtree(home, ignore_errors=True)


def _is_dead(name: str) -> bool:
    """Return whether the process that made a namespace or a directory has ended."""
    match = re.match(r"swl(\d+)x\d+(sw$|h\d+$|-)", name)
    state = read_text(Path(f"/proc/{match[1]}/stat")).rpartition(")")[2].split() if match else ["R"]
    return not state or state[0] in "ZX"
