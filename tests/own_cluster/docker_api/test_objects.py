"""Nodes, secrets, configs, networks and the swarm itself in Docker's API."""

from typing import Any

import pytest
from cli.cli_harness import a_node, a_service, a_task
from msgspec.structs import replace
from own_cluster.docker_api.docker_api_harness import DockerApi

from swarmlab import api


async def test_nodes(docker: DockerApi) -> None:
    """An update replaces the whole spec, except for the membership, which Docker's JSON does not have."""
    stored = a_node("n1", labels={"zone": "a"})
    stored = replace(stored, spec=replace(stored.spec, membership=api.Membership.ACCEPTED))
    docker.put(stored, a_node("n2", api.NodeState.DOWN))
    node = await docker.get("/nodes/n1")
    assert node == {
        "ID": stored.id,
        "Version": {"Index": 2},
        "CreatedAt": "2023-11-14T22:13:20Z",
        "UpdatedAt": "2023-11-14T22:13:20Z",
        "Spec": {"Labels": {"zone": "a"}, "Role": "worker", "Availability": "active"},
        "Description": {
            "Hostname": "n1",
            "Platform": {"Architecture": "x86_64", "OS": "linux"},
            "Resources": {"NanoCPUs": 4_000_000_000, "MemoryBytes": 8 << 30},
            "Engine": {"EngineVersion": "28.2.2"},
            "TLSInfo": {},
        },
        "Status": {"State": "ready", "Addr": "127.0.0.1"},
    }
    drained = {"Name": "mine", "Role": "worker", "Availability": "drain", "Labels": {"zone": "b"}}
    assert await docker("POST /nodes/n1/update?version=2", drained) == (200, None)
    assert (await docker.get("/nodes/n1"))["Spec"] == drained
    updated = docker.served.plane.view.node(stored.id)
    assert updated is not None
    assert (updated.spec.availability, updated.spec.membership) == (api.Availability.DRAIN, api.Membership.ACCEPTED)

    for filters, names in (
        ({"role": ["worker"]}, ["n1", "n2"]),
        ({"membership": ["accepted"]}, ["n1"]),
        ({"node.label": ["zone=b"]}, ["n1"]),
        ({"name": ["n"]}, ["n1", "n2"]),
    ):
        assert [found["Description"]["Hostname"] for found in await docker.get("/nodes", **filters)] == names
    assert (await docker("GET /nodes", role=["bogus"])) == (500, {"message": "Invalid role filter: 'bogus'"})
    assert (await docker("POST /nodes/n1/update?version=3", {"Availability": "active"})).status == 400
    assert (await docker("DELETE /nodes/n1")).status == 400
    assert await docker("DELETE /nodes/n2") == (200, None)
    assert await docker("DELETE /nodes/n1?force=1") == (200, None)


@pytest.mark.parametrize("kind", ["secret", "config"])
async def test_secrets_and_configs(docker: DockerApi, kind: str) -> None:
    """`stack deploy` updates them with the same data each time. Only labels can change."""
    spec: dict[str, Any] = {"Name": "s1", "Labels": {"a": "1"}, "Data": "eA=="}
    created = await docker(f"POST /{kind}s/create", spec)
    assert (created.status, list(created.value)) == (201, ["ID"])
    shown = await docker.get(f"/{kind}s/s1")
    assert shown["Spec"] == (spec if kind == "config" else {"Name": "s1", "Labels": {"a": "1"}})
    version = shown["Version"]["Index"]
    assert await docker(f"POST /{kind}s/s1/update?version={version}", spec | {"Labels": {}}) == (200, None)
    version = (await docker.get(f"/{kind}s/s1"))["Version"]["Index"]
    refused = await docker(f"POST /{kind}s/s1/update?version={version}", spec | {"Data": "eQ=="})
    assert refused == (400, {"message": "rpc error: code = InvalidArgument desc = only updates to Labels are allowed"})
    assert f"invalid {kind} version" in (await docker(f"POST /{kind}s/s1/update", spec)).value["message"]
    assert await docker(f"POST /{kind}s/create", spec) == (
        409,
        {"message": f"rpc error: code = AlreadyExists desc = {kind} s1 already exists"},
    )
    assert "invalid name, only 64 " in (await docker(f"POST /{kind}s/create", spec | {"Name": "a b"})).value["message"]
    empty = await docker(f"POST /{kind}s/create", spec | {"Name": "s2", "Data": ""})
    assert f"{kind} data must be larger than 0 and less than " in empty.value["message"]
    bad = await docker(f"POST /{kind}s/create", spec | {"Name": "s2", "Data": "a?"})
    assert bad == (400, {"message": "Data: illegal base64 data at input byte 1"})
    assert len(await docker.get(f"/{kind}s", name=["s"])) == 1
    assert await docker.get(f"/{kind}s", names=["s"]) == []
    assert await docker(f"DELETE /{kind}s/s1") == (204, None)
    assert await docker(f"GET /{kind}s/s1") == (404, {"message": f"{kind} s1 not found"})


async def test_networks(docker: DockerApi) -> None:
    """The key of the id is `Id`. Networks of one node belong to its Engine."""
    body = {
        "Name": "back",
        "CheckDuplicate": True,
        "Driver": "overlay",
        "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.7.0.0/24"}]},
        "Attachable": True,
        "ConfigFrom": None,
        "Options": None,
        "Labels": {"a": "1"},
    }
    created = await docker("POST /networks/create", body)
    assert created == (201, {"Id": created.value["Id"], "Warning": ""})
    assert await docker.get("/networks/back") == {
        "Name": "back",
        "Id": created.value["Id"],
        "Created": "2023-11-14T22:13:20Z",
        "Scope": "swarm",
        "Driver": "overlay",
        "EnableIPv6": False,
        "IPAM": {"Driver": "default", "Options": None, "Config": [{"Subnet": "10.7.0.0/24", "Gateway": "10.7.0.1"}]},
        "Internal": False,
        "Attachable": True,
        "Ingress": False,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": False,
        "Containers": None,
        "Options": None,
        "Labels": {"a": "1"},
    }
    assert await docker("POST /networks/create", body) == (409, {"message": "network with name back already exists"})
    assert (await docker("POST /networks/create", {"Name": "x", "Driver": "bridge"})).status == 404
    assert (await docker("POST /networks/create", {"Name": "ingress", "Driver": "overlay"})).status == 409
    assert (await docker("GET /networks/back?scope=local")).status == 404
    for filters, count in (
        ({"name": ["ac"]}, 1),
        ({"label": ["a=2"]}, 0),
        ({"scope": {"swarm": True}}, 1),
        ({"scope": ["local"]}, 0),
        ({"dangling": ["true"]}, 1),
        ({"dangling": ["false"]}, 0),
    ):
        assert len(await docker.get("/networks", **filters)) == count, filters
    service = a_service("web")
    networks = (api.NetworkAttachmentConfig(target="back"),)
    docker.put(replace(service, spec=replace(service.spec, task=replace(service.spec.task, networks=networks))))
    used = await docker("DELETE /networks/back")
    assert (used.status, "in use by the following service: web" in used.value["message"]) == (400, True)
    await docker("DELETE /services/web")
    assert await docker("DELETE /networks/back") == (204, None)


async def test_names_of_networks_are_patterns(docker: DockerApi) -> None:
    """Deploy scripts create a network only if this filter does not find it. One that is no pattern is a name."""
    for name in ("web", "my-web", "web_2"):
        await docker("POST /networks/create", {"Name": name, "Driver": "overlay"})
    ids = {network["Name"]: network["Id"] for network in await docker.get("/networks")}
    for filters, names in (
        ({"name": ["^web$"]}, ["web"]),
        ({"name": ["^web"]}, ["web", "web_2"]),
        ({"name": ["web$", "[0-9]"]}, ["my-web", "web", "web_2"]),
        ({"name": ["(web"]}, []),
        ({"id": [f"^{ids['web'][:12]}"]}, ["web"]),
        ({"id": [ids["web_2"][3:]]}, ["web_2"]),
    ):
        assert sorted(network["Name"] for network in await docker.get("/networks", **filters)) == names, filters


async def test_networks_that_are_pruned(docker: DockerApi) -> None:
    """Those that match and that nothing uses, but never the ingress network."""
    for name, fields in (
        ("free", {}),
        ("used", {}),
        ("kept", {"Labels": {"keep": "1"}}),
        ("ingress", {"Ingress": True}),
    ):
        await docker("POST /networks/create", {"Name": name, "Driver": "overlay", **fields})
    template = {"ContainerSpec": {"Image": "a"}, "Networks": [{"Target": "used"}]}
    await docker("POST /services/create", {"Name": "web", "TaskTemplate": template})
    for filters, names in (
        ({"until": ["200000h"]}, None),
        ({"until": ["2001-01-01T00:00:00Z"]}, None),
        ({"until": ["1000000000"]}, None),
        ({"label": ["keep=2"]}, None),
        ({"label!": ["keep"]}, ["free"]),
        ({"until": ["0s"]}, ["kept"]),
        ({}, None),
    ):
        answer = await docker("POST /networks/prune", **filters)
        assert answer == (200, {"NetworksDeleted": names}), filters
    assert (await docker("POST /networks/prune", until=["soon"])).status == 400


async def test_a_stack_can_be_deployed_again_at_once(docker: DockerApi) -> None:
    """Its networks can be removed while its tasks still stop, and their names are free then."""
    body = {"Name": "s_default", "Driver": "overlay"}
    network = (await docker("POST /networks/create", body)).value["Id"]
    web, node = a_service("web"), a_node("n1")
    web = replace(
        web,
        spec=replace(web.spec, task=replace(web.spec.task, networks=(api.NetworkAttachmentConfig(target=network),))),
    )
    docker.put(web, node, a_task(web, 1, node))
    assert (await docker("DELETE /networks/s_default")).status == 400
    assert await docker("DELETE /services/web") == (200, None)
    assert await docker("DELETE /networks/s_default") == (204, None)
    assert (await docker("POST /networks/create", body)).status == 201


async def test_another_ingress_network(docker: DockerApi) -> None:
    """Docker's instructions remove the present one first. Here, there is none before the first Engine joins."""
    assert await docker("DELETE /networks/ingress") == (204, None)
    body = {"Name": "mine", "Driver": "overlay", "Ingress": True, "IPAM": {"Config": [{"Subnet": "10.200.0.0/16"}]}}
    assert (await docker("POST /networks/create", body)).status == 201
    assert (await docker.get("/networks/mine"))["Ingress"] is True
    assert (await docker("DELETE /networks/ingress")).status == 404
    assert await docker("DELETE /networks/mine") == (204, None)


async def test_a_verbose_network_shows_who_uses_it(docker: DockerApi) -> None:
    """`docker network inspect --verbose` is the usual way to find the address of a task."""
    network = api.Network(id=api.NetworkId("net1"), spec=api.NetworkSpec(annotations=api.Annotations("back")))
    port = api.PortConfig(target_port=80, published_port=8080)
    endpoint = api.Endpoint(ports=(port,), virtual_ips=(api.VirtualIP(network.id, "10.0.1.2/24"),))
    web, node = replace(a_service("web"), endpoint=endpoint), a_node("n1")
    attachment = api.NetworkAttachment(network=network, addresses=("10.0.1.3/24",))
    docker.put(network, web, node, a_task(web, 1, node, id="t1", networks=(attachment,)), a_task(web, 2, node, id="t2"))
    assert "Services" not in await docker.get("/networks/back")
    assert (await docker.get("/networks/back?verbose=true"))["Services"] == {
        "web": {
            "VIP": "10.0.1.2",
            "Ports": ["Target: 80, Publish: 8080"],
            "LocalLBIndex": 0,
            "Tasks": [
                {"Name": "web.1.t1", "EndpointID": "", "EndpointIP": "10.0.1.3", "Info": {"Host IP": "127.0.0.1"}}
            ],
        }
    }


async def test_services_can_use_the_network_of_the_host(docker: DockerApi) -> None:
    """The docker command looks for it among the networks of the swarm. Lists do not show it."""
    host = await docker.get("/networks/host?scope=swarm")
    assert (host["Driver"], host["Scope"]) == ("host", "swarm")
    assert (await docker("GET /networks/host")).status == 404
    assert await docker.get("/networks") == []
    template = {"ContainerSpec": {"Image": "a"}, "Networks": [{"Target": host["Id"]}]}
    assert (await docker("POST /services/create", {"Name": "web", "TaskTemplate": template})).status == 201
    assert (await docker.get("/services/web"))["Spec"]["TaskTemplate"]["Networks"] == [{"Target": "host"}]


async def test_the_swarm(docker: DockerApi) -> None:
    """Clients that send only what they change must not remove the labels in which swarmlab keeps settings."""
    swarm = await docker.get("/swarm")
    assert swarm["Spec"] == {
        "Name": "default",
        "Labels": {},
        "Orchestration": {"TaskHistoryRetentionLimit": 5},
        "Raft": {
            "SnapshotInterval": 10000,
            "KeepOldSnapshots": 0,
            "LogEntriesForSlowFollowers": 500,
            "HeartbeatTick": 1,
            "ElectionTick": 10,
        },
        "Dispatcher": {"HeartbeatPeriod": 5000000000},
        "CAConfig": {"NodeCertExpiry": 7776000000000000},
        "TaskDefaults": {},
        "EncryptionConfig": {"AutoLockManagers": False},
    }
    assert (swarm["SubnetSize"], swarm["DataPathPort"], swarm["RootRotationInProgress"]) == (24, 4789, False)
    version = swarm["Version"]["Index"]
    labelled = {"Labels": {"swarmlab.strategy": "binpack"}}
    assert await docker(f"POST /swarm/update?version={version}", labelled) == (200, None)
    version = (await docker.get("/swarm"))["Version"]["Index"]
    changed = {"Orchestration": {"TaskHistoryRetentionLimit": 2}}
    assert await docker(f"POST /swarm/update?version={version}", changed) == (200, None)
    after = await docker.get("/swarm")
    assert after["Spec"] == swarm["Spec"] | labelled | changed
    for query, body, text in (
        (f"version={version}", {}, "update out of sequence"),
        ("version=x", {}, "invalid swarm version 'x'"),
        ("version=3&rotateWorkerToken=bogus", {}, "invalid value for rotateWorkerToken: bogus"),
        (f"version={after['Version']['Index']}", {"Name": "mine"}, 'swarm spec must be named "default"'),
        (
            f"version={after['Version']['Index']}",
            {"CAConfig": {"NodeCertExpiry": 1}},
            "minimum certificate expiry time is: 1h0m0s",
        ),
    ):
        assert text in (await docker(f"POST /swarm/update?{query}", body)).value["message"]
