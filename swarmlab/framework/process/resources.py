"""The processors and the memory that this process may use."""

import math
import os
import resource
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

#: Without a limit of its own, a process with code of others may use this share of the machine's memory.
MEMORY_SHARE = 0.5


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
