"""Errors of the Kubernetes client, and the sentences for refused and unanswered requests."""

import os
import ssl
from collections.abc import Mapping

import aiohttp
import msgspec

from swarmlab import api

_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
_MESSAGE_CHARACTERS = 600


class KubernetesError(api.ExecutorError):
    """A request failed. `status` is the HTTP status; 0 if there was no answer, so a write may have happened."""

    def __init__(self, message: str, *, status: int = 0, temporary: bool = False) -> None:
        super().__init__(message, temporary=temporary)
        self.status = status


class _StatusCause(msgspec.Struct):
    reason: str = ""
    message: str = ""


class _StatusDetails(msgspec.Struct):
    causes: tuple[_StatusCause, ...] = ()


class FailureStatus(msgspec.Struct):
    """Body of a refusal, and object of a watch event `ERROR`."""

    code: int = 0
    message: str = ""
    details: _StatusDetails | None = None

    @property
    def budgets(self) -> list[str]:
        """Explanations of the disruption budgets that forbid an eviction."""
        causes = self.details.causes if self.details else ()
        return [cause.message for cause in causes if cause.reason == "DisruptionBudget"]


def to_failure(status: int, body: bytes | msgspec.Raw) -> FailureStatus:
    """Decode a refusal. Other text is dropped: the page of a proxy may repeat the request's credentials."""
    try:
        found = msgspec.json.decode(body, type=FailureStatus)
    except msgspec.DecodeError:
        found = FailureStatus()
    found.code = status or found.code
    return found


def describe_request(method: str, path: str, query: Mapping[str, str]) -> str:
    """Return a request in the words of RBAC: `create pods/binding web-1 in namespace shop`."""
    parts = path.strip("/").split("/")
    rest = parts[2:] if parts[0] == "api" else parts[3:] if parts[0] == "apis" else []
    if not rest:
        return f"{method.lower()} {path}"
    where = ""
    if rest[0] == "namespaces" and len(rest) > 2:
        where, rest = f" in namespace {rest[1]}", rest[2:]
    resource = rest[0] + (f".{parts[1]}" if parts[0] == "apis" else "") + "".join(f"/{part}" for part in rest[2:])
    verb = _VERBS.get(method) or ("watch" if "watch" in query else "get" if rest[1:] else "list")
    return " ".join((verb, resource, *rest[1:2])) + where


def to_refusal(server: str, request: str, failure: FailureStatus, login_remedy: str) -> KubernetesError:
    """Return the error for an answer that is not a success."""
    status = failure.code
    message = " ".join((failure.message, *failure.budgets)).strip()[:_MESSAGE_CHARACTERS]
    if status == 401:
        text = f"the API server {server} does not accept the credentials (401); {login_remedy}"
    elif status == 403 and " cannot " in message and 'User "' in message:
        user = message.partition('User "')[2].partition('"')[0]
        if " cannot impersonate " in message:
            request = "impersonate the user of the kubeconfig's field `as`"
        text = (
            f"{user} lacks the RBAC permission to {request} (403); grant it with a role, "
            "as examples/kubernetes/swarmlab.yml does (`swarmlab demo examples` writes the file)"
        )
    elif status == 410:
        text = f"cannot {request}: the API server no longer has the changes since the last answer (410); listing again"
    elif status == 429 and not failure.budgets:
        text = f"cannot {request}: the API server {server} is overloaded (429); check its load and its flow schemas"
    elif not message:
        text = f"cannot {request}: {server} answers with status {status}; check that it is a healthy API server"
    else:
        text = f"cannot {request}: {message} ({status})"
    return KubernetesError(text, status=status, temporary=status in (401, 409, 410, 429) or status >= 500)


def to_unanswered(server: str, request: str, error: Exception, seconds: float) -> KubernetesError:
    """Return the error for a request without an answer. The library's text is not used: it may have a proxy's URL."""
    remedy = "check that it runs and that the kubeconfig has its address"
    match error:
        case aiohttp.ClientConnectorCertificateError(certificate_error=found):
            cause = f"has a certificate that is not trusted ({getattr(found, 'verify_message', 'invalid')})"
            remedy = "check `certificate-authority` and `tls-server-name` in the kubeconfig"
        case aiohttp.ClientHttpProxyError() | aiohttp.ClientProxyConnectionError():
            detail = f"status {error.status}" if isinstance(error, aiohttp.ClientHttpProxyError) else "no connection"
            cause = f"is not reached through the proxy ({detail})"
            remedy = "check `proxy-url` in the kubeconfig, or HTTPS_PROXY and NO_PROXY"
        case TimeoutError():
            cause = f"has not answered for {seconds:g}s"
            remedy = "check its load and the network"
        case aiohttp.ClientSSLError() | ssl.SSLError():
            cause = "fails the TLS handshake"
            remedy = "check `server` and the client certificate in the kubeconfig"
        case aiohttp.ClientConnectorError(os_error=found):
            reason = os.strerror(found.errno) if found.errno and found.errno > 0 else found.strerror or "no connection"
            cause = f"is not reached ({reason})"
        case _:
            cause = "closed the connection"
    return KubernetesError(f"cannot {request}: the API server {server} {cause}; {remedy}", temporary=True)
