"""Queues that see, choose and reserve nodes; timers, dates and notes; strategies that request a round."""

import random
import time
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from swarmlab.api import PluginError
from swarmlab.laboratory.python_run import run_workload
from swarmlab.plugin import HOUR, SECOND, Plan, Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.testing.job_conformance import assert_queue_conforms

POLICIES = Path(__file__).parents[3] / "examples" / "policies"
RACKS = "2x4cpu/16GiB@rack=r1..r2"


@pytest.fixture
def table(tmp_path):
    def write(*rows, columns="count,cpus"):
        lines = [f"job,arrival,lifetime,requested,{columns}", *(f"{job},{row}" for job, row in enumerate(rows))]
        (tmp_path / "jobs.csv").write_text("\n".join(lines))
        return str(tmp_path / "jobs.csv")

    return write


def starts(result):
    return [job.start_seconds for job in result.jobs]


def backfill(turn, **more):
    for job in turn.waiting:
        if not turn.start(job):
            turn.reserve_nodes(job, **more)


def test_a_job_waits_for_one_rack_exactly_as_long_as_its_patience(table):
    jobs = table("0,5,5,2,2", "7,100,100,2,4")
    local, wide = run_workload(jobs, RACKS, queue=str(POLICIES / "patient_locality.py")).jobs
    assert (local.wait_seconds, len(local.nodes.split()), wide.wait_seconds) == (0, 1, 600)


def test_each_model_gets_its_fastest_kind_of_gpu(table):
    jobs = table("0,120,,1,model=bert", "200,120,,1,model=gan", "200,120,,1,model=gan", columns="gpus,labels")
    cluster = "1x4cpu/16GiB/gpu=1@speed=2+1x4cpu/16GiB/gpu=1@speed.bert=4"
    result = run_workload(jobs, cluster, queue=str(POLICIES / "fastest_gpu.py"), plugins=["speed"])
    assert [job.end_seconds - job.start_seconds for job in result.jobs] == [30, 60, 120]


@pytest.mark.parametrize(("hours", "first"), [(11, "bob"), (13, "ada")])
def test_fair_share_halves_the_usage_in_each_half_life(table, hours, first):
    """Ada has used four times as much as Bob, which counts the same after two half-lives."""
    at = hours * 3600
    rows = "0,60,,4,ada", f"{at},60,,1,bob", f"{at + 99},9,,4,ada", f"{at + 99},9,,4,bob"
    result = run_workload(table(*rows, columns="cpus,user"), "1x4cpu/16GiB", queue=str(POLICIES / "fair_share.py"))
    assert min(result.jobs[2:], key=lambda job: job.start_seconds).user == first


@pytest.mark.parametrize("name", ["patient_locality", "fastest_gpu", "fair_share"])
def test_the_policies_are_short_and_pass_the_checks(name):
    assert len((POLICIES / f"{name}.py").read_text().splitlines()) <= 25
    assert_queue_conforms(str(POLICIES / f"{name}.py"), cases=2, checks=["jobs-contract", "jobs-end"])


@pytest.mark.parametrize(
    ("more", "wanted"),
    [
        ({}, [100, 110, 200, 0]),
        ({"within": 105 * SECOND}, [100, 200, 0, 110]),
        ({"resolution": HOUR}, [100, 110, 200, 200]),
    ],
)
def test_a_later_reservation_holds_nodes_too(table, more, wanted):
    jobs = table("0,100,100,1,3", "0,110,110,1,3", *["0,100,100,1,4"] * 2, "0,900,900,1,1", "0,105,105,1,1")
    seen = starts(run_workload(jobs, RACKS, queue=lambda turn: backfill(turn, **more)))[2:]
    assert seen == wanted


class CheckedQueue:
    """Makes random calls, and compares each result with a search over all nodes and times."""

    def __init__(self):
        self.reservations = 0

    def __call__(self, turn):
        self.turn, self.held, rng, size = turn, {}, turn.rng, len(turn.nodes)
        for job in turn.waiting + rng.choices(turn.waiting, k=3):
            order = rng.sample(range(size), rng.choice([size, size, rng.randint(0, size)]))
            if job.started is None and (rng.random() < 0.2 or not self.start(job, order)):
                self.reserve(job, order)
            if turn.running and rng.random() < 0.02:
                turn.preempt(rng.choice(turn.running))
        turn.every(60 * SECOND)

    def free(self):
        nodes = self.turn.nodes
        return np.array([nodes.cpu_free // 10**9, nodes.generic_free("gpu")])

    def room(self, job, at):
        nodes, now = self.turn.nodes, self.turn.now
        free = self.free() + sum(other.data["took"] for other in self.turn.running if now + other.remaining <= at)
        room = np.minimum(free[0] // (job.need.cpus / job.tasks), min(job.priority or job.tasks, job.tasks))
        room = np.minimum(room, free[1]) if job.need.gpus else room
        for other, (begin, end, held) in self.held.items():
            room[held] *= other is job or end <= at or begin >= at + job.remaining
        return room * (nodes.label("node.labels.rack") != job.user)

    def start(self, job, order):
        room, before = self.room(job, self.turn.now), self.free()
        assert self.turn.room(job).tolist() == room.tolist()
        assert self.turn.start(job, on=order) == (room[order].sum() >= job.tasks)
        if job.started is not None:
            self.held.pop(job, None)
            job.data["took"] = before - self.free()
            assert job.nodes.tolist() == np.flatnonzero(job.data["took"][0]).tolist()
            assert set(job.nodes) <= set(order)
            assert room[job.nodes].all()
            assert self.free().min() >= 0
        return job.started is not None

    def reserve(self, job, order):
        turn = self.turn
        self.held.pop(job, None)
        times = {turn.now, *(turn.now + one.remaining for one in turn.running), *(e for _, e, _ in self.held.values())}
        start = next((at for at in sorted(times) if self.room(job, at)[order].sum() >= job.tasks), None)
        assert (turn.reserve_nodes(job, order), job.reserved) == (start is not None, start)
        nodes = []
        if start is not None:
            room = self.room(job, start)
            nodes = [node for place, node in enumerate(order) if room[node] and room[order[:place]].sum() < job.tasks]
            self.held[job] = start, start + job.remaining, nodes
        assert job.nodes.tolist() == sorted(nodes)
        self.reservations = max(self.reservations, len(self.held))


def random_jobs(table, rng, requests):
    """The priority of a job is its limit per node, and its user the rack that it avoids."""
    rows = []
    for job in range(24):
        lifetime, most, rack = rng.choice([30, 60, 120]), rng.randrange(3), rng.choice(["r1", "r2", "no", "no"])
        times = f"{job // 4 * 30},{lifetime},{lifetime * rng.choice(requests)}"
        size = f"{rng.randint(1, 4)},{rng.randint(1, 4)},{rng.randrange(2)}"
        rows.append(f"{times},{size},{most},{most},{rack},node.labels.rack!={rack}")
    return table(*rows, columns="count,cpus,gpus,max_replicas,priority,user,constraints")


MIXED = "3x4cpu/16GiB/gpu=2@rack=r1..r3+2x6cpu/16GiB/gpu=1@rack=r1..r2"


@pytest.mark.long
@pytest.mark.search(3)
def test_starts_and_reservations_equal_a_plain_search(seed, table):
    """So no node is overbooked, no reservation is broken, and none begins later than it must."""
    queue, jobs = CheckedQueue(), random_jobs(table, random.Random(seed), [1, 1, 3])
    strategy = ("spread", "binpack", "random")[seed % 3]
    result = run_workload(jobs, MIXED, strategy, queue=queue, seed=seed, plugins=["speed"] * (seed % 2))
    assert queue.reservations > 2
    assert all(job.end_seconds or job.job in result.rejected_jobs for job in result.jobs)


@pytest.mark.search(2)
def test_the_first_job_starts_no_later_than_its_reservation(seed, table):
    promises, kept = {}, {}

    def queue(turn):
        for job in turn.waiting:
            turn.reserve_nodes(job)
            promises.setdefault(job.name, job.reserved)
            if job.reserved == turn.now and turn.start(job, on=job.nodes):
                kept[job.name] = job.started <= promises[job.name]
            if job is not next(iter(turn.waiting), None):
                del promises[job.name]  # An earlier job may move into its time.

    result = run_workload(random_jobs(table, random.Random(seed), [1, 2]), MIXED, queue=queue)
    assert kept == {job.job: True for job in result.jobs if job.job not in result.rejected_jobs}


def test_victims_are_those_on_the_chosen_nodes(table):
    def queue(turn):
        for job in turn.waiting:
            turn.start(job, turn.running if job.name == "2" else (), on=[min(int(job.name), 1)])

    result = run_workload(table("0,100,,1,4", "0,100,,1,4", "5,10,,1,4"), RACKS, queue=queue)
    assert [job.preemptions for job in result.jobs] == [0, 1, 0]


def test_chosen_nodes_hold_beside_a_reservation_of_sums(table):
    """Job 3 would delay job 2 on its only node, and must not evade to the other one."""

    def queue(turn):
        for job in turn.waiting:
            if not turn.start(job, on=[int(job.name == "1")]) and job.name == "2":
                turn.reserve(job)

    jobs = table("0,100,100,1,3", "0,900,900,1,3", "0,10,10,1,4", "0,500,500,1,1")
    assert starts(run_workload(jobs, RACKS, queue=queue)) == [0, 0, 100, 110]


def test_unequal_tasks_start_where_they_fit_and_reserve_as_the_largest(tmp_path):
    (tmp_path / "jobs.csv").write_text("job,arrival,lifetime,cpus\n1,0,9,3\n1,0,9,1\n")

    def queue(turn):
        [job] = turn.waiting
        assert (turn.reserve_nodes(job), job.nodes.tolist()) == (True, [0, 1])
        assert (turn.start(job, on=[1]), job.nodes.tolist()) == (True, [1])

    assert starts(run_workload(tmp_path / "jobs.csv", RACKS, queue=queue)) == [0]


def test_reservations_follow_failures_and_need_no_requests():
    def queue(turn):
        backfill(turn)
        assert all(turn.nodes.ready[job.nodes].all() for job in turn.waiting)

    workload = (
        "poisson:rate=60/h,tasks=30,cpu=3,lifetime=10m | jobs | machines:2x4cpu/16GiB | failures:mtbf=20m,mttr=5m"
    )
    result = run_workload(workload, queue=queue)
    assert any(job.restarts for job in result.jobs)
    assert all(job.end_seconds for job in result.jobs)


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (
            lambda turn, job: turn.start(job, on=[True]),
            "wanted: a mask of 2 booleans, or different indexes from 0 to 1",
        ),
        *((lambda turn, job, on=on: turn.start(job, on=on), "on=") for on in ([2], [-1], [1, 1], ["a"], 1, [0.5], {0})),
        (lambda turn, job: (turn.reserve(job), turn.reserve_nodes(job)), "one kind of reservations"),
        (lambda turn, job: (turn.reserve_nodes(job), turn.reserve(job)), "one kind of reservations"),
        (lambda turn, job: turn.reserve_nodes(job, resolution=0), "resolution=0"),
        (lambda turn, job: turn.room(job.name), "is no job"),
        (lambda turn, job: turn.at(600 * SECOND), "wanted: an instant"),
        (lambda turn, job: [turn.note(number) for number in range(101)], "at most 100"),
    ],
)
def test_wrong_calls_say_what_is_wanted(table, call, error):
    with pytest.raises(PluginError, match=error):
        run_workload(table("0,9,9,1,1"), RACKS, queue=lambda turn: call(turn, turn.waiting[0]))


@pytest.mark.parametrize("cluster", ["1x4cpu/16GiB", RACKS])
def test_each_run_has_its_date_values_notes_and_random_numbers(tmp_path, cluster):
    (tmp_path / "jobs.csv").write_text(
        "job,arrival,lifetime,cpus\n1,2019-03-02T09:30:00,9,1\n2,2019-03-03T10:00:00,9,1"
    )

    def queue(turn):
        turn.data["turns"] = turn.data.get("turns", 0) + 1
        turn.note(f"Turn {turn.data['turns']} on\n{turn.date}")
        turn.note(f"Turn by lot {turn.data.setdefault('lot', turn.rng.random())}")
        turn.start_each(turn.waiting)

    runs = [run_workload(tmp_path / "jobs.csv", cluster, queue=queue, seed=seed) for seed in (1, 1, 2)]
    first, again, other = ([note for note in run.notes if note.startswith("Turn")] for run in runs)
    assert first == again != other
    assert first[::2] == ["Turn 1 on 2019-03-02 09:30:00+00:00", "Turn 2 on 2019-03-03 10:00:00+00:00"]
    assert len(first) == 3


PATIENT = """
from swarmlab.plugin import SECOND, Plan, Strategy

class Patient(Strategy):
    name = "patient"
    end = None

    def place(self, groups, view):
        self.end = self.end or view.now + 600 * SECOND
        return Plan(retry_at=self.end) if view.now < self.end else super().place(groups, view)
"""


@pytest.mark.parametrize("queue", ["", "easy"])
def test_a_strategy_gets_the_round_that_it_requests(table, tmp_path, queue):
    (tmp_path / "patient.py").write_text(PATIENT)
    result = run_workload(table("0,9,9,1,1", "50,9,9,1,1"), RACKS, str(tmp_path / "patient.py"), queue=queue)
    assert starts(result) == [600, 600]


@pytest.mark.parametrize("queue", ["", "fcfs"])
def test_a_strategy_sees_when_each_group_has_arrived(table, tmp_path, queue):
    (tmp_path / "patient.py").write_text(PATIENT.replace("self.end or view.now", "groups[0].arrived"))
    result = run_workload(table("20,9,9,1,1", "1000,9,9,1,1"), RACKS, str(tmp_path / "patient.py"), queue=queue)
    assert [job.wait_seconds for job in result.jobs] == [600, 600]


def test_a_strategy_gets_its_round_for_tasks_without_jobs(tmp_path):
    (tmp_path / "patient.py").write_text(PATIENT)
    result = run_workload("poisson:rate=1/s,tasks=1,lifetime=10s", RACKS, str(tmp_path / "patient.py"))
    assert 610 <= result.metrics["completion_seconds_mean"] < 615


def test_a_live_cluster_refuses_a_queue_for_simulations_at_its_start(tmp_path):
    (tmp_path / "mine.py").write_text((POLICIES / "fair_share.py").read_text() + "is_simulation_only = True")
    with (
        closing(PluginProcess(time.monotonic_ns)) as process,
        pytest.raises(PluginError, match="needs what a live cluster cannot do"),
    ):
        Host.load(queue=str(tmp_path / "mine.py"), watch=process)


@pytest.mark.parametrize(("retry", "error"), [(lambda now: HOUR, "a later instant"), (lambda now: now + 600, "1 ms")])
def test_a_request_for_a_round_is_an_instant_in_nanoseconds(table, monkeypatch, retry, error):
    monkeypatch.setattr("swarmlab.plugin_host.host.MAX_QUICK_TURNS", 10)

    class Hasty(Strategy):
        name = "hasty"

        def place(self, groups, view):
            return Plan(retry_at=retry(view.now))

    with pytest.raises(PluginError, match=error):
        run_workload(table("0,9,9,1,1"), RACKS, Hasty)


@pytest.mark.parametrize("call", ["turn.resize(job, 2)", "turn.start(job, size=2)"])
def test_a_live_cluster_refuses_sizes_at_its_start_without_the_declaration(tmp_path, call):
    (tmp_path / "mine.py").write_text((POLICIES / "fair_share.py").read_text().replace("turn.start(job)", call))
    with closing(PluginProcess(time.monotonic_ns)) as process, pytest.raises(PluginError, match="only in simulations"):
        Host.load(queue=str(tmp_path / "mine.py"), watch=process)


def test_a_request_for_a_round_may_be_a_float(table, tmp_path):
    assert "600 *" in PATIENT
    (tmp_path / "patient.py").write_text(PATIENT.replace("600 *", "600.5 *"))
    assert starts(run_workload(table("0,9,9,1,1"), RACKS, str(tmp_path / "patient.py"))) == [pytest.approx(600.5)]


def test_a_held_job_has_its_labels(table):
    seen = []

    def queue(turn):
        seen.extend(job.labels for job in turn.held + turn.waiting if job.name == "1")
        turn.start_each(turn.waiting)

    run_workload(table("0,9,9,1,,", "0,9,9,1,model=gan,0", columns="cpus,labels,dependencies"), RACKS, queue=queue)
    assert seen == [{"model": "gan"}] * 2
