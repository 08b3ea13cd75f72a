"""Finders: conditions for `Snapshot.find`."""

from collections.abc import Callable
from functools import partial
from typing import Any

from swarmlab import api


class By(api.Value, frozen=True):
    """Base class of all finders."""


class ByName(By, frozen=True):
    """Objects with this name, ignoring case. Nodes go by host name, tasks by display name."""

    name: str


class ByNamePrefix(By, frozen=True):
    """Objects whose name has this prefix, ignoring case."""

    prefix: str


class ByIdPrefix(By, frozen=True):
    """Objects whose id has this prefix."""

    prefix: str


class ByService(By, frozen=True):
    """Tasks of a service."""

    service_id: api.ServiceId


class ByNode(By, frozen=True):
    """Tasks assigned to a node."""

    node_id: api.NodeId


class BySlot(By, frozen=True):
    """Tasks of a slot of a service."""

    service_id: api.ServiceId
    slot: int


class ByDesiredState(By, frozen=True):
    """Tasks with this desired state."""

    state: api.TaskState


class ByRole(By, frozen=True):
    """Nodes that have this role now. `spec.desired_role` may differ."""

    role: api.NodeRole


class ByMembership(By, frozen=True):
    """Nodes with this membership: accepted or pending."""

    membership: api.Membership


class ReferencesNetwork(By, frozen=True):
    """Services and tasks that use a network."""

    network_id: api.NetworkId


class ReferencesSecret(By, frozen=True):
    """Services and tasks that use a secret."""

    secret_id: api.SecretId


class ReferencesConfig(By, frozen=True):
    """Services and tasks that use a config."""

    config_id: api.ConfigId


class ByCustom(By, frozen=True):
    """Objects whose annotations have this index with this value."""

    index: str
    value: str


class ByCustomPrefix(By, frozen=True):
    """Objects whose annotations have this index with a value that has this prefix."""

    index: str
    prefix: str


class ByKind(By, frozen=True):
    """Resources of the extension with this name, ignoring case."""

    kind: str


_EVERY = frozenset(api.KINDS)
_TASKS = frozenset({api.Task})
_NODES = frozenset({api.Node})
_WORKLOADS: frozenset[type[api.StoreObject]] = frozenset({api.Task, api.Service})

#: {finder: kinds of objects that it can find, and whether an object matches it}. An empty name or id finds nothing.
_FINDERS: dict[type[By], tuple[frozenset[type[api.StoreObject]], Callable[[Any, Any], bool]]] = {
    ByName: (_EVERY, lambda by, obj: bool(by.name) and api.name_of(obj).lower() == by.name.lower()),
    ByNamePrefix: (_EVERY, lambda by, obj: api.name_of(obj).lower().startswith(by.prefix.lower())),
    ByIdPrefix: (_EVERY, lambda by, obj: obj.id.startswith(by.prefix)),
    ByService: (_TASKS, lambda by, task: task.service_id == by.service_id != ""),
    ByNode: (_TASKS, lambda by, task: task.node_id == by.node_id != ""),
    BySlot: (_TASKS, lambda by, task: task.service_id == by.service_id != "" and task.slot == by.slot),
    ByDesiredState: (_TASKS, lambda by, task: task.desired_state == by.state),
    ByRole: (_NODES, lambda by, node: node.role == by.role),
    ByMembership: (_NODES, lambda by, node: node.spec.membership == by.membership),
    ReferencesNetwork: (_WORKLOADS, lambda by, obj: by.network_id in _networks(obj)),
    ReferencesSecret: (_WORKLOADS, lambda by, obj: by.secret_id in api.secrets_of(_task_spec(obj))),
    ReferencesConfig: (_WORKLOADS, lambda by, obj: by.config_id in api.configs_of(_task_spec(obj))),
    ByCustom: (_EVERY, lambda by, obj: by.value in _custom_values(obj, by.index)),
    ByCustomPrefix: (_EVERY, lambda by, obj: any(text.startswith(by.prefix) for text in _custom_values(obj, by.index))),
    ByKind: (frozenset({api.Resource}), lambda by, resource: resource.kind.lower() == by.kind.lower()),
}

#: {finder: kinds of objects that it can find}
FITS = {finder: kinds for finder, (kinds, _) in _FINDERS.items()}


def matcher(by: By) -> Callable[[Any], bool]:
    """Return a function that checks whether an object matches the finder. The object's kind must fit it."""
    return partial(_FINDERS[type(by)][1], by)


def annotations_of(obj: api.StoreObject) -> api.Annotations:
    """Return the name, labels and custom indexes of an object."""
    return obj.annotations if isinstance(obj, api.Task | api.Resource | api.Extension) else obj.spec.annotations


def _custom_values(obj: api.StoreObject, index: str) -> list[str]:
    return [entry.val for entry in annotations_of(obj).indices if entry.key == index]


def _task_spec(obj: api.Task | api.Service) -> api.TaskSpec:
    return obj.spec if isinstance(obj, api.Task) else obj.spec.task


def _networks(obj: api.Task | api.Service) -> set[str]:
    """Return the ids of the networks in the spec, in both its fields, and of attached networks."""
    if isinstance(obj, api.Task):
        attached = {attachment.network.id for attachment in obj.networks if attachment.network is not None}
        return {attachment.target for attachment in obj.spec.networks} | attached
    return {attachment.target for attachment in (*obj.spec.task.networks, *obj.spec.networks)}
