"""Plugins that move tasks: what halts them, what does not, and how they share a plan."""

from types import SimpleNamespace

import numpy as np
import pytest
from long_cluster import DAY, LongCluster, silent_agents  # noqa: F401

from swarmlab import api
from swarmlab.plugin import Limit, Move, Moves, Refusals, Strategy, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import pause, resume


def cluster_with(*proposers, strategy="spread", every=0, nodes=2, replicas=7, strict=True, **hooks):
    plugins = {
        f"p{at}": SimpleNamespace(swarmlab_rebalance=hookimpl(each), rebalance_every=every, number=at, **hooks)
        for at, each in enumerate(proposers)
    }
    cluster = LongCluster(Host(Host.load(strategy).strategy, plugins, strict=strict))
    for _ in range(nodes):
        cluster.join()
    cluster.deploy("web", replicas=replicas)
    cluster.wait(1)
    return cluster


def to_emptiest(view, nodes, least=2):
    for task in view.movable_tasks():
        counts = np.where(view.move_targets(task), nodes.tasks, 10**6)
        if counts.min() + least <= nodes.tasks[nodes.index(task.node_id)]:
            return Move(task.id, nodes.ids[counts.argmin()], "emptier")
    return None


def overshoot(view, nodes):
    return to_emptiest(view, nodes, least=1)


def to_next(tasks, nodes):
    return [Move(task.id, nodes.ids[nodes.index(task.node_id) - 1], "next") for task in tasks]


def rotate(view, nodes):
    return to_next(view.movable_tasks(), nodes)


def rotate_blindly(view, nodes):
    return to_next(view.all_tasks(), nodes)


@pytest.mark.parametrize("propose", [overshoot, rotate, rotate_blindly])
@pytest.mark.parametrize("every", [0, 5 * api.MINUTE])
@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("guard", ["0s", ""])
def test_moves_back_and_forth_halt(propose, every, nodes, guard):
    cluster = cluster_with(propose, every=every, nodes=nodes)
    if guard:
        cluster.set(cooldown=guard, no_return=guard)
    cluster.wait(200)
    assert cluster.state.halted.startswith("oscillation: p0 ")
    assert cluster.moves <= 3 * 7


@pytest.mark.parametrize("pauses", [False, True])
def test_moves_back_and_forth_halt_in_a_busy_cluster(pauses):
    cluster = cluster_with(rotate, nodes=3)
    for number in range(60):
        if is_paused := pauses and not cluster.state.halted:
            cluster.request_with_retry(lambda view, *_: pause(view, "deployment"))
        cluster.deploy("other", replicas=number % 7, labels={"swarmlab.rebalance": "never"})
        if is_paused:
            cluster.request_with_retry(lambda view, *_: resume(view))
        cluster.wait(7)
    assert cluster.state.halted.startswith("oscillation: p0 moves web.")


def test_a_strategy_that_only_moves_vetoes_nothing():
    class OnlyMoves(Strategy):
        name = "only-moves"

        def rebalance(self, view, trigger):
            return to_emptiest(view, view.nodes)

    assert cluster_with(strategy=OnlyMoves, replicas=4).counts("web") == [2, 2]


def test_a_proposer_that_never_finishes_holds_up_no_other():
    cluster = cluster_with(lambda: Moves(again=api.MINUTE), strategy="rebalance", nodes=1, replicas=4)
    cluster.join()
    cluster.wait(2)
    assert cluster.counts("web") == [2, 2]


@pytest.mark.parametrize(
    "strategy",
    [pytest.param("spread", marks=pytest.mark.long), pytest.param("binpack", marks=pytest.mark.long), "rebalance"],
)
@pytest.mark.parametrize("at_once", [1, 7])
def test_old_tasks_move_each_day(strategy, at_once):
    def renew(view, nodes):
        return to_next([task for task in view.movable_tasks() if task.age > DAY][:at_once], nodes)

    cluster = cluster_with(renew, strategy=strategy, every=api.HOUR)
    for _ in range(6):
        cluster.wait(26 * 60)
        cluster.elect()
        assert max(task.age for task in cluster.current_view().all_tasks()) < DAY + api.HOUR
    assert cluster.state.halted == ""


def test_each_proposer_sees_the_moves_of_the_earlier_ones():
    cluster = cluster_with(to_emptiest, to_emptiest, to_emptiest, nodes=1, replicas=4)
    cluster.join()
    cluster.wait(30)
    plans = [(plan["strategy"], len(plan["moves"])) for plan in cluster.records("rebalance-plan") if plan["moves"]]
    assert (plans, cluster.counts("web")) == ([("p0+p1+p2", 2)], [2, 2])


def test_a_proposer_whose_best_move_is_refused_gets_to_its_next():
    def first_by_name(view, nodes):
        tasks = sorted(view.movable_tasks(), key=lambda task: view.services[task.service].name)
        return to_next(
            [task for task in tasks if nodes.tasks[nodes.index(task.node_id)] > nodes.tasks.min() + 1][:1], nodes
        )

    def keep_api(group, nodes):
        return Refusals((np.array(nodes.hostnames) == "w2") & (group.service_name == "api"), "licence")

    cluster = cluster_with(first_by_name, nodes=1, replicas=4, swarmlab_filter=hookimpl(keep_api))
    cluster.deploy("api", replicas=2)
    cluster.wait(1)
    cluster.join()
    cluster.wait(2)
    assert (cluster.counts("api"), cluster.counts("web")) == ([2, 0], [1, 3])


def test_a_full_domain_has_targets_for_its_own_tasks():
    def allow_four(nodes):
        return Limit(np.zeros(len(nodes), np.int64), np.array([4 - int(nodes.tasks.sum())]), "four in all")

    cluster = cluster_with(to_emptiest, nodes=1, replicas=4, swarmlab_limit=hookimpl(allow_four))
    cluster.join()
    cluster.wait(2)
    assert cluster.counts("web") == [2, 2]


def test_a_long_interval_of_one_proposer_does_not_delay_another():
    calls = []
    plugins = {
        "rare": SimpleNamespace(swarmlab_rebalance=hookimpl(lambda: None), rebalance_every=api.HOUR),
        "frequent": SimpleNamespace(
            swarmlab_rebalance=hookimpl(lambda view: calls.append(view.now)), rebalance_every=api.MINUTE
        ),
    }
    cluster = LongCluster(Host(Host.load().strategy, plugins, strict=True))
    cluster.join()
    cluster.wait(10)
    assert np.diff(calls)[-5:].tolist() == [api.MINUTE] * 5


def test_a_spent_budget_is_reported_and_only_postpones():
    cluster = cluster_with(to_emptiest, nodes=1, replicas=10)
    cluster.set(service_moves=2)
    cluster.join()
    cluster.wait(5)
    assert cluster.records("rebalance-plan")[-1]["budget"].startswith("the budget of the service is used up")
    cluster.wait(20)
    assert cluster.counts("web") == [5, 5]


def test_a_proposer_is_called_again_after_its_fault():
    def fails_at_joins(view, nodes, trigger):
        assert trigger.kind != "join"
        return to_emptiest(view, nodes)

    cluster = cluster_with(fails_at_joins, nodes=1, replicas=4, strict=False)
    cluster.wait(30)
    cluster.join()
    cluster.wait(6)
    assert cluster.counts("web") == [2, 2]


@pytest.mark.parametrize("seconds", [2, 60], ids=["in the monitor", "late"])
@pytest.mark.parametrize(("crashes", "counts"), [(1, [1, 1]), (2, [1, 1]), (3, [2, 0])])
def test_a_failed_move_is_tried_twice_more(crashes, counts, seconds):
    cluster = cluster_with(strategy="rebalance", nodes=1, replicas=2)
    executor = cluster.worker(cluster.join()).executor
    for number in range(crashes):
        while not executor.running and cluster.elapsed < DAY:
            cluster.run_for(api.SECOND)
        assert cluster.elapsed // api.HOUR == number
        cluster.wait(seconds / 60)
        cluster.crash("w2", *executor.running)
        cluster.wait(30)
        cluster.elect()
    cluster.wait(10 * 24 * 60)
    assert (cluster.counts("web"), cluster.state.halted) == (counts, "")
