"""The usage of a trace has the measured time and the measured containers, and nothing else."""

from pathlib import Path

import pytest
from laboratory.measured_clusters import T0, replicas, write_answer, write_log

from swarmlab import api
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.summary import summarize

DAY = [*range(10), *range(600, 610)]
#: {pod: its CPUs in each minute}
PODS = {
    "web-5d8f7c9b6-bbbbb": [1, 2, 0.5, 3, 1],
    "web-5d8f7c9b6-ccccc": [2, 0.5, 0.5, 1, 4],
    "db": [0.5, 0.25, 2, 1, 1.25],
}


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read(workload):
    """Return the number of tasks, the minutes of the usage, and its mean CPUs."""
    found = summarize(open_trace(workload))
    assert "doubts" not in found.about
    return found.tasks, found.span_seconds / 60, pytest.approx(found.usage["cpus"].mean, abs=1e-5)


def test_a_pause_of_the_loop_does_not_count():
    write_log("log", lambda at: {"web": 0.1 if at == 9 else 1}, DAY)
    assert read("log") == (1, 20, 0.955)
    assert "20m of 10h10m" in open_trace("log").about["notes"][0]
    assert read("log?gaps=hold")[1] == 610
    with pytest.raises(api.InvalidSpec, match="gaps=no, wanted: gaps=cut or gaps=hold"):
        open_trace("log?gaps=no")


@pytest.mark.parametrize(
    ("minutes", "length"), [([0, 1, 600], 3), ([0, 1, 4, 5], 6), ([0, 1, 2, 3, 4, 5, 6, 11, 16, 21, 26], 19)]
)
def test_a_short_gap_or_another_pace_is_no_pause(minutes, length):
    write_log("log", {"web": 1}, minutes)
    assert read("log")[1] == length


@pytest.mark.parametrize(("header", "minutes"), [("timestamp,pod,cpu", 20), ("at,service,cpus", 610)])
def test_only_the_rows_of_an_own_table_hold_through_a_pause(header, minutes):
    Path("use.csv").write_text(header + "".join(f"\n{T0 + 60 * at},web,500m" for at in DAY))
    assert read("use.csv")[1] == minutes


@pytest.mark.parametrize("minutes", [range(10, 30), range(20), [*range(10), *range(20, 30)]])
def test_only_the_time_in_all_logs_counts(minutes):
    write_log("node1", lambda at: replicas("web", [1], 1 if at in minutes else 0), range(30))
    write_log("node2", replicas("web", [2], 1), minutes)
    write_log("node3", {}, [29])
    assert read("node1 + node2 + node3") == (2, 20, 2)


def test_logs_without_a_common_time_are_a_doubt():
    write_log("node1", replicas("web", [1]), range(5))
    write_log("node2", replicas("web", [2]), range(6, 10))
    assert "node1, node2 have no time in common" in open_trace("node1 + node2").about["doubts"][0]


@pytest.mark.parametrize(
    ("first", "second", "found"), [(DAY, DAY, (20, 2)), (range(610), DAY, (20, 2)), (range(20), range(10), (20, 1.5))]
)
def test_a_gap_in_the_answer_of_prometheus(first, second, found):
    series = [
        ({"name": f"web.{n}.x", "instance": f"n{n}"}, dict.fromkeys(own, 1)) for n, own in ((1, first), (2, second))
    ]
    write_answer("cpu", *series)
    assert read("cpu") == (2, *found)


def test_a_pause_is_a_doubt_if_the_tasks_have_times():
    write_log("log", {"web": 1}, DAY)
    Path("tasks.csv").write_text("arrival,lifetime,service\n0,610m,web\n")
    assert "log: no samples for 9h50m of 10h10m" in open_trace("tasks.csv + log").about["doubts"][0]
    assert "doubts" not in open_trace("tasks.csv + log?gaps=hold").about
    Path("tasks.csv").write_text("arrival,lifetime,service\n0,10m,web\n600m,10m,web\n")
    assert "doubts" not in open_trace("tasks.csv + log").about


@pytest.mark.parametrize(
    "labels",
    [
        {"id": "/kubepods/burstable", "service": "kubelet"},
        {"service": "kubelet", "namespace": "default"},
        {"instance": "n1"},
        {"pod": "db", "service": "kubelet"},
        {"name": "/system.slice"},
    ],
)
def test_a_parent_of_containers_is_no_task(labels):
    own = [
        ({"pod": pod, "container": "app", "service": "kubelet"}, dict(enumerate(cpus))) for pod, cpus in PODS.items()
    ]
    write_answer("cpu", *own, (labels, dict.fromkeys(range(5), 9)))
    assert read("cpu") == (3, 5, 4.1)


def test_all_cores_together_count_only_without_the_single_ones():
    write_answer(
        "cpu", *(({"name": "web", "cpu": cpu}, {0: n}) for cpu, n in (("cpu00", 1), ("cpu01", 2), ("total", 3)))
    )
    assert read("cpu")[2] == 3


def write_grafana(columns, file="cpu.csv"):
    rows = zip(range(T0, T0 + 300, 60), *columns.values(), strict=True)
    Path(file).write_text("\n".join(",".join(map(str, row)) for row in [("Time", *columns), *rows]))


@pytest.mark.parametrize(
    ("legend", "values"),
    [
        ("avg", [9] * 5),
        ("Total CPU", [9] * 5),
        ("quota - limits", [9] * 5),
        ("sum(rate(x))", [9] * 5),
        ("production", [sum(row) for row in zip(*PODS.values(), strict=True)]),
        ("typical", [round(sum(row) / 3, 2) for row in zip(*PODS.values(), strict=True)]),
        ("web", [3, 2.5, 1, 4, 5]),
    ],
)
def test_a_sum_or_a_mean_is_no_task(legend, values):
    write_grafana(PODS | {legend: values})
    assert read("cpu.csv") == (3, 5, 4.1)
    assert "is a sum, a mean or a limit" in " ".join(open_trace("cpu.csv").about["notes"])


def test_a_container_may_equal_the_sum_of_others_or_have_the_name_of_one():
    write_grafana({name: [factor * n for n in range(1, 6)] for factor, name in enumerate(("web", "db", "api"), 1)})
    assert read("cpu.csv")[0] == 3
    Path("shop.yml").write_text("services: {max: {}, db: {}}")
    write_grafana({"max": [1] * 5, "db": [2] * 5})
    assert read("shop.yml + cpu.csv") == (2, 5, 3)


def test_grafana_writes_undefined_while_a_series_does_not_exist():
    write_grafana({"db": [1] * 5, "web-1": [1, 1, *["undefined"] * 3]})
    assert read("cpu.csv") == (2, 5, 1.4)


@pytest.mark.parametrize(("cell", "size"), [("1.5 GB", 1.5e9), ("200 MB", 2e8), ("200 MiB", 200 << 20)])
def test_grafana_and_podman_count_by_thousands(cell, size):
    write_grafana({"web": [cell] * 5}, "memory.csv")
    Path("log").write_text(f"{T0}\nNAME   CPU %   MEM USAGE / LIMIT\nweb   1%   {cell} / 8GB\n")
    assert [summarize(open_trace(file)).usage["memory"].peak for file in ("memory.csv", "log")] == [size] * 2


@pytest.mark.parametrize(("header", "settings"), [("Unix Timestamp", ""), ("Sampled At (UTC)", ""), ("x", "?every=1m")])
def test_rows_may_be_sorted_by_pod(header, settings):
    rows = (f"\n{T0 + 60 * at},{pod},{cpus}" for pod, own in PODS.items() for at, cpus in enumerate(own))
    Path("use.csv").write_text(f"{header},Pod,CPU cores{''.join(rows)}")
    assert read(f"use.csv{settings}") == (3, 5, 4.1)


@pytest.mark.parametrize("label", ["instance", "node", "namespace"])
@pytest.mark.parametrize("before", ["", "shop.yml + "])
def test_a_file_with_the_sums_of_nodes_adds_no_task_and_no_load(label, before):
    Path("shop.yml").write_text("services: {web: {scale: 2}}")
    write_answer("cpu", *(({"name": f"shop_web.{n}.x", "instance": f"n{n}"}, {0: 1, 1: 1}) for n in (1, 2)))
    write_answer("hosts", *(({label: f"n{n}"}, {0: 1.25, 1: 1.25}) for n in (1, 2, 3)))
    assert read(f"{before}cpu + hosts") == (2, 2, 2)
    assert not open_trace(f"{before}cpu + hosts").start.others
    assert read("hosts") == (3, 2, 3.75)


@pytest.mark.parametrize("file", ["memory.json", "answer.json"])
def test_whole_pages_are_bytes_however_small_the_containers_are(file):
    write_answer(file, ({"name": "web"}, {0: 82 * 4096, 1: 82 * 4096}))
    assert summarize(open_trace(file)).usage["memory"].mean == 82 * 4096


def test_other_small_amounts_of_memory_need_their_unit():
    write_answer("memory.json", ({"name": "web"}, {0: 4096, 1: 300}))
    with pytest.raises(api.InvalidSpec, match="wanted: a size with its unit"):
        open_trace("memory.json")
