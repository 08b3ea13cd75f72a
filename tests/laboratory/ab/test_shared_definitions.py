"""One set of definitions measures all arms of an A/B test, and each arm decides with its own code."""

import hashlib
import json
import random
import re
from pathlib import Path

import pytest
from laboratory.ab.gate_matrix import DISKS, HARD_TERMS, HEAD, JOBS, LATE, PRICED, RENT, SOFT_TERMS, THREE
from laboratory.ab.test_regression_tests import pull_request  # noqa: F401 - a fixture
from support.command_line import run_command

from swarmlab.laboratory import compare
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

pytestmark = pytest.mark.slow
ONE_CPU = "--workload=jobs.csv --cluster=1x1cpu/1GiB"
SSD_SCORE = "@hookimpl\ndef swarmlab_score(node): return node.labels['rent'] == '1'\n"


@pytest.fixture(autouse=True)
def _in_a_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in {"priced.yml": PRICED, "three.yml": THREE, "disks.yml": DISKS, "jobs.csv": JOBS}.items():
        Path(name).write_text(text)


def write(**plugins):
    for name, code in plugins.items():
        Path(f"{name}.py").write_text(HEAD + code)


def run_ab(flags):
    """Return the comparison, with the report's `plan` and {metric: its values in the order of the arms}."""
    result = run_command(f"ab -q -ojson --jobs=1 --seeds=2 --skip-estimates {flags}".split())
    assert result.out, result.err
    report, values = json.loads(result.out), {}
    for run in [run for run in report["runs"] if run["seed"] == 1]:
        for name, value in run["metrics"].items():
            values.setdefault(name, []).append(round(value, 6))
    comparison = report["comparisons"][0]
    warnings = " ".join(comparison.get("warnings", ()))
    return comparison | {"plan": report["plan"], "values": values, "warnings": warnings}


#: Each number of this plugin is an option. Its strategy gives each task a fixed node.
TUNABLE = """
@hookimpl
def swarmlab_add_options():
    return [Option(name, 1.0, name) for name in ("price", "weight", "load", "threshold", "deadline")]
@hookimpl
def swarmlab_cost(node, options):
    return options["price"] * len(node.tasks) ** 2
@hookimpl
def swarmlab_affinity(options):
    return [parse_term(f"service!=s0 weight={options['weight']}"), apart("s1", "s0", hard=False)]
@hookimpl
def swarmlab_usage(now, options):
    cpus = options["load"] * (1 + now // SECOND % 3)
    return Samples(samples=(Sample(at=now, node="w1", nano_cpus=int(cpus * 1e9)),), interval=SECOND)
@hookimpl
def swarmlab_measure(cluster, options):
    crowded = sum(len(node.tasks) > options["threshold"] for node in cluster.nodes)
    return {"crowded": (crowded, "lower"), "noise": (sum(node.measured_cpus for node in cluster.nodes), "lower")}
@hookimpl
def swarmlab_metrics(view, options):
    return {"slack": options["deadline"] - float(view.usage().nano_cpus.sum()) / 1e9}
"""
FIXED = """
class Fixed(Strategy):
    name = "fixed"
    def place(self, task, nodes):
        return min(nodes, key=lambda node: (len(node.tasks) // 2, node.name))
"""


def draw_options(rng):
    names = "price", "weight", "load", "threshold", "deadline"
    return {f"mine.{name}": str(rng.choice((0.5, 2, 3))) for name in rng.sample(names, rng.randint(1, len(names)))}


@pytest.mark.search(3)
def test_other_definitions_alone_change_no_metric(seed):
    rng = random.Random(seed)
    write(mine=TUNABLE, fixed=FIXED)
    services = {f"s{number}": {"replicas": rng.randint(2, 4), "cpus": 0.25} for number in range(2)}
    nodes = [{"name": "w", "count": rng.randint(2, 3)}]
    Path("load.yml").write_text(json.dumps({"nodes": nodes, "services": services, "until": "5s"}))
    options = draw_options(rng)
    result = compare(
        "load.yml",
        baseline="./fixed.py",
        plugins="./mine.py",
        candidate_parameters=options,
        seeds=1,
        skip_estimates=True,
        accept_metrics=rng.random() < 0.5,
    )
    old, new = ({name: run[name] for name in run.keys() - {"arm", "title", *ADVISORY}} for run in result.runs)
    assert old.keys() >= {"goal_cost", "broken_affinity", "crowded", "noise", "slack"}
    assert old == new, options
    assert result.verdict not in ("better", "worse")


@pytest.mark.parametrize(("flag", "costs", "other"), [("", [12, 12], "dear"), ("--accept-metrics", [36, 36], "rent")])
def test_two_cost_files_are_not_summed(flag, costs, other):
    write(rent=RENT, dear=RENT.replace("return ", "return 3 * "))
    found = run_ab(
        f"--baseline=spread --baseline-plugin=./rent.py --candidate-plugin=./dear.py --workload=priced.yml {flag}"
    )
    assert found["values"]["goal_cost"] == pytest.approx(costs, rel=0.05)
    assert found["warnings"].startswith(f"spread + {other} defines goal_cost differently")
    assert ("add --accept-metrics" in found["warnings"]) == (not flag)


def test_a_baseline_without_costs_is_priced_by_those_of_the_candidate():
    write(rent=RENT)
    found = run_ab("--candidate-plugin=./rent.py --workload=priced.yml --set=effort=0.01")
    assert [arm["strategy"] for arm in found["plan"]["arms"]] == ["optimal"] * 2
    assert found["values"]["goal_cost"] == pytest.approx([12, 1], rel=0.05)
    assert (found["verdict"], found["warnings"]) == ("better", "")


@pytest.mark.parametrize("flags", ["--plugin=./score.py", "--rebalance=rebalance", "--baseline=spread"])
def test_another_policy_keeps_the_default_strategy(flags):
    write(rent=RENT, score=SSD_SCORE)
    found = run_ab(f"--candidate-plugin=./rent.py --workload=priced.yml {flags}")
    assert [arm["strategy"] for arm in found["plan"]["arms"]] == ["spread"] * 2
    assert (found["basis"], found["untested"][0]["code"]) == ("untested", "idle_cost")
    assert "--baseline optimal" in found["next_step"]


def test_a_cost_that_all_arms_share_is_not_untested():
    write(rent=RENT)
    found = run_ab("--candidate=least-allocated --plugin=./rent.py --workload=priced.yml")
    assert (found["verdict"], found["plan"]["setting"].get("measures")) == ("same", None)


def test_the_flag_is_refused_if_no_definition_can_differ():
    result = run_command(["ab", "--candidate=binpack", "--accept-metrics"])
    assert (result.code, "arms whose definitions differ" in " ".join(result.err.split())) == (2, True)


def test_the_first_plugin_with_a_metric_defines_it():
    write(strict=LATE, kind=LATE.replace("500", "5000"))
    found = run_ab(f"--baseline-plugin=./strict.py --candidate-plugin=./kind.py {ONE_CPU}")
    assert (found["verdict"], found["values"]["late"]) == ("same", [5, 5])
    assert "kind defines late differently" in found["warnings"]


COUNTING = """
aim = "asked:lower"
ASKED = []
@hookimpl
def swarmlab_add_options(): return [Option("factor", 2, "scales the metric")]
@hookimpl
def swarmlab_score(node): ASKED.append(1)
@hookimpl
def swarmlab_metrics(options): return {"asked": options["factor"] * %s}
"""


@pytest.mark.long
@pytest.mark.parametrize("state", ["any(ASKED)", "ASKED[0]"])
def test_a_gain_that_no_copy_can_compute_is_not_trusted(state):
    write(mine=COUNTING % state)
    flags = "--plugin=./mine.py --candidate-set=mine.factor=1 --workload=disks.yml"
    found = run_ab(flags)
    assert (found["basis"], found["values"]["asked"]) == ("unjudged change", [2, 1])
    assert run_ab(f"{flags} --accept-metrics")["verdict"] == "better"


def test_a_new_hard_rule_is_no_gain_in_its_own_guardrail():
    write(mine=HARD_TERMS.replace('"spread"', '"pending_seconds_p99:lower"'))
    found = run_ab("--candidate-plugin=./mine.py --workload=three.yml")
    old, new = found["values"]["hard_violations"]
    assert (old > 0, new, found["verdict"]) == (True, 0, "same")


def test_the_repair_of_a_violation_is_worth_its_moves():
    Path("site.yml").write_text(
        "nodes: [{name: w, count: 2, labels: {pool: a}}]\nuntil: 10m\nevents: [{at: 10s, label: {w1: {pool: b}}}]\n"
        "services: {web: {replicas: 2, labels: {swarmlab.affinity.a: node.labels.pool==a}}}"
    )
    write(mine="aim = 'unplaced:lower'\n@hookimpl\ndef swarmlab_observe(): pass")
    found = run_ab("--candidate=rebalance --plugin=./mine.py --workload=site.yml")
    assert (found["values"]["moves"], found["verdict"]) == ([0, 1], "same")


@pytest.mark.parametrize(("names", "unmet"), [("spread", [0, 0]), ("binpack", [0, 0]), ("spread, binpack", [1, 1])])
def test_an_expectation_counts_only_if_all_arms_are_checked(names, unmet):
    event = f"{{at: 9s, expect: {{strategies: [{names}], running: {{db: 5}}}}}}"
    Path("site.yml").write_text(f"{DISKS}strategies: [spread, binpack]\nevents: [{event}]")
    found = run_ab("--candidate=binpack --workload=site.yml --metric=unmet")
    assert (found["verdict"], found["values"]["unmet"]) == ("same", unmet)
    assert (f"{names} fails an expectation that does not count" in found["warnings"]) == (unmet == [0, 0])


def test_a_resumed_test_counts_no_expectation_that_omits_an_arm():
    event = "{at: 9s, expect: {strategies: [binpack], running: {db: 5}}}"
    Path("site.yml").write_text(f"{DISKS}strategies: [spread, binpack]\nevents: [{event}]")
    flags = "--candidate=binpack --workload=site.yml --metric=unmet --output=out"
    first, resumed = run_ab(flags), run_ab(f"{flags} --resume")
    assert (resumed["verdict"], resumed["values"]["unmet"]) == ("same", [0, 0])
    assert resumed["warnings"] == first["warnings"]
    assert "Reused 4 of 4" in run_command(f"ab --jobs=1 --seeds=2 --skip-estimates {flags} --resume".split()).err


@pytest.fixture
def judge_change(pull_request):  # noqa: F811
    """Return the regression test of an edit."""

    def judge(code, old, new, flags):
        pull_request({"mine.py": HEAD + code, "priced.yml": PRICED, "disks.yml": DISKS, "jobs.csv": JOBS}, old, new)
        return run_ab(f"--plugin=./mine.py --baseline-ref=HEAD {flags}")

    return judge


APART = "aim = 'spread'\n@hookimpl\ndef swarmlab_affinity(): return [apart('db', 'db'), apart('db', 'web')]"


@pytest.mark.parametrize(
    ("old", "new", "is_relaxed"), [("apart('db', 'db'), ", "", True), ("'db', 'web'", "'web', 'db'", False)]
)
def test_a_hard_rule_is_not_relaxed_unnoticed_where_the_strategy_follows_it_anyway(judge_change, old, new, is_relaxed):
    found = judge_change(APART, old, new, "--workload=disks.yml")
    assert (found["identical"], found["verdict"]) == (True, "inconclusive" if is_relaxed else "same")
    assert ("of db is relaxed, add --accept-metrics (in CI, the label" in found["warnings"]) == is_relaxed


@pytest.mark.parametrize(
    ("old", "new", "basis"),
    [
        ("== '1'", "!= '5'", None),
        pytest.param("else 0", "else 0 * len(node.tasks)", None, marks=pytest.mark.long),
        pytest.param("return float", "return -float", "unjudged change", marks=pytest.mark.long),
        ("else 0", "else 0  # free", None),
    ],
)
def test_only_a_cost_with_other_values_beside_a_score_is_unjudged(judge_change, old, new, basis):
    found = judge_change(RENT + SSD_SCORE, old, new, "--workload=priced.yml")
    assert (found.get("basis"), found["verdict"]) == (basis, "inconclusive" if basis else "same")
    assert ("--baseline optimal. To accept them, add --accept-metrics" in found["warnings"]) == bool(basis)
    assert ("its costs are equal for these placements" in found["warnings"]) == ("len(" in new)
    assert "not tested" not in found["summary"]


def test_the_label_accepts_a_cost_that_nothing_minimizes(judge_change):
    found = judge_change(RENT + SSD_SCORE, "return float", "return -float", "--workload=priced.yml --accept-metrics")
    assert found["verdict"] == "same"
    assert "but the cost function of mine was not tested, because no strategy minimizes it" in found["summary"]


@pytest.mark.parametrize(("new", "basis"), [("-1 * ", "unjudged change"), ("1.0 * ", None)])
def test_a_stateful_cost_is_judged_by_its_values_too(judge_change, new, basis):
    code = "SEEN = []\n@hookimpl\ndef swarmlab_score(node): return SEEN.append(1) or node.labels['rent'] == '1'\n"
    code += "@hookimpl\ndef swarmlab_cost(node): return 1 * any(SEEN) * len(node.tasks)"
    assert judge_change(code, "1 * ", new, "--workload=priced.yml --metric=imbalance_tasks").get("basis") == basis


@pytest.mark.parametrize("flag", ["", "--accept-metrics"])
def test_each_report_names_a_lost_hard_rule(judge_change, flag):
    Path("three.yml").write_text(THREE)
    found = judge_change(HARD_TERMS, ', apart("web", "db")', "", f"--workload=three.yml {flag}")
    assert (found["verdict"] == "worse") == (not flag)
    assert re.match(r"In the new version, the hard rule service!=db of web is relaxed\.", found["warnings"])


ONE = "@hookimpl\ndef swarmlab_%s(): return {'kept': 5, 'one': 1}"


@pytest.mark.parametrize("hook", ["measure", "metrics"])
@pytest.mark.parametrize(("new", "basis"), [("'unit': 1", None), ("'unit': 2", "unjudged change")])
def test_a_renamed_metric_is_not_lost(judge_change, hook, new, basis):
    assert judge_change(ONE % hook, "'one': 1", new, ONE_CPU).get("basis") == basis


def test_a_change_does_not_select_the_strategy_of_its_test(judge_change):
    flipped = "else 9\n@hookimpl\ndef swarmlab_filter(node): return True"
    found = judge_change(RENT, "else 0", flipped, "--workload=priced.yml --set=effort=0.01")
    assert found["verdict"] == "worse"


@pytest.mark.long(anywhere=True)
def test_a_new_plugin_excuses_no_change_of_a_cost_function(pull_request):  # noqa: F811
    pull_request({"rent.py": HEAD + RENT, "priced.yml": PRICED}, "return ", "return -")
    write(soft=SOFT_TERMS)
    found = run_ab("--plugin=./rent.py --plugin=./soft.py --baseline-ref=HEAD --allow-new --workload=priced.yml")
    assert (found["verdict"], "without the new code" in found["summary"]) == ("worse", True)


def test_a_candidate_may_set_a_parameter_of_the_strategy_that_minimizes_its_costs():
    write(rent=RENT)
    found = run_ab("--plugin=./rent.py --workload=priced.yml --candidate-set=effort=0.01")
    assert [arm["strategy"] for arm in found["plan"]["arms"]] == ["optimal", "optimal"]


def test_the_label_does_no_harm_if_no_definition_has_changed(judge_change):
    found = judge_change(APART, "aim", "# A comment.\naim", "--workload=disks.yml --accept-metrics")
    assert found["verdict"] == "same"


STATEFUL_MODEL = """
aim = "completion_seconds_mean:lower"
SCORED = []
@hookimpl
def swarmlab_score(node): SCORED.append(1)
@hookimpl
def swarmlab_start_delay(start): return 60 * %s
"""


@pytest.mark.parametrize("state", ["any(SCORED)", "SCORED[0]"])
def test_a_kinder_model_that_needs_state_is_not_trusted(judge_change, state):
    found = judge_change(STATEFUL_MODEL % state, "60", "6", "--workload=jobs.csv --cluster=2x1cpu/1GiB")
    old, new = found["values"]["completion_seconds_mean"]
    assert (found["basis"], new < old) == ("unjudged change", True)


def test_a_comment_does_not_change_a_stateful_model(judge_change):
    code = STATEFUL_MODEL % "any(SCORED)" + "def unused(): import broken"
    Path("broken.py").write_text("not Python at all")
    found = judge_change(code, "[]", "[]  # note", "--workload=jobs.csv --cluster=2x1cpu/1GiB")
    assert "the arms differ" not in found["summary"]


def test_a_queue_with_a_custom_metric_has_a_regression_test(pull_request):  # noqa: F811
    code = "@hookimpl\ndef swarmlab_schedule(turn):\n    for job in turn.waiting: turn.start(job)\n"
    code += "@hookimpl\ndef swarmlab_measure(cluster): return {'one': (1, 'lower')}"
    pull_request({"mine.py": HEAD + code, "jobs.csv": JOBS}, "(1,", "(0,")
    found = run_ab(f"--queue=./mine.py --baseline-ref=HEAD {ONE_CPU}")
    assert (found["verdict"], found["values"]["one"]) == ("same", [1, 1])


#: The terms of `db` are needed before its filter runs, but those of `late` only afterwards.
NEEDS_STATE = """
STATE = {}
@hookimpl
def swarmlab_filter(node):
    STATE["seen"] = True
    return True
@hookimpl
"""
LATE_SERVICE = "events: [{at: 9s, deploy: {late: {replicas: 2}}}]"
LATE_TERM = "def swarmlab_affinity(service): return [apart('late', 'late', hard=%s)] if service.name == 'late' else []"


@pytest.mark.parametrize(
    ("metric", "hook"),
    [
        ("goal_cost", "def swarmlab_cost(node): return len(node.tasks) and STATE['seen']"),
        pytest.param("broken_affinity", LATE_TERM % "not STATE['seen']", marks=pytest.mark.long),
        pytest.param("hard_violations", LATE_TERM % "STATE['seen']", marks=pytest.mark.long),
    ],
)
def test_a_copy_that_lacks_state_fails_no_run(metric, hook):
    write(mine=NEEDS_STATE + hook)
    Path("site.yml").write_text(DISKS + LATE_SERVICE)
    found = run_ab("--baseline=spread --candidate-plugin=./mine.py --workload=site.yml")
    assert (found["seeds"], len(found["values"][metric])) == (2, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("is_hard", "edit", "flag", "is_unjudged"),
    [
        (True, "'other'", "", True),
        (True, "'other'", "--accept-metrics", False),
        (True, "('late')", "", False),
        (False, "'other'", "", False),
    ],
)
def test_a_stateful_hard_rule_is_not_lost_unnoticed(is_hard, edit, flag, is_unjudged, pull_request):  # noqa: F811
    terms = f"[parse_term('node.labels.disk==ssd{'' if is_hard else ' weight=1'}')]"
    condition = "service.name in ('late', 'last') and STATE['seen']"
    hook = f"def swarmlab_affinity(service): return {terms} if {condition} else []"
    events = "events: [{at: 9s, deploy: {late: {replicas: 2}, last: {replicas: 2}}}]"
    pull_request({"mine.py": HEAD + NEEDS_STATE + hook, "site.yml": DISKS + events}, "'late'", edit)
    found = run_ab(f"--plugin=./mine.py --baseline-ref=HEAD --workload=site.yml --metric=imbalance_tasks {flag}")
    assert ("checks its hard rules for itself" in found["reason"]) == is_unjudged, found["reason"]
    assert found["verdict"] == "inconclusive" or not is_unjudged


STACKED = """
SCORED = []
@hookimpl
def swarmlab_score(node): SCORED.append(1)
@hookimpl
def swarmlab_measure(cluster): return {"stacked": (any(SCORED) * max(len(n.tasks) for n in cluster.nodes), "higher")}
"""
ON_SSD = "@hookimpl\ndef swarmlab_affinity(): return [parse_term('node.labels.disk==ssd')]\n"
NO_USAGE = "@hookimpl\ndef swarmlab_usage(): return None"


@pytest.mark.parametrize(("code", "verdict"), [(ON_SSD, "better"), (ON_SSD + NO_USAGE, "inconclusive")])
def test_a_stateful_metric_that_all_arms_compute_alike_is_trusted(code, verdict):
    write(stacked=STACKED, mine=code)
    found = run_ab("--plugin=./stacked.py --candidate-plugin=./mine.py --workload=disks.yml")
    assert (found["verdict"], found["values"]["stacked"]) == (verdict, [1, 2])


def test_other_decisions_excuse_no_cost_that_nothing_minimizes(judge_change):
    code = "@hookimpl\ndef swarmlab_score(node): return node.labels['rent'] == '1'\n"
    found = judge_change(code, "'1'\n", "'5'\n" + RENT, "--workload=priced.yml --baseline=spread")
    assert not found.get("identical")
    assert (found["verdict"], found.get("basis")) == ("inconclusive", "unjudged change")


def test_a_model_that_no_arm_shares_has_the_hash_of_earlier_releases():
    """Otherwise, beside an arm that installs 0.13.0, the report would say that equal models differ."""
    write(mine="@hookimpl\ndef swarmlab_speed(): return 2.0")
    result = simulate(Run(workload="jobs.csv", strategy="spread", cluster="1x1cpu/1GiB", plugins=("./mine.py",)))
    assert result.job_models == {"mine": hashlib.sha256(b"[]" + Path("mine.py").read_bytes()).hexdigest()}
