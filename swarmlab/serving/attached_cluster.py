"""The process beside a cluster that others keep running: what it has for a Docker Swarm and for Kubernetes."""

import asyncio
import os
from abc import abstractmethod
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator, Mapping
from contextlib import AsyncExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node import DecisionCore, Ports
from swarmlab.edges.disk.directory import DirectoryLock, make_directory, replace_file
from swarmlab.edges.grpc.cluster_server import user_services
from swarmlab.edges.grpc.socket_server import SocketServer
from swarmlab.edges.live_plugin_server import start_plugin_server
from swarmlab.edges.loop_driver import FailureSignal, LiveClock, LoopTimers
from swarmlab.edges.stacked_context import StackedContext
from swarmlab.framework.file_presence import may_exist
from swarmlab.framework.metrics.arm_sample import with_headline_series
from swarmlab.framework.metrics.registry import MetricsSnapshot, merge_snapshots
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.discovery.registry import PluginRegistry
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.scheduling.rebalancer.settings import AUTO, PLAN, TRIAL
from swarmlab.scheduling.rebalancer.state import (
    add_failures,
    encode_failures,
    encode_state,
    restore_state,
)
from swarmlab.serving.attached_control_plane import AttachedControlPlane
from swarmlab.serving.attached_core import AttachedCore
from swarmlab.serving.config import MetricsConfig, SchedulingConfig
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.http import (
    MetricsServer,
    MetricsSource,
    ScrapeTarget,
    cluster_targets,
    process_metrics,
    with_cluster,
)
from swarmlab.serving.lab_service import LabService, lab_handler
from swarmlab.serving.monitoring import metrics_server
from swarmlab.serving.page_source import page_source
from swarmlab.serving.shared_state import STATE_FILE, SharedState, StateObject

#: How long the end of the process waits for moves under way. The next start ends those that are left.
#: What a killed instance has left takes more than 30 s: 10 s for its move, and 20 s for its node.
FINISH_SECONDS = 60
_FINISH_POLL_SECONDS = 0.1

#: Returns the log lines of tasks.
LogReader = Callable[[api.LogSelector, api.LogSubscriptionOptions], AsyncGenerator[api.SubscribeLogsMessage]]
#: The labels `instance` and `node_role` of the process, which is no node.
ATTACH = "attach"


def attached_source(
    core: DecisionCore,
    lab_service: LabService,
    check: str,
    error: Callable[[], str],
    more: Callable[[], MetricsSnapshot],
) -> MetricsSource:
    """Return the metrics and the check of the process.

    `check` names the check, `error` returns why the last reading failed, and `more` the series of this kind of cluster.
    """

    def read() -> MetricsSnapshot:
        own: MetricsSnapshot = {**process_metrics(), "swarmlab_attach_connected": {(): int(not error())}}
        if error():
            return own  # The last state would look healthy for as long as the cluster does not answer.
        return with_headline_series(
            merge_snapshots(own, core.metrics_snapshot(), lab_service.metrics_snapshot(), more())
        )

    return MetricsSource(read, lambda: {check: error()})


def attached_targets(view: Snapshot, address: str, *, is_https: bool) -> Iterator[ScrapeTarget]:
    """Return the process, at the address that the client used, and the nodes that have a metrics label."""
    own = ScrapeTarget(
        address, {"__scheme__": "https" if is_https else "http", "instance": ATTACH, "node_role": ATTACH}
    )
    cluster = view.cluster()
    # A proxy before Docker's socket may hide the swarm's id.
    return with_cluster([own, *cluster_targets(view.nodes())], cluster.id if cluster is not None else ATTACH)


class AttachmentConfig(SchedulingConfig, frozen=True, kw_only=True):
    """Configuration of `swarmlab attach` for every kind of cluster."""

    strategy: str = ""
    #: The control socket.
    socket: Path
    #: Stores the settings, budgets and plans of the rebalancer. None: this is for one command.
    state_dir: Path | None = None
    #: The folder in which single commands keep their failed moves and a halt, unless the cluster stores them.
    failures_dir: Path | None = None
    #: Write settings, pauses and halts to the cluster. If not, they are only read from it.
    writes_state: bool = True
    #: Move tasks without a request.
    auto: bool = False
    #: Plan as with `auto`, but only log the moves.
    trial: bool = False
    #: Settings of the rebalancer for this start.
    settings: Mapping[str, str] = {}
    #: None: there is no metrics server.
    metrics: MetricsConfig | None = None


class AttachedLab(LabService):
    """What the Lab service offers of an attached cluster."""

    #: Adds what only the process knows to a status.
    complete_status: Callable[[api.LabStatus], api.LabStatus]
    #: Address of the metrics; empty if there are none.
    metrics = ""
    shared: SharedState

    def status(self) -> api.LabStatus:
        return self.complete_status(replace(super().status(), metrics=self.metrics))

    def disable_plugin(self, view: Snapshot, name: str, by: str) -> tuple[api.Changes, None]:
        """Return the changes of `plugin disable`. Raises `Precondition` in a single command without `attach`."""
        if not (self._state_dir or self.shared.list_running()):
            remedy = "start it again, with or without the plugin; 'swarmlab doctor' shows what it has left"
            raise api.Precondition(f"no 'swarmlab attach' runs for this cluster, so nothing calls {name}; {remedy}")
        return super().disable_plugin(view, name, by)

    def _list_other_plugins(self) -> list[str]:
        return [name for report in self.shared.list_running() for name in report.plugins]


class AttachedCluster(StackedContext):
    """Base class of the async contexts that follow a cluster, and serve what a manager serves on its control socket.

    The start of a subclass calls `_open`, creates `core`, reads the cluster, and calls `_restore_state` and `_serve`.
    """

    # Available after entry.
    core: AttachedCore
    registry: PluginRegistry
    shared: SharedState
    #: None without a metrics server.
    metrics: MetricsServer | None = None
    _group: asyncio.TaskGroup

    def __init__(self, config: AttachmentConfig) -> None:
        self.config = config
        self.clock = LiveClock()
        self.event_log = EventLog(self.clock, find_name=self._find_name)

    @abstractmethod
    def _complete_status(self, status: api.LabStatus) -> api.LabStatus:
        """Return the status with the address of the cluster, and further facts about it."""

    @abstractmethod
    def _reading_error(self) -> str:
        """Return why the last reading of the cluster failed; empty if it did not."""

    @abstractmethod
    def _own_metrics(self) -> MetricsSnapshot:
        """Return the series that only this kind of cluster has."""

    def _load_host(self, process: PluginProcess) -> Host:
        return self.config.host(process)

    async def _open(self, stack: AsyncExitStack) -> tuple[Host, Ports]:
        """Lock the state directory and load the strategies. Return what the core needs."""
        config = self.config
        if config.state_dir is not None:
            make_directory(config.state_dir)
            stack.enter_context(DirectoryLock(config.state_dir / "lock"))
        host = self._load_host(stack.enter_context(closing(PluginProcess(self.clock, start_plugin_server))))
        self.registry = host.registry
        self._group = await stack.enter_async_context(asyncio.TaskGroup())
        signal = FailureSignal()
        self._run_until_exit(stack, signal.wait(), "failures")

        def create_timers(fire: Callable[[str, str], None]) -> LoopTimers:
            timers = LoopTimers(self.clock, signal.guard(fire))
            stack.callback(timers.close)
            return timers

        return host, Ports(clock=self.clock, timers=create_timers, send=_no_receiver, record=self.event_log.record)

    async def _serve(self, stack: AsyncExitStack, host: Host, logs: LogReader, refusal: str, check: str) -> None:
        """Start the shadows, the metrics server and the control socket.

        `refusal` answers changes of the cluster's objects, and `check` names the health check of its connection.
        """
        config, core = self.config, self.core
        control_plane = AttachedControlPlane(core, self.shared, refusal, is_lasting=config.state_dir is not None)
        state_dir = str(config.state_dir or "")
        lab_service = AttachedLab(core, host, self.event_log, self._group, control_plane.managers, state_dir)
        lab_service.complete_status, lab_service.shared = self._complete_status, self.shared
        lab_service.rebalance_status = lambda: self.shared.complete_status(core.rebalance_status())
        lab_service.set_shadows(config.shadow)
        stack.callback(lab_service.close)
        if config.metrics is not None:
            source = page_source(core, lab_service, logs, outage=self._outage)
            https = config.metrics.certificate is not None
            server = metrics_server(
                config.metrics,
                attached_source(core, lab_service, check, self._reading_error, self._own_metrics),
                lambda address: attached_targets(core.view, address, is_https=https),
                page=lambda: source,
            )
            self.metrics = await stack.enter_async_context(server)
            lab_service.metrics, lab_service.page = self.metrics.url, self.metrics.page_url
        services = user_services(control_plane, logs, lab_handler(control_plane, lab_service))
        await stack.enter_async_context(SocketServer(config.socket, services))

    def _outage(self) -> str:
        """Return the outage for the page, without the error: that names servers, users and files."""
        return "The cluster cannot be read; swarmlab doctor says why" if self._is_unreadable() else ""

    def _is_unreadable(self) -> bool:
        return bool(self._reading_error())

    def _find_name(self, key: str) -> str:
        """Return the name of the service or node with this id; empty if there is none."""
        view = self.core.view
        node, service = view.node(api.NodeId(key)), view.service(api.ServiceId(key))
        return api.node_name(node) if node is not None else api.name_of(service) if service is not None else ""

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        self._group.create_task(work)

    def _run_until_exit(self, stack: AsyncExitStack, work: Coroutine[Any, Any, Any], name: str) -> None:
        stack.callback(self._group.create_task(work, name=name).cancel)

    def _has_work(self) -> bool:
        """Return whether the end of the process has to wait."""
        return self.core.is_moving

    async def _finish_moves(self) -> None:
        """Let the moves under way end, so that nothing of them is left in the cluster."""
        self.core.stop_moves()
        for _ in range(round(FINISH_SECONDS / _FINISH_POLL_SECONDS)):
            if not self._has_work():
                return
            await asyncio.sleep(_FINISH_POLL_SECONDS)
        self.event_log.record("attach", "moves-left", {"why": "they take too long; the next start ends them"})

    async def _restore_state(self, stack: AsyncExitStack, stored: StateObject) -> None:
        """Load the state of the rebalancer from the files and the cluster, and save it after each change."""
        store, config, record = self.core.store, self.config, partial(self.event_log.record, "attach")
        shared = SharedState(stored, self.core, config.state_dir, self.clock, record, writes=config.writes_state)
        self.shared = shared
        #: {file: what it keeps of the state}
        files: dict[Path, Callable[[Snapshot], bytes]] = {}
        if config.state_dir is not None:
            files[config.state_dir / STATE_FILE] = encode_state
            self._load(config.state_dir / STATE_FILE, restore_state)
        if config.failures_dir is not None and (cluster := store.view.cluster()) is not None:
            file = config.failures_dir / f"failed-moves-{quote(cluster.id, safe='')}.json"
            # A service may have no home, or one that it cannot enter.
            if config.state_dir is None or os.access(file, os.W_OK):
                # A copy would bring a halt back after another machine has ended it.
                files[file] = lambda view: (
                    b"" if shared.is_stored or (shared.exists and not config.writes_state) else encode_failures(view)
                )
                self._load(file, add_failures)
        saved = {file: file.read_bytes() if may_exist(file) else b"" for file in files}

        def save() -> None:
            for file, encode in files.items():
                if (state := encode(store.view)) != saved[file]:
                    file.parent.mkdir(0o700, parents=True, exist_ok=True)
                    replace_file(file, state)
                    saved[file] = state

        stack.callback(store.watch(None, lambda _: save()).cancel)
        mode = TRIAL if self.config.trial else AUTO if self.config.auto else PLAN
        await shared.start({**config.settings, "mode": mode})
        if config.state_dir is not None:
            shared.check_readable()
        stack.callback(save)
        stack.push_async_callback(shared.close)
        self._run_until_exit(stack, shared.follow(save), "shared state")

    def _load(self, file: Path, restore: Callable[[Snapshot, bytes], api.Changes]) -> None:
        if may_exist(file) and (saved := file.read_bytes()):
            try:
                self.core.store.commit(restore(self.core.store.view, saved))
            except api.StateError as error:
                raise api.StateError(f"{file}: {error}; without the file, its settings are the defaults") from error


def _no_receiver(to: str, message: Any, _: int) -> None:
    raise AssertionError(f"nothing is connected, but {to} was to get {type(message).__name__}")
