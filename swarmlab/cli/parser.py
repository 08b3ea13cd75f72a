"""Argument parser of one command, and the flags that several commands share."""

import argparse
import re
import sys
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, NoReturn

from swarmlab.cli.exit_codes import MEANING, Exit, exit_table
from swarmlab.formats.notation.errors import UsageError, quote
from swarmlab.formats.notation.numbers import count, memory, span, whole_number

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.runs import CandidateLimits


FORMATS = ("table", "wide", "json", "jsonl", "yaml", "name")


#: Default of --timeout.
DEFAULT_TIMEOUT = "30s"


#: How the help describes a strategy or plugin, which may also be the dotted name of a module.
_CODE = "NAME|FILE"


class SingleValue(argparse.Action):
    """Stores the value of a flag that has one, and reports a second one to the parser."""

    def __call__(
        self, parser: argparse.ArgumentParser, options: argparse.Namespace, value: object, flag: str | None = None
    ) -> None:
        if flag is not None and isinstance(parser, Parser):
            parser.check_repetition(self, value)
        setattr(options, self.dest, value)


class Parser(argparse.ArgumentParser):
    """Argument parser that suggests similar flags, accepts no abbreviations, and reads `--flag=false`."""

    def __init__(self, prog: str, description: str) -> None:
        super().__init__(prog=prog, description=description, allow_abbrev=False)

        #: The words of the command, such as `node ls`.
        self.command = prog.removeprefix("swarmlab").strip() or "run"
        #: Checks of several options together; each raises UsageError.
        self.checks: list[Callable[[argparse.Namespace], object]] = []
        #: Exit codes that mean something else for this command than for most; an empty text removes one.
        self.own_exits: dict[int, str] = {}
        #: Whether a flag with two different values is refused. Otherwise a warning says that the last one counts.
        self.refuses_repetitions = False
        #: Functions that change the words before they are parsed.
        self.rewrites: list[Callable[[list[str]], list[str]]] = []
        #: How such a function has read a word; an error about the number of arguments ends with it.
        self.remark = ""
        #: {flag with one value: the one that was given}
        self._given: dict[argparse.Action, object] = {}
        self._arguments: list[str] = []
        self.register("action", None, SingleValue)

    def check_repetition(self, action: argparse.Action, value: object) -> None:
        """Raise UsageError, or warn, if the flag already has another value."""
        if self._given.get(action, value) != value:
            text = f"{action.option_strings[-1]} is given twice with different values"
            if self.refuses_repetitions:
                raise UsageError(f"{text}, wanted: once", self.prog)
            print(f"Warning: {text}; the last one counts", file=sys.stderr)
        self._given[action] = value

    def read(self, arguments: list[str]) -> argparse.Namespace:
        """Return the parsed and checked options.

        Raises:
            UsageError: A flag or an argument is unknown, missing or has an invalid value.
        """
        self._given.clear()
        for rewrite in self.rewrites:
            arguments = rewrite(arguments)
        self._arguments = arguments
        # The rest of a command line cannot have flags in between.
        mixed = all(action.nargs not in (argparse.REMAINDER, argparse.PARSER) for action in self._actions)
        options = self.parse_intermixed_args(arguments) if mixed else self.parse_args(arguments)
        for action in self._actions:
            if str(action.metavar).startswith(_CODE) and (given := getattr(options, action.dest, None)):
                from swarmlab.plugin_host.discovery.module_names import (
                    resolve_module_name as resolve,  # A slow import.
                )

                setattr(options, action.dest, [*map(resolve, given)] if isinstance(given, list) else resolve(given))
        for check in self.checks:
            check(options)
        return options

    def format_usage(self) -> str:
        """Return `usage: PROG [flags] ARGUMENTS`."""
        frames = {"+": "{}...", "?": "[{}]", "*": "[{}...]", "...": "[{}]"}
        shown = [
            frames.get(str(action.nargs), "{}").format(action.metavar or action.dest)
            for action in self._actions
            if not action.option_strings
        ]
        return " ".join(["usage:", self.prog, "[flags]", *shown]) + "\n"

    def format_help(self) -> str:
        """Return usage, description, examples, flags and exit codes."""
        from swarmlab.cli.help_examples import format_examples
        from swarmlab.cli.help_screen import fit_to_terminal, format_description, format_rows, group_rows

        about = format_description(self.description or ""), format_examples(self.command)
        flags = (format_rows(*group) for group in group_rows(self.command, self._actions).items())
        parts = self.format_usage().rstrip(), *about, *flags, exit_table(self.exits())
        return fit_to_terminal("\n\n".join(filter(None, parts))) + "\n"

    def exits(self) -> dict[int, str]:
        """Return the exit codes of this command with their meaning."""
        flags = self.flags()
        codes = [Exit.OK, Exit.ERROR, Exit.USAGE, Exit.NOT_FOUND, Exit.INVALID, Exit.STATE, Exit.INTERRUPTED]
        codes += [Exit.TIMED_OUT] if "--wait" in flags else []
        codes += [Exit.CONFLICT, Exit.UNREACHABLE, Exit.REFUSED] if "--socket" in flags else []
        found = {code: MEANING[code].partition(";")[0] for code in codes} | self.own_exits
        return {code: text for code, text in found.items() if text}

    def flags(self) -> list[str]:
        """Return all flags that the help text shows, in order of declaration."""
        return [
            name for action in self._actions if action.help is not argparse.SUPPRESS for name in action.option_strings
        ]

    def takes_value(self, flag: str) -> bool:
        """Return whether the word after this flag is its value."""
        return any(flag in action.option_strings and action.nargs != 0 for action in self._actions)

    def error(self, message: str) -> NoReturn:
        """Raise the error that argparse would print, with a hint or an example."""
        message = message.removeprefix("argument ")
        extra = message.partition("unrecognized arguments: ")[2].split()
        if extra or message.startswith("the following arguments are required"):
            remark = f"; {self.remark}" if self.remark else ""
            # An unknown flag comes first, since it often causes the other two errors.
            if flag := self._find_unknown_flag(extra or self._arguments):
                message = f"unknown flag {flag}{self._advise(flag)}"
            elif extra:
                message = f"unexpected argument {quote(extra[0])}{remark or self._advise(f'<{extra[0]}>')}"
            else:
                message += remark or self._advise("<>")
        elif message.startswith("--json: expected"):
            message += ", a file; -o json prints JSON"
        elif message.startswith("-o/--format: invalid choice"):
            message += "; --output saves the results"
        raise UsageError(message, self.prog)

    def _find_unknown_flag(self, words: list[str]) -> str:
        names, known = (word.partition("=")[0] for word in words if re.match("--?[A-Za-z]", word)), self.flags()
        return next((name for name in names if name not in known and name[:2] not in known), "")

    def _advise(self, word: str) -> str:
        """Return the hint for a flag or an `<argument>`; without one, what the command accepts."""
        from swarmlab.cli.help_examples import format_examples
        from swarmlab.cli.help_screen import MAX_UNGROUPED
        from swarmlab.cli.hints import suggest_usage

        if hint := suggest_usage(self.command, word, self.flags()):
            return hint
        flags = [flag for flag in self.flags() if flag.startswith("--") and flag != "--help"]
        listed = f"flags: {', '.join(flags)}" if word.startswith("-") and 0 < len(flags) <= MAX_UNGROUPED else ""
        lines = self.format_usage().rstrip(), listed, format_examples(self.command, 1)
        return "".join(f"\n{line}" for line in lines if line)

    def explain(self, text: str) -> None:
        """Add a paragraph to the description in the help text."""
        self.description = f"{self.description}\n\n{text}"

    # The names of a flag are written as in its help: "-n, --tail".

    def switch(self, flag: str, what: str, dest: str | None = None) -> None:
        """Add a boolean flag, None unless given: `--flag`, `--flag=true` or `--flag=false`."""
        names = flag.split(", ")
        long = next(name for name in names if name.startswith("--"))
        target = dest or long[2:].replace("-", "_")
        self.add_argument(*names, dest=target, action="store_const", const=True, default=None, help=what)
        for words, value in ((("true", "1"), True), (("false", "0"), False)):
            self.add_argument(
                *(f"{name}={word}" for name in names for word in words),
                dest=target,
                action="store_const",
                const=value,
                help=argparse.SUPPRESS,
            )

    def argument(self, name: str, metavar: str, what: str, nargs: str | None = None, default: str = "") -> None:
        """Add an argument without a flag; `nargs` as in argparse, and `default` for "?"."""
        self.add_argument(name, metavar=metavar, help=what, nargs=nargs, default=default if nargs == "?" else None)

    def many(self, flag: str, metavar: str, what: str) -> None:
        """Add a flag that may be repeated; its value is a list."""
        self.add_argument(*flag.split(", "), action="append", default=[], help=what, metavar=metavar)

    def value(self, flag: str, metavar: str | tuple[str, ...], what: str, of: Callable[[str], object] = str) -> None:
        """Add a flag with one value, None unless given. `metavar` describes the value, or lists all accepted ones.

        `of` parses the value; the message of its ValueError is shown.
        """
        choices = None if isinstance(metavar, str) else metavar
        self.add_argument(
            *flag.split(", "),
            type=argparse_type(of),
            default=None,
            help=what,
            metavar=metavar if isinstance(metavar, str) else "{" + ",".join(metavar) + "}",
            choices=choices,
        )


def seed_count(text: str) -> int:
    """Parse the number of seeds of a comparison, whose statistics take 40 kB for each."""
    return whole_number(1, 5000)(text)


def argparse_type(of: Callable[[str], object]) -> Callable[[str], object]:
    """Return `of` as an argparse type that keeps the message of its ValueError."""

    def read(text: str) -> object:
        try:
            return of(text)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return read


def add_connection(parser: Parser) -> None:
    """Add --socket."""
    parser.value(
        "--socket", "PATH", "control socket of the cluster (default $SWARMLAB_SOCKET, else the per-user socket)"
    )


def add_output(parser: Parser, default: str = "table", flag: str = "--output", dest: str = "output") -> None:
    """Add -o, whose long name is `flag`, and --json unless the command has its own."""
    what = f"output format: {', '.join(FORMATS)} (default {default})"
    action = parser.add_argument("-o", flag, dest=dest, choices=FORMATS, default=default, metavar="FORMAT", help=what)
    if "--json" not in parser.flags():
        parser.add_argument(
            "--json", dest=dest, action=_StoreJson, nargs=0, const=action, default=default, help="same as -o json"
        )


class DefaultFormat(str):
    """A default of -o that a command can tell from the same format on the command line."""


class _StoreJson(argparse.Action):
    """Passes `json` to the action of -o, which is its `const`."""

    def __call__(
        self, parser: argparse.ArgumentParser, options: argparse.Namespace, _: object, flag: str | None = None
    ) -> None:
        self.const(parser, options, "json", flag)


def add_quiet_format(parser: Parser, what: str) -> None:
    """Add a -q that chooses an output format of its own, and so excludes -o."""
    parser.switch("-q, --quiet", what)
    parser.checks.append(_check_quiet_format)


def _check_quiet_format(options: argparse.Namespace) -> None:
    if options.quiet and options.output != "table":
        raise UsageError(f"-q cannot be combined with -o {options.output}; omit one of them")


def output_path(text: str) -> str:
    """Parse an --output that names a path. Print a note if it looks like a format, as which other commands read it."""
    if text in FORMATS:
        print(
            f"Note: --output {text} writes to the path ./{text}; for the output format, use -o {text}", file=sys.stderr
        )
    return text


def add_query(parser: Parser) -> None:
    """Add the flags of a command that shows something of the cluster: --socket, -o."""
    add_connection(parser)
    add_output(parser)


def add_results(parser: Parser, default: str = "table") -> None:
    """Add the flags of a command that takes some time to compute its results: -q, -o."""
    parser.switch("-q, --quiet", "suppress progress output")
    add_output(parser, default)


def add_template(parser: Parser) -> None:
    """Add --format, which `output/template.py` handles."""
    parser.value(
        "--format",
        "TEMPLATE",
        "format each object with a Go template, as in docker: '{{.ID}}', 'table {{.ID}}\\t{{.Name}}', or json for all "
        "fields",
    )
    parser.checks.append(_check_template)


def _check_template(options: argparse.Namespace) -> None:
    """Raise UsageError if another flag asks for another format."""
    if options.format is not None and (options.output != "table" or getattr(options, "quiet", None)):
        raise UsageError(f"--format cannot be combined with {'-o' if options.output != 'table' else '-q'}")


def add_listing(parser: Parser, filters: str) -> None:
    """Add the flags of a list: --socket, -o, --format, -q, --filter, --no-trunc. `filters`: keys of --filter."""
    add_query(parser)
    add_template(parser)
    add_quiet_format(parser, "print only ids, one per line")
    parser.many(
        "-f, --filter",
        "KEY=VALUE",
        f"filter the list; keys: {filters}. A repeated key matches any of its values",
    )
    parser.switch("--no-trunc", "do not truncate the output")


class _StoreTimeout(argparse.Action):
    """Stores --timeout, and that it was given."""

    def __call__(
        self, parser: object, namespace: argparse.Namespace, values: object, option_string: object = None
    ) -> None:
        del parser, option_string
        namespace.timeout, namespace.has_timeout = values, True


def add_waiting(parser: Parser, until: str) -> None:
    """Add the flags of a command that may wait: --socket, --wait, --timeout, --detach, -q. `until` ends the wait."""
    add_connection(parser)
    parser.switch("--wait", f"wait until {until}")
    parser.add_argument(
        "--timeout",
        type=argparse_type(span),
        action=_StoreTimeout,
        default=DEFAULT_TIMEOUT,
        metavar="DURATION",
        help=f"timeout of --wait, which then exits with 3; 0: no limit (default {DEFAULT_TIMEOUT} without progress)",
    )
    parser.set_defaults(has_timeout=False)
    parser.switch("-d, --detach", "do not wait (default); --detach=false is the same as --wait")
    parser.switch("-q, --quiet", "suppress progress output")
    parser.checks.append(should_wait)


def should_wait(options: argparse.Namespace) -> bool:
    """Return whether the options ask to wait."""
    if options.wait and options.detach:
        raise UsageError("--wait and --detach cannot be combined")
    return bool(options.wait) or options.detach is False


def scales(texts: Iterable[str], command: str) -> list[tuple[str, int]]:
    """Return the services and numbers of `SERVICE=N` texts, the arguments of `command`."""
    found = []
    for text in texts:
        name, sign, number = text.rpartition("=")
        if not (name and sign):
            raise UsageError(f"{text!r}, wanted: SERVICE=N", command)
        try:
            found.append((name, count(number)))
        except ValueError as error:
            raise UsageError(f"{name}: {error}", command) from error
    return found


def add_page(parser: Parser) -> None:
    """Add `--page` and `--html`, which `laboratory/scene_page.py` handles."""
    parser.switch("--page", "show the run in the web UI, until Ctrl-C")
    parser.value("--html", "FILE", "save the web UI as a standalone HTML file")


def add_limits(parser: Parser) -> None:
    """Add the limits of strategies and plugins in simulations, which `limits_of` reads."""
    parser.value(
        "--decision-timeout",
        "DURATION",
        "wall-clock timeout for one call to your strategy or plugin (default 10s, or its deadline_seconds)",
        span,
    )
    parser.value("--run-timeout", "DURATION", "timeout for all calls to your code in one run (default: no limit)", span)
    parser.value(
        "--memory-limit",
        "SIZE",
        "memory limit for your code, such as 2g (default: half of the machine's memory)",
        memory,
    )


def add_platform(parser: Parser) -> None:
    """Add `--platform`."""
    parser.value(
        "--platform",
        ("docker", "kubernetes", "swarmlab"),
        "orchestrator to simulate (default: the workload's; outside ab, only its failover and moves)",
    )


def add_skip_estimates(parser: Parser) -> None:
    """Add the flag that leaves out the slowest metrics."""
    parser.switch("--skip-estimates", "omit the slow metrics compaction and inflation from JSON, YAML and CSV, too")


def needs_estimates(options: argparse.Namespace, *, writes_data: bool = False) -> bool:
    """Return whether runs get compaction and inflation even if no A/B test judges them.

    They often take longer than the run, so only output for programs has them. `writes_data`: a JSON or CSV file.
    """
    is_for_programs = writes_data or options.results or options.output not in ("table", "wide")
    return bool(is_for_programs) and not options.skip_estimates


def add_no_cache(parser: Parser) -> None:
    """Add the flag that turns the cache of runs off."""
    parser.switch("--no-cache", "neither read nor write the cache of finished runs")


def add_move_time(parser: Parser) -> None:
    """Add `--move-time`."""
    parser.value("--move-time", "DURATION", "migration time, during which a task loads both nodes (default 0)", span)


def add_preemption_cost(parser: Parser) -> None:
    """Add `--preemption-cost` and `--checkpoint`."""

    def parse(text: str) -> object:
        from swarmlab import api
        from swarmlab.laboratory.experiment.runs import parse_preemption_cost

        try:
            return parse_preemption_cost(text)
        except api.InvalidSpec as error:
            raise ValueError(str(error)) from error

    what = "with a queue: run time that a preemption adds to a job; the second value is for multi-task jobs (default 0)"
    parser.value("--preemption-cost", "DURATION[,DURATION]", what, parse)
    what = "checkpoint interval: a stopped job loses its progress since the last checkpoint (default: none)"
    parser.value("--checkpoint", "DURATION", what, span)


def limits_of(options: argparse.Namespace) -> CandidateLimits:
    """Return the limits that the user chose."""
    from swarmlab import api
    from swarmlab.laboratory.experiment.runs import OWN_FILES, CandidateLimits

    decision, is_debugged = options.decision_timeout, bool(getattr(options, "debug", None))
    if is_debugged and (decision, options.run_timeout, options.memory_limit) != (None, None, None):
        raise UsageError("--debug cannot be combined with --decision-timeout, --run-timeout or --memory-limit")
    return CandidateLimits(
        in_process=is_debugged,
        decision=OWN_FILES.decision if decision is None else api.Duration(decision),
        run=api.Duration(options.run_timeout or 0),
        memory=options.memory_limit or 0,
    )


def call_with_flags[R](function: Callable[..., R], options: argparse.Namespace, **more: object) -> R:
    """Call `function` with the given flags that are named as its parameters, and with `more`.

    Without a flag, or with an empty text, the function uses its default.
    """
    from inspect import signature  # slow to import

    flags = {name: getattr(options, name, None) for name in signature(function).parameters} | more
    return function(**{name: value for name, value in flags.items() if value not in (None, "")})
