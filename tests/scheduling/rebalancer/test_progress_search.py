"""Search for progress: weeks of ordinary events, without an operator. Doing nothing fails here.

`pytest tests/scheduling/rebalancer/test_progress_search.py --times 125` examines 500 weeks for each strategy.
"""

import random
from collections import Counter

import pytest
from long_cluster import DAY, LongCluster, silent_agents  # noqa: F401

from swarmlab import api
from swarmlab.plugin_host.host import Host
from swarmlab.sim.scenarios.expectations import find_service
from swarmlab.sim.scenarios.scenario import UpdateEntry

#: {shipped strategy that moves: its parameters}
STRATEGIES = {
    "rebalance": {},
    "optimal-moves": {"effort": 0.002},
    "lasting-moves": {"tasks_per_move": 2},
    "make-room": {},
}
CPUS, GIB = 16, 32


class RandomWeek:
    def __init__(self, strategy, seed):
        self.rng, self.strategy = random.Random(seed), strategy
        self.cluster = LongCluster(Host.load(strategy, parameters=STRATEGIES[strategy], strict=True), seed)
        self.is_equal = self.rng.random() < 0.6
        #: Crashes of moved replicas, by service. Nothing else is a reason for a move to fail.
        self.crashes = Counter()
        for _ in range(self.rng.randint(3, 5)):
            self.join()
        for number in range(self.rng.randint(2, 5)):
            self.cluster.deploy(
                f"app{number}",
                replicas=self.rng.randint(2, 8),
                cpus=self.rng.choice([0, 0.5, 1, 3]),
                memory=f"{self.rng.choice([0, 1, 2, 8])}GiB",
                update=self.rng.choice([None, UpdateEntry(), UpdateEntry(order="start-first", delay="20s")]),
            )

    def play(self):
        events = [self.restart_all, self.restart, self.outage, self.flap, self.join, self.scale, self.update]
        while self.cluster.elapsed < 7 * DAY:
            for event in self.rng.choices(events, k=self.rng.randint(1, 3)):
                event()
                self.go_on()
            self.check_quiet_time()
            self.cluster.wait(self.rng.uniform(10, 50) * 60)

    def go_on(self):
        """Let time pass. A crash or an election may fall into the moves."""
        self.cluster.wait(self.rng.choice([0.02, 0.05, 1]))
        self.rng.choice([self.crash, self.cluster.elect, *[lambda: None] * 3])()
        self.cluster.wait(self.rng.choice([0.2, 2, 7, 20]))

    def names(self):
        return [worker.name for worker in self.cluster.workers]

    def join(self):
        cpus, gib = (CPUS, GIB) if self.is_equal else (self.rng.choice([4, 16, 32]), self.rng.choice([8, 32, 64]))
        self.cluster.join(cpus=cpus, memory=f"{gib}GiB")

    def restart(self, name=""):
        name, drains = name or self.rng.choice(self.names()), self.rng.random() < 0.5
        if drains:
            self.cluster.set_availability(name, api.Availability.DRAIN)
            self.cluster.wait(0.5)
        self.outage([name], 3)
        if drains:
            self.cluster.set_availability(name, api.Availability.ACTIVE)

    def restart_all(self):
        for name in self.names():
            self.restart(name)
            self.go_on()

    def outage(self, names=(), minutes=0):
        names = names or self.rng.sample(self.names(), 2)
        for name in names:
            self.cluster.stop(name)
        self.cluster.wait(minutes or self.rng.choice([1, 30, 300]))
        for name in names:
            assert self.cluster.view.node(self.cluster.worker(name).node_id).status.state == api.NodeState.DOWN
            self.cluster.start_worker(name)

    def flap(self):
        for name in [self.rng.choice(self.names())] * 3:
            self.outage([name], 0.3)
            self.cluster.wait(0.3)

    def scale(self):
        self.cluster.deploy(self.rng.choice([*self.cluster.entries]), replicas=self.rng.randint(2, 10))

    def update(self):
        self.cluster.deploy(self.rng.choice([*self.cluster.entries]), image=f"app:{self.cluster.view.version}")

    def crash(self):
        cluster = self.cluster
        tasks = [(worker.name, task) for worker in cluster.workers for task in worker.executor.running]
        for name, task in self.rng.sample(tasks, min(1, len(tasks))):
            if stored := cluster.view.task(task):
                recent = {(each.service, each.slot) for each in cluster.state.made}
                self.crashes[stored.service_id] += (stored.service_id, stored.slot) in recent
                cluster.crash(name, task)

    def check_quiet_time(self):
        cluster = self.cluster
        cluster.wait(150)
        if cluster.state.halted.startswith("moves failed") and self.crashes.total() >= 3:
            return
        assert cluster.state.halted == ""
        assert all(self.crashes[each.service] >= 3 for each in cluster.state.failures)
        if self.strategy == "lasting-moves":  # It packs, and its forecasts change with the time.
            return
        moves = cluster.moves
        assert cluster.manager.rebalance_plan(api.RebalanceOrder()).moves == (), "a plan is overdue"
        cluster.wait(180)
        assert cluster.moves == moves
        for name in cluster.entries if self.is_equal and self.strategy != "make-room" else ():
            self.check_level(name)

    def check_level(self, name):
        cluster, entry = self.cluster, self.cluster.entries[name]
        service, own = find_service(cluster.view, name), cluster.counts(name)
        is_paused = service.update_status and service.update_status.state == api.UpdateState.PAUSED
        if is_paused or any(each.service == service.id for each in cluster.state.failures):
            return
        for at, count in enumerate(own):
            there = [entry, *(each for key, each in cluster.entries.items() for _ in range(cluster.counts(key)[at]))]
            if sum(each.cpus for each in there) <= CPUS and sum(int(each.memory[:-3]) for each in there) <= GIB:
                assert max(own) - count <= 1, f"{name} has {own}"


def test_the_search_has_each_shipped_strategy_that_moves():
    assert {each.name for each in Host.load().strategies() if each.rebalances} == STRATEGIES.keys()


@pytest.mark.search(4)
@pytest.mark.parametrize("strategy", STRATEGIES)
def test_a_week_needs_no_operator(strategy, seed):
    RandomWeek(strategy, seed).play()
