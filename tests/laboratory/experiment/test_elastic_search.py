"""Random queues resize, start and preempt random jobs."""

import random
from collections import Counter
from itertools import pairwise
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.players import player
from swarmlab.laboratory.experiment.players.elastic_pool import ElasticPoolPlayer
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.trace import amounts
from swarmlab.plugin import hookimpl


def random_queue(seed, seen):
    """Return a queue that adds all that it sees and gets to `seen`."""
    rng = random.Random(seed)

    def describe(turn):
        rooms = [(turn.room(job).tolist(), job.nodes.tolist()) for job in turn.running]
        return (
            turn.free,
            turn.nodes.tasks.tolist(),
            rooms,
            [(job.name, job.size, job.need, job.ran, job.remaining) for job in turn.running + turn.waiting],
        )

    @hookimpl
    def swarmlab_schedule(turn):
        seen.append((turn.now, describe(turn)))
        for _ in range(rng.randrange(8) if len(seen) < 60 else 0):
            job = rng.choice(turn.running + turn.waiting)
            size, before, action = rng.randint(job.min_size, job.max_size), describe(turn), rng.randrange(8)
            on = rng.choice((None, None, [0]))
            if action == 0:
                turn.preempt(job)
            elif action == 1:
                (turn.reserve if seed % 2 else turn.reserve_nodes)(job)
            elif action == 2 and not job.size:
                assert job.size == size if turn.start(job, turn.running, size=size) else describe(turn) == before
            else:
                assert job.size == size if turn.resize(job, size, on) else describe(turn) == before
        turn.start_each(turn.waiting)
        if len(seen) < 60:
            turn.every(23 * api.SECOND)

    return SimpleNamespace(swarmlab_schedule=swarmlab_schedule, is_simulation_only=True)


def random_run(rng, folder, cluster, most_count):
    rows = ["job,user,arrival,lifetime,requested,count,cpus,gpu,min_size,max_size,resize_cost"]
    for job in range(rng.randint(2, 7)):
        count, lifetime = rng.randint(1, most_count), rng.choice((5, 60, 200))
        sizes = f"{rng.randint(1, count)},{rng.randint(count, 9)},3" if not job or rng.random() < 0.8 else ",,"
        times = f"{10 * rng.randrange(9)},{lifetime},{lifetime * rng.randrange(3)}"
        rows.append(f"{job},u{job % 2},{times},{count},{rng.randint(1, 3)},{rng.randrange(2)},{sizes}")
    (folder / "jobs.csv").write_text("\n".join(rows))
    return Run(
        workload=str(folder / "jobs.csv"),
        cluster=cluster,
        queue="fcfs",
        strategy=rng.choice(("spread", "binpack")),
        plugins=("speed",),
        parameters={"speed.exponent": str(rng.choice((0.3, 0.5, 1)))},
        preemption_cost=(rng.choice((0, 2 * api.SECOND)),) * 2,
        metrics=("completion_seconds_mean",),
    )


def check_nodes(cluster, _):
    def on_commit(event):
        for node in event.view.nodes():
            free = Counter(amounts(node.description.resources))
            for task in event.view.tasks_on(node.id):
                if task.status.state <= api.TaskState.RUNNING:
                    free.subtract(amounts(task.spec.resources.reservations))
            assert min(free.values()) >= 0

    cluster.subscribe(on_commit)


def work_done(result, job):
    """Return bounds of the lifetime that the periods of a job have worked off. They are equal without lost time."""
    periods = [period for period in result.periods if period.job == job.job]
    assert all(one.end_seconds <= other.start_seconds for one, other in pairwise(periods))
    exponent = float(result.run.parameters["speed.exponent"])
    speeds = [(period.cpus / job.cpus) ** exponent for period in periods]
    gross = sum(speed * (one.end_seconds - one.start_seconds) for one, speed in zip(periods, speeds, strict=True))
    return gross - job.lost_seconds * max(speeds), gross - job.lost_seconds * min(speeds)


@pytest.mark.search(8)
def test_no_node_is_overbooked_and_work_is_conserved(seed, tmp_path):
    rng = random.Random(seed)
    run = random_run(rng, tmp_path, "3x4cpu/8GiB/gpu=2", 3)
    if is_free := rng.random() < 0.5:
        run = replace(run, workload=f"{run.workload} | elastic:max=9", preemption_cost=(0, 0))
    if has_failures := rng.random() < 0.3:
        steps = f"machines:{run.cluster} | failures:mtbf=3m,mttr=20s,span=10m"
        run = replace(run, workload=f"{run.workload} | {steps}", cluster="", seed=seed)
    result = simulate(run, queue=random_queue(seed, []), watch=check_nodes)
    for job in result.jobs:
        if job.end_seconds is None and has_failures:
            continue  # A machine may be down for good.
        least, most = work_done(result, job)
        assert least - 1e-6 <= job.run_seconds <= most + 1e-6
        assert job.lost_seconds == (0 if is_free else 3 * job.resizes + run.preemption_cost[0] / 1e9 * job.preemptions)


@pytest.mark.search(8)
def test_the_pool_equals_the_full_simulation(seed, tmp_path, monkeypatch):
    rng, pools = random.Random(seed), []
    run = random_run(rng, tmp_path, "1x12cpu/8GiB/gpu=6", 1)
    run = replace(run, checkpoint=rng.choice((0, 7 * api.SECOND)), horizon=rng.choice((0, 0, 100 * api.SECOND)))
    run = replace(run, period_tables=True)
    monkeypatch.setattr(player, "ElasticPoolPlayer", lambda *given: pools.append(1) or ElasticPoolPlayer(*given))
    pool = simulate(run, queue=random_queue(seed, in_pool := []))
    full = simulate(run, queue=random_queue(seed, in_full := []), watch=check_nodes)
    assert len(pools) == 1
    assert in_pool == in_full
    assert (pool.jobs, pool.periods, pool.users, pool.log_sha256) == (
        full.jobs,
        full.periods,
        full.users,
        full.log_sha256,
    )
    assert sorted(pool.task_periods, key=str) == sorted(full.task_periods, key=str)
    assert pool.metrics | dict.fromkeys(ADVISORY) == full.metrics | dict.fromkeys(ADVISORY)


@pytest.mark.search(6)
def test_sizes_dependencies_cancellations_and_sleep_together(seed, tmp_path):
    rng = random.Random(seed)
    run = random_run(rng, tmp_path, f"3x4cpu/8GiB/gpu=2@boot_time={rng.choice((0, 10, 90))}s", 3)
    head, *rows = (tmp_path / "jobs.csv").read_text().splitlines()
    needs = {str(job): str(rng.randrange(job)) for job in range(1, len(rows)) if rng.random() < 0.5}
    rows = [f"{row},{needs.get(str(job), '')},{rng.choice(('', '', 10, 60))}" for job, row in enumerate(rows)]
    (tmp_path / "jobs.csv").write_text("\n".join([f"{head},dependencies,cancel_after", *rows]))
    parameters = {**run.parameters, "sleep.idle_seconds": rng.choice(("0", "10"))}
    run = replace(run, plugins=("speed", "sleep", "power"), parameters=parameters)
    result = simulate(run, queue=random_queue(seed, []), watch=check_nodes)
    jobs = {job.job: job for job in result.jobs}
    for job in result.jobs:
        if job.cancelled_seconds is not None:
            assert job.start_seconds is None
            continue
        least, most = work_done(result, job)
        assert least - 1e-6 <= job.run_seconds <= most + 1e-6
        assert job.job not in needs or jobs[needs[job.job]].end_seconds <= job.start_seconds
    joules = sum((10 * one.cpus + 300 * one.gpus) * (one.end_seconds - one.start_seconds) for one in result.periods)
    assert result.metrics["energy_kwh"] == pytest.approx(joules / 3.6e6)
