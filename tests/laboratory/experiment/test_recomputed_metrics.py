"""The metrics of a run equal those that `period_oracle` computes from its two period tables."""

import json
import math
import random
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from laboratory.experiment import period_oracle as oracle
from support.command_line import run_command

CONSOLIDATE = Path(__file__).parents[3] / "examples/policies/consolidate.py"
STRATEGIES = {"spread": "spread", "binpack": "binpack", "rebalance": "rebalance", "own": f"{CONSOLIDATE}:Consolidate"}
#: (CPUs, GiB, GPUs) of the nodes.
SIZES = [(4, 16, 2), (8, 16, 0), (6, 32, 4), (4, 8, 0), (8, 32, 0)]
#: The metrics that each run must have.
ALWAYS = {
    *(f"imbalance_{name}" for name in ("cpu", "memory", "tasks", "density")),
    *(f"pending_seconds_p{percent}" for percent in (50, 90, 99)),
    *("allocation_cpu", "peak_cpu", "fairness_cpu", "packing", "nodes_used", "tasks", "waiting"),
    *("moves", "restarts", "placed", "disruption"),
}


@pytest.fixture(autouse=True)
def in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_machines(rng):
    rows = ["name,cpus,memory,generic,labels"]
    for number, (cpus, gib, gpus) in enumerate(rng.sample(SIZES, len(SIZES))):
        labels = f"zone=z{number % 3}|boot_time={rng.randint(20, 60)}s|price={rng.randint(1, 5)}"
        rows.append(f"n{number},{cpus},{gib}GiB,{f'gpu={gpus}' if gpus else ''},{labels}")
    Path("trace/machines.csv").write_text("\n".join(rows))


def write_failures(rng):
    """Fail one node after the other, while the cluster is full."""
    rows = ["at,machine,event"]
    for number in range(len(SIZES)):
        stop = 900 + 50 * number + rng.uniform(0, 20)
        rows += [f"{stop:.3f},n{number},stop", f"{stop + rng.uniform(30, 90):.3f},n{number},start"]
    Path("trace/events.csv").write_text("\n".join(rows))


def write_trace(rng, head, rows):
    Path("trace").mkdir()
    Path("trace/tasks.csv").write_text("\n".join([head, *rows]))
    write_machines(rng)
    write_failures(rng)


def draw_services(rng):
    """Return the flags for a few replicas, so that nodes sleep, and then a burst that does not fit."""
    sizes = {f"s{number}": f"{rng.choice([0.5, 1, 2])},{rng.randint(1, 4)}GiB," for number in range(4)}
    rows = [
        f"{rng.uniform(1, 30):.3f},{rng.uniform(2500, 3000):.3f},{name},,{sizes[name]}" for name in ("s0", "s0", "s1")
    ]
    for _ in range(20):
        name = rng.choice(list(sizes))
        rows.append(f"{rng.uniform(700, 800):.3f},{rng.uniform(200, 1200):.3f},{name},,{sizes[name]}")
    for _ in range(8):
        rows.append(f"{rng.uniform(700, 800):.3f},{rng.uniform(200, 600):.3f},,big,3,2GiB,")
        rows.append(f"{rng.uniform(600, 2400):.3f},{rng.uniform(50, 300):.3f},,train,0.5,1GiB,gpu=1")
    write_trace(rng, "arrival,lifetime,service,kind,cpus,memory,generic", rows)
    return ["--workload=trace", "--plugin=sleep", "--set=sleep.idle_seconds=60"]


def draw_jobs(rng):
    """Return the flags for jobs that fill the cluster, and urgent ones that arrive after them."""
    rows = [f"first,{rng.uniform(1, 30):.3f},100,1,1,1GiB,,0"]
    for number in range(24):
        is_urgent = number >= 18
        arrival = rng.uniform(800, 1000) if is_urgent else rng.uniform(600, 700)
        size = f"{rng.randint(2, 3)},{rng.choice([1, 2])},{rng.randint(1, 3)}GiB,{'gpu=1' * (number % 6 == 0)}"
        rows.append(f"j{number},{arrival:.3f},{rng.uniform(300, 600):.3f},{size},{int(is_urgent)}")
    write_trace(rng, "job,arrival,lifetime,count,cpus,memory,generic,priority", rows)
    return ["--workload=trace", "--queue=priority", "--plugin=sleep", "--set=sleep.idle_seconds=60"]


def draw_scenario(rng):
    """Return the flags for a failure, a drain, a pause, and a service that grows beyond the cluster and shrinks."""
    nodes = [
        {"name": f"n{number}", "cpus": cpus, "memory": f"{gib}GiB", "labels": {"zone": f"z{number % 3}"}}
        for number, (cpus, gib, _) in enumerate(SIZES)
    ]
    services = {
        f"s{number}": {"replicas": replicas, "cpus": rng.choice([0.5, 1]), "memory": f"{rng.randint(1, 2)}GiB"}
        for number, replicas in enumerate([1, 2, 3, rng.randint(4, 6)])
    }
    services["agent"] = {"mode": "global", "cpus": 0.25}
    services["big"] = {"replicas": 1, "cpus": 3, "memory": "1GiB"}
    failed, drained, paused = rng.sample([node["name"] for node in nodes], 3)
    actions = [
        {"scale": {"big": 9}},
        {"stop": failed},
        {"drain": drained},
        {"scale": {"big": 2}},
        {"pause": paused},
        {"start": failed},
        {"activate": drained},
        {"activate": paused},
    ]
    events = [{"at": f"{30 * place + rng.randint(20, 25)}s", **action} for place, action in enumerate(actions)]
    Path("drawn.yml").write_text(yaml.dump({"nodes": nodes, "services": services, "events": events, "until": "6m"}))
    return ["--workload=drawn.yml"]


def draw_constrained_scenario(rng):
    """Return the flags for services that avoid two nodes, of which one is usable for a while."""
    nodes = [
        {"name": f"n{number}", "cpus": cpus, "memory": f"{gib}GiB", "labels": {"pool": "abccc"[number]}}
        for number, (cpus, gib, _) in enumerate(rng.sample(SIZES, len(SIZES)))
    ]
    services = {
        "web": {"replicas": rng.randint(4, 7), "cpus": 1, "memory": "1GiB", "constraints": ["node.labels.pool == c"]},
        "batch": {"replicas": 0, "cpus": 0.5, "memory": "2GiB", "constraints": ["node.labels.pool != a"]},
        "agent": {"mode": "global", "cpus": 0.25},
    }
    actions = [{"scale": {"batch": 7}}, {"scale": {"web": 40}}, {"scale": {"batch": 0}}]
    events = [{"at": f"{30 * place + rng.randint(20, 25)}s", **action} for place, action in enumerate(actions)]
    Path("drawn.yml").write_text(yaml.dump({"nodes": nodes, "services": services, "events": events, "until": "2m"}))
    return ["--workload=drawn.yml"]


class RecomputedRun:
    """A finished simulation, whose time series and averages are checked at once."""

    def __init__(self, flags, strategy, seed):
        words = ["sim", "run", *flags, f"--strategy={STRATEGIES[strategy]}", f"--seed={seed}"]
        done = run_command([*words, "--skip-estimates", "--output=out"])
        assert done.code == 0, done.err
        out = Path("out")
        self.stays, self.periods = oracle.read_stays(out), oracle.read_node_periods(out)
        self.ends = {name: at / 1e9 for name, at in json.loads((out / "manifest.json").read_text())["ends"].items()}
        self.metrics = {row["metric"]: float(row["value"]) for row in oracle.read_table(out / "metrics.csv")}
        self.series = [
            {name: float(cell) for name, cell in row.items()} for row in oracle.read_table(out / "series.csv")
        ]

    def check(self, wanted, **further):
        """Compare each sample, and all metrics that the run has. It must have those in `wanted` and `further`."""
        times = [row["seconds"] for row in self.series]
        series = oracle.compute_series(self.stays, self.periods, times)
        for row, sample in zip(self.series, series, strict=True):
            assert_agreement(row, sample, f"at {row['seconds']} s")
        recomputed = {
            **oracle.compute_averages(self.stays, series, times),
            **oracle.count_disruptions(self.stays, self.ends["averages"]),
            **oracle.compute_pending_times(self.stays),
            "outages": oracle.count_outages(self.stays, self.ends["averages"]),
            **further,
        }
        assert recomputed.keys() & self.metrics.keys() >= {*ALWAYS, *wanted, *further}
        assert_agreement(self.metrics, recomputed, "in metrics.csv")
        assert_agreement(self.metrics, oracle.read_pending_times(self.stays), "from pending_seconds")

    def require(self, *events):
        """Fail unless the run has these causes of a task's end and these states of a node, and a backlog."""
        seen = {stay.end_cause for stay in self.stays} | {period.state for period in self.periods}
        assert seen >= set(events)
        assert self.metrics["waiting"] > 0


def assert_agreement(reported, recomputed, where):
    differing = {
        name: (reported[name], value)
        for name, value in recomputed.items()
        if name in reported and not math.isclose(reported[name], value, rel_tol=1e-7, abs_tol=1e-9)
    }
    assert not differing, f"(reported, recomputed) {where}: {differing}"


@pytest.mark.long
@pytest.mark.search(1)
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_services_with_failures_and_sleeping_nodes(strategy, seed):
    run = RecomputedRun(draw_services(random.Random(seed)), strategy, seed)
    totals = oracle.compute_node_totals(run.periods, run.ends["totals"])
    run.check({"exposed_node", "exposed_zone", "outages", "imbalance_gpu"}, **totals)
    run.require("node_lost", "down", "off", "booting")


@pytest.mark.long
@pytest.mark.search(1)
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_jobs_with_preemption(strategy, seed):
    run = RecomputedRun(draw_jobs(random.Random(seed)), strategy, seed)
    totals = oracle.compute_node_totals(run.periods, run.ends["totals"])
    run.check({"imbalance_gpu"}, **totals, **oracle.compute_job_metrics(run.stays, run.periods))
    run.require("preempted", "node_lost", "off", "booting")


@pytest.mark.search(1)
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_a_scenario_with_drains_and_moves(strategy, seed):
    run = RecomputedRun(draw_scenario(random.Random(seed)), strategy, seed)
    run.check({"exposed_node", "exposed_zone", "outages"})
    run.require("node_lost", "drained", "paused", "scaled_down")
    assert run.metrics["moves"] > 0 or strategy != "rebalance"


@pytest.mark.search(1)
def test_nodes_that_no_workload_may_use(seed):
    run = RecomputedRun(draw_constrained_scenario(random.Random(seed)), "spread", seed)
    run.check(())
    settled = sorted(period for period in run.periods if period.end > 10)
    flags = [[period.is_usable for period in settled if period.node == f"n{number}"] for number in range(3)]
    assert flags == [[False], [False, True, False], [True]]


@pytest.mark.search(1)
@pytest.mark.parametrize(
    "cluster", ["6x16cpu/64GiB + 2x32cpu/128GiB", "1x4cpu/64GiB + 1x8cpu/64GiB"], ids=["idle", "backlog"]
)
def test_tasks_that_outlast_the_simulation(cluster, seed):
    flags = ["--workload=poisson:rate=10/m,tasks=60,cpu=choice:1:2", f"--cluster={cluster}"]
    run = RecomputedRun(flags, "spread", seed)
    run.check((), **oracle.compute_completions(run.stays))
    last_end = max(stay.end for stay in run.stays)
    assert last_end > run.ends["starts"]
    assert {stay.end_cause for stay in run.stays} == {"finished"}
    assert {period.end for period in run.periods} == {last_end}


def test_a_node_that_a_stack_never_may_use_has_one_period():
    deploy = {"replicas": 5, "placement": {"constraints": ["node.labels.pool == a"]}}
    deploy["resources"] = {"reservations": {"cpus": "1", "memory": "1G"}}
    Path("stack.yml").write_text(yaml.dump({"services": {"web": {"image": "web", "deploy": deploy}}}))
    Path("late.csv").write_text("arrival,lifetime,cpus\n0,100,1\n")
    cluster = "--cluster=1x4cpu/8GiB@pool=a + 1x8cpu/16GiB@pool=a + 1x4cpu/8GiB"
    run = RecomputedRun(["--workload=stack.yml", cluster], "spread", 1)
    run.check(())
    assert [period.is_usable for period in sorted(run.periods)] == [True, True, False]
    # A task without a service may use the node while it lasts.
    RecomputedRun(["--workload=stack.yml + late.csv", cluster], "spread", 1).check(())


def test_the_oracle_needs_only_the_standard_library():
    subprocess.run([sys.executable, "-I", "-S", oracle.__file__], check=True)
