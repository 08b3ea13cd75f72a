"""An output is written completely or not at all, and only one command writes to a directory."""

import errno
import gzip
import os
import pickle
import shutil
import stat
from pathlib import Path

import pytest

from swarmlab.api import StateError
from swarmlab.framework import output_files
from swarmlab.framework.output_files import OutputError, open_output, write_output, write_together
from swarmlab.framework.output_lock import lock_directories

FILE = Path("file")


@pytest.fixture(autouse=True)
def _beside_an_older_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    FILE.write_text("older")


def list_files():
    return {path.name: path.read_text() for path in Path().iterdir()}


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def failing(number):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    return fail


def test_files_change_together_and_in_order():
    with write_together() as files:
        files.remove(FILE)
        files.write(FILE, b"new")
        files.write(Path("marker"), b"")
        files.remove(Path("marker"))
        assert FILE.read_text() == "older"
    assert list_files() == {"file": "new"}


def test_an_interruption_changes_nothing_and_closes_all():
    def interrupt():
        with write_together() as files:
            files.write(Path("other"), b"new")
            files.remove(FILE)
            raise KeyboardInterrupt

    descriptors = len(list(Path("/dev/fd").iterdir()))
    with pytest.raises(KeyboardInterrupt):
        interrupt()
    assert list_files() == {"file": "older"}
    assert len(list(Path("/dev/fd").iterdir())) == descriptors


@pytest.mark.parametrize(
    ("name", "reason"), [("/dev/full", "No space left on device"), ("no/file", "No such file or directory")]
)
def test_an_error_names_the_output_and_reaches_another_process(name, reason):
    with pytest.raises(StateError) as caught:
        write_output(Path(name), b"new")
    assert str(pickle.loads(pickle.dumps(caught.value))) == f"{name}: cannot write the file: {reason}"


def test_only_the_suffix_and_the_caller_select_a_compression():
    write_output(Path("a.gz"), b"new")
    write_output(Path("b.gz"), b"new", compress=False)
    assert gzip.decompress(Path("a.gz").read_bytes()) == Path("b.gz").read_bytes() == b"new"


@pytest.mark.parametrize("name", ["\U0001f600" * 63, "[a]*"])
def test_the_draft_of_a_killed_writer_is_hidden_and_removed_by_the_next(name):
    with open_output(Path(name)):
        [draft] = Path().glob(".*")
    draft.write_text("cut")
    own = draft.with_name(draft.name[:-12] + "my-notes.new")
    own.write_text("mine")
    write_output(Path(name), b"new")
    assert list_files() == {"file": "older", name: "new", own.name: "mine"}


def test_two_writers_keep_their_drafts_and_the_last_one_wins():
    Path(".file.0123abcd.new").touch()  # Its writer has not locked it yet.
    with open_output(FILE) as file:
        file.write(b"outer")
        file.flush()
        write_output(FILE, b"inner")
        assert FILE.read_text() == "inner"
    assert list_files() == {"file": "outer", ".file.0123abcd.new": ""}


@pytest.mark.parametrize("target", ["file", "missing"])
def test_a_link_stays_and_its_target_is_replaced(target):
    Path("link").symlink_to(target)
    with open_output(Path("link")) as file:
        file.write(b"new")
        assert FILE.read_text() == "older"
    assert (Path("link").readlink(), Path(target).read_text()) == (Path(target), "new")


@pytest.mark.parametrize(
    ("name", "mode", "wanted"),
    [("new", None, 0o640), ("new", 0o644, 0o644), ("file", None, 0o606), ("file", 0o600, 0o600)],
)
def test_the_mode_applies_before_anything_is_written(name, mode, wanted):
    FILE.chmod(0o606)
    before = os.umask(0o027)
    try:
        with open_output(Path(name), mode):
            assert [mode_of(draft) for draft in Path().glob(".*")] == [wanted]
    finally:
        os.umask(before)
    assert mode_of(Path(name)) == wanted


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can choose an owner")
def test_the_owner_stays():
    os.chown(FILE, 1234, 5678)
    write_output(FILE, b"new", 0o400)
    assert (FILE.stat().st_uid, FILE.stat().st_gid) == (1234, 5678)


def test_a_named_pipe_gets_the_bytes_and_a_closed_one_is_an_error():
    os.mkfifo("pipe")
    reader = os.open("pipe", os.O_RDONLY | os.O_NONBLOCK)
    write_output(Path("pipe"), b"new")
    assert os.read(reader, 9) == b"new"

    def write_without_reader():
        with open_output(Path("pipe")) as file:
            os.close(reader)
            file.write(b"lost")

    with pytest.raises(OutputError, match="Broken pipe"):
        write_without_reader()


def test_standard_output_stays_the_same_file(capfd):
    Path("link").symlink_to("/dev/stdout")
    write_output(Path("link"), b"new")
    assert capfd.readouterr().out == "new"


@pytest.mark.parametrize(("descriptor", "name"), [(1, "/dev/stdout"), (2, "/dev/stderr")])
def test_a_redirected_standard_stream_loses_nothing(descriptor, name, capfd):
    os.write(descriptor, b"before ")
    write_output(Path(name), b"new")
    os.write(descriptor, b" after")
    assert capfd.readouterr()[descriptor - 1] == "before new after"


def test_standard_output_may_be_closed_but_not_full(monkeypatch):
    reader, writer = os.pipe()
    monkeypatch.setattr(output_files, "_STANDARD_STREAMS", [writer])
    with open_output(Path(f"/dev/fd/{writer}")) as file:
        os.close(reader)
        file.write(b"discarded")
    os.close(writer)
    with Path("/dev/full").open("wb") as full:
        monkeypatch.setattr(output_files, "_STANDARD_STREAMS", [full.fileno()])
        with pytest.raises(OutputError, match="No space"):
            write_output(Path("/dev/full"), b"new")


@pytest.mark.parametrize("number", [errno.EBUSY, errno.EPERM, None])
def test_a_file_that_cannot_be_replaced_is_overwritten(number, monkeypatch):
    if number is None:  # The directory is closed.
        monkeypatch.setattr(os, "access", lambda *_: False)
    else:
        monkeypatch.setattr(os, "replace", failing(number))
    inode = FILE.stat().st_ino
    write_output(FILE, b"new", 0o600)
    assert (list_files(), FILE.stat().st_ino, mode_of(FILE)) == ({"file": "new"}, inode, 0o600)

    def copy_a_part(_, target):
        target.write_text("cut")
        failing(errno.ENOSPC)()

    monkeypatch.setattr(shutil, "copyfile", copy_a_part)
    monkeypatch.setattr(shutil, "copymode", failing(errno.EPERM))  # As for another user's file.
    with pytest.raises(OutputError, match="No space"):
        write_output(FILE, b"newer")
    assert list_files() == {"file": "new"}


def test_another_failure_of_the_renaming_leaves_the_older_file(monkeypatch):
    monkeypatch.setattr(os, "replace", failing(errno.ENOSPC))
    with pytest.raises(OutputError, match=r"^file: .*No space"):
        write_output(FILE, b"new")
    assert list_files() == {"file": "older"}


def test_a_directory_has_one_writer_under_all_its_names():
    Path("link").symlink_to("out")
    with lock_directories(Path("out"), None, Path("out").absolute()), lock_directories(Path("other")):
        with pytest.raises(StateError, match="link: another command is writing there"), lock_directories(Path("link")):
            pass
        assert not list(Path("out").iterdir())
    with lock_directories(Path("link")):
        pass


def test_a_file_system_without_locks_takes_outputs(monkeypatch):
    monkeypatch.setattr("fcntl.flock", failing(errno.ENOLCK))
    with lock_directories(Path()):
        write_output(FILE, b"new")
    assert list_files() == {"file": "new"}


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_worker_does_not_keep_the_lock():
    (started, on_start), (ended, on_end) = os.pipe(), os.pipe()
    with lock_directories(Path()):
        if not (child := os.fork()):
            os.write(on_start, b".")
            os.read(ended, 1)
            os._exit(0)
        os.read(started, 1)
    try:
        with lock_directories(Path()):
            pass
    finally:
        os.write(on_end, b".")
        os.waitpid(child, 0)
        for descriptor in (started, on_start, ended, on_end):
            os.close(descriptor)
