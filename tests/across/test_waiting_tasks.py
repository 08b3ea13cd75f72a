"""Room for waiting tasks: the command, the setting, and gangs."""

import pytest


def crowded(swarm, flags="", label="none=1"):
    """Return a cluster of three nodes with eight GPUs, where four are free, but not on one node."""
    cluster = swarm(flags, workers=0)
    for name in ("w1", "w2", "w3"):
        cluster.in_server(lambda name=name: cluster.add_worker(name, "gpu=8"))
    cluster.pass_time("10s")
    cluster.type(f"service create --name web --replicas 20 --generic-resource gpu=1 --label {label} nginx")
    assert sorted(cluster.running("web").values()) == [6, 7, 7]
    return cluster


def test_a_job_of_four_gpus(swarm):
    cluster = crowded(swarm)
    cluster.type("service create --name job --generic-resource gpu=4 nginx")
    assert cluster.running("job") == {}
    plan = cluster.type("rebalance make-room job")
    assert "2 moves make room for the pending task; this is the minimum" in plan
    assert sorted(cluster.running("web").values()) == [6, 7, 7]
    cluster.type("rebalance make-room job --apply")
    assert sum(cluster.running("job").values()) == 1
    assert sorted(cluster.running("web").values()) == [4, 8, 8]
    assert "no task of job is pending for lack of capacity" in cluster.type("rebalance make-room job")


@pytest.mark.parametrize(("setting", "running"), [("make-room=true", 1), ("make-room=false", 0)])
def test_automatically(swarm, setting, running):
    cluster = crowded(swarm)
    cluster.type(f"rebalance set {setting}", "service create --name job --generic-resource gpu=4 nginx")
    cluster.pass_time("1m")
    assert sum(cluster.running("job").values()) == running


@pytest.mark.parametrize(
    ("label", "setting", "reason"),
    [
        ("swarmlab.rebalance=never", "arrivals=5", "the service says swarmlab.rebalance=never"),
        ("none=1", "cluster-moves=1", "the budget of the cluster is used up"),
        ("none=1", "min-age=1h", "younger than min-age (1h)"),
    ],
)
def test_what_must_stay(swarm, label, setting, reason):
    cluster = crowded(swarm, label=label)
    cluster.type(f"rebalance set {setting}", "service create --name job --generic-resource gpu=4 nginx")
    result = cluster.run("rebalance make-room job --apply")
    assert result.code == 1
    assert reason in result.err
    assert sorted(cluster.running("web").values()) == [6, 7, 7]


@pytest.mark.parametrize(("replicas", "running", "web"), [(2, 2, [6, 6, 8]), (3, 0, [6, 7, 7])])
def test_a_gang_gets_room_for_all_tasks_or_none(swarm, replicas, running, web):
    cluster = crowded(swarm, "--plugin gang")
    cluster.type(
        f"service create --name job --replicas {replicas} --label swarmlab.gang=true --generic-resource gpu=2 nginx"
    )
    assert cluster.running("job") == {}
    cluster.run("rebalance make-room job --apply")
    assert sum(cluster.running("job").values()) == running
    assert sorted(cluster.running("web").values()) == web
