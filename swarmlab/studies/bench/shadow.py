"""Benchmark of decisions with and without shadow strategies."""

import asyncio
import time
from typing import Any

from msgspec.structs import asdict, replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import create_service
from swarmlab.control_plane.node import Manager, ManagerConfig, Ports, bootstrap_cluster
from swarmlab.control_plane.node.decision_core import Request
from swarmlab.edges.loop_driver import LiveClock
from swarmlab.framework.component import derived_rng
from swarmlab.framework.store import ImmediateProposer
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.serving.shadow_runner import ShadowRunner
from swarmlab.studies.bench.latency import latencies
from swarmlab.studies.bench.scheduler import MIB, synthetic_node

#: Pause between two decisions, in which the event loop completes other work.
PAUSE = 0.001
#: Time limit for the start of a shadow process.
START = 60.0


class ShadowBench(api.Value, frozen=True, kw_only=True):
    """Parameters of the benchmark."""

    #: Number of nodes, all ready.
    nodes: int = 1_000
    #: Number of services that are created in each round of an arm, and of the tasks of each.
    decisions: int = 300
    tasks: int = 10
    #: Number of rounds of each arm.
    rounds: int = 4
    #: The shadow strategies.
    strategies: tuple[str, ...] = ("binpack",)
    #: Seed of the node sizes.
    seed: int = 0


def shadow_bench(bench: ShadowBench) -> dict[str, Any]:
    """Measure single decisions of a live manager: create a service, and place its tasks.

    Two arms take turns: one with shadow strategies, one without.

    Returns:
        The parameters; for each arm the median and the 99th percentile from the request until the tasks are assigned,
        and the CPU time of the manager per decision in the fastest round, in milliseconds; `cpu_share`, the relative
        increase of the CPU time by the shadow; `missed`, the commits that the shadow was too slow for.
    """
    return asyncio.run(_TimedManager(bench).run())


class _IgnoredTimers:
    """Timers that never fire."""

    def set(self, owner: str, name: str, at: api.Instant) -> None:
        """Ignore the timer."""

    def cancel(self, owner: str, name: str) -> None:
        """Ignore the call."""


class _TimedManager:
    """A manager whose decisions are measured."""

    def __init__(self, bench: ShadowBench) -> None:
        self._bench = bench
        host = Host.load("spread", with_default_plugins(()))
        ports = Ports(
            clock=LiveClock(), timers=lambda _: _IgnoredTimers(), send=lambda *_: None, record=lambda *_: None
        )
        self._manager = Manager(
            ManagerConfig(seed=bench.seed, debounce=api.Duration(0)), host, ports, ImmediateProposer()
        )
        self._host = host
        self._request(lambda view, ids, _: bootstrap_cluster(view, ids, heartbeat=api.SECOND))
        rng = derived_rng(bench.seed, "bench")
        load = 2 * bench.tasks * bench.decisions * bench.rounds / bench.nodes
        nodes_to_create = [synthetic_node(number, load, rng) for number in range(bench.nodes)]
        self._manager.store.propose(api.Changes.each(map(api.Create, nodes_to_create)), lambda _: None)
        self._manager.become_leader()
        # A new leader waits for the heartbeats of its nodes. These nodes send none, so their state is set here.
        ready = api.NodeStatus(state=api.NodeState.READY)
        nodes_now = [api.Update(replace(node, status=ready)) for node in self._manager.view.nodes()]
        self._manager.store.propose(api.Changes.each(nodes_now), lambda _: None)
        self._number = 0

    async def run(self) -> dict[str, Any]:
        seconds: dict[str, list[float]] = {"alone": [], "shadowed": []}
        busy: dict[str, list[float]] = {"alone": [], "shadowed": []}
        missed = 0
        async with asyncio.TaskGroup() as group:
            shadowing = ShadowRunner(self._manager, self._host, lambda *_: None, group)
            await self._round()
            for number in range(self._bench.rounds):
                # The cluster grows, so the order of the arms alternates.
                for arm in ("alone", "shadowed")[:: -1 if number % 2 else 1]:
                    shadowing.set_strategies(self._bench.strategies if arm == "shadowed" else ())
                    if arm == "shadowed":
                        await self._wait_for_shadow(shadowing)
                    start = time.process_time()
                    seconds[arm] += await self._round()
                    busy[arm].append(time.process_time() - start)
                    missed += max((one.missed for one in shadowing.summaries), default=0)
            shadowing.stop()
        # Other load on the machine can only increase the time, so the minimum counts.
        more = min(busy["shadowed"]) / min(busy["alone"]) - 1
        result = asdict(self._bench)
        for arm, found in seconds.items():
            result |= {f"{arm}_{name}": value for name, value in latencies(found).items()}
            result[f"{arm}_cpu_ms"] = round(1000 * min(busy[arm]) / self._bench.decisions, 3)
        return {**result, "cpu_share": round(more, 4), "missed": missed}

    async def _wait_for_shadow(self, shadowing: ShadowRunner) -> None:
        """Make decisions until the shadow process has repeated one."""
        async with asyncio.timeout(START):
            while not all(one.tasks for one in shadowing.summaries):
                self._decide()
                await asyncio.sleep(0.1)

    async def _round(self) -> list[float]:
        seconds = []
        for _ in range(self._bench.decisions):
            seconds.append(self._decide())
            await asyncio.sleep(PAUSE)
        return seconds

    def _decide(self) -> float:
        self._number += 1
        name = f"s{self._number:06}"
        wanted = api.Resources(1_000_000, 4 * MIB)
        spec = api.ServiceSpec(
            annotations=api.Annotations(name),
            task=api.TaskSpec(
                container=api.ContainerSpec(image="registry.example/app:1", env=("A=1", "B=2")),
                resources=api.ResourceRequirements(reservations=wanted),
            ),
            replicated=api.ReplicatedService(self._bench.tasks),
        )
        start = time.perf_counter()
        service = self._request(lambda view, ids, now: create_service(view, spec, ids, now))
        took = time.perf_counter() - start
        placed = self._manager.view.tasks_of(service.id)
        assert [task.status.state for task in placed] == [api.TaskState.ASSIGNED] * self._bench.tasks, (
            f"{name} was not placed"
        )
        return took

    def _request(self, request: Request[Any]) -> Any:
        answers: list[tuple[Any, Exception | None]] = []
        self._manager.mutate(request, lambda *answer: answers.append(answer))
        [(answer, error)] = answers
        if error is not None:
            raise error
        return answer
