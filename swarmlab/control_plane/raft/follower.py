"""Follower role: makes the log equal to that of the term's leader (paper, section 5.3)."""

from swarmlab.control_plane.raft.log import RaftLog
from swarmlab.control_plane.raft.membership import Memberships
from swarmlab.control_plane.raft.messages import Message, MessageKind, SnapshotMeta
from swarmlab.control_plane.raft.outbox import Outbox


class Follower:
    """Takes entries, snapshots and the commit index from the leader. All responses wait for the disk."""

    def __init__(self, log: RaftLog, memberships: Memberships, outbox: Outbox) -> None:
        self._log = log
        self._memberships = memberships
        self._outbox = outbox
        #: A snapshot from the leader that is not durable here yet.
        self.pending_snapshot: SnapshotMeta | None = None
        #: Whether the log lacks entries that this member has acknowledged.
        self.has_lost_log = False

    def handle(self, message: Message) -> None:
        """Handle an APPEND, HEARTBEAT or SNAPSHOT from the leader of this member's term."""
        if message.kind == MessageKind.APPEND:
            self._take_entries(message)
        elif message.kind == MessageKind.HEARTBEAT:
            self._take_heartbeat(message)
        elif message.snapshot is not None:
            self._take_snapshot(message, message.snapshot)

    def _take_heartbeat(self, message: Message) -> None:
        log = self._log
        # Leaders of old releases send only the commit index. Without a check of it, a member that has lost committed
        # entries would go on voting, and the cluster could lose them.
        if max(message.index, message.commit) > log.last or (
            message.log_term and log.term(message.index) not in (None, message.log_term)
        ):
            self.has_lost_log = True
            return
        self._commit_to(message.commit)
        self._outbox.add(MessageKind.HEARTBEAT_ANSWER, message.sender, message.term, context=message.context)

    def _take_entries(self, message: Message) -> None:
        log = self._log
        entries = message.entries
        if message.index < log.commit:
            # Committed entries are equal everywhere. The response gives the leader this member's commit index.
            self._accept(message, log.commit)
            return
        if log.term(message.index) != message.log_term:
            hint, hint_term = log.last_at_most(min(message.index, log.last), message.log_term)
            self._outbox.add(
                MessageKind.APPEND_ANSWER,
                message.sender,
                message.term,
                index=message.index,
                reject=True,
                hint=hint,
                hint_term=hint_term,
            )
            return
        last = message.index + len(entries)
        matching = log.conflict(entries)
        if matching:
            entries = entries[matching:]
        if entries:
            first = entries[0].index
            if first <= log.last:
                log.truncate(first)
                self._memberships.truncate(first)
            log.append(entries)
            self._memberships.append(entries)
        self._commit_to(min(message.commit, last))
        self._accept(message, last)

    def _take_snapshot(self, message: Message, snapshot: SnapshotMeta) -> None:
        log = self._log
        if snapshot.index > log.commit:
            if log.term(snapshot.index) == snapshot.term:
                # The log has all of it already; only the commit index was behind.
                self._commit_to(snapshot.index)
            else:
                log.restore(snapshot)
                self._memberships.restore(snapshot.index, snapshot.members)
                self.pending_snapshot = snapshot
        self._accept(message, log.commit)

    def _accept(self, message: Message, index: int) -> None:
        self._outbox.add(MessageKind.APPEND_ANSWER, message.sender, message.term, index=index)

    def _commit_to(self, index: int) -> None:
        self._log.commit = max(self._log.commit, index)
