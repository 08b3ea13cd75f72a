"""The HTTP server of the Docker API: versions, headers, errors, and what a node answers without swarm and Engine."""

import json

import pytest
from docker_node import docker_client, docker_node

from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig

VERSION = {"Api-Version": "1.50", "Ostype": "linux", "Docker-Experimental": "false"}


async def test_ping_negotiates_the_version(tmp_path):
    async with docker_node(tmp_path) as (_, docker):
        for method, body in (("HEAD", b""), ("GET", b"OK")):
            async with docker.session.request(method, "http://docker/_ping") as answer:
                assert (answer.status, await answer.read()) == (200, body)
                assert VERSION.items() <= answer.headers.items()
        assert await docker("GET", "/v1.41/_ping") == (200, "OK")
        assert (await docker("GET", "/version"))[1]["ApiVersion"] == "1.50"
        assert await docker("GET", "/v1.99/info") == (
            400,
            {"message": "client version 1.99 is too new. Maximum supported API version is 1.50"},
        )
        status, answer = await docker("GET", "/v1.11/info")
        assert (status, answer["message"].split(". ")[0]) == (400, "client version 1.11 is too old")


async def test_unknown_paths(tmp_path):
    async with docker_node(tmp_path) as (_, docker):
        for method, path in (("GET", "/nothing"), ("PUT", "/info"), ("GET", "/"), ("GET", "/v1.41")):
            assert await docker(method, path) == (404, {"message": "page not found"})


async def test_info_of_a_node_in_no_swarm(tmp_path):
    async with docker_node(tmp_path) as (_, docker):
        status, info = await docker("GET", "/v1.41/info")
    assert status == 200
    assert info["Name"] == "n1"
    assert info["Swarm"] == {
        "NodeID": "",
        "NodeAddr": "",
        "LocalNodeState": "inactive",
        "ControlAvailable": False,
        "Error": "",
        "RemoteManagers": None,
    }


async def test_a_cluster_in_one_process(tmp_path):
    """Its manager is no node. Clients that ask for the node of `/info` get a drained one, and no join tokens."""
    config = EmbeddedConfig(workers=1, executor="sim", socket=tmp_path / "s.sock")
    async with EmbeddedCluster(config) as cluster, docker_client(cluster.docker_api.path) as docker:
        _, info = await docker("GET", "/info")
        assert (info["Swarm"]["Nodes"], info["Swarm"]["ControlAvailable"]) == (1, True)
        node_id = info["Swarm"]["NodeID"]
        status, node = await docker("GET", f"/nodes/{node_id}")
        assert (status, node["ID"], node["Spec"]["Availability"], node["Status"]["State"]) == (
            200,
            node_id,
            "drain",
            "ready",
        )
        assert node["ManagerStatus"]["Leader"] is True
        assert await docker("GET", "/tasks", params={"filters": json.dumps({"node": [node_id]})}) == (200, [])
        assert (await docker("GET", "/swarm"))[1]["JoinTokens"]["Worker"].startswith("(none: this cluster runs in one")
        assert (await docker("GET", "/nodes/w1"))[0] == 200
        assert (await docker("GET", "/nodes/nothing")) == (404, {"message": "node nothing not found"})


@pytest.mark.parametrize("path", ["/containers/json", "/images/json", "/volumes"])
async def test_without_an_engine_it_says_so(tmp_path, path):
    async with docker_node(tmp_path) as (_, docker):
        status, answer = await docker("GET", path)
        assert status == 503
        assert answer["message"].startswith("this node has no Docker Engine")
        # `docker inspect` goes on to other kinds of objects only after a 404.
        for path in ("/containers/web/json", "/images/a/web/json", "/volumes/web"):
            assert (await docker("GET", path))[0] == 404
