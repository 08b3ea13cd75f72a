"""The rebalancer's state in the store, and what a new leader loads of it."""

import pytest
from msgspec.structs import replace
from rebalancer_harness import (
    MONITOR,
    RebalancerHarness,
    all_on_one_node,
    answers,
    leading_harness,
    move,
    ready,
    refusal_reasons,
    results,
    setting,
)

from swarmlab.api import (
    ProposalDropped,
    Resource,
    TaskState,
)
from swarmlab.plugin import Trigger
from swarmlab.scheduling.rebalancer import load_state, pause, resume


@pytest.fixture
def harness() -> RebalancerHarness:
    """A leader with four tasks on n1, which are old enough to move. n2 is DOWN."""
    return leading_harness(all_on_one_node())


def test_a_failed_proposal_is_made_again_after_a_back_off(harness: RebalancerHarness) -> None:
    """No move begins before it is saved."""
    harness.meanwhile = [ProposalDropped("no quorum"), ProposalDropped("no quorum")]
    answers(harness, move("web1"))
    ready(harness)
    assert (harness.proposals, harness.requested) == (1, [])
    harness.wait(0.9)
    assert (harness.proposals, harness.requested) == (1, [])
    harness.wait(2)
    assert harness.proposals == 3
    assert [wanted.task for wanted in harness.requested] == ["web1"]
    assert len(load_state(harness.view).made) == 1


def test_a_concurrent_pause_takes_effect(harness: RebalancerHarness) -> None:
    """The pause is committed during the first proposal. The proposal is made again, and nothing moves."""
    setting(harness, drift="6m")
    harness.meanwhile = [lambda: harness.commit(pause(harness.view, "wait")[0])]
    answers(harness, move("web1"))
    ready(harness)
    assert harness.requested == []
    assert results(harness) == [("web1", "left")]
    assert load_state(harness.view).paused == "wait"
    assert load_state(harness.view).plans[-1].state == "stopped"


# --- change of leader


def test_budgets_survive_the_leader(harness: RebalancerHarness) -> None:
    """This includes a failed move whose task is deleted."""
    setting(harness, cluster_moves="1")
    answers(harness, move("web1"))
    ready(harness)
    new = harness.begin(harness.requested[0])
    harness.observe(new, TaskState.FAILED)
    harness.drop(harness.view.task(new))
    harness.commit(resume(harness.view)[0])
    harness.become_leader()
    answers(harness, move("web2"))
    harness.wait(1)
    assert refusal_reasons(harness)["web2"] == "the budget of the cluster is used up: 1 of 1 moves in 10m"


def test_a_plan_of_an_earlier_leader_is_dropped_and_its_moves_are_awaited(harness: RebalancerHarness) -> None:
    setting(harness, arrivals="1")
    answers(harness, move("web1"), move("web2"))
    ready(harness)
    new = harness.begin(harness.requested[0])
    harness.strategy.triggers.clear()
    harness.become_leader()
    harness.wait(60)
    assert harness.strategy.triggers == []
    [record] = load_state(harness.view).plans
    assert (record.state, record.why) == ("dropped", "the leader changed")
    assert [fields["plan"] for name, fields in harness.records if name == "rebalance-dropped"] == [1]
    harness.observe(new, TaskState.RUNNING)
    harness.observe("web1", TaskState.SHUTDOWN, TaskState.SHUTDOWN)
    harness.wait(MONITOR + 1)
    assert harness.strategy.triggers == [Trigger("drift")]
    assert len(harness.requested) == 1


def test_flapping_nodes_survive_the_leader(harness: RebalancerHarness) -> None:
    for _ in range(3):
        harness.bounce("n2")
        harness.wait(2)
    assert harness.rebalancer.term.triggers.arrivals.flapping == ("n2",)
    harness.become_leader()
    assert harness.rebalancer.term.triggers.arrivals.flapping == ("n2",)
    answers(harness, move("web1"))
    harness.wait(1)
    assert refusal_reasons(harness)["web1"] == "the target is flapping"
    harness.wait(61)
    assert harness.rebalancer.term.triggers.arrivals.flapping == ()
    assert load_state(harness.view).suspects == ()


def test_an_invalid_state_halts_it(harness: RebalancerHarness) -> None:
    setting(harness, cluster_moves="5")
    [current] = harness.view.all(Resource)
    harness.change(replace(current, payload=replace(current.payload, value=b"{")))
    ready(harness)
    assert harness.strategy.triggers == []
    assert "cannot be decoded" in harness.rebalancer.term.state.halted
