"""`reproduce queues` on small logs, whose results follow from the rules of the other simulators."""

import csv
import gzip
import json

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit

#: Job 2 needs all processors, and job 3 ends before it can start.
BATCH = "; MaxProcs: 4\n" + "".join(
    f"{job} {at} -1 {run} {size} -1 -1 {size} {run} -1 1 7 1 -1 1 -1 -1 -1\n"
    for job, at, run, size in ((1, 0, 100, 2), (2, 1, 10, 4), (3, 2, 50, 2))
)
#: Job 1 has had 18,000 GPU seconds when job 2 arrives.
GPU = "job,submit_time,duration,gpus\n1,0,5000,16\n2,2000,100,8\n"


@pytest.fixture(autouse=True)
def _logs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    (tmp_path / "batch.swf").write_text(BATCH)
    (tmp_path / "gpu.csv").write_text(GPU)
    (tmp_path / "other.csv").write_text("job,easy\n9,0\n")


def reproduce(words):
    return run_command(["reproduce", "queues", "--jobs", "1", *words.split()])


def test_jobs_that_differ_are_counted(tmp_path):
    (tmp_path / "batch.expected.csv").write_text("job,fcfs,easy\n1,0,0\n2,99,99\n3,108.0005,0.002\n")
    result = reproduce("--log batch.swf --rules fcfs,easy,learned-ceiling -o json")
    rows = json.loads(result.out)
    assert [row.get("differing_jobs") for row in rows] == [0, 1, None]
    assert [row["ours"] for row in rows[:2]] == pytest.approx([(1 + 10.9 + 3.16) / 3, (1 + 10.9 + 1) / 3])
    assert rows[0]["expected"] == pytest.approx(rows[0]["ours"], abs=1e-4)
    assert result.code == Exit.ERROR
    assert "batch, easy: jobs that differ: 1 of 3; the first is 3" in result.err


def test_a_log_of_gpu_jobs_runs_under_the_rules_of_lucid(tmp_path):
    """Tiresias decides each minute. It adds a second to each job, and 60 s for the preemption of a large one."""
    (tmp_path / "wanted.csv").write_text("job,fifo_start,fifo_end,fifo_preempted\n1,0,5000,0\n2,5000,5100,0\n")
    result = reproduce("--log gpu.csv --nodes 2 --rules fifo,tiresias --output out --expected wanted.csv")
    assert (result.code, result.out.count("0 of 2")) == (Exit.OK, 1)
    with (tmp_path / "out/tiresias/jobs.csv").open() as file:
        found = [
            [row[name] for name in ("job", "start_seconds", "end_seconds", "preemptions")]
            for row in csv.DictReader(file)
        ]
    assert found == [["1", "0.0", "5181.0", "1"], ["2", "2040.0", "2141.0", "0"]]
    assert (tmp_path / "out/fifo/jobs.csv").is_file()


@pytest.mark.parametrize(("nodes", "differing"), [(16, 1), (2, None)])
def test_the_results_beside_a_public_log_hold_for_its_number_of_nodes(tmp_path, nodes, differing):
    (tmp_path / "itp06.csv.gz").write_bytes(gzip.compress(GPU.encode()))
    (tmp_path / "itp06.expected.csv").write_text("job,fifo_start,fifo_end,fifo_preempted\n1,0,5000,0\n2,9,109,0\n")
    [row] = json.loads(reproduce(f"--log itp06.csv.gz --nodes {nodes} --rules fifo -o json").out)
    assert row.get("differing_jobs") == differing


@pytest.mark.parametrize(
    ("present", "text", "absent"),
    [("kth-sp2.swf.gz", BATCH, "itp06.csv.gz"), ("itp06.csv.gz", GPU, "kth-sp2.swf.gz")],
    ids=["batch", "gpu"],
)
def test_the_logs_that_are_present_run_and_the_others_are_named(tmp_path, present, text, absent):
    (tmp_path / "queues").mkdir()
    (tmp_path / "queues" / present).write_bytes(gzip.compress(text.encode()))
    result = reproduce("-o json")
    assert (result.code, {row["log"] for row in json.loads(result.out)}) == (Exit.OK, {present.split(".")[0]})
    assert all(words in result.err for words in (absent, "kth-sp2-no-ties.swf.gz", "single jobs are not compared"))
    named = reproduce("--rules fcfs,fifo")
    assert (named.code, f"{absent}: no such file" in named.err) == (Exit.NOT_FOUND, True)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("", "kth-sp2.swf.gz: no such file; set SWARMLAB_DATA"),
        ("--nodes 2", "--nodes needs --log"),
        ("--log gone.csv", "gone.csv: no such file"),
        ("--log gpu.csv", "--nodes is missing"),
        ("--log batch.swf --nodes 2", "has its processors in its header"),
        ("--log gpu.csv --nodes 2 --rules easy", "wanted: some of fifo,sjf,srtf,tiresias"),
        ("--log gpu.csv --nodes 2 --rules fifi", 'wanted: some of fifo,sjf,srtf,tiresias; did you mean "fifo"?'),
        ("--log batch.swf --rules easy --expected other.csv", "other.csv: no job of the log"),
        ("--log batch.swf --rules easy --expected batch.swf", "batch.swf: no column job"),
    ],
)
def test_mistakes_are_named(words, message):
    result = reproduce(words)
    assert result.code != Exit.OK
    assert message in result.err
