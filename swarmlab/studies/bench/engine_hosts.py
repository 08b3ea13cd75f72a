"""Hosts on one machine that have a Docker Engine each. Needs root, iproute2, docker.io and a static busybox."""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from swarmlab.studies.bench.ports.hosts import (
    NETWORK,
    ROUTER,
    NetworkHost,
    NetworkHosts,
    end_process,
    find_dead,
    find_tool,
    kill_all,
    missing_tools,
    read_text,
    run_tool,
)

#: Timeout for the start of an Engine, on a busy machine.
START_SECONDS = 120.0
#: The image that `start_engines` imports.
IMAGE = "busybox:latest"


def missing_for_engines(*programs: str) -> str:
    """Return what this machine lacks for hosts with Engines and these programs; empty if nothing."""
    return missing_tools("unshare", "dockerd", "docker", "busybox", *programs)


class EngineHost(NetworkHost):
    """A host that may have a Docker Engine."""

    _engine: subprocess.Popen[bytes] | None = None
    #: Directories with the programs of another Docker Engine than the machine's.
    programs: Sequence[Path] = ()
    #: The memory that its Engine reports, in GiB; 0: that of the machine.
    memory = 0
    #: Its Engine pulls the images of tasks. Without a registry, name resolution takes 20 s to fail.
    pulls_images = False

    @property
    def docker_host(self) -> str:
        """Address of its Engine."""
        return f"unix://{self.home}/docker.sock"

    def environment(self, more: Mapping[str, str] | None = None) -> dict[str, str]:
        inherited = super().environment({"DOCKER_HOST": self.docker_host, **(more or {})})
        return {**inherited, "PATH": ":".join((*map(str, self.programs), inherited["PATH"]))}

    def tool(self, name: str) -> str:
        """Return the path of a program on this host; empty if it does not exist."""
        return shutil.which(name, path=self.environment()["PATH"]) or ""

    def with_own_files(self, *command: str) -> list[str]:
        """Return the command, with the name of this host, its memory, and its router as the name server."""
        files = {"/etc/resolv.conf": f"nameserver {self.address.rpartition('.')[0]}.{ROUTER}\n"}
        if self.memory:
            files["/proc/meminfo"] = (
                f"MemTotal: {self.memory << 20} kB\nMemFree: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\n"
            )
        mounts = ""
        for target, text in files.items():
            source = self.home / Path(target).name
            if read_text(source) != text:  # Running processes read it.
                source.write_text(text)
            mounts += f"mount --bind {shlex.quote(str(source))} {target} && "
        unshare = (find_tool("unshare"), "--mount", "--uts", "--propagation", "slave")
        return [*unshare, "sh", "-c", f'{mounts}busybox hostname "$0" && exec "$@"', self.name, *command]

    def start_engine(self) -> None:
        """Start a Docker Engine, and wait until it answers."""
        for left in self.home.rglob("*.pid"):
            # A killed Engine leaves its pid files, and the next start would wait for a process with that pid.
            left.unlink()
        self._engine = self.start(
            *self.with_own_files(),
            self.tool("dockerd"),
            "--data-root", f"{self.home}/data",
            "--exec-root", f"{self.home}/exec",
            "--pidfile", f"{self.home}/dockerd.pid",
            "--host", self.docker_host,
            "--cgroup-parent", f"/{self.namespace}",
            "--shutdown-timeout", "2",
            log="dockerd.log",
            env={"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "0" if self.pulls_images else "1"},
        )  # fmt: skip
        end = time.monotonic() + START_SECONDS
        while "Server Version" not in self.run(self.tool("docker"), "info", check=False):
            if self._engine.poll() is not None or time.monotonic() > end:
                raise RuntimeError(f"{self.name}: dockerd does not come up: {self.tail('dockerd.log')}")
            time.sleep(0.1)

    def stop_engine(self, number: int = signal.SIGTERM) -> None:
        """Stop the Engine with that signal. After a SIGKILL its containers are killed too, like a power loss."""
        if self._engine is not None:
            end_process(self._engine, number)
            self._engine = None
            self._sweep()

    def docker(self, *words: str, check: bool = True, seconds: float = 60) -> str:
        """Return the output of the `docker` command."""
        return self.run(self.tool("docker"), *words, check=check, seconds=seconds).strip()

    def import_busybox(self, image: str = IMAGE, *changes: str, programs: Sequence[str] = ()) -> None:
        """Import an image without a registry: the static busybox and its commands.

        Args:
            image: Its name.
            changes: Lines of a Dockerfile.
            programs: Further programs of this machine, such as "iperf3", for its /bin.
        """
        with tempfile.TemporaryDirectory() as folder:
            root, archive = Path(folder, "root"), f"{folder}/image.tar"
            _copy_programs(root, programs)
            run_tool("tar", "-C", str(root), "-cf", archive, ".")
            self.docker("import", *(f"--change={line}" for line in changes), archive, image)

    def close(self) -> None:
        # An Engine would wait for ten seconds for containers that ignore SIGTERM.
        _remove_groups(self.namespace)
        super().close()
        _remove_groups(self.namespace)

    def _sweep(self) -> None:
        """Kill what a killed Engine leaves: containers, containerd, shims and proxies."""
        _remove_groups(self.namespace)
        running = {process.pid for process in self.processes if process.poll() is None}
        kill_all(lambda: [pid for pid in self.pids() if pid not in running and _is_of_engine(pid)])


def _copy_programs(root: Path, programs: Sequence[str]) -> None:
    """Fill the root directory of an image: busybox, these programs, and their libraries."""
    for directory in ("bin", "etc", "tmp"):
        (root / directory).mkdir(parents=True)
    for name in ("busybox", *programs):
        shutil.copy(find_tool(name), root / "bin" / name)
    for applet in set(run_tool(find_tool("busybox"), "--list").split()) - {"busybox", *programs}:
        (root / "bin" / applet).symlink_to("busybox")
    # Even a static busybox loads the first three to resolve names, and threads load the last one when they end.
    installed = run_tool(find_tool("ldconfig"), "-p")
    loaded = re.findall(r"=> (/\S*/lib(?:nss_dns|nss_files|resolv|gcc_s)\.so\.\d+)$", installed, re.MULTILINE)
    linked = run_tool("ldd", *loaded, *map(find_tool, programs), check=False)
    for library in {*loaded, *re.findall(r"(/\S+) \(0x", linked)}:
        copy = root / library.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, copy)


def _is_of_engine(pid: int) -> bool:
    name = Path(read_text(Path(f"/proc/{pid}/cmdline")).split("\0")[0]).name
    return name.startswith(("containerd", "docker-proxy", "dockerd"))


def _remove_groups(namespace: str) -> None:
    """Kill the containers in a host's control groups, and delete the groups."""
    tops = [top for top in Path("/sys/fs/cgroup").glob(f"*/{namespace}") if top.is_dir()]
    # Unlike `rglob`, this leaves out directories that vanish meanwhile.
    groups = [Path(folder) for top in tops for folder, _, _ in os.walk(top)]
    kill_all(lambda: [int(word) for group in groups for word in read_text(group / "cgroup.procs").split()])
    for group in sorted(groups, key=lambda path: len(path.parts), reverse=True):
        with contextlib.suppress(OSError):
            group.rmdir()


class EngineHosts(NetworkHosts[EngineHost]):
    """Hosts on one switch. A context: all of them are deleted on exit.

    Args:
        names: Their names. The Nth has the address `NETWORK.N`.
        network: The first three bytes of their addresses, such as "10.0.0".
        mtu: That of their interfaces.
        programs: Directories with the programs of another Docker Engine than the machine's.
    """

    def __init__(self, *names: str, network: str = NETWORK, mtu: int = 1500, programs: Sequence[Path] = ()) -> None:
        super().__init__(EngineHost, *names, network=network, mtu=mtu)
        self._programs = programs

    def __enter__(self) -> Self:
        for name in find_dead():
            _remove_groups(name)
        super().__enter__()
        for host in self:
            host.programs = self._programs
        return self

    def power_off(self, host: EngineHost) -> None:
        """Disconnect a host, and kill its processes and containers. No peer gets a reset."""
        self.cut(host)
        _remove_groups(host.namespace)
        host.kill_all()
        host.stop_engine(signal.SIGKILL)

    def power_on(self, host: EngineHost) -> None:
        """Boot a host after `power_off`, and start its Engine. It has its files, but no links or rules of before."""
        self.reset(host)
        # On a machine it is below /run.
        shutil.rmtree(host.home / "exec", ignore_errors=True)
        host.start_engine()

    def start_engines(self, *names: str) -> None:
        """Start Engines on those hosts at the same time, and import the image."""

        def start(host: EngineHost) -> None:
            host.start_engine()
            host.import_busybox()

        with ThreadPoolExecutor(len(names)) as pool:
            for started in [pool.submit(start, self.hosts[name]) for name in names]:
                started.result()
