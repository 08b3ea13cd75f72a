"""Parsers for KEY=VALUE texts (environment, labels, options), fields with commas, and text files of users."""

import csv
import logging
import os
import re
import shlex
import sys
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from functools import cache
from pathlib import Path

from swarmlab.formats.notation.errors import InvalidInput, UsageError, suggest_names
from swarmlab.formats.notation.file_reads import report_read

_log = logging.getLogger(__name__)
_STANDARD_INPUT = "standard input"


def read_bytes(path: str | Path, flag: str = "") -> bytes:
    """Return the content of a file. Raises InvalidInput if it cannot be read; `flag` precedes its name there."""
    report_read(Path(path))
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise InvalidInput(f"{flag}{path}: {error.strerror}") from error


def read_text(path: str | Path, *, may_guess: bool = False) -> str:
    """Return the text of a Unicode file. Raises InvalidInput if it cannot be read or decoded.

    `may_guess`: read any other file as Windows-1252, with a warning. Never for a text that gets deployed.
    """
    return _decode(read_bytes(path), path, may_guess=may_guess)


def read_standard_input(*, may_guess: bool = False) -> str:
    """Return the text of standard input. The argument and errors are those of `read_text`."""
    return _decode(sys.stdin.buffer.read(), _STANDARD_INPUT, may_guess=may_guess)


def _decode(data: bytes, name: str | Path, *, may_guess: bool) -> str:
    # Help and completion import this module, and would be slow with the package `api`.
    from swarmlab.api.errors import InvalidSpec
    from swarmlab.api.text_encoding import decode_text, find_encoding

    try:
        text = decode_text(data, name, strict=may_guess)
    except InvalidSpec as error:
        raise InvalidInput(str(error)) from error
    encoding = find_encoding(data)
    if not may_guess:
        _require_unicode(data, name, "utf_8" if encoding == "cp1252" else encoding)
    elif encoding == "cp1252":
        _warn_of_guess(str(name))
    return text


def _require_unicode(data: bytes, name: str | Path, encoding: str) -> None:
    """Raise InvalidInput with the line of the first invalid byte, and the command that converts the file."""
    try:
        data.decode(encoding)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        seen = f"{name}: byte 0x{error.object[error.start]:02x} in line {line} is invalid in {error.encoding}"
        source = "FILE" if name == _STANDARD_INPUT else str(name)
        raise InvalidInput(
            f"{seen}, wanted: a file saved as UTF-8\n"
            "Fix the line, or convert the file from its code page, such as WINDOWS-1252:\n"
            f"iconv -f WINDOWS-1252 -t UTF-8 < {shlex.quote(source)} > {shlex.quote(source + '.utf8')}"
        ) from error


@cache  # An A/B test reads a stack for each run.
def _warn_of_guess(name: str) -> None:
    """Warn that the file may be misread: other code pages look the same, and its values may be passwords."""
    _log.warning("Warning: %s is not UTF-8, and is read as Windows-1252; convert it if it is neither", name)


def key_of(text: str) -> str:
    """Return the text before the first `=`."""
    return text.partition("=")[0]


def environment(flag: str, texts: Iterable[str]) -> tuple[str, ...]:
    """Return the last `NAME=VALUE` of each name; a name alone gets its value from this process, or is omitted."""
    found: dict[str, str] = {}
    for text in texts:
        name, sign, _ = text.partition("=")
        if not name:
            raise UsageError(f"{flag}: {text!r}, wanted: NAME=VALUE, or NAME to copy the value from this environment")
        if sign:
            found[name] = text
        elif name in os.environ:
            found[name] = f"{name}={os.environ[name]}"
    return tuple(found.values())


def environment_file(path: Path) -> list[str]:
    """Read the `NAME=VALUE` and `NAME` lines of an environment file."""
    found = []
    for number, line in enumerate(read_text(path).splitlines(), 1):
        stripped = line.lstrip()
        if not stripped or stripped.startswith("#"):
            continue
        name = key_of(stripped)
        if not name or any(character.isspace() for character in name):
            # The line may have a password, so it is not quoted.
            raise InvalidInput(f"{path}:{number}: the name before '=' is empty or has a blank, wanted: NAME=VALUE")
        found.append(stripped)
    return found


def known_fields(flag: str, text: str, known: Sequence[str]) -> list[tuple[str, str | None]]:
    """Split `text` at commas to (key in lower case, value or None). Double quotes protect commas.

    Raises:
        UsageError: A key is not in `known`.
    """
    rows = list(csv.reader([text]))
    if len(rows) != 1 or not rows[0]:
        raise UsageError(f"{flag}: {text!r}, wanted: KEY=VALUE,KEY=VALUE")
    found = []
    for field in rows[0]:
        name, sign, value = field.strip().partition("=")
        key = name.strip().lower()
        if key not in known:
            raise UsageError(f"{flag}: {text!r}: unknown key {key!r}{suggest_names(key, known)}")
        found.append((key, value if sign else None))
    return found


def parse_bool(flag: str, key: str, value: str | None) -> bool:
    """Parse the boolean value of a field; a key alone is true."""
    words = {None: True, "true": True, "1": True, "false": False, "0": False}
    if value not in words:
        raise UsageError(f"{flag}: {key}={value}, wanted: {key}=true or {key}=false")
    return words[value]


def pick_word[V](what: str, word: str, known: Mapping[str, V]) -> V:
    """Return the member of `known` that a word names, in any case. `what` begins the error."""
    if word.lower() not in known:
        raise UsageError(f"{what} {word!r}, wanted: {', '.join(known)}")
    return known[word.lower()]


def words_of[E: Enum](kind: type[E]) -> dict[str, E]:
    """Return the members of an enum by the words that users write: `on-failure`."""
    prefix = f"{kind.__name__.upper()}_"
    return {member.name.removeprefix(prefix).lower().replace("_", "-"): member for member in kind}


def unique(items: Iterable[str]) -> tuple[str, ...]:
    """Return `items` without duplicates, in order."""
    return tuple(dict.fromkeys(items))


def without_keys[V](items: Mapping[str, V], keys: Iterable[str]) -> dict[str, V]:
    """Return `items` without `keys`."""
    gone = set(keys)
    return {key: value for key, value in items.items() if key not in gone}


#: A part of a command line: blanks, text in quotes, a character after a backslash, or plain text.
_PART = re.compile(
    r"(?P<blanks>[ \t\r\n]+)"
    r"|'(?P<single>[^']*)'"
    r'|"(?P<double>(?:\\.|[^"\\])*)"'
    r"|\\(?P<escaped>\r?\n|.)"
    r"|[^ \t\r\n'\"\\]+",
    re.DOTALL,
)
_COMMENT = re.compile(r"#[^\n]*")
_ESCAPED = re.compile(r"\\(\r?\n|.)", re.DOTALL)


def split_words(text: str) -> tuple[str, ...]:
    """Split a command line as docker does: with comments, quotes, and backslashes that disappear also in double quotes.

    Unlike docker, and as in a shell, a backslash at the end of a line joins it with the next one. Source: google/shlex.

    Raises:
        ValueError: A quote is not closed, or nothing follows a backslash.
    """
    words: list[str] = []
    place, in_word = 0, False
    while place < len(text):
        part = (None if in_word else _COMMENT.match(text, place)) or _PART.match(text, place)
        if part is None:
            problem = "No escaped character" if text[place] == "\\" else "No closing quotation"
            raise ValueError(f"{text!r}: {problem}")
        place = part.end()
        if part.re is _COMMENT or part["blanks"]:
            in_word = False
            continue
        value = _unquoted(part)
        if value is None:
            continue
        if in_word:
            words[-1] += value
        else:
            words.append(value)
        in_word = True
    return tuple(words)


def _unquoted(part: re.Match[str]) -> str | None:
    """Return the characters that a part stands for; None for the end of a line that continues."""
    if part["escaped"] is not None:
        return None if part["escaped"].endswith("\n") else part["escaped"]
    if part["double"] is not None:
        return _ESCAPED.sub(lambda found: "" if found[1].endswith("\n") else found[1], part["double"])
    return part[0] if part["single"] is None else part["single"]


def labels(flag: str, texts: Iterable[str]) -> dict[str, str]:
    """Parse `KEY=VALUE` texts to {key: value}; a key alone has an empty value. The last value of a key counts."""
    found = {}
    for text in texts:
        key, _, value = text.partition("=")
        if not key:
            raise UsageError(f"{flag}: {text!r}, wanted: KEY=VALUE")
        found[key] = value
    return found
