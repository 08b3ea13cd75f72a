"""Chooses the aim of a comparison, and finds the metrics that show it."""

from collections.abc import Collection, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Literal, NamedTuple, TypeAlias

from swarmlab import api
from swarmlab.laboratory.experiment.measures import ADVISORY, LOST_WORK, expand_metric, has_jobs

#: The metrics that show one aim, in levels. Those of an earlier level know more, and so outweigh later ones.
AimLevels: TypeAlias = Sequence[Sequence[str]]


class _GeneralAim(NamedTuple):
    """An aim that many metrics show."""

    words: str
    #: Patterns of metrics, as `AimLevels`. A metric that a level names exactly belongs to no other.
    levels: AimLevels


#: Work comes first in both: tasks that the baseline never starts change the load, which is no loss.
GENERAL_AIMS = {
    "spread": _GeneralAim(
        "an even load",
        (
            LOST_WORK,
            ("overloaded_time",),
            ("imbalance_measured_cpu", "imbalance_measured_memory", "headroom_measured_*"),
            ("imbalance_*",),
            ("imbalance_tasks",),
        ),
    ),
    "pack": _GeneralAim("a dense packing", (LOST_WORK, ("node_hours",), ("packing",), ("nodes_used",))),
}
#: First words of the metrics above that describe the load as a share.
SHARES_OF_AIMS = ("imbalance", "headroom", "packing")
#: The aim of a workload with jobs. Shares of the cluster would punish jobs that run faster.
JOB_TIMES = ("completion_seconds_mean:lower", "slowdown_mean:lower")
_WANTED = 'wanted: "spread", "pack", or a metric of the runs with its direction, such as "imbalance_memory:lower"'


class ArmAims(api.Value, frozen=True, kw_only=True):
    """The aims that the parts of an arm declare. Each is "spread", "pack", "METRIC:lower" or "METRIC:higher"."""

    #: {plugin or queue: its aim}
    plugins: Mapping[str, str] = {}
    #: The same for the strategy that moves tasks, and then for the one that places them.
    strategies: Mapping[str, str] = {}
    #: The plugins with the hook `swarmlab_measure`.
    measuring: tuple[str, ...] = ()


class Aim(api.Value, frozen=True, kw_only=True):
    """What decides a comparison."""

    #: Each is as in `ArmAims`, or a value of `--metric`. The candidate must lose in none of them.
    names: tuple[str, ...]
    #: "named" by the user, "declared" by the candidate, or "assumed".
    source: Literal["named", "declared", "assumed"]
    #: The plugins and strategies that it comes from.
    owners: tuple[str, ...] = ()
    #: A clause for each declared aim that these runs cannot show.
    unusable: tuple[str, ...] = ()


class RunMeasures(NamedTuple):
    """What the runs of two arms have measured."""

    #: The metrics that all of them have.
    metrics: Collection[str]
    #: As in `RunResult`.
    directions: Mapping[str, str]
    measured_by: Mapping[str, str]


def choose_aim(baseline: ArmAims, candidate: ArmAims, runs: RunMeasures, usual: str) -> Aim:
    """Return the aim of the candidate's plugins, else that of its own strategy, else assume that of the baseline.

    `usual` is the aim if no part of the baseline declares one.
    """
    unusable: list[str] = []

    def keep_usable(aims: Mapping[str, str]) -> list[tuple[str, str]]:
        for owner, aim in aims.items():
            if not find_levels(aim, runs):
                unusable.append(f"{owner} has the aim {aim!r}, which is not used; {_WANTED}")
        return [(owner, aim) for owner, aim in aims.items() if find_levels(aim, runs)]

    def create(found: Sequence[tuple[str, str]], source: Literal["declared", "assumed"], *more: str) -> Aim:
        return Aim(
            names=tuple(dict.fromkeys([*(aim for _, aim in found), *more])),
            source=source,
            owners=tuple(dict.fromkeys(owner for owner, _ in found if owner)),
            unusable=tuple(dict.fromkeys(unusable)),
        )

    measures = _list_measures(runs)
    of_baseline = set(baseline.measuring) - set(candidate.measuring)
    if found := [pair for pair in measures if pair[0] not in of_baseline] + keep_usable(candidate.plugins):
        return create(found, "declared")
    times = JOB_TIMES if has_jobs(runs.metrics) and usual in GENERAL_AIMS else ()
    own = {name: aim for name, aim in candidate.strategies.items() if baseline.strategies.get(name) != aim}
    if found := keep_usable(own):
        return create(found[:1], "declared", *times)
    if found := measures + keep_usable(baseline.plugins):
        return create(found, "assumed")
    if has_jobs(runs.metrics):
        return create([], "assumed", *(times or [usual]))
    return create(keep_usable(baseline.strategies)[:1] or [("", usual)], "assumed")


def _list_measures(runs: RunMeasures) -> list[tuple[str, str]]:
    """Return (plugin, aim) for each measure of a plugin that has a better direction. A goal's cost is one."""
    found = [
        (runs.measured_by.get(name, ""), f"{name}:{better}")
        for name, better in runs.directions.items()
        if better and name in runs.metrics
    ]
    return [*found, ("", "goal_cost:lower")] if "goal_cost" in runs.metrics else found


def find_levels(aim: str, runs: RunMeasures) -> AimLevels:
    """Return the metrics of the runs that show an aim; nothing if there are none, or if it is no aim."""
    if aim not in GENERAL_AIMS:
        name, _, better = aim.partition(":")
        metric = expand_metric(name, runs.metrics)
        return [[metric]] if metric and metric not in ADVISORY and better in ("lower", "higher") else []
    levels = GENERAL_AIMS[aim].levels
    places = {pattern: place for place, patterns in enumerate(levels) for pattern in patterns}
    found: list[list[str]] = [[] for _ in levels]
    for metric in runs.metrics:
        pattern = metric if metric in places else next((one for one in places if fnmatchcase(metric, one)), "")
        if pattern and metric not in runs.directions:
            found[places[pattern]].append(metric)
    return found
