"""The controller of a task that runs as a container."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import may_finish
from swarmlab.api.objects import task_name
from swarmlab.control_plane.agent.exec import (
    Dependencies,
    LogOptions,
    NotPrepared,
    RuntimeStatus,
    StartRefused,
    TaskLogLine,
)
from swarmlab.edges.docker.address import EngineAddress
from swarmlab.edges.docker.engine import Engine
from swarmlab.edges.docker.errors import EngineApiError
from swarmlab.formats.docker_json import parse_time
from swarmlab.formats.docker_json.tasks import image_facts_from_json
from swarmlab.own_cluster.executors.container_spec import container_of, format_probe_failure
from swarmlab.own_cluster.executors.docker.container import container_config, direct_addresses, port_status
from swarmlab.own_cluster.executors.docker.engine_events import TASK_LABEL, EngineEvents
from swarmlab.own_cluster.executors.docker.image_puller import ImagePuller, pull_policy
from swarmlab.own_cluster.executors.docker.networks import (
    EngineNetworks,
    TaskOverlays,
    container_addresses,
    container_networks,
    overlays_of,
)
from swarmlab.own_cluster.executors.docker.resolv_conf import with_resolv_conf
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.own_cluster.executors.task_files import FILES_VARIABLE, TaskFiles, task_files
from swarmlab.own_cluster.executors.template import context

_log = logging.getLogger(__name__)

STOP_SIGNAL = "SIGTERM"
#: Seconds between inspections without an event, by whether the event stream is connected.
INSPECT_SECONDS = {True: 60.0, False: 1.0}
#: Limit for the engine to set `OOMKilled` after it has reported the end of a container.
OOM_SECONDS = 2.0
#: Exit code after SIGKILL, which is also the signal of the kernel's OOM killer.
_KILLED = 137
_GONE, _CONFLICT = 404, 409


class ContainerEngine(Engine):
    """An Engine that runs tasks, for any number of nodes on its machine."""

    def __init__(self, address: EngineAddress | str | None = None) -> None:
        super().__init__(address)
        self.events = EngineEvents(self)
        self.networks = EngineNetworks(self)

    async def has_restarted_since(self, instant: api.Instant, stream: api.Instant | None) -> bool:
        """Return whether the engine has started after an instant. Raises a temporary error while it shuts down.

        An engine creates its default bridge at each start, after it has stopped the containers of a killed predecessor.
        Without that network, all that is known is that it has run since the event stream was opened.

        `stream` is `connected_at` of an event stream from before the instant. If it is still open, no time counts,
        since the clock may have been set back after the engine's start.
        """
        await self.ping()
        try:
            started = parse_time((await self.get_json("/networks/bridge"))["Created"])
        except EngineApiError as error:
            if error.temporary:
                raise
            started = self.events.connected_at if self.events.connected else None
        if self.events.connected and self.events.connected_at == stream:
            return False
        return started is None or started > instant

    async def close(self) -> None:
        """Close all connections to the engine. A second call does nothing."""
        await self.events.close()
        await super().close()


class ContainerContext(NamedTuple):
    """What the containers of one node share."""

    engine: ContainerEngine
    facts: NodeFacts
    files: TaskFiles
    pulls: ImagePuller
    #: Pull policy for tasks without a label.
    pull: str
    #: Tasks that have a container, as far as this process has found or created them.
    present: set[api.TaskId]
    #: None: the node carries no overlays.
    overlays: TaskOverlays | None
    #: Reports the networks of a container that have changed while its task runs.
    on_addresses: Callable[[api.TaskId, tuple[api.ContainerNetwork, ...]], None]

    def require_overlays(self) -> TaskOverlays:
        if self.overlays is None:
            raise api.ExecutorError("this node carries no overlays; 'swarmlab doctor' says why")
        return self.overlays


class DockerController:
    """Controls one task's container, which it finds by its name and checks by its label."""

    def __init__(self, node: ContainerContext, task: api.Task, dependencies: Dependencies) -> None:
        self._node = node
        self._engine = node.engine
        self._task = task
        self._dependencies = dependencies
        self._name = task_name(task)
        self._path = f"/containers/{quote(self._name, safe='')}"
        self._stack = contextlib.ExitStack()
        self._watch = self._stack.enter_context(self._engine.events.watch(task.id))
        #: The last inspection, and the version of the watch before it.
        self._inspected: tuple[int, dict[str, Any] | None] | None = None
        #: This object created the container and has not started it: no inspection is needed before `start`.
        self._is_new = False
        #: This object sent a signal to the container, which explains its exit.
        self._signalled = False
        #: `connected_at` of the last event stream that is known to be older than the container's end.
        self._stream: api.Instant | None = None

    async def prepare(self) -> None:
        """Pull the image, write the files, create the container."""
        if self._task.id in self._node.present and await self._inspect() is not None:
            return
        spec = container_of(self._task)
        labels = {**self._task.service_annotations.labels, **spec.labels}
        credentials = spec.pull_options.registry_auth if spec.pull_options is not None else ""
        policy = pull_policy(labels, self._node.pull)
        pull_error = await self._node.pulls.ensure_image(spec.image, policy, credentials)
        await self._create(pull_error)

    async def start(self) -> None:
        """Start the container, at most once, and wait until it is healthy if it has a health check."""
        # During a restart delay, `docker container prune` may have removed the container.
        if not self._is_new or self._task.not_before is not None:
            inspected = await self._inspect()
            if inspected is None:
                raise NotPrepared(f"not prepared on this node: no such container: {self._name}")
            if inspected["State"]["Status"] != "created":
                await self._wait_healthy()
                return
        try:
            await self._launch()
        except api.ExecutorError as error:
            if error.temporary:
                raise
            raise StartRefused(str(error)) from error
        await self._wait_healthy()

    async def _launch(self) -> None:
        self._inspected = None
        self._is_new = False
        networks, cluster = self._engine.networks, self._node.facts.cluster
        task = await self._with_overlays()
        await networks.connect(task, cluster, self._name)
        if overlays_of(task):
            # The first packet of the program needs the tunnel, and the rules that isolate it.
            async with networks.created(task, cluster):
                pass
            await self._node.require_overlays().set_up(task)
        self._stream = self._engine.events.connected_at
        try:
            await self._engine.request("POST", f"{self._path}/start")
        except EngineApiError as error:
            if error.status != _GONE:
                raise
            # Another process of the cluster may have removed the network before this container existed.
            async with networks.created(task, cluster):
                await self._engine.request("POST", f"{self._path}/start")

    async def wait(self) -> None:
        """Wait for the end of the container. While the engine is silent, the wait goes on."""
        unavailable = False
        while True:
            version, stream = self._watch.version, self._engine.events.connected_at
            try:
                inspected = await self._inspect()
                if inspected is not None and not _is_running(inspected):
                    await self._check_exit(inspected)
                    return
            except api.ExecutorError as error:
                if not error.temporary:
                    raise
                if not unavailable:
                    _log.warning("task_unseen task=%s error=%s", self._task.id, error)
                unavailable = True
                await self._watch.wait_changed(version, INSPECT_SECONDS[False])
                continue
            unavailable, self._stream = False, stream
            if inspected is None and self._task.id not in self._node.present:
                raise api.ExecutorError(f"{api.ENDED_WITH_NODE}; its exit code is unknown")
            if inspected is None:
                raise api.ExecutorError(f"no such container: {self._name}")
            if overlays_of(self._task):
                await self._report_health(inspected)
            await self._check_health(inspected)
            await self._watch.wait_changed(version, INSPECT_SECONDS[self._watch.is_connected])

    async def shutdown(self) -> None:
        """Send the stop signal, and SIGKILL after the grace period."""
        inspected = await self._inspect()
        if inspected is None or not _is_running(inspected):
            return
        spec = container_of(self._task)
        signal = spec.stop_signal or inspected["Config"].get("StopSignal") or STOP_SIGNAL
        if await self._kill(signal) and not await self._wait_ended(api.stop_grace_period(self._task.spec) / api.SECOND):
            await self.terminate()

    async def terminate(self) -> None:
        """Send SIGKILL and wait for the end."""
        inspected = await self._inspect()
        if inspected is not None and _is_running(inspected) and await self._kill("SIGKILL"):
            await self._wait_ended(None)

    async def remove(self) -> None:
        """Stop the container; delete it with its anonymous volumes and its files."""
        await self.shutdown()
        self._inspected = None
        try:
            await self._engine.request("DELETE", self._path, {"v": "1", "force": "1"})
        except EngineApiError as error:
            if error.status == _CONFLICT:  # another client is removing it
                await self._wait_ended(None, gone=True)
            elif error.status != _GONE:
                raise
        if self._task.networks:
            await self._engine.networks.remove_unused(self._node.facts.cluster)
        self._node.files.remove(self._task.id)
        self._node.present.discard(self._task.id)

    async def status(self) -> RuntimeStatus:
        """Return the container's id, pid, exit code and host ports."""
        inspected = await self._inspect()
        if inspected is None:
            return RuntimeStatus()
        state = inspected["State"]
        return RuntimeStatus(
            api.ContainerStatus(
                container_id=inspected["Id"],
                pid=state.get("Pid") or 0,
                exit_code=state.get("ExitCode") or 0,
                networks=container_addresses(inspected, self._task),
                image=image_facts_from_json(inspected),
            ),
            port_status(inspected, self._task),
            direct_addresses(inspected),
        )

    async def logs(self, options: LogOptions) -> AsyncIterator[TaskLogLine]:
        """Yield the container's output from the engine's log."""
        try:
            async with self._engine.read_logs("containers", self._name, options) as lines:
                async for line in lines:
                    yield TaskLogLine(timestamp=line.timestamp or api.Instant(0), stream=line.stream, data=line.data)
        except EngineApiError as error:
            if error.status != _GONE:
                raise

    async def close(self) -> None:
        """Stop watching."""
        self._stack.close()

    async def _with_overlays(self) -> api.Task:
        """Return the task with all that the Engine needs to create its networks."""
        return await self._node.require_overlays().resolve(self._task) if overlays_of(self._task) else self._task

    async def _create(self, pull_error: str) -> None:
        facts, task = self._node.facts, await self._with_overlays()
        data = context(self._task, facts.hostname, await self._engine.platform())
        files = with_resolv_conf(task_files(self._task, self._dependencies, data), self._task)
        paths = self._node.files.write(self._task.id, files)
        config = container_config(self._task, facts, data, list(zip(files, paths, strict=True)))
        if await self._engine.networks.connects_at_creation(task):
            config["NetworkingConfig"] = {"EndpointsConfig": dict(container_networks(task))}
        try:
            async with self._engine.networks.created(task, facts.cluster):
                await self._engine.request(
                    "POST", "/containers/create", {"name": self._name}, msgspec.json.encode(config)
                )
        except EngineApiError as error:
            if error.status == _CONFLICT and await self._inspect() is not None:
                self._node.present.add(self._task.id)
                return
            self._node.files.remove(self._task.id)
            if error.status == _GONE and pull_error:
                raise api.ExecutorError(f"{error}; pull failed: {pull_error}") from error
            if str(self._node.files.root) in str(error):
                raise api.ExecutorError(
                    f"the Engine at {self._engine.url} does not see the files of secrets and configs; start the node "
                    f"with {FILES_VARIABLE} set to a directory that both have under the same path: {error}"
                ) from error
            raise
        self._node.present.add(self._task.id)
        self._is_new = True

    async def _wait_healthy(self) -> None:
        """Wait until the container is healthy, or return at once if it has no health check."""
        while True:
            version = self._watch.version
            inspected = await self._inspect()
            if inspected is None:
                raise api.ExecutorError(f"no such container: {self._name}")
            health = _health(inspected)
            if health in ("", "none", "healthy"):
                return
            if not _is_running(inspected):
                code = inspected["State"].get("ExitCode") or 0
                if code == 0 and may_finish(self._task):
                    return
                raise api.ExecutorError(f"ended before it was healthy ({code})", exit_code=code)
            await self._check_health(inspected)
            await self._watch.wait_changed(version, INSPECT_SECONDS[self._watch.is_connected])

    async def _with_reason(self, inspected: dict[str, Any]) -> dict[str, Any]:
        """Return the ended container as it is once the engine can have set `OOMKilled`.

        The engine receives the end and the OOM kill of a container in any order. Only an exit by a SIGKILL of unknown
        origin waits.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + OOM_SECONDS
        while (
            inspected["State"].get("ExitCode") == _KILLED
            and not inspected["State"].get("OOMKilled")
            and not self._signalled
            and self._inspected is not None
            and (left := deadline - loop.time()) > 0
        ):
            await self._watch.wait_changed(self._inspected[0], left)
            try:
                inspected = await self._inspect() or inspected
            except api.ExecutorError:
                break
        return inspected

    async def _check_exit(self, inspected: dict[str, Any]) -> None:
        """Raise the error that the end of the container means, if any.

        Many servers exit with 0 when their engine stops them. So only an end that the engine has outlived is a success.
        """
        state = inspected["State"]
        if state["Status"] == "created":
            raise api.ExecutorError("the container was never started on this node")
        code = state.get("ExitCode") or 0
        ended = parse_time(state["FinishedAt"]) if "FinishedAt" in state else None
        if ended is not None and await self._engine.has_restarted_since(ended, self._stream):
            raise api.ExecutorError(f"{api.ENDED_WITH_ENGINE} (exit code {code})", exit_code=code)
        if code != 0:
            state = (await self._with_reason(inspected))["State"]
            why = ": out of memory" if state.get("OOMKilled") else f": {state['Error']}" if state.get("Error") else ""
            raise api.ExecutorError(f"task: non-zero exit ({code}){why}", exit_code=code)

    async def _report_health(self, inspected: dict[str, Any]) -> None:
        """Withdraw an unhealthy container from its overlays. One that has recovered during a restart serves again."""
        is_unhealthy, networks = _health(inspected) == "unhealthy", container_addresses(inspected, self._task)
        self._node.on_addresses(self._task.id, tuple(replace(one, is_unhealthy=is_unhealthy) for one in networks))
        if is_unhealthy:
            await asyncio.sleep(api.WITHDRAWAL_SECONDS)

    async def _check_health(self, inspected: dict[str, Any]) -> None:
        """Stop an unhealthy container, and raise why it is."""
        if _health(inspected) == "unhealthy":
            await self.shutdown()
            ended = await self._inspect()
            code = ended["State"].get("ExitCode") if ended is not None else None
            raise api.ExecutorError(f"unhealthy: {_last_probe(inspected)}", exit_code=code)

    async def _inspect(self) -> dict[str, Any] | None:
        """Return the engine's inspection of the container, or None if it does not exist. Cached until an event."""
        version = self._watch.version
        if self._inspected is not None and self._inspected[0] == version and self._watch.is_connected:
            return self._inspected[1]
        inspected: dict[str, Any] | None
        try:
            inspected = await self._engine.get_json(f"{self._path}/json")
        except EngineApiError as error:
            if error.status != _GONE:
                raise
            inspected = None
        if inspected is not None and (inspected["Config"].get("Labels") or {}).get(TASK_LABEL) != self._task.id:
            raise api.ExecutorError(f"container {self._name!r} exists and does not belong to this task")
        self._inspected = (version, inspected)
        return inspected

    async def _kill(self, signal: str) -> bool:
        """Send a signal. Return whether the container was running."""
        self._inspected = None
        self._signalled = True
        try:
            await self._engine.request("POST", f"{self._path}/kill", {"signal": signal})
        except EngineApiError as error:
            if error.status in (_GONE, _CONFLICT):
                return False
            raise
        return True

    async def _wait_ended(self, seconds: float | None, *, gone: bool = False) -> bool:
        """Wait until the container has ended, or is `gone`. Return False after a timeout of `seconds`."""
        loop = asyncio.get_running_loop()
        end = None if seconds is None else loop.time() + seconds
        while True:
            version = self._watch.version
            inspected = await self._inspect()
            if inspected is None or not (gone or _is_running(inspected)):
                return True
            left = INSPECT_SECONDS[self._watch.is_connected]
            if end is not None:
                left = min(left, end - loop.time())
                if left <= 0:
                    return False
            await self._watch.wait_changed(version, left)


def _is_running(inspected: dict[str, Any]) -> bool:
    return inspected["State"]["Status"] in ("running", "paused", "restarting", "stopping", "removing")


def _health(inspected: dict[str, Any]) -> str:
    return str((inspected["State"].get("Health") or {}).get("Status") or "")


def _last_probe(inspected: dict[str, Any]) -> str:
    probes = (inspected["State"].get("Health") or {}).get("Log") or []
    if not probes:
        return "its health check failed"
    return format_probe_failure(probes[-1].get("ExitCode"), str(probes[-1].get("Output") or ""))
