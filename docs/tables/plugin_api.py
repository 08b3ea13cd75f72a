"""The reference of hooks, attributes and Python exports."""

import ast
import importlib
import inspect
import re
import textwrap
from collections.abc import Iterator, Sequence

from swarmlab import plugin
from swarmlab.plugin import hookspecs
from swarmlab.plugin_host.hooks.hook_implementations import CALLED_HOOKS, HOOK_SPECS
from swarmlab.plugin_host.plain.plain_form import PLAIN_ARGUMENTS
from tables.docstrings import Definition, find_definition, parse_section
from tables.markdown import table

#: Prefixes of the docstring paragraphs that say what a hook returns in each API.
OBJECT, VECTORIZED = "Object API: ", "Vectorized API: "
#: {class: the argument that a hook receives it as}. Users search for `node.labels`, not for `labels`.
ARGUMENTS = {
    "NodeView": "node",
    "TaskView": "task",
    "ServiceView": "service",
    "PlainCluster": "cluster",
    "Group": "group",
    "NodeTable": "nodes",
    "TaskTable": "tasks",
    "ClusterView": "view",
    "Trigger": "trigger",
    "Turn": "turn",
    "QueuedJob": "job",
    "JobDetails": "job.details",
    "NodePower": "power",
}
#: (class, second name of an attribute). It works only because the manual of the last release shows it.
UNLISTED = "NodeTable", "usage"


def hooks() -> str:
    """Return all hooks, and the methods of a strategy that have both APIs, with the rules that these share."""
    methods = [each for each in _find("Strategy").list_members() if each.name in PLAIN_ARGUMENTS]
    rows = []
    for each in (*_list_hooks(), *methods):
        description = each.paragraphs[0] + (f" Since {each.since}." if each.since else "")
        arguments = [name for name in re.findall(r"\w+", each.signature)[1:] if name != "options"]
        vectorized = f"`({', '.join(arguments)})` {_find_result(each, VECTORIZED)}".rstrip()
        rows.append((_qualify(each.name), description, _describe_object_form(each), vectorized))
    details = "\n".join(line for each in _list_hooks() for line in _list_details(each))
    titles = "hook or method", "description", "object API", "vectorized API, or the only form"
    return f"{table(titles, rows)}\n\n{details}"


def _describe_object_form(hook: Definition) -> str:
    """Return the arguments and the result of a hook in the object API; empty if it is no part of that."""
    if hook.name not in PLAIN_ARGUMENTS:
        return ""
    if not (result := _find_result(hook, OBJECT)):
        raise ValueError(f"{hook.name} is in the object API; wanted a paragraph {OBJECT!r} in its docstring")
    return f"`({', '.join(name for name in PLAIN_ARGUMENTS[hook.name] if name != 'options')})` {result}"


def attributes(path: str, *names: str) -> str:
    """Return the named attributes of a class, or else all, beginning with those that its error messages suggest."""
    owner = _find(path)
    members = {each.name: each for each in owner.list_members() if (owner.name, each.name) != UNLISTED}
    shown = vars(getattr(importlib.import_module(owner.module), owner.name)).get("__shown_members__", "")
    order = names or dict.fromkeys([*re.findall(r"(?:^|, )(\w+)", shown), *members])
    return _describe_members(owner.name, [members[name] for name in order])


def view_attributes(status: str) -> str:
    """Return the "stable" or the "provisional" attributes of the view."""
    members = _find("ClusterView").list_members()
    chosen = [each for each in members if ("Provisional." in each.docstring) == (status == "provisional")]
    return _describe_members("ClusterView", chosen).replace(" Provisional.", "")


def function(path: str) -> str:
    """Return the signature and the whole docstring of a function."""
    found = _find(path)
    signature = textwrap.fill(found.signature, 120, subsequent_indent="    ")
    parts = [f"```text\n{signature}\n```", *map(_wrap, found.paragraphs)]
    for title, head in (("Args", ("argument", "description")), ("Raises", ("exception", "cause"))):
        if entries := parse_section(found.docstring, title):
            parts.append(table(head, ((f"`{name}`", text) for name, text in entries.items())))
    return "\n\n".join(parts)


def exports(package: str, *names: str) -> str:
    """Return the named exports of a package of swarmlab, or else all."""
    found = [_find(f"{package}.{name}") for name in names or importlib.import_module(f"swarmlab.{package}").__all__]
    return _summarize("name", sorted(found, key=lambda each: (not isinstance(each.node, ast.FunctionDef), each.name)))


def plugin_exports() -> str:
    """Return a section for each commented group of `swarmlab.plugin.__all__`, except the last, which is for hosts."""
    groups = re.findall(r'    # ([^.\n]+).*\n((?:    "\w+",\n)+)', inspect.getsource(plugin))[:-1]
    return "\n\n".join(f"### {title}\n\n" + exports("plugin", *re.findall(r"\w+", names)) for title, names in groups)


def _find(path: str) -> Definition:
    module, _, name = path.rpartition(".")
    return find_definition(f"swarmlab.{module or 'plugin'}", name)


def _list_hooks() -> list[Definition]:
    """Return the hooks of the object API first, and those that are called at load time last."""
    names = dict.fromkeys([*PLAIN_ARGUMENTS, *CALLED_HOOKS, *HOOK_SPECS])
    return [find_definition(hookspecs.__name__, name) for name in names if name in HOOK_SPECS]


def _qualify(signature: str) -> str:
    return f"`{signature}`" if signature.startswith("swarmlab_") else f"`Strategy.{signature}`"


def _find_result(hook: Definition, prefix: str) -> str:
    return next((text.removeprefix(prefix) for text in hook.paragraphs if text.startswith(prefix)), "")


def _summarize(title: str, found: Sequence[Definition]) -> str:
    width = 3 if any(each.since for each in found) else 2
    rows = ((f"`{each.signature}`", each.paragraphs[0], each.since)[:width] for each in found)
    return table((title, "description", "since")[:width], rows)


def _describe(title: str, found: Sequence[Definition]) -> str:
    """Return a table of the first paragraphs, followed by a list of the others."""
    details = "\n".join(line for each in found for line in _list_details(each))
    return f"{_summarize(title, found)}\n\n{details}".rstrip()


def _describe_members(owner: str, members: Sequence[Definition]) -> str:
    prefix = f"{ARGUMENTS[owner]}." if owner in ARGUMENTS else ""
    return _describe("attribute", [each._replace(name=prefix + each.name) for each in members])


def _list_details(found: Definition) -> Iterator[str]:
    paragraphs = [text for text in found.paragraphs[1:] if not text.startswith((OBJECT, VECTORIZED))]
    arguments = parse_section(found.docstring)
    if paragraphs or arguments:
        yield _wrap(f"* `{found.name}`: {' '.join(paragraphs)}", "  ")
    for name, text in arguments.items():
        yield _wrap(f"  * `{name}`: {text}", "    ")


def _wrap(text: str, indent: str = "") -> str:
    return textwrap.fill(text, 140, subsequent_indent=indent, break_on_hyphens=False)
