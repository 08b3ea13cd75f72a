"""The rules about the arms' own definitions, on synthetic results."""

import pytest
from laboratory.synthetic_runs import a_plan
from msgspec.structs import replace

from swarmlab.laboratory.ab.aims import Aim
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.definition_owners import with_shared_definitions
from swarmlab.laboratory.ab.idle_costs import list_edited_costs, list_idle_costs
from swarmlab.laboratory.ab.metric_changes import MetricChange
from swarmlab.laboratory.ab.own_definitions import (
    describe_uncounted,
    find_partial_expectations,
    judge_definitions,
    without_expectations,
)
from swarmlab.laboratory.ab.regression import judge_version, list_lost_definitions
from swarmlab.laboratory.ab.untested import find_untested
from swarmlab.laboratory.experiment.conditions import ConflictingSettings
from swarmlab.laboratory.experiment.execution.versions import CodeVersion
from swarmlab.laboratory.experiment.loaded_arms import LoadedArm
from swarmlab.laboratory.experiment.runs import (
    COST,
    MEASURE,
    METRICS,
    USAGE,
    Arm,
    Run,
    RunDefinitions,
    RunReasons,
    RunResult,
)
from swarmlab.plugin_host.processes.checkout import Checkout

SPEED = "swarmlab_speed"
RUN = Run(workload="made up", strategy="spread", plugins=("./mine.py",))


def a_result(run=RUN, metrics=(), log="", **definitions):
    reasons = RunReasons(definitions=RunDefinitions(**definitions))
    return RunResult(run=run, metrics=dict(metrics), log_sha256=log, reasons=reasons, measured_by={"late": "mine"})


def with_reasons(result, **fields):
    return replace(result, reasons=replace(result.reasons, **fields))


def a_comparison(verdict, **fields):
    """Return a comparison in which the custom metric `late` has improved, unless the verdict is "same"."""
    own = "same" if verdict == "same" else "better"
    late = MetricChange(metric="late", counts=True, baseline=2, candidate=1, difference=-1, verdict=own)
    comparison = Comparison(candidate="new", seeds=2, identical=False, verdict=verdict, reason="", effects=(late,))
    return replace(comparison, **fields)


@pytest.mark.parametrize(
    ("new", "stateful", "verdict"),
    [
        ({}, ["late"], "better"),
        ({"plugins": ("./other.py", "./mine.py")}, ["late"], "better"),
        ({"plugins": ("./copy/mine.py",)}, ["late"], "inconclusive"),
        ({"parameters": {"mine.deadline": "9"}}, ["late"], "inconclusive"),
        ({"parameters": {"mine.deadline": "9"}}, [], "better"),
        ({"shared_hooks": {USAGE: ()}}, ["late"], "inconclusive"),
        ({}, [SPEED], "inconclusive"),
    ],
)
def test_a_stateful_gain_counts_only_if_the_arms_compute_it_alike(new, stateful, verdict):
    plan, runs = a_plan(), [(a_result(), a_result(replace(RUN, **new)))]
    assert judge_definitions(a_comparison("better"), plan, plan.arms, runs, stateful).verdict == verdict
    assert judge_definitions(a_comparison("worse"), plan, plan.arms, runs, stateful).verdict == "worse"


def checked(failures):
    return replace(a_result(metrics={"unmet": 5}), strategy_expectations=failures)


@pytest.mark.parametrize(("other", "partial"), [({"all": 0}, {"some"}), ({}, {"all", "some"}), (None, set())])
def test_an_expectation_is_partial_if_an_arm_is_known_to_lack_it(other, partial):
    assert find_partial_expectations([checked({"all": 1, "some": 0}), checked(other)]) == partial


def test_a_partial_expectation_is_subtracted_and_one_failure_of_it_is_named():
    failed, arm = checked({"all": 1, "some": 2}), Arm(name="new", strategy="spread")
    assert without_expectations(failed, {"some"}).metrics == {"unmet": 3}
    assert without_expectations(checked(None), {"some"}).metrics == {"unmet": 5}
    assert len(describe_uncounted(arm, [checked({"some": 0}), failed], {"some"})) == 1
    assert describe_uncounted(arm, [failed], {"other"}) == []


def an_arm(name, plugins, ref="", aim="spread"):
    """`plugins` is {hook: the name of the plugin that has it}."""
    definitions = {hook: {f"./{plugin}.py": {}} for hook, plugin in plugins.items()}
    return LoadedArm(Arm(name=name, strategy=name, ref=ref), aim=aim, definitions=definitions)


def share(*arms, **fields):
    return with_shared_definitions(replace(a_plan(), arms=tuple(one.arm for one in arms), **fields), arms)


def test_costs_come_from_one_arm_and_metrics_from_each():
    old, new = an_arm("old", {COST: "rent", METRICS: "late"}), an_arm("new", {COST: "dear", METRICS: "idle"})
    plan = share(old, new)
    assert plan.setting.shared_hooks == {COST: ("rent",), METRICS: ("late", "idle")}
    assert plan.measure_owners == {"rent": "old", "late": "old", "idle": "new"}
    assert share(an_arm("old", {}), new).setting.shared_hooks == {COST: ("dear",), METRICS: ("idle",)}


def test_equal_definitions_need_no_copies_and_only_a_commit_may_accept_them():
    old, new = an_arm("old", {COST: "rent"}), an_arm("new", {COST: "rent"})
    assert share(old, new).setting.measures == {}
    with pytest.raises(ConflictingSettings):
        share(old, new, accepts_metrics=True)
    assert share(an_arm("old", {}, ref="main"), an_arm("new", {}), accepts_metrics=True).setting.measures == {}


def test_one_arm_with_another_swarmlab_limits_the_copies_to_measures():
    plan = share(an_arm("old", {}, aim=None), an_arm("new", {COST: "rent", MEASURE: "late"}))
    assert (plan.has_other_swarmlab, list(plan.setting.measures)) == (True, ["./late.py"])


@pytest.mark.parametrize(("refs", "hooks"), [(["main"], {}), (["main", ""], {SPEED: ("slow",)})])
def test_models_are_shared_if_some_candidate_has_another_commit(refs, hooks):
    candidates = [an_arm(f"new {ref}", {}, ref) for ref in refs]
    assert share(an_arm("old", {SPEED: "slow"}, "main"), *candidates).setting.shared_hooks == hooks


def test_the_copies_of_a_commit_have_its_checkout():
    version = CodeVersion(ref="main", commit="0", folder="b", checkout=Checkout(root="a", tree="b"))
    old = an_arm("old", {METRICS: "late"}, "main")._replace(version=version)
    setting = share(old, an_arm("new", {METRICS: "idle"})).setting
    assert (list(setting.baseline_measures), list(setting.measures)) == (["./late.py"], ["./idle.py"])
    assert setting.baseline_checkout == version.checkout


def priced(cost, code="a", run=RUN, **fields):
    """Return a result whose plugin has a cost function that no strategy reads."""
    return a_result(run, {"goal_cost": cost}, costs={"mine": code}, **fields)


SHARED = replace(RUN, shared_hooks={COST: ("mine",)})


@pytest.mark.parametrize(
    ("new", "is_idle"),
    [
        (priced(1, "b"), False),
        (priced(2, "b", log="other"), True),
        (priced(2), True),  # A data file has changed.
        (priced(2, log="other"), False),
        (priced(2, "b", SHARED), False),
        (priced(2, "b", SHARED, failed=("goal_cost",)), True),
        (priced(1, "b", SHARED, redefined=("goal_cost",)), True),
        (priced(2, "b", has_read_costs=True), False),
        (a_result(SHARED), True),
        (replace(priced(2), reasons=RunReasons()), False),  # Of 0.13.0.
        (replace(priced(2), reasons=None), False),
    ],
)
def test_a_cost_function_is_idle_if_it_has_other_values_that_nothing_reads(new, is_idle):
    assert [one.owner for one in list_idle_costs([(priced(1), new)])] == ["mine"] * is_idle


def test_an_idle_cost_names_the_function_and_not_the_whole_plugin():
    [idle] = list_idle_costs([(priced(1), priced(2))])
    assert idle.describe() == "the cost function of mine was not tested, because no strategy minimizes it"


def test_other_costs_at_one_seed_are_enough():
    runs = [(priced(1), priced(1, "b")), (priced(1), priced(2, "b"))]
    assert (len(list_idle_costs(runs)), list_edited_costs(runs)) == (1, ["mine"])


@pytest.mark.parametrize(
    ("idle", "codes"), [([], ["idle_cost"]), (["mine"], ["idle_hook"]), (["other"], ["idle_hook", "idle_cost"])]
)
def test_a_plugin_is_untested_for_one_reason(idle, codes):
    new = with_reasons(priced(1), idle_plugins=dict.fromkeys(idle, ("swarmlab_score",)))
    arms = Arm(strategy="spread"), Arm(strategy="spread", plugins=("./mine.py", "./other.py"))
    assert [one.code for one in find_untested(a_plan(), *arms, [(a_result(), new)])] == codes


def test_only_a_known_result_can_lack_a_definition():
    old = with_reasons(a_result(own=("late", "kept")), effective_hooks=(("mine", USAGE),))
    assert list_lost_definitions([(old, a_result(own=("kept", "added")))]) == [
        "swarmlab_usage of mine no longer has an effect",
        "late no longer has a value",
    ]
    assert list_lost_definitions([(old, replace(old, reasons=RunReasons()))]) == []


def judge(comparison, runs, stateful=(), **plan):
    """Return the verdict of a regression test, and its warnings as one text."""
    found = judge_version(comparison, replace(a_plan(), **plan), runs, stateful)
    return found.verdict, " ".join(found.warnings)


@pytest.mark.parametrize(
    ("verdict", "is_accepted", "lost", "start"),
    [
        ("worse", False, ("late",), "In the new version, late no longer has a value."),
        ("same", True, ("late",), "In the new version, late no longer has a value."),
        ("same", False, ("late",), "If it is intended that late no longer has a value"),
        ("worse", False, (), ""),
    ],
)
def test_a_lost_definition_has_one_warning(verdict, is_accepted, lost, start):
    _, warnings = judge(a_comparison(verdict), [(a_result(own=lost), a_result())], accepts_metrics=is_accepted)
    assert (warnings.startswith(start), bool(warnings)) == (True, bool(start))


@pytest.mark.parametrize(("verdict", "judged"), [("same", "inconclusive"), ("worse", "worse")])
def test_a_change_that_is_worse_anyway_needs_no_test_of_its_costs(verdict, judged):
    found, warnings = judge(a_comparison(verdict), [(priced(1), priced(2, "b"))])
    assert (found, "To test the new costs" in warnings) == (judged, verdict == "same")


@pytest.mark.parametrize(("code", "is_named"), [("a", False), ("b", True)])
def test_edited_costs_with_equal_values_are_named(code, is_named):
    verdict, warnings = judge(a_comparison("same"), [(priced(1), priced(1, code))])
    assert (verdict, "its costs are equal for these placements" in warnings) == ("same", is_named)


@pytest.mark.parametrize(
    ("is_identical", "notes", "verdict"), [(True, (), "same"), (False, (), "same"), (False, ("bug",), "inconclusive")]
)
def test_other_decisions_without_an_objective_pass_only_without_a_new_note(is_identical, notes, verdict):
    comparison = a_comparison("same", identical=is_identical, aim=Aim(names=("spread",), source="assumed"))
    found, warnings = judge(
        comparison, [(a_result(), with_reasons(a_result(), plugin_notes=notes))], needs_objective=True
    )
    assert (found, "no objective says" in warnings) == (verdict, not is_identical)


@pytest.mark.parametrize(
    ("counts", "is_identical", "verdict"),
    [({}, False, "same"), ({"hard_violations": 0}, False, "inconclusive"), ({"hard_violations": 0}, True, "same")],
)
def test_stateful_hard_rules_at_one_seed_leave_other_decisions_unjudged(counts, is_identical, verdict):
    runs = [(a_result(), a_result()), (a_result(metrics=counts), a_result())]
    assert judge(a_comparison("same", identical=is_identical), runs, ["hard_violations"])[0] == verdict
