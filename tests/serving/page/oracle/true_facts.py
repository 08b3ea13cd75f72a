"""What was true of a cluster at one instant. The oracles compute it without any code of swarmlab."""

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

#: Times are nanoseconds, as in the decision log.
SECOND = 10**9


class Resources(NamedTuple):
    """A capacity or a reservation."""

    cpus: float = 0
    memory: int = 0


@dataclass(frozen=True)
class TrueNode:
    """A node, with what has happened to it."""

    capacity: Resources
    labels: Mapping[str, str] = field(default_factory=dict)
    #: As the managers know it: "ready", "silent", "lost", "stopped", "gone", or "absent" before it has joined.
    status: str = "absent"
    #: "ready", "paused", "drained", or "agentless" for a simulated manager.
    availability: str = "ready"
    #: False while it is off or cut off, whether or not the managers have noticed.
    answers: bool = True
    #: How often it has returned.
    returns: int = 0
    #: How many moves to it have begun, and how many have succeeded.
    moves_begun: int = 0
    moves_done: int = 0

    @property
    def states(self) -> set[str]:
        """The true words for its state. There are two until the managers notice a failure."""
        known = self.availability if self.status == "ready" else self.status
        return {known, "silent"} if self.status == "ready" and not self.answers else {known}

    @property
    def condition(self) -> tuple[str, str, int]:
        """Changes with each event of the node that its managers notice."""
        return self.status, self.availability, self.returns

    @property
    def is_down(self) -> bool:
        return self.status in ("lost", "stopped", "gone")


class Place(NamedTuple):
    """Where a task is, and its state."""

    #: Empty for a pending task.
    node: str
    #: "pending", "starting", "running", "stopping", "failing", or "unknown" on a silent node.
    state: str

    def __str__(self) -> str:
        return f"{self.state} on {self.node}" if self.node else self.state


PENDING = Place("", "pending")
#: Why a task waits, besides the shortages that the scheduler logs. With the last two, it may have a node already.
UNSCHEDULED = "no node is chosen yet"
RESTART_DELAY = "waiting for the restart delay of its service"
PREDECESSOR = "waiting until the task before it in its slot has stopped"


def to_reason(shortages: Iterable[str]) -> str:
    """Return the reason with these parts, whatever their order."""
    return "; ".join(sorted(shortages))


@dataclass(frozen=True)
class TrueSlot:
    """A replica or a single task. While one task replaces another, the place of either is true of it."""

    service: str
    #: Empty if the log does not tell the replicas apart.
    name: str
    #: {place: the reservation of the task there}. The key None means that no task has to serve the slot any more.
    places: Mapping[Place | None, Resources]
    #: The true reasons why it waits.
    reasons: frozenset[str] = frozenset()
    #: Whether a task of it has no node.
    needs_node: bool = False
    #: When the scheduler found its reason, if that is not kept up to date.
    found_at: int | None = None


@dataclass(frozen=True)
class TrueFacts:
    """A cluster from the instant `at` on."""

    at: int
    strategy: str
    nodes: Mapping[str, TrueNode]
    slots: tuple[TrueSlot, ...]
    #: {node: the reservations of all its tasks}, with both tasks of a move or an update.
    reserved: Mapping[str, list[Resources]]
    #: {service: the slots and errors of its failed tasks, oldest first}
    failures: Mapping[str, tuple[tuple[str, str], ...]] = field(default_factory=dict)
    #: {service: how many of its tasks have exited with code 0}
    completions: Mapping[str, int] = field(default_factory=dict)
    #: {service: the state of its last update}
    updates: Mapping[str, str] = field(default_factory=dict)
    has_leader: bool = True
    #: {node: those of its reservations whose tasks serve no slot, but whose end it has not reported yet}
    leftovers: Mapping[str, list[Resources]] = field(default_factory=dict)


def facts_between(timeline: Sequence[TrueFacts], first: int, last: int) -> Sequence[TrueFacts]:
    """Return the facts that hold at some instant from `first` to `last`."""
    begin, end = (bisect_right(timeline, instant, key=lambda facts: facts.at) for instant in (first, last))
    return timeline[max(begin - 1, 0) : end]


def service_of(task: str) -> str:
    return task.rpartition(".")[0]


def pair_slots(
    slots: Iterable[TrueSlot], tasks: Mapping[str, Place]
) -> tuple[list[tuple[TrueSlot, Place | None]], dict[str, Place]]:
    """Return each slot with the place of its task, and the tasks that no slot has.

    A slot without a name takes a task of its service, at the first of its places that has one. Slots without a choice
    come first.
    """
    pairs, others = [], dict(tasks)
    for slot in sorted(slots, key=lambda slot: len(slot.places)):
        own = [name for name in others if service_of(name) == slot.service]
        fitting = (name for place in slot.places for name in own if others[name] == place)
        pairs.append((slot, others.pop(slot.name or next(fitting, ""), None)))
    return pairs, others
