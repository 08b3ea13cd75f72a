"""`rebalance pause --wait` in a cluster of swarmlab."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from swarmlab.cli.exit_codes import Exit
from swarmlab.edges.grpc.client import Client


@pytest.fixture
def moving(swarm):
    """A cluster in which the first of two slow moves has begun."""
    cluster = swarm("", workers=1)
    cluster.type("service create --name web --replicas 4 --update-parallelism 1 nginx")
    cluster.in_server(lambda: cluster.add_worker("w2"))
    cluster.pass_time("10s")
    cluster.model("web", "nginx", start="25s")
    assert "started: 2 moves" in cluster.type("rebalance apply")
    cluster.pass_time("1s")
    return cluster


def run(cluster, words="pause --wait", **changes):
    """Run the command, and let the time pass while it waits. `changes` are made to each status."""
    read_status = Client.rebalance_status

    async def read_later(client):
        cluster.pass_time("10s")
        return replace(await read_status(client), **changes)

    with patch.object(Client, "rebalance_status", read_later):
        return cluster.run(f"rebalance {words}")


def test_it_returns_after_the_move_under_way_and_no_other_begins(moving):
    done = run(moving)
    assert (done.code, done.err) == (Exit.OK, "paused; waiting for the end of plan 1\n")
    assert "1 of 2 moves made, 1 left" in moving.type("rebalance status")
    assert run(moving).err == ""


@pytest.mark.parametrize(
    ("changes", "code", "words"),
    [
        ({"paused": ""}, Exit.ERROR, "was resumed meanwhile"),
        ({"moving": None}, Exit.ERROR, "wanted: the instance that acts"),
        ({"halted": "db has stopped"}, Exit.OK, "'resume' ends that, too: db has stopped"),
    ],
)
def test_it_reports_what_makes_a_deployment_unsafe(moving, changes, code, words):
    done = run(moving, **changes)
    assert (done.code, words in done.err) == (code, True), done.err


def test_the_end_of_a_pause_names_the_halt_that_it_ends(moving):
    moving.type("rebalance pause")
    assert run(moving, "resume", halted="db has stopped").err == "Warning: this has also ended a halt: db has stopped\n"


def test_the_pause_stays_after_the_timeout(moving):
    done = moving.run("rebalance pause --holder a --wait --timeout 1ms")
    assert done.code == Exit.TIMED_OUT
    assert "not done after 1ms: plan 1 is under way; 'swarmlab rebalance resume --holder a' ends" in done.err
    assert moving.type("rebalance resume --holder a").strip() == "Rebalancer resumed."


def test_a_holder_does_not_rely_on_the_pause_of_another(moving):
    assert "was resumed meanwhile" in run(moving, "pause --wait --holder a", holders=("b",)).err


def test_each_holder_ends_only_its_own_pause(moving):
    for words in ("--holder a", "--holder b --reason shop", "--reason disks", "--holder a"):
        moving.type(f"rebalance pause {words}")
    assert "still paused: disks [holder b] shop" in moving.type("rebalance resume --holder a")
    again = moving.run("rebalance resume --holder a")
    assert (again.code, "'a' holds no pause; holders: b" in again.err) == (Exit.REFUSED, True)
    # As from a variable that is not set.
    assert moving.run("rebalance resume --holder=").code == Exit.REFUSED
    assert moving.run("rebalance pause --holder=").code == Exit.INVALID
    assert moving.run("rebalance resume").err == "Warning: this has also ended the pauses of b\n"
