"""The rule for verdicts: the aim decides, harm counts, and moves are a price."""

import random

import pytest
from laboratory.synthetic_runs import SyntheticBackend, a_plan
from msgspec.structs import replace

from swarmlab.api import InvalidSpec
from swarmlab.laboratory.ab.aims import require_known_aims
from swarmlab.laboratory.ab.caveats import find_caveats
from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.summary import verdict_sentence, with_aim_summary
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.experiment.meters.measures import parse_measures
from swarmlab.laboratory.experiment.runs import ArmAims
from swarmlab.laboratory.reports.overview import choose_table_metrics

#: {change of a metric: its factor at each seed}
CHANGES = {
    "down": [0.5] * 8,
    "slightly down": [0.97] * 8,
    "seldom down": [0.1, 1.0, 1.0, 1.0] * 2,
    "mostly down": [1.01, *[0.5] * 7],
    "up": [1.5] * 8,
    "slightly up": [1.03] * 8,
    "once up": [1.3, *[1.0] * 7],
    "equal": [1.0] * 8,
    "perhaps down": [0.2, 1.3] * 4,
    "perhaps up": [1.8, 0.7] * 4,
}
SPREAD = ArmAims(strategies={"spread": "spread"})
PACK = ArmAims(strategies={"binpack": "pack"})
USAGE = ("overloaded_time", "unserved_excess_cpu", "imbalance_measured_cpu", "headroom_measured_cpu")
PLAIN = ("imbalance_cpu", "imbalance_memory", "imbalance_tasks", "packing", "nodes_used", "fragmentation_cpu")
HARMS = ("pending_seconds_p99", "unmet", "unplaced", "restarts")


def with_plugin(aim="", measuring=()):
    return ArmAims(plugins={"mine": aim} if aim else {}, strategies=SPREAD.strategies, measuring=measuring)


def compare(changes, moves=0.0, candidate=SPREAD, baseline=SPREAD, **rules):
    """Compare arms whose metrics differ by `changes`. Those that it does not name are equal."""
    pairs = []
    for seed in range(8):
        old = {name: (0.4 + seed / 100) * (10 if name in HARMS[:2] else 1) for name in (*PLAIN, *HARMS, *changes)}
        old |= {"unplaced": 0.005, "restarts": 10.0}
        new = {name: value * CHANGES[changes.get(name, "equal")][seed] for name, value in old.items()}
        pairs.append((old | {"moves": 0.0}, new | {"moves": moves}))
    aims = baseline, candidate
    return compare_arms("new", pairs, seen=[8], planned=8, rules=ComparisonRules(**rules), aims=aims)


@pytest.mark.parametrize(
    ("changes", "moves", "verdict", "basis"),
    [
        ({"imbalance_cpu": "down"}, 4, "better", ""),
        ({"imbalance_tasks": "down"}, 4, "better", ""),
        ({"imbalance_cpu": "up"}, 4, "worse", ""),
        # The price decides only if nothing is gained.
        ({}, 4, "worse", "price"),
        ({"restarts": "up"}, 0, "worse", "price"),
        ({"restarts": "down"}, 0, "better", "price"),
        ({"restarts": "down"}, 4, "same", ""),
        ({"restarts": "up", "imbalance_cpu": "down"}, 4, "better", ""),
        ({"imbalance_cpu": "perhaps down"}, 4, "inconclusive", "undecided gain"),
        ({"unplaced": "perhaps down"}, 4, "inconclusive", "undecided gain"),
        # Harm counts, and less of it is a gain.
        ({"imbalance_cpu": "down", "pending_seconds_p99": "up"}, 0, "worse", ""),
        ({"imbalance_cpu": "down", "unmet": "up"}, 0, "worse", ""),
        ({"imbalance_cpu": "down", "overloaded_time": "up"}, 0, "worse", ""),
        ({"imbalance_cpu": "down", "unserved_excess_cpu": "up", "overloaded_time": "down"}, 0, "worse", ""),
        ({"imbalance_cpu": "down", "pending_seconds_p99": "perhaps up"}, 0, "inconclusive", ""),
        ({"pending_seconds_p99": "down"}, 4, "better", ""),
        # Exposure to a node failure weighs as much as any balance. Only more work outweighs it.
        ({"exposed_node": "up"}, 0, "worse", ""),
        ({"exposed_node": "down"}, 4, "better", ""),
        ({"exposed_node": "up", "imbalance_cpu": "down", "imbalance_tasks": "down"}, 0, "inconclusive", "trade-off"),
        ({"exposed_node": "up", "overloaded_time": "down"}, 0, "inconclusive", "trade-off"),
        ({"exposed_node": "down", "imbalance_cpu": "up"}, 0, "inconclusive", "trade-off"),
        ({"exposed_node": "perhaps up", "imbalance_cpu": "down"}, 0, "inconclusive", ""),
        ({"exposed_node": "down", "imbalance_cpu": "up", "imbalance_memory": "down"}, 0, "inconclusive", "trade-off"),
        ({"exposed_node": "perhaps down", "imbalance_cpu": "down"}, 0, "better", ""),
        ({"exposed_node": "up", "unplaced": "down"}, 0, "better", ""),
        ({"exposed_zone": "up", "outages": "up", "imbalance_cpu": "down"}, 0, "better", ""),
        # What follows from more work is no loss.
        ({"unplaced": "down", "fragmentation_cpu": "up", "imbalance_cpu": "up"}, 0, "better", ""),
        ({"unserved_excess_cpu": "down", "overloaded_time": "up"}, 4, "better", ""),
        ({"unplaced": "perhaps down", "imbalance_cpu": "up"}, 0, "inconclusive", "undecided gain"),
        ({"unplaced": "perhaps up", "imbalance_cpu": "up"}, 0, "worse", ""),
        # A metric that knows more outweighs one that knows less, but turns no gain into a loss.
        ({"imbalance_cpu": "down", "imbalance_tasks": "up"}, 0, "better", ""),
        ({"imbalance_measured_cpu": "down", "imbalance_cpu": "up"}, 4, "better", ""),
        ({"headroom_measured_cpu": "up", "overloaded_time": "equal"}, 4, "better", ""),
        ({"headroom_measured_cpu": "down"}, 0, "worse", ""),
        ({"imbalance_measured_cpu": "up", "imbalance_tasks": "down"}, 4, "inconclusive", "trade-off"),
        ({"imbalance_cpu": "down", "imbalance_memory": "up"}, 0, "inconclusive", "trade-off"),
        ({"imbalance_cpu": "down", "imbalance_memory": "up", "imbalance_tasks": "down"}, 0, "better", ""),
        ({"overloaded_time": "perhaps up", "imbalance_tasks": "up"}, 4, "worse", ""),
        ({"overloaded_time": "perhaps down", "imbalance_tasks": "up"}, 4, "inconclusive", "undecided gain"),
        ({"imbalance_measured_cpu": "perhaps up", "imbalance_tasks": "down"}, 4, "inconclusive", ""),
        ({"imbalance_cpu": "down", "imbalance_tasks": "perhaps up"}, 4, "better", ""),
        # The time for which a restarted or moved task is down belongs to the price.
        ({"imbalance_cpu": "down", "restarts": "up", "unserved_waiting": "up", "unserved_cpu": "up"}, 0, "better", ""),
        ({"imbalance_cpu": "down", "unserved_waiting": "up"}, 4, "better", ""),
        ({"imbalance_cpu": "down", "unserved_waiting": "up"}, 0, "worse", ""),
        ({"imbalance_cpu": "down", "unserved_waiting": "up", "pending_seconds_p99": "perhaps up"}, 4, "worse", ""),
        (
            {"imbalance_cpu": "up", "restarts": "down", "unserved_waiting": "down", "unserved_cpu": "down"},
            0,
            "worse",
            "",
        ),
        ({"imbalance_cpu": "down", "overloaded_time": "seldom down"}, 4, "better", ""),
        ({"unplaced": "down", "unserved_excess_cpu": "up", "overloaded_time": "up"}, 0, "better", ""),
    ],
)
def test_the_rule_for_the_aim_to_spread(changes, moves, verdict, basis):
    found = compare(changes, moves)
    assert (found.verdict, found.basis) == (verdict, basis)


@pytest.mark.search(3)
def test_measurements_turn_no_gain_into_a_loss_without_harm(seed):
    rng = random.Random(seed)
    for _ in range(12):
        known = {name: rng.choice(list(CHANGES)) for name in PLAIN}
        measured = {name: rng.choice(list(CHANGES)) for name in USAGE[2:]} | dict.fromkeys(USAGE[:2], "equal")
        moves = rng.choice([0.0, 3.0])
        if compare(known, moves).verdict == "better":
            assert compare(known | measured, moves).verdict != "worse", (known, measured)


PACKED = {"packing": "up", "nodes_used": "down", "imbalance_cpu": "up", "imbalance_tasks": "up"}
OWN = {"directions": {"busy": "lower"}, "measured_by": {"busy": "mine"}}


@pytest.mark.parametrize(
    ("arms", "rules", "source", "names", "verdict"),
    [
        ({}, {}, "assumed", ("spread",), "worse"),
        ({"baseline": PACK, "candidate": PACK}, {}, "assumed", ("pack",), "better"),
        ({"baseline": PACK, "candidate": ArmAims()}, {}, "assumed", ("pack",), "better"),
        ({"baseline": ArmAims(), "candidate": ArmAims()}, {"aim": "pack"}, "assumed", ("pack",), "better"),
        ({"candidate": PACK}, {}, "declared", ("pack",), "better"),
        ({"candidate": with_plugin("pack")}, {}, "declared", ("pack",), "better"),
        ({"candidate": with_plugin("nodes_used:lower")}, {}, "declared", ("nodes_used:lower",), "better"),
        ({"candidate": with_plugin("nodes_used:higher")}, {}, "declared", ("nodes_used:higher",), "worse"),
        ({"baseline": with_plugin("pack")}, {}, "assumed", ("pack",), "better"),
        ({"candidate": with_plugin(measuring=("mine",))}, OWN, "declared", ("busy:lower",), "worse"),
        ({"baseline": with_plugin(measuring=("mine",))}, OWN, "assumed", ("busy:lower",), "worse"),
        ({"baseline": with_plugin(measuring=("mine",)), "candidate": PACK}, OWN, "declared", ("pack",), "better"),
        ({"candidate": PACK}, {"measures": parse_measures(["imbalance_cpu"])}, "named", ("imbalance_cpu",), "worse"),
    ],
)
def test_where_the_aim_comes_from(arms, rules, source, names, verdict):
    found = compare(PACKED | {"busy": "up"}, 3.0, **arms, **rules)
    assert (found.aim.source, found.aim.names, found.verdict) == (source, names, verdict)


@pytest.mark.parametrize(
    ("moves", "rules", "verdict"),
    [(0.0, {}, "same"), (2.0, {}, "better"), (0.0, {"measures": parse_measures(["imbalance_cpu"])}, "better")],
)
def test_a_small_gain_in_balance_counts_only_for_moves_or_by_name(moves, rules, verdict):
    assert compare({"imbalance_cpu": "slightly down"}, moves, **rules).verdict == verdict


def test_a_gain_is_named_while_harm_is_undecided():
    found = compare({"imbalance_cpu": "down", "pending_seconds_p99": "perhaps up"}, 2.0)
    assert verdict_sentence(found, "old").endswith(
        "is 21.8 % instead of 43.5 %, at the cost of 2 moves instead of 0. But a loss in p99 pending time is not "
        "ruled out. More seeds can decide; try --seeds 60."
    )


#: Seconds by which tasks wait longer, at each seed. Neither interval rules out a relevant loss.
MOSTLY_SHORTER = [-8, -7, -7, -6, -4, -4, -4, -3, -3, -3, -1, -1, *[-0.01] * 15, 3, 4, 7]
SELDOM_FAR_LONGER = [-2, -2, -2, -2, -2, -2, -2, -2, -2, 8] * 3


@pytest.mark.parametrize(
    ("waits", "imbalance", "verdict"),
    [
        (MOSTLY_SHORTER, 0.2, "better"),
        (MOSTLY_SHORTER, 0.399, "inconclusive"),
        ([wait + 0.5 for wait in MOSTLY_SHORTER], 0.2, "inconclusive"),
        ([-4, 3] * 15, 0.2, "inconclusive"),
        (MOSTLY_SHORTER[:12] + MOSTLY_SHORTER[13:], 0.2, "inconclusive"),
        (SELDOM_FAR_LONGER, 0.2, "inconclusive"),
    ],
)
def test_a_guardrail_that_is_probably_better_blocks_no_gain(waits, imbalance, verdict):
    old = {"imbalance_cpu": 0.4, "pending_seconds_p99": 9.0}
    pairs = [(old, {"imbalance_cpu": imbalance, "pending_seconds_p99": 9.0 + wait}) for wait in waits]
    found = compare_arms(
        "new", pairs, seen=(10, 20, len(pairs)), planned=30, rules=ComparisonRules(), aims=(SPREAD, SPREAD)
    )
    assert (found.verdict, found.open_losses) == (verdict, ("pending_seconds_p99",))


def test_packing_without_reservations_counts_the_nodes():
    assert compare({"nodes_used": "down"}, 3.0, PACK).verdict == "better"


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({"busy": "down", "imbalance_cpu": "up"}, "better"),
        ({"busy": "equal", "imbalance_cpu": "down"}, "same"),
        ({"busy": "equal", "imbalance_cpu": "perhaps down"}, "inconclusive"),
        ({"busy": "equal"}, "worse"),
        ({"busy": "down", "overloaded_time": "up"}, "worse"),
    ],
)
def test_a_measure_decides_but_makes_no_useful_move_a_loss(changes, verdict):
    assert compare(changes, 3.0, with_plugin(measuring=("mine",)), **OWN).verdict == verdict


@pytest.mark.parametrize(
    ("candidate", "names"),
    [
        (SPREAD, ("completion_seconds_mean:lower", "slowdown_mean:lower")),
        (PACK, ("pack", "completion_seconds_mean:lower", "slowdown_mean:lower")),
        (with_plugin("pack"), ("pack", "completion_seconds_mean:lower", "slowdown_mean:lower")),
        (with_plugin("wait_mean:lower"), ("wait_mean:lower",)),
    ],
)
def test_the_aim_of_a_workload_with_jobs(candidate, names):
    changes = {"wait_seconds_mean": "down", "completion_seconds_mean": "down", "slowdown_mean": "equal"}
    found = compare(changes | {"pending_seconds_p99": "up"}, candidate=candidate)
    assert ((*found.aim.names, *found.aim.beside), found.verdict) == (names, "better")


def test_the_waits_of_a_site_count_beside_the_aim_of_a_strategy():
    found = compare({"wait_seconds_mean": "up", "packing": "up"}, candidate=PACK, aim="wait_seconds_mean:lower")
    assert found.verdict == "worse"


def test_a_baseline_of_an_earlier_version_has_the_aim_of_the_same_strategy():
    class Backend(SyntheticBackend):
        def _result(self, job):
            return replace(super()._result(job), aims=SPREAD if job.arm == "new" else None)

    plan = a_plan(seeds=2)
    plan = replace(plan, arms=tuple(replace(arm, strategy="spread") for arm in plan.arms))
    assert Trial(plan).run(Backend()).comparisons[0].aim.source == "assumed"


def describe_aim(comparison):
    return with_aim_summary(comparison).aim_summary


def test_beside_a_named_metric_or_a_gate_only_undone_work_counts():
    changes = {"packing": "equal", "pending_seconds_p99": "up", "imbalance_cpu": "up"}
    for rules in ({"measures": parse_measures(["packing"])}, {"gates": (parse_gate("packing >= -1%"),)}):
        found = compare(changes, 5.0, **rules)
        assert (found.verdict, describe_aim(found)) == ("same", "")
        assert compare(changes | {"unplaced": "up"}, **rules).verdict == "worse"


def test_the_first_sentence_names_the_gain_beside_the_price():
    gain = "CPU imbalance is"
    assert verdict_sentence(compare({"imbalance_cpu": "down"}, 1.0), "old") == (
        f"new is better than old: {gain} 21.8 % instead of 43.5 %, at the cost of 1 move instead of 0."
    )
    assert verdict_sentence(compare({"imbalance_cpu": "perhaps down"}, 4.1), "old") == (
        f"It is unclear whether new is better or worse than old: {gain} 32.9 % instead of 43.5 %, which is not "
        "statistically significant, at the cost of 4.1 moves instead of 0. More seeds can decide; try --seeds 50."
    )


def test_the_aim_of_a_custom_strategy_in_both_arms_is_named_as_declared():
    mine = ArmAims(strategies={"mine": "pack"})
    text = describe_aim(compare(PACKED, candidate=mine, baseline=mine))
    assert text.startswith("The objective is dense packing, as declared by mine. Name another with --metric")


def test_an_assumed_aim_is_named_with_the_flag_for_a_great_gain():
    text = describe_aim(compare(PACKED))
    assert text.startswith("The assumed objective is load balance, which is that of spread. Name another with --metric")
    assert "--metric packing would judge" in text
    assert "--metric nodes_used:lower would judge" in describe_aim(compare({"nodes_used": "down"}))
    assert "--metric busy:lower would judge" in describe_aim(compare({"busy": "down"}, directions={"busy": ""}))
    assert "would judge" not in describe_aim(compare(PACKED | {"overloaded_time": "up"}))
    assert "would judge" not in describe_aim(compare({"imbalance_cpu": "down", "peak_cpu": "down"}))


@pytest.mark.parametrize("aim", ["packs", "packing", "pakking:higher", "run_seconds:lower"])
def test_an_aim_of_a_plugin_that_no_run_shows_is_refused(aim):
    with pytest.raises(InvalidSpec, match=f"mine declares aim = {aim!r}, wanted: "):
        require_known_aims({"other": "pack", "mine": aim}, ["packing", "run_seconds"])


def test_a_strategy_for_other_machines_is_judged_by_the_aim_of_the_baseline():
    found = compare(PACKED, candidate=ArmAims(strategies={"fgd": "fragmentation_gpu:lower"}))
    assert found.aim.source == "assumed"
    assert "fgd has the objective fragmentation_gpu, which these runs lack" in describe_aim(found)


@pytest.mark.parametrize(("first_gain", "seeds", "verdict"), [(1, 30, "better"), (11, 30, "better"), (31, 30, "worse")])
def test_the_price_ends_no_comparison_early(first_gain, seeds, verdict):
    def change(seed, old):
        is_gain = seed >= first_gain and (first_gain == 1 or seed % 2)
        return old | {"moves": 2 * old["moves"], "pending_seconds_p99": old["pending_seconds_p99"] - 20 * is_gain}

    report = Trial(a_plan()).run(SyntheticBackend(change, noise=0))
    assert (report.seeds, report.verdict) == (seeds, verdict)


@pytest.mark.parametrize("metric", ["exposed_node", "exposed_zone"])
def test_lost_availability_is_only_shown_under_another_objective(metric):
    comparison = compare({"packing": "up", metric: "up"}, candidate=PACK)
    assert (comparison.verdict, metric in choose_table_metrics([comparison])) == ("better", True)


@pytest.mark.parametrize(("change", "verdict", "costs"), [("slightly up", "better", 1), ("once up", "inconclusive", 0)])
def test_a_small_or_rare_rise_in_exposure_does_not_pass_silently(change, verdict, costs):
    comparison = compare({"imbalance_cpu": "down", "exposed_node": change})
    assert (comparison.verdict, len(find_caveats(comparison, []))) == (verdict, costs)


def test_the_table_has_what_decides_or_was_named():
    changes = {"imbalance_cpu": "down", "imbalance_tasks": "up"}
    assert "imbalance_tasks" in choose_table_metrics([compare(changes).without_intervals()])
    assert choose_table_metrics([compare(changes, gates=(parse_gate("moves <= +1"),))]) == []
    assert choose_table_metrics([compare({}, measures=parse_measures(["moves"]))]) == ["moves"]


def test_the_table_has_a_guardrail_that_is_outweighed():
    assert "overloaded_time" in choose_table_metrics(
        [compare({"unserved_excess_cpu": "down", "overloaded_time": "up"})]
    )


def test_availability_pays_for_no_moves_under_another_objective():
    comparison = compare({"exposed_node": "down"}, 4, with_plugin("packing:higher"))
    assert (comparison.verdict, "exposed_node" in choose_table_metrics([comparison])) == ("worse", False)


def test_the_table_has_a_loss_of_the_objective_that_is_outweighed():
    comparison = compare({"imbalance_cpu": "down", "imbalance_tasks": "up"})
    assert comparison.verdict == "better"
    assert choose_table_metrics([comparison]) == ["imbalance_cpu", "imbalance_memory", "imbalance_tasks"]


@pytest.mark.parametrize(
    ("change", "verdict"),
    [("down", "same"), ("perhaps down", "inconclusive"), ("up", "worse"), ("mostly down", "same")],
)
@pytest.mark.parametrize(
    "objective",
    [{}, {"measures": parse_measures(["hard_violations"])}, {"candidate": with_plugin("hard_violations:lower")}],
)
def test_fewer_hard_violations_are_no_gain_and_a_possible_loss_still_counts(change, verdict, objective):
    comparison = compare({"hard_violations": change}, **objective)
    [effect] = (one for one in comparison.judged if one.metric == "hard_violations")
    assert (comparison.verdict, effect.verdict) == (verdict, verdict)
    assert "hard_violations" in choose_table_metrics([comparison])
    assert bool(comparison.why_no_gain) == (verdict == "same")


def test_fewer_hard_violations_hide_no_other_change():
    assert compare({"hard_violations": "down", "imbalance_cpu": "down"}).reason == "better: imbalance_cpu"
    assert compare({"hard_violations": "down", "imbalance_cpu": "up"}).reason == "worse: imbalance_cpu"


def test_fewer_hard_violations_are_worth_moves():
    assert compare({"hard_violations": "down"}, moves=4).verdict == "same"
    assert compare({"hard_violations": "slightly down"}, moves=4).verdict == "worse"


def test_only_a_relevant_decrease_of_hard_violations_without_thresholds_is_explained():
    assert not compare({"hard_violations": "slightly down"}).why_no_gain
    assert not compare({"hard_violations": "down"}, gates=(parse_gate("hard_violations<=-10%"),)).why_no_gain
