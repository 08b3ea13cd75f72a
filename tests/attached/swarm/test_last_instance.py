"""What the last process does with the rollback of a deployment that has met a move, and what it says."""

import asyncio
import copy
import json
from pathlib import Path

import pytest
from attached.swarm.fake_engine import model_engine
from attached.swarm.swarmkit_model import PINNED, SwarmKitModel
from attached.swarm.test_commands import run, start

from swarmlab import api
from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.spec_edits import has_remains
from swarmlab.attached.swarm.temporary_specs import to_probe_spec
from swarmlab.attached.swarm.unsafe_rollbacks import describe_held_rollback, describe_unfinished_move
from swarmlab.edges.grpc.client import Client

LOST = "service web: it was deployed during a move, and 'docker service rollback' no longer undoes that"
UNSAFE = "service web: it was deployed during a move, so a rollback can stall while no 'swarmlab attach' runs"
ROLL_BACK = "'docker service rollback --detach web && swarmlab doctor'"
GIVE_UP = "'docker service scale --detach web=2'"


def _keep_a_rollback() -> SwarmKitModel:
    swarm = SwarmKitModel("a", "b")
    service = swarm.services[swarm.create("web", 1, 1, ContainerSpec={"Image": PINNED})]
    service["PreviousSpec"] = to_probe_spec(ServiceReading(*swarm.read("web")), swarm.nodes)
    service["Spec"]["Labels"]["route"] = "new"
    return swarm


def _attach(folder: Path, address: str, *, trial: bool = False) -> AttachedSwarm:
    return AttachedSwarm(SwarmConfig(socket=folder.with_suffix(".sock"), docker=address, state_dir=folder, trial=trial))


@pytest.mark.parametrize("kind", ["attach", "trial", "command"])
async def test_only_the_last_instance_reports_it(tmp_path: Path, kind: str) -> None:
    swarm = _keep_a_rollback()
    before = copy.deepcopy(swarm.services["web"])
    async with model_engine(tmp_path, swarm) as address, _attach(tmp_path / "first", address) as first:
        command = AttachedSwarm(SwarmConfig(socket=tmp_path / "command.sock", docker=address, gives_up_rollbacks=True))
        second = command if kind == "command" else _attach(tmp_path / "second", address, trial=kind == "trial")
        async with second, Client(second.config.socket) as client:
            await first.shared.synchronize()
            assert (await client.status()).unsafe_rollbacks == ()
        assert list(second.list_rollback_warnings()) == []
        await first.shared.synchronize()
        async with Client(first.config.socket) as client:
            assert (await client.status()).unsafe_rollbacks == ()
    [warning] = first.list_rollback_warnings()
    assert (swarm.services["web"], UNSAFE in warning) == (before, True)


async def test_one_of_two_instances_that_end_together_reports_it(tmp_path: Path) -> None:
    started = asyncio.Barrier(2)

    async def attach(name: str) -> AttachedSwarm:
        async with _attach(tmp_path / name, address) as instance:
            await started.wait()
        return instance

    async with model_engine(tmp_path, _keep_a_rollback()) as address:
        both = await asyncio.gather(attach("first"), attach("second"))
    [warning] = {warning for each in both for warning in each.list_rollback_warnings()}
    assert UNSAFE in warning


@pytest.mark.parametrize(("state", "is_finished"), [("completed", True), ("paused", False), ("updating", False)])
async def test_only_a_finished_deployment_may_be_written(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, state: str, is_finished: bool
) -> None:
    """Any write would resume another one."""
    swarm = _keep_a_rollback()
    swarm.services["web"]["UpdateStatus"] = {"State": state}
    before = copy.deepcopy(swarm.services["web"])
    async with model_engine(tmp_path, swarm) as address, _attach(tmp_path / "state", address) as attach:
        pass
    [warning] = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    [unsafe] = attach.unsafe_rollbacks
    assert swarm.services["web"] == before
    assert warning.startswith("attach rollback-unsafe service_name=web")
    assert (ROLL_BACK in unsafe.remedy, GIVE_UP in unsafe.remedy) == (True, is_finished)


async def test_the_last_attach_waits_for_an_automatic_rollback(tmp_path: Path) -> None:
    swarm = _keep_a_rollback()
    service = swarm.services["web"]
    service["Spec"]["UpdateConfig"] = {"FailureAction": "rollback"}
    service["UpdateStatus"] = {"State": "updating"}

    async with model_engine(tmp_path, swarm) as address, _attach(tmp_path / "state", address) as attach:
        assert attach._has_work()
        async with _attach(tmp_path / "second", address) as second:
            assert not second._has_work()
        service["UpdateStatus"] = {"State": "completed"}
        service["Version"]["Index"] += 1
        await attach._read((api.Service,))
        await attach.shared.synchronize()
        assert not attach._has_work()


async def test_a_move_that_cannot_be_cleaned_up_is_reported(tmp_path: Path) -> None:
    """The rollback target has the present version, and the paused update keeps swarmlab from replacing it."""
    swarm = _keep_a_rollback()
    service = swarm.services["web"]
    del service["Spec"]["Labels"]["route"]
    service["Spec"]["UpdateConfig"] = {"Parallelism": 2}
    service["UpdateStatus"] = {"State": "paused"}
    async with model_engine(tmp_path, swarm) as address, _attach(tmp_path / "state", address) as attach:
        pass
    [warning] = attach.list_rollback_warnings()
    assert warning.startswith("service web: it still has the temporary settings of a move")
    assert warning.endswith("deploy a version that works, then run 'swarmlab doctor'")


async def test_attach_fails_with_the_remedy_that_doctor_shows(tmp_path: Path) -> None:
    swarm = _keep_a_rollback()
    swarm.services["web"]["UpdateStatus"] = {"State": "paused"}
    async with model_engine(tmp_path, swarm) as address:
        process = await start(tmp_path, address, "attach", "--metrics", "off", "--docker", address)
        assert b"attached to" in await process.stdout.readline()
        process.terminate()
        error = (await process.communicate())[1].decode()
        code, out, _ = await run(tmp_path, address, "doctor", "--quiet", "-o", "json")
    [finding] = [each for each in json.loads(out) if each["check"] == "rollback"]
    assert (process.returncode, code, has_remains(swarm.services["web"])) == (1, 1, True)
    assert error.splitlines()[-2:] == [
        f"Error: {finding['text']}; {finding['remedy']}",
        f"  These commands need DOCKER_HOST={address}",
    ]
    assert (finding["text"], ROLL_BACK in finding["remedy"]) == (UNSAFE, True)
    assert ("service rollback web" in out, "or run the command of the check 'rollback'" in out) == (False, True)


@pytest.mark.parametrize(("words", "is_kept"), [("status", True), ("rebalance plan", True), ("rebalance apply", False)])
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


def test_a_global_service_is_not_told_to_scale() -> None:
    service = api.Service(spec=api.ServiceSpec(annotations=api.Annotations("web"), global_=api.GlobalService()))
    assert describe_held_rollback(service).remedy == f"to roll back, run {ROLL_BACK}; or start 'swarmlab attach'"


def test_only_a_paused_update_needs_a_deployment_before_doctor() -> None:
    service = api.Service(update_status=api.UpdateStatus(state=api.UpdateState.UPDATING))
    assert describe_unfinished_move(service).remedy == "run 'swarmlab doctor'"
