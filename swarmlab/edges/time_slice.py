"""The time slice that Linux gives a process before others have their turn."""

import ctypes
import os
import platform
import struct
import sys

#: Number of the system call `sched_setattr`, for which Python has no function.
_SCHED_SETATTR = {"x86_64": 314, "aarch64": 274}
#: struct sched_attr: size, policy, flags, nice, priority, runtime, deadline, period.
_ATTRIBUTES = struct.Struct("=IIQiIQQQ")
_RESET_ON_FORK = 1
#: The shortest that Linux accepts.
_SLICE_NS = 100_000


def shorten_time_slice() -> None:
    """Let this thread run as soon as it has work, even if another program is in the middle of its time slice.

    A manager then decides at once on a busy machine. Its share of the processors stays the same, and its threads and
    tasks keep the normal slice. Linux before 6.12 ignores it.
    """
    call = _SCHED_SETATTR.get(platform.machine())
    # An administrator may have chosen another policy.
    if sys.platform != "linux" or call is None or os.sched_getscheduler(0) != os.SCHED_OTHER:
        return
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    attributes = _ATTRIBUTES.pack(_ATTRIBUTES.size, os.SCHED_OTHER, _RESET_ON_FORK, nice, 0, _SLICE_NS, 0, 0)
    # It only saves time. A sandbox may forbid the call.
    ctypes.CDLL(None).syscall(call, 0, attributes, 0)
