"""Hosts on one machine, some with a Docker Engine. Needs root, iproute2 and docker.io."""

import atexit
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from pathlib import Path

from swarmlab.studies.bench.engine_hosts import EngineHost, EngineHosts, missing_for_engines
from swarmlab.studies.bench.polling import wait_until
from swarmlab.studies.bench.ports import hosts

Host, Hosts, missing = EngineHost, EngineHosts, missing_for_engines
end, tool, run, missing_tools = hosts.end_process, hosts.find_tool, hosts.run_tool, hosts.missing_tools
SWARMLAB = str(Path(sys.executable).with_name("swarmlab"))
REGISTRY = "127.0.0.1:5000"
#: Timeout for steps that take up to ten seconds, on a busy machine.
PATIENCE_SECONDS = 100.0


def until(holds: Callable[[], object], seconds: float = PATIENCE_SECONDS, what: str = "") -> None:
    """Wait until `holds()` is true. If it never is, the message has its last error."""
    ignored = (RuntimeError, ValueError, KeyError, IndexError)
    wait_until(holds, what or str(holds), seconds, pause=0.25, ignored=ignored, raises=TimeoutError)


@cache
def engine_programs() -> Sequence[Path]:
    """Return the directories with the Engine of the Debian suite $DOCKER_SUITE. Without it: none, so $PATH decides."""
    if not (suite := os.environ.get("DOCKER_SUITE")):
        return ()
    folder = Path(tempfile.mkdtemp(prefix="swarmlab-suite-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return unpack_engine(suite, folder / "engine")


def unpack_package(name: str, folder: Path) -> Path:
    """Download a package of this machine's Debian into the folder, and return that. No service is installed."""
    folder.mkdir()
    subprocess.run([tool("apt-get"), "-qq", "-o", "APT::Sandbox::User=root", "download", name], cwd=folder, check=True)
    subprocess.run([tool("dpkg"), "-x", *folder.glob("*.deb"), folder], check=True)
    return folder


@contextmanager
def loopback_registry(*machines: Host) -> Iterator[None]:
    """Serve the same images at `REGISTRY` on each of these hosts. They are kept for the next call."""
    folder = machines[0].home / "registry"
    if not folder.exists():
        unpack_package("docker-registry", folder)
    storage, config = {"filesystem": {"rootdirectory": str(folder / "images")}}, folder / "config.yml"
    config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}))
    with ExitStack() as stack:
        for host in machines:
            process = host.start(str(folder / "usr/bin/docker-registry"), "serve", str(config), log="registry.log")
            stack.callback(host.processes.remove, process)
            stack.callback(end, process)
            until(partial(host.run, tool("busybox"), "wget", "-Y", "off", "-qO-", f"http://{REGISTRY}/v2/"))
        yield


def unpack_engine(suite: str, folder: Path) -> Sequence[Path]:
    """Download the Docker Engine of a Debian suite into the folder, and return the directories of its programs.

    Nothing is installed. The machine's package mirror must have the suite.
    """
    with tempfile.TemporaryDirectory(prefix="swarmlab-apt-") as name:
        work = Path(name)
        (work / "lists" / "partial").mkdir(parents=True)
        keys = "/usr/share/keyrings/debian-archive-keyring.gpg"
        (work / "sources.list").write_text(f"deb [signed-by={keys}] http://deb.debian.org/debian {suite} main\n")
        paths = {
            "Dir::Etc::sourcelist": work / "sources.list",
            "Dir::Etc::sourceparts": "-",
            "Dir::State::lists": work / "lists",
            "Dir::Cache": work,
            "APT::Sandbox::User": "root",
        }
        apt = [tool("apt-get"), "-qq", *(word for key, value in paths.items() for word in ("-o", f"{key}={value}"))]
        folder.mkdir()
        for command in ([*apt, "update"], [*apt, "download", "docker.io", "docker-cli"]):
            done = subprocess.run(command, cwd=work, capture_output=True, text=True, check=False)
            if done.returncode != 0:
                raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}: {done.stderr.strip()}")
        for package in work.glob("*.deb"):
            subprocess.run([tool("dpkg"), "-x", package, folder], check=True)
    return (folder / "usr" / "sbin", folder / "usr" / "bin")
