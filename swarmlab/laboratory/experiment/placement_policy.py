"""Policies: strategies that choose the nodes of one task after the other, from an observation in plain numbers.

The environment `swarmlab/Placement-v0` trains them, and `save_policy` writes them to a file that a cluster loads.
"""

import inspect
import textwrap
from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.errors import RAISED
from swarmlab.framework.output_files import write_output
from swarmlab.plugin import (
    FAILURES,
    ClusterView,
    Flags,
    Floats,
    Group,
    Ints,
    NodeTable,
    Placement,
    Plan,
    Strategy,
    place_in_turn,
    read_only,
    spread_over,
)
from swarmlab.plugin_host.host import Host

#: {"nodes": a row of `columns_of` for each node, "action_mask": 1 for each node that may run the task}
type Observation = dict[str, NDArray[Any]]
#: Returns a number for each node, from the observation and the weights. The task goes to the highest one.
type Scorer = Callable[[Observation, Mapping[str, NDArray[Any]]], NDArray[Any]]


def columns_of(resources: Sequence[str]) -> tuple[str, ...]:
    """Return the names of the columns of `Observation["nodes"]`. All values are from 0 to 1.

    `free_R` is the free share of the node's resource R, `need_R` the share that the task requests. `tasks` and `own`
    are n / (n + 1) for the n tasks on the node, and for those of the task's own service.
    """
    return (*(f"{word}_{resource}" for resource in resources for word in ("free", "need")), "tasks", "own")


def observe(group: Group, nodes: NodeTable, allowed: Flags, resources: Sequence[str]) -> Observation:
    """Return the observation for the next task of `group`, which may run on the `allowed` nodes."""
    columns: list[Floats] = []
    for resource in resources:
        total, free, need = _amounts(group, nodes, resource)
        columns += [np.clip(amount / np.maximum(total, 1), 0.0, 1.0) for amount in (free, need)]
    for tasks in (nodes.tasks, nodes.tasks_of(group.service)):
        columns.append(tasks / (tasks + 1.0))
    return {"nodes": np.stack(columns, axis=1).astype(np.float32), "action_mask": allowed.astype(np.int8)}


def _amounts(group: Group, nodes: NodeTable, resource: str) -> tuple[Ints, Ints, int]:
    """Return the total and free amounts of each node, and the request of one task. Clusters may lack the resource."""
    wanted = group.reservation
    if resource == "cpu":
        return nodes.cpu_total, nodes.cpu_free, wanted.nano_cpus
    if resource == "memory":
        return nodes.memory_total, nodes.memory_free, wanted.memory_bytes
    if resource in nodes.device_families:
        return nodes.family_total(resource), nodes.family_free(resource), wanted.devices.get(resource, 0)
    return nodes.generic_total(resource), nodes.generic_free(resource), wanted.generic.get(resource, 0)


class PlacementPolicy(Strategy):
    """Chooses a node for one task after the other. Spread preferences of a service come first.

    Nodes where this kind of task failed five times in five minutes are allowed only if no other node has room.
    """

    #: Resources in the observation.
    resources: tuple[str, ...] = ("cpu", "memory")

    @abstractmethod
    def choose(self, observation: Observation) -> int:
        """Return the index of a node for the next task. If the mask excludes it, the task stays pending."""

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return a plan with the chosen node of each task."""
        return place_in_turn(groups, view, self._place_group)

    def _place_group(self, group: Group, view: ClusterView) -> Placement | None:
        capacity = view.capacity(group)
        if not capacity.any():
            return None
        reliable = view.nodes.failures_of(group) < FAILURES

        def leaf(inside: Ints, count: int) -> Ints:
            """Return the number of tasks for each node of `inside`."""
            nonlocal view
            counts = np.zeros(len(capacity), np.int64)
            for _ in range(count):
                allowed = np.zeros(len(capacity), np.bool_)
                allowed[inside] = counts[inside] < capacity[inside]
                if not allowed.any():
                    break
                if (allowed & reliable).any():
                    allowed &= reliable
                node = self.choose(observe(group, view.nodes, allowed, self.resources))
                if not allowed[node]:
                    continue
                counts[node] += 1
                if group.count > 1:
                    one = Placement(group.id, read_only(np.array([node])), read_only(np.ones(1, np.int64)))
                    view = view.after(one)
            return counts[inside]

        own = view.nodes.tasks_of(group.service)
        return Placement.of(group.id, spread_over(group.preferences, view.nodes, own, capacity, group.count, leaf))


class TrainedPolicy(PlacementPolicy):
    """Policy in a file of `save_policy`: each task goes to the allowed node with the highest score.

    If the cluster has fewer nodes than in training, masked rows of zeros follow. So a network with a fixed number of
    inputs works there, too.
    """

    #: Number of nodes in training.
    rows: ClassVar[int]
    weights: ClassVar[Mapping[str, NDArray[Any]]]

    @staticmethod
    @abstractmethod
    def scorer(observation: Observation, weights: Mapping[str, NDArray[Any]]) -> NDArray[Any]:
        """Return the score of each node for the next task."""

    def choose(self, observation: Observation) -> int:
        """Return the allowed node with the highest score; the lower id wins a tie."""
        missing = self.rows - len(observation["action_mask"])
        if missing > 0:
            observation = {
                name: np.pad(values, [(0, missing), *[(0, 0)] * (values.ndim - 1)])
                for name, values in observation.items()
            }
        scores = self.scorer(observation, self.weights)
        return int(np.where(observation["action_mask"], scores, -np.inf).argmax())

    def formula(self) -> str:
        """Return the name of the trained function."""
        return f"{self.scorer.__name__}(observation, weights)"


_FILE = '''"""Policy that was trained in the environment `swarmlab/Placement-v0`."""

import numpy as np

from swarmlab.laboratory.experiment.placement_policy import TrainedPolicy

WEIGHTS = {{{weights}}}


{source}

class Policy(TrainedPolicy):
    """Each task goes to the node with the highest result of `{function}`."""

    name = {name!r}
    resources = ({resources})
    rows = {rows}
    weights = WEIGHTS
    scorer = staticmethod({function})
'''


def save_policy(
    path: Path, scorer: Scorer, weights: Mapping[str, Any], resources: Sequence[str], example: Observation
) -> None:
    """Write a policy to a file, and try it with the `example`; see `PlacementEnvironment.save_policy`."""
    arrays = {name: np.asarray(values) for name, values in weights.items()}
    lines = [f"\n    {name!r}: np.array({array.tolist()}, np.{array.dtype})," for name, array in arrays.items()]
    text = _FILE.format(
        weights="".join(lines) + ("\n" if lines else ""),
        source=textwrap.dedent(inspect.getsource(scorer)),
        function=scorer.__name__,
        name=path.stem,
        resources=", ".join(map(repr, resources)),
        rows=len(example["action_mask"]),
    )
    write_output(path, text.encode())
    policy = Host.load(f"{path}:Policy", strict=True).strategy
    assert isinstance(policy, TrainedPolicy), "the text above says so"
    try:
        scores = np.asarray(policy.scorer(example, policy.weights))
    except Exception as error:
        raise api.PluginError(
            str(path), scorer.__name__, f"{RAISED} {api.summarize_exception(error, str(path))}"
        ) from error
    wanted = example["action_mask"].shape
    if scores.shape != wanted:
        raise api.PluginError(
            str(path), scorer.__name__, f"returned an array of shape {scores.shape}, wanted {wanted}: a number per node"
        )
