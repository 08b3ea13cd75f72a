"""Comparisons: verdicts, gates, intervals, failed runs and interruptions."""

import math
import re

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from laboratory.synthetic_runs import SyntheticBackend, a_plan
from msgspec.structs import replace

from swarmlab.api import InvalidSpec
from swarmlab.laboratory.ab.comparison import Comparison, ComparisonRules, compare_arms
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.intervals import interim_looks, intervals
from swarmlab.laboratory.ab.summary import verdict_sentence
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_report import FailedSeed
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.runs import FailedRun
from swarmlab.laboratory.reports.junit import junit_report
from swarmlab.laboratory.reports.report_text import describe_conditions, format_change, format_gate_figure, reader_notes


def _compare(baseline: list[float], candidate: list[float], metric: str = "moves", **rules: object) -> Comparison:
    pairs = [({metric: one}, {metric: other}) for one, other in zip(baseline, candidate, strict=True)]
    return compare_arms("new", pairs, seen=[len(pairs)], planned=len(pairs), rules=ComparisonRules(**rules))  # type: ignore[arg-type]


BASE = [100.0, 110.0, 95.0, 105.0, 120.0, 90.0, 101.0, 99.0]


@pytest.mark.parametrize(
    ("candidate", "metric", "verdict"),
    [
        ([value + 10 for value in BASE], "moves", "worse"),
        ([value - 10 for value in BASE], "moves", "better"),
        ([value - 10 for value in BASE], "headroom_measured_cpu", "worse"),
        (BASE, "moves", "same"),
        # A significant difference, but below 1 % and so irrelevant.
        ([value + 0.2 for value in BASE], "moves", "same"),
        ([value + (-30, 30)[place % 2] for place, value in enumerate(BASE)], "moves", "inconclusive"),
    ],
)
def test_verdict_of_one_metric(candidate: list[float], metric: str, verdict: str) -> None:
    found = _compare(BASE, candidate, metric)
    assert found.verdict == verdict
    assert found.effects[0].verdict == verdict


@pytest.mark.parametrize(
    ("aim", "imbalance", "packing", "verdict"),
    [
        ("spread", 0.5, 1.0, "better"),
        ("spread", 1.0, 1.0, "worse"),  # The moves change nothing.
        ("spread", 1.5, 1.5, "worse"),  # They serve another aim.
        ("pack", 1.5, 1.5, "better"),
    ],
)
def test_moves_are_judged_by_what_they_change(aim: str, imbalance: float, packing: float, verdict: str) -> None:
    pairs = [
        (
            {"moves": 0.0, "imbalance_cpu": one, "packing": one},
            {"moves": 5.0, "imbalance_cpu": imbalance * one, "packing": packing * one},
        )
        for one in BASE
    ]
    found = compare_arms("new", pairs, seen=[8], planned=8, rules=ComparisonRules(aim=aim))
    assert found.verdict == verdict


def test_a_metric_that_may_be_better_is_not_the_same() -> None:
    candidate = [value - step for value, step in zip(BASE, (0, -20, 30, 0, 25, -15, 0, 0), strict=True)]
    found = _compare(BASE, candidate)
    assert (found.effects[0].verdict, found.verdict) == ("inconclusive", "inconclusive")
    found = _compare(
        BASE, [value - step for value, step in zip(BASE, (-0.1, 0.1, 9, -0.1, 0.1, 8, -0.1, 0.1), strict=True)]
    )
    assert (found.effects[0].verdict, found.verdict) == ("inconclusive", "inconclusive")
    assert found.reason == "not worse; may be better: moves"
    assert verdict_sentence(found, "old") == (
        "new is not worse than old, and may be better: move count is 100 instead of 102, which is not statistically "
        "significant. More seeds can decide; try --seeds 40."
    )
    assert verdict_sentence(found, "old", has_windows=True).endswith("More windows or a longer trace can decide.")
    assert verdict_sentence(_compare(BASE, BASE), "old").startswith("new is as good as old")


@pytest.mark.parametrize(
    ("gate", "verdict", "overall"),
    [
        ("moves <= +15%", "kept", "same"),
        ("moves <= +5%", "failed", "worse"),
        ("moves <= +10", "kept", "same"),
        ("moves<=+9.5", "failed", "worse"),
        ("moves <= 130", "kept", "same"),
        ("moves <= 112", "inconclusive", "inconclusive"),
        ("moves >= 90", "kept", "same"),
        ("moves >= +20%", "failed", "worse"),
    ],
)
def test_gates_alone_determine_the_verdict(gate: str, verdict: str, overall: str) -> None:
    """The candidate has about 110 moves instead of 100, which would be worse without a gate."""
    found = _compare(BASE, [value + 10 for value in BASE], gates=(parse_gate(gate),))
    assert (found.gates[0].verdict, found.verdict) == (verdict, overall)
    assert (found.reason == "passed the threshold") == (verdict == "kept")


@pytest.mark.parametrize("metric", ["packing", "nodes_used"])
def test_the_metric_of_a_gate_is_shown_as_judged(metric: str) -> None:
    assert not _compare(BASE, BASE, metric).judged
    found = _compare(BASE, BASE, metric, gates=(parse_gate(f"{metric} <= +5%"),))
    assert [effect.metric for effect in found.judged] == [metric]


@pytest.mark.parametrize(
    ("gate", "verdict"), [("moves <= +5%", "kept"), ("moves <= +0", "kept"), ("moves >= +5%", "failed")]
)
def test_equal_arms_keep_all_bounds_on_changes(gate: str, verdict: str) -> None:
    """Two seeds are enough, even if they differ a lot from each other."""
    assert _compare([100.0, 5000.0], [100.0, 5000.0], gates=(parse_gate(gate),)).gates[0].verdict == verdict


@pytest.mark.parametrize("text", ["moves", "moves < 5", "moves <= 5%", "moves <= +5%%", "<= 5", "moves <= five", ""])
def test_invalid_gate_is_rejected(text: str) -> None:
    with pytest.raises(InvalidSpec, match=r"wanted: METRIC <= \+5%"):
        parse_gate(text)


def test_units_are_optional_and_unknown_metrics_are_rejected() -> None:
    found = _compare(BASE, BASE, "pending_seconds_p99", gates=(parse_gate("pending_p99 <= +5%"),))
    assert found.gates[0].verdict == "kept"
    with pytest.raises(InvalidSpec, match="no run has a metric 'pendin_seconds_p99'; did you mean pending_seconds_p99"):
        _compare(BASE, BASE, "pending_seconds_p99", measures=parse_measures(["pendin_seconds_p99:lower"]))


@pytest.mark.parametrize(("metric", "error"), [("exposed_node", "fewer than two zones"), ("moves", "no run has")])
def test_zone_exposure_needs_services_and_zones(metric: str, error: str) -> None:
    with pytest.raises(InvalidSpec, match=error):
        _compare(BASE, BASE, metric, gates=(parse_gate("exposed_zone <= +0.02"),))


def test_a_missing_estimate_names_what_it_needs() -> None:
    with pytest.raises(InvalidSpec, match=r"'compaction', wanted: .* tasks that reserve"):
        _compare(BASE, BASE, "moves", measures=parse_measures(["compaction"]))


def test_few_seeds_use_students_t() -> None:
    """Three differences of 1.0, 1.1 and 1.05: t(0.975, 2) is 4.3027."""
    [found] = intervals(np.array([[1.0], [1.1], [1.05]]), [3], 3, 0.05)
    assert found.high - found.mean == pytest.approx(4.3027 * 0.05 / math.sqrt(3), rel=1e-4)
    assert intervals(np.array([[1.0]]), [1], 1, 0.05)[0].high == math.inf


def test_two_of_thirty_seeds_give_no_interval() -> None:
    """This happens after an interruption, even if the differences are equal."""
    assert intervals(np.array([[2.0], [2.0]]), [2], 30, 0.05)[0].low == -math.inf


@pytest.mark.parametrize(
    ("seeds", "verdict"), [(1, "inconclusive"), (2, "inconclusive"), (5, "inconclusive"), (6, "worse")]
)
def test_difference_at_few_seeds_may_be_chance(seeds: int, verdict: str) -> None:
    """The candidate misses expectations at a few of 30 seeds. The probability of that is 2 ** -(seeds - 1)."""
    for amount in (1.0, 3.0, 0.1):
        candidate = [amount * (place < seeds) for place in range(30)]
        found = _compare([0.0] * 30, candidate, "unmet")
        assert found.verdict == verdict
        assert found.effects[0].low is None


@settings(max_examples=3)
@given(
    st.lists(st.floats(-1e6, 1e6, width=32), min_size=8, max_size=12),
    st.sampled_from([-1.0, 2.0, 1e-3, 1e6]),
)
def test_intervals_scale_with_the_unit_and_contain_the_mean(differences: list[float], factor: float) -> None:
    column = np.array(differences)[:, None]
    count = len(differences)
    [one] = intervals(column, [count], count, 0.05)
    [other] = intervals(column * factor, [count], count, 0.05)
    assert one.low <= one.mean <= one.high
    assert sorted([other.low, other.high]) == pytest.approx(
        sorted([one.low * factor, one.high * factor]), rel=1e-6, abs=1e-6 * abs(factor) * max(map(abs, differences))
    )


def test_times_of_interim_analyses() -> None:
    assert interim_looks(30) == (10, 20, 30)
    assert interim_looks(12) == (8, 12)
    assert interim_looks(5) == (5,)
    assert interim_looks(30, early=False) == (30,)


def test_failed_seed_is_reported_and_left_out() -> None:
    """The other seeds are compared."""
    trial = Trial(a_plan(early=False))
    report = trial.run(
        SyntheticBackend(lambda seed, metrics: FailedRun(error="KeyError: 'rack'") if seed == 17 else metrics)
    )
    assert report.failures == (FailedSeed(arm="new", seed=17, error="KeyError: 'rack'"),)
    assert report.comparisons[0].seeds == 29
    assert list(trial.outcomes("old")) == list(range(1, 31))


def test_only_the_first_seed_of_an_arm_of_this_checkout_records_a_scene() -> None:
    """Another release may write its scene in another format."""
    plan = a_plan(early=False)
    trial = Trial(replace(plan, arms=(replace(plan.arms[0], ref="v1"), plan.arms[1])), scene=True)
    runs = {(arm, seed): trial._create_job(arm, seed).run for arm in ("old", "new") for seed in (1, 2)}
    assert [key for key, run in runs.items() if run.scene] == [("new", 1)]


def test_error_at_every_seed_ends_the_trial() -> None:
    backend = SyntheticBackend(lambda _seed, _metrics: FailedRun(error="no such file", hopeless=True))
    with pytest.raises(InvalidSpec, match="no such file"):
        Trial(a_plan()).run(backend)
    # If each run of a strategy fails, the trial stops at the first interim analysis.
    report = Trial(a_plan()).run(SyntheticBackend(lambda _seed, _metrics: FailedRun(error="it raises")))
    assert (report.seeds, report.verdict, len(report.failures)) == (10, "inconclusive", 10)
    assert describe_conditions(report) == "made up; 10 seeds of 30, stopped because an arm failed at each seed"


def test_failing_candidate_does_not_stop_the_others() -> None:
    """The candidate without a difference still gets all seeds."""
    plan = a_plan()
    third = replace(plan.arms[1], name="third")
    backend = SyntheticBackend(lambda _seed, _metrics: FailedRun(error="it raises"), noise=0.3)
    report = Trial(replace(plan, arms=(*plan.arms, third))).run(backend)
    assert [comparison.seeds for comparison in report.comparisons] == [0, 30]


def test_interruption_gives_a_partial_report() -> None:
    def change(seed: int, metrics: dict[str, float]) -> dict[str, float]:
        if seed == 13:
            raise KeyboardInterrupt
        return {name: 2 * value for name, value in metrics.items()}

    report = Trial(a_plan(early=False)).run(SyntheticBackend(change))
    assert report.interrupted
    assert report.comparisons[0].seeds == 12
    assert report.verdict == "worse"


def test_an_interrupted_report_counts_only_whole_seeds() -> None:
    def interrupt(share: float) -> None:
        if share >= 9 / 60:
            raise KeyboardInterrupt

    report = Trial(a_plan(early=False)).run(SyntheticBackend(lambda _, metrics: metrics), interrupt)
    assert describe_conditions(report) == "made up; 4 seeds of 30, interrupted"


def test_a_gate_shows_the_interval_that_decides_it() -> None:
    """The difference is always 100, but its share of the baseline varies."""
    found = _compare(BASE, [value + 100 for value in BASE], gates=(parse_gate("moves <= +100%"),))
    [figure] = found.gate_figures
    assert format_change(found.effects[0]) == "+97.6% (+89.0..+108)"
    assert (figure.verdict, format_gate_figure(figure)) == ("inconclusive", "+97.6% (+90.7..+106)")


@pytest.mark.parametrize(
    ("gate", "baseline", "shown"), [("moves <= +5", 2.0, "+1"), ("moves <= 5", 2.0, "3"), ("moves >= +5%", 0.0, "+3")]
)
def test_a_kept_gate_is_named_with_its_figures(gate: str, baseline: float, shown: str) -> None:
    found = _compare([baseline] * 8, [3.0] * 8, gates=(parse_gate(gate),))
    assert format_gate_figure(found.gate_figures[0]) == shown
    assert verdict_sentence(found, "old") == (
        f"new passes {gate} against old: move count is 3 instead of {baseline:g}."
    )


def test_a_relative_change_has_fiellers_interval() -> None:
    """At each end, Student's statistic of `candidate - ratio * baseline` is t(0.975, 4)."""
    base, other = np.array(BASE[:5]), np.array([20.0, 35.0, 22.0, 31.0, 48.0])
    [effect] = _compare(base.tolist(), other.tolist()).effects
    for end, statistic in ((effect.change_low, 2.7764), (effect.change_high, -2.7764)):
        rest = other - (1 + end) * base
        assert rest.mean() / rest.std(ddof=1) * math.sqrt(5) == pytest.approx(statistic, rel=1e-4)


def test_printed_intervals_are_possible_and_agree_with_their_verdicts() -> None:
    rng = np.random.default_rng(1)
    for _ in range(300):
        count = rng.choice([2, 3, 6, 7, 10])
        base = rng.lognormal(6, rng.choice([0.1, 2.0]), count) * (np.arange(count) != rng.integers(1, 20))
        other = base * rng.lognormal(rng.choice([-3, -0.5, 0.5]), 0.4, count) * (rng.random(count) < 0.9)
        comparison = _compare(base.tolist(), other.tolist(), floor=0.0, gates=(parse_gate("moves <= -30%"),))
        [effect], [gate] = comparison.effects, comparison.gate_figures
        if ends := re.search(r"\((.+)\.\.(.+)\)", format_change(effect)):
            low, high = (float(end.replace(",", "")) for end in ends.groups())
            if "%" in format_change(effect):
                assert -100 <= low <= 100 * effect.change + 0.5 <= high + 1
            else:
                assert -effect.baseline <= low <= effect.difference <= high
            assert effect.verdict == ("better" if high < 0 else "worse" if low > 0 else "inconclusive")
        if gate.low is not None:
            is_kept = gate.high is not None and gate.high <= -0.3
            assert gate.low >= -1
            assert gate.verdict == ("kept" if is_kept else "failed" if gate.low > -0.3 else "inconclusive")


def test_an_end_near_zero_is_not_rounded_to_it() -> None:
    effect = replace(_compare(BASE, BASE).effects[0], change=-0.3, change_low=-0.617, change_high=-0.0003)
    assert format_change(replace(effect, verdict="better")) == "-30.0% (-61.7..-0.03)"


@pytest.mark.parametrize(
    ("more", "verdict", "words"),
    [
        ([0.02] * 8, "worse", "leaves more work unfinished"),
        ([0.2, -0.1] * 4, "inconclusive", "may leave more work unfinished"),
        ([-0.02] * 8, "better", "is better"),
    ],
)
def test_work_that_a_horizon_cuts_off_is_tested_for_chance(more: list[float], verdict: str, words: str) -> None:
    pairs = [({"moves": 9.0, "unfinished": 0.3}, {"moves": 1.0, "unfinished": 0.3 + step}) for step in more]
    comparison = compare_arms("new", pairs, seen=[8], planned=8, rules=ComparisonRules(), has_horizon=True)
    assert comparison.verdict == verdict
    assert words in verdict_sentence(comparison, "old")


def test_a_candidate_does_not_win_by_failing_at_hard_seeds() -> None:
    def change(seed: int, metrics: dict[str, float]) -> dict[str, float] | FailedRun:
        return FailedRun(error="too hard") if seed == 3 else {**metrics, "moves": 0.0}

    report = Trial(a_plan(rules=ComparisonRules(measures=parse_measures(["moves"])))).run(SyntheticBackend(change))
    assert report.verdict == "inconclusive"
    assert report.comparisons[0].summary.endswith("it failed at 1 of 30 seeds.")


@pytest.mark.parametrize(
    ("missing", "never_ends", "place", "errors"),
    [("a file", True, 1, 0), ("", True, 1, 1), ("a file", False, 1, 1), ("a file", True, 0, 1)],
)
def test_junit_excuses_only_new_code_whose_jobs_never_end(
    missing: str, never_ends: bool, place: int, errors: int
) -> None:
    report = Trial(replace(a_plan(), missing=missing)).run(SyntheticBackend(lambda _, metrics: metrics))
    failure = FailedSeed(arm=report.plan.arms[place].name, seed=3, error="for ever", never_ends=never_ends)
    assert f'failures="0" errors="{errors}"' in junit_report(replace(report, failures=(failure,)))


def test_a_candidate_that_never_ends_at_one_seed_has_no_gain_at_the_others() -> None:
    def change(seed: int, metrics: dict[str, float]) -> dict[str, float] | FailedRun:
        return FailedRun(error="for ever", never_ends=True) if seed == 15 else {**metrics, "moves": 0.0}

    [comparison] = Trial(replace(a_plan(), early=False)).run(SyntheticBackend(change)).comparisons
    assert comparison.seeds > 8
    assert comparison.verdict == "worse"
    assert "better" not in {effect.verdict for effect in comparison.effects}


@pytest.mark.parametrize(
    ("changes", "verdict", "gate"),
    [
        ([0.1, -0.2], "same", "kept"),
        ([12], "inconclusive", "inconclusive"),
        ([3], "same", "kept"),
        ([-40, -9, -70], "inconclusive", "kept"),
        ([-40, 70], "inconclusive", "inconclusive"),
        ([30, 25, 40, 35, 20, 50, 45, 30, 30], "worse", "failed"),
    ],
)
def test_few_differing_seeds_give_their_number_and_no_interval(changes, verdict, gate) -> None:
    old, new = [100.0] * 30, [100.0 + change for change in changes] + [100.0] * (30 - len(changes))
    found = _compare(old, new)
    assert (found.verdict, found.effects[0].low, found.effects[0].change_high) == (verdict, None, None)
    assert f"(differs at {len(changes)} seed" in format_change(found.effects[0])
    [figure] = _compare(old, new, gates=(parse_gate("moves <= +1.5%"),)).gate_figures
    assert (figure.verdict, figure.high) == (gate, None)


@pytest.mark.parametrize(("first_loss", "verdict"), [(21, "worse"), (31, "same")])
def test_seeds_that_show_nothing_stop_no_comparison(first_loss, verdict) -> None:
    backend = SyntheticBackend(lambda seed, old: old | {"moves": old["moves"] + 50 * (seed >= first_loss)}, noise=0)
    report = Trial(a_plan()).run(backend)
    assert (report.seeds, report.verdict) == (30, verdict)
    assert "95 %" not in " ".join(reader_notes(report))


@pytest.mark.parametrize("metric", ["allocation_gpu", "packing", "share_user_min"])
@pytest.mark.parametrize(("queued", "verdict"), [(10.0, "worse"), (30.0, "better")])
def test_longer_runs_pay_for_fuller_nodes(metric, queued, verdict) -> None:
    old = {metric: 0.5, "completion_seconds_mean": 110.0, "queued_seconds_mean": 10.0}
    new = {metric: 0.6, "completion_seconds_mean": 130.0, "queued_seconds_mean": queued}
    rules = ComparisonRules(measures=parse_measures([metric]))
    assert compare_arms("new", [(old, new)] * 8, seen=[8], planned=8, rules=rules).verdict == verdict


def test_thousands_of_planned_seeds() -> None:
    [interval] = intervals(np.arange(1.0, 401.0)[:, None], [400], 1200, 0.05)
    assert 180 < interval.low < interval.high < 220
