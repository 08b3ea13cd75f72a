"""If neither the new nor the old code of a plugin loads, no task starts on a node that its rules might forbid."""

import time
from contextlib import closing
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.cli.laboratory.plugin.commands import state_of
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.control_plane.node.plugin_admin import PluginAdmin
from swarmlab.control_plane.node.policy_keeper import PolicyKeeper
from swarmlab.framework.component import TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader
from swarmlab.plugin import PluginError
from swarmlab.plugin_host.calls.circuit_breaker import PluginTimeout
from swarmlab.plugin_host.hook_calls import FailedImport
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.reload import restore_unloaded
from swarmlab.scheduling.scheduler.scheduler import QUEUE_TICK
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

HEAD = """
from pathlib import Path
from swarmlab.plugin import Limit, apart, hookimpl

CLOSED = Path("closed").read_text()
assert CLOSED != "typo"

@hookimpl
"""
HARD = {
    "filter": "def swarmlab_filter(node):\n    return node.id != CLOSED",
    "limit": "def swarmlab_limit(nodes):\n    return Limit([int(each == CLOSED) for each in nodes.ids], [9, 0], 'no')",
    "term": "def swarmlab_affinity():\n    return f'node.id!={CLOSED}'",
}
SOFT = {
    "score": "def swarmlab_score(node):\n    return node.id != CLOSED",
    "term": "def swarmlab_affinity():\n    return apart('web', 'web', hard=False)\nhas_only_soft_terms = True",
}
WEB = a_service("web", 9)


class Cluster:
    """The nodes n1 and n2, of which the plugin `mine` closes the first. The plugin `other` reads no file."""

    def __init__(self, process, code):
        Path("closed").write_text("n1")
        Path("mine.py").write_text(HEAD + code)
        Path("other.py").write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_score(node): ...\n")
        self.host = Host.load("spread", ["./mine.py", "./other.py"], watch=process)
        self.harness = harness = SchedulerHarness([a_node("n1"), a_node("n2")], WEB, host=self.host)

        def give_turn():
            harness.runner.post(harness.scheduler.name, TimerFired(QUEUE_TICK))

        self.admin = PluginAdmin(self.host, harness.scheduler, lambda *_: None, lambda: harness.now, give_turn)

    def reload(self, closed, name="mine"):
        Path("closed").write_text(closed)
        self.admin.reload(self.harness.view, name, "me")

    def start(self, name, **more):
        self.harness.create(a_task(name, WEB, **more))
        return self.harness.task(name)


@pytest.fixture
def start_cluster(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with closing(PluginProcess(time.monotonic_ns)) as process:
        yield lambda code: Cluster(process, code)


@pytest.mark.parametrize(("code", "rules"), [(HARD["filter"], ["mine"]), (SOFT["score"], [])], ids=["hard", "soft"])
def test_the_old_code_returns_without_a_reload(start_cluster, code, rules):
    cluster = start_cluster(code)
    host = cluster.host
    with pytest.raises(PluginError):
        cluster.reload("typo")
    assert (restore_unloaded(host), [*host.unloaded_code], [*host.unloaded_rules]) == ([], ["mine"], rules)
    Path("closed").write_text("n1")
    host.registry.disable({"mine"})
    assert restore_unloaded(host) == []
    host.registry.disable(())
    assert (restore_unloaded(host), host.unloaded_code, host.unloaded_rules) == (["mine"], {}, {})
    assert cluster.start("after").node_id == "n2"

    with pytest.raises(PluginError):
        cluster.reload("typo")
    cluster.reload("n1")
    assert host.unloaded_code == {}


def test_an_import_that_has_hung_is_only_tried_again_at_an_election():
    def hang():
        attempts.append(1)
        raise PluginTimeout("mine", "import", 5 * 10**9)

    host, attempts, reports = Host.load(), [], []
    host.unloaded_code = {"mine": FailedImport(hang, PluginError("mine", "", "https://me:secret@host/" + "x" * 999))}
    host.unloaded_rules = {"mine": ""}
    own = OwnPolicy(host, names_strategy=False, on_change=lambda: reports.append(own.report.unloaded))
    assert (len(own.report.unloaded["mine"]), "secret" in own.report.unloaded["mine"]) == (300, False)
    keeper, counts = PolicyKeeper(own, "m1"), []
    for event in TimerFired("import"), TimerFired("import"), BecameLeader(EMPTY), TimerFired("import"):
        keeper.step(event, 0)
        counts.append(len(attempts))
    assert counts == [1, 1, 2, 2]
    assert reports == [{"mine": "took longer than 5 s and was given up"}]
    assert "took longer" in host.unloaded_rules["mine"]


@pytest.mark.parametrize("rule", HARD)
def test_new_tasks_are_pending_until_a_reload_succeeds(start_cluster, rule):
    cluster = start_cluster(HARD[rule])
    cluster.start("before")
    for _ in range(2):
        with pytest.raises(PluginError, match=r"rules of mine, all new tasks stay pending, which also stops failover"):
            cluster.reload("typo")
    for task in cluster.start("new"), cluster.start("global", node="n1"):
        assert task.status.state is api.TaskState.PENDING
        assert "has left the rules of mine unknown" in task.status.err
    [row] = [each for each in cluster.host.list_plugins() if each.error or each.faults]
    assert (row.name, state_of(row), row.faults, "AssertionError" in row.error) == ("mine", "not loaded", (), True)
    cluster.reload("typo", "other")
    assert not cluster.harness.task("new").node_id
    cluster.reload("n1")
    assert cluster.harness.task("new").node_id == "n2"


@pytest.mark.parametrize("rule", SOFT)
def test_a_plugin_without_hard_rules_stops_no_task(start_cluster, rule):
    cluster = start_cluster(SOFT[rule])
    cluster.start("before")
    with pytest.raises(PluginError, match="places tasks without that code"):
        cluster.reload("typo")
    assert cluster.start("new").node_id


def test_terms_count_as_hard_without_a_declaration(start_cluster):
    cluster = start_cluster("def swarmlab_affinity():\n    return apart('web', 'web', hard=False)")
    cluster.start("before")
    with pytest.raises(PluginError, match="stay pending"):
        cluster.reload("typo")


def test_the_return_of_the_old_code_ends_the_wait(start_cluster):
    cluster = start_cluster(HARD["filter"])
    with pytest.raises(PluginError):
        cluster.reload("typo")
    cluster.start("new")
    Path("mine.py").write_text("1 / 0")
    with pytest.raises(PluginError, match="the old code of mine is kept"):
        cluster.reload("n1")
    assert cluster.harness.task("new").node_id == "n2"


def test_a_service_from_the_time_without_the_old_code_gets_its_terms(start_cluster):
    cluster = start_cluster(HARD["term"])
    with pytest.raises(PluginError):
        cluster.reload("typo")
    cluster.harness.create(a_service("later", 1))
    cluster.start("new")
    Path("mine.py").write_text("1 / 0")
    with pytest.raises(PluginError, match="is kept"):
        cluster.reload("n1")
    assert cluster.harness.scheduler.current_view(cluster.harness.view, cluster.harness.now).terms("later")


def test_a_reload_that_ends_the_process_opens_no_node_of_another_plugin(start_cluster):
    cluster = start_cluster(HARD["filter"])
    Path("other.py").write_text("import os\nos._exit(1)")
    with pytest.raises(PluginError, match="Without the rules of mine"):
        cluster.reload("typo", "other")
    assert not cluster.start("new").node_id


def test_nor_does_one_whose_exit_handler_ends_it(start_cluster):
    cluster = start_cluster(HARD["filter"])
    source = Path("other.py").read_text()
    Path("other.py").write_text(f"import atexit, os\natexit.register(os._exit, 1)\n{source}")
    cluster.reload("n1", "other")
    Path("other.py").write_text(source)
    with pytest.raises(PluginError, match="Without the rules of mine"):
        cluster.reload("typo", "other")
    assert not cluster.start("new").node_id


def test_the_dry_run_calls_the_hook_of_a_scale_down(start_cluster):
    cluster = start_cluster("def swarmlab_scale_down(task):\n    return 1 / (CLOSED == 'n1')")
    cluster.start("starting", node="n1", state=api.TaskState.STARTING)
    agent = a_service("agent", mode="global")
    cluster.harness.create(agent, a_task("global", agent, node="n1", state=api.TaskState.RUNNING))
    cluster.start("lost", node="removed", state=api.TaskState.RUNNING)
    cluster.reload("n2")
    cluster.reload("n1")
    cluster.start("running", node="n1", state=api.TaskState.RUNNING)
    with pytest.raises(PluginError, match="swarmlab_scale_down: raised ZeroDivisionError"):
        cluster.reload("n2")
