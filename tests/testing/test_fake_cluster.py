"""The objects with which a hook is unit-tested."""

import pytest

from swarmlab import api
from swarmlab.testing import MIB, a_cluster, a_node, a_service


def test_the_objects_have_the_members_of_the_object_api():
    web = a_service("web", cpus=1, generic="gpu=1", limit_cpus=2, limit_memory=512 * MIB, labels={"team": "a"})
    cluster = a_cluster(a_node("w1", generic="gpu=3"), web, running={"web": ["w1", "w1"]}, uptime_seconds=90)
    node, new = cluster.get_node("w1"), cluster.new_task("web")
    assert (node.name, node.role, node.free_cpus, node.free("gpu"), node.count(new.service)) == (
        "w1",
        "worker",
        2,
        1,
        2,
    )
    for task, uptime in (new, 0), (node.tasks[0], 90):
        assert (task.service, task.labels, task.limit_cpus, task.limit_memory_gib) == ("web", {"team": "a"}, 2, 0.5)
        assert task.uptime_seconds == task.age_seconds == uptime


def test_moves_follow_the_guards():
    volume = api.Mount(type=api.MountType.VOLUME, source="data", target="/data")
    nodes = a_node("w1"), a_node("w2"), a_node("small", cpus=0.5)
    services = a_service("web", cpus=1), a_service("db", mounts=[volume])
    cluster = a_cluster(*nodes, *services, running={"web": ["w1", "w1"], "db": ["w1", "w2"]})
    assert [(task.name, task.targets) for task in cluster.movable_tasks] == [("web.1", ["w2"]), ("web.2", ["w2"])]


@pytest.mark.parametrize("running", [{"wbe": ["w1"]}, {"web": ["w9"]}, {"web": "w1"}])
def test_unknown_names_are_refused(running):
    with pytest.raises(api.NotFound, match="wanted"):
        a_cluster(a_node("w1"), a_service("web"), running=running)


def test_missing_objects_and_devices_are_errors():
    for read in a_cluster().get_node, a_cluster().new_task:
        with pytest.raises(api.NotFound, match="other not found"):
            read("other")
    with pytest.raises(api.InvalidSpec, match="cannot run on w1"):
        a_cluster(a_node("w1"), a_service("web", generic="gpu=1"), running={"web": ["w1"]})
