"""Lifetime forecast: how long tasks will still run, and how long nodes stay in use.

The estimate is a life table (Cutler and Ederer, 1958): for each age class, the share of the tasks that reach it and
end in it. Running tasks count for the classes that they have passed. Few tasks say little, so the table of a service
begins as that of its size, and that of a size as that of all tasks. A declared run time replaces the size.
"""

import math
from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import (
    AGE_CLASSES,
    SECOND,
    ClusterView,
    Duration,
    Floats,
    Group,
    Instant,
    Ints,
    Reservation,
    RunTimes,
    ServiceView,
    TaskView,
    declared_run_time,
)

#: Limits of the age classes, in seconds.
_LIMITS = np.array([*AGE_CLASSES, 2 * AGE_CLASSES[-1]], np.float64)
_STARTS, _WIDTHS = _LIMITS[:-1], np.diff(_LIMITS)
#: Times ahead for which a forecast has chances, in seconds: the middles of the age classes of the first twelve days.
AHEAD = (_STARTS + _WIDTHS / 2)[:21]
#: A second that is so far ahead counts 1/e: until then, other tasks arrive.
HORIZON = 24 * 3600
#: Seconds that each of `AHEAD` stands for.
WEIGHTS = _WIDTHS[: len(AHEAD)] * np.exp(-AHEAD / HORIZON)
#: Share of tasks that end in an age class, before any was seen: half of them reach twice their age.
_UNKNOWN = 0.5
#: The same with a declared run time: before its age class, and in it.
_EARLY, _ON_TIME = 0.01, 0.95
#: Tasks that the beginning of a table counts for: of all tasks and of a service, and of a size.
_FEW, _SEVERAL = 2, 10
#: Standard deviations by which the ends must differ from those of tasks that end by chance at any age.
_SIGNIFICANT = 5


class _TaskClass(NamedTuple):
    """Tasks with one life table."""

    #: Name of the service; empty if they have none.
    service: str
    size: Hashable
    declared: Duration | None


class LifetimeForecast:
    """Forecast for one view. Creating it reads all tasks.

    Tasks that belong to their node, as of a global service or a DaemonSet, are left out: they keep none in use.
    """

    def __init__(self, view: ClusterView) -> None:
        self._history, nodes, services = view.run_times, view.nodes, view.services
        active = [
            (task, at) for task in view.all_tasks() if task.active and (at := nodes.index(task.node_id)) is not None
        ]
        #: Active tasks of each node, with those that belong to it.
        self.counts = np.bincount([at for _, at in active], minlength=len(nodes))
        active = [(task, at) for task, at in active if not _is_node_bound(services.get(task.service))]
        #: Tasks that keep nodes in use, and the index of the node of each.
        self.tasks: Sequence[TaskView] = [task for task, _ in active]
        self.nodes: Ints = np.array([at for _, at in active], np.int64)
        classes: dict[_TaskClass, int] = {}
        own = [classes.setdefault(_class_of(task, services.get(task.service)), len(classes)) for task in self.tasks]
        rows, ages = np.array(own, np.int64), np.array([task.run_time for task in self.tasks]) / SECOND
        spent = np.zeros((len(classes), len(_STARTS)))
        np.add.at(spent, rows, np.clip(ages[:, None] - _STARTS, 0, _WIDTHS))
        #: {size or name of a service: the share of each age class that its running tasks have passed, added up}
        self._passed: dict[Hashable, Floats] = {}
        for task_class, passed in zip(classes, spent / _WIDTHS, strict=True):
            for key in (task_class.size, task_class.service) if task_class.service else (task_class.size,):
                self._passed[key] = self._passed.get(key, 0) + passed
        self._sizes = {size_of(times.reservation): times for times in self._history.sizes}
        ended = _rows(times.ended for times in self._history.sizes).sum(axis=0)
        seconds = _rows(times.seconds for times in self._history.sizes).sum(axis=0) + spent.sum(axis=0)
        self._overall = _ending_shares(ended, spent.sum(axis=0) / _WIDTHS, _UNKNOWN, _FEW)
        self._is_informative = _depends_on_age(ended, seconds) or any(one.declared for one in classes)
        #: For each of `tasks` and `AHEAD`: the chance that it still runs.
        self.running = _still_running(self._life_tables(list(classes)), rows, ages)
        #: For each node and each of `AHEAD`: the chance that all of its tasks have ended.
        self.empty = self._chances_of_empty(len(nodes), view.now)

    def is_informative(self, group: Group) -> bool:
        """Return whether run times are declared, or the ends of tasks depend on their age."""
        return self._is_informative or declared_run_time(group.labels) is not None

    def running_of(self, group: Group) -> Floats:
        """Return for each of `AHEAD` the chance that a new task of the group still runs."""
        name = group.service_name if group.service else ""
        table = self._life_tables([_TaskClass(name, size_of(group.reservation), declared_run_time(group.labels))])
        found: Floats = np.interp(AHEAD, _LIMITS, table[0])
        return found

    def _life_tables(self, classes: Sequence[_TaskClass]) -> Floats:
        """Return for each class and each of `_LIMITS` the share of the tasks that reach this age."""
        none, zeros = RunTimes(), np.zeros(len(_STARTS))
        shares = _ending_shares(
            _rows(self._sizes.get(one.size, none).ended for one in classes),
            _rows(self._passed.get(one.size, zeros) for one in classes),
            self._overall,
            _SEVERAL,
        )
        for row, one in enumerate(classes):
            if one.declared is not None:
                due = int(np.searchsorted(_STARTS, one.declared / SECOND, side="right")) - 1
                shares[row, :due], shares[row, due], shares[row, due + 1 :] = _EARLY, _ON_TIME, _UNKNOWN
        shares = _ending_shares(
            _rows(self._history.services.get(one.service, none).ended for one in classes),
            _rows(self._passed.get(one.service, zeros) for one in classes),
            shares,
            _FEW,
        )
        return np.concatenate([np.ones((len(classes), 1)), np.cumprod(1 - shares, axis=1)], axis=1)

    def _chances_of_empty(self, count: int, now: Instant) -> Floats:
        """Tasks created in one second tend to end together. So on a node, only the longest of them counts."""
        batches: dict[tuple[int, int], int] = {}
        keys = zip(self.nodes.tolist(), ((now - task.age) // SECOND for task in self.tasks), strict=True)
        own = np.array([batches.setdefault(key, len(batches)) for key in keys], np.int64)
        longest = np.zeros((len(batches), len(AHEAD)))
        np.maximum.at(longest, own, self.running)
        empty = np.ones((count, len(AHEAD)))
        np.multiply.at(empty, np.array([node for node, _ in batches], np.int64), 1 - longest)
        return empty


def expected_seconds(chances: Floats) -> Floats:
    """Return the weighted time for which something holds, from its chances at `AHEAD` in the last axis."""
    # Not a product of matrices, whose last digits differ between processors.
    found: Floats = (chances * WEIGHTS).sum(axis=-1)
    return found


def _is_node_bound(service: ServiceView | None) -> bool:
    return service is not None and service.is_node_bound


def size_of(reservation: Reservation) -> Hashable:
    """Return a key that equal reservations share."""
    return reservation.nano_cpus, reservation.memory_bytes, *reservation.generic.items(), *reservation.devices.items()


def _class_of(task: TaskView, service: ServiceView | None) -> _TaskClass:
    if service is None:
        return _TaskClass("", size_of(task.reservation), None)
    return _TaskClass(service.name, size_of(task.reservation), declared_run_time(service.labels))


def _rows(rows: Iterable[Sequence[float] | Floats]) -> Floats:
    return np.array(list(rows), np.float64).reshape(-1, len(_STARTS))


def _ending_shares(ended: Floats, passed: Floats, before: Floats | float, weight: int) -> Floats:
    """Return the share of the tasks that end in each age class. The shares `before` count for `weight` tasks."""
    reached = np.cumsum(ended[..., ::-1], axis=-1)[..., ::-1] + passed
    return np.minimum((ended + weight * before) / (reached + weight), 1 - 1e-6)


def _still_running(tables: Floats, rows: Ints, ages: Floats) -> Floats:
    """Return for each task and each of `AHEAD` the chance that it still runs. `rows`: the life table of each task."""
    # Tasks older than the last class are read as if they had just reached it.
    times = np.minimum(ages, _STARTS[-1])[:, None] + np.concatenate([[0], AHEAD])
    classes = np.searchsorted(_STARTS, times, side="right") - 1
    first, last = tables[rows[:, None], classes], tables[rows[:, None], classes + 1]
    reached = first + (last - first) * (times - _STARTS[classes]) / _WIDTHS[classes]
    found: Floats = reached[:, 1:] / reached[:, :1]
    return found


def _depends_on_age(ended: Floats, seconds: Floats) -> bool:
    """Return whether a likelihood-ratio test rejects that tasks of all ages end at one rate."""
    seen = (ended > 0) & (seconds > 0)
    if not seen.any():
        return False
    expected = seconds * ended.sum() / seconds.sum()
    statistic = 2 * float((ended[seen] * np.log(ended[seen] / expected[seen])).sum())
    degrees = max(1.0, float(np.minimum(expected, 1).sum()))
    return statistic > degrees + _SIGNIFICANT * math.sqrt(2 * degrees)


class ForecastCache:
    """The forecast of the last view, for `score`: it is called for many branches of one view."""

    def __init__(self) -> None:
        self._last: tuple[int, LifetimeForecast] | None = None

    def of(self, view: ClusterView) -> LifetimeForecast:
        if self._last is None or self._last[0] != view.serial:
            self._last = view.serial, LifetimeForecast(view)
        return self._last[1]
