"""`rebalance` with measured usage, beside other features."""

import random
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.suite.size_limits import SAMPLES, SHORTCUTS, with_tiny
from swarmlab_strategies.rebalance.measured_load import MeasuredLoad
from swarmlab_strategies.rebalance.move_reasons import MoveReasons
from swarmlab_strategies.rebalance.strategy import Rebalance

from swarmlab.api import TaskState
from swarmlab.laboratory import run_workload
from swarmlab.scheduling.rebalancer.standstill import StandstillNotes
from swarmlab.testing import SchedulerHarness, a_node, a_task

SINGLE = "swarmlab.rebalance.allow=one-replica"
PACKING = str(Path(__file__).parents[3] / "examples/plugins/pack_by_usage.py")
HEADS = {
    "machines": "name,cpus,memory,labels",
    "tasks": "arrival,count,service,labels",
    "usage": "at,service,cpus,memory",
    "events": "at,machine,event",
}
TWO, LATE = ["a,4,8GiB,", "b,4,8GiB,"], ["20m,b,start"]


@pytest.fixture
def run(tmp_path):
    def run(strategy="rebalance", **arguments):
        for name in HEADS.keys() & arguments:
            (tmp_path / f"{name}.csv").write_text("\n".join([HEADS[name], *arguments.pop(name), ""]))
        return run_workload(str(tmp_path), "", strategy, horizon="3h", skip_estimates=True, **arguments)

    return run


def outcome(result):
    return result.metrics["moves"], result.series["overloaded_time"][-1]


@pytest.mark.parametrize("use", ["1.5,100MiB", "0.1,3GiB"])
def test_levelling_overloads_no_node(run, use):
    result = run(machines=["a,32,64GiB,", TWO[1]], events=LATE, tasks=["0,10,web,"], usage=[f"0,web,{use}"])
    assert (result.metrics["moves"], result.metrics["overloaded_time"]) == (2, 0)


@pytest.mark.long
@pytest.mark.search(8)
@with_tiny(SHORTCUTS, SAMPLES)
def test_a_skipped_search_would_have_found_nothing(run, seed, monkeypatch):
    rng = random.Random(seed)
    workload = {
        "machines": [f"m{number},4,8GiB," for number in range(4)],
        "tasks": [f"0,{rng.choice((1, 1, 3))},s{number},{SINGLE}" for number in range(12)],
        "usage": [f"{at}m,s{number},{rng.random():.2f}," for at in range(0, 180, 10) for number in range(12)],
    }
    plan, may_gain, skipped = Rebalance.rebalance, MeasuredLoad.may_gain, []

    def plan_both_ways(strategy, view, trigger):
        answers = []
        monkeypatch.setattr(MeasuredLoad, "may_gain", lambda *given: answers.append(may_gain(*given)) or True)
        moves = plan(strategy, view, trigger)
        if answers == [False]:
            skipped.append(moves.moves)
        return moves

    monkeypatch.setattr(Rebalance, "rebalance", plan_both_ways)
    run(**workload)
    assert set(skipped) == {()}


def test_overload_outweighs_levelling(run):
    assert outcome(run(machines=["a,32,64GiB,", TWO[1]], tasks=["0,8,web,"], usage=["0,web,1.5,"])) == (2, 0)


@pytest.mark.parametrize(
    "use", ["0.01,1MiB", pytest.param("0.2,", marks=pytest.mark.long), pytest.param(",500MiB", marks=pytest.mark.long)]
)
def test_quiet_tasks_refill_a_cold_node(run, use):
    tasks, usage = ([row.format(at) for at in range(10)] for row in ("0,1,s{}," + SINGLE, "0,s{}," + use))
    assert outcome(run(machines=TWO, events=LATE, tasks=tasks, usage=usage)) == (4, 0)


def test_tied_tasks_leave_an_overloaded_node(run):
    rows = "0,1,db{0},{1}", "1,1,web{0},{1}|swarmlab.affinity.db=service==db{0}"
    tasks = [row.format(app, SINGLE) for row in rows for app in "xy"]
    assert outcome(run(machines=TWO, events=LATE, tasks=tasks, usage=["0,webx,2.5,", "0,weby,2.5,"])) == (2, 0)


@pytest.mark.parametrize(
    ("label", "usage", "cpus", "words"),
    [
        ("", "on", 3, "the label swarmlab.rebalance.allow=one-replica lets it move"),
        pytest.param(SINGLE, "off", 3, "--set usage=on", marks=pytest.mark.long),
        pytest.param(SINGLE, "on", 5, "no other node has capacity for its usage", marks=pytest.mark.long),
    ],
)
def test_a_run_says_why_a_node_stays_overloaded(run, label, usage, cpus, words):
    tasks = [f"{at},1,s{at},{label}" for at in range(4)]
    result = run(machines=TWO, tasks=tasks, usage=[f"0,s0,{cpus},", f"0,s2,{cpus},"], parameters={"usage": usage})
    [note] = result.held_back.standstill
    assert note.startswith(f"a stays overloaded, at {50 * cpus} % of its CPU: s0, s2 (")
    assert words in note


@pytest.mark.parametrize(("strategy", "plugins"), [("binpack", [PACKING]), ("rebalance", [])])
def test_overload_wakes_as_many_machines_as_it_needs(run, strategy, plugins):
    result = run(
        strategy,
        plugins=["sleep", *plugins],
        machines=[f"{name},4,8GiB,boot_time=2m" for name in "abcd"],
        tasks=[f"0,1,x,{SINGLE}", f"10m,1,y,{SINGLE}"],
        usage=[f"{at},{name},{cpus}," for at, cpus in (("0", 0.1), ("5m", 0.1), ("1h", 3)) for name in "xy"],
    )
    assert (outcome(result), result.series["nodes_used"][-1]) == ((1, 0), 2)


def test_tied_tasks_wake_a_machine(run):
    rows = "{2},1,db{0},{1}", "{2},1,web{0},{1}|swarmlab.affinity.db=service==db{0}"
    result = run(
        plugins=["sleep"],
        machines=[f"{name},4,8GiB,boot_time=2m" for name in "abc"],
        tasks=[row.format(app, SINGLE, at) for app, at in (("x", "0"), ("y", "10m")) for row in rows],
        usage=["0,webx,3,", "0,weby,3,"],
    )
    assert outcome(result) == (2, 0)


@pytest.mark.quick
def test_a_node_that_is_down_is_no_part_of_the_measured_balance(run):
    result = run(
        "spread", machines=[*TWO, "c,4,8GiB,"], events=["1m,c,stop"], tasks=["0,6,web,"], usage=["0,web,1,1GiB"]
    )
    assert result.series["imbalance_measured_cpu"][-1] == 0


@pytest.mark.parametrize(
    ("used", "words"),
    [((3, 1), "uses 75 % of its memory"), ((2, 1), "50 % of its cpu reserved"), ((1, 2), "1 task in all")],
)
def test_the_reason_of_a_move_names_the_widest_gap(used, words):
    task = a_task("t", node="a", cpus=2 if used[0] > 1 else 0, state=TaskState.RUNNING)
    nodes = SchedulerHarness([a_node("a"), a_node("b"), task]).seen().nodes
    reasons = MoveReasons(nodes, SimpleNamespace(is_measured=True, used=used, size=(4, 4)), None)
    assert words in reasons._compare_loads(0, 1, ["cpu"])


def test_an_overload_without_movable_tasks_has_a_reason(run, monkeypatch):
    monkeypatch.setattr(StandstillNotes, "_list_moves", lambda *_: ())
    [note] = run(machines=TWO[:1], tasks=["0,1,web,"], usage=["0,web,5,"]).held_back.standstill
    assert note.endswith("no task that could move causes that")
