"""The limit of decompression."""

import bz2
import gzip
import lzma
import shutil
import subprocess
from collections.abc import Callable
from compression import zstd
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.edges.recording_file import frames_of
from swarmlab.laboratory.traces.files import text_files
from swarmlab.laboratory.traces.sources import open_trace

TABLE = b"arrival,lifetime,cpus\n" + b"0,30,1\n" * 1000
COMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "gz": gzip.compress,
    "bz2": bz2.compress,
    "xz": lzma.compress,
    "zst": zstd.compress,
}


@pytest.fixture(params=[*COMPRESSORS, "zip", "gztar", "bztar", "xztar", "zstdtar"])
def packed(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(text_files, "MAX_UNPACKED_BYTES", len(TABLE) - 1)
    monkeypatch.setattr(text_files, "MAX_EXPANSION", 1)
    path = tmp_path / "Ada's tasks"
    if request.param in COMPRESSORS:
        path = path.with_suffix(f".{request.param}")
        path.write_bytes(COMPRESSORS[request.param](TABLE))
        return path
    path.write_bytes(TABLE)
    return Path(shutil.make_archive(str(path), request.param, tmp_path, path.name))


@pytest.mark.parametrize("settings", ["", "?thin=0.5"])
def test_a_file_past_the_limit_is_refused(packed: Path, settings: str) -> None:
    with pytest.raises(api.InvalidSpec, match="expands to more than the limit"):
        open_trace(f"{packed}{settings}")


def test_the_advice_works_in_a_shell(packed: Path) -> None:
    with pytest.raises(api.InvalidSpec) as error:
        text_files.read_text(packed)
    command = str(error.value).partition("million rows: ")[2]
    program = {".bz2": "bzip2", ".xz": "xz", ".zst": "zstd"}.get(packed.suffix, command.split()[0])
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")
    subprocess.run(["sh", "-c", command], cwd=packed.parent, check=True)
    assert text_files.read_text(packed.with_name("part.csv")) == TABLE.decode()


@pytest.mark.parametrize("limit", ["MAX_UNPACKED_BYTES", "MAX_EXPANSION"])
def test_the_larger_limit_applies(packed: Path, limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    size = 10_240 if ".tar" in packed.suffixes else len(TABLE)
    monkeypatch.setattr(text_files, limit, size // packed.stat().st_size + 1 if limit == "MAX_EXPANSION" else size)
    assert text_files.read_text(packed) == TABLE.decode()


def test_detection_checks_the_size_of_archives_only(packed: Path) -> None:
    if {".zip", ".tar"} & set(packed.suffixes):
        with pytest.raises(api.InvalidSpec, match="expands"):
            text_files.read_text(packed, 7)
    else:
        assert text_files.read_text(packed, 8) == "arrival,"


@pytest.mark.parametrize("suffix", ["gz", "zst"])
def test_text_is_refused_as_a_recording_before_its_end(suffix: str, tmp_path: Path) -> None:
    (tmp_path / "t").write_bytes(COMPRESSORS[suffix](TABLE) + b"damaged")
    with pytest.raises(api.StateError, match="is not a recording: it has no complete frame"):
        next(frames_of(tmp_path / "t"))
