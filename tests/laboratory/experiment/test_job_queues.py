"""Queues: the shipped ones beside other simulators, the calls of a turn, and queues that misbehave."""

import csv
import gzip
import random
from pathlib import Path

import pytest
from support.command_line import run_command
from swarmlab_strategies.queues import QUEUES

from swarmlab.api import HOUR, MINUTE, SECOND, PluginError
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.python_run import run_workload
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.plugin import Scores
from swarmlab.scheduling.scheduler.columns.demand import job_of, occupies_node

ROOT = Path(__file__).parents[3]
LOGS = find_data() / "queues"
HEAD = "job,arrival,lifetime,requested,count,cpus"
MIXED = "poisson:rate=1/m,tasks=60,batch=choice:1:2:5,lifetime=exponential:4m | jobs:users=3,priorities=3,request=2"


def starts(result):
    return {job.job: job.start_seconds for job in result.jobs}


def public(name):
    """Return the rows of a table of the public logs, by job."""
    if not LOGS.is_dir():
        pytest.skip(f"{LOGS}: no public traces found; set SWARMLAB_DATA to their folder")
    with gzip.open(LOGS / name, "rt") as file:
        return {row["job"]: row for row in csv.DictReader(file)}


@pytest.mark.parametrize(
    ("queue", "parameters", "file", "column"),
    [
        ("fcfs", {}, "expected", "fcfs"),
        ("easy", {}, "expected", "easy"),
        ("conservative", {}, "expected", "conservative"),
        ("easy++", {"easy++.steps": False}, "expected", "easypp_req"),
        ("sjf", {}, "own", "sjf"),
        ("learned", {}, "own", "learned"),
    ],
)
def test_waits_on_the_beginning_of_kth(queue, parameters, file, column, table):
    """Later arrivals cannot change the starts before them."""
    wanted = public(f"kth-sp2-no-ties.{file}.csv.gz")
    lines = gzip.decompress((LOGS / "kth-sp2-no-ties.swf.gz").read_bytes()).decode().splitlines()
    workload = f"{table(*lines[:1200], name='kth.swf')}?per=100"
    jobs = run_workload(workload, "1x100cpu/100GiB", queue=queue, parameters=parameters, skip_estimates=True).jobs
    waits = {
        job.job: job.start_seconds - job.arrival_seconds for job in jobs if job.start_seconds < jobs[-1].arrival_seconds
    }
    assert sum(wait > 0 for wait in waits.values()) > 200
    assert waits == pytest.approx({job: float(wanted[job][column]) for job in waits}, abs=1e-3)


@pytest.mark.parametrize(
    ("queue", "rule"), [("fcfs", "fifo"), ("sjf", "sjf"), ("tiresias", "tiresias"), ("srtf", "srtf")]
)
def test_gpu_jobs_as_in_lucid(queue, rule, table):
    """Its preemptive rules run each job a second longer."""
    wanted, extra = public("itp06.expected.csv.gz"), rule in ("tiresias", "srtf")
    log = list(public("itp06.csv.gz").values())[:600]
    rows = [f"{row['job']},{row['submit_time']},{int(row['duration']) + extra},{row['gpus']}" for row in log]
    jobs = run_workload(
        f"{table('job,arrival,lifetime,gpus', *rows)}?per=8 | requests:1",
        "16x1cpu/1GiB/gpu=8",
        lambda group, nodes, view: Scores(1 - nodes.generic_free("gpu") / 8),
        queue=queue,
        preemption_cost="40s,60s",
    ).jobs
    ended = [job for job in jobs if job.end_seconds < jobs[-1].arrival_seconds]
    assert sum(job.preemptions if extra else job.start_seconds > job.arrival_seconds for job in ended) > 10
    assert [(job.start_seconds, job.end_seconds, job.preemptions) for job in ended] == [
        tuple(int(wanted[job.job][f"{rule}_{name}"]) for name in ("start", "end", "preempted")) for job in ended
    ]


@pytest.mark.parametrize(
    ("queue", "wanted"),
    [
        ("", [0, 300, 2, 52, 52]),
        ("fcfs", [0, 100, 110, 110, 110]),
        ("easy", [0, 100, 2, 110, 52]),
        ("conservative", [0, 100, 2, 110, 52]),
        ("sjf", [0, 100, 110, 110, 110]),
    ],
)
def test_only_short_jobs_pass_a_reservation(queue, wanted, table):
    """Job 2 needs all CPUs. Job 4 would delay it; job 5 ends exactly in time."""
    file = table(HEAD, "1,0,100,100,2,1", "2,1,10,10,4,1", "3,2,50,50,2,1", "4,3,248,300,1,1", "5,4,48,48,1,1")
    assert list(starts(run_workload(file, "4x1cpu/1GiB", queue=queue)).values()) == wanted


@pytest.mark.parametrize(("steps", "start"), [(True, 1020), (False, 130)])
def test_an_exceeded_prediction_grows_in_steps(steps, start, table):
    """Job 3 is predicted to run 10 s. After 30 s, it has 70 s or its request; only by that job 5 ends before it."""
    rows = ["1,0,10,999,1,1,a", "2,0,10,999,1,1,a", "3,100,910,999,1,1,a", "4,101,10,10,2,1,b", "5,130,200,200,1,1,c"]
    result = run_workload(
        table(f"{HEAD},user", *rows), "2x1cpu/1GiB", queue="easy++", parameters={"easy++.steps": steps}
    )
    assert starts(result)["5"] == start


def test_the_example_of_drf(table):
    rows = [f"{user}{n},0,60,{size},{user}" for user, size in (("A", "1,4GiB"), ("B", "3,1GiB")) for n in range(9)]
    jobs = run_workload(table("job,arrival,lifetime,cpus,memory,user", *rows), "1x9cpu/18GiB", queue="drf").jobs
    assert [job.user for job in jobs if job.start_seconds == 0] == [*"AAABB"]


def test_an_urgent_job_displaces_only_the_victims_that_it_needs(table):
    """The lowest priority is taken first, but spared: its CPU is not needed. The victim finishes later."""
    file = table(f"{HEAD},priority", "a,0,60,60,1,4,1", "b,1,60,60,1,1,0", "c,2,60,60,1,3,2", "urgent,3,10,10,1,4,5")
    result = run_workload(file, "1x8cpu/1GiB", queue="priority", preemption_cost="7s")
    found = [(job.start_seconds, job.end_seconds, job.preemptions, job.restarts) for job in result.jobs]
    assert found == [(0, 77, 1, 0), (1, 61, 0, 0), (2, 62, 0, 0), (3, 13, 0, 0)]
    assert (result.metrics["preemptions"], result.metrics["restarts"], result.notes) == (1, 0, ())
    assert run_workload(file, "1x8cpu/1GiB", queue="priority").notes[0].startswith("Preempted jobs lose no time")


@pytest.mark.parametrize(
    ("cluster", "rows", "wanted"),
    [
        pytest.param(
            "2x4", ["small,0,100,1,0", "keep,1,500,3,1", "urgent,10,300,4,1"], [100, 501, 310], id="elsewhere"
        ),
        pytest.param(
            "2x4",
            ["middle,0,100,3,1", "low,1,100,2,0", "keep,2,500,1,2", "urgent,10,300,4,2"],
            [100, 191, 502, 310],
            id="the victim preempts",
        ),
        pytest.param(
            "1x8",
            ["large,0,100,7,0", "small,1,100,1,0", "first,10,300,1,2", "second,10,300,2,1"],
            [400, 101, 310, 310],
            id="a later victim frees more than enough",
        ),
        pytest.param(
            "2x4",
            ["small,0,100,1,1", "keep,1,500,3,2", "urgent,10,300,4,2", "low,10,50,1,0"],
            [100, 501, 310, 150],
            id="before a lower priority",
        ),
    ],
)
def test_a_preempted_job_goes_on_at_once_if_it_fits(cluster, rows, wanted, table):
    file = table("job,arrival,lifetime,cpus,priority", *rows)
    jobs = run_workload(file, f"{cluster}cpu/1GiB", queue="priority", skip_estimates=True).jobs
    assert [job.end_seconds for job in jobs] == wanted
    assert any(job.preemptions for job in jobs)


@pytest.mark.parametrize("queue", ["", "fcfs"])
@pytest.mark.parametrize(("nodes", "tasks"), [(1, 1), (2, 1), (3, 2)], ids=["node", "rack", "gangs"])
def test_jobs_that_are_lost_together_keep_their_order(queue, nodes, tasks, table, tmp_path):
    """Five jobs lose all machines. The one that joins later has room for one job at a time."""
    machines = [f"n{number},12,8GiB" for number in range(nodes)]
    stops = [f"50,n{number},stop" for number in range(nodes)]
    table("name,cpus,memory", *machines, f"spare,{tasks},8GiB", name="machines.csv")
    table("at,machine,event", "0,spare,stop", *stops, "200,spare,start", name="events.csv")
    rows = [f"{name},{20 + place},100,{tasks},1" for place, name in enumerate("bdaec")]
    table("job,arrival,lifetime,count,cpus", *rows, name="tasks.csv")
    jobs = run_workload(tmp_path, queue=queue, skip_estimates=True).jobs
    assert [job.job for job in sorted(jobs, key=lambda job: job.end_seconds)] == [*"bdaec"]
    assert all(job.restarts for job in jobs)


def test_a_turn_shows_jobs_and_each_call(table):
    seen = []

    def queue(turn):
        [job] = turn.waiting
        seen.append((job.name, job.user, job.tasks, job.need, job.requested, turn.now - job.arrived, turn.free.cpus))
        seen.append((turn.start(job), turn.free.cpus, turn.shares("ada").cpus, turn.waiting == [job]))
        seen.append([(other.name, other.ran) for other in (*turn.just_ended, *turn.ended("ada"), *turn.running)])

    run_workload(table(f"{HEAD},user", "1,0,30,60,3,1,ada", "2,10,5,,1,2,bob"), "2x2cpu/1GiB", "binpack", queue=queue)
    assert seen == [
        *(("1", "ada", 3, (3, 0, 0), MINUTE, 0, 4), (True, 1, 0.75, False), [("1", 0)]),
        *(("2", "bob", 1, (2, 0, 0), None, 0, 1), (False, 1, 0.75, True), [("1", 10 * SECOND)]),
        *(("2", "bob", 1, (2, 0, 0), None, 20 * SECOND, 4), (True, 2, 0, False), [("1", 30 * SECOND)] * 2 + [("2", 0)]),
    ]


def test_a_timer_starts_jobs_on_an_idle_cluster_and_follows_the_arrivals_of_its_instant(table):
    def daily(turn):
        if turn.every(24 * HOUR):
            turn.start(turn.waiting[-1])

    file = table(HEAD, "1,10,5,5,1,1", "2,86400,5,5,1,1")
    assert starts(run_workload(file, "2x1cpu/1GiB", queue=daily)) == {"1": 2 * 86_400, "2": 86_400}


@pytest.mark.parametrize("queue", sorted(QUEUES))
def test_each_shipped_queue_ends_all_jobs_beside_services_and_failures(queue):
    workload = f"{MIXED} + services:count=1,replicas=2 | machines:5x2cpu/8GiB | failures:mtbf=20m,mttr=2m"
    result = run_workload(workload, queue=queue, preemption_cost="1s", seed=2)
    assert [job.job for job in result.jobs if job.end_seconds is None] == []
    assert sum(job.restarts for job in result.jobs) > 0
    assert [note for note in result.notes if "slurm." not in note] == []


@pytest.mark.parametrize(("queue", "file"), [("easy", "easy.py"), ("priority", "priority.py")])
def test_a_file_decides_in_its_process_as_the_shipped_queue(queue, file, table):
    strategy = table(
        "from swarmlab.plugin import Scores, Strategy",
        "class Mine(Strategy):\n    name = 'mine'",
        "    def score(self, group, nodes, view): return Scores(nodes.cpu_free / nodes.cpu_total)",
        name="mine.py",
    )
    shipped = run_workload(MIXED, "3x2cpu/8GiB", strategy, queue=queue)
    own = simulate(
        Run(workload=MIXED, cluster="3x2cpu/8GiB", strategy=strategy, queue=f"{ROOT}/strategies/queues/{file}")
    )
    assert (own.jobs, own.log_sha256) == (shipped.jobs, shipped.log_sha256)
    assert own.jobs != run_workload(MIXED, "3x2cpu/8GiB", strategy).jobs


@pytest.mark.search(6)
@pytest.mark.parametrize("strategy", ["spread", "random"])
def test_random_calls_overbook_no_node_and_lose_no_job(seed, strategy, monkeypatch):
    """Each job runs whole, for exactly its lifetime. The queue also calls with jobs that have ended."""
    rng, known, points = random.Random(seed), {}, {}
    workload = "poisson:rate=2/m,tasks=40,batch=choice:1:3,cpu=choice:1:2,generic=gpu=1,lifetime=1m | jobs:request=2"

    def queue(turn):
        known.update(dict.fromkeys(turn.waiting))
        for _ in range(6):
            job, others = rng.choice(list(known)), rng.choices(list(known), k=rng.randrange(5))
            [turn.preempt, turn.reserve, turn.start, lambda job, others=others: turn.start(job, others)][
                rng.randrange(4)
            ](job)
            assert (job in turn.running) == (job.started is not None)
        for job in turn.waiting:
            turn.start(job)
        turn.every(MINUTE)

    def watch(cluster, _):
        def on_commit(event):
            placed = [task for task in event.view.tasks() if occupies_node(task)]
            for node in event.view.nodes():
                own = [task.spec.resources.reservations.nano_cpus for task in placed if task.node_id == node.id]
                assert sum(own) <= 3 * 10**9
                assert len(own) <= 2
            jobs = set(map(job_of, placed))
            assert all(occupies_node(task) for task in event.view.tasks() if job_of(task) in jobs)
            points[cluster.elapsed] = jobs

        cluster.subscribe(on_commit)

    monkeypatch.setattr(
        "swarmlab.laboratory.python_run.simulate", lambda run, **more: simulate(run, watch=watch, **more)
    )
    result = run_workload(workload, "3x3cpu/16GiB/gpu=2", strategy, queue=queue, seed=seed)
    steps = list(zip(points.items(), list(points)[1:], strict=False))
    for job in open_trace(workload, seed).jobs:
        assert sum(after - at for (at, jobs), after in steps if job.name in jobs) == MINUTE
    assert all(job.end_seconds is not None for job in result.jobs)


@pytest.mark.parametrize(
    "queue", [lambda turn: None, lambda turn: [turn.every(SECOND)].clear()], ids=["idle", "timers"]
)
def test_a_queue_that_starts_nothing_ends_with_a_note(queue, table, monkeypatch):
    monkeypatch.setattr("swarmlab.laboratory.experiment.players.trace_player.MAX_IDLE_EVENTS", 50)
    result = run_workload(table(HEAD, "1,0,5,5,1,1"), "1x1cpu/1GiB", queue=queue)
    assert result.notes[0].startswith("Jobs that still waited when nothing could start: 1")


def test_a_queue_that_only_preempts_fails(table, monkeypatch):
    def queue(turn):
        turn.every(SECOND)
        turn.start(turn.waiting[0], turn.running)

    monkeypatch.setattr("swarmlab.laboratory.experiment.players.trace_player.MAX_PREEMPTIONS", 20)
    with pytest.raises(PluginError, match="preempted jobs in 20 turns, and none has ended since"):
        run_workload(table(HEAD, "1,0,5,5,1,1", "2,0,5,5,1,1"), "1x1cpu/1GiB", queue=queue, preemption_cost="2s")


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("turn.start('1')", "'1' is no job, wanted: one of turn.waiting or turn.running (mine.py, line 3)"),
        ("turn.wating", "a turn has no 'wating'; did you mean"),
        ("turn.waiting[0].estimate = 0", "the estimate of job 1 is 0, wanted: nanoseconds"),
        ("turn.every(0)", "every(0), wanted: nanoseconds"),
        ("return turn.waiting", "swarmlab_schedule returned list, wanted: None"),
        ("turn._placer.start('1', []); turn._placer.start('1', [])", "starts the job '1', wanted: one that waits"),
        ("turn._placer.preempt('1')", "preempts the jobs ['1'], wanted: different ones that run"),
    ],
)
def test_mistakes_of_a_queue_are_named(statement, message, table):
    file = table(
        "from swarmlab.plugin import hookimpl", "@hookimpl", f"def swarmlab_schedule(turn): {statement}", name="mine.py"
    )
    result = run_command(
        ["sim", "run", "--workload", table(HEAD, "1,0,5,5,1,1"), "--cluster", "1x2cpu/1GiB", "--queue", file]
    )
    assert result.code == Exit.INVALID
    assert message in result.err


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("sim run --workload services --queue easy", "has no jobs for the queue easy, wanted: a log of jobs"),
        ("sim run --workload poisson|jobs --queue eazy", "there is no queue of that name; did you mean easy"),
        ("sim run --workload poisson|jobs --queue plugins/gang.py", "gang: is no queue, wanted: a function"),
        ("sim run --workload poisson|jobs --plugin queue-easy", "is a queue, wanted: with --queue"),
        ("sim run --workload poisson|jobs --preemption-cost 1s", "--preemption-cost needs --queue"),
        ("sim run --workload poisson|jobs --queue srtf --preemption-cost 1s,2s,3s", "wanted: one or two durations"),
        ("sim run --workload examples/scenarios/rejoin.yml --queue easy", "a scenario has no jobs for the queue easy"),
        ("ab --workload poisson|jobs --candidate binpack --preemption-cost 1s", "--preemption-cost needs a queue"),
        ("ab --workload poisson|jobs --queue a --baseline-queue b --candidate-queue c", "--queue has no effect"),
    ],
)
def test_a_queue_without_effect_is_refused(words, message, monkeypatch):
    monkeypatch.chdir(ROOT)
    result = run_command([*words.split(), "--cluster", "1x2cpu/8GiB"])
    assert result.code != Exit.OK
    assert message in result.err


def test_ab_gives_each_side_its_queue(tmp_path):
    words = ["ab", "--workload", MIXED, "--cluster", "3x2cpu/8GiB", "--seeds", "2", "--jobs", "1", "-o", "name"]
    queues = ["--queue", "fcfs", "--candidate-queue", "fcfs", "--candidate-queue", "priority"]
    result = run_command([*words, *queues, "--preemption-cost", "1s", "--gate", "preemptions <= +0", "--report-only"])
    first, second = result.out.splitlines()
    assert first == "fcfs (2): same"
    assert second in ("priority: worse", "priority: inconclusive")
