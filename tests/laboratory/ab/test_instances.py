"""`{seed}` gives each seed its own workload, cluster or scenario."""

import gzip
import json
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory import compare, run_workload
from swarmlab.laboratory.experiment.instances import find_instances

TASKS = "arrival,service,count,cpus\n0,web,N,1\n"
MACHINES = "name,cpus,memory\na,N,8GiB\n"
SCENARIO = "description: d\nnodes: [{name: w, count: 2}]\nservices:\n  web: {replicas: N}\nuntil: 5s\n"


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(pattern, numbers, text=TASKS, first=1):
    for seed, number in enumerate(numbers, first):
        if number:
            (path := Path(pattern.format(seed=seed))).parent.mkdir(exist_ok=True)
            path.write_text(text.replace("N", str(number)))


@pytest.mark.parametrize(
    ("name", "text", "setting"),
    [
        ("app-{seed}.csv", TASKS, ("app-{seed}.csv", "2x4cpu/8GiB")),
        ("{seed}.csv", MACHINES, ("services:count=1,replicas=4,cpu=1", "{seed}.csv")),
        ("app-{seed}.yml", SCENARIO, ("app-{seed}.yml",)),
        ("i{seed:02d}.csv", TASKS, ("i{seed:02d}.csv", "2x4cpu/8GiB")),
        ("{seed:03}.csv", MACHINES, ("services:count=1,replicas=4,cpu=1", "{seed:03}.csv")),
        ("i{seed:02d}.yml", SCENARIO, ("i{seed:02d}.yml",)),
    ],
    ids=["workload", "cluster", "scenario", "padded workload", "padded cluster", "padded scenario"],
)
def test_each_seed_reads_its_file(name, text, setting):
    write(name, [3, 1], text)
    result = compare(*setting, candidate="random")
    assert [(run["seed"], round(run["tasks"])) for run in result.runs] == [(1, 3), (2, 1)] * 2
    assert "Each seed read its own files" in " ".join(result.notes)
    assert "lucky" not in result.summary


def test_one_run_reads_the_file_of_its_seed():
    write("a{seed}.csv", [3, 2])
    done = run_command(["sim", "run", "--workload=a{seed}.csv", "--cluster=1x4cpu/8GiB", "--seed=2", "-o", "json"])
    assert (
        json.loads(done.out)["metrics"]["tasks"]
        == run_workload("a{seed}.csv", "1x4cpu/8GiB", seed=2).metrics["tasks"]
        == 2
    )


@pytest.mark.parametrize(
    "text",
    ["r={seed}/a.csv", "r={seed}", "r={seed}/*.csv", "csv:r={seed}/a.csv?x=1 | thin:0.5", "poisson + r={seed}/a.csv"],
)
def test_the_files_give_the_seeds(text):
    write("r={seed}/a.csv", range(1, 13), first=0)
    assert find_instances([text], None, None, may_repeat=False) == (range(12), True, 0)
    assert find_instances([text], 3, 2, may_repeat=False) == (range(3, 5), True, 10)


def test_numbers_are_no_files_but_settings_may_be():
    write("m{seed}.csv", [1, 2])
    assert find_instances(["services:count={seed}", "{seed}x4cpu/8GiB"], None, None, may_repeat=False) is None
    assert find_instances(["a.yml?override=m{seed}.csv"], None, None, may_repeat=False) == (range(1, 3), True, 0)


@pytest.mark.parametrize(
    ("numbers", "more", "message"),
    [
        ([1, 0, 3], {}, r"a2.csv: no such file.* there are 2, from 1 to 3"),
        ([1, 2], {"seeds": 3}, r"a3.csv: no such file"),
        ([], {}, r"a1.csv: no such file.* there is none"),
        ([1, 2, 1], {}, r"a1.csv and a3.csv are identical"),
        ([1, 2], {"windows": 2}, r"cannot be combined"),
    ],
)
def test_bad_instances_are_named_before_any_run(numbers, more, message):
    write("a{seed}.csv", numbers)
    with pytest.raises((api.NotFound, api.InvalidSpec), match=message):
        compare("a{seed}.csv", "2x4cpu/8GiB", baseline=lambda node: 1 / 0, candidate="binpack", **more)


def test_compressed_copies_are_identical():
    for seed in 1, 2:
        with gzip.open(f"a{seed}.csv.gz", "wt") as file:
            file.write(TASKS)
    assert not find_instances(["a{seed}.csv.gz"], None, None, may_repeat=False).is_varied
    Path("a2.csv.gz").write_bytes(Path("a1.csv.gz").read_bytes()[:30])
    with pytest.raises(api.InvalidSpec, match=r"a2\.csv\.gz cannot be read"):
        find_instances(["a{seed}.csv.gz"], None, None, may_repeat=False)


def test_a_recording_needs_no_suffix():
    for seed, release in enumerate(["v8", "v9"], 1):
        Path(f"day{seed}").write_bytes((Path(__file__).parents[2] / "compat" / release / "recording").read_bytes())
    assert find_instances(["day{seed}"], None, None, may_repeat=False).is_varied


def test_identical_files_are_one_trace():
    write("a{seed}.csv", [4, 4])
    write("a{seed}.csv", [4], TASKS.replace("\n", "\r\n") + "\n")
    result = compare("a{seed}.csv", "4x4cpu/8GiB", baseline="random", candidate="binpack")
    assert result.verdict == "inconclusive"
    assert "app-{seed}.csv" in result.summary
    assert "count as one instance" in " ".join(result.notes)
