"""Programs of swarmlab beside an event loop: their messages, their end, and their next start after a failure."""

import asyncio
import socket
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import NamedTuple, NoReturn, Self

from swarmlab import api
from swarmlab.framework.process.message_socket import LENGTH, OversizedMessage, encode_message
from swarmlab.framework.process.owned_process import OwnedProcess, Program

#: Most bytes of a message in `exchange_messages`: code of a strategy must not fill the memory of the manager.
MAX_MESSAGE_BYTES = 1 << 24
#: Time from the end of the connection of a process to its own end.
_EXIT_SECONDS = 10.0


class MessageStream:
    """A connection for asyncio. `MessageSocket` is the one for code that blocks."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def open(cls, connection: socket.socket) -> Self:
        """Use a connected socket, which then belongs to the stream alone."""
        try:
            return cls(*await asyncio.open_unix_connection(sock=connection))
        except BaseException:
            connection.close()
            raise

    def send(self, data: bytes) -> None:
        """Send a message. It is dropped if the connection has ended, which `receive` notices."""
        self._writer.write(encode_message(data))

    async def drain(self) -> None:
        """Wait while the other end is too slow."""
        with suppress(ConnectionError):
            await self._writer.drain()

    async def receive(self, limit: int = sys.maxsize) -> bytes | None:
        """Return the next message; None at the end of the connection.

        Raises:
            OversizedMessage: It is longer than `limit`.
        """
        try:
            size = int.from_bytes(await self._reader.readexactly(LENGTH), "big")
            if size <= limit:
                return await self._reader.readexactly(size)
        except asyncio.IncompleteReadError, ConnectionError:
            return None
        raise OversizedMessage(size)

    async def send_all(self, messages: AsyncGenerator[bytes]) -> None:
        """Send encoded messages, one or more at a time, as fast as they are read."""
        async with aclosing(messages):
            async for data in messages:
                self._writer.write(data)
                await self._writer.drain()

    def end_output(self) -> None:
        """Let the other end see the end of the connection. It may still send."""
        with suppress(OSError):  # It has closed the connection.
            self._writer.write_eof()

    def close(self) -> None:
        """Close the connection after all messages have been sent."""
        self._writer.close()

    async def finish(self, seconds: float) -> None:
        """Close the connection when the other end has received everything and closed it, or after this time."""
        self.end_output()
        try:
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(seconds):
                    while await self._reader.read(1 << 16):
                        continue
        finally:  # Also if the task is cancelled.
            self._writer.transport.abort()


class RunningProgram:
    """Runs a program. An async context, at whose end the process ends.

    Args:
        program: The program.
        stop_seconds: Time that it gets to end by itself after its input. Then it is killed.

    Raises on entering:
        StateError: It cannot be started.
    """

    def __init__(self, program: Program, stop_seconds: float = 0.0) -> None:
        self._program = program
        self._stop_seconds = stop_seconds
        self._process: OwnedProcess
        self._is_released = False
        self.messages: MessageStream

    async def __aenter__(self) -> Self:
        try:
            self._process = OwnedProcess(self._program.start)
        except OSError as error:
            raise api.StateError(f"it cannot be started: {error.strerror}") from error
        self.messages = await MessageStream.open(self._process.connection.dup())
        return self

    async def __aexit__(self, *failure: object) -> None:
        try:
            await self.messages.finish(self._stop_seconds)
        finally:
            if self._is_released:
                self._process.release()
            else:
                await self.kill()

    def release(self) -> None:
        """Let the process go on after this context, which ends when it has closed the connection."""
        self._is_released = True

    @property
    def pid(self) -> int:
        return self._process.pid

    async def kill(self) -> None:
        """End the process at once. `messages` still has what it sent."""
        await asyncio.to_thread(self._process.end)

    async def wait(self) -> int:
        """Wait until the process ends, and return its exit code, negative for a signal. Its messages are dropped."""
        while await self.messages.receive() is not None:
            continue
        code = await asyncio.to_thread(self._process.wait, _EXIT_SECONDS)
        if code is None:  # It has closed the connection, and hangs.
            await self.kill()
            code = self._process.wait(0)
        assert code is not None, "it was killed"
        return code


async def exchange_messages(program: Program, messages: AsyncGenerator[bytes] | None = None) -> AsyncGenerator[bytes]:
    """Run a program, send it encoded messages, and yield its own. It ends with the iteration.

    Raises:
        StateError: It cannot be started, ends before the messages do, or sends more than `MAX_MESSAGE_BYTES` at once.
    """
    async with RunningProgram(program) as process:
        feeding = asyncio.create_task(_feed(process.messages, messages))
        try:
            while (message := await process.messages.receive(MAX_MESSAGE_BYTES)) is not None:
                yield message
            code = await process.wait()
            if code or not feeding.done():
                raise api.StateError(f"exit code {code}")
            feeding.result()
        except OversizedMessage as error:
            raise api.StateError(str(error)) from error
        finally:
            feeding.cancel()
            await asyncio.wait([feeding])


async def _feed(stream: MessageStream, messages: AsyncGenerator[bytes] | None) -> None:
    try:
        if messages is not None:
            await stream.send_all(messages)
    except ConnectionError:
        return  # The process has ended, and `receive` notices.
    finally:
        stream.end_output()


class Backoff(NamedTuple):
    """Delays between the starts of a program that fails, in seconds: each is twice as long as the one before."""

    first: float
    longest: float


async def keep_running(
    run: Callable[[], Awaitable[str]],
    backoff: Backoff,
    on_failure: Callable[[str, float], None],
    wait_for_need: Callable[[], Awaitable[None]] | None = None,
) -> NoReturn:
    """Run something again and again.

    Args:
        run: Runs until a failure, and returns its text; "": it has ended as it should.
        backoff: Delays after failures. After a run that was longer than the longest delay, they start from the first.
        on_failure: Receives the text and the delay.
        wait_for_need: Returns when the next run is needed.
    """
    delay, now = backoff.first, asyncio.get_running_loop().time
    while True:
        if wait_for_need is not None:
            await wait_for_need()
        started = now()
        error = await run()
        if now() - started > backoff.longest:
            delay = backoff.first
        if error:
            on_failure(error, delay)
            await asyncio.sleep(delay)
            delay = min(2 * delay, backoff.longest)
