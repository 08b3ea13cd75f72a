"""Strategy `gpu-packing`: devices in use first, then nodes in use, idle nodes last."""

import numpy as np
from swarmlab_strategies.score_columns import build_scores

from swarmlab.plugin import WHOLE, ClusterView, Floats, Group, NodeTable, Scores, Strategy, split_device_request


class GpuPacking(Strategy):
    """Packs tasks onto the fullest GPU where they fit, then idle GPUs of active nodes, then idle nodes.

    score, in hundredths: on a device in use, 100 - (free thousandths) / 100, at least 50; on k idle devices of a node
    in use, 50 - k, at least 33; on a node whose m devices are all idle, 33 - m, at least m. Tasks without devices score
    all nodes equally. The lower id wins a tie. Nodes where this kind of task failed five times in five minutes come
    last. Spread preferences come before the score.

    Source: "GpuPacking" of Weng et al., "Beware of Fragmentation", USENIX ATC 2023, after "MLaaS in the Wild" (Weng et
    al., NSDI 2022).

    Args:
        family: Device family: "gpu" stands for the kinds gpu_0, gpu_1 and so on.
    """

    name = "gpu-packing"
    aim = "packing:higher"
    is_stateless = True
    is_node_local = True

    def __init__(self, family: str = "gpu") -> None:
        self._family = family

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by how full its devices are."""
        amount = group.reservation.devices.get(self._family, 0)
        hundredths = self._hundredths(nodes, amount) if amount > 0 else np.zeros(len(nodes))
        return build_scores(hundredths / 100.0, group, view, 100)

    def _hundredths(self, nodes: NodeTable, amount: int) -> Floats:
        width, depth = split_device_request(amount)
        free = nodes.devices_free(self._family)
        has = nodes.devices_total(self._family) > 0
        if not len(free):
            return np.zeros(len(nodes))
        idle = ((free >= WHOLE) & has).sum(axis=0)
        tightest = np.where(free >= depth, free, WHOLE).min(axis=0)
        shared = np.maximum(100 - tightest * 100 // WHOLE // 10, 50)
        fresh = np.maximum(50 - width, 33)
        found = np.where(tightest < WHOLE, shared, fresh)
        # Add 0.5, so that a float error cannot lose a hundredth when `build_scores` rounds down.
        scores: Floats = np.where(idle == has.sum(axis=0), np.maximum(33 - idle, idle), found) + 0.5
        return np.minimum(scores, 100.0)

    def formula(self) -> str:
        return (
            f"({self._family}, in hundredths) in use: max(100 - left / 100, 50); k idle ones of a node in use: "
            "max(50 - k, 33); a node with m, all idle: max(33 - m, m)"
        )
