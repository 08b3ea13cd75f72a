"""Landlock and seccomp, the sandboxes of the Linux kernel, through its own system calls.

Sources: docs.kernel.org/userspace-api/landlock.html and docs.kernel.org/userspace-api/seccomp_filter.html. Functions
raise OSError if the kernel refuses a call.
"""

import ctypes
import errno
import os
import struct
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path
from typing import NamedTuple


@cache
def _find_function(name: str) -> Callable[..., int]:
    call = ctypes.CDLL(None, use_errno=True)[name]
    call.argtypes, call.restype = [ctypes.c_long] * 6, ctypes.c_int
    return call


def _call(function: str, *arguments: int) -> int:
    """Call a function of the C library that sets `errno`."""
    result = _find_function(function)(*arguments, *[0] * (6 - len(arguments)))
    if result == -1:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _forbid_new_privileges() -> None:
    """Prevent this thread from gaining privileges, as through setuid programs. Landlock and seccomp require that."""
    _call("prctl", 38, 1)  # PR_SET_NO_NEW_PRIVS


# Landlock

#: Numbers of Landlock's system calls, which are the same on all architectures.
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
#: Landlock's bits for file access rights and, on the next line, for IPC scopes.
READ_FILE, READ_FOLDER, RENAME = 1 << 2, 1 << 3, 1 << 13
ABSTRACT_SOCKETS, SIGNALS = 1 << 0, 1 << 1
#: Bit mask with all bits set: all rights of one kind, or the whole of a system call argument.
ALL = -1
#: {Landlock version: the (file rights, port rights, scopes) that this version added}
_ADDED = {
    1: ((1 << 13) - 1, 0, 0),
    2: (RENAME, 0, 0),
    3: (1 << 14, 0, 0),  # truncate
    4: (0, 0b0011, 0),  # TCP
    5: (1 << 15, 0, 0),  # ioctl
    6: (0, 0, ABSTRACT_SOCKETS | SIGNALS),
    9: (1 << 16, 0, 0),  # UNIX sockets with a path
    10: (0, 0b1100, 0),  # UDP
}


def landlock_version() -> int:
    """Return the kernel's Landlock version; 0 if Landlock is missing, or if the query is not permitted."""
    try:
        return _call("syscall", _CREATE_RULESET, 0, 0, 1)
    except OSError:
        return 0


def landlock_rights(version: int, *wanted: int) -> tuple[int, ...]:
    """Reduce the masks `wanted` (file rights, port rights, scopes) to the bits that this Landlock version supports."""
    known = [added for since, added in _ADDED.items() if since <= version]
    return tuple(rights & sum(added[kind] for added in known) for kind, rights in enumerate(wanted))


def restrict_rights(allowed: Iterable[tuple[Path, int]], files: int = 0, ports: int = 0, scopes: int = 0) -> None:
    """Deny these rights to this thread and its children, except for the (path, rights) pairs in `allowed`.

    A directory includes everything below it. Rights that the kernel cannot restrict are not denied.
    """
    handled = ctypes.create_string_buffer(
        struct.pack("QQQ", *landlock_rights(landlock_version(), files, ports, scopes))
    )
    ruleset = _call("syscall", _CREATE_RULESET, ctypes.addressof(handled), 24)
    try:
        for path, rights in allowed:
            place = os.open(path, os.O_PATH | os.O_CLOEXEC)
            try:
                rule = ctypes.create_string_buffer(struct.pack("=Qi", rights, place))
                _call("syscall", _ADD_RULE, ruleset, 1, ctypes.addressof(rule))  # LANDLOCK_RULE_PATH_BENEATH
            finally:
                os.close(place)
        _forbid_new_privileges()
        _call("syscall", _RESTRICT_SELF, ruleset)
    finally:
        os.close(ruleset)


# seccomp

#: Each system call that a filter may name, with its number on x86-64 and on ARM64; `-` where it does not exist.
_CALLS = """
    access 21 -  arch_prctl 158 -  brk 12 214  clock_getres 229 114  clock_gettime 228 113  clock_nanosleep 230 115
    clone 56 220  clone3 435 435  close 3 57  dup 32 23  dup2 33 -  dup3 292 24  epoll_create1 291 20  epoll_ctl 233 21
    epoll_pwait 281 22  epoll_wait 232 -  eventfd2 290 19  exit 60 93  exit_group 231 94  faccessat 269 48
    faccessat2 439 439  fadvise64 221 223  fcntl 72 25  fstat 5 80  fstatfs 138 44  futex 202 98  getcpu 309 168
    getcwd 79 17  getdents64 217 61  getegid 108 177  geteuid 107 175  getgid 104 176  getitimer 36 102  getpgrp 111 -
    getpid 39 172  getppid 110 173  getrandom 318 278  getrlimit 97 163  getrusage 98 165  getsockopt 55 209
    gettid 186 178  gettimeofday 96 169  getuid 102 174  ioctl 16 29  lseek 8 62
    lstat 6 -  madvise 28 233  membarrier 324 283  mincore 27 232  mmap 9 222  mprotect 10 226  mremap 25 216
    munmap 11 215  nanosleep 35 101  newfstatat 262 79  open 2 -  openat 257 56  pidfd_getfd 438 438  pipe 22 -
    pipe2 293 59  poll 7 -  ppoll 271 73  pread64 17 67  preadv 295 69  prlimit64 302 261  process_vm_readv 310 270
    process_vm_writev 311 271  pselect6 270 72  ptrace 101 117  pwrite64 18 68  read 0 63  readlink 89 -
    readlinkat 267 78  readv 19 65  recvfrom 45 207  restart_syscall 219 128  rseq 334 293  rt_sigaction 13 134
    rt_sigpending 127 136  rt_sigprocmask 14 135  rt_sigreturn 15 139  rt_sigtimedwait 128 137
    sched_get_priority_max 146 125  sched_get_priority_min 147 126  sched_getaffinity 204 123  sched_yield 24 124
    seccomp 317 277  select 23 -  sendto 44 206  set_robust_list 273 99  set_tid_address 218 96  setitimer 38 103
    setpgid 109 154  setsid 112 157  sigaltstack 131 132  stat 4 -  statfs 137 43  statx 332 291  sysinfo 99 179
    tgkill 234 131  time 201 -  times 100 153  uname 63 160  wait4 61 260  write 1 64  writev 20 66
"""


def _numbers(column: int) -> dict[str, int | None]:
    words = _CALLS.split()
    return {name: None if at == "-" else int(at) for name, at in zip(words[::3], words[column::3], strict=True)}


#: {machine name: (seccomp's architecture code, {system call: its number, or None if it does not exist there})}
PROCESSORS = {"x86_64": (0xC000003E, _numbers(1)), "aarch64": (0xC00000B7, _numbers(2))}
#: On x86-64, numbers from here on belong to the x32 ABI, which duplicates the normal system calls.
_X32 = 0x40000000
#: Seccomp actions: allow the system call, fail it (ORed with an `errno`), or kill the process.
ALLOW, FAIL, _END = 0x7FFF0000, 0x00050000, 0x80000000
#: BPF opcodes: load a 32-bit word, bitwise AND, jump if equal, jump if greater or equal, return an action.
_LOAD, _AND, _EQUAL, _AT_LEAST, _RETURN = 0x20, 0x54, 0x15, 0x35, 0x06
#: Byte offsets in `seccomp_data`: the system call number, the architecture, and the first argument.
_NUMBER, _PROCESSOR, _ARGUMENTS = 0, 4, 16


class CallRule(NamedTuple):
    """A seccomp rule: `verdict` applies to the system call if `arguments[argument] & mask == value`."""

    call: str
    verdict: int = ALLOW
    argument: int = 0
    mask: int = 0
    value: int = 0


def compile_filter(machine: str, rules: Iterable[CallRule], otherwise: int) -> bytes:
    """Return a BPF program that applies the first matching rule to each system call, or else `otherwise`.

    A system call of another architecture, as from a 32-bit program, kills the process. Calls of the x32 ABI fail.
    """
    code, numbers = PROCESSORS[machine]
    program = [(_LOAD, 0, 0, _PROCESSOR), (_EQUAL, 1, 0, code), (_RETURN, 0, 0, _END)]
    program += [(_LOAD, 0, 0, _NUMBER), (_AT_LEAST, 0, 1, _X32), (_RETURN, 0, 0, FAIL | errno.EPERM)]
    for rule in rules:
        number = numbers[rule.call]
        if number is None:
            continue
        steps = [(_RETURN, 0, 0, rule.verdict)]
        for word in (0, 1):
            mask, value = (bits >> 32 * word & 0xFFFFFFFF for bits in (rule.mask, rule.value))
            if mask:
                at = _ARGUMENTS + 8 * rule.argument + 4 * word
                steps = [(_LOAD, 0, 0, at), (_AND, 0, 0, mask), (_EQUAL, 0, len(steps), value), *steps]
        if rule.mask:
            steps.append((_LOAD, 0, 0, _NUMBER))  # for the next rule
        program += [(_EQUAL, 0, len(steps), number), *steps]
    program.append((_RETURN, 0, 0, otherwise))
    return b"".join(struct.pack("=HBBI", *step) for step in program)


def has_seccomp() -> bool:
    """Return whether the kernel supports seccomp filters, on an architecture whose system calls this module lists."""
    if os.uname().machine not in PROCESSORS or struct.calcsize("P") != 8:
        return False
    try:
        _install(0)
    except OSError as error:
        return error.errno == errno.EFAULT  # The kernel tried to read the null filter, so it supports filters.
    raise AssertionError("the kernel took a filter that does not exist")


def filter_calls(rules: Iterable[CallRule], otherwise: int) -> None:
    """Install a seccomp filter with these rules for this thread and its future threads and children."""
    program = ctypes.create_string_buffer(compile_filter(os.uname().machine, rules, otherwise))
    header = ctypes.create_string_buffer(struct.pack("HP", len(program) // 8, ctypes.addressof(program)))
    _forbid_new_privileges()
    _install(ctypes.addressof(header))


def _install(address: int) -> None:
    number = PROCESSORS[os.uname().machine][1]["seccomp"]
    assert number is not None
    _call("syscall", number, 1, 0, address)  # SECCOMP_SET_MODE_FILTER
