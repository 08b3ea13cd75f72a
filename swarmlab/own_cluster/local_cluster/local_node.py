"""A node of a cluster in this process: its directory, its admission, and its daemon while it runs."""

import asyncio
import random
from collections.abc import Callable, Mapping, Sequence

from swarmlab import api
from swarmlab.api.value import OrderedIds
from swarmlab.control_plane.manager.bootstrap import accepted_node
from swarmlab.control_plane.node import NodeRecord
from swarmlab.edges.disk import has_raft_log
from swarmlab.edges.tls.credentials import CertificateDirectory
from swarmlab.framework.file_presence import may_exist
from swarmlab.framework.store import Snapshot
from swarmlab.own_cluster.daemon import Daemon, DaemonConfig
from swarmlab.own_cluster.daemon.config import resolve_addresses
from swarmlab.own_cluster.daemon.recovery import issue_credentials
from swarmlab.own_cluster.daemon.relay_runner import RelayRunner
from swarmlab.own_cluster.daemon.state_directory import StateDirectory
from swarmlab.serving.event_log import EventLog

#: States of a daemon that has finished its start.
STARTED_STATES = (api.DaemonState.ACTIVE, api.DaemonState.FAILED, api.DaemonState.INACTIVE, api.DaemonState.LOCKED)


class LocalNode:
    """A node by name. Each start creates a new daemon; directory and identity stay."""

    def __init__(self, role: api.NodeRole, config: DaemonConfig) -> None:
        self.role = role
        self.config = config
        self.daemon: Daemon | None = None
        self._stop_requested = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def name(self) -> str:
        return self.config.hostname

    @property
    def is_running(self) -> bool:
        """Whether it runs and is part of the cluster."""
        return self.daemon is not None and self.daemon.state is api.DaemonState.ACTIVE

    @property
    def node_id(self) -> api.NodeId:
        """Its id; empty while it does not run."""
        return self.daemon.status().node_id if self.daemon is not None else api.NodeId("")

    @property
    def is_member(self) -> bool:
        """Whether its directory belongs to a member of a cluster."""
        return may_exist(self.config.state_dir / "node.json")

    @property
    def is_raft_member(self) -> bool:
        """Whether its directory belongs to a manager that has joined the Raft group."""
        return self.is_member and has_raft_log(self.config.state_dir / "manager")

    def stored_cluster_id(self) -> api.ClusterId:
        """Return the cluster of the stopped node; empty if it has none. Raises the errors of `StateDirectory`."""
        if not self.is_member:
            return api.ClusterId("")
        with StateDirectory(self.config.state_dir) as directory:
            record = directory.record()
        return record.cluster_id if record is not None else api.ClusterId("")

    def admit(self, view: Snapshot, managers: tuple[api.Peer, ...], now: api.Instant) -> api.Node | None:
        """Write the identity of the stopped node into its directory. Return its object if the cluster has none yet.

        A node that was removed gets a new identity, and loses its tasks. An expired certificate is replaced.

        Raises `StateError` if the directory is in use, not writable or damaged.
        """
        with StateDirectory(self.config.state_dir) as directory:
            record, files = directory.record(), CertificateDirectory(directory.certificates)
            present = view.node(record.node_id) if record is not None else None
            if files.is_sealed():
                return None  # a locked manager
            if record is None or present is None:
                directory.delete_all()
            directory.save_remotes(managers)
            credentials = files.load()
            if credentials is not None and credentials.validity()[1] > now:
                return None
            cluster = view.cluster()
            assert cluster is not None, "the cluster was founded"
            if record is None or present is None:
                listen, advertise = resolve_addresses(self.config)
                record = NodeRecord(
                    node_id=api.NodeId(api.new_id(OrderedIds([self.config.id_model], random.SystemRandom()))),
                    cluster_id=cluster.id,
                    listen_addr=listen.text,
                    advertise_addr=advertise.text,
                    hostname=self.name,
                )
            role = present.role if present is not None else self.role
            issued = issue_credentials(cluster, record.node_id, role, now)
            files.save(issued)
            directory.save_record(record)
            if present is not None:
                return None
            return accepted_node(record.node_id, role, self.name, certificate=issued.certificate)

    async def start(
        self,
        group: asyncio.TaskGroup,
        event_log: EventLog,
        relay: RelayRunner | None = None,
        on_manager_started: Callable[[], None] = lambda: None,
    ) -> None:
        """Start its daemon in `group`. It resumes its membership, if it has one. Raises the errors of `Daemon`."""
        started: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._stop_requested.clear()
        daemon = Daemon(
            self.config, event_log=event_log, embedded=True, relay=relay, on_manager_started=on_manager_started
        )
        self._task = group.create_task(self._run(daemon, started), name=f"node {self.name}")
        await asyncio.shield(started)  # `_run` sets it, also if this start was cancelled.
        if self.is_member:
            await daemon.wait_for_state(*STARTED_STATES)

    async def stop(self) -> None:
        self._stop_requested.set()
        if self._task is not None:
            await asyncio.wait([self._task])

    async def _run(self, daemon: Daemon, started: asyncio.Future[None]) -> None:
        try:
            async with daemon:
                self.daemon = daemon
                started.set_result(None)
                await self._stop_requested.wait()
        except Exception as error:
            if started.done():
                raise
            started.set_exception(error)
        finally:
            self.daemon = None


def admission_changes(
    view: Snapshot, new: Sequence[api.Node], members: Mapping[api.NodeId, api.ManagerStatus]
) -> api.Changes:
    """Return the changes that create these nodes, and delete the silent managers whose names they take.

    Such a manager has lost its directory. Without its node, it is removed from the Raft group.
    """
    names = {api.name_of(node) for node in new}
    lost = [
        node_id
        for node_id, member in members.items()
        if member.reachability is api.Reachability.UNREACHABLE
        and (node := view.node(node_id)) is not None
        and api.name_of(node) in names
    ]
    return api.Changes.atomic(*(api.Delete(api.Node, node_id) for node_id in lost), *map(api.Create, new))


def daemons_of(nodes: Mapping[str, LocalNode]) -> dict[str, Daemon]:
    """Return {name: daemon} of the started nodes, in their order."""
    return {name: node.daemon for name, node in nodes.items() if node.daemon is not None}
