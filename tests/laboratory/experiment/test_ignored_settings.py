"""A comparison says so if the version of an arm has ignored a setting or an input."""

import msgspec
import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.ab.caveats import describe_setting
from swarmlab.laboratory.experiment.execution import versions


@pytest.mark.parametrize(
    ("setting", "words"),
    [
        ({"rebalance": "rebalance"}, "ignores --rebalance rebalance"),
        ({"move_time": api.MINUTE}, "ignores --move-time"),
        ({"measures": {"./mine.py": {}}}, "ignores the custom metrics of ./mine.py"),
    ],
)
def test_an_earlier_version_is_refused_for_a_later_setting(monkeypatch, setting, words):
    result = run_workload("poisson:tasks=1,cpu=1", "1x2cpu/64GiB")
    monkeypatch.setitem(versions._processes, "earlier", None)
    monkeypatch.setattr(versions, "_call", lambda *_: {"outcome": msgspec.to_builtins(result)})
    assert versions.simulate_in("earlier", result.run).metrics == result.metrics
    assert words in versions.simulate_in("earlier", replace(result.run, **setting)).error


def test_an_arm_without_the_usage_is_named():
    old, new = (run_workload(f"poisson:tasks=1,cpu=1 {step}", "1x2cpu/64GiB") for step in ("", "| usage:span=1m"))
    assert "overload is not judged" in next(describe_setting([(old, new)]))
    assert not list(describe_setting([(new, new)]))
