"""Temporary state directories of killed clusters, and their cleanup."""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path

import pytest
from support.waiting import PATIENCE_SECONDS

from swarmlab.edges import scratch
from swarmlab.edges.disk import DirectoryLock
from swarmlab.edges.scratch import scratch_directory, socket_directory


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A separate directory for temporary files."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    yield tmp_path
    assert list(tmp_path.glob("swarmlab-*")) == []


def _left(root: Path, name: str) -> Path:
    path = root / name
    (path / "workers" / "w1").mkdir(parents=True)
    (path / "lock").touch()
    return path


def test_a_scratch_directory_goes_with_its_cluster(temporary: Path) -> None:
    with scratch_directory() as path:
        assert (path.parent, path.stat().st_mode & 0o777) == (temporary, 0o700)
        (path / "workers").mkdir()
    assert not path.exists()


def test_the_next_start_clears_what_a_killed_one_left(temporary: Path) -> None:
    """Its directory and the processes of its tasks. Directories of running clusters and others stay."""
    dead, alive, link = _left(temporary, "swarmlab-run-a"), _left(temporary, "swarmlab-run-b"), "swarmlab-run-c"
    (temporary / link).symlink_to(alive)
    environment = {**os.environ, "SWARMLAB_TASK_DIR": str(dead / "workers" / "w1" / "process" / "tasks" / "t")}
    orphan = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE, env=environment)
    claim = DirectoryLock(alive / "lock")
    try:
        with scratch_directory() as path:
            assert sorted(found.name for found in temporary.iterdir()) == sorted([path.name, alive.name, link])
        assert orphan.wait(PATIENCE_SECONDS) == -9
    finally:
        claim.release()
        orphan.kill()
        orphan.communicate()
        (temporary / link).unlink()
        shutil.rmtree(alive)


def test_a_start_does_not_take_the_directory_of_another_one(temporary: Path) -> None:
    with scratch_directory() as first, scratch_directory() as second:
        assert sorted(temporary.iterdir()) == sorted([first, second])


def _clean(root: Path) -> None:
    """Delete all old files, as systemd-tmpfiles does: not in directories that it cannot lock."""
    for path in root.iterdir():
        directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(path)
        except BlockingIOError:
            continue
        finally:
            os.close(directory)


@pytest.mark.parametrize("kind", [scratch_directory, socket_directory])
def test_the_cleaning_of_old_files_leaves_what_a_process_needs(
    temporary: Path, monkeypatch: pytest.MonkeyPatch, kind: Callable[[], AbstractContextManager[Path]]
) -> None:
    monkeypatch.setattr(scratch, "_RUNTIME", temporary / "missing")
    with kind() as path:
        (path / "s").touch()
        _left(temporary, "swarmlab-run-a")
        _clean(temporary)
        with kind() as other:
            assert sorted(temporary.iterdir()) == sorted([path, other])
        assert sorted(found.name for found in path.iterdir()) == ["lock", "s"]


def test_a_directory_whose_lock_file_was_cleaned_away_is_no_leftover(temporary: Path) -> None:
    """A process of an earlier version may still have its sockets there."""
    earlier = _left(temporary, "swarmlab-run-a")
    (earlier / "lock").unlink()
    with scratch_directory():
        assert earlier.exists()
    shutil.rmtree(earlier)


def test_sockets_lie_where_nothing_is_cleaned(temporary: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = temporary / "run"
    run.mkdir()
    monkeypatch.setattr(scratch, "_RUNTIME", run)
    monkeypatch.delenv("TMPDIR", raising=False)
    leftovers = [_left(run, "swarmlab-run-a"), _left(temporary, "swarmlab-run-b")]
    with socket_directory() as path:
        assert path.parent == run
        assert not any(map(Path.exists, leftovers))
    assert list(run.iterdir()) == []
