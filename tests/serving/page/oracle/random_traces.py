"""Small random workloads with unequal nodes, failures, a node that joins, single replicas and a backlog."""

import random
from typing import Any

from true_facts import SECOND
from workload_oracle import ENDLESS, LOST_AFTER

GIB = 2**30
#: Arrivals and failures lie within this time.
SPAN = 1800 * SECOND


def draw_trace(rng: random.Random) -> dict[str, Any]:
    """Return a trace in the format `json`."""
    machines = [
        {"name": f"n{number}", "cpus": rng.choice((2, 4, 8)), "memory": rng.choice((4, 8, 16)) * GIB}
        for number in range(1, rng.randint(4, 6) + 1)
    ]
    events = [{"at": rng.randrange(SPAN // 10, SPAN // 2), "machine": machines[-1]["name"], "event": "start"}]
    for machine in rng.sample(machines[:-1], rng.randint(1, 3)):
        events += _draw_outages(rng, machine["name"])
    kinds: list[dict[str, Any]] = []
    tasks: list[tuple[int, int, int]] = []

    def add_kind(name: str, cpus: float, arrivals: list[int], lifetime: int = ENDLESS, *, is_service: bool) -> None:
        tasks.extend((at, len(kinds), lifetime) for at in arrivals)
        memory = rng.choice((1, 2, 4)) * GIB // 4 + len(kinds) * 2**20
        kinds.append({"name": name, "cpus": cpus, "memory": memory, "service": is_service})

    def draw_lifetime() -> int:
        return rng.randrange(20 * SECOND, SPAN // 3)

    add_kind("web", 0.5, [0] * rng.randint(3, 6) + [rng.randrange(SPAN)] * rng.randint(1, 3), is_service=True)
    add_kind("api", 0.25, [rng.randrange(SPAN // 4)] * rng.randint(2, 5), is_service=True)
    add_kind("db", 1, [0], is_service=True)
    add_kind("cache", 1, [rng.randrange(SPAN // 2)], draw_lifetime(), is_service=True)
    burst = rng.randrange(SPAN // 2)
    for number in range(rng.randint(8, 16)):
        arrival = rng.choice((burst, rng.randrange(SPAN)))
        add_kind(f"job{number}", rng.choice((1, 2, 2, 3)), [arrival], draw_lifetime(), is_service=False)
    at, kind, lifetime = zip(*sorted(tasks), strict=True)
    return {
        "format": "swarmlab-trace",
        "version": 1,
        "name": "random",
        "machines": machines,
        "events": sorted(events, key=lambda event: event["at"]),
        "kinds": kinds,
        "tasks": {"at": at, "kind": kind, "lifetime": lifetime, "batch": list(range(len(at)))},
    }


def _draw_outages(rng: random.Random, machine: str) -> list[dict[str, Any]]:
    """Return one or two outages. Some end before the managers notice them."""
    events, at = [], 0
    for _ in range(rng.randint(1, 2)):
        at += rng.randrange(SPAN // 30, SPAN // 3)
        events.append({"at": at, "machine": machine, "event": "stop"})
        at += rng.randrange(SECOND, LOST_AFTER) if rng.random() < 0.2 else rng.randrange(LOST_AFTER + 1, SPAN // 5)
        events.append({"at": at, "machine": machine, "event": "start"})
    return events
