"""Decodes the text files of users. Every reader of such a file calls this module."""

import codecs
from collections.abc import Callable
from os import PathLike

from swarmlab.api.errors import InvalidSpec

#: UTF-16 and UTF-32 need a byte order mark. Without one, a short file in Windows-1252 would pass for Chinese text.
_ENCODINGS = ["utf_8", "utf_16", "utf_32", "cp1252"]
_WANTED = "wanted: a file saved as UTF-8"


def decode_text(
    data: bytes, name: str | PathLike[str], *, note: Callable[[str], None] | None = None, strict: bool = True
) -> str:
    r"""Return the text of a file in UTF-8, UTF-16 or Windows-1252, without its byte order mark.

    Since plugin API 1.7.

    Args:
        data: The content of the file. Its line endings are preserved.
        name: The name of the file, for messages.
        note: Called with a remark if the encoding is a guess. With it, UTF-8 with stray bytes is guessed, too.
        strict: Whether invalid bytes are an error. Otherwise they become escapes, such as `\xe9`.

    Raises:
        InvalidSpec: The data is not text in one of these encodings.
    """
    encoding = find_encoding(data, may_be_mixed=note is not None)
    text = data.decode(encoding, "backslashreplace")
    if "\0" in text:
        raise InvalidSpec(f"{name}: binary data, or UTF-16 that is truncated or has no byte order mark, {_WANTED}")
    try:
        data.decode("utf_8" if encoding == "cp1252" else encoding)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        seen = f"{name}: byte 0x{error.object[error.start]:02x} in line {line} is invalid in {error.encoding}"
        if strict and encoding != "cp1252":
            raise InvalidSpec(f"{seen}, {_WANTED}") from error
        if note is not None and encoding == "cp1252":
            note(f"{seen}; read as Windows-1252")
    return text


def find_encoding(data: bytes, *, may_be_mixed: bool = False) -> str:
    """Return the name of the codec that `data` is meant for. Some of its bytes may be invalid in it.

    `may_be_mixed`: valid UTF-8 does not rule out Windows-1252, in which pairs such as `ß“` are that by chance.
    """
    from charset_normalizer import from_bytes  # Most commands read no file, and its import takes 10 ms.

    # Tables and passwords are not prose. With a sample to rate, the library would reject some as noise, and take
    # some valid UTF-8 for Windows-1252. It would also obey a `charset=...` in the text, which describes something else.
    match = from_bytes(data, steps=1, chunk_size=0, cp_isolation=_ENCODINGS, preemptive_behaviour=False).best()
    if match is None or match.encoding == "utf_8" or data.startswith(codecs.BOM_UTF8):
        return "utf_8_sig"
    # Nearly all bytes are valid in Windows-1252, so the library also takes UTF-8 with one stray byte for it.
    has_utf_8 = match.encoding == "cp1252" and not data.decode("utf_8", "ignore").isascii()
    return "utf_8_sig" if has_utf_8 and not may_be_mixed else match.encoding
