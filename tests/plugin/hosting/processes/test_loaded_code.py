"""A reload releases the replaced code and nothing else."""

import gzip
import time
from contextlib import closing

import pytest

from swarmlab.api import PluginError
from swarmlab.control_plane.node.plugin_admin import PluginAdmin
from swarmlab.plugin import Host
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
from swarmlab.plugin.hosting.reload import releasing_code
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
            assert events.read_text().split() == [f"load-{name}{new}", f"exit-{name}{old}", f"free-{name}{old}"]
            assert gzip.decompress((tmp_path / f"{name}{old}").read_bytes()) == b"row"
            with pytest.raises(PluginError):
                reload(broken)
            assert events.read_text().split() == [f"load-{name}{broken}", f"free-{name}{broken}"]
        assert len(process._connection.created) == 3
        assert not host.caller.pop_faults()
        events.write_text("")
    last = [f"{file}{3 if file == name else 1}" for file in ("mine", "other", "rules")]
    assert sorted(events.read_text().split()) == [f"{event}-{file}" for event in ("exit", "free") for file in last]
    assert [gzip.decompress((tmp_path / file).read_bytes()) for file in last] == [b"row"] * 3


def test_a_reload_without_files_starts_no_process():
    process = PluginProcess(time.monotonic_ns, lambda _: pytest.fail("it was started"))
    with releasing_code(Host.load(watch=process)):
        assert process.read_memory() == 0
