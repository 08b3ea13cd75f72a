"""An update prepares the successor while the old task runs, also if it needs that task's place, and keeps the place."""

import pytest

from swarmlab import api

HOST_PORT = "--publish mode=host,published=80,target=80"
#: Ways to allow one replica on each node.
ONE_EACH = ["--replicas-max-per-node 1", HOST_PORT, "--reserve-cpu 3", "--label swarmlab.affinity.apart=service!=web"]


def images(cluster, service="web"):
    return sorted(task.spec.container.image for task in cluster.tasks(service))


@pytest.mark.parametrize("flags", [*ONE_EACH, f"--mode global {HOST_PORT}", "--mode global --reserve-memory 3GiB"])
def test_the_only_task_of_the_only_node_runs_during_the_download(swarm, flags):
    cluster = swarm(workers=1)
    cluster.model("web", "large", prepare="25s")
    cluster.type(f"service create --name web {flags} nginx", "service update --image large web")
    cluster.type("node update --label-add a=b w1")  # The enforcer counts the reservations.
    assert (images(cluster), len(cluster.tasks("web", api.TaskState.PREPARING))) == (["nginx"], 1)
    cluster.pass_time("8s")
    assert images(cluster) == ["large"]


@pytest.mark.parametrize("flags", [*ONE_EACH, "--replicas-max-per-node 1 --update-order start-first"])
@pytest.mark.parametrize("lost", ["w1", "w3"])
def test_a_replica_that_waits_neither_blocks_the_update_nor_takes_a_place(swarm, flags, lost):
    cluster = swarm()
    cluster.type(f"service create --name web --replicas 3 {flags} nginx", f"node drain {lost}")
    slots = {task.slot: task.node_id for task in cluster.tasks("web")}
    cluster.type("service update --image better web")
    cluster.pass_time("20s")
    assert (images(cluster), cluster.service("web").update_status.state) == (["better"] * 2, api.UpdateState.COMPLETED)
    assert {task.slot: task.node_id for task in cluster.tasks("web")} == slots
    cluster.type(f"node update --availability active {lost}")
    assert images(cluster) == ["better"] * 3


@pytest.mark.parametrize("rival", ["--reserve-cpu 3", "--label swarmlab.affinity.apart=service!=web"])
def test_another_service_that_waits_does_not_take_the_place(swarm, rival):
    cluster = swarm(workers=1)
    cluster.model("web", "nginx", stop="3s")
    cluster.type("service create --name web --reserve-cpu 3 nginx", f"service create --name rival {rival} nginx")
    cluster.type("service update --image better web")
    assert (images(cluster), images(cluster, "rival")) == (["better"], [])


def test_an_update_is_not_complete_while_no_task_has_started(swarm):
    cluster = swarm()
    cluster.type("service create --name web --reserve-cpu 9 nginx", "service update --image better web")
    cluster.pass_time("20m")
    assert cluster.service("web").update_status.state is api.UpdateState.UPDATING
    cluster.type("service update --reserve-cpu 1 web")
    assert (images(cluster), cluster.service("web").update_status.state) == (["better"], api.UpdateState.COMPLETED)


@pytest.mark.parametrize("mode", ["replicated", "global"])
def test_a_successor_that_needs_the_device_gets_it_after_the_old_task_has_stopped(swarm, mode):
    cluster = swarm(workers=0)
    cluster.in_server(lambda: cluster.add_worker("w1", "card=first"))
    cluster.type(f"service create --name web --mode {mode} --generic-resource card=1 nginx")
    cluster.type("service update --image better web")
    assert images(cluster) == ["better"]


def test_two_services_exchange_their_full_nodes_and_one_alone_stops_nothing(swarm):
    cluster = swarm(workers=2)
    for name, node in (("web", "w1"), ("api", "w2")):
        cluster.type(f"service create --name {name} --reserve-cpu 3 --constraint node.hostname=={node} nginx")
    cluster.type("service update --constraint-rm node.hostname==w1 --constraint-add node.hostname==w2 web")
    assert cluster.running("web") == {"w1": 1}
    cluster.type("service update --constraint-rm node.hostname==w2 --constraint-add node.hostname==w1 api")
    assert (cluster.running("web"), cluster.running("api")) == ({"w2": 1}, {"w1": 1})


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_drain_stops_a_task_that_no_other_node_takes(swarm, order):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name web --update-order {order} nginx", "node drain w1")
    assert images(cluster) == []


@pytest.mark.parametrize("parallelism", [0, 1])
def test_a_forced_update_spreads_the_tasks(swarm, parallelism):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name web --replicas 6 --update-parallelism {parallelism} nginx")
    cluster.in_server(lambda: [cluster.add_worker(name) for name in ("w2", "w3")])
    cluster.pass_time("10s")
    cluster.type("service update --force web")
    assert cluster.running("web") == {"w1": 2, "w2": 2, "w3": 2}


@pytest.mark.parametrize("flag", ["--replicas-max-per-node 1", "--label swarmlab.affinity.apart=service!=web"])
def test_a_successor_that_needs_the_device_takes_the_place_of_its_slot(swarm, flag):
    cluster = swarm(workers=0)
    cluster.in_server(lambda: cluster.add_worker("w1", "card=first"))
    cluster.type(f"service create --name web {flag} --generic-resource card=1 nginx")
    cluster.type("service update --image better web")
    assert [task.spec.container.image for task in cluster.tasks("web")] == ["better"]


def test_an_update_goes_on_if_the_node_of_a_waiting_successor_is_drained(swarm):
    cluster = swarm()
    cluster.model("db", "better", prepare="25s")
    cluster.type("service create --name db --mount type=volume,source=rows,target=/data --replicas 3 postgres")
    [first] = [api.name_of(cluster.view.node(task.node_id)) for task in cluster.tasks("db") if task.slot == 1]
    cluster.type(f"node update --availability pause {first}", "service update --image better db", f"node drain {first}")
    cluster.pass_time("3m")
    assert [task.spec.container.image for task in cluster.tasks("db")] == ["better"] * 2


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
@pytest.mark.parametrize("action", ["pause", "continue"])
def test_a_missing_image_is_tried_as_often_as_the_restart_policy_allows(swarm, order, action):
    cluster, created = swarm(workers=1), set()
    cluster.model("web", "missing", prepare_fails=1)
    flags = f"--restart-max-attempts 3 --update-order {order} --update-failure-action {action}"
    cluster.type(f"service create --name web {flags} nginx")
    cluster.cluster.subscribe(lambda event: created.update(task.id for task in event.view.tasks()))
    cluster.type("service update --image missing web")
    cluster.pass_time("1m")
    assert (images(cluster), len(created)) == (["nginx"], 1 + 1 + 3)


@pytest.mark.parametrize("action", ["pause", "continue"])
def test_tasks_that_an_update_has_kept_stay_until_their_own_constraint_fails(swarm, action):
    cluster = swarm(workers=2, heartbeat=api.MINUTE)
    cluster.type(*(f"node update --label-add zone=east {name}" for name in ("w1", "w2")))
    rule = "node.labels.zone=="
    cluster.type(f"service create --name web --replicas 2 --constraint {rule}east --update-failure-action {action} app")
    cluster.type(f"service update --constraint-rm {rule}east --constraint-add {rule}eats web")
    cluster.pass_time("25m")
    cluster.type("node update --label-add other=label w1")
    managers = cluster.cluster.managers
    cluster.in_server(lambda: (managers.crash_leader(), managers.start_all()))
    cluster.pass_time("1m")
    assert cluster.running("web") == {"w1": 1, "w2": 1}
    cluster.type("node update --availability pause --label-rm zone w1", "node update --availability active w1")
    assert cluster.running("web") == {"w2": 1}


def test_a_task_follows_a_constraint_that_came_without_a_restart(swarm):
    cluster = swarm(workers=1)
    cluster.type("service create --name web nginx", "node update --label-add zone=east w1")
    cluster.type("service update --constraint-add node.labels.zone==east web", "node update --label-rm zone w1")
    assert cluster.running("web") == {}


@pytest.mark.quick
def test_a_drain_stops_its_task_if_the_download_takes_too_long(swarm):
    cluster = swarm(workers=1, heartbeat=api.MINUTE)
    cluster.type("service create --name web nginx")
    cluster.in_server(lambda: cluster.add_worker("w2"))
    cluster.model("web", "nginx", prepare="1h")
    cluster.pass_time("5s")
    cluster.type("node drain w1")
    cluster.pass_time("9m")
    assert cluster.running("web") == {"w1": 1}
    cluster.pass_time("1m")
    assert cluster.running("web") == {}
