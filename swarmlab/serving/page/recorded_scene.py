"""The scene of a recording."""

from collections.abc import Iterable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node.plugin_admin import read_strategy_name
from swarmlab.control_plane.recording.frames import AnyFrame, CommitFrame, SnapshotChunk, SnapshotStart, snapshot_of
from swarmlab.framework.store import Committed, Snapshot, apply_entry, diff_snapshots
from swarmlab.plugin_host.discovery.arm_names import name_running_arm
from swarmlab.plugin_host.discovery.registry import PluginRegistry
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE, load_plugin_state
from swarmlab.serving.page.scene import Scene, strategy_rule
from swarmlab.serving.page.scene_recorder import SceneRecorder


def recorded_scene(frames: Iterable[AnyFrame]) -> Scene:
    """Return what a recording shows. After a gap, it goes on with the difference.

    Raises:
        StateError: The recording has no complete snapshot, or frames are out of order.
    """
    recorder: SceneRecorder | None = None
    start: SnapshotStart | None = None
    chunks: list[SnapshotChunk] = []
    view: Snapshot | None = None
    first = last = api.Instant(0)
    for frame in frames:
        last = frame.at
        if isinstance(frame, SnapshotStart):
            start, chunks = frame, []
        elif isinstance(frame, SnapshotChunk):
            chunks.append(frame)
        elif start is not None:  # The snapshot is complete.
            before, view = view, snapshot_of(start, chunks)
            registry = start.cast.host().registry
            if recorder is None or before is None:
                first = start.at
                recorder = SceneRecorder(view, first, *_describe_strategy(view, registry))
            else:
                recorder.apply(Committed(view, diff_snapshots(before, view)), frame.at)
                recorder.set_strategy(*_describe_strategy(view, registry), frame.at)
            start = None
        if isinstance(frame, CommitFrame):
            if view is None or recorder is None:
                raise api.StateError("the recording does not begin with a snapshot")
            view, changes = apply_entry(view, frame.data)
            recorder.apply(Committed(view, changes), frame.at)
            if any(isinstance(change.object, api.Cluster) or change.object.id == PLUGIN_STATE for change in changes):
                recorder.set_strategy(*_describe_strategy(view, registry), frame.at)
    if recorder is None:
        raise api.StateError("the recording has no complete snapshot")
    return replace(recorder.scene("", last), began=first / api.SECOND)


def _describe_strategy(view: Snapshot, registry: PluginRegistry) -> tuple[str, str]:
    """Return the name of the arm in use and its rule. A recording has the rule only of its first strategy."""
    registry.disable(load_plugin_state(view).disabled)
    name = read_strategy_name(view) or registry.initial.name
    rule = strategy_rule(name, registry.proposer_names) if name == registry.initial.name else ""
    return name_running_arm(registry, name), rule
