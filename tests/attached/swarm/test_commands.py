"""Commands where no cluster of swarmlab runs, beside a Docker Engine."""

import asyncio
import os
import stat
from argparse import Namespace
from pathlib import Path

import msgspec
import pytest
from attached.swarm.fake_engine import Answers, engine, model_engine
from attached.swarm.swarmkit_model import SwarmKitModel
from support.command_line import SWARMLAB

from swarmlab.cli.connection import paths
from swarmlab.cli.diagnosis.doctor import doctor

RECORDED = Path(__file__).parents[2] / "formats/docker_json"


async def start(folder: Path, address: str, *words: str) -> asyncio.subprocess.Process:
    """Start `swarmlab WORDS` as a new user whose `docker` command uses this address."""
    environment = {key: value for key, value in os.environ.items() if key not in ("SWARMLAB_SOCKET", "XDG_RUNTIME_DIR")}
    return await asyncio.create_subprocess_exec(
        *SWARMLAB,
        *words,
        env={**environment, "HOME": str(folder), "XDG_STATE_HOME": str(folder), "DOCKER_HOST": address},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )


async def run(folder: Path, address: str, *words: str) -> tuple[int | None, str, str]:
    process = await start(folder, address, *words)
    out, err = await process.communicate()
    return process.returncode, out.decode(), err.decode()


def recorded(release: str) -> Answers:
    """Return the answers of a real Engine."""
    answers = msgspec.json.decode((RECORDED / f"engine-{release}.json").read_bytes())
    return {name: (200, answers[name]) for name in ("nodes", "services", "tasks", "networks", "swarm")}


@pytest.mark.parametrize("release", ["20.10.24", "28.5.2"])
async def test_commands_read_the_swarm_of_the_docker_command(tmp_path: Path, release: str) -> None:
    answers = recorded(release)
    async with engine(tmp_path, **answers) as address:
        code, out, err = await run(tmp_path, address, "service", "ls", "-o", "name")
    assert (code, err) == (0, f"This is the Docker Swarm at {address}; no cluster of swarmlab runs here.\n")
    assert sorted(out.split()) == sorted(service["Spec"]["Name"] for service in answers["services"][1])


async def test_doctor_says_what_docker_does_not_show(tmp_path: Path) -> None:
    async with engine(tmp_path, swarm=recorded("28.5.2")["swarm"]) as address:
        _, out, _ = await run(tmp_path, address, "doctor")
    assert "not checked: Docker does not show the clocks of nodes" in out
    assert "Docker does not show those of nodes" in out


def leave_socket(path: Path) -> None:
    """Create a socket as a killed process leaves it."""
    path.parent.mkdir(mode=0o700, parents=True)
    os.mknod(path, stat.S_IFSOCK | 0o600)


@pytest.mark.long
async def test_doctor_cleans_up_after_a_killed_attach_and_still_reports_its_end(tmp_path: Path) -> None:
    leave_socket(tmp_path / ".swarmlab/run/control.sock")
    swarm = SwarmKitModel("a", "b")
    swarm.node_specs["a"] |= {"Availability": "pause", "Labels": {"swarmlab.move.source": "site.1.paused"}}
    async with model_engine(tmp_path, swarm) as address:
        assert (await run(tmp_path, address, "rebalance", "apply"))[0] == 6
        code, out, _ = await run(tmp_path, address, "doctor", "-o", "json")
    ended, *of_swarm = msgspec.json.decode(out)
    assert (code, swarm.node_specs["a"]["Availability"]) == (1, "active")
    assert "the process that created it has ended" in ended["text"]
    assert "nodes" in {finding["check"] for finding in of_swarm}


async def test_doctor_says_why_it_cannot_clean_up_after_a_killed_attach(tmp_path: Path) -> None:
    leave_socket(tmp_path / ".swarmlab/run/control.sock")
    no_leader = (500, {"message": "rpc error: code = Unknown desc = The swarm does not have a leader."})
    async with engine(tmp_path, swarm=no_leader, nodes=no_leader) as address:
        code, out, _ = await run(tmp_path, address, "doctor", "-o", "json")
    [finding] = msgspec.json.decode(out)
    assert code == 1
    assert "the process that created it has ended" in finding["text"]
    assert "does not have a leader" in finding["text"]
    assert "start Docker on the managers" in finding["remedy"]


async def test_doctor_examines_no_swarm_in_place_of_a_killed_node_process(tmp_path: Path, monkeypatch, capsys) -> None:
    """It runs in this process, since no variable moves the state directory of root."""
    leave_socket(tmp_path / "node" / paths.DAEMON_SOCKET)
    monkeypatch.setattr(paths, "state_directory", lambda: tmp_path / "node")
    monkeypatch.setattr(paths, "runtime_directory", lambda: tmp_path / "run")
    monkeypatch.delenv("SWARMLAB_SOCKET", raising=False)
    async with engine(tmp_path, **recorded("28.5.2")) as address:
        monkeypatch.setenv("DOCKER_HOST", address)
        assert await doctor(Namespace(words="doctor", socket=None, quiet=False, output="json")) == 1
    [finding] = msgspec.json.decode(capsys.readouterr().out)
    assert "the process that created it has ended" in finding["text"]


async def test_attach_says_that_docker_chooses_the_replicas_of_a_scale_down(tmp_path: Path) -> None:
    (plugin := tmp_path / "mine.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_scale_down(task): return task.slot\n"
    )
    words = ("attach", "--plugin", str(plugin), "--state-dir", str(tmp_path / "state"), "--metrics", "off")
    async with model_engine(tmp_path, SwarmKitModel("a", "b")) as address:
        process = await start(tmp_path, address, *words)
        try:
            await process.stdout.readuntil(b"warning: ")
            assert (await process.stdout.readline()).startswith(b"swarmlab_scale_down of mine is not called")
        finally:
            process.terminate()
            await process.communicate()


async def test_attach_says_at_its_start_that_a_stored_pause_holds(tmp_path: Path) -> None:
    words = ("attach", "--auto", "--state-dir", str(tmp_path / "state"), "--metrics", "off")
    async with model_engine(tmp_path, SwarmKitModel("a", "b")) as address:
        for wanted, command in (("tasks move by themselves", "pause"), ("the rebalancer is paused", "resume")):
            process = await start(tmp_path, address, *words)
            try:
                await process.stdout.readuntil(b"attached to")
                await process.stdout.readline()
                assert wanted in (await process.stdout.readline()).decode()
                assert (await run(tmp_path, address, "rebalance", command))[0] == 0
            finally:
                process.terminate()
                await process.communicate()


async def test_commands_that_change_objects_name_the_docker_command(tmp_path: Path) -> None:
    async with engine(tmp_path, **recorded("28.5.2")) as address:
        code, _, err = await run(tmp_path, address, "service", "create", "--name", "new", "alpine")
    assert code == 8
    assert "with the 'docker' command" in err


@pytest.mark.long
async def test_commands_know_the_failed_moves_of_earlier_ones_and_keep_nothing_else(tmp_path: Path) -> None:
    answers = recorded("28.5.2")
    service, file = answers["services"][1][0], tmp_path / f".swarmlab/run/failed-moves-{answers['swarm'][1]['ID']}.json"
    file.parent.mkdir(parents=True)
    failure = {"at": 1, "service": service["ID"], "target": answers["nodes"][1][0]["ID"], "why": "No such image"}
    file.write_bytes(msgspec.json.encode({"failures": [failure]}))
    async with engine(tmp_path, **answers) as address:
        assert f"a move of {service['Spec']['Name']} to" in (await run(tmp_path, address, "doctor"))[1]
        assert "nothing would keep this setting" in (await run(tmp_path, address, "rebalance", "pause"))[2]
        assert (await run(tmp_path, address, "rebalance", "resume"))[0] == 0
        assert "a move of" not in (await run(tmp_path, address, "doctor"))[1]


async def test_a_command_that_stops_a_task_fails_and_halts_later_ones(tmp_path: Path) -> None:
    """It removes the mark of a killed process, which has held back the update of a global service."""
    swarm = SwarmKitModel("a", "b")
    swarm.create_global("agent", "paused")
    swarm.node_specs["a"] |= {"Availability": "pause", "Labels": {"swarmlab.move.source": "site.1.paused"}}
    async with model_engine(tmp_path, swarm) as address:
        code, _, err = await run(tmp_path, address, "rebalance", "plan")
        assert (code, "Docker has stopped a task of agent on a" in err) == (1, True)
        code, out, _ = await run(tmp_path, address, "doctor")
        assert (code != 0, "halted: Docker has stopped" in out) == (True, True), out
        assert "'docker service rollback agent'" in out
        assert (await run(tmp_path, address, "rebalance", "resume"))[0] == 0
        assert (await run(tmp_path, address, "rebalance", "apply"))[0] == 0


async def test_there_is_neither_a_cluster_nor_a_swarm(tmp_path: Path) -> None:
    async with engine(tmp_path, nodes=(503, {"message": "This node is not a swarm manager."})) as address:
        code, _, err = await run(tmp_path, address, "rebalance", "plan")
    assert code == 6
    assert err.startswith("Error: no cluster runs at ")
    assert err.endswith("manages no swarm; run the command on a manager, or name one with DOCKER_HOST\n")
