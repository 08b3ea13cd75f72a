"""Recordings: what a manager's decisions depend on, written to frames, and replays of these decisions.

Duty: publishes the input of the scheduler and the rebalancer in its order; encodes it as frames without secrets; makes
the decisions again, beside the cluster or later.
Takes: commits and the times of decisions, from a manager or from frames; plugin hosts.
Gives: frames as bytes; for each assigned task, the node that another plugin host chooses.
Never: changes a decision, keeps a secret, opens a file or waits.
"""

from swarmlab.control_plane.recording.frames import (
    CommitFrame,
    Frame,
    Gap,
    PluginHostConfig,
    RecordingEnd,
    RoundFrame,
    SnapshotChunk,
    SnapshotStart,
)
from swarmlab.control_plane.recording.recorder import (
    CommitSeen,
    DecisionRecorder,
    RecorderEvent,
    TermEnded,
    TermStarted,
)

__all__ = [
    "CommitFrame",
    "CommitSeen",
    "DecisionRecorder",
    "Frame",
    "Gap",
    "PluginHostConfig",
    "RecorderEvent",
    "RecordingEnd",
    "RoundFrame",
    "SnapshotChunk",
    "SnapshotStart",
    "TermEnded",
    "TermStarted",
]
