"""Code that had no occasion to act is untested, and the report says how to test it."""

import json
import shlex
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.laboratory import compare
from swarmlab.testing.skeleton import KINDS

pytestmark = pytest.mark.slow

HEAD = "from swarmlab.plugin import Option, apart, hookimpl\n"
SMALL = ("--workload=services:count=2,replicas=2,cpu=1", "--cluster=4x4cpu/8GiB")
STACK = "services: {web: {image: web, deploy: {replicas: 3}}}"
CLOSED = 'swarmlab_filter(node): return node.labels.get("zone") != "closed"'
#: It prefers the nodes that `spread` takes anyway.
FEWEST = "swarmlab_score(task, node): return -node.count(task.service)"
OPTION = "swarmlab_add_options(): return [Option('size', 1)]"


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_plugin(*hooks, name="mine"):
    Path(f"{name}.py").write_text(HEAD + "".join(f"@hookimpl\ndef {hook}\n" for hook in hooks))
    return f"./{name}.py"


def run_ab(*flags):
    """Return the exit code and the first comparison."""
    result = run_command(["ab", "-q", "--jobs=1", "--seeds=2", "--skip-estimates", "-ojson", *flags])
    assert result.out, result.err
    return result.code, json.loads(result.out)["comparisons"][0]


@pytest.mark.parametrize(
    ("hook", "code", "words"),
    [
        (CLOSED, "unknown_name", "swarmlab_filter refused no node, and this workload lacks the node label 'zone'"),
        ("swarmlab_score(node): return node.cpus", "idle_hook", "swarmlab_score preferred no node"),
        ('swarmlab_affinity(): return apart("shop", "bank")', "unknown_name", "lacks the service 'bank'"),
        ("swarmlab_rebalance(cluster): return None", "no_events", "proposed no move, and no node fails"),
        ("swarmlab_scale_down(task): return task.age_seconds", "idle_hook", "swarmlab_scale_down chose no replica"),
        ("swarmlab_limit(group): return None", "idle_hook", "swarmlab_limit set no limit"),
        ("swarmlab_gang(group): return ''", "idle_hook", "swarmlab_gang named no gang"),
        ("swarmlab_cost(node): return 0", "idle_hook", "swarmlab_cost gave no cost"),
    ],
)
def test_each_idle_hook_is_untested(hook, code, words):
    result = compare(SMALL[0].partition("=")[2], "4x4cpu/8GiB", candidate_plugins=write_plugin(hook), seeds=2)
    assert result.verdict == "inconclusive"
    assert words in result.summary.splitlines()[0]
    assert ("reboot" in "".join(result.notes)) == (code == "no_events")
    assert "rare difference" not in "".join(result.notes)


def test_json_and_junit_show_that_nothing_was_tested():
    code, found = run_ab(*SMALL, "--candidate-plugin", write_plugin(CLOSED), "--junit=report.xml")
    [untested] = found["untested"]
    assert (code, found["basis"], untested["code"]) == (3, "untested", "unknown_name")
    assert (untested["owner"], untested["hooks"]) == ("mine", ["swarmlab_filter"])
    assert "--workload mine.yml" in found["next_step"]
    assert "next_command" not in found
    assert 'tests="1" failures="0" errors="0" skipped="1"' in Path("report.xml").read_text()


@pytest.mark.parametrize(
    ("hooks", "flags", "verdict"),
    [
        ([FEWEST], "--candidate-plugin=./mine.py", "same"),
        ([FEWEST, CLOSED], "--candidate-plugin=./mine.py", "same"),
        (["swarmlab_observe(): pass"], "--candidate-plugin=./mine.py", "same"),
        ([CLOSED], "--plugin=./mine.py --candidate=spread", "same"),
        ([CLOSED], "--candidate-plugin=./mine.py --gate=unplaced<=+0", "same"),
        ([CLOSED], "--baseline-plugin=./mine.py", "inconclusive"),
        ([CLOSED, OPTION], "--plugin=./mine.py --candidate-set=mine.size=2", "inconclusive"),
        ([CLOSED, OPTION], "--plugin=./mine.py --set=mine.size=2 --candidate=spread", "same"),
        ([FEWEST, OPTION], "--plugin=./mine.py --candidate-set=mine.size=2", "same"),
        ([FEWEST], "--baseline-rebalance=rebalance", "inconclusive"),
        ([FEWEST], "--candidate-plugin=./mine.py --candidate-plugin=gang", "inconclusive"),
        ([FEWEST], "--candidate-plugin=./mine.py --rebalance=rebalance", "same"),
    ],
)
def test_only_idle_code_under_test_changes_the_verdict(hooks, flags, verdict):
    write_plugin(*hooks)
    _, found = run_ab("--workload=services:count=1,replicas=6,cpu=1", "--cluster=3x4cpu/8GiB", *flags.split())
    assert found["verdict"] == verdict
    assert (" not tested, because" in found["summary"]) == (verdict != "same" or "--gate" in flags)


def test_a_built_in_plugin_that_acts_is_tested():
    Path("app.yml").write_text("services: {web: {image: web, deploy: {replicas: 2, labels: {swarmlab.gang: a}}}}")
    _, found = run_ab("--workload=app.yml", "--cluster=2x2cpu/4GiB", "--candidate-plugin=gang")
    assert found["verdict"] == "same"


@pytest.mark.parametrize(
    ("method", "verdict"), [("pass", "inconclusive"), ("def score_removals(self, task): return task.slot", "same")]
)
def test_a_strategy_with_equal_scores_is_untested_only_if_it_decides_nothing_else(method, verdict):
    head = "from swarmlab.plugin import Strategy\nclass Mine(Strategy):\n    name = 'mine'\n"
    Path("mine.py").write_text(f"{head}    def score(self, node): return node.cpus\n    {method}")
    Path("shrinks.yml").write_text(
        "description: It shrinks.\nnodes: [{name: w}]\nservices: {web: {replicas: 4}}\n"
        "events: [{at: 5s, scale: {web: 2}}]\nuntil: 10s"
    )
    assert run_ab("--workload=shrinks.yml", "--candidate=./mine.py")[1]["verdict"] == verdict


@pytest.mark.parametrize(("parameter", "verdict"), [("size=2", "same"), ("steps=2", "inconclusive")])
def test_a_shared_mover_is_under_test_only_if_its_own_parameters_differ(parameter, verdict):
    Path("both.py").write_text(
        "from swarmlab.plugin import Strategy\n"
        "class Placer(Strategy):\n    name = 'placer'\n    def __init__(self, size: int = 1): pass\n"
        "    def score(self, task, node): return -node.count(task.service)\n"
        "class Mover(Strategy):\n    name = 'mover'\n    def __init__(self, steps: int = 1): pass\n"
        "    def rebalance(self, cluster): return None\n"
    )
    flags = "--baseline=./both.py:Placer", "--rebalance=./both.py:Mover", "--candidate-set", parameter
    assert run_ab(*SMALL, *flags)[1]["verdict"] == verdict


def test_a_hook_that_acts_at_one_seed_is_tested():
    plugin = write_plugin("swarmlab_filter(task, node): return task.cpus < 2 or node.cpus > 1")
    for seed, cpus in enumerate([0.5, 2], 1):
        Path(f"day-{seed}.csv").write_text(f"arrival,lifetime,cpus\n0,10,{cpus}\n")
    _, found = run_ab("--workload=day-{seed}.csv", "--cluster=1x1cpu/1GiB+1x4cpu/1GiB", "--candidate-plugin", plugin)
    assert found["verdict"] == "same"


def test_the_next_command_runs_the_scenario_of_the_plugin_without_the_other_inputs():
    plugin = write_plugin(CLOSED, name="it's")
    Path("it's.yml").write_text("prices: [1, 2]")
    assert "next_command" not in run_ab(*SMALL, "--candidate-plugin", plugin)[1]
    Path("it's.yml").write_text(
        "description: One node is closed.\nnodes: [{name: a, labels: {zone: closed}}, {name: b}]\n"
        "services: {web: {replicas: 2}}\nuntil: 10s"
    )
    _, found = run_ab(*SMALL, "--horizon", "1m", "--move-time=5s", "--candidate-plugin", plugin)
    words = shlex.split(found["next_command"])
    assert words[-4:] == ["--candidate-plugin", plugin, "--workload", "it's.yml"]
    assert json.loads(run_command(words[1:]).out)["verdict"] == "worse"
    result = compare("services:count=1", "2x4cpu/8GiB", candidate_plugins=plugin, horizon="1m", move_time="5s", seeds=2)
    call = """compare(workload="it's.yml", cluster='', horizon='0', move_time='0', ...)"""
    assert result.notes[-1].strip() == call


def test_a_plugin_that_is_idle_in_its_own_scenario_is_not_sent_there_again():
    Path("mine.yml").write_text("description: One node.\nnodes: [{name: a}]\nservices: {web: {}}\nuntil: 10s")
    _, found = run_ab("--workload=mine.yml", "--candidate-plugin", write_plugin(CLOSED))
    assert "add the nodes, services or events on which it acts to mine.yml" in found["next_step"]
    assert "next_command" not in found
    Path("app.yml").write_text(STACK)
    _, found = run_ab("--workload=app.yml", "--cluster=3x2cpu/4GiB", "--candidate-plugin=./mine.py")
    assert found["next_command"].endswith("--workload mine.yml")


def test_moves_of_one_arm_show_that_its_mover_had_an_occasion():
    Path("app.yml").write_text(STACK)
    mover = write_plugin(
        "swarmlab_rebalance(cluster): return [task.move_to(task.targets[0]) for task in cluster.movable_tasks[:1]]"
    )
    flags = "--workload=app.yml --cluster=4x2cpu/4GiB --horizon=5m --baseline=spread --candidate=rebalance"
    assert run_ab(*flags.split())[1]["basis"] == "untested"
    assert run_ab(*flags.split(), "--baseline-plugin", mover)[1].get("basis") != "untested"


def test_more_seeds_are_not_advised_for_an_idle_plugin():
    flags = "--workload=poisson:tasks=20 --cluster=3x16cpu/64GiB --baseline=random --candidate=round-robin"
    assert "--seeds" in run_ab(*flags.split())[1]["summary"]
    _, found = run_ab(*flags.split(), "--candidate-plugin", write_plugin(CLOSED))
    assert (found["basis"], "--seeds" in found["summary"]) == ("untested", False)


def test_a_baseline_that_moves_tasks_is_not_under_test_without_services():
    _, found = run_ab(
        "--workload=poisson:tasks=3", "--cluster=2x16cpu/64GiB", "--baseline=rebalance", "--candidate=spread"
    )
    assert not found.get("untested")


def test_a_setting_of_the_rebalancer_puts_a_shared_mover_under_test():
    _, found = run_ab(*SMALL, "--baseline=rebalance", "--candidate-set=rebalancer.cooldown=1m")
    assert [each["code"] for each in found["untested"]] == ["no_events"]


def test_arms_with_a_queue_are_not_sent_to_a_scenario():
    Path("mine.yml").write_text("description: One node.\nnodes: [{name: a}]\nuntil: 10s")
    flags = "--workload=poisson:tasks=3 --cluster=2x4cpu/8GiB --queue=fcfs"
    _, found = run_ab(*flags.split(), "--candidate-plugin", write_plugin(CLOSED))
    assert "a trace or generator" in found["next_step"]
    assert "next_command" not in found


def test_a_mover_on_a_stack_gets_reboots_and_no_arm_is_ranked_above_it():
    Path("app.yml").write_text(STACK)
    flags = "--workload=app.yml --cluster=3x2cpu/4GiB --candidate=rebalance --candidate=binpack --seeds=6 --jobs=1 -q"
    result = run_command(["ab", *flags.split(), "--markdown=comment.md", "--html=report.html"])
    lines = result.out.splitlines()
    assert (result.code, "Best" in result.out) == (3, False)
    assert lines[0].endswith("the moves of rebalance were not tested, because no node fails or joins in this workload.")
    assert result.out.count("no node fails") == 1
    assert lines[1] == "Better than spread for dense packing: binpack."
    assert lines[-1].strip() in Path("comment.md").read_text()
    assert "app.yml | failures:" in Path("report.html").read_text().partition("<h2")[0]
    words = [word for word in shlex.split(lines[-1])[1:] if not word.startswith("--html")]
    again = run_command(words).out
    assert "Best for load balance: rebalance" in again
    assert "A Docker Swarm places new tasks itself, so it cannot run binpack." in again


@pytest.mark.parametrize(("hours", "horizon"), [(1, ", and pass --horizon 4h"), (9, "")])
def test_a_mover_that_is_better_without_moves_gets_the_same_reboots(hours, horizon):
    workload = f"services:count=3,replicas=3,cpu=0.5 | usage:cpu=0.1,span={hours}h"
    _, found = run_ab("--workload", workload, "--cluster=3x4cpu/8GiB", "--baseline=binpack", "--candidate=rebalance")
    assert found["standstill"].endswith(f"add '| failures:mtbf=3h,mttr=10m,span=3h' to the workload{horizon}.")


def test_the_next_command_of_a_sweep_has_one_workload():
    Path("app.yml").write_text(STACK)
    flags = "--workload app.yml --cluster {n}x2cpu/4GiB --sweep n=2,3 --candidate rebalance --warmup 1s --seeds 2"
    result = run_command(["ab", "-q", "--jobs=1", "-ojson", *flags.split()])
    command = json.loads(result.out)["reports"][1]["comparisons"][0]["next_command"]
    assert command.partition("--seeds 2 ")[2] == (
        "--workload 'app.yml | failures:mtbf=3h,mttr=10m,span=3h1s' --horizon 4h1s --cluster 3x2cpu/4GiB"
    )
    assert "--sweep" not in command


def test_a_mover_without_services_is_sent_to_the_default_workload():
    _, found = run_ab("--workload=poisson:tasks=3", "--cluster=2x2cpu/4GiB", "--candidate=rebalance")
    assert (found["untested"][0]["code"], found.get("standstill")) == ("no_services", None)
    assert found["next_command"].endswith("-ojson --candidate=rebalance")


@pytest.mark.parametrize(("gate", "verdict", "seeds"), [("<=1", "same", 8), ("<=0.4", "inconclusive", 12)])
def test_arms_that_cannot_differ_get_more_seeds_only_for_an_open_threshold(gate, verdict, seeds):
    flags = "--workload=poisson:tasks=3 --cluster=2x16cpu/64GiB --candidate=spread --seeds=12 --jobs=1 -q -ojson"
    [found] = json.loads(run_command(["ab", *flags.split(), f"--gate=imbalance_cpu{gate}"]).out)["comparisons"]
    assert found["cannot_differ"]
    assert (found["verdict"], found["seeds"]) == (verdict, seeds)


def test_unfinished_work_comes_before_an_idle_plugin():
    write_plugin("swarmlab_filter(task): return task.cpus != 1", name="old")
    write_plugin("swarmlab_filter(task): return task.cpus != 2", name="new")
    for seed, sizes in enumerate([(1, 3, 3, 3), (2, 2, 2, 3)], 1):
        rows = "".join(f"0,10,{cpus}\n" for cpus in sizes)
        Path(f"day-{seed}.csv").write_text(f"arrival,lifetime,cpus\n{rows}")
    flags = "--workload=day-{seed}.csv --cluster=2x8cpu/8GiB --baseline-plugin=./old.py --candidate-plugin=./new.py"
    _, found = run_ab(*flags.split(), "--candidate-plugin", write_plugin(CLOSED))
    assert (found["verdict"], found.get("basis"), found.get("untested")) == ("inconclusive", None, None)
    assert found["undone"]


@pytest.mark.parametrize(
    ("hooks", "doubts"), [([], True), (["swarmlab_measure(): return {'mine': (1, 'lower')}"], False)]
)
def test_a_metric_of_the_plugin_needs_no_load(hooks, doubts):
    Path("app.yml").write_text(STACK)
    plugin = write_plugin(FEWEST, *hooks)
    _, found = run_ab("--workload=app.yml", "--cluster=2x2cpu/4GiB", "--candidate-plugin", plugin)
    assert (found["verdict"], "says little" in "".join(found.get("caveats", ()))) == ("same", doubts)


@pytest.mark.parametrize(("candidate", "is_equal"), [("binpack", False), ("./mine.py", True)])
def test_the_note_on_rare_differences_needs_equal_metrics(candidate, is_equal):
    head = "from swarmlab.plugin import Strategy\nclass Mine(Strategy):\n    name = 'mine'\n"
    Path("mine.py").write_text(f"{head}    def score(self, node): return node.free_cpus")
    result = compare(SMALL[0].partition("=")[2], "4x4cpu/8GiB", candidate=candidate, seeds=1)
    assert ("No judged metric differed" in "".join(result.notes)) == is_equal


def test_a_move_that_the_horizon_cuts_off_shows_an_occasion():
    Path("app.yml").write_text(STACK)
    Path("mover.py").write_text(
        "from swarmlab.plugin import Strategy\nclass Mover(Strategy):\n    name = 'mover'\n"
        "    def score(self, node): return -node.free_cpus\n"
        "    def rebalance(self, cluster):\n"
        "        empty = [node for node in cluster.nodes if not node.tasks]\n"
        "        return [task.move_to(node) for task in cluster.movable_tasks for node in empty][:1]\n"
    )
    flags = "--workload=app.yml --cluster=4x2cpu/4GiB --candidate=./mover.py --horizon=1m --move-time=9m"
    report = json.loads(run_command(["ab", "-q", "--jobs=1", "--seeds=2", "-ojson", *flags.split()]).out)
    assert {run["metrics"]["moves"] for run in report["runs"]} == {0}
    assert any(run["held_back"]["is_cut_off"] for run in report["runs"])
    assert not report["comparisons"][0].get("untested")


#: The built-in mover refills w3. The single replica of db may not move.
REJOIN = """description: A node fails and returns.
nodes: [{name: w, count: 3}]
services: {web: {replicas: 6}, db: {}}
events: [{at: 10s, stop: w3}, {at: 40s, start: w3}]
until: 2m
"""
#: {what a mover does: the body of its function}
MOVERS = {
    "nothing": "return None",
    "refused": "return [task.move_to(node) for task in cluster.tasks if task.service == 'db'"
    " for node in cluster.nodes if node.id != task.node.id][:1]",
    "refill": "return [task.move_to(node) for task in cluster.movable_tasks"
    " for node in task.targets if not node.tasks][:1]",
}


def write_mover(form, action):
    """Return the flags for a candidate that also places tasks, as the baseline does."""
    Path("rejoin.yml").write_text(REJOIN)
    if form == "plugin":
        return ["--candidate-plugin", write_plugin(FEWEST, f"swarmlab_rebalance(cluster): {MOVERS[action]}")]
    head = "from swarmlab.plugin import Strategy\nclass Mine(Strategy):\n    name = 'mine'\n"
    Path("mine.py").write_text(f"{head}    def rebalance(self, cluster): {MOVERS[action]}")
    return ["--candidate-rebalance=./mine.py"]


@pytest.mark.parametrize("has_other_mover", [False, True])
@pytest.mark.parametrize("form", ["plugin", "strategy"])
@pytest.mark.parametrize(("action", "code"), [("nothing", "idle_mover"), ("refused", "refused_moves")])
def test_moves_are_untested_until_one_of_its_own_is_made(form, action, code, has_other_mover):
    flags = write_mover(form, action)
    if has_other_mover:
        flags += ["--plugin", write_plugin(f"swarmlab_rebalance(cluster): {MOVERS['refill']}", name="other")]
    exit_code, found = run_ab("--workload=rejoin.yml", "--metric=unmet", *flags)
    [moves] = [one for one in found["effects"] if one["metric"] == "moves"]
    assert bool(moves.get("candidate")) == has_other_mover
    assert (exit_code, [(one["owner"], one["code"]) for one in found["untested"]]) == (3, [("mine", code)])
    assert ("refused by the guard 'policy' (the service has one replica)" in found["summary"]) == (action == "refused")
    assert ("rebalancing-rules" in found["next_step"]) == (action == "refused")


@pytest.mark.parametrize("warmup", ["0s", "100s"])
@pytest.mark.parametrize("form", ["plugin", "strategy"])
def test_one_move_is_a_test_also_in_the_warm_up(form, warmup):
    code, found = run_ab("--workload=rejoin.yml", "--metric=unmet", "--warmup", warmup, *write_mover(form, "refill"))
    assert (code, found["verdict"]) == (0, "same")


@pytest.mark.parametrize("form", ["plugin", "only-hook", "strategy"])
@pytest.mark.parametrize(
    ("action", "gate", "code"), [("nothing", "unmet<=+0", 3), ("nothing", "moves>=+1", 1), ("refill", "unmet<=+0", 0)]
)
def test_a_threshold_passes_only_after_a_move(form, action, gate, code):
    flags = write_mover(form.replace("only-hook", "plugin"), action)
    if form == "only-hook":
        write_plugin(f"swarmlab_rebalance(cluster): {MOVERS[action]}")
    exit_code, found = run_ab("--workload=rejoin.yml", "--gate", gate, "--junit=report.xml", *flags)
    assert (exit_code, found["summary"].count(" not tested, because")) == (code, code == 3)
    assert ("<skipped" in Path("report.xml").read_text()) == (code == 3)


def test_a_threshold_needs_no_move_of_shared_code():
    flags = "--rebalance=rebalance", "--candidate-plugin", write_plugin(FEWEST)
    assert run_ab(*SMALL, "--gate=unplaced<=+0", *flags)[0] == 0


def test_moves_that_are_only_planned_are_untested():
    flags = "--workload=rejoin.yml", "--metric=unmet", "--candidate-set=rebalancer.mode=trial"
    _, found = run_ab(*flags, *write_mover("plugin", "refill"))
    assert [one["code"] for one in found["untested"]] == ["idle_mover"]


def test_a_removed_plugin_whose_moves_were_refused_is_untested():
    _, found = run_ab(
        "--workload=rejoin.yml", "--metric=unmet", "--baseline-plugin", write_mover("plugin", "refused")[1]
    )
    assert [one["code"] for one in found["untested"]] == ["refused_moves"]


@pytest.mark.parametrize(("direction", "verdict"), [("lower", "better"), ("higher", "worse")])
def test_placements_that_differ_keep_their_verdict_without_a_move(direction, verdict):
    plugin = write_plugin("swarmlab_score(node): return -node.free_cpus", "swarmlab_rebalance(cluster): return None")
    _, found = run_ab(*SMALL, "--candidate-plugin", plugin, f"--metric=nodes_used:{direction}")
    assert (found["verdict"], found.get("untested")) == (verdict, None)


def test_the_guard_that_hides_a_move_is_named_in_a_workload_without_events():
    Path("app.yml").write_text("services: {db: {image: db}}")
    plugin = write_plugin(f"swarmlab_rebalance(cluster): {MOVERS['refill']}")
    _, found = run_ab("--workload=app.yml", "--cluster=2x2cpu/4GiB", "--horizon=5m", "--candidate-plugin", plugin)
    assert found["basis"] == "untested"
    assert "one-replica" in found["standstill"]


def test_an_untested_mover_gets_no_further_notes():
    Path("app.yml").write_text(STACK)
    flags = "--workload=app.yml --cluster=3x2cpu/4GiB --candidate-rebalance=rebalance --seeds=2 --jobs=1 -q"
    text = " ".join(run_command(["ab", *flags.split(), "-owide"]).out.split())
    assert "were not tested" in text
    assert [words for words in ("same decisions", "moved no task", "assumed objective") if words in text] == []


def test_a_hook_that_chooses_in_a_scale_down_is_tested():
    Path("shrinks.yml").write_text(
        "description: It shrinks.\nnodes: [{name: w}]\nservices: {web: {replicas: 4}}\n"
        "events: [{at: 5s, scale: {web: 2}}]\nuntil: 10s"
    )
    plugin = write_plugin("swarmlab_scale_down(task): return task.slot")
    _, found = run_ab("--workload=shrinks.yml", "--candidate-plugin", plugin)
    assert (found["verdict"], found.get("untested")) == ("same", None)


def test_a_strategy_whose_scores_differ_is_tested():
    head = "from swarmlab.plugin import Strategy\nclass Mine(Strategy):\n    name = 'mine'\n"
    Path("mine.py").write_text(f"{head}    def score(self, node): return node.free_cpus")
    _, found = run_ab("--workload=services:count=2,replicas=4,cpu=1", "--cluster=4x4cpu/8GiB", "--candidate=./mine.py")
    assert (found["verdict"], found.get("untested")) == ("same", None)


@pytest.mark.long
@pytest.mark.parametrize("shape", ["--file", "--package"])
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "observe"])
def test_each_skeleton_wins_the_test_that_is_printed_for_it(kind, shape):
    command = run_command(["plugin", "new", f"--{kind}", shape, "my-idea"]).err.splitlines()[-1]
    assert "\nverdict: better" in run_command(shlex.split(command)[1:]).out
    if "--candidate-plugin" in command and kind != "score":
        idle = run_ab("--workload=poisson:tasks=3", "--cluster=2x2cpu/4GiB", *shlex.split(command)[2:4])[1]
        assert shlex.split(idle["next_command"])[-1] == shlex.split(command)[5]


def test_plugin_new_prints_a_test_that_passes_and_keeps_an_existing_workload():
    command = run_command(["plugin", "new", "--queue", "--file", "mine"]).err.splitlines()[-1]
    assert "\nverdict: better" in run_command([*shlex.split(command)[1:], "--jobs=1"]).out
    Path("web.yml").write_text(STACK)
    result = run_command(["plugin", "new", "--score", "--file", "web"])
    assert (result.out.split(), Path("web.yml").read_text()) == (["web.py", "test_web.py"], STACK)
    assert "web.yml exists already" in result.err
    assert not run_command(["plugin", "new", "--observe", "--file", "log"]).err


@pytest.mark.parametrize(("most", "code", "untested"), [(1, 0, []), (0, 3, ["no_events"])])
def test_the_removal_of_a_mover_is_tested_by_its_moves_without_a_failure(most, code, untested):
    Path("app.yml").write_text(STACK)
    Path("mover.py").write_text(
        "from swarmlab.plugin import Strategy\nclass Mover(Strategy):\n    name = 'mover'\n"
        "    def rebalance(self, cluster):\n"
        "        empty = [node for node in cluster.nodes if not node.tasks]\n"
        f"        return [task.move_to(node) for task in cluster.movable_tasks for node in empty][:{most}]\n"
    )
    flags = "--workload=app.yml --cluster=4x2cpu/4GiB --horizon=5m --baseline=binpack --baseline-rebalance=./mover.py"
    exit_code, found = run_ab(*flags.split(), "--candidate=binpack", "--gate=unplaced<=+0")
    assert (exit_code, [each["code"] for each in found.get("untested", ())]) == (code, untested)
