"""An owner updates a service during a move, as `docker service update` does: the update copies the temporary spec."""

import copy

import pytest
from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import ImageModel, Json, SwarmKitModel

from swarmlab import api
from swarmlab.attached.swarm.copied_updates import find_repeat, to_reverted_spec
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.spec_edits import find_label, has_remains, to_owner_spec


def _create(seed: int, order: str, action: str, counts: tuple[int, ...] = (4, 1, 0)) -> SwarmKitModel:
    swarm = SwarmKitModel("a", "b", "c", seed=seed)
    swarm.images = {"good": ImageModel(start=6), "next": ImageModel(start=6), "bad": ImageModel(3, is_broken=True)}
    spec = swarm.services[swarm.create("shop", *counts, ContainerSpec={"Image": "good"})]["Spec"]
    spec["UpdateConfig"] = {"Parallelism": 1, "Order": order, "FailureAction": action}
    spec["Labels"]["swarmlab.rebalance.order"] = order
    return swarm


def _spec(swarm: SwarmKitModel) -> Json:
    spec: Json = swarm.services["shop"]["Spec"]
    return spec


def _deploy(swarm: SwarmKitModel, image: str) -> None:
    swarm.edit("shop", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image=image))


def _deploy_during_a_move(swarm: SwarmKitModel, image: str, delay: float = 2) -> AttachedHarness:
    attached = AttachedHarness(swarm, {"mode": "auto"})
    while find_label(_spec(swarm)) is None:
        attached.run(0.05)
    attached.run(delay)
    assert find_label(_spec(swarm)) is not None
    _deploy(swarm, image)
    return attached


def _run_until_reverted(swarm: SwarmKitModel, attached: AttachedHarness) -> None:
    while find_repeat(ServiceReading(*swarm.read("shop"))) is None:
        attached.run(0.01)


def _images(swarm: SwarmKitModel) -> list[str]:
    running = (task for task in swarm.live("shop") if task["Status"]["State"] == "running")
    return [task["Spec"]["ContainerSpec"]["Image"] for task in running]


@pytest.mark.parametrize("seed", [*range(1), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 3))])
@pytest.mark.parametrize("delay", [0.05, 2])
@pytest.mark.parametrize("action", ["rollback", "pause"])
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_broken_update_ends_as_without_a_move(order: str, action: str, delay: float, seed: int) -> None:
    control, swarm = _create(seed, order, action), _create(seed, order, action)
    good = copy.deepcopy(_spec(swarm))
    _deploy(control, "bad")
    AttachedHarness(control, {"mode": "plan"}).run(60)
    attached = _deploy_during_a_move(swarm, "bad", delay)
    attached.run(60)
    assert (_spec(swarm), has_remains(swarm.services["shop"])) == (_spec(control), False)
    assert swarm.services["shop"]["PreviousSpec"] in (None, good)  # Docker's own rollback leaves none.
    # A move that stops first lacks a replica itself.
    assert swarm.fewest["shop"] >= control.fewest["shop"] - (order == "stop-first")
    assert len(_images(swarm)) >= control.fewest["shop"]
    assert attached.core.rebalance_status().halted == ""


@pytest.mark.parametrize("seed", [*range(1), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 3))])
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_good_update_reaches_all_tasks_and_no_task_goes_back(order: str, seed: int) -> None:
    swarm = _create(seed, order, "rollback", (2, 0, 0))
    _deploy_during_a_move(swarm, "next").run(90)
    assert (_images(swarm), find_label(_spec(swarm))) == (["next"] * 2, None)
    assert [stop for stop in swarm.stops if stop.task["Spec"]["ContainerSpec"]["Image"] == "next"] == []


def test_a_first_task_that_has_held_is_not_taken_back() -> None:
    """The new task of the move has failed, so that of the update finds room on the target."""
    swarm = _create(0, "start-first", "rollback")
    attached = _deploy_during_a_move(swarm, "good")
    for task in swarm.live("shop"):
        if task["NodeID"] == "c":
            del swarm.tasks[task["ID"]], swarm.containers[task["ID"]]
    _deploy(swarm, "next")
    while "next" not in _images(swarm):
        assert swarm.step() or swarm.pass_time()
    attached.run(90)
    assert _images(swarm) == ["next"] * 5
    assert [stop for stop in swarm.stops if stop.task["Spec"]["ContainerSpec"]["Image"] == "next"] == []


def test_the_next_instance_repeats_an_update_that_a_killed_one_has_taken_back() -> None:
    swarm = _create(0, "start-first", "rollback")
    _run_until_reverted(swarm, _deploy_during_a_move(swarm, "next"))
    AttachedHarness(swarm, {"mode": "plan"}).run(90)
    assert _images(swarm) == ["next"] * 5
    swarm.roll_back("shop")
    AttachedHarness(swarm, {"mode": "plan"}).run(90)
    assert (_images(swarm), has_remains(swarm.services["shop"])) == (["good"] * 5, False)


def _run_into_the_repetition(swarm: SwarmKitModel, writes: int) -> AttachedHarness:
    attached = _deploy_during_a_move(swarm, "next")
    _run_until_reverted(swarm, attached)
    for _ in range(writes):
        before = _spec(swarm)
        while _spec(swarm) is before:
            attached.run(0.01)
    return attached


@pytest.mark.parametrize("writes", range(4))
def test_wherever_the_repetition_is_killed_a_rollback_finds_the_owners_spec(writes: int) -> None:
    swarm = _create(0, "start-first", "rollback")
    good = copy.deepcopy(_spec(swarm))
    _run_into_the_repetition(swarm, writes)
    assert "next" not in str([swarm.services["shop"][key]["Labels"] for key in ("Spec", "PreviousSpec")])
    while swarm.step() or swarm.pass_time():
        assert writes == 3 or _images(swarm) == ["good"] * 5
    later = AttachedHarness(swarm, {"mode": "plan"})
    later.run(90)
    assert (_images(swarm), swarm.services["shop"]["PreviousSpec"]) == (["next"] * 5, good)
    assert (has_remains(swarm.services["shop"]), swarm.fewest["shop"]) == (False, 5)
    assert later.core.rebalance_status().halted == ""


@pytest.mark.parametrize("writes", [1, 2])
@pytest.mark.parametrize("image", ["third", "good"])
def test_an_update_or_a_rollback_within_the_repetition_wins(image: str, writes: int) -> None:
    swarm = _create(0, "start-first", "rollback")
    attached = _run_into_the_repetition(swarm, writes)
    swarm.roll_back("shop") if image == "good" else _deploy(swarm, image)
    attached.run(90)
    assert (_images(swarm), has_remains(swarm.services["shop"])) == ([image] * 5, False)
    # An update of the parked spec includes the first one.
    assert ("has overwritten it" in attached.core.rebalance_status().halted) == ((image, writes) == ("third", 2))


@pytest.mark.parametrize("is_accepted", [False, True])
@pytest.mark.parametrize(("order", "risk"), [("start-first", "is rolled back"), ("stop-first", "a second replica")])
def test_a_move_that_a_deployment_makes_dearer_needs_a_request_or_a_label(
    order: str, risk: str, is_accepted: bool
) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create(
        "shop", 2, 0, ContainerSpec={"Image": "v2", "Mounts": [{"Type": "bind", "Source": "/nas", "Target": "/d"}]}
    )
    _spec(swarm)["UpdateConfig"] = {"Parallelism": 1, "Order": order, "FailureAction": "rollback"}
    _spec(swarm)["Labels"] = {"com.docker.stack.namespace": "s"} | (
        {"swarmlab.rebalance": "auto"} if is_accepted else {}
    )
    attached = AttachedHarness(swarm, {"mode": "auto", "shared": "/nas"})
    plan = attached.core.rebalance_plan(api.RebalanceOrder())
    assert (len(plan.moves), risk in str(plan)) == (1, True)
    attached.run(20)
    assert swarm.spread("shop") == ((1, 1) if is_accepted else (2, 0))


@pytest.mark.parametrize("seed", range(4))
def test_replicas_that_are_added_during_a_move_start_together_and_an_early_stop_halts(seed: int) -> None:
    swarm = _create(seed, "start-first", "pause")
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(4)
    swarm.edit("shop", lambda spec: spec["Mode"]["Replicated"].update(Replicas=10))
    attached.run(8)
    assert len(_images(swarm)) == 10
    assert bool(attached.core.rebalance_status().halted) == (swarm.fewest["shop"] < 5)


def test_a_second_update_before_the_repetition_is_combined_with_the_first() -> None:
    swarm = _create(0, "start-first", "rollback")
    attached = _deploy_during_a_move(swarm, "next")
    _run_until_reverted(swarm, attached)
    swarm.edit("shop", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(User="www"))
    attached.run(120)
    assert _spec(swarm)["TaskTemplate"]["ContainerSpec"] == {"Image": "next", "User": "www"}
    assert (_images(swarm), attached.core.rebalance_status().halted) == (["next"] * 5, "")


@pytest.mark.parametrize("image", ["good", "third"])
def test_an_update_that_a_second_one_has_overwritten_is_reported(image: str) -> None:
    swarm = _create(0, "start-first", "rollback")
    attached = _deploy_during_a_move(swarm, "next")
    _run_until_reverted(swarm, attached)
    _deploy(swarm, image)
    attached.run(30)
    assert _images(swarm) == [image] * 5
    assert "a second update has overwritten it" in attached.core.rebalance_status().halted
    assert not has_remains(swarm.services["shop"])


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("second", [{}, {"ForceUpdate": 1}])
def test_the_last_good_version_outlasts_a_second_write_after_a_kill(second: Json, seed: int) -> None:
    swarm = _create(seed, "start-first", "rollback")
    good = copy.deepcopy(_spec(swarm))
    _deploy_during_a_move(swarm, "bad")
    swarm.edit("shop", lambda spec: spec["TaskTemplate"].update(second))
    AttachedHarness(swarm, {"mode": "plan"}).run(120)
    assert (_spec(swarm), _images(swarm), swarm.fewest["shop"]) == (good, ["good"] * 5, 5)


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("image", ["bad", "next"])
def test_a_rollback_before_the_repetition_cancels_the_update(image: str, is_killed: bool) -> None:
    swarm = _create(0, "start-first", "rollback")
    good = copy.deepcopy(_spec(swarm))
    attached = _deploy_during_a_move(swarm, image)
    _run_until_reverted(swarm, attached)
    swarm.roll_back("shop")
    (AttachedHarness(swarm, {"mode": "plan"}) if is_killed else attached).run(120)
    assert (_spec(swarm), _images(swarm), swarm.fewest["shop"]) == (good, ["good"] * 5, 5)


def test_a_wrong_constraint_can_be_rolled_back() -> None:
    swarm = _create(0, "start-first", "pause")
    good = copy.deepcopy(_spec(swarm))
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(4)
    swarm.edit("shop", lambda spec: spec["TaskTemplate"]["Placement"]["Constraints"].append("node.labels.dsik==ssd"))
    attached.run(90)
    assert (swarm.services["shop"]["PreviousSpec"], swarm.fewest["shop"]) == (good, 5)


def test_a_constraint_that_the_owner_has_corrected_is_not_written_again() -> None:
    swarm = _create(0, "start-first", "pause")
    AttachedHarness(swarm, {"mode": "auto"}).run(4)
    swarm.edit("shop", lambda spec: spec["TaskTemplate"]["Placement"]["Constraints"].append("node.labels.dsik==ssd"))
    swarm.edit("shop", lambda spec: spec["TaskTemplate"]["Placement"]["Constraints"].pop())
    assert to_reverted_spec(ServiceReading(*swarm.read("shop"))) is None


def test_an_update_that_was_overwritten_after_a_kill_is_reported() -> None:
    """An earlier release does that when it replaces the temporary spec for rollbacks."""
    swarm = _create(0, "start-first", "rollback")
    _run_until_reverted(swarm, _deploy_during_a_move(swarm, "next"))
    swarm.edit("shop", lambda _: None)
    attached = AttachedHarness(swarm, {"mode": "plan"})
    attached.run(30)
    assert "a second update has overwritten it" in attached.core.rebalance_status().halted


def test_an_update_that_fails_after_it_went_on_is_not_made_again_and_again() -> None:
    """The version for rollbacks is the broken one with the temporary parts, as an earlier release leaves it, too."""
    swarm = _create(0, "start-first", "rollback")
    good = copy.deepcopy(_spec(swarm))
    _deploy_during_a_move(swarm, "bad")
    swarm.write("shop", swarm.services["shop"]["Version"]["Index"], to_owner_spec(_spec(swarm)))
    AttachedHarness(swarm, {"mode": "plan"}).run(120)
    assert (_spec(swarm), _images(swarm)) == (good, ["good"] * 5)


@pytest.mark.parametrize("seed", [*range(2), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
def test_an_update_waits_for_a_moving_task_that_needs_minutes(seed: int) -> None:
    """Otherwise Docker may keep that task, and stop the one that runs."""
    swarm = _create(seed, "start-first", "rollback", (2, 0, 0))
    swarm.images["good"] = ImageModel(start=150)
    _deploy_during_a_move(swarm, "next").run(240)
    assert (swarm.fewest["shop"], _images(swarm)) == (2, ["next", "next"])


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_paused_deployment_does_not_hold_up_the_one_that_mends_it(order: str) -> None:
    """`rebalance pause --wait` returns once the status has no move."""
    swarm = _create(0, order, "pause")
    stack, attached = copy.deepcopy(_spec(swarm)), AttachedHarness(swarm, {"mode": "auto"})
    while find_label(_spec(swarm)) is None:
        attached.run(0.05)
    for image, is_left in (("bad", True), ("next", False)):
        attached.run(2)
        stack["TaskTemplate"]["ContainerSpec"]["Image"] = image
        swarm.write("shop", swarm.services["shop"]["Version"]["Index"], copy.deepcopy(stack))
        attached.run(120)
        assert (has_remains(swarm.services["shop"]), attached.core.rebalance_status().moving) == (is_left, False)
    assert set(_images(swarm)) == {"next"}


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_deployment_that_finds_no_node_does_not_hold_up_the_one_that_mends_it(order: str) -> None:
    """Docker never pauses such an update."""
    swarm = _create(0, order, "pause")
    stack, attached = copy.deepcopy(_spec(swarm)), AttachedHarness(swarm, {"mode": "auto"})
    while find_label(_spec(swarm)) is None:
        attached.run(0.05)
    attached.run(2)
    stack["TaskTemplate"]["ContainerSpec"]["Image"] = "next"
    for constraint, is_left in (("==", True), ("!=", False)):
        stack["TaskTemplate"]["Placement"] = {"Constraints": [f"node.labels.disk{constraint}ssd"]}
        swarm.write("shop", swarm.services["shop"]["Version"]["Index"], copy.deepcopy(stack))
        attached.run(120)
        assert (has_remains(swarm.services["shop"]), attached.core.rebalance_status().moving) == (is_left, False)
    assert _images(swarm) == ["next"] * 5


def test_the_repair_after_a_rollback_of_a_hanging_deployment_counts_as_a_move() -> None:
    swarm = _create(0, "stop-first", "pause")
    stack, attached = copy.deepcopy(_spec(swarm)), AttachedHarness(swarm, {"mode": "auto"})
    while find_label(_spec(swarm)) is None:
        attached.run(0.05)
    attached.run(2)
    stack["TaskTemplate"]["Placement"] = {"Constraints": ["node.labels.disk==ssd"]}
    swarm.write("shop", swarm.services["shop"]["Version"]["Index"], stack)
    attached.run(100)
    assert not attached.core.rebalance_status().moving
    swarm.roll_back("shop")
    while find_label(_spec(swarm)) is not None:
        attached.run(0.05)
    attached.run(1)
    assert (has_remains(swarm.services["shop"]), attached.core.rebalance_status().moving) == (True, True)
