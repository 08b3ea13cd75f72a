"""A move does not preempt a pod that takes its room. If kube-scheduler preempts all the same, all moves halt."""

import pytest
from attached.kubernetes.kubernetes_model import node_of
from attached.kubernetes.move_cases import LONG, find_pod, moving, released
from support.kubernetes.builders import pod

ON_TARGET = {"nodeSelector": {"kubernetes.io/hostname": "n3"}}


def urgent_move(seed=0):
    """Return a move of a pod that may preempt, and has only its target."""
    harness = moving(seed=seed, cpu=2, priority=1000)
    harness.model.refusing |= {"n1", "n2"}
    return harness


def run_until_gate_opens(harness):
    def is_open(each):
        return not node_of(each) and not each["spec"].get("schedulingGates")

    assert harness.run(LONG, lambda: find_pod(harness.model, is_open))


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_pod_that_comes_at_any_step_is_not_preempted(is_killed):
    for steps in range(14):
        harness = urgent_move(steps)
        harness.run(LONG, lambda harness=harness: released(harness.model))
        for _ in range(steps):
            harness.step(harness.model.now)
        harness.model.create(pod("rival", 3, **ON_TARGET))
        if is_killed:
            harness.kill(keeps_state=True)
            harness.run(2)
            harness.start(is_acting=False)
            harness.run(12 + steps % 2 * 5)
            harness.process.set_acting(True)
        harness.run(60)
        assert "rival" in harness.model.objects["Pod"], steps
        assert not harness.process.core.rebalance_status().halted


@pytest.mark.parametrize("seed", range(3))
def test_a_preemption_for_the_new_pod_halts_all_moves(seed):
    harness = urgent_move(seed)
    run_until_gate_opens(harness)
    harness.model.create(pod("rival", 3, nodeName="n3"))
    harness.run(LONG)
    status = harness.process.core.rebalance_status()
    assert "has preempted default/rival on n3, perhaps because of default/web-" in status.halted
    assert (status.plans[-1].state, status.plans[-1].why) == ("stopped", status.halted)


@pytest.mark.parametrize(("place", "seconds", "halts"), [("n3", 1, True), ("n2", 1, False), ("n3", 60, False)])
def test_a_preemption_for_another_pod_counts_only_beside_the_extra_pod(place, seconds, halts):
    harness = urgent_move()
    run_until_gate_opens(harness)
    harness.run(seconds)
    harness.model.refusing.clear()
    there = {"kubernetes.io/hostname": place}
    harness.model.create(pod("low", 2, nodeName=place), pod("high", 2, priority=5, nodeSelector=there))
    harness.run(LONG)
    assert "low" not in harness.model.objects["Pod"]
    assert bool(harness.process.core.rebalance_status().halted) == halts
