"""Finds the Docker Engine as the `docker` command does: from the environment and its contexts in `~/.docker`."""

import os
import ssl
from typing import Any, NamedTuple
from urllib.parse import SplitResult, urlsplit

from docker.context import ContextAPI
from docker.errors import DockerException
from docker.tls import TLSConfig
from docker.utils import kwargs_from_env, parse_host

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.framework.tls_context import create_tls_context

DEFAULT_URL = "unix:///var/run/docker.sock"


class EngineAddress(NamedTuple):
    """Address of an Engine."""

    url: str
    #: For addresses that begin with tcp://; None: no TLS.
    tls: ssl.SSLContext | None = None

    def parse(self) -> SplitResult:
        """Return the parts, with one of the schemes http+unix, http, https and ssh. Raises ExecutorError."""
        try:
            parts = urlsplit(parse_host(self.url, tls=self.tls is not None))
        except (DockerException, ValueError) as error:
            raise api.ExecutorError(hide_logins(f"engine {self.url}: {error}")) from None
        if parts.scheme not in ("http+unix", "http", "https", "ssh"):
            raise api.ExecutorError(f"engine {hide_logins(self.url)}: wanted unix://, tcp:// or ssh://")
        return parts


def find_engine(url: str | None = None) -> EngineAddress:
    """Return the Engine at `url`, or that of the environment.

    The latter is that of DOCKER_HOST, else of the context of DOCKER_CONTEXT, else of the current context, else the one
    at the default socket. DOCKER_TLS_VERIFY and DOCKER_CERT_PATH are for addresses without a context.

    Raises:
        ExecutorError: The context or a certificate does not exist.
    """
    url = url or os.environ.get("DOCKER_HOST")
    if not url:
        context = _read_context()
        if context is not None:
            return EngineAddress(context.Host, _tls_context(context.TLSConfig))
    try:
        environment = dict(os.environ)
        if environment.get("DOCKER_TLS_VERIFY") and environment.get("DOCKER_CONFIG"):
            environment.setdefault("DOCKER_CERT_PATH", environment["DOCKER_CONFIG"])
        settings = kwargs_from_env(environment)
    except DockerException as error:
        raise api.ExecutorError(f"DOCKER_TLS_VERIFY, DOCKER_CERT_PATH: {error}") from error
    return EngineAddress(url or DEFAULT_URL, _tls_context(settings.get("tls")))


def _read_context() -> Any:
    """Return the chosen context; None for the default one."""
    name = os.environ.get("DOCKER_CONTEXT") or None
    try:
        context = ContextAPI.get_context(name)
    except Exception as error:  # The package raises no narrower class for a file that it cannot read.
        raise api.ExecutorError(f"Docker's context {name or 'in use'}: {error}") from error
    if context is None:
        raise api.ExecutorError(
            f"Docker's context {name or 'in use'} does not exist, wanted: one that 'docker context ls' shows, beside a "
            "file config.json; or set DOCKER_HOST"
        )
    return None if context is ContextAPI.DEFAULT_CONTEXT else context


def _tls_context(config: TLSConfig | None) -> ssl.SSLContext | None:
    """Return the TLS context with these files; None if there are none."""
    if config is None:
        return None
    context = create_tls_context(config.ca_cert if config.verify else None)
    if not config.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if config.cert is not None:
        context.load_cert_chain(*config.cert)
    return context
