"""Raft storage on disk: writes are complete and in order, and failures are reported."""

import random
import shutil
import sqlite3
import stat
from pathlib import Path

import pytest
from call_queue import CallQueue, edit
from killed_writer import killed_writer
from msgspec.structs import replace

from swarmlab.api import Changes, Config, ConfigSpec, Create, Instant, NodeId, StateError, Task, TaskId
from swarmlab.control_plane.node import (
    MemberList,
    RaftMember,
    RaftSnapshot,
    RaftWrite,
    RecoveredState,
    Replica,
    ReplicaConfig,
    first_manager_state,
    single_member_state,
)
from swarmlab.control_plane.raft import ConfState, EntryKind, HardState, LogEntry, RaftId, SnapshotMeta
from swarmlab.edges.disk import KeyFile, SqliteRaftStorage
from swarmlab.framework.store import ImmediateProposer, Store

ME = RaftMember(RaftId(2**62 + 5), NodeId("n1"), "10.0.0.1:2377")


def entry(index, term=1, data=b"data", kind=EntryKind.NORMAL):
    return LogEntry(index, term, kind, data)


def a_view(*keys):
    store = Store(ImmediateProposer(), lambda: Instant(1))
    for key in keys:
        store.propose(Changes.atomic(Create(Task(id=TaskId(key)))), lambda _: None)
    return store.view


def an_image(index, *keys):
    return RaftSnapshot(
        SnapshotMeta(index, 1, ConfState((ME.raft_id,))), MemberList((ME,), (RaftId(3),)), a_view(*keys)
    )


def same(one, other):
    assert one._replace(image=None) == other._replace(image=None)
    assert one.image[:2] == other.image[:2]
    assert (one.image.view.version, one.image.view.tasks()) == (other.image.view.version, other.image.view.tasks())


class Open:
    """An open log with its call queue."""

    def __init__(self, directory, **options):
        self.calls = CallQueue()
        self.log = SqliteRaftStorage(directory, self.calls.call_soon, **options)
        if self.log.recovered is None:
            self.log.initialize(first_manager_state(ME))
        self.answers = []

    def write(self, *entries, hard_state=None, image=None):
        self.log.write(RaftWrite(hard_state, tuple(entries), image), self.answers.append)

    def save(self, image):
        self.log.save_snapshot(image, self.answers.append)

    def settle(self, count):
        """Wait for a total number of results."""
        self.calls.run_until(lambda: len(self.answers) >= count)
        return self.answers


def left(directory, **options):
    """Return the state that the next process finds."""
    log = SqliteRaftStorage(directory, lambda _: None, **options)
    log.close()
    return log.recovered


def test_a_new_directory_is_empty_until_it_is_initialized(tmp_path):
    directory = tmp_path / "manager"
    assert left(directory) is None
    log = SqliteRaftStorage(directory, lambda _: None)
    log.initialize(first_manager_state(ME, a_view("a")))
    log.close()
    same(left(directory), first_manager_state(ME, a_view("a")))
    for path in directory.iterdir():
        assert stat.S_IMODE(path.stat().st_mode) == 0o600, path
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700


def test_writes_are_there_in_order_and_later_ones_replace(tmp_path):
    opened = Open(tmp_path)
    opened.write(entry(2), entry(3), entry(4), hard_state=HardState(1, ME.raft_id, 1))
    opened.write(entry(3, 2, b"other", EntryKind.CONFIG), hard_state=HardState(2, RaftId(7), 2))
    opened.write(entry(4, 2))
    assert opened.settle(3) == [None, None, None]
    opened.log.close()
    expected = (entry(2), entry(3, 2, b"other", EntryKind.CONFIG), entry(4, 2))
    same(left(tmp_path), RecoveredState(ME, first_manager_state(ME).image, HardState(2, RaftId(7), 2), expected))


def test_the_duration_of_each_saved_snapshot_is_reported(tmp_path):
    durations = []
    opened = Open(tmp_path, on_snapshot_saved=durations.append)
    opened.save(an_image(2, "a"))
    assert opened.settle(1) == [None]
    assert len(durations) == 1
    assert durations[0] > 0
    opened.log.close()
    opened.save(an_image(3, "a"))
    assert isinstance(opened.answers[1], StateError)
    assert len(durations) == 1, "nothing was saved"


def test_the_size_of_the_snapshot_is_known_after_a_restart_too(tmp_path):
    image = an_image(2, *(f"t{number:04}" for number in range(1200)))
    size = sum(map(len, image.encode()))
    opened = Open(tmp_path)
    opened.save(image)
    opened.settle(1)
    opened.log.close()
    again = Open(tmp_path)
    again.log.close()
    assert opened.log.snapshot_bytes == again.log.snapshot_bytes == size


def test_many_writes_wait_for_the_disk_together(tmp_path):
    opened = Open(tmp_path)
    for index in range(2, 502):
        opened.write(entry(index))
    opened.settle(500)
    assert opened.log.writes == 500
    assert opened.log.syncs < 250
    opened.log.close()
    assert len(left(tmp_path).entries) == 500


def test_a_snapshot_takes_the_place_of_what_it_covers_while_writes_go_on(tmp_path):
    opened = Open(tmp_path)
    opened.write(*(entry(index) for index in range(2, 12)))
    opened.save(an_image(8, *(f"t{number:04}" for number in range(1200))))
    opened.write(entry(12))
    opened.settle(3)
    opened.log.close()
    found = left(tmp_path)
    same(found, RecoveredState(ME, an_image(8, *(f"t{n:04}" for n in range(1200))), HardState(1, 0, 8), found.entries))
    assert [each.index for each in found.entries] == [9, 10, 11, 12]


def test_a_snapshot_that_was_not_finished_leaves_nothing_behind(tmp_path):
    opened = Open(tmp_path)
    opened.save(an_image(5, *(f"t{number:04}" for number in range(2000))))
    opened.log.close()
    same(left(tmp_path), first_manager_state(ME))
    with sqlite3.connect(tmp_path / "raft.db") as connection:
        assert connection.execute("SELECT count(DISTINCT generation) FROM snapshot").fetchone() == (1,)
    connection.close()
    opened = Open(tmp_path)
    opened.save(an_image(1, "x"))
    opened.settle(1)
    opened.log.close()
    assert [task.id for task in left(tmp_path).image.view.tasks()] == ["x"]


def test_an_image_of_the_leader_replaces_everything_and_ends_a_snapshot_under_way(tmp_path):
    opened = Open(tmp_path)
    opened.write(entry(2), entry(3))
    opened.save(an_image(3, *(f"t{number:04}" for number in range(2000))))
    opened.write(entry(101), hard_state=HardState(4, RaftId(0), 100), image=an_image(100, "theirs"))
    opened.settle(3)
    opened.log.close()
    same(left(tmp_path), RecoveredState(ME, an_image(100, "theirs"), HardState(4, RaftId(0), 100), (entry(101),)))


def test_one_process_at_a_time(tmp_path):
    opened = Open(tmp_path)
    with pytest.raises(StateError, match=rf"{tmp_path.name} is in use by process \d+$"):
        SqliteRaftStorage(tmp_path, lambda _: None)
    opened.log.close()
    opened.log.close()
    opened.write(entry(2))
    assert "is closed" in str(opened.answers[0])


def test_a_full_disk_fails_all_writes_and_loses_nothing_acknowledged(tmp_path):
    opened = Open(tmp_path)
    opened.write(entry(2))
    opened.settle(1)
    connection = opened.log._connection
    (pages,) = connection.execute("PRAGMA page_count").fetchone()
    connection.execute(f"PRAGMA max_page_count = {pages + 1}")
    opened.write(entry(3, data=bytes(50_000)))
    opened.settle(2)
    assert "raft.db could not be written: database or disk is full" in str(opened.answers[1])
    assert isinstance(opened.answers[1], StateError)
    # Also if there is room again: the state of the disk is unknown.
    opened.write(entry(3))
    opened.settle(3)
    assert opened.answers[2] is opened.answers[1]
    opened.log.close()
    assert [each.index for each in left(tmp_path).entries] == [2]


def test_a_full_disk_ends_a_snapshot_too(tmp_path):
    opened = Open(tmp_path)
    connection = opened.log._connection
    (pages,) = connection.execute("PRAGMA page_count").fetchone()
    connection.execute(f"PRAGMA max_page_count = {pages + 1}")
    store = Store(ImmediateProposer(), lambda: Instant(1))
    configs = [Create(Config(id=f"c{number}", spec=ConfigSpec(data=bytes(9_000)))) for number in range(99)]
    store.propose(Changes.atomic(*configs), lambda _: None)
    opened.save(an_image(1)._replace(view=store.view))
    assert "disk is full" in str(opened.settle(1)[0])
    opened.log.close()
    same(left(tmp_path), first_manager_state(ME))


@pytest.fixture
def written(tmp_path):
    """Create a directory with a snapshot and three entries."""
    opened = Open(tmp_path / "m")
    opened.write(entry(2), entry(3), entry(4), hard_state=HardState(1, ME.raft_id, 3))
    opened.settle(1)
    opened.log.close()
    return tmp_path / "m"


@pytest.mark.parametrize(
    ("statement", "words"),
    [
        ("UPDATE log SET payload = zeroblob(9) WHERE place = 3", "log entry 3 does not match its checksum"),
        ("UPDATE snapshot SET checksum = 1", "part 0 of the snapshot does not match its checksum"),
        ("DELETE FROM snapshot", "its snapshot has 0 parts of 1"),
        ("DELETE FROM log WHERE place = 3", "log entry 3 is missing: entry 4 stands in its place"),
        ("DELETE FROM log WHERE place = 2", "log entry 2 is missing: entry 3 stands in its place"),
        ("UPDATE log SET place = 5 WHERE place = 4", "log entry 4 is stored as entry 5"),
        ("DROP TABLE log", "cannot be used: no such table: log"),
        ("PRAGMA user_version = 2", "written by a later version: it has schema 2, this version reads up to 1"),
        ("PRAGMA application_id = 5", "is a database of another program"),
    ],
)
def test_a_damaged_or_foreign_file_is_named_and_left_alone(written, statement, words):
    edit(written / "raft.db", statement)
    for _ in range(2):
        with pytest.raises(StateError, match=words) as error:
            SqliteRaftStorage(written, lambda _: None)
        assert "raft.db" in str(error.value)


def test_a_torn_write_is_as_if_it_had_not_been(tmp_path):
    """With SQLite's journal truncated or overwritten at any byte, the rest is complete."""
    opened = Open(tmp_path / "m")
    for index in range(2, 12):
        opened.write(entry(index, data=bytes([index]) * 300))
        opened.settle(index - 1)
    shutil.copytree(tmp_path / "m", tmp_path / "killed")
    opened.log.close()
    journal = (tmp_path / "killed" / "raft.db-wal").read_bytes()
    rng = random.Random(5)
    found = set()
    for number in range(40):
        torn = tmp_path / f"torn{number}"
        shutil.copytree(tmp_path / "killed", torn)
        cut = rng.randrange(len(journal))
        rest = rng.randbytes(rng.choice((0, 100)))
        (torn / "raft.db-wal").write_bytes(journal[:cut] + rest)
        recovered = left(torn)
        entries = recovered.entries if recovered is not None else ()
        assert [each.index for each in entries] == list(range(2, 2 + len(entries)))
        assert all(each.data == bytes([each.index]) * 300 for each in entries)
        found.add(len(entries))
    assert len(found) > 3


WRITER = """
import sys
sys.path.insert(0, sys.argv[1])
from test_disk_raftlog import Open, entry, an_image
from swarmlab.control_plane.node import RaftWrite

def write():
    opened = Open(sys.argv[2])
    index = opened.log.recovered.image.meta.index + len(opened.log.recovered.entries)

    def append():
        nonlocal index
        index += 1
        mine = index
        def done(error):
            assert error is None, error
            print(mine, flush=True)
            if mine % 20 == 0:
                opened.log.save_snapshot(an_image(mine, f"t{mine}"), lambda error: None)
            append()
        opened.log.write(RaftWrite(None, (entry(mine, data=b"%d" % mine),), None), done)

    for _ in range(5):
        append()
    opened.calls.run_until(lambda: False)
"""


def test_kill_9_loses_nothing_that_was_acknowledged(tmp_path):
    """Kill the process at random times, also during snapshots."""
    rng = random.Random(20261127)
    last = 0
    with killed_writer(WRITER, Path(__file__).parent, tmp_path) as kill_after:
        for number in range(10):
            last = max(last, *map(int, kill_after(rng.randrange(1, 100))))
            recovered = left(tmp_path)
            end = recovered.image.meta.index + len(recovered.entries)
            assert end >= last, f"lost in round {number}"
            assert all(each.data == b"%d" % each.index for each in recovered.entries)
    assert last > 50


# Encryption


def test_what_is_on_the_disk_is_sealed(tmp_path):
    keys = KeyFile(tmp_path / "keys.json")
    opened = Open(tmp_path / "m", seal=keys)
    opened.write(entry(2, data=b"needle-2"), entry(3, data=b"needle-3"))
    opened.save(an_image(2, "needle-4"))
    opened.settle(2)
    opened.log.close()
    assert b"needle" not in b"".join(path.read_bytes() for path in (tmp_path / "m").iterdir())
    again = left(tmp_path / "m", seal=KeyFile(tmp_path / "keys.json"))
    assert [each.data for each in again.entries] == [b"needle-3"]
    with pytest.raises(StateError, match=r"raft\.db: the snapshot is damaged"):
        left(tmp_path / "m")
    with pytest.raises(StateError, match=r"raft\.db: the payload is damaged, or encrypted with another key"):
        left(tmp_path / "m", seal=KeyFile(tmp_path / "others.json"))


def test_reencryption_covers_every_row_while_writes_go_on(tmp_path):
    keys = KeyFile(tmp_path / "keys.json")
    opened = Open(tmp_path / "m", seal=keys)
    opened.write(*(entry(index, data=b"old") for index in range(2, 800)))
    opened.settle(1)
    stolen = (tmp_path / "keys.json").read_bytes()
    keys.rotate()
    assert keys.is_rotating
    opened.write(entry(800, data=b"new"))
    opened.log.reencrypt(opened.answers.append)
    opened.write(entry(801, data=b"newer"))
    assert opened.settle(4) == [None] * 4
    keys.drop_old_keys(keys.newest)
    opened.log.close()
    assert len(left(tmp_path / "m", seal=KeyFile(tmp_path / "keys.json")).entries) == 800
    (tmp_path / "stolen.json").write_bytes(stolen)
    with pytest.raises(StateError, match="is encrypted with key 2; the key file has 1"):
        left(tmp_path / "m", seal=KeyFile(tmp_path / "stolen.json"))


def test_a_rotation_that_was_cut_short_is_taken_up_again(tmp_path):
    keys = KeyFile(tmp_path / "keys.json")
    opened = Open(tmp_path / "m", seal=keys)
    opened.write(entry(2))
    opened.settle(1)
    keys.rotate()
    opened.write(entry(3))
    opened.settle(2)
    opened.log.close()
    keys = KeyFile(tmp_path / "keys.json")
    assert keys.is_rotating
    opened = Open(tmp_path / "m", seal=keys)
    opened.log.reencrypt(opened.answers.append)
    opened.settle(1)
    keys.drop_old_keys(keys.newest)
    opened.log.close()
    assert len(left(tmp_path / "m", seal=KeyFile(tmp_path / "keys.json")).entries) == 2


def contains(directory, payload):
    """Return whether a file in the directory contains the bytes."""
    return any(payload in path.read_bytes() for path in directory.iterdir())


def test_a_rotation_lasts_until_other_programs_have_read_the_file(tmp_path):
    directory = tmp_path / "m"
    keys = KeyFile(tmp_path / "keys.json")
    opened = Open(directory, seal=keys)
    opened.write(entry(2, data=b"x" * 100))
    opened.settle(1)
    backup = sqlite3.connect(directory / "raft.db", isolation_level=None)
    backup.execute("BEGIN")
    (old,) = backup.execute("SELECT payload FROM log").fetchone()
    keys.rotate()
    rotations = []
    opened.log.reencrypt(rotations.append)
    for index in range(3, 6):
        opened.write(entry(index))
        assert opened.settle(index - 1)[-1] is None
    assert contains(directory, old)
    assert not rotations
    backup.close()
    opened.calls.run_until(lambda: rotations)
    assert rotations == [None]
    assert not contains(directory, old)
    opened.log.close()


def test_a_second_rotation_begins_before_the_first_has_ended(tmp_path):
    keys = KeyFile(tmp_path / "keys.json")
    opened = Open(tmp_path / "m", seal=keys)
    opened.write(entry(2))
    opened.settle(1)
    keys.rotate()
    first = keys.newest
    opened.write(entry(3))
    opened.log.reencrypt(opened.answers.append)
    opened.settle(3)
    keys.rotate()
    keys.drop_old_keys(first)
    opened.log.reencrypt(opened.answers.append)
    assert opened.settle(4) == [None] * 4
    assert keys.is_rotating
    keys.drop_old_keys(keys.newest)
    opened.log.close()
    assert len(left(tmp_path / "m", seal=KeyFile(tmp_path / "keys.json")).entries) == 2


# With a replica


class Nowhere:
    """The transport of a single member."""

    def send(self, message):
        raise AssertionError(message)

    send_snapshot = send

    def disconnect(self, raft_id):
        pass


def test_a_replica_of_one_over_a_real_disk(tmp_path):
    """It commits after restarts, and after the loss of all other members."""
    for restart in range(3):
        opened = Open(tmp_path)
        replica = Replica(ReplicaConfig(), opened.log.recovered, random.Random(restart), opened.log, Nowhere())
        store = Store(replica, lambda: Instant(1), replica.snapshot)
        replica.start(store, lambda: None, lambda: None)
        opened.calls.run_until(lambda replica=replica: replica.is_leader)
        assert len(store.view.tasks()) == 10 * restart
        outcomes = []
        for number in range(10):
            store.propose(Changes.atomic(Create(Task(id=TaskId(f"{restart}.{number}")))), outcomes.append)
        opened.calls.run_until(lambda outcomes=outcomes: len(outcomes) == 10)
        assert all(outcome.error is None for outcome in outcomes)
        replica.close()
        opened.log.close()
    found = left(tmp_path)
    other = replace(ME, raft_id=RaftId(9), node_id=NodeId("n2"))
    members = MemberList((other, *found.image.roster.members))
    lost = found._replace(image=found.image._replace(roster=members))
    survivor = single_member_state(lost)
    assert len(survivor.image.view.tasks()) == 30
    assert survivor.image.roster == MemberList((ME,), (RaftId(9),), (RaftId(9),))
    assert survivor.image.meta.members == ConfState((ME.raft_id,))
    assert survivor.hard_state.term > found.hard_state.term
    log = SqliteRaftStorage(tmp_path, lambda _: None)
    log.initialize(survivor)
    log.close()
    same(left(tmp_path), survivor)
