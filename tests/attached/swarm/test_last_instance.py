"""Which process gives up the rollback of a deployment that has met a move, and what it says."""

import asyncio
import copy
from pathlib import Path

import pytest
from attached.swarm.fake_engine import model_engine
from attached.swarm.swarmkit_model import PINNED, SwarmKitModel
from attached.swarm.test_commands import run

from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.spec_edits import has_remains
from swarmlab.attached.swarm.temporary_specs import to_probe_spec

LOST = "service web: it was deployed during a move, and 'docker service rollback' no longer undoes that"
UNSAFE = "do not roll back, but deploy the previous version"


def _keep_a_rollback() -> SwarmKitModel:
    swarm = SwarmKitModel("a", "b")
    service = swarm.services[swarm.create("web", 1, 1, ContainerSpec={"Image": PINNED})]
    service["PreviousSpec"] = to_probe_spec(ServiceReading(*swarm.read("web")), swarm.nodes)
    service["Spec"]["Labels"]["route"] = "new"
    return swarm


def _attach(folder: Path, address: str, *, trial: bool = False) -> AttachedSwarm:
    return AttachedSwarm(SwarmConfig(socket=folder.with_suffix(".sock"), docker=address, state_dir=folder, trial=trial))


@pytest.mark.parametrize("kind", ["attach", "trial", "command"])
async def test_only_the_last_instance_gives_it_up(tmp_path: Path, kind: str) -> None:
    swarm = _keep_a_rollback()
    async with model_engine(tmp_path, swarm) as address, _attach(tmp_path / "first", address) as first:
        command = AttachedSwarm(SwarmConfig(socket=tmp_path / "command.sock", docker=address))
        second = command if kind == "command" else _attach(tmp_path / "second", address, trial=kind == "trial")
        async with second:
            await first.shared.synchronize()
        assert (has_remains(swarm.services["web"]), list(second.list_rollback_warnings())) == (True, [])
    [warning] = first.list_rollback_warnings()
    assert (has_remains(swarm.services["web"]), LOST in warning) == (False, True)


async def test_instances_that_end_together_give_it_up_or_warn(tmp_path: Path) -> None:
    swarm = _keep_a_rollback()
    started = asyncio.Barrier(2)

    async def attach(name: str) -> AttachedSwarm:
        async with _attach(tmp_path / name, address) as instance:
            await started.wait()
        return instance

    async with model_engine(tmp_path, swarm) as address:
        both = await asyncio.gather(attach("first"), attach("second"))
    [warning] = {warning for each in both for warning in each.list_rollback_warnings()}
    assert (UNSAFE if has_remains(swarm.services["web"]) else LOST) in warning


async def test_a_paused_deployment_is_not_resumed(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Any write would resume it."""
    swarm = _keep_a_rollback()
    swarm.services["web"]["UpdateStatus"] = {"State": "paused"}
    before = copy.deepcopy(swarm.services["web"])
    async with model_engine(tmp_path, swarm) as address, _attach(tmp_path / "state", address):
        pass
    [warning] = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert swarm.services["web"] == before
    assert warning.startswith("attach rollback-unsafe service_name=web")
    assert UNSAFE in warning


@pytest.mark.parametrize(
    ("words", "is_kept"),
    [("status", True), ("rebalance plan", True), ("doctor", False), ("rebalance apply", False)],
)
async def test_a_command_without_attach_says_what_becomes_of_it(tmp_path: Path, words: str, is_kept: bool) -> None:
    swarm = _keep_a_rollback()
    async with model_engine(tmp_path, swarm) as address:
        _, _, err = await run(tmp_path, address, *words.split())
    [warning] = [line for line in err.splitlines() if line.startswith("Warning: service web: ")]
    assert has_remains(swarm.services["web"]) == is_kept
    assert (UNSAFE if is_kept else LOST) in warning


async def test_a_command_that_fails_warns_too(tmp_path: Path) -> None:
    async with model_engine(tmp_path, _keep_a_rollback()) as address:
        code, _, err = await run(tmp_path, address, "rebalance", "apply", "--detach")
    assert (code, LOST in err) == (2, True)


async def test_a_warning_names_a_removed_service_by_its_id(tmp_path: Path) -> None:
    async with model_engine(tmp_path, SwarmKitModel("a")) as address, _attach(tmp_path / "state", address) as attach:
        attach.event_log.record("mover", "rollback-lost", {"service": "x7q", "why": "it has moved"})
    assert list(attach.list_rollback_warnings()) == ["service x7q: it has moved"]
