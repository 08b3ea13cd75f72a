"""Benchmark of overlay networks: a short run."""

import json

import pytest
from leftovers import left_behind

from swarmlab.cli.main import main
from swarmlab.studies.bench import overlay
from swarmlab.studies.bench.engine_hosts import missing_for_engines


@pytest.mark.long
@pytest.mark.xdist_group("engines")
def test_both_overlays_are_measured(temporary, capsys) -> None:
    if missing := missing_for_engines("nft", *overlay.PROGRAMS):
        pytest.skip(f"no hosts with Engines and load tools without {missing}")
    code = main(["bench", "overlay", "--rounds", "1", "--seconds", "1", "--services", "20", "-q"])
    shown = capsys.readouterr()
    assert code == 0, shown.err
    found = json.loads(shown.out)
    assert (found["bench"], found["rounds"], found["seconds"]) == ("overlay", 1, 1)
    for figure in ("gigabits_per_second", "requests_per_second", "connections_per_second"):
        assert list(found[figure]) == ["docker", "dnsrr", "vip", "dnsrr_ratio", "vip_ratio"]
        assert min(found[figure].values()) > 0
    assert found["new_task_seconds"]["max"] == found["new_task_seconds"]["median"] > 0
    assert found["change"]["tasks"] == 200
    assert found["change"]["change_seconds_median"] > 0
    assert not left_behind(temporary)


def test_an_unknown_case_is_refused(capsys) -> None:
    assert main(["bench", "overlay", "--cases", "traffic,speed"]) == 2
    assert f"--cases: 'speed', wanted: some of {','.join(overlay.CASES)}" in capsys.readouterr().err


def test_missing_programs_are_named(monkeypatch, capsys) -> None:
    monkeypatch.setattr(overlay, "missing_for_engines", lambda *_: "wrk")
    assert main(["bench", "overlay"]) != 0
    assert "need wrk" in capsys.readouterr().err
