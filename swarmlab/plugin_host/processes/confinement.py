"""Limits that a process puts on itself before it runs code of others. The Linux kernel keeps them until it ends.

Landlock restricts files and other processes, seccomp restricts system calls. Both bind the calling thread and what it
starts, so a process calls these functions while it has one thread.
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

#: System calls of a process that computes, reads files, and talks over the connections that it has.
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
#: Commands of `fcntl` that concern only the own descriptor: F_DUPFD, F_GETFD, F_SETFD, F_GETFL, F_SETFL,
#: F_DUPFD_CLOEXEC.
_DESCRIPTOR_COMMANDS = (0, 1, 2, 3, 4, 1030)
#: Command of `ioctl` that says whether a file is a terminal: TCGETS.
_IS_TERMINAL = 0x5401
#: Flags of `clone` and `mmap`: CLONE_THREAD, MAP_SHARED | MAP_ANONYMOUS.
_THREAD, _SHARED_MEMORY = 0x10000, 0x21
_REFUSED = FAIL | errno.EPERM
#: What a confined process may call, beside `abort`. All else is refused.
COMPUTING = (
    *map(CallRule, _COMPUTING.split()),
    CallRule("open", ALLOW, 1, _WRITING, 0),
    CallRule("openat", ALLOW, 2, _WRITING, 0),
    *(CallRule("fcntl", ALLOW, 1, ALL, command) for command in _DESCRIPTOR_COMMANDS),
    CallRule("ioctl", ALLOW, 1, ALL, _IS_TERMINAL),
    # Shared memory does not count for the limit of memory.
    CallRule("mmap", _REFUSED, 3, _SHARED_MEMORY, _SHARED_MEMORY),
    CallRule("mmap"),
    CallRule("clone", ALLOW, 0, _THREAD, _THREAD),
    CallRule("clone3", FAIL | errno.ENOSYS),  # Its flags are out of reach of a filter; the C library then uses `clone`.
    CallRule("prlimit64", ALLOW, 2, ALL, 0),  # only reads
)
#: Ways to leave the process group, by which the process and all that it started are ended, and to read other processes.
LEAVING = tuple(
    CallRule(name, _REFUSED)
    for name in ("setsid", "setpgid", "ptrace", "process_vm_readv", "process_vm_writev", "pidfd_getfd")
)
#: Landlock version that lets a process keep the right to rename files between folders.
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
    """Do once the work of `confine` that is equal in all forks of this process."""
    _installed_folders()
    landlock_version()


def confine(files: Iterable[Path]) -> None:
    """Let this process only compute, with threads, and read Python, the installed packages and `files`.

    What is beside the files stays unreadable: in a shared folder, it may be anything. Every other attempt fails with a
    PermissionError.

    Raises:
        Unsupported: The system cannot do it. Nothing has changed then.
    """
    check_confinement()
    _check_threads()
    own = [(path, READ_FILE) for path in files if path.is_file()]  # Else the error of the load names it.
    restrict_rights([*_installed_folders(), *own], files=ALL, ports=ALL, scopes=ALL)
    filter_calls((*COMPUTING, CallRule("tgkill", ALLOW, 0, ALL, os.getpid())), _REFUSED)  # `abort` in C


def keep_apart() -> None:
    """Keep this process, and those that it starts, from reading or stopping others, and from outliving its group.

    It keeps all other rights. Without Linux, nothing happens.
    """
    if sys.platform != "linux":
        return
    _check_threads()
    if landlock_version() >= _RENAMES:
        # Any ruleset protects the processes outside. This one leaves all rights on files.
        restrict_rights([(Path("/"), RENAME)], files=RENAME, scopes=SIGNALS)
    if has_seccomp():
        filter_calls(LEAVING, ALLOW)


def _check_threads() -> None:
    count = sum(1 for _ in Path("/proc/self/task").iterdir())
    if count != 1:
        raise api.Unsupported(
            f"the process has {count} threads, wanted: 1, because limits would not bind the others; "
            "a debugger or profiler works with `swarmlab sim run --debug`"
        )


@cache
def _installed_folders() -> Sequence[tuple[Path, int]]:
    """Return the folders of Python, of the installed packages, and of the system's libraries, with rights to read."""
    packages = map(import_module, ("swarmlab", "swarmlab_strategies", "swarmlab_plugins"))
    own = [path for package in packages for path in package.__path__]
    python = [sysconfig.get_path(name) for name in ("stdlib", "platstdlib", "purelib", "platlib")]
    installed = [*site.getsitepackages(), *(path for path in sys.path if Path(path).name == "site-packages")]
    system = ["/lib", "/lib64", "/usr/lib", "/usr/lib64", "/usr/local/lib", "/etc/ld.so.cache", "/usr/share/zoneinfo"]
    found = dict.fromkeys(map(Path, (*own, *python, *installed, f"{sys.base_prefix}/lib", *system, "/dev/null")))
    return [(path, READ_FILE | READ_FOLDER * path.is_dir()) for path in found if path.exists()]
