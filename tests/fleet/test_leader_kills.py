"""A killed leader must not cost a task or an acknowledged write."""

import os
import random
import statistics
import time

import pytest

from fleet.fleet_harness import FleetHarness, programs, untouched
from fleet.write_workload import WriteWorkload

#: Kills for each seed, at random moments.
KILLS = 5

pytestmark = [pytest.mark.timeout(600), pytest.mark.xdist_group("fleet")]


@pytest.mark.long
@pytest.mark.search(1)
async def test_killed_leaders_restart_no_task_and_lose_no_write(fleet: FleetHarness, seed: int) -> None:
    """SIGKILL under load, again and again. Each writer continues through another manager, and each worker finds one."""
    rng = random.Random(seed)
    marker = f"5000{os.getpid()}"
    tasks = await fleet.deploy("web", marker, 6)
    pids = programs(marker)
    outages: list[float] = []
    writers = WriteWorkload(fleet.sockets, f"k{marker}")
    async with writers:
        for kill in range(KILLS):
            leader = await fleet.leader()
            await writers.until_acknowledged(rng.randrange(1, 6))
            leader.kill()
            killed_at = time.monotonic()
            leader.start()
            # One acknowledgement may have been sent before the kill and received after it.
            outages.append(await writers.until_acknowledged(3) - killed_at)
            recipe = f"kill {kill}"
            await fleet.until(
                lambda back=leader: fleet.manager_with_leader(back.name), f"{recipe}: {leader.name} is back"
            )
            assert programs(marker) == pids, recipe
    await fleet.until(fleet.is_whole, "the fleet is whole")
    await untouched(fleet, marker, tasks, pids)
    async with fleet.client() as client:
        assert await writers.lost(client) == []
    print(
        f"{KILLS} kills: {writers.acknowledged} writes acknowledged, {writers.failed} tries failed; seconds until "
        f"writes go on: median {statistics.median(outages):.2f}, most {max(outages):.2f}"
    )
