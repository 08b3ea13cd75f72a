"""Trains a policy by the cross-entropy method, and saves it as a strategy.

python examples/gym/train.py --workload poisson:tasks=200 --cluster 5x8cpu/32GiB --metric packing
swarmlab ab --baseline random --candidate ./policy.py --metric packing
"""

import argparse

import gymnasium
import numpy as np

from swarmlab.laboratory.experiment import gym_environment

gymnasium.register_envs(gym_environment)  # The import has registered the environment.
POPULATION, ELITE = 12, 3


def score(observation, weights):
    """Return the score of each node: the weighted sum of its columns."""
    return observation["nodes"] @ weights["columns"]


def play(environment, columns, seed):
    """Return the total reward of an episode with these weights."""
    observation, _ = environment.reset(seed=seed)
    total, ended = 0.0, False
    while not ended:
        scores = np.where(observation["action_mask"], score(observation, {"columns": columns}), -np.inf)
        observation, reward, ended, _, _ = environment.step(scores.argmax())
        total += reward
    return total


def train(environment, generations):
    """Return weights. Each generation is drawn around the best policies of the one before, on a new workload."""
    rng = np.random.default_rng(0)
    mean = np.zeros(environment.observation_space["nodes"].shape[1])
    deviation = np.ones(len(mean))
    for generation in range(generations):
        policies = rng.normal(mean, deviation, (POPULATION, len(mean)))
        rewards = np.array([play(environment, policy, generation) for policy in policies])
        best = policies[rewards.argsort()[-ELITE:]]
        mean, deviation = best.mean(axis=0), best.std(axis=0) + 0.1
        print(f"generation {generation}: mean reward {rewards.mean():.4f}, best {rewards.max():.4f}", flush=True)  # noqa: T201
    return mean


def main():
    """Train with the settings of the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--workload", required=True, help="as for 'swarmlab sim run'")
    parser.add_argument("--cluster", default="", help="as for 'swarmlab sim run'")
    parser.add_argument("--metric", default="packing", help="metric to improve")
    parser.add_argument("--generations", type=int, default=10, help=f"of {POPULATION} episodes each")
    parser.add_argument("--output", default="policy.py", help="file for the strategy")
    options = parser.parse_args()
    environment = gymnasium.make(
        "swarmlab/Placement-v0", workload=options.workload, cluster=options.cluster, metric=options.metric
    )
    weights = train(environment, options.generations)
    environment.unwrapped.save_policy(options.output, score, {"columns": weights})


if __name__ == "__main__":
    main()
