"""Machines that a plugin switches off and on: exact results, refusals, and a search."""

import inspect
import random
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from msgspec.structs import replace
from swarmlab_strategies.queues import easy

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import power_state
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND, is_node_bound
from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.power import power_controller
from swarmlab.laboratory.experiment.runs import OWN_FILES, CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate, simulate_trace
from swarmlab.laboratory.traces.nodes.cluster_objects import task_kind
from swarmlab.laboratory.traces.sources import open_trace, with_cluster
from swarmlab.plugin import SECOND, PowerPlan, hookimpl
from swarmlab.plugin_host.discovery.loading import Offers, load_installed, raw_offers
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.demand import occupies_node
from swarmlab.testing import a_service
from swarmlab.testing.job_conformance import job_conformance

EXAMPLES = Path(__file__).parents[3] / "examples"
SLEEP, CONSOLIDATE = str(EXAMPLES.parent / "plugins/sleep.py"), str(EXAMPLES / "policies/consolidate.py")
ONE = "1x1cpu/4GiB@boot_time=120s"
JOBS = "poisson:rate=18/h,tasks=5,lifetime=100s | jobs"


def a_run(workload, cluster=ONE, idle=None, plugins=(), **settings):
    settings = {"strategy": "binpack", "all_series": False, "limits": CandidateLimits(in_process=True), **settings}
    if idle is not None:
        plugins, settings["parameters"] = (SLEEP, *plugins), {"sleep.idle_seconds": str(idle)}
    return Run(workload=workload, cluster=cluster, plugins=plugins, **settings)


def load(run):
    """Return the trace of a run. Services with the name `agent` belong to their nodes, and each failure ends."""
    trace = open_trace(run.workload, run.seed)
    last_events = {event.machine: event for event in trace.events}.values()
    repairs = [
        replace(event, at=trace.span + api.MINUTE, event="start") for event in last_events if event.event == "stop"
    ]
    trace = replace(trace, events=(*trace.events, *repairs))
    bound = {"labels": {NODE_BOUND: "true"}, "max_replicas": 1}
    return replace(trace, kinds=tuple(replace(one, **bound) if "agent" in one.name else one for one in trace.kinds))


def with_hook(run, hook, watch=None):
    catalog, trace = load_installed(), load(run)
    own = {"own": (SimpleNamespace(swarmlab_power=hookimpl(hook)), "")}
    catalog = replace(catalog, plugins=Offers({**raw_offers(catalog.plugins), **own}, "plugin"))
    host = Host.load(run.strategy, ["own"], strict=True, catalog=catalog, queue=run.queue)
    return simulate_trace(run, with_cluster(trace, run.cluster, run.seed)[0], host, watch=watch)


@pytest.fixture
def table(tmp_path):
    def write(*rows):
        (tmp_path / "rows.csv").write_text("\n".join(rows))
        return str(tmp_path / "rows.csv")

    return write


def one_machine(arrivals, lifetimes, boot, idle):
    """Return the mean stay and the share of the time off, by Lindley's recursion."""
    end = off = stay = 0.0
    for arrival, lifetime in zip(arrivals, lifetimes, strict=True):
        asleep = max(arrival - end - idle, 0)
        end = (arrival + boot if asleep else max(arrival, end)) + lifetime
        off, stay = off + asleep, stay + end - arrival
    return stay / len(arrivals), off / end


def poisson(gap, length, jobs):
    return f"poisson:rate={3600 / gap}/h,tasks={jobs},lifetime=exponential:{length}s"


@pytest.mark.long
@pytest.mark.parametrize("queue", ["", "fcfs", "easy"])
@pytest.mark.parametrize(("gap", "length", "boot", "idle"), [(200, 100, 120, 0), (60, 10, 900, 0), (100, 30, 0, 45)])
def test_one_machine_equals_the_recursion(queue, gap, length, boot, idle):
    run = a_run(f"{poisson(gap, length, 40)} | jobs", f"1x1cpu/4GiB@boot_time={boot}s", idle, queue=queue)
    trace, metrics = load(run), simulate(run).metrics
    expected = one_machine(trace.at / 1e9, trace.lifetime / 1e9, boot, idle)
    assert (metrics["completion_seconds_mean"], metrics["off_share"]) == pytest.approx(expected, rel=1e-9)


@pytest.mark.parametrize(("gap", "length", "boot"), [(200, 100, 120), (60, 10, 900), (100, 30, 5)])
def test_the_recursion_gives_the_formula_of_welch(gap, length, boot):
    trace = open_trace(poisson(gap, length, 100_000))
    stay = 1 / (1 / length - 1 / gap) + boot * (2 + boot / gap) / (2 * (1 + boot / gap))
    result = one_machine((trace.at / 1e9).tolist(), (trace.lifetime / 1e9).tolist(), boot, 0)
    assert result == pytest.approx((stay, (1 - length / gap) / (1 + boot / gap)), rel=0.03)


@pytest.mark.parametrize(
    ("idle", "warmup", "on", "off", "busy"), [(1800, 0, 3, 1.5, 2), (1800, 2, 1.5, 1, 1), (None, 0, 4, 0, 2)]
)
def test_hours_energy_and_cost(table, idle, warmup, on, off, busy):
    workload = table("job,arrival,lifetime,cpus", "1,0,1h,2", "2,3h,1h,2")
    workload += " | machines:1x4cpu/4GiB | labels:boot_time=30m,idle_watts=100,off_watts=4,price=2"
    run = a_run(workload, "", idle, ("power",), warmup=warmup * api.HOUR, queue="fcfs", limits=CandidateLimits())
    energy = (100 * on + 4 * off + 20 * busy) / 1000
    expected = {"node_hours": on, "node_cost": 2 * on, "off_share": off / (on + off), "boots": int(off > 0)}
    expected |= {"energy_kwh": energy, "power_cost": energy / 10}
    metrics = simulate(run).metrics
    assert {name: metrics[name] for name in expected} == pytest.approx(expected)


def test_only_the_machines_boot_that_a_job_can_use_and_the_quickest_first(table):
    cluster = "2x4cpu/4GiB@boot_time=1s+2x4cpu/4GiB/gpu=1@boot_time=9m+2x4cpu/4GiB/gpu=1@boot_time=1m"
    result = simulate(a_run(table("job,arrival,lifetime,count,cpus,gpus", "1,0,9,1,1,0", "2,1h,9,2,1,1"), cluster, 0))
    assert (result.jobs[1].wait_seconds, result.metrics["boots"]) == (60, 2)


def test_a_timer_after_the_last_arrival_keeps_the_run_going(table):
    def late(power):
        hour, rest = divmod(power.now, api.HOUR)
        return PowerPlan(on=power.needed & (not rest), off=power.idle, retry_at=(hour + 1) * api.HOUR)

    result = with_hook(a_run(table("job,arrival,lifetime,cpus", "1,0,9,1", "2,60,9,1")), late)
    assert result.jobs[1].end_seconds == 3600 + 120 + 9


def test_tasks_of_a_node_keep_it_neither_on_nor_in_use(table):
    workload = table("arrival,lifetime,count,service,cpus", "0,,4,agent,1", "1h,,4,web,1")
    run = a_run(workload, "4x4cpu/4GiB@boot_time=1m", horizon=2 * api.HOUR)
    metrics = simulate(run, trace=load(run)).metrics
    assert (metrics["nodes_used"], metrics["compaction"], metrics["node_hours"]) == (pytest.approx(1, 0.01), 0.5, 8)
    clusters = []
    run = a_run(workload, run.cluster, 0, horizon=run.horizon)
    metrics = simulate(run, trace=load(run), watch=lambda cluster, _: clusters.append(cluster)).metrics
    assert metrics["node_hours"] == pytest.approx(2, 0.01)
    assert [metrics[name] for name in ("boots", "restarts", "unplaced", "unfinished")] == [2, 0, 0, 0]
    assert sum(task.status.state is api.TaskState.RUNNING for task in clusters[0].view.tasks()) == 2 + 4


def test_a_global_service_of_an_inventory_belongs_to_its_nodes():
    service = a_service("agent")
    assert NODE_BOUND not in task_kind(service, service.spec.task, {}).labels
    service = replace(service, spec=replace(service.spec, replicated=None, global_=api.GlobalService()))
    assert NODE_BOUND in task_kind(service, service.spec.task, {}).labels


def test_a_service_that_ends_frees_the_room_of_a_sleeping_machine(table):
    run = a_run(table("arrival,lifetime,service,cpus", "0,100,agent,1", "500,60,,1"), idle=10, horizon=api.HOUR)
    metrics = simulate(run, trace=load(run)).metrics
    assert (metrics["unplaced"], metrics["boots"]) == (0, 1)


def test_consolidation_empties_nodes_beside_a_daemon_set(table):
    rows = [row for n in range(3) for row in (f"{10 + 20 * n},,2,web{n},0.5", f"{20 + 20 * n},60,1,,2")]
    # The warm-up covers the hour in which a task may not return to its node.
    workload = table("arrival,lifetime,count,service,cpus", "0,,3,agent,1", *rows)
    run = a_run(workload, "3x4cpu/4GiB@boot_time=1s", None, (CONSOLIDATE,), horizon=3 * api.HOUR, warmup=2 * api.HOUR)
    runs = [run, replace(run, strategy=f"{CONSOLIDATE}:Consolidate")]
    assert [simulate(one, trace=load(run)).metrics["node_hours"] for one in runs] == [3, 1]


@pytest.mark.parametrize("steps", ["", " | jobs", " | services"])
def test_machines_that_stay_off_do_not_win(steps, monkeypatch):
    monkeypatch.setattr(power_controller, "MAX_IDLE_CALLS", 50)
    run = a_run(poisson(2000, 10, 5) + steps)
    lazy = with_hook(run, lambda power: PowerPlan(off=power.idle, retry_at=power.now + api.HOUR)).metrics
    awake = simulate(run).metrics
    assert lazy["node_hours"] < awake["node_hours"]
    rules = ComparisonRules(measures=parse_measures(["node_hours"]))
    assert compare_arms("lazy", [(awake, lazy)] * 3, seen=[3], planned=3, rules=rules).verdict == "worse"


@pytest.mark.parametrize(
    ("hook", "error"),
    [
        (lambda power: PowerPlan(off=power.on & ~power.idle), "off although it has tasks"),
        (lambda: PowerPlan(on=[0], off=[0]), "off and on"),
        (lambda: PowerPlan(on=[1]), "indexes from 0 to 0"),
        (lambda: PowerPlan(on=[True, False]), "1 flags"),
        (lambda: PowerPlan(off=["node-1"]), "its `off` is"),
        (lambda: PowerPlan(retry_at=60 * SECOND), "after power.now"),
        (lambda: PowerPlan(retry_at=float("inf")), "after power.now"),
        (lambda power: PowerPlan(retry_at=power.now + 60), "times are nanoseconds"),
        (lambda power: power.idle, "PowerPlan"),
    ],
)
def test_invalid_plans(hook, error, monkeypatch):
    monkeypatch.setattr(power_controller, "MAX_IDLE_CALLS", 50)
    with pytest.raises(api.PluginError, match=error):
        with_hook(a_run(JOBS), hook)


@pytest.mark.parametrize(
    ("workload", "cluster", "error"),
    [
        (JOBS, "1x1cpu/4GiB", "none has a time to boot"),
        (JOBS, "1x1cpu/4GiB@boot_time=soon", "boot_time is 'soon'"),
        (JOBS, f"{ONE},idle_watts=nan", "idle_watts is 'nan'"),
        (f"{JOBS} | labels:boot_time=1m", ONE, "the workload has no machines"),
        (f"{JOBS} | labels", ONE, "no label is given"),
        (str(EXAMPLES / "scenarios/rejoin.yml"), "", "cannot switch the nodes of a scenario"),
    ],
)
def test_invalid_settings(workload, cluster, error):
    with pytest.raises(api.InvalidSpec, match=error):
        simulate(a_run(workload, cluster, 0))


def test_the_hook_beside_a_strategy_must_be_loaded():
    with pytest.raises(api.InvalidSpec, match=r"Nothing calls swarmlab_power .*; add --plugin"):
        simulate(a_run(JOBS, strategy=f"{CONSOLIDATE}:Consolidate"))


def test_the_last_task_waits_for_its_boot(table):
    metrics = simulate(a_run(table("arrival,lifetime,cpus", "0,10,1", "600,10,1"), idle=0)).metrics
    assert (metrics["unplaced"], metrics["pending_seconds_p99"]) == (0, 120)


def test_services_that_start_just_before_the_end_do_not_win():
    def late(power):
        start = power.now - power.now % (24 * api.HOUR) + 110 * api.MINUTE
        return PowerPlan(off=power.idle, retry_at=start) if power.now < start else PowerPlan(on=power.needed)

    run = a_run("services:count=3,within=5m", "4x8cpu/32GiB@boot_time=1m", horizon=2 * api.HOUR)
    awake, rules = simulate(run).metrics, ComparisonRules(measures=parse_measures(["node_hours"]))
    for hook, verdict in (
        (late, "worse"),
        (lambda power: PowerPlan(on=power.needed, off=power.idle & ~power.needed), "better"),
    ):
        pairs = [(awake, with_hook(run, hook).metrics)] * 9
        assert compare_arms("own", pairs, seen=[9], planned=9, rules=rules, has_horizon=True).verdict == verdict


def test_a_live_cluster_refuses_the_hook():
    with pytest.raises(api.PluginError, match="switches simulated machines off and on, wanted: with `sim run` or `ab`"):
        Host.load("spread", [SLEEP], watch=lambda work, *_: work())


def test_plugin_check_finds_machines_that_never_boot(tmp_path):
    (tmp_path / "sleep.py").write_text(Path(SLEEP).read_text().replace("on=power.needed, ", ""))
    files = SLEEP, str(tmp_path / "sleep.py")
    good, bad = (job_conformance("", plugins=[file], cases=0, checks=["jobs-end"]) for file in files)
    assert good.passed
    assert "power.needed" in bad.results[0].broken


@pytest.mark.search(8)
def test_no_task_runs_on_a_sleeping_node_and_none_is_lost(seed):
    rng = random.Random(seed)
    kind, fails = rng.choice(["jobs", "jobs", "services", "tasks"]), rng.random() < 0.3
    workload = "poisson:rate=30/h,tasks=30,lifetime=uniform:10s:5m,cpu=choice:1:2:3,memory=8MiB,batch=choice:1:1:3"
    workload += {"jobs": " | jobs:priorities=3,users=2,request=2", "services": " | services", "tasks": ""}[kind]
    workload += " + services:count=1,replicas=4,cpu=0,name=agent" * (rng.random() < 0.5)
    workload += f" | machines:4x4cpu/4GiB | labels:boot_time={rng.choice([0, 1, 45, 400])}s"
    workload += " | failures:mtbf=30m,mttr=2m" * fails
    queue = rng.choice(["", "fcfs", "easy", "conservative", "sjf", "priority"]) if kind == "jobs" else ""
    strategy = rng.choice(["spread", "binpack", f"{CONSOLIDATE}:Consolidate"])
    seen, calls = set(), iter(range(150))

    def switch(power):
        on, off = power.needed, power.idle & ~power.needed
        if next(calls, None) is None:
            return PowerPlan(on=on, off=off)
        # At first, it also aborts boots and takes machines away that are needed.
        dice = np.array([rng.random() for _ in on])
        off = (power.idle | power.booting) & (dice < 0.3)
        return PowerPlan(on=(on | (dice > 0.9)) & ~off, off=off, retry_at=power.now + rng.randint(1, 90) * SECOND)

    def check(event):
        for node in event.view.nodes():
            tasks = list(filter(occupies_node, event.view.tasks_on(node.id)))
            seen.add(power_state(node))
            assert sum(task.spec.resources.reservations.nano_cpus for task in tasks) <= 4e9
            for task in tasks if power_state(node) in ("off", "booting") else ():
                assert is_node_bound(event.view.service(task.service_id))
                assert task.status.state is api.TaskState.ASSIGNED

    run = a_run(workload, "", strategy=strategy, queue=queue, seed=seed, horizon=12 * api.HOUR, metrics=("wait",))
    metrics = with_hook(run, switch, lambda cluster, _: cluster.subscribe(check)).metrics
    assert {"on", "off"} <= seen
    assert metrics["unfinished"] == metrics["unplaced"] == 0
    assert fails or not metrics["restarts"]


RACKS = "8x1cpu/4GiB@boot_time=60s,rack=r1..r4"
LATE_PAIR = "job,arrival,lifetime,requested,count,cpus,min_size,max_size", "1,1000,100,100,2,1,1,8"


def with_calls(tmp_path, rows, calls, **settings):
    """Run a queue that makes these calls for each waiting job."""
    head = "from swarmlab.plugin import SECOND, hookimpl\nis_simulation_only = True\n@hookimpl\n"
    hook = "def swarmlab_schedule(turn):\n    rack = turn.nodes.label('node.labels.rack')\n"
    (tmp_path / "own.py").write_text(f"{head}{hook}    for job in turn.waiting: {calls}")
    return simulate(a_run(rows, RACKS, idle=0, queue=str(tmp_path / "own.py"), **settings))


@pytest.mark.parametrize(
    ("calls", "wait", "boots"),
    [
        ("turn.start(job, on=rack == 'r3')", 60, 2),
        ("turn.start(job, on=[6, 7]) or turn.reserve_nodes(job)", 60, 2),
        ("turn.reserve_nodes(job, on=[6, 7]) and turn.start(job, on=job.nodes)", 60, 2),
        ("any(turn.start(job, on=rack == one) for one in turn.rng.sample(['r1', 'r2', 'r4'], 3))", 60, 2),
        ("turn.start(job, size=5)", 60, 5),
        ("turn.resize(job, 1, on=[7])", 60, 1),
        ("turn.start(job, on=turn.room(job) > 0)", 60, 2),
        ("turn.at(job.arrived + 500 * SECOND) and turn.start(job, on=[6, 7])", 560, 4),
    ],
)
def test_the_nodes_and_sizes_that_a_queue_tries_are_needed(table, tmp_path, calls, wait, boots):
    result = with_calls(tmp_path, table(*LATE_PAIR), calls)
    assert (result.jobs[0].wait_seconds, result.metrics["boots"]) == (wait, boots)


def test_a_job_that_waits_for_busy_nodes_wakes_no_others(table, tmp_path):
    rows = table(*LATE_PAIR, "2,1000,100,100,2,1,,", "3,1100,100,100,2,1,,")
    result = with_calls(tmp_path, rows, "turn.start(job, on=rack == 'r3')", limits=OWN_FILES)
    assert ([job.start_seconds for job in result.jobs], result.metrics["boots"]) == ([1060, 1160, 1260], 2)


def test_a_note_counts_the_failed_machines_that_jobs_wait_for_in_vain():
    result = simulate(a_run(f"{JOBS} | machines:{ONE} | failures:mtbf=1s,mttr=1000h", "", idle=0))
    assert any(note.startswith("Machines that stop and do not return: 1.") for note in result.notes)


@pytest.mark.parametrize("queue", ["easy", "easy++", "conservative", "slurm", "own.py"])
@pytest.mark.parametrize("later", [0, 40])
def test_backfilling_keeps_the_reservation_of_a_job_whose_nodes_boot(tmp_path, monkeypatch, queue, later):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "own.py").write_text(inspect.getsource(easy))
    rows = ["1,0,5000,5000,1,1", "2,3000,60,60,3,2", f"3,{3000 + later},20000,20000,1,1", "4,3050,90,90,1,1"]
    (tmp_path / "log.csv").write_text("\n".join(["job,arrival,lifetime,requested,count,cpus", *rows]))
    run = Run(
        workload="log.csv", cluster="3x2cpu/8GiB@boot_time=5m", strategy="spread", queue=queue, plugins=("sleep",)
    )
    _, wide, long, short = (job.start_seconds for job in simulate(run).jobs)
    assert short < 3200 < wide < 5100
    assert wide < long


NEVER_WAKES = """
from swarmlab.plugin import PowerPlan, hookimpl

@hookimpl
def swarmlab_power(power):
    return PowerPlan(off=[0] if power.idle[0] else [])
"""


@pytest.mark.parametrize("queue", ["easy", "slurm"])
def test_a_node_that_stays_off_holds_no_reservation(tmp_path, monkeypatch, queue):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "cap.py").write_text(NEVER_WAKES)
    (tmp_path / "log.csv").write_text("job,arrival,lifetime,requested,count,cpus\n1,50,9,9,2,1\n2,70,900,900,1,1")
    run = Run(
        workload="log.csv", cluster="2x1cpu/8GiB@boot_time=5m", strategy="spread", queue=queue, plugins=("cap.py",)
    )
    assert simulate(run).jobs[1].start_seconds < 200
