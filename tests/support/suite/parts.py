"""The option `--part`, which selects the cases of a part of `.ci/run` or of `make long`, and the number of workers.

Each case is in exactly one of `check`, `quick`, `slow` and `long`. `slow:K/N` is one of N shards of `slow`, and so is
`long:K/N` of `long`. The part `coverage` runs the fast tests of some packages again, for core_coverage.py.
`solver` and `solver-long` are the slow and the long cases that the second version of Python repeats.

Each worker collects all cases of its part, so files without such a case are not imported.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from support.suite.core_coverage import is_measured, may_be_measured
from support.suite.durations import ROOT, has_only_slow_cases, read_durations, read_long_seconds

#: Files that `make check` runs. The second one uses the cache that mypy has just filled.
CHECKS = ("tests/test_tidy.py", "tests/docs/test_plugin_types.py")
#: Estimate for the import of a file, and for its slow cases that durations.txt lacks.
FILE_SECONDS = 0.5
#: free_ports.py has ports for 16 processes, and another run may need some.
MAX_WORKERS = 12
#: The workers of `make long`, and the file that it runs without them.
LONG_WORKERS, OVERLAY_LOAD = 4, "tests/own_cluster/overlay/test_overlay_load.py"
#: Words of a test file that may use OR-Tools or a process pool. A file that does so indirectly names it in a comment.
SOLVER_WORDS = re.compile(
    r"or-?tools|optimal|make.room|regret|\b_?solver|_solver|ceiling|prism|machine_bound|drawn_hosts|multiprocessing",
    re.IGNORECASE,
)
_NAMES = ("check", "quick", "coverage", "slow", "long", "solver", "solver-long")
_WANTED = f"{', '.join(_NAMES)}, or a shard such as slow:2/5"


class Part(NamedTuple):
    """A value of `--part`."""

    name: str
    shard: int
    shards: int

    def has_file(self, file: str) -> bool:
        """Return whether the file may have a case of this part."""
        if file in CHECKS:
            return self.name == "check"
        match self.name:
            case "quick":
                return not has_only_slow_cases(file)
            case "slow" | "long":
                return _assign_files(self.name, self.shards)[file] == self.shard
            case "coverage":
                return may_be_measured(ROOT / file)
            case "solver" | "solver-long":
                return SOLVER_WORDS.search((ROOT / file).read_text()) is not None
        return False

    def has_case(self, item: pytest.Item) -> bool:
        """Return whether a case of such a file is in this part."""
        if item.get_closest_marker("long"):
            return self.name in ("long", "solver-long") and self.has_file(item.nodeid.partition("::")[0])
        match self.name:
            case "long" | "solver-long":
                return False
            case "quick":
                return item.get_closest_marker("slow") is None
            case "slow":
                return item.get_closest_marker("slow") is not None
            case "solver":
                is_chosen = item.get_closest_marker("solver") or not _marks_solver_cases(item.path)
                return bool(is_chosen and item.get_closest_marker("slow"))
            case "coverage":
                return is_measured(item)
        return True


@cache
def _marks_solver_cases(file: Path) -> bool:
    """Return whether a file is too slow to repeat, and so marks the cases that use OR-Tools."""
    return "mark.solver" in file.read_text()


def parse_part(text: str) -> Part:
    if text in _NAMES:
        return Part(text, 1, 1)
    found = re.fullmatch(r"(slow|long):(\d+)/(\d+)", text)
    if not found or not 1 <= int(found[2]) <= int(found[3]):
        raise pytest.UsageError(f"--part is {text!r}, wanted: {_WANTED}")
    return Part(found[1], int(found[2]), int(found[3]))


def assign_shards(seconds: Mapping[str, float], count: int) -> dict[str, int]:
    """Return {group: its shard, from 1 on}. The longest group comes first, and each goes to the shortest shard."""
    totals = dict.fromkeys(range(1, count + 1), 0.0)
    shards = {}
    for group in sorted(seconds, key=lambda group: (-seconds[group], group)):
        shards[group] = min(totals, key=totals.__getitem__)
        totals[shards[group]] += seconds[group]
    return shards


@cache
def _assign_files(part: str, count: int) -> dict[str, int]:
    """Return {file: its shard}. Files that name the same group of workers share fixtures, so they stay together."""
    groups, seconds = {}, defaultdict[str, float](float)
    for path in sorted(ROOT.glob("tests/**/test_*.py")):
        file = path.relative_to(ROOT).as_posix()
        named = re.search(r'xdist_group\("(\w+)"\)', path.read_text())
        groups[file] = named[1] if named else file
        seconds[groups[file]] += FILE_SECONDS
    for file, recorded in _list_recorded_seconds(part):
        if file in groups and file not in CHECKS:
            seconds[groups[file]] += recorded
    shards = assign_shards(seconds, count)
    return {file: shards[group] for file, group in groups.items()}


def _list_recorded_seconds(part: str) -> Iterator[tuple[str, float]]:
    """Yield the seconds for which the files of `slow` or `long` occupy a worker. A file may come several times."""
    if part == "slow":
        for test, line in read_durations().items():
            yield test.partition("::")[0], line.seconds
    else:
        for file, seconds in read_long_seconds().items():
            yield file, seconds * (LONG_WORKERS if file == OVERLAY_LOAD else 1)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", default="", help=_WANTED)


def pytest_configure(config: pytest.Config) -> None:
    if config.option.part:
        config.pluginmanager.register(_Selection(parse_part(config.option.part)))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Return the workers of `-n auto`. Many of the slow cases wait, so two of them share a core."""
    from swarmlab.framework.process.resources import count_processors  # After coverage has started.

    if config.option.part.startswith("long"):
        return LONG_WORKERS
    for_each_core = 2 if config.option.part.startswith(("slow", "solver")) else 1
    return min(for_each_core * count_processors(), MAX_WORKERS)


class _Selection:
    """Leaves out the files and cases of other parts."""

    def __init__(self, part: Part) -> None:
        self._part = part

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        if not collection_path.match("test_*.py"):
            return None
        return None if self._part.has_file(collection_path.relative_to(ROOT).as_posix()) else True

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if not self._part.has_case(item)])
        items[:] = filter(self._part.has_case, items)
