"""Test clusters: random ones, corner cases, and the smallest one that still fails."""

import random
from collections.abc import Callable, Iterator

from msgspec.structs import replace

from swarmlab.testing.builders import MIB
from swarmlab.testing.cases import Case, Machine, ServiceCase
from swarmlab.testing.reference_checker import NodeAccounting
from swarmlab.testing.sampled_case import AnyCase, SampledCase

#: Near the limit of 64 bits, in bytes and in cores: a sum of three overflows.
HUGE_MEMORY = 2**62
HUGE_CORES = 4_000_000_000


def random_case(rng: random.Random) -> Case:
    """Return a random cluster of up to 8 nodes and 4 services. Running tasks always fit."""
    machines = tuple(
        Machine(
            cpus=rng.randint(0, 6),
            memory_mib=rng.choice((0, 256, 1024, 4096)),
            gpus=rng.choice((0, 0, 0, 2)),
            zone=rng.choice("abc"),
            ready=rng.random() < 0.85,
        )
        for _ in range(rng.randint(1, 8))
    )
    services: list[ServiceCase] = []
    for number in range(rng.randint(1, 4)):
        wanted = ServiceCase(
            count=rng.randint(0, 9),
            cpus=rng.choice((0, 0, 1, 2)),
            memory_mib=rng.choice((0, 0, 128, 512)),
            gpus=rng.choice((0, 0, 0, 0, 1)),
            zone=rng.choice(("", "", "", "a", "b")),
            spread=rng.random() < 0.3,
            max_replicas=rng.choice((0, 0, 0, 1, 2)),
            port=8000 + number if rng.random() < 0.15 else 0,
        )
        services.append(with_running(wanted, machines, services, [rng.randint(0, 3) for _ in machines]))
    return Case(machines, tuple(services))


def with_run_times(case: Case, rng: random.Random) -> Case:
    """Return the case with random run times of ended tasks, for some of its services."""
    services = (replace(wanted, run_seconds=rng.choice((0, 0, 5, 600, 40_000))) for wanted in case.services)
    return replace(case, services=tuple(services))


def with_running(
    wanted: ServiceCase, machines: tuple[Machine, ...], beside: list[ServiceCase], running: list[int]
) -> ServiceCase:
    """Return `wanted` with as many of the `running` tasks per node as fit beside the other services."""
    services = (*(replace(one, count=0) for one in beside), replace(wanted, count=1))
    nodes, tasks = Case(machines, services).to_objects()
    accounting, held = NodeAccounting(nodes, tasks), [0] * len(machines)
    [task] = (one for one in tasks if not one.node_id)
    for number, count in enumerate(running):
        for _ in range(count):
            if accounting.objection(task, nodes[number].id):
                break
            accounting.add_task(task, nodes[number].id)
            held[number] += 1
    return replace(wanted, running=tuple(held))


#: The corner cases that `plugin check` uses, as small clusters.
CORNERS: dict[str, Case] = {
    "no nodes": Case((), (ServiceCase(count=3),)),
    "no tasks": Case((Machine(),) * 3, ()),
    "nothing at all": Case(),
    "services without tasks": Case((Machine(),) * 2, (ServiceCase(count=0, running=(1, 1)),)),
    "no node is ready": Case((Machine(ready=False),) * 3, (ServiceCase(count=2),)),
    "every second node is down": Case(tuple(Machine(ready=not at % 2) for at in range(6)), (ServiceCase(count=7),)),
    "nodes without resources": Case((Machine(cpus=0, memory_mib=0),) * 3, (ServiceCase(count=4),)),
    "huge nodes": Case((Machine(cpus=HUGE_CORES, memory_mib=HUGE_MEMORY // MIB),) * 3, (ServiceCase(count=5, cpus=1),)),
    "huge tasks": Case(
        (Machine(cpus=HUGE_CORES, memory_mib=HUGE_MEMORY // MIB),) * 3,
        (ServiceCase(count=5, cpus=HUGE_CORES, memory_mib=HUGE_MEMORY // MIB),),
    ),
    "more tasks than fit": Case((Machine(cpus=2),) * 2, (ServiceCase(count=50, cpus=1), ServiceCase(count=9))),
    "one node holds all": Case((Machine(),) * 4, (ServiceCase(count=0, running=(8,)),)),
}


def shrink(case: AnyCase, message: str, breaks: Callable[[AnyCase], str]) -> tuple[AnyCase, str]:
    """Return the smallest case found that still fails, and its message from `breaks`. `case` has `message`."""
    while True:
        for smaller in _smaller(case):
            found = breaks(smaller)
            if found:
                case, message = smaller, found
                break
        else:
            return case, message


def _smaller(case: AnyCase) -> Iterator[AnyCase]:
    if isinstance(case, SampledCase):
        earlier = case.parent
        while earlier is not None:
            yield earlier
            earlier = earlier.parent
        return
    machines, services = case.machines, case.services
    for at in range(len(services)):
        yield Case(machines, (*services[:at], *services[at + 1 :]))
    for at in range(len(machines)):
        kept = tuple(replace(wanted, running=(*wanted.running[:at], *wanted.running[at + 1 :])) for wanted in services)
        yield Case((*machines[:at], *machines[at + 1 :]), kept)
    for at, wanted in enumerate(services):
        for smaller in _simpler(wanted):
            yield Case(machines, (*services[:at], smaller, *services[at + 1 :]))


def _simpler(wanted: ServiceCase) -> Iterator[ServiceCase]:
    for count in {0, wanted.count // 2, wanted.count - 1}:
        if 0 <= count < wanted.count:
            yield replace(wanted, count=count)
    for at, held in enumerate(wanted.running):
        if held:
            yield replace(wanted, running=(*wanted.running[:at], held - 1, *wanted.running[at + 1 :]))
    for name in ("cpus", "memory_mib", "gpus", "zone", "spread", "max_replicas", "port", "run_seconds", "affinity"):
        plain = getattr(ServiceCase(), name)
        if getattr(wanted, name) != plain:
            yield replace(wanted, **{name: plain})
