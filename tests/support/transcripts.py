"""Scenarios as text: commands, `----`, and their output."""

from collections.abc import Callable, Sequence
from difflib import unified_diff
from pathlib import Path
from typing import NamedTuple

SCENARIOS = Path(__file__).parents[1] / "scenarios"

#: Executes one command line, and returns its output lines.
Interpreter = Callable[[str], Sequence[str]]


class Block(NamedTuple):
    """Commands and their transcript, with the comments before them."""

    comments: tuple[str, ...]
    commands: tuple[str, ...]
    transcript: tuple[str, ...]

    def text(self) -> str:
        return "\n".join((*self.comments, *self.commands, "----", *self.transcript))


def blocks_of(text: str) -> list[Block]:
    """Return the blocks of a file. An empty line ends each."""
    blocks = []
    for part in text.strip().split("\n\n"):
        above, rule, below = part.partition("\n----")
        assert rule, f"no ---- in:\n{part}"
        lines = above.splitlines()
        comments = tuple(line for line in lines if line.startswith("#"))
        commands = tuple(line for line in lines if not line.startswith("#"))
        blocks.append(Block(comments, commands, tuple(below.strip("\n").splitlines())))
    return blocks


def scenario_files(room: str) -> list[Path]:
    """Return the scenarios of a package, sorted. There has to be at least one."""
    found = sorted((SCENARIOS / room).glob("*.txt"))
    assert found, f"no scenarios in {SCENARIOS / room}"
    return found


def play(path: Path, interpreter: Interpreter, *, rewrite: bool) -> None:
    """Run every command of the file, and compare the output with the transcript, or rewrite it."""
    played = []
    for block in blocks_of(path.read_text()):
        lines: list[str] = []
        for command in block.commands:
            lines += interpreter(command)
        played.append(block._replace(transcript=tuple(lines)))
    text = "\n\n".join(block.text() for block in played) + "\n"
    if rewrite:
        path.write_text(text)
    lines = unified_diff(path.read_text().splitlines(), text.splitlines(), "transcript", "output", lineterm="")
    difference = "\n".join(lines)
    assert not difference, f"{path.name}:\n{difference}"
