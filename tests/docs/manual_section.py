"""Types the sections of docs/operations on machines, and finds the commands that a file of tests types."""

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from docs.manual import ON_HOSTS, ROOT, DocCommand, DocFile, read_page
from fleet.manual_machine import ManualMachine

FOLDER = ROOT / "docs/operations"
#: The only text that is replaced in a command.
EXAMPLE_TOKEN = "SWMTKN-1-..."


def read_marked_commands(page: str) -> list[DocCommand]:
    """Return the commands of a page that are marked `root` or `another-machine`."""
    return [step for step in read_page(FOLDER / page) if isinstance(step, DocCommand) and step.reason in ON_HOSTS]


class ManualSection:
    """The marked commands below one heading. A test names a command by its beginning, and the page supplies the rest.

    A context: on exit, each command must have been typed, for the first time in the order of the page.

    Args:
        page: Name of a file in docs/operations.
        heading: Text of a heading of any level. The section ends at the next heading.
    """

    def __init__(self, page: str, heading: str) -> None:
        self._page, self._heading = page, heading
        self.commands = [command for command in read_marked_commands(page) if command.heading == heading]
        assert self.commands, f"{page} has no marked command below '{heading}'"
        self._typed: list[DocCommand] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure is None:
            typed, wanted = ([one.text for one in dict.fromkeys(each)] for each in (self._typed, self.commands))
            assert typed == wanted, f"{self._page}, '{self._heading}': typed {typed}, the page has {wanted}"

    def find(self, beginning: str) -> DocCommand:
        """Return the only command that begins with this text."""
        found = {command for command in self.commands if command.text.startswith(beginning)}
        assert len(found) == 1, f"{self._page}, '{self._heading}': {len(found)} commands begin with `{beginning}`"
        return found.pop()

    def save_files(self, machine: ManualMachine) -> None:
        """Write the files that the section shows into the current directory of a machine."""
        for step in read_page(FOLDER / self._page):
            if isinstance(step, DocFile) and step.heading == self._heading:
                machine.save(step)

    async def type(self, machine: ManualMachine, beginning: str, *, token: str = EXAMPLE_TOKEN, text: str = "") -> str:
        """Type a command with this join token and with `text` as its input, and return its output."""
        command = self.find(beginning)
        self._typed.append(command)
        return await machine.type(command._replace(text=command.text.replace(EXAMPLE_TOKEN, token)), text)

    def type_in_second_terminal(self, machine: ManualMachine, beginning: str) -> None:
        """Start a command that stays in the foreground."""
        command = self.find(beginning)
        self._typed.append(command)
        machine.type_in_second_terminal(command.text)

    async def type_all(self, machine: ManualMachine, *, text: str = "") -> list[str]:
        """Type all commands on one machine, each with `text` as its input, and return their outputs."""
        self._typed += self.commands
        return [await machine.type(command, text) for command in self.commands]


def find_typed_commands(tests: Path) -> Iterator[tuple[str, DocCommand]]:
    """Return (page, command) for what the tests of a file type inside `with ManualSection(...) as NAME`.

    The page, the heading and the beginnings of the commands have to be literals.
    """
    functions = [node for node in ast.parse(tests.read_text()).body if getattr(node, "name", "").startswith("test_")]
    for node in (node for function in functions for node in ast.walk(function)):
        match node:
            case ast.With(items=[ast.withitem(ast.Call(ast.Name("ManualSection"), arguments), ast.Name(name))]):
                page, heading = map(ast.literal_eval, arguments)
                yield from ((page, one) for one in _find_in_block(node, name, ManualSection(page, heading)))


def _find_in_block(block: ast.With, name: str, section: ManualSection) -> Iterator[DocCommand]:
    for node in ast.walk(block):
        match node:
            case ast.Call(ast.Attribute(ast.Name(owner), "type_all")) if owner == name:
                yield from section.commands
            case ast.Call(ast.Attribute(ast.Name(owner), "type" | "type_in_second_terminal"), [_, beginning]):
                if owner == name:
                    yield section.find(ast.literal_eval(beginning))
