"""Processes of our own: small real programs that answer, crash, hang and outlive nobody."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import textwrap
import threading
from contextlib import aclosing
from pathlib import Path

import pytest
from support.child_processes import children
from support.waiting import wait_until

from swarmlab.api import StateError
from swarmlab.framework.process.function_process import FunctionProcess
from swarmlab.framework.process.message_socket import (
    MessageSocket,
    OversizedMessage,
    encode_message,
    pop_message,
    time_limit,
)
from swarmlab.framework.process.message_stream import Backoff, RunningProgram, exchange_messages, keep_running
from swarmlab.framework.process.owned_process import OwnedProcess, Program

#: Answers each message with its reverse; "crash" and "hang" do that.
ECHO = """
import os, sys, time
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner

messages = MessageSocket(connect_owner(nice=3))
assert sys.stdin.read() == ""
for message in messages:
    if message == b"crash":
        os._exit(3)
    if message == b"hang":
        time.sleep(600)
    print("received", message, flush=True)
    messages.put(message[::-1])
"""


@pytest.fixture
def echo(tmp_path: Path) -> Program:
    file = tmp_path / "echo.py"
    file.write_text(ECHO)
    return Program((str(file),))


def test_messages_are_taken_from_any_pieces():
    data = encode_message(b"one") + encode_message(b"") + encode_message(b"two")
    buffer, messages = bytearray(), []
    for byte in data:
        buffer.append(byte)
        while (message := pop_message(buffer)) is not None:
            messages.append(message)
    assert (messages, buffer) == ([b"one", b"", b"two"], b"")
    with pytest.raises(OversizedMessage, match="a message of 5 bytes is too large"):
        pop_message(bytearray(b"\0\0\0\5"), limit=4)


def test_a_deadline_for_an_answer_is_none_for_the_next_message():
    """The other end reads nothing until the deadline has long passed."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        messages, other = MessageSocket(ours), MessageSocket(theirs)
        with pytest.raises(TimeoutError):
            messages.receive(time_limit(0.01))
        messages.put(bytes(1 << 20))
        received = []
        reader = threading.Timer(0.2, lambda: (received.append(other.receive()), other.send(b"done")))
        reader.start()
        assert messages.receive(time_limit(10)) == b"done"
        assert received == [bytes(1 << 20)]
        reader.join()


def test_a_process_answers_until_its_owner_ends_it(echo, tmp_path):
    before = children()
    process = OwnedProcess(echo._replace(log=tmp_path / "log").start, stop_seconds=5)
    messages = MessageSocket(process.connection)
    messages.send(b"abc")
    assert messages.receive(time_limit(10)) == b"cba"
    assert os.getpriority(os.PRIO_PROCESS, process.pid) == os.getpriority(os.PRIO_PROCESS, 0) + 3
    assert (tmp_path / "log").read_text() == "received b'abc'\n"
    assert (tmp_path / "log").stat().st_mode & 0o777 == 0o600
    assert process.is_running
    process.end()
    assert not process.is_running
    assert process.wait(0) == 0  # It ended by itself.
    assert children() == before


def test_a_fork_does_not_use_the_process_of_its_parent(echo, monkeypatch):
    process = OwnedProcess(echo.start)
    with monkeypatch.context() as patch:
        patch.setattr("os.getpid", lambda: 1)
        assert not process.is_running
    assert process.is_running
    process.end()


def test_a_process_that_hangs_is_killed_with_its_children(tmp_path):
    """Its child is in its group, and ignores the end of the connection."""
    file = tmp_path / "program.py"
    file.write_text("import subprocess; subprocess.run(['sleep', '600'])")
    before = children()
    process = OwnedProcess(Program((str(file),)).start)
    wait_until(lambda: len(children() - before) == 2, children)
    with pytest.raises(TimeoutError):
        MessageSocket(process.connection).receive(time_limit(0.01))
    process.end()
    assert process.wait(0) == -signal.SIGKILL
    wait_until(lambda: children() == before, children)


def test_a_process_ends_with_an_owner_that_is_killed(tmp_path):
    """Also while it works."""
    file = tmp_path / "program.py"
    file.write_text("import time\nprint('ready', flush=True)\ndef hang(seconds): time.sleep(seconds)\n")
    owner = f"""
        from pathlib import Path
        from swarmlab.framework.process.function_process import FunctionProcess
        FunctionProcess(Path({str(file)!r}), "hang").call(600)
    """
    command = [sys.executable, "-c", textwrap.dedent(owner)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr.readline() == "ready\n"
        process.kill()
        assert process.stderr.read() == ""  # It ends when no process has the pipe.


def test_functions_in_a_process(tmp_path):
    file = tmp_path / "program.py"
    file.write_text(
        textwrap.dedent("""
            import os, sys, time
            def invert(text):
                print("no part of the answer")
                return 1 / text if isinstance(text, int) else text[::-1]
            def hang(seconds): time.sleep(seconds)
            def leave(code): sys.exit(code)
        """)
    )
    process = FunctionProcess(file, "invert")
    assert [process.call(one) for one in ("äb", 4)] == ["bä", 0.25]
    with pytest.raises(RuntimeError, match="ZeroDivisionError: division by zero"):
        process.call(0)
    first = process._process
    assert process.call([1, 2]) == [2, 1]
    assert process._process is first
    with pytest.raises(TimeoutError, match=r"nothing came for 0\.05 s"):
        FunctionProcess(file, "hang").call(600, 0.05)
    leaving = FunctionProcess(file, "leave")
    for _ in range(2):  # The next call starts a new process.
        with pytest.raises(EOFError, match="it ended with exit code 3"):
            leaving.call(3)


async def test_a_program_gets_messages_while_it_sends_its_own(echo):
    async def words(*words):
        for word in words:
            yield encode_message(word) * 2
            await asyncio.sleep(0)

    async with aclosing(exchange_messages(echo, words(b"ab", b"cd"))) as answers:
        assert [answer async for answer in answers] == [b"ba", b"ba", b"dc", b"dc"]
    with pytest.raises(StateError, match="exit code 3"):
        assert [answer async for answer in exchange_messages(echo, words(b"crash"))] == []
    with pytest.raises(StateError, match="it cannot be started: No such file or directory"):
        await anext(exchange_messages(echo._replace(python="/none")))


async def test_a_program_cannot_fill_the_memory_of_its_owner(echo, monkeypatch):
    async def words():
        yield encode_message(b"long")

    monkeypatch.setattr("swarmlab.framework.process.message_stream.MAX_MESSAGE_BYTES", 3)
    with pytest.raises(StateError, match="a message of 4 bytes is too large"):
        await anext(exchange_messages(echo, words()))


async def test_a_program_that_crashes_is_started_again(echo):
    errors = asyncio.Queue()

    async def run():
        async with RunningProgram(echo) as process:
            process.messages.send(b"crash")
            return f"exit code {await process.wait()}"

    running = asyncio.create_task(keep_running(run, Backoff(0.001, 10), lambda *error: errors.put_nowait(error)))
    assert [await errors.get(), await errors.get()] == [("exit code 3", 0.001), ("exit code 3", 0.002)]
    running.cancel()


async def test_delays_grow_until_a_run_is_long(monkeypatch):
    """A run that ended as it should has no delay."""
    runs = iter([("a", 0), ("b", 1), ("c", 2), ("d", 3), ("", 0), ("e", 5), ("f", 4), ("", 4.5), ("g", 0)])
    now, log = 0.0, []

    async def run():
        nonlocal now
        error, seconds = next(runs, ("end", 0))
        now += seconds
        return error

    async def wait_for_need():
        log.append("needed")

    async def sleep(delay):
        log.append(delay)
        if delay and log[-2] == "end":
            raise EOFError

    monkeypatch.setattr(asyncio, "sleep", sleep)
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now)
    with pytest.raises(EOFError):
        await keep_running(run, Backoff(1, 4), lambda error, _: log.append(error), wait_for_need)
    delays = "a 1 b 2 c 4 d 4", "e 1 f 2", "g 1 end 2"
    assert [" ".join(map(str, log)).replace("needed ", "")] == [" ".join(delays)]
    assert log.count("needed") == 10


async def test_a_cancellation_during_its_stop_ends_the_process(echo):
    before, is_leaving = children(), asyncio.Event()

    async def use():
        async with RunningProgram(echo, stop_seconds=600) as process:
            process.messages.send(b"hang")
            is_leaving.set()

    task = asyncio.create_task(use())
    await is_leaving.wait()
    task.cancel()
    await asyncio.wait([task])
    assert (task.cancelled(), children()) == (True, before)
