"""The limits that a process puts on itself. An interpreter runs the filters for processors that this machine lacks."""

import errno
import os
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from swarmlab.plugin_host.processes.confinement import COMPUTING, ESCAPE_RULES, check_confinement
from swarmlab.plugin_host.processes.linux_sandbox import ALL, ALLOW, FAIL, compile_filter, landlock_rights

#: Codes of linux/audit.h.
X86_64, ARM64, I386 = 0xC000003E, 0xC00000B7, 0x40000003
REFUSED, END = FAIL | errno.EPERM, 0x80000000
#: {name: (number on x86-64, number on ARM64)}, from the headers of the kernel.
NUMBERS = {
    "read": (0, 63),
    "write": (1, 64),
    "close": (3, 57),
    "mmap": (9, 222),
    "munmap": (11, 215),
    "ioctl": (16, 29),
    "futex": (202, 98),
    "clone": (56, 220),
    "exit_group": (231, 94),
    "fcntl": (72, 25),
    "getrandom": (318, 278),
    "openat": (257, 56),
    "prlimit64": (302, 261),
    "clone3": (435, 435),
    "socket": (41, 198),
    "connect": (42, 203),
    "execve": (59, 221),
    "kill": (62, 129),
    "unlinkat": (263, 35),
    "openat2": (437, 437),
    "setsid": (112, 157),
    "setpgid": (109, 154),
    "ptrace": (101, 117),
    "process_vm_readv": (310, 270),
    "process_vm_writev": (311, 271),
    "pidfd_getfd": (438, 438),
}


def decide(program: bytes, processor: int, number: int, *arguments: int) -> int:
    """Run a filter as the kernel does. Return its verdict."""
    call = struct.pack("=IIQ6Q", number, processor, 0, *arguments, *[0] * (6 - len(arguments)))
    steps, at, value = list(struct.iter_unpack("=HBBI", program)), 0, 0
    while True:
        code, if_true, if_false, operand = steps[at]
        at += 1
        match code:
            case 0x20:
                (value,) = struct.unpack_from("=I", call, operand)
            case 0x54:
                value &= operand
            case 0x15:
                at += if_true if value == operand else if_false
            case 0x35:
                at += if_true if value >= operand else if_false
            case 0x06:
                return operand
            case _:
                raise AssertionError(f"step {at - 1} is unknown: {code:#x}")


@pytest.fixture(params=[("x86_64", X86_64, 0), ("aarch64", ARM64, 1)], ids=["x86-64", "ARM64"])
def machine(request):
    """Return a function that decides on a call by its name, for one processor."""
    name, code, column = request.param

    def verdict(rules, otherwise, call, *arguments):
        return decide(compile_filter(name, rules, otherwise), code, NUMBERS[call][column], *arguments)

    return verdict


@pytest.mark.parametrize(
    ("call", "arguments", "wanted"),
    [
        *((name, (), ALLOW) for name in ("read", "write", "close", "munmap", "futex", "exit_group", "getrandom")),
        *((name, (), REFUSED) for name in ("socket", "connect", "execve", "kill", "unlinkat", "openat2")),
        *((call.call, (), REFUSED) for call in ESCAPE_RULES),
        ("openat", (0, 0, os.O_RDONLY | os.O_CLOEXEC), ALLOW),
        ("openat", (0, 0, os.O_WRONLY), REFUSED),
        ("openat", (0, 0, os.O_RDWR), REFUSED),
        ("openat", (0, 0, os.O_CREAT), REFUSED),
        ("openat", (0, 0, os.O_TRUNC), REFUSED),
        ("fcntl", (0, 1), ALLOW),
        ("fcntl", (0, 1030), ALLOW),
        ("fcntl", (0, 8), REFUSED),  # F_SETOWN sends signals
        ("fcntl", (0, 1 | 1 << 32), REFUSED),
        ("ioctl", (0, 0x5401), ALLOW),
        ("ioctl", (0, 0x5412), REFUSED),  # TIOCSTI types into a terminal
        ("mmap", (0, 0, 0, 0x22), ALLOW),
        ("mmap", (0, 0, 0, 0x01), ALLOW),
        ("mmap", (0, 0, 0, 0x21), REFUSED),
        ("clone", (0x10000,), ALLOW),
        ("clone", (17,), REFUSED),
        ("clone3", (), FAIL | errno.ENOSYS),
        ("prlimit64", (0, 0, 0), ALLOW),
        ("prlimit64", (0, 0, 0x7F0000000000), REFUSED),
    ],
)
def test_a_confined_process_may_only_compute(machine, call, arguments, wanted) -> None:
    assert machine(COMPUTING, REFUSED, call, *arguments) == wanted


def test_other_processes_are_refused_alone(machine) -> None:
    for call in NUMBERS:
        leaves = call in {"setsid", "setpgid", "ptrace", "process_vm_readv", "process_vm_writev", "pidfd_getfd"}
        assert machine(ESCAPE_RULES, ALLOW, call) == (REFUSED if leaves else ALLOW), call


@pytest.mark.parametrize(("rules", "otherwise"), [(COMPUTING, REFUSED), (ESCAPE_RULES, ALLOW)])
def test_no_other_numbers_lead_around_a_filter(rules, otherwise) -> None:
    """X32 repeats the calls of x86-64 from 0x40000000 on. 32-bit programs number their calls differently."""
    for name, own, other in (("x86_64", X86_64, ARM64), ("aarch64", ARM64, X86_64)):
        program = compile_filter(name, rules, otherwise)
        assert {decide(program, own, 0x40000000 | number) for number in range(600)} == {REFUSED}
        assert {decide(program, code, number) for code in (other, I386, 0) for number in (0, 26, 101, 112)} == {END}


def test_a_filter_names_only_known_calls() -> None:
    with pytest.raises(KeyError, match="ptrac"):
        compile_filter("aarch64", [ESCAPE_RULES[0]._replace(call="ptrac")], ALLOW)


@pytest.mark.parametrize(
    ("version", "rights"),
    [
        (1, (0x1FFF, 0, 0)),
        (2, (0x3FFF, 0, 0)),
        (3, (0x7FFF, 0, 0)),
        (4, (0x7FFF, 3, 0)),
        (5, (0xFFFF, 3, 0)),
        (7, (0xFFFF, 3, 3)),
        (9, (0x1FFFF, 3, 3)),
        (12, (0x1FFFF, 15, 3)),
    ],
)
def test_each_version_of_landlock_restricts_what_it_can(version, rights) -> None:
    assert landlock_rights(version, ALL, ALL, ALL) == rights


def test_a_confined_process_reads_its_files_alone(tmp_path: Path) -> None:
    """The kernel of this machine enforces the limits."""
    check_confinement()
    (tmp_path / "own").write_text("own")
    (tmp_path / "other").write_text("other")
    program = f"""
import ctypes, os, socket, threading
from pathlib import Path
from swarmlab.plugin_host.processes.confinement import confine
folder = Path({str(tmp_path)!r})
if os.fork():  # As in the laboratory: a fork has none of NumPy's threads.
    os._exit(os.waitstatus_to_exitcode(os.wait()[1]))
confine([folder / "own"])
def attempt(act):
    try:
        return act()
    except PermissionError:
        return "refused"
print(attempt((folder / "own").read_text))
print(attempt((folder / "other").read_text))
print(attempt(lambda: os.listdir(folder)))
print(attempt(lambda: (folder / "own").write_text("")))
print(attempt(lambda: os.kill({os.getpid()}, 0)))
print(attempt(os.fork))
print(attempt(socket.socket))
thread = threading.Thread(target=print, args=["thread"])
thread.start()
thread.join()
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["own", *["refused"] * 6, "thread"]
