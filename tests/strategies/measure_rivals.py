"""Compares each built-in strategy with its strongest rival: python tests/strategies/measure_rivals.py

Prints the table of docs/reference/built-in-strategies.md. The figures do not depend on the speed of the machine.
"""

from collections.abc import Iterator, Sequence
from statistics import fmean
from typing import NamedTuple

from swarmlab.laboratory import run_workload

SIZES = "cpu=choice:0.25:0.5:1:2,memory=choice:256MiB:1GiB:4GiB"
SERVICES = f"services:count=12,replicas=choice:1:2:3,{SIZES}"
ARRIVALS = f"poisson:rate=1/m,tasks=100,services=8,lifetime=choice:2m:5m:10m:2h,{SIZES}"
EQUAL, UNEQUAL = "6x8cpu/32GiB", "3x4cpu/16GiB+2x16cpu/64GiB"
IMBALANCE = ("imbalance_cpu", "imbalance_memory")


class Contest(NamedTuple):
    """Strategies that promise a low mean of the same metrics."""

    title: str
    workload: str
    metrics: Sequence[str]
    #: Each is a name, and then parameters.
    strategies: Sequence[str]
    factor: int = 100


CONTESTS = (
    Contest(
        "load imbalance of a deployment, %",
        SERVICES,
        IMBALANCE,
        ("optimal", "optimal objective=load", "rebalance", "kube", "least-allocated", "spread"),
    ),
    Contest(
        "load imbalance with node failures, %",
        f"{SERVICES} | failures:mtbf=3h,mttr=5m,span=2h",
        IMBALANCE,
        ("optimal-moves", "rebalance", "optimal", "kube"),
    ),
    Contest(
        "measured CPU imbalance, %",
        "services:count=24,replicas=1,cpu=0.5,within=1h | usage:cpu=uniform:0.2:4,daily=0,span=2h",
        ("imbalance_measured_cpu",),
        ("usage-aware", "optimal", "least-allocated"),
    ),
    Contest(
        "task count imbalance, %", SERVICES, ("imbalance_tasks",), ("optimal objective=spread", "spread", "round-robin")
    ),
    Contest(
        "nodes in use as tasks come and go",
        ARRIVALS,
        ("nodes_used",),
        ("optimal objective=pack", "lasting-moves", "lasting", "first-fit", "nilas", "best-fit", "binpack"),
        factor=1,
    ),
)


def measure(workload: str, cluster: str, strategy: str, metrics: Sequence[str], seeds: Sequence[int]) -> float:
    """Return the mean of the metrics over all seeds."""
    name, *settings = strategy.split()
    parameters = dict(setting.split("=") for setting in settings)
    values = []
    for seed in seeds:
        run = run_workload(workload, cluster, name, parameters=parameters, seed=seed, skip_estimates=True)
        values += [run.metrics[metric] for metric in metrics]
    return fmean(values)


def format_rows(contest: Contest, seeds: Sequence[int]) -> Iterator[str]:
    """Yield a row of the table for each strategy."""
    title = contest.title
    for strategy in contest.strategies:
        equal = contest.factor * measure(contest.workload, EQUAL, strategy, contest.metrics, seeds)
        unequal = contest.factor * measure(contest.workload, UNEQUAL, strategy, contest.metrics, seeds)
        yield f"| {title} | `{strategy}` | {equal:.1f} | {unequal:.1f} |"
        title = ""


if __name__ == "__main__":
    print("| metric (lower is better) | strategy | equal nodes | unequal nodes |\n|---|---|---|---|")
    for contest in CONTESTS:
        print(*format_rows(contest, range(1, 7)), sep="\n", flush=True)
