"""Programs with python-on-whales, which reads the JSON of the docker command into typed objects."""

from pathlib import Path

import pytest

from docker_clients.sites import DOCKER_COMMANDS, DockerSite, wait_until_shown

whales = pytest.importorskip("python_on_whales", reason="python-on-whales is not installed: its programs not tested")

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("docker_clients")]


@pytest.fixture
def client(swarm: DockerSite, docker_command: str) -> whales.DockerClient:
    """A client of the manager."""
    return whales.DockerClient(host=swarm.docker_host, client_call=[DOCKER_COMMANDS[docker_command]])


@pytest.fixture
def stack(client: whales.DockerClient) -> whales.Stack:
    """The stack of stack.yml."""
    # Its `service.create` has no option against the question for the image at a registry.
    return client.stack.deploy("hello", Path(__file__).with_name("stack.yml"), resolve_image="never")


@pytest.mark.long
def test_stack_and_its_services(client: whales.DockerClient, stack: whales.Stack) -> None:
    assert [each.name for each in client.stack.list()] == ["hello"]
    services = {service.spec.name: service for service in stack.services()}
    assert sorted(services) == ["hello_clock", "hello_web"]
    web = services["hello_web"]
    assert web.spec.labels["tier"] == "front"
    assert web.spec.task_template.container_spec.env == ["COLOUR=blue"]
    wait_until_shown(lambda: {task.status.state for task in stack.ps()} == {"running"}, stack.ps)
    assert [task.slot for task in web.ps()] == [1]

    web.scale(2, detach=True)
    wait_until_shown(lambda: [task.status.state for task in web.ps()] == ["running"] * 2, web.ps)
    web.update(detach=True, force=True)
    wait_until_shown(lambda: len(web.ps()) == 4, web.ps)
    assert client.service.exists("hello_web")
    web.remove()
    assert not client.service.exists("hello_web")


def test_nodes_and_info(client: whales.DockerClient) -> None:
    nodes = client.node.list()
    assert {(node.description.hostname, node.spec.role, node.status.state) for node in nodes} == {
        ("one", "manager", "ready"),
        ("two", "worker", "ready"),
    }
    info = client.system.info()
    assert (info.swarm.nodes, info.swarm.managers, info.swarm.control_available) == (2, 1, True)
    assert client.swarm.join_token("worker").startswith("SWMTKN-1-")
