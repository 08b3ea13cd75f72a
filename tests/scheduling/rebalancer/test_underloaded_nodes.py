"""Notes and reasons state the loads that `rebalance` balances."""

import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from scheduling.rebalancer.test_dedicated_nodes import GIB, plan, pool, running
from swarmlab_strategies.rebalance import Rebalance

from swarmlab.api import HOUR
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND
from swarmlab.laboratory import run_workload
from swarmlab.plugin import Sample, Samples, TaskState, Trigger, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.short_nodes import Shortfall, find_shortfalls, format_state
from swarmlab.scheduling.rebalancer.state import RebalancerState
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

AGENTS = [running(f"agent{n}", ["n0", "n1"], 1, mode="global") for n in range(6)]


def find(*objects):
    return Rebalance().find_underloaded(SchedulerHarness(*objects).seen(), 0.75)


def vetted_plan(*objects, state=None):
    host = Host.load("rebalance", strict=True)
    view = SchedulerHarness(*objects, host=host).seen(host)
    context = VettingContext(view.snapshot, state or RebalancerState(), Trigger("manual"), (), view.now + HOUR)
    return plan_moves(context, host, host.registry.find_proposers())


def on(*counts):
    return [f"n{at}" for at, count in enumerate(counts) for _ in range(count)]


def singles(*counts, gib=0):
    return [running(f"s{number}", [node], gib) for number, node in enumerate(on(*counts))]


@pytest.mark.parametrize(
    ("sizes", "services", "found"),
    [
        pytest.param([8, 8], [running("a", on(8), 0.5), running("b", on(0, 1), 4)], None, id="few large tasks"),
        pytest.param([10, 10], [running("a", on(1), 7), running("b", on(0, 2), 0.5)], None, id="indivisible"),
        pytest.param([10, 30], singles(6, 6, gib=1), (3, 20, 30), id="large node"),
        pytest.param([10, 30], [running("a", on(6, 6), 1)], None, id="service spread comes first"),
        pytest.param([16] * 3, [running("a", on(6, 7, 7)), running("b", on(1), 8)], None, id="database"),
        pytest.param([16] * 3, [running("a", on(4, 4, 4), 0.25), running("b", on(1, 1), 6)], None, id="two databases"),
        pytest.param([10, 10], singles(2, 1, gib=4), None, id="a move only swaps the loads"),
        pytest.param([10, 10], [running("a", on(7, 1), 1), running("b", on(5, 5))], (3, 10, 40), id="assumed memory"),
        pytest.param([10, 10], [running("a", on(8), 1), running("b", on(10))], (9, 0, 40), id="assumed gap"),
        pytest.param([10, 10], [running("a", on(5, 3), 1)], (1, 30, 40), id="three quarters"),
        pytest.param([10, 10], [running("a", on(6, 4), 1)], None, id="four fifths"),
        pytest.param([10, 10], [running("a", on(7, 1), 0.5), *AGENTS], (3, 65, 80), id="global services"),
        pytest.param([10, 10], AGENTS, None, id="nothing to move"),
    ],
)
def test_reservations_decide(sizes, services, found):
    text = "memory load at {} % instead of about {} %"
    assert find(pool("n", sizes), *services) == ({1: (found[0], text.format(*found[1:]))} if found else {})


def test_a_task_that_only_a_large_node_would_take_raises_no_other_target():
    services = running("db", on(1), 11), running("a", on(1, 1, 1, 1), 1), running("b", on(1), 0.1)
    assert list(find(pool("n", [16, 16, 16, 64]), *services)) == [3]


def test_a_target_has_no_more_tasks_of_a_service_than_another_node():
    services = running("db", on(1), 40), running("a", on(3, 1), 1)
    # Half of all memory would be 34 %, but the database would only swap the loads.
    assert find(pool("n", [64, 64]), *services) == {1: (2, "memory load at 2 % instead of about 5 %")}


def test_tasks_count_if_nothing_is_reserved():
    assert find(pool("n", [8, 24]), *singles(6, 6)) == {1: (3, "6 tasks instead of about 9")}


def test_tasks_count_if_the_percentages_would_be_equal():
    assert find(pool("n", [16, 16]), running("a", on(5, 1), 0.01)) == {1: (2, "1 task instead of about 3")}


def test_tasks_count_if_little_is_reserved():
    found = find(pool("n", [16] * 3), running("a", on(160, 160, 10)), running("b", on(1), 0.01))
    assert found == {2: (100, "10 tasks instead of about 110")}


@pytest.mark.parametrize(
    ("counts", "gib", "state"),
    [
        ((3, 1, 1), 5, "host-n1 stays underloaded with memory load at 31 % instead of about 52 %:"),
        ((8, *[1] * 9), 2, "host-n6 stay underloaded with memory load at 12 % instead of about 21 %:"),
        ((12, 1, 2), 0, "with 1 task instead of about 5 on host-n1, 2 tasks instead of about 5 on host-n2:"),
    ],
)
def test_a_node_has_a_note_whenever_a_move_would_gain(counts, gib, state):
    assert state in str(vetted_plan(pool("n", [16] * len(counts)), *singles(*counts, gib=gib)).notes)


@pytest.mark.parametrize(("counts", "empty"), [((1, 1, 0), []), ((2, 1, 0), [2])])
def test_an_empty_node_is_short_only_beside_one_with_several_tasks(counts, empty):
    host = Host.load("rebalance", strict=True)
    view = SchedulerHarness(pool("n", [16] * 3), *singles(*counts), host=host).seen(host)
    assert list(find_shortfalls(view, host.registry.find_proposers())) == empty


def test_a_closed_node_is_no_target_of_the_strategy():
    closed = a_node("n2", labels={"swarmlab.rebalance": "never"})
    found = vetted_plan(a_node("n0"), a_node("n1"), closed, running("a", on(6)))
    assert ([move.to for move in found.moves], found.refused) == (["n1"] * 3, ())


def test_the_figures_beside_a_step_include_the_moves_that_need_none():
    young = RebalancerState(settings=RebalancerSettings(min_age=2 * HOUR))
    found = vetted_plan(pool("n", [16, 16]), *singles(9, 1), running("a", on(2)), state=young)
    assert not found.moves
    assert "host-n1 stays underloaded with 2 tasks instead of about 6" in str(found.notes)


def test_nodes_with_one_hostname_are_both_named():
    nodes = SchedulerHarness(a_node("n0", hostname="w"), a_node("n1", hostname="w")).seen().nodes
    assert format_state(nodes, [0, 1], dict.fromkeys((0, 1), Shortfall())) == "w, w stay empty"


def test_a_balanced_cluster_needs_no_targets(monkeypatch):
    monkeypatch.delattr("swarmlab_strategies.rebalance.underload.LoadTargets")
    assert find(pool("n", [10, 10]), running("a", on(5, 4), 0.5), *AGENTS) == {}


def test_generic_resources_count_where_they_exist():
    nodes = [a_node("n0", generic="fpga=8"), a_node("n1", generic="fpga=8"), a_node("n2")]
    service, *tasks = running("a", on(7, 1), generic="fpga=1")
    given = service.spec.task.resources.reservations.generic
    services = (
        [service, *(replace(task, assigned_generic_resources=given) for task in tasks)],
        running("b", on(0, 6, 7)),
    )
    assert find(nodes, *services) == {1: (3, "fpga load at 12 % instead of about 50 %")}


def test_the_figures_are_those_of_the_widest_gap():
    agent = a_service("agent", mode="global", cpus=6)
    agents = [a_task(f"agent.{node}", agent, node=node, state=TaskState.RUNNING) for node in on(1, 1)]
    found = find(pool("n", [10, 10]), [agent, *agents], running("a", on(7, 1)))
    assert found == {1: (3, "1 task instead of about 4")}


def test_a_reason_has_the_loads_before_the_plan():
    moves = plan(pool("n", [10] * 3), *(running(f"s{n}", on(1, 1), 1) for n in range(9))).moves
    assert len(moves) > 2
    assert {tuple(re.findall(r"(\d+) %", move.reason)) for move in moves} == {("90", "0")}


def simulate(folder, tables, strategy="rebalance", **arguments):
    for name, text in tables.items():
        (folder / f"{name}.csv").write_text(text.replace(" ", "\n"))
    return run_workload(str(folder), "", strategy, skip_estimates=True, **arguments)


LATE_NODE = {"machines": "name,cpus,memory a,10,8GiB b,10,8GiB", "events": "at,machine,event 1m,b,start"}


@pytest.mark.parametrize(
    ("parameters", "count", "cpus", "figures"),
    [
        ({}, 1, 1, "cpu load at 10 % instead of about 40 %"),
        ({}, 1, 7, ""),
        ({}, 7, 0.1, ""),
        ({"usage": "off"}, 1, 7, "1 task instead of about 4"),
        ({"overall": "0"}, 1, 7, "1 task instead of about 4"),
    ],
)
def test_usage_decides_if_the_strategy_balances_it(tmp_path, parameters, count, cpus, figures):
    tables = {
        "tasks": "arrival,count,service,labels,constraints 0,7,web,swarmlab.rebalance=never, "
        f"2m,{count},late,,node.hostname==b",
        "usage": f"at,service,cpus,memory 0,web,1,1MiB 0,late,{cpus},1MiB",
    }
    notes = simulate(tmp_path, LATE_NODE | tables, horizon="1h", parameters=parameters).held_back.standstill_notes
    assert [note.state for note in notes] == ([f"b stays underloaded with {figures}"] if figures else [])


def test_the_usage_of_agents_does_not_hide_an_underloaded_node(tmp_path):
    tasks = "arrival,count,service,labels,constraints 0,4,web,swarmlab.rebalance=never, 2m,1,late,,node.hostname==b"
    tasks += "".join(f" 2m,1,agent-{node},{NODE_BOUND}=true,node.hostname=={node}" for node in "ab")
    usage = "at,service,cpus,memory 0,web,1,1MiB 0,late,0.2,1MiB 0,agent-a,5,1MiB 0,agent-b,5,1MiB"
    notes = simulate(tmp_path, LATE_NODE | {"tasks": tasks, "usage": usage}, horizon="10m").held_back.standstill_notes
    assert [note.state for note in notes] == ["b stays underloaded with cpu load at 52 % instead of about 71 %"]


def test_measured_memory_is_no_assumed_memory():
    def swarmlab_usage(now):
        nodes = Sample(at=now, node="n0", memory_bytes=7 * GIB), Sample(at=now, node="n1", memory_bytes=GIB)
        return Samples(samples=(*nodes, Sample(at=now, service="a", memory_bytes=GIB)), interval=HOUR)

    host = Host(Rebalance(), {"source": SimpleNamespace(swarmlab_usage=hookimpl(swarmlab_usage))})
    view = SchedulerHarness(pool("n", [2.5, 2.5]), running("a", on(7, 1)), host=host).seen(host)
    assert host.strategy.find_underloaded(view, 0.75) == {1: (3, "memory load at 10 % instead of about 40 %")}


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
    result = simulate(tmp_path, LATE_NODE | tables, platform=platform, horizon=horizon)
    assert result.metrics["moves"] == moves
    assert result.held_back.waits == (("return-wait=10m",) if platform and not events else ())


def test_a_window_that_is_open_is_not_said_to_have_delayed_moves(tmp_path):
    tables = {"tasks": "arrival,count,service 0,4,web", "events": "at,machine,event 1m,b,start"}
    result = simulate(tmp_path, LATE_NODE | tables, horizon="3m", parameters={"rebalancer.hours": "00:00-23:59"})
    assert result.metrics["moves"] == 2
    assert list(result.held_back.describe_delays()) == ["Automatic moves may have been delayed by hours=00:00-23:59"]


def test_a_strategy_without_moves_waits_for_nothing(tmp_path):
    tables = LATE_NODE | {"tasks": "arrival,count,service 0,4,web"}
    assert not simulate(tmp_path, tables, "spread", platform="kubernetes").held_back.waits


@pytest.mark.parametrize(("cpus", "found"), [(1, []), (2, [1])])
def test_a_gap_in_cpus_that_the_strategy_tolerates_is_no_underload(cpus, found):
    """The memory is even. With one core for each task, the nodes have 20 % and 5 % of their CPUs reserved."""
    objects = [pool("n", [20, 20])]
    for name, places, reserved in (("busy", on(4, 1), cpus), ("idle", on(1, 4), 0)):
        service = a_service(name, len(places), cpus=reserved, memory=GIB // 4)
        objects += (
            service,
            *(
                a_task(f"{name}.{n}", service, node=at, slot=n, state=TaskState.RUNNING)
                for n, at in enumerate(places, 1)
            ),
        )
    assert list(find(*objects)) == found


@pytest.mark.parametrize(
    ("keys", "counts", "found"),
    [("zone", (2, 1, 1), []), ("zone", (4, 2, 1), [2]), ("zone", (1, 2, 0), [2]), ("zone rack", (4, 2, 1), [2])],
)
def test_only_moves_that_keep_the_zones_even_make_a_node_underloaded(keys, counts, found):
    nodes = [a_node(f"n{at}", labels={"zone": zone, "rack": f"r{at}"}) for at, zone in enumerate("abb")]
    preferences = [f"node.labels.{key}" for key in keys.split()]
    services = (running(f"s{number}", on(*counts), preferences=preferences) for number in range(4))
    assert list(find(nodes, *services)) == found


@pytest.mark.parametrize("order", [1, -1], ids=["preference first", "preference last"])
def test_each_service_has_its_own_spread_preferences(order):
    """The zones are as even as they can be, so only the services without a preference have a move."""
    nodes = [a_node(f"n{at}", labels={"zone": zone}) for at, zone in enumerate("abb")]
    keys = [["node.labels.zone"], []][::order]
    services = (running(f"s{number}", on(2, 1, 1), preferences=keys[number // 4]) for number in range(8))
    assert list(find(nodes, *services)) == [1, 2]
