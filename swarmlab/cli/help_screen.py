"""Layout of a command's help: wrapped paragraphs, and flags in groups. The manual lists flags in the same groups."""

import argparse
import re
from collections.abc import Iterable, Sequence
from shutil import get_terminal_size
from textwrap import fill
from typing import NamedTuple

from swarmlab.cli.output.table import on_terminal

#: A command with more flags shows them in groups.
MAX_UNGROUPED = 16
#: Column at which the description of a flag begins.
_COLUMN = 28

#: {commands: {title of a group: the beginnings of its long flags}}, as regular expressions. The first match is used.
_GROUPS = {
    "service .*": {
        "service": "name|mode|image|args|label|replicas$|max-concurrent|force|rollback$",
        "placement": "constraint|affinity|placement|replicas-max",
        "resources": "reserve|limit|generic|ulimit|oom",
        "container": "env|container|entrypoint|workdir|hostname|tty|init|stop|log",
        "networking": "publish|network|endpoint|dns|host",
        "volumes, secrets and configs": "mount|secret|config|give-up-data|data-node",
        "security": "user|group|cap|read-only|sysctl|isolation|credential",
        "health check": "health|no-health",
        "restart policy": "restart",
        "rolling updates and rollbacks": "update|rollback",
    },
    "rebalance .*": {"plan": "check|strategy|plugin|set|service|node|empty|allow|shared"},
    "run|daemon|attach|swarm .*": {
        "cluster": "workers|managers|executor|sim|seed|stack|state|socket|hostname|token|availability|task-history",
        "scheduling": "strategy|set|plugin|hook|rebalance|shadow|regret|queue|preemption",
        "rebalancing": "auto$|trial|only|return|allow|shared",
        "Docker Swarm": "docker$|rollback",
        "Kubernetes": "kube|read-only|deadline|no-default|lease",
        "networking": ".*addr|data-path",
        "managers and Raft": ".*tick|.*snapshot|autolock|force|cert|dispatcher",
        "Docker API": "docker-api",
        "metrics and logging": "metrics|log|plain",
    },
    "ab|sim run|evaluate|evolve new|plugin check": {
        "strategies and plugins": "(baseline|candidate|strategy|sweep)$|(.*-)?(set|plugin|rebalance|queue)$",
        "workload and cluster": "scenario|.*workload|.*cluster|warmup|horizon|platform|move|preemption|checkpoint",
        "Git revisions": ".*-ref|allow-new|accept",
        "seeds and evaluation": ".*seed|windows|metric|gate|floor|confidence|report-only|skip|regret|objective|stage"
        "|held|cases|allow|strict",
        "execution and limits": ".*timeout|memory|jobs|backend|debug",
        "Prometheus and Grafana": "grafana|openmetrics|export",
        "output": "output|format|json|quiet|markdown|html|page|paper|junit|csv|log|placement|explain",
    },
}


class HelpRow(NamedTuple):
    """A flag or a positional argument as the help shows it."""

    #: The long flag; empty for an argument.
    flag: str
    #: Such as `-n, --tail N`.
    usage: str
    text: str


def group_rows(command: str, actions: Sequence[argparse.Action]) -> dict[str, list[HelpRow]]:
    """Return {title: rows} for the arguments and flags of a command, without --help and hidden flags."""
    rows = [_to_row(action) for action in actions if action.help is not argparse.SUPPRESS and action.dest != "help"]
    patterns: dict[str, str] = {}
    if sum(bool(row.flag) for row in rows) > MAX_UNGROUPED:
        patterns = next((groups for commands, groups in _GROUPS.items() if re.fullmatch(commands, command)), {})
    rest = "other flags" if patterns else "flags"
    groups: dict[str, list[HelpRow]] = {title: [] for title in ("arguments", *patterns, rest)}
    for row in rows:
        titles = (title for title, pattern in patterns.items() if re.match(pattern, row.flag[2:]))
        groups[next(titles, rest) if row.flag else "arguments"].append(row)
    return {title: members for title, members in groups.items() if members}


def format_rows(title: str, rows: Iterable[HelpRow]) -> str:
    """Return one group of a help screen."""
    lines, indent = [f"{title}:"], " " * _COLUMN
    for row in rows:
        start = f"  {row.usage}  ".ljust(_COLUMN)
        if len(start) > _COLUMN:
            lines.append(start.rstrip())
            start = indent
        lines.append(wrap_text(row.text, start, indent))
    return "\n".join(lines)


def format_description(text: str) -> str:
    """Wrap paragraphs, and the entries of indented lists (`  TERM  meaning`), to the width of the terminal."""
    text = re.sub(r"(?m)^\S.*(\n\S.*)*", lambda paragraph: wrap_text(paragraph[0]), text)
    return re.sub(
        r"(?m)^(  \S+  +)(.*(\n   .*)*)", lambda entry: wrap_text(entry[2], entry[1], " " * len(entry[1])), text
    )


def fit_to_terminal(screen: str) -> str:
    """Wrap the lines of a help screen that are too long for the terminal. In a pipe, each entry keeps its one line."""
    if not on_terminal():
        return screen
    return "\n".join(line if len(line) <= _find_width() else _wrap_line(line) for line in screen.split("\n"))


def _wrap_line(line: str) -> str:
    """Wrap an entry (`  TERM  meaning`) in the column of its meaning, and a command so that a shell still reads it."""
    if entry := re.fullmatch(r"(  \S.*?  +)(.*)", line):
        return wrap_text(entry[2], entry[1], " " * len(entry[1]))
    if line.startswith("  swarmlab "):
        return _wrap_command(line)
    indent = line.removesuffix(line.lstrip())
    return wrap_text(line, indent, f"{indent}# " if line.startswith("  #") else indent)


def _wrap_command(line: str) -> str:
    """Break a command before its flags."""
    first, *flags = re.split(r" (?=--\w)", line)
    lines = [first]
    for flag in flags:
        if len(f"{lines[-1]} {flag} \\") <= _find_width():
            lines[-1] += f" {flag}"
        else:
            lines.append(f"    {flag}")
    return " \\\n".join(lines)


def _find_width() -> int:
    return max(60, min(get_terminal_size((100, 0)).columns, 120))


def wrap_text(text: str, start: str = "", indent: str = "") -> str:
    """Fill the width of the terminal with `text`. Its first line begins with `start`, and the others with `indent`."""
    return fill(
        " ".join(text.split()),
        _find_width(),
        initial_indent=start,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )


def _to_row(action: argparse.Action) -> HelpRow:
    value = " ".join(action.metavar) if isinstance(action.metavar, tuple) else action.metavar or ""
    text, names = (action.help or "").replace("%%", "%"), action.option_strings
    if not names:
        return HelpRow("", value, text)
    return HelpRow(names[-1], f"{', '.join(names)} {f'[{value}]' if action.nargs == '?' else value}".rstrip(), text)
