"""Chooses the aim of a comparison, and finds the metrics that show it."""

from collections.abc import Collection, Mapping, Sequence
from difflib import get_close_matches
from fnmatch import fnmatchcase
from typing import Literal, NamedTuple

from swarmlab import api
from swarmlab.laboratory.experiment.meters.measures import (
    ADVISORY,
    DENSITY,
    EXCESS,
    EXPOSED_NODE,
    LOST_WORK,
    expand_metric,
    has_jobs,
    metric_info,
)
from swarmlab.laboratory.experiment.runs import ArmAims

#: The metrics that show one aim, in levels. Those of an earlier level know more, and so outweigh later ones.
type AimLevels = Sequence[Sequence[str]]


class _GeneralAim(NamedTuple):
    """An aim that many metrics show."""

    words: str
    #: Patterns of metrics, as `AimLevels`. A metric that a level names exactly belongs to no other.
    levels: AimLevels


#: Work comes first in both: tasks that the baseline never starts change the load, which is no loss.
GENERAL_AIMS = {
    "spread": _GeneralAim(
        "load balance",
        (
            LOST_WORK,
            EXCESS,
            ("overloaded_time",),
            ("imbalance_measured_cpu", "imbalance_measured_memory", "headroom_measured_*"),
            ("imbalance_*",),
            (DENSITY, "imbalance_tasks"),
            (EXPOSED_NODE,),  # Only more work outweighs a loss in it.
        ),
    ),
    "pack": _GeneralAim("dense packing", (LOST_WORK, ("node_hours",), ("packing",), ("nodes_used",))),
}
#: Kinds of the metrics above that describe the load as a share.
SHARES_OF_AIMS = ("imbalance", "headroom", "packing")
#: The aim of a workload with jobs. Shares of the cluster would punish jobs that run faster.
JOB_TIMES = ("completion_seconds_mean:lower", "slowdown_mean:lower")
_WANTED = 'wanted: "spread", "pack", or a metric of the runs with its direction, such as "imbalance_memory:lower"'


class Aim(api.Value, frozen=True, kw_only=True):
    """What decides a comparison."""

    #: Each is as in `ArmAims`, or a value of `--metric`. The candidate must lose in none of them.
    names: tuple[str, ...]
    #: "named" by the user, "declared" by the candidate, or "assumed".
    source: Literal["named", "declared", "assumed"]
    #: The plugins and strategies that it comes from.
    owners: tuple[str, ...] = ()
    #: The aims of the workload that are judged beside these.
    beside: tuple[str, ...] = ()
    #: A sentence for each declared aim whose metric these runs lack.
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
    times: tuple[str, ...] = ()
    if has_jobs(runs.metrics):
        times = JOB_TIMES if usual in GENERAL_AIMS else (usual,)

    def keep_usable(aims: Mapping[str, str]) -> list[tuple[str, str]]:
        for owner, aim in aims.items():
            if not find_levels(aim, runs):
                unusable.append(f"{owner} has the objective {aim.partition(':')[0]}, which these runs lack")
        return [(owner, aim) for owner, aim in aims.items() if find_levels(aim, runs)]

    def create(found: Sequence[tuple[str, str]], source: Literal["declared", "assumed"]) -> Aim:
        names = tuple(dict.fromkeys(aim for _, aim in found))
        # An aim about the load says nothing about the jobs that wait for it.
        metrics = [name.partition(":")[0] for name in names]
        kinds = {metric_info(name, runs.directions.get(name)).kind for name in metrics}
        is_about_load = not kinds.isdisjoint((*GENERAL_AIMS, *SHARES_OF_AIMS, "fragmentation"))
        return Aim(
            names=names,
            beside=times if is_about_load else (),
            source=source,
            owners=tuple(dict.fromkeys(owner for owner, _ in found if owner)),
            unusable=tuple(dict.fromkeys(unusable)),
        )

    measures = _list_measures(runs)
    of_baseline = set(baseline.measuring) - set(candidate.measuring)
    if found := [pair for pair in measures if pair[0] not in of_baseline] + keep_usable(candidate.plugins):
        return create(found, "declared")
    own = {name: aim for name, aim in candidate.strategies.items() if baseline.strategies.get(name) != aim}
    if found := keep_usable(own):
        return create(found[:1], "declared")
    if found := measures + keep_usable(baseline.plugins):
        return create(found, "assumed")
    if times:
        return create([("", name) for name in times], "assumed")
    return create(keep_usable(baseline.strategies)[:1] or [("", usual)], "assumed")


def require_known_aims(plugins: Mapping[str, str], metrics: Collection[str]) -> None:
    """Raise InvalidSpec unless the metrics of a run show the aim of each plugin."""
    for plugin, aim in plugins.items():
        if not find_levels(aim, RunMeasures(metrics, {}, {})):
            directed = [f"{name}:{metric_info(name).better or 'lower'}" for name in metrics if name not in ADVISORY]
            near = get_close_matches(aim, [*GENERAL_AIMS, *directed], n=1)
            raise api.InvalidSpec(f"{plugin} declares aim = {aim!r}, {_WANTED}{api.did_you_mean(near)}")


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
        is_replaced = metric == "imbalance_tasks" and DENSITY in runs.metrics
        if pattern and metric not in runs.directions and not is_replaced:
            found[places[pattern]].append(metric)
    return found
