"""Synthetic instances of any size. Every kind of rule applies, and the initial assignment is feasible."""

import random

import numpy as np

from swarmlab.studies.reproduce.roadef.instance import Instance, Ints64


def synthetic_instance(
    machines: int, processes: int, seed: int, *, resources: int = 12, slack: float = 0.3
) -> tuple[Instance, Ints64]:
    """Return an instance and its initial assignment.

    Args:
        machines: Ten per location and fifty per neighborhood; two of each if there are fewer machines.
        processes: In services of one to eight processes.
        seed: Seed of all random values.
        resources: A third of them is transient.
        slack: Largest free share of the capacity, relative to the initial use; half of it on average.
    """
    rng = np.random.default_rng(random.Random(f"{seed}/made").randrange(1 << 63))
    service: list[int] = []
    first: list[int] = []
    while len(service) < processes:
        size = min(int(rng.choice((1, 1, 2, 4, 8))), machines, processes - len(service))
        first += rng.choice(machines, size, replace=False).tolist()
        service += [service[-1] + 1 if service else 0] * size
    services = service[-1] + 1
    at, of = np.array(first, np.int64), np.array(service, np.int64)
    location = np.arange(machines) // 10 if machines > 19 else np.arange(machines) % min(machines, 2)
    neighborhood = location // 5 if machines > 99 else location % min(machines, 2)
    requirement = rng.integers(0, 1000, (processes, resources))
    used = np.zeros((machines, resources), np.int64)
    np.add.at(used, at, requirement)
    capacity = (used * (1 + slack * rng.random((machines, resources)))).astype(np.int64) + 500
    locations: list[set[int]] = [set() for _ in range(services)]
    nearby: list[set[int]] = [set() for _ in range(services)]
    for which, machine in zip(service, first, strict=True):
        locations[which].add(int(location[machine]))
        nearby[which].add(int(neighborhood[machine]))
    pairs: list[tuple[int, int]] = []
    for one, other in rng.integers(0, services, (2 * services, 2)).tolist():
        if one != other and nearby[one] <= nearby[other] and (one, other) not in pairs[-4:]:
            pairs.append((one, other))
    pairs = list(dict.fromkeys(pairs))
    goals = [[0, 1, 2, 10]] if resources > 1 else []
    instance = Instance(
        name=f"made-{machines}x{processes}-{seed}",
        transient=np.arange(resources) % 3 == 2,
        load_weight=rng.integers(1, 10, resources),
        neighborhood=neighborhood.astype(np.int64),
        location=location.astype(np.int64),
        capacity=capacity,
        safety=(capacity * 0.7).astype(np.int64),
        distance=rng.integers(0, 10, (machines, machines), np.int32),
        spread=np.array([max(1, len(places) - 1) for places in locations], np.int64),
        dependencies=np.array(pairs, np.int64).reshape(-1, 2),
        service=of,
        requirement=requirement,
        move_cost=rng.integers(0, 100, processes),
        balances=np.array(goals, np.int64).reshape(-1, 4),
        process_move_weight=1,
        service_move_weight=10,
        machine_move_weight=100,
    )
    return instance, at
