"""The time after which a solver counts as hung grows with its effort."""

import pytest
from swarmlab_strategies.optimal import solver_process
from swarmlab_strategies.optimal.solver_process import Solver, stop_idle_solvers

from swarmlab.plugin import SECOND, FunctionProcess, PluginError


@pytest.fixture(autouse=True)
def program(tmp_path, monkeypatch):
    file = tmp_path / "solver.py"
    file.write_text("import time\ndef solve(problem):\n    time.sleep(problem['sleep'])\n    return 'done'\n")
    monkeypatch.setattr(solver_process, "PROGRAM", file)
    yield
    stop_idle_solvers()


@pytest.mark.parametrize(("effort", "seconds"), [(0.1, 120), (50, 1500), (1e300, 2e6)])
def test_the_timeout_follows_the_effort(effort, seconds, monkeypatch):
    timeouts, call = [], FunctionProcess.call
    monkeypatch.setattr(FunctionProcess, "call", lambda *given: timeouts.append(given[2]) or call(*given))
    assert Solver("optimal", effort, 0, SECOND).solve({"sleep": 0}) == "done"
    assert timeouts == [seconds]


def test_a_hung_solver_is_ended_at_a_high_effort(monkeypatch):
    monkeypatch.setattr(solver_process, "MIN_TIMEOUT", 0.01)
    monkeypatch.setattr(solver_process, "SECONDS_PER_EFFORT", 0.002)
    with pytest.raises(PluginError, match=r"its solver gave no answer: nothing came for 0\.1 s"):
        Solver("optimal", 50, 0, SECOND).solve({"sleep": 600})
