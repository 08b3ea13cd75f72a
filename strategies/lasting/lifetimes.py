"""Lifetime forecast: how long tasks will still run, and how long nodes stay in use.

The estimate is a life table (Cutler and Ederer, 1958). For each age class (a range of ages), it has the hazard: of the
tasks that reach the class, the fraction that end in it. Running tasks count for the classes that they have passed.

Small samples are unreliable, so each table has a prior. The prior of a service is the table of its task size (its
reservation), and the prior of a size is the table of all tasks. A declared run time replaces the table of the size.
"""

import math
from collections.abc import Hashable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from swarmlab.plugin import (
    AGE_CLASSES,
    SECOND,
    ClusterView,
    Floats,
    Group,
    Ints,
    Reservation,
    RunTimes,
    declared_run_time,
)

#: Boundaries of the age classes, in seconds.
_LIMITS = np.array([*AGE_CLASSES, 2 * AGE_CLASSES[-1]], np.float64)
_STARTS, _WIDTHS = _LIMITS[:-1], np.diff(_LIMITS)
#: The future times that a forecast has probabilities for, in seconds from now: the midpoints of the age classes of the
#: first twelve days.
AHEAD = (_STARTS + _WIDTHS / 2)[:21]
#: Time constant of the discount, in seconds. Time this far ahead has the weight 1/e, since other tasks arrive by then.
HORIZON = 24 * 3600
#: The discounted duration that each time in `AHEAD` represents, in seconds.
WEIGHTS = _WIDTHS[: len(AHEAD)] * np.exp(-AHEAD / HORIZON)
#: Prior probability that a task ends in an age class, without any data: half of the tasks reach twice their age.
_PRIOR_HAZARD = 0.5
#: Prior probability that a task with a declared run time ends in an earlier age class, and in the declared class.
_EARLY, _ON_TIME = 0.01, 0.95
#: Weight of a life table's prior, in tasks: the first for the overall table and for a service, the second for a size.
_PRIOR_WEIGHT, _SIZE_PRIOR_WEIGHT = 2, 10
#: Threshold, in standard deviations, of the test that tasks do not end at the same rate at every age.
_SIGNIFICANT = 5


class _TaskClasses(NamedTuple):
    """Classes of tasks that share a life table. Each array has one entry per class."""

    #: The class's row in the `_AgeCounts` of task sizes, and its row in the `_AgeCounts` of services.
    size: Ints
    service: Ints
    #: Declared run time in nanoseconds; 0 if none is declared.
    declared: Ints


class _AgeCounts:
    """Task counts by age class, with a row for each task size or each service. The last row is for unknown keys."""

    def __init__(self, keys: Iterable[Hashable], history: Mapping[Any, RunTimes]) -> None:
        #: {task size or service name: its row}
        self.rows = {key: row for row, key in enumerate(dict.fromkeys((*keys, *history)))}
        #: Tasks that have ended in each age class.
        self.ended = np.zeros((len(self.rows) + 1, len(_STARTS)))
        self.ended[[self.rows[key] for key in history]] = _rows(times.ended for times in history.values())
        #: For each age class, the sum over the running tasks of the fraction of the class that they have survived.
        self.passed = np.zeros_like(self.ended)

    def find_rows(self, keys: Iterable[Hashable]) -> Ints:
        """Return the row of each key."""
        return np.array([self.rows.get(key, len(self.rows)) for key in keys], np.int64)


class LifetimeForecast:
    """Forecast of how long the tasks of one view will still run, and when each node will be empty.

    Tasks that are tied to their node, as those of a global service or a DaemonSet, are left out: they do not keep a
    node in use.
    """

    def __init__(self, view: ClusterView) -> None:
        history, tasks = view.run_times, view.stored_tasks
        is_guest = tasks.is_guest
        #: The number of active tasks on each node, including tasks that are tied to the node.
        self.counts = np.bincount(tasks.node, minlength=len(view.nodes))
        #: The node index of each task in the forecast. Tasks that are tied to their node are left out.
        self.nodes: Ints = tasks.node[is_guest]
        self._ages = tasks.run_time[is_guest] / SECOND
        self._created = (view.now - tasks.age[is_guest]) // SECOND

        size_indexes, reservations = tasks.by_reservation
        sizes = [*map(size_of, reservations)]
        self._sizes = _AgeCounts(sizes, {size_of(times.reservation): times for times in history.sizes})
        size_rows = self._sizes.find_rows(sizes)[size_indexes[is_guest]]

        service_indexes, service_ids = tasks.by_service
        services = [view.services.get(each) if each else None for each in service_ids]
        names = [service.name if service else "" for service in services]
        self._services = _AgeCounts(filter(None, names), history.services)
        service_indexes = service_indexes[is_guest]
        service_rows = self._services.find_rows(names)[service_indexes]
        declared = np.array([_find_declared(service.labels) if service else 0 for service in services], np.int64)

        self._task_classes, firsts = _number_distinct(size_rows, service_rows)
        self._classes = _TaskClasses(size_rows[firsts], service_rows[firsts], declared[service_indexes[firsts]])
        spent = np.zeros((len(firsts), len(_STARTS)))
        _apply_at(np.add, spent, self._task_classes, np.clip(self._ages[:, None] - _STARTS, 0, _WIDTHS))
        _apply_at(np.add, self._sizes.passed, self._classes.size, spent / _WIDTHS)
        _apply_at(np.add, self._services.passed, self._classes.service, spent / _WIDTHS)
        self._services.passed[-1] = 0  # Tasks without a service are unrelated, so do not pool their ages.

        ended = _rows(times.ended for times in history.sizes).sum(axis=0)
        seconds = _rows(times.seconds for times in history.sizes).sum(axis=0) + spent.sum(axis=0)
        self._overall = _ending_shares(ended, spent.sum(axis=0) / _WIDTHS, _PRIOR_HAZARD, _PRIOR_WEIGHT)
        self._is_informative = _depends_on_age(ended, seconds) or bool(self._classes.declared.any())

    @cached_property
    def running(self) -> Floats:
        """[task of `nodes`, time of `AHEAD`]: the probability that the task is still running."""
        return _still_running(self._life_tables(self._classes), self._task_classes, self._ages)

    @cached_property
    def empty(self) -> Floats:
        """[node, time of `AHEAD`]: the probability that all tasks of the node have ended.

        Tasks created in the same second tend to end together, so only the longest-lived of them on a node counts.
        """
        batches, firsts = _number_distinct(self._created, self.nodes)
        longest = np.zeros((len(firsts), len(AHEAD)))
        _apply_at(np.maximum, longest, batches, self.running)
        empty = np.ones((len(self.counts), len(AHEAD)))
        _apply_at(np.multiply, empty, self.nodes[firsts], 1 - longest)
        return empty

    def is_informative(self, group: Group) -> bool:
        """Return whether the forecast is useful: run times are declared, or the rate of task ends varies by age."""
        return self._is_informative or declared_run_time(group.labels) is not None

    def running_of(self, group: Group) -> Floats:
        """Return for each time in `AHEAD` the probability that a new task of the group is still running."""
        size = self._sizes.find_rows([size_of(group.reservation)])
        service = self._services.find_rows([group.service_name if group.service else ""])
        table = self._life_tables(_TaskClasses(size, service, np.array([_find_declared(group.labels)])))
        found: Floats = np.interp(AHEAD, _LIMITS, table[0])
        return found

    def _life_tables(self, classes: _TaskClasses) -> Floats:
        """Return [task class, age in `_LIMITS`]: the fraction of the tasks that survive to that age."""
        sizes, services = self._sizes, self._services
        shares = _ending_shares(
            sizes.ended[classes.size], sizes.passed[classes.size], self._overall, _SIZE_PRIOR_WEIGHT
        )
        if classes.declared.any():
            due = np.searchsorted(_STARTS, classes.declared / SECOND, side="right")[:, None] - 1
            age_classes = np.arange(len(_STARTS))
            declared = np.where(age_classes < due, _EARLY, np.where(age_classes == due, _ON_TIME, _PRIOR_HAZARD))
            shares = np.where(classes.declared[:, None] > 0, declared, shares)
        shares = _ending_shares(
            services.ended[classes.service], services.passed[classes.service], shares, _PRIOR_WEIGHT
        )
        return np.concatenate([np.ones((len(shares), 1)), np.cumprod(1 - shares, axis=1)], axis=1)


def expected_seconds(chances: Floats) -> Floats:
    """Return the expected discounted seconds for which a condition holds, from its probabilities at `AHEAD`."""
    # Avoid a matrix product, whose last digits differ between processors.
    found: Floats = (chances * WEIGHTS).sum(axis=-1)
    return found


def size_of(reservation: Reservation) -> Hashable:
    """Return a hashable key that is equal for equal reservations."""
    return reservation.nano_cpus, reservation.memory_bytes, *reservation.generic.items(), *reservation.devices.items()


def _find_declared(labels: Mapping[str, str]) -> int:
    return declared_run_time(labels) or 0


def _number_distinct(major: Ints, minor: Ints) -> tuple[Ints, Ints]:
    """Number the distinct (major, minor) pairs in order of first occurrence.

    Return the number of each entry's pair, and the index at which each distinct pair first occurs.
    """
    keys = major * (minor.max(initial=0) + 1) + minor
    _, firsts, numbers = np.unique(keys, return_index=True, return_inverse=True)
    order = firsts.argsort()
    return order.argsort()[numbers], firsts[order]


def _apply_at(operation: np.ufunc, target: Floats, rows: Ints, values: Floats) -> None:
    """Combine `values[i]` into `target[rows[i]]` in place. `ufunc.at` is several times faster on flat arrays."""
    width = target.shape[1]
    operation.at(target.reshape(-1), (rows[:, None] * width + np.arange(width)).reshape(-1), values.reshape(-1))


def _rows(rows: Iterable[Sequence[float] | Floats]) -> Floats:
    return np.array(list(rows), np.float64).reshape(-1, len(_STARTS))


def _ending_shares(ended: Floats, passed: Floats, before: Floats | float, weight: int) -> Floats:
    """Return the hazard of each age class: the fraction of the tasks reaching it that end in it.

    `before` is the prior hazard, which counts as `weight` observed tasks.
    """
    reached = np.cumsum(ended[..., ::-1], axis=-1)[..., ::-1] + passed
    return np.minimum((ended + weight * before) / (reached + weight), 1 - 1e-6)


def _still_running(tables: Floats, rows: Ints, ages: Floats) -> Floats:
    """Return [task, time of `AHEAD`]: the probability that it still runs. `rows`: each task's row in `tables`."""
    # Treat a task beyond the start of the last age class as if it had just reached that class.
    times = np.minimum(ages, _STARTS[-1])[:, None] + np.concatenate([[0], AHEAD])
    classes = np.searchsorted(_STARTS, times, side="right") - 1
    cells = rows[:, None] * tables.shape[1] + classes
    first, last = tables.take(cells), tables.take(cells + 1)
    reached = first + (last - first) * (times - _STARTS[classes]) / _WIDTHS[classes]
    found: Floats = reached[:, 1:] / reached[:, :1]
    return found


def _depends_on_age(ended: Floats, seconds: Floats) -> bool:
    """Return whether a likelihood-ratio test rejects the hypothesis that tasks of all ages end at the same rate."""
    seen = (ended > 0) & (seconds > 0)
    if not seen.any():
        return False
    expected = seconds * ended.sum() / seconds.sum()
    statistic = 2 * float((ended[seen] * np.log(ended[seen] / expected[seen])).sum())
    degrees = max(1.0, float(np.minimum(expected, 1).sum()))
    return statistic > degrees + _SIGNIFICANT * math.sqrt(2 * degrees)


class ForecastCache:
    """Caches the forecast of the latest view, because `score` is called for many what-if branches of one view."""

    def __init__(self) -> None:
        self._last: tuple[int, LifetimeForecast] | None = None

    def of(self, view: ClusterView) -> LifetimeForecast:
        if self._last is None or self._last[0] != view.serial:
            self._last = view.serial, LifetimeForecast(view)
        return self._last[1]
