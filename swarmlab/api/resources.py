"""Resources of nodes and tasks: CPU, memory and generic resources; placement rules of tasks."""

from swarmlab.api.value import Value


class NamedGenericResource(Value, frozen=True):
    """A named unit of a generic resource, such as a certain GPU."""

    #: Such as gpu.
    kind: str = ""
    #: Name of the unit.
    value: str = ""


class DiscreteGenericResource(Value, frozen=True):
    """An amount of a generic resource."""

    #: Such as fpga.
    kind: str = ""
    #: Number of units.
    value: int = 0


class GenericResource(Value, frozen=True):
    """Either a named unit or an amount."""

    named_resource_spec: NamedGenericResource | None = None
    discrete_resource_spec: DiscreteGenericResource | None = None


class Resources(Value, frozen=True):
    """An amount of CPU, memory and generic resources."""

    #: 10**9 is one core.
    nano_cpus: int = 0
    memory_bytes: int = 0
    generic: tuple[GenericResource, ...] = ()


class ResourceRequirements(Value, frozen=True, kw_only=True):
    """Limits and reservations of a task."""

    #: Enforced by the runtime; ignored by the scheduler.
    limits: Resources | None = None
    #: Reserved by the scheduler.
    reservations: Resources | None = None
    #: None: the engine's default; -1: unlimited; otherwise swap in addition to memory.
    swap_bytes: int | None = None
    #: None: the engine's default; -1: unset; otherwise 0 to 100.
    memory_swappiness: int | None = None


class Platform(Value, frozen=True):
    """CPU architecture and operating system. Empty fields match any value."""

    #: As in uname: x86_64, aarch64.
    architecture: str = ""
    #: linux, windows.
    os: str = ""


class SpreadOver(Value, frozen=True):
    """Spreads tasks evenly over the values of a node property."""

    #: `node.labels.zone`, `engine.labels.rack` ...
    spread_descriptor: str = ""


class PlacementPreference(Value, frozen=True):
    """One level of the spread."""

    spread: SpreadOver | None = None


#: Most placement preferences of a service. Each is a level of a tree that every decision for the service descends.
MAX_PREFERENCES = 32


class Placement(Value, frozen=True, kw_only=True):
    """Constraints, preferences and limits for the placement of tasks."""

    #: Expressions such as `node.hostname==w1`; all must hold.
    constraints: tuple[str, ...] = ()
    #: The first is the top level.
    preferences: tuple[PlacementPreference, ...] = ()
    #: Allowed platforms; empty: all.
    platforms: tuple[Platform, ...] = ()
    #: Limit of the service's tasks per node; 0: no limit.
    max_replicas: int = 0


def spread_descriptors(placement: Placement) -> tuple[str, ...]:
    """Return the descriptors of the preferences that count. A stock Swarm or an earlier release may store more."""
    return tuple(each.spread.spread_descriptor for each in placement.preferences[:MAX_PREFERENCES] if each.spread)
