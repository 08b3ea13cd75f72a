"""Plugins and strategies choose the replicas that a scale-down removes, after the rules that keep a service safe."""

# Some cases use OR-Tools.

import random
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace
from plugin_host.test_plugin_faults import CallRunner
from swarmlab_strategies.binpack import BinPack
from swarmlab_strategies.spread import Spread

from swarmlab import api
from swarmlab.control_plane.manager import controlapi
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.laboratory import run_workload
from swarmlab.plugin import Group, Limit, PluginError, Scores, Strategy, hookimpl
from swarmlab.plugin_host.calls.round_pause import ROUND_PAUSE
from swarmlab.plugin_host.discovery.loading import Catalog, load_installed, with_offers
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.scheduling.scheduler.removal import scale_down
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.sim.cluster import CommitModel
from swarmlab.sim.executor import TaskModel
from swarmlab.testing import CPU, SchedulerHarness, a_node, a_service, a_task
from swarmlab.testing.conformance import conformance
from swarmlab.testing.hook_calls import trace_hook_calls

ZONE = "engine.labels.zone"
VOLUME = api.Mount(type=api.MountType.VOLUME, source="data", target="/data")


def plugin(function):
    return SimpleNamespace(swarmlab_scale_down=hookimpl(function))


def on_node(*names):
    return lambda node: node.name in names


class Lab:
    """Workers w0, w1, ... with these CPUs, two in each zone, and a plugin p0, p1, ... for each function."""

    def __init__(self, *functions, strategy="spread", cpus=(4,) * 4, delay="0s", seed=0, watch=None, plugins=()):
        offers = {f"p{number}": (each, "") for number, each in enumerate((*map(plugin, functions), *plugins))}
        catalog = with_offers(load_installed(shipped=True), Catalog(plugins=offers))
        self.host = Host.load(strategy, ["affinity", *offers], catalog=catalog, strict=watch is None, watch=watch)
        config = SimClusterConfig(commits=CommitModel(delay=RandomDuration.parse(delay)), seed=seed)
        self.cluster = SimCluster(config, self.host)
        #: {worker: how tasks behave there}
        self.models = {}
        self.cluster.models.tasks = SimpleNamespace(of=lambda task: self.models.get(self.node_of(task), TaskModel()))
        for count in cpus:
            self.join(count)
        self.run(10)

    def join(self, cpus):
        number = len(self.cluster.workers)
        name, engine = f"w{number}", api.EngineDescription(labels={"zone": str(number // 2)})
        self.cluster.add_worker(
            name, api.NodeDescription(hostname=name, resources=api.Resources(cpus * CPU, 2**32), engine=engine)
        )

    def run(self, seconds):
        self.cluster.run_for(api.seconds(seconds))

    def put(self, name, replicas, wait=20, update=None, **asks):
        spec = replace(a_service(name, replicas, **asks).spec, update=update)

        def request(view, ids, now):
            if (old := view.by_name(api.Service, name)) is None:
                return controlapi.create_service(view, spec, ids, now)
            return controlapi.update_service(view, old.id, old.meta.version.index, spec, api.Rollback.NONE, now)

        self.cluster.request_with_retry(request)
        self.run(wait)

    def scale(self, wait=20, **replicas):
        def request(view, *_):
            services = ((view.by_name(api.Service, name), count) for name, count in replicas.items())
            return sum((controlapi.scale_service(view, *each)[0] for each in services), api.Changes()), None

        self.cluster.request_with_retry(request)
        self.run(wait)

    def node_of(self, task):
        return api.node_name(self.cluster.view.node(task.node_id))

    def tasks(self, name):
        tasks = self.cluster.view.tasks_of(self.cluster.view.by_name(api.Service, name).id)
        return [task for task in tasks if task.status.state is api.TaskState.RUNNING is task.desired_state]

    def slots(self, name="web"):
        return {task.slot: self.node_of(task) for task in self.tasks(name)}

    def counts(self, name="web"):
        return dict(Counter(self.slots(name).values()))

    def events(self, name):
        return [line.fields for line in self.cluster.log if line.event == name]


def shrink(lab, before=16, after=4, **asks):
    lab.put("web", before, cpus=1, **asks)
    lab.scale(web=after)
    return lab.counts()


#: (hook, the same rule for (slot, node, {slot: node} of the service, {node: tasks of other services}))
RULES = [
    (lambda task: -len(task.node.tasks), lambda _, node, own, others: -[*own.values()].count(node) - others[node]),
    (lambda task: task.slot % 3, lambda slot, *_: slot % 3),
    (lambda node: node.name in ("w1", "w2"), lambda _, node, *__: node in ("w1", "w2")),
    (lambda task: (task.slot % 2, -task.slot), lambda slot, *_: (slot % 2, -slot)),
    (lambda task: None, lambda *_: 0),
    (
        lambda task, node: (node.name == "w0") == (len(task.service.tasks) % 2 == 0),
        lambda _, node, own, __: (node == "w0") == (len(own) % 2 == 0),
    ),
]


@pytest.mark.search(24, quick=6)
def test_the_highest_replica_is_removed_after_spread_preferences_and_before_dockers_rule(seed):
    rng = random.Random(seed)
    hook, rule = rng.choice(RULES)
    lab = Lab(hook, strategy="random", cpus=[rng.choice((4, 8, 16)) for _ in range(rng.randint(3, 6))], seed=seed)
    has_preference = rng.random() < 0.5
    lab.put("other", 2, cpus=1)
    lab.put("web", rng.randint(5, 10), cpus=1, preferences=[ZONE] * has_preference)
    own, others = lab.slots(), Counter(lab.counts("other"))
    wanted = rng.randint(1, len(own) - 1)
    while len(own) > wanted:
        zones = Counter(int(node[1]) // 2 for node in own.values())
        keys = {}
        for slot, node in own.items():
            earlier = sum(other < slot and own[other] == node for other in own)
            keys[slot] = zones[int(node[1]) // 2] * has_preference, rule(slot, node, own, others), earlier, slot
        del own[max(keys, key=keys.get)]
    lab.scale(web=wanted)
    assert lab.slots() == own


def test_binpack_empties_the_nodes_that_have_no_other_tasks():
    lab = Lab(strategy="binpack")
    lab.put("db", 1, cpus=1, constraints=["node.hostname==w2"])
    assert shrink(lab, 15, 3) == {"w2": 3}
    assert {each["by"] for each in lab.events("scaled-down")} == {"binpack"}
    assert len(lab.events("scaled-down")) == 12


@pytest.mark.solver
def test_only_binpack_has_a_rule():
    strategies = {
        name: Host.load(name).strategy for name in load_installed(shipped=True).strategies if name != "learned"
    }
    assert [name for name, each in strategies.items() if type(each).score_removals is not Strategy.score_removals] == [
        "binpack"
    ]


def test_a_service_with_its_own_strategy_has_its_rule():
    assert len(shrink(Lab(), labels={"swarmlab.strategy": "binpack"})) == 1


def test_without_a_policy_the_log_has_no_removal():
    lab = Lab()
    assert shrink(lab) == dict.fromkeys(("w0", "w1", "w2", "w3"), 1)
    assert not lab.events("scaled-down")
    assert not lab.host.has_scale_down_policy(Group(id=""))


def test_each_of_many_services_waits_only_once_for_its_turn(monkeypatch):
    asked, choose = [], Scheduler.choose_removals
    monkeypatch.setattr(Scheduler, "choose_removals", lambda *given: asked.append(given) or choose(*given))
    lab, names = Lab(strategy="binpack", delay="60ms"), [f"s{number}" for number in range(8)]
    for name in names:
        lab.put(name, 2, wait=3)
    lab.scale(**dict.fromkeys(names, 1))
    assert [len(lab.slots(name)) for name in names] == [1] * 8
    assert len(asked) == 2 * 8


def test_plugins_are_summed_and_the_strategy_breaks_their_ties():
    lab = Lab(on_node("w0", "w1"), on_node("w1", "w2"), strategy="binpack")
    assert sorted(shrink(lab, 16, 8).items())[1:] == [("w3", 4)]
    chosen = {api.node_name(lab.cluster.view.node(each["node"])): each["by"] for each in lab.events("scaled-down")}
    assert chosen.pop("w1").startswith("p0, p1")
    [(node, by)] = chosen.items()
    assert by.removesuffix(", binpack") == {"w0": "p0", "w2": "p1"}[node]


def test_the_log_names_no_policy_for_a_tie():
    lab = Lab(on_node("w0"))
    assert shrink(lab, 16, 9) == {"w1": 3, "w2": 3, "w3": 3}
    assert [each["by"] for each in lab.events("scaled-down")] == ["p0"] * 4


@pytest.mark.parametrize("to_result", [np.array, list, lambda values: Scores(np.array(values) / 100)])
def test_the_vectorized_hook_has_a_number_for_each_task(to_result):
    def hook(tasks, node_indexes, view):
        assert [view.task(task).node_id for task in tasks] == [view.nodes.ids[at] for at in node_indexes]
        return to_result([view.nodes.hostnames[at] != "w2" for at in node_indexes])

    assert shrink(Lab(hook, strategy="binpack")) == {"w2": 4}


def test_a_strategy_has_the_same_method():
    class Mine(Spread):
        name = "mine"

        def score_removals(self, node):
            return node.name != "w1"

    assert shrink(Lab(strategy=Mine)) == {"w1": 4}


def test_each_call_sees_the_room_of_the_removed_replicas():
    seen = []
    lab = Lab(lambda cluster: seen.append(sum(node.free_cpus for node in cluster.nodes)))
    lab.models = dict.fromkeys(("w0", "w1", "w2", "w3"), TaskModel(stop=RandomDuration.parse("9s")))
    lab.put("web", 16, cpus=1)
    lab.scale(web=14, wait=1)
    lab.scale(web=12)
    assert seen == [0] * 16 + [1] * 15 + [2] * 14 + [3] * 13


def test_services_that_shrink_together_see_each_others_removals():
    lab = Lab(strategy="binpack", cpus=(2, 2))
    lab.put("a", 2, cpus=1, max_replicas=1)
    lab.put("b", 2, cpus=1, max_replicas=1)
    seen = Lab(lambda cluster: calls.append(len(cluster.tasks)), cpus=(2, 2))
    calls = []
    seen.put("a", 2, cpus=1)
    seen.put("b", 2, cpus=1)
    for each in (lab, seen):
        each.scale(a=1, b=1)
    assert lab.counts("a") == lab.counts("b")
    assert calls == [4, 4, 3, 3]


def test_scaling_to_zero_calls_nothing():
    assert shrink(Lab(lambda task: 1 / 0), after=0) == {}


def test_a_replica_that_does_not_run_is_removed_first():
    lab = Lab(lambda node: node.name != "w3")
    lab.models["w3"] = TaskModel(start=RandomDuration.parse("10m"))
    assert shrink(lab, 8, 6) == {"w0": 2, "w1": 2, "w2": 2}


def test_a_scale_down_precedes_the_update_that_comes_with_it():
    lab = Lab(on_node("w0", "w1"))
    lab.put("web", 8, cpus=1)
    kept = {slot for slot, node in lab.slots().items() if node in ("w2", "w3")}
    lab.put("web", 4, cpus=0.5, update=api.UpdateConfig(parallelism=0))
    assert {*lab.slots()} == kept
    assert {task.spec.resources.reservations.nano_cpus for task in lab.tasks("web")} == {CPU // 2}


def test_a_new_leader_finishes_a_scale_down_by_the_policy():
    lab = Lab(on_node("w0", "w1"), delay="1s")
    lab.put("web", 8, cpus=1)
    lab.scale(web=4, wait=0)
    assert len(lab.slots()) == 8
    lab.cluster.managers.crash_leader()
    lab.cluster.managers.start_all()
    lab.run(60)
    assert lab.counts() == {"w2": 2, "w3": 2}


def draw_policies(rng, draws):
    """Return some of: a random hook, a score of the node alone, a random score, and a limit."""
    likes = {f"w{number}": rng.random() for number in range(5)}

    def limit(group, nodes, view):
        # It is exceeded at first, but leaves room for a replica on any node at the end.
        most = view.services[group.service].replicas
        return Limit(np.arange(len(nodes)), most - nodes.tasks_of(group.service).astype(np.int64), "too many")

    policies = [
        ("swarmlab_scale_down", lambda task: draws.random()),
        ("swarmlab_score", lambda node: likes[node.name]),
        ("swarmlab_score", lambda node: draws.random()),
        ("swarmlab_limit", limit),
    ]
    return rng.sample(policies, rng.randint(1, len(policies)))


@pytest.mark.search(30, quick=3)
def test_no_policy_loses_data_or_breaks_a_hard_rule(seed):
    rng, draws = random.Random(seed), random.Random(seed + 1)
    delay, strategy = rng.choice(("0s", "60ms", "500ms")), rng.choice(("rebalance", "binpack", "spread"))
    plugins = [SimpleNamespace(**{name: hookimpl(hook)}) for name, hook in draw_policies(rng, draws)]
    lab = Lab(plugins=plugins, strategy=strategy, cpus=(8, 16, 8, 12), delay=delay, seed=seed)
    lab.put("db", 4, cpus=0.5, mounts=[VOLUME], max_replicas=1)
    lab.put("cache", 8, cpus=0.5)
    lab.put("web", 2, cpus=0.5, labels={"swarmlab.affinity.a": "service==cache"})
    lab.put("api", 8, cpus=0.5, preferences=[ZONE])
    data, followers, order = lab.slots("db"), lab.slots("web"), rng.choice([*api.UpdateOrder])
    story = rng.choice(("move", "update", "leader"))
    if story == "move":
        lab.join(16)
        lab.run(rng.uniform(0, 5))
    elif story == "update":
        lab.put("db", 4, cpus=0.6, mounts=[VOLUME], max_replicas=1, wait=0)
        lab.put("cache", 8, cpus=0.6, update=api.UpdateConfig(parallelism=2, order=order), wait=rng.uniform(0, 5))
    lab.scale(db=2, cache=2, api=4, wait=rng.uniform(0, 1))
    if story == "leader":
        lab.cluster.managers.crash_leader()
        lab.cluster.managers.start_all()
    lab.run(120)
    assert lab.slots("db") == {1: data[1], 2: data[2]}
    assert (len(lab.slots("cache")), len(lab.slots("api"))) == (2, 4)
    assert {*lab.counts("web")} <= {*lab.counts("cache")}
    if strategy != "rebalance":  # That moves partners together afterwards.
        assert lab.slots("web") == followers
        assert sum(node in ("w0", "w1") for node in lab.slots("api").values()) == 2
    lab.scale(db=4)
    assert lab.slots("db") == data


def test_a_replica_that_a_move_is_replacing_is_scored_on_its_old_node():
    lab = Lab(lambda task: -task.slot, strategy="rebalance", cpus=(8,))
    lab.put("web", 6, cpus=1, update=api.UpdateConfig(order=api.UpdateOrder.START_FIRST), wait=600)
    lab.models["w1"] = TaskModel(start=RandomDuration.parse("1m"))
    lab.join(8)
    lab.run(30)
    assert len(lab.events("move-begun")) > len(lab.events("moved"))
    lab.scale(web=2, wait=1)
    assert lab.slots() == {5: "w0", 6: "w0"}


@pytest.mark.parametrize(
    ("most", "sizes"), [(193, [*range(16, 4, -1)]), (192, [16, *range(14, 4, -1)]), (1, [16, 10, 7, 5])]
)
def test_from_the_limit_on_one_answer_serves_several_removals(monkeypatch, most, sizes):
    monkeypatch.setattr(scale_down, "MAX_EXACT", most)
    seen = []
    lab = Lab(lambda tasks: seen.append(len(tasks)), strategy="binpack")
    assert len(shrink(lab)) == 1
    assert seen == sizes


def test_an_answer_that_changes_with_each_removal_is_followed_above_the_limit():
    web, host = (
        a_service("web", 300),
        Host(Spread(), {"p": plugin(lambda node_indexes, view: view.nodes.tasks[node_indexes])}),
    )
    tasks = on_nodes(web, *["n0"] * 170, *["n1"] * 140, *["n2"] * 160, *["n3"] * 130)
    harness = SchedulerHarness([a_node(f"n{at}") for at in range(4)], web, tasks, host=host)
    slots, context = {task.slot: [task] for task in tasks}, ServiceContext(web, harness.view, harness.now)
    removals = scale_down.choose_removals(context, slots, 300, harness.seen(host), host)
    assert [*Counter(task.node_id for task in tasks if task.slot not in removals).values()] == [75] * 4


@pytest.mark.parametrize(("declares", "sizes"), [(True, [16]), (False, [*range(16, 4, -1)])])
def test_one_call_serves_a_strategy_that_removes_in_order(declares, sizes):
    seen = []

    class Mine(BinPack):
        name = "mine"
        if declares:
            removes_in_order = True

        def score_removals(self, group, node_indexes, view):
            seen.append(len(node_indexes))
            return super().score_removals(group, node_indexes, view)

    assert len(shrink(Lab(strategy=Mine))) == 1
    assert seen == sizes


def choose_on(host, count, *objects):
    """Return the nodes of the replicas of `web` that remain."""
    harness = SchedulerHarness(*objects, host=host)
    slots = {task.slot: [task] for task in harness.view.tasks_of("web")}
    context = ServiceContext(harness.view.service("web"), harness.view, harness.now)
    removals = scale_down.choose_removals(context, slots, count, harness.seen(host), host)
    return sorted(task.node_id for number, [task] in slots.items() if number not in removals)


def test_binpack_does_not_count_the_replicas_that_are_still_starting():
    web = a_service("web", 2)
    starting = [a_task(f"s{slot}", web, node="n1", slot=slot, state=api.TaskState.STARTING) for slot in (4, 5)]
    objects = a_node("n1"), a_node("n2"), web, on_nodes(web, "n1", "n2", "n2"), starting
    assert choose_on(Host(BinPack()), 2, *objects) == ["n2", "n2"]


def test_a_policy_does_not_keep_more_partners_than_there_is_room_for():
    """Node c serves one follower of a and one of b, so it cannot replace either."""
    places = {"a": ("1", "1"), "b": ("2", "2"), "c": ("1", "2")}
    nodes = [a_node(name, labels={"zone": zone, "rack": rack}) for name, (zone, rack) in places.items()]
    web, followers = a_service("web", 2), []
    for key in ("zone", "rack"):
        service = a_service(key, 2, labels={"swarmlab.affinity.a": f"service==web domain=node.labels.{key}"})
        followers += [service, *(replace(task, id=key + task.id) for task in on_nodes(service, "a", "b"))]
    plugins = {**Host.load("spread", ["affinity"]).hooks.plugins, "p": plugin(lambda node: node.id != "c")}
    assert choose_on(Host(Spread(), plugins), 2, nodes, web, on_nodes(web, *places), followers) == ["a", "b"]


@pytest.mark.parametrize("leaving", ["w0", "w1"])
def test_the_policy_chooses_among_the_replicas_that_serve_the_same_followers(leaving):
    lab = Lab(on_node(leaving), cpus=(4, 4))
    lab.put("cache", 2)
    lab.put("web", 1, labels={"swarmlab.affinity.a": f"service==cache domain={ZONE}"})
    lab.scale(cache=1)
    assert {*lab.counts("cache")} == {"w0", "w1"} - {leaving}


@pytest.mark.parametrize(
    ("hook", "error"),
    [
        (lambda task: 1 / 0, "p0: swarmlab_scale_down: raised ZeroDivisionError"),
        (lambda task: "spot", "gave 'spot' for the node w., wanted a number"),
        (lambda task: float("nan"), "gave nan for the node"),
        (lambda view: view.nodes.tasks, r"has the shape \(.,\), wanted \(16,\): one entry per task"),
    ],
)
def test_a_fault_ends_a_simulation(hook, error):
    with pytest.raises(PluginError, match=error):
        shrink(Lab(hook))


@pytest.mark.parametrize("hangs", [False, True])
def test_a_live_cluster_reports_a_fault_and_uses_dockers_rule(hangs):
    runner = CallRunner()
    lab = Lab(lambda task: runner.hang() if hangs else 1 / 0, watch=runner)
    assert shrink(lab) == dict.fromkeys(("w0", "w1", "w2", "w3"), 1)
    [failure] = lab.events("plugin-failed")
    assert (failure["plugin"], failure["hook"]) == ("p0", "swarmlab_scale_down")
    assert not lab.host.caller.has_faults


def test_a_live_manager_commits_between_slow_calls():
    runner, versions, times = CallRunner(), [], set()

    def slow(node_indexes, view):
        runner.clock.go_on(90 * api.MILLISECOND)
        versions.append(view.version)
        times.add(view.now)
        return [view.nodes.hostnames[at] != "w2" for at in node_indexes]

    lab = Lab(slow, watch=runner)
    assert shrink(lab) == {"w2": 4}
    assert [*Counter(versions).values()] == [3] * 4
    assert np.diff(sorted(times)).tolist() == [3 * 90 * api.MILLISECOND + ROUND_PAUSE] * 3


def test_a_change_of_the_service_does_not_end_the_rest():
    runner, times = CallRunner(), []

    def slow(node_indexes, view):
        runner.clock.go_on(300 * api.MILLISECOND)
        times.append(view.now)

    lab = Lab(slow, watch=runner)
    lab.put("web", 8, cpus=1)
    lab.scale(web=6, wait=0.1)
    lab.scale(web=5)
    assert np.diff(times).tolist() == [300 * api.MILLISECOND + ROUND_PAUSE] * 2


def test_many_short_scale_downs_add_up_to_a_rest():
    runner, times = CallRunner(), []

    def slow(node_indexes, view):
        runner.clock.go_on(150 * api.MILLISECOND)
        times.append(view.now)

    lab, names = Lab(slow, watch=runner), [*"abcd"]
    for name in names:
        lab.put(name, 2, wait=3)
    lab.scale(**dict.fromkeys(names, 1))
    assert np.diff(times).tolist() == [0, 150 * api.MILLISECOND + ROUND_PAUSE, 0]


def test_a_live_cluster_keeps_no_record_of_the_choices():
    lab = Lab(on_node("w0"))
    lab.host.real_time = True
    shrink(lab)
    for node in lab.cluster.view.nodes():
        lab.host.scale_down_notes.on_move(lab.cluster.view.by_name(api.Service, "web").id, node.id)
    assert not [*lab.host.scale_down_notes.list_notes()]


SHRINKING = {
    "machines.csv": "name,cpus,memory,labels\nw1,4,8GiB,kind=spot\nw2,4,8GiB,\n",
    "tasks.csv": "arrival,count,service,cpus,lifetime\n0,4,web,1,1h\n0,4,web,1,1m\n",
}
SPOT_FIRST = """from swarmlab.plugin import hookimpl
@hookimpl
def swarmlab_scale_down(task):
    return {}
"""


def write_plugin(folder, result='task.node.labels.get("kind") == "spot"'):
    (folder / "spot_first.py").write_text(SPOT_FIRST.format(result))
    return str(folder / "spot_first.py")


@pytest.mark.parametrize(
    ("platform", "strategy", "has_plugin", "note"),
    [
        ("swarmlab", "binpack", False, None),
        ("swarmlab", "spread", True, None),
        ("docker", "spread", True, "Docker Swarm chooses for itself, unlike --platform swarmlab"),
        ("kubernetes", "binpack", True, "Kubernetes chooses for itself"),
    ],
)
def test_a_workload_follows_its_platform(tmp_path, platform, strategy, has_plugin, note):
    (folder := tmp_path / "day").mkdir()
    for name, text in SHRINKING.items():
        (folder / name).write_text(text)
    plugins = [write_plugin(tmp_path)] * has_plugin
    result = run_workload(
        str(folder), "", strategy, plugins=plugins, platform=platform, horizon="50m", skip_estimates=True
    )
    assert result.metrics["nodes_used"] == pytest.approx(2 if note else 1, abs=0.05)
    notes = [text for text in result.notes if "swarmlab_scale_down" in text]
    assert [note in text for text in notes] == ([True] if note else [])


def test_a_simulation_says_that_no_service_has_shrunk(tmp_path):
    result = run_workload(
        "poisson:tasks=3", "2x16cpu/64GiB", "spread", plugins=[write_plugin(tmp_path)], skip_estimates=True
    )
    assert "spot_first: swarmlab_scale_down has chosen no replica; it acts only if a service shrinks" in str(
        result.notes
    )


@pytest.mark.parametrize(
    ("result", "check"),
    [
        ("task.slot", ""),
        ("1 / (task.node.count(task.service) - 1)", "contract"),
        ("__import__('time').time_ns() % 997", "deterministic"),
    ],
)
def test_plugin_check_calls_the_hook(tmp_path, result, check):
    report = conformance("spread", [write_plugin(tmp_path, result)], cases=5, checks=["contract", "deterministic"])
    assert [each.check for each in report.results if each.broken] == ([check] if check else [])


def test_a_trace_has_the_calls(tmp_path):
    calls = trace_hook_calls(BinPack, [write_plugin(tmp_path, "task.slot")])
    assert [call.answer for call in calls if call.hook == "swarmlab_scale_down"][-1].startswith("scores [")


def test_the_commands_of_a_cluster_reach_the_plugin_process(swarm, tmp_path):
    cluster = swarm(f"--plugin {write_plugin(tmp_path)}")
    cluster.type("node update --label-add kind=spot w2", "service create --name web --replicas 6 nginx")
    cluster.type("service scale web=4")
    assert cluster.running("web") == {"w1": 2, "w3": 2}


@pytest.mark.slow
def test_a_trace_of_a_run_names_the_replicas(tmp_path):
    (scenario := tmp_path / "day.yml").write_text(
        "nodes: [{name: w}]\nservices: {web: {replicas: 3}}\nevents: [{at: 1m, scale: {web: 1}}]\nuntil: 2m\n"
    )
    words = "plugin", "trace", write_plugin(tmp_path, "task.slot == 2"), "--scenario", str(scenario)
    found = subprocess.run([sys.executable, "-m", "swarmlab", *words], capture_output=True, text=True, check=True)
    answers = re.findall(r"swarmlab_scale_down of web\n +spot_first: (.*)", found.stdout)
    assert answers == ["web.1=0 web.2=1 web.3=0", "nothing"]


def on_nodes(service, *nodes):
    running = api.TaskState.RUNNING
    return [a_task(f"t{slot}", service, node=node, slot=slot, state=running) for slot, node in enumerate(nodes, 1)]


def test_a_replica_on_a_removed_node_is_not_scored():
    web, host = a_service("web", 1), Host(Spread(), {"p": plugin(lambda task: task.slot)})
    harness = SchedulerHarness(a_node("n1"), web, tasks := on_nodes(web, "n1", "n1", "gone"), host=host)
    slots, view = {task.slot: [task] for task in tasks}, harness.seen(host)
    removals = scale_down.choose_removals(ServiceContext(web, harness.view, harness.now), slots, 1, view, host)
    assert len(removals) == 2
    with pytest.raises(api.NotFound):
        view.without_tasks(["t3"], web.id)


@pytest.mark.parametrize("asks", [{}, {"cpus": 1, "memory": 2**28}, {"generic": "fpga=1"}, {"port": 80}])
def test_replicas_leave_a_view_together_as_they_do_singly(asks):
    web = a_service("web", 4, **asks)
    nodes = [a_node(name, generic="fpga=2") for name in ("n1", "n2", "n3")]
    view = SchedulerHarness(nodes, web, on_nodes(web, "n1", "n2", "n3", "n3")).seen()

    def describe(branch):
        table = branch.nodes
        columns = table.cpu_free, table.memory_free, table.tasks, table.guests, table.unreserved, table.tasks_of("web")
        return [each.tolist() for each in (*columns, table.generic_free("fpga"), branch.capacity(view.group_of("web")))]

    leaving = ["t1", "t3", "t4"]
    assert describe(view.without_tasks(leaving, web.id)) == describe(view.without_tasks(leaving))
    assert view.without_tasks(leaving, web.id).nodes.tasks_of("web").tolist() == [0, 1, 0]


def test_the_example_keeps_its_share_on_spot_nodes(swarm):
    cluster = swarm(f"--plugin {Path(__file__).parents[2]}/examples/plugins/spot_share.py --set spot_share.share=0.75")
    cluster.type("node update --label-add kind=spot w1", "service create --name web --replicas 16 nginx")
    assert cluster.running("web") == {"w1": 12, "w2": 2, "w3": 2}
    cluster.type("service scale web=8", "strategy set rebalance")
    cluster.pass_time("10m")
    assert cluster.running("web") == {"w1": 6, "w2": 1, "w3": 1}
