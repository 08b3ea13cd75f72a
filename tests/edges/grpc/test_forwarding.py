"""Calls to a manager that does not lead: forwarded unchanged, on behalf of their callers."""

import asyncio
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace

import grpc
import pytest
from control_fakes import FakeLabBackend, control_server
from managers_harness import MANAGER, WORKER, call, code, running_managers
from support.waiting import PATIENCE_SECONDS, until

from swarmlab.api import (
    Annotations,
    AssignmentsRequest,
    ContainerSpec,
    HeartbeatRequest,
    HeartbeatResponse,
    InvalidSpec,
    IssueNodeCertificateRequest,
    NodeDescription,
    NodeId,
    NotLeader,
    Precondition,
    ProposalDropped,
    ProposalUnknown,
    PublishLogsMessage,
    PublishLogsResponse,
    ReplicatedService,
    ServiceSpec,
    SessionMessage,
    SessionRequest,
    TaskSpec,
    TooLarge,
    seconds,
)
from swarmlab.api.proto import control_pb2
from swarmlab.api.wire import from_bytes, to_bytes
from swarmlab.control_plane.ca import CARequest, ConnectionPeer, Identity
from swarmlab.edges.grpc import forwarding
from swarmlab.edges.grpc.authorisation import REDIRECT, SPEAKS, Caller, forwarding_metadata
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.grpc.errors import DETAIL
from swarmlab.edges.grpc.interceptor import AuthInterceptor, local_peer
from swarmlab.edges.grpc.membership import join_group
from swarmlab.edges.tls.security_config import channel

V1 = "/docker.swarmkit.v1"


@pytest.fixture
async def three(short_path):
    """Run a leader and two followers with the worker w."""
    async with running_managers(short_path, "m1", "m2", "m3") as made:
        made[0].cluster.admit("w")
        yield made


@asynccontextmanager
async def dialled(manager, node_id="w", role=WORKER, anonymous=False):
    world = manager.cluster
    credentials = None if anonymous else world.credentials(node_id, role)
    async with channel(manager.addr, world.founding.root.ca_cert, credentials) as made:
        yield made


async def test_a_worker_that_speaks_with_a_follower(three):
    """Session, heartbeats and assignments reach the leader under the worker's name."""
    leader, follower, _ = three
    async with dialled(follower) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        greeting = from_bytes(SessionMessage, await session.read())
        assert [manager.peer.node_id for manager in greeting.managers] == ["m1", "m2", "m3"]
        beat = await call(made, f"{V1}.Dispatcher/Heartbeat", to_bytes(HeartbeatRequest(greeting.session_id)))
        assert from_bytes(HeartbeatResponse, beat).period > 0
        work = made.unary_stream(f"{V1}.Dispatcher/Assignments")(to_bytes(AssignmentsRequest(greeting.session_id)))
        await work.read()
        assert {sender for sender, _, _ in leader.received} == {"w"}
        assert leader.router.address_of(NodeId("w")) == "127.0.0.1"
        session.cancel()
        await leader.until(lambda: leader.gone == ["w"])
        work.cancel()
    assert follower.received == []


async def test_errors_come_back_as_they_are(three):
    """Code, text and class are those of the leader's error."""
    _, follower, _ = three
    async with dialled(follower) as made:
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await call(made, f"{V1}.Dispatcher/Heartbeat", to_bytes(HeartbeatRequest("x")))
    assert raised.value.code() is grpc.StatusCode.NOT_FOUND
    assert raised.value.details() == "node w is not registered"
    assert DETAIL in dict(raised.value.trailing_metadata())


async def test_a_new_node_that_joins_through_a_follower(three):
    """The leader receives the address of the joining node, not of the follower."""
    leader, follower, _ = three
    leader.answers[CARequest] = lambda sender, _, number: leader.router.send(sender, InvalidSpec("no"), number)
    request = to_bytes(IssueNodeCertificateRequest(token="t"))
    async with dialled(follower, anonymous=True) as made:
        found = await code(call(made, f"{V1}.NodeCA/IssueNodeCertificate", request))
    assert found == (grpc.StatusCode.INVALID_ARGUMENT, "no")
    ((sender, asked, _),) = leader.received
    assert (sender, asked.peer) == ("stranger", ConnectionPeer(address="127.0.0.1"))


async def test_what_a_client_says_of_itself_is_not_passed_on(three):
    """The follower rejects a worker's forged metadata, and drops others."""
    leader, follower, _ = three
    forged = forwarding_metadata(ConnectionPeer(Identity(NodeId("m9"), leader.cluster_id, MANAGER), "10.0.0.9"), "x:1")[
        :-1
    ]
    async with dialled(follower) as made:
        found = await code(call(made, f"{V1}.Dispatcher/Heartbeat", metadata=forged))
        assert found[0] is grpc.StatusCode.PERMISSION_DENIED
    leader.answers[CARequest] = lambda sender, _, number: leader.router.send(sender, InvalidSpec("no"), number)
    async with dialled(follower, anonymous=True) as made:
        await code(call(made, f"{V1}.NodeCA/IssueNodeCertificate", metadata=forged))
    ((_, asked, _),) = leader.received
    assert asked.peer == ConnectionPeer(address="127.0.0.1")


async def test_streams_of_requests_are_passed_on(three):
    """Log lines reach the leader one by one, and its response comes back."""
    leader, follower, _ = three

    def published(sender, message, number):
        if message.close:
            leader.router.send(sender, PublishLogsResponse(), number)

    leader.answers[PublishLogsMessage] = published
    async with dialled(follower) as made:
        publishing = made.stream_unary(f"{V1}.LogBroker/PublishLogs")()
        for number in range(3):
            await publishing.write(to_bytes(PublishLogsMessage(subscription_id=f"s{number}")))
        await publishing.done_writing()
        assert from_bytes(PublishLogsResponse, await publishing) == PublishLogsResponse()
    assert [message.subscription_id for _, message, _ in leader.received] == ["s0", "s1", "s2", "s0"]


async def test_a_manager_joins_through_a_follower(three):
    """The leader receives its Raft protocol, and the address of its connection."""
    _, follower, _ = three
    async with dialled(follower, "m4", MANAGER) as made:
        admitted = await join_group(made, "0.0.0.0:4242", PATIENCE_SECONDS)
        assert [member.addr for member in admitted.roster.members] == ["10.0.0.1:2377", "127.0.0.1:4242"]
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await call(made, f"{V1}.RaftMembership/Join", metadata=((SPEAKS, "another"),))
        assert raised.value.code() is grpc.StatusCode.FAILED_PRECONDITION


async def test_without_a_leader(short_path):
    """A call for the leader is UNAVAILABLE in the end. Each manager handles its own calls."""
    async with running_managers(short_path, "m1", "m2", election_seconds=0.1) as (leader, follower):
        leader.cluster.admit("w")
        leader.resign()
        await check_without_a_leader(follower)


async def check_without_a_leader(follower):
    async with dialled(follower) as made:
        found = await code(call(made, f"{V1}.Dispatcher/Heartbeat"))
    assert found == (grpc.StatusCode.UNAVAILABLE, "this manager does not lead")
    async with dialled(follower, "m9", MANAGER) as made:
        assert (await code(call(made, f"{V1}.Health/Check")))[0] is grpc.StatusCode.OK


async def test_calls_wait_through_an_election(three):
    """Those of nodes and those that another manager passed on, until somebody leads: another one, or this one."""
    leader, follower, other = three
    other.answers[HeartbeatRequest] = lambda sender, _, number: other.router.send(sender, HeartbeatResponse(7), number)
    leader.resign()
    redirected = ((REDIRECT, "10.0.0.9:2377"),)
    async with dialled(follower) as made, dialled(other, "m9", MANAGER) as manager:
        beat = asyncio.ensure_future(code(call(made, f"{V1}.Dispatcher/Heartbeat")))
        here = asyncio.ensure_future(code(call(manager, f"{V1}.Control/ListNodes", metadata=redirected)))
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        greeting = asyncio.ensure_future(session.read())
        # Whatever is answered at once is answered before what comes later on the same connections.
        await code(call(made, f"{V1}.Control/ListNodes"))
        await code(call(manager, f"{V1}.Health/Check"))
        assert not any(waiting.done() for waiting in (beat, here, greeting))
        other.lead()
        assert (await beat)[0] is grpc.StatusCode.OK
        assert (await here)[0] is grpc.StatusCode.OK
        assert from_bytes(SessionMessage, await greeting).session_id
        session.cancel()
        await other.until(lambda: other.gone == ["w"])


async def test_a_call_with_a_deadline_hears_of_the_election_before_it(three, monkeypatch):
    """ "No leader" is certain; an expired deadline would not be."""
    monkeypatch.setattr(forwarding, "DEADLINE_MARGIN_SECONDS", PATIENCE_SECONDS)
    leader, follower, _ = three
    leader.resign()
    async with dialled(follower) as made:
        found = await code(call(made, f"{V1}.Dispatcher/Heartbeat"))
    assert found == (grpc.StatusCode.UNAVAILABLE, "this manager does not lead")


async def test_a_stop_ends_what_waits_for_an_election(three):
    leader, follower, _ = three
    leader.resign()
    async with dialled(follower) as made:
        beat = asyncio.ensure_future(code(call(made, f"{V1}.Dispatcher/Heartbeat")))
        await code(call(made, f"{V1}.Control/ListNodes"))
        await follower.forwarder.__aexit__()
        assert await beat == (grpc.StatusCode.UNAVAILABLE, "this manager does not lead")


async def test_a_leader_that_is_not_there_any_more(three):
    """A call that did not reach it goes to the next leader, unnoticed by its caller."""
    leader, follower, other = three
    other.answers[HeartbeatRequest] = lambda sender, _, number: other.router.send(sender, HeartbeatResponse(7), number)
    await leader.stop()
    async with dialled(follower) as made:
        beat = asyncio.ensure_future(code(call(made, f"{V1}.Dispatcher/Heartbeat")))
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        greeting = asyncio.ensure_future(session.read())
        await code(call(made, f"{V1}.Control/ListNodes"))
        assert not beat.done()
        other.lead()
        assert (await beat)[0] is grpc.StatusCode.OK
        assert from_bytes(SessionMessage, await greeting).session_id
        session.cancel()
        await other.until(lambda: other.gone == ["w"])


async def test_a_leader_that_is_gone(three):
    """Streams to an unreachable leader end as UNAVAILABLE; the next one is used once known."""
    leader, follower, other = three
    async with dialled(follower) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        await session.read()
        await leader.stop()
        assert (await code(session.read()))[0] is grpc.StatusCode.UNAVAILABLE
        other.lead()
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        assert from_bytes(SessionMessage, await session.read()).session_id
        session.cancel()
        await other.until(lambda: other.gone == ["w"])


async def test_a_leader_that_answers_as_it_goes(three, monkeypatch):
    """Its response arrives, although the follower already has the next leader."""
    leader, follower, other = three
    monkeypatch.setattr(forwarding, "GRACE_SECONDS", 60.0)
    asked = asyncio.get_running_loop().create_future()
    leader.answers[HeartbeatRequest] = lambda sender, _, number: asked.set_result((sender, number))
    async with dialled(follower) as made:
        beat = asyncio.ensure_future(call(made, f"{V1}.Dispatcher/Heartbeat"))
        sender, number = await asked
        other.lead()
        follower.forwarder.on_leader_change()
        await code(call(made, f"{V1}.Dispatcher/Heartbeat"))
        leader.router.send(sender, HeartbeatResponse(seconds(5)), number)
        assert from_bytes(HeartbeatResponse, await beat) == HeartbeatResponse(seconds(5))


async def test_a_leader_that_falls_silent(three, monkeypatch):
    """Calls to it end when the follower has the next leader, not at their deadline."""
    leader, follower, other = three
    monkeypatch.setattr(forwarding, "GRACE_SECONDS", 0.01)
    received = asyncio.Event()
    leader.answers[HeartbeatRequest] = lambda *_: received.set()
    async with dialled(follower) as made:
        session = made.unary_stream(f"{V1}.Dispatcher/Session")(to_bytes(SessionRequest(NodeDescription())))
        await session.read()
        beat = asyncio.ensure_future(code(call(made, f"{V1}.Dispatcher/Heartbeat")))
        await received.wait()
        follower.forwarder.on_leader_change()
        await asyncio.sleep(0)
        assert not beat.done()
        other.lead()
        follower.forwarder.on_leader_change()
        changed = "the leader has changed; the request may have been executed"
        assert await beat == (
            grpc.StatusCode.DEADLINE_EXCEEDED,
            f"/docker.swarmkit.v1.Dispatcher/Heartbeat: {changed}",
        )
        assert await code(session.read()) == (
            grpc.StatusCode.DEADLINE_EXCEEDED,
            f"/docker.swarmkit.v1.Dispatcher/Session: {changed}",
        )


class ScriptedLeader(grpc.GenericRpcHandler):
    """Serves every method at a socket, with so many responses, and then hangs or fails."""

    def __init__(self, responses, failure):
        self._responses, self._failure = responses, failure
        self.asked = asyncio.Event()

    def service(self, details):
        return grpc.unary_stream_rpc_method_handler(self._respond)

    async def _respond(self, request, context):
        for _ in range(self._responses):
            yield b"old"
        self.asked.set()
        if self._failure is not None:
            await context.abort(self._failure, "so it is")
        await asyncio.get_running_loop().create_future()


class AbortedCall(Exception):
    pass


async def abort_call(*_):
    raise AbortedCall


@pytest.mark.parametrize(
    ("method", "responses", "failure", "outcome"),
    [
        ("Control/ListServices", 0, None, forwarding.LeaderUnavailable),
        ("Control/GetService", 0, grpc.StatusCode.UNAVAILABLE, forwarding.LeaderUnavailable),
        ("Control/GetService", 0, grpc.StatusCode.NOT_FOUND, AbortedCall),
        ("Control/CreateService", 0, None, ProposalUnknown),
        ("Control/UpdateService", 0, grpc.StatusCode.UNAVAILABLE, AbortedCall),
        ("Logs/SubscribeLogs", 0, None, forwarding.LeaderUnavailable),
        ("Logs/SubscribeLogs", 1, None, ProposalUnknown),
        ("LogBroker/ListenSubscriptions", 0, None, ProposalUnknown),
    ],
)
async def test_only_a_read_without_a_response_is_repeated(short_path, monkeypatch, method, responses, failure, outcome):
    """The leader hangs until another one is elected, or fails the call."""
    monkeypatch.setattr(forwarding, "GRACE_SECONDS", 0.0)
    leader, address = ScriptedLeader(responses, failure), f"unix:{short_path}/leader.sock"
    server = grpc.aio.server(handlers=(leader,))
    server.add_insecure_port(address)
    await server.start()
    leadership = SimpleNamespace(is_leader=False, leader_addr=address)
    context = SimpleNamespace(time_remaining=lambda: None, invocation_metadata=tuple, abort=abort_call)
    async with forwarding.Forwarder(leadership, grpc.aio.insecure_channel, lambda: "m2:1") as forwarder:
        answers = forwarder.forward(f"{V1}.{method}", b"", Caller(local_peer("")), context, streams=True)
        assert [await anext(answers) for _ in range(responses)] == [b"old"] * responses
        waiting = asyncio.ensure_future(anext(answers))
        await leader.asked.wait()
        if failure is None:
            leadership.leader_addr = "m3:1"
            forwarder.on_leader_change()
        with pytest.raises(outcome):
            await waiting
    await server.stop(0)


@pytest.mark.parametrize(
    ("error", "is_repeated"),
    [
        (ProposalDropped("handed over"), True),
        (NotLeader(), True),
        (ProposalUnknown("the lead was lost"), False),
        (TooLarge("the config is too large"), False),
    ],
)
async def test_a_write_is_repeated_only_if_it_has_changed_nothing(three, monkeypatch, error, is_repeated):
    """A leader of 0.13.0 fails the writes that arrive during a handover."""
    leader, follower, other = three
    plane, attempts = leader.cluster.plane, []
    mutate = plane.mutate

    async def fail_once(request):
        attempts.append(leader.cluster.leader)
        if len(attempts) == 1:
            other.lead()
            raise error
        return await mutate(request)

    monkeypatch.setattr(plane, "mutate", fail_once)
    monkeypatch.setattr(forwarding, "GRACE_SECONDS", PATIENCE_SECONDS)
    request = control_pb2.CreateConfigRequest(spec={"annotations": {"name": "c"}, "data": b"x"}).SerializeToString()
    interceptor = AuthInterceptor(local_peer, follower, follower.forwarder)
    forwarded = interceptor._intercept(f"{V1}.Control/CreateConfig", grpc.unary_unary_rpc_method_handler(abort_call))
    context = SimpleNamespace(peer=str, time_remaining=lambda: None, invocation_metadata=tuple, abort=abort_call)
    with nullcontext() if is_repeated else pytest.raises(AbortedCall):
        await forwarded.unary_unary(request, context)
    assert attempts == ([leader, other] if is_repeated else [leader])


def test_a_write_is_not_repeated_after_an_error_without_a_text():
    error = grpc.aio.AioRpcError(grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.aio.Metadata(), grpc.aio.Metadata())
    assert not forwarding._reached_no_leader(f"{V1}.Control/CreateConfig", error)


async def test_a_stop_waits_for_an_open_write(three):
    forwarder = three[1].forwarder
    with forwarder.track_write():
        stopping = asyncio.ensure_future(forwarder.__aexit__())
        await asyncio.sleep(0)
        assert not forwarder._stopping.is_set()
    await stopping


async def test_a_manager_that_has_stopped_refuses_at_once(three):
    """A worker tries another manager. A follower repeats what it has forwarded, although that is no read."""
    leader, follower, other = three
    other.answers[HeartbeatRequest] = lambda sender, _, number: other.router.send(sender, HeartbeatResponse(7), number)
    leader.has_failed = True
    async with dialled(leader) as direct, dialled(follower) as made:
        status, text = await code(call(direct, f"{V1}.Dispatcher/Heartbeat"))
        assert (status, "it has stopped" in text) == (grpc.StatusCode.UNAVAILABLE, True)
        repeated = asyncio.Event()
        wait_for_leader = follower.forwarder.wait_for_leader

        async def note_repetition(until, gone, is_write):
            if gone:
                repeated.set()
            await wait_for_leader(until, gone, is_write=is_write)

        follower.forwarder.wait_for_leader = note_repetition
        beat = asyncio.ensure_future(code(call(made, f"{V1}.Dispatcher/Heartbeat")))
        await until(lambda: repeated.is_set() or beat.done())
        other.lead()
        assert (await beat)[0] is grpc.StatusCode.OK
    assert leader.received == []


async def test_the_certificate_of_a_demoted_manager_is_that_of_a_worker(three):
    """On the leader, also through a follower, which may not know of the promotion. Raft checks its members itself."""
    leader, follower, _ = three
    join, beat, watch = f"{V1}.RaftMembership/Join", f"{V1}.Dispatcher/Heartbeat", f"{V1}.Watch/Watch"
    leader.cluster.demoted.add(NodeId("m9"))
    for manager in (leader, follower):
        async with dialled(manager, "m9", MANAGER) as old, dialled(manager, "m8", MANAGER) as current:
            status, text = await code(call(old, join))
            assert status is grpc.StatusCode.PERMISSION_DENIED
            assert text.startswith(f"{join}: node m9 is a swarm-worker, wanted: swarm-manager")
            assert (await code(call(old, watch)))[0] is grpc.StatusCode.PERMISSION_DENIED
            assert (await code(call(old, beat)))[0] is not grpc.StatusCode.PERMISSION_DENIED
            assert (await code(call(current, join)))[0] is not grpc.StatusCode.PERMISSION_DENIED


async def test_two_managers_that_take_each_other_for_the_leader(three):
    """A forwarded call is not forwarded again, but retried elsewhere."""
    leader, follower, other = three
    true_cluster = follower.cluster
    # For the follower, `other` leads; for `other`, the real leader does.
    mistaken = {"leader": other, "cluster_id": leader.cluster_id, "blocked": set(), "demoted": set()}
    follower.cluster = type("Mistaken", (), mistaken)()
    async with (
        dialled(other),
        channel(follower.addr, leader.cluster.founding.root.ca_cert, leader.cluster.credentials("w")) as made,
    ):
        passed_on = forwarding_metadata(
            ConnectionPeer(Identity(NodeId("w"), leader.cluster_id, WORKER)), "10.0.0.9:2377"
        )
        async with dialled(other, "m9", MANAGER) as manager:
            found = await code(call(manager, f"{V1}.Dispatcher/Heartbeat", metadata=passed_on))
        assert found == (
            grpc.StatusCode.RESOURCE_EXHAUSTED,
            f"/docker.swarmkit.v1.Dispatcher/Heartbeat: more than one redirect to the leader; "
            f"this manager's leader is {leader.addr}",
        )
        beat = asyncio.ensure_future(code(call(made, f"{V1}.Dispatcher/Heartbeat")))
        await asyncio.sleep(0)
        assert not beat.done()
        follower.cluster = true_cluster
        follower.forwarder.on_leader_change()
        assert (await beat)[0] is grpc.StatusCode.NOT_FOUND


async def test_deadlines_are_passed_on(three):
    """The leader does not work on a call after its caller's deadline."""
    leader, follower, _ = three
    serving = []
    leader.answers[HeartbeatRequest] = lambda *_: serving.append(asyncio.current_task())
    async with dialled(follower) as made:
        for deadline in (0.2, 2, 20):
            beat = made.unary_unary(f"{V1}.Dispatcher/Heartbeat")(b"", timeout=deadline)
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await beat
            assert raised.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
            if serving:  # on a busy machine the first call may end before it reaches the leader
                break
        async with asyncio.timeout(PATIENCE_SECONDS):
            await asyncio.wait(serving)


async def test_the_certificate_of_a_follower_changes(three):
    """After a renewal the follower reconnects to the leader."""
    leader, follower, _ = three
    async with dialled(follower) as made:
        await code(call(made, f"{V1}.Dispatcher/Heartbeat"))
        first = len(leader.front)
        follower.forwarder.reconnect()
        assert (await code(call(made, f"{V1}.Dispatcher/Heartbeat")))[0] is grpc.StatusCode.NOT_FOUND
        assert first == 1


async def test_a_call_outlives_a_renewal_of_the_follower(three):
    """It gets its response over the old connection, which is closed after it."""
    leader, follower, _ = three
    leader.answers[CARequest] = lambda *_: None
    async with dialled(follower, anonymous=True) as made:
        request = to_bytes(IssueNodeCertificateRequest(token="t"))
        waiting = asyncio.ensure_future(code(call(made, f"{V1}.NodeCA/IssueNodeCertificate", request)))
        await leader.until(lambda: leader.received)
        old = follower.forwarder._channel
        follower.forwarder.reconnect()
        async with dialled(follower) as other:
            assert (await code(call(other, f"{V1}.Dispatcher/Heartbeat")))[0] is grpc.StatusCode.NOT_FOUND
        assert len(leader.front) == 2
        sender, _, number = leader.received[0]
        leader.router.send(sender, InvalidSpec("no"), number)
        assert await waiting == (grpc.StatusCode.INVALID_ARGUMENT, "no")
        await until(lambda: old.get_state() is grpc.ChannelConnectivity.SHUTDOWN)


async def test_the_local_socket_of_a_follower(three, short_path, monkeypatch):
    """Local requests are forwarded as the follower's own; some it handles itself."""
    leader, follower, _ = three
    plane = follower.cluster.plane
    path = short_path / "control" / "swarmlab.sock"
    gate = AuthInterceptor(local_peer, follower, follower.forwarder)
    lab = FakeLabBackend(plane)
    async with (
        control_server(path, plane, None, lab, gate),
        Client(path, timeout=PATIENCE_SECONDS) as client,
    ):
        task = TaskSpec(container=ContainerSpec(image="web"))
        spec = ServiceSpec(annotations=Annotations("web"), task=task, replicated=ReplicatedService(1))
        service = await client.create_service(spec)
        assert (await client.get_service(service.id)).spec.annotations.name == "web"
        assert (await client.status()).strategy == "spread"
        leader.resign()
        listing = asyncio.ensure_future(client.list_services())
        assert (await client.status()).strategy == "spread"
        assert not listing.done()
        follower.lead()
        assert [service.id for service in await listing] == [service.id]
        follower.resign()
        monkeypatch.setattr(forwarding, "DEADLINE_MARGIN_SECONDS", PATIENCE_SECONDS)
        with pytest.raises(NotLeader):
            await client.list_services()


async def test_errors_through_the_local_socket(three, short_path):
    """The class of an error survives each forwarding."""
    _, follower, _ = three
    plane = follower.cluster.plane
    path = short_path / "control" / "swarmlab.sock"
    gate = AuthInterceptor(local_peer, follower, follower.forwarder)
    lab = FakeLabBackend(plane)
    async with (
        control_server(path, plane, None, lab, gate),
        Client(path, timeout=PATIENCE_SECONDS) as client,
    ):
        with pytest.raises(Precondition):
            await client.remove_node(follower.cluster.founding.node_id)
