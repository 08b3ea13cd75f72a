"""Records the scene of a run, which a page plays."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, cast

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of, format_duration
from swarmlab.control_plane.virtual.simulation import CommittingCluster, SampleTimer
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.task_meter import TaskMeter
from swarmlab.laboratory.experiment.runs import Run, RunResult, RunScene
from swarmlab.serving.page import Scene, SceneRecorder, strategy_rule
from swarmlab.serving.page.scene import Saying, SlotChange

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
#: Samples of the metrics that count tasks.
_SAMPLES = 100


class SceneObserver(Meter):
    """Records the scene of a scenario or a workload, without an effect on the run.

    If the run has none, for example because it is too large, the result says why. If `strict`, that is an exception.
    """

    def __init__(self, run: Run, *, of_scenario: bool, strict: bool = False) -> None:
        self._run, self._of_scenario, self._strict = run, of_scenario, strict
        self._opening = 0.0

    def follow(self, cluster: CommittingCluster, span: api.Duration) -> None:
        """Record this cluster, which has not begun to run."""
        self._cluster, self._end = cluster, span
        self._tasks = TaskSeries(cluster, span, self._run.warmup)
        if self._of_scenario:
            from swarmlab.sim import load_scenario
            from swarmlab.sim.scenarios.scenes import ScenarioRecording

            recording = ScenarioRecording(load_scenario(Path(self._run.workload)), cluster.host)
            recording.follow(cast("SimCluster", cluster))
            self._scene, self._opening = recording.scene, recording.opening / api.SECOND
        else:
            workload = _WorkloadRecording(cluster, self._refuse)
            self._scene = lambda: workload.scene(self._end)

    def mark_end(self) -> None:
        self._end = self._cluster.elapsed

    def finish(self, result: RunResult) -> RunResult:
        return replace(result, scene=self.read())

    def read(self) -> RunScene:
        """Return the scene, once the run has ended."""
        series = self._tasks.finish(self._end)
        try:
            return RunScene(json=msgspec.json.encode(self._scene()).decode(), series=series, opening=self._opening)
        except (api.TooLarge, api.StateError) as error:
            self._refuse(error)
            return RunScene(refusal=str(error))

    def _refuse(self, error: api.SwarmlabError) -> None:
        if self._strict:
            raise error
        self._tasks.finish(self._end)


class TaskSeries:
    """Samples the metrics of which a result has only the last value: waiting times, placements and restarts."""

    def __init__(self, cluster: CommittingCluster, span: api.Duration, warmup: api.Duration) -> None:
        self._events, self._warmup = cluster.events, warmup
        self._counter, self._view = TaskMeter(cluster, warmup), cluster.view
        self._is_warm = not warmup
        self._series: dict[str, dict[float, float]] = {}
        self._timer = SampleTimer(cluster, api.Duration(max(span // _SAMPLES, 1)), self._sample)
        cluster.subscribe(self._on_commit)

    def finish(self, end: api.Duration) -> dict[str, tuple[tuple[float, float], ...]]:
        """Take the last sample, and return {metric: (second, value) in the order of time}."""
        self._timer.finish()
        self._sample(self._events.now)
        last = end / api.SECOND
        return {name: tuple(one for one in points.items() if one[0] <= last) for name, points in self._series.items()}

    def _on_commit(self, event: Committed) -> None:
        self._end_warmup_by(self._events.now)
        self._counter.on_commit(event)
        self._view = event.view

    def _end_warmup_by(self, at: api.Instant) -> None:
        if not self._is_warm and at - self._events.start >= self._warmup:
            self._is_warm = True
            self._counter.end_warmup()

    def _sample(self, at: api.Instant) -> None:
        if at - self._events.start > (_SAMPLES + 1) * self._timer.every:  # Tasks wait beyond the planned end.
            self._timer.every = api.Duration(4 * self._timer.every)
        self._end_warmup_by(at)
        if self._is_warm:
            for metric, value in self._counter.read(self._view.tasks(), at, at).items():
                self._series.setdefault(metric, {})[(at - self._events.start) / api.SECOND] = float(value)


def check_length(moves: int) -> None:
    """Raise TooLarge if a page cannot play so many changes."""
    if moves > MOST_CHANGES:
        raise api.TooLarge(f"the web UI plays runs in which tasks change nodes at most {MOST_CHANGES:,} times")


class _WorkloadRecording:
    """Records a workload in steps, each with a sentence that counts tasks and nodes."""

    def __init__(self, cluster: CommittingCluster, on_too_large: Callable[[api.TooLarge], None]) -> None:
        self._events, self._on_too_large = cluster.events, on_too_large
        self._nodes = cluster.view.count(api.Node)
        name = cluster.host.strategy.name
        rule = strategy_rule(name, cluster.host.registry.proposer_names)
        self._recorder = SceneRecorder(cluster.view, cluster.events.start, name, rule)
        self._has_ended = False
        cluster.subscribe(self._on_commit)

    def _on_commit(self, committed: Committed) -> None:
        if self._has_ended:
            return
        try:
            self._check_size()
            self._recorder.apply(committed, self._events.now)
        except api.TooLarge as error:
            self._has_ended = True
            self._on_too_large(error)

    def _check_size(self) -> None:
        if (nodes := self._nodes) > MOST_NODES:
            raise api.TooLarge(f"the web UI plays runs with at most {MOST_NODES:,} nodes, and this one has {nodes:,}")
        check_length(self._recorder.moves // _UNSEEN)

    def scene(self, end: api.Duration) -> Scene:
        """Return the scene until `end`, once the run has ended. Raises TooLarge."""
        self._has_ended = True
        self._check_size()
        scene = self._recorder.scene("", api.after(self._events.start, end))
        [panel] = scene.panels
        slots = _short_names(panel.changes)
        # The reason why a task waits comes after the task.
        moves = [change for change in panel.changes if not change.stays or change.to is None]
        moves = [change for change in moves if change.at <= scene.end]
        changes = [replace(change, slot=slots[change.slot], state="", stays=False) for change in moves]
        steps = list(_steps(changes, end / api.SECOND / STEPS))
        shown = [change for news, _ in steps for change in news]
        check_length(len(shown))
        if len(shown) > _MOST_REASONS:
            shown = [replace(change, why="") if change.to else change for change in shown]
        first, *events = (beat for beat in scene.beats if beat.at <= scene.end)
        span = format_duration(round(end / api.SECOND) * api.SECOND)
        verb = "run on" if _has_start(changes) else "come to"
        title = f"{count_of(len(slots), 'task')} {verb} {count_of(len(scene.nodes), 'node')} in {span}."
        says = [saying for _, saying in steps]
        if not _has_start(changes):
            says.insert(0, Saying(at=0.0, say="No tasks running."))
        return replace(
            scene,
            beats=(replace(first, say=title), *events),
            panels=(
                replace(
                    panel,
                    changes=tuple(shown),
                    says=tuple(says),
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


def _has_start(changes: Sequence[SlotChange]) -> bool:
    """Return whether the first task is created on its node, as in a workload with a start."""
    return bool(changes) and changes[0].at == 0 and changes[0].to is not None


def _steps(changes: Sequence[SlotChange], width: float) -> Iterator[tuple[list[SlotChange], Saying]]:
    """Yield what has changed at the end of each step, and the sentence about it."""
    places: dict[str, api.NodeId | None] = {}
    rest = iter([*changes, None])
    change = next(rest)
    for step in range(0 if _has_start(changes) else 1, STEPS + 1):
        latest: dict[str, SlotChange] = {}
        while change is not None and (change.at == 0 or change.at < step * width or step == STEPS):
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
        text += f", {waiting} pending" if waiting else ""
        yield news, Saying(at=at, say=f"{text}." if places else "No tasks running.")
