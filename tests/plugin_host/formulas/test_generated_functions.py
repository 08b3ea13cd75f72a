"""Generated filters and scores give the same scores, placements, errors and notes with and without formulas."""

import random

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.hooks import shortcuts
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_service, a_task, tasks_of
from tests.plugin_host import test_look_ahead as ladders

MODULE = f"""{ladders.MODULE}
from math import sqrt
from swarmlab.plugin import Option, Strategy, hookimpl
options = dict(weight=2, zone="b")
def share(node):
    try:
        return node.free("disk") / node.total("disk")
    except ZeroDivisionError:
        return 0.5
def named(task):
    try:
        return task.service in "s0 batch"
    except Exception:
        return 7
def stairs(node):
    total = 0
    for least in (1, 3, 6):
        if node.free_cpus < least:
            break
        total += node.free_memory_gib / least
    return total
"""
OPTIONS = "@hookimpl\ndef swarmlab_add_options():\n    return [Option('weight', 0.3), Option('zone', 'a')]\n"
OBSERVER = "@hookimpl\ndef swarmlab_observe(decision):\n    raise_costs()\n"
PARTS = [
    *ladders.OWN_NODE[:6] * 3,
    *ladders.OWN_NODE[6:15],
    "int(node.name[-1])",
    *("node.memory_gib", "task.memory_gib", "task.needs('disk')", "node.free('gpus')", "node.count('s9')"),
    *("0", "0.1", "-2", "1e308", "math.inf", "2**52", "10**17", "(2**53 - 2 + len(node.tasks))"),
    *("options['weight']", "(node.label('zone') == options['zone'])", "('zones' in node.labels)", "COSTS['a']"),
    *("(task.labels.get('zone') == node.labels.get('zone'))", "len(task.labels)", "('tier' in task.labels)"),
    *("(task.service == 's1')", "(task.service in ('x', 'y'))", "task.service.startswith('b')", "len(task.image)"),
    *("share(node)", "named(task)", "stairs(node)", "(node.role == 'worker')"),
]
RARE_PARTS = [*ladders.OWN_NODE, *ladders.FAULTY, *ladders.OTHER_NODES, *ladders.IMPURE, "None", "task.labels['zone']"]
JOINS = [
    *("({0} + {1})", "({0} - {1})", "({0} * {1})") * 3,
    *("({0} / {1})", "({0} // {1})", "({0} % {1})", "({0} / (1 + abs({1})))", "(-{0})", "({0}) ** 2", "({0}) ** 0.5"),
    *("1.5 ** ({0})", "({0}) ** -1", "min({0}, {1})", "max([{0}, {1}, {2}])", "sum([{0}, {1}, {2}])"),
    *("sum(each / 7 for each in ({0}, {1}, {2}))", "sorted([{0}, {1}])[0]", "({0} and {1})", "({0} or {1})"),
    *("({0} > {1})", "({0} == {1})", "({0} if {1} >= 2 else {2})", "({0} if 1 < {1} <= 4 else {2})", "(not {0})"),
    *("int({0})", "float({0})", "round({0})", "round({0} / 3, 2)", "math.ceil({0})", "math.floor({0})", "sqrt({0})"),
    *("math.log({0})", "math.exp(-{0})", "math.hypot({0}, {1})", "isinstance({0}, int)"),
]


def write_value(rng, parts, depth=2):
    if not depth or rng.random() < 0.15:
        return rng.choice(parts)
    return rng.choice(JOINS).format(*(write_value(rng, parts, depth - 1) for _ in range(3)))


def load_host(rng, path, catalog):
    parts = PARTS + RARE_PARTS if rng.random() < 0.15 else PARTS
    one, two, three = (write_value(rng, parts) for _ in range(3))
    score = rng.choice([one, one, f"{one}, {two}", f"({one}, {two}) if node.free_cpus > 3 else {three}"])
    allows = rng.choice([f"{three} <= 3 or node.free_cpus > 4", f"None if {three} < 5 else node.free_cpus > 7.9"])
    if rng.random() < 0.2:
        method = f"def score(self, task, node, cluster): return {score}"
        path.write_text(f"{MODULE}class Own(Strategy):\n    name = 'own'\n    {method}\n")
        return Host.load(f"{path}:Own", with_default_plugins([]), strict=True, catalog=catalog)
    source = MODULE + OPTIONS + OBSERVER * (rng.random() < 0.3)
    for hook, result in rng.sample([("score", score), ("filter", allows)], rng.choice([1, 2])):
        source += f"@hookimpl\ndef swarmlab_{hook}(task, node, cluster, options): return {result}\n"
    path.write_text(source)
    strategy = rng.choice(["spread", "spread", "binpack", "rebalance", "least-allocated"])
    return Host.load(strategy, with_default_plugins([str(path)]), strict=True, catalog=catalog)


def play_round(rng, harness, service):
    tasks = [*tasks_of(service, service.spec.replicated.replicas)]
    for at in range(3):
        kind = api.Annotations(rng.choice(["batch", "x"]), {"zone": rng.choice("ab")})
        cpus = rng.choice([2, rng.random()])
        tasks.append(a_task(f"b{service.id}{at}", slot=0, service_annotations=kind, cpus=cpus))
    harness.create(*tasks)
    placed = [task.id for task in harness.view.tasks() if task.status.state == api.TaskState.ASSIGNED]
    for task in rng.sample(placed, min(2, len(placed))):
        if rng.random() < 0.3:
            harness.change(api.Task, task, desired_state=api.TaskState.SHUTDOWN)
        view = harness.seen().after(Move(task, "n1", "a trial"))
        view.score_parts(view.group_of(service.id))
        harness.report(task, rng.choice([api.TaskState.RUNNING, api.TaskState.COMPLETE]))
    if rng.random() < 0.4:
        spec = replace(ladders.draw_node(rng, 0).spec, availability=api.Availability(rng.randrange(2)))
        harness.change(api.Node, "n0", spec=spec)
    harness.now += api.SECOND


def play(seed, catalog, path):
    """Return each result of a filter or score, and the first error or all decisions."""
    rng, results = random.Random(seed), []
    host = load_host(rng, path, catalog)

    def keep(hook, _, __, result):
        if hook == "swarmlab_filter":
            results.append([(each.mask.tolist(), each.reason) for each in result])
        elif hook.endswith("score"):
            results.append(result.values.tolist())

    host.caller.on_call = keep
    services = [
        a_service(f"s{at}", rng.choice([1, 1, 4]), **ladders.draw_needs(rng), **rng.choice(ladders.RULES))
        for at in range(3)
    ]
    nodes = [ladders.draw_node(rng, at) for at in range(rng.choice([3, 8]))]
    harness = SchedulerHarness(nodes, services, host=host)
    try:
        for service in services:
            play_round(rng, harness, service)
    except api.PluginError as error:
        return results, str(error)
    decisions = [(task.id, task.node_id, task.status.err) for task in harness.view.tasks()]
    return results, decisions, harness.records, host.list_notes()


@pytest.mark.search(100, quick=8)
def test_formulas_change_no_result(seed, catalog, tmp_path, monkeypatch):
    path = tmp_path / "mine.py"
    fast = play(seed, catalog, path)
    monkeypatch.setattr(PluginProcess, "evaluate", lambda *_: None)
    monkeypatch.setattr(shortcuts, "follows_order", lambda _: False)
    assert fast == play(seed, catalog, path), path.read_text().removeprefix(MODULE)


def test_formulas_serve_most_generated_functions(catalog, tmp_path, calls):
    results = sum(len(play(seed, catalog, tmp_path / "mine.py")[0]) for seed in range(10))
    assert calls["score"] + calls["swarmlab_score"] + calls["swarmlab_filter"] < results / 2
