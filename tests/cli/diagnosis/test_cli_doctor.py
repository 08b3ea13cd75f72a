"""`doctor`: a cluster with many problems, a healthy one, and none at all."""

import asyncio
import json
import os
import socket
from pathlib import Path

import pytest
from cli_harness import NOW, CliHarness, a_node, a_service, a_task
from msgspec.structs import replace
from own_cluster.executors.docker.mock_engine import MockEngine
from support.command_line import SWARMLAB

from swarmlab.api import (
    Duration,
    Endpoint,
    EngineDescription,
    HookFaults,
    Instant,
    ManagerStatus,
    Node,
    NodeClock,
    NodeDescription,
    NodeState,
    NodeStatus,
    NotLeader,
    PluginDescription,
    PluginInfo,
    PortConfig,
    Reachability,
    RebalanceStatus,
    SwarmInitRequest,
    TaskState,
)
from swarmlab.api.nodes import SIM_ENGINE
from swarmlab.cli.diagnosis.doctor import _engine, _engine_ports
from swarmlab.cli.diagnosis.doctor_checks import ClusterFacts, Finding, Level, run_checks
from swarmlab.cli.diagnosis.usage_check import check_usage
from swarmlab.cli.main import main
from swarmlab.own_cluster.daemon import Daemon, DaemonConfig

_MINUTE = 60_000_000_000


def test_each_problem_has_a_finding_with_a_remedy() -> None:
    """The clock of w1 is 5 s ahead, m2 is unreachable, a plugin fails, one task is pending for two minutes."""
    web = a_service("web", 2)
    w1, w2 = a_node("w1"), a_node("w2", NodeState.DOWN)
    m1, m2 = (
        replace(a_node(name), manager_status=ManagerStatus(reachability=reach))
        for name, reach in (("m1", Reachability.REACHABLE), ("m2", Reachability.UNREACHABLE))
    )
    ahead, waits = a_task(web, 1, w1), a_task(web, 2, None, TaskState.PENDING, err="no suitable node")
    ahead = replace(ahead, status=replace(ahead.status, timestamp=Instant(NOW + 5 * 10**9), applied_at=NOW))
    waits = replace(waits, meta=replace(waits.meta, created_at=Instant(NOW - 2 * _MINUTE)))
    fault = HookFaults(hook="swarmlab_filter", state="open", faults=3, error="KeyError: 'rack'")
    facts = ClusterFacts(
        now=NOW,
        nodes=(w1, w2, m1, m2),
        tasks=(ahead, waits),
        plugins=(PluginInfo(name="zone", kind="plugin", in_use=True, faults=(fault,)),),
        rebalance=RebalanceStatus(mode="auto", halted="3 plans without an improvement"),
        disk_free=50 << 20,
        state_dir="/var/lib/swarmlab",
        metrics={"10.0.0.1:9377": True, "10.0.0.2:9377": False},
        engine_ports={"web at 10.0.0.3:80": False, "web at 10.0.0.4:80": True},
    )
    found = run_checks(facts)
    assert [(one.check, one.level, one.text) for one in found if one.level is not Level.OK] == [
        ("nodes", Level.WARNING, "1 of 4 nodes are not ready: w2"),
        ("quorum", Level.ERROR, "1 of 2 managers are reachable, 2 are needed"),
        ("clocks", Level.WARNING, "the clock of node w1 is about 5 s ahead"),
        (
            "plugins",
            Level.ERROR,
            "zone: swarmlab_filter failed 3 times, last error: KeyError: 'rack'; the cluster does not call it for now",
        ),
        ("rebalancer", Level.ERROR, "halted: 3 plans without an improvement"),
        ("tasks", Level.WARNING, "1 task pending for more than a minute: no suitable node"),
        ("ports", Level.WARNING, "published ports do not answer on stock Docker Engines: web at 10.0.0.3:80"),
        ("disk", Level.ERROR, "50MiB free at /var/lib/swarmlab"),
        ("metrics", Level.WARNING, "1 of 2 endpoints do not answer: 10.0.0.2:9377"),
    ]


@pytest.mark.parametrize(
    ("ahead", "texts"),
    [
        ({"m1": 0, "w1": 1, "w2": -3600}, ["the clock of node w2 is about 3600 s behind"]),
        ({"m1": 0, "w1": 900, "w2": 901}, ["the clock of node m1 is about 900 s behind"]),
        ({"m1": 0, "w1": 0, "w2": -1}, []),
        ({}, []),
    ],
)
def test_clocks_are_compared_by_heartbeats(ahead: dict[str, int], texts: list[str]) -> None:
    """Also those of nodes without new tasks, and of lost ones. If all others differ alike, the leader is wrong."""
    nodes = [a_node("m1"), a_node("w1"), a_node("w2", NodeState.DOWN)]
    nodes[0] = replace(nodes[0], manager_status=ManagerStatus(leader=True, reachability=Reachability.REACHABLE))
    ids = {api_name: node.id for api_name, node in zip(("m1", "w1", "w2"), nodes, strict=True)}
    clocks = tuple(NodeClock(node_id=ids[name], ahead=Duration(time * 10**9)) for name, time in ahead.items())
    found = run_checks(ClusterFacts(now=NOW, nodes=tuple(nodes), clocks=clocks))
    assert [one.text for one in found if one.check == "clocks" and one.level is not Level.OK] == texts


def test_a_healthy_cluster(ground: CliHarness) -> None:
    ground.put(a_node("w1"))
    answer = ground.cli("doctor")
    assert answer.code == 0
    assert {line.split()[0] for line in answer.lines[1:]} == {"ok"}
    assert ground.cli("doctor", "-q", "-o", "json").out == "[]\n"


def test_node_start_is_the_remedy_for_a_node_that_node_stop_killed(ground: CliHarness) -> None:
    """The process behind the socket can restart w2; w9 is another machine."""
    ground.put(a_node("w1"), a_node("w2", NodeState.DOWN))
    ground.served.lab.running["w2"] = False
    (found,) = json.loads(ground.cli("doctor", "-q", "-o", "json").out)
    assert "'swarmlab node start w2'" in found["remedy"]
    assert "check that the daemon runs" not in found["remedy"]
    ground.put(a_node("w9", NodeState.DOWN))
    (found,) = json.loads(ground.cli("doctor", "-q", "-o", "json").out)
    assert "'swarmlab node start w2'" in found["remedy"]
    assert "check that the daemon runs" in found["remedy"]


def test_a_late_report_of_an_end_is_no_wrong_clock() -> None:
    """A lost node reports the end of a task when it returns, 5 s later."""
    w1 = a_node("w1")
    lost = a_task(a_service("web", 1), 1, w1, TaskState.FAILED)
    lost = replace(lost, status=replace(lost.status, timestamp=NOW, applied_at=Instant(NOW + 5 * 10**9)))
    assert "clocks" not in {
        one.check for one in run_checks(ClusterFacts(now=NOW, nodes=(w1,), tasks=(lost,))) if one.remedy
    }


def test_docker_engines_with_one_id() -> None:
    """Nodes that share a machine share its Engine. On machines that were made from one image, each has its own."""

    def on_machine(name: str, addr: str, engine: str) -> Node:
        node = a_node(name)
        plugins = (PluginDescription("Network", "bridge"), PluginDescription("Network", f"local@{engine}"))
        description = replace(node.description, engine=EngineDescription(plugins=plugins))
        return replace(node, description=description, status=replace(node.status, addr=addr))

    def problems(*nodes: Node) -> list[str]:
        return [
            one.text for one in run_checks(ClusterFacts(now=NOW, nodes=nodes)) if one.check == "networks" and one.remedy
        ]

    w1, w2 = on_machine("w1", "10.0.0.1", "A"), on_machine("w2", "10.0.0.1", "A")
    processes = [on_machine(name, addr, "processes") for name, addr in (("p1", "10.0.0.1"), ("p2", "10.0.0.2"))]
    assert problems(w1, w2, on_machine("w3", "10.0.0.2", "B"), *processes) == []
    (text,) = problems(w1, w2, on_machine("w4", "10.0.0.2", "A"))
    assert text.startswith("the Docker Engines of w1, w4 have the same id")


@pytest.mark.long
async def test_the_engine_is_that_of_the_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """DOCKER_HOST is set in the terminal of the node, and not in that of `doctor`."""

    async def engine_level() -> str:
        environment = os.environ | {"DOCKER_HOST": f"unix://{tmp_path}/none", "SWARMLAB_SOCKET": str(daemon.socket)}
        doctor = await asyncio.create_subprocess_exec(
            *SWARMLAB, "doctor", "-o", "json", env=environment, stdout=asyncio.subprocess.PIPE
        )
        return next(one["level"] for one in json.loads((await doctor.communicate())[0]) if one["check"] == "engine")

    engine = MockEngine()
    async with engine.on_socket(tmp_path / "engine.sock") as url:
        monkeypatch.setenv("DOCKER_HOST", url)
        config = DaemonConfig(state_dir=tmp_path / "node", listen_addr="127.0.0.1:0", executor="docker", tick_ms=50)
        async with Daemon(config) as daemon:
            await daemon.init(SwarmInitRequest())
            assert await engine_level() == "ok"
            engine.refusals["/containers"] = 500, "layer does not exist"
            assert await engine_level() == "error"


async def test_an_engine_that_hangs_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmlab.cli.diagnosis.doctor._ENGINE_SECONDS", 0)
    async with MockEngine().on_socket(tmp_path / "docker.sock"):
        finding = await _engine(tmp_path / "control.sock")
    assert finding.level is Level.ERROR
    assert finding.remedy == "restart it ('systemctl restart docker')"


async def test_a_slow_gateway_is_no_fault_of_the_engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmlab.cli.diagnosis.doctor._GATEWAY_SECONDS", 0.05)
    with socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(tmp_path / "docker.sock"))
        silent.listen()
        finding = await _engine(tmp_path / "control.sock")
    assert (finding.level, finding.remedy) == (Level.WARNING, "see the log of the node's process")


def test_each_problem_needs_a_remedy() -> None:
    with pytest.raises(AssertionError, match="disk: full"):
        Finding(check="disk", level=Level.ERROR, text="full")


@pytest.mark.parametrize("state", [NodeState.READY, NodeState.DOWN])
def test_the_full_disk_of_a_node_is_named_and_its_port_is_not_blamed(state) -> None:
    engine = EngineDescription(labels={"swarmlab.disk-error": "the disk of /state is full"})
    node = Node(description=NodeDescription(hostname="w1", engine=engine), status=NodeStatus(state=state))
    found = {one.check: one for one in run_checks(ClusterFacts(now=NOW, nodes=(node,), disk_free=1 << 40))}
    assert (found["disk"].level, found["disk"].text) == (
        Level.ERROR,
        "node w1 cannot store its state: the disk of /state is full",
    )
    assert "2377" not in found["nodes"].remedy
    assert ("the disk of w1" in found["nodes"].remedy) == (state is NodeState.DOWN)


def test_two_managers_are_a_warning() -> None:
    managers = [replace(a_node(name), manager_status=ManagerStatus()) for name in ("m1", "m2")]
    (found,) = [one for one in run_checks(ClusterFacts(now=NOW, nodes=tuple(managers))) if one.check == "quorum"]
    assert (found.level, found.remedy) == (
        Level.WARNING,
        "add or remove one: 'swarmlab node promote NODE' or 'swarmlab node demote NODE'",
    )


@pytest.mark.parametrize(("mode", "level"), [("auto", Level.WARNING), ("plan", Level.OK)])
def test_a_strategy_that_packs_is_a_problem_only_for_automatic_moves(mode, level):
    facts = ClusterFacts(now=NOW, rebalance=RebalanceStatus(mode=mode, conflict="each would undo what the other does"))
    assert [finding.level for finding in run_checks(facts) if finding.check == "rebalancer"] == [level]


def test_a_missing_leader_is_the_only_finding(ground: CliHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """After the loss of two of three managers the process answers, but cannot read the cluster."""

    def no_leader() -> RebalanceStatus:
        raise NotLeader

    monkeypatch.setattr(ground.served.lab, "rebalance_status", no_leader)
    ground.served.lab.running["w1"] = False
    answer = ground.cli("doctor", "-o", "json")
    assert (answer.code, answer.err) == (1, "")
    (found,) = json.loads(answer.out)
    assert (found["check"], found["level"]) == ("quorum", "error")
    assert found["remedy"].startswith("'swarmlab node start w1'")


def test_no_cluster_is_a_finding_too(run_dir: Path, capsys: object) -> None:
    assert main(["doctor", "--socket", str(run_dir / "none.sock")]) == 1


def test_a_slow_shipped_strategy_has_another_remedy_than_that_of_a_user() -> None:
    """Only a user's file can be corrected and loaded again."""
    fault = HookFaults(hook="place", state="open", faults=1, error="took longer than 5 s and was given up")
    remedies = [
        finding.remedy
        for origin in ("swarmlab_strategies", "/home/me/mine.py")
        for finding in run_checks(
            ClusterFacts(now=NOW, plugins=(PluginInfo(name="fgd", kind="strategy", origin=origin, faults=(fault,)),))
        )
        if finding.check == "plugins"
    ]
    assert ["strategy set" in remedy for remedy in remedies] == [True, False]
    assert ["plugin reload fgd" in remedy for remedy in remedies] == [False, True]
    assert "'swarmlab plugin check /home/me/mine.py'" in remedies[1]


def test_a_plugin_that_is_not_loaded_is_an_error() -> None:
    plugins = (PluginInfo(name="mine", kind="plugin", in_use=True, error="raised on import"),)
    [finding] = [each for each in run_checks(ClusterFacts(now=NOW, plugins=plugins)) if each.check == "plugins"]
    assert (finding.level, "new tasks stay pending" in finding.text) == (Level.ERROR, True)
    assert "'swarmlab plugin reload mine'" in finding.remedy


def test_versions_are_listed_in_numeric_order() -> None:
    nodes = tuple(
        Node(id=name, description=NodeDescription(engine=EngineDescription(engine_version=version)))
        for name, version in (("w1", "28.10.0"), ("w2", "28.9.0"))
    )
    (found,) = [one for one in run_checks(ClusterFacts(now=NOW, nodes=nodes)) if one.check == "versions"]
    assert found.text.endswith("28.9.0 on w2; 28.10.0 on w1")


@pytest.mark.parametrize(("state", "level"), [("open", Level.ERROR), ("closed", Level.WARNING)])
def test_a_hook_that_fails_for_several_services_is_one_finding(state: str, level: Level) -> None:
    faults = (
        HookFaults(hook="swarmlab_filter", state="closed", faults=2, error="for pay", at=NOW),
        HookFaults(hook="swarmlab_filter", state=state, faults=3, error="for shop", at=Instant(NOW - 1)),
        HookFaults(hook="swarmlab_filter", state="closed", faults=1, error="without a time"),
        HookFaults(hook="swarmlab_score", state="closed", faults=1, error="for pay"),
    )
    plugins = (PluginInfo(name="mine", kind="plugin", in_use=True, faults=faults),)
    first, second = [each for each in run_checks(ClusterFacts(now=NOW, plugins=plugins)) if each.check == "plugins"]
    assert first.text.startswith("mine: swarmlab_filter failed 6 times, last error: for pay")
    assert (first.level, "'swarmlab plugin disable mine'" in first.remedy) == (level, True)
    assert second.text == "mine: swarmlab_score failed once, last error: for pay"


def test_healthy_plugins_are_counted_if_they_are_in_use() -> None:
    plugins = PluginInfo(name="mine", kind="plugin", in_use=True), PluginInfo(name="other", kind="plugin")
    found = [each for each in run_checks(ClusterFacts(now=NOW, plugins=plugins)) if each.check == "plugins"]
    assert [(each.level, each.text) for each in found] == [(Level.OK, "1 in use, no errors")]


@pytest.mark.parametrize(("host", "shown"), [("127.0.0.1", "127.0.0.1"), ("::1", "[::1]")])
async def test_a_published_port_of_a_stock_engine_answers(host: str, shown: str) -> None:
    try:
        server = await asyncio.start_server(lambda _, writer: writer.close(), host, 0)
    except OSError:
        pytest.skip(f"this machine has no {host}")
    async with server:
        port = server.sockets[0].getsockname()[1]
        engine = EngineDescription(plugins=(PluginDescription(type="Network", name="overlay"),))
        status = NodeStatus(NodeState.READY, addr=host)
        node = replace(a_node("w1"), description=NodeDescription(engine=engine), status=status)
        web = replace(a_service("web"), endpoint=Endpoint(ports=(PortConfig(target_port=80, published_port=port),)))
        assert await _engine_ports([web], [a_task(web, 1, node)], [node]) == {f"web at {shown}:{port}": True}


def a_simulated_node(name: str) -> Node:
    return replace(
        a_node(name), description=NodeDescription(hostname=name, engine=EngineDescription(engine_version=SIM_ENGINE))
    )


@pytest.mark.parametrize(("state", "is_named"), [(TaskState.RUNNING, True), (TaskState.SHUTDOWN, False)])
def test_only_a_live_simulated_task_makes_a_port_deaf(state: TaskState, is_named: bool) -> None:
    node = a_simulated_node("w1")
    web = replace(a_service("web"), endpoint=Endpoint(ports=(PortConfig(target_port=80, published_port=8080),)))
    facts = ClusterFacts(now=NOW, nodes=(node,), services=(web,), tasks=(a_task(web, 1, node, state, state),))
    assert any("at the ports of web" in each.text for each in run_checks(facts)) == is_named


def test_only_a_simulated_node_is_said_to_have_no_samples_for_that_reason() -> None:
    nodes, web = (a_simulated_node("w1"), a_node("w2")), a_service("web", 2)
    facts = ClusterFacts(now=NOW, nodes=nodes, tasks=tuple(a_task(web, at, node) for at, node in enumerate(nodes, 1)))
    assert "no samples from w1 (simulated)" in check_usage(facts)
