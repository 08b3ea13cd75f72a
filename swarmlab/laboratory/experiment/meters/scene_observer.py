"""Records the scene of a run, which a page plays."""

import re
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import TYPE_CHECKING, cast

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import CommittingCluster, SampleTimer
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.task_meter import TaskMeter
from swarmlab.laboratory.experiment.runs import Run, RunResult, RunScene
from swarmlab.plugin_host.discovery.arm_names import name_running_arm
from swarmlab.serving.page import Scene, SceneRecorder, strategy_rule
from swarmlab.serving.page.placement_history import DERIVED_REASONS
from swarmlab.serving.page.scene import SlotChange, StrategyPanel, cut_after

if TYPE_CHECKING:
    from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
    from swarmlab.sim import SimCluster

#: A page plays a run until it has so many changes.
MAX_CHANGES = 25_000
MAX_NODES = 1_000
#: The recording of a workload ends at this multiple of the limit. Many of its changes last no time, and are left out.
_UNSEEN = 3
#: With more changes, tasks on nodes have no reasons.
_MAX_REASONS = 3_000
#: Samples of the metrics that count tasks.
_SAMPLES = 100
#: The stored reason at the end of a trouble.
_PENDING_REASON = re.compile(r"(?<= is pending): .*")


class SceneObserver(Meter):
    """Records the scene of a scenario or a workload, without an effect on the run.

    If the run has none, for example because it is too large, the result says why. If `strict`, that is an exception.
    """

    def __init__(self, run: Run, *, of_scenario: bool, strict: bool = False) -> None:
        self._run, self._of_scenario, self._strict = run, of_scenario, strict

    def follow(self, cluster: CommittingCluster, span: api.Duration) -> None:
        """Record this cluster, which has not begun to run."""
        self._cluster, self._end = cluster, span
        self._tasks = TaskSeries(cluster, span, self._run.warmup)
        if self._of_scenario:
            from swarmlab.sim.scenarios.scenes import ScenarioRecording

            recording = ScenarioRecording(cluster.host)
            recording.follow(cast("SimCluster", cluster))
            self._scene = recording.scene
        else:
            workload = _WorkloadRecording(cast("VirtualCluster", cluster), self._refuse)
            self._scene = lambda: workload.scene(self._end)

    def mark_end(self) -> None:
        self._end = self._cluster.elapsed

    def finish(self, result: RunResult) -> RunResult:
        return replace(result, scene=self.read())

    def read(self) -> RunScene:
        """Return the scene, once the run has ended."""
        series = self._tasks.finish(self._end)
        try:
            scene = _limit_length(self._scene())
            text, strategy = msgspec.json.encode(scene).decode(), self._cluster.host.strategy.name
            return RunScene(json=text, series=series, opening=scene.start, strategy=strategy)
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


def _limit_length(scene: Scene) -> Scene:
    """Return the beginning of a scene that has too many changes. Raises TooLarge if they all come at its start."""
    [panel] = scene.panels
    if len(panel.changes) > MAX_CHANGES:
        end = round(panel.changes[MAX_CHANGES].at - 0.001, 3)
        scene = replace(scene, panels=(cut_after(panel, end),), end=end, run_end=scene.run_end or scene.end)
    if scene.run_end is not None and not scene.panels[0].changes:
        raise api.TooLarge(f"the web UI plays at most {MAX_CHANGES:,} changes, and this run begins with more")
    return scene


class _WorkloadRecording:
    """Records each change of a workload at its time, until a page cannot play more."""

    def __init__(self, cluster: VirtualCluster, on_too_large: Callable[[api.TooLarge], None]) -> None:
        self._events, self._on_too_large = cluster.events, on_too_large
        name = name_running_arm(cluster.host.registry)
        rule = strategy_rule(cluster.host.strategy.name, cluster.host.registry.proposer_names)
        absent = {node.id for node in cluster.view.nodes() if node.status.state == api.NodeState.UNKNOWN}
        self._recorder = SceneRecorder(cluster.view, cluster.events.start, name, rule, absent=absent)
        #: The first instant that is not recorded; None while all are.
        self._cut: api.Instant | None = None
        #: Why there is no scene.
        self._refusal: api.TooLarge | None = None
        if (nodes := cluster.view.count(api.Node)) > MAX_NODES:
            self._refuse(f"the web UI plays runs with at most {MAX_NODES:,} nodes, and this one has {nodes:,}")
        #: Machines without power. A dictionary serves as an ordered set.
        self._silent: dict[api.NodeId, None] = {}
        cluster.subscribe(self._on_commit)
        cluster.subscribe_power(self._on_power_change)

    def _refuse(self, text: str) -> None:
        self._refusal = api.TooLarge(text)
        self._on_too_large(self._refusal)

    def _on_commit(self, committed: Committed) -> None:
        if self._cut is not None or self._refusal is not None:
            return
        self._recorder.apply(committed, self._events.now)
        if self._recorder.length > _UNSEEN * MAX_CHANGES:
            self._cut = self._events.now

    def _on_power_change(self, node: api.NodeId, has_power: bool) -> None:
        if self._cut is not None or self._refusal is not None:
            return
        others = {other: None for other in self._silent if other != node}
        self._silent = others if has_power else {**others, node: None}
        self._recorder.advance(self._events.now)
        self._recorder.set_silent(self._silent, self._events.now)

    def scene(self, end: api.Duration) -> Scene:
        """Return the scene until `end`, once the run has ended. Raises TooLarge."""
        if self._refusal is not None:
            raise self._refusal
        start, recorder = self._events.start, self._recorder
        run_end = api.after(start, end)
        is_cut = self._cut is not None and self._cut <= run_end
        last = api.Instant(self._cut - api.MILLISECOND) if self._cut is not None and is_cut else run_end
        scene = recorder.scene("", last)
        panel = _date_reasons(cut_after(scene.panels[0], scene.end))
        slots = _short_names(panel.changes)
        merged = _merge_instants(panel)
        has_reasons = len(merged) <= _MAX_REASONS
        changes = [
            replace(change, slot=slots[change.slot], why=change.why if has_reasons or not change.to else "")
            for change in merged
        ]
        panel = replace(panel, changes=changes, until=end / api.SECOND)
        return replace(scene, panels=(panel,), run_end=end / api.SECOND if is_cut else None)


def _date_reasons(panel: StrategyPanel) -> StrategyPanel:
    """Mark the reasons that may be out of date: for speed, a pending task of a workload keeps its first one.

    A pending slot also changes with its other tasks, as when the node of a lost task returns. Its reason then keeps its
    date. Call this before `_merge_instants`, which hides that a new task has got the same reason.

    A trouble begins later than the wait, so it leaves the reason to the task.
    """
    changes = []
    #: {pending slot: the change that brought its present reason}
    origins: dict[str, SlotChange] = {}
    for change in panel.changes:
        if change.to or change.gone or change.why in DERIVED_REASONS:
            origins.pop(change.slot, None)
            changes.append(change)
        elif (origin := origins.get(change.slot)) is not None and origin.why == change.why:
            changes.append(replace(change, is_dated=True, found_at=origin.at))
        else:
            origins[change.slot] = change
            changes.append(replace(change, is_dated=True))
    troubles = [replace(trouble, say=_PENDING_REASON.sub("", trouble.say)) for trouble in panel.troubles]
    return replace(panel, changes=changes, troubles=troubles)


def _merge_instants(panel: StrategyPanel) -> list[SlotChange]:
    """Return at most one change of a slot for each instant. A task is often pending or starting for no time."""
    merged: list[SlotChange] = []
    places: dict[str, api.NodeId | None] = {slot: node for node, slots in panel.start.items() for slot in slots}
    for _, group in groupby(panel.changes, lambda change: change.at):
        together = list(group)
        arrivals = {change.slot: change for change in together if not change.stays}
        restarted = {change.slot for change in together if change.restarts}
        # Tasks that leave make room for those that come.
        for last in sorted({change.slot: change for change in together}.values(), key=lambda last: bool(last.to)):
            if last.gone:
                merged += [last] if last.slot in places else []
                places.pop(last.slot, None)
                continue
            arrival = arrivals.get(last.slot)
            change = replace(last, stays=True, restarts=last.slot in restarted)
            if arrival is not None and (last.to is not None or places.get(last.slot, "") is not None):
                change = replace(change, stays=False, moved=arrival.moved, why=last.why or arrival.why)
            merged.append(change)
            places[last.slot] = last.to
    return merged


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
