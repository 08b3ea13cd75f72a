"""A replica with local data returns to its node, and `doctor` names that node if it cannot."""

import pytest

from swarmlab import api
from swarmlab.scheduling.moves import PROMISE_EXTENSION

VOLUME = "--mount type=volume,source=rows,target=/data"


@pytest.fixture
def crowded(swarm):
    """Start `db` with these flags on w1, which has more tasks than the others."""

    def start(flags, *first):
        cluster = swarm("--strategy rebalance")
        cluster.type(*first, "node update --availability pause w2", "node update --availability pause w3")
        cluster.type("service create --name app --replicas 3 --constraint node.hostname==w1 nginx")
        cluster.type(f"service create --name db {flags} postgres")
        cluster.type("node update --availability active w2", "node update --availability active w3")
        return cluster

    return start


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


def test_doctor_names_the_node_with_the_data_until_the_next_update(crowded):
    cluster = crowded(VOLUME)
    cluster.type("node update --availability drain w1", "node update --availability active w1")
    [second] = cluster.running("db")
    cluster.type(f"node update --availability drain {second}", "node update --availability drain w1")
    cluster.pass_time("30s")
    assert all(
        name in cluster.run("doctor -o json").out.partition("its earlier data (rows) on")[2][:12]
        for name in ("w1", second)
    )
    cluster.type("service update --force db")
    assert "its earlier data" not in cluster.run("doctor -o json").out


def test_a_rollback_returns_to_the_node_before_the_update(crowded):
    cluster = crowded(VOLUME)
    cluster.type("service update --constraint-add node.hostname==w2 --env-add A=1 db", "service rollback db")
    assert cluster.running("db") == {"w1": 1}
    assert "data-left-behind" in {line.event for line in cluster.cluster.log}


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


def test_a_gang_returns_whole_or_not_at_all(swarm):
    cluster = swarm("--plugin gang")
    gang = "--replicas 3 --reserve-cpu 2 --label swarmlab.gang=true --update-parallelism 0"
    cluster.type(
        f"service create --name db {VOLUME} {gang} postgres", "service create --name app --reserve-cpu 2 nginx"
    )
    cluster.type("service update --reserve-cpu 3 db")
    assert not cluster.running("db")


def test_the_constraint_that_doctor_suggests_ends_its_warning(crowded):
    cluster = crowded(VOLUME)
    cluster.type("node update --availability drain w1", "node update --availability active w1")
    cluster.type("service update --constraint-add node.hostname==w1 db")
    assert (cluster.running("db"), "earlier data" in cluster.run("doctor -o json").out) == ({"w1": 1}, False)


def test_starting_first_on_local_data_gets_a_warning(crowded):
    assert "stop-first" in crowded(VOLUME).run("service update --update-order start-first db").err
