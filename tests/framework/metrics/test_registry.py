"""The metric registry, lazy gauges, metric families and the OpenMetrics writer."""

from collections.abc import Iterator

from swarmlab.framework.metrics.openmetrics_writer import OpenMetricsWriter, metric_families
from swarmlab.framework.metrics.registry import Distribution, Labels, LazyGauge, MetricRegistry, merge_snapshots


def test_registry() -> None:
    """Missing values become 0 if the label values are a closed set, and vanish otherwise. Gauges can be cleared."""
    registry = MetricRegistry()
    registry.set_gauges("swarmlab_tasks", {("running",): 3, ("pending",): 1})
    registry.set_gauges("swarmlab_tasks", {("running",): 4})
    registry.set_gauges("swarmlab_service_skew_tasks", {("web",): 1, ("api",): 0})
    registry.set_gauges("swarmlab_service_skew_tasks", {("web",): 2})
    registry.increment("swarmlab_scheduler_attempts_total", 4, "placed")
    registry.increment("swarmlab_scheduler_attempts_total", 2, "placed")
    for seconds in (0.001, 0.1, 0.100001, 7.0, 100.0):
        registry.observe("swarmlab_scheduler_wait_duration_seconds", seconds)
    registry.observe("swarmlab_plugin_call_duration_seconds", 0.5, "spread", "place")
    counted = {
        "swarmlab_scheduler_attempts_total": {("placed",): 6},
        "swarmlab_scheduler_wait_duration_seconds": {(): Distribution(5, 107.201001, (2, 1, 1, 0, 1))},
        "swarmlab_plugin_call_duration_seconds": {("spread", "place"): Distribution(1, 0.5)},
    }
    gauges = {
        "swarmlab_tasks": {("running",): 4, ("pending",): 0},
        "swarmlab_service_skew_tasks": {("web",): 2},
    }
    assert registry.snapshot() == {**gauges, **counted}
    registry.clear_gauges()
    assert registry.snapshot() == counted
    assert merge_snapshots({"a": {(): 1}}, {"a": {(): 2}, "b": {("x",): 3}}) == {"a": {(): 2}, "b": {("x",): 3}}


def test_a_lazy_gauge_is_a_mapping_computed_on_access() -> None:
    calls = []

    def compute() -> Iterator[tuple[Labels, float]]:
        calls.append("compute")
        return iter(((("a",), 1), (("b",), 2)))

    gauge = LazyGauge(2, compute)
    merged = merge_snapshots({"x": {(): 3}}, {"y": gauge})
    assert (len(gauge), calls) == (2, [])
    assert merged == {"x": {(): 3}, "y": {("a",): 1, ("b",): 2}}
    assert (list(gauge), gauge["b",]) == ([("a",), ("b",)], 2)
    assert merge_snapshots({"x": {(): 3}}, {"x": gauge}) == {"x": {(): 3, ("a",): 1, ("b",): 2}}


def test_a_series_has_a_second_family_for_its_swarmkit_name() -> None:
    """There, gauges that end in _total have the type unknown, and histograms have no buckets."""
    snapshot = {
        "swarmlab_services": {(): 2},
        "swarmlab_raft_commit_duration_seconds": {(): Distribution(3, 0.5, (1, 0, 2, 0, 0))},
    }
    families = {
        family.name: (family.kind, [(sample.name, *sample.labels.values(), sample.value) for sample in family.samples])
        for family in metric_families(snapshot)
    }
    ours, theirs = "swarmlab_raft_commit_duration_seconds", "swarm_raft_transaction_latency_seconds"
    bounds = {"0.005": 1, "0.025": 1, "0.1": 3, "1.0": 3, "+Inf": 3}
    assert families == {
        "swarmlab_services": ("gauge", [("swarmlab_services", 2)]),
        "swarm_manager_services_total": ("unknown", [("swarm_manager_services_total", 2)]),
        ours: (
            "histogram",
            [
                *((f"{ours}_bucket", le, count) for le, count in bounds.items()),
                (f"{ours}_count", 3),
                (f"{ours}_sum", 0.5),
            ],
        ),
        theirs: ("summary", [(f"{theirs}_count", 3), (f"{theirs}_sum", 0.5)]),
    }


def test_openmetrics_writer() -> None:
    """Samples are grouped by family and have timestamps. A new counter begins with 0, and a gauge ends with 0."""
    writer = OpenMetricsWriter({"run": 'a "b"', "arm": "spread"})
    writer.add_snapshot(10, {"swarmlab_networks": {(): 1}}, instance="m1")
    writer.add_snapshot(10, {"swarmlab_agent_connected": {(): 1}}, instance="w1")
    moved = {"swarmlab_rebalance_pingpong_total": {(): 2}}
    writer.add_snapshot(25, {"swarmlab_networks": {(): 1}, **moved}, instance="m1")
    writer.add_snapshot(40, {**moved}, instance="m1")
    writer.shift = 1000
    labels = r'{run="a \"b\"",arm="spread",instance="m1"}'
    assert "".join(writer.lines()).splitlines() == [
        "# TYPE swarmlab_networks gauge",
        "# HELP swarmlab_networks Networks of the cluster",
        f"swarmlab_networks{labels} 1.0 1010.000",
        f"swarmlab_networks{labels} 1.0 1025.000",
        f"swarmlab_networks{labels} 0.0 1040.000",
        "# TYPE swarm_manager_networks_total unknown",
        "# HELP swarm_manager_networks_total Networks of the cluster",
        f"swarm_manager_networks_total{labels} 1.0 1010.000",
        f"swarm_manager_networks_total{labels} 1.0 1025.000",
        f"swarm_manager_networks_total{labels} 0.0 1040.000",
        "# TYPE swarmlab_agent_connected gauge",
        "# HELP swarmlab_agent_connected 1 while the agent of this node has a session with a manager",
        f"swarmlab_agent_connected{labels.replace('m1', 'w1')} 1.0 1010.000",
        f"swarmlab_agent_connected{labels.replace('m1', 'w1')} 0.0 1025.000",
        "# TYPE swarmlab_rebalance_pingpong counter",
        "# HELP swarmlab_rebalance_pingpong Moves that returned a slot to a node that it had been moved away from",
        f"swarmlab_rebalance_pingpong_total{labels} 0.0 1010.000",
        f"swarmlab_rebalance_pingpong_total{labels} 2.0 1025.000",
        f"swarmlab_rebalance_pingpong_total{labels} 2.0 1040.000",
        "# EOF",
    ]
