"""Chooses which nodes *carry* a network, which means that they can connect its tasks.

These are stock Docker Engines, swarmlab's own nodes as an overlay, or the nodes of one machine.
"""

from collections import Counter
from collections.abc import Iterable

from swarmlab import api
from swarmlab.api.networks import LOCAL_DRIVER, PROCESS_NETWORK
from swarmlab.scheduling.allocator.networks import OVERLAY, VXLAN_IDS, vxlan_ids
from swarmlab.scheduling.facts.task_states import node_is_lost

#: The network option that selects the kind of node to carry it; and {value of that option: driver}.
NODES_OPTION = "swarmlab.nodes"
NODE_KINDS = {"swarmlab": api.OWN_OVERLAY, "docker": OVERLAY, "one-machine": LOCAL_DRIVER}
#: Prefix of the options that only Docker's bridge driver supports.
BRIDGE_OPTIONS = "com.docker.network.bridge."
#: Extra keys in the node counter. `_ACTIVE`: swarmlab's own overlay nodes that are neither down nor drained. `_MACHINE`
#: plus a machine id: such nodes on that machine.
_ACTIVE, _MACHINE = "active", "machine "


class NetworkCarriers:
    """Counts the nodes that support each network driver, and chooses a network's driver from these counts."""

    def __init__(self, nodes: Iterable[api.Node] = ()) -> None:
        #: {driver: number of nodes}. A single-machine driver counts only nodes that are neither down nor drained, so
        #: that a network leaves a lost machine.
        self._nodes: Counter[str] = Counter()
        #: Number of stock Engines.
        self.engines = 0
        for node in nodes:
            self.update(node, None)

    def update(self, node: api.Node | None, old: api.Node | None) -> bool:
        """Update the counts for a change of a node (None: it does not exist). Return whether any count changed."""
        before, after = _drivers_of(old), _drivers_of(node)
        if before == after:
            return False
        self.engines += is_stock_engine(node) - is_stock_engine(old)
        self._nodes.subtract(before)
        self._nodes.update(after)
        self._nodes = +self._nodes
        return True

    def __bool__(self) -> bool:
        """Whether any node supports an overlay or a single-machine network."""
        return bool(self._nodes[OVERLAY] or self._nodes[api.OWN_OVERLAY] or self._machines())

    def choose(self, network: api.Network, current: str) -> str:
        """Return the driver that the network should have. `current` is its present driver, or empty.

        A network keeps its driver while a node supports it, since its tasks run there. A new network spans machines if
        it can, on the more numerous kind of node. Otherwise it goes to the machine with the most nodes.

        A container network never becomes a process network. A single-machine network never becomes an overlay of
        swarmlab's own nodes, since its bridge may still have the subnet.
        """
        if current and self._nodes[current] > 0:
            return current
        wanted = NODE_KINDS.get(api.driver_options(network).get(NODES_OPTION, ""))
        if wanted is None:
            is_bridge = current.startswith(LOCAL_DRIVER) and current != PROCESS_NETWORK
            can_be_own = self.has_overlays and not is_bridge and not self.obstacle(network)
            if self._nodes[OVERLAY] >= max(1, self._nodes[_ACTIVE] if can_be_own else 0):
                return OVERLAY
            if can_be_own:
                return api.OWN_OVERLAY
        elif wanted != LOCAL_DRIVER:
            return wanted
        local = [
            (driver == PROCESS_NETWORK, -self._nodes[driver], driver)
            for driver in self._machines()
            if not (current and driver == PROCESS_NETWORK)
        ]
        return min(local)[2] if local else current or OVERLAY

    def obstacle(self, network: api.Network) -> str:
        """Return why swarmlab's own overlay driver does not support this network; empty if it does."""
        configs = network.spec.ipam.configs if network.spec.ipam is not None else ()
        if network.spec.ipv6_enabled or any(":" in config.subnet for config in configs):
            return "swarmlab's overlays have no IPv6"
        if len(configs) > 1:
            return "swarmlab's overlays have one subnet"
        if option := next((key for key in sorted(api.driver_options(network)) if key.startswith(BRIDGE_OPTIONS)), ""):
            return f"the option {option} is one of a bridge"
        if any(number not in VXLAN_IDS for number in vxlan_ids(network.spec.driver_config)):
            return f"the VXLAN ids of swarmlab's overlays are {VXLAN_IDS[0]} to {VXLAN_IDS[-1]}"
        if api.is_encrypted(network) and not self._nodes[api.ENCRYPTED_OVERLAY]:
            return "it is encrypted, and no node has WireGuard (apt install wireguard-tools)"
        return ""

    @property
    def has_several_machines(self) -> bool:
        """Whether swarmlab's own container nodes are on more than one machine, even if cloned Engines share an id."""
        engines = sum(driver != PROCESS_NETWORK for driver in self._machines())
        return max(engines, sum(key.startswith(_MACHINE) for key in self._nodes)) > 1

    @property
    def has_overlays(self) -> bool:
        """Whether swarmlab's own nodes support overlays.

        Drained or lost nodes count only if no remaining node can carry a single-machine network of containers.
        """
        return self._nodes[_ACTIVE] > 0 or (
            self._nodes[api.OWN_OVERLAY] > 0 and set(self._machines()) <= {PROCESS_NETWORK}
        )

    def _machines(self) -> list[str]:
        return [driver for driver in self._nodes if driver.startswith(LOCAL_DRIVER)]


def why_no_overlay(network: api.Network, carriers: NetworkCarriers, nodes: Iterable[api.Node]) -> str:
    """Return why a network is limited to one machine, and is no overlay. `carriers` must be built from `nodes`."""
    if carriers.has_overlays:
        return carriers.obstacle(network) or "it becomes an overlay if you remove it and create it again"
    lacking = sorted((api.name_of(node), lacks) for node in nodes if (lacks := api.node_network(node).lacks))
    return "no node carries overlays" + (f": on {lacking[0][0]}, {lacking[0][1]}" if lacking else "")


def has_driver(node: api.Node, driver: str) -> bool:
    """Return whether the Engine of a node has a network driver."""
    return api.PluginDescription("Network", driver) in _plugins(node)


def runs_containers(node: api.Node) -> bool:
    """Return whether the node has a network driver for containers, whatever its state."""
    drivers = (plugin.name for plugin in _plugins(node) if plugin.type == "Network")
    return any(name == OVERLAY or (name.startswith(LOCAL_DRIVER) and name != PROCESS_NETWORK) for name in drivers)


def count_engines(nodes: Iterable[api.Node]) -> int:
    """Return the number of Engines, also of those that are drained or down.

    Several nodes may share one Engine. Copied Engines have the same id, but are on different machines.
    """
    engines, machines = set[str](), set[str]()
    for node in filter(runs_containers, nodes):
        engines.add(next((each.name for each in _plugins(node) if each.name.startswith(LOCAL_DRIVER)), node.id))
        machines.add(api.node_network(node).machine)
    return max(len(engines), len(machines - {""}))


def is_stock_engine(node: api.Node | None) -> bool:
    """Return whether the node is an unmodified Docker Engine that joined the cluster, not a swarmlab daemon."""
    return carrier_of(node) == OVERLAY and api.RAFT_PLUGIN not in _plugins(node)


def carrier_of(node: api.Node | None) -> str:
    """Return the node's network driver: Docker's overlay, or else its single-machine driver, or else "".

    The single-machine driver counts only while the node is neither down nor drained.
    """
    local_driver = ""
    for plugin in _plugins(node):
        if plugin.type == "Network":
            if plugin.name == OVERLAY:
                return OVERLAY
            if plugin.name.startswith(LOCAL_DRIVER) and _keeps_tasks(node):
                local_driver = plugin.name
    return local_driver


def _keeps_tasks(node: api.Node | None) -> bool:
    """Return whether the node is neither lost nor drained. A disconnected node counts: its daemon may restart."""
    return node is not None and not node_is_lost(node) and node.spec.availability is not api.Availability.DRAIN


def _drivers_of(node: api.Node | None) -> list[str]:
    """Return all keys under which `NetworkCarriers` counts the node."""
    if node is None or not (plugins := _plugins(node)):
        return []
    drivers = [one.name for one in plugins if one.name in (api.OWN_OVERLAY, api.ENCRYPTED_OVERLAY)]
    if drivers and _keeps_tasks(node):
        drivers += [_ACTIVE, _MACHINE + api.node_network(node).machine]
    return [*drivers, carrier] if (carrier := carrier_of(node)) else drivers


def _plugins(node: api.Node | None) -> tuple[api.PluginDescription, ...]:
    engine = node.description.engine if node is not None and node.description is not None else None
    return engine.plugins if engine is not None else ()
