"""Reads the CPU time and the memory of running tasks: of processes from /proc, and of containers from their Engine."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from swarmlab import api
from swarmlab.api.dispatcher import UNMEASURED
from swarmlab.edges.process_table import read_task_usage

if TYPE_CHECKING:
    from swarmlab.edges.docker import Engine

_log = logging.getLogger(__name__)
#: Requests at a time. Docker 20.10 answers all waiting ones together, once a second. Over SSH, each needs a process.
_REQUESTS, _SSH_REQUESTS = 64, 4
#: Containers that are not read in this time stay unknown.
_TIMEOUT_SECONDS = 8.0


class UsageCounters(NamedTuple):
    """The counters of a task at one instant. One that its machine lacks is `UNMEASURED`."""

    #: By the monotonic clock.
    at: int
    cpu_nanoseconds: int
    memory_bytes: int


RunningTasks = Mapping[api.TaskId, api.ContainerStatus]
#: Returns the counters of those of the tasks that can be read.
ReadCounters = Callable[[RunningTasks], Awaitable[dict[api.TaskId, UsageCounters]]]


async def read_process_counters(tasks: RunningTasks) -> dict[api.TaskId, UsageCounters]:
    """Return the counters of tasks that are processes."""

    def read() -> dict[api.TaskId, UsageCounters]:
        used, now = read_task_usage({task: one.pid for task, one in tasks.items() if one.pid}), time.monotonic_ns()
        return {task: UsageCounters(now, *amounts) for task, amounts in used.items()}

    return await asyncio.to_thread(read)


async def read_container_counters(engine: Engine, tasks: RunningTasks) -> dict[api.TaskId, UsageCounters]:
    """Return the counters of containers. Their memory is without the inactive cache of files, as in `docker stats`."""
    found, left = {}, iter(tasks.items())

    async def read() -> None:
        for task, container in left:
            path = f"/containers/{container.container_id}/stats"
            try:
                # Unlike `request`, this takes none of the connections that starts and stops wait for.
                async with engine.open("GET", path, {"stream": "false", "one-shot": "true"}) as content:
                    stats = msgspec.json.decode(await content.read())
            except (api.ExecutorError, msgspec.DecodeError) as error:
                # The container has just ended, or the Engine is away. Its controller reports both.
                _log.debug("usage_unknown task=%s error=%s", task, error)
                continue
            if (amounts := _to_amounts(stats)) != (UNMEASURED, UNMEASURED):
                found[task] = UsageCounters(time.monotonic_ns(), *amounts)

    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS), asyncio.TaskGroup() as group:
            for _ in range(min(len(tasks), _SSH_REQUESTS if engine.uses_ssh else _REQUESTS)):
                group.create_task(read())
    except TimeoutError:
        _log.warning("usage_incomplete containers=%d read=%d", len(tasks), len(found))
    return found


def _to_amounts(stats: Any) -> tuple[int, int]:
    """Return the CPU time and the memory. Without the kernel's controller, an Engine omits a counter or reports 0."""
    cpu = memory = UNMEASURED
    match stats:
        case {"cpu_stats": {"cpu_usage": {"total_usage": int(total)}}} if total > 0:
            cpu = total
    match stats:
        case {"memory_stats": {"usage": int(total)}} if total > 0:
            details = stats["memory_stats"].get("stats") or {}
            memory = max(total - details.get("total_inactive_file", details.get("inactive_file", 0)), 0)
    return cpu, memory
