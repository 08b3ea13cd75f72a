"""Reads the configuration of an image from its registry, without its layers. The calls block.

ORAS handles the authentication. Its own requests are not used: they have no timeout, and retry for two minutes.
"""

import hashlib
import logging
import os
import re
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_network
from pathlib import Path
from socket import gethostbyname
from typing import Any
from urllib.parse import urlsplit

import docker.auth
import docker.errors
import msgspec
import requests
from oras.auth import get_auth_backend
from oras.auth.utils import parse_auth_header
from requests.adapters import HTTPAdapter

from swarmlab import api
from swarmlab.api.images import DOCKER_HUB, familiar_image
from swarmlab.edges.directories import find_cache
from swarmlab.edges.docker.logins import read_login
from swarmlab.formats.docker_json.tasks import image_facts_from_json
from swarmlab.framework.tls_context import create_tls_context
from swarmlab.scheduling.facts.constraint import ARCHITECTURES

TIMEOUT_SECONDS = 5.0
#: Bounds of the back-off. Docker Hub counts pulls over six hours.
_MIN_BACKOFF_SECONDS, _MAX_BACKOFF_SECONDS = 60, 6 * 3600
#: The size up to which registries must accept a manifest.
_MAX_BYTES = 4 * 2**20
_HUB_HOST = "registry-1.docker.io"
_CERTIFICATES = Path("/etc/docker/certs.d")
_ACCEPT = (
    "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, "
    "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"
)
# It would print a refused login, which `read_image_facts` raises.
logging.getLogger("oras.logger").addHandler(logging.NullHandler())


class _Descriptor(msgspec.Struct):
    digest: str
    platform: dict[str, Any] = {}


class _ImageDocument(msgspec.Struct):
    """An index has `manifests`, and a manifest has `config`."""

    manifests: list[_Descriptor] = []
    config: _Descriptor | None = None


class RegistryBackoff:
    """What the lookups at one registry skip after a failure. Times are those of `time.monotonic`."""

    def __init__(self) -> None:
        #: No request is sent before this time.
        self.requests_at = 0.0
        #: The credential helper is not run before this time, because of this error.
        self.helper_at, self.helper_error = 0.0, ""

    def on_rate_limit(self, retry_after: str) -> None:
        """Begin the back-off after HTTP 429 with this header."""
        seconds = int(retry_after) if retry_after.isdecimal() else 0
        self.requests_at = time.monotonic() + min(max(seconds, _MIN_BACKOFF_SECONDS), _MAX_BACKOFF_SECONDS)

    def check(self) -> None:
        """Raise `ExecutorError` while no request may be sent."""
        if time.monotonic() < self.requests_at:
            raise api.ExecutorError("the rate limit of its registry is exceeded (HTTP status 429)")


class _RegistryAdapter(HTTPAdapter):
    """Verifies certificates as Docker does: by the authorities of the system, and those that a request names."""

    def __init__(self) -> None:
        super().__init__()
        # urllib3 adds the authorities of each request to the context, so two registries must not share one.
        self._tls = create_tls_context()
        self._tls.hostname_checks_common_name = False  # As in the context of urllib3.

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        host, options = super().build_connection_pool_key_attributes(request, verify, cert)
        return host, {**options, "ssl_context": self._tls}

    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        if urlsplit(proxy).scheme == "https":
            options["proxy_ssl_context"] = self._tls
        return super().proxy_manager_for(proxy, **options)

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        super().cert_verify(conn, url, verify, cert)
        if conn.proxy is not None:
            # urllib3 adds the request's authorities only after the proxy's handshake, and then reports an invalid file.
            with suppress(OSError):
                self._tls.load_verify_locations(conn.ca_certs, conn.ca_cert_dir)


class _RegistrySession(requests.Session):
    """Has a timeout, trusts the usual authorities beside a registry's own, and never uses ~/.netrc."""

    def __init__(self, backoff: RegistryBackoff) -> None:
        super().__init__()
        self.backoff = backoff
        self.auth = lambda request: request
        self.mount("https://", _RegistryAdapter())

    def rebuild_auth(self, prepared_request: requests.PreparedRequest, response: requests.Response) -> None:
        if urlsplit(prepared_request.url or "")[:2] != urlsplit(response.url)[:2]:
            prepared_request.headers.pop("Authorization", None)

    def send(self, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        self.backoff.check()
        response = self._send_verified(request, **options)
        if response.status_code == 429:
            response.close()
            self.backoff.on_rate_limit(response.headers.get("Retry-After", ""))
            self.backoff.check()
        return response

    def _send_verified(self, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        options["timeout"] = TIMEOUT_SECONDS
        if isinstance(options.get("verify"), str):
            with suppress(requests.exceptions.SSLError):
                return super().send(request, **options)
        return super().send(request, **{**options, "verify": True})


def read_image_facts(
    image: str, platforms: Collection[api.Platform], engine_settings: Mapping[str, Any], backoff: RegistryBackoff
) -> api.ImageFacts:
    """Return the facts of an image, with the volumes that it declares for nodes of these platforms.

    `engine_settings` is the `RegistryConfig` of an Engine, which names the insecure registries.

    Raises:
        ExecutorError: The image cannot be read. It is temporary if the registry is unreachable.
    """
    try:
        tagged, _, digest = image.partition("@")
        name, _, tag = familiar_image(tagged).rpartition(":")
        with _RegistrySession(backoff) as session:
            return _ImageRepository(session, name, engine_settings).read_facts(digest or tag, platforms)
    except (requests.ConnectionError, requests.Timeout) as error:
        # The text of the error may have a signed URL.
        raise api.ExecutorError(f"its registry is unreachable ({type(error).__name__})", temporary=True) from error
    except (OSError, ValueError, AttributeError, TypeError, msgspec.DecodeError) as error:
        raise api.ExecutorError(f"the response of its registry is invalid ({type(error).__name__})") from error
    except docker.errors.DockerException as error:
        raise api.ExecutorError(f"its name cannot be read: {error}") from error


class _ImageRepository:
    """One repository. It has its own session and token, so neither reaches another registry."""

    def __init__(self, session: _RegistrySession, name: str, engine_settings: Mapping[str, Any]) -> None:
        self._session, self._engine_settings = session, engine_settings
        self._registry, path = docker.auth.resolve_repository_name(name)
        is_hub = self._registry == DOCKER_HUB
        prefix = "library/" if is_hub and "/" not in path else ""
        self._url = f"https://{_HUB_HOST if is_hub else self._registry}/v2/{prefix}{path}"
        self._headers = {"Accept": _ACCEPT}
        authority = _CERTIFICATES / self._registry / "ca.crt"
        self._verify: str | bool = str(authority) if os.access(authority, os.R_OK) else True

    def read_facts(self, reference: str, platforms: Collection[api.Platform]) -> api.ImageFacts:
        if ":" not in reference:  # A tag. Docker Hub does not count HEAD as a pull.
            with self._request("HEAD", f"manifests/{reference}") as response:
                reference = response.headers.get("Docker-Content-Digest", reference)
        top = self._read_manifest(reference)
        digests = {digest for platform in platforms for digest in _select_manifests(top.manifests, platform)}
        manifests = [self._read_manifest(digest) for digest in sorted(digests)] or [top]
        configs = [self._read("blobs", each.config.digest) for each in manifests if each.config is not None]
        if len(configs) < len(manifests):
            names = sorted(f"{each.os}/{each.architecture}" for each in platforms)
            raise api.ExecutorError(f"its registry has no image for {', '.join(names)}")
        found = [image_facts_from_json({"Config": msgspec.json.decode(each).get("config")}) for each in configs]
        volumes = {path for facts in found for path in facts.volumes}
        return api.ImageFacts(tuple(sorted(volumes)), all(facts.has_health_check for facts in found))

    def _read_manifest(self, reference: str) -> _ImageDocument:
        return msgspec.json.decode(self._read("manifests", reference), type=_ImageDocument)

    def _read(self, kind: str, reference: str) -> bytes:
        """Return a document. It is cached by its digest, since the rate limit of a registry also applies to nodes."""
        with suppress(OSError, RuntimeError):  # Not cached, or there is no home directory.
            if _to_digest(cached := _cache_file(reference).read_bytes()) == reference:
                return cached
        data = b""
        with self._request("GET", f"{kind}/{reference}") as response:
            for chunk in response.iter_content(2**16):
                if len(data := data + chunk) > _MAX_BYTES:
                    raise api.ExecutorError(f"its registry sends more than {_MAX_BYTES} bytes for {reference}")
        if ":" in reference and _to_digest(data) != reference:
            raise api.ExecutorError(f"its registry sends {_to_digest(data)}, wanted: {reference}")
        with suppress(OSError, RuntimeError):  # It is then requested again.
            file = _cache_file(reference)
            file.parent.mkdir(0o700, parents=True, exist_ok=True)
            file.write_bytes(data)
        return data

    def _request(self, method: str, path: str) -> requests.Response:
        def send() -> requests.Response:
            url = f"{self._url}/{path}"
            return self._session.request(method, url, headers=self._headers, verify=self._verify, stream=True)

        try:
            response = send()
        except requests.ConnectionError as error:
            if "CERTIFICATE_VERIFY_FAILED" in str(error):
                raise self._to_certificate_error(error) from error
            if "Authorization" in self._headers or not self._is_insecure():
                raise
            self._url = self._url.replace("https:", "http:", 1)
            response = send()
        if response.status_code == 401 and self._is_own(response):
            with response:
                self._authenticate(response)
            response = send()
        if response.status_code == 401 and not self._is_own(response):
            response = self._repeat_anonymously(method, response)
        if response.status_code != 200:
            response.close()
            raise api.ExecutorError(self._describe_failure(response))
        return response

    def _to_certificate_error(self, error: requests.ConnectionError) -> api.ExecutorError:
        assert error.request is not None
        host = urlsplit(str(error.request.url)).hostname  # It may be the target of a redirect.
        reason = str(error).partition("certificate verify failed: ")[2].partition(" (_ssl")[0]
        remedy = f"if it is self-signed, save it as {_CERTIFICATES / self._registry / 'ca.crt'}"
        return api.ExecutorError(f"the TLS certificate of {host} is not trusted ({reason}); {remedy}", temporary=True)

    def _is_own(self, response: requests.Response) -> bool:
        """Return whether the response is from the registry, and not from the target of a redirect."""
        return urlsplit(response.url)[:2] == urlsplit(self._url)[:2]

    def _describe_failure(self, response: requests.Response) -> str:
        text = f"responds with HTTP status {response.status_code}"
        if not self._is_own(response):
            return f"its registry redirects to {urlsplit(response.url).hostname}, which {text}"
        if response.status_code not in (401, 403):
            return f"its registry {text}"
        remedy = self._session.backoff.helper_error or f"try 'docker login {self._registry}'"
        return f"its registry {text}; {remedy}"

    def _repeat_anonymously(self, method: str, refusal: requests.Response) -> requests.Response:
        """Repeat a redirected request with an anonymous token of its target."""
        if not refusal.headers.get("WWW-Authenticate", "").lower().startswith("bearer"):
            return refusal
        with refusal:
            backend = get_auth_backend("token", self._session, tls_verify=self._verify)
            headers, _ = backend.authenticate_request(refusal, {"Accept": _ACCEPT})
        return self._session.request(method, refusal.url, headers=headers, verify=self._verify, stream=True)

    def _read_login(self) -> dict[str, str]:
        """Return the credentials of `docker login`; none if their helper fails, since a public image needs none."""
        backoff = self._session.backoff
        if time.monotonic() < backoff.helper_at:
            return {}
        try:
            login = read_login(self._registry, TIMEOUT_SECONDS)
        except api.ExecutorError as error:
            backoff.helper_at, backoff.helper_error = time.monotonic() + _MIN_BACKOFF_SECONDS, str(error)
            return {}
        backoff.helper_error = ""
        return login

    def _authenticate(self, refusal: requests.Response) -> None:
        """Set the header for the challenge. Only this registry and its token service get its credentials."""
        challenge = refusal.headers.get("WWW-Authenticate", "")
        is_basic, own = challenge.lower().startswith("basic"), urlsplit(self._url)
        receiver = own if is_basic else urlsplit(parse_auth_header(challenge).realm or "")
        # Without TLS, anybody on the way could have named the token service.
        is_trusted = receiver.scheme == "https" if own.scheme == "https" else receiver.hostname == own.hostname
        login = self._read_login() if is_trusted else {}
        backend = get_auth_backend("basic" if is_basic else "token", self._session, tls_verify=self._verify)
        if login.get("password"):
            backend.set_basic_auth(login.get("username", ""), login["password"])
        elif is_basic:  # The backend would send $ORAS_PASS to any registry.
            return
        self._headers, _ = backend.authenticate_request(refusal, self._headers)

    def _is_insecure(self) -> bool:
        """Return whether the Engine would use this registry without TLS."""
        if (index := (self._engine_settings.get("IndexConfigs") or {}).get(self._registry)) is not None:
            return not index.get("Secure", True)
        try:
            address = ip_address(gethostbyname(urlsplit(self._url).hostname or ""))
        except OSError:
            return False
        networks = self._engine_settings.get("InsecureRegistryCIDRs") or ()
        return address.is_loopback or any(address in ip_network(each, strict=False) for each in networks)


def _select_manifests(index: Sequence[_Descriptor], node: api.Platform) -> list[str]:
    """Return the digests that a node may pull. Windows has several, since a node does not report its build."""
    architecture, variants = _to_image_architecture(node.architecture)
    by_variant: dict[str, list[str]] = {}
    for each in index:
        if (each.platform.get("os", node.os), each.platform.get("architecture")) == (node.os, architecture):
            by_variant.setdefault(each.platform.get("variant", ""), []).append(each.digest)
    for variant in variants:
        if variant in by_variant:
            return by_variant[variant]
    # Only 32-bit ARM nodes report their variant, so others may run any.
    return [] if architecture == "arm" else [digest for digests in by_variant.values() for digest in digests]


def _to_image_architecture(machine: str) -> tuple[str, list[str]]:
    """Return the architecture of images for a node's `uname -m`, and their variants, the preferred one first."""
    if arm := re.fullmatch(r"arm(?:v(\d)\w*)?", machine):
        versions = range(int(arm[1] or 7), 4, -1)
        return "arm", [*(f"v{version}" for version in versions), ""]
    return ARCHITECTURES.get(machine, machine), ["", "v1", "v8"]


def _to_digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def _cache_file(reference: str) -> Path:
    # The reference may come from a registry, so it is no safe file name.
    name = hashlib.sha256(reference.encode()).hexdigest()
    return find_cache() / "images" / name
