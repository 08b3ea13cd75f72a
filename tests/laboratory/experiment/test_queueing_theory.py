"""Results against calculations that read only the input. As a script, it prints the table of the benchmarks page."""

import math
import random
import tempfile
from itertools import accumulate
from pathlib import Path

import numpy as np
import pytest

from swarmlab.laboratory import run_workload

IDLE_WATTS, CPU_WATTS = 100, 10
MEAN_SECONDS = 10


def serve_in_order(arrivals, lengths, speeds):
    """Return the waits and run times of first come, first served. A task takes the fastest free CPU."""
    free_at, rows = [0.0] * len(speeds), []
    for arrival, length in zip(arrivals, lengths, strict=True):
        start = max(arrival, min(free_at))
        cpu = max((cpu for cpu, at in enumerate(free_at) if at <= start), key=speeds.__getitem__)
        free_at[cpu] = start + length / speeds[cpu]
        rows.append((start - arrival, length / speeds[cpu]))
    return np.array(rows).T


def write_tasks(folder, arrivals, lengths):
    rows = [f"{arrival:.9f},{length:.9f},1" for arrival, length in zip(arrivals, lengths, strict=True)]
    (folder / "tasks.csv").write_text("\n".join(["arrival,lifetime,cpus", *rows]))
    return folder / "tasks.csv"


def prefer_fast(task, node):
    return float(node.labels["speed"])


@pytest.mark.parametrize("seed", [pytest.param(n, marks=pytest.mark.long if n >= 12 else ()) for n in range(200)])
def test_a_queue_has_the_calculated_results(tmp_path, seed):
    rng, has_speeds = random.Random(seed), seed % 2
    speeds = [round(0.5 * 4000 ** rng.random(), 3) if has_speeds else 1 for _ in range(rng.randint(1, 4))]
    longest = rng.choice([1, 30, 1000])
    best = np.array([0.1 * (10 * longest) ** rng.random() for _ in range(20)])
    lengths = best * max(speeds)
    rate = rng.uniform(0.5, 3) * sum(speeds) / lengths.mean()
    arrivals = np.cumsum([0, *(rng.expovariate(rate) for _ in best[1:])])
    result = run_workload(
        write_tasks(tmp_path, arrivals, lengths),
        "+".join(f"1x1cpu/1GiB@speed={speed},idle_watts={IDLE_WATTS}" for speed in speeds),
        prefer_fast if has_speeds else "spread",
        plugins=["power", "speed"] if has_speeds else ["power"],
        queue="" if seed % 3 else "fcfs",
        skip_estimates=True,
    )
    waits, runs = serve_in_order(arrivals, lengths, speeds)
    makespan = (arrivals + waits + runs).max()
    wanted = {
        "completion_seconds_mean": (waits + runs).mean(),
        "pending_seconds_p99": waits.max(),
        "makespan_seconds": makespan,
        "slowdown_mean": np.maximum((waits + runs) / np.maximum(best, 10), 1).mean(),
        "use_cpu": runs.sum() / len(speeds) / makespan,
        "energy_kwh": (IDLE_WATTS * len(speeds) * makespan + CPU_WATTS * runs.sum()) / 3.6e6,
    }
    assert {name: result.metrics[name] for name in wanted} == pytest.approx(wanted, rel=1e-5)
    if result.jobs:
        assert [job.wait_seconds for job in result.jobs] == pytest.approx(waits, abs=1e-5)
        assert [job.run_seconds for job in result.jobs] == pytest.approx(runs, abs=1e-5)


def erlang_c(cpus, load):
    """Return the mean wait of M/M/c."""
    busy = (cpus * load) ** cpus / math.factorial(cpus) / (1 - load)
    chance = busy / (busy + sum((cpus * load) ** count / math.factorial(count) for count in range(cpus)))
    return chance * MEAN_SECONDS / cpus / (1 - load)


def pollaczek_khinchine(load, mean_square):
    """Return the mean wait of M/G/1."""
    return load / MEAN_SECONDS * mean_square / 2 / (1 - load)


#: {name: (CPUs, load, a random run time, the mean wait in theory)}
MODELS = {
    "M/M/4": (4, 0.82, lambda rng: rng.expovariate(1 / MEAN_SECONDS), erlang_c(4, 0.82)),
    "M/G/1": (1, 0.7, lambda rng: rng.uniform(5, 15), pollaczek_khinchine(0.7, 100 + 100 / 12)),
}


def measure(folder, model, tasks):
    """Return the means of ten runs and their 99 % margins: the wait, the queue length, and that by Little's law."""
    cpus, load, draw, _ = MODELS[model]
    rows = []
    for seed in range(10):
        rng = random.Random(seed)
        arrivals = list(accumulate(rng.expovariate(cpus * load / MEAN_SECONDS) for _ in range(tasks)))
        lengths = [draw(rng) for _ in arrivals]
        workload = write_tasks(folder, arrivals, lengths)
        metrics = run_workload(workload, f"{cpus}x1cpu/1GiB", seed=seed, skip_estimates=True).metrics
        wait = metrics["completion_seconds_mean"] - np.mean(lengths)
        rows.append((wait, metrics["waiting"], tasks / arrivals[-1] * wait))
    return np.mean(rows, axis=0), 3.25 * np.std(rows, axis=0, ddof=1) / math.sqrt(len(rows))


@pytest.mark.long
@pytest.mark.parametrize("model", MODELS)
def test_long_runs_agree_with_the_formulas(tmp_path, model):
    (wait, waiting, by_little), margins = measure(tmp_path, model, 1000)
    assert abs(wait - MODELS[model][-1]) < margins[0] < wait / 2
    assert waiting == pytest.approx(by_little, rel=0.05)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        for name, (*_, theory) in MODELS.items():
            print(name, f"{theory:.2f}", *np.round(measure(Path(directory), name, 4000), 2))
