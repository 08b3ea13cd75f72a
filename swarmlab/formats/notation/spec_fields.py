"""Sets a field of a service spec by its path, as the table of settings names it."""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from swarmlab import api

#: {field: object to begin with if a spec has none}
_DEFAULTS: Mapping[str, Any] = {
    "container": api.ContainerSpec(),
    "privileges": api.Privileges(),
    "dns_config": api.DNSConfig(),
    "healthcheck": api.HealthConfig(),
    "log_driver": api.Driver(),
    "resources": api.ResourceRequirements(),
    "limits": api.Resources(),
    "reservations": api.Resources(),
    "placement": api.Placement(),
    "restart": api.restart_policy(api.TaskSpec()),
    "update": api.update_config(api.ServiceSpec()),
    "rollback": api.rollback_config(api.ServiceSpec()),
    "endpoint": api.EndpointSpec(),
}


def change_field[V: api.Value](spec: V, path: str, change: Callable[[Any], Any]) -> V:
    """Return `spec` with a change of the field at `path`. Missing objects on the way are added if they are needed."""
    name, _, rest = path.partition(".")
    before = getattr(spec, name)
    if not rest:
        return replace(spec, **{name: change(before)})
    after = change_field(_DEFAULTS[name] if before is None else before, rest, change)
    return spec if before is None and after == type(after)() else replace(spec, **{name: after})


def with_object[V: api.Value](spec: V, path: str) -> V:
    """Return `spec` with an object at `path`: the default one if there is none."""
    default = _DEFAULTS[path.rpartition(".")[2]]
    return change_field(spec, path, lambda before: default if before is None else before)
