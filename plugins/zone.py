"""Plugin `zone`: spreads tasks over failure domains, with at most ceil(n / domains) of n tasks in each.

It applies to services with the label `swarmlab.zone`. "true" selects the key in the option `zone.key`; any other value
is a key itself, such as "node.labels.rack". The domains are the values of the key on ready nodes; nodes without a value
form one domain. Unlike a spread preference this is a hard limit: tasks that would exceed it stay pending.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from swarmlab.plugin import ClusterView, Group, Limit, NodeTable, Option, hookimpl, parse_switch

LABEL = "swarmlab.zone"

is_stateless = True


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the key, and whether the limit applies to all services."""
    return (
        Option("key", "node.labels.zone", "node attribute whose values are the failure domains"),
        Option("every", False, "apply the limit to every replicated service, with or without the label"),
    )


@hookimpl
def swarmlab_limit(group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]) -> Limit | None:
    """Return how many more tasks of the service each failure domain may take."""
    value = parse_switch(group.labels.get(LABEL, "true" if options["zone.every"] else ""))
    service = view.services.get(group.service)
    if value is False or service is None or service.mode != "replicated":
        return None
    key = options["zone.key"] if value is True else value
    places, texts = nodes.domain(key)
    held = np.bincount(places, nodes.tasks_of(group.service), len(texts)).astype(np.int64)
    domains = int(np.count_nonzero(np.bincount(places[nodes.ready], minlength=len(texts))))
    most = -(-max(service.replicas, 1) // max(domains, 1))
    reason = f"at most {most} of {service.replicas} tasks in each of {domains} {key}"
    return Limit(places, most - held, reason, 1, most - held, "tasks allowed")
