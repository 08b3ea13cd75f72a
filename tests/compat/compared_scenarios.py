"""The random scenarios of `sim soak`, with hard terms, a load filter, volumes and failures on one node."""

import random

from compat.outcomes import ComparedScenario, LocalFailure, VolumeService
from msgspec.structs import asdict, replace

from swarmlab.sim.scenarios.scenario import RestartEntry, TaskEntry
from swarmlab.sim.soak.random_scenarios import _ScenarioGenerator, format_seconds

#: Each round has a few events, and then a checkpoint.
ROUNDS = 4
#: Seconds before a checkpoint. They cover five restarts of a task, or a minute's wait for its node.
QUIET_SECONDS = 120
#: Endless crash loops would take most of the time. A task should leave a node after five failures.
MAX_ATTEMPTS = 8
FAILING = (TaskEntry(prepare_fails=1), TaskEntry(start_fails=1), TaskEntry(run="1s", exit_code=1))
TERMS = ("service=={}", "service=={}", "service=={} domain=zone", "service!={}", "service!=self")


def draw_compared_scenario(seed: int) -> ComparedScenario:
    return replace(ComparedScenarioGenerator(random.Random(seed)).scenario(), seed=seed)


class ComparedScenarioGenerator(_ScenarioGenerator):
    """No task or message fails by chance, since two releases would draw different failures. Nothing is repaired."""

    def scenario(self):
        rng, self._failures = self._rng, []
        nodes = tuple(self._node() for _ in range(rng.randint(3, 5)))
        actions = (
            *(self._deploy, self._deploy, self._update, self._update, self._scale, self._roll_back),
            *(self._fail_on_one_node, self._fail_on_one_node, self._reboot, self._switch_power),
            *(self._change_availability, self._label, self._join, self._restart_manager, self._remove_service),
        )
        checkpoints = [self._add_round([self._deploy] * rng.randint(2, 5))]
        for _ in range(ROUNDS):
            chosen = rng.choices(actions, k=rng.randint(1, 2))
            checkpoints.append(self._add_round(chosen))
        return ComparedScenario(
            description="A comparison of releases.",
            strategies=(rng.choice(("spread", "rebalance", "binpack")),),
            nodes=nodes,
            events=tuple(self._events),
            until=format_seconds(self._now),
            heartbeat="10s",
            history=rng.choice((1, 5, 5)),
            commit_delay=rng.choice(("0s", "5ms", "100ms")),
            lenient=True,
            task_limit=rng.choice((0, 0, 0, 2, 3, 5)),
            failures=tuple(self._failures),
            checkpoints=tuple(checkpoints),
        )

    def _add_round(self, actions):
        """Return the second of the round's checkpoint."""
        for action in actions:
            self._now += self._rng.choice((0.01, 3, 10))
            action()
        self._now = round(self._now) + QUIET_SECONDS
        return self._now - 1

    def _service(self):
        rng, labels = self._rng, {}
        partners = [name for name, entry in self._services.items() if not entry.is_job]
        mode = "replicated"
        if partners:
            mode = rng.choices(("replicated", "global", "replicated-job", "global-job"), (4, 2, 2, 1))[0]
            if rng.random() < 0.5:
                labels["swarmlab.affinity.term"] = rng.choice(TERMS).format(self._pick(partners))
        entry = self._entry(mode, ports=mode == "replicated" and rng.random() < 0.1)
        entry = replace(
            entry,
            replicas=1 if entry.host_ports else rng.choice((1, 1, 2, 3, 5)),
            cpus=rng.choice((0, 0.25, 0.25, 2)),
            labels=entry.labels | labels,
            restart=replace(entry.restart, delay="5s", max_attempts=MAX_ATTEMPTS, window="0s"),
        )
        volume = rng.choice(("", "cache", "rows") if entry.is_job else ("", "", "", "rows"))
        return f"s{self._created}", VolumeService(**asdict(entry), volume=volume)

    def _tasks(self, *, ends=False):
        return TaskEntry(
            prepare=self._rng.choice(("200ms", "3s")), start="100ms", stop=self._rng.choice(("100ms", "2s"))
        )

    def _entry(self, mode, *, ports):
        entry = super()._entry(mode, ports=ports)
        run = self._rng.choice(("2s", "2s", "1h")) if entry.is_job else None
        return replace(entry, tasks=replace(entry.tasks, run=run))

    def _update(self):
        name = self._pick(self._services)
        if self._rng.random() < 0.2:
            self._update_image(name, tasks=self._rng.choice(FAILING), restart=RestartEntry(max_attempts=1))
        else:
            self._update_image(name)

    def _update_image(self, name, **fields):
        self._created += 1
        self._add_event(update={name: replace(self._services[name], image=f"app:{self._created}", **fields)})

    def _fail_on_one_node(self):
        name = self._pick(self._services)
        self._failures.append(LocalFailure(self._now, name, self._rng.choice(FAILING)))
        self._update_image(name)

    def _reboot(self):
        name = self._pick(self._nodes)
        if name not in self._off:
            self._add_event(stop=name)
            self._now += self._rng.choice((1, 30))
            self._add_event(start=name)
