"""Harness of a fleet: real daemons, each on its own host if the machine supports that, else on the loopback."""

import asyncio
import contextlib
import os
import shutil
import signal
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from itertools import zip_longest
from pathlib import Path
from typing import Any, Self, cast

from interop.hosts import missing_tools, run, tool
from support.waiting import PATIENCE_SECONDS, until

from fleet.inspected_node import LOOPBACK, InspectedNode
from swarmlab.api import (
    KINDS,
    Annotations,
    ContainerSpec,
    DaemonState,
    Node,
    NodeRole,
    NodeState,
    Reachability,
    ReplicatedService,
    RestartCondition,
    RestartPolicy,
    ServiceSpec,
    StateError,
    StoreObject,
    SwarmlabError,
    Task,
    TaskSpec,
    TaskState,
    UpdateConfig,
    seconds,
)
from swarmlab.control_plane.node import RecoveredState
from swarmlab.edges.grpc.client import Client
from swarmlab.framework.store import Snapshot
from swarmlab.own_cluster.daemon.recovery import view_with_log
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.ports.hosts import NetworkHost, NetworkHosts, unmount_below

LOOK_SECONDS = 0.15
#: An election takes one to two seconds. Heartbeats are rare, since several idle fleets run during a test.
TICKS = ("--tick", "100", "--election-tick", "10", "--heartbeat-tick", "4")
MANAGERS, WORKERS = ("m1", "m2", "m3"), ("w1", "w2", "w3")


def lacks_hosts() -> str:
    """Return what this machine lacks for separate hosts; empty if nothing."""
    return missing_tools("iptables", "mount")


def a_service(name: str, marker: str, replicas: int) -> ServiceSpec:
    """Return a service of plain processes `sleep MARKER`, whose pids can be found; stop-first, without a delay."""
    return ServiceSpec(
        annotations=Annotations(name=name),
        task=TaskSpec(
            container=ContainerSpec(image="any", command=("sleep", marker), stop_grace_period=seconds(1)),
            restart=RestartPolicy(condition=RestartCondition.ANY, delay=seconds(0.1)),
        ),
        update=UpdateConfig(parallelism=1),
        replicated=ReplicatedService(replicas=replicas),
    )


def programs(marker: str) -> frozenset[int]:
    """Return the pids of the processes `sleep MARKER` on this machine, on all hosts."""
    found = set()
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):  # it ended meanwhile
                if (entry / "cmdline").read_bytes() == b"sleep\0" + marker.encode() + b"\0":
                    found.add(int(entry.name))
    return frozenset(found)


@contextlib.contextmanager
def full(member: InspectedNode) -> Iterator[None]:
    """Fill the disk of the node's state directory completely."""
    filler = member.state_dir / "filler"
    opened = os.open(filler, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    try:
        for size in (1 << 20, 1 << 12, 1):
            with contextlib.suppress(OSError):
                while True:
                    os.write(opened, bytes(size))
        yield
    finally:
        os.close(opened)
        filler.unlink()


class LoopbackHost(NetworkHost):
    """A directory in place of a host: its processes have the network of this machine."""

    def words(self, *command: str) -> list[str]:
        return list(command)


class LoopbackHosts(NetworkHosts[LoopbackHost]):
    def __enter__(self) -> Self:
        for name in self._names:
            self.hosts[name] = self._kind(name, "", LOOPBACK, self._home / name)
            self.hosts[name].home.mkdir(mode=0o700)
        return self

    def close(self) -> None:
        unmount_below(self._home)
        shutil.rmtree(self._home)


class FleetHarness:
    """Managers that take no tasks, and workers with the process executor.

    A context. On exit, all its processes, hosts, mounts and files are deleted.

    Args:
        managers, workers: Their names. The first manager creates the swarm.
        init: Further flags of `swarm init`.
        ticks: Flags of each daemon for the timing of Raft.
        apart: Separate hosts, which can be partitioned; else all run on the loopback.
        logs: A directory that receives the logs at the end.
    """

    def __init__(
        self,
        managers: Iterable[str] = MANAGERS,
        workers: Iterable[str] = WORKERS,
        *,
        init: Iterable[str] = (),
        ticks: Iterable[str] = TICKS,
        apart: bool | None = None,
        logs: Path | None = None,
    ) -> None:
        self._managers, self._workers = tuple(managers), tuple(workers)
        self._init, self._ticks = tuple(init), tuple(ticks)
        self.apart = not lacks_hosts() if apart is None else apart
        self._logs = logs

    def __enter__(self) -> Self:
        names = (*self._managers, *self._workers)
        with contextlib.ExitStack() as stack:
            hosts = NetworkHosts(NetworkHost, *names) if self.apart else LoopbackHosts(LoopbackHost, *names)
            self.hosts: NetworkHosts[Any] = stack.enter_context(hosts)
            self.cluster = NodeCluster(self.hosts, len(self._managers), self._ticks, kind=InspectedNode)
            self.members = cast("dict[str, InspectedNode]", self.cluster.members)
            self.managers = [self[name] for name in self._managers]
            self.workers = [self[name] for name in self._workers]
            self.sockets = [manager.socket for manager in self.managers]
            for member in self.members.values():
                member.executor = "sim" if member in self.managers else "process"
                member.env = {"SWARMLAB_OVERLAY": "off"}  # On the loopback it would change this machine's network.
            stack.callback(self._end)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *failure: object) -> None:
        self._stack.close()

    def _end(self) -> None:
        """Stop workers first: otherwise they would search for other managers."""
        for member in reversed(self.members.values()):
            with contextlib.suppress(StateError):
                member.stop()
            if self._logs is not None and member.log.exists():
                shutil.copy(member.log, self._logs / f"{member.name}.log")

    def __getitem__(self, name: str) -> InspectedNode:
        return self.members[name]

    def small_disk(self, name: str, megabytes: int) -> None:
        """Give a node a state directory of that size. Call it before the start."""
        point = self.members[name].state_dir
        point.mkdir(mode=0o700)
        run("mount", "-t", "tmpfs", "-o", f"size={megabytes}m,mode=700", "tmpfs", str(point))

    async def found(self) -> None:
        """Start all nodes, create the swarm, join it, and wait until it is complete."""
        self.cluster.create(*self._init, drain=True)
        await self.until(self.is_whole, "the fleet is whole")

    async def replace_program(self, member: InspectedNode, version: Path | None = None) -> None:
        """Restart a node with another version, by default this one, and wait until it is back."""
        member.stop()
        member.version = version
        member.start()
        await self.until(member.has_session, f"{member.name} has a session")
        await self.until(self.is_whole, f"{member.name} is back")

    async def repair(self) -> None:
        """Repair what an earlier test broke, and remove its services and configs."""
        self.heal()
        for member in self.members.values():
            status = await member.status() if member.runs else None
            # A node that only lacks a session opens one by itself.
            if status is None or (status.error and not status.error.startswith("no manager answers")):
                member.stop()
                member.start()
        for name, node in (await self.nodes()).items():
            if name in self._managers and node.spec.desired_role is NodeRole.WORKER:
                (await self.manager_with_leader()).cli("node", "promote", name)
        await self.until(self.is_whole, "the fleet is whole again")
        await self._clear()

    # State

    @contextlib.asynccontextmanager
    async def client(self, *names: str) -> AsyncIterator[Client]:
        """Return a client for the first of these managers that knows a leader. Default: all managers."""
        member = await self.manager_with_leader(*names)
        async with Client(member.socket, timeout=10) as client:
            yield client

    async def manager_with_leader(self, *names: str) -> InspectedNode:
        """Return the first of these managers that answers and knows a leader."""

        async def find() -> InspectedNode | None:
            for name in names or self._managers:
                if (status := await self[name].status()) and status.leader_addr:
                    return self[name]
            return None

        return await self.until(find, f"a manager of {names or self._managers} knows a leader")

    async def leader(self, *names: str) -> InspectedNode:
        """Wait until these managers agree that one of them leads, and return it."""
        return await self.until(lambda: self.cluster.find_leader(*names), "a leader")

    async def nodes(self, *names: str) -> dict[str, Node]:
        """Return {hostname: its node}."""
        async with self.client(*names) as client:
            return {node.description.hostname: node for node in await client.list_nodes() if node.description}

    async def tasks(self, *names: str) -> tuple[Task, ...]:
        """Return all tasks."""
        async with self.client(*names) as client:
            return await client.list_tasks()

    async def is_whole(self) -> bool:
        """Return whether every node is ready, and every manager answers and knows the leader."""
        for member in self.managers:
            status = await member.status()
            if status is None or status.state is not DaemonState.ACTIVE or not status.leader_addr:
                return False
        nodes = await self.nodes()
        return all(
            node.status.state is NodeState.READY
            and (node.manager_status is None or node.manager_status.reachability is Reachability.REACHABLE)
            for node in nodes.values()
        ) and {name for name, node in nodes.items() if node.manager_status is not None} == set(self._managers)

    async def until(self, find: Callable[[], object], what: str, patience: float = PATIENCE_SECONDS) -> Any:
        """Return the first true result of `find`. Errors of managers count as false."""
        try:
            return await until(find, what, patience, pause=LOOK_SECONDS, ignored=(SwarmlabError,))
        except AssertionError as error:
            for member in self.members.values():
                error.add_note(f"{member.name}: {await member.status()}\n{member.tail()}")
            raise

    async def is_down(self, name: str) -> bool:
        return (await self.nodes())[name].status.state is NodeState.DOWN

    async def has_no_tasks(self) -> bool:
        return not await self.tasks()

    # Services

    async def deploy(self, name: str, marker: str, replicas: int) -> dict[str, str]:
        """Create a service of plain processes. Return {task: its node} once all run."""
        async with self.client() as client:
            await client.create_service(a_service(name, marker, replicas))
        return await self.until_running(marker, replicas)

    async def until_running(self, marker: str, number: int, *names: str) -> dict[str, str]:
        """Wait until these managers list so many running tasks with that marker. Return {task: its node}."""

        async def find() -> dict[str, str]:
            return found if len(found := running(await self.tasks(*names), marker)) == number else {}

        return await self.until(find, f"{number} tasks run")

    async def _clear(self) -> None:
        """Remove all services and configs, and wait until no task is left."""
        async with self.client() as client:
            for service in await client.list_services():
                await client.remove_service(service.id)
            configs = [config.id for config in await client.list_configs()]
            for some in zip_longest(*[iter(configs)] * 32):
                await asyncio.gather(*(client.remove_config(each) for each in some if each is not None))
        await self.until(self.has_no_tasks, "no task is left")

    async def states_agree(self) -> None:
        """Wait until all managers have the same version, kill them, and compare their logs."""
        await self.logs_agree(await self.level_version())

    async def level_version(self) -> int:
        """Wait until all managers have applied the same version, and return it."""

        async def find() -> int:
            versions = {await member.applied_version() for member in self.managers}
            return versions.pop() if len(versions) == 1 else 0

        return await self.until(find, "all managers know the same version")

    async def logs_agree(self, version: int) -> None:
        """Kill all managers, and compare their logs up to the last common entry.

        A later entry was still being replicated. The common part has to include `version`.
        """
        # SIGSTOP first: otherwise the others would record the end of the first one in their logs.
        for sign in (signal.SIGSTOP, signal.SIGKILL):
            for member in self.managers:
                assert member.process is not None
                member.process.send_signal(sign)
        for member in self.managers:
            member.kill()
        logs = {member.name: member.read_log() for member in self.managers}
        end = last_common_index(logs.values())
        views = {name: view_with_log(until_index(log, end)) for name, log in logs.items()}
        assert min(view.version for view in views.values()) >= version, f"version {version} is not in all logs"
        states = {name: _contents(view) for name, view in views.items()}
        for member in self.managers:
            member.start()
        first, *others = states
        for other in others:
            odd = {each for each in states[first] | states[other] if states[first].get(each) != states[other].get(each)}
            differences = [f"{each}: {states[first].get(each)} and {states[other].get(each)}" for each in sorted(odd)]
            assert not differences, f"{first} and {other} hold different states: {differences}"
        await self.until(self.is_whole, "the fleet is whole after all managers were killed")

    # Faults

    def cut(self, name: str, *others: str) -> None:
        """Disconnect a host; with `others`, drop only the packets between it and them."""
        assert self.apart, "nodes on the loopback cannot be cut off"
        host = self.hosts[name]
        if not others:
            self.hosts.cut(host)
        for other in others:
            for one, two in ((host, self.hosts[other]), (self.hosts[other], host)):
                one.run(tool("iptables"), "-A", "INPUT", "-s", two.address, "-j", "DROP")

    def heal(self) -> None:
        """Connect all hosts again."""
        if not self.apart:
            return
        for host in self.hosts:
            self.hosts.cut(host, cut=False)
            host.run(tool("iptables"), "-F", "INPUT")


def last_common_index(logs: Iterable[RecoveredState]) -> int:
    """Return the index of the last entry that is in all logs, with the same term."""
    places = [
        {(log.image.meta.index, log.image.meta.term), *((entry.index, entry.term) for entry in log.entries)}
        for log in logs
    ]
    return max(index for index, _ in set.intersection(*places))


def until_index(log: RecoveredState, end: int) -> RecoveredState:
    """Return the log without the entries after `end`."""
    return log._replace(entries=tuple(entry for entry in log.entries if entry.index <= end))


def _contents(view: Snapshot) -> dict[str, StoreObject]:
    """Return {id: object} of all kinds."""
    return {each.id: each for kind in KINDS for each in view.all(kind)}


async def untouched(fleet: FleetHarness, marker: str, tasks: Mapping[str, str], pids: frozenset[int]) -> None:
    """Return whether the same tasks run on the same nodes as the same processes, and no others."""
    everything = await fleet.tasks()
    assert {task.id: task.node_id for task in everything} == tasks == running(everything, marker)
    assert programs(marker) == pids


def running(tasks: Iterable[Task], marker: str) -> dict[str, str]:
    """Return {running task with that marker: its node}, without tasks that should stop."""
    return {
        task.id: task.node_id
        for task in tasks
        if task.status.state is TaskState.RUNNING
        and task.desired_state is TaskState.RUNNING
        and task.spec.container is not None
        and task.spec.container.command == ("sleep", marker)
    }


def doubled(tasks: Iterable[Task]) -> Mapping[tuple[str, int], int]:
    """Return {(service, slot): tasks} of slots with more than one task that should run."""
    wanted = Counter((task.service_id, task.slot) for task in tasks if task.desired_state is TaskState.RUNNING)
    return {place: number for place, number in wanted.items() if number > 1}
