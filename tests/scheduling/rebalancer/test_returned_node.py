"""A node returns, beside each kind of rule. It gets its tasks with the fewest moves, or the plan says why not."""

from types import SimpleNamespace

import numpy as np
import pytest
from long_cluster import LongCluster, silent_agents  # noqa: F401
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.plugin import Refusals, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.sim.scenarios.scenario import UpdateEntry

BOTH = pytest.mark.parametrize("strategy", ["rebalance", "optimal-moves"])
SINGLE = {"swarmlab.rebalance.allow": "one-replica"}


@hookimpl
def refuse_full_zones(group, nodes):
    zones = nodes.domain("node.labels.zone")[0]
    is_full = np.bincount(zones, nodes.tasks_of(group.service))[zones] >= int(group.labels.get("most", 99))
    return Refusals(is_full, "the zone is full")


def start(names="a1 a2 a3 b1", strategy="rebalance"):
    shipped = Host.load(strategy, ["affinity", "zone", "quota"])
    plugins = {**shipped.hooks.plugins, "mine": SimpleNamespace(swarmlab_filter=refuse_full_zones)}
    cluster = LongCluster(Host(shipped.strategy, plugins, parameters={"quota.limits": "a tasks=6"}, strict=True))
    for name in names.split():
        cluster.join(name, cpus=8, memory="16GiB", labels={"zone": name[0]})
    return cluster


def term(text):
    return {"swarmlab.affinity.term": text}


def restart(cluster, name):
    """Return the number of moves after the restart."""
    cluster.wait(1)
    cluster.stop(name)
    cluster.wait(1)
    before = cluster.moves
    cluster.start_worker(name)
    cluster.wait(2)
    return cluster.moves - before


def plan(cluster, **order):
    return cluster.manager.rebalance_plan(api.RebalanceOrder(**order))


@BOTH
@pytest.mark.parametrize(
    "labels",
    [
        {"swarmlab.zone": "true"},
        term("service!=self domain=zone max=3"),
        {"swarmlab.zone": "true", "team": "a"},
        {"swarmlab.zone": "true", "most": "3"},
        {"swarmlab.zone": "true", **term("node.labels.zone!=c else any")},
    ],
    ids=["limit", "term", "quota", "filter", "choices"],
)
def test_a_move_within_a_full_zone_is_allowed(strategy, labels):
    cluster = start(strategy=strategy)
    cluster.deploy("web", replicas=6, labels=labels)
    assert (restart(cluster, "a2"), cluster.counts("web")) == (1, [1, 1, 1, 3])


@BOTH
def test_a_waiting_task_does_not_take_the_quota_of_one_that_moves(strategy):
    cluster = start("a1 a2 a3", strategy)
    cluster.deploy("web", replicas=8, labels={"team": "a"})
    assert (restart(cluster, "a2"), cluster.counts("web")) == (2, [2, 2, 2])


def test_a_spent_quota_does_not_prevent_a_repair():
    cluster = start()
    cluster.deploy("web", replicas=6, labels={"team": "a"})
    cluster.wait(1)
    cluster.deploy("web", labels={"team": "a", **term("node.labels.zone==a")})
    cluster.wait(1)
    assert cluster.counts("web") == [2, 2, 2, 0]


def test_a_late_report_of_an_earlier_task_fails_no_move():
    cluster = start("a1 a2")
    cluster.models.network = replace(cluster.models.network, delay=RandomDuration.parse("700ms"))
    cluster.deploy("web", replicas=4)
    assert (restart(cluster, "a2"), cluster.state.failures) == (2, ())


@BOTH
@pytest.mark.parametrize(
    ("web", "cache"),
    [("", ""), (" weight=5", ""), (" symmetric=no", ""), (" domain=zone", ""), ("", "service==web")],
    ids=["hard", "weighted", "one-sided", "zone", "mutual"],
)
def test_tied_tasks_move_as_one(strategy, web, cache):
    cluster = start("a1", strategy)
    for app in "xy":
        cluster.deploy(f"cache{app}", labels=SINGLE)
        cluster.deploy(f"web{app}", labels=SINGLE | term(f"service==cache{app}{web}"))
        cluster.wait(1)
        if cache:
            cluster.deploy(f"cache{app}", labels=SINGLE | term(cache + app))
    cluster.join("b1", cpus=8, memory="16GiB", labels={"zone": "b"})
    cluster.wait(20)
    assert cluster.counts("webx") == cluster.counts("cachex") != cluster.counts("weby") == cluster.counts("cachey")
    assert cluster.moves == 2


@BOTH
def test_replicas_that_must_share_a_node_move_as_one(strategy):
    cluster = start("a1 a2", strategy)
    for name in "xy":
        cluster.deploy(name, replicas=2, labels=term("service==self"))
    restart(cluster, "a2")
    assert sorted(map(cluster.counts, "xy")) == [[0, 2], [2, 0]]


@pytest.mark.parametrize("delay", ["30s", "4m"])
def test_a_slow_tied_set_completes_its_move(delay):
    cluster = start("a1")
    for name in "xy":
        cluster.deploy(name, replicas=3, labels=term("service==self"), update=UpdateEntry(delay=delay))
    cluster.wait(1)
    cluster.join("a2", cpus=8, memory="16GiB")
    cluster.wait(200)
    assert (sorted(map(cluster.counts, "xy")), cluster.moves) == ([[0, 3], [3, 0]], 3)


def test_a_large_set_moves_within_a_large_budget():
    cluster = start("a1 a2")
    cluster.set(node_moves=99, service_moves=99)
    for app in "xyz":
        cluster.deploy(f"db{app}", labels=SINGLE)
        cluster.deploy(app, replicas=60, labels=term(f"service==db{app}"))
    cluster.wait(1)
    cluster.join("a3", cpus=8, memory="16GiB")
    cluster.wait(5)
    assert (sum(cluster.counts(app)[2] for app in "xyz"), cluster.moves) == (60, 61)


def test_a_set_stays_if_its_pace_would_part_it_for_long():
    cluster = start("a1")
    for app in "xy":
        cluster.deploy(f"db{app}", labels=SINGLE)
        cluster.deploy(app, replicas=4, labels=term(f"service==db{app}"), update=UpdateEntry(delay="5m"))
    cluster.wait(1)
    cluster.join("a2", cpus=8, memory="16GiB")
    cluster.wait(60)
    assert (cluster.moves, len(plan(cluster).moves)) == (0, 5)
    assert "its delay or monitor could part tied tasks for 10m" in str(cluster.manager.explain_standstill()[0])


@BOTH
def test_partners_on_different_nodes_meet_for_their_follower(strategy):
    cluster = start("a1", strategy)
    for name in ("db", "cache"):
        cluster.deploy(name, replicas=2)
    cluster.deploy(
        "web", replicas=4, labels={f"swarmlab.affinity.{each}": f"service=={each}" for each in ("db", "cache")}
    )
    cluster.wait(1)
    for name in ("a2", "a3"):
        cluster.join(name, cpus=8, memory="16GiB")
    cluster.wait(30)
    assert sorted(cluster.counts("web")) == [0, 2, 2]


def test_a_worse_choice_stays_empty_for_that_reason():
    cluster = start("a1 b1")
    cluster.deploy("web", replicas=2, labels=term("node.labels.zone==a else any"))
    cluster.wait(1)
    assert plan(cluster).notes == (
        "b1 stays empty: web (its term with 'else' prefers another node with free capacity)",
    )


def test_balance_keeps_a_weighted_term_and_says_so():
    cluster = start("a1 a2")
    cluster.deploy("db", cpus=2)
    cluster.deploy("web", cpus=2, labels=SINGLE | term("service==db weight=3"))
    cluster.wait(20)
    assert (cluster.moves, cluster.counts("web")) == (0, cluster.counts("db"))
    [note] = plan(cluster).notes
    assert "stays empty: db (it prefers its node" in note, "allowing its downtime would not help"
    assert "web (it prefers its node, by affinity: service==db weight=3; it may move without" in note
    assert tuple(map(str, cluster.manager.explain_standstill())) == (note,)


def test_a_plan_names_the_setting_that_frees_a_waiting_task():
    cluster = LongCluster(Host.load("rebalance", ["affinity"], strict=True))
    for _ in range(2):
        cluster.join()
    cluster.deploy("api", replicas=2)
    cluster.wait(1)
    for number in range(19):
        cluster.deploy(f"huge{number}", cpus=9)
    cluster.deploy("web", labels=term("service!=api"))
    cluster.wait(1)
    [note] = plan(cluster).notes
    assert note.startswith("web is pending, although a move of api would make room; the setting make-room=true")
    cluster.set(make_room="true")
    cluster.wait(5)
    assert sum(cluster.counts("web")) == 1


def test_a_plan_for_one_service_passes_over_the_violations_of_others():
    cluster = start("a1")
    cluster.set(mode="plan")
    for name in ("db", "web"):
        cluster.deploy(name, replicas=2)
    cluster.wait(1)
    cluster.join("b1", cpus=8, memory="16GiB", labels={"zone": "b"})
    cluster.deploy("db", labels=term("node.labels.zone==b"))
    web = cluster.view.by_name(api.Service, "web").id
    found = plan(cluster, services=(web,))
    assert ([move.service for move in found.moves], found.kept) == ([web], ())


@BOTH
def test_no_task_moves_to_a_node_while_the_scheduler_avoids_it(strategy):
    cluster = start("a1 a2", strategy)
    cluster.deploy("web", replicas=2)
    cluster.wait(0.2)
    for _ in range(5):
        cluster.crash("a2", *cluster.worker("a2").executor.running)
        cluster.wait(0.2)
    assert (cluster.counts("web"), plan(cluster).moves) == ([2, 0], ())
    assert plan(cluster).notes == ("a2 stays empty: web (its tasks have failed there repeatedly)",)
    cluster.wait(5)
    assert cluster.counts("web") == [1, 1]


@pytest.mark.parametrize("pace", [{"monitor": "10m"}, {"delay": "10m"}], ids=str)
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_slow_service_holds_up_no_other(pace, order):
    cluster = start("a1")
    cluster.deploy("slow", replicas=6, update=UpdateEntry(order=order, **pace))
    cluster.deploy("web", replicas=6)
    cluster.wait(1)
    for name in ("a2", "a3"):
        cluster.join(name, cpus=8, memory="16GiB")
        cluster.wait(0.5)
    assert (cluster.counts("web")[2] > 0, cluster.counts("slow")) == (True, [5, 1, 0])
    cluster.wait(8)
    assert cluster.counts("slow") == [5, 1, 0]
    cluster.wait(35)
    assert cluster.counts("web") == cluster.counts("slow") == [2, 2, 2]
    assert all(each.state != "under way" for each in cluster.state.plans)


def test_a_plan_that_was_set_aside_still_fails_within_its_monitor():
    cluster = start("a1")
    cluster.deploy("slow", replicas=2, update=UpdateEntry(monitor="30m"))
    cluster.wait(1)
    cluster.join("a2")
    cluster.wait(20)
    cluster.crash("a2", *cluster.worker("a2").executor.running)
    cluster.wait(1)
    assert ([(each.state, each.failed) for each in cluster.state.plans], len(cluster.state.failures)) == (
        [("stopped", 1)],
        1,
    )


def test_a_new_leader_waits_for_samples_before_it_moves_by_usage():
    cluster = LongCluster(Host.load("rebalance", parameters={"usage": "on"}, strict=True))
    cluster.host.usage_history = UsageHistory()
    cluster.join()
    cluster.deploy("web", replicas=2)
    cluster.wait(1)
    cluster.elect()
    cluster.join()
    cluster.wait(0.5)
    assert cluster.moves == 0
    cluster.wait(0.5)
    assert cluster.counts("web") == [1, 1]


def test_the_rest_of_a_chain_is_not_made_alone():
    """A task of `search` would go back from a to b, which `no-return` refuses, and one of `web` from b to c."""
    cluster = LongCluster(Host.load("rebalance", strict=True))
    pools = {"a": ["ssd"], "b": ["ssd", "edge"], "c": ["edge"], "d": ["ssd"]}

    def pin(name, node, gib, replicas=1):
        cluster.deploy(name, replicas=replicas, memory=f"{gib}GiB", constraints=(f"node.hostname=={node}",))

    for (node, labels), gib in zip(pools.items(), (12, 2.5, 4.5, 6), strict=True):
        cluster.join(node, memory="32GiB", labels=dict.fromkeys(labels, "yes"))
        pin(f"on-{node}", node, gib)
    cluster.wait(1)
    cluster.deploy("search", replicas=2, memory="6GiB", constraints=("node.labels.ssd==yes",))
    cluster.wait(0.2)
    cluster.deploy("web", replicas=5, memory="1536MiB", constraints=("node.labels.edge==yes",))
    cluster.wait(1)
    for on_a in (0, 1):
        pin("on-a", "a", 12, on_a)
        pin("import", "b", 8, 1 - on_a)
        cluster.wait(16)
    assert (cluster.moves, cluster.counts("search"), cluster.counts("web")) == (2, [1, 0, 0, 1], [0, 3, 2, 0])
    assert not cluster.state.halted
