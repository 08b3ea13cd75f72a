"""One fleet for all tests that break something, repaired before each test."""

import asyncio
import os
from collections.abc import Iterator

import pytest
from support.docker_engine import engine_at

from fleet.fleet_harness import FleetHarness, lacks_hosts

__all__ = ["engine_at"]

#: Duration of partitions between managers; long enough for workers to find another one.
PARTITION_SECONDS = float(os.environ.get("SWARMLAB_PARTITION_SECONDS", "12"))
#: Frequent snapshots, and Docker's heartbeat: a worker needs up to ten seconds to notice a silent manager, and a node
#: is down after fifteen. A shorter heartbeat would cause restarts that do not occur in practice.
INIT = ("--snapshot-interval", "200")
#: Size of each manager's disk in megabytes, if the machine supports hosts and mounts.
SMALL_DISK = 64


@pytest.fixture(scope="package")
def founded_fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FleetHarness]:
    """Three managers and three workers."""
    with FleetHarness(init=INIT, logs=tmp_path_factory.mktemp("logs")) as fleet:
        if fleet.apart:
            for manager in fleet.managers:
                fleet.small_disk(manager.name, SMALL_DISK)
        asyncio.run(fleet.found())
        yield fleet


@pytest.fixture
def fleet(founded_fleet: FleetHarness) -> FleetHarness:
    """The same, repaired and without services."""
    asyncio.run(founded_fleet.repair())
    return founded_fleet


@pytest.fixture
def apart(fleet: FleetHarness) -> FleetHarness:
    """The same on separate hosts, which can be partitioned."""
    if not fleet.apart:
        pytest.skip(f"hosts of their own need {lacks_hosts()}")
    return fleet


@pytest.fixture
def partition_seconds() -> float:
    """Duration of partitions."""
    return PARTITION_SECONDS
