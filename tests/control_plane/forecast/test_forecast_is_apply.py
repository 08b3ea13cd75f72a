"""Forecasts come true: random changes of small clusters are predicted, then made in a simulated cluster."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Availability,
    ContainerSpec,
    Forecast,
    GlobalService,
    Node,
    NodeDescription,
    NodeState,
    NodeTemplate,
    Placement,
    Platform,
    ReplicatedService,
    ResourceRequirements,
    Resources,
    Rollback,
    ServiceSpec,
    TaskSpec,
    TaskState,
    WhatIf,
    node_name,
    seconds,
)
from swarmlab.control_plane.forecast import compute_forecasts
from swarmlab.control_plane.manager.controlapi import create_service, update_node, update_service
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.sim import ExecutorModel, NetworkModel, SimCluster, SimClusterConfig, TaskModel

GIB = 1 << 30
#: 20 changes are compared in each cluster, and at most 90 are made.
COMPARED, CHANGES = 20, 90
#: As in a forecast: a start takes a second, and so does a stop.
TASK_MODEL = TaskModel(
    prepare=RandomDuration(median=seconds(0.5)),
    start=RandomDuration(median=seconds(0.5)),
    stop=RandomDuration(median=seconds(1)),
)
#: Network delay. It is constant, since a forecast cannot predict which of two tasks stops first.
NETWORK = NetworkModel(delay=RandomDuration(median=seconds(0.001)))
STRATEGIES = ("spread", "binpack", "rebalance", "least-allocated")

TaskCounts = Counter[tuple[str, str]]


class ChangingCluster:
    """A simulated cluster and random changes of it."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.host = Host.load(STRATEGIES[seed % len(STRATEGIES)], strict=True)
        self.cluster = SimCluster(
            SimClusterConfig(seed=seed, network=NETWORK, tasks=ExecutorModel(default=TASK_MODEL)), self.host
        )
        self.made = 0
        #: The worker that was killed and has to be started again.
        self.lost = ""
        for _ in range(self.rng.randint(2, 5)):
            self.join()
        self.cluster.run_for(seconds(3))

    @property
    def view(self) -> Snapshot:
        return self.cluster.view

    def join(self) -> None:
        self.made += 1
        name = f"w{self.made}"
        resources = Resources(nano_cpus=self.rng.choice((2, 4)) * 10**9, memory_bytes=self.rng.choice((2, 4)) * GIB)
        self.cluster.add_worker(
            name, NodeDescription(hostname=name, platform=Platform("amd64", "linux"), resources=resources)
        )

    def spec(self, name: str) -> ServiceSpec:
        rng = self.rng
        resources = Resources(nano_cpus=rng.choice((0, 0, 5, 10)) * 10**8, memory_bytes=rng.choice((0, 0, GIB // 2)))
        spread_over_all = rng.random() < 0.2
        return ServiceSpec(
            annotations=Annotations(name),
            task=TaskSpec(
                container=ContainerSpec(image=f"app:{rng.randint(1, 3)}"),
                resources=ResourceRequirements(reservations=resources),
                placement=Placement(max_replicas=rng.choice((0, 0, 0, 2))),
            ),
            replicated=None if spread_over_all else ReplicatedService(rng.randint(1, 6)),
            global_=GlobalService() if spread_over_all else None,
        )

    def nodes(self) -> list[Node]:
        """Return the nodes that accept tasks."""
        return [
            node
            for node in self.view.nodes()
            if node.status.state == NodeState.READY and node.spec.availability == Availability.ACTIVE
        ]

    # Changes: `change` returns the request for the forecast, `apply` makes the same change.

    def change(self) -> WhatIf:
        """Return a random change for the forecast. `apply` makes it."""
        rng, services = self.rng, self.view.services()
        replicated = [service for service in services if service.spec.replicated is not None]
        kinds = ["deploy"] * (len(services) < 5) + ["scale", "scale", "update"] * bool(replicated)
        kinds += ["drain", "lose"] * (len(self.nodes()) > 2) + ["add"] * (len(self.view.nodes()) < 6)
        self.kind = rng.choice(kinds or ["add"])
        match self.kind:
            case "deploy":
                self.wanted = self.spec(f"s{self.made}{len(services)}{rng.randint(0, 10**6)}")
                return WhatIf(specs=(self.wanted,))
            case "scale":
                self.target = rng.choice(replicated)
                self.replicas = rng.randint(0, 8)
                return WhatIf(replicas={self.target.id: self.replicas})
            case "update":
                self.target = rng.choice(replicated)
                self.wanted = replace(
                    self.target.spec, task=replace(self.spec("").task, placement=self.target.spec.task.placement)
                )
                return WhatIf(specs=(self.wanted,))
            case "drain" | "lose":
                self.node = rng.choice(self.nodes())
                here = (self.node.id,)
                return WhatIf(drained=here) if self.kind == "drain" else WhatIf(failed=here)
            case _:
                self.node = rng.choice(self.nodes())
                return WhatIf(added=(NodeTemplate(count=1, like=self.node.id),))

    def apply(self, span: float) -> None:
        """Make the change, and let enough time pass: a move may wait for its cool-down, or for the check for drift."""
        cluster = self.cluster
        match self.kind:
            case "deploy":
                cluster.request_with_retry(lambda view, ids, now: create_service(view, self.wanted, ids, now))
            case "scale":
                spec = replace(self.target.spec, replicated=ReplicatedService(self.replicas))
                self.update_service(spec)
            case "update":
                self.update_service(self.wanted)
            case "drain":
                spec_of_node = replace(self.node.spec, availability=Availability.DRAIN)
                version = self.node.meta.version.index
                cluster.request_with_retry(lambda view, *_: update_node(view, self.node.id, version, spec_of_node))
            case "lose":
                self.lost = node_name(self.node)
                cluster.kill_worker(self.lost)
            case _:
                self.made += 1
                name = f"w{self.made}"
                description = self.node.description
                assert description is not None
                cluster.add_worker(name, replace(description, hostname=name))
                self.joined = name
        cluster.run_for(seconds(90 + span))
        if self.kind == "lose" and self.host.registry.rebalance_strategy is not None:
            # A forecast loses the node at once. Until the managers notice it, a plan may restart the timer.
            cluster.run_for(RebalancerSettings().drift)

    def update_service(self, spec: ServiceSpec) -> None:
        if spec != self.target.spec:
            version = self.target.meta.version.index
            self.cluster.request_with_retry(
                lambda view, _, now: update_service(view, self.target.id, version, spec, Rollback.NONE, now)
            )

    def running_tasks(self) -> TaskCounts:
        """Return the running tasks by service and host name."""
        found: TaskCounts = Counter()
        for task in self.view.tasks():
            if task.node_id and task.desired_state <= TaskState.COMPLETE and task.status.state == TaskState.RUNNING:
                node, service = self.view.node(task.node_id), self.view.service(task.service_id)
                assert node is not None
                assert service is not None
                found[service.spec.annotations.name, node_name(node)] += 1
        return found

    def pending_tasks(self) -> Counter[str]:
        found: Counter[str] = Counter()
        for task in self.view.tasks():
            if task.status.state < TaskState.ASSIGNED and task.desired_state <= TaskState.COMPLETE:
                found[task.service_annotations.name] += 1
        return found


def apply_forecast(before: TaskCounts, forecast: Forecast, renamed: dict[str, str]) -> TaskCounts:
    after = Counter(before)
    for shift in forecast.shifts:
        if shift.from_node:
            after[shift.service_name, shift.from_hostname] -= shift.tasks
        if shift.to_node:
            after[shift.service_name, renamed.get(shift.to_hostname, shift.to_hostname)] += shift.tasks
    return +after


@pytest.mark.search(3)
def test_a_forecast_comes_true(seed: int) -> None:
    cluster, compared = ChangingCluster(seed), 0
    for number in range(CHANGES):
        if compared == COMPARED:
            break
        if cluster.lost:
            cluster.cluster.start_worker(cluster.lost)
            cluster.lost = ""
            cluster.cluster.run_for(seconds(90))
        what = cluster.change()
        before, waited = cluster.running_tasks(), cluster.pending_tasks()
        version, begun = cluster.view.version, cluster.cluster.events.now
        [forecast] = compute_forecasts(cluster.cluster.manager.decision_state(), what, cluster.host.clone)
        assert cluster.view.version == version, "a forecast changes nothing"
        cluster.apply(forecast.seconds)
        recipe = f"seed {seed}, change {number}, {cluster.host.strategy.name}: {forecast.about}; {forecast.notes}"
        if forecast.notes:
            # The result also depends on the speed of earlier changes, or on which task stops first.
            continue
        assert forecast.settled, recipe
        if cluster.kind == "update" and cluster.host.registry.rebalance_strategy is not None:
            # A limit that the manual states: what a plan in the middle of an update sees depends on the update's speed.
            continue
        renamed = {"new1": cluster.joined} if cluster.kind == "add" else {}
        assert apply_forecast(before, forecast, renamed) == cluster.running_tasks(), recipe
        more = {name: count for name, count in cluster.pending_tasks().items() if count > waited[name]}
        # A forecast also lists the tasks that wait until a later move makes room.
        late = {
            task.service_annotations.name
            for task in cluster.view.tasks()
            if task.meta.created_at >= begun and task.status.timestamp - task.meta.created_at > seconds(30)
        }
        listed = (one for one in forecast.unplaced if one.service_name in more or one.service_name not in late)
        assert {one.service_name: one.tasks for one in listed} == more, recipe
        compared += 1
    assert compared == COMPARED, f"seed {seed}: {compared} compared"
