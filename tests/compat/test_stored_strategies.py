"""The strategy files that earlier releases wrote still run. The commands start a process for each."""

import json

from command_line import run_command
from compat.releases import find_lost_fields, for_each_file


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
