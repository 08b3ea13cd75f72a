"""Gymnasium environment `swarmlab/Placement-v0`: each step places one task on a node of a simulated cluster.

Importing this module registers it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import gymnasium
import numpy as np
from greenlet import GreenletExit, getcurrent, greenlet  # type: ignore[import-untyped]
from gymnasium.spaces import Box, Dict, Discrete, MultiBinary
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import check_duration_text, parse_long_duration
from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.laboratory.experiment.meters.load_series import resources_of
from swarmlab.laboratory.experiment.meters.measures import ADVISORY, ESTIMATES, find_metric, parse_measures
from swarmlab.laboratory.experiment.meters.repacking import empty_view
from swarmlab.laboratory.experiment.meters.run_metrics import SAMPLE_COUNT, ClusterSample
from swarmlab.laboratory.experiment.placement_policy import (
    Observation,
    PlacementPolicy,
    Scorer,
    columns_of,
    save_policy,
)
from swarmlab.laboratory.experiment.players.trace_objects import node_of
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate_trace
from swarmlab.laboratory.traces.sources import open_machines, open_trace, with_cluster
from swarmlab.plugin import Flags
from swarmlab.plugin_host.calls.circuit_breaker import CallCancelled
from swarmlab.plugin_host.discovery.loading import load_installed, with_default_plugins
from swarmlab.plugin_host.host import Host


class SteppedPolicy(PlacementPolicy):
    """Strategy of the environment: stops the simulation at each decision, until the next action arrives."""

    name = "gym"

    def choose(self, observation: Observation) -> int:
        """Return the next action."""
        try:
            action: int = getcurrent().parent.switch(observation)
        except GreenletExit:  # The environment was closed or deleted.
            raise CallCancelled from None
        return action


class Episode:
    """Runs the workload once. It does not refer to the environment, so that it ends when that is deleted."""

    def __init__(self, run: Run, host: Host) -> None:
        self._run, self._host = run, host
        [self._metric] = run.metrics
        #: What the samples so far add to the metric, if it is the mean of all samples. At the end, the metric itself.
        self.value = 0.0
        self._samples = 0
        #: Metrics of the run, once it has ended.
        self.metrics: dict[str, float] = {}

    def play(self) -> None:
        """Run the simulation, in a greenlet of its own."""
        run = self._run
        trace, _ = with_cluster(open_trace(run.workload, run.seed, cluster=run.cluster), run.cluster, run.seed)
        with suppress(CallCancelled):
            metrics = simulate_trace(run, trace, self._host, on_sample=self._add_sample).metrics
            self.metrics = {name: value for name, value in metrics.items() if name not in ADVISORY}
            self.value = self.metrics[find_metric(self._metric, self.metrics)]

    def _add_sample(self, sample: ClusterSample) -> None:
        self._samples += 1
        if self._samples <= SAMPLE_COUNT:  # The weight of later ones depends on when the last task starts.
            self.value += sample.values.get(self._metric, 0.0) / SAMPLE_COUNT


class PlacementEnvironment(gymnasium.Env[Any, np.int64]):
    """Simulated cluster in which each step places one task on a node.

    The observation has a row of `columns` for each node, and the `action_mask`: 1 for the nodes that can run the task.
    A task whose action is masked stays pending. An episode ends with the workload. Its rewards add up to `metric`, or
    to the negative value if lower is better.

    Args:
        workload: As for `sim run`, and so are `cluster`, `plugins`, `settings` (PLUGIN.KEY: value) and `horizon`.
        metric: As for `ab --metric`. Means over time are rewarded as they grow, other metrics at the end.
    """

    def __init__(
        self,
        workload: str = "poisson:rate=1/s,span=5m,lifetime=exponential:1m,cpu=choice:1:2:4,memory=choice:1GiB:8GiB",
        cluster: str = "10x16cpu/32GiB",
        metric: str = "waiting",
        *,
        plugins: Sequence[str] = (),
        settings: Mapping[str, str] | None = None,
        horizon: str = "0",
    ) -> None:
        [measure] = parse_measures([metric])
        if measure.name in ESTIMATES:
            raise api.InvalidSpec(f"metric {metric!r} would need thousands of further steps, wanted: another one")
        self._sign = 1.0 if measure.better == "higher" else -1.0
        self._run = Run(
            workload=workload,
            cluster=cluster,
            strategy=SteppedPolicy.name,
            plugins=with_default_plugins(plugins),
            parameters=settings or {},
            horizon=parse_long_duration(check_duration_text(horizon, "horizon")),
            metrics=(measure.name,),
        )
        self._catalog = load_installed()
        strategies = {**self._catalog.strategies, SteppedPolicy.name: (SteppedPolicy, "")}
        self._catalog = replace(self._catalog, strategies=strategies)
        machines = open_machines(cluster)[0] if cluster else open_trace(workload).machines
        nodes = [node_of(machine, api.NodeId(f"n{number:06}")) for number, machine in enumerate(machines)]
        view = empty_view(nodes, (), self._create_host(), EPOCH)
        self._resources = tuple(resources_of(view.nodes))
        #: Names of the columns of `observation["nodes"]`.
        self.columns = columns_of(self._resources)
        self.action_space = Discrete(len(nodes))
        self.observation_space = Dict(
            {"nodes": Box(0.0, 1.0, (len(nodes), len(self.columns))), "action_mask": MultiBinary(len(nodes))}
        )
        #: Observation after the end.
        self._nothing: Observation = {
            "nodes": np.zeros((len(nodes), len(self.columns)), np.float32),
            "action_mask": np.zeros(len(nodes), np.int8),
        }
        self._simulation = greenlet()

    def reset(
        self,
        *,
        seed: int | None = None,
        options: dict[str, Any] | None = None,  # noqa: ARG002
    ) -> tuple[Observation, dict[str, Any]]:
        """Begin an episode. `info["seed"]` is its seed, which gives the same workload as `sim run --seed`."""
        super().reset(seed=seed)
        self.close()
        run = replace(self._run, seed=int(self.np_random.integers(1 << 31)) if seed is None else seed)
        host = self._create_host()
        assert isinstance(host.strategy, SteppedPolicy)
        host.strategy.resources = self._resources
        self._episode = Episode(run, host)
        self._rewarded = 0.0
        self._simulation = greenlet(self._episode.play)
        if not self._advance():
            raise api.InvalidSpec(f"{run.workload}: no task fits on a machine, wanted: a workload that needs decisions")
        return self._observation, {"seed": run.seed}

    def step(self, action: np.int64 | int) -> tuple[Observation, float, bool, bool, dict[str, Any]]:
        """Place the task on the node with this number. `info["metrics"]` has the metrics at the end."""
        if not self._simulation:
            raise gymnasium.error.ResetNeeded("the episode has ended, wanted: a call of reset()")
        if not self.action_space.contains(action):
            raise api.InvalidSpec(f"action {action!r}, wanted: a node from 0 to {len(self.action_masks()) - 1}")
        ended = not self._advance(int(action))
        value = self._sign * self._episode.value
        reward, self._rewarded = value - self._rewarded, value
        return self._observation, reward, ended, False, {"metrics": self._episode.metrics} if ended else {}

    def _advance(self, *action: int) -> bool:
        """Run until the next decision. Return False if the episode ended before; then no node can be chosen."""
        self._observation: Observation = self._simulation.switch(*action) or self._nothing
        return bool(self._simulation)

    def action_masks(self) -> Flags:
        """Return which nodes can run the task, as MaskablePPO of sb3-contrib expects it."""
        return self._observation["action_mask"].astype(np.bool_)

    def save_policy(self, path: Path | str, scorer: Scorer, weights: Mapping[str, Any]) -> None:
        """Write a policy to a Python file, as the strategy `FILE:Policy` for `swarmlab --strategy`, `ab` and others.

        Args:
            path: File to write, such as "policy.py".
            scorer: Returns a number for each node, from the observation and the weights. The task goes to the node with
                the highest one that the mask allows. Its source is copied; it may use numpy as `np`, and no other name.
            weights: {name: array}

        Raises:
            PluginError: The scorer fails with an observation of this environment.
        """
        save_policy(Path(path), scorer, weights, self._resources, self.observation_space.sample())

    def close(self) -> None:
        """End the simulation."""
        if self._simulation:
            self._simulation.throw()

    def _create_host(self) -> Host:
        return Host.load(
            SteppedPolicy.name, self._run.plugins, self._run.parameters, strict=True, catalog=self._catalog
        )


gymnasium.register("swarmlab/Placement-v0", f"{__name__}:{PlacementEnvironment.__name__}")
