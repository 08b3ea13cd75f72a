"""Demand: what tasks need from a node, which affinity terms services have, and the pending tasks, grouped by both.

For generic resources also what nodes report, what tasks hold, and which units the next task gets.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence, Set
from operator import attrgetter, itemgetter
from typing import NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.manager.job_labels import JOB_LABEL, PRIORITY_LABEL, QUEUE_LABEL, USER_LABEL, priority_of
from swarmlab.manager.moves import MOVE_TO
from swarmlab.manager.orchestrator.slots import age_key
from swarmlab.plugin import (
    OWN,
    ClusterView,
    Group,
    Host,
    Reservation,
    ResolvedTerm,
    Term,
    family_asked,
)
from swarmlab.store import Snapshot

_NO_RESOURCES = api.Resources()
_ANYWHERE = api.Placement()
_ID, _PLATFORM_PAIR = attrgetter("id"), attrgetter("os", "architecture")
# Read for every task of every commit: a name of the module is faster than one of the class.
_ASSIGNED, _RUNNING, _COMPLETE = api.TaskState.ASSIGNED, api.TaskState.RUNNING, api.TaskState.COMPLETE


def occupies_node(task: api.Task) -> bool:
    """Return whether the task is on a node and holds resources there, even if it is shutting down."""
    return bool(task.node_id) and _ASSIGNED <= task.status.state <= _RUNNING


def is_active(task: api.Task) -> bool:
    """Return whether the task is not shutting down."""
    return task.desired_state <= _COMPLETE


def reservations(spec: api.TaskSpec) -> api.Resources:
    """Return the reservations of one task; empty if there are none."""
    resources = spec.resources
    return (resources.reservations if resources is not None else None) or _NO_RESOURCES


#: Key of the units that are counted and have no names.
COUNTED = ""

#: {name of a unit: how often it is held}; counted units under COUNTED.
Held = Mapping[str, int]


class GenericSupply(api.Value, frozen=True):
    """Units of one kind that a node reports: a number or names, never both."""

    amount: int = 0
    names: tuple[str, ...] = ()

    @property
    def total(self) -> int:
        """Number of units."""
        return len(self.names) if self.names else self.amount

    def free(self, held: Held) -> int:
        """Return the number of free units; may be negative.

        A held unit that the node no longer reports by name takes nothing from the others. If the node has changed
        between names and a number, each held unit counts as one.
        """
        if not self.names:
            return self.amount - sum(held.values())
        return sum(name not in held for name in self.names) - held.get(COUNTED, 0)

    def claim(self, kind: str, need: int, held: Held) -> tuple[api.GenericResource, ...] | None:
        """Return the first `need` free units for one task; None if there are fewer."""
        if self.free(held) < need:
            return None
        if not self.names:
            return (api.GenericResource(discrete_resource_spec=api.DiscreteGenericResource(kind, need)),)
        free = [name for name in self.names if name not in held][:need]
        return tuple(api.GenericResource(named_resource_spec=api.NamedGenericResource(kind, name)) for name in free)


def generic_supplies(node: api.Node) -> dict[str, GenericSupply]:
    """Return {kind: units that the node reports}, sorted by kind; names in the order of the report, each once."""
    resources = node.description.resources if node.description is not None else None
    reported = held_units(resources.generic if resources is not None else ())
    return {
        kind: GenericSupply(units.get(COUNTED, 0), tuple(name for name in units if name != COUNTED))
        for kind, units in sorted(reported.items())
    }


def held_units(assigned: Iterable[api.GenericResource]) -> dict[str, dict[str, int]]:
    """Return {kind: {name: times}}, of what a task was given or a node reports."""
    found: dict[str, dict[str, int]] = {}
    for item in assigned:
        if item.discrete_resource_spec is not None:
            counted = item.discrete_resource_spec
            held = found.setdefault(counted.kind, {})
            held[COUNTED] = held.get(COUNTED, 0) + counted.value
        elif item.named_resource_spec is not None:
            held = found.setdefault(item.named_resource_spec.kind, {})
            held[item.named_resource_spec.value] = held.get(item.named_resource_spec.value, 0) + 1
    return found


def merge_holdings(first: Held, second: Held) -> dict[str, int]:
    """Return the sum of both holdings."""
    total = dict(first)
    for name, count in second.items():
        total[name] = total.get(name, 0) + count
    return total


def choose_units(
    needs: Mapping[str, int], reported: Mapping[str, GenericSupply], held: Mapping[str, Held]
) -> Sequence[api.GenericResource] | None:
    """Return units for one task that needs `needs`, {kind: units}; None if a kind has too few."""
    found: list[api.GenericResource] = []
    for kind in sorted(needs):
        units = reported.get(kind, GenericSupply()).claim(kind, needs[kind], held.get(kind, {}))
        if units is None:
            return None
        found += units
    return found


def generic_units(generic: Iterable[api.GenericResource]) -> dict[str, int]:
    """Return {kind: units} of discrete and named resources, sorted by kind."""
    found = {kind: sum(units.values()) for kind, units in sorted(held_units(generic).items())}
    return {kind: count for kind, count in found.items() if count > 0}


def reservation_of(spec: api.TaskSpec) -> Reservation:
    """Return what one task of the spec reserves."""
    wanted = reservations(spec)
    cpus, memory = max(wanted.nano_cpus, 0), max(wanted.memory_bytes, 0)
    if not wanted.generic:
        return Reservation(cpus, memory)
    generic, devices = generic_units(wanted.generic), {}
    for kind in list(generic):
        family = family_asked(kind)
        if family:
            devices[family] = generic.pop(kind)
    return Reservation(cpus, memory, generic, devices)


def host_ports(endpoint: api.Endpoint | None) -> tuple[tuple[str, int], ...]:
    """Return the (protocol, port) pairs that the task uses on its host."""
    if endpoint is None:
        return ()
    requested = endpoint.spec.ports if endpoint.spec is not None else ()
    return tuple(
        (port.protocol.name.lower(), port.published_port)
        for port in endpoint.ports or requested
        if port.publish_mode == api.PublishMode.HOST and port.published_port
    )


def has_cluster_volumes(spec: api.TaskSpec) -> bool:
    """Return whether a mount needs a cluster volume."""
    mounts = spec.container.mounts if spec.container is not None else ()
    return bool(mounts) and any(mount.type == api.MountType.CLUSTER for mount in mounts)


def required_drivers(spec: api.TaskSpec, networks: Iterable[api.NetworkAttachment]) -> tuple[tuple[str, str], ...]:
    """Return the (type, name) pairs of the drivers that the node must have.

    Source: SwarmKit `scheduler/filter.go`, PluginFilter.
    """
    found = []
    for mount in spec.container.mounts if spec.container is not None else ():
        options = mount.volume_options
        driver = options.driver_config.name if options is not None and options.driver_config is not None else ""
        if mount.type == api.MountType.VOLUME and driver not in ("", "local"):
            found.append(("Volume", driver))
    for attachment in networks:
        network = attachment.network
        if network is None or network.spec.ingress:
            continue  # Nodes without the driver of the ingress network serve published ports through their relay.
        if network.driver_state is not None and network.driver_state.name:
            found.append(("Network", network.driver_state.name))
    if spec.log_driver is not None and spec.log_driver.name not in ("", "none"):
        found.append(("Log", spec.log_driver.name))
    return tuple(sorted(set(found))) if found else ()


def to_group(group_id: str, first: api.Task, service: api.Service | None, count: int) -> Group:
    """Return the group of `count` tasks equal to `first`."""
    annotations = service.spec.annotations if service is not None else first.service_annotations
    placement = first.spec.placement or _ANYWHERE
    group = Group(
        id=group_id,
        service=first.service_id,
        service_name=annotations.name,
        labels=annotations.labels,
        spec=first.spec,
        spec_version=first.spec_version.index if first.spec_version is not None else 0,
        count=count,
        reservation=reservation_of(first.spec),
        constraints=placement.constraints,
        preferences=_preferences(placement) if placement.preferences else (),
        platforms=tuple(map(_PLATFORM_PAIR, placement.platforms)),
        max_replicas=placement.max_replicas,
        host_ports=host_ports(first.endpoint),
        drivers=required_drivers(first.spec, first.networks),
    )
    if first.service_id:
        labels = annotations.labels
        if not labels or not (PRIORITY_LABEL in labels or USER_LABEL in labels or QUEUE_LABEL in labels):
            return group
        priority = priority_of(labels)
    else:
        labels = first.annotations.labels
        if not labels or not job_of(first):
            return group
        priority = int(labels.get(PRIORITY_LABEL, 0))
    user, queue = labels.get(USER_LABEL, ""), labels.get(QUEUE_LABEL, "")
    return replace(group, job=job_of(first), user=user, queue=queue, priority=priority)


def job_of(task: api.Task) -> str:
    """Return the name of the job of a task without a service; empty if it has none."""
    return "" if task.service_id else task.annotations.labels.get(JOB_LABEL, "")


def group_of_service(service: api.Service, count: int, networks: Iterable[api.NetworkAttachment] = ()) -> Group:
    """Return the group of `count` more tasks of the service on those networks, with its present spec."""
    version = service.spec_version
    like = api.Task(
        service_id=service.id,
        spec=service.spec.task,
        spec_version=version,
        endpoint=service.endpoint if service.endpoint is not None else api.Endpoint(service.spec.endpoint),
        networks=tuple(networks),
    )
    return to_group(group_id(service.id, version.index if version is not None else 0), like, service, count)


def group_id(service: str, spec_version: int) -> str:
    """Return the id of the group of a service's tasks with one spec version."""
    return f"{group_prefix(service)}{spec_version}"


def group_prefix(service: str) -> str:
    """Return the beginning of the ids of all groups of a service."""
    return f"{service}@"


def _preferences(placement: api.Placement) -> tuple[str, ...]:
    return tuple(
        preference.spread.spread_descriptor for preference in placement.preferences if preference.spread is not None
    )


#: Key of equal tasks: service and spec version. Without a version (-1), all that the filters read and the job.
Key = tuple[api.ServiceId, int, bytes]
_PENDING, _REMOVE = api.TaskState.PENDING, api.TaskState.REMOVE


class TaskBatch(api.Value, frozen=True):
    """Equal tasks, oldest first."""

    id: str
    tasks: tuple[api.Task, ...]
    #: Their ids, read while the tasks are in the cache of the processor. Later, in a large round, it takes much longer.
    names: tuple[api.TaskId, ...]

    def split(self, count: int) -> tuple["TaskBatch", "TaskBatch"]:
        """Return the oldest `count` tasks, and the others."""
        return (
            TaskBatch(self.id, self.tasks[:count], self.names[:count]),
            TaskBatch(self.id, self.tasks[count:], self.names[count:]),
        )


class PendingTasks:
    """All pending tasks, updated with each change. So a round costs what is pending, not what runs."""

    def __init__(self, tasks: Iterable[api.Task] = ()) -> None:
        #: {id: present version of the task}
        self.tasks = {task.id: task for task in tasks if task.status.state == _PENDING and task.desired_state < _REMOVE}
        #: {id: why the last round left the task pending}, also of tasks that have a node since.
        self._codes: dict[api.TaskId, api.ReasonCode] = {}

    def __len__(self) -> int:
        return len(self.tasks)

    def add(self, task: api.Task) -> None:
        """Add or update a PENDING task."""
        if task.desired_state < _REMOVE:
            self.tasks[task.id] = task
        else:
            # It needs neither a node nor an end: it is deleted as it is.
            self.remove(task.id)

    def remove(self, task: api.TaskId) -> None:
        """Remove a task that is no longer pending."""
        self.tasks.pop(task, None)

    def set_codes(self, codes: Iterable[tuple[api.TaskId, api.ReasonCode]]) -> None:
        """Store why a round left these tasks pending."""
        self._codes.update(codes)

    def count_codes(self) -> Counter[api.ReasonCode]:
        """Return the number of tasks by the reason why they are pending."""
        return Counter(self._codes.get(task, "queued") for task in self.tasks)

    def for_round(self) -> "RoundTasks":
        """Return the tasks as one round decides about them."""
        if self._codes:
            self._codes = {task: code for task, code in self._codes.items() if task in self.tasks}
        unassigned: defaultdict[Key, list[api.Task]] = defaultdict(list)
        preassigned: defaultdict[Key, list[api.Task]] = defaultdict(list)
        moving: list[api.Task] = []
        ending: list[api.Task] = []
        spec, annotations, spec_key = None, None, (api.ServiceId(""), -1, b"")
        first = next(iter(self.tasks.values())).meta.created_at if self.tasks else None
        has_one_age = True
        #: {service: (spec version, tasks) of its latest unassigned one}, which is faster to find than a key
        latest: dict[api.ServiceId, tuple[api.Version | None, list[api.Task]]] = {}
        for task in map(self.tasks.__getitem__, sorted(self.tasks)):
            if task.meta.created_at != first:
                has_one_age = False
            if task.desired_state is not _RUNNING and task.desired_state > _COMPLETE:  # Identity is faster.
                ending.append(task)
                continue
            if task.annotations.labels and not task.node_id and MOVE_TO in task.annotations.labels:
                moving.append(task)
                continue
            version = task.spec_version
            same = latest.get(task.service_id)
            if same is not None and same[0] is version and not task.node_id:
                same[1].append(task)
                continue
            if version is not None and task.service_id:
                key = (task.service_id, version.index, b"")
            elif (
                task.spec is spec
                and task.annotations is annotations
                and not task.service_id
                and task.endpoint is None
                and not task.networks
            ):
                key = spec_key  # Encoding is slow, and tasks without a service often share their spec.
            else:
                key = group_key(task)
                if not task.service_id and task.endpoint is None and not task.networks:
                    spec, annotations, spec_key = task.spec, task.annotations, key
            tasks = (preassigned if task.node_id else unassigned)[key]
            tasks.append(task)
            if not task.node_id and task.service_id and version is not None:
                latest[task.service_id] = version, tasks
        if not has_one_age:
            for tasks in (*unassigned.values(), *preassigned.values()):
                tasks.sort(key=age_key)
        return RoundTasks(to_batches(unassigned), to_batches(preassigned), moving, ending)


class RoundTasks(NamedTuple):
    """Pending tasks by what a round does with them."""

    #: They may go to any node.
    unassigned: list[TaskBatch]
    #: Their node is fixed and must be checked.
    preassigned: list[TaskBatch]
    #: New tasks of moves. Their label `MOVE_TO` names the target node.
    moving: list[api.Task]
    #: They were stopped before they had a node.
    ending: list[api.Task]


def to_batches(groups: Mapping[Key, list[api.Task]]) -> list[TaskBatch]:
    """Return the groups as batches, the one with the oldest task first. Their tasks are sorted by age."""
    found = []
    for (service, version, _), tasks in groups.items():
        name = group_id(service, version) if version >= 0 else f"one-off:{tasks[0].id}"
        found.append((age_key(tasks[0]), TaskBatch(name, tuple(tasks), tuple(map(_ID, tasks)))))
    found.sort(key=itemgetter(0))  # The key has the id of a task, so no two are equal.
    return [batch for _, batch in found]


def group_key(task: api.Task) -> Key:
    """Return the key of the task's group."""
    if task.service_id and task.spec_version is not None:
        return task.service_id, task.spec_version.index, b""
    content = (task.spec, task.endpoint, required_drivers(task.spec, task.networks), job_of(task))
    return task.service_id, -1, msgspec.msgpack.encode(content)


#: Target of a term: the name or id of a service, or the key and value of a service label.
_Target = str | tuple[str, str]
#: (plugin, term)
PluginTerm = tuple[str, Term]
_K = TypeVar("_K")
_V = TypeVar("_V")


class AffinityIndex:
    """Affinity terms of all services, updated with each change of a service.

    A plugin's terms depend only on the group and the plugin's options, so plugins are called once for each change of a
    service.
    """

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Clear the index. The next `refresh` reads every service."""
        self._host: Host | None = None
        self._generation = 0
        #: Services that have changed since the last `refresh`.
        self._changed: set[api.ServiceId] = set()
        self._names: dict[str, api.ServiceId] = {}
        self._indexed: dict[api.ServiceId, api.Service] = {}
        #: {(label key, value): services}; dictionaries keep the order.
        self._labelled: dict[tuple[str, str], dict[api.ServiceId, None]] = {}
        self._terms: dict[api.ServiceId, tuple[PluginTerm, ...]] = {}
        #: {target: {service: its terms about the target}}
        self._by_target: dict[_Target, dict[api.ServiceId, list[PluginTerm]]] = {}
        #: A pending task may need to be near a task of another service.
        self.has_attraction = False

    def apply_commit(self, changes: Iterable[api.Change]) -> None:
        """Mark the services that have changed."""
        for change in changes:
            if type(change.object) is api.Service:
                self._changed.add(change.object.id)
                if change.kind is api.ChangeKind.REMOVED:
                    self._remove(change.object.id)

    def refresh(self, snapshot: Snapshot, host: Host, view: ClusterView) -> None:
        """Call the plugins of `host` for the services that have changed."""
        if host is not self._host or host.registry.generation != self._generation:
            self.clear()
            self._host, self._generation = host, host.registry.generation
            self._changed = {service.id for service in snapshot.services()}
        if not host.hooks.affinities or not self._changed:
            return
        for service_id in sorted(self._changed):
            self._remove(service_id)
            service = snapshot.service(service_id)
            if service is not None:
                self._add(service, host.affinity(group_of_service(service, 1), view))
        # While a circuit breaker is open, terms are missing: call the plugins again next time.
        if not host.caller.has_blocked_plugin("swarmlab_affinity"):
            self._changed = set()
        self.has_attraction = any(
            not choice.avoid and choice.is_about_tasks
            for terms in self._terms.values()
            for _, term in terms
            for choice in (term, *term.otherwise)
        )

    @property
    def services_with_terms(self) -> Set[api.ServiceId]:
        return self._terms.keys()

    def terms_of(self, service: api.ServiceId) -> tuple[PluginTerm, ...]:
        """Return the terms of one service."""
        return self._terms.get(service, ())

    def matching_services(self, term: Term, owner: api.ServiceId) -> tuple[api.ServiceId, ...]:
        """Return the ids of the services that the term refers to; empty if there is none."""
        if term.label[0]:
            return tuple(sorted(self._labelled.get(term.label, ())))
        if not term.service:
            return ()
        if term.service == OWN:
            return (owner,) if owner else ()
        service_id = api.ServiceId(term.service)
        found = service_id if service_id in self._indexed else self._names.get(term.service)
        return () if found is None else (found,)

    def resolve_term(self, plugin: str, term: Term, owner: api.ServiceId) -> ResolvedTerm:
        """Return the term with the services that it refers to now."""
        chain = (term, *term.otherwise) if term.otherwise else ()
        choices = tuple(ResolvedTerm(plugin, choice, owner, self.matching_services(choice, owner)) for choice in chain)
        return ResolvedTerm(plugin, term, owner, self.matching_services(term, owner), choices)

    def own_terms(self, service: api.ServiceId) -> tuple[ResolvedTerm, ...]:
        """Return the terms of one service, in the order of their plugins."""
        return tuple(self.resolve_term(plugin, term, service) for plugin, term in self.terms_of(service))

    def binding_terms(self, group: Group, own: Sequence[PluginTerm]) -> tuple[ResolvedTerm, ...]:
        """Return the terms of the group itself, and the symmetric terms of other services about it."""
        if not own and not self._by_target:
            return ()
        found = [self.resolve_term(plugin, term, group.service) for plugin, term in own]
        if self._by_target and group.service:
            by_owner: dict[api.ServiceId, list[PluginTerm]] = {}
            targets: list[_Target] = [*dict.fromkeys((group.service, group.service_name)), *group.labels.items()]
            for target in targets:
                for owner, terms in self._by_target.get(target, {}).items():
                    by_owner.setdefault(owner, []).extend(terms)
            for owner in sorted(by_owner):
                if owner != group.service:
                    # The group's labels may be older than the service's, so the term is matched again.
                    found += [
                        ResolvedTerm(plugin, term, owner, aims)
                        for plugin, term in by_owner[owner]
                        if group.service in (aims := self.matching_services(term, owner))
                    ]
        return tuple(found)

    def _add(self, service: api.Service, terms: tuple[PluginTerm, ...]) -> None:
        annotations = service.spec.annotations
        self._indexed[service.id] = service
        self._names[annotations.name] = service.id
        for item in annotations.labels.items():
            self._labelled.setdefault(item, {})[service.id] = None
        if not terms:
            return
        self._terms[service.id] = terms
        for plugin, term in terms:
            if term.symmetric and not term.otherwise:
                for target in _targets_of_term(term):
                    self._by_target.setdefault(target, {}).setdefault(service.id, []).append((plugin, term))

    def _remove(self, service_id: api.ServiceId) -> None:
        service = self._indexed.pop(service_id, None)
        if service is None:
            return
        annotations = service.spec.annotations
        if self._names.get(annotations.name) == service_id:
            del self._names[annotations.name]
        for item in annotations.labels.items():
            _drop(self._labelled, item, service_id)
        for _, term in self._terms.pop(service_id, ()):
            for target in _targets_of_term(term):
                _drop(self._by_target, target, service_id)


def _targets_of_term(term: Term) -> tuple[_Target, ...]:
    if term.label[0]:
        return (term.label,)
    return (term.service,) if term.service and term.service != OWN else ()


def _drop(index: dict[_K, dict[api.ServiceId, _V]], key: _K, service: api.ServiceId) -> None:
    entries = index.get(key)
    if entries is not None and service in entries:
        del entries[service]
        if not entries:
            del index[key]
