"""Routine commits, and their snapshots, which are built only if something reads them.

A commit is *routine* if it has only the usual steps of tasks without a service and without networks. Such a task is
created, waits, gets a node that has not changed meanwhile, starts, and is deleted. It is always meant to run.
"""

from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store.snapshot import ObjectTable, Snapshot
from swarmlab.framework.store.store import Committed
from swarmlab.framework.store.transaction import apply_changes, to_change

#: After so many changes, a snapshot is built even without a reader. That frees the earlier states of the tasks.
MAX_CHANGES = 20_000
# Read for every task of every commit: a name of the module is faster than one of the class.
_CREATED, _UPDATED, _REMOVED = api.ChangeKind.CREATED, api.ChangeKind.UPDATED, api.ChangeKind.REMOVED
_PENDING, _ASSIGNED, _RUNNING = api.TaskState.PENDING, api.TaskState.ASSIGNED, api.TaskState.RUNNING


class TaskJournal:
    """The routine commits since the snapshot `base`."""

    def __init__(self, base: Snapshot) -> None:
        self.base, self.tables = base, base.tables()
        #: That of the last commit.
        self.version = base.version
        #: Whether a new journal should follow, because this one is long or has a reader.
        self.is_spent = False
        self._size = 0
        self._find_stored = self.tables[api.Task].objects.get
        self._find_node = self.tables[api.Node].objects.get
        #: {id: new state of the task} of each commit, and of all of them. None: deleted.
        self._commits: list[dict[str, api.Task | None]] = []
        self._latest: dict[str, api.Task | None] = {}

    def find(self, name: str) -> api.Task | None:
        """Return the task after the last commit."""
        return self._latest[name] if name in self._latest else self._find_stored(name)

    def apply(self, proposed: api.Changes, now: api.Instant) -> Committed | None:
        """Commit as `transaction.apply` would. None, without any effect: it may be rejected, or is not routine."""
        stamp = api.Version(self.version + 1)
        changes: list[api.Change] = []
        if proposed.groups and not self._add_actions(proposed, stamp, now, changes):
            return None
        if proposed.assignments and not self._add_assignments(proposed, stamp, now, changes):
            return None
        written: dict[str, Any] = {}
        for change in changes:
            written[change.object.id] = None if change.kind is _REMOVED else change.object
        if not written or len(written) < len(changes):
            return None
        self.version += 1  # First, so that the last snapshot stays right if Ctrl-C interrupts this.
        self._commits.append(written)
        self._latest |= written
        self._size += len(written)
        if self._size > MAX_CHANGES:
            self.is_spent = True
        return Committed(LazySnapshot(self), tuple(changes), is_routine=True)

    def _add_actions(
        self, proposed: api.Changes, stamp: api.Version, now: api.Instant, changes: list[api.Change]
    ) -> bool:
        """Add the change of each action. Return whether all are routine."""
        meta = api.Meta(stamp, now, now)
        for group in proposed.groups:
            for action in group:
                if isinstance(action, api.Delete):
                    old = self.find(action.id) if action.kind is api.Task else None
                    if old is None or not _is_usual(old):
                        return False
                    changes.append(api.Change(_REMOVED, old))
                    continue
                new = action.object
                if type(new) is not api.Task or not _is_usual(new):
                    return False
                old = self.find(new.id)
                if type(action) is api.Create:
                    is_routine = old is None and new.id and not new.node_id
                else:
                    is_routine = old is not None and old.meta is new.meta and self._is_usual_step(old, new)
                if not is_routine:
                    return False
                created_at = now if old is None else old.meta.created_at
                if created_at != meta.created_at:
                    meta = api.Meta(stamp, created_at, now)
                changes.append(api.Change(_CREATED if old is None else _UPDATED, replace(new, meta=meta), old))
        return True

    def _add_assignments(
        self, proposed: api.Changes, stamp: api.Version, now: api.Instant, changes: list[api.Change]
    ) -> bool:
        """Add the change of each assigned task. Return whether all are routine."""
        meta = api.Meta(stamp, now, now)
        for assignment in proposed.assignments:
            if assignment.status.state is not _ASSIGNED:
                return False
            for old, node in zip(assignment.tasks, assignment.nodes, strict=True):
                if old.meta.created_at != meta.created_at:
                    meta = api.Meta(stamp, old.meta.created_at, now)
                new = replace(old, node_id=node, status=assignment.status, meta=meta)
                if not self._is_usual_step(old, new) or self.find(old.id) is not old:
                    return False
                changes.append(api.Change(_UPDATED, new, old))
        return True

    def _is_usual_step(self, old: api.Task, new: api.Task) -> bool:
        if not _is_usual(old):
            return False
        if new.status.state is not _ASSIGNED:
            return new.node_id == old.node_id
        node = self._find_node(new.node_id)
        return node is not None and node.meta.version.index <= old.meta.version.index

    def build(self, version: int) -> Snapshot:
        """Return the snapshot after one of its commits."""
        self.is_spent = True
        tasks: dict[str, api.Task | None] = {}
        for written in self._commits[: version - self.base.version]:
            tasks |= written
        changes = [to_change(self._find_stored(name), new) for name, new in tasks.items()]
        built = apply_changes(self.base, [*filter(None, changes)], version)
        self.base.clear_caches(built)
        return built


def _is_usual(task: api.Task) -> bool:
    if task.service_id or task.networks:
        return False
    return task.desired_state is _RUNNING and _PENDING <= task.status.state <= _RUNNING


class LazySnapshot(Snapshot):
    """The snapshot after a routine commit.

    Its tables and indexes are unset, so any inherited method builds them. Those below can often answer without them.
    """

    __slots__ = ("_built", "_journal")

    def __init__(self, journal: TaskJournal) -> None:
        self._journal, self.version = journal, journal.version
        self._built: Snapshot | None = None

    def build(self) -> Snapshot:
        """Return the equal ordinary snapshot."""
        if self._built is None:
            built = self._journal.build(self.version)
            super().__init__(self.version, built.tables(), *built.indexes())
            self._built = built
        return self._built

    def __getattr__(self, name: str) -> Any:
        if name not in Snapshot.__slots__:
            raise AttributeError(f"a snapshot has no attribute {name!r}")
        return getattr(self.build(), name)

    def table[T: api.StoreObject](self, kind: type[T]) -> ObjectTable[T]:
        return (self._tables if kind is api.Task else self._journal.tables)[kind]

    def count(self, kind: type[api.StoreObject]) -> int:
        return super().count(kind) if kind is api.Task else self._journal.base.count(kind)

    def node(self, node_id: api.NodeId) -> api.Node | None:
        found: api.Node | None = self._journal.tables[api.Node].objects.get(node_id)
        return found

    def service(self, service_id: api.ServiceId) -> api.Service | None:
        return self._journal.base.service(service_id)

    def task(self, task_id: api.TaskId) -> api.Task | None:
        latest = self._journal.find(task_id)  # Before the comparison: another thread may be committing.
        return latest if self.version == self._journal.version else super().task(task_id)
