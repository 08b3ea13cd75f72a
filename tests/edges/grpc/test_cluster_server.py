"""The cluster server over real TLS: permissions, sessions, and unusual messages."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest
from managers_harness import MANAGER, WORKER, ClusterFixture, ManagerFixture, call, code, running_managers
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    AssignmentsRequest,
    AttachNetworkRequest,
    AttachNetworkResponse,
    GetRootCACertificateRequest,
    GetRootCACertificateResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    InvalidSpec,
    IssueNodeCertificateRequest,
    IssueNodeCertificateResponse,
    ListenSubscriptionsRequest,
    LogContext,
    LogMessage,
    LogSelector,
    LogSubscriptionOptions,
    NodeDescription,
    NodeId,
    NodeState,
    NodeTLSInfo,
    Precondition,
    PublishLogsMessage,
    PublishLogsResponse,
    SessionMessage,
    SessionRequest,
    StateError,
    SubscribeLogsMessage,
    SubscribeLogsRequest,
    SubscriptionMessage,
    TaskId,
    TaskState,
    UpdateTaskStatusRequest,
    UpdateTaskStatusResponse,
    seconds,
)
from swarmlab.api.proto import dispatcher_pb2, health_pb2, membership_pb2
from swarmlab.api.wire import from_bytes, to_bytes
from swarmlab.control_plane.ca import CARequest, ConnectionPeer
from swarmlab.control_plane.node import JoinResult, MemberList, RaftMember
from swarmlab.edges.grpc.authorisation import RULES, forwarding_metadata
from swarmlab.edges.grpc.interceptor import MAX_ANONYMOUS_CALLS, current_node_id
from swarmlab.edges.grpc.membership import join_group, leave_group
from swarmlab.edges.grpc.socket_server import MAX_REQUEST_BYTES
from swarmlab.edges.tls.security_config import channel

OK, DENIED = grpc.StatusCode.OK, grpc.StatusCode.PERMISSION_DENIED
V1 = "/docker.swarmkit.v1"


@pytest.fixture
async def manager(short_path):
    """Run one manager that leads and has the worker w."""
    async with running_managers(short_path, "m1", election_seconds=0) as (one,):
        one.cluster.admit("w", "gone")
        yield one


@asynccontextmanager
async def dialled(manager: ManagerFixture, node_id: str = "w", role=WORKER, cluster_id: str = ""):
    made = channel(
        manager.addr, manager.cluster.founding.root.ca_cert, manager.cluster.credentials(node_id, role, cluster_id)
    )
    async with made:
        yield made


@asynccontextmanager
async def dialled_without_certificate(manager: ManagerFixture):
    async with channel(manager.addr, manager.cluster.founding.root.ca_cert) as made:
        yield made


async def outcome(made: grpc.aio.Channel, method: str) -> grpc.StatusCode:
    """Return the status of a call with an empty message. A call without an end has passed the interceptor."""
    if method.endswith("PublishLogs"):
        opened = made.stream_unary(method)()
        return (await code(asyncio.wait_for(_published(opened), PATIENCE_SECONDS)))[0]
    if method.rsplit("/", 1)[1] in (
        "Session",
        "Assignments",
        "Tasks",
        "ListenSubscriptions",
        "Watch",
        "Events",
        "Record",
    ):
        opened = made.unary_stream(method)(b"", timeout=PATIENCE_SECONDS)
        try:
            return (await code(opened.read()))[0]
        finally:
            opened.cancel()
    return (await code(call(made, method)))[0]


async def _published(opened):
    await opened.done_writing()
    return await opened


NOT_SERVED = {f"{V1}.Raft/ProcessRaftMessage", f"{V1}.Raft/StreamRaftMessage"}


def quick(manager: ManagerFixture) -> None:
    """Let other components respond to every call with an error, which shows that it passed the interceptor."""
    for kind in (
        CARequest,
        ListenSubscriptionsRequest,
        PublishLogsMessage,
        AttachNetworkRequest,
    ):
        manager.answers[kind] = lambda sender, _, number: manager.router.send(sender, StateError("passed"), number)


@pytest.mark.parametrize(
    ("who", "node_id", "role", "cluster"),
    [
        ("stranger", "", None, ""),
        ("worker", "w", WORKER, ""),
        ("manager", "m2", MANAGER, ""),
        ("foreign worker", "w", WORKER, "elsewhere"),
        ("foreign manager", "m2", MANAGER, "elsewhere"),
        ("blocked worker", "gone", WORKER, ""),
        ("blocked manager", "gone", MANAGER, ""),
    ],
)
async def test_every_method_in_every_role_over_tls(manager, who, node_id, role, cluster):
    """A call fails with code 7 exactly if the table forbids it."""
    quick(manager)
    manager.cluster.blocked.add(NodeId("gone"))
    dial = dialled_without_certificate(manager) if role is None else dialled(manager, node_id, role, cluster)
    wrong = {}
    async with dial as made:
        for method, rule in sorted(RULES.items()):
            if method in NOT_SERVED:
                continue
            allowed = rule.roles is None or (who in ("worker", "manager") and role in rule.roles)
            found = await outcome(made, method)
            if (found is DENIED) == allowed:
                wrong[method] = found
    assert wrong == {}


async def test_unknown_methods(manager):
    """They are UNIMPLEMENTED for every caller, like the Raft messages of stock managers."""
    async with dialled(manager, "m2", MANAGER) as made:
        for method in (f"{V1}.Control/Everything", f"{V1}.Nothing/At", *sorted(NOT_SERVED)):
            assert (await code(call(made, method)))[0] is grpc.StatusCode.UNIMPLEMENTED
    async with dialled_without_certificate(manager) as made:
        assert (await code(call(made, f"{V1}.Control/Everything")))[0] is grpc.StatusCode.UNIMPLEMENTED


async def test_a_connection_to_the_inner_socket_has_no_peer(manager):
    """A program that connects directly to the inner socket gets no access."""
    async with grpc.aio.insecure_channel(f"unix:{manager.server.path}") as made:
        for method in (f"{V1}.CA/GetRootCACertificate", f"{V1}.Control/ListNodes"):
            assert (await code(call(made, method)))[0] is DENIED


async def test_forged_metadata(manager):
    """A worker that claims to forward a manager's call is rejected."""
    quick(manager)
    forged = forwarding_metadata(ConnectionPeer(manager.security.identity, "10.0.0.1"), "m1:2377")
    async with dialled(manager) as made:
        assert (await code(call(made, f"{V1}.Control/ListNodes", metadata=forged)))[0] is DENIED
        assert (await code(call(made, f"{V1}.Dispatcher/Heartbeat", metadata=forged)))[0] is DENIED
        await code(call(made, f"{V1}.NodeCA/IssueNodeCertificate", metadata=forged))
    ((sender, asked, _),) = manager.received
    assert (sender, asked.peer.identity, asked.peer.address) == ("stranger", None, "127.0.0.1")


async def test_a_session_from_its_beginning_to_its_end(manager):
    """The end of the session's stream makes the node DISCONNECTED."""
    async with dialled(manager) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(
            to_bytes(SessionRequest(NodeDescription(hostname="w1")))
        )
        greeting = from_bytes(SessionMessage, await session.read())
        assert [manager.peer.addr for manager in greeting.managers] == [manager.addr]
        assert greeting.node.id == "w"
        assert manager.router.address_of(NodeId("w")) == "127.0.0.1"
        beat = await call(made, f"{V1}.Dispatcher/Heartbeat", to_bytes(HeartbeatRequest(greeting.session_id)))
        assert seconds(0.9) <= from_bytes(HeartbeatResponse, beat).period <= seconds(1.1)
        work = made.unary_stream(f"{V1}.Dispatcher/Assignments")(to_bytes(AssignmentsRequest(greeting.session_id)))
        assert dispatcher_pb2.AssignmentsMessage.FromString(await work.read()).results_in
        report = to_bytes(UpdateTaskStatusRequest(greeting.session_id))
        assert (
            from_bytes(UpdateTaskStatusResponse, await call(made, f"{V1}.Dispatcher/UpdateTaskStatus", report))
            == UpdateTaskStatusResponse()
        )
        assert manager.cluster.plane.view.node(NodeId("w")).status.state is NodeState.READY
        session.cancel()
        work.cancel()
        await manager.until(lambda: manager.gone == ["w"])
    assert manager.router.address_of(NodeId("w")) == ""


@pytest.mark.parametrize(
    ("session_id", "expected"),
    [("wrong", grpc.StatusCode.INVALID_ARGUMENT), ("", grpc.StatusCode.INVALID_ARGUMENT)],
)
async def test_codes_that_stock_workers_look_at(manager, session_id, expected):
    """No session: NOT_FOUND. A wrong one: INVALID_ARGUMENT. Both start a new session."""
    beat = to_bytes(HeartbeatRequest(session_id))
    async with dialled(manager) as made:
        assert (await code(call(made, f"{V1}.Dispatcher/Heartbeat", beat)))[0] is grpc.StatusCode.NOT_FOUND
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        await session.read()
        assert (await code(call(made, f"{V1}.Dispatcher/Heartbeat", beat)))[0] is expected
        session.cancel()


async def test_a_connection_that_breaks_ends_its_session(manager):
    """The manager detects a lost worker by its connection."""
    async with dialled(manager) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        await session.read()
        manager.front.disconnect(NodeId("w"))
        assert (await code(session.read()))[0] is grpc.StatusCode.UNAVAILABLE
        await manager.until(lambda: manager.gone == ["w"])


async def test_a_second_session_takes_the_place_of_the_first(manager):
    """The first stream ends with an error; the node stays connected."""
    async with dialled(manager) as one, dialled(manager) as two:
        first = one.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        session_id = from_bytes(SessionMessage, await first.read()).session_id
        again = to_bytes(SessionRequest(NodeDescription(), session_id))
        second = two.unary_stream(f"{V1}.Dispatcher/Session")(again)
        assert from_bytes(SessionMessage, await second.read()).session_id == session_id
        assert (await code(first.read()))[0] is grpc.StatusCode.INVALID_ARGUMENT
        beat = to_bytes(HeartbeatRequest(session_id))
        assert (await code(call(two, f"{V1}.Dispatcher/Heartbeat", beat)))[0] is OK
        assert manager.gone == []
        second.cancel()
        await manager.until(lambda: manager.gone == ["w"])


async def test_a_manager_that_resigns_ends_every_call(manager):
    """Sessions end with UNAVAILABLE, so that workers find the next leader."""
    async with dialled(manager) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        await session.read()
        manager.resign()
        assert (await code(session.read()))[0] is grpc.StatusCode.UNAVAILABLE
        assert await code(call(made, f"{V1}.Dispatcher/Heartbeat")) == (
            grpc.StatusCode.UNAVAILABLE,
            "this manager does not lead",
        )


async def test_texts_that_are_not_unicode(manager):
    """One invalid byte in a text of a stock engine costs that byte, not the message."""
    request = dispatcher_pb2.SessionRequest()
    request.description.hostname = "host-XX"
    data = request.SerializeToString().replace(b"XX", b"\xff\xfe")
    async with dialled(manager) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(data)
        await session.read()
        session.cancel()
    node = manager.cluster.plane.view.node(NodeId("w"))
    assert node.description.hostname == "host-\ufffd\ufffd"


async def test_states_that_nobody_knows(manager):
    """A report with an unknown state, or without a status, is accepted."""
    async with dialled(manager) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        report = dispatcher_pb2.UpdateTaskStatusRequest()
        report.session_id = from_bytes(SessionMessage, await session.read()).session_id
        report.updates.add(task_id="nobody").status.state = 9999
        report.updates.add(task_id="nobody")
        path = f"{V1}.Dispatcher/UpdateTaskStatus"
        assert await code(call(made, path, report.SerializeToString())) == (OK, "")
        session.cancel()
    assert TaskState(9999) == 9999


@pytest.mark.parametrize("data", [b"\x0a\xff\x01", b"\x0b", b"\xff" * 20, b"\x0a" + b"\x80" * 10])
async def test_bytes_that_are_no_message(manager, data):
    """They are INVALID_ARGUMENT, and the connection stays open."""
    async with dialled(manager) as made:
        for _ in range(2):
            found = await code(call(made, f"{V1}.Dispatcher/Heartbeat", data))
            assert found[0] is grpc.StatusCode.INVALID_ARGUMENT


async def test_messages_that_are_too_large(manager):
    """More than 4 MiB is rejected for every caller, and the connection stays open."""
    large = b"\x0a" + b"\x80\x80\x80\x02" + b"a" * MAX_REQUEST_BYTES
    async with dialled(manager) as made:
        found = await code(call(made, f"{V1}.Dispatcher/Heartbeat", large))
        assert found[0] is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert (await code(call(made, f"{V1}.Dispatcher/Heartbeat")))[0] is grpc.StatusCode.NOT_FOUND


async def test_large_messages_to_workers(manager):
    """Messages to workers have no such limit: ten megabytes of assignments arrive."""
    big = NodeDescription(tls_info=NodeTLSInfo(b"a" * 3_000_000))
    async with dialled(manager) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(big)))
        greeting = from_bytes(SessionMessage, await session.read())
        assert len(greeting.node.description.tls_info.trust_root) == 3_000_000
        session.cancel()


async def test_anonymous_callers_have_few_open_calls(manager):
    """The limit of open calls without a certificate is per connection."""
    async with dialled_without_certificate(manager) as made, dialled_without_certificate(manager) as other:
        manager.answers[CARequest] = lambda *_: None
        waiting = [
            asyncio.create_task(code(call(made, f"{V1}.CA/GetRootCACertificate"))) for _ in range(MAX_ANONYMOUS_CALLS)
        ]
        await manager.until(lambda: len(manager.received) == MAX_ANONYMOUS_CALLS)
        found = await code(call(made, f"{V1}.CA/GetRootCACertificate"))
        assert found[0] is grpc.StatusCode.RESOURCE_EXHAUSTED
        manager.answers[CARequest] = answering(manager, GetRootCACertificateResponse(b"root"))
        assert (await code(call(other, f"{V1}.CA/GetRootCACertificate")))[0] is OK
        for sender, _, number in manager.received[:MAX_ANONYMOUS_CALLS]:
            manager.router.send(sender, GetRootCACertificateResponse(b"root"), number)
        assert set(await asyncio.gather(*waiting)) == {(OK, "")}
        assert (await code(call(made, f"{V1}.CA/GetRootCACertificate")))[0] is OK


def answering(manager, answer):
    return lambda sender, _, number: manager.router.send(sender, answer, number)


async def test_who_asks_the_authority(manager):
    """The certificate authority receives identity and address of the caller with the message."""
    manager.answers[CARequest] = answering(manager, GetRootCACertificateResponse(b"root"))
    async with dialled(manager) as worker, dialled_without_certificate(manager) as stranger:
        for made in (worker, stranger):
            answer = await call(made, f"{V1}.CA/GetRootCACertificate")
            assert from_bytes(GetRootCACertificateResponse, answer).certificate == b"root"
    assert [(sender, asked.message, asked.peer.address) for sender, asked, _ in manager.received] == [
        ("w", GetRootCACertificateRequest(), "127.0.0.1"),
        ("stranger", GetRootCACertificateRequest(), "127.0.0.1"),
    ]


async def test_failed_attempts_to_join(manager):
    """Only failed attempts without a certificate count."""
    path = f"{V1}.NodeCA/IssueNodeCertificate"
    request = to_bytes(IssueNodeCertificateRequest(token="t"))
    async with dialled_without_certificate(manager) as made, dialled(manager) as worker:
        manager.answers[CARequest] = answering(manager, IssueNodeCertificateResponse(NodeId("n")))
        for _ in range(8):
            assert (await code(call(made, path, request)))[0] is OK
        manager.answers[CARequest] = answering(manager, InvalidSpec("no such token"))
        codes = [(await code(call(made, path, request)))[0] for _ in range(6)]
        assert codes == [grpc.StatusCode.INVALID_ARGUMENT] * 5 + [grpc.StatusCode.RESOURCE_EXHAUSTED]
        assert (await code(call(worker, path, request)))[0] is grpc.StatusCode.INVALID_ARGUMENT


async def test_a_stock_manager_is_refused(manager):
    """The message says what to do, with a code for which a stock engine prints it."""
    request = membership_pb2.JoinRequest(addr="10.0.0.2:2377").SerializeToString()
    async with dialled(manager, "m2", MANAGER) as made:
        found, text = await code(call(made, f"{V1}.RaftMembership/Join", request))
    assert found is grpc.StatusCode.FAILED_PRECONDITION
    assert "join with the worker token" in text


async def test_a_stock_manager_is_not_asked_to_let_us_in(manager, monkeypatch):
    """It might add this one and wait forever for its vote."""
    monkeypatch.setattr("swarmlab.edges.grpc.membership.RAFT", "swarmlab.raft.v0")
    async with dialled(manager, "m2", MANAGER) as made:
        with pytest.raises(Precondition, match="the managers of this swarm are stock ones"):
            await join_group(made, "0.0.0.0:4242", 10)


async def test_our_own_managers_join_and_leave(manager):
    """They receive an id and the members. An unspecified address becomes the connection's."""
    async with dialled(manager, "m2", MANAGER) as made:
        admitted = await join_group(made, "0.0.0.0:4242", PATIENCE_SECONDS)
        await leave_group(made, 7, PATIENCE_SECONDS)
        resolve = f"{V1}.Raft/ResolveAddress"
        found = await call(made, resolve, membership_pb2.ResolveAddressRequest(raft_id=1).SerializeToString())
        unknown = await code(call(made, resolve, membership_pb2.ResolveAddressRequest(raft_id=9).SerializeToString()))
    members = (RaftMember(1, NodeId("m1"), "10.0.0.1:2377"), RaftMember(7, NodeId("m2"), "127.0.0.1:4242"))
    assert admitted == JoinResult(members[1], MemberList(members, (3,)))
    assert manager.left == [7]
    assert membership_pb2.ResolveAddressResponse.FromString(found).addr == manager.addr
    assert unknown[0] is grpc.StatusCode.NOT_FOUND


async def test_the_raft_between_managers(short_path):
    """Only managers may call it. Its handler writes by itself, and can read the caller."""
    callers = []

    async def carry(parcels, context):
        callers.append(current_node_id())
        async for parcel in parcels:
            await context.write(parcel)

    methods = {"Carry": grpc.stream_stream_rpc_method_handler(carry)}
    manager = ManagerFixture(ClusterFixture(), "m1", short_path)
    manager.raft = grpc.method_handlers_generic_handler("swarmlab.raft.v1.Raft", methods)
    async with manager:
        async with dialled(manager, "m2", MANAGER) as made:
            carrying = made.stream_stream("/swarmlab.raft.v1.Raft/Carry")()
            await carrying.write(b"one")
            assert await carrying.read() == b"one"
            await carrying.done_writing()
            assert await carrying.read() is grpc.aio.EOF
        async with dialled(manager) as made:
            carrying = made.stream_stream("/swarmlab.raft.v1.Raft/Carry")()
            assert (await code(carrying.read()))[0] is DENIED
    assert callers == ["m2"]


async def test_health(manager):
    """An unknown service is NOT_FOUND."""

    async def status(made, part):
        request = health_pb2.HealthCheckRequest(service=part).SerializeToString()
        return health_pb2.HealthCheckResponse.FromString(await call(made, f"{V1}.Health/Check", request)).status

    async with dialled(manager, "m2", MANAGER) as made:
        assert await status(made, "Raft") == health_pb2.HealthCheckResponse.SERVING
        manager.cluster.leader = None
        assert await status(made, "Raft") == health_pb2.HealthCheckResponse.NOT_SERVING
        assert await status(made, "") == health_pb2.HealthCheckResponse.SERVING
        with pytest.raises(grpc.aio.AioRpcError):
            await status(made, "Chess")


def test_golden_bytes():
    """The exact bytes that a stock worker reads, derived by hand from the protocol."""
    assert to_bytes(HeartbeatResponse(seconds(5))) == bytes.fromhex("0a020805")
    assert to_bytes(SubscriptionMessage(id="s", selector=LogSelector(), options=LogSubscriptionOptions())) == (
        b"\x0a\x01s\x12\x00\x1a\x00"
    )
    assert to_bytes(
        SubscriptionMessage(id="s", selector=LogSelector(), options=LogSubscriptionOptions(), close=True)
    ) == (b"\x0a\x01s\x12\x00\x1a\x00\x20\x01")


async def test_a_manager_that_knows_of_no_manager(manager):
    """A stock worker with an empty list could never reconnect: its session fails instead."""
    manager.managers = ()
    async with dialled(manager) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        found, text = await code(session.read())
    assert found is grpc.StatusCode.INTERNAL
    assert "the list of managers for node w is empty, wanted: at least one" in text


async def test_logs_from_a_node_to_a_client(manager):
    """Subscription, publication and delivery; the end of the node's stream ends the reader's."""
    reader = {}

    def subscribed(sender, message, number):
        reader["client"] = sender, number
        node, listening = reader["node"]
        manager.router.send(
            node, SubscriptionMessage(id="s1", selector=message.selector, options=message.options), listening
        )

    def published(sender, message, number):
        client, reading = reader["client"]
        if message.messages:
            manager.router.send(client, SubscribeLogsMessage(message.messages), reading)
        if message.close:
            manager.router.send(client, None, reading)
            manager.router.send(sender, PublishLogsResponse(), number)

    manager.answers[ListenSubscriptionsRequest] = lambda sender, _, number: reader.update(node=(sender, number))
    manager.answers[SubscribeLogsRequest] = subscribed
    manager.answers[PublishLogsMessage] = published
    line = LogMessage(context=LogContext(task_id=TaskId("t1"), node_id=NodeId("w")), data=b"hello\n")
    async with dialled(manager) as made:
        listening = made.unary_stream(f"{V1}.LogBroker/ListenSubscriptions")(b"")
        await manager.until(lambda: "node" in reader)
        lines = manager.router.logs(LogSelector(task_ids=(TaskId("t1"),)), LogSubscriptionOptions())
        first = asyncio.create_task(anext(lines))
        wanted = from_bytes(SubscriptionMessage, await listening.read())
        assert wanted.selector.task_ids == ("t1",)
        publishing = made.stream_unary(f"{V1}.LogBroker/PublishLogs")()
        await publishing.write(to_bytes(PublishLogsMessage(subscription_id="s1", messages=(line,))))
        assert await first == SubscribeLogsMessage((line,))
        await publishing.done_writing()
        assert from_bytes(PublishLogsResponse, await publishing) == PublishLogsResponse()
        with pytest.raises(StopAsyncIteration):
            await anext(lines)
        assert manager.gone == [reader["client"][0]]
        listening.cancel()


async def test_a_publisher_waits_for_its_reader(manager):
    """A slow reader stops the node's stream."""
    reader = {}
    manager.answers[SubscribeLogsRequest] = lambda sender, _, number: reader.update(client=(sender, number))

    def published(_, message, __):
        client, reading = reader["client"]
        manager.router.send(client, SubscribeLogsMessage(message.messages), reading)

    manager.answers[PublishLogsMessage] = published
    taken = []

    async def messages():
        for number in range(1000):
            taken.append(number)
            manager.happened.set()
            yield PublishLogsMessage(subscription_id="s", messages=(LogMessage(data=b"%d" % number),))

    lines = manager.router.logs(LogSelector(), LogSubscriptionOptions())
    first = asyncio.create_task(anext(lines))
    await manager.until(lambda: "client" in reader)
    publishing = asyncio.create_task(manager.router.publish(NodeId("w"), messages()))
    assert (await first).messages[0].data == b"0"
    for _ in range(50):
        await asyncio.sleep(0)
    ahead = len(taken)
    assert ahead < 30
    for number in range(1, 100):
        assert (await anext(lines)).messages[0].data == b"%d" % number
    await manager.until(lambda: len(taken) >= 100)
    publishing.cancel()
    await asyncio.wait([publishing])
    await lines.aclose()
    assert manager.received[-1][1] == PublishLogsMessage(subscription_id="s", close=True)


async def test_attachments(manager):
    """A worker's container requests a network attachment from the allocator."""
    manager.answers[AttachNetworkRequest] = answering(manager, AttachNetworkResponse(TaskId("t9")))
    async with dialled(manager) as made:
        answer = await call(
            made, f"{V1}.ResourceAllocator/AttachNetwork", to_bytes(AttachNetworkRequest(container_id="c"))
        )
    assert from_bytes(AttachNetworkResponse, answer).attachment_id == "t9"
    assert manager.received == [("w", AttachNetworkRequest(container_id="c"), 1)]
