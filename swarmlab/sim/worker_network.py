"""Simulated network between managers and workers: its ends, its links, and which manager a worker is connected to."""

import random
from collections.abc import Callable
from typing import Any

from swarmlab import api
from swarmlab.control_plane.node import Manager
from swarmlab.framework.component.virtual_time import EventQueue, RandomDuration, Timers, bernoulli

#: {end of a link: the other end}
_OTHER = {"manager": "worker", "worker": "manager"}


class NetworkModel(api.Value, frozen=True, kw_only=True):
    """Delays and random failures of connections."""

    delay: RandomDuration = RandomDuration(median=api.seconds(0.001), sigma=0.3)
    #: Probability that a message breaks the connection. Both ends notice it at once.
    breaks: float = 0.0
    #: Time until an end notices that a partition or a power failure swallows its messages.
    notice: RandomDuration = RandomDuration(median=api.seconds(15))


class Link:
    """Link of one worker, with its connection. Like TCP, it keeps the order of messages in each direction."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.cut = False
        #: The worker's manager is on the other side of a partition.
        self.partitioned = False
        #: A message was lost, so the connection cannot continue.
        self.lost = False
        #: The worker's process is running.
        self.up = True
        #: Number of the newest connection. Messages of earlier ones never arrive.
        self.incarnation = 0
        #: {end: the connection that it uses}. An end below `incarnation` has not noticed yet that its connection broke.
        self.connections = {"manager": 0, "worker": 0}
        self.last_arrival: dict[str, api.Instant] = {}

    @property
    def is_cut(self) -> bool:
        """Whether messages are blocked."""
        return self.cut or self.partitioned


class WorkerNetwork:
    """Links by node id. Messages arrive later and in order, or the connection breaks.

    A connection never loses a message and delivers the next one. Each end notices a broken connection by itself: when
    its own messages get no response, or when the other end opens a new connection.
    """

    def __init__(
        self,
        events: EventQueue,
        rng: random.Random,
        model: Callable[[], NetworkModel],
        *,
        to_manager: Callable[[str, Any, int], None],
        to_worker: Callable[[str, Any, int], None],
        broken: Callable[[str, str], None],
    ) -> None:
        """`to_manager` and `to_worker` take (node, message, call), and `broken` (node, end that notices it)."""
        self._events = events
        self._rng = rng
        self._model = model
        self._deliver = {"manager": to_manager, "worker": to_worker}
        self._broken = broken
        self._links: dict[str, Link] = {}

    def link(self, node: str) -> Link:
        if node not in self._links:
            self._links[node] = Link(node)
        return self._links[node]

    def send(self, node: str, end: str, message: Any, call: int) -> None:
        """Send a message over the node's link to one end, "manager" or "worker"."""
        link, sender = self.link(node), _OTHER[end]
        if link.is_cut or link.connections[sender] != link.incarnation:
            self._on_lost(link, sender)
            return
        if bernoulli(self._rng, self._model().breaks):
            self.break_connection(node)
            return
        arrival = api.after(self._events.now, self._model().delay.draw(self._rng))
        arrival = max(arrival, link.last_arrival.get(end, arrival))
        link.last_arrival[end] = arrival
        incarnation = link.incarnation
        self._events.schedule_at(arrival, lambda: self._arrive(link, incarnation, end, message, call))

    def cut(self, node: str) -> None:
        """Separate the node from the managers."""
        self.link(node).cut = True

    def heal(self, node: str) -> None:
        """End the partition. If a message was lost, the connection breaks."""
        link = self.link(node)
        link.cut = False
        self._on_healed(link)

    def set_partitioned(self, node: str, partitioned: bool) -> None:
        """Set whether a partition separates the node from its manager. The end of one works as in `heal`."""
        link = self.link(node)
        link.partitioned = partitioned
        if not partitioned:
            self._on_healed(link)

    def break_connection(self, node: str) -> None:
        """Break the connection. Both ends notice it at once."""
        link = self.link(node)
        self._replace_connection(link)
        for end in ("manager", "worker"):
            self._notice_at(link, end, self._events.now)

    def close(self, node: str) -> None:
        """End the worker's process. Its machine closes the connection, so the manager soon notices it."""
        link = self.link(node)
        self.power_off(node)
        if not link.is_cut:
            self._notice_at(link, "manager", api.after(self._events.now, self._model().delay.draw(self._rng)))

    def leave(self, node: str) -> None:
        """Close the connection from the manager's end. The worker notices it at once, or later if the link is cut."""
        link = self.link(node)
        is_cut = link.is_cut
        self._replace_connection(link)
        self._notice_at(link, "manager", self._events.now)
        notice_delay = self._model().notice.draw(self._rng) if is_cut else api.Duration(0)
        self._notice_at(link, "worker", api.after(self._events.now, notice_delay))

    def power_off(self, node: str) -> None:
        """Cut the power of the worker's machine. The manager gets no sign of it."""
        link = self.link(node)
        link.up = False
        self._replace_connection(link)

    def open(self, node: str) -> None:
        """Start the worker's process. Its first message opens a new connection."""
        link = self.link(node)
        link.up = True
        link.connections["worker"] = link.incarnation

    def _on_healed(self, link: Link) -> None:
        if link.lost and not link.is_cut:
            self.break_connection(link.node)

    def _replace_connection(self, link: Link) -> None:
        link.incarnation += 1
        link.lost = False
        link.last_arrival.clear()

    def _arrive(self, link: Link, incarnation: int, end: str, message: Any, call: int) -> None:
        if link.incarnation != incarnation:
            return
        if link.is_cut:
            self._on_lost(link, _OTHER[end])
            return
        if link.connections[end] != incarnation:
            self._on_broken(link, end)
        self._deliver[end](link.node, message, call)

    def _on_lost(self, link: Link, sender: str) -> None:
        """Let `sender` notice a lost message: soon if the peer can reject it, otherwise after the timeout."""
        link.lost = link.lost or link.is_cut
        reached = link.up and not link.is_cut
        model = self._model()
        notice_delay = (model.delay if reached else model.notice).draw(self._rng)
        self._notice_at(link, sender, api.after(self._events.now, notice_delay))

    def _notice_at(self, link: Link, end: str, at: api.Instant) -> None:
        incarnation = link.connections[end]
        self._events.schedule_at(at, lambda: self._notice(link, end, incarnation))

    def _notice(self, link: Link, end: str, incarnation: int) -> None:
        if link.connections[end] != incarnation or (end == "worker" and not link.up):
            return
        if link.incarnation == incarnation:
            self._replace_connection(link)
        self._on_broken(link, end)

    def _on_broken(self, link: Link, end: str) -> None:
        link.connections[end] = link.incarnation
        self._broken(link.node, end)


class SimManager:
    """Machine that runs a manager. The manager and its timers do not survive a restart."""

    def __init__(self, name: str) -> None:
        self.name = name
        #: Number of starts.
        self.incarnation = 0
        self.up = False
        #: The manager that runs, or ran last, and its timers.
        self.manager: Manager
        self.timers: Timers

    @property
    def is_leader(self) -> bool:
        return self.up

    def run(self, action: Callable[[], None]) -> None:
        """Let the manager's process handle an event: call `action` now, or once the process runs again."""
        action()

    def stop(self) -> None:
        """End the manager. Pending requests get no response, so their clients cannot know whether they were committed.

        Raises `Precondition` if the manager is already down.
        """
        if not self.up:
            raise api.Precondition(f"manager {self.name} is already down")
        self.up = False
        self.timers.close()
        self.manager.become_follower()
        self.manager.store.close()


class WorkerConnections:
    """Connects workers to the leader, and disconnects them from a manager that stops leading."""

    def __init__(self, network: WorkerNetwork, leader: Callable[[], SimManager | None]) -> None:
        self._network = network
        self._leader = leader
        #: {worker: manager that it is connected to}
        self._managers: dict[str, SimManager] = {}
        #: {worker: names of managers that a partition separates from it}
        self._blocked: dict[str, set[str]] = {}

    def has(self, node: str, machine: SimManager) -> bool:
        """Return whether the worker is connected to this manager."""
        return self._managers.get(node) is machine

    def manager_of(self, node: str) -> SimManager | None:
        """Return the manager that receives the worker's messages, or None if it does not lead."""
        machine = self._managers.get(node) or self._leader()
        if machine is None or not machine.is_leader:
            return None
        self._managers[node] = machine
        return machine

    def on_broken(self, node: str) -> SimManager | None:
        """Remove the worker's connection, and return the manager that had it."""
        machine = self._managers.pop(node, None)
        self._update_link(node)
        return machine

    def on_leader_change(self, machine: SimManager) -> None:
        """Update the connections after a manager has become leader or follower."""
        if not machine.is_leader:
            for node in sorted(node for node, end in self._managers.items() if end is machine):
                self._network.leave(node)
        for node in sorted(self._blocked):
            self._update_link(node)

    def partition(self, node: str, manager: str) -> None:
        self._blocked.setdefault(node, set()).add(manager)
        self._update_link(node)

    def heal(self, node: str, manager: str) -> None:
        self._blocked.get(node, set()).discard(manager)
        self._update_link(node)

    def _update_link(self, node: str) -> None:
        """Block the worker's link if a partition separates it from its manager, or from the leader if it has none."""
        blocked = self._blocked.get(node)
        if blocked is None:
            return
        machine = self._managers.get(node) or self._leader()
        self._network.set_partitioned(node, machine is not None and machine.name in blocked)
