"""Every query of every dashboard and alert, on a real Prometheus.

A cluster of three managers and four workers has many events: new services, a failed task, one without a node, a broken
plugin, a lost node that returns, moves. Prometheus scrapes it as in docker compose. Each query has to
return data, also after a change of the leader.
"""

import os
import signal
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
from board_files import BOARDS, GRAFANA
from board_reader import OpenBoard, Prometheus, compose_prometheus, eventually, needs_prometheus
from support.command_line import SWARMLAB, run_command
from support.free_ports import free_port
from support.waiting import PATIENCE_SECONDS, wait_until

#: A plugin that raises for the service `odd`.
BROKEN = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_score(group, nodes, view, options):
    raise KeyError("rack")
"""

pytestmark = [needs_prometheus, pytest.mark.timeout(600)]


class ScrapedFleet(NamedTuple):
    """The cluster after its events."""

    server: Prometheus
    control: Path
    #: Start of the cluster.
    since: float


def swarmlab(*words: str, socket: Path | None = None) -> str:
    answer = run_command(words, socket)
    assert answer.code == 0, f"swarmlab {' '.join(words)}: {answer.out}{answer.err}"
    return answer.out


def read_page(port: int) -> None:
    """Read the published page, as soon as it answers."""

    def is_read() -> bool:
        try:
            with urllib.request.urlopen(f"http://localhost:{port}", timeout=30) as answer:
                return answer.status == 200
        except urllib.error.URLError:
            return False

    wait_until(is_read, lambda: f"nothing answers on port {port}")


def create_events(control: Path) -> None:
    """Cause the events that every series needs."""

    def tell(*words: str) -> None:
        swarmlab(*words, socket=control)

    patience = ("--wait", "--timeout", f"{PATIENCE_SECONDS:.0f}s", "-q")
    tell("rebalance", "set", "min-age=0s", "cooldown=0s", "stable=1s", "cluster-moves=1")
    for name in ("web", "api"):  # Both need a move to the node that returns, but the budget allows one.
        tell("service", "create", "--name", name, "--replicas", "8", *patience, "any", "sleep", "1000")
    tell("service", "create", "--name", "huge", "--reserve-memory", "9000g", "any", "sleep", "1000")
    tell("service", "create", "--name", "packed", "--label", "swarmlab.strategy=optimal", "any", "sleep", "1000")
    port = free_port()
    serve = "cd $SWARMLAB_SCRATCH_DIR && exec python3 -m http.server $PORT"
    tell("service", "create", "--name", "page", "--publish", f"{port}:80", "any", "sh", "-c", serve)
    read_page(port)
    tell("node", "stop", "w4", *patience)
    tell("node", "start", "w4", *patience)
    # Its task never runs for long, so it comes after the commands that wait for the tasks of a node.
    tell("service", "create", "--name", "odd", "--replicas", "1", "any", "sh", "-c", "sleep 1; exit 3")
    tell("rebalance", "set", "min-age=0s", "cooldown=0s")
    wait_until(
        lambda: "moved" in swarmlab("events", socket=control), lambda: "no task moves to the node that came back", 1
    )
    # The counters of its port have been scraped before, so Prometheus sees that they grow.
    tell("service", "scale", "page=2")
    read_page(port)


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ScrapedFleet]:
    folder = tmp_path_factory.mktemp("prometheus")
    (folder / "broken.py").write_text(BROKEN)
    control = Path(f"/tmp/sl-{os.getpid()}.sock") if len(str(folder)) > 80 else folder / "c.sock"
    metrics = free_port()
    words = "--managers 3 --workers 4 --executor process --strategy rebalance --plain --shadow binpack"
    places = ("--socket", str(control), "--metrics", f"127.0.0.1:{metrics}", "--plugin", str(folder / "broken.py"))
    since = time.time()
    with (folder / "log").open("wb") as log:
        cluster = subprocess.Popen((*SWARMLAB, *words.split(), *places), stdout=log, stderr=log)
    try:
        with compose_prometheus(folder, metrics) as server:
            server.wait_for('count(up{job="swarmlab"} == 1) >= 8')
            # Nodes export series before the cluster takes commands.
            wait_until(lambda: run_command(["status"], control).code == 0, (folder / "log").read_text, 0.5)
            create_events(control)
            yield ScrapedFleet(server, control, since)
    finally:
        cluster.send_signal(signal.SIGINT)
        cluster.wait(PATIENCE_SECONDS)


def test_every_panel_and_alert_has_data(fleet: ScrapedFleet) -> None:
    """Some have data only after the next scrapes. Then the leader stops, and nothing is counted twice."""
    server = fleet.server

    def has_data(name: str) -> None:
        assert OpenBoard(server, name, fleet.since).empty_panels() == set(), name

    for name in sorted(BOARDS.keys() - {"kubernetes", "queues"}):  # Those need Kubernetes, and a stored run.
        eventually(partial(has_data, name))
    assert OpenBoard(server, "rebalancing", fleet.since).annotations("Moves")
    # A scrape that times out on a busy machine hides the series of its target until the next one.
    eventually(partial(check_rules_and_series, server))
    [leader] = server.ask("query", query="last_over_time(swarmlab_raft_leader[1m]) == 1")["result"]
    swarmlab("node", "stop", leader["metric"]["instance"], socket=fleet.control)
    server.wait_for(f'swarmlab_raft_leader{{instance!="{leader["metric"]["instance"]}"}} == 1')

    def counts_once() -> None:
        compare, home = OpenBoard(server, "compare", fleet.since), OpenBoard(server, "cluster", fleet.since)
        assert compare.empty_panels() == set()
        live, _ = compare.options["arm"]
        nodes = compare.cells(f"Services on each node: {live}")
        assert sum(cells.get("web", 0) for cells in nodes.values()) == 8
        shown = OpenBoard(server, "compare", fleet.since, load="Tasks").last_column(f"{live}: tasks per node")
        assert shown == {node: cells["all tasks"] for node, cells in nodes.items()}
        assert (home.number("Leading managers"), home.number("Tolerated manager failures")) == (1, 0)

    eventually(counts_once)


def check_rules_and_series(server: Prometheus) -> None:
    """Rules are loaded and evaluated. The number of series is within its limits."""

    def firing() -> set[str]:
        return {rule["name"] for rule in server.ask("rules")["groups"][0]["rules"] if rule["state"] != "inactive"}

    wait_until(lambda: {"SwarmlabPluginFaults", "SwarmlabTasksPending"} <= firing(), firing, 0.5)
    [group] = server.ask("rules")["groups"]
    assert {rule["health"] for rule in group["rules"]} == {"ok"}
    found = server.ask("query", query='count by (arm) ({job="swarmlab"})')["result"]
    counts = {one["metric"].get("arm", ""): int(one["value"][1]) for one in found}
    scraping = 8 * 5  # up, scrape_duration_seconds ...
    usage = len(server.ask("query", query='{__name__=~"swarmlab_(node|service)_used_.*"}')["result"])
    assert usage <= 2 * 7 + 2 * 6
    assert counts.pop("") - scraping - usage <= 60 + 20 * 7 + 10 * 6
    assert len(counts) == 2
    assert max(counts.values()) <= 15 + 3 * 7 + 4 * 6


def test_the_configuration_is_sound() -> None:
    folder = GRAFANA / "prometheus"
    for words in (
        ("check", "config", folder / "prometheus.yml"),
        ("check", "rules", folder / "rules.yml"),
        ("test", "rules", folder / "rules_test.yml"),
    ):
        done = subprocess.run(("promtool", *words), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
