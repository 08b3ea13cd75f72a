"""Chooses the cases of `make test` by a generated list of the slow ones, and starts parallel runs with the slowest.

A case gets the marker `slow` if durations.txt lists it, or if it needs a real program. Any other one is quick, and so
is each case of a test with the marker `quick`. `make durations` writes the list. It also has the cost of
each file's quick cases, and test_durations.py compares their sum with `BUDGET`.
"""

import os
import re
import time
from collections import Counter, defaultdict
from collections.abc import Generator, Iterable, Mapping
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

import pytest

ROOT = Path(__file__).resolve().parents[3]
DURATIONS = ROOT / "tests" / "durations.txt"
HEAD = """\
# Written by `make durations`. A line with a file has the processor seconds of its quick cases.
# A line with a test has the seconds of all its cases, and the numbers of the slow ones unless all are slow.
"""
LONG_DURATIONS = ROOT / "tests" / "long_durations.txt"
LONG_HEAD = "# Written by `make long-durations`. Each line has the seconds of the long cases of a file.\n"
#: Processor seconds for all quick cases, and for those of one test.
BUDGET = 125
ALLOWANCE = 0.05
#: A case with at most this cost is quick even if the allowance is spent.
TRIVIAL = 0.01
#: A fixture that several tests share makes them slow from this cost on. Below it, they do not pay for it.
SHARED_ALLOWANCE = 0.5
#: A second of elapsed time costs at least this much, since waiting occupies a worker.
WAITING_COST = 0.25
#: Estimate for a case of a test that is not in the list.
USUAL_SECONDS = 0.02
#: Fixtures that imply the marker `live`.
PROGRAM_FIXTURES = frozenset({"browser", "engine_at", "kubernetes"})
#: {test: its number of cases}
_CASES = pytest.StashKey[Counter[str]]()
_NUMBER = pytest.StashKey[int]()
_MARKED_SLOW = pytest.StashKey[bool | None]()


class SlowTest(NamedTuple):
    """A line of the list."""

    seconds: float
    #: Numbers of the slow cases, from 1 on; None: all.
    cases: frozenset[int] | None = None

    def has_case(self, number: int) -> bool:
        return self.cases is None or number in self.cases


class CaseTime(NamedTuple):
    """A measured case."""

    number: int
    #: Number of cases of its test.
    total: int
    seconds: float
    #: Processor seconds, with those of child processes.
    cost: float
    #: Whether its markers make it slow; None: the list decides.
    is_marked_slow: bool | None = None
    #: Whether it was skipped, so that its real cost is unknown.
    is_skipped: bool = False


def _is_slow(number: int, is_marked_slow: bool | None, line: SlowTest | None) -> bool:
    if is_marked_slow is not None:
        return is_marked_slow
    return line is not None and line.has_case(number)


def _read_lines(path: Path) -> list[list[str]]:
    return [line.split() for line in path.read_text().splitlines() if not line.startswith("#")]


@cache
def read_durations() -> dict[str, SlowTest]:
    """Return {test, without its parameters: its line}."""
    found = {}
    for seconds, name, *ranges in _read_lines(DURATIONS):
        if "::" in name:
            found[name] = SlowTest(float(seconds), frozenset(_parse_ranges(ranges)) or None)
    return found


def read_quick_costs() -> dict[str, float]:
    """Return {file with quick cases: their processor seconds}."""
    return {name: float(seconds) for seconds, name, *_ in _read_lines(DURATIONS) if "::" not in name}


def read_long_seconds() -> dict[str, float]:
    """Return {file with long cases: their seconds}, which balance the shards of `make long`."""
    return {file: float(seconds) for seconds, file in _read_lines(LONG_DURATIONS)}


def update_long_seconds(measured: Mapping[str, list[CaseTime]]) -> None:
    """Write the seconds of the files that have these long tests. Keep those of other files, unless they are deleted."""
    new = defaultdict[str, float](float)
    for test, cases in measured.items():
        new[_file_of(test)] += sum(case.seconds for case in cases)
    seconds = read_long_seconds() | new
    lines = (f"{seconds[file]:.0f} {file}\n" for file in sorted(seconds) if (ROOT / file).is_file())
    LONG_DURATIONS.write_text(LONG_HEAD + "".join(lines))


def update_durations(measured: Mapping[str, list[CaseTime]]) -> None:
    """Write the list with {test: its measured cases}, which has all quick cases of its files. Drop deleted tests."""
    tests = {test: line for test, line in read_durations().items() if _exists(test)}
    files = {_file_of(test) for test in measured}
    costs = {file: cost for file, cost in read_quick_costs().items() if file not in files and (ROOT / file).is_file()}
    for test, cases in measured.items():
        if line := choose_slow_cases(cases, tests.pop(test, None)):
            tests[test] = line
        for case in cases:
            if not _is_slow(case.number, case.is_marked_slow, line):
                costs[_file_of(test)] = costs.get(_file_of(test), 0.0) + case.cost
    lines = {file: f"{cost:.2f} {file}" for file, cost in costs.items()}
    for test, line in tests.items():
        lines[test] = " ".join([f"{line.seconds:.1f}", test, *_format_ranges(line.cases or ())])
    DURATIONS.write_text(HEAD + "".join(f"{lines[name]}\n" for name in sorted(lines)))


def _file_of(test: str) -> str:
    return test.partition("::")[0]


def _parse_ranges(ranges: Iterable[str]) -> Iterable[int]:
    for text in ranges:
        first, _, last = text.partition("-")
        yield from range(int(first), int(last or first) + 1)


def _format_ranges(numbers: Iterable[int]) -> Iterable[str]:
    for _, run in groupby(enumerate(sorted(numbers)), key=lambda pair: pair[1] - pair[0]):
        first, *others = (number for _, number in run)
        yield f"{first}-{others[-1]}" if others else str(first)


def choose_slow_cases(measured: Iterable[CaseTime], before: SlowTest | None) -> SlowTest | None:
    """Return the line of a test, if it needs one. Cases that were not measured stay as they were."""
    cases = sorted(measured)
    absent = set(range(1, cases[0].total + 1)) - {case.number for case in cases}
    slow, spent = {number for number in absent if before and before.has_case(number)}, 0.0
    for case in cases:
        # A skipped case may be slow on a machine that has its program or its data.
        if not case.is_skipped and (case.cost <= TRIVIAL or spent + case.cost <= ALLOWANCE):
            spent += case.cost
        else:
            slow.add(case.number)
    seconds = sum(case.seconds for case in cases)
    if before and (absent or any(case.is_skipped for case in cases)):
        seconds = max(seconds, before.seconds)
    return SlowTest(seconds, None if len(slow) == cases[0].total else frozenset(slow)) if slow else None


def function_of(nodeid: str) -> str:
    """Return the id of a test without its parameters, and without its group of workers."""
    return re.split(r"[\[@]", nodeid, maxsplit=1)[0]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--write-durations", action="store_true", help="update the recorded times after the run")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_CASES] = Counter()
    if config.option.write_durations:
        if config.option.keyword or any("::" in word for word in config.args):
            raise pytest.UsageError("--write-durations measures whole files; name no single tests")
        config.pluginmanager.register(_Stopwatch())


def has_only_slow_cases(file: str) -> bool:
    """Return whether the list has each test of a file as slow, without importing the file."""
    text = (ROOT / file).read_text()
    lines = [read_durations().get(f"{file}::{name}") for name in re.findall(r"def (test_\w+)", text)]
    is_slow = bool(lines) and all(line and line.cases is None for line in lines)
    return is_slow and not re.search(r"mark\.quick|quick=", text)


def pytest_itemcollected(item: pytest.Item) -> None:
    test, cases = function_of(item.nodeid), item.config.stash[_CASES]
    cases[test] += 1
    item.stash[_NUMBER] = cases[test]
    has_program = not PROGRAM_FIXTURES.isdisjoint(getattr(item, "fixturenames", ()))
    if has_program or item.get_closest_marker("docker"):
        item.add_marker(pytest.mark.live)
    item.stash[_MARKED_SLOW] = _is_marked_slow(item)
    if _is_slow(cases[test], item.stash[_MARKED_SLOW], read_durations().get(test)):
        item.add_marker(pytest.mark.slow)


def _is_marked_slow(item: pytest.Item) -> bool | None:
    if item.get_closest_marker("slow") or item.get_closest_marker("live"):
        return True
    if (search := item.get_closest_marker("search")) and "quick" in search.kwargs:
        return item.stash[_NUMBER] > search.kwargs["quick"]
    return False if item.get_closest_marker("quick") else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With several workers, run the tests of a file in one of them, the slowest file first.

    They share slow fixtures. The cases of a random search share none, so each may run anywhere. So may those with
    the marker `long(anywhere=True)`.
    """
    if not hasattr(config, "workerinput"):
        return
    groups, longest = defaultdict[str, float](float), defaultdict[str, float](float)
    long_seconds = read_long_seconds()
    for item in items:
        if not _may_run_anywhere(item) and item.get_closest_marker("xdist_group") is None:
            item.add_marker(pytest.mark.xdist_group(item.nodeid.partition("::")[0]))
        test = function_of(item.nodeid)
        if item.get_closest_marker("long") and item.get_closest_marker("xdist_group"):
            longest[_group(item)] = max(longest[_group(item)], long_seconds.get(_file_of(test), 0.0))
        line = read_durations().get(test) if item.get_closest_marker("slow") else None
        groups[_group(item)] += line.seconds / config.stash[_CASES][test] if line else USUAL_SECONDS
        if line and item.get_closest_marker("xdist_group"):
            # If the cases of a test are in several groups, any of them may take most of its time.
            longest[_group(item)] = max(longest[_group(item)], line.seconds)
    items.sort(key=lambda item: -max(groups[_group(item)], longest[_group(item)]))


def _may_run_anywhere(item: pytest.Item) -> bool:
    long = item.get_closest_marker("long")
    return bool(item.get_closest_marker("search") or (long and long.kwargs.get("anywhere")))


def _group(item: pytest.Item) -> str:
    marker = item.get_closest_marker("xdist_group")
    return marker.args[0] if marker else item.nodeid


class _Stopwatch:
    """Measures each case in its worker, and updates the list at the end of the run."""

    def __init__(self) -> None:
        #: {fixture that tests share: its cost}
        self._shared: dict[str, float] = {}
        #: Clocks at the beginning of the present case, and the cost of the shared fixtures that it has set up.
        self._begun, self._set_up = _read_clocks(), 0.0
        self._is_skipped = False
        self._measured = defaultdict[str, list[CaseTime]](list)

    def pytest_runtest_logstart(self) -> None:
        self._begun, self._set_up, self._is_skipped = _read_clocks(), 0.0, False

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef) -> Generator[None, object, object]:
        begun = _read_clocks()
        try:
            return (yield)
        finally:
            if fixturedef.scope != "function":
                self._shared[fixturedef.argname] = _cost_since(begun)
                self._set_up += self._shared[fixturedef.argname]

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self._is_skipped |= report.skipped
        if report.when == "teardown":
            shared = max((self._shared.get(name, 0.0) for name in getattr(item, "fixturenames", ())), default=0.0)
            cost = _cost_since(self._begun) - self._set_up
            if shared > SHARED_ALLOWANCE:
                cost = max(cost + self._set_up, 2 * ALLOWANCE)
            total = item.config.stash[_CASES][function_of(item.nodeid)]
            seconds = _read_clocks()[0] - self._begun[0]
            report.case_time = item.stash[_NUMBER], total, seconds, cost, item.stash[_MARKED_SLOW], self._is_skipped
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if hasattr(report, "case_time"):
            self._measured[function_of(report.nodeid)].append(CaseTime(*report.case_time))

    def pytest_terminal_summary(self, config: pytest.Config) -> None:
        if not hasattr(config, "workerinput"):
            update = update_long_seconds if config.option.part.startswith("long") else update_durations
            update(self._measured)


def _exists(test: str) -> bool:
    file, *_, name = test.split("::")
    return (ROOT / file).is_file() and f"def {name}(" in (ROOT / file).read_text()


def _read_clocks() -> tuple[float, float]:
    """Return the elapsed time, and the processor time of this process and of its ended children.

    The first excludes the time in which this process has waited for a core, if the kernel counts that.
    """
    times, statistics = os.times(), Path("/proc/self/schedstat")
    queued = int(statistics.read_text().split()[1]) / 1e9 if statistics.exists() else 0.0
    return time.monotonic() - queued, time.process_time() + times.children_user + times.children_system


def _cost_since(begun: tuple[float, float]) -> float:
    elapsed, used = (now - then for now, then in zip(_read_clocks(), begun, strict=True))
    return max(used, WAITING_COST * elapsed)
