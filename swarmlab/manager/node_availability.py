"""The availability of a node as commands and the page show it."""

from contextlib import suppress

from swarmlab import api
from swarmlab.kubernetes.rules import node_traits


def shown_availability(node: api.Node) -> api.Availability:
    """Return the availability. A cordoned node of Kubernetes is paused; the store has it active for some pods."""
    with suppress(api.InvalidSpec):  # A user has written the label. The scheduler reports that.
        traits = node_traits(node)
        if traits is not None and traits.is_cordoned:
            return api.Availability.PAUSE
    return node.spec.availability
