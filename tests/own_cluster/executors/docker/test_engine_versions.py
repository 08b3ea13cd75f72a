"""The docker executor with Engines of other versions than the test Engine, or that refuse or are silent."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, nullcontext
from pathlib import Path
from typing import Any

import pytest
from mock_engine import MockEngine
from support.certificates import make_certificates
from support.executor_harness import LiveExecutorHarness, a_secret, secret_reference

from swarmlab.api import (
    Driver,
    ExecutorError,
    Instant,
    LogStream,
    Mount,
    MountType,
    PullOptions,
    ResourceRequirements,
    Resources,
    TmpfsOptions,
    generic_amount,
    generic_unit,
)
from swarmlab.control_plane.agent.exec import ControllerOperation, Dependencies, TaskLogLine
from swarmlab.edges.docker import EngineAbsentError, address, check_engine
from swarmlab.edges.docker.errors import rejection
from swarmlab.own_cluster.daemon.executors import choose_executor
from swarmlab.own_cluster.executors.docker import ContainerEngine, DockerExecutor, image_puller
from swarmlab.own_cluster.executors.docker.image_puller import ImagePuller

PREPARE = ControllerOperation.PREPARE
IMAGE = "team/app:2"
#: 2026-02-28T20:00:00Z
AT = 1772308800_000_000_000


@pytest.fixture
def mock() -> MockEngine:
    """An Engine 29: it refuses the API versions before 1.44."""
    made = MockEngine(api="1.52", min_api="1.44")
    made.images[IMAGE] = ["team/app@sha256:1"]
    return made


@pytest.fixture
async def engine(mock: MockEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ContainerEngine]:
    """A client of the mock, which is also the Engine of the environment."""
    async with mock.on_socket(tmp_path / "engine.sock") as url:
        monkeypatch.setenv("DOCKER_HOST", url)
        made = ContainerEngine()
        yield made
        await made.close()


@pytest.fixture
async def node(engine: ContainerEngine) -> AsyncIterator[LiveExecutorHarness]:
    made = LiveExecutorHarness(lambda facts: DockerExecutor(engine, facts))
    await made.open()
    yield made
    await made.close()


async def chosen(name: str, state_dir: Path | None = None) -> str:
    async with AsyncExitStack() as stack:
        return (await choose_executor(name, stack, state_dir)).name


# Which executor


@pytest.mark.parametrize("min_api", ["1.12", "1.40", "1.44", "1.52"])
@pytest.mark.parametrize("name", ["auto", "docker"])
async def test_an_engine_of_any_version_runs_containers(
    mock: MockEngine, engine: ContainerEngine, name: str, min_api: str
) -> None:
    mock.min_api = min_api
    assert await chosen(name) == "docker"
    node = LiveExecutorHarness(lambda facts: DockerExecutor(engine, facts))
    await node.open()
    await node.run(node.bare_task(image=IMAGE))
    await node.close()
    assert [one["State"]["Status"] for one in mock.containers.values()] == ["running"]


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize(
    ("status", "message"), [(400, "too old"), (403, "not allowed"), (500, "broken"), (503, "busy")]
)
async def test_an_engine_that_refuses_is_not_absent(mock: MockEngine, status: int, message: str) -> None:
    mock.refusals["/"] = (status, message)
    with pytest.raises(ExecutorError, match=f"executor auto: {message}; correct this, or use --executor process"):
        await chosen("auto")


async def test_auto_fails_without_an_engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none.sock")
    with pytest.raises(ExecutorError, match=r"no Engine answers at \S+none.sock; start it.* or use --executor process"):
        await chosen("auto")
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    monkeypatch.setenv("DOCKER_HOST", f"tcp://127.0.0.1:{port}")
    with pytest.raises(ExecutorError, match="executor auto: engine not reachable"):
        await chosen("auto")
    server.close()
    await server.wait_closed()
    with pytest.raises(ExecutorError, match="no Engine answers"):
        await chosen("auto")


async def test_containers_never_become_processes_unasked(mock: MockEngine, tmp_path: Path, monkeypatch: Any) -> None:
    state = tmp_path / "state"
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/engine.sock")
    (state / "worker/process").mkdir(parents=True)
    async with mock.on_socket(tmp_path / "engine.sock"):
        assert await chosen("auto", state) == "process"
        assert await chosen("docker", state) == "docker"
        assert await chosen("auto", state) == "docker"
    with pytest.raises(ExecutorError, match=f"the tasks in {state} are containers; start it"):
        await chosen("auto", state)
    assert await chosen("process", state) == "process"
    assert await chosen("auto", state) == "process"


@pytest.mark.parametrize("storage", ["sim", "local@engine-id"])
async def test_a_node_resumes_no_processes_after_another_executor(tmp_path: Path, storage: str) -> None:
    (tmp_path / "worker/process").mkdir(parents=True)
    history = [{"cluster": "c", "storage": name, "node": name} for name in (storage, "local@processes")]
    (tmp_path / "memberships.json").write_text(json.dumps(history))
    with pytest.raises(ExecutorError, match="no Engine answers"):
        await chosen("auto", tmp_path)


# Connections


@pytest.mark.parametrize("names_the_folder", [True, False])
async def test_calls_and_streams_are_encrypted_alike(
    mock: MockEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, names_the_folder: bool
) -> None:
    folder = tmp_path / ".docker"
    folder.mkdir()
    make_certificates(folder)
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "DOCKER_CERT_PATH"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    if names_the_folder:
        monkeypatch.setenv("DOCKER_CERT_PATH", str(folder))
    async with mock.over_tls(folder) as url:
        monkeypatch.setenv("DOCKER_HOST", url)
        engine = ContainerEngine()
        await engine.info()
        await engine.events.open()
        assert engine.events.connected
        await engine.close()
    assert mock.requested("/info")


async def test_missing_certificates_are_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path))
    with pytest.raises(ExecutorError, match="DOCKER_TLS_VERIFY, DOCKER_CERT_PATH: Path to a certificate"):
        await chosen("auto")


# Images


async def test_an_image_of_the_node_stays_unless_a_pull_is_requested(
    mock: MockEngine, node: LiveExecutorHarness
) -> None:
    """In the containerd image store, an image that was built here has digests too."""
    await node.run(node.bare_task(image=IMAGE))
    assert not mock.requested("/images/create")
    await node.run(node.bare_task(image=IMAGE, labels={"swarmlab.pull": "always"}))
    assert len(mock.requested("/images/create")) == 1


async def test_a_pull_has_no_limit_after_the_download(
    mock: MockEngine, engine: ContainerEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(image_puller, "SILENT_SECONDS", 1.0)
    unpacked = asyncio.Event()
    mock.pull = [
        {"status": "Pulling from team/app", "id": "3"},
        {"status": "Pulling fs layer", "id": "a"},
        {"status": "Already exists", "id": "b"},
        {"status": "Download complete", "id": "a"},
        unpacked,
        {"status": "Status: Downloaded newer image"},
    ]
    pull = asyncio.create_task(ImagePuller(engine).ensure_image("team/app:3", "missing", ""))
    done, _ = await asyncio.wait([pull], timeout=1.5)
    assert not done
    unpacked.set()
    assert await pull == ""


@pytest.mark.parametrize("begun", [[], [{"status": "Downloading", "id": "a"}, {"status": "Pull complete", "id": "b"}]])
async def test_a_download_without_progress_ends(
    mock: MockEngine, engine: ContainerEngine, monkeypatch: pytest.MonkeyPatch, begun: list[Any]
) -> None:
    monkeypatch.setattr(image_puller, "SILENT_SECONDS", 0.2)
    mock.pull = [*begun, asyncio.Event()]
    assert await ImagePuller(engine).ensure_image("team/app:3", "missing", "") == "no progress for 0.2 s"


async def test_tasks_with_other_credentials_do_not_share_a_pull(mock: MockEngine, engine: ContainerEngine) -> None:
    pulls = ImagePuller(engine)
    await asyncio.gather(*(pulls.ensure_image("team/app:3", "always", key) for key in ("", "mine", "mine")))
    assert sorted(request.credentials for request in mock.requested("/images/create")) == ["", "mine"]


async def test_the_credentials_of_a_service(mock: MockEngine, node: LiveExecutorHarness) -> None:
    await node.run(node.bare_task(image="team/app:3", pull_options=PullOptions(registry_auth="mine")))
    assert [request.credentials for request in mock.requested("/images/create")] == ["mine"]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ({"errorDetail": {"message": "no basic auth credentials"}}, "no basic auth credentials"),
        ({"errorDetail": {"code": 1, "message": "denied"}, "error": "old text"}, "denied"),
        ({"error": "manifest unknown"}, "manifest unknown"),
    ],
)
async def test_the_errors_of_registry_and_engine_are_kept(
    mock: MockEngine, node: LiveExecutorHarness, line: dict[str, Any], message: str
) -> None:
    mock.pull = [line]
    mock.refusals["/containers/create"] = (404, "image found, but not for the platform linux/arm64")
    error = (await node.do(PREPARE, node.bare_task(image="team/app:3"))).error
    assert str(error) == f"image found, but not for the platform linux/arm64; pull failed: {message}"


# Containers


async def host_config(mock: MockEngine, node: LiveExecutorHarness, **task: Any) -> dict[str, Any]:
    """Run a task and return the `HostConfig` of its container."""
    await node.run(node.bare_task(image=IMAGE, **task))
    return next(iter(mock.containers.values()))["Config"]["HostConfig"]


async def test_reservations_are_for_the_scheduler(mock: MockEngine, node: LiveExecutorHarness) -> None:
    resources = ResourceRequirements(
        reservations=Resources(memory_bytes=1 << 20), limits=Resources(memory_bytes=9 << 20)
    )
    config = await host_config(mock, node, task_spec={"resources": resources})
    assert (config["Memory"], config.get("MemoryReservation")) == (9 << 20, None)


async def test_log_options_without_a_driver(mock: MockEngine, node: LiveExecutorHarness) -> None:
    config = await host_config(mock, node, task_spec={"log_driver": Driver("", {"max-file": "3"})})
    assert config["LogConfig"] == {"Type": "", "Config": {"max-file": "3"}}


@pytest.mark.parametrize(
    ("options", "passed"),
    [
        ("", None),
        ("null", None),
        ("[]", None),
        ('[["noexec"],["uid","5"]]', [["noexec"], ["uid", "5"]]),
        ("noexec,uid=5", [["noexec"], ["uid", "5"]]),
    ],
)
async def test_tmpfs_options_of_all_managers(
    mock: MockEngine, node: LiveExecutorHarness, options: str, passed: list[list[str]] | None
) -> None:
    mount = Mount(type=MountType.TMPFS, target="/t", tmpfs_options=TmpfsOptions(4096, 0o3770, options))
    config = (await host_config(mock, node, mounts=(mount,)))["Mounts"][0]["TmpfsOptions"]
    assert (config["Mode"], config.get("Options") or None) == (0o3770, passed)


async def test_secrets_need_an_engine_that_sees_the_files(mock: MockEngine, node: LiveExecutorHarness) -> None:
    secret = a_secret("key", b"value")
    task = node.bare_task(image=IMAGE, secrets=(secret_reference(secret),))
    assert isinstance(node.executor, DockerExecutor)
    where = f"{node.executor.files.root}/{task.id}/0"
    mock.refusals["/containers/create"] = (400, f"bind source path does not exist: {where}")
    error = (await node.do(PREPARE, task, [secret])).error
    assert "does not see the files of secrets and configs; start the node with SWARMLAB_TASK_FILES" in str(error)


async def test_secrets_can_be_in_a_shared_folder(
    mock: MockEngine, engine: ContainerEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SWARMLAB_TASK_FILES", str(tmp_path / "shared"))
    node, secret = LiveExecutorHarness(lambda facts: DockerExecutor(engine, facts)), a_secret("key", b"value")
    await node.open()
    await node.do(PREPARE, node.bare_task(image=IMAGE, secrets=(secret_reference(secret),)), [secret])
    await node.close()
    [container] = mock.containers.values()
    assert container["Config"]["HostConfig"]["Mounts"][0]["Source"].startswith(f"{tmp_path}/shared/")


async def test_the_generic_resources_of_the_engine(mock: MockEngine, node: LiveExecutorHarness) -> None:
    mock.info["GenericResources"] = [
        {"NamedResourceSpec": {"Kind": "gpu", "Value": "GPU-1"}},
        {"DiscreteResourceSpec": {"Kind": "ssd", "Value": 3}},
    ]
    described = await node.executor.describe()
    assert described.resources is not None
    assert described.resources.generic == (generic_unit("gpu", "GPU-1"), generic_amount("ssd", 3))


# Logs


def frame(stream: int, data: bytes) -> bytes:
    return bytes([stream, 0, 0, 0]) + len(data).to_bytes(4, "big") + data


async def lines(mock: MockEngine, node: LiveExecutorHarness, log: bytes, **spec: Any) -> list[TaskLogLine]:
    mock.log = log
    task = node.bare_task(image=IMAGE, **spec)
    await node.run(task)
    return await node.logs(task)


async def test_times_with_an_offset(mock: MockEngine, node: LiveExecutorHarness) -> None:
    log = frame(2, b"2026-03-01T01:30:00.25+05:30 a\n") + frame(1, b"2026-02-28T16:00:00-04:00 b\n")
    assert await lines(mock, node, log) == [
        TaskLogLine(timestamp=Instant(AT + 250_000_000), stream=LogStream.LOG_STREAM_STDERR, data=b"a\n"),
        TaskLogLine(timestamp=Instant(AT), stream=LogStream.LOG_STREAM_STDOUT, data=b"b\n"),
    ]


@pytest.mark.parametrize("length", [0, 10, 16_384, 16_385, 700_000])
async def test_a_terminal_has_no_limit_for_lines(mock: MockEngine, node: LiveExecutorHarness, length: int) -> None:
    """The Engine puts a time before each piece of 16 KiB, which is no part of the output."""
    text = bytes(ord("a") + place % 23 for place in range(length))
    pieces = [text[begin : begin + 16_384] for begin in range(0, length + 1, 16_384)]
    written = b"".join(b"2026-03-01T00:00:0%dZ " % (place % 10) + piece for place, piece in enumerate(pieces))
    found = await lines(mock, node, (written + b"\r\n") * 2, tty=True)
    assert b"".join(line.data for line in found) == (text + b"\r\n") * 2


async def test_an_error_of_the_engine_is_no_line_of_the_task(mock: MockEngine, node: LiveExecutorHarness) -> None:
    with pytest.raises(ExecutorError, match="the engine cannot read the log: file is damaged"):
        await lines(mock, node, frame(1, b"2026-03-01T00:00:00Z a\n") + frame(3, b"file is damaged\n"))


async def test_the_default_socket_counts_if_docker_host_names_a_swarmlab_cluster(
    engine: ContainerEngine, mock: MockEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Users of a cluster export its address, and may start another one in that shell."""
    assert (await check_engine()).url == engine.url
    mock.platform = "swarmlab"
    monkeypatch.setattr(address, "DEFAULT_URL", f"unix://{tmp_path}/default.sock")
    with pytest.raises(EngineAbsentError, match=r"default\.sock: No such file"):
        await check_engine()
    with pytest.raises(EngineAbsentError, match=r"engine\.sock: it is a swarmlab cluster"):
        await check_engine(engine.url)
    async with MockEngine().on_socket(tmp_path / "default.sock") as url:
        assert (await check_engine()).url == url


# The life of the Engine


@pytest.mark.parametrize(
    ("started", "ended", "has_failed"),
    [
        ("2020-01-01T10:00:00+02:00", "2020-01-01T09:00:00Z", False),
        ("2020-01-01T09:00:00.5Z", "2020-01-01T09:00:00.25Z", True),
        ("", "2020-01-01T09:00:00Z", True),
        ("", "2200-01-01T09:00:00Z", False),
    ],
)
async def test_exit_code_0_is_a_success_if_the_engine_has_outlived_it(
    node: LiveExecutorHarness, mock: MockEngine, started: str, ended: str, has_failed: bool
) -> None:
    task = node.bare_task(image=IMAGE)
    assert (await node.do(PREPARE, task)).error is None
    [container] = mock.containers.values()
    mock.started, container["State"] = started, {"Status": "exited", "ExitCode": 0, "FinishedAt": ended}
    error = (await node.do(ControllerOperation.WAIT, task)).error
    assert str(error or "") == ("task: ended with its Docker Engine (exit code 0)" if has_failed else "")


async def test_an_engine_that_serves_only_its_open_connections_is_silent(
    engine: ContainerEngine, tmp_path: Path
) -> None:
    answers: asyncio.Queue[bool] = asyncio.Queue()
    engine.events.subscribers.append(lambda: answers.put_nowait(engine.events.answers))
    await engine.events.open()
    closed = (tmp_path / "engine.sock").rename(tmp_path / "closed")
    assert not await answers.get()
    closed.rename(tmp_path / "engine.sock")
    assert await answers.get()


@pytest.mark.parametrize("has_new_stream", [False, True])
async def test_a_clock_that_was_set_back_fails_no_job(
    node: LiveExecutorHarness, engine: ContainerEngine, mock: MockEngine, has_new_stream: bool
) -> None:
    task = node.bare_task(image=IMAGE)
    controller = node.executor.controller(task, Dependencies())
    await controller.prepare()
    await controller.start()
    if has_new_stream:
        await engine.events.close()
        await engine.events.open()
    [container] = mock.containers.values()
    mock.started = "2020-01-01T11:00:00Z"
    container["State"] = {"Status": "exited", "ExitCode": 0, "FinishedAt": "2020-01-01T09:00:00Z"}
    engine.events._deliver({"Actor": {"Attributes": container["Config"]["Labels"]}})
    with pytest.raises(ExecutorError, match="ended with its Docker Engine") if has_new_stream else nullcontext():
        await controller.wait()
    await controller.close()


@pytest.mark.parametrize(("status", "answers"), [(403, True), (502, False), (503, False)])
async def test_a_proxy_without_its_engine_is_silent(
    engine: ContainerEngine, mock: MockEngine, status: int, answers: bool
) -> None:
    mock.refusals["/_ping"] = status, "from the proxy"
    await engine.events.open()
    assert engine.events.answers == answers


async def test_no_node_starts_beside_an_engine_that_shuts_down(engine: ContainerEngine, tmp_path: Path) -> None:
    await engine.info()
    closed = (tmp_path / "engine.sock").rename(tmp_path / "closed")
    executor = DockerExecutor(engine, LiveExecutorHarness(lambda facts: DockerExecutor(engine, facts)).facts)
    with pytest.raises(EngineAbsentError):
        await executor.adopt([])
    closed.rename(tmp_path / "engine.sock")
    await executor.adopt([])
    await executor.close()


async def test_a_ping_waits_for_a_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ssh").write_text("#!/bin/sh\nread request\necho HTTP/1.0 200 OK\nwhile read rest; do :; done\n")
    (tmp_path / "ssh").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("swarmlab.edges.docker.engine.CONNECT_SECONDS", 0)
    async with AsyncExitStack() as stack:
        engine = ContainerEngine("ssh://far")
        stack.push_async_callback(engine.close)
        await engine.ping()


# Podman, with the answers of 4.3.1


async def test_podman_is_one_machine_without_overlays(mock: MockEngine, engine: ContainerEngine) -> None:
    mock.component, ids = "Podman Engine", []
    for number, name in enumerate(["here", "here", "there"]):
        mock.info = {"ID": str(number), "Name": name}
        ids.append((await engine.info())["ID"])
    assert ids[0] == ids[1] != ids[2]
    async with AsyncExitStack() as stack:
        assert "Podman" in (await choose_executor("auto", stack)).lacks


async def test_podman_has_its_own_filters_for_events(mock: MockEngine, engine: ContainerEngine) -> None:
    mock.component = "Podman Engine"
    await engine.events.open()
    filters = json.loads(mock.requested("/events")[0].query["filters"])
    assert "died" in filters["event"]
    assert "label" not in filters


@pytest.mark.parametrize(
    ("cause", "status"), [("network already exists", 409), ("network is being used", 403), ("disk full", 500)]
)
def test_errors_of_podman_get_the_status_of_docker(cause: str, status: int) -> None:
    error = rejection(500, json.dumps({"cause": cause, "message": f"site: {cause}", "response": 500}).encode())
    assert (str(error), error.status) == (f"site: {cause}", status)
