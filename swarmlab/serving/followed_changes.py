"""Commits the changes of a cluster that others keep running, with the states of tasks that were not seen."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot, Store


def to_change(view: Snapshot, new: api.StoreObject) -> api.Change:
    """Return the change that creates or updates the object. Its object equals the old one if nothing has changed."""
    old: Any = view.get(type(new), new.id)
    if old is None:
        return api.Change(api.ChangeKind.CREATED, new)
    if new.meta is not old.meta:
        new = replace(new, meta=replace(new.meta, version=old.meta.version))
    return api.Change(api.ChangeKind.UPDATED, new, old)


def follow_in_steps(store: Store, changes: Sequence[api.Change]) -> None:
    """Commit the changes. A task with a new node is first pending, then assigned, and then in its real state.

    So strategies decide about it, for explanations and shadows.
    """
    for state in (api.TaskState.PENDING, api.TaskState.ASSIGNED):
        earlier = [_at_state(change, state) for change in changes]
        if later := [change for change, then in zip(changes, earlier, strict=True) if change is not then]:
            store.follow(earlier)
            changes = [to_change(store.view, change.object) for change in later]
    if changes:
        store.follow(changes)


def _at_state(change: api.Change, state: api.TaskState) -> api.Change:
    """Return the change with a task as it was in an earlier state that the store has not seen: pending, or assigned."""
    task, old = change.object, change.old
    if not isinstance(task, api.Task) or change.kind is api.ChangeKind.REMOVED or task.status.state <= state:
        return change
    if not task.node_id or (isinstance(old, api.Task) and old.status.state >= state):
        return change
    # Tasks of global services are created for a node.
    node = task.node_id if state == api.TaskState.ASSIGNED or not task.slot else api.NodeId("")
    status = api.TaskStatus(timestamp=task.meta.created_at, state=state)
    return api.Change(change.kind, replace(task, node_id=node, status=status), old)
