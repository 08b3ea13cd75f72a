"""Random scenarios: a cluster with services and faults, then repair.

First, nodes lose power, agents are killed, links are cut and the manager restarts, while users drain, scale, update and
remove. Then everything is repaired, and the cluster must converge. The rate of each kind of fault is random, too. So
some runs have many faults of one kind and none of another.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec
import yaml

from swarmlab.framework.component import derived_rng
from swarmlab.sim.scenarios.scenario import (
    EventEntry,
    Expectation,
    NodeEntry,
    RestartEntry,
    Scenario,
    ServiceEntry,
    TaskEntry,
    UpdateEntry,
)

#: Seconds from the repair until the cluster must have converged. They cover back-off, restart delays, updates and the
#: cool-down of moved slots.
SETTLE_SECONDS = 1200
ZONES = ("a", "b")
#: Smallest number of nodes that remain.
MIN_NODES = 3


def draw_scenario(seed: int) -> Scenario:
    """Return the random scenario of a seed. Run it with the same seed."""
    return _ScenarioGenerator(derived_rng(seed, "faults")).scenario()


def write_scenario(scenario: Scenario) -> str:
    """Return the scenario as the text of a file, without default values."""
    return yaml.safe_dump(_plain(scenario), sort_keys=False, width=120, default_flow_style=None)


def _plain(value: Any) -> Any:
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.fields(value)
        given = {field.encode_name: (field, getattr(value, field.name)) for field in fields}
        return {name: _plain(found) for name, (field, found) in given.items() if found != _default(field)}
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items()}
    return [_plain(item) for item in value] if isinstance(value, tuple) else value


def _default(field: msgspec.structs.FieldInfo) -> Any:
    if field.default_factory is not msgspec.NODEFAULT:
        return field.default_factory()
    return field.default


class EventGenerator:
    """Generates events one after the other."""

    def __init__(self, rng: random.Random, start: float) -> None:
        self._rng = rng
        self._events: list[EventEntry] = []
        self._now = start

    def _add_event(self, **action: Any) -> None:
        self._events.append(EventEntry(at=format_seconds(self._now), **action))

    def _add_random_events(self, rates: Mapping[Callable[[], None], float], end: float) -> None:
        """Carry out actions at random times before `end`. `rates` has their occurrences per second."""
        while True:
            self._now += self._rng.expovariate(sum(rates.values()))
            if self._now >= end:
                break
            [action] = self._rng.choices(list(rates), list(rates.values()))
            action()


def format_seconds(seconds: float) -> str:
    """Return the time as a duration in a scenario."""
    return f"{round(seconds * 1000)}ms"


class _ScenarioGenerator(EventGenerator):
    """Generates a scenario. It tracks the state of nodes and services, and always leaves enough of them.

    All tasks fit: services are small compared with the nodes, and each constraint is met by some node.
    """

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng, 5.0)
        self._nodes: list[str] = []
        self._zones: dict[str, str] = {}
        self._off: set[str] = set()
        self._killed: set[str] = set()
        self._cut: set[str] = set()
        self._unavailable: set[str] = set()
        self._removed: list[str] = []
        self._services: dict[str, ServiceEntry] = {}
        self._created = 0

    def scenario(self) -> Scenario:
        """Return the scenario."""
        rng = self._rng
        nodes = tuple(self._node() for _ in range(rng.randint(MIN_NODES, 7)))
        services = dict(self._service() for _ in range(rng.randint(1, 6)))
        self._services = dict(services)
        rates = self._rates()
        end = rng.uniform(60, 240)
        self._add_random_events(rates, end)
        self._now = end + 30
        self._repair()
        at_rest = EventEntry(at=format_seconds(self._now + SETTLE_SECONDS), expect=Expectation(at_rest=True))
        return Scenario(
            description="Random faults, then repair.",
            strategies=(rng.choice(("spread", "rebalance", "binpack")),),
            nodes=nodes,
            services=services,
            events=(*self._events, at_rest),
            until=format_seconds(self._now + SETTLE_SECONDS),
            heartbeat=rng.choice(("2s", "5s")),
            settle=rng.choice(("0s", "1s", "5s")),
            history=rng.choice((0, 1, 5)),
            delay=rng.choice(("1ms~0.3", "50ms~1", "0s")),
            breaks=rng.choice((0.0, 0.002, 0.03)),
            commit_delay=rng.choice(("0s", "5ms~0.5", "100ms~1")),
            commit_drops=rng.choice((0.0, 0.0, 0.02)),
            tasks=self._tasks(),
            lenient=True,
        )

    # Nodes and services

    def _node(self) -> NodeEntry:
        self._created += 1
        name = f"n{self._created}"
        # The first two nodes keep a node in each zone: they may fail, but are never removed.
        zone = ZONES[self._created - 1] if self._created <= len(ZONES) else self._rng.choice(ZONES)
        self._nodes.append(name)
        self._zones[name] = zone
        return NodeEntry(name=name, cpus=self._rng.choice((4.0, 8.0)), memory="8GiB", labels={"zone": zone})

    def _service(self) -> tuple[str, ServiceEntry]:
        self._created += 1
        mode = self._rng.choices(("replicated", "global", "replicated-job", "global-job"), (8, 2, 1, 1))[0]
        return f"s{self._created}", self._entry(mode, ports=mode == "replicated" and self._rng.random() < 0.15)

    def _entry(self, mode: str, *, ports: bool) -> ServiceEntry:
        """Return a service entry. With host ports it has one replica, so that an old and a new task fit."""
        rng = self._rng
        self._created += 1
        job = mode.endswith("-job")
        # At most one restriction: several together could leave too little capacity for all replicas.
        bound = "ports" if ports else rng.choices(("", "zone", "per node"), (6, 2, 2))[0]
        return ServiceEntry(
            mode=mode,
            replicas=1 if ports else rng.randint(0, 8),
            max_concurrent=rng.randint(0, 3),
            image=f"app:{self._created}",
            cpus=rng.choice((0.0, 0.1, 0.2)),
            memory=rng.choice(("0", "64MiB", "128MiB")),
            constraints=(f"node.labels.zone == {rng.choice(ZONES)}",) if bound == "zone" else (),
            spread_over=("node.labels.zone",) if rng.random() < 0.2 else (),
            max_replicas_per_node=6 if bound == "per node" else 0,
            host_ports=(8000 + self._created,) if ports else (),
            labels={"swarmlab.rebalance": "never"} if rng.random() < 0.2 else {},
            restart=RestartEntry(
                condition=rng.choices(("any", "on-failure", "none"), (8, 2, 1))[0],
                delay=rng.choice(("0s", "100ms", "2s", "5s")),
                max_attempts=rng.choices((0, 2), (6, 1))[0],
                window=rng.choice(("0s", "10s")),
            ),
            update=None if job else self._update_entry("pause", "continue", "rollback"),
            rollback=None if job else self._update_entry("pause", "continue"),
            tasks=self._tasks(ends=job or rng.random() < 0.1),
        )

    def _update_entry(self, *failure_actions: str) -> UpdateEntry:
        rng = self._rng
        return UpdateEntry(
            parallelism=rng.randint(0, 3),
            delay=rng.choice(("0s", "1s")),
            monitor=rng.choice(("0s", "2s", "5s")),
            order=rng.choice(("stop-first", "start-first")),
            failure_action=rng.choice(failure_actions),
            max_failure_ratio=rng.choice((0.0, 0.5)),
        )

    def _tasks(self, *, ends: bool = False) -> TaskEntry:
        rng = self._rng
        return TaskEntry(
            prepare=rng.choice(("0s", "200ms~0.3", "3s~1")),
            start=rng.choice(("0s", "100ms~0.3", "1s~1")),
            stop=rng.choice(("0s", "100ms~0.3", "5s~1")),
            run=rng.choice(("1s~0.5", "10s~0.5")) if ends else None,
            exit_code=rng.choice((0, 0, 3)) if ends else 0,
            prepare_fails=rng.choice((0.0, 0.0, 0.2)),
            start_fails=rng.choice((0.0, 0.0, 0.2)),
            run_fails=rng.choice((0.0, 0.0, 0.3)),
        )

    # Events

    def _rates(self) -> dict[Callable[[], None], float]:
        """Return {action: occurrences per second}. Most are rare or 0."""
        actions: Sequence[Callable[[], None]] = (
            *(self._switch_power, self._switch_agent, self._switch_wire, self._hang_up, self._restart_manager),
            *(self._change_availability, self._label, self._join, self._remove_node),
            *(self._deploy, self._update, self._scale, self._roll_back, self._remove_service),
        )
        rates = {action: self._rng.choice((0.0, 0.01, 0.05)) for action in actions}
        rates[self._switch_power] += 0.01
        rates[self._scale] += 0.01
        return rates

    def _pick(self, names: Sequence[str]) -> str:
        return self._rng.choice(sorted(names))

    def _switch_power(self) -> None:
        name = self._pick(self._nodes)
        if name in self._off:
            self._off.discard(name)
            self._add_event(start=name)
        else:
            self._off.add(name)
            self._killed.discard(name)
            self._add_event(stop=name)

    def _switch_agent(self) -> None:
        name = self._pick(self._nodes)
        if name in self._killed:
            self._killed.discard(name)
            self._add_event(revive=name)
        elif name not in self._off:
            self._killed.add(name)
            self._add_event(kill=name)

    def _switch_wire(self) -> None:
        name = self._pick(self._nodes)
        if name in self._cut:
            self._cut.discard(name)
            self._add_event(heal=name)
        else:
            self._cut.add(name)
            self._add_event(partition=name)

    def _hang_up(self) -> None:
        self._add_event(hang_up=self._pick(self._nodes))

    def _restart_manager(self) -> None:
        down = self._rng.choice((0.0, 1.0, 30.0))
        self._add_event(restart_manager=format_seconds(down))
        # The next restart must not begin before this one ends.
        self._now += down + 0.001

    def _change_availability(self) -> None:
        name = self._pick(self._nodes)
        if name in self._unavailable:
            self._unavailable.discard(name)
            self._add_event(activate=name)
        else:
            self._unavailable.add(name)
            self._add_event(**{self._rng.choice(("drain", "pause")): name})

    def _label(self) -> None:
        self._add_event(label={self._pick(self._nodes): {"zone": self._rng.choice((*ZONES, None))}})

    def _join(self) -> None:
        if len(self._nodes) < 10:
            self._add_event(join=self._node())

    def _remove_node(self) -> None:
        """Remove a node. It may be off, or still running with its tasks."""
        if len(self._nodes) > MIN_NODES:
            name = self._pick(self._nodes[len(ZONES) :])
            self._nodes.remove(name)
            self._removed.append(name)
            self._add_event(remove_node=name)

    def _deploy(self) -> None:
        if len(self._services) < 8:
            name, entry = self._service()
            self._services[name] = entry
            self._add_event(deploy={name: entry})

    def _update(self) -> None:
        if self._services:
            name = self._pick(list(self._services))
            was = self._services[name]
            entry = self._entry(was.mode, ports=bool(was.host_ports))
            self._services[name] = entry
            self._add_event(update={name: entry})

    def _scale(self) -> None:
        names = [name for name, entry in self._services.items() if entry.mode == "replicated" and not entry.host_ports]
        if names:
            self._add_event(scale={self._pick(names): self._rng.randint(0, 10)})

    def _roll_back(self) -> None:
        if self._services:
            self._add_event(rollback=self._pick(list(self._services)))

    def _remove_service(self) -> None:
        if len(self._services) > 1:
            name = self._pick(list(self._services))
            del self._services[name]
            self._add_event(remove=name)

    def _repair(self) -> None:
        """Repair all remaining nodes."""
        self._add_event(calm="repair")
        for name in self._removed:
            # Repeated, because the manager may have been down at the first attempt.
            self._add_event(remove_node=name)
        for name in sorted(self._nodes):
            if name in self._cut:
                self._add_event(heal=name)
            if name in self._off:
                self._add_event(start=name)
            if name in self._killed:
                self._add_event(revive=name)
            if name in self._unavailable:
                self._add_event(activate=name)
            self._add_event(label={name: {"zone": self._zones[name]}})
