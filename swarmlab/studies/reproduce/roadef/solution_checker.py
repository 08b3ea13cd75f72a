"""Solution checker: computes cost and violations directly from the definition, independent of the search."""

from collections.abc import Iterator
from itertools import islice

import numpy as np

from swarmlab import api
from swarmlab.studies.reproduce.roadef.instance import Instance, Ints64


class Cost(api.Value, frozen=True, kw_only=True):
    """Cost of an assignment by component, with the weights applied."""

    load: int
    balance: int
    process_moves: int
    service_moves: int
    machine_moves: int

    @property
    def total(self) -> int:
        return self.load + self.balance + self.process_moves + self.service_moves + self.machine_moves


def cost_of(instance: Instance, initial: Ints64, assignment: Ints64) -> Cost:
    """Return the cost of an assignment, feasible or not."""
    used = _used(instance, assignment)
    load = (instance.load_weight * np.maximum(0, used - instance.safety)).sum()
    free = instance.capacity - used
    balance = sum(
        int(weight * np.maximum(0, target * free[:, first] - free[:, second]).sum())
        for first, second, target, weight in instance.balances.tolist()
    )
    moved = np.flatnonzero(assignment != initial)
    of_service = np.bincount(instance.service[moved], minlength=1)
    return Cost(
        load=int(load),
        balance=balance,
        process_moves=instance.process_move_weight * int(instance.move_cost[moved].sum()),
        service_moves=instance.service_move_weight * int(of_service.max()),
        machine_moves=instance.machine_move_weight
        * int(instance.distance[initial[moved], assignment[moved]].sum(dtype=np.int64)),
    )


def violations(instance: Instance, initial: Ints64, assignment: Ints64, most: int = 10) -> list[str]:
    """Return up to `most` violations, one sentence each. The list is empty if the assignment is feasible."""
    return list(islice(_broken(instance, initial, assignment), most))


def _broken(instance: Instance, initial: Ints64, assignment: Ints64) -> Iterator[str]:
    held = _used(instance, assignment)
    moved = np.flatnonzero(assignment != initial)
    for resource in np.flatnonzero(instance.transient):
        held[:, resource] += np.bincount(
            initial[moved], instance.requirement[moved, resource], minlength=instance.machines
        ).astype(np.int64)
    for machine, resource in np.argwhere(held > instance.capacity):
        room = instance.capacity[machine, resource]
        yield f"machine {machine}, resource {resource}: {held[machine, resource]} used, wanted: at most {room}"

    order = np.lexsort((np.arange(instance.processes), instance.service, assignment))
    same = (assignment[order][1:] == assignment[order][:-1]) & (
        instance.service[order][1:] == instance.service[order][:-1]
    )
    for place in np.flatnonzero(same):
        first, second = order[place], order[place + 1]
        yield (
            f"machine {assignment[first]}: processes {first} and {second} are both of service "
            f"{instance.service[first]}, wanted: one at most"
        )

    locations: list[set[int]] = [set() for _ in range(instance.services)]
    neighborhoods: list[set[int]] = [set() for _ in range(instance.services)]
    for service, machine in zip(instance.service.tolist(), assignment.tolist(), strict=True):
        locations[service].add(int(instance.location[machine]))
        neighborhoods[service].add(int(instance.neighborhood[machine]))
    for service, least in enumerate(instance.spread.tolist()):
        if len(locations[service]) < least:
            yield f"service {service}: in {len(locations[service])} locations, wanted: {least} at least"
    for service, other in instance.dependencies.tolist():
        for place in sorted(neighborhoods[service] - neighborhoods[other]):
            yield f"service {service}: in neighborhood {place}, where service {other}, on which it depends, is not"


def _used(instance: Instance, assignment: Ints64) -> Ints64:
    """Return the used amount of each resource on each machine, M x R."""
    used = np.zeros((instance.machines, instance.resources), np.int64)
    np.add.at(used, assignment, instance.requirement)
    return used
