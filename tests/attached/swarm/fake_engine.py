"""Docker Engines for tests: one that gives fixed answers, and one whose swarm is a model."""

import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import unquote

import msgspec
from aiohttp import web
from attached.swarm.swarmkit_model import ImageModel, SwarmKitModel

from swarmlab import api

#: {path: (status, answer)}
Answers = dict[str, tuple[int, object]]
MANAGER: Answers = {
    "/version": (200, {"ApiVersion": "1.41", "MinAPIVersion": "1.12"}),
    "/nodes": (200, []),
    "/services": (200, []),
    "/tasks": (200, []),
    "/networks": (200, []),
    "/configs": (200, []),
    "/swarm": (200, {"ID": "s1", "Spec": {"Name": "default"}}),
}


@asynccontextmanager
async def engine(folder: Path, paths: list[str] | None = None, **changed: tuple[int, object]) -> AsyncIterator[str]:
    """Serve the answers of a manager, except for the changed ones. Yield the address. Add requests to `paths`."""
    answers = MANAGER | {f"/{name}": answer for name, answer in changed.items()}

    async def respond(request: web.Request) -> tuple[int, object]:
        if paths is not None:
            paths.append(request.path)
        return answers[f"/{request.path.split('/')[-1]}"]

    async with _serve(folder, respond) as address:
        yield address


@asynccontextmanager
async def model_engine(folder: Path, swarm: SwarmKitModel) -> AsyncIterator[str]:
    """Serve the model as a manager, in real time. Yield the address."""

    async def respond(request: web.Request) -> tuple[int, object]:
        swarm.now = api.Instant(time.time_ns())
        while swarm.step():
            pass
        kind, *rest = request.path.removeprefix("/v1.41").split("/")[1:]
        nodes = [{**node, "Version": {"Index": 1}} for node in swarm.read_nodes()]
        match kind, rest:
            case "services", [key, "update"]:
                if int(request.query["version"]) != swarm.services[key]["Version"]["Index"]:
                    return 500, {"message": "update out of sequence"}
                swarm.write(
                    key, int(request.query["version"]), await request.json(), rolls_back="rollback" in request.query
                )
            case "nodes", [key, "update"]:
                swarm.write_node(key, await request.json())
            case "services" | "nodes", _:
                found = nodes if kind == "nodes" else [*swarm.services.values()]
                return 200, next(each for each in found if each["ID"] == rest[0]) if rest else found
            case "tasks", _:
                filters = json.loads(request.query.get("filters", "{}"))
                if "node" in filters:
                    return 200, swarm.read_on(filters["node"][0])[1]
                wanted = filters.get("service")
                return 200, swarm.tasks_of(wanted[0]) if wanted else [*swarm.tasks.values()]
            case "configs", []:
                return 200, [*swarm.configs.values()]
            case "configs", _:
                spec, version = await request.json(), int(request.query.get("version", 0))
                name = spec["Name"]
                if version != (swarm.configs[name]["Version"]["Index"] if name in swarm.configs else 0):
                    return (500, {"message": "update out of sequence"}) if version else (409, {"message": "exists"})
                swarm.configs[name] = {"ID": name, "Version": {"Index": version + 1}, "Spec": spec}
            case "images", _:
                if not swarm.images.get(unquote("/".join(rest[:-1])), ImageModel()).is_on_manager:
                    return 404, {"message": "No such image"}
                return 200, {"Config": {}}
            case _:
                return MANAGER.get(f"/{kind}", (404, {"message": "page not found"}))
        return 200, {}

    async with _serve(folder, respond) as address:
        yield address


@asynccontextmanager
async def _serve(folder: Path, answer: Callable[[web.Request], Awaitable[tuple[int, object]]]) -> AsyncIterator[str]:
    async def respond(request: web.Request) -> web.Response:
        status, body = await answer(request)
        return web.Response(status=status, body=msgspec.json.encode(body), content_type="application/json")

    application = web.Application()
    application.router.add_route("*", "/{path:.*}", respond)
    runner = web.AppRunner(application)
    await runner.setup()
    path = folder / "d.sock"
    await web.UnixSite(runner, str(path)).start()
    try:
        yield f"unix://{path}"
    finally:
        await runner.cleanup()
