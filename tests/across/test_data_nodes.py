"""A replica with local data returns to its node, waits for it, and leaves when its owner says so."""

import json
import re

import pytest

from swarmlab import api
from swarmlab.scheduling.moves import PROMISE_EXTENSION

VOLUME = "--mount type=volume,source=rows,target=/data"


@pytest.mark.parametrize(
    "flags",
    [
        VOLUME,
        f"{VOLUME} --reserve-cpu 3",
        f"{VOLUME} --publish mode=host,published=5432,target=5432",
        f"{VOLUME} --replicas-max-per-node 1 --update-order start-first",
        "--mount type=bind,source=/srv/rows,target=/data",
        "--mount type=volume,source=r{{.Task.Slot}},target=/data --replicas 2 --update-parallelism 2 --reserve-cpu 2",
    ],
)
def test_updates_and_crashes_keep_the_node(crowded, flags):
    cluster = crowded(flags, "swarm update --task-history-limit 0")
    before = cluster.running("db")
    cluster.model("db", "crashing", exit_code=1, run="8s")
    cluster.type("service update --image crashing --update-failure-action continue db")
    cluster.pass_time("2m")
    cluster.type("service update --image postgres db")
    cluster.pass_time("1m")
    assert cluster.running("db") == before == {"w1": len(cluster.tasks("db"))}
    assert "which has its local data" in cluster.type(f"explain {cluster.tasks('db')[0].id}")


@pytest.mark.parametrize(
    ("flags", "first"),
    [
        (f"{VOLUME} --label swarmlab.return-to-data=false", ()),
        (f"{VOLUME} --label swarmlab.rebalance.shared=rows", ()),
        (VOLUME, ("rebalance set shared=rows", "rebalance pause")),
        (f"{VOLUME},readonly", ()),
        ("--mount type=volume,target=/data", ()),
    ],
)
def test_other_tasks_are_placed_as_by_docker(crowded, flags, first):
    cluster = crowded(flags, *first)
    cluster.type("service update --force db")
    assert list(cluster.running("db")) in (["w2"], ["w3"])


def test_another_spelling_of_the_folder_keeps_the_node(crowded):
    cluster = crowded("--mount type=bind,source=/srv/rows/,target=/data")
    cluster.type("service update --mount-add type=bind,source=/srv/rows,target=/data db")
    cluster.pass_time("1m")
    assert cluster.running("db") == {"w1": 1}


def test_the_model_of_a_docker_swarm_follows_docker(crowded):
    cluster = crowded(VOLUME)
    cluster.in_server(
        lambda: cluster.cluster.request_with_retry(lambda *_: (api.Changes.atomic(api.Create(PROMISE_EXTENSION)), None))
    )
    cluster.type("service update --force db")
    assert list(cluster.running("db")) in (["w2"], ["w3"])


def find_data_findings(cluster):
    return [one for one in json.loads(cluster.run("doctor -o json").out) if one["check"] == "data"]


def type_remedy(cluster, text, number=0):
    cluster.type(re.findall("'swarmlab ([^']+)'", text)[number])
    cluster.pass_time("10s")


@pytest.mark.parametrize(
    ("line", "why", "back"),
    [
        ("node drain w1", "is drained", "node update --availability active w1"),
        ("node update --availability drain w1", "is drained", "node update --availability active w1"),
        ("node update --label-rm disk w1", "refuses it (node.labels.disk", "node update --label-add disk=ssd w1"),
    ],
)
def test_a_command_that_causes_a_wait_names_the_replica_and_all_views_name_volume_and_node(crowded, line, why, back):
    first = [f"node update --label-add disk=ssd {node}" for node in ("w1", "w2")]
    cluster = crowded(f"{VOLUME} --constraint node.labels.disk==ssd", *first)
    assert "db for its volume rows on w1" in find_data_findings(cluster)[0]["text"]
    assert "db.1 stops, and waits for its volume rows on w1" in cluster.run(line).err
    text = f"it waits for its volume rows on w1, which {why}"
    assert cluster.running("db") == {}
    for view in ("service ps db -o json", "explain db -o json", "explain db.1 -o json", "doctor -o json"):
        assert text in cluster.run(view).out, view
    metrics = cluster.in_server(cluster.cluster.manager.metrics_snapshot)
    assert metrics["swarmlab_service_replicas_awaiting_data"] == {("db", "rows", "w1"): 1}
    cluster.type(back)
    assert cluster.running("db") == {"w1": 1}


@pytest.mark.parametrize(
    ("flags", "why"),
    [
        ("--constraint-add node.hostname==w2", "does not meet the constraints"),
        ("--reserve-cpu 3", "has too little free capacity"),
    ],
)
def test_an_update_that_the_node_refuses_warns_and_stops_nothing_until_a_node_is_named(crowded, flags, why):
    cluster = crowded(VOLUME, "service create --name big --reserve-cpu 2 --constraint node.hostname==w1 nginx")
    before = cluster.tasks("db")
    assert f"db.1 waits for its volume rows on w1, which {why}" in cluster.run(f"service update {flags} db").err
    assert cluster.tasks("db") == before
    assert "nothing is copied: db.1 starts with" in cluster.run("service update --data-node 1=w2 db").err
    assert cluster.running("db") == {"w2": 1}


@pytest.mark.quick
def test_data_is_given_up_only_for_a_replica_that_waits_and_only_once(crowded):
    cluster = crowded(VOLUME)
    assert "db.1 does not wait for its data" in cluster.run("service update --give-up-data 1 db").err
    spec = cluster.service("db").spec_version
    cluster.type("node drain w1")
    type_remedy(cluster, find_data_findings(cluster)[0]["remedy"])
    [second] = cluster.running("db")
    assert (cluster.service("db").spec_version, find_data_findings(cluster)[0]["level"]) == (spec, "ok")
    cluster.type("node update --availability active w1", f"node drain {second}")
    assert cluster.pending("db") == [f"it waits for its volume rows on {second}, which is drained"]


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--data-node 1 db", "wanted: SLOT=NODE"),
        ("--data-node x=w2 db", "wanted: the number of a replica"),
        ("--data-node 2=w2 db", "has no replica 2"),
        ("--data-node 1=no-such db", "node not found"),
        ("--data-node 1=w2 --give-up-data db.1 db", "named twice"),
        ("--data-node 1=w2 --force db", "--data-node cannot be combined with --force"),
        ("--data-node 1=w2 app", "returns to no data"),
        ("--label-add swarmlab.return-to-data=soon db", "wanted: true, false or a time"),
    ],
)
def test_a_bad_choice_changes_nothing(crowded, flags, error):
    cluster = crowded(VOLUME)
    assert error in cluster.run(f"service update {flags}").err
    assert cluster.running("db") == {"w1": 1}


@pytest.mark.parametrize(("remedy", "goes_back"), [(0, True), (1, False)])
@pytest.mark.quick
def test_doctor_sends_one_replica_back_or_keeps_it_and_touches_no_other(swarm, remedy, goes_back):
    cluster = swarm(workers=4)
    cluster.type(f"service create --name db {VOLUME} --replicas 3 --label swarmlab.return-to-data=5s postgres")
    before = {task.slot: task for task in cluster.tasks("db")}
    node = before[2].node_id
    cluster.type(f"node drain {node}", f"node update --availability active {node}", "service update --force db")
    cluster.pass_time("1m")
    others = [task for task in cluster.tasks("db") if task.slot != 2]
    assert sorted(cluster.running("db").values()) == [1, 1, 1]
    [finding] = find_data_findings(cluster)
    assert "its earlier data (rows)" in finding["text"]
    type_remedy(cluster, finding["remedy"], remedy)
    assert [task.node_id == node for task in cluster.tasks("db") if task not in others] == [goes_back]
    assert find_data_findings(cluster)[0]["level"] == "ok"


def test_removing_the_node_gives_up_its_data_but_no_two_replicas_meet(swarm):
    cluster = swarm("--strategy binpack")
    cluster.type(f"service create --name db {VOLUME} --replicas 3 postgres")
    assert cluster.running("db") == {"w1": 1, "w2": 1, "w3": 1}
    assert "is on w3, and is given up" in cluster.run("node rm --force w3").err
    assert cluster.pending("db") == ["it waits for a node without the volume rows of another replica"]
    [task] = cluster.tasks("db", api.TaskState.PENDING)
    assert "does not wait for its data" in cluster.run(f"service update --give-up-data {task.slot} db").err
    cluster.in_server(lambda: cluster.add_worker("w4"))
    cluster.pass_time("20s")
    assert cluster.running("db") == {"w1": 1, "w2": 1, "w4": 1}


def test_more_replicas_than_nodes_share_their_volumes(swarm):
    cluster = swarm()
    cluster.type(f"service create --name web {VOLUME} --replicas 6 nginx")
    assert cluster.running("web") == {"w1": 2, "w2": 2, "w3": 2}
    cluster.type("node rm --force w3")
    assert cluster.running("web") == {"w1": 3, "w2": 3}


@pytest.mark.parametrize(
    "lines",
    [
        ("service scale db=0", "service scale db=1"),
        ("service rm db", f"service create --name db {VOLUME} postgres"),
        ("service rm db", f"service create --name renamed {VOLUME} postgres"),
    ],
)
def test_the_data_outlives_tasks_and_services(crowded, lines):
    cluster = crowded(VOLUME)
    cluster.type(*lines)
    assert cluster.running("renamed" if "renamed" in lines[1] else "db") == {"w1": 1}


def test_a_replica_runs_on_until_the_named_node_takes_it(crowded):
    cluster = crowded(VOLUME)
    cluster.type("node drain w2")
    result = cluster.run("service update --data-node 1=w2 --wait --timeout 100ms db")
    assert (result.code != 0, "volume rows on w2, which is drained" in result.err) == (True, True)
    cluster.pass_time("20m")
    assert cluster.running("db") == {"w1": 1}
    cluster.type("node update --availability active w2")
    assert cluster.running("db") == {"w2": 1}


@pytest.mark.parametrize(
    "flags",
    [VOLUME, f"{VOLUME} --label swarmlab.return-to-data=30s", "--mount type=bind,source=/srv/rows,target=/data"],
)
@pytest.mark.parametrize(
    "then", ["service update --image better db", "service update --data-node 1=w1 db", "node rm --force w3"]
)
def test_a_replica_that_is_sent_to_a_drained_node_runs_on(crowded, flags, then):
    cluster = crowded(flags)
    before = cluster.tasks("db")
    cluster.type("node drain w3", "service update --data-node 1=w3 db")
    assert "nothing is copied" not in cluster.run(then).err
    cluster.pass_time("2m")
    assert cluster.running("db") == {"w1": 1}
    assert cluster.tasks("db") == before or "node rm" in then
    if "image" not in then:
        cluster.type("service scale db=0", "service scale db=1")
        assert cluster.running("db") == {"w1": 1}


def test_a_replica_runs_on_while_the_named_node_lacks_its_image(crowded):
    cluster = crowded(VOLUME)
    before = cluster.tasks("db")
    cluster.model("db", "postgres", prepare_fails=1)
    cluster.type("swarm update --task-history-limit 100", "service update --data-node 1=w2 db")
    cluster.pass_time("30s")
    assert cluster.tasks("db") == before
    assert 2 < len(cluster.view.tasks_of(before[0].service_id)) < 12


def test_two_replicas_exchange_their_volumes_only_while_they_are_stopped(swarm):
    cluster = swarm(workers=2)
    cluster.type(f"service create --name db --replicas 2 {VOLUME} postgres")
    nodes = {task.slot: task.node_id for task in cluster.tasks("db")}
    exchange = f"service update --data-node 1={nodes[2]} --data-node 2={nodes[1]} db"
    assert "db.1 would use the volume rows while db.2 still does" in cluster.run(exchange).err
    cluster.type("service scale db=0", exchange, "service scale db=2")
    assert {task.slot: task.node_id for task in cluster.tasks("db")} == {1: nodes[2], 2: nodes[1]}


@pytest.mark.parametrize("flags", ["--reserve-cpu 3", "--reserve-cpu 1.2 --replicas 2 --update-parallelism 2"])
def test_starting_first_without_room_for_both_survives_a_misspelt_tag(crowded, flags):
    cluster = crowded(f"{VOLUME} {flags} --update-order start-first")
    before = cluster.tasks("db")
    cluster.model("db", "misspelt", prepare_fails=1)
    cluster.type("service update --image misspelt db")
    cluster.pass_time("1m")
    assert cluster.tasks("db") == before
    cluster.type("service update --image better db")
    cluster.pass_time("1m")
    assert [task.spec.container.image for task in cluster.tasks("db")] == ["better"] * len(before)
    assert cluster.service("db").update_status.message == "update completed"


def test_no_other_task_takes_the_place_while_the_old_one_stops(crowded):
    cluster = crowded(f"{VOLUME} --reserve-cpu 3")
    cluster.model("db", "slow", stop="5s")
    cluster.type("service update --image slow db")
    cluster.type(
        "service create --name rival --label swarmlab.affinity.x=service!=db --constraint node.hostname==w1 nginx"
    )
    cluster.type("service update --force db")
    cluster.pass_time("1m")
    assert cluster.running("db") == {"w1": 1}


def test_a_gang_is_replaced_whole_or_not_at_all(swarm):
    cluster = swarm("--plugin gang")
    gang = "--replicas 3 --reserve-cpu 2 --label swarmlab.gang=true --update-parallelism 0"
    cluster.type(
        f"service create --name db {VOLUME} {gang} postgres", "service create --name app --reserve-cpu 2 nginx"
    )
    cluster.type("service update --reserve-cpu 3 db")
    assert [task.spec.resources.reservations.nano_cpus for task in cluster.tasks("db")] == [2 * 10**9] * 3


def test_a_volume_is_named_as_on_its_node(crowded):
    cluster = crowded("--mount 'source={{.Service.Name}}-{{ .Task.Slot }},target=/data'")
    assert "waits for its volume db-1 on w1" in cluster.run("node drain w1").err
    assert cluster.pending("db") == ["it waits for its volume db-1 on w1, which is drained"]
    metrics = cluster.in_server(cluster.cluster.manager.metrics_snapshot)
    assert metrics["swarmlab_service_replicas_awaiting_data"] == {("db", "db-1", "w1"): 1}


def test_starting_first_on_local_data_gets_a_warning(crowded):
    assert "stop-first" in crowded(VOLUME).run("service update --update-order start-first db").err


def test_room_is_not_held_against_a_replica_whose_data_is_there_too(swarm):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name db {VOLUME} --reserve-cpu 2 postgres", "service scale db=0")
    cluster.type("service create --name small --mount type=volume,source=keys,target=/data --reserve-cpu 1 redis")
    cluster.type("service create --name big --reserve-cpu 3 nginx", "service scale db=1")
    cluster.type("service update --image better small")
    assert [task.spec.container.image for task in cluster.tasks("small")] == ["better"]


def test_scaling_down_keeps_the_first_replica(crowded):
    cluster = crowded(VOLUME)
    cluster.type("service scale db=2", "service scale db=1")
    assert cluster.running("db") == {"w1": 1}
    cluster.type("service scale db=2", "node drain w1", "service scale db=1", "node update --availability active w1")
    assert cluster.running("db") == {"w1": 1}


@pytest.mark.parametrize(
    ("flags", "update"),
    [
        ("", f"{VOLUME.replace('--mount', '--mount-add')},readonly"),
        ("--update-order start-first --publish mode=host,published=80,target=80", ""),
    ],
)
def test_an_update_ends_on_the_node_of_the_data(crowded, flags, update):
    cluster = crowded(f"{VOLUME} {flags}")
    cluster.type(f"service update --image better {update} db")
    assert cluster.running("db") == {"w1": 1}
    assert cluster.tasks("db")[0].spec.container.image == "better"


@pytest.mark.quick
def test_replicas_that_a_scaling_has_removed_are_no_excuse_for_sharing(swarm):
    cluster = swarm()
    cluster.type(f"service create --name db {VOLUME} --replicas 3 postgres", "service scale db=4", "service scale db=3")
    cluster.type("node rm --force w3")
    assert cluster.running("db") == {"w1": 1, "w2": 1}


def test_a_gang_gets_a_volume_for_each_replica(swarm):
    cluster = swarm("--plugin gang --strategy binpack")
    cluster.type(f"service create --name db --replicas 3 {VOLUME} --label swarmlab.gang=true postgres")
    assert cluster.running("db") == {"w1": 1, "w2": 1, "w3": 1}


def test_replicas_with_volumes_keep_their_turn(swarm):
    cluster = swarm(workers=1)
    cluster.type("node update --availability pause w1")
    cluster.type("service create --name high --label swarmlab.priority=9 --reserve-cpu 3 nginx")
    cluster.type(f"service create --name low {VOLUME} --replicas 2 --reserve-cpu 3 nginx")
    cluster.type("node update --availability active w1")
    assert (cluster.running("high"), cluster.running("low")) == ({"w1": 1}, {})


def test_no_room_is_made_elsewhere_for_a_replica_that_waits_for_its_data(crowded):
    cluster = crowded(f"{VOLUME} --reserve-cpu 3", "rebalance set make-room=true")
    cluster.type("node drain w1", "service create --name web --replicas 2 --reserve-cpu 2 nginx")
    before = cluster.tasks("web")
    cluster.pass_time("20m")
    assert cluster.tasks("web") == before


@pytest.mark.quick
@pytest.mark.parametrize(("mount", "warns"), [("source=rows", True), ("type=bind,source=/srv/rows", False)])
def test_an_update_warns_only_if_the_replica_would_wait_for_its_drained_node(swarm, mount, warns):
    cluster = swarm(workers=1)
    cluster.type(f"service create --name db --mount {mount},target=/data postgres", "node drain w1")
    assert ("a new task of db.1 waits" in cluster.run("service update --image better db").err) == warns


@pytest.mark.quick
def test_a_new_service_inherits_no_volume_on_a_node_that_it_excludes(swarm):
    cluster = swarm(workers=2)
    create = "service create --name {} --mount source=rows,target=/data --constraint node.hostname=={} postgres"
    cluster.type(create.format("old", "w1"), "service rm old", create.format("new", "w2"))
    assert cluster.running("new") == {"w2": 1}
