"""What limits moves: exclusions, budgets, oscillation, and conflicts with the placement strategy."""

import pytest
from rebalancer_harness import (
    RebalancerHarness,
    ScriptedStrategy,
    all_on_one_node,
    answers,
    leading_harness,
    move,
    node,
    ready,
    refusal_reasons,
    results,
    setting,
    task,
    with_service,
)

from swarmlab.api import (
    Instant,
    Mount,
    MountType,
    NodeId,
    ServiceId,
    TaskId,
    TaskState,
    UpdateConfig,
    UpdateOrder,
)
from swarmlab.plugin import Move, Strategy, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import ManualPlans, Rebalancer, load_state, resume


@pytest.fixture
def harness() -> RebalancerHarness:
    """A leader with four tasks on n1, which are old enough to move. n2 is DOWN."""
    return leading_harness(all_on_one_node())


# --- exclusions


DATA = Mount(type=MountType.VOLUME, source="data", target="/var/lib/data")
STOP_FIRST = UpdateConfig(order=UpdateOrder.STOP_FIRST)


@pytest.mark.parametrize(
    ("objects", "code", "why"),
    [
        (with_service(labels={"swarmlab.stateful": "true"}), "policy", "the service says swarmlab.stateful=true"),
        (
            with_service(labels={"swarmlab.rebalance": "nevr"}),
            "policy",
            "the service says swarmlab.rebalance=nevr, wanted: ",
        ),
        (with_service(mounts=(DATA,)), "volume", "it has a local volume at /var/lib/data (data)"),
        (
            with_service(update=STOP_FIRST, labels={"swarmlab.rebalance.max-unavailable": "0"}),
            "policy",
            "it would have to stop first, but the service allows no unavailable replica",
        ),
    ],
)
def test_excluded_tasks_stay(objects: list[object], code: str, why: str) -> None:
    harness = leading_harness(objects)
    answers(harness, move("web1"))
    ready(harness)
    assert harness.requested == []
    assert refusal_reasons(harness)["web1"].startswith(why)
    assert harness.rebalancer.term.blocked_moves == {code: 1}


@pytest.mark.parametrize(
    "objects",
    [
        with_service(labels={"swarmlab.stateful": "false"}),
        with_service(mounts=(DATA,), labels={"swarmlab.rebalance.allow": "one-replica, volumes"}),
    ],
)
def test_what_a_service_allows_may_move(objects: list[object]) -> None:
    harness = leading_harness(objects)
    answers(harness, move("web1"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]


def test_a_young_task_stays_and_an_older_one_beside_it_goes_instead(harness: RebalancerHarness) -> None:
    setting(harness, min_age="30s")
    young = task(5, "n1", harness.view.service(ServiceId("web")))
    harness.put(young)
    answers(harness, move("web5"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]


def test_a_plan_follows_when_young_tasks_are_old_enough() -> None:
    harness = RebalancerHarness()
    harness.put(*all_on_one_node())
    setting(harness, min_age="30s")
    harness.become_leader()
    answers(harness, move("web1"))
    answers(harness, move("web1"))
    ready(harness)
    assert refusal_reasons(harness)["web1"] == "it is younger than min-age (30s)"
    assert harness.rebalancer.term.blocked_moves == {"recent": 1}
    assert harness.rebalancer.automatic.has_pending_plan
    harness.wait(60)
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    assert harness.strategy.triggers[-1] == Trigger("drift")
    harness.finish(harness.requested[0])
    harness.wait(60)
    assert not harness.rebalancer.automatic.has_pending_plan


def test_a_slot_that_was_moved_stays_for_the_cool_down() -> None:
    harness = leading_harness([*all_on_one_node(2)])
    setting(harness, min_age="0s")
    answers(harness, move("web1"))
    ready(harness)
    harness.finish(harness.requested[0])
    harness.wait(2)
    harness.put(node("n3"))
    answers(harness, Move(TaskId("web1+"), NodeId("n3"), "again"))
    harness.wait(1)
    assert refusal_reasons(harness)["web1+"].startswith("its slot was moved")
    assert "stays for 10m" in refusal_reasons(harness)["web1+"]
    assert harness.rebalancer.term.blocked_moves == {"recent": 1}
    assert len(harness.requested) == 1


# --- budgets


def test_the_budget_of_the_cluster_holds_and_frees_with_time(harness: RebalancerHarness) -> None:
    setting(harness, cluster_moves="2", window="10m")
    answers(harness, move("web1"), move("web2"), move("web3"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1", "web2"]
    assert refusal_reasons(harness)["web3"] == "the budget of the cluster is used up: 2 of 2 moves in 10m"
    for wanted in list(harness.requested):
        harness.finish(wanted)
    answers(harness, move("web3"))
    harness.wait(5)
    assert len(harness.requested) == 2
    answers(harness, move("web3"))
    harness.wait(11 * 60)
    assert [wanted.task for wanted in harness.requested] == ["web1", "web2", "web3"]


@pytest.mark.parametrize(("key", "whose"), [("service_moves", "the service"), ("node_moves", "node n1")])
def test_the_budgets_of_services_and_nodes(harness: RebalancerHarness, key: str, whose: str) -> None:
    setting(harness, **{key: "1"})
    answers(harness, move("web1"), move("web2"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    assert refusal_reasons(harness)["web2"] == f"the budget of {whose} is used up: 1 of 1 moves in 10m"
    assert harness.rebalancer.term.blocked_moves == {"budget": 1}


def test_a_failed_move_counts_and_stops_the_rest_of_its_service(harness: RebalancerHarness) -> None:
    setting(harness, arrivals="1")
    answers(harness, move("web1"), move("web2"), move("web3"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    harness.observe(harness.begin(harness.requested[0]), TaskState.FAILED)
    assert results(harness) == [("web1", "failed"), ("web2", "left"), ("web3", "left")]
    assert load_state(harness.view).plans[-1].state == "stopped"
    assert len(load_state(harness.view).made) == 1
    assert len(harness.requested) == 1


def test_moves_to_one_node_begin_as_others_end(harness: RebalancerHarness) -> None:
    setting(harness, arrivals="2")
    answers(harness, *(move(f"web{number}") for number in range(1, 5)))
    ready(harness)
    assert len(harness.requested) == 2
    harness.finish(harness.requested[0], monitor=0)
    assert len(harness.requested) == 3
    harness.finish(harness.requested[1], monitor=0)
    harness.finish(harness.requested[2], monitor=0)
    harness.finish(harness.requested[3])
    assert results(harness) == [(f"web{number}", "moved") for number in range(1, 5)]
    assert harness.done() == [{"moved": 4, "failed": 0}]


def test_stop_first_moves_of_a_service_begin_one_at_a_time() -> None:
    harness = leading_harness(with_service(update=STOP_FIRST))
    answers(harness, move("web1"), move("web2"))
    ready(harness)
    assert [wanted.task for wanted in harness.requested] == ["web1"]


# --- oscillation


def test_an_oscillation_halts_it_until_an_operator_resumes_it(harness: RebalancerHarness) -> None:
    answers(harness, move("web1"))
    ready(harness)
    harness.finish(harness.requested[0])
    answers(harness, Move(TaskId("web1+"), NodeId("n1"), "no, back"))
    harness.wait(2)
    assert len(harness.requested) == 1
    assert "moves a slot back" in harness.rebalancer.term.state.halted
    assert [name for name, _ in harness.records].count("rebalance-halted") == 1
    harness.put(node("n3"))
    harness.wait(600)
    calls = len(harness.strategy.triggers)
    harness.commit(resume(harness.view)[0])
    harness.wait(1)
    assert len(harness.strategy.triggers) == calls + 1


@pytest.mark.parametrize("imbalance", [0.0, 4.0])
def test_single_moves_go_on_although_the_imbalance_is_unreported_or_stays(imbalance: float) -> None:
    harness = leading_harness(all_on_one_node(9))
    setting(harness, halt_after="3")
    for number in range(1, 7):
        answers(harness, move(f"web{number}"), before=imbalance)
    ready(harness)
    for _ in range(6):
        if harness.rebalancer.term.executor.execution is None:
            break
        harness.finish(harness.requested[-1])
        harness.wait(1)
    assert (len(harness.requested), harness.rebalancer.term.state.halted) == (6, "")


def test_plans_with_progress_go_on(harness: RebalancerHarness) -> None:
    for number, before in enumerate((4.0, 3.0, 2.0, 1.0), 1):
        answers(harness, move(f"web{number}"), before=before)
    ready(harness)
    for _ in range(4):
        harness.finish(harness.requested[-1])
        harness.wait(1)
    assert len(harness.requested) == 4
    assert harness.rebalancer.term.state.halted == ""


# --- conflicts with the placement strategy


class Packing(ScriptedStrategy):
    """A placement strategy that packs tasks and plans no moves."""

    name = "packing"
    aim = "pack"
    rebalance = Strategy.rebalance


def test_otaru_2805_automatic_plans_that_contradict_the_placement_are_refused() -> None:
    host = Host(Packing(), catalog=Host.load("spread").registry.catalog)
    harness = RebalancerHarness()
    harness.rebalancer = Rebalancer(host)
    harness.put(*all_on_one_node())
    setting(harness, mode="auto")
    harness.become_leader()
    harness.wait(1)
    [why] = [fields["reason"] for name, fields in harness.records if name == "rebalance-refused"]
    assert "it spreads tasks, but the placement strategy packing packs them" in why
    status = ManualPlans(host, harness.rebalancer).status(Instant(harness.now))
    assert (status.strategy, status.conflict) == ("", why)
