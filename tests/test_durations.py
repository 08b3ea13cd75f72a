"""The quick cases keep to their budget and reach the whole product, and their times can be recorded file by file."""

import pytest
from support.suite import durations
from support.suite.durations import (
    ALLOWANCE,
    BUDGET,
    ROOT,
    CaseTime,
    SlowTest,
    read_durations,
    read_quick_costs,
    update_durations,
)

#: {heading of a use in the README: its test in test_readme.py}
USES = {
    "Compare four strategies": "test_the_four_strategies_are_compared",
    "Rebalance when a node rejoins": "test_rebalance_refills_the_returned_node",
    "Write a plugin": "test_only_the_plugin_refills_the_returned_node",
    "Run an A/B test in CI": "test_the_plugin_passes_its_ab_test",
}


def test_the_quick_cases_keep_to_their_budget():
    """Tests that were not timed yet do not count."""
    costs = read_quick_costs()
    largest = sorted(costs, key=costs.get, reverse=True)[:5]
    assert 0 < sum(costs.values()) <= BUDGET, f"the most expensive files: {largest}"


def test_each_package_has_quick_cases():
    packages = {path.parent.name for path in ROOT.glob("swarmlab/*/__init__.py")} | {"strategies"}
    tested = {file.split("/")[1] for file in read_quick_costs()}
    assert packages - tested == {"settings"}  # Its tests are those of the flags.
    assert "tests/cli/service/test_service_settings.py" in read_quick_costs()


@pytest.mark.parametrize("use", USES)
def test_each_use_of_the_readme_has_a_quick_test(use):
    assert f"## {use}\n" in (ROOT / "README.md").read_text()
    assert f"@pytest.mark.quick\ndef {USES[use]}(" in (ROOT / "tests/test_readme.py").read_text()


@pytest.fixture
def listed(tmp_path, monkeypatch):
    """A list with the tests of two files, and of a deleted one."""
    monkeypatch.setattr(durations, "ROOT", tmp_path)
    monkeypatch.setattr(durations, "DURATIONS", tmp_path / "durations.txt")
    monkeypatch.setattr(durations, "read_durations", read_durations.__wrapped__)
    durations.DURATIONS.write_text("".join(f"1.00 {file}\n9.0 {file}::it\n" for file in ("a.py", "b.py", "gone.py")))
    for file in "a.py", "b.py":
        (tmp_path / file).write_text("def it(): ...")


@pytest.mark.parametrize(
    ("second", "cost", "seconds"),
    [
        (CaseTime(2, 2, 3, 2), ALLOWANCE, 4),
        (CaseTime(2, 2, 3, 2, is_marked_slow=False), ALLOWANCE + 2, 4),
        (CaseTime(2, 2, 0, 0, is_skipped=True), ALLOWANCE, 9),
    ],
)
def test_timing_one_file_keeps_the_lines_of_others(listed, second, cost, seconds):
    update_durations({"a.py::it": [CaseTime(1, 2, 1, ALLOWANCE), second]})
    assert read_quick_costs() == pytest.approx({"a.py": cost, "b.py": 1})
    assert durations.read_durations() == {"a.py::it": SlowTest(seconds, frozenset({2})), "b.py::it": SlowTest(9)}


def test_timing_one_long_shard_keeps_the_files_of_the_others(listed, tmp_path, monkeypatch):
    monkeypatch.setattr(durations, "LONG_DURATIONS", tmp_path / "long.txt")
    durations.LONG_DURATIONS.write_text("70 a.py\n80 b.py\n90 gone.py\n")
    durations.update_long_seconds(
        {"a.py::it": [CaseTime(1, 2, 1, 0), CaseTime(2, 2, 2, 0)], "a.py::too": [CaseTime(1, 1, 4, 0)]}
    )
    assert durations.read_long_seconds() == {"a.py": 7, "b.py": 80}
