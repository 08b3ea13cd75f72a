"""Digests in Docker's API: a client requests that of a tag, and then sends the service on the same connection.

If that request fails, the docker command goes on with the tag, and nodes run their old copies of it. So the update of a
service with a digest is refused then.
"""

from functools import partial

from swarmlab import api
from swarmlab.api import images
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.digests import read_distribution, wait_for_registry
from swarmlab.own_cluster.docker_api.requests import DockerRequest


async def inspect_distribution(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return the digest and the platforms of an image. Wait longer if a service has a digest of its repository."""
    image = request.parameters["name"]
    call = partial(
        read_distribution, request.engine, images.DigestRequest(image, request.registry_auth), request.version
    )
    request.digest_failures.clear()
    try:
        return DockerAnswer(value=await wait_for_registry(call, is_required=await _has_pinned_service(client, image)))
    except DockerError as error:
        request.digest_failures[images.familiar_image(image)] = str(error)
        raise


def require_digest(request: DockerRequest, spec: api.ServiceSpec, stored: api.ServiceSpec | None) -> None:
    """Raise `DockerError` if a service would lose its digest because the client's last request for one has failed."""
    image = images.familiar_image(_image_of(spec))
    failure = request.digest_failures.pop(image, None)
    if failure is None or stored is None or images.is_pinned(image) or "@" not in _image_of(stored):
        return
    raise DockerError(
        503,
        f"service {spec.annotations.name} was not changed: no digest for {image}: {failure}; "
        "to do without, use 'service update --no-resolve-image' or 'stack deploy --resolve-image never'",
    )


async def _has_pinned_service(client: Client, image: str) -> bool:
    try:
        services = await client.list_services()
    except api.SwarmlabError:  # This node is no manager, or none leads. So no update can follow.
        return False
    pinned = {_image_of(service.spec) for service in services if "@" in _image_of(service.spec)}
    return _repository_of(image) in map(_repository_of, pinned)


def _repository_of(image: str) -> str:
    return images.familiar_image(images.without_digest(image)).rpartition(":")[0]


def _image_of(spec: api.ServiceSpec) -> str:
    return spec.task.container.image if spec.task.container is not None else ""
