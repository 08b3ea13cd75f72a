"""The dashboards of live clusters on a real Prometheus: one with a shadow, two, an attached swarm, and none."""

import json
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import pytest
from board_files import BOARDS, panels
from board_reader import OpenBoard, Prometheus, compose_prometheus, eventually, needs_prometheus
from support.command_line import SWARMLAB, run_command
from support.free_ports import free_port
from support.waiting import PATIENCE_SECONDS, wait_until, with_timeout_flag

pytestmark = needs_prometheus
OF_A_CLUSTER = sorted(BOARDS.keys() - {"compare", "queues"})


class ScrapedProcess:
    """A process of swarmlab with a control socket and metrics."""

    def __init__(self, folder: Path, words: tuple[str, ...]) -> None:
        self.socket, self.port, self.log = folder / "s", free_port(), folder / "log"
        places = ("--socket", str(self.socket), "--metrics", f"127.0.0.1:{self.port}")
        with self.log.open("wb") as log:
            self._process = subprocess.Popen((*words, *places), stdout=log, stderr=log)

    def type(self, line: str) -> str:
        result = run_command(with_timeout_flag(line.split()), self.socket)
        assert result.code == 0, f"{line}: {result.out}{result.err}"
        return result.out

    def json(self, line: str) -> Any:
        return json.loads(self.type(f"{line} -o json"))

    @property
    def cluster(self) -> str:
        return self.json("status")["cluster_id"][:8]

    def running(self, service: str) -> Counter[str]:
        """Return {node: its tasks} as `service ps` shows them."""
        tasks = self.json(f"service ps {service}")
        return Counter(one["node"] for one in tasks if one["status"]["state"] == one["desired_state"] == "running")

    def stop(self) -> None:
        self._process.send_signal(signal.SIGINT)
        self._process.wait(PATIENCE_SECONDS)


@contextmanager
def started(*words: str, workers: int = 4) -> Iterator[ScrapedProcess]:
    """Run a program with the flags --socket and --metrics, and wait until it has its ready workers."""
    with tempfile.TemporaryDirectory(prefix="sl-", dir="/tmp") as folder:  # The path of a socket must be short.
        process = ScrapedProcess(Path(folder), words)
        try:
            wait_until(
                lambda: run_command(["node", "ls"], process.socket).out.count("Ready") >= workers,
                process.log.read_text,
                0.1,
            )
            yield process
        finally:
            process.stop()


def local_cluster(*flags: str, workers: int = 4) -> AbstractContextManager[ScrapedProcess]:
    return started(*SWARMLAB, "--plain", "--executor", "sim", "--workers", str(workers), *flags, workers=workers)


def colours_of_stats(board: OpenBoard) -> set[str]:
    titles = [title for title, (panel, _) in board.panels.items() if panel["type"] == "stat"]
    return {colour for title in titles for colour in board.colours(title).values()}


def alerts(server: Prometheus) -> set[str]:
    """Return the alerts that fire, or would after their time."""
    return {rule["name"] for rule in server.ask("rules")["groups"][0]["rules"] if rule["state"] != "inactive"}


@pytest.mark.long
def test_a_shadow_leaves_the_returned_node_empty_and_an_ended_cluster_is_not_green(tmp_path: Path) -> None:
    start = time.time() - 30
    with (
        local_cluster("--strategy", "rebalance", "--shadow", "spread") as live,
        compose_prometheus(tmp_path, live.port) as server,
    ):
        own, shadow = f"rebalance (live {live.cluster})", f"spread (shadow {live.cluster})"
        live.type("rebalance set min-age=0s cooldown=0s stable=1s")
        server.wait_for('swarmlab_arm_position{arm="spread"}')
        live.type("service create --wait --name web --replicas 8 any")
        live.type("node stop --wait w4")
        server.wait_for("swarmlab_node_down")

        def the_node_is_away() -> None:
            assert OpenBoard(server, "cluster", start).number("Running tasks") == 8
            for title in ("Tasks on each node", "Reserved on each node"):
                rows = {row.legend: row for row in OpenBoard(server, "scheduler", start).series(title)}
                # Its time before the stop may lie between two steps.
                assert "w4" not in rows or max(rows["w4"].values) < max(rows["w1"].values)
            nodes = OpenBoard(server, "compare", start).cells(f"Services on each node: {shadow}")
            assert ("w4" in nodes, sum(cells["web"] for cells in nodes.values())) == (False, 8)

        eventually(the_node_is_away)
        live.type("node start --wait w4")

        def the_node_is_back() -> None:
            compare, shadows = OpenBoard(server, "compare", start), OpenBoard(server, "shadow", start)
            assert compare.options["arm"] == [own, shadow]
            nodes = {node: cells["web"] for node, cells in compare.cells(f"Services on each node: {own}").items()}
            assert nodes == live.running("web") == dict.fromkeys(("w1", "w2", "w3", "w4"), 2)
            assert compare.last(f"{shadow}: tasks per node")["w4"] == 0
            assert "w4" in shadows.last(f"Empty nodes: {shadow}")
            assert list(compare.last("Verdict")) == [f"{own} spreads the tasks most evenly at the end."]
            [listed] = live.json("shadow ls")
            imbalances = {own: listed["live_imbalance"]["tasks"], shadow: listed["imbalance"]["tasks"]}
            assert shadows.last("Imbalance now") == compare.last("Imbalance") == imbalances
            assert imbalances[shadow] > 0.5 > imbalances[own]
            server.wait_for(f'swarmlab_shadow_imbalance_ratio{{resource="tasks"}} == {imbalances[shadow]}')
            assert shadows.number("Tasks placed elsewhere") == pytest.approx(1 - listed["same"] / listed["tasks"])
            assert compare.last("Moves") == {own: 2, shadow: 0}
            assert compare.empty_panels() == set()
            assert "green" in colours_of_stats(OpenBoard(server, "cluster", start))

        eventually(the_node_is_back)
        live.stop()
        server.wait_for("max(up) == 0")

        def nothing_is_green() -> None:
            for name in OF_A_CLUSTER:
                board = OpenBoard(server, name, start)
                assert "green" not in colours_of_stats(board), name
                assert board.colours("Status")["This cluster does not answer. The graphs show its past."] == "red"
            assert OpenBoard(server, "cluster", start).colours("Targets that are down")["w4"] == "red"

        eventually(nothing_is_green)


@pytest.mark.long
def test_a_cluster_that_ends_while_prometheus_is_down_is_not_green(tmp_path: Path) -> None:
    start = time.time() - 30
    with (
        local_cluster("--shadow", "random", "--shadow", "binpack", workers=1) as live,
        compose_prometheus(tmp_path, live.port) as server,
    ):

        def the_arms_have_one_order() -> None:
            assert "green" in colours_of_stats(OpenBoard(server, "cluster", start))
            board = OpenBoard(server, "compare", start)
            assert [arm.split()[0] for arm in board.options["arm"]] == ["spread", "random", "binpack"]
            assert (
                list(dict.fromkeys(cell.labels["column"] for cell in board.series("Scorecard"))) == board.options["arm"]
            )

        eventually(the_arms_have_one_order)
    end = time.time() + 60
    with compose_prometheus(tmp_path, live.port) as server:
        server.wait_for("up == 1", time=end)
        for name in OF_A_CLUSTER:
            board = OpenBoard(server, name, start, end)
            assert "green" not in colours_of_stats(board), name
            assert board.colours("Status")["This cluster does not answer. The graphs show its past."] == "red"
        [sentence] = OpenBoard(server, "compare", start, end).last("Verdict")
        assert sentence.startswith("No live cluster answers")


def test_no_graph_of_the_home_board_is_green() -> None:
    """Its past stays visible after a cluster has ended. Grafana's own palette begins with green."""
    for panel in panels(BOARDS["cluster"]):
        if panel["type"] == "timeseries":
            assert panel["fieldConfig"]["defaults"]["color"] == {"mode": "shades", "fixedColor": "blue"}
        if panel["type"] != "stat":
            assert "green" not in json.dumps(panel), panel["title"]


@pytest.mark.long
def test_two_clusters_with_the_same_strategy_stay_apart(tmp_path: Path) -> None:
    start = time.time() - 30
    with (
        local_cluster(workers=2) as one,
        local_cluster(workers=2) as other,
        compose_prometheus(tmp_path, one.port, other.port) as server,
    ):
        tasks = {one.cluster: 2, other.cluster: 6}
        for live in (one, other):
            live.type(f"service create --wait --name web --replicas {tasks[live.cluster]} any")

        def each_has_its_own() -> None:
            compare = OpenBoard(server, "compare", start)
            assert compare.empty_panels() == set()
            assert sorted(OpenBoard(server, "cluster", start).options["cluster"]) == sorted(tasks)
            for name, count in tasks.items():
                assert compare.last(f"spread (live {name}): tasks per node")["w1"] == count / 2
                home = OpenBoard(server, "cluster", start, cluster=name)
                assert (home.number("Leading managers"), home.number("Running tasks")) == (1, count)
                assert OpenBoard(server, "scheduler", start, cluster=name).last("Tasks on each node")["w1"] == count / 2
            [status] = OpenBoard(server, "shadow", start).last("Status")
            assert status.startswith("This cluster has no shadow strategy")

        eventually(each_has_its_own)
        ended, left = other.cluster, one.cluster
        other.stop()

        def the_other_one_comes_first() -> None:
            assert OpenBoard(server, "cluster", start).options["cluster"] == [left, ended]
            assert OpenBoard(server, "compare", start).options["arm"] == [f"spread (live {left})"]
            assert "SwarmlabNoLeader" in alerts(server)

        eventually(the_other_one_comes_first)


#: `swarmlab attach --shadow binpack`, with a cluster of swarmlab in the place of the Docker Swarm.
ATTACH = """
import asyncio, sys
from pathlib import Path
from swarmlab.attached.swarm import SwarmConfig, AttachedSwarm, SwarmConnection
from swarmlab.serving.config import MetricsConfig
from swarmlab.edges.docker import Engine

async def attach(_, docker, __, socket, ___, metrics):
    config = SwarmConfig(socket=Path(socket), metrics=MetricsConfig(address=metrics), shadow=("binpack",))
    async with AttachedSwarm(config, SwarmConnection(Engine(docker))):
        await asyncio.Future()

asyncio.run(attach(*sys.argv))
"""
#: {dashboard: its panels about what an attached swarm does not export, or what has not happened to it}
NOT_OF_AN_ATTACHED_SWARM = {
    "cluster": {
        *("Commit latency", "Proposals", "Term", "Entries behind the leader", "Raft log size"),
        *("New connections", "Open connections", "Connect and propagation latency"),
        *("Sessions", "Heartbeat delay", "Failed operations on nodes"),
        *("First certificate to expire", "Certificates", "Task startup latency"),
        "Tolerated manager failures",  # The only manager of a local cluster is no node.
    },
    "scheduler": {"Optimality gap", "Why tasks are pending", "Scheduling latency"},
    "rebalancing": {
        "Moves by trigger",
        "Moves that were not allowed",
        "Move duration",
        "Imbalance before and after the last plan",
    },
    "shadow": {"Optimality gap"},
}


@pytest.mark.long
def test_an_attached_swarm_is_on_all_boards_without_an_alert(tmp_path: Path) -> None:
    start = time.time() - 30
    with local_cluster(workers=3) as swarm:
        docker = swarm.type("docker-env").partition("=")[2].strip()
        with (
            started(sys.executable, "-c", ATTACH, docker, workers=3) as attached,
            compose_prometheus(tmp_path, attached.port) as server,
        ):
            server.wait_for('swarmlab_arm_position{arm="binpack"}')
            swarm.type("service create --wait --name web --replicas 3 any")
            # Rates need a scrape before their growth.
            server.wait_for("sum(swarmlab_node_tasks) == 3")
            swarm.type("service scale --wait web=6")

            def all_boards_have_it() -> None:
                for name in sorted(BOARDS.keys() - {"kubernetes", "queues"}):
                    board = OpenBoard(server, name, start)
                    empty = board.empty_panels()
                    assert empty <= NOT_OF_AN_ATTACHED_SWARM.get(name, set()), name
                    assert name != "cluster" or "Proposals" in empty
                    for title in empty:
                        assert "the line at the top" not in board.panels[title][0]["fieldConfig"]["defaults"]["noValue"]
                    if name != "compare":
                        [status] = board.last("Status")
                        assert status.startswith("An attached Docker Swarm. ")
                assert OpenBoard(server, "scheduler", start).last("Tasks on each node") == swarm.running("web")
                assert OpenBoard(server, "cluster", start).number("Leading managers") == 1
                assert alerts(server) == set()

            eventually(all_boards_have_it)


def test_without_a_cluster_the_boards_name_the_remedy(tmp_path: Path) -> None:
    with compose_prometheus(tmp_path, free_port()) as server:
        for name in OF_A_CLUSTER:
            board = OpenBoard(server, name, time.time() - 1800)
            assert set(board.colours("Status").values()) == {"red"}
            assert re.search(
                "reaches no cluster.*--metrics bridge.*firewall.*SWARMLAB_HOST", " ".join(board.last("Status"))
            )
            assert "green" not in colours_of_stats(board)
        [sentence] = OpenBoard(server, "compare", time.time() - 1800).last("Verdict")
        assert "Open the link that --grafana prints" in sentence


@pytest.mark.long
def test_the_headline_follows_the_objective_of_a_plugin(tmp_path: Path) -> None:
    hook = "def swarmlab_measure(cluster): return {'idle': (sum(not node.tasks for node in cluster.nodes), 'higher')}"
    (tmp_path / "idle.py").write_text(f"from swarmlab.plugin import hookimpl\n@hookimpl\n{hook}")
    start = time.time()
    with (
        local_cluster("--plugin", str(tmp_path / "idle.py"), "--shadow", "binpack") as live,
        compose_prometheus(tmp_path, live.port) as server,
    ):
        live.type("service create --wait --name web --replicas 4 --reserve-cpu 1 nginx")

        def the_shadow_wins() -> None:
            wanted = f"binpack (shadow {live.cluster}) has the best idle at the end."
            board = OpenBoard(server, "compare", start)
            assert [*board.last("Verdict")] == [wanted]
            assert board.options["measure"][0] == "idle"
            assert [row for row, cells in board.cells("Results").items() if 0 in cells.values()] == ["idle at the end"]

        eventually(the_shadow_wins)


@pytest.mark.slow
def test_the_first_screen_has_the_placements_of_a_cluster_and_its_shadows(tmp_path: Path) -> None:
    with (
        local_cluster("--shadow", "random", "--shadow", "binpack") as live,
        compose_prometheus(tmp_path, live.port) as server,
    ):
        live.type("service create --wait --name web --replicas 9 any")

        def all_arms_are_shown() -> None:
            board = OpenBoard(server, "compare", time.time() - 1800)
            arms = board.options["arm"]
            own, random, binpack = (board.last_column(board.picture(arm)) for arm in arms)
            assert own == live.running("web")
            assert (sum(random.values()), sorted(binpack.values())) == (9, [0, 0, 0, 9])
            for arm, column in zip(arms[1:], (random, binpack), strict=True):
                services = board.cells(f"Services on each node: {arm}")
                assert column == {node: cells.get("web", 0) for node, cells in services.items()}
            cells = {
                one.last: (one.labels["column"], one.labels["cell"])
                for one in board.series("Results")
                if one.labels["row"] == "imbalance_tasks at the end"
            }
            first, _, last = (cells[rank] for rank in sorted(cells))
            assert (first, last) == ((arms[0], "19.2 %"), (arms[2], "173.2 %"))
            assert "imbalance_tasks" in board.options["measure"]
            assert list(OpenBoard(server, "shadow", time.time() - 1800).last("Imbalance now")) == arms

        eventually(all_arms_are_shown)
