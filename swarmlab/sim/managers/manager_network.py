"""Simulated network between managers. Messages may be late, lost or duplicated; each pair's arrive in order."""

import random
from collections.abc import Callable

from swarmlab import api
from swarmlab.control_plane.node import MessageOrigin, RaftSnapshot, Replica
from swarmlab.control_plane.raft import Message, MessageKind, RaftId
from swarmlab.control_plane.raft.codec import decode_message, encode_message
from swarmlab.framework.component.virtual_time import EventQueue, RandomDuration, bernoulli


class ManagerNetworkModel(api.Value, frozen=True, kw_only=True):
    """Delay, loss and duplication of messages without a partition."""

    delay: RandomDuration = RandomDuration(median=api.seconds(0.001), sigma=0.3)
    loses: float = 0.0
    duplicates: float = 0.0


class ManagerNetwork:
    """Delivers messages between running replicas, to the address that the sender has for the receiver."""

    def __init__(self, events: EventQueue, rng: random.Random, model: Callable[[], ManagerNetworkModel]) -> None:
        self._events = events
        self._rng = rng
        self._model = model
        self._up: dict[RaftId, Replica] = {}
        #: {address: the replica that listens there}
        self._listeners: dict[str, Replica] = {}
        self._addresses: dict[RaftId, str] = {}
        #: Names of (sender, receiver) whose messages are blocked. A manager that joins again has another Raft id.
        self.blocked: set[tuple[api.NodeId, api.NodeId]] = set()
        self._last: dict[tuple[RaftId, RaftId], api.Instant] = {}
        #: {member whose process is frozen: end of that}. What it should handle waits until then.
        self.frozen: dict[RaftId, api.Instant] = {}
        #: {kind: number of delivered messages}
        self.arrived: dict[MessageKind, int] = dict.fromkeys(MessageKind, 0)

    def attach(self, raft_id: RaftId, replica: Replica, address: str = "") -> None:
        """Let the replica listen at `address`; by default at that with which it joined."""
        self._up[raft_id] = replica
        self._addresses[raft_id] = address or replica.member.addr
        self._listeners[self._addresses[raft_id]] = replica

    def detach(self, raft_id: RaftId) -> None:
        if self._up.pop(raft_id, None) is not None:
            del self._listeners[self._addresses.pop(raft_id)]
        self.frozen.pop(raft_id, None)

    # The transport of all members

    def disconnect(self, _: RaftId) -> None:
        """Do nothing: this network has no connections."""

    def send(self, message: Message, image: RaftSnapshot | None = None) -> None:
        """Send a message, with the snapshot that belongs to it."""
        sender = self._up.get(message.sender)
        if sender is None:
            return
        model, pair = self._model(), (message.sender, message.to)
        member = sender.addresses.get(message.to)
        address = member.addr if member is not None else ""
        if self._receiver(sender, address) is None or bernoulli(self._rng, model.loses):
            # The sender notices the loss after a delay.
            self._events.schedule_after(model.delay.draw(self._rng), lambda: self._on_lost(sender, message, image))
            return
        origin = MessageOrigin(sender.member.node_id, self._addresses[message.sender])
        for _ in range(1 + bernoulli(self._rng, model.duplicates)):
            arrival = api.after(self._events.now, model.delay.draw(self._rng))
            arrival = self._last[pair] = max(arrival, self._last.get(pair, arrival))
            self._events.schedule_at(arrival, lambda: self._arrive(sender, origin, address, message, image))

    send_snapshot = send

    def _receiver(self, sender: Replica, address: str) -> Replica | None:
        """Return the replica that the sender reaches at this address."""
        receiver = self._listeners.get(address)
        if receiver is None or (sender.member.node_id, receiver.member.node_id) in self.blocked:
            return None
        return receiver

    def _arrive(
        self, sender: Replica, origin: MessageOrigin, address: str, message: Message, image: RaftSnapshot | None
    ) -> None:
        if self._is_frozen(message.to, lambda: self._arrive(sender, origin, address, message, image)):
            return
        receiver = self._receiver(sender, address)
        if receiver is None:
            self._on_lost(sender, message, image)
            return
        self.arrived[message.kind] += 1
        # Encoded and decoded as on a real network, so that the managers share no objects.
        copy = decode_message(encode_message(message))
        try:
            receiver.receive(copy, origin, image)
        except api.NotFound as error:
            if self._is_up(sender):
                sender.on_removed(str(error))
        except api.Forbidden, api.Precondition:
            self._on_lost(sender, message, image)
        else:
            if image is not None:
                self._report_snapshot(sender, message)

    def _report_snapshot(self, sender: Replica, message: Message) -> None:
        if self._is_up(sender) and not self._is_frozen(message.sender, lambda: self._report_snapshot(sender, message)):
            sender.report_snapshot(message.to, True)

    def _on_lost(self, sender: Replica, message: Message, image: RaftSnapshot | None) -> None:
        if not self._is_up(sender) or self._is_frozen(message.sender, lambda: self._on_lost(sender, message, image)):
            return
        if image is not None:
            sender.report_snapshot(message.to, False)
        sender.report_unreachable(message.to)

    def _is_frozen(self, member: RaftId, action: Callable[[], None]) -> bool:
        """Return whether the member's process is frozen. If so, `action` runs when it continues."""
        end = self.frozen.get(member)
        if end is None or end <= self._events.now:
            return False
        self._events.schedule_at(end, action)
        return True

    def _is_up(self, sender: Replica) -> bool:
        return self._up.get(sender.member.raft_id) is sender
