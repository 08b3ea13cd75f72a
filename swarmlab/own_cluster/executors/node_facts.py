"""Facts about a node that its executor cannot find out itself."""

from collections.abc import Mapping, Sequence

from msgspec import field

from swarmlab import api


class NodeFacts(api.Value, frozen=True, kw_only=True):
    """Identity of a node, and the labels and resources that its owner configured."""

    node_id: api.NodeId
    #: Name of its cluster: several clusters may share a machine.
    cluster: str
    hostname: str
    #: Engine labels (`engine.labels.*` in constraints).
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Replaces the machine's resources, for several nodes on one machine. A zero means the machine's own value.
    resources: api.Resources | None = None
    #: Generic resources that the owner declared.
    generic: tuple[api.GenericResource, ...] = ()


def declared_resources(
    facts: NodeFacts, nano_cpus: int, memory_bytes: int, generic: Sequence[api.GenericResource] = ()
) -> api.Resources:
    """Return the resources that the node offers, on a machine with these. The owner's settings replace them."""
    configured = facts.resources or api.Resources()
    return api.Resources(
        nano_cpus=configured.nano_cpus or nano_cpus,
        memory_bytes=configured.memory_bytes or memory_bytes,
        generic=configured.generic or facts.generic or tuple(generic),
    )
