"""Strategy `fgd-evolved`: the best published rule for the openb trace, to compare with."""

import numpy as np
from swarmlab_strategies.gpu.fgd import Fgd
from swarmlab_strategies.score_columns import build_scores

from swarmlab.plugin import WHOLE, ClusterView, Floats, Group, Ints, NodeTable, Scores, split_device_request

#: The published weights, with a column for each feature. The rows are for tasks that request no device, a fraction of a
#: device, one device, and several devices.
WEIGHTS = np.array(
    [
        [1.3503, -0.2620, 0.1773, 0.1428, 1.1850, 2.0285, -1.3856, 3.7946, -1.7452, 0.5623, 3.8764, 0.9034],
        [3.2390, -2.9024, 0.7412, 1.1857, -2.8908, 2.4092, -3.0847, -0.4236, 0.6252, -0.0632, -0.3584, -2.3169],
        [4.2774, -0.0248, 0.4252, -2.7593, -1.1162, 1.8577, -3.6184, -2.9298, 4.7656, -1.4742, -0.2345, -1.0142],
        [2.8743, 0.8877, -1.8978, 0.7081, 0.1776, 1.1480, 2.0565, -3.0344, -2.2111, -1.3267, -1.8346, 0.0312],
    ]
)
#: Normalize the features: the number of devices of a large node, and the nano-CPUs per device.
LARGE_NODE, CPUS_PER_DEVICE = 8, 64e9
#: Scores are rounded down to multiples of 1 / SCORE_STEPS. The lower node id wins a tie.
SCORE_STEPS = 10**12


class FgdEvolved(Fgd):
    """Scores placements by a weighted sum of twelve features, including the fragmentation metric of `fgd`.

    An evolutionary search found the weights, for the machines of openb and a full cluster. The rule refuses tasks with
    several devices earlier than `fgd`. For a real cluster, `offers` is the better choice.

    Source: the GitHub repository kobima6813/fgd-tiebreak-audit, 2026, not reviewed.

    Args:
        family: Device family: "gpu" stands for the kinds gpu_0, gpu_1 and so on.
        typical: Typical tasks, as for `fgd`.
    """

    name = "fgd-evolved"
    is_stateless = True

    def __init__(self, family: str = "gpu", typical: str = "") -> None:
        super().__init__(family, typical)

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Score each node by the weighted sum of its features after adding one task of the group; higher is better."""
        self._prepare(group, view)
        growth = np.clip(self._find_growth(group, nodes).growth / 10, -700.0, 700.0)
        return build_scores(1.0 / (1.0 + np.exp(growth)), group, view, SCORE_STEPS)

    def formula(self) -> str:
        return "1 / (1 + exp(-sum / 10)), with the weighted sum of twelve features of the node with the task in place"

    def _read_inputs(self, group: Group, nodes: NodeTable) -> tuple[tuple[int, ...], tuple[Ints, ...]]:
        needs, columns = super()._read_inputs(group, nodes)
        totals = nodes.cpu_total, nodes.memory_total, nodes.family_total(self._family)
        return (*needs, group.reservation.memory_bytes), (*columns, nodes.memory_free, *totals)

    def _compute_growth(self, needs: tuple[int, ...], columns: list[Ints], kinds: Ints) -> tuple[Floats, Ints]:
        """Return for each node its negated feature sum, and the device that gives the highest sum."""
        cpus, amount, memory = needs
        cpu_free, free, memory_free, *totals = columns
        width, depth = split_device_request(amount) if amount else (0, WHOLE)
        enough = free >= depth
        fits = (cpu_free >= cpus) & (enough.sum(axis=0) >= width)
        if depth < WHOLE:
            rows, places = np.nonzero(enough & fits)
            after = free[:, places]
            after[rows, np.arange(len(rows))] -= depth
            rest = after[rows, np.arange(len(rows))]
        else:
            places = np.flatnonzero(fits)
            rows, rest = np.zeros_like(places), np.full_like(places, -1)
            after = (free - WHOLE * (enough & (enough.cumsum(axis=0) <= width)))[:, places]
        cpu, fragments = cpu_free[places] - cpus, self._typical.fragments
        gain = fragments(cpu_free, free, kinds)[places] - fragments(cpu, after, kinds[places])
        cpu_total, memory_total, device_total = (np.maximum(total[places], 1) for total in totals)
        left = after.sum(axis=0)
        surplus = (cpu - self._find_cpu_need() * left) / cpu_total
        features = (
            gain / WHOLE,
            np.maximum(rest, 0) / WHOLE,
            rest == 0,
            (after >= WHOLE).sum(axis=0) / LARGE_NODE,
            left + width * depth == device_total,
            cpu / cpu_total,
            np.maximum(-surplus, 0),
            np.maximum(surplus, 0),
            left / device_total,
            device_total / (WHOLE * LARGE_NODE),
            cpu_total / np.maximum(device_total / WHOLE, 1) / CPUS_PER_DEVICE,
            (memory_free[places] - memory) / memory_total,
        )
        weights = WEIGHTS[min(width, 2) + (amount >= WHOLE)]
        growth = np.full((max(len(free), 1), len(cpu_free)), np.inf)
        growth[rows, places] = np.round(-(weights[:, None] * np.array(features)).sum(axis=0), 9)
        return growth.min(axis=0), growth.argmin(axis=0)

    def _find_cpu_need(self) -> float:
        """Return the mean nano-CPUs per thousandth of a device, over the typical tasks that request devices."""
        tasks = [(task, weight) for task, weight in self._weights.items() if task.amount]
        return sum(task.nano_cpus * weight for task, weight in tasks) / max(
            sum(task.amount * weight for task, weight in tasks), 1e-9
        )
