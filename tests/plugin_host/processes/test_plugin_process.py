"""Strategies and plugins of users run in a process. They decide as inside the manager, and can always be ended."""

import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.kubernetes.pod_cluster import HOST, PREFERRED, PodCluster, replicas, spread, term, zoned

from swarmlab.api import MILLISECOND, SECOND, Duration, Instant
from swarmlab.plugin import PluginError, Trigger
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

HONEST = """
import numpy as np
from swarmlab.plugin import Move, Moves, Placement, Plan, Scores, Strategy


class Roomiest(Strategy):
    name = "roomiest"

    def __init__(self, weight: float = 1.0) -> None:
        self.weight = weight

    def score(self, group, nodes, view):
        return Scores(np.clip(nodes.memory_free / np.maximum(nodes.memory_total, 1), 0.0, 1.0), self.weight)


class Dice(Strategy):
    name = "dice"

    def score(self, group, nodes, view):
        return Scores(np.array([view.rng.random() for _ in range(len(nodes))]))


class Careful(Strategy):
    \"\"\"Reads most of a view, and tries branches.\"\"\"

    name = "careful"

    def place(self, groups, view):
        found = []
        for group in groups:
            nodes = view.nodes
            assert nodes.index(nodes.ids[1]) == 1 and nodes.index("none") is None
            assert nodes[0].hostname == nodes.hostnames[0] and list(nodes.label("node.hostname")) == nodes.hostnames
            assert [node.id for node in nodes] == list(nodes.ids)
            codes, zones = nodes.domain("node.labels.zone")
            assert view.services[group.service].name == group.service_name and not view.tasks_of("none")
            for _ in range(group.count):
                room = view.capacity(group)
                order = nodes.tasks_of(group.service) * 10 - codes + (room == 0) * 1000
                if not room.any():
                    break
                counts = np.zeros(len(nodes), np.int64)
                counts[order.argmin()] = 1
                placement = Placement.of(group.id, counts)
                view = view.after(placement)
                nodes = view.nodes
                found.append(placement)
        assert view.why_infeasible(Plan()) is None
        return Plan(tuple(found))

    def rebalance(self, view, trigger):
        assert view.nodes.index(None) is None
        try:
            view.nodes.label("node.hostname", default="")
        except TypeError:
            pass
        else:
            raise AssertionError("an unknown argument was ignored")
        tasks = [task for service in view.services for task in view.tasks_of(service)]
        to = view.nodes.ids[-1]
        return Moves(moves=tuple(Move(task.id, to, trigger.kind) for task in tasks if task.node_id != to)[:2])
"""
FAULTY = """
import os, time
import numpy as np
from swarmlab.plugin import Strategy, hookimpl


class Faulty(Strategy):
    name = "faulty"

    def __init__(self, how: str = "") -> None:
        self.how = how

    def place(self, groups, view):
        if self.how == "loops":
            while True:
                pass
        if self.how == "catches":
            while True:
                try:
                    time.sleep(1000)
                except BaseException:
                    pass
        if self.how == "sorts":
            np.sort(np.random.default_rng(1).random(1 << 26))
        if self.how == "allocates":
            kept = []
            while True:
                kept.append(bytearray(1 << 20))
        if self.how == "exits":
            os._exit(7)
        if self.how == "kills":
            os.kill(os.getpid(), 9)
        if self.how == "leaves":
            raise SystemExit(3)
        return super().place(groups, view)


@hookimpl
def swarmlab_filter(group):
    while True:
        pass
"""
LIMITS = FaultPolicy(hook=Duration(500 * MILLISECOND), decision=Duration(500 * MILLISECOND))
WEB = a_service("web", 7, cpus=1)


def clock() -> Instant:
    return Instant(time.time_ns())


@pytest.fixture(scope="module")
def process() -> Iterator[PluginProcess]:
    """One process for all tests, which is started again when a test ends it."""
    found = PluginProcess(clock)
    yield found
    found.close()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "honest.py").write_text(HONEST)
    (tmp_path / "faulty.py").write_text(FAULTY)
    return tmp_path


def a_harness(host: Host) -> SchedulerHarness:
    nodes = [a_node(f"n{number}", cpus=3, labels={"zone": f"z{number % 2}"}) for number in range(4)]
    harness = SchedulerHarness(nodes, WEB, host=host)
    harness.create(*tasks_of(WEB, 7))
    return harness


@pytest.mark.parametrize("name", ["Roomiest", "Dice", "Careful"])
def test_it_decides_as_inside_the_manager(name: str, folder: Path, process: PluginProcess) -> None:
    found = []
    for watch in (None, process):
        host = Host.load(f"{folder}/honest.py:{name}", watch=watch)
        harness = a_harness(host)
        moves = host.rebalance(harness.seen(), Trigger("manual"))
        found.append((harness.on(), [record.name for record in harness.records], moves, host.caller.pop_faults()))
        assert sum(harness.on().values()) == 7
        assert bool(moves.moves) == (name == "Careful")
    assert found[0] == found[1]


@pytest.mark.parametrize("name", ["spread", "binpack"])
def test_the_copy_of_a_strategy_explains_its_order(name: str, tmp_path: Path, process: PluginProcess) -> None:
    text = (Path(__file__).parents[3] / f"strategies/{name}.py").read_text()
    (tmp_path / "mine.py").write_text(text.replace(f'name = "{name}"', 'name = "mine"'))
    found = []
    for host in (Host.load(name), Host.load(f"{tmp_path}/mine.py", watch=process, strict=True)):
        view = a_harness(host).seen()
        arguments = host.strategy, view.group_of(WEB.id), view
        found.append([key.tolist() for key in (*host.order(*arguments), host.standing(*arguments))])
    assert found[0] == found[1]


@pytest.mark.parametrize("base", ["kube import Kube", "gpu.fgd import Fgd"])
def test_it_reads_the_rules_of_pods_as_inside_the_manager(base: str, tmp_path: Path, process: PluginProcess) -> None:
    (tmp_path / "own.py").write_text(f"from swarmlab_strategies.{base} as Base\nclass Own(Base):\n    name = 'own'\n")
    avoided = {"podAntiAffinity": {PREFERRED: [{"weight": 5, "podAffinityTerm": term(app="web")}]}}
    rules = [spread(app="web"), spread(HOST, when="ScheduleAnyway", app="web")]
    pods = [*replicas("web", 5, affinity=avoided, topologySpreadConstraints=rules), *replicas("db", 2, containers=[{}])]
    found = []
    for watch in (None, process):
        host = Host.load(f"{tmp_path}/own.py:Own", watch=watch)
        found.append((PodCluster(*zoned("a1", "a2", "b1"), *pods, strategy=host).on(), host.caller.pop_faults()))
    assert found[0] == found[1]
    assert (sum(found[0][0].values()), found[0][1]) == (7, ())


@pytest.mark.parametrize(
    ("how", "message"),
    [
        ("loops", "took longer than 0.5 s and was given up"),
        ("catches", "took longer than 0.5 s and was given up"),
        ("sorts", "took longer than 0.5 s and was given up"),
        ("allocates", ""),
        ("exits", "ended its process with exit code 7"),
        ("kills", "its process was killed by signal 9"),
        ("leaves", "raised SystemExit: 3"),
    ],
)
def test_whatever_it_does_the_manager_goes_on(how: str, message: str, folder: Path, process: PluginProcess) -> None:
    """The fallback places the tasks, and the event says which strategy failed, and how."""
    host = Host.load(f"{folder}/faulty.py:Faulty", parameters={"how": how}, watch=process, limits=LIMITS)
    harness = a_harness(host)
    assert sum(harness.on().values()) == 7
    [failed] = [record.fields for record in harness.records if record.name == "plugin-failed"]
    assert (failed["plugin"], failed["hook"]) == ("faulty", "place")
    assert message in failed["error"]
    assert {record.fields["strategy"] for record in harness.records if record.name == "placed"} == {"spread"}


def test_a_strategy_is_not_blamed_for_a_plugin(folder: Path, process: PluginProcess) -> None:
    """The filter hangs while the strategy reads its view. The tasks wait, and the strategy stays in use."""
    plugins = [f"{folder}/faulty.py"]
    # The strategy has time, also on a busy machine.
    limits = FaultPolicy(hook=LIMITS.hook, decision=Duration(60 * SECOND))
    host = Host.load(f"{folder}/honest.py:Careful", plugins, watch=process, limits=limits)
    harness = a_harness(host)
    assert {record.fields["plugin"] for record in harness.records if record.name == "plugin-failed"} == {"faulty"}
    assert {breaker.plugin for breaker in host.caller.breakers} == {"faulty"}
    assert ["plugin faulty: swarmlab_filter" in reason for reason in harness.pending().values()] == [True] * 7


def test_a_new_process_uses_the_file_as_it_was_loaded(folder: Path, process: PluginProcess) -> None:
    """Only a reload replaces it."""
    host = Host.load(f"{folder}/honest.py:Roomiest", watch=process)
    (folder / "honest.py").write_text("this is no Python")
    process.close()
    assert {record.fields["strategy"] for record in a_harness(host).records} == {"roomiest"}


def test_a_clone_has_a_process_of_its_own(folder: Path, process: PluginProcess) -> None:
    host = Host.load(f"{folder}/honest.py:Roomiest", parameters={"weight": 2}, watch=process)
    clone = host.clone()
    process.close()
    assert a_harness(clone).on() == a_harness(host).on()
    assert clone.caller.deadlines is not process
    assert isinstance(clone.caller.deadlines, PluginProcess)
    clone.caller.deadlines.close()


def test_installed_strategies_of_others_are_loaded_there(
    tmp_path: Path, process: PluginProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The manager never imports them, not even to list them."""
    register = "\n@hookimpl\ndef swarmlab_register_strategies():\n    return [Roomiest]\n"
    (tmp_path / "theirs.py").write_text(HONEST + "from swarmlab.plugin import hookimpl" + register)
    information = tmp_path / "theirs-1.0.dist-info"
    information.mkdir()
    (information / "METADATA").write_text("Metadata-Version: 2.1\nName: theirs\nVersion: 1.0\n")
    (information / "entry_points.txt").write_text("[swarmlab]\ntheirs = theirs\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    process.close()
    host = Host.load("spread", watch=process)
    [listed] = [info for info in host.strategies() if info.origin == "theirs"]
    assert (listed.name, listed.parameters) == ("roomiest", {"weight": "1.0"})
    host = Host.load("roomiest", parameters={"weight": "3"}, watch=process)
    assert {record.fields["strategy"] for record in a_harness(host).records} == {"roomiest"}
    assert "theirs" not in sys.modules
    process.close()


def test_nothing_runs_inside_if_there_is_no_process(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.executable", str(folder / "python"))
    process = PluginProcess(clock)
    with pytest.raises(PluginError, match="plugin process: cannot be started: No such file"):
        Host.load(f"{folder}/honest.py:Roomiest", watch=process)
    assert Host.load("spread", watch=process).strategy.name == "spread", "what ships needs none"


def test_errors_of_a_file_are_those_of_a_load_inside(folder: Path, process: PluginProcess) -> None:
    (folder / "broken.py").write_text("import nowhere_to_be_found\n")
    found = []
    for watch in (None, process):
        for spec in ("broken.py", "honest.py", "honest.py:Roomy", "absent.py"):
            with pytest.raises(PluginError) as caught:
                Host.load(f"{folder}/{spec}", watch=watch)
            found.append((type(caught.value), str(caught.value)))
    assert found[:4] == found[4:]


def test_a_strict_host_ends_the_run_with_the_reason(folder: Path, process: PluginProcess) -> None:
    """So a program that judges strategies can run them here too, in virtual time."""
    file = f"{folder}/faulty.py:Faulty"
    host = Host.load(file, parameters={"how": "loops"}, strict=True, watch=process, limits=LIMITS)
    with pytest.raises(PluginError, match=r"faulty: place: took longer than 0.5 s and was given up"):
        a_harness(host)


@pytest.mark.parametrize(("result", "kind"), [("{groups[0].id: 1}", "dict"), ("3", "int")])
def test_an_object_of_another_type_is_no_empty_plan(
    result: str, kind: str, tmp_path: Path, process: PluginProcess
) -> None:
    """The error is that of a strategy inside the manager."""
    file = tmp_path / "other.py"
    file.write_text(
        "from swarmlab.plugin import Strategy\n"
        "class Other(Strategy):\n"
        "    name = 'other'\n"
        f"    def place(self, groups, view):\n        return {result}\n"
    )
    for watch in (None, process):
        host = Host.load(f"{file}:Other", strict=True, watch=watch)
        with pytest.raises(PluginError, match=f"other: place: gave of the type {kind}, wanted Plan"):
            a_harness(host)
