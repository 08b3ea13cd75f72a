"""A cluster that tasks fill one after the other, for experiments in which no task ends.

The strategy gets each task alone, so it cannot see later arrivals. It uses the columns and filters of the live
scheduler, but no commits, records or explanations, since these do not affect placements.
"""

import random
import time
from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab import api
from swarmlab.framework.store import ImmediateProposer, Store
from swarmlab.laboratory.experiment.players.trace_objects import node_of, service_spec
from swarmlab.laboratory.traces import TaskKind, TraceMachine
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import SchedulerColumns

#: Fixed time of the experiment. No decision depends on it.
NOW = api.Instant(1_000_000_000_000_000_000)


class FillingCluster:
    """A cluster with a service for each kind of task, and a strategy.

    Args:
        machines: {node id: machine}.
        kinds: The kinds of tasks.
        strategy: Its name, or "./file.py:Class".
        parameters: Parameters of the strategy.
        rng: Random generator of the strategy.
    """

    def __init__(
        self,
        machines: Mapping[str, TraceMachine],
        kinds: Sequence[TaskKind],
        strategy: str,
        parameters: Mapping[str, Any],
        rng: random.Random,
    ) -> None:
        self._host = Host.load(strategy, parameters=parameters, strict=True)
        services = [
            api.Service(id=api.ServiceId(f"s{number:06}"), spec=service_spec(kind, 0), spec_version=api.Version(1))
            for number, kind in enumerate(kinds)
        ]
        nodes: list[api.StoreObject] = [node_of(machine, api.NodeId(name)) for name, machine in machines.items()]
        store = Store(ImmediateProposer(), lambda: NOW, history=0)
        store.commit(api.Changes.each(map(api.Create, [*nodes, *services])))
        columns = SchedulerColumns()
        columns.reset(store.view)
        #: The cluster with all placements so far.
        self.view = columns.cluster_view(store.view, NOW, rng, self._host)
        self._groups = [self.view.group_of(service.id) for service in services]
        #: Wall-clock time of each decision, in seconds.
        self.durations: list[float] = []

    def place(self, kind: int) -> int | None:
        """Place a task of the kind with this number. Return the index of its node, or None if it is dropped."""
        start = time.perf_counter()
        plan, _ = self._host.place([self._groups[kind]], self.view)
        self.durations.append(time.perf_counter() - start)
        if not plan.placements:
            return None
        self.view = self.view.after(plan.placements[0])
        return int(plan.placements[0].nodes[0])
