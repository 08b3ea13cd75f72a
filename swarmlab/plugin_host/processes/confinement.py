"""Sandbox limits that a process applies to itself before it runs untrusted code. Linux enforces them until it exits.

Landlock restricts access to files and other processes, and seccomp restricts system calls. Both apply only to the
calling thread and its future threads and children, so a process must call these functions while it has one thread.
"""

import errno
import os
import site
import sys
import sysconfig
from collections.abc import Iterable, Sequence
from functools import cache
from importlib import import_module
from pathlib import Path

from swarmlab import api
from swarmlab.plugin_host.processes.linux_sandbox import (
    ALL,
    ALLOW,
    FAIL,
    READ_FILE,
    READ_FOLDER,
    RENAME,
    SIGNALS,
    CallRule,
    filter_calls,
    has_seccomp,
    landlock_version,
    restrict_rights,
)

#: The system calls that a process needs to compute, read files, and use connections that are already open.
_COMPUTING = """
    access arch_prctl brk clock_getres clock_gettime clock_nanosleep close dup dup2 dup3 epoll_create1 epoll_ctl
    epoll_pwait epoll_wait eventfd2 exit exit_group faccessat faccessat2 fadvise64 fstat fstatfs futex getcpu getcwd
    getdents64 getegid geteuid getgid getitimer getpgrp getpid getppid getrandom getrlimit getrusage getsockopt
    gettid gettimeofday getuid lseek lstat madvise membarrier mincore mprotect mremap munmap nanosleep newfstatat
    pipe pipe2 poll ppoll pread64 preadv pselect6 pwrite64 read readlink readlinkat readv recvfrom restart_syscall
    rseq rt_sigaction rt_sigpending rt_sigprocmask rt_sigreturn rt_sigtimedwait sched_get_priority_max
    sched_get_priority_min sched_getaffinity sched_yield select sendto set_robust_list set_tid_address setitimer
    sigaltstack stat statfs statx sysinfo time times uname wait4 write writev
"""
#: Flags of `open` that change a file: O_WRONLY, O_RDWR, O_CREAT, O_TRUNC, O_APPEND.
_WRITING = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND
#: `fcntl` commands that affect only the given descriptor: F_DUPFD, F_GETFD, F_SETFD, F_GETFL, F_SETFL, F_DUPFD_CLOEXEC.
_DESCRIPTOR_COMMANDS = (0, 1, 2, 3, 4, 1030)
#: Command of `ioctl` that says whether a file is a terminal: TCGETS.
_IS_TERMINAL = 0x5401
#: Flags of `clone` and `mmap`: CLONE_THREAD, MAP_SHARED | MAP_ANONYMOUS.
_THREAD, _SHARED_MEMORY = 0x10000, 0x21
_REFUSED = FAIL | errno.EPERM
#: The seccomp rules of a confined process; `confine` adds one for `abort`. All other system calls are refused.
COMPUTING = (
    *map(CallRule, _COMPUTING.split()),
    CallRule("open", ALLOW, 1, _WRITING, 0),
    CallRule("openat", ALLOW, 2, _WRITING, 0),
    *(CallRule("fcntl", ALLOW, 1, ALL, command) for command in _DESCRIPTOR_COMMANDS),
    CallRule("ioctl", ALLOW, 1, ALL, _IS_TERMINAL),
    # Shared memory would bypass the memory limit.
    CallRule("mmap", _REFUSED, 3, _SHARED_MEMORY, _SHARED_MEMORY),
    CallRule("mmap"),
    CallRule("clone", ALLOW, 0, _THREAD, _THREAD),
    CallRule("clone3", FAIL | errno.ENOSYS),  # A filter cannot inspect its flags; libc then falls back to `clone`.
    CallRule("prlimit64", ALLOW, 2, ALL, 0),  # only reads
)
#: Rules that refuse reading other processes, and leaving the process group, which would escape a kill of the group.
ESCAPE_RULES = tuple(
    CallRule(name, _REFUSED)
    for name in ("setsid", "setpgid", "ptrace", "process_vm_readv", "process_vm_writev", "pidfd_getfd")
)
#: The first Landlock version in which a restricted process can still rename files across directories.
_RENAMES = 2


def check_confinement() -> None:
    """Raise Unsupported, with the reason, if this system cannot confine a process."""
    if sys.platform != "linux":
        raise api.Unsupported(f"a confined process needs Linux with Landlock and seccomp; this is {sys.platform}")
    missing = [] if landlock_version() else ["Landlock (Linux 5.13 or later; a container may forbid it)"]
    missing += [] if has_seccomp() else ["seccomp (on x86-64 or ARM64)"]
    if missing:
        raise api.Unsupported(f"a confined process needs {' and '.join(missing)}, which this system does not offer")


def prepare_confinement() -> None:
    """Cache the lookups of `confine` in this process, so that its forks need not repeat them."""
    _installed_folders()
    landlock_version()


def confine(files: Iterable[Path]) -> None:
    """Restrict this process to computing, starting threads, and reading Python, installed packages and `files`.

    Other files in the same directories stay unreadable, since a shared directory may contain anything. Every forbidden
    operation fails with a PermissionError.

    Raises:
        Unsupported: The system cannot do it. Nothing has changed then.
    """
    check_confinement()
    _check_threads()
    own = [(path, READ_FILE) for path in files if path.is_file()]  # A missing file is reported on load.
    restrict_rights([*_installed_folders(), *own], files=ALL, ports=ALL, scopes=ALL)
    filter_calls((*COMPUTING, CallRule("tgkill", ALLOW, 0, ALL, os.getpid())), _REFUSED)  # `abort` in C


def keep_apart() -> None:
    """Prevent this process and its children from reading or signaling other processes, or leaving their group.

    All other permissions are kept. On systems other than Linux, this does nothing.
    """
    if sys.platform != "linux":
        return
    _check_threads()
    if landlock_version() >= _RENAMES:
        # Any Landlock ruleset protects outside processes. This one does not restrict file access.
        restrict_rights([(Path("/"), RENAME)], files=RENAME, scopes=SIGNALS)
    if has_seccomp():
        filter_calls(ESCAPE_RULES, ALLOW)


def _check_threads() -> None:
    count = sum(1 for _ in Path("/proc/self/task").iterdir())
    if count != 1:
        raise api.Unsupported(
            f"the process has {count} threads, wanted: 1, because limits would not bind the others; "
            "a debugger or profiler works with `swarmlab sim run --debug`"
        )


@cache
def _installed_folders() -> Sequence[tuple[Path, int]]:
    """Return (path, Landlock read rights) for Python, the installed packages and the system libraries."""
    packages = map(import_module, ("swarmlab", "swarmlab_strategies", "swarmlab_plugins"))
    own = [path for package in packages for path in package.__path__]
    python = [sysconfig.get_path(name) for name in ("stdlib", "platstdlib", "purelib", "platlib")]
    installed = [*site.getsitepackages(), *(path for path in sys.path if Path(path).name == "site-packages")]
    system = ["/lib", "/lib64", "/usr/lib", "/usr/lib64", "/usr/local/lib", "/etc/ld.so.cache", "/usr/share/zoneinfo"]
    found = dict.fromkeys(map(Path, (*own, *python, *installed, f"{sys.base_prefix}/lib", *system, "/dev/null")))
    return [(path, READ_FILE | READ_FOLDER * path.is_dir()) for path in found if path.exists()]
