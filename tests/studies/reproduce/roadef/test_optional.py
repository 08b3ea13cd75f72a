"""The solver is an optional part: only its benchmark imports it, and its commands name the extra that they need."""

import ast
import sys
from pathlib import Path

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main

ROOT = Path(__file__).resolve().parents[4]


def test_only_its_benchmark_imports_the_solver() -> None:
    found = set()
    for folder in ("swarmlab", "strategies", "plugins"):
        for path in (ROOT / folder).rglob("*.py"):
            text = path.read_text()
            if path.parent.name == "roadef" or "swarmlab.studies.reproduce.roadef" not in text:
                continue
            for node in ast.walk(ast.parse(text)):
                names = [node.module or ""] if isinstance(node, ast.ImportFrom) else []
                names += [alias.name for alias in node.names] if isinstance(node, ast.Import | ast.ImportFrom) else []
                if any(f"{name}.".startswith("swarmlab.studies.reproduce.roadef.") for name in names):
                    found.add(path.relative_to(ROOT).as_posix())
    assert found == {"swarmlab/studies/reproduce/roadef_runs.py"}


@pytest.mark.parametrize("command", ["bench roadef --scaling", "bench roadef --all", "reproduce roadef"])
def test_commands_name_the_missing_extra(
    command: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in [name for name in sys.modules if name.startswith("swarmlab.studies.reproduce.roadef")]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "numba", None)
    assert main(command.split()) == Exit.REFUSED
    assert capsys.readouterr().err == (
        "Error: machine reassignment needs numba, which is not installed: pip install numba\n"
    )
