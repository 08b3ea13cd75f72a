"""Which functions have a formula, what `plugin check` says about the others, and that a formula equals a call."""

import sys

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Group, Reservation
from swarmlab.plugin.names import USED_NAMES
from swarmlab.plugin_host.formulas import FormulaCache, FormulaTracer, operations, tracing
from swarmlab.testing import a_node, a_service, conformance
from swarmlab.testing.shortcut_checks import find_wrong_shortcuts
from tests.plugin.hook_builders import a_host, place

MODULE = """\
import math, re
from datetime import timedelta
from math import sqrt
CASTS = {"rent": float}
def attempt(work):
    try:
        return work()
    except:
        return -1
"""
NODES = [
    a_node("full", cpus=1, labels={"zone": "a", "rent": "2"}),
    a_node("n1", cpus=4.3, labels={"zone": "a", "rent": "7"}, generic="disk=9"),
    a_node("n2", cpus=7.5, labels={"zone": "b", "rent": "5"}),
    a_node("paused", cpus=5, availability=api.Availability.PAUSE),
]
GROUP = Group(id="g", service_name="batch", labels={"zone": "b"}, reservation=Reservation(7 * 10**8))


class Trial:
    """A function that returns an expression, on nodes that have a task of `web` each."""

    def __init__(self, expression, hook="score", nodes=NODES):
        self.module = {"__name__": "mine"}
        exec(compile(f"{MODULE}def own(task, node, cluster): return {expression}", "mine.py", "exec"), self.module)
        self.host = a_host(**{hook: self.module["own"]})
        self.view = place(a_host(), nodes, a_service("web", 3, cpus=1)).seen(self.host)
        [self.hook] = *self.host.hooks.scorers, *self.host.hooks.filters
        self.formulas = FormulaCache(FormulaTracer(self.hook, lambda: False), is_filter=hook == "filter")

    def evaluate(self, group=GROUP):
        return self.formulas.evaluate(group, self.view, 0)

    def call(self, group=GROUP):
        return self.hook.function(group, self.view, {})


@pytest.mark.parametrize(
    "expression",
    [
        *("None", "task.cpus", "+node.cpus ** 1.7", "2 ** len(node.tasks)", "-node.cpus // 0.7", "-3 % node.cpus"),
        *("1 / node.free_cpus", "sqrt(node.free_cpus - 1)", "math.log(node.free_cpus)", "sqrt(node.free_cpus)"),
        *("math.log(node.cpus, 3)", "math.exp(-node.free_cpus)", "math.exp(1) + int('11', 2) + int()"),
        *("round(node.cpus - 1)", "round(node.cpus / 7, 2)", "round(node.cpus, 0)", "int(-node.cpus)"),
        *("min(node.cpus, math.nan)", "max(node.cpus / at for at in range(1, 20))", "max([], default=node.cpus)"),
        *("max(True, node.free_cpus) is True", "min((node.cpus, 1), (5, 2))", "sum([1e16, node.cpus, 0, -1e16])"),
        *("sum([len(node.tasks), node.count('web'), 3])", "float(len(node.tasks)) * 2**52 * 9", "node.cpus * 2**52"),
        *("len(node.tasks) / 1 * 2**52 * 9", "2**53 - 2 + len(node.tasks)", "node.total('disk') * node.free('disk')"),
        *("(math.inf, -node.cpus)", "(0, 1 / node.free_cpus)", "(1, -1) if node.cpus > 5 else 1", "(1e20,)"),
        *("node.cpus / float(node.labels['rent'])", "node.cpus if node.label('zone') == 'a' else -node.memory_gib"),
        *("len(node.name) + len(node.labels)", "node.age if node.cpus == 5 else 1", "attempt(lambda: 1 / node.cpus)"),
        *("isinstance(1.5, float) + (CASTS['rent'] == float) + (CASTS['rent'] in {float})", "bool(node.tasks)"),
        *("attempt(lambda: bool(re.match('b', task.service)))", "node.count(task.service) + len(task.service)"),
        *("task.service in map(str, range(120))", "len(str(int))", "sum(node.cpus / at for at in range(1, 70))"),
        *("math.hypot(node.cpus, node.free_cpus)", "math.pow(2, node.cpus)", "math.exp(task.cpus)"),
        *("max([each for each in (at * node.cpus for at in (1, 2))])", "any(node.cpus > at for at in (4, 7))"),
        "task.service != 'batch'",
        *("task.labels.get(task.service, 2)", "task.service != 3", "{'batch': 2}[task.service]"),
    ],
)
def test_a_formula_has_the_scores_of_a_call(expression):
    trial = Trial(expression)
    before = dict(trial.module), sys.gettrace()
    assert trial.evaluate().values.tolist() == trial.call().values.tolist()
    assert (trial.module, sys.gettrace()) == before


@pytest.mark.parametrize("expression", ["node.free_cpus > 4", "False if node.cpus < 5 else None", "node.id == 'n2'"])
def test_a_filter_refuses_only_nodes_that_may_get_tasks(expression):
    found = Trial(expression, "filter").evaluate()
    assert (found.mask.tolist(), found.reason) == ([True, True, False, False], "refused by mine")


@pytest.mark.parametrize("expression", ["1 / node.free_cpus > 0", "node.cpus > 5 or None", "node.cpus", "1.0"])
def test_a_filter_that_may_be_wrong_is_called(expression):
    assert Trial(expression, "filter").evaluate() is None


@pytest.mark.parametrize(
    "expression",
    [
        *("1 / node.free('disk')", "(-node.cpus) ** 0.5", "node.cpus ** 900", "math.exp(node.cpus * 900)"),
        *("node.cpus * math.nan", "(1, math.nan)", "int(node.cpus * math.inf)", "()", "round(node.cpus, -1)"),
        *("(2**53 - 1 + 2 * len(node.tasks)) % 2", "(3 * len(node.tasks)) ** 40 % 2", "round(node.cpus, 1.0)"),
        *("max(0.5, len(node.tasks)) * (2**52 + 1) * 3 % 2", "attempt(lambda: node.age)", "int(node.cpus, 2)"),
        *("attempt(lambda: timedelta(node.cpus).total_seconds())", "math.sqrt(node.cpus, 2)"),
    ],
)
def test_errors_and_inexact_integers_are_left_to_a_call(expression):
    assert Trial(expression).evaluate() is None


@pytest.mark.filterwarnings("ignore::SyntaxWarning")
@pytest.mark.parametrize(
    ("expression", "words"),
    [
        ("node.cpus ** 0.5", "has a formula, so a few calls serve distinct tasks too"),
        ("node.age if task.cpus else 0", "has a formula, except where line 10 of mine.py reads age of the node"),
        ("len(cluster.nodes)", "has no formula: line 10 of mine.py reads nodes of the cluster"),
        ("sum(each.cpus for each in node.tasks)", "needs the real value of node.tasks"),
        ("isinstance(node.cpus, float)", "needs the real value of an amount or a count"),
        ("task.service.replicas", "reads a member of task.service"),
        ("len(node.tasks) & 1", "line 10 of mine.py cannot be traced (TypeError)"),
        ("len(node.tasks) is 1", "compares with `is`"),
        ("print(node)", "uses print"),
        ("node.free(1)", "names a resource by"),
        ("node.count(1)", "counts something"),
        ("node.label(1)", "key is no string"),
        ("node.count('\\ud800')", "surrogates"),
        ("2**53 + len(node.tasks)", "more than 53 bits"),
        ("node.cpus / 0", "it fails for every node"),
        ("sum(node.cpus > at for at in range(8))", "more than 128 combinations"),
        ("max(node.cpus * at for at in range(900))", "more than 1,000 operations"),
        ("sum([node.cpus > at for at in range(3)]) + max(node.cpus % at for at in range(1, 150))", "at most 20,000"),
    ],
)
def test_the_description_names_the_obstacle(expression, words):
    trial = Trial(expression)
    assert words in trial.formulas.describe(GROUP, trial.view)


def test_tuples_keep_their_order_if_all_nodes_take_one_branch():
    trial = Trial("0, -node.cpus", nodes=NODES[:3])
    assert trial.evaluate().values.tolist() == trial.call().values.tolist() == [2e-8, 1e-8, 0]


@pytest.mark.parametrize(
    ("expression", "has_formula"),
    [
        ("sum([node.cpus, 0, 0.1]) + node.cpus + math.prod([node.cpus, 2])", True),
        ("sum([len(node.tasks), max(len(node.tasks), 2)])", True),
        ("sum([len(node.tasks), max(len(node.tasks), 2.5)])", False),
        ("sum([node.cpus, 1])", False),
        ("sum([node.cpus], 0.1)", False),
    ],
)
def test_a_compensated_sum_needs_terms_of_one_type(expression, has_formula):
    trial = Trial(expression)
    found = trial.evaluate()
    assert (found and found.values.tolist()) == (trial.call().values.tolist() if has_formula else None)


def test_a_slow_trace_is_interrupted_and_tried_again(monkeypatch):
    monkeypatch.setattr(tracing, "MAX_TRACE_SECONDS", 0.01)
    endless = Trial("any(at < 0 for at in range(10**12)) if node.cpus < 0 else 1")
    assert endless.formulas.describe(GROUP, endless.view) == "has no formula: its trace takes longer than 0.01 s"
    trial = Trial("node.cpus")
    monkeypatch.setattr(tracing, "MAX_TRACE_SECONDS", 0)
    assert trial.evaluate() is None
    monkeypatch.setattr(tracing, "MAX_TRACE_SECONDS", 600)
    assert trial.evaluate() is not None


@pytest.mark.parametrize(("least", "noted"), [(99, set()), (7, {"rack", "tier", "gpu", "db", "cron", "tpu"})])
def test_only_names_that_a_node_reaches_are_noted(least, noted):
    reads = "'rack' in node.labels, 'tier' in task.labels, node.free('gpu'), node.count('db'), task.service == 'cron'"
    trial, used = Trial(f"({reads}, task.needs('tpu')) if node.cpus > {least} else 0"), set()
    token = USED_NAMES.set(used)
    found = trial.evaluate()
    USED_NAMES.reset(token)
    assert found is not None
    assert {name for _, name in used} == noted


@pytest.mark.parametrize(
    ("expression", "fields"),
    [
        ("task.service == 'batch'", {"service_name": "other"}),
        ("len(task.service)", {"service_name": "longer"}),
        ("task.labels['zone'] == 'b'", {"labels": {"zone": "c"}}),
        ("len(task.labels)", {"labels": {}}),
        ("'swarmlab.user' in task.labels", {"job": "j", "user": "ada"}),
        ("len(task.image)", {"spec": api.TaskSpec(container=api.ContainerSpec(image="app"))}),
    ],
)
def test_a_task_that_differs_in_what_was_read_gets_its_own_formula(expression, fields):
    trial, other = Trial(expression), replace(GROUP, **fields)
    assert trial.evaluate().values[0] != trial.evaluate(other).values[0] == trial.call(other).values[0]


@pytest.mark.parametrize("hook", ["score", "filter"])
def test_the_check_finds_a_formula_that_differs_from_a_call(hook, monkeypatch):
    trial = Trial("node.cpus - 2 > 3", hook)
    assert not list(find_wrong_shortcuts(trial.host, [GROUP], trial.view))
    monkeypatch.setitem(operations.OPERATORS, "sub", operations.OPERATORS["add"])
    [text] = find_wrong_shortcuts(trial.host, [GROUP], trial.view)
    assert text == f"the formula for swarmlab_{hook} of mine differs from a call for a task of batch on n1"


HEAD = """
import threading
from swarmlab.plugin import Strategy, hookimpl
from swarmlab.plugin_host.formulas import tracing
tracing.MAX_TRACE_SECONDS = 600
"""
FUNCTIONS = {
    "score": "class Mine(Strategy):\n    name = 'mine'\n    def score(self, node): return node.cpus - 99\n",
    "swarmlab_score": "@hookimpl\ndef swarmlab_score(node): return node.cpus - 99\n",
    "swarmlab_filter": "@hookimpl\ndef swarmlab_filter(node): return node.cpus - 99 < 0\n",
}


@pytest.mark.parametrize("hook", FUNCTIONS)
def test_the_check_reports_and_compares_the_formulas_of_a_plugin_process(hook, tmp_path, catalog, monkeypatch):
    (path := tmp_path / "mine.py").write_text(HEAD + FUNCTIONS[hook])
    subject = (f"{path}:Mine", []) if hook == "score" else ("spread", [str(path)])
    report = conformance(*subject, cases=0, checks=["shortcuts"], catalog=catalog)
    assert (report.passed, report.calls[-1]) == (
        True,
        f"{hook} of mine has a formula, so a few calls serve distinct tasks too",
    )
    monkeypatch.setitem(operations.OPERATORS, "sub", operations.OPERATORS["add"])
    assert "differs from a call" in str(conformance(*subject, cases=0, checks=["shortcuts"], catalog=catalog))


def test_the_check_names_a_thread(tmp_path, own_catalog):
    thread = "threading.Thread(target=threading.Event().wait, daemon=True).start()\n"
    (path := tmp_path / "mine.py").write_text(HEAD + thread + FUNCTIONS["swarmlab_score"])
    report = conformance("spread", [str(path)], cases=0, checks=["shortcuts"], catalog=own_catalog)
    assert "has no formula: a plugin has started a thread" in report.calls[-1]


def test_the_version_changes_with_any_one_of_the_outer_values():
    trial = Trial("FIRST + SECOND")
    trial.module.update(FIRST=1, SECOND=2)
    tracer = FormulaTracer(trial.hook, lambda: False)
    version, count = tracer.read_version()
    assert tracer.read_version() == (version, count)
    trial.module["SECOND"] = 3
    assert tracer.read_version() == (version + 1, count)
