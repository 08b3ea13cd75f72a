"""The newest samples of the running tasks, and their sums for nodes and services."""

from collections.abc import Callable, Mapping
from functools import cached_property
from itertools import compress

import numpy as np

from swarmlab import api
from swarmlab.api.dispatcher import UNMEASURED
from swarmlab.framework.metrics.registry import Labels
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.scheduling.facts.task_states import is_live


class LatestUsage:
    """Usage at one instant. A task, node or service without a recent sample is left out, for each resource."""

    def __init__(self, history: UsageHistory | None, view: Snapshot, now: api.Instant) -> None:
        self._view = view
        self._tasks: list[api.Task] = []
        self._amounts = np.zeros((2, 0), np.int64)
        if history is not None and history.samples:
            ready = {node.id for node in view.nodes() if node.status.state is api.NodeState.READY}
            live = filter(is_live, view.tasks())  # A task that stops would get the sample of its successor.
            tasks = [one for one in live if one.status.state is api.TaskState.RUNNING and one.node_id in ready]
            for amounts in history.read(tasks, now):
                is_known = ~np.isnan(amounts).all(axis=0)
                self._tasks = list(compress(tasks, is_known))
                self._amounts = np.nan_to_num(amounts[:, is_known], nan=UNMEASURED).astype(np.int64)

    def to_samples(self) -> tuple[api.TaskSample, ...]:
        """Return the sample of each task."""
        return tuple(map(api.TaskSample, (task.id for task in self._tasks), *self._amounts.tolist()))

    @cached_property
    def node_shares(self) -> Mapping[str, tuple[float, float]]:
        """{node: the shares of its CPU and its memory that its tasks use}. One that is unknown is negative."""
        found = {}
        for key, (cpu, memory) in self._add_up(lambda task: task.node_id).items():
            node = self._view.node(api.NodeId(key))
            has = node.description.resources if node is not None and node.description is not None else None
            if has is not None and has.nano_cpus and has.memory_bytes:
                found[key] = cpu / has.nano_cpus, memory / has.memory_bytes
        return found

    def to_gauges(self) -> dict[str, dict[Labels, float]]:
        """Return the series; none if nothing is measured."""
        if not self._tasks:
            return {}
        services = self._add_up(lambda task: task.service_annotations.name)
        return {
            "swarmlab_node_used_ratio": {
                (node.id, api.node_name(node), resource): share
                for node in self._view.nodes()
                for resource, share in zip(("cpu", "memory"), self.node_shares.get(node.id, ()), strict=False)
                if share >= 0
            },
            "swarmlab_service_used_cpus": {(name,): cpu / 1e9 for name, (cpu, _) in services.items() if cpu >= 0},
            "swarmlab_service_used_memory_bytes": {
                (name,): memory for name, (_, memory) in services.items() if memory >= 0
            },
        }

    def _add_up(self, key_of: Callable[[api.Task], str]) -> dict[str, tuple[int, int]]:
        sums: dict[str, tuple[int, int]] = {}
        for key, cpu, memory in zip(map(key_of, self._tasks), *self._amounts.tolist(), strict=True):
            before = sums.get(key, (UNMEASURED, UNMEASURED))
            sums[key] = _add(before[0], cpu), _add(before[1], memory)
        return sums


def _add(one: int, other: int) -> int:
    return other if one == UNMEASURED else one if other == UNMEASURED else one + other
