"""When a verdict stays open, what its sentences say, and which lost effects a regression test finds."""

from types import SimpleNamespace

import numpy as np
import pytest
from laboratory.synthetic_runs import SyntheticBackend, a_plan
from msgspec.structs import replace

from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.intervals import estimate_seeds
from swarmlab.laboratory.ab.summary import describe_possible_loss, format_apart, verdict_sentence
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.experiment.runs import Arm, RunReasons, name_arms
from swarmlab.laboratory.reports.overview import to_overview
from swarmlab.laboratory.traces.notes import Note, NoteCode
from swarmlab.plugin_host.notes.plugin_notes import PluginNotes

NOISE = [-3, 3] * 15
HOOK = "mine", "swarmlab_filter"


def compare(gate="", **changes):
    """Compare arms whose metrics are 100, apart from these changes at each seed."""
    seeds = len(next(iter(changes.values())))
    old = dict.fromkeys(("imbalance_cpu", *changes), 100.0)
    pairs = [(old, old | {name: 100.0 + each[seed] for name, each in changes.items()}) for seed in range(seeds)]
    rules = ComparisonRules(gates=(parse_gate(gate),) if gate else ())
    return compare_arms("new", pairs, seen=[seeds], planned=seeds, rules=rules)


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({"restarts": NOISE}, "same"),
        ({"restarts": NOISE, "preemptions": [0] * 30}, "same"),
        ({"restarts": NOISE, "preemptions": NOISE}, "inconclusive"),
        ({"restarts": [each + 5 for each in NOISE]}, "worse"),
        ({"moves": NOISE}, "inconclusive"),
    ],
)
def test_restarts_after_failures_decide_only_if_significant(changes, verdict):
    assert compare(**changes).verdict == verdict


@pytest.mark.parametrize(("shift", "gate"), [(0.2, ""), (1.4, ""), (0, "imbalance_cpu <= +0.8")])
def test_the_estimated_seeds_decide(shift, gate):
    changes = [shift - 5, shift + 5]
    first = compare(gate, imbalance_cpu=changes * 15)
    assert verdict_sentence(first, "old").endswith(f"try --seeds {first.seeds_needed}.")
    fewer, enough = (compare(gate, imbalance_cpu=changes * (first.seeds_needed // part)) for part in (4, 2))
    assert (fewer.verdict, enough.verdict != "inconclusive") == ("inconclusive", True)


@pytest.mark.parametrize(("half", "distance", "seeds"), [(2, 1, 120), (9, 1, 300), (1, 0, 60), (float("inf"), 1, 60)])
def test_an_estimate_is_two_to_ten_times_the_seeds(half, distance, seeds):
    assert estimate_seeds(30, half, distance) == seeds


def test_a_possible_gain_has_an_estimate_too():
    assert compare(imbalance_cpu=[each - 0.6 for each in NOISE]).seeds_needed == pytest.approx(110, abs=30)
    assert compare(imbalance_cpu=[0] * 30, fragmentation_cpu=NOISE).seeds_needed == 0


def test_a_headline_names_two_open_metrics():
    found = compare(imbalance_cpu=NOISE, imbalance_memory=NOISE, imbalance_tasks=[-9, 30] + [0] * 28)
    assert ": a loss in CPU imbalance, memory imbalance and 1 more is not ruled out. " in verdict_sentence(found, "old")


def test_a_gain_is_no_possible_loss():
    found = compare(imbalance_cpu=[-50] + [0] * 29, imbalance_memory=[-50, 30] + [0] * 28)
    assert (
        describe_possible_loss(found) == "Too few seeds differ to bound the loss: memory imbalance is worse at 1 of 30."
    )
    assert "a loss in memory imbalance is not ruled out, since only 2 of 30" in verdict_sentence(found, "old")
    gated = compare("imbalance_cpu <= -10", imbalance_cpu=[each - 10 for each in NOISE])
    assert (gated.verdict, describe_possible_loss(gated)) == ("inconclusive", "")
    assert describe_possible_loss(compare("packing >= +10", packing=[each + 10 for each in NOISE])) == ""


def test_a_ruled_out_loss_is_not_named():
    found = compare(imbalance_cpu=NOISE, imbalance_memory=[-4] * 6 + [0.1] + [0] * 23)
    assert found.open_losses == ("imbalance_cpu",)
    assert verdict_sentence(found, "old", has_instances=True).endswith(" instances can decide.")


def test_one_gain_at_two_seeds_rules_out_no_loss():
    assert compare(imbalance_cpu=[-5, 0]).verdict == "inconclusive"


def test_restarts_that_only_the_candidate_has_leave_a_doubt():
    pairs = [
        ({"imbalance_cpu": 1.0, "restarts": 0.0}, {"imbalance_cpu": 1.0, "restarts": 9.0 * (n < 3)}) for n in range(30)
    ]
    assert compare_arms("new", pairs, seen=[30], planned=30, rules=ComparisonRules()).open_losses == ("restarts",)


def test_no_sentence_contrasts_equal_numbers():
    assert format_apart(1174 / 30, 1173 / 30) == ("39.13", "39.10")
    assert format_apart(1200.25, 1200) == ("1,200.2", "1,200.0")
    assert verdict_sentence(compare("moves <= +5", moves=NOISE), "old").endswith("move count is 100 in both arms.")


@pytest.mark.parametrize("names", [("old", "new"), ("old", "new", "other")])
def test_the_headline_names_a_trade_off(names):
    class Backend(SyntheticBackend):
        def _result(self, job):
            shift = 0.2 * (job.arm == "new")
            return replace(super()._result(job), metrics={"imbalance_cpu": 1 - shift, "imbalance_memory": 1 + shift})

    report = Trial(replace(a_plan(seeds=8), arms=name_arms([Arm(strategy=name) for name in names]))).run(Backend())
    assert report.verdict == "inconclusive"
    assert to_overview(report).headline[-1].startswith("new is a trade-off against old")


def test_several_candidates_skip_the_first_analysis():
    plans = [replace(a_plan(), arms=name_arms([Arm(strategy=name) for name in names])) for names in ("abc", "abcd")]
    assert [plan.analyses for plan in plans] == [(10, 20, 30), (20, 30)]


def run_versions(old, new, *, action="", hook=HOOK, others=(), logs=("a", "b"), is_known=True, **fields):
    """Run a regression test of a hook, or of an action, that has an effect at these seeds."""

    class Backend(SyntheticBackend):
        def _result(self, job):
            acts = job.run.seed in (new if job.arm == "new" else old)
            hooks = (hook,) if acts and not action else others
            reasons = RunReasons(effective_hooks=hooks if is_known or job.arm == "old" else None)
            metrics = {"imbalance_cpu": 1.0} | ({action: float(acts)} if action else {})
            result = replace(super()._result(job), metrics=metrics, reasons=reasons, log_sha256=logs[job.arm == "new"])
            return result.with_notes(after=[] if acts or action else [Note(NoteCode.IDLE_HOOK, "it is idle", *hook)])

    arms = Arm(name="old", strategy="spread", ref="main"), Arm(name="new", strategy="spread")
    return Trial(replace(a_plan(), arms=arms, **fields)).run(Backend())


@pytest.mark.parametrize(
    ("new", "options", "reason"),
    [
        ((), {}, "swarmlab_filter of mine no longer has an effect"),
        ((), {"action": "moves"}, "there are no moves any more"),
        ((), {"action": "moves", "others": (HOOK,)}, ""),
        ((), {"action": "moves", "others": (HOOK, ("mine", "swarmlab_limit"))}, "there are no moves any more"),
        ((), {"hook": ("mine", "score")}, "the strategy's score no longer has an effect"),
        ((), {"hook": ("mine", "score"), "others": (("renamed", "score"),)}, ""),
        ((25,), {}, ""),
        ((25,), {"action": "moves"}, ""),
        ((), {"logs": "aa"}, ""),
        ((), {"is_known": False}, ""),
        ((), {"accepts_metrics": True}, ""),
    ],
)
def test_a_lost_effect_is_an_unjudged_change(new, options, reason):
    [found] = run_versions((3,), new, **options).comparisons
    assert (found.reason if found.basis == "unjudged change" else "") == reason


@pytest.mark.parametrize("count", [0, 14, 15])
def test_a_hook_that_rarely_acts_asks_for_a_scenario(count):
    report = run_versions(range(2, 2 + count), range(2, 2 + count))
    assert any(f"acts at {count} of 30 seeds" in each for each in report.comparisons[0].warnings) == (count < 15)
    assert any("it is idle" in note for note in report.notes) == (count == 0)


def test_a_silent_metric_asks_for_no_scenario():
    assert not run_versions((), (), hook=("mine", "swarmlab_measure")).comparisons[0].warnings


def test_a_loss_needs_no_remedy_for_its_lost_effect():
    rules = ComparisonRules(gates=(parse_gate("imbalance_cpu <= 0.5"),))
    [found] = run_versions(range(99), (), rules=rules).comparisons
    assert (found.verdict, found.warnings, found.seeds_needed) == ("worse", (), 0)


@pytest.mark.parametrize(
    ("hook", "idle", "result"), [("swarmlab_gang", "", "a"), ("swarmlab_cost", np.zeros(2), np.arange(2))]
)
def test_any_result_of_a_gang_or_cost_is_an_effect(hook, idle, result):
    notes, function = PluginNotes(), SimpleNamespace(plugin="mine")
    notes.on_result(hook, function, idle, None, None)
    assert not notes.list_effective()
    notes.on_result(hook, function, result, None, object())
    assert notes.list_effective() == [("mine", hook)]


@pytest.mark.parametrize("has_instances", [False, True])
def test_the_headline_of_several_candidates_estimates_the_seeds(has_instances):
    arms = name_arms([Arm(strategy=name) for name in ("old", "new", "other")])
    report = Trial(replace(a_plan(seeds=3), arms=arms, has_instances=has_instances)).run(SyntheticBackend(noise=0.2))
    assert ("new and other; try --seeds 30." in to_overview(report).headline[-1]) != has_instances


def test_the_certain_loss_of_a_trade_off_is_a_possible_loss():
    found = compare(imbalance_cpu=[-20] * 30, imbalance_memory=[each + 20 for each in NOISE])
    assert (found.verdict, found.open_losses) == ("inconclusive", ())
    assert "memory imbalance is significant, and may reach 21." in describe_possible_loss(found)


def test_a_huge_possible_loss_has_no_exponent():
    found = compare(imbalance_cpu=[-20] * 30, imbalance_memory=[3080] * 30)
    assert describe_possible_loss(found).endswith("may reach 3,080 %.")


@pytest.mark.parametrize(("sign", "worse_seeds"), [(1, 3), (-1, 27)])
def test_a_rise_is_a_probable_gain_where_higher_is_better(sign, worse_seeds):
    found = compare(packing=[sign * each for each in [5] * 27 + [-1] * 3])
    (packing,) = (effect for effect in found.effects if effect.metric == "packing")
    assert (packing.is_probable_gain, packing.worse_seeds) == (sign > 0, worse_seeds)
