"""Ports, network attachments and address pools."""

from collections.abc import Mapping

from msgspec import field

from swarmlab.api.enums import AddressFamily, PortProtocol, PublishMode
from swarmlab.api.value import Driver, Value

#: Begins the network driver `local@MACHINE` of swarmlab's own nodes. It connects the tasks of one machine, whose nodes
#: all report it.
LOCAL_DRIVER = "local@"
#: The one of nodes that run tasks as processes. These use the networks of their machines, and are reached at published
#: ports.
PROCESS_NETWORK = f"{LOCAL_DRIVER}processes"


class PortConfig(Value, frozen=True, kw_only=True):
    """A published port of a service."""

    name: str = ""
    protocol: PortProtocol = PortProtocol.TCP
    #: Port in the container.
    target_port: int = 0
    #: Port outside; 0: chosen by the manager.
    published_port: int = 0
    #: By the ingress network, or on the node's own address.
    publish_mode: PublishMode = PublishMode.INGRESS


class PortStatus(Value, frozen=True):
    """Ports of its node on which a task is reached.

    In mode host, `published_port` is open on all addresses of the node. In mode ingress, it is the task's own port at
    127.0.0.1, to which the relay of the node connects. Tasks on stock Engines report only ports in mode host.
    """

    #: Stock Engines report one entry per IP family, so there may be duplicates.
    ports: tuple[PortConfig, ...] = ()


class NetworkAttachmentConfig(Value, frozen=True, kw_only=True):
    """A requested attachment of a task to a network."""

    #: Network id; the manager resolves names.
    target: str = ""
    #: Additional DNS names.
    aliases: tuple[str, ...] = ()
    #: Requested addresses.
    addresses: tuple[str, ...] = ()
    driver_attachment_opts: Mapping[str, str] = field(default_factory=dict)


class IPAMConfig(Value, frozen=True, kw_only=True):
    """A pool of addresses."""

    family: AddressFamily = AddressFamily.UNKNOWN
    #: CIDR.
    subnet: str = ""
    #: CIDR within the subnet from which addresses are allocated.
    range: str = ""
    gateway: str = ""
    #: {name: reserved address}
    reserved: Mapping[str, str] = field(default_factory=dict)


class IPAMOptions(Value, frozen=True):
    """Driver and pools for the addresses of a network."""

    #: Always set.
    driver: Driver | None = None
    configs: tuple[IPAMConfig, ...] = ()


def is_loopback(address: str) -> bool:
    """Return whether an IP address is one that only its own machine reaches."""
    return address.removeprefix("::ffff:").startswith("127.") or address == "::1"
