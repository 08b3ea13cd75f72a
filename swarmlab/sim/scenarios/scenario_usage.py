"""Usage of the tasks of a scenario, and the samples of it that strategies and plugins get."""

from collections.abc import Iterator
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.facts.task_states import age_key, has_stopped, is_live
from swarmlab.scheduling.moves import MOVE_FROM
from swarmlab.sim.cluster import SimCluster
from swarmlab.sim.scenarios.scenario import Scenario, UsageEntry, split_replica


class SlotLoad(NamedTuple):
    """What one replica uses on one node."""

    slot: str
    #: Empty while the replica does not run.
    node: str
    nano_cpus: int
    memory_bytes: int
    #: False for the new task of a move, which loads its node before it serves anything.
    is_demand: bool = True


class _UsageChange(NamedTuple):
    """Amounts that hold from a time on. None leaves an amount as it was."""

    at: api.Duration
    nano_cpus: int | None
    memory_bytes: int | None
    #: The only slot that it concerns; 0: all.
    slot: int = 0
    #: For the entry of a service, its image. Such a change replaces all earlier ones.
    image: str = ""


class ScenarioUsage:
    """The usage that a scenario gives to the tasks of a cluster. A task without any uses what it reserves."""

    def __init__(self, scenario: Scenario, cluster: SimCluster) -> None:
        self._cluster = cluster
        #: {name of a service: its changes, the earliest first}
        self._changes: dict[str, list[_UsageChange]] = {}
        for name, change in sorted(_list_changes(scenario), key=lambda found: found[1].at):
            self._changes.setdefault(name, []).append(change)

    def start_sampling(self) -> None:
        """Give the cluster's host a sample of each running task, as often as workers would."""
        history = self._cluster.host.usage_history = UsageHistory("workload")

        def sample() -> None:
            loads = [load for load in self.list_loads() if load.node and load.is_demand]
            amounts = [load.nano_cpus for load in loads], [load.memory_bytes for load in loads]
            history.add(self._cluster.events.now, [load.slot for load in loads], amounts)
            self._cluster.events.schedule_after(history.interval, sample)

        sample()

    def list_loads(self) -> Iterator[SlotLoad]:
        """Yield the present load of each replica, also of those that wait."""
        # The store has the tasks of a machine without power as running for some time.
        running = {task for worker in self._cluster.workers for task in worker.executor.running}
        slots: dict[str, list[api.Task]] = {}
        for task in self._cluster.view.tasks():
            if task.desired_state < api.TaskState.REMOVE and not has_stopped(task):
                slots.setdefault(slot_key(task), []).append(task)
        for slot, tasks in slots.items():
            if not any(map(is_live, tasks)):
                continue
            started = [task for task in tasks if task.status.state is api.TaskState.RUNNING and task.id in running]
            newest = max(started or tasks, key=age_key)
            amounts = self._find_amounts(newest)
            yield SlotLoad(slot, newest.node_id if started else "", *amounts)
            for task in tasks:
                is_starting = is_live(task) and api.TaskState.ASSIGNED <= task.status.state < api.TaskState.RUNNING
                if is_starting and MOVE_FROM in task.annotations.labels:
                    yield SlotLoad(slot, task.node_id, *amounts, is_demand=False)

    def _find_amounts(self, task: api.Task) -> tuple[int, int]:
        reserved = (task.spec.resources and task.spec.resources.reservations) or api.Resources()
        image = task.spec.container.image if task.spec.container else ""
        cpus, memory = reserved.nano_cpus, reserved.memory_bytes
        for change in self._changes.get(task.service_annotations.name, ()):
            if (
                change.at > self._cluster.elapsed
                or change.slot not in (0, task.slot)
                or change.image not in ("", image)
            ):
                continue
            if change.image:
                cpus, memory = reserved.nano_cpus, reserved.memory_bytes
            cpus = cpus if change.nano_cpus is None else change.nano_cpus
            memory = memory if change.memory_bytes is None else change.memory_bytes
        return cpus, memory


def _list_changes(scenario: Scenario) -> Iterator[tuple[str, _UsageChange]]:
    """Yield the name of a service with each change of its usage."""
    deployments = [(api.Duration(0), scenario.services)]
    deployments += [(parse_duration(event.at), event.deploy or event.update or {}) for event in scenario.events]
    for at, services in deployments:
        for name, entry in services.items():
            yield name, _UsageChange(at, *(entry.usage or UsageEntry()).amounts(), image=entry.image)
    for event in scenario.events:
        for replica, usage in (event.usage or {}).items():
            name, slot = split_replica(replica)
            yield name, _UsageChange(parse_duration(event.at), *usage.amounts(), slot=slot)
