"""Queues in a cluster with orchestrators and agents: the jobs are services, and victims need time to stop."""

import random

import pytest
from scheduling.scheduler.queue.job_cluster import JobCluster
from support.suite.size_limits import CUTS, SAMPLES, SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.plugin import Plan, Strategy
from swarmlab.scheduling.facts.pending_causes import find_queue_place
from swarmlab.scheduling.scheduler.queue.turn_draft import MAX_JOB_PREEMPTIONS

ON_FAILURE = api.RestartPolicy(condition=api.RestartCondition.ON_FAILURE, delay=api.seconds(5), max_attempts=1)
SERVICE = {"replicated": api.ReplicatedService(1)}


def a_queue(tmp_path, *lines):
    path = tmp_path / "mine.py"
    head = "from swarmlab.plugin import *\n\n@hookimpl\ndef swarmlab_schedule(turn):\n"
    path.write_text(head + "".join(f"    {line}\n" for line in lines))
    return str(path)


@pytest.mark.parametrize(("queue", "is_passed"), [("easy", True), ("conservative", True), ("fcfs", False)])
def test_a_short_job_passes_a_blocked_one_and_does_not_delay_it(queue, is_passed):
    cluster = JobCluster(queue, 2, 2)
    cluster.submit("first", 100, tasks=3, gang="true", runtime="102s")
    cluster.submit("wide", 10, tasks=4, gang="true", runtime="20s")
    cluster.submit("long", 200, runtime="210s")
    cluster.submit("short", 30, runtime="40s")
    cluster.run(400)
    assert (cluster.starts["short"][0] < 3) is is_passed
    assert cluster.starts["wide"] == [pytest.approx(101, abs=1)] * 4
    assert cluster.starts["long"][0] > 110
    assert {state for name in cluster.services for state in cluster.states(name)} == {"COMPLETE"}


def test_each_job_says_where_it_stands():
    cluster = JobCluster("easy", 2, 2)
    cluster.submit("first", 100, tasks=3, gang="true", runtime="2m")
    cluster.submit("wide", 10, tasks=4, gang="true")
    cluster.submit("long", 200, runtime="1h")
    cluster.submit("huge", 1, cpus=5)
    cluster.submit("many", 1, cpus=2, tasks=25)
    assert cluster.reason("wide") == "first in the queue; expected at 00:02:01 UTC; capacity for 1 of 4 tasks"
    assert cluster.reason("long") == "second in the queue; the capacity is reserved for wide"
    assert cluster.reason("huge").startswith("not in the queue, since even without other jobs there is no suitable")
    reasons = [task.status.err for task in cluster.tasks("many")]
    assert reasons[0] == "third in the queue; no suitable node (insufficient resources on 2 nodes)"
    assert (reasons[17][:17], set(reasons[18:])) == ("20th in the queue", {"in the queue, after 20 or more"})
    assert [find_queue_place(task) for task in cluster.tasks("many")] == [*range(3, 21), *[21] * 7]
    assert cluster.sim.manager._scheduler.count_pending() == {"turn": 31}
    found = cluster.explain(cluster.tasks("long")[0])
    assert (found.verdict, found.summary) == ("throttled", cluster.reason("long"))


@pytest.mark.parametrize("strategy", ["spread", "binpack"])
def test_a_reservation_holds_room_on_nodes(strategy):
    """By sums, there is a spare CPU beside the reservation. Only that of w2 is really spare."""
    cluster = JobCluster("easy", 4, 4, strategy=strategy)
    cluster.submit("soon", 50, cpus=3, runtime="1m", constraints=["node.hostname==w1"])
    cluster.submit("late", 500, cpus=3, runtime="10m")
    cluster.submit("whole", 10, cpus=4, runtime="1m")
    cluster.submit("spare", 300, tasks=2, runtime="10m")
    assert cluster.states("spare") == ["RUNNING", "PENDING"]
    assert cluster.reason("spare") == "second in the queue; the capacity is reserved for whole.0"
    cluster.run(55)
    assert cluster.starts["whole"] == [pytest.approx(51, abs=1)]


@pytest.mark.parametrize("queue", ["easy", "fcfs", "sjf", "srtf", "priority", "conservative"])
@pytest.mark.parametrize(
    "misfit",
    [
        {"cpus": 3},
        {"constraints": ["node.labels.gpu==yes"]},
        {"cpus": 1.5, "tasks": 2, "gang": "true", "constraints": ["node.hostname==w1"]},
    ],
)
def test_a_job_that_can_never_start_holds_up_no_other(queue, misfit):
    cluster = JobCluster(queue, 2, 2)
    cluster.submit("before", 100, cpus=2, runtime="10m")
    cluster.submit("misfit", 1, runtime="1s", priority=9, **misfit)
    cluster.submit("after", 100, cpus=2, runtime="10m")
    cluster.run(5)
    assert (cluster.states("before"), cluster.states("after")) == (["RUNNING"], ["RUNNING"])
    assert cluster.reason("misfit").startswith("not in the queue, since even without other jobs there is")


def test_a_job_that_is_created_again_waits_for_the_old_task_and_has_a_new_budget():
    cluster = JobCluster("priority", 2)
    cluster.submit("low", 1000, grace=2)
    for number in range(MAX_JOB_PREEMPTIONS):
        cluster.submit(f"urgent{number}", 1, cpus=2, priority=1)
        cluster.run(5)
    cluster.remove("low")
    cluster.submit("low", 1000, grace=2)
    assert cluster.reason("low").endswith("waits until low.0 has stopped")
    cluster.run(5)
    cluster.submit("last", 10, cpus=2, priority=1)
    assert cluster.stopped == {"low": MAX_JOB_PREEMPTIONS + 1}


def test_a_job_beyond_its_request_keeps_the_reservation_near():
    cluster = JobCluster("easy", 2)
    cluster.submit("slow", 30, runtime="10s")
    cluster.submit("wide", 5, cpus=2, runtime="10s")
    cluster.submit("long", 500, runtime="10m")
    cluster.run(35)
    assert cluster.starts["wide"] == [pytest.approx(31, abs=1)]


def crowded(queue="priority", **more):
    """Return a full cluster whose jobs need 20 s to stop."""
    cluster = JobCluster(queue, 4, **more)
    cluster.submit("big", 100, cpus=2, grace=20)
    cluster.submit("one", 100, grace=20)
    cluster.submit("two", 100, grace=20, priority=5)
    return cluster


@pytest.mark.parametrize("kills", [pytest.param(0, marks=pytest.mark.long), 1, pytest.param(2, marks=pytest.mark.long)])
def test_an_urgent_job_displaces_the_fewest_victims_which_later_finish(kills):
    cluster = crowded(managers=3)
    cluster.submit("urgent", 10, cpus=2, priority=9)
    assert cluster.reason("urgent") == "capacity on w1 is reserved for it; waits until big.0 has stopped"
    assert cluster.reason("big").startswith("first in the queue; preempted by urgent.0")
    assert cluster.explain(cluster.tasks("big")[0]).summary.startswith("preempted by urgent.0, and has its grace")
    for _ in range(kills):
        cluster.sim.managers.crash_leader()
        cluster.sim.managers.wait_for_leader()
        cluster.sim.managers.start_all()
        cluster.run(1)
    cluster.run(300)
    assert cluster.stopped == {"big": 1}
    assert cluster.states("big") == ["SHUTDOWN", "COMPLETE"]
    assert cluster.starts["big"][1] > cluster.starts["urgent"][0] + 10
    assert cluster.explain(cluster.tasks("big")[0]).summary == "ended as SHUTDOWN on w1: preempted by urgent.0"
    assert [cluster.states(name) for name in ("one", "two", "urgent")] == [["COMPLETE"]] * 3


def test_held_room_goes_to_no_service_and_other_nodes_go_on():
    cluster = JobCluster("priority", 4, 1)
    cluster.submit("victim", 100, cpus=3, grace=20)
    cluster.submit("urgent", 50, cpus=4, priority=1)
    cluster.submit("web", 1000, mode={"replicated": api.ReplicatedService(2)})
    assert sorted(cluster.states("web")) == ["PENDING", "RUNNING"]
    [waiting] = [task for task in cluster.tasks("web") if not task.node_id]
    assert "capacity is reserved for job urgent.0 on 1 node" in cluster.explain(waiting).summary
    cluster.run(25)
    assert cluster.states("urgent") == ["RUNNING"]


def test_a_second_urgent_job_counts_on_the_room_that_becomes_free():
    cluster = crowded()
    cluster.submit("urgent", 10, cpus=2, priority=9)
    cluster.remove("urgent")
    cluster.submit("first", 10, priority=9)
    cluster.submit("second", 10, priority=9)
    cluster.run(25)
    assert (cluster.stopped, cluster.states("first"), cluster.states("second")) == ({"big": 1}, *[["RUNNING"]] * 2)


def test_held_room_on_a_lost_node_is_released():
    cluster = JobCluster("priority", 2, 2)
    cluster.submit("low", 100, cpus=2, tasks=2, grace=60, restart=ON_FAILURE)
    cluster.submit("urgent", 10, cpus=2, priority=1)
    cluster.sim.kill_worker(cluster.reason("urgent").split()[2])
    cluster.run(400)
    assert cluster.states("urgent") == ["COMPLETE"]
    assert cluster.states("low").count("COMPLETE") == 2


def test_a_preemption_uses_no_restart():
    cluster = JobCluster("priority", 1)
    cluster.submit("low", 10, restart=ON_FAILURE, exit_code=1)
    cluster.submit("urgent", 1, priority=1)
    cluster.run(60)
    assert cluster.states("low")[-2:] == ["FAILED", "FAILED"]
    assert len(cluster.starts["low"]) == 3


def test_a_gang_that_loses_a_node_stops_and_starts_again_whole():
    cluster = JobCluster("fcfs", 1, 1, 1)
    cluster.submit("gang", 100, tasks=2, gang="true", restart=ON_FAILURE)
    cluster.sim.kill_worker(api.node_name(cluster.sim.view.node(cluster.tasks("gang")[0].node_id)))
    cluster.run(200)
    first, _, again, other = cluster.starts["gang"]
    assert (again, cluster.states("gang").count("COMPLETE")) == (other, 2)
    assert again > first + 15


def test_a_gang_with_fewer_tasks_at_a_time_is_single_jobs():
    cluster = JobCluster("fcfs", 4)
    cluster.submit("array", 10, tasks=5, at_once=2, gang="true")
    cluster.run(40)
    assert (cluster.states("array"), cluster.stopped) == (["COMPLETE"] * 5, {})


def test_a_turn_has_a_limited_number_of_equal_jobs(tmp_path):
    cluster = JobCluster(
        a_queue(tmp_path, "assert len(turn.waiting) <= 100", "list(map(turn.start, turn.waiting))"), 1, strict=True
    )
    cluster.submit("array", 10, cpus=0.004, tasks=260)
    assert len(cluster.starts["array"]) == 250


def test_a_new_leader_knows_arrivals_and_the_time_run(tmp_path):
    seen = tmp_path / "seen"
    lines = (
        "for job in turn.waiting: turn.start(job, [other for other in turn.running if other.priority < job.priority])",
        "jobs = [(job.name, job.user, job.queue, job.arrived, job.ran) for job in turn.waiting]",
        f"with open({str(seen)!r}, 'w') as file: file.write(repr(jobs))",
    )
    cluster = JobCluster(a_queue(tmp_path, *lines), 1)
    cluster.submit("low", 100, user="ada", queue="batch")
    cluster.run(29.5)
    cluster.submit("urgent", 100, priority=1)
    cluster.submit("last", 1)
    cluster.run(5)
    before = seen.read_text()
    assert f"('low.0', 'ada', 'batch', {cluster.begun}, 30000000000), ('last.0'" in before
    seen.unlink()
    cluster.host.registry.hooks = cluster.host.clone().hooks
    cluster.sim.managers.crash_leader()
    cluster.sim.managers.start_all()
    cluster.run(5)
    assert seen.read_text() == before


def test_the_budget_of_the_cluster_holds_for_a_new_leader_and_ends_by_itself():
    cluster = JobCluster("priority", 2, preemption_budget=1)
    cluster.submit("low", 2000, tasks=2)
    cluster.submit("urgent", 1000, tasks=2, priority=1)
    cluster.sim.managers.crash_leader()
    cluster.sim.managers.start_all()
    cluster.run(590)
    assert cluster.stopped == {"low": 1}
    assert cluster.reason("urgent").endswith("the budget of preemptions is used up")
    cluster.run(20)
    assert (cluster.stopped, cluster.states("urgent")) == ({"low": 2}, ["RUNNING"] * 2)


def test_one_job_is_not_preempted_without_end(tmp_path):
    lines = "for job in turn.running: turn.preempt(job)", "for job in turn.waiting: turn.start(job)"
    cluster = JobCluster(a_queue(tmp_path, *lines), 1)
    cluster.submit("both", 60, tasks=2)
    cluster.run(200)
    assert 0 < cluster.stopped["both"] <= 2 * MAX_JOB_PREEMPTIONS
    assert cluster.states("both").count("COMPLETE") == 2


def test_after_a_fault_jobs_start_as_they_fit_and_nothing_is_preempted(tmp_path):
    cluster = JobCluster(a_queue(tmp_path, "for job in turn.running: turn.preempt(job)", "1 / 0"), 2)
    cluster.submit("first", 20)
    cluster.submit("wide", 20, cpus=2)
    cluster.submit("small", 20)
    assert (cluster.states("first"), cluster.states("small")) == (["RUNNING"], ["RUNNING"])
    assert cluster.reason("wide").endswith("the queue mine has failed, so each job starts when it fits")
    cluster.run(60)
    assert (cluster.stopped, cluster.states("wide")) == ({}, ["COMPLETE"])


def test_a_timer_that_fires_late_is_still_a_multiple(tmp_path):
    cluster = JobCluster(a_queue(tmp_path, "if turn.every(MINUTE): list(map(turn.start, turn.waiting))"), 1)
    cluster.run(58.93)  # The round of this job is 20 ms before the minute, and the next one 50 ms later.
    cluster.submit("job", 5)
    assert cluster.starts["job"] == [pytest.approx(59.03, abs=0.001)]


def test_without_a_queue_higher_priorities_are_placed_first():
    cluster = JobCluster("", 1)
    cluster.submit("busy", 5)
    cluster.submit("low", 1000, mode=SERVICE)
    cluster.submit("high", 1000, mode=SERVICE, priority=3)
    cluster.run(10)
    assert (cluster.states("low"), cluster.states("high")) == (["PENDING"], ["RUNNING"])


@pytest.mark.parametrize("text", ["high", "1.5", "", "\u0661", "9" * 5000])
def test_a_priority_is_a_whole_number(text):
    with pytest.raises(api.InvalidSpec, match=r"label swarmlab.priority: '.*', wanted: a whole number from"):
        JobCluster("", 1).submit("job", 1, priority=text)


RANDOM_QUEUE = (
    "import random",
    "rng = random.Random(turn.now)",
    "for job in rng.sample(turn.waiting + turn.running, len(turn.waiting + turn.running)):",
    "    others = rng.sample(turn.running, min(len(turn.running), rng.randrange(3)))",
    "    rng.choice([turn.start, turn.reserve, turn.preempt, lambda job: turn.start(job, others)])(job)",
    "turn.every(20 * SECOND)",
    "assert rng.random() > 0.1",
)


@pytest.mark.long
@pytest.mark.search(6)
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_no_job_is_lost_or_runs_in_part_whatever_fails(seed, tmp_path):
    """`SimCluster` checks that no node is overbooked, and `JobCluster` that no slot runs twice."""
    rng = random.Random(seed)
    queue = rng.choice(["easy", "conservative", "priority", "srtf", "drf", *[a_queue(tmp_path, *RANDOM_QUEUE)] * 3])
    cluster = JobCluster(queue, 4, 2, 2, managers=rng.choice([1, 1, 3]), seed=seed, preemption_budget=30)
    restart = api.RestartPolicy(condition=api.RestartCondition.ON_FAILURE, delay=api.seconds(2))
    sizes = {}
    for number in range(12):
        name, seconds, tasks = f"j{number}", rng.randrange(1, 40), rng.randrange(1, 4)
        labels = {"gang": rng.random() < 0.5, "priority": rng.randrange(3), "runtime": f"{rng.randrange(1, 60)}s"}
        cluster.submit(name, seconds, rng.choice([1, 2]), tasks, grace=rng.choice([0.1, 8]), restart=restart, **labels)
        sizes[name] = tasks
        cluster.run(rng.choice([0, 0.05, 3]))
        match rng.randrange(8):
            case 0:
                cluster.sim.managers.wait_for_leader()
                cluster.sim.managers.crash_leader()
                cluster.sim.managers.start_all()
            case 1:
                worker = rng.choice(cluster.sim.workers).name
                cluster.sim.kill_worker(worker)
                cluster.run(rng.choice([1, 25]))
                cluster.sim.start_worker(worker)
            case 2:
                cluster.remove(rng.choice(sorted(cluster.services)))

    def is_done():
        return all(cluster.states(name).count("COMPLETE") >= sizes[name] for name in cluster.services)

    while not is_done():
        assert cluster.now < 5000, {name: (cluster.states(name), cluster.reason(name)) for name in cluster.services}
        cluster.run(20)
    for name in cluster.services:
        assert sorted({task.slot for task in cluster.tasks(name)}) == list(range(sizes[name]))
    assert not [task for task in cluster.sim.view.tasks() if task.status.state <= api.TaskState.RUNNING]


def test_a_live_queue_chooses_and_reserves_nodes(tmp_path):
    lines = "on = turn.nodes.label('node.hostname') == job.labels['swarmlab.user']", "turn.note('hello')"
    lines += ("turn.at(job.arrived + 5 * SECOND) and (turn.start(job, on=on) or turn.reserve_nodes(job, on))",)
    cluster = JobCluster(a_queue(tmp_path, "for job in turn.waiting:", *(f"    {line}" for line in lines)), 2, 2)
    for name, cpus, runtime in (("first", 1, "1m"), ("whole", 2, "1m"), ("long", 1, "1h")):
        for node in ("w1", "w2"):
            cluster.submit(f"{name}-{node}", 50, cpus, runtime=runtime, user=node)
    cluster.run(10)
    assert cluster.reason("whole-w2").startswith("second in the queue; expected at 00:01:06 UTC")
    assert cluster.reason("long-w2").endswith("the capacity is reserved for whole-w2.0")
    cluster.run(100)
    assert [cluster.starts[f"{name}-w2"][0] for name in ("first", "whole", "long")] == pytest.approx(
        [6, 56, 106], abs=2
    )
    for name in cluster.services:
        assert api.node_name(cluster.sim.view.node(cluster.tasks(name)[0].node_id)) == name[-2:]
    assert cluster.host.notes == ["hello"]


def test_a_live_strategy_gets_the_round_that_it_requests():
    class Patient(Strategy):
        name, end = "patient", 0

        def place(self, groups, view):
            self.end = self.end or view.now + 20 * api.SECOND
            return Plan(retry_at=self.end) if view.now < self.end else super().place(groups, view)

    cluster = JobCluster("", 2, strategy=Patient)
    cluster.submit("web", 100, mode=SERVICE)
    cluster.run(30)
    assert cluster.starts["web"] == [pytest.approx(20, abs=0.5)]


IN_TURN = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_filter(task, node, cluster):
    has_leader = any(other.count(task.service) for other in cluster.nodes)
    return task.service != "urgent" or node.name == ("w2" if has_leader else "w1")
"""


@pytest.mark.parametrize("strategy", ["spread", "kube"])
@pytest.mark.parametrize("victims", [0, 4])
def test_a_gang_starts_on_nodes_that_a_filter_opens_for_it(strategy, victims, tmp_path):
    (tmp_path / "in_turn.py").write_text(IN_TURN)
    cluster = JobCluster("priority", 2, 2, strategy=strategy, plugins=[str(tmp_path / "in_turn.py")])
    if victims:
        cluster.submit("low", 500, tasks=victims)
    cluster.submit("urgent", 100, tasks=2, gang="true", priority=10)
    cluster.run(20)
    assert cluster.states("urgent") == ["RUNNING"] * 2
    assert len({task.node_id for task in cluster.tasks("urgent")}) == 2
