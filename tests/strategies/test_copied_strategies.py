"""A strategy's files are what runs: in `strategies/`, and in a copy with another name."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from swarmlab_strategies import STRATEGIES

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import level_nodes
from swarmlab.testing import SchedulerHarness, a_node, a_service

SOURCE = Path(__file__).parents[2] / "strategies"
WORKLOADS = [
    "services:count=3,replicas=3,cpu=choice:0.5:1:2 | failures:mtbf=4m,mttr=1m,span=4m",
    "poisson:tasks=16,rate=1/s,lifetime=exponential:20s,cpu=choice:1:2:3",
]
#: The strategies whose copies `make slow` compares.
SHORT = ("spread", "rebalance", "kube", "optimal")


def copy_strategy(name, source, target):
    """Copy its file, or the directory if it has relative imports. Return the argument of `--strategy`."""
    module, cls = STRATEGIES[name].split(":")
    path = source / module.replace(".", "/")
    file = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    if "\nfrom ." in file.read_text():
        copy = shutil.copytree(file.parent, target / "mine") / file.name
    else:
        copy = shutil.copy(file, target / "mine.py")
    for each in copy.parent.glob("*.py"):
        each.write_text(each.read_text().replace(f'name = "{name}"', 'name = "mine"'))
    return f"{copy}:{cls}"


def list_decisions(strategy, workload, parameters):
    decisions = {}

    def on_commit(commit):
        for task in commit.view.tasks():
            if task.node_id:
                decisions.setdefault(task.id, (task.node_id, task.status.timestamp))

    run = Run(
        workload=workload,
        cluster="2x4cpu/8GiB+2x8cpu/8GiB",
        strategy=strategy,
        parameters=parameters,
        metrics=("moves",),
    )
    simulate(run, watch=lambda cluster, _: cluster.subscribe(on_commit))
    return decisions


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in SHORT else pytest.mark.long) for name in STRATEGIES]
)
def test_a_copy_decides_as_the_original(name, tmp_path):
    copy = copy_strategy(name, SOURCE, tmp_path)
    parameters = {"effort": "0.005"} if name.startswith("optimal") else {}
    for workload in WORKLOADS:
        wanted = list_decisions(name, workload, parameters)
        assert len(wanted) >= 9
        assert list_decisions(copy, workload, parameters) == wanted


LARGEST_FIRST = """
        from swarmlab.plugin import fill_nodes, place_in_turn
        return place_in_turn(groups, view, lambda group, view: fill_nodes(group, view, (-view.nodes.cpu_total,)))"""
#: {strategy: (file, pattern, replacement)}. After the edit, a single task goes to the largest node.
EDITS = {
    "spread": ("spread.py", "other_tasks = .*", "other_tasks = -view.nodes.cpu_total"),
    "binpack": ("binpack.py", r"fullness = view\.scores.*", "fullness = view.nodes.cpu_total"),
    "rebalance": ("rebalance/strategy.py", r"def place\(.*", rf"\g<0>{LARGEST_FIRST}"),
    "optimal": ("optimal/strategy.py", r"def place\(.*", rf"\g<0>{LARGEST_FIRST}"),
}
PRINT_SIZES = """
import sys
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

def on_commit(commit):
    nodes = [commit.view.node(task.node_id) for task in commit.view.tasks() if task.node_id]
    sizes.update(node.description.resources.nano_cpus // 10**9 for node in nodes)

workload, cluster = "poisson:tasks=6,rate=1/s,lifetime=1m,cpu=1", "1x8cpu/64GiB+1x9cpu/64GiB+1x10cpu/64GiB"
for strategy in sys.argv[1:]:
    for plugins in ((), ("./small.py",)):
        sizes = set()
        run = Run(workload=workload, cluster=cluster, strategy=strategy, plugins=plugins, metrics=("moves",))
        simulate(run, watch=lambda cluster, _: cluster.subscribe(on_commit))
        print(sorted(sizes))
"""


@pytest.mark.long
@pytest.mark.parametrize("name", EDITS)
def test_an_edit_runs_in_place_and_in_a_copy(name, tmp_path):
    fork = shutil.copytree(SOURCE, tmp_path / "swarmlab_strategies")
    file, pattern, replacement = EDITS[name]
    (fork / file).write_text(re.sub(pattern, replacement, (fork / file).read_text()))
    score = "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_score(node): return node.cpus < 10"
    (tmp_path / "small.py").write_text(score)
    command = [sys.executable, "-c", PRINT_SIZES, name, copy_strategy(name, fork, tmp_path)]
    output = subprocess.check_output(command, cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(tmp_path)}, text=True)
    assert [*map(json.loads, output.splitlines())] == [[10], [9], [10], [9]]


@pytest.mark.parametrize("types", [(int, int), (int, float, int)])
def test_keys_that_cannot_be_levelled_are_refused(types):
    view = SchedulerHarness([a_node("n0")], a_service("web")).seen()
    with pytest.raises(ValueError, match="wanted three or more, the second one a count"):
        level_nodes(view.group_of("web", 2), view, tuple(np.zeros(1, each) for each in types))


@pytest.mark.parametrize("sign", [1, -1])
def test_an_amount_is_not_levelled_as_a_count(sign):
    view = SchedulerHarness([a_node("n0")], a_service("web")).seen()
    with pytest.raises(ValueError, match="in its second key, wanted a count of the node's tasks"):
        level_nodes(view.group_of("web", 2), view, (view.nodes.tasks, np.array([sign * 10**9]), view.nodes.tasks))
