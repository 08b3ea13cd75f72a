"""The resources that a group requests, as columns and as shares of the nodes. Since plugin API 1.2."""

from collections.abc import Iterator

import numpy as np

from swarmlab.framework.reductions import find_least
from swarmlab.plugin.decisions import Floats, Ints
from swarmlab.plugin.groups import Group
from swarmlab.plugin.nodes import NodeTable, split_device_request

#: 0 and 1 as arrays, because NumPy would convert Python numbers again at each call.
_NONE, _ALL = np.array(0.0), np.array(1.0)


def resource_columns(
    group: Group, nodes: NodeTable, *, every_device: bool = False
) -> Iterator[tuple[str, Ints, Ints, int]]:
    """Return (kind, total, free, need of one task) for "cpu", "memory" and the other resources that the group requests.

    Device families are in thousandths, summed over their devices. `every_device` adds all families in the cluster.
    """
    wanted = group.reservation
    yield "cpu", nodes.cpu_total, nodes.cpu_free, wanted.nano_cpus
    yield "memory", nodes.memory_total, nodes.memory_free, wanted.memory_bytes
    for kind, need in sorted(wanted.generic.items()):
        yield kind, nodes.generic_total(kind), nodes.generic_free(kind), need
    for family in nodes.device_families if every_device else wanted.devices:
        width, depth = split_device_request(wanted.devices.get(family, 0))
        yield family, nodes.family_total(family), nodes.family_free(family), width * depth


def share(amount: Ints | int, total: Ints) -> Floats:
    """Return `amount` / `total` for each node, clipped to [0, 1]; 0 if the total is 0."""
    has_zeros = find_least(total.ravel()) <= 0
    ratio = amount / (np.maximum(total, 1) if has_zeros else total)
    found: Floats = np.minimum(np.maximum(ratio, _NONE), _ALL)
    return np.where(total > 0, found, 0.0) if has_zeros else found
