"""Reload of plugins and strategies: valid versions replace the old ones, faulty ones do not."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from swarmlab.api import MILLISECOND, SECOND, Duration, Instant, PluginError, UnknownPlugin
from swarmlab.control_plane.node.plugin_admin import PluginAdmin
from swarmlab.control_plane.recording.frames import PluginHostConfig
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

PLUGIN = """
import runpy
from pathlib import Path
import numpy as np
from swarmlab.plugin import Option, Refusals, hookimpl

@hookimpl
def swarmlab_add_options():
    return [Option("size", 1)]

@hookimpl
def swarmlab_filter(nodes, options):
    {body}
"""
STRATEGY = """
import runpy
from pathlib import Path
from swarmlab.plugin import Plan, Strategy

class Mine(Strategy):
    name = "{name}"

    def __init__(self, size: int = 1) -> None:
        self.size = size

    def place(self, groups, view):
        {body}
"""
FREE = "return None"
HANG = 'runpy.run_path(str(Path(__file__).with_name("hanging.py")))["hang"]()'
CLOSED = 'return Refusals(nodes.label("node.id") != "n1", f"closed {options[\'rules.size\']}")'
OWN = "return super().place(groups, view)"


class ReloadFixture:
    """A host that uses the plugin `rules` and the strategy `mine` from files."""

    def __init__(self, folder: Path, process: PluginProcess) -> None:
        self.folder = folder
        self.watch = process
        self.write("rules", FREE)
        self.write("mine", OWN)
        self.host = Host.load(
            f"{folder}/mine.py:Mine",
            [f"{folder}/rules.py"],
            {"size": 2, "rules.size": 7},
            watch=self.watch,
            limits=FaultPolicy(hook=Duration(200 * MILLISECOND), decision=Duration(200 * MILLISECOND)),
        )
        self.web = a_service("web", 9)
        self.harness = SchedulerHarness([a_node("n0"), a_node("n1")], self.web, host=self.host)
        self.events: list[tuple[str, Mapping[str, Any]]] = []
        self.admin = PluginAdmin(
            self.host,
            self.harness.scheduler,
            lambda component, name, fields: self.events.append((name, fields)),
            lambda: self.harness.now,
        )

    def write(self, name: str, body: str, called: str = "mine") -> None:
        text = PLUGIN.format(body=body) if name == "rules" else STRATEGY.format(name=called, body=body)
        (self.folder / f"{name}.py").write_text(text)

    def reload(self, name: str = "") -> tuple[str, ...]:
        return self.admin.reload(self.harness.view, name, "me@here")

    def place(self, name: str) -> str:
        """Create a task and return its node."""
        self.harness.create(a_task(name, self.web))
        return self.harness.task(name).node_id


@pytest.fixture(scope="module")
def hung(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A file to which a plugin writes before it hangs. The time is its size in seconds."""
    path = tmp_path_factory.mktemp("clock") / "hung"
    path.touch()
    return path


@pytest.fixture(scope="module")
def process(hung: Path) -> Iterator[PluginProcess]:
    """One process for all tests; a plugin that hangs ends it, and the next call starts another one."""
    found = PluginProcess(lambda: Instant(hung.stat().st_size * SECOND))
    yield found
    found.close()


@pytest.fixture
def reloader(tmp_path: Path, process: PluginProcess, hung: Path) -> ReloadFixture:
    (tmp_path / "hanging.py").write_text(
        f"def hang():\n    with open({str(hung)!r}, 'a') as file:\n        file.write('.')\n"
        "    while True:\n        pass\n"
    )
    return ReloadFixture(tmp_path, process)


def test_a_plugin_is_taken_with_the_options_that_were_given(reloader: ReloadFixture) -> None:
    assert reloader.place("a") == "n0"
    reloader.write("rules", CLOSED)
    assert reloader.place("b") == "n0", "nothing is read before it is asked for"
    assert reloader.place("c") == "n0"
    assert reloader.reload("rules") == ("rules",)
    assert [reloader.place(name) for name in "def"] == ["n1", "n1", "n1"]
    assert reloader.host.hooks.options == {"rules.size": 7}
    assert reloader.events == [("plugin-reloaded", {"plugin": "rules", "by": "me@here"})]


def test_a_strategy_is_taken_with_its_parameters(reloader: ReloadFixture) -> None:
    reloader.write("mine", "assert self.size == 2\n        return Plan()")
    assert reloader.reload() == ("rules", "mine")
    assert reloader.place("a") == ""
    assert reloader.harness.pending() == {"a": "no suitable node (strategy mine held it back)"}
    assert reloader.host.registry.generation == 1


@pytest.mark.parametrize(
    ("name", "body", "message"),
    [
        ("rules", "1 / 0", "rules: swarmlab_filter: raised ZeroDivisionError: division by zero (rules.py, line 13)"),
        ("rules", "return 3", "rules: swarmlab_filter: gave of the type int, wanted Refusals"),
        ("rules", HANG, "rules: swarmlab_filter: took longer than 0.2 s and was given up"),
        ("rules", "return (", "raised on import: SyntaxError"),
        ("mine", "1 / 0", "mine: place: raised ZeroDivisionError"),
        ("mine", "return None", "mine: place: gave None, wanted Plan"),
        ("mine", HANG, "mine: place: took longer than 0.2 s"),
    ],
)
def test_a_plugin_that_fails_the_dry_run_is_not_used_and_the_reason_is_reported(
    name: str, body: str, message: str, reloader: ReloadFixture
) -> None:
    reloader.write(name, body)
    with pytest.raises(PluginError) as caught:
        reloader.reload(name)
    assert message in str(caught.value)
    assert reloader.place("a") == "n0", "the old one is at work"
    [(event, fields)] = reloader.events
    assert (event, fields["plugin"], fields["by"]) == ("plugin-reload-failed", name, "me@here")
    assert message in fields["error"]
    assert [record.name for record in reloader.harness.records] == ["placed"], "no fault of the one that decides"


def test_all_or_none(reloader: ReloadFixture) -> None:
    """The plugin is valid, the strategy is not: neither is replaced."""
    reloader.write("rules", CLOSED)
    reloader.write("mine", "1 / 0")
    with pytest.raises(PluginError):
        reloader.reload()
    assert [reloader.place(name) for name in "ab"] == ["n0", "n0"]


def test_the_faults_of_others_do_not_stand_in_the_way(reloader: ReloadFixture) -> None:
    reloader.write("rules", "1 / 0")
    reloader.host = Host.load(f"{reloader.folder}/mine.py:Mine", [f"{reloader.folder}/rules.py"], watch=reloader.watch)
    reloader.admin = PluginAdmin(
        reloader.host, reloader.harness.scheduler, lambda *_: None, lambda: reloader.harness.now
    )
    assert reloader.reload("mine") == ("mine",)
    with pytest.raises(PluginError, match="rules: swarmlab_filter: raised ZeroDivisionError"):
        reloader.reload("rules")


def test_another_name_is_not_taken(reloader: ReloadFixture) -> None:
    reloader.write("mine", OWN, called="yours")
    with pytest.raises(PluginError, match="now has the name 'yours'; restart to rename it"):
        reloader.reload("mine")


def test_only_files_are_reloaded(reloader: ReloadFixture) -> None:
    with pytest.raises(
        UnknownPlugin,
        match=r"rule: no strategy or plugin of that name was loaded from a file.*Loaded from files: mine, rules",
    ):
        reloader.reload("rule")
    with pytest.raises(UnknownPlugin, match="Loaded from files: none"):
        reload_plugins(Host.load("spread", ["affinity"]), "affinity")


def test_a_blocked_plugin_is_called_again_after_its_reload(reloader: ReloadFixture) -> None:
    reloader.write("rules", HANG)
    reloader.host = Host.load(
        "spread",
        [f"{reloader.folder}/rules.py"],
        watch=reloader.watch,
        limits=FaultPolicy(hook=Duration(100 * MILLISECOND)),
    )
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], reloader.web, host=reloader.host)
    harness.create(*tasks_of(reloader.web, 2))
    assert harness.on() == {"n0": 0, "n1": 0}
    reloader.write("rules", CLOSED)
    steering = PluginAdmin(reloader.host, harness.scheduler, lambda *_: None, lambda: harness.now)
    steering.reload(harness.view, "", "me")
    harness.create(a_task("z", reloader.web), a_task("zz", reloader.web))
    assert harness.on() == {"n0": 0, "n1": 4}


def test_terms_of_services_are_requested_again(tmp_path: Path) -> None:
    """The terms from a plugin are cached; its new version returns other ones."""
    text = "from swarmlab.plugin import Term, Terms, hookimpl\n@hookimpl\ndef swarmlab_affinity(group):\n    {}\n"
    (tmp_path / "near.py").write_text(text.format("return None"))
    host = Host.load("spread", [f"{tmp_path}/near.py"], strict=True)
    web, db = a_service("web", 2), a_service("db", 1)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], [web, db], host=host)
    harness.create(a_task("d", db))
    (tmp_path / "near.py").write_text(text.format("return Terms((Term(service='db', avoid=True),))"))
    fresh = reload_plugins(host)
    host.replace_plugins(fresh.host, fresh.names)
    harness.create(*tasks_of(web, 2))
    assert harness.on("web") == {"n0": 0, "n1": 2}


def test_the_file_of_a_rebalance_strategy_is_listed_and_reloaded(tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    text = STRATEGY.format(name="mine", body=OWN) + "    def rebalance(self, view, trigger): return None\n"
    file.write_text(text)
    host = Host.load("spread", parameters={"size": 3}, mover=str(file))
    assert [(row.origin, row.in_use) for row in host.list_plugins() if row.name == "mine"] == [(str(file), True)]
    file.write_text(text.replace("= size", "= 2 * size"))
    host.replace_plugins(*reload_plugins(host, "mine"))
    assert [one.source.size for one in host.registry.proposers] == [6]
    file.write_text(STRATEGY.format(name="mine", body=OWN))
    with pytest.raises(PluginError, match="moves no tasks"):
        reload_plugins(host)


def test_a_file_may_have_the_name_of_a_default_plugin(tmp_path: Path) -> None:
    (tmp_path / "affinity.py").write_text(PLUGIN.format(body=FREE))
    host = Host.load("spread", with_default_plugins([f"{tmp_path}/affinity.py"]), {"affinity.size": 2})
    host.replace_plugins(*reload_plugins(host, "affinity"))
    for hooks in (host.hooks, PluginHostConfig.of(host).host().hooks):
        assert [one.plugin for one in (*hooks.affinities, *hooks.filters)] == ["default-affinity", "affinity"]
