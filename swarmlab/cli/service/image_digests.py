"""Adds digests to the images of services, so that every later task runs the version that was deployed."""

import os
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import images
from swarmlab.api.validation import check_image
from swarmlab.cli.connection.client import Client
from swarmlab.cli.output.formats import print_line
from swarmlab.formats.compose.docker_form import IMAGE_LABEL, docker_form, keep_equal_parts

#: Pull policies that request the newest image of a tag, or the node's own.
_BY_TAG = ("always", "never")


def image_in(spec: api.ServiceSpec) -> str:
    """Return the whole reference of the service's image; empty without a container."""
    return spec.task.container.image if spec.task.container is not None else ""


async def with_digest(client: Client, spec: api.ServiceSpec) -> api.ServiceSpec:
    """Return `spec` with the present digest of its image, unless the tag stays."""
    return spec if images.is_pinned(image_in(spec)) else (await _resolve_images(client, [spec]))[0]


async def to_deployed_specs(
    client: Client, wanted: Sequence[api.ServiceSpec], present: Mapping[str, api.Service], resolve: str | None
) -> list[api.ServiceSpec]:
    """Return the specs to store for those of a stack file. `resolve` is the value of --resolve-image."""
    specs, unresolved = {}, []
    for spec in wanted:
        name, image = spec.annotations.name, image_in(spec)
        old = present[name].spec if name in present else None
        specs[name] = new = docker_form(spec) if old is None else keep_equal_parts(spec, old)
        if images.is_pinned(image):
            continue
        if old is not None and _pull_label(new) in _BY_TAG and _pull_label(new) != _pull_label(old):
            specs[name] = _with_image(new, images.without_digest(image_in(new)))
        elif resolve != "never" and (old is None or _needs_digest(new, old, resolve)):
            unresolved.append(new)
    specs |= {spec.annotations.name: spec for spec in await _resolve_images(client, unresolved)}
    return list(specs.values())


def with_pull_policy(spec: api.ServiceSpec, old: api.ServiceSpec) -> api.ServiceSpec:
    """Return an updated spec without the digest that `stack deploy` has added, if its pull policy became `always`.

    Any other digest may be the user's own, so it stays, with a warning.
    """
    tag = images.without_digest(image_in(spec))
    if _pull_label(spec) != "always" or _pull_label(old) == "always" or tag == image_in(spec):
        return spec
    if images.familiar_image(spec.annotations.labels.get(IMAGE_LABEL, "")) == tag:
        return _with_image(spec, tag)
    print_line(f"Warning: the image has a digest, so no newer one is pulled; add --image {tag}", error=True)
    return spec


def _needs_digest(new: api.ServiceSpec, old: api.ServiceSpec, resolve: str | None) -> bool:
    """Return whether a deployment resolves the image of an existing service."""
    wanted, stored = new.task.container, old.task.container
    if wanted is None or stored is None or wanted.image != stored.image:
        return True
    # A first digest replaces all tasks, so it waits for a change that does so anyway.
    has_changed = replace(wanted, pull_options=stored.pull_options) != stored
    return resolve != "changed" and (images.is_pinned(stored.image) or has_changed)


async def _resolve_images(client: Client, specs: Sequence[api.ServiceSpec]) -> Sequence[api.ServiceSpec]:
    """Return the specs with the present digests of their tags. If one cannot be found, its spec stays as it is."""
    requests = [_to_request(spec) for spec in specs]
    distinct = list(dict.fromkeys(filter(None, requests)))
    # The nodes of a local cluster share their images, so it can save the wait for Docker Hub.
    if distinct and (await client.status()).workers:
        distinct = [each for each in distinct if images.registry_of(each.image) != images.DOCKER_HUB]
    if not distinct or not (engines := _count_engines(await client.list_nodes())):
        return specs
    from swarmlab.own_cluster.docker_api.digests import request_digests  # slow to import

    found = await request_digests(distinct, is_only_engine=engines == 1)
    resolved = []
    for spec, request in zip(specs, requests, strict=True):
        answer = found.get(request) if request else None
        if isinstance(answer, Exception):
            image = image_in(spec)
            effect = "keeps its earlier one" if images.is_pinned(image) else "uses the tag, so versions may differ"
            missing = f"no digest for {images.without_digest(image)}"
            print_line(f"Warning: {missing}; service {spec.annotations.name} {effect}: {answer}", error=True)
        is_new = isinstance(answer, str) and answer != images.familiar_image(image_in(spec))
        resolved.append(_with_image(spec, str(answer)) if is_new else spec)
    return resolved


def _to_request(spec: api.ServiceSpec) -> images.DigestRequest | None:
    """Return the request for the digest of the spec's tag; None if its pull policy needs the tag."""
    container = spec.task.container
    if (
        container is None
        or not container.image
        or (_pull_label(spec) or os.environ.get(images.PULL_VARIABLE)) in _BY_TAG
    ):
        return None
    try:
        check_image("image", container.image)
    except api.InvalidSpec:
        return None  # The manager refuses it, and says why.
    credentials = container.pull_options.registry_auth if container.pull_options is not None else ""
    return images.DigestRequest(images.familiar_image(images.without_digest(container.image)), credentials)


def _count_engines(nodes: Sequence[api.Node]) -> int:
    """Return the number of Engines, also of those that are drained or down. Several nodes may share one."""
    from swarmlab.scheduling.allocator.carriers import runs_containers  # slow to import

    engines = set()
    for node in filter(runs_containers, nodes):
        plugins = node.description.engine.plugins if node.description and node.description.engine else ()
        engines.add(next((each.name for each in plugins if each.name.startswith(api.LOCAL_DRIVER)), node.id))
    return len(engines)


def _pull_label(spec: api.ServiceSpec) -> str:
    labels = {**spec.annotations.labels, **(spec.task.container.labels if spec.task.container is not None else {})}
    return labels.get(images.PULL_LABEL, "")


def _with_image(spec: api.ServiceSpec, image: str) -> api.ServiceSpec:
    container = spec.task.container
    return replace(spec, task=replace(spec.task, container=container and replace(container, image=image)))
