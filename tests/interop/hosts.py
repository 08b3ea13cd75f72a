"""Hosts on one machine, some with a Docker Engine. Needs root, iproute2 and docker.io."""

import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from swarmlab.bench.ports import hosts
from swarmlab.bench.ports.hosts import end_process, find_tool, kill_all, missing_tools, read_text, run_tool

end, tool, run = end_process, find_tool, run_tool
#: Timeout for the start of an Engine, on a busy machine.
START_SECONDS = 120.0
#: Timeout for steps that take up to ten seconds, on a busy machine.
PATIENCE_SECONDS = 100.0


def missing() -> str:
    """Return what this machine lacks for separate hosts; empty if nothing."""
    return missing_tools("unshare", "dockerd", "docker", "busybox")


class Host(hosts.NetworkHost):
    """A host that may have a Docker Engine."""

    _engine: subprocess.Popen[bytes] | None = None
    #: Directories with the programs of another Docker Engine than the machine's.
    programs: Sequence[Path] = ()
    #: The memory that its Engine reports, in GiB; 0: that of the machine.
    memory = 0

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

    def start_engine(self) -> None:
        """Start a Docker Engine, and wait until it answers."""
        for left in self.home.rglob("*.pid"):
            # A killed Engine leaves its pid files, and the next start would wait for a process with that pid.
            left.unlink()
        size = self.home / "meminfo"
        size.write_text(f"MemTotal: {self.memory << 20} kB\nMemFree: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\n")
        resize = f"mount --bind {shlex.quote(str(size))} /proc/meminfo && " if self.memory else ""
        self._engine = self.start(
            # A separate host name, which identifies the Engine in the swarm.
            tool("unshare"), "--mount", "--uts", "--propagation", "slave",
            "sh", "-c", f'{resize}busybox hostname "$0" && exec "$@"', self.name,
            self.tool("dockerd"),
            "--data-root", f"{self.home}/data",
            "--exec-root", f"{self.home}/exec",
            "--pidfile", f"{self.home}/dockerd.pid",
            "--host", self.docker_host,
            "--cgroup-parent", f"/{self.namespace}",
            "--shutdown-timeout", "2",
            log="dockerd.log",
            # There is no registry, and name resolution takes 20 s to fail.
            env={"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1"},
        )  # fmt: skip
        end = time.monotonic() + START_SECONDS
        while "Server Version" not in self.run(self.tool("docker"), "info", check=False):
            if self._engine.poll() is not None or time.monotonic() > end:
                raise RuntimeError(f"{self.name}: dockerd does not come up: {self.tail('dockerd.log')}")
            time.sleep(0.1)

    def stop_engine(self, number: int = signal.SIGTERM) -> None:
        """Stop the Engine with that signal. After a SIGKILL its containers are killed too, like a power loss."""
        if self._engine is not None:
            end(self._engine, number)
            self._engine = None
            self._sweep()

    def docker(self, *words: str, check: bool = True, seconds: float = 60) -> str:
        """Return the output of the `docker` command."""
        return self.run(self.tool("docker"), *words, check=check, seconds=seconds).strip()

    def import_busybox(self, image: str = "busybox:latest", *changes: str) -> None:
        """Import an image without a registry: the static busybox and its commands, with lines of a Dockerfile."""
        with tempfile.TemporaryDirectory() as folder:
            root = Path(folder)
            for directory in ("bin", "etc", "tmp"):
                (root / directory).mkdir()
            shutil.copy(tool("busybox"), root / "bin" / "busybox")
            for applet in set(run(tool("busybox"), "--list").split()) - {"busybox"}:
                (root / "bin" / applet).symlink_to("busybox")
            archive = root.parent / f"{root.name}.tar"
            try:
                run("tar", "-C", str(root), "-cf", str(archive), ".")
                self.docker("import", *(f"--change={line}" for line in changes), str(archive), image)
            finally:
                archive.unlink(missing_ok=True)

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


class Hosts(hosts.NetworkHosts[Host]):
    """Hosts on one switch. A context: all of them are deleted on exit."""

    def __init__(self, *names: str) -> None:
        super().__init__(Host, *names)

    def __enter__(self) -> Self:
        for name in hosts.find_dead():
            _remove_groups(name)
        return super().__enter__()

    def start_engines(self, *names: str) -> None:
        """Start Engines on those hosts at the same time, and import the image."""

        def start(host: Host) -> None:
            host.start_engine()
            host.import_busybox()

        with ThreadPoolExecutor(len(names)) as pool:
            for started in [pool.submit(start, self.hosts[name]) for name in names]:
                started.result()


def until(holds: Callable[[], object], seconds: float = PATIENCE_SECONDS, what: str = "") -> None:
    """Wait until `holds()` is true. If it never is, the message has its last error."""
    end_of_patience = time.monotonic() + seconds
    trouble: Exception | None = None
    while time.monotonic() < end_of_patience:
        try:
            if holds():
                return
            trouble = None
        except (RuntimeError, ValueError, KeyError, IndexError) as error:
            trouble = error
        # `holds` often runs a command, which takes longer than this pause.
        time.sleep(0.25)
    raise TimeoutError(f"{what or holds} did not come true within {seconds:g} s{f': {trouble}' if trouble else ''}")
