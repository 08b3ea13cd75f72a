"""Measures `swarmlab attach` beside a large swarm: PYTHONPATH=tests python tests/attached/swarm/measure_attach.py

A server gives the answers of a recorded Engine, copied to 200 nodes and 5,000 tasks. One node is down, then it returns.
Prints the processor time of an attached process when nothing happens, the seconds until it has seen the returned node,
and those of `swarmlab rebalance plan` without an attached process.
"""

import asyncio
import copy
import json
import os
import resource
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import count, cycle
from pathlib import Path
from typing import Any

import aiohttp
from aiohttp import web
from support.waiting import until

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.studies.bench.process_usage import read_cpu_seconds

RECORDED = Path(__file__).parents[2] / "formats/docker_json" / "engine-28.5.2.json"
SWARMLAB = (sys.executable, "-m", "swarmlab")
NODES = 200
#: Tasks of each service.
REPLICAS = (*(300,) * 10, *(50,) * 40)
IDLE_SECONDS = 30
#: How often the returned node may be waited for, and how long each time.
POLLS, POLL_SECONDS = 1000, 0.02
#: This request to the server lets the node return.
RETURN = "/return"

Json = dict[str, Any]


def large_swarm() -> dict[str, Any]:
    """Return {path: answer}."""
    found = json.loads(RECORDED.read_text())
    numbers = count()

    def copies(pattern: Json, number: int, **changed: object) -> Iterator[Json]:
        for _ in range(number):
            yield copy.deepcopy(pattern) | {"ID": f"{next(numbers):025}"} | changed

    [pattern] = found["nodes"]
    nodes = list(copies(pattern, NODES, ManagerStatus=None))
    for number, node in enumerate(nodes):
        node["Description"]["Hostname"] = f"node{number}"
    nodes[0]["ManagerStatus"] = pattern["ManagerStatus"]
    nodes[-1]["Status"]["State"] = "down"
    web_service = next(service for service in found["services"] if service["Spec"]["Name"] == "web")
    running = next(
        task for task in found["tasks"]
        if task["ServiceID"] == web_service["ID"] and task["Status"]["State"] == "running"
    )  # fmt: skip
    # Mounts of the node and published ports would keep tasks where they are.
    for spec in (web_service["Spec"]["TaskTemplate"], running["Spec"]):
        del spec["ContainerSpec"]["Mounts"], spec["Placement"]["MaxReplicas"]
    web_service["Spec"]["EndpointSpec"] = {"Mode": "vip"}
    web_service["Endpoint"] = {"Spec": {"Mode": "vip"}}
    services, tasks = [], []
    places = cycle(nodes[:-1])
    for number, replicas in enumerate(REPLICAS):
        [service] = copies(web_service, 1)
        service["Spec"]["Name"] = f"web{number}"
        service["Spec"]["Mode"]["Replicated"]["Replicas"] = replicas
        services.append(service)
        for slot, task in enumerate(copies(running, replicas, ServiceID=service["ID"]), start=1):
            tasks.append(task | {"Slot": slot, "NodeID": next(places)["ID"]})
    version = {"ApiVersion": "1.51", "MinAPIVersion": "1.24"}
    kinds = {"nodes": nodes, "services": services, "tasks": tasks}
    return {name: found[name] for name in ("networks", "swarm")} | kinds | {"version": version, "configs": []}


async def serve(path: str) -> None:
    """Answer at this socket until the process ends."""
    swarm = large_swarm()
    answers = {f"/{name}": json.dumps(answer).encode() for name, answer in swarm.items()}
    returned = asyncio.Event()

    async def respond(request: web.Request) -> web.StreamResponse:
        name = f"/{request.path.split('/')[-1]}"
        if name == RETURN:
            swarm["nodes"][-1]["Status"]["State"] = "ready"
            answers["/nodes"] = json.dumps(swarm["nodes"]).encode()
            returned.set()
            return web.Response()
        if "/images/" in request.path:
            return web.json_response({"Config": {}})  # An image without volumes, which the Engine has.
        if "/configs/" in request.path:  # `attach` creates and updates one config, for its state.
            config = {"ID": "state", "Version": {"Index": 1}, "Spec": await request.json()}
            answers["/configs"] = json.dumps([config]).encode()
            return web.json_response({"ID": "state"})
        if name == "/events":
            stream = web.StreamResponse()
            await stream.prepare(request)
            await returned.wait()
            actor = {"ID": swarm["nodes"][-1]["ID"]}
            await stream.write(json.dumps({"Type": "node", "Action": "update", "Actor": actor}).encode() + b"\n")
            await asyncio.Event().wait()
        return web.Response(body=answers.get(name, b"OK"), content_type="application/json")

    application = web.Application()
    application.router.add_route("*", "/{path:.*}", respond)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.UnixSite(runner, path).start()
    await asyncio.Event().wait()


async def measure(folder: Path) -> None:
    """Print the figures."""
    engine, socket = folder / "docker.sock", folder / "control.sock"
    environment = {**os.environ, "DOCKER_HOST": f"unix://{engine}", "XDG_RUNTIME_DIR": str(folder)}
    server = await asyncio.create_subprocess_exec(sys.executable, __file__, str(engine))
    await until(engine.exists, pause=POLL_SECONDS)
    words = ("attach", "--state-dir", str(folder / "state"), "--socket", str(socket))
    attach = await asyncio.create_subprocess_exec(*SWARMLAB, *words, env=environment, stdout=asyncio.subprocess.DEVNULL)
    await until(socket.exists, pause=POLL_SECONDS)
    await asyncio.sleep(5)  # for what happens only at the start
    begin = read_cpu_seconds(attach.pid)
    await asyncio.sleep(IDLE_SECONDS)
    used = read_cpu_seconds(attach.pid) - begin
    print(f"attached, when nothing happens: {100 * used / IDLE_SECONDS:.1f} % of one processor", flush=True)
    async with Client(socket) as client:
        connector = aiohttp.UnixConnector(str(engine))
        async with aiohttp.ClientSession(connector=connector) as session, session.post(f"http://engine{RETURN}"):
            start = time.monotonic()
        for _ in range(POLLS):
            if all(node.status.state == api.NodeState.READY for node in await client.list_nodes()):
                break
            await asyncio.sleep(POLL_SECONDS)
        else:
            raise TimeoutError("the returned node is not seen")
        print(f"returned node: seen after {time.monotonic() - start:.2f} s")
    start, before = time.monotonic(), resource.getrusage(resource.RUSAGE_CHILDREN)
    words = ("rebalance", "plan", "--allow", "unpinned-image")  # The recorded services have no digests.
    plan = await asyncio.create_subprocess_exec(
        *SWARMLAB, *words, env=environment, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    out, err = await plan.communicate()
    if plan.returncode:
        raise RuntimeError(err.decode())
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    used = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    print(f"first plan: {time.monotonic() - start:.2f} s, {used:.2f} s of processor time")
    print(out.decode().splitlines()[0])
    for process in (attach, server):
        process.terminate()
        await process.wait()


if __name__ == "__main__":
    if len(sys.argv) > 1:
        asyncio.run(serve(sys.argv[1]))
    else:
        with tempfile.TemporaryDirectory() as folder:
            asyncio.run(measure(Path(folder)))
