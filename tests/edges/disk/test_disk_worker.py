"""Storage of a worker's accepted tasks."""

import random
import stat
from contextlib import closing

import pytest
from call_queue import edit
from killed_writer import killed_writer

from swarmlab.api import (
    ContainerSpec,
    ContainerStatus,
    StateError,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from swarmlab.control_plane.agent.exec import Persist, TaskRecord
from swarmlab.edges.disk import WorkerStorage

WEB = Task(id="t1", slot=3, spec=TaskSpec(container=ContainerSpec(image="web:1", env=("A=b",))))
DB = Task(id="t2", service_id="s1")
RUNNING = TaskStatus(state=TaskState.RUNNING, timestamp=7, container=ContainerStatus(container_id="c", pid=4))
ACCEPTED = TaskStatus(state=TaskState.ACCEPTED)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "worker" / "tasks.db"


def put(state, task, status):
    write(state, {task.id: (task, status)})


def write(state, records):
    for task_id, record in records.items():
        state.put(Persist(task_id, TaskRecord(*record) if record is not None else None))
    state.write()


def stored(state):
    """Return what is on the disk."""
    return tuple((record.task, record.status) for _, record in sorted(state._load().items()))


def loaded(path):
    state = WorkerStorage(path)
    try:
        assert state.task_records() == [TaskRecord(*record) for record in stored(state)]
        return stored(state)
    finally:
        state.close()


def test_a_new_one_is_empty_and_private(path):
    assert loaded(path) == ()
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
    assert {stat.S_IMODE(file.stat().st_mode) for file in path.parent.iterdir()} == {0o600}


def test_tasks_and_states_are_there_after_a_restart(path):
    state = WorkerStorage(path)
    put(state, DB, ACCEPTED)
    put(state, WEB, ACCEPTED)
    put(state, WEB, RUNNING)
    put(state, Task(id="t3"), ACCEPTED)
    write(state, {"t3": None, "never": None})
    state.close()
    edit(path, "UPDATE tasks SET status = NULL WHERE id = 't2'")  # as earlier versions wrote an accepted task
    assert loaded(path) == ((WEB, RUNNING), (DB, DB.status))


def test_a_status_alone_does_not_write_the_task_again(path):
    state = WorkerStorage(path)
    put(state, WEB, ACCEPTED)
    edit(path, "UPDATE tasks SET task = X'01'")
    put(state, WEB, RUNNING)
    state.close()
    # A second write would have repaired the damage.
    with pytest.raises(StateError, match=r"tasks.db is damaged: task t1 does not match its checksum"):
        loaded(path)


def test_many_records_are_written_together(path):
    """Afterwards each task is stored or deleted, whatever happened to it before."""
    state = WorkerStorage(path)
    put(state, WEB, ACCEPTED)
    put(state, DB, ACCEPTED)
    write(state, {"t1": (WEB, RUNNING), "t2": None, "t3": (Task(id="t3"), ACCEPTED), "t4": None})
    write(state, {})
    assert stored(state) == ((WEB, RUNNING), (Task(id="t3"), ACCEPTED))
    state.close()


def test_of_many_records_all_are_written_or_none(path):
    state = WorkerStorage(path)
    put(state, WEB, ACCEPTED)
    edit(path, "CREATE TRIGGER odd BEFORE INSERT ON tasks WHEN NEW.id = 't3' BEGIN SELECT raise(ABORT, 'full'); END")
    with pytest.raises(StateError, match="full"):
        write(state, {"t1": None, "t2": (DB, ACCEPTED), "t3": (Task(id="t3"), ACCEPTED)})
    assert stored(state) == ((WEB, ACCEPTED),)
    edit(path, "DROP TRIGGER odd")
    state.close()


def test_what_was_loaded_counts_as_written(path):
    state = WorkerStorage(path)
    put(state, WEB, ACCEPTED)
    state.close()
    state = WorkerStorage(path)
    ((task, _),) = stored(state)
    assert task is not WEB
    edit(path, "UPDATE tasks SET task = X'01'")
    put(state, WEB, RUNNING)
    with pytest.raises(StateError):
        stored(state)
    state.close()


def test_a_deleted_task_that_comes_back_is_written_again(path):
    state = WorkerStorage(path)
    put(state, WEB, RUNNING)
    write(state, {"t1": None})
    put(state, WEB, RUNNING)
    assert stored(state) == ((WEB, RUNNING),)
    newer = Task(id="t1", desired_state=TaskState.SHUTDOWN)
    put(state, newer, RUNNING)
    assert stored(state) == ((newer, RUNNING),)
    state.close()


def test_one_process_at_a_time(path):
    state = WorkerStorage(path)
    with pytest.raises(StateError, match="worker is in use by process"):
        WorkerStorage(path)
    state.close()
    assert loaded(path) == ()


@pytest.mark.parametrize(
    ("statement", "words"),
    [
        ("UPDATE tasks SET status = X'00'", "damaged: the status of task t1 does not match its checksum"),
        ("UPDATE tasks SET task = X'81', task_checksum = 1220369467", "damaged: task t1"),
        ("DROP TABLE tasks", "cannot be used: no such table: tasks"),
        ("PRAGMA user_version = 9", "written by a later version: it has schema 9"),
        ("PRAGMA application_id = 9", "is a database of another program"),
    ],
)
def test_a_damaged_or_foreign_file_is_refused(path, statement, words):
    state = WorkerStorage(path)
    put(state, WEB, RUNNING)
    state.close()
    edit(path, statement)
    with pytest.raises(StateError, match=words):
        loaded(path)


def limit_pages(state, pages=1):
    """The limit is at least the present size."""
    state._connection.execute(f"PRAGMA max_page_count = {pages}")


LARGE = Task(id="t9", spec=TaskSpec(container=ContainerSpec(image="x" * 50_000)))


def test_what_a_full_disk_refuses_is_stored_later(path):
    state = WorkerStorage(path)
    put(state, DB, ACCEPTED)
    limit_pages(state)
    for task in (LARGE, DB):
        with pytest.raises(StateError, match=r"tasks.db cannot be used: database or disk is full"):
            put(state, task, RUNNING)
    assert stored(state) == ((DB, ACCEPTED),)
    limit_pages(state, 1000)
    state.close()
    assert loaded(path) == ((DB, RUNNING), (LARGE, RUNNING))
    with closing(WorkerStorage(path)) as state:
        assert not state.is_outdated


def test_records_stay_outdated_until_their_owner_has_completed_them(path):
    state = WorkerStorage(path)
    limit_pages(state)
    state.put(Persist(LARGE.id, TaskRecord(LARGE, RUNNING)))
    with pytest.raises(StateError):
        state.close()
    for stays_outdated in (True, False):
        with closing(WorkerStorage(path)) as state:
            put(state, DB, RUNNING)
            assert state.is_outdated
            state.is_outdated = stays_outdated
    with closing(WorkerStorage(path)) as state:
        assert not state.is_outdated


WRITER = """
import sys
from pathlib import Path
from swarmlab.control_plane.agent.exec import Persist, TaskRecord
from swarmlab.api import Task, TaskState, TaskStatus
from swarmlab.edges.disk import WorkerStorage

def write(first):
    state = WorkerStorage(Path(sys.argv[1]))
    number = int(first)
    while True:
        number += 1
        task = Task(id=f"t{number:06}")
        for reached in (TaskState.ACCEPTED, TaskState.STARTING, TaskState.RUNNING):
            state.put(Persist(task.id, TaskRecord(task, TaskStatus(state=reached))))
            state.write()
            print(task.id, int(reached), flush=True)
"""


def test_kill_9_loses_no_task_and_no_status(path):
    rng = random.Random(5)
    acknowledged: dict[str, int] = {}
    with killed_writer(WRITER, path) as kill_after:
        for number in range(8):
            lines = kill_after(rng.randrange(1, 60), number * 1000)
            acknowledged |= {key: int(reached) for key, reached in map(str.split, lines)}
            there = {task.id: int(status.state) for task, status in loaded(path)}
            assert all(there[key] >= reached for key, reached in acknowledged.items())
