"""Replicated managers: elections, proposals, followers and crashes."""

import random
from collections.abc import Callable

import pytest
from replica_harness import ReplicaFixture, ReplicaGroup

from swarmlab.api import (
    Annotations,
    Changes,
    Cluster,
    ClusterId,
    ClusterSpec,
    Config,
    ConfigId,
    ConfigSpec,
    Create,
    Delete,
    Instant,
    NodeId,
    NotLeader,
    ProposalDropped,
    ProposalUnknown,
    RaftConfig,
    Task,
    TaskId,
    TooLarge,
)
from swarmlab.control_plane.node import RaftMember, RaftWrite, Replica, ReplicaConfig, first_manager_state
from swarmlab.control_plane.raft import RaftId, Role
from swarmlab.framework.store import Store


def kinds(seat: ReplicaFixture) -> dict[str, str]:
    """Return {proposal: "ok" or the class of its error}."""
    return {key: type(outcome.error).__name__ if outcome.error else "ok" for key, outcome in seat.outcomes.items()}


def test_one_manager_leads_at_once_and_commits_what_its_disk_has() -> None:
    """A group of one waits only for its disk."""
    group = ReplicaGroup(1)
    seat = group.leader
    assert seat.callbacks == ["lead"]
    seat.propose("a", "b")
    assert seat.tasks() == []
    group.run(0.1)
    assert (seat.tasks(), seat.versions, kinds(seat)) == (["a", "b"], [1, 2], {"a": "ok", "b": "ok"})


def test_proposals_of_one_loop_iteration_are_written_together() -> None:
    """`soon` defers the write until all proposals are there."""
    written: list[int] = []
    deferred: list[Callable[[], None]] = []

    class Disk:
        def write(self, write: RaftWrite, done: Callable[[Exception | None], None]) -> None:
            written.append(len(write.entries))
            done(None)

    class Wire:
        def disconnect(self, raft_id: RaftId) -> None: ...

    replica = Replica(
        ReplicaConfig(),
        first_manager_state(RaftMember(RaftId(1), NodeId("m1"), "m1:2377")),
        random.Random(1),
        Disk(),  # type: ignore[arg-type]  # no snapshot is taken
        Wire(),  # type: ignore[arg-type]  # nobody else is there
        soon=deferred.append,
    )
    store = Store(replica, lambda: Instant(0), replica.snapshot)
    replica.start(store, lambda: None, lambda: None)
    before = len(written)
    for key in ("a", "b", "c"):
        store.propose(Changes.atomic(Create(Task(id=TaskId(key)))), lambda _: None)
    assert (len(written), len(deferred), store.view.tasks()) == (before, 1, ())
    deferred.pop()()
    assert (written[before:], [task.id for task in store.view.tasks()]) == ([3], ["a", "b", "c"])
    store.propose(Changes.atomic(Create(Task(id=TaskId("d")))), lambda _: None)
    deferred.pop()()
    assert written[before:] == [3, 1]


@pytest.mark.parametrize("size", [3, 5])
def test_all_members_have_the_same_versions(size: int) -> None:
    """The leader's commits are in every store, version by version."""
    group = ReplicaGroup(size)
    group.leader.propose(*(f"t{number:02}" for number in range(20)))
    group.run(1)
    group.agree()
    assert [len(view.tasks()) for view in group.views()] == [20] * size
    for seat in group.followers:
        # It started with the snapshot of an empty cluster.
        assert seat.versions == list(range(21))
        assert seat.callbacks == []


def test_a_follower_returns_the_leaders_address() -> None:
    """A proposal on a follower ends with NotLeader and the leader's address."""
    group = ReplicaGroup(3)
    follower = group.followers[0]
    follower.propose("a")
    error = follower.outcomes["a"].error
    assert isinstance(error, NotLeader)
    assert error.hint == f"{group.leader.replica.member.node_id}:2377"
    assert follower.replica.status().leader == group.leader.replica.member


@pytest.mark.parametrize("size", [3, 5])
def test_a_dead_leader_is_replaced_and_comes_back_as_a_follower(size: int) -> None:
    """Acknowledged proposals survive the leader. It catches up after its restart."""
    group = ReplicaGroup(size)
    old = group.leader
    old.propose("a", "b")
    group.run(1)
    old.crash()
    new = group.leader
    assert new is not old
    new.propose("c")
    group.run(1)
    old.start()
    group.run(3)
    group.agree()
    assert old.tasks() == ["a", "b", "c"]
    assert not old.replica.is_leader
    assert old.replica.status().role is Role.FOLLOWER


def test_an_isolated_leader_resigns_and_its_proposals_are_unknown() -> None:
    """All pending proposals end as unknown, in order. None is committed, since the others continued without it."""
    group = ReplicaGroup(3)
    old = group.leader
    old.propose("a")
    group.run(1)
    group.cut_off(old)
    old.propose("lost1", "lost2")
    group.run(5)
    assert old.callbacks == ["lead", "resign"]
    assert kinds(old) == {"a": "ok", "lost1": "ProposalUnknown", "lost2": "ProposalUnknown"}
    old.propose("late")
    assert isinstance(old.outcomes["late"].error, NotLeader)
    new = group.leader
    assert new is not old
    new.propose("b")
    group.run(1)
    group.mesh.blocked.clear()
    group.run(3)
    group.agree()
    assert old.tasks() == ["a", "b"]


def test_replicated_entries_of_a_lost_leader_may_still_be_committed() -> None:
    """A proposal that ended with ProposalUnknown was replicated, and the next leader commits it."""
    group = ReplicaGroup(3)
    old = group.leader
    old.propose("spread")
    # The entry was sent to the others; no answer has arrived.
    group.until(lambda: all(seat.disk.under_way for seat in group.followers))
    group.cut_off(old)
    group.until(lambda: old.callbacks[-1] == "resign")
    assert isinstance(old.outcomes["spread"].error, ProposalUnknown)
    group.until(lambda: any(seat is not old for seat in group.leading))
    group.mesh.blocked.clear()
    group.run(3)
    group.agree()
    assert old.tasks() == ["spread"]


def test_a_leader_leads_only_when_all_that_came_before_is_applied() -> None:
    """Its first entry builds on all entries of earlier leaders."""
    group = ReplicaGroup(3)
    old = group.leader
    first = old.replica._raft.log.last
    old.propose(*(f"t{number}" for number in range(9)))
    group.until(lambda: min(seat.replica._raft.log.last for seat in group.followers) >= first + 9)
    old.crash()
    new = group.leader
    left = len(new.tasks())
    assert 1 <= left <= 9
    new.propose("mine")
    group.run(1)
    assert new.outcomes["mine"].version == left + 1


@pytest.mark.parametrize("kept", [0, 1, 99])
@pytest.mark.search(1)
def test_a_whole_group_loses_power_and_keeps_what_was_acknowledged(kept: int, seed: int) -> None:
    """With or without the pending writes: an acknowledged proposal was on a majority of disks."""
    group = ReplicaGroup(3, seed)
    leader = group.leader
    leader.propose(*(f"t{number:03}" for number in range(40)))
    group.until(lambda leader=leader, count=5 + seed % 10: len(leader.outcomes) >= count)
    acknowledged = {key for key, outcome in leader.outcomes.items() if outcome.error is None}
    for seat in group.seats:
        seat.crash(kept)
    for seat in group.seats:
        seat.start()
    group.run(1)
    group.leader.propose("after")
    group.run(2)
    group.agree()
    for seat in group.seats:
        assert {*acknowledged, "after"} <= set(seat.tasks()), f"seed {seed}"


def test_a_slow_member_gets_a_snapshot() -> None:
    """A member that needs deleted entries gets the whole state, and continues from there."""
    group = ReplicaGroup(3, snapshot_every=20, slow_entries=5)
    slow = group.followers[0]
    slow.crash()
    for number in range(100):
        group.leader.propose(f"t{number:03}")
        group.run(0.05)
    assert len(group.leader.events("snapshot-saved")) >= 4
    slow.start()
    group.run(5)
    group.agree()
    assert len(slow.tasks()) == 100
    assert slow.events("snapshot-installed")[-1]["version"] >= 80
    # The snapshot is on its disk as well.
    slow.crash()
    slow.start()
    group.run(3)
    assert len(slow.tasks()) == 100
    assert slow.replica.status().log_size < 40


def test_the_log_grows_with_the_state_and_not_with_its_changes() -> None:
    """Large entries lead to a snapshot long before their number does. The larger the state, the later."""
    group = ReplicaGroup(1, snapshot_every=0)
    seat = group.leader

    def change(*changes: Create | Delete) -> None:
        for each in changes:
            seat.store.propose(Changes.atomic(each), lambda _: None)
            group.run(0.05)

    def config(name: str) -> Config:
        return Config(id=ConfigId(name), spec=ConfigSpec(annotations=Annotations(name), data=bytes(400_000)))

    def snapshots_during_churn() -> int:
        before = len(seat.events("snapshot-saved"))
        for _ in range(40):
            change(Create(config("short")))
            change(Delete(Config, "short"))
        return len(seat.events("snapshot-saved")) - before

    assert snapshots_during_churn() >= 8
    assert sum(len(entry.data) for entry in seat.disk.recovered.entries) < 2_000_000
    change(*(Create(config(f"kept{number}")) for number in range(5)))
    assert 1 <= snapshots_during_churn() <= 3


@pytest.mark.parametrize(("kept", "snapshots"), [(1, 1), (500, 0)])
def test_the_settings_of_the_cluster_determine_the_kept_entries(kept: int, snapshots: int) -> None:
    """Users may change them at any time. With enough entries, a member that returns needs no snapshot."""
    group = ReplicaGroup(3, snapshot_every=0)
    raft = RaftConfig(snapshot_interval=10, log_entries_for_slow_followers=kept)
    cluster = Cluster(id=ClusterId("c1"), spec=ClusterSpec(annotations=Annotations("default"), raft=raft))
    group.leader.store.propose(Changes.atomic(Create(cluster)), lambda _: None)
    slow = group.followers[0]
    group.run(1)
    slow.crash()
    for number in range(60):
        group.leader.propose(f"t{number:02}")
        group.run(0.05)
    slow.start()
    group.run(3)
    assert len(slow.tasks()) == 60
    first, *later = slow.events("snapshot-installed")
    assert (first["index"], len(later)) == (1, snapshots)


@pytest.mark.parametrize("entries", range(10, 20))
def test_a_snapshot_of_the_leader_arrives_while_the_disk_writes(entries: int) -> None:
    """After the write, a snapshot of the member's own may be due. The leader's is newer, so it is installed instead."""
    group = ReplicaGroup(3, snapshot_every=10, slow_entries=0)
    slow = group.followers[0]
    for number in range(entries + 60):
        if number == entries:
            slow.disk.stalled = True
        elif number == entries + 5:
            group.cut_off(slow)
        group.leader.propose(f"t{number:02}")
        group.run(0.005)
    group.mesh.blocked.clear()
    group.run(0.7)
    installed = len(slow.events("snapshot-installed"))
    slow.disk.resume()
    group.run(3)
    group.agree()
    assert len(slow.tasks()) == entries + 60
    assert len(slow.events("snapshot-installed")) == installed + 1


def test_a_restart_begins_with_the_snapshot_and_the_entries_after_it() -> None:
    """The log stays short, and nothing is lost."""
    group = ReplicaGroup(1, snapshot_every=10)
    for number in range(25):
        group.leader.propose(f"t{number:02}")
        group.run(0.1)
    seat = group.seats[0]
    assert seat.disk.recovered.image.view.version >= 9
    assert len(seat.disk.recovered.entries) < 20
    seat.crash()
    seat.start()
    group.leader.propose("again")
    group.run(1)
    assert len(seat.tasks()) == 26


def test_a_leader_with_a_full_disk_stops_and_no_acknowledged_write_is_lost() -> None:
    """The others elect another leader."""
    group = ReplicaGroup(3)
    old = group.leader
    old.propose("a")
    group.run(1)
    old.disk.full = "disk is full"
    old.propose("b")
    group.run(1)
    assert old.callbacks == ["lead", "resign"]
    assert kinds(old) == {"a": "ok", "b": "ProposalUnknown"}
    assert (old.replica.status().failure, old.replica.leader) == ("disk is full", None)
    old.propose("c")
    assert isinstance(old.outcomes["c"].error, ProposalDropped)
    new = group.leader
    assert new is not old
    assert "a" in new.tasks()
    new.propose("d")
    group.run(1)
    assert new.outcomes["d"].error is None
    old.disk.full = ""
    old.crash()
    old.start()
    group.run(3)
    group.agree()


def test_a_leader_whose_disk_does_not_answer_gives_up() -> None:
    """If a disk hangs, another member leads. The disk is used again when it answers."""
    group = ReplicaGroup(3, wedge_ticks=30)
    old = group.leader
    old.disk.stalled = True
    old.propose("a")
    group.run(4)
    assert old.callbacks == ["lead", "resign"]
    assert isinstance(old.outcomes["a"].error, ProposalUnknown)
    new = group.leader
    assert new is not old
    old.disk.resume()
    new.propose("b")
    group.run(3)
    group.agree()
    assert "b" in old.tasks()


def test_a_lone_leader_leads_again_when_its_disk_answers_again() -> None:
    """In the same term, once all its earlier proposals are decided."""
    group = ReplicaGroup(1, wedge_ticks=30)
    seat = group.leader
    seat.disk.stalled = True
    seat.propose("a", "b")
    group.run(5)
    assert seat.events("wedged") == [{"term": seat.replica.status().term, "ticks": 30}]
    assert kinds(seat) == {"a": "ProposalUnknown", "b": "ProposalUnknown"}
    seat.disk.resume()
    group.run(1)
    assert seat.callbacks == ["lead", "resign", "lead"]
    assert seat.tasks() == ["a", "b"]
    seat.propose("c")
    group.run(1)
    assert seat.outcomes["c"].version == 3


def test_a_read_at_any_member_sees_what_was_committed_before_it() -> None:
    """Also on a slow follower. Without a leader it fails."""
    group = ReplicaGroup(3)
    leader, follower = group.leader, group.followers[0]
    leader.propose("a")
    group.until(lambda: "a" in leader.outcomes)
    assert follower.tasks() == []
    seen: list[object] = []

    def note(view, error) -> None:  # type: ignore[no-untyped-def]
        seen.append([task.id for task in view.tasks()] if view is not None else type(error).__name__)

    follower.replica.read(note)
    leader.replica.read(note)
    group.run(1)
    assert seen == [["a"], ["a"]]
    group.cut_off(follower)
    follower.replica.read(note)
    group.run(5)
    assert seen[2:] == ["ProposalDropped"]


def test_the_store_limits_the_size_of_an_entry() -> None:
    """Changes beyond SwarmKit's limit are rejected and not proposed."""
    group = ReplicaGroup(1)
    group.leader.propose("x" * 1_600_000)
    (outcome,) = group.leader.outcomes.values()
    assert isinstance(outcome.refused[0].error, TooLarge)


def test_subscribers_get_changes_of_leader_role_and_members() -> None:
    """They do not get every entry."""
    group = ReplicaGroup(1)
    statuses = []
    group.leader.replica.subscribe(statuses.append)
    group.leader.propose(*(f"t{number}" for number in range(9)))
    group.run(1)
    assert statuses == []
    group.join("m2")
    group.run(2)
    assert len(statuses) == 1
    group.seats[1].crash()
    group.run(3)
    assert [status.is_leader for status in statuses[1:]] == [False] or statuses[-1].is_leader is False


@pytest.mark.search(3)
def test_acknowledged_proposals_survive_random_faults(seed: int) -> None:
    """Crashes with and without the last writes, partitions, lost and duplicate messages."""
    group = ReplicaGroup(3 if seed % 2 else 5, seed, snapshot_every=25, slow_entries=5)
    rng = random.Random(seed)
    group.mesh_model = type(group.mesh_model)(loses=rng.choice((0, 0.05)), duplicates=rng.choice((0, 0.1)))
    number, acknowledged = 0, set()
    for _ in range(60):
        match rng.randrange(8):
            case 0:
                seat = rng.choice(group.seats)
                if seat.up:
                    seat.crash(rng.randrange(3))
            case 1 | 2:
                for seat in group.seats:
                    if not seat.up:
                        seat.start()
            case 3:
                group.cut_off(rng.choice(group.seats))
            case 4:
                group.mesh.blocked.clear()
            case _:
                for seat in group.leading:
                    for _ in range(rng.randrange(1, 8)):
                        number += 1
                        seat.propose(f"t{number:04}")
        group.run(rng.choice((0.01, 0.1, 1, 3)))
    group.mesh_model = type(group.mesh_model)()
    group.mesh.blocked.clear()
    for seat in group.seats:
        if not seat.up:
            seat.start()
    group.run(10)
    group.leader.propose("peace")
    group.run(3)
    group.agree()
    for seat in group.seats:
        acknowledged |= {key for key, outcome in seat.outcomes.items() if outcome.error is None}
    there = set(group.leader.tasks())
    assert acknowledged <= there, f"seed {seed}: lost {sorted(acknowledged - there)}"
    dropped = {
        key
        for seat in group.seats
        for key, outcome in seat.outcomes.items()
        if isinstance(outcome.error, NotLeader | ProposalDropped)
    }
    assert not dropped & there, f"seed {seed}: said to be dropped, but committed"
