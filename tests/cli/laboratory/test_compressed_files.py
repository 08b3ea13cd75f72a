"""Commands write and read a file with the compression that its suffix names."""

import bz2
import gzip
import json
import lzma
import subprocess
import sys
from compression import zstd
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.api import InvalidSpec
from swarmlab.laboratory.experiment.execution.results import save
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.sources import open_trace

MODULES = {".gz": gzip, ".zst": zstd, ".bz2": bz2, ".xz": lzma}
SCENARIO = str(Path(__file__).parents[3] / "examples/scenarios/rejoin.yml")
WORKLOAD = "poisson:tasks=5"
SIMULATION = ["sim", "run", "--workload", WORKLOAD, "--cluster", "2x4cpu/8GiB"]


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(*words):
    result = run_command(list(words))
    assert result.code == 0, result.err
    return result.out


@pytest.mark.parametrize("suffix", MODULES)
@pytest.mark.parametrize(
    ("words", "name"),
    [
        (["trace", "generate", WORKLOAD], "t.csv"),
        (["trace", "generate", WORKLOAD], "t.json"),
        ([*SIMULATION, "--log"], "log"),
    ],
)
def test_an_output_is_the_plain_one_compressed_and_reproducible(words, name, suffix):
    Path("again").mkdir()
    for file in (name, name + suffix, f"again/{name}{suffix}"):
        run(*words, file)
    packed = Path(name + suffix).read_bytes()
    assert MODULES[suffix].decompress(packed) == Path(name).read_bytes() != b""
    assert packed == Path("again", name + suffix).read_bytes()


@pytest.mark.slow
def test_reports_and_exports_are_compressed():
    run("sim", "run", "--scenario", SCENARIO, "--html", "page.html.zst", "--export", "openmetrics", "run.om.zst")
    assert b"<html" in zstd.decompress(Path("page.html.zst").read_bytes())
    assert zstd.decompress(Path("run.om.zst").read_bytes()).endswith(b"# EOF\n")


@pytest.mark.slow
def test_the_log_of_a_scenario_is_compressed():
    for name in ("log", "log.zst"):
        run("sim", "run", "--scenario", SCENARIO, "--log", name)
    assert zstd.decompress(Path("log.zst").read_bytes()) == Path("log").read_bytes() != b""


@pytest.mark.slow
def test_a_python_without_libzstd_refuses_only_such_files():
    program = "import sys; sys.modules['_zstd'] = None; from swarmlab.cli.main import main; sys.exit(main())"

    def describe(name):
        run("trace", "generate", WORKLOAD, name)
        return subprocess.run([sys.executable, "-c", program, "trace", "info", name], capture_output=True, text=True)

    assert describe("t.csv.gz").returncode == 0
    refused = describe("t.csv.zst")
    assert refused.returncode == 8
    assert "build it with the headers of libzstd" in refused.stderr


@pytest.mark.parametrize(
    ("name", "limit", "saved"),
    [("log", 10**9, "decisions.jsonl"), ("log", 1, "decisions.jsonl.gz"), ("log.zst", 1, "decisions.jsonl.zst")],
)
def test_only_a_large_plain_log_is_compressed_when_it_is_saved(name, limit, saved, monkeypatch):
    monkeypatch.setattr("swarmlab.laboratory.experiment.execution.results.LARGE", limit)
    result = simulate(Run(workload=WORKLOAD, strategy="spread", cluster="2x4cpu/8GiB"), log=Path(name))
    save(result, Path("out"), Path(name))
    assert [log.name for log in Path("out").glob("decisions*")] == [saved]


@pytest.mark.parametrize("name", ["t.csv", "t.zst"])
def test_an_existing_directory_gets_tables_whatever_its_suffix(name):
    Path(name).mkdir()
    run("trace", "generate", WORKLOAD, name)
    assert list(Path(name).glob("*.csv"))


def test_a_saved_run_has_only_its_own_log():
    for name in ("log.gz", "log.zst"):
        save(
            simulate(Run(workload=WORKLOAD, strategy="spread", cluster="2x4cpu/8GiB"), log=Path(name)),
            Path("out"),
            Path(name),
        )
    [log] = Path("out").glob("decisions*")
    assert log.name == "decisions.jsonl.zst"
    assert json.loads(zstd.decompress(log.read_bytes()).splitlines()[0])


def test_a_simulation_fails_if_its_last_decision_is_not_written():
    Path("one.csv").write_text("arrival,lifetime,cpus\n0,5,1\n")
    line = "sim run --workload one.csv --cluster 1x4cpu/8GiB --plugin decisions --set decisions.path=/dev/full"
    result = run_command(line.split())
    assert result.code == 7
    assert "decisions: its last lines are not written: [Errno 28]" in result.err


def test_the_plugin_that_appends_decisions_refuses_a_compressed_name():
    result = run_command([*SIMULATION, "--plugin", "decisions", "--set", "decisions.path=d.jsonl.zst"])
    assert result.code != 0
    assert "d.jsonl.zst: the lines are not compressed" in result.err
    assert not Path("d.jsonl.zst").exists()


@pytest.mark.parametrize("settings", ["", "?thin=0.9999"])
@pytest.mark.parametrize("suffix", [".gz", ".zst"])
def test_damage_at_the_end_of_a_written_trace_is_noticed(suffix, settings):
    path = Path(f"t.csv{suffix}")
    run("trace", "generate", "poisson:tasks=3000", str(path))
    data = path.read_bytes()
    for damaged in (data[:-1], data + b"garbage", data[:-4] + bytes(byte ^ 1 for byte in data[-4:])):
        path.write_bytes(damaged)
        with pytest.raises(InvalidSpec, match="truncated or damaged"):
            open_trace(f"{path}{settings}")


def test_zstandard_is_written_with_a_checksum():
    run("trace", "generate", WORKLOAD, "t.csv.zst")
    assert Path("t.csv.zst").read_bytes()[4] & 4  # Content_Checksum_flag of RFC 8878


def test_a_directory_of_compressed_tables_is_read():
    run("trace", "generate", f"{WORKLOAD} | machines:2x4cpu/8GiB", "trace")
    before = open_trace("trace")
    for file in list(Path("trace").glob("*.csv")):
        Path(f"{file}.zst").write_bytes(zstd.compress(file.read_bytes()))
        file.unlink()
    after = open_trace("trace")
    assert (len(after), after.kinds, after.machines) == (5, before.kinds, before.machines)


@pytest.mark.parametrize("words", [[], ["--log", "queues/kth-sp2.swf.zst"]])
def test_reproduce_finds_a_log_and_its_expected_results(words, tmp_path, monkeypatch):
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    Path("queues").mkdir()
    jobs = "".join(f"{job} {job} -1 10 4 -1 -1 4 20 -1 1 1 1 1 1 1 -1 -1\n" for job in (1, 2))
    Path("queues/kth-sp2.swf.zst").write_bytes(zstd.compress(f"; MaxProcs: 4\n{jobs}".encode()))
    Path("queues/kth-sp2.expected.csv.zst").write_bytes(zstd.compress(b"job,fcfs\n1,0\n2,9\n"))
    [row] = json.loads(run("reproduce", "queues", "--rules", "fcfs", "-o", "json", *words))
    assert (row["log"], row["jobs"], row["differing_jobs"]) == ("kth-sp2", 2, 0)


def test_a_window_past_the_memory_limit_is_named_with_its_remedy():
    run("trace", "generate", WORKLOAD, "t.csv")
    for window_log in (27, 28):
        with zstd.open(
            f"{window_log}.csv.zst", "wb", options={zstd.CompressionParameter.window_log: window_log}
        ) as file:
            file.write(Path("t.csv").read_bytes())
    open_trace("27.csv.zst")
    with pytest.raises(
        InvalidSpec, match=r"28\.csv\.zst: its compression window exceeds .* 128 MiB.*zstd -d --long=31"
    ):
        open_trace("28.csv.zst")
