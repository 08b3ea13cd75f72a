"""Tasks for placement strategies with proven bounds: use few machines, and let no task wait.

The result of a run is its machine time: for each machine, the time in which it has a task. Machines are equal, and
there are enough for all. A task counts from its placement for its lifetime, at most for the time from its arrival to
the last one. So the result depends on placements and moves alone, and `machine_bound` proves how small it can be. A
moved task continues its lifetime on the new machine. Tasks that are larger than a machine are left out.

Each task has two halves. A search for strategies uses the first; the second shows whether its result is good elsewhere.
"""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import CommittingCluster
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.execution.candidate_process import open_catalog
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.sources import open_machines, open_trace
from swarmlab.laboratory.traces.steps.transforms import TASK_SERVICE
from swarmlab.plugin import Strategy
from swarmlab.plugin_host.discovery.loading import load_strategy_class
from swarmlab.scheduling.scheduler.columns.demand import occupies_node
from swarmlab.studies.reproduce.machine_bound import can_hold, content_rows, find_prices

#: Longest time from the arrival of a task to its placement.
LONGEST_WAIT = api.seconds(10)
#: First seed of the half for a search, and of the held-out half.
FIRST_SEEDS = (1, 1001)


class BoundTask(api.Value, frozen=True, kw_only=True):
    """A task: machines, and a workload for each half."""

    name: str
    cluster: str
    #: The half for a search, then the held-out one. "{data}" stands for the folder with the public traces.
    workloads: tuple[str, str]
    #: Subfolder of the public traces that it needs; empty: none.
    needs: str = ""
    #: The best shipped strategies for it.
    strategies: tuple[str, ...] = ("binpack", "best-fit", "lasting")

    def instance(self, seed: int, data: Path, *, held_out: bool) -> BoundInstance:
        """Return the instance with this number, from 0, in one of the halves."""
        workload = self.workloads[held_out].format(data=data)
        return BoundInstance(task=self.name, cluster=self.cluster, workload=workload, seed=FIRST_SEEDS[held_out] + seed)


class BoundInstance(api.Value, frozen=True, kw_only=True):
    """Cluster, workload and seed, as the commands `sim run`, `ab` and `evaluate` take them."""

    task: str
    cluster: str
    workload: str
    seed: int


_GPU_MACHINES = "60x128cpu/768GiB/" + "/".join(f"gpu_{number}=1000" for number in range(8))
_MIXED = "poisson:tasks=600,rate=50/h,cpu=choice:1:2:3:5:7,memory=choice:2GiB:6GiB:9GiB:14GiB,lifetime=exponential:3h"
TASKS = {
    task.name: task
    for task in (
        BoundTask(name="mixed", cluster="150x16cpu/32GiB", workloads=(_MIXED, _MIXED)),
        BoundTask(
            name="azure",
            cluster="150x16cpu/64GiB",
            workloads=(
                "{data}/azure_v1_vm | slice:6h-30h | thin:0.02",
                "{data}/azure_v1_vm | slice:42h-66h | thin:0.02",
            ),
            needs="azure_v1_vm",
            strategies=("binpack", "best-fit", "lasting", "lasting-moves"),
        ),
        BoundTask(
            name="openb",
            cluster=_GPU_MACHINES,
            workloads=(
                "openb:{data}/openb | slice:2700h-3100h | scale:arrivals=0.01 | thin:0.25",
                "openb:{data}/openb | slice:3100h-3500h | scale:arrivals=0.01 | thin:0.25",
            ),
            needs="openb",
            strategies=("binpack", "best-fit", "gpu-packing"),
        ),
    )
}


class MachineTime(api.Value, frozen=True, kw_only=True):
    """Result of a strategy for an instance."""

    #: Machine time in nanoseconds.
    used: int
    #: Tasks that waited longer than `LONGEST_WAIT`, or had no machine for a part of their lifetime. With any, the
    #: result does not count.
    late: int
    #: Times that a task got a further machine.
    moves: int = 0
    #: Tasks of the instance.
    tasks: int = 0


class TaskStay(NamedTuple):
    """Time in which a task holds resources of a machine, in nanoseconds since the start of the run."""

    #: Index in the trace.
    task: int
    machine: str
    start: int
    #: None: it still held them at the end of the run.
    end: int | None = None


def counted_lifetimes(trace: Trace) -> list[int]:
    """Return for each task the time that counts, in nanoseconds."""
    left = trace.span - trace.at
    found: list[int] = np.where(trace.lifetime < 0, left, np.minimum(trace.lifetime, left)).tolist()
    return found


def bound_of(instance: BoundInstance) -> float:
    """Return the proven bound: no placement without waiting needs less machine time, in nanoseconds.

    Raises:
        InvalidSpec: The machines differ, or no task fits on them.
        NotFound: The trace does not exist.
    """
    trace = open_trace(instance.workload, instance.seed)
    machines, _ = open_machines(instance.cluster)
    if len({machine.resources for machine in machines}) != 1:
        raise api.InvalidSpec(f"{instance.cluster}: the machines differ, wanted: equal ones")
    lifetimes = [0] * len(trace.kinds)
    for kind, lifetime in zip(trace.kind.tolist(), counted_lifetimes(trace), strict=True):
        lifetimes[kind] += lifetime
    fitting = [number for number, kind in enumerate(trace.kinds) if can_hold(machines[0], kind)]
    if not fitting:
        raise api.InvalidSpec(
            f"{instance.workload}: no task fits on a machine of {instance.cluster}, wanted: larger ones"
        )
    lifetimes = [lifetimes[number] for number in fitting]
    rows = content_rows(machines[0], [trace.kinds[number] for number in fitting])
    return find_prices(rows, lifetimes).least_machine_time(lifetimes)


def run_strategy(instance: BoundInstance, strategy: str) -> MachineTime:
    """Run a strategy, in a confined process if it does not ship with swarmlab. Raises the same as `simulate`.

    Only tasks of services can move. So for a strategy that moves tasks, each task has a service of its own.
    """
    limits = CandidateLimits(confined=True)
    with open_catalog([strategy], limits) as catalog:
        has_moves = load_strategy_class(strategy, catalog)[0].rebalance is not Strategy.rebalance
    recorder = _StayRecorder()
    run = Run(
        cluster=instance.cluster,
        workload=f"{instance.workload} | services" if has_moves else instance.workload,
        strategy=strategy,
        seed=instance.seed,
        limits=limits,
        metrics=("nodes_used",),
    )
    simulate(run, watch=recorder.follow)
    trace, machine = open_trace(instance.workload, instance.seed), open_machines(instance.cluster)[0][0]
    too_large = int(np.array([not can_hold(machine, kind) for kind in trace.kinds])[trace.kind].sum())
    found = machine_time(trace, recorder.stays.values())
    return replace(found, late=found.late - too_large, tasks=found.tasks - too_large)


def machine_time(trace: Trace, stays: Iterable[TaskStay]) -> MachineTime:
    """Return the machine time of the stays of all tasks. During a move, a task counts on both machines."""
    lifetimes, arrivals = counted_lifetimes(trace), trace.at.tolist()
    by_task: dict[int, list[TaskStay]] = {}
    for stay in sorted(stays, key=lambda stay: stay.start):
        by_task.setdefault(stay.task, []).append(stay)
    by_machine: dict[str, list[tuple[int, int]]] = {}
    late = len(trace) - len(by_task)
    for task, own in by_task.items():
        end = own[0].start + lifetimes[task]
        spans = [(stay.start, end if stay.end is None else min(stay.end, end)) for stay in own]
        # The bound holds only if each task has a machine for all of its lifetime.
        late += own[0].start - arrivals[task] > LONGEST_WAIT or _covered(spans) < lifetimes[task]
        for stay, span in zip(own, spans, strict=True):
            by_machine.setdefault(stay.machine, []).append(span)
    moves = sum(len(own) - 1 for own in by_task.values())
    return MachineTime(used=sum(map(_covered, by_machine.values())), late=late, moves=moves, tasks=len(trace))


def _covered(spans: Iterable[tuple[int, int]]) -> int:
    """Return the time that is within any of the (start, end) pairs."""
    total = until = 0
    for start, end in sorted(spans):
        total += max(0, end - max(start, until))
        until = max(until, end)
    return total


class _StayRecorder:
    """Records when each task of the store gets a machine, and when it releases it."""

    def __init__(self) -> None:
        self.stays: dict[api.TaskId, TaskStay] = {}
        self._elapsed: Callable[[], int] = lambda: 0

    def follow(self, cluster: CommittingCluster, _: api.Duration) -> None:
        """Record the stays in this cluster."""
        self._elapsed = lambda: cluster.elapsed
        cluster.subscribe(self._on_commit)

    def _on_commit(self, event: Committed) -> None:
        for change in event.changes:
            task = change.object
            if type(task) is not api.Task:
                continue
            stay = self.stays.get(task.id)
            if change.kind is api.ChangeKind.REMOVED or not occupies_node(task):
                if stay is not None and stay.end is None:
                    self.stays[task.id] = stay._replace(end=self._elapsed())
            elif stay is None:
                # `TracePlayer` calls the tasks without a service t000000000, t000000001 ...
                number = task.service_annotations.name.removeprefix(TASK_SERVICE) if task.service_id else task.id[1:10]
                self.stays[task.id] = TaskStay(int(number), task.node_id, self._elapsed())
