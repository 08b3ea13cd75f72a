"""Scores of the nodes for a task group, as Kubernetes scores them for a pod.

The preferences of a pod come from `ClusterView.pod_preferences`. These labels add properties of pods to any service:

    swarmlab.kube.requests   THOUSANDTHS_OF_A_CORE/BYTES that NodeResourcesFit scores in place of the reservations
    swarmlab.kube.spread     soft spread constraints, KEY=MAX_SKEW,... with the key `node` for single nodes; or none
    swarmlab.kube.images     the image of each container, separated by commas

A node label `image.NAME` gives the size of an image that is cached on the node. A weighted affinity term about a node
label `taint.NAME` is a taint that the task should avoid.
"""

from collections.abc import Callable

import numpy as np

from swarmlab.plugin import (
    ClusterView,
    Counts,
    Flags,
    Floats,
    Group,
    Ints,
    NodeTable,
    PluginError,
    PodPreferences,
    ResolvedTerm,
    ServiceId,
    Term,
)

from . import score_plugins as kube_scores
from .score_plugins import MAX_SCORE, MIB, SpreadConstraint

REQUESTS, SPREAD, IMAGES = "swarmlab.kube.requests", "swarmlab.kube.spread", "swarmlab.kube.images"
#: Label of the services whose tasks are pods.
POD = "swarmlab.kube.pod"
IMAGE, TAINT = "node.labels.image.", "node.labels.taint."
#: The topology key that makes each node its own domain.
HOST = "node.id"
#: Nano-CPUs in a thousandth of a core.
MILLI = 10**6

#: (CPU in thousandths of a core, memory in bytes)
type Requests = tuple[int, int]
#: Requests that NodeResourcesFit assumes where a task has none.
DEFAULT_REQUESTS: Requests = (100, 200 * MIB)
#: A scoring strategy of NodeResourcesFit: (requested, allocatable) -> score of each node. Each argument has a row for
#: CPU and a row for memory.
type FitFunction = Callable[[Ints, Ints], Ints]


class PodScores:
    """Scores of the nodes for the next task of a group. `add_task` updates them after each placement.

    Args:
        group: The group.
        view: The cluster.
        additions: [CPU or memory, node]: the requests that NodeResourcesFit assumes on top of the reservations.
        fit: The scoring strategy of NodeResourcesFit.
        zone: The node attribute whose values are the zones.
        scores_change: Whether NodeResourcesBalancedAllocation scores the change that the task makes.
    """

    def __init__(
        self, group: Group, view: ClusterView, additions: Ints, fit: FitFunction, zone: str, *, scores_change: bool
    ) -> None:
        nodes = view.nodes
        self._fit_function, self._scores_change = fit, scores_change
        pod, scored = view.pod_preferences(group), scored_requests(group)
        needs = [real_requests(group), scored, scored if pod is None else pod.placed_requests or scored]
        #: Three (CPU, memory) requests of a task: its real reservations, what NodeResourcesFit assumes while the task
        #: is scored, and what it assumes once the task is placed.
        self._need, self._assumed_need, self._placed_need = np.array(needs, np.int64)[:, :, None]
        cpu_used = -((nodes.cpu_free - nodes.cpu_total) // MILLI)
        self._requested = np.stack((cpu_used, nodes.memory_total - nodes.memory_free))
        self._assumed_requested = self._requested + additions
        self._allocatable = np.stack((nodes.cpu_total // MILLI, nodes.memory_total))
        #: Number of tasks that `add_task` placed on each node.
        self._placed = [0] * len(nodes)
        #: Entry k: the scores of NodeResourcesFit and NodeResourcesBalancedAllocation on each node after k added tasks.
        self._levels = [self._score_resources(0)]
        self._fit, self._balance = self._levels[0].copy()

        self._tasks: Counts | Ints = nodes.tasks_of(group.service).copy()
        self._selected = _selected_nodes(group, view)
        #: `_counting`: the per-node counts that each placed task increments. `_own_attraction`: (domain of each node,
        #: weight) for each affinity term by which a placed task attracts the group's next tasks.
        self._counting: list[Counts | Ints] = [self._tasks]
        self._own_attraction: tuple[tuple[Ints, int], ...] = ()
        images = [image for image in group.labels.get(IMAGES, "").split(",") if image]
        sizes = [_image_sizes(image, nodes) for image in images]
        self._images = kube_scores.image_locality(sizes, len(images)) if images else None
        self._preferred: Floats | None = None
        self._attraction: Floats | None = None
        self._read_terms(group, view)
        if pod is None:
            self._constraints, self._optional = _spread_constraints(group, view, zone)
        else:
            self._read_pod(pod, nodes, zone)

    def by_plugin(self, feasible: Flags) -> dict[str, Ints]:
        """Return {score plugin: score of each node}, without the plugins that skip the task.

        `feasible` marks the nodes that can take the task.
        """
        found = {"NodeResourcesFit": self._fit}
        found["TaintToleration"] = MAX_SCORE - kube_scores.share_of_highest(self._taints, feasible)
        if self._preferred is not None:
            found["NodeAffinity"] = kube_scores.share_of_highest(self._preferred, feasible)
        if self._attraction is not None:
            found["InterPodAffinity"] = kube_scores.share_of_range(self._attraction, feasible)
        if self._constraints:
            found["PodTopologySpread"] = kube_scores.topology_spread(
                self._constraints, self._tasks, feasible, self._selected, optional=self._optional
            )
        if self._need.any():
            found["NodeResourcesBalancedAllocation"] = self._balance
        if self._images is not None:
            found["ImageLocality"] = self._images
        return found

    def add_task(self, node: int) -> None:
        """Update the scores for a task placed on the node, except those of swarmlab's inter-task affinity terms."""
        if self._optional or all(constraint.labelled[node] for constraint in self._constraints):
            # A task does not count for spreading if its node lacks a required topology label.
            for column in self._counting:
                column[node] += 1
        for domains, weight in self._own_attraction:
            if domains[node] and self._attraction is not None:
                self._attraction = self._attraction + weight * (domains == domains[node])
        self._placed[node] += 1
        level = self._placed[node]
        if level == len(self._levels):
            self._levels.append(self._score_resources(level))
        self._fit[node], self._balance[node] = self._levels[level][:, node]

    def _score_resources(self, placed: int) -> Ints:
        """Return the resource fit and balance scores of each node, as if it had `placed` more tasks of the group."""
        assumed = self._assumed_requested + placed * self._placed_need + self._assumed_need
        fit = self._fit_function(assumed, self._allocatable)
        before, after = (self._requested + number * self._need for number in (placed, placed + 1))
        balance = kube_scores.balance(after, self._allocatable)
        if self._scores_change:
            balance = kube_scores.balance_change(kube_scores.balance(before, self._allocatable), balance)
        return np.stack((fit, balance))

    def _read_pod(self, pod: PodPreferences, nodes: NodeTable, zone: str) -> None:
        """Add a Kubernetes pod's taint, affinity and topology spread preferences to the score inputs."""
        self._taints += pod.taints
        self._selected &= pod.selected
        self._preferred = _add(self._preferred, pod.preferred)
        self._attraction = _add(self._attraction, pod.attraction)
        self._own_attraction = pod.own_attraction
        self._optional = pod.siblings is not None
        self._constraints = _default_constraints(zone, nodes, pod.named, pod.zoned) if self._optional else []
        if pod.siblings is not None:
            self._tasks = self._counting[0] = pod.siblings.copy()
        for each in pod.spread:
            pods = each.pods.copy()
            self._constraints.append(SpreadConstraint(each.domains, each.labelled, each.max_skew, pods))
            if each.counts_self:
                self._counting.append(pods)

    def _read_terms(self, group: Group, view: ClusterView) -> None:
        """Sum the weighted affinity terms for each node. Only the first alternative of a term with `else` counts."""
        self._taints = np.zeros(len(view.nodes), np.int64)
        preferred: list[Floats] = []
        attraction: list[Floats] = []
        for resolved in view.binding_terms(group):
            term = resolved.term
            if term.is_about_tasks:
                attraction += _attraction(resolved, group, view.nodes)
            elif term.hard:
                continue
            elif term.node.startswith(TAINT):
                self._taints += ~view.holds(term)
            else:
                preferred.append(np.where(view.holds(term), term.weight, 0.0))
        self._preferred = np.sum(preferred, axis=0) if preferred else None
        self._attraction = np.sum(attraction, axis=0) if attraction else None


def _add(own: Floats | None, more: Ints | None) -> Floats | None:
    if more is None:
        return own
    return more.astype(np.float64) if own is None else own + more


def real_requests(group: Group) -> Requests:
    """Return a task's reservations as (thousandths of a core, rounded up; bytes)."""
    return -(-group.reservation.nano_cpus // MILLI), group.reservation.memory_bytes


def scored_requests(group: Group) -> Requests:
    """Return the requests that NodeResourcesFit scores: the label's, or the reservations with defaults for zeros."""
    text = group.labels.get(REQUESTS, "")
    if text:
        cpu, _, memory = text.partition("/")
        return _parse_whole(cpu, REQUESTS, text), _parse_whole(memory, REQUESTS, text)
    real_cpu, real_memory = real_requests(group)
    return real_cpu or DEFAULT_REQUESTS[0], real_memory or DEFAULT_REQUESTS[1]


def _attraction(resolved: ResolvedTerm, group: Group, nodes: NodeTable) -> list[Floats]:
    """Return the per-node scores that an inter-task affinity term gives for the running tasks in each domain."""
    term = resolved.term
    weight = -term.weight if term.avoid else term.weight
    parts: list[tuple[ServiceId, float]] = []
    if resolved.owner == group.service and not term.hard:
        parts += [(service, weight) for service in resolved.aims]
    if group.service in resolved.aims and not (term.hard and term.avoid):
        # The terms of running tasks also apply to the new task. A hard affinity term has the weight 1.
        parts.append((resolved.owner, 1.0 if term.hard else weight))
    return [weight * _tasks_in_domain(service, term.domain, nodes) for service, weight in parts]


def _tasks_in_domain(service: ServiceId, key: str, nodes: NodeTable) -> Floats:
    """Return for each node the number of the service's tasks in its domain; 0 for nodes without the label."""
    tasks = nodes.tasks_of(service).astype(np.float64)
    if key == HOST:
        return tasks
    codes, values = nodes.domain(key)
    sums = np.bincount(codes, tasks, len(values)).astype(np.float64)
    sums[[value == "" for value in values]] = 0.0
    return sums[codes]


def _spread_constraints(group: Group, view: ClusterView, zone: str) -> tuple[list[SpreadConstraint], bool]:
    """Return the group's soft spread constraints, and whether nodes without their topology labels are still scored."""
    text = group.labels.get(SPREAD, "")
    if text:
        return [_constraint(key, skew, view.nodes) for key, skew in _parse_spread(text)], False
    if group.preferences:
        return [_constraint(key, 1, view.nodes) for key in (*group.preferences, HOST)], False
    service = view.services.get(group.service)
    if service is None or service.mode != "replicated":
        return [], True
    return _default_constraints(zone, view.nodes, np.ones(len(view.nodes), np.bool_)), True


def _default_constraints(
    zone: str, nodes: NodeTable, named: Flags, zoned: Flags | None = None
) -> list[SpreadConstraint]:
    by_zone = _constraint(zone, 5, nodes)
    if zone == "node.labels.zone" and zoned is not None:
        # A plain node label `zone` maps to the same key, but kube-scheduler does not spread by that label.
        domains = np.where(zoned, nodes.domain(zone)[0] + 1, 0)  # Code 0 may be a real zone, so shift the codes.
        by_zone = SpreadConstraint(domains, by_zone.labelled & zoned, 5)
    return [SpreadConstraint(None, named, 3), by_zone]


def _constraint(key: str, max_skew: int, nodes: NodeTable) -> SpreadConstraint:
    if key in (HOST, "node.hostname"):
        return SpreadConstraint(None, np.ones(len(nodes), np.bool_), max_skew)
    codes, values = nodes.domain(key)
    return SpreadConstraint(codes, np.array([value != "" for value in values], np.bool_)[codes], max_skew)


def _selected_nodes(group: Group, view: ClusterView) -> Flags:
    """Return a mask of the nodes that meet the group's constraints, ignoring taints."""
    found = np.ones(len(view.nodes), np.bool_)
    for constraint in group.constraints:
        if not constraint.startswith(TAINT):
            found &= view.holds(Term(node=constraint, avoid=False))
    return found


def _image_sizes(image: str, nodes: NodeTable) -> Ints:
    """Return the size of the image on each node; 0 where it is missing."""
    codes, values = nodes.domain(f"{IMAGE}{image}")
    return np.array([_parse_whole(value or "0", f"{IMAGE}{image}", value) for value in values], np.int64)[codes]


def _parse_spread(text: str) -> list[tuple[str, int]]:
    """Parse the label `swarmlab.kube.spread` into (topology key, maximum skew) pairs."""
    pairs = [] if text == "none" else [part.rpartition("=") for part in text.split(",")]
    return [
        (HOST if key == "node" else f"node.labels.{key}", _parse_whole(skew, SPREAD, text)) for key, _, skew in pairs
    ]


def _parse_whole(number: str, label: str, value: str) -> int:
    if not (number.isascii() and number.isdecimal() and len(number) < 19):
        wanted = {REQUESTS: "THOUSANDTHS_OF_A_CORE/BYTES", SPREAD: "KEY=MAX_SKEW,... or none"}.get(label, "bytes")
        raise PluginError("kube", "", f"the label {label} is {value!r}, wanted {wanted}")
    return int(number)
