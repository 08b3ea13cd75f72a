"""Moves in a stock Docker Swarm that could lose data, work or replicas, and do not.

All hosts have the file system of this machine, so a bind mount is storage that they share.
"""

import base64
import contextlib
import itertools
import json
import signal
import sys
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path

from fleet.earlier_release import unpack_release
from interop.hosts import SWARMLAB, end, until
from interop.stock_relay import DockerRelay
from interop.stock_stage import LOCAL_IMAGES, SLOW, Stage, attached
from interop.stock_swarm import IMAGE, QUICK

from swarmlab.attached.swarm.spec_edits import find_label

SINGLE = ("--label", "swarmlab.rebalance.allow=one-replica")
STOP_FIRST = ("--label", "swarmlab.rebalance.order=stop-first")
#: Tasks have the name of their node.
NAMED = ("--hostname", "{{.Node.Hostname}}")
SLEEP = (IMAGE, "sleep", "1000")
#: Notes in /data/log when it starts and ends, and needs 3 s to end.
WRITER = "echo start >> /data/log; trap 'sleep 3; echo end >> /data/log; exit' TERM; sleep 100000 & wait"
#: The last release whose moves paused their source from beginning to end; and the last that left rollbacks alone.
PAUSING_RELEASE, RELEASE_0_3 = "9a52a936", "e66017d7"


def import_image(stage: Stage, name: str, *changes: str, without: str = "") -> str:
    """Give all hosts but one an image with these lines of a Dockerfile."""
    for host in stage.hosts:
        if host.name != without:
            host.import_busybox(name, *changes)
    return name


@contextlib.contextmanager
def crowded_first_worker(stage: Stage) -> Iterator[None]:
    """Run a task that never moves on the first worker, and two on the second. So one more task leaves the first."""
    for name, worker, replicas in (("fixed1", "worker1", 1), ("fixed2", "worker2", 2)):
        there = ("--constraint", f"node.hostname=={worker}", "--replicas", str(replicas))
        stage.docker("service", "create", "--name", name, *QUICK, *there, *SLEEP)
    stage.swarm.wait_spread("fixed1", 1, 0, 0)
    stage.swarm.wait_spread("fixed2", 0, 2, 0)
    yield
    stage.swarm.docker("service", "rm", "fixed1", "fixed2")


def volumes_of_images_stay(stage: Stage) -> None:
    stage.steps.step("images that declare a volume, and one that the manager does not have")
    declared = import_image(stage, "declared:1", "VOLUME /data")
    stage.create("queue", 4, image=declared)
    stage.create("cache", 4, *STOP_FIRST, image=declared)
    stage.create("unread", 4, image=import_image(stage, "unread:1", "VOLUME /data", without="manager"))
    stage.create("web", 4)
    with stage.moving("queue", 0, 2, 2, 0), stage.moving("cache", 0, 2, 2, 0), stage.moving("unread", 0, 2, 2, 0):
        plan = stage.settled_plan()
        stage.says(plan, "cache, queue: it has a local volume of the image at /data", "unread: its image cannot be")
        with attached(stage.swarm.manager, "images", "--auto") as swarmlab:
            until(lambda: "2 of 2 moves made" in swarmlab("rebalance", "status"), what="web has moved")
            stage.says(swarmlab("doctor", check=False), "may declare volumes: unread")
    stage.swarm.docker("service", "rm", "queue", "cache", "unread", "web")


def a_slow_move_delays_no_other_service(stage: Stage) -> None:
    """A database that is bound to the source restarts while the move goes on. The operator's pause stays."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("a task needs 50 s to get healthy, and another service fails on its source")
    health = ("--health-cmd", "test -f /tmp/ok", "--health-interval", "1s", "--health-start-period", "300s")
    program = "test $(hostname) = worker3 && sleep 50; touch /tmp/ok; sleep 1000"
    with stage.third_worker_drained():
        stage.docker("service", "create", "--name", "app", "--replicas", "2", "--constraint", "node.hostname!=worker2",
                     *QUICK, *NAMED, *health, IMAGE, "sh", "-c", program)  # fmt: skip
        swarm.wait_spread("app", 2, 0, 0)
    pinned = ("--constraint", "node.hostname==worker1", "--restart-delay", "1s", "--mount", "source=db,target=/data")
    stage.docker("service", "create", "--name", "db", *QUICK, *pinned, *SLEEP)

    def restart() -> None:
        swarm.wait_spread("db", 1, 0, 0)
        [task] = swarm.live_tasks("db")
        swarm.hosts["worker1"].docker("kill", task["Status"]["ContainerStatus"]["ContainerID"])
        until(
            lambda: any(
                each["ID"] != task["ID"] and each["Status"]["State"] == "running" for each in swarm.live_tasks("db")
            )
        )

    with stage.moving("app", 1, 1, 0, 1), attached(swarm.manager, "slow", "--auto"):
        stage.wait_move("app")
        for _ in range(3):
            restart()
            stage.check_nodes_unmarked()
        swarm.docker("node", "update", "--availability", "pause", "worker1")
        steps.checked(find_label(stage.read("app")["Spec"]) is not None, "the move was under way all the time")
        swarm.wait_spread("app", 1, 0, 1)
    availability = swarm.docker("node", "inspect", "worker1", "--format", "{{.Spec.Availability}}")
    steps.checked(availability == "pause", "the operator's pause stays")
    swarm.docker("node", "update", "--availability", "active", "worker1")
    swarm.docker("service", "rm", "app", "db")


def a_share_has_one_writer(stage: Stage) -> None:
    """A task with a writable mount stops first. One that may need more than a minute for that stays."""
    stage.steps.step("single replicas that write to shared storage")
    share = stage.swarm.manager.home / "share"
    share.mkdir()
    options = ("--label", "swarmlab.rebalance.allow=one-replica,volumes", "--mount", f"type=bind,src={share},dst=/data")
    with crowded_first_worker(stage):
        stage.create_on(
            "worker1",
            "slow",
            *options,
            "--stop-grace-period",
            "2m",
            IMAGE,
            "sh",
            "-c",
            "trap exit TERM; sleep 1000 & wait",
        )
        stage.create_on("worker1", "books", *options, "--stop-grace-period", "20s", IMAGE, "sh", "-c", WRITER)
        stage.says(stage.settled_plan(), "the only replica stops first: books")
        stage.says(stage.settled_plan("--service", "slow"), "slow: it has to stop first and may need more than 55s")
        with stage.moving("books", 1, 0, 0, 1), stage.moving("slow", 0, 1, 0, 0):
            stage.apply(1)
    log = (share / "log").read_text().split()
    stage.steps.checked(log == ["start", "end", "start"], f"one writer at a time: {log}")
    stage.swarm.docker("service", "rm", "books", "slow")


def a_replica_comes_back_and_its_move_is_not_repeated(stage: Stage) -> None:
    """The target lacks the image. The restart delay of five minutes does not count."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("a stop-first move to a node that cannot pull the image, under --auto")
    image = import_image(stage, "private:1", without="worker3")
    with crowded_first_worker(stage):
        stage.create_on("worker1", "wiki", "--restart-delay", "5m", image, "sleep", "1000")
        [before] = swarm.placement("wiki")
        with attached(swarm.manager, "private", "--auto", "--allow", "one-replica") as swarmlab:
            swarmlab("rebalance", "set", "cooldown=1s", "drift=1s", "min-age=1s")
            until(lambda: before not in swarm.placement("wiki"), what="the old task stops")
            start = time.monotonic()
            swarm.wait_spread("wiki", 1, 0, 0)
            seconds = time.monotonic() - start
            steps.checked(seconds < 30, f"the replica is back on worker1 after {seconds:.1f} s")
            after = swarm.placement("wiki")
            stage.says(swarmlab("rebalance", "status"), "No such image", "the replica is missing", "wiki to worker3")
            stage.says(swarmlab("doctor", check=False), "a move of wiki to worker3 failed")
            time.sleep(10)  # Ten times the cool-down and the drift. Plans without moves leave no trace to wait for.
            stage.says(swarmlab("rebalance", "plan"), "0 moves", "a move has failed")
            steps.checked(swarm.placement("wiki") == after, "it stays there")
        steps.step("the same with single commands")
        words = ("rebalance", "apply", "--allow", "one-replica")
        stage.says(stage.swarmlab(*words, check=False), "No such image")
        swarm.wait_spread("wiki", 1, 0, 0)
        stage.says(stage.settled_plan(*words[2:]), "0 moves", "a move has failed")
        stage.says(stage.swarmlab("doctor", check=False), "a move of wiki to worker3 failed")
        stage.swarmlab("rebalance", "resume")
        stage.says(stage.settled_plan(*words[2:]), "1 move")
    stage.spec("wiki")
    swarm.docker("service", "rm", "wiki")


def a_replica_comes_back_beside_a_sibling(stage: Stage) -> None:
    swarm, third = stage.swarm, stage.hosts["worker3"]
    stage.steps.step("two tasks move to one node, and the restart policy gives one of them up")
    stage.create("web", 6, "--restart-max-attempts=1", "--restart-delay=1s")
    spec = stage.spec("web")
    with attached(swarm.manager, "sibling", "--auto") as swarmlab:
        until(lambda: "2 of 2 moves made" in swarmlab("rebalance", "status"), what="web has moved")
        before = swarm.placement("web").keys()
        for _ in range(2):
            swarm.wait_spread("web", 2, 2, 2)
            running = swarm.placement("web")
            third.docker("kill", third.docker("ps", "-qlf", "name=web"))
            until(lambda old=running: swarm.placement("web") != old, what="Docker sees the crash")
        until(lambda: swarm.spread("web") in ((3, 2, 1), (2, 3, 1)), what="the replica runs on another node")
    stage.steps.checked(len(before & swarm.placement("web").keys()) == 5, "the five other tasks have stayed")
    stage.steps.checked(stage.spec("web") == spec and not stage.read("web").get("UpdateStatus"), "nothing is left")
    stage.check_nodes_unmarked()
    swarm.docker("service", "rm", "web")


def a_replica_comes_back_to_no_closed_node(stage: Stage) -> None:
    swarm, third = stage.swarm, stage.hosts["worker3"]
    stage.steps.step("the same beside an empty node with the label never, which Docker prefers")
    swarm.docker("node", "update", "--availability=pause", "--label-add=swarmlab.rebalance=never", "worker2")
    with stage.third_worker_drained():
        limit = ("--restart-max-attempts=1", "--restart-delay=1s")
        stage.docker("service", "create", "--name=web", "--replicas=4", *QUICK, *limit, *SLEEP)
        swarm.wait_spread("web", 4, 0, 0)
    spec = stage.spec("web")
    with attached(swarm.manager, "closed", "--auto") as swarmlab:
        until(lambda: "2 of 2 moves made" in swarmlab("rebalance", "status"), what="web has moved")
        before = swarm.placement("web").keys()
        for availability in ("pause", "active"):  # Docker's own restart may take any node.
            swarm.wait_spread("web", 2, 0, 2)
            swarm.docker("node", "update", "--availability", availability, "worker2")
            running = swarm.placement("web")
            third.docker("kill", third.docker("ps", "-qlf", "name=web"))
            until(lambda old=running: swarm.placement("web") != old, what="Docker sees the crash")
        swarm.wait_spread("web", 3, 0, 1)
    stage.steps.checked(len(before & swarm.placement("web").keys()) == 3, "the three other tasks have stayed")
    stage.steps.checked(stage.spec("web") == spec and not stage.read("web").get("UpdateStatus"), "nothing is left")
    swarm.docker("service", "rm", "web")
    swarm.docker("node", "update", "--label-rm=swarmlab.rebalance", "worker2")


def a_kill_after_the_mark_hides_no_stop(stage: Stage) -> None:
    swarm, manager, writes = stage.swarm, stage.swarm.manager, itertools.count()
    stage.steps.step("a node loses a label while it is marked, and swarmlab is killed as it removes the mark")
    stage.docker("node", "update", "--label-add", "disk=ssd", "worker1")
    stage.create_on("worker1", "db", "--constraint", "node.labels.disk==ssd", *SLEEP)
    with stage.third_worker_drained():
        stage.docker(
            "service", "create", "--name=web", "--replicas=2", "--constraint=node.hostname!=worker2", *QUICK, *SLEEP
        )
        swarm.wait_spread("web", 2, 0, 0)
    stage.wait_plan(stage.swarmlab, 1)
    source, path = stage.node("worker1"), manager.home / "relay.sock"

    def on_write(key: str, is_done: bool) -> None:
        if key == source and is_done:
            end(process, signal.SIGKILL) if next(writes) else swarm.docker("node", "update", "--label-rm=disk", source)

    with DockerRelay(path, Path(manager.docker_host.removeprefix("unix://")), on_write).serving():
        own = {"XDG_RUNTIME_DIR": str(manager.home / "killed"), "DOCKER_HOST": f"unix://{path}"}
        process = manager.start(SWARMLAB, "rebalance", "apply", *LOCAL_IMAGES, log="swarmlab.log", env=own)
        until(lambda: process.poll() == -signal.SIGKILL, what="the kill")
    stage.swarmlab("rebalance", "status", check=False)
    stage.says(stage.swarmlab("doctor", check=False), "Docker has stopped a task of db on worker1")
    stage.swarmlab("rebalance", "resume")
    swarm.docker("service", "rm", "web", "db")


def delay_and_monitor_hold(stage: Stage) -> None:
    """On the third worker, the tasks of `shop` fail after 8 s."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("delay and monitor of a service")
    program = ("sh", "-c", "test $(hostname) = worker3 && { sleep 8; exit 1; }; sleep 1000")
    stage.create("shop", 9, *NAMED, "--update-monitor", "60s", "--update-order", "start-first", command=program)
    stage.create("calm", 6, "--update-delay", "15s", "--update-monitor", "1s")
    before = swarm.placement("shop")
    stage.settled_plan()
    stage.says(
        stage.swarmlab("rebalance", "apply", check=False), "within the monitor of 1m", "1 failed, 2 left", "Error"
    )
    steps.checked(len(before.keys() - swarm.placement("shop").keys()) == 1, "one task of shop was replaced")
    until(lambda: sum(swarm.spread("shop")) == 9, what="all replicas of shop run")
    moved = [task for task in swarm.live_tasks("calm") if task["NodeID"] == stage.node("worker3")]
    first, second = sorted(moved, key=lambda task: task["CreatedAt"])
    gap = _to_seconds(second["CreatedAt"]) - _to_seconds(first["Status"]["Timestamp"])
    steps.checked(gap >= 15, f"the second task of calm was created {gap:.1f} s after the first one ran")
    swarm.docker("service", "rm", "shop", "calm")


def _to_seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def _renew_login(stage: Stage, name: str, token: str) -> None:
    """Send the spec as it is with new credentials, as `docker service update --with-registry-auth` does."""
    service = stage.read(name)
    login = base64.urlsafe_b64encode(json.dumps({"username": "user", "password": token}).encode())
    with contextlib.closing(stage.swarm.api()) as client:
        url, version = client._url("/services/{0}/update", name), {"version": service["Version"]["Index"]}
        client._post_json(url, service["Spec"], params=version, headers={"X-Registry-Auth": login}).raise_for_status()


def a_renewed_login_replaces_nothing_unreported(stage: Stage) -> None:
    """With the login first, nothing moves. With the move first, the restart of the moved task is reported."""
    swarm = stage.swarm
    stage.steps.step("a new registry login before a move, and after one")
    stage.create("api", 6)
    _renew_login(stage, "api", "second")
    stage.settled_plan()
    with stage.moving("api", 0, 3, 3, 0):
        stage.says(stage.swarmlab("rebalance", "apply", check=False), "its registry login was renewed")
    swarm.docker("service", "rm", "api")
    stage.create("api", 3)
    with attached(swarm.manager, "login", "--auto") as swarmlab:
        until(lambda: "1 of 1 move made" in swarmlab("rebalance", "status"), what="a task has moved")
        stage.wait_restored("api")
        _renew_login(stage, "api", "second")
        until(lambda: swarmlab.events("task-replaced"), what="the restart is reported")
        [event] = swarmlab.events("task-replaced")
        stage.steps.checked(event["node"] == stage.node("worker3"), event["why"])
    swarm.docker("service", "rm", "api")


def a_task_goes_to_the_planned_node(stage: Stage) -> None:
    """Docker would choose the second worker, which has the fewest tasks, and is nearly full."""
    swarm = stage.swarm
    stage.steps.step("single replicas with reservations")
    memory = json.loads(swarm.docker("node", "inspect", "worker1"))[0]["Description"]["Resources"]["MemoryBytes"]
    for name in ("big1", "big2", "big3"):
        stage.create_on("worker1", name, *SINGLE, "--reserve-memory", str(int(memory * 0.29)), *SLEEP)
    stage.create_on("worker2", "db", "--reserve-memory", str(int(memory * 0.58)), *SLEEP)
    small = ("--replicas", "3", "--constraint", "node.hostname==worker3")
    stage.docker("service", "create", "--name", "small", *QUICK, *small, *SLEEP)
    stage.settled_plan()
    rows = [line.split() for line in stage.swarmlab("rebalance", "apply").splitlines() if line.endswith(" moved")]
    for task, _, target, _ in rows:
        found = [*swarm.placement(task.partition(".")[0]).values()]
        stage.steps.checked(found == [target] == ["worker3"], f"{task} is said to be on {target}, and is on {found}")
    stage.steps.checked(len(rows) == 1, "one task has moved")
    swarm.docker("service", "rm", "big1", "big2", "big3", "db", "small")


def jobs_and_deployments_stay(stage: Stage) -> None:
    """Under --auto. Mounts without local data keep no task."""
    swarm = stage.swarm
    stage.steps.step("jobs, a service with a new label, and mounts without local data")
    stage.create("nightly", 4, "--restart-condition", "none", "--label", "swarm.cronjob.enable=true")
    stage.create("import", 4, "--restart-condition", "on-failure")
    stage.create("shop", 4, "--label", "route=old")
    stage.docker("service", "update", "--detach", "--label-add", "route=new", "shop")
    stage.create("clock", 6, "--mount", "type=bind,src=/etc/localtime,dst=/etc/localtime,ro")
    for host in stage.hosts:  # There is no server. Docker uses a volume that exists, whatever its options.
        host.docker("volume", "create", "www")
    accepted = "--label=swarmlab.rebalance=auto"  # Its moves and its updates stop first.
    stage.create("site", 6, accepted, "--mount", "src=www,dst=/www,volume-opt=type=nfs,volume-opt=device=:/www")
    with contextlib.ExitStack() as stack:
        for name in ("nightly", "import", "shop"):
            stack.enter_context(stage.moving(name, 0, 2, 2, 0))
        swarmlab = stack.enter_context(attached(swarm.manager, "jobs", "--auto"))
        for name in ("clock", "site"):
            swarm.wait_spread(name, 2, 2, 2)
        until(lambda: "no plan" in swarmlab("rebalance", "status"), what="the plans end")
        stage.says(swarmlab("rebalance", "plan"), "nightly: it is a job", "import: it may be a job")
    stage.docker("service", "rollback", "--detach", "shop")
    stage.steps.checked(stage.spec("shop")["Labels"] == {"route": "old"}, "the rollback restores the old label")
    swarm.docker("service", "rm", "nightly", "import", "shop", "clock", "site")


def two_commands_undo_a_move(stage: Stage) -> None:
    """Those of the manual, after `kill -9` of the process."""
    swarm = stage.swarm
    stage.steps.step("a killed move is undone by hand")
    stage.create("web", 6, *SLOW)
    spec = stage.spec("web")
    with attached(swarm.manager, "undone", "--auto") as swarmlab:
        stage.wait_move("web")
        swarmlab.stop(signal.SIGKILL)
    until(lambda: len(swarm.live_tasks("web")) == sum(swarm.spread("web")) == 6, what="Docker has ended its part")
    stage.docker("service", "rollback", "--detach", "web")
    for worker in swarm.workers:
        if "swarmlab.move.source" in swarm.docker("node", "inspect", worker):
            stage.docker("node", "update", "--availability", "active", "--label-rm", "swarmlab.move.source", worker)
    stage.steps.checked(stage.read("web")["Spec"] == spec, "its spec is as before")
    stage.check_nodes_unmarked()
    swarm.docker("service", "rm", "web")


def a_server_that_exits_with_code_0_comes_back(stage: Stage) -> None:
    stage.steps.step("the moved task ends after its monitor, and Docker restarts only after a failure")
    program = "test $(hostname) = worker3 && exec sleep 20; exec sleep 1000"
    stage.create("web", 4, *NAMED, *SLOW, "--restart-condition=on-failure", command=("sh", "-c", program))
    with attached(stage.swarm.manager, "exit", "--auto") as swarmlab:
        until(lambda: stage.swarm.spread("web")[2], what="a task moves")
        stage.swarm.wait_spread("web", 2, 2, 0)
        stage.says(swarmlab("doctor", check=False), "a move of web to worker3 failed")
    stage.swarm.docker("service", "rm", "web")


def a_rollback_to_the_temporary_spec_stops_no_replica(stage: Stage) -> None:
    """The mark stays, so Docker wants to replace all three tasks, and the target has room for one."""
    swarm = stage.swarm
    stage.steps.step("kill -9 at the write of the temporary spec, then a deployment and a rollback that stops first")
    with stage.third_worker_drained():
        there = ("--constraint", "node.hostname!=worker2", "--replicas", "3")
        stage.docker("service", "create", "--name", "web", *there, *QUICK, *SLEEP)
        swarm.wait_spread("web", 3, 0, 0)
    stage.settled_plan()
    spec, key, socket = stage.spec("web"), stage.read("web")["ID"], swarm.manager.home / "rollback.sock"

    def kill(written: str, is_done: bool) -> None:
        if written == key and is_done:
            process.kill()

    with DockerRelay(socket, Path(swarm.docker_host.removeprefix("unix://")), kill).serving():
        environment = {"DOCKER_HOST": f"unix://{socket}", "XDG_RUNTIME_DIR": str(swarm.manager.home)}
        process = swarm.manager.start(
            SWARMLAB, "rebalance", "apply", *LOCAL_IMAGES, log="rollback.log", env=environment
        )
        swarm.wait_spread("web", 2, 0, 1)
    running = swarm.placement("web")
    with contextlib.closing(swarm.api()) as client:
        query = {"version": stage.read("web")["Version"]["Index"]}
        client.post(f"{client.base_url}/services/web/update", params=query, json=spec).raise_for_status()
    stage.docker("service", "rollback", "--detach", "web")
    until(lambda: any(task["Status"].get("Err") for task in swarm.live_tasks("web")), what="a new task finds no node")
    live = {task["ID"] for task in swarm.live_tasks("web") if task["DesiredState"] == "running"}
    stage.steps.checked(running.keys() <= live, "all three replicas keep running")
    stage.swarmlab("rebalance", "status")
    stage.check_nodes_unmarked()
    stage.steps.checked((stage.spec("web"), swarm.placement("web")) == (spec, running), "the next command cleans up")
    swarm.docker("service", "rm", "web")


def moves_of_an_earlier_release_are_repaired(stage: Stage) -> None:
    """And the earlier release writes nothing to a service that this one has left in the middle of a move."""
    for release in (PAUSING_RELEASE, RELEASE_0_3):
        _repair_moves_of(release, stage)


def _repair_moves_of(release: str, stage: Stage) -> None:
    swarm, manager = stage.swarm, stage.swarm.manager
    stage.steps.step(f"kill -9 of {release} in the middle of a move, and the reverse")
    folder = unpack_release(release, manager.home)
    earlier = (sys.executable, "-P", "-m", "swarmlab", "rebalance")
    environment = {"PYTHONPATH": str(folder), "XDG_RUNTIME_DIR": str(manager.home)}
    stage.create("web", 6, *SLOW)
    stage.settled_plan()
    spec, before = stage.spec("web"), swarm.placement("web")
    process = manager.start(*earlier, "apply", log="earlier.log", env=environment)
    stage.wait_move("web")
    end(process, signal.SIGKILL)
    if release == PAUSING_RELEASE:
        nodes = swarm.docker("node", "inspect", *swarm.workers)
        stage.steps.checked("swarmlab.move.paused" in nodes, "it leaves a paused node")
    stage.swarmlab("rebalance", "status")
    stage.check_nodes_unmarked()
    stage.steps.checked(stage.spec("web") == spec, "its spec is as before")
    stage.steps.checked(len(before.keys() - swarm.placement("web").keys()) == 1, "one task has moved")
    with attached(manager, f"after-{release}", "--auto") as swarmlab:
        until(lambda: '"kind":"evict"' in (find_label(stage.read("web")["Spec"]) or ""), what="a move begins")
        swarmlab.stop(signal.SIGKILL)
    left = stage.read("web")["Spec"]
    stage.says(manager.run(*earlier, "status", env=environment, check=False), "only a later release of swarmlab")
    stage.steps.checked(stage.read("web")["Spec"] == left, "the earlier release writes nothing")
    stage.swarmlab("rebalance", "status")
    stage.steps.checked(stage.spec("web") == spec, "this one restores the spec")
    stage.check_nodes_unmarked()
    swarm.docker("service", "rm", "web")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    volumes_of_images_stay,
    a_slow_move_delays_no_other_service,
    a_share_has_one_writer,
    a_replica_comes_back_and_its_move_is_not_repeated,
    a_replica_comes_back_beside_a_sibling,
    a_replica_comes_back_to_no_closed_node,
    a_kill_after_the_mark_hides_no_stop,
    delay_and_monitor_hold,
    a_renewed_login_replaces_nothing_unreported,
    a_task_goes_to_the_planned_node,
    jobs_and_deployments_stay,
    two_commands_undo_a_move,
    a_server_that_exits_with_code_0_comes_back,
    a_rollback_to_the_temporary_spec_stops_no_replica,
    moves_of_an_earlier_release_are_repaired,
)
