"""Configuration of a daemon, and its network addresses."""

import socket
from ipaddress import ip_address
from pathlib import Path

from swarmlab import api
from swarmlab.edges.interface_address import interface_address
from swarmlab.edges.network_address import LOOPBACK, MANAGER_PORT, Address, parse_address
from swarmlab.own_cluster.docker_api.process import DockerTcpConfig
from swarmlab.serving.config import MetricsConfig, SchedulingConfig

#: Address on which managers listen, as in Docker.
LISTEN = f"0.0.0.0:{MANAGER_PORT}"
#: Port for connections between nodes to published ports, and how many ports after it are tried.
RELAY_PORT, RELAY_TRIES = 7377, 20
#: A documentation address (RFC 5737). No packet is sent to it: `connect` only selects the local address.
_FAR_AWAY = ("192.0.2.1", 9)


class DaemonConfig(SchedulingConfig, frozen=True, kw_only=True):
    """Configuration of `swarmlab daemon`."""

    state_dir: Path
    #: host:port on which a manager listens; empty: the stored one of a member, else LISTEN. Port 0 is the stored port,
    #: else a free one.
    listen_addr: str = ""
    #: host or host:port for other nodes; empty: the stored one of a member, else the listening host, else that of the
    #: default route.
    advertise_addr: str = ""
    #: Whether `strategy` was given, even if it is the default.
    names_strategy: bool = False
    #: "auto": docker, unless the last run had processes.
    executor: str = "auto"
    #: Why a local cluster has chosen the executor sim by itself.
    why_simulated: str = ""
    #: Whether `state_dir` is deleted at the end.
    is_temporary: bool = False
    #: GPUs of a simulated machine that tasks can share; see `SimTaskRuntime`.
    sim_gpus: int = 0
    #: Empty: the stored hostname of a member, else that of the machine.
    hostname: str = ""
    #: Raft times; all managers of a swarm should have the same.
    tick_ms: int = 1000
    heartbeat_ticks: int = 1
    election_ticks: int = 10
    #: None: a random one.
    seed: int | None = None
    #: In a cluster that has to repeat its decisions: an id that the node's own one sorts like. Otherwise empty.
    id_model: str = ""
    #: None: there is no metrics server.
    metrics: MetricsConfig | None = None
    #: Address on which published ports are open.
    publish_addr: str = "0.0.0.0"  # noqa: S104 - as docker does
    #: HOST or HOST:PORT for the relays of other nodes; empty: RELAY_PORT on all addresses, or the next free port.
    relay_addr: str = ""
    #: Additional address of the Docker API; None: only the unix socket.
    docker_api: DockerTcpConfig | None = None
    #: How long the unix socket of the Docker API outlives the process, for the next one.
    docker_linger_seconds: float = 0.0
    #: The only manager, for workers of its own process: it runs no tasks, is no node of the cluster, admits no other
    #: manager, and is never locked.
    standalone: bool = False


def _parse_own_address(what: str, text: str, port: int = MANAGER_PORT) -> Address:
    """Parse an address of this machine. In place of the host there may be the name of an interface."""
    address = parse_address(what, text, port)
    return address._replace(host=interface_address(address.host) or address.host)


def resolve_addresses(config: DaemonConfig, listen: str = "", advertise: str = "") -> tuple[Address, Address]:
    """Return the listen address and the advertised address. `listen` and `advertise` override `config`.

    A port 0 is replaced with a free one.

    Raises `InvalidSpec` if an address has a wrong form, or there is none for other nodes.
    """
    bound = _parse_own_address("listen address", listen or config.listen_addr or LISTEN)
    if bound.port == 0:
        bound = bound._replace(port=_reserve_port(bound.host))
    wanted = advertise or config.advertise_addr
    if not wanted:
        host = default_host() if bound.is_wildcard else bound.host
        return bound, Address(host, bound.port)
    return bound, _parse_advertised(wanted, bound.port)


def change_addresses(stored: tuple[Address, Address], listen: str, advertise: str) -> tuple[Address, Address]:
    """Return the listen address and the advertised address of a member after a change. An empty text changes nothing.

    If both had the same host or port, a change of one also changes the other. Port 0 keeps the stored port.

    Raises:
        InvalidSpec: As for `resolve_addresses`.
    """
    before, advertised_before = stored
    bound, advertised = stored
    if listen:
        bound = _parse_own_address("listen address", listen)
        bound = bound._replace(port=bound.port or before.port)
        if before.port == advertised.port:
            advertised = advertised._replace(port=bound.port)
        if bound.host != before.host and not bound.is_wildcard:
            advertised = advertised._replace(host=bound.host)
    if advertise:
        advertised = _parse_advertised(advertise, advertised.port)
        if not listen and before.host == advertised_before.host:
            bound = bound._replace(host=advertised.host)
    return bound, advertised


def _parse_advertised(text: str, port: int) -> Address:
    advertised = _parse_own_address("advertise address", text, port)
    try:
        anywhere = ip_address(advertised.host).is_unspecified
    except ValueError:
        wanted = "an IP address or the name of an interface, each with or without :PORT"
        raise api.InvalidSpec(f"advertise address: {text!r}, wanted: {wanted}") from None
    if anywhere:
        raise api.InvalidSpec(f"advertise address: {text!r}, wanted: an address at which other nodes reach this one")
    return advertised._replace(port=advertised.port or port)


def is_free(address: Address) -> bool:
    """Return whether a manager can listen on the address."""
    try:
        check_listen_address(address)
    except api.StateError:
        return False
    return True


def check_listen_address(address: Address, own_port: int | None = None) -> None:
    """Raise `StateError` if a manager cannot listen on the address. `own_port` is this node's, and counts as free."""
    try:
        with _open_probe(address.host) as probe:
            probe.bind((address.host, 0 if address.port == own_port else address.port))
    except OSError as error:
        raise api.StateError(
            f"cannot listen on {address.text}: {error.strerror}; another address is set with --listen-addr"
        ) from error


def _reserve_port(host: str) -> int:
    """Return a free port that the kernel chooses for no other socket during the next minute.

    The manager listens only later. A closed connection holds the port until then (TIME_WAIT), and needs no open file.
    """
    try:
        with _open_probe(host) as server, _open_probe(host) as client:
            server.bind((host, 0))
            server.listen()
            if client.connect_ex(server.getsockname()) == 0:  # A firewall may forbid that. The port is still free.
                server.accept()[0].close()
            return int(server.getsockname()[1])
    except OSError as error:
        raise api.InvalidSpec(f"listen address: {host!r}: {error.strerror}") from error


def _open_probe(host: str) -> socket.socket:
    probe = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    probe.settimeout(1)
    return probe


def default_host() -> str:
    """Return the machine's address on the default route; without a route, LOOPBACK."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(_FAR_AWAY)
        except OSError:
            return LOOPBACK
        return str(probe.getsockname()[0])
