"""Trace player: the simulated control plane makes the same decisions as a full simulated cluster."""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from swarmlab.api import (
    SECOND,
    Changes,
    Duration,
    EngineDescription,
    Node,
    NodeDescription,
    NodeId,
    NodeState,
    Resources,
    Task,
    seconds,
)
from swarmlab.control_plane.manager.dispatcher import assignments, dispatcher
from swarmlab.control_plane.virtual.virtual_cluster import found_virtual_cluster
from swarmlab.framework.component import derived_rng
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.players.trace_objects import task_spec
from swarmlab.laboratory.experiment.players.trace_player import TracePlayer
from swarmlab.laboratory.traces import ENDLESS, MachineEvent, TaskKind, Trace, TraceMachine
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.sim import ExecutorModel, NetworkModel, SimCluster, SimClusterConfig, TaskModel

CPU, MIB = 10**9, 1 << 20
MACHINE = Resources(4 * CPU, 4096 * MIB)


def a_trace(seed: int, minutes: int = 40) -> Trace:
    """Return a trace with single tasks, replicas of two services, overload, and the failure of a machine."""
    rng = derived_rng(seed, "test")
    kinds = (
        TaskKind(name="small", resources=Resources(CPU // 2, 256 * MIB)),
        TaskKind(name="large", resources=Resources(3 * CPU, 512 * MIB)),
        TaskKind(name="web", resources=Resources(CPU, 256 * MIB), service=True),
        TaskKind(name="apart", resources=Resources(CPU // 4, 128 * MIB), max_replicas=1),
    )
    rows = []
    for minute in range(minutes):
        for _ in range(rng.randrange(5)):
            kind = rng.randrange(len(kinds))
            lifetime = rng.randrange(60 * SECOND, 900 * SECOND)  # In nanoseconds, so that an end ties with nothing.
            rows.append((minute * 60, kind, ENDLESS if kind == 3 else lifetime, minute))
    at, kind, lifetime, batch = (np.array(column, np.int64) for column in zip(*rows, strict=True))
    events = (
        MachineEvent(at=seconds(12 * 60 + 10), machine=1, event="stop"),
        MachineEvent(at=seconds(20 * 60 + 10), machine=1, event="start"),
    )
    machines = tuple(TraceMachine(name=f"w{number}", resources=MACHINE) for number in range(5))
    return Trace(
        "made-up",
        kinds,
        at * SECOND,
        kind.astype(np.int32),
        lifetime,
        batch.astype(np.int32),
        machines=machines,
        events=events,
    )


class ClusterAdapter:
    """Gives a `SimCluster` the interface of `VirtualCluster` that the player uses."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster, self.events, self.host, self.ids = cluster, cluster.events, cluster.host, cluster.manager._ids
        self.switching_until = self.preparing_until = cluster.events.now
        self.find_start_delay = None
        self.lost_after = seconds(15)

    @property
    def view(self) -> Any:
        return self.cluster.view

    def subscribe(self, callback: Callable[[Committed], None]) -> None:
        self.cluster.subscribe(callback)

    def commit(self, changes: Changes) -> None:
        if changes:
            self.cluster.request_with_retry(lambda view, ids, now: (changes, None))

    def _name(self, node: NodeId) -> str:
        return next(worker.name for worker in self.cluster.workers if worker.node_id == node)

    def stop(self, node: NodeId) -> None:
        self.cluster.kill_worker(self._name(node))

    def start(self, node: NodeId) -> None:
        self.cluster.start_worker(self._name(node))


def record_placements(placed: list[tuple[str, int, str, str]]) -> Callable[[Committed], None]:
    """Return a callback that adds (service or kind, slot, task, node) of each placement to `placed`."""

    def on_commit(event: Committed) -> None:
        for change in event.changes:
            task, old = change.object, change.old
            if isinstance(task, Task) and isinstance(old, Task) and task.node_id and not old.node_id:
                placed.append((task.service_annotations.name, task.slot, task.id, task.node_id))

    return on_commit


@pytest.mark.search(1)
@pytest.mark.parametrize(
    "strategy",
    ["binpack", pytest.param("random", marks=pytest.mark.long), pytest.param("rebalance", marks=pytest.mark.long)],
)
def test_control_plane_places_like_a_full_cluster(strategy: str, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """It puts the same tasks on the same nodes in the same order, without messages, sessions and agents."""
    # The delays of a full cluster add up along tasks that wait for each other, until an end falls on the other side of
    # an arrival. So each is at most a microsecond.
    moment, at_once = Duration(1000), RandomDuration(median=Duration(0))
    monkeypatch.setattr(dispatcher, "FLUSH_PERIOD", moment)
    monkeypatch.setattr(assignments, "BATCH_QUIET", moment)
    tasks = ExecutorModel(default=TaskModel(prepare=at_once, start=at_once, stop=at_once))
    config = SimClusterConfig(seed=3, debounce=moment, network=NetworkModel(delay=at_once), tasks=tasks)
    trace = a_trace(seed)
    cluster = SimCluster(config, Host.load(strategy, with_default_plugins(()), strict=True))
    for machine in trace.machines:
        description = NodeDescription(
            hostname=machine.name, resources=machine.resources, engine=EngineDescription(engine_version="sim")
        )
        cluster.add_worker(machine.name, description)
    cluster.run_for(seconds(2))
    ids = [cluster.worker(machine.name).node_id for machine in trace.machines]
    nodes = [node for node in cluster.view.nodes() if node.id in ids]
    control_plane = found_virtual_cluster(
        3,
        Host.load(strategy, with_default_plugins(()), strict=True),
        [Node(id=node.id, spec=node.spec, status=node.status, description=node.description) for node in nodes],
        lambda *_: None,
        gathers=True,
    )
    control_plane.ids.setstate(cluster.manager._ids.getstate())
    # Both begin at the same time and with the same state.
    control_plane.events.run_until(cluster.events.now)
    control_plane.events.start = cluster.events.start = cluster.events.now
    in_cluster: list[tuple[str, int, str, str]] = []
    in_control_plane: list[tuple[str, int, str, str]] = []
    cluster.subscribe(record_placements(in_cluster))
    control_plane.subscribe(record_placements(in_control_plane))
    specs = [task_spec(kind) for kind in trace.kinds]
    end, lost_at = Duration(trace.span + 60 * SECOND), list[int]()

    def on_commit(event: Committed) -> None:
        if any(node.status.state is NodeState.DOWN for node in event.view.nodes()):
            lost_at.append(cluster.events.now - cluster.events.start)

    cluster.subscribe(on_commit)
    TracePlayer(trace, specs, ClusterAdapter(cluster), ids).run_until(end)  # type: ignore[arg-type]
    # The full cluster counts the silence of a machine from its last heartbeat, up to 5 s before the failure.
    control_plane.lost_after = lost_at[0] - trace.events[0].at
    TracePlayer(trace, specs, control_plane, ids).run_until(end)
    assert len(in_control_plane) > 50
    assert in_control_plane == in_cluster
