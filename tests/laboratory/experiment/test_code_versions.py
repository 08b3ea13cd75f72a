"""Runs in the process of another version; here it is the same version."""

import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarmlab.api import StateError, SwarmlabError
from swarmlab.laboratory.experiment.execution import versions
from swarmlab.laboratory.experiment.runs import FailedRun, Run
from swarmlab.laboratory.experiment.simulate import simulate

RUN = Run(workload="poisson:rate=1/s,tasks=4", cluster="3x4cpu/8GiB", strategy="spread")


def test_another_version_runs_the_same_simulation(monkeypatch):
    monkeypatch.setattr(versions, "_processes", {})
    assert versions.simulate_in(sys.executable, RUN).log_sha256 == simulate(RUN).log_sha256
    failed = versions.simulate_in(sys.executable, replace(RUN, strategy="none"))
    assert (type(failed), failed.status) == (FailedRun, "refused")
    assert "none" in failed.error
    monkeypatch.setattr(
        "swarmlab.framework.process.function_process.json.dumps", lambda *_, **__: "}"
    )  # It ends the process.
    with pytest.raises(SwarmlabError, match="the process of the other version ended with exit code 1"):
        versions.simulate_in(sys.executable, RUN)


#: A build backend without requirements, so that the test needs no registry.
BACKEND = """
import importlib.util, zipfile

def build_wheel(folder, *_, **__):
    assert importlib.util.find_spec("old_tool") is None, "the build sees a shared library"
    with zipfile.ZipFile(f"{folder}/mine-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("mine.py", "import old_tool")
        wheel.writestr("mine-1.dist-info/METADATA", "Metadata-Version: 2.1\\nName: mine\\nVersion: 1\\n")
        wheel.writestr("mine-1.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        wheel.writestr("mine-1.dist-info/RECORD", "")
    return "mine-1-py3-none-any.whl"
"""


def _project(folder: Path, backend: str) -> Path:
    (folder / "backend.py").write_text(backend)
    (folder / "pyproject.toml").write_text('[build-system]\nrequires=[]\nbuild-backend="backend"\nbackend-path=["."]\n')
    return folder


@pytest.mark.long
def test_shared_libraries_are_there_for_the_runs_but_not_for_the_build(tmp_path, monkeypatch):
    shared = tmp_path / "shared"
    shared.mkdir()
    (shared / "old_tool.py").touch()
    monkeypatch.setattr(versions.site, "getsitepackages", lambda: [str(shared)])
    versions._install(_project(tmp_path, BACKEND), tmp_path / "venv", "HEAD")
    subprocess.run([tmp_path / "venv/bin/python", "-c", "import mine"], check=True)


@pytest.mark.long
def test_a_failed_installation_names_its_cause(tmp_path):
    project = _project(tmp_path, "def build_wheel(*_, **__): raise ValueError('invalid license')")
    with pytest.raises(SwarmlabError, match=r"(?s)HEAD cannot be installed:.*ValueError: invalid license"):
        versions._install(project, tmp_path / "venv", "HEAD")


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that checks out a commit whose environment has that version of swarmlab."""
    project, venv = tmp_path / "project", tmp_path / "venv"
    project.mkdir()
    monkeypatch.chdir(project)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (project / "pyproject.toml").write_text('[project]\nname = "mine"\nentry-points.swarmlab.mine = "mine"\n')
    for words in "init -q", "add .", "-c user.name=a -c user.email=a@example.com commit -qm first":
        subprocess.run(["git", *words.split()], check=True)
    monkeypatch.setattr(versions, "_find_environment", lambda *_: venv)

    def install(version):
        record = venv / f"lib/python3/site-packages/swarmlab-{version}.dist-info"
        record.mkdir(parents=True)
        (record / "METADATA").write_text(f"Name: swarmlab\nVersion: {version}\n")
        (record.parent / "swarmlab").mkdir()
        return versions.check_out("HEAD", print)

    return install


@pytest.mark.parametrize("version", ["0.9.0", "0.11.0"])
def test_a_commit_with_a_swarmlab_before_0_12_is_refused(install, version):
    with pytest.raises(StateError, match=f"HEAD needs swarmlab {version}, wanted: a commit with 0.12 or later"):
        install(version)


@pytest.mark.parametrize("version", ["0.12.0", "0.100.0", "1.0.0"])
def test_a_commit_with_a_later_swarmlab_is_an_arm(install, version):
    assert install(version).has_swarmlab
