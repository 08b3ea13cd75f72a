"""Errors about what a user has written, and hints for their messages."""

from collections.abc import Sequence
from difflib import get_close_matches

from swarmlab.formats.notation.terminal import printable


class CommandError(Exception):
    """Base class of errors about a command or its input. Others are those of `swarmlab.api`."""

    def __init__(self, message: str, code: int | None = None) -> None:
        super().__init__(message)
        #: The exit code, if it is not the one that the command line has for the class.
        self.exit = code


class UsageError(CommandError):
    """The command line is wrong; `see` is the command whose help the message refers to."""

    def __init__(self, message: str, see: str = "") -> None:
        super().__init__(message)
        self.see = see


class InvalidInput(CommandError):
    """A file or a spec is invalid."""


def suggest_names(word: str, known: Sequence[str]) -> str:
    """Return a hint for a mistyped `word`: `; did you mean "a" or "b"?`; empty if no known name is similar."""
    found = get_close_matches(word, known, n=3, cutoff=0.65 if len(word) > 3 else 0.5)
    found += [name for name in sorted(known) if word and name.startswith(word) and name not in found][: 3 - len(found)]
    return did_you_mean(found)


def did_you_mean(names: Sequence[str]) -> str:
    """Return `; did you mean "a" or "b"?`; empty without names."""
    from swarmlab import api

    return api.did_you_mean([quote(name) for name in names])


def quote(word: str) -> str:
    """Return `word` in double quotes, printable."""
    return f'"{printable(word)}"'
