"""A pending task of a global service delays no update."""

import pytest

from swarmlab import api

PORT = "--publish mode=host,published=9100,target=9100"


def block_nodes(swarm, count, flags=""):
    """Return a cluster whose agent is pending on the first nodes of an update, and the number of all its tasks."""
    cluster = swarm()
    nodes = sorted(node.id for node in cluster.view.nodes() if api.node_takes_tasks(node))
    others = " ".join(f"--constraint node.id!={node}" for node in nodes[count:])
    cluster.type(f"service create --name old --mode global {others} {PORT} old")
    cluster.type(f"service create --name agent --mode global {flags} {PORT} agent:1")
    return cluster, len(nodes)


def list_running(cluster):
    running = (task for task in cluster.tasks("agent") if task.status.state is api.TaskState.RUNNING)
    return [task.spec.container.image for task in running]


@pytest.mark.parametrize("elects", [False, True])
@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_update_and_rollback_pass_a_full_node(swarm, order, elects):
    cluster, nodes = block_nodes(swarm, 1, f"--update-order {order} --rollback-order {order} --update-delay 20s")
    cluster.type("service update --image agent:2 agent")
    if elects:
        cluster.in_server(lambda: (cluster.cluster.managers.crash_leader(), cluster.cluster.managers.start_all()))
    cluster.pass_time("2m")
    assert list_running(cluster) == ["agent:2"] * (nodes - 1)
    assert cluster.service("agent").update_status.message == "update completed"
    cluster.type("service rollback agent")
    cluster.pass_time("2m")
    assert cluster.service("agent").update_status.message == "rollback completed"
    cluster.type("service rm old")
    cluster.pass_time("10s")
    assert list_running(cluster) == ["agent:1"] * nodes


def test_the_update_stays_in_progress_while_all_tasks_are_pending(swarm):
    cluster, nodes = block_nodes(swarm, 99)
    cluster.type("service update --image agent:2 agent")
    cluster.pass_time("15m")
    assert cluster.service("agent").update_status.state is api.UpdateState.UPDATING
    cluster.type("service rm old")
    cluster.pass_time("1m")
    assert list_running(cluster) == ["agent:2"] * nodes
    assert cluster.service("agent").update_status.state is api.UpdateState.COMPLETED


def test_a_version_that_fits_nowhere_stops_no_task(swarm):
    cluster, nodes = block_nodes(swarm, 1)
    cluster.type("service update --image agent:2 --reserve-memory 9000G agent")
    cluster.pass_time("15m")
    assert list_running(cluster) == ["agent:1"] * (nodes - 1)
    assert cluster.service("agent").update_status.state is api.UpdateState.PAUSED
