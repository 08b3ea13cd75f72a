"""Strategy `gpu-clustering`: tasks with equal device requests share nodes."""

from typing import NamedTuple

import numpy as np
from swarmlab_strategies.score_columns import build_scores

from swarmlab.plugin import WHOLE, ClusterView, Counts, Flags, Group, Ints, NodeTable, Scores, ServiceId, Strategy


class _ServiceState(NamedTuple):
    """Cached state of a service."""

    #: The service's task count on each node. The node table returns the same array until a count changes.
    tasks: Counts
    spec_version: int
    kind: int


class GpuClustering(Strategy):
    """Groups tasks by GPU request: prefers nodes with only the same class of task, then mixed, then idle nodes.

    A class is a number of devices: a share of one, one, two and so on. score, in hundredths: 75 if only tasks of this
    class run, 50 if others run too, 25 if no task with devices runs, 0 if only other classes run. Up to 25 are added
    for devices in use, relative to the largest node. Tasks without devices score all nodes equally and have no class.
    The lower id wins a tie. Nodes where this kind of task failed five times in five minutes come last. Spread
    preferences come before the score. Running tasks without a service are ignored, because only services have a known
    class.

    Source: "GpuClustering" of Weng et al., "Beware of Fragmentation", USENIX ATC 2023, after Gandiva (Xiao et al., OSDI
    2018).

    Args:
        family: Device family: "gpu" stands for the kinds gpu_0, gpu_1 and so on.
    """

    name = "gpu-clustering"
    aim = "fragmentation_gpu:lower"
    is_stateless = True
    is_node_local = True

    def __init__(self, family: str = "gpu") -> None:
        self._family = family
        #: The cached state of each service, and {request class: task count on each node}, summed over the services.
        self._services: dict[ServiceId, _ServiceState] = {}
        self._tasks: dict[int, Ints] = {}

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by the classes of GPU request that already run there."""
        own = _class_of(group.reservation.devices.get(self._family, 0))
        if not own:
            return build_scores(np.zeros(len(nodes)), group, view, 100)
        present = self._find_classes(view)
        same = present.get(own, np.zeros(len(nodes), np.bool_))
        kinds = np.sum(list(present.values()), axis=0) if present else np.zeros(len(nodes), np.int64)
        base = np.where(same, np.where(kinds == 1, 75, 50), np.where(kinds == 0, 25, 0))
        most = max(1, int(nodes.family_total(self._family).max(initial=0)))
        full = 25 * (most - nodes.family_free(self._family)) // most
        # Add 0.5, so that a float error cannot lose a hundredth when `build_scores` rounds down.
        return build_scores(np.clip((base + full + 0.5) / 100.0, 0.0, 1.0), group, view, 100)

    def _find_classes(self, view: ClusterView) -> dict[int, Flags]:
        """Return {request class: mask of the nodes that run such tasks}. Only changed services are recounted."""
        if any(len(tasks) != len(view.nodes) for tasks in self._tasks.values()):
            self._services.clear()
            self._tasks.clear()
        for service in view.services.values():
            tasks_now = view.nodes.tasks_of(service.id)
            before = self._services.get(service.id)
            if before is not None and before.tasks is tasks_now and before.spec_version == service.spec_version:
                continue
            self._count(before, -1)
            kind = before.kind if before is not None and before.spec_version == service.spec_version else -1
            if kind < 0:
                kind = _class_of(view.group_of(service.id).reservation.devices.get(self._family, 0))
            self._services[service.id] = _ServiceState(tasks_now, service.spec_version, kind)
            self._count(self._services[service.id], 1)
        if len(self._services) > len(view.services):
            for gone in [service for service in self._services if service not in view.services]:
                self._count(self._services.pop(gone), -1)
        return {kind: tasks > 0 for kind, tasks in self._tasks.items()}

    def _count(self, state: _ServiceState | None, sign: int) -> None:
        if state is not None and state.kind:
            tasks = self._tasks.get(state.kind)
            self._tasks[state.kind] = sign * state.tasks.astype(np.int64) + (0 if tasks is None else tasks)

    def formula(self) -> str:
        return (
            f"({self._family}, in hundredths) 75 where this class alone runs, 50 with others, 25 where none does, 0 "
            "where others do; + 25 x (1 - left / most)"
        )


def _class_of(amount: int) -> int:
    """Return the class of a request in thousandths: 0 for no device, 1 for a fraction, n + 1 for n whole devices."""
    return 0 if amount <= 0 else 1 if amount < WHOLE else 1 + -(-amount // WHOLE)
