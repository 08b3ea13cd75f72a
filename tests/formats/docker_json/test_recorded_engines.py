"""The JSON of real Engines, recorded by `record.py`."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats import docker_json

RECORDINGS = sorted(Path(__file__).parent.glob("engine-*.json"))
#: Always "swarm".
SCOPE = "NetworksAttachments.Network.Spec.Scope"


@pytest.fixture(params=RECORDINGS, ids=lambda path: path.stem)
def recorded(request: pytest.FixtureRequest) -> Any:
    """{path of the API: answer}"""
    return json.loads(request.param.read_text())


def test_objects_are_written_as_they_were_read(recorded: Any) -> None:
    """So no field is lost, and both directions agree with the Engine."""
    version = (1, 50) if recorded["info"]["ServerVersion"] >= "28" else (1, 41)
    unknown: dict[str, Any] = {}
    write_task = docker_json.TaskWriter(version)
    returned = {
        "nodes": [docker_json.to_json(docker_json.node_from_json(node, unknown)) for node in recorded["nodes"]],
        "services": [
            docker_json.service_to_json(docker_json.service_from_json(service, unknown))
            for service in recorded["services"]
        ],
        "tasks": [write_task(task) for task in docker_json.TaskReader(unknown)(recorded["tasks"], {})],
        "networks": [
            docker_json.network_to_json(docker_json.network_from_json(network, unknown), version)
            for network in recorded["networks"]
        ],
    }
    assert returned == {path: recorded[path] for path in returned}
    assert unknown == {SCOPE: "swarm"}


def test_a_manager_has_its_role_and_status(recorded: Any) -> None:
    (node,) = map(docker_json.node_from_json, recorded["nodes"])
    assert (node.role, node.spec.desired_role) == (api.NodeRole.MANAGER, api.NodeRole.MANAGER)
    assert node.spec.membership is api.Membership.ACCEPTED
    assert node.status.state is api.NodeState.READY
    assert node.manager_status is not None
    assert node.manager_status.leader
    assert node.meta.version.index == recorded["nodes"][0]["Version"]["Index"]


def test_a_worker_that_shall_be_a_manager_is_still_a_worker(recorded: Any) -> None:
    data = {key: item for key, item in recorded["nodes"][0].items() if key != "ManagerStatus"}
    assert docker_json.node_from_json(data).role is api.NodeRole.WORKER


def test_tasks_have_names_and_ports_of_their_services(recorded: Any) -> None:
    """Docker's JSON of a task has neither. Equal specs are one object."""
    services = {service.id: service for service in map(docker_json.service_from_json, recorded["services"])}
    tasks = list(docker_json.TaskReader()(recorded["tasks"], services))
    assert {task.service_annotations.name for task in tasks} == {"web", "agent", "lost", "once"}
    for task, data in zip(tasks, recorded["tasks"], strict=True):
        service = services[task.service_id]
        [alone] = docker_json.TaskReader()([data], {})
        assert task == replace(alone, service_annotations=service.spec.annotations, endpoint=service.endpoint)
    web = [task for task in tasks if task.service_annotations.name == "web" and "B=2" in task.spec.container.env]
    assert len(web) == 2
    assert web[0].spec is web[1].spec


def test_the_swarm_has_its_join_tokens(recorded: Any) -> None:
    cluster = docker_json.cluster_from_json(recorded["swarm"])
    assert cluster.root_ca.join_tokens.worker.startswith("SWMTKN-1-")
    assert cluster.defaultAddressPool == ("10.20.0.0/16",)
    written = docker_json.cluster_to_json(cluster)
    assert {**written, "JoinTokens": recorded["swarm"]["JoinTokens"]} == recorded["swarm"]
    assert written == recorded["info"]["Swarm"]["Cluster"]
