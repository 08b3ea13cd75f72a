"""A calibration gives each arm its own side of the recorded pairs."""

import pytest

from swarmlab.laboratory.ab.calibration import _RecordedBackend
from swarmlab.laboratory.experiment.execution.backends import RunJob
from swarmlab.laboratory.experiment.runs import Run, RunResult


def a_result(moves):
    return RunResult(run=Run(workload="", strategy=""), metrics={"moves": moves}, log_sha256="")


@pytest.mark.parametrize(
    ("arm", "worsened", "wanted"),
    [("baseline", "moves", [1, 3]), ("candidate", "", [2, 4]), ("candidate", "moves", [20, 40])],
)
def test_each_seed_gets_its_pair_and_only_the_candidate_is_worsened(arm, worsened, wanted):
    backend = _RecordedBackend([(a_result(1), a_result(2)), (a_result(3), a_result(4))], worsened, factor=10)
    jobs = [RunJob(arm=arm, run=Run(workload="", strategy="", seed=seed)) for seed in (1, 2)]
    assert [backend.take_result(job).metrics["moves"] for job in jobs] == wanted
