"""Blank lines cost linear time. With quadratic time, these tests run into their timeout."""

import ast
import importlib
import random
import re
from collections.abc import Iterator
from pathlib import Path
from re import _parser  # type: ignore[attr-defined]
from typing import Any

import swarmlab
from swarmlab.laboratory.traces.sources import open_trace

ROOT = Path(swarmlab.__file__).parent
LINES = 250_000
#: This module parses the command line.
NO_READER = "sources.py"


def find_patterns() -> Iterator[tuple[re.Pattern[str], bool]]:
    """Yield each constant pattern of the readers, and whether it is tried at every position."""
    for file in sorted([*ROOT.glob("laboratory/traces/**/*.py"), *ROOT.glob("formats/**/*.py")]):
        source = file.read_text()
        if "import re\n" not in source or file.name == NO_READER:
            continue
        module = importlib.import_module(".".join(file.relative_to(ROOT.parent).with_suffix("").parts))
        for name, value in vars(module).items():
            for pattern in value if isinstance(value, tuple) else [value]:
                if isinstance(pattern, re.Pattern) and isinstance(pattern.pattern, str):
                    yield pattern, bool(re.search(rf"\b{name}\.(search|find|sub|split)", source))
        for node in ast.walk(ast.parse(source)):
            match node:
                case ast.Call(ast.Attribute(ast.Name("re"), use), [ast.Constant(str(text)), *_]) if use != "compile":
                    yield re.compile(text, re.MULTILINE), not use.endswith("match")


def draw_pieces(items: Any, rng: random.Random) -> Iterator[str]:
    """Yield the characters of a text like those that a parsed pattern matches, and "" where it repeats white space."""
    for code, value in items:
        match str(code):
            case "LITERAL":
                yield chr(value)
            case "RANGE":
                yield chr(value[0])
            case "CATEGORY":
                yield " " if str(value) in ("CATEGORY_SPACE", "CATEGORY_NOT_WORD") else "1"
            case "ANY" | "NOT_LITERAL" | "NEGATE":
                yield "a"
            case "IN":
                yield from draw_pieces(value[:1], rng)
            case "BRANCH":
                yield from draw_pieces(rng.choice(value[1]), rng)
            case "SUBPATTERN":
                yield from draw_pieces(value[-1], rng)
            case "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
                least, _, inner = value
                if re.search("SPACE|NOT_|NEGATE|ANY", str(inner)):
                    yield ""
                for _ in range(least or rng.randrange(2)):
                    yield from draw_pieces(inner, rng)


def draw_starts(pattern: re.Pattern[str], rng: random.Random) -> list[str]:
    pieces = list(draw_pieces(_parser.parse(pattern.pattern, pattern.flags), rng))
    return ["".join(pieces[:place]) for place, piece in enumerate(pieces) if not piece]


def test_no_pattern_backtracks_over_blank_lines() -> None:
    patterns = dict.fromkeys(find_patterns())
    assert len(patterns) > 150
    for pattern, is_searched in patterns:
        rng = random.Random(ascii(pattern.pattern))
        for start in dict.fromkeys(["", *draw_starts(pattern, rng)]):
            text = start + rng.choice(["\n", "\r\n", " \n", "\t\n"]) * LINES + "q~"
            (pattern.search if is_searched else pattern.fullmatch)(text)


def test_a_list_may_end_with_blank_lines(tmp_path: Path) -> None:
    (tmp_path / "list").write_text("300\n400\n" + "\n" * LINES)
    assert open_trace(str(tmp_path / "list")).lifetime.tolist() == [300e9, 400e9]
