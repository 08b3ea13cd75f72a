"""Entry point: finds the command, parses its flags, runs it and returns its exit code."""

import gc
import io
import os
import re
import shlex
import signal
import sys
from argparse import Namespace
from collections.abc import Callable, Coroutine, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.cli.commands import BY_WORDS, Command, find, group_help, overview
from swarmlab.cli.exit_codes import MEANING, Exit, exit_of, exit_table
from swarmlab.cli.laboratory.ending_signals import interrupt_on_signals
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import CommandError, UsageError, quote

_ABOUT = """\
swarmlab is a laboratory for cluster scheduling whose strategies also run real clusters.

  swarmlab demo rejoin           see what each strategy does when a node returns
  swarmlab rebalance plan        see which tasks of your Docker Swarm would move
  swarmlab attach --kube         let a strategy place pods of your Kubernetes
  swarmlab --strategy=rebalance  start a cluster on this machine, until Ctrl-C"""
_HINT = "'swarmlab COMMAND --help' lists the subcommands or the flags of a command."
#: The folder of the files that the manual uses.
_EXAMPLES = "examples"


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code."""
    if arguments is None:
        gc.disable()  # Until the command is loaded: imports create many objects that stay.
        _replace_missing_letters()
    words = list(sys.argv[1:] if arguments is None else arguments)
    try:
        code = _exit_code(words, _begin_collections if arguments is None else None)
        # Python writes the rest of the output after the program, where no handler catches an error.
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader of the output is gone. Without this, Python reports the error again when it flushes.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return Exit.OK
    if arguments is None:
        gc.freeze()  # The process ends now. Its last garbage collections would read every object.
    return code


def _replace_missing_letters() -> None:
    """Write escape sequences for letters that the encoding of standard output lacks, as standard error does."""
    if isinstance(sys.stdout, io.TextIOWrapper) and not sys.stdout.encoding.lower().startswith("utf"):
        sys.stdout.reconfigure(errors="backslashreplace")


def _begin_collections() -> None:
    """Collect garbage from now on, but seldom, and only among new objects."""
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
    from swarmlab.formats.notation.terminal import printable_lines

    error = api.single_exception(error)
    if not isinstance(error, CommandError | api.SwarmlabError):
        raise error
    print(printable_lines(f"Error: {error}"), file=sys.stderr)
    if isinstance(error, UsageError) and error.see:
        print(f"See '{error.see} --help'.", file=sys.stderr)
    if not Path(_EXAMPLES).exists() and any(re.search(rf"(^|[=:])(\./)?{_EXAMPLES}/", word) for word in words):
        print(f"'swarmlab demo examples' writes the folder {_EXAMPLES} of the manual here.", file=sys.stderr)
    return exit_of(error)


def _run(words: list[str], on_loaded: Callable[[], None] | None) -> int:
    if words[:1] == ["__complete"]:
        from swarmlab.cli.completion.commands import complete

        return complete(words[1:])
    if words in (["--help"], ["-h"], ["help"]):
        print(_help())
        return Exit.OK
    if words == ["--version"]:
        print(f"swarmlab {version()}")
        return Exit.OK
    if words[:1] == ["help"]:
        words = [*words[1:], "--help"]
    command, group, rest = find(words)
    if command is None and group:
        if rest and rest[0] not in ("--help", "-h"):
            raise UsageError(f"the command after {quote(group)} is missing, before {rest[0]}", f"swarmlab {group}")
        print(group_help(group))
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
    """Print the traceback of the first exception that led to this one."""
    import traceback

    while error.__cause__ is not None:
        error = error.__cause__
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
        raise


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


def _help() -> str:
    """Return the help text: the commands, the flags without a command, and the exit codes."""
    codes = f"{exit_table(MEANING)}\n\n'swarmlab help plan' lists the exit codes of plan."
    parser = Parser("swarmlab [COMMAND]", f"{_ABOUT}\n\n{overview()}\n\n{_HINT}", codes)
    BY_WORDS["run"].declare(parser)
    return parser.format_help().replace("\noptions:\n", "\nflags without a command, as for 'run':\n")


def version() -> str:
    """Return the installed version."""
    from importlib.metadata import version

    return version("swarmlab")
