"""Tasks while their Docker Engine is silent, or crashes and comes back."""

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.docker_engine import TEST_CLUSTER, engine_answers, import_test_image
from support.executor_harness import (
    FOREVER,
    LiveExecutorHarness,
    docker_harness,
    refused,
)
from support.waiting import PATIENCE_SECONDS, until, wait_until

from swarmlab.api import (
    NodeId,
)
from swarmlab.control_plane.agent.exec import ControllerOperation, Interrupt
from swarmlab.own_cluster.executors.controller_driver import ControllerDriver
from swarmlab.own_cluster.executors.docker import ContainerEngine, DockerExecutor
from swarmlab.own_cluster.executors.node_facts import NodeFacts

pytestmark = pytest.mark.docker

PREPARE, START, WAIT = ControllerOperation.PREPARE, ControllerOperation.START, ControllerOperation.WAIT
SHUTDOWN, REMOVE = ControllerOperation.SHUTDOWN, ControllerOperation.REMOVE


class Wire:
    """A connection to the engine that can be cut, as if the engine had stopped."""

    def __init__(self, behind: str, path: str) -> None:
        self._behind = behind.removeprefix("unix://")
        self.path = path
        self._server: asyncio.Server | None = None
        self._ends: set[asyncio.StreamWriter] = set()

    async def mend(self) -> None:
        """Accept connections."""
        self._server = await asyncio.start_unix_server(self._carry, self.path)

    async def cut(self) -> None:
        """Close all connections and accept no new ones."""
        assert self._server is not None
        self._server.close()
        for writer in list(self._ends):
            writer.transport.abort()
        await until(lambda: not self._ends, pause=0)

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there, out = await asyncio.open_unix_connection(self._behind)
        ends = {writer, out}
        self._ends |= ends
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(_copy(reader, out))
                group.create_task(_copy(there, writer))
        finally:
            for end in ends:
                end.transport.abort()
            self._ends -= ends


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
        writer.transport.abort()
    except ConnectionError:
        writer.transport.abort()


@pytest.fixture
async def wire(engine_at: str) -> AsyncIterator[Wire]:
    directory = tempfile.mkdtemp(prefix="swarmlab-")
    made = Wire(engine_at, f"{directory}/engine.sock")
    await made.mend()
    yield made
    await made.cut()
    await asyncio.to_thread(shutil.rmtree, directory)


@pytest.fixture
async def cuttable(engine: ContainerEngine, wire: Wire) -> AsyncIterator[LiveExecutorHarness]:
    far = ContainerEngine(f"unix://{wire.path}")
    async for made in docker_harness(far):
        yield made
    await far.close()


async def test_a_silent_engine_is_a_temporary_error_that_names_it(cuttable: LiveExecutorHarness, wire: Wire) -> None:
    task = cuttable.task(FOREVER)
    await cuttable.run(task)
    await wire.cut()
    for operation in (PREPARE, START, SHUTDOWN, REMOVE):
        error = (await cuttable.do(operation, task)).error
        assert error is not None
        assert error.temporary
        assert str(error).startswith(f"engine not reachable at unix://{wire.path}: ")
    assert not await engine_answers(f"unix://{wire.path}")
    await wire.mend()
    assert await engine_answers(f"unix://{wire.path}")
    assert (await cuttable.do(SHUTDOWN, task)).error is None


async def test_a_task_keeps_its_state_while_the_engine_is_silent(cuttable: LiveExecutorHarness, wire: Wire) -> None:
    task = cuttable.task(FOREVER)
    await cuttable.run(task)
    waiting = cuttable.begin(WAIT, task)
    await wire.cut()
    await wire.mend()
    other = cuttable.task("exit 0")
    await cuttable.run(other)
    assert not waiting.done()
    cuttable.interrupt(Interrupt(task.id))
    error = (await waiting).error
    assert error is not None
    assert error.temporary


async def test_an_end_in_the_silence_is_noticed_after_it(
    cuttable: LiveExecutorHarness, wire: Wire, engine: ContainerEngine
) -> None:
    exits, gone = cuttable.task(FOREVER), cuttable.task(FOREVER)
    waiting = []
    for task in (exits, gone):
        await cuttable.run(task)
        waiting.append(cuttable.begin(WAIT, task))
    await wire.cut()
    await engine.request("POST", f"/containers/web.3.{exits.id}/kill")
    await engine.request("DELETE", f"/containers/web.3.{gone.id}", {"force": "1"})
    await wire.mend()
    async with asyncio.timeout(PATIENCE_SECONDS):
        assert refused(await waiting[0]) == "task: non-zero exit (137)"
        assert refused(await waiting[1]) == f"no such container: web.3.{gone.id}"


async def test_a_worker_may_start_before_its_engine(engine_at: str, engine: ContainerEngine, caplog) -> None:
    directory = tempfile.mkdtemp(prefix="swarmlab-")
    wire = Wire(engine_at, f"{directory}/engine.sock")
    far = ContainerEngine(f"unix://{wire.path}")
    facts = NodeFacts(node_id=NodeId("early"), cluster=TEST_CLUSTER, hostname="h")
    executor = DockerExecutor(far, facts)
    async with ControllerDriver(executor, lambda event: None) as execution:
        adopting = asyncio.create_task(execution.adopt([]))
        async with asyncio.timeout(PATIENCE_SECONDS):
            await until(lambda: "adopt_waits" in caplog.text)
            await wire.mend()
            await adopting
    await executor.close()
    await far.close()
    await wire.cut()
    await asyncio.to_thread(shutil.rmtree, directory)


@pytest.fixture
async def own_engine() -> AsyncIterator[OwnEngine]:
    if os.getuid() != 0 or shutil.which("dockerd") is None or shutil.which("unshare") is None:
        pytest.skip("no root, dockerd or unshare: the test that kills an engine was skipped")
    made = OwnEngine()
    await made.start()
    import_test_image(made.url)
    yield made
    await made.kill()
    await asyncio.to_thread(made.clear)


class OwnEngine:
    """A dockerd that tests may kill, in its own network namespace: otherwise it deletes another engine's bridge."""

    def __init__(self) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="swarmlab-"))
        self.url = f"unix://{self.root}/docker.sock"
        self._process: asyncio.subprocess.Process | None = None

    async def start(self) -> None:
        """Start the engine, also after a crash."""
        for name in ("dockerd.pid", "exec/containerd/containerd.pid", "docker.sock"):
            (self.root / name).unlink(missing_ok=True)
        options = ("--bridge", "none", "--iptables=false", "--shutdown-timeout", "1")
        self._process = await asyncio.create_subprocess_exec(
            "unshare",
            "--net",
            "dockerd",
            *("--data-root", f"{self.root}/data", "--exec-root", f"{self.root}/exec"),
            *("--pidfile", f"{self.root}/dockerd.pid", "--host", self.url),
            *options,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
            start_new_session=True,
        )
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not await engine_answers(self.url):
                assert self._process.returncode is None, "dockerd does not come up"
                await asyncio.sleep(0.05)

    async def kill(self) -> None:
        """Kill the engine, like a crash."""
        assert self._process is not None
        self._process.kill()
        await self._process.wait()

    def clear(self) -> None:
        """End all processes that the killed engine left, and delete its directory."""
        wait_until(self._all_gone, lambda: f"processes of {self.root} do not end")
        for line in reversed(Path("/proc/self/mountinfo").read_text().splitlines()):
            if line.split()[4].startswith(str(self.root)):
                subprocess.run(["umount", "-l", line.split()[4]], check=True)
        shutil.rmtree(self.root)

    def _all_gone(self) -> bool:
        """Kill the remaining processes. Return whether there were none."""
        left = [
            int(path.name)
            for path in Path("/proc").iterdir()
            if path.name.isdecimal() and str(self.root).encode() in _command_line(path)
        ]
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not left


def _command_line(process: Path) -> bytes:
    try:
        return (process / "cmdline").read_bytes()
    except OSError:
        return b""


async def test_an_engine_that_crashes_and_comes_back(own_engine: OwnEngine) -> None:
    engine = ContainerEngine(own_engine.url)
    async for node in docker_harness(engine):
        task = node.task("trap 'exit 3' TERM; echo ready; while :; do sleep 0.05; done")
        await node.run(task)
        await node.line(task, b"ready")
        waiting = node.begin(WAIT, task)
        await own_engine.kill()
        error = (await node.do(PREPARE, node.task(FOREVER))).error
        assert error is not None
        assert error.temporary
        assert not waiting.done()
        await own_engine.start()
        async with asyncio.timeout(PATIENCE_SECONDS):
            answer = await waiting
        # Without live restore, an engine ends the containers of its previous process.
        assert refused(answer) in [f"task: ended with its Docker Engine (exit code {code})" for code in (3, 137)]
        again = node.task("exit 0")
        await node.run(again)
        assert (await node.do(WAIT, again)).error is None
    await engine.close()
