"""The panels of shadow strategies on the page.

`python -m swarmlab.serving.page.shadow_scene BEGAN STRATEGY...` reads the frames of a manager, and sends changes of
panels as JSON: the number of the strategy and the panel.
"""

import sys

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner
from swarmlab.plugin_host.discovery.arm_names import name_running_arm
from swarmlab.serving.page.scene import StrategyPanel, strategy_rule
from swarmlab.serving.page.scene_recorder import SceneRecorder
from swarmlab.serving.page.shadow_cluster import ShadowClusters, read_frames


def _record(cluster: VirtualCluster, began: api.Instant) -> tuple[SceneRecorder, StrategyPanel]:
    """Record a cluster that has just begun, in a scene that `began` earlier. Return the recorder and its panel."""
    registry, now = cluster.host.registry, cluster.events.now
    rule = strategy_rule(registry.initial.name, registry.proposer_names)
    name = name_running_arm(registry, settings=registry.sources.parameters)
    recorder = SceneRecorder(cluster.view, began, name, rule, now=max(now, began), is_live=True)
    cluster.subscribe(lambda committed: recorder.apply(committed, cluster.events.now))
    [panel] = recorder.scene("", now).panels
    return recorder, replace(panel, since=max(0.0, api.between(began, now) / api.SECOND))


def main() -> None:
    """Send the panels of the strategies until the input ends."""
    began, *strategies = sys.argv[1:]
    clusters = ShadowClusters(strategies)
    recorders: dict[int, SceneRecorder] = {}
    manager = MessageSocket(connect_owner(nice=10))  # The manager and its tasks have priority.
    for frame, now in read_frames(manager):
        if frame is None:
            for number, shadow in enumerate(clusters.shadows):
                shadow.advance(now)
                recorders[number].advance(now)
                if (news := recorders[number].news()) is not None:
                    manager.put(msgspec.json.encode((number, news)))
        elif clusters.process(frame):
            for number, shadow in enumerate(clusters.shadows):
                recorders[number], panel = _record(shadow.cluster, api.Instant(int(began)))
                manager.put(msgspec.json.encode((number, panel)))


if __name__ == "__main__":
    main()
