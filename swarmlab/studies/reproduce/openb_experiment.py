"""Placement experiment of "Beware of Fragmentation" (Weng et al., USENIX ATC 2023) on the openb trace.

All tasks of the list arrive in random order, then further random ones, until they request 130 % of the cluster's GPUs.
Each task is placed once or dropped, and none ends. Machines have random names, because ties go to the smallest name.
Each GPU is a device (gpu_0, gpu_1 ...), and tasks request `gpu_any`.
"""

import csv
import io
import statistics
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.signatures import read_signature
from swarmlab.api.text_encoding import decode_text
from swarmlab.framework.component import GarbageCollectionPaused, derived_rng
from swarmlab.framework.file_presence import describe_missing
from swarmlab.laboratory.traces import TaskKind, TraceMachine
from swarmlab.laboratory.traces.formats.openb import GPU, OpenbTask, gpu_models
from swarmlab.plugin_host.discovery.loading import load_installed, load_strategy_class
from swarmlab.studies.reproduce.filling import FillingCluster
from swarmlab.studies.reproduce.unused_room import UnusedRoom, find_unused_room

#: Requested GPUs at the end, in per cent of the cluster's capacity; and the points at which the allocation is measured.
ARRIVAL = 130
POINTS = range(0, ARRIVAL + 1, 5)
#: Number and first of the seeds in the publication.
SEEDS, FIRST_SEED = 10, 42
#: Share of the list that the typical tasks cover together. Source: the published configuration.
POPULAR = 0.95


class Policy(api.Value, frozen=True, kw_only=True):
    """A policy and the strategy that implements it."""

    #: Name in the publication; empty if it is not of it.
    published: str
    strategy: str
    parameters: Mapping[str, Any] = {}
    #: Whether the strategy gets the typical tasks as a parameter.
    typical: bool = False
    #: Whether these are all kinds of the list, with their memory.
    complete: bool = False


#: In ascending order of the published allocation. All but "Random" use scores from 0 to 100 in whole steps.
POLICIES = {
    "random": Policy(published="Random", strategy="random"),
    "dotproduct": Policy(
        published="DotProd",
        strategy="dotproduct",
        parameters={"largest": False, "scale": "largest", "memory": False, "steps": 100},
    ),
    "gpu-clustering": Policy(published="GpuClustering", strategy="gpu-clustering"),
    "gpu-packing": Policy(published="GpuPacking", strategy="gpu-packing"),
    "best-fit": Policy(published="BestFit", strategy="best-fit", parameters={"memory_weight": 0.0, "steps": 100}),
    "fgd": Policy(published="FGD", strategy="fgd", typical=True),
}


def policy_of(name: str) -> Policy:
    """Return a published policy, or the one of a strategy: its name, or "./file.py:Class".

    It gets the typical tasks if its constructor has the parameter `typical`, as that of `fgd` has; all
    kinds with their memory if its attribute `counts_memory` is true, as that of `offers` is.
    """
    known = POLICIES.get(name)
    if known is not None:
        return known
    strategy, _ = load_strategy_class(name, load_installed())
    typical = "typical" in read_signature(strategy).parameters
    return Policy(published="", strategy=name, typical=typical, complete=getattr(strategy, "counts_memory", False))


class OpenbResult(api.Value, frozen=True, kw_only=True):
    """Result of one run."""

    policy: str
    seed: int
    #: Allocated GPU capacity in per cent, after arrivals for 0, 5 ... 130 % of it.
    allocation: tuple[float, ...]
    tasks: int
    placed: int
    #: Wall-clock time and CPU time of the placements.
    seconds: float
    seconds_cpu: float
    #: Median wall-clock time of one decision.
    decision_seconds: float = 0.0
    #: Free room on the GPUs after arrivals for 100 % of them.
    unused: tuple[UnusedRoom, ...] = ()

    def at(self, arrived: int) -> float:
        """Return the allocation after arrivals for `arrived` per cent of the capacity."""
        return self.allocation[POINTS.index(arrived)]


def run(machines: Sequence[TraceMachine], tasks: Sequence[OpenbTask], policy: str, seed: int) -> OpenbResult:
    """Run a policy. The arrivals depend only on the seed, so they are the same for all policies."""
    capacity = count_gpu_units(machines)
    arrivals = draw_arrivals(tasks, capacity, seed)
    names = [f"n{number:06}" for number in range(len(machines))]
    derived_rng(seed, "openb names").shuffle(names)
    chosen = policy_of(policy)
    models = gpu_models(machines)
    typical = {"typical": typical_tasks(tasks, models, complete=chosen.complete)} if chosen.typical else {}
    kinds = {kind: number for number, kind in enumerate(sorted(set(tasks), key=_sort_key))}
    cluster = FillingCluster(
        dict(zip(names, machines, strict=True)),
        [
            TaskKind(name=f"kind-{number}", resources=kind.resources, constraints=kind.constraints(models))
            for kind, number in kinds.items()
        ],
        chosen.strategy,
        {**chosen.parameters, **typical},
        derived_rng(seed, f"openb {policy}"),
    )
    arrived = used = placed = 0
    curve, full = AllocationCurve(), cluster.view.nodes
    start, busy = time.perf_counter(), time.process_time()
    with GarbageCollectionPaused():
        for task in arrivals:
            if cluster.place(kinds[task]) is not None:
                used, placed = used + task.gpu_total, placed + 1
            arrived += task.gpu_total
            curve.add_point(100 * arrived / capacity, 100 * used / capacity)
            full = cluster.view.nodes if arrived <= capacity else full
    seconds, seconds_cpu = time.perf_counter() - start, time.process_time() - busy
    return OpenbResult(
        policy=policy,
        seed=seed,
        allocation=curve.values(),
        tasks=len(arrivals),
        placed=placed,
        seconds=round(seconds, 3),
        seconds_cpu=round(seconds_cpu, 3),
        decision_seconds=statistics.median(cluster.durations),
        unused=find_unused_room(full, tasks),
    )


class AllocationCurve:
    """Allocation over the arrivals, as in the publication: the mean of all arrivals that round to the same per cent.

    If there is none, as with few large tasks, the value after the last arrival before it is used.
    """

    def __init__(self) -> None:
        #: For each point, the allocations after arrivals that round to it.
        self._near: list[list[float]] = [[] for _ in POINTS]
        #: For each passed point, the allocation after the last arrival before it.
        self._last: list[float] = []
        self._used = 0.0

    def add_point(self, arrived: float, used: float) -> None:
        """Add the allocation after an arrival. Both values are in per cent."""
        if round(arrived) in POINTS:
            self._near[POINTS.index(round(arrived))].append(used)
        while len(self._last) < len(POINTS) and POINTS[len(self._last)] < arrived:
            self._last.append(self._used)
        self._used = used

    def values(self) -> tuple[float, ...]:
        """Return the allocation at each of `POINTS`."""
        left = [self._used] * (len(POINTS) - len(self._last))
        pairs = zip(self._near, [*self._last, *left], strict=True)
        return tuple(round(sum(near) / len(near) if near else last, 4) for near, last in pairs)


def typical_tasks(tasks: Sequence[OpenbTask], models: Sequence[str] = (), *, complete: bool = False) -> str:
    """Return the typical tasks of the list as the parameter `typical`; `models` are those of the machines.

    They are the most frequent kinds, without their memory, as in the publication; if `complete`, all kinds with it.
    """
    counts = Counter(tasks if complete else (replace(task, memory_mib=0) for task in tasks))
    found = []
    total = 0
    for task in sorted(counts, key=lambda kind: (counts[kind], kind.cpu_milli, kind.gpu_milli, *_sort_key(kind)))[::-1]:
        if not complete and total >= POPULAR * len(tasks):
            break
        total += counts[task]
        needs = f"{task.cpu_milli / 1000:g}/{task.gpu_total}" + (f"/{task.memory_mib}" if complete else "")
        found.append(f"{'&'.join([needs, *task.constraints(models)])}={counts[task]}")
    return ",".join(found)


def published_allocation(path: Path, workload: str, arrived: int) -> dict[str, float]:
    """Return {published policy: mean allocation over its seeds} for one list; empty if the file has no such list.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: The file lacks a column or has an invalid number.
    """
    if not path.is_file():
        raise api.NotFound(f"{path}: {describe_missing(path)}")
    found: dict[str, list[float]] = {}
    with io.StringIO(decode_text(path.read_bytes(), path), newline="") as file:
        for row in csv.DictReader(file):
            try:
                if row["workload"] == workload and row["metric"] == "gpu_allocation_pct":
                    found.setdefault(row["policy"], []).append(float(row[f"at_{arrived}"]))
            except (KeyError, TypeError, ValueError) as error:
                raise api.InvalidSpec(f"{path}: missing column or invalid number: {error}") from error
    return {policy: sum(values) / len(values) for policy, values in found.items()}


def count_gpu_units(machines: Sequence[TraceMachine]) -> int:
    """Return the units of all GPUs of the machines."""
    return GPU * sum(len(machine.resources.generic) for machine in machines)


def draw_arrivals(tasks: Sequence[OpenbTask], capacity: int, seed: int) -> list[OpenbTask]:
    """Return the arrivals of a seed for machines with so many units of GPUs."""
    if not any(task.gpus for task in tasks) or not capacity:
        raise api.InvalidSpec("no task or no machine has GPUs, wanted: both, because arrivals are measured in GPUs")
    order, rng = list(tasks), derived_rng(seed, "openb arrivals")
    rng.shuffle(order)
    found: list[OpenbTask] = []
    requested = 0
    while requested < capacity * ARRIVAL / 100:
        found.append(order[len(found)] if len(found) < len(order) else tasks[rng.randrange(len(tasks))])
        requested += found[-1].gpu_total
    return found


def _sort_key(kind: OpenbTask) -> tuple[Any, ...]:
    return (kind.cpu_milli, kind.memory_mib, kind.gpus, kind.gpu_milli, kind.models)
