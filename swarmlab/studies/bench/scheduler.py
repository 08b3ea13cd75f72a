"""Benchmark of the scheduler: time to place all tasks of a cluster at once."""

import random
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from swarmlab import api
from swarmlab.control_plane.manager.meter import ManagerMeter
from swarmlab.framework.component import (
    CancelTimer,
    Component,
    ComponentRunner,
    Effect,
    EffectHandler,
    Propose,
    Proposed,
    Record,
    SetTimer,
    derived_rng,
)
from swarmlab.framework.process.resources import read_peak_memory
from swarmlab.framework.store import BecameLeader, ImmediateProposer, ProposalResult, Store
from swarmlab.plugin_host.discovery.loading import load_installed, with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.scheduling.rebalancer import Rebalancer
from swarmlab.scheduling.scheduler import Scheduler

#: Fixed time of the cluster. Durations are measured with the real clock.
NOW = api.Instant(1_000_000_000_000_000_000)
MIB = 1 << 20
#: Plugin that implements all hooks.
ALL_HOOKS = f"{Path(__file__).with_name('hooks.py')}:AllHooks"


def scheduler_bench(
    nodes: int = 1_000,
    tasks: int = 10_000,
    services: int = 0,
    strategy: str = "spread",
    seed: int = 0,
    *,
    distinct: bool = False,
    all_hooks: bool = False,
    own_process: bool = False,
    plugin: Sequence[str] = (),
    constraints: Sequence[str] = ("node.labels.tier != none",),
) -> dict[str, Any]:
    """Measure the time from the start of a leader until all pending tasks are assigned.

    Nodes have at least 16 to 64 CPUs, together twice the needed capacity. Each task reserves CPU and memory, and has
    `constraints` and a platform. The store is the real one, with a proposer that commits at once.

    Args:
        nodes: Number of nodes, all ready.
        tasks: Number of pending tasks.
        services: Number of services. The tasks belong to them in turn; 0: tasks without a service.
        strategy: Name of a strategy, or "./file.py:Class".
        seed: Seed of node sizes, reservations and the strategy.
        distinct: Make all tasks without a service different, so that each is a separate task group.
        all_hooks: Load a plugin that implements all hooks, in addition to the default plugins.
        own_process: Run what does not ship with swarmlab in a process, as a live cluster and `ab` do.
        plugin: Further plugins.
        constraints: Placement constraints of each task.

    Returns:
        The parameters; `seconds_total` and its parts `seconds_decide` (columns, queue, filters, strategy, records) and
        `seconds_commit` (the store); `seconds_cpu`, the CPU time without that of a plugin process, which hardly
        depends on other load; `placed`; `groups`; and `peak_rss_bytes` of the process so far.

    Raises:
        RuntimeError: Not all tasks were placed.
    """
    plugins = with_default_plugins([ALL_HOOKS, *plugin] if all_hooks else plugin)
    with closing(PluginProcess(lambda: api.Instant(time.monotonic_ns()))) as process:
        catalog = load_installed(process if own_process else None)
        run = BenchScheduler(Host.load(strategy, plugins, strict=True, catalog=catalog), seed)
        made = SyntheticCluster(nodes, tasks, services, seed, distinct=distinct, constraints=tuple(constraints))
        run.fill([*made.nodes, *made.services, *made.tasks])
        del made
        busy = time.process_time()
        total = run.time_leadership()
        busy = time.process_time() - busy
    placed = sum(task.status.state == api.TaskState.ASSIGNED and bool(task.node_id) for task in run.store.view.tasks())
    if placed != tasks:
        raise RuntimeError(f"{placed} of {tasks} tasks were placed, wanted: all of them")
    return {
        "nodes": nodes,
        "tasks": tasks,
        "services": services,
        "one_off": services == 0,
        "distinct": distinct,
        "all_hooks": all_hooks,
        "own_process": own_process,
        "strategy": strategy,
        "seed": seed,
        "seconds_total": round(total, 4),
        "seconds_decide": round(total - run.committing, 4),
        "seconds_commit": round(run.committing, 4),
        "seconds_cpu": round(busy, 4),
        "placed": placed,
        "groups": run.groups,
        "peak_rss_bytes": read_peak_memory(),
    }


class SyntheticCluster:
    """Objects of a synthetic cluster."""

    def __init__(
        self, nodes: int, tasks: int, services: int, seed: int, *, distinct: bool, constraints: tuple[str, ...]
    ) -> None:
        rng = derived_rng(seed, "bench")
        self._constraints = constraints
        load = 2 * tasks / nodes
        self.nodes = [synthetic_node(number, load, rng) for number in range(nodes)]
        specs = [self._spec(rng) for _ in range(max(services, 1))]
        self.services = [
            synthetic_service(f"s{number:06}", f"service-{number}", spec, len(range(number, tasks, services)))
            for number, spec in enumerate(specs[:services])
        ]
        self.tasks: list[api.Task] = []
        for number in range(tasks):
            name = f"t{number:08}"
            if services:
                owner = self.services[number % services]
                self.tasks.append(pending_task(name, owner.spec.task, owner, number // services + 1))
            else:
                self.tasks.append(pending_task(name, self._spec(rng) if distinct else specs[0]))

    def _spec(self, rng: random.Random) -> api.TaskSpec:
        # Random down to single nano-CPUs and bytes, so that no two specs are equal.
        wanted = api.Resources(rng.randrange(50_000_000, 500_000_000), rng.randrange(16 * MIB, 256 * MIB))
        return api.TaskSpec(
            container=api.ContainerSpec(image="registry.example/app:1"),
            resources=api.ResourceRequirements(reservations=wanted),
            placement=api.Placement(constraints=self._constraints, platforms=(api.Platform("amd64", "linux"),)),
        )


def synthetic_service(service_id: str, name: str, spec: api.TaskSpec, count: int) -> api.Service:
    """Return a service with `count` replicas."""
    return api.Service(
        id=api.ServiceId(service_id),
        spec=api.ServiceSpec(annotations=api.Annotations(name), task=spec, replicated=api.ReplicatedService(count)),
        spec_version=api.Version(1),
    )


_PENDING = api.TaskStatus(state=api.TaskState.PENDING)


def pending_task(task_id: str, spec: api.TaskSpec, service: api.Service | None = None, slot: int = 0) -> api.Task:
    """Return a task without a node, of a service or alone."""
    return api.Task(
        id=api.TaskId(task_id),
        spec=spec,
        service_id=service.id if service is not None else api.ServiceId(""),
        service_annotations=service.spec.annotations if service is not None else api.Annotations(),
        spec_version=service.spec_version if service is not None else None,
        slot=slot,
        desired_state=api.TaskState.RUNNING,
        status=_PENDING,
    )


def synthetic_node(number: int, load: float, rng: random.Random) -> api.Node:
    """Return a node with capacity for at least `load` of the largest tasks."""
    cpus = max(rng.choice((16, 32, 64)), round(load / 2) + 1)
    memory = max(rng.choice((64, 128, 256)) * 1024 * MIB, round(load) * 256 * MIB)
    return api.Node(
        id=api.NodeId(f"n{number:07}"),
        spec=api.NodeSpec(annotations=api.Annotations(labels={"tier": "ab"[number % 2], "zone": f"z{number % 5}"})),
        status=api.NodeStatus(state=api.NodeState.READY, addr="10.0.0.1"),
        description=api.NodeDescription(
            hostname=f"host-{number}",
            platform=api.Platform("x86_64", "linux"),
            resources=api.Resources(cpus * 1_000_000_000, memory),
        ),
    )


class BenchScheduler:
    """Scheduler with a store. It measures the time spent in the store."""

    def __init__(self, host: Host, seed: int, *, real_time: bool = False, metered: bool = False) -> None:
        """Create the scheduler. `real_time`: do not wait for slow strategies, as in a live cluster."""
        #: Metrics of a manager; None unless `metered`.
        self.meter: ManagerMeter | None = None
        #: Time spent in the store, in seconds.
        self.committing = 0.0
        self.groups = 0
        host.real_time = real_time
        scheduler = Scheduler(host, derived_rng(seed, "scheduler"), debounce=api.Duration(0))
        ports: dict[type[Effect], EffectHandler] = {
            Propose: self._propose,
            Record: self._record,
            SetTimer: lambda _, __: None,
            CancelTimer: lambda _, __: None,
        }
        components: list[Component] = [scheduler]
        if metered:
            self.meter = ManagerMeter(host, scheduler, Rebalancer(host))
            components.append(self.meter)
        self._runner = ComponentRunner(components, ports, lambda: NOW)
        self.store = Store(ImmediateProposer(), lambda: NOW, on_commit=self._runner.broadcast, history=0)

    def fill(self, objects: Sequence[api.StoreObject]) -> None:
        """Create objects in the store."""
        self.store.commit(api.Changes.each(map(api.Create, objects)))

    def time_leadership(self) -> float:
        """Become leader, and return the seconds until all work is done."""
        start = time.perf_counter()
        self._runner.broadcast(BecameLeader(self.store.view))
        return time.perf_counter() - start

    def _propose(self, source: str, effect: Effect) -> None:
        assert isinstance(effect, Propose)
        tag = effect.tag

        def done(outcome: ProposalResult) -> None:
            self._runner.post(source, Proposed(tag, outcome.version, outcome.refused, outcome.error))

        # The runner is still executing this effect, so it queues the scheduler's reaction to the commit.
        start = time.perf_counter()
        self.store.propose(effect.changes, done)
        self.committing += time.perf_counter() - start

    def _record(self, _: str, effect: Effect) -> None:
        assert isinstance(effect, Record)
        self.groups += effect.name == "placed"
        if self.meter is not None:
            self.meter.record(effect.name, effect.fields)
