"""The strategy files that earlier releases wrote still run. The commands start a process for each."""

import csv
import json
import os
import re
import shlex
import subprocess

import pytest
from compat.releases import RELEASES, find_lost_fields, for_each_file, for_each_release, list_fields
from fleet.earlier_release import unpack_release
from support.command_line import SWARMLAB, run_command

#: The A/B test of outputs.tar.gz and cache.tar.gz. Of the three runs of a seed, the two built-in ones are cached.
STORED_TEST = shlex.split(
    "ab --all-seeds --jobs 1 --workload poisson:rate=1/s,span=30s --cluster 3x16cpu/64GiB --skip-estimates "
    "--candidate binpack --candidate ./roomy.py:Roomy -o json"
)


@for_each_file("policy.py")
def test_a_trained_policy_passes_the_check(release, name, tmp_path):
    release.unpack(tmp_path)
    found = run_command(["plugin", "check", f"{tmp_path / name}:Policy", "--allow=all-placed", "--cases=2"])
    assert found.code == 0, found


@for_each_file("search/initial.py")
def test_the_first_strategy_of_a_search_is_scored(release, name, tmp_path, monkeypatch):
    release.unpack(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    setting = ["--workload=poisson:rate=2/s,tasks=20", "--cluster=4x16cpu/64GiB", "--seeds=2", "--jobs=1"]
    found = run_command(
        ["evaluate", str(tmp_path / name), *setting, "--baseline=spread", "--metric=packing", "-o", "json"]
    )
    score = json.loads(found.out)
    assert score["status"] == "ok"
    assert find_lost_fields("expect/score.json", score) == set()


@pytest.mark.slow
@for_each_release("study/ab.json")
def test_a_study_keeps_its_verdict_fields_and_files(release, tmp_path):
    release.unpack(tmp_path)
    stored, folder = release.read_json("study/ab.json"), tmp_path / "study"
    report = json.loads(subprocess.check_output([*SWARMLAB, *shlex.split(stored["command"])[1:]], cwd=folder))
    assert (report["verdict"], report["seeds"]) == (stored["verdict"], stored["seeds"])
    assert list_fields(stored["comparisons"]) <= list_fields(report["comparisons"])
    assert set(release.read_text("study/paper.txt").split()) <= {path.name for path in (folder / "paper").iterdir()}


@pytest.mark.slow
@for_each_release("recording-optimal")
@pytest.mark.solver
def test_a_recording_of_optimal_is_replayed_with_the_same_decisions(release, tmp_path):
    release.unpack(tmp_path)
    found = json.loads(run_command(["replay", str(tmp_path / "recording-optimal"), "-o", "json"]).out)
    stored = release.read_json("expect/optimal-replay.json")
    for field in ("strategy", "placements", "same", "whole"):
        assert found[field] == stored[field]


@pytest.mark.slow
@for_each_release("formulas/priced.py")
def test_a_pure_filter_and_score_choose_the_same_nodes(release, tmp_path):
    release.unpack(tmp_path)
    folder = tmp_path / "formulas"
    command = ["ab", "--candidate-plugin=./priced.py", "--workload=tasks.csv", "--cluster=4x16cpu/64GiB", "--seeds=2"]
    command += ["--jobs=1", "--skip-estimates", "--no-cache", "--report-only", "--output=priced"]
    subprocess.check_output([*SWARMLAB, *command], cwd=folder)
    *_, run = csv.DictReader((folder / "priced/runs.csv").read_text().splitlines())
    placements = csv.DictReader((folder / "priced" / run["folder"] / "placements.csv").read_text().splitlines())
    assert " ".join(row["node"][-1] for row in placements) == release.read_text("formulas/expected.txt").splitlines()[0]


def run_stored_test(folder, *flags, seeds=4, program=""):
    """Return the number of reused runs, and the results. `program` is the directory of a release."""
    environment = os.environ | {"XDG_CACHE_HOME": str(folder / "cache"), "PYTHONPATH": str(program)}
    environment.pop("SWARMLAB_CACHE_SIZE", None)
    ended = subprocess.run(
        [*SWARMLAB, *STORED_TEST, f"--seeds={seeds}", *flags],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
    )
    assert ended.stdout, ended.stderr
    report, reused = json.loads(ended.stdout), re.search(r"Reused (\d+)", ended.stderr)
    runs = {(run["arm"], run["seed"]): run["metrics"]["packing"] for run in report["runs"]}
    return int(reused[1]) if reused else 0, (report["verdict"], runs)


@pytest.mark.slow
@for_each_release("experiment/roomy.py")
def test_stored_runs_change_no_result(release, tmp_path):
    release.unpack(tmp_path)
    folder = tmp_path / "experiment"
    release.unpack(folder, "outputs")
    release.unpack(folder, "cache")
    fresh = run_stored_test(folder, "--no-cache")
    assert run_stored_test(folder) == fresh
    assert run_stored_test(folder, "--no-cache", "--resume", "--output=killed") == fresh


@pytest.mark.slow
@for_each_release("experiment/roomy.py")
def test_two_versions_with_one_cache_reuse_only_their_own_runs(release, tmp_path):
    release.unpack(tmp_path)
    folder, earlier = tmp_path / "experiment", unpack_release(release.commit, tmp_path)
    assert run_stored_test(folder, seeds=2, program=earlier)[0] == 0
    assert run_stored_test(folder)[0] == 0
    assert run_stored_test(folder, program=earlier)[0] == 4
    assert run_stored_test(folder)[0] == 8


def play_stored_scenario(folder, scenario, *flags):
    """Return {service: {node: tasks}} at the end. The files that the flags name are in `folder`."""
    command = [*SWARMLAB, "sim", "run", "-q", "--json", f"--scenario={scenario}", *flags]
    return json.loads(subprocess.check_output(command, cwd=folder))["tasks"]


@pytest.mark.slow
@for_each_release("plugins/dearest.py")
@pytest.mark.parametrize(
    ("scenario", "flags", "tasks"),
    [
        ("shrink.yml", "--plugin=./dearest.py", {"a": 1, "b": 3, "c": 2}),
        ("shrink.yml", "--plugin=./dearest_arrays.py --strategy=./sorting.py:Largest", {"a": 1, "b": 3, "c": 2}),
        ("shrink.yml", "--plugin=./forms.py --set=forms.form=tuple", {"a": 3, "c": 3}),
        ("shrink.yml", "--strategy=./sorting.py:Smallest", {"b": 3, "c": 3}),
        ("zones.yml", "--plugin=./dearest.py", {"b": 2, "c": 2}),
        ("odd.yml", "--strategy=./sorting.py:Inherited", {"a": 1, "b": 2, "c": 1}),
    ],
)
def test_a_policy_for_scale_downs_keeps_the_same_replicas(release, tmp_path, scenario, flags, tasks):
    release.unpack(tmp_path)
    found = play_stored_scenario(tmp_path / "plugins", scenario, *flags.split())["web"]
    assert {node: count for node, count in found.items() if count} == tasks


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scenario", "strategy", "counts"),
    [("rejoin.yml", "./refill", {"api": [1, 1, 1, 1], "web": [2, 2, 2, 2]}), ("night.yml", "./tight.py", {"web": [4]})],
)
def test_a_copy_from_the_last_release_still_runs(tmp_path, scenario, strategy, counts):
    RELEASES[-1].unpack(tmp_path)
    RELEASES[-1].unpack(tmp_path / "copies", "copies")
    tasks = play_stored_scenario(tmp_path / "copies", scenario, f"--strategy={strategy}")
    assert {service: [*filter(None, nodes.values())] for service, nodes in tasks.items()} == counts


@pytest.mark.slow
@pytest.mark.parametrize("copy", ["refill", "tight.py", "even.py"])
def test_a_copy_from_the_last_release_passes_the_check(tmp_path, copy):
    RELEASES[-1].unpack(tmp_path, "copies")
    found = run_command(["plugin", "check", str(tmp_path / copy), "--cases=5"])
    assert found.code == 0, found


@pytest.mark.slow
@for_each_release("recording-scale-down")
def test_a_recording_with_a_scale_down_is_replayed_with_the_same_decisions(release, tmp_path, monkeypatch):
    release.unpack(tmp_path)
    monkeypatch.chdir(tmp_path / "plugins")
    found = json.loads(run_command(["replay", str(tmp_path / "recording-scale-down"), "-o", "json"]).out)
    assert (found["placements"], found["same"]) == (11, 11)
