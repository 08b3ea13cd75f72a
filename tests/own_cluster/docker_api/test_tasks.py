"""Tasks of Docker's API."""

from typing import Any

from cli.cli_harness import a_node, a_service, a_task
from msgspec.structs import replace
from own_cluster.docker_api.docker_api_harness import DockerApi

from swarmlab import api

WEB, NODE = a_service("web", 2, labels={"team": "blue"}), a_node("n1")


async def test_a_task_is_complete_and_shows_only_the_ports_of_its_node(docker: DockerApi) -> None:
    """Ports in mode ingress are internal: clients reach them through the published port of the service."""
    ports = tuple(
        api.PortConfig(target_port=80, published_port=published, publish_mode=mode)
        for published, mode in ((8080, api.PublishMode.HOST), (49153, api.PublishMode.INGRESS))
    )
    task = a_task(WEB, 1, NODE, spec_version=api.Version())
    status = replace(
        task.status, container=api.ContainerStatus(container_id="c1", pid=7), port_status=api.PortStatus(ports)
    )
    network = api.Network(
        id=api.NetworkId("net1"), spec=api.NetworkSpec(annotations=api.Annotations("back"), ingress=True)
    )
    attachment = api.NetworkAttachment(network=network, addresses=("10.0.1.3/24",))
    docker.put(WEB, NODE, replace(task, status=status, networks=(attachment,)))
    shown = await docker.get(f"/tasks/{task.id}")
    assert shown == {
        "ID": task.id,
        "Version": {"Index": 2},
        "CreatedAt": "2023-11-14T22:13:20Z",
        "UpdatedAt": "2023-11-14T22:13:20Z",
        "Labels": {},
        "Spec": {"ContainerSpec": {"Image": "img:1", "Isolation": "default"}, "ForceUpdate": 0},
        "ServiceID": WEB.id,
        "Slot": 1,
        "NodeID": NODE.id,
        "Status": {
            "Timestamp": "2023-11-14T22:13:20Z",
            "State": "running",
            "Message": "running",
            "ContainerStatus": {"ContainerID": "c1", "PID": 7, "ExitCode": 0},
            "PortStatus": {
                "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]
            },
        },
        "DesiredState": "running",
        "NetworksAttachments": [
            {
                "Network": {
                    "ID": "net1",
                    "Version": {},
                    "CreatedAt": "0001-01-01T00:00:00Z",
                    "UpdatedAt": "0001-01-01T00:00:00Z",
                    "Spec": {"Name": "back", "Labels": {}, "Ingress": True, "Scope": "swarm"},
                },
                "Addresses": ["10.0.1.3/24"],
            }
        ],
    }


async def test_addresses_of_containers(docker: DockerApi) -> None:
    """Traefik and Prometheus reach tasks by them. On a network within one machine, its Engine allocates them."""
    net1, net2 = (
        api.Network(id=api.NetworkId(name), spec=api.NetworkSpec(annotations=api.Annotations(name)))
        for name in ("net1", "net2")
    )
    task = a_task(WEB, 1, NODE)
    reported = api.ContainerStatus("c1", 7, networks=(api.ContainerNetwork(net2.id, ("172.20.0.2/16", "fd00::2/64")),))
    networks = (
        api.NetworkAttachment(network=net1, addresses=("10.0.1.3/24",)),
        api.NetworkAttachment(network=net2),
    )
    docker.put(WEB, NODE, net2, replace(task, status=replace(task.status, container=reported), networks=networks))
    (shown,) = await docker.get("/tasks")
    assert [each["Addresses"] for each in shown["NetworksAttachments"]] == [
        ["10.0.1.3/24"],
        ["172.20.0.2/16", "fd00::2/64"],
    ]
    assert shown["Status"]["ContainerStatus"] == {"ContainerID": "c1", "PID": 7, "ExitCode": 0}
    services = (await docker.get("/networks/net2?verbose=true"))["Services"]
    assert services["web"]["Tasks"][0]["EndpointIP"] == "172.20.0.2"


async def test_a_waiting_task_says_why(docker: DockerApi) -> None:
    """`docker service ps` shows this text in its column ERROR."""
    docker.put(WEB, a_task(WEB, 1, None, api.TaskState.PENDING, err="no suitable node (insufficient resources)"))
    (task,) = await docker.get("/tasks")
    assert task["Status"]["Err"] == "no suitable node (insufficient resources)"
    assert "NodeID" not in task


async def test_the_first_task_of_a_job_has_slot_and_iteration_zero(docker: DockerApi) -> None:
    """Docker's JSON omits both numbers. The docker command counts a job's slots from 0."""
    job = a_service("job", replicated_job=api.ReplicatedJob(1, 1))
    docker.put(job, a_task(job, 0, NODE, desired=api.TaskState.COMPLETE, job_iteration=api.Version()))
    (task,) = await docker.get("/tasks", service=["job"])
    assert (task["JobIteration"], task["DesiredState"], "Slot" in task) == ({}, "complete", False)


async def test_filters(docker: DockerApi) -> None:
    """A service and a node may be named in any way, but must exist. Labels are those of the service."""
    other, gone = a_service("other"), api.TaskState.SHUTDOWN
    old = api.Version(7)
    old_endpoint = api.Endpoint(api.EndpointSpec(ports=(api.PortConfig(target_port=81),)))
    docker.put(
        replace(WEB, spec_version=api.Version(9)),
        other,
        NODE,
        a_task(WEB, 1, NODE, id="new", spec_version=api.Version(9)),
        a_task(WEB, 1, NODE, gone, gone, id="old", spec_version=old, endpoint=old_endpoint),
        a_task(other, 1, id="other1"),
    )

    async def ids(**filters: Any) -> list[str]:
        return sorted(task["ID"] for task in await docker.get("/tasks", **filters))

    assert await ids() == ["new", "old", "other1"]
    assert await ids(service=["web"]) == ["new", "old"]
    assert await ids(service={WEB.id[:14]: True}, **{"desired-state": ["running"]}) == ["new"]
    assert await ids(node=["n1"], label=["team=blue"]) == ["new", "old"]
    assert await ids(name=["web.1.n"]) == ["new"]
    assert await ids(service=["web"], **{"_up-to-date": {"true": True}}) == ["new"]
    for filters, status, text in (
        ({"service": ["nothing"]}, 404, "service nothing not found"),
        ({"node": ["nothing"]}, 404, "node nothing not found"),
        ({"desired-state": ["bogus"]}, 500, "Invalid desired-state filter: 'bogus'"),
    ):
        assert await docker("GET /tasks", **filters) == (status, {"message": text})
    assert (await docker("GET /tasks/nothing")).value == {"message": "task nothing not found"}


async def test_a_task_that_has_failed_its_health_check(docker: DockerApi) -> None:
    """Scripts search for the text of an Engine. The output of the last probe stays."""
    task = a_task(WEB, 1, NODE, api.TaskState.FAILED, err="unhealthy: the probe ended with 1: no route")
    docker.put(WEB, replace(task, status=replace(task.status, container=api.ContainerStatus(exit_code=137))))
    for shown in (await docker.get(f"/tasks/{task.id}"), *await docker.get("/tasks")):
        assert shown["Status"]["Err"] == (
            "task: non-zero exit (137): dockerexec: unhealthy container (unhealthy: the probe ended with 1: no route)"
        )
