"""Joins the scenes of runs for a page: the same workload with several strategies, side by side."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.meters.scene_observer import SceneObserver, check_length
from swarmlab.laboratory.experiment.runs import Interrupted, RunResult, RunScene
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.reports.scene_charts import Series, clip, scene_charts
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.serving.page import Scene, join_scenes

#: As `Run.metrics`, this leaves out the costly metrics. They have no values over time.
_CHEAP = ("moves",)


class _RecordedRun(NamedTuple):
    """A run with its scene."""

    scene: Scene
    series: Series
    #: The scene shows the cluster of this second at its start.
    opening: float = 0.0


def scenario_scene(results: Sequence[RunResult]) -> Scene:
    """Return the scene of the runs of a scenario, with a panel for each. Raises the same as `record_runs`."""
    # A strategy that moves tasks stands beside the one that it is compared with, on the right.
    ordered = sorted(results, key=lambda result: (result.metrics["moves"] > 0, result.run.strategy))
    return _join([_recorded_run(result.run.strategy, result) for result in ordered])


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
    runs = []
    for name, result in results.items():
        run = _recorded_run(name, result)
        check_length(sum(not change.stays for change in run.scene.panels[0].changes))
        scene = replace(run.scene, panels=(replace(run.scene.panels[0], strategy=name),))
        # A metric without values over time is a level line.
        levels = {metric: [(run.opening, value)] for metric, value in result.metrics.items()}
        runs.append(run._replace(scene=scene, series={**levels, **run.series}))
    return _join(runs, judged, {name for result in results.values() for name in result.directions})


def trial_scene(report: TrialReport, outcomes: Mapping[str, Mapping[int, RunResult]]) -> Scene | str:
    """Return the scene of the first candidate and its baseline at the first seed, or else why there is none."""
    baseline = next(arm for arm in report.plan.baselines if arm.name == report.comparisons[0].baseline)
    candidate = report.plan.candidates[0]
    for arm in (baseline, candidate):
        if arm.ref:
            return f"{arm.name} runs another version of swarmlab"
    seed = min(outcomes[baseline.name].keys() & outcomes[candidate.name].keys(), default=None)
    if seed is None:
        return "no seed has results of both"
    results = {arm.name: outcomes[arm.name][seed] for arm in (baseline, candidate)}
    try:
        scene = record_runs(results, report.comparisons[0].deciding_metrics)
        return replace(scene, name=f"{baseline.name} and {candidate.name} at seed {seed}.")
    except Interrupted:
        return "its recording was interrupted"
    except api.SwarmlabError as error:
        return str(error)


def _join(runs: Sequence[_RecordedRun], judged: Sequence[str] = (), own: Collection[str] = ()) -> Scene:
    scene = join_scenes([run.scene for run in runs])
    return replace(scene, charts=scene_charts([clip(run.series, run.opening, scene.end) for run in runs], judged, own))


def _recorded_run(name: str, result: RunResult) -> _RecordedRun:
    recorded = result.scene or _repeat(name, result)
    if recorded.refusal:
        raise api.StateError(recorded.refusal)
    own = {metric: tuple(zip(result.at, values, strict=True)) for metric, values in result.series.items()}
    return _RecordedRun(msgspec.json.decode(recorded.json, type=Scene), {**recorded.series, **own}, recorded.opening)


def _repeat(name: str, result: RunResult) -> RunScene:
    """Return the scene of a result that has none, such as one from a folder."""
    observer = SceneObserver(result.run, of_scenario=is_scenario(result.run.workload), strict=True)
    run = replace(result.run, metrics=_CHEAP, samples=False, scene=False)
    if simulate(run, watch=observer.follow, on_end=observer.mark_end).log_sha256 != result.log_sha256:
        raise api.StateError(
            f"{name}: the repeated run decides otherwise, since an input file, the strategy or swarmlab has changed"
        )
    return observer.read()
