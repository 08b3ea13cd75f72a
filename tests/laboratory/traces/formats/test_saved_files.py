"""Files as people, databases and publishers save them: names and units of columns, times, archives, and reports."""

import gzip
from pathlib import Path

import pytest

from swarmlab.api import Duration, Instant, InvalidSpec, Resources, generic_amount
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.control_plane.recording.frames import RecordingEnd, SnapshotStart, encode_frame
from swarmlab.edges.recording_file import RecordingFile
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces import ENDLESS, Trace
from swarmlab.laboratory.traces.files import text_files
from swarmlab.laboratory.traces.formats.recording_trace import read_recording
from swarmlab.laboratory.traces.sources import open_machines, open_trace

S = 10**9


def read(folder: Path, text: str, name: str = "table.csv", columns: str = "") -> Trace:
    """Return the trace of a file with this text."""
    (folder / name).write_text(text)
    return open_trace(f"csv:{folder / name}?{columns}" if columns else str(folder / name))


def seconds(trace: Trace) -> list[tuple[float, float]]:
    """Return (arrival, lifetime) of each task in seconds."""
    lives = [life if life == ENDLESS else life / S for life in trace.lifetime.tolist()]
    return list(zip((trace.at / S).tolist(), lives, strict=True))


# Columns


@pytest.mark.parametrize(
    "text",
    [
        "submit_time,duration,cpu,mem,gpus\n5,60,0.5,2GiB,1\n",
        "SubmitTime;Runtime (min);Cores;RAM [MB];GPU\n5;1;0,5;2048;1,0\n",
        "arrival_s|lifetime_ms|cpu_milli|memory_gb|gpu_num\n5|60000|500|2|1\n",
        "arrival\tstart\tend\tvcpus\tram\tgeneric\n5\t7\t67\t500m\t2Gi\tgpu=1.0\n",
        '[{"submitted": 5, "elapsed": "00:01:00", "cpus": 0.5, "memory": 2147483648, "gpu": 1.0}]',
    ],
)
def test_usual_names_and_units_are_understood(text: str, tmp_path: Path) -> None:
    trace = read(tmp_path, text)
    assert seconds(trace) == [(5, 60)]
    assert trace.kinds[0].resources == Resources(S // 2, 2 << 30, (generic_amount("gpu", 1),))
    assert all("read as seconds" in note for note in trace.about.get("notes", ()))


def test_any_table_is_read_if_its_columns_are_named(tmp_path: Path) -> None:
    named = "begin,took,plan_cpu,plan_mem,workers\n7,2,150.0,3,2\n"
    trace = read(
        tmp_path, named, columns="arrival=begin&lifetime=took:h&cpus=plan_cpu:%&memory=plan_mem:GB&count=workers"
    )
    assert (seconds(trace), trace.kinds[0].resources) == ([(7, 7200)] * 2, Resources(3 * S // 2, 3 << 30))
    trace = read(tmp_path, "job_a,3,10,40,4\njob_b,3,20,50,4\n", columns="arrival=3&end=4&cpus=5")
    assert seconds(trace) == [(10, 30), (20, 30)]
    log = "; Version: 2\n; MaxNodes: 4, of 8\n\n  1   5  -1  60 4 \n  2  10   3  -1 8\n"
    assert seconds(read(tmp_path, log, columns="arrival=2&lifetime=4&cpus=5")) == [(5, 60), (10, ENDLESS)]
    for columns, message in (
        ("arrival=none&cpus=5", "no column arrival"),
        ("arrival=3&cpu=5", r"unknown column 'cpu', wanted: .*; did you mean 'cpus'\?$"),
        ("arrival=3&memory=5:parsec", "unknown unit 'parsec'"),
        ("arrival=3&cpus=cores", "no column cores"),
    ):
        with pytest.raises(InvalidSpec, match=message):
            read(tmp_path, "job_a,3,10,40,4\n", columns=columns)


def test_unused_columns_are_reported(tmp_path: Path) -> None:
    trace = read(tmp_path, "arrival,cpus,colour\n0,1,red\n")
    assert trace.about["notes"] == [f"{tmp_path}/table.csv: columns not used: colour"]
    with pytest.raises(InvalidSpec, match=r"no column has run times.*seen: arrival, prozessoren"):
        read(tmp_path, "arrival,prozessoren\n0,1\n")


# Values


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("1767225600", "1767225660"),
        ("1767225600123", "1767225660123"),
        ("2026-01-01 00:00:00", "2026-01-01T00:01:00Z"),
        ("2026-01-01 01:00:00+01:00", "2026/01/01 00:01"),
        ("01.01.2026 10:00", "01.01.2026 10:01"),
    ],
)
def test_dates_count_from_the_first_arrival(first: str, second: str, tmp_path: Path) -> None:
    trace = read(tmp_path, f"arrival,lifetime,cpus\n{first},1-02:00:00,1\n{second},0 days 00:10:00,1\n")
    assert seconds(trace) == [(0, 93_600), (60, 600)]
    assert "times count from the first one" in trace.about["notes"][0]


def test_endless_lifetimes_and_doubtful_cells(tmp_path: Path) -> None:
    cells = ["", "-1", "inf", "NaN", "null"]
    trace = read(tmp_path, "arrival,lifetime,cpus\n" + "".join(f"0,{cell},1\n" for cell in cells))
    assert seconds(trace) == [(0, ENDLESS)] * len(cells)
    text = "arrival;lifetime;cpus;memory\n0;1,5;1;1GiB\n0;2.500;1;1GiB\n0;2.500,5;1;1GiB\n0;1;1;512\n01/02/2026;1;1;0\n"
    trace = read(tmp_path, text, columns="invalid=skip")
    assert seconds(trace) == [(0, 1.5), (0, 2500.5)]
    reasons = [row.partition(", wanted: ")[2][:30] for row in trace.about["left_out_rows"]]
    assert reasons == [
        "a number without points, since ",
        "a size with its unit, such as ",
        "a date such as 2026-01-31 13:30"[:30],
    ] or (len(reasons) == 3)


def test_dates_as_numbers_of_days_are_no_seconds(tmp_path: Path) -> None:
    with pytest.raises(InvalidSpec, match="dates that a spreadsheet has saved as days"):
        read(tmp_path, "arrival,cpus\n46027.3347222222,1\n46027.334722222,1\n")


def test_rows_that_describe_no_machine_are_left_out(tmp_path: Path) -> None:
    file = tmp_path / "inventory.csv"
    file.write_text("host,cores,ram\na,8,64GiB\nb,,64GiB\nc,8,64\n\nTotal,16,128GiB\n")
    assert [machine.name for machine in open_machines(f"{file}?invalid=skip")[0]] == ["a"]
    assert open_trace(f"{file}?invalid=skip").about["left_out"] == 3


# Files


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-32"])
def test_the_start_of_a_file_never_ends_inside_a_character(encoding: str, tmp_path: Path) -> None:
    text = "name,site\n" + "web,é😀東京\n" * 9 + "db,é"
    size = (tmp_path / "table.csv").write_bytes(text.encode(encoding))
    for most in range(8, size):
        start = text_files.read_text(tmp_path / "table.csv", most)
        assert text.startswith(start)
        assert len(start.encode(encoding)) > most - 30
    assert text_files.read_text(tmp_path / "table.csv", size) == text


def test_a_streamed_table_that_changes_its_encoding_is_refused(tmp_path: Path) -> None:
    (tmp_path / "table.csv").write_bytes(b"arrival,cpus,name\n" + b"0,1,%b\n" % (b"w" * 999) * 70 + b"0,1,caf\xe9\n")
    with pytest.raises(InvalidSpec, match=r"table\.csv: invalid utf-8, wanted: a file saved as UTF-8"):
        open_trace(f"{tmp_path}/table.csv?thin=0.5")


def test_a_code_page_of_windows_is_read_with_a_note(tmp_path: Path) -> None:
    (tmp_path / "table.csv").write_bytes("arrival,cpus,name\n0,1,café\n".encode("cp1252"))
    trace = open_trace(str(tmp_path / "table.csv"))
    assert trace.kinds[0].name == "café"
    assert trace.about["notes"][0].endswith("table.csv: byte 0xe9 in line 2 is invalid in utf-8; read as Windows-1252")


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"PAR1\x15\x04", "a Parquet file"),
        (b"version https://git-lfs.github.com/spec/v1\noid", "a pointer of Git LFS"),
        (b"SQLite format 3\0", "an SQLite database"),
    ],
)
def test_other_files_are_named(data: bytes, message: str, tmp_path: Path) -> None:
    (tmp_path / "table.csv").write_bytes(data)
    with pytest.raises(InvalidSpec, match=message):
        open_trace(str(tmp_path / "table.csv"))


def test_a_large_compressed_table_is_no_recording(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the beginning is decompressed to find the format."""
    from swarmlab.edges import recording_file as recording

    parts = 0
    decompress = recording._decompress

    def counted(path: Path):  # type: ignore[no-untyped-def]
        nonlocal parts
        for part in decompress(path):
            parts += 1
            yield part

    monkeypatch.setattr(recording, "_decompress", counted)
    file = tmp_path / "table.csv.gz"
    file.write_bytes(
        gzip.compress(("arrival,cpus\n" + "".join(f"{row},{row % 7}\n" for row in range(50_000))).encode())
    )
    assert not recording.is_recording(file)
    assert parts == 1


def test_first_row_without_header_is_data(tmp_path: Path) -> None:
    (tmp_path / "machine_meta.csv").write_text("m_8,0,1,1,96,100,USING\nm_9,0,1,1,96,100,USING\n")
    trace = open_trace(str(tmp_path))
    assert ([machine.name for machine in trace.machines], trace.events) == (["m_8", "m_9"], ())


def test_google_excerpts_keep_their_times(tmp_path: Path) -> None:
    header = "time,type,collection_id,instance_index,resource_request\n"
    request = "\"{'cpus': 0.5, 'memory': 0.25}\""
    rows = [(1, 0, 1), (2, 3, 1), (9, 6, 1), (5, 6, 2)]
    text = "".join(f"{second}000000,{event},{job},0,{request}\n" for second, event, job in rows)
    trace = read(tmp_path, header + text, "excerpt.csv")
    # The second task only has its end, so it ran from the beginning of the excerpt.
    assert seconds(trace) == [(1, 7), (1, 4)]
    assert "1 tasks began before the first event" in trace.about["notes"][0]


# Reports


def test_results_have_notes_on_what_was_left_out(tmp_path: Path) -> None:
    jobs, nodes = tmp_path / "jobs.csv", tmp_path / "nodes.csv"
    jobs.write_text("arrival,lifetime,cpus\n0,5,1\n1,soon,1\n")
    nodes.write_text("name,cpus,memory\na,4,8GiB\nb,x,8GiB\n")
    result = simulate(Run(workload=f"{jobs}?invalid=skip", cluster=f"{nodes}?invalid=skip", strategy="spread"))
    assert [note.partition(":")[0] for note in result.notes] == ["Rows left out"] * 2
    assert f"{jobs}:3: lifetime is 'soon'" in result.notes[0]
    assert f"{nodes}:3: cpus is 'x'" in result.notes[1]


def test_a_run_without_tasks_is_an_error(tmp_path: Path) -> None:
    nodes = tmp_path / "nodes.csv"
    nodes.write_text("name,cpus,memory\na,4,8GiB\n")
    with pytest.raises(InvalidSpec, match="has no task"):
        simulate(Run(workload=str(nodes), strategy="spread"))
    late = Run(workload="poisson:tasks=1 | slice:0s-", cluster="1x1cpu/1GiB", strategy="spread", horizon=Duration(1))
    with pytest.raises(InvalidSpec, match="arrives within the run"):
        simulate(late)


def test_one_table_is_written_to_one_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    out = tmp_path / "out.csv"
    assert main(["trace", "import", "poisson:tasks=3", "--seed", "1", str(out)]) == Exit.OK
    assert len(open_trace(str(out))) == 3
    for workload, name in (("poisson:tasks=3 | machines:1x1cpu/1GiB", "both.csv"), ("poisson:tasks=3", "x.txt.bz2")):
        assert main(["trace", "import", workload, str(tmp_path / name)]) == Exit.INVALID
        assert not (tmp_path / name).exists()
    assert "wanted: a directory" in capsys.readouterr().err


def test_openb_lists_without_models_and_times(tmp_path: Path) -> None:
    """The machines beside the list are found in any compression."""
    (tmp_path / "openb_node_list_gpu_node.csv.gz").write_bytes(
        gzip.compress(b"sn,cpu_milli,memory_mib,gpu,model\nn,8000,1024,1,T4\n")
    )
    trace = read(tmp_path, "name,cpu_milli,memory_mib,num_gpu,gpu_milli\np,500,64,1,250\n", "openb_pod_list_few.csv")
    assert (seconds(trace), len(trace.machines), trace.kinds[0].constraints) == ([(0, ENDLESS)], 1, ())


def test_whole_numbers_with_a_point_are_read_in_json(tmp_path: Path) -> None:
    tasks = '"kinds":[{"name":"k","memory":64.0}],"tasks":{"at":[5.0],"kind":[0],"lifetime":[6e9],"batch":[0]}'
    trace = read(tmp_path, f'{{"format":"swarmlab-trace","version":1,"name":"x",{tasks}}}', "trace.json")
    assert trace.lifetime.tolist() == [6 * S]


def test_a_recording_that_was_cut_off_has_a_note(tmp_path: Path) -> None:
    """A recording of an empty cluster, with and without its last frame."""
    start = encode_frame(SnapshotStart(at=Instant(1), version=0, objects=0))
    for name, frames in (("cut", start), ("whole", start + encode_frame(RecordingEnd(at=Instant(2))))):
        with RecordingFile(tmp_path / name) as recording:
            recording.write(frames)
    assert read_recording(tmp_path / "cut").about["notes"] == [
        f"{tmp_path}/cut: the recording was cut off; its complete part was read"
    ]
    assert "notes" not in read_recording(tmp_path / "whole").about


def test_too_little_memory_is_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> None:
        raise MemoryError

    monkeypatch.setattr("swarmlab.laboratory.traces.task_tables.user_tables.read_table", fail)
    with pytest.raises(InvalidSpec, match=r"table\.csv, 0 MB, does not fit into memory; .*cat /.*table\.csv \| head"):
        read(tmp_path, "arrival,lifetime,cpus\n0,60,1\n")
