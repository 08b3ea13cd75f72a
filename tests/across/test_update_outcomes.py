"""How updates end: blocked ones say so, one-shot tasks complete theirs, and a recreation mixes no versions."""

import json
import re

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection import convergence
from swarmlab.scheduling.facts.data_nodes import FOLLOWS_DOCKER

VOLUME = "--mount src=rows,dst=/data"
EXCLUDE = "service update --constraint-add node.hostname!=w1 db"
FILL = "service create --name big --reserve-cpu 3 --constraint node.hostname==w1"
GROW = "service update --reserve-cpu 2 db"


@pytest.fixture(autouse=True)
def _without_patience(monkeypatch):
    monkeypatch.setattr(convergence, "_BLOCKED_SECONDS", 0)


def show(cluster):
    return cluster.type("service ls --filter name=db --format {{.Replicas}}").strip()


def wait(cluster):
    """Return what --wait makes of the present state. No virtual time passes during a command."""
    return cluster.run("service scale --wait --timeout 1ms db=1")


@pytest.mark.parametrize(
    ("flags", "lines", "shown", "code", "reason"),
    [
        (VOLUME, [EXCLUDE], "1/1 (update blocked)", 1, "w1 does not hold"),
        (VOLUME, ["node drain w1"], "0/1 (blocked)", 1, "which is drained"),
        (f"{VOLUME} --label swarmlab.return-to-data=1h", ["node drain w1"], "0/1 (blocked)", 3, "for at most 1h"),
        (VOLUME, [f"{FILL} box", GROW], "1/1 (update blocked)", 1, "needs 2 CPUs"),
        (VOLUME, [f"{FILL} --mode replicated-job box", GROW], "1/1 (update blocked)", 3, "needs 2 CPUs"),
        (VOLUME, [f"{FILL} --restart-condition on-failure box", GROW], "1/1 (update blocked)", 1, "needs 2 CPUs"),
        (
            VOLUME,
            [f"{FILL} --update-monitor 1h box", "service update --force big", GROW],
            "1/1 (update blocked)",
            3,
            "2 CPUs",
        ),
        ("--reserve-cpu 9", ["service update --force db"], "0/1", 3, "resources"),
        (VOLUME, [f"{FILL} --stop-grace-period 1h slow", GROW, "service rm big"], "1/1 (update blocked)", 3, "2 CPUs"),
        ("", ["service update --constraint-add node.hostname==w9 db"], "1/1 (update blocked)", 1, "constraints"),
        (
            "",
            ["service update --reserve-cpu 9 --constraint-add node.hostname==w1 db"],
            "1/1 (update blocked)",
            3,
            "resources",
        ),
        (f"{VOLUME} --constraint node.hostname==w9", [], "0/1", 3, "constraints"),
    ],
)
def test_a_blocked_service_is_shown_and_fails_the_wait_if_it_needs_an_operator(
    crowded, flags, lines, shown, code, reason
):
    cluster = crowded(flags)
    cluster.model("big", "slow", stop="1h")
    cluster.type("service ls", *lines)
    [row] = json.loads(cluster.type("service ls --filter name=db -o json"))
    assert (show(cluster), reason in row.get("blocked", "")) == (shown, "blocked" in shown)
    result = wait(cluster)
    assert (result.code, reason in result.err) == (code, True), result.err


def test_a_node_that_is_down_may_return(crowded):
    cluster = crowded(VOLUME)
    cluster.in_server(lambda: cluster.cluster.kill_worker("w1"))
    cluster.pass_time("30s")
    assert (show(cluster), wait(cluster).code) == ("0/1 (blocked)", 3)


@pytest.mark.parametrize("number", range(4))
def test_each_printed_remedy_unblocks_the_update_even_after_it_has_paused(crowded, number):
    cluster = crowded(VOLUME)
    cluster.type(EXCLUDE)
    text = wait(cluster).err.replace("NODE", "w2")
    cluster.pass_time("11m")
    assert show(cluster) == "1/1 (update paused, blocked)"
    labels = [f"service update --label-add {label} db" for label in re.findall(r"swarmlab\.\S+=\S+", text)]
    cluster.type([*re.findall("'swarmlab ([^']+)'", text), *labels][number])
    assert [*cluster.running("db")] in (["w2"], ["w3"])


@pytest.mark.parametrize(
    ("flags", "code", "succeeds"),
    [
        ("--restart-condition none", 0, True),
        ("--restart-condition on-failure --replicas 2 --update-order start-first", 0, True),
        ("--restart-condition none --mode global", 0, True),
        ("--restart-condition none", 1, False),
        ("--restart-condition on-failure --publish 80:80", 0, False),
        ("", 0, False),
    ],
)
@pytest.mark.parametrize("elects", [False, True])
def test_a_migration_that_succeeds_is_not_rolled_back(swarm, flags, code, succeeds, elects):
    cluster = swarm()
    cluster.model("db", "v1", run="1s")
    cluster.model("db", "v2", run="1s", exit_code=code)
    cluster.type(f"service create --name db --update-failure-action rollback --update-monitor 30s {flags} v1")
    cluster.type("service update --image v2 db")
    if elects:
        cluster.in_server(lambda: (cluster.cluster.managers.crash_leader(), cluster.cluster.managers.start_all()))
    cluster.pass_time("1m")
    assert (cluster.service("db").update_status.state is api.UpdateState.COMPLETED) == succeeds
    if succeeds:
        assert "ended with exit code 0" in cluster.run("service update --wait --timeout 1ms db").err


@pytest.mark.parametrize(
    ("flags", "mixes"),
    [
        ("--replicas 5 --update-parallelism 0", False),
        ("--replicas 5 --update-parallelism 5", False),
        ("--mode global --update-parallelism 0", False),
        ("--replicas 5 --update-parallelism 4", True),
    ],
)
def test_an_update_of_all_tasks_at_once_runs_one_version_at_a_time(swarm, flags, mixes):
    cluster, states = swarm(), {}
    for image in ("v1", "v2"):
        cluster.model("db", image, prepare="20s~0.7", stop="2s~0.5")
    cluster.type(f"service create --name db {flags} v1")
    cluster.pass_time("3m")
    count = len(cluster.tasks("db"))

    def watch(event):
        running = (task for task in event.view.tasks() if task.status.state is api.TaskState.RUNNING)
        states[cluster.cluster.elapsed] = sorted(task.spec.container.image for task in running)

    cluster.cluster.subscribe(watch)
    cluster.type("service update --image v2 db")
    cluster.pass_time("5m")
    assert (any(len(set(each)) > 1 for each in states.values()), states[max(states)]) == (mixes, ["v2"] * count)
    short = [at for at, images in states.items() if len(images) < count]
    assert mixes or max(short) - min(short) < 8 * api.SECOND, "the downloads interrupt nothing"


def test_a_global_service_with_a_host_port_stops_first(swarm):
    cluster, flags = swarm(), "--mode global --update-order start-first --publish mode=host,published=80,target=80"
    assert "updates are stop-first" in cluster.run(f"service create --name db {flags} v1").err
    cluster.type("service update --image v2 db")
    assert [task.spec.container.image for task in cluster.tasks("db")] == ["v2"] * 3


def test_doctor_does_not_blame_a_tag_that_was_rolled_back(crowded):
    cluster = crowded(VOLUME)
    cluster.model("db", "misspelled", prepare_fails=1)
    cluster.type("service update --image misspelled db", "service ls", "service rollback db", "node drain w1")
    assert "fail" not in cluster.run("doctor").out


def test_a_gang_is_updated_and_scaled_at_once(swarm):
    cluster = swarm("--plugin gang")
    cluster.type("service create --name db --label swarmlab.gang=g v1", "service update --image v2 --replicas 2 db")
    assert [task.spec.container.image for task in cluster.tasks("db")] == ["v2"] * 2


def test_the_warning_about_capacity_counts_no_completed_task(crowded):
    cluster, flags = crowded("--mount src=rows,dst=/data"), "--reserve-cpu 2 --constraint node.hostname==w1"
    cluster.model("once", "box", run="1s")
    cluster.type(f"service create --name once --mode replicated-job {flags} box")
    cluster.pass_time("10s")
    assert cluster.run("service update --reserve-cpu 3 db").err == ""
    assert "on w1, which has too little free capacity" in cluster.run("service update --reserve-cpu 5 db").err


@pytest.mark.parametrize(
    ("versions", "succeeds"),
    [
        ("done done done", True),
        ("done fails done", True),
        ("serves done", False),
        ("serves done done done", False),
        ("serves fails done", False),
        ("serves misspelled done done", False),
        ("fails done done", False),
        ("done serves done", False),
    ],
)
@pytest.mark.parametrize("condition", ["none", "on-failure"])
def test_only_a_finished_version_makes_a_service_one_shot(swarm, versions, succeeds, condition):
    """A single replica without a history, so that no other task tells what the service is."""
    cluster = swarm(workers=1, history=0)
    cluster.model("db", "done", run="1s")
    cluster.model("db", "fails", run="1s", exit_code=1)
    cluster.model("db", "misspelled", prepare_fails=1)
    first, *later = versions.split()
    cluster.type(f"service create --name db --restart-condition {condition} {first}")
    for image in later:
        cluster.type(f"service update --force --image {image} db")
        cluster.pass_time("10s")
    assert cluster.service("db").update_status.state.name == ("COMPLETED" if succeeds else "PAUSED")


@pytest.mark.parametrize(("run", "seconds", "state"), [("4s", 0, "COMPLETED"), ("20s", 20, "PAUSED")])
def test_a_migration_is_corrected_while_its_retry_runs(swarm, run, seconds, state):
    cluster = swarm(workers=1)
    cluster.model("db", "done", run="1s")
    cluster.model("db", "fails", run=run, exit_code=1)
    cluster.type("service create --name db --restart-condition on-failure --restart-delay 0s done")
    cluster.type("service update --image fails db")
    cluster.pass_time(f"{seconds}s")
    assert cluster.tasks("db")
    cluster.type("service update --image done db")
    assert cluster.service("db").update_status.state.name == state


def test_one_replica_that_has_exited_does_not_make_a_server_one_shot(swarm):
    cluster = swarm()
    for image in ("v1", "v2"):
        cluster.model("db", image, run="1s")
    cluster.type("service create --name db --restart-condition on-failure --update-delay 3s v1")
    cluster.model("db", "v1")
    cluster.type("service scale db=3", "service update --image v2 db")
    assert len(cluster.tasks("db")) == 2


@pytest.mark.parametrize(
    ("condition", "code", "state"), [("none", 1, "PAUSED"), ("on-failure", 1, "PAUSED"), ("none", 0, "COMPLETED")]
)
def test_a_version_that_fails_after_a_long_time_was_a_server(swarm, condition, code, state):
    cluster = swarm(workers=1)
    cluster.model("db", "done", run="1s")
    cluster.model("db", "long", run="11m", exit_code=code)
    cluster.type(f"service create --name db --restart-condition {condition} --restart-delay 1m done")
    cluster.type("service update --image long --restart-delay 40s db")
    cluster.pass_time("11m")
    cluster.type("service update --image done db")
    cluster.pass_time("1m")
    assert cluster.service("db").update_status.state.name == state


def test_a_server_that_once_daemonized_is_a_server_during_a_drain(swarm):
    cluster = swarm()
    cluster.model("db", "done", run="1s")
    cluster.type("service create --name db --restart-condition on-failure done", "service update --image serves db")
    cluster.model("db", "serves", prepare="40s")
    cluster.type(f"node drain {min(cluster.running('db'))}", "service update --image done db")
    assert cluster.service("db").update_status.state is api.UpdateState.PAUSED


@pytest.mark.parametrize("mistake", ["--reserve-cpu 9 done", "misspelled"])
def test_a_version_that_never_started_is_no_evidence(swarm, mistake):
    cluster = swarm(workers=1)
    cluster.model("db", "done", run="1s")
    cluster.model("db", "misspelled", prepare_fails=1)
    cluster.type(f"service create --name db --restart-condition none {mistake}")
    cluster.type("service update --image done --reserve-cpu 1 db", "service update --force db")
    assert cluster.service("db").update_status.state is api.UpdateState.COMPLETED


def test_a_node_that_is_down_counts_for_no_other_reason(swarm):
    cluster = swarm()
    cluster.in_server(lambda: cluster.cluster.kill_worker("w1"))
    cluster.pass_time("30s")
    cluster.type("service create --name db --reserve-cpu 9 v1")
    assert cluster.pending("db") == [
        "no suitable node (insufficient resources on 2 nodes; 1 node not available for new tasks)"
    ]


@pytest.mark.parametrize("mistake", ["--reserve-cpu 9", "--image misspelled"])
def test_a_version_that_cannot_start_leaves_a_migration_one_shot(swarm, mistake):
    cluster = swarm(workers=1, history=0)
    cluster.model("db", "done", run="1s")
    cluster.model("db", "misspelled", prepare_fails=1)
    cluster.type("service create --name db --restart-condition none done", f"service update {mistake} db")
    cluster.pass_time("11m")
    cluster.type("service update --image done --reserve-cpu 1 db")
    assert cluster.service("db").update_status.state is api.UpdateState.COMPLETED


def test_the_failure_of_an_earlier_version_is_no_crash_loop(swarm):
    cluster = swarm(workers=1)
    cluster.model("db", "done", run="1s")
    cluster.model("db", "fails", run="1s", exit_code=1)
    cluster.type("service create --name db --restart-condition none --update-monitor 1m done")
    cluster.type(*(f"service update --image {image} db" for image in ("fails", "serves", "done")))
    assert cluster.service("db").update_status.state is api.UpdateState.PAUSED


def test_a_model_of_docker_has_no_one_shot_service_and_no_job_that_follows_a_volume(crowded):
    cluster = crowded(VOLUME)

    def follow_docker(view, *_):
        stored = view.cluster()
        spec = replace(stored.spec, annotations=api.Annotations("default", {FOLLOWS_DOCKER: "true"}))
        return api.Changes.atomic(api.Update(replace(stored, spec=spec))), None

    cluster.in_server(lambda: cluster.cluster.request_with_retry(follow_docker))
    cluster.model("once", "done", run="1s")
    cluster.type("service create --name once --restart-condition none done", "service update --force once")
    assert cluster.service("once").update_status.state is api.UpdateState.PAUSED
    cluster.type(f"service create --name backup --mode replicated-job {VOLUME} tar")
    assert [*cluster.running("backup")] in (["w2"], ["w3"])
