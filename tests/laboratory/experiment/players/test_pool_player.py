"""Runs of jobs on one pool: equal to the whole simulated cluster, and safe from any queue."""

import io
import json
import random
from collections import Counter

import pytest
from msgspec.structs import replace
from support.command_line import run_command
from swarmlab_strategies.queues import QUEUES

from swarmlab import api
from swarmlab.api import HOUR, MINUTE, SECOND, PluginError
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.players import player
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.sources import as_pool
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded

POOL_STRATEGIES = ("balanced", "best-fit", "binpack", "first-fit", "least-allocated", "nilas", "spread")
POOL = "1x8cpu/16GiB/gpu=4"
LOG = "; MaxNodes: 5040\n; MaxProcs: 80640\n" + "".join(
    f"{job} {job} -1 100 {size} -1 -1 {size} 200 -1 1 7 1 -1 1 -1 -1 -1\n"
    for job, size in enumerate((80_000, 80_640, 640, 80_641), 1)
)
#: Makes random calls, also with jobs that have ended. Each call of the port behind the turn may be refused.
RANDOM_QUEUE = """
import random
from swarmlab.plugin import MINUTE, Option, hookimpl

known = {}

@hookimpl
def swarmlab_add_options():
    return Option("seed", 0), Option("hostile", False), Option("last", 10**6)

@hookimpl
def swarmlab_schedule(turn, options):
    rng = random.Random(f"{options['mine.seed']} {turn.now}")
    jobs = known.setdefault(options["mine.seed"], {})
    jobs.update(dict.fromkeys(turn.waiting))
    if len(jobs) > options["mine.last"]:
        turn.every(MINUTE * rng.randrange(1, 9)) if options["mine.seed"] % 2 else None
        return
    for _ in range(6):
        job, others = rng.choice(list(jobs)), rng.choices(list(jobs), k=rng.randrange(5))
        match rng.randrange(6):
            case 0: turn.preempt(job)
            case 1: turn.reserve(job, rng.choice([None, turn.now + rng.randrange(-2, 9) * MINUTE]))
            case 2: turn.start(job)
            case 3: turn.start(job, others)
            case 4: job.estimate = rng.randrange(1, 9) * MINUTE
            case 5 if options["mine.hostile"]:
                turn._free = (10**30,) * 3
                turn.start(job)
                if rng.random() < 0.02:
                    turn._placer.start(job.name, [other.name for other in others])
    for job in turn.waiting:
        turn.start(job)
    turn.every(MINUTE)
"""


def write_jobs(folder, rng, *, count=1):
    """Return a table with many events at the same instant, jobs without a request, and one that is too large."""
    rows, at = ["job,arrival,lifetime,requested,cpus,memory,gpus,user,priority,count"], 0
    for job in range(30):
        at += rng.choice([0, 0, 30, 60, 77])
        lifetime = rng.choice([30, 60, 120, 145, 600])
        requested = rng.choice([lifetime, 2 * lifetime, 900, ""])
        size = f"{9 if job == 5 else rng.randint(1, 4)},{rng.randint(1, 8)}GiB,{rng.randint(0, 2)}"
        rows.append(f"{job},{at},{lifetime},{requested},{size},u{job % 3},{rng.randrange(3)},{rng.randint(1, count)}")
    (folder / "jobs.csv").write_text("\n".join(rows))
    return str(folder / "jobs.csv")


def write_queue(folder, text):
    (folder / "mine.py").write_text(text)
    return str(folder / "mine.py")


def write_hook(folder, statement):
    return write_queue(
        folder, f"import sys\nfrom swarmlab.plugin import *\n@hookimpl\ndef swarmlab_schedule(turn):\n    {statement}"
    )


@pytest.fixture
def whole_runs(monkeypatch):
    """Return a list that gets an entry for each run on a whole simulated cluster."""
    found, create = [], player.found_virtual_cluster
    monkeypatch.setattr(player, "found_virtual_cluster", lambda *a, **more: found.append(a) or create(*a, **more))
    return found


def assert_equal_to_whole(run, whole_runs):
    run = replace(run, samples=True)
    fast = simulate(run)
    assert not whole_runs
    whole = simulate(run, watch=lambda *_: None)
    assert whole_runs.pop()
    assert fast.jobs == whole.jobs
    assert fast.samples == whole.samples != ()
    assert fast.metrics.keys() == whole.metrics.keys()
    same = {name: fast.metrics[name] for name in fast.metrics if name in ADVISORY}
    assert fast == replace(whole, metrics={**whole.metrics, **same})
    assert any(job.start_seconds is not None for job in fast.jobs)


@pytest.mark.long
@pytest.mark.search(1)
@pytest.mark.parametrize("queue", sorted(QUEUES))
def test_shipped_queues_decide_and_measure_as_on_the_whole_cluster(seed, queue, tmp_path, whole_runs):
    """Equal are the decision log, each job, the series, the notes and all metrics but real times."""
    rng = random.Random(f"{seed} {queue}")
    run = Run(
        workload=write_jobs(tmp_path, rng),
        cluster=POOL,
        strategy=POOL_STRATEGIES[(seed + sorted(QUEUES).index(queue)) % len(POOL_STRATEGIES)],
        queue=queue,
        seed=seed,
        preemption_cost=(rng.choice([0, 7 * SECOND]),) * 2,
        warmup=rng.choice([0, 100 * SECOND + 1]),
        horizon=rng.choice([0, 0, 10 * MINUTE, 30 * MINUTE, 24 * HOUR]),
        checkpoint=rng.choice([0, 20 * SECOND]) if queue == "priority" else 0,
    )
    assert_equal_to_whole(run, whole_runs)


@pytest.mark.long
@pytest.mark.search(3)
def test_a_random_queue_in_its_process_decides_as_on_the_whole_cluster(seed, tmp_path, whole_runs, monkeypatch):
    monkeypatch.setattr("swarmlab.laboratory.experiment.players.trace_player.MAX_IDLE_EVENTS", 50)
    run = Run(
        workload=write_jobs(tmp_path, random.Random(seed)),
        cluster=POOL,
        strategy="spread",
        queue=write_queue(tmp_path, RANDOM_QUEUE),
        parameters={"mine.seed": str(seed), "mine.last": str([99, 20, 20, 99][seed % 4])},
        preemption_cost=(SECOND, SECOND),
    )
    assert_equal_to_whole(run, whole_runs)


#: Its choices depend on all that it reads of the nodes.
NODE_QUEUE = """
import random
from swarmlab.plugin import MINUTE, hookimpl

@hookimpl
def swarmlab_schedule(turn):
    for job in turn.waiting[:4]:
        n = turn.nodes
        seen = n[0], n.hostnames, n.index(n.ids[0]), n.ready, n.suspect, n.tasks, n.tasks_of(""), n.label("node.role")
        seen += n.domain("node.id"), n.generic_kinds, n.family_free("gpu"), *map(n.usage, ("cpu", "memory", "gpu", "x"))
        seen += turn.room(job), job.labels, job.reserved, turn.date, [one.nodes for one in turn.running]
        rng = random.Random(f"{seen} {turn.rng.random()}")
        victims = turn.running if rng.random() < 0.1 else ()
        turn.start(job, victims, on=[rng.random() < 0.8]) or turn.reserve_nodes(job)
    turn.note(f"{len(turn.running)} run")
    turn.at(turn.now + rng.randrange(1, 9) * MINUTE)
"""


@pytest.mark.long
@pytest.mark.search(1)
def test_a_queue_sees_the_same_node_as_on_the_whole_cluster(seed, tmp_path, whole_runs):
    workload, queue = write_jobs(tmp_path, random.Random(seed)), write_queue(tmp_path, NODE_QUEUE)
    assert_equal_to_whole(Run(workload=workload, cluster=POOL, strategy="spread", queue=queue, seed=seed), whole_runs)


@pytest.mark.long
@pytest.mark.search(4)
@pytest.mark.parametrize(("nodes", "count"), [(1, 1), (2, 2)], ids=["pool", "nodes"])
def test_no_queue_overbooks_a_node_or_loses_a_job(seed, nodes, count, tmp_path, monkeypatch):
    """The log shows that each job runs whole and for its lifetime. Jobs that never do are counted in a note."""
    monkeypatch.setattr("swarmlab.laboratory.experiment.players.trace_player.MAX_IDLE_EVENTS", 50)
    workload = write_jobs(tmp_path, random.Random(seed), count=count)
    options = {"mine.seed": str(seed), "mine.hostile": "true", "mine.last": str([99, 20, 20, 99][seed % 4])}
    run = Run(
        workload=workload,
        cluster=f"{nodes}x8cpu/16GiB/gpu=4",
        strategy="random",
        queue=write_queue(tmp_path, RANDOM_QUEUE),
        parameters=options,
    )
    log = io.BytesIO()  # A failed run would write no file.
    try:
        result, error = simulate(run, log=log), ""
    except PluginError as refusal:
        result, error = None, str(refusal)
    rows = {row[0]: row for row in (line.split(",") for line in (tmp_path / "jobs.csv").read_text().splitlines()[1:])}
    left = {job: int(row[2]) * SECOND for job, row in rows.items()}
    running, ends = {}, {}
    for line in map(json.loads, log.getvalue().splitlines()):
        at, job = line["at"], line["job"]
        running = {name: placed for name, placed in running.items() if ends[name] > at}
        if line["event"] == "preempted":
            del running[job]
            left[job] = ends.pop(job) - at
            continue
        assert job not in ends
        assert at >= int(rows[job][1]) * SECOND
        assert sum(line["nodes"].values()) == int(rows[job][9])
        running[job], ends[job] = line["nodes"], at + left[job]
        for column, most in ((4, 8), (5, 16), (6, 4)):
            used = Counter()
            for name, placed in running.items():
                used.update({node: int(rows[name][column].rstrip("GiB")) * tasks for node, tasks in placed.items()})
            assert max(used.values()) <= most
    if result is None:
        assert "starts the job" in error or "preempts the jobs" in error
        return
    assert {job.job: job.end_seconds for job in result.jobs} == {job: ends.get(job) and ends[job] / 1e9 for job in rows}
    stuck = [note.partition(". ")[0] for note in result.notes if "nothing could start" in note]
    waiting = len(rows) - len(ends) - 1
    assert stuck == ([f"Jobs that still waited when nothing could start: {waiting}"] if waiting else [])
    assert bool(waiting) == (options["mine.last"] == "20")


@pytest.mark.parametrize(
    ("turn", "message"),
    [
        ("(turn.now, [], ['1', '1'], 0)", "starts the job '1', wanted: one that waits"),
        ("(turn.now, [], ['2'], 0)", "starts the job '2', wanted: one that waits"),
        ("(turn.now + SECOND, [], ['1', '2'], 0)", "starts the job '2', wanted: one that fits"),
        ("(turn.now, ['1'], [], 0)", "preempts the job '1', wanted: one that runs"),
        ("(0, [], ['1'], 0)", "decides at 0 ns"),
        ("(turn.now + HOUR, [], ['1'], 0)", "decides at"),
        ("'1'", "gave a result of a wrong type"),
    ],
)
def test_decisions_that_the_process_has_made_up_are_refused(turn, message, tmp_path):
    (tmp_path / "log.swf").write_text(LOG.replace("-1 100 ", "-1 900 ").replace(" 200 ", " 900 "))
    queue = write_hook(tmp_path, f"sys._getframe(2).f_locals['turns'].append({turn})")
    with pytest.raises(PluginError, match=message):
        simulate(Run(workload=f"{tmp_path}/log.swf | slice:1s-", strategy="spread", queue=queue))


@pytest.mark.parametrize(
    ("statement", "error", "message"),
    [
        ("while True: pass", LimitExceeded, r"took longer than 1 s and was ended \(--decision-timeout .*\); after 0"),
        ("import os; os._exit(3)", PluginError, "ended its process"),
        ("turn.every(60)", PluginError, r"every\(60\), wanted: nanoseconds, at least 1 ms"),
        ("turn.reserve(turn.waiting[0], turn.now + 1)", PluginError, "timers in a row were less than 1 ms apart"),
    ],
)
def test_a_queue_cannot_hold_up_a_run(statement, error, message, tmp_path):
    (tmp_path / "log.swf").write_text(LOG)
    limits = CandidateLimits(decision=api.seconds(1 if error is LimitExceeded else 60))
    with pytest.raises(error, match=message):
        simulate(
            Run(workload=f"{tmp_path}/log.swf", strategy="spread", queue=write_hook(tmp_path, statement), limits=limits)
        )


@pytest.mark.parametrize("confined", [False, True])
def test_lifetimes_stay_out_of_a_confined_process(confined, tmp_path):
    (tmp_path / "log.swf").write_text(LOG)
    queue = write_hook(tmp_path, "raise ValueError(type(turn._placer).__name__)")
    run = Run(workload=f"{tmp_path}/log.swf", strategy="spread", queue=queue, limits=CandidateLimits(confined=confined))
    try:
        with pytest.raises(PluginError, match="RemotePlacer" if confined else "PoolLoop"):
            simulate(run)
    except api.Unsupported as error:
        pytest.skip(str(error))


def test_the_processors_of_a_log_are_counted(tmp_path, whole_runs):
    (tmp_path / "log.swf").write_text(LOG)
    result = simulate(Run(workload=f"{tmp_path}/log.swf", strategy="spread", queue="easy"))
    assert [(job.tasks, job.cpus) for job in result.jobs] == [(1, 80_000), (1, 80_640), (1, 640), (1, 80_641)]
    assert [job.start_seconds for job in result.jobs] == [1, 101, 201, None]
    assert "the 80,640 processors are one pool" in result.notes[0]
    assert not whole_runs


@pytest.mark.parametrize(
    ("workload", "wanted"),
    [
        ("log.swf", "log.swf?per=job"),
        ("swf:log.swf?thin=0.5 | requests:1", "swf:log.swf?thin=0.5&per=job | requests:1"),
        *((text, text) for text in ("log.swf?per=node", "log.swf | failures:mtbf=1h", "log.swf + poisson", "poisson")),
    ],
)
def test_a_log_is_a_pool_unless_its_nodes_matter(workload, wanted, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "log.swf").write_text(LOG)
    assert as_pool(workload) == wanted


@pytest.mark.parametrize("change", [{"strategy": "kube"}, {"plugins": ("gang",)}, {"cluster": "2x8cpu/16GiB/gpu=4"}])
def test_other_strategies_plugins_and_clusters_get_the_whole_cluster(change, tmp_path, whole_runs):
    run = Run(
        workload=f"{write_jobs(tmp_path, random.Random(0))} | first:3", cluster=POOL, strategy="spread", queue="easy"
    )
    simulate(replace(run, **change))
    assert whole_runs


@pytest.mark.parametrize(("lifetime", "is_whole"), [("9", False), ("", True)])
def test_an_endless_job_gets_the_whole_cluster(lifetime, is_whole, tmp_path, whole_runs):
    (tmp_path / "jobs.csv").write_text(f"job,arrival,lifetime,cpus\na,0,9,1\nb,1,{lifetime},1")
    simulate(Run(workload=f"{tmp_path}/jobs.csv", cluster=POOL, strategy="spread", queue="fcfs", horizon=MINUTE))
    assert bool(whole_runs) == is_whole


def test_ab_gives_the_pool_to_an_arm_without_a_queue(tmp_path):
    (tmp_path / "log.swf").write_text(LOG)
    words = ["ab", "--workload", f"{tmp_path}/log.swf", "--candidate-queue", "fcfs", "--metric", "slowdown_mean"]
    assert "log.swf?per=job" in run_command([*words, "--seeds", "1", "--jobs", "1", "-o", "json"]).out


@pytest.mark.search(1)
def test_accounts_and_arrays_reach_the_queue_as_on_the_whole_cluster(seed, tmp_path, whole_runs):
    order = "sorted(turn.waiting, key=lambda job: (job.qos, job.account, job.array, -job.eligible))"
    workload = "poisson:tasks=30,cpu=choice:1:4 | jobs:accounts=3,qos=2 | arrays:4"
    queue = write_hook(tmp_path, f"turn.start_each({order})")
    assert_equal_to_whole(Run(workload=workload, cluster=POOL, strategy="spread", queue=queue, seed=seed), whole_runs)
