"""Allocator: assigns published ports, subnets and addresses, which are unique in the cluster.

Duty: allocates subnets to networks, ports and addresses to services, and network attachments to tasks and nodes; moves
tasks from NEW to PENDING once all that they need is allocated; chooses which nodes carry a network.
Takes: the store's view and changes, the time.
Gives: changes to `Network.driver_state` and `ipam`, to `Service.endpoint`, to `Node.attachments`, and to the endpoint,
networks and status of tasks without a node; the ingress network, when the first stock Engine joins; deletions of
networks with `pending_delete`; event records of them.
Never: chooses the node of a task, or changes a task beyond PENDING.
"""

from swarmlab.scheduling.allocator.addresses import NoAddress
from swarmlab.scheduling.allocator.allocator import Allocator
from swarmlab.scheduling.allocator.endpoints import DYNAMIC_PORTS, future_networks
from swarmlab.scheduling.allocator.networks import (
    MAX_PREFIX_LENGTH,
    NODE_LOCAL_DRIVERS,
    PREDEFINED,
    PREDEFINED_LABEL,
    NoSubnet,
    find_network,
    find_overlap,
    is_ingress,
    publishes_through_ingress,
)

__all__ = [
    "DYNAMIC_PORTS",
    "MAX_PREFIX_LENGTH",
    "NODE_LOCAL_DRIVERS",
    "PREDEFINED",
    "PREDEFINED_LABEL",
    "Allocator",
    "NoAddress",
    "NoSubnet",
    "find_network",
    "find_overlap",
    "future_networks",
    "is_ingress",
    "publishes_through_ingress",
]
