"""Runs of jobs: whole starts, exact times, the end of a run, and the row of each job."""

import csv
import gzip
import random

import pytest
from docs.manual import ROOT, DocFile, read_page
from support.command_line import run_command

from swarmlab.api import SECOND, InvalidSpec, PluginError, Task
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.laboratory.experiment.execution.results import load
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.python_run import run_workload
from swarmlab.plugin import Placement, Plan, Scores, Strategy, declared_run_time, hookimpl

QUEUES = find_data() / "queues"
HEAD = "job,arrival,lifetime,count,cpus"


@pytest.fixture
def fcfs(table):
    """Return the strategy of the manual that lets no job pass."""
    [file] = [
        step
        for step in read_page(ROOT / "docs/research/batch-jobs.md")
        if isinstance(step, DocFile) and step.name == "fcfs.py"
    ]
    return table(file.text, name=file.name)


def times(result):
    return {job.job: (job.start_seconds, job.end_seconds) for job in result.jobs}


class Greedy(Strategy):
    """Takes all room that it finds, also for a part of a job."""

    name = "greedy"

    def place(self, groups, view):
        placements = []
        for group in groups:
            left, counts = group.count, view.capacity(group).copy()
            for node, room in enumerate(counts.tolist()):
                counts[node] = min(room, left)
                left -= counts[node]
            if counts.any():
                placements.append(Placement.of(group.id, counts))
                view = view.after(placements[-1])
        return Plan(tuple(placements))


def whatever_fits(jobs, processors):
    """Return {job: (start, end)} for jobs of (name, arrival, lifetime, size, priority) on one pool of processors."""
    found, now = {}, 0
    while len(found) < len(jobs):
        for name, arrival, lifetime, size, _ in sorted(jobs, key=lambda job: -job[4]):
            used = sum(job[3] for job in jobs if job[0] in found and found[job[0]][1] > now)
            if name not in found and arrival <= now and used + size <= processors:
                found[name] = now, now + lifetime
        now += 1
    return found


@pytest.mark.long
@pytest.mark.search(4)
@pytest.mark.parametrize("strategy", ["spread", "binpack", "first-fit", "random", Greedy])
def test_each_job_starts_whole_as_soon_as_it_fits(seed, strategy, table):
    """Many ends and arrivals share an instant. Labels change nothing."""
    rng = random.Random(seed)
    arrivals = sorted(rng.randrange(30) for _ in range(25))
    jobs = [(f"j{n}", at, rng.randint(1, 9), rng.randint(1, 6), rng.choice((0, 0, 1))) for n, at in enumerate(arrivals)]
    labels = ("", "team=a", "swarmlab.gang=true")
    rows = [f"{name},{at},{life},{size},1,{rank},{rng.choice(labels)}" for name, at, life, size, rank in jobs]
    result = run_workload(table(f"{HEAD},priority,labels", *rows), "3x2cpu/1GiB", strategy, plugins=["gang"])
    assert times(result) == whatever_fits(jobs, 6)
    assert result.notes == ()


def test_a_job_with_tasks_of_two_sizes_waits_for_room_for_both(table):
    file = table(HEAD, "1,0,100,1,1", "2,10,50,1,2", "2,10,50,2,1", "3,20,5,1,3")
    assert times(run_workload(file, "1x4cpu/1GiB")) == {"1": (0, 100), "2": (100, 150), "3": (20, 25)}


def test_a_limit_per_node_holds_within_each_job(table):
    file = table(f"{HEAD},max_replicas", "1,0,10,2,1,1", "2,0,10,2,1,1", "3,0,10,3,1,1")
    assert times(run_workload(file, "2x8cpu/1GiB", "binpack")) == {"1": (0, 10), "2": (0, 10), "3": (None, None)}


def test_a_strategy_sees_each_job_with_its_properties(table):
    seen = []

    class Watching(Greedy):
        def place(self, groups, view):
            seen.extend((g.job, g.user, g.queue, g.priority, g.count, declared_run_time(g.labels)) for g in groups)
            return super().place(groups, view)

    file = table(f"{HEAD},user,queue,priority,requested", "7,0,10,3,1,ada,short,2,60.5", "8,0,10,2,1,bob,long,2,")
    run_workload(file, "5x1cpu/1GiB", Watching)
    assert seen[:2] == [("7", "ada", "short", 2, 3, 60.5 * SECOND), ("8", "bob", "long", 2, 2, None)]


@pytest.mark.parametrize("horizon", ["0", "100h"])
def test_a_run_lasts_until_the_last_job_has_ended(horizon, table):
    """That is ten times as long as any job, and the means over time cover all of it."""
    file = table(f"{HEAD},user", *(f"{number},0,100,3,1,u{number // 5}" for number in range(10)))
    result = run_workload(file, "4x1cpu/1GiB", horizon=horizon)
    names = ("makespan_seconds", "wait_seconds_mean", "wait_seconds_max", "slowdown_mean", "slowdown_user_max")
    assert [result.metrics[name] for name in names] == [1000, 450, 900, 5.5, 8]
    assert result.metrics["allocation_cpu"] == result.metrics["use_cpu"] == 0.75
    assert result.metrics["waiting"] == pytest.approx(3 * 4.5, rel=0.02)
    assert 300 <= len(result.at) <= 600
    assert 990 < result.at[-1] <= 1000
    assert result.notes == ()


def test_a_horizon_that_cuts_jobs_off_is_noted(table):
    result = run_workload(table(HEAD, "1,0,100,1,1", "2,10,50,1,1", "3,90,1,1,1"), "1x1cpu/1GiB", horizon="60s")
    assert times(result) == {"1": (0, None), "2": (None, None)}
    assert [note.partition(". ")[0] for note in result.notes] == [
        "Tasks left out, since they arrive after the horizon: 1 of 3",
        "Jobs that still waited when the run ended: 1",
    ]


def test_a_job_larger_than_the_cluster_is_left_out_and_blocks_no_other(table, fcfs):
    result = run_workload(table(HEAD, "big,0,100,3,1", "small,10,50,1,1"), "2x1cpu/1GiB", fcfs)
    assert times(result) == {"big": (None, None), "small": (10, 60)}
    assert result.notes == ("Jobs left out, since they do not fit on the empty machines: 1 (big), 85.7 % of the work",)
    assert (result.metrics["rejected"], result.metrics["slowdown_mean"]) == (0.75, 1)


def test_a_filter_that_rejects_one_job_by_name_admits_an_equal_one(table):
    @hookimpl
    def swarmlab_filter(task, node):
        return task.labels["swarmlab.job"] != "a"

    file = table(HEAD, "a,0,10,1,1", "b,0,10,1,1", "c,0,10,1,1")
    result = run_workload(file, "3x1cpu/1GiB", queue="fcfs", plugins=[swarmlab_filter])
    assert times(result) == {"a": (None, None), "b": (0, 10), "c": (0, 10)}


def test_a_run_in_which_nothing_can_start_ends_with_a_note(table):
    result = run_workload(table(HEAD, "1,0,,1,1", "2,10,50,2,1"), "2x1cpu/1GiB")
    assert times(result) == {"1": (0, None), "2": (None, None)}
    assert [note.partition(". ")[0] for note in result.notes] == [
        "Jobs without an end, which keep their machines and count in no metric of jobs: 1",
        "Jobs that still waited when nothing could start: 1",
    ]


def test_a_job_that_loses_a_machine_stops_whole_and_waits_again(table, tmp_path):
    """The loss is noticed after 15 s. Job 2 then gets the machine that job 1 has released."""
    table("name,cpus,memory", "a,1,1GiB", "b,1,1GiB", name="machines.csv")
    table("at,machine,event", "25,b,stop", "500,b,start", name="events.csv")
    table(HEAD, "1,0,100,2,1", "2,10,20,1,1")
    result = run_workload(tmp_path)
    assert times(result) == {"1": (0, 575), "2": (40, 60)}
    assert ([job.restarts for job in result.jobs], result.metrics["restarts"]) == ([1, 0], 2)
    [note] = run_workload(tmp_path, "3x1cpu/1GiB").notes
    assert note == "Events of machines left out, since the cluster has other machines: 2"


def test_a_job_on_a_machine_without_power_does_not_run_in_part(table, tmp_path):
    table("name,cpus,memory", "a,1,1GiB", "b,1,1GiB", name="machines.csv")
    table("at,machine,event", "5,b,stop", "50,b,start", name="events.csv")
    table(HEAD, "1,10,3,2,1")
    assert times(run_workload(tmp_path)) == {"1": (50, 53)}


def test_affinity_between_tasks_of_jobs_is_noted(table):
    file = table(f"{HEAD},kind,labels", "1,0,10,2,1,mpi,swarmlab.affinity.apart=service!=mpi")
    assert run_workload(file, "2x2cpu/1GiB").notes == (
        "affinity: it names the service 'mpi', which has never existed",
        "Jobs are no services, so no affinity term counts the tasks of mpi",
    )


def test_jobs_are_written_and_read_again(table, tmp_path):
    """The rows are those of the manual."""
    page = ROOT / "docs/research/batch-jobs.md"
    file = next(step for step in read_page(page) if isinstance(step, DocFile))
    words = ["sim", "run", "--cluster", "4x1cpu/1GiB", "--output", str(tmp_path / "out"), "--workload"]
    assert run_command([*words, table(file.text)]).code == 0
    assert f"```text\n{(tmp_path / 'out/jobs.csv').read_text()}```" in page.read_text()
    assert load(tmp_path / "out").jobs == run_workload(table(file.text), "4x1cpu/1GiB").jobs
    assert run_command([*words, table(HEAD, "1,0,,1,1")]).code == 0
    assert times(load(tmp_path / "out")) == {"1": (0, None)}
    assert run_command([*words, "poisson:tasks=1,memory=1MiB"]).code == 0
    assert not (tmp_path / "out/jobs.csv").exists()


def test_first_come_first_served_waits_as_in_pyss(fcfs):
    """No later job changes the wait of an earlier one, so the beginning of the log is enough."""
    if not QUEUES.is_dir():
        pytest.skip(f"{QUEUES}: no public traces found; set SWARMLAB_DATA to their folder")
    with gzip.open(QUEUES / "kth-sp2-no-ties.expected.csv.gz", "rt") as file:
        wanted = {row["job"]: float(row["fcfs"]) for row in csv.DictReader(file)}
    jobs = run_workload(f"{QUEUES}/kth-sp2-no-ties.swf.gz | first:4000", strategy=fcfs).jobs
    waits = [job.start_seconds - job.arrival_seconds for job in jobs]
    assert sum(wait > 0 for wait in waits) > 100
    assert waits == pytest.approx([wanted[job.job] for job in jobs], abs=1e-6)


# Tasks without a job


@pytest.mark.parametrize("column", ["kind,web", "service,web", "labels,team=a", "max_replicas,1"])
def test_tasks_that_wait_run_for_their_lifetime_one_after_the_other(column, table):
    name, cell = column.split(",")
    result = run_workload(
        table(f"arrival,lifetime,count,cpus,{name}", f"0,100,4,1,{cell}"), "1x1cpu/1GiB", horizon="1h"
    )
    assert (result.metrics["placed"], result.metrics["unplaced"]) == (4, 0)
    assert result.metrics["allocation_cpu"] * 3600 == pytest.approx(400, abs=15)
    assert result.metrics.get("makespan_seconds") == (None if name == "service" else 400)
    [note] = result.notes
    assert note.endswith("Means over time include the idle rest until the horizon")


def test_a_replica_that_starts_does_not_end_in_place_of_an_old_one():
    result = run_workload("poisson:rate=1/s,tasks=60,lifetime=10s,services=2", "9x8cpu/32GiB", horizon="5m")
    assert (result.metrics["placed"], result.series["tasks"][-1]) == (60, 0)


def test_a_task_with_labels_ends_after_its_own_lifetime(table):
    """The orchestrator would remove the last slot."""
    slots = []

    def watch(cluster, _):
        def on_commit(event):
            removed = [change.object for change in event.changes if change.kind.name == "REMOVED"]
            slots.extend(task.slot for task in removed if isinstance(task, Task))

        cluster.subscribe(on_commit)

    file = table("arrival,lifetime,cpus,labels", "0,30,1,a=b", "5,10,1,a=b", "10,50,1,a=b")
    simulate(Run(workload=file, cluster="1x4cpu/1GiB", strategy="spread", horizon=100 * SECOND), watch=watch)
    assert slots == [2, 1, 3]


def test_metrics_of_batches_do_not_depend_on_the_end_of_the_run():
    workload = "poisson:rate=1/s,tasks=30,lifetime=1m"
    short, long = (run_workload(workload, "1x4cpu/64GiB", horizon=horizon) for horizon in ("0", "9m"))
    names = ("completion_seconds_mean", "slowdown_mean", "makespan_seconds", "use_cpu")
    assert short.metrics["unplaced"] == 0
    cheap = simulate(Run(workload=workload, cluster="1x4cpu/64GiB", strategy="spread", metrics=("placed",)))
    assert (cheap.log_sha256, cheap.metrics["placed"]) == (short.log_sha256, 30)
    assert [short.metrics[name] for name in names] == [long.metrics[name] for name in names]


def test_ends_are_noticed_within_a_second_also_in_a_long_trace(table):
    file = table("arrival,lifetime,cpus", "0,100,1", "0,900,1", "1,5000,1", "1000000000,1,1")
    result = run_workload(file, "1x2cpu/1GiB")
    assert result.metrics["pending_seconds_p99"] < 102


# From Python


def test_a_function_a_class_and_a_name_give_the_result_of_the_command():
    def nothing(group, nodes, view):
        return Scores(nodes.cpu_free * 0.0)

    workload, cluster = "poisson:tasks=20,batch=2 | jobs", "3x2cpu/8GiB"
    command = simulate(Run(workload=workload, cluster=cluster, strategy="binpack", seed=3))
    assert run_workload(workload, cluster, "binpack", seed=3).log_sha256 == command.log_sha256
    assert run_workload(workload, cluster, nothing, seed=3).jobs == command.jobs
    assert run_workload(workload, cluster, Greedy, seed=3).jobs == command.jobs


def test_errors_of_a_function_keep_their_cause():
    with pytest.raises(PluginError, match=r"test_job_runs\.py, line") as caught:
        run_workload("poisson:tasks=1", "1x2cpu/8GiB", lambda group, nodes, view: 1 / 0)
    assert isinstance(caught.value.__cause__, ZeroDivisionError)
    with pytest.raises(InvalidSpec, match="strategy is 7, wanted: a name, a class, or a function"):
        run_workload("poisson:tasks=1", "1x2cpu/8GiB", 7)
