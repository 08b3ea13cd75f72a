"""A cluster on five machines, the procedures of docs/operations/multi-host.md, and the checks after each."""

import asyncio
import contextlib
import os
import re
import shutil
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

from support.waiting import PATIENCE_SECONDS

from fleet.fleet_harness import TICKS, programs, running
from fleet.manual_machine import OWN_ADDRESS, ManualHosts, ManualMachine, blocks, moved_exec_start
from fleet.write_workload import WriteWorkload
from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.tls.credentials import CertificateDirectory
from swarmlab.studies.bench.host_node import PORT

MARKER, REPLICAS = f"9041{os.getpid()}", 4
ARCHIVE = "swarmlab.tar.gz"
#: A command in a message that an operator follows. All machines run then, so any other message has to go away.
ADVICE = re.compile(r"'(swarmlab swarm (?:leave|join)[^']*)'")


class OperatedMachine(ManualMachine):
    """A machine with short elections and plain processes as tasks. It takes the place of 10.0.0.9 in any procedure."""

    def _exec_start(self) -> str:
        command = moved_exec_start().replace(OWN_ADDRESS, self.host.address)
        # A node finds its tasks in /proc by the path of its directory, and all hosts share /proc.
        return " ".join((command.replace("/var/lib/swarmlab", str(self.state_dir)), "--executor process", *TICKS))

    def task_pids(self, marker: str) -> frozenset[int]:
        """Return the processes `sleep MARKER` of this host."""
        return programs(marker) & frozenset(self.host.pids())

    async def type_example(self, line: str, names: Mapping[str, str] | None = None) -> str:
        """Type a line of the manual, with this machine's address and `names` in place of its examples."""
        for example, name in {OWN_ADDRESS: self.host.address, **(names or {})}.items():
            line = line.replace(example, name)
        return await self.type(line)


class OperatedCluster:
    """Three managers and two workers, which all run tasks, and clients that write through any of them.

    An operation changes the cluster and `managers`. Then `settle` does what the nodes advise, and checks the result.
    """

    def __init__(self, hosts: ManualHosts) -> None:
        self.machines = [OperatedMachine(host) for host in hosts]
        #: The machines that should be managers.
        self.managers = self.machines[:3]
        #: Those of them that a recovery has shut out, until they join again.
        self._former: list[OperatedMachine] = []
        #: All unlock keys so far, and whether the last one is in use.
        self.keys: list[str] = []
        self.autolock = False
        self.writes = WriteWorkload([machine.socket for machine in self.machines], "write", writers=2)
        #: {command that a node advised: how often it was typed}
        self.advice = Counter[str]()
        #: {machine: (its tasks, their processes)}, unless the operation had to end them.
        self._tasks: dict[OperatedMachine, tuple[set[str], frozenset[int]]] = {}
        #: Number of tasks that an operation had to leave alone, summed over all operations.
        self.tasks_kept = 0

    @property
    def workers(self) -> list[OperatedMachine]:
        return [machine for machine in self.machines if machine not in self.managers]

    def other_manager(self, *machines: OperatedMachine) -> OperatedMachine:
        """Return a running manager that is none of these."""
        return next(one for one in self.managers if one.runs and one not in (*machines, *self._former))

    async def found(self) -> None:
        first, *others = self.machines
        await asyncio.gather(*(machine.install() for machine in self.machines))
        await first.type("swarmlab swarm init")
        await self._identify(first)
        for machine in others:
            await self.join(machine, first)
        for flags in (f"--name web --replicas {REPLICAS}", "--name agent --mode global"):
            await first.type(f"swarmlab service create --restart-delay 1s {flags} --entrypoint 'sleep {MARKER}' any")

    # Single steps

    def may_restart_tasks(self, machine: OperatedMachine) -> None:
        """Allow that the tasks of this machine end in the present operation."""
        self._tasks.pop(machine, None)

    def power_off(self, machine: OperatedMachine) -> None:
        print(f"      {machine.name} loses its power")
        self.may_restart_tasks(machine)
        machine.power_off()

    def destroy(self, machine: OperatedMachine) -> None:
        """Replace the machine by an empty one, which is off."""
        self.power_off(machine)
        shutil.rmtree(machine.state_dir)

    async def start(self, machine: OperatedMachine) -> None:
        await machine.type("systemctl start swarmlab")
        await self.unlock(machine)

    async def unlock(self, machine: OperatedMachine) -> None:
        """Enter the keys if the node is locked, the newest first: a manager that was off needs an old one."""
        if not await machine.is_at(api.DaemonState.LOCKED):
            return
        self.advice["swarmlab swarm unlock"] += 1
        errors = []
        for key in reversed(self.keys):
            done = await machine.attempt("swarmlab swarm unlock", f"{key}\n")
            print(f"      {machine.name}$ swarmlab swarm unlock  # {done.err.strip() or 'unlocked'}")
            errors.append(done.err)
            if not await machine.is_at(api.DaemonState.LOCKED):
                return
        # Such as a damaged directory, which shows only with the right key.
        advised = [error for error in errors if "swarm leave" in error and "invalid key" not in error]
        assert advised, f"{machine.name} is locked, and no key opens it: {errors}"
        await self._follow(machine, advised[0])

    async def command(self, line: str, *avoid: OperatedMachine) -> str:
        """Type a command on a manager, as soon as the cluster takes changes."""
        await self.until_written()
        return await self.other_manager(*avoid).type(line)

    async def until_written(self) -> None:
        """Wait for a write that begins after this call."""
        try:
            async with asyncio.timeout(PATIENCE_SECONDS):
                await self.writes.until_acknowledged(3)
        except TimeoutError:
            raise AssertionError(f"the cluster takes no writes\n{await self._describe()}") from None

    async def join(self, machine: OperatedMachine, through: OperatedMachine) -> None:
        role = "manager" if machine in self.managers else "worker"
        await self._type_join(machine, await through.type(f"swarmlab swarm join-token {role}"))

    async def _type_join(self, machine: OperatedMachine, printed: str) -> None:
        [line] = re.findall(r"swarmlab swarm join .*", printed)
        await machine.type(line)
        await self._identify(machine)
        self._former = [one for one in self._former if one is not machine]

    async def _identify(self, machine: OperatedMachine) -> None:
        status = await machine.status()
        assert status is not None, machine.tail()
        machine.node_id = status.node_id

    async def _nodes(self, through: OperatedMachine) -> dict[str, api.Node]:
        async with Client(through.socket, timeout=30) as client:
            return {node.id: node for node in await client.list_nodes()}

    # The procedures of the manual

    async def replace(self, old: OperatedMachine, new: OperatedMachine) -> None:
        """Replace a node by a machine in no swarm, or by itself. For a worker, the steps are the same."""
        on_manager, [leave], [join] = blocks("Replace a manager")
        self.may_restart_tasks(old)
        await self.until_written()
        through = self.other_manager(old, new)
        node = (await self._nodes(through)).get(old.node_id)
        role = "manager" if old in self.managers else "worker"
        for line in on_manager:
            if node is None and "m3" in line:
                continue
            if "demote" not in line or (node is not None and node.manager_status is not None):
                printed = await through.type_example(line, {"m3": old.node_id, " manager": f" {role}"})
        status = await old.status() if old.runs else None
        # A node without its node.json is inactive, and has an error until it has left.
        if old.runs and (status is None or status.error or status.state is not api.DaemonState.INACTIVE):
            await old.type(leave)
        assert join.partition("SWMTKN")[0] in printed, printed
        self.managers = [new if manager is old else manager for manager in self.managers]
        await self.start(new)
        await self._type_join(new, printed)

    async def remove_worker(self, worker: OperatedMachine) -> None:
        """Make a machine free for another use."""
        self.may_restart_tasks(worker)
        await worker.type("swarmlab swarm leave")
        await self.command(f"swarmlab node rm --force {worker.node_id}")

    async def change_address(self, machine: OperatedMachine, address: str) -> None:
        print(f"      {machine.name} gets the address {address}")
        machine.host.set_address(address)
        await self._type_block(machine, "Change an IP address")

    async def back_up(self, machine: OperatedMachine) -> Path:
        await self._type_block(machine, "Create a backup")
        return machine.home / ARCHIVE

    async def restore_one(self, machine: OperatedMachine) -> None:
        """Restore a manager from the archive of its last backup."""
        await self._type_block(machine, "Restore one manager")

    async def restore_all(self, machine: OperatedMachine, archive: Path) -> None:
        """Restore the cluster on an empty machine. The other former managers are empty, too, and join."""
        if archive.parent != machine.home:
            # A copy that stayed could be put back later. The manual forbids that: two machines would be the same node.
            shutil.move(archive, machine.home / ARCHIVE)
        await self._type_block(machine, "Restore all managers")
        await self._remove_lost_managers(machine)
        for manager in self.managers:
            if manager is not machine:
                await self.start(manager)
                await self.join(manager, machine)

    async def recover(self, machine: OperatedMachine) -> None:
        """Make this manager the only one."""
        await self._type_block(machine, "Recover a lost quorum")
        self._former = [one for one in self.managers if one is not machine]

    async def _remove_lost_managers(self, only: OperatedMachine) -> None:
        lost = [manager.node_id for manager in self.managers]
        await self._identify(only)
        [remove] = blocks("Recover a lost quorum")[1]
        for node_id in lost:
            if node_id != only.node_id:
                await only.type_example(remove, {"m3": node_id})

    async def _type_block(self, machine: OperatedMachine, heading: str) -> None:
        """Type the first block below a heading. All of them stop the node, and with it its plain processes."""
        self.may_restart_tasks(machine)
        for line in blocks(heading)[0]:
            if line.startswith("swarmlab swarm unlock"):
                await self.unlock(machine)
            else:
                await machine.type_example(line)
        await self.unlock(machine)

    # Checks

    async def settle(self) -> None:
        """Type what the nodes advise until the cluster is whole. No write may be lost, and no other task restarted."""
        deadline, followed = time.monotonic() + PATIENCE_SECONDS, set[tuple[str, str]]()
        while flaw := await self._find_flaw():
            assert time.monotonic() < deadline, f"{flaw}, and no advice helps\n{await self._describe()}"
            for machine in self.machines:
                await self.unlock(machine)
                status = await machine.status()
                message = "" if status is None else status.error
                if status is not None and status.state is api.DaemonState.INACTIVE:
                    message = (await machine.attempt("swarmlab node ls")).err
                assert "--force-new-cluster" not in message, f"{machine.name}, though all managers run: {message}"
                if ADVICE.search(message) and self._is_condition_met(message):
                    assert (machine.name, message) not in followed, f"the advice did not help: {message}"
                    followed.add((machine.name, message))
                    await self._follow(machine, message)
                    deadline = time.monotonic() + PATIENCE_SECONDS
            await asyncio.sleep(0.5)
        await self.until_written()
        async with Client(self.managers[0].socket, timeout=60) as client:
            assert await self.writes.lost(client) == []
            tasks = running(await client.list_tasks(), MARKER)
        present = {
            machine: ({task for task, node in tasks.items() if node == machine.node_id}, machine.task_pids(MARKER))
            for machine in self.machines
        }
        for machine, (ids, pids) in self._tasks.items():
            assert ids <= present[machine][0], f"tasks of {machine.name} were replaced\n{await self._describe()}"
            assert pids <= present[machine][1], f"processes of {machine.name} ended\n{await self._describe()}"
            self.tasks_kept += len(ids)
        self._tasks = present

    def _is_condition_met(self, message: str) -> bool:
        """Return False for advice that holds only without certain managers, if one of them is still there."""
        _, _, gone = message.partition("if the swarm goes on without")
        return not any(f"{manager.host.address}:{PORT}" in gone for manager in self.managers)

    async def _follow(self, machine: OperatedMachine, message: str) -> None:
        """Let a node leave as its message advises, remove it from the list of nodes, and let it join again."""
        print(f"      {machine.name}: {message.strip()}")
        for line in ADVICE.findall(message):
            if "swarm leave" in line:
                await machine.type(line)
                self.advice[line] += 1
        await self.replace(machine, machine)

    async def _find_flaw(self) -> str:
        """Return the first difference from a whole cluster; empty if there is none."""
        for machine in self.machines:
            status = await machine.status()
            role = api.NodeRole.MANAGER if machine in self.managers else api.NodeRole.WORKER
            if status is None or status.error or (status.state, status.role) != (api.DaemonState.ACTIVE, role):
                return f"{machine.name} is no active {role.name.lower()}"
            is_sealed = CertificateDirectory(machine.state_dir / "certificates").is_sealed()
            if is_sealed != (self.autolock and machine in self.managers):
                return f"the key of {machine.name} is {'' if is_sealed else 'not '}sealed"
        try:
            return self._find_wrong_node(await self._nodes(self.managers[0])) or await self._find_lag()
        except api.SwarmlabError as error:
            return str(error)

    def _find_wrong_node(self, nodes: dict[str, api.Node]) -> str:
        if nodes.keys() != {machine.node_id for machine in self.machines}:
            return f"the nodes are {sorted(nodes)}"
        for machine in self.machines:
            node = nodes[machine.node_id]
            member = node.manager_status and (node.manager_status.addr, node.manager_status.reachability)
            wanted = (f"{machine.host.address}:{PORT}", api.Reachability.REACHABLE)
            if node.status.state is not api.NodeState.READY or member != (wanted if machine in self.managers else None):
                return f"{machine.name} is listed as {node.status.state.name}, {member}"
        return ""

    async def _find_lag(self) -> str:
        """Return a manager that does not apply new writes, or a node without its tasks; empty if there is none."""
        before = max([await manager.applied_version() for manager in self.managers])
        await asyncio.sleep(1)
        for manager in self.managers:
            if await manager.applied_version() <= before:
                return f"{manager.name} applies no writes"
        async with Client(self.managers[0].socket, timeout=30) as client:
            counts = Counter(running(await client.list_tasks(), MARKER).values())
        if counts.total() != REPLICAS + len(self.machines):
            return f"{counts.total()} tasks run"
        for machine in self.machines:
            if len(machine.task_pids(MARKER)) != counts[machine.node_id]:
                return (
                    f"{machine.name} has {counts[machine.node_id]} tasks, and the processes {machine.task_pids(MARKER)}"
                )
        return ""

    async def _describe(self) -> str:
        lines = []
        for machine in self.machines:
            status = await machine.status()
            fields = status and (status.state.name, status.role.name, status.node_id, status.leader_addr, status.error)
            lines.append(f"{machine.name} at {machine.host.address}: {fields or machine.tail(8)}")
        return "\n".join(lines)


@contextlib.asynccontextmanager
async def operated_cluster(logs: Path) -> AsyncIterator[OperatedCluster]:
    """Return a whole cluster whose clients write. At the end, the logs of the nodes are copied to `logs`."""
    with ManualHosts("n1", "n2", "n3", "n4", "n5") as hosts:
        cluster = OperatedCluster(hosts)
        try:
            await cluster.found()
            async with cluster.writes:
                await cluster.settle()
                yield cluster
        finally:
            for machine in cluster.machines:
                machine.power_off()
                shutil.copy(machine.log, logs / f"{machine.name}.log")
            print(f"the logs of the nodes are in {logs}")
