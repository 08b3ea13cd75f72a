"""A formula lasts exactly as long as it holds, and the manager trusts none."""

import os
import signal

import msgspec
import pytest

from swarmlab import api
from swarmlab.plugin import Group
from swarmlab.plugin_host.calls.circuit_breaker import InvalidResult
from swarmlab.plugin_host.formulas import FormulaCache, cache
from swarmlab.plugin_host.formulas.formula import (
    Block,
    Constant,
    Doubt,
    Fact,
    Failure,
    Fork,
    Formula,
    Guard,
    Input,
    Operation,
    Result,
    Variant,
    decode_formula,
)
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

NODES = [a_node(f"n{at}", cpus=4 + at, labels={"rent": str(at)}) for at in range(3)]
HEAD = "from swarmlab.plugin import *\nSIGN, TABLE, SEEN = 1, {'signs': [1]}, []\n"
HEAD += "from swarmlab.plugin_host.formulas import tracing\ntracing.MAX_TRACE_SECONDS = 600\n"


def hook(name, body):
    return f"@hookimpl\ndef swarmlab_{name}:\n    {body}\n"


BY_SIGN = hook("score(node)", "return SIGN * TABLE['signs'][-1] * node.cpus")


@pytest.fixture
def start(catalog, tmp_path):
    def start(source, *, catalog=catalog, strict=True):
        (tmp_path / "mine.py").write_text(HEAD + source)
        host = Host.load("spread", [str(tmp_path / "mine.py")], strict=strict, catalog=catalog)
        return SchedulerHarness(NODES, [], host=host)

    return start


def add_task(harness):
    """Place a task of a new kind, and return its node."""
    name = f"t{len(harness.view.tasks())}"
    harness.create(a_task(name, slot=0, service_annotations=api.Annotations(name)))
    return harness.task(name).node_id


def test_one_trace_serves_all_tasks_and_outlasts_changes_of_nodes(start, calls):
    harness = start(hook("score(task, node)", "return node.cpus + (task.service == 'db') - node.count(task.service)"))
    assert [add_task(harness) for _ in range(2)] == ["n2"] * 2
    calls.clear()
    harness.change(api.Node, "n2", spec=api.NodeSpec(availability=api.Availability.PAUSE))
    assert add_task(harness) == "n1"
    assert not calls


@pytest.mark.parametrize(
    ("value", "replicas", "ladders"),
    [("node.cpus", 16, 0), ("node.cpus", 17, 1), ("len(str(node.free_cpus))", 16, 1)],
)
def test_a_formula_serves_a_small_service_without_a_ladder(start, calls, value, replicas, ladders):
    harness = start(hook("score(task, node)", f"return {value} / (1 + node.count(task.service))"))
    service = a_service("web", replicas)
    harness.create(service, *tasks_of(service, replicas))
    assert all(task.node_id for task in harness.view.tasks())
    assert calls["swarmlab_score ladder"] == ladders


def test_a_formula_keeps_a_global_service_off_a_node(start, calls):
    harness = start(hook("filter(task, node)", "return task.service != 'agent' or node.cpus < 6"))
    add_task(harness)
    agent = a_service("agent", mode="global")
    harness.create(agent, *(a_task(f"on-{node.id}", agent, node=node.id, slot=0) for node in NODES))
    assigned = [task for task in harness.view.tasks() if task.status.state == api.TaskState.ASSIGNED]
    assert sorted(task.node_id for task in assigned if task.service_id == agent.id) == ["n0", "n1"]
    assert calls["swarmlab_filter"] == 0


def test_an_observer_and_a_metric_leave_two_functions_their_formulas(start, calls):
    others = hook("observe(decision)", "SEEN.append(1)") + hook("measure(cluster)", "return {'seen': SEEN.pop()}")
    harness = start(BY_SIGN + hook("filter(node)", "return node.cpus < 6") + others)
    for _ in range(60):
        assert (add_task(harness), harness.seen().measure()) == ("n1", {"seen": 1})
    assert [calls[f"swarmlab_{name}"] for name in ("score", "filter", "score trace", "filter trace")] == [0, 0, 1, 1]


@pytest.mark.parametrize("change", ["global SIGN; SIGN = -1", "TABLE['signs'][0] = -1", "TABLE['signs'].append(-1)"])
def test_a_value_that_an_observer_changes_counts_at_once(start, change):
    harness = start(BY_SIGN + hook("observe(decision)", change))
    assert [add_task(harness), add_task(harness)] == ["n2", "n0"]


def test_a_value_that_changes_within_a_call_counts_at_once(start):
    best = "int(view.score_parts(Group(id=str(SIGN)))[0].values.argmax())"
    body = f"global SIGN; first = {best}; SIGN = -1; return dict(first=first, second={best})"
    assert start(BY_SIGN + hook("measure(view)", body)).seen().measure() == {"first": 2, "second": 0}


def test_a_live_cluster_notices_what_a_signal_handler_has_changed(start):
    handler = "import os, signal\nsignal.signal(signal.SIGUSR1, lambda *_: TABLE['signs'].append(-1))\n"
    harness = start(BY_SIGN + handler + hook("measure(view)", "return {'pid': os.getpid()}"))
    harness.host.real_time = True
    pid = int(harness.seen().measure()["pid"])
    assert add_task(harness) == "n2"
    os.kill(pid, signal.SIGUSR1)
    assert add_task(harness) == "n0"


def test_a_label_an_option_and_a_reload_count_at_once(start, calls, tmp_path):
    option = hook("add_options()", "return [Option('sign', 1)]")
    harness = start(option + hook("score(node, options)", "return options['sign'] * int(node.labels['rent'])"))
    assert add_task(harness) == "n2"
    harness.change(api.Node, "n1", spec=api.NodeSpec(annotations=api.Annotations(labels={"rent": "9"})))
    assert add_task(harness) == "n1"
    harness.host.hooks.options["mine.sign"] = -1
    assert add_task(harness) == "n0"
    (tmp_path / "mine.py").write_text(HEAD + option + BY_SIGN)
    harness.host.replace_plugins(*reload_plugins(harness.host))
    assert (add_task(harness), calls["swarmlab_score"]) == ("n2", 0)


def test_vectorized_code_is_not_traced(catalog, calls, tmp_path):
    strategy = "class Own(Strategy):\n    name = 'own'\n    def score(self, group, nodes, view): return None\n"
    (tmp_path / "own.py").write_text(HEAD + strategy)
    (tmp_path / "mine.py").write_text(HEAD + hook("score(nodes)", "return Scores(nodes.cpu_total / 1e10)"))
    host = Host.load(f"{tmp_path}/own.py:Own", [f"{tmp_path}/mine.py"], strict=True, catalog=catalog)
    assert (add_task(SchedulerHarness(NODES, [], host=host)), set(calls)) == ("n2", {"score", "swarmlab_score"})


def test_another_kind_of_view_gets_a_call(start, calls):
    harness = start(BY_SIGN)
    view = object()
    function = harness.host.hooks.scorers[0].function.find_remote()
    assert (function.evaluate(Group(id="g"), view), calls) == (None, {})


def test_a_thread_ends_the_formulas_of_its_process(start, calls, own_catalog):
    thread = "import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()"
    harness = start(BY_SIGN + hook("observe(decision)", thread), catalog=own_catalog)
    assert [(add_task(harness), calls["swarmlab_score"]) for _ in range(3)] == [("n2", 0), ("n2", 1), ("n2", 2)]


def test_a_new_process_has_new_values(start, own_catalog):
    others = hook("measure(view)", "TABLE['signs'].append(-1)") + hook("gang(group)", "return ''")
    harness = start(BY_SIGN + others, catalog=own_catalog)
    harness.seen().measure()
    assert add_task(harness) == "n0"
    own_catalog.loader.close()
    assert add_task(harness) == "n2"


def to_data(*steps, end=None, facts=(), runs=0, **fields):
    root = Block((Input("cpus"), *steps), end or Result((0,)))
    return msgspec.msgpack.encode(Formula(facts=facts, runs=runs, variants=(Variant(root, **fields),)))


def test_a_malformed_formula_is_one_fault_and_then_the_function_is_called(start, own_catalog):
    data = to_data(Operation("eval", (0,)))
    broken = f"tracing._encode = lambda *_: {data}\n"
    harness = start(BY_SIGN + broken, catalog=own_catalog, strict=False)
    assert [add_task(harness) for _ in range(3)] == ["n0", "n2", "n2"]
    [fault] = [str(record) for record in harness.records if "formula" in str(record)]
    assert "its formula has the operation 'eval'" in fault


LEAF = Block((), Result((0,)))
MALFORMED = {
    "the type int": 7,
    "cannot be decoded": b"\xc1",
    "Invalid enum value": to_data(Input("__class__")),
    "a length of 2,097,153": bytes(2**21 + 1),
    "'add' with 3 operands": to_data(Operation("add", (0, 0, 0))),
    "the index 1": to_data(Operation("neg", (1,))),
    "the index 5": to_data(Guard(5, 1)),
    "the index -1": to_data(end=Result((-1,))),
    "the index 0": to_data(Constant(0)),
    "the index 2": to_data(end=Fork("lt", (0, 2), LEAF, LEAF)),
    "the index 3": to_data(end=Fork("lt", (0, 0), Block((Input("cpus"),) * 3, Doubt("why")), Block((), Result((3,))))),
    "the comparison 'add'": to_data(end=Fork("add", (0, 0), LEAF, LEAF)),
    "a result of 0": to_data(end=Result((), is_tuple=True)),
    "a result of 2": to_data(end=Result((0, 0))),
    "a mask of 2": to_data(nodes=b"11"),
    "0 variants for a node": to_data(nodes=bytes([1, 0, 1])),
    ">= 0": to_data(runs=-1),
    "a column of 8": to_data(constants=(bytes(8),)),
    "labels of 101": to_data(facts=(Fact("image"),) * 101),
    "a cost of 20,001": to_data(end=Failure((("node", "n"),) * 19_999)),
    "a cost of 20,002": to_data(end=Result((0,) * 2001, is_tuple=True)),
    "a cost of 20,022": to_data(*[Operation("pow", (0, 0))] * 1001),
    "recursion|overflow": b"\x81\xa1x" + b"\x91" * 10**6,
}


@pytest.mark.parametrize("words", MALFORMED)
def test_a_malformed_formula_is_refused(words):
    with pytest.raises(InvalidResult, match=words):
        decode_formula(MALFORMED[words], 3)


def test_a_large_cluster_allows_a_lower_cost():
    data = to_data(*[Input("cpus")] * 398)
    assert decode_formula(data, 100_000).variants
    with pytest.raises(InvalidResult, match="a cost of 400, wanted: at most 399"):
        decode_formula(data, 100_001)


class FixedTracer:
    """Gives the same formula each time."""

    def __init__(self, data, values=0):
        self.values = values
        self.data, self.traces, self.versions, self.is_changing = data, 0, 0, False
        self._formulas, self._view = FormulaCache(self, is_filter=False), SchedulerHarness(NODES, []).seen()

    def read_version(self):
        self.versions += 1
        return self.versions * self.is_changing, self.values

    def trace(self, *_):
        self.traces += 1
        return self.data

    def count_served(self, names):
        groups = (Group(id="g", service_name=str(name)) for name in names)
        return sum(self._formulas.evaluate(group, self._view, object()) is not None for group in groups)


def test_formulas_that_never_serve_twice_or_never_at_all_are_seldom_tried():
    by_name, changing, useless = map(
        FixedTracer, (to_data(facts=(Fact("service"),)), to_data(), to_data(end=Doubt("why")))
    )
    changing.is_changing = True
    assert (by_name.count_served(range(1000)), changing.count_served(range(1000))) == (69, 59)
    assert (useless.count_served(range(1000)), useless.traces, useless.versions) == (0, 1, 67)


def test_late_traces_and_the_checks_of_large_tables_use_up_the_credit():
    late, large = FixedTracer(msgspec.msgpack.encode(Formula(is_late=True))), FixedTracer(to_data(), values=30_000)
    assert (late.count_served(range(500)), late.traces) == (0, 2)
    assert (large.count_served(range(500)), large.versions) == (2, 2)


def test_an_expensive_trace_is_used_but_not_repeated_until_it_has_paid_off():
    tracer = FixedTracer(to_data(facts=(Fact("service"),), runs=500))
    assert [tracer.count_served(names) for names in ("aaa", "b", "a" * 50, "b")] == [3, 0, 50, 1]


@pytest.mark.parametrize(("limit", "value"), [("MAX_FORMULAS", 2), ("MAX_KEPT_BYTES", 200)])
def test_the_cache_is_bounded(limit, value, monkeypatch):
    monkeypatch.setattr(cache, limit, value)
    tracer = FixedTracer(to_data(facts=(Fact("service"), Fact("label", "k" * 30))))
    assert (tracer.count_served("ababca"), tracer.traces) == (6, 4)
