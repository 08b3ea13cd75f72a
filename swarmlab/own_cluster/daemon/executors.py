"""Task runtimes of workers, by the name of the executor.

Each executor is imported only when it is used: the client of Docker's Engine would add much to the start time of every
daemon.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, NamedTuple, Self

from swarmlab import api
from swarmlab.api.networks import PROCESS_NETWORK
from swarmlab.api.nodes import SIM_ENGINE
from swarmlab.control_plane.agent.exec import Configure, Described, LogOptions, TaskLogLine
from swarmlab.edges.disk import make_directory
from swarmlab.framework.component import Event, derived_rng
from swarmlab.framework.process.system_calls import has_pidfd
from swarmlab.own_cluster.daemon.node_history import read_last_storage
from swarmlab.own_cluster.executors.controller_driver import ControllerDriver, TaskPorts
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.usage_counters import ReadCounters, read_container_counters, read_process_counters
from swarmlab.own_cluster.overlay.host import find_obstacle

if TYPE_CHECKING:
    from swarmlab.own_cluster.executors.docker.networks import TaskOverlays

#: Names of the executors.
EXECUTORS = ("auto", "docker", "process", "sim")
#: File in a state directory whose tasks are containers.
CONTAINERS = "containers"
#: Directory of the process executor, in that of its worker.
PROCESSES = "process"
#: Notice for a start at which "auto" has selected processes.
RESUMED_PROCESSES = "Tasks are processes on this host, as in the last run. For containers, use --executor docker."
#: The only log line of a simulated task.
_NO_OUTPUT = b"swarmlab: this task is simulated, so it has no output\n"

#: Modelled tasks work with every network driver.
_SIM_PLUGINS = tuple(api.PluginDescription("Network", name) for name in ("bridge", "host", "null", "overlay"))


class RuntimeContext(NamedTuple):
    """Context of a task runtime: its node, directory and clock."""

    facts: NodeFacts
    #: A directory for this node alone.
    folder: Path
    clock: Callable[[], api.Instant]
    seed: int
    #: Sends events to the agent.
    post: Callable[[Event], None]
    #: Returns a stored task. Needed for logs of a task that ended before the restart.
    find_task: Callable[[api.TaskId], api.Task | None]
    #: Serves published ports; None: nothing does.
    ports: TaskPorts | None = None
    #: None: the node carries no overlays.
    overlays: TaskOverlays | None = None


class ExecutorFactory(NamedTuple):
    """An executor's name, and the function that creates its runtimes."""

    name: str
    create: Callable[[RuntimeContext], TaskRuntime]
    #: Why its containers cannot be on overlays; empty if they can, or if it runs none.
    lacks: str = ""
    #: None: its tasks use nothing that can be measured.
    read_counters: ReadCounters | None = None


async def choose_executor(
    name: str, stack: AsyncExitStack, state_dir: Path | None = None, sim_gpus: int = 0, *, is_temporary: bool = False
) -> ExecutorFactory:
    """Return the executor of that name; "auto" is docker, unless the last run in `state_dir` had processes.

    Shared resources are released with `stack`. `sim_gpus`: as for `SimTaskRuntime`. `is_temporary`: `state_dir` is
    deleted at the end.

    Raises:
        InvalidSpec: There is no such executor, or the switch of overlays has an unknown value.
        ExecutorError: The Engine is needed, but is absent, does not respond or refuses the client.
        StateError: `state_dir` is not writable.
    """
    if name not in EXECUTORS:
        raise api.InvalidSpec(f"executor {name!r}: wanted one of {', '.join(EXECUTORS)}")
    last = find_last_executor(state_dir) if state_dir is not None else ""
    if name == "auto" and last == "process":
        name = last
    if name == "process" and not has_pidfd():
        raise api.ExecutorError(
            "executor process: tasks can be processes only on Linux 5.3 or later; "
            "use --executor docker or --executor sim"
        )
    if name in ("sim", "process"):
        set_mark(state_dir, CONTAINERS, exists=False)
        if name == "sim":
            return ExecutorFactory(name, partial(SimTaskRuntime, gpus=sim_gpus))
        return ExecutorFactory(name, partial(_process, is_temporary=is_temporary), read_counters=read_process_counters)
    from swarmlab.edges.docker import EngineAbsentError, check_engine, engine_url
    from swarmlab.own_cluster.executors.docker import ContainerEngine, DockerExecutor

    try:
        url = await check_engine()
    except EngineAbsentError as error:
        raise api.ExecutorError(
            f"executor {name}: no Engine answers at {engine_url()}"
            + (f", and the tasks in {state_dir} are containers" if last == "docker" else "")
            + f"; start it, choose another one with DOCKER_HOST or 'docker context use'{offer_processes()}"
        ) from error
    except api.ExecutorError as error:
        raise api.ExecutorError(f"executor {name}: {error}; correct this{offer_processes()}") from error
    set_mark(state_dir, CONTAINERS, exists=True)
    engine = ContainerEngine(url)
    stack.push_async_callback(engine.close)

    def create(context: RuntimeContext) -> TaskRuntime:
        executor = DockerExecutor(engine, context.facts, overlays=context.overlays, post=context.post)
        return ControllerDriver(executor, context.post, context.find_task, context.ports)

    address = engine.address.parse()
    lacks = await find_obstacle(address.path if address.scheme == "http+unix" else "")
    if await engine.is_podman():
        lacks = "overlays need Docker, and the Engine is Podman"
    return ExecutorFactory("docker", create, lacks, partial(read_container_counters, engine))


def find_last_executor(state_dir: Path) -> str:
    """Return the executor of a node's last run; empty if its directory does not show it."""
    if (state_dir / CONTAINERS).exists():
        return "docker"
    storage = read_last_storage(state_dir)
    if storage == "sim":
        return "sim"
    # The directory of processes outlives a change of the executor. Nodes before 0.8.0 have no history.
    if storage in (PROCESS_NETWORK, "") and (state_dir / "worker" / PROCESSES).is_dir():
        return "process"
    return ""


def offer_processes() -> str:
    """Return the end of a remedy for a missing Engine; empty on a system that cannot run tasks as processes."""
    return ", or use --executor process to run commands on this host without isolation" if has_pidfd() else ""


def set_mark(state_dir: Path | None, name: str, *, exists: bool) -> None:
    """Create or delete a file that says what the tasks in `state_dir` are. Raises `StateError`."""
    if state_dir is None:
        return
    path = state_dir / name
    make_directory(state_dir)
    try:
        if exists:
            path.touch(mode=0o600)
        else:
            path.unlink(missing_ok=True)
    except OSError as error:
        raise api.StateError(f"{path} cannot be changed: {error.strerror}") from error


class SimTaskRuntime:
    """Task runtime that models tasks, in real time.

    Its machine has 8 CPUs, 16 GiB and `gpus` GPUs that tasks can share; with 0, it has 8 that are counted as `gpu`.
    """

    def __init__(self, context: RuntimeContext, gpus: int = 0) -> None:
        from swarmlab.framework.component.virtual_time import ScheduledEvent
        from swarmlab.sim import ExecutorModel, SimExecutor

        self._hostname = context.facts.hostname
        devices = tuple(api.generic_amount(f"gpu_{number}", 1000) for number in range(gpus))
        self._gpus = devices or (api.generic_amount("gpu", 8),)
        loop = asyncio.get_running_loop()

        def schedule_at(at: api.Instant, action: Callable[[], None]) -> ScheduledEvent:
            scheduled = ScheduledEvent(at, action)
            loop.call_later(max(0, at - context.clock()) / 1e9, lambda: scheduled.action and scheduled.action())
            return scheduled

        rng = derived_rng(context.seed, f"executor/{context.facts.hostname}")
        self._executor = SimExecutor(context.clock, schedule_at, rng, ExecutorModel().of)
        self._executor.connect(context.post)
        self._post = context.post
        self._clock = context.clock
        self.execute = self._executor.execute
        self.interrupt = self._executor.interrupt

    def describe(self) -> None:
        """Report the machine."""
        self._post(
            Described(
                api.NodeDescription(
                    hostname=self._hostname,
                    platform=api.Platform(architecture="x86_64", os="linux"),
                    resources=api.Resources(8_000_000_000, 16 << 30, self._gpus),
                    engine=api.EngineDescription(engine_version=SIM_ENGINE, plugins=_SIM_PLUGINS),
                )
            )
        )

    def configure(self, effect: Configure) -> None:
        """Do nothing: modelled tasks need no networks."""

    def remove_files(self, task_id: api.TaskId) -> None:
        """Do nothing: modelled tasks have no files."""

    async def adopt(self, tasks: Collection[api.TaskId]) -> None:
        """Do nothing: modelled tasks end with their process."""

    async def logs(self, task_id: api.TaskId, options: LogOptions) -> AsyncIterator[TaskLogLine]:  # noqa: ARG002
        """Yield one line on standard error, since an empty log would look like that of a silent program."""
        stream = api.LogStream.LOG_STREAM_STDERR
        if not options.streams or stream in options.streams:
            yield TaskLogLine(timestamp=self._clock(), stream=stream, data=_NO_OUTPUT)

    async def kill_all(self) -> None:
        self._executor.power_off()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._executor.power_off()


#: Executes the operations of one agent.
TaskRuntime = ControllerDriver | SimTaskRuntime


def _process(context: RuntimeContext, *, is_temporary: bool) -> TaskRuntime:
    from swarmlab.own_cluster.executors.process import ProcessExecutor

    executor = ProcessExecutor(context.folder / PROCESSES, context.facts, context.clock, is_temporary=is_temporary)
    return ControllerDriver(executor, context.post, context.find_task, context.ports)
