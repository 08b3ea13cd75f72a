"""The store of a simulation."""

from collections.abc import Callable
from functools import partial

from swarmlab import api
from swarmlab.framework.store.journal import LazySnapshot, TaskJournal
from swarmlab.framework.store.snapshot import Snapshot
from swarmlab.framework.store.store import Committed, ImmediateProposer, ProposalResult, Store
from swarmlab.framework.store.transaction import apply


class VirtualStore(Store):
    """A store without a log and a history, so no proposal is ever in flight. Routine commits go to a journal.

    While it has a subscription, it makes only ordinary commits.
    """

    _on_commit: Callable[[Committed], None]

    def __init__(
        self, clock: Callable[[], api.Instant], snapshot: Snapshot, on_commit: Callable[[Committed], None]
    ) -> None:
        super().__init__(ImmediateProposer(), clock, snapshot, on_commit, history=0)
        self._journal = TaskJournal(snapshot)

    def propose(self, changes: api.Changes, done: Callable[[ProposalResult], None]) -> None:
        if self._subscriptions or self._closed:
            super().propose(changes, done)
            return
        before, now = self.view, self._clock()
        if type(before) is not LazySnapshot:
            self._journal = TaskJournal(before)
        elif self._journal.is_spent:
            self._journal = TaskJournal(before.build())
        committed = self._journal.apply(changes, now)
        refused: tuple[api.RejectedGroup, ...] = ()
        if committed is None:
            view, changed, refused = apply(before, changes.groups, now, before.version + 1, changes.assignments)
            before.clear_caches(view)
            committed = Committed(view, changed)
        self.view = self._head = committed.view
        result = ProposalResult(committed.view.version, refused)
        if self._is_notifying:
            self._notifications.append(partial(self._deliver, committed, done, result))
            return
        self._is_notifying = True
        try:
            self._deliver(committed, done, result)
        finally:
            self._is_notifying = False
        if self._notifications:
            self._notify()

    def _deliver(self, committed: Committed, done: Callable[[ProposalResult], None], result: ProposalResult) -> None:
        if committed.changes:
            self._on_commit(committed)
        done(result)
