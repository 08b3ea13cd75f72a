"""Plays scenarios, and measures the outcome of each service. Earlier releases run this file, too.

As a program, it reads a scenario from each line of its input, and prints a line with the outcomes. Both are JSON.
"""

import asyncio
import sys
from collections import Counter
from collections.abc import Mapping
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.convergence import service_converged
from swarmlab.control_plane.manager import controlapi
from swarmlab.formats.notation.errors import CommandError
from swarmlab.plugin import Host, hookimpl
from swarmlab.sim.scenarios.scenario import EventEntry, Scenario, ServiceEntry, TaskEntry
from swarmlab.sim.scenarios.scenario_runner import play_scenario

S = api.TaskState
#: A task counts as running or pending after this time, which no task of a crash loop reaches.
STABLE = api.seconds(10)


class VolumeService(ServiceEntry, frozen=True, kw_only=True):
    #: The named volume that it mounts, if any.
    volume: str = ""

    def spec(self, name):
        spec = super().spec(name)
        if not self.volume:
            return spec
        mount = api.Mount(type=api.MountType.VOLUME, source=self.volume, target="/data")
        return replace(spec, task=replace(spec.task, container=replace(spec.task.container, mounts=(mount,))))


class VolumeEvent(EventEntry, frozen=True, kw_only=True):
    deploy: Mapping[str, VolumeService] | None = None
    update: Mapping[str, VolumeService] | None = None


class LocalFailure(msgspec.Struct):
    """From this second on, the new tasks of a service fail on the first node that runs it, as with a full disk."""

    at: float
    service: str
    tasks: TaskEntry


class ComparedScenario(Scenario, frozen=True, kw_only=True):
    events: tuple[VolumeEvent, ...] = ()
    seed: int = 0
    #: A filter refuses the nodes with this many tasks; 0: there is no filter.
    task_limit: int = 0
    failures: tuple[LocalFailure, ...] = ()
    #: The seconds at which outcomes are measured.
    checkpoints: tuple[float, ...] = ()


class ServiceOutcome(msgspec.Struct, kw_only=True):
    """The state of a service at a checkpoint. `stops`, `moves` and `failures` count from the one before."""

    mode: str = "replicated"
    #: The node of each task that runs, or has completed its work.
    nodes: tuple[str, ...] = ()
    #: The reason of each pending task.
    pending: tuple[str, ...] = ()
    #: Running tasks that the cluster has stopped. That includes moved ones.
    stops: int = 0
    #: The reason of each move.
    moves: tuple[str, ...] = ()
    failures: int = 0
    #: Replicas that neither run nor have completed the present version.
    undone: int = 0
    #: Tasks that run an earlier version.
    outdated: int = 0
    #: Tasks that violate a hard term.
    violations: int = 0
    #: Whether `--wait` would exit with 0, and what it prints.
    succeeds: bool = True
    output: str = ""


#: {service: its outcome} at each checkpoint.
Outcomes = list[dict[str, ServiceOutcome]]


class SnapshotClient:
    """The calls of `--wait`, on a snapshot."""

    def __init__(self, view):
        self._view = view

    async def get_service(self, service_id):
        return self._view.service(service_id)

    async def list_tasks(self, filters):
        return controlapi.list_tasks(self._view, filters)

    async def list_nodes(self):
        return tuple(self._view.nodes())


class OutcomeRecorder:
    """Injects the local failures of a scenario into its cluster, and measures the outcomes."""

    def __init__(self, scenario):
        self.outcomes = []
        self._scenario, self._models = scenario, scenario.executor()
        #: {(service, node id): model of its failing tasks}
        self._failing = {}
        self._stops, self._failures, self._moves = Counter(), Counter(), {}

    def follow(self, cluster):
        self._cluster = cluster
        cluster.models.tasks = SimpleNamespace(of=self._find_model)
        cluster.subscribe(self._on_commit)
        for failure in self._scenario.failures:
            cluster.call_at(cluster.events.start + api.seconds(failure.at), partial(self._inject, failure))
        for second in self._scenario.checkpoints:
            cluster.call_at(cluster.events.start + api.seconds(second), self._on_checkpoint)

    def _find_model(self, task):
        return self._failing.get((task.service_annotations.name, task.node_id)) or self._models.of(task)

    def _inject(self, failure):
        for worker in self._cluster.workers:
            for task in self._cluster.view.tasks_on(worker.node_id):
                if task.service_annotations.name == failure.service and task.id in worker.executor.running:
                    self._failing[failure.service, worker.node_id] = failure.tasks.model()
                    return

    def _on_commit(self, event):
        for change in event.changes:
            task, old = change.object, change.old
            if not isinstance(task, api.Task) or old is None:
                continue
            if old.status.state <= S.RUNNING and task.status.state in (S.FAILED, S.REJECTED):
                self._failures[task.service_id] += 1
            if task.status.state is S.RUNNING and old.desired_state <= S.COMPLETE < task.desired_state:
                self._stops[task.service_id] += 1
            reason = task.annotations.labels.get("swarmlab.move.reason")
            if reason and old.status.state < S.RUNNING <= task.status.state:
                self._moves.setdefault(task.service_id, []).append(reason)

    def _on_checkpoint(self):
        violations = Counter(each.service_name for each in self._cluster.current_view().violations())
        services = {api.name_of(service): service for service in self._cluster.view.services()}
        self.outcomes.append({name: self._measure(services[name], violations[name]) for name in sorted(services)})

    def _measure(self, service, violations):
        view, mode = self._cluster.view, api.mode_of(service.spec)
        tasks = [task for task in view.tasks_of(service.id) if task.desired_state <= S.COMPLETE]
        if mode.is_job:
            tasks = [task for task in tasks if task.job_iteration == service.job_status.job_iteration]
        stable = [task for task in tasks if self._cluster.events.now - task.meta.created_at >= STABLE]
        working = [task for task in stable if task.status.state in (S.RUNNING, S.COMPLETE)]
        updated = [task for task in working if task.spec.container.image == service.spec.task.container.image]
        names = {worker.node_id: worker.name for worker in self._cluster.workers}
        succeeds, output = self._poll(service)
        return ServiceOutcome(
            mode=mode.name.lower(),
            nodes=tuple(sorted(names[task.node_id] for task in working)),
            pending=tuple(sorted(task.status.err for task in stable if task.status.state is S.PENDING)),
            stops=self._stops.pop(service.id, 0),
            moves=tuple(self._moves.pop(service.id, ())),
            failures=self._failures.pop(service.id, 0),
            undone=max(count_wanted(service, tasks) - len(updated), 0),
            outdated=len(working) - len(updated),
            violations=violations,
            succeeds=succeeds,
            output=output,
        )

    def _poll(self, service):
        """Return whether `--wait` succeeds now, and its output."""
        try:
            with patch("time.time_ns", self._cluster.events.clock):
                status = asyncio.run(service_converged(SnapshotClient(self._cluster.view), service.id))
        except CommandError as error:
            return False, str(error)
        return status.done, status.text


def count_wanted(service, tasks):
    if service.spec.replicated:
        return service.spec.replicated.replicas
    if service.spec.replicated_job:
        return service.spec.replicated_job.total_completions
    return len({task.node_id for task in tasks})


def load_host(scenario):
    @hookimpl
    def swarmlab_filter(node):
        """below the task limit"""
        return len(node.tasks) < scenario.task_limit

    built_in = Host.load(scenario.strategies[0], ["affinity"])
    plugins = dict(built_in.hooks.plugins)
    if scenario.task_limit:
        plugins["limit"] = SimpleNamespace(swarmlab_filter=swarmlab_filter)
    return Host(built_in.strategy, plugins, strict=True)


def measure_outcomes(scenario: ComparedScenario) -> Outcomes:
    recorder = OutcomeRecorder(scenario)
    play_scenario(scenario, load_host(scenario), "compared", scenario.seed, follow=recorder.follow)
    return recorder.outcomes


if __name__ == "__main__":
    for line in sys.stdin:
        outcomes = measure_outcomes(msgspec.json.decode(line, type=ComparedScenario))
        print(msgspec.json.encode(outcomes).decode(), flush=True)
