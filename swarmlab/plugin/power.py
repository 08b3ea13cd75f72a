"""Power of simulated machines: what the hook `swarmlab_power` reads and returns, and the periods that result."""

import math
from collections.abc import Mapping
from numbers import Real
from typing import Any, Literal, NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Flags, Ints
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.validation import InvalidResult, check_type

#: "down": the machine has failed, or has not joined yet.
PowerState = Literal["on", "booting", "off", "down"]
_LONGEST_TIMER = 3650 * 24 * api.HOUR


class NodePower(api.Value, frozen=True, eq=False, kw_only=True):
    """Further columns of the node table, for `swarmlab_power`. Times are nanoseconds. Provisional."""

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
    needed: Flags
    #: -1 for a machine without one, which stays on.
    boot_time: Ints


class PowerPlan(api.Value, frozen=True, eq=False, kw_only=True):
    """Result of `swarmlab_power`. Nodes are a mask over the node table, or indexes into it. Provisional."""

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
    #: Reserved by its tasks; 0 unless it is on.
    cpus: float
    gpus: float
    start_seconds: float
    end_seconds: float


def validate_power_plan(given: object, power: NodePower, nodes: NodeTable) -> PowerPlan:
    """Return the plan with masks of the nodes whose state it changes. Raises InvalidResult."""
    plan = check_type(given, PowerPlan)
    on, off, at = _to_mask(plan.on, len(nodes), "on"), _to_mask(plan.off, len(nodes), "off"), plan.retry_at
    for wrong, why in (
        (off & on, "and on, wanted: one of both"),
        (off & (power.boot_time < 0), "although it has no label boot_time, wanted: nodes of power.idle"),
        (off & power.on & ~power.idle, "although it has tasks, wanted: nodes of power.idle"),
    ):
        if wrong.any():
            raise InvalidResult(f"switches {nodes.hostnames[int(wrong.argmax())]} off {why}")
    if at is not None and not (isinstance(at, Real) and power.now < at < power.now + _LONGEST_TIMER):
        raise InvalidResult(f"its retry_at is {at!r:.60}, wanted: an instant in the ten years after power.now, or None")
    at = None if at is None else math.ceil(at) if isinstance(at, float) else int(at)
    return PowerPlan(on=on & power.off, off=off & (power.on | power.booting), retry_at=at)


def _to_mask(given: object, count: int, name: str) -> Flags:
    chosen, mask = np.asarray(given), np.zeros(count, np.bool_)
    if chosen.dtype == np.bool_ and chosen.shape == mask.shape:
        return chosen
    if chosen.size and (chosen.dtype.kind not in "iu" or chosen.min() < 0 or chosen.max() >= count):
        raise InvalidResult(f"its `{name}` is {given!r:.60}, wanted: {count} flags, or indexes from 0 to {count - 1}")
    mask[chosen.astype(np.int64)] = True
    return mask
