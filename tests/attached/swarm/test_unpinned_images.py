"""On a Docker Swarm and in its exports, a task whose image has no digest moves only if that is allowed."""

import json
from pathlib import Path

import msgspec
import pytest
from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import PINNED, SwarmKitModel

from swarmlab import api
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.scheduling.moves import MovePromise
from swarmlab.scheduling.rebalancer.guards.docker_promises import UNPINNED_LABEL


def _rejoined(image: str, *counts: int) -> SwarmKitModel:
    swarm = SwarmKitModel("a", "b")
    for number, count in enumerate(counts):
        swarm.create(f"web{number}", count, 0, ContainerSpec={"Image": image})
    return swarm


@pytest.mark.parametrize(
    ("image", "label", "setting", "spread"),
    [
        ("web:1", "", "", (2, 0)),
        ("web:1", "volumes,unknown-image", "one-replica", (2, 0)),
        ("web:1", "unpinned-image", "", (1, 1)),
        ("web:1", "", "unpinned-image", (1, 1)),
        (PINNED, "", "", (1, 1)),
        (f"sha256:{'0' * 64}", "", "", (1, 1)),
    ],
    ids=["tag", "other-risks", "label", "setting", "digest", "id"],
)
def test_which_images_move(image: str, label: str, setting: str, spread: tuple[int, int]) -> None:
    swarm = _rejoined(image, 2)
    swarm.services["web0"]["Spec"]["Labels"] = {"swarmlab.rebalance.allow": label} if label else {}
    AttachedHarness(swarm, {"mode": "auto", "allow": setting}, allows_tags=False).run(30)
    assert swarm.spread("web0") == spread


@pytest.mark.parametrize(
    ("image", "counts", "allowed"),
    [
        ("web:1", (2,), "unpinned-image"),
        ("web:1", (1, 1), "one-replica,unpinned-image"),
        (PINNED, (1, 1), "one-replica"),
    ],
    ids=["tag", "both", "single"],
)
def test_the_plan_names_the_command_that_moves_them(image: str, counts: tuple[int, ...], allowed: str) -> None:
    core = AttachedHarness(_rejoined(image, *counts), {"mode": "plan"}, allows_tags=False).core
    plan = core.rebalance_plan(api.RebalanceOrder())
    assert not plan.moves
    [note] = [each for each in plan.notes if each.startswith("b stays empty")]
    assert f"'swarmlab rebalance apply --allow {allowed}' would move 1 task" in note
    assert ("no digest" in note) == (image != PINNED)
    assert len(core.rebalance_plan(api.RebalanceOrder(allow=tuple(allowed.split(",")))).moves) == 1


@pytest.mark.parametrize("image", ["web:1", PINNED], ids=["tag", "digest"])
def test_an_export_says_which_images_have_no_digest(image: str, tmp_path: Path) -> None:
    swarm, file = _rejoined(image, 2), tmp_path / "swarm.json"
    file.write_text(json.dumps([*swarm.read_nodes(), *swarm.services.values(), *swarm.tasks.values()]))
    [kind] = open_trace(str(file)).kinds
    assert (UNPINNED_LABEL in kind.labels) == (image != PINNED)


def test_a_promise_in_an_earlier_recording_holds_back_no_image() -> None:
    promise = msgspec.json.decode(b'{"picks_task": true, "removes_task": true}', type=MovePromise)
    assert promise == MovePromise(picks_task=True)
