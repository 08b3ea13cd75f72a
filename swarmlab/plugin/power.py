"""Power management of simulated nodes: the input and result of `swarmlab_power`, and the resulting periods."""

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Ints

#: Power state of a node. "down" means that the node has failed, or has not joined yet.
PowerState = Literal["on", "booting", "off", "down"]


class NodePower(api.Value, frozen=True, eq=False, kw_only=True):
    """Power states of the nodes: the `power` argument of `swarmlab_power`. Times are nanoseconds."""

    #: Current time.
    now: api.Instant
    #: Number of pending tasks.
    waiting: int
    #: Whether each node is powered on. For a failed node, `on`, `booting` and `off` are all false.
    on: Flags
    #: Whether each node is booting.
    booting: Flags
    #: Whether each node is powered off.
    off: Flags
    #: Whether each node can be powered off: it is on, has a boot time, and runs only node-bound tasks.
    idle: Flags
    #: Time at which each node became idle; `now` if it is not idle.
    idle_since: Ints
    #: Whether pending tasks or a move need each node; false for nodes in use. Idle nodes are chosen first, then booting
    #: ones, then those that are off.
    needed: Flags
    #: Boot time of each node; -1 if it has none, and therefore stays on.
    boot_time: Ints


class PowerPlan(api.Value, frozen=True, eq=False, kw_only=True):
    """Result of `swarmlab_power`. Nodes are a mask over the node table, or indexes into it."""

    #: Nodes to boot, as a mask or as indexes.
    on: Any = ()
    #: Nodes to power off immediately, even while they boot. Naming a node that is on but not idle is an error.
    off: Any = ()
    #: Time of the next call, unless the cluster changes earlier. Each plan replaces the previous time.
    retry_at: int | float | None = None


class NodePeriod(NamedTuple):
    """A period in which a node's power state and load are constant. Times count from the start of the run."""

    #: Node name.
    node: str
    #: Node labels.
    labels: Mapping[str, str]
    #: `"on"`, `"booting"`, `"off"`, or `"down"` if the node has failed or not yet joined.
    state: PowerState
    #: Reserved cores, or the mean usage if the workload has usage; 0 unless the node is on.
    cpus: float
    #: Reserved GPUs; 0 unless the node is on.
    gpus: float
    #: Start of the period.
    start_seconds: float
    #: End of the period.
    end_seconds: float
