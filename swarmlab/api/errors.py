"""Everything that can go wrong, as one tree.

    SwarmlabError
    +-- InvalidSpec            the request cannot be right, whatever the state        (INVALID_ARGUMENT)
    +-- NotFound               no such object                                         (NOT_FOUND)
    +-- AlreadyExists          the id is taken                                        (ALREADY_EXISTS)
    |   +-- NameConflict       the name is taken                                      (ALREADY_EXISTS)
    +-- OutOfSequence          the version in hand is not the stored one              (ABORTED)
    +-- Precondition           not now: the state forbids it                          (FAILED_PRECONDITION)
    +-- Forbidden              not for this caller                                    (PERMISSION_DENIED)
    +-- Unsupported            a change that is never possible                        (UNIMPLEMENTED)
    +-- TooLarge               over a size limit                                      (RESOURCE_EXHAUSTED)
    +-- NotLeader              another manager leads                                  (UNAVAILABLE)
    +-- ProposalDropped        definite: it was not and will not be committed         (UNAVAILABLE)
    +-- ProposalUnknown        indefinite: it may have been committed; look first     (DEADLINE_EXCEEDED)
    +-- PluginError            a plugin or strategy is wrong, with its name           (INTERNAL)
    |   +-- UnknownPlugin      nothing of that name, with near names                  (INVALID_ARGUMENT)
    +-- MetricUnavailable      a custom metric lacks an input that may still arrive
    +-- ExecutorError          a step on a node failed; temporary or final
    +-- StateError             a state directory cannot be used
        +-- Locked             its key is sealed, and the unlock key is missing or wrong (FAILED_PRECONDITION)

A message names the thing, the value seen and the value wanted. The words in brackets are the gRPC status codes, which
`edges/grpc` alone translates.
"""

import copyreg
import linecache
import re
import traceback
from collections.abc import Sequence
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from swarmlab.api.logins import hide_logins


class SwarmlabError(Exception):
    """Base class of all errors."""


class InvalidSpec(SwarmlabError):
    """The request is invalid in any state of the cluster."""


class NotFound(SwarmlabError):
    """No object of the kind has this id or name."""


class AlreadyExists(SwarmlabError):
    """An object with this id exists."""


class NameConflict(AlreadyExists):
    """Another object of the kind has this name."""


class OutOfSequence(SwarmlabError):
    """The object has changed since the caller read it. Read it again, then retry."""


class Precondition(SwarmlabError):
    """The current state of the cluster does not allow it."""


class Forbidden(SwarmlabError):
    """The caller has no permission."""


class Unsupported(SwarmlabError):
    """The change is never possible."""


class TooLarge(SwarmlabError):
    """A size limit is exceeded."""


class NotLeader(SwarmlabError):
    """Another manager leads, or none. `hint` is the leader's address, if known. `reason` replaces the message."""

    def __init__(self, hint: str = "", *, reason: str = "") -> None:
        super().__init__(reason or f"this manager does not lead{f'; {hint} does' if hint else ''}")
        self.hint = hint


class ProposalDropped(SwarmlabError):
    """Definite failure: the proposal was not committed and never will be."""


class ProposalUnknown(SwarmlabError):
    """Indefinite failure: the proposal may have been committed. Check before retrying."""


#: Beginning of the message of a `PluginError` for an exception.
RAISED = "raised"


class PluginError(SwarmlabError):
    """A plugin or strategy returned an invalid result, or raised an exception."""

    def __init__(self, plugin: str, hook: str, message: str) -> None:
        message = hide_logins(message)  # The errors of HTTP libraries repeat their URL.
        super().__init__(f"{plugin}: {hook}: {message}" if hook else f"{plugin}: {message}")
        self.plugin = plugin
        self.hook = hook
        #: Without the names of the plugin and the hook.
        self.message = message

    def __reduce__(self) -> tuple[Any, ...]:
        """Let the error pass between processes: its class takes other arguments than `args`."""
        return copyreg.__newobj__, (type(self), *self.args), self.__dict__  # type: ignore[attr-defined]


class UnknownPlugin(PluginError):
    """No plugin or strategy has this name. `near` lists similar names, the best match first."""

    def __init__(self, plugin: str, message: str, near: Sequence[str] = ()) -> None:
        super().__init__(plugin, "", message)
        self.near = tuple(near)


class MetricUnavailable(SwarmlabError):
    """Raised by `swarmlab_measure` while an input is missing. A simulation skips the sample, unless it is the last."""


class ExecutorError(SwarmlabError):
    """A step of a task failed on its node. If `temporary`, it is retried; otherwise the task ends."""

    def __init__(self, message: str, *, temporary: bool = False, exit_code: int | None = None) -> None:
        super().__init__(message)
        self.temporary = temporary
        self.exit_code = exit_code


class StateError(SwarmlabError):
    """A state directory cannot be used: locked, read-only, damaged, or written by another version."""


class Locked(StateError):
    """The state is encrypted, and the unlock key is missing or wrong."""


def did_you_mean(names: Sequence[str]) -> str:
    """Return a hint for the end of an error: `; did you mean one or another?`; empty without names."""
    return f"; did you mean {' or '.join(names)}?" if names else ""


def single_exception(error: Exception) -> Exception:
    """Return the only exception in a group, at any depth; else `error` itself. Task groups wrap all that they raise."""
    while isinstance(error, ExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


#: Folders of swarmlab and of Python's standard library.
_PACKAGE, _PYTHON = (f"{folder}/" for folder in (Path(__file__).parents[1], Path(traceback.__file__).parent))


def _is_library(file: str) -> bool:
    """Return whether a file belongs to Python, swarmlab or an installed package. Compiled ones have relative names."""
    is_installed = "/site-packages/" in file or "/dist-packages/" in file
    return is_installed or file.startswith((_PACKAGE, _PYTHON, "<frozen")) or file.endswith((".pyx", ".pxd"))


def summarize_exception(error: BaseException, path: str = "") -> str:
    """Return an exception in one line, with its last line in `path`, or else in a file of the user.

    If a library raised it below that line, the library's line follows. Without a file of the user, it is the last line.

    The error for a missing attribute of one of swarmlab's objects names the nearest public ones. A `__getattr__` could
    do that too, but would slow down the access to every attribute.
    """
    frames = traceback.extract_tb(error.__traceback__)
    own = [frame for frame in frames if path and Path(frame.filename).name == Path(path).name]
    own = own or find_user_frames(frames) or frames
    below = [frame for frame in frames[-1:] if frame is not own[-1] and not frame.filename.startswith((_PACKAGE, "<"))]
    lines = [f"{Path(frame.filename).name}, line {frame.lineno}" for frame in (*own[-1:], *below)]
    at = f" ({', then '.join(lines)})" if lines else ""
    if isinstance(error, SyntaxError) and error.lineno is not None:
        at = f" ({Path(error.filename or path).name}, line {error.lineno})"
        return f"{type(error).__name__}: {error.msg}{at}"
    if isinstance(error, AttributeError) and error.name and (words := _describe_missing_member(type(error.obj))):
        members = [member for member in dir(error.obj) if not member.startswith("_")]
        if error.name not in members:  # Otherwise the member exists, and has raised the error.
            shown = getattr(type(error.obj), "__shown_members__", "")
            near = get_close_matches(error.name, members, 2, 0.8 if shown else 0.6)
            text = f"AttributeError: {words} {error.name!r}{did_you_mean(near)}{at}"
            return f"{text}; it has {shown}" if shown else text
    if isinstance(error, TypeError) and str(error).startswith(_WRONG_FIELDS):
        at += _describe_fields(error)
    return f"{type(error).__name__}: {error}{at}"


#: Beginnings of the errors of msgspec for a wrong call of a class. They do not name the class.
_WRONG_FIELDS = ("Unexpected keyword", "Missing required", "Extra positional")


def _describe_fields(error: BaseException) -> str:
    """Return the fields of the values that the last line of a traceback creates."""
    calls = (
        (name, frame.f_globals.get(name))
        for frame, line in [*traceback.walk_tb(error.__traceback__)][-1:]
        for name in re.findall(r"(\w+)\(", linecache.getline(frame.f_code.co_filename, line))
    )
    fields = {name: getattr(cls, "__struct_fields__", ()) for name, cls in calls}
    return "".join(f"; {name} takes {', '.join(own)}" for name, own in reversed(fields.items()) if own)


def find_user_line(error: BaseException) -> str:
    """Return the user's last line that an exception passed, " (mine.py, line 12)"; empty if it passed none."""
    own = find_user_frames(traceback.extract_tb(error.__traceback__))
    return f" ({Path(own[-1].filename).name}, line {own[-1].lineno})" if own else ""


def find_user_frames(frames: Sequence[traceback.FrameSummary]) -> list[traceback.FrameSummary]:
    """Return the frames in files of the user; without any, those of the installed package that swarmlab called."""
    installed: dict[str, list[traceback.FrameSummary]] = {}
    for frame in frames:
        _, is_installed, path = frame.filename.rpartition("-packages/")
        if is_installed and not frame.filename.startswith(_PACKAGE):
            installed.setdefault(path.partition("/")[0], []).append(frame)
    return [frame for frame in frames if not _is_library(frame.filename)] or next(iter(installed.values()), [])


def _describe_missing_member(cls: type) -> str:
    """Return the words before the name of a member that a class lacks; empty if the class is not swarmlab's.

    They are the text `__missing_member__` of the class, or else have the name under which plugins get it.
    """
    if not cls.__module__.startswith("swarmlab."):
        return str(getattr(cls, "__missing_member__", ""))
    exported = (base for base in cls.__mro__ if base.__module__.rpartition(".")[0] == "swarmlab.plugin")
    public = next((base for base in exported if base.__name__[0] != "_"), cls)
    return str(getattr(cls, "__missing_member__", f"{public.__name__} has no attribute"))
