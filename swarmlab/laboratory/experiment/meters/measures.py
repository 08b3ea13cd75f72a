"""The catalog of metrics: their periods, better directions, smallest relevant differences, and words."""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from difflib import get_close_matches
from enum import StrEnum, auto
from functools import cache
from typing import NamedTuple

from swarmlab import api

#: The median and the 99th percentile of a scheduling round.
DECISION_TIMES = ("decision_ms_p50", "decision_ms_p99")
#: Metrics that depend on the machine. They are reported, but never judged.
ADVISORY = frozenset({*DECISION_TIMES, "run_seconds"})
#: Metrics of `PackingEstimate`, whose cost is a third of a short run.
ESTIMATES = ("compaction", "inflation")
#: The imbalance of the tasks per unit of capacity. Only runs on unequal nodes have it.
DENSITY = "imbalance_density"
#: The number of tasks that violate a hard rule. Only runs with hard affinity have it.
VIOLATIONS = "hard_violations"
GOAL_COST, BROKEN_AFFINITY = "goal_cost", "broken_affinity"
#: The built-in plugin whose metrics count as built-in.
POWER = "power"
#: Metrics of `AvailabilityMeter`. Only runs with services have them.
EXPOSED_NODE, EXPOSED_ZONE, OUTAGES = "exposed_node", "exposed_zone", "outages"
AVAILABILITY = (EXPOSED_NODE, EXPOSED_ZONE, OUTAGES)
MAKESPAN = "makespan_seconds"
#: Metrics that are neither better nor worse if they are higher.
NEUTRAL = ("tasks", "nodes_used", "placed", "size_mean")
#: Units in the names of metrics.
UNITS = frozenset({"seconds", "ms", "bytes"})
#: Shares of the demand that nodes cannot serve. The other metrics of unserved demand also count tasks that restart.
EXCESS = ("unserved_excess_cpu", "unserved_excess_memory")
#: Metrics of overload, which only a workload with usage has.
OVERLOAD = ("overloaded_time", "unserved_cpu", "unserved_memory", *EXCESS)
#: Metrics that are lower if more tasks run.
LOST_WORK = ("unplaced", "rejected")
#: Shares of work that was not done. They count against a candidate whatever the metrics and gates are.
UNDONE_WORK = frozenset({"unfinished", "unfinished_work", "unserved_time", "unserved_waiting", "unplaced", "rejected"})
#: Their smallest relevant difference.
UNDONE_FLOOR = 0.001
#: {kind: the metric that pays if the sizes of elastic jobs improve it}. Small jobs start early and
#: end late, and large ones fill a cluster with tasks that add little.
_PRICES_OF_SIZES = {
    **dict.fromkeys(("wait", "waiting", "queued", "pending", "preemptions", "size"), "completion_seconds_mean"),
    **dict.fromkeys(("use", "allocation", "share", "packing", "fragmentation", "stranded"), "size_efficiency"),
}
#: Kinds of the metrics that improve if the same jobs hold their nodes for longer.
_OF_HELD_NODES = frozenset(
    {"allocation", "share", "packing", "fragmentation", "stranded", "imbalance", "peak", "fairness"}
)
#: {kind: family}
_FAMILIES = {
    **dict.fromkeys(("peak", "fairness"), "imbalance"),
    **dict.fromkeys(("waiting", "unfinished"), "pending"),
    "nodes": "packing",
    "disruption": "moves",
}
#: Kinds of the metrics of batch work.
JOB_KINDS = {"completion", "slowdown", "makespan", "use", "wait", "queued", "preemptions", "resizes", "size", "lost"}
JOB_KINDS |= {"share", "unfinished"}


class Period(StrEnum):
    """The part of a run that a metric covers. docs/reference/metrics.md says when each one ends."""

    AVERAGES = auto()
    STARTS = auto()
    TOTALS = auto()


_PERIODS = dict.fromkeys((*JOB_KINDS, "pending", "unplaced"), Period.STARTS)
_PERIODS |= dict.fromkeys(("node", "off", "boots", "energy", "power"), Period.TOTALS)


class Measure(api.Value, frozen=True):
    """Rule for judging the differences of a metric."""

    #: Name in `RunResult.metrics`.
    name: str
    #: "lower" or "higher".
    better: str
    #: Smallest relevant difference, in the metric's unit.
    floor: float
    #: Whether the user has named it. Only the readers of reports in JSON use this.
    counts: bool = False


class MetricInfo(NamedTuple):
    """What is known about a metric."""

    #: "lower", "higher" or empty.
    better: str
    #: Smallest relevant difference, in the metric's unit. Metrics without one come last in reports.
    floor: float | None = None
    #: Standard name, with `{}` for the rest of the name, and the unit of the values; empty: the name.
    text: str = ""
    unit: str = ""
    factor: float = 1.0
    #: `metric_info` sets the rest. Metrics of one kind differ in a resource or a percentile, and those of one family
    #: mostly say the same.
    kind: str = ""
    family: str = ""
    resource: str = ""
    period: Period = Period.AVERAGES
    #: Position in reports.
    order: int = 0


#: {metric, or its kind: what is known}, in the order of reports.
_METRICS: Mapping[str, MetricInfo] = {
    "overloaded_time": MetricInfo("lower", 0.001, "overloaded time", " %", 100),
    "unserved_cpu": MetricInfo("lower", 0.0002, "unserved CPU demand", " %", 100),
    "unserved_memory": MetricInfo("lower", 0.0002, "unserved memory demand", " %", 100),
    "unserved_excess_cpu": MetricInfo("lower", 0.0002, "excess CPU demand", " %", 100),
    "unserved_excess_memory": MetricInfo("lower", 0.0002, "excess memory demand", " %", 100),
    "pending_seconds_p99": MetricInfo("lower", 0.1, "{} pending time", " s"),
    "pending": MetricInfo("lower", 0.1, "{} pending time", " s"),
    "unfinished": MetricInfo("lower", UNDONE_FLOOR, "unfinished job share", " %", 100),
    "unfinished_work": MetricInfo("lower", UNDONE_FLOOR, "unfinished work", " %", 100),
    "unserved_time": MetricInfo("lower", UNDONE_FLOOR, "time lost to late starts", " %", 100),
    "unserved_waiting": MetricInfo("lower", UNDONE_FLOOR, "pending demand", " %", 100),
    "unplaced": MetricInfo("lower", UNDONE_FLOOR, "unplaced task share", " %", 100),
    "rejected": MetricInfo("lower", UNDONE_FLOOR, "rejection rate", " %", 100),
    "unmet": MetricInfo("lower", 0.0, "failed expectation count"),
    VIOLATIONS: MetricInfo("lower", 0.05, "hard rule violation count"),
    "allocation": MetricInfo("higher", 0.002, "{} allocation", " %", 100),
    "fragmentation": MetricInfo("lower", 0.002, "{} fragmentation", " %", 100),
    "goal_cost": MetricInfo("lower", 0.0, "cost function value"),
    "restarts": MetricInfo("lower", 0.5, "restart count"),
    "moves": MetricInfo("lower", 0.5, "move count"),
    "disruption": MetricInfo("lower", 0.001, "disruption rate"),
    "completion_seconds_mean": MetricInfo("lower", 0.1, "mean completion time", " s"),
    "completion_seconds_p99": MetricInfo("lower", 0.1, "p99 completion time", " s"),
    "completion": MetricInfo("lower", 0.1),
    "preemptions": MetricInfo("lower", 0.5, "preemption count"),
    "resizes": MetricInfo("lower", 0.5, "resize count"),
    "size_efficiency": MetricInfo("higher", 0.0, "parallel efficiency", " %", 100),
    "size_mean": MetricInfo("", text="mean job size"),
    "wait_seconds_mean": MetricInfo("lower", 0.1, "mean wait time", " s"),
    "wait_seconds_max": MetricInfo("lower", 0.1, "maximum wait time", " s"),
    "wait": MetricInfo("lower", 0.1),
    "queued_seconds_mean": MetricInfo("lower", 0.1, "mean queue time", " s"),
    "queued_seconds_max": MetricInfo("lower", 0.1, "maximum queue time", " s"),
    "queued": MetricInfo("lower", 0.1),
    "slowdown_mean": MetricInfo("lower", 0.01, "mean bounded slowdown"),
    "slowdown_user_max": MetricInfo("lower", 0.01, "worst user bounded slowdown"),
    "slowdown": MetricInfo("lower", 0.01),
    "share_user_min": MetricInfo("higher", 0.002, "smallest user share", " %", 100),
    "lost": MetricInfo("lower", 0.001),
    "node_hours": MetricInfo("lower", 0.0, "node uptime", " h"),
    "node_cost": MetricInfo("lower", 0.0, "node cost"),
    "off_share": MetricInfo("higher", 0.002, "powered-off time", " %", 100),
    "boots": MetricInfo("lower", 0.5, "boot count"),
    "energy_kwh": MetricInfo("lower", 0.0, "energy", " kWh"),
    "power_cost": MetricInfo("lower", 0.0, "power cost"),
    "makespan": MetricInfo("lower", 0.1, "makespan", " s"),
    "use": MetricInfo("higher", 0.002, "{} utilization", " %", 100),
    "stranded": MetricInfo("lower", 0.005, "stranded {}", " %", 100),
    "packing": MetricInfo("higher", 0.005, "packing density", " %", 100),
    "imbalance": MetricInfo("lower", 0.005, "{} imbalance", " %", 100),
    "headroom": MetricInfo("higher", 0.005, "{} headroom", " %", 100),
    EXPOSED_NODE: MetricInfo("lower", 0.02, "node failure exposure", " %", 100),
    EXPOSED_ZONE: MetricInfo("lower", 0.02, "zone failure exposure", " %", 100),
    OUTAGES: MetricInfo("lower", 0.5, "service outage count"),
    "broken_affinity": MetricInfo("lower", 0.005, "affinity violation rate", " %", 100),
    "peak": MetricInfo("lower", 0.01, "peak {} load", " times the mean"),
    "fairness": MetricInfo("higher", 0.005, "{} fairness index"),
    "waiting": MetricInfo("lower", text="pending task count"),
    "compaction": MetricInfo("lower", text="compaction", unit=" %", factor=100),
    "inflation": MetricInfo("higher", text="inflation factor"),
    "regret": MetricInfo("lower", text="regret", unit=" %", factor=100),
    "decision": MetricInfo("lower"),
    "run": MetricInfo("lower"),
    "nodes": MetricInfo("", text="active node count"),
    "tasks": MetricInfo("", text="task count"),
    "placed": MetricInfo("", text="placement count"),
}
#: The entries whose metrics no plugin may give. Never add one: a plugin may have had the name of a new metric first.
_RESERVED = {*(JOB_KINDS - {"resizes", "size"}), *LOST_WORK, *ESTIMATES, *EXCESS, "unserved_time", "unfinished_work"}
_RESERVED |= {"pending", "unmet", "allocation", "fragmentation", "goal_cost", "restarts", "moves", "disruption", "run"}
_RESERVED |= {"stranded", "packing", "imbalance", "headroom", "peak", "fairness", "waiting", "regret", "decision"}
_RESERVED |= {"nodes", "tasks", "placed", "pending_seconds_p99", "completion_seconds_mean", "completion_seconds_p99"}
_RESERVED |= {"wait_seconds_mean", "wait_seconds_max", "queued_seconds_mean", "queued_seconds_max", "slowdown_mean"}
_RESERVED |= {"slowdown_user_max", "share_user_min"}
#: {rest of a metric's name: text}
_PARTS = {
    "cpu": "CPU",
    "tasks": "task",
    "density": "task density",
    "measured_cpu": "measured CPU",
    "measured_memory": "measured memory",
}


@cache
def metric_info(metric: str, own: str | None = None) -> MetricInfo:
    """Return what is known about a metric. `own` is the direction of a custom metric, whose name means nothing."""
    kind, _, rest = metric.partition("_")
    if kind == OUTAGES:
        kind = metric  # It has no variants, so a longer name is that of a plugin.
    ordered = [name for name, info in _METRICS.items() if info.floor is not None]
    order = next((ordered.index(name) for name in (metric, kind) if name in ordered), len(ordered))
    if own is not None:
        return MetricInfo(own, text=metric, kind=f"own {metric}", family=f"own {metric}", order=order)
    info = _METRICS.get(metric) or _METRICS.get(kind) or MetricInfo("")
    text = info.text.format(_PARTS.get(rest, rest.removeprefix("seconds_"))) or metric
    family, period = _FAMILIES.get(kind, kind), _PERIODS.get(kind, Period.AVERAGES)
    return info._replace(text=text, kind=kind, family=family, resource=rest, period=period, order=order)


def is_reserved(metric: str) -> bool:
    """Return whether a built-in metric keeps its name if a plugin gives it too. Otherwise the plugin does."""
    return (metric if metric in _METRICS else metric_info(metric).kind) in _RESERVED


def has_jobs(metrics: Collection[str]) -> bool:
    """Return whether these are the metrics of a workload with jobs."""
    return "wait_seconds_mean" in metrics


def hidden_prices(
    metrics: Iterable[str], pairs: Sequence[tuple[Mapping[str, float], Mapping[str, float]]], *, has_speeds: bool
) -> list[str]:
    """Return the metrics that get worse if an arm improves these ones only through the sizes or speeds of jobs.

    There are none unless the sizes of elastic jobs, or the times of jobs on their nodes, differ in a pair of runs.
    """
    words = {metric_info(name).kind for name in metrics}
    if any("size_efficiency" in old and old.get("size_mean") != new.get("size_mean") for old, new in pairs):
        return sorted({_PRICES_OF_SIZES[word] for word in words & _PRICES_OF_SIZES.keys()})
    is_as_long = all(math.isclose(_seconds_on_nodes(old), _seconds_on_nodes(new), rel_tol=1e-6) for old, new in pairs)
    gains = words & _OF_HELD_NODES or (has_speeds and "use" in words)  # Slow work counts as use, unlike lost work.
    return ["completion_seconds_mean"] if gains and not is_as_long else []


def _seconds_on_nodes(metrics: Mapping[str, float]) -> float:
    queued = metrics.get("queued_seconds_mean")
    return 0.0 if queued is None else metrics["completion_seconds_mean"] - queued


def require_comparable(name: str, text: str) -> None:
    """Raise `InvalidSpec` for a metric that depends on the machine; `text` says where the user named it."""
    if name in ADVISORY or name in {_without_units(metric) for metric in ADVISORY}:
        raise api.InvalidSpec(
            f"{text}: {name} depends on the machine and its load, so its differences are noise; "
            "'swarmlab bench scheduler --strategy NAME' measures the time of decisions"
        )


def find_metric(name: str, metrics: Iterable[str]) -> str:
    """Return the metric with this name. Units may be left out: `pending_p99` is `pending_seconds_p99`.

    Raises:
        InvalidSpec: No metric has this name.
    """
    known = sorted(metrics)
    if found := expand_metric(name, known):
        return found
    if name == "broken_affinity":
        raise api.InvalidSpec(
            "metric 'broken_affinity': an arm has no weighted terms, wanted: such terms in all arms. To judge a plugin "
            "that adds terms, give it the hook swarmlab_measure, which then measures all arms"
        )
    if name == EXPOSED_ZONE and EXPOSED_NODE in known:
        raise api.InvalidSpec(
            f"metric {name!r}: the nodes have fewer than two zones, wanted: different values of the node label `zone`"
        )
    if name in ESTIMATES:
        raise api.InvalidSpec(
            f"no run has a metric {name!r}, wanted: finished runs of tasks that reserve resources (for inflation, no "
            "elastic ones); add reservations, or choose another metric"
        )
    hint = api.did_you_mean(get_close_matches(name, known, n=3)) or "."
    raise api.InvalidSpec(f"no run has a metric {name!r}{hint} There are: {', '.join(known)}")


def expand_metric(name: str, metrics: Collection[str]) -> str:
    """Return the same as `find_metric`, but nothing in place of its error."""
    found = [name] if name in metrics else [metric for metric in metrics if _without_units(metric) == name]
    return found[0] if len(found) == 1 else ""


def _without_units(metric: str) -> str:
    return "_".join(text for text in metric.split("_") if text not in UNITS)


def measure_of(metric: str) -> Measure | None:
    """Return the rule for a metric, or None if it has no better direction, such as the number of tasks."""
    info = metric_info(metric)
    return Measure(metric, info.better, info.floor or 0.0) if info.better else None


def parse_measures(words: Iterable[str], *, has_own: bool = False) -> tuple[Measure, ...]:
    """Parse the values of `--metric`: `NAME`, or `NAME:lower` and `NAME:higher` for metrics without a known direction.

    `has_own`: a plugin has `swarmlab_measure`, so only the runs show all names and directions.

    Raises:
        InvalidSpec: The better direction of a metric is unknown.
    """
    found = []
    for text in words:
        name, sign, direction = text.partition(":")
        require_comparable(name, f"metric {text!r}")
        known = measure_of(name)
        wanted = f"{name}:lower or {name}:higher"
        if sign and direction not in ("lower", "higher"):
            raise api.InvalidSpec(f"metric {text!r}, wanted: {wanted}")
        if not sign and has_own:
            found.append(Measure(name, "", known.floor if known else 0.0, counts=True))
            continue
        if not sign and known is None and name not in NEUTRAL:
            near = get_close_matches(name, [*_METRICS, *NEUTRAL], n=3)
            hint = api.did_you_mean(near) or "; 'swarmlab help metrics' lists all."
            raise api.InvalidSpec(f"there is no metric {name!r}{hint} For one of a plugin, write {wanted}")
        if not sign and known is None:
            raise api.InvalidSpec(f"metric {name!r} has no known better direction, wanted: {wanted}")
        found.append(
            Measure(name, direction or (known.better if known else ""), known.floor if known else 0.0, counts=True)
        )
    return tuple(found)
