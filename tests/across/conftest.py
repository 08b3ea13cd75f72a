"""The swarm of each test."""

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from simulated_swarm import SimulatedSwarm


@pytest.fixture
def swarm() -> Iterator[Callable[..., SimulatedSwarm]]:
    """Start a simulated swarm: `swarm("--strategy binpack", workers=2)`."""
    folder = Path(tempfile.mkdtemp(prefix="sl-"))  # short enough for a socket
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, folder)
        yield lambda *args, **more: stack.enter_context(SimulatedSwarm(folder / "run" / "s.sock", *args, **more))


@pytest.fixture
def crowded(swarm):
    """Start `db` with these flags on w1, which has more tasks than the others."""

    def start(flags, *first):
        cluster = swarm("--strategy rebalance")
        cluster.type(*first, "node update --availability pause w2", "node update --availability pause w3")
        cluster.type("service create --name app --replicas 3 --constraint node.hostname==w1 nginx")
        cluster.type(f"service create --name db {flags} postgres")
        cluster.type("node update --availability active w2", "node update --availability active w3")
        return cluster

    return start
