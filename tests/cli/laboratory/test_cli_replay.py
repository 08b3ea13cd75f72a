"""`record`, `replay` and the shadow commands."""

import stat
import subprocess
from pathlib import Path

from cli_harness import NOW, CliHarness, a_node, a_service
from support.command_line import SWARMLAB
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab.api import Create, Instant, ShadowSummary
from swarmlab.cli.exit_codes import Exit
from swarmlab.control_plane.recording.frames import RecordingEnd, SnapshotChunk, SnapshotStart, encode_frame
from swarmlab.edges.recording_file import frames_of
from swarmlab.framework.store import EMPTY, apply, encode_chunks


def test_shadows(ground: CliHarness) -> None:
    """The list has all shadow strategies with their differences."""
    assert ground.cli("shadow", "set", "binpack", "random").lines == [
        "STRATEGY   TASKS   ELSEWHERE   IMBALANCE   REGRET   MISSED",
        "binpack    0       -           -           -        0",
        "random     0       -           -           -        0",
    ]
    ground.served.lab.shadowed = (
        ShadowSummary(
            strategy="binpack",
            tasks=8,
            same=2,
            imbalance={"tasks": 1.5},
            live_imbalance={"tasks": 0.25},
            judged=1,
            regret=0.5,
            missed=3,
            error="it ended",
        ),
    )
    assert ground.cli("shadow", "ls").lines == [
        "STRATEGY   TASKS   ELSEWHERE   IMBALANCE        REGRET           MISSED   ERROR",
        "binpack    8       75%         1.50 (is 0.25)   0.50 (is 0.00)   3        it ended",
    ]
    assert "shadow:    binpack (75% elsewhere)" in ground.cli("status").lines
    assert ground.cli("shadow", "unset", "-o", "name").lines == []


def test_record(ground: CliHarness, tmp_path: Path) -> None:
    """It writes the frames of the leader for the requested time, and overwrites no file."""
    began = SnapshotStart(at=Instant(5), version=1, objects=0)
    ground.served.lab.recorded = (encode_frame(began),)
    path = tmp_path / "new.rec"
    found = ground.cli("record", "--for", "1s", "-f", str(path))
    assert (found.code, found.err) == (Exit.OK, "")
    assert found.out.startswith(f"{path}: ")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    frames = list(frames_of(path))
    assert frames[0] == began
    assert isinstance(frames[-1], RecordingEnd)
    assert ground.cli("record", "--for", "1s", "-f", str(path)).code == Exit.CONFLICT
    assert ground.cli("record", "--for", "1s", "-f", str(tmp_path / "no" / "new.rec")).code == Exit.STATE


def test_a_recording_has_the_whole_state(ground: CliHarness, tmp_path: Path) -> None:
    """The time begins after it, however short it is. Without it, there is no file and an error."""
    start = SnapshotStart(at=Instant(5), version=1, objects=2)
    ground.served.lab.recorded = (encode_frame(start),)
    words = (*SWARMLAB, "record", "--for", "1ms", "-f", str(tmp_path / "a.rec"), "--socket", str(ground.served.path))
    process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    wait_until((tmp_path / "a.rec").exists, lambda: "no file")
    process.terminate()
    _, err = process.communicate(timeout=PATIENCE_SECONDS)
    assert process.returncode == Exit.ERROR
    assert err == "Error: stopped before the state of the cluster arrived: nothing was recorded\n"
    assert not (tmp_path / "a.rec").exists()
    view = apply(EMPTY, [[Create(a_node("a"))], [Create(a_service("b"))]], NOW, 7).snapshot
    chunks = [SnapshotChunk(at=Instant(5), data=data) for _, data in encode_chunks(view)]
    ground.served.lab.recorded = tuple(map(encode_frame, (start, *chunks)))
    assert ground.cli("record", "--for", "1ms", "-f", str(tmp_path / "b.rec")).code == Exit.OK
    assert list(frames_of(tmp_path / "b.rec"))[:-1] == [start, *chunks]
