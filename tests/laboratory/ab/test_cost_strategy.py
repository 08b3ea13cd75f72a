"""An A/B test whose only policy is a cost function runs the strategy that minimizes it."""

from pathlib import Path

import pytest
from laboratory.ab.gate_matrix import DISKS, HEAD, ON_HDD, RENT, SOFT_TERMS, SSD_FILTER
from laboratory.ab.test_regression_tests import pull_request  # noqa: F401 - a fixture

from swarmlab.laboratory.ab.cost_strategy import load_with_strategy, may_need_strategy
from swarmlab.laboratory.ab.existing_code import plan_existing_code
from swarmlab.laboratory.ab.planning import plan_experiment
from swarmlab.laboratory.ab.request import ArmChoices, TrialRequest
from swarmlab.laboratory.experiment.conditions import ExperimentInputs
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.runs import COST, Arm, CandidateLimits

MINE = ("./mine.py",)


def a_request(shared=(), baselines=(), candidates=(), **fields):
    inputs = ExperimentInputs(workload="disks.yml", limits=CandidateLimits(in_process=True))
    sides = ArmChoices(**dict(baselines)), ArmChoices(**dict(candidates))
    return TrialRequest([inputs], Arm(strategy="", **dict(shared)), *sides, **fields)


@pytest.mark.parametrize(
    ("shared", "candidates", "is_open"),
    [
        ({}, {}, False),
        ({"plugins": MINE}, {}, True),
        ({}, {"plugins": MINE}, True),
        ({"rebalance": "rebalance"}, {"plugins": MINE}, False),
        ({"queue": "fcfs"}, {"plugins": MINE}, False),
        ({"plugins": MINE}, {"strategies": ["binpack"]}, False),
        ({"plugins": MINE}, {"rebalancers": ["rebalance"]}, False),
        ({"plugins": MINE}, {"queues": ["fcfs"]}, False),
    ],
)
def test_only_plugins_without_a_named_policy_leave_the_strategy_open(shared, candidates, is_open):
    assert may_need_strategy(a_request(shared, candidates=candidates)) == is_open


def an_arm(*policies, ref=""):
    definitions = {COST: {"./mine.py": {}}} if "cost" in policies else {}
    return LoadedArm(Arm(strategy="spread", ref=ref), definitions=definitions, has_other_policy="score" in policies)


@pytest.mark.parametrize(
    ("arms", "strategies"),
    [
        ([an_arm(), an_arm()], []),
        ([an_arm(), an_arm("cost")], ["optimal"]),
        ([an_arm("cost"), an_arm("cost", "score")], []),
        ([an_arm("cost", ref="main"), an_arm("cost", "score")], ["optimal"]),
        ([an_arm("cost", "score", ref="main"), an_arm("cost")], []),
        ([an_arm(ref="main"), an_arm()], []),
    ],
)
def test_another_policy_keeps_the_default_strategy_unless_the_change_adds_it(arms, strategies):
    request, _ = load_with_strategy(a_request({"plugins": MINE}), lambda _: arms)
    assert list(request.baselines.strategies) == strategies


@pytest.mark.parametrize(
    ("given", "loaded"), [({"mine.a": "1"}, [["mine.a"]]), ({"mine.a": "1", "b": "2"}, [["mine.a"], ["mine.a", "b"]])]
)
def test_the_arms_are_loaded_again_only_for_the_parameters_of_a_strategy(given, loaded):
    keys = []

    def load(request):
        keys.extend(map(list, request.candidates.parameter_sets))
        return [an_arm()]

    load_with_strategy(a_request({"plugins": MINE}, candidates={"parameter_sets": (given,)}), load)
    assert keys == loaded


@pytest.mark.parametrize(("code", "strategy"), [(RENT, "optimal"), (SSD_FILTER, "spread")], ids=["cost", "filter"])
def test_the_selection_is_announced_and_one_arm_may_measure_the_objective(code, strategy, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(HEAD + code + ON_HDD)
    Path("disks.yml").write_text(DISKS)
    said = []
    [plan] = plan_experiment(a_request(candidates={"plugins": MINE}, metrics=["on_hdd"]), said.append).plans
    assert (plan.arms[0].strategy, plan.rules.named_metrics) == (strategy, ["on_hdd"])
    assert len(said) == (strategy == "optimal")


@pytest.mark.slow
def test_existing_code_without_costs_keeps_the_default_strategy(pull_request):  # noqa: F811
    pull_request({"mine.py": HEAD + SSD_FILTER, "disks.yml": DISKS}, '"ssd"', '"hdd"')
    Path("soft.py").write_text(HEAD + SOFT_TERMS)
    request = a_request({"plugins": (*MINE, "./soft.py")}, {"ref": "HEAD"}, allows_new=True)
    [plan] = plan_existing_code(request, plan_experiment(request, print)).experiment.plans
    assert [(arm.strategy, arm.plugins) for arm in plan.arms] == [("spread", MINE)] * 2
