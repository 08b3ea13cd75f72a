"""Outgoing messages of one member."""

from typing import Any

from swarmlab.control_plane.raft.messages import Message, MessageKind, RaftId


class Outbox:
    """Outgoing messages, in order, until the next `Ready`."""

    def __init__(self, raft_id: RaftId) -> None:
        self._raft_id = raft_id
        #: Messages of a leader, which may be sent at once.
        self.eager: list[Message] = []
        #: Messages that must wait until the state is durable.
        self.after_write: list[Message] = []

    def add(self, kind: MessageKind, to: RaftId, term: int, *, is_eager: bool = False, **fields: Any) -> None:
        """Add a message. `fields` are further ones of `Message`."""
        message = Message(kind=kind, to=to, sender=self._raft_id, term=term, **fields)
        (self.eager if is_eager else self.after_write).append(message)

    def __bool__(self) -> bool:
        return bool(self.eager or self.after_write)

    def clear(self) -> None:
        self.eager.clear()
        self.after_write.clear()
