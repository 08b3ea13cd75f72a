"""Strategy `kube`: the nodes that kube-scheduler chooses with its default profile."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab.plugin import (
    ClusterView,
    Flags,
    Floats,
    Group,
    Ints,
    NodeTable,
    Placement,
    Plan,
    PluginError,
    Scores,
    ServiceId,
    ServiceView,
    Strategy,
    merge_scores,
    place_in_turn,
    read_only,
    spread_over,
)

from . import score_plugins as kube_scores
from .pod_scores import POD, REQUESTS, FitFunction, PodScores, Requests, real_requests, scored_requests

#: Weight of each score plugin in the default profile.
WEIGHTS = {
    "TaintToleration": 3,
    "NodeAffinity": 2,
    "NodeResourcesFit": 1,
    "PodTopologySpread": 2,
    "InterPodAffinity": 2,
    "NodeResourcesBalancedAllocation": 1,
    "ImageLocality": 1,
}
#: The highest possible weighted sum of the scores.
MAX_TOTAL_SCORE = kube_scores.MAX_SCORE * sum(WEIGHTS.values())
#: The first Kubernetes version that scores how a pod changes a node's resource balance, not the resulting balance.
BALANCE_CHANGE = (1, 36)
#: The Kubernetes version to assume if neither the parameter `version` nor a node gives one.
NEWEST = (1, 37)


class _LastStep(NamedTuple):
    """The last placement of a single pod with the scores before it, kept so that the next pod can reuse them."""

    group: Group
    #: `NodeTable.mark` before the placement.
    mark: object
    node: int
    scores: PodScores


class Kube(Strategy):
    """Reproduces kube-scheduler, with the plugins, weights and integer scores of its default profile.

    total = 3 x TaintToleration + 2 x (NodeAffinity + PodTopologySpread + InterPodAffinity) + NodeResourcesFit +
    NodeResourcesBalancedAllocation + ImageLocality, each from 0 to 100. Tasks are placed one by one. Of several best
    nodes, one is drawn by the seed of the run. The scores of score plugins are added to total / 1200.

    Source: Kubernetes 1.37, `pkg/scheduler`, with `percentageOfNodesToScore: 100`.

    Args:
        zone: Node label whose values are the zones.
        version: Version of Kubernetes; by default that of the nodes, or 1.37 if they report none. Before 1.36,
            NodeResourcesBalancedAllocation has another formula.
        fit: Scoring strategy of NodeResourcesFit: LeastAllocated, MostAllocated or RequestedToCapacityRatio.
        shape: For RequestedToCapacityRatio: "PERCENT=SCORE,...", with scores from 0 to 10.
        ties: `random`, or `paired`: of several empty nodes with the same size and labels, take the first. Global
            services do not count. Other strategies do that too, which reduces the noise in an A/B test.
    """

    name = "kube"
    aim = "spread"
    pod_spreading = "own"
    places_in_order = True

    def __init__(
        self,
        zone: str = "zone",
        version: str = "",
        fit: str = "LeastAllocated",
        shape: str = "0=0,100=10",
        ties: str = "random",
    ) -> None:
        fits: dict[str, FitFunction] = {
            "LeastAllocated": kube_scores.least_allocated,
            "MostAllocated": kube_scores.most_allocated,
            "RequestedToCapacityRatio": partial(kube_scores.requested_to_capacity_ratio, shape=_parse_shape(shape)),
        }
        if fit not in fits:
            raise PluginError(self.name, "", f"fit is {fit!r}, wanted one of {', '.join(fits)}")
        if ties not in ("random", "paired"):
            raise PluginError(self.name, "", f"ties is {ties!r}, wanted random or paired")
        self._fit, self._is_paired = fits[fit], ties == "paired"
        self._version = _parse_version(version) if version else None
        self._last_step: _LastStep | None = None
        self._zone = zone if zone.startswith(("node.", "engine.")) else f"node.labels.{zone}"
        #: (the services of the latest view, {service id: requests per task that NodeResourcesFit assumes on top of the
        #: reservations}). Services without such extra requests are left out.
        self._additions: tuple[Mapping[ServiceId, ServiceView] | None, dict[ServiceId, Requests]] = (None, {})
        #: Cache: {(service id, spec version, value of its requests label): extra requests assumed per task}.
        self._known_additions: dict[tuple[ServiceId, int, str], Requests] = {}

    def place(self, groups: Sequence[Group], view: ClusterView) -> Plan:
        """Return a plan that places one task after the other."""
        return place_in_turn(groups, view, self._place_group)

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:
        """Return each node's weighted total, divided by the highest possible total; 0 for infeasible nodes."""
        feasible = view.capacity(group) > 0
        if group.count > 1:  # A domain's limit is split among its nodes, but the next task may use any of them.
            feasible |= ~np.any([each.mask for each in view.refusals(group)], axis=0)
        if not feasible.any():
            return Scores(read_only(np.zeros(len(nodes))))
        return Scores(
            read_only(np.where(feasible, _total(self.pod_scores(group, view), feasible), 0) / MAX_TOTAL_SCORE)
        )

    def rank(self, group: Group, view: ClusterView) -> Floats:
        """Return each node's rank, lowest first: the negated sum of this strategy's and the score plugins' scores."""
        # Leave out swarmlab's own scores for affinity terms: this strategy already scores them as Kubernetes does.
        parts = [part for part in view.score_parts(group) if not (part.kind or part.decides)]
        return -merge_scores(parts, len(view.nodes))

    def formula(self) -> str:
        return f"({' + '.join(f'{weight} x {plugin}' for plugin, weight in WEIGHTS.items())}) / {MAX_TOTAL_SCORE}"

    def _place_group(self, group: Group, view: ClusterView) -> Placement | None:
        if group.count == 1 and POD in group.labels and (scores := self._next_scores(group, view)) is not None:
            feasible = view.capacity(group) > 0
            if not feasible.any():
                return None
            chosen = self._draw_best(_total(scores, feasible), feasible, view)
            self._last_step = _LastStep(group, view.nodes.mark, chosen, scores)
            return Placement(group.id, np.array([chosen]), np.ones(1, np.int64))
        counts = np.zeros(len(view.nodes), np.int64)
        one = replace(group, count=1)
        if group.count > 1 and not group.preferences and self._is_independent(group, one, view):
            room, scores = view.capacity(group).copy(), self.pod_scores(group, view)
            for _ in range(min(group.count, int(room.sum()))):
                feasible = room > 0
                chosen = self._draw_best(_total(scores, feasible), feasible, view, counts)
                scores.add_task(chosen)
                counts[chosen] += 1
                room[chosen] -= 1
            return Placement.of(group.id, counts) if counts.any() else None
        for _ in range(group.count):
            feasible = view.capacity(one) > 0
            if not feasible.any():
                break
            chosen = self._draw_best(-self.rank(one, view), _keep_next_domain(one, view, feasible), view)
            counts[chosen] += 1
            if group.count > 1:
                view = view.after(Placement(group.id, np.array([chosen]), np.ones(1, np.int64)))
        return Placement.of(group.id, counts) if counts.any() else None

    def _draw_best(self, scores: Ints | Floats, feasible: Flags, view: ClusterView, added: Ints | None = None) -> int:
        """Draw one of the feasible nodes with the highest score. `added`: tasks per node not yet in the view."""
        usable, nodes = np.flatnonzero(feasible), view.nodes
        scores = scores[usable]
        best = usable[scores == scores.max()]
        drawn = int(best[view.rng.randrange(len(best))])
        if not self._is_paired:
            return drawn
        # Only empty nodes with equal size and labels are interchangeable. Always taking the first of other tied nodes
        # would bias the placement.
        is_empty = nodes.guests == 0 if added is None else nodes.guests + added == 0
        size = nodes.cpu_total[drawn], nodes.memory_total[drawn]
        twins = best[is_empty[best] & (nodes.cpu_total[best] == size[0]) & (nodes.memory_total[best] == size[1])]
        candidates = twins.tolist() if is_empty[drawn] else ()
        return next((at for at in candidates if nodes[at].labels == nodes[drawn].labels), drawn)

    def _next_scores(self, group: Group, view: ClusterView) -> PodScores | None:
        """Return the node scores for a single pod; None if other scores apply too, such as a plugin's.

        The host passes pods with rules about each other one at a time. In that case, the previous pod's scores are
        updated instead of recomputed.
        """
        last, self._last_step = self._last_step, None
        if last is not None and last.group is group:
            changed = view.nodes.changed_since(last.mark)
            if changed is not None and changed.tolist() == [last.node]:
                last.scores.add_task(last.node)
                return last.scores
        return self.pod_scores(group, view) if self._scores_alone(group, view) else None

    def _scores_alone(self, one: Group, view: ClusterView) -> bool:
        """Return whether `PodScores` covers every score of the group, even after more of its tasks are placed."""
        if any(resolved.term.is_about_tasks for resolved in view.binding_terms(one)):
            return False
        return all(part.plugin == self.name or part.kind == "pod" for part in view.score_parts(one))

    def _is_independent(self, group: Group, one: Group, view: ClusterView) -> bool:
        """Return whether placing a task changes only its own node's capacity and the scores in `PodScores`."""
        if not self._scores_alone(one, view):
            return False
        # A limit that several nodes share is split among them, so fewer nodes are feasible for the whole group than for
        # one task.
        return np.array_equal(view.capacity(group) > 0, view.capacity(one) > 0)

    def pod_scores(self, group: Group, view: ClusterView) -> PodScores:
        """Return the scores of the nodes for the next task of the group, by plugin."""
        assumed = view.assumed_requests()
        additions = np.zeros((2, len(view.nodes)), np.int64)
        if assumed is not None:
            additions += (assumed.milli_cpus, assumed.memory_bytes)
        if assumed is None or not assumed.is_complete:
            if self._additions[0] is not view.services:
                # All branches of a view share its services.
                self._additions = view.services, self._find_additions(view)
            for service, addition in self._additions[1].items():
                additions += np.outer(addition, view.nodes.tasks_of(service))
        reported = view.kubernetes_version
        version = self._version or (_parse_version(reported) if reported else NEWEST)
        return PodScores(group, view, additions, self._fit, self._zone, scores_change=version >= BALANCE_CHANGE)

    def _find_additions(self, view: ClusterView) -> dict[ServiceId, Requests]:
        """Return {service id: requests per task that NodeResourcesFit assumes beyond the reservations}, except pods."""
        before, self._known_additions = self._known_additions, {}
        found = {}
        for service in view.services.values():
            if POD in service.labels:
                continue
            key = (service.id, service.spec_version, service.labels.get(REQUESTS, ""))
            addition = before.get(key)
            if addition is None:
                group = view.group_of(service.id)
                (cpu, memory), (real_cpu, real_memory) = scored_requests(group), real_requests(group)
                addition = (cpu - real_cpu, memory - real_memory)
            self._known_additions[key] = addition
            if any(addition):
                found[service.id] = addition
        return found


def _keep_next_domain(one: Group, view: ClusterView, feasible: Flags) -> Flags:
    """Return the feasible nodes in the domain that Docker's spread preferences choose. Pods have no preferences."""
    if not one.preferences:
        return feasible
    own = view.nodes.tasks_of(one.service)
    domain = spread_over(one.preferences, view.nodes, own, feasible * 1, 1, lambda inside, _: np.ones_like(inside))
    return feasible & (domain > 0)


def _total(scores: PodScores, feasible: Flags) -> Ints:
    total = np.zeros(len(feasible), np.int64)
    for plugin, values in scores.by_plugin(feasible).items():
        total += WEIGHTS[plugin] * values
    return total


def _parse_version(text: str) -> tuple[int, ...]:
    numbers = text.removeprefix("v").split(".")
    if len(numbers) < 2 or not all(number.isascii() and number.isdecimal() for number in numbers[:2]):
        raise PluginError(Kube.name, "", f"version is {text!r}, wanted a version of Kubernetes such as 1.35")
    return int(numbers[0]), int(numbers[1])


def _parse_shape(text: str) -> Ints:
    """Parse "PERCENT=SCORE,..." into a table of the score (0 to 100) for each requested percentage (0 to 100)."""
    points = []
    for part in text.split(","):
        percent, _, score = (word.strip() for word in part.partition("="))
        if not (percent.isdecimal() and score.isdecimal() and int(percent) <= 100 and int(score) <= 10):
            raise PluginError(
                Kube.name, "", f"shape has {part!r}, wanted PERCENT=SCORE, from 0 to 100 and from 0 to 10"
            )
        points.append((int(percent), 10 * int(score)))
    if points != sorted(dict(points).items()):
        raise PluginError(Kube.name, "", f"shape is {text!r}, wanted ascending percentages")
    return kube_scores.interpolate(points)
