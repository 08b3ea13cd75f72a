"""A deployment during a move keeps its rollback."""

import copy
import random

import pytest
from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import ImageModel, Json, SwarmKitModel

from swarmlab import api
from swarmlab.attached.swarm.mover_messages import RollbacksGivenUp
from swarmlab.attached.swarm.spec_edits import find_label, has_remains
from swarmlab.formats.docker_json import format_time


class _Shop:
    """A service whose first move has just written its first temporary spec."""

    def __init__(self, seed: int = 0, order: str = "start-first", action: str = "pause", replicas: int = 3) -> None:
        swarm = self.swarm = SwarmKitModel("a", "b", seed=seed)
        swarm.images = {"v1": ImageModel(3, 1), "v2": ImageModel(3, 1), "bad": ImageModel(3, is_broken=True)}
        self.service = swarm.services[swarm.create("shop", replicas, 0, ContainerSpec={"Image": "v1"})]
        self.service["Spec"]["UpdateConfig"] = {"Parallelism": 1, "Order": order, "FailureAction": action}
        self.service["Spec"]["Labels"]["swarmlab.rebalance.order"] = order
        self.first: Json = copy.deepcopy(self.service["Spec"])
        self.attached = AttachedHarness(swarm, {"mode": "auto"})
        while find_label(self.service["Spec"]) is None:
            self.attached.run(0.05)

    def deploy(self, image: str, **fields: Json) -> None:
        """Replace the whole spec, as `docker stack deploy` does."""
        spec = copy.deepcopy(self.first) | fields
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = image
        self.swarm.write("shop", self.service["Version"]["Index"], spec)

    def update(self, image: str) -> None:
        self.swarm.edit("shop", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image=image))

    def restart(self, downtime: float = 0) -> None:
        """Stop `attach` in an orderly way, and start it again."""
        self.attached.core.stop_moves()
        while self.attached.core.is_moving:
            self.attached.run(0.1)
        end = api.after(self.swarm.now, api.seconds(downtime))
        while self.swarm.now < end:
            if not self.swarm.step():
                self.swarm.pass_time(end)
        self.attached = AttachedHarness(self.swarm, {"mode": "plan"}, self.attached.state)

    @property
    def images(self) -> list[str]:
        running = (task for task in self.swarm.live("shop") if task["Status"]["State"] == "running")
        return [task["Spec"]["ContainerSpec"]["Image"] for task in running]


@pytest.mark.search(24)
def test_a_deployment_at_any_time_of_a_move_can_be_rolled_back(seed: int) -> None:
    rng = random.Random(seed)
    replicas, is_broken = rng.choice((2, 3)), rng.random() < 0.3
    shop = _Shop(seed, rng.choice(("start-first", "stop-first")), "rollback" if is_broken else "pause", replicas)
    shop.attached.run(rng.uniform(0, 8))
    rng.choice((shop.deploy, shop.update))("bad" if is_broken else "v2")
    if not is_broken:
        shop.attached.run(120)
        assert (shop.images, shop.attached.core.rebalance_status().moving) == (["v2"] * replicas, False)
        shop.swarm.roll_back("shop")
    shop.attached.run(120)
    assert (shop.images, shop.service["Spec"], has_remains(shop.service)) == (["v1"] * replicas, shop.first, False)


@pytest.mark.long
@pytest.mark.search(24)
def test_a_restart_at_any_time_of_the_deployment_keeps_its_rollback(seed: int) -> None:
    rng = random.Random(seed)
    replicas, image = rng.choice((2, 3)), rng.choice(("v2", "bad"))
    shop = _Shop(seed, rng.choice(("start-first", "stop-first")), "pause", replicas)
    shop.attached.run(rng.uniform(0, 8))
    shop.deploy(image)
    shop.attached.run(rng.choice((0, 2, 5, 60)))
    shop.restart(rng.choice((0, 30)))
    shop.attached.run(60)
    shop.swarm.roll_back("shop")
    shop.attached.run(180)
    assert (shop.images, shop.service["Spec"], has_remains(shop.service)) == (["v1"] * replicas, shop.first, False)


@pytest.mark.parametrize(
    ("update", "detail", "halts"),
    [
        ("completed", "", False),
        ("paused", "", True),
        ("updating", "older", True),
        ("updating", "no start time", True),
        ("completed", "rejected", True),
    ],
)
def test_a_restart_takes_no_update_of_a_global_service_for_harm(update: str, detail: str, halts: bool) -> None:
    """The stack has also replaced a global task on a node of the move. An older or paused update would not have."""
    shop = _Shop()
    begin = shop.swarm.now
    shop.attached.run(3)
    shop.deploy("v2")
    shop.attached.run(60)
    agent = shop.swarm.services[shop.swarm.create_global("agent", update)]
    if detail == "older":
        agent["UpdateStatus"]["StartedAt"] = format_time(api.Instant(begin - api.MINUTE))
    if detail == "no start time":
        del agent["UpdateStatus"]["StartedAt"]
    if detail == "rejected":  # No update rejects a task.
        agent["Spec"]["TaskTemplate"] = agent["PreviousSpec"]["TaskTemplate"] | {
            "Placement": {"Constraints": ["node.id!=a"]}
        }
    shop.swarm.change_node("a")
    shop.restart()
    shop.swarm.roll_back("shop")
    shop.attached.run(120)
    assert (shop.images, "agent" in shop.attached.core.rebalance_status().halted) == (["v1"] * 3, halts)


def _deploy_during_the_move(**fields: Json) -> _Shop:
    shop = _Shop()
    shop.attached.run(3)
    shop.deploy("v1" if fields else "v2", **fields)
    shop.attached.run(60)
    return shop


@pytest.mark.parametrize(
    "fields",
    [{"Labels": {"route": "new"}}, {"Mode": {"Replicated": {"Replicas": 2}}}, {"EndpointSpec": {"Mode": "dnsrr"}}],
    ids=["labels", "replicas", "endpoint"],
)
def test_a_stack_that_changes_no_task_can_be_rolled_back(fields: Json) -> None:
    shop = _deploy_during_the_move(**fields)
    shop.swarm.roll_back("shop")
    shop.attached.run(60)
    assert (shop.service["Spec"], has_remains(shop.service)) == (shop.first, False)


def test_a_single_command_leaves_no_temporary_spec_and_says_so() -> None:
    shop = _deploy_during_the_move()
    assert (has_remains(shop.service), shop.attached.fields_of("rollback-lost")) == (True, [])
    tasks = shop.swarm.live("shop")
    shop.attached.end()
    assert (has_remains(shop.service), len(shop.attached.fields_of("rollback-lost"))) == (False, 1)
    assert (shop.swarm.live("shop"), shop.images) == (tasks, ["v2"] * 3)


def test_a_single_command_waits_for_the_deployment() -> None:
    shop = _Shop()
    shop.attached.run(3)
    shop.deploy("v2")
    shop.attached.run(4)
    assert shop.service["UpdateStatus"] == {"State": "updating"}
    shop.attached.end()
    assert (has_remains(shop.service), shop.images) == (False, ["v2"] * 3)


def test_a_kept_rollback_delays_automatic_moves_only() -> None:
    shop = _deploy_during_the_move()
    for task in shop.swarm.live("shop"):
        task["NodeID"] = "a"
    attached = AttachedHarness(shop.swarm, {"mode": "auto"})
    attached.run(60)
    assert (shop.swarm.spread("shop"), has_remains(shop.service)) == ((3, 0), True)
    attached.core.rebalance_apply(api.RebalanceOrder())
    attached.run(60)
    assert (shop.swarm.spread("shop"), has_remains(shop.service)) == ((2, 1), False)
    assert len(attached.fields_of("rollback-lost")) == 1


def test_an_overtaken_write_loses_no_rollback() -> None:
    shop = _deploy_during_the_move()
    shop.attached.core.report(RollbacksGivenUp((api.ServiceId("shop"),)))
    while not shop.attached.next_written:
        if not shop.attached.act():
            shop.swarm.pass_time(shop.attached.next_time)
    shop.swarm.roll_back("shop")
    shop.attached.run(120)
    assert (shop.images, shop.attached.fields_of("rollback-lost")) == (["v1"] * 3, [])


def test_a_single_command_rolls_out_no_more_of_a_paused_deployment() -> None:
    shop = _Shop(order="stop-first")
    shop.attached.run(3)
    shop.deploy("bad")
    shop.attached.run(60)
    before = shop.images
    shop.attached.end()
    shop.attached.run(60)
    assert (shop.images, shop.service["UpdateStatus"]["State"]) == (before, "paused")
    # Even a write that changes nothing costs a good task.
    shop.swarm.edit("shop", lambda _: None)
    shop.attached.run(60)
    assert len(shop.images) == len(before) - 1
