"""Access to the metrics server: foreign web sites read nothing, and log lines need the log key."""

import hmac
import ipaddress
import socket
from functools import cache
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

#: The key in the address that `swarmlab status` shows. The page sends it as `Authorization: Bearer KEY`.
LOG_KEY = web.AppKey("log_key", str)
#: The names of the machine for containers of Docker Desktop and Podman, whose requests arrive at the loopback.
_FOR_CONTAINERS = ("host.docker.internal", "host.containers.internal")


def may_read_logs(request: web.Request) -> bool:
    """Return whether the request has the log key. Its address proves nothing: each user and task has the loopback."""
    given = request.headers.get("Authorization", "")
    return hmac.compare_digest(given.encode(errors="replace"), f"Bearer {request.app[LOG_KEY]}".encode())


def refuse_foreign_names(host: str) -> Middleware:
    """Return the middleware of a server that listens on `host`.

    A web site can give its own name the address 127.0.0.1, and then read through a user's browser what only programs of
    this machine reach. So at loopback addresses, requests must use a name of this machine.
    """

    @web.middleware
    async def check(request: web.Request, handler: Handler) -> web.StreamResponse:
        own = request.transport.get_extra_info("sockname") if request.transport is not None else None
        try:
            name = (request.url.host or "").lower()
        except ValueError:
            raise web.HTTPBadRequest(text="the header Host is not valid, wanted: NAME or NAME:PORT\n") from None
        known = name in _FOR_CONTAINERS or is_own_name(name, host)
        if own and is_loopback(own[0]) and "Host" in request.headers and not known:
            raise web.HTTPForbidden(text=f"nothing is served as {name!r}; use the address or localhost\n")
        return await handler(request)

    return check


def is_own_name(name: str, host: str) -> bool:
    """Return whether a name is an address, or one of this machine, whose server listens on `host`."""
    return is_address(name) or name.lower() in {"localhost", host.lower(), *_machine_names()}


@cache
def _machine_names() -> frozenset[str]:
    """Return the host name in lower case, as browsers send it, and the full one of `/etc/hosts`."""
    own = socket.gethostname().lower()
    try:
        text = Path("/etc/hosts").read_text(errors="replace").lower()
    except OSError:
        text = ""  # This system has no such file.
    lines = [line.partition("#")[0].split()[1:] for line in text.splitlines()]
    return frozenset({own, *(name for names in lines if own in names for name in names if name.startswith(f"{own}."))})


def is_address(name: str) -> bool:
    """Return whether a host is an IP address and no name."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def is_loopback(address: str) -> bool:
    """Return whether a host is an address of the loopback."""
    return is_address(address) and ipaddress.ip_address(address).is_loopback
