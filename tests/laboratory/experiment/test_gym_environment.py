"""The Gymnasium environment: episodes are runs of `sim run`, and saved policies place as they did in training."""

import gc
import importlib
from pathlib import Path

import gymnasium
import numpy as np
import pytest
from gymnasium.utils.env_checker import check_env

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.laboratory.experiment import gym_environment  # noqa: F401  registers the environment
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

SETTING = {
    "workload": "poisson:tasks=20,lifetime=exponential:10s,cpu=choice:1:3 + services:count=2,replicas=3",
    "cluster": "4x8cpu/32GiB",
}


def pack(observation, weights):
    return observation["nodes"] @ weights["columns"]


def play(environment, seed, scorer=pack, weights=None):
    """Return the sum of the rewards, the number of steps, and the metrics of an episode."""
    weights = weights or {"columns": -np.arange(1.0, 1 + len(environment.columns))}
    observation, _ = environment.reset(seed=seed)
    total, steps, ended, info = 0.0, 0, False, {}
    while not ended:
        scores = np.where(environment.action_masks(), scorer(observation, weights), -np.inf)
        observation, reward, ended, _, info = environment.step(scores.argmax())
        total, steps = total + reward, steps + 1
    return total, steps, info["metrics"]


@pytest.fixture
def environment():
    with gymnasium.make("swarmlab/Placement-v0", metric="packing", **SETTING).unwrapped as found:
        yield found


def test_it_follows_the_rules_of_gymnasium(environment):
    check_env(environment)


def test_a_saved_policy_gives_the_same_run_as_in_training(environment, tmp_path):
    weights = {"columns": -np.arange(1.0, 1 + len(environment.columns))}
    total, steps, _ = play(environment, 7, weights=weights)
    environment.save_policy(tmp_path / "packer.py", pack, weights)
    result = simulate(Run(strategy=f"{tmp_path}/packer.py:Policy", seed=7, **SETTING))
    assert total == pytest.approx(result.metrics["packing"], abs=1e-12)
    assert steps == result.metrics["placed"]


@pytest.mark.parametrize(
    ("metric", "sign"), [("nodes_used:lower", -1), ("fairness_cpu", 1), ("completion_seconds_p99", -1)]
)
def test_rewards_add_up_to_the_metric(metric, sign):
    with gymnasium.make("swarmlab/Placement-v0", metric=metric, **SETTING).unwrapped as environment:
        total, _, metrics = play(environment, 7)
    assert total == pytest.approx(sign * metrics[metric.partition(":")[0]])
    assert total != 0


def test_a_masked_action_leaves_the_task_pending(environment):
    environment.reset(seed=7)
    ended = False
    while not ended:
        _, _, ended, _, info = environment.step(0)
    assert info["metrics"]["nodes_used"] <= 1


def test_a_deleted_environment_leaves_nothing_behind():
    environment = gymnasium.make("swarmlab/Placement-v0", metric="packing", **SETTING).unwrapped
    environment.reset(seed=7)
    assert any(isinstance(thing, VirtualCluster) for thing in gc.get_objects())
    del environment
    gc.collect()
    assert not any(isinstance(thing, VirtualCluster) for thing in gc.get_objects())


def test_errors_say_what_to_do(environment):
    environment.reset(seed=7)
    with pytest.raises(api.InvalidSpec, match="action 4, wanted: a node from 0 to 3"):
        environment.step(4)
    environment.close()
    with pytest.raises(gymnasium.error.ResetNeeded, match="wanted: a call of reset"):
        environment.step(0)


def test_a_scorer_that_fails_is_refused(environment, tmp_path):
    def needs_more(observation, weights):
        return observation["nodes"] @ weights["columns"] + MORE  # noqa: F821

    with pytest.raises(api.PluginError, match=r"name 'MORE' is not defined \(bad.py, line 1"):
        environment.save_policy(tmp_path / "bad.py", needs_more, {"columns": np.ones(6)})


def test_the_example_trains_a_policy_that_packs_better_than_random(environment, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(Path(__file__).parents[3] / "examples" / "gym")
    example = importlib.import_module("train")
    monkeypatch.setattr(example, "POPULATION", 6)
    environment.save_policy(tmp_path / "policy.py", example.score, {"columns": example.train(environment, 1)})
    runs = [Run(strategy=strategy, seed=100, **SETTING) for strategy in (f"{tmp_path}/policy.py", "random")]
    trained, by_chance = (simulate(run).metrics["packing"] for run in runs)
    assert trained > by_chance
