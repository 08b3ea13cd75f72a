"""The form that `docker stack deploy` gives to specs.

A new service gets exactly the spec that docker would send. An update keeps each stored part that means the same, so an
unchanged service needs no update, and an unchanged job does not run again.
"""

from collections.abc import Callable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import familiar_image, without_digest
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.api.spec_meaning import normalize_task_spec

#: Label of a service with the image as its stack file names it.
IMAGE_LABEL = "com.docker.stack.image"
_DEFAULT_MONITOR = api.update_config(api.ServiceSpec()).monitor


def docker_form(spec: api.ServiceSpec) -> api.ServiceSpec:
    """Return `spec` with a tag in the image name, sorted lists, docker's empty objects, and no default monitor time."""
    endpoint = spec.endpoint or api.EndpointSpec()
    ports = sorted(endpoint.ports, key=lambda port: (port.published_port, port.target_port, port.protocol))
    return replace(
        spec,
        task=_task_form(spec.task),
        endpoint=replace(endpoint, ports=tuple(ports)),
        update=_policy_form(spec.update),
        rollback=_policy_form(spec.rollback),
    )


def keep_equal_parts(wanted: api.ServiceSpec, present: api.ServiceSpec) -> api.ServiceSpec:
    """Return `wanted` in docker's form, with the parts of `present` that mean the same.

    The --force counter stays, the digest that was added to the image, and the credentials for its registry.
    """
    wanted = docker_form(wanted)
    task = replace(wanted.task, force_update=present.task.force_update, networks=_keep_networks(wanted, present))
    if (container := task.container) is not None and (stored := present.task.container) is not None:
        image = stored.image if familiar_image(without_digest(stored.image)) == container.image else container.image
        container = replace(container, image=image, pull_options=container.pull_options or stored.pull_options)
        task = replace(task, container=_keep_fields(container, stored, _container_meaning))
    return _keep_fields(replace(wanted, task=_keep_fields(task, present.task, _task_meaning)), present, docker_form)


def _keep_fields[V: api.Value](wanted: V, present: V, meaning: Callable[[V], V]) -> V:
    """Return `wanted` with those fields of `present` that are equal in the `meaning` of both."""
    new, old = meaning(wanted), meaning(present)
    equal = [name for name in wanted.__struct_fields__ if getattr(new, name) == getattr(old, name)]
    return replace(wanted, **{name: getattr(present, name) for name in equal})


def _keep_networks(wanted: api.ServiceSpec, present: api.ServiceSpec) -> tuple[api.NetworkAttachmentConfig, ...]:
    """Return the wanted networks. Earlier versions have stored the short name as the first alias on each."""
    key = wanted.annotations.name.removeprefix(f"{wanted.annotations.labels.get(STACK_LABEL)}_")
    earlier = tuple(
        replace(one, aliases=(key, *(one.aliases[:-1] if one.aliases[-1:] == (key,) else one.aliases)))
        for one in wanted.task.networks
    )
    return earlier if earlier == present.task.networks else wanted.task.networks


def _task_form(task: api.TaskSpec) -> api.TaskSpec:
    return replace(
        task,
        container=task.container and _container_form(task.container),
        resources=task.resources or api.ResourceRequirements(),
        placement=task.placement or api.Placement(),
    )


def _container_form(container: api.ContainerSpec) -> api.ContainerSpec:
    return replace(
        container,
        image=familiar_image(container.image),
        env=tuple(sorted(container.env)),
        privileges=container.privileges or api.Privileges(),
        mounts=tuple(map(_mount_form, container.mounts)),
        secrets=tuple(sorted(container.secrets, key=lambda one: one.secret_name)),
        configs=tuple(sorted(container.configs, key=lambda one: one.config_name)),
        capability_add=tuple(sorted(container.capability_add)),
        capability_drop=tuple(sorted(container.capability_drop)),
        ulimits=tuple(sorted(container.ulimits, key=lambda one: one.name)),
    )


def _task_meaning(task: api.TaskSpec) -> api.TaskSpec:
    """The container is compared literally, because its equal fields have been kept already."""
    return replace(normalize_task_spec(task), container=task.container)


def _container_meaning(container: api.ContainerSpec) -> api.ContainerSpec:
    """`init: false` replaces no task, but is stored, because it overrides an Engine's `init: true` in new tasks."""
    normalized = normalize_task_spec(api.TaskSpec(container=container)).container
    assert normalized is not None, "the task has a container"
    return replace(normalized, init=container.init)


def _mount_form(mount: api.Mount) -> api.Mount:
    is_named = mount.type is api.MountType.VOLUME and mount.source
    return replace(mount, volume_options=mount.volume_options or api.VolumeOptions()) if is_named else mount


def _policy_form(policy: api.UpdateConfig | None) -> api.UpdateConfig | None:
    if policy is None or policy.monitor not in (api.Duration(0), _DEFAULT_MONITOR):
        return policy
    return replace(policy, monitor=None)
