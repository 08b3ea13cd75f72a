"""Applies proposed changes to a snapshot, or rejects them; the difference of two snapshots."""

from collections import defaultdict
from collections.abc import Sequence
from itertools import chain, compress, filterfalse
from operator import is_not
from typing import Any, NamedTuple

import msgspec

from swarmlab import api
from swarmlab.framework.store.persistent_map import PersistentMap
from swarmlab.framework.store.refusals import to_name_conflict, to_not_found, to_out_of_sequence
from swarmlab.framework.store.snapshot import IndexUpdate, ObjectTable, Snapshot, resource_key

_REMOVED = api.ChangeKind.REMOVED
#: A commit is large if it creates at least one object for this many existing ones.
LARGE_COMMIT_DIVISOR = 8


def has_unique_names(kind: type[api.StoreObject]) -> bool:
    """Return whether names are unique within the kind. Nodes and tasks may share a name."""
    return kind is not api.Node and kind is not api.Task


def name_key(obj: api.StoreObject) -> str:
    """Return the key under which an object's name is unique in its table, or an empty text if it has no name.

    Names of resources are unique within their extension.
    """
    name = api.name_of(obj).lower()
    return resource_key(obj.kind, name) if name and isinstance(obj, api.Resource) else name


def apply_changes(snapshot: Snapshot, changes: Sequence[api.Change], version: int) -> Snapshot:
    """Return the snapshot after changes that were checked against it. Does not check them again."""
    by_kind: dict[type[api.StoreObject], list[api.Change]] = defaultdict(list)
    for change in changes:
        by_kind[type(change.object)].append(change)
    tables = snapshot.tables()
    for kind, of_kind in by_kind.items():
        tables[kind] = _update_table(tables[kind], of_kind, unique=has_unique_names(kind))
    by_service, by_node, by_slot, hostnames = snapshot.indexes()
    if api.Task in by_kind:
        services, nodes, slots = _task_index_updates(by_kind[api.Task])
        by_service, by_node, by_slot = services.apply_to(by_service), nodes.apply_to(by_node), slots.apply_to(by_slot)
    if api.Node in by_kind:
        hostnames = _hostname_index_update(by_kind[api.Node]).apply_to(hostnames)
    return Snapshot(version, tables, by_service, by_node, by_slot, hostnames)


def _update_table(table: ObjectTable[Any], changes: Sequence[api.Change], *, unique: bool) -> ObjectTable[Any]:
    written: dict[str, api.StoreObject] = {}
    removed: list[str] = []
    created: list[str] = []
    ids = table.cached_ids()
    for change in changes:
        obj = change.object
        if change.old is None:
            if change.kind is _REMOVED:
                ids = None
                removed.append(obj.id)
                continue
            created.append(obj.id)
        written[obj.id] = obj
    if created and ids is not None:
        # Merging two sorted lists reads each once, which pays off only for a large commit.
        ids = tuple(sorted((*ids, *created))) if LARGE_COMMIT_DIVISOR * len(created) >= len(ids) else None
    names = _update_names(table.names, changes) if unique else table.names
    return ObjectTable(table.objects.with_changes(written, removed), names, ids)


def _update_names(names: PersistentMap[str, str], changes: Sequence[api.Change]) -> PersistentMap[str, str]:
    released: list[str] = []
    taken: dict[str, str] = {}
    for change in changes:
        old, new = before_and_after(change)
        before = name_key(old) if old is not None else ""
        after = name_key(new) if new is not None else ""
        if before != after:
            if before:
                released.append(before)
            if after:
                taken[after] = change.object.id
    return names.with_changes(taken, released)  # Releases all names first: two objects may have swapped theirs.


def _task_index_updates(changes: Sequence[api.Change]) -> tuple[IndexUpdate, IndexUpdate, IndexUpdate]:
    services, nodes, slots = IndexUpdate(), IndexUpdate(), IndexUpdate()
    for change in changes:
        new: Any = change.object
        old: Any = change.old
        if old is not None and old.slot == new.slot and old.service_id == new.service_id:
            if old.node_id != new.node_id:
                nodes.move(new.id, old.node_id, new.node_id)
            continue
        if change.kind is _REMOVED:
            old, new = new, None
        was_on = old.node_id if old is not None else ""
        is_on = new.node_id if new is not None else ""
        if was_on != is_on:
            nodes.move(change.object.id, was_on, is_on)
        was_of = old.service_id if old is not None else ""
        is_of = new.service_id if new is not None else ""
        if was_of != is_of:
            services.move(change.object.id, was_of, is_of)
        was_in = (was_of, old.slot) if was_of else None
        is_in = (is_of, new.slot) if is_of else None
        slots.move(change.object.id, was_in, is_in)
    return services, nodes, slots


def _hostname_index_update(changes: Sequence[api.Change]) -> IndexUpdate:
    update = IndexUpdate()
    for change in changes:
        old, new = before_and_after(change)
        before = api.node_name(old).lower() if old is not None else ""
        after = api.node_name(new).lower() if new is not None else ""
        if before != after:
            update.move(change.object.id, before, after)
    return update


def before_and_after(change: api.Change) -> tuple[Any, Any]:
    """Return the object before and after the change, None if it does not exist."""
    return (change.object, None) if change.kind is _REMOVED else (change.old, change.object)


_replace = msgspec.structs.replace
_CREATED, _UPDATED, _REMOVED = api.ChangeKind.CREATED, api.ChangeKind.UPDATED, api.ChangeKind.REMOVED
_ABSENT = object()


class Applied(NamedTuple):
    """The result of `apply`."""

    #: The new snapshot; the given one if no group was applied.
    snapshot: Snapshot
    #: One change per object: by kind in the order of KINDS, then in the order of their first action.
    changes: tuple[api.Change, ...]
    refused: tuple[api.RejectedGroup, ...]


def apply(
    snapshot: Snapshot,
    groups: Sequence[Sequence[api.Action]],
    now: api.Instant,
    version: int,
    assignments: Sequence[api.TaskAssignments] = (),
) -> Applied:
    """Apply each group completely or not at all, in order. A group sees the effect of earlier groups and of itself.

    Written objects get `version` and the times. An update must carry the version that the object has in `snapshot`,
    also if an earlier action here has updated it; the last update wins. To update an object that was created here,
    carry the version that the create carried.

    A group is rejected with
        AlreadyExists, NameConflict: The id exists, or the name exists among objects of its kind, ignoring case.
        NotFound: An object to update or delete does not exist.
        OutOfSequence: The update carries another version than the stored one.
        InvalidSpec: An object has no id, or a resource has no known extension.
        Unsupported: An extension would be changed.
        Precondition: An extension that still has resources would be deleted.
    """
    if not groups:
        return assign_tasks(Applied(snapshot, (), ()), assignments, 0, now, version)
    work = _Transaction(snapshot, now, version)
    refused = work.apply_groups(groups)
    changes = work.changes()
    after = apply_changes(snapshot, changes, version) if changes else snapshot
    applied = Applied(after, changes, refused)
    return assign_tasks(applied, assignments, len(groups), now, version) if assignments else applied


def assign_tasks(
    before: Applied, assignments: Sequence[api.TaskAssignments], first: int, now: api.Instant, version: int
) -> Applied:
    """Apply assignments after the groups of a proposal. Each task is assigned, or rejected, by itself.

    This is one pass over the tasks: a scheduling round may assign 100,000 of them. `first`: number of the first task.
    """
    tables = before.snapshot.tables()
    table: ObjectTable[api.Task] = tables[api.Task]
    written: dict[str, api.Task] = {}
    by_node = IndexUpdate()
    size = sum(len(assignment.tasks) for assignment in assignments)
    is_large = LARGE_COMMIT_DIVISOR * size >= len(table.objects)
    find, gained = table.objects.content().get if is_large else table.objects.get, by_node.gained
    last = meta = api.Meta()
    changes: list[api.Change] = []
    change = api.Change
    refused = list(before.refused)
    for assignment in assignments:
        status = assignment.status
        for number, (task, node) in enumerate(zip(assignment.tasks, assignment.nodes, strict=True), first):
            key = task.id
            current = written.get(key) or find(key)
            if current is None:
                refused.append(api.RejectedGroup(number, to_not_found("task", key)))
                continue
            if current is not task and current.meta.version != task.meta.version:
                stored, read = current.meta.version.index, task.meta.version.index
                refused.append(api.RejectedGroup(number, to_out_of_sequence("task", key, stored, read)))
                continue
            if task.meta is not last:  # Tasks that were created together share it.
                last, meta = task.meta, api.Meta(api.Version(version), task.meta.created_at, now)
            new = written[key] = _replace(task, node_id=node, status=status, meta=meta)
            changes.append(change(_UPDATED, new, task))
            if not task.node_id:
                gained[node].append(key)
        first += len(assignment.tasks)
    if not changes:
        return Applied(before.snapshot, before.changes, tuple(refused))
    tables[api.Task] = ObjectTable(table.objects.with_changes(written), table.names, table.cached_ids())
    services, nodes, slots, hostnames = before.snapshot.indexes()
    after = Snapshot(version, tables, services, by_node.apply_to(nodes), slots, hostnames)
    return Applied(after, (*before.changes, *changes), tuple(refused))


class _TableDraft:
    """Changes of one table, on top of the snapshot's table."""

    __slots__ = ("claims", "created", "kind", "names", "objects", "table", "touched", "unique")

    def __init__(self, kind: type[api.StoreObject], table: ObjectTable[Any]) -> None:
        self.kind = kind
        self.table = table
        self.objects = table.objects
        self.names = table.names
        self.unique = has_unique_names(kind)
        #: {id: change of the object so far}; None if it was created and deleted.
        self.touched: dict[str, api.Change | None] = {}
        #: {id of an object created here: the version that an update must carry}
        self.created: dict[str, int] = {}
        #: {name key: id of the object that has the name now, or None}
        self.claims: dict[str, str | None] = {}

    def old_and_current(self, key: str) -> tuple[Any, Any]:
        """Return the object as it was in the snapshot, and as it is now."""
        change = self.touched.get(key)
        if change is None:  # An object that was created and deleted is not in the snapshot either.
            old = self.objects.get(key)
            return old, old
        return before_and_after(change)

    def holder(self, key: str) -> str | None:
        return self.claims[key] if key in self.claims else self.names.get(key)


class _Transaction:
    """Applies groups to one snapshot, one after the other."""

    def __init__(self, snapshot: Snapshot, now: api.Instant, version: int) -> None:
        self._snapshot = snapshot
        self._now = now
        self._stamp = api.Version(version)
        self._metas: dict[api.Instant | None, api.Meta] = {}
        self._drafts: dict[type[api.StoreObject], _TableDraft] = {}
        #: Entries that the current group overwrote: (dictionary, key, old value). None if the group has a single
        #: action.
        self._undo: list[tuple[dict[str, Any], str, Any]] | None = None

    def apply_groups(self, groups: Sequence[Sequence[api.Action]]) -> tuple[api.RejectedGroup, ...]:
        """Apply each group completely or not at all. Return the rejected groups."""
        refused = []
        for number, group in enumerate(groups):
            # A single action is checked completely before it writes, so it needs no undo list.
            self._undo = [] if len(group) > 1 else None
            try:
                for action in group:
                    if type(action) is api.Update:
                        self._update(action.object)
                    elif type(action) is api.Create:
                        self._create(action.object)
                    else:
                        assert type(action) is api.Delete, f"{action} is no action"
                        self._delete(action.kind, action.id)
            except api.SwarmlabError as error:
                self._roll_back()
                refused.append(api.RejectedGroup(number, error))
        return tuple(refused)

    def _roll_back(self) -> None:
        """Undo what the current group has written."""
        for target, key, before in reversed(self._undo or ()):
            if before is _ABSENT:
                del target[key]
            else:
                target[key] = before

    def _create(self, obj: api.StoreObject) -> None:
        draft = self._draft(type(obj))
        key = obj.id
        if not key:
            raise api.InvalidSpec(f"a {api.KINDS[type(obj)]} needs an id")
        old, current = draft.old_and_current(key)
        if current is not None:
            raise api.AlreadyExists(f"{api.KINDS[type(obj)]} {key} exists")
        if draft.unique:
            self._check_kind(obj)
            self._rename(draft, obj, "", name_key(obj))
        stamped = _replace(obj, meta=self._metas.get(self._now) or self._meta(self._now))
        self._put(draft.created, key, obj.meta.version.index)
        self._put(draft.touched, key, to_change(old, stamped))

    def _update(self, obj: api.StoreObject) -> None:
        # Hot path: a scheduling round updates up to a hundred thousand tasks. So this avoids calls if it can.
        draft = self._drafts.get(type(obj)) or self._draft(type(obj))
        key = obj.id
        if key in draft.touched:
            old, current = draft.old_and_current(key)
        else:
            old = current = draft.objects.get(key)
        if current is None:
            raise to_not_found(api.KINDS[type(obj)], key)
        if obj.meta is not current.meta:  # Most updates are made from the stored object and need no check.
            read = draft.created[key] if key in draft.created else old.meta.version.index
            if obj.meta.version.index != read:
                raise to_out_of_sequence(api.KINDS[type(obj)], key, read, obj.meta.version.index)
        if draft.unique:
            if type(obj) is api.Extension:
                raise api.Unsupported(f"extension {key} cannot be changed; extensions are immutable")
            self._check_kind(obj)
            self._rename(draft, obj, name_key(current), name_key(obj))
        created_at = current.meta.created_at
        stamped = _replace(obj, meta=self._metas.get(created_at) or self._meta(created_at))
        change = api.Change(_UPDATED, stamped, old) if old is not None else api.Change(_CREATED, stamped)
        if self._undo is None:
            draft.touched[key] = change
        else:
            self._put(draft.touched, key, change)

    def _delete(self, kind: type[api.StoreObject], key: str) -> None:
        draft = self._draft(kind)
        old, current = draft.old_and_current(key)
        if current is None:
            raise to_not_found(api.KINDS[kind], key)
        if kind is api.Extension:
            self._check_unused(current)
        if draft.unique:
            self._rename(draft, current, name_key(current), "")
        self._put(draft.touched, key, to_change(old, None))

    def _draft(self, kind: type[api.StoreObject]) -> _TableDraft:
        draft = self._drafts.get(kind)
        if draft is None:
            draft = self._drafts[kind] = _TableDraft(kind, self._snapshot.table(kind))
        return draft

    def _meta(self, created_at: api.Instant | None) -> api.Meta:
        """Return the metadata of a written object. Objects with equal creation times share one."""
        meta = self._metas.get(created_at)
        if meta is None:
            meta = self._metas[created_at] = api.Meta(self._stamp, created_at, self._now)
        return meta

    def _put(self, target: dict[str, Any], key: str, value: object) -> None:
        """Write an entry of a draft, and note the old value for `_roll_back`."""
        if self._undo is not None:
            self._undo.append((target, key, target.get(key, _ABSENT)))
        target[key] = value

    def _rename(self, draft: _TableDraft, obj: api.StoreObject, before: str, after: str) -> None:
        """Release the name `before` and claim the name `after`. Either may be empty."""
        if before == after:
            return
        if after:
            holder = draft.holder(after)
            if holder is not None:
                kind = obj.kind if isinstance(obj, api.Resource) else api.KINDS[draft.kind]
                raise to_name_conflict(kind, api.name_of(obj), holder)
            self._claim(draft, after, obj.id)
        if before:
            self._claim(draft, before, None)

    def _claim(self, draft: _TableDraft, key: str, holder: str | None) -> None:
        self._put(draft.claims, key, holder)

    def _check_kind(self, obj: api.StoreObject) -> None:
        """Reject a resource of an unknown extension, and an extension that is named like a built-in kind."""
        if isinstance(obj, api.Resource) and self._draft(api.Extension).holder(obj.kind.lower()) is None:
            raise api.InvalidSpec(f"resource {obj.id} is of the kind {obj.kind!r}; no extension has that name")
        if isinstance(obj, api.Extension) and obj.annotations.name.lower() in api.KINDS.values():
            raise api.NameConflict(f"an extension cannot be named {obj.annotations.name!r}, which is a built-in kind")

    def _check_unused(self, extension: api.Extension) -> None:
        """Reject the deletion of an extension that has resources."""
        draft = self._draft(api.Resource)
        kind = extension.annotations.name.lower()
        for key in sorted({*draft.table.ids(), *draft.touched}):
            _, resource = draft.old_and_current(key)
            if resource is not None and resource.kind.lower() == kind:
                raise api.Precondition(f"extension {extension.annotations.name} is in use by resource {key}")

    def changes(self) -> tuple[api.Change, ...]:
        """Return the change of each object. Objects that were created and deleted have none."""
        changes: list[api.Change] = []
        for kind in api.KINDS:
            if kind in self._drafts:
                changes += filter(None, self._drafts[kind].touched.values())
        return tuple(changes)


def to_change(old: Any, new: Any) -> api.Change | None:
    """Return the change from `old` to `new`, or None if the object did not exist before and does not exist now."""
    if old is None:
        return None if new is None else api.Change(_CREATED, new)
    return api.Change(_REMOVED, old) if new is None else api.Change(_UPDATED, new, old)


def diff_snapshots(before: Snapshot, after: Snapshot) -> tuple[api.Change, ...]:
    """Return the change of each object between two snapshots, in the order of KINDS and of ids."""
    changes: list[api.Change] = []
    for kind in api.KINDS:
        old: Any = before.table(kind).objects
        new: Any = after.table(kind).objects
        if old is new:
            continue
        old, new = old.content(), new.content()
        # Snapshots share most objects. These iterators skip them in C, which is faster than a loop.
        is_written = map(is_not, map(old.get, new), new.values())
        written = compress(new, is_written)
        removed = filterfalse(new.__contains__, old)
        for key in sorted(chain(written, removed)):
            was, now = old.get(key), new.get(key)
            if was is None:
                changes.append(api.Change(api.ChangeKind.CREATED, now))
            elif now is None:
                changes.append(api.Change(api.ChangeKind.REMOVED, was))
            elif was != now:
                changes.append(api.Change(api.ChangeKind.UPDATED, now, was))
    return tuple(changes)
