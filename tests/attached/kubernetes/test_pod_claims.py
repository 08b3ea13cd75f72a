"""No move lets a pod through the gate for which kube-scheduler would preempt."""

from collections.abc import Callable

import pytest
from attached.kubernetes.kubernetes_model import Json, KubernetesModel, is_active, merge, name_of, node_of
from attached.kubernetes.move_cases import (
    BEFORE,
    LONG,
    check_tidy,
    failures,
    moving,
    on_pod,
    on_web,
    released,
    replacement,
    result,
)
from attached.kubernetes.move_harness import MoveHarness
from support.kubernetes.builders import pod

SEEDS = range(6)


def fill(model: KubernetesModel, *nodes: str) -> None:
    """Leave no CPU on these nodes."""
    for name in nodes:
        model.patch("Node", name, {"status": {"allocatable": {"cpu": f"{100 * model.serving()[name] or 1}m"}}})


def run_watching_gates(harness: MoveHarness) -> set[str]:
    """Run to the end. Return the pods that passed the gate while their Deployment had a pod too many."""
    model, passed = harness.model, set[str]()

    def is_open(each: Json) -> bool:
        return not each["spec"].get("schedulingGates")

    seen = {name_of(each) for each in model.all("Pod") if is_open(each)}

    def watch() -> None:
        pods = [each for each in model.all("Pod") if is_active(each) and "app" in each["metadata"]["labels"]]
        opened = {name_of(each) for each in pods if is_open(each)} - seen
        seen.update(opened)
        if released(model) or len(pods) > sum(each["spec"]["replicas"] for each in model.all("ReplicaSet")):
            passed.update(opened)

    harness.run(LONG, until=watch)
    return passed


def drain(model: KubernetesModel) -> None:
    model.patch("Node", "n3", {"spec": {"unschedulable": True}})
    on_pod(replacement, None)(model)


@pytest.mark.parametrize(
    "disturb", [drain, on_web({"replicas": 5}), on_web({"template": {"metadata": {"annotations": {"a": "b"}}}})]
)
def test_a_further_pod_waits_until_the_move_is_undone(disturb: Callable[[KubernetesModel], object]) -> None:
    for seed in SEEDS:
        harness = moving(seed=seed, spec={"minReadySeconds": 10})
        assert harness.run(LONG, until=lambda harness=harness: harness.model.serving()["n3"])
        fill(harness.model, "n1", "n2", "n3")
        disturb(harness.model)
        assert not run_watching_gates(harness)
        check_tidy(harness)
        assert not harness.process.fields_of("gates-late")


def test_the_placer_hints_the_pods_that_are_left() -> None:
    harness = moving(spec={"minReadySeconds": 10})
    assert harness.run(LONG, until=lambda: harness.model.serving()["n3"])
    on_web({"replicas": 6})(harness.model)
    harness.run(3)
    assert harness.model.serving() == {"n1": 2, "n2": 2, "n3": 2}
    assert harness.process.core.placing_metrics()["swarmlab_kubernetes_hints_total"]["followed",] == 2


@pytest.mark.parametrize("seed", SEEDS)
def test_the_gate_stays_closed_if_the_target_has_lost_its_room(seed: int) -> None:
    harness = moving(seed=seed)
    model = harness.model
    model.stopped.add("controllers")
    harness.run(1)
    model.create(pod("large", cpu=4, nodeName="n3"))
    model.stopped.clear()
    assert not run_watching_gates(harness)
    assert result(harness)[1].startswith("n3 cannot take the new pod any more: ")
    assert (model.serving(), failures(harness), released(model)) == (BEFORE, [], None)


@pytest.mark.parametrize("seed", SEEDS)
def test_the_gate_stays_closed_if_admission_has_made_the_new_pod_too_large(seed: int) -> None:
    harness = moving(seed=seed)
    model, create = harness.model, harness.model.create
    model.create = lambda new: create(merge(new, {"spec": {"containers": pod("", cpu=5)["spec"]["containers"]}}))
    assert not run_watching_gates(harness)
    check_tidy(harness)
    assert "the new pod differs from the old one" in result(harness)[1]
    assert (model.serving(), failures(harness)) == (BEFORE, [""])


@pytest.mark.parametrize("seed", SEEDS)
def test_the_gate_stays_closed_if_the_move_fails_first(seed: int) -> None:
    harness = moving(seed=seed)
    harness.model.denied["status"] = 403
    assert not run_watching_gates(harness)
    check_tidy(harness)


def test_a_replacement_without_room_goes_to_the_placer_if_the_old_pod_is_gone() -> None:
    harness = moving()
    model = harness.model
    model.stopped.add("controllers")
    harness.run(1)
    fill(model, "n3")
    on_pod(released, None)(model)
    harness.run(1)
    model.stopped.clear()
    harness.run(5)
    check_tidy(harness)
    assert "n3" not in map(node_of, model.all("Pod"))
