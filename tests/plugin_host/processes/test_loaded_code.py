"""A reload releases the replaced code and nothing else."""

import gzip
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from copy import copy
from pathlib import Path

import pytest

from swarmlab.api import SECOND, PluginError, UnknownPlugin
from swarmlab.control_plane.node.plugin_admin import PluginAdmin
from swarmlab.plugin import Group
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import CallLimits, PluginProcess
from swarmlab.plugin_host.reload import replace_code
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

pytestmark = pytest.mark.slow

COMMON = """
import atexit, gzip, os, typing, weakref
from pathlib import Path
from swarmlab.plugin import Strategy, hookimpl

NAME = Path(__file__).stem + Path("version").read_text()
events = os.open("events", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
os.write(events, f"load-{NAME} ".encode())

class Model:
    def copy(self): ...

model: typing.Optional[Model] = Model()
weakref.finalize(model, os.write, events, f"free-{NAME} ".encode())
out = gzip.open(NAME, "wt")
out.write("row")
atexit.register(lambda: os.write(events, f"exit-{NAME} ".encode()))
atexit.unregister(atexit.register(lambda: os.write(events, b"unregistered ")))
assert "unloadable" not in NAME
DIVISOR = "faulty" not in NAME
"""
PLUGIN = """
@hookimpl
def swarmlab_score(node):
    return node.free_cpus / DIVISOR
"""
STRATEGY = """
class Mine(Strategy):
    name = "mine"

    def score(self, node):
        return node.free_cpus / DIVISOR
"""


@pytest.mark.parametrize("name", ["mine", "rules"])
def test_only_the_unused_version_is_released(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for file, code in {"mine": STRATEGY, "rules": PLUGIN, "other": PLUGIN}.items():
        (tmp_path / f"{file}.py").write_text(COMMON + code)
    version, events = tmp_path / "version", tmp_path / "events"
    version.write_text("1")
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host, web = Host.load("./mine.py", ["./rules.py", "./other.py"], watch=process), a_service("web", 9)
        harness = SchedulerHarness([a_node(f"n{number}") for number in range(40)], web, host=host)
        admin = PluginAdmin(host, harness.scheduler, lambda *_: None, lambda: harness.now)

        def reload(text):
            harness.create(a_task(text, web))
            assert harness.task(text).node_id
            version.write_text(text)
            events.write_text("")
            admin.reload(harness.view, name, "me")

        for old, new, broken in ("1", "2", "faulty"), ("2", "3", "unloadable"):
            reload(new)
            load = f"load-{name}{new}"
            assert events.read_text().split() == [f"exit-{name}{old}", f"free-{name}{old}", load]
            assert gzip.decompress((tmp_path / f"{name}{old}").read_bytes()) == b"row"
            file = tmp_path / f"{name}.py"
            source = file.read_text()
            file.write_text(source.replace('Path("version").read_text()', repr(broken)))
            events.write_text("")
            with pytest.raises(PluginError, match=f"old code of {name} is kept, but its state was reset"):
                admin.reload(harness.view, name, "me")
            tried = [f"{event}-{name}{broken}" for event in ("load", "exit", "free")]
            assert events.read_text().split() == [f"exit-{name}{new}", f"free-{name}{new}", *tried, load]
            file.write_text(source)
        assert len(process._connection.created) == 3
        assert not host.caller.pop_faults()
        events.write_text("")
    last = [f"{file}{3 if file == name else 1}" for file in ("mine", "other", "rules")]
    assert sorted(events.read_text().split()) == [f"{event}-{file}" for event in ("exit", "free") for file in last]
    assert [gzip.decompress((tmp_path / file).read_bytes()) for file in last] == [b"row"] * 3


def test_a_reload_without_files_starts_no_process():
    process = PluginProcess(time.monotonic_ns, lambda _: pytest.fail("it was started"))
    with pytest.raises(UnknownPlugin):
        replace_code(Host.load(watch=process), "", None)


SCRIPT = """
import atexit, gzip, os, shutil, threading, time, weakref
from pathlib import Path
from swarmlab.plugin import Strategy, hookimpl
from pack import helper
V = Path("version").read_text()
{}
@hookimpl
def swarmlab_score(node):
    {}
    return 1
"""


@pytest.fixture
def running(tmp_path, monkeypatch):
    """Runs the plugins a and b of one package, calls them before and after the block, and checks that b lives on."""
    monkeypatch.chdir(tmp_path)

    @contextmanager
    def run(setup, score="pass", strategy="spread"):
        Path("pack").mkdir()
        files = {
            "version": "1",
            "pack/__init__.py": "",
            "pack/helper.py": "import logging as l, pack.deep\nl.getLogger('mine').addHandler(l.FileHandler('shared'))",
            "pack/deep.py": "import atexit\nalive = [1]\natexit.register(alive.clear)",
            "pack/a.py": SCRIPT.format(setup, score),
            "pack/b.py": SCRIPT.format("os.mkdir('once')", "assert helper.pack.deep.alive"),
        }
        for file, text in files.items():
            Path(file).write_text(text)
        with closing(PluginProcess(time.monotonic_ns)) as process:
            limits, web = FaultPolicy(decision=2 * SECOND, hook=2 * SECOND), a_service("web", 9)
            host = Host.load(strategy, ["./pack/a.py", "./pack/b.py"], watch=process, limits=limits)
            harness = SchedulerHarness([a_node("n1"), a_node("n2")], web, host=host)
            admin = PluginAdmin(host, harness.scheduler, lambda *_: None, lambda: harness.now)
            harness.create(a_task("before", web))
            Path("version").write_text("2")
            pid = process._connection.pid
            yield lambda: admin.reload(harness.view, "a", "me")
            view = harness.scheduler.view_for(harness.view, harness.now, host)
            view.score_parts(view.group_of(web.id))
            assert (process._connection.pid, list(host.caller.pop_faults())) == (pid, [])

    return run


SAME_FILES = """
os.makedirs("scratch", exist_ok=True)
atexit.register(shutil.rmtree, "scratch")
out = gzip.open("rows", "at")
out.write(V)
state = Path("state").read_text() if os.path.exists("state") else ""
atexit.register(lambda: Path("state").write_text(state + V))
threading.Thread(target=threading.Event().wait, daemon=True).start()
"""


def test_the_new_version_takes_over_the_files_of_the_old_one(running):
    with running(SAME_FILES, "Path('scratch/x').touch()") as reload:
        reload()
    assert gzip.decompress(Path("rows").read_bytes()) == Path("state").read_bytes() == b"12"


def test_a_failed_reload_damages_no_file(running):
    with running(SAME_FILES, "Path('scratch/x').touch()") as reload:
        Path("pack/a.py").write_text(SCRIPT.format(f"V = 'x'{SAME_FILES}1 / 0", "pass"))
        with pytest.raises(PluginError, match="ZeroDivisionError"):
            reload()
    assert gzip.decompress(Path("rows").read_bytes()) == Path("state").read_bytes() == b"1x2"


@pytest.mark.parametrize(("file", "text"), [("a.py", "def f(:"), ("deep.py", "return"), ("a.py", None)])
def test_a_syntax_error_or_a_missing_file_resets_nothing(running, file, text):
    with running("", "assert V == '1'") as reload:
        Path("pack", file).unlink()
        if text:
            Path("pack", file).write_text(text)
        with pytest.raises(PluginError, match=f"Error: .*{file}.*nothing was reloaded"):
            reload()


def test_the_error_says_if_the_old_code_no_longer_loads(running):
    with running("assert V != '2'") as reload:
        with pytest.raises(PluginError, match=r"no longer loads either.*without that code.*plugin reload") as caught:
            reload()
        assert str(caught.value).count("AssertionError") == 1
        Path("version").write_text("3")
        reload()


LOCK = "import fcntl\nlock = open('lock', 'a')\nfcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)"
HELD = {
    "lock": LOCK,
    "socket": "import socket as s\nif not hasattr(s, 'mine'): s.mine = s.socket(s.AF_UNIX); s.mine.bind('socket')",
    "database": "import sqlite3\ndb = sqlite3.connect('db', timeout=0)\ndb.execute('begin exclusive')",
}


@pytest.mark.parametrize("held", HELD)
def test_code_that_only_one_process_can_import_is_reloaded(running, held):
    with running(HELD[held], "Path('used').write_text(V)") as reload:
        assert reload() == ("a",)
        Path("used").unlink()
    assert Path("used").read_text() == "2"


def test_code_with_a_lock_still_has_a_dry_run(running):
    with running(LOCK.replace("lockf", "flock"), "Path('old').touch()") as reload:
        Path("old").unlink()
        Path("pack/a.py").write_text(Path("pack/a.py").read_text().replace("Path('old').touch()", "1 / 0"))
        with pytest.raises(PluginError, match="ZeroDivisionError"):
            reload()
    assert Path("old").exists()


@pytest.mark.parametrize("fault", ["os._exit(1)", "time.sleep(99)"])
@pytest.mark.parametrize("place", ["import os, time\n", "    return "], ids=["import", "hook"])
def test_the_old_code_returns_after_the_new_one_has_ended_the_process(tmp_path, fault, place):
    source = f"from swarmlab.plugin import hookimpl\nimport os, time\n0\nDIVISOR = -1{PLUGIN}"
    (file := tmp_path / "a.py").write_text(source)
    with closing(PluginProcess(time.monotonic_ns)) as process:
        limits, web = FaultPolicy(decision=2 * SECOND, hook=2 * SECOND), a_service("web", 9)
        host = Host.load("spread", [str(file)], watch=process, limits=limits)
        harness = SchedulerHarness([a_node("n1", cpus=8), a_node("n2", cpus=2)], web, host=host)
        file.write_text(source.replace(place, f"{place}{fault} or "))
        with pytest.raises(PluginError, match="its state was reset"):
            replace_code(host, "a", lambda new: harness.scheduler.view_for(harness.view, harness.now, new))
        harness.create(a_task("t", web))
        assert harness.task("t").node_id == "n2"


def test_only_the_log_handlers_of_replaced_code_are_removed(running):
    setup = """
import logging.handlers
logging.basicConfig(filename="all", format="%(message)s")
log = logging.getLogger("mine")
atexit.register(log.error, V)
log.addHandler(logging.handlers.MemoryHandler(9, 99, logging.FileHandler("own")))
"""
    with running(setup) as reload:
        reload()
    assert [Path(file).read_text().split() for file in ("own", "all")] == [["1", "2"]] * 2
    assert Path("shared").read_text().split() == ["1", "2", "2"]  # b still uses the first import of the helper.


def test_an_endless_exit_handler_is_interrupted(running):
    with running("atexit.register(Path(V).touch)\nif V == '1': atexit.register(time.sleep, 99)") as reload:
        reload()
        assert Path("1").exists()


def test_a_worker_thread_waits_for_the_exit_of_a_copy(tmp_path):
    handler = f"atexit.register(lambda: time.sleep(1.2) or os.mkdir({str(tmp_path / 'done')!r}))"
    (tmp_path / "a.py").write_text(f"import atexit, os, time\nfrom swarmlab.plugin import hookimpl\n{handler}{PLUGIN}")
    process = copy(PluginProcess(time.monotonic_ns))
    process.load_plugin(str(tmp_path / "a.py"))
    with ThreadPoolExecutor() as pool:
        pool.submit(process.close).result()
    assert (tmp_path / "done").exists()


def test_a_reload_imports_no_library_again(running):
    with running("if not hasattr(time, 'is_warm'): time.is_warm = os.mkdir('imported')") as reload:
        assert reload() == ("a",)


def test_a_view_of_another_class_gets_no_formula(tmp_path):
    (file := tmp_path / "a.py").write_text(f"from swarmlab.plugin import hookimpl\nDIVISOR = 1{PLUGIN}")
    with closing(PluginProcess(time.monotonic_ns)) as process:
        plugin, _ = process.load_plugin(str(file))
        assert plugin.swarmlab_score.find_remote().evaluate(Group(id="web"), object()) is None


def test_a_shortened_exit_does_not_repeat_the_warning(tmp_path, caplog):
    endless = "import atexit, time\natexit.register(time.sleep, 99)\nfrom swarmlab.plugin import hookimpl\n"
    (tmp_path / "a.py").write_text(endless + PLUGIN)
    with closing(PluginProcess(time.monotonic_ns, limits=CallLimits(exit_seconds=0.2))) as process:
        process.load_plugin(str(tmp_path / "a.py"))
    assert (process.has_hung_at_exit, caplog.text) == (True, "")
