"""Random usage, written as collectors write it, is read back sample by sample."""

import json
import random
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.usage.owners import derive_owner
from swarmlab.laboratory.traces.usage.samples import SeriesName, read_samples
from swarmlab.laboratory.traces.usage_curves import UNCHANGED

T0, MIB = 1772442000, 1 << 20
HEADER = "NAME   CPU %   MEM USAGE / LIMIT\n"


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(text, name="export"):
    Path(name).write_text(text)
    return Path(name)


def read_seconds(clocks, *, is_prefix=False):
    """Return the seconds from the first sample to each one, for a log with these times."""
    row = "web   50%   1MiB / 2GiB\n"
    text = "".join(f"{at} {HEADER}{at} {row}" if is_prefix else f"{at}\n{HEADER}{row}" for at in clocks)
    samples = read_samples(write(text))
    at = samples.at[samples.table.good]
    return ((at - at[0]) // api.SECOND).tolist()


@pytest.mark.parametrize("is_prefix", [False, True])
@pytest.mark.parametrize(
    ("clocks", "minutes"),
    [
        # Summer time ends at two or at three, depending on the country.
        ("02:59 02:00 03:00", [0, -59, 1]),
        ("01:59 01:00 02:00", [0, -59, 1]),
        ("02:00 01:01 02:01", [0, -59, 1]),
        ("03:00 02:01 23:00 00:00", [0, -59, 1200, 1260]),
        ("00:00 23:59 00:00", [0, 1439, 1440]),
        ("03:00 01:00", [0, 1320]),
        ("12:00 00:00 12:00 00:00", [0, 720, 1440, 2160]),
    ],
)
def test_a_clock_that_goes_back_by_more_than_an_hour_has_passed_midnight(clocks, minutes, is_prefix):
    assert read_seconds([f"{at}:00" for at in clocks.split()], is_prefix=is_prefix) == [60 * at for at in minutes]


@pytest.mark.search(3)
def test_times_of_day_count_on_for_days(seed):
    rng, seconds = random.Random(seed), [0]
    for _ in range(30):
        seconds.append(seconds[-1] + rng.choice([1, 59, 3600, rng.randrange(1, 21 * 3600)]))
    assert read_seconds([f"{at // 3600 % 24:02}:{at // 60 % 60:02}:{at % 60:02}" for at in seconds]) == seconds


def list_usage(trace, times):
    """Return for each task its (millicores, MiB) at each of these seconds."""
    usage, found = trace.usage, []
    rows = list(zip(usage.at.tolist(), usage.curve.tolist(), *usage.amounts.tolist(), strict=True))
    for curve in trace.curve.tolist():
        found.append([])
        for second in times:
            past = [row[2:] for row in rows if row[1] == curve and row[0] <= second * api.SECOND]
            cpu, memory = ([0, *(each[at] for each in past if each[at] != UNCHANGED)][-1] for at in (0, 1))
            found[-1].append((round(cpu / 1e6), round(memory / MIB)))
    return found


def to_answer(*series):
    """Return Prometheus' answer for (labels, a value for each minute)."""
    result = [
        {"metric": labels, "values": [[T0 + 60 * at, str(value)] for at, value in enumerate(values)]}
        for labels, values in series
    ]
    return json.dumps({"data": {"resultType": "matrix", "result": result}})


def write_docker(used, rng):
    text = ""
    for at in range(6):
        rows = [f"shop_{name}.x   {own[at][0] / 10}%   {own[at][1]}MiB / 2GiB\n" for name, own in used.items()]
        text += f"{T0 + 60 * at}\n{HEADER}{''.join(rng.sample(rows, len(rows)))}"
    return write(text)


def write_kubectl(used, _):
    """Each pod has a second container, with one millicore and one MiB."""
    text = ""
    for at in range(6):
        text += "POD   NAME   CPU(cores)   MEMORY(bytes)\n"
        for name, own in used.items():
            pod, (cpu, memory) = name.replace(".", "-"), own[at]
            text += f"{pod}   app   {max(cpu - 1, 0)}m   {memory - 1}Mi\n{pod}   proxy   {min(cpu, 1)}m   1Mi\n"
    return f"{write(text)}?every=1m"


def write_counters(used, rng):
    """A counter stays while its container is idle, and may begin again. cAdvisor also has each pod as a whole."""
    series = []
    for name, own in used.items():
        counter = [1000.0]
        for cpu, _ in own:
            restarts = 0 < cpu * 0.06 < counter[-1] and rng.random() < 0.3
            counter.append(round(cpu * 0.06 + (0 if restarts else counter[-1]), 6))
        for part in {"container": "app"}, {}:
            labels = {"pod": name.replace(".", "-"), **part}
            series.append(({"__name__": "container_cpu_usage_seconds_total", **labels}, counter))
            series.append(({"__name__": "container_memory_working_set_bytes", **labels}, [m * MIB for _, m in own]))
    return write(to_answer(*series))


def write_grafana(used, _):
    text = "Time," + ",".join(f"{name} - CPU,memory: {name}" for name in used) + "\n"
    for at in range(6):
        cells = (f"{own[at][0] / 10}%,{own[at][1]} MiB" for own in used.values())
        text += f"{(T0 + 60 * at) * 1000},{','.join(cells)}\n"
    return write(text)


@pytest.mark.search(2)
@pytest.mark.parametrize("export", [write_docker, write_kubectl, write_counters, write_grafana])
def test_each_replica_gets_its_own_samples(export, seed):
    rng, used = random.Random(seed), {}
    for name in ("db.1", "web.2", "web.10", "web.9"):
        used[name] = [(cpu, rng.randint(2, 900)) for cpu in rng.sample([0, 0, *rng.sample(range(1, 3000), 4)], 6)]
    write("services: {db: {}, web: {scale: 3}}", "shop.yml")
    trace = open_trace(f"stack:shop.yml + usage:{export(used, rng)}")
    assert list_usage(trace, range(0, 360, 60)) == [used[name] for name in ("db.1", "web.2", "web.9", "web.10")]
    assert (trace.usage.end, trace.about.get("doubts")) == (360 * api.SECOND, None)


def to_log(rounds):
    """Return a log for {minute: {container: millicores}}."""
    text = ""
    for at, own in rounds.items():
        rows = "".join(f"{name}   {cpu / 10}%   {cpu}MiB / 2GiB\n" for name, cpu in own.items())
        text += f"{T0 + 60 * at}\n{HEADER}{rows}"
    return text


@pytest.mark.parametrize(
    ("seen", "used"),
    [
        ("xxx..xxxxx", "xxxxxxxxxx"),
        ("xxx...xxxx", "xxx...xxxx"),
        ("xxxxxxxx..", "xxxxxxxxxx"),
        ("xxxxxxx...", "xxxxxxx..."),
    ],
)
def test_a_container_has_stopped_after_three_missing_samples(seen, used):
    write(to_log({at: {"db": 1} | ({"web": 7} if mark == "x" else {}) for at, mark in enumerate(seen)}))
    assert list_usage(open_trace("usage:export"), range(0, 600, 60))[1] == [
        (7, 7) if x == "x" else (0, 0) for x in used
    ]


@pytest.mark.parametrize(("replicas", "cpus"), [(1, [7]), (2, [5, 2]), (3, [1, 2, 4]), (5, [1, 2, 4, 1, 2])])
def test_replicas_share_or_repeat_the_measured_containers(replicas, cpus):
    write(f"services: {{web: {{scale: {replicas}}}}}", "shop.yml")
    write(to_log({0: {"web.1": 1, "web.2": 2, "web.3": 4}}))
    assert list_usage(open_trace("stack:shop.yml + usage:export"), [0]) == [[(cpu, cpu)] for cpu in cpus]


@pytest.mark.parametrize(("begin", "tasks"), [(4, 2), (5, 1), (7, 1)])
def test_a_pod_that_overlaps_another_is_a_further_replica(begin, tasks):
    lives = {"web-5d8f7c9b6-bbbbb": range(5), "web-5d8f7c9b6-ccccc": range(begin, 12)}
    write(to_log({at: {name: 1 for name, life in lives.items() if at in life} for at in range(12)}))
    assert len(open_trace("usage:export")) == tasks


@pytest.mark.parametrize(("shift", "start"), [("2m", 2), ("+2m", 2), ("-2m", -2)])
def test_a_shift_moves_one_file_against_the_other(shift, start):
    for name in "db", "web":
        write(to_log({at: {name: at + 1} for at in range(5)}), name)
    db, web = (own[0][0] for own in list_usage(open_trace(f"usage:db + usage:web?shift={shift}"), [120]))
    assert db - web == start


@pytest.mark.parametrize(
    ("name", "fields", "owner"),
    [
        ("shop_web.3.x7k", {}, ("shop_web", "3")),
        (f"agent.{'a' * 25}.x7k", {}, ("agent", "a" * 25)),
        ("/shop-web-12", {}, ("shop-web", "12")),
        ("shop_web_1", {}, ("shop_web", "1")),
        ("web-5d8f7c9b6-x7k2p", {"namespace": "shop"}, ("shop_web", "5d8f7c9b6-x7k2p")),
        ("agent-x7k2p", {}, ("agent", "x7k2p")),
        ("api-proxy", {}, ("api-proxy", "")),
        ("web-1", {"task": 2}, ("web-1", "")),
        ("web", {"part": "web.2.x7k"}, ("web", "web.2.x7k")),
        ("web", {"part": "proxy"}, ("web", "")),
    ],
)
def test_the_service_and_the_replica_in_a_name(name, fields, owner):
    assert derive_owner(SeriesName(name, "", "", 0, "")._replace(**fields)) == owner


@pytest.mark.parametrize(
    ("cells", "amounts"),
    [
        ("250m,1GiB", (250_000_000, 1024 * MIB)),
        ("250 %,1.5MiB / 2GiB", (2_500_000_000, 1.5 * MIB)),
        ("7u,--", (7000, UNCHANGED)),
        ("2 cores,undefined", (2_000_000_000, UNCHANGED)),
        ("-,0B / 0B", (UNCHANGED, 0)),
        ("-1,1GiB", None),
        ("1m,5%", None),
        ("--,-- / --", None),
    ],
)
def test_the_amounts_in_the_cells_of_a_row(cells, amounts):
    samples = read_samples(write(f"time,name,cpus,memory\n0,a,{cells}\n0,b,1m,1MiB\n"))
    assert (tuple(samples.amounts[:, 0].tolist()) if samples.table.good[0] else None) == amounts


def read_day(tasks, usage):
    """Return the doubts, the notes and the skipped rows of a folder with these rows, each as one text."""
    Path("day").mkdir()
    write(f"arrival,lifetime,service,cpus\n{tasks}", "day/tasks.csv")
    write(usage, "day/usage.csv")
    about = open_trace("day").about
    return [" ".join(about.get(key, ())) for key in ("doubts", "notes", "left_out_rows")]


@pytest.mark.parametrize(
    ("first", "last", "doubt", "note"),
    [
        (0, 60, False, False),
        (20, 60, False, True),
        (25, 85, False, True),
        (35, 95, True, False),
        (-35, 20, True, False),
    ],
)
def test_usage_must_cover_half_of_the_time_of_its_tasks(first, last, doubt, note):
    rows = "".join(f"{T0 + 60 * at},web,1\n" for at in range(first, last, 5))
    doubts, notes, _ = read_day(f"{T0},1h,web,1\n", f"at,service,cpus\n{rows}")
    assert ("misses the time" in doubts, "after its tasks" in notes) == (doubt, note)


@pytest.mark.parametrize(("task", "is_read"), [("0", False), ("1", True), ("2", True), ("3", False)])
def test_the_number_of_a_task_must_exist(task, is_read):
    *_, skipped = read_day("0,1h,web,1\n" * 2, f"at,service,task,cpus\n0,web,,1\n60,web,{task},2\n")
    assert ("wanted: 1 to 2" in skipped) is not is_read


@pytest.mark.parametrize(
    ("count", "repeated", "doubt", "note"), [(200, 1, False, False), (200, 2, False, True), (8, 2, True, True)]
)
def test_a_later_row_for_the_same_time_is_reported_if_it_differs(count, repeated, doubt, note):
    rows = "".join(f"{at},web,1\n" for at in range(count))
    doubts, notes, _ = read_day("0,1h,web,1\n", f"at,service,cpus\n{rows}7,web,{repeated}\n")
    assert ("replaces: 1" in doubts, "replaces: 1" in notes) == (doubt, note)
