"""HTTP to the API server: connections, timeouts, new credentials after 401, and waiting after 429."""

import asyncio
import ssl
from collections.abc import AsyncGenerator, Mapping
from dataclasses import dataclass, field
from typing import Protocol

import aiohttp

from swarmlab.edges.closing_connector import ClosingConnector
from swarmlab.edges.kubernetes.errors import (
    FailureStatus,
    KubernetesError,
    describe_request,
    to_failure,
    to_refusal,
    to_unanswered,
)

#: Requests at once, without watches and the Lease. Each has its own connection.
MAX_REQUESTS = 32
#: Limit for one attempt, and for all pauses of a request after 429.
REQUEST_SECONDS = 20.0
#: A stream is dead after this time without a byte.
SILENCE_SECONDS = 30.0

_NO_ANSWER = (aiohttp.ClientError, OSError, TimeoutError)


@dataclass(frozen=True)
class ApiEndpoint:
    """Address of an API server, and the way to it."""

    server: str
    tls: ssl.SSLContext
    tls_server_name: str | None
    #: May have a password.
    proxy: str | None = field(repr=False)
    #: Sent with each request.
    headers: tuple[tuple[str, str], ...]


class AuthorizationSource(Protocol):
    """Provides the header `Authorization`. `KubernetesCredentials` implements it, and needs the extra."""

    header: str
    remedy: str

    async def renew(self, refused: str) -> bool: ...


class ApiTransport:
    """Sends requests over a pool of connections. All failures are `KubernetesError`s."""

    def __init__(self, endpoint: ApiEndpoint, credentials: AuthorizationSource) -> None:
        self.server = endpoint.server
        self._endpoint = endpoint
        self._credentials = credentials
        self._slots = asyncio.Semaphore(MAX_REQUESTS)
        self._request_timeout = aiohttp.ClientTimeout(total=REQUEST_SECONDS)
        self._stream_timeout = aiohttp.ClientTimeout(connect=SILENCE_SECONDS, sock_read=SILENCE_SECONDS)
        self._headers = (("Accept", "application/json"), ("User-Agent", "swarmlab"), *endpoint.headers)
        self._session = aiohttp.ClientSession(
            connector=ClosingConnector(ssl=endpoint.tls, limit=0),
            cookie_jar=aiohttp.DummyCookieJar(),
            read_bufsize=2**20,
        )

    async def close(self) -> None:
        await self._session.close()

    async def request(
        self, method: str, path: str, body: bytes | None, content_type: str, query: Mapping[str, str], is_urgent: bool
    ) -> bytes:
        """Return the body of the answer. An urgent request does not wait for a free slot."""
        if not is_urgent:
            await self._slots.acquire()
        try:
            async with await self._send(method, path, body, content_type, query, self._request_timeout) as response:
                return await response.read()
        except _NO_ANSWER as error:
            raise to_unanswered(self.server, describe_request(method, path, query), error, REQUEST_SECONDS) from None
        finally:
            if not is_urgent:
                self._slots.release()

    async def stream(self, path: str, query: Mapping[str, str]) -> AsyncGenerator[bytes]:
        """Yield the bytes of a long answer as they arrive. A connection that is closed early ends it, too."""
        try:
            response = await self._send("GET", path, None, "", query, self._stream_timeout)
            try:
                while data := await response.content.readany():
                    yield data
            except aiohttp.ClientPayloadError:
                return
            finally:
                response.close()
        except _NO_ANSWER as error:
            raise to_unanswered(self.server, describe_request("GET", path, query), error, SILENCE_SECONDS) from None

    def to_error(self, method: str, path: str, query: Mapping[str, str], failure: FailureStatus) -> KubernetesError:
        """Return the error for a refusal."""
        return to_refusal(self.server, describe_request(method, path, query), failure, self._credentials.remedy)

    async def _send(
        self,
        method: str,
        path: str,
        body: bytes | None,
        content_type: str,
        query: Mapping[str, str],
        limits: aiohttp.ClientTimeout,
    ) -> aiohttp.ClientResponse:
        """Return a successful response, unread. Only 401 and 429 are repeated: the server has done nothing then."""
        can_renew, waited = True, 0.0
        while True:
            headers = list(self._headers)
            if authorization := self._credentials.header:
                headers.append(("Authorization", authorization))
            if body is not None:
                headers.append(("Content-Type", content_type))
            response = await self._session.request(
                method,
                self.server + path,
                params=query or None,
                data=body,
                headers=headers,
                timeout=limits,
                allow_redirects=False,
                proxy=self._endpoint.proxy,
                server_hostname=self._endpoint.tls_server_name,
            )
            if response.status < 300:
                return response
            async with response:
                failure = to_failure(response.status, await response.read())
            if response.status == 401 and can_renew and await self._credentials.renew(authorization):
                can_renew = False
                continue
            # A disruption budget also answers 429. That is a decision, which the caller needs at once.
            if response.status == 429 and not path.endswith("/eviction"):
                pause = response.headers.get("Retry-After", "")
                seconds = max(float(pause), 0.1) if pause.isdecimal() else 1.0
                waited += seconds
                if waited <= REQUEST_SECONDS:
                    await asyncio.sleep(seconds)
                    continue
            raise self.to_error(method, path, query, failure)
