"""JSON that is valid in each locale."""

import json
import re
from typing import Any, TextIO

#: Python reads the bytes of a file name or an argument as these if the locale has no letters for them.
_UNDECODED = re.compile("[\udc80-\udcff]+")


def is_utf8(stream: TextIO) -> bool:
    """Return whether the stream writes UTF-8, or keeps strings as they are."""
    return (stream.encoding or "utf8").lower().replace("-", "") == "utf8"


def decode_names(text: str, errors: str = "replace") -> str:
    """Return the text with the undecoded bytes of names read as UTF-8. By default, invalid ones become U+FFFD."""
    return _UNDECODED.sub(lambda found: found[0].encode(errors="surrogateescape").decode(errors=errors), text)


def format_json(value: object, stream: TextIO, **options: Any) -> str:
    """Return `json.dumps` for this stream. JSON must be UTF-8, so in another encoding it has only ASCII and escapes."""
    text = decode_names(json.dumps(value, ensure_ascii=False, **options))
    if is_utf8(stream):
        return text
    return re.sub(r"[^\x00-\x7f]+", lambda found: json.dumps(found[0])[1:-1], text)
