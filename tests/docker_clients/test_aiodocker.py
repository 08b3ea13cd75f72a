"""Programs with aiodocker."""

import asyncio
from collections.abc import AsyncIterator
from datetime import datetime

import pytest
from support.waiting import PATIENCE_SECONDS, until

from docker_clients.sites import IMAGE, DockerSite

aiodocker = pytest.importorskip("aiodocker", reason="aiodocker is not installed: its programs are not tested")

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("docker_clients")]

TEMPLATE = {"ContainerSpec": {"Image": IMAGE, "Command": ["sh", "-c", "echo started; exec sleep 1000"]}}


@pytest.fixture
async def client(swarm: DockerSite) -> AsyncIterator[aiodocker.Docker]:
    """A client of the manager."""
    async with aiodocker.Docker(url=swarm.docker_host) as client:
        yield client


@pytest.mark.long
async def test_service_from_create_to_delete(client: aiodocker.Docker, swarm: DockerSite) -> None:
    for host in swarm.sockets:
        swarm.shell(f"docker tag {IMAGE} busybox:other", on=host)
    created = await client.services.create(
        TEMPLATE, name="web", mode={"Replicated": {"Replicas": 2}}, labels={"a": "1"}
    )

    async def both_run() -> bool:
        tasks = await client.tasks.list(filters={"service": "web", "desired-state": "running"})
        return [task["Status"]["State"] for task in tasks] == ["running"] * 2

    await until(both_run, pause=0.1)
    service = await client.services.inspect(created["ID"])
    assert service["Spec"]["TaskTemplate"]["ContainerSpec"] == {**TEMPLATE["ContainerSpec"], "Isolation": "default"}
    assert [each["Spec"]["Name"] for each in await client.services.list(filters={"label": "a=1"})] == ["web"]

    async def both_printed() -> bool:
        return await client.services.logs("web", stdout=True) == ["started\n"] * 2

    await until(both_printed, pause=0.1)

    assert await client.services.update("web", service["Version"]["Index"], image="busybox:other") is True
    changed = await client.services.inspect("web")
    assert changed["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "busybox:other"
    assert changed["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]["Image"] == IMAGE

    async def rolled_back() -> bool:
        version = (await client.services.inspect("web"))["Version"]["Index"]
        try:
            return await client.services.update("web", version, rollback=True)
        except aiodocker.DockerError as error:
            if "update out of sequence" not in error.message:
                raise
            return False  # The orchestrator changed the state of the update at the same time.

    await until(rolled_back, pause=0.1)
    await until(both_run, pause=0.1)

    [task, *_] = await client.tasks.list(filters={"service": "web"})
    assert (await client.tasks.inspect(task["ID"]))["ServiceID"] == created["ID"]
    assert await client.services.delete("web") is True
    with pytest.raises(aiodocker.DockerError, match="service web not found") as error:
        await client.services.inspect("web")
    assert error.value.status == 404


async def test_nodes(client: aiodocker.Docker) -> None:
    nodes = {node["Description"]["Hostname"]: node for node in await client.nodes.list()}
    assert {name: node["Spec"]["Role"] for name, node in nodes.items()} == {"one": "manager", "two": "worker"}
    two = nodes["two"]
    drained = {**two["Spec"], "Availability": "drain"}
    assert await client.nodes.update(node_id=two["ID"], version=two["Version"]["Index"], spec=drained) == ""
    two = await client.nodes.inspect(node_id=two["ID"])
    assert two["Spec"]["Availability"] == "drain"
    active = {**two["Spec"], "Availability": "active"}
    assert await client.nodes.update(node_id=two["ID"], version=two["Version"]["Index"], spec=active) == ""


async def test_secrets_and_configs(client: aiodocker.Docker) -> None:
    for kind, name in ((client.secrets, "password"), (client.configs, "greeting")):
        created = await kind.create(name=name, data="hush", labels={"a": "1"})
        found = await kind.inspect(created["ID"])
        assert (found["Spec"]["Name"], found["Spec"]["Labels"]) == (name, {"a": "1"})
        await kind.update(created["ID"], found["Version"]["Index"], labels={"a": "2"})
        assert [each["Spec"]["Labels"] for each in await kind.list(filters={"name": name})] == [{"a": "2"}]
        assert await kind.delete(created["ID"]) is True


async def test_events(client: aiodocker.Docker) -> None:
    created = await client.services.create(TEMPLATE, name="seen")
    events = client.events.subscribe(since=created_at(await client.services.inspect("seen")))
    async with asyncio.timeout(PATIENCE_SECONDS):
        while (event := await events.get())["Actor"]["ID"] != created["ID"]:
            pass
    assert (event["Type"], event["Action"], event["Actor"]["Attributes"]["name"]) == ("service", "create", "seen")


def created_at(created: dict[str, str]) -> str:
    """Return the whole second in which the object was created, as a timestamp."""
    return str(int(datetime.fromisoformat(created["CreatedAt"]).timestamp()))
