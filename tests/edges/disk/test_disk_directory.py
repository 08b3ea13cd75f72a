"""Directories and their locks."""

import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from swarmlab.api import StateError
from swarmlab.edges.disk import DirectoryLock, make_directory


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def test_what_is_missing_is_made_for_the_owner_alone(tmp_path):
    make_directory(tmp_path / "a" / "b")
    assert mode(tmp_path / "a") == mode(tmp_path / "a" / "b") == 0o700


def test_every_new_directory_is_durable_in_the_one_above(tmp_path, monkeypatch):
    synced = []
    sync = os.fsync

    def record_sync(file):
        synced.append(Path(f"/proc/self/fd/{file}").readlink())
        sync(file)

    monkeypatch.setattr(os, "fsync", record_sync)
    make_directory(tmp_path / "a" / "b" / "c")
    assert synced == [tmp_path, tmp_path / "a", tmp_path / "a" / "b"]


def test_what_exists_is_left_as_it_is(tmp_path):
    (tmp_path / "a").mkdir(mode=0o755)
    make_directory(tmp_path / "a")
    assert mode(tmp_path / "a") == 0o755


def test_a_file_is_no_directory(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(StateError, match=r"file is not a directory"):
        make_directory(tmp_path / "file")
    with pytest.raises(StateError, match=r"file is not a directory"):
        make_directory(tmp_path / "file" / "below")


def test_a_directory_that_cannot_be_made():
    with pytest.raises(StateError, match=r"/proc/swarmlab cannot be created: No such file or directory"):
        make_directory(Path("/proc/swarmlab"))


def test_a_lock_in_a_deleted_directory(tmp_path):
    with pytest.raises(StateError, match=r"gone cannot be written: No such file or directory"):
        DirectoryLock(tmp_path / "gone" / "lock")


@pytest.fixture
def nobody():
    """Run the test as another user: root may write anywhere."""
    if os.geteuid() != 0:
        yield
        return
    os.seteuid(65534)
    yield
    os.seteuid(0)


def test_a_directory_that_is_not_writable(tmp_path, nobody):
    directory = Path("/")
    with pytest.raises(StateError, match=r"^/ cannot be written: (Permission denied|Read-only file system)$"):
        DirectoryLock(directory / "swarmlab-test-lock")
    with pytest.raises(
        StateError, match=r"^/swarmlab-test cannot be created: (Permission denied|Read-only file system)$"
    ):
        make_directory(directory / "swarmlab-test")


def test_a_lock_names_its_holder(tmp_path):
    claim = DirectoryLock(tmp_path / "lock")
    assert mode(tmp_path / "lock") == 0o600
    with pytest.raises(StateError, match=rf"{tmp_path.name} is in use by process {os.getpid()}$"):
        DirectoryLock(tmp_path / "lock")
    claim.release()
    DirectoryLock(tmp_path / "lock").release()


HOLDER = """
import sys
from pathlib import Path
from swarmlab.edges.disk import DirectoryLock
lock = DirectoryLock(Path(sys.argv[1]))
print("held", flush=True)
sys.stdin.read()
"""


def test_a_lock_ends_with_its_process(tmp_path):
    holder = subprocess.Popen(
        [sys.executable, "-c", HOLDER, str(tmp_path / "lock")], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    with holder:
        assert holder.stdout.readline() == b"held\n"
        with pytest.raises(StateError, match=rf"in use by process {holder.pid}$"):
            DirectoryLock(tmp_path / "lock")
        holder.kill()
    DirectoryLock(tmp_path / "lock").release()


#: Ends without a release, and leaves a child that got every inheritable descriptor.
PARENT = """
import os, subprocess, sys
from pathlib import Path
from swarmlab.edges.disk import DirectoryLock
lock = DirectoryLock(Path(sys.argv[1]))
subprocess.Popen([sys.executable, "-c", "import sys; print('runs', flush=True); sys.stdin.read()"], close_fds=False)
os._exit(0)
"""


def test_child_processes_do_not_inherit_a_lock(tmp_path):
    """A task that outlives its killed node must not keep the node from starting again."""
    words = [sys.executable, "-c", PARENT, str(tmp_path / "lock")]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout.readline() == b"runs\n"
        assert parent.wait() == 0
        DirectoryLock(tmp_path / "lock").release()


def test_a_release_frees_the_lock_while_its_file_is_still_open(tmp_path):
    """A child process has such a copy of the descriptor between fork and exec."""
    lock = DirectoryLock(tmp_path / "lock")
    with os.fdopen(os.dup(lock._file)):
        lock.release()
        DirectoryLock(tmp_path / "lock").release()
