"""The executor that runs tasks as plain processes of this machine."""

import asyncio
import contextlib
import logging
import os
import platform
import shutil
from collections.abc import Callable, Collection
from pathlib import Path

from swarmlab import api
from swarmlab.api.networks import PROCESS_NETWORK
from swarmlab.api.nodes import PROCESS_ENGINE
from swarmlab.control_plane.agent.exec import Controller, Dependencies
from swarmlab.edges.directories import PASSABLE, create_directory
from swarmlab.edges.process_table import kill_all_of
from swarmlab.framework.process.resources import count_processors
from swarmlab.own_cluster.executors.container_spec import container_of
from swarmlab.own_cluster.executors.node_facts import NodeFacts, declared_resources
from swarmlab.own_cluster.executors.process.controller import ProcessController
from swarmlab.own_cluster.executors.process.launch_spec import host_platform
from swarmlab.own_cluster.executors.process.task_process import TaskProcesses
from swarmlab.own_cluster.executors.task_files import TaskFiles, private_directory

_log = logging.getLogger(__name__)

#: Longest grace period of the tasks when the worker ends.
CLOSE_GRACE = api.Duration(3 * api.SECOND)


class ProcessExecutor:
    """Runs tasks as processes below `base`, a directory that only this node uses.

    `start` is the base of relative paths in specs, and the default working directory. Tasks end with this object:
    `close` stops them, and `adopt` kills those that a killed worker left running. If `base` `is_temporary`, tasks with
    named volumes are rejected.
    """

    def __init__(
        self,
        base: Path,
        facts: NodeFacts,
        clock: Callable[[], api.Instant],
        start: Path | None = None,
        *,
        is_temporary: bool = False,
    ) -> None:
        self._base = base
        self._facts = facts
        self.files = TaskFiles(private_directory("process", facts.cluster, facts.node_id))
        self.processes = TaskProcesses(base, start or Path.cwd(), self.files, clock, is_temporary=is_temporary)

    async def describe(self) -> api.NodeDescription:
        return api.NodeDescription(
            hostname=self._facts.hostname,
            platform=host_platform(),
            resources=declared_resources(
                self._facts,
                count_processors() * 1_000_000_000,
                os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
            ),
            engine=api.EngineDescription(
                engine_version=PROCESS_ENGINE + platform.release(),
                labels=dict(sorted(self._facts.labels.items())),
                # Processes use the machine's own network; there is no other one.
                plugins=tuple(api.PluginDescription("Network", name) for name in ("host", PROCESS_NETWORK)),
            ),
        )

    async def adopt(self, tasks: Collection[api.TaskId]) -> None:
        """Kill the processes that an earlier worker left, and delete the directories of all tasks but `tasks`."""
        try:
            directory = self.processes.directory
            for path in (self._base, directory):
                create_directory(path, PASSABLE, widen=True)
            killed = await asyncio.to_thread(kill_all_of, [directory], self.processes.earlier_sessions())
            for path in sorted(directory.iterdir()):
                if path.name not in tasks:
                    await asyncio.to_thread(shutil.rmtree, path)
            self.files.lock()
            self.files.remove_others(tasks)
        except OSError as error:
            raise api.ExecutorError(f"cannot clear up {self._base}: {error}") from error
        if killed:
            _log.warning("orphans_killed node=%s processes=%d", self._facts.node_id, killed)

    def controller(self, task: api.Task, dependencies: Dependencies) -> Controller:
        """Return the controller of a task. A task without a container spec is a final `ExecutorError`."""
        container_of(task)
        return ProcessController(self.processes, self._facts.hostname, task, dependencies)

    async def configure(self, node: api.Node | None, keys: tuple[api.EncryptionKey, ...]) -> None:
        """Do nothing: processes use the machine's network as it is."""

    async def close(self) -> None:
        """Stop all tasks, with a short grace period. Their directories stay for a later worker process."""
        await self.processes.stop_all(CLOSE_GRACE)
        self.files.unlock()
        self.files.remove_others(())

    def uses_host_network(self, _: api.Task) -> bool:
        return True

    async def kill_all(self) -> None:
        """Kill every process and delete everything but named volumes, as if the node had died."""
        await self.processes.kill_all()
        self.files.remove_others(())
        with contextlib.suppress(FileNotFoundError):
            await asyncio.to_thread(shutil.rmtree, self.processes.directory)
