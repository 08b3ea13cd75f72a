"""The scene of a recording, beside simulations of the same period with other strategies."""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab.control_plane.recording.frames import AnyFrame
from swarmlab.control_plane.recording.history import RecordedHistory
from swarmlab.laboratory.experiment.counterfactual import Rerun, load_other
from swarmlab.plugin import Host
from swarmlab.serving.page import Scene, SceneRecorder, join_scenes, recorded_scene, strategy_rule


class ReplayArm(NamedTuple):
    """A policy to simulate, as for `compute_counterfactual`."""

    strategy: str
    parameters: Mapping[str, str]
    queue: str = ""

    @property
    def name(self) -> str:
        """The heading of its panel."""
        policy = "+".join(filter(None, (self.strategy, self.queue)))
        return " ".join([policy, *map("=".join, self.parameters.items())]) + ", simulated"


def replay_scene(frames: Callable[[], Iterable[AnyFrame]], arms: Iterable[ReplayArm]) -> tuple[Scene, list[str]]:
    """Return a scene with the recording and then each arm, and the notes of the simulations.

    Raises the same as `compute_counterfactual`.
    """
    unique = {arm.name: arm for arm in arms}
    if not unique:
        return recorded_scene(frames()), []
    history = RecordedHistory(frames)
    config, notes = history.began.cast, list[str]()
    hosts = {name: load_other(config, config.host(), *arm) for name, arm in unique.items()}
    simulated = [_simulate(history, host, name, notes) for name, host in hosts.items()]
    return join_scenes([recorded_scene(frames()), *simulated]), list(dict.fromkeys(notes))


def _simulate(history: RecordedHistory, host: Host, name: str, notes: list[str]) -> Scene:
    rule = strategy_rule(host.strategy.name, host.registry.proposer_names)
    rerun = Rerun(history, host, lambda _: None, afresh=True)
    recorder = SceneRecorder(rerun.cluster.view, history.began.at, host.strategy.name, rule)
    rerun.cluster.subscribe(lambda committed: recorder.apply(committed, rerun.cluster.events.now))
    for _ in rerun.run():
        if rerun.failure:
            raise rerun.failure
    notes += rerun.list_notes()
    scene = recorder.scene("", history.end)
    return replace(scene, panels=tuple(replace(panel, strategy=name) for panel in scene.panels))
