"""Task labels change no decision of built-in code, and each plugin gets the label of each task."""

import random
from pathlib import Path

import pytest

from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.python_run import run_workload
from swarmlab.plugin import Strategy

CLUSTER = "2x4cpu/64GiB@tier=LS+2x4cpu/64GiB@tier=BE"
HEAD = "from swarmlab.plugin import Refusals, Strategy, hookimpl\n"
#: Each lets a task run only on the nodes of its class.
RULES = {
    "object": "@hookimpl\ndef swarmlab_filter(node, task): return node.labels['tier'] == task.labels['qos']",
    "vectorized": "@hookimpl\ndef swarmlab_filter(group, nodes):\n"
    "    return Refusals(nodes.label('tier') != group.labels['qos'], 'another class')",
}


def write_tasks(folder: Path, column: str = "qos", count: int = 40) -> tuple[str, list[str]]:
    """Write a backlog in which equal tasks of both classes arrive together. Return the file and the classes."""
    rng = random.Random(1)
    classes = [rng.choice(("LS", "BE")) for _ in range(count)]
    rows = [f"{n // 20 * 7},{rng.choice((20, 50))},{rng.choice((1, 2))},{qos}" for n, qos in enumerate(classes)]
    (folder / "tasks.csv").write_text("\n".join((f"arrival,lifetime,cpus,{column}", *rows)))
    return str(folder / "tasks.csv"), classes


def write_code(folder: Path, text: str) -> str:
    (folder / "own.py").write_text(HEAD + text + "\n")
    return str(folder / "own.py")


def read_outcome(workload: str, strategy: str, **settings: object) -> tuple[str, dict[str, float]]:
    limits = CandidateLimits(in_process=True)
    run = Run(workload=workload, cluster=CLUSTER, strategy=strategy, limits=limits, metrics=("placed",), **settings)
    result = simulate(run)
    real_times = ("decision_ms", "run_seconds")
    return result.log_sha256, {name: value for name, value in result.metrics.items() if not name.startswith(real_times)}


@pytest.mark.parametrize(
    ("strategy", "steps", "queue"),
    [
        ("spread", "", ""),
        ("best-fit", "", ""),
        ("random", "", ""),
        ("rebalance", " | first:20 | services", ""),
        ("binpack", " | jobs:per=task", "easy"),
    ],
)
def test_labels_change_no_decision_and_no_metric_of_built_in_code(tmp_path, strategy, steps, queue):
    labeled = read_outcome(write_tasks(tmp_path)[0] + steps, strategy, queue=queue)
    assert labeled == read_outcome(write_tasks(tmp_path, "remark")[0] + steps, strategy, queue=queue)


@pytest.mark.parametrize("queue", ["", "easy"])
def test_labels_do_not_split_the_group_of_a_job_under_built_in_code(tmp_path, queue):
    def run(column: str) -> object:
        (tmp_path / "job.csv").write_text(f"job,arrival,lifetime,cpus,{column}\na,0,9,1,x\na,0,9,1,y\na,0,9,1,x")
        return read_outcome(str(tmp_path / "job.csv"), "spread", queue=queue)

    assert run("class") == run("remark")


def test_a_metric_reads_labels_and_changes_no_decision(tmp_path):
    workload, classes = write_tasks(tmp_path, count=4)
    metric = "def swarmlab_measure(cluster): return {'be': sum(task.labels['qos'] == 'BE' for task in cluster.tasks)}"
    plugins = (write_code(tmp_path, f"@hookimpl\n{metric}"),)
    _, metrics = read_outcome(workload, "spread", plugins=plugins)
    assert [value for name, value in metrics.items() if name.endswith("be")] == [
        pytest.approx(classes.count("BE"), 0.1)
    ]
    workload, _ = write_tasks(tmp_path)
    assert read_outcome(workload, "spread", plugins=plugins)[0] == read_outcome(workload, "spread")[0]


def list_placed(result) -> dict[str, tuple[str, str]]:
    """Return {task: (its label in the table, the tier of its node)}."""
    tiers = {row["node"]: row["label.tier"] for row in result.node_periods}
    return {row["task"]: (row["label.qos"], tiers[row["node"]]) for row in result.task_periods if row["node"]}


@pytest.mark.parametrize(
    ("form", "steps", "queue"),
    [
        ("object", "", ""),
        ("vectorized", "", ""),
        ("object", " | jobs:per=task", "easy"),
        ("vectorized", " | services", ""),
    ],
)
def test_a_filter_in_the_plugin_process_gets_the_label_of_each_task(tmp_path, form, steps, queue):
    workload, classes = write_tasks(tmp_path)
    settings = {"plugins": [write_code(tmp_path, RULES[form])], "queue": queue}
    placed = list_placed(run_workload(workload + steps, CLUSTER, period_tables=True, skip_estimates=True, **settings))
    assert sorted(placed.values()) == sorted((qos, qos) for qos in classes)
    if "services" not in steps:
        assert placed == {f"t{number:09}": (qos, qos) for number, qos in enumerate(classes)}


def test_a_strategy_gets_the_label_of_each_task(tmp_path):
    workload, classes = write_tasks(tmp_path, count=4)
    score = "def score(self, node, task): return float(node.labels['tier'] == task.labels['qos'])"
    strategy = write_code(tmp_path, f"class Own(Strategy):\n    name = 'own'\n    {score}")
    result = run_workload(workload, CLUSTER, strategy=f"{strategy}:Own", period_tables=True, skip_estimates=True)
    assert list_placed(result) == {f"t{number:09}": (qos, qos) for number, qos in enumerate(classes)}


@pytest.mark.parametrize("cluster", ["1x1cpu/8GiB", "1x1cpu/8GiB+1x0.5cpu/8GiB"], ids=["pool", "nodes"])
def test_a_queue_and_the_table_get_the_label_of_each_job(tmp_path, cluster):
    rows = "job,arrival,lifetime,cpus,class\na,0,10,1,BE\nb,0,10,1,LS\nc,0,10,1,BE\nd,0,10,1,LS\nhuge,0,1,9,XL\n"
    (tmp_path / "jobs.csv").write_text(rows)
    turn = "for job in sorted(turn.waiting, key=lambda job: job.labels['class'] != 'LS'): turn.start(job)"
    queue = write_code(tmp_path, f"@hookimpl\ndef swarmlab_schedule(turn):\n    {turn}")
    result = run_workload(tmp_path / "jobs.csv", cluster, queue=queue, period_tables=True, skip_estimates=True)
    assert [job.start_seconds for job in result.jobs] == [20, 0, 30, 10, None]
    wanted = {"a": "BE", "b": "LS", "c": "BE", "d": "LS", "huge": "XL"}
    assert {row["job"]: row["label.class"] for row in result.task_periods} == wanted


def test_a_start_delay_gets_the_label_of_each_task(tmp_path):
    workload, classes = write_tasks(tmp_path, count=4)
    delay = "def swarmlab_start_delay(start): return 7 if start.labels['qos'] == 'BE' else 3"
    plugins = [write_code(tmp_path, f"@hookimpl\n{delay}")]
    result = run_workload(workload, CLUSTER, plugins=plugins, period_tables=True, skip_estimates=True)
    found = sorted((row["label.qos"], row["start_seconds"]) for row in result.task_periods)
    assert found == sorted((qos, 7 if qos == "BE" else 3) for qos in classes)


def test_overcommit_shortens_waits_and_overloads_nodes():
    workload = "poisson:100/s,tasks=4,lifetime=10m,cpu=2 | scale:cpus="
    plain, double = (run_workload(workload + factor, "1x4cpu/64GiB").metrics for factor in ("1", "0.5"))
    assert plain["overloaded_time"] == 0 < double["overloaded_time"]
    assert double["pending_seconds_p99"] < 1 < plain["pending_seconds_p99"]


@pytest.mark.parametrize(
    "test", ['node.labels["tier"] != "myqos"', 'node.labels.get("rack") is None', '"rack" not in node.labels']
)
def test_a_filter_that_names_no_label_and_refuses_nothing_changes_no_decision(tmp_path, test):
    workload, _ = write_tasks(tmp_path)
    code = f'"""Ignores the qos."""\n@hookimpl\ndef swarmlab_filter(node, task): return {test}'
    plugins = (write_code(tmp_path, code),)
    _, metrics = read_outcome(workload, "spread", plugins=plugins)
    assert metrics == read_outcome(workload, "spread")[1]


@pytest.mark.parametrize("place", ["module", "option", "object"])
def test_a_strategy_gets_a_label_whose_key_is_not_in_its_own_file(tmp_path, place):
    workload, classes = write_tasks(tmp_path, count=4)
    (tmp_path / "label_key.py").write_text("KEY = 'qos'")
    head, key = ("from label_key import KEY\n", "KEY") if place == "module" else ("", "self.key")
    score = f"def score(self, node, task): return float(node.labels['tier'] == task.labels[{key}])"
    init = "def __init__(self, key: str = ''): self.key = key"
    code = f"{head}class Own(Strategy):\n    name = 'own'\n    {init}\n    {score}"

    class Own(Strategy):
        name = "own"

        def score(self, node, task):
            return float(node.labels["tier"] == task.labels["qos"])

    strategy = Own if place == "object" else f"{write_code(tmp_path, code)}:Own"
    settings = {"parameters": {"key": "qos"}} if place == "option" else {}
    result = run_workload(workload, CLUSTER, strategy=strategy, period_tables=True, skip_estimates=True, **settings)
    assert list_placed(result) == {f"t{number:09}": (qos, qos) for number, qos in enumerate(classes)}


@pytest.mark.parametrize(
    "test",
    [
        'node.labels["tier"] in task.labels.values()',
        'node.labels["tier"] == task.labels["q" + "os"]',
        'node.labels["tier"] == task.labels.get("QOS".lower())',
    ],
)
def test_a_filter_gets_a_label_whose_key_it_never_names(tmp_path, test):
    workload, classes = write_tasks(tmp_path, count=4)
    plugins = (write_code(tmp_path, f"@hookimpl\ndef swarmlab_filter(node, task): return {test}"),)
    result = run_workload(workload, CLUSTER, plugins=plugins, period_tables=True, skip_estimates=True)
    assert list_placed(result) == {f"t{number:09}": (qos, qos) for number, qos in enumerate(classes)}
