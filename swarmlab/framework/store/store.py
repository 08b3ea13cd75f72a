"""The store: checks proposals, has the proposer commit them, keeps recent commits and notifies subscribers."""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Event
from swarmlab.framework.store.codec import apply_entry, encode_change, encode_entry
from swarmlab.framework.store.snapshot import EMPTY, Snapshot
from swarmlab.framework.store.transaction import apply, apply_changes, diff_snapshots


class Entry:
    """One log entry: the step from `version - 1` to `version`."""

    __slots__ = ("_data", "_parts", "changes", "version", "view")

    def __init__(self, view: Snapshot, changes: tuple[api.Change, ...]) -> None:
        self.version = view.version
        self.changes = changes
        #: The snapshot after this entry.
        self.view = view
        self._parts: list[bytes] | None = None
        self._data: bytes | None = None

    def size(self) -> int:
        """Return the size of the encoded changes in bytes."""
        if self._parts is None:
            self._parts = [encode_change(change) for change in self.changes]
        return sum(map(len, self._parts))

    def data(self) -> bytes:
        """Return the encoded log entry. `codec.apply_entry` decodes it."""
        if self._data is None:
            self.size()
            self._data = encode_entry(self.version, self._parts or ())
        return self._data


class Proposer(Protocol):
    """Commits entries in the given order.

    Each entry was checked against the one before. If one fails, all later entries without an answer fail too, and the
    next new entry continues from the last committed one. After an indefinite failure (ProposalUnknown), the proposer
    drops new entries until it can read again what was committed.
    """

    @property
    def max_entry_bytes(self) -> int | None:
        """Largest size of an entry. None if entries are never encoded and need not be measured."""

    def propose(self, entry: Entry, done: Callable[[Exception | None], None]) -> None:
        """Commit `entry`, then call `done(None)` on the store's thread, perhaps before this method returns.

        `done` is called exactly once. With ProposalDropped, NotLeader or TooLarge, the entry was not committed. With
        any other error, it may have been.
        """


class ImmediateProposer:
    """A proposer without a log: every entry is committed at once.

    For simulations, and for clusters that store nothing.
    """

    max_entry_bytes: int | None = None

    def propose(self, _: Entry, done: Callable[[Exception | None], None]) -> None:
        done(None)


class BecameLeader(Event, frozen=True):
    """The manager became the leader. Components discard their state of earlier terms."""

    view: Snapshot


class Committed(Event, frozen=True):
    """A new version: the snapshot, and the change of each object since the version before."""

    view: Snapshot
    changes: tuple[api.Change, ...]
    #: Whether it is known to have only the usual steps of tasks without a service; see `journal`.
    is_routine: bool = False


class ProposalResult(api.Value, frozen=True, gc=True):
    """The result of a proposal.

    Without `error`, `version` is that of its last commit, or of the current snapshot if there was nothing to commit;
    `refused` lists the rejected groups. With `error`, nothing was committed (ProposalDropped, NotLeader, TooLarge), or
    all or a part of it may have been (ProposalUnknown).
    """

    version: int = 0
    refused: tuple[api.RejectedGroup, ...] = ()
    error: Exception | None = None


#: Smallest weight of a commit. With it, the default limit holds a thousand commits.
COMMIT_WEIGHT = 20


class CommitSubscription:
    """A subscription to the store's commits, until it is cancelled."""

    def __init__(self, deliver: Callable[[Committed], None], sequence: int) -> None:
        self._deliver = deliver
        #: Number of the last commit delivered.
        self._sequence = sequence
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True

    def deliver(self, sequence: int, committed: Committed) -> None:
        """Deliver a commit, unless it was delivered before."""
        if sequence > self._sequence and not self.cancelled:
            self._sequence = sequence
            self._deliver(committed)


class CommitHistory:
    """The last commits, up to `limit` changes in total. The newest commit always stays.

    A commit counts as at least `COMMIT_WEIGHT` changes, since it holds a snapshot. With a limit of 0 the history stays
    empty.

    Sequence numbers are separate from versions, since a restore may lead to any version.
    """

    def __init__(self, limit: int, version: int) -> None:
        self._limit = limit
        self._commits: deque[Committed] = deque()
        self._size = 0
        #: Version before the oldest commit in the history.
        self._floor = version
        #: Number of commits so far.
        self.sequence = 0

    def append(self, committed: Committed) -> int:
        """Append a commit, drop the oldest ones over the limit, and return its sequence number."""
        self.sequence += 1
        self._commits.append(committed)
        self._size += _weight(committed)
        while self._commits and self._size > self._limit and (len(self._commits) > 1 or not self._limit):
            oldest = self._commits.popleft()
            self._size -= _weight(oldest)
            self._floor = oldest.view.version
        return self.sequence

    def restart(self, committed: Committed) -> int:
        """Drop all commits, since this one does not follow the version before it. Return its sequence number."""
        self._commits.clear()
        self._size = 0
        self._floor = committed.view.version
        self.sequence += 1
        return self.sequence

    def since(self, version: int, present: int) -> list[tuple[int, Committed]]:
        """Return the commits after `version`, up to `present`, with their sequence numbers.

        Raises:
            OutOfSequence: The history no longer holds them, or `version` is later than `present`.
        """
        if version > present:
            raise api.OutOfSequence(f"cannot watch from version {version}: the store is at {present}")
        if version < self._floor:
            raise api.OutOfSequence(f"cannot watch from version {version}: the history begins after {self._floor}")
        first = self.sequence - len(self._commits) + 1
        return [
            (first + place, committed)
            for place, committed in enumerate(self._commits)
            if committed.view.version > version
        ]


def _weight(committed: Committed) -> int:
    return max(len(committed.changes), COMMIT_WEIGHT)


#: Errors after which it is certain that nothing was committed.
DEFINITE = (api.ProposalDropped, api.NotLeader, api.TooLarge)

#: Default limit of the history, in changes.
HISTORY = 20_000


class _Proposal:
    """A call of `propose`: one or several entries."""

    def __init__(self, done: Callable[[ProposalResult], None]) -> None:
        self.done = done
        self.refused: tuple[api.RejectedGroup, ...] = ()
        #: Number of entries without an answer.
        self.open = 0
        #: Version of the last entry that was committed.
        self.committed: int | None = None
        self.ended = False


class _Step:
    """An entry that the proposer has; or a proposal without an entry, which keeps its place in the queue."""

    __slots__ = ("entry", "is_settled", "proposal")

    def __init__(self, proposal: _Proposal, entry: Entry | None) -> None:
        self.proposal = proposal
        self.entry = entry
        self.is_settled = False


class Store:
    """The cluster's state. All changes go through it.

    Proposals are checked against the head: the committed `view` plus all entries that the proposer has not answered
    yet. So several proposals may be in flight. If one fails, all later ones fail too, and the head returns to the state
    before it.

    All calls and callbacks run on one thread. Callbacks never nest: a commit that a callback causes is delivered after
    the callback has returned, in the order of the commits. A slow subscriber delays the others, so it should put events
    into a queue of its own.

    Args:
        proposer: Commits entries.
        clock: Gives the times in objects; read once per proposal.
        snapshot: The committed state at the start.
        on_commit: Called first for each commit; then the subscriptions, in the order of their creation; then `done` of
            the proposal.
        history: How many changes are stored for `watch` with an earlier version; 0 for none.
    """

    def __init__(
        self,
        proposer: Proposer,
        clock: Callable[[], api.Instant],
        snapshot: Snapshot = EMPTY,
        on_commit: Callable[[Committed], None] | None = None,
        *,
        history: int = HISTORY,
    ) -> None:
        self._proposer = proposer
        self._clock = clock
        #: The committed state.
        self.view = snapshot
        self._head = snapshot
        self._on_commit = on_commit
        self._history = CommitHistory(history, snapshot.version)
        self._steps: deque[_Step] = deque()
        self._subscriptions: list[CommitSubscription] = []
        self._notifications: deque[Callable[[], None]] = deque()
        self._is_notifying = False
        self._closed = False

    def propose(self, changes: api.Changes, done: Callable[[ProposalResult], None]) -> None:
        """Commit `changes`. `done` is called exactly once, after the subscribers have received the commit.

        Each group is applied or rejected by itself, see `apply`. A group that alone exceeds the proposer's limit is
        rejected with TooLarge. A proposal over the limit is split between groups and committed in several versions.
        """
        proposal = _Proposal(done)
        if self._closed:
            self._end(proposal, api.ProposalDropped("the store is closed"))
            self._notify()
            return
        entries, proposal.refused = self._entries(changes)
        if not entries:
            self._steps.append(_Step(proposal, None))
            self._end_idle()
        else:
            proposal.open = len(entries)
            steps = [_Step(proposal, entry) for entry in entries]
            # Queue all of them before the proposer answers the first, so that its failure fails the others.
            self._steps.extend(steps)
            self._head = entries[-1].view
            for step, entry in zip(steps, entries, strict=True):
                if not step.is_settled:
                    self._proposer.propose(entry, partial(self._answer, step))
        self._notify()

    def commit(self, changes: api.Changes) -> None:
        """Commit `changes` with a proposer that commits at once. Raise the first error, if there is one."""
        results: list[ProposalResult] = []
        self.propose(changes, results.append)
        [result] = results
        if result.error is not None:
            raise result.error
        if result.refused:
            raise result.refused[0].error

    def _entries(self, changes: api.Changes) -> tuple[list[Entry], tuple[api.RejectedGroup, ...]]:
        now = self._clock()
        limit = self._proposer.max_entry_bytes
        applied = apply(self._head, changes.groups, now, self._head.version + 1, changes.assignments)
        if not applied.changes:
            return [], applied.refused
        entry = Entry(applied.snapshot, applied.changes)
        if limit is None or entry.size() <= limit:
            return [entry], applied.refused
        return split_into_entries(self._head, changes.expand(), now, limit)

    def _answer(self, step: _Step, error: Exception | None) -> None:
        if step.is_settled or self._closed:
            assert error is not None or self._closed, "the proposer committed an entry after one before it had failed"
            return
        if error is None:
            self._commit(step)
        else:
            self._fail(step, error)
        self._end_idle()
        self._notify()

    def _commit(self, step: _Step) -> None:
        assert self._steps[0] is step, "the proposer committed an entry before an earlier one"
        assert step.entry is not None
        self._steps.popleft()
        step.is_settled = True
        before, self.view = self.view, step.entry.view
        before.clear_caches(self.view)
        self._announce(Committed(step.entry.view, step.entry.changes))
        proposal = step.proposal
        proposal.committed = step.entry.version
        proposal.open -= 1
        if not proposal.open:
            self._end(proposal, None)

    def _fail(self, step: _Step, error: Exception) -> None:
        """End the proposal of `step` and all later ones. Earlier ones stay in the queue."""
        place = self._steps.index(step)
        failed = [self._steps.pop() for _ in range(len(self._steps) - place)]
        failed.reverse()
        before = next((earlier.entry for earlier in reversed(self._steps) if earlier.entry is not None), None)
        self._head = before.view if before is not None else self.view
        definite = isinstance(error, DEFINITE)
        for later in failed:
            later.is_settled = True
            if later.proposal is step.proposal:
                self._end(later.proposal, error if definite else _unknown(error))
            elif definite:
                self._end(later.proposal, api.ProposalDropped(f"an earlier proposal was dropped: {error}"))
            else:
                self._end(
                    later.proposal, api.ProposalUnknown(f"an earlier proposal may not have been committed: {error}")
                )

    def _end_idle(self) -> None:
        """End the proposals at the front of the queue that have nothing to commit."""
        while self._steps and self._steps[0].entry is None:
            self._end(self._steps.popleft().proposal, None)

    def _end(self, proposal: _Proposal, error: Exception | None) -> None:
        if proposal.ended:
            return
        proposal.ended = True
        version = self.view.version if proposal.committed is None else proposal.committed
        if error is not None and proposal.committed is not None:
            error = api.ProposalUnknown(f"only a part was committed, up to version {version}: {error}")
        result = ProposalResult(version, proposal.refused, error)
        self._notifications.append(lambda: proposal.done(result))

    def _announce(self, committed: Committed, *, continues: bool = True) -> None:
        sequence = self._history.append(committed) if continues else self._history.restart(committed)

        def notify() -> None:
            if self._on_commit is not None:
                self._on_commit(committed)
            for subscription in tuple(self._subscriptions):
                subscription.deliver(sequence, committed)
            self._subscriptions = [subscription for subscription in self._subscriptions if not subscription.cancelled]

        self._notifications.append(notify)

    def _notify(self) -> None:
        if self._is_notifying:
            return
        self._is_notifying = True
        try:
            while self._notifications:
                self._notifications.popleft()()
        finally:
            self._is_notifying = False

    def apply_entry(self, data: bytes) -> None:
        """Commit an entry that another manager proposed: `Entry.data` of the next version.

        Subscribers receive it like any commit. Proposals in flight cannot be checked against it and end with
        ProposalUnknown.

        Raises:
            StateError: The bytes are damaged, or not the entry that follows the current version. Nothing changes then.
        """
        before = self.view
        view, changes = apply_entry(before, data)
        if self._steps:
            self._fail(self._steps[0], api.ProposalUnknown(f"version {view.version} was committed by another manager"))
        self.view = self._head = view
        before.clear_caches(view)
        self._announce(Committed(view, changes))
        self._notify()

    def follow(self, changes: Sequence[api.Change]) -> None:
        """Commit changes that another cluster has made. The objects keep their times.

        Only for a store whose proposer commits at once: nothing may be under way.
        """
        assert not self._steps, "a store that follows another cluster has no proposals under way"
        before, version = self.view, api.Version(self.view.version + 1)
        stamped = tuple(
            replace(change, object=replace(change.object, meta=replace(change.object.meta, version=version)))
            for change in changes
        )
        self.view = self._head = apply_changes(before, stamped, version.index)
        before.clear_caches(self.view)
        self._announce(Committed(self.view, stamped))
        self._notify()

    def watch(self, since: int | None, deliver: Callable[[Committed], None]) -> CommitSubscription:
        """Subscribe to every commit after version `since`: first past ones, then new ones, each once.

        With None: only new ones. Commits from the history are delivered before this method returns.

        Raises:
            OutOfSequence: The history does not reach back to `since`, or the store has not reached it yet.
        """
        past = [] if since is None else self._history.since(since, self.view.version)
        subscription = CommitSubscription(deliver, past[0][0] - 1 if past else self._history.sequence)
        was_notifying, self._is_notifying = self._is_notifying, True
        try:
            for sequence, committed in past:
                subscription.deliver(sequence, committed)
        finally:
            self._is_notifying = was_notifying
        self._subscriptions.append(subscription)
        self._notify()
        return subscription

    def restore_snapshot(self, snapshot: Snapshot) -> tuple[api.Change, ...]:
        """Replace the committed state by another one. Subscribers receive the difference as one commit.

        Proposals in flight end with ProposalUnknown. The history restarts.
        """
        if self._steps:
            self._fail(self._steps[0], api.ProposalUnknown("the store was restored meanwhile"))
        changes = diff_snapshots(self.view, snapshot)
        self.view = self._head = snapshot
        self._announce(Committed(snapshot, changes), continues=False)
        self._notify()
        return changes

    def close(self) -> None:
        """Reject new proposals. Proposals in flight end with ProposalUnknown, whatever the proposer answers later."""
        if self._closed:
            return
        if self._steps:
            self._fail(self._steps[0], api.ProposalUnknown("the store was closed meanwhile"))
        self._closed = True
        self._notify()


def _unknown(error: Exception) -> Exception:
    if isinstance(error, api.ProposalUnknown):
        return error
    unknown = api.ProposalUnknown(f"it may have been committed: {error}")
    unknown.__cause__ = error
    return unknown


#: Upper limit of what the version, the times and the envelope add to an object's size.
STAMP_BYTES = 96

_ENCODER = msgspec.msgpack.Encoder()


def split_into_entries(
    head: Snapshot, groups: Sequence[Sequence[api.Action]], now: api.Instant, limit: int
) -> tuple[list[Entry], tuple[api.RejectedGroup, ...]]:
    """Split a proposal into entries of at most `limit` bytes, between groups. Return them and the rejected groups.

    A group that alone exceeds the limit is rejected with TooLarge.
    """
    entries: list[Entry] = []
    refused: list[api.RejectedGroup] = []
    for batch in _batches(groups, limit, refused):
        applied = apply(head, [groups[number] for number in batch], now, head.version + 1)
        refused += [api.RejectedGroup(batch[refusal.group], refusal.error) for refusal in applied.refused]
        if applied.changes:
            head = applied.snapshot
            entries.append(Entry(head, applied.changes))
    return entries, tuple(sorted(refused, key=lambda refusal: refusal.group))


def _batches(groups: Sequence[Sequence[api.Action]], limit: int, refused: list[api.RejectedGroup]) -> list[list[int]]:
    """Return the numbers of the groups in batches that fit the limit. Add groups that never fit to `refused`."""
    runs: list[list[int]] = []
    left = 0
    for number, group in enumerate(groups):
        size = sum(map(_size, group))
        if size > limit:
            refused.append(
                api.RejectedGroup(
                    number, api.TooLarge(f"a group of changes takes {size} bytes; at most {limit} are taken")
                )
            )
            continue
        if not runs or size > left:
            runs.append([])
            left = limit
        runs[-1].append(number)
        left -= size
    return runs


def _size(action: api.Action) -> int:
    if isinstance(action, api.Delete):
        return STAMP_BYTES
    return len(_ENCODER.encode(action.object)) + STAMP_BYTES
