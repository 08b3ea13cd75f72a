"""Output in an encoding that lacks letters."""

import os
import subprocess
from pathlib import Path

import pytest
from command_line import SWARMLAB


@pytest.mark.parametrize(("encoding", "shown"), [("ascii", b"z\\xfcrich"), ("utf-8", "zürich".encode())])
def test_a_missing_letter_is_replaced(tmp_path: Path, encoding: str, shown: bytes) -> None:
    file = tmp_path / "tasks.csv"
    file.write_text("name,arrival,lifetime,cpus\nzürich,0,5,2\n", encoding="utf-8")
    environment = {**os.environ, "PYTHONIOENCODING": encoding}
    done = subprocess.run([*SWARMLAB, "trace", "info", str(file)], env=environment, capture_output=True, check=True)
    assert shown in done.stdout
