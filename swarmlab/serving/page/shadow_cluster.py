"""What a shadow strategy would make of a live cluster: its decisions take effect on a virtual cluster of its own."""

import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.meter import NodeLoads
from swarmlab.control_plane.manager.meter.latest_usage import LatestUsage
from swarmlab.control_plane.recording.frames import (
    AnyFrame,
    CommitFrame,
    SnapshotChunk,
    SnapshotStart,
    UsageFrame,
    decode_frame,
    snapshot_of,
)
from swarmlab.control_plane.virtual.mirrored_moves import repeat_settings
from swarmlab.control_plane.virtual.simulated_pods import repeat_pod
from swarmlab.control_plane.virtual.virtual_cluster import DecisionState, VirtualCluster
from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.framework.process.message_socket import MessageSocket, time_limit
from swarmlab.framework.store import Snapshot, apply_entry
from swarmlab.framework.store.codec import count_objects
from swarmlab.plugin_host.discovery.registry import parse_choice
from swarmlab.scheduling.moves import REBALANCER_STATE
from swarmlab.scheduling.rebalancer.state import EXTENSION_ID
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes

#: Longest time between two looks at the clock.
_PERIOD_SECONDS = 0.25
#: Name of the record in which a process sends a `ShadowSample`.
SAMPLE_RECORD = "shadow-sample"


class ShadowSample(api.Value, frozen=True):
    """Placement of a shadow's cluster at one instant."""

    arm: ArmSample
    #: {"tasks", "cpu" or "memory": imbalance of the ready nodes}
    imbalance: Mapping[str, float]


class ShadowCluster:
    """A virtual cluster that gets the nodes, services and ends of tasks of a live one, and places its own tasks.

    Args:
        start: The start of the live manager's snapshot.
        view: The snapshot.
        strategy: The strategy, as "NAME" or "NAME KEY=VALUE".
    """

    def __init__(self, start: SnapshotStart, view: Snapshot, strategy: str) -> None:
        choice = parse_choice(strategy)
        host = start.cast.with_current_defaults().host().clone(choice.name, choice.parameters)
        state = DecisionState(
            view, start.at, {}, start.memory, debounce=start.debounce, latency=start.latency, settle=start.settle
        )
        self._moves = 0
        self._live = view
        self.cluster = VirtualCluster(state, host, self._on_record, afresh=True, explains=False)

    def apply(self, view: Snapshot, changes: Sequence[api.Change], now: api.Instant) -> None:
        """Take over what a live commit changed, except for the decisions in it. `view` is the state after it."""
        self.advance(now)
        before, self._live = self._live, view
        self.cluster.add_images(change.object for change in changes if isinstance(change.object, api.Task))
        actions: list[api.Action] = []
        for change in changes:
            if change.object.id == REBALANCER_STATE:
                actions += repeat_settings(before, view, self.cluster.view)
            elif change.object.id != EXTENSION_ID and (action := self._mirrored(change)) is not None:
                actions.append(action)
        if actions:
            self.cluster.commit(api.Changes.each(actions))

    def advance(self, now: api.Instant) -> None:
        """Let the time pass."""
        if now > self.cluster.events.now:
            self.cluster.events.run_until(now)

    def sample(self) -> ShadowSample:
        """Return the present placement."""
        scheduler = self.cluster.scheduler
        waiting = sum(scheduler.count_pending().values())
        host, view = self.cluster.host, self.cluster.current_view()
        usage = LatestUsage(host.usage_history, view.snapshot, view.now)
        loads = NodeLoads(scheduler.columns, find_unusable_nodes(view))
        arm = loads.arm_sample(
            view.snapshot,
            usage.node_shares,
            waiting=waiting,
            moves=self._moves,
            own=view.measure(),
            aims=host.list_aims(),
        )
        return ShadowSample(arm, loads.imbalances())

    def _on_record(self, _at: api.Duration, _component: str, event: str, _fields: Mapping[str, Any]) -> None:
        self._moves += event == "moved"

    def _mirrored(self, change: api.Change) -> api.Action | None:
        live = change.object
        if isinstance(live, api.Task):
            return repeat_pod(change, self.cluster.view) or self._mirrored_end(live, change.old)
        own: Any = self.cluster.view.get(type(live), live.id)
        if change.kind is api.ChangeKind.REMOVED:
            return api.Delete(type(live), live.id) if own is not None else None
        if own is None:
            return api.Create(live)
        if isinstance(live, api.Extension):
            return None  # The shadow has created it first, and it is immutable.
        if isinstance(live, api.Service):
            if live.spec == own.spec:
                return None  # The progress of an update is that of the own tasks.
            kept = replace(own, spec=live.spec, previous_spec=own.spec, spec_version=live.spec_version)
            return api.Update(replace(kept, update_status=None))
        return api.Update(replace(live, meta=own.meta))

    def _mirrored_end(self, live: api.Task, old: api.StoreObject | None) -> api.Action | None:
        """Return the same end for the own task in the slot, if the live one ended by itself."""
        ended = live.status.state in (api.TaskState.COMPLETE, api.TaskState.FAILED)
        ran = isinstance(old, api.Task) and old.status.state <= api.TaskState.RUNNING
        if not (ended and ran) or live.desired_state > api.TaskState.COMPLETE:
            return None
        for own in self.cluster.view.tasks_of(live.service_id):
            same_slot = own.slot == live.slot if live.slot else own.node_id == live.node_id
            if same_slot and own.status.state == api.TaskState.RUNNING:
                return api.Update(replace(own, status=replace(live.status, timestamp=self.cluster.events.now)))
        return None


class ShadowClusters:
    """The clusters of several shadow strategies, from the frames of a manager."""

    def __init__(self, strategies: Sequence[str]) -> None:
        self._strategies = strategies
        self._start: SnapshotStart | None = None
        self._chunks: list[SnapshotChunk] = []
        self._view: Snapshot | None = None
        #: In the order of the strategies; empty until the first snapshot is complete.
        self.shadows: list[ShadowCluster] = []

    def process(self, frame: AnyFrame) -> bool:
        """Apply a frame. Return whether it completed a snapshot, from which all clusters begin again."""
        if isinstance(frame, SnapshotStart):
            self._start, self._chunks = frame, []
        elif isinstance(frame, SnapshotChunk):
            self._chunks.append(frame)
        if self._start is not None and sum(count_objects(chunk.data) for chunk in self._chunks) == self._start.objects:
            self._view = snapshot_of(self._start, self._chunks)
            self.shadows = [ShadowCluster(self._start, self._view, name) for name in self._strategies]
            self._start = None
            return True
        if isinstance(frame, CommitFrame) and self._view is not None:
            self._view, changes = apply_entry(self._view, frame.data)
            for shadow in self.shadows:
                shadow.apply(self._view, changes, frame.at)
        if isinstance(frame, UsageFrame):
            for shadow in self.shadows:
                shadow.advance(frame.at)
                frame.add_to(shadow.cluster.host)
        return False


def read_frames(manager: MessageSocket) -> Iterator[tuple[AnyFrame | None, api.Instant]]:
    """Yield each frame with its time, until the input ends. While none comes, yield None with the manager's time."""
    # The time of the manager, as its last frame had it, and when that was read.
    last, read_at = api.Instant(0), time.monotonic_ns()
    limit = time_limit(_PERIOD_SECONDS)
    while True:
        try:
            data = manager.receive(limit)
        except TimeoutError:
            yield None, api.Instant(last + time.monotonic_ns() - read_at)
            limit = time_limit(_PERIOD_SECONDS)
            continue
        if data is None:
            return
        frame = decode_frame(data)
        yield frame, frame.at
        last, read_at = frame.at, time.monotonic_ns()
        limit = time_limit(0)  # The time passes after the frames that have been read.
