"""Times of benchmarks: percentiles, and the times at which all tasks have reached a state."""

import asyncio
import time
from collections.abc import Mapping, Sequence

from swarmlab import api
from swarmlab.framework.store import Committed


def latencies(seconds: Sequence[float]) -> Mapping[str, float]:
    """Return the median and the 99th percentile in milliseconds; 0 without values."""
    values = sorted(seconds) or [0.0]
    return {f"latency_p{share}_ms": round(1000 * values[share * len(values) // 100], 2) for share in (50, 99)}


STATES = (api.TaskState.ASSIGNED, api.TaskState.READY, api.TaskState.RUNNING)


class StateTimes:
    """Times at which the last of `tasks` tasks reached each state, according to the commits of a store."""

    def __init__(self, tasks: int) -> None:
        self._tasks = tasks
        self._seen: dict[api.TaskState, set[str]] = {state: set() for state in STATES}
        #: {state: time of the monotonic clock at which all tasks had reached it}
        self.at: dict[api.TaskState, float] = {}
        #: Set when all tasks are running.
        self.complete = asyncio.Event()

    def on_commit(self, commit: Committed) -> None:
        """Update the times with a commit."""
        for change in commit.changes:
            task = change.object
            if not isinstance(task, api.Task) or task.status.state > api.TaskState.RUNNING:
                continue
            for state, seen in self._seen.items():
                if task.status.state >= state:
                    seen.add(task.id)
                    if len(seen) == self._tasks:
                        self.at.setdefault(state, time.monotonic())
        if api.TaskState.RUNNING in self.at:
            self.complete.set()
