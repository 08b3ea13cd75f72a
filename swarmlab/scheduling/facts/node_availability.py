"""The availability of a node: as commands and the page show it, and whether its machine sleeps."""

from contextlib import suppress

from swarmlab import api
from swarmlab.formats.kubernetes.rules import node_traits

#: Status of a simulated machine that was switched off. It is not DOWN, which would count as a loss.
SWITCHED_OFF = api.NodeStatus(state=api.NodeState.UNKNOWN, message="switched off")
BOOTING = api.NodeStatus(state=api.NodeState.UNKNOWN, message="booting")


def is_asleep(node: api.Node | None) -> bool:
    """Return whether the node would take tasks once its machine has booted."""
    return (
        node is not None
        and node.status in (SWITCHED_OFF, BOOTING)
        and node.spec.availability == api.Availability.ACTIVE
    )


def shown_availability(node: api.Node) -> api.Availability:
    """Return the availability. A cordoned node of Kubernetes is paused; the store has it active for some pods."""
    with suppress(api.InvalidSpec):  # A user has written the label. The scheduler reports that.
        traits = node_traits(node)
        if traits is not None and traits.is_cordoned:
            return api.Availability.PAUSE
    return node.spec.availability
