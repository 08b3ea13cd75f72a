"""A rule that a user writes once holds when tasks are placed, moved and removed, under each strategy."""

import itertools
import json
import random
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from rule_matrix import (
    COPIED,
    EXCEPTIONS,
    FEW_CELLS,
    FORMS,
    RULES,
    STORIES,
    STRATEGIES,
    draw_layout,
    is_exception,
    write_files,
    write_scenario,
)

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import load_simulation_host
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.sim.executor import ExecutorModel, TaskModel
from swarmlab.sim.scenarios.scenario_loader import load_scenario
from swarmlab.sim.scenarios.scenario_runner import play_scenario

MOVERS = ("rebalance", "optimal-moves", "own-mover", "gatherer", "blind-mover")


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_files()


class BrokenNode(ExecutorModel, frozen=True, kw_only=True):
    """The tasks of `web` exit at once on one node."""

    is_broken: Callable[[api.NodeId], bool]

    def of(self, task):
        return TaskModel(run_fails=float(task.service_annotations.name == "web" and self.is_broken(task.node_id)))


def break_a_node(cluster, layout, broken):
    """Apply `Rule.breaks_a_node`, and add the name of the node to `broken`."""
    sizes = Counter(node.zone for node in layout.nodes)

    def is_broken(node_id):
        name = next(worker.name for worker in cluster.workers if worker.node_id == node_id)
        if not broken and sizes[layout.find(name).zone] > 1:
            broken.add(name)
        return name in broken

    cluster.models.tasks = BrokenNode(is_broken=is_broken)


def play(host, seed, follow):
    return play_scenario(load_scenario(Path("story.yml")), host, "story.yml", seed, follow=follow)


def run_in_simulation(strategy, plugins, seed, follow):
    return play(load_simulation_host(strategy, plugins), seed, follow)


def run_with_a_plugin_process(strategy, plugins, seed, follow):
    with closing(PluginProcess(time.monotonic_ns)) as process:
        return play(Host.load(strategy, ["affinity", *plugins], watch=process, strict=True), seed, follow)


def check_cell(rule_name, story, strategy_name, seed, run=run_in_simulation):
    """Return {node: its replicas} at the end."""
    if is_exception(rule_name, story, strategy_name):
        return None
    rule, layout, (strategy, movers) = RULES[rule_name], draw_layout(seed), STRATEGIES[strategy_name]
    Path("story.yml").write_text(json.dumps(write_scenario(rule, story, layout)))
    broken = set()

    def follow(cluster):
        if rule.breaks_a_node:
            break_a_node(cluster, layout, broken)

    tasks = run(strategy, [*rule.plugins, *movers], seed, follow).tasks["web"]
    replicas = [layout.find(name) for name, count in tasks.items() if name not in broken for _ in range(count)]
    found = len(replicas), rule.judge(layout, replicas)
    assert found == (rule.replicas, 0), f"{rule_name}, {story}, {strategy_name}, seed {seed}: {tasks} on {layout}"
    return tasks


@pytest.mark.parametrize("rule", RULES)
def test_a_rule_holds_after_a_peak(rule):
    check_cell(rule, "peak", "binpack", seed=0)


@pytest.mark.long
@pytest.mark.parametrize("rule", RULES)
def test_a_rule_holds_on_full_nodes_and_in_moves(rule):
    check_cell(rule, "full", "spread", seed=1)
    for seed, mover in enumerate(MOVERS):
        check_cell(rule, "join", mover, seed)


@pytest.mark.long
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_a_strategy_obeys_preferences_and_scores(strategy):
    check_cell("preference", "deploy", strategy, seed=2)
    check_cell("preference+score", "peak", strategy, seed=3)
    check_cell("failing", "deploy", strategy, seed=4)


@pytest.mark.slow
@pytest.mark.parametrize("strategy", COPIED)
@pytest.mark.parametrize("rule", ["two-levels", "preference+failing"])
def test_a_copy_places_as_its_original(rule, strategy):
    assert check_cell(rule, "grow", f"copy-of-{strategy}", seed=5) == check_cell(rule, "grow", strategy, seed=5)


@pytest.mark.slow
@pytest.mark.parametrize("strategy", [*(f"{form}-pack" for form in FORMS), "copy-of-spread", "gatherer"])
def test_each_form_keeps_the_rules_of_a_service_in_the_plugin_process(strategy):
    check_cell("preference+failing", "grow", strategy, 6, run_with_a_plugin_process)


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["room-score", "share-score", "limit+score"])
def test_a_rule_holds_in_the_plugin_process(rule):
    check_cell(rule, "full", "rebalance", 4, run_with_a_plugin_process)


@pytest.mark.search(40, quick=2)
def test_a_random_cell_of_the_matrix(seed):
    rng = random.Random(seed)
    check_cell(rng.choice([*RULES]), rng.choice(STORIES), rng.choice([*STRATEGIES]), seed)


@pytest.mark.long(anywhere=True)
@pytest.mark.parametrize("strategy", [name for name in STRATEGIES if name != FEW_CELLS])
def test_all_cells_of_the_matrix(strategy):
    for seed, (rule, story) in enumerate(itertools.product(RULES, STORIES)):
        check_cell(rule, story, strategy, seed)


@pytest.mark.parametrize("row", EXCEPTIONS, ids=str)
def test_an_exception_names_a_cell_and_a_reason(row):
    rule, story, strategy, why = row
    assert rule in ("*", *RULES)
    assert story in ("*", *STORIES)
    assert strategy in ("*", *STRATEGIES)
    assert why
