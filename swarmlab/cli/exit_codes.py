"""Exit codes with their meaning, and the code of each error."""

import re
from collections.abc import Mapping
from enum import IntEnum

from swarmlab.formats.notation.errors import CommandError, InvalidInput, UsageError


class Exit(IntEnum):
    """Exit codes of all commands."""

    OK = 0
    ERROR = 1
    USAGE = 2
    TIMED_OUT = 3
    INCONCLUSIVE = 3
    NOT_FOUND = 4
    CONFLICT = 5
    UNREACHABLE = 6
    INVALID = 7
    REFUSED = 8
    STATE = 9
    VIOLATED = 10
    INTERRUPTED = 130
    UNPLANNED = 255


#: The table of docs/reference/command-line.md. What follows a ";" concerns only the command that it names.
MEANING: dict[int, str] = {
    Exit.OK: "success",
    Exit.ERROR: "failure; `ab`: the candidate is worse or fails a threshold; `replay`: a decision differs; "
    "`doctor`: an error was found",
    Exit.USAGE: "usage error",
    Exit.TIMED_OUT: "`--wait` reached its `--timeout`; `ab`: inconclusive",
    Exit.NOT_FOUND: "no object with this name or id",
    Exit.CONFLICT: "the name is in use or ambiguous, or the object was modified concurrently (retry the command)",
    Exit.UNREACHABLE: "the cluster is unreachable, or cannot write its state",
    Exit.INVALID: "a spec, stack file, scenario, strategy or plugin is invalid",
    Exit.REFUSED: "the cluster does not allow the command, either at all or in its present state",
    Exit.STATE: 'a file, state directory or socket path cannot be used; also for "Permission denied" and a full disk',
    Exit.VIOLATED: "`violations` found tasks that violate a hard rule",
    Exit.INTERRUPTED: "stopped by Ctrl-C",
}

#: Exit codes of the `plan` commands: the first three are answers.
PLAN_MEANING: dict[int, str] = {
    0: "nothing would change",
    1: "something would change, and every task would have a node",
    2: "some tasks would have no node, or the managers no quorum",
    Exit.INTERRUPTED: MEANING[Exit.INTERRUPTED],
    Exit.UNPLANNED: "any failure, including a usage error or a stale --check-index",
}


def exit_table(meaning: Mapping[int, str]) -> str:
    """Return exit codes with their meaning, one per line, for the end of a help text."""
    return "exit codes:\n" + "\n".join(f"  {int(code):<4} {text}" for code, text in sorted(meaning.items()))


#: The reason in the message about a file that cannot be opened. Only the message crosses a process or a connection.
#: The exception of a plugin's own code does not match: it has "[Errno 13]" before the reason.
_DENIED = re.compile(r"(^|: |\()Permission denied")


class Unreachable(CommandError):
    """No cluster answers at the socket."""


def exit_of(error: BaseException) -> Exit:
    """Return the exit code for a CommandError or an error of `swarmlab.api`."""
    from swarmlab import api

    if isinstance(error, CommandError) and error.exit:
        return Exit(error.exit)
    kinds: tuple[tuple[type[BaseException] | tuple[type[BaseException], ...], Exit], ...] = (
        (UsageError, Exit.USAGE),
        ((api.NotFound, api.UnknownPlugin), Exit.NOT_FOUND),
        ((api.AlreadyExists, api.OutOfSequence), Exit.CONFLICT),
        ((Unreachable, api.NotLeader, api.ProposalDropped, api.ProposalUnknown), Exit.UNREACHABLE),
        ((InvalidInput, api.InvalidSpec, api.TooLarge, api.PluginError), Exit.INVALID),
        ((api.Precondition, api.Forbidden, api.Unsupported), Exit.REFUSED),
        (api.StateError, Exit.STATE),
    )
    code = next((code for kind, code in kinds if isinstance(error, kind)), Exit.ERROR)
    if code in (Exit.NOT_FOUND, Exit.INVALID) and _DENIED.search(str(error)):
        return Exit.STATE
    return code
