"""Built-in strategies beside their strongest rivals, by the published metrics."""

from types import SimpleNamespace

import pytest
from measure_rivals import CONTESTS, EQUAL, IMBALANCE, SERVICES, SIZES, UNEQUAL, format_rows, measure

from swarmlab.cli.main import main
from swarmlab.laboratory.ab.advice import _suggest_objectives

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("needs_solver")]
SEEDS = (11, 12)
ARRIVALS = f"poisson:rate=1/s,tasks=30,lifetime=exponential:1m,{SIZES}"


@pytest.mark.parametrize("cluster", [EQUAL, UNEQUAL])
@pytest.mark.parametrize("workload", [SERVICES, f"services:count=24,replicas=1,{SIZES}"])
def test_optimal_balances_better_than_the_greedy_strategies(workload, cluster):
    names = "optimal", "optimal-moves", "spread", "least-allocated", "kube"
    own, moving, *rivals = (measure(workload, cluster, name, IMBALANCE, SEEDS) for name in names)
    assert own == pytest.approx(moving)
    assert own < 0.7 * min(rivals)


@pytest.mark.parametrize("strategy", ["optimal objective=pack", "lasting"])
def test_single_arrivals_take_no_more_nodes_than_under_first_fit(strategy):
    own, rival = (measure(ARRIVALS, UNEQUAL, name, ["nodes_used"], SEEDS) for name in (strategy, "first-fit"))
    assert own <= rival


def test_the_table_has_a_column_for_each_cluster():
    contest = CONTESTS[0]._replace(workload="services:count=1,replicas=6", strategies=["spread"])
    [row] = format_rows(contest, [1])
    equal, unequal = map(float, row.split("|")[3:5])
    assert equal == 0 < unequal


@pytest.mark.parametrize(
    ("flags", "hint"),
    [
        ("--baseline binpack --candidate optimal --metric packing", "use --candidate-set objective=pack."),
        ("--baseline optimal --candidate binpack", "for dense packing, use --baseline-set objective=pack."),
        ("--baseline least-allocated --candidate optimal", "use --candidate-set objective=load."),
        ("--baseline optimal --candidate least-allocated", "use --baseline-set objective=load."),
        ("--baseline binpack --candidate optimal", ""),
        ("--baseline optimal --candidate optimal --candidate-set objective=pack", ""),
        ("--baseline optimal --candidate optimal --candidate-set objective=load", ""),
    ],
)
def test_a_report_names_the_objective_for_its_metric(flags, hint, capsys, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    setting = f"--workload services:count=2,replicas=5 --cluster {UNEQUAL} --seeds 6 --jobs 1 --skip-estimates"
    main(f"ab {flags} {setting}".split())
    report = " ".join(capsys.readouterr().out.split())
    assert "optimal" in report
    assert hint in report
    assert ("minimizes the objective" in report) == bool(hint)


@pytest.mark.parametrize(("ref", "hints"), [("", 1), ("v0.8.0", 0)])
def test_an_arm_of_another_version_gets_no_hint(ref, hints):
    arm = SimpleNamespace(strategy="optimal", label="optimal", parameters={}, ref=ref)
    aim = SimpleNamespace(names=["nodes_used"])
    comparison = SimpleNamespace(effects=(), aim=aim, candidate="new", basis="", verdict="worse", by_baseline=())
    assert len(list(_suggest_objectives(comparison, {"new": arm}))) == hints
