"""What Docker does by itself, without swarmlab: the facts behind the limits in the manual, and behind the model."""

import contextlib
import os
import signal
from collections.abc import Callable

from interop.hosts import until
from interop.stock_stage import Stage
from interop.stock_swarm import IMAGE, QUICK

#: Its tasks never get healthy on the third worker. So a replacement there stays under way.
STUCK = ("--env=NODE={{.Node.Hostname}}", "--health-cmd=test $NODE != worker3", "--health-interval=1s")
STUCK += ("--health-retries=9999",)


def _update(stage: Stage, *flags: str) -> None:
    stage.docker("service", "update", "--detach", "--no-resolve-image", *flags, "web")


def _write_until(stage: Stage, holds: Callable[[], bool], what: str) -> None:
    """Write the same spec until Docker acts on it. It ignores that spec while the last update has yet to end."""

    def has_effect() -> bool:
        if holds():
            return True
        _update(stage)
        return False

    until(has_effect, what=what)


def _begin_replacement(stage: Stage) -> None:
    _update(stage, "--constraint-add=node.hostname!=worker1", "--replicas-max-per-node=1")
    until(lambda: "starting" in [task["Status"]["State"] for task in stage.swarm.live_tasks("web")], what="a start")


def a_rollback_keeps_a_task_that_does_not_run(stage: Stage) -> None:
    stage.steps.step("a broken update while a task is replaced; updates and rollbacks start first")
    stage.create("web", 2, *STUCK, "--update-order=start-first", "--rollback-order=start-first")
    _begin_replacement(stage)
    _update(stage, "--args=missing", "--replicas-max-per-node=0", "--update-failure-action=rollback")
    until(lambda: stage.swarm.spread("web") == (0, 1, 0), what="Docker stops the old task")
    stage.steps.checked("rollback" in stage.read("web")["UpdateStatus"]["State"], "the rollback has cost one replica")
    stage.swarm.docker("service", "rm", "web")


def an_update_does_not_count_missing_replicas(stage: Stage) -> None:
    stage.steps.step("updates that stop first, while one of two replicas is missing")
    stage.create("web", 2, *STUCK)
    _begin_replacement(stage)

    def stops_the_other() -> bool:  # Docker begins with a slot of its choice.
        _update(stage, "--force", "--health-cmd=false")
        return not stage.swarm.placement("web")

    until(stops_the_other, what="Docker stops the replica that runs")
    stage.swarm.docker("service", "rm", "web")


def the_version_for_rollbacks_cannot_be_written(stage: Stage) -> None:
    stage.steps.step("a request with a spec for rollbacks")
    stage.create("web", 2)
    service = stage.read("web")
    spec, query = service["Spec"], {"version": service["Version"]["Index"]}
    body = {**spec, "PreviousSpec": {**spec, "Labels": {"version": "earlier"}}}
    with contextlib.closing(stage.swarm.api()) as client:
        client.post(f"{client.base_url}/services/web/update", params=query, json=body).raise_for_status()
    stage.steps.checked(stage.read("web")["PreviousSpec"] == spec, "Docker takes the spec before the request")
    stage.swarm.docker("service", "rm", "web")


def any_write_resumes_a_paused_update(stage: Stage) -> None:
    stage.steps.step("the same spec is written while a broken update is paused")
    stage.create("web", 2, "--update-order=stop-first", "--restart-delay=1h")
    _update(stage, "--entrypoint=missing", "--update-delay=5s")
    until(lambda: stage.read("web").get("UpdateStatus", {}).get("State") == "paused", what="the update pauses")
    stage.steps.checked(sum(stage.swarm.spread("web")) == 1, "one replica still runs")
    _write_until(stage, lambda: not any(stage.swarm.spread("web")), "Docker stops the second replica")
    stage.swarm.docker("service", "rm", "web")


def only_a_pause_protects_excluded_tasks(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("a node changes while a constraint excludes it")
    stage.create("web", 2, *STUCK, "--update-order=start-first")
    stage.docker("node", "update", "--availability=pause", "worker1")
    _begin_replacement(stage)
    stage.docker("node", "update", "--label-add=rack=1", "worker1")
    stage.docker("service", "create", "--name=db", *QUICK, "--constraint=node.hostname==worker1", IMAGE, "sleep", "999")
    until(lambda: any(task["Status"].get("Err") for task in swarm.live_tasks("db")), what="db waits for the node")
    stage.steps.checked(swarm.spread("web") == (1, 1, 0), "the paused node keeps its task")
    stage.docker("node", "update", "--availability=active", "--label-rm=rack", "worker1")
    until(lambda: swarm.spread("web") == (0, 1, 0), what="the active node loses it")
    swarm.docker("service", "rm", "web", "db")


def a_rollback_to_the_same_spec_fills_a_lost_slot(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("a replica that its restart policy has given up")
    stage.create("web", 2, "--restart-condition=none")
    swarm.hosts["worker1"].docker("kill", swarm.hosts["worker1"].docker("ps", "-qlf", "name=web"))
    swarm.wait_spread("web", 0, 1, 0)
    kept = swarm.placement("web").keys()
    _update(stage)
    stage.steps.checked(len(swarm.live_tasks("web")) == 1, "a write of the same spec starts nothing")
    stage.docker("service", "rollback", "--detach", "web")
    until(lambda: kept < swarm.placement("web").keys(), what="the replica is back, and the other one has stayed")
    swarm.docker("service", "rm", "web")


def a_new_leader_begins_each_update_again(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("a new leader, during the delay of one update and while a task of another one starts")
    stage.create("slow", 2, "--update-delay=1h", "--constraint=node.hostname!=worker3")
    stage.create("web", 2, *STUCK, "--update-order=start-first")
    old = swarm.placement("slow").keys()
    stage.docker("service", "update", "--detach", "--no-resolve-image", "--env-add=A=1", "slow")
    until(lambda: len(swarm.placement("slow").keys() - old) == 1, what="one task of slow is replaced")
    stage.docker("node", "update", "--availability=pause", "worker1")
    _begin_replacement(stage)
    # In its next session, the third worker reports its task as running, although that has never been healthy.
    target = int((swarm.hosts["worker3"].home / "dockerd.pid").read_text())
    os.kill(target, signal.SIGSTOP)
    try:
        swarm.manager.stop_engine()
        swarm.manager.start_engine()
        until(lambda: old.isdisjoint(swarm.placement("slow")), what="Docker skips the delay")
        until(lambda: swarm.spread("web") == (0, 1, 0), what="Docker stops the old task before the new one runs")
    finally:
        os.kill(target, signal.SIGCONT)
    until(lambda: swarm.nodes("ready") == swarm.nodes(), what="all nodes are ready")
    stage.docker("node", "update", "--availability=active", "worker1")
    swarm.docker("service", "rm", "web", "slow")


def a_lost_node_fails_an_update_and_uses_up_restarts(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("a node is lost while a task of an update starts there")
    stage.create("web", 2, *STUCK, "--restart-max-attempts=1", "--restart-delay=1s")
    _begin_replacement(stage)
    stage.create_on("worker3", "once", "--restart-max-attempts=1", "--restart-delay=1s", IMAGE, "sleep", "999")
    swarm.cut_power("worker3")
    swarm.return_power("worker3")
    until(lambda: stage.read("web")["UpdateStatus"]["State"] == "paused", what="the update counts as failed")
    until(lambda: swarm.placement("once"), what="the other service has restarted")
    [host] = (swarm.hosts[name] for name in swarm.placement("once").values())
    host.docker("kill", host.docker("ps", "-qlf", "name=once"))
    until(lambda: not swarm.live_tasks("once"), what="Docker gives up after the first crash")
    swarm.docker("service", "rm", "web", "once")


def a_write_after_an_update_leaves_one_task_in_a_slot(stage: Stage) -> None:
    swarm, target = stage.swarm, stage.swarm.hosts["worker3"]
    stage.steps.step("the node of the old task is lost while the new one starts")
    gate = "--health-cmd=test $NODE != worker3 -o -e /healthy"
    stage.create_on("worker1", "web", *STUCK, gate, "--update-order=start-first", IMAGE, "sleep", "999")
    stage.docker("node", "update", "--availability=pause", "worker2")
    _begin_replacement(stage)
    stage.docker("node", "update", "--availability=active", "worker2")
    swarm.cut_power("worker1")
    until(lambda: swarm.spread("web") == (0, 1, 0), what="Docker restarts the old task")
    target.docker("exec", target.docker("ps", "-qlf", "name=web"), "touch", "/healthy")
    until(lambda: stage.read("web")["UpdateStatus"]["State"] == "completed", what="the update ends")
    # The status "completed" is such a write, but Docker sometimes reads it before the update has ended.
    _write_until(stage, lambda: len(swarm.live_tasks("web")) == 1, "Docker keeps one of the two new tasks")
    swarm.return_power("worker1")
    swarm.docker("service", "rm", "web")


def a_paused_update_leaves_two_tasks_in_a_slot(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("the node of the new task is lost while it starts beside the old one")
    stage.create_on("worker1", "web", *STUCK, "--update-order=start-first", IMAGE, "sleep", "999")
    stage.docker("node", "update", "--availability=pause", "worker2")
    _begin_replacement(stage)
    stage.docker("node", "update", "--availability=active", "worker2")
    swarm.cut_power("worker3")
    swarm.wait_spread("web", 1, 1, 0)
    swarm.return_power("worker3")
    until(lambda: stage.read("web")["UpdateStatus"]["State"] == "paused", what="the update counts as failed")
    stage.steps.checked(swarm.spread("web") == (1, 1, 0), "the only slot has two running tasks")
    swarm.docker("service", "rm", "web")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    a_rollback_to_the_same_spec_fills_a_lost_slot,
    a_rollback_keeps_a_task_that_does_not_run,
    an_update_does_not_count_missing_replicas,
    the_version_for_rollbacks_cannot_be_written,
    any_write_resumes_a_paused_update,
    only_a_pause_protects_excluded_tasks,
    a_new_leader_begins_each_update_again,
    a_lost_node_fails_an_update_and_uses_up_restarts,
    a_write_after_an_update_leaves_one_task_in_a_slot,
    a_paused_update_leaves_two_tasks_in_a_slot,
)
