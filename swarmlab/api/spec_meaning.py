"""The meaning of a service spec: one form for all the ways in which clients write the same service.

Clients add tags, defaults and empty objects, and sort lists. The normalized form is for comparisons, never for storage.

These lists keep their order, because it has an effect: the command and its arguments, the test of a health check, lines
of hosts(5), DNS servers and search domains, placement preferences, and networks, whose names DNS tries in that order.
So do entries with the same key, such as two values of one variable. An empty log driver differs from none, because it
overrides the default of the cluster.
"""

import posixpath
from collections.abc import Callable, Iterable

from msgspec.structs import astuple, replace

from swarmlab import api
from swarmlab.api.defaults import with_defaults
from swarmlab.api.images import normalize_image


def normalize_spec(spec: api.ServiceSpec, find_network_id: Callable[[str], str] = str) -> api.ServiceSpec:
    """Return the spec with a task and an endpoint that are equal, field by field, wherever they mean the same.

    `find_network_id` converts the name or id of a network to its id. Without it, a name differs from an id.
    """
    complete = with_defaults(spec)
    task = complete.task
    task = replace(
        task,
        container=task.container and _normalize_container(task.container),
        resources=task.resources and _normalize_requirements(task.resources),
        restart=task.restart and replace(task.restart, window=task.restart.window or None),
        placement=task.placement and _normalize_placement(task.placement),
        networks=tuple(
            replace(network, target=find_network_id(network.target), aliases=_to_sorted_set(network.aliases))
            for network in task.networks
        ),
        resource_references=tuple(sorted(task.resource_references, key=astuple)),
    )
    return replace(spec, task=task, endpoint=complete.endpoint and _normalize_endpoint(complete.endpoint))


def normalize_task_spec(task: api.TaskSpec) -> api.TaskSpec:
    """Return `normalize_spec` for the spec of a task."""
    return normalize_spec(api.ServiceSpec(task=task)).task


def _normalize_container(container: api.ContainerSpec) -> api.ContainerSpec:
    dns = container.dns_config
    last_ulimits = {ulimit.name: ulimit for ulimit in container.ulimits}
    return replace(
        container,
        image=normalize_image(container.image),
        env=tuple(sorted(container.env, key=lambda variable: variable.partition("=")[0])),
        groups=_to_sorted_set(container.groups),
        privileges=container.privileges and _normalize_privileges(container.privileges),
        # `docker service create` inserts `init: false`, the default of an Engine.
        init=container.init or None,
        # Executors create the outer of two nested mounts first, whatever their order.
        mounts=tuple(sorted(map(_normalize_mount, container.mounts), key=lambda mount: mount.target)),
        secrets=tuple(sorted(container.secrets, key=_find_file_name)),
        configs=tuple(sorted(map(_normalize_config, container.configs), key=_find_file_name)),
        dns_config=dns and replace(dns, options=tuple(sorted(dns.options, key=lambda text: text.partition(":")[0]))),
        healthcheck=container.healthcheck and _normalize_health_check(container.healthcheck),
        capability_add=_normalize_capabilities(container.capability_add),
        capability_drop=_normalize_capabilities(container.capability_drop),
        ulimits=tuple(last_ulimits[name] for name in sorted(last_ulimits)),
    )


def _normalize_privileges(privileges: api.Privileges) -> api.Privileges | None:
    return _drop_empty(
        replace(
            privileges,
            selinux_context=_drop_empty(privileges.selinux_context),
            seccomp=_drop_empty(privileges.seccomp),
            apparmor=_drop_empty(privileges.apparmor),
        )
    )


def _normalize_mount(mount: api.Mount) -> api.Mount:
    volume = mount.volume_options
    return replace(
        mount,
        bind_options=_drop_empty(mount.bind_options),
        volume_options=volume and _drop_empty(replace(volume, driver_config=_drop_empty(volume.driver_config))),
        tmpfs_options=_drop_empty(mount.tmpfs_options),
    )


def _normalize_config(config: api.ConfigReference) -> api.ConfigReference:
    """A config `page` is the file `/page`."""
    file = config.file
    return replace(config, file=file and replace(file, name=posixpath.join("/", file.name)))


def _find_file_name(reference: api.SecretReference | api.ConfigReference) -> str:
    return reference.file.name if reference.file is not None else ""


def _normalize_health_check(check: api.HealthConfig) -> api.HealthConfig | None:
    """A duration of 0 selects that of the image, as none does."""
    return _drop_empty(
        replace(
            check,
            interval=check.interval or None,
            timeout=check.timeout or None,
            start_period=check.start_period or None,
            start_interval=check.start_interval or None,
        )
    )


def _normalize_capabilities(names: Iterable[str]) -> tuple[str, ...]:
    return _to_sorted_set(name.upper().removeprefix("CAP_") for name in names)


def _normalize_requirements(requirements: api.ResourceRequirements) -> api.ResourceRequirements:
    reserved, swappiness = requirements.reservations, requirements.memory_swappiness
    return replace(
        requirements,
        limits=_drop_empty(requirements.limits),
        reservations=reserved and _drop_empty(replace(reserved, generic=tuple(sorted(reserved.generic, key=repr)))),
        memory_swappiness=None if swappiness == -1 else swappiness,
    )


def _normalize_placement(placement: api.Placement) -> api.Placement:
    return replace(
        placement,
        constraints=_to_sorted_set(placement.constraints),
        platforms=tuple(sorted(placement.platforms, key=astuple)),
    )


def _normalize_endpoint(endpoint: api.EndpointSpec) -> api.EndpointSpec:
    return replace(endpoint, ports=tuple(sorted(endpoint.ports, key=astuple)))


def _to_sorted_set(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(sorted(set(texts)))


def _drop_empty[V: api.Value](value: V | None) -> V | None:
    """Return None for an object whose fields all have their defaults."""
    return None if value is None or value == type(value)() else value
