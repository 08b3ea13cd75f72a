"""Batches for which `optimal` leaves its usual path."""

from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace
from swarmlab_strategies.optimal.greedy import GreedyBalance
from swarmlab_strategies.optimal.objectives import BatchObjective, LoadSquares, ObjectiveSettings

from swarmlab.plugin import FAILURES, Refusals, Scores, TaskState, Trigger, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_task, tasks_of

NODES = [a_node("n0", cpus=4), a_node("n1", cpus=4)]


def load(plugin=None, **parameters):
    strategy = Host.load("optimal", parameters=parameters).strategy
    return Host(strategy, {"mine": plugin} if plugin else {}, strict=True)


def deploy(host, sizes, nodes=NODES):
    services = [a_service(f"s{at}", 1, cpus=cpus) for at, cpus in enumerate(sizes)]
    return SchedulerHarness(nodes, services, [task for each in services for task in tasks_of(each, 1)], host=host)


@pytest.mark.parametrize("strategy", ["optimal", "lasting"])
@pytest.mark.parametrize("nodes", [[], NODES])
def test_a_batch_that_fits_nowhere_has_an_empty_plan(strategy, nodes):
    host = Host.load(strategy, strict=True)
    view = SchedulerHarness(nodes, a_service("a", 1, cpus=9), a_service("b", 1, cpus=9), host=host).seen()
    plan = host.strategy.place([view.group_of("a"), view.group_of("b")], view)
    assert not any(each.total for each in plan.placements)


def test_an_estimate_searches_if_the_greedy_plan_leaves_a_task_out():
    host = load(objective="spread")
    host.is_estimate = True
    assert not deploy(host, [2, 2, 4]).pending()


def test_a_node_that_reports_no_memory_counts_as_a_mean_one():
    nodes = [a_node(f"n{at}", memory=size * 1024 * MIB) for at, size in enumerate([1, 3, 0])]
    assert deploy(load(), [0] * 6, nodes).on() == {"n0": 1, "n1": 3, "n2": 2}


def test_scores_that_change_do_not_prevent_packing():
    plugin = SimpleNamespace(swarmlab_score=hookimpl(lambda nodes: Scores(nodes.cpu_free / nodes.cpu_total, 0.001)))
    harness = deploy(load(plugin, objective="pack"), [1, 1, 3, 3], [*NODES, a_node("n2", cpus=4)])
    assert sorted(harness.on().values()) == [0, 2, 2]


@pytest.mark.parametrize("avoided", ["s2", "s3"])
def test_a_refused_task_of_a_packed_plan_goes_to_a_node_in_use(avoided):
    """The greedy plan takes three nodes. The search cannot see that the last task must avoid one of the large ones."""
    apart = hookimpl(lambda group, nodes: Refusals((nodes.tasks_of(avoided) > 0) & (group.service == "s4"), "apart"))
    host = load(SimpleNamespace(swarmlab_filter=apart), objective="pack", cells=0)
    harness = deploy(host, [1, 1, 3, 3, 0], [*NODES, a_node("n2", cpus=4)])
    assert sorted(harness.on().values()) == [0, 2, 3]


@pytest.fixture
def failing_first_node(monkeypatch):
    table = type(SchedulerHarness(NODES).seen().nodes)
    monkeypatch.setattr(table, "failures_of", lambda *_: np.array([FAILURES, 0], np.int32))


@pytest.mark.usefixtures("failing_first_node")
def test_the_search_avoids_failures_before_it_spreads_replicas():
    web = a_service("web", 4, cpus=1)
    assert SchedulerHarness(NODES, web, tasks_of(web, 4), host=load(cells=0)).on() == {"n0": 0, "n1": 4}


@pytest.mark.usefixtures("failing_first_node")
def test_running_tasks_stay_on_a_node_with_failures():
    web, host = a_service("web", 4), Host.load("optimal-moves", strict=True)
    tasks = [a_task(f"t{at}", web, slot=at + 1, node=f"n{at % 2}", state=TaskState.RUNNING) for at in range(4)]
    assert not host.rebalance(SchedulerHarness(NODES, web, tasks, host=host).seen(), Trigger("manual")).moves


def test_lasting_scores_a_cluster_without_nodes():
    view = SchedulerHarness(a_service("web", 1), host=Host.load("lasting", strict=True)).seen()
    assert not len(view.scores(view.group_of("web")))


def test_two_versions_of_a_service_count_as_one_service():
    host = load(objective="spread", cells=0)
    view = SchedulerHarness(NODES, a_service("web", 4), host=host).seen()
    old = view.group_of("web", 2)
    new = view.register_group(replace(old, id="new"))
    assert host.strategy.place([old, new], view).proof.value == 2 * (2**2 + 2**2)


@pytest.mark.parametrize(("room", "bound"), [(6, 5**2 + 5**2), (3, 7**2 + 3**2)])
def test_the_relaxation_levels_the_nodes_within_their_capacity(room, bound):
    squares = LoadSquares(base=np.array([[4.0, 0.0]]), weights=np.ones((1, 2)), loads=np.ones((1, 1)))
    assert squares.find_bound(np.array([[6], [room]]), np.array([6]), 6) == pytest.approx(bound)


def test_the_greedy_plan_places_the_largest_task_first():
    services = [a_service(f"s{at}", 1, cpus=cpus) for at, cpus in enumerate([1, 1, 2])]
    view = SchedulerHarness(NODES, services).seen()
    plan = GreedyBalance().place([view.group_of(each.id) for each in services], view)
    assert [each.nodes.tolist() for each in plan.placements] == [[1], [1], [0]]


def test_of_equal_loads_the_greedy_plan_chooses_fewer_other_tasks():
    web, small = a_service("web", 3, memory=4 * MIB), a_service("small", 1, memory=MIB)
    running = [a_task("own", web, node="n0"), a_task("large", node="n0", memory=2 * MIB)]
    running += [a_task(f"t{at}", node="n1", memory=MIB) for at in range(2)]
    view = SchedulerHarness(NODES, web, small, running).seen()
    plan = GreedyBalance().place([view.group_of("web", 2), view.group_of("small")], view)
    assert plan.placements[0].counts.tolist() == [1, 1]


def test_a_single_group_improves_on_the_greedy_plan():
    web, running = a_service("web", 2), [a_task(f"t{at}", node="n0") for at in range(4)]
    assert SchedulerHarness(NODES, web, running, tasks_of(web, 2), host=load(objective="spread")).on()["n1"] == 2


def test_the_mean_task_includes_one_whose_partner_is_pending():
    services = [a_service("db", 1, cpus=1), a_service("web", 1, cpus=3, labels={"swarmlab.affinity.a": "service==db"})]
    view = SchedulerHarness(NODES, services, host=Host.load("optimal", ["affinity"])).seen()
    groups = [view.group_of("db"), view.group_of("web")]
    objective = BatchObjective(ObjectiveSettings("balance"), groups, view, [np.zeros(2)] * 2)
    assert objective.squares.weights.tolist() == LoadSquares.of_balance(groups, [1, 1], view).weights.tolist()


def test_scores_that_change_do_not_pile_tasks_on_the_first_favorite():
    plugin = SimpleNamespace(swarmlab_score=hookimpl(lambda nodes: Scores(nodes.cpu_free / 8e9, 500)))
    assert deploy(load(plugin), [2] * 4, [a_node("n0", cpus=8), a_node("n1", cpus=7)]).on() == {"n0": 2, "n1": 2}


def test_the_search_spreads_over_the_outer_label_first():
    nodes = [a_node(f"n{at}", labels={"zone": zone, "rack": str(at)}) for at, zone in enumerate("abbb")]
    web = a_service("web", 4, preferences=["node.labels.zone", "node.labels.rack"])
    assert SchedulerHarness(nodes, web, tasks_of(web, 4), host=load(cells=0)).on()["n0"] == 2


def test_the_bound_of_spread_proves_a_plan_without_search_steps():
    harness = deploy(load(objective="spread", cells=0, effort=1e-9), [0] * 30)
    [proof] = [each.fields for each in harness.records if each.name == "proof"]
    assert proof["bound"] == proof["value"] == 2 * 15**2 + 30


@pytest.mark.parametrize("preferences", [[], ["node.labels.zone"]])
def test_one_preference_gives_a_batch_the_whole_budget(preferences):
    view = SchedulerHarness(NODES, a_service("a", 1), a_service("b", 1, preferences=preferences)).seen()
    settings = ObjectiveSettings("balance", levels_first=True)
    objective = BatchObjective(settings, [view.group_of("a"), view.group_of("b")], view, [np.zeros(2)] * 2)
    assert objective.is_only_balance == (not preferences)


def test_a_score_outweighs_only_as_much_as_its_weight():
    plugin = SimpleNamespace(swarmlab_score=hookimpl(lambda nodes: Scores(np.array([1.0, 0.0]), 0.5)))
    assert deploy(load(plugin, objective="spread"), [1, 1]).on() == {"n0": 1, "n1": 1}
