"""How the Ray backend starts Ray and reports its errors, with a fake of the package."""

import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from support.command_line import run_command

from swarmlab.cli.exit_codes import Exit
from swarmlab.laboratory.experiment.execution.backends import RayBackend


class FakeRayError(Exception):
    pass


class FakeRayTaskError(FakeRayError):
    pass


@pytest.fixture
def ray(monkeypatch: pytest.MonkeyPatch) -> Mock:
    fake = Mock(exceptions=SimpleNamespace(RayError=FakeRayError, RayTaskError=FakeRayTaskError))
    fake.wait = lambda pending, **_: (pending[:1], pending[1:])
    monkeypatch.setitem(sys.modules, "ray", fake)
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    return fake


def test_without_an_address_a_new_cluster_starts(ray: Mock) -> None:
    RayBackend(3)
    assert {"address": "local", "num_cpus": 3}.items() <= ray.init.call_args.kwargs.items()


def test_without_ray_the_error_names_the_python_that_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "ray", None)
    result = run_command(["ab", "--candidate", "binpack", "--backend", "ray"])
    assert result.code == Exit.REFUSED
    assert "run 'pip install ray' in an environment of Python 3.14" in result.err


def test_a_failed_connection_is_no_verdict(ray: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAY_ADDRESS", "head:6379")
    ray.init.side_effect = RuntimeError("a token\nis missing")
    result = run_command(["ab", "--candidate", "binpack", "--backend", "ray"])
    assert result.code == Exit.INVALID
    assert "cannot connect to Ray at head:6379: a token is missing" in result.err


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        (FakeRayTaskError("ray::_run_in() (pid=7)\n  File 'a.py'\nKeyError: 'rack'\n"), "KeyError: 'rack'"),
        (FakeRayError("The worker died.\nSee its log."), "The worker died."),
        (FakeRayError(), "FakeRayError"),
    ],
)
def test_a_failed_task_names_its_cause(ray: Mock, error: Exception, cause: str) -> None:
    ray.get.side_effect = error
    failed = RayBackend(1).take_result(Mock())
    assert failed.error == f"Ray: {cause}"
