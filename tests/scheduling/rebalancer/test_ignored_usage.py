"""A dry run says when `usage=auto` ignores samples that a simulation would balance."""

from types import SimpleNamespace

import pytest

from swarmlab import api
from swarmlab.framework.store import BecameLeader
from swarmlab.plugin import Sample, Samples, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.rebalancer import ManualPlans
from swarmlab.scheduling.rebalancer.rebalancer import Rebalancer
from swarmlab.testing.builders import a_node, a_service, a_task, a_view

#: Long after the builders create their tasks.
NOW = api.Instant(2_000_000_000 * api.SECOND)


def plan(usage, source, busy_cpus=1.8):
    """Return the dry run for two 4-CPU nodes: `a` has two busy tasks, and `b` two idle ones."""
    services = [a_service(f"s{at}", 1, labels={"swarmlab.rebalance.allow": "one-replica"}) for at in range(4)]
    tasks = [
        a_task(f"{service.id}.1", service, node=node, slot=1, state=api.TaskState.RUNNING)
        for service, node in zip(services, "aabb", strict=True)
    ]
    used = {"a": round(busy_cpus * 10**9), "b": 10**8}
    host = Host.load("rebalance", parameters={"usage": usage})
    if source == "plugin":
        samples = [Sample(at=NOW, service=task.service_id, nano_cpus=used[task.node_id]) for task in tasks]
        samples += [Sample(at=NOW, node=node, nano_cpus=2 * amount) for node, amount in used.items()]
        measure = hookimpl(lambda: Samples(samples=tuple(samples), interval=api.USAGE_PERIOD))
        host = Host(host.strategy, {"source": SimpleNamespace(swarmlab_usage=measure)})
    else:
        host.usage_history = UsageHistory(source)
        for at in range(NOW - 12 * api.USAGE_PERIOD, NOW, api.USAGE_PERIOD):
            host.usage_history.add(at, list(map(slot_key, tasks)), [[used[task.node_id] for task in tasks], [0] * 4])
    view, rebalancer = a_view(a_node("a", cpus=4), a_node("b", cpus=4), *services, *tasks), Rebalancer(host)
    rebalancer.step(BecameLeader(view), NOW)
    first, second = (ManualPlans(host, rebalancer).plan(view, NOW, api.RebalanceOrder()) for _ in range(2))
    assert first == second
    return first


@pytest.mark.parametrize("source", ["workers", "plugin"])
def test_the_note_names_the_parameter_and_its_moves(source):
    ignoring = plan("auto", source)
    assert not ignoring.moves
    assert f"--set usage=on', swarmlab would plan {len(plan('on', source).moves)} move" in ignoring.notes[-1]


@pytest.mark.parametrize(
    ("usage", "source", "busy_cpus"),
    [("on", "workers", 1.8), ("off", "workers", 1.8), ("auto", "workload", 1.8), ("auto", "workers", 0.1)],
)
def test_there_is_no_note_without_a_surprise(usage, source, busy_cpus):
    assert "usage=" not in " ".join(plan(usage, source, busy_cpus).notes)


def test_a_simulation_does_not_plan_a_second_time(monkeypatch):
    monkeypatch.setattr(type(Host.load("rebalance").strategy), "with_live_usage", lambda _: pytest.fail("it did"))
    assert plan("auto", "workload").moves
