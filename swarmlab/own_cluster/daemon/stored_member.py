"""The ports of a node's lifecycle in a daemon: stored credentials and log, present addresses, the start of a member."""

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node import MemberStart, NodeRecord, RecoveredState
from swarmlab.edges.network_address import LOOPBACK
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials
from swarmlab.own_cluster.daemon.config import (
    DaemonConfig,
    change_addresses,
    check_listen_address,
    default_host,
    is_free,
    resolve_addresses,
)
from swarmlab.own_cluster.daemon.process_context import ProcessContext
from swarmlab.own_cluster.daemon.recovery import reissue_credentials, view_with_log
from swarmlab.own_cluster.daemon.state_directory import StateDirectory, addresses_of
from swarmlab.own_cluster.daemon.stored_logs import open_raft_log
from swarmlab.own_cluster.daemon.swarm_member import SwarmMember, fetch_unlock_key


class StoredMember(NamedTuple):
    """`NodePorts` of a daemon."""

    directory: StateDirectory
    config: DaemonConfig
    context: ProcessContext
    #: Returns a member that is not started yet.
    create_member: Callable[[MemberStart[Credentials]], SwarmMember]

    async def start_member(self, start_state: MemberStart[Credentials]) -> SwarmMember:
        return await self.create_member(start_state).__aenter__()

    async def fetch_unlock_key(self, address: str, credentials: Credentials) -> api.GetUnlockKeyResponse:
        return await fetch_unlock_key(address, credentials, self.context.clock())

    def read_log(self, unlock_key: bytes | None) -> RecoveredState | None:
        with open_raft_log(self.directory, unlock_key) as recovered:
            return recovered

    def check_listen_address(self, record: NodeRecord, running: SwarmMember | None) -> None:
        own_port = addresses_of(running.record)[0].port if running is not None else None
        check_listen_address(addresses_of(record)[0], own_port)

    def with_addresses(self, record: NodeRecord, listen_addr: str = "", advertise_addr: str = "") -> NodeRecord:
        """Return the record with the given addresses, those in the configuration, or the machine's present address."""
        config, stored = self.config, addresses_of(record)
        if config.standalone and not is_free(stored[0]):
            # Another program uses the port now. The workers get the new address from this process.
            stored = resolve_addresses(config)
        listen, advertise = change_addresses(stored, config.listen_addr, config.advertise_addr)
        detected = record.detected and listen.is_wildcard and not config.advertise_addr
        if detected and (host := default_host()) != LOOPBACK:
            advertise = advertise._replace(host=host)
        if listen_addr or advertise_addr:
            listen, advertise = change_addresses((listen, advertise), listen_addr, advertise_addr)
            detected = False
        return replace(record, listen_addr=listen.text, advertise_addr=advertise.text, detected=detected)

    def load_credentials(self, unlock_key: bytes | None) -> Credentials | None:
        """Return the node's credentials, if any. A manager with an expired certificate issues a new one itself."""
        files = CertificateDirectory(self.directory.certificates)
        credentials = files.load(unlock_key or b"")
        if credentials is None:
            return None
        now = self.context.clock()
        try:
            credentials.check(now)
        except api.InvalidSpec as error:
            credentials.check(now, allow_expired=True)
            is_manager = credentials.identity().role is api.NodeRole.MANAGER
            recovered = self.read_log(unlock_key) if is_manager else None
            reissued = None
            if recovered is not None:
                view = view_with_log(recovered)
                reissued = reissue_credentials(view, credentials, now, standalone=self.config.standalone)
            if reissued is None:
                raise api.StateError(
                    f"{error}; let this node leave ('swarmlab swarm leave --force') and join again with a token: its "
                    "tasks are replaced, services stay as they are"
                ) from error
            self.context.record("node", "certificate-reissued", {"node": reissued.identity().node_id})
            files.save(reissued, unlock_key or b"")
            return reissued
        return credentials
