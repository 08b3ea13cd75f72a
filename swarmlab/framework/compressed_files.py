"""Compression by the suffix of a file name, for reading and for writing."""

import bz2
import gzip
import lzma
import zlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.api.errors import Unsupported

try:
    from compression.zstd import ZstdError
except ImportError:  # Python was built without libzstd. Only the use of such a file is an error.
    ZstdError = OSError  # type: ignore[assignment, misc]

#: What reading a truncated or damaged file raises.
DECOMPRESSION_ERRORS = (EOFError, OSError, zlib.error, lzma.LZMAError, ZstdError)


def import_zstd() -> Any:
    """Return the module `compression.zstd`. Raises Unsupported if this Python lacks it."""
    try:
        from compression import zstd
    except ImportError as error:
        remedy = "build it with the headers of libzstd, or use gzip"
        raise Unsupported(
            f"a .zst file needs the module compression.zstd, which this Python lacks; {remedy}"
        ) from error
    return zstd


def create_zstd_options() -> dict[int, int]:
    """Return the options of a writer. Without a checksum, a damaged file could be read as other data."""
    return {import_zstd().CompressionParameter.checksum_flag: 1}


class Compression(NamedTuple):
    """A compression format. Its functions wrap an open file, and do not close it."""

    #: The command that makes such files.
    program: str
    #: Regular expression for the first bytes.
    signature: bytes
    open_reader: Callable[[Any], Any]
    #: Equal data gives equal bytes.
    open_writer: Callable[[Any], Any]


#: {suffix: its compression}
COMPRESSIONS = {
    # No name and time in the header.
    ".gz": Compression("gzip", rb"\x1f\x8b", gzip.open, partial(gzip.GzipFile, "", "wb", 6, mtime=0)),
    # pzstd begins with a skippable frame.
    ".zst": Compression(
        "zstd",
        rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18",
        lambda file: import_zstd().open(file),
        lambda file: import_zstd().open(file, "wb", options=create_zstd_options()),
    ),
    ".bz2": Compression("bzip2", rb"BZh[1-9]", bz2.open, partial(bz2.open, mode="wb")),
    ".xz": Compression("xz", rb"\xfd7zXZ\0", lzma.open, partial(lzma.open, mode="wb")),
}


def split_compression(path: Path) -> tuple[str, str]:
    """Return the name of a file without the suffix of its compression, and that suffix in lower case, or ""."""
    suffix = path.suffix.lower()
    return (path.stem, suffix) if suffix in COMPRESSIONS else (path.name, "")
