"""The series of one arm of a comparison. Simulated runs, live clusters and their shadows export the same ones."""

import math
from collections.abc import Mapping
from typing import Literal, NamedTuple

from swarmlab import api
from swarmlab.framework.metrics.catalogue import short_cluster_id
from swarmlab.framework.metrics.registry import Distribution, Labels, MetricsSnapshot

#: Value of the label `run` for a live cluster.
LIVE = "live"
#: First word of the series of arms.
ARM_PREFIX = "swarmlab_arm_"
#: The objective of arms that declare none.
_BALANCE = "imbalance_tasks"
#: Characters that Grafana does not escape in all queries.
_PLAIN = str.maketrans({"\\": "/", '"': "'", "\n": " "})


class ArmLabels(NamedTuple):
    """Values of the labels that all series of an arm have."""

    run: str
    arm: str
    #: Name on the dashboards. It is unique in a run, also if two live clusters have the same strategy.
    title: str


def arm_labels(run: str, arm: str, role: str = "", title: str = "") -> ArmLabels:
    """Return the labels of an arm. Its `role`, such as "baseline", is part of the title, by default its name."""
    return ArmLabels(run, arm, ((title or arm) + (f" ({role})" if role else "")).translate(_PLAIN))


def live_arm_labels(strategy: str, role: Literal["live", "shadow"], cluster: api.Cluster | None) -> ArmLabels:
    """Return the labels of a live cluster, or of one of its shadows."""
    return arm_labels(LIVE, strategy, f"{role} {short_cluster_id(cluster.id)}" if cluster is not None else role)


class ArmSample(api.Value, frozen=True, kw_only=True):
    """Placement of a cluster at one instant."""

    #: {metric: value}, with the names of docs/reference/metrics.md, and "nodes_empty".
    measures: Mapping[str, float]
    #: {name of a node: its tasks}, without the nodes that have no task and can get none.
    nodes: Mapping[str, int]
    #: {service: {name of a node: its tasks of the service}}, without zeros.
    services: Mapping[str, Mapping[str, int]]
    #: {"reservation" or "usage": {name of a node: the larger of its shares of CPU and memory}}, as far as there is any.
    loads: Mapping[str, Mapping[str, float]] = {}
    #: {measure that is an objective of the arm: "lower" or "higher"}
    objectives: Mapping[str, str] = {}

    def to_metrics(self, labels: ArmLabels, position: int) -> dict[str, dict[Labels, float]]:
        """Return the series. The dashboards order the arms by `position`."""
        measures = dict(self.measures)
        if measures.get("nodes_used") == 0:  # An empty cluster has no packing density.
            measures.pop("packing", None)
        return {
            "swarmlab_arm_position": {labels: position},
            "swarmlab_arm_measure": {(*labels, name): value for name, value in measures.items()},
            "swarmlab_arm_objective": {
                (*labels, name): 1 if better == "higher" else -1 for name, better in self.objectives.items()
            },
            "swarmlab_arm_node_tasks": {(*labels, node): tasks for node, tasks in self.nodes.items()},
            "swarmlab_arm_node_load_ratio": {
                (*labels, node, load): share for load, nodes in self.loads.items() for node, share in nodes.items()
            },
            "swarmlab_arm_service_tasks": {
                (*labels, service, node): tasks
                for service, nodes in self.services.items()
                for node, tasks in nodes.items()
            },
        }


def with_headline_series(snapshot: MetricsSnapshot) -> MetricsSnapshot:
    """Return the series of a live cluster and its shadows, with a headline that names the best arms."""
    #: {measure: {title of an arm: value}}
    values: dict[str, dict[str, float]] = {}
    for (_, _, title, measure), value in snapshot.get("swarmlab_arm_measure", {}).items():
        assert not isinstance(value, Distribution)
        if not math.isnan(value):
            values.setdefault(measure, {})[title] = value
    if _BALANCE not in values:  # Only a leader has arms.
        return snapshot
    signs = {labels[-1]: sign for labels, sign in snapshot.get("swarmlab_arm_objective", {}).items()}
    objectives = sorted(signs.keys() & values.keys()) or [_BALANCE]
    first, *others = values[_BALANCE]
    if others:
        text = " ".join(_name_best_arm(name, values[name], wants_more=signs.get(name) == 1) for name in objectives)
    else:
        text = f"{first} has no shadow strategy to compare with. 'swarmlab shadow set NAME' starts one."
    return {**snapshot, "swarmlab_arm_headline_info": {(LIVE, text): 1}}


def _name_best_arm(measure: str, values: Mapping[str, float], *, wants_more: bool) -> str:
    best = max(values.values()) if wants_more else min(values.values())
    winner, *ties = (title for title, value in values.items() if value == best)
    if measure == _BALANCE and not wants_more:
        if ties:
            return "No arm spreads the tasks more evenly than all others at the end."
        return f"{winner} spreads the tasks most evenly at the end."
    if ties:
        return f"No arm has a better {measure} than all others at the end."
    return f"{winner} has the best {measure} at the end."
