"""A Docker Engine in memory, whose version, refusals and silences a test selects. Nothing runs in its containers.

It has the rules that differ between Engines 20.10 to 29, or that the test Engine does not reach.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from aiohttp import web

_MIB = 1 << 20
_TMPFS_OPTIONS = ("exec", "noexec", "uid", "gid", "nr_inodes", "ro", "rw")


class EngineRequest(NamedTuple):
    """A request that the Engine received, without the version in its path."""

    method: str
    path: str
    query: dict[str, str]
    credentials: str
    body: Any
    #: Version at the beginning of the path, such as "1.43"; empty without one.
    version: str = ""


class MockEngine:
    """The state of the Engine. Tests may change all attributes at any time."""

    def __init__(self, *, api: str = "1.43", min_api: str = "1.12") -> None:
        self.api = api
        self.min_api = min_api
        #: When it created its default bridge; empty: it has none.
        self.started = ""
        #: Name of the server.
        self.platform = "Docker Engine - Community"
        self.component = "Engine"
        #: {image with its tag: digests}
        self.images: dict[str, list[str]] = {}
        #: Further fields of `info`.
        self.info: dict[str, Any] = {}
        #: Answer to each pull, line by line. An `asyncio.Event` is silence until it is set.
        self.pull: Sequence[dict[str, Any] | asyncio.Event] = ({"status": "Status: Downloaded newer image"},)
        #: The first events of each stream, which does not end.
        self.events: Sequence[dict[str, Any]] = ()
        #: Body of the answer to `logs`.
        self.log = b""
        #: {first part of a path: status and message of the answer}
        self.refusals: dict[str, tuple[int, str]] = {}
        self.requests: list[EngineRequest] = []
        self.containers: dict[str, dict[str, Any]] = {}
        #: {name: the request that created it}
        self.networks: dict[str, dict[str, Any]] = {}
        #: Answer to each list of containers.
        self.listed: list[dict[str, Any]] = []

    def requested(self, path: str) -> list[EngineRequest]:
        """Return the requests for `path`."""
        return [request for request in self.requests if request.path == path]

    @asynccontextmanager
    async def on_socket(self, path: Path) -> AsyncIterator[str]:
        """Serve on a unix socket. Yields its address."""
        async with self._running() as runner:
            await web.UnixSite(runner, str(path)).start()
            yield f"unix://{path}"

    @asynccontextmanager
    async def over_tls(self, certificates: Path) -> AsyncIterator[str]:
        """Serve on a free port of 127.0.0.1, for clients with a certificate. Yields its address."""
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certificates / "ca.pem")
        context.load_cert_chain(certificates / "cert.pem", certificates / "key.pem")
        context.verify_mode = ssl.CERT_REQUIRED
        async with self._running() as runner:
            await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
            yield f"tcp://127.0.0.1:{runner.addresses[0][1]}"

    @asynccontextmanager
    async def _running(self) -> AsyncIterator[web.AppRunner]:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._answer)
        runner = web.AppRunner(app, handler_cancellation=True, shutdown_timeout=0.1)
        await runner.setup()
        try:
            yield runner
        finally:
            await runner.cleanup()

    async def _answer(self, http: web.Request) -> web.StreamResponse:
        path, version = http.path, ""
        if path == "/_ping" and http.version.minor == 0:  # Executors send these all the time.
            return _refused(*self.refusals[path]) if path in self.refusals else web.Response(text="OK")
        if path.startswith("/v1."):
            version, _, rest = path[2:].partition("/")
            if _number(version) < _number(self.min_api):
                return _refused(400, f"client version {version} is too old. Minimum is {self.min_api}")
            path = f"/{rest}"
        body = await http.read()
        request = EngineRequest(
            http.method,
            path,
            dict(http.query),
            http.headers.get("X-Registry-Auth", ""),
            msgspec.json.decode(body) if body else None,
            version,
        )
        self.requests.append(request)
        for prefix, (status, message) in self.refusals.items():
            if path.startswith(prefix):
                return _refused(status, message)
        match path.strip("/").split("/"):
            case ["version"]:
                versions = {"ApiVersion": self.api, "MinAPIVersion": self.min_api, "Version": "mock"}
                return web.json_response(
                    {"Platform": {"Name": self.platform}, "Components": [{"Name": self.component}], **versions}
                )
            case ["info"]:
                return web.json_response(_INFO | self.info)
            case ["events"]:
                return await _stream(http, [*self.events, asyncio.Event()])
            case ["images", "create"]:
                self.images.setdefault(request.query["fromImage"], ["pulled"])
                return await _stream(http, self.pull)
            case ["images", *name, "json"]:
                return self._inspect_image("/".join(name))
            case ["networks"]:
                return web.json_response(list(self.networks.values()))
            case ["networks", "create"]:
                self.networks[request.body["Name"]] = request.body | {"Id": f"id of {request.body['Name']}"}
                return web.json_response({"Id": f"id of {request.body['Name']}", "Warning": ""}, status=201)
            case ["networks", "bridge"] if self.started:
                return web.json_response({"Created": self.started})
            case ["networks", name, *_]:
                return web.Response() if name in self.networks else _refused(404, f"network {name} not found")
            case ["containers", "json"]:
                return web.json_response(self.listed)
            case ["containers", "create"]:
                return self._create(request)
            case ["containers", name, *action]:
                return self._container(http.method, name, action)
        return _refused(404, "page not found")

    def _inspect_image(self, name: str) -> web.Response:
        if name not in self.images:
            return _refused(404, f"No such image: {name}")
        return web.json_response({"Id": f"id of {name}", "RepoDigests": self.images[name]})

    def _create(self, request: EngineRequest) -> web.Response:
        if request.body["Image"] not in self.images:
            return _refused(404, f"No such image: {request.body['Image']}")
        if why := _invalid(request.body["HostConfig"]):
            return _refused(400, why)
        name = request.query["name"]
        self.containers[name] = {
            "Id": name,
            "Config": request.body,
            "State": {"Status": "created"},
            "NetworkSettings": {},
        }
        return web.json_response({"Id": name, "Warnings": []}, status=201)

    def _container(self, method: str, name: str, action: list[str]) -> web.Response:
        if name not in self.containers:
            return _refused(404, f"No such container: {name}")
        if action == ["json"]:
            return web.json_response(self.containers[name])
        if action == ["logs"]:
            return web.Response(body=self.log)
        if action == ["start"]:
            self.containers[name]["State"] = {"Status": "running", "Pid": 1}
        elif method == "DELETE":
            del self.containers[name]
        else:
            self.containers[name]["State"] = {"Status": "exited", "ExitCode": 143}
        return web.Response(status=204)


_INFO = {
    "ID": "mock",
    "Name": "mock",
    "NCPU": 4,
    "MemTotal": 8 << 30,
    "Architecture": "x86_64",
    "OSType": "linux",
    "ServerVersion": "mock",
}


def _invalid(host: dict[str, Any]) -> str:
    """Return why Engines refuse a container with that `HostConfig`, or ""."""
    if 0 < host.get("MemoryReservation", 0) < 6 * _MIB:
        return "Minimum memory reservation allowed is 6MB"
    for mount in host["Mounts"]:
        if mount["Type"] == "bind" and not Path(mount["Source"]).exists():
            return f"bind source path does not exist: {mount['Source']}"
        for option in mount.get("TmpfsOptions", {}).get("Options") or ():
            if option[0] not in _TMPFS_OPTIONS:
                return f"invalid option: {option[0]!r}"
    return ""


def _number(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


def _refused(status: int, message: str) -> web.Response:
    return web.json_response({"message": message}, status=status)


async def _stream(http: web.Request, lines: Sequence[dict[str, Any] | asyncio.Event]) -> web.StreamResponse:
    response = web.StreamResponse()
    await response.prepare(http)
    for line in lines:
        if isinstance(line, asyncio.Event):
            await line.wait()
        else:
            await response.write(msgspec.json.encode(line) + b"\n")
    return response
