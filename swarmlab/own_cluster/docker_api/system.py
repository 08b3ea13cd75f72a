"""Answers about the server itself: /version and /info."""

import os
import platform
from datetime import UTC, datetime
from functools import cache
from importlib.metadata import version
from typing import Any

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.network_address import split_address
from swarmlab.formats.docker_json import LOCAL_STATES, cluster_to_json
from swarmlab.formats.docker_json.versions import PLATFORM, format_version
from swarmlab.framework.process.resources import count_processors
from swarmlab.own_cluster.docker_api.answers import DockerAnswer
from swarmlab.own_cluster.docker_api.engine import MIN_API_VERSION, NO_ENGINE
from swarmlab.own_cluster.docker_api.errors import to_answer
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable

_TWO_MANAGERS = "the swarm has two managers, so it stops working if one of them fails: add a third one, or demote one"


@cache
def server_version() -> str:
    """Return the version of swarmlab."""
    return version("swarmlab")


async def get_info(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return the state of the node and its swarm, beginning with the answer of its Engine, if there is one."""
    engine = {**_machine(), "Warnings": [NO_ENGINE]}
    if await request.engine.is_present():
        engine = await request.engine.request("GET", "/info", request.version)
    status = await client.node_process()
    swarm, warnings = await _swarm(client, status)
    return DockerAnswer(
        value={
            **engine,
            "ID": status.node_id,
            "Name": status.hostname,
            "ServerVersion": server_version(),
            "SystemTime": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}",
            "Swarm": swarm,
            "Warnings": [*(engine.get("Warnings") or ()), *warnings] or None,
        }
    )


async def get_version(_: Client, request: DockerRequest) -> DockerAnswer:
    """Return the versions of the server and of its API."""
    # swarmlab looks for an Engine, perhaps for this server. A request to the Engine might then come here again.
    if request.http.headers.get("User-Agent") != PLATFORM:
        await request.engine.negotiate()
    newest = format_version(request.engine.newest_version)
    details = {
        "ApiVersion": newest,
        "MinAPIVersion": format_version(MIN_API_VERSION),
        "GitCommit": "",
        "GoVersion": f"none (Python {platform.python_version()})",
        "Os": "linux",
        "Arch": _go_architecture(),
        "KernelVersion": platform.release(),
        "BuildTime": "",
    }
    engine = {"Name": "Engine", "Version": server_version(), "Details": {**details, "Experimental": "false"}}
    return DockerAnswer(
        value={"Platform": {"Name": PLATFORM}, "Components": [engine], "Version": server_version(), **details}
    )


async def _swarm(client: Client, status: api.DaemonStatus) -> tuple[dict[str, Any], list[str]]:
    """Return the state of the node's swarm, and warnings."""
    is_manager = status.state is api.DaemonState.ACTIVE and status.role is api.NodeRole.MANAGER
    swarm: dict[str, Any] = {
        "NodeID": "" if status.state is api.DaemonState.LOCKED else status.node_id,
        "NodeAddr": split_address(status.advertise_addr)[0],
        "LocalNodeState": LOCAL_STATES[status.state],
        "ControlAvailable": is_manager,
        "Error": status.error,
        "RemoteManagers": [{"NodeID": "", "Addr": address} for address in status.managers] or None,
    }
    if not is_manager:
        return swarm, []
    try:
        nodes, clusters = await client.list_nodes(), await client.list_clusters()
    except api.SwarmlabError as error:
        return swarm | {"Error": to_answer(error).value["message"]}, []
    managers = [node for node in nodes if node.manager_status is not None]
    swarm |= {
        # The only manager of a cluster in one process is no node.
        "Nodes": len(nodes),
        "Managers": len(managers) or 1,
    }
    if managers:
        swarm["RemoteManagers"] = [
            {"NodeID": node.id, "Addr": node.manager_status.addr} for node in managers if node.manager_status
        ]
    if clusters:
        swarm["Cluster"] = cluster_to_json(clusters[0])
    return swarm, [_TWO_MANAGERS] if len(managers) == 2 else []


def _machine() -> dict[str, Any]:
    """Return the facts of a node without an Engine, with all fields that clients read."""
    commit = {"ID": "", "Expected": ""}
    return {
        "Containers": 0,
        "ContainersRunning": 0,
        "ContainersPaused": 0,
        "ContainersStopped": 0,
        "Images": 0,
        "Driver": "",
        "DriverStatus": [],
        "Plugins": {"Volume": [], "Network": [], "Authorization": None, "Log": []},
        **dict.fromkeys(("MemoryLimit", "SwapLimit", "CpuCfsPeriod", "CpuCfsQuota", "CPUShares", "CPUSet"), True),
        **dict.fromkeys(("PidsLimit", "IPv4Forwarding", "BridgeNfIptables", "BridgeNfIp6tables"), True),
        "Debug": False,
        "NFd": 0,
        "NGoroutines": 0,
        "NEventsListener": 0,
        "LoggingDriver": "",
        "CgroupDriver": "",
        "KernelVersion": platform.release(),
        "OperatingSystem": _operating_system(),
        "OSVersion": "",
        "OSType": "linux",
        "Architecture": platform.machine(),
        "IndexServerAddress": "",
        "RegistryConfig": {"InsecureRegistryCIDRs": [], "IndexConfigs": {}, "Mirrors": []},
        "NCPU": count_processors(),
        "MemTotal": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        "GenericResources": None,
        "DockerRootDir": "",
        "HttpProxy": "",
        "HttpsProxy": "",
        "NoProxy": "",
        "Labels": [],
        "ExperimentalBuild": False,
        "Runtimes": {},
        "DefaultRuntime": "",
        "LiveRestoreEnabled": False,
        "Isolation": "",
        "InitBinary": "",
        **dict.fromkeys(("ContainerdCommit", "RuncCommit", "InitCommit"), commit),
        "SecurityOptions": [],
    }


def _operating_system() -> str:
    try:
        return platform.freedesktop_os_release()["PRETTY_NAME"]
    except OSError, KeyError:
        return platform.system()


def _go_architecture() -> str:
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())


HANDLERS: HandlerTable = {("GET", "/version"): get_version, ("GET", "/info"): get_info}
