"""Which commits are installed, and the errors if that fails."""

import sys
from pathlib import Path

import pytest

from swarmlab.api import StateError
from swarmlab.laboratory.experiment.execution import versions
from swarmlab.laboratory.experiment.execution.versions import _needs_installation, _run_installer


def test_the_reason_is_shown_though_many_lines_follow() -> None:
    program = "raise SystemExit('no compiler' + 9 * '\\nnote: see above')"
    with pytest.raises(StateError, match="v1 cannot be installed:\nno compiler"):
        _run_installer([sys.executable, "-c", program], "v1")


_MINE = '[project]\nname = "my-rules"\n'
_PACKAGE = f"{_MINE}[build-system]\n"


@pytest.mark.parametrize(
    ("text", "beside_working_copy", "beside_commit"),
    [
        ("[tool.ruff]", False, False),
        (_MINE, False, False),
        (_PACKAGE, False, True),
        (f"{_PACKAGE}[tool.poetry]\npackage-mode = false", False, False),
        (f"{_PACKAGE}[tool.uv]\npackage = false", False, False),
        (f"{_PACKAGE}[project.entry-points.swarmlab]", True, True),
        ("[build-system]\n[tool.poetry.plugins.swarmlab]", True, True),
        (_PACKAGE.replace("my-rules", "swarmlab"), True, True),
    ],
)
def test_only_a_needed_package_is_installed(
    tmp_path: Path, text: str, beside_working_copy: bool, beside_commit: bool
) -> None:
    (tmp_path / "pyproject.toml").write_text(text)
    assert [_needs_installation(tmp_path, "v1", one) for one in (tmp_path, None)] == [
        beside_working_copy,
        beside_commit,
    ]


def test_a_commit_is_installed_if_the_working_copy_is_under_another_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "pyproject.toml").write_text(_PACKAGE)
    (info := tmp_path / "renamed-1.dist-info").mkdir()
    (info / "direct_url.json").write_text(f'{{"url": "{(tmp_path / "my rules").as_uri()}"}}')
    monkeypatch.syspath_prepend(tmp_path)
    assert _needs_installation(tmp_path, "v1", tmp_path / "my rules")


def test_a_damaged_project_is_named(tmp_path: Path) -> None:
    (tmp_path / "pyproject.toml").write_text("[project\n")
    with pytest.raises(StateError, match=r"its pyproject\.toml is not TOML: .*line 1"):
        _needs_installation(tmp_path, "v1", tmp_path)


def test_another_python_at_the_same_path_gets_another_environment(tmp_path, monkeypatch):
    monkeypatch.setattr(versions, "_install", lambda tree, venv, ref: venv.mkdir())
    first = versions._find_environment(tmp_path / "tree", "main", print)
    assert versions._find_environment(tmp_path / "tree", "main", print) == first
    monkeypatch.setattr(sys, "version", "3.99.0")
    assert versions._find_environment(tmp_path / "tree", "main", print) != first
