"""Traces of decisions, and their comparison with a file."""

import sys
from pathlib import Path

import pytest

from swarmlab.plugin_host.host import Host
from swarmlab.testing import CPU, Case, Machine, ServiceCase, cases, golden, trace_of
from swarmlab.testing.hook_calls import trace_hook_calls

CASE = Case((Machine(), Machine()), (ServiceCase(count=3, cpus=2),))


def a_harness(strategy: str = "spread"):
    return CASE.desk(Host.load(strategy, strict=True))


def test_a_trace_holds_the_records_and_where_each_task_is() -> None:
    lines = trace_of(a_harness())
    assert lines[-3:] == ["s0.001 assigned on n00", "s0.002 assigned on n00", "s0.003 assigned on n01"]
    assert '"record": "placed"' in lines[0]
    assert CPU == 10**9


def test_a_golden_trace_is_compared_byte_for_byte(tmp_path: Path) -> None:
    """The file is written only on request. An error shows the first line that differs."""
    file = tmp_path / "kept" / "spread.txt"
    with pytest.raises(AssertionError, match=r"there is no golden trace .* write it with --rewrite"):
        golden(file, a_harness())
    assert not file.exists()
    golden(file, a_harness(), rewrite=True)
    golden(file, a_harness())
    kept = file.read_text()
    file.write_text(kept.replace("s0.003 assigned on n01", "s0.003 assigned on n00"))
    with pytest.raises(AssertionError, match=r"it was\n  s0.003 assigned on n00\nand is\n  s0.003 assigned on n01"):
        golden(file, a_harness())
    file.write_text(kept + "more\n")
    with pytest.raises(AssertionError, match=r"it was\n  more\nand is\n  \(the end\)"):
        golden(file, a_harness())


def test_without_hypothesis_the_error_names_the_package(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "hypothesis", None)
    with pytest.raises(ImportError, match="needs hypothesis: pip install hypothesis"):
        cases()


def test_calls_are_traced_in_order() -> None:
    calls = trace_hook_calls("spread", ["flapping"])
    assert [call.hook for call in calls][-1] == "rebalance"
    assert calls[0].hook == "swarmlab_filter"
    assert {call.plugin for call in calls} == {"flapping", "spread"}
