"""Log lines of a worker's tasks, published to a manager over real gRPC."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from msgspec.structs import replace
from support.waiting import PATIENCE_SECONDS
from worker_fakes import OUT, V1, FakeTaskRuntime, ScriptedManager

from swarmlab.api import (
    Instant,
    ListenSubscriptionsRequest,
    LogMessage,
    LogSelector,
    LogSubscriptionOptions,
    NodeId,
    PublishLogsMessage,
    PublishLogsResponse,
    ServiceId,
    SessionRequest,
    SubscriptionMessage,
    Task,
    TaskId,
    TaskState,
    TaskStatus,
    last_lines,
)
from swarmlab.api.wire import from_bytes, to_bytes
from swarmlab.control_plane.agent.exec import TaskLogLine as Line
from swarmlab.control_plane.agent.exec import TaskRecord


class Broker(ScriptedManager):
    """A manager that sends subscriptions and stores the published lines."""

    def __init__(self, path: Any) -> None:
        super().__init__(path)
        self.subscriptions: asyncio.Queue[SubscriptionMessage] = asyncio.Queue()
        self.published: asyncio.Queue[PublishLogsMessage] = asyncio.Queue()
        self.ended: asyncio.Queue[int] = asyncio.Queue()
        self.greets("m:1")
        self.methods[f"/{V1}.LogBroker/ListenSubscriptions"] = grpc.unary_stream_rpc_method_handler(self._listen)
        self.methods[f"/{V1}.LogBroker/PublishLogs"] = grpc.stream_unary_rpc_method_handler(self._publish)
        self.machine = self.node_tasks = FakeTaskRuntime("w", self.remotes, self.channel)

    async def _listen(self, data: bytes, _: Any) -> AsyncIterator[bytes]:
        assert from_bytes(ListenSubscriptionsRequest, data) == ListenSubscriptionsRequest()
        while True:
            yield to_bytes(await self.subscriptions.get())

    async def _publish(self, requests: AsyncIterator[bytes], context: Any) -> bytes:
        count = 0
        async for request in requests:
            message = from_bytes(PublishLogsMessage, request)
            if message.subscription_id == "unwelcome":
                await context.abort(grpc.StatusCode.NOT_FOUND, "no such subscription")
            self.published.put_nowait(message)
            count += 1
        self.ended.put_nowait(count)
        return to_bytes(PublishLogsResponse())

    async def message(self) -> PublishLogsMessage:
        async with asyncio.timeout(PATIENCE_SECONDS):
            return await self.published.get()

    async def end(self) -> int:
        async with asyncio.timeout(PATIENCE_SECONDS):
            return await self.ended.get()


@pytest.fixture
async def broker(short_path):
    made = Broker(short_path / "m.sock")
    async with made.serving() as link:
        link.send(SessionRequest(), 1)
        await made.next()
        yield made


def a_kept(name: str, state: TaskState = TaskState.RUNNING, service: str = "web") -> TaskRecord:
    task = Task(id=TaskId(name), service_id=ServiceId(service), node_id=NodeId("w"))
    return TaskRecord(task, TaskStatus(state=state))


def a_line(text: str, at: int = 1) -> Line:
    return Line(timestamp=Instant(at), stream=OUT, data=text.encode(), attrs=(("k", "v"),))


def wanted(name: str = "s1", **options: Any) -> SubscriptionMessage:
    return SubscriptionMessage(
        id=name, selector=LogSelector(service_ids=(ServiceId("web"),)), options=LogSubscriptionOptions(**options)
    )


async def test_lines_that_are_there(broker):
    """The selected tasks that have started publish their lines; then the node closes the subscription."""
    ended, early = a_kept("t2", TaskState.COMPLETE), a_kept("t3", TaskState.PREPARING)
    for kept in (a_kept("t1"), ended, early, a_kept("t4", service="db")):
        broker.machine.keep(kept)
        broker.machine.lines[kept.task.id] = [a_line(f"{kept.task.id}\n")]
    broker.subscriptions.put_nowait(wanted())
    messages = [await broker.message() for _ in range(3)]
    lines = sorted((line for message in messages for line in message.messages), key=lambda line: line.data)
    assert [line.data for line in lines] == [b"t1\n", b"t2\n"]
    assert lines[0] == LogMessage(
        context=replace(lines[0].context, service_id=ServiceId("web"), node_id=NodeId("w"), task_id=TaskId("t1")),
        timestamp=Instant(1),
        stream=OUT,
        data=b"t1\n",
        attrs=lines[0].attrs,
    )
    assert [(attr.key, attr.value) for attr in lines[0].attrs] == [("k", "v")]
    assert messages[-1] == PublishLogsMessage(subscription_id="s1", close=True)
    assert await broker.end() == 3


async def test_the_tail_is_that_of_the_protocol(broker):
    """-(n+1) is the last n lines."""
    broker.machine.keep(a_kept("t1"))
    broker.machine.lines[TaskId("t1")] = [a_line(text) for text in "abcd"]
    broker.subscriptions.put_nowait(wanted(tail=last_lines(2)))
    assert [line.data for line in (await broker.message()).messages] == [b"c", b"d"]


async def test_lines_that_follow(broker):
    """Tasks that start later are added, until the manager closes the subscription."""
    broker.machine.lines[TaskId("t1")] = [a_line("one")]
    broker.machine.lines[TaskId("t2")] = [a_line("two")]
    broker.machine.keep(a_kept("t1"))
    broker.subscriptions.put_nowait(wanted(follow=True))
    assert (await broker.message()).messages[0].data == b"one"
    broker.machine.keep(a_kept("t2", TaskState.STARTING))
    broker.machine.keep(a_kept("t2"))
    assert (await broker.message()).messages[0].data == b"two"
    broker.subscriptions.put_nowait(SubscriptionMessage(id="s1", close=True))
    assert (await broker.message()).close
    assert await broker.end() == 3
    assert broker.machine._followers == []


async def test_a_node_without_such_tasks(broker):
    """It closes the subscription at once."""
    broker.subscriptions.put_nowait(wanted())
    assert await broker.message() == PublishLogsMessage(subscription_id="s1", close=True)


async def test_a_task_whose_lines_cannot_be_had(broker):
    """The lines of the others are still published."""
    broker.machine.keep(a_kept("t1"))
    broker.machine.keep(a_kept("t2"))
    broker.machine.lines[TaskId("t2")] = [a_line("two")]
    broker.subscriptions.put_nowait(wanted())
    assert (await broker.message()).messages[0].data == b"two"
    assert (await broker.message()).close


async def test_many_lines_come_in_messages_that_a_manager_takes(broker):
    """No message is larger than a manager accepts."""
    broker.machine.keep(a_kept("t1"))
    broker.machine.lines[TaskId("t1")] = [a_line("x" * 700_000) for _ in range(6)]
    broker.subscriptions.put_nowait(wanted())
    sizes = []
    while not (message := await broker.message()).close:
        sizes.append([len(line.data) for line in message.messages])
    assert sizes == [[700_000]] * 6


async def test_a_subscription_that_the_manager_ends(broker):
    """The session and other subscriptions continue."""
    broker.machine.keep(a_kept("t1"))
    broker.machine.lines[TaskId("t1")] = [a_line("one")]
    broker.subscriptions.put_nowait(wanted("unwelcome", follow=True))
    broker.subscriptions.put_nowait(wanted("s2"))
    assert (await broker.message()).subscription_id == "s2"
    assert (await broker.message()).close
    assert broker.received.empty()


async def test_a_worker_that_stops(broker):
    """Subscriptions with `follow` end with the connection."""
    broker.machine.keep(a_kept("t1"))
    broker.machine.lines[TaskId("t1")] = [a_line("one")]
    broker.subscriptions.put_nowait(wanted(follow=True))
    assert (await broker.message()).messages
