"""A simulated swarm with all shipped parts, and the commands of a user who works with it.

Commands reach the cluster through the control socket, as in a second terminal. The manager, its strategies and plugins,
and the agents are those of a live cluster. Only time, network and tasks are simulated.
"""

import asyncio
import shlex
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from edges.grpc.control_fakes import control_server
from msgspec.structs import replace
from support.command_line import CommandResult, run_command
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.cli.main import build_call
from swarmlab.control_plane.agent.exec import Dependencies, Execute
from swarmlab.control_plane.node.decision_core import Request
from swarmlab.formats.notation.key_values import labels
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.framework.store import CommitSubscription, Committed, Snapshot
from swarmlab.own_cluster.executors.docker.container import container_config
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.task_files import task_files
from swarmlab.own_cluster.executors.template import context
from swarmlab.serving.config import SchedulingConfig
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.lab_service import LabService
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.sim.executor import SimExecutor, TaskModel
from swarmlab.testing import CPU, MIB

#: Virtual time that passes after each command.
BETWEEN_COMMANDS = "10s"

#: Those of a Docker Engine in a swarm.
PLUGINS = (
    ("Log", "json-file"),
    ("Network", "bridge"),
    ("Network", "host"),
    ("Network", "overlay"),
    (api.RAFT_PLUGIN.type, api.RAFT_PLUGIN.name),
)


class SimulatedSwarm:
    """The cluster that `swarmlab FLAGS` starts, with workers w1, w2, ... of 4 CPUs and 4 GiB in virtual time."""

    def __init__(self, socket: Path, flags: str = "", workers: int = 3, **config: Any) -> None:
        options = build_call(shlex.split(flags)).options
        host = SchedulingConfig(
            strategy=options.strategy or "spread",
            rebalance=options.rebalance or "",
            parameters=labels("--set", options.set),
            plugins=tuple(options.plugin),
            queue=options.queue or "",
        ).host()
        #: {task: the last operation that a worker began with it}
        self._received: dict[api.TaskId, Execute] = {}
        self.cluster = SimCluster(SimClusterConfig(**config), host)
        for number in range(1, workers + 1):
            self.add_worker(f"w{number}")
        self._socket = socket
        self._loop = asyncio.new_event_loop()
        self._ready = threading.Event()
        self._stop = asyncio.Event()
        self._thread = threading.Thread(target=lambda: self._loop.run_until_complete(self._serve()), name="swarm")

    def __enter__(self) -> SimulatedSwarm:
        self._thread.start()
        assert self._ready.wait(PATIENCE_SECONDS), "the control server did not start"
        self.pass_time(BETWEEN_COMMANDS)
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join(PATIENCE_SECONDS)
        self._loop.close()

    def add_worker(self, name: str, generic: str = "", earlier_ids: tuple[str, ...] = (), **engine: str) -> None:
        """Let another machine join. `engine` are labels of its engine."""
        resources = api.Resources(4 * CPU, 4096 * MIB, api.parse_generic_resources(generic) if generic else ())
        about = api.EngineDescription(
            engine_version="sim", labels=engine, plugins=tuple(api.PluginDescription(*one) for one in PLUGINS)
        )
        description = api.NodeDescription(
            hostname=name,
            resources=resources,
            engine=about,
            platform=api.Platform("x86_64", "linux"),
            earlier_ids=earlier_ids,
        )
        worker = self.cluster.add_worker(name, description)
        self.cluster.kill_worker(name)
        worker.executor = _RecordingExecutor(worker.executor, self._received)  # type: ignore[assignment]
        self.cluster.start_worker(name)

    def model(self, service: str, image: str, exit_code: int = 0, prepare_fails: float = 0, **durations: str) -> None:
        """Let tasks of this service with this image take other times: `prepare`, `start`, `run`, `stop`."""
        models = self.cluster.models
        times = {name: RandomDuration.parse(text) for name, text in durations.items()}
        model = TaskModel(exit_code=exit_code, prepare_fails=prepare_fails, **times)
        models.tasks = replace(models.tasks, versions={**models.tasks.versions, (service, image): model})

    def run(self, line: str) -> CommandResult:
        """Run `swarmlab LINE`, then let time pass."""
        result = run_command(shlex.split(line), self._socket)
        self.pass_time(BETWEEN_COMMANDS)
        return result

    def type(self, *lines: str) -> str:
        """Run commands that have to succeed. Return the output of the last one."""
        for line in lines:
            result = self.run(line)
            assert result.code == 0, f"swarmlab {line}: {result.code}\n{result.out}{result.err}"
        return result.out

    def pass_time(self, duration: str) -> None:
        """Advance the virtual time."""
        self.in_server(lambda: self.cluster.run_for(api.Duration(parse_duration(duration))))

    def in_server[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the thread that has the cluster, and return its result."""

        async def call() -> T:
            return work()

        return asyncio.run_coroutine_threadsafe(call(), self._loop).result(PATIENCE_SECONDS)

    @property
    def view(self) -> Snapshot:
        """The committed state."""
        return self.cluster.view

    def service(self, name: str) -> api.Service:
        """Return the service with this name."""
        found = self.view.by_name(api.Service, name)
        assert found is not None, name
        return found

    def tasks(self, service: str, state: api.TaskState = api.TaskState.RUNNING) -> list[api.Task]:
        """Return the tasks of the service in this state that should go on."""
        found = self.view.tasks_of(self.service(service).id)
        return [one for one in found if one.status.state == state and one.desired_state <= api.TaskState.COMPLETE]

    def running(self, service: str) -> Mapping[str, int]:
        """Return {worker: running tasks of the service}; only workers that have some."""
        counts: dict[str, int] = {}
        for task in self.tasks(service):
            node = self.view.node(task.node_id)
            assert node is not None
            name = api.name_of(node)
            counts[name] = counts.get(name, 0) + 1
        return dict(sorted(counts.items()))

    def received(self, service: str) -> Execute:
        """Return what a worker's agent passed to its executor for the first running task of the service."""
        return self._received[self.tasks(service)[0].id]

    def container(self, service: str) -> Any:
        """Return the request with which a worker with a Docker Engine creates a container of the service."""
        received = self.received(service)
        task, platform = received.task, api.Platform("x86_64", "linux")
        data = context(task, "w1", platform)
        files = task_files(task, Dependencies(received.secrets, received.configs), data)
        facts = NodeFacts(node_id=task.node_id, cluster="c1", hostname="w1")
        paths = [Path(f"/{file.data.decode()} of {file.uid}:{file.gid}, mode {file.mode:o}") for file in files]
        return container_config(task, facts, data, list(zip(files, paths, strict=True)))

    def pending(self, service: str) -> list[str]:
        """Return why each pending task of the service waits."""
        return [task.status.err for task in self.tasks(service, api.TaskState.PENDING)]

    async def _serve(self) -> None:
        plane = _SimControlPlane(self.cluster)
        async with asyncio.TaskGroup() as group:
            events = EventLog(self.cluster.events.clock)
            lab = LabService(self.cluster.manager, self.cluster.host, events, group, managers=dict)
            async with control_server(self._socket, plane, None, lab):
                self._ready.set()
                await self._stop.wait()


class _RecordingExecutor:
    """A simulated executor that also stores what the agent passes to it."""

    def __init__(self, inner: SimExecutor, received: dict[api.TaskId, Execute]) -> None:
        self._inner = inner
        self._received = received

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def execute(self, effect: Execute) -> None:
        self._received[effect.task_id] = effect
        self._inner.execute(effect)


class _SimControlPlane:
    """The `ControlPlane` of a simulated cluster."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster

    @property
    def view(self) -> Snapshot:
        return self._cluster.view

    def managers(self) -> None:
        """Return None: a standalone manager."""

    async def mutate[T](self, request: Request[T]) -> T:
        return self._cluster.request_with_retry(request)

    def watch(self, since: int | None, deliver: Callable[[Committed], None]) -> CommitSubscription:
        return self._cluster.manager.store.watch(since, deliver)
