"""Benchmark of decisions while a solver runs in the background, and without one."""

import random
import time
from collections.abc import Sequence
from typing import Any

from swarmlab import api
from swarmlab.framework.component import derived_rng
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.studies.bench.latency import latencies
from swarmlab.studies.bench.scheduler import MIB, BenchScheduler, pending_task, synthetic_node, synthetic_service

#: Batch that keeps the solver busy: with different services and nodes, an optimal load is hard to prove.
HARD_SERVICES, HARD_TASKS = 8, 9
CPU = 10**9
#: Longer than any benchmark.
FOREVER = 1e6


def solving_bench(
    nodes: int = 30, decisions: int = 1_000, rounds: int = 5, seed: int = 0, strategy: str = "optimal"
) -> dict[str, Any]:
    """Measure single decisions of a live scheduler: create a service with one task, and place it.

    Two arms take turns, `rounds` times each. In one, the solver works on a difficult batch, whose tasks stay pending.
    In the other it is idle. The time is measured from the creation until the task is assigned and all components have
    processed the commit.

    Args:
        nodes: Number of nodes, all ready, with different sizes.
        decisions: Number of decisions in each round of an arm.
        rounds: Number of rounds of each arm.
        seed: Seed of sizes and reservations.
        strategy: Strategy with the parameters `objective`, `effort`, `cells` and `wait` of `optimal`.

    Returns:
        The parameters, and for each arm the median, the 99th percentile and the longest decision in milliseconds.

    Raises:
        RuntimeError: The search ended before its round, so the measurement is invalid.
    """
    seconds: dict[str, list[float]] = {"idle": [], "solving": []}
    for number in range(rounds):
        for arm, found in seconds.items():
            found += _round(nodes, decisions, seed + number, strategy, solving=arm == "solving")
    result: dict[str, Any] = {"nodes": nodes, "decisions": decisions, "rounds": rounds, "seed": seed}
    for arm, found in seconds.items():
        result |= {f"{arm}_{name}": value for name, value in latencies(found).items()}
        result[f"{arm}_latency_max_ms"] = round(1000 * max(found), 2)
    return {**result, "seconds_total": round(sum(map(sum, seconds.values())), 4)}


def _round(nodes: int, decisions: int, seed: int, strategy: str, *, solving: bool) -> Sequence[float]:
    parameters = {"objective": "load", "effort": FOREVER, "wait": FOREVER, "cells": 10**6}
    run = BenchScheduler(Host.load(strategy, with_default_plugins([]), parameters, strict=True), seed, real_time=True)
    rng = derived_rng(seed, "bench")
    run.fill([synthetic_node(number, 40, rng) for number in range(nodes)])
    run.time_leadership()
    hard = [found for at in range(HARD_SERVICES) for found in _service(f"hard-{at}", HARD_TASKS, rng)]
    if solving:
        run.fill(hard)
    seconds = []
    for number in range(decisions):
        objects = light_service(f"s{number:06}", rng)
        start = time.perf_counter()
        run.fill(objects)
        seconds.append(time.perf_counter() - start)
    pending = sum(task.status.state == api.TaskState.PENDING for task in run.store.view.tasks())
    wanted = HARD_SERVICES * HARD_TASKS if solving else 0
    if pending != wanted:
        raise RuntimeError(f"{pending} tasks are pending at the end, wanted {wanted}: the batch of the solver")
    return seconds


def light_service(name: str, rng: random.Random) -> list[api.StoreObject]:
    """Return a service and its single pending task, without reservations."""
    return _service(name, 1, rng, light=True)


def _service(name: str, count: int, rng: random.Random, *, light: bool = False) -> list[api.StoreObject]:
    """Return a service and its pending tasks."""
    wanted = (
        api.Resources(0, 0)
        if light
        else api.Resources(rng.randrange(5 * CPU, 15 * CPU), rng.randrange(9_999 * MIB, 29_999 * MIB))
    )
    spec = api.TaskSpec(resources=api.ResourceRequirements(reservations=wanted))
    service = synthetic_service(name, name, spec, count)
    return [service, *(pending_task(f"{name}.{slot:03}", spec, service, slot) for slot in range(1, count + 1))]
