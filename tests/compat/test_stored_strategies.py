"""The strategy files that earlier releases wrote still run. The commands start a process for each."""

import json
import shlex
import subprocess
import sys

import pytest
from command_line import SWARMLAB, run_command
from compat.releases import find_lost_fields, for_each_file, for_each_release, list_fields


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
@for_each_release("plugins/pricing/rules.py")
def test_a_plugin_package_decides_the_same_and_passes_its_unit_test(release, tmp_path):
    release.unpack(tmp_path)
    expected, folder = release.read_text("plugins/expected.txt"), tmp_path / "plugins"
    for name in ("./pricing", "pricing.rules"):
        command = [*SWARMLAB, "sim", "run", "-q", "shop.yml", "--strategy=spread", "--seed=1", "--json"]
        tasks = json.loads(subprocess.check_output([*command, f"--plugin={name}"], cwd=folder))["tasks"]
        assert f"{name}: {json.dumps(tasks, sort_keys=True)}" in expected.splitlines()
    printed = subprocess.check_output([sys.executable, "unit.py"], cwd=folder, text=True)
    assert printed == expected[expected.index("hooks:") :]


@pytest.mark.slow
@for_each_release("study/ab.json")
def test_a_study_keeps_its_verdict_fields_and_files(release, tmp_path):
    release.unpack(tmp_path)
    stored, folder = release.read_json("study/ab.json"), tmp_path / "study"
    report = json.loads(subprocess.check_output([*SWARMLAB, *shlex.split(stored["command"])[1:]], cwd=folder))
    assert (report["verdict"], report["seeds"]) == (stored["verdict"], stored["seeds"])
    assert list_fields(stored["comparisons"]) <= list_fields(report["comparisons"])
    assert set(release.read_text("study/paper.txt").split()) <= {path.name for path in (folder / "paper").iterdir()}
