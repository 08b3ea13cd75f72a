"""Puts the tasks that an input shows on their nodes, as tasks that have run there for a long time.

No strategy or plugin takes part, so all arms begin alike. A task stays where it is even if no new one could go there,
as on a node that is cordoned. It gets another node only if a cluster would stop it: the node is down, lacks its
reservations, or does not meet its constraints.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces import Trace
from swarmlab.laboratory.traces.trace import NO_NODE, is_global, join_names
from swarmlab.plugin import Reservation, split_device_request
from swarmlab.plugin.nodes import families
from swarmlab.scheduling.facts.constraint import Constraints
from swarmlab.scheduling.scheduler.columns.demand import (
    choose_units,
    generic_supplies,
    held_units,
    merge_holdings,
    reservation_of,
)

#: Above the age from which any guard lets a task move.
AGE = api.Duration(7 * 24 * api.HOUR)


class StartedTask(NamedTuple):
    """Where a task runs at the start."""

    node: api.NodeId
    units: tuple[api.GenericResource, ...]


class StartedTasks(NamedTuple):
    """The tasks that run at the start. Those of global services come from their orchestrator."""

    #: {index in the trace: its place}
    tasks: Mapping[int, StartedTask]
    notes: Sequence[str] = ()


class _NodeRoom:
    """What is free on a node."""

    def __init__(self, node: api.Node) -> None:
        resources = (node.description and node.description.resources) or api.Resources()
        self._cpus, self._memory = resources.nano_cpus, resources.memory_bytes
        self._supplies = generic_supplies(node)
        self._held: dict[str, dict[str, int]] = {}

    def claim(self, need: Reservation) -> tuple[api.GenericResource, ...] | None:
        """Reserve the resources of a task, and return its generic ones; None if something is missing."""
        if need.nano_cpus > self._cpus or need.memory_bytes > self._memory:
            return None
        amounts = dict(need.generic)
        for family, amount in need.devices.items():
            count, share = split_device_request(amount)
            kinds = families(self._supplies).get(family, ())
            free = sorted((self._supplies[kind].free(self._held.get(kind, {})), kind) for kind in kinds)
            tightest = [kind for left, kind in free if left >= share][:count]
            if len(tightest) < count:
                return None
            amounts |= dict.fromkeys(tightest, share)
        units = choose_units(amounts, self._supplies, self._held)
        if units is None:
            return None
        self._cpus -= need.nano_cpus
        self._memory -= need.memory_bytes
        for kind, own in held_units(units).items():
            self._held[kind] = merge_holdings(self._held.get(kind, {}), own)
        return tuple(units)


def find_started(trace: Trace, specs: Sequence[api.TaskSpec], nodes: Sequence[api.Node]) -> StartedTasks:
    """Return the tasks that can run on the machines of `Trace.node`. `specs` and `nodes`: as in `PreparedTrace`."""
    numbers = np.flatnonzero(trace.node != NO_NODE).tolist()
    if not numbers:
        return StartedTasks({})
    rooms = [_NodeRoom(node) for node in nodes]
    needs = [reservation_of(spec) for spec in specs]
    constraints = [Constraints.parse(kind.constraints) for kind in trace.kinds]
    started: dict[int, StartedTask] = {}
    #: {why a node does not take its task: {the task's kind on that node: how often}}
    refused: dict[str, Counter[str]] = {}
    # Global services have the first claim, since they can go nowhere else.
    for number in sorted(numbers, key=lambda number: not is_global(trace.kinds[trace.kind[number]])):
        kind, place = int(trace.kind[number]), int(trace.node[number])
        if nodes[place].status.state is not api.NodeState.READY:
            why = "is down"
        elif not constraints[kind].match(nodes[place]):
            why = "does not meet their constraints"
        elif (units := rooms[place].claim(needs[kind])) is None:
            why = "is too small for their reservations"
        else:
            started[number] = StartedTask(nodes[place].id, units)
            continue
        refused.setdefault(why, Counter())[f"{trace.kinds[kind].name} on {trace.machines[place].name}"] += 1
    notes = [
        f"Tasks that the strategy places, since their node {why}: {own.total():,} ({join_names(own)})"
        for why, own in refused.items()
    ]
    return StartedTasks(dict(sorted(started.items())), notes)


def to_running(task: api.Task, place: StartedTask, now: api.Instant) -> api.Task:
    """Return a new task as one that has run in its place since `AGE` before now."""
    status = api.TaskStatus(state=api.TaskState.RUNNING, timestamp=api.after(now, -AGE), message="running")
    return replace(task, node_id=place.node, status=status, assigned_generic_resources=place.units)
