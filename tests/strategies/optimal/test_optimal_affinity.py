"""Strategy `optimal` with affinity terms, compared with every placement of small batches by `affinity_checker`."""

import itertools
import random
from collections.abc import Iterator, Sequence

import numpy as np
import pytest
from affinity_checker import AffinityChecker

from swarmlab.api import TaskState
from swarmlab.plugin import Group, Placement, Plan
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

GREEDY = {"spread": "spread", "pack": "binpack"}
#: {N} is another service of the case.
TERMS = (
    "service!=s{N}",
    "service!=s{N} symmetric=no",
    "service!=self",
    "service!=self max=2",
    "service!=self domain=zone max=2",
    "service!=s{N} domain=zone",
    "service!=s{N} max=1",
    "service==s0",
    "service==s0 domain=zone",
    "service==self domain=zone",
    "service!=self weight=2",
    "service!=self domain=zone max=1 weight=3",
    "service!=s{N} weight=1.5",
    "service==s0 weight=2",
    "service==s0 domain=zone weight=4",
    "node.labels.zone==a else node.labels.zone==b",
    "node.labels.zone==b else any",
    "service!=self else any",
    "service!=self domain=zone max=2 else any",
)


class Case:
    """Nodes in zones, services with terms, and their running and new tasks."""

    def __init__(self, seed: int) -> None:
        rng = random.Random(seed)
        nodes = rng.randint(2, 8)
        names = [f"s{at}" for at in range(rng.randint(1, 3))]
        self.counts = dict.fromkeys(names, 1)
        for _ in range(rng.randint(0, 12 - len(names))):
            name = rng.choice(names)
            self.counts[name] += 1
            if self.size(nodes) > 8_000:
                self.counts[name] -= 1
        self.zones = [rng.choice("ab") for _ in range(nodes)]
        self.free = [rng.randint(1, 4) for _ in range(nodes)]
        self.terms = {
            name: [
                rng.choice(TERMS).replace("{N}", str(rng.choice([at for at in range(3) if f"s{at}" != name])))
                for _ in range(rng.choice((0, 1, 1, 2)))
            ]
            for name in names
        }
        self.needs = {name: rng.choice((0, 1, 1)) for name in names}
        self.running = [{name: 1 for name in names if rng.random() < 0.12} for _ in range(nodes)]
        self.services = [
            a_service(
                name,
                count,
                cpus=self.needs[name],
                labels={f"swarmlab.affinity.{at}": text for at, text in enumerate(self.terms[name])},
            )
            for name, count in self.counts.items()
        ]

    def size(self, nodes: int) -> int:
        """Return the number of possible placements."""
        ways = 1
        for count in self.counts.values():
            ways *= len(list(splits(count, nodes))) if count < 5 or nodes < 4 else 10**6
        return ways

    def harness(self) -> SchedulerHarness:
        nodes = []
        for at, zone in enumerate(self.zones):
            used = sum(self.needs[name] for name in self.running[at])
            nodes.append(a_node(f"n{at}", cpus=self.free[at] + used, labels={"zone": zone}))
        tasks = [
            a_task(f"{name}-{at}", service, node=f"n{at}", slot=50 + at, state=TaskState.RUNNING)
            for at, running in enumerate(self.running)
            for name, service in zip(self.counts, self.services, strict=True)
            if name in running
        ]
        harness = SchedulerHarness(nodes, self.services, tasks, lead=False)
        harness.columns.reset(harness.view)
        return harness

    def plan(self, host: Host) -> tuple[Plan, list[list[int]]]:
        """Return the plan of the strategy, and its numbers: services by nodes."""
        view = self.harness().seen(host)
        groups: list[Group] = [view.group_of(service.id, self.counts[service.id]) for service in self.services]
        plan, _ = host.place(groups, view)
        rows = {group.id: [0] * len(self.zones) for group in groups}
        for placement in plan.placements:
            for node, count in zip(placement.nodes.tolist(), placement.counts.tolist(), strict=True):
                rows[placement.group][node] += count
        return plan, list(rows.values())

    def worth(self, rows: Sequence[Sequence[int]], objective: str) -> tuple[float, ...] | None:
        """Return (pending tasks, worse choices, cost) of these numbers; None if they violate a hard term."""
        checker = AffinityChecker(self.zones, self.running, self.terms)
        worse = 0
        for name, row in zip(self.counts, rows, strict=True):
            came = checker.come(name, row)
            if came is None:
                return None
            worse += came
        for at, free in enumerate(self.free):
            if sum(row[at] * self.needs[name] for name, row in zip(self.counts, rows, strict=True)) > free:
                return None
        cost = checker.cost(dict(zip(self.counts, rows, strict=True)))
        for tasks in checker.tasks:
            total = sum(tasks.values())
            cost += bool(total) if objective == "pack" else total**2 + sum(tasks[name] ** 2 for name in self.counts)
        return sum(self.counts.values()) - sum(map(sum, rows)), worse, round(cost, 6)

    def best(self, objective: str) -> tuple[float, ...]:
        """Return the best value of all placements."""
        chosen: list[list[int]] = []
        names = list(self.counts)

        def every() -> Iterator[tuple[float, ...]]:
            if len(chosen) == len(names):
                worth = self.worth(chosen, objective)
                if worth is not None:
                    yield worth
                return
            name = names[len(chosen)]
            most = [free // self.needs[name] if self.needs[name] else 99 for free in self.free]
            for row in splits(self.counts[name], len(self.zones)):
                if all(map(int.__le__, row, most)):
                    chosen.append(row)
                    yield from every()
                    chosen.pop()

        return min(every())


def splits(count: int, nodes: int) -> Iterator[list[int]]:
    """Return every distribution of at most `count` tasks over so many nodes."""
    for marks in itertools.combinations(range(count + nodes), nodes):
        yield [after - before - 1 for before, after in itertools.pairwise((-1, *marks))]


@pytest.mark.search(3)
def test_it_equals_brute_force_with_affinity(seed: int) -> None:
    """Brute force takes a second for each seed."""
    hosts = {
        objective: Host.load("optimal", ["affinity"], {"effort": 60.0, "objective": objective}, strict=True)
        for objective in GREEDY
    }
    case, objective = Case(seed), ("spread", "pack")[seed % 2]
    plan, rows = case.plan(hosts[objective])
    context = f"seed {seed}, {objective}, {case.terms}: {rows}, {plan.proof}"
    assert case.worth(rows, objective) == case.best(objective), context
    assert plan.proof is not None, context
    assert plan.proof.outcome == "optimal", context


@pytest.mark.parametrize("objective", ["spread", "pack"])
def test_it_is_never_worse_than_greedy_with_affinity(objective: str) -> None:
    hasty = Host.load("optimal", ["affinity"], {"effort": 0.002, "objective": objective}, strict=True)
    greedy = Host.load(GREEDY[objective], ["affinity"], strict=True)
    better = 0
    for seed in range(1000, 1030):
        case = Case(seed)
        mine, theirs = (case.worth(case.plan(host)[1], objective) for host in (hasty, greedy))
        assert mine is not None, f"seed {seed}: it breaks a rule"
        assert theirs is not None, f"seed {seed}: the greedy plan breaks a rule"
        assert mine <= theirs, f"seed {seed}"
        better += mine < theirs
    assert better > 3, "there is something to gain"


def test_room_is_used_in_other_ways_than_capacity_divides_it() -> None:
    """One task of `a` in a zone. The greedy plan uses n0, the only node where `b` fits, so `b` stays pending."""
    a = a_service("a", 1, cpus=1, labels={"swarmlab.affinity.x": "service!=self domain=zone"})
    b = a_service("b", 1, cpus=4)
    nodes = [a_node("n0", cpus=4, labels={"zone": "a"}), a_node("n1", cpus=1, labels={"zone": "a"})]
    for strategy, pending in (("spread", 1), ("optimal", 0)):
        harness = SchedulerHarness(nodes, [a, b], host=Host.load(strategy, ["affinity"], strict=True), lead=False)
        harness.create(*tasks_of(a, 1), *tasks_of(b, 1))
        harness.lead()
        assert len(harness.pending()) == pending, strategy


@pytest.mark.parametrize(
    ("term", "counts", "fits"),
    [
        ("service!=self", [1, 1, 1, 0], True),
        ("service!=self", [2, 1, 0, 0], False),
        ("service!=self domain=zone max=2", [0, 2, 0, 1], True),
        ("service!=self domain=zone max=2", [1, 2, 0, 0], False),
        ("service==self domain=zone", [0, 3, 0, 0], True),
        ("service==self domain=zone", [0, 2, 1, 0], False),
        ("service!=self else any", [2, 1, 0, 0], True),
        ("node.labels.zone==b", [0, 0, 1, 2], True),
        ("node.labels.zone==b else node.labels.zone==c", [1, 0, 1, 1], False),
    ],
)
def test_a_plan_fits_where_it_breaks_no_term(term: str, counts: list[int], fits: bool) -> None:
    """Three tasks on two nodes in a and two in b, independent of how `capacity` divides the room."""
    web = a_service("web", 3, labels={"swarmlab.affinity.x": term})
    harness = SchedulerHarness([a_node(f"n{at}", labels={"zone": "aabb"[at]}) for at in range(4)], web, lead=False)
    harness.columns.reset(harness.view)
    view = harness.seen(Host.load("spread", ["affinity"], strict=True))
    group = view.group_of("web", 3)
    context = view.why_infeasible(Plan((Placement.of(group.id, np.array(counts)),)))
    assert (context is None) == fits, context
