"""Replicas with local data, beside gangs, affinity terms, priorities and global services."""

import json

import pytest

VOLUME = "--mount source=rows,target=/data"
OWN_VOLUME = "--mount source=r{{.Task.Slot}},target=/data"
GANG = "--label swarmlab.gang=shop"
PORT = "--publish mode=host,published=5432,target=5432"
SPARE_FILTER = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_filter(task, node, cluster):
    return node.free_cpus - task.cpus >= 0.5
"""
UPDATE = "service update db --image better"
with_and_without_gang = pytest.mark.parametrize("gang", ["", GANG])


def find_nodes(cluster, name="db"):
    return {task.slot: task.node_id for task in cluster.tasks(name)}


def list_images(cluster, name="db"):
    return [task.spec.container.image for task in cluster.tasks(name)]


@pytest.mark.parametrize("flags", [VOLUME, f"{OWN_VOLUME} --replicas-max-per-node 1"])
@pytest.mark.parametrize(
    ("obstacle", "remedy", "waits"),
    [
        ("node update --availability pause w3", "node update --availability active w3", 1),
        ("node update --label-rm web w1", "node update --label-add web=yes w1", 0),
    ],
)
@pytest.mark.quick
def test_a_gang_returns_to_its_data_whole_or_not_at_all(swarm, flags, obstacle, remedy, waits):
    cluster = swarm("--plugin gang --strategy binpack")
    cluster.type(
        "node update --label-add web=yes w1",
        f"service create --name db --replicas 3 {flags} {GANG} postgres",
        f"service create --name web --constraint node.labels.web==yes {GANG} nginx",
    )
    homes = find_nodes(cluster)
    cluster.type("service scale db=0 web=0", obstacle, "service scale db=3 web=1")
    assert (cluster.running("db"), cluster.running("web")) == ({}, {})
    assert sum("it waits for its volume" in reason for reason in cluster.pending("db")) == waits
    assert sum("gang shop" in reason for reason in cluster.pending("db")) == 3 - waits
    cluster.type(remedy)
    assert (find_nodes(cluster), cluster.running("web")) == (homes, {"w1": 1})


def test_room_is_kept_for_a_member_that_waits_for_its_gang(swarm):
    cluster = swarm("--plugin gang", workers=2)
    cluster.type(f"service create --name db --replicas 2 {OWN_VOLUME} {GANG} --reserve-cpu 2 postgres")
    cluster.type("service scale db=0", "node update --availability pause w2", "service scale db=2")
    cluster.type("service create --name web --reserve-cpu 3 nginx", "node update --availability active w2")
    assert (cluster.running("db"), cluster.running("web")) == ({"w1": 1, "w2": 1}, {})


def test_of_two_members_on_a_full_node_one_names_its_volume(swarm):
    cluster = swarm("--plugin gang", workers=1)
    cluster.type(f"service create --name db --replicas 2 {OWN_VOLUME} {GANG} --reserve-cpu 2 postgres")
    cluster.type("service scale db=0", "service create --name web --reserve-cpu 1 nginx", "service scale db=2")
    assert sorted(reason.startswith("it waits for its volume") for reason in cluster.pending("db")) == [False, True]


@pytest.mark.parametrize("before", [0, 3])
def test_a_gang_with_more_replicas_than_nodes_shares_few_volumes(swarm, before):
    cluster = swarm("--plugin gang --strategy binpack")
    cluster.type(f"service create --name db --replicas {before} {VOLUME} {GANG} postgres")
    cluster.type("service scale db=0", "service scale db=4")
    assert sorted(cluster.running("db").values()) == [1, 1, 2]


@with_and_without_gang
def test_a_replica_that_needs_a_partner_stays_at_its_data(swarm, gang):
    cluster = swarm("--plugin gang")
    cluster.type(f"service create --name app {gang} nginx")
    cluster.type(f"service create --name db {VOLUME} {gang} --label swarmlab.affinity.app=service==app postgres")
    [home] = cluster.running("db")
    others = f"service create --name others --replicas 2 --constraint node.hostname=={home} nginx"
    cluster.type("service scale db=0 app=0", others, "service scale db=1 app=1")
    assert cluster.running("db") == cluster.running("app") == {home: 1}
    cluster.type(f"node drain {home}")
    assert cluster.pending("db") == [f"it waits for its volume rows on {home}, which is drained"]


def test_a_replica_that_waits_is_no_partner(swarm):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 3 postgres", "service scale db=0")
    cluster.type("service create --name web --reserve-cpu 2 nginx", "service scale db=1")
    cluster.type("service create --name app --label swarmlab.affinity.db=service==db nginx")
    assert cluster.running("app") == {}


@with_and_without_gang
@pytest.mark.parametrize("event", ["drain", "reboot"])
@pytest.mark.parametrize(
    "rival",
    [
        "--mode global --reserve-cpu 2",
        "--mode global --label swarmlab.affinity.db=service!=db",
        "--reserve-cpu 2 --label swarmlab.priority=9",
    ],
)
@pytest.mark.quick
def test_a_pending_task_does_not_take_the_place_of_a_replica(swarm, gang, event, rival):
    cluster = swarm("--plugin gang", workers=1)
    cluster.type(f"service create --name db {VOLUME} {gang} --reserve-cpu 3 postgres")
    cluster.type(f"service create --name rival {rival} nginx")
    if event == "drain":
        cluster.type("node drain w1", "node update --availability active w1")
    else:
        cluster.in_server(lambda: cluster.cluster.kill_worker("w1"))
        cluster.pass_time("1m")
        cluster.in_server(lambda: cluster.cluster.start_worker("w1"))
    cluster.pass_time("1m")
    assert (cluster.running("db"), cluster.running("rival")) == ({"w1": 1}, {})


def test_a_global_task_is_updated_on_a_node_whose_room_is_held(swarm):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 3 postgres", "service scale db=0")
    cluster.type("service create --name agent --mode global --reserve-cpu 2 nginx", "service scale db=1")
    cluster.type("service update --image better agent")
    assert list_images(cluster, "agent") == ["better"]


def test_a_global_task_starts_beside_a_replica_that_would_not_fit_without_it(swarm):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 3 postgres", "service scale db=0")
    cluster.type("service create --name web --reserve-cpu 2 nginx", "service scale db=1")
    cluster.type("service create --name agent --mode global --reserve-cpu 0.1 nginx")
    assert cluster.running("agent") == {"w1": 1}


def test_a_drain_sends_no_task_into_held_room(swarm):
    cluster = swarm(workers=2)
    cluster.type("node update --availability pause w2")
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 3 postgres", "service scale db=0")
    cluster.type("service create --name big --reserve-cpu 2 nginx", "service scale db=1")
    cluster.type("node update --availability active w2", "service create --name web --reserve-cpu 2 nginx")
    cluster.type("node drain w2", "service rm big")
    assert (cluster.running("db"), cluster.running("web")) == ({"w1": 1}, {})


@pytest.mark.parametrize("history", [0, 5])
def test_the_replica_that_ran_last_gets_its_place_back(swarm, history):
    cluster = swarm(workers=1)
    cluster.type(f"swarm update --task-history-limit {history}")
    cluster.type(f"service create --name old {OWN_VOLUME} --reserve-cpu 2 postgres", "service scale old=0")
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 3 postgres", "service scale old=1")
    cluster.type("node drain w1", "node update --availability active w1")
    assert (cluster.running("db"), cluster.running("old")) == ({"w1": 1}, {})


def test_a_gang_that_runs_goes_on_without_a_member_that_waits(swarm):
    cluster = swarm("--plugin gang")
    cluster.type(f"service create --name db --replicas 3 {VOLUME} {GANG} postgres")
    cluster.type("node drain w1", "node drain w2", "node update --availability active w2")
    assert cluster.running("db") == {"w2": 1, "w3": 1}


def test_a_rollback_ends_although_a_replica_waits(swarm):
    cluster = swarm()
    cluster.model("db", "misspelt", prepare_fails=1)
    cluster.type(f"service create --name db --replicas 3 {VOLUME} --update-failure-action rollback postgres")
    cluster.type("node drain w1", "service update --image misspelt db")
    cluster.pass_time("1m")
    assert cluster.service("db").update_status.message == "rollback completed"


def test_a_stack_returns_to_its_data_before_it_fills_the_nodes(swarm, tmp_path):
    cluster, file = swarm(workers=1), tmp_path / "stack.yml"
    deploy = {"resources": {"reservations": {"cpus": "2"}}}
    for replicas, is_db_first in ((1, False), (2, True)):
        app = {"image": "nginx", "deploy": {**deploy, "replicas": replicas}}
        db = {"image": "postgres", "volumes": ["rows:/d"], "deploy": deploy}
        file.write_text(json.dumps({"services": {"app": app, "db": db}, "volumes": {"rows": {}}}))
        text = cluster.type(f"stack deploy -c {file} shop")
        assert (text.index("shop_db") < text.index("shop_app")) == is_db_first
        assert cluster.running("shop_db") == cluster.running("shop_app") == {"w1": 1}
        cluster.type("stack rm shop")


def test_a_global_task_leaves_the_room_of_a_replica_that_cannot_run_beside_it(swarm):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 3 postgres", "service scale db=0")
    cluster.type("service create --name web --replicas 2 --reserve-cpu 2 nginx", "service scale db=1")
    cluster.type("service create --name agent --mode global --reserve-cpu 2 nginx")
    cluster.type("service scale web=1", "service scale web=0")
    assert (cluster.running("db"), cluster.running("agent")) == ({"w1": 1}, {})


@pytest.mark.parametrize("flags", [PORT, "--reserve-cpu 3"])
def test_a_gang_is_updated_while_a_member_waits(swarm, flags):
    cluster = swarm("--plugin gang")
    cluster.type(f"service create --name db --replicas 3 {VOLUME} {GANG} {flags} postgres", "node drain w1")
    cluster.type("service update --image better db")
    cluster.pass_time("1m")
    assert list_images(cluster) == ["better"] * 2


def test_an_update_ends_once_a_replica_runs_that_it_has_added(swarm):
    cluster = swarm()
    cluster.type(f"service create --name db {OWN_VOLUME} postgres")
    [home] = cluster.running("db")
    cluster.type(f"node drain {home}", "service update --image better --replicas 2 db")
    cluster.pass_time("1m")
    assert cluster.service("db").update_status.message == "update completed"


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("flags", [PORT, "--reserve-cpu 3"])
def test_a_replica_that_may_fail_over_keeps_its_volume_in_an_update(swarm, flags, order):
    cluster = swarm()
    flags += f" --update-order {order} --label swarmlab.return-to-data=0s"
    cluster.type(f"service create --name db {VOLUME} {flags} postgres")
    homes = find_nodes(cluster)
    cluster.type("service update --image better db")
    cluster.pass_time("1m")
    assert (find_nodes(cluster), list_images(cluster)) == (homes, ["better"])


@pytest.mark.parametrize(
    ("flags", "commands"),
    [
        ("", ["node update --availability pause w1", UPDATE, "node update --availability active w1"]),
        ("", [f"{UPDATE} --constraint-add node.labels.disk==ssd", "node update --label-add disk=ssd w1"]),
        ("--reserve-cpu 1.2", [UPDATE]),  # The second successor fits once the first old task has ended.
    ],
)
def test_start_first_holds_if_the_node_will_have_room_for_both_tasks(swarm, flags, commands):
    cluster, counts = swarm(workers=1), []
    cluster.model("db", "postgres", stop="3s")
    cluster.model("db", "better", start="5s")
    cluster.type(f"service create --name db --replicas 2 {OWN_VOLUME} {flags} --update-order start-first postgres")
    store = cluster.cluster.manager.store
    cluster.in_server(lambda: store.watch(None, lambda _: counts.append(len(find_nodes(cluster)))))
    cluster.type(*commands)
    cluster.pass_time("1m")
    assert (list_images(cluster), min(counts)) == (["better"] * 2, 2)


@pytest.mark.parametrize("flags", [PORT, "--reserve-cpu 3"])
def test_a_start_first_update_replaces_a_replica_that_is_still_starting(swarm, flags):
    cluster = swarm(workers=1)
    cluster.model("db", "slow", start="20s")
    cluster.type(f"service create --detach --name db {VOLUME} {flags} --update-order start-first slow")
    assert cluster.running("db") == {}
    cluster.type(UPDATE)
    cluster.pass_time("1m")
    assert list_images(cluster) == ["better"]


@pytest.mark.parametrize("flags", ["", PORT])
def test_a_replica_that_is_still_starting_outlasts_a_misspelt_tag(swarm, flags):
    cluster = swarm(workers=1)
    cluster.model("db", "slow", start="20s")
    cluster.model("db", "misspelt", prepare_fails=1)
    cluster.type(f"service create --detach --name db {VOLUME} {flags} --update-order start-first slow")
    cluster.type("service update --image misspelt db")
    cluster.pass_time("1m")
    assert list_images(cluster) == ["slow"]


def test_a_start_first_update_takes_the_place_that_a_filter_counts(swarm, tmp_path):
    plugin = tmp_path / "spare.py"
    plugin.write_text(SPARE_FILTER)
    cluster = swarm(f"--plugin {plugin}")
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 2 --update-order start-first postgres")
    homes = find_nodes(cluster)
    cluster.type(UPDATE)
    cluster.pass_time("1m")
    assert (find_nodes(cluster), list_images(cluster)) == (homes, ["better"])


def test_a_replica_that_an_update_has_added_is_monitored(swarm):
    cluster = swarm()
    cluster.model("db", "crashing", run="3s", exit_code=1)
    flags = "--update-failure-action rollback --update-monitor 30s"
    cluster.type(f"service create --name db {OWN_VOLUME} {flags} postgres")
    [home] = cluster.running("db")
    cluster.type(f"node drain {home}", "service update --image crashing --replicas 2 db")
    cluster.pass_time("1m")
    assert cluster.service("db").spec.task.container.image == "postgres"


@pytest.mark.parametrize("other", ["global --reserve-cpu 1.5", "global --reserve-cpu 8", "global-job --reserve-cpu 2"])
def test_a_small_global_task_starts_if_it_changes_nothing_for_the_replica(swarm, other):
    cluster = swarm(workers=1)
    cluster.model("other", "job", run="1s")
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 3 postgres", "service scale db=0")
    cluster.type(f"service create --detach --name other --mode {other} {'job' if 'job' in other else 'nginx'}")
    cluster.type("service create --name web --reserve-cpu 2 nginx", "service scale db=1")
    cluster.type("service create --name logs --mode global --reserve-cpu 0.25 nginx")
    assert cluster.running("logs") == {"w1": 1}


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("flags", ["", PORT, "--reserve-cpu 3"])
def test_replicas_keep_their_volumes_beside_zones_terms_usage_and_a_global_service(swarm, flags, order):
    cluster = swarm("--strategy usage-aware", workers=4)
    cluster.type(*(f"node update --label-add zone={zone} w{number}" for number, zone in enumerate("aabb", 1)))
    cluster.type("service create --name agent --mode global --reserve-cpu 0.5 nginx")
    rules = "--placement-pref spread=node.labels.zone --label swarmlab.affinity.apart=service!=db"
    cluster.type(f"service create --name db --replicas 2 {VOLUME} {flags} {rules} --update-order {order} postgres")
    homes, drained = find_nodes(cluster), min(cluster.running("db"))
    cluster.type(f"node drain {drained}", UPDATE)
    cluster.pass_time("1m")
    assert list_images(cluster) == ["better"]
    assert cluster.pending("db") == [f"it waits for its volume rows on {drained}, which is drained"]
    cluster.type(f"node update --availability active {drained}")
    cluster.pass_time("1m")
    assert (find_nodes(cluster), list_images(cluster), len(cluster.running("agent"))) == (homes, ["better"] * 2, 4)
