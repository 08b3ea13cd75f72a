"""The file of a recording: its compression, damage, and a full disk."""

import gzip
import resource
from collections.abc import Sequence
from compression import zstd
from pathlib import Path
from random import Random
from typing import Any

import pytest

from swarmlab.api import Instant, StateError
from swarmlab.control_plane.recording.frames import CommitFrame, Frame, SnapshotStart, encode_frame
from swarmlab.edges.recording_file import RecordingFile, frames_of, is_recording


def write(path: Path, frames: Sequence[Frame]) -> None:
    with RecordingFile(path) as file:
        for frame in frames:
            file.write(encode_frame(frame))
            file.flush()


def draw_frames() -> list[Frame]:
    commits = (CommitFrame(at=Instant(2 + number), data=Random(number).randbytes(500)) for number in range(20))
    return [SnapshotStart(at=Instant(1), version=0, objects=0), *commits]


@pytest.mark.parametrize(("name", "module"), [("day.rec", gzip), ("day.gz", gzip), ("day.ZST", zstd)])
def test_the_name_selects_the_compression_and_may_change(name: str, module: Any, tmp_path: Path) -> None:
    frames = draw_frames()
    write(tmp_path / name, frames)
    assert module.decompress((tmp_path / name).read_bytes()) == b"".join(map(encode_frame, frames))
    assert list(frames_of((tmp_path / name).rename(tmp_path / "other"))) == frames


@pytest.mark.parametrize("name", ["day.rec", "day.zst"])
def test_each_flushed_frame_is_readable_at_once(name: str, tmp_path: Path) -> None:
    frames = [*draw_frames(), CommitFrame(at=Instant(99), data=bytes(300_000))]
    with RecordingFile(tmp_path / name) as file:
        for count, frame in enumerate(frames, 1):
            file.write(encode_frame(frame))
            file.flush()
            assert list(frames_of(file.path)) == frames[:count]


@pytest.mark.parametrize("name", ["day.rec", "day.zst"])
def test_a_changed_byte_is_reported(name: str, tmp_path: Path) -> None:
    path, frames = tmp_path / name, draw_frames()
    write(path, frames)
    data = bytearray(path.read_bytes())
    data[-100] ^= 1
    path.write_bytes(data)
    with pytest.raises(StateError, match=r"is damaged after \d+ frames"):
        list(frames_of(path))


@pytest.mark.parametrize("name", ["full.rec", "full.rec.zst"])
def test_a_full_disk_ends_the_recording_and_not_what_is_in_it(name: str, tmp_path: Path) -> None:
    """A limit on the file size stands for a full disk."""
    path, frames = tmp_path / name, draw_frames()
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (5000, before[1]))
    try:
        with pytest.raises(StateError, match=f"{name}: File too large; the frames before this can be read"):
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
