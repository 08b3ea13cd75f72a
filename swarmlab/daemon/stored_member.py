"""Starts of a member from its state directory: as it was, or as the only manager of its cluster."""

from msgspec.structs import replace

from swarmlab import api
from swarmlab.daemon.config import (
    LOOPBACK,
    DaemonConfig,
    change_addresses,
    check_listen_address,
    default_host,
    is_free,
    resolve_addresses,
)
from swarmlab.daemon.process_context import ProcessContext
from swarmlab.daemon.recovery import NO_MANAGER, reissue_credentials, single_member_cluster, view_with_log
from swarmlab.daemon.state_directory import NodeRecord, StateDirectory
from swarmlab.daemon.stored_logs import open_raft_log
from swarmlab.daemon.swarm_member import MemberStart, SwarmMember
from swarmlab.edges.disk import has_raft_log
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials


def stored_start(
    record: NodeRecord,
    directory: StateDirectory,
    config: DaemonConfig,
    context: ProcessContext,
    unlock_key: bytes | None,
) -> MemberStart:
    """Return the start of the stored member `record`, with its present addresses.

    Raises:
        Locked: The unlock key is missing or wrong.
        StateError: The directory is damaged, or a worker's certificate has expired.
    """
    credentials = _load_credentials(directory, config, context, unlock_key)
    present = _with_present_addresses(record, config)
    remotes = tuple(
        api.Peer(peer.node_id, present.advertise_addr) if peer.addr == record.advertise_addr else peer
        for peer in directory.remotes()
    )
    return MemberStart(present, credentials, remotes, unlock_key=unlock_key, resumes=True)


def only_manager_start(
    record: NodeRecord,
    directory: StateDirectory,
    config: DaemonConfig,
    context: ProcessContext,
    unlock_key: bytes | None,
    *,
    listen_addr: str = "",
    advertise_addr: str = "",
) -> MemberStart:
    """Return the start of the stored manager `record` as the only member of its cluster. Addresses may change.

    Raises:
        Locked, StateError: As for `stored_start`; StateError also if there is no log of a manager, or if the
            listen address is not free.
        InvalidSpec: An address has a wrong form.
    """
    record = _with_given_addresses(record, config, listen_addr, advertise_addr)
    # The manager drops the other members from its log before it opens its port.
    check_listen_address(record.addresses[0])
    with open_raft_log(directory, unlock_key) as recovered:
        initial_state = single_member_cluster(recovered, record.cluster_id, record.advertise_addr)
    credentials = _load_credentials(directory, config, context, unlock_key)
    if credentials.identity().role is not api.NodeRole.MANAGER:
        raise api.StateError(NO_MANAGER)
    remotes = (api.Peer(record.node_id, record.advertise_addr),)
    return MemberStart(record, credentials, remotes, manager=initial_state, unlock_key=unlock_key)


def check_recovery(
    record: NodeRecord,
    directory: StateDirectory,
    config: DaemonConfig,
    member: SwarmMember | None,
    request: api.SwarmInitRequest,
) -> None:
    """Raise those errors of `only_manager_start` that can be found while `member` runs. Nothing is changed."""
    is_worker = member is not None and member.security.identity.role is not api.NodeRole.MANAGER
    if is_worker or not has_raft_log(directory.manager):
        raise api.StateError(NO_MANAGER)
    listen, _ = _with_given_addresses(record, config, request.listen_addr, request.advertise_addr).addresses
    check_listen_address(listen, member.record.addresses[0].port if member is not None else None)


def _with_given_addresses(
    record: NodeRecord, config: DaemonConfig, listen_addr: str, advertise_addr: str
) -> NodeRecord:
    """Return the record with the addresses of a request. An empty text keeps the present address."""
    record = _with_present_addresses(record, config)
    if not listen_addr and not advertise_addr:
        return record
    listen, advertise = change_addresses(record.addresses, listen_addr, advertise_addr)
    return replace(record, listen_addr=listen.text, advertise_addr=advertise.text, detected=False)


def _with_present_addresses(record: NodeRecord, config: DaemonConfig) -> NodeRecord:
    """Return the record with the addresses in the configuration, or with the machine's present address."""
    stored = record.addresses
    if config.standalone and not is_free(stored[0]):
        # Another program uses the port now. The workers get the new address from this process.
        stored = resolve_addresses(config)
    listen, advertise = change_addresses(stored, config.listen_addr, config.advertise_addr)
    detected = record.detected and listen.is_wildcard and not config.advertise_addr
    if detected and (host := default_host()) != LOOPBACK:
        advertise = advertise._replace(host=host)
    return replace(record, listen_addr=listen.text, advertise_addr=advertise.text, detected=detected)


def _load_credentials(
    directory: StateDirectory, config: DaemonConfig, context: ProcessContext, unlock_key: bytes | None
) -> Credentials:
    """Return the node's credentials. A manager with an expired certificate issues a new one itself."""
    files = CertificateDirectory(directory.certificates)
    credentials = files.load(unlock_key or b"")
    if credentials is None:
        raise api.StateError(f"{files.path} holds no certificate; restore it or leave the swarm")
    now = context.clock()
    try:
        credentials.check(now)
    except api.InvalidSpec as error:
        credentials.check(now, allow_expired=True)
        reissued = None
        if credentials.identity().role is api.NodeRole.MANAGER:
            with open_raft_log(directory, unlock_key) as recovered:
                if recovered is not None:
                    view = view_with_log(recovered)
                    reissued = reissue_credentials(view, credentials, now, standalone=config.standalone)
        if reissued is None:
            raise api.StateError(
                f"{error}; let this node leave ('swarmlab swarm leave --force') and join again with a token: its "
                "tasks are replaced, services stay as they are"
            ) from error
        context.record("node", "certificate-reissued", {"node": reissued.identity().node_id})
        files.save(reissued, unlock_key or b"")
        return reissued
    return credentials
