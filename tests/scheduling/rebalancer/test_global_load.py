"""Global services and DaemonSets are no part of the load: in moves, in placements and in notes."""

from collections import Counter
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from scheduling.rebalancer.test_dedicated_nodes import APP, DATA, GIB, pairs, pool, running
from scheduling.rebalancer.test_dedicated_nodes import plan as plan_with_reasons
from swarmlab_strategies.rebalance import Rebalance

from swarmlab.api import HOUR, Availability
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND
from swarmlab.plugin import Sample, Samples, TaskState, Trigger, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

BOTH = pytest.mark.parametrize("strategy", ["rebalance", "optimal-moves"])
NODES = ["app0", "app1", "app2"]
#: The same agent as a global service, and as the pods of a recorded DaemonSet.
FORMS = {"global": {"mode": "global"}, "bound": {"labels": {NODE_BOUND: "true"}}}


def agent(places, name="agent", form="global", **reserved):
    service = a_service(name, len(places), **FORMS[form], **reserved)
    tasks = enumerate(places, 1)
    return [service, *(a_task(f"{name}.{n}", service, node=at, slot=n, state=TaskState.RUNNING) for n, at in tasks)]


def agents(count, places, **fields):
    return [each for number in range(count) for each in agent(places, f"agent{number}", **fields)]


def plan(*objects, **arguments):
    """Return a plan without its reasons, whose percentages include the agents."""
    moves = plan_with_reasons(*objects, **arguments)
    return replace(moves, moves=tuple(replace(move, reason="") for move in moves.moves))


def count_arrivals(moves):
    return Counter(move.to for move in moves.moves)


@BOTH
@pytest.mark.parametrize(
    ("form", "reserved", "cpus"),
    [
        ("global", {"memory": GIB}, 0),
        ("global", {"cpus": 0.25}, 0.25),
        ("bound", {"cpus": 0.25, "memory": GIB}, 0.25),
        ("bound", {}, 0),
    ],
)
def test_a_plan_is_the_same_with_any_number_of_equal_agents(strategy, form, reserved, cpus):
    objects = pool("app", [8] * 3), pairs(10, cpus=cpus)
    alone, *others = (plan(*objects, agents(n, NODES, form=form, **reserved), strategy=strategy) for n in (0, 6, 18))
    assert count_arrivals(alone) == {"app2": 6}
    assert others == [alone] * 2


@BOTH
def test_agents_without_reservations_change_no_plan_on_unequal_nodes(strategy):
    objects = pool("app", [2, 8, 16]), pairs(10)
    assert plan(*objects, agents(18, NODES), strategy=strategy) == plan(*objects, strategy=strategy)


@pytest.mark.parametrize("form", FORMS)
def test_a_node_that_only_agents_may_use_is_no_part_of_the_imbalance(form):
    objects = (
        pool("app", [8] * 2),
        pool("data", [8]),
        pairs(4, constraints=APP),
        running("x", ["app0"], constraints=APP),
    )
    assert plan(*objects, agent(["data0"], form=form, constraints=DATA), slack=0) == plan(*objects, slack=0)


@BOTH
@pytest.mark.parametrize(("gib", "fewest", "most"), [(2, 5, 6), (16, 3, 4), (32, 0, 0)])
def test_an_agent_with_a_constraint_makes_its_node_smaller(strategy, gib, fewest, most):
    """Of 20 tasks, the node's share is 6.4 with 30 of 32 GiB left, and 4 with 16 GiB."""
    moves = plan(pool("app", [8] * 3), pairs(10), agent(["app2"], memory=gib * GIB), strategy=strategy)
    assert fewest <= count_arrivals(moves)["app2"] == len(moves.moves) <= most


def test_a_node_that_is_drained_changes_no_size():
    objects = pool("app", [8] * 3), pairs(10, cpus=0.25), a_node("off", availability=Availability.DRAIN)
    assert plan(*objects, agent(NODES, cpus=5)) == plan(*objects)


@pytest.mark.parametrize(("old", "new"), [(0, 4), (4, 0)])
def test_the_tasks_of_an_agent_count_while_its_update_is_paused(old, new):
    objects = pool("app", [8] * 3), pairs(10, cpus=0.05)
    _, *tasks = agent(NODES, memory=old * GIB)
    assert plan(*objects, a_service("agent", mode="global", version=2, memory=new * GIB), tasks) == plan(*objects)


def test_a_stopping_agent_is_no_load():
    objects = pool("app", [8] * 3), pairs(10)
    services = agent(["app2"]), agent(NODES, "large", memory=GIB), agent(["gone"], "lost")
    stopping = [
        [service, *(replace(task, desired_state=TaskState.SHUTDOWN) for task in tasks)] for service, *tasks in services
    ]
    assert plan(*objects, *stopping) == plan(*objects)


@BOTH
def test_nothing_moves_in_a_cluster_of_agents(strategy):
    moves = plan(pool("app", [2, 8, 16]), agent(NODES[:2], memory=GIB), strategy=strategy)
    assert (moves.moves, moves.imbalance_before) == ((), 0)


@pytest.mark.parametrize("count", [0, 18])
def test_agents_do_not_lower_the_price_of_interrupting_a_single_replica(count):
    places = ["app0"] * 5 + ["app1"] * 4 + ["app2"] * 3
    labels = {"swarmlab.rebalance.allow": "one-replica"}
    singles = [each for n, at in enumerate(places) for each in running(f"s{n}", [at], labels=labels)]
    view = SchedulerHarness(pool("app", [8] * 3), singles, agents(count, NODES)).seen()
    assert [len(Rebalance().rebalance(view, Trigger(kind)).moves) for kind in ("join", "manual")] == [0, 1]


def place_singles(strategy, *objects):
    """Return the tasks on each node after ten services with one replica."""
    harness = SchedulerHarness(pool("app", [8] * 3), *objects, host=Host.load(strategy, strict=True))
    for number in range(10):
        harness.create(service := a_service(f"s{number}"), *tasks_of(service, 1))
    return harness.seen().nodes.guests.tolist()


@BOTH
@pytest.mark.parametrize(("reserved", "counts"), [({}, [4, 3, 3]), ({"memory": 16 * GIB}, [4, 4, 2])], ids=str)
def test_new_tasks_go_to_a_node_with_agents_by_what_these_leave(strategy, reserved, counts):
    assert place_singles(strategy, agents(1 if reserved else 6, ["app2"], **reserved)) == counts


def test_pods_of_a_daemon_set_in_the_batch_are_no_load_for_later_groups():
    bound = a_service("agent", 6, **FORMS["bound"], constraints=["node.hostname==host-app1"])
    view = SchedulerHarness(pool("app", [8, 8]), running("web", ["app0"]), bound, a_service("new")).seen()
    found = Rebalance().place([view.group_of("agent", 6), view.group_of("new")], view)
    assert [each.nodes.tolist() for each in found.placements] == [[1], [1]]


@pytest.mark.parametrize(("sampled", "reserved"), [(True, 0), (False, 20)])
def test_only_samples_say_what_an_agent_takes_of_the_measured_memory(sampled, reserved):
    def swarmlab_usage(now):
        used = {"app0": 4, "app1": 4, "app2": 0}
        samples = [Sample(at=now, node=node, memory_bytes=(gib + 20 * sampled) * GIB) for node, gib in used.items()]
        samples += [Sample(at=now, service=f"s{number}", memory_bytes=GIB // 2) for number in range(8)]
        samples += [Sample(at=now, service="agent", memory_bytes=20 * GIB)] * sampled
        return Samples(samples=tuple(samples), interval=HOUR)

    host = Host(Rebalance(), {"source": SimpleNamespace(swarmlab_usage=hookimpl(swarmlab_usage))})
    view = SchedulerHarness(pool("app", [8] * 3), pairs(8), agent(NODES, memory=reserved * GIB), host=host).seen(host)
    assert count_arrivals(host.rebalance(view, Trigger("manual"))) == {"app2": 5}


def test_the_note_and_the_plan_agree_about_a_node_with_an_agent():
    view = SchedulerHarness(pool("app", [8] * 3), pairs(10, cpus=0.25), agent(["app2"], cpus=4, memory=16 * GIB)).seen()
    assert Rebalance().find_underloaded(view, 0.75) == {2: (4, "memory load at 50 % instead of about 62 %")}
    assert Rebalance().find_underloaded(view.after(Rebalance().rebalance(view, Trigger("manual"))), 0.75) == {}


def test_a_reason_counts_the_tasks_that_the_plan_has_compared():
    moves = plan_with_reasons(pool("app", [8] * 3), pairs(10), agents(6, NODES)).moves
    assert moves[0].reason == "host-app0 has 10 tasks besides global services, host-app2 has 0; s0 stays level"
