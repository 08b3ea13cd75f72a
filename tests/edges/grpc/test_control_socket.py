"""The control socket: path, permissions, and the loss of one side."""

import asyncio
import os
import socket
import stat
from contextlib import aclosing
from pathlib import Path

import grpc
import pytest
from control_fakes import FakeControlPlane, control_server, serving
from msgspec.structs import replace
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Annotations,
    ConfigSpec,
    ContainerSpec,
    InvalidSpec,
    NotFound,
    ProposalUnknown,
    ReplicatedService,
    ServiceSpec,
    StateError,
    SwarmlabError,
    TaskSpec,
    TooLarge,
)
from swarmlab.api.proto import control_pb2, lab_pb2
from swarmlab.api.wire import encode
from swarmlab.edges.grpc import socket_server
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.grpc.sockets import MAX_PATH_BYTES, address

WEB = ServiceSpec(
    annotations=Annotations("web"),
    task=TaskSpec(container=ContainerSpec(image="nginx")),
    replicated=ReplicatedService(1),
)


async def start(path: Path) -> None:
    """Serve at that path for a moment."""
    async with serving(path):
        pass


async def test_directory_and_socket_are_for_this_user_alone(short_path):
    """A missing directory gets mode 0700; the server deletes its socket."""
    path = short_path / "a" / "b" / "control.sock"
    async with serving(path) as served:
        assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
        assert await served.client.serves()
    assert not path.exists()


async def test_path_that_does_not_fit_is_refused(short_path):
    """Server and client reject a path that is one byte too long."""
    room = MAX_PATH_BYTES - len(os.fsencode(short_path)) - 1
    await start(short_path / ("x" * room))
    path = short_path / ("x" * (room + 1))
    for attempt in (start(path), Client(path).__aenter__()):
        with pytest.raises(StateError) as caught:
            await attempt
        assert str(path) in str(caught.value)
        assert "is 108 bytes long, wanted: at most 107" in str(caught.value)


async def test_length_is_counted_in_bytes(short_path):
    """The encoded path counts, not its characters."""
    with pytest.raises(StateError, match="wanted: at most 107"):
        await start(short_path / ("\u00fc" * 50))


@pytest.mark.parametrize("name", ["with space.sock", "100%41.sock", "a#b?c.sock", "\u00fcber.sock"])
async def test_odd_names_are_taken_as_they_are(short_path, name):
    """gRPC parses targets as URIs; the file still has exactly the requested name."""
    path = short_path / name
    async with serving(path) as served:
        assert stat.S_ISSOCK(path.stat().st_mode)
        assert await served.client.serves()


@pytest.mark.parametrize("mode", [0o770, 0o702, 0o1777])
async def test_directory_that_others_can_write_to_is_refused(short_path, mode):
    """Another user could replace the socket there."""
    folder = short_path / "open"
    folder.mkdir()
    folder.chmod(mode)
    with pytest.raises(StateError, match=rf"mode {mode:04o} lets others write there, wanted: 0700"):
        await start(folder / "control.sock")


async def test_directory_that_cannot_be_made(short_path):
    """The error names the file in the way, and the flag for another path."""
    (short_path / "file").write_text("")
    with pytest.raises(StateError, match=r"socket directory .*file/run: Not a directory; .* --socket PATH"):
        await start(short_path / "file" / "run" / "control.sock")


async def test_socket_of_a_dead_process_is_replaced(short_path):
    """A killed server does not block the next one."""
    path = short_path / "control.sock"
    with socket.socket(socket.AF_UNIX) as killed:
        killed.bind(str(path))
        killed.listen()
    assert stat.S_ISSOCK(path.stat().st_mode)
    async with serving(path) as served:
        assert await served.client.serves()


async def test_socket_of_a_living_server_is_left_alone(short_path):
    """A second server is rejected, and the first one continues."""
    path = short_path / "control.sock"
    async with serving(path) as served:
        with pytest.raises(StateError, match="another server answers there"):
            await start(path)
        assert await served.client.serves()


async def test_something_else_at_the_path_is_left_alone(short_path):
    """A file is neither replaced nor connected to."""
    path = short_path / "control.sock"
    path.write_text("precious")
    with pytest.raises(StateError, match="something else at that path"):
        await start(path)
    with pytest.raises(StateError, match="something else at that path"):
        await Client(path).__aenter__()
    assert path.read_text() == "precious"


async def test_client_without_a_server_says_what_to_do(short_path):
    """The message says what is wrong with the socket, and how to continue."""
    path = short_path / "control.sock"
    with pytest.raises(
        StateError, match=r"no cluster answers at the socket .*: it does not exist; start one with `swarmlab"
    ):
        await Client(path).__aenter__()
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    with pytest.raises(StateError, match="the process that created it has ended; start one"):
        await Client(path).__aenter__()


async def test_server_that_went_away_is_noticed_by_the_next_call(short_path):
    """StateError, for changes too: the request was not sent."""
    path = short_path / "control.sock"
    async with serving(path) as served:
        other = Client(path, timeout=PATIENCE_SECONDS)
        await other.__aenter__()
        assert await other.serves()
        assert await served.client.serves()
    with pytest.raises(StateError, match="no cluster answers"):
        await other.list_services()
    await other.__aexit__()


async def test_stop_of_the_server_ends_streams(short_path):
    """An open stream ends with an error."""
    path = short_path / "control.sock"
    async with serving(path) as served:
        other = Client(path)
        await other.__aenter__()
        feed = other.watch()
        await anext(feed)
        assert await served.client.serves()
    # A client that writes to the closed socket before it reads the status reports the broken pipe instead.
    with pytest.raises(StateError, match=r"Watch: lost the connection to the server at .*(stopping|Broken pipe)"):
        await anext(feed)
    await other.__aexit__()


class Slow(FakeControlPlane):
    """A control plane whose commits wait for the test."""

    def __init__(self):
        super().__init__()
        self.begun = asyncio.Event()
        self.left = asyncio.Event()
        self.go_on = asyncio.Event()

    async def mutate(self, request):
        self.begun.set()
        try:
            await self.go_on.wait()
        except asyncio.CancelledError:
            self.left.set()
            raise
        return await super().mutate(request)


@pytest.fixture
async def slow(short_path):
    """Serve a slow control plane. Yield it with the path."""
    plane = Slow()
    path = short_path / "control.sock"
    async with serving(path) as served:
        other = path.with_name("slow.sock")
        async with control_server(other, plane, served.output.logs, served.lab):
            yield plane, other


async def test_deadline_of_a_change_leaves_its_end_unknown(slow):
    """Without a response in time, the change may have been made."""
    plane, path = slow
    async with Client(path, timeout=0.2) as client:
        with pytest.raises(ProposalUnknown, match=r"no answer within 0\.2 s .* check before you repeat it"):
            await client.create_service(WEB)
    async with Client(path) as client:
        assert await client.list_services() == ()
    assert plane.view.services() == ()


async def test_client_that_goes_away_stops_nobody_else(slow):
    """A cancelled call ends, and other calls continue."""
    plane, path = slow
    async with Client(path) as client:
        call = asyncio.create_task(client.create_service(WEB))
        await plane.begun.wait()
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
        await plane.left.wait()
        plane.go_on.set()
        assert (await client.create_service(WEB)).spec == WEB


async def test_request_in_hand_is_answered_before_a_stop(short_path):
    """A stopping server finishes its requests, within a time limit."""
    plane = Slow()
    path = short_path / "control.sock"
    async with serving(path.with_name("other.sock")) as served:
        server = control_server(path, plane, served.output.logs, served.lab)
        await server.__aenter__()
        async with Client(path) as client:
            call = asyncio.create_task(client.create_service(WEB))
            await plane.begun.wait()
            stop = asyncio.create_task(server.__aexit__(None, None, None))
            await asyncio.sleep(0)
            plane.go_on.set()
            assert (await call).spec == WEB
            await stop


async def test_change_in_hand_when_the_server_goes_is_unknown(short_path, monkeypatch):
    """The server did not wait for the end of the change."""
    monkeypatch.setattr(socket_server, "STOP_SECONDS", 0.0)
    plane = Slow()
    path = short_path / "control.sock"
    async with serving(path.with_name("other.sock")) as served:
        server = control_server(path, plane, served.output.logs, served.lab)
        await server.__aenter__()
        async with Client(path) as client:
            call = asyncio.create_task(client.create_service(WEB))
            await plane.begun.wait()
            await server.__aexit__(None, None, None)
            with pytest.raises(ProposalUnknown, match=r"CreateService: lost the connection to the server at"):
                await call


async def test_too_large_a_request_is_refused(served):
    """The limit is four megabytes, as for a stock manager."""
    with pytest.raises(TooLarge):
        await served.client.create_config(ConfigSpec(annotations=Annotations("big"), data=b"x" * 5_000_000))


async def test_errors_inside_the_server_are_not_taken_for_the_clients(served, caplog):
    """An unexpected exception is INTERNAL, and logged completely."""

    def broken():
        raise ZeroDivisionError("oops")

    served.lab.status = broken
    with pytest.raises(SwarmlabError, match="internal error: ZeroDivisionError: oops"):
        await served.client.status()
    assert "request_failed" in caplog.text


async def raw(path: Path, method: str, data: bytes) -> grpc.aio.AioRpcError:
    """Return the status that another client gets for these bytes."""
    async with grpc.aio.insecure_channel(address(path)) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await channel.unary_unary(method)(data, timeout=PATIENCE_SECONDS)
    return caught.value


CONTROL = "/docker.swarmkit.v1.Control"


@pytest.mark.parametrize(
    ("method", "data", "code"),
    [
        (f"{CONTROL}/CreateService", b"\xff\xff", grpc.StatusCode.INVALID_ARGUMENT),
        (f"{CONTROL}/GetService", b"\x0a\x01\xff", grpc.StatusCode.INVALID_ARGUMENT),
        (f"{CONTROL}/GetService", b"", grpc.StatusCode.INVALID_ARGUMENT),
        (f"{CONTROL}/GetService", b"\x0a\x01x", grpc.StatusCode.NOT_FOUND),
        (f"{CONTROL}/UpdateService", b"\x0a\x01x", grpc.StatusCode.INVALID_ARGUMENT),
        (f"{CONTROL}/CreateService", b"", grpc.StatusCode.INVALID_ARGUMENT),
        (f"{CONTROL}/Nothing", b"", grpc.StatusCode.UNIMPLEMENTED),
        ("/docker.swarmkit.v1.CA/GetUnlockKey", b"", grpc.StatusCode.UNIMPLEMENTED),
    ],
)
async def test_status_codes_for_any_client(served, method, data, code):
    """SwarmKit's codes, and INVALID_ARGUMENT for bytes that are no message."""
    assert (await raw(served.path, method, data)).code() is code


async def test_class_of_an_error_travels_beside_its_code(served):
    """The metadata contain the class; stale versions are ABORTED."""
    await served.client.create_service(WEB)
    request = control_pb2.CreateServiceRequest(spec=encode(WEB))
    error = await raw(served.path, f"{CONTROL}/CreateService", request.SerializeToString())
    assert error.code() is grpc.StatusCode.ALREADY_EXISTS
    (detail,) = [value for key, value in error.trailing_metadata() if key == "swarmlab-error-bin"]
    assert lab_pb2.ErrorDetail.FromString(detail).kind == "NameConflict"


async def test_longest_message_arrives(served):
    """A truncated message fits into the metadata, in any script."""
    with pytest.raises(InvalidSpec, match="name: '\N{SNOWMAN}"):
        await served.client.create_service(replace(WEB, annotations=Annotations("\N{SNOWMAN}" * 9_000)))
    with pytest.raises(NotFound, match=r"\.\.\.$"):
        await served.client.get_service("\N{SNOWMAN}" * 9_000)


async def test_client_that_was_not_entered(short_path):
    """A client must be entered as a context."""
    with pytest.raises(StateError, match="is not open"):
        await Client(short_path / "control.sock").list_services()


async def test_streams_end_when_they_are_closed_early(served):
    """The client can be used after that."""
    async with aclosing(served.client.events(follow=True)) as events:
        assert (await anext(events)).index == 1
    assert await served.client.serves()
    with pytest.raises(InvalidSpec):
        await served.client.explain("")
