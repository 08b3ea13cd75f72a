"""The controller of a task that runs as a process."""

import os
import shutil
import signal
from collections.abc import AsyncIterator, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import may_finish
from swarmlab.control_plane.agent.exec import (
    Dependencies,
    LogOptions,
    NotPrepared,
    RuntimeStatus,
    StartRefused,
    TaskLogLine,
)
from swarmlab.edges.directories import PASSABLE, create_directory
from swarmlab.own_cluster.executors.container_spec import container_of
from swarmlab.own_cluster.executors.process.child_process import LaunchSpec, signal_number
from swarmlab.own_cluster.executors.process.health import parse_health_check
from swarmlab.own_cluster.executors.process.launch_spec import build_launch_spec, host_platform, link_mounts, user_ids
from swarmlab.own_cluster.executors.process.task_process import ProcessRecord, StopPolicy, TaskProcess, TaskProcesses
from swarmlab.own_cluster.executors.task_files import task_files
from swarmlab.own_cluster.executors.task_ports import free_port, port_conflict, using_ports
from swarmlab.own_cluster.executors.template import Tree, context

#: Part of the messages of programs and shells for ENOENT.
_NO_FILE = "No such file"
#: A longer line is cut in the error of a task.
_LINE_LENGTH = 300


class ProcessController:
    """Controls one task's process. It has no state: that is in `processes`, which the tasks of a node share."""

    def __init__(self, processes: TaskProcesses, hostname: str, task: api.Task, dependencies: Dependencies) -> None:
        self._processes = processes
        self._hostname = hostname
        self._task = task
        self._dependencies = dependencies

    async def prepare(self) -> None:
        process = self._process
        if process.record is not None:
            return
        parse_health_check(container_of(self._task).healthcheck)
        self._stop()
        try:
            self._create_files(process)
        except OSError as error:
            raise api.ExecutorError(f"cannot prepare {process.directories.task}: {error}") from error

    async def start(self) -> None:
        """Start the process, at most once, and wait until it is healthy if it has a health check."""
        process = self._process
        if process.record is None:
            raise NotPrepared("not prepared on this node")
        if not process.started:
            launch = self._launch(process, process.record.ports)
            health = parse_health_check(container_of(self._task).healthcheck)
            try:
                await self._processes.start(self._task.id, launch, health, self._stop())
            except api.ExecutorError as error:
                if error.temporary:
                    raise
                raise StartRefused(str(error), exit_code=error.exit_code) from error
        await process.wait_started(may_finish=may_finish(self._task))

    async def wait(self) -> None:
        process = self._process
        if process.record is not None and not process.started:
            raise api.ExecutorError("the task was prepared on this node, but never started")
        ports = process.record.ports if process.record is not None else ()
        with using_ports(self._name, ports):
            code = await process.wait_exit()
        if code is None:
            raise api.ExecutorError(f"{api.ENDED_WITH_NODE}; its exit code is unknown")
        if process.record is not None and process.record.unhealthy:
            raise api.ExecutorError(f"unhealthy: {process.record.unhealthy}", exit_code=code)
        if code != 0:
            conflict = port_conflict(self._name, ports)
            why = f": {conflict}" if conflict else self._missing_file()
            raise api.ExecutorError(f"task: non-zero exit ({code}){why}", exit_code=code)

    async def shutdown(self) -> None:
        await self._process.stop()

    async def terminate(self) -> None:
        await self._process.kill()

    async def remove(self) -> None:
        try:
            await self._processes.remove(self._task.id)
        except OSError as error:
            raise api.ExecutorError(f"cannot remove the directory of task {self._task.id}: {error}") from error

    async def status(self) -> RuntimeStatus:
        record = self._process.record
        if record is None or record.pid == 0:
            return RuntimeStatus()
        container = api.ContainerStatus(
            container_id=f"process-{record.pid}-{record.started}",
            pid=record.pid if self._process.running else 0,
            exit_code=record.exit_code or 0,
        )
        return RuntimeStatus(container, api.PortStatus(record.ports) if record.ports else None)

    async def logs(self, options: LogOptions) -> AsyncIterator[TaskLogLine]:
        """Yield the output, from this worker process and earlier ones."""
        async for message in self._process.output.read(options):
            yield message

    async def close(self) -> None:
        """Do nothing: there is nothing to close."""

    @property
    def _process(self) -> TaskProcess:
        return self._processes.get(self._task.id)

    @property
    def _name(self) -> str:
        """Its name for users, such as `web.1`."""
        return api.task_name(self._task).removesuffix(f".{self._task.id}")

    def _missing_file(self) -> str:
        """Return the last line of the error output and the working directory if a file was missing, else ""."""
        process = self._process
        line = process.output.last_error.decode(errors="replace").strip()
        if _NO_FILE not in line:
            return ""
        return f": {line[:_LINE_LENGTH]} (working directory {process.directories.start / container_of(self._task).dir})"

    @property
    def _data(self) -> Tree:
        return context(self._task, self._hostname, host_platform())

    def _create_files(self, process: TaskProcess) -> None:
        spec, data, directories = container_of(self._task), self._data, process.directories
        shutil.rmtree(directories.task, ignore_errors=True)  # left by an incomplete preparation
        create_directory(directories.task, PASSABLE)
        create_directory(directories.scratch)
        create_directory(directories.mounts, PASSABLE)
        link_mounts(spec, data, directories)
        user = user_ids(spec)
        uid, gid = (user[0], user[1]) if user is not None else (os.getuid(), os.getgid())
        if user is not None:
            os.chown(directories.scratch, uid, gid)
        self._processes.files.write(self._task.id, task_files(self._task, self._dependencies, data), (uid, gid))
        ports = _with_host_ports(self._task.endpoint.ports if self._task.endpoint is not None else ())
        self._launch(process, ports)
        process.save_record(ProcessRecord(ports=ports))

    def _launch(self, process: TaskProcess, ports: tuple[api.PortConfig, ...]) -> LaunchSpec:
        return build_launch_spec(self._task, self._data, self._hostname, process.directories, ports)

    def _stop(self) -> StopPolicy:
        spec = container_of(self._task)
        return StopPolicy(
            signal_number(spec.stop_signal) if spec.stop_signal else signal.SIGTERM,
            api.stop_grace_period(self._task.spec),
        )


def _with_host_ports(ports: Sequence[api.PortConfig]) -> tuple[api.PortConfig, ...]:
    """Return ports as they are open on the node: in mode ingress, each task has ports of its own.

    There is one number for each target port: a DNS server has one setting for TCP and UDP.
    """
    protocols: dict[int, set[api.PortProtocol]] = {}
    for port in ports:
        if not _is_fixed(port):
            protocols.setdefault(port.target_port, set()).add(port.protocol)
    numbers = {target: free_port(*found) for target, found in protocols.items()}
    return tuple(port if _is_fixed(port) else replace(port, published_port=numbers[port.target_port]) for port in ports)


def _is_fixed(port: api.PortConfig) -> bool:
    return port.published_port > 0 and port.publish_mode is api.PublishMode.HOST
