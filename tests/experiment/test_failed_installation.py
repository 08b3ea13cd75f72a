"""Errors for a commit that cannot be installed."""

import sys
from pathlib import Path

import pytest

from swarmlab.api import StateError
from swarmlab.experiment.versions import _is_installable, _run_installer


def test_the_reason_is_shown_though_many_lines_follow() -> None:
    program = "raise SystemExit('no compiler' + 9 * '\\nnote: see above')"
    with pytest.raises(StateError, match="v1 cannot be installed:\nno compiler"):
        _run_installer([sys.executable, "-c", program], "v1")


@pytest.mark.parametrize("table", ["project", "build-system"])
def test_a_project_is_installed_unless_its_file_is_damaged(tmp_path: Path, table: str) -> None:
    (tmp_path / "pyproject.toml").write_text(f"[{table}]\n")
    assert _is_installable(tmp_path, "v1")
    (tmp_path / "pyproject.toml").write_text(f"[{table}\n")
    with pytest.raises(StateError, match=r"its pyproject\.toml is not TOML: .*line 1"):
        _is_installable(tmp_path, "v1")
