"""The service commands that change something: create, update, scale, rollback."""

import argparse
import random

from swarmlab import api
from swarmlab.api.mount_sources import find_written_sources
from swarmlab.cli.connection.client import Client, connect, find_object, find_service, update_spec
from swarmlab.cli.connection.convergence import wait_for, wait_for_deployment
from swarmlab.cli.objects import inspect, rm  # noqa: F401
from swarmlab.cli.output.formats import print_line
from swarmlab.cli.parser import scales, should_wait
from swarmlab.cli.service.image_digests import with_digest, with_pull_policy
from swarmlab.cli.service.port_troubles import port_hints
from swarmlab.cli.service.registry_credentials import with_registry_credentials
from swarmlab.cli.service.update import service_request, updated_request, with_replicas
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.references import ServiceRequest, with_references


async def create(options: argparse.Namespace) -> None:
    """Create a service and print its id."""
    request = service_request(options, random.SystemRandom())
    async with connect(options) as client:
        spec = await with_files(client, request)
        if options.with_registry_auth:
            spec = with_registry_credentials(spec)
        if not options.no_resolve_image:
            spec = await with_digest(client, spec)
        service = await client.create_service(spec)
        await warn(client, spec)
        print(service.id)
        await wait_for_services(client, options, service.id)


async def with_files(client: Client, request: ServiceRequest) -> api.ServiceSpec:
    """Return the spec of a request with references to its secrets and configs. Raises NotFound."""
    secrets = await client.list_secrets() if request.secrets else ()
    configs = await client.list_configs() if request.configs else ()
    return with_references(request, secrets, configs)


async def warn(client: Client, spec: api.ServiceSpec) -> None:
    """Print warnings about valid settings that are probably mistakes."""
    for text in await client.service_warnings(spec):
        print_line(f"Warning: {text}", error=True)


async def wait_for_services(
    client: Client, options: argparse.Namespace, *service_ids: api.ServiceId, rolled_back: bool = False
) -> None:
    """If the options ask to wait, wait until the tasks run, and warn about published ports that are not open."""
    if not should_wait(options):
        return
    async for service_id in wait_for_deployment(client, options, service_ids, rolled_back=rolled_back):
        service = await client.get_service(service_id)
        if service.endpoint is not None and service.endpoint.ports:
            for text in port_hints(service, (), await client.list_nodes()):
                print_line(f"Warning: {text}", error=True)


async def update(options: argparse.Namespace) -> None:
    """Change a service as the flags say."""
    if options.rollback:
        _refuse_other_flags(options, "rollback")
        await rollback(options)
        return
    if options.give_up_data or options.data_node:
        _refuse_other_flags(
            options, *sorted(("give_up_data", "data_node"), key=lambda name: not getattr(options, name))
        )
        await _choose_data_nodes(options)
        return
    async with connect(options) as client:
        service = await find_service(client, options.service)
        known = await client.list_networks() if options.network_add or options.network_rm else ()
        networks = {str(network.id): network.spec.annotations.name for network in known}
        request = updated_request(options, service.spec, networks)
        spec = await with_files(client, request)
        if options.with_registry_auth:
            spec = with_registry_credentials(spec)
        if options.image is None:
            spec = with_pull_policy(spec, service.spec)
        elif not options.no_resolve_image:
            spec = await with_digest(client, spec, service.spec)
        await update_spec(client, service, spec)
        await warn(client, spec)
        print(service.id)
        await wait_for_services(client, options, service.id)


async def _choose_data_nodes(options: argparse.Namespace) -> None:
    from swarmlab.cli.service.local_data import check_arrivals, choose_data_nodes

    async with connect(options) as client:
        service = await find_service(client, options.service)
        nodes = await choose_data_nodes(client, options, service)
        await warn(client, service.spec)
        print(service.id)
        await wait_for(client, options, check_arrivals, service, nodes)
        await wait_for_services(client, options, service.id, rolled_back=True)


def _refuse_other_flags(options: argparse.Namespace, *own: str) -> None:
    apart = (*own, "words", "line", "service", "socket", "wait", "timeout", "has_timeout", "detach", "quiet")
    others = [name for name, value in sorted(vars(options).items()) if value not in (None, []) and name not in apart]
    if others:
        raise UsageError(f"--{own[0]} cannot be combined with --{others[0]}".replace("_", "-"))


async def scale(options: argparse.Namespace) -> None:
    """Change the number of tasks of services. If one request is invalid, change none."""
    numbers = scales(options.scales, "swarmlab service scale")
    async with connect(options) as client:
        everything = await client.list_services()
        found = [(find_object("service", everything, name), number) for name, number in numbers]
        updates = [(service, with_replicas(service.spec, number)) for service, number in found]
        for service, spec in updates:
            await update_spec(client, service, spec)
            print_line(f"{api.name_of(service)} scaled to {replicas(spec)}")
            if replicas(spec) > replicas(service.spec):
                await warn(client, spec)  # A new replica may have no room, or wait for its data.
        await wait_for_services(client, options, *(service.id for service, _ in updates))


def replicas(spec: api.ServiceSpec) -> int:
    """Return the replicas, or the completions of a replicated job."""
    if spec.replicated is not None:
        return spec.replicated.replicas
    return spec.replicated_job.total_completions if spec.replicated_job is not None else 0


async def rollback(options: argparse.Namespace) -> None:
    """Restore the previous spec of a service."""
    async with connect(options) as client:
        service = await find_service(client, options.service)
        if service.previous_spec is None:
            raise api.Precondition(f"service {api.name_of(service)} has no previous settings: it was never updated")
        await update_spec(client, service, service.spec, rollback=True)
        if find_written_sources(service.previous_spec.task):
            await warn(client, service.previous_spec)
        print(service.id)
        await wait_for_services(client, options, service.id, rolled_back=True)
