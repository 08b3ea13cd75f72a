"""Plugin `calls`: the cross-node traffic and response time of microservices, computed from labels.

Services have `talks.NAME`, `requests`, `from` and `work_ms`. Nodes have `zone`, `rtt.ZONE` and `speed`.
"""

import math
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, cast

import numpy as np

from swarmlab.plugin import (
    SECOND,
    ClusterView,
    Floats,
    Ints,
    MetricUnavailable,
    NodeView,
    Option,
    ServiceName,
    ServiceView,
    hookimpl,
)

OPTIONS = (
    Option("routing", "overlay", "overlay: balance calls across all replicas; local: prefer the caller's node"),
    Option("rtt_ms", 0.5, "round-trip time between two nodes if no node has a zone"),
    Option("timeout_ms", 10_000.0, "duration of a call to a saturated node, or to a service without a task"),
)
_TALKS = "talks."
_MISSPELLED = re.compile(r"talk\..+|talks([-_].*)?|work[-.]?ms|request")
#: Maximum number of terms summed in Erlang's formula. Later terms are negligible below 40,000 cores.
_MAX_TERMS = 1024
#: Replaces 0 in divisions and logarithms.
_TINY = 1e-12
#: How long a new service without tasks is left out of the model, so that it can wait for its first scheduling round.
_GRACE = SECOND // 4


class CallModel:
    """An open queueing network in which calls are sequential, and the tasks of a node share its cores.

    Args:
        view: The services and nodes, with the options of the plugin if it is loaded.
        options: Values of `OPTIONS` that override the plugin's options, such as `routing="local"`.

    Raises:
        ValueError: A label or an option is invalid, or a round-trip time is missing.
    """

    def __init__(self, view: ClusterView, _without: Collection[str] = (), **options: str | float) -> None:
        given = {one.name: options.pop(one.name, view.options.get(f"calls.{one.name}", one.default)) for one in OPTIONS}
        if options:
            raise ValueError(f"calls has no option {min(options)}, wanted: one of {', '.join(given)}")
        if given["routing"] not in ("overlay", "local"):
            raise ValueError(f"calls.routing is {given['routing']!r}, wanted: overlay or local")
        self._is_local = given["routing"] == "local"
        self._timeout = _to_number(given["timeout_ms"], "calls.timeout_ms", is_positive=True)
        services, nodes = list(view.services.values()), view.nodes
        #: {service id: its row in `counts`}
        self.rows = {service.id: row for row, service in enumerate(services)}
        #: The current placement: the number of tasks, with a row for each service and a column for each node.
        self.counts: Ints = np.array([*map(nodes.tasks_of, self.rows)], np.int64).reshape(len(services), len(nodes))
        #: {(caller's name, key of its label `talks.NAME`): the full service names that NAME may refer to}. A call to a
        #: missing service is listed here, but causes no traffic.
        self.callees: dict[tuple[str, str], tuple[str, ...]] = {}

        flows = np.array([*self._list_flows(view)]).reshape(-1, 3)
        (self._callers, self._receivers), self._rates = flows[:, :2].T.astype(np.int64), flows[:, 2].copy()
        requests, self._work = (
            np.array([_read_label(one, key) for one in services]) for key in ("requests", "work_ms")
        )
        # A service that has ended, or is scaled to 0, has no traffic.
        is_active = np.array(
            [not (one.id in _without or (one.mode, one.replicas) == ("replicated", 0)) for one in services], bool
        )
        requests *= is_active
        self._rates *= is_active[self._callers] & is_active[self._receivers]
        self._arrivals = requests + np.bincount(self._receivers, self._rates, len(services))
        self._demand = self._arrivals * self._work / 1000
        #: Whether there are any calls or requests.
        self.has_traffic = bool(self._arrivals.any())
        self._call_rate, self._request_rate = float(self._rates.sum()), float(requests.sum())

        machines = nodes.to_list()
        used = {at: node for at, node in enumerate(machines) if node.ready or self.counts[:, at].any()}
        default_rtt = _to_number(given["rtt_ms"], "calls.rtt_ms")
        self._zones, self._rtt = _read_zones(used if len(flows) else {}, len(machines), default_rtt)
        self._rtt_in_zone = (self._rtt * self._zones).sum(1)
        #: [service, node]: total network time of the users' requests per second, in ms, if the node ran all tasks of
        #: the service.
        self._access = np.zeros(self.counts.shape)
        for row, service in enumerate(services):
            if zone := _read_labels(service).get("from"):
                why = f"since {service.name} has the label from={zone}"
                self._access[row, [*used]] = [requests[row] * _read_rtt(node, zone, why) for node in used.values()]

        cpus = np.maximum(nodes.cpu_total, 1) / 1e9
        self._cores = np.ceil(cpus)
        self._speed = cpus / self._cores * [_read_label(node, "speed", 1) for node in machines]
        self._terms = np.arange(1, 1 + min(self._cores.max(initial=1), _MAX_TERMS))
        with np.errstate(divide="ignore"):
            self._log_factors = np.log(np.maximum(self._cores[:, None] + 1 - self._terms, 0)).cumsum(1)

    def _list_flows(self, view: ClusterView) -> Iterator[tuple[int, int, float]]:
        """Yield (caller's row, callee's row, calls per second) for each `talks.NAME` label, and fill `callees`.

        NAME is looked up in the caller's stack first.
        """
        by_name = {service.name: service for service in view.services.values()}
        for caller in view.services.values():
            labels = _read_labels(caller)
            if typos := sorted(key for key in labels if _MISSPELLED.fullmatch(key) and labels[key][:1].isdecimal()):
                raise ValueError(f"{caller.name} has the label {typos[0]}, wanted: talks.NAME, requests or work_ms")
            for key in sorted(key for key in labels if key.startswith(_TALKS)):
                short = ServiceName.of(caller.id, caller.name, caller.labels, view.services.get)
                name, rate = key.removeprefix(_TALKS), _read_label(caller, key)
                in_stack = caller.name.removesuffix(short) + name
                callee = by_name.get(in_stack)
                # While a stack is being deployed, its short names must not resolve to services of another stack.
                callee = callee or (by_name if len(short) < len(caller.name) else view.services).get(cast("Any", name))
                self.callees[caller.name, key] = (in_stack, name) if callee is None else (callee.name,)
                if callee is not None:
                    yield self.rows[caller.id], self.rows[callee.id], rate

    def measure(self, counts: Ints) -> dict[str, float]:
        """Return the metrics of a placement, which has the shape of `counts`. All are 0 without calls and requests."""
        if counts.shape != self.counts.shape:
            raise ValueError(f"counts has the shape {counts.shape}, wanted: {self.counts.shape}, services by nodes")
        replicas = counts.sum(1)
        shares = counts / np.maximum(replicas, 1)[:, None]
        local, network = self._route_calls(shares)
        times = self._work[:, None] * self._compute_slowdown(self._demand.dot(shares) / self._speed)
        lost = self._arrivals.dot(replicas == 0)
        loads = self._arrivals[:, None] * shares
        waiting = np.vdot(loads, np.minimum(times, self._timeout)) + lost * self._timeout
        # Little's law: mean response time = total time spent in calls per second / requests per second.
        requests = self._request_rate or self._call_rate or 1.0
        return {
            "response_ms": float(network + waiting) / requests,
            "network_ms": network / requests,
            "remote_calls": 1 - local / self._call_rate if self._call_rate else 0.0,
            "saturated_calls": float(lost + np.vdot(loads, times >= self._timeout))
            / (self._request_rate + self._call_rate or 1.0),
        }

    def _route_calls(self, shares: Floats) -> tuple[float, float]:
        """Return (node-local calls per second, total network time per second of all calls and requests, in ms).

        `shares` is [service, node]: the fraction of the service's replicas on the node.
        """
        sent, received, rates = shares.take(self._callers, 0), shares.take(self._receivers, 0), self._rates
        if self._is_local:  # Replicas stay equally loaded, so excess calls go to replicas with spare capacity.
            kept = np.minimum(sent, received)
            sent, received = sent - kept, received - kept
            received /= np.maximum(received.sum(1), _TINY)[:, None]
            local, saved = rates.dot(kept), 0.0
        else:
            local = rates.dot(sent * received)
            saved = local.dot(self._rtt_in_zone)
        between = np.vdot(rates[:, None] * sent.dot(self._rtt), received.dot(self._zones))
        return min(float(local.sum()), self._call_rate), float(max(between - saved, 0) + np.vdot(self._access, shares))

    def _compute_slowdown(self, busy: Floats) -> Floats:
        """Return the ms that 1 ms of work takes on each node, by Erlang's C formula. `busy`: busy cores per node."""
        exponents = self._log_factors - np.log(busy + _TINY)[:, None] * self._terms
        inverse_b = 1 + np.exp(np.minimum(exponents, 100)).sum(1)
        idle = np.maximum(self._cores - busy, _TINY)
        slowdown: Floats = (1 + self._cores / ((idle * inverse_b + busy) * idle)) / self._speed
        return slowdown


def _to_number(given: Any, what: str, *, is_positive: bool = False) -> float:
    try:
        number = float(given)
    except ValueError:
        number = math.nan
    if not (_TINY if is_positive else 0) <= number <= 1e15:
        raise ValueError(
            f"{what} is {given!r}, wanted: a number {'above' if is_positive else 'from'} 0, without a unit"
        )
    return number


def _read_labels(owner: ServiceView | NodeView) -> dict[str, str]:
    """Return a copy of the labels without the key prefix `swarmlab.`, which pods need.

    Unlike the original mapping, the copy triggers no "unknown label" note when a missing key is read.
    """
    return {key.removeprefix("swarmlab."): value for key, value in owner.labels.items()}


def _read_label(owner: ServiceView | NodeView, key: str, default: float = 0) -> float:
    """Return the value of a label as a number. If `default` is positive, the value must be positive too."""
    return _to_number(
        _read_labels(owner).get(key, default), f"the label {key} of {owner.name}", is_positive=default > 0
    )


def _read_rtt(node: NodeView, zone: str, why: str) -> float:
    if f"rtt.{zone}" not in _read_labels(node):
        raise ValueError(f"{node.name} lacks the label rtt.{zone}, wanted: its round-trip time in ms, {why}")
    return _read_label(node, f"rtt.{zone}")


def _read_zones(nodes: Mapping[int, NodeView], count: int, default_rtt: float) -> tuple[Floats, Floats]:
    """Return two [node, zone] matrices: 1 where the node is in the zone, and its round-trip time to the zone in ms."""
    zones = {at: _read_labels(node).get("zone", "") for at, node in nodes.items()}
    sizes = Counter(zones.values())
    if not any(sizes):
        return np.ones((count, 1)), np.full((count, 1), default_rtt)
    if unlabeled := sorted(nodes[at].name for at, zone in zones.items() if not zone):
        raise ValueError(f"{unlabeled[0]} lacks the label zone, wanted: a zone for all nodes or for none")
    members, times = np.zeros((2, count, len(sizes)))
    for at, node in sorted(nodes.items(), key=lambda item: item[1].name):
        for column, zone in enumerate(sorted(sizes)):
            members[at, column] = zone == zones[at]
            if sizes[zone] > members[at, column]:
                times[at, column] = _read_rtt(node, zone, "since another node is in that zone")
    return members, times


class Calls:
    """Measures the cross-node traffic, latency and response time of services with the labels `talks.NAME`."""

    def __init__(self) -> None:
        self._state: object = None
        self._metrics: dict[str, Any] = {}
        #: The names of all services seen so far, including those that have ended.
        self._seen = set[str]()
        #: Keys of `CallModel.callees`: those whose called service has existed at some time, and all other keys.
        self._found, self._missing = set[tuple[str, str]](), list[tuple[str, str]]()
        #: {service id: the instant from which the model includes the service even if it has no task}
        self._deadlines: dict[str, int] = {}
        self._next_deadline, self._has_begun = math.inf, False

    @hookimpl
    def swarmlab_add_options(self) -> Sequence[Option]:
        """Return the options of the model."""
        return OPTIONS

    @hookimpl
    def swarmlab_measure(self, view: ClusterView) -> dict[str, Any]:
        """Return the model's metrics. Only `response_ms` has a direction (lower), so it is the objective."""
        state = view.version, view.nodes.tasks.tobytes(), dict(view.options)
        if state != self._state or view.now >= self._next_deadline:
            model = CallModel(view, self._find_new_services(view))
            self._check_callees(view, model)
            metrics = model.measure(model.counts)
            self._metrics = {**metrics, "response_ms": (metrics["response_ms"], "lower")} if model.has_traffic else {}
            self._state = state
        return self._metrics

    def _check_callees(self, view: ClusterView, model: CallModel) -> None:
        """Raise MetricUnavailable while a called service has never existed, and ValueError if its caller ends first."""
        present = {service.name for service in view.services.values()}
        self._seen |= present
        self._found.update(pair for pair, names in model.callees.items() if not self._seen.isdisjoint(names))
        ended = [pair for pair in self._missing if pair[0] not in present]
        self._missing = sorted(model.callees.keys() - self._found)
        if pairs := ended or self._missing:
            caller, key = pairs[0]
            [near] = get_close_matches(key.removeprefix(_TALKS), sorted(self._seen), 1, 0)
            error = ValueError if ended else MetricUnavailable
            raise error(f"the label {key} of {caller} names no service, wanted: one such as {near}")

    def _find_new_services(self, view: ClusterView) -> Collection[str]:
        """Return the ids of the services that arrived less than `_GRACE` ago and have no task yet.

        The first services of a run get no grace period, because sampling begins after their scheduling round.
        """
        now = view.now
        deadline = now if not self._has_begun else now + _GRACE
        self._has_begun |= bool(view.nodes.tasks.any())
        self._deadlines = {service: self._deadlines.get(service, deadline) for service in view.services}
        new = {one: at for one, at in self._deadlines.items() if at > now and not view.nodes.tasks_of(one).any()}
        self._next_deadline = min(new.values(), default=math.inf)
        return new
