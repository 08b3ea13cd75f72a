"""A manager of the last release keeps its plugins while the package is replaced on disk."""

import subprocess
import sys

import pytest
from compat.releases import RELEASES
from fleet.earlier_release import PACKAGES, ROOT, unpack_release
from test_plugin_process import HONEST

PLAIN = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_score(task, node):
    return task.name and node.free_cpus - len(node.tasks) - node.count("web")
"""
#: The last release starts its plugin process in this way in every live cluster.
START = """
import time
from swarmlab.edges.live_plugin_server import start_plugin_server
from swarmlab.edges.log_output import configure_logging
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess

configure_logging()
process = PluginProcess(time.monotonic_ns, start_plugin_server)
"""
LATER_MANAGER = """
import os
from swarmlab.plugin import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

web = a_service("web", 5)
nodes = [a_node("small"), a_node("large", cpus=9)]
load = lambda: Host.load("./honest.py:Roomiest", ["./mine.py"], watch=process, strict=True)
place = lambda host: print(SchedulerHarness(nodes, web, tasks_of(web, 5), host=host).on())
place(host := load())
os.rename("release", "earlier")
os.rename("present", "release")
process.close()
place(host)
place(load())
process.close()
"""


CACHING = """
from swarmlab_strategies.round_robin import RoundRobin

class Roomiest(RoundRobin):
    name = "roomiest"

    def place(self, groups, view):
        assert view.serial
        return super().place(groups, view)
"""
#: Only the new `FirstFit` reads the task table.
WITH_TASK_TABLE = """
from swarmlab_strategies.first_fit import FirstFit

class Roomiest(FirstFit):
    name = "roomiest"
"""


MOVER = """
from swarmlab.plugin import Strategy

class Mover(Strategy):
    name = "mover"

    def rebalance(self, cluster):
        return [task.move_to(task.targets[0]) for task in cluster.movable_tasks]
"""
MOVING_MANAGER = """
import os
from msgspec.structs import replace
from swarmlab import api
from swarmlab.plugin import Host, Trigger
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

web = a_service("web", 20)
host = Host.load("./mover.py", [], watch=process, strict=True)
running = api.TaskStatus(state=api.TaskState.RUNNING)
tasks = [replace(a_task(f"web.{slot}", web, node="old", slot=slot), status=running) for slot in range(1, 21)]
view = SchedulerHarness([a_node("old"), a_node("new")], web, tasks).seen()
os.rename("release", "earlier")
os.rename("present", "release")
process.close()
print(*[move.to for move in host.rebalance(view, Trigger("manual")).moves])
process.close()
"""


def run_last_release(manager, tmp_path):
    """Run a script that replaces the folder `release`, from which it runs, by `present`."""
    release = unpack_release(RELEASES[-1].commit, tmp_path).rename(tmp_path / "release")
    (tmp_path / "present").mkdir()
    for folder, package in PACKAGES.items():
        (tmp_path / "present" / package).symlink_to(ROOT / folder)
    words, environment = [sys.executable, "-c", START + manager], {"PYTHONPATH": str(release)}
    return subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True)


def test_a_later_manager_keeps_its_mover(tmp_path):
    (tmp_path / "mover.py").write_text(MOVER)
    done = run_last_release(MOVING_MANAGER, tmp_path)
    assert done.stdout.split() == ["new"] * 20, done.stderr


@pytest.mark.parametrize("strategy", [HONEST, CACHING], ids=["own", "shipped"])
def test_a_later_manager_keeps_its_plugins(strategy, tmp_path):
    (tmp_path / "honest.py").write_text(strategy)
    (tmp_path / "mine.py").write_text(PLAIN)
    done = run_last_release(LATER_MANAGER, tmp_path)
    assert done.stdout.splitlines() == ["{'large': 4, 'small': 1}"] * 3, done.stderr


def test_the_task_table_is_refused_until_the_daemon_is_restarted(tmp_path):
    (tmp_path / "honest.py").write_text(WITH_TASK_TABLE)
    (tmp_path / "mine.py").write_text(PLAIN)
    done = run_last_release(LATER_MANAGER, tmp_path)
    assert len(done.stdout.splitlines()) == 1, "the placement before the upgrade"
    assert "view.stored_tasks needs a newer manager; restart the daemon to finish its upgrade" in done.stderr
