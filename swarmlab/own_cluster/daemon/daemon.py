"""The daemon of a node: its local services, its membership in a swarm, and requests to create, join or leave one."""

import asyncio
import os
import random
import socket as sockets
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from functools import cache, partial

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.validation import check_cluster_spec
from swarmlab.control_plane.node import MemberStart, NodeLifecycle, NodeRecord
from swarmlab.control_plane.node.node_lifecycle import LOCKED
from swarmlab.control_plane.node.own_policy import OwnPolicy
from swarmlab.edges.grpc.socket_server import SocketServer
from swarmlab.edges.live_plugin_server import start_plugin_server
from swarmlab.edges.loop_driver import FailureSignal, LiveClock, new_seed
from swarmlab.edges.network_address import Address, parse_address
from swarmlab.edges.restart_heartbeats import hand_over_heartbeats
from swarmlab.edges.stacked_context import StackedContext
from swarmlab.edges.tls.ca_client import request_certificate
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials
from swarmlab.framework.metrics.registry import MetricsSnapshot
from swarmlab.framework.store import EMPTY, Snapshot
from swarmlab.own_cluster.daemon import local_services
from swarmlab.own_cluster.daemon.config import DaemonConfig, resolve_addresses
from swarmlab.own_cluster.daemon.executors import ExecutorFactory, choose_executor
from swarmlab.own_cluster.daemon.local_services import LocalServices, NodeRequests
from swarmlab.own_cluster.daemon.manager_runner import ManagerRunner
from swarmlab.own_cluster.daemon.monitoring import advertised_address, member_checks, member_metrics, member_targets
from swarmlab.own_cluster.daemon.new_swarm import first_member_start, standalone_start
from swarmlab.own_cluster.daemon.node_parts import NodeParts
from swarmlab.own_cluster.daemon.overlay_runner import OverlayRunner
from swarmlab.own_cluster.daemon.process_context import EMBEDDED_GRACE, ProcessContext
from swarmlab.own_cluster.daemon.recovery import change_settings
from swarmlab.own_cluster.daemon.relay_runner import RelayRunner, node_relay
from swarmlab.own_cluster.daemon.state_directory import SOCKET, StateDirectory
from swarmlab.own_cluster.daemon.stored_member import StoredMember
from swarmlab.own_cluster.daemon.swarm_member import SwarmMember
from swarmlab.own_cluster.docker_api.process import GatewayProcess
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.http import MetricsServer, MetricsSource, process_metrics
from swarmlab.serving.monitoring import metrics_server
from swarmlab.serving.page import PageSource
from swarmlab.serving.page_source import page_source

#: Back-off after a failed start of the stored member: first and longest delay; each is twice the last.
RETRY_FIRST_SECONDS, RETRY_LONGEST_SECONDS = 0.5, 30.0
#: How long `init` and `join` wait until the node is ready. After that it continues in the background.
READY_SECONDS = 20.0
_NO_RECORD = (
    "the state directory has the log of a manager, but no node.json: restore that file and restart. If this was the "
    "only manager, 'swarmlab swarm init --force-new-cluster' continues with the log; 'swarmlab swarm leave --force' "
    "deletes it"
)
_STOPPED = "this manager has stopped, and starts again when its disk takes data"


class Daemon(StackedContext):
    """The process of one node.

    An async context. After entry, it serves its socket and resumes its membership, if any. On exit, tasks continue if
    their runtime outlives this process. If a component fails, the code in the context is cancelled, and the exit raises
    the error.

    Args:
        event_log: Stores the events; None: a new one.
        embedded: Its owner serves `local_services`, and has checked the names of strategies and plugins.
        relay: The relay of an embedded node.
        on_manager_started: Called after each start of the node's manager.

    Raises on entering:
        StateError: The state directory is in use, not writable or damaged, or the socket cannot be created.
        UnknownPlugin, PluginError: The strategy does not exist or cannot be loaded.
        ExecutorError: The selected executor is not available.
    """

    # Available after entry.
    directory: StateDirectory
    executor: ExecutorFactory
    context: ProcessContext
    _parts: NodeParts

    def __init__(
        self,
        config: DaemonConfig,
        *,
        event_log: EventLog | None = None,
        embedded: bool = False,
        relay: RelayRunner | None = None,
        on_manager_started: Callable[[], None] = lambda: None,
    ) -> None:
        self.config = config
        self.clock = LiveClock()
        self.event_log = event_log or EventLog(self.clock)
        self._plugin_process = PluginProcess(self.clock, start_plugin_server)
        #: Returns the strategies and plugins for the node's manager. They are loaded once.
        self.host = cache(lambda: config.host(self._plugin_process))
        self._policy = cache(
            lambda: OwnPolicy(
                self.host(), names_strategy=config.names_strategy, is_binding=embedded, on_change=self._report_policy
            )
        )
        self.hostname = config.hostname or sockets.gethostname()
        self.embedded = embedded
        self.relay = relay
        self._on_manager_started = on_manager_started
        #: The services on its local socket.
        self.local_services = LocalServices(
            NodeRequests(self.init, self.join, self.leave, self.unlock, self.status, self._overlays),
            self._manager_unavailable,
        )
        self.socket = config.state_dir.absolute() / SOCKET
        #: Its membership; None before the start.
        self._lifecycle: NodeLifecycle[Credentials, SwarmMember] | None = None
        #: The metrics server, after the start.
        self.metrics: MetricsServer | None = None
        #: The Docker API, after the start; None if embedded.
        self.docker_api: GatewayProcess | None = None
        #: Held during a change of the membership.
        self._changing = asyncio.Lock()
        #: Set after each change of the state.
        self._changed = asyncio.Event()
        #: Starts the stored member, and retries.
        self._resuming: asyncio.Task[None] | None = None

    @property
    def lifecycle(self) -> NodeLifecycle[Credentials, SwarmMember]:
        assert self._lifecycle is not None, "the daemon has started"
        return self._lifecycle

    @property
    def state(self) -> api.DaemonState:
        """The state of its membership."""
        return self._lifecycle.state if self._lifecycle is not None else api.DaemonState.INACTIVE

    @property
    def member(self) -> SwarmMember | None:
        return self._lifecycle.member if self._lifecycle is not None else None

    @property
    def _error(self) -> str:
        return self._lifecycle.error if self._lifecycle is not None else ""

    @property
    def manager(self) -> ManagerRunner | None:
        """The node's manager, while it runs one."""
        return self.member.manager if self.member is not None else None

    @property
    def is_leader(self) -> bool:
        """Whether its manager leads."""
        return self.manager is not None and self.manager.replica.is_leader

    def _report_policy(self) -> None:
        if self.member is not None and self.member.worker is not None:
            self.member.worker.update_labels(self._parts.engine_labels)

    async def _start(self, stack: AsyncExitStack) -> None:
        stack.callback(self._plugin_process.close)
        if not self.embedded:
            # The node may become a manager later, but errors of the configuration have to appear now.
            self._policy()
        self.directory = stack.enter_context(StateDirectory(self.config.state_dir))
        record = self.directory.record()
        if record is not None and not self.config.hostname and record.hostname:
            self.hostname = record.hostname
        self.executor = await choose_executor(
            self.config.executor,
            stack,
            self.directory.path,
            self.config.sim_gpus,
            is_temporary=self.config.is_temporary,
        )
        if self.config.metrics is not None:
            own = MetricsSource(lambda: {**process_metrics(), **self.metrics_snapshot()}, self.checks)
            monitoring = metrics_server(
                self.config.metrics, own, lambda _: member_targets(self.member), page=self._page_source
            )
            self.metrics = await stack.enter_async_context(monitoring)
        group = await stack.enter_async_context(asyncio.TaskGroup())
        failure_signal = FailureSignal()
        failure_waiter = group.create_task(failure_signal.wait(), name="alarm")
        stack.callback(failure_waiter.cancel)
        seed = self.config.seed if self.config.seed is not None else new_seed()
        if not self.embedded and self.executor.name != "sim":
            self.relay = node_relay(self.config, self.directory.path, group)
            stack.push_async_callback(self.relay.close)
        grace = EMBEDDED_GRACE if self.embedded else api.Duration(0)
        self.context = ProcessContext(seed, self.clock, self.event_log.record, group, failure_signal, grace)
        self._parts = NodeParts(
            config=self.config,
            embedded=self.embedded,
            hostname=self.hostname,
            directory=self.directory,
            executor=self.executor,
            policy=self._policy,
            event_log=self.event_log,
            process=self.context,
            relay=self.relay,
            metrics_address=advertised_address(self.metrics) if self.metrics is not None else "",
            page=self.metrics.page_url if self.metrics is not None else "",
            serve_locally=self.local_services.set_manager_services,
            on_removed=self._on_removed,
            on_manager_started=self._on_manager_started,
        )
        stored = StoredMember(self.directory, self.config, self.context, lambda start: self._parts.create_member(start))
        self._lifecycle = NodeLifecycle(self.directory, stored, random.SystemRandom(), self._on_state_change)
        if not self.embedded:
            await stack.enter_async_context(SocketServer(self.socket, (self.local_services,)))
            gateway = GatewayProcess(
                self.socket,
                self.config.docker_api,
                linger_seconds=self.config.docker_linger_seconds,
                record=self.event_log.record,
            )
            self.docker_api = await stack.enter_async_context(gateway)
        stack.push_async_callback(self.lifecycle.stop_member)
        stack.callback(self._cancel_resume)
        if record is not None:
            self._begin_resume()

    async def kill(self) -> None:
        """Simulate a power loss: send nothing more, transfer nothing, and kill the tasks.

        The context has to be left afterwards.
        """
        if self.member is not None:
            await self.member.kill()

    def prepare_restart(self) -> None:
        """Before an orderly stop, begin the heartbeats that keep the node's containers from being replaced.

        The exit of the context waits until another process sends them.
        """
        worker = self.member.worker if self.member is not None and self.executor.name == "docker" else None
        if worker is not None and (node := worker.to_stopped_node()) is not None:
            heartbeats = hand_over_heartbeats(node, self.directory.worker / "restart.log")
            self.context.group.create_task(heartbeats, name="restart")

    # Requests

    async def init(self, request: api.SwarmInitRequest, earlier: Snapshot = EMPTY) -> api.SwarmInitResponse:
        """Create a swarm, or recover one (`force_new_cluster`). Raises `Precondition`, `InvalidSpec`, `StateError`.

        A standalone manager continues from the state `earlier`.
        """
        async with self._changing:
            if request.force_new_cluster and self._has_log_without_record():
                self._restore_record(request)
            if request.force_new_cluster and self.directory.record() is not None:
                return await self._force_new_cluster(request)
            self._require_inactive()
            listen, advertise = resolve_addresses(self.config, request.listen_addr, request.advertise_addr)
            if self.config.standalone:
                start_state = standalone_start(request, earlier, self.clock(), listen.text, advertise.text)
            else:
                start_state = first_member_start(
                    request, self.clock(), self.hostname, listen.text, advertise.text, self.config.id_model
                )
            record = self._new_record(start_state.credentials, listen, advertise, request.advertise_addr)
            await self._begin_swarm(start_state._replace(record=record))
            return api.SwarmInitResponse(record.node_id, record.cluster_id)

    async def join(self, request: api.SwarmJoinRequest) -> api.SwarmJoinResponse:
        """Join a swarm. Raises `Precondition`, `InvalidSpec`, `StateError`, and the errors of the managers."""
        async with self._changing:
            self._require_inactive()
            listen, advertise = resolve_addresses(self.config, request.listen_addr, request.advertise_addr)
            remotes = [parse_address("manager address", text).text for text in request.remote_addrs]
            credentials = await request_certificate(
                remotes, request.token, now=self.clock, availability=request.availability
            )
            identity = credentials.identity()
            record = self._new_record(credentials, listen, advertise, request.advertise_addr)
            peers = tuple(api.Peer(api.NodeId(""), addr) for addr in remotes)
            await self._begin_swarm(MemberStart(record, credentials, peers))
            return api.SwarmJoinResponse(identity.node_id, identity.role)

    async def leave(self, force: bool) -> None:
        """Leave the swarm. Raises as `NodeLifecycle.leave`, and at the end `StateError` with its warning."""
        if self.config.standalone:
            raise api.Precondition("this cluster runs in one process; stop the process to end it")
        async with self._changing:
            record = self.directory.record()
            warning = await self.lifecycle.leave(force)
            if self.relay is not None:
                if record is not None and self.executor.name == "docker" and not self.executor.lacks:
                    # A node that is locked or has failed has not opened them, and they may run since an earlier start.
                    self.relay.overlays.open(record.cluster_id, api.NodeNetwork())
                await self.relay.leave()
        if warning:
            raise api.StateError(warning)

    async def unlock(self, key: str) -> None:
        """Unlock and start the manager. Raises `Precondition` if it is not locked, `InvalidSpec` for a wrong key."""
        async with self._changing:
            await self.lifecycle.unlock(key)

    def status(self) -> api.DaemonStatus:
        member = self.member
        status = api.DaemonStatus(
            state=self.state,
            hostname=self.hostname,
            executor=self.executor.name,
            error=self._error or (f"{_STOPPED}: {self._manager_failure}" if self._manager_failure else ""),
            state_dir=str(self.directory.path),
            pid=os.getpid(),
        )
        record = member.record if member is not None else self.directory.record()
        if record is None:
            return replace(status, error=_NO_RECORD) if self._has_log_without_record() else status
        # Only managers are locked. The certificate with the role is sealed, or not loaded while no member runs.
        is_manager = self.state is api.DaemonState.LOCKED or self.directory.has_log()
        status = replace(
            status,
            node_id=record.node_id,
            cluster_id=record.cluster_id,
            listen_addr=record.listen_addr,
            advertise_addr=record.advertise_addr,
            role=api.NodeRole.MANAGER if is_manager else status.role,
        )
        if member is None:
            return status
        leader = member.manager.replica.leader if member.manager is not None else None
        problem = self.lifecycle.describe_problem(member.session_error, member.silence)
        return replace(
            status,
            role=member.security.identity.role,
            error=status.error or problem or (member.worker.disk_error if member.worker is not None else ""),
            leader_addr=leader.addr if leader is not None else "",
            managers=tuple(peer.addr for peer in member.managers),
            certificate_expiry=member.security.credentials.validity()[1],
        )

    def _overlays(self) -> OverlayRunner:
        """Return the overlays of this process. Raises `Precondition` if its tasks are simulated."""
        if self.relay is None:
            raise api.Precondition("this node carries no overlays: its tasks are simulated")
        return self.relay.overlays

    def metrics_snapshot(self) -> MetricsSnapshot:
        """Return the node's metrics; empty if it is in no swarm."""
        if self.member is None:
            return {}
        relay = self.relay.metrics_snapshot() if self.relay is not None and not self.embedded else {}
        return {**member_metrics(self.member), **relay}

    def checks(self) -> Mapping[str, str]:
        """Return {name of the check: error, or ""}."""
        return member_checks(self.state, self._error, self.member)

    def _page_source(self) -> PageSource | None:
        """Return what the page shows; None if this node manages no swarm."""
        runner = self.manager
        if runner is None:
            return None

        def outage() -> str:
            # The other managers may have a leader meanwhile.
            if self.manager is None:
                return "This node is not a manager"
            return "This manager reaches no leader" if self.manager.replica.leader is None else ""

        return page_source(runner.manager, runner.lab_service, runner.router.logs, outage=outage)

    # States

    def _on_state_change(self) -> None:
        fields = {"state": self.state.name.lower(), **({"error": self._error} if self._error else {})}
        self.event_log.record("node", "state", fields)
        self._changed.set()

    async def wait_for_state(self, *states: api.DaemonState) -> None:
        while self.state not in states:
            self._changed.clear()
            await self._changed.wait()

    def _manager_unavailable(self) -> api.SwarmlabError:
        """Return the error for requests to a manager's services."""
        match self.state:
            case api.DaemonState.LOCKED:
                return LOCKED
            case api.DaemonState.FAILED:
                return api.Precondition(f"this node is not a swarm manager now: {self._error}")
        if self._is_manager_between_runs():
            phase = "stopping" if self.state is api.DaemonState.ACTIVE else "starting"
            return api.NotLeader(reason=f"this manager is {phase}: try again, or use another manager")
        if self.state is api.DaemonState.INACTIVE:
            return local_services.INACTIVE
        lifecycle = self.member.lifecycle if self.member is not None else None
        if lifecycle is not None and lifecycle.has_left_group:
            return api.Precondition("this node is not a swarm manager now: it leaves the swarm")
        if lifecycle is not None and lifecycle.role is api.NodeRole.MANAGER and not self._manager_failure:
            return api.Precondition(f"this node is not a swarm manager now: {lifecycle.error or 'it joins the others'}")
        return (
            api.Precondition(f"{_STOPPED}: {self._manager_failure}") if self._manager_failure else local_services.WORKER
        )

    def _is_manager_between_runs(self) -> bool:
        """Return whether the node is a manager whose member starts or stops."""
        if self._lifecycle is None or self.member is not None:
            return False
        return self.directory.record() is not None and self.directory.has_log()

    @property
    def _manager_failure(self) -> str:
        """Error that stopped the node's manager; empty if it runs."""
        return (self.manager.failure if self.manager is not None else "") or (
            self.member.lifecycle.manager_failure if self.member is not None else ""
        )

    def _require_inactive(self) -> None:
        if self.config.standalone and self.directory.record() is not None:
            raise api.Precondition("this cluster runs in one process; stop it, then repeat the command")
        if self._has_log_without_record():
            raise api.Precondition(_NO_RECORD)
        self.lifecycle.require_inactive()

    def _has_log_without_record(self) -> bool:
        """Return whether a new swarm would overwrite a log. A local cluster leaves one only if its start was killed."""
        is_idle = self.state is api.DaemonState.INACTIVE and not self.embedded
        return is_idle and self.directory.record() is None and self.directory.has_log()

    def _restore_record(self, request: api.SwarmInitRequest) -> None:
        """Write `node.json` again, from the certificate. Raises `Precondition` if that is sealed or missing."""
        files = CertificateDirectory(self.directory.certificates)
        credentials = None if files.is_sealed() else files.load()
        if credentials is None:
            raise api.Precondition("node.json is missing, and the node's key is sealed or missing: restore node.json")
        listen, advertise = resolve_addresses(self.config, request.listen_addr, request.advertise_addr)
        self.directory.save_record(self._new_record(credentials, listen, advertise, request.advertise_addr))

    def _new_record(self, credentials: Credentials, listen: Address, advertise: Address, requested: str) -> NodeRecord:
        """Return the content of `node.json`. `requested` is the address to advertise that the command has named."""
        identity = credentials.identity()
        return NodeRecord(
            node_id=identity.node_id,
            cluster_id=identity.cluster_id,
            listen_addr=listen.text,
            advertise_addr=advertise.text,
            detected=listen.is_wildcard and not (requested or self.config.advertise_addr),
            hostname=self.config.hostname,
        )

    # Members

    async def _begin_swarm(self, start_state: MemberStart[Credentials]) -> None:
        await self.lifecycle.begin(start_state)
        await self._wait_ready()

    async def _wait_ready(self) -> None:
        """Wait until the node is ready.

        Raises:
            Precondition: Timeout; the node continues in the background.
        """
        member = self.member
        assert member is not None, "a swarm was begun"
        try:
            async with asyncio.timeout(READY_SECONDS):
                await member.wait_ready()
        except TimeoutError:
            known = ", ".join(peer.addr for peer in member.managers)
            if not member.session_opened.is_set():
                missing = "no answer of a manager"
            elif member.replica is None or member.replica.leader is None:
                missing = "no leader among the managers"
            else:
                missing = "it has no vote yet among the managers"
            raise api.Precondition(
                f"timeout was reached before node joined: {missing} at {known}. The attempt to join the swarm will "
                "continue in the background. Use 'swarmlab swarm status' to see the current swarm status of your node"
            ) from None

    def _begin_resume(self) -> None:
        self._cancel_resume()
        self._resuming = self.context.group.create_task(self._resume(), name="resume")

    def _cancel_resume(self) -> None:
        if self._resuming is not None:
            self._resuming.cancel()

    async def _resume(self) -> None:
        """Start the stored member. Retry after a failure: its address may appear later, or its port become free.

        Between two attempts, requests can recover the member or delete it.
        """
        delay = RETRY_FIRST_SECONDS
        while True:
            async with self._changing:
                await self.lifecycle.resume()
                if self.state is not api.DaemonState.FAILED:
                    return
            await asyncio.sleep(delay)
            delay = min(2 * delay, RETRY_LONGEST_SECONDS)

    async def _force_new_cluster(self, request: api.SwarmInitRequest) -> api.SwarmInitResponse:
        """Recover the cluster with this manager as its only member, and change the given settings."""
        check_cluster_spec(request.spec)
        was_running = self.member is not None
        try:
            await self.lifecycle.recover(request.listen_addr, request.advertise_addr)
        except api.SwarmlabError:
            if was_running and self.state is api.DaemonState.FAILED:
                self._begin_resume()
            raise
        await self._wait_ready()
        if request.spec != api.ClusterSpec() and self.manager is not None:
            await self.manager.control_plane.mutate(partial(change_settings, request.spec))
        status = self.status()
        return api.SwarmInitResponse(status.node_id, status.cluster_id)

    def _on_removed(self) -> None:
        """Remove the tasks from this node, since the swarm has removed the node and replaces them."""
        if self.lifecycle.on_removed():
            self.context.group.create_task(self._remove_tasks(), name="removed")

    async def _remove_tasks(self) -> None:
        async with self._changing:
            await self.lifecycle.remove_member()
            if self.relay is not None and not self.embedded:
                await self.relay.leave()
