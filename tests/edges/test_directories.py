"""Directories get the mode that they need, whatever the umask; names that others took are avoided."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmlab.api import StateError, TaskId
from swarmlab.edges.directories import PASSABLE, PRIVATE, READABLE, create_directory
from swarmlab.edges.disk import make_directory
from swarmlab.edges.grpc import sockets
from swarmlab.own_cluster.executors import task_files
from swarmlab.own_cluster.executors.task_files import TaskFile, TaskFiles, private_directory


@pytest.fixture(params=[0o000, 0o022, 0o077, 0o277], ids=oct, autouse=True)
def umask(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[None]:
    """Set the umask after `tmp_path` exists: else only root could write to it."""
    before = os.umask(request.param)
    yield
    os.umask(before)


def modes(path: Path, below: Path) -> set[int]:
    """Return the modes of `path` and of the directories above it up to `below`."""
    return {stat.S_IMODE(one.stat().st_mode) for one in (path, *path.parents) if below in one.parents}


@pytest.mark.parametrize("mode", [PRIVATE, PASSABLE, READABLE, 0o1777])
def test_all_new_directories_have_the_mode(tmp_path: Path, mode: int) -> None:
    create_directory(tmp_path / "a" / "b" / "c", mode)
    assert modes(tmp_path / "a" / "b" / "c", tmp_path) == {mode}


def test_an_existing_directory_is_widened_on_request_alone(tmp_path: Path) -> None:
    create_directory(tmp_path / "a")
    create_directory(tmp_path / "a", READABLE)
    assert modes(tmp_path / "a", tmp_path) == {PRIVATE}
    create_directory(tmp_path / "a", PASSABLE, widen=True)
    assert modes(tmp_path / "a", tmp_path) == {PASSABLE}


def test_state_and_sockets_are_private_up_to_the_first_new_directory(tmp_path: Path) -> None:
    make_directory(tmp_path / "state" / "node")
    sockets.prepare(tmp_path / "run" / "swarmlab" / "s")
    assert modes(tmp_path / "state" / "node", tmp_path) == modes(tmp_path / "run" / "swarmlab", tmp_path) == {PRIVATE}


def test_others_can_pass_to_their_files(tmp_path: Path) -> None:
    """Also through directories that an earlier version closed."""
    (tmp_path / "user").mkdir(0o700)
    file = TaskFile(title="secret pw", secret=True, target=task_files.SECRETS / "pw", data=b"x")
    files = TaskFiles(tmp_path / "user" / "node")
    files.write(TaskId("t1"), [file], (os.getuid(), os.getgid()))
    assert modes(files.root, tmp_path) == {PASSABLE}


def test_a_name_that_another_user_took_is_avoided(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_files, "MEMORY", tmp_path)
    usual = tmp_path / f"swarmlab-{os.getuid()}"
    usual.symlink_to("/nowhere")  # as much in the way as the directory of another user
    found = private_directory("process", "c1", "n1")
    assert found == tmp_path / f"{usual.name}-2" / "process-c1-n1"
    TaskFiles(found).lock()
    assert private_directory("docker", "c1", "n1").parent == found.parent


def test_a_socket_of_another_user_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "s"
    path.touch()
    sockets.check_owner(path)
    monkeypatch.setattr(os, "geteuid", lambda: 4711)
    if path.stat().st_uid == 0:
        sockets.check_owner(path)
        os.chown(path, 4712, 4712)
    with pytest.raises(StateError, match=r"it belongs to user \d+, wanted: user 4711 or root"):
        sockets.check_owner(path)
