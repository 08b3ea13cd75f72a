"""Two hosts that answer Docker's API: stock Docker Engines, or swarmlab."""

import contextlib
import functools
import re
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

import docker
from fleet.inspected_node import InspectedNode
from interop.hosts import Host, Hosts, end
from support.waiting import wait_until

#: Image that all hosts have.
IMAGE = "busybox:latest"
#: {name: path} of the docker commands to test. Debian's docker.io installs the older one.
DOCKER_COMMANDS = {"docker-28": "/usr/local/bin/docker", "docker-20.10": "/usr/bin/docker"}

#: Timeout of a command, on a busy machine.
SECONDS = 60
#: Waits until a client shows a state. Without a pause, its requests would take the processor time of what it waits for.
wait_until_shown = functools.partial(wait_until, pause=0.25)
#: Shell function: `await TEXT COMMAND...` repeats the command until its output has the text.
_AWAIT = """await() {
    text=$1; shift
    for attempt in $(seq 150); do
        output=$("$@" 2>&1)
        case $output in *"$text"*) return 0 ;; esac
        sleep 0.2
    done
    echo "$output"; return 1
}"""


class DockerSite:
    """Two hosts, `one` and `two`, each with Docker's API.

    Args:
        name: What answers: `engine` or `swarmlab`.
        hosts: The hosts.
        sockets: {host name: DOCKER_HOST}.
    """

    def __init__(self, name: str, hosts: Hosts, sockets: Mapping[str, str]) -> None:
        self.name = name
        self.hosts = hosts
        self.sockets = sockets
        self._commands = Path(tempfile.mkdtemp(prefix="docker-commands-"))
        for command, path in DOCKER_COMMANDS.items():
            (self._commands / command).mkdir()
            (self._commands / command / "docker").symlink_to(path)

    @property
    def docker_host(self) -> str:
        """DOCKER_HOST of the first host."""
        return self.sockets["one"]

    def environment(self, host: Host, command: str = "docker-20.10") -> dict[str, str]:
        """Return the variables of a shell on that host, in which `docker` is that command."""
        return {
            "DOCKER_HOST": self.sockets[host.name],
            "DOCKER_CONFIG": str(self._commands),
            "PATH": f"{self._commands / command}:{host.environment()['PATH']}",
            "LOGS": str(host.home),
            "STACK": str(Path(__file__).with_name("stack.yml")),
            **{name.upper(): address for name, address in self.sockets.items()},
        }

    def shell(self, line: str, on: str = "one", command: str = "docker-20.10") -> str:
        """Run a shell command on a host. Return its output, and the exit code if it failed."""
        host = self.hosts[on]
        guarded = f'timeout {SECONDS} sh -c "$0" 2>&1 || echo "exit $?"'
        return host.run(
            "sh", "-c", guarded, f"{_AWAIT}\n{line}", env=self.environment(host, command), seconds=SECONDS + 10
        )

    @contextlib.contextmanager
    def following(self, line: str, log: str) -> Iterator[None]:
        """Run a shell command on the first host in the background. Its output goes to `$LOGS/log`."""
        host = self.hosts["one"]
        process = host.start("sh", "-c", f"exec {line}", log=log, env=self.environment(host))
        try:
            yield
        finally:
            end(process)

    def join(self, stock: bool = False) -> None:
        """Make the hosts manager and worker of a swarm, unless they are. `stock`: the worker is a Docker Engine."""
        state = "docker info --format '{{.Swarm.LocalNodeState}}'"
        if self.shell(state).strip() == "inactive":
            self.shell(f"docker swarm init --advertise-addr {self.hosts['one'].address}")
        worker = f"DOCKER_HOST={self.hosts['two'].docker_host if stock else self.sockets['two']} docker"
        if self.shell(state.replace("docker", worker, 1)).strip() == "inactive":
            token = self.shell("docker swarm join-token -q worker").strip()
            self.shell(f"{worker} swarm join --token {token} {self.hosts['one'].address}:2377", on="two")

    def leave(self) -> None:
        """Let both hosts leave their swarm, and the Engine of the second one. Remove their volumes."""
        self.hosts["two"].docker("swarm", "leave", "--force", check=False)
        for name in ("two", "one"):
            self.shell("docker swarm leave --force; docker volume prune --force", on=name)

    def clear(self) -> None:
        """Remove all services, secrets, configs and overlay networks, and reset the second node."""
        self.shell("docker node update --availability active --label-rm zone two")
        with contextlib.closing(docker.DockerClient(base_url=self.docker_host)) as client:
            for each in (*client.services.list(), *client.secrets.list(), *client.configs.list()):
                each.remove()
            for network in client.networks.list(filters={"driver": "overlay"}):
                if not network.attrs["Ingress"]:
                    # Tasks use it until their containers have ended, and a node lists its copy a little longer.
                    self.shell(f"await 'o such network' docker network rm {network.id}")

    def close(self) -> None:
        """Delete the files."""
        shutil.rmtree(self._commands)


@contextlib.contextmanager
def engine_site() -> Iterator[DockerSite]:
    """Start stock Docker Engines. They are in no swarm."""
    with Hosts("one", "two") as hosts:
        hosts.start_engines("one", "two")
        with contextlib.closing(DockerSite("engine", hosts, {host.name: host.docker_host for host in hosts})) as site:
            yield site


@contextlib.contextmanager
def swarmlab_site() -> Iterator[DockerSite]:
    """Start swarmlab's nodes, each with an Engine for its containers. They are in no swarm."""
    with Hosts("one", "two") as hosts:
        hosts.start_engines("one", "two")
        nodes = [InspectedNode(host, "docker") for host in hosts]
        for node in nodes:
            node.start(wait=True)
        sockets = {node.name: f"unix://{node.state_dir}/docker.sock" for node in nodes}
        with contextlib.closing(DockerSite("swarmlab", hosts, sockets)) as site:
            yield site


SITES = {"engine": engine_site, "swarmlab": swarmlab_site}

#: What differs between two runs, and its replacement. Tables are shorter then, so blanks are merged last.
_VARIABLE = (
    (r"SWMTKN-1-\w+-\w+", "TOKEN"),
    (r"\b[0-9a-z]{25}\b", "ID"),
    (r"(?m)^[0-9a-z]{12}(?= {2})", "ID"),
    (r"([Ll]ess than a second|About an? \w+|\d+ \w+) ago", "AGE"),
    (r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+ \+0000 utc", "TIME"),
    (r"(?m)(Ready.*?) {2,}\d+\.\d+\S*$", r"\1  VERSION"),
    (r"(?m)^(overall progress|verify: Waiting|\d+/\d+: |\w+: +\[).*\n", ""),
    # Engines begin with the code. swarmlab adds the place and the value.
    (
        r"(?m)^(Error response from daemon: )(?:rpc error: code = \w+ desc = )?(.*?)(?:, wanted: .*| \(.*\)|\. ?)?$",
        r"\1\2",
    ),
    # Engines list a port for each family of addresses.
    (r"(\*:\d+->\d+/\w+),\1", r"\1"),
    (r"(?m) +$", ""),
    (r"(?m)(?<=\S) {2,}", "  "),
)


def normalized(output: str) -> list[str]:
    """Return the lines of an output without ids, ages, versions and progress."""
    for pattern, replacement in _VARIABLE:
        output = re.sub(pattern, replacement, output)
    return [line for line in output.splitlines() if line]
