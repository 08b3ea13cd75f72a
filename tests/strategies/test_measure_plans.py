"""The script behind the figures on the quality of plans works on small cases, and refuses wrong placements."""

import json
import re

import measure_plans
import pytest
from measure_plans import PlacementInstance, check_placement


@pytest.fixture(autouse=True)
def one_seed(monkeypatch):
    monkeypatch.setattr(measure_plans, "SEEDS", (0,))


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    return tmp_path


@pytest.mark.long
def test_packing_lies_between_the_bound_and_binpack(capsys):
    measure_plans.measure_packing(40, apart=True)
    *_, optimal, binpack, bound = map(int, re.findall(r"\d+", capsys.readouterr().out))
    assert 24 <= bound <= optimal <= binpack


def test_rebalance_narrows_the_gap(capsys):
    measure_plans.measure_balance((8,))
    before, after, *_ = map(float, re.findall(r"gap (\S+)", capsys.readouterr().out))
    assert after < before / 2


def test_the_third_dimension_of_vectorpack_counts(folder, monkeypatch, capsys):
    monkeypatch.setattr(measure_plans, "VECTORPACK", {("New", 3): "1"})
    (folder / "vectorpack/New/unpacked").mkdir(parents=True)
    (folder / "vectorpack/New/unpacked/class1_3_3_0.vbp").write_text("3\n10 10 10\n2\n1 1 6 2\n1 1 0 1\n")
    measure_plans.measure_vectorpack()
    assert capsys.readouterr().out == "1 instances: optimal 2 nodes, binpack 2\n"


def test_the_goal_makes_a_flow_local(folder, capsys):
    size = {"RequestCPU": 0.001, "RequestMem": 0.001}
    data = {
        "MachineList": [{"TotalCPU": 0.01, "TotalMem": 0.01}] * 2,
        "ServiceList": [{"Service": name, "ContainerList": [name], **size} for name in ("web", "db")],
        "TrafficList": [{"Service1": "web", "Service2": "db", "Traffic": 0.5}],
    }
    (folder / "affinity").mkdir()
    (folder / "affinity/M3.json").write_text(json.dumps(data))
    measure_plans.measure_traffic()
    assert re.findall(r"(\S+) %", capsys.readouterr().out) == ["0.0", "100.0"]


@pytest.mark.parametrize("case", ["vectorpack", "traffic"])
def test_missing_data_is_named(case, folder):
    with pytest.raises(SystemExit, match=f"NOT MEASURED: {re.escape(str(folder))}"):
        measure_plans.CASES[case]()


@pytest.mark.parametrize(
    ("nodes", "fault"), [((0, 1), "2 of 3 tasks"), ((0, 0, 1), "0 is overfull"), ((0, 1, 1), "1 breaks an anti")]
)
def test_a_wrong_placement_is_refused(nodes, fault):
    instance = PlacementInstance([(10, 10)] * 2, [(1, 6), (1, 1)], [2, 1], avoids={1: 0})
    with pytest.raises(AssertionError, match=fault):
        check_placement(instance, dict(zip([(0, 1), (0, 2), (1, 1)], nodes, strict=False)))
