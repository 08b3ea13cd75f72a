"""The first picture behind a printed link ends with the placement that `sim run` reports."""

import json
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from board_reader import OpenBoard, Prometheus, compose_prometheus, needs_prometheus
from command_line import run_command

pytestmark = [needs_prometheus, pytest.mark.slow]
STACK = "services: {web: {image: web, deploy: {replicas: 7}}, api: {image: api, deploy: {replicas: 3}}}"
MANIFEST = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 7
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web, resources: {requests: {cpu: 10m}}}]}
"""
SERVICES = "services:count=3,replicas=3,cpu=1"


class Case(NamedTuple):
    workload: str
    nodes: int
    #: What a task adds to the value of its node. One CPU is 12.5 %.
    weight: float
    #: End of the legend. For tasks, it is their highest count.
    top: int | None = 100
    candidate: str = "binpack"

    @property
    def flags(self) -> tuple[str, ...]:
        return "-q", "--workload", self.workload, "--cluster", f"{self.nodes}x8cpu/512GiB"

    def to_drawn(self, tasks: int) -> float:
        load = tasks * self.weight
        if self.top is None:
            return load
        return self.top if load > 100 else max(load, 12)


CASES = {
    "batch": Case(SERVICES, 6, 12.5),
    "arrivals": Case("poisson:rate=0.02/s,tasks=20,cpu=1,lifetime=10h", 6, 12.5),
    "failures": Case(f"{SERVICES} | failures:mtbf=20m,mttr=2m,span=20m", 5, 12.5),
    "stack": Case("stack.yml", 4, 1, None),
    "manifests": Case("manifest.yml", 4, 1, None),
    "usage": Case(f"{SERVICES} | usage:cpu=1.02,daily=0,bursts=0,span=1h", 4, 12.75, 120),
    "faint": Case(f"{SERVICES} | usage:cpu=0.3,daily=0,bursts=0,span=1h", 4, 3.75, 120),
    "hundred": Case("services:count=4,replicas=30,cpu=1", 100, 12.5),
    # The reservations grow, but hardly differ at any time.
    "ramp": Case("poisson:rate=0.2/s,tasks=40,cpu=0.22,memory=1MiB,lifetime=10h", 4, 1, None, "random"),
    # Spread out, these reservations would look idle.
    "light": Case("services:count=1,replicas=12,cpu=0.2,memory=1MiB", 14, 1, None),
    "crowded": Case("services:count=1,replicas=400,cpu=0.01,memory=1MiB", 4, 1, None, "random"),
}


class Stored(NamedTuple):
    folder: Path
    server: Prometheus
    #: {case: its link}
    links: dict[str, str]


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stored]:
    folder, links = tmp_path_factory.mktemp("pictures"), {}
    (folder / "stack.yml").write_text(STACK)
    (folder / "manifest.yml").write_text(MANIFEST)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        patch.setenv("XDG_DATA_HOME", str(folder))
        for name, case in CASES.items():
            arms = "--baseline=spread", f"--candidate={case.candidate}", "--seeds=2", "--jobs=1", f"--html={name}.html"
            result = run_command(["ab", *arms, *case.flags, "--report-only", "--grafana", f"--export-label=run={name}"])
            assert result.code == 0, result.err
            [links[name]] = re.findall(r"http://\S+", result.out)
        with compose_prometheus(folder) as server:
            yield Stored(folder, server, links)


@pytest.mark.parametrize("name", CASES)
def test_the_last_column_is_the_final_placement(stored: Stored, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(stored.folder)
    case = CASES[name]
    # The default step of a data source.
    board = OpenBoard.of_link(stored.server._replace(interval=15), stored.links[name])
    most_tasks = 0
    for arm in board.options["arm"]:
        words = ["sim", "run", *case.flags, "--strategy", arm.split()[0], "--seed=1", "--placement", "-o", "json"]
        services = json.loads(run_command(words).out)["tasks"]
        tasks = sum(map(Counter, services.values()), Counter())
        most_tasks = max(most_tasks, *tasks.values())
        title = board.picture(arm)
        column = board.last_column(title)
        busy = {node: value for node, value in column.items() if value}
        assert busy
        assert busy == pytest.approx({node: case.to_drawn(count) for node, count in tasks.items()})
        assert len(board.series(title)) == case.nodes
        bands = board.bands(title)
        assert bands.count(0) == len(column) - len(busy)
        if name == "usage":
            assert sum(band == 23 for band in bands) == sum(value > 100 for value in busy.values())
    baseline, candidate = map(board.picture, board.options["arm"])
    assert board.scale(baseline) == board.scale(candidate) == pytest.approx((0, case.top or most_tasks))
    assert board.bands(baseline) != board.bands(candidate)
    heading = {"Usage": "Utilization of", "Reservation": "Reserved share of", "Tasks": "Tasks on"}[
        board.options["load"][0]
    ]
    assert re.findall("<h2>([^<]*) each node", Path(f"{name}.html").read_text())[0] == heading
