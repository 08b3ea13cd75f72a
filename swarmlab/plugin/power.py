"""Power of simulated machines: what the hook `swarmlab_power` reads and returns, and the periods that result."""

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Ints

#: "down": the machine has failed, or has not joined yet.
PowerState = Literal["on", "booting", "off", "down"]


class NodePower(api.Value, frozen=True, eq=False, kw_only=True):
    """Further columns of the node table, for `swarmlab_power`. Times are nanoseconds."""

    now: api.Instant
    #: Number of tasks without a node.
    waiting: int
    #: A machine that has failed is in none of these three states.
    on: Flags
    booting: Flags
    off: Flags
    #: It can be switched off: it is on, has a boot time, and has no tasks but those that belong to it.
    idle: Flags
    #: `now` for a node that is not idle.
    idle_since: Ints
    #: It is idle, boots or is off, and waiting tasks would fill it, in this order of states after the nodes in use.
    #: So is the target of a move.
    needed: Flags
    #: -1 for a machine without one, which stays on.
    boot_time: Ints


class PowerPlan(api.Value, frozen=True, eq=False, kw_only=True):
    """Result of `swarmlab_power`. Nodes are a mask over the node table, or indexes into it."""

    #: Those that are off begin to boot.
    on: Any = ()
    #: Those that are on must be idle. A boot is aborted.
    off: Any = ()
    #: Instant of the next call, unless the cluster changes before.
    retry_at: int | float | None = None


class NodePeriod(NamedTuple):
    """Time in which a machine keeps its state and its load. Times count from the start of the run."""

    node: str
    labels: Mapping[str, str]
    state: PowerState
    #: Reserved by its tasks; 0 unless it is on. In a workload with usage, `cpus` is the mean that they used.
    cpus: float
    gpus: float
    start_seconds: float
    end_seconds: float
