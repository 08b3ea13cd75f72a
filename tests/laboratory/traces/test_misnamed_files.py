"""The suffix selects the decompression, and a file with another content is refused with its right name."""

import bz2
import gzip
import io
import lzma
import re
import tarfile
import zipfile
from compression import zstd
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.api import InvalidSpec
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.sources import open_trace

TABLE = "arrival,lifetime,cpus,name\n0,60,1,café\n".encode()
POD = "apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec: {containers: [{name: c, image: nginx}]}\n"


def to_zip(*names):
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("jobs/", "")
        for name in names:
            archive.writestr(name, TABLE)
    return file.getvalue()


def to_tar(form):
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w", format=form) as tar:
        member = tarfile.TarInfo("./table.csv")
        member.size = len(TABLE)
        tar.addfile(member, io.BytesIO(TABLE))
    return file.getvalue()


TAR = to_tar(tarfile.PAX_FORMAT)
FILES = {
    "t.csv": TABLE,
    "t.csv.gz": gzip.compress(TABLE),
    "T.CSV.GZ": gzip.compress(TABLE),
    "t.csv.bz2": bz2.compress(TABLE),
    "t.csv.xz": lzma.compress(TABLE),
    "t.csv.zst": zstd.compress(TABLE),
    "frames.csv.zst": zstd.compress(TABLE[:9]) + zstd.compress(TABLE[9:]),
    # As from pzstd: a skippable frame comes first.
    "parallel.csv.zst": b"\x50\x2a\x4d\x18\4\0\0\0size" + zstd.compress(TABLE),
    "t.tar.zst": zstd.compress(TAR),
    "t.tzst": zstd.compress(TAR),
    "t.zip": to_zip("jobs/table.csv"),
    "t.tar": TAR,
    "gnu.tar": to_tar(tarfile.GNU_FORMAT),
    "t.tar.gz": gzip.compress(TAR),
    "t.tar.xz": lzma.compress(TAR),
    "t.tgz": gzip.compress(TAR),
    "t.tbz": bz2.compress(TAR),
    "t.tbz2": bz2.compress(TAR),
    "t.txz": lzma.compress(TAR),
}


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("settings", ["", "?thin=0.9999"])
@pytest.mark.parametrize("name", FILES)
def test_each_suffix_is_unpacked(name, settings):
    Path(name).write_bytes(FILES[name])
    assert [kind.name for kind in open_trace(name + settings).kinds] == ["café"]


@pytest.mark.parametrize(
    ("name", "like", "content", "right"),
    [
        ("Jobs.csv", "t.csv.gz", "compressed with gzip", "Jobs.csv.gz"),
        ("jobs", "t.csv.xz", "compressed with xz", "jobs.xz"),
        ("jobs.csv", "t.zip", "a zip archive", "jobs.csv.zip"),
        ("jobs.csv.gz", "t.csv", "not compressed with gzip", "jobs.csv"),
        ("jobs.csv.gz", "t.csv.bz2", "compressed with bzip2", "jobs.csv.bz2"),
        ("jobs.csv.gz", "t.csv.zst", "compressed with zstd", "jobs.csv.zst"),
        ("jobs.csv.zst", "t.csv.gz", "compressed with gzip", "jobs.csv.gz"),
        ("jobs.csv.zst", "t.csv", "not compressed with zstd", "jobs.csv"),
        ("jobs.zst", "t.tzst", "a tar archive", "jobs.tar.zst"),
        ("jobs.zip", "t.csv", "not a zip archive", "jobs"),
        ("jobs.gz", "t.tgz", "a tar archive", "jobs.tar.gz"),
        ("jobs.tar", "t.tgz", "compressed with gzip", "jobs.tar.gz"),
        ("jobs.tgz", "t.tar", "a tar archive", "jobs.tar"),
        ("jobs.tar.gz", "t.csv.gz", "not a tar archive", "jobs.gz"),
    ],
)
def test_a_misnamed_file_is_read_under_the_name_in_the_message(name, like, content, right):
    Path(name).write_bytes(FILES[like])
    message = f"{name}: the file is misnamed, since its content is {content}; rename it to {right}"
    with pytest.raises(InvalidSpec, match=f"^{re.escape(message)}$"):
        open_trace(name)
    Path(name).rename(right)
    assert len(open_trace(right)) == 1


@pytest.mark.parametrize("name", ["t.xlsx", "t.csv", "t.zip"])
@pytest.mark.parametrize("member", ["[Content_Types].xml", "content.xml"])
def test_a_workbook_is_named_as_such(name, member):
    Path(name).write_bytes(to_zip("styles.xml", member))
    with pytest.raises(InvalidSpec, match="a workbook of a spreadsheet program, wanted: the table saved as CSV"):
        open_trace(name)


@pytest.mark.parametrize("name", ["t.csv.gz", "t.csv.zst", "t.tzst", "t.csv.bz2", "t.csv.xz", "t.zip", "t.tgz"])
def test_a_truncated_file_is_refused(name):
    for size, message in (
        (len(FILES[name]) // 2, "the compressed file is truncated or damaged"),
        (0, "the file is empty"),
    ):
        Path(name).write_bytes(FILES[name][:size])
        with pytest.raises(InvalidSpec, match=f"{name}: {message}"):
            open_trace(name)


def test_an_error_of_the_system_is_not_blamed_on_the_compression(monkeypatch):
    def deny(*_):
        raise PermissionError(13, "Permission denied")

    Path("t.csv").write_bytes(TABLE)
    monkeypatch.setattr(Path, "open", deny)
    with pytest.raises(InvalidSpec, match=r"^t\.csv: Permission denied$"):
        read_text(Path("t.csv"))


def test_a_misnamed_manifest_in_a_directory_is_not_skipped():
    Path("app").mkdir()
    Path("app/web.yaml").write_text(POD % "web")
    Path("app/db.yaml").write_bytes(gzip.compress((POD % "db").encode()))
    with pytest.raises(InvalidSpec, match=r"db\.yaml: the file is misnamed"):
        open_trace("app")


def test_misnamed_usage_beside_a_trace_is_a_doubt():
    Path("trace").mkdir()
    Path("trace/tasks.csv").write_bytes(TABLE)
    Path("trace/cpu.csv").write_bytes(gzip.compress("at,service,cpus\n0,café,1\n".encode()))
    assert "cpu.csv: the file is misnamed" in str(open_trace("trace").about["doubts"])


@pytest.mark.parametrize(
    "name", ["new.json.GZ", "new.CSV.Gz", "new.json.zst", "new.csv.ZST", "new.csv.xz", "new.json.bz2"]
)
def test_a_written_trace_opens_in_any_case_of_its_suffix(name):
    run_command(["trace", "generate", "poisson:tasks=5", name])
    assert len(open_trace(name)) == 5


def test_a_truncated_file_gets_no_advice_to_rename_it():
    Path("cut.rec").write_bytes(gzip.compress(TABLE * 100)[:-8])
    with pytest.raises(InvalidSpec, match=r"cut\.rec: the compressed file is truncated or damaged"):
        open_trace("cut.rec")


@pytest.mark.parametrize(("link", "target"), [("stdin", "t.csv.gz"), ("t.csv.gz", "blob")])
def test_a_link_without_a_suffix_has_that_of_its_file(link, target):
    Path(target).write_bytes(FILES["t.csv.gz"])
    Path(link).symlink_to(target)
    assert len(open_trace(link)) == 1
