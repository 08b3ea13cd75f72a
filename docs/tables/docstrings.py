"""Reads signatures, docstrings and `#:` comments from the source code."""

import ast
import importlib
import inspect
import re
from collections.abc import Iterator
from functools import cache
from typing import NamedTuple

_SINCE = re.compile(r" ?Since (?:plugin )?((?:API|swarmlab) \d+\.\d+)\.")
_SECTION = re.compile(r"^(Args|Returns|Raises):\n((?:    .*\n?)+)", re.MULTILINE)


class Definition(NamedTuple):
    """A class, function, attribute or constant."""

    name: str
    module: str
    node: ast.stmt
    #: Its docstring, or the `#:` comment above it.
    docstring: str

    @property
    def paragraphs(self) -> list[str]:
        """Its description without sections such as `Args:`. Raises ValueError if there is none."""
        parts = (_SINCE.sub("", " ".join(part.split())) for part in _SECTION.sub("", self.docstring).split("\n\n"))
        if not (paragraphs := [part.strip() for part in parts if part]):
            raise ValueError(
                f"{self.name} ({self.module}, line {self.node.lineno}) is undocumented; "
                "wanted a docstring, or a `#:` comment above it"
            )
        return paragraphs

    @property
    def since(self) -> str:
        """The version in its sentence "Since plugin API 1.2.", or an empty string."""
        found = _SINCE.search(" ".join(self.docstring.split()))
        return found[1] if found else ""

    @property
    def signature(self) -> str:
        """Its name, followed by the arguments and their defaults if it is a function."""
        node = self.node
        if not isinstance(node, ast.FunctionDef) or any("property" in ast.unparse(one) for one in node.decorator_list):
            return self.name
        for argument in ast.walk(node.args):
            if isinstance(argument, ast.arg):
                argument.annotation = None
        arguments = ast.unparse(node.args).replace("'", '"')
        if node.col_offset:
            arguments = re.sub(r"^(self|cls)\b(, )?", "", arguments)
        return f"{self.name}({arguments})"

    def list_members(self) -> list[Definition]:
        """Return the public attributes and methods of a class in source order."""
        assert isinstance(self.node, ast.ClassDef)
        members: dict[str, Definition] = {}
        for member in _read_definitions(self.module, self.node.body):
            members.setdefault(member.name, member)  # A setter follows its property.
        return [member for name, member in members.items() if not name.startswith("_")]


def parse_section(docstring: str, title: str = "Args") -> dict[str, str]:
    """Return {name: description} of a section of a docstring."""
    section = dict(_SECTION.findall(docstring)).get(title, "")
    return {name: " ".join(text.split()) for name, text in re.findall(r"(?m)^    (\w+): (.*(?:\n {8}.*)*)", section)}


def find_definition(module: str, name: str) -> Definition:
    """Return the definition of a name that a module defines or imports."""
    tree = _parse_module(module)[0]
    for definition in _read_definitions(module, tree.body):
        if definition.name == name:
            return definition
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                if name == (alias.asname or alias.name):
                    return find_definition(node.module, alias.name)._replace(name=name)
                if alias.name == "*" and hasattr(importlib.import_module(node.module), name):
                    return find_definition(node.module, name)
    raise ValueError(f"{module} neither defines nor imports {name}")


@cache
def _parse_module(module: str) -> tuple[ast.Module, list[str]]:
    source = inspect.getsource(importlib.import_module(module))
    return ast.parse(source), source.splitlines()


def _read_definitions(module: str, body: list[ast.stmt]) -> Iterator[Definition]:
    lines = _parse_module(module)[1]
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.ClassDef):
            yield Definition(node.name, module, node, ast.get_docstring(node) or "")
        elif isinstance(node, ast.Assign | ast.AnnAssign | ast.TypeAlias):
            first = last = node.lineno - 1
            while lines[first - 1].lstrip().startswith("#:"):
                first -= 1
            comment = "\n".join(line.strip()[3:] for line in lines[first:last])
            for target in ast.walk(next(ast.iter_child_nodes(node))):  # The left side comes first.
                if isinstance(target, ast.Name):
                    yield Definition(target.id, module, node, comment)
