"""The node commands."""

import argparse
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, find_named, find_node, update_spec
from swarmlab.cli.connection.convergence import (
    cluster_converged,
    is_local_worker,
    is_manager,
    is_worker,
    node_drained,
    node_empty,
    node_in_state,
    unconverged_services,
    wait_for,
)
from swarmlab.cli.node.certificate_validity import RENEWAL, WARN_LEFT, certificate_validity
from swarmlab.cli.node.policy_warnings import warn_of_policy
from swarmlab.cli.objects import inspect, rm  # noqa: F401
from swarmlab.cli.output.filters import OBJECT_FILTERS, enum_filter, filtered, has_label
from swarmlab.cli.output.formats import (
    format_age,
    format_flapping,
    format_instant,
    format_labels,
    print_line,
    show_list,
    state_style,
)
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import should_wait
from swarmlab.cli.service.item_types import ITEM_TYPES, ListFlags
from swarmlab.cli.service.ps import ps  # noqa: F401
from swarmlab.formats.notation.errors import UsageError
from swarmlab.scheduling.facts.node_availability import shown_availability
from swarmlab.settings import SettingType


def _word(node: api.Node) -> str:
    return node.status.state.name.capitalize()


def _manager(node: api.Node) -> str:
    if node.manager_status is None:
        return ""
    return (
        "Leader" if node.manager_status.leader else api.Reachability(node.manager_status.reachability).name.capitalize()
    )


def _description(node: api.Node) -> api.NodeDescription:
    return node.description or api.NodeDescription()


def _resources(node: api.Node) -> api.Resources:
    return _description(node).resources or api.Resources()


def _engine(node: api.Node) -> api.EngineDescription:
    return _description(node).engine or api.EngineDescription()


def _platform(node: api.Node) -> str:
    platform = _description(node).platform
    return f"{platform.os}/{platform.architecture}" if platform is not None else ""


def certificate_age(node: api.Node) -> str:
    """Return when the certificate of the node expires, such as `In 3 months`; empty if it has none."""
    validity = certificate_validity(node.certificate.certificate)
    if validity is None:
        return ""
    left = validity.end - time.time_ns()
    return f"In {format_age(left).lower()}" if left > 0 else f"{format_age(-left)} ago"


def _columns(flapping: Mapping[api.NodeId, api.FlappingNode]) -> tuple[Column[api.Node], ...]:
    def status(node: api.Node) -> str:
        return f"{_word(node)}, {format_flapping(flapping[node.id])}" if node.id in flapping else _word(node)

    return (
        Column("ID", lambda node: node.id, id=True),
        Column("HOSTNAME", api.name_of),
        Column("STATUS", status, style=state_style),
        *_MORE_COLUMNS,
    )


_MORE_COLUMNS: tuple[Column[api.Node], ...] = (
    Column("AVAILABILITY", lambda node: shown_availability(node).name.capitalize(), style=state_style),
    Column("MANAGER STATUS", _manager),
    Column("CERT EXPIRES", certificate_age, style=lambda text: "red" if text.endswith(" ago") else ""),
    Column("CPUS", lambda node: api.format_cpus(_resources(node).nano_cpus), field="CPUs"),
    Column("MEMORY", lambda node: api.format_bytes(_resources(node).memory_bytes)),
    Column("ENGINE VERSION", lambda node: _engine(node).engine_version),
    Column("GENERIC", lambda node: api.format_generic_resources(_resources(node).generic), wide=True),
    Column("LABELS", lambda node: format_labels(node.spec.annotations.labels), wide=True),
    Column("ENGINE LABELS", lambda node: format_labels(_engine(node).labels), wide=True),
    Column("PLATFORM", _platform, wide=True),
    Column("ADDRESS", lambda node: node.status.addr, wide=True),
    Column("MESSAGE", lambda node: node.status.message, wide=True),
)


async def _docker_columns(client: Client, nodes: Sequence[api.Node]) -> tuple[Column[api.Node], ...]:
    """Return the columns that only --format has: whether a node serves the socket, and the state of its certificate."""
    from swarmlab.cli.swarm.settings import nodes_certified_by

    here = await _find_local_node_id(client)
    authority = next((cluster.root_ca for cluster in await client.list_clusters()), api.RootCA())
    root = authority.root_rotation.ca_cert if authority.root_rotation is not None else authority.ca_cert
    ready = nodes_certified_by(nodes, root) if root else frozenset()
    return (
        Column("SELF", lambda node: "true" if node.id == here else ""),
        Column(
            "TLS STATUS",
            lambda node: "Ready" if node.id in ready else "Needs Rotation" if root else "Unknown",
            field="TLSStatus",
        ),
    )


_FILTERS = {
    **OBJECT_FILTERS,
    "label": lambda node, value: has_label(_engine(node).labels, value),
    "node.label": lambda node, value: has_label(node.spec.annotations.labels, value),
    "role": enum_filter(lambda node: node.role, api.NodeRole),
    "availability": enum_filter(shown_availability, api.Availability),
    "status": enum_filter(lambda node: node.status.state, api.NodeState),
}


async def ls(options: argparse.Namespace) -> None:
    """List nodes by host name."""
    flapping: Mapping[api.NodeId, api.FlappingNode] = {}
    is_table = options.output in ("table", "wide") and options.format in (None, "table") and not options.quiet
    async with connect(options) as client:
        nodes = filtered(await client.list_nodes(), options.filter, _FILTERS)
        more = () if options.format in (None, "table") else await _docker_columns(client, nodes)
        if is_table:
            with suppress(api.NotLeader):
                flapping = {node.node: node for node in (await client.rebalance_status()).flapping}
    nodes.sort(key=lambda node: (api.natural_sort_key(api.name_of(node)), node.id))
    show_list(nodes, (*_columns(flapping), *more), options)
    if is_table:
        warn_of_expiry(nodes)


def warn_of_expiry(nodes: Sequence[api.Node]) -> None:
    """Print a warning for each node whose certificate expires soon or has expired."""
    now = time.time_ns()
    for node in nodes:
        validity = certificate_validity(node.certificate.certificate)
        if validity is not None and validity.remaining_share(now) <= WARN_LEFT:
            word = "expires" if validity.end > now else "has expired"
            name = api.name_of(node) or node.id
            text = f"the certificate of node {name} {word} at {format_instant(validity.end)}"
            print_line(f"Warning: {text}; {RENEWAL}", error=True)


async def promote(options: argparse.Namespace) -> None:
    """Make nodes managers."""
    async with connect(options) as client:
        nodes = dict(zip(options.names, await find_named(client, options), strict=True))
        for word, node in nodes.items():
            await _change_role(client, word, node, api.NodeRole.MANAGER)
        await warn_of_policy(client)
        for word, node in nodes.items():
            await wait_for(client, options, is_manager, node.id, word)


async def demote(options: argparse.Namespace) -> None:
    """Make managers workers."""
    async with connect(options) as client:
        nodes = dict(zip(options.names, await find_named(client, options), strict=True))
        local_id = await _find_local_node_id(client)
        others = {word: node for word, node in nodes.items() if node.id != local_id}
        for word, node in others.items():
            await _change_role(client, word, node, api.NodeRole.WORKER)
        for word, node in others.items():
            await wait_for(client, options, is_worker, node.id, word)
        # This node comes last: as a worker, it can neither demote the others nor watch them.
        if local := next((word for word in nodes if word not in others), None):
            await _change_role(client, local, nodes[local], api.NodeRole.WORKER)
            await wait_for(client, options, is_local_worker, local)


async def _find_local_node_id(client: Client) -> api.NodeId | None:
    """Return the node whose daemon serves the client; None if the server is no daemon."""
    try:
        return (await client.node_process()).node_id
    except api.Unsupported:
        return None


async def _change_role(client: Client, word: str, node: api.Node, role: api.NodeRole) -> None:
    is_promotion = role is api.NodeRole.MANAGER
    if node.spec.desired_role is not role:
        await _change_fields(client, node, desired_role=role)
        print(
            f"Node {word} promoted to a manager in the swarm."
            if is_promotion
            else f"Manager {word} demoted in the swarm."
        )
    elif (node.manager_status is not None) is is_promotion:
        print(f"Node {word} is already a {role.name.lower()}.")
    else:
        print(f"Node {word} is already being {'promoted' if is_promotion else 'demoted'}.")


async def _change_fields(client: Client, node: api.Node, **changes: object) -> None:
    """Change fields of the node's spec. What others have changed since it was listed stays."""
    node = await client.get_node(node.id)
    await update_spec(client, node, replace(node.spec, **changes))


async def _warn_of_waits(client: Client, node: api.Node, **changes: object) -> frozenset[api.ServiceId]:
    """Name the replicas that will wait for their data after these changes of the node. Return their services."""
    from swarmlab.cli.service.local_data import warn_of_waits

    return await warn_of_waits(client, node, replace(node, **changes))


async def update(options: argparse.Namespace) -> None:
    """Change the availability, labels or role of a node."""
    if options.availability is None and options.role is None and not options.label_add and not options.label_rm:
        raise UsageError(
            "nothing to change; add --availability, --role, --label-add or --label-rm", "swarmlab node update"
        )
    flags = ListFlags.of(options, "--label", "node")
    async with connect(options) as client:
        node = await find_node(client, options.node)
        present = node.spec.annotations
        changed = ITEM_TYPES[SettingType.LABELS].change(flags, present.labels)
        spec = replace(node.spec, annotations=replace(present, labels=changed))
        if options.availability is not None:
            spec = replace(spec, availability=api.Availability[options.availability.upper()])
        if options.role is not None:
            spec = replace(spec, desired_role=api.NodeRole[options.role.upper()])
        apart = await unconverged_services(client) if should_wait(options) else frozenset()
        apart |= await _warn_of_waits(client, node, spec=spec)
        demotes_itself = spec.desired_role is api.NodeRole.WORKER and node.id == await _find_local_node_id(client)
        if demotes_itself and should_wait(options) and options.availability is not None:
            raise UsageError(
                "as a worker, this node cannot wait for tasks; change its availability first, and then its role",
                "swarmlab node update",
            )
        await update_spec(client, node, spec)
        print(node.id)
        if demotes_itself:
            await wait_for(client, options, is_local_worker, api.name_of(node))
        elif spec.availability is api.Availability.DRAIN:
            await wait_for(client, options, node_drained, node.id, api.name_of(node), apart)
        else:
            await wait_for(client, options, cluster_converged, apart)


async def drain(options: argparse.Namespace) -> None:
    """Move the tasks of nodes to other nodes, and keep new ones away."""
    async with connect(options) as client:
        nodes = await find_named(client, options)
        for node in nodes:
            await _warn_of_waits(client, node, spec=replace(node.spec, availability=api.Availability.DRAIN))
            await _change_fields(client, node, availability=api.Availability.DRAIN)
            print_line(api.name_of(node) or node.id)
        for node in nodes:
            await wait_for(client, options, node_empty, node.id, api.name_of(node) or node.id)


async def stop(options: argparse.Namespace) -> None:
    """Kill workers of a local cluster, as in a power failure."""
    async with connect(options) as client:
        apart = await unconverged_services(client) if should_wait(options) else frozenset()
        nodes = {api.name_of(node): node for node in await client.list_nodes()}
        for name in options.names:
            if name in nodes:
                apart |= await _warn_of_waits(client, nodes[name], status=api.NodeStatus(state=api.NodeState.DOWN))
            await client.stop_worker(name)
            print(name)
        for name in options.names:
            await wait_for(client, options, node_in_state, name, api.NodeState.DOWN)
        await wait_for(client, options, cluster_converged, apart)


async def start(options: argparse.Namespace) -> None:
    """Restart workers that `node stop` killed."""
    async with connect(options) as client:
        for name in options.names:
            await client.start_worker(name)
            print(name)
        for name in options.names:
            await wait_for(client, options, node_in_state, name, api.NodeState.READY)
