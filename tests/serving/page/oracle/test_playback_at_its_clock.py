"""At seeded times, a saved page shows what the decision log and the input say about the time on its clock."""

import csv
import json
import random
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import yaml
from page_faults import find_faults
from page_reader import read_arms
from random_traces import draw_trace
from scenario_oracle import follow_scenario
from sentence_rules import find_end_of_run
from support.browser import open_page, start_browser
from support.command_line import run_command
from true_facts import SECOND, TrueFacts, facts_between
from workload_oracle import follow_workload

EXAMPLES = Path(__file__).parents[4] / "examples" / "scenarios"
SCENARIOS = [*sorted(EXAMPLES.glob("*.yml")), Path(__file__).with_name("troubles.yml")]
#: The other scenarios are long tests.
SAMPLE = ("rejoin", "fifth-node", "bad-update", "jobs", "label-comes-back", "drain-and-activate", "troubles")
#: Positions that are compared in each playback, and those at which the labels of a node are read, too.
POSITIONS, LABELED = 30, 6
#: A scene has its times in milliseconds.
ROUNDING = SECOND // 1000
SEED = ("--seed", "1")
CUSTOM_STRATEGY = '''
from swarmlab.plugin import Strategy


class Crowded(Strategy):
    """The node with the most tasks first."""

    name = "crowded"

    def score(self, task, node):
        return len(node.tasks), node.free_cpus
'''


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    with start_browser() as started:
        yield started


@pytest.fixture
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    "path",
    [pytest.param(path, id=path.stem, marks=() if path.stem in SAMPLE else pytest.mark.long) for path in SCENARIOS],
)
def test_scenario(browser: Any, tmp_path: Path, path: Path) -> None:
    scenario, timelines = yaml.safe_load(path.read_text()), {}
    for strategy in scenario["strategies"]:
        swarmlab("sim", "run", "--scenario", path, "--strategy", strategy, *SEED, "--output", tmp_path / strategy)
        timelines[strategy] = follow_scenario(scenario, read_log(tmp_path / strategy), strategy)
    swarmlab("sim", "run", "--scenario", path, *SEED, "--html", tmp_path / "page.html")
    with open_page(browser) as page:
        page.goto((tmp_path / "page.html").as_uri())
        check_playback(page, timelines, random.Random(path.stem))


@pytest.mark.long
@pytest.mark.search(3)
@pytest.mark.usefixtures("in_tmp_path")
def test_workload(browser: Any, tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    (tmp_path / "mine.py").write_text(CUSTOM_STRATEGY)
    strategies = ("rebalance", rng.choice(("spread", "binpack", "mine.py:Crowded")))
    timelines = run_workload(draw_trace(rng), strategies, tmp_path)
    swarmlab("sim", "show", *(tmp_path / name for name in strategies), "--html", tmp_path / "page.html")
    with open_page(browser) as page:
        page.goto((tmp_path / "page.html").as_uri())
        check_playback(page, timelines, rng)


@pytest.mark.long
@pytest.mark.search(17)
@pytest.mark.usefixtures("in_tmp_path")
def test_further_workload(browser: Any, tmp_path: Path, seed: int) -> None:
    test_workload(browser, tmp_path, seed)


def test_report(browser: Any, tmp_path: Path) -> None:
    """A report plays each of its arms at the first seed."""
    rng, strategies = random.Random(0), ("spread", "binpack", "rebalance")
    timelines = run_workload(draw_trace(rng), strategies, tmp_path)
    arms = ("--baseline", "spread", "--candidate", "binpack", "--candidate", "rebalance")
    seeds = ("--first-seed", "1", "--seeds", "2", "--report-only")
    swarmlab("ab", "--workload", tmp_path / "trace.json", *arms, *seeds, "--html", tmp_path / "report.html")
    with open_page(browser) as page:
        page.goto((tmp_path / "report.html").as_uri())
        page.locator("iframe.scene").scroll_into_view_if_needed()
        frame = page.locator("iframe.scene").element_handle().content_frame()
        frame.wait_for_selector(".arm")
        assert frame.locator(".arm select").count() == 2, "the report lets the reader choose no arms"
        for pair in (("spread", "binpack"), ("rebalance", "spread")):
            for side, name in zip(("left", "right"), pair, strict=True):
                frame.get_by_label(f"Strategy on the {side}").select_option(name)
            check_playback(frame, {name: timelines[name] for name in pair}, rng)


def swarmlab(*words: object) -> None:
    result = run_command([str(word) for word in words])
    assert result.code == 0, result.out + result.err


def read_log(results: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (results / "decisions.jsonl").read_text().splitlines()]


def run_workload(trace: Mapping[str, Any], strategies: Sequence[str], folder: Path) -> dict[str, list[TrueFacts]]:
    """Run a trace with each strategy into the directory of that name, and return {strategy: its facts}."""
    path, timelines = folder / "trace.json", {}
    path.write_text(json.dumps(trace))
    for name in strategies:
        flags = ("--strategy", name, *SEED, "--skip-estimates", "--output", folder / name)
        swarmlab("sim", "run", "--workload", path, *flags)
        node_names = dict(csv.reader((folder / name / "node_ids.csv").read_text().splitlines()))
        # The log ends with the averages, which can be before a restart delay is over.
        end = json.loads((folder / name / "manifest.json").read_text())["ends"]["averages"]
        title = name.replace("mine.py:Crowded", "crowded")
        timeline = follow_workload(trace, read_log(folder / name), node_names, title)
        timelines[title] = [facts for facts in timeline if facts.at <= end]
    return timelines


def check_playback(page: Any, timelines: Mapping[str, list[TrueFacts]], rng: random.Random) -> None:
    """Compare each arm with its facts at both ends, and at positions between them in a random order."""
    shares = [0, 1, *((part + rng.random()) / POSITIONS for part in rng.sample(range(POSITIONS), POSITIONS))]
    labeled = [name for timeline in timelines.values() for name, node in timeline[0].nodes.items() if node.labels]
    positions = read_arms(page, shares[:-LABELED]) + read_arms(page, shares[-LABELED:], labeled[:1])
    faults = []
    for arms in positions:
        assert sorted(arm.strategy for arm in arms) == sorted(timelines)
        for arm in arms:
            timeline, at = timelines[arm.strategy], to_instant(find_end_of_run(arm) or arm.clock)
            faults += find_faults(arm, facts_between(timeline, at - ROUNDING, at + SECOND + ROUNDING), timeline)
    for first, last in zip(*positions[:2], strict=True):
        changes = find_changes(timelines[first.strategy])
        end = find_end_of_run(last) or last.clock
        if to_instant(first.clock) > changes[0] or to_instant(end) + SECOND + ROUNDING < changes[-1]:
            faults.append(f"{first.strategy} plays from {first.clock} to {end}, not {changes[0]} to {changes[-1]} ns")
    assert not faults, "\n".join(faults)


def find_changes(timeline: list[TrueFacts]) -> list[int]:
    """Return the instants that a playback must cover: all from the first task to the last placement or update."""
    places = [Counter((slot.service, place) for slot in one.slots for place in slot.places) for one in timeline]
    return [
        facts.at
        for (before, facts), (earlier, later) in zip(pairwise(timeline), pairwise(places), strict=True)
        if later - earlier or before.updates != facts.updates
    ]


def to_instant(clock: str) -> int:
    """Return the start of the second that a clock like 1:02:03 shows."""
    return SECOND * sum(int(part) * 60**power for power, part in enumerate(reversed(clock.split(":"))))
