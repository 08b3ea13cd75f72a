"""One run with its own plugin, and with copies of the plugins that measure all arms."""

from pathlib import Path

import pytest
from laboratory.ab.gate_matrix import HEAD
from msgspec.structs import replace

from swarmlab.laboratory.experiment.meters import shared_definitions
from swarmlab.laboratory.experiment.runs import (
    AFFINITY,
    COST,
    METRICS,
    WITHOUT_ESTIMATES,
    CandidateLimits,
    Run,
)
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin_host.processes.checkout import Checkout

SCENARIO = """
nodes: [{name: fast, labels: {disk: ssd}}, {name: slow, labels: {disk: hdd}}]
services: {db: {replicas: 1}, web: {replicas: 1}}
until: 3s
"""
JOB = {"workload": "jobs.csv", "cluster": "1x1cpu/1GiB"}


@pytest.fixture(autouse=True)
def _in_a_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("site.yml").write_text(SCENARIO)
    Path("jobs.csv").write_text("job,arrival,lifetime,count,cpus\na,0,10,1,1\n")


def hook(name, result, arguments=""):
    return f"@hookimpl\ndef {name}({arguments}): return {result}\n"


def measure(own, copy, shared, **fields):
    """Return the result of the plugin `own`, whose hook `shared` is replaced by that of `copy`."""
    Path("own.py").write_text(HEAD + own)
    Path("judge.py").write_text(HEAD + copy)
    run = Run(
        workload="site.yml",
        strategy="spread",
        plugins=("./own.py",),
        measures={"./judge.py": {}},
        shared_hooks={shared: ("judge",)},
        limits=CandidateLimits(in_process=True),
        metrics=WITHOUT_ESTIMATES,
        reasons=True,
    )
    return simulate(replace(run, **fields))


@pytest.mark.parametrize(("stateful", "cost"), [((), 4), (("goal_cost",), 2)])
def test_only_a_stateful_cost_is_the_own_one(stateful, cost):
    own, copy = (hook(COST, price, "node") for price in (1, 2))
    assert measure(own, copy, COST, stateful_measures=stateful).metrics["goal_cost"] == pytest.approx(cost)


def test_the_hash_of_a_cost_function_leaves_out_the_other_hooks():
    first, other_score, other_cost = (
        measure(hook(COST, cost, "node") + hook("swarmlab_score", score, "node"), hook(COST, 1, "node"), COST)
        for cost, score in ((1, 1), (1, 2), (2, 1))
    )
    assert other_score.definitions.costs == first.definitions.costs != other_cost.definitions.costs


def test_a_copy_that_has_failed_is_not_asked_again():
    copy = "PRICES = [2] * 999 + [0]\n" + hook(COST, "4 / PRICES.pop()", "node")
    result = measure(hook(COST, 1, "node"), copy, COST)
    assert (result.metrics["goal_cost"], result.definitions.failed) == (pytest.approx(2), ("goal_cost",))
    assert result.definitions.redefined == ()


def test_a_shared_cost_leaves_the_own_metrics_alone():
    assert measure(hook(METRICS, {"late": 3}), hook(COST, 1, "node"), COST).metrics["late"] == 3


def test_an_own_metric_replaces_that_of_the_plugin_power():
    result = measure(
        hook(METRICS, {"energy_kwh": 8}), hook(COST, 1, "node"), COST, plugins=("./own.py", "power"), **JOB
    )
    assert result.metrics["energy_kwh"] == 8


def test_a_shared_metric_replaces_that_of_the_plugin_power():
    fields = {"measures": {"power": {}, "./judge.py": {}}, "shared_hooks": {METRICS: ("power", "judge")}}
    result = measure(hook(METRICS, {}), hook(METRICS, {"energy_kwh": 8}), METRICS, **JOB, **fields)
    assert (result.metrics["energy_kwh"], result.inferred) == (8, ("energy_kwh",))


@pytest.mark.parametrize(("own", "unequal"), [(2.0, {}), (1.0, {"swarmlab_speed": "judge"})])
def test_the_shared_model_counts_and_another_own_one_is_recorded(own, unequal):
    result = measure(hook("swarmlab_speed", own), hook("swarmlab_speed", 2.0), "swarmlab_speed", **JOB)
    assert (round(result.metrics["makespan_seconds"]), result.reasons.unequal_measures) == (5, unequal)


def terms(disk):
    """Return a plugin that keeps db off this kind of disk."""
    return hook(AFFINITY, f"[parse_term('node.labels.disk!={disk}')] * (service.name == 'db')", "service")


@pytest.mark.parametrize(
    ("own", "copy", "relaxed"),
    [
        (terms("tape"), terms("hdd"), "node.labels.disk!=hdd of db"),
        (terms("hdd"), terms("tape"), ""),
        (hook("swarmlab_observe", None), terms("hdd"), ""),  # It has no rules that it could relax.
    ],
    ids=["relaxed", "stricter", "none"],
)
def test_a_rule_is_relaxed_if_the_own_terms_allow_another_node(own, copy, relaxed):
    definitions = measure(own, copy, AFFINITY).definitions
    assert (definitions.relaxed_rule, definitions.stricter_rule) == (relaxed, "")


def test_a_commit_records_its_stricter_rule(tmp_path):
    checkout = Checkout(root=str(tmp_path / "repository"), tree=str(tmp_path))
    result = measure(terms("hdd"), terms("tape"), AFFINITY, checkout=checkout)
    assert result.definitions.stricter_rule == "node.labels.disk!=hdd of db"


def test_equal_terms_cost_no_search_for_a_relaxed_rule(monkeypatch):
    searches = []
    monkeypatch.setattr(shared_definitions, "_find_relaxed_rule", lambda *views: searches.append(views) or "")
    measure(terms("hdd"), terms("hdd"), AFFINITY)
    assert searches == []


def test_a_copy_beside_an_installed_plugin_shares_no_package_with_the_own_plugin():
    Path("counter").mkdir()
    Path("counter/__init__.py").write_text("CALLS = []")
    code = "from counter import CALLS\n" + hook(METRICS, "{'calls': CALLS.append(1) or len(CALLS)}")
    assert measure(code, code, METRICS, measures={"power": {}, "./judge.py": {}}).metrics["calls"] == 1
