"""Plays a scenario with several strategies, and records the scene that a page shows."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.control_plane.virtual.simulation import load_simulation_host
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner
from swarmlab.framework.store import Committed
from swarmlab.plugin import Host
from swarmlab.serving.page import ANSWER_TIME, Scene, SceneRecorder, encode_scene, join_scenes, strategy_rule
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.scenarios.scenario import Scenario
from swarmlab.sim.scenarios.scenario_loader import load_scenario
from swarmlab.sim.scenarios.scenario_runner import DEPLOY_AFTER, play_scenario

#: The story that the page tells while a cluster has no services.
STORY = Path(__file__).with_name("rejoin.yml")
STORY_STRATEGIES = ("spread", "rebalance")
STORY_SEED = 1

#: Events that change nothing.
_PASSIVE = {"expect", "mark", "calm"}
#: A node that came is called empty for good after this time, if the strategy moves tasks.
MOVE_TIME = api.Duration(10 * api.SECOND)
#: A scene ends this long after its last change.
REST = 20 * api.SECOND


def record_scene(path: Path, strategies: Sequence[str] = (), seed: int = 0) -> Scene:
    """Return the scene of a scenario, with a panel for each strategy; without strategies, for those of the file.

    Raises:
        InvalidSpec: The file is not a valid scenario.
        PluginError: A strategy is unknown, or has returned an invalid result.
    """
    scenario, scenes = load_scenario(path), []
    for strategy in strategies or scenario.strategies:
        host = load_simulation_host(strategy)
        recording = ScenarioRecording(scenario, host)
        play_scenario(scenario, host, str(path), seed, follow=recording.follow)
        scenes.append(recording.scene())
    return join_scenes(scenes)


class ScenarioRecording:
    """Records the scene of a scenario while it runs with one strategy."""

    def __init__(self, scenario: Scenario, host: Host) -> None:
        self._scenario = scenario
        self._strategy = host.strategy.name
        moves = bool(host.registry.proposers)
        self._patience = MOVE_TIME if moves else ANSWER_TIME
        self._rule = strategy_rule(self._strategy, host.registry.proposer_names)
        self._recorder: SceneRecorder | None = None
        self._last = api.Instant(0)
        times = [parse_duration(event.at) for event in scenario.events if not _PASSIVE & set(event.actions())]
        #: The scene begins once the services of the scenario run, and before its first event.
        self.opening = api.Duration(max(min(times, default=0) // 2, DEPLOY_AFTER + api.SECOND))

    def follow(self, cluster: SimCluster) -> None:
        """Record this cluster, which has not begun to run."""
        cluster.events.schedule_at(api.after(cluster.events.start, self.opening), partial(self._begin, cluster))
        for event in self._scenario.events:
            if node := event.stop or event.kill:
                at = api.after(cluster.events.start, parse_duration(event.at))
                cluster.events.schedule_at(at, partial(self._fall_silent, cluster, node))

    def scene(self) -> Scene:
        """Return the scene, once the scenario has ended. Raises `StateError` if it ended before its services ran."""
        if self._recorder is None:
            raise api.StateError("the scenario ends before its services run")
        return self._recorder.scene("", api.after(self._last, REST))

    def _begin(self, cluster: SimCluster) -> None:
        recorder = SceneRecorder(
            cluster.view, cluster.events.start, self._strategy, self._rule, patience=self._patience
        )

        def apply(committed: Committed) -> None:
            before = recorder.moves, len(recorder.beats), len(recorder.troubles)
            recorder.apply(committed, cluster.events.now)
            if (recorder.moves, len(recorder.beats), len(recorder.troubles)) != before:
                self._last = cluster.events.now

        self._recorder = recorder
        cluster.subscribe(apply)

    def _fall_silent(self, cluster: SimCluster, node: str) -> None:
        if self._recorder is not None:
            self._recorder.fall_silent(cluster.worker(node).node_id, cluster.events.now)


if __name__ == "__main__":
    # The story of the page; a running manager reads it from here.
    MessageSocket(connect_owner()).send(encode_scene(record_scene(STORY, STORY_STRATEGIES, STORY_SEED)))
