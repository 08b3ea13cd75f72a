"""The parameters of the built-in strategies, and the options of the built-in plugins and queues."""

import inspect
import pkgutil
from collections.abc import Iterable

from swarmlab.plugin import QUEUE_PREFIX
from tables.docstrings import parse_section
from tables.markdown import code_list, table

STRATEGIES, PLUGINS = map(pkgutil.resolve_name, ("swarmlab_strategies", "swarmlab_plugins"))
#: Longer defaults, such as PromQL queries, would make a table unreadable.
LONGEST_DEFAULT = 40


def parameters(*names: str) -> str:
    """Return the parameters of these strategies. Equal ones share a row."""
    rows: dict[tuple[str, str, str], list[str]] = {}
    for name in names:
        strategy = pkgutil.resolve_name(STRATEGIES.swarmlab_register_strategies()[name])
        described = parse_section(inspect.getdoc(strategy) or "")
        for key, parameter in inspect.signature(strategy).parameters.items():
            if key not in described:
                raise ValueError(f"parameter {key} of {name} is undocumented; wanted it under `Args:` in the docstring")
            rows.setdefault((f"`{key}`", _format_default(parameter.default), described[key]), []).append(name)
    head = ("parameter", "default", "description")
    if len(names) == 1:
        return table(head, rows)
    return table(("strategy", *head), ((code_list(owners), *row) for row, owners in rows.items()))


def plugin_options() -> str:
    """Return the options of all built-in plugins."""
    return _describe_options(PLUGINS.swarmlab_register_plugins().items())


def queue_options() -> str:
    """Return the options of all built-in queues."""
    return _describe_options(STRATEGIES.swarmlab_register_plugins().items())


def _describe_options(paths: Iterable[tuple[str, str]]) -> str:
    rows: dict[tuple[str, str], list[str]] = {}
    for name, path in paths:
        found = pkgutil.resolve_name(path)
        for option in getattr(found() if inspect.isclass(found) else found, "swarmlab_add_options", tuple)():
            key = f"{name.removeprefix(QUEUE_PREFIX)}.{option.name}"
            if not option.help:
                raise ValueError(f"option {key} is undocumented; wanted a help text in its Option")
            rows.setdefault((_format_default(option.default), option.help), []).append(key)
    return table(("option", "default", "description"), ((code_list(keys), *row) for row, keys in rows.items()))


def _format_default(value: object) -> str:
    if isinstance(value, bool):
        return "`true`" if value else "`false`"
    text = f"{value:g}" if isinstance(value, float) else str(value)
    return "built in" if len(text) > LONGEST_DEFAULT else text and f"`{text}`"
