"""Plugin `gang`: gang scheduling, that is tasks are placed all or none.

The label `swarmlab.gang` makes the tasks of a service a gang. If not all pending tasks of a gang have room, none is
placed, and they report how many had room. "true" is a gang of one service; services with the same other value form one
gang.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab.plugin import Group, Option, hookimpl, parse_switch

LABEL = "swarmlab.gang"

is_stateless = True


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the option: the label."""
    return (Option("label", LABEL, "service label: true, or the name of a gang that several share"),)


@hookimpl
def swarmlab_gang(group: Group, options: Mapping[str, Any]) -> str:
    """Return the label's value; for "true" the name of the service. A job is placed whole without a gang."""
    value = parse_switch(group.labels.get(options["gang.label"], ""))
    if value is True:
        return "" if group.job else group.service_name
    return value or ""
