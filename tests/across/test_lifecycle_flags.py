"""The flags for restarts, updates, rollbacks and jobs act on the tasks in the time that they name."""

import json

import pytest

from swarmlab.api import TaskState


def images(cluster, service="web"):
    """Return {image: running tasks}."""
    found = [task.spec.container.image for task in cluster.tasks(service)]
    return {image: found.count(image) for image in sorted(set(found))}


def update_state(cluster):
    return json.loads(cluster.type("service inspect web"))[0]["update_status"]["state"]


@pytest.mark.parametrize(
    ("condition", "exit_code", "restarts"),
    [
        ("none", 1, False),
        ("on-failure", 0, False),
        ("on-failure", 1, True),
        ("any", 0, True),
    ],
)
def test_restart_condition(swarm, condition, exit_code, restarts):
    cluster = swarm(workers=1)
    cluster.model("web", "nginx", exit_code, run="2s")
    cluster.type(f"service create --name web --restart-condition {condition} --restart-delay 1s nginx")
    assert (len(cluster.view.tasks()) > 1) == restarts


def test_restart_delay_and_attempts(swarm):
    cluster = swarm(workers=1)
    cluster.model("web", "nginx", 1, run="1s")
    cluster.type("service create --name web --restart-delay 20s --restart-max-attempts 2 nginx")
    assert len(cluster.view.tasks()) == 2
    assert cluster.tasks("web", TaskState.READY)
    cluster.pass_time("2m")
    assert len(cluster.view.tasks()) == 3


@pytest.mark.parametrize(("window", "goes_on"), [("10s", True), ("1h", False)])
def test_restart_window(swarm, window, goes_on):
    """A restart before the window does not count."""
    cluster = swarm(workers=1)
    cluster.model("web", "nginx", 1, run="20s")
    flags = f"--restart-delay 1s --restart-max-attempts 1 --restart-window {window}"
    cluster.type(f"service create --name web {flags} nginx")
    cluster.pass_time("90s")
    assert bool(cluster.tasks("web")) == goes_on


def test_parallelism_and_delay_of_an_update(swarm):
    cluster = swarm()
    cluster.type(
        "service create --name web --replicas 4 --update-parallelism 2 --update-delay 30s --update-monitor 1s nginx:1",
        "service update --image nginx:2 web",
    )
    assert images(cluster) == {"nginx:1": 2, "nginx:2": 2}
    cluster.pass_time("30s")
    assert images(cluster) == {"nginx:2": 4}


@pytest.mark.parametrize(("order", "during"), [("stop-first", {}), ("start-first", {"nginx:1": 1})])
def test_order_of_an_update(swarm, order, during):
    """The new task needs a minute to start."""
    cluster = swarm()
    cluster.model("web", "nginx:2", start="1m")
    cluster.type(f"service create --name web --update-order {order} nginx:1", "service update --image nginx:2 web")
    assert images(cluster) == during
    cluster.pass_time("1m")
    assert images(cluster) == {"nginx:2": 1}


@pytest.mark.parametrize(
    ("flags", "state", "running"),
    [
        ("--update-failure-action pause --update-delay 2s", "paused", {"nginx:1": 3}),
        ("--update-failure-action continue", "completed", {}),
        ("--update-failure-action rollback", "rollback_completed", {"nginx:1": 4}),
        ("--update-max-failure-ratio 1", "completed", {}),
    ],
)
def test_failure_of_an_update(swarm, flags, state, running):
    cluster = swarm()
    cluster.model("web", "nginx:2", 1, run="1s")
    cluster.type(
        f"service create --name web --replicas 4 --restart-condition none --update-monitor 5s {flags} nginx:1",
        "service update --image nginx:2 web",
    )
    cluster.pass_time("1m")
    assert (update_state(cluster), images(cluster)) == (state, running)


def test_monitor_of_an_update(swarm):
    """A task that fails later has not failed the update."""
    cluster = swarm()
    cluster.model("web", "nginx:2", 1, run="5s")
    cluster.type("service create --name web --update-monitor 1s nginx:1", "service update --image nginx:2 web")
    assert update_state(cluster) == "completed"


def test_rollback(swarm):
    cluster = swarm()
    cluster.type(
        "service create --name web --replicas 4 --rollback-parallelism 1 --rollback-delay 20s --rollback-monitor 1s "
        "--rollback-order start-first --update-parallelism 0 nginx:1",
        "service update --image nginx:2 web",
    )
    cluster.pass_time("1m")
    cluster.type("service rollback web")
    assert images(cluster) == {"nginx:1": 1, "nginx:2": 3}
    cluster.pass_time("2m")
    assert images(cluster) == {"nginx:1": 4}


@pytest.mark.parametrize(
    ("flags", "state"),
    [
        ("--rollback-failure-action pause", "rollback_paused"),
        ("--rollback-failure-action continue", "rollback_completed"),
        ("--rollback-max-failure-ratio 1", "rollback_completed"),
    ],
)
def test_failure_of_a_rollback(swarm, flags, state):
    cluster = swarm()
    cluster.type(
        f"service create --name web --replicas 2 --restart-delay 1h --rollback-monitor 5s {flags} nginx:1",
        "service update --image nginx:2 web",
    )
    cluster.pass_time("1m")
    cluster.model("web", "nginx:1", 1, run="1s")
    cluster.type("service rollback web")
    cluster.pass_time("1m")
    assert update_state(cluster) == state


def test_a_failed_rollback_ends(swarm):
    cluster = swarm()
    cluster.type("service create --name web --restart-condition none nginx:1", "service update --image nginx:2 web")
    cluster.model("web", "nginx:1", 1, run="1s")
    cluster.type("service rollback web")
    assert len(cluster.view.tasks()) == 3


def test_jobs(swarm):
    cluster = swarm()
    cluster.model("batch", "nginx", run="8s")
    cluster.model("setup", "nginx", run="1s")
    cluster.type(
        "service create --name setup --mode global-job nginx",
        "service create --name batch --mode replicated-job --replicas 5 --max-concurrent 2 nginx",
    )
    assert len(cluster.tasks("setup", TaskState.COMPLETE)) == 3
    assert (len(cluster.tasks("batch", TaskState.COMPLETE)), len(cluster.tasks("batch"))) == (2, 2)
    cluster.pass_time("1m")
    assert len(cluster.tasks("batch", TaskState.COMPLETE)) == 5


@pytest.mark.parametrize(("mode", "addresses"), [("vip", 1), ("dnsrr", 0)])
def test_endpoint_mode(swarm, mode, addresses):
    cluster = swarm()
    cluster.type("network create back", f"service create --name web --network back --endpoint-mode {mode} nginx")
    assert len(cluster.service("web").endpoint.virtual_ips) == addresses
    assert cluster.tasks("web")[0].networks[0].addresses


def lose_node_of_task(cluster):
    """Let the node of the only task fail, and return once it is down."""
    [node] = cluster.running("web")
    cluster.in_server(lambda: cluster.cluster.kill_worker(node))
    cluster.pass_time("40s")
    cluster.in_server(lambda: cluster.cluster.start_worker(node))
    cluster.pass_time("20s")


def elect(cluster):
    cluster.in_server(lambda: (cluster.cluster.managers.crash_leader(), cluster.cluster.managers.start_all()))


@pytest.mark.parametrize(
    ("flags", "workers"),
    [("", 1), ("", 2), ("--mount src=rows,dst=/data", 2), ("--mode global", 1), ("--mode replicated-job", 2)],
)
def test_node_failures_leave_the_restart_attempts_for_crashes(swarm, flags, workers):
    cluster = swarm(workers=workers)
    cluster.model("web", "v1", 1, run="2m")
    cluster.type(f"service create --name web --restart-max-attempts 1 {flags} v1")
    for _ in range(3):
        lose_node_of_task(cluster)
    for running in ({"v1": 1}, {}):
        cluster.pass_time("2m")
        assert images(cluster) == running


@pytest.mark.parametrize("drains", [False, True])
def test_the_last_attempt_outlives_its_node(swarm, drains):
    cluster = swarm(workers=2)
    cluster.model("web", "v1", 1, run="2m")
    cluster.type("service create --name web --restart-max-attempts 1 v1")
    cluster.pass_time("2m")
    if drains:
        [node] = cluster.running("web")
        cluster.type(f"node drain {node}")
    else:
        lose_node_of_task(cluster)
    assert images(cluster) == {"v1": 1}


def test_a_new_leader_does_not_blame_an_update_for_a_node_failure(swarm):
    cluster = swarm(workers=2)
    cluster.type("service create --name web --update-monitor 2m v1", "service update --image v2 web")
    lose_node_of_task(cluster)
    elect(cluster)
    cluster.pass_time("3m")
    assert update_state(cluster) == "completed"


@pytest.mark.parametrize("flags", ["", "--update-order start-first", "--mode global"])
def test_a_new_leader_rolls_back_an_update_whose_old_task_has_left_the_history(swarm, flags):
    cluster = swarm(workers=1)
    cluster.model("web", "v2", 1, run="50s")
    cluster.type("swarm update --task-history-limit 1")
    cluster.type(f"service create --name web --update-monitor 1m --update-failure-action rollback {flags} v1")
    cluster.type("service update --image v2 web")
    assert len(cluster.view.tasks()) == 1
    elect(cluster)
    cluster.pass_time("2m")
    assert images(cluster) == {"v1": 1}


def test_a_new_leader_monitors_the_successor_of_a_task_that_had_crashed(swarm):
    cluster = swarm(workers=1)
    cluster.model("web", "v1", 1, run="1s")
    cluster.model("web", "v2", 1, run="50s")
    cluster.type("service create --name web --update-monitor 1m v1", "service update --image v2 web")
    elect(cluster)
    cluster.pass_time("1m")
    assert update_state(cluster) == "paused"
