"""The availability of a node as the CLI and the web UI show it, and whether its machine is powered off."""

from contextlib import suppress

from swarmlab import api
from swarmlab.formats.kubernetes.rules import NodeTraits, node_traits

#: Status of a simulated machine that was switched off. It is not DOWN, which would count as a loss.
SWITCHED_OFF = api.NodeStatus(state=api.NodeState.UNKNOWN, message="switched off")
BOOTING = api.NodeStatus(state=api.NodeState.UNKNOWN, message="booting")
#: Status of a simulated node of Kubernetes that is added later.
NOT_ADDED = api.NodeStatus(state=api.NodeState.UNKNOWN, message="not added yet")


def is_asleep(node: api.Node | None) -> bool:
    """Return whether the node is powered off or booting, and would take tasks once it is up."""
    return (
        node is not None
        and node.status in (SWITCHED_OFF, BOOTING)
        and node.spec.availability == api.Availability.ACTIVE
    )


def shown_availability(node: api.Node) -> api.Availability:
    """Return the availability to display. A cordoned Kubernetes node is shown as paused.

    The store keeps such a node active, since some pods tolerate the cordon.
    """
    return api.Availability.PAUSE if read_traits(node).is_cordoned else node.spec.availability


def read_traits(node: api.Node) -> NodeTraits:
    """Return the Kubernetes traits of a node, such as its taints. For other nodes, they are empty, with no name."""
    with suppress(api.InvalidSpec):  # A user wrote an invalid label, which the scheduler reports.
        return node_traits(node) or NodeTraits()
    return NodeTraits()
