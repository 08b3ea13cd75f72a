"""The records of the overlays that a node has received, and the names of what they become on its machine."""

import hashlib
from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import NamedTuple

from swarmlab import api


class OverlayState:
    """The records of one stream of the managers, by id."""

    def __init__(self) -> None:
        self.port = api.DATA_PATH_PORT
        self.nodes: dict[str, api.OverlayNode] = {}
        self.networks: dict[str, api.Network] = {}
        self.services: dict[str, api.OverlayService] = {}
        self.tasks: dict[str, api.OverlayTask] = {}

    def apply(self, changes: api.OverlayChanges) -> None:
        self.port = changes.port or self.port
        self.nodes.update((one.id, one) for one in changes.nodes)
        self.networks.update((one.id, one) for one in changes.networks)
        self.services.update((one.id, one) for one in changes.services)
        self.tasks.update((one.id, one) for one in changes.tasks)
        for key in changes.removed:
            for table in (self.nodes, self.networks, self.services, self.tasks):
                table.pop(key, None)

    def to_changes(self) -> api.OverlayChanges:
        """Return all records."""
        return api.OverlayChanges(
            port=self.port,
            nodes=tuple(self.nodes.values()),
            networks=tuple(self.networks.values()),
            services=tuple(self.services.values()),
            tasks=tuple(self.tasks.values()),
        )

    def live_tasks(self, answering: Collection[str]) -> list[api.OverlayTask]:
        """Return the tasks that may answer. Those of a node that is down do if its address is among `answering`."""
        nodes = {node.id for node in self.nodes.values() if not node.is_down or node.address in answering}
        return [task for task in self.tasks.values() if not task.is_lost or task.node_id in nodes]

    def mtu_of(self, network: api.Network) -> int:
        return api.overlay_mtu(network, api.smallest_mtu(node.mtu for node in self.nodes.values()))


class OverlaySite(NamedTuple):
    """One cluster on one machine. Several clusters may share it, so each name has a tag of its cluster.

    The names of devices have at most 15 characters.
    """

    cluster: str
    #: As `api.NodeNetwork.machine`.
    machine: str

    @property
    def tag(self) -> str:
        return _digest(self.cluster)[:5]

    @property
    def table(self) -> str:
        """Name of the table of nftables."""
        return f"swarmlab_{self.tag}"

    @property
    def bridge_prefix(self) -> str:
        return f"swo{self.tag}"

    @property
    def tunnel_prefix(self) -> str:
        return f"swx{self.tag}"

    @property
    def wireguard(self) -> str:
        """Name of the WireGuard device. `wireguard-go` names a file after it, which all namespaces share."""
        return f"sww{self.tag}{self.machine[:7]}"

    def bridge(self, network_id: str) -> str:
        return self.bridge_prefix + _digest(network_id)[:7]

    def tunnel(self, network_id: str) -> str:
        return self.tunnel_prefix + _digest(network_id)[:7]

    def probe_tunnel(self, *, is_encrypted: bool) -> str:
        return self.tunnel_prefix + ("probew" if is_encrypted else "probe")

    def probe_id(self, *, is_encrypted: bool) -> int:
        """Return the VXLAN id of the probes. Those of networks begin at 4096."""
        return 2 + 2 * (int(self.tag, 16) % 2047) + is_encrypted

    def owns(self, device: str) -> bool:
        """Return whether a device belongs to the overlays of this cluster."""
        return device.startswith((self.bridge_prefix, self.tunnel_prefix, self.wireguard))


def serving_addresses(live: Iterable[api.OverlayTask]) -> dict[tuple[str, str], list[str]]:
    """Return {(service, network): addresses of the tasks that get new connections}.

    The tasks of a node whose process or Engine is stopped serve as long as no other one does.
    """
    serving: dict[tuple[str, str], list[str]] = {}
    lost: dict[tuple[str, str], list[str]] = {}
    for task in live:
        for one in task.addresses if task.is_serving or task.is_lost else ():
            (lost if task.is_lost else serving).setdefault((task.service_id, one.network_id), []).append(one.address)
    return lost | serving


def pool_of(network: api.Network) -> api.IPAMConfig:
    """Return the subnet and the gateway of an overlay."""
    assert network.ipam is not None, "the managers send only allocated networks"
    return network.ipam.configs[0]


@lru_cache(maxsize=4096)
def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
