"""The columns that a component keeps between commits, and from which it gets its views."""

import random
from collections.abc import Iterable

from swarmlab import api
from swarmlab.framework.store import Snapshot, diff_snapshots
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.base_columns import BaseColumns
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns, RepeatedFailure
from swarmlab.scheduling.scheduler.columns.node_tasks import NodeTaskLists
from swarmlab.scheduling.scheduler.columns.task_counts import TaskCounts
from swarmlab.scheduling.scheduler.columns.task_rows import TaskRowTracker
from swarmlab.scheduling.scheduler.rules.affinity_index import AffinityIndex
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.scheduling.scheduler.views.view_state import SharedViewState


class SchedulerColumns(NodeColumns):
    """Node columns that create cluster views. Each deciding component has its own, and applies every commit to it."""

    def __init__(self) -> None:
        super().__init__()
        #: The services' affinity terms. `cluster_view` updates them, so a view is valid only until the next is created.
        self.affinity_index = AffinityIndex()
        self._task_rows = TaskRowTracker()
        self._followed: Snapshot | None = None

    @property
    def has_attraction(self) -> bool:
        """Whether any affinity or spread rule can make a pending task feasible once another task is placed."""
        return self.affinity_index.has_attraction or self.pod_services.has_attraction

    def reset(self, view: Snapshot) -> None:
        super().reset(view)
        self.affinity_index.clear()

    def apply_commit(
        self, view: Snapshot, changes: Iterable[api.Change], formerly_pending: Iterable[api.Task] = ()
    ) -> tuple[RepeatedFailure, ...]:
        changes = tuple(changes)
        self.affinity_index.apply_commit(changes)
        followers = [self._node_cache[kind] for kind in (NodeTaskLists, TaskCounts) if kind in self._node_cache]
        if self._task_rows.touched is not None:
            followers.append(self._task_rows)
        if followers:
            formerly_pending = tuple(formerly_pending)
            states: list[object] = [*formerly_pending]
            for change in changes:
                states += change.old, change.object
            for follower in followers:
                follower.apply_commit(self.version, view.version, states)
        return super().apply_commit(view, changes, formerly_pending)

    def follow(self, view: Snapshot) -> None:
        """Catch up with `view` by a diff, not commit by commit. Task failures and node losses may be missed."""
        before, self._followed = self._followed, view
        if before is None or before.table(api.Node) is not view.table(api.Node):
            super().reset(view)
            self.affinity_index.apply_commit(diff_snapshots(before, view) if before else ())
        elif before is not view:
            self.apply_commit(view, diff_snapshots(before, view))

    def cluster_view(self, view: Snapshot, now: api.Instant, rng: random.Random, host: Host) -> SchedulerView:
        """Return the cluster at `view`, the last applied commit, with the filters and plugins of `host`."""
        base = BaseColumns(self, view, now)
        result = SchedulerView(SharedViewState(base, rng, host, self.affinity_index, self._task_rows))
        self.affinity_index.refresh(view, host, result)
        host.plugin_notes.names.on_nodes(self._node_cache, result.nodes)
        return result
