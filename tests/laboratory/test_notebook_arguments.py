"""Each argument of the laboratory that takes code or a path takes an object, a string or a path."""

import sys
from pathlib import Path

import pytest

from swarmlab.api import InvalidSpec, NotFound, PluginError, StateError
from swarmlab.laboratory import frames_of, load_result, load_runs, run_scenario, run_workload
from swarmlab.plugin import Option, Scores, Strategy, hookimpl

SMALL = ("poisson:tasks=3", "2x4cpu/16GiB")
MODULE = sys.modules[__name__]


class Priced:
    @hookimpl
    def swarmlab_add_options(self):
        return [Option("power", 1)]

    @hookimpl
    def swarmlab_measure(self, options):
        return {"own": (options["Priced.power"], "lower")}


@hookimpl
def swarmlab_measure(nodes):
    return {"own": (1, "lower")}


class Favourite(Strategy):
    name = "favourite"

    def __init__(self, node="w1"):
        self.node = node

    def score(self, group, nodes, view):
        return Scores((nodes.label("node.hostname") == self.node) * 1.0)


@pytest.fixture
def scenario(tmp_path):
    text = "nodes: [{name: w, count: 2}]\nservices: {web: {replicas: 2}}\nevents: [{at: 30s, join: {name: w6}}]\n"
    (tmp_path / "shop.yml").write_text(f"description: A node joins.\n{text}until: 2m")
    return str(tmp_path / "shop.yml")


@pytest.mark.parametrize("plugins", [[Priced], [Priced()], Priced(), [MODULE], [swarmlab_measure], [Path(__file__)]])
def test_forms_of_a_plugin(plugins):
    assert run_workload(*SMALL, plugins=plugins).metrics["own"] == pytest.approx(1)


def test_objects_have_options_and_distinct_names():
    class Observer:
        placed = 0

        @hookimpl
        def swarmlab_observe(self, decision):
            self.placed += len(decision.placed)

    first, second = Observer(), Observer()
    result = run_workload(*SMALL, plugins=[Priced, first, second], parameters={"Priced.power": 3})
    assert result.run.plugins == ("Priced", "Observer", "Observer-2")
    assert result.metrics["own"] == pytest.approx(3)
    assert first.placed == second.placed == 3


@pytest.mark.parametrize(
    ("strategy", "node"),
    [(Favourite, "w1"), (Favourite("w2"), "w2"), (Favourite("w2").score, "w2"), (MODULE, "w1"), (Path(__file__), "w1")],
)
def test_forms_of_a_strategy(strategy, node, scenario):
    assert run_scenario(scenario, strategy, log=f"{scenario}.log").tasks["web"][node] == 2


def test_forms_of_a_rebalance_strategy(scenario):
    class Moving(Favourite):
        def rebalance(self, view, trigger):
            raise ValueError(f"called with {self.node}")

    for given, node in ((Moving, "w1"), (Moving("w2"), "w2"), (Moving("w3").rebalance, "w3")):
        with pytest.raises(PluginError, match=f"called with {node}"):
            run_workload(scenario, rebalance=given)
    with pytest.raises(InvalidSpec, match="both have the name 'favourite'"):
        run_workload(scenario, strategy=Favourite, rebalance=Moving)


def test_an_instance_as_a_queue():
    class Eager:
        started = 0

        def swarmlab_schedule(self, turn):
            self.started += sum(bool(turn.start(job)) for job in turn.waiting)

    run_workload("poisson:tasks=3 | jobs", SMALL[1], queue=(queue := Eager()))
    assert queue.started == 3


@pytest.mark.parametrize("argument", ["workload", "cluster", "strategy", "rebalance", "plugins", "queue"])
def test_another_value_is_named(argument):
    with pytest.raises(InvalidSpec, match=f"{argument} (is|has) 7, wanted: a "):
        run_workload(**{"workload": SMALL[0], "cluster": SMALL[1], argument: 7})


@pytest.mark.parametrize("read", [frames_of, load_result, load_runs, run_scenario])
def test_a_path_may_be_a_string(read, tmp_path):
    with pytest.raises((NotFound, StateError, InvalidSpec), match="missing"):
        list(read(f"{tmp_path}/missing"))
    with pytest.raises(InvalidSpec, match="is 7, wanted: a string or a path"):
        list(read(7))
