"""Random searches: tests that examine a random case for each seed.

A test with the marker `search(count)` gets that many seeds as its argument `seed`. A test with `@given` gets one seed,
from which Hypothesis draws its examples. The seeds are the same at each commit, so that a change fails only for its own
faults. `make soak` draws new ones. With `search(count, quick=N)`, `make test` runs exactly the first N.

A seed that fails is added to failed_seeds.txt. Those are examined at every commit.
"""

import random
import re
import time
from collections import Counter, defaultdict
from pathlib import Path

import hypothesis
import pytest
from hypothesis import HealthCheck, is_hypothesis_test, settings
from hypothesis.internal.conjecture import providers

ROOT = Path(__file__).resolve().parents[3]
#: Lines with a test and a seed that once failed.
FAILED_SEEDS = ROOT / "tests" / "failed_seeds.txt"
#: If more searches fail in one run, the product is broken altogether, and their seeds are not kept.
MAX_KEPT = 3
#: Time of the first test.
BEGUN = pytest.StashKey[float]()
TIME_IS_UP = "the time is up"
SEED_OF_TEST = re.compile(r"(?P<test>.+)\[.*\bseed=(?P<seed>\d+)\b.*\]")

# No deadline, since the load of the machine varies. No database: everybody gets the same examples for a seed.
settings.register_profile(
    "swarmlab", deadline=None, database=None, max_examples=10, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("swarmlab")
# Hypothesis mixes the constants of all imported source files into its examples. A seed would then give other ones if
# other tests have run before. There is no setting for this.
providers._get_local_constants = lambda: providers._local_constants


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("random searches")
    group.addoption("--seed", type=int, help="examine only this seed")
    group.addoption("--draw", default="swarmlab", help="text that determines the seeds")
    group.addoption("--times", type=int, default=1, help="examine this many times as many seeds")
    group.addoption("--seconds", type=float, help="skip the tests that would start later than this after the first")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "search(count, quick): examines that many random cases; see tests/support/suite/searches.py"
    )


def _failed_seeds() -> dict[str, list[int]]:
    """Return {test: seeds that once failed}."""
    found = defaultdict(list)
    for line in FAILED_SEEDS.read_text().splitlines():
        if line and not line.startswith("#"):
            test, seed = line.split()
            found[test].append(int(seed))
    return found


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Give each search its seeds."""
    test = metafunc.definition.nodeid
    marker = metafunc.definition.get_closest_marker("search")
    if marker is not None:
        argument, count = "seed", marker.args[0]
    elif is_hypothesis_test(metafunc.function):
        argument, count = "hypothesis_seed", 1
        metafunc.fixturenames.append(argument)
    else:
        return
    option = metafunc.config.option
    if option.seed is not None:
        seeds = [option.seed]
    else:
        drawn = random.Random(f"{option.draw} {test}").sample(range(10**6), count * option.times)
        seeds = list(dict.fromkeys([*drawn, *_failed_seeds()[test]]))
    metafunc.parametrize(argument, seeds, ids=lambda seed: f"seed={seed}", indirect=argument == "hypothesis_seed")


@pytest.fixture
def hypothesis_seed(request: pytest.FixtureRequest) -> None:
    """Let Hypothesis draw the examples of this test from a seed."""
    hypothesis.seed(request.param)(request.function)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mix the searches of `make soak`, so that all get their share of its time."""
    if config.option.times > 1:
        random.Random(config.option.draw).shuffle(items)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip the test if the time is up."""
    begun = item.config.stash.setdefault(BEGUN, time.monotonic())
    seconds = item.config.option.seconds
    if seconds is not None and time.monotonic() - begun > seconds:
        pytest.skip(TIME_IS_UP)


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print what the time was not enough for, and how to repeat failed searches. Keep their seeds."""
    skipped = terminalreporter.stats.get("skipped", [])
    late = Counter(report.nodeid.partition("::")[0] for report in skipped if report.longrepr[2].endswith(TIME_IS_UP))
    if late:
        files = ", ".join(f"{file} ({count})" for file, count in sorted(late.items()))
        terminalreporter.line(f"The time was up for tests of {files}.")
    failed = _failed_searches(terminalreporter.stats.get("failed", []))
    if not failed:
        return
    terminalreporter.section("failed searches")
    for test, seeds in failed.items():
        terminalreporter.line(f"make test TESTS='{test} --seed {seeds[0]}'")
    known = _failed_seeds()
    new = [f"{test} {seeds[0]}\n" for test, seeds in failed.items() if not set(seeds) & set(known[test])]
    if 0 < len(new) <= MAX_KEPT:
        with FAILED_SEEDS.open("a") as file:
            file.writelines(new)
        terminalreporter.line(f"Added to {FAILED_SEEDS.relative_to(ROOT)}. Commit the new lines with the mend.")


def _failed_searches(reports: list[pytest.TestReport]) -> dict[str, list[int]]:
    """Return {test: seeds that failed}."""
    found = defaultdict(list)
    for report in reports:
        if match := SEED_OF_TEST.fullmatch(report.nodeid):
            found[match["test"]].append(int(match["seed"]))
    return found
