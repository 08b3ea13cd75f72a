"""A report begins with a headline, one table and at most three notes."""

import pytest
from laboratory.synthetic_runs import a_plan
from msgspec.structs import replace

from swarmlab.cli.laboratory.ab import tables
from swarmlab.laboratory.ab.comparison import ComparisonRules, compare_arms
from swarmlab.laboratory.ab.gates import parse_gate
from swarmlab.laboratory.ab.summary import _suggest_metric, describe_possible_loss
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.runs import ArmAims
from swarmlab.laboratory.reports.markdown import markdown_of
from swarmlab.laboratory.reports.mean_charts import choose_chart_metrics
from swarmlab.laboratory.reports.openmetrics import _overview_metrics, _ScorecardRow
from swarmlab.laboratory.reports.overview import ResultCell, to_overview
from swarmlab.laboratory.traces.notes import (
    Note,
    NoteCode,
    to_notes,
)

BASE = {
    "pending_seconds_p99": 2,
    "unplaced": 0,
    "moves": 0,
    "packing": 0.5,
    "imbalance_cpu": 0.4,
    "imbalance_memory": 0,
}


def judge(name, aim="spread", gates=(), noise=0.02, **values):
    pairs = [
        (BASE, BASE | {key: value * (1 + noise * (-1) ** seed) for key, value in values.items()}) for seed in range(12)
    ]
    rules, aims = ComparisonRules(gates=tuple(map(parse_gate, gates))), (ArmAims(), ArmAims(strategies={name: aim}))
    return replace(compare_arms(name, pairs, seen=[12], planned=12, rules=rules, aims=aims), baseline="old")


def a_report(*comparisons, **fields):
    return TrialReport(plan=a_plan(), verdict="worse", comparisons=comparisons, seeds=12, **fields)


@pytest.fixture
def report():
    return a_report(
        judge("fair", imbalance_cpu=0.3),
        judge("even", imbalance_cpu=0.1, moves=3),
        judge("twin", imbalance_cpu=0.1),
        judge("slow", imbalance_cpu=0.01, pending_seconds_p99=9),
        judge("idle", "pack"),
    )


def test_the_headline_names_the_best_for_each_objective(report):
    assert to_overview(report).headline == [
        "Best for load balance: even and twin (CPU imbalance is 10 % instead of 40 %).",
        "For dense packing, no candidate is shown to beat old.",
        "Worse than old: slow.",
    ]


def test_the_table_has_the_objectives_then_the_guardrails_that_differ_and_the_moves(report):
    rows = {row.title: row.cells for row in to_overview(report).rows}
    assert [*rows] == ["CPU imbalance", "packing density", "p99 pending time", "move count"]
    assert [cell.value for cell in rows["CPU imbalance"]] == ["40 %", "30 %", "10 %", "10 %", "1 %", "40 %"]
    assert [cell.verdict for cell in rows["CPU imbalance"]] == ["", *["better"] * 4, ""]
    assert [rows["CPU imbalance"][at].interval for at in (1, 5)] == ["-26..-24%", ""]


@pytest.mark.parametrize("has_groups", [False, True])
def test_the_mean_wait_has_one_row_also_if_only_one_candidate_has_the_waits_of_groups(has_groups):
    compared = judge("a", imbalance_cpu=0.1)
    [effect] = (one for one in compared.effects if one.metric == "imbalance_cpu")
    plain = replace(compared, effects=(replace(effect, metric="wait_seconds_mean"),))
    other = replace(plain, candidate="b", waits=(replace(effect, metric="all jobs"),) * has_groups)
    titles = [row.title for row in to_overview(a_report(plain, other)).rows]
    assert (len(titles), "mean wait of all jobs" in titles) == (1, has_groups)


@pytest.mark.parametrize(("accounts", "says"), [(3, False), (4, True)])
def test_the_caption_says_if_some_accounts_of_one_candidate_have_no_row(accounts, says):
    plain = judge("a", imbalance_cpu=0.1)
    waits = tuple(replace(plain.effects[0], metric=f"account {number}") for number in range(accounts))
    caption = to_overview(a_report(plain, replace(plain, candidate="b", waits=waits))).caption
    assert ("only the 3 largest accounts" in caption) == says


def test_thresholds_replace_the_objective():
    gates = ["packing >= +5%"]
    overview = to_overview(
        a_report(judge("a", gates=gates, packing=0.9, moves=1), judge("b", gates=gates, packing=0.1))
    )
    assert overview.headline == ["Passed the thresholds: a.", "Failed: b."]
    rows = [(row.title, *(cell.verdict for cell in row.cells[1:])) for row in overview.rows]
    assert rows == [(*gates, "passed", "failed"), ("move count", "", "")]


def test_likely_bugs_are_the_first_of_three_notes():
    comparisons = replace(judge("a"), warnings=("Changed.",)), judge("b")
    notes = [*to_notes(NoteCode.RUN, ["One", "Two"]), Note(NoteCode.IDLE_HOOK, "Bug")]
    overview = to_overview(a_report(*comparisons).with_notes(notes))
    assert (overview.notes, overview.more_notes) == (["Bug.", "a: Changed.", "One."], 1)


def test_an_inconclusive_test_names_the_largest_possible_loss():
    comparison = judge("a", noise=0.3, imbalance_cpu=0.42, pending_seconds_p99=2)
    [high] = (effect.change_high for effect in comparison.effects if effect.metric == "imbalance_cpu")
    assert describe_possible_loss(comparison).endswith(f": CPU imbalance may be worse by {100 * high:.3g} %.")
    assert not describe_possible_loss(judge("a", imbalance_cpu=0.9))


@pytest.mark.parametrize(
    ("exposures", "end"), [([1, 1, 0.1], "may be worse by 80"), ([0.9, 0.9, 0.9], "is significant, and may reach 70")]
)
def test_a_possible_loss_exposes_at_most_all_services(exposures, end):
    old = {"imbalance_cpu": 0.4, "exposed_node": 0.2}
    pairs = [(old, {"imbalance_cpu": 0.2, "exposed_node": share}) for share in exposures]
    comparison = compare_arms("new", pairs, seen=[3], planned=3, rules=ComparisonRules())
    assert describe_possible_loss(comparison).endswith(f"exposure {end} percentage points.")
    own = replace(comparison, effects=tuple(replace(one, is_own=True) for one in comparison.effects))
    assert describe_possible_loss(own).endswith(" %.")


def test_an_absolute_loss_of_a_share_is_in_percentage_points():
    comparison = judge("a", noise=3, imbalance_memory=0.02)
    [high] = (effect.high for effect in comparison.effects if effect.metric == "imbalance_memory")
    assert describe_possible_loss(comparison).endswith(f"may be worse by {100 * high:.3g} percentage points.")


def test_only_json_calls_disruption_a_price():
    pairs = [(BASE, BASE | {"moves": 9, "packing": 0.52 + 0.1 * (-1) ** seed}) for seed in range(12)]
    comparison = compare_arms("a", pairs, seen=[12], planned=12, rules=ComparisonRules(aim="pack"))
    assert comparison.reason == "may be better: packing; price: moves"
    assert tables._describe_reason(comparison) == "may be better: packing; more disruption: moves"


def test_the_verdict_line_says_inconclusive_once():
    assert tables._describe_reason(judge("a", noise=0.3, imbalance_cpu=0.42)) == "not enough evidence on imbalance_cpu"


@pytest.mark.parametrize(("share", "notes", "is_shown"), [(0.1, "AB", True), (0.1, "ABC", False), (0, "", False)])
def test_tasks_that_never_get_a_node_take_a_free_note(share, notes, is_shown):
    comparison = judge("a", imbalance_cpu=0.1)
    effects = tuple(
        replace(one, baseline=share, candidate=share) if one.metric == "unplaced" else one for one in comparison.effects
    )
    report = a_report(replace(comparison, effects=effects, wait_cause="No suitable node.")).with_notes(
        to_notes(NoteCode.RUN, notes)
    )
    assert ("No suitable node." in to_overview(report).notes) == is_shown


@pytest.mark.parametrize(("width", "blocks"), [(160, 1), (80, 1), (50, 2)])
def test_arms_that_do_not_fit_a_terminal_continue_below(report, monkeypatch, capsys, width, blocks):
    monkeypatch.setattr(tables, "on_terminal", lambda: True)
    monkeypatch.setenv("COLUMNS", str(width))
    tables._print_overview(to_overview(report), has_details=False)
    text = capsys.readouterr().out
    assert (text.count("METRIC"), text.count("✓"), max(map(len, text.splitlines())) <= width) == (blocks, 5, True)
    assert ("-26..-24%" in text, "-o wide shows the intervals" in " ".join(text.split())) == (width == 160, width < 160)


def test_the_notes_have_the_doubts_that_the_headline_lacks():
    one = replace(judge("a"), caveats=("doubt", "loss"), losses=("loss",))
    assert to_overview(a_report(one)).notes == ["Caveat: loss."]
    assert to_overview(a_report(one, judge("b"))).notes == ["a: Caveat: doubt; loss."]


def test_a_missing_value_hides_no_other_change():
    column = tables._to_column("a", [ResultCell("1", "+5%"), ResultCell("")], is_single=True)
    assert [text.split() for text, _ in column] == [["a", "CHANGE"], ["1", "+5%"], []]


def test_the_scorecard_has_the_standard_name():
    [effect] = (one for one in judge("a").effects if one.metric == "packing")
    assert "packing (in %, higher is better), the packing density" in _ScorecardRow(effect, True, "same").labels


@pytest.mark.parametrize(("is_own", "suggested"), [(True, "imbalance_memory"), (False, "")])
def test_a_custom_metric_is_suggested_although_it_is_named_like_a_judged_one(is_own, suggested):
    comparison = judge("a", imbalance_cpu=0.1)
    [gain] = (one for one in comparison.effects if one.metric == "imbalance_cpu")
    other = replace(gain, metric="imbalance_memory", role="", is_own=is_own)
    assert _suggest_metric(replace(comparison, effects=(gain, other)))[0] == suggested


def test_notes_are_ranked_by_their_codes_and_not_their_words():
    codes = NoteCode.USUAL_INPUT, NoteCode.RUN, NoteCode.UNMODELED_INPUT, NoteCode.END
    notes = list(map(Note, codes, ("Usual", "The mean wait is not modeled", "Ignored", "Really?")))
    overview = to_overview(a_report(judge("a")).with_notes(notes))
    assert (overview.notes, overview.more_notes) == (["Really?", "Ignored.", "The mean wait is not modeled."], 0)


def test_verdicts_that_are_too_wide_share_a_line(report):
    assert len(tables._list_verdicts(report, 200)) == 5
    assert tables._list_verdicts(report, 45)[:2] == [
        "verdict: better for fair, even and twin",
        "verdict: worse for slow",
    ]


def test_charts_begin_with_the_objectives_of_the_headline():
    comparisons = [
        judge("slow", pending_seconds_p99=9, imbalance_memory=0.5),
        judge("even", imbalance_cpu=0.1),
        judge("full", "pack", packing=0.9),
    ]
    assert choose_chart_metrics(comparisons) == ["imbalance_cpu", "packing", "pending_seconds_p99", "imbalance_memory"]


@pytest.mark.parametrize(("arms", "text"), [(4, "30 % · -26..-24% · better"), (5, "30 % · better")])
def test_many_arms_have_short_cells_on_the_dashboard(report, monkeypatch, arms, text):
    report = a_report(*report.comparisons[: arms - 1])
    monkeypatch.setattr(TrialReport, "for_readers", lambda report: report)
    cells = _overview_metrics("run", report)["swarmlab_experiment_cell_position"]
    assert ("run", "CPU imbalance", "fair", text) in cells


def test_a_name_is_no_formula_in_markdown():
    assert r"| \$x\$ |" in markdown_of(a_report(judge("$x$", imbalance_cpu=0.1)))


def test_exposure_from_nearly_none_changes_by_a_difference():
    pairs = [({"exposed_node": 1e-4}, {"exposed_node": 0.8 + 0.01 * (-1) ** seed}) for seed in range(12)]
    comparison = compare_arms("a", pairs, seen=[12], planned=12, rules=ComparisonRules())
    [row] = to_overview(a_report(comparison)).rows
    assert row.cells[1].change.startswith("+80 ")


def test_exposure_otherwise_changes_by_a_ratio():
    pairs = [({"exposed_node": 0.4}, {"exposed_node": 0.8})] * 12
    [row] = to_overview(a_report(compare_arms("a", pairs, seen=[12], planned=12, rules=ComparisonRules()))).rows
    assert row.cells[1].change == "+100%"


@pytest.mark.parametrize(("candidates", "notes"), [(1, 3), (2, 2)])
def test_a_long_table_of_several_candidates_takes_the_room_of_a_note(candidates, notes):
    gates = [f"moves <= +{limit}" for limit in range(7)]
    report = a_report(*(judge(f"arm{number}", gates=gates) for number in range(candidates)))
    assert len(to_overview(report.with_notes(to_notes(NoteCode.RUN, "abcd"))).notes) == notes
