"""Repeats runs, and records the scene that a page shows: the same workload with several strategies, side by side."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, cast

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of, format_duration
from swarmlab.experiment.ab.trial import TrialReport
from swarmlab.experiment.candidate_process import open_catalog
from swarmlab.experiment.reports.scene_charts import Series, TaskSeries, clip, deciding_metrics, scene_charts
from swarmlab.experiment.runs import Interrupted, Run, RunResult
from swarmlab.experiment.simulate import simulate, simulate_scenario
from swarmlab.manager.virtual_cluster import VirtualCluster
from swarmlab.page import Scene, SceneRecorder, join_scenes, strategy_rule
from swarmlab.page.scene import Saying, SlotChange
from swarmlab.plugin import Host, with_default_plugins
from swarmlab.plugin.loading import queue_specs
from swarmlab.sim import load_scenario
from swarmlab.sim.scenes import ScenarioRecording
from swarmlab.store import Committed
from swarmlab.traces.sources import is_scenario

if TYPE_CHECKING:
    from swarmlab.sim import SimCluster

#: A workload is shown in this many steps. What changes within a step moves together.
STEPS = 12
#: Largest run that a page plays: changes of places, and nodes. Two such runs take less than 1 MB.
MOST_CHANGES = 25_000
MOST_NODES = 1_000
#: Of a workload, only what differs at the end of a step counts. Its recording ends at this multiple of the limit.
_UNSEEN = 4
#: With more changes, tasks on nodes have no reasons.
_MOST_REASONS = 3_000
#: As `Run.metrics`, this leaves out the costly metrics. They have no values over time.
_CHEAP = ("moves",)


class _RecordedRun(NamedTuple):
    """A run with its scene."""

    scene: Scene
    result: RunResult
    series: Series
    #: The scene shows the cluster of this second at its start.
    opening: float = 0.0


def record_scenario(setting: Run, strategies: Sequence[str] = ()) -> Scene:
    """Return the scene of a scenario, with a panel for each strategy; without strategies, for those of the file.

    Raises the same as `simulate`.
    """
    names = strategies or sorted(load_scenario(Path(setting.workload)).strategies)
    runs = [_record_scenario(replace(setting, strategy=name)) for name in names]
    if not strategies:
        # A strategy that moves tasks stands beside the one that it is compared with, on the right.
        runs.sort(key=lambda run: run.result.metrics["moves"] > 0)
    return _join(runs)


def record_runs(results: Mapping[str, RunResult], judged: Sequence[str] = ()) -> Scene:
    """Repeat runs of one workload with the same seed, and return a scene with a panel for each.

    Args:
        results: {name of the panel: result of the run}
        judged: As for `scene_charts`.

    Raises:
        TooLarge: A run has too many nodes or changes.
        StateError: A run does not make the same decisions again.
        NotFound: A file of the run no longer exists.
    """
    runs = []
    for name, result in results.items():
        run = _repeat(result.run)
        if run.result.log_sha256 != result.log_sha256:
            raise api.StateError(
                f"{name}: the repeated run decides otherwise, since an input file, the strategy or swarmlab has changed"
            )
        scene = replace(run.scene, panels=(replace(run.scene.panels[0], strategy=name),))
        # A metric without values over time is a level line.
        levels = {metric: [(run.opening, value)] for metric, value in result.metrics.items()}
        runs.append(run._replace(scene=scene, series={**levels, **run.series}))
    return _join(runs, judged)


def trial_scene(report: TrialReport, outcomes: Mapping[str, Mapping[int, RunResult]]) -> Scene | str:
    """Return the scene of the baseline and the first candidate at the first seed, or else why there is none."""
    baseline, candidate = report.plan.arms[:2]
    for arm in (baseline, candidate):
        if arm.ref:
            return f"{arm.name} runs another version of swarmlab"
    seed = min(outcomes[baseline.name].keys() & outcomes[candidate.name].keys(), default=None)
    if seed is None:
        return "no seed has results of both"
    results = {arm.name: outcomes[arm.name][seed] for arm in (baseline, candidate)}
    try:
        scene = record_runs(results, deciding_metrics(report.comparisons[0]))
        return replace(scene, name=f"{baseline.name} and {candidate.name} at seed {seed}.")
    except Interrupted:
        return "its recording was interrupted"
    except api.SwarmlabError as error:
        return str(error)


def _join(runs: Sequence[_RecordedRun], judged: Sequence[str] = ()) -> Scene:
    scene = join_scenes([run.scene for run in runs])
    return replace(scene, charts=scene_charts([clip(run.series, run.opening, scene.end) for run in runs], judged))


def _repeat(run: Run) -> _RecordedRun:
    if not is_scenario(run.workload):
        return _record_workload(run)
    recorded = _record_scenario(run)
    _check_length(sum(not change.stays for change in recorded.scene.panels[0].changes))
    return recorded


@contextmanager
def _open_host(run: Run) -> Iterator[Host]:
    plugins = with_default_plugins(run.plugins)
    with open_catalog([run.strategy, *plugins, *queue_specs(run.queue)], run.limits) as catalog:
        yield Host.load(run.strategy, plugins, dict(run.parameters), strict=True, catalog=catalog, queue=run.queue)


def _record_scenario(run: Run) -> _RecordedRun:
    tasks = TaskSeries(run.warmup)

    def watch(cluster: "VirtualCluster | SimCluster", span: api.Duration) -> None:
        tasks.follow(cluster, span)
        recording.follow(cast("SimCluster", cluster))

    with _open_host(run) as host:
        recording = ScenarioRecording(load_scenario(Path(run.workload)), host)
        result = simulate_scenario(replace(run, metrics=_CHEAP), host, None, None, watch)
    return _RecordedRun(recording.scene(), result, tasks.with_result(result), recording.opening / api.SECOND)


def _record_workload(run: Run) -> _RecordedRun:
    tasks = TaskSeries(run.warmup)
    with _open_host(run) as host:
        recording = _WorkloadRecording(host)

    def watch(cluster: "VirtualCluster | SimCluster", span: api.Duration) -> None:
        tasks.follow(cluster, span)
        recording.follow(cluster, span)

    result = simulate(replace(run, metrics=_CHEAP), watch=watch)
    return _RecordedRun(recording.scene(), result, tasks.with_result(result))


def _check_length(moves: int) -> None:
    if moves > MOST_CHANGES:
        raise api.TooLarge(f"the page plays runs in which tasks change their place at most {MOST_CHANGES:,} times")


class _WorkloadRecording:
    """Records a workload in steps, each with a sentence that counts tasks and nodes."""

    def __init__(self, host: Host) -> None:
        self._strategy = host.strategy.name
        self._rule = strategy_rule(self._strategy, moves=host.registry.rebalance_strategy is not None)

    def follow(self, cluster: "VirtualCluster | SimCluster", span: api.Duration) -> None:
        """Record this cluster, which has not begun to run."""
        nodes = sum(1 for _ in cluster.view.nodes())
        if nodes > MOST_NODES:
            raise api.TooLarge(f"the page plays runs with at most {MOST_NODES:,} nodes, and this one has {nodes:,}")
        self._span = span
        self._end = api.after(cluster.heap.start, span)
        self._recorder = recorder = SceneRecorder(cluster.view, cluster.heap.start, self._strategy, self._rule)

        def apply(committed: Committed) -> None:
            recorder.apply(committed, cluster.heap.now)
            _check_length(recorder.moves // _UNSEEN)

        cluster.subscribe(apply)

    def scene(self) -> Scene:
        """Return the scene, once the run has ended."""
        scene = self._recorder.scene("", self._end)
        [panel] = scene.panels
        slots = _short_names(panel.changes)
        # The reason why a task waits comes after the task.
        moves = [change for change in panel.changes if not change.stays or change.to is None]
        changes = [replace(change, slot=slots[change.slot], state="", stays=False) for change in moves]
        steps = list(_steps(changes, self._span / api.SECOND / STEPS))
        shown = [change for news, _ in steps for change in news]
        _check_length(len(shown))
        if len(shown) > _MOST_REASONS:
            shown = [replace(change, why="") if change.to else change for change in shown]
        first, *events = scene.beats
        span = format_duration(round(self._span / api.SECOND) * api.SECOND)
        title = f"{count_of(len(slots), 'task')} come to {count_of(len(scene.nodes), 'node')} in {span}."
        return replace(
            scene,
            beats=(replace(first, say=title), *events),
            panels=(
                replace(
                    panel,
                    changes=tuple(shown),
                    says=(Saying(at=0.0, say="No tasks run."), *(saying for _, saying in steps)),
                ),
            ),
        )


def _short_names(changes: Sequence[SlotChange]) -> dict[str, str]:
    """Return {slot: its name with a number}. Tasks without a service are numbered as they arrive."""
    counts: Counter[str] = Counter()
    names: dict[str, str] = {}
    for change in changes:
        service, _, slot = change.slot.rpartition(".")
        if change.slot not in names:
            counts[service] += 1
            names[change.slot] = change.slot if slot.isdigit() else f"{service}.{counts[service]}"
    return names


def _steps(changes: Sequence[SlotChange], width: float) -> Iterator[tuple[list[SlotChange], Saying]]:
    """Yield what has changed at the end of each step, and the sentence about it."""
    places: dict[str, api.NodeId | None] = {}
    rest = iter([*changes, None])
    change = next(rest)
    for step in range(1, STEPS + 1):
        latest: dict[str, SlotChange] = {}
        while change is not None and (change.at < step * width or step == STEPS):
            latest.pop(change.slot, None)
            latest[change.slot] = change
            change = next(rest)
        at = round(step * width, 3)
        news = [
            replace(found, at=at)
            for slot, found in latest.items()
            if (slot in places if found.gone else slot not in places or places[slot] != found.to)
        ]
        for found in news:
            if found.gone:
                del places[found.slot]
            else:
                places[found.slot] = found.to
        used = {node for node in places.values() if node is not None}
        waiting = sum(node is None for node in places.values())
        text = f"{count_of(len(places) - waiting, 'task')} on {count_of(len(used), 'node')}"
        # Tasks that leave make room for those that come.
        news.sort(key=lambda found: not found.gone)
        text += f", {waiting} wait{'s' * (waiting == 1)}" if waiting else ""
        yield news, Saying(at=at, say=f"{text}." if places else "No tasks run.")
