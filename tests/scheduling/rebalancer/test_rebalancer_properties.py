"""Property tests: random clusters with random faults, checked at every commit."""

# Some cases use OR-Tools.

import random
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest
from move_invariants import ScenarioRun, run_watched_scenario
from support.suite.size_limits import CUTS, SAMPLES, SHORTCUTS, with_tiny

from swarmlab.api import HOUR, SECOND, InvalidSpec, node_name
from swarmlab.plugin_host.host import Host
from swarmlab.sim import run_scenario

HEADER = "description: Drawn.\nsource: made up by a test\nstrategies: [rebalance]\n"
KINDS = (
    "",
    "labels: {swarmlab.rebalance: never}",
    'labels: {swarmlab.stateful: "true"}',
    "update: {order: stop-first}",
    'update: {order: stop-first}, labels: {swarmlab.rebalance.max-unavailable: "2"}',
    "update: {order: start-first}",
)


def _random_scenario(rng: random.Random, settle: str) -> str:
    """Return a scenario in which budgets are small, nodes come and go, and services are scaled."""
    nodes = rng.randint(3, 6)
    services = "".join(
        f"  s{number}: {{replicas: {rng.choice((1, 2, 3, 5, 8, 13))}, cpus: 0.1, {rng.choice(KINDS)}}}\n"
        for number in range(rng.randint(2, 5))
    ).replace(", }", "}")
    settings = (
        f'cluster-moves: "{rng.randint(2, 12)}", service-moves: "{rng.randint(1, 8)}", '
        f'node-moves: "{rng.randint(1, 8)}", arrivals: "{rng.randint(1, 3)}", '
        f"window: {rng.choice(('1m', '3m', '10m'))}, "
        f"cooldown: {rng.choice(('10s', '1m', '5m'))}, min-age: {rng.choice(('0s', '5s', '30s'))}, "
        f"no-return: {rng.choice(('30s', '10m'))}, drift: {rng.choice(('10s', '1m'))}"
    )
    events = [f"  - {{at: 2s, rebalance-set: {{{settings}}}}}\n"]
    down: set[int] = set()
    for moment in range(20, 600, rng.choice((7, 15, 40))):
        node = rng.randint(1, nodes)
        what = rng.random()
        if what < 0.2:
            events.append(f"  - {{at: {moment}s, scale: {{s0: {rng.randint(1, 9)}}}}}\n")
        elif node in down:
            down.discard(node)
            events.append(f"  - {{at: {moment}s, start: w{node}}}\n")
            events.append(f"  - {{at: {moment}s, activate: w{node}}}\n")
        elif len(down) < nodes - 2:
            down.add(node)
            events.append(f"  - {{at: {moment}s, {rng.choice(('stop', 'drain'))}: w{node}}}\n")
    fails = rng.choice(("0.0", "0.0", "0.1"))
    return (
        f"{HEADER}lenient: true\nsettle: {settle}\nheartbeat: 2s\ntasks: {{start-fails: {fails}}}\n"
        f"nodes: [{{name: w, count: {nodes}}}]\nservices:\n{services}events:\n{''.join(events)}until: 11m\n"
    )


def _play(folder: Path, text: str, seed: int) -> ScenarioRun:
    path = folder / "drawn.yml"
    path.write_text(text)
    try:
        return run_watched_scenario(path, seed)
    except AssertionError as error:
        error.add_note(f"seed {seed}:\n{text}")
        raise


@pytest.fixture(scope="module")
def run_of_seed(tmp_path_factory: pytest.TempPathFactory) -> Callable[[int], ScenarioRun]:
    """Return the run of a seed, from a cache."""
    return cache(
        lambda seed: _play(tmp_path_factory.mktemp("drawn"), _random_scenario(random.Random(seed), "1s"), seed)
    )


@pytest.mark.search(1)
def test_no_budget_no_exclusion_and_no_replica_is_violated(
    run_of_seed: Callable[[int], ScenarioRun], seed: int
) -> None:
    """Each move is checked against all limits, and each stop against the running replicas."""
    assert run_of_seed(seed).watch.violations == []


@pytest.mark.search(1)
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_ten_times_faster_cycles_keep_the_budgets(tmp_path: Path, seed: int) -> None:
    _play(tmp_path, _random_scenario(random.Random(seed), "100ms"), seed)


@pytest.mark.long
def test_the_watch_sees_moves_and_stops(run_of_seed: Callable[[int], ScenarioRun]) -> None:
    """The runs above contain moves, and stop-first moves that cost a replica."""
    runs = [run_of_seed(seed) for seed in (0, 4, 5)]
    assert sum(len(run.watch.begun) for run in runs) > 10
    assert min(run.watch.least_spare for run in runs) == 0


@pytest.mark.long
def test_a_day_of_churn_has_no_ping_pong(tmp_path: Path) -> None:
    """No slot returns within an hour, and later only if one of its two nodes came or went in between."""
    rng = random.Random(24)
    events, moment = [], 60
    #: (second, node) of each loss and return.
    churn: list[tuple[int, str]] = []
    while moment < 86_000:
        node, gap = rng.randint(1, 5), rng.randint(60, 900)
        events.append(f"  - {{at: {moment}s, stop: w{node}}}\n  - {{at: {moment + gap}s, start: w{node}}}\n")
        churn += [(moment, f"w{node}"), (moment + gap, f"w{node}")]
        moment += gap + rng.randint(60, 1800)
    text = (
        f"{HEADER}heartbeat: 20s\nnodes: [{{name: w, count: 5}}]\n"
        "services:\n  web: {replicas: 10, cpus: 0.1}\n  api: {replicas: 7, cpus: 0.2}\n"
        f"  db: {{replicas: 1}}\nevents:\n{''.join(events)}until: 24h\n"
    )
    run = _play(tmp_path, text, 24)
    names: dict[str, str] = {node.id: node_name(node) for node in run.cluster.view.nodes()}
    begin = run.cluster.events.now - 24 * HOUR
    for before, after in run.watch.ping_pongs():
        assert after.at - before.at >= HOUR, (before, after)
        ends = (names[before.source], names[before.target])
        between = [node for second, node in churn if before.at < begin + second * SECOND < after.at]
        assert set(ends) & set(between), (before, after, between)
    assert len(run.watch.begun) > 50
    assert run.records("rebalance-halted") == []
    assert run.result.restarts == 0


STATIC = """
nodes: [{{name: w, count: 3, cpus: 16}}]
services:
  web: {{replicas: 9, cpus: 0.5}}
  api: {{replicas: 4, cpus: 1, memory: 256MiB}}
events:
  - {{at: 2s, rebalance-set: {{mode: plan, cooldown: 0s, no-return: 0s, min-age: 0s}}}}
  - {{at: 20s, join: {{name: new, count: 2, cpus: 16}}}}
  - {{at: 40s, rebalance-apply: now}}
  - {{at: 70s, rebalance-apply: now}}
  - {{at: 100s, mark: static}}
  - {{at: 100s, rebalance-plan: ""}}
  - {{at: 101s, expect: {{planned: 0, restarts: 0}}}}
  - {{at: 101s, rebalance-apply: now}}
  - {{at: 160s, expect: {{moves-at-most: {most}, restarts: 0}}}}
until: 160s
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "strategy",
    [info.name for info in Host.load("spread").strategies() if info.origin == "swarmlab_strategies"],
)
def test_a_static_load_gives_no_moves_the_second_time(tmp_path: Path, strategy: str) -> None:
    """With every placement strategy, a second plan has no moves. With opposite aims, there is no plan at all."""
    path = tmp_path / "static.yml"
    path.write_text(HEADER.replace("[rebalance]", f"[{strategy}]") + STATIC.format(most=20))
    if strategy in ("binpack", "first-fit", "lasting", "nilas", "offers"):
        with pytest.raises(InvalidSpec, match="use strategies with the same objective"):
            run_scenario(path, strategy)
        return
    run = run_watched_scenario(path, strategy=strategy)
    assert run.result.moves <= 6
