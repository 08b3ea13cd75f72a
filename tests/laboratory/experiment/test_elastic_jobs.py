"""Elastic jobs: exact results, costs, rows, and comparisons that sizes must not win."""

import json
import math
import runpy
import time
from pathlib import Path

import numpy as np
import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory.python_run import run_workload
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.plugin_host.host import Host
from swarmlab.testing.job_conformance import job_conformance

POLICIES = Path(__file__).parents[3] / "examples" / "policies"
HEAD = "job,user,arrival,lifetime,requested,count,cpus,min_size,max_size,resize_cost"
ONE = "1,ada,0,100,100,1,1,1,8,5"
on_both_players = pytest.mark.parametrize("cluster", ["1x8cpu/8GiB", "2x4cpu/8GiB"])


def policy(name):
    return runpy.run_path(str(POLICIES / f"{name}.py"))["swarmlab_schedule"]


def with_exponent(p):
    return {"plugins": ["speed"], "parameters": {"speed.exponent": p}}


def scripted(*sizes):
    """Return a queue that gives the only job these sizes, each for 10 s."""
    left = list(sizes)

    def queue(turn):
        if left:
            assert turn.resize(*turn.running, *turn.waiting, left.pop(0))
            turn.every(10 * api.SECOND)

    return queue


def queue_file(table, name, call):
    lines = "from swarmlab.plugin import hookimpl", "is_simulation_only = True", "@hookimpl"
    return table(*lines, "def swarmlab_schedule(turn):", f"    for job in turn.waiting: {call}", name=f"{name}.py")


def exact_mean(works, processors, p, power):
    """Job i of m, counted from the largest, has the share (i/m) ** power - ((i-1)/m) ** power."""
    left, total = np.array(sorted(works, reverse=True), float), 0.0
    while len(left):
        speeds = (processors * np.diff(np.linspace(0, 1, len(left) + 1) ** power)) ** p
        time = left[-1] / speeds[-1]
        total, left = total + time * len(left), (left - time * speeds)[:-1]
    return total / len(works)


def test_the_formula_has_the_known_values():
    means = [exact_mean(range(1000, 10_001, 1000), 10_000, 0.5, power) for power in (2, 1)]
    assert means == pytest.approx([135.227, 142.672], abs=0.001)


@pytest.mark.parametrize("name", ["hesrpt", "equal_shares"])
@pytest.mark.parametrize(
    ("works", "nodes", "cpus", "p"),
    [
        (range(1000, 10_001, 1000), 1, 10_000, 0.5),
        ((9e5, 5e3, 7e4, 7e4, 100), 1, 10**6, 0.9),
        (range(50, 900, 50), 1, 2000, 0.1),
        ((900, 200, 400), 8, 15, 0.7),
    ],
)
def test_the_policies_agree_with_the_formula(table, name, works, nodes, cpus, p):
    jobs = table(HEAD, *(f"{job},,0,{work},{work},1,1,1,{nodes * cpus}," for job, work in enumerate(works)))
    result = run_workload(jobs, f"{nodes}x{cpus}cpu/1GiB", queue=policy(name), **with_exponent(p))
    wanted = exact_mean(works, nodes * cpus, p, 1 / (1 - p) if name == "hesrpt" else 1)
    assert result.metrics["completion_seconds_mean"] == pytest.approx(wanted, rel=0.001)
    assert (result.metrics["use_cpu"], result.metrics["allocation_cpu"]) == pytest.approx((1, 1))


def test_marginal_gain_finds_the_best_split(table):
    jobs = table(HEAD, "1,,0,100,100,1,1,1,12,", "2,,0,800,800,1,1,1,12,")
    result = run_workload(jobs, "3x4cpu/1GiB", queue=policy("marginal_gain"), **with_exponent(0.5))
    best = min(range(1, 12), key=lambda size: 100 / math.sqrt(size) + 800 / math.sqrt(12 - size))
    assert [period.cpus for period in result.periods] == [best, 12 - best, 12]


@on_both_players
def test_a_resize_costs_its_pause_and_shows_in_rows_and_metrics(table, cluster):
    result = run_workload(table(HEAD, ONE), cluster, queue=scripted(2, 4), checkpoint="7s", preemption_cost="1m")
    assert result.periods == (("1", 2, 0, 0, 10), ("1", 4, 0, 10, 35))
    [job], held = result.jobs, 2 * 10 + 4 * 25
    assert (job.resizes, job.preemptions, job.lost_seconds, job.mean_size) == (1, 0, 5, round(held / 35, 3))
    wanted = {
        "use_cpu": 100 / 8 / 35,
        "lost_work_cpu": 0.2,
        "share_user_min": held / 8 / 35,
        "size_efficiency": 100 / held,
    }
    assert {name: result.metrics[name] for name in wanted} == pytest.approx(wanted)


@on_both_players
def test_a_preemption_does_not_avoid_the_cost(table, cluster):
    [job] = run_workload(table(HEAD, ONE), cluster, queue=scripted(2, 0, 4)).jobs
    assert (job.resizes, job.preemptions, job.end_seconds) == (1, 1, 45)


@on_both_players
def test_the_estimate_follows_sizes_and_pauses(table, cluster):
    ends, resize = [], scripted(1, 8, 2)

    def queue(turn):
        resize(turn)
        ends.append((turn.running[0].ran + turn.running[0].remaining) / 1e9)

    [job] = run_workload(table(HEAD, "1,,0,100,100,1,1,1,8,15"), cluster, queue=queue).jobs
    assert (ends, job.end_seconds) == ([100, 36.25, 85, 85], 85)


@pytest.mark.parametrize("last", [0, 8])
def test_the_last_size_hides_no_unfinished_work(table, last):
    jobs = table(HEAD, "1,,0,100,100,4,1,1,8,5")
    result = run_workload(jobs, "2x4cpu/8GiB", queue=scripted(1, last), horizon="12s")
    assert result.metrics["unfinished_work"] == pytest.approx(0.975)


def test_new_tasks_hide_no_wait(table):
    result = run_workload(table(HEAD, ONE), "2x4cpu/8GiB", queue=scripted(0, 8, 7, 8))
    assert result.metrics["pending_seconds_p50"] == 10


@pytest.mark.parametrize(
    ("size", "flags", "text"),
    [
        ("min", "--metric wait_seconds_mean", "worse: completion_seconds_mean; better: wait_seconds_mean"),
        ("max", "--metric use_cpu", "worse: size_efficiency; better: use_cpu"),
        ("max", "--gate use_cpu>=+1%", "parallel efficiency is"),
    ],
)
def test_sizes_alone_win_no_comparison(table, size, flags, text):
    jobs = table(HEAD, "1,,0,100,100,5,1,1,8,", "2,,0,100,100,5,1,1,8,")
    queue = queue_file(table, "cheat", f"turn.start(job, size=job.{size}_size)")
    setting = f"--cluster 2x4cpu/8GiB --plugin speed --set speed.exponent=0.5 --seeds 2 --jobs 1 -o json {flags}"
    done = run_command(
        ["ab", "--workload", jobs, "--baseline-queue", "fcfs", "--candidate-queue", queue, *setting.split()]
    )
    [comparison] = json.loads(done.out)["comparisons"]
    assert text in " ".join([comparison["reason"], *comparison.get("caveats", ())])


def test_a_hook_sees_sizes_and_nodes(table):
    hook = "@hookimpl", "def swarmlab_speed(job): return job.size / job.count / len(job.nodes)"
    plugin, speeds = table("from swarmlab.plugin import hookimpl", *hook, name="model.py"), []

    def queue(turn):
        [job] = turn.waiting
        speeds.extend(map(job.speed, (1, 4, 5)))
        assert turn.room(job).tolist() == [4, 4]
        turn.resize(job, 4, on=[1])

    [job] = run_workload(table(HEAD, "1,,0,100,100,2,1,1,8,"), "2x4cpu/8GiB", queue=queue, plugins=[plugin]).jobs
    assert (speeds, job.end_seconds) == ([0.5, 2, 1.25], 50)


def test_a_speed_that_ignores_the_size_gets_a_note(table):
    assert "job.size" in " ".join(run_workload(table(HEAD, ONE), "1x8cpu/8GiB", **with_exponent(0)).notes)


def test_a_job_that_needs_an_elastic_one_starts_at_its_end(table):
    jobs = table(f"{HEAD},dependencies", "1,,0,80,80,1,1,1,8,,", "2,,0,80,80,1,1,1,4,,1")
    result = run_workload(jobs, "2x4cpu/8GiB", queue=policy("equal_shares"))
    assert result.periods == (("1", 8, 0, 0, 10), ("2", 4, 0, 10, 30))


def test_a_queue_without_the_declaration_cannot_resize(table):
    queue = Path(queue_file(table, "undeclared", "turn.resize(job, 2)"))
    queue.write_text(queue.read_text().replace("True", "False"))
    with pytest.raises(api.PluginError, match="resize works only in simulations"):
        run_workload(table(HEAD, ONE), "1x8cpu/8GiB", queue=str(queue))


@pytest.mark.parametrize("name", ["hesrpt", "equal_shares", "marginal_gain"])
def test_the_policies_go_on_after_all_machines_have_slept(table, name):
    jobs = table(HEAD, ONE, "2,,900,400,400,1,1,1,8,5", "3,,990,80,80,1,1,1,8,5")
    sleep = {"plugins": ["sleep"], "parameters": {"sleep.idle_seconds": 0}}
    result = run_workload(jobs, "2x4cpu/8GiB@boot_time=1m", queue=policy(name), **sleep)
    assert (result.jobs[1].start_seconds, result.metrics["unfinished"]) == (960, 0)
    assert result.metrics["resizes"]
    assert not result.metrics["restarts"]


def test_a_limit_of_tasks_on_a_node_holds(table):
    jobs = table(f"{HEAD},max_replicas", "1,,0,100,100,1,1,1,8,,1")
    assert run_workload(jobs, "3x4cpu/8GiB", queue=scripted(2, 3, 1)).jobs[0].end_seconds == 70
    assert run_workload(jobs, "3x4cpu/8GiB", queue=policy("hesrpt")).jobs[0].mean_size == 3


@pytest.mark.parametrize("queue", ["", "easy", "conservative", "srtf", "tiresias", "drf", "priority"])
def test_queues_for_rigid_jobs_keep_the_sizes(queue):
    jobs = "poisson:rate=30/h,tasks=30,batch=choice:1:3 | jobs:request=2,priorities=2"
    rigid, elastic = (run_workload(one, "2x2cpu/8GiB", queue=queue) for one in (jobs, f"{jobs} | elastic:8"))
    assert (rigid.jobs, rigid.periods) == (elastic.jobs, elastic.periods)


@pytest.mark.parametrize("size", [9, -1, 2.5, math.nan, "2", None])
def test_a_wrong_size_is_refused(table, size):
    with pytest.raises(api.PluginError, match=r"the size of job 1 is .*, wanted: a whole number from 1 to 8"):
        run_workload(table(HEAD, ONE), "1x8cpu/8GiB", queue=scripted(size))


@pytest.mark.parametrize(
    ("rows", "error"),
    [
        (["1,,0,9,9,1,1,2,8,"], "min_size 2, count 1"),
        (["1,,0,9,9,1,1,1,8,", "1,,0,9,9,1,2,1,8,"], "differ or do not"),
        (["1,,0,9,9,1,1,,,5"], "resize_cost"),
    ],
)
def test_a_job_that_cannot_have_its_sizes_is_refused(table, rows, error):
    with pytest.raises(api.InvalidSpec, match=error):
        run_workload(f"{table(HEAD, *rows)}?max_size=max_size", "1x8cpu/8GiB")


@pytest.mark.parametrize("name", ["hesrpt", "equal_shares", "marginal_gain"])
def test_a_job_that_reserves_nothing_gets_its_largest_size(table, name):
    jobs = table(HEAD, "1,,0,100,100,1,0,1,4,", "2,,0,800,800,1,1,1,8,")
    result = run_workload(jobs, "1x8cpu/8GiB", queue=policy(name), **with_exponent(0.5))
    assert result.jobs[0].end_seconds == 50


@pytest.mark.parametrize("name", ["copy.json", "copy.csv"])
def test_a_written_trace_keeps_the_sizes(tmp_path, name):
    text = "poisson:tasks=20,batch=2 | jobs | elastic:max=choice:1:8,cost=3s,share=0.7"
    assert run_command(["trace", "generate", text, str(tmp_path / name)]).code == 0
    limits = {(job.min_size, job.max_size, job.resize_cost) for job in open_trace(str(tmp_path / name), 1).jobs}
    assert limits == {(0, 0, 0), (1, 2, 3 * api.SECOND), (1, 8, 3 * api.SECOND)}


@pytest.mark.parametrize(
    "name",
    [
        "hesrpt",
        pytest.param("equal_shares", marks=pytest.mark.long),
        pytest.param("marginal_gain", marks=pytest.mark.long),
    ],
)
def test_the_policies_are_short_pass_the_check_and_are_refused_live(name):
    path = POLICIES / f"{name}.py"
    assert len(path.read_text().splitlines()) <= 25
    assert job_conformance(str(path), cases=3, checks=["jobs-end"]).passed
    with pytest.raises(api.PluginError, match="needs what a live cluster cannot do"):
        Host.load("spread", queue=str(path), watch=time.monotonic_ns)


def test_the_check_has_jobs_whose_largest_size_does_not_fit(table):
    queue = queue_file(table, "greedy", "turn.start(job, size=job.max_size)")
    assert "does not end" in str(job_conformance(queue, cases=0, checks=["jobs-end"]))


@on_both_players
@pytest.mark.parametrize(("queue", "size"), [("", 8), ("fcfs", 8), (None, 2)])
@pytest.mark.parametrize("p", [1, 0.5])
def test_a_job_that_fits_only_with_fewer_tasks_keeps_its_work(table, cluster, queue, size, p):
    rows = table(HEAD, "1,ada,0,100,150,32,1,2,32,0", "2,ada,0,100,100,32,1,9,32,0")
    result = run_workload(rows, cluster, "spread", queue=scripted(2) if queue is None else queue, **with_exponent(p))
    assert [job.end_seconds for job in result.jobs] == [pytest.approx(100 * (32 / size) ** p), None]
    assert result.jobs[0].requested_seconds == pytest.approx(150 * 4**p)
    assert any(note.endswith("a longer run: 1; the first is 1") for note in result.notes)


def test_a_job_without_tasks_has_no_speed_and_no_end(table):
    def queue(turn):
        for job in turn.waiting:
            assert job.speed(job.size) == 0
            job.remaining_at(0)

    with pytest.raises(api.PluginError, match="the size of job 1 is 0") as raised:
        run_workload(table(HEAD, ONE), "1x8cpu/8GiB", "spread", queue=queue)
    assert f"line {queue.__code__.co_firstlineno + 3}" in str(raised.value)


def test_a_negative_exponent_is_refused(table):
    with pytest.raises(api.PluginError, match="exponent is -1, wanted: 0 to 10"):
        run_workload(table(HEAD, ONE), "1x8cpu/8GiB", **with_exponent(-1))
