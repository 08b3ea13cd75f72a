"""Embedded cluster: managers and workers in this process, each a complete node, connected over the loopback."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import Any, Self

import grpc

from swarmlab import api
from swarmlab.control_plane.node.decision_core import Request
from swarmlab.edges.grpc import sockets
from swarmlab.edges.grpc.handlers import service_handler
from swarmlab.edges.grpc.socket_server import SocketServer
from swarmlab.edges.live_plugin_server import start_plugin_server
from swarmlab.edges.loop_driver import LiveClock, new_seed
from swarmlab.edges.scratch import scratch_directory, socket_directory
from swarmlab.edges.stacked_context import StackedContext
from swarmlab.framework.component import derived_rng
from swarmlab.framework.metrics.registry import MetricsSnapshot
from swarmlab.framework.store import EMPTY, CommitSubscription, Committed, Snapshot
from swarmlab.own_cluster.daemon import Daemon, DaemonConfig
from swarmlab.own_cluster.daemon.manager_runner import ManagerRunner
from swarmlab.own_cluster.daemon.relay_runner import RelayRunner
from swarmlab.own_cluster.docker_api.process import DockerTcpConfig, GatewayProcess
from swarmlab.own_cluster.local_cluster.earlier_state import mark_state, open_earlier_state
from swarmlab.own_cluster.local_cluster.executor_choice import record_executor, resolve_executor
from swarmlab.own_cluster.local_cluster.local_node import LocalNode, admission_changes, daemons_of
from swarmlab.own_cluster.local_cluster.monitoring import cluster_metrics_server
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.serving import lab_service
from swarmlab.serving.config import MetricsConfig, SchedulingConfig
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.http import MetricsServer
from swarmlab.serving.lab_service import LabService
from swarmlab.serving.page import NO_LEADER, PageSource
from swarmlab.serving.page_source import page_source

#: Name of the only manager. Several are `m1`, `m2`, ...
MANAGER = "manager"
#: Length of a Raft tick. On one machine the latency is a few milliseconds.
TICK_MS = 100
#: Timeout for a leader, and then for the sessions of the nodes. After it, the cluster starts without the missing ones.
READY_SECONDS = 20.0


class EmbeddedConfig(SchedulingConfig, frozen=True, kw_only=True):
    """Configuration of `swarmlab --strategy=...`."""

    #: One is no node of the cluster. Several are nodes, which run tasks too.
    managers: int = 1
    workers: int = 4
    #: "auto": the containers or processes of the last run; else docker, or sim without an Engine.
    executor: str = "auto"
    #: GPUs of each simulated node that tasks can share; 0: it has 8 that are counted as `gpu`.
    sim_gpus: int = 0
    #: Stores the cluster over restarts; None: a temporary directory that is deleted at the end.
    state_dir: Path | None = None
    #: Path of the control socket; None: there is none.
    socket: Path | None = None
    seed: int | None = None
    heartbeat: api.Duration = api.seconds(1)
    history: int = 5
    debounce: api.Duration = api.Duration(20 * api.MILLISECOND)
    #: None: there is no metrics server.
    metrics: MetricsConfig | None = None
    #: Address on which published ports are open.
    publish_addr: str = "127.0.0.1"
    #: Additional address of the Docker API; None: only the unix socket.
    docker_api: DockerTcpConfig | None = None


class EmbeddedCluster(StackedContext):
    """Managers and workers `w1`, `w2`, ... in this process, each with its own directory, port and certificate.

    An async context: it starts on entry. On exit its tasks are stopped, and only the state directory stays.

    If a component fails, the code in the context is cancelled, and the exit raises the error.

    Raises on entering:
        UnknownPlugin, PluginError: The strategy does not exist or cannot be loaded.
        StateError: The state directory is in use, not writable or damaged, or the socket cannot be created.
        ExecutorError: The selected executor is not available.
    """

    def __init__(self, config: EmbeddedConfig) -> None:
        self.config = config
        self.clock = LiveClock()
        self.event_log = EventLog(self.clock)
        self.events, self.follow_events = self.event_log.since, self.event_log.stream
        # Errors of the configuration have to appear now. Each manager has its own host.
        with closing(PluginProcess(self.clock, start_plugin_server)) as process:
            self._host = config.host(process)
        self.executor = ""
        #: Why "auto" has become the executor sim, with the remedy.
        self.why_simulated = ""
        self.state_dir = config.state_dir or Path()
        self._seed = config.seed if config.seed is not None else new_seed()
        #: {name: node}, the managers first.
        self._nodes: dict[str, LocalNode] = {}
        self._group = asyncio.TaskGroup()
        #: Serves the published ports for all nodes; None: tasks are simulated.
        self.relay: RelayRunner | None = None
        self._last_view: Snapshot = EMPTY
        self._subscriptions: list[_ClusterSubscription] = []
        #: {name of a node that a user has stopped: its id}. Without a leader, the store does not record that.
        self._stopped: dict[str, api.NodeId] = {}
        #: Serves the socket; None after that has begun.
        self._server: SocketServer | None = None
        #: The metrics server, after the start.
        self.metrics: MetricsServer | None = None
        #: The Docker API, after the start; None without a control socket.
        self.docker_api: GatewayProcess | None = None

    async def __aenter__(self) -> Self:
        async with _unwrap_single_exception():
            return await super().__aenter__()

    async def __aexit__(self, *failure: object) -> None:
        async with _unwrap_single_exception():
            await super().__aexit__()

    # State and requests

    @property
    def daemons(self) -> dict[str, Daemon]:
        """{name: daemon} of the started nodes, the managers first."""
        return daemons_of(self._nodes)

    @property
    def managers(self) -> list[ManagerRunner]:
        """The running managers, the leader first."""
        daemons = sorted(self.daemons.values(), key=lambda daemon: not daemon.is_leader)
        return [daemon.manager for daemon in daemons if daemon.manager is not None]

    @property
    def has_leader(self) -> bool:
        return any(daemon.is_leader for daemon in self.daemons.values())

    @property
    def leader(self) -> ManagerRunner:
        """The manager that leads, or another one while there is no leader. Raises `NotLeader` if none runs."""
        for manager in self.managers:
            return manager
        raise api.NotLeader

    @property
    def host(self) -> Host:
        """The strategies and plugins of the leader."""
        return self.managers[0].host if self.managers else self._host

    @property
    def lab(self) -> LabService:
        """The lab service of the leader."""
        return self.leader.lab_service

    @property
    def view(self) -> Snapshot:
        """The state of the leader, or the newest one of the managers while there is no leader."""
        managers = self.managers[:1] if self.has_leader else self.managers
        views = (manager.manager.view for manager in managers)
        self._last_view = max(views, key=lambda view: view.version, default=self._last_view)
        return self._last_view

    @property
    def cluster_id(self) -> api.ClusterId:
        cluster = self.view.cluster()
        return cluster.id if cluster is not None else api.ClusterId("")

    @property
    def strategy(self) -> str:
        """The name of the cluster's strategy, by a running manager."""
        for manager in self.managers:
            return manager.manager.plugin_admin.cluster_strategy_name(self.view)
        return self._host.strategy.name

    async def mutate[T](self, request: Request[T]) -> T:
        """Commit the changes of `request`, and return its response. Raises the errors of the request and the store."""
        return await self.leader.control_plane.mutate(request)

    def watch(self, since: int | None, deliver: Callable[[Committed], None]) -> _ClusterSubscription:
        """Call `deliver` with commits of one manager. If that manager stops, some commits may be missed."""
        assert since is None, "an embedded cluster has no history of commits"
        subscription = _ClusterSubscription(self._subscriptions, deliver)
        self._subscriptions.append(subscription)
        subscription.attach(self.managers)
        return subscription

    def _relay_metrics(self) -> MetricsSnapshot:
        return self.relay.metrics_snapshot() if self.relay is not None else {}

    def _page_source(self) -> PageSource | None:
        """Return what the page shows; None while no manager runs."""
        for runner in self.managers:
            watch = partial(self.watch, None)
            source = page_source(runner.manager, runner.lab_service, runner.router.logs, watch, outage=self._outage)
            return source._replace(stopped_nodes=lambda: tuple(self._stopped.values()))
        return None

    def _outage(self) -> str:
        return "" if self.has_leader else NO_LEADER

    # ProcessBackend

    def status(self) -> api.LabStatus:
        return api.LabStatus(
            cluster_id=self.cluster_id,
            strategy=self.strategy,
            version=self.view.version,
            state_dir=str(self.config.state_dir or ""),
            workers=self.nodes(),
            metrics=self.metrics.url if self.metrics is not None else "",
            page=self.metrics.page_url if self.metrics is not None else "",
        )

    def reload(self, name: str, by: str) -> tuple[str, ...]:
        """Reload plugins in all managers, the leader first. Raises `UnknownPlugin`, `PluginError`."""
        leader, *others = self.managers or [self.leader]
        names = leader.manager.plugin_admin.reload(leader.manager.view, name, by)
        for runner in others:
            runner.manager.plugin_admin.reload(runner.manager.view, name, by)
        return names

    def nodes(self) -> tuple[api.WorkerInfo, ...]:
        return tuple(
            api.WorkerInfo(name=node.name, node_id=node.node_id, executor=self.executor, running=node.is_running)
            for node in self._nodes.values()
            if not node.config.standalone
        )

    async def stop_worker(self, name: str) -> None:
        """Kill a node with all its tasks, like a power loss. The cluster records that a user did it.

        Raises:
            NotFound, Precondition: No node has that name, or it does not run.
        """
        node = self._node(name)
        if not node.is_running or node.daemon is None:
            raise api.Precondition(f"node {name} does not run")
        if self.has_leader:
            await self.leader.control_plane.record_user_stop(node.node_id)
        self._stopped[name] = node.node_id
        await node.daemon.kill()
        await node.stop()
        self._attach_subscriptions()

    async def start_worker(self, name: str) -> None:
        """Start a node that was stopped. If it was removed, it joins as a new one.

        Raises:
            NotFound, Precondition: No node has that name, or it runs already.
        """
        node = self._node(name)
        # A node that was removed may still run for a moment, until a manager ends its session.
        if node.is_running and self.view.node(node.node_id) is not None:
            raise api.Precondition(f"node {name} runs already")
        await node.stop()
        self._stopped.pop(name, None)
        await self._start_nodes([node])
        self._attach_subscriptions()

    def _node(self, name: str) -> LocalNode:
        names = [node.name for node in self.nodes()]
        if name not in names:
            raise api.NotFound(f"node {name!r} not found; there are {', '.join(names)}")
        return self._nodes[name]

    # Start

    async def _start(self, stack: AsyncExitStack) -> None:
        config = self.config
        if config.socket is not None:
            sockets.prepare(config.socket)
        if config.state_dir is None:
            self.state_dir = stack.enter_context(scratch_directory())
        self.executor, self.why_simulated = await resolve_executor(config.executor, self.state_dir)
        self._nodes = self._create_nodes()
        if config.metrics is not None:
            server = cluster_metrics_server(config.metrics, self._nodes, self._relay_metrics, self._page_source)
            self.metrics = await stack.enter_async_context(server)
        self._group = await stack.enter_async_context(asyncio.TaskGroup())
        if self.executor != "sim":
            folder = stack.enter_context(socket_directory())
            self.relay = RelayRunner([config.publish_addr], ["127.0.0.1:0"], folder, self._group)
            stack.push_async_callback(self.relay.close)
        after_stop = stack.enter_context(ExitStack())
        stack.push_async_callback(self._stop)
        if config.socket is not None:
            self._server = SocketServer(config.socket, (_ClusterServices(self),))
        await self._start_managers(stack)
        # Only now is it certain that no other process uses the directory.
        record_executor(self.executor, self.state_dir)
        if self.executor == "docker":
            from swarmlab.own_cluster.local_cluster.killed_clusters import (  # slow to import
                mark_temporary,
                remove_killed_clusters,
            )

            await remove_killed_clusters(self.event_log)
            if config.state_dir is None:
                first, *_ = self.daemons.values()
                after_stop.enter_context(mark_temporary(first.status().cluster_id))
        await self._start_nodes([node for node in self._nodes.values() if node.daemon is None])
        if not await self._wait_ready():
            self.event_log.record("embedded", "nodes-not-ready", {"seconds": READY_SECONDS})
        self._attach_subscriptions()
        await self._serve(stack)

    async def _serve(self, stack: AsyncExitStack) -> None:
        """Serve the socket, unless that has begun."""
        server, self._server = self._server, None
        if server is not None:
            await stack.enter_async_context(server)
            gateway = GatewayProcess(server.path, self.config.docker_api, record=self.event_log.record)
            try:
                self.docker_api = await stack.enter_async_context(gateway)
            except api.StateError as error:
                if self.config.docker_api is not None:
                    raise
                # Another cluster may have its control socket in the same directory.
                self.event_log.record("docker-api", "not-served", {"error": str(error)})

    def _create_nodes(self) -> dict[str, LocalNode]:
        """Return the nodes. Raises `StateError` if the directory belongs to a cluster with other managers."""
        count = self.config.managers
        managers = [MANAGER] if count == 1 else [f"m{number}" for number in range(1, count + 1)]
        others = [self.state_dir / "nodes/m1"]
        if count > 1:
            others = [self.state_dir / "nodes" / MANAGER]
            if not (self.state_dir / "nodes/m1").exists():
                others.append(self.state_dir / "manager")
        if any(other.exists() for other in others):
            wanted = "the number of --managers that it was started with" if count == 1 else "no --managers"
            raise api.StateError(f"{self.state_dir} holds a cluster with other managers, wanted: {wanted}")
        workers = [f"w{number}" for number in range(1, self.config.workers + 1)]
        # Ties go to the lowest id. A scenario draws these ids for its cluster, and then for its workers.
        ids = derived_rng(self._seed, "manager@0/requests")
        models = {name: api.new_id(ids) for name in ("cluster", *workers, *managers)}
        roles = dict.fromkeys(managers, api.NodeRole.MANAGER) | dict.fromkeys(workers, api.NodeRole.WORKER)
        return {name: self._create_node(name, role, models[name]) for name, role in roles.items()}

    def _create_node(self, name: str, role: api.NodeRole, id_model: str) -> LocalNode:
        config = DaemonConfig(
            state_dir=self.state_dir / "nodes" / name,
            listen_addr="127.0.0.1:0",
            hostname=name,
            executor=self.executor,
            why_simulated=self.why_simulated,
            is_temporary=self.config.state_dir is None,
            sim_gpus=self.config.sim_gpus,
            tick_ms=TICK_MS,
            seed=derived_rng(self._seed, name).getrandbits(63),
            id_model="" if self.config.seed is None else id_model,
            standalone=name == MANAGER,
            **{name: getattr(self.config, name) for name in SchedulingConfig.__struct_fields__},
        )
        return LocalNode(role, config)

    async def _start_managers(self, stack: AsyncExitStack) -> None:
        """Start the managers of an earlier run, or the first one with a new cluster. Wait for a leader.

        If they are locked, the socket is served already, so that a user can unlock them.
        """
        managers = [node for node in self._nodes.values() if node.role is api.NodeRole.MANAGER]
        # One without a log cannot help to elect a leader, and the cluster may not know it: it is admitted afterwards.
        members = [node for node in managers if node.is_raft_member] or [node for node in managers if node.is_member]
        starting = members or managers[:1]
        self._separate_other_cluster(starting[0])
        with open_earlier_state(self.state_dir) as earlier:
            await asyncio.gather(*(self._start_node(node) for node in starting))
            first = starting[0].daemon
            assert first is not None, "it was started"
            if not members:
                spec = api.ClusterSpec(
                    orchestration=api.OrchestrationConfig(self.config.history),
                    dispatcher=api.DispatcherConfig(self.config.heartbeat),
                )
                await first.init(api.SwarmInitRequest(spec=spec), earlier.view if earlier is not None else EMPTY)
            if earlier is not None:
                record = first.directory.record()
                assert record is not None, "it was initialized"
                earlier.move_workers(record)
                earlier.delete()
            elif self.config.state_dir is not None and managers[0].name == MANAGER:
                # Several managers have had the same form in all versions.
                mark_state(self.state_dir)
        locked = [node.daemon for node in members if node.daemon is not None and node.daemon.manager is None]
        if locked:
            self.event_log.record("embedded", "managers-locked", {"unlock": "swarmlab swarm unlock, for each manager"})
            await self._serve(stack)
            for daemon in locked:
                await daemon.wait_for_state(api.DaemonState.ACTIVE)
        elections = [
            asyncio.create_task(runner.wait_until(lambda status: status.is_leader)) for runner in self.managers
        ]
        try:
            done, _ = await asyncio.wait(elections, timeout=READY_SECONDS, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for election in elections:
                election.cancel()
        if not done:
            self.event_log.record("embedded", "no-leader", {"seconds": READY_SECONDS})

    def _separate_other_cluster(self, manager: LocalNode) -> None:
        """Move a cluster aside that an earlier version has begun beside the one of `manager`."""
        own = manager.stored_cluster_id()
        with open_earlier_state(self.state_dir) as earlier:
            if own and earlier is not None and not earlier.belongs_to(own):
                folder = earlier.move_aside()
                self.event_log.record("embedded", "other-cluster-moved", {"cluster": own, "state_dir": str(folder)})

    async def _start_nodes(self, nodes: list[LocalNode]) -> None:
        """Start nodes beside a running manager. New ones are admitted first.

        Raises `StateError` if a node cannot be started.
        """
        if self.has_leader:
            running = [daemon.status() for daemon in self.daemons.values() if daemon.manager is not None]
            managers = tuple(api.Peer(status.node_id, status.advertise_addr) for status in running)
            run = partial(asyncio.get_running_loop().run_in_executor, None)
            admitting = [run(node.admit, self.view, managers, self.clock()) for node in nodes]
            try:
                admitted = [await asyncio.shield(one) for one in admitting]
            finally:
                # Also after a failure or a stop, no thread may go on writing to the directory.
                await asyncio.gather(*admitting, return_exceptions=True)
            new = [node for node in admitted if node is not None]
            if new:
                members = self.leader.replica.managers()
                await self.mutate(lambda view, *_: (admission_changes(view, new, members), None))
        await asyncio.gather(*(self._start_node(node) for node in nodes))

    async def _start_node(self, node: LocalNode) -> None:
        await node.start(self._group, self.event_log, self.relay, self._attach_subscriptions)
        assert node.daemon is not None, "it was started"
        status = node.daemon.status()
        if status.state is api.DaemonState.FAILED:
            raise api.StateError(f"node {node.name} does not start: {status.error}")

    async def _wait_ready(self) -> bool:
        """Wait until all nodes are ready, by the state of the cluster. Return False after `READY_SECONDS`."""
        changed = asyncio.Event()
        subscription = self.watch(None, lambda _: changed.set())
        try:
            async with asyncio.timeout(READY_SECONDS):
                while not self._are_ready():
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            return False
        finally:
            subscription.cancel()
        return True

    def _are_ready(self) -> bool:
        nodes = [self.view.node(node.node_id) for node in self.nodes()]
        return all(node is not None and node.status.state is api.NodeState.READY for node in nodes)

    # Stop

    async def _stop(self) -> None:
        """Stop all tasks, then all nodes. The managers stop deciding first, or they would replace the tasks."""
        for runner in self.managers:
            runner.manager.become_follower()
        members = [daemon.member for daemon in self.daemons.values() if daemon.member is not None]
        workers = [member.worker for member in members if member.worker is not None]
        ends = await asyncio.gather(*(worker.stop_tasks() for worker in workers), return_exceptions=True)
        await asyncio.gather(*(node.stop() for node in self._nodes.values()))
        failures = [end for end in ends if isinstance(end, Exception)]
        if failures:
            raise ExceptionGroup("nodes did not stop", failures)

    def _attach_subscriptions(self) -> None:
        for subscription in self._subscriptions:
            subscription.attach(self.managers)


class _ClusterSubscription:
    """Commit subscription that moves to another manager if its manager stops."""

    def __init__(self, subscriptions: list[_ClusterSubscription], deliver: Callable[[Committed], None]) -> None:
        self._subscriptions = subscriptions
        self._deliver = deliver
        self._manager: ManagerRunner | None = None
        self._inner: CommitSubscription | None = None

    def attach(self, managers: list[ManagerRunner]) -> None:
        """Subscribe to one of these managers; keep the present one if it is among them."""
        if self._manager in managers or not managers:
            return
        self._detach()
        self._manager = managers[0]
        self._inner = managers[0].manager.store.watch(None, self._deliver)

    def cancel(self) -> None:
        self._detach()
        if self in self._subscriptions:
            self._subscriptions.remove(self)

    def _detach(self) -> None:
        if self._inner is not None:
            self._inner.cancel()
            self._inner = self._manager = None


class _ClusterServices(grpc.GenericRpcHandler):  # type: ignore[misc]  # grpc has no types
    """The services on the cluster's socket: its own, then those of a locked manager, or of the one that leads.

    Requests about the process are answered here: a node that answers them could be the one to kill.
    """

    def __init__(self, cluster: EmbeddedCluster) -> None:
        self._own = service_handler(lab_service.SERVICE, lab_service.process_methods(cluster), whole=False)
        self._cluster = cluster

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        """Return the handler of the method; without a manager, one that returns the error."""
        own = self._own.service(details)
        if own is not None:
            return own
        daemons = sorted(self._cluster.daemons.values(), key=lambda daemon: not daemon.is_leader)
        locked = [daemon for daemon in daemons if daemon.state is api.DaemonState.LOCKED]
        for daemon in locked or daemons:
            if daemon in locked or (daemon.manager is not None and daemon.state is api.DaemonState.ACTIVE):
                return daemon.local_services.service(details)
        return grpc.unary_unary_rpc_method_handler(_refuse)


async def _refuse(_: bytes, context: Any) -> None:
    await context.abort(grpc.StatusCode.UNAVAILABLE, "no manager of this process runs")


@asynccontextmanager
async def _unwrap_single_exception() -> AsyncIterator[None]:
    """Raise the only exception of a group in place of the group. A group with several is raised unchanged."""
    error: Exception | None = None
    try:
        yield
    except ExceptionGroup as group:
        error = api.single_exception(group)
    if error is not None:
        raise error
