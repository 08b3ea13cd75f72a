"""A manager of an earlier release keeps its plugins while the package is replaced on disk."""

import subprocess
import sys
from ast import literal_eval

import pytest
from fleet.earlier_release import PACKAGES, ROOT, unpack_release
from test_plugin_process import HONEST

SUBCLASSES = """
from swarmlab_strategies.binpack import BinPack

class Packing(BinPack):
    name = "packing"
    order = Strategy.order  # Release 0.5 cannot read this result from a process.

from swarmlab_strategies.best_fit import BestFit

class Fitting(BestFit):
    name, aim = "fitting", "pack"

class Delegating(Roomiest):
    name = "delegating"

    def place(self, groups, view):
        assert all(view.move_targets(task).any() for task in view.all_tasks())
        return super().place(groups, view)
"""
PLUGIN = """
from swarmlab.plugin import Refusals, hookimpl

@hookimpl
def swarmlab_filter(nodes, view):
    assert all(nodes.tasks_of(f"other{number}").sum() == 0 for number in range(8))
    return Refusals(nodes.label("node.id") == "n0", "reserved")
"""
MANAGER = """
import os, sys, time
from swarmlab.edges.plugins.plugin_process import PluginProcess
from swarmlab.plugin import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

process = PluginProcess(time.monotonic_ns)
names = "Roomiest", "Careful", "Packing", "Fitting", "Delegating"
load = lambda: [Host.load(f"./honest.py:{name}", ["./reserved.py"], watch=process, strict=True) for name in names]

def place(host):
    services = [a_service(name) for name in ("web", "api")]
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(4)], *services, host=host)
    for service in services:
        harness.create(*tasks_of(service, 3))
    return dict(harness.on())

hosts = load()
print([*map(place, hosts)])
os.rename("93b44606", "earlier")
os.rename("present", "93b44606")
process.close()
print([*map(place, hosts)])
print([*map(place, load())])
process.close()
"""


def test_a_new_process_decides_as_the_earlier_one(tmp_path):
    release = unpack_release("93b44606", tmp_path)
    (tmp_path / "present").mkdir()
    for folder, package in PACKAGES.items():
        (tmp_path / "present" / package).symlink_to(ROOT / folder)
    (tmp_path / "honest.py").write_text(HONEST + SUBCLASSES)
    (tmp_path / "reserved.py").write_text(PLUGIN)
    words, environment = [sys.executable, "-c", MANAGER], {"PYTHONPATH": str(release)}
    done = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    before, restarted, reloaded = done.stdout.splitlines()
    assert before == restarted == reloaded
    assert [(each["n0"], sum(each.values())) for each in literal_eval(before)] == [(0, 6)] * 5


PLAIN = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_score(task, node):
    return task.name and node.free_cpus - len(node.tasks) - node.count("web")
"""
LATER_MANAGER = """
import os, time
from swarmlab.plugin import Host
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

process, web = PluginProcess(time.monotonic_ns), a_service("web", 5)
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
from swarmlab_strategies.first_fit import FirstFit
from swarmlab_strategies.round_robin import RoundRobin

class Roomiest(RoundRobin):
    name = "roomiest"

    def place(self, groups, view):
        FirstFit().score(groups[0], view.nodes, view)
        return super().place(groups, view)
"""


@pytest.mark.parametrize(("commit", "strategy"), [("6ce3937f", HONEST), ("b36327f6", CACHING)], ids=["0.6", "0.10"])
def test_a_later_manager_keeps_its_plugins(commit, strategy, tmp_path):
    release = unpack_release(commit, tmp_path).rename(tmp_path / "release")
    (tmp_path / "present").mkdir()
    for folder, package in PACKAGES.items():
        (tmp_path / "present" / package).symlink_to(ROOT / folder)
    (tmp_path / "honest.py").write_text(strategy)
    (tmp_path / "mine.py").write_text(PLAIN)
    words, environment = [sys.executable, "-c", LATER_MANAGER], {"PYTHONPATH": str(release)}
    done = subprocess.run(words, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.stdout.splitlines() == ["{'large': 4, 'small': 1}"] * 3, done.stderr
