"""Runs play the usage of their workload, measure overload, and report the measures of plugins."""

import json
import random
import shlex
from pathlib import Path

import numpy as np
import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.api import InvalidSpec
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.experiment.default_workloads import BATCH_WORKLOAD, MIXED_WORKLOAD, MOVE_WORKLOAD
from swarmlab.laboratory.experiment.meters import run_metrics, usage_meter
from swarmlab.laboratory.experiment.meters.measures import find_metric

HEAD = "from swarmlab.plugin import *\n@hookimpl\n"
TWO = "2x2cpu/4GiB"
#: `spread` puts a and c on one node, and b and d on the other.
FOUR = "".join(f"{at}ns,,1,{name},0,swarmlab.rebalance.allow=one-replica\n" for at, name in enumerate("abcd"))
HOT = "0,a,,1.5,\n0,c,,1.5,\n"


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(usage, tasks=FOUR):
    Path("trace").mkdir(exist_ok=True)
    Path("trace/tasks.csv").write_text(f"arrival,lifetime,count,service,cpus,labels\n{tasks}")
    Path("trace/usage.csv").write_text(f"at,service,task,cpus,memory\n{usage}")
    return "trace"


def plugin(text, name="mine"):
    Path(f"{name}.py").write_text(HEAD + text)
    return f"./{name}.py"


def run(workload, strategy="spread", cluster=TWO, **others):
    return run_workload(workload, cluster, strategy, **{"horizon": "1h", "skip_estimates": True, **others}).metrics


def compare(flags):
    line = f"ab --workload trace --cluster {TWO} --horizon 1h --seeds 3 --jobs 1 --json out.json {flags}"
    done = run_command(shlex.split(line))
    assert Path("out.json").exists(), done
    return json.loads(Path("out.json").read_text())["comparisons"][0]


def test_overload_equals_an_independent_count():
    cpus = np.random.default_rng(1).integers(0, 9, (4, 12)) / 4
    trace = write("".join(f"{300 * at},{'abcd'[task]},,{value},\n" for (task, at), value in np.ndenumerate(cpus)))
    for warmup in (0, 5):
        load, metrics = (cpus[:2] + cpus[2:])[:, warmup:], run(trace, horizon="0", warmup=f"{5 * warmup}m")
        assert metrics["overloaded_time"] == pytest.approx((load > 2).mean())
        assert metrics["unserved_cpu"] == pytest.approx((load - 2).clip(0).sum() / load.sum())


@pytest.mark.parametrize("call", ["usage(None, 50)", "task_usage(50)"])
def test_a_percentile_above_one_is_refused(call):
    mine = plugin(f"def swarmlab_measure(view):\n    view.{call}\n")
    done = run_command(["sim", "run", "--workload", write(HOT), "--cluster", TWO, "--plugin", mine])
    assert "percentile is 50, wanted: at most 1" in str(done)


def test_the_advice_for_single_replicas_lets_them_move():
    write(HOT, FOUR.replace("swarmlab.rebalance.allow=one-replica", ""))
    line = f"ab --workload trace --cluster {TWO} --horizon 1h --seeds 2 --jobs 1 --candidate rebalance"
    advice = "--candidate-set rebalancer.allow=one-replica"
    assert advice in run_command(line.split()).out
    assert "verdict: better" in run_command(f"{line} {advice}".split()).out


def test_a_machine_without_power_serves_nothing_at_once():
    write("0,a,,1,\n", "0,,1,a,0,\n")
    Path("trace/machines.csv").write_text("name,cpus,memory\nm,2,4GiB\n")
    Path("trace/events.csv").write_text("at,machine,event\n45m,m,stop\n")
    assert run("trace", cluster="")["unserved_cpu"] == pytest.approx(0.25)


@pytest.mark.parametrize("steps", ["", "| services", "| jobs"])
def test_tasks_use_nothing_after_their_end(steps):
    metrics = run(f"poisson:tasks=1,cpu=1,lifetime=10m {steps} | usage:cpu=4,daily=0,bursts=0")
    assert metrics["unserved_cpu"] == pytest.approx(0.5)
    assert metrics["overloaded_time"] == pytest.approx(0.5 if "jobs" in steps else 1 / 12, rel=0.02)


def test_the_demand_does_not_depend_on_the_replica_that_stops():
    metrics = run(write("0,a,1,1,\n0,a,2,4,\n", "0,30m,1,a,0,\n0,,1,a,0,\n"))
    assert metrics["unserved_cpu"] == pytest.approx(2 / 4.5)


def test_strategies_see_only_the_past():
    seen = plugin("def swarmlab_measure(view): return {'seen': view.usage(None, 1.0).nano_cpus.max() / 1e9}")
    result = run_workload(write("0,a,,1,\n5m,a,,1,\n10m,a,,2,\n", "0,,1,a,0,\n"), TWO, plugins=[seen], horizon="20m")
    by_interval = {(at // 300, value) for at, value in zip(result.at, result.series["seen"], strict=True) if at > 300}
    assert by_interval == {(1, 1), (2, 1), (3, 2)}


def test_usage_aware_avoids_the_busy_node():
    trace = write("0,a,,1.9,\n0,b,,0.1,\n0,c,,0.5,\n", "0,,1,a,0,\n1,,1,b,0,\n10m,,1,c,0,\n")
    assert run(trace, "usage-aware")["unserved_cpu"] == 0 < run(trace)["unserved_cpu"]


@pytest.mark.parametrize(
    ("usage", "tasks", "moves"),
    [
        (HOT, FOUR, 1),
        pytest.param("0,a,,,3GiB\n0,c,,,3GiB\n", FOUR, 1, marks=pytest.mark.long),
        pytest.param("20m,a,,1.5,\n20m,c,,1.5,\n", FOUR, 1, marks=pytest.mark.long),
        ("20m,a,,1.5,\n20m,c,,1.5,\n24m,a,,0,\n24m,c,,0,\n", FOUR, 0),
        pytest.param("0,a,,1.9,\n", FOUR, 0, marks=pytest.mark.long),
        pytest.param("0,a,,0.9,\n0,b,,0.88,\n0,c,,0.9,\n", FOUR, 0, marks=pytest.mark.long),
        ("0,a,1,1.5,\n0,a,3,1.5,\n", "".join(f"{at},,1,a,0,\n" for at in range(4)), 2),
    ],
    ids=["cpu", "memory", "later", "spike", "one busy task", "no gain", "replicas"],
)
def test_rebalance_relieves_hot_nodes_and_then_rests(usage, tasks, moves):
    result = run_workload(write(usage, tasks), TWO, "rebalance", horizon="3h")
    assert (result.metrics["moves"], result.series["overloaded_time"][-1]) == (moves, 0)


@pytest.mark.parametrize(("score", "moves"), [(1.0, 1), (0.0, 0)], ids=["equal", "lower"])
def test_rebalance_relieves_no_node_by_a_move_to_a_lower_score(score, moves):
    """Both busy tasks are placed on the first node, and use 95 % of it. The second node has `score` for them."""
    file = plugin(
        "def swarmlab_score(group):\n"
        "    import numpy as np\n"
        f"    return Scores(np.array([1.0, {score}])) if group.service_name in ('a', 'c') else None"
    )
    assert run(write("0,a,,0.95,\n0,c,,0.95,\n"), "rebalance", plugins=[file])["moves"] == moves


def test_rebalance_can_ignore_usage():
    assert run(write(HOT), "rebalance", parameters={"usage": "off"})["moves"] == 0
    with pytest.raises(api.PluginError, match="usage is 'maybe'"):
        run("trace", "rebalance", parameters={"usage": "maybe"})


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_move_loads_both_nodes_and_energy_follows(order):
    trace = write(HOT, FOUR.replace("\n", f"|swarmlab.rebalance.order={order}\n"))
    fast, slow = (run(trace, "rebalance", move_time=time, plugins=["power"]) for time in ("0", "6m"))
    assert slow["overloaded_time"] - fast["overloaded_time"] == pytest.approx(0.05)
    # For six minutes, the nodes serve 2 + 1.5 CPUs instead of 3, at 10 W each.
    assert slow["energy_kwh"] - fast["energy_kwh"] == pytest.approx(0.0005)
    assert slow["unserved_waiting"] == 0


def test_a_move_must_end_before_its_timeout():
    with pytest.raises(api.InvalidSpec, match="wanted: 0 to 9m"):
        run(write(HOT), move_time="10m")


def test_less_overload_is_better_but_not_by_placing_fewer_tasks():
    write(HOT)
    assert (
        compare("--candidate rebalance --move-time 30s")["reason"]
        == "better: overloaded_time, unserved_excess_cpu, imbalance_measured_cpu, headroom_measured_cpu"
    )
    lazy = plugin("def swarmlab_filter(group, nodes): return Refusals(nodes.tasks > 0, 'no')")
    found = compare(f"--candidate-plugin {lazy} --metric overloaded_time")
    assert (found["verdict"], "unserved_waiting" in found["undone"]) == ("worse", True)


@pytest.mark.parametrize(
    "flags",
    [
        "--plugin ./mine.py",
        pytest.param("--candidate-plugin ./mine.py --metric peak_tasks_of_mine", marks=pytest.mark.long),
    ],
)
def test_a_measure_judges_both_arms(flags):
    write("0,a,,0,\n")
    plugin("def swarmlab_measure(nodes): return {'peak_tasks_of_mine': (nodes.tasks.max(), 'higher')}")
    found = compare(f"--candidate first-fit {flags}")
    assert found["verdict"] == "better"
    assert "peak_tasks_of_mine is 4 instead of 2" in found["summary"]


@pytest.mark.parametrize(
    ("result", "words"),
    [
        ("{'x': float('nan')}", "a finite number"),
        ("{f'x{view.now}': 1}", "has given 33 names"),
        ("{'x': (1, 'up')}", '"lower" or "higher"'),
        ("{'x': (1, 'lower' if view.now % 2 else 'higher')}", "as before"),
        ("{'moves': 1}", "gave moves, which exists"),
        ("3", "dict"),
    ],
)
def test_a_bad_measure_ends_the_run(result, words):
    with pytest.raises(api.PluginError, match=words):
        run(write(HOT), plugins=[plugin(f"def swarmlab_measure(view): return {result}")])


@pytest.mark.parametrize("workload", ["s.yml", "services:count=1 | machines:2x8cpu/32GiB"])
@pytest.mark.parametrize("role", ["strategy", "rebalance"])
def test_a_measure_beside_a_strategy_must_be_loaded(workload, role):
    Path("s.yml").write_text("description: x\nnodes: [{name: w}]\nuntil: 1m\n")
    file = plugin(
        "def swarmlab_measure(): return {'x': 1}\nclass Mine(Strategy):\n  name = 'mine'\n"
        "  def score(self, group, nodes, view): pass\n  def rebalance(self, view, trigger): return Moves()"
    )
    with pytest.raises(api.InvalidSpec, match="Nothing calls swarmlab_measure"):
        run_workload(workload, **{role: file})


def test_scenarios_have_metrics_of_plugins():
    Path("s.yml").write_text("description: x\nnodes: [{name: w, count: 2}]\nservices: {a: {replicas: 3}}\nuntil: 1m\n")
    plugins = [
        plugin("def swarmlab_metrics(view, jobs): return {'last': len(view.all_tasks()) + len(jobs)}"),
        plugin("def swarmlab_measure(nodes): return {'mean': nodes.tasks.sum()}", "other"),
    ]
    metrics = run_workload("s.yml", plugins=plugins, warmup="30s").metrics
    assert (metrics["last"], metrics["mean"]) == (3, 3)


def test_broken_affinity_is_the_share_of_tasks_whose_weighted_term_fails():
    trace = write("0,db,,0,\n", "0,,1,db,1,\n1,,3,app,1,swarmlab.affinity.db=service!=db weight=5\n")
    assert run(trace, warmup="1m")["broken_affinity"] == pytest.approx(1 / 3)


def test_long_names_of_workloads_get_different_labels():
    workloads = [f"poisson:tasks={tasks},rate=1/s,lifetime=exponential:2m,cpu=0.5" for tasks in (3, 4)]
    flags = [word for workload in workloads for word in ("--workload", workload)]
    run_command(["ab", *flags, *f"--cluster {TWO} --candidate binpack --seeds 2 --jobs 1 --html out.html".split()])
    page = Path("out.html").read_text()
    assert all(f"tasks={tasks},rate=1/s...</text>" in page for tasks in (3, 4))
    assert f"On {workloads[0]}:" in page


@pytest.mark.parametrize(("call", "plans"), [("view.usage()", 6), ("pass", 0)])
def test_a_plugin_with_samples_repeats_only_plans_that_read_them(call, plans):
    file = plugin(
        "def swarmlab_usage(): return None\ntimes = []\n"
        f"@hookimpl\ndef swarmlab_rebalance(view): times.append(view.now); {call}\n"
        "@hookimpl\ndef swarmlab_metrics(): return {'late': sum(at - times[0] > 28 * MINUTE for at in times)}"
    )
    assert run("services:count=1,replicas=2,cpu=1", plugins=[file])["late"] == plans


def test_terms_that_one_arm_lacks_need_a_measure():
    with pytest.raises(InvalidSpec, match=r"wanted: such terms in all arms.* swarmlab_measure"):
        find_metric("broken_affinity", ["moves"])


@pytest.mark.quick
@pytest.mark.search(1)
@pytest.mark.parametrize("few_instants", [0, 1000])
def test_the_metrics_of_usage_are_sums_over_each_second_after_the_warm_up(seed, few_instants, monkeypatch):
    """The tasks a and c share a node, b and d share the other, and e fits on neither."""
    monkeypatch.setattr(usage_meter, "_FEW_INSTANTS", few_instants)
    monkeypatch.setattr(run_metrics, "SAMPLE_COUNT", 3)  # So that several rows lie between two samples.
    rng, rows, present, sums = random.Random(seed), "", {}, np.zeros((3, 2))
    overloaded = 0
    for second in range(150):
        for name in rng.sample("abcde", rng.randrange(3)) if second else "abcde":
            cpus, gib = rng.randint(1, 7) / 4, rng.choice([1, 2, 3, ""] if second else [1])
            present[name] = np.array([cpus, gib or present[name][1]])
            rows += f"{second},{name},,{cpus},{gib and f'{gib}GiB'}\n"
        if second >= 76:  # The warm-up ends between two samples.
            excess = [np.maximum(present[one] + present[other] - (2, 4), 0) for one, other in ("ac", "bd")]
            overloaded += sum(each.any() for each in excess)
            sums += sum(excess) + present["e"], present["e"], sum(present.values())
    workload = write(rows + "150,a,,1,\n", f"{FOUR}4ns,,1,e,0,\n".replace(",0,", ",0.75,"))
    found = run(workload, horizon="150s", warmup="76s")
    unserved, waiting, demand = sums
    names = "overloaded_time", "unserved_cpu", "unserved_memory", "unserved_waiting"
    wanted = overloaded / (2 * 74), *(unserved / demand), waiting[0] / demand[0]
    assert [found[name] for name in names] == pytest.approx(wanted)


def test_the_aim_of_a_plugin_in_its_own_process_decides():
    write("0,a,,0,\n")
    Path("mine.py").write_text(f"aim = 'pack'\n{HEAD}def swarmlab_score(task, node): return len(node.tasks)")
    found = compare("--candidate-plugin ./mine.py")
    assert (found["verdict"], found["aim"]["names"], found["aim"]["source"]) == ("better", ["pack"], "declared")


def test_a_comparison_ends_early_if_nothing_can_differ():
    idle, workload = plugin("def swarmlab_rebalance(cluster): return None"), "poisson:rate=1/s,tasks=3,lifetime=9s"
    flags = f"--workload {workload} --cluster {TWO} --jobs 1 --json out.json"
    done = run_command(shlex.split(f"ab --candidate-plugin {idle} {flags}"))
    [found] = json.loads(Path("out.json").read_text())["comparisons"]
    assert (found["basis"], found["seeds"] < 30) == ("untested", True)
    assert "this workload has no services" in done.out


@pytest.mark.usefixtures("needs_solver")
def test_a_strategy_for_batches_gets_a_batch_by_default():
    assert BATCH_WORKLOAD in run_command(["ab", "--candidate", "optimal", "--seeds", "1", "--jobs", "1"]).out


@pytest.mark.usefixtures("needs_solver")
@pytest.mark.parametrize(
    ("names", "workload"), [("optimal rebalance", MIXED_WORKLOAD), ("optimal-moves", MOVE_WORKLOAD)]
)
def test_a_planner_beside_a_rebalancer_gets_a_workload_for_both(names, workload):
    candidates = [f"--candidate={name}" for name in names.split()]
    assert workload in run_command(["ab", *candidates, "--seeds=1", "--jobs=1", "--horizon=1m", "-ojson"]).out
