"""The first picture behind a printed link shows the loads of its run at their times."""

import json
import re
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from board_reader import OpenBoard, Prometheus, compose_prometheus, needs_prometheus
from support.command_line import run_command

from swarmlab.laboratory.experiment import simulate as simulation
from swarmlab.laboratory.experiment.runs import RunResult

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
#: The time of the last scrape of a live cluster, and {seconds before it: the value of its gauges}.
NOW, SCRAPES = 1_767_312_000, {600: "1", 595: "NaN", 20: "2", 10: "3", 0: "2"}
GAUGES = (
    "swarmlab_services{@}",
    'swarmlab_node_tasks{@,hostname="w1"}',
    'swarmlab_node_used_ratio{@,hostname="w1",resource="cpu"}',
    'swarmlab_node_allocated_ratio{@,hostname="w1",resource="cpu"}',
    'swarmlab_arm_position{@,run="live",title="spread"}',
    'swarmlab_arm_node_tasks{@,run="live",title="spread",hostname="w1"}',
)
#: The counts of two clusters, of which the large one has only a sample of its nodes.
SIZES = (
    'swarmlab_arm_measure{@,run="live",title="spread",measure="nodes_used"} 1',
    'swarmlab_arm_measure{cluster="large",run="live",title="large",measure="nodes_used"} 300',
    'swarmlab_arm_node_tasks{cluster="large",run="live",title="large",hostname="w1"} 1',
)
#: A run whose only node has more reservations than resources.
OVERBOOKED = (
    'swarmlab_arm_position{run="overbooked",title="spread"} 0',
    'swarmlab_arm_node_tasks{run="overbooked",title="spread",hostname="w1"} 5',
    'swarmlab_arm_node_load_ratio{run="overbooked",title="spread",hostname="w1",load="reservation"} 1.25',
)


class Case(NamedTuple):
    workload: str
    cluster: str
    #: The load of the first picture.
    load: str
    #: What a task adds to the value of its node. One CPU is 12.5 %. None: it differs by node.
    weight: float | None
    candidate: str = "binpack"

    @property
    def flags(self) -> tuple[str, ...]:
        return "-q", "--workload", self.workload, "--cluster", self.cluster


FOUR = "4x8cpu/512GiB"
CASES = {
    "batch": Case(SERVICES, "6x8cpu/512GiB", "Reservation", 12.5),
    "arrivals": Case("poisson:rate=0.02/s,tasks=20,cpu=1,lifetime=10h", "6x8cpu/512GiB", "Reservation", 12.5),
    "failures": Case(f"{SERVICES} | failures:mtbf=20m,mttr=2m,span=20m", "5x8cpu/512GiB", "Reservation", 12.5),
    "stack": Case("stack.yml", FOUR, "Tasks", 1),
    "manifests": Case("manifest.yml", FOUR, "Tasks", 1),
    "overload": Case(f"{SERVICES} | usage:cpu=1.44,daily=0,bursts=0,span=1h", FOUR, "Usage", 18),
    "faint": Case(f"{SERVICES} | usage:cpu=0.3,daily=0,bursts=0,span=1h", FOUR, "Usage", 3.75),
    "hundred": Case("services:count=4,replicas=30,cpu=1", "100x8cpu/512GiB", "Reservation", 12.5),
    # The reservations grow, but hardly differ at any time.
    "ramp": Case("poisson:rate=0.2/s,tasks=40,cpu=0.22,memory=1MiB,lifetime=10h", FOUR, "Tasks", 1, "random"),
    # One task is 12.5 % of a small node, and 3.1 % of a large one.
    "mixed": Case(SERVICES, "6x8cpu/512GiB+4x32cpu/512GiB", "Reservation", None),
    "crowded": Case("services:count=1,replicas=400,cpu=0.01,memory=1MiB", FOUR, "Tasks", 1, "random"),
}


class Stored(NamedTuple):
    folder: Path
    server: Prometheus
    #: {case: its link}
    links: dict[str, str]
    #: {(case, strategy): the run that is drawn}
    results: dict[tuple[str, str], RunResult]


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stored]:
    folder, links = tmp_path_factory.mktemp("pictures"), {}
    (folder / "stack.yml").write_text(STACK)
    (folder / "manifest.yml").write_text(MANIFEST)
    results, simulate = {}, simulation.simulate

    def record(*arguments: Any, **options: Any) -> RunResult:
        result = simulate(*arguments, **options)
        if result.samples:
            results[name, result.run.strategy] = result
        return result

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(simulation, "simulate", record)
        patch.chdir(folder)
        patch.setenv("XDG_DATA_HOME", str(folder))
        for name, case in CASES.items():
            arms = "--baseline=spread", f"--candidate={case.candidate}", "--seeds=2", "--jobs=1", f"--html={name}.html"
            result = run_command(["ab", *arms, *case.flags, "--report-only", "--grafana", f"--export-label=run={name}"])
            assert result.code == 0, result.err
            [links[name]] = re.findall(r"http://\S+", result.out)
        scrapes = [f"{gauge} {value} {NOW - age}\n" for gauge in GAUGES for age, value in SCRAPES.items()]
        scrapes += [f"{sample} {NOW}\n" for sample in (*SIZES, *OVERBOOKED)]
        (folder / "grafana/runs/live.om").write_text("".join(scrapes).replace("@", 'cluster="c"') + "# EOF\n")
        with compose_prometheus(folder) as server:
            yield Stored(folder, server, links, results)


def read_loads(result: RunResult, load: str, at: float) -> dict[str, float]:
    """Return {node: tasks or percent} of the last sample until a time."""
    count = bisect_right(result.samples, at, key=lambda pair: pair[0])
    if not count:
        return {}
    _, sample = result.samples[count - 1]
    if load == "Tasks":
        return dict(sample.nodes)
    shares = dict.fromkeys(sample.nodes, 0.0) if load == "Reservation" else {}
    shares |= sample.loads.get(load.lower(), {})
    return {node: 100 * share for node, share in shares.items()}


@pytest.mark.parametrize("name", CASES)
def test_each_cell_has_the_load_of_its_own_time(stored: Stored, name: str) -> None:
    [run] = re.findall("var-run=([^&]*)", stored.links[name])
    start, end = (int(at) // 1000 for at in re.findall(r"=(\d{13})", stored.links[name]))
    start -= 1800  # The range begins before the data.
    board = OpenBoard(stored.server, "compare", start, end, run=run)
    load, scales, highest = CASES[name].load, set(), 0.0
    for arm in board.options["arm"]:
        result, title = stored.results[name, arm.split()[0]], board.picture(arm)
        step = board.step(board.panels[title][0])
        wanted = {}
        for at in range(start // step * step + step, end + 1, step):
            for node, value in read_loads(result, load, at).items():
                wanted[node, at - step, at] = value
        assert {cell[:3]: cell.value for cell in board.picture_cells(title)} == pytest.approx(wanted)
        scales.add(board.scale(title))
        for at, _ in result.samples:
            highest = max([highest, *read_loads(result, load, at).values()])
        if name == "failures":
            assert len(set(Counter(node for node, _, _ in wanted).values())) > 1, "an outage is in view"
    [scale] = scales
    assert scale == pytest.approx((0, highest))
    assert (highest > 100) == (name in ("overload", "crowded"))


@pytest.mark.parametrize(
    ("name", "title"),
    [
        ("compare", "spread: tasks on a sample of the nodes"),
        ("shadow", "spread: tasks per node"),
        ("scheduler", "Tasks on each node"),
        ("scheduler", "Reserved on each node"),
        ("rebalancing", "Tasks on each node"),
        ("cluster", "Node CPU utilization"),
    ],
)
def test_a_gap_after_the_first_column_widens_no_cell(stored: Stored, name: str, title: str) -> None:
    board = OpenBoard(stored.server, name, NOW - 1800, NOW, run="live")
    cells = [(cell.start - NOW, cell.end - NOW, cell.value) for cell in board.picture_cells(title)]
    assert cells == [(-620, -600, 1), (-40, -20, 2), (-20, 0, 2)]
    assert board.scale(title) == (0, 3), "the highest value is between two columns"


def test_equal_reservations_come_first_if_they_exceed_the_nodes(stored: Stored) -> None:
    board = OpenBoard(stored.server, "compare", NOW - 1800, NOW, run="overbooked")
    assert board.options["load"] == ["Reservation", "Tasks"]
    assert board.last_column("spread: % reserved per node") == {"w1": 125}


@pytest.mark.parametrize("name", CASES)
def test_the_last_column_is_the_final_placement(stored: Stored, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(stored.folder)
    case = CASES[name]
    # The default step of a data source.
    board = OpenBoard.of_link(stored.server._replace(interval=15), stored.links[name])
    for arm in board.options["arm"]:
        words = ["sim", "run", *case.flags, "--strategy", arm.split()[0], "--seed=1", "--placement", "-o", "json"]
        services = json.loads(run_command(words).out)["tasks"]
        tasks = sum(map(Counter, services.values()), Counter())
        title = board.picture(arm)
        assert title.endswith(" per node")
        column = board.last_column(title)
        weights = {node: case.weight or (12.5 if node <= "node-06" else 3.125) for node in tasks}
        busy = {node: value for node, value in column.items() if value}
        assert busy == pytest.approx({node: count * weights[node] for node, count in tasks.items()})
        assert board.bands(title).count(0) == len(column) - len(busy)
    baseline, candidate = map(board.picture, board.options["arm"])
    assert board.bands(baseline) != board.bands(candidate)
    assert board.options["load"][0] == case.load
    heading = {"Usage": "Utilization of", "Reservation": "Reserved share of", "Tasks": "Tasks on"}[case.load]
    assert re.findall("<h2>([^<]*) each node", Path(f"{name}.html").read_text())[0] == heading
