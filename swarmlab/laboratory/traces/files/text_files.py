"""Reads text files as people save and publish them: plain, compressed or alone in an archive."""

import io
import re
import shlex
import tarfile
import zipfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import repeat
from pathlib import Path
from typing import IO, NamedTuple

from swarmlab import api
from swarmlab.api.text_encoding import decode_text, find_encoding
from swarmlab.formats.notation.file_reads import report_read
from swarmlab.framework.compressed_files import COMPRESSIONS, DECOMPRESSION_ERRORS
from swarmlab.framework.file_presence import describe_missing, may_be_file
from swarmlab.laboratory.traces.files.directories import (
    MissingFile,
    UnreadableFile,
    is_hidden,
    list_directory,
    list_files,
)


class EmptyFile(UnreadableFile):
    """A file has nothing but white space."""


class MisnamedFile(UnreadableFile):
    """The suffix of a file does not match its compression."""


class _Packing(NamedTuple):
    """A compression, or a kind of archive."""

    description: str
    #: Regular expression for the first bytes. It only explains an error: the suffix decides how a file is read.
    signature: bytes
    #: Shell command that prints the content.
    command: str


_PACKINGS = {
    **{
        suffix: _Packing(f"compressed with {each.program}", each.signature, f"{each.program} -dc")
        for suffix, each in COMPRESSIONS.items()
    },
    ".zip": _Packing("a zip archive", rb"PK\x03\x04", "unzip -p"),
    ".tar": _Packing("a tar archive", rb"(?s).{257}ustar *\0", "tar -xOf"),
}
_SHORT_SUFFIXES = {".tgz": ".tar.gz", ".tzst": ".tar.zst", ".tbz": ".tar.bz2", ".tbz2": ".tar.bz2", ".txz": ".tar.xz"}
#: A file may expand to this many bytes, or by this factor if that is more.
MAX_UNPACKED_BYTES, MAX_EXPANSION = 500_000_000, 100
#: {first bytes: what the file is, and what to do with it}
_OTHER = {
    b"PAR1": "a Parquet file, wanted: the table as CSV, such as from pandas.read_parquet(FILE).to_csv(...)",
    b"SQLite format 3\0": "an SQLite database, wanted: one of its tables as CSV",
    b"version https://git-lfs": "a pointer of Git LFS, wanted: the file itself; `git lfs pull` downloads it",
    b"\xd0\xcf\x11\xe0": "a workbook of Excel, wanted: the table saved as CSV",
    b"7z\xbc\xaf": "a 7z archive, wanted: gzip, zstd, bzip2, xz, zip or tar",
    b"%PDF": "a PDF document, wanted: the table as CSV",
}
#: Bytes that decide the encoding of a file that is read line by line.
_ENCODING_BYTES = 1 << 16
#: The byte order mark. Files that were joined have one each.
_MARK = "\ufeff"
#: Files that programs add to archives.
_ADDED = ("__MACOSX/", "._", ".DS_Store", "Thumbs.db")


def read_text(path: Path, most: int = -1, *, note: Callable[[str], None] | None = None) -> str:
    """Read a text file, or about its first `most` bytes.

    Args:
        path: The file. Its suffix says whether it is compressed, or an archive that contains one file.
        most: Number of bytes to read; -1: all.
        note: Called with a remark if the encoding is a guess.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: The file is empty, truncated, misnamed or no text, or expands past the limit.
    """
    if not path.is_file():
        raise MissingFile(path, "a directory, wanted a file" if path.is_dir() else describe_missing(path))
    if most < 0:
        report_read(path)
    try:
        with open_content(path, is_whole=most < 0) as file:
            data = file.read() if most < 0 else _read_start(file, most)
    except (*DECOMPRESSION_ERRORS, tarfile.TarError, zipfile.BadZipFile) as error:
        raise UnreadableFile(path, _describe_failure(error)) from error
    if not data.strip():
        raise EmptyFile(path, "the file is empty")
    for magic, what in _OTHER.items():
        if data.startswith(magic):
            raise UnreadableFile(path, what)
    try:
        # A start only shows the format. The reader of the whole file decides about invalid bytes.
        text = decode_text(data, path, note=note, strict=most < 0)
    except api.InvalidSpec as error:
        raise UnreadableFile(path, str(error).removeprefix(f"{path}: ")) from error
    return text.replace(f"\n{_MARK}", "\n")


def open_lines(path: Path) -> Iterator[str]:
    """Yield the lines of a text file with their ends. `read_text` has accepted its beginning.

    Raises:
        InvalidSpec: The file is truncated, expands past the limit, or changes its encoding after its beginning.
    """
    report_read(path)
    try:
        with open_content(path) as file:
            start = _read_start(file, _ENCODING_BYTES)
            decode_text(start, path)  # Its error names the line.
            file.seek(0)
            lines = io.TextIOWrapper(file, find_encoding(start), newline="")
            yield from map(str.removeprefix, lines, repeat(_MARK))
    except UnicodeDecodeError as error:
        raise api.InvalidSpec(f"{path}: invalid {error.encoding}, wanted: a file saved as UTF-8") from error
    except DECOMPRESSION_ERRORS as error:
        raise UnreadableFile(path, _describe_failure(error)) from error


def _describe_failure(error: Exception) -> str:
    """Return the reason why a read has failed. Only errors of the operating system have a `strerror`."""
    if "Frame requires too much memory" in str(error):  # `ZstdError` has no code.
        return (
            "its compression window exceeds the memory limit of 128 MiB, as after zstd --long=31; "
            "unpack it with zstd -d --long=31, and compress it without --long"
        )
    return getattr(error, "strerror", None) or f"the compressed file is truncated or damaged: {error}"


def plain_name(path: Path) -> str:
    """Return the name of a file in lower case, without the suffixes of its compression."""
    return _split_name(path)[0].lower()


def _split_name(path: Path) -> tuple[str, list[str]]:
    """Return the name of a file without the suffixes of `_PACKINGS`, and these suffixes, the last one first."""
    name = path.stem + _SHORT_SUFFIXES.get(path.suffix.lower(), path.suffix)
    suffixes = []
    while name.lower().endswith(tuple(_PACKINGS)):
        name, _, suffix = name.rpartition(".")
        suffixes.append(f".{suffix.lower()}")
    return name, suffixes


def find_file(folder: Path, *names: str) -> Path | None:
    """Return the first of these files in a folder, in any case, plain or compressed."""
    files = {plain_name(file): file for file in reversed(list_directory(folder)) if may_be_file(file)}
    return next((files[name.lower()] for name in names if name.lower() in files), None)


@contextmanager
def open_content(path: Path, *, is_whole: bool = True) -> Iterator[IO[bytes]]:
    """Open the text of a file: the file, its decompressed stream, or the only file of an archive."""
    size = path.stat().st_size
    limit = max(MAX_UNPACKED_BYTES, MAX_EXPANSION * size)

    def check_size(unpacked: int) -> None:
        if unpacked > limit:
            raise api.InvalidSpec(
                f"{path}: expands to more than the limit of {limit / 1e6:,.0f} MB; "
                f"unpack it to read it all, or read {advise_first_rows(path)}"
            )

    named = path if path.suffix else path.resolve()  # A link such as /dev/stdin has the suffix of its file.
    suffixes = _split_name(named)[1] if size else []  # An empty file is reported as such, whatever its name.
    with ExitStack() as stack:
        stream: IO[bytes] = stack.enter_context(path.open("rb"))
        for depth, suffix in enumerate(suffixes):
            _check_suffix(path, stream, suffix, suffixes[:depth])
            if suffix == ".zip":
                archive = stack.enter_context(zipfile.ZipFile(stream))
                name = _only_file(path, archive.namelist())
                check_size(archive.getinfo(name).file_size)
                stream = stack.enter_context(archive.open(name))
            elif suffix == ".tar":
                tar = stack.enter_context(tarfile.open(fileobj=stream, mode="r:"))
                for item in tar:
                    check_size(item.offset_data + item.size)
                member = tar.extractfile(_only_file(path, [item.name for item in tar if item.isfile()]))
                assert member is not None, "it is a file"
                stream = member
            else:
                stream = stack.enter_context(COMPRESSIONS[suffix].open_reader(stream))
                if is_whole:
                    # Seeking takes no memory, and stops at the end of the content.
                    check_size(stream.seek(limit + 1))
                    stream.seek(0)
        _check_suffix(path, stream, "", suffixes)
        yield stream


def _check_suffix(path: Path, stream: IO[bytes], suffix: str, outer: Sequence[str]) -> None:
    """Raise MisnamedFile unless the stream is packed as `suffix` says. The `outer` suffixes are unpacked already."""
    start = stream.read(tarfile.BLOCKSIZE)
    stream.seek(0)
    found = _find_packing(start)
    if found == suffix:
        return
    if found == ".zip":
        with zipfile.ZipFile(stream) as archive:
            _refuse_workbook(path, archive.namelist())
    # This also raises the error of a damaged file, which no name would help.
    inner = (
        _find_packing(COMPRESSIONS[found].open_reader(stream).read(_ENCODING_BYTES)) if found in COMPRESSIONS else ""
    )
    content = _PACKINGS[found].description if found else f"not {_PACKINGS[suffix].description}"
    name = "".join([_split_name(path)[0], inner, found, *reversed(outer)])
    raise MisnamedFile(path, f"the file is misnamed, since its content is {content}; rename it to {name}")


def _find_packing(start: bytes) -> str:
    """Return the suffix that belongs to these first bytes; empty for a plain file."""
    return next((suffix for suffix, packing in _PACKINGS.items() if re.match(packing.signature, start)), "")


def advise_first_rows(path: Path) -> str:
    """Return the advice to cut a file, with a shell command that suits its compression."""
    _, suffixes = _split_name(path)
    command = _PACKINGS[suffixes[-1]].command if suffixes else "cat"  # tar decompresses by itself.
    return f"the first million rows: {command} {shlex.quote(str(path))} | head -n 1000000 > part.csv"


def _refuse_workbook(path: Path, names: Sequence[str]) -> None:
    if "[Content_Types].xml" in names or "content.xml" in names:
        raise api.InvalidSpec(f"{path}: a workbook of a spreadsheet program, wanted: the table saved as CSV")


def _only_file(path: Path, names: Sequence[str]) -> str:
    """Return the name of the only file in an archive."""
    _refuse_workbook(path, names)
    found = [
        name for name in names if not name.endswith("/") and not name.startswith(_ADDED) and "/._" not in f"/{name}"
    ]
    if len(found) != 1:
        shown = ", ".join(found[:5]) + (", ..." if len(found) > 5 else "")
        raise api.InvalidSpec(
            f"{path}: an archive of {len(found)} files ({shown}), wanted: one file; unpack it and name the directory"
        )
    return found[0]


def _read_start(file: IO[bytes], most: int) -> bytes:
    """Read up to `most` bytes, without ending inside a character."""
    data = file.read(most)
    if not file.read(1):
        return data
    # In each encoding, a character ends at a multiple of 4 bytes if the last two are below 128.
    ends = range(most - most % 4, 0, -4)
    return data[: next((end for end in ends if data[end - 2 : end].isascii()), most)]


def find_dumped_pods(folder: Path) -> list[Path]:
    """Return the files with pods in the output of `kubectl cluster-info dump`: one in the folder of each namespace."""
    files = (file for file in list_files(folder).files if file.parent.parent == folder)
    return [file for file in files if plain_name(file) in ("pods.json", "pods.yaml")]


def require_readable(files: Iterable[Path], endings: tuple[str, ...]) -> None:
    """Raise InputFileError if a file with one of these endings cannot be read, since it may be part of the workload."""
    for file in files:
        if plain_name(file).endswith(endings) and not is_unrelated(file):
            with suppress(EmptyFile):
                read_text(file, _ENCODING_BYTES)


def is_unrelated(file: Path) -> bool:
    """Return whether a file need not be readable: a hidden one, or the private keys of a proxy beside its stack."""
    return is_hidden(file) or plain_name(file) == "acme.json"
