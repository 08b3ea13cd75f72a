"""TMPDIR of a task is a directory that its user can use, or it is not set."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmlab.api import ContainerSpec, Platform, Task, TaskId, TaskSpec
from swarmlab.edges.directories import PASSABLE, PRIVATE, create_directory
from swarmlab.own_cluster.executors.process.launch_spec import TaskDirectories, can_enter, environment
from swarmlab.own_cluster.executors.template import context

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root starts processes of other users")


@pytest.fixture
def place() -> Iterator[Path]:
    """Return a directory that everybody can enter."""
    path = Path(tempfile.mkdtemp(dir="/tmp"))
    path.chmod(PASSABLE)
    yield path
    shutil.rmtree(path)


@pytest.mark.parametrize(
    ("user", "mode", "is_set"), [("4711:4711", PASSABLE, True), ("4711:4711", PRIVATE, False), ("", PRIVATE, True)]
)
def test_temporary_files_of_a_task(place: Path, user: str, mode: int, *, is_set: bool) -> None:
    create_directory(place / "state", mode)
    directories = TaskDirectories(task=place / "state" / "t1", files=place, volumes=place, start=place)
    create_directory(directories.task, PASSABLE)
    spec = ContainerSpec(user=user, args=("true",))
    task = Task(id=TaskId("t1"), spec=TaskSpec(container=spec))
    data = context(task, "w1", Platform("x86_64", "linux"))
    env = environment(task, spec, data, "w1", directories, ())
    assert [name in env for name in ("TMPDIR", "SWARMLAB_SCRATCH_DIR")] == [is_set, is_set]
    chosen = ContainerSpec(user=user, args=("true",), env=("TMPDIR=/var/tmp",))
    assert environment(task, chosen, data, "w1", directories, ())["TMPDIR"] == "/var/tmp"


def test_the_rights_of_owner_group_and_others(place: Path) -> None:
    os.chown(place, 4711, 4712)
    place.chmod(0o710)
    assert can_enter(place, 4711, 1, ())
    assert can_enter(place, 1, 1, (4712,))
    assert can_enter(place, 0, 0, ())
    assert not can_enter(place, 1, 1, ())
