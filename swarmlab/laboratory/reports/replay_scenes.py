"""The scene of a recording, beside simulations of the same period with other strategies."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from swarmlab.control_plane.recording.frames import AnyFrame
from swarmlab.control_plane.recording.history import RecordedHistory
from swarmlab.laboratory.experiment.counterfactual import Rerun, load_other
from swarmlab.plugin_host.discovery.arm_names import name_running_arm
from swarmlab.plugin_host.host import Host
from swarmlab.serving.page import Scene, SceneRecorder, join_scenes, recorded_scene, strategy_rule


class ReplayArm(NamedTuple):
    """A policy to simulate, as for `compute_counterfactual`."""

    strategy: str
    parameters: Mapping[str, str]
    queue: str = ""


def replay_scene(frames: Callable[[], Iterable[AnyFrame]], arms: Sequence[ReplayArm]) -> tuple[Scene, list[str]]:
    """Return a scene with the recording and then each arm, and the notes of the simulations.

    Raises the same as `compute_counterfactual`.
    """
    if not arms:
        return recorded_scene(frames()), []
    history = RecordedHistory(frames)
    config, notes = history.began.cast, list[str]()
    hosts = {}
    for arm in arms:
        host = load_other(config, config.host(), *arm)
        hosts[f"{name_running_arm(host.registry, settings=arm.parameters)}, simulated"] = host
    simulated = [_simulate(history, host, name, notes) for name, host in hosts.items()]
    return join_scenes([recorded_scene(frames()), *simulated]), list(dict.fromkeys(notes))


def _simulate(history: RecordedHistory, host: Host, name: str, notes: list[str]) -> Scene:
    rule = strategy_rule(host.strategy.name, host.registry.proposer_names)
    rerun = Rerun(history, host, lambda _: None, afresh=True)
    recorder = SceneRecorder(rerun.cluster.view, history.began.at, name, rule)
    rerun.cluster.subscribe(lambda committed: recorder.apply(committed, rerun.cluster.events.now))
    for _ in rerun.run():
        if rerun.failure:
            raise rerun.failure
    notes += rerun.list_notes()
    return recorder.scene("", history.end)
