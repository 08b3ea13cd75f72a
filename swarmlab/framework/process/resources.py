"""The processors and the memory that this process may use, and whether it may fork."""

import math
import multiprocessing
import os
import resource
import sys
import threading
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

#: Without a limit of its own, a process with code of others may use this share of the machine's memory.
MEMORY_SHARE = 0.5
#: PF_EXITING, among the flags of a thread in /proc.
_EXITING = 4


def count_processors(root: Path = Path("/")) -> int:
    """Return how many processors this process can keep busy. A batch job or a container has fewer than its machine."""
    allowed = [len(os.sched_getaffinity(0))] if hasattr(os, "sched_getaffinity") else []
    return min([os.cpu_count() or 1, *allowed, *_read_quotas(root)])


def _read_quotas(root: Path) -> Iterator[int]:
    """Yield the quotas of this process's control group and of those above it, in processors, rounded up."""
    try:
        lines = (root / "proc/self/cgroup").read_text().splitlines()
    except OSError:  # The system has no control groups.
        return
    for _, controllers, name in (line.split(":", 2) for line in lines):
        # Only version 1 names controllers.
        files = ("cpu.cfs_quota_us", "cpu.cfs_period_us") if controllers else ("cpu.max",)
        own = PurePosixPath(name.lstrip("/"))
        for group in (own, *own.parents):
            folder = root / "sys/fs/cgroup" / controllers / group
            with suppress(OSError):  # The group does not control processors, or a container hides it.
                quota, period = (word for file in files for word in (folder / file).read_text().split())
                if quota.isdecimal():
                    yield math.ceil(int(quota) / int(period))


def limit_memory(more_bytes: int | None = None) -> None:
    """Let this process allocate at most so much more, and let the kernel kill it first when memory is short.

    A lower limit of the user stays. Without Linux nothing happens: macOS refuses such a limit.
    """
    if sys.platform != "linux":
        return
    page = os.sysconf("SC_PAGE_SIZE")
    allocated = int(Path("/proc/self/statm").read_text().split()[5]) * page
    wanted = allocated + (more_bytes or int(os.sysconf("SC_PHYS_PAGES") * page * MEMORY_SHARE))
    present, _ = resource.getrlimit(resource.RLIMIT_DATA)
    limit = wanted if present == resource.RLIM_INFINITY else min(wanted, present)
    resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))
    with suppress(OSError):  # Then the kernel chooses by size.
        Path("/proc/self/oom_score_adj").write_text("1000")


def read_peak_memory() -> int:
    """Return the most resident bytes that this process has had."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def can_fork() -> bool:
    """Return whether this is Linux, and no other thread runs. A fork would wait forever for the locks of one."""
    if sys.platform != "linux" or threading.active_count() > 1:
        return False
    if _count_threads() > 1:
        # The threads of numpy's OpenBLAS end before each fork. Only a trial tells them from those of other libraries.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            if not (child := os.fork()):
                os._exit(0)
        os.waitpid(child, 0)
    return _count_threads() == 1


def fork_pools_by_default() -> None:
    """Make `fork` the start method of plugins' process pools on Linux. Call it only in swarmlab's own programs.

    The workers of Python's default, `forkserver`, import the plugin and its libraries again. That takes longer than
    the timeout of a live hook.
    """
    if sys.platform == "linux":
        # After `set_start_method`, a plugin's own call of it would fail. The default has no public setter.
        contexts = multiprocessing.context._default_context
        contexts._default_context = multiprocessing.get_context("fork")  # type: ignore[attr-defined]


def _count_threads() -> int:
    """Return the number of threads, also of those that Python does not know; 0 without /proc."""
    count = 0
    for thread in Path("/proc/self/task").glob("*"):
        with suppress(FileNotFoundError, ProcessLookupError):  # It has just ended.
            count += not int((thread / "stat").read_bytes().rpartition(b")")[2].split()[6]) & _EXITING
    return count
