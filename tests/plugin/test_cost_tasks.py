"""A cost function sees the size, labels and kind of each task, also without a service."""

import itertools
import json
import random
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory import run_workload
from swarmlab.plugin import Group, Placement
from swarmlab.plugin.standalone_tasks import StandaloneTasks, decode_template
from swarmlab.plugin_host.plain import goal_candidates
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of
from tests.plugin.hook_builders import a_host

RUNNING = api.TaskState.RUNNING
NODES = [a_node(f"n{number}", cpus=64) for number in range(3)]
HEAD = "from swarmlab.plugin import hookimpl\n@hookimpl\n"


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def a_standalone(name, kind, cpus, node="", team="red"):
    annotations = api.Annotations(name=kind, labels={"team": team})
    state = {"node": node, "state": RUNNING} if node else {}
    return a_task(name, slot=0, cpus=cpus, service_annotations=annotations, **state)


@pytest.mark.search(5)
def test_the_tasks_of_each_node_are_those_of_the_cluster(seed, monkeypatch):
    monkeypatch.setattr(goal_candidates, "MAX_TEMPLATES", 3)
    rng, seen, web = random.Random(seed), {}, a_service("web", cpus=2, labels={"team": "blue"})

    def cost(node):
        tasks = [(task.node.id, str(task.service), task.cpus, task.labels["team"]) for task in node.tasks]
        seen[node.id] = sorted(tasks), [node.count(kind) for kind in "abc"]

    harness = SchedulerHarness(NODES, web, tasks_of(web, 1, node="n1", state=RUNNING), host=a_host(cost=cost))
    rows = {"web": ("n1", "web", 2, "blue")}
    for step in range(12):
        if len(rows) > 1 and rng.random() < 0.3:
            del rows[name := rng.choice([*rows][1:])]
            harness.remove(api.Task, name)
        else:
            row = rng.choice(NODES).id, rng.choice("abc"), rng.randint(1, 2), rng.choice(["red", "blue"])
            rows[f"t{step}"] = node, kind, cpus, team = row
            harness.create(a_standalone(f"t{step}", kind, cpus, node, team))
        view = harness.seen()
        view.node_costs(contents := view.node_contents())
        counts = Counter(row[:2] for row in rows.values())
        table = np.array([[counts[node.id, kind] for node in NODES] for kind in ("a", "b", "c", "web", "none")])
        for at, node in enumerate(NODES):
            assert seen[node.id] == (sorted(row for row in rows.values() if row[0] == node.id), [*table[:3, at]])
        assert contents.tasks_of(["a", "b", "c", "web", "none"]).tolist() == table.tolist()
        assert contents.share_of("a") == pytest.approx(table[0] / max(table[0].sum(), 1))


def test_the_candidates_of_a_branch_have_its_tasks_on_any_view():
    web = a_service("web", cpus=2)
    host = a_host(cost=lambda node: sum(task.cpus for task in node.tasks))
    view = SchedulerHarness(NODES, web, a_standalone("t", "a", 3, "n0"), host=host).seen()
    group = view.register_group(replace(view.group_of("web"), id="one-off:x", service="", service_name="b"))
    after = view.after(Placement.of(group.id, np.array([1, 0, 2])))
    assert view.node_costs(after.node_contents()).tolist() == [5, 0, 4]
    assert after.node_costs(view.node_contents()).tolist() == [3, 0, 0]
    with pytest.raises(api.PluginError, match="lack their tasks without a service"):
        view.node_costs(replace(view.node_contents(), standalone=None))


def test_a_task_that_outlasts_its_service_keeps_its_size():
    web = a_service("web", cpus=2)
    host = a_host(cost=lambda node: sum(task.cpus for task in node.tasks))
    view = SchedulerHarness(NODES, tasks_of(web, 1, node="n1", state=RUNNING), host=host).seen()
    assert view.node_costs(view.node_contents()).tolist() == [0, 2, 0]


def test_candidates_have_only_their_own_templates_and_the_totals_of_the_cluster():
    tasks = StandaloneTasks.of((number, f"k{number}", f"template {number}") for number in range(5000))
    groups = [Group(id="one", service_name="k7", count=3), Group(id="two", service_name="new")]
    selected = tasks.with_groups(groups).select(np.array([7, 9, 7]), np.array([[2, 0], [0, 0], [0, 0]]))
    assert len(selected.templates) == 3
    counts, total = selected.count_kind("k7", np.array([7, 9, 7]))
    assert (counts.tolist(), total) == ([3, 0, 1], 4)
    assert decode_template(selected.list_templates(np.array([7, 9, 7]))[0][-1]).kind.name == "k7"


@pytest.mark.search(4)
def test_optimal_finds_the_least_cost_of_all_placements(seed):
    """Kinds of the same size arrive together, so a task group must not mix them."""
    rng = random.Random(seed)
    rows = [(rng.choice("ab"), rng.randint(1, 2), rng.choice(["red", "blue"])) for _ in range(6)]

    def price(tasks):
        pairs = itertools.combinations(tasks, 2)
        return sum(
            one[1] * other[1] * (1 + 3 * (one[0] != other[0]) + 9 * (one[2] != other[2])) for one, other in pairs
        )

    def sum_prices(nodes):
        return sum(price([row for row, own in zip(rows, nodes, strict=True) if own == node.id]) for node in NODES)

    def cost(node):
        return price([(task.service, task.cpus, task.labels["team"]) for task in node.tasks])

    host = a_host("optimal", cost=cost)
    harness = SchedulerHarness(NODES, a_standalone("t0", *rows[0][:2], "n0", rows[0][2]), host=host)
    harness.create(*(a_standalone(f"t{at}", *row[:2], team=row[2]) for at, row in enumerate(rows) if at))
    placed = [harness.seen().task(f"t{at}").node_id for at in range(len(rows))]
    assert sum_prices(placed) == min(map(sum_prices, itertools.product([node.id for node in NODES], repeat=len(rows))))


@pytest.mark.slow
@pytest.mark.parametrize(
    "code",
    [
        "def swarmlab_cost(node): return node.count('a') * sum(task.service == 'b' for task in node.tasks)",
        "def swarmlab_cost(contents): return contents.tasks_of('a') * contents.share_of('b')",
    ],
)
@pytest.mark.parametrize(("strategy", "is_free"), [("optimal", True), ("spread", False)])
def test_a_plugin_process_sees_the_kinds_of_a_trace(code, strategy, is_free):
    Path("mine.py").write_text(HEAD + code)
    Path("tasks.csv").write_text("kind,arrival,lifetime,cpus,count\na,0,100,1,2\nb,0,100,1,2\n")
    inputs = "--workload tasks.csv --cluster 2x4cpu/8GiB --plugin ./mine.py --skip-estimates"
    done = run_command(f"sim run -q -o json {inputs} --strategy {strategy}".split())
    assert (json.loads(done.out)["metrics"]["goal_cost"] == 0) == is_free


@pytest.mark.slow
@pytest.mark.parametrize("workload", ["poisson:tasks=3", "services:count=2"])
@pytest.mark.parametrize("strategy", ["spread", "optimal"])
def test_an_error_names_only_the_line_of_the_author(workload, strategy):
    Path("mine.py").write_text(HEAD + "def swarmlab_cost(node):\n    for task in node.tasks:\n        task.age_seconds")
    inputs = f"--workload {workload} --cluster 2x8cpu/32GiB --plugin ./mine.py --strategy {strategy}"
    done = run_command(f"sim run -q {inputs}".split())
    [frame] = [line for line in done.err.splitlines() if 'File "' in line]
    assert (done.code, 'mine.py", line 5' in frame) == (7, True)


def test_reading_the_tasks_causes_no_note():
    Path("mine.py").write_text(HEAD + "def swarmlab_cost(node): return sum(task.cpus for task in node.tasks)")
    for workload in "poisson:tasks=3", "services:count=2":
        result = run_workload(workload, "3x8cpu/32GiB", plugins="./mine.py", skip_estimates=True)
        assert [note for note in result.notes if "mine" in note] == []


def test_the_tasks_of_a_node_are_stored_once_for_all_its_candidates():
    tasks = StandaloneTasks.of([(0, "a", "A"), (0, "b", "B"), (1, "c", "C"), (2, "a", "A")])
    tasks = tasks.with_groups([Group(id="a", service_name="a")])
    nodes, new = np.array([2, 0, 0, 3]), tasks.templates[-1]
    selected = tasks.select(nodes, np.array([[0], [2], [0], [1]], np.int32))
    assert selected.nodes.tolist() == [0, 0, 2]
    assert selected.count_kind("a", nodes)[0].tolist() == [1, 3, 1, 1]
    assert selected.list_templates(nodes) == [("A",), ("A", "B", new, new), ("A", "B"), (new,)]
