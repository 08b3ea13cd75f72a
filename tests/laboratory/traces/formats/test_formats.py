"""Formats of traces: the public traces if they are present, small files of each format, and invalid files."""

import gzip
import json
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab.api import GenericResource, InvalidSpec, NotFound, Resources, generic_amount
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.framework.output_files import write_output
from swarmlab.laboratory.traces import ENDLESS, MachineEvent, TaskKind, Trace, TraceMachine
from swarmlab.laboratory.traces.formats.docker_swarm import trace_from_api
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import open_machines, open_trace

REAL = find_data()
S = 10**9


@pytest.fixture
def real() -> Path:
    """Return the folder of the public traces."""
    if not REAL.is_dir():
        pytest.skip(f"{REAL}: no public traces found; set SWARMLAB_DATA to their folder")
    return REAL


def tasks(trace: Trace) -> list[tuple[float, float, str]]:
    """Return the arrival and lifetime in seconds, and the kind of each task."""
    lifetimes = [lifetime if lifetime == ENDLESS else lifetime / S for lifetime in trace.lifetime.tolist()]
    return [
        (at / S, lifetime, trace.kinds[kind].name)
        for at, lifetime, kind in zip(trace.at, lifetimes, trace.kind, strict=True)
    ]


def files(folder: Path, **texts: str) -> Path:
    """Create a folder with these files. "__" in a name stands for "."."""
    folder.mkdir(exist_ok=True)
    for name, text in texts.items():
        (folder / name.replace("__", ".")).write_text(text)
    return folder


# The complete public traces, compared with the numbers in their descriptions


def test_azure_matches_its_description(real: Path) -> None:
    trace = open_trace(f"azure:{real}/azure_v1_vm", seed=3)
    counts = np.bincount(trace.kind)
    assert (len(trace), len(trace.kinds), int(trace.batch[-1]) + 1) == (259_159, 16, 53_109)
    assert int((trace.lifetime == ENDLESS).sum()) == 14_317
    assert sum(kind.resources.nano_cpus * int(count) for kind, count in zip(trace.kinds, counts, strict=True)) == (
        557_907 * S
    )
    assert trace.span == 299_700 * S
    assert "left_out" not in trace.about


def test_openb_matches_its_description(real: Path) -> None:
    trace = open_trace(str(real / "openb"))
    assert (len(trace), len(trace.machines)) == (8_152, 1_213)
    requested = [sum(item.discrete_resource_spec.value for item in kind.resources.generic) for kind in trace.kinds]
    assert sum(requested[kind] for kind in trace.kind) == 6_086_800
    assert sum(machine.resources.nano_cpus for machine in trace.machines) == 107_018 * S
    assert len(open_machines(f"{real}/openb/openb_node_list_all_node.csv")[0]) == 1_523


def test_alibaba_matches_its_description(real: Path) -> None:
    with pytest.raises(InvalidSpec, match="files of alibaba2018 and alibaba2025, wanted: one format"):
        open_trace(str(real / "alibaba"))
    trace = open_trace(f"alibaba2018:{real}/alibaba")
    assert (len(trace.machines), {machine.resources.nano_cpus for machine in trace.machines}) == (4_034, {96 * S})
    assert Counter(event.event for event in trace.events) == {"start": 146, "stop": 1}
    trace = open_trace(f"alibaba2025:{real}/alibaba")
    roles = Counter(trace.kinds[kind].constraints for kind in trace.kind)
    assert roles == {("node.labels.role == CN",): 16_485, ("node.labels.role == HN",): 7_386}
    assert sum(trace.kinds[kind].max_replicas > 0 for kind in trace.kind) == 11_623
    assert int((trace.at > 0).sum()) == 16_591
    assert int((trace.lifetime != ENDLESS).sum()) == 14_993


def test_google_matches_its_description(real: Path) -> None:
    trace = open_trace(str(real / "google2011_sample"))
    assert (len(trace.machines), len(trace), int(trace.batch[-1]) + 1) == (1_523, 1_015, 128)
    assert sum(trace.kinds[kind].resources.nano_cpus > 0 for kind in trace.kind) == 936
    assert Counter(machine.resources.nano_cpus / (64 * S) for machine in trace.machines)[0.5] >= 1_291


# Small files in the same formats


def test_azure_batches_and_lifetimes(tmp_path: Path) -> None:
    folder = files(
        tmp_path / "azure",
        flav_map__txt="1,1.75 b\n8,14 m\n",
        **{
            "v1.interval_map__txt": "0 0\n300 1\n600 2\n900 2\n",
            "v1.dev__txt": "600 b,b,|,m,|\n900 b,|\n",
            "v1.dev.c1200__txt": "600 U1,U2,|,C9,|\n900 U0,|\n",
        },
    )
    trace = open_trace(str(folder), seed=1)
    assert [(at, kind) for at, _, kind in tasks(trace)] == [
        (0, "1cpu-1.75gb"),
        (0, "1cpu-1.75gb"),
        (0, "8cpu-14gb"),
        (300, "1cpu-1.75gb"),
    ]
    assert trace.batch.tolist() == [0, 0, 1, 2]
    first, second, third, fourth = (trace.lifetime / S).tolist()
    assert (300 <= first < 600, 600 <= second < 1200, third * S, 0 < fourth < 300) == (True, True, ENDLESS, True)
    assert open_trace(str(folder), seed=1).lifetime.tolist() == trace.lifetime.tolist()
    assert open_trace(str(folder), seed=2).lifetime.tolist() != trace.lifetime.tolist()
    (folder / "v1.dev.txt").write_text("600 b,z,|,m,|\nx b\n900 b,|\n")
    rows = open_trace(str(folder)).about["left_out_rows"]
    assert [row.rpartition("/")[2] for row in rows] == [
        "v1.dev.txt:1: 'z', wanted: a flavor of flav_map.txt",
        "v1.dev.txt:2: the line begins with 'x', wanted: SECOND ITEM,ITEM,...",
    ]
    (folder / "v1.dev.c1200.txt").write_text("600 U1,|\n")
    with pytest.raises(InvalidSpec, match=r"c1200\.txt: 3 items, wanted: one for each of the 9 of"):
        open_trace(str(folder))


AZURE = {
    "flav_map.txt": "1,1.75 b\n",
    "v1.interval_map.txt": "0 0\n300 1\n",
    "v1.dev.txt": "600 b,b,|\n",
    "v1.dev.c1200.txt": "600 U1,U0,|\n",
}


@pytest.mark.parametrize("keeps_plain", [False, True])
@pytest.mark.parametrize("suffix", [".gz", ".zst"])
@pytest.mark.parametrize("name", AZURE)
def test_each_file_of_azure_may_be_compressed(name: str, suffix: str, keeps_plain: bool, tmp_path: Path) -> None:
    for file, text in AZURE.items():
        (tmp_path / file).write_text(text)
    wanted = tasks(open_trace(str(tmp_path)))
    write_output(tmp_path / f"{name}{suffix}", AZURE[name].encode())
    if not keeps_plain:
        (tmp_path / name).unlink()
    arrivals = max(tmp_path.glob("v1.dev.txt*"))
    assert tasks(open_trace(str(tmp_path))) == tasks(open_trace(f"azure:{arrivals}")) == wanted


@pytest.mark.parametrize("text", ["id,created,cores\n7f,0,4\n", "7f,0,300,Interactive,4,32\n"])
def test_another_table_of_azure_is_named_in_the_error(tmp_path: Path, text: str) -> None:
    """Not the map of flavors, which is missing, too."""
    (tmp_path / "machines.csv").write_text(text)
    with pytest.raises(InvalidSpec, match=r"machines\.csv:1: the line begins with .*name its columns: csv:") as failure:
        open_trace(f"azure:{tmp_path / 'machines.csv'}")
    assert "flav_map" not in str(failure.value)


#: Job 1 has a task that is evicted once and ends, and one that ends with the job. Job 2 runs in the alloc set 9.
EVENTS = """600000000,0,1,0,{alloc}0.5,0.25
601000000,3,1,0,{alloc}0.5,0.25
611000000,4,1,0,{alloc}0.5,0.25
620000000,3,1,0,{alloc}0.5,0.25
625000000,6,1,0,{alloc}0.5,0.25
630000000,0,1,1,{alloc}0.5,0.25
631000000,3,1,1,{alloc}0.5,0.25
640000000,0,2,0,9,0.5,0.25
650000000,0,3,0,{alloc}0.125,x
660000000,0,4,0,{alloc}0.125,0.25
665000000,7,4,0,{alloc}0.125,0.25
"""


@pytest.mark.parametrize("form", ["csv", "json"])
def test_google_2019_lifetime_is_the_time_on_machines(form: str, tmp_path: Path) -> None:
    names = "time,type,collection_id,instance_index,alloc_collection_id,resource_request.cpus,resource_request.memory"
    rows = [line.split(",") for line in EVENTS.format(alloc="0,").splitlines()]
    jobs = [("690000000", "7", "1", "2"), ("600000000", "SUBMIT", "4", "")]
    machines = [
        *(("0", "5", "1", "s1", "0.5", "0.5"), ("0", "6", "1", "s2", "0.5", "0.5")),
        *(("700000000", "5.0", "2.0", "", "", ""), ("700000000", "7", "1", "s1", "1", "1")),
        *(("800000000", "5", "1", "s1", "0.25", "0.5"), ("900000000", "8", "1", "s1", "", "")),
    ]
    machine_names = "time,machine_id,type,switch_id,capacity.cpus,capacity.memory"
    if form == "csv":
        files(
            tmp_path,
            instance_events__csv="\n".join([names, *map(",".join, rows)]),
            collection_events__csv="\n".join(["time,type,collection_id,max_per_machine", *map(",".join, jobs)]),
            machine_events__csv="\n".join([machine_names, *map(",".join, machines)]),
        )
    else:
        # As in the published exports: whole numbers are texts, nested fields are objects, and null fields are missing.
        def line(columns: str, cells: list[str]) -> str:
            found: dict[str, object] = {}
            for name, cell in zip(columns.split(","), cells, strict=True):
                outer, dot, inner = name.partition(".")
                if cell and dot:
                    found.setdefault(outer, {})[inner] = cell if cell == "x" else float(cell)  # type: ignore[index]
                elif cell:
                    found[name] = cell
            return json.dumps(found)

        parts = {"instance_events": (names, rows), "machine_events": (machine_names, machines)}
        parts["collection_events"] = ("time,type,collection_id,max_per_machine", jobs)
        for table, (columns, cells) in parts.items():
            half = len(cells) // 2
            for part, some in enumerate((cells[:half], cells[half:])):
                text = "\n".join(line(columns, list(row)) for row in some)
                (tmp_path / f"{table}-{part:012}.json.gz").write_bytes(gzip.compress(text.encode()))
    trace = open_trace(str(tmp_path))
    assert tasks(trace) == [
        (0, 15, "cpu0_5-memory0_25-job1"),
        (30, 59, "cpu0_5-memory0_25-job1"),
        (60, 5, "cpu0.125-memory0.25"),
    ]
    assert trace.kinds[0].resources == Resources(32 * S, 64 << 30)
    assert trace.kinds[0].max_replicas == 2
    assert [(machine.name, machine.labels) for machine in trace.machines] == [
        ("5", {"switch": "s1"}),
        ("6", {"switch": "s2"}),
        ("7", {"switch": "s1"}),
    ]
    assert [(event.at / S, event.machine, event.event) for event in trace.events] == [
        *((100, 0, "stop"), (100, 2, "start")),
        *((200, 0, "start"), (200, 0, "resize")),
    ]
    assert (trace.about["inside_alloc_sets"], trace.about["left_out"]) == (1, 2)


def test_google_sizes_with_equal_names_are_separate_kinds(tmp_path: Path) -> None:
    """The names stay unique, so that the trace can be written and read."""
    row = "600000000,0,{},0,0,{},0.25\n"
    names = "time,type,collection_id,instance_index,alloc_collection_id,resource_request.cpus,resource_request.memory\n"
    files(tmp_path, instance_events__csv=names + row.format(1, "0.00427246") + row.format(2, "0.0042724609375"))
    trace = open_trace(str(tmp_path))
    assert [kind.name for kind in trace.kinds] == ["cpu0.00427246-memory0.25", "cpu0.00427246-memory0.25-2"]
    write_json(trace, tmp_path / "saved.json")
    assert open_trace(str(tmp_path / "saved.json")).kinds == trace.kinds


def test_google_2011_without_header(tmp_path: Path) -> None:
    folder = tmp_path / "task_events"
    folder.mkdir()
    rows = "600000000,,7,0,,0,u,2,9,0.25,0.5,0.1,1\n605000000,,7,0,,1,u,2,9,0.25,0.5,0.1,1\n"
    (folder / "part-00000-of-00500.csv.gz").write_bytes(gzip.compress(rows.encode()))
    (folder / "part-00001-of-00500.csv.gz").write_bytes(gzip.compress(b"9000000000,,7,0,,5,u,2,9,0.25,0.5,0.1,1\n"))
    trace = open_trace(f"google2011:{tmp_path}")
    assert tasks(trace) == [(0, 8_395, "cpu0_25-memory0_5-job7")]
    assert [note.split()[1] for note in trace.about["notes"]] == ["users", "disk"]
    assert trace.kinds[0].max_replicas == 1


def test_swarm_becomes_a_trace() -> None:
    def service(number: int, name: str, mode: str, **template: object) -> dict[str, object]:
        spec = {"Name": name, "Labels": {"team": "a"}, "Mode": {mode: {}}, "TaskTemplate": template}
        return {"ID": f"s{number}", "CreatedAt": f"2026-01-0{number}T00:00:00Z", "Spec": spec}

    def node(name: str, state: str, availability: str) -> dict[str, object]:
        gpu = {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}
        return {
            "ID": f"id-{name}",
            "Spec": {"Labels": {"zone": name}, "Role": "manager", "Availability": availability},
            "Description": {
                "Hostname": name,
                "Resources": {"NanoCPUs": 4 * S, "MemoryBytes": 1 << 30, "GenericResources": [gpu]},
                "Platform": {"OS": "linux"},
                "Engine": {"Labels": {"disk": "ssd"}},
            },
            "Status": {"State": state},
            "ManagerStatus": {"Reachability": "reachable"},
        }

    reserved = {"Reservations": {"NanoCPUs": S // 2, "MemoryBytes": 1 << 20}}
    placement = {"Constraints": ["node.role==manager", "node.labels.zone != b"], "MaxReplicas": 2}
    wanted = [("s2", "running"), ("s1", "running"), ("s2", "ready"), ("s2", "shutdown"), ("gone", "running")]
    trace = trace_from_api(
        [node("b", "ready", "drain"), node("a", "ready", "active"), node("c", "down", "active")],
        [service(2, "web", "Replicated", Resources=reserved, Placement=placement), service(1, "agent", "Global")],
        [
            {"ID": f"t{number}", "CreatedAt": "2026-02-01T00:00:00Z", "ServiceID": of, "DesiredState": state}
            for number, (of, state) in enumerate(wanted)
        ],
    )
    gpus: tuple[GenericResource, ...] = (generic_amount("gpu", 2),)
    assert trace.machines[0] == TraceMachine(
        name="a",
        resources=Resources(4 * S, 1 << 30, gpus),
        labels={"zone": "a", "node.role": "manager", "engine.labels.disk": "ssd"},
        aliases=("id-a",),
    )
    assert trace.events == tuple(MachineEvent(at=0, machine=place, event="stop") for place in (1, 2))  # type: ignore[arg-type]
    assert [kind.rules is not None for kind in trace.kinds] == [False, True]
    assert tuple(replace(kind, rules=None) for kind in trace.kinds) == (
        TaskKind(name="agent", max_replicas=1, labels={"team": "a", "swarmlab.kube.node-bound": "true"}, service=True),
        TaskKind(
            name="web",
            resources=Resources(S // 2, 1 << 20),
            constraints=("node.labels.node.role == manager", "node.labels.zone != b"),
            max_replicas=2,
            labels={"team": "a", "swarmlab.unpinned-image": "true"},
            service=True,
        ),
    )
    assert tasks(trace) == [(0, ENDLESS, "agent"), (0, ENDLESS, "web"), (0, ENDLESS, "web")]


# Spreadsheets as different programs save them, and invalid files

SHEET = "Arrival,Lifetime,Service,CPUs,Memory\n0,10m,web,0.5,512MiB\n12.5,600,,1.25,1073741824\n"


@pytest.mark.parametrize(
    "data",
    [
        SHEET.encode(),
        SHEET.encode("utf-8-sig"),
        SHEET.encode("utf-16"),
        SHEET.replace(",", ";").replace(".", ",").replace("\n", "\r\n").encode(),
        SHEET.replace(",", "\t").replace("12.5", "1.25E+01").encode(),
        ("Our cluster\n\n" + SHEET + ",,,,\n").encode(),
    ],
    ids=["plain", "mark", "utf-16", "semicolons", "tabs", "title"],
)
def test_spreadsheet_is_read_in_all_encodings_and_dialects(data: bytes, tmp_path: Path) -> None:
    file = tmp_path / "sheet"
    file.write_bytes(data)
    trace = open_trace(str(file))
    assert tasks(trace) == [(0, 600, "web"), (12.5, 600, "1.25cpu-1GiB")]
    assert [kind.resources for kind in trace.kinds] == [Resources(S // 2, 512 << 20), Resources(5 * S // 4, 1 << 30)]
    assert "left_out" not in trace.about


def test_skipped_rows_have_line_and_reason(tmp_path: Path) -> None:
    file = tmp_path / "tasks.csv"
    file.write_text("arrival,cpus,count\n0,1,2\n1,-1,1\nsoon,1,1\n2,1\n3,1,0\n4,1,1\n")
    trace = open_trace(f"{file}?invalid=skip")
    assert [at for at, _, _ in tasks(trace)] == [0, 0, 4]
    assert trace.about["left_out"] == 4
    assert [row.removeprefix(f"{file}:") for row in trace.about["left_out_rows"]] == [
        "3: cpus is '-1', wanted: a number of CPUs such as 0.5",
        "4: arrival is 'soon', wanted: seconds or a duration such as 10m, at most 100 years",
        "5: 2 cells, wanted: 3",
        "6: count is '0', wanted: a whole number from 1 to 1000000",
    ]


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "the file is empty"),
        (b"hello world\n", "unknown format, seen: 'hello world', wanted: one of json, csv, azure"),
        (b"\x7fELF\0\0\0", "binary data, or UTF-16 that is truncated or has no byte order mark"),
        (b"arrival,cpus\n", "no row below the header"),
        (b"arrival,cpus\n0,-1\n", "no valid row, 1 skipped; the first: .*:2: cpus is '-1'"),
        (
            b"arrival,cpus\n9999999999,1\n",
            "arrival is '9999999999', wanted: seconds or a duration .*, at most 100 years",
        ),
        (b"arrival,cpus\n0,caf\x81\n", "byte 0x81 in line 2 is invalid in utf-8, wanted: a file saved as UTF-8"),
        (b'arrival,cpus\n0,"1\n', "invalid CSV"),
        (b'{"format": "swarmlab-trace", "version": 7, "name": "x"}', "version is 7, wanted: 1 to 6"),
        (b'{"format": "swarmlab-trace", "version": 1}', "missing required field `name`"),
        (
            b'{"format":"swarmlab-trace","version":1,"name":"x","kinds":[{"name":"k","cpus":-1}]}',
            r"Expected `float` >= 0.0 - at `\$.kinds\[0\].cpus`",
        ),
        (
            b'{"format":"swarmlab-trace","version":1,"name":"x","events":[{"at":99999999999999999999}]}',
            r"`\$.events\[0\].at`",
        ),
        (
            b'{"format":"swarmlab-trace","version":1,"name":"x","tasks":{"at":[0],"kind":[0],"lifetime":[1],"batch":[0]}}',
            "a task has kind 0, wanted: below 0",
        ),
    ],
)
def test_invalid_file_is_rejected_with_the_reason(data: bytes, message: str, tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_bytes(data)
    with pytest.raises(InvalidSpec, match=message):
        open_trace(str(file))


def test_missing_file_is_reported(tmp_path: Path) -> None:
    for text in (f"{tmp_path}/none.csv", f"csv:{tmp_path}/none", f"google2019:{tmp_path}", f"azure:{tmp_path}"):
        with pytest.raises(NotFound):
            open_trace(text)
    with pytest.raises(InvalidSpec, match="unknown format, seen: nothing"):
        open_trace(str(tmp_path))
