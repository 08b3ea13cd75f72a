"""Triggers of plans: new nodes, changed labels and resources, the schedule, and drift.

*Drift* is a change of tasks or services that may allow a move, but is handled only at the `drift` interval.

Triggers that come while a plan is pending are merged into one trigger, with the highest-ranking kind and all their
nodes.
"""

from collections.abc import Iterable

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Trigger
from swarmlab.scheduling.facts.node_availability import NOT_ADDED, read_traits
from swarmlab.scheduling.facts.node_losses import FLAPPING_WINDOW, REPEATED_LOSSES, NodeLosses
from swarmlab.scheduling.rebalancer.settings import NEW_NODE_WAIT, RebalancerSettings
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node


class NodeArrivals:
    """Tracks the nodes that became schedulable (READY and ACTIVE) since the last plan. Lives for one leader term.

    A node that was in the cluster before "returns", and any other node "joins". A Kubernetes node also returns when it
    loses a taint or its cordon. From earlier terms, only the list of flapping nodes is stored.

    Args:
        view: The view at the start of the term.
        flapping: The flapping nodes at that time.
        settings: The rebalancer's settings, of which `stable` and `return_wait` are read.
        now: The start of the term.
    """

    def __init__(
        self, view: Snapshot, flapping: Iterable[api.NodeId], settings: RebalancerSettings, now: api.Instant
    ) -> None:
        #: Replaced when an operator changes a setting.
        self.settings = settings
        #: Nodes that were ever schedulable, or existed when the term began.
        self._known = {node.id for node in view.nodes()}
        self._schedulable = {node.id for node in view.nodes() if api.node_takes_tasks(node)}
        self.losses = NodeLosses()
        #: {node that was down when the term began: time of that loss}. The store shows no earlier losses.
        self._lost_before = {node.id: node.meta.updated_at or now for node in view.nodes() if api.is_lost(node)}
        #: Arrivals that no plan has handled yet: {node: "join" or "return"}.
        self._pending: dict[api.NodeId, str] = {}
        #: {flapping node: when it counts as stable again; None while it is not schedulable}
        self._flapping: dict[api.NodeId, api.Instant | None] = {
            node: api.after(now, settings.stable) if node in self._schedulable else None
            for node in flapping
            if node in self._known
        }
        # Young nodes were added within `NEW_NODE_WAIT`, to a cluster that already had tasks.
        first_task = min(filter(None, (task.meta.created_at for task in view.tasks())), default=now)
        young = (node for node in view.nodes() if (node.meta.created_at or 0) > max(first_task, now - NEW_NODE_WAIT))
        #: Newly added Kubernetes nodes that have not left since. Any taint on them may be a startup taint.
        self._added = {node.id for node in young if read_traits(node).name}
        self._added |= {node.id for node in view.nodes() if node.status == NOT_ADDED}
        #: {node whose `return_wait` is not over: (when it arrived, "join" or "return")}. At the start of a term, a
        #: node's last update is assumed to have been its return.
        self._arrived: dict[api.NodeId, tuple[api.Instant, str]] = {
            node.id: (at, "return")
            for node in view.nodes()
            if (wait := self._wait_of(node.id))
            if node.id in self._schedulable and now < (at := node.meta.updated_at or now) + wait
        }

    def _wait_of(self, node: api.NodeId) -> api.Duration:
        default = NEW_NODE_WAIT if node in self._added else api.Duration(0)
        return default if self.settings.return_wait is None else self.settings.return_wait

    def find_wait_end(self, node: str) -> api.Instant | None:
        """Return when the `return_wait` of a node is over; None if it does not wait."""
        arrival = self._arrived.get(api.NodeId(node))
        return None if arrival is None else api.after(arrival[0], self._wait_of(api.NodeId(node)))

    def apply_change(self, change: api.Change, now: api.Instant) -> None:
        """Track one change of a node."""
        node = change.object
        assert isinstance(node, api.Node)
        if (lost_at := self.losses.apply_change(change)) is not None:
            self._on_loss(node.id, lost_at)
        there = change.kind != api.ChangeKind.REMOVED and api.node_takes_tasks(node)
        old = change.old if isinstance(change.old, api.Node) else node
        is_closed_later = node.id not in self._arrived and (read_traits(old).is_leaving or _has_lost_taint(node, old))
        if change.kind == api.ChangeKind.CREATED and read_traits(node).name:
            self._added.add(node.id)
        elif node.id in self._schedulable and (not there or read_traits(old).is_cordoned or is_closed_later):
            self._added.discard(node.id)  # Its next arrival is a return, without `NEW_NODE_WAIT`.
        if there and node.id not in self._schedulable:
            self._on_schedulable(node.id, now)
        elif there and _has_lost_taint(old, node):
            self._on_schedulable(node.id, now, self._pending.get(node.id, ""))
        elif not there and node.id in self._schedulable:
            self._schedulable.discard(node.id)
            self._pending.pop(node.id, None)
            self._arrived.pop(node.id, None)
            if node.id in self._flapping:
                self._flapping[node.id] = None
        if change.kind == api.ChangeKind.REMOVED:
            for known in (self._lost_before, self._flapping):
                known.pop(node.id, None)
            self._known.discard(node.id)

    def _on_loss(self, node: api.NodeId, at: api.Instant) -> None:
        since = api.Instant(at - FLAPPING_WINDOW)
        has_earlier_loss = self._lost_before.get(node, since) > since
        if self.losses.count(node, since) + has_earlier_loss >= REPEATED_LOSSES:
            self._flapping[node] = None

    def _on_schedulable(self, node: api.NodeId, now: api.Instant, kind: str = "") -> None:
        self._schedulable.add(node)
        kind = kind or ("return" if node in self._known else "join")
        if wait := self._wait_of(node):
            self._arrived[node] = now, kind
        if node in self._flapping:
            self._flapping[node] = api.after(now, self.settings.stable)
        elif not wait:
            self._pending[node] = kind
        self._known.add(node)

    def release_stable_nodes(self, now: api.Instant) -> None:
        """Turn nodes into pending arrivals once their `return_wait` is over, or once they have stopped flapping."""
        for node, end in self.arrived.items():
            if end <= now:
                _, self._pending[node] = self._arrived.pop(node)
        for node, at in list(self._flapping.items()):
            if at is not None and at <= now:
                del self._flapping[node]
                self._pending[node] = "return"

    @property
    def has_pending(self) -> bool:
        """Whether a node has joined or returned that no plan has handled yet."""
        return bool(self._pending)

    @property
    def flapping(self) -> tuple[api.NodeId, ...]:
        """Flapping nodes, sorted."""
        return tuple(sorted(self._flapping))

    @property
    def arrived(self) -> dict[api.NodeId, api.Instant]:
        """{node whose `return_wait` is not over: when the wait ends}, sorted by node."""
        return {node: api.after(since, self._wait_of(node)) for node, (since, _) in sorted(self._arrived.items())}

    def released_at(self, node: api.NodeId) -> api.Instant | None:
        """Return when a flapping node counts as stable again if it stays schedulable; None while it is not."""
        return self._flapping.get(node)

    @property
    def next_release_time(self) -> api.Instant | None:
        """The next time at which a node stops counting as flapping, or its `return_wait` ends."""
        return min((at for at in (*self._flapping.values(), *self.arrived.values()) if at is not None), default=None)

    def pop_pending(self) -> dict[api.NodeId, str]:
        """Return the arrivals as {node: "join" or "return"}, and clear them."""
        pending, self._pending = self._pending, {}
        return pending


#: Kinds of triggers, by rank. A merged trigger gets the first of its kinds.
ORDER = ("return", "join", "labels", "capacity", "schedule", "drift")


class PendingTriggers:
    """Collects the triggers that no plan has handled yet. Lives for one leader term.

    The arguments are the view, flapping nodes, settings and time at the start of the term.
    """

    def __init__(
        self, view: Snapshot, flapping: Iterable[api.NodeId], settings: RebalancerSettings, now: api.Instant
    ) -> None:
        self.arrivals = NodeArrivals(view, flapping, settings, now)
        #: {kind of trigger: the nodes that caused it}, for all kinds except "join" and "return".
        self._pending: dict[str, set[api.NodeId]] = {}
        #: Whether tasks or services have changed since the last plan, which may allow a move but is no trigger.
        self.drifted = False
        #: The last time at which the term began, a node triggered a plan, or a setting changed. Deployments do not
        #: count.
        self.changed_at = now

    def apply_change(self, change: api.Change, now: api.Instant) -> None:
        """Add the triggers that follow from a change of a node or service."""
        match change.object:
            case api.Node() as node:
                self.arrivals.apply_change(change, now)
                old = change.old
                if (
                    change.kind == api.ChangeKind.UPDATED
                    and isinstance(old, api.Node)
                    and api.node_takes_tasks(node)
                    and api.node_takes_tasks(old)
                ):
                    for kind, read in (("labels", _labels), ("capacity", _resources)):
                        if read(node) != read(old):
                            self._pending.setdefault(kind, set()).add(node.id)
                    if not _network_limits(old) <= _network_limits(node):
                        self._pending.setdefault("capacity", set()).add(node.id)
                elif change.kind == api.ChangeKind.REMOVED or not api.node_takes_tasks(node):
                    for nodes in self._pending.values():
                        nodes.discard(node.id)
                    self._pending = {
                        kind: nodes for kind, nodes in self._pending.items() if nodes or kind in _WITHOUT_NODES
                    }
            case api.Service() as service:
                old, self.drifted = change.old, True
                if (
                    change.kind == api.ChangeKind.UPDATED
                    and isinstance(old, api.Service)
                    and service.spec is not old.spec
                    and _placement_rules(service.spec) != _placement_rules(old.spec)
                ):
                    self._pending.setdefault("labels", set())

    def apply_task_change(self, change: api.Change) -> None:
        """Set `drifted` if a task took or left a node, began to run, or began to stop. Not called for moving tasks."""
        if not self.drifted:
            is_removed = change.kind == api.ChangeKind.REMOVED
            self.drifted = _stage(change.object) != _stage(None if is_removed else change.old)

    def add(self, kind: str) -> None:
        """Add a trigger that names no node, such as "schedule" or "drift"."""
        self._pending.setdefault(kind, set())

    @property
    def has_pending(self) -> bool:
        """Whether there is any trigger."""
        return bool(self._pending) or self.arrivals.has_pending

    def pop_trigger(self, now: api.Instant) -> Trigger | None:
        """Return all pending triggers as one, and clear them."""
        if not self.has_pending:
            return None
        due, self._pending = self._pending, {}
        for node, kind in self.arrivals.pop_pending().items():
            due.setdefault(kind, set()).add(node)
        self.drifted = False
        if any(due.values()):
            self.changed_at = now
        first = min(due, key=ORDER.index)
        return Trigger(first, tuple(sorted({node for nodes in due.values() for node in nodes})))


#: Kinds of triggers that stay pending even if they name no node.
_WITHOUT_NODES = frozenset({"labels", "schedule", "drift"})


def _stage(task: object) -> tuple[bool, bool] | None:
    """Return (is not shutting down, is running) for a task that occupies a node; None for anything else."""
    if not (isinstance(task, api.Task) and occupies_node(task)):
        return None
    return is_active(task), task.status.state == api.TaskState.RUNNING


def _has_lost_taint(old: api.Node, new: api.Node) -> bool:
    before, after = read_traits(old), read_traits(new)
    is_reopened = before.is_leaving and not after.is_leaving
    return is_reopened or any(taint.is_hard and taint not in after.taints for taint in before.taints)


def _network_limits(node: api.Node) -> set[object]:
    """Return the node's failed network probes and network errors, which may make it infeasible for overlay tasks."""
    report = api.node_network(node)
    return {*report.failed_probes, *report.errors}


def _labels(node: api.Node) -> tuple[object, object]:
    if (traits := read_traits(node)).name:
        # Use the Kubernetes labels only. The stored labels also change with each pulled image and each taint.
        return traits.labels, {}
    engine = node.description.engine if node.description is not None else None
    return node.spec.annotations.labels, engine.labels if engine is not None else {}


def _resources(node: api.Node) -> object:
    return node.description.resources if node.description is not None else None


def _placement_rules(spec: api.ServiceSpec) -> tuple[object, object]:
    """Return the parts of a service that decide which nodes its tasks may use."""
    return spec.annotations.labels, spec.task.placement
