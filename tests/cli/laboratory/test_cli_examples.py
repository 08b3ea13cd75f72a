"""`demo examples` writes the examples of the manual, also from a wheel."""

import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from support.command_line import run_command

ROOT = Path(__file__).parents[3]
#: Files that only the checks of JavaScript read.
FOR_CHECKS = (".d.ts", "biome.jsonc", "tsconfig.json")


def files_in(folder):
    paths = (path for path in folder.rglob("*") if path.is_file() and "__pycache__" not in path.parts)
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths}


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_missing_example_names_the_command_that_writes_it():
    words = ["sim", "run", "--scenario", "examples/scenarios/rejoin.yml"]
    assert "'swarmlab demo examples'" in run_command(words).err
    assert "demo examples" not in run_command(["sim", "run", "--scenario", "my-examples/rejoin.yml"]).err
    assert run_command(["demo", "examples"]).code == 0
    assert files_in(Path("examples")) == files_in(ROOT / "examples")
    assert run_command(words).code == 0


def test_a_changed_example_stays():
    Path("mine").mkdir()
    Path("mine/web.yml").write_text("mine")
    result = run_command(["demo", "examples", "mine"])
    assert (result.code, Path("mine/web.yml").read_text()) == (0, "mine")
    assert result.err == "Note: mine/web.yml differs from the example of this version, and was not overwritten\n"
    assert Path("mine/rollout.yml").exists()


def test_a_file_is_no_folder_for_the_examples():
    Path("examples").write_text("mine")
    result = run_command(["demo", "examples"])
    assert (result.code, Path("examples").read_text()) == (9, "mine")
    assert "examples: File exists, wanted: a directory" in result.err


@pytest.mark.parametrize(
    ("name", "package"),
    [
        ("docker-compose.monitoring.yml", "cli/laboratory/repository"),
        ("examples/scenarios/rejoin.yml", "sim/scenarios"),
    ],
)
def test_the_copy_in_the_package_is_current(name, package):
    assert (ROOT / "swarmlab" / package / Path(name).name).read_text() == (ROOT / name).read_text()


def test_the_wheel_has_the_examples_and_each_file_of_the_package():
    source = Path("source")
    for name in ("swarmlab", "strategies", "plugins", "examples", "grafana", "docs"):
        shutil.copytree(ROOT / name, source / name, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE", "docker-compose.monitoring.yml"):
        shutil.copy(ROOT / name, source)
    build = "from setuptools import build_meta; build_meta.build_wheel('..')"
    subprocess.run([sys.executable, "-c", build], cwd=source, check=True, capture_output=True)
    with zipfile.ZipFile(next(Path().glob("*.whl"))) as wheel:
        wheel.extractall("installed")
    assert not [path for path in source.rglob("*") if path.is_symlink()], "a ZIP archive would lose them"
    for name in ("examples", "grafana/dashboards", "grafana/prometheus", "grafana/provisioning"):
        assert files_in(Path("installed/swarmlab/cli/laboratory/repository", name)) == files_in(ROOT / name)
    pages = {name for name in files_in(ROOT / "docs") if name.endswith(".md")}
    assert pages <= files_in(Path("installed/swarmlab/cli/laboratory/repository/docs")).keys()
    # -S hides the clone.
    shown = subprocess.check_output([sys.executable, "-BSm", "swarmlab", "help", "workloads"], cwd="installed")
    assert shown.startswith(b"# ")
    missing = files_in(source / "swarmlab").keys() - files_in(Path("installed/swarmlab")).keys()
    assert sorted(name for name in missing if not name.endswith(FOR_CHECKS)) == []
