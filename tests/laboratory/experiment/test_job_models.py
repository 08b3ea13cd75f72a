"""Models of jobs: speeds, checkpoints, metrics of plugins, and the results of periods and users."""

import json
from pathlib import Path

import pytest
from docs.manual import ROOT, DocFile, read_page
from support.command_line import run_command

from swarmlab.api import InvalidSpec, PluginError
from swarmlab.cli.exit_codes import Exit
from swarmlab.laboratory.experiment.execution.results import load, save
from swarmlab.laboratory.python_run import run_workload
from swarmlab.plugin import hookimpl

HEAD = "job,user,priority,arrival,lifetime,requested,count,cpus"
URGENT = (HEAD, "low,ada,0,0,1000,1000,2,1", "high,bob,1,250,100,100,2,1")
FEW_SEEDS = ("--seeds", "4", "--jobs", "1", "-o", "json")
ONE_RACK = """
import numpy as np
from swarmlab.plugin import Placement, Plan, Strategy

class OneRack(Strategy):
    name = "one-rack"

    def place(self, groups, view):
        placements = []
        racks, _ = view.nodes.domain("node.labels.rack")
        for group in groups:
            room = view.capacity(group)
            free = np.bincount(racks, room)
            if free.max() >= group.count:
                room = room * (racks == np.where(free >= group.count, free, np.inf).argmin())
                placements.append(Placement.of(group.id, np.diff(np.minimum(room.cumsum(), group.count), prepend=0)))
                view = view.after(placements[-1])
        return Plan(tuple(placements))
"""


@pytest.fixture
def plugin(table):
    """Return a function that writes a plugin with one hook, which returns an expression."""

    def write(hook, result, *more):
        lines = ("from swarmlab.plugin import hookimpl", "@hookimpl", f"def swarmlab_{hook}:", f"    return {result}")
        return table(*lines, *more, name="model.py")

    return write


def periods(result):
    return [(period.job, period.start_seconds, period.end_seconds) for period in result.periods]


@pytest.mark.parametrize(
    ("cluster", "end"),
    [
        ("2x1cpu/1GiB@rack=r1", 100),
        ("2x1cpu/1GiB@rack=r1..r2", 200),
        ("1x1cpu/1GiB@speed=4+1x1cpu/1GiB@speed=2", 50),
        ("1x1cpu/1GiB@speed=4,rack=a+1x1cpu/1GiB@speed=0.5,rack=b", 400),
    ],
)
def test_racks_and_the_slowest_node_set_the_speed(table, cluster, end):
    result = run_workload(table(HEAD, "1,,0,0,100,100,2,1"), cluster, plugins=["speed"])
    assert [job.end_seconds for job in result.jobs] == [end]


def test_a_preempted_job_keeps_the_progress_that_it_made_at_its_speed(table, plugin):
    half = plugin("speed(job)", "0.5 if job.user == 'ada' and [node.tasks for node in job.nodes] == [2] else None")
    result = run_workload(table(*URGENT), "1x2cpu/1GiB", plugins=[half], queue="priority")
    assert periods(result) == [("low", 0, 250), ("high", 250, 350), ("low", 350, 2100)]


def test_a_stop_loses_its_cost_and_the_time_since_the_checkpoint(table, tmp_path):
    result = run_workload(table(*URGENT), "1x2cpu/1GiB", queue="priority", preemption_cost="10s", checkpoint="100s")
    assert periods(result) == [("low", 0, 250), ("high", 250, 350), ("low", 350, 1160)]
    assert [job.lost_seconds for job in result.jobs] == [60, 0]
    assert result.metrics["lost_work_cpu"] == pytest.approx(60 / 1100)
    assert [user[:4] for user in result.users] == [("ada", 1, 0, 1.16), ("bob", 1, 0, 1)]
    assert [user.share for user in result.users] == pytest.approx([1060 / 1160, 1])
    assert result.metrics["share_user_min"] == result.users[0].share
    save(result, tmp_path / "out")
    again = load(tmp_path / "out")
    assert (again.jobs, again.periods, again.users) == (result.jobs, result.periods, result.users)


def test_the_loss_of_a_machine_sets_a_job_back_to_its_checkpoint():
    workload = "poisson:tasks=1,lifetime=10h | jobs | machines:1x1cpu/4GiB | failures:mtbf=2h,mttr=10m,span=10h"
    [kept], result = run_workload(workload).jobs, run_workload(workload, checkpoint="1h")
    [job] = result.jobs
    assert (kept.lost_seconds, job.restarts > 0) == (0, True)
    lengths = [period.end_seconds - period.start_seconds for period in result.periods]
    assert job.lost_seconds == pytest.approx(sum(length % 3600 for length in lengths[:-1]))
    assert sum(lengths) == pytest.approx(36_000 + job.lost_seconds)


def test_drf_gives_both_users_two_thirds(table):
    """The example of its paper. The horizon ends the periods."""
    sizes = (("a", "1,4GiB"), ("b", "3,1GiB"))
    rows = [f"{user}{number},{user},0,1000,{size}" for user, size in sizes for number in range(5)]
    jobs = table("job,user,arrival,lifetime,cpus,memory", *rows)
    result = run_workload(jobs, "1x9cpu/18GiB", queue="drf", horizon="10s")
    assert [user.share for user in result.users] == pytest.approx([2 / 3, 2 / 3])
    assert [period.end_seconds for period in result.periods] == [10] * 5


@pytest.mark.parametrize("mark", [hookimpl, lambda method: method])
def test_a_queue_may_be_a_class(table, mark):
    class Latest:
        def __init__(self):
            self.seen = 0

        @mark
        def swarmlab_schedule(self, turn):
            self.seen += 1
            if self.seen > 1:
                turn.start(turn.waiting[-1])

    result = run_workload(table(*URGENT), "1x2cpu/1GiB", queue=Latest)
    assert (result.run.queue, periods(result)) == ("Latest", [("high", 250, 350), ("low", 350, 1350)])


def test_time_without_jobs_does_not_lower_a_share(table):
    rows = ("1,ada,0,0,100,100,1,1", "2,ada,0,50,10,10,1,1", "3,ada,0,900,100,100,1,1")
    [user] = run_workload(table(HEAD, *rows), "1x2cpu/1GiB").users
    assert user.share == pytest.approx(210 / 2 / 200)


def test_gangs_in_one_rack_win(table):
    workload = "poisson:rate=20/h,tasks=60,batch=choice:2:4,lifetime=5m | jobs:request=3"
    setting = ("--workload", workload, "--cluster", "8x2cpu/8GiB@rack=r1..r2", "--plugin", "speed", "--queue", "easy")
    done = run_command(["ab", "--candidate", table(ONE_RACK, name="one_rack.py"), *setting, *FEW_SEEDS])
    assert json.loads(done.out)["verdict"] == "better"


def test_a_queue_that_waits_for_the_night_lowers_the_bill_and_is_late(table):
    """Both files are those of the manual, and run in the process of plugins."""
    steps = [step for page in ("job-queues", "batch-jobs") for step in read_page(ROOT / f"docs/research/{page}.md")]
    files = {step.name: table(step.text, name=step.name) for step in steps if isinstance(step, DocFile)}
    setting = ("--workload", "poisson:rate=1/h,tasks=24,lifetime=10m | jobs", "--cluster", "1x32cpu/64GiB")
    flags = ("--plugin", "power", "--plugin", files["deadline.py"], "--candidate-queue", files["night.py"], *setting)
    done = run_command(["ab", *flags, "--metric", "power_cost", "--metric", "late_jobs:lower", *FEW_SEEDS])
    assert json.loads(done.out)["comparisons"][0]["reason"] == "worse: late_jobs; better: power_cost"


def test_the_bill_has_the_price_of_each_hour(table):
    """100 CPUs need 1 kW, for one hour of the night and the whole day after it, then one hour of the next night."""
    result = run_workload(table(HEAD, "1,,0,0,1,1,1,0", "2,,0,5h,20h,20h,1,100"), "1x100cpu/1GiB", plugins=["power"])
    assert result.metrics["power_cost"] == pytest.approx(0.1 + 18 * 0.3 + 0.1)


def test_the_start_hour_aligns_the_tariff_with_the_log(table):
    """The job draws 1 kW from 23:30 to 00:30."""
    log = table("job,arrival,lifetime,cpus", "1,2026-03-01T23:30:00,1h,100")
    plain = ["sim", "run", "--workload", log, "--cluster", "1x100cpu/1GiB"]
    assert "start_hour" not in run_command(plain).err
    words = [*plain, "--plugin", "power"]
    assert "--set power.start_hour=23.5\n" in run_command(words).err
    assert "power.start_hour=23.5" in run_command(["ab", *words[2:], "--candidate-queue", "easy", "--seeds", "1"]).out
    done = run_command([*words, "--set", "power.start_hour=23.5"])
    assert ["power_cost", "0.2", "lower"] in map(str.split, done.out.splitlines())
    assert "start_hour" not in done.err
    assert "power.start_hour is 25, wanted: 0 to 24" in run_command([*words, "--set", "power.start_hour=25"]).err


@pytest.mark.parametrize(
    ("hook", "result", "words"),
    [
        ("speed(job)", "0", "gave 0, wanted a number from 0.000001 to 1,000,000"),
        ("speed(job)", "float('nan')", "gave nan"),
        ("speed(job)", "'fast'", "gave 'fast'"),
        ("metrics(jobs)", "3", "wanted dict"),
        ("metrics(jobs)", "{'My cost': 1}", "wanted a name such as my_cost"),
        ("metrics(jobs)", "{'cost': float('inf')}", "a finite number"),
        ("metrics(jobs)", "{'slowdown_mean': 1}", "gave slowdown_mean, which exists"),
    ],
)
def test_invalid_results_end_the_run(table, plugin, hook, result, words):
    with pytest.raises(PluginError, match=words):
        run_workload(table(*URGENT), "1x2cpu/1GiB", plugins=[plugin(hook, result)])


def test_a_queue_cannot_set_its_own_speed(table, plugin):
    queue = plugin("speed(job)", "1000", "@hookimpl", "def swarmlab_schedule(turn): pass")
    with pytest.raises(PluginError, match="wanted: these in another --plugin"):
        run_workload(table(*URGENT), "1x2cpu/1GiB", queue=queue)


@pytest.mark.parametrize("setting", [{"plugins": ["speed"]}, {"checkpoint": "1m"}])
def test_models_need_jobs(setting):
    for workload, cluster in (("services:count=2", "1x2cpu/8GiB"), (ROOT / "examples/scenarios/rejoin.yml", "")):
        with pytest.raises(InvalidSpec, match=r"has no jobs for (the plugin speed|checkpoints)"):
            run_workload(workload, cluster, **setting)


def test_a_live_cluster_refuses_a_model(tmp_path: Path):
    done = run_command(["--executor", "sim", "--plugin", "speed"], socket=tmp_path / "s")
    assert (done.code, "of simulated jobs" in done.err) == (Exit.INVALID, True)


def test_plugin_check_calls_the_hooks_of_jobs(plugin):
    done = run_command(["plugin", "check", plugin("speed(job)", "job.racks"), "--cases", "0", "-o", "name"])
    assert done.lines[0] == "jobs-contract"


def test_a_speed_does_not_change_the_cost_of_a_preemption(table):
    rows = "low,ada,0,0,100,1000,1,4", "high,bob,1,10,10,100,1,4", "again,bob,1,40,10,100,1,4"
    settings = {"queue": "priority", "plugins": ["speed"], "preemption_cost": "40s"}
    low = run_workload(table(HEAD, *rows), "1x4cpu/1GiB@speed=0.5", **settings).jobs[0]
    assert (low.preemptions, low.lost_seconds, low.end_seconds) == (2, 80, 200 + 2 * 20 + 80)


@pytest.mark.parametrize("domain", ["zone", "node.labels.zone"])
def test_the_domain_of_speeds_is_a_label_in_either_form(domain, table):
    settings = {
        "workload": table(HEAD, "1,,0,0,100,900,2,8"),
        "cluster": "2x8cpu/1GiB@zone=a1..a2",
        "plugins": ["speed"],
    }
    assert run_workload(**settings, queue=None, parameters={"speed.domain": domain}).jobs[0].end_seconds == 200
    with pytest.raises(PluginError, match=r"speed.domain is 'zones', wanted: a label of the nodes; \S+ has: .*zone"):
        run_workload(**settings, parameters={"speed.domain": f"{domain}s"})


@pytest.mark.parametrize("queue", ["easy", "conservative"])
@pytest.mark.parametrize("stop", [250, 990])
def test_a_job_makes_no_progress_on_a_machine_without_power(queue, stop, table, tmp_path):
    """The other job gets the second machine as soon as the cluster has noticed the loss."""
    table(HEAD, "wide,,0,0,1000,1000,2,4", "small,,0,10,100,100,1,4")
    table("name,cpus,memory", "a,4,8GiB", "b,4,8GiB", name="machines.csv")
    table("at,machine,event", f"{stop},a,stop", "5000,a,start", name="events.csv")
    wide, small = run_workload(tmp_path, queue=queue).jobs
    assert (wide.restarts, wide.end_seconds, small.start_seconds) == (1, 5000 + 1000 - stop, stop + 15)


def test_thirds_of_a_node_fit_on_it(table):
    rows = [f"{job},0,100,3,8,8GiB" for job in "abc"]
    jobs = run_workload(table("job,arrival,lifetime,node_count,cpus,memory", *rows), "3x8cpu/8GiB", queue="fcfs").jobs
    assert [job.start_seconds for job in jobs] == [0, 0, 0]


@pytest.mark.parametrize(
    ("column", "cell", "gpus"),
    [
        ("AllocGRES", "gpu:4", 4),
        ("AllocGRES", "mic:1,gpu:k80:2,gpu:p100:2", 4),
        ("AllocGRES", "7696487:2", 2),
        ("AllocGRES", "", 0),
        ("ReqGRES", "gpu", 2),
        ("ReqGRES", "gpu:v100:3", 6),
        ("ReqTRES", "cpu=4,gres/gpu=2", 2),
    ],
)
def test_gpus_of_slurm_in_each_of_its_columns(column, cell, gpus, table):
    head, row = f"JobIDRaw|Submit|Elapsed|NNodes|AllocCPUS|{column}", f"1|2026-03-02T00:00:00|01:00:00|2|4|{cell}"
    [job] = run_workload(table(head, row, name="sacct.txt"), "2x8cpu/8GiB/gpu=8").jobs
    assert job.gpus == gpus
