"""An arm whose commit has an environment of its own."""

import subprocess
import sys
from contextlib import closing

import pytest

from swarmlab import api
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.experiment.execution import versions


def test_another_interpreter_gives_the_same_result(monkeypatch):
    monkeypatch.setattr(versions, "_processes", {})
    result = run_workload("poisson:tasks=3,cpu=1", "2x2cpu/64GiB")
    other = versions.simulate_in(sys.executable, result.run)
    with closing(versions._processes[sys.executable]):
        assert other.log_sha256 == result.log_sha256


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
    with pytest.raises(api.StateError, match=f"HEAD needs swarmlab {version}, wanted: a commit with 0.12 or later"):
        install(version)


@pytest.mark.parametrize("version", ["0.12.0", "0.100.0", "1.0.0"])
def test_a_commit_with_a_later_swarmlab_is_an_arm(install, version):
    assert install(version).has_swarmlab
