"""Entry point: finds the command, parses its flags, runs it and returns its exit code."""

import errno
import gc
import io
import re
import shlex
import signal
import sys
from argparse import Namespace
from collections.abc import Callable, Coroutine, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.cli.commands import BY_WORDS, FIRST_WORDS, GROUPS, Command, find, group_help, overview, verbs
from swarmlab.cli.exit_codes import Exit, exit_of
from swarmlab.cli.laboratory.ending_signals import interrupt_on_signals
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import CommandError, UsageError, quote
from swarmlab.framework.process.standard_streams import describe_lost_output, guard_standard_streams

_ABOUT = """\
usage: swarmlab [COMMAND] [flags]

swarmlab is a plugin-based scheduler research framework whose strategies also run real clusters.

  swarmlab --strategy=rebalance    start a local cluster that rebalances when a node rejoins
  swarmlab plugin new mine         create your own strategy, with tests
  swarmlab ab --candidate binpack  A/B test a strategy in the simulator
  swarmlab rebalance plan          see which tasks of your Docker Swarm would move
  swarmlab attach --kube           let a strategy place pods on your Kubernetes cluster"""
_HINT = """\
'swarmlab help COMMAND' shows its subcommands, or its flags and exit codes.
'swarmlab help run' lists the flags that work without a command.
'swarmlab help topics' lists the pages of the manual."""
#: The directory of the files that the manual uses.
_EXAMPLES = "examples"
#: Errors of a file system that accepts no more data.
_CANNOT_WRITE = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code."""
    guard_standard_streams()
    if arguments is None:
        gc.disable()  # Until the command is loaded: imports create many objects that stay.
        _replace_missing_letters()
    words = list(sys.argv[1:] if arguments is None else arguments)
    code = _exit_code(words, _prepare_program if arguments is None else None)
    sys.stdout.flush()  # A short output is first written here.
    if lost := describe_lost_output():
        print(f"Error: {lost}; the output is incomplete", file=sys.stderr)
        code = Exit.UNPLANNED if words[:1] == ["plan"] else Exit.STATE
    if arguments is None:
        gc.freeze()  # The process ends now. Its last garbage collections would read every object.
    return code


def _replace_missing_letters() -> None:
    """Write escape sequences for letters that the encoding of standard output lacks, as standard error does."""
    if isinstance(sys.stdout, io.TextIOWrapper) and not sys.stdout.encoding.lower().startswith("utf"):
        sys.stdout.reconfigure(errors="backslashreplace")


def _prepare_program() -> None:
    """Set up the whole process once the command is loaded. A program that calls `main` keeps its own settings."""
    from swarmlab.framework.process.resources import fork_pools_by_default

    fork_pools_by_default()  # For plugins that run in this process, as with --debug.
    # Collect garbage from now on, but seldom, and only among new objects.
    gc.freeze()
    gc.set_threshold(100_000, 10, 10)
    gc.enable()


def _exit_code(words: list[str], on_loaded: Callable[[], None] | None) -> int:
    """Run one command, report its error if it has one, and return its exit code."""
    try:
        return int(_run(words, on_loaded))
    except SystemExit as stop:  # argparse after --help
        return stop.code if isinstance(stop.code, int) else Exit.OK
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return Exit.INTERRUPTED
    except Exception as error:
        return _complain(error, words)


def _complain(error: Exception, words: list[str]) -> int:
    """Print the error on standard error and return its exit code. Any other exception is a bug: it is raised again."""
    from swarmlab import api
    from swarmlab.api.logins import hide_logins
    from swarmlab.formats.notation.terminal import printable_lines

    error = api.single_exception(error)
    if not isinstance(error, CommandError | api.SwarmlabError):
        error = _to_state_error(error)
    print(printable_lines(hide_logins(f"Error: {error}")), file=sys.stderr)
    if isinstance(error, api.PluginError):
        from swarmlab.plugin_host.calls.tracebacks import format_traceback

        if traceback := format_traceback(error):
            print(printable_lines(hide_logins(traceback)), file=sys.stderr)
            if words[:2] == ["sim", "run"] and "--debug" not in words:
                print("For all frames, or to use breakpoint(), add --debug.", file=sys.stderr)
    if isinstance(error, UsageError) and error.see:
        print(f"See '{error.see} --help'.", file=sys.stderr)
    if not Path(_EXAMPLES).exists() and any(re.search(rf"(^|[=:])(\./)?{_EXAMPLES}/", word) for word in words):
        print(f"'swarmlab demo examples' creates the {_EXAMPLES}/ directory here.", file=sys.stderr)
    return exit_of(error)


def _to_state_error(error: BaseException) -> Exception:
    """Return the StateError for a denied permission or a full disk. Raises any other error again."""
    from swarmlab import api

    if isinstance(error, PermissionError) and error.filename:
        return api.StateError(f"{error.filename}: {error.strerror}")
    if isinstance(error, OSError) and error.errno in _CANNOT_WRITE:
        return api.StateError(f"{error.filename or 'cannot write a file'}: {error.strerror}")
    raise error


def _run(words: list[str], on_loaded: Callable[[], None] | None) -> int:
    if words[:1] == ["__complete"]:
        from swarmlab.cli.completion.commands import complete

        return complete(words[1:])
    if words in (["--help"], ["-h"], ["help"], ["help", "--help"], ["help", "-h"]):
        _print_help("\n\n".join((_ABOUT, overview(), _HINT)))
        return Exit.OK
    if words == ["--version"]:
        print(f"swarmlab {version()}")
        return Exit.OK
    if words[1:2] == ["help"] and words[0] in GROUPS:
        words = ["help", words[0], *words[2:]]
    if words[:1] == ["help"]:
        if words[1] not in FIRST_WORDS and not words[1].startswith("-"):
            _print_topic(words[1:])
            return Exit.OK
        # Arguments are dropped: after the image of `service create`, --help would go to the container.
        command, group, _ = find(words[1:])
        words = [*(command.words if command else group or "run").split(), "--help"]
    command, group, rest = find(words)
    if command is None and group:
        if rest and rest[0] not in ("--help", "-h"):
            from swarmlab.cli.hints import suggest_usage

            hint = suggest_usage(group, rest[0].partition("=")[0], ())
            hint = hint or f"; the subcommands are: {', '.join(verbs(group))}"
            raise UsageError(
                f"the command after {quote(group)} is missing, before {rest[0]}{hint}", f"swarmlab {group}"
            )
        _print_help(group_help(group))
        return Exit.OK if rest else Exit.USAGE
    call = build_call(words)
    function = call.command.function()
    if on_loaded is not None:
        on_loaded()
    try:
        with interrupt_on_signals() if function.__module__.startswith("swarmlab.cli.laboratory") else nullcontext():
            result = function(call.options)
    except Exception as error:
        if getattr(call.options, "debug", None) and error.__cause__ is not None:
            _print_cause(error)
        raise
    if isinstance(result, Coroutine):
        try:
            result = _awaited(result)
        except Exception as error:
            _add_kube_flag(error, getattr(call.options, "kube", None))
            raise
    return Exit.OK if result is None else int(result)


def _add_kube_flag(error: Exception, context: str | None) -> None:
    """Add this value of --kube to the commands in the message of the error."""
    from swarmlab import api
    from swarmlab.cli.connection.kube_flag import with_kube_flag

    error = api.single_exception(error)
    error.args = tuple(with_kube_flag(part, context) if isinstance(part, str) else part for part in error.args)


def _print_cause(error: BaseException) -> None:
    """Print the traceback of the first exception that led to this one. Quitting pdb counts as Ctrl-C."""
    import traceback
    from bdb import BdbQuit

    while error.__cause__ is not None:
        error = error.__cause__
    # After `breakpoint()`, pdb quits with `sys.exit`.
    modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(error.__traceback__)]
    if isinstance(error, BdbQuit) or (isinstance(error, SystemExit) and modules[-1:] == ["pdb"]):
        raise KeyboardInterrupt
    traceback.print_exception(error)


class ParsedCommand(NamedTuple):
    """A command with its parsed options."""

    command: Command
    options: Namespace


def build_call(arguments: Sequence[str]) -> ParsedCommand:
    """Return the command that `arguments` name, `run` if they name none, with its parsed options.

    Raises:
        UsageError: There is no such command or flag, or a value is invalid.
    """
    command, _, rest = find(list(arguments))
    command = command or BY_WORDS["run"]
    prog = "swarmlab" if command.words == "run" else f"swarmlab {command.words}"
    parser = Parser(prog, f"{command.summary}.")
    command.declare(parser)
    try:
        options = parser.read(rest)
        options.words = command.words
        options.line = shlex.join(["swarmlab", *arguments])
        return ParsedCommand(command, options)
    except UsageError as error:
        if command.words.startswith("plan "):
            error.exit = Exit.UNPLANNED  # 2 is an answer of `plan`.
        elif rest == list(arguments) and (reordered := _put_command_first(rest, parser)):
            raise UsageError(f"flags belong after the command; use 'swarmlab {reordered}'", prog) from None
        raise


def _put_command_first(words: list[str], parser: Parser) -> str:
    """Return a line such as `-o json node ls` in the right order; empty if it has no command after its flags."""
    for place, word in enumerate(words[1:], 1):
        # In `--strategy rebalance`, the word is a value.
        if word in FIRST_WORDS and not parser.takes_value(words[place - 1]):
            end = place + (2 if word in GROUPS else 1)
            if " ".join(words[place:end]) in BY_WORDS:
                reordered = [*words[place:end], *words[:place], *words[end:]]
                build_call(reordered)  # Its error has the better hint.
                return shlex.join(reordered)
    return ""


def _awaited(work: Coroutine[Any, Any, Any]) -> Any:
    """Run `work` and return its result. A signal that ends the process cancels `work` first, so that it cleans up."""
    import asyncio

    tasks: list[asyncio.Task[Any]] = []

    async def guarded() -> Any:
        task, loop = asyncio.current_task(), asyncio.get_running_loop()
        assert task is not None, "a coroutine runs in a task"
        tasks.append(task)
        for number in (signal.SIGTERM, signal.SIGHUP):
            loop.add_signal_handler(number, task.cancel)
        return await work

    with asyncio.Runner() as runner:
        try:
            return runner.run(guarded())
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None
        except BaseException:
            # An exception that breaks out of the loop, such as that of a signal handler, leaves tasks behind. The
            # runner would cancel all of them at once, also those that `work` needs to clean up. So `work` ends first.
            for task in (task for task in tasks if not task.done()):
                task.cancel()
                with suppress(asyncio.CancelledError):
                    runner.get_loop().run_until_complete(task)
            raise


def _print_help(screen: str) -> None:
    from swarmlab.cli.help_screen import fit_to_terminal

    print(fit_to_terminal(screen))


def _print_topic(words: list[str]) -> None:
    """Print the page of the manual that `words` name. Raises UsageError with related topics or commands."""
    from swarmlab.cli.help_topics import format_topics, print_page, read_topic
    from swarmlab.cli.hints import suggest_command, suggest_topics

    term = " ".join(words)
    if page := read_topic("-".join(words)):
        print_page(page)
    elif term == "topics":
        print(format_topics())
    else:
        hints = dict.fromkeys((suggest_command(words, list(BY_WORDS)), suggest_topics(term)))
        raise UsageError(f"unknown command or help topic {quote(term)}{''.join(hints)}", "swarmlab")


def version() -> str:
    """Return the installed version."""
    from importlib.metadata import version

    return version("swarmlab")
