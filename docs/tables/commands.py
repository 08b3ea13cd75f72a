"""The reference of the command line."""

from swarmlab.cli import commands
from swarmlab.settings import SERVICE_SETTINGS
from tables.markdown import code_list, table


def commands_page() -> str:
    """Return docs/reference/command-line.md."""
    parts = [
        "# All commands",
        "`swarmlab help COMMAND` explains a command, and [The command line](command-line.md) what all of them share.",
    ]
    for section in commands.SECTIONS:
        rows = [(f"`{word}`", _describe_command(word)) for word in section.first_words.split()]
        parts += [f"## {section.title}", table(("command", "purpose"), rows)]
    parts += [
        "## Settings of a service",
        "A service in a stack file can have these keys. `swarmlab help service create` explains the matching flags.",
        table(("below", "keys"), _stack_keys()),
        "These keys have no flag:",
        table(("key", "meaning"), [(code_list(one.keys), one.help) for one in SERVICE_SETTINGS if not one.name]),
    ]
    return "\n\n".join(parts)


def _describe_command(first_word: str) -> str:
    if first_word not in commands.GROUPS:
        return commands.BY_WORDS[first_word].summary
    names = [words.partition(" ")[2] for words in commands.BY_WORDS if words.startswith(f"{first_word} ")]
    return f"{commands.GROUPS[first_word]}: {code_list(names)}"


def _stack_keys() -> list[tuple[str, str]]:
    below: dict[str, list[str]] = {}
    for key in sorted(key for one in SERVICE_SETTINGS if one.name for key in one.keys):
        parent, _, name = key.rpartition(".")
        below.setdefault(parent, []).append(name)
    return [(f"`{parent}`" if parent else "the service", code_list(names)) for parent, names in sorted(below.items())]
