"""Usage sampler: measures the running tasks of a worker, for its next heartbeat."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable

from swarmlab import api
from swarmlab.api.dispatcher import UNMEASURED
from swarmlab.control_plane.agent.exec import TaskRecord
from swarmlab.own_cluster.executors.usage_counters import ReadCounters, UsageCounters

_log = logging.getLogger(__name__)
_PERIOD_SECONDS = api.USAGE_PERIOD / api.SECOND


class UsageSampler:
    """Computes samples from the differences of counters. So a task has its first one after two measurements."""

    def __init__(self, read: ReadCounters, records: Callable[[], Iterable[TaskRecord]]) -> None:
        self._read, self._records = read, records
        self._counters: dict[api.TaskId, UsageCounters] = {}
        self._report: api.UsageReport | None = None

    def pop_report(self) -> api.UsageReport | None:
        """Return the last measurement, once."""
        report, self._report = self._report, None
        return report

    async def run(self) -> None:
        """Measure until the cancellation."""
        while True:
            due = time.monotonic() + _PERIOD_SECONDS
            await self.measure()
            await asyncio.sleep(max(due - time.monotonic(), 1.0))

    async def measure(self) -> None:
        """Read the counters, and replace the report. If that fails, the usage of all tasks is unknown."""
        running = {
            record.task.id: record.status.container
            for record in self._records()
            if record.status.state is api.TaskState.RUNNING and record.status.container is not None
        }
        before, self._counters = self._counters, {}
        try:
            self._counters = await self._read(running) if running else {}
        except OSError as error:
            _log.warning("usage_unknown error=%r", error)
        samples = []
        for task, new in self._counters.items():
            if (old := before.get(task)) is None:
                continue
            cpu = UNMEASURED
            # The CPU time of a task falls if a process ends whose parent is outside.
            if 0 <= old.cpu_nanoseconds <= new.cpu_nanoseconds:
                cpu = (new.cpu_nanoseconds - old.cpu_nanoseconds) * api.SECOND // (new.at - old.at)
            samples.append(api.TaskSample(task, cpu, new.memory_bytes))
        self._report = api.UsageReport(tuple(samples))
