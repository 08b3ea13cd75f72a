"""Workers measure their tasks, and the leader joins their reports. What is missing or stale is unknown."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.diagnosis.doctor_checks import ClusterFacts
from swarmlab.cli.diagnosis.usage_check import check_usage
from swarmlab.cli.run.live_view import usage_text
from swarmlab.control_plane.agent.exec import TaskRecord
from swarmlab.control_plane.manager.meter.latest_usage import LatestUsage
from swarmlab.control_plane.manager.meter.usage_collector import UsageCollector
from swarmlab.edges.process_table import MARK
from swarmlab.own_cluster.daemon.usage_sampler import UsageSampler
from swarmlab.own_cluster.executors.usage_counters import UsageCounters, read_container_counters, read_process_counters
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.testing.builders import a_node, a_service, a_task, a_view

RUNNING = api.TaskState.RUNNING


async def test_a_sample_is_the_difference_of_two_readings():
    readings = iter([(0, 1), (10, 6), (20, 2), None, (40, 9)])

    async def read(_):
        if (reading := next(readings)) is None:
            raise TimeoutError
        return {"t": UsageCounters(*map(api.seconds, reading), 7)}

    record = TaskRecord(api.Task(id="t"), api.TaskStatus(state=RUNNING, container=api.ContainerStatus()))
    sampler, reports = UsageSampler(read, lambda: [record]), []
    for _ in range(5):
        await sampler.measure()
        reports.append(sampler.pop_report().samples)
    assert reports == [(), (api.TaskSample("t", 500_000_000, 7),), (api.TaskSample("t", -1, 7),), (), ()]
    assert sampler.pop_report() is None


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_a_process_counts_with_its_children():
    child = "import time\nwhile time.process_time() < 0.3: pass"
    parent = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {child!r}]); print(); sys.stdin.read()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-uc", parent], start_new_session=True, **pipes) as process:
        process.stdout.readline()
        tasks = {"t": api.ContainerStatus(pid=process.pid), "ended": api.ContainerStatus()}
        [counters] = asyncio.run(read_process_counters(tasks)).values()
    assert counters.cpu_nanoseconds > 0.25e9
    assert counters.memory_bytes > 1 << 20


async def test_only_containers_with_statistics_have_counters():
    """The Engine answers only when all requests wait, as Docker 20.10 does once a second."""
    waiting = asyncio.Barrier(50)

    @asynccontextmanager
    async def answer(_method, path, _query):
        await waiting.wait()
        if "gone" in path:
            raise api.ExecutorError("no such container")
        memory = {} if "stopped" in path or "cpu" in path else {"usage": 9, "stats": {"inactive_file": 2}}
        cpu = 0 if "stopped" in path or "memory" in path else 5
        text = json.dumps({"cpu_stats": {"cpu_usage": {"total_usage": cpu}}, "memory_stats": memory})
        yield SimpleNamespace(read=lambda: asyncio.sleep(0, text))

    tasks = {
        name: api.ContainerStatus(container_id=name)
        for name in ("stopped", "runs", "cpu", "memory", *(f"gone{n}" for n in range(46)))
    }
    found = await read_container_counters(SimpleNamespace(open=answer, uses_ssh=False), tasks)
    assert {name: counters[1:] for name, counters in found.items()} == {
        "runs": (5, 7),
        "cpu": (5, -1),
        "memory": (-1, 7),
    }


def test_the_leader_takes_only_valid_and_recent_samples():
    web, history = a_service("web", 3), UsageHistory()
    tasks = [a_task(f"t{slot}", web, node=node, slot=slot, state=RUNNING) for slot, node in enumerate("aab", 1)]
    view, collector = a_view(a_node("a"), a_node("b"), web, *tasks), UsageCollector(history)
    valid = api.TaskSample("t1", 10**9, 1 << 30)
    others = api.TaskSample("t2", -2, 0), api.TaskSample("t3", 1, 1), api.TaskSample("gone", 1, 1)
    collector.on_heartbeat("a", api.UsageReport((valid, *others)), view, api.seconds(100))
    usage = LatestUsage(history, view, api.seconds(101))
    assert (usage.to_samples(), usage.node_shares) == ((valid,), {"a": (0.25, 0.25)})
    assert usage.to_gauges()["swarmlab_service_used_cpus"] == {("web",): 1}
    assert LatestUsage(history, view, api.seconds(131)).to_gauges() == {}
    collector.on_heartbeat("b", api.UsageReport(), view, api.seconds(125))
    assert LatestUsage(history, view, api.seconds(125)).to_samples() == ()


def test_a_slot_keeps_its_samples_over_a_short_gap():
    history, known = UsageHistory(), []
    history.add(0, ["t"], [[1], [1]])
    for now in map(api.seconds, (10, 20, 30)):
        history.add(now, [], [[], []])
        known.append(history.read([api.Task(id="t")], now, api.MINUTE)[0, 0, 0] == 1)
    assert known == [True, True, False]


@pytest.mark.parametrize(("state", "desired"), [(api.TaskState.FAILED, RUNNING), (RUNNING, api.TaskState.SHUTDOWN)])
def test_a_node_does_not_report_for_the_successor_of_its_task(state, desired):
    web, history = a_service("web", 1), UsageHistory()
    old = replace(a_task("old", web, node="a", slot=1, state=state), desired_state=desired)
    view = a_view(a_node("a"), a_node("b"), web, old, a_task("new", web, node="b", slot=1, state=RUNNING))
    collector, own = UsageCollector(history), api.TaskSample("new", 1, 1)
    collector.on_heartbeat("b", api.UsageReport((own,)), view, api.seconds(100))
    collector.on_heartbeat("a", api.UsageReport((api.TaskSample("old", 9, 9),)), view, api.seconds(110))
    assert LatestUsage(history, view, api.seconds(110)).to_samples() == (own,)


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize("is_daemon", [False, True])
def test_a_process_counts_with_descendants_in_other_sessions(is_daemon, tmp_path):
    program = f"""import os, time
if not os.fork():
    os.setsid()
    if {is_daemon} and os.fork(): os._exit(0)
    while time.process_time() < 0.5: pass
    print()
os.read(0, 1)"""
    env = os.environ | ({MARK: str(tmp_path / "marked")} if is_daemon else {})
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-uc", program], start_new_session=True, env=env, **pipes) as process:
        process.stdout.readline()
        found = asyncio.run(read_process_counters({"marked": api.ContainerStatus(pid=process.pid)}))
    assert found["marked"].cpu_nanoseconds > 0.45e9


def test_the_cpu_is_shown_without_the_memory():
    web, history, sample = a_service("web", 1), UsageHistory(), api.TaskSample("t", 10**9, -1)
    view = a_view(a_node("a"), web, a_task("t", web, node="a", slot=1, state=RUNNING))
    UsageCollector(history).on_heartbeat("a", api.UsageReport((sample,)), view, api.seconds(100))
    usage = LatestUsage(history, view, api.seconds(101))
    assert usage.to_samples() == (sample,)
    assert usage.to_gauges() == {
        "swarmlab_node_used_ratio": {("a", "host-a", "cpu"): 0.25},
        "swarmlab_service_used_cpus": {("web",): 1},
        "swarmlab_service_used_memory_bytes": {},
    }
    assert usage_text(view.tasks(), {"t": sample}).plain == "1.00 CPU -"


def test_doctor_names_the_nodes_without_samples():
    web, status = a_service("web", 3), api.TaskStatus(state=RUNNING, applied_at=api.seconds(1))
    facts = ClusterFacts(
        now=api.seconds(10),
        nodes=tuple(map(a_node, "abcd")),
        tasks=tuple(replace(a_task(name, web, node=name), status=status) for name in "abc"),
        usage=(api.TaskSample("a", 0, 1),),
    )
    assert check_usage(facts) == "samples from 1 node; no samples from host-b, host-c (too early)"
    later = replace(facts, now=api.seconds(60), usage=(*facts.usage, api.TaskSample("b", 1, -1)))
    assert [one.text.partition(":")[0] for one in check_usage(later)] == [
        "no samples of CPU and memory from host-c",
        "no samples of memory from host-b",
    ]
