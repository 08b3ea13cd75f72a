"""Power controller: calls the hook `swarmlab_power` after the changes of each instant, and switches the machines.

A machine goes from "on" to "off" at once if it is idle, and back through "booting", which lasts its boot time. A "down"
one has failed, and no plugin switches it.

The scheduler sees only ready nodes, so it cannot say which sleeping ones would help. `_find_needed` therefore places
the pending tasks on a branch of the view in which all are ready, within the nodes and sizes that the queue has tried.
A run goes on while a boot or a timer may still let a task start.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import groupby

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster, power_state
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.framework.component.virtual_time import ScheduledEvent
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.laboratory.experiment.power.machine_labels import boot_time_of
from swarmlab.laboratory.experiment.power.power_meter import occupancy_change
from swarmlab.plugin import Flags, Group, Ints, NodePower, Placement, PowerPlan, read_only
from swarmlab.plugin_host.queues.job_placer import JobAttempts, StartAttempt
from swarmlab.scheduling.moves import MOVE_TO
from swarmlab.scheduling.scheduler.columns.demand import group_key, is_active, occupies_node, to_group
from swarmlab.scheduling.scheduler.rules.filters import resource_capacity
from swarmlab.scheduling.scheduler.rules.room import shape_of
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Limit on the calls in a row between which no task takes or leaves a node. After so many, timers and boots no longer
#: prolong the run. If each came less than a millisecond after the last, the run fails.
MAX_IDLE_CALLS = 10_000


class PowerController:
    """Gives the plugin that switches machines its calls. Arrays are in the order of the node table.

    The nodes in `with_others` have containers that are no tasks, and so are never idle.
    """

    def __init__(self, cluster: VirtualCluster, with_others: Collection[api.NodeId] = ()) -> None:
        self._cluster, self._events, self._with_others = cluster, cluster.events, with_others
        nodes = sorted(cluster.view.nodes(), key=lambda node: node.id)
        self._ids = [node.id for node in nodes]
        self._places = {node: place for place, node in enumerate(self._ids)}
        self._boot_time = read_only(np.array([boot_time_of(node.spec.annotations.labels) for node in nodes], np.int64))
        self._states = np.full(len(nodes), "booting")
        self._idle = np.zeros(len(nodes), np.bool_)
        self._idle_since = np.zeros(len(nodes), np.int64)
        self._boot_ends = np.zeros(len(nodes), np.int64)
        #: Nodes that the plugin has left off although tasks needed them.
        self._withheld = np.zeros(len(nodes), np.bool_)
        #: Nodes whose state and idleness are out of date, as an ordered set.
        self._changed = dict.fromkeys(self._ids)
        self._idle_calls = self._quick_calls = 0
        self._last_call = self._events.now
        self._next_call: ScheduledEvent | None = None
        self._call_at(self._events.now)
        self._attempts: JobAttempts = {}
        cluster.subscribe(self._on_commit)
        cluster.scheduler.connect_power(self._on_attempts, self._expect_boot_ends)
        self._move_targets: frozenset[api.NodeId] = frozenset()
        if cluster.rebalancer is not None:
            cluster.rebalancer.on_nodes_awaited = self._on_move_targets

    def _on_move_targets(self, nodes: frozenset[api.NodeId]) -> None:
        if nodes != self._move_targets:
            self._move_targets = nodes
            self._call_at(self._events.now)

    def _expect_boot_ends(self) -> Ints:
        """Return `ClusterPlacer.boot_ends`. A turn comes before the call that wakes nodes for it, so these count."""
        self._read_states()
        now, may_wake = self._events.now, (self._states == "off") & ~self._withheld
        ends = np.where(may_wake, now + self._boot_time, self._boot_ends)
        return np.where(may_wake | (self._states == "booting"), np.maximum(ends, now + api.MILLISECOND), 0)

    def _read_states(self) -> None:
        for node in filter(None, map(self._cluster.view.node, self._changed)):
            self._states[self._places[node.id]] = power_state(node)

    def _on_attempts(self, attempts: JobAttempts) -> None:
        self._attempts = attempts
        if self._idle_calls < MAX_IDLE_CALLS:  # The run must not end with the last timer of the queue.
            self._cluster.switching_until = max(self._cluster.switching_until, self._events.now)
        self._call_at(self._events.now)

    def _on_commit(self, event: Committed) -> None:
        for change in event.changes:
            new = change.object
            if type(new) is api.Node:
                self._changed[new.id] = None
            elif type(new) is api.Task and new.node_id:
                self._changed[new.node_id] = None
                if occupancy_change(change) and not is_node_bound(event.view.service(new.service_id)):
                    self._idle_calls = self._quick_calls = 0
        self._call_at(self._events.now)

    def _call_at(self, at: api.Instant) -> None:
        """Schedule a call, unless an earlier one is scheduled."""
        if self._next_call is not None:
            if self._next_call.at <= at:
                return
            self._next_call.cancel()
        self._next_call = self._events.schedule_at(at, self._call)

    def _call(self) -> None:
        cluster, now, self._next_call = self._cluster, self._events.now, None
        if self._events.next_due() == now:  # The other events of this instant come first.
            self._call_at(now)
            return
        self._count_call(now)
        power = self._read_power(now)
        plan = cluster.host.power(power, cluster.current_view())
        self._withheld = power.off & (power.needed | (self._withheld & bool(power.waiting)))
        if plan is not None:
            self._withheld &= ~plan.on
            self._carry_out(plan, now)
        if self._idle_calls < MAX_IDLE_CALLS:
            last_boot_end = int(self._boot_ends.max())
            cluster.switching_until = api.Instant(max(now, last_boot_end, int((plan and plan.retry_at) or 0)))

    def _count_call(self, now: api.Instant) -> None:
        self._quick_calls = self._quick_calls + 1 if now - self._last_call < api.MILLISECOND else 0
        self._idle_calls, self._last_call = self._idle_calls + 1, now
        if self._quick_calls > MAX_IDLE_CALLS:
            why = f"{MAX_IDLE_CALLS:,} timers or switches in a row were less than 1 ms apart; times are nanoseconds"
            raise api.PluginError(self._cluster.host.hooks.powers[0].plugin, "swarmlab_power", why)

    def _read_power(self, now: api.Instant) -> NodePower:
        cluster, snapshot = self._cluster, self._cluster.view
        self._idle_since[~self._idle] = now
        self._read_states()
        for node in self._changed:
            place = self._places[node]
            may_sleep = self._states[place] == "on" and self._boot_time[place] >= 0 and node not in self._with_others
            self._idle[place] = may_sleep and not _must_stay_on(node, snapshot)
        self._changed.clear()
        on, booting, off = (read_only(self._states == state) for state in ("on", "booting", "off"))
        pending, needed = cluster.scheduler.pending_tasks, np.zeros(len(on), np.bool_)
        if pending and (unused := self._idle | booting | off).any():
            view = cluster.current_view()
            view.table.base.assume_ready(booting | off)
            # Of the nodes that boot or are off, those that can be ready first.
            ready_at = np.where(off, now + self._boot_time, self._boot_ends * booting)
            needed = _find_needed(pending, self._attempts, view, unused, np.lexsort((ready_at, off, unused)))
        targets = [self._places[node] for node in self._move_targets]
        needed[targets] = (self._idle | booting | off)[targets]
        return NodePower(
            now=now,
            waiting=len(pending),
            on=on,
            booting=booting,
            off=off,
            idle=read_only(self._idle.copy()),
            idle_since=read_only(np.where(self._idle, self._idle_since, now)),
            needed=read_only(needed),
            boot_time=self._boot_time,
        )

    def _carry_out(self, plan: PowerPlan, now: api.Instant) -> None:
        if plan.off.any():
            self._cluster.switch_off([self._ids[place] for place in np.flatnonzero(plan.off)])
        for boot_time in sorted(set(self._boot_time[plan.on].tolist())):
            places = np.flatnonzero(plan.on & (self._boot_time == boot_time))
            self._boot_ends[places] = now + boot_time
            self._cluster.switch_on([self._ids[place] for place in places], boot_time)
        if plan.retry_at is not None:
            self._call_at(api.Instant(int(plan.retry_at)))


def _must_stay_on(node: api.NodeId, snapshot: Snapshot) -> bool:
    """Return whether the node has a guest, even one that is stopping, or a task that has yet to start."""
    return any(
        task.status.state < api.TaskState.RUNNING or not is_node_bound(snapshot.service(task.service_id))
        for task in snapshot.tasks_on(node)
        if occupies_node(task)
    )


def _find_needed(
    pending: Iterable[api.Task], attempts: JobAttempts, view: SchedulerView, unused: Flags, order: Ints
) -> Flags:
    """Return those of the `unused` nodes that get a task if the pending ones are placed by first fit in `order`.

    A job counts even if only a part of it fits: a queue may hold back all other jobs until it has started.
    """
    left = unused.copy()
    #: Needs that no node meets any more. A long queue has few different ones.
    misfits: set[tuple[object, object]] = set()
    tasks = (task for task in pending if (task.spec.resources, task.spec.placement) not in misfits and is_active(task))
    batches = groupby(tasks, lambda task: (task.annotations.labels.get(MOVE_TO), group_key(task)))
    for (target, _), (first, *others) in batches:
        service = view.snapshot.service(first.service_id)
        group = view.register_group(to_group(f"needed:{first.id}", first, service, 1 + len(others)))
        room = view.capacity(group)
        if group.job in attempts and room.any():
            group, room = _choose_attempt(group, attempts[group.job], view, left, order)
            if not room.any():
                continue
        if target:
            room = room * (np.arange(len(room)) == view.nodes.index(api.NodeId(target)))
        if not room.any():
            shape = shape_of([group])
            if shape is not None and not resource_capacity(shape.groups[0], view.table).any():
                misfits.add((first.spec.resources, first.spec.placement))
            continue
        counts = np.zeros_like(room)
        counts[order] = np.diff(np.minimum(room[order].cumsum(), group.count), prepend=0)
        left &= counts == 0
        if not left.any():
            break
        view = view.after(Placement.of(group.id, counts))
    return unused & ~left


def _choose_attempt(
    group: Group, attempts: Sequence[StartAttempt], view: SchedulerView, unused: Flags, order: Ints
) -> tuple[Group, Ints]:
    """Return the group and its room under the attempt that the earliest nodes of `order` can meet.

    If none can be met, the job waits for those of its nodes that other tasks hold or need. Without such nodes, the
    queue may have chosen only among ready nodes, so all count.
    """
    choices, chosen = [], np.zeros_like(unused)
    for attempt in attempts:
        own = group
        if attempt.size:
            own = view.register_group(replace(group, id=f"{group.id}x{attempt.size}", count=attempt.size))
        mask = np.frombuffer(attempt.nodes, np.bool_) if attempt.nodes else np.True_
        room = view.capacity(own) * mask
        chosen |= mask
        choices.append((room[order].cumsum().searchsorted(own.count), own, room))
    last, own, room = min(choices, key=lambda choice: choice[0])
    return own, room if last < len(order) or (chosen & ~unused & view.nodes.ready).any() else view.capacity(own)
