"""Credentials of `docker login` for the nodes that pull the image of a service (`--with-registry-auth`)."""

from functools import cache

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.output.formats import print_line
from swarmlab.formats.notation.errors import InvalidInput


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
    from docker import auth, errors

    try:
        found = auth.load_config().resolve_authconfig(registry) or {}
    except (errors.DockerException, ValueError, OSError) as error:
        raise InvalidInput(f"--with-registry-auth: the credentials of docker login cannot be read: {error}") from error
    fields = {name.lower(): value for name, value in found.items() if value}
    if not fields.keys() & {"password", "identitytoken"}:
        print_line(f"Warning: no credentials for {registry}; store them with: docker login {registry}", error=True)
        return ""
    return str(auth.encode_header({"serveraddress": registry, **fields}).decode())
