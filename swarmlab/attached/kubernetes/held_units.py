"""Chooses the generic resources that the task of a pod holds, if no strategy has chosen its node.

Kubernetes does not say which devices a pod has. Any that are free can stand for them.
"""

from collections import Counter
from collections.abc import Iterable

from swarmlab import api
from swarmlab.plugin import WHOLE, split_device_request
from swarmlab.plugin.nodes import families
from swarmlab.scheduling.scheduler.columns.demand import COUNTED, generic_supplies, held_units, reservation_of


def needs_devices(spec: api.TaskSpec) -> bool:
    """Return whether the units of such a task depend on the other tasks of its node."""
    return bool(reservation_of(spec).devices)


def choose_held_units(
    spec: api.TaskSpec, node: api.Node | None, others: Iterable[api.Task]
) -> tuple[api.GenericResource, ...]:
    """Return the units of a task on the node, beside the `others` there.

    If too few devices are free, it takes those of tasks that are only assigned: their pods are not bound yet.
    """
    wanted = reservation_of(spec)
    found = [api.generic_amount(kind, amount) for kind, amount in wanted.generic.items()]
    if not wanted.devices:
        return tuple(found)
    taken, bound = Counter[str](), Counter[str]()
    for task in others:
        for kind, units in held_units(task.assigned_generic_resources).items():
            taken[kind] += units.get(COUNTED, 0)
            if task.status.state > api.TaskState.ASSIGNED:
                bound[kind] += units.get(COUNTED, 0)
    devices = families(generic_supplies(node)) if node is not None else {}
    for family, amount in wanted.devices.items():
        width, depth = split_device_request(amount)
        # A node may report its devices later than its pods. The numbers of devices have three digits.
        kinds = list(devices.get(family, ()))
        kinds += [f"{family}_{number}" for number in range(len(kinds), min(len(kinds) + len(taken) + width, 1000))]
        there = set(devices.get(family, ()))
        kinds.sort(key=lambda kind: (bound[kind] + depth > WHOLE, kind not in there, taken[kind] + depth > WHOLE))
        found += [api.generic_amount(kind, depth) for kind in kinds[:width]]
    return tuple(found)
