"""Converts the nodes and services of a cluster to machines and task kinds of a trace.

Machines have only a name, resources and labels. All else that the scheduler compares with a node becomes a label of the
machines, such as `node.role`, and a constraint on it.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import NO_IMAGE
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND, is_node_bound
from swarmlab.laboratory.traces.nodes.machines import USUAL_LABELS
from swarmlab.laboratory.traces.trace import TaskKind, TraceMachine
from swarmlab.plugin import Group
from swarmlab.scheduling.facts.constraint import (
    DRIVERS,
    ENGINE_LABELS,
    NODE_LABELS,
    PLATFORM,
    Constraint,
    Constraints,
    attribute_text,
    canonical_key,
    node_attribute,
)
from swarmlab.scheduling.facts.mounts import SLOT_TEMPLATE
from swarmlab.scheduling.facts.task_states import reservations
from swarmlab.scheduling.scheduler.columns.demand import group_of_service
from swarmlab.scheduling.scheduler.rules.filters import lacks_driver, lacks_platform

#: {label of the machines: function that returns its value for a node; "" if it has none}
NodeLabels = dict[str, Callable[[api.Node], str]]

#: Characters that the name of a label in a constraint cannot have.
_OTHER_SIGNS = re.compile(r"[^A-Za-z0-9_.]+")


def task_kind(
    service: api.Service, spec: api.TaskSpec, labels: NodeLabels, nodes: Iterable[api.Node] | None = None
) -> TaskKind:
    """Return the kind of a service's tasks. The labels in its constraints are added to `labels`.

    `nodes`: if they are all known, platforms and drivers that each of them has give no constraint.
    """
    group = group_of_service(replace(service, spec=replace(service.spec, task=spec)), 1)
    constraints = [_as_label(constraint, labels) for constraint in group.constraints]
    for name, lacks in _requirements(group).items():
        if nodes is None or any(map(lacks, nodes)):
            labels[name] = partial(_missing, lacks)
            constraints.append(f"{NODE_LABELS}{name} != missing")
    mode = api.mode_of(service.spec)
    return TaskKind(
        name=service.spec.annotations.name,
        resources=reservations(spec),
        constraints=tuple(constraints),
        max_replicas=1 if mode.is_global or group.host_ports else group.max_replicas,
        labels={**service.spec.annotations.labels, **({NODE_BOUND: "true"} if is_node_bound(service) else {})},
        service=not mode.is_job,
        image=spec.container.image if spec.container else "",
    )


def service_rules(spec: api.ServiceSpec) -> api.ServiceSpec:
    """Return `TaskKind.rules`: the spec without image, commands, variables, and references to other objects."""
    own = spec.task.container or api.ContainerSpec()
    check = own.healthcheck
    container = api.ContainerSpec(
        image=NO_IMAGE,
        labels=own.labels,
        mounts=tuple(mount for mount in own.mounts if mount.type != api.MountType.CLUSTER),
        healthcheck=replace(check, test=("CMD", "true")) if check and check.test[1:] else check,
        stop_grace_period=own.stop_grace_period,
        # The mover of a Docker Swarm only checks whether any template reads the slot.
        env=("SLOT={{.Task.Slot}}",) if any(map(SLOT_TEMPLATE.search, (own.hostname, *own.env))) else (),
    )
    placement = api.Placement(preferences=spec.task.placement.preferences if spec.task.placement else ())
    task = api.TaskSpec(
        container=container, resources=spec.task.resources, restart=spec.task.restart, placement=placement
    )
    return replace(spec, annotations=api.Annotations(), task=task, networks=())


def unusual_attributes(nodes: Iterable[api.Node]) -> NodeLabels:
    """Return the labels for the attributes that some node has, and a made-up machine lacks."""
    keys: dict[str, None] = {}
    for node in nodes:
        engine = node.description.engine if node.description else None
        keys |= {f"{ENGINE_LABELS}{label}": None for label in (engine.labels if engine else ())}
        keys |= {key: None for key, usual in USUAL_LABELS.items() if node_attribute(node, key) not in ("", usual)}
    return {key: partial(node_attribute, key=key) for key in keys}


def suits_node(service: api.Service, node: api.Node) -> bool:
    """Return whether tasks of the service may run on the node, whatever is free there."""
    group = group_of_service(service, 1)
    lacks = _requirements(group).values()
    return Constraints.parse(group.constraints).match(node) and not any(missing(node) for missing in lacks)


def trace_machine(node: api.Node, hostnames: Counter[str], labels: NodeLabels) -> TraceMachine:
    """Return the machine of a node, with these labels. Nodes that share one of the `hostnames` get their id."""
    name = api.node_name(node)
    description = node.description or api.NodeDescription()
    values = {label: labels[label](node) for label in sorted(labels)}
    return TraceMachine(
        name=name if name and hostnames[name] == 1 else f"{name}-{node.id}",
        resources=description.resources or api.Resources(),
        labels={**node.spec.annotations.labels, **{label: value for label, value in values.items() if value}},
    )


def _as_label(text: str, labels: NodeLabels) -> str:
    """Convert a constraint on an attribute of nodes to one on a label, which is added to `labels`."""
    try:
        (constraint,) = Constraints.parse([text]).items
    except api.InvalidSpec:
        return text  # The reader of the trace reports it with the name of the service.
    key, sign = canonical_key(constraint.key), "==" if constraint.equal else "!="
    if key is None or key.startswith(NODE_LABELS) or key == "node.hostname":
        return text
    if key == "node.ip":  # It is compared with networks, too.
        name = f"{key}.{_OTHER_SIGNS.sub('-', constraint.value)}"
        labels[name] = partial(_in_network, Constraint(key, True, constraint.value))
        return f"{NODE_LABELS}{name} {sign} yes"
    labels[key] = partial(node_attribute, key=key)
    return f"{NODE_LABELS}{key} {sign} {constraint.value}"


def _in_network(constraint: Constraint, node: api.Node) -> str:
    return "yes" if constraint.accepts(node.status.addr) else ""


def _requirements(group: Group) -> Mapping[str, Callable[[api.Node], bool]]:
    """Return {label: whether a node lacks it} for the platforms and the drivers of a group."""
    found: dict[str, Callable[[api.Node], bool]] = {}
    if group.platforms:
        name = ".".join("-".join(filter(None, platform)) for platform in group.platforms)
        found[f"platform.{_OTHER_SIGNS.sub('-', name)}"] = lambda node: lacks_platform(
            group, attribute_text(node, PLATFORM)
        )
    if group.drivers:
        name = ".".join("-".join(driver) for driver in group.drivers)
        found[f"driver.{_OTHER_SIGNS.sub('-', name)}"] = lambda node: lacks_driver(
            group.drivers, attribute_text(node, DRIVERS)
        )
    return found


def _missing(lacks: Callable[[api.Node], bool], node: api.Node) -> str:
    return "missing" if lacks(node) else ""
