"""Messages between two processes of this machine, over a socket: four bytes with the length, then the content.

`python message_socket.py FILE FUNCTION` calls a function for `FunctionProcess`. It also runs with the interpreters of
other versions of swarmlab, so this module imports only the standard library.
"""

import json
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec
from queue import SimpleQueue

#: Bytes of the length before each message.
LENGTH = 4
#: Bytes that are read at once.
_CHUNK = 1 << 16
#: Longest time between two checks of a deadline that may change.
_CHECK_SECONDS = 0.1


class OversizedMessage(ConnectionError):
    """The other end announced a message of `size` bytes, which is more than the limit."""

    def __init__(self, size: int) -> None:
        super().__init__(f"a message of {size:,} bytes is too large")
        self.size = size


def encode_message(data: bytes) -> bytes:
    """Return the message with its length before it."""
    return len(data).to_bytes(LENGTH, "big") + data


def pop_message(buffer: bytearray, limit: int = sys.maxsize) -> bytes | None:
    """Remove the first message from the buffer and return it; None if it is not complete.

    Raises:
        OversizedMessage: It is longer than `limit`.
    """
    end = LENGTH + int.from_bytes(buffer[:LENGTH], "big")
    if end - LENGTH > limit:
        raise OversizedMessage(end - LENGTH)
    if len(buffer) < end:  # Also without a complete length: then `end` is at least LENGTH.
        return None
    message = bytes(buffer[LENGTH:end])
    del buffer[:end]
    return message


class MessageSocket:
    """A connection for code that blocks. `MessageStream` is the one for asyncio."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._buffer = bytearray()
        #: Encoded messages of `put`.
        self._waiting = bytearray()

    def __iter__(self) -> Iterator[bytes]:
        """Yield messages until the connection ends."""
        while (message := self.receive()) is not None:
            yield message

    def send(self, data: bytes, seconds: float | None = None) -> None:
        """Send a message. Raises TimeoutError if the other end does not read it in this time."""
        self._flush()
        self._set_timeout(seconds)
        self._socket.sendall(encode_message(data))

    def put(self, data: bytes) -> None:
        """Send a message together with others, before the next wait for input."""
        self._waiting += encode_message(data)

    def receive(self, seconds_left: Callable[[], float] | None = None, limit: int = sys.maxsize) -> bytes | None:
        """Return the next message; None at the end of the connection.

        Args:
            seconds_left: Returns the time until the deadline, which may change meanwhile. None: no deadline.
            limit: Most bytes of a message.

        Raises:
            TimeoutError: The deadline has passed.
            OversizedMessage: The message is longer than `limit`.
        """
        while (message := pop_message(self._buffer, limit)) is None:
            self._flush()
            left = None if seconds_left is None else seconds_left()
            if left is not None and left <= 0:
                raise TimeoutError
            self._set_timeout(None if left is None else min(left, _CHECK_SECONDS))
            try:
                data = self._socket.recv(_CHUNK)
            except TimeoutError:
                continue
            except ConnectionResetError:  # The other end has not read everything.
                return None
            if not data:
                return None
            self._buffer += data
        return message

    def _flush(self) -> None:
        if self._waiting:
            self._set_timeout(None)
            self._socket.sendall(self._waiting)
            self._waiting.clear()

    def _set_timeout(self, seconds: float | None) -> None:
        if self._socket.gettimeout() != seconds:  # A confined process may not even set the same value.
            self._socket.settimeout(seconds)


def connect_owner(*, nice: int = 0, batch: bool = False) -> socket.socket:
    """Return the connection to the process that started this one. The standard input is empty from now on.

    Call it after the imports, so that they are fast on a busy machine, too.

    Args:
        nice: Lowers the priority of this process by so much.
        batch: This process never interrupts another one. Its share of the processors stays the same. Only on Linux.
    """
    os.nice(nice)
    if batch and sys.platform == "linux":
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    connection = socket.socket(fileno=os.dup(0))
    nothing = os.open(os.devnull, os.O_RDONLY)
    os.dup2(nothing, 0)
    os.close(nothing)
    return connection


def time_limit(seconds: float) -> Callable[[], float]:
    """Return a function that returns the time until this deadline."""
    deadline = time.monotonic() + seconds
    return lambda: deadline - time.monotonic()


def serve_function(file: str, name: str) -> None:
    """Run a file, then answer each message with the result of its function. Exit when the connection ends.

    Arguments and results are JSON. A result is {"result": value}, or {"error": text} if the function raised an
    exception.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the owner, with which this process ends.
    messages, received = MessageSocket(connect_owner()), SimpleQueue[bytes]()

    def read() -> None:
        for message in messages:
            received.put(message)
        os._exit(0)  # Also during a call.

    threading.Thread(target=read, daemon=True).start()
    loader = SourceFileLoader("__main__", file)
    program = sys.modules["__main__"] = module_from_spec(ModuleSpec("__main__", loader, origin=file))
    loader.exec_module(program)
    function = getattr(program, name)
    while True:
        argument = json.loads(received.get())
        try:
            data = json.dumps({"result": function(argument)}, separators=(",", ":"))
        except Exception as error:
            data = json.dumps({"error": f"{type(error).__name__}: {error}"})
        try:
            messages.send(data.encode())
        except ConnectionError:  # The owner has ended, and `read` has not noticed it yet.
            return


if __name__ == "__main__":
    serve_function(*sys.argv[1:])
