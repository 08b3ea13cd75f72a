"""Plugin `gang`: gang scheduling, that is tasks are placed all or none.

The label `swarmlab.gang` makes the tasks of a service a gang. If not all pending tasks of a gang fit, none is placed,
and their status says how many would have fit. With the value "true", the gang is this service alone. Services that
share any other value form one gang.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab.plugin import Group, Option, hookimpl, parse_switch

LABEL = "swarmlab.gang"

is_stateless = True


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the only option: the service label that names a gang."""
    return (Option("label", LABEL, "service label: true, or the name of a gang that several share"),)


@hookimpl
def swarmlab_gang(group: Group, options: Mapping[str, Any]) -> str:
    """Return the name of the group's gang: the label's value, or the service's name for "true".

    An empty string means no gang. A job with "true" needs none, because its tasks are placed all or none anyway.
    """
    value = parse_switch(group.labels.get(options["gang.label"], ""))
    if value is True:
        return "" if group.job else group.service_name
    return value or ""
