"""Recomputes the metrics of a run from task_periods.csv and node_periods.csv.

This is an independent check of the meters. It follows the definitions of docs/reference/metrics.md, and must not
import swarmlab or copy its code.
"""

import csv
import math
from collections import Counter, defaultdict
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

NEVER = math.inf
#: The causes of an end after which a running task has to start again.
FAILURES = ("failed", "node_lost", "peer_lost")


class Stay(NamedTuple):
    """A row of task_periods.csv. Times are seconds, and `NEVER` for an empty cell."""

    task: str
    predecessor: str
    job: str
    service: str
    mode: str
    slot: str
    node: str
    arrival: float
    placed: float
    start: float
    end: float
    release: float
    pending: float
    arrival_cause: str
    end_cause: str
    size: dict[str, float]


class NodePeriod(NamedTuple):
    """A row of node_periods.csv."""

    node: str
    start: float
    end: float
    state: str
    has_failed: bool
    is_usable: bool
    size: dict[str, float]
    zone: str
    price: float


def read_table(path: Path) -> list[dict[str, str]]:
    with path.open(newline="") as file:
        return list(csv.DictReader(file))


def _to_size(row: dict[str, str]) -> dict[str, float]:
    """Return the resources of a row by their names in metrics."""
    generic = {name.removeprefix("resource."): float(row[name]) for name in row if name.startswith("resource.")}
    return defaultdict(float, cpu=float(row["cpus"]), memory=float(row["memory"]), **generic)


def read_stays(directory: Path) -> list[Stay]:
    texts = "task", "predecessor", "job", "service", "mode", "slot", "node", "arrival_cause", "end_cause"
    times = "arrival", "placed", "start", "end", "release", "pending"
    return [
        Stay(
            **{name: row[name] for name in texts},
            **{name: float(row[f"{name}_seconds"] or NEVER) for name in times},
            size=_to_size(row),
        )
        for row in read_table(directory / "task_periods.csv")
    ]


def read_node_periods(directory: Path) -> list[NodePeriod]:
    return [
        NodePeriod(
            node=row["node"],
            start=float(row["start_seconds"]),
            end=float(row["end_seconds"]),
            state=row["state"],
            has_failed=row["failed"] == "True",
            is_usable=row["usable"] == "True",
            size=_to_size(row),
            zone=row.get("label.zone", ""),
            price=float(row.get("label.price") or 0),
        )
        for row in read_table(directory / "node_periods.csv")
    ]


def _divide(part: float, whole: float, default: float = 0.0) -> float:
    return part / whole if whole else default


def _compute_variation(values: list[float]) -> float:
    """Return the coefficient of variation."""
    if not any(values):
        return 0.0
    mean = fmean(values)
    return math.sqrt(fmean([(value - mean) ** 2 for value in values])) / mean


class ClusterSample:
    """The nodes that accept tasks at one instant, and the tasks of that instant."""

    def __init__(self, stays: list[Stay], periods: list[NodePeriod], at: float) -> None:
        self._resources = {name for period in periods for name, amount in period.size.items() if amount}
        self._all_nodes = {one.node: one for one in periods if one.start <= at < one.end}
        self._nodes = [one for one in self._all_nodes.values() if one.state == "ready"]
        self._usable = [one for one in self._nodes if one.is_usable]
        self._wanted = [stay for stay in stays if stay.arrival <= at < stay.end]
        self._placed = [stay for stay in self._wanted if stay.placed <= at]
        leaving = {stay.predecessor for stay in self._wanted}
        counted = [stay for stay in self._placed if stay.task not in leaving]
        self._counts = Counter(stay.node for stay in counted)
        self._used = {stay.node for stay in counted if stay.mode != "global"}
        self._reserved: dict[tuple[str, str], float] = defaultdict(float)
        for stay in stays:
            if stay.placed <= at < stay.release:
                for name, amount in stay.size.items():
                    self._reserved[stay.node, name] += amount

    def measure(self) -> dict[str, float]:
        used = [node for node in self._nodes if node.node in self._used]
        working = [node for node in self._all_nodes.values() if node.state in ("ready", "paused")]
        metrics = {
            "imbalance_tasks": _compute_variation([self._counts[node.node] for node in self._usable]),
            "imbalance_density": self._measure_density(),
            "packing": max(self._compute_share(used, name) for name in self._resources) if used else 1.0,
            "nodes_used": len(used),
            "tasks": sum(self._counts[node.node] for node in working),
            "waiting": len(self._wanted) - len(self._placed),
            "exposed_node": self._measure_exposure({name: name for name in self._all_nodes}),
            "exposed_zone": self._measure_exposure({name: node.zone for name, node in self._all_nodes.items()}),
        }
        for name in self._resources:
            loads = [self._compute_share([node], name) for node in self._usable if node.size[name]]
            squares = sum(load**2 for load in loads)
            metrics[f"allocation_{name}"] = self._compute_share(self._nodes, name)
            metrics[f"imbalance_{name}"] = _compute_variation(loads)
            metrics[f"peak_{name}"] = max(loads) / fmean(loads) if any(loads) else 1.0
            metrics[f"fairness_{name}"] = _divide(sum(loads) ** 2, len(loads) * squares, default=1.0)
        return metrics

    def _compute_share(self, nodes: list[NodePeriod], resource: str) -> float:
        reserved = sum(self._reserved[node.node, resource] for node in nodes)
        return _divide(reserved, sum(node.size[resource] for node in nodes))

    def _measure_density(self) -> float:
        unequal = [name for name in ("cpu", "memory") if len({node.size[name] for node in self._usable}) > 1]
        return min(
            _compute_variation([self._counts[node.node] / node.size[name] for node in self._usable])
            for name in unequal or ["cpu"]
        )

    def _measure_exposure(self, domains: dict[str, str]) -> float:
        """Return the share of the replicated services whose replicas are all in one of {node: its domain}."""
        slots, occupied = defaultdict(set), defaultdict(set)
        for stay in self._wanted:
            if stay.mode == "replicated":
                slots[stay.service].add(stay.slot)
        for stay in self._placed:
            occupied[stay.service].add(domains[stay.node])
        replicated = [service for service, own in slots.items() if len(own) >= 2]
        return _divide(sum(len(occupied[service]) == 1 for service in replicated), len(replicated))


def compute_series(stays: list[Stay], periods: list[NodePeriod], times: list[float]) -> list[dict[str, float]]:
    return [ClusterSample(stays, periods, at).measure() for at in times]


def compute_averages(stays: list[Stay], series: list[dict[str, float]], times: list[float]) -> dict[str, float]:
    first = min(stay.placed for stay in stays)
    samples = [sample for sample, at in zip(series, times, strict=True) if at >= first]
    return {name: fmean(sample[name] for sample in samples) for name in samples[0]}


def count_disruptions(stays: list[Stay], end: float) -> dict[str, float]:
    """Return the counts up to the end of the averages."""
    moves = sum(stay.arrival_cause == "move" and stay.start <= end for stay in stays)
    restarts = sum(stay.end_cause in FAILURES and stay.start <= stay.end <= end for stay in stays)
    placed = sum(stay.placed <= end and stay.arrival_cause not in ("initial", "restart") for stay in stays)
    return {"moves": moves, "restarts": restarts, "placed": placed, "disruption": (moves + restarts) / placed}


def count_outages(stays: list[Stay], end: float) -> int:
    """Return how often a service that wanted at least two replicas lost its last running one."""
    replicas = [stay for stay in stays if stay.mode == "replicated"]
    stopped = [stay for stay in replicas if stay.start <= stay.end <= end]
    losses = {(stay.service, stay.end) for stay in stopped if stay.end_cause not in ("scaled_down", "run_ended")}
    handovers = {(stay.service, stay.end) for stay in stopped if stay.end_cause in ("moved", "drained")}
    outages = 0
    for service, at in losses:
        wanted = [stay for stay in replicas if stay.service == service and stay.arrival <= at < stay.end]
        # A move or a drain stops the old task because a new one has started, which may be in the same instant.
        running = [stay for stay in wanted if stay.start < at or (stay.start == at and (service, at) in handovers)]
        outages += len({stay.slot for stay in wanted}) >= 2 and not running
    return outages


def _compute_percentile(values: list[float], percent: int) -> float:
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]


def compute_pending_times(stays: list[Stay]) -> dict[str, float]:
    waits = [min(stay.placed, stay.end) - stay.arrival for stay in stays if stay.arrival_cause != "move"]
    return _to_pending_metrics(waits)


def read_pending_times(stays: list[Stay]) -> dict[str, float]:
    """Return the same metrics from the column `pending_seconds`."""
    return _to_pending_metrics([stay.pending for stay in stays if stay.pending != NEVER])


def _to_pending_metrics(waits: list[float]) -> dict[str, float]:
    return {f"pending_seconds_p{percent}": _compute_percentile(waits, percent) for percent in (50, 90, 99)}


def _list_starts(own: list[Stay]) -> set[tuple[float, float]]:
    """Return each start of a job, with its end. A job starts only if all of its tasks do."""
    broken = {stay.placed for stay in own if stay.start == NEVER}
    return {(stay.start, stay.end) for stay in own if stay.placed not in broken}


def _compute_run_time(own: list[Stay], periods: list[NodePeriod]) -> float:
    """Return the time for which a job has made progress. That stops when one of its nodes fails."""
    seconds = 0.0
    for start, end in _list_starts(own):
        nodes = {stay.node for stay in own if stay.start == start}
        failures = [one.start for one in periods if one.has_failed and one.node in nodes and one.end > start]
        seconds += max(0.0, min([end, *failures]) - start)
    return seconds


def compute_job_metrics(stays: list[Stay], periods: list[NodePeriod]) -> dict[str, float]:
    """Return the metrics of batch jobs, all of which must have finished."""
    jobs = defaultdict(list)
    for stay in stays:
        jobs[stay.job].append(stay)
    arrivals = {job: min(stay.arrival for stay in own) for job, own in jobs.items()}
    waits = [min(_list_starts(own))[0] - arrivals[job] for job, own in jobs.items()]
    completions = [max(stay.end for stay in own) - arrivals[job] for job, own in jobs.items()]
    run_times = [_compute_run_time(own, periods) for own in jobs.values()]
    queued = [completion - run_time for completion, run_time in zip(completions, run_times, strict=True)]
    slowdowns = [max(1, whole / max(run_time, 10)) for whole, run_time in zip(completions, run_times, strict=True)]
    return {
        "wait_seconds_mean": fmean(waits),
        "wait_seconds_max": max(waits),
        "queued_seconds_mean": fmean(queued),
        "queued_seconds_max": max(queued),
        "completion_seconds_mean": fmean(completions),
        "completion_seconds_p99": _compute_percentile(completions, 99),
        "slowdown_mean": fmean(slowdowns),
        "makespan_seconds": max(stay.end for stay in stays) - min(arrivals.values()),
        "preemptions": len({(stay.job, stay.placed, stay.end) for stay in stays if stay.end_cause == "preempted"}),
    }


def compute_completions(stays: list[Stay]) -> dict[str, float]:
    """Return the metrics of tasks outside services and jobs. Each task arrives alone, and has to finish."""
    by_name = {stay.task: stay for stay in stays}
    spans = []
    for last in stays:
        if last.end_cause == "finished":
            first = last
            while first.predecessor:
                first = by_name[first.predecessor]
            spans.append((first.arrival, last.end))
    completions = [end - arrival for arrival, end in spans]
    return {
        "completion_seconds_mean": fmean(completions),
        "completion_seconds_p99": _compute_percentile(completions, 99),
        "makespan_seconds": max(end for _, end in spans) - min(arrival for arrival, _ in spans),
    }


def compute_node_totals(periods: list[NodePeriod], end: float) -> dict[str, float]:
    """Return the sums up to the end of the totals."""
    hours = [(period, max(0.0, min(period.end, end) - period.start) / 3600) for period in periods]
    on = [(period, own) for period, own in hours if period.state not in ("off", "down")]
    off = sum(own for period, own in hours if period.state == "off")
    wakings = {(period.node, period.end) for period in periods if period.state == "off" and period.end <= end}
    return {
        "node_hours": sum(own for _, own in on),
        "node_cost": sum(period.price * own for period, own in on),
        "off_share": off / sum(own for _, own in hours),
        "boots": sum(period.state == "booting" and (period.node, period.start) in wakings for period in periods),
    }
