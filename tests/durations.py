"""The seconds of the slow tests: parallel runs start with them, and `make quick` leaves them out."""

from collections import Counter, defaultdict
from functools import cache
from pathlib import Path

import pytest

DURATIONS = Path(__file__).with_name("durations.txt")
#: Faster tests are not in the file.
MIN_SECONDS = 0.5
#: Estimate for a test that is not in the file.
FAST_SECONDS = 0.02


@cache
def read_durations() -> dict[str, float]:
    """Return {test, without its parameters: seconds of all its cases}."""
    lines = (line.split() for line in DURATIONS.read_text().splitlines() if not line.startswith("#"))
    return {test: float(duration) for duration, test in lines}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--write-durations", action="store_true", help=f"write {DURATIONS.name} after the run")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With several workers, run the tests of a file in one of them, the slowest file first.

    They share slow fixtures. The cases of a random search share none, so each may run anywhere.
    """
    if not hasattr(config, "workerinput"):
        return
    durations, groups = read_durations(), defaultdict[str, float](float)
    for item in items:
        if item.get_closest_marker("search") is None and item.get_closest_marker("xdist_group") is None:
            item.add_marker(pytest.mark.xdist_group(item.nodeid.partition("::")[0]))
    cases = Counter(function_of(item.nodeid) for item in items)
    for item in items:
        test = function_of(item.nodeid)
        groups[_group(item)] += durations.get(test, FAST_SECONDS) / cases[test]
    items.sort(key=lambda item: -groups[_group(item)])


def function_of(nodeid: str) -> str:
    """Return the id of a test without its parameters."""
    return nodeid.partition("[")[0]


def _group(item: pytest.Item) -> str:
    marker = item.get_closest_marker("xdist_group")
    return marker.args[0] if marker else item.nodeid


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Write the seconds of the slow tests, with their fixtures."""
    if not config.option.write_durations:
        return
    seconds = defaultdict[str, float](float)
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                seconds[function_of(report.nodeid)] += report.duration
    # Each target runs a part of the tests. The lines of the others stay, as long as their file exists.
    for test, total in read_durations().items():
        if test not in seconds and (config.rootpath / test.partition("::")[0]).is_file():
            seconds[test] = total
    slow = sorted((-total, test) for test, total in seconds.items() if total >= MIN_SECONDS)
    head = "# Seconds of slow tests, written by `make test live TESTS=--write-durations`.\n"
    DURATIONS.write_text(head + "".join(f"{-total:.1f} {test}\n" for total, test in slow))
