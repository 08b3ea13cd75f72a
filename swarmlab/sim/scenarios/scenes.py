"""Plays a scenario with several strategies, and records the scene that a page shows."""

from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import SampleTimer, load_simulation_host
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner
from swarmlab.framework.store import Committed
from swarmlab.plugin_host.discovery.arm_names import name_running_arm
from swarmlab.plugin_host.host import Host
from swarmlab.serving.page import NO_LEADER, Scene, SceneRecorder, encode_scene, join_scenes, strategy_rule
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.scenarios.scenario_loader import load_scenario
from swarmlab.sim.scenarios.scenario_runner import DEPLOY_AFTER, play_scenario

#: The story that the page tells while a cluster has no services.
STORY = Path(__file__).with_name("rejoin.yml")
STORY_STRATEGIES = ("spread", "rebalance")
STORY_SEED = 1

#: Time between two looks at several managers. No commit reports that they have stopped, or lost their leader.
PERIOD = api.Duration(api.SECOND // 4)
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
        recording = ScenarioRecording(host)
        play_scenario(scenario, host, str(path), seed, follow=recording.follow)
        scenes.append(recording.scene())
    return join_scenes(scenes)


class ScenarioRecording:
    """Records the scene of a scenario while it runs with one strategy."""

    def __init__(self, host: Host) -> None:
        self._arm = name_running_arm(host.registry)
        self._rule = strategy_rule(host.strategy.name, host.registry.proposer_names)
        self._recorder: SceneRecorder | None = None

    def follow(self, cluster: SimCluster) -> None:
        """Record this cluster, which has not begun to run. The scene begins when the services are deployed."""
        self._cluster = cluster
        cluster.events.schedule_at(max(cluster.events.now, api.after(cluster.events.start, DEPLOY_AFTER)), self._begin)

    def scene(self) -> Scene:
        """Return the scene, once the scenario has ended. Raises `StateError` if it ended before its services ran."""
        if self._recorder is None:
            raise api.StateError("the scenario ends before its services run")
        scene = self._recorder.scene("", self._cluster.events.now)
        return replace(scene, end=min(scene.end, self._recorder.last + REST / api.SECOND))

    def _begin(self) -> None:
        cluster, events = self._cluster, self._cluster.events
        agentless = {node.id for node in cluster.managers.nodes()}
        recorder = SceneRecorder(cluster.view, events.start, self._arm, self._rule, now=events.now, agentless=agentless)

        def look_for_leader(now: api.Instant) -> None:
            recorder.set_outage(NO_LEADER if cluster.managers.leader is None else "", now)

        def look(now: api.Instant) -> None:
            silent = [worker.node_id for worker in cluster.workers if worker.agent is None]
            down = (cluster.view.node(api.NodeId(one.name)) for one in cluster.managers.all if not one.up)
            silent += (node.id for node in down if node is not None and _is_manager(node))
            recorder.advance(now)
            recorder.set_silent(dict.fromkeys(silent), now)
            look_for_leader(now)

        def apply(committed: Committed) -> None:
            # Only a manager without an agent begins in that role. A worker is promoted later.
            created = (change.object for change in committed.changes if change.kind is api.ChangeKind.CREATED)
            agentless.update(node.id for node in created if isinstance(node, api.Node) and _is_manager(node))
            recorder.apply(committed, events.now)
            look_for_leader(events.now)  # A new leader commits before the next sample.

        self._recorder = recorder
        cluster.subscribe(apply)
        cluster.on_process_change = lambda: look(events.now)
        look(events.now)
        if cluster.config.managers > 1:
            SampleTimer(cluster, PERIOD, look)


def _is_manager(node: api.Node) -> bool:
    return node.spec.desired_role == api.NodeRole.MANAGER


if __name__ == "__main__":
    # The story of the page; a running manager reads it from here.
    MessageSocket(connect_owner()).send(encode_scene(record_scene(STORY, STORY_STRATEGIES, STORY_SEED)))
