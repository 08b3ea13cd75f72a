"""Logs and events: their format, headers at once, and clients that do not read or that are gone."""

import asyncio
import json

import pytest
from docker_node import docker_node
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.formats.docker_json.logs import format_line, frame
from swarmlab.own_cluster.docker_api.events import manager_events

REACHABLE = api.Reachability.REACHABLE
SERVICE = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "any"}}}


def test_format_of_a_line():
    message = api.LogMessage(
        context=api.LogContext(service_id=api.ServiceId("s"), node_id=api.NodeId("n"), task_id=api.TaskId("t")),
        timestamp=api.Instant(1_795_403_496_085_418_000),
        stream=api.LogStream.LOG_STREAM_STDOUT,
        data=b"hello\n",
        attrs=(api.LogAttr("tag", "a b"),),
    )
    assert format_line(message, timestamps=True, details=True) == (
        b"2026-11-23T03:11:36.085418000Z com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,"
        b"com.docker.swarm.task.id=t,tag=a+b hello\n"
    )
    assert frame(1, b"hello\n") == b"\x01\x00\x00\x00\x00\x00\x00\x06hello\n"


async def test_logs_of_a_process(tmp_path):
    """Each line is a frame. A followed stream gets its headers before the first line."""
    async with docker_node(tmp_path, executor="process") as (_, docker):
        await docker("POST", "/swarm/init", {})
        script = "echo first; echo second >&2; sleep 1000"
        spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "any", "Command": ["sh", "-c", script]}}}
        await docker("POST", "/services/create", spec)
        url = "http://docker/services/web/logs?stdout=1&stderr=1&follow=1"
        async with docker.session.get(url) as answer, asyncio.timeout(PATIENCE_SECONDS):
            assert answer.content_type == "application/vnd.docker.multiplexed-stream"
            found = {await answer.content.readexactly(8 + size) for size in (6, 7)}
        assert found == {frame(1, b"first\n"), frame(2, b"second\n")}
        status, answer = await docker("GET", "/services/web/logs")
        assert (status, answer["message"]) == (500, "Bad parameters: you must choose at least one stream")
        assert (await docker("GET", "/services/nothing/logs?stdout=1"))[0] == 404
        assert (await docker("GET", "/services/web/logs?stdout=1&tail=x"))[0] == 500


async def test_following_a_job_ends_with_it(tmp_path):
    """The first client follows it from its start, the second one when it has ended."""
    async with docker_node(tmp_path, executor="process") as (_, docker), asyncio.timeout(PATIENCE_SECONDS):
        await docker("POST", "/swarm/init", {})
        container = {"Image": "any", "Command": ["sh", "-c", "echo first; sleep 1; echo last"]}
        template = {"ContainerSpec": container, "RestartPolicy": {"Condition": "none"}}
        await docker("POST", "/services/create", {"Name": "job", "TaskTemplate": template})
        while not (tasks := (await docker("GET", "/tasks"))[1]):
            pass
        for _ in range(2):
            async with docker.session.get(f"http://docker/tasks/{tasks[0]['ID']}/logs?stdout=1&follow=1") as answer:
                assert await answer.read() == frame(1, b"first\n") + frame(1, b"last\n")


@pytest.mark.parametrize("follow", [True, False])
async def test_logs_before_the_first_health_check(tmp_path, follow):
    """They say why a task does not become healthy."""
    async with docker_node(tmp_path, executor="process") as (_, docker), asyncio.timeout(PATIENCE_SECONDS):
        await docker("POST", "/swarm/init", {})
        container = {
            "Image": "any",
            "Command": ["sh", "-c", "echo waiting; sleep 1000"],
            "Healthcheck": {"Test": ["CMD", "false"], "Interval": 1000 * api.SECOND},
        }
        await docker("POST", "/services/create", {"Name": "web", "TaskTemplate": {"ContainerSpec": container}})
        line = b""
        while not line:
            async with docker.session.get(f"http://docker/services/web/logs?stdout=1&follow={follow:d}") as answer:
                line = await answer.content.read(16)
        assert line == frame(1, b"waiting\n")
        # The line may come before the report of this state.
        while (await docker("GET", "/tasks"))[1][0]["Status"]["State"] != "starting":
            pass


async def test_events_of_a_service(tmp_path):
    async with docker_node(tmp_path) as (_, docker), asyncio.timeout(PATIENCE_SECONDS):
        await docker("POST", "/swarm/init", {})
        filters = json.dumps({"type": ["service"], "service": ["we"]})
        async with docker.session.get("http://docker/events", params={"filters": filters}) as events:
            _, created = await docker("POST", "/services/create", SERVICE)
            event = json.loads(await events.content.readline())
            assert event["Actor"] == {"ID": created["ID"], "Attributes": {"name": "web"}}
            assert (event["Type"], event["Action"], event["scope"]) == ("service", "create", "swarm")
            _, service = await docker("GET", "/services/web")
            spec = service["Spec"] | {"Mode": {"Replicated": {"Replicas": 3}}}
            await docker("POST", f"/services/web/update?version={service['Version']['Index']}", spec)
            while "replicas.new" not in event["Actor"]["Attributes"]:
                event = json.loads(await events.content.readline())
            assert event["Actor"]["Attributes"] == {"name": "web", "replicas.old": "1", "replicas.new": "3"}
        # Later clients get the last events again; `until` ends the stream.
        async with docker.session.get(
            "http://docker/events?since=1&until=99999999999", params={"filters": filters}
        ) as again:
            assert json.loads(await again.content.readline())["Actor"]["ID"] == created["ID"]
        async with docker.session.get("http://docker/events?until=99999999999", params={"filters": filters}) as again:
            assert json.loads(await again.content.readline())["Actor"]["ID"] == created["ID"]
        async with docker.session.get("http://docker/events?since=1&until=2") as past:
            assert await past.read() == b""


def test_events_of_a_new_leader():
    """Monitors notice it by these attributes. Other changes of a node come from the store."""
    before, now = (
        [
            api.Node(
                id=api.NodeId(name), spec=spec, manager_status=api.ManagerStatus(leader=leader, reachability=state)
            )
            for name, leader, state in managers
        ]
        for spec, managers in (
            (api.NodeSpec(), (("m1", True, REACHABLE), ("m2", False, REACHABLE), ("m3", False, REACHABLE))),
            (
                api.NodeSpec(availability=api.Availability.DRAIN),
                (("m1", False, api.Reachability.UNREACHABLE), ("m2", True, REACHABLE), ("m3", False, REACHABLE)),
            ),
        )
    )
    events = manager_events({node.id: node for node in before}, now, api.Instant(5 * api.SECOND))
    assert [(event["Actor"]["ID"], event["Action"], event["time"]) for event in events] == [
        ("m1", "update", 5),
        ("m2", "update", 5),
    ]
    assert [event["Actor"]["Attributes"] for event in events] == [
        {
            "name": "",
            "leader.old": "true",
            "leader.new": "false",
            "reachability.old": "reachable",
            "reachability.new": "unreachable",
        },
        {"name": "", "leader.old": "false", "leader.new": "true"},
    ]


@pytest.mark.parametrize("path", ["/events", "/services/web/logs?stdout=1&follow=1"])
async def test_a_half_closed_stream_ends(tmp_path, path):
    async with docker_node(tmp_path) as (_, docker), asyncio.timeout(PATIENCE_SECONDS):
        await docker("POST", "/swarm/init", {})
        await docker("POST", "/services/create", SERVICE)
        reader, writer = await docker.raw()
        writer.write(f"GET {path} HTTP/1.1\r\nHost: docker\r\n\r\n".encode())
        assert (await reader.readline()).startswith(b"HTTP/1.1 200")
        writer.write_eof()
        await reader.read()
        writer.close()
