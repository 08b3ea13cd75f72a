"""The metrics of seeded runs equal those of an independent calculation."""

import random
import re
from pathlib import Path

import numpy as np
import pytest
from laboratory.experiment.metric_oracle import SECOND, History, Oracle

from swarmlab import api
from swarmlab.laboratory.experiment.meters import measures
from swarmlab.laboratory.experiment.runs import WITHOUT_ESTIMATES, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.trace import MachineEvent, TaskKind, TraceJob, TraceMachine, build_trace
from swarmlab.laboratory.traces.usage_curves import build_curves

#: {metric: why the oracle lacks it}
WITHOUT_ORACLE = {
    **dict.fromkeys(("decision_ms_p50", "decision_ms_p99", "run_seconds"), "wall-clock time"),
    **dict.fromkeys(("compaction", "inflation", "regret"), "the result of a search, not of the run"),
    "goal_cost": "a plugin defines it",
    "unmet": "only scenarios have expectations",
    **dict.fromkeys(("hard_violations", "broken_affinity"), "they need the rules of affinity terms"),
    **dict.fromkeys(("resizes", "size_mean", "size_efficiency"), "they need the speeds of elastic jobs"),
}
SPAN = 600 * SECOND


def draw_size(rng, cpus, gibs):
    return api.Resources(nano_cpus=rng.choice(cpus) * 10**9, memory_bytes=rng.choice(gibs) << 30)


def draw_tasks(rng, sorts, count):
    """Return the kinds, the jobs, and a row of `build_trace` for each task."""
    kinds, jobs, rows = [], [], []
    last_arrival = rng.choice([1, SPAN, SPAN]) if count < 1000 else 1
    for kind, sort in enumerate(sorts):
        size = draw_size(rng, [1, 1, 2, 2, 3, 4, 0, 9] if kind and count < 1000 else [1, 2], [0, 1, 2, 6])
        kinds.append(TaskKind(name=f"kind{kind}", resources=size, service=sort == "service"))
        endless_share = 0 if sort == "job" or count > 1000 else rng.choice([0, 0, 0.2, 0.8])
        while len(rows) < count * (kind + 1) // len(sorts):
            at, batch, job = rng.randrange(last_arrival), len(rows), len(jobs) if sort == "job" else -1
            lifetime = -1 if rng.random() < endless_share else rng.randrange(SECOND, rng.choice([60, 900]) * SECOND)
            if sort == "job":
                jobs.append(TraceJob(name=str(job), user=rng.choice("ab"), priority=rng.randrange(3)))
            rows += [(at, kind, lifetime, batch, job)] * rng.choice([1, 1, 2, 4])
    return kinds, jobs, rows


def draw_run(seed):
    """Return the settings and the workload. One seed in forty has over a thousand pending tasks."""
    rng, is_large = random.Random(seed), seed % 40 == 39
    mix = ["task"] if is_large else rng.choice([["task"], ["service"], ["job"], ["task", "service"], ["task", "job"]])
    sorts = [mix[number % len(mix)] for number in range(rng.randint(2, 4))]
    kinds, jobs, rows = draw_tasks(rng, sorts, 1200 if is_large else rng.choice([8, 20, 50]))
    at, kind, lifetime, batch, job = np.array(rows).T
    plugins = rng.choice([(), (), ("power",), ("power", "sleep")])
    labels = {"idle_watts": "100", "off_watts": "5", "price": "2", "boot_time": "40s"} if plugins else {}
    machines, events = [], []
    for number in range(8 if is_large else rng.randint(2, 6)):
        zone = {"zone": f"z{number % (seed % 4)}"} if seed % 4 and number < 4 else {}
        size = draw_size(rng, [4, 8], [8, 16])
        machines.append(TraceMachine(name=f"m{number}", resources=size, labels=labels | zone))
        if number and rng.random() < 0.3:
            events.append(MachineEvent(at=rng.randrange(SPAN), machine=number, event="stop"))
            if downtime := rng.choice([0, 8, 60, 200]):
                events.append(MachineEvent(at=events[-1].at + downtime * SECOND, machine=number, event="start"))
    more = {"machines": machines, "events": events, "jobs": jobs, "job": job}
    if not is_large and rng.random() < 0.25:
        times, curves = np.array([(at, curve) for at in range(0, SPAN, SPAN // 5) for curve in range(len(kinds))]).T
        amounts = np.array([(rng.randrange(4 * 10**9), rng.randrange(6 << 30)) for _ in times]).T
        more |= {"usage": build_curves(times, curves, amounts), "curve": kind}
    trace = build_trace("drawn", kinds, at, kind, lifetime, batch, **more)
    queue = rng.choice(["", "fcfs", "priority"]) if mix == ["job"] else ""
    run = Run(
        workload="drawn",
        strategy=rng.choice(["spread", "binpack", "random", *(["rebalance"] * 4 if "service" in mix else [])]),
        plugins=plugins,
        queue=queue,
        preemption_cost=(7 * SECOND * bool(queue),) * 2,
        seed=seed,
        warmup=rng.choice([0, 0, int(trace.at[-1]) // 4]),
        horizon=0 if is_large else rng.choice([0, 0, 0, 0, 500 * SECOND, 2000 * SECOND]),
        metrics=WITHOUT_ESTIMATES,
    )
    return run, trace


def play(seed):
    """Return the result of a run, its oracle, and the right metrics."""
    (run, trace), history = draw_run(seed), History()
    result = simulate(run, trace=trace, watch=history.follow)
    oracle = Oracle(run, trace, history)
    # A sample comes before the commits of its instant.
    return result, oracle, oracle.calculate([round(at * SECOND) - 0.5 for at in result.at])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(200))
def test_a_run_has_the_metrics_of_the_oracle(seed):
    result, oracle, right = play(seed)
    assert not oracle.list_abandoned()
    # The only error of a time average is that of 300 or more evenly spread samples.
    interval = oracle.end / SECOND / len(result.at)
    assert len(result.at) >= 300
    assert result.at == pytest.approx((np.arange(len(result.at)) + 0.5) * interval, abs=1.5 * interval)
    measured = {name: value for name, value in result.metrics.items() if name not in WITHOUT_ORACLE}
    assert measured == pytest.approx(right, rel=1e-6, abs=1e-9)


@pytest.mark.slow
def test_each_metric_of_the_catalog_has_an_oracle_or_a_reason():
    calculated = {name for seed in range(20) for name in play(seed)[2]}
    assert calculated.isdisjoint(WITHOUT_ORACLE)
    known = calculated | WITHOUT_ORACLE.keys()
    assert not measures._METRICS.keys() - known - {measures.metric_info(name).kind for name in known}
    page = (Path(__file__).parents[3] / "docs/reference/metrics.md").read_text()
    assert set(re.findall(r"(?m)^\| `(\w+)`", page)) <= known
    assert all(f"`{entry}" in page for entry in measures._METRICS if not entry.endswith(("_p99", "_max", "_memory")))


@pytest.mark.slow
def test_the_seeds_reach_what_they_should():
    results = [play(seed)[0] for seed in range(40)]
    assert max(results[-1].series["waiting"]) > 1000
    names = ("moves", "restarts", "preemptions", "unplaced", "rejected", "overloaded_time", "boots")
    for name in (*names, *measures.AVAILABILITY):
        assert any(result.metrics.get(name) for result in results), name
