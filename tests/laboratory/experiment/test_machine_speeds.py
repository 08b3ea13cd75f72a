"""Task lists on machines of different speeds, against the textbook algorithms."""

import json
import random

import numpy as np
import pytest
from docs.manual import ROOT
from support.command_line import run_command

from swarmlab.api import InvalidSpec, PluginError
from swarmlab.laboratory.experiment.conditions import ExperimentInputs
from swarmlab.laboratory.experiment.default_workloads import with_jobs_for_all
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.runs import Arm
from swarmlab.laboratory.python_run import run_workload
from swarmlab.plugin import hookimpl

HEAD = "arrival,cpus,lifetime"
FAST = "2x1cpu/1GiB@speed=4"
SIZES = (12, 20, 30, 40, 50, 60, 80, 100, 120, 150, 200, 250, 300, 400, 500, 600, 800, 1000, 1500, 2000)


def map_in_batch(lengths, speeds, choose):
    """Return the makespan of Min-Min or Max-Min. Each step recomputes all completion times."""
    times, ready = np.divide.outer(lengths, speeds), np.zeros(len(speeds))
    while len(times):
        ends = times + ready
        task = choose(ends.min(axis=1))
        ready[ends[task].argmin()] = ends[task].min()
        times = np.delete(times, task, axis=0)
    return ready.max()


def serve_in_order(lengths, speeds):
    ready = [0.0] * len(speeds)
    for length in lengths:
        machine = ready.index(min(ready))
        ready[machine] += length / speeds[machine]
    return max(ready)


@pytest.mark.parametrize("policy", ["min_min", "max_min", "fcfs"])
@pytest.mark.parametrize(
    "size", [pytest.param(size, marks=pytest.mark.long if size > 20 else pytest.mark.slow) for size in SIZES]
)
def test_makespans_are_those_of_the_textbook(table, size, policy):
    rng = random.Random(size)
    lengths = rng.sample(range(1000, 900_000), size)
    speeds = rng.sample(range(100, 4000), rng.randint(2, 10))
    tasks = table(HEAD, *(f"0,1,{length}" for length in lengths))
    cluster = "+".join(f"1x1cpu/1GiB@speed={speed}" for speed in speeds)
    queue = policy if policy == "fcfs" else ROOT / f"examples/policies/{policy}.py"
    result = run_workload(tasks, cluster, plugins=["speed"], queue=queue, seed=size, skip_estimates=True)
    if policy == "fcfs":
        # At first all machines are idle, and the seed breaks that tie.
        order = [int(job.nodes.rpartition("-")[2]) - 1 for job in result.jobs[: len(speeds)]]
        assert sorted(order) == list(range(len(speeds)))
        wanted = serve_in_order(lengths, [speeds[machine] for machine in order])
    else:
        wanted = map_in_batch(lengths, speeds, np.argmin if policy == "min_min" else np.argmax)
    assert result.metrics["makespan_seconds"] == pytest.approx(wanted, rel=1e-6)


@pytest.mark.parametrize(("policy", "ends"), [("min_min", [10, 20, 40, 110]), ("max_min", [30, 20, 30, 110])])
def test_the_examples_use_each_cpu_and_map_later_arrivals(table, policy, ends):
    tasks = table(HEAD, "0,1,40", "0,1,80", "0,1,120", "100,1,40")
    queue = ROOT / f"examples/policies/{policy}.py"
    result = run_workload(tasks, "1x2cpu/1GiB@speed=4+1x1cpu/1GiB", plugins=["speed"], queue=queue)
    assert [job.end_seconds for job in result.jobs] == ends


@pytest.mark.parametrize(("plugins", "queue", "end"), [(["speed"], "", 75), (["speed"], "sjf", 75), ([], "sjf", 300)])
def test_a_count_is_no_gang(table, plugins, queue, end):
    result = run_workload(table(f"{HEAD},count", "0,1,100,5"), FAST, plugins=plugins, queue=queue)
    assert [(job.tasks, job.requested_seconds) for job in result.jobs] == [(1, 100)] * 5
    assert result.metrics["makespan_seconds"] == end
    assert any("Each task runs as a job" in note for note in result.notes)


def test_a_run_on_fast_machines_has_no_idle_rest(table):
    tasks = table(HEAD, "0,1,40000", "0,1,40000", "0,9,900000")
    result = run_workload(tasks, "2x1cpu/1GiB@speed=1000", plugins=["speed"])
    assert 39 < result.at[-1] <= 40


@pytest.mark.parametrize("policy", ["min_min", "max_min"])
def test_the_examples_skip_machines_that_are_too_small(table, policy):
    tasks, queue = table(f"{HEAD},memory", "0,2,10,1MiB", "0,1,10,2GiB"), ROOT / f"examples/policies/{policy}.py"
    result = run_workload(tasks, f"{FAST}+1x3cpu/4GiB", plugins=["speed"], queue=queue)
    assert [job.end_seconds for job in result.jobs] == [10, 10]


@pytest.mark.parametrize(
    ("rows", "requested"),
    [
        (("id,length", "1,40000"), 40000),
        (("job_id,length,priority", "1,40000,2"), 40000),
        (("job_id,burst_time", "1,40000"), 40000),
        (("job,length,requested", "1,40000,50000"), 50000),
    ],
)
def test_tables_with_lengths_and_mips(table, rows, requested):
    result = run_workload(table(*rows), table("name,mips", "vm,1000", name="vms.csv"), plugins=["speed"], queue="sjf")
    assert [(job.requested_seconds, job.end_seconds) for job in result.jobs] == [(requested, 40)]
    assert result.at[-1] <= 40


@pytest.mark.parametrize(("column", "count", "plugins"), [("lifetime", 1, ["speed"]), ("length", 2, ["speed"])])
def test_a_log_of_jobs_keeps_its_run_times_unknown(table, column, count, plugins):
    jobs = table(f"job,arrival,cpus,count,{column}", f"a,0,1,{count},100")
    assert not run_workload(jobs, FAST, plugins=plugins, queue="sjf").jobs[0].requested_seconds


@pytest.mark.parametrize("plugins", [[], ["speed"]])
@pytest.mark.parametrize("column", ["id", "job_id", "arrival_time"])
def test_neither_the_first_column_nor_speed_1_changes_a_makespan(table, column, plugins):
    tasks = table(f"{column},duration", *(f"0,{time}" for time in (400, 10, 200, 30, 500)))
    machines = table("vm,speed", "a,1", "b,1", name="vms.csv")
    result = run_workload(tasks, machines, plugins=plugins, queue=ROOT / "examples/policies/max_min.py")
    assert result.metrics["makespan_seconds"] == 600


@pytest.mark.parametrize("policy", ["min_min", "max_min"])
@pytest.mark.parametrize("row", ["a,0,1,5,2,5", "a,0,1,5,1,"])
def test_the_examples_refuse_gangs_and_unknown_run_times(table, policy, row):
    with pytest.raises(Exception, match="jobs of one task with a requested time"):
        run_workload(table(f"job,{HEAD},count,requested", row), FAST, queue=ROOT / f"examples/policies/{policy}.py")


def test_gangs_stay_beside_tasks(table):
    tasks = table(f"job,{HEAD},count", "a,0,1,100,2") + " + " + table(f"{HEAD},count", "0,1,100,3", name="more.csv")
    assert sorted(job.tasks for job in run_workload(f"{tasks} | jobs:per=task", FAST).jobs) == [1, 1, 1, 2]
    notes = run_workload(tasks, FAST, plugins=["speed"]).notes
    assert "Tasks outside jobs, which run at speed 1 on any machine: 3" in notes
    with pytest.raises(InvalidSpec, match="batch or task"):
        run_workload(f"{tasks} | jobs:per=row", FAST)


@pytest.mark.parametrize(
    ("transform", "cluster", "is_idle"),
    [
        ("", FAST, False),
        ("", "2x1cpu/1GiB@speed.bert=2", False),
        ("", "2x1cpu/1GiB@mips=2", True),
        ("", "1x1cpu/1GiB@rack=a+1x1cpu/1GiB@rack=b", True),
        (" | jobs", "1x1cpu/1GiB@rack=a+1x1cpu/1GiB@rack=b", False),
        (" | jobs", "2x1cpu/1GiB@rack=a", True),
        (" | jobs | elastic:max=4", "2x1cpu/1GiB", False),
    ],
)
def test_the_plugin_reports_that_it_has_no_effect(table, transform, cluster, is_idle):
    result = run_workload(table(f"{HEAD},count", "0,1,100,2") + transform, cluster, plugins=["speed"])
    codes = [note.code for note in result.coded_notes if "speed has no effect" in note.text]
    assert codes == ["plugin"] * is_idle


@pytest.mark.parametrize(
    ("rows", "transform", "wanted"),
    [
        (("arrival,cpus", "0,1"), "", "tasks with run times"),
        (("7", "0") * 10, "", "write csv:"),
        ((HEAD, "0,1,5"), " | services", "the transform"),
        ((f"{HEAD},max_replicas", "0,1,5,1"), "", "the transform"),
    ],
)
def test_other_tasks_are_refused(table, rows, transform, wanted):
    with pytest.raises(InvalidSpec, match=f"no jobs for the plugin speed.*{wanted}"):
        run_workload(table(*rows) + transform, FAST, plugins=["speed"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "ends"),
    [
        ("--candidate-plugin speed", [300, 75]),
        ("--candidate-queue sjf", [300, 300]),
        ("--plugin speed --candidate-queue sjf", [75, 75]),
    ],
)
def test_all_arms_run_the_same_jobs(table, flags, ends):
    setting = f"--cluster {FAST} --seeds 2 --jobs 1 --metric makespan -o json {flags}"
    done = run_command(["ab", "--workload", table(f"{HEAD},count", "0,1,100,5"), *setting.split()])
    effects = {effect["metric"]: effect for effect in json.loads(done.out)["comparisons"][0]["effects"]}
    assert [effects["makespan_seconds"][arm] for arm in ("baseline", "candidate")] == ends


@pytest.mark.parametrize(
    ("queues", "has_speeds", "changes"),
    [(("", ""), False, False), (("", ""), True, True), (("", "sjf"), False, True), (("sjf", ""), True, False)],
)
@pytest.mark.parametrize(("shared", "own"), [(FAST, ""), ("", FAST)])
def test_only_unlike_arms_get_the_transform(queues, has_speeds, changes, shared, own):
    first, second = (LoadedArm(Arm(strategy="spread", queue=queue, cluster=own)) for queue in queues)
    inputs = ExperimentInputs(workload="poisson:tasks=2 | failures", cluster=shared)
    assert (with_jobs_for_all(inputs, [first, second._replace(has_speeds=has_speeds)]) != inputs) == changes


def test_tasks_with_a_node_are_no_task_list(table):
    with pytest.raises(InvalidSpec, match="no jobs"):
        run_workload(table(f"{HEAD},node", "0,1,5,node-1"), FAST, plugins=["speed"])


def test_an_elastic_task_list_has_no_idle_rest(table):
    tasks = table(HEAD, "0,1,100") + " | jobs:per=task | elastic:max=4"
    result = run_workload(tasks, "1x4cpu/1GiB", plugins=["speed"], queue=ROOT / "examples/policies/equal_shares.py")
    assert result.at[-1] <= result.jobs[0].end_seconds == 25


def run_jobs(table, rows, cluster, plugin="speed", **more):
    workload = table("job,user,arrival,cpus,lifetime,count", *rows)
    return run_workload(workload, cluster, plugins=[plugin], skip_estimates=True, **more)


def test_the_fastest_machine_is_one_that_can_hold_the_job(table):
    """Each wide job takes 100 s. The narrow one takes 10 s on the small machine."""
    rows = "1,ann,0,2,1000,1", "2,ann,0,2,1000,1", "3,bob,1,1,1000,1"
    result = run_jobs(table, rows, "1x2cpu/1GiB@speed=10+1x1cpu/1GiB@speed=100")
    assert [user.slowdown_mean for user in result.users] == [1.5, 1]
    assert [(one[0], *one[2:]) for one in result.classes if one.by == "length"] == [
        ("jobs that run for up to 1 minute", 1, 0, 10, 0),
        ("jobs that run for 1 to 10 minutes", 2, 100, 200, 0),
    ]


def test_unfinished_work_is_a_share_of_the_lengths(table):
    """After 50 s, the machines have done 500 and 100 of 3,000."""
    rows = [f"{job},,0,1,1000,1" for job in range(3)]
    result = run_jobs(table, rows, "1x1cpu/1GiB@speed=10+1x1cpu/1GiB@speed=2", horizon="50s")
    assert result.metrics["unfinished_work"] == pytest.approx(0.8)
    assert sorted(job.run_seconds for job in result.jobs) == [100, 100, 500]


@pytest.mark.parametrize("horizon", ["0", "35s"])
def test_lost_work_is_a_share_of_the_time_run(table, horizon):
    rows, stops = ("1,,0,1,1000,1", "2,,30,1,100,1"), {"preemption_cost": "1s", "checkpoint": "20s"}
    workload = table("job,user,arrival,cpus,lifetime,count", *rows) + " | requests:1"
    result = run_workload(workload, "1x1cpu/1GiB@speed=10", plugins=["speed"], queue="srtf", horizon=horizon, **stops)
    assert [job.run_seconds for job in result.jobs] == [100, 10]
    assert result.metrics["lost_work_cpu"] == pytest.approx(11 / 110)


def test_a_fast_machine_makes_no_elastic_job_efficient(table):
    workload = table("job,arrival,cpus,lifetime,min_size,max_size", "1,0,1,1000,1,4")
    queue, square_root = ROOT / "examples/policies/equal_shares.py", {"speed.exponent": 0.5}
    result = run_workload(workload, "1x4cpu/1GiB@speed=10", plugins=["speed"], queue=queue, parameters=square_root)
    assert [result.metrics[name] for name in ("makespan_seconds", "size_efficiency", "use_cpu")] == [50, 0.5, 1]
    assert (result.jobs[0].run_seconds, len(result.at)) == (100, 300)


def test_a_run_ends_with_a_job_that_is_faster_than_on_any_single_machine(table):
    @hookimpl
    def swarmlab_speed(job):
        return len(job.nodes)

    result = run_jobs(table, ["1,,0,1,100,2"], "2x2cpu/1GiB", swarmlab_speed)
    assert (result.ends["totals"], result.metrics["allocation_cpu"]) == (50e9, 0.5)


def test_the_best_time_of_a_job_is_that_at_its_size(table):
    @hookimpl
    def swarmlab_speed(job):
        return job.size

    result = run_jobs(table, ["1,,0,1,100,2", "2,,0,1,100,2"], "1x2cpu/1GiB", swarmlab_speed)
    assert result.metrics["slowdown_mean"] == 1.5


def test_a_model_needs_no_speed_for_a_machine_that_stays_unused(table):
    @hookimpl
    def swarmlab_speed(job):
        return float(job.nodes[0].labels["speed"])

    def prefer_known(task, node):
        return float("speed" in node.labels)

    rows = ["1,,0,1,100,1"]
    result = run_jobs(table, rows, f"1x1cpu/1GiB+{FAST}", swarmlab_speed, strategy=prefer_known)
    assert (result.metrics["makespan_seconds"], result.metrics["slowdown_mean"]) == (25, 1)
    with pytest.raises(PluginError, match="KeyError"):
        run_jobs(table, rows, "1x1cpu/1GiB", swarmlab_speed)


@pytest.mark.parametrize(
    ("cluster", "best"),
    [
        ("1x1cpu/1GiB@speed=10+1x4cpu/1GiB@speed=1", 1000),
        ("4x1cpu/1GiB@speed=1+1x2cpu/1GiB@speed=10+2x1cpu/1GiB@speed=5", 200),
        ("1x1cpu/1GiB@speed=10,rack=a+4x1cpu/1GiB@speed=2,rack=b", 500),
        ("1x3cpu/1GiB@rack=a+1x3cpu/1GiB@rack=b+1x1cpu/1GiB@rack=a", 1000),
    ],
)
def test_the_best_time_of_a_gang_needs_room_for_all_its_tasks(table, cluster, best):
    metrics = run_jobs(table, ["1,,0,1,1000,4"], cluster).metrics
    assert metrics["slowdown_mean"] == metrics["makespan_seconds"] / best


def test_each_job_has_its_own_fastest_machine(table):
    @hookimpl
    def swarmlab_speed(job):
        return 10 if job.name == job.nodes[0].labels["suits"] else 1

    def prefer_b(task, node):
        return float(node.labels["suits"] == "b")

    rows, cluster = ["a,,0,1,1000,1", "b,,1,1,1000,1"], "1x1cpu/1GiB@suits=a+1x1cpu/1GiB@suits=b"
    assert run_jobs(table, rows, cluster, swarmlab_speed, strategy=prefer_b).metrics["slowdown_mean"] == 10


def test_a_note_names_a_job_without_a_best_speed(table):
    @hookimpl
    def swarmlab_speed(job):
        return {2: 4}[len(job.nodes)]

    result = run_jobs(table, ["wide,,0,1,100,2"], "2x2cpu/1GiB", swarmlab_speed)
    assert any("first for job wide" in note for note in result.notes)


@pytest.mark.slow
@pytest.mark.parametrize(("speed", "code"), [(1, 0), (2, 1)])
def test_utilization_has_a_price_only_with_speeds(table, speed, code):
    jobs = table("job,arrival,cpus,lifetime", "a,0,1,100", "b,10,1,5", "c,11,1,5", "d,12,1,5", "e,500,1,5")
    queues = "--baseline-queue srtf --candidate-queue fcfs --preemption-cost 1s"
    words = f"--cluster 1x1cpu/1GiB@speed={speed} --plugin speed {queues} --metric use_cpu --seeds 2".split()
    assert run_command(["ab", "--workload", f"{jobs} | requests:1", *words]).code == code
