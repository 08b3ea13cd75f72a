"""`node stop` and `node start`: a user's stop is no failure, so the node gets its tasks back each time."""

import json
from collections.abc import Sequence

import pytest
from test_embedded_cluster import deploy, node_is, runs, spec, until

from swarmlab.api import HeartbeatRequest, Instant, NodeState, seconds
from swarmlab.control_plane.manager.dispatcher import Dispatcher
from swarmlab.framework.component import Effect, Event, Received
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.sim import running_by_node

#: More than make a node flapping.
ROUNDS = 4


@pytest.mark.long
async def test_a_node_that_a_user_stops_again_and_again_gets_its_tasks_back() -> None:
    config = EmbeddedConfig(
        workers=3, executor="sim", strategy="rebalance", heartbeat=seconds(0.5), settle=seconds(0.1)
    )
    async with EmbeddedCluster(config) as cluster:
        await deploy(cluster, spec(6))
        await until(cluster, runs(6))
        for number in range(ROUNDS):
            await cluster.stop_worker("w3")
            await until(cluster, node_is("w3", NodeState.DOWN))
            await until(cluster, runs(6, "w1", "w2"))
            await cluster.start_worker("w3")
            await until(cluster, node_is("w3", NodeState.READY))
            await until(cluster, _is_level, f"the share of w3 in round {number}")
        assert cluster.lab.rebalance_status().flapping == ()
        stops = {
            json.loads(event.fields)["message"] for event in cluster.lab.events() if event.name == "node-disconnected"
        }
        assert stops == {"stopped by a user"}


def _is_level(cluster: EmbeddedCluster) -> bool:
    return running_by_node(cluster.view).get("web") == {"w1": 2, "w2": 2, "w3": 2}


async def test_a_late_node_stays_and_a_stopped_one_is_down(monkeypatch: pytest.MonkeyPatch) -> None:
    """No heartbeat is processed, as in a process that is far behind. The connection shows which node still runs."""
    step = Dispatcher.step

    def without_heartbeats(self: Dispatcher, event: Event, now: Instant) -> Sequence[Effect]:
        is_heartbeat = isinstance(event, Received) and isinstance(event.message, HeartbeatRequest)
        return [] if is_heartbeat else step(self, event, now)

    monkeypatch.setattr(Dispatcher, "step", without_heartbeats)
    async with EmbeddedCluster(EmbeddedConfig(workers=2, executor="sim", heartbeat=seconds(0.1))) as cluster:
        await until(cluster, node_is("w1", NodeState.READY))
        # Twice, so that the deadline of w1 is certainly the earlier one.
        for _ in range(2):
            await until(cluster, node_is("w2", NodeState.READY))
            await cluster.stop_worker("w2")
            await until(cluster, node_is("w2", NodeState.DOWN))
            await cluster.start_worker("w2")
        down = {json.loads(event.fields)["hostname"] for event in cluster.lab.events() if event.name == "node-down"}
        assert down == {"w2"}
