"""An installation gets OR-Tools on each platform that has a wheel of it."""

import tomllib
from importlib.util import find_spec
from pathlib import Path

import pytest
from packaging.requirements import Requirement

PROJECT = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]


def list_solver_versions(**environment):
    """Return the requirements for OR-Tools that apply. Missing variables are those of this interpreter."""
    requirements = [each for each in map(Requirement, PROJECT["dependencies"]) if each.name == "ortools"]
    return [str(each.specifier) for each in requirements if each.marker.evaluate(environment)]


@pytest.mark.parametrize(
    ("python", "system", "machine", "wanted"),
    [
        ("3.14", "linux", "x86_64", [">=9.15"]),
        ("3.14", "linux", "aarch64", [">=9.15"]),
        ("3.14", "darwin", "arm64", [">=9.15"]),
        ("3.15", "linux", "x86_64", [">=10.0.0rc1"]),
        ("3.15", "darwin", "x86_64", [">=10.0.0rc1"]),
        ("3.15", "darwin", "arm64", [">=10.0.0rc1"]),
        ("3.15", "linux", "aarch64", []),
    ],
)
def test_only_a_platform_without_a_wheel_lacks_the_solver(python, system, machine, wanted):
    assert list_solver_versions(python_version=python, sys_platform=system, platform_machine=machine) == wanted


def test_this_environment_has_the_solver_if_it_is_required():
    """Otherwise its tests would be skipped."""
    assert find_spec("ortools") is not None or list_solver_versions() == []
