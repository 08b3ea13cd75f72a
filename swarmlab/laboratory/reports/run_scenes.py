"""Joins the scenes of runs for a page: the same workload with several strategies, side by side."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.ab.summary import join_texts
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.meters.scene_observer import SceneObserver
from swarmlab.laboratory.experiment.runs import Arm, Interrupted, RunResult, RunScene
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports.mean_charts import choose_chart_metrics
from swarmlab.laboratory.reports.overview import find_first_winner
from swarmlab.laboratory.reports.scene_charts import clip, scene_charts
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.serving.page import Scene, join_scenes

#: As `Run.metrics`, this leaves out the costly metrics. They have no values over time.
_CHEAP = ("moves",)


class _RecordedRun(NamedTuple):
    """A run with its scene."""

    scene: Scene
    series: dict[str, Sequence[tuple[float, float]]]
    #: The scene shows the cluster of this second at its start.
    opening: float = 0.0


def scenario_scene(results: Sequence[RunResult]) -> Scene:
    """Return the scene of the runs of a scenario, with a panel for each. Raises the same as `record_runs`."""
    # A strategy that moves tasks stands beside the one that it is compared with, on the right.
    ordered = sorted(results, key=lambda result: (result.metrics["moves"] > 0, result.run.strategy))
    runs = [_recorded_run(result.run.strategy, result) for result in ordered]
    for run in runs:
        run.series.pop("restarts", None)  # The summary of a scenario has another count by this name.
    return _join(runs)


def record_runs(results: Mapping[str, RunResult], judged: Sequence[str] = ()) -> Scene:
    """Return a scene with a panel for each run of one workload and seed. A run without a scene is repeated.

    Args:
        results: {name of the panel: result of the run}
        judged: As for `scene_charts`.

    Raises:
        TooLarge: A run has too many nodes or changes.
        StateError: A run has no scene to show, or does not make the same decisions again.
        NotFound: A file of the run no longer exists.
    """
    return _join([_to_panel(name, result) for name, result in results.items()], judged, _list_custom(results.values()))


def trial_scene(report: TrialReport, outcomes: Mapping[str, Mapping[int, RunResult]]) -> Scene | str:
    """Return the scene of all arms at one seed, or else why there is none.

    The baseline and the winner for the first objective come first. The scene's name says which arms it lacks, and why.
    """
    winner = find_first_winner(report)
    arms = sorted(report.plan.arms, key=lambda arm: (arm.name != winner.baseline, arm.name != winner.candidate))
    seeds = Counter(seed for arm in arms if not arm.ref for seed in outcomes[arm.name])
    seed = min(seeds, key=lambda seed: (-seeds[seed], seed), default=0)
    runs: dict[str, _RecordedRun] = {}
    reasons: dict[str, str] = {}
    for arm in arms:
        try:
            runs[arm.name] = _record_arm(arm, outcomes[arm.name], seed)
        except Interrupted:
            return "its recording was interrupted"
        except api.SwarmlabError as error:
            reasons[arm.name] = str(error)
    if len(runs) < 2:
        return next(iter(reasons.values()))
    scene = _join(
        list(runs.values()),
        choose_chart_metrics(report.comparisons) if len(report.comparisons) > 1 else winner.deciding_metrics,
        _list_custom(outcomes[name][seed] for name in runs),
    )
    missing = [f"There is no playback of {name}: {reason}." for name, reason in reasons.items()]
    return replace(scene, name=" ".join([f"{join_texts(list(runs))} at seed {seed}.", *missing]))


def _record_arm(arm: Arm, results: Mapping[int, RunResult], seed: int) -> _RecordedRun:
    if arm.ref:
        raise api.StateError(f"{arm.name} runs another version of swarmlab")
    if seed not in results:
        raise api.StateError(f"{arm.name} has no result at seed {seed}")
    return _to_panel(arm.name, results[seed])


def _to_panel(name: str, result: RunResult) -> _RecordedRun:
    """Return the run with this name above its panel, and with a line for each metric."""
    run = _recorded_run(name, result)
    scene = replace(run.scene, panels=(replace(run.scene.panels[0], strategy=name),))
    # A metric without values over time is a level line.
    levels = {metric: [(run.opening, value)] for metric, value in result.metrics.items()}
    return run._replace(scene=scene, series={**levels, **run.series})


def _list_custom(results: Iterable[RunResult]) -> set[str]:
    """Return the names of the custom metrics."""
    return {name for result in results for name in result.directions}


def _join(runs: Sequence[_RecordedRun], judged: Sequence[str] = (), own: Collection[str] = ()) -> Scene:
    scene = join_scenes([run.scene for run in runs])
    return replace(scene, charts=scene_charts([clip(run.series, run.opening, scene.end) for run in runs], judged, own))


def _recorded_run(name: str, result: RunResult) -> _RecordedRun:
    recorded = result.scene or repeat_scene(name, result)
    if recorded.refusal:
        raise api.StateError(recorded.refusal)
    # The moves of the result's series include those of the warm-up, unlike the metric and the recorded series.
    own = {metric: tuple(zip(result.at, values, strict=True)) for metric, values in result.series.items()}
    return _RecordedRun(msgspec.json.decode(recorded.json, type=Scene), {**own, **recorded.series}, recorded.opening)


def repeat_scene(name: str, result: RunResult) -> RunScene:
    """Return the scene of a result that has none, such as one from a folder."""
    observer = SceneObserver(result.run, of_scenario=is_scenario(result.run.workload), strict=True)
    run = replace(result.run, metrics=_CHEAP, samples=False, scene=False, period_tables=False)
    if simulate(run, watch=observer.follow, on_end=observer.mark_end).log_sha256 != result.log_sha256:
        raise api.StateError(
            f"{name}: the repeated run decides otherwise, since an input file, the strategy or swarmlab has changed"
        )
    return observer.read()
