"""Random scenarios with several managers: faults of power, disks, network and clocks, role changes, then repair.

Every third scenario also has faults of nodes and actions of users. In the others all nodes work, and no fault of a
manager may restart a task.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from traceback import extract_tb

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import parse_duration
from swarmlab.framework.component import derived_rng
from swarmlab.plugin_host.host import Host
from swarmlab.sim.scenarios.scenario import (
    EventEntry,
    Expectation,
    GroupEntry,
    LoadEntry,
    NodeEntry,
    Scenario,
    ServiceEntry,
)
from swarmlab.sim.scenarios.scenario_loader import FAILS, STALLS, WELL
from swarmlab.sim.scenarios.scenario_runner import play_scenario
from swarmlab.sim.soak.random_scenarios import EventGenerator, draw_scenario, format_seconds

#: Seconds from the repair until the cluster must have converged, if nodes and tasks never failed.
SETTLE_SECONDS = 180
#: Largest number of managers, including demoted ones.
MAX_MANAGERS = 7
#: Seconds from the start to the first fault, and from the repair until the clients stop.
FIRST_FAULT, CLIENTS_AFTER_REPAIR = 8, 20
#: Longest time in seconds for which a manager is frozen. Its workers do not notice it, and must not be late for the
#: next leader.
MAX_FREEZE = 6


def draw_manager_scenario(seed: int, managers: int | None = None) -> Scenario:
    """Return the random scenario of a seed. `managers` is their initial number; by default the seed selects 3 or 5."""
    rng = derived_rng(seed, "stories")
    count = rng.choice((3, 3, 5))
    count = count if managers is None else managers
    scenario = draw_scenario(seed) if seed % 3 == 0 else _healthy_scenario(rng)
    [calm] = [parse_duration(event.at) / 1e9 for event in scenario.events if event.calm is not None]
    faults = [*_FaultGenerator(rng, count, calm).events(), *_freezes(derived_rng(seed, "freezes"), count, calm)]
    # `restart_manager` starts all managers, also those that a fault keeps down.
    others = [event for event in scenario.events if event.restart_manager is None]
    return replace(
        scenario,
        managers=count,
        events=tuple(sorted((*others, *faults), key=lambda event: parse_duration(event.at))),
        commit_delay="0s",
        commit_drops=0.0,
        group=GroupEntry(
            delay=rng.choice(("1ms~0.3", "10ms~1", "0s")),
            loses=rng.choice((0.0, 0.0, 0.02)),
            duplicates=rng.choice((0.0, 0.0, 0.05)),
            disk=rng.choice(("0s", "2ms~0.5", "20ms~1")),
            snapshot_every=rng.choice((0, 20, 100)),
            slow_entries=rng.choice((0, 10, 500)),
            slowest_clock=derived_rng(seed, "clocks").choice((1.0, 1.0, 1.5, 3.0)),
        ),
        load=LoadEntry(
            clients=rng.randint(2, 5),
            pace=rng.choice(("200ms~0.5", "1s~0.5")),
            until=format_seconds(calm + CLIENTS_AFTER_REPAIR),
        ),
    )


def _healthy_scenario(rng: random.Random) -> Scenario:
    """Return a scenario without faults, in which users only add services."""
    end = rng.uniform(60, 150)
    nodes = tuple(NodeEntry(name=f"n{number}") for number in range(1, rng.randint(2, 5)))
    modes = ("replicated", "replicated", "global")
    services = {
        f"s{number}": ServiceEntry(mode=rng.choice(modes), replicas=rng.randint(1, 6))
        for number in range(1, rng.randint(2, 5))
    }
    events = [
        EventEntry(
            at=format_seconds(rng.uniform(FIRST_FAULT, end)),
            deploy={f"late{number}": ServiceEntry(replicas=rng.randint(1, 4))},
        )
        for number in range(rng.randint(0, 4))
    ]
    rest = format_seconds(end + SETTLE_SECONDS)
    return Scenario(
        description="Random faults of managers, then repair. Nodes and tasks never fail.",
        strategies=(rng.choice(("spread", "binpack")),),
        nodes=nodes,
        services=services,
        events=(
            *events,
            EventEntry(at=format_seconds(end), calm="repair"),
            EventEntry(at=rest, expect=Expectation(at_rest=True, restarts=0, moves=0)),
        ),
        until=rest,
        heartbeat=rng.choice(("5s", "5s", "10s")),
        delay=rng.choice(("1ms~0.3", "20ms~1", "0s")),
        lenient=True,
    )


def _freezes(rng: random.Random, managers: int, calm: float) -> Iterator[EventEntry]:
    """Yield times in which the process of a manager is stopped. A seed has the same other faults with and without."""
    rate = rng.choice((0.0, 0.02, 0.08))
    now = FIRST_FAULT + rng.expovariate(rate) if rate else calm
    while now < calm - MAX_FREEZE:
        freeze = {f"m{rng.randint(1, managers)}": rng.choice(("300ms", "2s", f"{MAX_FREEZE}s"))}
        yield EventEntry(at=format_seconds(now), freeze=freeze)
        now += rng.expovariate(rate)


class _FaultGenerator(EventGenerator):
    """Generates faults of managers without tracking their state: a lenient scenario ignores impossible events.

    Args:
        calm: Second at which everything is repaired.
    """

    def __init__(self, rng: random.Random, count: int, calm: float) -> None:
        super().__init__(rng, FIRST_FAULT)
        self._calm = calm
        self._managers = [f"m{number}" for number in range(1, count + 1)]
        self._wanted_managers = set(self._managers)
        self._partitions: list[str] = []
        self._failed: set[str] = set()

    def events(self) -> Sequence[EventEntry]:
        """Return all faults and their repair."""
        rng = self._rng
        actions: Sequence[Callable[[], None]] = (
            *(self._power_off, self._kill_leader, self._hand_over, self._partition, self._slow_disk, self._stall_disk),
            *(self._fail_disk, self._promote, self._demote),
        )
        rates = {action: rng.choice((0.0, 0.02, 0.08)) for action in actions}
        rates[self._kill_leader] += 0.02
        rates[self._power_on] = rng.choice((0.1, 0.3))
        rates[self._heal] = rng.choice((0.05, 0.2))
        self._add_random_events(rates, self._calm - 1)
        self._repair()
        return self._events

    def _any(self) -> str:
        return self._rng.choice(self._managers)

    def _power_off(self) -> None:
        self._add_event(manager_down=self._any())

    def _power_on(self) -> None:
        self._add_event(manager_up=self._any())

    def _kill_leader(self) -> None:
        self._add_event(kill_leader=self._rng.choice(("100ms", "3s", "20s")))

    def _hand_over(self) -> None:
        self._add_event(hand_over="random fault")

    def _partition(self) -> None:
        """Separate two sides, sometimes in one direction only. Earlier partitions remain."""
        rng = self._rng
        some = rng.sample(self._managers, rng.randint(1, len(self._managers) - 1))
        others = [name for name in self._managers if name not in some]
        text = f" {rng.choice('||>')} ".join((" ".join(some), " ".join(others)))
        self._partitions.append(text)
        self._add_event(partition=text)

    def _heal(self) -> None:
        for text in self._partitions:
            self._add_event(heal=text)
        self._partitions.clear()

    def _slow_disk(self) -> None:
        self._add_event(disk={self._any(): self._rng.choice(("20ms~1", "300ms~1", "1s"))})

    def _stall_disk(self) -> None:
        self._add_event(disk={self._any(): self._rng.choice((STALLS, WELL))})

    def _fail_disk(self) -> None:
        name = self._any()
        self._failed.add(name)
        self._add_event(disk={name: FAILS})

    def _promote(self) -> None:
        former = sorted(set(self._managers) - self._wanted_managers)
        if former and self._rng.random() < 0.5:
            name = self._rng.choice(former)
        elif len(self._managers) < MAX_MANAGERS:
            name = f"m{len(self._managers) + 1}"
            self._managers.append(name)
        else:
            return
        self._wanted_managers.add(name)
        self._add_event(promote=name)

    def _demote(self) -> None:
        """Demote a manager if more than three remain. With two, a single fault would cost the quorum."""
        if len(self._wanted_managers) > 3:
            name = self._rng.choice(sorted(self._wanted_managers))
            self._wanted_managers.discard(name)
            self._add_event(demote=name)

    def _repair(self) -> None:
        self._now = self._calm
        self._heal()
        for name in self._managers:
            if name in self._failed:
                # A replica stops at a disk error until it is restarted.
                self._add_event(manager_down=name)
            self._add_event(disk={name: WELL})
            self._add_event(manager_up=name)


class SeedResult(api.Value, frozen=True, kw_only=True):
    """Result of the run of one seed."""

    seed: int
    managers: int
    #: Failed expectations and errors; empty: success.
    failures: tuple[str, ...]
    #: Command that repeats the run.
    recipe: str
    #: Virtual time.
    seconds: float = 0.0
    commits: int = 0
    requests: int = 0
    log_sha256: str = ""


def run_seed(seed: int, managers: int | None = None) -> SeedResult:
    """Run the random scenario of a seed. An exception is returned as a failure."""
    scenario = draw_manager_scenario(seed, managers)
    recipe = reproduce_seed_command(seed, managers)
    try:
        host = Host.load(scenario.strategies[0], strict=True)
        result = play_scenario(scenario, host, f"seed-{seed}.yml", seed)
    except Exception as error:
        place = extract_tb(error.__traceback__)[-1]
        failure = f"{type(error).__name__}: {error} ({place.filename.rpartition('/')[2]}:{place.lineno})"
        return SeedResult(seed=seed, managers=scenario.managers, failures=(failure,), recipe=recipe)
    return SeedResult(
        seed=seed,
        managers=scenario.managers,
        failures=result.failures,
        recipe=recipe,
        seconds=result.seconds,
        commits=result.commits,
        requests=result.requests,
        log_sha256=result.log_sha256,
    )


def reproduce_seed_command(seed: int, managers: int | None = None) -> str:
    """Return the command that repeats the run of a seed."""
    return f"swarmlab sim soak --seeds 1 --start {seed}" + (f" --managers {managers}" if managers is not None else "")
