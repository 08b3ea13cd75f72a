"""Term of a manager that leads, with its pending proposals and linearizable reads."""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.node.pipeline import Pipeline
from swarmlab.control_plane.node.ports import Done
from swarmlab.control_plane.raft import Raft, RaftId, Role
from swarmlab.framework.store import Snapshot


class _PendingProposal(NamedTuple):
    """A proposal that is not committed yet."""

    #: Index of its log entry.
    log_index: int
    done: Done
    #: Tick at which it was proposed.
    tick: int


class LeaderTerm:
    """The term in which this manager leads, if any, and its pending proposals.

    `timeout_ticks` is the timeout for the disk and for a quorum.
    """

    def __init__(
        self,
        raft: Raft,
        pipeline: Pipeline,
        timeout_ticks: int,
        record: Callable[[str, Mapping[str, Any]], None],
    ) -> None:
        self._raft = raft
        self._pipeline = pipeline
        self._timeout_ticks = timeout_ticks
        self._record = record
        #: Called at the start and at the end of a term, the second before pending proposals fail.
        self.on_become_leader: Callable[[], None] = lambda: None
        self.on_become_follower: Callable[[], None] = lambda: None
        #: 0: this manager does not lead.
        self.term = 0
        self._waiting: deque[_PendingProposal] = deque()
        self._last_index = 0
        #: A term that this manager abandoned, and the index that has to be applied before it may lead in it again.
        self._abandoned = (0, 0)

    @property
    def is_lost(self) -> bool:
        """Whether another member was elected, or may have been."""
        return self.term > 0 and not (self._raft.role is Role.LEADER and self._raft.term == self.term)

    @property
    def has_pending_proposals(self) -> bool:
        return bool(self._waiting)

    def is_wedged(self, tick: int) -> bool:
        """Return whether the disk or the quorum has not answered within the timeout."""
        oldest = self._waiting[0].tick if self._waiting else tick
        return tick - min(self._pipeline.since(tick), oldest) >= self._timeout_ticks

    def begin_if_caught_up(self, tick: int) -> None:
        """Start the term once all entries of earlier leaders are applied, since new entries build on them.

        After an abandoned term with the same number, its proposals have to be decided first, too.
        """
        term, pipeline = self._raft.term, self._pipeline
        if self.term or self._raft.role is not Role.LEADER or pipeline.term != term or self.is_wedged(tick):
            return
        abandoned, last_index = self._abandoned
        if term == abandoned and pipeline.index < last_index:
            return
        self.term = term
        self._record("leading", {"term": term, "index": pipeline.index})
        self.on_become_leader()

    def add_proposal(self, log_index: int, done: Done, tick: int) -> None:
        self._last_index = log_index
        self._waiting.append(_PendingProposal(log_index, done, tick))

    def pop_proposal(self, log_index: int) -> Done | None:
        """Remove and return the callback of the proposal at that log index; None if another member proposed it."""
        if self._waiting and self._waiting[0].log_index == log_index:
            return self._waiting.popleft().done
        return None

    def abandon(self) -> None:
        """Record that this manager gives up the lead, although the Raft term may continue."""
        self._abandoned = self.term, self._last_index

    def end(self, error: Exception) -> None:
        """End the term. Pending proposals fail with `error`, in their order."""
        term, self.term = self.term, 0
        if term:
            self._record("resigned", {"term": term, "why": str(error)})
            self.on_become_follower()
        waiting, self._waiting = self._waiting, deque()
        for proposal in waiting:
            proposal.done(error)


#: Ticks until an unconfirmed read index is requested again.
RETRY_TICKS = 3

#: Called once, with the state or an error.
Answer = Callable[[Snapshot | None, Exception | None], None]


class _WaitingRead(NamedTuple):
    answer: Answer
    #: Tick of the request, and tick of the last read index request.
    since: int
    requested: int
    #: Index that has to be applied first; None until a leader has confirmed it.
    log_index: int | None = None


class LinearizableReads:
    """Pending reads, by their Raft read context."""

    def __init__(self, raft_id: RaftId, timeout_ticks: int) -> None:
        self._raft_id = raft_id
        self._timeout_ticks = timeout_ticks
        self._number = 0
        self._waiting: dict[bytes, _WaitingRead] = {}

    def add(self, answer: Answer, tick: int) -> bytes:
        """Add a read. Return the context for its read index request."""
        return self._wait(_WaitingRead(answer, tick, tick))

    def retry_lost(self, tick: int) -> tuple[bytes, ...]:
        """Return new contexts for reads that were not confirmed in time."""
        lost = [
            key
            for key, read in self._waiting.items()
            if read.log_index is None and tick - read.requested >= RETRY_TICKS
        ]
        return tuple(self._wait(self._waiting.pop(context)._replace(requested=tick)) for context in lost)

    def _wait(self, read: _WaitingRead) -> bytes:
        self._number += 1
        context = b"%x.%x" % (self._raft_id, self._number)
        self._waiting[context] = read
        return context

    def confirm(self, context: bytes, index: int) -> None:
        """Set the index that has to be applied before the read is answered."""
        read = self._waiting.get(context)
        if read is not None:
            self._waiting[context] = read._replace(log_index=index)

    def answer(self, applied: int, view: Snapshot) -> None:
        """Answer the reads whose index is applied."""
        due = [key for key, read in self._waiting.items() if read.log_index is not None and read.log_index <= applied]
        for context in due:
            self._waiting.pop(context).answer(view, None)

    def expire(self, tick: int) -> None:
        """Fail the reads that no leader confirmed in time."""
        expired = [key for key, read in self._waiting.items() if tick - read.since >= self._timeout_ticks]
        for context in expired:
            error = api.ProposalDropped(f"no leader confirmed the read within {self._timeout_ticks} ticks")
            self._waiting.pop(context).answer(None, error)

    def end(self, error: Exception) -> None:
        waiting, self._waiting = self._waiting, {}
        for read in waiting.values():
            read.answer(None, error)
