"""A recording on a full disk: earlier frames stay readable."""

import os
import resource
from collections.abc import Sequence
from pathlib import Path

import pytest

from swarmlab.api import Instant, StateError
from swarmlab.control_plane.recording.frames import CommitFrame, Frame, SnapshotStart, encode_frame
from swarmlab.edges.recording_file import RecordingFile, frames_of, is_recording


def write(path: Path, frames: Sequence[Frame]) -> None:
    with RecordingFile(path) as file:
        for frame in frames:
            file.write(encode_frame(frame))
            file.flush()


def test_a_full_disk_ends_the_recording_and_not_what_is_in_it(tmp_path: Path) -> None:
    """A limit on the file size stands for a full disk."""
    path = tmp_path / "full.rec"
    frames: list[Frame] = [SnapshotStart(at=Instant(1), version=0, objects=0)]
    frames += [CommitFrame(at=Instant(2 + number), data=os.urandom(500)) for number in range(20)]
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (5000, before[1]))
    try:
        with pytest.raises(StateError, match=r"full\.rec: File too large; the frames before this can be read"):
            write(path, frames)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    found = list(frames_of(path))
    assert 5 < len(found) < len(frames)
    assert found == frames[: len(found)]


def test_a_recording_that_never_began_leaves_no_file(tmp_path: Path) -> None:
    """An empty file would be of no use."""
    path = tmp_path / "none.rec"
    with pytest.raises(ZeroDivisionError), RecordingFile(path):
        raise ZeroDivisionError
    assert not path.exists()
    assert not is_recording(path)
