"""Scenarios with usage and plugins."""

import pytest

from swarmlab import api
from swarmlab.laboratory import run_scenario, run_workload
from swarmlab.plugin import hookimpl
from swarmlab.sim import load_scenario

HEAD = """
description: Usage.
nodes: [{name: w, count: 2, cpus: 2, memory: 4GiB}]
services: {web: {replicas: 2, cpus: 0.25, memory: 1GiB, usage: {cpus: 1}}, idle: {cpus: 0.5}}
until: 100s
"""


@pytest.fixture
def write(tmp_path):
    def write(events="", head=HEAD):
        (tmp_path / "own.yml").write_text(f"{head}events: [{events}]")
        return tmp_path / "own.yml"

    return write


@pytest.mark.parametrize(
    ("events", "web"),
    [
        ("", [(1, 1), (1, 1)]),
        ("{at: 5s, usage: {web.2: {memory: 3GiB}}}", [(1, 1), (1, 3)]),
        ("{at: 9s, usage: {web: {cpus: 0}}}, {at: 5s, usage: {web.2: {cpus: 2}}}", [(0, 1), (0, 1)]),
        ("{at: 2s, usage: {web: {cpus: 2}}}, {at: 5s, update: {web: {replicas: 2, cpus: 0.25}}}", [(0.25, 0)] * 2),
    ],
)
def test_plugins_see_the_usage(write, events, web):
    seen = {}

    @hookimpl
    def swarmlab_measure(cluster):
        seen.update({task.name: (task.measured_cpus, task.measured_memory_gib) for task in cluster.tasks})

    run_workload(write(events), plugins=swarmlab_measure)
    assert seen == {"web.1": web[0], "web.2": web[1], "idle.1": (0.5, 0)}


def test_overload_is_measured_from_the_event_on(write):
    """For 40 of 100 s, one of two nodes lacks 1 GiB of the 6 that the tasks use."""
    metrics = run_workload(write("{at: 60s, usage: {web.1: {memory: 5GiB}}}")).metrics
    assert metrics["overloaded_time"] == pytest.approx(0.2, abs=1e-4)
    assert metrics["unserved_memory"] == pytest.approx(40 / (59 * 2 + 40 * 6), abs=0.005)
    assert metrics["headroom_measured_memory"] == pytest.approx(0.6 * 0.75 - 0.4 * 0.25, abs=0.02)


def test_a_machine_without_power_serves_nothing_before_that_is_noticed(write):
    head = HEAD.replace(", idle: {cpus: 0.5}", "")
    metrics = run_workload(write("{at: 95s, stop: w1}", head), warmup="90s").metrics
    assert metrics["unserved_waiting"] == pytest.approx(0.25)


def test_a_scenario_without_usage_has_no_such_metrics(write):
    assert "overloaded_time" not in run_workload(write("", HEAD.replace(", usage: {cpus: 1}", ""))).metrics


@pytest.mark.parametrize(
    ("usage", "message"),
    [
        ("{}", "wanted at least one service"),
        ("{web: {}}", "wanted cpus, memory or both"),
        ("{wbe: {cpus: 1}}", "service 'wbe' is not known"),
        ("{web.3: {cpus: 1}}", "web has no replica 3, wanted web, or web.1 to web.2"),
        ("{web: {cpus: -1}}", "-1"),
        ("{web: {memory: much}}", "much"),
    ],
)
def test_wrong_usage_is_refused(write, usage, message):
    with pytest.raises(api.InvalidSpec, match=rf"events\[0\]\.usage.*{message}"):
        load_scenario(write(f"{{at: 5s, usage: {usage}}}"))


def test_run_scenario_takes_plugins(write, tmp_path):
    @hookimpl
    def swarmlab_score(node):
        return node.name == "w2"

    (tmp_path / "no_idle.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_filter(task):\n    return task.service != 'idle'"
    )
    result = run_scenario(write(), plugins=[swarmlab_score, tmp_path / "no_idle.py"])
    assert result.tasks == {"idle": {}, "web": {"w2": 2}}
