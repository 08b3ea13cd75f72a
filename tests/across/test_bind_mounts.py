"""A bind mount follows the placement rules of its service, and otherwise keeps its replica."""

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.agent.exec import ControllerOperation, StartRefused
from swarmlab.control_plane.agent.task_machine import TaskMachine

BIND = "--mount type=bind,source=/srv/rows,target=/data"
VOLUME = "--mount src=rows,dst=/data"
LEFT = "leaves its directory /srv/rows behind on w1"


@pytest.mark.parametrize("flags", ["", "--update-order start-first", "--label swarmlab.return-to-data=true"])
def test_a_constraint_moves_the_replica_with_a_warning_unless_it_is_pinned(crowded, flags):
    cluster, moves = crowded(f"{BIND} {flags}"), "true" not in flags
    assert (LEFT in cluster.run("service update --constraint-add node.hostname==w2 db").err) == moves
    assert cluster.running("db") == {"w2" if moves else "w1": 1}


def test_the_replica_follows_a_node_label_and_says_so_once(crowded):
    cluster = crowded(f"{BIND} --constraint node.labels.db==yes", "node update --label-add db=yes w1")
    cluster.type("node update --label-add db=yes w2")
    assert not cluster.run("node update --label-add other=yes w1").err
    assert LEFT in cluster.run("node update --label-rm db w1").err
    assert cluster.running("db") == {"w2": 1}
    assert not cluster.run("node drain w2").err


@pytest.mark.parametrize("flags", ["", "--update-parallelism 0", "--update-order start-first"])
def test_a_replica_limit_keeps_as_many_replicas_as_it_allows(crowded, flags):
    cluster = crowded(f"{BIND} --replicas 2 {flags}")
    assert cluster.run("service update --force --replicas-max-per-node 1 db").err.count(LEFT) == 1
    cluster.pass_time("30s")
    assert (cluster.running("db")["w1"], len(cluster.running("db")), cluster.pending("db")) == (1, 2, [])


@pytest.mark.parametrize(
    "line", ["node update --availability pause w1", "service update --reserve-cpu 1 --update-parallelism 0 app"]
)
def test_a_paused_or_full_node_keeps_the_replica(crowded, line):
    cluster = crowded(f"{BIND} --replicas-max-per-node 1 --update-order start-first")
    cluster.type(line, "service update --reserve-cpu 2 db")
    assert (cluster.running("db"), len(cluster.pending("db"))) == ({"w1": 1}, 1)


@pytest.mark.parametrize(("flags", "running"), [("", 3), ("--label swarmlab.return-to-data=true", 2)])
def test_a_volume_that_may_move_does_not_wait(swarm, flags, running):
    cluster = swarm()
    cluster.type(f"service create --name db --replicas 3 {VOLUME} --label swarmlab.rebalance.allow=volumes {flags} db")
    cluster.type("node drain w1")
    assert len(cluster.tasks("db")) == running


@pytest.mark.parametrize(("error", "leaves"), [(StartRefused, True), (api.ExecutorError, False)])
def test_only_a_start_that_ran_binds_the_replica(swarm, monkeypatch, error, leaves):
    cluster, on_executed = swarm(workers=2), TaskMachine.on_executed
    first = cluster.view.by_name(api.Node, "w1").id

    def fail(machine, event, now):
        if machine.task.node_id == first and event.operation is ControllerOperation.START:
            event = replace(event, error=error("it has failed"))
        return on_executed(machine, event, now)

    monkeypatch.setattr(TaskMachine, "on_executed", fail)
    cluster.type("node update --availability pause w2", f"service create --name db {VOLUME} db")
    cluster.type("node update --availability active w2")
    cluster.pass_time("30s")
    assert cluster.running("db") == ({"w2": 1} if leaves else {})


def test_the_rule_of_another_service_does_not_move_the_replica(crowded):
    cluster = crowded(BIND)
    rival = "service create --name rival --constraint node.hostname==w1 --label swarmlab.affinity.x=service!=db box"
    cluster.type("service scale db=0", rival, "service scale db=1")
    assert (cluster.running("db"), len(cluster.pending("db"))) == ({}, 1)


def test_a_rollback_keeps_the_replica_whose_successor_was_starting_elsewhere(crowded):
    cluster = crowded(f"{BIND} --update-order start-first")
    cluster.model("db", "slow", start="1m", stop="1s")
    before = cluster.tasks("db")
    cluster.type("service update --image slow --constraint-add node.hostname==w2 db", "service rollback db")
    assert (cluster.tasks("db"), cluster.pending("db")) == (before, [])


@pytest.mark.parametrize(
    ("flags", "start", "nodes"),
    [
        ("--mount type=bind,src=/srv/conf,dst=/c", "1s", 2),
        ("--mount type=bind,src=/srv/conf,dst=/c", "1h", 1),
        ("", "1h", 1),
        ("--mount type=bind,src=/srv/conf,dst=/c --label swarmlab.return-to-data=true", "1s", 1),
        ("--mount src=rows,dst=/c --mount type=bind,src=/srv/conf,dst=/d", "1s", 1),
    ],
)
def test_scaling_down_keeps_pinned_replicas_then_healthy_ones_then_the_balance(crowded, flags, start, nodes):
    cluster = crowded(f"--replicas 2 --label swarmlab.rebalance=never {flags}")
    cluster.model("db", "postgres", start=start)
    cluster.type("service scale db=4", "service scale db=2")
    assert (len(cluster.tasks("db")), len(cluster.running("db"))) == (2, nodes)
