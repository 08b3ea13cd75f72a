"""The local data of replicas on the command line: the operator's choice of a node, and warnings of node commands."""

import argparse
import sys
from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.client import Client, find_node
from swarmlab.cli.connection.convergence import ConvergenceStatus, find_blocked
from swarmlab.cli.connection.milestones import list_milestones
from swarmlab.cli.output.formats import print_line
from swarmlab.formats.notation.errors import CommandError, UsageError
from swarmlab.scheduling.facts.constraint import meets_constraints
from swarmlab.scheduling.facts.data_nodes import (
    RETURN_TO_DATA,
    DataHome,
    describe_departure,
    describe_ways_out,
    find_binding_data,
    find_common_volume,
    find_longest_wait,
    name_on_node,
    to_shared_storage,
)
from swarmlab.scheduling.facts.pending_causes import VOLUME_TAKEN, read_cause, waits_for_data
from swarmlab.scheduling.facts.replica_data import DATA_EXTENSION, DATA_KIND, GIVEN_UP, ReplicaData, to_replica_data
from swarmlab.scheduling.facts.shared_volumes import find_named_volumes, group_by_volume
from swarmlab.scheduling.facts.task_states import age_key, is_live
from swarmlab.scheduling.moves import REBALANCER_STATE


class BoundReplica(NamedTuple):
    """A replica that returns to the node with its data."""

    service: api.Service
    record: ReplicaData
    home: DataHome


def find_shared_storage(resources: Iterable[api.Resource]) -> tuple[str, ...]:
    """Return the setting `shared` of the rebalancer."""
    return to_shared_storage(next((each for each in resources if each.id == REBALANCER_STATE), None))


def list_bound_replicas(services: Iterable[api.Service], resources: Sequence[api.Resource]) -> Iterator[BoundReplica]:
    """Yield the replicas of these services whose data the cluster remembers, by name."""
    by_name, shared = {api.name_of(service).lower(): service for service in services}, find_shared_storage(resources)
    for record in sorted(filter(None, map(to_replica_data, resources)), key=lambda each: (each.service, each.slot)):
        service = by_name.get(record.service.lower())
        if service is not None and (home := record.find_home(find_binding_data(service.spec, shared, record.nodes))):
            yield BoundReplica(service, record, home)


async def order_by_data(
    client: Client, specs: Sequence[api.ServiceSpec], present: Container[str]
) -> list[api.ServiceSpec]:
    """Return the services of a stack in the order of their deployment. `present`: the names of existing services.

    A new service that returns to its data goes first, or the others could fill its node. Of services that share a
    volume, the one with the least choice goes first, since the others follow it.
    """
    by_name = {spec.annotations.name: spec for spec in specs}
    volumes = {name: find_named_volumes(spec.task) for name, spec in by_name.items()}
    if not any(map(find_binding_data, specs)) and not any(volumes.values()):
        return list(specs)
    new = [api.Service(spec=spec) for name, spec in by_name.items() if name not in present]
    returning = {api.name_of(each.service) for each in list_bound_replicas(new, await client.list_resources())}
    nodes = await client.list_nodes()

    def rank(name: str) -> tuple[int, bool, bool]:
        spec = by_name[name]
        mode = api.mode_of(spec)
        return sum(meets_constraints(spec.task, node) for node in nodes), not mode.is_global, mode.is_job

    groups = (
        group_by_volume({name: volumes[name] for name in sorted(each, key=rank)}) for each in group_by_volume(volumes)
    )
    names = [name for [group] in groups for name in group]
    return [by_name[name] for name in sorted(names, key=lambda name: name not in returning)]


async def _list_on_node(client: Client, node: api.Node) -> list[BoundReplica]:
    """Return the replicas that have data on the node, and those that read a volume which others have written there."""
    resources = await client.list_resources()
    records = filter(None, map(to_replica_data, resources))
    if not (written := {source for each in records for source, nodes in each.nodes.items() if nodes[0] == node.id}):
        return []
    services, shared = {each.id: each for each in await client.list_services()}, find_shared_storage(resources)
    bound = {each.record.name: each for each in list_bound_replicas(services.values(), resources)}
    for task in filter(is_live, await client.list_tasks(api.Filters(node_ids=(node.id,)))):
        if (service := services.get(task.service_id)) is not None:
            volumes = {name: (node.id,) for name in find_named_volumes(task.spec) if name in written}
            record = ReplicaData(api.name_of(service), task.slot, volumes)
            own, home = bound.get(record.name), record.find_home(find_binding_data(service.spec, shared, volumes))
            if home is not None and not (own and own.home.is_certain):
                bound[record.name] = BoundReplica(service, record, home)
    return [each for each in bound.values() if each.home.node == node.id]


async def warn_of_waits(client: Client, node: api.Node, changed: api.Node) -> frozenset[api.ServiceId]:
    """Name the replicas that will wait because the node becomes `changed`. Return the services that lose a task."""
    bound = await _list_on_node(client, node)
    tasks = await client.list_tasks(api.Filters(node_ids=(node.id,))) if bound else ()
    running = {(task.service_id, task.slot) for task in tasks if task.desired_state <= api.TaskState.RUNNING}
    is_away = changed.status.state is api.NodeState.DOWN or changed.spec.availability is api.Availability.DRAIN
    is_paused = api.Availability.PAUSE is changed.spec.availability is not node.spec.availability
    stopped = set()
    for service, record, home in bound:
        spec, labels = service.spec, service.spec.annotations.labels
        is_excluded = not meets_constraints(spec.task, changed)
        longest = find_longest_wait(labels, home, changed, is_excluded=is_excluded)
        if (service.id, record.slot) not in running:
            continue
        wait = f"waits{f' up to {api.format_duration(longest)}' if longest else ''} for its {home.text} on"
        only_reads = home.source not in find_binding_data(spec)
        if longest == 0 or (is_excluded and only_reads):
            if is_excluded and meets_constraints(spec.task, node):
                _warn(f"{record.name} {describe_departure(spec, home, node, 'no longer meets the constraints')}")
        elif is_away or is_excluded:
            stopped.add(service.id)
            way_out = describe_ways_out(spec.task, labels, record.service, record.slot)[0]
            _warn(f"{record.name} stops, and {wait} {api.node_name(node)}; {way_out}")
        elif is_paused:
            _warn(f"if {record.name} ends or is updated, it {wait} {api.node_name(node)} until that is active")
    return frozenset(stopped)


async def confirm_removal(client: Client, nodes: Iterable[api.Node], *, asks: bool) -> None:
    """Name the data that is abandoned with the nodes. On a terminal, raise `CommandError` unless the user agrees."""
    is_lost = False
    for node in nodes:
        for service, record, home in await _list_on_node(client, node):
            _warn(
                f"the {home.text} of {record.name} is on {api.node_name(node)}, and is given up with that node; "
                f"if the machine rejoins, 'swarmlab service update --data-node {record.slot}=NODE {record.service}' "
                "returns to it"
            )
            is_lost |= find_longest_wait(service.spec.annotations.labels, home, node, is_excluded=True) != 0
    if is_lost and asks and sys.stdin.isatty() and sys.stderr.isatty():
        print_line("To keep the data, rejoin its machine first, or name its new node with --data-node.", error=True)
        print("Remove anyway, and start these replicas elsewhere? [y/N] ", end="", file=sys.stderr, flush=True)
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            raise CommandError("no node was removed")


def _warn(text: str) -> None:
    print_line(f"Warning: {text}", error=True)


def _parse_slot(flag: str, text: str, service: api.Service) -> int:
    """Return the number of `SLOT` or `SERVICE.SLOT`."""
    number = text.removeprefix(f"{api.name_of(service)}.")
    if not (number.isascii() and number.isdigit() and len(number) < 10 and int(number) > 0):
        raise UsageError(f"{flag}: {text!r}, wanted: the number of a replica, such as 1 for {api.name_of(service)}.1")
    return int(number)


async def _read_choices(client: Client, options: argparse.Namespace, service: api.Service) -> dict[int, api.NodeId]:
    choices = [(_parse_slot("--give-up-data", text, service), GIVEN_UP) for text in options.give_up_data]
    for text in options.data_node:
        slot, _, node = text.partition("=")
        if not node:
            raise UsageError(f"--data-node: {text!r}, wanted: SLOT=NODE, such as 1=worker2")
        choices.append((_parse_slot("--data-node", slot, service), (await find_node(client, node)).id))
    if len(dict(choices)) < len(choices):
        raise UsageError("a replica is named twice, wanted: one --give-up-data or --data-node for each")
    return dict(choices)


async def choose_data_nodes(client: Client, options: argparse.Namespace, service: api.Service) -> dict[int, api.NodeId]:
    """Store the choices of --data-node and --give-up-data, and return them by slot. If one is invalid, store none."""
    name, choices = api.name_of(service), await _read_choices(client, options, service)
    if (await client.status()).attached:
        raise api.Unsupported("a Docker Swarm does not return replicas to their data; use a constraint there")
    resources = await client.list_resources()
    bound = [*list_bound_replicas([service], resources)]
    written = {*find_named_volumes(service.spec.task), *(each.home.source for each in bound)}
    data = find_binding_data(service.spec, find_shared_storage(resources), written)
    if not data:
        raise api.Precondition(
            f"service {name} returns to no data, wanted: a replicated service that writes to a volume or a bind mount "
            f"which is not shared, without {RETURN_TO_DATA}=false"
        )
    tasks = sorted(await client.list_tasks(api.Filters(service_ids=(service.id,))), key=age_key)
    stored = {each.annotations.name.lower(): each for each in resources if each.kind == DATA_KIND}
    changes, common = [], find_common_volume(data)
    for slot, node in choices.items():
        empty, own = ReplicaData(name, slot), [task for task in tasks if task.slot == slot]
        resource = stored.get(empty.name.lower())
        if not own and resource is None and service.spec.replicated and 0 < service.spec.replicated.replicas < slot:
            raise api.NotFound(f"service {name} has no replica {slot}; 'swarmlab service ps {name}' lists them")
        if node == GIVEN_UP and not any(waits_for_data(task) and read_cause(task).code != VOLUME_TAKEN for task in own):
            raise api.Precondition(
                f"{empty.name} does not wait for its data; --data-node {slot}=NODE starts it on another node"
            )
        if common and (other := _find_leaving(tasks, choices, slot)):
            raise api.Precondition(
                f"{empty.name} would use the volume {name_on_node(common, name)} while {name}.{other} still does, "
                f"wanted: first 'swarmlab service scale {name}=0'"
            )
        record = (to_replica_data(resource) or empty).with_tasks(own)
        changes.append((resource, record, record.with_choice(data, node, own)))
    names = {node.id: api.node_name(node) for node in await client.list_nodes()}
    others = [each for each in bound if each.record.slot not in choices]
    for resource, before, after in changes:
        await _store(client, resource, after)
        home, node = before.find_home(data), choices[after.slot]
        is_there = any((task.slot, task.node_id) == (after.slot, node) for task in tasks if is_live(task))
        if home is not None and node != GIVEN_UP and node not in before.nodes[home.source] and not is_there:
            _warn(f"nothing is copied: {after.name} starts with what its {home.text} has on {names[node]}, if anything")
        _warn_of_meeting(after, node, others, names)
    return choices


def _find_leaving(tasks: Iterable[api.Task], choices: dict[int, api.NodeId], slot: int) -> int | None:
    """Return a replica that runs on the chosen node of the slot, and is sent to another one."""
    there = (task.slot for task in tasks if is_live(task) and task.node_id and task.node_id == choices[slot])
    return next((other for other in there if choices.get(other, choices[slot]) != choices[slot]), None)


async def check_arrivals(client: Client, service: api.Service, nodes: dict[int, api.NodeId]) -> ConvergenceStatus:
    """Return how many of these replicas run on their nodes. One that a scaling has removed needs none."""
    tasks = [task for task in await client.list_tasks(api.Filters(service_ids=(service.id,))) if is_live(task)]
    late = [
        task
        for task in tasks
        if nodes.get(task.slot) and (task.node_id, task.status.state) != (nodes[task.slot], api.TaskState.RUNNING)
    ]
    count = len(nodes) - len({task.slot for task in late})
    text = f"{api.name_of(service)}: {count} of {len(nodes)} replicas are on their nodes"
    pending = tuple(task for task in late if not task.node_id)
    return ConvergenceStatus(not late, text, pending, await find_blocked(client, late), list_milestones(tasks))


def _warn_of_meeting(
    record: ReplicaData, node: api.NodeId, others: Collection[BoundReplica], names: dict[api.NodeId, str]
) -> None:
    for _, other, home in others:
        if node in names and home.node == node and ".Task.Slot" not in home.source:
            _warn(f"{record.name} and {other.name} both use the {home.text} on {names[node]}")


async def _store(client: Client, resource: api.Resource | None, record: ReplicaData) -> None:
    payload = replace(record, removed_at=None).to_payload()
    if resource is not None:
        await client.update_resource(resource.id, resource.meta.version.index, payload=payload)
        return
    with suppress(api.NameConflict):  # The first replica with data has created it.
        await client.create_extension(DATA_EXTENSION.annotations, DATA_EXTENSION.description)
    await client.create_resource(api.Annotations(record.name), DATA_KIND, payload)
