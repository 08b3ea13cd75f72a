"""The bounds by which `optimal` skips its solver, compared with all placements of small batches."""

import random
from collections import Counter
from dataclasses import dataclass, field
from itertools import combinations_with_replacement, product
from typing import NamedTuple

import numpy as np
import pytest
from msgspec.structs import replace
from swarmlab_strategies.optimal.batch_problem import BatchProblem
from swarmlab_strategies.optimal.objectives import BatchObjective, ObjectiveSettings, read_scores
from swarmlab_strategies.optimal.single_task import is_best_for_single_task
from swarmlab_strategies.optimal.solver_process import Solver

from swarmlab.plugin import Placement, Plan, TaskState, local_search
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

LABEL_GOALS = "spread over label 1", "spread over label 2"
#: (group, node) of each new task.
Tasks = list[tuple[int, int]]


class NodeShape(NamedTuple):
    cpus: int
    labels: dict[str, str]


class GroupShape(NamedTuple):
    service: str
    count: int
    cpus: int
    #: Labels to spread over, outermost first.
    labels: tuple[str, ...]
    priority: int = 0


@dataclass
class LabelBatch:
    """A batch and its goals, by the definitions of the manual. Nodes with the label `closed` take no new task."""

    nodes: list[NodeShape]
    groups: list[GroupShape]
    #: (service, node) of each running task. These reserve nothing.
    running: list[tuple[str, int]] = field(default_factory=list)

    def list_plans(self) -> list[Tasks]:
        places = [at for at, node in enumerate(self.nodes) if "closed" not in node.labels]
        plans = []
        for choice in product(*(combinations_with_replacement([*places, None], each.count) for each in self.groups)):
            tasks = [(group, node) for group, own in enumerate(choice) for node in own if node is not None]
            used = Counter()
            for group, node in tasks:
                used[node] += self.groups[group].cpus
            if all(cpus <= self.nodes[node].cpus for node, cpus in used.items()):
                plans.append(tasks)
        return plans

    def count_unplaced(self, tasks: Tasks) -> list[int]:
        """Return the unplaced tasks of each priority, the highest first."""
        missing = Counter()
        for group in self.groups:
            missing[group.priority] += group.count
        missing.subtract(self.groups[group].priority for group, _ in tasks)
        return [missing[priority] for priority in sorted(missing, reverse=True)]

    def measure_labels(self, tasks: Tasks) -> dict[str, int]:
        """Return the goal of each label. Groups of a service with other preferences do not count each other."""
        goals = Counter()
        for service, labels in sorted({(each.service, each.labels) for each in self.groups}):
            nodes = [node for owner, node in self.running if owner == service]
            nodes += [
                node for at, node in tasks if (self.groups[at].service, self.groups[at].labels) == (service, labels)
            ]
            for depth in range(len(labels)):
                paths = Counter(tuple(map(self.nodes[node].labels.get, labels[: depth + 1])) for node in nodes)
                goals[LABEL_GOALS[depth]] += sum(count**2 for count in paths.values())
        return dict(goals)

    def measure_objective(self, tasks: Tasks, objective: str) -> int:
        every = self.running + [(self.groups[group].service, node) for group, node in tasks]
        by_node = Counter(node for _, node in every)
        if objective == "pack":
            return len(by_node)
        services = {group.service for group in self.groups}
        replicas = Counter(task for task in every if task[0] in services)
        return sum(count**2 for count in (*by_node.values(), *replicas.values()))

    def build(self, host: Host):
        """Return the groups and the view."""
        objects = [a_node(f"n{at:02}", cpus=each.cpus, labels=each.labels) for at, each in enumerate(self.nodes)]
        names = {each.service for each in self.groups} | {service for service, _ in self.running}
        services = {name: a_service(name, 9) for name in sorted(names)}
        for at, (service, node) in enumerate(self.running):
            objects.append(
                a_task(f"t{at}", services[service], slot=at + 1, node=f"n{node:02}", state=TaskState.RUNNING)
            )
        view = read_view(host, objects, [*services.values()])
        groups = []
        for at, each in enumerate(self.groups):
            group = view.group_of(each.service, each.count)
            group = replace(
                group,
                id=f"{each.service}@{at + 2}",
                reservation=replace(group.reservation, nano_cpus=each.cpus * 10**9),
                constraints=("node.labels.closed!=yes",),
                preferences=tuple(f"node.labels.{label}" for label in each.labels),
                priority=each.priority,
            )
            view.register_group(group)
            groups.append(group)
        return groups, view

    def place(self, **parameters):
        """Return the tasks that `optimal` places, and its proof."""
        host = Host.load("optimal", parameters=parameters, strict=True)
        groups, view = self.build(host)
        plan, _ = host.place(groups, view)
        ids = [group.id for group in groups]
        tasks = []
        for placement in plan.placements:
            tasks += [(ids.index(placement.group), node) for node in placement.nodes.repeat(placement.counts).tolist()]
        return tasks, plan.proof


def read_view(host, objects, services):
    harness = SchedulerHarness(objects, services, lead=False)
    harness.columns.reset(harness.view)
    return harness.seen(host)


def draw_batch(seed: int) -> LabelBatch:
    """Return unequal nodes, of which some lack a label, are closed, or are so alike that the solver gets only some."""
    rng = random.Random(seed)
    nodes = []
    for _ in range(rng.randint(2, 4)):
        labels = {"zone": rng.choice(["a", "b", ""]), "rack": rng.choice(["x", "y", ""])}
        labels["closed"] = "yes" if rng.random() < 0.15 else ""
        nodes.append(NodeShape(rng.choice([1, 2, 3, 6]), {key: value for key, value in labels.items() if value}))
    nodes += [nodes[0]] * rng.choice([0, 0, 6 - len(nodes)])
    choices = [(), ("zone",), ("rack",), ("zone", "rack"), ("zone", "rack")]
    usual = {service: rng.choice(choices[1:]) for service in "pq"}
    groups, left = [], rng.randint(1, 5)
    while left and len(groups) < 3:
        service, count = rng.choice("pq"), rng.randint(1, left)
        labels = usual[service] if rng.random() < 0.8 else rng.choice(choices)
        groups.append(GroupShape(service, count, rng.choice([1, 1, 2, 3]), labels, rng.choice([0, 0, 5])))
        left -= count
    groups.sort(key=lambda group: -group.priority)
    running = [(rng.choice("pqr"), rng.randrange(len(nodes))) for _ in range(rng.randint(0, 5))]
    return LabelBatch(nodes, groups, running)


def create_problem(groups, view, objective: str) -> BatchProblem:
    scores = [read_scores(group, view, "optimal") for group in groups]
    settings = ObjectiveSettings(objective, levels_first=objective == "balance")
    return BatchProblem(groups, view, BatchObjective(settings, groups, view, scores), is_whole=True)


@pytest.fixture
def solver_calls(monkeypatch):
    """The requests that the solver gets."""
    calls, solve = [], Solver.solve

    def record(solver, request):
        calls.append(request)
        return solve(solver, request)

    monkeypatch.setattr(Solver, "solve", record)
    return calls


@pytest.mark.search(60, quick=20)
def test_no_plan_with_as_many_tasks_is_below_the_bound_of_a_label(seed):
    """Each plan may be the start, and the solver may then reach each plan that is as good in the unplaced tasks."""
    batch = draw_batch(seed)
    problem = create_problem(*batch.build(Host.load("spread")), "spread")
    plans = [(len(tasks), batch.count_unplaced(tasks), batch.measure_labels(tasks)) for tasks in batch.list_plans()]
    for placed in {count for count, _, _ in plans}:
        worst = max(unplaced for count, unplaced, _ in plans if count == placed)
        reachable = [labels for _, unplaced, labels in plans if unplaced <= worst]
        bounds = {goal["name"]: goal["least"] for goal in problem.with_bounds(placed)}
        for name in reachable[0]:
            assert bounds[name] <= min(labels[name] for labels in reachable), (placed, name)


@pytest.mark.search(20, quick=3)
@pytest.mark.parametrize("cells", [2000, 0], ids=["solver", "search"])
@pytest.mark.parametrize("objective", ["spread", "pack", "balance"])
def test_no_placement_beats_a_proof_with_labels(objective, cells, seed, monkeypatch):
    monkeypatch.setattr(local_search, "MAX_LISTED", 0)  # Else the search needs no bounds.
    batch = draw_batch(seed)

    def measure(tasks):
        goals = batch.measure_labels(tasks)
        if objective != "balance":  # test_balance_proofs.py has its formula.
            goals[objective] = batch.measure_objective(tasks, objective)
        return batch.count_unplaced(tasks), sorted(goals.items(), key=lambda goal: goal[0] not in LABEL_GOALS)

    tasks, proof = batch.place(objective=objective, cells=cells)
    if proof is None:  # The host spreads a group by all tasks of its service, and may then correct the plan.
        assert len({(each.service, each.labels) for each in batch.groups}) > len(
            {each.service for each in batch.groups}
        )
        return
    own, best = measure(tasks), min(map(measure, batch.list_plans()))
    if cells or proof.outcome == "optimal":
        assert own == best
    if proof.goal in LABEL_GOALS and proof.bound is not None:
        assert proof.bound <= dict(best[1])[proof.goal]


def create_zones(groups: list[GroupShape]) -> LabelBatch:
    """Return a batch on 24 unequal nodes, in three zones of two racks each."""
    nodes = [NodeShape(8 + at, {"zone": "abc"[at % 3], "rack": "xy"[at % 2]}) for at in range(24)]
    return LabelBatch(nodes, groups, [("p", 0), ("p", 3)])


@pytest.mark.parametrize(
    "groups",
    [
        [GroupShape("p", 7, 1, ("zone",)), GroupShape("q", 4, 2, ("rack",))],
        [GroupShape("p", 10, 1, ("zone", "rack")), GroupShape("q", 4, 2, ("zone",))],
        [GroupShape("p", 4, 1, ("zone",)), GroupShape("p", 3, 2, ("zone",))],
        [GroupShape("p", 7, 1, ("zone",)), GroupShape("q", 4, 2, ("zone",)), GroupShape("r", 2, 99, ("zone",))],
    ],
    ids=["two services", "two labels", "two groups of a service", "backlog"],
)
def test_an_even_spread_needs_no_solver(groups, solver_calls):
    batch = create_zones(groups)
    tasks, _ = batch.place(effort=0.01)
    zones = Counter(node % 3 for group, node in tasks if groups[group].service == "p") + Counter({0: 2})
    assert len(zones) == 3
    assert len({*zones.values()}) == 1
    assert solver_calls == []


def test_a_spread_that_a_full_zone_limits_needs_no_solver(solver_calls):
    nodes = [NodeShape(1, {"zone": "b"}), *(NodeShape(8 + at, {"zone": "a"}) for at in range(8))]
    tasks, _ = LabelBatch(nodes, [GroupShape("p", 6, 1, ("zone",))]).place(effort=0.01, objective="spread")
    assert tasks.count((0, 0)) == 1
    assert solver_calls == []


def test_the_solver_gets_a_batch_whose_spread_may_improve(solver_calls):
    """Each service has room for a task in zone b, but only one of them can have it."""
    nodes = [NodeShape(1, {"zone": "b"}), *(NodeShape(8 + at, {"zone": "a"}) for at in range(22))]
    LabelBatch(nodes, [GroupShape("p", 2, 1, ("zone",)), GroupShape("q", 2, 1, ("zone",))]).place()
    assert len(solver_calls) == 1


@pytest.mark.parametrize("cells", [2000, 0], ids=["solver", "search"])
def test_the_bounds_prove_an_even_spread(cells, solver_calls):
    batch = create_zones([GroupShape("p", 10, 1, ("zone", "rack")), GroupShape("q", 12, 2, ("zone",))])
    _, proof = batch.place(objective="spread", cells=cells)
    assert (proof.outcome, proof.value) == ("optimal", 48)
    assert solver_calls == []


def test_a_bound_that_no_plan_reaches_does_not_hide_the_objective():
    """Half of the tasks must share the only rack of zone a, while the bound has one task in each rack."""
    racks = [("a", "x")] * 6 + [("b", rack) for rack in "xyz"] * 2
    nodes = [NodeShape(8, {"zone": zone, "rack": rack}) for zone, rack in racks]
    batch = LabelBatch(nodes, [GroupShape(service, 4, 1, ("zone", "rack")) for service in "pq"])
    _, proof = batch.place(objective="spread", cells=0, effort=0.01)
    assert (proof.goal, proof.outcome) == ("spread", "greedy")


@pytest.mark.search(60, quick=20)
def test_the_best_place_of_a_single_task_is_that_with_the_least_goals(seed):
    rng = random.Random(seed)
    objects = [a_node(f"n{at}", cpus=rng.choice([4, 8, 9]), labels={"zone": rng.choice("ab")}) for at in range(5)]
    terms = ["service!=p", "service==p", "service!=q domain=zone", "service==q", "service!=p domain=zone max=1"]
    labels = {f"swarmlab.affinity.{name}": f"{rng.choice(terms)} weight={rng.randint(1, 9)}" for name in "xy"}
    labels["swarmlab.affinity.z"] = "node.id==n1 else node.labels.zone==a else node.labels.zone==b"
    labels["swarmlab.prefer"] = "node.id==n2"
    labels = {key: value for key, value in labels.items() if rng.random() < 0.5}
    services = [
        a_service("p", 9, cpus=1, labels=labels, preferences=rng.choice([(), (), ("node.labels.zone",)])),
        a_service("q", 9, cpus=0.5),
        a_service("huge", 2, cpus=99),
    ]
    for at in range(rng.randint(0, 9)):
        node = f"n{rng.randrange(5)}"
        objects.append(a_task(f"t{at}", rng.choice(services[:2]), slot=at + 1, node=node, state=TaskState.RUNNING))
    view = read_view(Host.load("optimal", ["affinity", "prefer"], {"prefer.weight": 2.5}), objects, services)
    groups = [view.group_of("huge", 2), view.group_of("p", 1)]
    problem = create_problem(groups, view, rng.choice(["balance", "load", "spread", "pack"]))

    plans = [problem.counts_of(Plan())]
    for row, room in enumerate(problem.request([], [])["room"]):
        for place in np.flatnonzero(room):
            counts = np.zeros_like(plans[0])
            counts[row, place] = 1
            plans.append(counts.tolist())
    best = min(map(problem.values, plans))
    for counts in plans:
        is_best = problem.values(counts) == pytest.approx(best, rel=1e-13, abs=1e-8)
        assert is_best_for_single_task(problem, counts) == is_best


def test_a_zone_above_the_maximum_of_a_soft_term_costs_its_weight_once():
    """Both zones are at least at the maximum, so the empty node is best, although its zone has more tasks."""
    service = a_service("p", 9, labels={"swarmlab.affinity.x": "service!=p domain=zone max=1 weight=9"})
    objects = [a_node(f"n{at}", labels={"zone": zone}) for at, zone in enumerate("aab")]
    for at, node in enumerate(["n0", "n0", "n0", "n2"]):
        objects.append(a_task(f"t{at}", service, slot=at + 1, node=node, state=TaskState.RUNNING))
    view = read_view(Host.load("optimal", ["affinity"]), objects, [service])
    problem = create_problem([view.group_of("p", 1)], view, "spread")
    assert is_best_for_single_task(problem, [[0, 1, 0]])
    assert not is_best_for_single_task(problem, [[0, 0, 1]])


def test_two_tasks_are_no_single_task():
    batch = LabelBatch([NodeShape(4, {}), NodeShape(8, {})], [GroupShape("p", 2, 1, ())])
    groups, view = batch.build(Host.load("spread"))
    problem = create_problem(groups, view, "spread")
    both_on_one = problem.counts_of(Plan((Placement.of(groups[0].id, np.array([2, 0])),)))
    assert not is_best_for_single_task(problem, both_on_one)


def test_a_single_task_on_its_best_node_needs_no_solver(solver_calls):
    nodes = [NodeShape(cpus, {}) for cpus in (4, 16, 8)]
    tasks, proof = LabelBatch(nodes, [GroupShape("p", 1, 2, ()), GroupShape("q", 2, 99, ())]).place(objective="load")
    assert tasks == [(0, 1)]
    assert (proof.outcome, proof.bound, proof.why) == ("optimal", proof.value, "")
    assert solver_calls == []
