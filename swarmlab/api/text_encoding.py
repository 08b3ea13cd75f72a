"""Decodes the text files of users. Every reader of such a file calls this module."""

from collections.abc import Callable
from os import PathLike

from swarmlab.api.errors import InvalidSpec

#: UTF-16 and UTF-32 need a byte order mark. Without one, a short file in Windows-1252 would pass for Chinese text.
_ENCODINGS = ["utf_8", "utf_16", "utf_32", "cp1252"]
_WANTED = "wanted: a file saved as UTF-8"


def decode_text(data: bytes, name: str | PathLike[str], *, note: Callable[[str], None] | None = None) -> str:
    """Return the text of a file in UTF-8, UTF-16 or Windows-1252, without its byte order mark.

    Since plugin API 1.7.

    Args:
        data: The content of the file. Its line endings are preserved.
        name: The name of the file, for messages.
        note: Called with a remark if the encoding is Windows-1252, which is a guess.

    Raises:
        InvalidSpec: The data is not text in one of these encodings.
    """
    encoding = find_encoding(data, name)
    text = data.decode(encoding)
    if "\0" in text:
        raise InvalidSpec(f"{name}: binary data, or UTF-16 without a byte order mark, {_WANTED}")
    if note is not None and encoding == "cp1252":
        note(f"{name}: not UTF-8; read as Windows-1252")
    return text


def find_encoding(data: bytes, name: str | PathLike[str]) -> str:
    """Return the name of the codec that decodes `data`. Raises InvalidSpec if there is none."""
    from charset_normalizer import from_bytes  # Most commands read no file, and its import takes 10 ms.

    # Tables and passwords are not prose. With a sample to rate, the library would reject some as noise, and take
    # some valid UTF-8 for Windows-1252. It would also obey a `charset=...` in the text, which describes something else.
    match = from_bytes(data, steps=1, chunk_size=0, cp_isolation=_ENCODINGS, preemptive_behaviour=False).best()
    if match is None:
        raise InvalidSpec(f"{name}: not text in UTF-8, UTF-16 or Windows-1252, {_WANTED}")
    return "utf_8_sig" if match.encoding == "utf_8" else match.encoding
