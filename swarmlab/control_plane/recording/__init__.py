"""Recordings: what a manager's decisions depend on, written to frames, and replays of these decisions.

Duty: publishes the input of the scheduler and the rebalancer in its order; encodes it as frames without secrets; makes
the decisions again, beside the cluster or later.
Takes: commits and the times of decisions, from a manager or from frames; plugin hosts.
Gives: frames as bytes; for each assigned task, the node that another plugin host chooses.
Never: changes a decision, keeps a secret, opens a file or waits.
"""

from swarmlab.control_plane.recording.frames import (
    FORMAT,
    CommitFrame,
    Frame,
    Gap,
    MovesPlanned,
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
from swarmlab.control_plane.recording.redaction import Redactor

__all__ = [
    "FORMAT",
    "CommitFrame",
    "CommitSeen",
    "DecisionRecorder",
    "Frame",
    "Gap",
    "MovesPlanned",
    "PluginHostConfig",
    "RecorderEvent",
    "RecordingEnd",
    "Redactor",
    "RoundFrame",
    "SnapshotChunk",
    "SnapshotStart",
    "TermEnded",
    "TermStarted",
]
