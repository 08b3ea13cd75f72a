"""Files of a new strategy, plugin or queue, with unit tests and an A/B test that pass."""

import re
import shlex
from collections.abc import Sequence

from swarmlab import api
from swarmlab.plugin import API, QUEUE_PREFIX
from swarmlab.plugin_host.discovery.loading import PACKAGE_PREFIX
from swarmlab.testing.skeleton_scenarios import JOB_NODES, write_scenario

KINDS = ("strategy", "filter", "score", "rebalance", "scale-down", "affinity", "cost", "observe", "queue")
_NAME = re.compile(r"[a-z][a-z0-9]*(-[a-z0-9]+)*")

_BODIES = {
    "strategy": '''"""Strategy {name}: the node with the largest share of free memory."""

from swarmlab.plugin import Strategy{hookimpl}


class {title}(Strategy):
    """Prefers nodes with the largest share of free memory."""

    name = "{name}"
    aim = "imbalance_memory:lower"  # The objective: A/B tests judge the strategy by it.

    def score(self, task, node):
        share = node.free_memory_gib / node.memory_gib if node.memory_gib else 0
        return share, -node.count(task.service)  # The second number breaks ties.
''',
    "filter": '''"""Plugin {name}: reserves labeled nodes for one service."""

from swarmlab.plugin import NodeView, PlainCluster, TaskView, hookimpl


@hookimpl
def swarmlab_filter(task: TaskView, node: NodeView) -> bool:
    """node reserved for another service"""
    return "only" not in node.labels or node.labels["only"] == task.service


@hookimpl
def swarmlab_measure(cluster: PlainCluster) -> dict[str, tuple[int, str]]:
    """The objective: A/B tests judge the plugin by the number of tasks on the node of another service."""
    intruders = [task for task in cluster.tasks if task.node.labels.get("only", task.service) != task.service]
    return {{"intruders": (len(intruders), "lower")}}
''',
    "score": '''"""Plugin {name}: prefers nodes with more free memory."""

from swarmlab.plugin import NodeView, TaskView, hookimpl

aim = "imbalance_memory:lower"  # The objective: A/B tests judge the plugin by it.


@hookimpl
def swarmlab_score(task: TaskView, node: NodeView) -> float:
    """Return the free memory for each replica on the node. The highest score gets the task."""
    return node.free_memory_gib / (1 + node.count(task.service))
''',
    "rebalance": '''"""Plugin {name}: in each plan, makes the move that most reduces the skew of a service."""

from swarmlab.plugin import Move, PlainCluster, hookimpl

aim = "spread"  # The objective: A/B tests judge the plugin by it.


@hookimpl
def swarmlab_rebalance(cluster: PlainCluster) -> Move | None:
    """Move a task to a node that has at least two fewer of its service."""
    best, widest = None, 1
    for task in cluster.movable_tasks:
        here = task.node.count(task.service)
        for node in task.targets if here > widest else []:
            if (gap := here - node.count(task.service)) > widest:
                best, widest = task.move_to(node, "evens its service"), gap
    return best
''',
    "scale-down": '''"""Plugin {name}: a scale-down removes the oldest replicas."""

from swarmlab.plugin import PlainCluster, TaskView, hookimpl


@hookimpl
def swarmlab_scale_down(task: TaskView) -> float:
    """Return the age of a running replica. The one with the highest result is removed first."""
    return task.age_seconds


@hookimpl
def swarmlab_measure(cluster: PlainCluster) -> dict[str, tuple[float, str]]:
    """The objective: A/B tests judge the plugin by the age of the oldest replica."""
    oldest = max((task.age_seconds for task in cluster.tasks), default=0)
    return {{"oldest_seconds": (oldest, "lower")}}
''',
    "affinity": '''"""Plugin {name}: anti-affinity between services with the same value of the label `apart`."""

from swarmlab.plugin import PlainCluster, ServiceView, Term, hookimpl


@hookimpl
def swarmlab_affinity(service: ServiceView) -> Term | None:
    """Avoid the nodes with a task of any service that has the same value."""
    value = service.labels.get("apart")
    return Term(label=("apart", value), avoid=True) if value else None


@hookimpl
def swarmlab_measure(cluster: PlainCluster) -> dict[str, tuple[int, str]]:
    """The objective: A/B tests judge the plugin by the number of tasks that share a node and a value."""
    clashes = 0
    for node in cluster.nodes:
        values = [task.labels["apart"] for task in node.tasks if "apart" in task.labels]
        clashes += len(values) - len(set(values))
    return {{"clashes": (clashes, "lower")}}
''',
    "cost": '''"""Plugin {name}: each reserved core costs the number in the label `price` of its node."""

from swarmlab.plugin import NodeView, hookimpl

aim = "goal_cost:lower"  # The objective: A/B tests judge the plugin by its total cost.


@hookimpl
def swarmlab_cost(node: NodeView) -> float:
    """Return the cost of a node with its proposed tasks. The strategy `optimal` minimizes the sum over all nodes."""
    price = float(node.labels.get("price", 0))
    return price * sum(task.cpus for task in node.tasks)
''',
    "observe": '''"""Plugin {name}: prints decisions to standard error."""

import sys

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_observe(decision):
    """Print one line for each decision."""
    placed, pending = len(decision.placed), len(decision.pending)
    print(f"{{decision.service_name}}: {{placed}} placed, {{pending}} pending", file=sys.stderr)
''',
    "queue": '''"""Queue {name}: short jobs first, without delaying the oldest one (backfilling)."""

from swarmlab.plugin import hookimpl

aim = "slowdown_mean:lower"  # The objective: A/B tests judge the queue by it.


@hookimpl
def swarmlab_schedule(turn):
    """Start jobs in their order until one does not fit. Reserve for it, then try the others, the shortest first."""
    for job in turn.waiting:
        if not turn.start(job) and turn.reserve(job):
            break
    for job in sorted(turn.waiting, key=lambda job: job.estimate):
        turn.start(job)
''',
}

_REGISTER = {
    "strategy": """

@hookimpl
def swarmlab_register_strategies():
    return [{title}]
""",
}
_REGISTER_PLUGIN = """

@hookimpl
def swarmlab_register_plugins():
    return {{"{registered}": sys.modules[__name__]}}
"""

_HEAD = '''"""Tests of {name}."""

from pathlib import Path

import {module}

from swarmlab.plugin import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, assert_conforms{more}, tasks_of

'''
#: The last test of the kinds that are no plugins beside `spread`.
_SUITES = {
    "strategy": "assert_conforms(class_spec({module}.{title}), cases=10)",
    "cost": 'assert_conforms("optimal", [FILE], cases=10)',
    "queue": "assert_queue_conforms(FILE, cases=10)",
}
_TESTS = {
    "strategy": _HEAD
    + """WEB = a_service("web", 2, memory=512 * MIB)


def test_it_prefers_the_node_with_more_free_memory():
    host = Host({module}.{title}(), strict=True)
    harness = SchedulerHarness([a_node("n1", memory=1024 * MIB), a_node("n2", memory=4096 * MIB)], WEB, host=host)
    harness.create(*tasks_of(WEB, 2))
    assert harness.on() == {{"n1": 1, "n2": 1}}
""",
    "filter": _HEAD
    + """DB, WEB = a_service("db"), a_service("web")
FILE = str(Path({module}.__file__))


def test_a_node_that_is_reserved_for_one_service_refuses_others():
    host = Host.load("spread", [FILE], strict=True)
    harness = SchedulerHarness([a_node("n1", labels={{"only": "db"}}), a_node("n2")], [DB, WEB], host=host)
    harness.create(*tasks_of(WEB, 2))
    assert harness.on() == {{"n1": 0, "n2": 2}}
""",
    "score": _HEAD
    + """WEB = a_service("web", 2, memory=512 * MIB)
FILE = str(Path({module}.__file__))


def test_the_node_with_more_free_memory_scores_better():
    host = Host.load("spread", [FILE], strict=True)
    harness = SchedulerHarness([a_node("n1", memory=1024 * MIB), a_node("n2", memory=4096 * MIB)], WEB, host=host)
    harness.create(*tasks_of(WEB, 2))
    assert harness.on() == {{"n1": 0, "n2": 2}}
""",
    "rebalance": _HEAD.replace("import Host", "import MINUTE, Host, TaskState")
    + """FILE = str(Path({module}.__file__))


def plan(service):
    harness = SchedulerHarness([a_node("n1"), a_node("n2")], service, host=Host.load("spread", [FILE], strict=True))
    harness.create(*tasks_of(service, 4, node="n1", state=TaskState.RUNNING))
    harness.pass_time(MINUTE)
    return plan_rebalance(harness)


def test_one_task_moves_to_the_empty_node():
    assert [(move.source, move.to) for move in plan(a_service("web", 4)).moves] == [("n1", "n2")]


def test_it_proposes_no_move_that_breaks_a_constraint():
    planned = plan(a_service("web", 4, constraints=["node.id == n1"]))
    assert (planned.moves, planned.refused) == ((), ())
""",
    "scale-down": '''"""Tests of {name}."""

from pathlib import Path
from types import SimpleNamespace

import {module}

from swarmlab.testing import assert_conforms

FILE = str(Path({module}.__file__))


def test_the_older_replica_is_removed_first():
    old, young = SimpleNamespace(age_seconds=3600), SimpleNamespace(age_seconds=60)
    assert max([young, old], key={module}.swarmlab_scale_down) is old
''',
    "affinity": _HEAD
    + """DB, LOGS = (a_service(name, labels={{"apart": "disk"}}) for name in ("db", "logs"))
FILE = str(Path({module}.__file__))


def test_a_service_waits_for_a_node_without_the_other_one():
    harness = SchedulerHarness([a_node("n1")], [DB, LOGS], host=Host.load("spread", [FILE], strict=True))
    harness.create(*tasks_of(DB, 1))
    harness.create(*tasks_of(LOGS, 1))
    assert list(harness.pending()) == ["logs.01"]
    harness.create(a_node("n2"))
    assert harness.on("logs") == {{"n1": 0, "n2": 1}}
""",
    "cost": _HEAD
    + """SMALL, LARGE = a_service("small", cpus=1), a_service("large", cpus=2)
FILE = str(Path({module}.__file__))


def test_the_larger_task_gets_the_cheaper_node():
    nodes = [a_node("n1", cpus=2, labels={{"price": "3"}}), a_node("n2", cpus=2, labels={{"price": "1"}})]
    harness = SchedulerHarness(nodes, [SMALL, LARGE], host=Host.load("optimal", [FILE], strict=True))
    harness.create(*tasks_of(SMALL, 1), *tasks_of(LARGE, 1))
    assert harness.on("large") == {{"n1": 0, "n2": 1}}
""",
    "observe": _HEAD
    + """WEB = a_service("web", 2)
FILE = str(Path({module}.__file__))


def test_it_prints_each_decision(capsys):
    harness = SchedulerHarness([a_node("n1")], WEB, host=Host.load("spread", [FILE], strict=True))
    harness.create(*tasks_of(WEB, 2))
    assert capsys.readouterr().err == "web: 2 placed, 0 pending\\n"
""",
    "queue": '''"""Tests of {name}."""

from pathlib import Path

import {module}

from swarmlab.laboratory.python_run import run_workload
from swarmlab.testing.job_conformance import assert_queue_conforms

FILE = str(Path({module}.__file__))
JOBS = """job,arrival,lifetime,requested,count,cpus
first,0,100,100,3,1
wide,1,100,100,4,1
long,2,500,500,1,1
short,3,50,50,1,1
"""


def test_a_short_job_passes_a_blocked_one_and_does_not_delay_it(tmp_path):
    (tmp_path / "jobs.csv").write_text(JOBS)
    result = run_workload(tmp_path / "jobs.csv", "4x1cpu/1GiB", queue=FILE)
    assert {{job.job: job.start_seconds for job in result.jobs}} == {{"first": 0, "short": 3, "wide": 100, "long": 200}}
''',
}

_PROJECT = """[build-system]
requires = ["setuptools>=77"]
build-backend = "setuptools.build_meta"

[project]
name = "swarmlab-{name}"
version = "0.1.0"
description = "A swarmlab plugin ({kind}) for plugin API {api}"
requires-python = ">=3.14"
# swarmlab is not listed: on PyPI, that name belongs to another project. Install this package where swarmlab is.
dependencies = []

[project.entry-points.swarmlab]
{name} = "{module}"

[tool.setuptools.packages.find]
include = ["{module}", "{module}.*"]
exclude = ["*.__pycache__"]

# Data files in the package, such as a table of prices, are installed with it.
[tool.setuptools.package-data]
{module} = ["**/*"]

[tool.setuptools.exclude-package-data]
"*" = ["*.pyc"]

[tool.pytest.ini_options]
testpaths = ["tests"]
pythonpath = ["."]
"""


def skeleton(name: str, kind: str = "strategy", *, package: bool = True) -> dict[str, str]:
    """Return {path: text} of a new package, or of one file and its test. The workload of its A/B test is last.

    Raises PluginError if `name` is not valid for both a plugin and a module.
    """
    if not _NAME.fullmatch(name):
        raise api.PluginError(name, "", "is not a valid plugin name, wanted lower case words and digits joined by '-'")
    title = "".join(word.capitalize() for word in name.split("-"))
    alone = name.replace("-", "_")
    module = f"{PACKAGE_PREFIX}{alone}" if package else alone
    words = {
        "name": name,
        "kind": kind,
        "registered": f"{QUEUE_PREFIX}{name}" if kind == "queue" else name,
        "title": title,
        "module": module,
        "api": ".".join(map(str, API)),
        "hookimpl": ", hookimpl" if package else "",
        "more": {"strategy": ", class_spec", "rebalance": ", plan_rebalance"}.get(kind, ""),
    }
    body = _BODIES[kind]
    suite = _SUITES.get(kind, 'assert_conforms("spread", [FILE], cases=10)')
    tests = f"{_TESTS[kind]}\n\ndef test_it_passes_the_conformance_suite():\n    {suite}\n"
    if "MIB" in tests:
        tests = tests.replace("import SchedulerHarness", "import MIB, SchedulerHarness", 1)
    if "Path(" not in tests:
        tests = tests.replace("from pathlib import Path\n\n", "", 1)
    if package:
        body += _REGISTER.get(kind, _REGISTER_PLUGIN)
        if kind != "strategy" and "import sys\n" not in body:
            first = "import numpy" if "import numpy" in body else "from swarmlab"
            body = body.replace(first, f"import sys\n\n{first}", 1)
    text, test = body.format_map(words), tests.format_map(words)
    if not package:
        return {f"{module}.py": text, f"test_{module}.py": test, **write_scenario(module, kind)}
    return {
        f"{name}/pyproject.toml": _PROJECT.format_map(words),
        f"{name}/{module}/__init__.py": text,
        f"{name}/tests/test_{alone}.py": test,
        **{f"{name}/{file}": scenario for file, scenario in write_scenario(name, kind).items()},
    }


def write_ab_command(kind: str, paths: Sequence[str]) -> str:
    """Return the command that A/B tests the files of `skeleton`; empty for a kind that decides nothing."""
    if paths[-1].endswith(".py"):
        return ""
    file = next(path for path in paths if path.endswith(".py"))
    code = f"./{file.removesuffix('/__init__.py')}"
    arms = {
        "strategy": ["--candidate", code],
        "queue": ["--baseline-queue", "fcfs", "--candidate-queue", code, "--cluster", JOB_NODES],
    }
    words = arms.get(kind, ["--candidate-plugin", code])
    return shlex.join(["swarmlab", "ab", *words, "--workload", paths[-1], "--seeds", "6"])
