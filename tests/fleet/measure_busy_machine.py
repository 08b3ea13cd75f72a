"""Measures clusters on a busy machine: PYTHONPATH=tests python -m fleet.measure_busy_machine [SECONDS [WORKERS]]

Four busy processes run for each core. Beside them a local cluster with four workers starts, and runs two tasks on each
for ten minutes. Then a worker is killed: one of this cluster, and a process `swarmlab daemon` of another. The exit code
is 1 if a node or a task was lost before, or if a killed worker is not down within 60 s.
"""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from support.live_cluster import LiveCluster, live_cluster
from support.waiting import wait_until

from fleet.fleet_harness import FleetHarness

BUSY_PER_CORE = 4
#: It ends with its parent, even if that is killed.
BUSY = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: pass"
#: Pause between two lists of the tasks.
POLL_SECONDS = 5
DOWN_SECONDS = 60


@contextmanager
def busy_machine() -> Iterator[None]:
    """Run the busy processes. Each has a session of its own, since Linux first shares processors among sessions."""
    with ExitStack() as stack:
        for _ in range(BUSY_PER_CORE * len(os.sched_getaffinity(0))):
            process = stack.enter_context(subprocess.Popen([sys.executable, "-c", BUSY], start_new_session=True))
            stack.callback(process.kill)
        yield


def task_states(cluster: LiveCluster) -> set[tuple[str, str]]:
    """Return (id, state) of all tasks, also of those that have ended."""
    return {
        (task["id"], task["status"]["state"]) for task in json.loads(cluster.ok("service", "ps", "web", "-o", "json"))
    }


def measure_local_cluster(folder: Path, seconds: int, workers: int) -> bool:
    start = time.monotonic()
    with live_cluster(folder, f"--workers={workers}", "--executor=process", "--metrics=off") as cluster:
        cluster.ok("service", "create", "--wait", "--name=web", f"--replicas={2 * workers}", "any", "sleep", "7302000")
        tasks = task_states(cluster)
        print(f"{len(tasks)} tasks run after {time.monotonic() - start:.0f} s", flush=True)
        end, changed = time.monotonic() + seconds, set[str]()
        while time.monotonic() < end:
            time.sleep(POLL_SECONDS)
            changed |= {task for task, _ in tasks - task_states(cluster)}
        down, sessions = (cluster.log.read_text().count(event) for event in ("node-down", "session-lost"))
        print(f"in {seconds} s at a load of {os.getloadavg()[0]:.1f}:", end=" ")
        print(f"{len(changed)} tasks lost, {down} nodes down, {sessions} sessions lost")
        start = time.monotonic()
        cluster.ok("node", "stop", "w1")
        listed = ("node", "ls", "--filter", "status=down", "-o", "name")
        wait_until(lambda: "w1" in cluster.ok(*listed).split(), lambda: "w1 is not down", 1)
        took = time.monotonic() - start
        print(f"a stopped local worker is down after {took:.0f} s")
    return len(tasks) == 2 * workers and not changed and not down and took <= DOWN_SECONDS


async def measure_killed_process() -> bool:
    with FleetHarness(("m1",), ("w1",), apart=False) as fleet:
        await fleet.found()
        start = time.monotonic()
        fleet["w1"].kill()
        await fleet.until(lambda: fleet.is_down("w1"), "w1 is down")
        took = time.monotonic() - start
    print(f"the node of a killed process is down after {took:.0f} s")
    return took <= DOWN_SECONDS


def measure(seconds: int = 600, workers: int = 4) -> int:
    with busy_machine(), tempfile.TemporaryDirectory() as folder:
        return int(
            not all([measure_local_cluster(Path(folder), seconds, workers), asyncio.run(measure_killed_process())])
        )


if __name__ == "__main__":
    sys.exit(measure(*map(int, sys.argv[1:])))
