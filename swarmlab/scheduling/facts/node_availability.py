"""The availability of a node: as commands and the page show it, and whether its machine sleeps."""

from contextlib import suppress

from swarmlab import api
from swarmlab.formats.kubernetes.rules import NodeTraits, node_traits

#: Status of a simulated machine that was switched off. It is not DOWN, which would count as a loss.
SWITCHED_OFF = api.NodeStatus(state=api.NodeState.UNKNOWN, message="switched off")
BOOTING = api.NodeStatus(state=api.NodeState.UNKNOWN, message="booting")
#: Status of a simulated node of Kubernetes that is added later.
NOT_ADDED = api.NodeStatus(state=api.NodeState.UNKNOWN, message="not added yet")


def is_asleep(node: api.Node | None) -> bool:
    """Return whether the node would take tasks once its machine has booted."""
    return (
        node is not None
        and node.status in (SWITCHED_OFF, BOOTING)
        and node.spec.availability == api.Availability.ACTIVE
    )


def shown_availability(node: api.Node) -> api.Availability:
    """Return the availability. A cordoned node of Kubernetes is paused; the store has it active for some pods."""
    return api.Availability.PAUSE if read_traits(node).is_cordoned else node.spec.availability


def read_traits(node: api.Node) -> NodeTraits:
    """Return the traits of a node of Kubernetes. Those of any other node are empty, and have no name."""
    with suppress(api.InvalidSpec):  # A user has written the label. The scheduler reports that.
        return node_traits(node) or NodeTraits()
    return NodeTraits()
