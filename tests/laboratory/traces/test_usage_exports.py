"""Usage as people export it finds its tasks, or gets a message that says what to add."""

import json
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.laboratory.traces import sources
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.summary import summarize

T0, MIB = 1772442000, 1 << 20
#: (minute, replica, CPUs, MiB)
ROWS = [(0, 1, 0.5, 100), (0, 2, 1.5, 200), (1, 1, 1.0, 100), (1, 2, 2.0, 400)]
DOCKER = "CONTAINER ID   NAME   CPU %     MEM USAGE / LIMIT   MEM %\n"
DOCKER_ROW = "0a1b2c3d4e5f   shop_web.{n}.x7k   {percent}%   {mib}MiB / 2GiB   5.00%"
JSON_ROW = '{{"Container":"0a{n}","Name":"prod-web-{n}","CPUPerc":"{percent}%","MemUsage":"{mib}MiB / 2GiB"}}'


@pytest.fixture(autouse=True)
def stack(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("shop.yml").write_text("services:\n  web: {deploy: {replicas: 2}}\n")


def export(header, before, row):
    text = header
    for minute, n, cpus, mib in ROWS:
        values = {"minute": minute, "n": n, "cpus": cpus, "mib": mib, "percent": cpus * 100, "unix": T0 + 60 * minute}
        text += (before * (n == 1) + row + "\n").format(
            **values, milli=int(cpus * 1000), pod=f"web-5d8f7c9b6-x7k2{n * 2}"
        )
    return text


def read(text, settings="", before="shop.yml + "):
    Path("export").write_text(text)
    return open_trace(f"{before}export{settings}")


def totals(trace):
    found = summarize(trace)
    return found.with_usage, found.usage_seconds, *((one.mean, one.peak) for one in found.usage.values())


TOTALS = 2, (0, 120), (2.5, 3), (400 * MIB, 500 * MIB)


@pytest.mark.parametrize("before", ["shop.yml + ", ""])
@pytest.mark.parametrize(
    ("parts", "settings"),
    [
        (("", "Mon Mar  2 09:0{minute}:00 AM CET 2026\n" + DOCKER, DOCKER_ROW), ""),
        (("", "=== 2026-03-02T09:0{minute}:00+01:00 ===\n" + DOCKER, DOCKER_ROW), ""),
        (("", "{unix} " + DOCKER, "{unix} " + DOCKER_ROW), ""),
        (("", "\x1b[2J\x1b[H" + DOCKER, DOCKER_ROW), "?every=1m"),
        (("", "{unix}\n", JSON_ROW), ""),
        (("", "Mon 02 Mar 2026 12:0{minute}:00 PM UTC\n" + DOCKER, DOCKER_ROW), ""),
        (("", "Mon  2 Mar 09:0{minute}:00 GMT 2026\n" + DOCKER, DOCKER_ROW), ""),
        (
            (
                "# CPU of the shop; a test, no peak\n" + f"{T0 - 9}\nerror: not yet\n" * 9,
                "{unix}\n" + DOCKER,
                DOCKER_ROW,
            ),
            "",
        ),
        (("# time pod container cpu memory\n", "", "09:0{minute}:00 {pod}  app  {milli}m  {mib}Mi"), ""),
        (("", "", "09:0{minute}:00 default  {pod}  {milli}m  {mib}Mi"), ""),
        (("", "", f"[{JSON_ROW}]"), "?every=60"),
        (("", "", "2026-03-02 9:0{minute},0a{n},my_app_web_{n},{percent}%,{mib}MiB / 2GiB"), ""),
        (("", "{unix}\n", "web.{n}: {percent}%, {mib}MiB / 2GiB, 5%"), ""),
        (("", "## round {minute}\n", "web-{n} {percent}% {mib}MiB / 2GiB"), "?every=1m"),
        (("CPU and memory\n", DOCKER, DOCKER_ROW), "?every=1m"),
        (("Timestamp,Container,Name,CPUPerc,MemUsage\n", "", '{unix},0a,x-web-{n},{percent},"{mib}MiB / 2GiB"'), ""),
        (("date;time;name;%CPU;mem_mb\n", "", "2026-03-02;09:0{minute}:00;web.{n};{percent};{mib}"), ""),
        (("", "{unix}\nNAMESPACE   NAME   CPU(cores)   MEMORY(bytes)   \n", "x   {pod}   {milli}m   {mib}Mi  "), ""),
        (("NAME,CPU(cores),MEMORY(bytes)\n", "", "{pod},{milli}m,{mib}Mi"), "?every=1m"),
        (("ts,pod,container,cpu,memory\n", "", "{unix},{pod},a,{milli}000000n,0\n{unix},{pod},b,0,{mib}Mi"), ""),
        (("time,task,cpus,memory\n", "", "{unix},shop_web.{n}.abc,{cpus},{mib}Mi"), ""),
        (("ts,who,cpu,used\n", "", "{unix},web.{n},{percent},{mib}"), "?service=who&cpus=cpu:%&memory=used:MiB"),
    ],
)
def test_each_form_gives_the_same_usage(parts, settings, before):
    trace = read(export(*parts), settings, before)
    assert (totals(trace), trace.about.get("doubts"), trace.about.get("left_out")) == (TOTALS, None, None)


def matrix(metric, *series):
    result = [
        {"metric": {**metric, "name": f"shop_web.{n}.x"}, "values": [[T0 + 60 * i, str(v)] for i, v in enumerate(own)]}
        for n, own in enumerate(series, 1)
    ]
    return json.dumps({"status": "success", "data": {"resultType": "matrix", "result": result}})


@pytest.mark.parametrize(
    "cpu",
    [
        matrix({}, [0.5, 1], [1.5, 2]),
        matrix({"__name__": "container_cpu_usage_seconds_total"}, [10, 40, 100], [500, 590, 120]),
        'sep=,\n"Time","shop_web.1.x","shop_web.2.y"\n2026-03-02 09:00:00,50%,150%\n2026-03-02 09:01:00,100%,200%\n',
    ],
)
@pytest.mark.parametrize(
    "memory",
    [
        matrix({}, [100 * MIB] * 2, [200 * MIB, 400 * MIB]),
        f'Time,"{{name=""shop_web.1.x""}}",shop_web.2.y\n{T0}000,100 MiB,200 MiB\n{T0 + 60}000,,400 MiB\n',
    ],
)
def test_series_of_two_files_combine(cpu, memory):
    Path("cpu").write_text(cpu)
    assert totals(read(memory, before="cpu + shop.yml + ")) == TOTALS


def test_a_folder_of_bitbrains_has_a_service_for_each_file():
    Path("vms").mkdir()
    header = "Timestamp [ms];\tCPU cores;\tCPU capacity provisioned [MHZ];\tCPU usage [%];\tMemory usage [KB]\n"
    for n in (1, 2):
        rows = [f"{T0 + 60 * at};\t4;\t9000;\t{cpus * 25};\t{mib * 1024}\n" for at, own, cpus, mib in ROWS if own == n]
        Path(f"vms/{n}.csv").write_text(header + "".join(rows))
    assert totals(open_trace("vms")) == TOTALS


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (export("", DOCKER, DOCKER_ROW), "no times; .*every=10s"),
        ("time,name,cpu,mem\n0,web,1.5,1MiB / 2GiB\n", "may be percent; .*cpus=cpu:%"),
        ("time,name,cpu,mem\n0,web,1%,297.1\n", "memory=mem:MiB"),
        ("time,cpu,mem\n0,1%,1GiB\n", "service=COLUMN"),
        ("Time,web\n0,1.5\n", "cpus=value:cores"),
        ("NAME  CPU(cores)  CPU%  MEMORY(bytes)  MEMORY%\nn1  5m  1%  9Mi  1%\n", "usage of nodes"),
        ("time,name,cpus\n0,a-web-1,1\n0,b-web-1,1\n", "equally well"),
        ("time,name,cpus\n0,0a1b2c3d4e5f,1\n", "wanted: a service such as shop_web"),
        (matrix({"__name__": "container_spec_memory_limit_bytes"}, [1]), "nothing shows"),
        ('{"status":"error","errorType":"bad_data","error":"parse error"}', "answered: parse error"),
    ],
)
def test_the_message_says_what_is_missing(text, words):
    with pytest.raises(api.InvalidSpec, match=words):
        read(text)


@pytest.mark.parametrize(
    ("names", "cpus", "note"),
    [
        (["shop_web.1.a"], 2, "shop_web (1 of 2)"),
        (["web.1", "web.2", "web.3"], 3, "shop_web (3 for 2)"),
        (["shop_web.1.a", "shop_web.2.a", "blog_web.3.a"], 2, "use 1 CPUs and 0 MiB on average: blog_web"),
    ],
)
def test_other_numbers_of_containers_get_a_note(names, cpus, note):
    trace = read("time,name,cpus\n" + "".join(f"0,{name},1\n" for name in names))
    assert summarize(trace).usage["cpus"].peak == cpus
    assert note in " ".join(trace.about["notes"])


def test_a_new_pod_takes_the_place_of_one_that_has_ended():
    rows = "".join(f"{at},web-5d8f7c9b6-{'bbbbb' if at < 5 else 'ccccc'},1\n" for at in range(10))
    assert totals(read("time,pod,cpus\n" + rows, before="")) == (1, (0, 10), (1, 1))


def test_pods_find_their_workloads_by_namespace():
    pods = [
        {
            "kind": "Pod",
            "metadata": {
                "name": "web-5d8f7c9b6-x7k2p",
                "namespace": namespace,
                "labels": {"pod-template-hash": "5d8f7c9b6"},
                "ownerReferences": [{"kind": "ReplicaSet", "name": "web-5d8f7c9b6", "controller": True}],
            },
            "spec": {"containers": [{"name": "web"}]},
        }
        for namespace in ("default", "shop")
    ]
    Path("pods.json").write_text(json.dumps({"kind": "List", "items": pods}))
    rows = [f"{name}  web-5d8f7c9b6-x7k2p  {n}000m  1Mi\n" for n, name in enumerate(("default", "shop", "other"), 1)]
    trace = read("NAMESPACE  NAME  CPU(cores)  MEMORY(bytes)\n" + "".join(rows), "?every=1m", "pods.json + ")
    cpus = dict(zip(trace.usage.curve, trace.usage.amounts[0] / 1e9, strict=True))
    used = {trace.kinds[kind].name: cpus[curve] for kind, curve in zip(trace.kind, trace.curve, strict=True)}
    assert used == {"web": 1, "shop_web": 2}


def test_containers_find_their_services_by_container_name_and_by_node():
    Path("shop.yml").write_text("services: {db: {container_name: postgres}, agent: {deploy: {mode: global}}}")
    trace = read(f"time,name,cpus\n0,postgres,1\n0,x_agent.{'a' * 25}.k,2\n0,x_agent.{'b' * 25}.k,4\n")
    assert totals(trace)[::2] == (3, (7, 7))


def test_a_folder_that_is_too_large_names_its_largest_file(monkeypatch):
    def exhaust(*_, **__):
        raise MemoryError

    Path("usage.csv").write_text("x" * 1000)
    monkeypatch.setattr(sources, "_open", exhaust)
    with pytest.raises(api.InvalidSpec, match=r"cat usage\.csv \| head -n 1000000"):
        open_trace(".")


def write_log(file, rounds, start=0):
    """Write {minute: names} as the loop of the manual does. Each container uses one CPU."""
    rows = {at: "".join(f"0a   {name}   100%   1MiB / 2GiB   1%\n" for name in names) for at, names in rounds.items()}
    Path(file).write_text("".join(f"{T0 + start + 60 * at}\n{DOCKER}{text}" for at, text in rows.items()))


@pytest.mark.parametrize("name", ["backup", "backup.1.x"])
@pytest.mark.parametrize("others", [[], ["db"]])
@pytest.mark.parametrize("minutes", [(0, 1), (0, 1, 8, 9)])
def test_a_stopped_container_uses_nothing(name, others, minutes):
    write_log("one", {at: [name] * (at in minutes) + others for at in range(10)})
    write_log("two", {at: ["web"] for at in range(10)})
    assert totals(open_trace("one + two"))[2][0] == pytest.approx(1 + len(others) + len(minutes) / 10)


def test_values_hold_without_a_collector_and_in_a_slower_series_and_in_an_own_table():
    write_log("one", {at: ["web"] for at in (0, 1, 2, 8, 9)})
    write_log("two", {at: ["web", *["db"] * (at % 5 == 0)] for at in range(11)})
    own = read("at,service,cpus,memory\n0,db,1,n/a\n" + "".join(f"{at},web,1,\n" for at in range(10)), before="")
    assert [totals(trace)[2][0] for trace in (open_trace("one"), open_trace("two"), own)] == [1, 2, 2]


@pytest.mark.parametrize(
    ("name", "start", "words"),
    [("web", 7, "both measure web"), ("db", 7200, "1h51m"), ("db", 7, ""), ("web", 7200, ""), ("web", 120, "")],
)
def test_two_files_must_fit_together(name, start, words):
    write_log("one", {at: ["web"] for at in range(10)})
    write_log("two", {at: [name] for at in range(10)}, start)
    doubts = open_trace("one + two").about.get("doubts", ())
    assert [words in text for text in doubts] == [True] * bool(words)


def test_a_second_stack_keeps_its_container_names_and_a_service_without_samples_is_named():
    Path("data.yml").write_text("services: {db: {container_name: postgres}}")
    trace = read("time,name,cpus\n0,postgres,1\n", before="shop.yml + data.yml + ")
    assert totals(trace)[0] == 1
    assert "shop_web (CPU) have neither" in trace.about["doubts"][0]
    assert sources.is_recorded("data.yml + export")


def test_the_root_cgroup_is_no_container():
    text = matrix({}, [1, 1], [4, 4]).replace('"name": "shop_web.2.x"', '"id": "/"')
    assert totals(read(text, before=""))[2] == (1, 1)


@pytest.mark.parametrize(
    ("text", "settings"),
    [
        ("name,cpus,memory,labels\nts-1,4,8GiB,country=at\n", ""),
        ("# exported at noon\nname,cpus,memory\na,4,8GiB\n", ""),
        ("when,name,cpus,memory,time\n0,a,4,8GiB,5\n", "?arrival=when&lifetime=time"),
    ],
)
def test_machines_and_tasks_are_no_usage(text, settings):
    assert read(text, settings, before="").about["format"] == "csv"


def test_a_cluster_may_have_a_column_of_times():
    Path("nodes.csv").write_text(f"name,cpus,memory,timestamp\na,4,8GiB,{T0}\n")
    assert [machine.name for machine in sources.open_cluster("nodes.csv").machines] == ["a"]


@pytest.mark.parametrize(
    "times", [("23:59:00", "00:00:00"), ("Mon 02 Mar 2026 12:59:00 PM UTC", "Mon 02 Mar 2026 01:00:00 PM UTC")]
)
def test_time_goes_on_when_the_clock_begins_again(times):
    assert totals(read(export("", "{{}}\n" + DOCKER, DOCKER_ROW).format(*times))) == TOTALS


@pytest.mark.parametrize("names", [[], ["portainer"]])
def test_a_node_may_have_no_task_of_the_stack(names):
    write_log("idle", {0: names, 1: names})
    trace = read(export("", "{unix}\n" + DOCKER, DOCKER_ROW), before="shop.yml + idle + ")
    assert (totals(trace), trace.about.get("doubts")) == (TOTALS, None)
    with pytest.raises(api.InvalidSpec, match="no row"):
        open_trace("shop.yml + idle")


def answer(*series, **fields):
    """Return Prometheus' answer for (name, constant value). Each series has its own instance."""
    result = [
        {"metric": {"name": name, "instance": f"n{n}"}, "values": [[T0, str(value)], [T0 + 60, str(value)]]}
        for n, (name, value) in enumerate(series)
    ]
    return json.dumps({**fields, "data": {"resultType": "matrix", "result": result}})


@pytest.mark.parametrize(
    ("text", "reserved", "words", "remedy"),
    [
        (answer(("web", 1), ("postgres", 1)), 1, "shop_db got no usage of CPU", "?skip=service:postgres"),
        (answer(("postgres", 1)), 1, "shop_web got no usage of CPU", "?skip=service:postgres"),
        (answer(("web", 1), ("db", "NaN")), 1, "shop_db (2 of 2)", "?unmeasured=shop_db"),
        (
            export("", "{unix}\n" + DOCKER + "0a   shop_db   --   -- / --   --\n", DOCKER_ROW),
            1,
            "(2 of 2)",
            "?unmeasured=*",
        ),
        (answer(("web", 1), warnings=["partial"]), 1, "warns 'partial'", "?ignore=warnings"),
        (answer(("web", 1)), 0, "shop_db (CPU) have neither", "?unmeasured=x,shop_db"),
    ],
)
def test_missing_usage_is_a_doubt_with_a_remedy(text, reserved, words, remedy):
    db = {"deploy": {"resources": {"reservations": {"cpus": str(reserved)}}}}
    Path("shop.yml").write_text(f"services:\n  web: {{scale: 2}}\n  db: {db}")
    Path("memory").write_text(answer(("shop_web", 100 * MIB), ("shop_db", 100 * MIB)))
    [doubt] = read(text, before="shop.yml + memory + ").about["doubts"]
    assert words in doubt
    assert "doubts" not in read(text, remedy, "shop.yml + memory + ").about


def test_an_own_table_may_leave_tasks_unmeasured():
    Path("day").mkdir()
    Path("day/tasks.csv").write_text("arrival,lifetime,service,cpus\n0,1h,a,1\n0,1h,b,0\n0,1h,c,0\n")
    Path("day/usage.csv").write_text("at,service,cpus,memory\n0,a,1,\n0,b,,\n60,b,,\n")
    assert "doubts" not in open_trace("day").about


@pytest.mark.parametrize(("name", "cpus"), [("agent", 2), ("shop-web-1", 2), ("shop_web.1.k3v9", 1)])
def test_namesakes_on_two_instances_are_two_containers(name, cpus):
    assert totals(read(answer((name, 1), (name, 1)), before=""))[::2] == (cpus, (cpus, cpus))
