"""Credentials of `docker login` for the nodes that pull the image of a service (`--with-registry-auth`)."""

from functools import cache

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.output.formats import print_line
from swarmlab.formats.notation.errors import InvalidInput

#: A credential helper may prompt for a passphrase.
_HELPER_SECONDS = 120.0


def with_registry_credentials(spec: api.ServiceSpec) -> api.ServiceSpec:
    """Return `spec` with the credentials for the registry of its image. Without any, print a warning."""
    from docker.auth import resolve_repository_name  # slow to import

    container = spec.task.container
    if container is None or not container.image:
        return spec
    credentials = _read_credentials(resolve_repository_name(container.image)[0])
    if not credentials:
        return spec
    container = replace(container, pull_options=api.PullOptions(registry_auth=credentials))
    return replace(spec, task=replace(spec.task, container=container))


@cache
def _read_credentials(registry: str) -> str:
    """Return the credentials as Engines take them in the header `X-Registry-Auth`. Without any, warn and return ""."""
    from docker import auth

    from swarmlab.edges.docker.logins import read_login

    try:
        fields = read_login(registry, _HELPER_SECONDS)
    except api.ExecutorError as error:
        raise InvalidInput(f"--with-registry-auth: the credentials of docker login cannot be read: {error}") from error
    if not fields.keys() & {"password", "identitytoken"}:
        print_line(f"Warning: no credentials for {registry}; store them with: docker login {registry}", error=True)
        return ""
    return str(auth.encode_header({"serveraddress": registry, **fields}).decode())
