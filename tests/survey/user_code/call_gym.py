"""Runs one episode of the Gymnasium environment, always with the first allowed node. The argument is the scale."""

import sys

import gymnasium

scale = int(sys.argv[1])
environment = gymnasium.make(
    "swarmlab.laboratory.experiment.gym_environment:swarmlab/Placement-v0",
    workload=f"poisson:rate={5 * scale}/m,tasks={300 * scale}",
    cluster=f"{5 * scale}x16cpu/64GiB",
    metric="packing",
)
observation, _ = environment.reset(seed=1)
is_terminated = False
while not is_terminated:
    first_allowed = observation["action_mask"].argmax()
    observation, _, is_terminated, _, _ = environment.step(first_allowed)
