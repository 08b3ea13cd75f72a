"""A new pod that fails before its cool-down ends is a failed move, and its replica comes back."""

from copy import deepcopy

import pytest
from attached.kubernetes.kubernetes_model import to_unready_status
from attached.kubernetes.move_cases import (
    AFTER,
    BEFORE,
    LONG,
    RESTARTED,
    UNREADY,
    budget,
    check_tidy,
    failures,
    moving,
    on_pod,
    on_web,
    released,
    replacement,
    uneven,
)

from swarmlab import api
from swarmlab.scheduling.rebalancer.state import pause, resume


def moved(*more, **options):
    harness = moving(*more, **options)
    harness.run(60)
    assert harness.model.serving() == AFTER
    return harness


@pytest.mark.parametrize("seconds", [1, 4.9, 5.1, 8, 30, 590])
@pytest.mark.parametrize("seed", range(2))
def test_the_replica_comes_back_and_the_target_is_avoided(seconds, seed):
    harness = moving(budget(minAvailable=3), seed=seed)
    harness.model.crashing["n3"] = api.seconds(seconds)
    harness.run(seconds + (15 if seconds < 5 else 30))
    assert (harness.model.serving(), failures(harness)) == (BEFORE, ["n3"])
    assert seconds >= 5 or not harness.model.evicted
    harness.run(2 * LONG)
    check_tidy(harness)
    [fields] = harness.process.fields_of("move-failed")
    assert (fields["from"], fields["to"], "has turned unready" in fields["why"]) == ("n1", "n3", True)
    assert not harness.plan().moves
    [plan] = harness.process.core.rebalance_status().plans
    assert (plan.state, plan.moved, plan.failed) == ("stopped", 0, 1)


@pytest.mark.parametrize(("spells", "closed"), [([3], []), ([11, 2], []), ([16], ["n3"]), ([6, 6, 6], ["n3"])])
def test_a_few_unready_seconds_are_no_failure(spells, closed):
    harness = moved()
    model = harness.model
    name = replacement(model)
    ready = deepcopy(model.objects["Pod"][name]["status"])
    for seconds in spells:
        model.patch("Pod", name, {"status": to_unready_status(model.objects["Pod"][name])})
        harness.run(seconds)
        if not failures(harness):
            model.patch("Pod", name, {"status": ready})
        harness.run(60)
    assert (model.serving(), failures(harness)) == (BEFORE if closed else AFTER, closed)


def test_a_restart_counts_although_the_pod_is_ready_again():
    harness = moved()
    on_pod(replacement, RESTARTED)(harness.model)
    harness.run(LONG)
    check_tidy(harness)
    assert (harness.model.serving(), failures(harness)) == (BEFORE, ["n3"])


@pytest.mark.parametrize(
    ("seconds", "change"),
    [(LONG, on_pod(replacement, RESTARTED)), (0, on_pod(replacement, None)), (0, on_web({"replicas": 0}))],
)
def test_a_later_crash_or_a_deletion_is_no_failure(seconds, change):
    harness = moved()
    harness.run(seconds)
    change(harness.model)
    harness.run(LONG)
    assert (failures(harness), len(harness.model.evicted)) == ([], 1)


def test_without_room_on_the_source_the_replica_goes_to_another_node_once_there_is_one():
    harness = moved()
    model = harness.model
    for name in ("n1", "n2"):
        model.patch("Node", name, {"spec": {"unschedulable": True}})
    on_pod(replacement, RESTARTED)(model)
    harness.run(60)
    assert (model.serving(), failures(harness)) == (AFTER, ["n3"])
    model.patch("Node", "n2", {"spec": {"unschedulable": None}})
    harness.run(60)
    check_tidy(harness)
    assert model.serving() == {"n1": 1, "n2": 2}


def test_a_pod_that_also_crashes_on_its_old_node_does_not_move_again():
    harness = moving()
    harness.model.crashing = dict.fromkeys(("n1", "n2", "n3"), api.seconds(30))
    harness.run(3 * LONG)
    check_tidy(harness)
    assert len(harness.model.evicted) == 2


def test_a_pod_that_its_kubelet_evicts_fails_the_move():
    harness = moved()
    on_pod(replacement, {"status": {"phase": "Failed"}})(harness.model)
    harness.run(60)
    assert (harness.model.serving().total(), failures(harness)) == (3, ["n3"])


@pytest.mark.parametrize(("policy", "closed"), [("", []), ("Always", ["n3"])])
def test_of_the_init_containers_only_a_sidecar_counts(policy, closed):
    harness = moved(initContainers=[{"name": "first", "restartPolicy": policy}])
    on_pod(replacement, {"status": {"initContainerStatuses": [{"name": "first", "restartCount": 1}]}})(harness.model)
    harness.run(60)
    assert failures(harness) == closed


def test_a_return_keeps_to_a_pause_and_to_a_closed_source():
    harness = moved()
    core, model = harness.process.core, harness.model
    core.store.commit(pause(core.view, "a release")[0])
    model.patch("Node", "n1", {"metadata": {"labels": {"swarmlab.rebalance": "never"}}})
    on_pod(replacement, RESTARTED)(model)
    harness.run(60)
    assert model.serving() == AFTER
    core.store.commit(resume(core.view)[0])
    harness.run(60)
    assert model.serving() == {"n1": 1, "n2": 2}


@pytest.mark.parametrize(("fault", "returns"), [(RESTARTED, 0), (UNREADY, 3)])
def test_returns_that_a_budget_refuses_do_not_go_on(fault, returns):
    harness = moved(budget(minAvailable=3))
    harness.model.patch("PodDisruptionBudget", "web", {"spec": {"minAvailable": 4}})
    harness.run(1)
    on_pod(replacement, fault)(harness.model)
    harness.run(LONG)
    assert len(harness.process.fields_of("move-failed")) <= 1 + returns


def test_a_missing_replica_returns_during_a_pause():
    harness = moved()
    core = harness.process.core
    core.store.commit(pause(core.view, "a release")[0])
    on_pod(replacement, UNREADY)(harness.model)
    harness.run(60)
    assert harness.model.serving() == BEFORE


def test_the_next_move_does_not_wait_for_the_failed_pod():
    harness = uneven(replicas=6)
    harness.start()
    harness.apply()
    assert harness.run(LONG, lambda: harness.model.serving()["n3"] == 2)
    on_pod(replacement, UNREADY)(harness.model)
    harness.run(30)
    check_tidy(harness)
    assert harness.model.serving().total() == 6


def test_the_cool_down_outlasts_the_process():
    harness = moved()
    harness.kill(keeps_state=True)
    on_pod(replacement, RESTARTED)(harness.model)
    harness.start()
    harness.run(60)
    check_tidy(harness)
    assert (harness.model.serving(), failures(harness)) == (BEFORE, ["n3"])


@pytest.mark.parametrize(
    "steps", [pytest.param(each, marks=[pytest.mark.long] * bool(each % 21)) for each in range(40)]
)
@pytest.mark.parametrize("stage", ["ready", "evicted", "made"])
def test_an_unready_pod_fails_its_move_also_if_the_process_is_killed(stage, steps):
    harness = moving(seed=steps)
    model = harness.model
    harness.run(60, lambda: {"ready": model.serving()["n3"], "evicted": model.evicted, "made": False}[stage])
    name = replacement(model)
    model.patch("Pod", name, {"status": to_unready_status(model.objects["Pod"][name])})
    for _ in range(steps):
        harness.step(api.after(model.now, api.SECOND))
    harness.kill(keeps_state=True)
    # A kill between the undoing and its record leaves no trace of the move, so the target gets another try.
    is_undone = not (model.evicted or released(model))
    harness.run(steps % 2 * 30)
    harness.start()
    harness.run(30)
    check_tidy(harness)
    assert model.serving() == BEFORE
    assert is_undone or failures(harness) == ["n3"]
