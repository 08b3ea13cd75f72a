"""Tests of the rebalancer: when it plans, which moves it accepts, and how it tracks them."""

import pytest
from msgspec.structs import replace
from rebalancer_harness import MONITOR, RebalancerHarness, ScriptedStrategy, all_on_one_node, move, node, service, task

from swarmlab.api import (
    MINUTE,
    SECOND,
    Annotations,
    Availability,
    Cluster,
    ClusterId,
    ClusterSpec,
    Instant,
    NodeId,
    NodeSpec,
    NodeState,
    NodeStatus,
    ServiceId,
    StoreObject,
    TaskId,
    TaskState,
    TaskStatus,
    UpdateState,
    UpdateStatus,
)
from swarmlab.framework.component import TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader
from swarmlab.plugin import ClusterView, Move, Moves, Strategy, Trigger, UnmovedService
from swarmlab.plugin.move_rules import ONLY_REPLICA
from swarmlab.plugin_host.discovery.loading import Catalog
from swarmlab.plugin_host.discovery.registry import Choices
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import Rebalancer


@pytest.fixture
def harness() -> RebalancerHarness:
    """A leader with all tasks on one node. The other node is DOWN."""
    harness = RebalancerHarness()
    harness.put(*all_on_one_node())
    harness.become_leader()
    harness.wait(60)
    harness.strategy.triggers.clear()
    return harness


class Still(Strategy):
    """A strategy that plans no moves."""

    name = "still"


def test_a_strategy_without_moves_is_never_called() -> None:
    rebalancer = Rebalancer(Host(Still()))
    assert rebalancer.step(BecameLeader(EMPTY), Instant(0)) == []
    assert rebalancer.step(TimerFired("settle"), Instant(0)) == []


def test_a_new_leader_plans_once() -> None:
    harness = RebalancerHarness()
    harness.put(*all_on_one_node())
    harness.become_leader()
    harness.wait(60)
    assert harness.strategy.triggers == [Trigger("drift")]
    assert harness.records == []


def test_a_returning_node_triggers_a_plan_after_the_settle_time(harness: RebalancerHarness) -> None:
    harness.state("n2", NodeState.READY)
    harness.wait(0.9)
    assert harness.strategy.triggers == []
    harness.wait(0.1)
    assert harness.strategy.triggers == [Trigger("return", (NodeId("n2"),))]
    assert harness.plans() == [
        {
            "plan": 0,
            "trigger": "return",
            "nodes": ["n2"],
            "version": harness.view.version,
            "strategy": "script",
            "moves": [],
            "bound": 0,
            "before": 0.0,
            "after": 0.0,
            "kept": [],
            "refused": [],
        }
    ]


def test_a_new_node_triggers_a_join(harness: RebalancerHarness) -> None:
    harness.put(node("n3", NodeState.UNKNOWN))
    harness.state("n3", NodeState.READY)
    harness.wait(1)
    assert harness.strategy.triggers == [Trigger("join", (NodeId("n3"),))]


def test_an_activated_node_returns_and_a_draining_one_does_not(harness: RebalancerHarness) -> None:
    closed = replace(harness.view.node(NodeId("n1")), spec=NodeSpec(availability=Availability.DRAIN))
    harness.change(closed)
    harness.wait(5)
    assert harness.strategy.triggers == []
    harness.change(replace(harness.view.node(NodeId("n1")), spec=NodeSpec()))
    harness.wait(5)
    assert harness.strategy.triggers == [Trigger("return", (NodeId("n1"),))]


def test_a_burst_of_joins_is_one_plan(harness: RebalancerHarness) -> None:
    for number in range(5):
        harness.put(node(f"m{number}"))
        harness.wait(0.5)
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    assert harness.strategy.triggers == [
        Trigger("return", (*(NodeId(f"m{number}") for number in range(5)), NodeId("n2")))
    ]


def test_an_endless_burst_triggers_a_plan_after_ten_settle_times(harness: RebalancerHarness) -> None:
    for number in range(30):
        harness.put(node(f"m{number:02}"))
        harness.wait(0.5)
    assert len(harness.strategy.triggers) == 1
    assert len(harness.strategy.triggers[0].nodes) == 20


def test_a_node_that_leaves_before_the_plan_cancels_it(harness: RebalancerHarness) -> None:
    harness.state("n2", NodeState.READY)
    harness.wait(0.5)
    harness.state("n2", NodeState.DOWN)
    assert "settle" not in harness.timers
    harness.wait(5)
    assert harness.strategy.triggers == []
    harness.state("n2", NodeState.READY)
    harness.drop(harness.view.node(NodeId("n2")))
    harness.wait(5)
    assert harness.strategy.triggers == []


def test_a_deferred_plan_is_requested_again_with_the_same_trigger(harness: RebalancerHarness) -> None:
    """Its preliminary moves are not made."""
    harness.strategy.answers = [Moves(moves=(move("web3"),), again=SECOND), Moves(moves=(move("web4"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1.9)
    assert (harness.strategy.triggers, harness.requested, harness.plans()) == (
        [Trigger("return", (NodeId("n2"),))],
        [],
        [],
    )
    harness.wait(0.1)
    assert harness.strategy.triggers == [Trigger("return", (NodeId("n2"),))] * 2
    assert harness.requested == [move("web4")]


def test_accepted_moves_are_requested_and_recorded(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [
        Moves(
            moves=(move("web3"), move("web4")),
            kept=(UnmovedService(ServiceId("api"), "no room"),),
            imbalance_before=4.0,
            imbalance_after=0.0,
            bound=2,
        )
    ]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    assert harness.requested == [move("web3"), move("web4")]
    (plan,) = harness.plans()
    assert plan["moves"] == [
        {"task": name, "service": "web", "from": "n1", "to": "n2", "reason": "because", "gain": 0.0, "cost": 0.0}
        for name in ("web3", "web4")
    ]
    assert (plan["before"], plan["after"], plan["bound"], plan["refused"]) == (4.0, 0.0, 2, [])
    assert plan["kept"] == [{"service": "api", "reason": "no room"}]


@pytest.mark.parametrize(
    ("objects", "wanted", "code", "why"),
    [
        (all_on_one_node(), move("web1", "n1"), "target", "the task is there already"),
        (all_on_one_node(1), move("web1"), "policy", str(ONLY_REPLICA)),
        (all_on_one_node(2, 10), move("web1"), "room", "the target cannot take it now: insufficient resources"),
    ],
)
def test_bad_moves_are_refused_with_the_reason(objects: list[StoreObject], wanted: Move, code: str, why: str) -> None:
    harness = RebalancerHarness()
    harness.put(*objects)
    harness.become_leader()
    harness.wait(60)
    harness.strategy.answers = [Moves(moves=(wanted,))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    assert harness.requested == []
    assert harness.plans()[-1]["refused"] == [{"task": "web1", "to": wanted.to, "why": why, "code": code}]
    assert harness.rebalancer.term.blocked_moves == {code: 1}
    assert harness.plans()[-1]["moves"] == []


@pytest.mark.parametrize("policy", ["never", "plan"])
def test_moves_of_an_excluded_service_are_refused(policy: str) -> None:
    harness = RebalancerHarness()
    web = service(replicas=2, labels={"swarmlab.rebalance": policy})
    harness.put(node("n1"), node("n2", NodeState.DOWN), web, task(1, "n1", web), task(2, "n1", web))
    harness.become_leader()
    harness.strategy.answers = [Moves(), Moves(moves=(move("web1"),))]
    harness.wait(1)
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    assert harness.requested == []
    assert harness.plans()[0]["refused"] == [
        {"task": "web1", "to": "n2", "why": f"the service says swarmlab.rebalance={policy}", "code": "policy"}
    ]


def test_a_plan_follows_when_an_update_ends(harness: RebalancerHarness) -> None:
    web = harness.view.service(ServiceId("web"))
    harness.change(replace(web, update_status=UpdateStatus(state=UpdateState.UPDATING)))
    harness.strategy.answers = [Moves(moves=(move("web1"),)), Moves(moves=(move("web1"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    assert harness.plans()[0]["refused"] == [
        {"task": "web1", "to": "n2", "why": "the service is being updated", "code": "update"}
    ]
    web = harness.view.service(ServiceId("web"))
    harness.change(replace(web, update_status=UpdateStatus(state=UpdateState.COMPLETED)))
    harness.wait(10)
    assert harness.strategy.triggers[1:] == [Trigger("drift")]
    assert harness.requested == [move("web1")]


def test_every_new_task_must_fit_while_all_old_ones_are_there() -> None:
    """A move that needs the resources of another moved task waits for the next plan."""
    harness = RebalancerHarness()
    harness.put(*all_on_one_node(4, 4)[:-2])
    harness.become_leader()
    harness.wait(60)
    harness.strategy.answers = [Moves(moves=(move("web1"), move("web2"))), Moves()]
    current = harness.view.node(NodeId("n2"))
    harness.change(
        replace(current, description=node("n2", cpus=4).description, status=NodeStatus(state=NodeState.READY))
    )
    harness.wait(1)
    assert harness.requested == [move("web1")]
    why = "the target cannot take it now: insufficient resources"
    assert harness.plans()[0]["refused"] == [{"task": "web2", "to": "n2", "why": why, "code": "room"}]


def test_no_plan_is_made_while_moves_are_under_way(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [Moves(moves=(move("web4"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    new = harness.begin(move("web4"))
    harness.put(node("n3"))
    harness.wait(30)
    assert len(harness.strategy.triggers) == 1
    harness.observe(new, TaskState.RUNNING)
    harness.observe("web4", TaskState.RUNNING, TaskState.SHUTDOWN)
    harness.wait(30)
    assert len(harness.strategy.triggers) == 1
    harness.observe("web4", TaskState.SHUTDOWN)
    harness.wait(MONITOR)
    assert harness.done() == [{"moved": 1, "failed": 0}]
    harness.wait(1)
    assert harness.strategy.triggers[1:] == [Trigger("join", (NodeId("n3"),))]


def test_plans_follow_each_other_until_one_has_no_moves(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [Moves(moves=(move("web4"),)), Moves(moves=(move("web3"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    harness.finish(move("web4"))
    harness.wait(1)
    harness.finish(move("web3"))
    harness.wait(60)
    assert [trigger.kind for trigger in harness.strategy.triggers] == ["return", "drift", "drift"]
    assert len(harness.plans()) == 2


def test_failed_moves_are_not_repeated_within_an_hour(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [Moves(moves=(move("web4"),))] * 5
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    new = harness.begin(move("web4"))
    harness.observe(new, TaskState.FAILED)
    assert harness.done() == [{"moved": 0, "failed": 1}]
    assert [(each.source, each.to) for each in harness.returns] == [("n1", "n2")]
    harness.observe(new, TaskState.FAILED, TaskState.REMOVE)
    harness.become_leader()
    harness.wait(3599)
    assert len(harness.requested) == 1
    assert harness.plans()[-1]["refused"][0]["why"] == "a move there has failed: the new task FAILED"


def test_a_requested_move_that_never_begins_fails(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [Moves(moves=(move("web4"), move("web3")))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    harness.begin(move("web3"))
    harness.wait(10)
    assert harness.done() == []
    harness.observe("web3+", TaskState.RUNNING)
    harness.observe("web3", TaskState.SHUTDOWN, TaskState.SHUTDOWN)
    harness.wait(MONITOR)
    assert harness.done() == [{"moved": 1, "failed": 1}]


def test_a_plan_ends_if_no_move_begins(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [Moves(moves=(move("web4"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(7)
    assert harness.done() == [{"moved": 0, "failed": 1}]
    harness.wait(60)
    assert len(harness.strategy.triggers) == 1


def test_a_cancelled_move_ends(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [Moves(moves=(move("web4"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    new = harness.begin(move("web4"))
    harness.observe(new, TaskState.ASSIGNED, TaskState.REMOVE)
    assert harness.done() == [{"moved": 0, "failed": 1}]


def test_the_old_task_of_a_lost_node_is_not_awaited(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [Moves(moves=(move("web4"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    new = harness.begin(move("web4"))
    harness.observe(new, TaskState.RUNNING)
    harness.observe("web4", TaskState.RUNNING, TaskState.SHUTDOWN)
    harness.state("n1", NodeState.DOWN)
    harness.wait(MONITOR)
    assert harness.done() == [{"moved": 1, "failed": 0}]


def test_no_plan_is_made_while_moves_of_an_earlier_term_are_under_way(harness: RebalancerHarness) -> None:
    harness.state("n2", NodeState.READY)
    new = harness.begin(move("web4"))
    harness.strategy.triggers.clear()
    harness.become_leader()
    harness.wait(30)
    assert harness.strategy.triggers == []
    harness.observe(new, TaskState.RUNNING)
    harness.observe("web4", TaskState.SHUTDOWN, TaskState.SHUTDOWN)
    harness.wait(MONITOR + 1)
    assert harness.strategy.triggers == [Trigger("drift")]


@pytest.mark.parametrize(("first", "second"), [("web4+", "web4-"), ("web4-", "web4+")])
def test_a_failed_move_is_not_confused_with_the_next_one_of_its_task(
    harness: RebalancerHarness, first: str, second: str
) -> None:
    """Found by fault injection: a new leader loaded both moves from the history and failed at the second."""
    harness.state("n2", NodeState.READY)
    attempt = harness.begin(move("web4"))
    harness.observe(attempt, TaskState.FAILED, TaskState.SHUTDOWN)
    made = harness.view.task(attempt)
    harness.drop(made)
    again = replace(made, status=TaskStatus(state=TaskState.ASSIGNED), desired_state=TaskState.RUNNING)
    harness.put(replace(made, id=TaskId(first)), replace(again, id=TaskId(second)))
    harness.become_leader()
    harness.observe(second, TaskState.RUNNING)
    harness.strategy.triggers.clear()
    harness.wait(30)
    assert harness.strategy.triggers == []
    harness.observe("web4", TaskState.SHUTDOWN, TaskState.SHUTDOWN)
    harness.wait(MONITOR + 1)
    assert harness.strategy.triggers == [Trigger("drift")]
    harness.become_leader()


def test_the_task_of_a_finished_move_is_not_under_way(harness: RebalancerHarness) -> None:
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    harness.finish(move("web4"))
    harness.become_leader()
    harness.strategy.triggers.clear()
    harness.wait(1)
    assert harness.strategy.triggers == [Trigger("drift")]
    harness.drop(harness.view.task(TaskId("web4+")))
    harness.put(node("n3"))
    harness.wait(1)
    assert harness.strategy.triggers[1:] == [Trigger("join", (NodeId("n3"),))]


def test_a_plan_follows_when_a_task_ends_on_a_blocking_node(harness: RebalancerHarness) -> None:
    web = harness.view.service(ServiceId("web"))
    harness.put(task(9, "n2", service("other")))
    harness.strategy.answers = [Moves(kept=(UnmovedService(web.id, "no room on n2"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    harness.observe("other9", TaskState.COMPLETE)
    harness.wait(8)
    assert len(harness.strategy.triggers) == 1
    harness.wait(3)
    assert harness.strategy.triggers[1:] == [Trigger("drift")]
    harness.put(task(8, "n2", service("other")))
    harness.drop(harness.view.task(TaskId("other8")))
    harness.wait(60)
    assert len(harness.strategy.triggers) == 2


def test_no_plan_follows_for_an_excluded_service(harness: RebalancerHarness) -> None:
    """An excluded service does not wait for resources."""
    web = harness.view.service(ServiceId("web"))
    labels = Annotations("web", {"swarmlab.rebalance": "never"})
    harness.change(replace(web, spec=replace(web.spec, annotations=labels)))
    harness.strategy.answers = [Moves(kept=(UnmovedService(web.id, "it says never"),))]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    harness.observe("web1", TaskState.FAILED)
    harness.wait(60)
    assert len(harness.strategy.triggers) == 1


def test_cockroach_66818_a_flapping_node_gets_no_moves_until_it_is_stable(harness: RebalancerHarness) -> None:
    """A node that restarts 20 times in ten minutes triggers two plans, and a third one after a stable minute."""
    seen: list[list[bool]] = []

    def plan_for_held_nodes(view: ClusterView) -> Moves:
        seen.append(view.nodes.on_hold.tolist())
        return Moves(moves=(move("web1"),) if view.nodes.on_hold[1] else ())

    harness.strategy.answers = [plan_for_held_nodes] * 50
    for _ in range(20):
        harness.bounce("n2")
        harness.wait(30)
    assert len(harness.strategy.triggers) == 2
    assert [fields["node"] for name, fields in harness.records if name == "node-flapping"] == ["n2"]
    harness.put(node("n3"))
    harness.wait(1)
    assert seen[-1] == [False, True, False]
    assert harness.plans()[-1]["refused"] == [
        {"task": "web1", "to": "n2", "why": "the target is flapping", "code": "target"}
    ]
    assert harness.requested == []
    harness.wait(60)
    assert harness.strategy.triggers[-1] == Trigger("return", (NodeId("n2"),))
    assert seen[-1] == [False, False, False]


def test_a_flapping_node_that_leaves_stays_flapping(harness: RebalancerHarness) -> None:
    for _ in range(3):
        harness.bounce("n2")
        harness.wait(2)
    calls = len(harness.strategy.triggers)
    harness.state("n2", NodeState.DOWN)
    assert "stable" not in harness.timers
    harness.wait(120)
    assert len(harness.strategy.triggers) == calls
    harness.drop(harness.view.node(NodeId("n2")))
    harness.put(node("n2"))
    harness.wait(1)
    assert harness.strategy.triggers[-1] == Trigger("join", (NodeId("n2"),))


def test_arrivals_far_apart_are_no_flapping(harness: RebalancerHarness) -> None:
    for _ in range(6):
        harness.bounce("n2")
        harness.wait(3 * MINUTE / SECOND)
    assert len(harness.strategy.triggers) == 6


def test_a_strategy_that_fails_is_reported_and_nothing_moves(harness: RebalancerHarness) -> None:
    harness.strategy.answers = [ValueError("no idea")]
    harness.state("n2", NodeState.READY)
    harness.wait(1)
    assert harness.requested == []
    (fault,) = [fields for name, fields in harness.records if name == "plugin-failed"]
    assert (fault["plugin"], fault["hook"]) == ("script", "rebalance")
    assert "no idea" in str(fault["error"])


def test_a_late_timer_does_nothing(harness: RebalancerHarness) -> None:
    for name in ("settle", "answer", "stable", "other"):
        harness.step(TimerFired(name))
    assert harness.strategy.triggers == []
    assert harness.requested == []


def test_a_strategy_chosen_during_the_term_is_used_until_the_choice_is_removed() -> None:
    harness = RebalancerHarness()
    host = Host(Still(), catalog=Catalog(strategies={"script": (ScriptedStrategy, "here")}))
    harness.rebalancer = Rebalancer(host)
    cluster = Cluster(id=ClusterId("c"), spec=ClusterSpec(annotations=Annotations("default")))
    harness.put(cluster, *all_on_one_node())
    harness.become_leader()
    harness.wait(60)
    host.registry.apply_choices(Choices("script"))
    chosen = host.strategy
    assert isinstance(chosen, ScriptedStrategy)
    harness.change(replace(cluster, fips=True, meta=harness.view.cluster().meta))
    harness.wait(60)
    assert chosen.triggers == [Trigger("drift")], "a new strategy may find an imbalance"
    harness.state("n2", NodeState.READY)
    harness.wait(60)
    assert chosen.triggers[1:] == [Trigger("return", (NodeId("n2"),))]
    host.registry.apply_choices(Choices())
    harness.put(node("n5"))
    harness.wait(60)
    assert len(chosen.triggers) == 2
