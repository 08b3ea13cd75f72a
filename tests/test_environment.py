"""A test sees nothing of the shell that has started pytest."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.suite.environment import installer_environment

TESTS = """
import os, pathlib, pytest
from support.suite.environment import installer_environment

@pytest.mark.docker
def test_with_an_engine():
    assert os.environ["DOCKER_HOST"].endswith("of-the-user")

def test_without():
    seen = {name for name, value in os.environ.items() if "of-the-user" in value}
    assert seen == {"SWARMLAB_DATA", "SWARMLAB_TEST_ENGINE", "SWARMLAB_TEST_INSTALLER_HOME"}
    assert list(pathlib.Path.home().iterdir()) == []
    assert installer_environment()["HOME"].endswith("of-the-user")
"""
NAMES = "HOME", "SWARMLAB_SOCKET", "SWARMLAB_DATA", "DOCKER_HOST", "DOCKER_CONFIG", "KUBECONFIG", "XDG_RUNTIME_DIR"


@pytest.mark.slow
@pytest.mark.parametrize("workers", [0, 1])
def test_only_the_settings_of_the_tests_are_inherited(workers, tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("SWARMLAB_")}
    environment |= dict.fromkeys(NAMES, f"{tmp_path}/of-the-user")
    environment |= {"PYTEST_ADDOPTS": "--ignore=of-the-user", "PYTHONPATH": str(Path(__file__).parent)}
    command = [sys.executable, "-m", "pytest", "-p", "conftest", f"-n{workers}"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert "2 passed" in done.stdout, done.stdout + done.stderr


def test_installers_also_find_their_home_outside_of_pytest(monkeypatch):
    monkeypatch.delenv("SWARMLAB_TEST_INSTALLER_HOME")
    assert installer_environment()["HOME"] == str(Path.home())
