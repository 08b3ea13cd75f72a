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
from swarmlab.formats.notation.errors import CommandError

#: {request: its image with the digest, or why there is none}
DigestAnswers = Mapping[images.DigestRequest, str | Exception]
#: Pull policies that request the newest image of a tag, or the node's own.
_BY_TAG = ("always", "never")


def image_in(spec: api.ServiceSpec) -> str:
    """Return the whole reference of the service's image; empty without a container."""
    return spec.task.container.image if spec.task.container is not None else ""


async def with_digest(client: Client, spec: api.ServiceSpec, old: api.ServiceSpec | None = None) -> api.ServiceSpec:
    """Return `spec` with the present digest of its image, unless the tag stays.

    Raises:
        CommandError: The service's `old` spec has a digest, and none is found now.
    """
    if images.is_pinned(image_in(spec)):
        return spec
    if old is None or not _has_digest(old):
        return _with_answer(spec, await _request_digests(client, [spec], ()))
    answers = await _request_digests(client, [spec], [spec])
    _check_answers([spec], answers, "--no-resolve-image uses the tag")
    return _with_answer(spec, answers)


async def require_digests(
    client: Client, wanted: Sequence[api.ServiceSpec], present: Mapping[str, api.Service], resolve: str | None
) -> DigestAnswers:
    """Request the digests for those services of a stack file that have one already. Arguments: `to_deployed_specs`.

    Raises:
        CommandError: One is not found.
    """
    if _only_scales(wanted, present):
        return {}
    wanted = [spec for spec in wanted if (old := present.get(spec.annotations.name)) and _has_digest(old.spec)]
    _, unresolved = _merge_specs(wanted, present, resolve)
    answers = await _request_digests(client, unresolved, unresolved)
    remedy = (
        "'stack deploy --resolve-image changed' keeps the digests of unchanged tags, "
        "and '--resolve-image never' also uses new tags without one"
    )
    _check_answers(unresolved, answers, remedy)
    return answers


def _only_scales(wanted: Sequence[api.ServiceSpec], present: Mapping[str, api.Service]) -> bool:
    """Return whether a deployment changes numbers of replicas, and no container. Then the present digests will do."""
    scales = False
    for spec in wanted:
        if (old := present.get(spec.annotations.name)) is None:
            return False
        new, stored = keep_equal_parts(spec, old.spec).task.container, old.spec.task.container
        # Secrets and configs have no ids yet, and credentials expire.
        if new and stored:
            new = replace(new, secrets=stored.secrets, configs=stored.configs, pull_options=stored.pull_options)
        if new != stored:
            return False
        scales |= spec.replicated != old.spec.replicated
    return scales


async def to_deployed_specs(
    client: Client,
    wanted: Sequence[api.ServiceSpec],
    present: Mapping[str, api.Service],
    resolve: str | None,
    required: DigestAnswers | None = None,
) -> list[api.ServiceSpec]:
    """Return the specs to store for those of a stack file. Raises as `require_digests`.

    `resolve` is the value of --resolve-image. `required` is the result of `require_digests`, if that was called before.
    """
    if required is None:
        required = await require_digests(client, wanted, present, resolve)
    specs, unresolved = _merge_specs(wanted, present, resolve)
    others = [spec for spec in unresolved if _to_request(spec) not in required]
    answers = {**required, **await _request_digests(client, others, ())}
    specs |= {spec.annotations.name: _with_answer(spec, answers) for spec in unresolved}
    return list(specs.values())


def _merge_specs(
    wanted: Sequence[api.ServiceSpec], present: Mapping[str, api.Service], resolve: str | None
) -> tuple[dict[str, api.ServiceSpec], list[api.ServiceSpec]]:
    """Return {name: wanted spec with the equal parts of the present one}, and those whose images are to be resolved."""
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
    return specs, unresolved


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


async def _request_digests(
    client: Client, specs: Sequence[api.ServiceSpec], required: Sequence[api.ServiceSpec]
) -> DigestAnswers:
    """Request the present digests of the specs' tags. Those of the `required` specs get more time."""
    requests = list(dict.fromkeys(filter(None, map(_to_request, specs))))
    # The nodes of a local cluster share their images, so it saves the wait for Docker Hub, unless a digest would stay.
    if requests and (await client.status()).workers:
        pinned = [_to_request(spec) for spec in specs if _has_digest(spec)]
        requests = [each for each in requests if each in pinned or images.registry_of(each.image) != images.DOCKER_HUB]
    if not requests:
        return {}
    from swarmlab.scheduling.allocator.carriers import count_engines  # slow to import

    if not (engines := count_engines(await client.list_nodes())):
        return {}
    from swarmlab.own_cluster.docker_api.digests import request_digests  # slow to import

    required_requests = set(filter(None, map(_to_request, required)))
    return await request_digests(requests, required_requests, is_only_engine=engines == 1)


def _check_answers(specs: Sequence[api.ServiceSpec], answers: DigestAnswers, remedy: str) -> None:
    """Raise `CommandError` if the request for one of the specs has failed."""
    failures = []
    for spec in specs:
        if isinstance(answer := _find_answer(spec, answers), Exception):
            tag = images.without_digest(image_in(spec))
            failures.append(f"no digest for {tag} of service {spec.annotations.name}: {answer}")
    if failures:
        raise CommandError(f"nothing was changed: {'; '.join(failures)}; {remedy}")


def _with_answer(spec: api.ServiceSpec, answers: DigestAnswers) -> api.ServiceSpec:
    """Return the spec with the digest that was found. Without one, it stays as it is."""
    answer, image = _find_answer(spec, answers), image_in(spec)
    if isinstance(answer, Exception):
        effect = "keeps its digest" if _has_digest(spec) else "uses the tag, so versions may differ"
        tag = images.without_digest(image)
        print_line(f"Warning: no digest for {tag}; service {spec.annotations.name} {effect}: {answer}", error=True)
    return _with_image(spec, answer) if isinstance(answer, str) and answer != images.familiar_image(image) else spec


def _find_answer(spec: api.ServiceSpec, answers: DigestAnswers) -> str | Exception | None:
    request = _to_request(spec)
    return answers.get(request) if request is not None else None


def _has_digest(spec: api.ServiceSpec) -> bool:
    return "@" in image_in(spec)


def _to_request(spec: api.ServiceSpec) -> images.DigestRequest | None:
    """Return the request for the digest of the spec's tag; None if its pull policy needs the tag."""
    container, policy = spec.task.container, _pull_label(spec) or os.environ.get(images.PULL_VARIABLE)
    # A digest that a service has in spite of the policy `always` has to follow the tag, since no node does.
    if container is None or not container.image or policy == "never" or (policy == "always" and not _has_digest(spec)):
        return None
    try:
        check_image("image", container.image)
    except api.InvalidSpec:
        return None  # The manager refuses it, and says why.
    credentials = container.pull_options.registry_auth if container.pull_options is not None else ""
    return images.DigestRequest(images.familiar_image(images.without_digest(container.image)), credentials)


def _pull_label(spec: api.ServiceSpec) -> str:
    labels = {**spec.annotations.labels, **(spec.task.container.labels if spec.task.container is not None else {})}
    return labels.get(images.PULL_LABEL, "")


def _with_image(spec: api.ServiceSpec, image: str) -> api.ServiceSpec:
    container = spec.task.container
    return replace(spec, task=replace(spec.task, container=container and replace(container, image=image)))
