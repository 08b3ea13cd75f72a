"""Metrics of a manager and its workers after a scenario, and after moves that undo each other."""

from pathlib import Path

from swarmlab.api import Instant, ProposalDropped, ProposalUnknown, seconds
from swarmlab.control_plane.manager.meter import ManagerMeter
from swarmlab.framework.component import derived_rng
from swarmlab.framework.metrics.registry import Distribution
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import Rebalancer
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.sim import SimCluster, run_scenario

REJOIN = Path(__file__).resolve().parents[4] / "examples" / "scenarios" / "rejoin.yml"


def create_meter() -> ManagerMeter:
    host = Host.load("spread")
    return ManagerMeter(host, Scheduler(host, derived_rng(0, "scheduler")), Rebalancer(host))


def test_a_node_is_lost_and_returns() -> None:
    """Ten tasks are placed, three are replaced, and a task of each service moves back."""
    clusters: list[SimCluster] = []
    result = run_scenario(REJOIN, "rebalance", 1, follow=clusters.append)
    [cluster] = clusters
    found = cluster.manager.metrics_snapshot()
    assert result.moves == 2
    assert found["swarmlab_rebalance_plans_total"] == {("return",): 1}
    assert found["swarmlab_rebalance_moves_total"]["return", "moved"] == 2
    assert found["swarmlab_rebalance_pingpong_total"] == {(): 0}
    assert found["swarmlab_nodes"] == {("ready",): 4}
    assert found["swarmlab_placement_stranded_ratio"] == found["swarmlab_placement_fragmentation_ratio"] != {}
    assert found["swarmlab_dispatcher_sessions"] == {(): 4}
    assert found["swarmlab_strategy_info"] == {("rebalance", "places"): 1, ("rebalance", "moves"): 1}
    beats = found["swarmlab_dispatcher_heartbeat_lateness_seconds"][()]
    assert isinstance(beats, Distribution)
    assert beats.count > 50
    assert beats.total / beats.count < 0.1
    workers = [worker.agent.metrics_snapshot() for worker in cluster.workers if worker.agent is not None]
    assert [worker["swarmlab_agent_connected"] for worker in workers] == [{(): 1}] * 4
    assert all(worker["swarmlab_executor_step_duration_seconds"][()].count > 0 for worker in workers)  # type: ignore[union-attr]
    # Another manager leads: the counters stay, but the gauges are the new leader's.
    cluster.manager.become_follower()
    after = cluster.manager.metrics_snapshot()
    assert after["swarmlab_rebalance_moves_total"] == found["swarmlab_rebalance_moves_total"]
    assert not {"swarmlab_nodes", "swarmlab_tasks", "swarmlab_node_tasks", "swarmlab_dispatcher_sessions"} & set(after)


def test_moves_that_undo_each_other() -> None:
    """w1 to w2, to w3, and back to w1."""
    meter = create_meter()
    for number, (start, end) in enumerate((("w1", "w2"), ("w2", "w3"), ("w3", "w1")), 1):
        meter.record("rebalance-plan", {"plan": number, "trigger": "drift", "before": 2.0, "after": 1.0})
        move = {"plan": number, "service": "web", "slot": 1, "from": start, "to": end, "outcome": "moved"}
        meter.record("rebalance-move", move)
    found = meter.registry.snapshot()
    assert found["swarmlab_rebalance_pingpong_total"] == {(): 1}
    assert found["swarmlab_rebalance_moves_total"] == {("drift", "moved"): 3}


def test_plugins_proposals_and_heartbeats() -> None:
    meter = create_meter()
    meter.record_call_duration("zone", "swarmlab_filter", seconds(0.25))
    meter.record_call_duration("", "round", seconds(0.05))
    meter.record("plugin-failed", {"plugin": "zone", "hook": "swarmlab_filter", "error": "odd"})
    meter.record("plugin-left-out", {"plugin": "zone", "hook": "swarmlab_filter", "error": "odd"})
    for error in (None, ProposalDropped("no"), ProposalUnknown("perhaps")):
        meter.record_proposal(seconds(0.01), error)
    meter.expect_heartbeat("w1", seconds(5))  # type: ignore[arg-type]
    meter.record_heartbeat("w1", seconds(5.5))  # type: ignore[arg-type]
    meter.record_heartbeat("w2", seconds(9))  # type: ignore[arg-type]
    assert meter.registry.snapshot() == {
        "swarmlab_plugin_call_duration_seconds": {("zone", "filter"): Distribution(1, 0.25)},
        "swarmlab_plugin_errors_total": {("zone", "filter"): 1},
        "swarmlab_plugin_left_out": {("zone", "filter"): 1},
        "swarmlab_scheduler_round_duration_seconds": {(): Distribution(1, 0.05, (0, 0, 1, 0, 0))},
        "swarmlab_raft_commit_duration_seconds": {(): Distribution(1, 0.01, (0, 1, 0, 0, 0))},
        "swarmlab_raft_proposals_total": {("committed",): 1, ("dropped",): 1, ("unknown",): 1},
        "swarmlab_dispatcher_heartbeat_lateness_seconds": {(): Distribution(1, 0.5, (0, 1, 0, 0))},
    }


def test_a_late_heartbeat_is_no_wrong_clock() -> None:
    """The quickest of the last three counts. After a correction, the clock is right again."""
    meter = create_meter()
    found = []
    for now, sent_at in ((10, 7), (20, 19), (30, 22), (40, 39), (50, 55), (60, 60), (70, 69), (80, 80)):
        meter.record_heartbeat("w1", Instant(now), Instant(sent_at))
        found.append(meter.clock_difference("w1"))
    assert found == [-3, -1, -1, -1, 5, 5, 5, 0]
    assert meter.clock_difference("w2") is None
