"""A cluster of node processes on hosts, set up as docs/operations/multi-host.md says."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.studies.bench.engine_hosts import EngineHosts
from swarmlab.studies.bench.host_node import SWARMLAB, HostNode
from swarmlab.studies.bench.polling import STEP_SECONDS, wait_until
from swarmlab.studies.bench.ports.hosts import NetworkHost, NetworkHosts


class TaskContainer(NamedTuple):
    """A running task."""

    id: str
    #: The name of its host.
    host: str
    #: The id of its container.
    container: str


class NodeCluster[H: NetworkHosts[Any]]:
    """A node on each host. The processes end with the hosts. Further arguments set the attributes of each `HostNode`.

    Args:
        managers: So many of the first nodes are managers.
        nodes: The hosts that become nodes. Default: all.
        kind: Class of the nodes.
    """

    def __init__(
        self,
        hosts: H,
        managers: int = 1,
        flags: Sequence[str] = (),
        *,
        nodes: Sequence[str] = (),
        executor: str = "auto",
        program: str = "",
        version: Path | None = None,
        kind: Callable[[NetworkHost, str, Sequence[str]], HostNode] = HostNode,
    ) -> None:
        self.hosts = hosts
        self.members = {name: kind(hosts[name], executor, flags) for name in nodes or hosts.hosts}
        self.managers = tuple(self.members.values())[:managers]
        for name, node in self.members.items():
            node.program, node.version = (program,) if program else SWARMLAB, version
            node.wrapper = hosts[name].with_own_files() if isinstance(hosts, EngineHosts) else ()

    def __getitem__(self, name: str) -> HostNode:
        return self.members[name]

    def create(self, *init_flags: str, drain: bool = False) -> None:
        """Start all nodes, join them, and wait until they are ready. With `drain`, managers take no tasks."""
        if isinstance(self.hosts, EngineHosts):
            self.hosts.add_router()
        self.start(*self.members)
        first, *others = self.members.values()
        flags = ("--availability", "drain") if drain else ()
        first.enter_swarm("init", "--advertise-addr", first.host.address, *flags, *init_flags)
        for node in others:
            self.join(node.name, *(flags if node in self.managers else ()))
        self.wait_nodes("Ready", *self.members)

    def join(self, name: str, *flags: str) -> None:
        """Let a running node join at the first manager."""
        first, role = self.managers[0], "manager" if self[name] in self.managers else "worker"
        self[name].enter_swarm("join", *flags, "--token", first.cli("swarm", "join-token", "-q", role), first.addr)

    def start(self, *names: str) -> None:
        """Start node processes at the same time, and wait until they answer."""
        for name in names:
            self[name].start()
        for name in names:
            self[name].wait_answer()

    def logs(self, lines: int = 30) -> str:
        """Return the end of the log of each node process."""
        return "\n".join(f"--- {name}\n{node.tail(lines)}" for name, node in self.members.items())

    def _choose_node(self, on: str = "") -> HostNode:
        return self[on] if on else next((node for node in self.managers if node.process), self.managers[0])

    def cli(self, *words: str, on: str = "", check: bool = True) -> str:
        """Return the output of `swarmlab WORDS` on a node, by default on the first manager that is started."""
        return self._choose_node(on).cli(*words, check=check)

    def json(self, *words: str) -> Any:
        return self._choose_node().json(*words)

    def node_states(self) -> dict[str, str]:
        """Return {host name: state}, such as "Ready" or "Down"."""
        rows = self.cli("node", "ls", "--format", "{{.Hostname}} {{.Status}}").splitlines()
        return dict(row.rpartition(" ")[::2] for row in rows)

    def wait_nodes(self, state: str, *names: str) -> None:
        """Wait until these nodes are in a state."""
        wanted = dict.fromkeys(names, state)
        wait_until(lambda: wanted.items() <= self.node_states().items(), f"{', '.join(names)}: {state}")

    async def find_leader(self, *names: str) -> HostNode | None:
        """Return that one of these managers which all of them call the leader. Default: all that are started."""
        asked = [self[name] for name in names] or [node for node in self.managers if node.process]
        said = {status.leader_addr if (status := await node.status()) else "" for node in asked}
        return next((node for node in asked if said == {node.addr}), None)

    def leader(self, *names: str) -> HostNode:
        """Wait for a result of `find_leader`."""
        return wait_until(lambda: asyncio.run(self.find_leader(*names)), "the managers agree on a leader")

    # On hosts with Engines

    def power_off(self: NodeCluster[EngineHosts], name: str) -> None:
        """Cut the power of a host."""
        self.hosts.power_off(self.hosts[name])
        self[name].kill()

    def power_on(self: NodeCluster[EngineHosts], name: str) -> None:
        """Boot a host, and start its Engine and its node process."""
        self.hosts.power_on(self.hosts[name])
        self.start(name)

    def docker(self: NodeCluster[EngineHosts], *words: str, on: str = "", check: bool = True) -> str:
        """Return the output of `docker WORDS` against swarmlab's Docker API, not against the Engine."""
        node = self._choose_node(on)
        host, env = self.hosts[node.name], {"DOCKER_HOST": f"unix://{node.state_dir}/docker.sock"}
        return host.run(host.tool("docker"), *words, check=check, env=env, seconds=STEP_SECONDS).strip()

    def exec(
        self: NodeCluster[EngineHosts], task: TaskContainer, *command: str, check: bool = True, seconds: float = 60
    ) -> str:
        """Return the output of a command in the container of a task."""
        return self.hosts[task.host].docker("exec", task.container, *command, check=check, seconds=seconds)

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
        return wait_until(
            lambda: tasks if len(tasks := self.tasks(service)) == number else None,
            lambda: f"{number} tasks of {service} run\n{self.cli('service', 'ps', service, check=False)}",
        )
