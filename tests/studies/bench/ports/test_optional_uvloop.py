"""uvloop is optional: the commands that need it name the extra that has it."""

import sys

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main


@pytest.mark.parametrize("command", ["bench requests", "bench requests --hosts", "bench decisions"])
def test_commands_name_the_missing_extra(
    command: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "uvloop", None)
    assert main(command.split()) == Exit.REFUSED
    assert capsys.readouterr().err == (
        "Error: this benchmark needs uvloop, which is not installed: pip install uvloop\n"
    )
