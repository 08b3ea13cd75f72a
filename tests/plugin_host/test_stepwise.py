"""Each task gets the filters and scores of the cluster as it then is, in both forms and under any strategy."""

import random
from types import SimpleNamespace

import numpy as np
import pytest

from swarmlab.plugin import MINUTE, Placement, Plan, Refusals, Scores, Strategy, TaskState, apart, hookimpl, together
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, plan_rebalance, tasks_of
from swarmlab.testing.cases import Case, Machine, ServiceCase
from swarmlab.testing.shortcut_checks import find_wrong_shortcuts
from tests.plugin.hook_builders import a_host, counts, place

STRATEGIES = ["spread", "binpack", "least-allocated", "random", "kube", "optimal", "fgd", "lasting"]
DISKS = [a_node(f"n{at}", cpus=4, labels={"disk": disk, "zone": "ab"[at // 2]}) for at, disk in enumerate("sshh")]


def prefer_ssd(node):
    return node.labels["disk"] == "s"


def draw_cluster(seed):
    rng = random.Random(seed)
    sizes, zones = [rng.randint(2, 9) for _ in range(6)], [rng.choice("abc") for _ in range(6)]
    wanted = [(rng.randint(1, 6), rng.choice([0, 1, 2])) for _ in range(3)]
    nodes = [a_node(f"n{at}", cpus=sizes[at], labels={"zone": zones[at], "at": str(at)}) for at in range(6)]
    services = [a_service(f"s{at}", count, cpus=cpus) for at, (count, cpus) in enumerate(wanted)]
    return sizes, zones, wanted, nodes, services


def score_plainly(task, node, cluster):
    near = sum(other.count(task.service) for other in cluster.nodes if other.labels["zone"] == node.labels["zone"])
    return node.free_cpus - 3 * near


def score_columns(group, nodes):
    zones, _ = nodes.domain("zone")
    return Scores(nodes.cpu_free / 1e9 - 3 * np.bincount(zones, nodes.tasks_of(group.service))[zones], decides=True)


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("seed", range(4))
def test_both_forms_make_the_same_decisions(strategy, seed):
    *_, nodes, services = draw_cluster(seed)
    plain = a_host(strategy, score=score_plainly, filter=lambda node: len(node.tasks) < 2)
    columns = a_host(strategy, score=score_columns, filter=lambda nodes: Refusals(nodes.tasks >= 2, "refused by mine"))
    one, other = (place(host, nodes, *services) for host in (plain, columns))
    assert [(task.id, task.node_id) for task in one.view.tasks()] == [
        (task.id, task.node_id) for task in other.view.tasks()
    ]
    assert one.pending() == other.pending()
    assert 0 < max(counts(one)) <= 2


@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("seed", range(4))
def test_a_score_without_ties_decides_as_the_obvious_loop(strategy, seed):
    free, zones, wanted, nodes, services = draw_cluster(seed)
    host = a_host(
        strategy,
        score=lambda task, node, cluster: (score_plainly(task, node, cluster), int(node.labels["at"])),
        filter=lambda node: len(node.tasks) < 3,
    )
    harness, tasks = place(host, nodes, *services), [0] * 6
    for service, (count, cpus) in zip(services, wanted, strict=True):
        own = [0] * 6
        for _ in range(count):
            near = [sum(own[at] for at in range(6) if zones[at] == zone) for zone in zones]
            scores = [(free[at] - 3 * near[at], at) for at in range(6) if free[at] >= cpus and tasks[at] < 3]
            for _, best in sorted(scores)[-1:]:
                own[best], tasks[best], free[best] = own[best] + 1, tasks[best] + 1, free[best] - cpus
        assert counts(harness, service.id) == own


class Normalised(Strategy):
    name = "normalised"

    def score(self, group, nodes, view):
        return Scores((nodes.cpu_free - nodes.cpu_free.min()) / max(np.ptp(nodes.cpu_free), 1))


class Inheriting(Normalised):
    def place(self, groups, view):
        return super().place(groups, view)


class InTurn(Strategy):
    name, turn = "in-turn", -1

    def score(self, nodes):
        self.turn += 1
        return [at == self.turn % len(nodes) for at in range(len(nodes))]


class Emptiest(Strategy):
    name = "emptiest"

    def place(self, nodes, task):
        return min(nodes, key=lambda node: len(node.tasks)).name


@pytest.mark.parametrize("strategy", [Normalised, Inheriting, InTurn, Emptiest])
def test_a_strategy_that_reads_other_nodes_or_keeps_state_spreads(strategy):
    harness = place(a_host(strategy), DISKS, a_service("a", 3, cpus=1), a_service("b", 3, cpus=1))
    assert (counts(harness, "a"), counts(harness, "b")) == ([1, 1, 1, 0], [1, 1, 0, 1])


@pytest.mark.parametrize("strategy", ["spread", "least-allocated"])
def test_a_weighted_term_counts_the_replicas_before(strategy):
    web = a_service("web", 2, labels={"swarmlab.affinity.a": "service!=self domain=zone weight=5"})
    assert counts(place(a_host(strategy), DISKS, web)) == [1, 0, 1, 0]


@pytest.mark.parametrize("strategy", ["spread", "optimal", Emptiest])
@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, [2, 2, 0, 0]),
        ({"preferences": ["node.labels.zone"]}, [1, 1, 1, 1]),
        ({"max_replicas": 1}, [1, 1, 1, 1]),
        ({"constraints": ["node.id != n0"]}, [0, 4, 0, 0]),
        ({"labels": {"swarmlab.affinity.a": "service!=self domain=zone max=2"}}, [1, 1, 1, 1]),
    ],
)
def test_a_preference_yields_to_the_rules_of_a_service(strategy, fields, expected):
    assert counts(place(a_host(strategy, score=prefer_ssd), DISKS, a_service("web", 4, **fields))) == expected


def test_a_preference_leaves_room_for_the_tasks_that_must_follow():
    host = a_host(score=lambda node: node == "n0", affinity=lambda: together("web", "db"))
    harness = place(host, DISKS, a_service("web", 2, cpus=2), a_service("db", 2, cpus=2))
    assert counts(harness, "web") == counts(harness, "db") == [1, 1, 0, 0]


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_deciding_terms_hold_where_there_is_room(strategy):
    host = a_host(strategy, affinity=lambda: [together("api", "db", hard=False), apart("web", "web", hard=False)])
    harness = place(host, DISKS, a_service("api", 4, cpus=1), a_service("db", 1, cpus=1), a_service("web", 5))
    assert counts(harness, "api")[counts(harness, "db").index(1)] == 3
    assert (sorted(counts(harness, "web")), harness.pending()) == ([1, 1, 1, 2], {})


@pytest.mark.parametrize("strategy", ["rebalance", "optimal-moves"])
@pytest.mark.parametrize(
    ("score", "targets"),
    [(prefer_ssd, ["n1", "n1"]), (lambda node: -node.free_cpus, []), (lambda node: node.free_cpus, ["n1", "n2", "n3"])],
)
def test_moves_for_balance_keep_to_a_preference(strategy, score, targets):
    web = a_service("web", 4, cpus=0.5)
    harness = SchedulerHarness(DISKS, web, host=a_host(strategy, score=score))
    harness.create(*tasks_of(web, 4, node="n0", state=TaskState.RUNNING))
    harness.pass_time(10 * MINUTE)
    assert sorted(move.to for move in plan_rebalance(harness).moves) == targets


def test_levelling_goes_as_far_as_a_score_that_counts_tasks_allows():
    """The score is best for the third task of a node, so only a fourth one leaves."""
    web = a_service("web", 4)
    harness = SchedulerHarness(DISKS, web, host=a_host("rebalance", score=lambda node: node.count("web") % 3))
    harness.create(*tasks_of(web, 4, node="n0", state=TaskState.RUNNING))
    harness.pass_time(10 * MINUTE)
    plan = plan_rebalance(harness)
    assert [each.reason for each in plan.kept] == ["it prefers its nodes, by mine"]
    assert len(plan.moves) == 1


class ByCount(Strategy):
    name = "by-count"

    def place(self, groups, view):
        return [Placement(each.id, [(each.count + len(groups)) % 3], [each.count]) for each in groups]


def declaring(cls, name):
    return a_host(type("Declaring", (cls,), {name: True, **({"place": cls.place} if cls is ByCount else {})}))


@pytest.mark.parametrize(
    ("create", "words"),
    [
        (lambda: declaring(Normalised, "is_node_local"), "declares is_node_local"),
        (lambda: declaring(InTurn, "is_stateless"), "declares is_stateless"),
        (lambda: declaring(ByCount, "places_in_order"), "declares places_in_order"),
        (lambda: declaring(ByCount, "places_singly"), "declares places_singly"),
        (lambda: a_host(is_static=True, score=lambda node: node.free_cpus), "declares is_static"),
        (lambda: a_host(is_static=True, filter=lambda node: not node.tasks), "declares is_static"),
        (lambda: a_host(affinity=lambda service: service.tasks and apart("s0", "s1")), "changes the terms"),
        (lambda: a_host(cost=lambda contents, nodes: nodes.tasks[contents.node]), "changes the cost"),
    ],
)
def test_the_check_finds_a_shortcut_that_does_not_hold(create, words):
    host, case = create(), Case((Machine(),) * 3, (ServiceCase(count=2, cpus=1),) * 2)
    assert words in next(find_wrong_shortcuts(host, *case.groups(case.desk(host, lead=False), host)))


def test_a_corrected_planner_that_reads_only_free_cpus_gets_the_best_nodes():
    class Roomiest(Strategy):
        name = "roomiest"

        def place(self, groups, view):
            [group] = groups
            return Plan((Placement(group.id, np.array([view.nodes.cpu_free.argmax()]), np.array([group.count])),))

    nodes = [a_node(f"n{at}", cpus=cpus, labels={"zone": "ab"[at // 2]}) for at, cpus in enumerate((9, 4, 8, 4))]
    small = SimpleNamespace(swarmlab_score=hookimpl(lambda node: -node.cpus))
    web = a_service("web", 4, cpus=1, preferences=("node.labels.zone",))
    assert counts(place(Host(Roomiest(), {"small": small}, strict=True), nodes, web), "web") == [0, 2, 0, 2]


def test_a_vectorized_rebalancer_may_return_nothing():
    host = a_host(rebalance=lambda view: None)
    assert plan_rebalance(place(host, [a_node("n0")], a_service("web"))).moves == ()
