"""`docker swarm init`, `join`, `leave` and `unlock`: a node of its own for each request, as with an Engine."""

from docker_node import docker_node

from swarmlab import api

NO_MANAGER = 'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to '


async def test_a_swarm_from_init_to_leave(tmp_path):
    async with docker_node(tmp_path) as (daemon, docker):
        status, answer = await docker("GET", "/services")
        assert (status, answer["message"].startswith(NO_MANAGER)) == (503, True)
        # docker-py sends few fields, and the keys may have any case.
        status, node_id = await docker("POST", "/swarm/init", {"listenAddr": "0.0.0.0:2377", "AdvertiseAddr": ""})
        assert (status, node_id) == (200, daemon.status().node_id)
        assert daemon.status().listen_addr.startswith("127.0.0.1:")  # The default of docker keeps that of the node.
        assert await docker("GET", "/services") == (200, [])
        _, info = await docker("GET", "/info")
        swarm = info["Swarm"]
        assert (swarm["LocalNodeState"], swarm["ControlAvailable"], swarm["Nodes"]) == ("active", True, 1)

        status, answer = await docker("POST", "/swarm/init", {})
        assert (status, answer["message"]) == (
            503,
            'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.',
        )
        status, answer = await docker("POST", "/swarm/leave")
        assert status == 503
        assert "Removing the last manager erases all current state of the swarm. Use `--force`" in answer["message"]
        assert await docker("POST", "/swarm/leave?force=1") == (200, "")
        assert await docker("POST", "/swarm/leave") == (503, {"message": "This node is not part of a swarm"})


async def test_join(tmp_path):
    async with docker_node(tmp_path / "m") as (manager, first), docker_node(tmp_path / "w") as (worker, second):
        await first("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1"})
        view = manager.member.manager.manager.view
        request = {
            "RemoteAddrs": [manager.status().advertise_addr],
            "JoinToken": view.cluster().root_ca.join_tokens.worker,
            "ListenAddr": "0.0.0.0:2377",
            "AdvertiseAddr": "",
            "DataPathAddr": "",
            "Availability": "active",
        }
        assert await second("POST", "/swarm/join", request) == (200, "")
        status, answer = await second("GET", "/services")
        assert (status, "Worker nodes can't be used" in answer["message"]) == (503, True)
        _, info = await second("GET", "/info")
        assert info["Swarm"] == {
            "NodeID": worker.status().node_id,
            "NodeAddr": "127.0.0.1",
            "LocalNodeState": "active",
            "ControlAvailable": False,
            "Error": "",
            "RemoteManagers": [{"NodeID": "", "Addr": manager.status().advertise_addr}],
        }


async def test_settings_of_a_new_swarm(tmp_path):
    request = {
        "AdvertiseAddr": "lo",
        "DataPathAddr": "lo",
        "DataPathPort": 4242,
        "DefaultAddrPool": ["10.9.0.0/16"],
        "SubnetSize": 26,
        "Spec": {"CAConfig": {"ForceRotate": 7}},
    }
    async with docker_node(tmp_path) as (_, docker):
        for wrong in ({"DataPathAddr": "10.1.1.1"}, {"DataPathPort": 80}):
            assert (await docker("POST", "/swarm/init", request | wrong))[0] == 400
        assert (await docker("POST", "/swarm/init", request))[0] == 200
        _, swarm = await docker("GET", "/swarm")
    assert (swarm["DataPathPort"], swarm["DefaultAddrPool"], swarm["SubnetSize"]) == (4242, ["10.9.0.0/16"], 26)
    assert (swarm["Spec"]["CAConfig"]["ForceRotate"], swarm["RootRotationInProgress"]) == (7, False)


async def test_unlock(tmp_path):
    async with docker_node(tmp_path) as (_, docker):
        await docker("POST", "/swarm/init", {"AutoLockManagers": True})
        _, answer = await docker("GET", "/swarm/unlockkey")
        key = answer["UnlockKey"]
        assert key.startswith("SWMKEY-1-")
        for given in (key, "nonsense"):
            answer = await docker("POST", "/swarm/unlock", {"UnlockKey": given})
            assert answer == (409, {"message": "swarm is not locked"})
    async with docker_node(tmp_path) as (daemon, docker):
        await daemon.wait_for_state(api.DaemonState.LOCKED)
        swarm = (await docker("GET", "/info"))[1]["Swarm"]
        assert (swarm["LocalNodeState"], swarm["NodeID"]) == ("locked", "")
        status, answer = await docker("GET", "/nodes")
        assert (status, answer["message"].split(".")[0]) == (
            503,
            "Swarm is encrypted and needs to be unlocked before it can be used",
        )
        wrong = "SWMKEY-1-" + "A" * 43
        for given, wanted in (("nonsense", 400), (wrong, 401), (key, 200)):
            assert (await docker("POST", "/swarm/unlock", {"UnlockKey": given}))[0] == wanted
        assert (await docker("GET", "/info"))[1]["Swarm"]["ControlAvailable"]
