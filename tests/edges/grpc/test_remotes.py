"""The choice of a manager by a worker."""

import random
from collections import Counter

import pytest

from swarmlab.api import SECOND, NodeDescription, NodeId, Peer, Precondition
from swarmlab.control_plane.agent.agent import CALL_TIMEOUT, AgentSession
from swarmlab.control_plane.agent.worker import Reporter, Worker
from swarmlab.control_plane.manager.dispatcher.assignments import HUNG_MANAGER_DELAY
from swarmlab.edges.grpc.remotes import Remotes


def peer(addr: str) -> Peer:
    return Peer(NodeId(f"id-{addr}"), addr)


def a_list(*addresses: str):
    kept = []
    return Remotes(random.Random(4), map(peer, addresses), kept.append), kept


def chosen(remotes: Remotes) -> Counter:
    return Counter(remotes.select().addr for _ in range(3000))


def test_managers_that_have_not_failed_are_chosen_alike():
    remotes, _ = a_list("a:1", "b:1", "c:1", "d:1")
    remotes.record_failure(Peer(addr="d:1"))
    counts = chosen(remotes)
    assert set(counts) == {"a:1", "b:1", "c:1"}
    assert min(counts.values()) > 900


@pytest.mark.parametrize("faults", [["hangs"], ["refuses"], ["hangs", "hangs"], ["hangs", "refuses"]])
def test_a_new_leader_is_found_in_time(faults):
    """With a fake clock. The other managers hang until the election. Each lost manager costs 5.1 s at most."""
    for seed in range(200):
        rng = random.Random(seed)
        kinds = {f"m:{number}": kind for number, kind in enumerate([*faults, *["works"] * (len(faults) + 1)])}
        remotes, reporter = Remotes(rng, map(peer, kinds), print), Reporter()
        session = AgentSession(rng, NodeId("w"), "manager", Worker(reporter), reporter, CALL_TIMEOUT)
        elected_at, now = rng.randrange(60 * SECOND), 0
        session.describe(NodeDescription(), now)
        while kinds[(manager := remotes.select()).addr] != "works" or now + CALL_TIMEOUT < elected_at:
            now += 0 if kinds[manager.addr] == "refuses" else CALL_TIMEOUT
            remotes.record_failure(manager)
            now = session.on_failure(Precondition("no answer"), now)[-1].at
            session.on_timer("session", now)
        assert now - elected_at <= 5.1 * SECOND * (len(faults) + 1), seed


def test_nodes_that_time_out_together_do_not_retry_together():
    waits = set()
    for seed in range(20):
        reporter = Reporter()
        session = AgentSession(random.Random(seed), NodeId("w"), "manager", Worker(reporter), reporter, CALL_TIMEOUT)
        session.describe(NodeDescription(), 0)
        waits.add(session.on_timer("session/late", CALL_TIMEOUT)[-1].at - CALL_TIMEOUT)
    assert len(waits) == 20
    assert max(waits) < SECOND / 10


def test_a_leader_knows_how_long_a_worker_waits():
    assert HUNG_MANAGER_DELAY == CALL_TIMEOUT


def test_the_oldest_failure_comes_first():
    remotes, _ = a_list("a:1", "b:1", "c:1")
    for addr in ("b:1", "c:1", "a:1", "b:1"):
        remotes.record_failure(peer(addr))
    assert set(chosen(remotes)) == {"c:1"}
    remotes.replace([peer("a:1"), peer("b:1")])
    assert set(chosen(remotes)) == {"a:1"}


def test_further_managers_take_their_turn():
    remotes = Remotes(random.Random(4), [peer("a:1")], print, lambda: [Peer(addr="a:1"), peer("b:1")])
    remotes.record_failure(peer("a:1"))
    assert remotes.select() == peer("b:1")
    remotes.record_failure(peer("b:1"))
    assert remotes.select() == peer("a:1")


def test_a_list_takes_the_place_of_the_one_before():
    """It is stored if it has other managers."""
    remotes, kept = a_list("a:1", "b:1")
    remotes.replace([peer("a:1"), peer("c:1")])
    remotes.replace([peer("c:1"), peer("a:1")])
    assert kept == [(peer("a:1"), peer("c:1"))] == [remotes.peers]
    assert (remotes.has(Peer(addr="a:1")), remotes.has(Peer(addr="b:1"))) == (True, False)


def test_who_joins_knows_the_address_alone():
    """The manager's id comes with the first list."""
    kept = []
    remotes = Remotes(random.Random(4), [Peer(addr="a:1")], kept.append)
    remotes.replace([peer("a:1")])
    assert kept == [(peer("a:1"),)]


@pytest.mark.parametrize("empty", [[], [Peer(NodeId("a"), "")]])
def test_a_list_that_names_nobody_is_not_taken(empty):
    """The node could never reconnect."""
    remotes, kept = a_list("a:1")
    remotes.replace(empty)
    assert (remotes.peers, kept) == ((peer("a:1"),), [])


def test_nobody_is_known():
    remotes, _ = a_list()
    with pytest.raises(Precondition, match="no manager is known"):
        remotes.select()
