"""A Docker Swarm that its own managers keep running, with the decisions and the control socket of swarmlab."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping
from contextlib import AsyncExitStack, aclosing, closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached_swarm.attached_core import AttachedCore
from swarmlab.attached_swarm.attached_metrics import attached_source, attached_targets
from swarmlab.attached_swarm.control_plane import AttachedControlPlane
from swarmlab.attached_swarm.mirror import PATHS, SwarmMirror
from swarmlab.attached_swarm.mover_messages import ReadService, RemoveTask, WriteService
from swarmlab.attached_swarm.node_marks import MarkNode, UnmarkNode
from swarmlab.attached_swarm.swarm_connection import SwarmConnection, connect_swarm
from swarmlab.attached_swarm.swarm_logs import read_logs
from swarmlab.attached_swarm.swarmkit_socket import SwarmKitSocket, find_swarmkit_socket, open_swarmkit_socket
from swarmlab.component import Event, effect_handler
from swarmlab.edges.disk.directory import DirectoryLock, make_directory, replace_file
from swarmlab.edges.grpc.cluster_server import user_services
from swarmlab.edges.grpc.socket_server import SocketServer
from swarmlab.edges.http import MetricsServer
from swarmlab.edges.loop_driver import FailureSignal, LiveClock, LoopTimers, new_seed
from swarmlab.edges.plugins.plugin_process import PluginProcess
from swarmlab.edges.stacked_context import StackedContext
from swarmlab.manager.rebalancer.settings import AUTO, PLAN, TRIAL
from swarmlab.manager.rebalancer.state import configure_start, encode_failures, encode_state, restore_state
from swarmlab.node import Ports
from swarmlab.serving.config import MetricsConfig, SchedulingConfig
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.lab_service import LabService, lab_handler
from swarmlab.serving.monitoring import metrics_server
from swarmlab.serving.page_source import page_source
from swarmlab.store import Committed

#: Seconds between two readings of a kind, if no event comes. Tasks have no events in Docker's API.
_PERIODS: Mapping[type[api.StoreObject], float] = {
    api.Node: 2.0,
    api.Task: 8.0,
    api.Service: 8.0,
    api.Network: 60.0,
    api.Cluster: 60.0,
}
#: The same for tasks while some start or stop; and the pause as a multiple of the time that a reading takes.
_CHANGING_SECONDS, _PAUSE_SHARE = 0.5, 20
#: How long the end of the process waits for moves under way. The next start ends those that are left.
#: What a killed instance has left takes more than 30 s: 10 s for its move, and 20 s for its node.
_FINISH_POLL_SECONDS, _FINISH_POLLS = 0.1, 600
#: Seconds between two readings of an image. The manager may have pulled it, or another one under its tag.
_IMAGE_SECONDS = 15.0
#: Pause after an error.
_RETRY_SECONDS = 2.0
#: File with the settings, budgets and plans of the rebalancer.
_STATE_FILE = "rebalancer.json"


class AttachedConfig(SchedulingConfig, frozen=True, kw_only=True):
    """Configuration of `swarmlab attach`."""

    strategy: str = "rebalance"
    #: Address of a manager's Docker API; empty: the Engine of the environment.
    docker: str = ""
    #: The control socket.
    socket: Path
    #: Stores the settings, budgets and plans of the rebalancer. None: this is for one command, so they cannot change.
    state_dir: Path | None = None
    #: Without `state_dir`: the folder that keeps only the failed moves, so that the next command does not repeat them.
    failures_dir: Path | None = None
    #: Move tasks without a request.
    auto: bool = False
    #: Plan as with `auto`, but only log the moves.
    trial: bool = False
    #: Settings of the rebalancer for this start.
    settings: Mapping[str, str] = {}
    #: How long automatic moves leave a service alone after a deployment: `docker service rollback` then still works.
    rollback_time: api.Duration = api.HOUR
    #: None: there is no metrics server.
    metrics: MetricsConfig | None = None


class AttachedLab(LabService):
    """What the Lab service offers of an attached swarm."""

    #: Address of the Docker Engine.
    attached = ""
    #: Address of the metrics; empty if there are none.
    metrics = ""

    def status(self) -> api.LabStatus:
        return replace(super().status(), attached=self.attached, metrics=self.metrics)


class AttachedSwarm(StackedContext):
    """Follows a swarm, and serves what a manager of swarmlab serves on its control socket.

    An async context. After entry, the state of the swarm has been read once.

    Args:
        connection: That to the swarm, which is closed on exit; None: a new one.

    Raises on entering:
        ExecutorError, Precondition: There is no manager of a swarm, or it does not let this user in.
        StateError: The state directory is in use or not writable, or the socket cannot be created.
        UnknownPlugin, PluginError: A strategy does not exist or cannot be loaded.
    """

    # Available after entry.
    core: AttachedCore
    #: None without a metrics server.
    metrics: MetricsServer | None = None
    #: None: this user cannot open it, or the manager is on another machine.
    swarmkit: SwarmKitSocket | None = None
    _connection: SwarmConnection
    _mirror: SwarmMirror
    _group: asyncio.TaskGroup

    def __init__(self, config: AttachedConfig, connection: SwarmConnection | None = None) -> None:
        self.config = config
        self._given_connection = connection
        self.clock = LiveClock()
        self.event_log = EventLog(self.clock, find_name=self._find_name)
        #: Why the last reading failed; empty if it did not.
        self._error = ""
        #: Kinds to read at once.
        self._dirty: set[type[api.StoreObject]] = set()
        self._changed = asyncio.Event()
        #: SwarmKit reports the states of tasks.
        self._is_watching = False
        #: Held from a request to the use of its answer, so that no older answer follows a newer one.
        self._reading = asyncio.Lock()
        #: {image: (its facts, when they were read)}
        self._images: dict[str, tuple[api.ImageFacts | None, float]] = {}

    @property
    def description(self) -> str:
        """The swarm in a few words."""
        return f"the Docker Swarm at {self._connection.engine.url}"

    async def _start(self, stack: AsyncExitStack) -> None:
        config = self.config
        connection = self._connection = self._given_connection or await connect_swarm(config.docker)
        stack.push_async_callback(connection.close)
        await self._open_swarmkit(stack)
        if config.state_dir is not None:
            make_directory(config.state_dir)
            stack.enter_context(DirectoryLock(config.state_dir / "lock"))
        host = config.host(stack.enter_context(closing(PluginProcess(self.clock))))
        group = self._group = await stack.enter_async_context(asyncio.TaskGroup())
        signal = FailureSignal()
        watching = group.create_task(signal.wait(), name="failures")
        stack.callback(watching.cancel)

        def create_timers(fire: Callable[[str, str], None]) -> LoopTimers:
            timers = LoopTimers(self.clock, signal.guard(fire))
            stack.callback(timers.close)
            return timers

        core = self.core = AttachedCore(
            new_seed(),
            host,
            Ports(clock=self.clock, timers=create_timers, send=_no_receiver, record=self.event_log.record),
            (
                effect_handler(ReadService, lambda _, effect: self._run(self._read_service(effect))),
                effect_handler(WriteService, lambda _, effect: self._run(self._write_service(effect))),
                effect_handler(MarkNode, lambda _, effect: self._run(self._report(connection.mark_node(effect)))),
                effect_handler(UnmarkNode, lambda _, effect: self._run(self._report(connection.unmark_node(effect)))),
                effect_handler(RemoveTask, lambda _, effect: self._run(self._remove_task(effect))),
            ),
            can_remove=self.swarmkit is not None,
        )

        def logs(
            selector: api.LogSelector, options: api.LogSubscriptionOptions
        ) -> AsyncGenerator[api.SubscribeLogsMessage, None]:
            return read_logs(connection.engine, core.view, selector, options)

        self._mirror = SwarmMirror(core.store, config.rollback_time, can_remove=self.swarmkit is not None)
        await self._read(PATHS)
        self._restore_state(stack)
        core.become_leader()
        core.report(self._mirror.remains)
        laboratory = AttachedLab(core, host, self.event_log, group, str(config.state_dir or ""))
        laboratory.attached = connection.engine.url
        laboratory.set_shadows(config.shadow)
        stack.callback(laboratory.close)
        if config.metrics is not None:
            source, https = page_source(core, laboratory, logs), config.metrics.certificate is not None
            server = metrics_server(
                config.metrics,
                attached_source(core, laboratory, lambda: self._error),
                lambda address: attached_targets(core.view, address, is_https=https),
                page=lambda: source,
            )
            self.metrics = await stack.enter_async_context(server)
            laboratory.metrics, laboratory.page = self.metrics.url, self.metrics.page_url
        control_plane = AttachedControlPlane(core, is_lasting=config.state_dir is not None)
        services = user_services(control_plane, logs, lab_handler(control_plane, laboratory))
        await stack.enter_async_context(SocketServer(config.socket, services))
        following = group.create_task(self._follow(), name="swarm state")
        stack.callback(following.cancel)
        events = group.create_task(self._follow_events(), name="swarm events")
        stack.callback(events.cancel)
        if self.swarmkit is not None:
            stack.callback(group.create_task(self._follow_tasks(self.swarmkit), name="task events").cancel)
        stack.push_async_callback(self._finish_moves)

    async def _open_swarmkit(self, stack: AsyncExitStack) -> None:
        """Use SwarmKit's control socket if it is there. All but the removal of tasks works without it."""
        path = find_swarmkit_socket(self._connection.engine.address)
        if path is not None:
            try:
                self.swarmkit = await stack.enter_async_context(open_swarmkit_socket(path))
            except api.SwarmlabError as error:
                self.event_log.record("attach", "swarmkit-unreachable", {"error": str(error)})

    def _find_name(self, key: str) -> str:
        """Return the name of the service or node with this id; empty if there is none."""
        view = self.core.view
        node, service = view.node(api.NodeId(key)), view.service(api.ServiceId(key))
        return api.node_name(node) if node is not None else api.name_of(service) if service is not None else ""

    def _run(self, work: Any) -> None:
        self._group.create_task(work)

    # The state of the swarm

    async def _read(self, kinds: Collection[type[api.StoreObject]]) -> None:
        async with self._reading:
            self._mirror.apply(await self._connection.read(kinds), self.clock())
            self.core.report(self._mirror.remains)
        if api.Service in kinds:
            await self._read_images()

    async def _read_images(self) -> None:
        """Read the images that are new, or were read some time ago."""
        now, known = asyncio.get_running_loop().time(), self._images
        self._images = {
            name: known[name]
            if name in known and now < known[name][1] + _IMAGE_SECONDS
            else (await self._connection.read_image(name), now)
            for name in sorted(self._mirror.images)
        }
        self._mirror.set_images({name: facts for name, (facts, _) in self._images.items() if facts}, self.clock())

    async def _follow(self) -> None:
        """Read each kind again after its period, or at once after an event."""
        time = asyncio.get_running_loop().time
        due = {kind: time() + period for kind, period in _PERIODS.items()}
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, min(due.values()) - time())):
                    await self._changed.wait()
            self._changed.clear()
            begin = time()
            kinds = [kind for kind, at in due.items() if at <= begin or kind in self._dirty]
            self._dirty.clear()
            try:
                await self._read(kinds)
            except api.ExecutorError as error:
                self._dirty.update(kinds)
                if str(error) != self._error:
                    self._error = str(error)
                    self.event_log.record("attach", "swarm-unreachable", {"error": self._error})
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            self._error = ""
            end = time()
            due |= {kind: end + _PERIODS[kind] for kind in kinds}
            if self._mirror.changing_tasks and not self._is_watching:
                due[api.Task] = min(due[api.Task], end + max(_CHANGING_SECONDS, _PAUSE_SHARE * (end - begin)))

    async def _follow_events(self) -> None:
        """Read what has changed as soon as Docker reports it."""
        while True:
            try:
                async for kind in self._connection.events():
                    # Tasks follow from services and nodes.
                    self._dirty.add(kind)
                    self._read_tasks_soon()
            except api.ExecutorError:  # `_follow` reports it.
                pass
            await asyncio.sleep(_RETRY_SECONDS)

    async def _follow_tasks(self, swarmkit: SwarmKitSocket) -> None:
        """Take each state of each task from SwarmKit."""
        while True:
            try:
                async with aclosing(swarmkit.watch_tasks()) as commits:
                    async for events in commits:
                        if not self._is_watching:
                            self._is_watching = True
                            self._read_tasks_soon()
                        async with self._reading:
                            for service in sorted(self._mirror.apply_events(events, self.clock())):
                                _, lists = await self._connection.read_service(service)
                                self._mirror.apply(lists, self.clock(), service)
            except api.SwarmlabError as error:
                if self._is_watching:
                    self.event_log.record("attach", "swarmkit-unreachable", {"error": str(error)})
            self._is_watching = False
            await asyncio.sleep(_RETRY_SECONDS)

    def _read_tasks_soon(self) -> None:
        self._dirty.add(api.Task)
        self._changed.set()

    async def _read_service(self, effect: ReadService) -> None:
        async with self._reading:
            read, lists = await self._connection.read_service(effect.service)
            self._mirror.apply(lists, self.clock(), effect.service)
        self.core.report(read)

    async def _write_service(self, effect: WriteService) -> None:
        self.core.report(await self._connection.write_service(effect.service, effect.version, effect.spec))

    async def _remove_task(self, effect: RemoveTask) -> None:
        assert self.swarmkit is not None, "the mover knows whether it is there"
        self.core.report(await self.swarmkit.remove_task(effect))

    async def _report(self, answer: Awaitable[Event]) -> None:
        self.core.report(await answer)

    async def _finish_moves(self) -> None:
        """Let the moves under way end, so that the specs of their services are as before."""
        self.core.stop_moves()
        for _ in range(_FINISH_POLLS):
            if not self.core.is_moving:
                return
            await asyncio.sleep(_FINISH_POLL_SECONDS)
        self.event_log.record("attach", "moves-left", {"why": "they take too long; the next start ends them"})

    # The state of the rebalancer

    def _restore_state(self, stack: AsyncExitStack) -> None:
        """Load the state of the rebalancer, and save it after each change."""
        store, config = self.core.store, self.config
        file, encode = config.state_dir and config.state_dir / _STATE_FILE, encode_state
        if file is None and config.failures_dir is not None and (cluster := store.view.cluster()) is not None:
            file, encode = config.failures_dir / f"failed-moves-{quote(cluster.id, safe='')}.json", encode_failures
        if file is not None:
            saved = file.read_bytes() if file.exists() else b""
            if saved:
                try:
                    store.commit(restore_state(store.view, saved))
                except api.StateError as error:
                    raise api.StateError(f"{file}: {error}; without the file, its settings are the defaults") from error

            def save(committed: Committed) -> None:
                nonlocal saved
                state = encode(committed.view)
                if state != saved:
                    file.parent.mkdir(0o700, parents=True, exist_ok=True)
                    replace_file(file, state)
                    saved = state

            stack.callback(store.watch(None, save).cancel)
        mode = TRIAL if self.config.trial else AUTO if self.config.auto else PLAN
        store.commit(configure_start(store.view, {**self.config.settings, "mode": mode}))


def _no_receiver(to: str, message: Any, _: int) -> None:
    raise AssertionError(f"nothing is connected, but {to} was to get {type(message).__name__}")
