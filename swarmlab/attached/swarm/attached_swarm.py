"""A Docker Swarm that its own managers keep running, with the decisions and the control socket of swarmlab."""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Collection, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing, suppress

from msgspec.structs import replace

from swarmlab import api
from swarmlab.attached.swarm.mirror import PATHS, SwarmMirror
from swarmlab.attached.swarm.mover import ROLLBACK_LOST
from swarmlab.attached.swarm.mover_messages import (
    NodeRead,
    ReadNode,
    ReadService,
    RollbacksGivenUp,
    ServiceRead,
    WriteService,
)
from swarmlab.attached.swarm.node_marks import MarkNode, UnmarkNode
from swarmlab.attached.swarm.state_config import StateConfig
from swarmlab.attached.swarm.swarm_connection import Lists, SwarmConnection, connect_swarm
from swarmlab.attached.swarm.swarm_core import SwarmCore
from swarmlab.attached.swarm.swarm_logs import read_logs
from swarmlab.attached.swarm.swarmkit_socket import SwarmKitSocket, find_swarmkit_socket, open_swarmkit_socket
from swarmlab.attached.swarm.unsafe_rollbacks import (
    describe_held_rollback,
    describe_unfinished_move,
    may_roll_back_by_itself,
)
from swarmlab.edges.docker.image_reader import ImageReader
from swarmlab.edges.loop_driver import new_seed
from swarmlab.framework.component import Event, effect_handler
from swarmlab.framework.metrics.registry import Labels, MetricsSnapshot
from swarmlab.framework.store import Snapshot
from swarmlab.plugin.move_rules import split_list
from swarmlab.scheduling.rebalancer.guards.rules import list_movable_images
from swarmlab.scheduling.rebalancer.state import load_state
from swarmlab.serving.attached_cluster import AttachedCluster, AttachmentConfig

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
#: Pause after an error.
_RETRY_SECONDS = 2.0
_DOCKERS = (
    "Docker's managers keep this swarm: create, change and remove its objects with the 'docker' command; 'swarmlab "
    "rebalance apply' moves tasks"
)
_ROLLBACK_UNSAFE = "rollback-unsafe"


class SwarmConfig(AttachmentConfig, frozen=True, kw_only=True):
    """Configuration of `swarmlab attach` for a Docker Swarm."""

    #: Address of a manager's Docker API; empty: the Engine of the environment.
    docker: str = ""
    #: How long automatic moves leave a service alone after a deployment: `docker service rollback` then still works.
    rollback_time: api.Duration = api.HOUR
    #: Look up the images that the manager lacks.
    reads_registries: bool = True
    #: At the end, remove the temporary specs that stay for rollbacks, unless an `attach` goes on.
    gives_up_rollbacks: bool = False


class AttachedSwarm(AttachedCluster):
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
    config: SwarmConfig
    core: SwarmCore
    #: None: this user cannot open it, or the manager is on another machine.
    swarmkit: SwarmKitSocket | None = None
    _connection: SwarmConnection
    _mirror: SwarmMirror
    _images: ImageReader

    def __init__(self, config: SwarmConfig, connection: SwarmConnection | None = None) -> None:
        super().__init__(config)
        self._given_connection = connection
        #: Why the last reading failed; empty if it did not.
        self._error = ""
        #: Kinds to read at once.
        self._dirty: set[type[api.StoreObject]] = set()
        self._changed = asyncio.Event()
        #: SwarmKit reports the states of tasks.
        self._is_watching = False
        #: Held from a request to the use of its answer, so that no older answer follows a newer one.
        self._reading = asyncio.Lock()
        #: {image: why it cannot be read}
        self.image_errors: Mapping[str, str] = {}
        #: After the exit: the rollbacks that can stall, because no instance is left.
        self.unsafe_rollbacks: tuple[api.UnsafeRollback, ...] = ()

    @property
    def description(self) -> str:
        """The swarm in a few words."""
        return f"the Docker Swarm at {self._connection.engine.url}"

    async def _start(self, stack: AsyncExitStack) -> None:
        config = self.config
        connection = self._connection = self._given_connection or await connect_swarm(config.docker)
        stack.push_async_callback(connection.close)
        await self._open_swarmkit(stack)
        host, ports = await self._open(stack)
        core = self.core = SwarmCore(
            new_seed(),
            host,
            ports,
            (
                effect_handler(ReadService, lambda _, effect: self._run(self._read_service(effect))),
                effect_handler(ReadNode, lambda _, effect: self._run(self._read_node(effect))),
                effect_handler(WriteService, lambda _, effect: self._run(self._write_service(effect))),
                effect_handler(MarkNode, lambda _, effect: self._run(self._report(connection.mark_node(effect)))),
                effect_handler(UnmarkNode, lambda _, effect: self._run(self._report(connection.unmark_node(effect)))),
            ),
        )

        def logs(
            selector: api.LogSelector, options: api.LogSubscriptionOptions
        ) -> AsyncGenerator[api.SubscribeLogsMessage]:
            return read_logs(connection.engine, core.view, selector, options)

        self._mirror = SwarmMirror(core.store, config.rollback_time)
        self._images = ImageReader(connection.engine)
        await self._read(PATHS)
        if config.reads_registries:
            await self._read_registries()
            self._run_until_exit(stack, self._follow_registries(), "registries")
        # It runs after the last synchronization. Of two instances that end together, one then knows that it is last.
        stack.callback(self._report_unsafe_rollbacks)
        await self._restore_state(stack, StateConfig(connection.engine))
        core.become_leader()
        core.report(self._mirror.remains)
        await self._serve(stack, host, logs, _DOCKERS, "swarm")
        self._run_until_exit(stack, self._follow(), "swarm state")
        self._run_until_exit(stack, self._follow_events(), "swarm events")
        if self.swarmkit is not None:
            self._run_until_exit(stack, self._follow_tasks(self.swarmkit), "task events")
        stack.push_async_callback(self._finish_moves)

    async def _finish_moves(self) -> None:
        """With `gives_up_rollbacks`, also remove the temporary specs for rollbacks, unless an `attach` keeps them."""
        await self.shared.synchronize()
        if self.config.gives_up_rollbacks and not self.shared.has_other_process:
            self.core.report(RollbacksGivenUp(tuple(sorted(self._mirror.held_rollbacks))))
        await super()._finish_moves()

    def _has_work(self) -> bool:
        """The last `attach` also waits for a deployment that Docker may roll back to a temporary spec."""
        is_last = self.config.state_dir is not None and not self.shared.has_other_process
        held = self._find_services(self._mirror.held_rollbacks)
        return super()._has_work() or (is_last and any(map(may_roll_back_by_itself, held)))

    def _find_services(self, ids: Collection[api.ServiceId]) -> list[api.Service]:
        return sorted(filter(None, map(self.core.view.service, ids)), key=api.name_of)

    def _list_held_rollbacks(self) -> tuple[api.UnsafeRollback, ...]:
        return tuple(map(describe_held_rollback, self._find_services(self._mirror.held_rollbacks)))

    def _report_unsafe_rollbacks(self) -> None:
        """Log the services that keep a temporary spec, although no instance is left to restore it."""
        if self.shared.has_other_process:
            return
        unfinished = map(describe_unfinished_move, self._find_services(self._mirror.remains.services))
        self.unsafe_rollbacks = (*self._list_held_rollbacks(), *unfinished)
        for each in self.unsafe_rollbacks:
            self.event_log.record("attach", _ROLLBACK_UNSAFE, {"service": each.service, "why": each.why})

    def list_rollback_warnings(self) -> Iterator[str]:
        """Return a text for each rollback that is lost or unsafe. They are complete after the exit."""
        for event in self.event_log.since():
            if event.name == ROLLBACK_LOST:
                fields = json.loads(event.fields)
                yield f"service {self._find_name(fields['service']) or fields['service']}: {fields['why']}"
        yield from (each.format() for each in self.unsafe_rollbacks)

    def _complete_status(self, status: api.LabStatus) -> api.LabStatus:
        is_attach_running = self.config.state_dir is not None or self.shared.has_other_process
        unsafe = () if is_attach_running else self._list_held_rollbacks()
        return replace(status, attached=self._connection.engine.url, reading_error=self._error, unsafe_rollbacks=unsafe)

    def _reading_error(self) -> str:
        return self._error

    def _own_metrics(self) -> MetricsSnapshot:
        return _managers(self.core.view)

    async def _open_swarmkit(self, stack: AsyncExitStack) -> None:
        """Use SwarmKit's control socket if it is there. Without it, the states of tasks are polled."""
        path = find_swarmkit_socket(self._connection.engine.address)
        if path is not None:
            try:
                self.swarmkit = await stack.enter_async_context(open_swarmkit_socket(path))
            except api.SwarmlabError as error:
                self.event_log.record("attach", "swarmkit-unreachable", {"error": str(error)})

    # The state of the swarm

    async def _read(self, kinds: Collection[type[api.StoreObject]]) -> None:
        async with self._reading:
            self._mirror.apply(await self._add_causes(await self._connection.read(kinds)), self.clock())
            self.core.report(self._mirror.remains)
        if api.Service in kinds:
            await self._images.read_engine(self._mirror.images)
            self._apply_images()

    async def _add_causes(self, lists: Lists) -> Lists:
        """Return the lists, with those of `_read_causes` if a task has stopped."""
        return lists | await self._read_causes() if self._mirror.shows_new_stop(lists) else lists

    async def _read_causes(self) -> Lists:
        """Read what may explain a stop that was just seen: a lost node, or a deployment during a move."""
        return await self._connection.read((api.Node, api.Service) if self.core.is_moving else (api.Node,))

    async def _read_registries(self) -> None:
        allowed = split_list(load_state(self.core.view).settings.allow)
        movable = list_movable_images(self.core.view.services(), allowed)
        skipped = self._mirror.images - movable - self._images.facts.keys()
        before = self._mirror.skipped_images
        # Labels may change during the lookups.
        self._mirror.set_skipped_images(before | skipped, self.clock())
        await self._images.read_registries(movable, self.core.view.nodes())
        self._apply_images()
        self._mirror.set_skipped_images(skipped, self.clock())
        if before & movable:
            self.core.plan_again()

    async def _follow_registries(self) -> None:
        """Look up new images. A slow registry must not delay the readings of the swarm."""
        while True:
            await asyncio.sleep(_RETRY_SECONDS)
            with suppress(api.ExecutorError):  # One of the Engine, which `_follow` reports.
                await self._read_registries()

    def _apply_images(self) -> None:
        facts, before, self.image_errors = self._images.facts, self.image_errors, self._images.errors
        self._mirror.set_images(facts, self.clock())
        for image, error in sorted(self.image_errors.items() - before.items()):
            self.event_log.record("attach", "image-unreadable", {"image": image, "error": error})
        if before.keys() & facts.keys():
            self.core.plan_again()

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
                            await self._apply_events(events)
            except api.SwarmlabError as error:
                if self._is_watching:
                    self.event_log.record("attach", "swarmkit-unreachable", {"error": str(error)})
            self._is_watching = False
            await asyncio.sleep(_RETRY_SECONDS)

    async def _apply_events(self, events: Sequence[api.WatchEvent]) -> None:
        tasks = (event.object for event in events if isinstance(event.object, api.Task))
        if self._mirror.has_live_task(task.id for task in tasks if task.desired_state == api.TaskState.SHUTDOWN):
            self._mirror.apply(await self._read_causes(), self.clock())
        for service in sorted(self._mirror.apply_events(events, self.clock())):
            await self._mirror_service(service)

    async def _mirror_service(self, service: api.ServiceId) -> ServiceRead:
        read, lists = await self._connection.read_service(service)
        try:
            self._mirror.apply(await self._add_causes(lists), self.clock(), service)
        except api.ExecutorError as error:
            return ServiceRead(service, None, (), str(error))
        return read

    def _read_tasks_soon(self) -> None:
        self._dirty.add(api.Task)
        self._changed.set()

    async def _read_service(self, effect: ReadService) -> None:
        async with self._reading:
            read = await self._mirror_service(effect.service)
        self.core.report(read)

    async def _read_node(self, effect: ReadNode) -> None:
        error = ""
        async with self._reading:
            try:
                self._mirror.apply_node(await self._connection.read_node(effect.node), self.clock(), effect.node)
            except api.ExecutorError as failure:
                error = str(failure)
            self.core.report(self._mirror.remains)
        self.core.report(NodeRead(effect.node, effect.service, error))

    async def _write_service(self, effect: WriteService) -> None:
        self.core.report(
            await self._connection.write_service(
                effect.service, effect.version, effect.spec, rolls_back=effect.rolls_back
            )
        )

    async def _report(self, answer: Awaitable[Event]) -> None:
        self.core.report(await answer)


def _managers(view: Snapshot) -> MetricsSnapshot:
    """Return the state of Docker's managers. They list nodes and tasks only while one of them leads."""
    reachable = Counter(
        node.manager_status.reachability is api.Reachability.REACHABLE
        for node in view.nodes()
        if node.manager_status is not None
    )
    found: dict[str, dict[Labels, float]] = {"swarmlab_raft_leader": {(): 1}}
    if reachable:  # Without the status of any manager, the numbers would say that the quorum is lost.
        found["swarmlab_raft_managers"] = {("reachable",): reachable[True], ("unreachable",): reachable[False]}
    return found
