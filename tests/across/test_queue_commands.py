"""A queue in a cluster: from the command line to the tasks, and what the commands say about them."""

import json
from types import SimpleNamespace

import pytest
from support.command_line import run_command

JOB = "service create --mode replicated-job --name"
BY_USER = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_schedule(turn):
    for job in turn.waiting:
        if (job.user, job.queue) == ("{user}", "day"):
            turn.start(job)
"""
FRAGILE = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_schedule(turn):
    assert "boom.0" not in [job.name for job in turn.waiting]
    for job in turn.waiting:
        turn.start(job, [other for other in turn.running if other.priority < job.priority])
"""


def states(cluster, service):
    return sorted(task["status"]["state"] for task in json.loads(cluster.run(f"service ps {service} -o json").out))


def test_a_file_reads_the_labels_and_can_be_reloaded(swarm, tmp_path):
    file = tmp_path / "by_user.py"
    file.write_text(BY_USER.format(user="ada"))
    cluster = swarm(f"--queue {file}")
    cluster.type(
        *(f"{JOB} {user} --label swarmlab.user={user} --label swarmlab.queue=day any" for user in ("ada", "bob"))
    )
    assert (states(cluster, "ada"), states(cluster, "bob")) == (["running"], ["pending"])
    file.write_text(BY_USER.format(user="bob"))
    cluster.type("plugin reload")
    assert (states(cluster, "ada"), states(cluster, "bob")) == (["running"], ["running"])


def test_all_commands_show_the_places_in_the_queue(swarm):
    cluster = swarm("--queue priority", workers=1)
    cluster.model("train", "any", stop="5m")
    cluster.type(
        f"{JOB} train --replicas 2 --label swarmlab.gang=true --reserve-cpu 2 --stop-grace-period 10m any",
        f"{JOB} urgent --label swarmlab.priority=5 --reserve-cpu 4 any",
        f"{JOB} huge --reserve-cpu 5 any",
    )
    cluster.pass_time("2m")
    held, preempted = (
        "capacity on w1 is reserved for it; waits until train has stopped",
        "first in the queue; preempted by urgent.0",
    )
    assert held in cluster.run("explain urgent.0").out
    assert preempted in cluster.run("explain train").out
    rows = [line.split()[1:3] for line in cluster.run("service ps train").out.splitlines()[1:]]
    assert rows == [["train.0", "any"], ["\\_", "train.0"], ["train.1", "any"], ["\\_", "train.1"]]
    screen = cluster.run("top --once").out
    assert "pending 4" in screen
    assert screen.index("pending: urgent x1: capacity on w1") < screen.index("pending: train x2: first in the queue")
    [finding] = [line for line in cluster.run("doctor -o json").out.splitlines() if "pending for more" in line]
    assert "1 task pending for more than a minute: not in the queue" in finding


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("--preemption-budget 3", "--preemption-budget needs --queue"),
        ("--queue esay", "did you mean easy"),
        ("--plugin queue-easy", "is a queue, wanted: with --queue"),
        ("attach --queue easy", "--queue easy: Docker's managers start each task at once"),
    ],
)
def test_flags_without_an_effect_are_refused(line, text, tmp_path):
    result = run_command(line.split(), tmp_path / "s")
    assert result.code
    assert text in result.err


def test_a_queue_that_works_again_preempts_again(swarm, tmp_path):
    """Three faults open its circuit breaker. The first turn after them may preempt nothing."""
    file = tmp_path / "fragile.py"
    file.write_text(FRAGILE)
    cluster = swarm(f"--queue {file}", workers=1)
    clock = cluster.cluster.events.clock
    cluster.cluster.host.caller.deadlines = SimpleNamespace(now=clock, run=lambda work, _: work())
    cluster.type(f"{JOB} low --reserve-cpu 4 any", f"{JOB} boom --reserve-cpu 4 any")
    cluster.pass_time("30s")
    cluster.type(f"{JOB} high --reserve-cpu 4 --label swarmlab.priority=1 any")
    assert "the queue fragile has failed" in cluster.run("explain high").out
    cluster.type("service rm boom")
    cluster.pass_time("3m")
    assert states(cluster, "high") == ["running"]


def test_a_plan_keeps_the_reservations(swarm):
    cluster = swarm("--queue easy", workers=2)
    cluster.type(
        f"{JOB} train --reserve-cpu 1 --label swarmlab.runtime=10m any",
        f"{JOB} wide --replicas 2 --reserve-cpu 4 --label swarmlab.gang=true --label swarmlab.runtime=1m any",
        f"{JOB} long --reserve-cpu 1 --label swarmlab.runtime=1h any",
        "service create --name other any",
    )
    for change, started in (("other=1", []), ("wide=1", ["long", "wide"])):
        [forecast] = json.loads(cluster.run(f"plan scale {change} -o json").out)
        assert sorted(shift["service_name"] for shift in forecast.get("shifts", ())) == started
