"""Runs the controller operations of the agent on a real executor: one at a time per task, all tasks concurrently."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from types import TracebackType
from typing import Protocol, Self

from swarmlab import api
from swarmlab.control_plane.agent.exec import (
    AddressesFound,
    Configure,
    Controller,
    ControllerOperation,
    Dependencies,
    Described,
    Execute,
    Executed,
    Executor,
    Interrupt,
    LogOptions,
    RuntimeStatus,
    TaskLogLine,
)
from swarmlab.framework.component import Event
from swarmlab.own_cluster.executors.task_files import TaskFiles

_log = logging.getLogger(__name__)

#: Operations after which the runtime status may have changed. It is read once after each.
_CHANGES_STATUS = frozenset(
    {ControllerOperation.START, ControllerOperation.WAIT, ControllerOperation.SHUTDOWN, ControllerOperation.TERMINATE}
)
#: Pause between two attempts to adopt the tasks of an earlier process while the runtime is unavailable.
ADOPT_RETRY_SECONDS = 1.0


class NodeExecutor(Executor, Protocol):
    """An executor whose node can die."""

    files: TaskFiles

    async def kill_all(self) -> None: ...

    def uses_host_network(self, task: api.Task) -> bool:
        """Return whether the program of the task opens ports of the machine."""


class TaskPorts(Protocol):
    """Serves the published ports of tasks on this machine."""

    async def reserve(self, task: api.Task) -> None:
        """Leave the published ports to the program of a task, which starts now, if it is the first of its service."""

    def set_addresses(self, addresses: Mapping[str, str]) -> None:
        """Use other addresses of containers: {that of Docker's proxy: its own}."""


class ControllerDriver:
    """Port of `Execute`, `Interrupt`, `Describe` and `Configure`, and the source of the node's task logs.

    An async context manager. On exit it cancels the running operations without a result event, and closes the
    controllers and the executor, whose `close` decides whether the tasks go on.

    `post` receives the events. It may call `execute` again at once; an exception from it ends the context. `recall`
    returns the stored task of an id for which this process has not run an operation yet; `logs` needs it.
    """

    def __init__(
        self,
        executor: NodeExecutor,
        post: Callable[[Event], None],
        recall: Callable[[api.TaskId], api.Task | None] = lambda _: None,
        ports: TaskPorts | None = None,
    ) -> None:
        self._ports = ports
        self._executor = executor
        self._post = post
        self._recall = recall
        self._group = asyncio.TaskGroup()
        self._controllers: dict[api.TaskId, tuple[Execute, Controller]] = {}
        #: {task: its running operation}
        self._running: dict[api.TaskId, asyncio.Task[None]] = {}
        #: Operations whose asyncio task has not begun: `cancel` would drop such a task without a result.
        self._waiting: set[api.TaskId] = set()
        self._interrupted: set[api.TaskId] = set()
        self._closing = False

    async def __aenter__(self) -> Self:
        await self._group.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._closing = True
        for operation_task in self._running.values():
            operation_task.cancel()
        try:
            await self._group.__aexit__(kind, error, trace)
        finally:
            controllers = [controller for _, controller in self._controllers.values()]
            self._controllers.clear()
            for controller in controllers:
                await controller.close()
            await self._executor.close()

    async def kill_all(self) -> None:
        await self._executor.kill_all()

    def remove_files(self, task_id: api.TaskId) -> None:
        """Delete the secrets and configs of a task that has ended. Its logs stay."""
        try:
            self._executor.files.remove(task_id)
        except OSError as error:
            _log.warning("task_files_left task=%s error=%s", task_id, error)

    async def adopt(self, tasks: Collection[api.TaskId]) -> None:
        """Find the containers or processes that an earlier process left for `tasks`, and remove all others.

        Retries until the runtime is available.
        """
        while True:
            try:
                await self._executor.adopt(tasks)
            except api.ExecutorError as error:
                if not error.temporary:
                    raise
                _log.warning("adopt_waits error=%s", error)
                await asyncio.sleep(ADOPT_RETRY_SECONDS)
            else:
                return

    def execute(self, effect: Execute) -> None:
        """Begin an operation. One `Executed` event follows."""
        task_id = effect.task_id
        if self._closing:
            return
        assert task_id not in self._running, f"task {task_id} has a running operation already"
        self._waiting.add(task_id)
        self._running[task_id] = self._group.create_task(self._run(effect), name=f"{effect.operation.value} {task_id}")

    def interrupt(self, effect: Interrupt) -> None:
        operation_task = self._running.get(effect.task_id)
        if operation_task is None:
            return
        self._interrupted.add(effect.task_id)
        if effect.task_id not in self._waiting:
            operation_task.cancel()

    def describe(self) -> None:
        """Begin to read the node's description. One `Described` event follows."""
        if not self._closing:
            self._group.create_task(self._describe(), name="describe")

    def configure(self, effect: Configure) -> None:
        if not self._closing:
            self._group.create_task(self._configure(effect), name="configure")

    async def logs(self, task_id: api.TaskId, options: LogOptions) -> AsyncIterator[TaskLogLine]:
        """Yield the selected log lines of a task, oldest first.

        Raises:
            NotFound: The task is not on this node.
        """
        known = self._controllers.get(task_id)
        task = known[0].task if known is not None else self._recall(task_id)
        if task is None:
            raise api.NotFound(f"task {task_id} is not on this node")
        controller = self._executor.controller(task, Dependencies())
        try:
            async for message in controller.logs(options):
                yield message
        finally:
            await controller.close()

    async def _run(self, effect: Execute) -> None:
        task_id = effect.task_id
        self._waiting.discard(task_id)
        runtime = RuntimeStatus()
        error: api.ExecutorError | None = None
        try:
            if task_id in self._interrupted:
                error = _interrupted_error(effect)
            else:
                error, runtime = await self._run_operation(effect)
        except asyncio.CancelledError:
            self._accept_interruption(task_id)
            error = _interrupted_error(effect)
        self._interrupted.discard(task_id)
        del self._running[task_id]
        if not self._closing:
            self._post(Executed(task_id, effect.operation, error, runtime.container, runtime.ports))

    async def _run_operation(self, effect: Execute) -> tuple[api.ExecutorError | None, RuntimeStatus]:
        """Run the operation. Return its error and the runtime status after it."""
        controller: Controller | None = None
        error: api.ExecutorError | None = None
        try:
            controller = await self._controller(effect)
            if (
                self._ports is not None
                and effect.operation is ControllerOperation.START
                and self._executor.uses_host_network(effect.task)
            ):
                await self._ports.reserve(effect.task)
            if effect.operation is ControllerOperation.WAIT and effect.task.networks:
                await self._post_addresses(effect.task_id, controller)
            await getattr(controller, effect.operation.value)()  # they have the same names
        except api.ExecutorError as failed:
            error = failed
        except Exception as failed:
            error = _unexpected_error(effect, failed)
        if controller is None:
            return error, RuntimeStatus()
        if effect.operation is ControllerOperation.REMOVE and error is None:
            self._controllers.pop(effect.task_id, None)
            await controller.close()
        if effect.operation not in _CHANGES_STATUS or (error is not None and error.temporary):
            return error, RuntimeStatus()
        status = await self._runtime_status(effect, controller)
        if self._ports is not None and status.addresses:
            self._ports.set_addresses(status.addresses)
        return error, status

    async def _post_addresses(self, task_id: api.TaskId, controller: Controller) -> None:
        """Post the addresses of a running task. A failure to read them does not end the task."""
        try:
            container = (await controller.status()).container
        except api.ExecutorError as failed:
            _log.warning("addresses_unknown task=%s error=%s", task_id, failed)
        else:
            if container is not None and container.networks and not self._closing:
                self._post(AddressesFound(task_id, container.networks))

    async def _runtime_status(self, effect: Execute, controller: Controller) -> RuntimeStatus:
        """Return the runtime status of the task; an empty one if the runtime fails: the operation itself is over."""
        try:
            return await controller.status()
        except asyncio.CancelledError:
            self._accept_interruption(effect.task_id)
        except api.ExecutorError as failed:
            _log.warning("status_unknown task=%s operation=%s error=%s", effect.task_id, effect.operation.value, failed)
        except Exception as failed:
            _unexpected_error(effect, failed)
        return RuntimeStatus()

    def _accept_interruption(self, task_id: api.TaskId) -> None:
        """Handle a cancellation: continue if an `Interrupt` caused it, else re-raise it."""
        if self._closing or task_id not in self._interrupted:
            raise
        current = asyncio.current_task()
        assert current is not None
        current.uncancel()

    async def _controller(self, effect: Execute) -> Controller:
        """Return the task's controller. A changed spec, secret or config makes a new one."""
        known = self._controllers.get(effect.task_id)
        if known is not None:
            earlier, controller = known
            if _has_same_spec(earlier, effect):
                return controller
            del self._controllers[effect.task_id]
            await controller.close()
        controller = self._executor.controller(effect.task, Dependencies(effect.secrets, effect.configs))
        self._controllers[effect.task_id] = (effect, controller)
        return controller

    async def _describe(self) -> None:
        try:
            event = Described(await self._executor.describe())
        except api.ExecutorError as error:
            event = Described(error=error)
        except Exception as error:
            _log.exception("describe_failed")
            event = Described(error=api.ExecutorError(f"describe: {type(error).__name__}: {error}"))
        if not self._closing:
            self._post(event)

    async def _configure(self, effect: Configure) -> None:
        try:
            await self._executor.configure(effect.node, effect.network_bootstrap_keys)
        except api.ExecutorError as error:
            _log.warning("configure_failed error=%s", error)


def _has_same_spec(one: Execute, other: Execute) -> bool:
    """Return whether both need the same container or process. Status and desired state do not matter."""
    return (
        one.task.spec == other.task.spec
        and one.task.endpoint == other.task.endpoint
        and one.task.networks == other.task.networks
        and one.task.volumes == other.task.volumes
        and one.secrets == other.secrets
        and one.configs == other.configs
    )


def _interrupted_error(effect: Execute) -> api.ExecutorError:
    return api.ExecutorError(f"{effect.operation.value} was interrupted", temporary=True)


def _unexpected_error(effect: Execute, error: Exception) -> api.ExecutorError:
    """Log an exception that is not an `ExecutorError`, with its trace, and return it as a final error of the task."""
    _log.error("step_broke task=%s operation=%s", effect.task_id, effect.operation.value, exc_info=error)
    return api.ExecutorError(f"{effect.operation.value}: {type(error).__name__}: {error}")
