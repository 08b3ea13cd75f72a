"""A cluster of swarmlab on hosts with Docker Engines, set up as docs/own-cluster/several-machines.md says.

```python
with EngineHosts("n1", "n2", "n3") as hosts:
    hosts.start_engines("n1", "n2", "n3")
    cluster = EngineCluster(hosts, managers=3)
    cluster.create()
    cluster.cli("service", "create", "--name", "web", IMAGE, "sleep", "1000")
    [task] = cluster.wait_tasks("web", 1)
    cluster.exec(task, "hostname")
```
"""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from swarmlab import api
from swarmlab.bench.engine_hosts import EngineHost, EngineHosts
from swarmlab.bench.ports.hosts import STOP_SECONDS

#: Time limit of a step of the cluster, on a busy machine.
STEP_SECONDS = 120.0
_SWARMLAB = (sys.executable, "-P", "-m", "swarmlab")
_LOG = "swarmlab.log"

T = TypeVar("T")


class TaskContainer(NamedTuple):
    """A running task."""

    id: str
    #: The name of its host.
    host: str
    #: The id of its container.
    container: str


class EngineCluster:
    """A node on each host. The processes end with the hosts.

    Args:
        hosts: Hosts whose Engines run.
        managers: So many of the first nodes are managers.
        flags: Further flags of `swarmlab daemon`, such as `--strategy`.
        nodes: The hosts that become nodes. Default: all.
        env: Further environment variables of the node processes.
    """

    def __init__(
        self,
        hosts: EngineHosts,
        managers: int = 1,
        flags: Sequence[str] = (),
        nodes: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
    ) -> None:
        self.hosts = hosts
        self.nodes = tuple(nodes or hosts.hosts)
        self.managers = self.nodes[:managers]
        #: A change applies to the node processes that start afterwards.
        self.flags = flags
        # The hosts reach no registry.
        self._env = {"SWARMLAB_PULL": "never", **(env or {})}
        self._daemons: dict[str, subprocess.Popen[bytes]] = {}

    def create(self, *init_flags: str) -> None:
        """Start the node processes, run `swarm init` with these flags and `swarm join`, and wait for all nodes."""
        self.hosts.add_router()
        self.start(*self.nodes)
        first = self.hosts[self.nodes[0]]
        self.cli("swarm", "init", "--advertise-addr", first.address, *init_flags, on=first.name)
        for name in self.nodes[1:]:
            self.join(name, "manager" if name in self.managers else "worker")
        self.wait_nodes("Ready", *self.nodes)

    def join(self, name: str, role: str = "worker") -> None:
        """Let a host whose node process runs join at the first manager."""
        first = self.hosts[self.nodes[0]]
        token = self.cli("swarm", "join-token", role, "-q", on=first.name)
        self.cli("swarm", "join", "--token", token, f"{first.address}:2377", on=name)

    # Processes and power

    def start(self, *names: str) -> None:
        """Start node processes, and wait until they answer."""
        for host in (self.hosts[name] for name in names):
            command = (*_SWARMLAB, "daemon", "--state-dir", str(host.home / "state"), *self.flags)
            self._daemons[host.name] = host.start(*host.with_own_files(*command), log=_LOG, env=self._env)
        for name in names:
            self._wait_answer(name)

    def _wait_answer(self, name: str) -> None:
        daemon = self._daemons[name]
        wait_until(lambda: daemon.poll() is not None or self.cli("swarm", "status", on=name), f"{name} answers")
        if daemon.poll() is not None:
            raise api.StateError(f"the node process of {name} has ended: {self.hosts[name].tail(_LOG)}")

    def stop(self, name: str, number: int = signal.SIGTERM) -> None:
        """Send a signal to a node process, and to nothing else of its host. Wait for its end."""
        daemon = self._daemons.pop(name)
        daemon.send_signal(number)
        daemon.wait(STOP_SECONDS)

    def kill(self, name: str) -> None:
        """Kill a node process, as `kill -9` does."""
        self.stop(name, signal.SIGKILL)

    def power_off(self, name: str) -> None:
        """Cut the power of a host."""
        self.hosts.power_off(self.hosts[name])
        if daemon := self._daemons.pop(name, None):
            daemon.wait(STOP_SECONDS)

    def power_on(self, name: str) -> None:
        """Boot a host, and start its Engine and its node process."""
        self.hosts.power_on(self.hosts[name])
        self.start(name)

    def logs(self, lines: int = 30) -> str:
        """Return the end of the log of each node process."""
        return "\n".join(f"--- {name}\n{self.hosts[name].tail(_LOG, lines)}" for name in self.nodes)

    # Commands. They run on the host `on`, by default on the first manager whose node process runs.

    def _choose_host(self, on: str) -> EngineHost:
        return self.hosts[on or next((name for name in self.managers if name in self._daemons), self.nodes[0])]

    def run(self, *command: str, on: str = "", check: bool = True, env: Mapping[str, str] | None = None) -> str:
        """Return the output of a command. Without `check`, its errors follow.

        Raises:
            RuntimeError: It failed. The message has the output.
        """
        host = self._choose_host(on)
        variables = {"SWARMLAB_SOCKET": f"{host.home}/state/swarmlab.sock", **(env or {})}
        return host.run(*command, check=check, env=variables, seconds=STEP_SECONDS).strip()

    def cli(self, *words: str, on: str = "", check: bool = True) -> str:
        """Return the output of `swarmlab WORDS`."""
        return self.run(*_SWARMLAB, *words, on=on, check=check)

    def json(self, *words: str, on: str = "") -> Any:
        """Return the decoded output of `swarmlab WORDS -o json`."""
        return json.loads(self.cli(*words, "-o", "json", on=on))

    def docker(self, *words: str, on: str = "", check: bool = True) -> str:
        """Return the output of `docker WORDS` against swarmlab's Docker API, not against the Engine."""
        host = self._choose_host(on)
        address = {"DOCKER_HOST": f"unix://{host.home}/state/docker.sock"}
        return self.run(host.tool("docker"), *words, on=host.name, check=check, env=address)

    def exec(self, task: TaskContainer, *command: str, check: bool = True, seconds: float = 60) -> str:
        """Return the output of a command in the container of a task."""
        return self.hosts[task.host].docker("exec", task.container, *command, check=check, seconds=seconds)

    # State

    def node_states(self) -> dict[str, str]:
        """Return {host name: state}, such as "Ready" or "Down"."""
        rows = self.cli("node", "ls", "--format", "{{.Hostname}} {{.Status}}").splitlines()
        return dict(row.rpartition(" ")[::2] for row in rows)

    def wait_nodes(self, state: str, *names: str) -> None:
        """Wait until these nodes are in a state."""
        wanted = dict.fromkeys(names, state)
        wait_until(lambda: wanted.items() <= self.node_states().items(), f"{', '.join(names)}: {state}")

    def leader(self) -> str:
        """Return the name of the leader; empty if there is none."""
        rows = self.cli("node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}").splitlines()
        return next((row.split()[0] for row in rows if row.endswith(" Leader")), "")

    def tasks(self, service: str) -> list[TaskContainer]:
        """Return the tasks of a service that run and shall run, by the name of their host."""
        names = {node["id"]: node.get("description", {}).get("hostname", "") for node in self.json("node", "ls")}
        running = [
            TaskContainer(task["id"], names[task["node_id"]], task["status"]["container"]["container_id"])
            for task in self.json("service", "ps", service)
            if task["status"]["state"] == "running" == task["desired_state"]
        ]
        return sorted(running, key=lambda task: (task.host, task.id))

    def wait_tasks(self, service: str, number: int) -> list[TaskContainer]:
        """Wait until exactly so many tasks of a service run, at least one. Return them."""

        def find() -> list[TaskContainer]:
            tasks = self.tasks(service)
            return tasks if len(tasks) == number else []

        try:
            return wait_until(find, f"{number} tasks of {service} run")
        except api.StateError as error:
            raise api.StateError(f"{error}\n{self.cli('service', 'ps', service, check=False)}") from None


def wait_until(find: Callable[[], T], what: str, seconds: float = STEP_SECONDS) -> T:
    """Return the first true result of `find`, whose commands may fail. Raises `StateError` after the timeout."""
    deadline = time.monotonic() + seconds
    while True:
        failure = ""
        try:
            if result := find():
                return result
        except RuntimeError as error:
            failure = f": {error}"
        if time.monotonic() > deadline:
            raise api.StateError(f"not true after {seconds:g} s: {what}{failure}")
        time.sleep(0.2)
