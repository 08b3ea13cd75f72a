"""Warnings about valid service specs that probably contain a mistake."""

import difflib
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import PurePosixPath

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.networks import LOCAL_DRIVER, PROCESS_NETWORK
from swarmlab.api.nodes import PROCESS_ENGINE, SIM_ENGINE, SIMULATED_LABEL
from swarmlab.api.quantities import format_bytes, format_cpus
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.control_plane.manager.controlapi.data_warnings import find_data_warnings
from swarmlab.control_plane.manager.controlapi.nodes import engine_labels
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import OWN, WHOLE, Term, affinity_terms, families, format_term
from swarmlab.scheduling.allocator.carriers import (
    NODES_OPTION,
    NetworkCarriers,
    carrier_of,
    has_driver,
    runs_containers,
    why_no_overlay,
)
from swarmlab.scheduling.allocator.networks import OVERLAY, connects_tasks, driver_state_name, find_network
from swarmlab.scheduling.facts.constraint import (
    ATTRIBUTES,
    ENGINE_LABELS,
    NODE_LABELS,
    Constraint,
    Constraints,
    canonical_key,
    node_attribute,
)
from swarmlab.scheduling.facts.data_nodes import (
    follows_docker,
)
from swarmlab.scheduling.facts.mounts import find_engine_socket
from swarmlab.scheduling.scheduler.columns.demand import generic_supplies, held_units
from swarmlab.settings import SERVICE_SETTINGS

#: Tasks of one service for which a node counts as having room, unless the service's settings allow fewer.
_TASKS_PER_NODE = 250
#: Replicas are far beyond the room if they exceed it by this factor, and also by this number.
_FAR_FACTOR, _FAR_EXCESS = 2, 10
#: Directory of secrets in containers.
_SECRETS = PurePosixPath("/run/secrets")
#: The Docker API of a node process with the default state directory.
_DOCKER_SOCKET = "/var/lib/swarmlab/docker.sock"
#: Values of a setting that change nothing. Docker clients send them, too.
_EMPTY: Sequence[object] = (0, -1, "", (), {}, None, api.Privileges())


def service_warnings(view: Snapshot, spec: api.ServiceSpec, docker_socket: str = "") -> tuple[str, ...]:
    """Return warnings about a valid spec. They do not prevent the request.

    Nodes may still join or get labels, so these are no errors: a constraint that no node meets, with the most similar
    key or value that exists; a preference for a label that no node has; a reservation that exceeds every node; far more
    replicas than fit; an order of updates that host ports prevent; a missing command, or a path that only containers
    have, where all tasks are processes; a network that does not connect the whole cluster; an affinity term that refers
    to a missing object.
    Constraints and terms must be valid. `docker_socket` is as for `find_wrong_socket`.
    """
    nodes = view.nodes()
    placement = spec.task.placement
    found = list(_simulation_warnings(spec, nodes))
    if placement is not None:
        for constraint in Constraints.parse(placement.constraints).items:
            found += _constraint_warnings(constraint, nodes)
        for descriptor in api.spread_descriptors(placement):
            found += _preference_warnings(descriptor, nodes)
        if len(placement.preferences) > api.MAX_PREFERENCES:
            found.append(
                f"{len(placement.preferences)} placement preferences: those after the first {api.MAX_PREFERENCES} "
                "are ignored; --placement-pref-rm removes them"
            )
    if spec.task.resources is not None and spec.task.resources.reservations is not None:
        found += _reservation_warnings(spec.task.resources.reservations, nodes)
    found += _replica_warnings(spec, nodes)
    found += _order_warnings(spec, view)
    found += find_data_warnings(spec, view)
    found += _process_warnings(spec, nodes)
    found += _read_only_warnings(spec, nodes)
    found += _network_warnings(spec, view)
    if wrong := find_wrong_socket(spec, nodes, docker_socket):
        found.append("; ".join(wrong))
    for term in affinity_terms(spec.annotations.labels).values():
        for choice in (term, *term.otherwise):
            found += _term_warnings(choice, spec, view)
    return tuple(dict.fromkeys(found))


def find_wrong_socket(spec: api.ServiceSpec, nodes: Sequence[api.Node], docker_socket: str) -> tuple[str, str] | None:
    """Return text and remedy if the service mounts the socket of an Engine that is not part of the cluster.

    The mount is not replaced: the Engine's socket admits the group `docker`, and outlives the node process.
    `docker_socket` is the path of the cluster's Docker API; empty: the usual one.
    """
    mount = find_engine_socket(spec.task)
    if mount is None or not any(runs_containers(node) and carrier_of(node) != OVERLAY for node in nodes):
        return None
    rest = f":{mount.target}{':ro' if mount.readonly else ''}"
    return (
        f"service {spec.annotations.name}: {mount.source} shows one Engine's containers, but no services or nodes",
        f"if the program needs those, as Traefik does, change the mount '{mount.source}{rest}' to "
        f"'{docker_socket or _DOCKER_SOCKET}{rest}', and run it on a manager",
    )


def find_simulated_nodes(nodes: Sequence[api.Node]) -> list[api.Node]:
    """Return the ready, undrained nodes that simulate their tasks."""
    return _find_usable_nodes(nodes, SIM_ENGINE)


def _find_usable_nodes(nodes: Sequence[api.Node], version: str) -> list[api.Node]:
    """Return the ready, undrained nodes whose engine version begins with `version`."""
    found = []
    for node in nodes:
        if node.status.state is not api.NodeState.READY or node.spec.availability is api.Availability.DRAIN:
            continue
        engine = node.description.engine if node.description is not None else None
        if engine is not None and engine.engine_version.startswith(version):
            found.append(node)
    return found


def _simulation_warnings(spec: api.ServiceSpec, nodes: Sequence[api.Node]) -> Iterator[str]:
    simulated = find_simulated_nodes(nodes)
    for node in simulated:
        if why := engine_labels(node).get(SIMULATED_LABEL):
            yield f"tasks are simulated, so nothing runs: {why}"
    if simulated and spec.endpoint is not None and spec.endpoint.ports:
        yield "published ports: simulated tasks accept no connections"


def _read_only_warnings(spec: api.ServiceSpec, nodes: Sequence[api.Node]) -> Iterator[str]:
    """Yield a warning for each read-only mount if a node runs processes, whose mounts are only symbolic links."""
    names = sorted(map(api.node_name, _find_usable_nodes(nodes, PROCESS_ENGINE)))
    if names and spec.task.container is not None:
        for mount in spec.task.container.mounts:
            if mount.readonly:
                yield f"mount {mount.target}: not read-only on {_some(names)}, where tasks are processes"


def _process_warnings(spec: api.ServiceSpec, nodes: Sequence[api.Node]) -> Iterator[str]:
    """Yield warnings about what only containers have: some settings, paths of their own, the command of an image."""
    container = spec.task.container
    engines = [node.description.engine for node in nodes if node.description is not None and node.description.engine]
    if container is None or not engines or not all(one.engine_version.startswith(PROCESS_ENGINE) for one in engines):
        return
    # Limits come first.
    ignored = dict.fromkeys(
        setting.container_only
        for setting in sorted(SERVICE_SETTINGS, key=lambda setting: setting.field.startswith("task.container."))
        if setting.container_only and setting.value_in(spec) not in _EMPTY
    )
    if ignored:
        yield f"{', '.join(ignored)}: no effect, since no node has Docker and tasks are processes"
    for path, variable in _container_paths(container):
        used = re.compile(rf"(?<![\w}}/.]){re.escape(path)}(?![\w.-])")
        if any(used.search(word) for word in (*container.command, *container.args, *container.env)):
            yield f"{path}: not there, since no node has Docker and tasks are processes; they find it in ${variable}"
    if not container.command and not container.args:
        yield (
            f"image {container.image}: not used, since no node has Docker and tasks are processes; "
            "the service needs a command"
        )


def _container_paths(container: api.ContainerSpec) -> Iterator[tuple[str, str]]:
    """Yield the paths of secrets, configs and mounts in containers, each with the variable that processes have."""
    for secret in container.secrets:
        yield str(_SECRETS / (secret.file.name if secret.file is not None else "")), "SWARMLAB_SECRETS_DIR"
    for config in container.configs:
        if config.file is not None:
            yield str(PurePosixPath("/", config.file.name)), "SWARMLAB_CONFIGS_DIR"
    for mount in container.mounts:
        if mount.target not in ("/", mount.source):
            yield mount.target.rstrip("/"), "SWARMLAB_MOUNTS_DIR"


#: The options that act on an overlay of the own nodes; the usual ones first. The Engine reads the last two.
_OVERLAY_OPTIONS = (
    "encrypted",
    api.MTU_OPTION,
    NODES_OPTION,
    api.VXLAN_LIST,
    "com.docker.network.container_iface_prefix",
    "com.docker.network.host_ipv4",
)


def _network_warnings(spec: api.ServiceSpec, view: Snapshot) -> Iterator[str]:
    found = [find_network(view, one.target) for one in spec.task.networks]
    for network in filter(None, found):
        driver = network.spec.driver_config.name if network.spec.driver_config is not None else ""
        if driver in ("macvlan", "ipvlan") and not any(has_driver(node, driver) for node in view.nodes()):
            yield f"network {api.name_of(network)}: its tasks will wait, since only stock Docker Engines have {driver}"
    networks = [network for network in found if network is not None and connects_tasks(network)]
    if not networks:
        return
    carriers = NetworkCarriers(view.nodes())
    for network in networks:
        name, driver = api.name_of(network), carriers.choose(network, driver_state_name(network))
        for option in sorted(
            api.driver_options(network).keys() - _OVERLAY_OPTIONS if driver == api.OWN_OVERLAY else ()
        ):
            yield f"network {name}: the option {option} has no effect, wanted: {', '.join(_OVERLAY_OPTIONS[:3])}"
        if driver == PROCESS_NETWORK:
            yield f"network {name}: processes do not find each other by name on it, wanted: published ports"
        elif NODES_OPTION in api.driver_options(network):
            continue
        elif driver.startswith(LOCAL_DRIVER) and any(carrier_of(node) not in ("", driver) for node in view.nodes()):
            there = [node_attribute(node, "node.hostname") for node in view.nodes() if carrier_of(node) == driver]
            where = f"network {name}: it is within one machine, so all its tasks run there ({_some(sorted(there))})"
            yield f"{where}; {why_no_overlay(network, carriers, view.nodes())}"


def _term_warnings(choice: Term, spec: api.ServiceSpec, view: Snapshot) -> Iterator[str]:
    """Yield warnings about one choice of a term: missing services, labels and topology domains."""
    nodes = view.nodes()
    prefix = f"affinity {format_term(replace(choice, otherwise=()))}"
    if choice.node:
        for constraint in Constraints.parse((choice.node,)).items:
            yield from (f"affinity: {text}" for text in _constraint_warnings(constraint, nodes))
    others = [service.spec.annotations for service in view.services()]
    others.append(spec.annotations)
    if choice.service and choice.service != OWN and view.service(api.ServiceId(choice.service)) is None:
        names = sorted({annotations.name for annotations in others})
        if choice.service not in names:
            yield f"{prefix}: there is no service {choice.service}{_near(choice.service, [*names, OWN])}"
    key, value = choice.label
    if key:
        values = sorted({annotations.labels[key] for annotations in others if key in annotations.labels})
        if not values:
            keys = sorted({name for annotations in others for name in annotations.labels})
            yield f"{prefix}: no service has the label {key}{_near(key, keys)}"
        elif value not in values:
            yield f"{prefix}: no service has {key}={value}{_near(value, values)}; {key} is {_some(values)}"
    if choice.is_about_tasks and nodes and not any(node_attribute(node, choice.domain) for node in nodes):
        yield f"{prefix}: no node has the label {choice.domain}{_near(choice.domain, _keys(nodes))}"


def _constraint_warnings(constraint: Constraint, nodes: Sequence[api.Node]) -> Iterator[str]:
    key = canonical_key(constraint.key)
    if key is None:
        hint = _near(constraint.key, _keys(nodes))
        yield f"constraint {constraint}: no node can meet it, there is no key {constraint.key}{hint}"
        return
    if not nodes:
        return
    values = sorted({node_attribute(node, key) for node in nodes})
    if any(constraint.accepts(value) for value in values):
        return
    if _is_label(key) and not any(values):
        yield f"constraint {constraint}: no node has the label {key}{_near(key, _keys(nodes))}"
    else:
        present = [value for value in values if value]
        text = f"constraint {constraint}: no node meets it{_near(constraint.value, present)}; {key} is {_some(present)}"
        # A single manager that runs beside its workers is no node.
        is_role = key == "node.role" and present == ["worker"]
        yield text + ("; 'swarmlab --managers 3' starts managers that run tasks" if is_role else "")


def _preference_warnings(descriptor: str, nodes: Sequence[api.Node]) -> Iterator[str]:
    key = canonical_key(descriptor)
    if key is None or not _is_label(key):
        hint = _near(descriptor, [known for known in _keys(nodes) if _is_label(known)])
        yield (
            f"placement preference spread={descriptor}: it has no effect, only {NODE_LABELS}NAME and "
            f"{ENGINE_LABELS}NAME can be spread over{hint}"
        )
    elif nodes and not any(node_attribute(node, key) for node in nodes):
        yield f"placement preference spread={descriptor}: no node has the label {key}{_near(key, _keys(nodes))}"


def _largest_requests(node: api.Node) -> dict[str, int]:
    """Return {kind of generic resource: the most that one task can reserve}, also for any devices of a family."""
    found = {kind: units.total for kind, units in generic_supplies(node).items()}
    for family, kinds in families(found).items():
        sizes = [found[kind] for kind in kinds]
        found[f"{family}_any"] = WHOLE * sum(size >= WHOLE for size in sizes) or max(sizes)
    return found


def _reservation_warnings(wanted: api.Resources, nodes: Sequence[api.Node]) -> Iterator[str]:
    """Compare each resource with the largest node, so that the warning names what to change."""
    offers = [
        (node.description.resources, _largest_requests(node))
        for node in nodes
        if node.description is not None and node.description.resources
    ]
    if not offers:
        return
    is_short = False
    cpus = max(offer.nano_cpus for offer, _ in offers)
    if wanted.nano_cpus > cpus:
        is_short = True
        yield f"reservation of {format_cpus(wanted.nano_cpus)} CPUs: no node has more than {format_cpus(cpus)}"
    memory = max(offer.memory_bytes for offer, _ in offers)
    if wanted.memory_bytes > memory:
        is_short = True
        yield f"reservation of {format_bytes(wanted.memory_bytes)} memory: no node has more than {format_bytes(memory)}"
    needs = {kind: sum(units.values()) for kind, units in held_units(wanted.generic).items()}
    for kind, count in needs.items():
        most = max(generic.get(kind, 0) for _, generic in offers)
        if count > most:
            is_short = True
            hint = _near(kind, sorted({name for _, generic in offers for name in generic})) if most == 0 else ""
            yield f"reservation of {count} {kind}: no node has more than {most}{hint}"
    if not is_short and not any(
        wanted.nano_cpus <= offer.nano_cpus
        and wanted.memory_bytes <= offer.memory_bytes
        and all(generic.get(kind, 0) >= count for kind, count in needs.items())
        for offer, generic in offers
    ):
        yield "reservation: every part of it fits on some node, but no node can hold all of it"


def _replica_warnings(spec: api.ServiceSpec, nodes: Sequence[api.Node]) -> Iterator[str]:
    """Yield a warning if the replicas would be far too many even for empty nodes. No room at all has other warnings."""
    replicas = spec.replicated.replicas if spec.replicated is not None else 0
    constraints = Constraints.parse(spec.task.placement.constraints if spec.task.placement is not None else ())
    suitable = [node for node in nodes if node.spec.availability is api.Availability.ACTIVE and constraints.match(node)]
    room = sum(_count_room(spec, node) for node in suitable if node.status.state is not api.NodeState.DOWN)
    if room and replicas > max(_FAR_FACTOR * room, room + _FAR_EXCESS):
        if STACK_LABEL in spec.annotations.labels:
            way_out = f"correct deploy.replicas of {spec.annotations.name} in the stack file"
        else:
            way_out = f"'swarmlab service scale {spec.annotations.name}=N' corrects that"
        yield f"{replicas} replicas: the cluster has room for about {room}; {way_out}"


def _count_room(spec: api.ServiceSpec, node: api.Node) -> int:
    """Return how many tasks of the service fit on the node if it is empty."""
    wanted = (spec.task.resources or api.ResourceRequirements()).reservations or api.Resources()
    offer = (node.description or api.NodeDescription()).resources or api.Resources()
    supplies = _largest_requests(node)
    amounts = [(offer.nano_cpus, wanted.nano_cpus), (offer.memory_bytes, wanted.memory_bytes)]
    amounts += [(supplies.get(kind, 0), sum(units.values())) for kind, units in held_units(wanted.generic).items()]
    limits = [_TASKS_PER_NODE, *(has // needs for has, needs in amounts if needs)]
    if spec.task.placement is not None and spec.task.placement.max_replicas:
        limits.append(spec.task.placement.max_replicas)
    if _list_host_ports(spec):
        limits.append(1)
    return min(limits)


def _list_host_ports(spec: api.ServiceSpec) -> list[str]:
    return [
        f"{port.published_port}/{port.protocol.name.lower()}"
        for port in (spec.endpoint.ports if spec.endpoint is not None else ())
        if port.publish_mode == api.PublishMode.HOST and port.published_port
    ]


def _order_warnings(spec: api.ServiceSpec, view: Snapshot) -> Iterator[str]:
    """Yield a warning if a start-first update needs a host port that the old tasks hold on all suitable nodes."""
    ports = _list_host_ports(spec)
    replicas = spec.replicated.replicas if spec.replicated is not None else 0
    if not ports or api.update_config(spec).order != api.UpdateOrder.START_FIRST:
        return
    constraints = Constraints.parse(spec.task.placement.constraints if spec.task.placement is not None else ())
    suitable = sum(map(constraints.match, view.nodes()))
    if spec.global_ is not None and not follows_docker(view):
        yield f"update order start-first: updates are stop-first, since old tasks hold host port {', '.join(ports)}"
    elif spec.global_ is not None or replicas >= suitable > 0:
        yield (
            f"update order start-first: updates cannot end, because the old tasks hold host port {', '.join(ports)} on "
            "all suitable nodes until new ones run; use stop-first"
        )


def _is_label(key: str) -> bool:
    return key.startswith((NODE_LABELS, ENGINE_LABELS))


def _keys(nodes: Sequence[api.Node]) -> list[str]:
    labels = {NODE_LABELS + label for node in nodes for label in node.spec.annotations.labels}
    labels |= {ENGINE_LABELS + label for node in nodes for label in engine_labels(node)}
    return [*ATTRIBUTES, *sorted(labels)]


def _near(word: str, known: Iterable[str]) -> str:
    """Return a question with the most similar known word, or an empty text.

    The parts after the last dot have to be similar: otherwise all labels are, since their keys begin alike.
    """
    by_end: dict[str, list[str]] = {}
    for name in known:
        by_end.setdefault(_end(name), []).append(name)
    similar = difflib.get_close_matches(_end(word), by_end, n=1, cutoff=0.6)
    if not similar:
        return ""
    best = difflib.get_close_matches(word, by_end[similar[0]], n=1, cutoff=0)
    return api.did_you_mean(best)


def _end(key: str) -> str:
    return key.rpartition(".")[2].lower()


def _some(values: Sequence[str]) -> str:
    shown = ", ".join(values[:5])
    left = len(values) - 5
    return (shown or "empty everywhere") + (f" and {left} others" if left > 0 else "")
