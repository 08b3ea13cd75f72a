"""The stack commands."""

import argparse
import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import astuple, replace

from swarmlab import api
from swarmlab.api.images import is_pinned
from swarmlab.api.networks import PROCESS_NETWORK
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.cli.connection.client import Client, connect, list_objects, update_spec
from swarmlab.cli.connection.convergence import services_removed, wait_for
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import print_line, show
from swarmlab.cli.output.table import Column
from swarmlab.cli.service.commands import replicas, wait_for_services, warn, with_files
from swarmlab.cli.service.image_digests import image_in, require_digests, to_deployed_specs
from swarmlab.cli.service.local_data import order_by_data
from swarmlab.cli.service.ls import show_services
from swarmlab.cli.service.ps import show_tasks
from swarmlab.cli.service.registry_credentials import with_registry_credentials
from swarmlab.cli.stack.networks import connect_services
from swarmlab.formats.compose.stack_file import FileSource, Stack, read_stack
from swarmlab.formats.notation.errors import CommandError, UsageError, quote, suggest_names
from swarmlab.scheduling.allocator.carriers import carrier_of
from swarmlab.scheduling.facts.task_states import has_finished, is_live, slot_of

#: How a new image with an old name is rolled out.
_NEW_IMAGE = (
    "service update --image adds one if a registry answers; otherwise "
    "a new image of the same tag is rolled out by swarmlab service update --force --label-add swarmlab.pull=always"
)
_NAME = re.compile(r"[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*")


async def deploy(options: argparse.Namespace) -> None:
    """Create or update the services of a compose file; unchanged services are not touched, except failed jobs."""
    if not options.compose_file:
        raise UsageError("-c FILE is missing", "swarmlab stack deploy")
    if not _NAME.fullmatch(options.stack):
        raise UsageError(f"stack name {options.stack!r}, wanted: letters and digits, with - and _ between them")
    stack = read_stack(options.compose_file[0], options.stack, overrides=options.compose_file[1:])
    for text in stack.warnings:
        print_line(f"Warning: {text}", error=True)
    if options.with_registry_auth:
        requests = [replace(request, spec=with_registry_credentials(request.spec)) for request in stack.services]
        stack = stack._replace(services=tuple(requests))
    async with connect(options) as client:
        ids = await deploy_stack(client, stack, prune=bool(options.prune), resolve=options.resolve_image)
        await wait_for_services(client, options, *ids)


async def deploy_stack(
    client: Client, stack: Stack, *, prune: bool = False, resolve: str | None = None
) -> list[api.ServiceId]:
    """Deploy `stack`, print a line for each object, and return the ids of its services. `resolve`: --resolve-image."""

    async def create(spec: api.NetworkSpec) -> str:
        network = await client.create_network(spec)
        print_line(f"Created network {api.name_of(network)}")
        return network.id

    present = {api.name_of(service): service for service in await client.list_services()}
    digests = await require_digests(client, [request.spec for request in stack.services], present, resolve)
    stack = await connect_services(client, stack, present, create)
    await _make_files(client, "secret", stack.secrets)
    await _make_files(client, "config", stack.configs)
    ids = []
    unchanged = []
    specs = [await with_files(client, request) for request in stack.services]
    specs = await to_deployed_specs(client, specs, present, resolve, digests)
    for spec in await order_by_data(client, specs, present):
        name = spec.annotations.name
        service_id, changed = await _make_service(client, stack.name, spec, present.get(name))
        ids.append(service_id)
        if not changed and not is_pinned(image_in(spec)):
            unchanged.append(name)
    # Processes have no images.
    if unchanged and {carrier_of(node) for node in await client.list_nodes()} != {PROCESS_NETWORK}:
        _warn(f"unchanged services without a digest keep their images; {_NEW_IMAGE} {unchanged[0]}")
    if prune:
        wanted = {request.spec.annotations.name for request in stack.services}
        for name, service in sorted(present.items()):
            if name in wanted or _stack_of(service) != stack.name:
                continue
            if name in stack.skipped:  # For Compose it is no orphan either: a forgotten variable must remove nothing.
                print_line(f"Kept skipped service {name}; 'swarmlab service rm {name}' removes it")
            else:
                await client.remove_service(service.id)
                print_line(f"Removed service {name}")
    return ids


async def _make_service(
    client: Client, stack: str, spec: api.ServiceSpec, present: api.Service | None
) -> tuple[api.ServiceId, bool]:
    """Create or update a service. Return its id, and whether something changed."""
    name = spec.annotations.name
    if present is None:
        service = await client.create_service(spec)
        print_line(f"Created service {name}")
        await warn(client, spec)
        return service.id, True
    if _stack_of(present) != stack:
        raise CommandError(f"service {name} already exists and does not belong to stack {stack}", Exit.CONFLICT)
    if spec == present.spec and not await _is_failed_job(client, present):
        if present.update_status is not None and present.update_status.state is api.UpdateState.ROLLBACK_COMPLETED:
            await update_spec(client, present, spec)  # That clears the status, for which --wait would fail.
        print_line(f"Unchanged service {name}")
        return present.id, False
    await update_spec(client, present, spec)
    print_line(f"Restarted failed job {name}" if spec == present.spec else f"Updated service {name}")
    if replicas(present.spec) != replicas(spec):
        _warn(f"service {name}: {replicas(present.spec)} replicas become {replicas(spec)}, as in the stack file")
    await warn(client, spec)
    return present.id, True


async def _is_failed_job(client: Client, service: api.Service) -> bool:
    """Return whether the current run of a job has a slot that has not completed, and is not restarted."""
    if service.job_status is None:
        return False
    mode = api.mode_of(service.spec)
    tasks = await client.list_tasks(api.Filters(service_ids=(service.id,)))
    current = [task for task in tasks if task.job_iteration == service.job_status.job_iteration]
    filled = {slot_of(task, mode) for task in current if has_finished(task) or is_live(task)}
    given_up = [task for task in current if slot_of(task, mode) not in filled]
    if mode.is_global:  # A node that was drained or lost needs no task.
        return any(task.status.state in (api.TaskState.FAILED, api.TaskState.REJECTED) for task in given_up)
    return bool(given_up)


def _warn(text: str) -> None:
    print_line(f"Warning: {text}", error=True)


async def _make_files(client: Client, kind: str, sources: Sequence[FileSource]) -> None:
    """Create the secrets or configs of a stack. Of those that exist, only the labels can change."""
    present = {api.name_of(one): one for one in await list_objects(client, kind)} if sources else {}
    for name, data, labels, templating in map(astuple, sources):
        old = present.get(name)
        if old is None:
            make = api.SecretSpec if kind == "secret" else api.ConfigSpec
            spec = make(annotations=api.Annotations(name, labels), data=data, templating=templating)
            await getattr(client, f"create_{kind}")(spec)
            print_line(f"Created {kind} {name}")
            continue
        if old.spec.templating != templating:
            raise CommandError(
                f"{kind} {name} already exists with another template_driver; use a new name", Exit.CONFLICT
            )
        wanted = replace(old.spec, annotations=api.Annotations(name, labels), data=data)
        if kind == "secret" or wanted != old.spec:  # Only the cluster can compare the data of secrets.
            try:
                await update_spec(client, old, wanted)
            except api.InvalidSpec as error:
                raise CommandError(
                    f"{kind} {name} already exists with other data; use a new name", Exit.CONFLICT
                ) from error
        if old.spec.annotations != wanted.annotations:
            print_line(f"Updated {kind} {name}")


def _stack_of(one: api.Service | api.Secret | api.Config | api.Network) -> str:
    return one.spec.annotations.labels.get(STACK_LABEL, "")


class StackRow(NamedTuple):
    """A stack and its number of services."""

    name: str
    services: int


COLUMNS: tuple[Column[StackRow], ...] = (
    Column("NAME", lambda row: row.name),
    Column("SERVICES", lambda row: str(row.services)),
)


async def ls(options: argparse.Namespace) -> None:
    """List stacks by name."""
    async with connect(options) as client:
        counts = Counter(_stack_of(service) for service in await client.list_services())
    rows = [StackRow(name, count) for name, count in sorted(counts.items()) if name]
    show(rows, COLUMNS, output=options.output, document=lambda row: row._asdict(), template=options.format)


async def _services_of(client: Client, stack: str) -> list[api.Service]:
    """Return the services of a stack. Raises NotFound if there are none."""
    everything = await client.list_services()
    mine = [service for service in everything if _stack_of(service) == stack]
    if not mine:
        known = sorted({_stack_of(service) for service in everything} - {""})
        raise api.NotFound(f"stack not found: {quote(stack)}{suggest_names(stack, known)}")
    return mine


async def services(options: argparse.Namespace) -> None:
    """List the services of a stack."""
    async with connect(options) as client:
        await show_services(client, await _services_of(client, options.stack), options)


async def ps(options: argparse.Namespace) -> None:
    """List the tasks of a stack."""
    async with connect(options) as client:
        ids = tuple(service.id for service in await _services_of(client, options.stack))
        await show_tasks(client, options, api.Filters(service_ids=ids))


async def rm(options: argparse.Namespace) -> None:
    """Remove stacks with their services, secrets, configs and networks. If one of them does not exist, remove none."""
    async with connect(options) as client:
        # A deployment that was refused may have left only networks.
        unfinished = set(map(_stack_of, await client.list_networks()))
        unfinished -= {"", *map(_stack_of, await client.list_services())}
        stacks = {
            stack: [] if stack in unfinished else await _services_of(client, stack)
            for stack in dict.fromkeys(options.names)
        }
        for stack in stacks:
            for kind in ("service", "secret", "config", "network"):
                for one in sorted(await list_objects(client, kind), key=api.name_of):
                    if _stack_of(one) == stack:
                        await getattr(client, f"remove_{kind}")(one.id)
                        print_line(f"Removed {kind} {api.name_of(one)}")
        ids = [service.id for members in stacks.values() for service in members]
        await wait_for(client, options, services_removed, ids, list(stacks))
