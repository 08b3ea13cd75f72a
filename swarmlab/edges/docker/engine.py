"""Client of a Docker Engine: requests, and answers that are streams. Errors are `ExecutorError`s."""

import asyncio
import contextlib
import hashlib
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any
from urllib.parse import quote

import aiohttp
import msgspec

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.control_plane.agent.exec import LogOptions
from swarmlab.edges.closing_connector import ClosingConnector
from swarmlab.edges.docker import address as addresses
from swarmlab.edges.docker import ssh
from swarmlab.edges.docker.address import EngineAddress, find_engine
from swarmlab.edges.docker.errors import EngineAbsentError, EngineUnavailableError, connection_error, rejection
from swarmlab.edges.docker.ssh import SshConnector, SshDialer
from swarmlab.edges.docker.streams import json_objects, log_messages
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.formats.docker_json import versions

#: Concurrent requests. The engine itself limits how fast containers start; the others let short requests pass while
#: starts are slow.
REQUESTS = 12
#: Timeout of a request. A start under load takes seconds, not minutes.
TIMEOUT_SECONDS = 120.0
#: Timeout to connect to the engine.
CONNECT_SECONDS = 5.0


def engine_url() -> str:
    """Return the address of the engine of the environment, without its login."""
    return hide_logins(find_engine().url)


async def check_engine(url: str | None = None, seconds: float = 30) -> EngineAddress:
    """Return the address of the engine at `url`, by default that of the environment, if it answers.

    DOCKER_HOST may name a swarmlab cluster, as in the shells of its users. Then the default socket counts.

    Raises:
        EngineAbsentError: Nobody listens there.
        ExecutorError: There may be an engine, but it does not respond or refuses the client.
    """
    engine = Engine(url)
    try:
        platform = (await engine.version(seconds)).get("Platform") or {}
    finally:
        await engine.close()
    if platform.get("Name") != versions.PLATFORM:
        return engine.address
    if url is None and engine.url != addresses.DEFAULT_URL:
        return await check_engine(addresses.DEFAULT_URL, seconds)
    raise EngineAbsentError(engine.url, "it is a swarmlab cluster")


class Engine:
    """Client of one Docker Engine.

    Args:
        address: None means the one of the environment.
        has_own_version: Use the Engine's newest version of the API, even if swarmlab does not know it. JSON that is
            sent back as it was read needs this: an Engine drops the fields of later versions.
    """

    def __init__(self, address: EngineAddress | str | None = None, *, has_own_version: bool = False) -> None:
        self._has_own_version = has_own_version
        self.address = address if isinstance(address, EngineAddress) else find_engine(address)
        #: For messages.
        self.url = hide_logins(self.address.url)
        self._session: aiohttp.ClientSession | None = None
        self._ssh: SshDialer | None = None
        self._slots = asyncio.Semaphore(REQUESTS)
        #: Version of the API in paths, such as "/v1.41"; empty: not known yet.
        self._prefix = ""
        self._is_podman = False
        self._platform: api.Platform | None = None

    @property
    def uses_ssh(self) -> bool:
        """Whether each new connection is a login."""
        return self.address.parse().scheme == "ssh"

    async def request(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: bytes | None = None
    ) -> bytes:
        """Return the body of an answer. `path` has no version: the newest that both sides have is used.

        If the request may change something, a cancelled caller still waits for its end, so that it has no effect later;
        a second cancellation ends the wait.

        Raises:
            EngineApiError: The engine rejected the request.
            EngineUnavailableError: It does not respond.
        """
        if method == "GET":
            return await self._request(method, path, query, body)
        sent = asyncio.create_task(self._request(method, path, query, body), name=f"{method} {path}")
        try:
            return await asyncio.shield(sent)
        except asyncio.CancelledError:
            try:
                await asyncio.wait([sent])
            finally:
                await cancel_and_wait(sent)
            raise

    async def get_json(self, path: str, query: Mapping[str, str] | None = None) -> Any:
        """Return the parsed answer to a GET request."""
        return msgspec.json.decode(await self.request("GET", path, query))

    async def list_json(self, path: str, **filters: Sequence[str]) -> list[dict[str, Any]]:
        """Return the objects at `path` that match these filters, stopped containers too."""
        query = {"all": "1", "filters": msgspec.json.encode(filters).decode()}
        found: list[dict[str, Any]] = await self.get_json(path, query)
        return found

    @contextlib.asynccontextmanager
    async def open(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        *,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        seconds: float | None = None,
        versioned: bool = True,
    ) -> AsyncIterator[aiohttp.StreamReader]:
        """Send a request and yield the body of its answer, which may be endless. `seconds`: timeout for all of it."""
        if versioned and not self._prefix:
            await self.api_version()
        session, base = self.connected()
        url = f"{base}{self._prefix if versioned else ''}{path}"
        timeout = aiohttp.ClientTimeout(total=seconds, sock_connect=CONNECT_SECONDS)
        try:
            async with session.request(
                method, url, params=query, data=body, headers=headers, timeout=timeout
            ) as response:
                if response.status >= 400:
                    if response.status == 400:  # Perhaps the engine was replaced, and refuses the old version.
                        self._prefix = ""
                    raise rejection(response.status, await response.read())
                yield response.content
        except (aiohttp.ClientError, OSError, TimeoutError) as error:
            self._prefix = ""
            raise connection_error(self.url, error) from error

    @contextlib.asynccontextmanager
    async def follow_events(self, filters: Mapping[str, Sequence[str]]) -> AsyncIterator[AsyncIterator[dict[str, Any]]]:
        """Yield an iterator of the events from now on, as Docker's JSON. It ends when the engine stops."""
        query = {
            # The engine subscribes a moment after it has sent its response; `since` covers that gap.
            "since": str(int(time.time()) - 1),
            "filters": msgspec.json.encode(filters).decode(),
        }
        async with self.open("GET", "/events", query) as content:
            yield json_objects(content)

    @contextlib.asynccontextmanager
    async def read_logs(
        self, kind: str, name: str, options: LogOptions
    ) -> AsyncIterator[AsyncIterator[api.LogMessage]]:
        """Yield an iterator of log lines, oldest first. Long ones come in pieces.

        Args:
            kind: "services" or "tasks", whose lines have their origin, or "containers".
            name: Its name or id.
            options: Selects lines.
        """
        selected = options.streams or (api.LogStream.LOG_STREAM_STDOUT, api.LogStream.LOG_STREAM_STDERR)
        details = kind != "containers"
        query = {
            "stdout": str(int(api.LogStream.LOG_STREAM_STDOUT in selected)),
            "stderr": str(int(api.LogStream.LOG_STREAM_STDERR in selected)),
            "follow": str(int(options.follow)),
            "timestamps": "1",
            "details": str(int(details)),
            "tail": "all" if options.tail is None else str(options.tail),
        }
        if options.since is not None:
            seconds, nanoseconds = divmod(options.since + 1, api.SECOND)  # the engine's bound is inclusive
            query["since"] = f"{seconds}.{nanoseconds:09d}"
        async with self.open("GET", f"/{kind}/{quote(name, safe='')}/logs", query) as content:
            yield log_messages(content, details=details)

    async def version(self, seconds: float = TIMEOUT_SECONDS) -> dict[str, Any]:
        """Return the engine's versions."""
        headers = {"User-Agent": versions.PLATFORM}
        async with self.open("GET", "/version", headers=headers, seconds=seconds, versioned=False) as content:
            body = await content.read()
        with contextlib.suppress(msgspec.DecodeError):
            if "ApiVersion" in (found := msgspec.json.decode(body, type=dict[str, Any])):
                return found
        raise EngineUnavailableError(self.url, "its answer to /version is not that of a Docker Engine")

    async def ping(self) -> None:
        """Check that the engine answers on a new connection. Raises `EngineUnavailableError`.

        An engine that shuts down closes its socket first. It may serve open connections while it stops its containers.
        """
        try:
            async with asyncio.timeout(ssh.CONNECT_SECONDS if self.uses_ssh else CONNECT_SECONDS):
                reader, writer = await self.dial()
                with contextlib.closing(writer):
                    writer.write(b"GET /_ping HTTP/1.0\r\nHost: engine\r\n\r\n")
                    status = (await reader.readuntil(b"\n")).partition(b" ")[2][:3]
        except (OSError, EOFError, asyncio.LimitOverrunError) as error:
            raise connection_error(self.url, error) from error
        if status in (b"502", b"503", b"504"):
            raise EngineUnavailableError(self.url, f"its proxy answers with HTTP status {status.decode()}")

    async def api_version(self) -> tuple[int, int]:
        """Return the version of the API that its requests use."""
        if not self._prefix:
            offered = await self.version()
            self._is_podman = any(one.get("Name") == "Podman Engine" for one in offered.get("Components") or ())
            wanted = versions.parse_version(offered["ApiVersion"]) if self._has_own_version else versions.NEWEST
            self._prefix = f"/v{versions.format_version(versions.choose_version(wanted, offered))}"
        return versions.parse_version(self._prefix.removeprefix("/v"))

    async def is_podman(self) -> bool:
        """Return whether it is Podman that serves Docker's API."""
        await self.api_version()
        return self._is_podman

    async def info(self) -> dict[str, Any]:
        """Return the engine's description of itself and its machine."""
        info: dict[str, Any] = await self.get_json("/info")
        if self._is_podman:  # Each of its answers has a new random id. Each user of a machine has another storage.
            info["ID"] = hashlib.sha256(f"{info['Name']}:{info.get('DockerRootDir')}".encode()).hexdigest()
        self._platform = api.Platform(architecture=info["Architecture"], os=info["OSType"])
        return info

    async def platform(self) -> api.Platform:
        """Return the engine's platform, which is requested once."""
        if self._platform is None:
            await self.info()
        assert self._platform is not None
        return self._platform

    async def close(self) -> None:
        """Close all connections to the engine. A second call does nothing."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()
        if self._ssh is not None:
            await self._ssh.close()

    async def dial(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Return a new connection without a protocol."""
        parts = self.address.parse()
        if parts.scheme == "http+unix":
            return await asyncio.open_unix_connection(parts.path)
        if parts.scheme == "ssh":
            self.connected()
            assert self._ssh is not None
            return await asyncio.open_connection(sock=await self._ssh.dial())
        return await asyncio.open_connection(parts.hostname, parts.port, ssl=self.address.tls)

    def connected(self) -> tuple[aiohttp.ClientSession, str]:
        """Return the session, and the beginning of the URLs for its requests."""
        parts = self.address.parse()
        base = f"{parts.scheme}://{parts.netloc}" if parts.scheme in ("http", "https") else "http://engine"
        if self._session is None:
            connector: aiohttp.BaseConnector
            if parts.scheme == "http+unix":
                connector = aiohttp.UnixConnector(parts.path, limit=0)
            elif parts.scheme == "ssh":
                self._ssh = SshDialer(parts)
                connector = SshConnector(self._ssh)
            else:
                connector = ClosingConnector(limit=0, ssl=self.address.tls or True)
            self._session = aiohttp.ClientSession(connector=connector)
        return self._session, base

    async def _request(self, method: str, path: str, query: Mapping[str, str] | None, body: bytes | None) -> bytes:
        headers = {"Content-Type": "application/json"} if body is not None else None
        async with (
            self._slots,
            self.open(method, path, query, body=body, headers=headers, seconds=TIMEOUT_SECONDS) as content,
        ):
            return await content.read()
