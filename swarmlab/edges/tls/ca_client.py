"""Client of SwarmKit's CA and NodeCA services: join and renewal. Works with stock managers too.

1. Fetch the root certificate over an unverified connection, and compare it with the digest in the join token.
2. Send the certificate request and the token to a manager that has a certificate of that root.
3. Poll until the certificate is issued.

A renewal consists of 2 and 3, with the node's present certificate in place of the token.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any

import grpc

from swarmlab import api
from swarmlab.api.wire import codec, decode, encode
from swarmlab.api.x509_checks import check_bundle
from swarmlab.edges.grpc.errors import from_status
from swarmlab.edges.tls.compatibility import probe_manager, unverified_context
from swarmlab.edges.tls.credentials import Credentials
from swarmlab.edges.tls.security_config import CA_NAME, MANAGER_NAME, channel, client_context
from swarmlab.edges.tls.tunnel import TlsTunnel
from swarmlab.edges.tls.x509 import make_request

#: Attempts for each request, and seconds between two. SwarmKit `ca/certificates.go`.
TRIES, PAUSE_SECONDS = 5, 2.0
CALL_SECONDS = 5.0
#: First and longest pause between two polls for a certificate.
FIRST_WAIT_SECONDS, LONGEST_WAIT_SECONDS = 1.0, 30.0
#: Number of polls before the request fails.
STATUS_TRIES = 10

_PACKAGE = "/docker.swarmkit.v1."
#: Refusals of a request, which a retry would only repeat. Any other error may pass: a stock manager also responds with
#: ABORTED or UNKNOWN while its cluster elects a leader.
REFUSALS = (api.InvalidSpec, api.NotFound, api.AlreadyExists, api.Precondition, api.Forbidden, api.Unsupported)


Clock = Callable[[], api.Instant]

#: Waits between two attempts.
pause = asyncio.sleep


async def request_certificate(
    addresses: Sequence[str],
    token: str,
    *,
    now: Clock,
    availability: api.Availability = api.Availability.ACTIVE,
) -> Credentials:
    """Join a cluster: return the credentials of a new node. `addresses` are its managers (host:port).

    Raises:
        InvalidSpec: The token is malformed, belongs to another root, or is rejected.
        StateError: No manager responds.
        SwarmlabError: Another error of a manager.
    """
    parsed = api.JoinToken.parse(token)
    if parsed.fips:
        raise api.Precondition("this cluster admits only nodes in FIPS mode, which this program does not have")
    root = await fetch_root(addresses, parsed, now=now)
    return await _request(addresses, root, None, now, token=token, availability=availability)


async def renew_certificate(addresses: Sequence[str], credentials: Credentials, *, now: Clock) -> Credentials:
    """Return new credentials with a new key, for the node's present role in the cluster.

    Raises:
        Forbidden: The node was removed.
        StateError: No manager responds.
        SwarmlabError: Another error of a manager.
    """
    return await _request(addresses, credentials.root, credentials, now)


async def fetch_root(addresses: Sequence[str], token: api.JoinToken, *, now: Clock) -> bytes:
    """Return the cluster's root bundle, PEM. It must match the digest in `token`.

    Raises:
        InvalidSpec: The managers have another root than the token, or an invalid one.
        StateError: No manager responds.
    """

    async def request_from(address: str) -> bytes:
        async with unverified_channel(address) as manager:
            answer = await call(
                manager,
                address,
                "CA/GetRootCACertificate",
                api.GetRootCACertificateRequest(),
                api.GetRootCACertificateResponse,
            )
        root = answer.certificate
        if not token.matches_root(root):
            raise api.InvalidSpec(
                f"the manager at {address} has the root {api.fingerprint(root)}, "
                f"the join token names {token.fingerprint}: "
                "the token belongs to another cluster, or another server uses this address"
            )
        check_bundle(root, now())
        return root

    return await _try_managers(addresses, request_from)


async def call[V: api.Value](
    manager: grpc.aio.Channel,
    address: str,
    method: str,
    request: api.Value,
    answer: type[V],
    seconds: float | None = None,
) -> V:
    """Call a method and return its response, within `seconds` or `CALL_SECONDS`.

    Raises:
        StateError: There was no response. The request may have been executed.
        SwarmlabError: The error of the manager.
    """
    rpc = manager.unary_unary(
        f"{_PACKAGE}{method}",
        request_serializer=lambda message: message.SerializeToString(),
        response_deserializer=codec(answer).message.FromString,
    )
    try:
        return decode(answer, await rpc(encode(request), timeout=seconds or CALL_SECONDS))
    except grpc.aio.AioRpcError as error:
        known_error = from_status(error.code(), error.details() or "", error.trailing_metadata() or ())
        if known_error is not None:
            raise known_error from error
        why = "" if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED else f": {error.details()}"
        raise api.StateError(f"the manager at {address} does not answer{why}") from error


@asynccontextmanager
async def unverified_channel(address: str) -> AsyncIterator[grpc.aio.Channel]:
    """Open a channel to any server at host:port. gRPC itself has no TLS without verification."""
    async with TlsTunnel(address, unverified_context) as tunnel, tunnel.channel(CA_NAME) as manager:
        try:
            yield manager
        except api.StateError as error:
            if not tunnel.error:
                raise
            raise api.StateError(f"cannot connect to a manager at {address}: {tunnel.error}") from error


async def _request(
    addresses: Sequence[str], root: bytes, credentials: Credentials | None, now: Clock, **fields: Any
) -> Credentials:
    """Return credentials with a new key, and a certificate that one of the managers issued. `fields`: the request's."""
    csr, key = make_request()
    request = api.IssueNodeCertificateRequest(csr=csr, **fields)
    issued = Credentials(
        root,
        await _try_managers(addresses, lambda address: _request_from(address, root, credentials, request, now)),
        key,
    )
    issued.check(now())
    return issued


async def _request_from(
    address: str,
    root: bytes,
    credentials: Credentials | None,
    request: api.IssueNodeCertificateRequest,
    now: Clock,
) -> bytes:
    """Request the certificate. Use a tunnel if gRPC's own TLS rejects the manager."""
    name = CA_NAME if credentials is None else MANAGER_NAME
    try:
        async with channel(address, root, credentials, name) as manager:
            return await _poll_certificate(manager, address, request)
    except api.StateError:
        probe = await probe_manager(address, root, now())
        if probe is None or probe.is_plain:
            raise
    context = client_context(root + probe.crossed, credentials)
    async with TlsTunnel(address, lambda: context, name) as tunnel, tunnel.channel(name) as manager:
        return await _poll_certificate(manager, address, request)


async def _poll_certificate(manager: grpc.aio.Channel, address: str, request: api.IssueNodeCertificateRequest) -> bytes:
    issue = await call(manager, address, "NodeCA/IssueNodeCertificate", request, api.IssueNodeCertificateResponse)
    wait = FIRST_WAIT_SECONDS
    for _ in range(STATUS_TRIES):
        try:
            answer = await call(
                manager,
                address,
                "NodeCA/NodeCertificateStatus",
                api.NodeCertificateStatusRequest(api.NodeId(issue.node_id)),
                api.NodeCertificateStatusResponse,
            )
        except REFUSALS:
            raise
        except api.SwarmlabError:
            await pause(wait)
            wait = min(2 * wait, LONGEST_WAIT_SECONDS)
            continue
        state = answer.status.state if answer.status is not None else api.IssuanceState.UNKNOWN
        record = answer.certificate
        if record is not None and record.csr == request.csr:
            if state in (api.IssuanceState.ISSUED, api.IssuanceState.ROTATE) and record.certificate:
                return record.certificate
            if state is api.IssuanceState.FAILED and answer.status is not None:
                raise api.Precondition(f"the managers refuse to issue a certificate: {answer.status.err}")
        await pause(wait)
        wait = min(2 * wait, LONGEST_WAIT_SECONDS)
    raise api.StateError(f"the manager at {address} has not issued the certificate of node {issue.node_id} in time")


async def _try_managers[T](addresses: Sequence[str], request_from: Callable[[str], Awaitable[T]]) -> T:
    """Return the first successful response. The managers are tried in turn."""
    if not addresses:
        raise api.StateError("no address of a manager is known")
    tries = max(TRIES, len(addresses))
    for number in range(tries):
        try:
            return await request_from(addresses[number % len(addresses)])
        except REFUSALS:
            raise
        except api.SwarmlabError:
            if number == tries - 1:
                raise
            await pause(PAUSE_SECONDS)
    raise AssertionError("the last attempt returns or raises")
