"""Notes and reasons state the loads that `rebalance` balances."""

import re

import pytest
from msgspec.structs import replace
from scheduling.rebalancer.test_dedicated_nodes import plan, pool, running
from swarmlab_strategies.rebalance import Rebalance

from swarmlab.laboratory import run_workload
from swarmlab.plugin import TaskState
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

AGENTS = [running(f"agent{n}", ["n0", "n1"], 1, mode="global") for n in range(6)]


def find(*objects):
    return Rebalance().find_underloaded(SchedulerHarness(*objects).seen(), 0.75)


def on(*counts):
    return [f"n{at}" for at, count in enumerate(counts) for _ in range(count)]


@pytest.mark.parametrize(
    ("sizes", "services", "found"),
    [
        pytest.param([8, 8], [running("a", on(8), 0.5), running("b", on(0, 1), 4)], None, id="few large tasks"),
        pytest.param([10, 10], [running("a", on(1), 7), running("b", on(0, 2), 0.5)], None, id="indivisible"),
        pytest.param([10, 30], [running("a", on(6, 6), 1)], (3, 20, 30), id="large node"),
        pytest.param([10, 10], [running("a", on(5, 3), 1)], (1, 30, 40), id="three quarters"),
        pytest.param([10, 10], [running("a", on(6, 4), 1)], None, id="four fifths"),
        pytest.param([10, 10], [running("a", on(7, 1), 0.5), *AGENTS], (3, 65, 80), id="global services"),
        pytest.param([10, 10], AGENTS, None, id="nothing to move"),
    ],
)
def test_reservations_decide(sizes, services, found):
    text = "its memory load at {} % instead of about {} %"
    assert find(pool("n", sizes), *services) == ({1: (found[0], text.format(*found[1:]))} if found else {})


def test_tasks_count_if_nothing_is_reserved():
    assert find(pool("n", [8, 24]), running("a", on(6, 6))) == {1: (3, "6 tasks instead of about 9")}


def test_generic_resources_count_where_they_exist():
    nodes = [a_node("n0", generic="fpga=8"), a_node("n1", generic="fpga=8"), a_node("n2")]
    service, *tasks = running("a", on(7, 1), generic="fpga=1")
    given = service.spec.task.resources.reservations.generic
    services = (
        [service, *(replace(task, assigned_generic_resources=given) for task in tasks)],
        running("b", on(0, 6, 7)),
    )
    assert find(nodes, *services) == {1: (3, "its fpga load at 12 % instead of about 50 %")}


def test_the_figures_are_those_of_the_widest_gap():
    agent = a_service("agent", mode="global", cpus=6)
    agents = [a_task(f"agent.{node}", agent, node=node, state=TaskState.RUNNING) for node in on(1, 1)]
    found = find(pool("n", [10, 10]), [agent, *agents], running("a", on(7, 1)))
    assert found == {1: (3, "1 task instead of about 4")}


def test_a_reason_has_the_loads_before_the_plan():
    moves = plan(pool("n", [10] * 3), *(running(f"s{n}", on(1, 1), 1) for n in range(9))).moves
    assert len(moves) > 2
    assert {tuple(re.findall(r"(\d+) %", move.reason)) for move in moves} == {("90", "0")}


def simulate(folder, tables, **arguments):
    for name, text in tables.items():
        (folder / f"{name}.csv").write_text(text.replace(" ", "\n"))
    return run_workload(str(folder), "", "rebalance", skip_estimates=True, **arguments)


LATE_NODE = {"machines": "name,cpus,memory a,10,8GiB b,10,8GiB", "events": "at,machine,event 1m,b,start"}


@pytest.mark.parametrize(
    ("usage", "count", "cpus", "figures"),
    [
        ("auto", 1, 1, "its cpu load at 10 % instead of about 40 %"),
        ("auto", 1, 7, ""),
        ("auto", 7, 0.1, ""),
        ("off", 1, 7, "1 task instead of about 4"),
    ],
)
def test_usage_decides_if_the_strategy_balances_it(tmp_path, usage, count, cpus, figures):
    tables = {
        "tasks": "arrival,count,service,labels,constraints 0,7,web,swarmlab.rebalance=never, "
        f"2m,{count},late,,node.hostname==b",
        "usage": f"at,service,cpus,memory 0,web,1,1MiB 0,late,{cpus},1MiB",
    }
    notes = simulate(tmp_path, LATE_NODE | tables, horizon="1h", parameters={"usage": usage}).held_back.standstill_notes
    assert [note.state for note in notes] == ([f"b stays underloaded with {figures}"] if figures else [])


@pytest.mark.parametrize(
    ("platform", "events", "horizon", "moves"),
    [
        ("kubernetes", "", "10m", 0),
        ("kubernetes", "", "13m", 2),
        ("kubernetes", "0,b,stop ", "3m", 2),
        ("kubernetes", "", "0", 2),
        ("", "", "3m", 2),
    ],
)
def test_only_a_new_node_of_simulated_kubernetes_waits(tmp_path, platform, events, horizon, moves):
    tables = {"tasks": "arrival,count,service 0,4,web", "events": f"at,machine,event {events}1m,b,start"}
    assert simulate(tmp_path, LATE_NODE | tables, platform=platform, horizon=horizon).metrics["moves"] == moves
