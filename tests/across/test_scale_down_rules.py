"""The order among the rules of a scale-down, their names in the log, and their limits of size and time."""

import cProfile
import random
from collections import Counter
from types import SimpleNamespace

import numpy as np
import pytest
from plugin_host.test_plugin_faults import CallRunner
from swarmlab_strategies.binpack import BinPack
from swarmlab_strategies.spread import Spread
from test_scale_down import ZONE, Lab, on_node, on_nodes, shrink

from swarmlab import api
from swarmlab.plugin import Limit, Scores, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement import ladders
from swarmlab.plugin_host.plain import plain_calls
from swarmlab.scheduling.orchestrator.services import ReplicatedOrchestrator, choose_slots_to_keep
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.scheduler.removal import replica_scores, scale_down
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

BUILT_IN = Host.load("spread", ["affinity", "zone"]).hooks.plugins


def hooks(**functions):
    return SimpleNamespace(**{f"swarmlab_{name}": hookimpl(function) for name, function in functions.items()})


def term(text):
    return {"swarmlab.affinity.a": text}


def remove(counts, keep, *others, strategy=Spread, plugins=None, watch=None, **asks):
    """Shrink `web` from {node: replicas}. Return what remains, and the log's names. A zone is a first letter."""
    web = a_service("web", keep, **asks)
    tasks = on_nodes(web, *Counter(counts).elements())
    nodes = [a_node(name, labels={"zone": name[0]}) for name in counts]
    host = Host(strategy(), BUILT_IN | (plugins or {}), strict=watch is None, watch=watch)
    harness = SchedulerHarness(nodes, web, tasks, *others, host=host)
    context, slots = ServiceContext(web, harness.view, harness.now), {task.slot: [task] for task in tasks}
    removals = scale_down.choose_removals(context, slots, keep, harness.seen(host), host)
    return dict(Counter(task.node_id for task in tasks if task.slot not in removals)), [*removals.values()]


def exceeded_on(name):
    return lambda nodes: Limit([int(each == name) for each in nodes.ids], [9, -1], "too many")


class AgainstA6(Spread):
    name = "mine"

    def score_removals(self, node):
        return node.id == "a6"


#: From the rule with the highest precedence on: what makes it remove the replica on its own node.
LADDER = {
    "a1": {"labels": term("node.id!=a1 else any")},
    "a2": {"preferences": ["node.labels.zone"]},
    "a3": {"limit": exceeded_on("a3")},
    "a4": {"scale_down": lambda node: node.id == "a4"},
    "a5": {"score": lambda node: node.id != "a5"},
    "a6": {"strategy": AgainstA6},
}


@pytest.mark.parametrize("first", range(len(LADDER)))
def test_each_rule_outranks_all_later_ones(first):
    given = {key: value for rule in [*LADDER.values()][first:] for key, value in rule.items()}
    functions = {name: given.pop(name) for name in ("limit", "scale_down", "score") if name in given}
    # The preference finds its fullest zone at z1, and Docker's rule its node.
    counts = dict.fromkeys(LADDER, 1) | {"z1": 7}
    left, _ = remove(counts, 12, plugins={"p": hooks(**functions)} if functions else {}, **given)
    assert [*(Counter(counts) - Counter(left))] == [["a1", "z1", "a3", "a4", "a5", "a6"][first]]


@pytest.mark.parametrize(
    ("asks", "functions", "name"),
    [
        ({"labels": {"swarmlab.zone": "true"}}, {}, "zone"),
        ({"labels": term("node.id==b1 else any")}, {}, "affinity: node.id==b1 else any"),
        ({"labels": term("node.id==b1 decides=yes")}, {}, "affinity: node.id==b1 weight=1 decides=yes"),
        ({}, {"score": lambda node: node.id == "b1"}, "p"),
        ({}, {"score": lambda node, cluster: node == cluster.nodes[1]}, "p"),
    ],
)
def test_the_log_names_the_rule(asks, functions, name):
    plugins = {"p": hooks(**functions), "flat": hooks(score=lambda node: 1)} if functions else {}
    assert remove({"a1": 3, "b1": 2}, 4, plugins=plugins, **asks) == ({"a1": 2, "b1": 2}, [name])


def test_the_log_names_no_score_for_a_tie():
    plugins = {"p": hooks(score=lambda node: node.id != "a1")}
    assert remove({"a1": 1, "b1": 2}, 1, plugins=plugins)[1] == ["p", ""]


def test_the_domain_that_exceeds_its_limit_most_goes_first():
    assert remove({"a1": 6, "b1": 6, "c1": 0}, 6, strategy=BinPack, labels={"swarmlab.zone": "true"})[0] == {
        "a1": 3,
        "b1": 3,
    }


@pytest.mark.parametrize("text", ["service!=self max=2 decides=yes", "service!=self max=2 else any decides=yes"])
def test_a_soft_maximum_leaves_its_ties_to_the_strategy(text):
    assert remove({"a1": 4, "a2": 2, "a3": 1}, 4, strategy=BinPack, labels=term(text))[0] == {"a1": 2, "a2": 2}


def test_a_score_that_only_breaks_ties_leaves_dockers_rule():
    lab = Lab(plugins=[hooks(score=lambda nodes: Scores(np.array(nodes.hostnames) == "w0"))])
    assert shrink(lab) == dict.fromkeys(("w0", "w1", "w2", "w3"), 1)
    assert not lab.events("scaled-down")


def test_a_plugin_with_a_score_keeps_dockers_choice_with_the_hook():
    def dockers_rule(task):
        return task.node.count(task.service), task.slot

    lab = Lab(plugins=[hooks(score=on_node("w0"), scale_down=dockers_rule)])
    assert shrink(lab) == dict.fromkeys(("w0", "w1", "w2", "w3"), 1)


def test_the_last_partner_of_soft_followers_stays():
    api_ = a_service("api", 2, labels=term("service==web decides=yes"))
    followers = [a_task(f"f{node}", api_, node=node, state=api.TaskState.RUNNING) for node in ("a1", "a2")]
    left, [name] = remove({"a1": 2, "a2": 1}, 2, api_, followers, strategy=BinPack)
    assert (left, "service==web" in name) == ({"a1": 1, "a2": 1}, True)


def test_a_label_that_comes_with_the_scale_down_counts():
    lab = Lab()
    lab.put("web", 8, cpus=1)
    kept = {slot for slot, node in lab.slots().items() if node in ("w2", "w3")}
    lab.put("web", 4, cpus=1, labels=term(f"{ZONE}==1 decides=yes"))
    assert {*lab.slots()} == kept


def test_a_live_cluster_reports_a_score_that_fails_in_a_scale_down():
    lab = Lab(plugins=[hooks(score=lambda task, node: 1 / (task.service.replicas != 4))], watch=CallRunner())
    lab.put("web", 16, cpus=1)
    lab.scale(web=4, wait=1)
    assert {each["hook"] for each in lab.events("plugin-failed")} == {"swarmlab_score"}
    assert (len(lab.slots()), lab.host.caller.has_news) == (4, False)


@pytest.mark.search(20, quick=4)
def test_a_rule_without_a_preference_leaves_dockers_order(seed):
    """That holds among the running replicas. Unlike in Docker, all others go first, and count for no zone."""
    rng = random.Random(seed)
    names = [zone + str(number) for zone in "abc" for number in range(rng.randint(1, 3))]
    web = a_service("web", 1, preferences=rng.choice(([], ["node.labels.zone"])))
    states = rng.choices((api.TaskState.RUNNING, api.TaskState.STARTING), (4, 1), k=15)
    tasks = [a_task(f"t{at}", web, node=rng.choice(names), slot=at, state=each) for at, each in enumerate(states, 1)]
    host, count = Host(Spread(), {"p": hooks(score=lambda node: 1)}), rng.randint(1, 14)
    harness = SchedulerHarness([a_node(name, labels={"zone": name[0]}) for name in names], web, tasks, host=host)
    context, slots = ServiceContext(web, harness.view, harness.now), {task.slot: [task] for task in tasks}
    removals = scale_down.choose_removals(context, slots, count, harness.seen(host), host)
    kept = [slot for slot in slots if slot not in removals]
    running = {slot: own for slot, own in slots.items() if own[0].status.state is api.TaskState.RUNNING}
    assert len(kept) == count
    assert [slot for slot in kept if slot in running] == choose_slots_to_keep(running, count, context.find_domains)
    assert ReplicatedOrchestrator(rng)._choose_slots(slots, count, context) == kept


@pytest.mark.parametrize("busy", range(1, 5))
def test_replicas_that_a_hook_spares_count_for_their_node(busy):
    plugins = {"p": hooks(scale_down=lambda task: task.slot != busy)}
    assert remove({"a1": 2, "a2": 2}, 2, plugins=plugins)[0] == {"a1": 1, "a2": 1}


# Sizes


@pytest.mark.parametrize(
    "labels",
    [
        term("service!=self domain=zone decides=yes"),
        term("service!=self domain=zone else any"),
        {"swarmlab.zone": "true"},
    ],
)
def test_a_batch_empties_no_domain(monkeypatch, labels):
    monkeypatch.setattr(scale_down, "MAX_EXACT", 1)
    counts = {zone + str(number): 1 for zone in "abcdef" for number in range(8)}
    left, _ = remove(counts, 6, strategy=BinPack, labels=labels)
    assert sorted(node[0] for node in left) == [*"abcdef"]


def test_a_batch_empties_no_node(monkeypatch):
    monkeypatch.setattr(scale_down, "MAX_EXACT", 1)
    plugins = {"p": hooks(score=lambda task, node: -node.count(task.service))}
    left, _ = remove(dict.fromkeys(("a1", "a2", "a3", "a4"), 10), 16, strategy=BinPack, plugins=plugins)
    assert [*left.values()] == [4] * 4


def count_calls(score, counts, keep, **more):
    """Return the result of `remove` with a vectorized score of which nothing is known, and its number of calls."""
    calls = []

    def hook(group, nodes):
        calls.append(nodes)
        return score(nodes.tasks_of(group.service))

    return remove(counts, keep, plugins={"p": hooks(score=hook)}, **more)[0], len(calls)


def prefer_one_on_the_first(tasks):
    return (np.arange(len(tasks)) == 0) == (tasks[0] == 0)


@pytest.mark.parametrize("first", [1, 2])
def test_a_pair_decides_for_a_score_that_names_the_next_kind_of_node(first):
    counts = {"a0": first, "a1": 3, "a2": 3}
    assert count_calls(prefer_one_on_the_first, counts, 2, strategy=BinPack)[0]["a0"] == 1


def test_a_vectorized_score_is_called_again_only_for_nodes_that_have_changed():
    assert count_calls(lambda tasks: -tasks, {"a1": 4, "a2": 2, "a3": 1}, 5) == ({"a1": 2, "a2": 2, "a3": 1}, 7)


@pytest.mark.search(10, quick=3)
@pytest.mark.parametrize("by_zone", [False, True])
def test_an_impure_score_is_kept_with_few_calls_for_each_removal(by_zone, seed):
    """The replicas that stay have the highest scores, each as it was when that replica came."""
    rng = random.Random(seed)
    counts = {zone + str(number): rng.randint(1, 5) for zone in "abcd" for number in range(rng.randint(1, 6))}
    domains = np.unique([name[0] if by_zone else name for name in counts], return_inverse=True)[1]
    sizes = np.array([1.0 if by_zone else rng.uniform(1, 30) for _ in range(domains.max() + 1)])

    def list_scores(replicas):
        held = np.bincount(domains, [replicas.get(name, 0) for name in counts]).astype(int)
        return sorted(size / (1 + before) for size, count in zip(sizes, held, strict=True) for before in range(count))

    keep = rng.randint(1, sum(counts.values()) - 1)
    left, calls = count_calls(lambda tasks: (sizes / (1 + np.bincount(domains, tasks)))[domains], counts, keep)
    assert list_scores(left) == list_scores(counts)[-keep:]
    # Each node is scored at first, and the single replicas again whenever a node is emptied.
    assert calls <= 4 * (sum(counts.values()) - keep) + len(counts) * (1 + len(counts) - len(left))


def test_a_score_of_the_node_alone_takes_no_call_for_a_pair_however_slow_it_is(monkeypatch):
    monkeypatch.setattr(replica_scores, "HolderScores", None)
    for module in (ladders, plain_calls):
        monkeypatch.setattr(module, "MAX_LADDER_SECONDS", -1)
    for score in (lambda node: node.id == "a2", lambda nodes: Scores(nodes.label("zone") == "b", decides=True)):
        assert remove({"a1": 2, "a2": 2, "b1": 2}, 2, plugins={"p": hooks(score=score)})[0] in ({"a2": 2}, {"b1": 2})


def test_an_impure_score_of_the_node_alone_is_called_once_for_each_node_and_removal():
    calls = []

    def score(node):
        calls.append(node.id)
        return node.id == "a2"

    assert remove({"a1": 2, "a2": 2}, 2, plugins={"p": hooks(score=score)})[0] == {"a2": 2}
    assert Counter(calls) == {"a1": 2, "a2": 2}


def test_an_impure_score_that_reads_other_nodes_through_the_view_keeps_its_zones():
    def score(node, cluster):
        nodes = cluster.view.nodes
        calls.append(node.id)
        return not nodes.tasks_of("web")[nodes.label("zone") == node.labels["zone"]].any(), node.free_cpus

    calls, sizes = [], {"a1": 16, "a2": 12, "a3": 8, "b1": 10, "b2": 6, "c1": 2}
    assert {name[0] for name in shrink_unequal(score, sizes, dict.fromkeys(sizes, 1), 3)} == {*"abc"}


def test_an_impure_score_that_only_breaks_ties_takes_no_call_for_a_pair(monkeypatch):
    monkeypatch.setattr(replica_scores, "HolderScores", None)
    plugins = {
        "p": hooks(score=lambda node: node.id == "a2"),
        "q": hooks(score=lambda nodes, view: Scores(np.full(len(nodes), view.rng.random()))),
    }
    assert remove({"a1": 2, "a2": 2}, 2, plugins=plugins)[0] == {"a2": 2}


def test_a_live_manager_completes_a_quick_scale_down_at_once():
    plugins = {"p": hooks(score=lambda node: node.id == "a2")}
    (runner := CallRunner()).clock.go_on(api.HOUR)
    assert remove({"a1": 4, "a2": 2}, 2, plugins=plugins, watch=runner)[0] == {"a2": 2}


def test_a_live_manager_ends_a_slow_scale_down_after_one_removal():
    runner = CallRunner()

    def score(tasks):
        runner.clock.go_on(90 * api.MILLISECOND)
        return np.arange(len(tasks))

    counts = {f"a{number:02}": 1 for number in range(16)}
    left, calls = count_calls(score, counts, 1, watch=runner)
    assert ([*counts.keys() - left], calls) == (["a00"], 2 + len(counts))


# Scores that protect a zone, and the calls of a pure score


def one_in_each_zone(task, node, cluster):
    zone = [each for each in cluster.nodes if each.labels["zone"] == node.labels["zone"]]
    return not any(each.count(task.service) for each in zone), node.free_cpus


def one_in_each_zone_by_columns(group, nodes):
    zones = nodes.domain("zone")[0]
    return 1000 * (np.bincount(zones, nodes.tasks_of(group.service)) == 0)[zones] + nodes.cpu_free / 10**9


def shrink_unequal(score, sizes, counts, keep, labels=lambda name: {}):
    """Return the replicas that remain on nodes with these CPUs."""
    web = a_service("web", keep, cpus=1)
    tasks = on_nodes(web, *Counter(counts).elements())
    nodes = [a_node(name, cpus=cpus, labels={"zone": name[0], **labels(name)}) for name, cpus in sizes.items()]
    host = Host(Spread(), {"p": hooks(score=score)}, strict=True)
    harness = SchedulerHarness(nodes, web, tasks, host=host)
    context, slots = ServiceContext(web, harness.view, harness.now), {task.slot: [task] for task in tasks}
    removals = scale_down.choose_removals(context, slots, keep, harness.seen(host), host)
    return Counter(task.node_id for task in tasks if task.slot not in removals)


@pytest.mark.parametrize("score", [one_in_each_zone, one_in_each_zone_by_columns])
def test_the_last_replica_of_a_protected_zone_stays_on_the_fullest_node(score):
    sizes = {"a1": 16, "a2": 12, "a3": 8, "b1": 10, "b2": 6, "c1": 2}
    counts = {"a1": 4, "a2": 3, "a3": 2, "b1": 2, "b2": 2, "c1": 1}
    assert shrink_unequal(score, sizes, counts, 3) == {"a1": 1, "b1": 1, "c1": 1}


@pytest.mark.search(10, quick=3)
@pytest.mark.parametrize("score", [one_in_each_zone, one_in_each_zone_by_columns])
@pytest.mark.parametrize(
    "labels",
    [lambda name: {}, lambda name: {"serial": name}, lambda name: {"rack": name[1], "disk": "ssd" * (name < "b2")}],
    ids=["zone", "serial", "mixed"],
)
def test_no_scale_down_empties_a_protected_zone(labels, score, seed):
    rng = random.Random(seed)
    counts = {zone + str(number): rng.choice((1, 1, 3)) for zone in "abcd" for number in range(rng.randint(1, 4))}
    sizes = {name: rng.choice((4, 4, 8, 16)) for name in counts}
    left = shrink_unequal(score, sizes, counts, rng.randint(4, 6), labels)
    assert {name[0] for name in left} == {*"abcd"}


def test_equal_nodes_lose_the_replica_that_is_not_the_last_of_its_zone():
    counts = dict.fromkeys(("a1", "b1", "b2", "c1"), 1)
    left = shrink_unequal(one_in_each_zone, dict.fromkeys(counts, 4), counts, 3)
    assert left == {"a1": 1, "b1": 1, "c1": 1}


@pytest.mark.parametrize(
    "result", ["node.free_cpus / node.cpus", "node.free_cpus, -node.count(task.service)", "node.free_cpus + len(SEEN)"]
)
def test_removing_calls_a_score_at_most_three_times_as_often_as_placing(result, tmp_path):
    """A profiler counts, since a counter in the score would make it impure."""
    text = (
        f"from swarmlab.plugin import hookimpl\nSEEN = []\n@hookimpl\ndef swarmlab_score(task, node): return {result}"
    )
    (file := tmp_path / "own.py").write_text(text)
    host, web = Host.load("spread", [str(file)], strict=True), a_service("web", 20, cpus=1)
    harness = SchedulerHarness([a_node(f"w{number}", cpus=16 + number) for number in range(20)], web, host=host)

    def count(work):
        with cProfile.Profile() as profile:
            work()
        return sum(each.callcount for each in profile.getstats() if getattr(each.code, "co_filename", "") == str(file))

    placing = count(lambda: harness.create(*tasks_of(web, 200)))
    for task in [*harness.view.tasks()]:
        harness.report(task.id, api.TaskState.RUNNING)
    context, slots = (
        ServiceContext(web, harness.view, harness.now),
        {each.slot: [each] for each in harness.view.tasks()},
    )
    assert 0 < count(lambda: scale_down.choose_removals(context, slots, 20, harness.seen(host), host)) <= 3 * placing


@pytest.mark.search(10, quick=3)
@pytest.mark.parametrize(
    "score",
    [
        lambda node: node.free_cpus / node.cpus,
        lambda task, node: (node.count(task.service) % 3, node.free_cpus),
        lambda task, node: sum(each.slot for each in node.tasks) % 7,
    ],
    ids=["number", "tuple", "tasks"],
)
def test_ladders_change_no_removal(score, seed, monkeypatch):
    rng = random.Random(seed)
    counts = {f"a{number}": rng.randint(1, 8) for number in range(rng.randint(3, 8))}
    case = {name: rng.randint(8, 20) for name in counts}, counts, rng.randint(1, sum(counts.values()))
    with_ladders = shrink_unequal(score, *case)
    monkeypatch.setattr(replica_scores.ReplicaScorer, "look_ahead", lambda *_: None)
    assert shrink_unequal(score, *case) == with_ladders


def test_a_score_that_only_breaks_ties_has_no_say_in_a_long_scale_down():
    plugins = {"p": hooks(score=lambda node: 1), "q": hooks(score=lambda nodes: Scores(nodes.label("zone") == "b"))}
    assert remove({"a1": 6, "b1": 6}, 4, plugins=plugins)[0] == {"a1": 2, "b1": 2}


def a1_then_fullest(task, node):
    return node.id == "a1", node.count(task.service)


@pytest.mark.parametrize(
    "other",
    [
        {"plugins": {"q": hooks(score=lambda node: node.id == "b1")}},
        {"labels": term("node.id==b1 decides=yes")},
    ],
    ids=["score", "term"],
)
def test_a_tuple_breaks_no_tie_that_its_first_entry_has_with_another_rule(other):
    asks = other | {"plugins": {"p": hooks(score=a1_then_fullest), **other.get("plugins", {})}}
    assert remove({"a1": 9, "b1": 9}, 8, **asks)[0] == {"a1": 4, "b1": 4}


def test_a_scale_down_keeps_no_ladder_above_the_limit_of_entries(monkeypatch):
    monkeypatch.setattr(replica_scores, "MAX_ENTRIES", 7)
    monkeypatch.setattr(replica_scores, "_ScoreLadders", None)
    assert remove({"a1": 6, "b1": 6}, 6, plugins={"p": hooks(score=lambda node: node.id == "b1")})[0] == {"b1": 6}


def test_a_replica_of_an_earlier_spec_frees_what_it_has_reserved():
    """Without one of its large replicas, a1 has 4, 8 and then 12 free CPUs. a2 has at least 10."""
    web, old = a_service("web", 4, cpus=1), a_service("web", cpus=4)
    tasks = on_nodes(old, *["a1"] * 4) + on_nodes(web, *["a2"] * 8)[4:]
    host = Host(Spread(), {"p": hooks(score=lambda node: node.free_cpus)}, strict=True)
    harness = SchedulerHarness([a_node("a1", cpus=16), a_node("a2", cpus=13)], web, tasks, host=host)
    context, slots = ServiceContext(web, harness.view, harness.now), {task.slot: [task] for task in tasks}
    removals = scale_down.choose_removals(context, slots, 4, harness.seen(host), host)
    assert [slots[number][0].node_id for number in removals] == ["a1", "a1", "a2", "a2"]


@pytest.mark.parametrize(
    "score",
    [lambda node: node.id == "a2", lambda nodes: Scores(nodes.cpu_free, decides=True)],
    ids=["plain", "columns"],
)
def test_a_ladder_has_a_row_for_each_replica_that_a_node_may_lose(score, monkeypatch):
    monkeypatch.setattr(ladders, "MAX_LADDER_SECONDS", np.inf)
    heights = []

    def compute(*arguments, **options):
        heights.append(len((ladder := ladders.compute_ladder(*arguments, **options)).rows))
        return ladder

    monkeypatch.setattr(replica_scores, "compute_ladder", compute)
    remove({"a1": 4, "a2": 4}, 2, plugins={"p": hooks(score=score)})
    assert max(heights) == 4


def test_a_score_that_fails_late_in_a_scale_down_is_reported_beside_a_sound_one():
    plugins = {"p": hooks(score=lambda task, node: 1 / node.count(task.service)), "q": hooks(score=lambda node: 1)}
    with pytest.raises(api.PluginError, match="division by zero"):
        remove({"a1": 4}, 0, plugins=plugins)


def test_replicas_that_were_starting_count_for_no_score_once_they_are_removed():
    web = a_service("web", 4)
    running = on_nodes(web, *["a1"] * 2, *["a2"] * 4)
    starting = [a_task(f"s{slot}", web, node="a1", slot=slot, state=api.TaskState.STARTING) for slot in range(7, 12)]
    host = Host(Spread(), {"p": hooks(score=lambda task, node: -node.count(task.service))}, strict=True)
    harness = SchedulerHarness([a_node("a1"), a_node("a2")], web, tasks := running + starting, host=host)
    context, slots = ServiceContext(web, harness.view, harness.now), {task.slot: [task] for task in tasks}
    removals = scale_down.choose_removals(context, slots, 4, harness.seen(host), host)
    assert Counter(task.node_id for task in tasks if task.slot not in removals) == {"a1": 2, "a2": 2}


def test_a_ladder_of_columns_that_takes_too_long_is_given_up(monkeypatch):
    monkeypatch.setattr(ladders, "MAX_LADDER_SECONDS", -1)
    monkeypatch.setattr(replica_scores, "_ScoreLadders", None)
    plugins = {"p": hooks(score=lambda nodes: Scores(nodes.label("zone") == "b", decides=True))}
    assert remove({"a1": 6, "b1": 6}, 6, plugins=plugins)[0] == {"b1": 6}
