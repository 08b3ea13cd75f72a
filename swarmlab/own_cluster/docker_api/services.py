"""Services of Docker's API: list, create, inspect, update, roll back and remove."""

import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.validation import random_service_name
from swarmlab.edges.grpc.client import Client
from swarmlab.formats.docker_json import parse_service_spec, service_to_json
from swarmlab.own_cluster.docker_api import queries
from swarmlab.own_cluster.docker_api.answers import DockerAnswer, DockerError
from swarmlab.own_cluster.docker_api.distribution import require_digest
from swarmlab.own_cluster.docker_api.requests import DockerRequest, HandlerTable
from swarmlab.scheduling.facts.pending_causes import describe_blocked
from swarmlab.scheduling.facts.task_states import is_updating

_FILTERS = frozenset({"id", "name", "label", "mode", "runtime"})


async def list_services(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return the matching services; with `status`, how many of their tasks run."""
    wanted = queries.filters(request, _FILTERS)
    with_status = queries.boolean(request, "status")
    services = await client.list_services(
        queries.object_filters(
            wanted,
            runtimes=tuple(wanted.get("runtime", ("container",))),
        )
    )
    if "mode" in wanted:
        services = tuple(service for service in services if api.mode_of(service.spec).value in wanted["mode"])
    statuses: Mapping[str, api.ServiceStatus] = {}
    if with_status and services:
        found = await client.list_service_statuses([service.id for service in services])
        statuses = {status.service_id: status for status in found}
    services = await _with_blocking_reasons(client, services)
    return DockerAnswer(value=[service_to_json(service, statuses.get(service.id)) for service in services])


async def inspect_service(client: Client, request: DockerRequest) -> DockerAnswer:
    """Return one service, with `insertDefaults` also the settings that its user left out."""
    insert_defaults = queries.boolean(request, "insertDefaults")
    service = await queries.find_named(client, api.Service, request)
    if insert_defaults:
        service = await client.get_service(service.id, insert_defaults=True)
    [service] = await _with_blocking_reasons(client, [service])
    return DockerAnswer(value=service_to_json(service))


async def _with_blocking_reasons(client: Client, services: Sequence[api.Service]) -> tuple[api.Service, ...]:
    """Return the services with the reason in the message of each blocked update. Docker's API has no other field."""
    updating = tuple(service.id for service in services if is_updating(service))
    wanted = api.Filters(service_ids=updating, desired_states=(api.TaskState.READY, api.TaskState.RUNNING))
    reasons = describe_blocked(await client.list_tasks(wanted), updating) if updating else {}
    shown = {service.id: service for service in services}
    for service_id, reason in reasons.items():
        status = shown[service_id].update_status
        assert status is not None
        status = replace(status, message=f"{status.message}; blocked: {reason}")
        shown[service_id] = replace(shown[service_id], update_status=status)
    return tuple(shown.values())


async def create_service(client: Client, request: DockerRequest) -> DockerAnswer:
    """Create a service, and return its id and warnings. A service without a name gets a random one."""
    spec, unknown = parse_service_spec(queries.body(request))
    require_digest(request, spec, None)
    if not spec.annotations.name:
        name = random_service_name(random.SystemRandom())
        spec = replace(spec, annotations=replace(spec.annotations, name=name))
    spec = _with_credentials(await _with_network_ids(client, spec), request.registry_auth)
    with _missing_network():
        service = await client.create_service(spec)
    warnings = await _warnings(client, spec, unknown)
    always = request.version >= (1, 44)
    return DockerAnswer(201, {"ID": service.id} | ({"Warnings": warnings or None} if warnings or always else {}))


async def update_service(client: Client, request: DockerRequest) -> DockerAnswer:
    """Replace the spec of a service, or return to its previous spec."""
    version = queries.version(request, "service")
    rollback = request.query.get("rollback", "")
    if rollback not in ("", "none", "previous"):
        raise DockerError(500, f"unrecognized rollback option {rollback}, wanted: previous")
    source = request.query.get("registryAuthFrom", "")
    if source not in ("", "spec", "previous-spec"):
        raise DockerError(500, f"unsupported registryAuthFrom value {source}, wanted: spec or previous-spec")
    service = await queries.find_named(client, api.Service, request)
    if rollback == "previous":
        await client.update_service(service.id, version, rollback=True)
        return DockerAnswer(value={"Warnings": None})
    spec, unknown = parse_service_spec(queries.body(request))
    require_digest(request, spec, service.spec)
    stored = service.previous_spec if source == "previous-spec" else service.spec
    spec = await _with_network_ids(client, spec, service.spec)
    spec = _with_credentials(spec, request.registry_auth or _credentials(stored))
    with _missing_network():
        await client.update_service(service.id, version, spec)
    return DockerAnswer(value={"Warnings": await _warnings(client, spec, unknown) or None})


async def remove_service(client: Client, request: DockerRequest) -> DockerAnswer:
    """Remove a service. Its tasks stop afterwards."""
    await client.remove_service((await queries.find_named(client, api.Service, request)).id)
    return DockerAnswer()


async def _with_network_ids(client: Client, spec: api.ServiceSpec, stored: api.ServiceSpec | None = None) -> Any:
    """Return the spec with the ids of its networks. A name that `stored` has stays, so that the specs are equal."""
    if not (spec.task.networks or spec.networks):
        return spec
    ids = {network.spec.annotations.name: network.id for network in await client.list_networks()}
    for network in (*stored.task.networks, *stored.networks) if stored is not None else ():
        ids.pop(network.target, None)

    def resolve(networks: Sequence[api.NetworkAttachmentConfig]) -> tuple[api.NetworkAttachmentConfig, ...]:
        return tuple(replace(network, target=ids.get(network.target, network.target)) for network in networks)

    return replace(spec, networks=resolve(spec.networks), task=replace(spec.task, networks=resolve(spec.task.networks)))


@contextmanager
def _missing_network() -> Iterator[None]:
    """Report a missing network with the status of an Engine. Other missing objects are errors of the spec."""
    try:
        yield
    except api.NotFound as error:
        raise DockerError(500, str(error)) from error


def _credentials(spec: api.ServiceSpec | None) -> str:
    """Return the registry credentials of a spec; empty without them."""
    container = spec.task.container if spec is not None else None
    return container.pull_options.registry_auth if container is not None and container.pull_options is not None else ""


def _with_credentials(spec: api.ServiceSpec, registry_auth: str) -> api.ServiceSpec:
    if not registry_auth or spec.task.container is None:
        return spec
    container = replace(spec.task.container, pull_options=api.PullOptions(registry_auth))
    return replace(spec, task=replace(spec.task, container=container))


async def _warnings(client: Client, spec: api.ServiceSpec, unknown: Sequence[str]) -> list[str]:
    return [*(f"{path}: unknown field, it has no effect" for path in unknown), *await client.service_warnings(spec)]


HANDLERS: HandlerTable = {
    ("GET", "/services"): list_services,
    ("POST", "/services/create"): create_service,
    ("GET", "/services/{id}"): inspect_service,
    ("POST", "/services/{id}/update"): update_service,
    ("DELETE", "/services/{id}"): remove_service,
}
