"""Publishes the log lines of a node's tasks: one stream to the manager for each subscription."""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any, Protocol

import grpc

from swarmlab import api
from swarmlab.api.wire import to_bytes
from swarmlab.control_plane.agent.exec import LogOptions, TaskRecord
from swarmlab.control_plane.agent.exec import TaskLogLine as Line
from swarmlab.edges.loop_driver import cancel_and_wait

_log = logging.getLogger(__name__)

PUBLISH = "/docker.swarmkit.v1.LogBroker/PublishLogs"
#: Bytes of log lines that one task may publish per second.
BYTES_PER_SECOND = 10_000_000
#: Bytes of log lines in one message. A manager accepts four times as many.
MESSAGE_BYTES = 1 << 20
#: Most lines in one message.
MAX_BATCH = 200

#: Time from a change of any task until a subscription looks for new tasks. Each looks at all of them.
LOOK_SECONDS = 0.3


class NodeLogSource(Protocol):
    """The tasks of a node and their log lines."""

    def task_records(self) -> Sequence[TaskRecord]:
        """Return the node's tasks with their latest status."""

    def subscribe(self, changed: Callable[[], None]) -> Callable[[], None]:
        """Call `changed` whenever `task_records` changes. Return the function that ends this."""

    def logs(self, task_id: api.TaskId, options: LogOptions) -> AsyncIterator[Line]:
        """Yield the selected lines of a task. Raises a `SwarmlabError` if they cannot be read."""


class LogPublisher:
    """Handles the log subscriptions of one connection to a manager.

    Args:
        channel: The connection.
        node_tasks: The node's tasks.
        group: Runs the publishing tasks. An unexpected exception ends it.
    """

    def __init__(self, channel: grpc.aio.Channel, node_tasks: NodeLogSource, group: asyncio.TaskGroup) -> None:
        self._channel = channel
        self._node_tasks = node_tasks
        self._group = group
        #: {subscription: (its publishing task, event that is set when the manager closes it)}
        self._open: dict[str, tuple[asyncio.Task[None], asyncio.Event]] = {}

    def on_subscription(self, message: api.SubscriptionMessage) -> None:
        known = self._open.get(message.id)
        if message.close:
            if known is not None:
                known[1].set()
            return
        if known is not None:
            return
        closed = asyncio.Event()
        task = self._group.create_task(self._publish(message, closed), name=f"publish {message.id}")
        self._open[message.id] = task, closed
        task.add_done_callback(lambda _: self._open.pop(message.id, None))

    def close(self) -> None:
        """Cancel all subscriptions, after the connection has ended."""
        for task, _ in self._open.values():
            task.cancel()

    async def _publish(self, subscription: api.SubscriptionMessage, closed: asyncio.Event) -> None:
        stream = _PublishCall(self._channel, subscription.id)
        try:
            await _LogReaders(self._node_tasks, subscription, stream, closed).run()
            await stream.end()
        except grpc.aio.AioRpcError as error:
            # The reader or the connection is gone. The session reports a lost connection.
            _log.info(
                "publish_ended subscription=%s code=%s error=%s", subscription.id, error.code().name, error.details()
            )
        finally:
            stream.cancel()


class _PublishCall:
    """The gRPC call that sends the lines of one subscription."""

    def __init__(self, channel: grpc.aio.Channel, subscription_id: str) -> None:
        self._id = subscription_id
        self._call = channel.stream_unary(PUBLISH)()
        #: grpc accepts one write at a time.
        self._writing = asyncio.Lock()

    async def write(self, lines: Sequence[api.LogMessage]) -> None:
        """Send lines when the manager is ready for them. Raises the error with which the manager ended the call."""
        message = to_bytes(api.PublishLogsMessage(subscription_id=self._id, messages=tuple(lines)))
        async with self._writing:
            try:
                await self._call.write(message)
            except asyncio.InvalidStateError:
                await self._call  # the call has ended, and this raises the reason
                raise

    async def end(self) -> None:
        """Send the closing message and wait for the manager's response."""
        async with self._writing:
            try:
                await self._call.write(to_bytes(api.PublishLogsMessage(subscription_id=self._id, close=True)))
                await self._call.done_writing()
            except asyncio.InvalidStateError:
                pass  # the manager ended the call first; its status is the result below
            await self._call

    async def wait_closed(self) -> None:
        """Wait until the manager ends the call."""
        await self._call.code()

    def cancel(self) -> None:
        self._call.cancel()


class _LogReaders:
    """One reader for each selected task; with `follow`, also for tasks that start later."""

    def __init__(
        self,
        node_tasks: NodeLogSource,
        subscription: api.SubscriptionMessage,
        stream: _PublishCall,
        closed: asyncio.Event,
    ) -> None:
        self._node_tasks = node_tasks
        self._selector = subscription.selector or api.LogSelector()
        self._options = subscription.options or api.LogSubscriptionOptions()
        self._stream = stream
        self._closed = closed
        self._known: set[api.TaskId] = set()
        self._readers: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Run until all lines are read or the subscription is closed. Raises the error of an ended call."""
        changed = asyncio.Event()
        loop, looks_at = asyncio.get_running_loop(), 0.0

        def look_soon() -> None:
            nonlocal looks_at
            if loop.time() >= looks_at:
                looks_at = loop.time() + LOOK_SECONDS
                loop.call_at(looks_at, changed.set)

        unsubscribe = self._node_tasks.subscribe(look_soon)
        ends = [asyncio.create_task(end) for end in (self._closed.wait(), self._stream.wait_closed())]
        try:
            while not any(end.done() for end in ends):
                changed.clear()
                self._start_readers()
                if not self._readers and (not self._options.follow or self._have_ended()):
                    return
                woken = asyncio.create_task(changed.wait())
                try:
                    await asyncio.wait((*self._readers, *ends, woken), return_when=asyncio.FIRST_COMPLETED)
                finally:
                    woken.cancel()
                self._remove_finished()
        finally:
            unsubscribe()
            await cancel_and_wait(*ends, *self._readers)

    def _have_ended(self) -> bool:
        """Return whether the selected tasks were all read to their end. Services and nodes may get new ones."""
        if not self._known or self._selector.service_ids or self._selector.node_ids:
            return False
        states = [
            record.status.state
            for record in self._node_tasks.task_records()
            if record.task.id in self._selector.task_ids
        ]
        return all(state > api.TaskState.RUNNING for state in states)

    def _start_readers(self) -> None:
        if self._known and not self._options.follow:
            return
        for task, status in ((record.task, record.status) for record in self._node_tasks.task_records()):
            # A starting task may run already, and wait for its health check.
            if task.id in self._known or status.state < api.TaskState.STARTING or not is_selected(task, self._selector):
                continue
            self._known.add(task.id)
            self._readers.add(asyncio.create_task(self._read(task), name=f"read {task.id}"))

    def _remove_finished(self) -> None:
        """Remove the readers that have ended. Raises their unexpected exceptions, and the end of the call."""
        for task in [task for task in self._readers if task.done()]:
            self._readers.discard(task)
            task.result()

    async def _read(self, task: api.Task) -> None:
        """Publish the lines of a task. While it does not run yet, its log ends at once, and is read again."""
        try:
            is_starting = self._is_starting(task.id)
            while not await self._publish_lines(task) and is_starting and self._options.follow:
                await asyncio.sleep(LOOK_SECONDS)
                is_starting = self._is_starting(task.id)
        except api.SwarmlabError as error:
            # The others continue. Only the node's own log shows this failure.
            _log.warning("publish_reader_ended task=%s error=%s", task.id, error)

    def _is_starting(self, task_id: api.TaskId) -> bool:
        records = self._node_tasks.task_records()
        return any(record.task.id == task_id and record.status.state == api.TaskState.STARTING for record in records)

    async def _publish_lines(self, task: api.Task) -> bool:
        """Publish the lines of a task until its log ends. Return whether there were any."""
        rate_limit = _ByteRateLimit(BYTES_PER_SECOND)
        lines = lines_of(task, partial(self._node_tasks.logs, task.id), self._options)
        has_lines = False
        async with aclosing(batch_lines(lines)) as batches:
            async for batch in batches:
                has_lines = True
                for message in _messages(batch):
                    await rate_limit.spend(sum(len(line.data) for line in message))
                    await self._stream.write(message)
        return has_lines


def _messages(lines: Sequence[api.LogMessage]) -> list[list[api.LogMessage]]:
    """Split the lines into messages of a size that a manager accepts."""
    messages: list[list[api.LogMessage]] = []
    free_bytes = 0
    for line in lines:
        if not messages or len(line.data) > free_bytes:
            messages.append([])
            free_bytes = MESSAGE_BYTES
        messages[-1].append(line)
        free_bytes -= len(line.data)
    return messages


async def batch_lines(lines: AsyncIterator[api.LogMessage]) -> AsyncGenerator[list[api.LogMessage]]:
    """Yield the lines in batches of those that are available at once: a message per line would be too expensive."""

    async def read_next() -> api.LogMessage | None:
        return await anext(lines, None)

    # Not a TaskGroup: closing a generator at its `yield` would raise an exception group.
    next_line = asyncio.create_task(read_next())
    try:
        while (line := await next_line) is not None:
            batch = [line]
            next_line = asyncio.create_task(read_next())
            await asyncio.sleep(0)  # It runs until it first waits.
            while len(batch) < MAX_BATCH and _has_line(next_line):
                batch.append(next_line.result())  # type: ignore[arg-type]  # `_has_line` has checked it
                next_line = asyncio.create_task(read_next())
                await asyncio.sleep(0)
            yield batch
    finally:
        next_line.cancel()
        await asyncio.wait((next_line,))
        await lines.aclose()  # type: ignore[attr-defined]  # sources are generators


def _has_line(next_line: asyncio.Task[Any]) -> bool:
    """Return whether a line has arrived. The end or an error is handled after the present batch."""
    return (
        next_line.done()
        and not next_line.cancelled()
        and next_line.exception() is None
        and next_line.result() is not None
    )


class _ByteRateLimit:
    """Limits the bytes per second, with a burst of one second."""

    def __init__(self, per_second: int) -> None:
        self._per_second = per_second
        self._due = 0.0

    async def spend(self, count: int) -> None:
        """Wait until `count` more bytes may be sent."""
        now = asyncio.get_running_loop().time()
        self._due = max(now, self._due) + count / self._per_second
        if self._due > now + 1:
            await asyncio.sleep(self._due - now - 1)


async def lines_of(
    task: api.Task, read: Callable[[LogOptions], AsyncIterator[Line]], options: api.LogSubscriptionOptions
) -> AsyncGenerator[api.LogMessage]:
    """Yield the selected lines of one task, each with its context. `read` yields them without."""
    context = api.LogContext(service_id=task.service_id, node_id=task.node_id, task_id=task.id)
    skip = max(0, options.tail)
    tail = None if options.tail >= 0 else -options.tail - 1
    lines = read(LogOptions(streams=options.streams, follow=options.follow, tail=tail, since=options.since))
    try:
        async for line in lines:
            if skip:
                skip -= 1
                continue
            yield api.LogMessage(
                context=context,
                timestamp=line.timestamp,
                stream=line.stream,
                data=line.data,
                attrs=tuple(api.LogAttr(key, value) for key, value in line.attrs),
            )
    finally:
        await lines.aclose()  # type: ignore[attr-defined]  # readers are generators


def is_selected(task: api.Task, selector: api.LogSelector) -> bool:
    """Return whether the selector selects that task."""
    return task.id in selector.task_ids or task.service_id in selector.service_ids or task.node_id in selector.node_ids
