"""A dry run changes neither the next one nor the next real plan, whatever state a strategy or plugin keeps."""

import os
import threading
import time
from contextlib import closing
from dataclasses import dataclass
from types import ModuleType, SimpleNamespace

import pytest
from rebalancer_harness import RebalancerHarness, node, service, setting, task

from swarmlab.api import Instant, RebalanceOrder
from swarmlab.plugin import Host
from swarmlab.plugin.hosting.attribute_copies import copied_attributes
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
from swarmlab.scheduling.rebalancer import ManualPlans, Rebalancer
from swarmlab.testing import a_node

CODE = """
import threading
from swarmlab.plugin import Strategy, hookimpl

class Mine{base}:
    name = "mine"
    calls = 0

    def __init__(self):
        self.state = {{"lock": threading.Lock(), "moved": []}}

    {mark}
    def {hook}(self, cluster):
        task = next(task for task in cluster.movable_tasks if task.id not in self.state["moved"])
        self.state["moved"].append(task.id)
        self.calls += 1
        self.last_cluster = cluster
        return task.move_to(task.targets[0], f"call {{self.calls}} drew {{cluster.rng.random()}}")
"""
FORMS = {
    "strategy": CODE.format(base="(Strategy)", mark="", hook="rebalance"),
    "plugin": CODE.format(base="", mark="@hookimpl", hook="swarmlab_rebalance"),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("has_process", [False, True])
def test_dry_runs_leave_the_next_plan_unchanged(tmp_path, form, has_process):
    (tmp_path / "mine.py").write_text(FORMS[form])
    spec, web = f"{tmp_path}/mine.py:Mine", service(replicas=4)
    with closing(PluginProcess(time.monotonic_ns)) as process:
        strategy, plugins = (spec, []) if form == "strategy" else ("spread", [spec])
        host = Host.load(strategy, plugins, watch=process if has_process else None)
        harness = RebalancerHarness()
        harness.rebalancer = Rebalancer(host)
        harness.put(node("n1"), node("n2"), web, *(task(slot, "n1", web) for slot in range(1, 5)))
        harness.become_leader()
        setting(harness, mode="plan")
        harness.wait(600)
        plans, request = ManualPlans(host, harness.rebalancer), (harness.view, Instant(harness.now), RebalanceOrder())
        seen = []
        for number in (1, 2):
            dry = [[(move.task, move.reason) for move in plans.plan(*request).moves] for _ in range(4)]
            real = [(move.task, move.reason) for move in plans.validate_order(*request).moves]
            assert dry == [real] * 4
            assert real[0][1].startswith(f"call {number} drew")
            seen.append(real[0][0])
        assert seen[0] != seen[1]


class Pipe:
    def __init__(self):
        self.ends = os.pipe()

    def __del__(self):
        for end in self.ends:
            os.close(end)


class Model:
    def __deepcopy__(self, memo):
        raise NotImplementedError


def test_what_is_copied():
    numbers, module = [1], ModuleType("mine")
    shared = [Pipe(), threading.Event(), a_node("n1"), module, (each for each in numbers)]
    owner = SimpleNamespace(model=[numbers, Model()], first=numbers, second=numbers, shared=shared)
    owner.back, module.seen = [owner], numbers
    before = dict(vars(owner))
    with copied_attributes([owner, module]):
        assert owner.first is owner.second is not numbers
        assert (owner.model is before["model"], owner.back[0] is owner, module.seen is numbers) == (True, True, True)
        assert owner.shared is not shared
        assert [*map(id, owner.shared)] == [*map(id, shared)]
        del owner.first
        owner.new = 1
    assert {name: id(value) for name, value in vars(owner).items()} == {name: id(one) for name, one in before.items()}


def test_slots_are_restored_also_after_an_error():
    @dataclass(frozen=True, slots=True)
    class Counter:
        seen: list[int]

    def fail():
        with copied_attributes([counter]):
            counter.seen.append(1)
            raise KeyError

    counter = Counter([])
    with pytest.raises(KeyError):
        fail()
    assert counter.seen == []
