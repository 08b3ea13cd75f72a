"""The scenarios in examples/scenarios: expectations hold under each strategy, and runs are reproducible."""

import json
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
import yaml
from metrics_checker import wrong_gauges

from swarmlab.sim import SimCluster, load_scenario, run_scenario

FOLDER = Path(__file__).resolve().parents[2] / "examples" / "scenarios"
FILES = sorted(FOLDER.glob("*.yml"))
#: Loaded once, since each process of the tests does it.
STRATEGIES = {path: load_scenario(path).strategies for path in FILES}
CASES = [(path, strategy) for path in FILES for strategy in STRATEGIES[path]]
SEEDS = (1, 8123)
#: The first strategy of a short scenario runs with both seeds. The second seed and the two longest scenarios are left
#: to `make long`. Those two are not repeated with another hash seed.
LONG = ("leader-killed-50-times", "leader-forgets-nothing")
ONCE = (*LONG, "managers-restart", "managers-come-and-go", "leader-cut-off")
SHORT = [path for path in FILES if path.stem not in LONG]
RUNS = [(path, strategy, SEEDS[0]) for path, strategy in CASES]
RUNS += [(path, STRATEGIES[path][0], SEEDS[1]) for path in FILES if path.stem not in ONCE]
HASH_SEED = "4242"
#: Runs `swarmlab sim run --log` for each file; the first argument is the folder for the logs. All runs share one
#: process, because its start takes as long as most runs.
WRITE_LOGS = """
import sys
from pathlib import Path
from swarmlab.cli.main import main
from swarmlab.sim import load_scenario

folder, *files = map(Path, sys.argv[1:])
for file in files:
    words = "--strategy", load_scenario(file).strategies[0], "--seed", "1", "--log", str(folder / f"{file.stem}.log")
    if code := main(["sim", "run", "--scenario", str(file), *words]):
        sys.exit(f"{file}: {code}")
"""


def _recipe(path: Path, strategy: str, seed: int) -> str:
    return f"swarmlab sim run --scenario examples/scenarios/{path.name} --strategy {strategy} --seed {seed}"


@pytest.fixture(scope="module")
def logs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the folder for the logs of this process."""
    return tmp_path_factory.mktemp("logs")


def _log(folder: Path, path: Path, strategy: str, seed: int) -> Path:
    return folder / f"{path.stem}-{strategy}-{seed}.log"


@pytest.mark.parametrize(
    ("path", "strategy", "seed"),
    [pytest.param(*run, marks=() if run[0] in SHORT and run[2] == SEEDS[0] else pytest.mark.long) for run in RUNS],
    ids=[f"{path.stem}-{strategy}-{seed}" for path, strategy, seed in RUNS],
)
def test_expectations_of_a_scenario_hold(path: Path, strategy: str, seed: int, logs: Path) -> None:
    """The run also checks the invariants at each commit, and at the end the metrics."""
    clusters: list[SimCluster] = []
    result = run_scenario(path, strategy, seed, _log(logs, path, strategy, seed), follow=clusters.append)
    assert not result.failures, f"{_recipe(path, strategy, seed)}\n" + "\n".join(result.failures)
    assert not wrong_gauges(clusters[0]), _recipe(path, strategy, seed)


@pytest.mark.long
def test_five_hundred_small_services_run_evenly(tmp_path: Path) -> None:
    """The example is a small copy of its source, which has this many services."""
    scenario = yaml.safe_load((FOLDER / "many-small-services.yml").read_text())
    scenario["services"] = {f"s{number:02}": scenario["services"]["s01"] for number in range(1, 501)}
    path = tmp_path / "five-hundred.yml"
    path.write_text(yaml.safe_dump(scenario))
    clusters: list[SimCluster] = []
    result = run_scenario(path, seed=SEEDS[0], follow=clusters.append)
    assert not result.failures
    assert not wrong_gauges(clusters[0])
    assert [sum(nodes.values()) for nodes in result.tasks.values()] == [1] * 500
    assert list(Counter(node for nodes in result.tasks.values() for node in nodes).values()) == [25] * 20


@pytest.fixture(scope="module")
def logs_elsewhere(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the logs of all short scenarios, written by a process with another PYTHONHASHSEED."""
    folder = tmp_path_factory.mktemp("elsewhere")
    words = [sys.executable, "-c", WRITE_LOGS, str(folder), *map(str, SHORT)]
    environment = {**os.environ, "PYTHONHASHSEED": HASH_SEED}
    subprocess.run(words, env=environment, check=True, stdout=subprocess.DEVNULL, timeout=280)
    return folder


@pytest.mark.long
@pytest.mark.parametrize("path", SHORT, ids=[path.stem for path in SHORT])
def test_decision_log_is_the_same_under_any_hash_seed(path: Path, logs: Path, logs_elsewhere: Path) -> None:
    """Compare the logs of both processes. That of this one usually exists from the test above."""
    strategy, seed = STRATEGIES[path][0], SEEDS[0]
    log = _log(logs, path, strategy, seed)
    if not log.exists():
        run_scenario(path, strategy, seed, log)
    one, other = log.read_bytes(), (logs_elsewhere / f"{path.stem}.log").read_bytes()
    assert one == other, _recipe(path, strategy, seed)
    assert len(one.splitlines()) > 5
    assert all(json.loads(line)["event"] for line in one.splitlines())


def test_different_seeds_give_different_logs() -> None:
    """The seed determines the delays, and thereby the log."""
    path = FOLDER / "rejoin.yml"
    assert run_scenario(path, seed=1).log_sha256 != run_scenario(path, seed=2).log_sha256
