"""A worker and its managers over real gRPC: with the real dispatcher, and with scripted managers."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from managers_harness import ManagerFixture, running_managers
from worker_fakes import V1, FakeTaskRuntime, ScriptedManager, remotes

from swarmlab.api import (
    AssignmentsRequest,
    Changes,
    ContainerSpec,
    Create,
    EngineDescription,
    ExecutorError,
    Forbidden,
    HeartbeatRequest,
    HeartbeatResponse,
    InvalidSpec,
    NodeDescription,
    NodeId,
    NodeState,
    NotFound,
    Precondition,
    ServiceId,
    SessionMessage,
    SessionRequest,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    seconds,
)
from swarmlab.api.wire import to_bytes
from swarmlab.edges.grpc.remotes import Remotes
from swarmlab.edges.tls.security_config import SecurityConfig

# With real managers


@pytest.fixture
async def three(short_path):
    """Run a leader and two followers with the worker w."""
    async with running_managers(short_path, "m1", "m2", "m3") as made:
        made[0].cluster.admit("w")
        yield made


def a_machine(stations_: list[ManagerFixture], *known: ManagerFixture, node_id: str = "w") -> FakeTaskRuntime:
    security = SecurityConfig(stations_[0].cluster.credentials(node_id))
    return FakeTaskRuntime(node_id, remotes(*(manager.addr for manager in known)), security.channel)


def assign(manager: ManagerFixture, name: str) -> None:
    task = Task(
        id=TaskId(name),
        service_id=ServiceId("web"),
        node_id=NodeId("w"),
        spec=TaskSpec(container=ContainerSpec(image="web")),
        status=TaskStatus(state=TaskState.ASSIGNED),
        desired_state=TaskState.RUNNING,
    )
    manager.cluster.plane.commit(Changes.atomic(Create(task)))


def state_of(manager: ManagerFixture, name: str) -> TaskState:
    return manager.cluster.plane.view.task(TaskId(name)).status.state


def node_state(manager: ManagerFixture) -> NodeState:
    return manager.cluster.plane.view.node(NodeId("w")).status.state


async def test_a_task_over_grpc(three):
    """The assigned task runs on the worker, and its status reaches the store."""
    leader = three[0]
    async with a_machine(three, leader) as machine:
        await leader.until(lambda: node_state(leader) is NodeState.READY)
        assign(leader, "t1")
        await leader.until(lambda: state_of(leader, "t1") is TaskState.RUNNING)
        assert machine.kept[TaskId("t1")].status.state is TaskState.RUNNING
        assert machine.link.manager.addr == leader.addr
    await leader.until(lambda: node_state(leader) is NodeState.DISCONNECTED)
    assert leader.gone == ["w"]


async def test_the_list_of_managers_comes_with_the_session(three):
    """A worker that had one follower's address has all addresses after that."""
    leader, follower, _ = three
    async with a_machine(three, follower) as machine:
        await leader.until(lambda: node_state(leader) is NodeState.READY)
        await machine.until(lambda: machine.happened("session-opened"))
        assert [peer.addr for peer in machine.remotes.peers] == sorted(one.addr for one in three)
        assert machine.link.manager.addr == follower.addr


async def test_a_worker_whose_manager_goes_away(three):
    """It connects to another one, and no task is started a second time."""
    leader, second, _ = three
    async with a_machine(three, leader) as machine:
        await leader.until(lambda: node_state(leader) is NodeState.READY)
        assign(leader, "t1")
        await leader.until(lambda: state_of(leader, "t1") is TaskState.RUNNING)
        await leader.stop()
        second.lead()
        await machine.until(lambda: len(machine.happened("session-opened")) > 1)
        await second.until(lambda: node_state(second) is NodeState.READY)
        assert machine.link.manager.addr != leader.addr
        assert state_of(second, "t1") is TaskState.RUNNING
        starts = [fields for fields in machine.happened("task-changed") if fields.get("to") == "STARTING"]
        assert len(starts) <= 1


async def test_a_leader_that_resigns(three):
    """The next session is with the new leader, through any manager."""
    leader, second, _ = three
    async with a_machine(three, leader) as machine:
        await machine.until(lambda: machine.happened("session-opened"))
        leader.resign()
        second.lead()
        await machine.until(lambda: len(machine.happened("session-opened")) == 2)
        assert machine.happened("session-lost")[0]["error"].startswith("NotLeader")


@pytest.mark.parametrize("names", [["renamed"], ["first", "second", "renamed"]])
async def test_a_changed_description(three, names):
    """The session is reopened with its old id and the same manager, which never misses the node."""
    leader = three[0]
    async with a_machine(three, leader) as machine:
        await machine.until(lambda: machine.happened("session-opened"))
        before = machine.link.manager
        for name in names:
            machine.description = NodeDescription(hostname=name)
            machine.describe()
        await machine.until(lambda: len(machine.happened("session-opened")) == 2)
        one, two = machine.happened("session-opened")
        assert (one["session"], before) == (two["session"], machine.link.manager)
        assert machine.happened("session-lost") == []
        await leader.until(
            lambda: leader.cluster.plane.view.node(NodeId("w")).description == NodeDescription(hostname="renamed")
        )
        assert leader.gone == []
    await leader.until(lambda: leader.gone == ["w"])


async def test_long_texts_of_a_worker_are_cut(three):
    """The store would keep them, and each list of nodes and tasks would show them."""
    leader = three[0]
    async with a_machine(three, leader) as machine:
        await machine.until(lambda: machine.happened("session-opened"))
        long = "x" * 5000
        engine = EngineDescription(engine_version=long, labels={"disk": long})
        machine.description = NodeDescription(hostname=long, engine=engine)
        machine.describe()
        await leader.until(lambda: leader.cluster.plane.view.node(NodeId("w")).description.engine)
        found = leader.cluster.plane.view.node(NodeId("w")).description
        cut = "x" * 4095 + "…"
        assert found.hostname == "x" * 254 + "…"
        assert found.engine == EngineDescription(engine_version=cut, labels={"disk": cut})
        machine.failure = ExecutorError(long)
        assign(leader, "t1")
        await leader.until(lambda: state_of(leader, "t1") is TaskState.REJECTED)
        assert leader.cluster.plane.view.task(TaskId("t1")).status.err == cut


async def test_a_node_that_was_removed(three):
    """Its certificate is rejected, and it continues to retry."""
    leader = three[0]
    leader.cluster.blocked.add(NodeId("w"))
    async with a_machine(three, *three) as machine:
        await machine.until(lambda: machine.happened("session-lost"))
        assert machine.happened("session-lost")[0]["error"].startswith("Forbidden")
        assert leader.received == []


# With scripted managers


@pytest.fixture
def script(short_path):
    return ScriptedManager(short_path / "m.sock")


async def test_no_manager_is_known(script):
    """The agent receives the error like any other, after its current step."""
    script.remotes = Remotes(random.Random(3), (), script.kept.append)
    async with script.serving() as link:
        link.send(SessionRequest(), 1)
        assert script.received.empty()
        error, call = await script.next()
    assert (type(error), call) == (Precondition, 1)


async def test_calls_without_a_session(script):
    """Calls after a lost connection are answered with the disconnect."""
    async with script.serving() as link:
        link.send(HeartbeatRequest("s"), 4)
        assert await script.next() == ("disconnected", 0)


async def test_a_manager_that_ends_the_session(script):
    """The end of a stream is an error, even without one."""

    async def session(_: bytes, __: Any) -> AsyncIterator[bytes]:
        yield to_bytes(SessionMessage(session_id="s"))

    script.methods[f"/{V1}.Dispatcher/Session"] = grpc.unary_stream_rpc_method_handler(session)
    async with script.serving() as link:
        link.send(SessionRequest(), 1)
        assert await script.next() == (SessionMessage(session_id="s"), 1)
        error, call = await script.next()
        assert (type(error), call, link.manager) == (Precondition, 1, None)


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (grpc.StatusCode.NOT_FOUND, NotFound),
        (grpc.StatusCode.INVALID_ARGUMENT, InvalidSpec),
        (grpc.StatusCode.PERMISSION_DENIED, Forbidden),
        (grpc.StatusCode.UNAVAILABLE, None),
        (grpc.StatusCode.CANCELLED, None),
    ],
)
async def test_codes_become_errors_of_the_tree(script, code, expected):
    """An error of a heartbeat ends the session; one of the connection ends the connection."""
    script.greets("m:1")

    async def beat(_: bytes, context: Any) -> bytes:
        await context.abort(code, "so it is")

    script.methods[f"/{V1}.Dispatcher/Heartbeat"] = grpc.unary_unary_rpc_method_handler(beat)
    async with script.serving() as link:
        link.send(SessionRequest(), 1)
        await script.next()
        link.send(HeartbeatRequest("s"), 2)
        message, call = await script.next()
        assert (message, call) == ("disconnected", 0) if expected is None else (type(message), call) == (expected, 2)
        assert script.received.empty()


@pytest.mark.parametrize("data", [b"\xff", b"\x0a\x09s", b"\x0b"])
async def test_answers_that_are_no_messages(script, data):
    """They end only the session."""

    async def session(_: bytes, __: Any) -> AsyncIterator[bytes]:
        yield data

    script.methods[f"/{V1}.Dispatcher/Session"] = grpc.unary_stream_rpc_method_handler(session)
    async with script.serving() as link:
        link.send(SessionRequest(), 1)
        error, call = await script.next()
    assert (type(error), call) == (InvalidSpec, 1)


async def test_a_new_session_ends_every_earlier_call(script):
    """Responses to old calls are dropped, and their connection is closed."""
    script.greets("m:1", "m:2")
    ended = asyncio.Event()

    async def assignments(_: bytes, __: Any) -> AsyncIterator[bytes]:
        try:
            await asyncio.get_running_loop().create_future()
            yield b""
        finally:
            ended.set()

    script.methods[f"/{V1}.Dispatcher/Assignments"] = grpc.unary_stream_rpc_method_handler(assignments)
    async with script.serving() as link:
        link.send(SessionRequest(), 1)
        await script.next()
        link.send(AssignmentsRequest("s"), 2)
        link.send(SessionRequest(session_id="s"), 3)
        greeting, call = await script.next()
        assert (greeting.session_id, call) == ("s", 3)
        assert script.received.empty()
        assert script.calls == ["m:1", "m:1"]
    assert [[peer.addr for peer in kept] for kept in script.kept] == [["m:1", "m:2"]]


@pytest.mark.parametrize("faults", ["hangs", "refuses", "greets", "hangs refuses greets"])
async def test_each_manager_is_tried_before_one_is_tried_again(script, faults):
    """One that greets fails after that. The agent gives up one that hangs by its next request."""
    addresses = [f"m:{number}" for number in range(5)]
    script.remotes = remotes(*addresses)
    async with script.serving() as link:
        for call, fault in zip(range(1, 16), itertools.cycle(faults.split())):
            script.methods.clear()
            if fault == "greets":
                script.greets(*addresses)
            link.send(SessionRequest(), call)
            if fault != "hangs":
                await script.next()
            if fault == "greets":
                link.send(HeartbeatRequest("s"), 100 + call)
                await script.next()
    assert (sorted(script.calls[:5]), script.calls) == (addresses, script.calls[:5] * 3)


async def test_a_manager_without_a_log_broker(script):
    """It is used for everything else."""
    script.greets("m:1")
    script.node_tasks = FakeTaskRuntime("w", script.remotes, script.channel)

    async def beat(_: bytes, __: Any) -> bytes:
        return to_bytes(HeartbeatResponse(seconds(1)))

    script.methods[f"/{V1}.Dispatcher/Heartbeat"] = grpc.unary_unary_rpc_method_handler(beat)
    async with script.serving() as link:
        link.send(SessionRequest(), 1)
        await script.next()
        for call in range(2, 12):
            link.send(HeartbeatRequest("s"), call)
            assert await script.next() == (HeartbeatResponse(seconds(1)), call)


async def test_a_log_broker_that_ends_its_stream(script):
    """Any other end of the subscriptions ends the session, as in stock workers."""
    script.greets("m:1")
    script.node_tasks = FakeTaskRuntime("w", script.remotes, script.channel)

    async def listen(_: bytes, context: Any) -> AsyncIterator[bytes]:
        await context.abort(grpc.StatusCode.ABORTED, "stopping")
        yield b""

    script.methods[f"/{V1}.LogBroker/ListenSubscriptions"] = grpc.unary_stream_rpc_method_handler(listen)
    async with script.serving() as link:
        link.send(SessionRequest(), 1)
        await script.next()
        assert await script.next() == ("disconnected", 0)
        assert link.manager is None
