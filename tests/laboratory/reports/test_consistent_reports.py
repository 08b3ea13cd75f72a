"""The verdict, the table and the notes of a report agree with each other, and with the values at the seeds."""

import numpy as np
import pytest
from laboratory.synthetic_runs import SyntheticBackend, a_plan
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab.laboratory.ab.comparison import ComparisonRules, UntestedCode, compare_arms
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.next_test import with_next_tests
from swarmlab.laboratory.ab.summary import describe_possible_loss, verdict_sentence
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.experiment.runs import Arm, name_arms
from swarmlab.laboratory.reports.overview import to_overview
from swarmlab.laboratory.reports.report_text import format_change, reader_notes

#: A metric that depends mostly on the seed, and its gain at each seed.
WAITS = np.array([40.0, 90, 150, 300, 2500, 60])
GAINS = np.array([0.6, 0.7, 0.65, 0.7, 0.68, 0.7])


def compare(old, new, **rules):
    """Compare one of three candidates. The arms are {metric: its values}, and have an equal CPU imbalance."""
    seeds = len(next(iter(old.values())))
    pairs = [
        tuple({"imbalance_cpu": 0.5} | {name: float(own[seed]) for name, own in arm.items()} for arm in (old, new))
        for seed in range(seeds)
    ]
    return compare_arms("new", pairs, seen=[seeds], planned=seeds, rules=ComparisonRules(**rules), candidates=3)


@pytest.mark.parametrize("metric", ["overloaded_time", "pending_seconds_p99", "unmet"])
def test_a_gain_at_each_seed_is_neither_the_same_nor_a_possible_loss(metric):
    found = compare({metric: WAITS}, {metric: WAITS * (1 - GAINS)})
    assert (found.verdict, found.basis, found.open_gains) == ("inconclusive", "undecided gain", (metric,))
    assert (found.open_losses, describe_possible_loss(found)) == ((), "")
    sentence = verdict_sentence(found, "old")
    assert sentence.startswith("new is not worse than old, and may be better: ")
    assert sentence.endswith(f"not statistically significant. More seeds can decide; try --seeds {found.seeds_needed}.")
    waits, gains = (np.resize(values, found.seeds_needed) for values in (WAITS, GAINS))
    assert compare({metric: waits}, {metric: waits * (1 - gains)}).verdict == "better"


def test_a_small_possible_gain_is_given_by_its_bound():
    found = compare({"imbalance_memory": [10] * 6}, {"imbalance_memory": [9.9, 9.98, 9.9, 9.98, 9.9, 9.98]})
    assert "and may be better: imbalance_memory by up to 1.2 %. More seeds" in verdict_sentence(found, "old")


def test_noise_in_a_guardrail_metric_fails_no_harmless_change():
    found = compare({"pending_seconds_p99": [10] * 6}, {"pending_seconds_p99": [9.9, 9.98, 9.9, 9.98, 9.9, 9.98]})
    assert (found.verdict, found.reason) == ("same", "not worse; may be better: pending_seconds_p99")
    assert verdict_sentence(found, "old") == (
        "new equals old in the objective, and may be better in pending_seconds_p99 by up to 1.2 %."
    )


def test_an_undecided_gain_blocks_no_proven_gain_and_no_threshold():
    old, new = {"overloaded_time": WAITS}, {"overloaded_time": WAITS * (1 - GAINS)}
    assert compare(old, new | {"imbalance_cpu": [0.1] * 6}).verdict == "better"
    assert compare(old | {"moves": [9] * 6}, new | {"moves": [0] * 6}).verdict == "better"
    assert compare(old, new, gates=(parse_gate("imbalance_cpu <= +1%"),)).verdict == "same"


def test_an_undecided_gain_at_a_price_may_be_worse():
    old, new = {"overloaded_time": WAITS, "moves": [0] * 6}, {"overloaded_time": WAITS * (1 - GAINS), "moves": [9] * 6}
    assert verdict_sentence(compare(old, new), "old").startswith("It is unclear whether new is better or worse")


def test_same_never_has_an_undecided_objective_or_a_relevant_mean_gain():
    rng, verdicts = np.random.default_rng(1), set()
    for _ in range(200):
        old = {name: rng.lognormal(3, 1, 6) for name in ("imbalance_memory", "overloaded_time", "moves", "restarts")}
        new = {name: own * (1 - rng.choice([0, 0, 0.002, 0.02, 0.7]) * rng.random(6)) for name, own in old.items()}
        found = compare(old, new)
        verdicts.add(found.verdict)
        for effect in found.judged if found.verdict == "same" else ():
            assert effect.verdict == "same" or (effect.role != "aim" and effect.gain < effect.floor)
    assert verdicts >= {"same", "inconclusive"}


def run_trial(old, new, arms=("old", "new", "other"), **fields):
    """Return the report of six seeds, in which all candidates have the values `new`."""

    class Backend(SyntheticBackend):
        def _result(self, job):
            values = old if job.arm == plan.arms[0].name else new
            metrics = {name: float(own[job.run.seed - 1]) for name, own in values.items()}
            return replace(super()._result(job), metrics={"imbalance_cpu": 0.5} | metrics)

    named = name_arms([Arm(strategy=arm) if isinstance(arm, str) else arm for arm in arms])
    plan = replace(a_plan(seeds=6), arms=named, **fields)
    return Trial(plan).run(Backend()).for_readers()


@pytest.mark.parametrize("quiet", np.linspace(0.05, 0.5, 30))
def test_a_possible_loss_stays_near_the_differences_however_the_baseline_varies(quiet):
    old = 100 * np.array([1, quiet, quiet, 1, quiet, 1])
    new = old * [1.035, 0.97, 1.0, 0.98, 1.02, 0.99]
    overview = to_overview(run_trial({"pending_seconds_p99": old}, {"pending_seconds_p99": new}))
    *_, size, unit = overview.notes[0].removesuffix(".").split()
    assert "may be worse by" in overview.notes[0]
    assert float(size) * {"s": 1, "%": old.mean() / 100}[unit] < 3 * max(new - old)
    cell = next(row.cells[1] for row in overview.rows if "pending" in row.title)
    assert ["%" in text for text in (cell.change, cell.interval)] == [unit == "%"] * 2
    assert float(cell.interval.partition("..")[2].removesuffix("%")) == pytest.approx(float(size), abs=0.5)


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({}, "+1.0% (-2.0..+7.9)"),
        ({"change_high": 0.081}, "+1 (-2..+4)"),
        ({"change_low": -0.081}, "+1 (-2..+4)"),
        ({"change_high": None, "verdict": "same"}, "+1 (-2..+4)"),
        ({"change_high": None, "verdict": "worse"}, "+1.0% (-2.0..+inf)"),
        ({"change_low": -0.9, "verdict": "better"}, "+1.0% (-90.0..+7.9)"),
        ({"change_high": None, "low": -100.0}, "+1.0% (-2.0..+inf)"),
    ],
)
def test_only_a_vague_ratio_gives_way_to_the_difference(fields, text):
    [effect] = compare({"imbalance_cpu": [100] * 6}, {"imbalance_cpu": [101] * 6}).effects
    effect = replace(effect, verdict="inconclusive", low=-2.0, high=4.0, change_low=-0.02, change_high=0.079)
    assert format_change(replace(effect, **fields)) == text


def test_the_largest_possible_loss_is_not_that_of_the_noisiest_baseline():
    noise = np.array([1, -1, 1, -1, 1, -1])
    old = {"pending_seconds_p99": WAITS, "imbalance_memory": np.full(6, 0.5)}
    new = {"pending_seconds_p99": WAITS * (1 + 0.01 * noise), "imbalance_memory": 0.5 + 0.1 * noise}
    assert "memory imbalance may be worse" in describe_possible_loss(compare(old, new))


def test_no_question_mark_stands_beside_a_decided_metric():
    overview = to_overview(run_trial({"imbalance_cpu": [0.5] * 6}, {"imbalance_cpu": [0.501] + [0.5] * 5}))
    assert [(row.cells[1].verdict, row.cells[1].interval) for row in overview.rows] == [("same", "0%")]


@pytest.mark.parametrize(("metric", "is_named"), [("pending_seconds_p99", True), ("imbalance_memory", False)])
def test_the_headline_names_a_winner_without_a_gain_in_the_objective(metric, is_named):
    headline = to_overview(run_trial({metric: [9] * 6}, {metric: [3] * 6})).headline
    assert ("Better than old in other metrics: new and other." in headline) == is_named


def test_a_gain_in_one_of_two_objectives_is_not_one_in_other_metrics():
    report = run_trial({"imbalance_memory": [9] * 6}, {"imbalance_memory": [3] * 6})
    assert {one.verdict for one in report.comparisons} == {"better"}
    both = [
        replace(one, aim=replace(one.aim, names=("imbalance_memory:lower", "moves:lower")))
        for one in report.comparisons
    ]
    assert "in other metrics" not in to_overview(replace(report, comparisons=tuple(both))).headline


@pytest.mark.parametrize(
    ("arm", "words"),
    [
        (Arm(strategy="lasting-moves"), "limited by tasks_per_move=50 and gain_seconds=7200.0, which --candidate-set"),
        (Arm(strategy="a", rebalance="optimal-moves", parameters={"price": "9"}), "limited by price=9, which"),
        (Arm(strategy="lasting-moves", ref="main"), "It may have proposed none."),
        (Arm(strategy="rebalance"), "It may have proposed none."),
        (Arm(strategy="lasting", plugins=("./mover.py",)), "It may have proposed none."),
        (Arm(strategy="./mine.py"), "It may have proposed none."),
    ],
)
def test_a_built_in_strategy_without_moves_names_its_parameters(arm, words):
    arms = "old", replace(arm, name="new")
    report = run_trial({"moves": [0] * 6}, {"moves": [0] * 6}, arms)
    report = replace(report, plan=replace(report.plan, rebalancing_arms=(report.plan.arms[1].name,)))
    assert words in " ".join(reader_notes(report))


def test_the_parameters_of_a_baseline_have_its_flag():
    report = run_trial({"moves": [0] * 6}, {"moves": [0] * 6}, ["lasting-moves", "new"])
    report = replace(report, plan=replace(report.plan, rebalancing_arms=("lasting-moves",)))
    assert "which --baseline-set changes" in " ".join(reader_notes(report))


@pytest.mark.parametrize(
    ("spec", "hooks", "flag"),
    [
        ("./mine.py", (), "--rebalance"),
        ("./mine.py", ("swarmlab_filter",), "--filter"),
        ("./mine.py", ("swarmlab_limit", "swarmlab_score"), "--score"),
        ("./mine.py", ("swarmlab_affinity",), "--affinity"),
        ("./mine.py", ("swarmlab_rebalance",), "--rebalance"),
        ("./mine.py", ("swarmlab_scale_down",), "--scale-down"),
        ("./mine.py", ("swarmlab_gang",), ""),
        ("mine", (), ""),
    ],
)
def test_the_suggested_example_has_the_untested_hook(spec, hooks, flag, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    report = run_trial({}, {}, ["old", Arm(strategy="new", plugins=(spec,))])
    untested = UntestedCode(code="idle_hook", owner="mine", hooks=hooks, reason="")
    report = replace(report, comparisons=(replace(report.comparisons[0], untested=(untested,)),))
    step = with_next_tests(report, str).comparisons[0].next_step
    assert step.partition("plugin new ")[2].partition(" ")[0] == flag
    if flag:
        assert run_command(["plugin", "new", flag, "--file", "example"]).code == 0
        assert (tmp_path / "example.yml").exists()
