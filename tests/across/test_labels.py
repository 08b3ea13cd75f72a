"""Each documented label does what the manual says: from the command line to the tasks."""

import json

import pytest

from swarmlab.scheduling.scheduler.views.run_times import load_run_times

SPREAD = {"w1": 1, "w2": 1, "w3": 1}


def test_strategy_of_a_service(swarm):
    cluster = swarm()
    cluster.type(
        "service create --name packed --replicas 3 --reserve-cpu 1 --label swarmlab.strategy=binpack nginx",
        "service create --name even --replicas 3 nginx",
    )
    assert list(cluster.running("packed").values()) == [3]
    assert cluster.running("even") == SPREAD


def test_strategy_of_a_pool(swarm):
    """Nodes join a pool by the label `swarmlab.pool`, and services by a constraint."""
    cluster = swarm()
    cluster.type(
        "node update --label-add swarmlab.pool=fast w1",
        "node update --label-add swarmlab.pool=fast w2",
        "strategy set binpack --pool fast",
        "service create --name packed --replicas 2 --constraint node.labels.swarmlab.pool==fast nginx",
        "service create --name even --replicas 3 nginx",
    )
    assert list(cluster.running("packed").values()) == [2]
    assert cluster.running("even") == SPREAD


def test_affinity(swarm):
    cluster = swarm()
    cluster.type("service create --name web --replicas 4 --label swarmlab.affinity.apart='service!=self' nginx")
    assert cluster.running("web") == SPREAD
    assert len(cluster.pending("web")) == 1


def test_preferred_nodes(swarm):
    cluster = swarm("--plugin prefer")
    cluster.type(
        "node update --label-add dc=2 w2",
        "node update --label-add dc=1 w3",
        "service create --name web --label 'swarmlab.prefer=node.labels.dc==1, node.labels.dc==2' nginx",
    )
    assert cluster.running("web") == {"w3": 1}
    cluster.type("service scale web=2")
    assert cluster.running("web") == {"w2": 1, "w3": 1}


def test_zones(swarm):
    """Two of three tasks may share a zone, though the other zone has no room."""
    cluster = swarm("--plugin zone")
    cluster.type(
        "node update --label-add zone=a w1",
        "node update --label-add zone=a w2",
        "node update --label-add zone=b w3",
        "service create --name full --constraint node.hostname==w3 --reserve-cpu 4 nginx",
        "service create --name web --replicas 3 --reserve-cpu 1 --label swarmlab.zone=true nginx",
    )
    assert cluster.running("web") == {"w1": 1, "w2": 1}
    cluster.type("service rm full")
    assert cluster.running("web") == SPREAD


def test_gangs(swarm):
    """Services with the same value start together, or not at all."""
    cluster = swarm("--plugin gang", workers=1)
    cluster.type(
        "node update --availability pause w1",
        "service create --name one --replicas 2 --reserve-cpu 1 --label swarmlab.gang=both nginx",
        "service create --name two --replicas 3 --reserve-cpu 1 --label swarmlab.gang=both nginx",
        "node update --availability active w1",
    )
    assert (cluster.running("one"), cluster.running("two")) == ({}, {})
    cluster.in_server(lambda: cluster.add_worker("w2"))
    cluster.pass_time("10s")
    assert (sum(cluster.running("one").values()), sum(cluster.running("two").values())) == (2, 3)


def test_timeout_of_an_update(swarm):
    """A task of the new version that does not start in time counts as failed."""
    cluster = swarm()
    cluster.type("service create --name web --label swarmlab.update.timeout=30s nginx:1")
    cluster.model("web", "nginx:2", prepare="1h")
    cluster.type("service update --image nginx:2 --update-monitor 1s web")
    cluster.pass_time("15s")
    assert update_state(cluster) == "updating"
    cluster.pass_time("15s")
    assert update_state(cluster) == "paused"


def update_state(cluster):
    return json.loads(cluster.type("service inspect web"))[0]["update_status"]["state"]


@pytest.mark.parametrize(("value", "wanted"), [("soon", "a span such as 1h30m"), ("0s", "a span above 0")])
def test_an_invalid_run_time_is_refused(swarm, value, wanted):
    result = swarm().run(f"service create --name web --label swarmlab.runtime={value} nginx")
    assert result.code != 0
    assert f"label swarmlab.runtime: '{value}', wanted: {wanted}" in result.err


def test_declared_run_time(swarm):
    """The fuller node will soon be empty, so the long task goes to the other one."""
    cluster = swarm("--strategy lasting")
    create = "service create --reserve-cpu 1 --name {} --label swarmlab.runtime={} {} nginx"
    cluster.type(
        create.format("lint", "2m", "--replicas 3 --constraint node.hostname==w1"),
        create.format("nightly", "8h", "--constraint node.hostname==w2"),
        create.format("build", "1h", ""),
    )
    assert cluster.running("build") == {"w2": 1}
    for name in ("build", "build.1"):
        assert "; lasting: fill what stays in use, let the rest run empty" in cluster.type(f"explain {name}")


def test_moves_empty_a_node_and_continue_the_run_time(swarm):
    cluster = swarm("--strategy lasting-moves --set tasks_per_move=1")
    create = "service create --reserve-cpu {} --name {} --label swarmlab.runtime=20h {} nginx"
    cluster.type(
        create.format(1, "small", "--label swarmlab.rebalance.allow=one-replica"),
        create.format(3, "filler", ""),
        create.format(2, "large", ""),
    )
    assert cluster.running("small") == cluster.running("filler") != cluster.running("large")
    cluster.type("service rm filler")
    cluster.pass_time("6m")
    assert cluster.running("small") == cluster.running("large")
    history = load_run_times(cluster.view)
    assert (list(history.services), history.tasks, history.moves) == (["filler"], 1, 1)
    cluster.type("service rm small")
    assert 360 < sum(load_run_times(cluster.view).of_service("small").seconds) < 3600
