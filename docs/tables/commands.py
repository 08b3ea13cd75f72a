"""The reference of the command line."""

import re
from collections import Counter
from collections.abc import Iterable

from swarmlab.cli import commands
from swarmlab.cli.exit_codes import MEANING, PLAN_MEANING
from swarmlab.cli.help_screen import HelpRow, group_rows
from swarmlab.cli.parser import Parser
from swarmlab.settings import SERVICE_SETTINGS
from tables.markdown import code_list, table

#: A flag that this many commands describe in the same words is listed once.
_MIN_COMMON = 8
#: {command: the one under which the flags that they share are listed}
_BASES = {
    "service update": "service create",
    "attach": "run",
    "swarm init": "daemon",
    "swarm join": "daemon",
    "evolve new": "evaluate",
    "reproduce roadef": "bench roadef",
}


def exit_codes(command: str = "") -> str:
    """Return the exit codes of `plan`, or those of all other commands."""
    meaning = PLAN_MEANING if command == "plan" else MEANING
    return table(("code", "meaning"), [(str(int(code)), text) for code, text in meaning.items()])


def all_commands() -> str:
    """Return an index, the common flags, and a section for each command."""
    parsers = {command.words: Parser(f"swarmlab {command.words}", command.summary) for command in commands.COMMANDS}
    for command in commands.COMMANDS:
        command.declare(parsers[command.words])
    uses = Counter(row for parser in parsers.values() for row in _flag_rows(parser))
    common: dict[str, HelpRow] = {}
    for row, count in uses.most_common():
        if count >= _MIN_COMMON:
            common.setdefault(row.flag, row)
    index, parts = [], []
    for section in commands.SECTIONS:
        parts.append(f"## {section.title}")
        for first in section.first_words.split():
            members = [words for words in parsers if words.split()[0] == first]
            summary = commands.GROUPS.get(first) or commands.BY_WORDS[first].summary
            index.append((summary, ", ".join(map(_link, members))))
            for words in members:
                parts += _describe_command(parsers[words], common, parsers.get(_BASES.get(words, "")))
    start = table(("purpose", "commands"), index), "## Common flags", _flag_table("flags", sorted(common.values()))
    return "\n\n".join((*start, *parts))


def stack_keys() -> str:
    """Return the keys of a service in a stack file."""
    others = table(("key", "meaning"), [(code_list(one.keys), one.help) for one in SERVICE_SETTINGS if not one.name])
    return "\n\n".join((table(("under", "keys"), _stack_keys()), "These keys have no flag:", others))


def _describe_command(parser: Parser, common: dict[str, HelpRow], base: Parser | None) -> list[str]:
    usage = parser.format_usage().removeprefix("usage: ").strip()
    parts = [f"### {parser.prog}", f"{commands.BY_WORDS[parser.command].summary}: `{usage}`"]
    rows = _flag_rows(parser)
    elsewhere = {"[Common flags](#common-flags)": [row.flag for row in rows if row == common.get(row.flag)]}
    if base is not None:
        # Only `service create` appends defaults.
        texts = {row.usage: (row.text, row.text.partition(" (default ")[0]) for row in _flag_rows(base)}
        same = [row.flag for row in rows if row.text in texts.get(row.usage, ()) and row != common.get(row.flag)]
        elsewhere[f"As for {_link(base.command)}"] = same
    for title, members in group_rows(parser.command, parser._actions).items():
        if own := [row for row in members if not any(row.flag in flags for flags in elsewhere.values())]:
            parts.append(_flag_table(title, own))
    return parts + [f"{where}: {code_list(flags)}." for where, flags in elsewhere.items() if flags]


def _flag_rows(parser: Parser) -> list[HelpRow]:
    return [row for rows in group_rows(parser.command, parser._actions).values() for row in rows if row.flag]


def _flag_table(title: str, rows: Iterable[HelpRow]) -> str:
    quoted = re.compile(r"(?<!\w)'([^']+)'(?!\w)")
    return table((title, "description"), [(f"`{row.usage}`", quoted.sub(r"`\1`", row.text)) for row in rows])


def _link(words: str) -> str:
    return f"[`{words}`](#swarmlab-{words.replace(' ', '-')})"


def _stack_keys() -> list[tuple[str, str]]:
    below: dict[str, list[str]] = {}
    for key in sorted(key for one in SERVICE_SETTINGS if one.name for key in one.keys):
        parent, _, name = key.rpartition(".")
        below.setdefault(parent, []).append(name)
    return [(f"`{parent}`" if parent else "the service", code_list(names)) for parent, names in sorted(below.items())]
