"""A dry run changes neither the next one nor the next real plan, whatever state a strategy or plugin keeps."""

import gzip
import os
import random
import signal
import time
from collections import Counter, OrderedDict, deque
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from types import ModuleType, SimpleNamespace

import msgspec
import numpy as np
import pytest
from rebalancer_harness import RebalancerHarness, node, service, setting, task

from swarmlab.api import Instant, PluginError, RebalanceOrder
from swarmlab.plugin import Host
from swarmlab.plugin.hosting import state_record
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
from swarmlab.plugin.hosting.state_record import StateRecord
from swarmlab.scheduling.rebalancer import ManualPlans, Rebalancer

CODE = """
import threading
from swarmlab.plugin import Strategy, hookimpl

UNSET = object()

class Mine{base}:
    name = "mine"
    calls = 0

    def __init__(self):
        self.state = {{"lock": threading.Lock(), "moved": []}}
        self.limit, self.weights = UNSET, {{UNSET: 1}}

    {mark}
    def {hook}(self, cluster):
        task = next(task for task in cluster.movable_tasks if task.id not in self.state["moved"])
        self.state["moved"].append(task.id)
        assert self.limit is UNSET
        self.calls += self.weights[UNSET]
        self.last_cluster = cluster
        return task.move_to(task.targets[0], f"call {{self.calls}} drew {{cluster.rng.random()}}")
"""
FORMS = {
    "strategy": CODE.format(base="(Strategy)", mark="", hook="rebalance"),
    "plugin": CODE.format(base="", mark="@hookimpl", hook="swarmlab_rebalance"),
}


def start_plans(host):
    """Return the plans of a cluster with all tasks on one node, and the arguments of a request."""
    harness, web = RebalancerHarness(), service(replicas=4)
    harness.rebalancer = Rebalancer(host)
    harness.put(node("n1"), node("n2"), web, *(task(slot, "n1", web) for slot in range(1, 5)))
    harness.become_leader()
    setting(harness, mode="plan")
    harness.wait(600)
    return ManualPlans(host, harness.rebalancer), (harness.view, Instant(harness.now), RebalanceOrder())


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("has_process", [False, True])
def test_dry_runs_leave_the_next_plan_unchanged(tmp_path, form, has_process):
    (tmp_path / "mine.py").write_text(FORMS[form])
    spec = f"{tmp_path}/mine.py:Mine"
    with closing(PluginProcess(time.monotonic_ns)) as process:
        strategy, plugins = (spec, []) if form == "strategy" else ("spread", [spec])
        plans, request = start_plans(Host.load(strategy, plugins, watch=process if has_process else None))
        seen = []
        for number in (1, 2):
            dry = [[(move.task, move.reason) for move in plans.plan(*request).moves] for _ in range(4)]
            real = [(move.task, move.reason) for move in plans.validate_order(*request).moves]
            assert dry == [real] * 4
            assert real[0][1].startswith(f"call {number} drew")
            seen.append(real[0][0])
        assert seen[0] != seen[1]


def test_the_first_dry_run_of_a_new_process_is_undone(tmp_path):
    (tmp_path / "mine.py").write_text(FORMS["strategy"])
    with closing(PluginProcess(time.monotonic_ns)) as process:
        plans, request = start_plans(Host.load(f"{tmp_path}/mine.py:Mine", [], watch=process))
        process.close()
        assert [plans.plan(*request).moves[0].reason[:6] for _ in range(2)] == ["call 1"] * 2
        os.kill(process._connection.pid, signal.SIGKILL)
        with pytest.raises(PluginError, match="mine: rebalance: its process was killed"):
            plans.plan(*request)


@dataclass(slots=True)
class Slots:
    count: int = 0


class Fields(msgspec.Struct):
    count: int = 0


class Names(list):
    pass


def increment(value):
    value.count = getattr(value, "count", 0) + 1
    return value.count


def append(value):
    value.append(len(value))
    return list(value)


def rotate(value):
    key = next(iter(value))
    value[key] = value.pop(key) + 1
    value[len(value)] = 0
    return list(value.items())


#: {name: (function that returns a state, function that changes it and returns what it sees)}
STATES = {
    "list": (list, append),
    "subclass": (Names, append),
    "deque": (lambda: deque([5], maxlen=2), append),
    "set": (set, lambda value: (value.add(len(value)), len(value))),
    "dict": (lambda: {"a": 1, "b": 2}, rotate),
    "ordered": (lambda: OrderedDict(a=1, b=2), rotate),
    "counter": (lambda: Counter(a=1, b=2), rotate),
    "key": (lambda: {type("Key", (), {})(): 1}, lambda value: increment(next(iter(value)))),
    "tuple": (lambda: ([],), lambda value: append(value[0])),
    "slots": (Slots, increment),
    "empty slot": (lambda: Slots.__new__(Slots), increment),
    "struct": (Fields, increment),
    "namespace": (SimpleNamespace, increment),
    "class": (lambda: type("Mine", (), {"count": 3})(), lambda value: increment(type(value))),
    "new in class": (lambda: type("Mine", (), {}), increment),
    "list of class": (lambda: type("Mine", (), {"moved": []})(), lambda value: append(value.moved)),
    "builtin method": (lambda: random.Random(1).random, lambda draw: draw()),
    "partial": (lambda: partial(random.Random(1).randrange, 10**9), lambda draw: draw()),
    "generator": (lambda: np.random.default_rng(1), lambda value: value.random()),
    "random state": (lambda: np.random.RandomState(1), lambda value: value.normal()),
    "array": (lambda: np.zeros(2), lambda value: np.add(value, 1, out=value).tolist()),
}


@pytest.mark.parametrize("name", STATES)
def test_a_state_is_restored_in_place(name):
    create, advance = STATES[name]
    owner, untouched = Slots([state := create(), np.zeros(1)]), create()
    for _ in range(3):
        record = StateRecord(owner)
        seen = advance(state)
        record.restore()
        assert owner.count[0] is state
        assert seen == advance(state) == advance(untouched)


def test_libraries_and_modules_are_left_alone(tmp_path):
    module, frozen, resized = ModuleType("mine"), np.broadcast_to(1, 3), np.zeros(2)
    with gzip.open(tmp_path / "log", "wb") as log:
        record = StateRecord(Slots([module, log, frozen, resized, random.SystemRandom(), Slots.__new__(Slots)]))
        log.write(b"plan")
        increment(module)
        resized.resize(3, refcheck=False)
        record.restore()
    assert (gzip.decompress((tmp_path / "log").read_bytes()), module.count) == (b"plan", 1)


@pytest.mark.parametrize("name", [name for name in STATES if "class" not in name and name != "array"])
def test_nothing_is_recorded_past_the_limit(monkeypatch, name):
    monkeypatch.setattr(state_record, "MOST_VALUES", 1)
    create, advance = STATES[name]
    record = StateRecord(Slots([state := create()]))
    seen = advance(state)
    record.restore()
    assert advance(state) != seen


def test_what_is_too_large_is_left_out_and_the_rest_is_restored(monkeypatch):
    monkeypatch.setattr(state_record, "MOST_VALUES", 100)
    fits, second, array, small, draw = [0] * 60, [0] * 60, np.zeros(10_000), [], random.Random(1).random
    record = StateRecord(Slots([fits, second, array, draw, small]))
    for each in fits, second, small:
        each.append(1)
    array[0] = first = draw()
    record.restore()
    assert (len(fits), len(second), array[0], small, draw() == first) == (60, 61, first, [], False)
