"""Chooses the cases of `make test` by a generated list of the slow ones, and starts parallel runs with the slowest.

A case gets the marker `slow` if durations.txt lists it, or if it needs a real program. Any other one is quick, and so
is each case of a test with the marker `quick`. `make durations` writes the list.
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

DURATIONS = Path(__file__).with_name("durations.txt")
HEAD = """\
# The tests with slow cases, written by `make durations`.
# Each line has the seconds of all cases, the test, and the numbers of its slow cases unless all are slow.
"""
#: The value of `-m` in `make test`.
QUICK = "not slow and not long"
#: Processor seconds for the quick cases of one test.
ALLOWANCE = 0.15
#: A case with at most this cost is quick even if the allowance is spent.
TRIVIAL = 0.015
#: A fixture that several tests share makes them slow from this cost on. Below it, they do not pay for it.
SHARED_ALLOWANCE = 0.5
#: A second of elapsed time costs at least this much, since waiting occupies a worker.
WAITING_COST = 0.25
#: Estimate for a case of a test that is not in the list.
USUAL_SECONDS = 0.02
#: Markers and fixtures of tests that need root, a Docker Engine, Kubernetes or a browser.
PROGRAM_MARKERS = ("live", "docker")
PROGRAM_FIXTURES = frozenset({"browser", "engine_at", "kubernetes"})
#: {test: its number of cases}
_CASES = pytest.StashKey[Counter[str]]()
_NUMBER = pytest.StashKey[int]()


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


@cache
def read_durations() -> dict[str, SlowTest]:
    """Return {test, without its parameters: its line}."""
    found = {}
    for line in DURATIONS.read_text().splitlines():
        if not line.startswith("#"):
            seconds, test, *ranges = line.split()
            found[test] = SlowTest(float(seconds), frozenset(_parse_ranges(ranges)) or None)
    return found


def write_durations(tests: Mapping[str, SlowTest]) -> None:
    lines = (
        " ".join([f"{line.seconds:.1f}", test, *_format_ranges(line.cases or ())])
        for test, line in sorted(tests.items())
    )
    DURATIONS.write_text(HEAD + "".join(f"{line}\n" for line in lines))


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
        if case.cost <= TRIVIAL or spent + case.cost <= ALLOWANCE:
            spent += case.cost
        else:
            slow.add(case.number)
    seconds = max(sum(case.seconds for case in cases), before.seconds if before and absent else 0.0)
    return SlowTest(seconds, None if len(slow) == cases[0].total else frozenset(slow)) if slow else None


def function_of(nodeid: str) -> str:
    """Return the id of a test without its parameters, and without its group of workers."""
    return re.split(r"[\[@]", nodeid, maxsplit=1)[0]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--write-durations", action="store_true", help=f"update {DURATIONS.name} after the run")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_CASES] = Counter()
    if config.option.write_durations:
        config.pluginmanager.register(_Stopwatch())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """In `make test`, do not import a file of which the list has each test as slow."""
    if config.option.markexpr != QUICK or not collection_path.match("test_*.py"):
        return None
    text, file = collection_path.read_text(), collection_path.relative_to(config.rootpath).as_posix()
    lines = [read_durations().get(f"{file}::{name}") for name in re.findall(r"def (test_\w+)", text)]
    is_slow = bool(lines) and all(line and line.cases is None for line in lines)
    return True if is_slow and not re.search(r"mark\.quick|quick=", text) else None


def pytest_itemcollected(item: pytest.Item) -> None:
    test, cases = function_of(item.nodeid), item.config.stash[_CASES]
    cases[test] += 1
    item.stash[_NUMBER] = cases[test]
    line = read_durations().get(test)
    is_listed = line and line.has_case(cases[test]) and not item.get_closest_marker("quick")
    if (search := item.get_closest_marker("search")) and "quick" in search.kwargs:
        is_listed = cases[test] > search.kwargs["quick"]
    has_program = not PROGRAM_FIXTURES.isdisjoint(getattr(item, "fixturenames", ()))
    if is_listed or has_program or any(map(item.get_closest_marker, PROGRAM_MARKERS)):
        item.add_marker(pytest.mark.slow)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With several workers, run the tests of a file in one of them, the slowest file first.

    They share slow fixtures. The cases of a random search share none, so each may run anywhere.
    """
    if not hasattr(config, "workerinput"):
        return
    groups = defaultdict[str, float](float)
    for item in items:
        if item.get_closest_marker("search") is None and item.get_closest_marker("xdist_group") is None:
            item.add_marker(pytest.mark.xdist_group(item.nodeid.partition("::")[0]))
        test = function_of(item.nodeid)
        line = read_durations().get(test) if item.get_closest_marker("slow") else None
        groups[_group(item)] += line.seconds / config.stash[_CASES][test] if line else USUAL_SECONDS
    items.sort(key=lambda item: -groups[_group(item)])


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
            # A skipped case may be slow on a machine that has its program or its data.
            is_slow = self._is_skipped or shared > SHARED_ALLOWANCE
            cost = 2 * ALLOWANCE if is_slow else _cost_since(self._begun) - self._set_up
            total = item.config.stash[_CASES][function_of(item.nodeid)]
            report.case_time = item.stash[_NUMBER], total, time.monotonic() - self._begun[0], cost
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if hasattr(report, "case_time"):
            self._measured[function_of(report.nodeid)].append(CaseTime(*report.case_time))

    def pytest_terminal_summary(self, config: pytest.Config) -> None:
        before = read_durations()
        lines = {test: line for test, line in before.items() if _exists(test, config.rootpath)}
        lines |= {test: choose_slow_cases(cases, before.get(test)) for test, cases in self._measured.items()}
        write_durations({test: line for test, line in lines.items() if line})


def _exists(test: str, root: Path) -> bool:
    file, *_, name = test.split("::")
    return (root / file).is_file() and f"def {name}(" in (root / file).read_text()


def _read_clocks() -> tuple[float, float]:
    """Return the elapsed time, and the processor time of this process and of its ended children."""
    times = os.times()
    return time.monotonic(), time.process_time() + times.children_user + times.children_system


def _cost_since(begun: tuple[float, float]) -> float:
    elapsed, used = (now - then for now, then in zip(_read_clocks(), begun, strict=True))
    return max(used, WAITING_COST * elapsed)
