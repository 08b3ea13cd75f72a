"""Containers that users start beside services, on a real Engine. Clients see one network, not two."""

import json
import os
import re
from pathlib import Path
from typing import Any

from docker_node import docker_client, docker_node
from own_cluster.executors.docker.mock_engine import MockEngine
from support.docker_engine import TEST_IMAGE, engine_at
from test_engine_requests import docker_command

__all__ = ["engine_at"]


async def engine_networks(path: Path) -> list[dict[str, Any]]:
    async with docker_client(path) as engine:
        return (await engine("GET", "/networks"))[1]


async def test_a_shell_beside_a_service(tmp_path, engine_at):
    """A container on an attachable network finds the services there. Clients never see the Engine's name of it."""
    engine = Path(engine_at.removeprefix("unix://"))
    async with docker_node(tmp_path, engine=engine, executor="docker") as (_, docker):

        async def run(*words: str) -> str:
            code, output = await docker_command(docker, *words)
            assert code == 0, output
            return output.decode().strip()

        await docker("POST", "/swarm/init", {})
        await run("network", "create", "-d", "overlay", "--attachable", "back")
        await run("network", "create", "-d", "overlay", "closed")
        # Nothing uses the network yet.
        shell = await run("run", "-d", "--network", "back", TEST_IMAGE, "sleep", "1000")
        try:
            container = {"Image": TEST_IMAGE, "Command": ["httpd", "-f", "-p", "80", "-h", "/etc"]}
            task = {"ContainerSpec": container, "Networks": [{"Target": "back"}]}
            await docker("POST", "/services/create", {"Name": "db", "TaskTemplate": task})
            while "running" not in {one["Status"]["State"] for one in (await docker("GET", "/tasks"))[1]}:
                pass
            assert "Address" in await run("exec", shell, "nslookup", "db")
            _, found = await docker("GET", f"/containers/{shell}/json")
            _, network = await docker("GET", "/networks/back")
            assert (found["HostConfig"]["NetworkMode"], list(found["NetworkSettings"]["Networks"])) == (
                "back",
                ["back"],
            )
            assert found["NetworkSettings"]["Networks"]["back"]["NetworkID"] == network["Id"]

            assert await run("ps", "-q", "--no-trunc", "--filter", "network=back", "--filter", "is-task=false") == shell
            tasks = await run(
                "ps", "--filter", "network=back", "--filter", "is-task=true", "--format", "{{.Names}} {{.Networks}}"
            )
            assert re.fullmatch(r"db\.1\.\w+ back", tasks)

            await run("network", "disconnect", "back", shell)
            assert (await docker("GET", f"/containers/{shell}/json"))[1]["NetworkSettings"]["Networks"] == {}
            await run("network", "connect", "--alias", "me", "back", shell)
            assert "Address" in await run("exec", shell, "nslookup", "me")
            code, output = await docker_command(docker, "run", "--rm", "--network", "closed", TEST_IMAGE, "true")
            assert (code, b"network closed not manually attachable" in output) == (125, True)
        finally:
            await run("rm", "-f", shell)
            await run("service", "rm", "db")
            while await run("ps", "-a", "-q", "--filter", "network=back"):
                pass
            await run("network", "rm", "back")
        names = {one["Name"] for one in await engine_networks(engine)}
        assert not any(name.startswith(f"back.{network['Id']}") for name in names)


async def test_unused_networks_of_both_are_pruned(tmp_path, engine_at):
    """The Engine keeps those that the filter protects, and those that stand for networks of the swarm."""
    path, own = Path(engine_at.removeprefix("unix://")), f"prune{os.getpid()}"
    networks = {f"{own}-local": {}, f"{own}-kept": {"keep": ""}, f"{own}-of-swarm": {"swarmlab.cluster": "c"}}
    async with docker_node(tmp_path, engine=path) as (_, docker), docker_client(path) as engine:
        filters = {"filters": json.dumps({"label": [own], "label!": ["keep"]})}
        assert await docker("POST", "/networks/prune", params=filters) == (200, {"NetworksDeleted": None})
        await docker("POST", "/swarm/init", {})
        await docker("POST", "/networks/create", {"Name": "old", "Driver": "overlay", "Labels": {own: ""}})
        try:
            for name, labels in networks.items():
                await engine("POST", "/networks/create", {"Name": name, "Labels": {own: "", **labels}})
            pruned = await docker("POST", "/networks/prune", params=filters)
            left = {one["Name"] for one in await engine_networks(path)}.intersection(networks)
        finally:
            for name in networks:
                await engine("DELETE", f"/networks/{name}")
    assert (pruned, left) == ((200, {"NetworksDeleted": [f"{own}-local", "old"]}), {f"{own}-kept", f"{own}-of-swarm"})


async def test_the_last_containers_without_tasks(tmp_path):
    """`docker ps --last 2 --filter is-task=false` counts only the containers that it shows."""
    engine = MockEngine()
    task = {"Labels": {"com.docker.swarm.task.id": "t"}}
    engine.listed = [task, {"Id": "a"}, task, {"Id": "b", "Labels": None}, {"Id": "c"}]
    async with (
        engine.on_socket(tmp_path / "engine.sock"),
        docker_node(tmp_path / "node", engine=tmp_path / "engine.sock") as (_, docker),
    ):
        query = {"limit": "2", "filters": json.dumps({"is-task": {"false": True}})}
        _, found = await docker("GET", "/containers/json", params=query)
        assert [one["Id"] for one in found] == ["a", "b"]
        for texts in (["maybe"], ["true", "false"]):
            query = {"filters": json.dumps({"is-task": texts})}
            assert (await docker("GET", "/containers/json", params=query))[0] == 400


async def test_a_prune_keeps_the_special_networks_of_the_engine(tmp_path):
    engine, path = MockEngine(), tmp_path / "engine.sock"
    for name in ("Ingress", "ConfigOnly", "Internal"):
        engine.networks[name] = {"Id": name, "Name": name, "Created": "2020-01-01T00:00:00Z", name: True}
    async with engine.on_socket(path), docker_node(tmp_path / "node", engine=path) as (_, docker):
        assert await docker("POST", "/networks/prune") == (200, {"NetworksDeleted": ["Internal"]})
