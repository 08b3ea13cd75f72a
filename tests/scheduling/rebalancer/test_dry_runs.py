"""A dry run changes neither the next one nor the next real plan, whatever state a strategy or plugin keeps."""

import datetime
import gzip
import io
import os
import random
import signal
import sys
import threading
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
from swarmlab.plugin_host import state_record
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.state_record import StateRecord
from swarmlab.plugin_host.undone_calls import undo_calls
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
    "module": """
import itertools
from concurrent.futures import ThreadPoolExecutor
from swarmlab.plugin import hookimpl

moved, calls, pool = set(), itertools.count(1), ThreadPoolExecutor(1)

@hookimpl
def swarmlab_rebalance(cluster):
    task = next(task for task in cluster.movable_tasks if task.id not in moved)
    moved.add(task.id)
    return task.move_to(task.targets[0], pool.submit(str, f"call {next(calls)} drew nothing").result())
""",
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
@pytest.mark.parametrize("place", ["here", "process", "process without deadlines"])
def test_dry_runs_leave_the_next_plan_unchanged(tmp_path, form, place):
    (tmp_path / "mine.py").write_text(FORMS[form])
    spec = f"{tmp_path}/mine.py" + ("" if form == "module" else ":Mine")
    with closing(PluginProcess(time.monotonic_ns)) as process:
        strategy, plugins = (spec, []) if form == "strategy" else ("spread", [spec])
        catalog = load_installed(None if place == "here" else process)
        host = Host.load(strategy, plugins, catalog=catalog, watch=process if place == "process" else None)
        plans, request = start_plans(host)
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


def test_libraries_and_their_modules_are_left_alone(tmp_path):
    module, frozen, resized = ModuleType("json"), np.broadcast_to(1, 3), np.zeros(2)
    with gzip.open(tmp_path / "log", "wb") as log:
        record = StateRecord(Slots([module, log, frozen, resized, random.SystemRandom(), Slots.__new__(Slots)]))
        log.write(b"plan")
        increment(module)
        resized.resize(3, refcheck=False)
        record.restore()
    assert (gzip.decompress((tmp_path / "log").read_bytes()), module.count) == (b"plan", 1)


@pytest.mark.parametrize("name", [name for name in STATES if "class" not in name and name != "array"])
def test_nothing_is_recorded_past_the_limit(monkeypatch, name):
    monkeypatch.setattr(state_record, "MAX_VALUES", 1)
    create, advance = STATES[name]
    record = StateRecord(Slots([state := create()]))
    seen = advance(state)
    record.restore()
    assert advance(state) != seen


def test_what_is_too_large_is_left_out_and_the_rest_is_restored(monkeypatch):
    monkeypatch.setattr(state_record, "MAX_VALUES", 100)
    fits, second, array, small, draw = [0] * 60, [0] * 60, np.zeros(10_000), [], random.Random(1).random
    record = StateRecord(Slots([fits, second, array, draw, small]))
    for each in fits, second, small:
        each.append(1)
    array[0] = first = draw()
    record.restore()
    assert (len(fits), len(second), array[0], small, draw() == first) == (60, 61, first, [], False)


@pytest.mark.parametrize(
    ("package", "file", "owner_package", "is_restored"),
    [
        ("helper", "/plugins/helper.py", "mine", True),
        ("helper", "/lib/site-packages/helper.py", "mine", False),
        ("helper", "/lib/site-packages/helper.py", "helper", True),
        ("swarmlab", "/checkout/swarmlab/__init__.py", "mine", False),
        ("queue", "/lib/queue.py", "mine", False),
    ],
)
def test_which_classes_belong_to_the_author(monkeypatch, package, file, owner_package, is_restored):
    owner, cls = type("Mine", (), {"__module__": owner_package})(), type("Part", (), {"__module__": f"{package}.parts"})
    owner.part = cls()
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, package, SimpleNamespace(__file__=file))
        record = StateRecord(owner)
    increment(owner.part)
    increment(cls)
    record.restore()
    assert ("count" not in vars(owner.part), "count" not in vars(cls)) == (is_restored, is_restored)


def test_the_order_of_a_dict_is_restored():
    state = {"a": 1, "b": 2}
    record = StateRecord(Slots(state))
    del state["a"]
    record.restore()
    assert list(state.items()) == [("a", 1), ("b", 2)]


def test_only_a_proposer_is_recorded_and_only_once(tmp_path, monkeypatch):
    (tmp_path / "mine.py").write_text(FORMS["strategy"])
    (tmp_path / "other.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_score(node): return 0"
    )
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load(f"{tmp_path}/mine.py:Mine", [f"{tmp_path}/other.py"], watch=process)
        plans, request = start_plans(host)
        names, call = [], process._connection.call
        monkeypatch.setattr(process._connection, "call", lambda *given: names.append(given[1]) or call(*given))
        with undo_calls(host, host.registry.proposers):
            pass
        assert names == []
        with undo_calls(host, host.registry.proposers):
            plans.validate_order(*request)
            plans.validate_order(*request)
        plans.validate_order(*request)
        assert (names.count("record_state"), names.count("restore_states")) == (1, 1)


def test_a_cycle_counts_once_and_the_limit_may_be_reached(monkeypatch):
    monkeypatch.setattr(state_record, "MAX_VALUES", 5)
    last = [0]
    first = [[last]]
    first.insert(0, first)
    record = StateRecord(Slots(first))
    last.clear()
    record.restore()
    assert last == [0]


def test_what_has_not_changed_is_not_written():
    numbers, cls = deque([1, 2]), type("Mine", (), {})
    reader, record = iter(numbers), StateRecord(Slots([numbers, cls]))
    cls.__slotnames__ = []  # Python's own cache.
    record.restore()
    assert (list(reader), cls.__slotnames__) == ([1, 2], [])


@pytest.mark.parametrize(
    ("create", "is_restored"),
    [(io.StringIO, False), (threading.Thread, False), (partial(datetime.date, 2020, 1, 1), True), (list, True)],
)
def test_an_owner_with_a_new_resource_keeps_its_state(create, is_restored):
    """It would otherwise get a closed file back, or start its server twice."""
    owner = SimpleNamespace(held=[create()], is_started=False)
    record = StateRecord(owner)
    owner.held[0], owner.is_started = create(), True
    record.restore()
    assert owner.is_started != is_restored


@dataclass(unsafe_hash=True)
class Key:
    count: int = 0


@pytest.mark.parametrize("create", [set, dict.fromkeys, OrderedDict.fromkeys])
def test_a_key_whose_hash_has_changed_is_found_again(create):
    key = Key()
    owner = SimpleNamespace(keys=create([key]))
    record = StateRecord(owner)
    owner.keys.clear()
    key.count += 1
    owner.keys.update(create([key, Key(5)]))
    record.restore()
    assert (key in owner.keys, list(owner.keys)) == (True, [Key(0)])


#: {name: (statements of a module, expression that changes its state)}
MODULES = {
    "set": ("moved = set()", "moved.add(len(moved)) or len(moved)"),
    "rebound": ("n = 0\ndef f():\n global n\n n += 1\n return n", "f()"),
    "new global": ("", "globals().update(n=globals().get('n', 0) + 1) or n"),
    "default": ("def f(seen=[], *, more=[]): seen.append(1); more.append(1); return len(seen), len(more)", "f()"),
    "attribute": ("def f(): f.n += 1; return f.n\nf.n = 0", "f()"),
    "closure": ("def g(n=0):\n def f(): nonlocal n; n += 1; return n\n return f\nf = g()", "f()"),
    "empty cell": ("def g():\n def f(): return n\n return f\n n = 0\nf = g()", "0"),
    "decorated": ("@contextlib.contextmanager\ndef f(a=[]): a.append(1); yield len(a)", "f().__enter__()"),
    "static method": ("class C:\n @staticmethod\n def f(a=[]): a.append(1); return len(a)", "C.f()"),
    "count": ("ids = itertools.count()", "next(ids)"),
    "alias": ("ids = same = itertools.cycle('abcdefg')", "next(ids), next(same)"),
    "generator": ("ids = (n * n for n in range(99))", "next(ids)"),
    "exhausted": ("ids = iter([1, 2])", "list(ids)"),
    "bound": ("f = itertools.count().__next__", "f()"),
    "in a dict": ("ids = {'a': itertools.count()}", "next(ids['a'])"),
    "in a list": ("ids = [itertools.count()]", "next(ids[0])"),
    "in a class": ("class C: ids = itertools.count()", "next(C.ids)"),
    "in a slot": ("class C: __slots__ = 'ids',\nc = C(); c.ids = itertools.count()", "next(c.ids)"),
    "send": ("def g():\n while True: yield 1\nf = g(); next(f)", "f.send(2)"),
}


def create_module(statements, expression):
    module = ModuleType("mine")
    exec(f"import contextlib, itertools\n{statements}\ndef advance(): return {expression}", vars(module))
    return module


@pytest.mark.parametrize("name", MODULES)
@pytest.mark.parametrize("form", ["module", "class"])
def test_globals_and_iterators_are_restored(name, form):
    module, untouched = create_module(*MODULES[name]), create_module(*MODULES[name])
    owner = module if form == "module" else type("Mine", (), {"__module__": "mine", "advance": module.advance})()
    for _ in range(3):
        seen = []
        for _ in range(2):
            record = StateRecord(owner)
            seen.append(module.advance())
            record.restore()
        assert seen == [module.advance()] * 2 == [untouched.advance()] * 2


@pytest.mark.parametrize("draw", [random.random, np.random.random])
def test_the_shared_random_generators_are_restored(draw):
    record = StateRecord(Slots())
    seen = draw()
    record.restore()
    assert draw() == seen


def test_imports_and_the_globals_of_python_are_kept():
    module = create_module("", "0")
    record = StateRecord(module)
    module.part, module.__warningregistry__ = io, {}
    record.restore()
    assert (module.part, module.__warningregistry__) == (io, {})


POLLER = """
import threading
prices, moved, step = {}, set(), threading.Barrier(2, timeout=30)

def refresh():
    global latest
    latest = prices["n1"] = 2

def poll():
    step.wait()
    step.wait()
    refresh()
"""


def test_what_a_thread_stores_in_globals_during_a_dry_run_is_kept():
    module = create_module(POLLER, "moved.add(1)")
    (thread := threading.Thread(target=module.poll)).start()
    module.step.wait()
    record = StateRecord(module)
    module.advance()
    module.step.wait()
    thread.join()
    record.restore()
    assert (module.prices, module.latest, module.moved) == ({"n1": 2}, 2, set())


def test_a_global_that_marks_a_new_thread_is_kept():
    module, done = create_module("is_started, moved = False, set()", "moved.add(1)"), threading.Event()
    record = StateRecord(module)
    (thread := threading.Thread(target=done.wait)).start()
    module.is_started = True
    module.advance()
    record.restore()
    done.set()
    thread.join()
    assert (module.is_started, module.moved) == (True, set())
