"""A plugin has the same effects in its own process as in the caller's, however the run ends."""

import gzip
import os
import signal
import socket
import sqlite3
import subprocess
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

import pytest

from swarmlab.api import PluginError
from swarmlab.laboratory.experiment.execution.candidate_process import open_catalog, release_libraries
from swarmlab.laboratory.experiment.runs import OWN_FILES, CandidateLimits
from swarmlab.plugin_host.processes.plugin_process import PLUGIN_SERVER
from swarmlab.plugin_host.processes.process_connection import ProcessConnection
from swarmlab.plugin_host.processes.process_exit import _OpenFiles

pytestmark = pytest.mark.slow

SWARMLAB = sys.executable, "-m", "swarmlab"
INPUTS = "--cluster=2x16cpu/64GiB", "--workload=poisson:tasks=3,cpu=1,memory=1GiB"
PLUGIN = """
import atexit, gzip, logging.handlers, os, sqlite3, tempfile, threading, time, warnings
from pathlib import Path
from swarmlab.plugin import hookimpl
rows = []
{}
@hookimpl
def swarmlab_observe(decision):
    for _ in decision.placed:
        rows.append(row := f"row{{len(rows)}} ")
        {}
"""
ROWS = ["row0", "row1", "row2"]
WRITE = "out.write(row)"
SAVE = "Path(NAME).write_text(''.join(rows))"


def read_gzip(path):
    return gzip.decompress(path.read_bytes()).decode()


def read_database(path):
    assert not path.with_name(f"{path.name}-wal").exists(), "it was closed"
    with closing(sqlite3.connect(path)) as database:
        return "".join(row for (row,) in database.execute("select * from t"))


def read_warnings(path):
    lines = path.with_name("stderr").read_text().splitlines()
    return "".join(line.partition("UserWarning:")[2] for line in lines)


#: {name of a plugin and its output: (its code at the import, that for each row, reader of the output)}
EFFECTS = {
    "plain": ("out = open(NAME, 'w')", WRITE, Path.read_text),
    "packed": ("out = gzip.open(NAME, 'wt')", WRITE, read_gzip),
    "in_class": ("class Log: out = gzip.open(NAME, 'wt')", f"Log.{WRITE}", read_gzip),
    "in_cycle": ("ring = [gzip.open(NAME, 'wt')]; ring.append(ring)", "ring[0].write(row)", read_gzip),
    "in_library": ("out = gzip.open(NAME, 'wt'); logging.root.addFilter(lambda _: out)", WRITE, read_gzip),
    "finalizer": (
        "out = open(NAME, 'w')\nclass Log:\n    def __del__(self): out.writelines(rows)\nlog = Log()",
        "pass",
        Path.read_text,
    ),
    "database": (
        "db = sqlite3.connect(NAME); db.executescript('pragma journal_mode=wal; create table if not exists t(x)')",
        "db.execute('insert into t values(?)', [row]); db.commit()",
        read_database,
    ),
    "temporary": (
        "home = tempfile.TemporaryDirectory('.tmp', dir='.'); out = open(NAME, 'w')",
        "Path(home.name, row).touch(); out.write(row)",
        Path.read_text,
    ),
    "handler": (f"atexit.register(lambda: {SAVE})", "pass", Path.read_text),
    "last_row": ("out = open(NAME, 'w'); atexit.register(lambda: out.writelines(rows))", "pass", Path.read_text),
    "thread": (
        f"threading.Thread(target=lambda: (threading.main_thread().join(), {SAVE})).start()",
        "pass",
        Path.read_text,
    ),
    "logged": (
        "log = logging.getLogger(NAME)\n"
        "log.addHandler(logging.handlers.MemoryHandler(99, target=logging.FileHandler(NAME)))",
        "log.warning(row)",
        Path.read_text,
    ),
    "warned": ("", "warnings.warn(row)", read_warnings),
}
HANG = "Path('hangs').touch(); time.sleep(600)"
#: {name: (code of the last plugin after the last row, exit code)}
ENDS = {"finished": ("pass", 0), "failed": ("1 / 0", 7), "interrupted": (HANG, 130), "timed out": (HANG, 7)}


def run(folder, *words, interrupts=False):
    """Return the exit code of a command. `interrupts`: press Ctrl-C when a plugin hangs."""
    with (folder / "stderr").open("w") as errors:
        process = subprocess.Popen([*SWARMLAB, *words, *INPUTS], cwd=folder, stderr=errors, start_new_session=True)
    try:
        while interrupts and not (folder / "hangs").exists() and process.poll() is None:
            time.sleep(0.05)
        if interrupts:
            os.killpg(process.pid, signal.SIGINT)
        return process.wait()
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize(
    ("end", "flag"),
    [
        *((end, flag) for end in ("finished", "failed", "interrupted") for flag in ("--debug", "-q")),
        ("timed out", "--decision-timeout=3s"),
    ],
)
def test_the_effects_are_equal_in_both_processes(end, flag, tmp_path):
    for name, (start, each, _) in EFFECTS.items():
        (tmp_path / f"{name}.py").write_text(PLUGIN.format(f"NAME = {name!r}\n{start}", each))
    last, wanted = ENDS[end]
    (tmp_path / "last.py").write_text(PLUGIN.format("", f"if len(rows) == 3: {last}"))
    plugins = [f"--plugin=./{name}.py" for name in (*EFFECTS, "last")]
    code = run(tmp_path, "sim", "run", flag, *plugins, interrupts=end == "interrupted")
    errors = (tmp_path / "stderr").read_text()
    assert code == wanted, errors
    found = {name: read(tmp_path / name).split() for name, (_, _, read) in EFFECTS.items()}
    assert found == dict.fromkeys(EFFECTS, ROWS)
    assert not list(tmp_path.glob("*.tmp"))
    assert "was killed" not in errors
    assert "Exception ignored" not in errors


@pytest.mark.parametrize(("jobs", "end"), [(1, "finished"), (2, "finished"), (2, "interrupted")])
def test_each_run_of_an_experiment_exits_once(jobs, end, tmp_path):
    start = "import numpy.polynomial\nout = gzip.open(f'{os.getpid()}.gz', 'wt'); atexit.register(out.write, 'end')"
    (tmp_path / "mine.py").write_text(PLUGIN.format(start, f"{WRITE}\n        if len(rows) == 3: {ENDS[end][0]}"))
    words = "ab", "--candidate-plugin=./mine.py", "--seeds=3", "--no-cache", f"--jobs={jobs}"
    run(tmp_path, *words, interrupts=end == "interrupted")
    found = [read_gzip(path).split() for path in tmp_path.glob("*.gz")]
    assert found.count([*ROWS, "end"]) in ((3,) if end == "finished" else (1, 2))
    assert "Traceback" not in (tmp_path / "stderr").read_text()


def test_a_fork_server_ends_quietly_if_its_owner_leaves_a_message_unread():
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        theirs.send(b"1")
        ours.close()
        command = sys.executable, "-m", "swarmlab.plugin_host.processes.plugin_fork_server"
        ended = subprocess.run(command, stdin=theirs, capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.fixture
def waits(monkeypatch):
    """The seconds that each plugin process has got to exit."""
    found, close = [], ProcessConnection.close
    monkeypatch.setattr(ProcessConnection, "close", lambda self, seconds: found.append(seconds) or close(self, seconds))
    return found


def load(file, limits):
    """Load a plugin in a process, end that, and check that it is gone."""
    with open_catalog([str(file)], limits) as catalog:
        catalog.loader.load_plugin(str(file))
        pid = catalog.loader._connection.pid
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_a_handler_that_never_returns_is_waited_for_once(tmp_path, waits, caplog):
    start = f"out = open('{tmp_path}/out', 'a'); out.write('row'); atexit.register(time.sleep, 600)"
    (file := tmp_path / "mine.py").write_text(PLUGIN.format(start, "pass"))
    load(file, OWN_FILES)
    assert (tmp_path / "out").read_text() == "row"
    load(file, OWN_FILES)
    release_libraries()
    file.write_text(PLUGIN.format("", "pass"))
    load(file, OWN_FILES)
    load(file, OWN_FILES)
    assert waits == [5, 0.2, 5, 5]
    assert caplog.text.count("exit handler still ran after 5 s") == 1


@pytest.mark.parametrize(("end", "why"), [("os._exit(9)", "code 9"), ("os.kill(os.getpid(), 15)", "SIGTERM|signal 15")])
def test_an_exit_code_is_told_from_a_signal(end, why, tmp_path):
    (file := tmp_path / "mine.py").write_text(
        PLUGIN.format(f"import signal; signal.signal(15, signal.SIG_DFL); {end}", "pass")
    )
    with pytest.raises(PluginError, match=why):
        load(file, OWN_FILES)


def test_the_standard_streams_stay_open_for_later_finalizers(tmp_path):
    with open(1, "w", closefd=False) as out, open(2, "w", closefd=False) as errors, (tmp_path / "own").open("w") as own:
        _OpenFiles([out, errors, own])
        assert [out.closed, errors.closed, own.closed] == [False, False, True]


def test_confined_code_gets_no_time_to_exit(tmp_path, waits):
    (file := tmp_path / "mine.py").write_text(PLUGIN.format("atexit.register(time.sleep, 600)", "pass"))
    load(file, CandidateLimits(confined=True))
    assert waits == [0]


def test_ctrl_c_leaves_no_process_that_ignores_signals(tmp_path):
    start = "import signal\nfor one in signal.SIGINT, signal.SIGALRM: signal.signal(one, signal.SIG_IGN)"
    (tmp_path / "mine.py").write_text(PLUGIN.format(start, f"Path(f'{{os.getpid()}}.pid').touch(); {HANG}"))
    assert run(tmp_path, "ab", "--candidate-plugin=./mine.py", "--no-cache", "--jobs=2", interrupts=True) == 130
    assert {Path("/proc", file.stem).exists() for file in tmp_path.glob("*.pid")} == {False}


def test_a_process_that_has_ended_gets_no_signal(monkeypatch):
    """Another process may have its number by now."""
    connection = ProcessConnection(PLUGIN_SERVER.start, lambda: 60)
    connection.wait_until_ready({})
    connection.write(b"no message")
    assert connection._process.wait(60) == 1
    monkeypatch.setattr(os, "kill", lambda *_: pytest.fail("it got a signal"))
    assert not connection.close(5)
