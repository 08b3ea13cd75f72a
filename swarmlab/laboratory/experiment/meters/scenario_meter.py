"""Measures overload in a scenario with usage, by the same rules as `usage_meter` does in a trace."""

import numpy as np

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.laboratory.experiment.meters.meter import Meter
from swarmlab.laboratory.experiment.meters.usage_meter import measure_balance, to_fractions, to_metrics
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.plugin import Floats
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes, to_usable_flags
from swarmlab.sim import Scenario, SimCluster
from swarmlab.sim.scenarios.scenario_usage import ScenarioUsage

#: Place of the node of a replica that does not run.
_NOWHERE = 0


class ScenarioMeter(Meter):
    """Measures a cluster that has not begun to run."""

    def __init__(self, scenario: Scenario, cluster: SimCluster, warmup: api.Duration) -> None:
        self._cluster, self._usage = cluster, ScenarioUsage(scenario, cluster)
        #: Time until which all is measured. The warm-up is not.
        self._elapsed = warmup
        #: Numerators and denominators of the metrics: the present ones, and their integrals. `_shares` are for
        #: `measure_balance`.
        self._rates, self._nodes, self._shares = self._measure()
        self._totals = np.zeros_like(self._rates)
        cluster.subscribe(lambda _: self._update())
        for event in scenario.events:
            # These change the load without a commit. A nanosecond later, the event has happened.
            for number in range(event.occurrences if event.usage or event.stop or event.flap else 0):
                at = parse_duration(event.at) + number * parse_duration(event.every) + 1
                cluster.call_at(api.after(cluster.events.start, api.Duration(at)), self._update)

    def finish(self, result: RunResult) -> RunResult:
        self._update()
        return result.with_metrics(to_metrics(self._totals))

    def sample(self, _: object) -> dict[str, float]:
        usable = to_usable_flags(self._nodes, find_unusable_nodes(self._cluster.current_view()))
        return to_metrics(self._rates) | measure_balance(self._shares[:, usable])

    def _update(self) -> None:
        if self._cluster.elapsed > self._elapsed:
            self._totals += self._rates * ((self._cluster.elapsed - self._elapsed) / api.SECOND)
            self._elapsed = self._cluster.elapsed
        self._rates, self._nodes, self._shares = self._measure()

    def _measure(self) -> tuple[Floats, list[api.NodeId], Floats]:
        """Return the present rates, the nodes that accept tasks, and their used shares."""
        view = self._cluster.view
        workers = [worker for worker in self._cluster.workers if view.node(worker.node_id)]
        places: dict[str, int] = {worker.node_id: place for place, worker in enumerate(workers, _NOWHERE + 1)}
        capacity, load, demand = np.zeros((3, 2, len(places) + 1))
        for worker in workers:
            resources = worker.description.resources or api.Resources()
            capacity[:, places[worker.node_id]] = resources.nano_cpus, resources.memory_bytes
        for one in self._usage.list_loads():
            place = places.get(one.node, _NOWHERE)
            load[:, place] += one.nano_cpus, one.memory_bytes
            if one.is_demand:
                demand[:, place] += one.nano_cpus, one.memory_bytes
        excess = np.maximum(load - capacity, 0)
        overloaded = int(np.count_nonzero(excess[:, _NOWHERE + 1 :].any(axis=0)))
        rates = to_fractions(overloaded, len(places), demand, excess / np.maximum(load, 1), demand[:, _NOWHERE])
        accepting = [node.id for node in view.nodes() if node.id in places and api.node_takes_tasks(node)]
        shares = load / np.where(capacity > 0, capacity, np.inf)
        return rates, accepting, shares[:, [places[node] for node in accepting]]
