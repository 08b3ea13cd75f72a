"""What operators do to managers over the years, on real node processes. `make operations` runs it; it needs root.

First each procedure of docs/operations/multi-host.md is typed once. Then random operations follow for
OPERATIONS_MINUTES. The seed determines the operations and their machines, but not who leads or how fast a process is.
"""

import asyncio
import os
import random
import time
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from fleet.fleet_harness import lacks_hosts
from fleet.manual_machine import NETWORK
from fleet.operated_cluster import ARCHIVE, OperatedCluster, OperatedMachine, operated_cluster

MINUTES = float(os.environ.get("OPERATIONS_MINUTES", "30"))
#: Parts of a state directory that get lost.
PARTS = ("manager", "manager/keys.json", "certificates", "node.json", "remotes.json", "worker")

pytestmark = pytest.mark.timeout(60 * MINUTES + 900)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[OperatedCluster]:
    if lacks_hosts():
        pytest.fail(f"this needs {lacks_hosts()}")
    async with operated_cluster(tmp_path) as made:
        yield made


@pytest.mark.parametrize("lost", [False, True], ids=["running", "lost"])
async def test_replace_a_manager(cluster: OperatedCluster, lost: bool) -> None:
    old, new = cluster.managers[0], cluster.workers[0]
    await cluster.remove_worker(new)
    if lost:
        cluster.destroy(old)
    await cluster.replace(old, new)
    await cluster.start(old)
    await cluster.join(old, new)
    await cluster.settle()


async def test_change_an_address(cluster: OperatedCluster) -> None:
    """In the end no manager has an address that a worker was given."""
    for number, manager in enumerate(cluster.managers, start=101):
        await cluster.change_address(manager, f"{NETWORK}.{number}")
        await cluster.settle()
    assert not cluster.advice


async def test_back_up(cluster: OperatedCluster) -> None:
    archive = await cluster.back_up(cluster.managers[1])
    await cluster.settle()
    assert archive.stat().st_mode & 0o777 == 0o600
    assert not cluster.advice


async def test_restore_one_manager(cluster: OperatedCluster) -> None:
    """It is the same node afterwards, since nothing has advised a new membership."""
    manager = cluster.managers[2]
    await cluster.back_up(manager)
    await cluster.settle()
    cluster.destroy(manager)
    await cluster.restore_one(manager)
    await cluster.settle()
    assert not cluster.advice


@pytest.mark.parametrize("autolock", [False, True], ids=["open", "autolock"])
async def test_restore_all_managers(cluster: OperatedCluster, autolock: bool) -> None:
    """The backup of one manager is restored at the address of another. The workers keep their tasks."""
    restored, saved, _ = cluster.managers
    if autolock:
        await change_autolock(cluster, "swarm update --autolock")
    await saved.type("echo blue | swarmlab secret create before -")
    await cluster.settle()
    # These have reached all managers. Later ones are lost with the managers.
    created, counted = set(cluster.writes.created), dict(cluster.writes.counted)
    await cluster.settle()
    archive = await cluster.back_up(saved)
    await cluster.settle()
    await saved.type("echo green | swarmlab secret create after -")
    for manager in cluster.managers:
        cluster.destroy(manager)
    await asyncio.sleep(1)
    cluster.writes.created, cluster.writes.counted = created, counted
    await cluster.restore_all(restored, archive)
    await cluster.settle()
    secrets = await restored.type("swarmlab secret ls")
    assert ("before" in secrets, "after" in secrets) == (True, False)


async def change_autolock(cluster: OperatedCluster, words: str) -> None:
    await cluster.command(f"swarmlab {words}")
    cluster.autolock = not words.endswith("false")
    if cluster.autolock:
        cluster.keys.append((await cluster.command("swarmlab swarm unlock-key -q")).strip())


class RandomOperator:
    """Each public method is an operation. It leaves all machines on, and three of them meant to be managers."""

    def __init__(self, cluster: OperatedCluster, seed: int) -> None:
        self._cluster = cluster
        self._rng = random.Random(seed)

    def _managers(self) -> list[OperatedMachine]:
        """Return the managers in a random order."""
        return self._rng.sample(self._cluster.managers, 3)

    def _maybe_off(self, machine: OperatedMachine) -> None:
        if self._rng.random() < 0.5:
            self._cluster.power_off(machine)

    async def _start_all(self) -> None:
        await asyncio.gather(*(self._cluster.start(one) for one in self._cluster.machines if not one.runs))

    async def _crash_soon(self, machine: OperatedMachine) -> None:
        """Sometimes cut the power while the machine is still busy with the last command."""
        if self._rng.random() < 0.3:
            await asyncio.sleep(self._rng.random())
            self._cluster.power_off(machine)

    async def lose_power(self) -> None:
        for machine in self._rng.sample(self._cluster.machines, self._rng.choice((1, 1, 2, 3, 5))):
            self._cluster.power_off(machine)
        await self._start_all()

    async def change_address(self) -> None:
        moved, other, _ = self._managers()
        self._maybe_off(other)
        used = {machine.host.address for machine in self._cluster.machines}
        free = [address for number in range(1, 12) if (address := f"{NETWORK}.{number}") not in used]
        await self._cluster.change_address(moved, self._rng.choice(free))
        await self._cluster.until_written()
        await self._start_all()

    async def replace_manager(self) -> None:
        cluster = self._cluster
        old, new = self._managers()[0], self._rng.choice(cluster.workers)
        await cluster.remove_worker(new)
        self._maybe_off(old)
        was_off = not old.runs
        await cluster.replace(old, new)
        # If it was off, it returns with its directory, and has to say what is wrong.
        await cluster.start(old)
        if not was_off:
            await cluster.join(old, new)

    async def swap_roles(self) -> None:
        """Promote a worker and demote a manager, possibly while another manager is off."""
        cluster = self._cluster
        (old, other, third), new = self._managers(), self._rng.choice(cluster.workers)
        self._maybe_off(self._rng.choice((old, other)))
        await cluster.command(f"swarmlab node promote --wait {new.node_id}")
        await cluster.command(f"swarmlab node demote --wait {old.node_id}", old)
        cluster.managers = [new, other, third]
        await self._crash_soon(old)
        if not other.runs and self._rng.random() < 0.5:
            # The manager that was off has to work with one that it has never seen.
            cluster.power_off(third)
            await cluster.start(other)
            await cluster.until_written()
        await self._start_all()

    async def demote_and_promote(self) -> None:
        manager = self._managers()[0]
        self._maybe_off(manager)
        await self._cluster.command(f"swarmlab node demote --wait {manager.node_id}", manager)
        await self._cluster.command(f"swarmlab node promote {manager.node_id}", manager)
        await self._crash_soon(manager)
        await self._start_all()

    async def put_back_old_copy(self) -> None:
        """The copy may be from before many operations, even of another node id."""
        manager = self._managers()[0]
        if not (manager.home / ARCHIVE).exists() or self._rng.random() < 0.5:
            await self._cluster.back_up(manager)
            await self._cluster.settle()
        self._cluster.destroy(manager)
        await manager.type(f"tar -C /var/lib -xpzf {ARCHIVE}")
        await self._start_all()

    async def restore_one(self) -> None:
        manager = self._managers()[0]
        await self._cluster.back_up(manager)
        await self._cluster.settle()
        self._cluster.destroy(manager)
        await self._cluster.restore_one(manager)

    async def lose_part_of_directory(self) -> None:
        manager = self._managers()[0]
        self._cluster.power_off(manager)
        await manager.type(f"rm -r /var/lib/swarmlab/{self._rng.choice(PARTS)}")
        await self._start_all()

    async def change_autolock(self) -> None:
        off, restarted, _ = self._managers()
        self._maybe_off(off)
        changes = ("swarm unlock-key --rotate", "swarm unlock-key --rotate", "swarm update --autolock=false")
        words = self._rng.choice(changes) if self._cluster.autolock else "swarm update --autolock"
        await change_autolock(self._cluster, words)
        await self._crash_soon(restarted)
        await self._start_all()

    async def _lose_quorum(self) -> OperatedMachine:
        """Switch two managers off. Return the third, which has all acknowledged writes, since they needed its vote."""
        first, second, left = self._managers()
        self._cluster.power_off(first)
        await self._cluster.until_written()
        self._cluster.power_off(second)
        return left

    async def force_new_cluster(self) -> None:
        """The former managers return with their directories."""
        await self._cluster.recover(await self._lose_quorum())
        await self._cluster.until_written()
        await self._start_all()

    async def restore_all(self) -> None:
        archive = await self._cluster.back_up(await self._lose_quorum())
        for manager in self._cluster.managers:
            self._cluster.destroy(manager)
        await self._cluster.restore_all(self._managers()[0], archive)


OPERATIONS = [name for name in vars(RandomOperator) if not name.startswith("_")]


async def test_random_operations(cluster: OperatedCluster, pytestconfig: pytest.Config) -> None:
    """Each round has all operations, or those in OPERATIONS, in a random order."""
    seed = pytestconfig.option.seed if pytestconfig.option.seed is not None else random.randrange(10_000)
    print(f"\nseed {seed}; to repeat it: make operations ONLY='-k random --seed {seed}'")
    operator, order = RandomOperator(cluster, seed), random.Random(seed)
    names = os.environ.get("OPERATIONS", "").split() or OPERATIONS
    start, done, waiting = time.monotonic(), Counter[str](), list[str]()
    while time.monotonic() < start + 60 * MINUTES:
        waiting = waiting or order.sample(names, len(names))
        name = waiting.pop()
        print(f"{time.monotonic() - start:4.0f} s  {name}", flush=True)
        await getattr(operator, name)()
        await cluster.settle()
        done[name] += 1
    print(
        f"{done.total()} operations in {time.monotonic() - start:.0f} s: {dict(done)}\n"
        f"{cluster.writes.acknowledged} acknowledged writes, none lost; "
        f"longest pause {cluster.writes.longest_pause:.0f} s\n"
        f"{cluster.tasks_kept} times a task had to keep its process, and did\n"
        f"advice that was typed: {dict(cluster.advice)}"
    )
